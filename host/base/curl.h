/* SPDX-License-Identifier: Apache-2.0 */
/* Hides differences between versions of libcurl. */
#ifndef NM_CURL_H
#define NM_CURL_H

#include <curl/curl.h>

/* Rejects URLs and redirections of protocols other than HTTP. libcurl before 7.85 (Ubuntu
 * 22.04) takes the protocols as bits. */
static inline void nm_curl_allow_http(CURL *h)
{
#if LIBCURL_VERSION_NUM >= 0x075500
    curl_easy_setopt(h, CURLOPT_PROTOCOLS_STR, "http,https");
#else
    curl_easy_setopt(h, CURLOPT_PROTOCOLS, (long)(CURLPROTO_HTTP | CURLPROTO_HTTPS));
#endif
}

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Settings that all users of libcurl share. */
#ifndef NM_CURL_H
#define NM_CURL_H

#include <curl/curl.h>
#include <strings.h>

#include "base/crypto/authorities.h"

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

/* Follows redirections. A request that begins with TLS never continues without it. */
static inline void nm_curl_follow_redirects(CURL *handle, const char *url)
{
    curl_easy_setopt(handle, CURLOPT_FOLLOWLOCATION, 1L);
    if (strncasecmp(url, "https:", strlen("https:")) != 0)
        return;
#if LIBCURL_VERSION_NUM >= 0x075500
    curl_easy_setopt(handle, CURLOPT_REDIR_PROTOCOLS_STR, "https");
#else
    curl_easy_setopt(handle, CURLOPT_REDIR_PROTOCOLS, (long)CURLPROTO_HTTPS);
#endif
}

/* Trusts the authorities in a PEM text, and no others. */
static inline void nm_curl_trust_only(CURL *handle, const char *pem)
{
    struct curl_blob blob = { (void *)(uintptr_t)pem, strlen(pem), CURL_BLOB_COPY };

    curl_easy_setopt(handle, CURLOPT_CAINFO, NULL);
    curl_easy_setopt(handle, CURLOPT_CAPATH, NULL);
    curl_easy_setopt(handle, CURLOPT_CAINFO_BLOB, &blob);
}

/* Trusts the authorities of `file`. If it is NULL, trusts those of `folder`, or else
 * those of the system. By itself, libcurl would add the system's folder to a file. */
static inline void nm_curl_set_authorities(CURL *handle, const char *file,
                                           const char *folder)
{
    _cleanup_(nm_buf_done) struct nm_buf pem = { 0 };

    if (file) {
        curl_easy_setopt(handle, CURLOPT_CAINFO, file);
        curl_easy_setopt(handle, CURLOPT_CAPATH, NULL);
    } else if (folder) {
        nm_authorities_read_folder(folder, &pem);
        nm_curl_trust_only(handle, nm_buf_cstr(&pem));
    } else if ((file = nm_authorities_find("")) != NULL) {
        curl_easy_setopt(handle, CURLOPT_CAINFO, file);
    }
}

#endif

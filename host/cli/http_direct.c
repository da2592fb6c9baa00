/* SPDX-License-Identifier: Apache-2.0 */
/* Sends HTTP requests to servers other than the configured agent. These requests must not
 * use the address, the token or the TLS options of the command, which http.c applies. */
#include "cli/cli_internal.h"

#include "base/curl.h"

#define POST_TIMEOUT_S 30L

struct http_direct_download {
    struct nm_buf *out;
    size_t max;
};

static size_t download_on_data(char *p, size_t size, size_t n, void *arg)
{
    struct http_direct_download *download = arg;

    if (download->out->n + size * n > download->max)
        return 0;
    nm_buf_put(download->out, p, size * n);
    return size * n;
}

int cli_download(struct cli *cli, const char *url, size_t max, struct nm_buf *out)
{
    CURL *curl = curl_easy_init();
    char detail[CURL_ERROR_SIZE] = "";
    struct http_direct_download download = { out, max };
    CURLcode code;
    long status = 0;
    int r = 0;

    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, detail);
    nm_curl_follow_redirects(curl, url);
    curl_easy_setopt(curl, CURLOPT_MAXREDIRS, 10L);
    nm_curl_allow_http(curl);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_LIMIT, 1L);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_TIME, 30L); /* seconds without data */
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, download_on_data);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, &download);
    code = curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &status);
    if (code == CURLE_WRITE_ERROR)
        r = nm_fail(&cli->err, -EFBIG, "the download is larger than %zu MiB", max >> 20);
    else if (code != CURLE_OK)
        r = nm_fail(&cli->err, -EIO, "%s", *detail ? detail : curl_easy_strerror(code));
    else if (status != 200)
        r = nm_fail(&cli->err, -EIO, "bad response code: %ld", status);
    curl_easy_cleanup(curl);
    return r;
}

/* Makes the request accept only the server that `post` describes. */
static void post_set_trust(struct cli *cli, CURL *curl, const struct cli_post *post)
{
    if (post->key_pin) {
        /* The key is pinned, so no certificate authority is needed. */
        curl_easy_setopt(curl, CURLOPT_PINNEDPUBLICKEY,
                         nm_arena_printf(cli->arena, "sha256//%s", post->key_pin));
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, 0L);
    } else {
        nm_curl_trust_only(curl, post->ca_pem);
    }
}

int cli_post_direct(struct cli *cli, const struct cli_post *post, struct nm_buf *answer,
                    const char **ret_reason)
{
    struct http_direct_download download = { answer, post->answer_max };
    struct curl_slist *to = NULL, *headers = NULL;
    CURL *curl = curl_easy_init();
    CURLcode code;

    if (post->connect_to)
        to = curl_slist_append(NULL,
                               nm_arena_printf(cli->arena, "::%s", post->connect_to));
    if (post->token)
        headers = curl_slist_append(
            NULL, nm_arena_printf(cli->arena, "X-Nomad-Token: %s", post->token));
    post_set_trust(cli, curl, post);
    curl_easy_setopt(curl, CURLOPT_URL, post->url);
    curl_easy_setopt(curl, CURLOPT_CONNECT_TO, to);
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_PROXY, "");
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT, POST_TIMEOUT_S);
    curl_easy_setopt(curl, CURLOPT_POSTFIELDS, post->body);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, download_on_data);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, &download);
    code = curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &cli->status);
    curl_easy_cleanup(curl);
    curl_slist_free_all(headers);
    curl_slist_free_all(to);
    *ret_reason = curl_easy_strerror(code);
    if (code == CURLE_SSL_PINNEDPUBKEYNOTMATCH)
        return -EKEYREJECTED;
    if (code == CURLE_COULDNT_CONNECT)
        return -ECONNREFUSED;
    return code == CURLE_OK ? 0 : -EIO;
}

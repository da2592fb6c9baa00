/* SPDX-License-Identifier: Apache-2.0 */
/* Sends HTTP requests to servers other than the configured agent. These requests must not
 * use the address, the token or the TLS options of the command, which http.c applies. */
#include "cli/cli_internal.h"

#include "base/curl.h"

#define POST_TIMEOUT_S 30L

struct download {
    struct nm_buf *out;
    size_t max;
};

static size_t download_on_data(char *p, size_t size, size_t n, void *arg)
{
    struct download *d = arg;

    if (d->out->n + size * n > d->max)
        return 0;
    nm_buf_put(d->out, p, size * n);
    return size * n;
}

int cli_download(struct cli *c, const char *url, size_t max, struct nm_buf *out)
{
    CURL *h = curl_easy_init();
    char detail[CURL_ERROR_SIZE] = "";
    struct download d = { out, max };
    CURLcode code;
    long status = 0;
    int r = 0;

    curl_easy_setopt(h, CURLOPT_URL, url);
    curl_easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(h, CURLOPT_ERRORBUFFER, detail);
    curl_easy_setopt(h, CURLOPT_FOLLOWLOCATION, 1L);
    curl_easy_setopt(h, CURLOPT_MAXREDIRS, 10L);
    nm_curl_allow_http(h);
    curl_easy_setopt(h, CURLOPT_LOW_SPEED_LIMIT, 1L);
    curl_easy_setopt(h, CURLOPT_LOW_SPEED_TIME, 30L); /* seconds without data */
    curl_easy_setopt(h, CURLOPT_WRITEFUNCTION, download_on_data);
    curl_easy_setopt(h, CURLOPT_WRITEDATA, &d);
    code = curl_easy_perform(h);
    curl_easy_getinfo(h, CURLINFO_RESPONSE_CODE, &status);
    if (code == CURLE_WRITE_ERROR)
        r = nm_fail(&c->err, -EFBIG, "the download is larger than %zu MiB", max >> 20);
    else if (code != CURLE_OK)
        r = nm_fail(&c->err, -EIO, "%s", *detail ? detail : curl_easy_strerror(code));
    else if (status != 200)
        r = nm_fail(&c->err, -EIO, "bad response code: %ld", status);
    curl_easy_cleanup(h);
    return r;
}

/* Makes the request accept only the server that `p` describes. */
static void post_set_trust(struct cli *c, CURL *h, const struct cli_post *p)
{
    if (p->key_pin) {
        /* The key is pinned, so no certificate authority is needed. */
        curl_easy_setopt(h, CURLOPT_PINNEDPUBLICKEY,
                         nm_arena_printf(c->arena, "sha256//%s", p->key_pin));
        curl_easy_setopt(h, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(h, CURLOPT_SSL_VERIFYHOST, 0L);
    } else {
        nm_curl_trust_only(h, p->ca_pem);
    }
}

int cli_post_direct(struct cli *c, const struct cli_post *p, struct nm_buf *answer,
                    const char **ret_reason)
{
    struct download d = { answer, p->answer_max };
    struct curl_slist *to = NULL, *headers = NULL;
    CURL *h = curl_easy_init();
    CURLcode code;

    if (p->connect_to)
        to = curl_slist_append(NULL, nm_arena_printf(c->arena, "::%s", p->connect_to));
    if (p->token)
        headers = curl_slist_append(
            NULL, nm_arena_printf(c->arena, "X-Nomad-Token: %s", p->token));
    post_set_trust(c, h, p);
    curl_easy_setopt(h, CURLOPT_URL, p->url);
    curl_easy_setopt(h, CURLOPT_CONNECT_TO, to);
    curl_easy_setopt(h, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(h, CURLOPT_PROXY, "");
    curl_easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(h, CURLOPT_TIMEOUT, POST_TIMEOUT_S);
    curl_easy_setopt(h, CURLOPT_POSTFIELDS, p->body);
    curl_easy_setopt(h, CURLOPT_WRITEFUNCTION, download_on_data);
    curl_easy_setopt(h, CURLOPT_WRITEDATA, &d);
    code = curl_easy_perform(h);
    curl_easy_getinfo(h, CURLINFO_RESPONSE_CODE, &c->status);
    curl_easy_cleanup(h);
    curl_slist_free_all(headers);
    curl_slist_free_all(to);
    *ret_reason = curl_easy_strerror(code);
    if (code == CURLE_SSL_PINNEDPUBKEYNOTMATCH)
        return -EKEYREJECTED;
    if (code == CURLE_COULDNT_CONNECT)
        return -ECONNREFUSED;
    return code == CURLE_OK ? 0 : -EIO;
}

/* SPDX-License-Identifier: Apache-2.0 */
#include "common/net/web.h"
#include "common/text/ignored.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int web_check(struct nomad_instance *in, const struct web_client *client,
              const char *name, const char *url, int64_t most_ns)
{
    if (strncmp(url, "http://", 7) && strncmp(url, "https://", 8))
        return nomad_fail(in, -EINVAL, "%s must begin with http:// or https://, not '%s'",
                          name, url);
    if (client->timeout.ns <= 0 || client->timeout.ns > most_ns)
        return nomad_fail(in, -EINVAL, "timeout must not exceed %ds",
                          (int)(most_ns / 1000000000));
    setting_warn_if(in, *client->password && !*client->username, "password",
                    "without username");
    setting_warn_if(in, *client->username && *client->token, "username", "beside token");
    setting_warn_if(in, *client->ca_file && !strncmp(url, "http://", 7), "ca_file",
                    "with http://, which is not encrypted");
    return 0;
}

void web_url(char *to, size_t size, const char *base, const char *path)
{
    size_t n = strlen(base), k = strlen(path);

    while (n && base[n - 1] == '/')
        n--;
    if (n > k && !strncmp(base + n - k, path, k)) /* operators often copy the whole URL */
        n -= k;
    snprintf(to, size, "%.*s%s", (int)n, base, path);
}

int web_post(struct nomad_instance *in, struct net_peer *peer, const char *who,
             const struct web_client *client, const char *scheme, const char *url,
             const char *type, const char *body, size_t length, int *ret_status,
             json_t **ret)
{
    const char *names[3] = { "Content-Type" }, *values[3] = { type };
    char *token = NULL;
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = "POST",
        .url = url,
        .headers = { 1, names, values },
        .body = body,
        .body_n = length,
        .timeout = client->timeout,
        .username = *client->username ? client->username : NULL,
        .password = *client->username ? client->password : NULL,
        .ca_file = *client->ca_file ? client->ca_file : NULL,
        .insecure = client->insecure,
    };
    int r;

    *ret = NULL;
    if (!body || (*client->token && asprintf(&token, "%s %s", scheme ? scheme : "Bearer",
                                             client->token) < 0))
        return nomad_fail(in, -EAGAIN, "out of memory");
    if (*client->tenant) {
        names[rq.headers.n] = "X-Scope-OrgID";
        values[rq.headers.n++] = client->tenant;
    }
    if (token) {
        names[rq.headers.n] = "Authorization";
        values[rq.headers.n++] = token;
    }
    r = peer_request(in, peer, who, &rq, ret_status, ret);
    if (token)
        explicit_bzero(token, strlen(token));
    free(token);
    return r;
}

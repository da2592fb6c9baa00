/* SPDX-License-Identifier: Apache-2.0 */
/* fetch-http: downloads artifacts over HTTP and HTTPS with the host's client. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "common/cloud/node_identity.h"
#include "common/net/download.h"
#include "common/text/text.h"
#include "common/text/ignored.h"
#include "nomad/fetch.h"
#include "nomad/http.h"

struct http_settings {
    nomad_duration connect_timeout;
    const char *ca_file, *cert_file, *key_file;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct http_settings, connect_timeout, .dflt = "\"30s\"",
                .doc = "Time limit for a connection."),
    NOMAD_FIELD(struct http_settings, ca_file,
                .doc = "PEM file with CA certificates. Empty: the CAs of the system."),
    NOMAD_FIELD(struct http_settings, cert_file,
                .doc = "PEM file with the client certificate."),
    NOMAD_FIELD(struct http_settings, key_file,
                .doc = "PEM file with the private key of the client certificate."),
    NODE_IDENTITY_FIELD(struct http_settings, "the client certificate"),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct http_settings, settings_rows);

static const char insecure_advice[] =
    "; the client certificate of this node was not sent, because the artifact has "
    "insecure. If the server requires it, remove insecure. For a private authority, the "
    "operator can set ca_file in the settings of plugin \"fetch-http\"";

static int fetch_http_fetch(struct nomad_instance *in,
                            const struct nomad_fetch_request *rq,
                            struct nomad_fetch_result *ret)
{
    const struct http_settings *settings = in->config;
    struct nomad_http_response rs = { .size = sizeof rs };
    struct file_download download;
    char *url;
    struct nomad_http_request hr = {
        .size = sizeof hr,
        .method = "GET",
        .headers = rq->headers,
        .write = download_write,
        .poll = download_poll,
        .body_on_ok = true,
        .ref = &download,
        .connect_timeout = settings->connect_timeout,
        .timeout = rq->timeout,
        .idle_timeout = rq->idle_timeout,
        .max = 64 << 10,
        .follow = true,
        .insecure = rq->insecure,
        .ca_file = settings->ca_file[0] ? settings->ca_file : NULL,
    };
    bool has_certificate = *settings->cert_file &&
                           node_identity_is_allowed(&settings->namespaces, rq->job_ns);
    bool withholds_certificate = has_certificate && rq->insecure &&
                                 !strncasecmp(rq->url, "https:", strlen("https:"));
    int r;

    if (has_certificate && !rq->insecure) {
        hr.cert_file = settings->cert_file;
        hr.key_file = settings->key_file[0] ? settings->key_file : NULL;
    }
    r = download_open(in, &download, rq);
    if (r < 0)
        return r;
    download.rs = &rs;
    hr.url = url = text_url_whole(rq->url); /* the URL of a job can contain spaces */
    r = in->host->http(in, &hr, &rs);
    free(url);
    /* Most servers refuse a missing certificate in the TLS handshake. */
    if (r == -EIO && !rs.status && withholds_certificate)
        r = nomad_fail(in, r, "the TLS connection failed before a response arrived%s",
                       insecure_advice);
    if (r >= 0 && (rs.status < 200 || rs.status > 299))
        r = nomad_fail(in, rs.status == 404 ? -ENOENT : -EIO, "bad response code: %lld%s",
                       (long long)rs.status,
                       withholds_certificate ? insecure_advice : "");
    if (r >= 0 && download_get_size(&download) > download.done)
        r = nomad_fail(in, -EIO,
                       "the response of %s is incomplete: it ended after %lld bytes",
                       rq->url, (long long)download.done);
    in->host->http_free(&rs);
    ret->bytes = download.done;
    return download_close(in, &download, rq->url, r);
}

static int fetch_http_init(struct nomad_instance *in)
{
    const struct http_settings *settings = in->config;

    setting_warn_if(in, *settings->key_file && !*settings->cert_file, "key_file",
                    "without cert_file");
    if (*settings->cert_file && !settings->namespaces.n)
        return nomad_fail(in, -EINVAL,
                          "no job can use cert_file: set namespaces, for example to "
                          "[\"default\"]");
    return 0;
}

static const char *const schemes[] = { "http", "https", NULL };
static const struct nomad_fetch ops = { .size = sizeof ops,
                                        .schemes = schemes,
                                        .fetch = fetch_http_fetch };

NOMAD_FACT("idle", "stop");
NOMAD_PLUGIN(FETCH, "http", "1.0.0", &ops, .config = &settings_schema,
             .init = fetch_http_init);

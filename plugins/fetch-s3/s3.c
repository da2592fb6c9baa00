/* SPDX-License-Identifier: Apache-2.0 */
/* fetch-s3: downloads objects of S3 as artifacts.
 *
 *   s3::https://s3.eu-central-1.amazonaws.com/bucket/key
 *   s3::https://minio.example/bucket/key
 *   s3::https://bucket.s3.eu-central-1.amazonaws.com/key
 *   s3://bucket/key
 *
 * Options: region, version, aws_access_key_id, aws_access_key_secret, aws_access_token.
 * Without keys, the credentials of the node are used (common/cloud/aws.h). */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/cloud/aws.h"
#include "common/net/download.h"
#include "common/text/text.h"
#include "nomad/fetch.h"

#define AMAZON ".amazonaws.com"

struct settings {
    const char *region;
    struct aws_identity aws;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, region,
                .doc = "Region of buckets whose URL does not contain it (AWS_REGION)."),
    AWS_FIELDS(struct settings, aws),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

struct source {
    char base[512], path[2048], region[64], version[512]; /* path: escaped */
    char id[256], secret[256], token[4096];
};

/* Copies the value of an option from the URL's query. The URL is not changed. */
static void url_get_option(const char *url, const char *name, char *ret, size_t n)
{
    const char *q = strchr(url, '?');
    size_t k = strlen(name), at = 0;

    ret[0] = '\0';
    while (q && !(strncmp(q + 1, name, k) == 0 && q[k + 1] == '='))
        q = strchr(q + 1, '&');
    for (const char *p = q ? q + k + 2 : ""; *p && *p != '&' && at + 1 < n; p++) {
        unsigned c;

        if (*p == '%' && p[1] && p[2] && sscanf(p + 1, "%2x", &c) == 1) {
            ret[at++] = (char)c;
            p += 2;
        } else {
            ret[at++] = *p;
        }
        ret[at] = '\0';
    }
}

/* Reads the region from a host name such as "s3.eu-west-1.amazonaws.com",
 * "s3-eu-west-1..." or "bucket.s3.eu-west-1...". */
static void host_get_region(const char *host, char *ret, size_t n)
{
    const char *end = strstr(host, AMAZON), *at = end;

    if (!end)
        return;
    while (at > host && at[-1] != '.')
        at--;
    if (!strncmp(at, "s3-", 3))
        at += 3;
    if (strncmp(at, "s3.", 3) && strncmp(at, "s3" AMAZON, sizeof AMAZON + 1))
        snprintf(ret, n, "%.*s", (int)(end - at), at);
}

static int source_parse(struct nomad_instance *in, const char *url, struct source *s)
{
    const struct settings *set = in->config;
    const char *env = getenv("AWS_REGION"), *host = strstr(url, "://"), *key;
    char region[64] = "", raw[2048], *path;
    size_t n;

    host = host ? host + 3 : url;
    n = strcspn(host, "/?");
    key = host + n;
    url_get_option(url, "version", s->version, sizeof s->version);
    url_get_option(url, "aws_access_key_id", s->id, sizeof s->id);
    url_get_option(url, "aws_access_key_secret", s->secret, sizeof s->secret);
    url_get_option(url, "aws_access_token", s->token, sizeof s->token);
    url_get_option(url, "region", region, sizeof region);
    if (!*region)
        host_get_region(host, region, sizeof region);
    snprintf(s->region, sizeof s->region, "%s",
             *region        ? region
             : *set->region ? set->region
             : env && *env  ? env
                            : "us-east-1");
    snprintf(raw, sizeof raw, "%.*s", (int)strcspn(key, "?"), key);
    if (!strncmp(url, "s3://", 5)) {
        snprintf(s->base, sizeof s->base, "https://s3.%s" AMAZON, s->region);
        snprintf(raw, sizeof raw, "/%.*s%.*s", (int)n, host, (int)strcspn(key, "?"), key);
    } else {
        snprintf(s->base, sizeof s->base, "%.*s", (int)(host - url + (ptrdiff_t)n), url);
    }
    if (strlen(raw) < 2)
        return nomad_fail(in, -EINVAL,
                          "'%s' is not the address of an object in a "
                          "bucket",
                          url);
    path = text_url_except(raw, "/");
    snprintf(s->path, sizeof s->path, "%s", path);
    free(path);
    return 0;
}

static int object_get(struct nomad_instance *in, const struct source *s,
                      struct download *t)
{
    const struct settings *set = in->config;
    struct aws_identity who = set->aws;
    char *version = text_url(s->version), query[1600];
    struct aws_request rq = {
        .service = "s3",
        .region = s->region,
        .method = "GET",
        .base = s->base,
        .path = s->path,
        .query = query,
        .write = download_write,
        .ref = t,
        .timeout = t->rq->timeout,
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    int r;

    t->rs = &rs;
    if (*s->id) {
        who.access_key_id = s->id;
        who.secret_access_key = s->secret;
        who.session_token = s->token;
    }
    snprintf(query, sizeof query, "%s%s", *version ? "versionId=" : "", version);
    free(version);
    r = aws_request_send(in, in->state, &who, &rq, &rs);
    if (r == 0) {
        if (rs.status != 200)
            r = aws_fail(in, &rs, s->path);
        in->host->http_free(&rs);
    }
    t->rs = NULL;
    return r;
}

static int fetch_s3_fetch(struct nomad_instance *in, const struct nomad_fetch_request *rq,
                          struct nomad_fetch_result *ret)
{
    struct source *s = calloc(1, sizeof *s);
    struct download t;
    int r = s ? source_parse(in, rq->url, s) : -ENOMEM;

    if (r == 0)
        r = download_open(in, &t, rq);
    if (r == 0) {
        r = object_get(in, s, &t);
        r = download_close(in, &t, s->path, r);
        ret->bytes = t.done;
    }
    if (s)
        explicit_bzero(s, sizeof *s);
    free(s);
    return r;
}

static int fetch_s3_init(struct nomad_instance *in)
{
    aws_keys_init(in->state);
    return 0;
}

static void fetch_s3_fini(struct nomad_instance *in)
{
    aws_keys_done(in->state);
}

static const char *const schemes[] = { "s3", NULL };
static const struct nomad_fetch ops = { sizeof ops, schemes, fetch_s3_fetch };
NOMAD_PLUGIN(FETCH, "s3", "1.0.0", &ops, .config = &settings_schema,
             .state_size = sizeof(struct aws_keys), .init = fetch_s3_init,
             .fini = fetch_s3_fini);

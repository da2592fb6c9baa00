/* SPDX-License-Identifier: Apache-2.0 */
/* blob-s3: stores objects in a bucket of Amazon S3, or of a service with the same API.
 *
 * Small objects are written with one request, larger ones in parts. The signature of each
 * request covers only the content of its part, so the object is read only once, and only
 * one part is in memory at a time. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/aws.h"
#include "common/cloud/blob_fill.h"
#include "common/text/text.h"
#include "common/text/xml.h"
#include "common/text/ignored.h"
#include "nomad/blob.h"

#define PART_MIN (8LL << 20)
#define PARTS_MAX 10000

struct s3_settings {
    const char *bucket, *region, *endpoint, *prefix, *encryption, *kms_key;
    struct aws_identity aws;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct s3_settings, bucket, .flags = NOMAD_REQUIRED,
                .doc = "Name of the bucket."),
    NOMAD_FIELD(struct s3_settings, region,
                .doc = "Region of the bucket (AWS_REGION). Empty: us-east-1."),
    NOMAD_FIELD(struct s3_settings, endpoint,
                .doc = "URL of an S3 service other than Amazon's, such as "
                       "\"https://minio.example:9000\"."),
    NOMAD_FIELD(struct s3_settings, prefix,
                .doc = "Prefix of all keys, such as \"cluster-1/\"."),
    NOMAD_FIELD(struct s3_settings, encryption,
                .doc = "Encryption of stored objects: AES256 or aws:kms. Empty: the "
                       "default of the bucket."),
    NOMAD_FIELD(struct s3_settings, kms_key,
                .doc = "ID of the KMS key, for encryption with aws:kms."),
    AWS_FIELDS(struct s3_settings, aws),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct s3_settings, settings_rows);

struct s3_client {
    struct aws_keys keys;
    char region[64], base[400],
        path[200]; /* path: path of the bucket, or "" if the host name contains it */
};

static int blob_s3_init(struct nomad_instance *in)
{
    const struct s3_settings *settings = in->config;
    const char *env = getenv("AWS_REGION");
    struct s3_client *st = in->state;

    aws_keys_init(&st->keys);
    setting_warn_if(in, *settings->kms_key && !*settings->encryption, "kms_key",
                    "without encryption = \"aws:kms\"");
    if (strchr(settings->bucket, '/') || !*settings->bucket)
        return nomad_fail(in, -EINVAL,
                          "bucket must be the name of a bucket, not "
                          "'%s'",
                          settings->bucket);
    if (*settings->endpoint && !strstr(settings->endpoint, "://"))
        return nomad_fail(in, -EINVAL, "endpoint must begin with https://, not '%s'",
                          settings->endpoint);
    snprintf(st->region, sizeof st->region, "%s",
             *settings->region ? settings->region
             : env && *env     ? env
                               : "us-east-1");
    if (*settings->endpoint) {
        snprintf(st->base, sizeof st->base, "%s", settings->endpoint);
        if (st->base[strlen(st->base) - 1] == '/')
            st->base[strlen(st->base) - 1] = '\0';
        /* no TLS certificate matches a host name whose bucket part contains a dot */
    } else if (strchr(settings->bucket, '.')) {
        snprintf(st->base, sizeof st->base, "https://s3.%s.amazonaws.com", st->region);
    } else {
        snprintf(st->base, sizeof st->base, "https://%s.s3.%s.amazonaws.com",
                 settings->bucket, st->region);
        return 0;
    }
    snprintf(st->path, sizeof st->path, "/%s", settings->bucket);
    return 0;
}

static void blob_s3_fini(struct nomad_instance *in)
{
    aws_keys_done(&((struct s3_client *)in->state)->keys);
}

/* ---- requests ---------------------------------------------------------------------- */
struct blob_request {
    const char *method, *key, *query; /* key: NULL for a request about the bucket */
    const void *body;
    size_t n;
    bool encrypt;
    int (*write)(void *ref, const void *data, size_t size);
    void *ref;
};

/* Sends a request. Returns 0 only if the HTTP status indicates success. */
static int request_send(struct nomad_instance *in, const struct blob_request *request,
                        struct nomad_http_response *rs)
{
    const struct s3_settings *settings = in->config;
    struct s3_client *st = in->state;
    const char *k[] = { "x-amz-server-side-encryption",
                        "x-amz-server-side-encryption-aws-kms-key-id" };
    const char *v[] = { settings->encryption, settings->kms_key };
    char *key = NULL, *escaped, *path, what[600];
    struct aws_request rq = {
        .service = "s3",
        .region = st->region,
        .method = request->method,
        .base = st->base,
        .query = request->query ? request->query : "",
        .body = request->body,
        .n = request->n,
        .write = request->write,
        .ref = request->ref,
    };
    int r;

    if (request->encrypt && *settings->encryption)
        rq.headers = (nomad_map){ *settings->kms_key ? 2 : 1, k, v };
    if (asprintf(&key, "%s%s", request->key ? settings->prefix : "",
                 request->key ? request->key : "") < 0)
        abort();
    escaped = text_url_except(key, "/");
    if (asprintf(&path, "%s/%s", st->path, escaped) < 0)
        abort();
    if (!request->key && *st->path)
        path[strlen(path) - 1] = '\0';
    rq.path = path;
    *rs = (struct nomad_http_response){ .size = sizeof *rs };
    r = aws_request_send(in, &st->keys, &settings->aws, &rq, rs);
    if (r == 0 && (rs->status < 200 || rs->status > 299)) {
        snprintf(what, sizeof what, "bucket '%s', object '%s'", settings->bucket, key);
        r = aws_fail(in, rs, what);
        in->host->http_free(rs);
    }
    free(path);
    free(escaped);
    free(key);
    return r;
}

/* ---- upload ------------------------------------------------------------------------ */
static int object_put_whole(struct nomad_instance *in, const char *key, const char *text,
                            size_t length)
{
    struct nomad_http_response rs;
    int r = request_send(
        in,
        &(struct blob_request){
            .method = "PUT", .key = key, .body = text, .n = length, .encrypt = true },
        &rs);

    if (r == 0)
        in->host->http_free(&rs);
    return r;
}

/* Uploads the parts and completes the upload by sending the list of parts. The last
 * response can contain an error although its status is 200. */
static int object_put_parts(struct nomad_instance *in, const struct nomad_blob_put *rq,
                            char *buf, size_t size, int64_t n, const char *upload)
{
    struct nomad_http_response rs;
    char query[1500], code[128], *list = NULL;
    size_t list_n;
    FILE *file = open_memstream(&list, &list_n);
    int r = 0;

    fputs("<CompleteMultipartUpload>", file);
    for (int i = 1; r == 0 && n > 0; i++) {
        snprintf(query, sizeof query, "partNumber=%d&uploadId=%s", i, upload);
        r = request_send(in,
                         &(struct blob_request){ .method = "PUT",
                                                 .key = rq->key,
                                                 .query = query,
                                                 .body = buf,
                                                 .n = (size_t)n },
                         &rs);
        if (r < 0)
            break;
        fprintf(file, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i,
                text_map_get(&rs.headers, "etag"));
        in->host->http_free(&rs);
        n = blob_read_fully(rq, buf, size);
        if (n < 0)
            r = nomad_fail(in, (int)n, "object '%s' cannot be read: %s", rq->key,
                           strerror((int)-n));
    }
    fputs("</CompleteMultipartUpload>", file);
    fclose(file);
    snprintf(query, sizeof query, "uploadId=%s", upload);
    if (r == 0)
        r = request_send(in,
                         &(struct blob_request){ .method = "POST",
                                                 .key = rq->key,
                                                 .query = query,
                                                 .body = list,
                                                 .n = list_n },
                         &rs);
    if (r == 0) {
        xml_get_first(rs.body, rs.body_n, "Code", code, sizeof code);
        if (*code)
            r = nomad_fail(in, -EAGAIN, "object '%s': %s", rq->key, code);
        in->host->http_free(&rs);
    }
    free(list);
    return r;
}

static int object_upload_multipart(struct nomad_instance *in,
                                   const struct nomad_blob_put *rq, char *buf,
                                   size_t size)
{
    struct nomad_http_response rs;
    char id[1200], *upload, query[1500];
    int r = request_send(
        in,
        &(struct blob_request){
            .method = "POST", .key = rq->key, .query = "uploads=", .encrypt = true },
        &rs);

    if (r < 0)
        return r;
    xml_get_first(rs.body, rs.body_n, "UploadId", id, sizeof id);
    in->host->http_free(&rs);
    upload = text_url(id);
    r = object_put_parts(in, rq, buf, size, (int64_t)size, upload);
    if (r < 0) { /* abort the upload: its parts would stay and cost money */
        struct nomad_http_response gone;

        snprintf(query, sizeof query, "uploadId=%s", upload);
        if (request_send(in,
                         &(struct blob_request){
                             .method = "DELETE", .key = rq->key, .query = query },
                         &gone) == 0)
            in->host->http_free(&gone);
    }
    free(upload);
    return r;
}

static int blob_s3_exists(struct nomad_instance *in, const char *key);

static int blob_s3_put(struct nomad_instance *in, const struct nomad_blob_put *rq)
{
    size_t size =
        (size_t)(rq->bytes / (PARTS_MAX / 2) > PART_MIN ? rq->bytes / (PARTS_MAX / 2)
                                                        : PART_MIN);
    char *buf = malloc(size);
    int64_t n = buf ? blob_read_fully(rq, buf, size) : -ENOMEM;
    int r = rq->only_new ? blob_s3_exists(in, rq->key) : 0;

    if (n < 0)
        r = nomad_fail(in, (int)n, "object '%s' cannot be read: %s", rq->key,
                       strerror((int)-n));
    else if (r > 0)
        r = nomad_fail(in, -EEXIST, "the object '%s' already exists", rq->key);
    else if (r == 0)
        r = n < (int64_t)size ? object_put_whole(in, rq->key, buf, (size_t)n)
                              : object_upload_multipart(in, rq, buf, size);
    free(buf);
    return r;
}

/* ---- other operations -------------------------------------------------------------- */
static int blob_s3_get(struct nomad_instance *in, const struct nomad_blob_get *rq)
{
    struct nomad_http_response rs;
    int r = request_send(
        in,
        &(struct blob_request){
            .method = "GET", .key = rq->key, .write = rq->write, .ref = rq->ref },
        &rs);

    if (r == 0)
        in->host->http_free(&rs);
    return r;
}

static int blob_s3_remove(struct nomad_instance *in, const char *key)
{
    struct nomad_http_response rs;
    int r =
        request_send(in, &(struct blob_request){ .method = "DELETE", .key = key }, &rs);

    if (r == 0)
        in->host->http_free(&rs);
    return r == -ENOENT ? 0 : r;
}

struct s3_listing {
    const struct nomad_blob_list *rq;
    /* length of the prefix from the settings, which is removed from each key */
    size_t skip;
    char key[2048], next[2048], at[64];
    int64_t bytes;
    bool more;
    uint32_t n;
};

static void listing_on_element(void *ref, const char *name, const char *text)
{
    struct s3_listing *listing = ref;

    if (!strcmp(name, "Key")) {
        snprintf(listing->key, sizeof listing->key, "%s", text);
    } else if (!strcmp(name, "LastModified")) {
        snprintf(listing->at, sizeof listing->at, "%s", text);
    } else if (!strcmp(name, "Size")) {
        listing->bytes = atoll(text);
    } else if (!strcmp(name, "IsTruncated")) {
        listing->more = !strcmp(text, "true");
    } else if (!strcmp(name, "NextContinuationToken")) {
        snprintf(listing->next, sizeof listing->next, "%s", text);
    } else if (!strcmp(name, "Contents") && strlen(listing->key) >= listing->skip) {
        listing->n++;
        if (listing->rq)
            listing->rq->item(
                listing->rq->ref,
                &(struct nomad_blob_info){ sizeof(struct nomad_blob_info),
                                           listing->key + listing->skip, listing->bytes,
                                           text_parse_time(listing->at) * 1000000000LL });
    }
}

/* Reads a page of objects. The query parameters are sorted by name, as the signature
 * requires. */
static int listing_read_page(struct nomad_instance *in, struct s3_listing *listing,
                             const char *prefix)
{
    const struct s3_settings *settings = in->config;
    char *token = text_url(listing->next), *whole_prefix, *escaped, *query;
    struct nomad_http_response rs;
    int r;

    if (asprintf(&whole_prefix, "%s%s", settings->prefix, prefix) < 0)
        abort();
    escaped = text_url(whole_prefix);
    if (asprintf(&query, "%s%s%slist-type=2&prefix=%s",
                 *token ? "continuation-token=" : "", token, *token ? "&" : "",
                 escaped) < 0)
        abort();
    listing->more = false;
    listing->next[0] = '\0';
    r = request_send(in, &(struct blob_request){ .method = "GET", .query = query }, &rs);
    if (r == 0) {
        if (xml_for_each(rs.body, rs.body_n, listing_on_element, listing) < 0)
            r = nomad_fail(in, -EBADMSG,
                           "the response for bucket '%s' is not XML; check that '%s' is "
                           "an S3 service",
                           settings->bucket, ((struct s3_client *)in->state)->base);
        in->host->http_free(&rs);
    }
    free(query);
    free(escaped);
    free(whole_prefix);
    free(token);
    return r;
}

static int blob_s3_list(struct nomad_instance *in, const struct nomad_blob_list *rq)
{
    const struct s3_settings *settings = in->config;
    struct s3_listing *listing = calloc(1, sizeof *listing);
    int r = listing ? 0 : -ENOMEM;

    if (listing) {
        *listing = (struct s3_listing){ .rq = rq,
                                        .skip = strlen(settings->prefix),
                                        .more = true };
        while (r == 0 && listing->more && (!listing->n || *listing->next))
            r = listing_read_page(in, listing, rq->prefix);
    }
    free(listing);
    return r;
}

static int blob_s3_exists(struct nomad_instance *in, const char *key)
{
    struct nomad_http_response rs;
    int r = request_send(in, &(struct blob_request){ .method = "HEAD", .key = key }, &rs);

    if (r == 0)
        in->host->http_free(&rs);
    return r == 0 ? 1 : r == -ENOENT ? 0 : r;
}

static const struct nomad_blob blob = { sizeof blob, blob_s3_put, blob_s3_get,
                                        blob_s3_list, blob_s3_remove };
NOMAD_FACT("environment", "AWS_");
NOMAD_PLUGIN(BLOB, "s3", "1.0.0", &blob, .config = &settings_schema,
             .state_size = sizeof(struct s3_client), .init = blob_s3_init,
             .fini = blob_s3_fini);

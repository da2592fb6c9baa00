/* SPDX-License-Identifier: Apache-2.0 */
/* Finds AWS credentials, and signs and sends requests to Amazon's services and to
 * compatible services. The signature has version 4 (docs.aws.amazon.com, "Signature
 * Version 4 signing process"). */
#ifndef PLUGINS_AWS_H
#define PLUGINS_AWS_H

#include <pthread.h>

#include "nomad/http.h"
#include "nomad/plugin.h"

/* Credentials in a plugin's settings. AWS_FIELDS(struct settings, aws) declares their
 * schema rows. An empty setting is read from the environment variable of Amazon's own
 * libraries. If neither provides keys, the role of the workload (a token in a file), of
 * the container or of the machine is used. */
struct aws_identity {
    const char *access_key_id, *secret_access_key, *session_token;
    const char *ca_file;
};
#define AWS_FIELD(T, m, member, ...)                                                     \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, m.member),             \
        .name = #member, .kind = NOMAD_STRING, __VA_ARGS__                               \
    }
#define AWS_FIELDS(T, m)                                                                 \
    AWS_FIELD(                                                                           \
        T, m, access_key_id,                                                             \
        .doc = "ID of the access key (AWS_ACCESS_KEY_ID). Without any key, the plugin "  \
               "uses the role of the workload, the container or the machine."),          \
        AWS_FIELD(T, m, secret_access_key, .flags = NOMAD_SECRET,                        \
                  .doc = "Secret access key (AWS_SECRET_ACCESS_KEY)."),                  \
        AWS_FIELD(T, m, session_token, .flags = NOMAD_SECRET,                            \
                  .doc = "Session token of a temporary key (AWS_SESSION_TOKEN)."),       \
        AWS_FIELD(T, m, ca_file,                                                         \
                  .doc = "PEM file with CA certificates. Empty: the CAs of the system.")

struct aws_keys {
    pthread_mutex_t lock;
    char id[256], secret[256], *token; /* credentials of a role */
    int64_t until_s;                   /* when they expire, Unix time */
    int64_t failed_s; /* when the last request for them failed, Unix time */
};
void aws_keys_init(struct aws_keys *keys);
void aws_keys_done(struct aws_keys *keys);

/* Stores in `ret` the region from the environment (AWS_REGION, AWS_DEFAULT_REGION) or
 * from the metadata of the machine. Returns false if it is unknown. */
bool aws_region_find(struct nomad_instance *in, char *ret, size_t size);

/* Returns true if the text has the form of a region of Amazon, such as "us-gov-west-1".
 * A region becomes a part of host names, so a region from a job must pass this test. */
bool aws_region_is_valid(const char *region);

#define AWS_HEADERS 12
struct aws_request {
    const char *service, *region, *method;
    const char *base; /* "https://host[:port]" */
    const char *path; /* begins with "/", already escaped */
    /* escaped parameters "name=value", sorted by name, without "?"; or "" */
    const char *query;
    const void *body;
    size_t n;
    const char *type; /* Content-Type; NULL: none */
    bool secret;      /* never log request and response, and wipe their memory */
    /* Additional signed headers. Names are lower case and sort after "x-amz-date". */
    nomad_map headers;
    /* receives the body of the response, or NULL */
    int (*write)(void *ref, const void *data, size_t size);
    void *ref;
    nomad_duration timeout; /* limit for the whole call; 0: none */
    /* The keys are those of a job: no credential of the node is added to them. */
    bool has_job_keys;
};
/* Signs a request and sends it. Retries for half a minute while the service is busy.
 * Returns 0 after any response, whatever its status; the caller frees the response with
 * host->http_free. */
int aws_request_send(struct nomad_instance *in, struct aws_keys *keys,
                     const struct aws_identity *who, const struct aws_request *rq,
                     struct nomad_http_response *rs);
/* Reports an error response through nomad_fail, with the service's message and advice.
 * Returns the error code. */
int aws_fail(struct nomad_instance *in, const struct nomad_http_response *rs,
             const char *what);

#endif

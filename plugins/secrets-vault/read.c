/* SPDX-License-Identifier: Apache-2.0 */
/* Reads secrets of any engine of Vault, including both versions of the key-value engine.
 *
 * Version 2 of the key-value engine has values below data/ and names below metadata/.
 * Paths can be written without these parts, because Vault reports the engine version of a
 * mount to clients that have read access to the mount. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "vault.h"

struct secret_location {
    char path[1024]; /* path of the request */
    bool versioned;  /* key-value engine of version 2 */
};

/* Inserts a part after the mount: "secret/db" on the mount "secret/" becomes
 * "secret/data/db". */
static int path_add_part(struct nomad_instance *in, struct secret_location *location,
                         const char *path, const char *mount, const char *part)
{
    const char *rest = strncmp(path, mount, strlen(mount)) ? "" : path + strlen(mount);
    size_t n = strlen(part);
    int k;

    if (!strncmp(rest, part, n) && (rest[n] == '/' || !rest[n]))
        k = snprintf(location->path, sizeof location->path, "%s", path);
    else
        k = snprintf(location->path, sizeof location->path, "%s%s%s%s", mount, part,
                     *rest ? "/" : "", rest);
    return k < 0 || (size_t)k >= sizeof location->path
               ? nomad_fail(in, -ENAMETOOLONG, "the path of the Vault secret is too long")
               : 0;
}

/* Returns true if the member is text or missing. */
static bool member_is_text(const json_t *object, const char *key)
{
    const json_t *value = json_object_get(object, key);

    return !value || json_is_string(value);
}

static int path_resolve(struct nomad_instance *in, const struct vault_cluster *cluster,
                        const struct nomad_secrets_question *question,
                        struct secret_location *ret)
{
    char path[1024], at[1100];
    json_t *answer = NULL, *data, *options;
    const char *mount, *version;
    int status = 0, r;

    snprintf(path, sizeof path, "%.*s", (int)strcspn(question->path, "?"),
             question->path);
    while (*path && path[strlen(path) - 1] == '/')
        path[strlen(path) - 1] = '\0';
    /* libcurl resolves "..". Each request shows the node's certificate, and a gateway can
     * have other services beside /v1/. */
    snprintf(at, sizeof at, "/%s/", path);
    if (strstr(at, "/../"))
        return nomad_fail(in, -EINVAL,
                          "the path of a Vault secret cannot contain the part '..': "
                          "write the direct path");
    snprintf(ret->path, sizeof ret->path, "%s", path);
    ret->versioned = false;
    if (question->verb == NOMAD_SECRETS_WRITE)
        return 0;
    snprintf(at, sizeof at, "sys/internal/ui/mounts/%s", path);
    r = vault_call(in,
                   &(struct vault_call){ cluster, "GET", at,
                                         question->session->credential, question->session,
                                         NULL },
                   &answer, &status);
    if (r == -EAGAIN)
        return r;
    data = json_object_get(answer, "data");
    options = json_object_get(data, "options");
    mount = json_string_value(json_object_get(data, "path"));
    version = json_string_value(json_object_get(options, "version"));
    /* A client that cannot read the mount's version must write the whole path. */
    r = r == 0 && !(json_is_object(data) && member_is_text(data, "path"))
            ? peer_fail_format(in, "Vault")
            : 0;
    if (r == 0 && mount && version && !strcmp(version, "2")) {
        ret->versioned = true;
        r = path_add_part(in, ret, path, mount,
                          question->verb == NOMAD_SECRETS_LIST ? "metadata" : "data");
    }
    json_decref(answer);
    return r;
}

/* ---- answers ----------------------------------------------------------------------- */

/* Reports the lease of a response. A certificate has no lease, but an expiration time. */
static void answer_set_lease(const json_t *answer, struct nomad_secrets_answer *out)
{
    json_int_t expires = json_integer_value(
        json_object_get(json_object_get(answer, "data"), "expiration"));
    const char *id = json_string_value(json_object_get(answer, "lease_id"));
    struct nomad_lease lease = {
        .size = sizeof lease,
        .id = id ? id : "",
        .duration = { vault_convert_seconds(
            json_integer_value(json_object_get(answer, "lease_duration"))) },
        .renewable = json_is_true(json_object_get(answer, "renewable")),
    };

    if (!*lease.id && expires > (json_int_t)time(NULL))
        lease.duration.ns = vault_convert_seconds(expires - (json_int_t)time(NULL));
    out->lease(out->ref, &lease);
}

/* Reports version and time of a key-value secret, which identify its content. Returns
 * true if they equal `have`. */
static bool answer_set_version(const json_t *data, const char *have,
                               struct nomad_secrets_answer *out)
{
    const json_t *m = json_object_get(data, "metadata");
    const char *at = json_string_value(json_object_get(m, "created_time"));
    char mark[128];

    snprintf(mark, sizeof mark, "%lld@%s",
             (long long)json_integer_value(json_object_get(m, "version")), at ? at : "");
    out->mark(out->ref, mark);
    return have && !strcmp(have, mark);
}

static int secret_list_names(struct nomad_instance *in,
                             const struct vault_cluster *cluster,
                             const struct nomad_secrets_question *question,
                             const struct secret_location *location,
                             struct nomad_secrets_answer *out)
{
    struct nomad_lease none = { .size = sizeof none, .id = "" };
    char path[1100];
    json_t *answer = NULL, *keys;
    int status = 0, r;

    snprintf(path, sizeof path, "%s?list=true", location->path);
    r = vault_call(in,
                   &(struct vault_call){ cluster, "GET", path,
                                         question->session->credential, question->session,
                                         NULL },
                   &answer, &status);
    if (r < 0 && status != 404)
        return r;
    keys = json_object_get(json_object_get(answer, "data"), "keys");
    if (r == 0 && !json_is_array(keys)) {
        json_decref(answer);
        return peer_fail_format(in, "Vault");
    }
    secret_json_answer(out, keys ? json_incref(keys) : json_array());
    out->lease(out->ref, &none);
    json_decref(answer);
    return 0;
}

/* Adds "?version=2" from the path, or the requested version. */
static void path_set_version(const struct nomad_secrets_question *question,
                             struct secret_location *location)
{
    const char *query = strchr(question->path, '?');
    size_t n = strlen(location->path);

    if (query)
        snprintf(location->path + n, sizeof location->path - n, "%s", query);
    else if (question->version && *question->version)
        snprintf(location->path + n, sizeof location->path - n, "?version=%s",
                 question->version);
}

static json_t *request_parameters(const struct nomad_secrets_question *question)
{
    json_t *object = json_object();

    for (uint32_t i = 0; i < question->parameters.n; i++)
        json_object_set_new(object, question->parameters.k[i],
                            json_string(question->parameters.v[i]));
    return object;
}

/* Returns true if the response has the format of Vault. An incomplete response is an
 * error, so that a task does not lose a secret that it already has. A valid response can
 * lack `data`, for example after a write. */
static bool response_is_valid(const json_t *answer,
                              const struct secret_location *location, bool write)
{
    const json_t *data = json_object_get(answer, "data");
    bool signed_ = json_is_string(json_object_get(answer, "request_id"));

    if (!member_is_text(answer, "request_id") || !member_is_text(answer, "lease_id"))
        return false;
    if (location->versioned && !write)
        return json_is_object(json_object_get(data, "data"));
    return json_is_object(data) || ((!data || json_is_null(data)) && (write || signed_));
}

/* Returns true if a part of the path is "login", as in the paths of auth methods. */
static bool path_is_login(const char *path)
{
    for (const char *part = path; (part = strstr(part, "/login")); part++)
        if (strchr("/?", part[strlen("/login")])) /* also finds the end of the path */
            return true;
    return false;
}

int vault_ask(struct nomad_instance *in, const struct nomad_secrets_question *question,
              struct nomad_secrets_answer *out)
{
    const struct vault_cluster *cluster = cluster_find(in, question->session->cluster);
    bool write = question->verb == NOMAD_SECRETS_WRITE;
    json_t *answer = NULL, *data;
    struct secret_location location;
    int status = 0,
        r = cluster ? path_resolve(in, cluster, question, &location) : -ENOENT;

    if (r < 0)
        return r;
    /* Each request shows the node's certificate, which the auth method "cert" accepts. */
    if (write && *cluster->cert_file && path_is_login(location.path))
        r = node_identity_check_cluster(in, "vault", cluster->name, &cluster->namespaces,
                                        question->session->job_ns);
    if (r < 0)
        return r;
    if (question->verb == NOMAD_SECRETS_LIST)
        return secret_list_names(in, cluster, question, &location, out);
    if (!write)
        path_set_version(question, &location);
    r = vault_call(in,
                   &(struct vault_call){ cluster, write ? "PUT" : "GET", location.path,
                                         question->session->credential, question->session,
                                         write ? request_parameters(question) : NULL },
                   &answer, &status);
    if (r < 0)
        return r;
    if (!response_is_valid(answer, &location, write)) {
        json_decref(answer);
        return peer_fail_format(in, "Vault");
    }
    data = json_object_get(answer, "data");
    answer_set_lease(answer, out);
    if (location.versioned && !write && answer_set_version(data, question->have, out)) {
        json_decref(answer);
        return 0;
    }
    if (question->plain && location.versioned)
        data = json_object_get(data, "data");
    if (json_is_object(data) && question->plain)
        secret_json_answer(out, secret_json_plain(data));
    else
        secret_json_answer(out, data ? json_incref(data) : json_object());
    json_decref(answer);
    return 0;
}

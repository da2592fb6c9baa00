/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to a Vault cluster, and interprets its errors. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/net/url_part.h"
#include "common/text/text.h"
#include "vault.h"

/* Suffices for the accessors of more than a million tokens. */
#define ACCESSORS_ANSWER_MAX (32u << 20)
/* A task can write to its cubbyhole, and read it in dozens of threads of this plugin. */
#define ANSWER_MEMORY_MAX (4u << 20)
#define CLUSTER(m, d, text) NOMAD_FIELD(struct vault_cluster, m, .dflt = d, .doc = text)

struct vault_settings {
    nomad_blocks cluster;
};
static const struct nomad_field cluster_rows[] = {
    NOMAD_FIELD(struct vault_cluster, name, .flags = NOMAD_LABEL,
                .doc = "Name that jobs use: vault { cluster }."),
    CLUSTER(address, "\"http://127.0.0.1:8200\"", "URL of Vault."),
    CLUSTER(ns, NULL, "Vault namespace for jobs that do not set one."),
    CLUSTER(
        role, NULL,
        "Role for jobs that do not set one. Empty: the default role of the auth method."),
    CLUSTER(auth_path, "\"jwt-nomad\"", "Path of the auth method."),
    CLUSTER(jwt_file, NULL,
            "File with the token for the login, instead of the identity of the workload. "
            "An example is the token of a pod, for the auth method of Kubernetes."),
    NOMAD_FIELD(struct vault_cluster, token, .flags = NOMAD_SECRET,
                .doc = "Token of the agent, for requests that belong to no task."),
    CLUSTER(ca_file, NULL, "PEM file with CA certificates."),
    CLUSTER(ca_path, NULL, "Folder with CA certificates."),
    CLUSTER(cert_file, NULL, "PEM file with the client certificate."),
    CLUSTER(key_file, NULL, "PEM file with the private key of the client certificate."),
    CLUSTER(server_name, NULL,
            "Name in the server's certificate, if it differs from the host name."),
    CLUSTER(insecure, "false", "Accept any certificate of the server."),
    NODE_IDENTITY_FIELD(struct vault_cluster,
                        "jwt_file or cert_file to log in, and token to revoke leases"),
    CLUSTER(agent_only, "false", "Refuse the logins of tasks."),
};
static const struct nomad_schema cluster_schema =
    NOMAD_SCHEMA(struct vault_cluster, cluster_rows);
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD_BLOCKS(struct vault_settings, cluster, &cluster_schema,
                       .doc = "A Vault cluster."),
};
const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct vault_settings, settings_rows);

const struct vault_cluster *cluster_at(const struct nomad_instance *in, uint32_t index)
{
    const struct vault_settings *settings = in->config;

    return index < settings->cluster.n ? settings->cluster.v[index] : NULL;
}

const struct vault_cluster *cluster_find(struct nomad_instance *in, const char *name)
{
    const struct vault_cluster *cluster;

    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++)
        if (!strcmp(cluster->name, name))
            return cluster;
    nomad_fail(in, -ENOENT,
               "the Vault cluster \"%s\" is not configured on this "
               "node",
               name);
    return NULL;
}

/* ---- errors ------------------------------------------------------------------------ */
static int error_code_from_status(int status)
{
    switch (status) {
    case 404:
        return -ENOENT;
    case 403:
        return -EACCES;
    case 412: /* a standby server whose state is outdated */
    case 429:
    case 472:
    case 473:
        return -EAGAIN;
    default:
        return status >= 500 ? -EAGAIN : -EINVAL;
    }
}

/* Reports an error in the format of Vault's own client, which operators know. */
static int vault_fail(struct nomad_instance *in, const struct vault_call *call,
                      const char *url, int status, const json_t *answer)
{
    const json_t *errors = json_object_get(answer, "errors"), *e;
    char text[1500];
    size_t i, n;

    n = (size_t)snprintf(text, sizeof text,
                         "Error making API request.\n\nURL: %s %s\nCode: %d. Errors:\n",
                         call->method, url, status);
    json_array_foreach ((json_t *)(uintptr_t)errors, i, e)
        if (json_is_string(e) && n < sizeof text - 1)
            n += (size_t)snprintf(text + n, sizeof text - n, "\n* %s",
                                  json_string_value(e));
    return nomad_fail(in, error_code_from_status(status), "%s", text);
}

/* ---- requests ---------------------------------------------------------------------- */
static const char *text_or_null(const char *text)
{
    return text && *text ? text : NULL;
}

/* Returns the URL of a request. The caller frees it. */
static char *call_url_format(const struct vault_call *call)
{
    size_t n = strcspn(call->path, "?");
    char *raw = strndup(call->path, n), *path = text_url_path(raw ? raw : "");
    char *query = text_url_whole(call->path + n), *url;

    if (!raw || asprintf(&url, "%s/v1/%s%s", url_part_trim(call->cluster->address).text,
                         path, query) < 0)
        abort();
    free(raw);
    free(path);
    free(query);
    return url;
}

int vault_call(struct nomad_instance *in, const struct vault_call *call, json_t **ret,
               int *ret_status)
{
    const struct vault_cluster *cluster = call->cluster;
    struct vault_state *state = in->state;
    struct net_peer *peer = namespace_peers_get(
        &state->peers, cluster->name, call->session ? call->session->job_ns : NULL);
    const char *ns = call->session && text_or_null(call->session->ns) ? call->session->ns
                                                                      : cluster->ns;
    const char *keys[4] = { "X-Vault-Request" }, *vals[4] = { "true" };
    char who[100], *body = NULL, *url = call_url_format(call);
    bool lists_tokens = !call->session && !strcmp(call->path, VAULT_ACCESSORS_PATH);
    uint32_t n = 1;
    json_t *answer;
    int r;

    if (call->token) {
        keys[n] = "X-Vault-Token";
        vals[n++] = in->host->reveal(call->token, NULL);
    }
    if (text_or_null(ns)) {
        keys[n] = "X-Vault-Namespace";
        vals[n++] = ns;
    }
    if (call->body_take)
        body = json_dumps(call->body_take, JSON_COMPACT);
    json_decref(call->body_take);
    snprintf(who, sizeof who, "Vault \"%s\"", cluster->name);
    r = peer_request_limited(in, peer, who,
                             &(struct nomad_http_request){
                                 .size = sizeof(struct nomad_http_request),
                                 .method = call->method,
                                 .url = url,
                                 .headers = { n, keys, vals },
                                 .body = body,
                                 .body_n = body ? strlen(body) : 0,
                                 .connect_timeout = { 5000000000 },
                                 .timeout = { 30000000000 },
                                 .insecure = cluster->insecure,
                                 .ca_file = text_or_null(cluster->ca_file),
                                 .cert_file = text_or_null(cluster->cert_file),
                                 .key_file = text_or_null(cluster->key_file),
                                 .ca_path = text_or_null(cluster->ca_path),
                                 .server_name = text_or_null(cluster->server_name),
                                 .max = lists_tokens ? ACCESSORS_ANSWER_MAX : 0,
                                 .secret = true,
                             },
                             lists_tokens ? SIZE_MAX : ANSWER_MEMORY_MAX, ret_status,
                             &answer);
    secret_json_free(body);
    if (r == 0 && answer && !json_is_object(answer))
        r = peer_fail_format(in, who);
    else if (r == 0 && *ret_status / 100 != 2)
        r = vault_fail(in, call, url, *ret_status, answer);
    if (r == 0)
        *ret = answer;
    else
        json_decref(answer);
    free(url);
    return r;
}

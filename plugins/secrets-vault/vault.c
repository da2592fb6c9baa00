/* SPDX-License-Identifier: Apache-2.0 */
/* Logs in to Vault with a task's identity, renews and revokes tokens and leases, and
 * reports the state of each Vault cluster. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/net/url_part.h"
#include "common/text/ignored.h"
#include "vault.h"

int cluster_check_address(struct nomad_instance *in, const struct vault_cluster *cluster)
{
    if (strncmp(cluster->address, "http://", 7) &&
        strncmp(cluster->address, "https://", 8))
        return nomad_fail(
            in, -EINVAL,
            "cluster \"%s\": address '%s' must begin with http:// or https://",
            cluster->name, cluster->address);
    return 0;
}

static void cluster_warn_ignored(struct nomad_instance *in,
                                 const struct vault_cluster *cluster)
{
    static const char reason[] = "with http://, which is not encrypted";
    bool is_plain = !strncmp(cluster->address, "http://", 7);

    setting_warn_if(in, is_plain && *cluster->ca_file, "ca_file", reason);
    setting_warn_if(in, is_plain && *cluster->ca_path, "ca_path", reason);
    setting_warn_if(in, is_plain && *cluster->cert_file, "cert_file", reason);
    setting_warn_if(in, *cluster->key_file && !*cluster->cert_file, "key_file",
                    "without cert_file");
}

static int vault_init(struct nomad_instance *in)
{
    const struct vault_cluster *cluster;
    struct vault_state *state = in->state;

    secret_json_init();
    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++) {
        if (cluster_check_address(in, cluster) < 0)
            return -EINVAL;
        cluster_warn_ignored(in, cluster);
    }
    state->owners = json_object();
    return 0;
}

static void vault_fini(struct nomad_instance *in)
{
    struct vault_state *state = in->state;

    json_decref(state->owners);
}

int64_t vault_convert_seconds(json_int_t seconds)
{
    const json_int_t max = 100LL * 365 * 86400;

    return seconds <= 0 ? 0 : (seconds < max ? seconds : max) * 1000000000;
}

int vault_answer_token(struct nomad_instance *in, json_t *answer,
                       struct nomad_secrets_answer *out)
{
    const json_t *auth = json_object_get(answer, "auth");
    const char *token = json_string_value(json_object_get(auth, "client_token"));
    struct nomad_lease lease = {
        .size = sizeof lease,
        .id = "",
        .duration = { vault_convert_seconds(
            json_integer_value(json_object_get(auth, "lease_duration"))) },
        .renewable = json_is_true(json_object_get(auth, "renewable")),
    };

    if (token)
        out->credential(out->ref, token, strlen(token));
    out->lease(out->ref, &lease);
    json_decref(answer);
    return token ? 0 : nomad_fail(in, -EAGAIN, "the response of Vault contains no token");
}

/* Returns the identity for the log-in. The caller wipes and frees it. */
static char *identity_get_jwt(struct nomad_instance *in,
                              const struct vault_cluster *cluster,
                              const struct nomad_secret *identity)
{
    char text[16384] = "";
    FILE *file;
    size_t n;

    if (!*cluster->jwt_file)
        return strdup(in->host->reveal(identity, NULL));
    /* read each time, because the file is replaced before its content expires */
    file = fopen(cluster->jwt_file, "re");
    n = file ? fread(text, 1, sizeof text - 1, file) : 0;
    if (file)
        fclose(file);
    while (n && (text[n - 1] == '\n' || text[n - 1] == ' '))
        text[--n] = '\0';
    if (n)
        return strdup(text);
    nomad_fail(in, -EAGAIN, "cannot read the login token from '%s'", cluster->jwt_file);
    return NULL;
}

/* Checks that a task can log in to the cluster. */
static int login_check(struct nomad_instance *in, const struct vault_cluster *cluster,
                       const struct nomad_secrets_session *session)
{
    if (cluster->agent_only)
        return nomad_fail(in, -EACCES,
                          "only the agent can use the Vault cluster \"%s\": select "
                          "another cluster in the vault block",
                          cluster->name);
    if (*cluster->jwt_file)
        return node_identity_check_cluster(in, "vault", cluster->name,
                                           &cluster->namespaces, session->job_ns);
    return 0;
}

static int vault_login(struct nomad_instance *in, const struct nomad_secrets_login *rq,
                       struct nomad_secrets_answer *out)
{
    const struct vault_cluster *cluster = cluster_find(in, rq->session->cluster);
    json_t *body, *answer = NULL;
    char path[600], *jwt;
    int status = 0, r = cluster ? login_check(in, cluster, rq->session) : -ENOENT;

    if (r < 0)
        return r;
    jwt = identity_get_jwt(in, cluster, rq->identity);
    if (!jwt)
        return -EAGAIN;
    body = json_pack("{s:s}", "jwt", jwt);
    secret_json_free(jwt);
    if (*rq->role || *cluster->role)
        json_object_set_new(body, "role",
                            json_string(*rq->role ? rq->role : cluster->role));
    snprintf(path, sizeof path, "auth/%s/login", url_part_trim(cluster->auth_path).text);
    r = vault_call(in,
                   &(struct vault_call){ cluster, "PUT", path, NULL, rq->session, body },
                   &answer, &status);
    return r < 0 ? r : vault_answer_token(in, answer, out);
}

/* Returns the error code for a failed renewal. If Vault does not recognize the token or
 * lease, the code is -EKEYEXPIRED, a permanent error. */
static int lease_error_code(int result)
{
    return result == -EACCES || result == -EINVAL || result == -ENOENT ? -EKEYEXPIRED
                                                                       : result;
}

static int vault_renew(struct nomad_instance *in,
                       const struct nomad_secrets_session *session, const char *lease,
                       struct nomad_secrets_answer *out)
{
    const struct vault_cluster *cluster = cluster_find(in, session->cluster);
    struct nomad_lease l = { .size = sizeof l, .id = lease };
    json_t *answer = NULL;
    int status = 0, r;

    if (!cluster)
        return -ENOENT;
    if (!*lease) {
        r = vault_call(in,
                       &(struct vault_call){ cluster, "PUT", "auth/token/renew-self",
                                             session->credential, session,
                                             json_pack("{s:i}", "increment", 0) },
                       &answer, &status);
        return r < 0 ? lease_error_code(r) : vault_answer_token(in, answer, out);
    }
    r = vault_call(in,
                   &(struct vault_call){ cluster, "PUT", "sys/leases/renew",
                                         session->credential, session,
                                         json_pack("{s:s}", "lease_id", lease) },
                   &answer, &status);
    if (r < 0)
        return lease_error_code(r);
    if (!json_is_integer(json_object_get(answer, "lease_duration"))) {
        json_decref(answer);
        return peer_fail_format(in, "Vault");
    }
    l.duration.ns = vault_convert_seconds(
        json_integer_value(json_object_get(answer, "lease_duration")));
    l.renewable = json_is_true(json_object_get(answer, "renewable"));
    out->lease(out->ref, &l);
    json_decref(answer);
    return 0;
}

/* Revokes a lease with the task's token, or with the agent's if the task's policy does
 * not allow it. A job can get the ID of another task's lease into an answer, so the
 * agent's token needs a listed namespace. */
static int revoke_lease(struct nomad_instance *in, const struct vault_cluster *cluster,
                        const struct nomad_secrets_session *session, const char *lease)
{
    bool is_listed = node_identity_is_allowed(&cluster->namespaces, session->job_ns);
    struct nomad_secret *own =
        *cluster->token && is_listed
            ? in->host->secret(cluster->token, strlen(cluster->token))
            : NULL;
    const struct nomad_secret *who[] = { session->credential, own };
    int r = -EACCES;

    for (int i = 0; i < 2 && r == -EACCES; i++) {
        json_t *answer = NULL;
        int status = 0;

        if (i == 0 || own)
            r = vault_call(in,
                           &(struct vault_call){ cluster, "PUT", "sys/leases/revoke",
                                                 who[i], session,
                                                 json_pack("{s:s}", "lease_id", lease) },
                           &answer, &status);
        json_decref(answer);
    }
    in->host->secret_free(own);
    if (r == -EACCES)
        return nomad_fail(
            in, r,
            "the task's Vault policy does not allow revoking the lease: add \"update\" "
            "for sys/leases/revoke%s. The lease expires automatically",
            *cluster->token && !is_listed
                ? ", or list the job's namespace in namespaces of the plugin \"vault\""
                : "");
    return r == -EINVAL || r == -ENOENT ? 0 : r;
}

static int vault_revoke(struct nomad_instance *in,
                        const struct nomad_secrets_session *session, const char *lease)
{
    const struct vault_cluster *cluster = cluster_find(in, session->cluster);
    json_t *answer = NULL;
    int status = 0, r;

    if (!cluster)
        return -ENOENT;
    if (*lease)
        return revoke_lease(in, cluster, session, lease);
    r = vault_call(in,
                   &(struct vault_call){ cluster, "PUT", "auth/token/revoke-self",
                                         session->credential, session, NULL },
                   &answer, &status);
    json_decref(answer);
    /* the lease no longer exists, so the revocation counts as successful */
    return lease_error_code(r) == -EKEYEXPIRED ? 0 : r;
}

/* ---- attributes of the node -------------------------------------------------------- */

/* Reports "vault.version" for the default cluster, "vault.<name>.version" for others. */
static void attribute_report(struct nomad_fingerprint *out,
                             const struct vault_cluster *cluster, const char *what,
                             const json_t *value)
{
    bool main = !strcmp(cluster->name, "default");
    char key[200];

    snprintf(key, sizeof key, "vault.%s%s%s", main ? "" : cluster->name, main ? "" : ".",
             what);
    if (json_is_string(value))
        out->set(out->ref, key, json_string_value(value));
}

static int vault_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    const struct vault_cluster *cluster;
    json_t *yes = json_string("true");
    int bad = 0;

    agent_tokens_renew(in);
    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++) {
        json_t *a = NULL;
        int status = 0, r = vault_call(in,
                                       &(struct vault_call){ .cluster = cluster,
                                                             .method = "GET",
                                                             .path = "sys/seal-status" },
                                       &a, &status);

        if (r < 0 || !json_is_false(json_object_get(a, "sealed"))) {
            if (r == 0)
                r = json_is_true(json_object_get(a, "sealed"))
                        ? nomad_fail(in, -EAGAIN, "Vault \"%s\" is sealed", cluster->name)
                        : peer_fail_format(in, "Vault");
            if (!bad)
                bad = r;
        } else {
            attribute_report(out, cluster, "accessible", yes);
            attribute_report(out, cluster, "version", json_object_get(a, "version"));
            attribute_report(out, cluster, "cluster_id",
                             json_object_get(a, "cluster_id"));
            attribute_report(out, cluster, "cluster_name",
                             json_object_get(a, "cluster_name"));
        }
        json_decref(a);
    }
    json_decref(yes);
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return bad;
}

static const struct nomad_secrets secrets = {
    .size = sizeof secrets,
    .login = vault_login,
    .ask = vault_ask,
    .renew = vault_renew,
    .revoke = vault_revoke,
    .fingerprint = vault_fingerprint,
    .wrap_key = transit_wrap_key,
    .unwrap_key = transit_unwrap_key,
    .renew_keyring = transit_renew,
};

NOMAD_FACT("settings_block", "vault");
NOMAD_FACT("settings_keys",
           "address ns=namespace role=create_from_role auth_path=jwt_auth_backend_path "
           "ca_file ca_path cert_file key_file server_name=tls_server_name "
           "insecure=tls_skip_verify:bool");
NOMAD_FACT("job_block", "vault");
NOMAD_FACT("credential_variables", "VAULT_TOKEN");
NOMAD_FACT("namespace_variables", "VAULT_NAMESPACE");
NOMAD_FACT("local_ports", "8200");
NOMAD_PLUGIN(SECRETS, "vault", "1.0.0", &secrets, .config = &settings_schema,
             .state_size = sizeof(struct vault_state), .init = vault_init,
             .fini = vault_fini, .list_external = vault_list_external,
             .remove_external = vault_remove_external);

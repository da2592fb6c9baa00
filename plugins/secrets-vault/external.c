/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and revokes the tokens of lost nodes (nomad/external.h), with the agent's token.
 *
 * The Vault role copies the owner from the task's identity into the metadata of a token.
 * Vault needs one request for the metadata of each token. The metadata never changes, so
 * the plugin keeps it as long as Vault lists the token.
 *
 * A key is "ACCESSOR CLUSTER". An accessor names a token, and grants no access. */
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "common/text/json.h"
#include "vault.h"

/* A call sends no request after this time, so that it ends before the host's deadline. */
#define CALL_BUDGET_S 25
#define AGENT_TOKEN_RENEW_S 300

static time_t monotonic_seconds(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

static bool cluster_has_cleanup(const struct vault_cluster *cluster)
{
    return *cluster->token && !cluster->agent_only;
}

/* Sends a request with the agent's token. `accessor` can be NULL. */
static int agent_call(struct nomad_instance *in, const struct vault_cluster *cluster,
                      const char *method, const char *path, const char *accessor,
                      json_t **ret)
{
    struct nomad_secret *token = in->host->secret(cluster->token, strlen(cluster->token));
    json_t *body = accessor ? json_pack("{s:s}", "accessor", accessor) : NULL;
    const struct vault_call call = { cluster, method, path, token, NULL, body };
    int status, code = vault_call(in, &call, ret, &status);

    in->host->secret_free(token);
    return code;
}

void agent_tokens_renew(struct nomad_instance *in)
{
    struct vault_state *state = in->state;
    const struct vault_cluster *cluster;

    if (monotonic_seconds() < state->next_renewal_s)
        return;
    state->next_renewal_s = monotonic_seconds() + AGENT_TOKEN_RENEW_S;
    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++) {
        json_t *answer = NULL;

        /* Not every token is renewable. The next use reports an expired token. */
        if (cluster_has_cleanup(cluster))
            (void)agent_call(in, cluster, "PUT", "auth/token/renew-self", NULL, &answer);
        json_decref(answer);
    }
}

/* Replaces each null in `owners` with the owner of this accessor. */
static int owners_complete(struct nomad_instance *in, const struct vault_cluster *cluster,
                           json_t *owners, time_t deadline_s)
{
    const char *accessor;
    json_t *owner;
    bool has_success = false;
    int code = 0;

    json_object_foreach (owners, accessor, owner) {
        json_t *answer = NULL, *meta;

        if (!json_is_null(owner))
            continue;
        if (monotonic_seconds() > deadline_s)
            return nomad_fail(in, -EAGAIN, "not all tokens of Vault are read yet");
        code = agent_call(in, cluster, "PUT", "auth/token/lookup-accessor", accessor,
                          &answer);
        if (code == -EAGAIN)
            return code;
        if (code < 0) /* A token that has just expired causes the status 403, too. */
            continue;
        has_success = true;
        meta = json_object_get(json_object_get(answer, "data"), "meta");
        json_object_set_new(owners, accessor,
                            json_pack("{s:s,s:s}", "node",
                                      json_text(meta, "nomad_node_id"), "alloc",
                                      json_text(meta, "nomad_allocation_id")));
        json_decref(answer);
    }
    return has_success ? 0 : code;
}

static int cluster_list_tokens(struct nomad_instance *in,
                               const struct vault_cluster *cluster, time_t deadline_s,
                               struct nomad_external_list *out)
{
    struct vault_state *state = in->state;
    json_t *known = json_object_get(state->owners, cluster->name);
    json_t *answer = NULL, *listed, *owners, *owner, *item;
    const char *accessor;
    size_t i;
    int code = agent_call(in, cluster, "GET", VAULT_ACCESSORS_PATH, NULL, &answer);

    if (code < 0)
        return code;
    listed = json_object();
    json_array_foreach (json_object_get(json_object_get(answer, "data"), "keys"), i, item)
        json_object_set(listed, json_string_value(item), json_null());
    json_decref(answer);
    /* Older tokens come first, so that a flood of logins cannot delay them forever. */
    owners = json_object();
    json_object_foreach (known, accessor, owner)
        if (json_object_get(listed, accessor))
            json_object_set(owners, accessor, owner);
    json_object_update_missing(owners, listed);
    json_decref(listed);
    json_object_set_new(state->owners, cluster->name, owners);
    code = owners_complete(in, cluster, owners, deadline_s);
    json_object_foreach (owners, accessor, owner) {
        char key[512];

        snprintf(key, sizeof key, "%s %s", accessor, cluster->name);
        if (*json_text(owner, "alloc"))
            out->add(out->ref, json_text(owner, "node"), json_text(owner, "alloc"), key);
    }
    return code;
}

int vault_list_external(struct nomad_instance *in, struct nomad_external_list *out)
{
    time_t deadline_s = monotonic_seconds() + CALL_BUDGET_S;
    struct vault_state *state = in->state;
    const struct vault_cluster *cluster;

    if (atomic_exchange(&state->is_listing, true))
        return nomad_fail(in, -EAGAIN, "the previous search for tokens still runs");
    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++) {
        int code = 0;

        if (cluster_has_cleanup(cluster))
            code = cluster_list_tokens(in, cluster, deadline_s, out);
        if (code == -EAGAIN) {
            state->is_listing = false;
            return code;
        }
        if (code < 0) /* A missing right must not stop the cleanup of other clusters. */
            nomad_warn(
                in,
                "the tokens of lost nodes can stay in Vault \"%s\": check that the "
                "agent's token is valid, and has the policy of "
                "docs/guide/jobs/secrets.md",
                cluster->name);
    }
    state->is_listing = false;
    return 0;
}

int vault_remove_external(struct nomad_instance *in, const nomad_strings *keys)
{
    time_t deadline_s = monotonic_seconds() + CALL_BUDGET_S;
    int failure = 0;

    for (uint32_t i = 0; i < keys->n; i++) {
        const struct vault_cluster *cluster;
        char accessor[256], name[256];
        json_t *answer = NULL;
        int code;

        if (monotonic_seconds() > deadline_s)
            return nomad_fail(in, -EAGAIN,
                              "not all tokens of lost nodes are revoked yet");
        if (sscanf(keys->v[i], "%255s %255[^\n]", accessor, name) != 2)
            continue;
        cluster = cluster_find(in, name);
        if (!cluster) /* A reload has removed the cluster. */
            continue;
        code = agent_call(in, cluster, "PUT", "auth/token/revoke-accessor", accessor,
                          &answer);
        json_decref(answer);
        if (code < 0)
            failure = code;
    }
    return failure;
}

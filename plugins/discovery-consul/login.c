/* SPDX-License-Identifier: Apache-2.0 */
/* Exchanges the identity of a workload, signed by Nomad's servers, for a Consul token (an
 * auth method of type jwt). */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"

NOMAD_FACT("credential_variables", "CONSUL_TOKEN CONSUL_HTTP_TOKEN");

/* Interval for checking whether the catalog has removed the service. A blocking query
 * would not return if the service was removed before the query began. */
#define REMOVAL_POLL_NS 200000000

/* Returns the expiration time of a token, "2026-11-24T20:00:00.123Z", or 0 if it does not
 * expire. */
static uint64_t token_get_expiration(const json_t *answer)
{
    int64_t at = text_parse_time(json_text(answer, "ExpirationTime"));

    return at > 0 ? (uint64_t)at : 0; /* Go's zero time is in the year 1 */
}

int consul_login(struct nomad_instance *in, const struct nomad_entry *entry,
                 struct nomad_found *out)
{
    const struct consul_cluster *cluster = cluster_find(in, entry->cluster);
    const char *jwt = in->host->reveal(entry->identity, NULL), *token;
    json_t *answer = NULL, *meta = json_object();
    int r = -ENOENT;

    json_put_text(meta, CONSUL_NODE_KEY, in->node_id);
    if (entry->owner && *entry->owner->alloc_id)
        json_object_set_new(meta, "requested_by",
                            json_sprintf("nomad_%s_%s",
                                         entry->service ? "service" : "task",
                                         entry->owner->alloc_id));
    /* A namespace in this request would be that of the auth method, not of the token. */
    if (cluster)
        r = consul_call(
            in,
            &(struct consul_call){
                .cluster = cluster,
                .method = "POST",
                .path = "acl/login",
                .body_take = json_pack("{s:s,s:s,s:O}", "AuthMethod",
                                       entry->service ? cluster->service_auth_method
                                                      : cluster->task_auth_method,
                                       "BearerToken", jwt, "Meta", meta) },
            &answer);
    json_decref(meta);
    token = json_string_value(json_object_get(answer, "SecretID"));
    if (r == 0 && !token) {
        r = nomad_fail(in, -EAGAIN, "Consul \"%s\" returned no token for a login",
                       cluster->name);
    } else if (r == 0) {
        out->item(out->ref, "", token, strlen(token));
        out->index(out->ref, token_get_expiration(answer));
    }
    json_decref(answer);
    return r;
}

static int logout(struct nomad_instance *in, const struct consul_cluster *cluster,
                  const char *ns, const char *token)
{
    int r = consul_call(in,
                        &(struct consul_call){ .cluster = cluster,
                                               .method = "POST",
                                               .path = "acl/logout",
                                               .ns = ns,
                                               .token = token },
                        NULL);

    /* the token no longer exists, so the logout counts as successful */
    return r == -EKEYEXPIRED ? 0 : r;
}

int consul_logout(struct nomad_instance *in, const struct nomad_entry *entry)
{
    const struct consul_cluster *cluster = cluster_find(in, entry->cluster);

    return cluster
               ? logout(in, cluster, entry->ns, in->host->reveal(entry->identity, NULL))
               : -ENOENT;
}

/* Sets *ret_node to the name of the node that has the service in the catalog, or to NULL.
 * The caller frees the name. */
static int catalog_find_node(struct nomad_instance *in,
                             const struct consul_cluster *cluster,
                             const struct nomad_service *service, const char *token,
                             char **ret_node)
{
    char *path = text_url_format("health/service/%s", service->name);
    json_t *instances = NULL, *instance;
    int code = consul_call(
        in, &(struct consul_call){ cluster, "GET", path, service->ns, NULL, token },
        &instances);
    size_t i;

    *ret_node = NULL;
    json_array_foreach (instances, i, instance)
        if (!*ret_node &&
            !strcmp(json_text(json_object_get(instance, "Service"), "ID"), service->id))
            *ret_node = strdup(json_text(json_object_get(instance, "Node"), "Node"));
    json_decref(instances);
    free(path);
    return code;
}

/* Removes a service and its proxy from the catalog. Consul's agent cannot do this if the
 * token of the registration is no longer valid. */
static void catalog_deregister(struct nomad_instance *in,
                               const struct consul_cluster *cluster,
                               const struct nomad_service *service, const char *token,
                               const char *node)
{
    static const char *const suffixes[] = { "", "-sidecar-proxy" };

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        json_t *body =
            json_pack("{s:s,s:s+}", "Node", node, "ServiceID", service->id, suffixes[i]);

        consul_call(in,
                    &(struct consul_call){ cluster, "PUT", "catalog/deregister",
                                           service->ns, body, token },
                    NULL);
    }
}

/* Consul's agent uses the service's token to update the catalog shortly after a
 * deregistration. If the token were revoked before that update, the service would stay in
 * the catalog. */
void consul_ends(struct nomad_instance *in, const struct consul_cluster *cluster,
                 const struct nomad_service *service, const char *token, int64_t until_s)
{
    const char *valid_token = token;
    char *node;

    if (catalog_find_node(in, cluster, service, token, &node) == -EKEYEXPIRED) {
        valid_token = NULL; /* the agent's token */
        catalog_find_node(in, cluster, service, NULL, &node);
    }
    while (node && valid_token && time(NULL) < until_s) {
        free(node);
        nanosleep(&(struct timespec){ 0, REMOVAL_POLL_NS }, NULL);
        catalog_find_node(in, cluster, service, token, &node);
    }
    if (node)
        catalog_deregister(in, cluster, service, valid_token, node);
    free(node);
    logout(in, cluster, service->ns, token);
}

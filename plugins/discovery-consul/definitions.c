/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers the definitions of registered services whose checks the client runs.
 *
 * The client sends such a service with each result. Another registration would restart
 * Consul's own checks with their counts of failures.
 * Forgetting a definition is always safe: the service is then registered again. */
#include <string.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"

json_t *definition_new(const struct consul_cluster *cluster, const char *ns,
                       const char *token, const json_t *body)
{
    json_t *definition = json_deep_copy(body), *check;
    uint64_t token_hash = token ? text_hash(0, token, strlen(token)) : 0;
    size_t i;

    json_array_foreach (json_object_get(definition, "Checks"), i, check)
        json_object_del(check, "Status");
    json_put_text(definition, "Cluster", cluster->name);
    json_put_text(definition, "Namespace", ns);
    json_object_set_new(definition, "TokenHash", json_integer((json_int_t)token_hash));
    return definition;
}

bool definition_is_registered(struct consul_state *state, const json_t *definition)
{
    bool is_same;

    pthread_mutex_lock(&state->lock);
    is_same = json_equal(json_object_get(state->definitions, json_text(definition, "ID")),
                         definition);
    pthread_mutex_unlock(&state->lock);
    return is_same;
}

void definition_set(struct consul_state *state, const char *id, json_t *definition_take)
{
    pthread_mutex_lock(&state->lock);
    json_object_del(state->definitions, id);
    if (definition_take)
        json_object_set_new(state->definitions, id, definition_take);
    pthread_mutex_unlock(&state->lock);
}

static bool definition_matches(const json_t *definition, const json_t *service,
                               const json_t *checks)
{
    static const char *const keys[] = { "Address", "Port", "Tags", "Meta" };
    json_t *check;
    size_t i;

    for (i = 0; i < sizeof keys / sizeof *keys; i++)
        if (!json_equal(json_object_get(definition, keys[i]),
                        json_object_get(service, keys[i])))
            return false;
    json_array_foreach (json_object_get(definition, "Checks"), i, check)
        if (!json_object_get(checks, json_text(check, "CheckID")))
            return false;
    return !strcmp(json_text(definition, "Name"), json_text(service, "Service"));
}

void definitions_remove_changed(struct consul_state *state,
                                const struct consul_cluster *cluster,
                                const json_t *services, const json_t *checks)
{
    json_t *definition;
    const char *id;
    void *next;

    pthread_mutex_lock(&state->lock);
    json_object_foreach_safe (state->definitions, next, id, definition)
        if (!strcmp(json_text(definition, "Cluster"), cluster->name) &&
            !definition_matches(definition, json_object_get(services, id), checks))
            json_object_del(state->definitions, id);
    pthread_mutex_unlock(&state->lock);
}

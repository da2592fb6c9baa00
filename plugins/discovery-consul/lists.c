/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the services and checks of the node's Consul agent, and stores what later
 * requests need from these lists.
 *
 * The agent lists one namespace in each request, and accepts no wildcard. All namespaces
 * are searched at the start and after a registration, because a token can also choose
 * the namespace. Other lists read only the namespaces with services of this node.
 *
 * An ID is unique only in its namespace, and a task can register any ID in its own one.
 * So the plugin stores the namespace in which it has registered a service, its "home",
 * and lists omit this ID in other namespaces.
 *
 * The handling of namespaces follows the API documentation of Consul. The tests use an
 * imitation, not Consul Enterprise. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"

bool service_is_of_this_node(const struct nomad_instance *in, const json_t *service)
{
    return strcmp(json_text(service, "Kind"), "connect-proxy") != 0 &&
           !strcmp(json_text(json_object_get(service, "Meta"), CONSUL_NODE_KEY),
                   in->node_id);
}

/* ---- namespaces -------------------------------------------------------------------- */
void namespaces_forget(struct consul_state *state, const struct consul_cluster *cluster)
{
    pthread_mutex_lock(&state->lock);
    json_object_del(state->searched, cluster->name);
    pthread_mutex_unlock(&state->lock);
}

void service_set_home(struct consul_state *state, const char *id, const char *ns)
{
    pthread_mutex_lock(&state->lock);
    json_object_del(state->homes, id);
    json_put_text(state->homes, id, ns);
    pthread_mutex_unlock(&state->lock);
}

void service_find_home(struct nomad_instance *in, const struct consul_cluster *cluster,
                       const struct nomad_service *service, const char *token)
{
    struct consul_state *state = in->state;
    json_t *entry = NULL;
    bool has_namespaces;
    char *path;

    pthread_mutex_lock(&state->lock);
    has_namespaces = state->has_namespaces;
    pthread_mutex_unlock(&state->lock);
    if (!has_namespaces)
        return;
    path = text_url_format("agent/service/%s", service->id);
    if (consul_call(
            in, &(struct consul_call){ cluster, "GET", path, service->ns, NULL, token },
            &entry) == 0)
        service_set_home(state, service->id, json_text(entry, "Namespace"));
    json_decref(entry);
    free(path);
}

bool service_lacks_home(struct consul_state *state, const json_t *service)
{
    bool lacks_home;

    if (!*json_text(service, "Namespace"))
        return false;
    pthread_mutex_lock(&state->lock);
    lacks_home = !json_object_get(state->homes, json_text(service, "ID"));
    pthread_mutex_unlock(&state->lock);
    return lacks_home;
}

bool entry_is_outside(const json_t *entry, const char *ns)
{
    const char *own = json_text(entry, "Namespace");

    return *own && *ns && strcmp(own, ns) != 0;
}

/* Returns the namespaces in which the node can have services, as keys of a new object. */
static json_t *namespaces_find(struct nomad_instance *in,
                               const struct consul_cluster *cluster)
{
    const struct consul_call call = {
        cluster, "GET", "namespaces?stale", NULL, NULL, NULL
    };
    struct consul_state *state = in->state;
    json_t *names, *all = NULL, *entry;
    bool is_searched;
    size_t i;

    pthread_mutex_lock(&state->lock);
    names = json_deep_copy(json_object_get(state->namespaces, cluster->name));
    is_searched = json_object_get(state->searched, cluster->name) != NULL;
    json_object_set_new(state->searched, cluster->name, json_true());
    pthread_mutex_unlock(&state->lock);
    if (!names)
        names = json_object();
    /* Editions without namespaces return the status 404. */
    if (!is_searched && consul_call(in, &call, &all) == -EAGAIN)
        namespaces_forget(state, cluster);
    pthread_mutex_lock(&state->lock);
    state->has_namespaces |= json_array_size(all) > 0;
    pthread_mutex_unlock(&state->lock);
    json_array_foreach (all, i, entry)
        json_object_set_new(names, json_text(entry, "Name"), json_true());
    json_decref(all);
    return names;
}

static int namespace_read(struct nomad_instance *in, const struct consul_cluster *cluster,
                          const char *path, const char *ns, json_t **ret)
{
    int r = consul_call(in, &(struct consul_call){ cluster, "GET", path, ns, NULL, NULL },
                        ret);

    return r == 0 && !json_is_object(*ret) ? peer_fail_format(in, "Consul") : r;
}

/* Reads the services of a namespace, except those whose home is another one. */
static int namespace_read_services(struct nomad_instance *in,
                                   const struct consul_cluster *cluster, const char *ns,
                                   json_t **ret)
{
    int r = namespace_read(in, cluster, "agent/services", ns, ret);
    struct consul_state *state = in->state;
    json_t *service;
    const char *id;
    void *next;

    pthread_mutex_lock(&state->lock);
    json_object_foreach_safe (*ret, next, id, service) {
        state->has_namespaces |= *json_text(service, "Namespace") != '\0';
        if (entry_is_outside(service, json_text(state->homes, id)))
            json_object_del(*ret, id);
    }
    pthread_mutex_unlock(&state->lock);
    return r;
}

/* Adds the services of a namespace, if the node has one there. Otherwise removes `ns`
 * from the namespaces of `lists`. */
static int lists_add_namespace(struct nomad_instance *in,
                               const struct consul_cluster *cluster, const char *ns,
                               struct consul_lists *lists)
{
    json_t *services = NULL, *service;
    int r = namespace_read_services(in, cluster, ns, &services);
    bool is_used = false;
    const char *id;

    json_object_foreach (services, id, service)
        is_used |=
            service_is_of_this_node(in, service) && !json_object_get(lists->services, id);
    if (is_used)
        json_object_update_missing(lists->services, services);
    else
        json_object_del(lists->namespaces, ns);
    json_decref(services);
    return r == -EAGAIN ? r : 0; /* The namespace can be deleted or forbidden. */
}

int lists_read_services(struct nomad_instance *in, const struct consul_cluster *cluster,
                        struct consul_lists *lists)
{
    int r = namespace_read_services(in, cluster, NULL, &lists->services);
    struct consul_state *state = in->state;
    const char *ns;
    json_t *value;
    void *next;

    if (r < 0)
        return r;
    lists->namespaces = namespaces_find(in, cluster);
    json_object_foreach_safe (lists->namespaces, next, ns, value)
        if (r == 0)
            r = lists_add_namespace(in, cluster, ns, lists);
    if (r < 0) {
        namespaces_forget(state, cluster);
        return r;
    }
    pthread_mutex_lock(&state->lock);
    json_object_set_new(state->namespaces, cluster->name,
                        json_deep_copy(lists->namespaces));
    pthread_mutex_unlock(&state->lock);
    return 0;
}

/* ---- checks ------------------------------------------------------------------------ */
bool check_is_maintenance(const json_t *check)
{
    static const char prefix[] = "_service_maintenance:";

    return strncmp(json_text(check, "CheckID"), prefix, sizeof prefix - 1) == 0;
}

/* Returns an object that maps the ID of each service in maintenance to an array with the
 * IDs and namespaces of its other checks. The maintenance of a proxy counts for its
 * service. */
static json_t *checks_find_maintenance(json_t *checks)
{
    const size_t suffix_length = strlen(CONSUL_SIDECAR_SUFFIX);
    json_t *services = json_object(), *check;
    const char *id;

    json_object_foreach (checks, id, check) {
        const char *owner = json_text(check, "ServiceID");
        size_t length = strlen(owner);

        if (!check_is_maintenance(check))
            continue;
        json_object_set_new(services, owner, json_array());
        if (length > suffix_length &&
            !strcmp(owner + length - suffix_length, CONSUL_SIDECAR_SUFFIX)) {
            char *service_id = strndup(owner, length - suffix_length);

            json_object_set_new(services, service_id, json_array());
            free(service_id);
        }
    }
    json_object_foreach (checks, id, check) {
        json_t *others = json_object_get(services, json_text(check, "ServiceID"));

        if (others && !check_is_maintenance(check))
            json_array_append_new(
                others, json_pack("{s:s,s:s}", "CheckID", json_text(check, "CheckID"),
                                  "Namespace", json_text(check, "Namespace")));
    }
    return services;
}

static void lists_add_checks(struct consul_lists *lists, const char *ns, json_t *checks)
{
    const char *id;
    json_t *check;

    json_object_foreach (checks, id, check) {
        bool is_taken = entry_is_outside(json_object_get(lists->checks, id), ns);
        json_t *key = is_taken ? json_sprintf("%s/%s", ns, id) : json_string(id);

        json_object_set(lists->checks, json_string_value(key), check);
        json_decref(key);
    }
}

int lists_read_checks(struct nomad_instance *in, const struct consul_cluster *cluster,
                      struct consul_lists *lists)
{
    int r = namespace_read(in, cluster, "agent/checks", NULL, &lists->checks);
    struct consul_state *state = in->state;
    const char *ns;
    json_t *value;

    json_object_foreach (lists->namespaces, ns, value) {
        json_t *checks = NULL;

        if (r == 0)
            r = namespace_read(in, cluster, "agent/checks", ns, &checks);
        lists_add_checks(lists, ns, checks);
        json_decref(checks);
    }
    if (r < 0)
        return r;
    pthread_mutex_lock(&state->lock);
    json_object_set_new(state->maintenance, cluster->name,
                        checks_find_maintenance(lists->checks));
    pthread_mutex_unlock(&state->lock);
    return 0;
}

json_t *maintenance_find(struct nomad_instance *in, const struct consul_cluster *cluster,
                         const char *id)
{
    struct consul_state *state = in->state;
    struct consul_lists lists = { 0 };
    json_t *checks;
    bool has_list;

    pthread_mutex_lock(&state->lock);
    has_list = json_object_get(state->maintenance, cluster->name) != NULL;
    pthread_mutex_unlock(&state->lock);
    /* After a restart of the plugin, a registration can precede the first list. */
    if (!has_list && lists_read_services(in, cluster, &lists) == 0)
        lists_read_checks(in, cluster, &lists);
    lists_done(&lists);
    pthread_mutex_lock(&state->lock);
    checks = json_deep_copy(
        json_object_get(json_object_get(state->maintenance, cluster->name), id));
    pthread_mutex_unlock(&state->lock);
    return checks;
}

void lists_done(struct consul_lists *lists)
{
    json_decref(lists->services);
    json_decref(lists->checks);
    json_decref(lists->namespaces);
}

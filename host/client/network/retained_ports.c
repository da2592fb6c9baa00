/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the ports of an ended allocation from other namespaces until no ingress proxy has
 * a route to them. A proxy keeps its last routes while it cannot get or load new ones.
 *
 * The record of the ports is written before the first route exists. The record is deleted
 * when the leader confirms the removal (endpoints/node/rpc_ingress_drain.c), so it can
 * outlive the allocation. Meanwhile, allocations of other namespaces wait for these ports
 * (allocation/alloc_network.c), and their tasks cannot bind them (node_ports.c).
 *
 * A namespace with its own proxy can withhold the confirmation. It gains little, because
 * only a limited number of dynamic ports is retained, and the scheduler avoids them. */
#include "base/backoff.h"
#include "base/text/strings.h"
#include "client/network/network.h"
#include "client/node/node.h"
#include "client/state/record.h"
#include "jobspec/jobspec.h"

#define RECORD_SUFFIX ".ports"
#define NAMESPACE_PORTS_MAX 256
#define RETRY_MIN_NS (100 * NM_MILLISECOND)
#define RETRY_MAX_NS NM_MINUTE
#define AWAITED_RETRY_MAX_NS (2 * NM_SECOND)

struct port_retention {
    struct client *client;
    char alloc_id[NM_UUID_LEN + 1];
    struct nm_saved_ports *saved;
    bool has_begun; /* the allocation has released its ports */
    char *cause;    /* see struct retained_port */
    uint64_t required_index;
    struct rpc_pending *call;
    struct nm_timer retry;
    unsigned failures;
};

static struct port_retention *retention_find(const struct client *client, const char *id)
{
    return client->retentions ? nm_map_get(client->retentions, id) : NULL;
}

/* Takes ownership of `saved`. */
static struct port_retention *retention_new(struct client *client, const char *alloc_id,
                                            struct nm_saved_ports *saved)
{
    struct port_retention *retention = nm_alloc(sizeof *retention);

    retention->client = client;
    retention->saved = saved;
    snprintf(retention->alloc_id, sizeof retention->alloc_id, "%.*s", NM_UUID_LEN,
             alloc_id);
    nm_map_put(client->retentions, retention->alloc_id, retention);
    return retention;
}

static void retention_free(struct port_retention *retention)
{
    if (retention->call)
        rpc_call_cancel(retention->call);
    env_timer_cancel(retention->client->env, &retention->retry);
    nm_unref(retention->saved);
    free(retention->cause);
    free(retention);
}

static void retention_list_ports(const struct port_retention *retention, nm_list *ports,
                                 struct nm_arena *arena)
{
    for (uint32_t i = 0; i < retention->saved->ports.n; i++) {
        const char *name = retention->saved->ports.v[i], *colon = strrchr(name, ':');
        struct retained_port *retained = NM_GET(arena, struct retained_port);
        int64_t number;

        if (!colon || nm_parse_i64(colon + 1, &number) < 0 || number <= 0 ||
            number > UINT16_MAX)
            continue;
        *retained = (struct retained_port){
            .port = { .name = name,
                      .address = nm_arena_strn(arena, name, (size_t)(colon - name)),
                      .number = number },
            .alloc_id = retention->alloc_id,
            .namespace = retention->saved->namespace,
            .cause = retention->cause,
        };
        nm_list_push(arena, ports, retained);
    }
}

static bool retention_delays(const struct port_retention *retention,
                             const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_AWAITS_RESOURCES &&
           nm_streq(alloc->prev_id, retention->alloc_id);
}

static bool retention_is_awaited(const struct port_retention *retention)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(retention->client->allocs, &iter);)
        if (retention_delays(retention, iter.val))
            return true;
    return false;
}

static void retention_wake_allocs(const struct port_retention *retention)
{
    for (struct nm_map_iter iter = { 0 };
         nm_map_next(retention->client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (retention_delays(retention, alloc)) {
            free(nm_take(&alloc->prev_id));
            alloc_runner_changed(alloc);
        }
    }
}

/* Releases the ports, and frees the retention. */
static void retention_end(struct port_retention *retention)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct client *client = retention->client;
    nm_list ports = { 0 };

    retention_list_ports(retention, &ports, arena);
    nm_map_del(client->retentions, retention->alloc_id);
    statedb_put(client->db,
                nm_arena_printf(arena, "%s" RECORD_SUFFIX, retention->alloc_id), NULL, 0);
    node_ports_send_changes(client, ports, true);
    retention_wake_allocs(retention);
    if (retention->cause)
        node_schedule_register(client);
    retention_free(retention);
}

/* Earlier retentions have precedence, because a stuck proxy knows the older instances. */
static bool retention_exceeds_limit(const struct port_retention *retention)
{
    size_t count = retention->saved->ports.n;

    for (struct nm_map_iter iter = { 0 };
         nm_map_next(retention->client->retentions, &iter);) {
        const struct port_retention *other = iter.val;

        if (other->cause &&
            nm_streq(other->saved->namespace, retention->saved->namespace))
            count += other->saved->ports.n;
    }
    return count > NAMESPACE_PORTS_MAX;
}

/* Stores the cause, with the proxy of `response` unless that is NULL. */
static void retention_set_cause(struct port_retention *retention,
                                const struct nm_ingress_drain_response *response)
{
    _cleanup_free_ char *cause =
        response && !nm_empty(response->proxy_id)
            ? nm_asprintf("the ingress proxy %.8s has not removed its route. Repair or "
                          "stop that allocation. If its machine no longer exists, run "
                          "\"nomad node purge %.8s\"",
                          response->proxy_id, nm_s(response->proxy_node_id))
            : nm_strdup("the servers have not confirmed that the ingress proxies have "
                        "removed its route. Check the node's connection to the servers");

    if (nm_streq(cause, retention->cause))
        return;
    if (!retention->cause)
        node_schedule_register(retention->client);
    free(retention->cause);
    retention->cause = nm_take(&cause);
    retention_wake_allocs(retention);
}

static void retention_send_request(void *arg);

static void retention_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_ingress_drain_response *response = error ? NULL : resp;
    struct port_retention *retention = arg;
    int64_t max_pause_ns =
        retention_is_awaited(retention) ? AWAITED_RETRY_MAX_NS : RETRY_MAX_NS;

    retention->call = NULL;
    /* Servers without the method have no ingress. */
    if (error ? rpc_error_reason(error) == RPC_WHY_NO_METHOD : response->drained) {
        retention_end(retention);
        return;
    }
    if (!retention->cause && retention_exceeds_limit(retention)) {
        log_warn(CLIENT_LOG,
                 "releasing ports to which an ingress proxy can have routes, because "
                 "their namespace retains too many ports",
                 "alloc_id", retention->alloc_id, "namespace",
                 retention->saved->namespace, NULL);
        retention_end(retention);
        return;
    }
    if (response)
        retention->required_index = response->required_index;
    retention_set_cause(retention, response);
    env_timer(retention->client->env, &retention->retry,
              nm_backoff_pause(retention->failures++, RETRY_MIN_NS, max_pause_ns),
              retention_send_request, retention);
}

static void retention_send_request(void *arg)
{
    _cleanup_unref_ struct nm_ingress_drain_request *request =
        NM_MAKE(nm_ingress_drain_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct port_retention *retention = arg;

    request->alloc_id = nm_arena_str(arena, retention->alloc_id);
    request->ended_namespace = nm_arena_str(arena, retention->saved->namespace);
    request->create_index = retention->saved->create_index;
    request->required_index = retention->required_index;
    node_query(retention->client, &request->opt);
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    retention->call = rpc_call(retention->client->servers, RPC_ingress_drain, request,
                               retention_on_answer, retention);
}

static void retention_ask_now(struct port_retention *retention)
{
    if (!retention->call)
        env_timer(retention->client->env, &retention->retry, 0, retention_send_request,
                  retention);
}

static void retention_load(const char *name, void *arg)
{
    struct client *client = arg;
    struct nm_saved_ports *saved =
        record_read(client->db, name, RECORD_MSGPACK, &nm_saved_ports_schema);

    if (saved)
        retention_new(client, name, saved);
}

void retained_ports_load(struct client *client)
{
    client->retentions = nm_map_new();
    statedb_list(client->db, RECORD_SUFFIX, retention_load, client);
}

void retained_ports_resume(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->retentions, &iter);) {
        const struct alloc_runner *alloc = client_alloc(client, iter.key);
        struct port_retention *retention = iter.val;

        if (alloc && (alloc->holds_ports || alloc->phase < ALLOC_DEAD))
            continue;
        retention->has_begun = true;
        retention_ask_now(retention);
    }
}

void retained_ports_stop(struct client *client)
{
    for (struct nm_map_iter iter = { 0 };
         client->retentions && nm_map_next(client->retentions, &iter);)
        retention_free(iter.val);
    nm_map_free(nm_take(&client->retentions));
}

/* Returns the names of the node's ports to which the routes of the group lead. A route
 * with a static port leads to the address of the group instead. */
static nomad_strings alloc_list_routed_ports(const struct alloc_runner *alloc,
                                             struct nm_arena *arena)
{
    nomad_strings names = { 0 };

    for (uint32_t i = 0; i < alloc->tg->services.n; i++) {
        const struct nm_service *service = alloc->tg->services.v[i];
        const struct nm_allocated_port_mapping *port =
            service->ingress.n ? alloc_find_port(alloc, nm_s(service->port_label)) : NULL;

        if (port && !jobspec_group_has_static_port(alloc->tg, service->port_label))
            nm_strings_push(arena, &names,
                            nm_arena_printf(arena, "%s:%lld", nm_s(port->host_ip),
                                            (long long)port->value));
    }
    return names;
}

void retained_ports_record(const struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct port_retention *retention = retention_find(alloc->client, alloc->id);
    nomad_strings names = alloc_list_routed_ports(alloc, arena);
    struct nm_saved_ports *saved;
    uint32_t old_count;

    if (!alloc->holds_ports || !alloc->client->retentions || (!retention && !names.n))
        return;
    if (!retention) {
        saved = NM_MAKE(nm_saved_ports);
        saved->namespace = nm_arena_str(nm_arena_of(saved), alloc->alloc->namespace);
        saved->create_index = alloc->alloc->create_index;
        retention = retention_new(alloc->client, alloc->id, saved);
    } else if (retention->has_begun) { /* A restore has started the allocation again. */
        saved = nm_take(&retention->saved);
        retention_wake_allocs(retention);
        retention_free(nm_map_del(alloc->client->retentions, alloc->id));
        retention = retention_new(alloc->client, alloc->id, saved);
    }
    /* The ports of earlier versions remain, because a proxy can have their routes. */
    saved = retention->saved;
    old_count = saved->ports.n;
    for (uint32_t i = 0; i < names.n; i++)
        if (!nm_strings_has(&saved->ports, names.v[i]))
            nm_strings_push(nm_arena_of(saved), &saved->ports, names.v[i]);
    if (saved->ports.n > old_count)
        record_write(alloc->client->db,
                     nm_arena_printf(arena, "%s" RECORD_SUFFIX, alloc->id),
                     RECORD_MSGPACK, &nm_saved_ports_schema, saved);
}

void retained_ports_begin(const struct alloc_runner *alloc)
{
    struct port_retention *retention = retention_find(alloc->client, alloc->id);

    if (!retention)
        return;
    retention->has_begun = true;
    retention_ask_now(retention);
}

nm_list retained_ports_list(const struct client *client, struct nm_arena *arena)
{
    nm_list ports = { 0 };

    for (struct nm_map_iter iter = { 0 };
         client->retentions && nm_map_next(client->retentions, &iter);)
        if (((const struct port_retention *)iter.val)->has_begun)
            retention_list_ports(iter.val, &ports, arena);
    return ports;
}

void retained_port_await(const struct retained_port *port, struct alloc_runner *alloc)
{
    free(alloc->prev_id);
    alloc->prev_id = nm_strdup(port->alloc_id);
    retention_ask_now(retention_find(alloc->client, port->alloc_id));
}

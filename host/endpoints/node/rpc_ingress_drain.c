/* SPDX-License-Identifier: Apache-2.0 */
/* The method Ingress.Drain, which waits until all ingress proxies have stopped sending
 * new requests to an allocation.
 *
 * With each Ingress.View, a proxy reports the index of the routes that it has loaded.
 * Only the leader's memory has these indexes. A new leader learns them at once, because
 * the proxies repeat their blocking queries there.
 *
 * Before an instance stops, the call waits only for registered proxies on connected
 * nodes. After the instance has ended, its client calls again to learn when another
 * namespace can get its ports (client/network/retained_ports.c). That call waits for each
 * proxy that can still run, also if it is stopping, disconnected or lost. */
#include "endpoints/internal.h"
#include "jobspec/jobspec.h"

/* Longest wait of a call. The client then repeats the call, and so finds a new leader. */
#define WAIT_MAX_NS (5 * NM_SECOND)
/* All reports that proxies send within this time cause only one check of the waiting
 * calls. */
#define CHECK_COALESCE_NS (20 * NM_MILLISECOND)
#define SWEEP_MIN 64

struct ingress_drains {
    struct server *server;
    struct nm_map *loaded; /* allocation ID of a proxy -> uint64_t, its index */
    size_t proxies_n;      /* entries of `loaded` */
    size_t sweep_at;       /* number of entries at which terminated proxies are removed */
    struct nm_list calls;  /* waiting calls: struct endpoint_call, linked by `paused` */
    struct nm_timer check;
    /* allocation ID -> struct live_proxy; NULL until the first call needs it */
    struct nm_map *live;
    uint64_t generation; /* of the store from which `live` was filled */
};

/* An allocation for which ingress_alloc_has_live_proxy() is true. */
struct live_proxy {
    char *id, *namespace, *node_id;
    uint64_t create_index;
    /* A lost proxy has received no routes after this index. UINT64_MAX: it is not lost.
     */
    uint64_t lost_index;
    uint64_t loaded_index; /* set by live_proxies_list() */
    bool is_pending;
};

/* The route indexes that the proxies of a namespace have loaded, collected for one check
 * of the waiting calls. */
struct proxy_indexes {
    size_t n;
    uint64_t *v, lowest;
};

static struct proxy_indexes *proxy_indexes_new(const struct ingress_drains *drains,
                                               struct nm_arena *arena, const char *ns)
{
    struct proxy_indexes *indexes = NM_GET(arena, struct proxy_indexes);
    struct store_iter it = ingress_scan_proxies(drains->server, ns, "http");
    const struct store *store = server_store(drains->server);
    const struct nm_service_registration *registration;
    nm_list proxies = { 0 };

    /* A disconnected node can confirm nothing, possibly for days. A failing proxy counts,
     * because it can still forward requests, and its client still reports. */
    while ((registration = store_next(&it)) != NULL)
        if (!store_node_is_disconnected(store_node(store, nm_s(registration->node_id))))
            nm_list_push(arena, &proxies,
                         nm_map_get(drains->loaded, nm_s(registration->alloc_id)));
    *indexes = (struct proxy_indexes){ .n = proxies.n,
                                       .v = NM_GET_N(arena, proxies.n + 1, uint64_t),
                                       .lowest = UINT64_MAX };
    for (uint32_t i = 0; i < proxies.n; i++) {
        indexes->v[i] = proxies.v[i] ? *(const uint64_t *)proxies.v[i] : 0;
        indexes->lowest = NM_MIN(indexes->lowest, indexes->v[i]);
    }
    return indexes;
}

static void live_proxy_free(struct live_proxy *proxy)
{
    if (!proxy)
        return;
    free(proxy->id);
    free(proxy->namespace);
    free(proxy->node_id);
    free(proxy);
}

static bool alloc_has_started_proxy(const struct nm_alloc *alloc,
                                    const struct nm_task_group *group)
{
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (task->ingress_plugin &&
            !(state && nm_state_is(state->state, NM_TASK_PENDING)))
            return true;
    }
    return false;
}

static void live_proxies_add(struct ingress_drains *drains,
                             const struct store_alloc *record)
{
    const struct nm_task_group *group =
        record->job ? sched_group(record->job, record->task_group) : NULL;
    const struct nm_alloc *alloc;
    struct live_proxy *proxy;

    if (!group || !jobspec_group_find_ingress_plugin(group))
        return;
    alloc = store_alloc_open(record);
    if (!ingress_alloc_has_live_proxy(alloc))
        return;
    proxy = nm_alloc(sizeof *proxy);
    *proxy = (struct live_proxy){
        .id = nm_strdup(record->id),
        .namespace = nm_strdup(record->namespace),
        .node_id = nm_strdup(nm_s(record->node_id)),
        .create_index = record->create_index,
        .lost_index = record->is_client_terminal ? record->modify_index : UINT64_MAX,
        .is_pending = !alloc_has_started_proxy(alloc, group),
    };
    nm_map_put(drains->live, proxy->id, proxy);
}

static void live_proxies_clear(struct ingress_drains *drains)
{
    for (struct nm_map_iter iter = { 0 };
         drains->live && nm_map_next(drains->live, &iter);)
        live_proxy_free(iter.val);
    nm_map_free(nm_take(&drains->live));
}

static bool live_proxies_are_filled(const struct ingress_drains *drains)
{
    return drains->live &&
           drains->generation == store_generation(server_store(drains->server));
}

static void live_proxies_on_change(int table, const void *old, const void *new_,
                                   uint64_t index, void *arg)
{
    struct ingress_drains *drains = arg;
    const struct store_alloc *record = new_ ? new_ : old;

    (void)index;
    if (table != STORE_ALLOCS || !live_proxies_are_filled(drains))
        return;
    live_proxy_free(nm_map_del(drains->live, record->id));
    if (new_)
        live_proxies_add(drains, record);
}

static void live_proxies_fill(struct ingress_drains *drains)
{
    const struct store *store = server_store(drains->server);
    struct store_iter allocs =
        store_scan(store, STORE_ALLOCS_BY_JOB, 0, NULL, NULL, NULL);
    const struct store_alloc *record;

    if (live_proxies_are_filled(drains))
        return;
    live_proxies_clear(drains);
    drains->live = nm_map_new();
    drains->generation = store_generation(store);
    while ((record = store_next_alloc(&allocs)) != NULL)
        live_proxies_add(drains, record);
}

static bool live_proxy_can_run(const struct ingress_drains *drains,
                               const struct live_proxy *proxy)
{
    const struct nm_node *node = store_node(server_store(drains->server), proxy->node_id);

    if (proxy->lost_index != UINT64_MAX)
        return ingress_node_can_run_lost_proxy(drains->server, proxy->node_id);
    /* A proxy that has not asked for routes yet can itself wait for a retained port. */
    if (node && proxy->is_pending && nm_state_is(node->status, NM_NODE_READY))
        return nm_map_get(drains->loaded, proxy->id) != NULL;
    return node != NULL;
}

/* Returns the proxies (struct live_proxy) that can have routes of the namespace. Each
 * proxy can have those of a deleted namespace. */
static nm_list *live_proxies_list(struct ingress_drains *drains, struct nm_arena *arena,
                                  const char *ns)
{
    bool is_deleted = !store_namespace(server_store(drains->server), ns);
    nm_list *proxies = NM_GET(arena, nm_list);

    *proxies = (nm_list){ 0 };
    live_proxies_fill(drains);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(drains->live, &iter);) {
        struct live_proxy *proxy = iter.val;
        const uint64_t *loaded;

        if (!(is_deleted || ingress_is_served_by(drains->server, ns, proxy->namespace)) ||
            !live_proxy_can_run(drains, proxy))
            continue;
        loaded = nm_map_get(drains->loaded, proxy->id);
        proxy->loaded_index = loaded ? *loaded : 0;
        nm_list_push(arena, proxies, proxy);
    }
    return proxies;
}

static bool alloc_is_backend(const struct store *store, const char *alloc_id)
{
    struct store_iter it = store_services_by_alloc(store, alloc_id);
    const struct nm_service_registration *registration;

    while ((registration = store_next(&it)) != NULL)
        if (nm_streq(registration->ingress_role, NM_INGRESS_BACKEND))
            return true;
    return false;
}

static void drains_check(void *arg);

static void drains_schedule_check(struct ingress_drains *drains)
{
    if (!drains->check.armed && !nm_list_empty(&drains->calls))
        env_timer(server_env(drains->server), &drains->check, CHECK_COALESCE_NS,
                  drains_check, drains);
}

static void drain_on_services_changed(struct store_watch *watch, uint64_t index,
                                      void *arg)
{
    (void)watch;
    (void)index;
    drains_schedule_check(arg);
}

/* Sets the index that proxies must load, or 0 while routes lead to the allocation. */
static void drain_update_required_index(struct endpoint_call *call)
{
    const struct nm_ingress_drain_request *in = call->req;
    struct nm_ingress_drain_response *response = call->resp;

    if (alloc_is_backend(endpoint_store(call), in->alloc_id))
        response->required_index = 0;
    else /* another leader can have answered with a greater index for the same routes */
        response->required_index =
            NM_MIN(response->required_index ? response->required_index : UINT64_MAX,
                   rpc_ingress_get_routes_index(call->server));
}

static void drain_check_stopping(struct endpoint_call *call,
                                 const struct proxy_indexes *proxies)
{
    struct nm_ingress_drain_response *response = call->resp;

    response->drained =
        response->required_index && proxies->lowest >= response->required_index;
    for (size_t i = 0; call->timed_out && i < proxies->n; i++)
        response->outdated_proxies += proxies->v[i] < response->required_index;
}

/* Ignores the proxies that were lost before the instance existed, and those that were
 * created after its removal. */
static void drain_check_ended(struct endpoint_call *call, const nm_list *proxies)
{
    const struct nm_ingress_drain_request *in = call->req;
    struct nm_ingress_drain_response *response = call->resp;

    for (uint32_t i = 0; i < proxies->n; i++) {
        const struct live_proxy *proxy = proxies->v[i];

        if (proxy->loaded_index >= response->required_index ||
            proxy->create_index > response->required_index ||
            proxy->lost_index < in->create_index)
            continue;
        if (call->timed_out) {
            response->proxy_id = nm_arena_str(call->arena, proxy->id);
            response->proxy_node_id = nm_arena_str(call->arena, proxy->node_id);
        }
        return;
    }
    response->drained = response->required_index != 0;
}

static void drains_check(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *registered = nm_map_new(); /* by namespace */
    _cleanup_(nm_map_freep) struct nm_map *live = nm_map_new();       /* by namespace */
    struct ingress_drains *drains = arg;

    NM_LIST_EACH_SAFE (i, &drains->calls) {
        struct endpoint_call *call = NM_CONTAINER(i, struct endpoint_call, paused);
        const struct nm_ingress_drain_request *in = call->req;
        const struct nm_ingress_drain_response *response = call->resp;
        const char *ns = nm_arena_str(arena, call->state);

        drain_update_required_index(call);
        if (nm_empty(in->ended_namespace)) {
            if (!nm_map_get(registered, ns))
                nm_map_put(registered, ns, proxy_indexes_new(drains, arena, ns));
            drain_check_stopping(call, nm_map_get(registered, ns));
        } else {
            if (!nm_map_get(live, ns))
                nm_map_put(live, ns, live_proxies_list(drains, arena, ns));
            drain_check_ended(call, nm_map_get(live, ns));
        }
        if (response->drained || call->timed_out) {
            endpoint_reply(call);
            continue;
        }
        store_watch_done(&call->watch);
        store_watch_init(&call->watch, server_store(drains->server),
                         drain_on_services_changed, drains);
        store_watch_table(&call->watch, STORE_SERVICES);
    }
}

static void drain_on_timeout(void *arg)
{
    struct endpoint_call *call = arg;

    call->timed_out = true;
    drains_schedule_check(endpoint_methods(call->server)->ingress_drains);
}

static void drain_begin(struct endpoint_call *call)
{
    const struct nm_ingress_drain_request *in = call->req;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->alloc_id);
    struct ingress_drains *drains = endpoint_methods(call->server)->ingress_drains;
    struct nm_ingress_drain_response *response = call->resp;

    if (!alloc && nm_empty(in->ended_namespace)) {
        endpoint_fail_http(call, 404, "the allocation does not exist");
        return;
    }
    response->required_index = in->required_index;
    /* All unknown namespaces share the empty name, because the node chooses the text. */
    if (alloc)
        call->state = nm_arena_str(call->arena, alloc->namespace);
    else if (store_namespace(endpoint_store(call), in->ended_namespace))
        call->state = nm_arena_str(call->arena, in->ended_namespace);
    else
        call->state = nm_arena_str(call->arena, "");
    call->waiting = true;
    nm_list_del(&call->paused);
    nm_list_add(&drains->calls, &call->paused);
    env_timer(server_env(call->server), &call->timer, WAIT_MAX_NS, drain_on_timeout,
              call);
    drains_schedule_check(drains);
}

/* Removes the entries of terminated proxies from drains->loaded. If `all` is true,
 * removes every entry. */
static void drains_remove_proxies(struct ingress_drains *drains, bool all)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(drains->loaded, &iter);) {
        const struct nm_alloc *alloc =
            all ? NULL : store_alloc(server_store(drains->server), iter.key);

        if (alloc && !fsm_alloc_is_client_terminal(alloc))
            continue;
        free(iter.val);
        nm_map_del(drains->loaded, iter.key);
        drains->proxies_n--;
    }
    drains->sweep_at = NM_MAX(2 * drains->proxies_n, (size_t)SWEEP_MIN);
}

void rpc_ingress_set_loaded_index(struct server *server, const char *alloc_id,
                                  uint64_t index)
{
    struct ingress_drains *drains = endpoint_methods(server)->ingress_drains;
    uint64_t *loaded = nm_map_get(drains->loaded, alloc_id);

    if (!loaded) {
        if (drains->proxies_n >= drains->sweep_at)
            drains_remove_proxies(drains, false);
        loaded = nm_alloc(sizeof *loaded);
        nm_map_put(drains->loaded, alloc_id, loaded);
        drains->proxies_n++;
    }
    *loaded = index;
    drains_schedule_check(drains);
}

void rpc_ingress_drain_init(struct server *server)
{
    static const struct endpoint_row rows[] = { { RPC_ingress_drain, drain_begin } };
    struct ingress_drains *drains = nm_alloc(sizeof *drains);

    drains->server = server;
    drains->loaded = nm_map_new();
    nm_list_init(&drains->calls);
    endpoint_methods(server)->ingress_drains = drains;
    store_on_change(server_store(server), live_proxies_on_change, drains);
    endpoint_register(server, rows, NM_COUNT(rows));
}

void rpc_ingress_drain_free(struct server *server)
{
    struct ingress_drains *drains = endpoint_methods(server)->ingress_drains;

    env_timer_cancel(server_env(server), &drains->check);
    drains_remove_proxies(drains, true);
    nm_map_free(drains->loaded);
    live_proxies_clear(drains);
    free(drains);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The method Ingress.Drain, which waits until all ingress proxies have stopped sending
 * new requests to an allocation.
 *
 * With each Ingress.View, a proxy reports the index of the routes that it has loaded.
 * Only the leader's memory has these indexes. A new leader learns them at once, because
 * the proxies repeat their blocking queries there. */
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

/* Returns true if no route leads to the allocation any more, and all proxies have loaded
 * routes without it. */
static bool drain_is_complete(struct endpoint_call *call,
                              const struct proxy_indexes *proxies)
{
    const struct nm_ingress_drain_request *in = call->req;
    struct nm_ingress_drain_response *response = call->resp;

    if (alloc_is_backend(endpoint_store(call), in->alloc_id))
        response->required_index = 0;
    else /* another leader can have answered with a greater index for the same routes */
        response->required_index =
            NM_MIN(response->required_index ? response->required_index : UINT64_MAX,
                   rpc_ingress_get_routes_index(call->server));
    return response->required_index && proxies->lowest >= response->required_index;
}

static void drains_check(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *by_namespace = nm_map_new();
    struct ingress_drains *drains = arg;

    NM_LIST_EACH_SAFE (i, &drains->calls) {
        struct endpoint_call *call = NM_CONTAINER(i, struct endpoint_call, paused);
        struct nm_ingress_drain_response *response = call->resp;
        const char *ns = nm_arena_str(arena, call->state);
        struct proxy_indexes *proxies = nm_map_get(by_namespace, ns);

        if (!proxies) {
            proxies = proxy_indexes_new(drains, arena, ns);
            nm_map_put(by_namespace, ns, proxies);
        }
        response->drained = drain_is_complete(call, proxies);
        if (response->drained || call->timed_out) {
            for (size_t k = 0; !response->drained && k < proxies->n; k++)
                response->outdated_proxies += proxies->v[k] < response->required_index;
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

    if (!alloc) {
        endpoint_fail_http(call, 404, "the allocation does not exist");
        return;
    }
    response->required_index = in->required_index;
    call->state = nm_arena_str(call->arena, alloc->namespace);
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
    endpoint_register(server, rows, NM_COUNT(rows));
}

void rpc_ingress_drain_free(struct server *server)
{
    struct ingress_drains *drains = endpoint_methods(server)->ingress_drains;

    env_timer_cancel(server_env(server), &drains->check);
    drains_remove_proxies(drains, true);
    nm_map_free(drains->loaded);
    free(drains);
}

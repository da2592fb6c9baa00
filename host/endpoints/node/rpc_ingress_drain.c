/* SPDX-License-Identifier: Apache-2.0 */
/* The method Ingress.Drain, which waits until all ingress proxies have stopped sending
 * new requests to an allocation.
 *
 * With each Ingress.View, a proxy reports the index of the routes that it has loaded.
 * Only the leader's memory has these indexes. A new leader learns them at once, because
 * the proxies repeat their blocking queries there. */
#include "endpoints/internal.h"
#include "rules/rules.h"

/* Longest wait of a call. The client then repeats the call, and so finds a new leader. */
#define WAIT_MAX_NS (5 * NM_SECOND)
/* All reports that proxies send within this time cause only one check of the waiting
 * calls. */
#define CHECK_COALESCE_NS (20 * NM_MILLISECOND)
#define SWEEP_MIN 64

struct ingress_drains {
    struct server *s;
    struct nm_map *loaded; /* allocation ID of a proxy -> uint64_t, its index */
    size_t proxies_n;      /* entries of `loaded` */
    size_t sweep_at;       /* number of entries at which terminated proxies are removed */
    struct nm_list calls;  /* waiting calls: struct srv_call, linked by `paused` */
    struct nm_timer check;
};

/* The route indexes that the proxies of a namespace have loaded, collected for one check
 * of the waiting calls. */
struct proxy_indexes {
    size_t n;
    uint64_t *v, lowest;
};

static struct proxy_indexes *proxy_indexes_new(const struct ingress_drains *d,
                                               struct nm_arena *a, const char *ns)
{
    struct proxy_indexes *p = NM_GET(a, struct proxy_indexes);
    struct store_iter it = ingress_scan_proxies(d->s, ns, "http");
    const struct nm_service_registration *r;
    nm_list proxies = { 0 };

    while ((r = store_next(&it)) != NULL)
        nm_list_push(a, &proxies, nm_map_get(d->loaded, nm_s(r->alloc_id)));
    *p = (struct proxy_indexes){ .n = proxies.n,
                                 .v = NM_GET_N(a, proxies.n + 1, uint64_t),
                                 .lowest = UINT64_MAX };
    for (uint32_t i = 0; i < proxies.n; i++) {
        p->v[i] = proxies.v[i] ? *(const uint64_t *)proxies.v[i] : 0;
        p->lowest = NM_MIN(p->lowest, p->v[i]);
    }
    return p;
}

static bool alloc_is_backend(const struct store *store, const char *alloc_id)
{
    struct store_iter it = store_services_by_alloc(store, alloc_id);
    const struct nm_service_registration *r;

    while ((r = store_next(&it)) != NULL)
        if (nm_streq(r->ingress_role, NM_INGRESS_BACKEND))
            return true;
    return false;
}

static void drains_check(void *arg);

static void drains_schedule_check(struct ingress_drains *d)
{
    if (!d->check.armed && !nm_list_empty(&d->calls))
        env_timer(server_env(d->s), &d->check, CHECK_COALESCE_NS, drains_check, d);
}

static void drain_on_services_changed(struct store_watch *w, uint64_t index, void *arg)
{
    (void)w;
    (void)index;
    drains_schedule_check(arg);
}

/* Returns true if no route leads to the allocation any more, and all proxies have loaded
 * routes without it. */
static bool drain_is_complete(struct srv_call *c, const struct proxy_indexes *proxies)
{
    const struct nm_ingress_drain_request *in = c->req;
    struct nm_ingress_drain_response *r = c->resp;

    if (alloc_is_backend(srv_store(c), in->alloc_id))
        r->required_index = 0;
    else /* another leader can have answered with a greater index for the same routes */
        r->required_index = NM_MIN(r->required_index ? r->required_index : UINT64_MAX,
                                   rpc_ingress_get_routes_index(c->s));
    return r->required_index && proxies->lowest >= r->required_index;
}

static void drains_check(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *by_namespace = nm_map_new();
    struct ingress_drains *d = arg;

    NM_LIST_EACH_SAFE(i, &d->calls)
    {
        struct srv_call *c = NM_CONTAINER(i, struct srv_call, paused);
        struct nm_ingress_drain_response *r = c->resp;
        const char *ns = nm_arena_str(a, c->state);
        struct proxy_indexes *proxies = nm_map_get(by_namespace, ns);

        if (!proxies) {
            proxies = proxy_indexes_new(d, a, ns);
            nm_map_put(by_namespace, ns, proxies);
        }
        r->drained = drain_is_complete(c, proxies);
        if (r->drained || c->timed_out) {
            for (size_t k = 0; !r->drained && k < proxies->n; k++)
                r->outdated_proxies += proxies->v[k] < r->required_index;
            srv_reply(c);
            continue;
        }
        store_watch_done(&c->watch);
        store_watch_init(&c->watch, server_store(d->s), drain_on_services_changed, d);
        store_watch_table(&c->watch, STORE_SERVICES);
    }
}

static void drain_on_timeout(void *arg)
{
    struct srv_call *c = arg;

    c->timed_out = true;
    drains_schedule_check(srv_methods(c->s)->ingress_drains);
}

static void drain_begin(struct srv_call *c)
{
    const struct nm_ingress_drain_request *in = c->req;
    const struct nm_alloc *alloc = store_alloc(srv_store(c), in->alloc_id);
    struct ingress_drains *d = srv_methods(c->s)->ingress_drains;
    struct nm_ingress_drain_response *r = c->resp;

    if (!alloc) {
        srv_fail_http(c, 404, "the allocation does not exist");
        return;
    }
    r->required_index = in->required_index;
    c->state = nm_arena_str(c->a, alloc->namespace);
    c->waiting = true;
    nm_list_del(&c->paused);
    nm_list_add(&d->calls, &c->paused);
    env_timer(server_env(c->s), &c->timer, WAIT_MAX_NS, drain_on_timeout, c);
    drains_schedule_check(d);
}

/* Removes the entries of terminated proxies from d->loaded. If `all` is true, removes
 * every entry. */
static void drains_remove_proxies(struct ingress_drains *d, bool all)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(d->loaded, &i);) {
        const struct nm_alloc *alloc =
            all ? NULL : store_alloc(server_store(d->s), i.key);

        if (alloc && !fsm_alloc_is_client_terminal(alloc))
            continue;
        free(i.val);
        nm_map_del(d->loaded, i.key);
        d->proxies_n--;
    }
    d->sweep_at = NM_MAX(2 * d->proxies_n, (size_t)SWEEP_MIN);
}

void rpc_ingress_set_loaded_index(struct server *s, const char *alloc_id, uint64_t index)
{
    struct ingress_drains *d = srv_methods(s)->ingress_drains;
    uint64_t *loaded = nm_map_get(d->loaded, alloc_id);

    if (!loaded) {
        if (d->proxies_n >= d->sweep_at)
            drains_remove_proxies(d, false);
        loaded = nm_alloc(sizeof *loaded);
        nm_map_put(d->loaded, alloc_id, loaded);
        d->proxies_n++;
    }
    *loaded = index;
    drains_schedule_check(d);
}

void rpc_ingress_drain_init(struct server *s)
{
    static const struct srv_row rows[] = { { RPC_ingress_drain, drain_begin } };
    struct ingress_drains *d = nm_alloc(sizeof *d);

    d->s = s;
    d->loaded = nm_map_new();
    nm_list_init(&d->calls);
    srv_methods(s)->ingress_drains = d;
    srv_register(s, rows, NM_COUNT(rows));
}

void rpc_ingress_drain_free(struct server *s)
{
    struct ingress_drains *d = srv_methods(s)->ingress_drains;

    env_timer_cancel(server_env(s), &d->check);
    drains_remove_proxies(d, true);
    nm_map_free(d->loaded);
    free(d);
}

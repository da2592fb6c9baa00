/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Ingress.*: the routes from host names to services, for users and for proxies
 * (server/state/ingress.h). */
#include "acl/acl.h"
#include "endpoints/internal.h"

static void routes_watch(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_SERVICES);
    store_watch_table(w, STORE_NAMESPACES);
}

static void routes_set_index(struct srv_call *c)
{
    srv_set_index_from_one(c, STORE_SERVICES);
    srv_set_index_of_table(c, STORE_NAMESPACES);
}

/* ---- List -------------------------------------------------------------------------- */
static bool namespace_is_listed(void *arg, const char *ns)
{
    struct srv_call *c = arg;

    return srv_ns_is_listed(c, ns) && srv_may(c, ns, ACL_BIT(ACL_NS_READ_JOB));
}

static int routes_run_list(struct srv_call *c, struct nm_error *e)
{
    const struct nm_ingress_list_request *in = c->req;
    struct nm_ingress_routes_response *r = c->resp;
    nm_list all = ingress_list_routes(c->s, c->a, namespace_is_listed, c);

    (void)e;
    r->routes = (nm_list){ 0, NM_GET_N(c->a, 1, void *) };
    for (uint32_t i = 0; i < all.n; i++)
        if (nm_empty(in->job_id) ||
            nm_streq(NM_AT(nm_ingress_route, all, i)->job_id, in->job_id))
            nm_list_push(c->a, &r->routes, all.v[i]);
    routes_set_index(c);
    return 0;
}

static void routes_list(struct srv_call *c)
{
    struct nm_ingress_routes_response *r = c->resp;

    srv_read(c, &r->meta, routes_watch, routes_run_list);
}

/* ---- View: the routes that one proxy serves ---------------------------------------- */
struct viewer {
    struct server *s;
    const char *ns; /* of the proxy */
};

static bool namespace_is_served(void *arg, const char *ns)
{
    const struct viewer *v = arg;

    return ingress_is_served_by(v->s, ns, v->ns);
}

static int routes_run_view(struct srv_call *c, struct nm_error *e)
{
    const struct nm_ingress_view_request *in = c->req;
    struct nm_ingress_routes_response *r = c->resp;
    const struct nm_alloc *alloc = store_alloc(srv_store(c), in->alloc_id);
    struct viewer viewer = { .s = c->s };
    nm_list all;

    if (!alloc || fsm_alloc_is_client_terminal(alloc) ||
        !ingress_find_proxy_task(alloc, in->task))
        return nm_fail_http(e, 404, "the allocation has ended, or has no such proxy");
    viewer.ns = alloc->namespace;
    all = ingress_list_routes(c->s, c->a, namespace_is_served, &viewer);
    r->routes = (nm_list){ 0 };
    for (uint32_t i = 0; i < all.n; i++)
        if (!nm_streq(NM_AT(nm_ingress_route, all, i)->status, INGRESS_DENIED))
            nm_list_push(c->a, &r->routes, all.v[i]);
    routes_set_index(c);
    return 0;
}

static void routes_view(struct srv_call *c)
{
    struct nm_ingress_routes_response *r = c->resp;

    srv_read(c, &r->meta, routes_watch, routes_run_view);
}

void rpc_ingress_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_ingress_list, routes_list },
        { RPC_ingress_view, routes_view },
    };

    srv_register(s, rows, NM_COUNT(rows));
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Intention.* and Mesh.View: the rules that allow connections between services of
 * the built-in mesh, and the addresses of their proxies (docs/guide/network/mesh.md).
 *
 * An intention belongs to the namespace of its destination. Without an intention, a
 * service accepts the services of its own namespace and no others. */
#include "endpoints/internal.h"
#include "jobspec/jobspec.h"

/* Limit for the intentions in one namespace. It also bounds the regular expressions that
 * a proxy compiles. */
#define INTENTIONS_MAX 500
#define DESCRIPTION_MAX 256

static bool is_wildcard(const char *name)
{
    return nm_streq(name, "*");
}

/* Returns 0 if the source is one service, 1 if it is all services of a namespace, and 2
 * if it is all services of the cluster. */
static int intention_get_breadth(const struct nm_intention *intention)
{
    return is_wildcard(intention->source) + is_wildcard(intention->source_namespace);
}

static bool intention_matches(const struct nm_intention *intention, const char *ns,
                              const char *source)
{
    return (is_wildcard(intention->source_namespace) ||
            nm_streq(intention->source_namespace, ns)) &&
           (is_wildcard(intention->source) || nm_streq(intention->source, source));
}

/* Lists the intentions of a service in order of precedence: intentions that name the
 * service, intentions for all services of its namespace, and the default, which has no
 * index. */
static void intentions_list_ordered(struct endpoint_call *call, const char *ns,
                                    const char *service, nm_list *ret)
{
    const char *destinations[] = { service, "*" };
    struct nm_intention *fallback = NM_NEW(call->arena, nm_intention);

    *ret = (nm_list){ 0 };
    for (size_t i = 0; i < NM_COUNT(destinations); i++)
        for (int breadth = 0; breadth <= 2; breadth++) {
            struct store_iter it =
                store_intentions(endpoint_store(call), ns, destinations[i]);
            const struct nm_intention *intention;

            while ((intention = store_next(&it)) != NULL)
                if (intention_get_breadth(intention) == breadth)
                    nm_list_push(call->arena, ret, endpoint_keep(call, intention));
        }
    fallback->namespace = fallback->source_namespace = nm_arena_str(call->arena, ns);
    fallback->destination = fallback->source = "*";
    fallback->action = "allow";
    nm_list_push(call->arena, ret, fallback);
}

/* ---- reads ------------------------------------------------------------------------- */

static void intention_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_INTENTIONS);
}

static bool intention_is_listed(struct endpoint_page *page, const void *row)
{
    return endpoint_ns_is_listed(page->call,
                                 ((const struct nm_intention *)row)->namespace);
}

static void intention_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_intention_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->intentions,
                 endpoint_keep(page->call, row));
}

static int intention_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_intention_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_intentions(endpoint_store(call),
                               is_wildcard(endpoint_ns(call)) ? NULL : endpoint_ns(call),
                               NULL),
        .schema = &nm_intention_schema,
        .keep = intention_is_listed,
        .add = intention_add_to_list,
    };

    response->intentions = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_INTENTIONS);
    return endpoint_page_run(&page, error);
}

static void intention_list(struct endpoint_call *call)
{
    struct nm_intention_list_response *response = call->resp;

    endpoint_read(call, &response->meta, intention_watch, intention_run_list);
}

static int intention_run_check(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_intention_check_request *in = call->req;
    struct nm_intention_check_response *response = call->resp;
    const char *from =
        nm_empty(in->source_namespace) ? endpoint_ns(call) : in->source_namespace;
    nm_list ordered;

    if (!jobspec_service_name_is_literal(in->source) ||
        !jobspec_service_name_is_literal(in->destination) || is_wildcard(from) ||
        is_wildcard(endpoint_ns(call)))
        return nm_fail_http(error, 400,
                            "source and destination must each name one service, without "
                            "wildcards");
    response->verdict = NM_NEW(call->arena, nm_intention_verdict);
    intentions_list_ordered(call, endpoint_ns(call), in->destination, &ordered);
    for (uint32_t i = 0; i < ordered.n; i++) {
        struct nm_intention *intention = ordered.v[i];

        if (!intention_matches(intention, from, in->source))
            continue;
        response->verdict->allowed = nm_streq(intention->action, "allow");
        response->verdict->intention = intention->create_index ? intention : NULL;
        break;
    }
    endpoint_set_index_from_one(call, STORE_INTENTIONS);
    return 0;
}

static void intention_check(struct endpoint_call *call)
{
    struct nm_intention_check_response *response = call->resp;

    endpoint_read(call, &response->meta, intention_watch, intention_run_check);
}

/* ---- writes ------------------------------------------------------------------------ */

static int intention_check_names(const struct nm_intention_request *req,
                                 struct nm_error *error)
{
    if (!is_wildcard(req->source) && !jobspec_service_name_is_literal(req->source))
        return nm_fail_http(error, 400, "the source must be the name of a service, or *");
    if (!is_wildcard(req->destination) &&
        !jobspec_service_name_is_literal(req->destination))
        return nm_fail_http(error, 400,
                            "the destination must be the name of a service, or *");
    if (is_wildcard(req->opt.namespace))
        return nm_fail_http(error, 400,
                            "the destination must be in one namespace, not in *");
    if (is_wildcard(req->source_namespace) && !is_wildcard(req->source))
        return nm_fail_http(error, 400,
                            "if the source namespace is *, the source must be * too; for "
                            "one service, specify its namespace");
    return 0;
}

/* Returns the log entry for the request, or NULL after it has failed the call. */
static struct nm_intention_request *intention_make_entry(struct endpoint_call *call)
{
    struct nm_intention_request *req =
        NM_COPY(call->arena, nm_intention_request, call->req);
    struct nm_error error = { 0 };

    req->opt.namespace = endpoint_ns(call);
    req->opt.auth_token = NULL;
    if (nm_empty(req->source_namespace))
        req->source_namespace = req->opt.namespace;
    if (intention_check_names(req, &error) < 0) {
        endpoint_fail(call, &error);
        return NULL;
    }
    return endpoint_check_mesh_support(call) ? req : NULL;
}

static bool intention_exceeds_limit(const struct endpoint_call *call,
                                    const struct nm_intention_request *req)
{
    struct store_iter it =
        store_intentions(endpoint_store(call), req->opt.namespace, NULL);
    size_t count = 0;

    while (store_next(&it))
        count++;
    return count >= INTENTIONS_MAX &&
           !store_intention(endpoint_store(call), req->opt.namespace, req->destination,
                            req->source_namespace, req->source);
}

static void intention_upsert(struct endpoint_call *call)
{
    const struct nm_intention_request *req = intention_make_entry(call);

    if (!req)
        return;
    if (!nm_streq(req->action, "allow") && !nm_streq(req->action, "deny"))
        endpoint_fail_http(call, 400, "the action must be \"allow\" or \"deny\"");
    else if (strlen(nm_s(req->description)) > DESCRIPTION_MAX)
        endpoint_fail_http(call, 400, "the description has more than %d bytes",
                           DESCRIPTION_MAX);
    else if (intention_exceeds_limit(call, req))
        endpoint_fail_http(
            call, 400,
            "a namespace can have at most %d intentions; delete some, or use wildcards",
            INTENTIONS_MAX);
    else
        endpoint_propose(call, FSM_intention_upsert, req, endpoint_reply_index);
}

static void intention_delete(struct endpoint_call *call)
{
    struct nm_intention_request *req = intention_make_entry(call);

    if (!req)
        return;
    req->action = req->description = NULL;
    endpoint_propose(call, FSM_intention_delete, req, endpoint_reply_index);
}

/* ---- Mesh.View: all that one proxy needs to know ----------------------------------- */

/* A job can name an upstream several times. This limit for the repeated endpoints keeps
 * a short request from multiplying the size of the state. */
#define VIEW_REPEATED_BYTES_MAX (16u << 20)
#define ENDPOINT_BYTES 64 /* of an endpoint without its address */

static void view_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_mesh_view_request *in = call->req;

    store_watch_table(watch, STORE_INTENTIONS);
    if (in->upstreams.n >= STORE_WATCH_NAMES_MAX) {
        store_watch_table(watch, STORE_SERVICES);
        return;
    }
    for (uint32_t i = 0; i < in->upstreams.n; i++) {
        const struct nm_mesh_upstream *upstream = in->upstreams.v[i];

        store_watch_key(watch, STORE_SERVICES_BY_NAME, nm_s(upstream->namespace),
                        nm_s(upstream->name));
    }
}

static struct nm_mesh_upstream *
view_resolve_upstream(struct endpoint_call *call, const struct nm_mesh_upstream *upstream)
{
    struct nm_mesh_upstream *found = NM_NEW(call->arena, nm_mesh_upstream);
    struct store_iter it = store_services_by_name(
        endpoint_store(call), nm_s(upstream->namespace), nm_s(upstream->name));
    const struct nm_service_registration *registration;
    nm_list canaries = { 0 }, disconnected = { 0 };

    found->namespace = upstream->namespace;
    found->name = upstream->name;
    while ((registration = store_next(&it)) != NULL) {
        const struct nm_node *node;
        nm_list *list;

        if (!registration->proxy)
            continue;
        list = registration->proxy->canary ? &canaries : &found->endpoints;
        node = store_node(endpoint_store(call), nm_s(registration->node_id));
        if (store_node_is_disconnected(node))
            list = &disconnected;
        nm_list_push(call->arena, list,
                     NM_COPY(call->arena, nm_mesh_endpoint, registration->proxy));
    }
    if (!found->endpoints.n)
        found->endpoints = canaries.n ? canaries : disconnected;
    return found;
}

static struct nm_mesh_upstream *upstreams_find(const nm_list *upstreams,
                                               const struct nm_mesh_upstream *wanted)
{
    for (uint32_t i = 0; i < upstreams->n; i++) {
        struct nm_mesh_upstream *upstream = upstreams->v[i];

        if (nm_streq(upstream->name, wanted->name) &&
            nm_streq(upstream->namespace, wanted->namespace))
            return upstream;
    }
    return NULL;
}

static int view_resolve_upstreams(struct endpoint_call *call, nm_list *ret,
                                  struct nm_error *reterr)
{
    const struct nm_mesh_view_request *request = call->req;
    size_t repeated_bytes = 0;

    *ret = (nm_list){ 0 };
    for (uint32_t i = 0; i < request->upstreams.n; i++) {
        struct nm_mesh_upstream *found = upstreams_find(ret, request->upstreams.v[i]);

        for (uint32_t k = 0; found && k < found->endpoints.n; k++)
            repeated_bytes +=
                ENDPOINT_BYTES +
                strlen(nm_s(NM_AT(nm_mesh_endpoint, found->endpoints, k)->address));
        if (repeated_bytes > VIEW_REPEATED_BYTES_MAX)
            return nm_fail_http(reterr, 400,
                                "the endpoints of repeated upstreams have more than %u "
                                "bytes; name each destination once",
                                VIEW_REPEATED_BYTES_MAX);
        if (!found)
            found = view_resolve_upstream(call, request->upstreams.v[i]);
        nm_list_push(call->arena, ret, found);
    }
    return 0;
}

static int view_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_mesh_view_request *in = call->req;
    struct nm_mesh_view_response *response = call->resp;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->alloc_id);

    if (!alloc)
        return nm_fail_http(error, 404, "allocation not found");
    if (fsm_alloc_outlives_namespace(endpoint_store(call), alloc))
        return nm_fail_http(error, 404, "the namespace of the allocation was deleted");
    if (in->upstreams.n > NM_MESH_UPSTREAMS_MAX)
        return nm_fail_http(error, 400, "more than %d upstreams", NM_MESH_UPSTREAMS_MAX);
    intentions_list_ordered(call, alloc->namespace, nm_s(in->service),
                            &response->intentions);
    if (view_resolve_upstreams(call, &response->upstreams, error) < 0)
        return error->code;
    endpoint_set_index_from_one(call, STORE_INTENTIONS);
    if (in->upstreams.n) {
        endpoint_set_index_of_table(call, STORE_SERVICES);
        endpoint_set_index_of_table(call, STORE_NODES);
    }
    return 0;
}

static void view_get(struct endpoint_call *call)
{
    struct nm_mesh_view_response *response = call->resp;

    endpoint_read(call, &response->meta, view_watch, view_run);
}

void rpc_mesh_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_intention_list, intention_list },
        { RPC_intention_check, intention_check },
        { RPC_intention_upsert, intention_upsert },
        { RPC_intention_delete, intention_delete },
        { RPC_mesh_view, view_get },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Eval.*, which read and count evaluations, and delete them
 * while the evaluation broker is paused. */
#include "endpoints/internal.h"

/* ---- one evaluation ---------------------------------------------------------------- */

static void eval_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_eval_specific_request *in = call->req;

    if (store_eval(endpoint_store(call), in->eval_id) && !in->include_related)
        store_watch_key(watch, STORE_BY_EVALS, in->eval_id, NULL);
    else
        store_watch_table(watch, STORE_EVALS);
}

static struct nm_eval_stub *eval_make_stub(struct endpoint_call *call,
                                           const struct nm_eval *eval)
{
    struct nm_eval_stub *stub = NM_NEW(call->arena, nm_eval_stub);

    endpoint_keep(call, eval);
    stub->id = eval->id;
    stub->namespace = eval->namespace;
    stub->priority = eval->priority;
    stub->type = eval->type;
    stub->triggered_by = eval->triggered_by;
    stub->job_id = eval->job_id;
    stub->node_id = eval->node_id;
    stub->deployment_id = eval->deployment_id;
    stub->status = eval->status;
    stub->status_description = eval->status_description;
    stub->wait_until = eval->wait_until;
    stub->next_eval = eval->next_eval;
    stub->previous_eval = eval->previous_eval;
    stub->blocked_eval = eval->blocked_eval;
    stub->create_index = eval->create_index;
    stub->modify_index = eval->modify_index;
    stub->create_time = eval->create_time;
    stub->modify_time = eval->modify_time;
    return stub;
}

/* Adds all evaluations that are connected through next, previous and blocked evaluations,
 * breadth first. */
static void eval_add_related(struct endpoint_call *call, const struct nm_eval *from,
                             nm_list *ret)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    nomad_strings todo = { 0 };

    nm_strings_push(call->arena, &todo, from->id);
    nm_map_put(seen, from->id, seen);
    for (uint32_t i = 0; i < todo.n; i++) {
        const struct nm_eval *eval = store_eval(endpoint_store(call), todo.v[i]);
        const char *next[3];

        if (!eval)
            continue;
        if (eval != from)
            nm_list_push(call->arena, ret, eval_make_stub(call, eval));
        next[0] = eval->next_eval;
        next[1] = eval->previous_eval;
        next[2] = eval->blocked_eval;
        for (size_t k = 0; k < NM_COUNT(next); k++) {
            if (!nm_empty(next[k]) && !nm_map_put(seen, next[k], seen))
                nm_strings_push(call->arena, &todo, next[k]);
        }
    }
}

static int eval_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_eval_specific_request *in = call->req;
    struct nm_single_eval_response *response = call->resp;
    const struct nm_eval *eval;

    if (!endpoint_check_uuid(in->eval_id, "failed to lookup eval: eval", error))
        return error->code;
    eval = store_eval(endpoint_store(call), in->eval_id);
    response->eval = NULL;
    if (!eval) {
        endpoint_set_index_of_table(call, STORE_EVALS);
        return 0;
    }
    response->eval = endpoint_keep(call, eval);
    if (in->include_related) {
        response->eval = NM_SHALLOW(call->arena, nm_eval, eval);
        response->eval->related_evals = (nm_list){ 0 };
        eval_add_related(call, eval, &response->eval->related_evals);
    }
    endpoint_set_index(call, eval->modify_index);
    return 0;
}

static void eval_get(struct endpoint_call *call)
{
    struct nm_single_eval_response *response = call->resp;

    endpoint_read(call, &response->meta, eval_watch_get, eval_run_get);
}

/* ---- List, Count ------------------------------------------------------------------- */

static bool eval_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_eval *eval = row;
    const struct nm_eval_list_request *in = page->arg;

    if (!endpoint_ns_is_listed(page->call, eval->namespace))
        return false;
    if (!in)
        return true;
    if (!nm_empty(in->filter_job_id) && !nm_streq(in->filter_job_id, eval->job_id))
        return false;
    return nm_empty(in->filter_eval_status) ||
           nm_streq(in->filter_eval_status, eval->status);
}

static void eval_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_eval_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->evaluations,
                 endpoint_keep(page->call, row));
}

static void eval_add_to_count(struct endpoint_page *page, const void *row)
{
    struct nm_eval_count_reply *reply = page->call->resp;

    (void)row;
    reply->count++;
}

static struct endpoint_page eval_make_page(struct endpoint_call *call)
{
    bool prefix = !nm_empty(call->options->prefix);

    return (struct endpoint_page){
        .call = call,
        .it = prefix ? store_evals(endpoint_store(call), call->options->prefix)
                     : store_evals_by_create(endpoint_store(call)),
        .schema = &nm_eval_schema,
        .keep = eval_is_listed,
    };
}

static int eval_run_list(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_eval_list_request *in = call->req;
    struct nm_eval_list_response *response = call->resp;
    struct endpoint_page page = eval_make_page(call);

    if (!nm_empty(call->options->filter) &&
        (!nm_empty(in->filter_job_id) || !nm_empty(in->filter_eval_status)))
        return nm_fail_http(
            error, 400, "Filter expression cannot be used with other filter parameters");
    if (!endpoint_check_uuid_prefix(call->options->prefix, "eval", error))
        return error->code;
    page.add = eval_add_to_list;
    page.arg = (void *)(uintptr_t)in;
    response->evaluations = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_of_table(call, STORE_EVALS);
    return endpoint_page_run(&page, error);
}

static void eval_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_EVALS);
}

static void eval_list(struct endpoint_call *call)
{
    struct nm_eval_list_response *response = call->resp;

    endpoint_read(call, &response->meta, eval_watch_list, eval_run_list);
}

/* Changes the error for an invalid filter to status 500 without further text, as in
 * Nomad. */
static int error_set_server_fault(struct nm_error *error)
{
    error->http = 500;
    return error->code;
}

static int eval_run_count(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_eval_count_reply *reply = call->resp;
    struct endpoint_page page = eval_make_page(call);

    if (!endpoint_check_uuid_prefix(call->options->prefix, "eval", error))
        return error->code;
    page.add = eval_add_to_count;
    page.counts = true;
    page.bad_filter_http = 500;
    reply->count = 0;
    endpoint_set_index_of_table(call, STORE_EVALS);
    return endpoint_page_run(&page, error);
}

static void eval_count(struct endpoint_call *call)
{
    struct nm_eval_count_reply *reply = call->resp;

    endpoint_read(call, &reply->meta, eval_watch_list, eval_run_count);
}

/* ---- Allocations ------------------------------------------------------------------- */

static void eval_watch_allocations(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_eval_specific_request *in = call->req;

    store_watch_key(watch, STORE_ALLOCS_BY_EVAL, in->eval_id, NULL);
}

static int eval_run_allocations(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_eval_specific_request *in = call->req;
    struct nm_eval_allocations_response *response = call->resp;

    if (!endpoint_check_uuid(in->eval_id, NULL, error))
        return error->code;
    return endpoint_alloc_stubs(call, NULL,
                                store_allocs_by_eval(endpoint_store(call), in->eval_id),
                                &response->allocations, error);
}

static void eval_allocations(struct endpoint_call *call)
{
    struct nm_eval_allocations_response *response = call->resp;

    endpoint_read(call, &response->meta, eval_watch_allocations, eval_run_allocations);
}

/* ---- Delete ------------------------------------------------------------------------ */

#define DELETE_MAX 7281 /* evaluations deleted by one log entry */

static void eval_on_deleted(struct endpoint_call *call, uint64_t index,
                            const struct fsm_result *res)
{
    struct nm_eval_delete_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

/* Returns whether all allocations of the evaluation have terminated. */
static bool eval_can_be_deleted(struct endpoint_call *call, const struct nm_eval *eval)
{
    struct store_iter it = store_allocs_by_eval(endpoint_store(call), eval->id);
    const struct nm_alloc *alloc;

    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL) {
        if (!fsm_alloc_is_terminal(alloc))
            return false;
    }
    return true;
}

static void eval_add_to_deletion(struct endpoint_call *call,
                                 struct nm_eval_reap_request *req,
                                 const struct nm_eval *eval)
{
    struct store_iter it = store_allocs_by_eval(endpoint_store(call), eval->id);
    const struct nm_alloc *alloc;

    nm_strings_push(call->arena, &req->evals, eval->id);
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        nm_strings_push(call->arena, &req->allocs, alloc->id);
}

static int eval_select_by_ids(struct endpoint_call *call, const nomad_strings *ids,
                              struct nm_eval_reap_request *req, struct nm_error *error)
{
    for (uint32_t i = 0; i < ids->n; i++) {
        const struct nm_eval *eval;

        if (!endpoint_check_uuid(ids->v[i], "failed to lookup eval: eval", error))
            return error->code;
        eval = store_eval(endpoint_store(call), ids->v[i]);
        if (!eval)
            return nm_fail(error, NM_EVALIDATION, "eval not found");
        if (!eval_can_be_deleted(call, eval))
            return nm_fail(error, NM_EVALIDATION, "eval %s is not safe to delete",
                           eval->id);
        eval_add_to_deletion(call, req, eval);
    }
    return 0;
}

static int eval_select_by_filter(struct endpoint_call *call, const char *text,
                                 struct nm_eval_reap_request *req, struct nm_error *error)
{
    struct store_iter it = store_evals(endpoint_store(call), NULL);
    const struct nm_eval *eval;
    struct nm_filter *filter;

    if (nm_filter_parse(text, call->arena, &filter, error) < 0)
        return error_set_server_fault(error);
    while ((eval = store_next(&it)) != NULL && req->evals.n < DELETE_MAX) {
        bool match;

        if (nm_filter_match(filter, &nm_eval_schema, eval, &match, error) < 0)
            return error_set_server_fault(error);
        if (match && endpoint_ns_is_listed(call, eval->namespace) &&
            eval_can_be_deleted(call, eval))
            eval_add_to_deletion(call, req, eval);
    }
    return 0;
}

static void eval_delete(struct endpoint_call *call)
{
    const struct nm_eval_delete_request *in = call->req;
    struct nm_eval_delete_response *response = call->resp;
    struct nm_eval_reap_request *req = NM_NEW(call->arena, nm_eval_reap_request);
    struct nm_error error = { 0 };
    int ret;

    if (broker_enabled(server_broker(call->server))) {
        endpoint_fail_http(call, 0,
                           "eval broker is enabled; eval broker must be paused to delete "
                           "evals");
        return;
    }
    if (in->eval_ids.n > DELETE_MAX) {
        endpoint_fail_http(call, 0,
                           "request includes %u evaluation IDs, must be %d or fewer",
                           in->eval_ids.n, DELETE_MAX);
        return;
    }
    if (nm_empty(in->filter))
        ret = eval_select_by_ids(call, &in->eval_ids, req, &error);
    else
        ret = eval_select_by_filter(call, in->filter, req, &error);
    if (ret < 0) {
        endpoint_fail(call, &error);
        return;
    }
    response->count = req->evals.n;
    req->user_initiated = true;
    if (req->evals.n)
        endpoint_propose(call, FSM_eval_delete, req, eval_on_deleted);
    else
        endpoint_reply(call);
}

void rpc_eval_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_eval_get_eval, eval_get },
        { RPC_eval_list, eval_list },
        { RPC_eval_allocations, eval_allocations },
        { RPC_eval_count, eval_count },
        { RPC_eval_delete, eval_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

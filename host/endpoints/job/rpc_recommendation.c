/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Recommendation.* for suggested CPU and memory values of
 * tasks.
 *
 * The leader (server/scaling/task_size.c) or an autoscaler creates them. A task has at
 * most one recommendation for each resource; a newer one replaces it.
 *
 *   apply -> one registration for each job, with the caller's rights and policies
 *         -> the recommendations are deleted */
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "sched/sched.h"

#define CPU_MIN 1
#define MEMORY_MIN 10 /* MiB */
#define APPLY_MAX 500 /* recommendations in one request */

/* ---- reads ------------------------------------------------------------------------- */
static bool recommendation_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_recommendation_list_request *in = page->call->req;
    const struct nm_recommendation *recommendation = row;

    return endpoint_ns_is_listed(page->call, recommendation->namespace) &&
           (nm_empty(in->job_id) || nm_streq(in->job_id, recommendation->job_id)) &&
           (nm_empty(in->group) || nm_streq(in->group, recommendation->group)) &&
           (nm_empty(in->task) || nm_streq(in->task, recommendation->task));
}

static void recommendation_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_recommendation_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->recommendations,
                 endpoint_keep(page->call, row));
}

static int recommendation_run_list(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_recommendation_list_request *in = call->req;
    struct nm_recommendation_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_scan(endpoint_store(call), STORE_BY_RECOMMENDATIONS, 0, NULL, NULL,
                         call->options->prefix),
        .schema = &nm_recommendation_schema,
        .keep = recommendation_is_listed,
        .add = recommendation_add_to_list,
    };

    if (!nm_empty(in->group) && nm_empty(in->job_id))
        return nm_fail_http(error, 400,
                            "the parameter 'group' needs the parameter 'job'");
    if (!nm_empty(in->task) && nm_empty(in->group))
        return nm_fail_http(error, 400,
                            "the parameter 'task' needs the parameter 'group'");
    response->recommendations = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_RECOMMENDATIONS);
    return endpoint_page_run(&page, error);
}

static void recommendation_watch_list(struct endpoint_call *call,
                                      struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_RECOMMENDATIONS);
}

static void recommendation_list(struct endpoint_call *call)
{
    struct nm_recommendation_list_response *response = call->resp;

    endpoint_read(call, &response->meta, recommendation_watch_list,
                  recommendation_run_list);
}

static int recommendation_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_recommendation_specific_request *in = call->req;
    struct nm_single_recommendation_response *response = call->resp;

    (void)error;
    response->recommendation =
        endpoint_keep(call, store_recommendation(endpoint_store(call), in->id));
    if (response->recommendation)
        endpoint_set_index(call, response->recommendation->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_RECOMMENDATIONS);
    return 0;
}

static void recommendation_watch_get(struct endpoint_call *call,
                                     struct store_watch *watch)
{
    const struct nm_recommendation_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_RECOMMENDATIONS, in->id, NULL);
}

static void recommendation_get(struct endpoint_call *call)
{
    struct nm_single_recommendation_response *response = call->resp;

    endpoint_read(call, &response->meta, recommendation_watch_get,
                  recommendation_run_get);
}

/* ---- create ------------------------------------------------------------------------ */
static struct nm_task *job_find_task(const struct nm_job *job, const char *group,
                                     const char *task)
{
    const struct nm_task_group *task_group = sched_group(job, nm_s(group));

    for (uint32_t i = 0; task_group && i < task_group->tasks.n; i++)
        if (nm_streq(NM_AT(nm_task, task_group->tasks, i)->name, task))
            return task_group->tasks.v[i];
    return NULL;
}

static int64_t *task_get_resource(const struct nm_task *task, const char *resource)
{
    return nm_streq(resource, "CPU") ? &task->resources->cpu
                                     : &task->resources->memory_mb;
}

static int recommendation_validate(const struct nm_recommendation *recommendation,
                                   const struct nm_job *job, struct nm_error *error)
{
    bool is_cpu = nm_streq(recommendation->resource, "CPU");

    if (!job)
        return nm_fail_http(error, 404, "job \"%s\" does not exist",
                            nm_s(recommendation->job_id));
    if (!job_find_task(job, recommendation->group, recommendation->task))
        return nm_fail_http(error, 400, "job \"%s\" has no task \"%s\" in group \"%s\"",
                            job->id, nm_s(recommendation->task),
                            nm_s(recommendation->group));
    if (!is_cpu && !nm_streq(recommendation->resource, "MemoryMB"))
        return nm_fail_http(error, 400, "invalid resource \"%s\": use CPU or MemoryMB",
                            nm_s(recommendation->resource));
    if (recommendation->value < (is_cpu ? CPU_MIN : MEMORY_MIN))
        return nm_fail_http(error, 400, "the value for %s must be at least %d",
                            recommendation->resource, is_cpu ? CPU_MIN : MEMORY_MIN);
    return 0;
}

static void recommendation_on_stored(struct endpoint_call *call, uint64_t index,
                                     const struct fsm_result *res)
{
    struct nm_single_recommendation_response *resp = call->resp;
    const struct nm_recommendation *recommendation = call->state;

    (void)res;
    resp->meta.index = index;
    resp->recommendation = endpoint_keep(
        call, store_recommendation(endpoint_store(call), recommendation->id));
    endpoint_reply(call);
}

static void recommendation_upsert(struct endpoint_call *call)
{
    const struct nm_recommendation_upsert_request *in = call->req;
    struct nm_recommendation_upsert_request *req =
        NM_COPY(call->arena, nm_recommendation_upsert_request, in);
    struct nm_recommendation *recommendation = req->recommendation;
    const struct nm_recommendation *same;
    const struct nm_job *job;
    struct nm_error error = { 0 };

    if (!recommendation) {
        endpoint_fail_http(call, 400, "missing recommendation");
        return;
    }
    if (nm_empty(recommendation->namespace))
        recommendation->namespace = endpoint_ns(call);
    job = store_job(endpoint_store(call), recommendation->namespace,
                    nm_s(recommendation->job_id));
    if (recommendation_validate(recommendation, job, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    same = server_find_recommendation(call->server, recommendation);
    recommendation->id = same ? same->id : endpoint_new_uuid(call);
    recommendation->region = server_region(call->server);
    recommendation->job_version = job->version;
    recommendation->current = *task_get_resource(
        job_find_task(job, recommendation->group, recommendation->task),
        recommendation->resource);
    recommendation->submit_time = endpoint_now(call);
    call->state = recommendation;
    endpoint_propose(call, FSM_recommendation_upsert, req, recommendation_on_stored);
}

/* ---- apply and dismiss ------------------------------------------------------------- */
struct recommendation_request {
    struct endpoint_call *call;
    uint32_t next;      /* in the list `apply` of the request */
    nomad_strings done; /* recommendations to delete */
    nomad_strings now;  /* recommendations of the job that is being registered */
    const char *namespace, *job_id; /* of that job */
    uint64_t index;
};

static void apply_next_job(struct recommendation_request *request);

static void apply_on_registered(const struct nm_error *error, void *resp, void *arg)
{
    struct recommendation_request *request = arg;
    struct endpoint_call *call = request->call;
    struct nm_recommendation_apply_response *out = call->resp;
    const struct nm_job_register_response *response = resp;

    call->inner = NULL;
    if (error) {
        struct nm_recommendation_apply_error *apply_error =
            NM_NEW(call->arena, nm_recommendation_apply_error);

        apply_error->namespace = request->namespace;
        apply_error->job_id = request->job_id;
        apply_error->recommendations = request->now;
        apply_error->error = nm_arena_str(call->arena, error->what);
        nm_list_push(call->arena, &out->errors, apply_error);
    } else {
        struct nm_recommendation_apply_result *result =
            NM_NEW(call->arena, nm_recommendation_apply_result);

        result->namespace = request->namespace;
        result->job_id = request->job_id;
        result->job_modify_index = response->job_modify_index;
        result->eval_id = nm_arena_str(call->arena, response->eval_id);
        result->eval_create_index = response->eval_create_index;
        result->warnings = nm_arena_str(call->arena, response->warnings);
        result->recommendations = request->now;
        nm_list_push(call->arena, &out->updated_jobs, result);
        for (uint32_t i = 0; i < request->now.n; i++)
            nm_strings_push(call->arena, &request->done, request->now.v[i]);
    }
    apply_next_job(request);
}

static void apply_on_deleted(struct endpoint_call *call, uint64_t index,
                             const struct fsm_result *res)
{
    struct nm_recommendation_apply_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static bool apply_was_handled(const struct recommendation_request *request,
                              const char *id)
{
    const struct nm_recommendation_apply_response *response = request->call->resp;

    for (uint32_t i = 0; i < response->errors.n; i++)
        if (nm_strings_has(&NM_AT(nm_recommendation_apply_error, response->errors, i)
                                ->recommendations,
                           id))
            return true;
    return nm_strings_has(&request->done, id);
}

/* Returns a copy of the job with all of the request's recommendations for this job
 * applied. */
static struct nm_job *apply_make_job(struct recommendation_request *request,
                                     const struct nm_job *old, struct nm_arena *arena)
{
    const struct nm_recommendation_apply_request *in = request->call->req;
    struct nm_job *job = NM_COPY(arena, nm_job, old);

    request->now = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < in->apply.n; i++) {
        const struct nm_recommendation *recommendation =
            store_recommendation(endpoint_store(request->call), in->apply.v[i]);
        struct nm_task *task =
            recommendation && nm_streq(recommendation->namespace, job->namespace) &&
                    nm_streq(recommendation->job_id, job->id)
                ? job_find_task(job, recommendation->group, recommendation->task)
                : NULL;

        if (!task || nm_strings_has(&request->now, recommendation->id))
            continue;
        *task_get_resource(task, recommendation->resource) = recommendation->value;
        nm_strings_push(request->call->arena, &request->now,
                        nm_arena_str(request->call->arena, recommendation->id));
    }
    return job;
}

static void apply_next_job(struct recommendation_request *request)
{
    const struct nm_recommendation_apply_request *in = request->call->req;
    struct nm_recommendation_delete_request *drop;
    struct nm_job_register_request *req;
    const struct nm_recommendation *recommendation = NULL;
    const struct nm_job_submission *source;
    const struct nm_job *old = NULL;

    while (!old && request->next < in->apply.n) {
        const char *id = in->apply.v[request->next++];

        recommendation = apply_was_handled(request, id)
                             ? NULL
                             : store_recommendation(endpoint_store(request->call), id);
        old = recommendation
                  ? store_job(endpoint_store(request->call), recommendation->namespace,
                              recommendation->job_id)
                  : NULL;
    }
    if (!old) {
        drop = NM_NEW(request->call->arena, nm_recommendation_delete_request);
        drop->recommendations = request->done;
        endpoint_propose(request->call, FSM_recommendations_delete, drop,
                         apply_on_deleted);
        return;
    }
    req = NM_MAKE(nm_job_register_request);
    req->job = apply_make_job(request, old, nm_arena_of(req));
    request->namespace = nm_arena_str(request->call->arena, old->namespace);
    request->job_id = nm_arena_str(request->call->arena, old->id);
    source = store_submission(endpoint_store(request->call), old->namespace, old->id,
                              old->version);
    if (source)
        req->submission = NM_COPY(nm_arena_of(req), nm_job_submission, source);
    req->enforce_index = true;
    req->job_modify_index = old->job_modify_index;
    req->policy_override = in->policy_override;
    req->opt.region = server_region(request->call->server);
    req->opt.namespace = req->job->namespace;
    req->opt.auth_token = in->opt.auth_token;
    request->call->inner =
        rpc_local_for(request->call->rpc->peer.origin, server_rpc(request->call->server),
                      RPC_job_register, req, apply_on_registered, request);
    nm_unref(req);
}

static void recommendation_apply(struct endpoint_call *call)
{
    const struct nm_recommendation_apply_request *in = call->req;
    struct nm_recommendation_apply_response *response = call->resp;
    const nomad_strings *const both[] = { &in->apply, &in->dismiss };
    struct recommendation_request *request =
        NM_GET(call->arena, struct recommendation_request);

    if (in->apply.n + in->dismiss.n == 0 || in->apply.n + in->dismiss.n > APPLY_MAX) {
        endpoint_fail_http(call, 400, "the request must name 1 to %d recommendations",
                           APPLY_MAX);
        return;
    }
    for (size_t k = 0; k < NM_COUNT(both); k++)
        for (uint32_t i = 0; i < both[k]->n; i++)
            if (!store_recommendation(endpoint_store(call), both[k]->v[i])) {
                endpoint_fail_http(call, 404, "recommendation \"%s\" does not exist",
                                   both[k]->v[i]);
                return;
            }
    *request = (struct recommendation_request){ .call = call };
    response->updated_jobs = response->errors =
        (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    for (uint32_t i = 0; i < in->dismiss.n; i++)
        nm_strings_push(call->arena, &request->done, in->dismiss.v[i]);
    apply_next_job(request);
}

void rpc_recommendation_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_recommendation_list, recommendation_list },
        { RPC_recommendation_get, recommendation_get },
        { RPC_recommendation_upsert, recommendation_upsert },
        { RPC_recommendation_apply, recommendation_apply },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

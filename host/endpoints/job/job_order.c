/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Job.Order and Job.Rebalance, and the checks of a job's dependencies that need
 * the state. Job.Order is a dry run of the scheduler: nothing is stored. */
#include "endpoints/job/job.h"

#include "acl/acl.h"
#include "sched/sched.h"
#include "base/text/join.h"

#define SEARCH_MAX 1000u /* jobs that one job can depend on, directly or not */

/* ---- admission --------------------------------------------------------------------- */
struct search_step {
    const struct nm_job *job;
    const struct search_step *from; /* the job that depends on this one, or NULL */
};

static const char *cycle_format(struct nm_arena *arena, const struct search_step *last,
                                const char *id)
{
    nomad_strings ids = { 0 };

    for (const struct search_step *step = last; step; step = step->from)
        ids.n++;
    ids.v = NM_GET_N(arena, ids.n, const char *);
    for (uint32_t i = ids.n; last; last = last->from)
        ids.v[--i] = last->job->id;
    return nm_arena_printf(
        arena, "depends_on forms a cycle of jobs: %s -> %s. Remove one dependency",
        nm_strings_join(arena, &ids, " -> "), id);
}

/* Follows the dependencies of a job, the nearest first. Returns an error message if they
 * lead back to the job, or NULL. */
static const char *job_find_cycle(struct endpoint_call *call, const struct nm_job *job)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    struct search_step first = { job, NULL };
    nm_list steps = { 0 };

    nm_list_push(call->arena, &steps, &first);
    for (uint32_t at = 0; at < steps.n; at++) {
        const struct search_step *step = steps.v[at];
        nomad_strings ids = jobspec_dependencies(step->job, call->arena);

        for (uint32_t i = 0; i < ids.n; i++) {
            const struct nm_job *other =
                store_job(endpoint_store(call), job->namespace, ids.v[i]);
            struct search_step *next;

            if (at && nm_streq(ids.v[i], job->id))
                return cycle_format(call->arena, step, job->id);
            if (nm_map_put(seen, ids.v[i], seen))
                continue;
            if (nm_map_count(seen) > SEARCH_MAX)
                return nm_arena_printf(
                    call->arena,
                    "the job depends on more than %u jobs, directly or "
                    "not: combine some of them as groups of one job",
                    SEARCH_MAX);
            if (!other || other->stop || nm_streq(other->id, job->id))
                continue;
            next = NM_GET(call->arena, struct search_step);
            *next = (struct search_step){ other, step };
            nm_list_push(call->arena, &steps, next);
        }
    }
    return NULL;
}

void job_check_order(struct endpoint_call *call, const struct nm_job *job,
                     nomad_strings *errors)
{
    const char *cycle;

    if (!jobspec_has_order_settings(job))
        return;
    if (!server_all_speak(call->server, SERVER_SPEAKS_RELEASES))
        nm_strings_push(
            call->arena, errors,
            "a server of this region does not support depends_on, schedule, max_running, "
            "all_or_nothing, catch_up and rebalance: upgrade all servers first");
    cycle = job_find_cycle(call, job);
    if (cycle)
        nm_strings_push(call->arena, errors, cycle);
}

/* ---- Order ------------------------------------------------------------------------- */
struct order_query {
    struct fiber_task task;
    struct endpoint_call *call;
    struct nm_arena *arena; /* contains this struct */
    const struct nm_job *job;
    struct sched_output out;
    struct nm_error e;
};

void job_order_hide_nodes(struct endpoint_call *call, struct nm_job_order *order)
{
    if (!order || acl_allows_area(call->caller.acl, ACL_NODE, ACL_READ))
        return;
    for (uint32_t i = 0; i < order->moves.n; i++)
        NM_AT(nm_alloc_move, order->moves, i)->to = "";
}

static void order_reply(struct endpoint_call *call, const struct nm_job *job,
                        struct nm_job_order *order)
{
    struct nm_job_order_response *response = call->resp;

    response->order = order ? order : NM_NEW(call->arena, nm_job_order);
    response->order->namespace = job->namespace;
    response->order->job_id = job->id;
    response->order->deployment_waits = sched_deployment_only_waits(
        endpoint_store(call),
        store_latest_deployment(endpoint_store(call), job->namespace, job->id));
    if (jobspec_max_running(job))
        response->order->queue = queue_describe(endpoint_store(call), job, call->arena);
    job_order_hide_nodes(call, response->order);
    response->meta.index = store_latest_index(endpoint_store(call));
    endpoint_reply(call);
}

static void order_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct order_query *query = NM_CONTAINER(task, struct order_query, task);
    struct endpoint_call *call = query->call;
    const struct nm_job *job = query->job;
    struct sched_input in = { .order_only = true, .job = job, .pace = pace };
    const struct nm_job_order_request *req = call->req;

    if (call->answered)
        return;
    in.eval = endpoint_new_eval(
        call, job->namespace, job->type, job->priority,
        req->rebalance ? SCHED_TRIGGER_REBALANCE_ALL : SCHED_TRIGGER_ORDER, job->id, 0);
    in.now_ns = endpoint_now(call);
    in.rng = server_rng(call->server);
    in.config = store_scheduler_config(endpoint_store(call));
    in.region = server_region(call->server);
    (void)sched_process(server_sched(call->server), &in, call->arena, &query->out,
                        &query->e);
}

static void order_on_scheduled(struct fiber_task *task)
{
    struct order_query *query = NM_CONTAINER(task, struct order_query, task);
    struct nm_arena *arena = query->arena;

    if (!query->call->answered && query->e.code)
        endpoint_fail(query->call, &query->e);
    else if (!query->call->answered)
        order_reply(query->call, query->job, query->out.order);
    nm_arena_unref(arena);
}

/* Returns the job with this ID. If it does not exist, or if `moves` is true and the job
 * cannot be rebalanced, fails the call and returns NULL. */
static const struct nm_job *order_find_job(struct endpoint_call *call, const char *id,
                                           bool moves)
{
    const struct nm_job *job = store_job(endpoint_store(call), endpoint_ns(call), id);

    if (!job)
        endpoint_fail_http(call, 404, "job not found");
    else if (moves && (job->stop || !nm_streq(job->type, "service")))
        endpoint_fail_http(call, 400,
                           "only running jobs of type service can be rebalanced");
    else
        return endpoint_keep(call, job);
    return NULL;
}

void job_get_order(struct endpoint_call *call)
{
    const struct nm_job_order_request *in = call->req;
    const struct nm_job *job = order_find_job(call, in->job_id, in->rebalance);
    struct order_query *query;

    if (!job)
        return;
    if (!job_has_allocations_of_its_own(job) ||
        !(in->rebalance || jobspec_has_order_settings(job) ||
          store_job_is_queued(endpoint_store(call), job))) {
        order_reply(call, job, NULL);
        return;
    }
    query = NM_GET(call->arena, struct order_query);
    *query = (struct order_query){ .call = call,
                                   .arena = nm_arena_ref(call->arena),
                                   .job = job };
    query->task =
        (struct fiber_task){ .run = order_run_scheduler,
                             .done = order_on_scheduled,
                             .namespace = nm_arena_str(call->arena, job->namespace) };
    if (fiber_queue_run(server_fiber_queue(call->server), &query->task))
        order_on_scheduled(&query->task);
}

/* ---- Rebalance --------------------------------------------------------------------- */
static void rebalance_on_applied(struct endpoint_call *call, uint64_t index,
                                 const struct fsm_result *res)
{
    struct nm_job_register_response *response = call->resp;

    (void)res;
    response->eval_create_index = response->meta.index = index;
    endpoint_reply(call);
}

void job_rebalance(struct endpoint_call *call)
{
    const struct nm_job_rebalance_request *in = call->req;
    const struct nm_job *job = order_find_job(call, in->job_id, true);
    struct nm_job_register_response *response = call->resp;
    struct nm_eval_update_request *req;
    struct nm_eval *eval;

    if (!job)
        return;
    eval = endpoint_new_eval(call, job->namespace, job->type, job->priority,
                             SCHED_TRIGGER_REBALANCE_ALL, job->id, job->job_modify_index);
    req = NM_NEW(call->arena, nm_eval_update_request);
    nm_list_push(call->arena, &req->evals, eval);
    response->eval_id = eval->id;
    response->job_modify_index = job->job_modify_index;
    endpoint_propose(call, FSM_eval_update, req, rebalance_on_applied);
}

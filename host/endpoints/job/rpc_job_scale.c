/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Job.Scale, ScaleStatus and Statuses, which change the count
 * of a group and report the status of jobs.
 *
 *   Scale  with a count:    log entries for the job, its evaluation and a scaling event
 *          without a count: only the event (an autoscaler reports what it observed) */
#include "endpoints/job/job.h"

/* ---- Scale ------------------------------------------------------------------------- */

struct scale_request {
    struct nm_job_register_response *resp;
    struct nm_scaling_event_request *event;
    struct nm_job_register_request *req; /* the job with its new count */
    struct nm_eval *eval;                /* NULL: no evaluation is needed */
    struct job_admission admission;
};

static int scale_check_request(struct endpoint_call *call,
                               const struct nm_job_scale_request *in,
                               struct nm_error *error)
{
    const char *ns = nm_map_value(&in->target, "Namespace");
    const char *job = nm_map_value(&in->target, "Job");

    if (!nm_empty(ns) && !nm_streq(ns, endpoint_ns(call)))
        return nm_fail_http(error, 400, "namespace in payload did not match header");
    if (!nm_empty(job) && !nm_streq(job, in->job_id))
        return nm_fail_http(error, 400, "job ID in payload did not match URL");
    if (nm_empty(nm_map_value(&in->target, "Group")))
        return nm_fail_http(error, 400, "missing task group name for scaling action");
    if (!NM_HAS(nm_job_scale_request, in, count))
        return 0;
    if (in->count < 0)
        return nm_fail_http(error, 400, "scaling action count can't be negative");
    if (in->error)
        return nm_fail_http(error, 400,
                            "scaling action should not contain count if error is true");
    return 0;
}

static int scale_check_count(struct endpoint_call *call, const struct nm_job *job,
                             const struct nm_task_group *group, int64_t count,
                             struct nm_error *error)
{
    const struct nm_scaling_policy *policy = group->scaling;
    const struct nm_deployment *deployment;

    if (policy && count < policy->min)
        return nm_fail_http(
            error, 400, "group count was less than scaling policy minimum: %lld < %lld",
            (long long)count, (long long)policy->min);
    if (policy && count > policy->max)
        return nm_fail_http(
            error, 400,
            "group count was greater than scaling policy maximum: %lld > %lld",
            (long long)count, (long long)policy->max);
    deployment = store_latest_deployment(endpoint_store(call), job->namespace, job->id);
    if (deployment && fsm_deployment_is_active(deployment) &&
        deployment->job_create_index == job->create_index &&
        !sched_deployment_only_waits(endpoint_store(call), deployment))
        return nm_fail_http(error, 400, "job scaling blocked due to active deployment");
    return 0;
}

static int scale_validate(struct endpoint_call *call,
                          const struct nm_job_scale_request *in, const struct nm_job *job,
                          struct nm_error *error)
{
    const struct nm_task_group *task_group;
    const char *group = nm_map_value(&in->target, "Group");

    if (!job)
        return nm_fail_http(error, 404, "job \"%s\" not found", in->job_id);
    if (nm_streq(job->type, "system") && NM_HAS(nm_job_scale_request, in, count) &&
        in->count > 1)
        return nm_fail_http(error, 400,
                            "jobs of type \"%s\" can only be scaled between 0 and 1",
                            job->type);
    task_group = sched_group(job, group);
    if (!task_group)
        return nm_fail_http(
            error, 400, "task group \"%s\" specified for scaling does not exist in job",
            group);
    if (NM_HAS(nm_job_scale_request, in, count))
        return scale_check_count(call, job, task_group, in->count, error);
    return 0;
}

static void scale_on_event_applied(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct scale_request *request = call->state;

    (void)res;
    request->resp->meta.index = index;
    request->resp->meta.known_leader = true;
    endpoint_reply(call);
}

static void scale_on_eval_applied(struct endpoint_call *call, uint64_t index,
                                  const struct fsm_result *res)
{
    struct scale_request *request = call->state;
    struct nm_scaling_event *ev = request->event->scaling_event;

    (void)res;
    request->resp->eval_id = request->eval->id;
    request->resp->eval_create_index = index;
    ev->eval_id = request->eval->id;
    NM_SET(nm_scaling_event, ev, eval_id);
    ev->create_index = index;
    endpoint_propose(call, FSM_scaling_event, request->event, scale_on_event_applied);
}

static void scale_on_job_applied(struct endpoint_call *call, uint64_t index,
                                 const struct fsm_result *res)
{
    struct scale_request *request = call->state;
    struct nm_eval_update_request *req;

    (void)res;
    request->resp->job_modify_index = index;
    if (!request->eval) {
        endpoint_propose(call, FSM_scaling_event, request->event, scale_on_event_applied);
        return;
    }
    req = NM_NEW(call->arena, nm_eval_update_request);
    request->eval->job_modify_index = index;
    nm_list_push(call->arena, &req->evals, request->eval);
    endpoint_propose(call, FSM_eval_update, req, scale_on_eval_applied);
}

static struct nm_scaling_event_request *
scale_make_event(struct endpoint_call *call, const struct nm_job_scale_request *in,
                 const struct nm_job *job, const struct nm_task_group *group)
{
    struct nm_scaling_event_request *req = NM_NEW(call->arena, nm_scaling_event_request);
    struct nm_scaling_event *ev = NM_NEW(call->arena, nm_scaling_event);

    req->namespace = req->opt.namespace = nm_arena_str(call->arena, job->namespace);
    req->job_id = nm_arena_str(call->arena, job->id);
    req->task_group = nm_arena_str(call->arena, group->name);
    req->scaling_event = ev;
    ev->time = endpoint_now(call);
    ev->previous_count = group->count;
    ev->message = in->message;
    ev->error = in->error;
    ev->meta = in->meta;
    if (NM_HAS(nm_job_scale_request, in, count)) {
        ev->count = in->count;
        NM_SET(nm_scaling_event, ev, count);
    }
    return req;
}

static struct nm_task_group *job_find_group(const struct nm_job *job, const char *name)
{
    return (struct nm_task_group *)(uintptr_t)sched_group(job, name);
}

static void scale_on_stability_cleared(struct endpoint_call *call)
{
    struct scale_request *request = call->state;

    request->resp->warnings =
        job_format_warnings(call->arena, &request->admission.warnings);
    endpoint_propose(call, FSM_job_register, request->req, scale_on_job_applied);
}

static void scale_on_rollback_admitted(struct endpoint_call *call)
{
    job_clear_refused_versions(call, scale_on_stability_cleared);
}

static void scale_on_admitted(void *arg, const struct nm_error *error,
                              struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct scale_request *request = call->state;

    assert(!patched);
    if (error) {
        endpoint_fail(call, error);
        return;
    }
    request->admission.is_scaling = true;
    request->admission.result.job = request->req->job;
    request->admission.warnings = call->warnings;
    request->admission.done = scale_on_rollback_admitted;
    request->admission.examines_takeover = !request->admission.request.scales_down;
    call->job_admission = &request->admission;
    job_admit_takeover(call);
}

/* Returns true if a job without a start order keeps its finished work. With a scaling
 * policy, the count is a number of workers, which an autoscaler must be able to start
 * again. */
static bool scale_keeps_finished_work(const struct endpoint_call *call,
                                      const struct nm_job *job,
                                      const struct nm_task_group *group)
{
    const struct nm_value *policy = group->scaling ? group->scaling->policy : NULL;

    return nm_streq(job->type, "batch") && job_has_allocations_of_its_own(job) &&
           !(policy && policy->n) &&
           server_all_speak(call->server, SERVER_SPEAKS_CLEARANCE);
}

static void scale_propose_job(struct endpoint_call *call, const struct nm_job *old,
                              const char *group)
{
    const struct nm_job_scale_request *in = call->req;
    struct scale_request *request = call->state;
    struct nm_job_register_request *req = NM_NEW(call->arena, nm_job_register_request);
    struct nm_job *job = NM_COPY(call->arena, nm_job, old);
    struct admit_request admission = { .job = job,
                                       .keeps_volumes = true,
                                       .warnings = &call->warnings };
    struct nm_error error = { 0 };

    admission.scales_down = in->count < sched_group(old, group)->count;
    job_find_group(job, group)->count = in->count;
    if (deploy_check_not_held(endpoint_store(call), job, false, &error) < 0 ||
        (in->enforce_index &&
         job_check_modify_index(old, in->job_modify_index, &error) < 0)) {
        endpoint_fail(call, &error);
        return;
    }
    if (scale_keeps_finished_work(call, old, sched_group(old, group)))
        job->adjustments++; /* requests jobspec_count_adjustments() to count this version
                             */
    job->version_tag = NULL;
    job->submit_time = endpoint_now(call);
    req->job = job;
    req->enforce_index = true;
    req->job_modify_index =
        in->enforce_index ? in->job_modify_index : old->job_modify_index;
    if (job_has_allocations_of_its_own(job))
        request->eval = endpoint_new_eval(call, job->namespace, job->type, job->priority,
                                          "job-scaling", job->id, 0);
    request->req = req;
    if (call->caller.leader_token) {
        admission.from_controller = true;
        admission.origin = old;
    }
    request->admission.request = admission;
    admit_object(call, &admission, scale_on_admitted, call);
}

static void job_scale(struct endpoint_call *call)
{
    const struct nm_job_scale_request *in = call->req;
    const char *group = nm_map_value(&in->target, "Group");
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct scale_request *request = call->state =
        NM_GET(call->arena, struct scale_request);
    struct nm_error error = { 0 };

    if (scale_check_request(call, in, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (!job_check_registration_enabled(call))
        return;
    if (scale_validate(call, in, job, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    request->resp = call->resp;
    request->event = scale_make_event(call, in, job, sched_group(job, group));
    /* The event is proposed last. If it is refused, the count must not change. */
    if (server_check_record_limits(call->server, FSM_scaling_event, request->event,
                                   &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (NM_HAS(nm_job_scale_request, in, count)) {
        scale_propose_job(call, job, group);
        return;
    }
    request->resp->job_modify_index = job->modify_index;
    endpoint_propose(call, FSM_scaling_event, request->event, scale_on_event_applied);
}

/* ---- ScaleStatus ------------------------------------------------------------------- */

static void scale_status_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_scale_status_request *in = call->req;

    store_watch_key(watch, STORE_BY_JOBS, endpoint_ns(call), in->job_id);
    store_watch_key(watch, STORE_ALLOCS_BY_JOB, endpoint_ns(call), in->job_id);
    store_watch_key(watch, STORE_BY_SCALING_EVENTS, endpoint_ns(call), in->job_id);
}

static void scale_status_add_groups(struct endpoint_call *call, const struct nm_job *job,
                                    struct nm_job_scale_status *st)
{
    const struct nm_job_scaling_events *ev = endpoint_keep(
        call, store_scaling_events(endpoint_store(call), job->namespace, job->id));

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        struct nm_task_group_scale_status *status =
            NM_NEW(call->arena, nm_task_group_scale_status);

        status->desired = group->count;
        for (uint32_t k = 0; ev && k < ev->scaling_events.n; k++) {
            if (nm_streq(ev->scaling_events.k[k], group->name))
                status->events = ev->scaling_events.v[k];
        }
        nm_dict_put(call->arena, &st->task_groups, group->name, status);
    }
    if (ev)
        endpoint_set_index(call, ev->modify_index);
}

static void scale_status_count_alloc(struct endpoint_call *call,
                                     struct nm_job_scale_status *st,
                                     const struct nm_alloc *alloc)
{
    struct nm_task_group_scale_status *status =
        nm_dict_get(&st->task_groups, alloc->task_group);
    const struct nm_alloc_deployment_status *deployment_status = alloc->deployment_status;

    endpoint_set_index(call, alloc->modify_index);
    if (!status || fsm_alloc_is_terminal(alloc))
        return;
    status->placed++;
    status->running += nm_state_is(alloc->client_status, NM_ALLOC_RUNNING);
    if (deployment_status &&
        NM_HAS(nm_alloc_deployment_status, deployment_status, healthy)) {
        status->healthy += deployment_status->healthy;
        status->unhealthy += !deployment_status->healthy;
    }
}

static int scale_status_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_scale_status_request *in = call->req;
    struct nm_job_scale_status_response *response = call->resp;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct nm_job_scale_status *st;
    struct store_iter it;
    const struct nm_alloc *alloc;

    (void)error;
    response->job_scale_status = NULL;
    if (!job) {
        endpoint_set_index(call, store_latest_index(endpoint_store(call)));
        return 0;
    }
    endpoint_keep(call, job);
    st = response->job_scale_status = NM_NEW(call->arena, nm_job_scale_status);
    st->job_id = job->id;
    st->namespace = job->namespace;
    st->job_create_index = job->create_index;
    st->job_modify_index = job->modify_index;
    st->job_stopped = job->stop;
    endpoint_set_index(call, job->modify_index);
    scale_status_add_groups(call, job, st);
    it = store_allocs_by_job(endpoint_store(call), job->namespace, job->id);
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        scale_status_count_alloc(call, st, alloc);
    return 0;
}

static void job_scale_status(struct endpoint_call *call)
{
    struct nm_job_scale_status_response *response = call->resp;

    endpoint_read(call, &response->meta, scale_status_watch, scale_status_run);
}

/* ---- Statuses: an overview with one row for each job ------------------------------- */

static bool alloc_has_paused_task(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *state = alloc->task_states.v[i];

        if (nm_streq(state->paused, "force_pause") ||
            nm_streq(state->paused, "scheduled_pause"))
            return true;
    }
    return false;
}

static struct nm_job_statuses_alloc *statuses_make_alloc(struct endpoint_call *call,
                                                         const struct nm_alloc *alloc)
{
    struct nm_job_statuses_alloc *statuses_alloc =
        NM_NEW(call->arena, nm_job_statuses_alloc);
    const struct nm_alloc_deployment_status *status = alloc->deployment_status;

    /* The texts are copied, because the unpacked allocation is much larger. */
    statuses_alloc->id = nm_arena_str(call->arena, alloc->id);
    statuses_alloc->group = nm_arena_str(call->arena, alloc->task_group);
    statuses_alloc->client_status = nm_arena_str(call->arena, alloc->client_status);
    statuses_alloc->node_id = nm_arena_str(call->arena, alloc->node_id);
    statuses_alloc->job_version = alloc->job ? alloc->job->version : 0;
    statuses_alloc->followup_eval_id = nm_arena_str(call->arena, alloc->followup_eval_id);
    statuses_alloc->has_paused_task = alloc_has_paused_task(alloc);
    statuses_alloc->deployment_status = NM_NEW(call->arena, nm_job_statuses_deployment);
    if (status) {
        statuses_alloc->deployment_status->canary = status->canary;
        statuses_alloc->deployment_status->healthy = status->healthy;
        if (NM_HAS(nm_alloc_deployment_status, status, healthy))
            NM_SET(nm_job_statuses_deployment, statuses_alloc->deployment_status,
                   healthy);
    }
    return statuses_alloc;
}

static struct nm_job_statuses_latest_deployment *
statuses_make_deployment(struct endpoint_call *call,
                         const struct nm_deployment *deployment)
{
    struct nm_job_statuses_latest_deployment *latest_deployment =
        NM_NEW(call->arena, nm_job_statuses_latest_deployment);

    endpoint_keep(call, deployment);
    latest_deployment->id = deployment->id;
    latest_deployment->is_active = fsm_deployment_is_active(deployment);
    latest_deployment->job_version = deployment->job_version;
    latest_deployment->status = deployment->status;
    latest_deployment->status_description = deployment->status_description;
    latest_deployment->requires_promotion =
        sched_deployment_requires_promotion(deployment);
    latest_deployment->all_auto_promote = sched_deployment_has_auto_promote(deployment);
    return latest_deployment;
}

static void statuses_add_children(struct endpoint_call *call, const struct nm_job *job,
                                  struct nm_job_statuses_job *statuses_job)
{
    struct store_iter it = store_jobs_by_parent(endpoint_store(call), job->id);
    const struct nm_job *child;

    statuses_job->child_statuses =
        (nomad_strings){ 0, NM_GET_N(call->arena, 1, const char *) };
    while ((child = store_next(&it)) != NULL) {
        if (nm_streq(child->namespace, job->namespace))
            nm_strings_push(call->arena, &statuses_job->child_statuses, child->status);
    }
}

static void statuses_fill_job(struct endpoint_call *call, const struct nm_job *job,
                              struct nm_job_statuses_job *statuses_job)
{
    statuses_job->id = job->id;
    statuses_job->namespace = job->namespace;
    statuses_job->name = job->name;
    statuses_job->type = job->type;
    statuses_job->node_pool = job->node_pool;
    statuses_job->datacenters = job->datacenters;
    statuses_job->priority = job->priority;
    statuses_job->version = job->version;
    statuses_job->submit_time = job->submit_time;
    statuses_job->modify_index = job->modify_index;
    statuses_job->parent_id = job->parent_id;
    statuses_job->stop = job->stop;
    statuses_job->status = job->status;
    statuses_job->is_pack = nm_map_value(&job->meta, "pack.name") != NULL;
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        statuses_job->group_count_sum += NM_AT(nm_task_group, job->task_groups, i)->count;
    if (!job_has_allocations_of_its_own(job))
        statuses_add_children(call, job, statuses_job);
}

/* Returns the entry of a job in the answer of Job.Statuses: the job's allocations,
 * without those of a deleted job with the same ID, and its latest deployment. */
static struct nm_job_statuses_job *statuses_make_job(struct endpoint_call *call,
                                                     const struct nm_job *job)
{
    struct nm_job_statuses_job *statuses_job = NM_NEW(call->arena, nm_job_statuses_job);
    struct store_iter it =
        store_allocs_by_job(endpoint_store(call), job->namespace, job->id);
    const struct nm_deployment *deployment;
    const struct nm_alloc *alloc;

    endpoint_keep(call, job);
    statuses_fill_job(call, job, statuses_job);
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL) {
        endpoint_set_index(call, alloc->modify_index);
        if (alloc->job && alloc->job->create_index != job->create_index)
            continue;
        nm_list_push(call->arena, &statuses_job->allocs,
                     statuses_make_alloc(call, alloc));
    }
    deployment = store_latest_deployment(endpoint_store(call), job->namespace, job->id);
    if (deployment) {
        statuses_job->latest_deployment = statuses_make_deployment(call, deployment);
        endpoint_set_index(call, deployment->modify_index);
    }
    endpoint_set_index(call, job->modify_index);
    return statuses_job;
}

static bool statuses_request_has_job(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_job_statuses_request *in = call->req;

    for (uint32_t i = 0; i < in->jobs.n; i++) {
        const struct nm_job_namespaced_id *id = in->jobs.v[i];
        const char *ns = nm_empty(id->namespace) ? "default" : id->namespace;

        if (nm_streq(id->id, job->id) && nm_streq(ns, job->namespace))
            return true;
    }
    return false;
}

static bool statuses_job_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_job_statuses_request *in = page->call->req;
    const struct nm_job *job = row;

    if (in->jobs.n)
        return statuses_request_has_job(page->call, job);
    /* This list ignores the prefix, as in Nomad. */
    return endpoint_ns_is_listed(page->call, job->namespace) &&
           (in->include_children || nm_empty(job->parent_id));
}

static void statuses_add_job(struct endpoint_page *page, const void *row)
{
    struct nm_job_statuses_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->jobs, statuses_make_job(page->call, row));
}

/* Lists jobs by the time of their last change, the newest first unless the request
 * reverses the order. */
static int statuses_run(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_job_statuses_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_jobs_by_modify(endpoint_store(call)),
        .schema = &nm_job_schema,
        .keep = statuses_job_is_listed,
        .add = statuses_add_job,
        .bad_filter_http = 500,
        .newest_first = true,
    };

    response->jobs = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    return endpoint_page_run(&page, error);
}

static void statuses_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_JOBS);
    store_watch_table(watch, STORE_ALLOCS);
    store_watch_table(watch, STORE_DEPLOYMENTS);
}

static void job_statuses(struct endpoint_call *call)
{
    struct nm_job_statuses_response *response = call->resp;

    endpoint_read(call, &response->meta, statuses_watch, statuses_run);
}

void rpc_job_scale_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_job_scale, job_scale },
        { RPC_job_scale_status, job_scale_status },
        { RPC_job_statuses, job_statuses },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

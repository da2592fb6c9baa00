/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Job.Plan and Job.Validate: preview a registration without changing the state.
 *
 * Plan runs the scheduler on the current state as if the job had been registered. The
 * answer has the differences between the jobs, the changes per group, and the allocations
 * that could not be placed. */
#include "acl/acl.h"
#include "endpoints/job/rollout.h"
#include "jobspec/jobspec.h"
#include "model/job_refusal.h"

/* ---- annotations: effects of a difference ------------------------------------------ */

static const struct {
    size_t offset;
    const char *name;
} update_kinds[] = {
    { offsetof(struct nm_desired_updates, ignore), "ignore" },
    { offsetof(struct nm_desired_updates, place), "create" },
    { offsetof(struct nm_desired_updates, migrate), "migrate" },
    { offsetof(struct nm_desired_updates, stop), "destroy" },
    { offsetof(struct nm_desired_updates, canary), "canary" },
    { offsetof(struct nm_desired_updates, in_place_update), "in-place update" },
    { offsetof(struct nm_desired_updates, destructive_update), "create/destroy update" },
    { offsetof(struct nm_desired_updates, disconnect), "disconnect" },
    { offsetof(struct nm_desired_updates, reconnect), "reconnect" },
    { offsetof(struct nm_desired_updates, reschedule_now), "reschedule now" },
    { offsetof(struct nm_desired_updates, reschedule_later), "reschedule later" },
};

static void group_diff_add_updates(struct nm_arena *arena,
                                   struct nm_task_group_diff *diff,
                                   const struct nm_desired_updates *updates)
{
    if (updates &&
        !diff->updates.k) /* a group without changes is encoded as {} instead of null */
        diff->updates.k = NM_GET(arena, const char *);
    for (size_t i = 0; updates && i < NM_COUNT(update_kinds); i++) {
        uint64_t n = *(const uint64_t *)((const char *)updates + update_kinds[i].offset);

        if (n)
            nm_int_map_put(arena, &diff->updates, update_kinds[i].name, (int64_t)n);
    }
}

static void group_diff_annotate_count(struct nm_arena *arena,
                                      struct nm_task_group_diff *diff)
{
    for (uint32_t i = 0; i < diff->fields.n; i++) {
        struct nm_field_diff *field_diff = diff->fields.v[i];
        int64_t old = 0, now = 0;

        if (!nm_streq(field_diff->name, "Count"))
            continue;
        (void)nm_parse_i64(field_diff->old, &old); /* "" counts as 0 */
        (void)nm_parse_i64(field_diff->new, &now);
        if (old != now)
            nm_strings_push(arena, &field_diff->annotations,
                            old < now ? "forces create" : "forces destroy");
        return;
    }
}

/* Returns whether a change of the task needs new allocations. Only its kill timeout,
 * services, constraints and affinities can change in place. */
static bool task_diff_needs_replacement(const struct nm_task_diff *diff)
{
    for (uint32_t i = 0; i < diff->fields.n; i++) {
        const struct nm_field_diff *field_diff = diff->fields.v[i];

        if (!nm_streq(field_diff->name, "KillTimeout") &&
            !nm_streq(field_diff->type, "None"))
            return true;
    }
    for (uint32_t i = 0; i < diff->objects.n; i++) {
        const struct nm_object_diff *object_diff = diff->objects.v[i];

        if (!nm_streq(object_diff->name, "Service") &&
            !nm_streq(object_diff->name, "Constraint") &&
            !nm_streq(object_diff->name, "Affinity") &&
            !nm_streq(object_diff->type, "None"))
            return true;
    }
    return false;
}

static const char *task_diff_get_annotation(const struct nm_task_diff *diff,
                                            const struct nm_task_group_diff *group_diff)
{
    if (nm_streq(diff->type, "None"))
        return NULL;
    if (nm_streq(group_diff->type, "Added") || nm_streq(group_diff->type, "Deleted")) {
        if (nm_streq(diff->type, "Added"))
            return "forces create";
        if (nm_streq(diff->type, "Deleted"))
            return "forces destroy";
    }
    return task_diff_needs_replacement(diff) ? "forces create/destroy update"
                                             : "forces in-place update";
}

#define NOTES_PART 128u /* groups to annotate between two pauses */

static void job_diff_annotate(struct nm_arena *arena, struct nm_job_diff *diff,
                              const struct nm_plan_annotations *plan,
                              const struct sched_pace *pace)
{
    for (uint32_t i = 0; i < diff->task_groups.n; i++) {
        struct nm_task_group_diff *group_diff = diff->task_groups.v[i];

        if (plan)
            group_diff_add_updates(
                arena, group_diff,
                nm_dict_get(&plan->desired_tg_updates, group_diff->name));
        group_diff_annotate_count(arena, group_diff);
        for (uint32_t t = 0; t < group_diff->tasks.n; t++) {
            struct nm_task_diff *task = group_diff->tasks.v[t];
            const char *note = task_diff_get_annotation(task, group_diff);

            if (note)
                nm_strings_push(arena, &task->annotations, note);
        }
        if (i % NOTES_PART == NOTES_PART - 1 && !pace->pause(pace->arg))
            return;
    }
}

/* ---- Plan -------------------------------------------------------------------------- */

void job_set_next_version(struct nm_job *job, const struct nm_job *old)
{
    job->create_index = old->create_index;
    job->version = old->version + 1;
    job->adjustments = jobspec_count_adjustments(job, old);
    jobspec_record_group_stops(job, old);
    job->modify_index = job->job_modify_index = old->job_modify_index + 1;
    job->status = old->status;
}

/* Returns the job as it would be stored. If nothing changes, returns the stored job. */
static const struct nm_job *plan_make_registered_job(struct nm_job *job,
                                                     const struct nm_job *old, bool same)
{
    if (!old) {
        job->create_index = job->modify_index = job->job_modify_index = 1;
        return job;
    }
    if (same)
        return old;
    job_set_next_version(job, old);
    return job;
}

static void evals_set_times(struct endpoint_call *call, nm_list *evals)
{
    for (uint32_t i = 0; i < evals->n; i++) {
        struct nm_eval *eval = evals->v[i];

        eval->create_time = eval->modify_time = endpoint_now(call);
        eval->snapshot_index = 0; /* the plan belongs to no stored state */
    }
}

/* Lists the allocations that the plan preempts. An allocation that the caller cannot read
 * gets an empty entry, so that the caller learns only the number of such allocations. */
static void plan_add_preempted_allocs(struct endpoint_call *call,
                                      const struct nm_plan *plan)
{
    for (uint32_t i = 0; i < plan->node_preemptions.n; i++) {
        const nm_list *l = &plan->node_preemptions.v[i];
        nm_list *stubs = &plan->annotations->preempted_allocs;

        for (uint32_t k = 0; k < l->n; k++) {
            const struct nm_alloc *alloc =
                store_alloc(endpoint_store(call), NM_AT(nm_alloc, *l, k)->id);

            if (alloc && endpoint_may(call, alloc->namespace, ACL_BIT(ACL_NS_READ_JOB)))
                nm_list_push(call->arena, stubs,
                             endpoint_alloc_stub(call, alloc, false, true));
            else if (alloc)
                nm_list_push(call->arena, stubs, NM_NEW(call->arena, nm_alloc_list_stub));
        }
    }
}

/* A plan in progress. A worker thread compares the jobs, which can take longer than a
 * loop iteration for large ones. Then the scheduler runs. */
struct plan_request {
    struct nm_work work;
    struct fiber_task task;
    struct endpoint_call *call; /* this struct is allocated in the call's arena `arena` */
    struct nm_arena *arena, *worker_arena;
    const struct nm_job *old, *planned; /* planned: the job as it would be stored */
    struct nm_job *job;
    bool same, diffs; /* diffs: the caller requests the differences */
    struct nm_job_diff *diff;
    struct sched_output out;
    struct nm_error e;
};

int job_schedule_dry(struct endpoint_call *call, const struct nm_job *job,
                     uint64_t modify_index, const struct sched_pace *pace,
                     struct nm_arena *arena, struct sched_output *ret,
                     struct nm_error *reterr)
{
    struct nm_eval *eval =
        endpoint_new_eval(call, job->namespace, job->type, job->priority, "job-register",
                          job->id, modify_index);
    struct sched_input in = { .eval = eval,
                              .now_ns = endpoint_now(call),
                              .rng = server_rng(call->server),
                              .config = store_scheduler_config(endpoint_store(call)),
                              .region = server_region(call->server),
                              .annotate = true,
                              .job = job,
                              .pace = pace };

    eval->annotate_plan = true;
    return sched_process(server_sched(call->server), &in, arena, ret, reterr);
}

static void plan_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct plan_request *request = NM_CONTAINER(task, struct plan_request, task);
    struct endpoint_call *call = request->call;
    const struct nm_job *job = request->planned;
    /* Job modify index after the change; 0 for new and unchanged jobs. */
    uint64_t of =
        request->old && request->planned != request->old ? job->job_modify_index : 0;

    if (call->answered || job_schedule_dry(call, job, of, pace, call->arena,
                                           &request->out, &request->e) < 0)
        return;
    if (request->diff)
        job_diff_annotate(call->arena, request->diff,
                          request->out.plan ? request->out.plan->annotations : NULL,
                          pace);
}

static void plan_fill_response(struct plan_request *request)
{
    struct endpoint_call *call = request->call;
    const struct nm_job_plan_request *in = call->req;
    struct nm_job_plan_response *response = call->resp;

    job_warn_of_stops(call, request->job, &request->out);
    job_warn_of_ports(call, request->job, &request->out);
    response->warnings = job_format_warnings(call->arena, &call->job_admission->warnings);
    if (request->out.plan)
        plan_add_preempted_allocs(call, request->out.plan);
    response->annotations = request->out.plan ? request->out.plan->annotations : NULL;
    response->failed_tg_allocs = request->out.eval->failed_tg_allocs;
    response->created_evals = request->out.evals;
    evals_set_times(call, &response->created_evals);
    response->diff = request->diff;
    if (in->diff &&
        !request->diff) { /* omitted; Nomad's command line requires an object */
        response->diff = NM_NEW(call->arena, nm_job_diff);
        response->diff->id = request->job->id;
        response->diff->type = request->same ? "None" : "Edited";
    }
    response->order = request->out.order;
    if (jobspec_max_running(request->job)) {
        response->order =
            response->order ? response->order : NM_NEW(call->arena, nm_job_order);
        response->order->queue =
            queue_describe(endpoint_store(call), request->job, call->arena);
    }
    job_order_hide_nodes(call, response->order);
    if (request->job->periodic)
        response->next_periodic_launch =
            jobspec_periodic_next(request->job, endpoint_now(call));
}

static void plan_on_scheduled(struct fiber_task *task)
{
    struct plan_request *request = NM_CONTAINER(task, struct plan_request, task);
    struct nm_arena *arena = request->arena; /* `request` is allocated in it */

    if (request->call->answered) { /* the server has stopped meanwhile */
        nm_arena_unref(arena);
        return;
    }
    if (request->e.code) {
        endpoint_fail(request->call, &request->e);
    } else {
        plan_fill_response(request);
        endpoint_reply(request->call);
    }
    nm_arena_unref(arena);
}

static void plan_queue_scheduling(struct plan_request *request)
{
    request->planned =
        plan_make_registered_job(request->job, request->old, request->same);
    request->task = (struct fiber_task){ .run = plan_run_scheduler,
                                         .done = plan_on_scheduled,
                                         .namespace = request->job->namespace };
    if (fiber_queue_run(server_fiber_queue(request->call->server), &request->task))
        plan_on_scheduled(&request->task);
}

static void plan_compare_jobs(void *arg)
{
    struct plan_request *request = arg;

    request->same = request->old && !jobspec_spec_changed(request->old, request->job);
    if (request->diffs)
        request->diff =
            jobspec_diff_make(request->old, request->same ? request->old : request->job,
                              true, request->worker_arena);
}

static void plan_on_compared(void *arg)
{
    struct plan_request *request = arg;

    nm_arena_keep(request->arena, request->worker_arena);
    nm_arena_unref(request->worker_arena);
    if (request->call->answered) /* the server has stopped meanwhile */
        nm_arena_unref(request->arena);
    else
        plan_queue_scheduling(request);
}

static int plan_prepare_job(struct endpoint_call *call, struct nm_job *job,
                            struct nm_error *error)
{
    return job_prepare_update(call, NM_NEW(call->arena, nm_job_register_request), job,
                              error);
}

static void plan_on_checked(struct endpoint_call *call)
{
    const struct nm_job_plan_request *in = call->req;
    struct nm_job_plan_response *response = call->resp;
    struct nm_job *job = call->job_admission->result.job;
    const struct nm_job *old =
        endpoint_keep(call, store_job(endpoint_store(call), job->namespace, job->id));
    const uint64_t readers = ACL_BIT(ACL_NS_READ_JOB) | ACL_BIT(ACL_NS_SUBMIT_JOB);
    bool diffs = in->diff;
    struct nm_error refusal = { 0 };
    struct plan_request *request;

    /* Nomad shows the differences of such an update, so this is not an error. */
    if (job_check_update(old, job, &refusal) < 0)
        nm_strings_push(
            call->arena, &call->job_admission->warnings,
            nm_arena_printf(call->arena, NM_REFUSAL_OF_REGISTRATION "%s", refusal.what));
    if (diffs && old && !endpoint_may(call, job->namespace, readers)) {
        diffs = false;
        nm_strings_push(call->arena, &call->job_admission->warnings,
                        "the plan omits the differences, because they show the "
                        "registered job; use a token with the capability read-job");
    }
    if (old)
        response->job_modify_index = response->meta.index = old->job_modify_index;
    request = NM_GET(call->arena, struct plan_request);
    *request = (struct plan_request){
        .call = call, .arena = nm_arena_ref(call->arena), .old = old, .job = job
    };
    request->diffs = diffs;
    if (!diffs && !job_is_large(job)) {
        plan_compare_jobs(request);
        plan_queue_scheduling(request);
        return;
    }
    request->worker_arena = nm_arena_new();
    request->work = (struct nm_work){ .run = plan_compare_jobs,
                                      .done = plan_on_compared,
                                      .arg = request };
    server_env(call->server)->work(server_env(call->server), &request->work);
}

static void plan_check_ports(struct endpoint_call *call)
{
    job_check_ports(call, call->job_admission->result.job, plan_on_checked);
}

static void plan_on_admitted(struct endpoint_call *call)
{
    job_check_drivers(call, call->job_admission->result.job, plan_check_ports);
}

void job_plan(struct endpoint_call *call)
{
    const struct nm_job_plan_request *in = call->req;
    struct job_admission *admission;

    if (job_forward_to_its_region(call, in->job))
        return;
    if (!in->job) {
        endpoint_fail_http(call, 0, "Job required for plan");
        return;
    }
    admission = NM_GET(call->arena, struct job_admission);
    admission->is_regional_copy = job_is_regional_copy(call, in->job);
    if (admission->is_regional_copy && !job_check_regional_copy(call, in->job))
        return;
    admission->examines_takeover = admission->is_regional_copy;
    admission->prepare = plan_prepare_job;
    admission->done = plan_on_admitted;
    admission->request.dry_run = true;
    job_admit(call, in->job, admission);
}

/* ---- Validate ---------------------------------------------------------------------- */

static void validate_on_checked(struct endpoint_call *call)
{
    struct nm_job_validate_response *response = call->resp;
    struct job_checked *result = call->state;

    if (result->e.code) {
        endpoint_fail(call, &result->e);
        return;
    }
    response->driver_config_validated = true;
    response->validation_errors = result->errors;
    if (result->errors.n)
        response->error = nm_multierror(call->arena, &result->errors);
    response->warnings = job_format_warnings(call->arena, &result->warnings);
    endpoint_reply(call);
}

void job_validate(struct endpoint_call *call)
{
    const struct nm_job_validate_request *in = call->req;

    if (!in->job) {
        endpoint_fail_http(call, 400, "Job must be specified");
        return;
    }
    call->state = NM_GET(call->arena, struct job_checked);
    if (job_validate_start(call, in->job, call->state, validate_on_checked))
        validate_on_checked(call);
}

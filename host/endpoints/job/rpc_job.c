/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Job.Register, Deregister, BatchDeregister and Evaluate
 * (docs/internals/servers.md, "Ownership of fields", "Evaluations").
 *
 *   Register  admit the job and compare it with the stored one
 *             changed:   one log entry with the job and its evaluation
 *             unchanged: one log entry with the evaluation, which also reschedules
 *                        failed allocations with no attempts left
 *
 * Periodic and parameterized jobs have no evaluations; only the jobs created from them
 * do. */
#include "base/memory/hash.h"
#include "endpoints/access/author.h"
#include "endpoints/job/rollout.h"
#include "jobspec/jobspec.h"

/* ---- Register ---------------------------------------------------------------------- */

struct job_registration {
    struct nm_job_register_response *resp;
    struct nm_eval *eval;             /* NULL: no evaluation is needed */
    const struct nm_rollout *rollout; /* set if other regions get the job, too */
    int64_t until;
    const struct nm_job_register_request *in;
    struct job_admission admission;
    struct nm_job_register_request *req; /* the request that is proposed */
    const struct nm_job *old;            /* the stored job, or NULL */
    bool same;                           /* the job is unchanged */
    size_t step;                         /* index of the next of `register_steps` */
};

/* how long an answer waits until the other regions have the job */
#define OTHERS_TIME (10 * NM_SECOND)
#define NO_JOB "missing job for registration"

/* Answers the call when all regions have the job, or with a warning when the time is up.
 */
static void registration_wait_for_regions(void *arg)
{
    struct endpoint_call *call = arg;
    struct job_registration *registration = call->state;
    const char *missing =
        rollout_describe_missing(call->server, registration->rollout->namespace,
                                 registration->rollout->job_id, call->arena);

    if (*missing && env_mono(server_env(call->server)) < registration->until) {
        endpoint_wait_until_ready(call, registration->until,
                                  registration_wait_for_regions);
        return;
    }
    if (*missing)
        registration->resp->warnings =
            nm_arena_printf(call->arena, "%s%s%s", registration->resp->warnings,
                            *registration->resp->warnings ? "\n" : "", missing);
    endpoint_reply(call);
}

static void registration_on_job_applied(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res)
{
    struct job_registration *registration = call->state;

    (void)res;
    registration->resp->job_modify_index = registration->resp->meta.index = index;
    if (registration->eval)
        registration->resp->eval_create_index = index;
    registration->until = env_mono(server_env(call->server)) + OTHERS_TIME;
    if (registration->rollout && call->rpc->method->id != RPC_rollout_register)
        registration_wait_for_regions(call);
    else
        endpoint_reply(call);
}

static void registration_on_eval_applied(struct endpoint_call *call, uint64_t index,
                                         const struct fsm_result *res)
{
    struct job_registration *registration = call->state;

    (void)res;
    registration->resp->eval_create_index = registration->resp->meta.index = index;
    endpoint_reply(call);
}

int job_check_modify_index(const struct nm_job *old, uint64_t expected,
                           struct nm_error *error)
{
    if (!old && expected)
        return nm_fail(error, NM_EVALIDATION,
                       "Enforcing job modify index %llu: job does not exist",
                       (unsigned long long)expected);
    if (old && !expected)
        return nm_fail(error, NM_EVALIDATION,
                       "Enforcing job modify index 0: job already exists");
    if (old && expected != old->job_modify_index)
        return nm_fail(error, NM_EVALIDATION,
                       "Enforcing job modify index %llu: job exists with conflicting job "
                       "modify index: %llu",
                       (unsigned long long)expected,
                       (unsigned long long)old->job_modify_index);
    return 0;
}

/* Returns a shallow copy of the job without the proxy tasks of the own mesh. */
static const struct nm_job *job_without_proxies(const struct nm_job *job,
                                                struct nm_arena *arena)
{
    struct nm_job *copy = NM_SHALLOW(arena, nm_job, job);

    copy->task_groups = (nm_list){ 0 };
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *stored = job->task_groups.v[i];
        struct nm_task_group *group = NM_SHALLOW(arena, nm_task_group, stored);

        group->tasks = (nm_list){ 0 };
        for (uint32_t k = 0; k < stored->tasks.n; k++)
            if (!jobspec_task_find_mesh_service(stored, stored->tasks.v[k]))
                nm_list_push(arena, &group->tasks, stored->tasks.v[k]);
        nm_list_push(arena, &copy->task_groups, group);
    }
    return copy;
}

/* Adds each setting of the object that Nomad does not have to the set `fields`. */
static void extensions_collect(const struct nomad_schema *schema, const void *object,
                               nm_list *fields, struct nm_arena *arena)
{
    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const void *member = NM_CAT_OFFSET(object, field);
        uint32_t flags = nm_row_flags(schema, i), at = 0;

        if (flags & NM_C_ADDED && !(flags & NM_C_SERVER)) {
            if (nm_is_zero(field, member) && !(flags & NM_C_PTR && nm_has_bit(object, i)))
                continue;
            while (at < fields->n && fields->v[at] != field)
                at++;
            if (at == fields->n)
                nm_list_push(arena, fields, (void *)(uintptr_t)field);
        } else if (field->kind == NOMAD_BLOCK) {
            extensions_collect(field->sub, *(void *const *)member, fields, arena);
        } else if (field->kind == NOMAD_BLOCKS) {
            const nm_list *list = member;

            for (uint32_t k = 0; k < list->n; k++)
                extensions_collect(field->sub, list->v[k], fields, arena);
        }
    }
}

/* Fails the call if its client would erase settings because it does not know them. `job`
 * is the admitted job, because the patch of a policy can add such settings. */
static bool registration_check_extensions(struct endpoint_call *call,
                                          const struct nm_job_register_request *in,
                                          const struct nm_job *job)
{
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);
    nm_list fields = { 0 };
    uint32_t kept_count;

    if (!in->omits_extensions || !nm_find_extension(&nm_job_schema, old, false))
        return true;
    /* The servers add the proxies and their certificates to each version. */
    extensions_collect(&nm_job_schema, job_without_proxies(job, call->arena), &fields,
                       call->arena);
    kept_count = fields.n;
    extensions_collect(&nm_job_schema, job_without_proxies(old, call->arena), &fields,
                       call->arena);
    if (fields.n == kept_count)
        return true;
    endpoint_fail_http(
        call, 400,
        "the request would erase the setting %s of the job, which clients for HashiCorp "
        "Nomad do not know: use the command line of this cluster, or send "
        "\"AllOrNothing\": false in the job to confirm the removal",
        ((const struct nomad_field *)fields.v[kept_count])->api);
    return false;
}

static struct nm_task *group_find_task(const struct nm_task_group *group,
                                       const char *name)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        struct nm_task *task = group->tasks.v[i];

        if (nm_streq(task->name, name))
            return task;
    }
    return NULL;
}

static void group_keep_resources(struct endpoint_call *call, struct nm_task_group *group,
                                 const struct nm_task_group *old)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        struct nm_task *task = group->tasks.v[i];
        const struct nm_task *was = group_find_task(old, task->name);
        const struct nm_resources *submitted = task->resources;

        if (!was || !was->resources)
            continue;
        task->resources = NM_COPY(call->arena, nm_resources, was->resources);
        /* The validation has compared the submitted ports with those of the group. */
        task->resources->networks = submitted ? submitted->networks : (nm_list){ 0 };
    }
}

/* Copies the group counts and the task resources from the stored job, if the request sets
 * preserve_counts or preserve_resources respectively. */
static void job_keep_scaled_values(struct endpoint_call *call,
                                   const struct nm_job_register_request *in,
                                   struct nm_job *job, const struct nm_job *old)
{
    struct nm_places had = { 0 };

    if (!old || (!in->preserve_counts && !in->preserve_resources))
        return;
    for (uint32_t i = 0; i < old->task_groups.n; i++)
        nm_places_put(&had, NM_AT(nm_task_group, old->task_groups, i)->name, i);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];
        uint32_t at = nm_places_get(&had, group->name);
        const struct nm_task_group *was =
            at == NM_NOWHERE ? NULL : old->task_groups.v[at];

        if (was && in->preserve_counts)
            group->count = was->count;
        if (was && in->preserve_resources)
            group_keep_resources(call, group, was);
    }
    nm_places_done(&had);
}

/* Evaluates an unchanged job, and reschedules failed allocations that would not be
 * rescheduled automatically: users register a job again to make it run. (Nomad only
 * evaluates the job, so in Nomad the job stays dead.) */
static void registration_evaluate_unchanged(struct endpoint_call *call,
                                            const struct nm_job *old)
{
    struct job_registration *registration = call->state;

    registration->resp->job_modify_index = old->job_modify_index;
    if (registration->eval)
        job_reschedule_failed(call, old, false, registration->eval,
                              registration_on_eval_applied);
    else
        endpoint_reply(call);
}

int job_prepare_update(struct endpoint_call *call,
                       const struct nm_job_register_request *in, struct nm_job *job,
                       struct nm_error *error)
{
    const struct nm_job *old =
        endpoint_keep(call, store_job(endpoint_store(call), job->namespace, job->id));
    int r =
        in->enforce_index ? job_check_modify_index(old, in->job_modify_index, error) : 0;

    if (r == 0 && call->rpc->method->id != RPC_job_plan) /* A plan only warns. */
        r = job_check_update(old, job, error);
    if (r == 0)
        r = server_check_record_limits(call->server, FSM_job_register,
                                       &(struct nm_job_register_request){ .job = job },
                                       error);
    if (r < 0)
        return r;
    /* The policies have seen these values, and a second copy would undo their patch. */
    if (!call->job_admission->is_patched)
        job_keep_scaled_values(call, in, job, old);
    /* check again: the counts may now come from the stored job */
    r = jobspec_check_count(job, server_get_options(call->server)->admission, error);
    if (r < 0)
        return r;
    job_set_scaling_policy_ids(call, job, old);
    job_keep_template_versions(job, old);
    job->submit_time = endpoint_now(call);
    job_set_author(call, job, in->job);
    return 0;
}

bool job_has_unproven_data(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_job *stable = job_find_rollback_version(call, job, NULL);

    return stable ? jobspec_get_last_rollout(job) > jobspec_get_last_rollout(stable)
                  : jobspec_rolls_out_data(job);
}

bool job_has_failed_update(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(endpoint_store(call), job->namespace, job->id);

    return deployment && deployment->job_version == job->version &&
           deployment->job_create_index == job->create_index &&
           nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED) &&
           !job_has_unproven_data(call, job);
}

static void preview_on_compared(struct endpoint_call *call)
{
    struct job_trial *trial = call->state;

    trial->changes = !trial->same;
    call->state = trial->state;
    trial->done(call, trial);
}

static int preview_prepare_job(struct endpoint_call *call, struct nm_job *job,
                               struct nm_error *error)
{
    const struct job_trial *trial = call->state;

    return job_prepare_update(call, trial->in, job, error);
}

static void preview_on_admitted(struct endpoint_call *call)
{
    struct job_trial *trial = call->state;
    const struct nm_job *job = trial->admission.result.job;
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);

    if (!registration_check_extensions(call, trial->in, job))
        return;
    trial->version = old ? old->version + 1 : 0;
    trial->has_failed = old && job_has_failed_update(call, old);
    if (job_compare_start(call, old, job, &trial->same, preview_on_compared))
        preview_on_compared(call);
}

void job_preview_registration(struct endpoint_call *call,
                              const struct nm_job_register_request *in,
                              void (*done)(struct endpoint_call *call,
                                           const struct job_trial *trial))
{
    struct job_trial *trial = NM_GET(call->arena, struct job_trial);

    if (!in->job) {
        endpoint_fail_http(call, 0, NO_JOB);
        return;
    }
    trial->in = in;
    trial->done = done;
    trial->state = call->state;
    trial->admission.prepare = preview_prepare_job;
    trial->admission.done = preview_on_admitted;
    trial->admission.request.dry_run = true;
    trial->admission.examines_takeover =
        in->preserve_counts ||
        store_job_failover(endpoint_store(call), endpoint_ns(call), nm_s(in->job->id));
    call->state = trial;
    job_admit(call, in->job, &trial->admission);
}

void job_register(struct endpoint_call *call, const struct nm_job_register_request *in)
{
    if (in->job && jobspec_is_multiregion(in->job))
        job_register_in_all_regions(call, in);
    else
        job_register_in_region(call, in, NULL);
}

static void registration_propose_job(struct endpoint_call *call, enum fsm_command cmd,
                                     const void *req, const struct nm_job *job)
{
    if (job_is_large(job))
        endpoint_propose_large(call, cmd, req, registration_on_job_applied);
    else
        endpoint_propose(call, cmd, req, registration_on_job_applied);
}

static void registration_propose_rollout(struct endpoint_call *call,
                                         struct nm_job_register_request *req,
                                         const struct nm_rollout *rollout)
{
    struct nm_rollout_register_request *all =
        NM_NEW(call->arena, nm_rollout_register_request);

    all->rollout = (struct nm_rollout *)(uintptr_t)rollout;
    all->request = req;
    registration_propose_job(call, FSM_job_rollout, all, req->job);
}

static int registration_prepare_job(struct endpoint_call *call, struct nm_job *job,
                                    struct nm_error *error)
{
    const struct job_registration *registration = call->state;

    return job_prepare_update(call, registration->in, job, error);
}

static void registration_continue(struct endpoint_call *call);

static bool registration_admit(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;

    registration->admission.prepare = registration_prepare_job;
    registration->admission.done = registration_continue;
    job_admit(call, registration->in->job, &registration->admission);
    return false;
}

static bool registration_build_request(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;
    const struct nm_job_register_request *in = registration->in;
    struct nm_job *job = registration->admission.result.job;

    if (!registration_check_extensions(call, in, job) ||
        !job_check_registration_enabled(call))
        return false;
    registration->req = NM_NEW(call->arena, nm_job_register_request);
    registration->req->job = job;
    registration->req->submission =
        job_copy_submission(call, in->submission, &registration->admission.warnings);
    if (job_has_allocations_of_its_own(job)) {
        registration->eval =
            endpoint_new_eval(call, job->namespace, job->type,
                              in->eval_priority > 0 ? in->eval_priority : job->priority,
                              "job-register", job->id, 0);
        registration->resp->eval_id = registration->eval->id;
    }
    return true;
}

/* Nodes download images for this check, so it follows all checks of the caller. */
static bool registration_ask_nodes(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;

    job_check_drivers(call, registration->req->job, registration_continue);
    return false;
}

static bool registration_write_gateways(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;

    return job_write_gateways(call, registration->req->job, registration_continue);
}

static bool registration_compare(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;
    struct nm_job *job = registration->req->job;

    registration->old =
        endpoint_keep(call, store_job(endpoint_store(call), job->namespace, job->id));
    return registration->rollout ||
           job_compare_start(call, registration->old, job, &registration->same,
                             registration_continue);
}

static bool registration_clear_stability(struct endpoint_call *call)
{
    job_clear_refused_versions(call, registration_continue);
    return false;
}

static bool registration_propose(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;
    enum server_growth growth =
        registration->old ? SERVER_GROWTH_UPDATE : SERVER_GROWTH_NEW;
    struct nm_error error = { 0 };

    registration->resp->warnings =
        job_format_warnings(call->arena, &registration->admission.warnings);
    /* Other requests can have used the space since the admission. */
    if (server_check_namespace_size(call->server, registration->req->job->namespace,
                                    growth, &error) < 0) {
        endpoint_fail(call, &error);
        return false;
    }
    if (registration->same &&
        !(call->reverted_version && job_has_failed_update(call, registration->old))) {
        registration_evaluate_unchanged(call, registration->old);
        return false;
    }
    registration->req->eval = registration->eval;
    if (registration->rollout) {
        registration_propose_rollout(call, registration->req, registration->rollout);
        return false;
    }
    registration->req->enforce_index = registration->in->enforce_index;
    registration->req->job_modify_index = registration->in->job_modify_index;
    registration_propose_job(call, FSM_job_register, registration->req,
                             registration->req->job);
    return false;
}

/* A step returns true if the next step can run now. Otherwise, it answers the call or
 * arranges a call of registration_continue(). */
static bool (*const register_steps[])(struct endpoint_call *call) = {
    registration_admit,          registration_build_request, registration_ask_nodes,
    registration_write_gateways, registration_compare,       registration_clear_stability,
    registration_propose,
};

static void registration_continue(struct endpoint_call *call)
{
    struct job_registration *registration = call->state;

    while (registration->step < NM_COUNT(register_steps))
        if (!register_steps[registration->step++](call))
            return;
}

enum registration_source { SOURCE_JOB_FILE, SOURCE_REGIONAL_COPY, SOURCE_STORED_VERSION };

static void registration_start(struct endpoint_call *call,
                               const struct nm_job_register_request *in,
                               const struct nm_rollout *rollout,
                               enum registration_source source)
{
    struct job_registration *registration = call->state =
        NM_GET(call->arena, struct job_registration);

    registration->resp = call->resp;
    registration->rollout = rollout;
    registration->in = in;
    registration->admission.is_stored_version = source == SOURCE_STORED_VERSION;
    registration->admission.is_regional_copy = source == SOURCE_REGIONAL_COPY;
    /* No other region examines such a job. */
    registration->admission.examines_takeover = source != SOURCE_JOB_FILE;
    registration->admission.request.from_region =
        call->rpc->method->id == RPC_rollout_register;
    registration->admission.request.override = in->policy_override;
    if (in->job)
        registration_continue(call);
    else
        endpoint_fail_http(call, 0, NO_JOB);
}

void job_register_in_region(struct endpoint_call *call,
                            const struct nm_job_register_request *in,
                            const struct nm_rollout *rollout)
{
    registration_start(call, in, rollout, SOURCE_JOB_FILE);
}

void job_register_stored_version(struct endpoint_call *call,
                                 const struct nm_job_register_request *in)
{
    registration_start(call, in, NULL, SOURCE_STORED_VERSION);
}

static void job_register_from_request(struct endpoint_call *call)
{
    const struct nm_job_register_request *in = call->req;

    if (job_forward_to_its_region(call, in->job) ||
        !job_check_eval_priority(call, in->eval_priority))
        return;
    if (!job_is_regional_copy(call, in->job)) {
        job_register(call, in);
        return;
    }
    if (job_check_regional_copy(call, in->job))
        registration_start(call, in, NULL, SOURCE_REGIONAL_COPY);
}

/* ---- Deregister -------------------------------------------------------------------- */

static void job_on_deregistered(struct endpoint_call *call, uint64_t index,
                                const struct fsm_result *res)
{
    struct nm_job_deregister_response *response = call->resp;

    (void)res;
    response->job_modify_index = response->eval_create_index = response->meta.index =
        index;
    if (call->rpc->method->id != RPC_job_deregister || !job_stop_fail_if_incomplete(call))
        endpoint_reply(call);
}

/* Returns true for a repeated stop of a dead job in a full namespace. This stop would
 * only add a version and an evaluation. */
static bool deregister_only_adds_data(const struct endpoint_call *call,
                                      const struct nm_job *job)
{
    const struct nm_job_deregister_request *in = call->req;

    return job->stop && !in->purge && nm_state_is(job->status, NM_JOB_DEAD) &&
           server_check_namespace_size(call->server, job->namespace, SERVER_GROWTH_UPDATE,
                                       NM_UNREAD) < 0;
}

static void job_deregister_in_region(struct endpoint_call *call)
{
    const struct nm_job_deregister_request *in = call->req;
    struct nm_job_deregister_response *response = call->resp;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct nm_job_deregister_request *req;

    if (nm_empty(in->job_id)) {
        endpoint_fail_http(call, 0, "missing job ID for deregistering");
        return;
    }
    if (!job_check_eval_priority(call, in->eval_priority))
        return;
    if (!job || deregister_only_adds_data(call, job)) {
        endpoint_reply(call);
        return;
    }
    req = NM_COPY(call->arena, nm_job_deregister_request, in);
    req->opt.namespace = endpoint_ns(call);
    req->submit_time = endpoint_now(call);
    req->eval = NULL;
    if (job_has_allocations_of_its_own(job)) {
        /* The evaluation has the type "service" for all jobs, as in Nomad, because all
         * job types are stopped in the same way. */
        req->eval =
            endpoint_new_eval(call, job->namespace, "service",
                              in->eval_priority > 0 ? in->eval_priority : job->priority,
                              "job-deregister", job->id, 0);
        response->eval_id = req->eval->id;
    }
    job_deregister_in_parts(call, job, req, job_on_deregistered);
}

static void job_deregister(struct endpoint_call *call)
{
    const struct nm_job_deregister_request *in = call->req;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);

    if (in->global && jobspec_is_multiregion(job))
        job_stop_in_other_regions(call, job, job_deregister_in_region);
    else
        job_deregister_in_region(call);
}

/* ---- BatchDeregister --------------------------------------------------------------- */

static void batch_deregister_add_eval(struct endpoint_call *call,
                                      struct nm_job_batch_deregister_request *req,
                                      const char *key)
{
    const char *cut = strchr(key, '/');
    const struct nm_job *job;
    struct nm_eval *eval;
    char *ns;

    if (!cut)
        return;
    ns = nm_arena_strn(call->arena, key, (size_t)(cut - key));
    job = store_job(endpoint_store(call), ns, cut + 1);
    if (job && !job_has_allocations_of_its_own(job))
        return;
    eval = endpoint_new_eval(call, ns, "service", job ? job->priority : 50,
                             "job-deregister", cut + 1, 0);
    nm_list_push(call->arena, &req->evals, eval);
}

/* Returns the job with the key "namespace/id", or NULL. */
static const struct nm_job *batch_deregister_find_job(struct endpoint_call *call,
                                                      const char *key)
{
    const char *cut = strchr(key, '/');

    if (!cut)
        return NULL;
    return store_job(endpoint_store(call),
                     nm_arena_strn(call->arena, key, (size_t)(cut - key)), cut + 1);
}

static void job_batch_deregister(struct endpoint_call *call)
{
    const struct nm_job_batch_deregister_request *in = call->req;
    struct nm_job_batch_deregister_request *req;

    if (in->jobs.n == 0) {
        endpoint_fail_http(call, 0, "given no jobs to deregister");
        return;
    }
    if (in->evals.n) {
        endpoint_fail_http(call, 0, "evaluations should not be populated");
        return;
    }
    req = NM_COPY(call->arena, nm_job_batch_deregister_request, in);
    req->submit_time = endpoint_now(call);
    for (uint32_t i = 0; i < req->jobs.n; i++) {
        const struct nm_job_deregister_options *options = req->jobs.v[i];
        const struct nm_job *job = batch_deregister_find_job(call, req->jobs.k[i]);

        if (job && options && options->purge && job_refuse_unsafe_purge(call, job))
            return;
        batch_deregister_add_eval(call, req, req->jobs.k[i]);
    }
    req->tombstone_time = tombstones_get_time(call->server);
    endpoint_propose(call, FSM_job_batch_deregister, req, job_on_deregistered);
}

/* ---- Evaluate ---------------------------------------------------------------------- */

static void job_evaluate(struct endpoint_call *call)
{
    const struct nm_job_evaluate_request *in = call->req;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct nm_alloc_update_desired_transition_request *only;
    struct job_registration *registration;

    if (nm_empty(in->job_id)) {
        endpoint_fail_http(call, 0, "missing job ID for evaluation");
        return;
    }
    if (!job || !job_has_allocations_of_its_own(job)) {
        endpoint_fail_http(call, 0, "%s",
                           !job                   ? "job not found"
                           : job_is_periodic(job) ? "can't evaluate periodic job"
                                                  : "can't evaluate parameterized job");
        return;
    }
    registration = call->state = NM_GET(call->arena, struct job_registration);
    registration->resp = call->resp;
    registration->eval = endpoint_new_eval(call, job->namespace, job->type, job->priority,
                                           "job-register", job->id, job->modify_index);
    registration->resp->eval_id = registration->eval->id;
    registration->resp->job_modify_index = job->modify_index;
    if (in->eval_options && in->eval_options->force_reschedule) {
        job_reschedule_failed(call, job, true, registration->eval,
                              registration_on_eval_applied);
        return;
    }
    only = NM_NEW(call->arena, nm_alloc_update_desired_transition_request);
    nm_list_push(call->arena, &only->evals, registration->eval);
    endpoint_propose(call, FSM_alloc_desired_transition, only,
                     registration_on_eval_applied);
}

void rpc_job_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_job_register, job_register_from_request },
        { RPC_job_deregister, job_deregister },
        { RPC_job_batch_deregister, job_batch_deregister },
        { RPC_job_evaluate, job_evaluate },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

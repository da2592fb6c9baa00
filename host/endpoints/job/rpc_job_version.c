/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Job.* that list, compare, revert and tag job versions, mark
 * them stable, and return their submitted source (docs/internals/servers.md,
 * "Deployments"). */
#include "endpoints/call_memory.h"
#include "endpoints/job/rollout.h"
#include "endpoints/list_budget.h"
#include "jobspec/jobspec.h"

#define VERSIONS_UNMEASURED_MAX 8

/* ---- GetJobVersions ---------------------------------------------------------------- */

static void job_versions_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_versions_request *in = call->req;

    store_watch_key(watch, STORE_BY_JOB_VERSIONS, endpoint_ns(call), in->job_id);
}

/* Sets *ret to the version with which all others are compared, or to NULL if each is
 * compared with its predecessor. */
static int job_versions_get_base(struct endpoint_call *call,
                                 const struct nm_job_versions_request *in,
                                 const struct nm_job **ret, struct nm_error *error)
{
    *ret = NULL;
    if (!nm_empty(in->diff_tag_name)) {
        *ret = job_find_tagged_version(call, in->job_id, in->diff_tag_name);
        if (!*ret)
            return nm_fail(error, NM_EVALIDATION, "tag \"%s\" not found",
                           in->diff_tag_name);
    } else if (NM_HAS(nm_job_versions_request, in, diff_version)) {
        *ret = store_job_version(endpoint_store(call), endpoint_ns(call), in->job_id,
                                 in->diff_version);
        if (!*ret)
            return nm_fail(error, NM_EVALIDATION, "version %llu not found",
                           (unsigned long long)in->diff_version);
    }
    return 0;
}

/* The differences between versions. A worker thread computes the differences, because a
 * job with thousands of groups would block the event loop for seconds. */
struct version_diffs {
    struct nm_work work;
    struct endpoint_call *call;    /* allocated in `arena` */
    struct nm_arena *arena;        /* memory of the call; contains this struct */
    struct nm_arena *worker_arena; /* used by the worker thread alone */
    const struct nm_job *base;     /* result of job_versions_get_base() */
    const nm_list *versions;       /* the newest first */
    nm_list diffs;
};

static void version_diffs_compute(void *arg)
{
    struct version_diffs *diffs = arg;
    const nm_list *versions = diffs->versions;

    for (uint32_t i = 0; i < versions->n; i++) {
        const struct nm_job *old = diffs->base;

        if (!old && i + 1 < versions->n)
            old = versions->v[i + 1];
        if (old)
            nm_list_push(
                diffs->worker_arena, &diffs->diffs,
                jobspec_diff_make(old, versions->v[i], true, diffs->worker_arena));
    }
}

static void version_diffs_reply(void *arg)
{
    struct version_diffs *diffs = arg;
    struct endpoint_call *call = diffs->call;
    struct nm_arena *arena = diffs->arena; /* contains `diffs` */

    nm_arena_keep(arena, diffs->worker_arena);
    nm_arena_unref(diffs->worker_arena);
    if (!call->answered) { /* already answered if the server has stopped meanwhile */
        ((struct nm_job_get_versions_response *)call->resp)->diffs = diffs->diffs;
        endpoint_reply(call);
    }
    nm_arena_unref(arena);
}

/* Tags keep any number of versions, and each difference can repeat the whole base. */
static bool versions_fit_answer(const nm_list *versions, const struct nm_job *base)
{
    _cleanup_(nm_map_freep) struct nm_map *known = nm_map_new();
    uint64_t bytes = 0;

    if (versions->n <= VERSIONS_UNMEASURED_MAX)
        return true;
    for (uint32_t i = 0; i < versions->n && bytes <= NM_RPC_BODY_MAX; i++)
        bytes += list_budget_measure_job(known, versions->v[i]) +
                 list_budget_measure_job(known, base);
    return bytes <= NM_RPC_BODY_MAX;
}

static void version_diffs_start(void *arg)
{
    struct endpoint_call *call = arg;
    const struct nm_job_get_versions_response *response = call->resp;
    struct version_diffs *diffs = NM_GET(call->arena, struct version_diffs);

    *diffs = (struct version_diffs){ .call = call,
                                     .arena = nm_arena_ref(call->arena),
                                     .worker_arena = nm_arena_new(),
                                     .base = call->state,
                                     .versions = &response->versions };
    diffs->work = (struct nm_work){ .run = version_diffs_compute,
                                    .done = version_diffs_reply,
                                    .arg = diffs };
    server_env(call->server)->work(server_env(call->server), &diffs->work);
}

static void job_versions_finish(struct endpoint_call *call)
{
    const struct nm_job_versions_request *in = call->req;
    const struct nm_job_get_versions_response *response = call->resp;

    if (!versions_fit_answer(&response->versions, call->state)) {
        endpoint_fail_http(call, 400, "the versions exceed %u MiB: remove version tags",
                           NM_RPC_BODY_MAX >> 20);
        return;
    }
    if (!in->diffs || !response->versions.n) {
        endpoint_reply(call);
        return;
    }
    call->watch_fn = NULL; /* A restore must not repeat the query during the wait. */
    if (call_memory_reserve_diffs(call, &response->versions, call->state,
                                  version_diffs_start))
        version_diffs_start(call);
}

static int job_versions_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_versions_request *in = call->req;
    struct nm_job_get_versions_response *response = call->resp;
    struct store_iter it =
        store_job_versions(endpoint_store(call), endpoint_ns(call), in->job_id);
    const struct nm_job *job, *base;

    call->state = NULL; /* the base of an earlier run can be freed */
    response->versions = response->diffs = (nm_list){ 0 };
    while ((job = store_next(&it)) != NULL) {
        nm_list_push(call->arena, &response->versions, endpoint_keep(call, job));
        endpoint_set_index(call, job->modify_index);
    }
    if (response->versions.n == 0) {
        endpoint_set_index_of_table(call, STORE_JOB_VERSIONS);
        return 0;
    }
    if (!in->diffs)
        return 0;
    if (job_versions_get_base(call, in, &base, error) < 0)
        return error->code;
    call->state = base ? endpoint_keep(call, base) : NULL;
    return 0;
}

static void job_get_versions(struct endpoint_call *call)
{
    struct nm_job_get_versions_response *response = call->resp;

    call->finish_fn = job_versions_finish;
    endpoint_read(call, &response->meta, job_versions_watch, job_versions_run);
}

/* ---- GetJobSubmission -------------------------------------------------------------- */

static void job_submission_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_submission_request *in = call->req;

    store_watch_key(watch, STORE_BY_JOB_SUBMISSIONS, endpoint_ns(call), in->job_id);
}

static int job_submission_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_submission_request *in = call->req;
    struct nm_job_submission_response *response = call->resp;
    const struct nm_job_submission *submission = store_submission(
        endpoint_store(call), endpoint_ns(call), in->job_id, in->version);

    (void)error;
    response->submission = endpoint_keep(call, submission);
    if (submission)
        endpoint_set_index(call, submission->job_modify_index);
    return 0;
}

static void job_get_submission(struct endpoint_call *call)
{
    const struct nm_job_submission_request *in = call->req;
    struct nm_job_submission_response *response = call->resp;
    bool known = store_submission(endpoint_store(call), endpoint_ns(call), in->job_id,
                                  in->version) != NULL;

    endpoint_read(call, &response->meta, known ? job_submission_watch : NULL,
                  job_submission_run);
}

/* ---- Revert ------------------------------------------------------------------------ */

/* Returns the version to restore, or NULL after failing the call. */
static const struct nm_job *job_find_revert_version(struct endpoint_call *call,
                                                    const struct nm_job *now)
{
    const struct nm_job_revert_request *in = call->req;
    uint64_t version = in->job_version;
    const struct nm_job *job;

    if (!nm_empty(in->tagged_version)) {
        job = job_find_tagged_version(call, in->job_id, in->tagged_version);
        if (!job) {
            endpoint_fail_http(call, 0, "tag \"%s\" not found on job \"%s\"",
                               in->tagged_version, in->job_id);
            return NULL;
        }
        version = job->version;
    }
    if (version == now->version) {
        endpoint_fail_http(call, 0, "can't revert to current version");
        return NULL;
    }
    job = store_job_version(endpoint_store(call), endpoint_ns(call), in->job_id, version);
    if (!job)
        endpoint_fail_http(call, 0,
                           "job \"%s\" in namespace \"%s\" at version %llu not found",
                           in->job_id, endpoint_ns(call), (unsigned long long)version);
    return job;
}

/* Returns true if a copy of the job has another template_version in a group. */
static bool job_has_other_data(const struct nm_job *job, const struct nm_job *copy)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (NM_AT(nm_task_group, job->task_groups, i)->template_version !=
            NM_AT(nm_task_group, copy->task_groups, i)->template_version)
            return true;
    return false;
}

/* Returns true if a revert to `version`, which would be stored as `copy`, seems meant to
 * undo a change of data. It would keep the new data, and spread it to all instances. */
static bool revert_needs_old_data(struct endpoint_call *call,
                                  const struct nm_job *version, const struct nm_job *copy,
                                  const struct nm_job *now)
{
    if (!job_has_other_data(version, copy))
        return false;
    if (job_has_unproven_data(call, now))
        return jobspec_is_same_release(copy, now);
    return !jobspec_spec_changed(copy, now) && !job_has_failed_update(call, now);
}

/* Each other job must prove itself. Otherwise, it would replace the last good version as
 * the target of rollbacks, even if it fails. */
static bool job_equals_last_stable(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_job *stable = job_find_rollback_version(call, job, NULL);

    return stable && !jobspec_spec_changed(stable, job);
}

static void job_revert(struct endpoint_call *call)
{
    const struct nm_job_revert_request *in = call->req;
    const struct nm_job *now = store_job(endpoint_store(call), endpoint_ns(call),
                                         in->job_id),
                        *job;
    struct nm_job_register_request *req, *all;

    if (nm_empty(in->job_id)) {
        endpoint_fail_http(call, 0, "missing job ID for revert");
        return;
    }
    if (!now) {
        endpoint_fail_http(call, 0, "job \"%s\" not found", in->job_id);
        return;
    }
    job = job_find_revert_version(call, now);
    if (!job)
        return;
    req = NM_NEW(call->arena, nm_job_register_request);
    if (NM_HAS(nm_job_revert_request, in, enforce_prior_version)) {
        if (in->enforce_prior_version != now->version) {
            endpoint_fail_http(call, 0,
                               "Current job has version %llu; enforcing version %llu",
                               (unsigned long long)now->version,
                               (unsigned long long)in->enforce_prior_version);
            return;
        }
        req->enforce_index = true;
        req->job_modify_index = now->job_modify_index;
    }
    call->reverted_version = endpoint_keep(call, job);
    all = job_get_multiregion_request(call, job);
    if (all) {
        all->policy_override = false; /* that was the option of an earlier caller */
        job_register(call, all);
        return;
    }
    /* Only this region has the version, for example after scaling. */
    if (jobspec_is_multiregion(job) && jobspec_is_multiregion(now) &&
        !job_check_regional_copy(call, job))
        return;
    req->job = NM_COPY(call->arena, nm_job, job);
    req->job->version_tag = NULL;
    job_keep_template_versions(req->job, now);
    req->job->stable = job->stable && job_equals_last_stable(call, req->job);
    if (revert_needs_old_data(call, job, req->job, now)) {
        endpoint_fail_http(
            call, 400,
            "version %llu differs only in the data that its tasks have read%s, which "
            "a revert does not restore: write the previous value again",
            (unsigned long long)job->version,
            jobspec_spec_changed(req->job, now) ? " (apart from counts)" : "");
        return;
    }
    job_register_stored_version(call, req);
}

/* ---- Stable ------------------------------------------------------------------------ */

static void job_on_stability_set(struct endpoint_call *call, uint64_t index,
                                 const struct fsm_result *res)
{
    struct nm_job_stability_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void stability_on_admitted(void *arg, const struct nm_error *error,
                                  struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct nm_job_stability_request *req;

    assert(!patched);
    if (error) {
        endpoint_fail(call, error);
        return;
    }
    req = NM_COPY(call->arena, nm_job_stability_request, call->req);
    req->opt.namespace = endpoint_ns(call);
    endpoint_propose(call, FSM_job_stability, req, job_on_stability_set);
}

/* Changes the stability of a version. The caller so chooses the version that auto_revert
 * restores, and that version must pass the admission. */
static void job_change_stability(struct endpoint_call *call)
{
    const struct nm_job_stability_request *in = call->req;
    const struct nm_job *version, *target = NULL;

    if (nm_empty(in->job_id)) {
        endpoint_fail_http(call, 0, "missing job ID for marking job as stable");
        return;
    }
    version = store_job_version(endpoint_store(call), endpoint_ns(call), in->job_id,
                                in->job_version);
    if (!version) {
        endpoint_fail_http(
            call, 0, "job \"%s\" in namespace \"%s\" at version %llu not found",
            in->job_id, endpoint_ns(call), (unsigned long long)in->job_version);
        return;
    }
    if (in->stable)
        target = endpoint_keep(call, version);
    else if (job_find_rollback_version(call, version, NULL) == version)
        target = job_find_rollback_version(call, version, version);
    if (!target) {
        stability_on_admitted(call, NULL, NULL);
        return;
    }
    admit_object(
        call,
        &(struct admit_request){ .job = target,
                                 .origin = job_find_rollback_origin(call, target),
                                 .dry_run = true },
        stability_on_admitted, call);
}

/* ---- TagVersion: adds a tag to a version, or removes it if no version is given ----- */

static void job_on_tagged(struct endpoint_call *call, uint64_t index,
                          const struct fsm_result *res)
{
    struct nm_job_tag_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void job_propose_tag(struct endpoint_call *call, uint64_t version,
                            struct nm_job_version_tag *tag)
{
    const struct nm_job_tag_request *in = call->req;
    struct nm_job *req = NM_NEW(call->arena, nm_job);

    req->namespace = endpoint_ns(call);
    req->id = in->job_id;
    req->version = version;
    req->version_tag = tag;
    endpoint_propose(call, FSM_job_tag_version, req, job_on_tagged);
}

static void job_add_tag(struct endpoint_call *call, const struct nm_job *holder)
{
    const struct nm_job_tag_request *in = call->req;
    struct nm_job_tag_response *response = call->resp;
    struct nm_job_version_tag *tag;

    if (holder && holder->version != in->version) {
        endpoint_fail_http(
            call, 0, "tag \"%s\" already exists on a different version of job \"%s\"",
            in->name, in->job_id);
        return;
    }
    if (!store_job_version(endpoint_store(call), endpoint_ns(call), in->job_id,
                           in->version)) {
        endpoint_fail_http(call, 0, "job \"%s\" version %llu not found", in->job_id,
                           (unsigned long long)in->version);
        return;
    }
    tag = NM_NEW(call->arena, nm_job_version_tag);
    response->name = tag->name = in->name;
    response->description = tag->description = in->description;
    response->tagged_time = tag->tagged_time = endpoint_now(call);
    job_propose_tag(call, in->version, tag);
}

static void job_tag_version(struct endpoint_call *call)
{
    const struct nm_job_tag_request *in = call->req;
    const struct nm_job *holder;

    if (nm_empty(in->job_id) || nm_empty(in->name)) {
        endpoint_fail_http(call, 0, "%s",
                           nm_empty(in->name) ? "missing tag name"
                                              : "missing job ID for tag");
        return;
    }
    holder = job_find_tagged_version(call, in->job_id, in->name);
    if (NM_HAS(nm_job_tag_request, in, version))
        job_add_tag(call, holder);
    else if (!holder)
        endpoint_fail_http(call, 0, "tag \"%s\" not found on job \"%s\"", in->name,
                           in->job_id);
    else
        job_propose_tag(call, holder->version, NULL);
}

void rpc_job_version_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_job_get_job_versions, job_get_versions },
        { RPC_job_get_job_submission, job_get_submission },
        { RPC_job_revert, job_revert },
        { RPC_job_stable, job_change_stability },
        { RPC_job_tag_version, job_tag_version },
        { RPC_job_dispatch, job_dispatch },
        { RPC_job_plan, job_plan },
        { RPC_job_explain, job_explain },
        { RPC_job_order, job_get_order },
        { RPC_job_rebalance, job_rebalance },
        { RPC_job_validate, job_validate },
        { RPC_alloc_roll_out_templates, job_roll_out_templates },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

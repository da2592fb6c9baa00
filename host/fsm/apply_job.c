/* SPDX-License-Identifier: Apache-2.0 */
/* Applies log entries for jobs: registration, versions, stopping, purging, stability and
 * tags. Also maintains the data that belongs to a job: submissions, scaling policies,
 * periodic launches (docs/internals/servers.md). */
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "fsm/internal.h"
#include "jobspec/jobspec.h"

/* ---- versions ---------------------------------------------------------------------- */

#define ROLLOUT_TOMBSTONES_MAX 1000 /* for each namespace */

static void job_delete_submission(struct fsm_tx *tx, const struct nm_job *version)
{
    const struct nm_job_submission *sub =
        store_submission(tx->store, version->namespace, version->id, version->version);

    if (sub)
        store_delete(tx->store, STORE_JOB_SUBMISSIONS, sub);
}

/* Replaces the rollout of a version with a tombstone, so that no region sends it again.
 * A tombstone is a rollout with an empty job ID. Its version only numbers the tombstones
 * of the namespace. No command depends on them. */
static void job_delete_rollout(struct fsm_tx *tx, const struct nm_job *version)
{
    const struct nm_rollout *newest, *oldest,
        *rollout =
            store_rollout(tx->store, version->namespace, version->id, version->version);
    struct nm_rollout *tombstone;
    struct store_iter it;

    if (!rollout)
        return;
    /* A dead job can outlive its namespace. Nothing would delete its tombstones. */
    if (!store_namespace(tx->store, version->namespace)) {
        store_delete(tx->store, STORE_ROLLOUTS, rollout);
        return;
    }
    it = store_scan(tx->store, STORE_BY_ROLLOUTS, 2, version->namespace, "", NULL);
    newest = store_next(&it);
    tombstone = NM_MAKE(nm_rollout);
    tombstone->namespace = nm_arena_str(nm_arena_of(tombstone), version->namespace);
    tombstone->job_id = "";
    tombstone->version = newest ? newest->version + 1 : 0;
    tombstone->id = nm_arena_str(nm_arena_of(tombstone), rollout->id);
    tombstone->modify_index = tx->index;
    store_delete(tx->store, STORE_ROLLOUTS, rollout);
    oldest = store_rollout(tx->store, version->namespace, "",
                           tombstone->version - ROLLOUT_TOMBSTONES_MAX);
    if (oldest)
        store_delete(tx->store, STORE_ROLLOUTS, oldest);
    tx_put_silent(tx, STORE_ROLLOUTS, tombstone);
}

/* Returns the untagged version to delete, or NULL if the limit is not exceeded. If the
 * excess version is the newest version that is stable and not stopped, returns the next
 * newer version instead, so that the job can still be reverted. */
static const struct nm_job *job_find_excess_version(struct fsm_tx *tx,
                                                    const struct nm_job *job)
{
    struct store_iter it = store_job_versions(tx->store, job->namespace, job->id);
    size_t keep = store_job_version_limit(tx->store);
    const struct nm_job *v, *last = NULL;
    uint64_t before = UINT64_MAX;
    bool stable_before = false;
    size_t n = 0;

    assert(keep > 0); /* the current version is always kept */
    while ((v = store_next(&it)) != NULL) {
        assert(nm_streq(v->id, job->id) && v->version <= before);
        before = v->version; /* newest first */
        if (v->version_tag)
            continue;
        n++;
        if (n == keep)
            last = v;
        assert(n <= keep + 1);
        if (n == keep + 1)
            return v->stable && !v->stop && !stable_before && keep > 1 ? last : v;
        stable_before = stable_before || (v->stable && !v->stop);
    }
    return NULL;
}

/* The comparison of jobs with more groups would block the loop for too long. */
#define COMPARED_GROUPS_MAX 200

/* Returns the oldest untagged version that has the same release as the next newer one, or
 * NULL. Skips the newest stable version, and the previous version, with which the leader
 * recognizes late reports of changed data. */
static const struct nm_job *job_find_repeated_release(struct fsm_tx *tx,
                                                      const struct nm_job *job)
{
    struct store_iter it = store_job_versions(tx->store, job->namespace, job->id);
    const struct nm_job *newest = store_next(&it), *version, *found = NULL;
    bool has_stable = false;

    for (const struct nm_job *newer = newest; (version = store_next(&it)) != NULL;
         newer = version) {
        has_stable |= newer->stable && !newer->stop;
        if (newer == newest || version->version_tag || (version->stable && !has_stable))
            continue;
        if (version->task_groups.n <= COMPARED_GROUPS_MAX &&
            jobspec_is_same_release(version, newer))
            found = version;
    }
    return found;
}

/* Deletes all versions above the limit. There can be several, because the limit can be
 * lowered. Changes of data and counts are deleted first, so that releases stay. */
static void job_prune_versions(struct fsm_tx *tx, const struct nm_job *job)
{
    const struct nm_job *victim;

    while ((victim = job_find_excess_version(tx, job)) != NULL) {
        const struct nm_job *repeated = job_find_repeated_release(tx, job);

        if (repeated)
            victim = repeated;
        job_delete_submission(tx, victim);
        job_delete_rollout(tx, victim);
        store_delete(tx->store, STORE_JOB_VERSIONS, victim);
    }
}

/* ---- scaling policies -------------------------------------------------------------- */

struct policy_update {
    struct fsm_tx *tx;
    const struct nm_job *job;
    struct nm_places kept; /* IDs of the policies that must not be deleted */
};

static bool scaling_policy_is_equal(const struct nm_scaling_policy *left,
                                    const struct nm_scaling_policy *right)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_scaling_policy *policy = NM_COPY(arena, nm_scaling_policy, left);
    bool same;

    policy->create_index = right->create_index;
    policy->modify_index = right->modify_index;
    same = nm_equal(&nm_scaling_policy_schema, policy, right);
    nm_arena_unref(arena);
    return same;
}

/* Stores the scaling policy `policy` of a job if it is new or changed, and sets its
 * indexes inside the job too. An unchanged policy gets no indexes inside the job, so the
 * policy's indexes can differ between two versions of a job (as in Nomad). */
static void scaling_policy_put(void *arg, struct nm_scaling_policy *policy)
{
    const struct policy_update *update = arg;
    struct fsm_tx *tx = update->tx;
    const struct nm_scaling_policy *old = store_scaling_policy(tx->store, policy->id);
    struct nm_scaling_policy *scaling_policy;

    /* A child job has copies of its parent's policies, which can be outdated. */
    if (!nm_empty(update->job->parent_id) &&
        nm_streq(nm_map_value(&policy->target, "Job"), update->job->parent_id))
        return;
    if (old && scaling_policy_is_equal(policy, old))
        return;
    policy->create_index = old ? old->create_index : tx->index;
    policy->modify_index = tx->index;
    scaling_policy = NM_COPY(NULL, nm_scaling_policy, policy);
    tx_put_silent(tx, STORE_SCALING_POLICIES, scaling_policy);
}

/* Calls `fn` for each scaling policy of a group and of its tasks that has an ID, and so
 * is stored as a separate object. */
static void group_for_each_policy(const struct nm_task_group *group,
                                  void (*fn)(void *arg, struct nm_scaling_policy *policy),
                                  void *arg)
{
    if (group->scaling && !nm_empty(group->scaling->id))
        fn(arg, group->scaling);
    for (uint32_t t = 0; t < group->tasks.n; t++) {
        const nm_list *l = &NM_AT(nm_task, group->tasks, t)->scaling_policies;

        for (uint32_t i = 0; i < l->n; i++)
            if (!nm_empty(NM_AT(nm_scaling_policy, *l, i)->id))
                fn(arg, l->v[i]);
    }
}

static void policy_remember(void *arg, struct nm_scaling_policy *policy)
{
    nm_places_insert(arg, policy->id);
}

static void policy_delete_unless_kept(void *arg, struct nm_scaling_policy *policy)
{
    struct policy_update *update = arg;
    const struct nm_scaling_policy *stored =
        store_scaling_policy(update->tx->store, policy->id);

    if (stored && nm_places_get(&update->kept, stored->id) == NM_NOWHERE &&
        nm_streq(nm_map_value(&stored->target, "Namespace"), update->job->namespace) &&
        nm_streq(nm_map_value(&stored->target, "Job"), update->job->id))
        store_delete(update->tx->store, STORE_SCALING_POLICIES, stored);
}

/* Deletes the stored policies of the job that its new version does not have. `now` is
 * NULL if there is no new version. */
static void job_delete_policies(struct fsm_tx *tx, const struct nm_job *old,
                                const struct nm_job *now)
{
    struct policy_update update = { .tx = tx, .job = old };

    if (!old)
        return;
    for (uint32_t i = 0; now && i < now->task_groups.n; i++)
        group_for_each_policy(now->task_groups.v[i], policy_remember, &update.kept);
    for (uint32_t i = 0; i < old->task_groups.n; i++)
        group_for_each_policy(old->task_groups.v[i], policy_delete_unless_kept, &update);
    nm_places_done(&update.kept);
}

/* ---- recommendations --------------------------------------------------------------- */

/* Returns whether a recommendation can still be applied to the new version of its job. */
static bool recommendation_fits(const struct nm_recommendation *recommendation,
                                const struct nm_job *now)
{
    const struct nm_task_group *group;

    if (!now || now->stop ||
        (recommendation->enforce_version && recommendation->job_version != now->version))
        return false;
    group = rules_group(now, recommendation->group);
    for (uint32_t i = 0; group && i < group->tasks.n; i++)
        if (nm_streq(NM_AT(nm_task, group->tasks, i)->name, recommendation->task))
            return true;
    return false;
}

/* Deletes the recommendations that do not fit `now`, the new version of the job. `now` is
 * NULL if the job is purged. */
static void job_delete_recommendations(struct fsm_tx *tx, const struct nm_job *old,
                                       const struct nm_job *now)
{
    struct store_iter it;
    const struct nm_recommendation *recommendation;

    if (!old)
        return;
    it = store_recommendations(tx->store, old->namespace, old->id);
    while ((recommendation = store_next(&it)) != NULL)
        if (!recommendation_fits(recommendation, now))
            store_delete(tx->store, STORE_RECOMMENDATIONS, recommendation);
}

int apply_recommendation_upsert(struct fsm_tx *tx,
                                struct nm_recommendation_upsert_request *req)
{
    const struct nm_recommendation *old;
    struct nm_recommendation *recommendation;

    if (!req->recommendation)
        return tx_fail(tx, 0, "missing recommendation");
    recommendation = NM_COPY(NULL, nm_recommendation, req->recommendation);
    old = store_recommendation(tx->store, recommendation->id);
    recommendation->create_index = old ? old->create_index : tx->index;
    recommendation->modify_index = tx->index;
    if (recommendation_fits(
            recommendation,
            store_job(tx->store, recommendation->namespace, recommendation->job_id)))
        tx_put_silent(tx, STORE_RECOMMENDATIONS, recommendation);
    else
        nm_unref(recommendation); /* the job has changed since the proposal */
    return 0;
}

int apply_recommendations_delete(struct fsm_tx *tx,
                                 struct nm_recommendation_delete_request *req)
{
    for (uint32_t i = 0; i < req->recommendations.n; i++) {
        const struct nm_recommendation *recommendation =
            store_recommendation(tx->store, req->recommendations.v[i]);

        if (recommendation)
            store_delete(tx->store, STORE_RECOMMENDATIONS, recommendation);
    }
    return 0;
}

/* Updates the policies of a job. A stopped job has none. `job` is not stored yet, so its
 * policies can still be changed. */
static void job_update_policies(struct fsm_tx *tx, const struct nm_job *job,
                                const struct nm_job *old)
{
    struct policy_update update = { .tx = tx, .job = job };

    job_delete_policies(tx, old, job->stop ? NULL : job);
    for (uint32_t i = 0; !job->stop && i < job->task_groups.n; i++)
        group_for_each_policy(job->task_groups.v[i], scaling_policy_put, &update);
}

/* ---- periodic launches ------------------------------------------------------------- */

static void periodic_launch_put(struct fsm_tx *tx, const char *ns, const char *id,
                                struct nm_time at)
{
    const struct nm_periodic_launch *old = store_periodic_launch(tx->store, ns, id);
    struct nm_periodic_launch *launch = NM_MAKE(nm_periodic_launch);
    struct nm_arena *arena = nm_arena_of(launch);

    launch->namespace = nm_arena_str(arena, ns);
    launch->id = nm_arena_str(arena, id);
    launch->launch = at;
    launch->create_index = old ? old->create_index : tx->index;
    launch->modify_index = tx->index;
    tx_put_owned(tx, STORE_PERIODIC_LAUNCHES, launch, FACT_PERIODIC_LAUNCH, old);
}

/* Records a launch. A new periodic job counts as launched at its submission. A new child
 * with the name "parent/periodic-<unix>" records the launch of its parent. */
static void job_record_launch(struct fsm_tx *tx, const struct nm_job *job)
{
    const struct nm_job *parent;
    const char *tail;
    int64_t sec;

    if (fsm_job_has_launches(job) &&
        !store_periodic_launch(tx->store, job->namespace, job->id))
        periodic_launch_put(tx, job->namespace, job->id,
                            nm_time_from_ns(job->submit_time));
    if (nm_empty(job->parent_id) || job->create_index != tx->index)
        return;
    parent = store_job(tx->store, job->namespace, job->parent_id);
    tail = strrchr(job->id, '/');
    if (parent && parent->periodic && !fsm_job_is_parameterized(parent) && tail &&
        nm_has_prefix(tail, "/periodic-") &&
        nm_parse_i64(tail + strlen("/periodic-"), &sec) == 0)
        periodic_launch_put(tx, job->namespace, job->parent_id,
                            nm_time_from_ns(sec * NM_SECOND));
}

int apply_periodic_launch(struct fsm_tx *tx, struct nm_periodic_launch *req)
{
    periodic_launch_put(tx, req->namespace, req->id, req->launch);
    return 0;
}

/* ---- storing a job ----------------------------------------------------------------- */

static void job_put_submission(struct fsm_tx *tx, const struct nm_job *job,
                               const struct nm_job_submission *sub)
{
    struct nm_job_submission *submission;
    struct nm_arena *arena;

    if (!sub)
        return;
    submission = NM_COPY(NULL, nm_job_submission, sub);
    arena = nm_arena_of(submission);
    submission->namespace = nm_arena_str(arena, job->namespace);
    submission->job_id = nm_arena_str(arena, job->id);
    submission->version = job->version;
    submission->job_modify_index = tx->index;
    tx_put_silent(tx, STORE_JOB_SUBMISSIONS, submission);
}

/* Stores `job`, a job version in which only an internal field has changed. If `job` is
 * the current version, also replaces `old` in the jobs table. */
static void job_put_version(struct fsm_tx *tx, struct nm_job *job,
                            const struct nm_job *old)
{
    job->create_index = old->create_index;
    job->modify_index = tx->index;
    store_put(tx->store, STORE_JOB_VERSIONS, job);
    assert(nm_streq(job->id, old->id));
    if (job->version == old->version) {
        job->status = nm_arena_str(nm_arena_of(job), old->status);
        tx_put(tx, STORE_JOBS, job, FACT_JOB, old);
    }
}

void job_upsert(struct fsm_tx *tx, const struct nm_job *job,
                const struct nm_job_submission *sub, bool keep_version)
{
    const struct nm_job *old = store_job(tx->store, job->namespace, job->id);
    /* The cast is safe: the job belongs to this log entry, so it can be modified. */
    struct nm_job *j = (struct nm_job *)(uintptr_t)job;

    if (old && keep_version) {
        job_put_version(tx, j, old);
        return;
    }
    j->modify_index = j->job_modify_index = tx->index;
    job_order_update_for_job(tx, j, old);
    if (old) {
        j->create_index = old->create_index;
        if (j->version <= old->version) {
            if (!sub) /* a revert keeps the source of the version that it restores */
                sub = store_submission(tx->store, j->namespace, j->id, j->version);
            j->version = old->version + 1;
        }
        assert(j->version > old->version);
        j->status = nm_arena_str(nm_arena_of(j), job_compute_status(tx->store, j, false));
        if (!nm_streq(j->status, old->status))
            summary_count_child(tx, j, old->status, j->status);
    } else {
        j->create_index = tx->index;
        /* Reset the version: the request can be a copy of another job (a periodic
         * child). */
        j->version = tx->rollout ? tx->rollout->version : 0;
        j->status = nm_arena_str(nm_arena_of(j), job_compute_status(tx->store, j, false));
        summary_count_child(tx, j, "", j->status);
    }
    j->adjustments = jobspec_count_adjustments(j, old);
    jobspec_record_group_stops(j, old);
    summary_update_for_job(tx, j);
    job_update_policies(tx, j, old);
    job_delete_recommendations(tx, old, j);
    csi_plugin_update_for_job(tx, old, j);
    store_put(tx->store, STORE_JOB_VERSIONS, j);
    job_prune_versions(tx, j);
    /* The job has not changed since it was read. */
    assert(store_job(tx->store, j->namespace, j->id) == old);
    tx_put(tx, STORE_JOBS, j, FACT_JOB, old);
    assert(store_job(tx->store, j->namespace, j->id) == j &&
           store_job_version(tx->store, j->namespace, j->id, j->version));
    job_put_submission(tx, j, sub);
    tx->res->value = tx->index;
}

void job_set_stability(struct fsm_tx *tx, const char *ns, const char *id,
                       uint64_t version, bool stable)
{
    const struct nm_job *v = store_job_version(tx->store, ns, id, version);
    struct nm_job *job;

    if (!v || v->stable == stable || !store_job(tx->store, ns, id))
        return;
    job = job_copy_shared(v);
    job->stable = stable;
    job_upsert(tx, job, NULL, true);
    if (stable && store_job(tx->store, ns, id) == job)
        kept_variables_on_stable(tx, job);
    nm_unref(job);
}

/* ---- commands ---------------------------------------------------------------------- */

/* Rejects the command if the job has changed since the caller read it
 * (docs/internals/servers.md, "Ownership of fields"). */
static int job_check_index(struct fsm_tx *tx, const struct nm_job_register_request *req)
{
    const struct nm_job *old = store_job(tx->store, req->job->namespace, req->job->id);

    if (!req->enforce_index)
        return 0;
    if (req->job_modify_index == 0 && old)
        return tx_fail(tx, 0, "Enforcing job modify index 0: job already exists");
    if (req->job_modify_index != 0 && !old) {
        return tx_fail(tx, 0, "Enforcing job modify index %llu: job does not exist",
                       (unsigned long long)req->job_modify_index);
    }
    if (old && req->job_modify_index != old->job_modify_index) {
        return tx_fail(tx, 0,
                       "Enforcing job modify index %llu: job exists with conflicting job "
                       "modify index: %llu",
                       (unsigned long long)req->job_modify_index,
                       (unsigned long long)old->job_modify_index);
    }
    return 0;
}

/* Jobs with more than LARGE groups are not copied. A copy has an arena that contains
 * nothing else, so the state uses no more memory than it needs. But copying thousands of
 * groups would block the loop for too long, so large jobs stay in the arena of their
 * request. */
#define LARGE 200

static struct nm_job *job_copy_small(struct fsm_tx *tx, struct nm_job *job)
{
    struct nm_job *child = NULL;

    if (job->task_groups.n > LARGE)
        return nm_ref(job);
    if (!nm_empty(job->parent_id))
        child =
            job_copy_sharing(job, store_job(tx->store, job->namespace, job->parent_id));
    return child ? child : NM_COPY(NULL, nm_job, job);
}

int apply_job_register(struct fsm_tx *tx, struct nm_job_register_request *req)
{
    struct nm_job *job = req->job;
    int r;

    if (!job)
        return tx_fail(tx, 0, "missing job for registration");
    /* A deletion can be applied between the admission and this entry. */
    if (!store_namespace(tx->store, job->namespace))
        return tx_fail(tx, 400, "job \"%s\" is in nonexistent namespace \"%s\"", job->id,
                       job->namespace);
    if (!nm_empty(job->node_pool) && !store_node_pool(tx->store, job->node_pool))
        return tx_fail(tx, 400, "job \"%s\" is in nonexistent node pool \"%s\"", job->id,
                       job->node_pool);
    r = job_check_index(tx, req);
    if (r < 0)
        return r;
    job = job_copy_small(tx, job);
    job_upsert(tx, job, req->submission, false);
    job_record_launch(tx, job);
    if (req->eval) {
        req->eval->job_modify_index = tx->index;
        eval_upsert_if_any(tx, req->eval);
    }
    if (req->deployment)
        deployment_upsert(tx, NM_COPY(NULL, nm_deployment, req->deployment));
    tx->res->obj = store_job(tx->store, job->namespace, job->id);
    nm_unref(job);
    return 0;
}

/* Ignores a rollout that was deleted or replaced meanwhile. */
static void rollout_add_regions(struct fsm_tx *tx, const struct nm_rollout *report)
{
    const struct nm_rollout *old =
        store_rollout(tx->store, report->namespace, report->job_id, report->version);
    struct nm_rollout *rollout;

    if (!old || !nm_streq(old->id, report->id))
        return;
    rollout = NM_COPY(NULL, nm_rollout, old);
    for (uint32_t i = 0; i < report->accepted_by.n; i++)
        if (!nm_strings_has(&rollout->accepted_by, report->accepted_by.v[i]))
            nm_strings_push(nm_arena_of(rollout), &rollout->accepted_by,
                            nm_arena_str(nm_arena_of(rollout), report->accepted_by.v[i]));
    rollout->modify_index = tx->index;
    tx_put_silent(tx, STORE_ROLLOUTS, rollout);
}

/* Registers a job version that several regions register with the same number. A repeated
 * command changes nothing. It is rejected if the region already has a newer version. */
int apply_job_rollout(struct fsm_tx *tx, struct nm_rollout_register_request *req)
{
    const struct nm_rollout *rollout = req->rollout, *same;
    const struct nm_job *old;
    struct nm_rollout *n;
    int code;

    assert(!tx->rollout);
    if (rollout && rollout->accepted_by.n && !req->request) {
        rollout_add_regions(tx, rollout);
        return 0;
    }
    if (!rollout || !req->request || !req->request->job)
        return tx_fail(tx, 0, "missing job for registration");
    old = store_job(tx->store, rollout->namespace, rollout->job_id);
    same =
        store_rollout(tx->store, rollout->namespace, rollout->job_id, rollout->version);
    tx->res->obj = old;
    if (same && nm_streq(same->id, rollout->id))
        return 0;
    if (old && old->version >= rollout->version)
        return tx_fail(tx, 409,
                       "job \"%s\" already has version %llu in this region, because "
                       "another registration was applied first",
                       rollout->job_id, (unsigned long long)old->version);
    tx->rollout = rollout;
    req->request->job->version = rollout->version;
    code = apply_job_register(tx, req->request);
    if (code < 0)
        return code;
    assert(((const struct nm_job *)tx->res->obj)->version == rollout->version);
    n = NM_COPY(NULL, nm_rollout, rollout);
    n->modify_index = tx->index;
    tx_put_silent(tx, STORE_ROLLOUTS, n);
    return 0;
}

/* ---- failover of regions ----------------------------------------------------------- */

static void region_outage_put(struct fsm_tx *tx, const struct nm_region_outage *outage)
{
    const struct nm_region_outage *old = store_region_outage(tx->store, outage->region);
    struct nm_region_outage *region_outage;

    if (!outage->since) {
        if (old)
            store_delete(tx->store, STORE_REGION_OUTAGES, old);
        return;
    }
    region_outage = NM_COPY(NULL, nm_region_outage, outage);
    region_outage->modify_index = tx->index;
    tx_put_silent(tx, STORE_REGION_OUTAGES, region_outage);
}

static void job_failover_put(struct fsm_tx *tx, const struct nm_job_failover *failover)
{
    const struct nm_job_failover *old =
        store_job_failover(tx->store, failover->namespace, failover->job_id);
    struct nm_job_failover *job_failover;

    if (!failover->regions.n ||
        !store_job(tx->store, failover->namespace, failover->job_id)) {
        if (old)
            store_delete(tx->store, STORE_JOB_FAILOVERS, old);
        return;
    }
    job_failover = NM_COPY(NULL, nm_job_failover, failover);
    job_failover->modify_index = tx->index;
    tx_put_silent(tx, STORE_JOB_FAILOVERS, job_failover);
}

int apply_region_failover(struct fsm_tx *tx, struct nm_region_failover_request *req)
{
    for (uint32_t i = 0; i < req->outages.n; i++)
        region_outage_put(tx, req->outages.v[i]);
    for (uint32_t i = 0; i < req->failovers.n; i++)
        job_failover_put(tx, req->failovers.v[i]);
    eval_upsert_all(tx, &req->evals);
    return 0;
}

/* ---- stopping and purging ---------------------------------------------------------- */

/* Completes the pending evaluations of a purged job, and cancels the blocked ones. */
static void job_complete_evals(struct fsm_tx *tx, const struct nm_job *job,
                               int64_t now_ns)
{
    struct store_iter it = store_evals_by_job(tx->store, job->namespace, job->id);
    const struct nm_eval *old;

    while ((old = store_next(&it)) != NULL) {
        bool is_blocked = nm_state_is(old->status, NM_EVAL_BLOCKED);
        struct nm_eval *eval;

        if (!is_blocked && !nm_state_is(old->status, NM_EVAL_PENDING))
            continue;
        eval = NM_COPY(NULL, nm_eval, old);
        eval->status = nm_state_text(is_blocked ? NM_EVAL_CANCELED : NM_EVAL_COMPLETE);
        eval->modify_index = tx->index;
        if (now_ns)
            eval->modify_time = now_ns;
        tx_put_owned(tx, STORE_EVALS, eval, FACT_EVAL, old);
    }
}

/* Deletes a job and all its data except its evaluations, which are garbage collected
 * later. Clients destroy allocations that the servers no longer have. */
static void job_purge(struct fsm_tx *tx, const struct nm_job *job, int64_t now_ns,
                      int64_t tombstone_time)
{
    struct store_iter it = store_job_versions(tx->store, job->namespace, job->id);
    const struct nm_job *v;
    const struct nm_job_submission *sub;
    const struct nm_alloc *alloc;
    const struct nm_deployment *deployment;
    const void *o;

    summary_count_child(tx, job, job->status, nm_state_text(NM_JOB_DEAD));
    job_complete_evals(tx, job, now_ns);
    csi_plugin_update_for_job(tx, job, NULL);
    while ((v = store_next(&it)) != NULL) {
        job_delete_rollout(tx, v);
        store_delete(tx->store, STORE_JOB_VERSIONS, v);
    }
    it = store_submissions(tx->store, job->namespace, job->id);
    while ((sub = store_next(&it)) != NULL)
        store_delete(tx->store, STORE_JOB_SUBMISSIONS, sub);
    it = store_scan(tx->store, STORE_VOLUME_CLAIMS_BY_JOB, 2, job->namespace, job->id,
                    NULL);
    while ((o = store_next(&it)) != NULL)
        store_delete(tx->store, STORE_VOLUME_CLAIMS, o);
    it = store_deployments_by_job(tx->store, job->namespace, job->id);
    while ((deployment = store_next(&it)) != NULL)
        tx_delete(tx, STORE_DEPLOYMENTS, deployment, FACT_DEPLOYMENT_DELETED);
    it = store_allocs_by_job(tx->store, job->namespace, job->id);
    while ((alloc = store_next(&it)) != NULL) {
        assert(nm_streq(alloc->job_id, job->id));
        csi_plugin_update_for_alloc(tx, alloc);
        alloc_delete(tx, alloc, tombstone_time);
    }
    if ((o = store_summary(tx->store, job->namespace, job->id)) != NULL)
        store_delete(tx->store, STORE_JOB_SUMMARIES, o);
    if ((o = store_periodic_launch(tx->store, job->namespace, job->id)) != NULL)
        store_delete(tx->store, STORE_PERIODIC_LAUNCHES, o);
    if ((o = store_job_failover(tx->store, job->namespace, job->id)) != NULL)
        store_delete(tx->store, STORE_JOB_FAILOVERS, o);
    if ((o = store_scaling_events(tx->store, job->namespace, job->id)) != NULL)
        store_delete(tx->store, STORE_SCALING_EVENTS, o);
    job_order_delete(tx, job);
    job_health_delete(tx, job);
    kept_variables_delete_for_job(tx, job);
    job_delete_policies(tx, job, NULL);
    job_delete_recommendations(tx, job, NULL);
    assert(!store_summary(tx->store, job->namespace, job->id));
    tx_delete(tx, STORE_JOBS, job, FACT_JOB_DELETED);
}

static void job_skip_shutdown_delay(struct fsm_tx *tx, const struct nm_job *job,
                                    bool with_stopping, int64_t now_ns)
{
    struct store_iter it = store_allocs_by_job(tx->store, job->namespace, job->id);
    struct nm_desired_transition *transition = NM_NEW(tx->arena, nm_desired_transition);
    const struct nm_alloc *alloc;

    transition->no_shutdown_delay = true;
    NM_SET(nm_desired_transition, transition, no_shutdown_delay);
    while ((alloc = store_next(&it)) != NULL) {
        if (with_stopping ? !fsm_alloc_is_client_terminal(alloc)
                          : !fsm_alloc_is_terminal(alloc))
            alloc_set_transition(tx, alloc, transition, now_ns);
    }
}

static void job_stop(struct fsm_tx *tx, const struct nm_job *old, int64_t submit_time)
{
    struct nm_job *job;
    const void *launch;

    job = job_copy_shared(
        old); /* a new version each time, also if the job is already stopped */
    job->stop = true;
    job->version_tag = NULL;
    if (submit_time)
        job->submit_time = submit_time;
    kept_variables_on_stop(tx, job);
    job_upsert(tx, job, NULL, false);
    launch = store_periodic_launch(tx->store, job->namespace, job->id);
    if (launch)
        store_delete(tx->store, STORE_PERIODIC_LAUNCHES, launch);
    nm_unref(job);
}

void tx_stop_dead_jobs(struct fsm_tx *tx, const char *ns)
{
    struct store_iter it = store_jobs(tx->store, ns, NULL);
    nomad_strings ids = { 0 };

    for (const struct nm_job *job; (job = store_next(&it)) != NULL;)
        if (!job->stop && nm_state_is(job->status, NM_JOB_DEAD))
            nm_strings_push(tx->arena, &ids, nm_arena_str(tx->arena, job->id));
    for (uint32_t i = 0; i < ids.n; i++) {
        job_stop(tx, store_job(tx->store, ns, ids.v[i]), 0);
        /* No evaluation follows, so a job without any must not wait for one. */
        job_update_status(tx, ns, ids.v[i], true, NULL);
    }
}

int apply_job_deregister(struct fsm_tx *tx, struct nm_job_deregister_request *req)
{
    const struct nm_job *job = store_job(tx->store, req->opt.namespace, req->job_id);

    if (job && req->purge && store_job_uses_quota(tx->store, job))
        return tx_fail(tx, 409, STORE_JOB_USES_QUOTA, job->id);
    if (job && req->no_shutdown_delay)
        job_skip_shutdown_delay(tx, job, req->purge, req->submit_time);
    if (job && req->purge)
        job_purge(tx, job, req->submit_time, req->tombstone_time);
    else if (job)
        job_stop(tx, job, req->submit_time);
    tx->res->value = tx->index;
    if (req->eval) {
        req->eval->job_modify_index = tx->index;
        eval_upsert_if_any(tx, req->eval);
    }
    return 0;
}

/* The keys of the map are "namespace/id". A job that uses a quota is only stopped. */
int apply_job_batch_deregister(struct fsm_tx *tx,
                               struct nm_job_batch_deregister_request *req)
{
    for (uint32_t i = 0; i < req->jobs.n; i++) {
        const struct nm_job_deregister_options *options = req->jobs.v[i];
        const char *key = req->jobs.k[i], *cut = strchr(key, '/');
        const struct nm_job *job;

        if (!cut)
            continue;
        job = store_job(tx->store, nm_arena_strn(tx->arena, key, (size_t)(cut - key)),
                        cut + 1);
        if (job && options->purge && !store_job_uses_quota(tx->store, job))
            job_purge(tx, job, req->submit_time, req->tombstone_time);
        else if (job)
            job_stop(tx, job, req->submit_time);
    }
    eval_upsert_all(tx, &req->evals);
    return 0;
}

int apply_job_stability(struct fsm_tx *tx, struct nm_job_stability_request *req)
{
    job_set_stability(tx, req->opt.namespace, req->job_id, req->job_version, req->stable);
    return 0;
}

/* Sets the tag of one job version, or removes the tag if the request contains none. The
 * proposer has chosen the version. */
int apply_job_tag_version(struct fsm_tx *tx, struct nm_job *req)
{
    const struct nm_job *old =
        store_job_version(tx->store, req->namespace, req->id, req->version);
    struct nm_job *job;

    if (!old) {
        return tx_fail(tx, 404, "job \"%s\" version %llu not found", req->id,
                       (unsigned long long)req->version);
    }
    job = NM_COPY(NULL, nm_job, old);
    job->version_tag =
        req->version_tag ? NM_COPY(nm_arena_of(job), nm_job_version_tag, req->version_tag)
                         : NULL;
    job_upsert(tx, job, NULL, true);
    job_prune_versions(tx, job);
    nm_unref(job);
    return 0;
}

#define SCALING_EVENTS_KEPT 20

/* ---- scaling events ---------------------------------------------------------------- */

int apply_scaling_event(struct fsm_tx *tx, struct nm_scaling_event_request *req)
{
    const struct nm_job_scaling_events *old =
        store_scaling_events(tx->store, req->namespace, req->job_id);
    struct nm_job_scaling_events *events =
        old ? NM_COPY(NULL, nm_job_scaling_events, old) : NM_MAKE(nm_job_scaling_events);
    struct nm_arena *arena = nm_arena_of(events);
    nm_list *list;

    events->namespace = nm_arena_str(arena, req->namespace);
    events->job_id = nm_arena_str(arena, req->job_id);
    req->scaling_event->create_index = tx->index;
    list = nm_dict_list_at(arena, &events->scaling_events,
                           nm_arena_str(arena, req->task_group));
    /* Newest first. */
    nm_list_push(arena, list, NULL);
    memmove(list->v + 1, list->v, (list->n - 1) * sizeof list->v[0]);
    list->v[0] = NM_COPY(arena, nm_scaling_event, req->scaling_event);
    if (list->n > SCALING_EVENTS_KEPT)
        list->n = SCALING_EVENTS_KEPT;
    assert(list->n && ((struct nm_scaling_event *)list->v[0])->create_index == tx->index);
    events->modify_index = tx->index;
    tx_put_owned(tx, STORE_SCALING_EVENTS, events, FACT_SCALING_EVENT, old);
    return 0;
}

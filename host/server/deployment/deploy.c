/* SPDX-License-Identifier: Apache-2.0 */
/* Watches deployments on the leader: advances, promotes, fails and rolls them back as
 * their allocations report health (docs/internals/servers.md, "Deployments"). The
 * scheduler continues and completes a deployment. The watcher creates the evaluations for
 * that, and marks deployments as failed:
 *
 *    an allocation became healthy or unhealthy    -> an evaluation, 250 ms later at most
 *    an unhealthy or failed one                   -> marked, so that it is replaced
 *    an unhealthy one that cannot be replaced     -> the deployment fails
 *    no progress until the deadline               -> the deployment fails
 *    all canaries healthy, all groups auto-promote -> promoted
 *    successful, and an allocation failed later   -> a last evaluation, because the
 *                             scheduler did not replace it during the deployment
 *
 * After a failed deployment the job is rolled back to its newest stable version, if a
 * group has auto_revert.
 *
 * [D1] The watcher proposes one change of a deployment at a time. If the state changes
 * before the proposal is applied, the watcher checks the deployment again afterwards.
 *
 * [D2] The watcher remembers nothing that is not in the state, so a new leader can
 * continue.
 *
 * [D3] A rollback happens only while the deployment's version is the newest one, so that
 * it never undoes a later registration. */
#include "server/internal.h"
#include "server/deployment/deploy.h"

#include "base/logging/log.h"
#include "base/memory/hash.h"
#include "server/deployment/survey.h"
#include "server/object_lock.h"
#include "server/walk.h"
#include "server/watchers.h"
#include "jobspec/jobspec.h"

#define BATCH_WAIT (250 * NM_MILLISECOND)
/* Delay before the watcher retries to take a job's lock. Another caller holds the lock
 * for about the time that one log entry takes. */
#define LOCK_RETRY_DELAY (20 * NM_MILLISECOND)
#define FORGET_MAX 128 /* deployments removed in one loop iteration */

enum survey_purpose { SURVEY_CHECK, SURVEY_REPLACE, SURVEY_DEADLINE };

struct watched_deployment {
    struct deployment_watcher *watcher;
    char id[NM_UUID_LEN + 1];
    struct nm_timer check, batch, deadline;
    int64_t cutoff; /* deadline of the timer, Unix time in nanoseconds; 0: none */
    struct server_survey survey;
    struct census census;
    enum survey_purpose purpose; /* purpose of the running survey (survey.h) */
    bool busy, pending;          /* [D1] */
    bool removed; /* removed while `busy`; freed when the proposal is applied */
    struct object_lock *lock; /* lock of the job during a rollback */
};

struct deployment_watcher {
    struct server *server;
    bool enabled;
    struct nm_map *watched; /* struct watched_deployment by deployment ID */
    struct server_walk all;
    struct nm_timer forget; /* removes the deployments of an earlier term in batches */
    size_t busy;
};

/* ---- shared with Deployment.* ------------------------------------------------------ */

const struct nm_job *deploy_get_job(const struct server *server,
                                    const struct nm_deployment *deployment)
{
    return store_job_version(server->store, deployment->namespace, deployment->job_id,
                             deployment->job_version);
}

struct nm_eval *deploy_make_eval(struct server *server, struct nm_arena *arena,
                                 const struct nm_deployment *deployment)
{
    const struct nm_job *job =
        store_job(server->store, deployment->namespace, deployment->job_id);
    int64_t priority = deployment->eval_priority ? deployment->eval_priority
                       : job                     ? job->priority
                                                 : 50;
    struct nm_eval *eval =
        evals_make(server, arena, deployment->namespace, job ? job->type : "service",
                   priority, "deployment-watcher", deployment->job_id);

    eval->deployment_id = nm_arena_str(arena, deployment->id);
    return eval;
}

struct nm_deployment_status_update *
deploy_make_status_update(struct server *server, struct nm_arena *arena,
                          const struct nm_deployment *deployment, const char *status,
                          const char *desc)
{
    struct nm_deployment_status_update *update =
        NM_NEW(arena, nm_deployment_status_update);

    update->deployment_id = nm_arena_str(arena, deployment->id);
    update->status = status;
    update->status_description = desc;
    update->updated_at = server_now(server);
    return update;
}

/* Returns the newest stable job version to roll back to. Skips versions that an operator
 * stopped, even if they were stable. */
static const struct nm_job *job_find_latest_stable(const struct server *server,
                                                   const struct nm_deployment *deployment)
{
    struct store_iter it =
        store_job_versions(server->store, deployment->namespace, deployment->job_id);
    const struct nm_job *job;

    while ((job = store_next(&it)) != NULL) {
        if (job->stable && !job->stop)
            return job;
    }
    return NULL;
}

struct nm_job *deploy_rollback(struct server *server, struct nm_arena *arena,
                               const struct nm_deployment *deployment, bool tell_none,
                               const char **desc)
{
    const struct nm_job *stable = job_find_latest_stable(server, deployment),
                        *now = deploy_get_job(server, deployment);
    const struct nm_job *newest =
        store_job(server->store, deployment->namespace, deployment->job_id);
    const struct store_alloc *silent;
    struct nm_job *job;

    if (!newest || newest->stop || newest->version != deployment->job_version) /* [D3] */
        return NULL;
    if (!stable) {
        if (tell_none)
            *desc = nm_arena_printf(arena, "%s - no stable job version to auto revert to",
                                    *desc);
        return NULL;
    }
    if (now && !jobspec_spec_changed(now, stable)) {
        *desc = nm_arena_printf(arena,
                                "%s - not rolling back to stable job version %llu as "
                                "current job has same specification",
                                *desc, (unsigned long long)stable->version);
        return NULL;
    }
    silent = sched_find_irreplaceable_alloc(
        server->sched, store_allocs_by_deployment(server->store, deployment->id), NULL);
    if (silent) {
        *desc = nm_arena_printf(arena,
                                "%s - not rolling back to stable job version %llu as "
                                "allocation %.8s has replace = false, and can still run "
                                "on a node that is not connected",
                                *desc, (unsigned long long)stable->version, silent->id);
        return NULL;
    }
    *desc = nm_arena_printf(arena, "%s - rolling back to job version %llu", *desc,
                            (unsigned long long)stable->version);
    job = NM_COPY(arena, nm_job, stable);
    job->version_tag = NULL;
    return job;
}

/* Returns true if the job has a live or returning allocation that its newest version
 * would update. */
static bool job_has_outdated_alloc(const struct store *store, const struct nm_job *job,
                                   bool ignores_data)
{
    struct store_iter it = store_allocs_by_job(store, job->namespace, job->id);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_places_done) struct nm_places compared = { 0 };
    const struct store_alloc *row;

    while ((row = store_next_alloc(&it)) != NULL) {
        const struct nm_alloc *alloc = store_alloc_open(row);
        const struct nm_job *own = alloc->job;
        const struct nm_task_group *group = sched_group(job, row->task_group);
        const char *version;

        if (row->is_terminal && !sched_alloc_awaits_replacement(store, alloc, job))
            continue;
        if (group && !group->count && !sched_get_group_count(store, job, group))
            continue; /* the allocation is stopped, not updated */
        if (!own || own->version == job->version)
            continue;
        version = nm_arena_printf(arena, "%llu", (unsigned long long)own->version);
        if (!nm_places_insert(&compared, version))
            continue;
        if (!ignores_data || !jobspec_is_same_release(own, job))
            return true;
    }
    return false;
}

int deploy_check_not_held(const struct store *store, const struct nm_job *job,
                          bool with_new_data, struct nm_error *reterr)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(store, job->namespace, job->id);

    if (!deployment || deployment->job_create_index != job->create_index ||
        deployment->job_version != job->version)
        return 0;
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED))
        return nm_fail_http(reterr, 409, "deployment %.8s is paused: resume it, or %s",
                            deployment->id,
                            jobspec_rolls_out_data(job) ? "fail it" : "revert the job");
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED) &&
        (job_has_outdated_alloc(store, job, with_new_data) ||
         sched_schedule_starts_new_release(store, job)))
        return nm_fail_http(reterr, 409,
                            "deployment %.8s has failed, and this change would deploy "
                            "its version again: %s, or run a new version",
                            deployment->id,
                            jobspec_rolls_out_data(job) ? "write the previous value again"
                                                        : "revert the job");
    return 0;
}

/* ---- proposals --------------------------------------------------------------------- */

static void watched_check(void *arg);
static void watched_start_survey(struct watched_deployment *watched,
                                 enum survey_purpose purpose);
static void watched_remove(struct watched_deployment *watched);

static void watched_free(struct watched_deployment *watched)
{
    struct server *server = watched->watcher->server;

    env_timer_cancel(server->env, &watched->check);
    env_timer_cancel(server->env, &watched->batch);
    env_timer_cancel(server->env, &watched->deadline);
    survey_stop(&watched->survey);
    census_done(&watched->census);
    free(watched);
}

static void watched_schedule_check(struct watched_deployment *watched)
{
    if (watched->busy || watched->survey.running)
        watched->pending = true;
    else if (!watched->check.armed)
        env_timer(watched->watcher->server->env, &watched->check,
                  survey_pause(&watched->survey), watched_check, watched);
}

static void watched_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                               const struct fsm_result *res)
{
    struct watched_deployment *watched = arg;
    struct deployment_watcher *watcher = watched->watcher;

    (void)index;
    (void)res;
    watcher->busy--;
    object_lock_release(nm_take(&watched->lock));
    if (error && watcher->enabled && !watched->removed)
        log_warn("deployments",
                 "a change of a deployment was not "
                 "applied",
                 "deployment_id", watched->id, "reason", error->what, NULL);
    watched->busy = false;
    if (watched->removed) {
        watched_free(watched);
        return;
    }
    if (watched->pending) {
        watched->pending = false;
        watched_schedule_check(watched);
    }
}

static void watched_propose(struct watched_deployment *watched, enum fsm_command cmd,
                            const void *req)
{
    assert(!watched->busy);
    watched->busy = true;
    watched->watcher->busy++;
    server_propose(watched->watcher->server, cmd, fsm_command_schema((uint8_t)cmd), req,
                   watched_on_applied, watched);
}

static void deployment_fail(struct watched_deployment *watched,
                            const struct nm_deployment *deployment, const char *desc,
                            bool rollback)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_deployment_status_update_request *req =
        NM_NEW(arena, nm_deployment_status_update_request);

    if (rollback) {
        watched->lock = object_lock_try_job(watched->watcher->server,
                                            deployment->namespace, deployment->job_id);
        if (!watched->lock) {
            watched->cutoff = 0;
            env_timer(watched->watcher->server->env, &watched->check, LOCK_RETRY_DELAY,
                      watched_check, watched);
            return;
        }
        req->job =
            deploy_rollback(watched->watcher->server, arena, deployment, true, &desc);
    }
    req->deployment_update =
        deploy_make_status_update(watched->watcher->server, arena, deployment,
                                  nm_state_text(NM_DEPLOYMENT_FAILED), desc);
    req->eval = deploy_make_eval(watched->watcher->server, arena, deployment);
    log_info("deployments", "failed", "deployment_id", watched->id, "job",
             deployment->job_id, "reason", desc, NULL);
    watched_propose(watched, FSM_deployment_status, req);
}

static void deployment_promote(struct watched_deployment *watched,
                               const struct nm_deployment *deployment)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_apply_deployment_promote_request *req =
        NM_NEW(arena, nm_apply_deployment_promote_request);

    req->deployment_id = watched->id;
    req->all = true;
    req->promoted_at = server_now(watched->watcher->server);
    req->eval = deploy_make_eval(watched->watcher->server, arena, deployment);
    watched_propose(watched, FSM_deployment_promote, req);
}

/* ---- promotion --------------------------------------------------------------------- */

/* Returns true if all groups with canaries have auto_promote and enough healthy canaries.
 */
static bool deployment_can_auto_promote(struct server *server,
                                        const struct nm_deployment *deployment)
{
    bool any = false;

    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];
        int64_t healthy = 0;

        if (state->desired_canaries < 1)
            continue;
        any = any || (!state->promoted && state->placed_canaries.n);
        if (!state->auto_promote ||
            (int64_t)state->placed_canaries.n < state->desired_canaries)
            return false;
        for (uint32_t k = 0; k < state->placed_canaries.n; k++) {
            const struct nm_alloc *alloc =
                store_alloc(server->store, state->placed_canaries.v[k]);

            healthy += alloc && sched_alloc_works(server->sched, alloc);
        }
        if (healthy < state->desired_canaries)
            return false;
    }
    return any;
}

/* ---- progress deadline ------------------------------------------------------------- */

static bool group_is_done(const struct watched_deployment *watched, const char *name,
                          const struct nm_deployment_state *state)
{
    if (state->desired_canaries > 0 && !state->promoted)
        return false;
    return survey_count_reported(state) >= state->desired_total &&
           survey_healthy(&watched->survey, name) >= state->desired_total;
}

/* Returns the latest deadline of all groups if the deployment only waits for allocations
 * that have stopped working, and otherwise 0. A group that has finished early thus gets
 * time to recover. */
static int64_t deployment_get_recovery_deadline(const struct watched_deployment *watched,
                                                const struct nm_deployment *deployment)
{
    int64_t last = 0;

    if (!watched->survey.has_unready)
        return 0;
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *group = deployment->task_groups.v[i];

        if (!group_is_done(watched, deployment->task_groups.k[i], group))
            return 0;
        if (!nm_time_is_zero(group->require_progress_by))
            last = NM_MAX(last, nm_time_to_ns(group->require_progress_by));
    }
    return last;
}

/* Returns the earliest time by which an unfinished group must make progress, or 0. */
static int64_t deployment_get_deadline(const struct watched_deployment *watched,
                                       const struct nm_deployment *deployment)
{
    int64_t first = 0;

    /* A blocked region has finished its part, and a pause forbids progress. */
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_BLOCKED) ||
        nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED))
        return 0;
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];
        int64_t by = nm_time_to_ns(state->require_progress_by);

        if (nm_time_is_zero(state->require_progress_by) || by <= 0)
            continue;
        if (first && by >= first)
            continue;
        if (!group_is_done(watched, deployment->task_groups.k[i], state))
            first = by;
    }
    return first ? first : deployment_get_recovery_deadline(watched, deployment);
}

/* Returns true if a group has too few healthy allocations, and sets *ret_rollback if that
 * group has auto_revert. Healthy canaries can wait for their promotion without a time
 * limit. */
static bool deployment_lacks_progress(const struct watched_deployment *watched,
                                      const struct nm_deployment *deployment,
                                      bool *ret_rollback)
{
    bool fails = false;

    if (deployment_get_recovery_deadline(watched, deployment)) {
        *ret_rollback = watched->survey.unready_reverts;
        return true;
    }
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_deployment_state *state = deployment->task_groups.v[i];
        bool canary = state->desired_canaries > 0 && !state->promoted;

        if (survey_healthy(&watched->survey, deployment->task_groups.k[i]) >=
            (canary ? state->desired_canaries : state->desired_total))
            continue;
        fails = true;
        *ret_rollback = *ret_rollback || state->auto_revert;
    }
    return fails;
}

static void watched_on_deadline(void *arg)
{
    watched_start_survey(arg, SURVEY_DEADLINE);
}

static void watched_schedule_deadline(struct watched_deployment *watched,
                                      const struct nm_deployment *deployment)
{
    struct server *server = watched->watcher->server;
    int64_t next = deployment_get_deadline(watched, deployment);

    if (next == watched->cutoff)
        return;
    watched->cutoff = next;
    env_timer_cancel(server->env, &watched->deadline);
    if (next)
        env_timer(server->env, &watched->deadline, NM_MAX(next - server_now(server), 0),
                  watched_on_deadline, watched);
}

/* ---- checks ------------------------------------------------------------------------ */

static void deployment_replace_allocs(struct watched_deployment *watched,
                                      const struct nm_deployment *deployment)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_alloc_update_desired_transition_request *req =
        NM_NEW(arena, nm_alloc_update_desired_transition_request);
    struct nm_desired_transition *transition = NM_NEW(arena, nm_desired_transition);

    transition->reschedule = true;
    NM_SET(nm_desired_transition, transition, reschedule);
    for (uint32_t i = 0; i < watched->survey.to_replace.n; i++)
        nm_dict_put(arena, &req->allocs, watched->survey.to_replace.v[i], transition);
    nm_list_push(arena, &req->evals,
                 deploy_make_eval(watched->watcher->server, arena, deployment));
    watched_propose(watched, FSM_alloc_desired_transition, req);
}

static void watched_on_batch_timer(void *arg)
{
    watched_start_survey(arg, SURVEY_REPLACE);
}

/* Returns true if the deployment has a failed allocation that the scheduler would replace
 * once the deployment is over. */
static bool deployment_has_unreplaced_alloc(struct server *server,
                                            const struct nm_deployment *deployment)
{
    struct store_iter it = store_allocs_by_deployment(server->store, deployment->id);
    const struct store_alloc *row;

    while ((row = store_next_alloc(&it)) != NULL) {
        if (row->is_client_terminal && survey_failed(store_alloc_open(row)))
            return true;
    }
    return false;
}

static void deployment_end_watch(struct watched_deployment *watched,
                                 const struct nm_deployment *deployment)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct server *server = watched->watcher->server;
    struct nm_eval_update_request *req = NM_NEW(arena, nm_eval_update_request);

    if (deployment && nm_state_is(deployment->status, NM_DEPLOYMENT_SUCCESSFUL) &&
        deployment_has_unreplaced_alloc(server, deployment)) {
        nm_list_push(arena, &req->evals, deploy_make_eval(server, arena, deployment));
        watched_propose(watched, FSM_eval_update, req);
    }
    watched_remove(watched);
}

static void deployment_act_on_survey(struct watched_deployment *watched,
                                     const struct nm_deployment *deployment)
{
    const struct server_survey *survey = &watched->survey;
    struct server *server = watched->watcher->server;

    watched_schedule_deadline(watched, deployment);
    if (survey->fail) {
        deployment_fail(watched, deployment, "Failed due to unhealthy allocations",
                        survey->rollback);
        return;
    }
    if ((survey->eval || survey->replace) && !watched->batch.armed)
        env_timer(server->env, &watched->batch, BATCH_WAIT, watched_on_batch_timer,
                  watched);
    if (!nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED) &&
        deployment_can_auto_promote(server, deployment))
        deployment_promote(watched, deployment);
}

/* Acts on the result of a survey of the deployment's allocations (survey.h). The state
 * may have changed during the survey. */
static void watched_on_survey(void *arg)
{
    struct watched_deployment *watched = arg;
    const struct nm_deployment *deployment =
        store_deployment(watched->watcher->server->store, watched->id);
    bool rollback = false;

    if (watched->busy || !deployment || !fsm_deployment_is_active(deployment)) {
        watched->pending = true;
        if (watched->purpose == SURVEY_DEADLINE)
            watched->cutoff = 0; /* the next check sets the timer again */
    } else if (watched->purpose == SURVEY_REPLACE) {
        deployment_replace_allocs(watched, deployment);
    } else if (watched->purpose == SURVEY_CHECK) {
        deployment_act_on_survey(watched, deployment);
    } else if (deployment_get_deadline(watched, deployment) != watched->cutoff) {
        watched_schedule_deadline(watched, deployment);
    } else if (deployment_lacks_progress(watched, deployment, &rollback)) {
        deployment_fail(watched, deployment, "Failed due to progress deadline", rollback);
    }
    survey_stop(&watched->survey);
    if (watched->pending && !watched->busy) {
        watched->pending = false;
        watched_schedule_check(watched);
    }
}

static void watched_start_survey(struct watched_deployment *watched,
                                 enum survey_purpose purpose)
{
    struct server *server = watched->watcher->server;
    const struct nm_deployment *deployment = store_deployment(server->store, watched->id);

    if (!watched->watcher->enabled)
        return;
    /* A proposal or survey can be running here, for example if another timer of the same
     * loop iteration started it [D1]. */
    if (watched->busy || watched->survey.running) {
        watched->pending = true;
        if (purpose == SURVEY_DEADLINE)
            watched->cutoff = 0;
    } else if (deployment && fsm_deployment_is_active(deployment)) {
        watched->purpose = purpose;
        if (survey_begin(&watched->survey, server, deployment, &watched->census,
                         watched_on_survey, watched))
            watched_on_survey(watched);
    } else if (purpose == SURVEY_CHECK) {
        deployment_end_watch(watched, deployment);
    }
}

static void watched_check(void *arg)
{
    watched_start_survey(arg, SURVEY_CHECK);
}

/* ---- list of watched deployments --------------------------------------------------- */

static struct watched_deployment *watched_get(struct deployment_watcher *watcher,
                                              const char *id)
{
    struct watched_deployment *watched = nm_map_get(watcher->watched, id);

    if (watched)
        return watched;
    watched = nm_alloc(sizeof *watched);
    watched->watcher = watcher;
    snprintf(watched->id, sizeof watched->id, "%s", id);
    nm_map_put(watcher->watched, id, watched);
    return watched;
}

static void watched_remove(struct watched_deployment *watched)
{
    struct server *server = watched->watcher->server;

    nm_map_del(watched->watcher->watched, watched->id);
    env_timer_cancel(server->env, &watched->check);
    env_timer_cancel(server->env, &watched->batch);
    env_timer_cancel(server->env, &watched->deadline);
    survey_stop(&watched->survey);
    if (watched->busy)
        watched->removed = true;
    else
        watched_free(watched);
}

static void watched_remove_all(struct deployment_watcher *watcher)
{
    env_timer_cancel(watcher->server->env, &watcher->forget);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->watched, &iter);)
        watched_remove(iter.val);
}

/* Stops watching deployments in batches. There can be tens of thousands, and a server
 * that has lost the leadership must stay responsive for the election. */
static void watched_remove_some(void *arg)
{
    struct deployment_watcher *watcher = arg;
    struct nm_map_iter iter = { 0 };

    for (int n = 0; n < FORGET_MAX && nm_map_next(watcher->watched, &iter); n++)
        watched_remove(iter.val);
    if (nm_map_count(watcher->watched))
        env_timer(watcher->server->env, &watcher->forget, 0, watched_remove_some,
                  watcher);
}

static void deploy_on_deployment(struct deployment_watcher *watcher,
                                 const struct nm_deployment *deployment, bool deleted)
{
    struct watched_deployment *watched;

    if (!deleted && fsm_deployment_is_active(deployment)) {
        watched_schedule_check(watched_get(watcher, deployment->id));
        return;
    }
    watched = nm_map_get(watcher->watched, deployment->id);
    if (watched)
        watched_schedule_check(watched); /* the last check removes it */
}

static void deploy_on_alloc(struct deployment_watcher *watcher,
                            const struct nm_alloc *alloc)
{
    struct watched_deployment *watched =
        nm_empty(alloc->deployment_id)
            ? NULL
            : nm_map_get(watcher->watched, alloc->deployment_id);

    if (watched)
        watched_schedule_check(watched);
}

/* Returns the watched deployment of an allocation, or NULL. `row` can be NULL. */
static struct watched_deployment *watched_find(const struct deployment_watcher *watcher,
                                               const struct store_alloc *row)
{
    return row ? nm_map_get(watcher->watched, nm_s(row->deployment_id)) : NULL;
}

static void deploy_on_change(int table, const void *old, const void *new_, uint64_t index,
                             void *arg)
{
    const struct deployment_watcher *watcher = arg;
    struct watched_deployment *watched;

    (void)index;
    if (table != STORE_ALLOCS)
        return;
    /* An update in place moves the allocation to another deployment. */
    if ((watched = watched_find(watcher, old)) != NULL)
        census_on_change(&watched->census, old, NULL);
    if ((watched = watched_find(watcher, new_)) != NULL)
        census_on_change(&watched->census, NULL, new_);
}

void deploy_touch(struct server *server, const char *id)
{
    struct watched_deployment *watched =
        server->deploy->enabled ? nm_map_get(server->deploy->watched, id) : NULL;

    if (watched)
        watched_schedule_check(watched);
}

static void deploy_on_fact(struct server *server, uint64_t index,
                           const struct fsm_fact *fact, void *arg)
{
    struct deployment_watcher *watcher = arg;

    (void)server;
    (void)index;
    if (!watcher->enabled)
        return;
    switch (fact->kind) {
    case FACT_DEPLOYMENT:
    case FACT_DEPLOYMENT_DELETED:
        deploy_on_deployment(watcher, fact->obj, fact->kind == FACT_DEPLOYMENT_DELETED);
        break;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
        deploy_on_alloc(watcher, fact->obj);
        break;
    default:
        break;
    }
}

bool deploy_move(struct server *server, const char *id, enum deploy_step to,
                 const char *reason)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct watched_deployment *watched = nm_map_get(server->deploy->watched, id);
    const struct nm_deployment *deployment = store_deployment(server->store, id);
    struct nm_deployment_status_update_request *req;
    bool rollback = false;

    if (!watched || watched->busy || !deployment)
        return false;
    if (to == DEPLOY_FAILS) {
        for (uint32_t i = 0; i < deployment->task_groups.n; i++)
            rollback |=
                NM_AT(nm_deployment_state, deployment->task_groups, i)->auto_revert;
        deployment_fail(watched, deployment, reason, rollback);
        return watched->busy;
    }
    req = NM_NEW(arena, nm_deployment_status_update_request);
    req->deployment_update = deploy_make_status_update(
        server, arena, deployment,
        to == DEPLOY_RUNS ? nm_state_text(NM_DEPLOYMENT_RUNNING)
                          : nm_state_text(NM_DEPLOYMENT_SUCCESSFUL),
        reason);
    /* After a success, a failover replaces the allocations of the earlier release. */
    if (to == DEPLOY_RUNS ||
        store_job_failover(server->store, deployment->namespace, deployment->job_id))
        req->eval = deploy_make_eval(server, arena, deployment);
    watched_propose(watched, FSM_deployment_status, req);
    return true;
}

/* ---- leadership -------------------------------------------------------------------- */

/* Starts to watch a stored deployment after this server became the leader. Successful
 * deployments are included, because the previous leader may have been lost before it
 * checked them for the last time. */
static void deploy_restore_watch(void *arg, const void *row)
{
    const struct nm_deployment *deployment = row;
    struct deployment_watcher *watcher = arg;

    if (nm_state_is(deployment->status, NM_DEPLOYMENT_SUCCESSFUL) &&
        store_latest_deployment(watcher->server->store, deployment->namespace,
                                deployment->job_id) == deployment &&
        deployment_has_unreplaced_alloc(watcher->server, deployment))
        watched_schedule_check(watched_get(watcher, deployment->id));
    else
        deploy_on_deployment(watcher, deployment, false);
}

static void deploy_establish(struct server *server, void *arg)
{
    struct deployment_watcher *watcher = arg;

    watched_remove_all(watcher); /* deployments of an earlier term */
    watcher->enabled = true;
    watcher->all.each = deploy_restore_watch;
    watcher->all.arg = watcher;
    walk_begin(&watcher->all, server, store_deployments(server->store, NULL));
}

static void deploy_revoke(struct server *server, void *arg)
{
    struct deployment_watcher *watcher = arg;

    (void)server;
    watcher->enabled = false;
    walk_stop(&watcher->all);
    watched_remove_some(watcher);
}

void deploy_init(struct server *server)
{
    struct deployment_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    watcher->watched = nm_map_new();
    server->deploy = watcher;
    server_leader_hook(server, "deployments", deploy_establish, deploy_revoke, watcher);
    store_on_change(server->store, deploy_on_change, watcher);
    server_on_fact(server, deploy_on_fact, watcher);
}

void deploy_free(struct server *server)
{
    struct deployment_watcher *watcher = server->deploy;

    if (!watcher)
        return;
    /* the consensus has already called the callbacks of all proposals */
    assert(!watcher->busy);
    watcher->enabled = false;
    watched_remove_all(watcher);
    nm_map_free(watcher->watched);
    free(watcher);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Launches periodic jobs (docs/internals/servers.md, "Periodic jobs"). The periodic job
 * is a template: at each scheduled time the leader registers a child
 * "parent/periodic-<unix seconds>" with an evaluation.
 *
 *    job registered --> listed with its next time --time--> launch, next time
 *    stopped, purged, not enabled --> removed from the list
 *
 * The log records the last launch of every parent, written in the same entry as the
 * child. So a new leader knows which launches were missed, and makes up for them as
 * catch_up says: not at all, with one launch, or with one launch for each missed time.
 *
 * [P1] With prohibit_overlap, a job is not launched while a child has an unfinished
 * evaluation or allocation, or is proposed and not applied yet.
 *
 * [P2] The wall clock can be changed, so the timer runs at least once a minute. If the
 * clock jumps ahead, one launch replaces those that it skips. If it is set back, the next
 * launch times are computed again.
 *
 * [P3] The name of a child contains its launch time in seconds. No two launches get the
 * same second.
 *
 * [P4] The next launch is later than the recorded one, so that a leader whose clock is
 * behind repeats no launch. A record that is more than CLOCK_BEHIND_MAX_NS in the future
 * comes from a wrong clock, and is ignored.
 *
 * [P5] After a refused launch, the job is degraded until a launch succeeds. A full
 * namespace is treated like an outage: catch_up applies when there is space again. */
#include <stdio.h>

#include "base/logging/log.h"
#include "server/internal.h"
#include "server/walk.h"
#include "server/watchers.h"
#include "jobspec/jobspec.h"

/* Longest time until the next launch is calculated again: the wall clock can be set, and
 * timers do not follow it. */
#define CLOCK_CHECK_NS NM_MINUTE
#define CLOCK_BEHIND_MAX_NS (2 * NM_HOUR) /* [P4] */
#define CATCH_UP_MAX 100 /* maximum catch-up launches of one job after an outage */

struct periodic_job {
    char *ns, *id;
    int64_t next;         /* next launch, Unix time in nanoseconds; 0: none */
    char *failure;        /* [P5] why the last launch has failed, or NULL */
    bool waits_for_space; /* [P5] */
};

struct periodic_launcher {
    struct server *server;
    struct nm_map *jobs; /* struct periodic_job by namespace and ID */
    /* struct pending_launches by namespace and ID of the parent */
    struct nm_map *pending;
    struct nm_timer timer;
    int64_t armed; /* wall clock time at which the timer was set */
    struct server_walk all;
    periodic_failure_cb *on_failure;
    bool enabled;
};

/* Children of one parent that are proposed and not applied yet. */
struct pending_launches {
    size_t n;
    int64_t last; /* launch time in the newest child's name, Unix seconds */
};

/* ---- launch times ------------------------------------------------------------------ */

bool periodic_zone_known(const char *name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_zone *zone;

    return jobspec_zone_load(name, arena, &zone);
}

/* ---- launches ---------------------------------------------------------------------- */

static bool eval_is_finished(const struct nm_eval *eval)
{
    return nm_state_is(eval->status, NM_EVAL_COMPLETE) ||
           nm_state_is(eval->status, NM_EVAL_FAILED) ||
           nm_state_is(eval->status, NM_EVAL_CANCELED);
}

static bool child_is_running(const struct store *store, const struct nm_job *child)
{
    struct store_iter it = store_evals_by_job(store, child->namespace, child->id);
    const struct store_alloc *row;
    const struct nm_eval *eval;

    if (store_job_order(store, child->namespace, child->id) &&
        !nm_state_is(child->status, NM_JOB_DEAD))
        return true; /* the child may be waiting for its schedule or a dependency */
    while ((eval = store_next(&it)) != NULL) {
        if (!eval_is_finished(eval))
            return true;
    }
    it = store_allocs_by_job(store, child->namespace, child->id);
    while ((row = store_next_alloc(&it)) != NULL) {
        if (!row->is_terminal || (!row->is_client_terminal &&
                                  jobspec_alloc_stopping_until(store_alloc_open(row))))
            return true;
    }
    return false;
}

static struct pending_launches *pending_launches_get(struct server *server,
                                                     const struct nm_job *parent)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", parent->namespace, parent->id);

    return nm_map_get(server->periodic->pending, key);
}

/* Returns true if a child of the job is unfinished, so that a new launch would overlap
 * with it [P1]. */
static bool launch_would_overlap(struct server *server, const struct nm_job *job)
{
    struct store_iter it = store_jobs_by_parent(server->store, job->id);
    const struct nm_job *child;

    if (!job->periodic->prohibit_overlap)
        return false;
    if (pending_launches_get(server, job) ||
        tombstones_count_children(server->store, job->namespace, job->id))
        return true;
    while ((child = store_next(&it)) != NULL) {
        if (nm_streq(child->namespace, job->namespace) &&
            child_is_running(server->store, child))
            return true;
    }
    return false;
}

static struct nm_job *child_new(struct nm_arena *arena, const struct nm_job *parent,
                                int64_t at_ns, int64_t now)
{
    struct nm_job *job = NM_COPY(arena, nm_job, parent);

    job->id = nm_arena_printf(arena, "%s/periodic-%lld", parent->id,
                              (long long)(at_ns / NM_SECOND));
    job->name = job->id;
    job->parent_id = nm_arena_str(arena, parent->id);
    job->periodic = NULL;
    /* stop_at ends the launches, not the work that was launched. */
    if (job->schedule && !job->schedule->cron && nm_empty(job->schedule->start_at))
        job->schedule = NULL;
    else if (job->schedule)
        job->schedule->stop_at = "";
    job->status = job->status_description = "";
    job->stable = false;
    job->version_tag = NULL;
    job->version = job->create_index = job->modify_index = job->job_modify_index = 0;
    job->submit_time = now;
    return job;
}

struct periodic_launch {
    struct periodic_launcher *launcher;
    char *key; /* key of the parent in periodic.pending */
    server_propose_cb *cb;
    void *arg;
};

static bool namespace_has_space(const struct server *server, const char *name)
{
    return server_check_namespace_size(server, name, SERVER_GROWTH_NEW, NM_UNREAD) == 0;
}

/* [P5] Records the result of a launch. `error` is NULL after a success. */
static void periodic_record_result(struct periodic_launcher *launcher,
                                   struct periodic_job *job, const struct nm_error *error)
{
    if (!error && !job->failure)
        return;
    free(job->failure);
    job->failure = error ? nm_strdup(error->what) : NULL;
    launcher->on_failure(launcher->server, job->ns, job->id);
}

void periodic_watch_failures(struct server *server, periodic_failure_cb *callback)
{
    server->periodic->on_failure = callback;
}

/* [P5] Returns the failure that a leader has stored since the last launch, or NULL. */
static const char *job_find_stored_failure(const struct store *store,
                                           const struct nm_job *job)
{
    const struct nm_job_health *health = store_job_health(store, job->namespace, job->id);
    const struct nm_periodic_launch *launch =
        store_periodic_launch(store, job->namespace, job->id);

    if (!fsm_job_has_launches(job) || !health || !launch ||
        health->modify_index < launch->modify_index ||
        !nm_has_prefix(nm_s(health->reason), PERIODIC_FAILURE_PREFIX))
        return NULL;
    return health->reason + strlen(PERIODIC_FAILURE_PREFIX);
}

const char *periodic_get_failure(const struct server *server, const struct nm_job *job)
{
    _cleanup_free_ char *key = NULL;
    const struct periodic_job *listed;

    if (!job->periodic)
        return NULL;
    key = nm_asprintf("%s\n%s", job->namespace, job->id);
    listed = nm_map_get(server->periodic->jobs, key);
    return listed ? listed->failure : job_find_stored_failure(server->store, job);
}

static void launch_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res)
{
    struct periodic_launch *launch = arg;
    struct pending_launches *launches =
        nm_map_get(launch->launcher->pending, launch->key);
    struct periodic_job *listed = nm_map_get(launch->launcher->jobs, launch->key);

    if (--launches->n == 0)
        free(nm_map_del(launch->launcher->pending, launch->key));
    /* The caller of a forced launch receives its error. If the job waits for space, a
     * later launch was refused. */
    if (listed && !listed->waits_for_space && (!error || !launch->cb))
        periodic_record_result(launch->launcher, listed, error);
    if (launch->cb)
        launch->cb(launch->arg, error, index, res);
    else if (error)
        log_warn("periodic",
                 "a periodic launch was not "
                 "applied",
                 "job", strchr(launch->key, '\n') + 1, "reason", error->what, NULL);
    free(launch->key);
    free(launch);
}

static struct periodic_launch *launch_new(struct server *server,
                                          const struct nm_job *parent, int64_t at_ns,
                                          server_propose_cb *cb, void *arg)
{
    struct pending_launches *launches = pending_launches_get(server, parent);
    struct periodic_launch *launch = nm_alloc(sizeof *launch);

    *launch = (struct periodic_launch){ server->periodic, NULL, cb, arg };
    launch->key = nm_asprintf("%s\n%s", parent->namespace, parent->id);
    if (!launches) {
        launches = nm_alloc(sizeof *launches);
        nm_map_put(launch->launcher->pending, launch->key, launches);
    }
    launches->n++;
    launches->last = NM_MAX(launches->last, at_ns / NM_SECOND);
    return launch;
}

static void child_launch(struct server *server, const struct nm_job *parent,
                         int64_t at_ns, char ret_eval_id[NM_UUID_LEN + 1],
                         server_propose_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job_register_request *req = NM_NEW(arena, nm_job_register_request);

    req->job = child_new(arena, parent, at_ns, server_now(server));
    req->eval = evals_make(server, arena, parent->namespace, parent->type,
                           parent->priority, "periodic-job", req->job->id);
    req->opt.namespace = parent->namespace;
    if (!ret_eval_id && jobspec_max_running(parent))
        req->eval = NULL; /* the child gets its evaluation when it leaves the queue */
    if (ret_eval_id)
        snprintf(ret_eval_id, NM_UUID_LEN + 1, "%s", req->eval->id);
    server_propose(server, FSM_job_register, &nm_job_register_request_schema, req,
                   launch_on_applied, launch_new(server, parent, at_ns, cb, arg));
}

/* Returns the first unused launch time, in nanoseconds. A second launch within a second
 * gets the following second, so that it does not become a new version of the first child
 * [P3]. */
static int64_t child_find_free_second(struct server *server, const struct nm_job *parent,
                                      int64_t from_ns)
{
    const struct pending_launches *launches = pending_launches_get(server, parent);
    int64_t at = from_ns / NM_SECOND;

    if (launches)
        at = NM_MAX(at, launches->last + 1);
    for (;; at++) {
        _cleanup_free_ char *id =
            nm_asprintf("%s/periodic-%lld", parent->id, (long long)at);
        if (!store_job(server->store, parent->namespace, id))
            return at * NM_SECOND;
    }
}

/* [P5] Launches a child of a listed job. Returns false if its namespace is full. */
static bool periodic_try_launch(struct periodic_launcher *launcher,
                                const struct nm_job *job, int64_t at_ns)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    struct periodic_job *listed = nm_map_get(launcher->jobs, key);
    struct server *server = launcher->server;
    struct nm_error error = { 0 };

    assert(listed);
    if (server_check_namespace_size(server, listed->ns, SERVER_GROWTH_NEW, &error) < 0) {
        log_warn("periodic", "a periodic launch was not applied", "job", job->id,
                 "reason", error.what, NULL);
        listed->waits_for_space = true;
        periodic_record_result(launcher, listed, &error);
        return false;
    }
    child_launch(server, job, child_find_free_second(server, job, at_ns), NULL, NULL,
                 NULL);
    return true;
}

/* ---- list of periodic jobs --------------------------------------------------------- */

static void periodic_remove_job(struct periodic_launcher *launcher, const char *key)
{
    struct periodic_job *job = nm_map_del(launcher->jobs, key);

    if (!job)
        return;
    free(job->ns);
    free(job->id);
    free(job->failure);
    free(job);
}

/* Returns the job's next launch time that is not in the log yet [P4], or 0. */
static int64_t periodic_find_next_launch(struct periodic_launcher *launcher,
                                         const struct nm_job *job)
{
    const struct nm_periodic_launch *last =
        store_periodic_launch(launcher->server->store, job->namespace, job->id);
    int64_t after_ns = server_now(launcher->server),
            last_ns = last ? nm_time_to_ns(last->launch) : 0;

    if (last_ns > after_ns && last_ns - after_ns <= CLOCK_BEHIND_MAX_NS)
        after_ns = last_ns;
    return nm_time_to_ns(jobspec_periodic_next(job, after_ns));
}

static void periodic_on_timer(void *arg);

static void periodic_schedule(struct periodic_launcher *launcher)
{
    int64_t first = INT64_MAX, now = server_now(launcher->server);
    bool set_back = now < launcher->armed - CLOCK_CHECK_NS; /* [P2] */

    launcher->armed = now;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(launcher->jobs, &iter);) {
        struct periodic_job *job = iter.val;
        const struct nm_job *j =
            set_back ? store_job(launcher->server->store, job->ns, job->id) : NULL;

        if (j)
            job->next = periodic_find_next_launch(launcher, j);
        if (job->next)
            first = NM_MIN(first, job->next);
        if (job->waits_for_space)
            first = NM_MIN(first, now + CLOCK_CHECK_NS);
    }
    env_timer_cancel(launcher->server->env, &launcher->timer);
    if (first != INT64_MAX)
        env_timer(launcher->server->env, &launcher->timer,
                  NM_MIN(NM_MAX(first - now, 0), CLOCK_CHECK_NS), periodic_on_timer,
                  launcher);
}

static void periodic_update_job(struct periodic_launcher *launcher,
                                const struct nm_job *job)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    struct periodic_job *periodic_job = nm_map_get(launcher->jobs, key);

    if (!fsm_job_has_launches(job)) {
        periodic_remove_job(launcher, key);
        return;
    }
    if (!periodic_job) {
        const char *failure = job_find_stored_failure(launcher->server->store, job);

        periodic_job = nm_alloc(sizeof *periodic_job);
        periodic_job->failure = failure ? nm_strdup(failure) : NULL;
        periodic_job->ns = nm_strdup(job->namespace);
        periodic_job->id = nm_strdup(job->id);
        nm_map_put(launcher->jobs, key, periodic_job);
    }
    periodic_job->next = periodic_find_next_launch(launcher, job);
}

/* Launches a child for each time from `first` to now, the oldest first. */
static void periodic_launch_all(struct periodic_launcher *launcher,
                                const struct nm_job *job, int64_t first)
{
    int64_t now = server_now(launcher->server), at = first;

    for (int n = 0; at && at <= now;
         n++, at = nm_time_to_ns(jobspec_periodic_next(job, at))) {
        bool last = n == CATCH_UP_MAX - 1;

        /* The launch that reaches CATCH_UP_MAX uses the current time, so that the next
         * leader skips the remaining missed launches. */
        if (!periodic_try_launch(launcher, job, last ? now : at))
            return;
        if (last) {
            log_warn(
                "periodic",
                "too many periodic launches were missed; the remaining ones are skipped",
                "job", job->id, "namespace", job->namespace, NULL);
            return;
        }
    }
}

static void periodic_launch_due(struct periodic_launcher *launcher,
                                struct periodic_job *job, const struct nm_job *j)
{
    int64_t at = job->next, now = server_now(launcher->server);

    job->next =
        nm_time_to_ns(jobspec_periodic_next(j, now - at > CLOCK_CHECK_NS ? now : at));
    if (now - at > CLOCK_CHECK_NS && nm_streq(j->periodic->catch_up, "none"))
        return;
    if (now - at > CLOCK_CHECK_NS && nm_streq(j->periodic->catch_up, "all")) {
        periodic_launch_all(launcher, j, at);
        return;
    }
    if (launch_would_overlap(launcher->server, j)) {
        log_debug("periodic", "launch skipped, because the previous job is still running",
                  "job", j->id, "namespace", j->namespace, NULL);
        return;
    }
    periodic_try_launch(launcher, j, at);
}

static bool periodic_launch_missed(struct periodic_launcher *launcher,
                                   const struct nm_job *job);

/* [P5] Makes up for the refused launches if the namespace has space again. */
static void periodic_retry(struct periodic_launcher *launcher,
                           struct periodic_job *listed, const struct nm_job *job)
{
    if (!namespace_has_space(launcher->server, listed->ns))
        return;
    listed->waits_for_space = false;
    if (periodic_launch_missed(launcher, job)) /* This includes a due launch. */
        listed->next = periodic_find_next_launch(launcher, job);
}

static void periodic_on_timer(void *arg)
{
    struct periodic_launcher *launcher = arg;
    int64_t now = server_now(launcher->server);

    for (struct nm_map_iter iter = { 0 };
         launcher->enabled && nm_map_next(launcher->jobs, &iter);) {
        struct periodic_job *job = iter.val;
        const struct nm_job *j = store_job(launcher->server->store, job->ns, job->id);

        if (j && job->waits_for_space)
            periodic_retry(launcher, job, j);
        if (j && job->next && job->next <= now)
            periodic_launch_due(launcher, job, j);
    }
    if (launcher->enabled)
        periodic_schedule(launcher);
}

static void periodic_on_fact(struct server *server, uint64_t index,
                             const struct fsm_fact *fact, void *arg)
{
    struct periodic_launcher *launcher = arg;
    const struct nm_job *job = fact->obj, *old = fact->old;

    (void)server;
    (void)index;
    if (!launcher->enabled)
        return;
    if (fact->kind == FACT_JOB_DELETED) {
        _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);

        periodic_remove_job(launcher, key);
    } else if (fact->kind == FACT_JOB && (job->periodic || (old && old->periodic))) {
        periodic_update_job(launcher, job);
        periodic_schedule(launcher);
    }
}

/* ---- launch by request ------------------------------------------------------------- */

int periodic_force(struct server *server, const struct nm_job *job, char ret_eval_id[37],
                   server_propose_cb *cb, void *arg, struct nm_error *reterr)
{
    struct periodic_launcher *launcher = server->periodic;
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    struct periodic_job *listed = nm_map_get(launcher->jobs, key);
    const struct nm_job *stored = store_job(server->store, job->namespace, job->id);

    if (!job->periodic)
        return nm_fail(reterr, NM_EVALIDATION, "can't force launch non-periodic job");
    if (!launcher->enabled || !listed || !stored)
        return nm_fail(reterr, NM_EVALIDATION,
                       "can't force run non-tracked job \"%s\" (%s)", job->id,
                       job->namespace);
    /* [P5] The record of this launch would hide the refused ones. */
    if (listed->waits_for_space && nm_streq(stored->periodic->catch_up, "all"))
        periodic_retry(launcher, listed, stored);
    else if (namespace_has_space(server, listed->ns))
        listed->waits_for_space = false;
    child_launch(server, job, child_find_free_second(server, job, server_now(server)),
                 ret_eval_id, cb, arg);
    return 0;
}

/* ---- leadership -------------------------------------------------------------------- */

static bool jobs_have_same_launches(const struct nm_job *job, const struct nm_job *other)
{
    return other && fsm_job_has_launches(other) &&
           nm_equal(&nm_periodic_config_schema, job->periodic, other->periodic) &&
           !job->schedule == !other->schedule &&
           (!job->schedule ||
            nm_equal(&nm_schedule_schema, job->schedule, other->schedule));
}

/* Returns the time since which the stored versions have had the job's launch times.
 * Before it, the job can have had other times, or have been disabled. */
static int64_t job_find_launches_start(const struct store *store,
                                       const struct nm_job *job)
{
    while (job->version > 0) {
        const struct nm_job *older =
            store_job_version(store, job->namespace, job->id, job->version - 1);

        if (!jobs_have_same_launches(job, older))
            break;
        job = older;
    }
    return job->submit_time;
}

/* Applies catch_up. Returns false if no launch is needed. */
static bool periodic_launch_missed(struct periodic_launcher *launcher,
                                   const struct nm_job *job)
{
    const struct nm_periodic_launch *launch =
        store_periodic_launch(launcher->server->store, job->namespace, job->id);
    const struct pending_launches *pending = pending_launches_get(launcher->server, job);
    int64_t now = server_now(launcher->server), after_ns, missed;

    if (!launch)
        return false;
    after_ns = NM_MAX(nm_time_to_ns(launch->launch),
                      job_find_launches_start(launcher->server->store, job));
    if (pending)
        after_ns = NM_MAX(after_ns, pending->last * NM_SECOND);
    missed = nm_time_to_ns(jobspec_periodic_next(job, after_ns));
    if (!missed || missed > now || nm_streq(job->periodic->catch_up, "none") ||
        launch_would_overlap(launcher->server, job))
        return false;
    log_info("periodic",
             "launched late, because the cluster had no leader or no space at the "
             "scheduled time",
             "job", job->id, "namespace", job->namespace, NULL);
    if (nm_streq(job->periodic->catch_up, "all"))
        periodic_launch_all(launcher, job, missed);
    else
        periodic_try_launch(launcher, job, now);
    return true;
}

static void periodic_restore_job(void *arg, const void *row)
{
    if (!fsm_job_has_launches(row))
        return;
    periodic_update_job(arg, row);
    periodic_launch_missed(arg, row);
}

static void periodic_on_batch_restored(void *arg)
{
    periodic_schedule(arg);
}

static void periodic_establish(struct server *server, void *arg)
{
    struct periodic_launcher *launcher = arg;

    launcher->enabled = true;
    launcher->all.each = periodic_restore_job;
    launcher->all.part = periodic_on_batch_restored;
    launcher->all.arg = launcher;
    walk_begin(&launcher->all, server, store_jobs(server->store, NULL, NULL));
}

static void periodic_remove_all_jobs(struct periodic_launcher *launcher)
{
    env_timer_cancel(launcher->server->env, &launcher->timer);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(launcher->jobs, &iter);)
        periodic_remove_job(launcher, iter.key);
}

static void periodic_revoke(struct server *server, void *arg)
{
    struct periodic_launcher *launcher = arg;

    (void)server;
    launcher->enabled = false;
    walk_stop(&launcher->all);
    periodic_remove_all_jobs(launcher);
}

void periodic_init(struct server *server)
{
    struct periodic_launcher *launcher = nm_alloc(sizeof *launcher);

    launcher->server = server;
    launcher->jobs = nm_map_new();
    launcher->pending = nm_map_new();
    server->periodic = launcher;
    server_leader_hook(server, "periodic", periodic_establish, periodic_revoke, launcher);
    server_on_fact(server, periodic_on_fact, launcher);
}

void periodic_free(struct server *server)
{
    struct periodic_launcher *launcher = server->periodic;

    if (!launcher)
        return;
    periodic_remove_all_jobs(launcher);
    /* the consensus has already called the callbacks of all proposals */
    assert(nm_map_count(launcher->pending) == 0);
    nm_map_free(launcher->pending);
    nm_map_free(launcher->jobs);
    free(launcher);
}

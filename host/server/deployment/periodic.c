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
 * comes from a wrong clock, and is ignored. */
#include <stdio.h>

#include "base/logging/log.h"
#include "server/internal.h"
#include "server/walk.h"
#include "server/watchers.h"
#include "rules/rules.h"

/* Longest time until the next launch is calculated again: the wall clock can be set, and
 * timers do not follow it. */
#define CLOCK_CHECK_NS NM_MINUTE
#define CLOCK_BEHIND_MAX_NS (2 * NM_HOUR) /* [P4] */
#define CATCH_UP_MAX 100 /* maximum catch-up launches of one job after an outage */

struct tracked {
    char *ns, *id;
    int64_t next; /* next launch, Unix time in nanoseconds; 0: none */
};

struct periodic {
    struct server *s;
    struct nm_map *jobs; /* struct tracked by namespace and ID */
    /* struct pending_launches by namespace and ID of the parent */
    struct nm_map *pending;
    struct nm_timer timer;
    int64_t armed; /* wall clock time at which the timer was set */
    struct walk all;
    bool enabled;
};

/* Children of one parent that are proposed and not applied yet. */
struct pending_launches {
    size_t n;
    int64_t last; /* launch time in the newest child's name, Unix seconds */
};

static const struct nm_time never = { NM_TIME_ZERO_SEC, 0, -1 };

/* ---- launch times ------------------------------------------------------------------ */

bool periodic_zone_known(const char *name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_zone *z;

    return nm_zone_load(name, a, &z);
}

static int64_t cron_spec_next(const char *spec, const struct nm_zone *z,
                              int64_t after_sec)
{
    struct nm_cron c;

    return nm_cron_parse(spec, &c, NM_UNREAD) < 0 ? NM_CRON_NONE
                                                  : nm_cron_next(&c, z, after_sec);
}

struct nm_time periodic_next(const struct nm_job *j, int64_t after_ns)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_periodic_config *p = j->periodic;
    int64_t start = j->schedule ? nm_schedule_date_ns(j->schedule->start_at) : 0;
    int64_t stop = j->schedule ? nm_schedule_date_ns(j->schedule->stop_at) : 0;
    int64_t after = NM_MAX(after_ns, start - 1) / NM_SECOND, best = NM_CRON_NONE, t,
            begin, end;
    struct nm_time next;
    struct nm_zone *z;

    if (!p || !p->enabled || !nm_zone_load(p->time_zone, a, &z))
        return never;
    if (!nm_empty(p->spec))
        best = cron_spec_next(p->spec, z, after);
    /* NM_CRON_NONE (no next time) compares as the earliest time, so a spec without a next
     * time discards the results of the specs before it. This matches Nomad. */
    for (uint32_t i = 0; nm_empty(p->spec) && i < p->specs.n; i++) {
        t = cron_spec_next(p->specs.v[i], z, after);
        if (best == NM_CRON_NONE || t < best)
            best = t;
    }
    if (best == NM_CRON_NONE || (stop && best * NM_SECOND >= stop))
        return never;
    next = nm_time_from_ns(best * NM_SECOND);
    if (z) /* the time is shown in the zone of the job */
        next.zone_min = (int16_t)(nm_zone_offset(z, best, &begin, &end) / 60);
    return next;
}

/* ---- launches ---------------------------------------------------------------------- */

static bool eval_is_finished(const struct nm_eval *e)
{
    return nm_streq(e->status, "complete") || nm_streq(e->status, "failed") ||
           nm_streq(e->status, "canceled");
}

static bool child_is_running(const struct store *s, const struct nm_job *child)
{
    struct store_iter it = store_evals_by_job(s, child->namespace, child->id);
    const struct store_alloc *a;
    const struct nm_eval *e;

    if (store_job_order(s, child->namespace, child->id) &&
        !nm_streq(child->status, "dead"))
        return true; /* the child may be waiting for its schedule or a dependency */
    while ((e = store_next(&it)) != NULL) {
        if (!eval_is_finished(e))
            return true;
    }
    it = store_allocs_by_job(s, child->namespace, child->id);
    while ((a = store_next_alloc(&it)) != NULL) {
        if (!a->is_terminal ||
            (!a->is_client_terminal && nm_alloc_stopping_until(store_alloc_open(a))))
            return true;
    }
    return false;
}

static struct pending_launches *pending_launches_get(struct server *s,
                                                     const struct nm_job *parent)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", parent->namespace, parent->id);

    return nm_map_get(s->periodic->pending, key);
}

/* Returns true if a child of the job is unfinished, so that a new launch would overlap
 * with it [P1]. */
static bool launch_would_overlap(struct server *s, const struct nm_job *j)
{
    struct store_iter it = store_jobs_by_parent(s->store, j->id);
    const struct nm_job *child;

    if (!j->periodic->prohibit_overlap)
        return false;
    if (pending_launches_get(s, j) ||
        tombstones_count_children(s->store, j->namespace, j->id))
        return true;
    while ((child = store_next(&it)) != NULL) {
        if (nm_streq(child->namespace, j->namespace) && child_is_running(s->store, child))
            return true;
    }
    return false;
}

static struct nm_job *child_new(struct nm_arena *a, const struct nm_job *parent,
                                int64_t at_ns, int64_t now)
{
    struct nm_job *j = NM_COPY(a, nm_job, parent);

    j->id = nm_arena_printf(a, "%s/periodic-%lld", parent->id,
                            (long long)(at_ns / NM_SECOND));
    j->name = j->id;
    j->parent_id = nm_arena_str(a, parent->id);
    j->periodic = NULL;
    /* stop_at ends the launches, not the work that was launched. */
    if (j->schedule && !j->schedule->cron && nm_empty(j->schedule->start_at))
        j->schedule = NULL;
    else if (j->schedule)
        j->schedule->stop_at = "";
    j->status = j->status_description = "";
    j->stable = false;
    j->version_tag = NULL;
    j->version = j->create_index = j->modify_index = j->job_modify_index = 0;
    j->submit_time = now;
    return j;
}

struct launch {
    struct periodic *p;
    char *key; /* key of the parent in periodic.pending */
    server_propose_cb *cb;
    void *arg;
};

static void launch_on_applied(void *arg, const struct nm_error *e, uint64_t index,
                              const struct fsm_result *res)
{
    struct launch *l = arg;
    struct pending_launches *f = nm_map_get(l->p->pending, l->key);

    if (--f->n == 0)
        free(nm_map_del(l->p->pending, l->key));
    if (l->cb)
        l->cb(l->arg, e, index, res);
    else if (e)
        log_warn("periodic",
                 "a periodic launch was not "
                 "applied",
                 "job", strchr(l->key, '\n') + 1, "reason", e->what, NULL);
    free(l->key);
    free(l);
}

static struct launch *launch_new(struct server *s, const struct nm_job *parent,
                                 int64_t at_ns, server_propose_cb *cb, void *arg)
{
    struct pending_launches *f = pending_launches_get(s, parent);
    struct launch *l = nm_alloc(sizeof *l);

    *l = (struct launch){ s->periodic, NULL, cb, arg };
    l->key = nm_asprintf("%s\n%s", parent->namespace, parent->id);
    if (!f) {
        f = nm_alloc(sizeof *f);
        nm_map_put(l->p->pending, l->key, f);
    }
    f->n++;
    f->last = NM_MAX(f->last, at_ns / NM_SECOND);
    return l;
}

static void child_launch(struct server *s, const struct nm_job *parent, int64_t at_ns,
                         char ret_eval_id[NM_UUID_LEN + 1], server_propose_cb *cb,
                         void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_job_register_request *req = NM_NEW(a, nm_job_register_request);

    req->job = child_new(a, parent, at_ns, server_now(s));
    req->eval = evals_make(s, a, parent->namespace, parent->type, parent->priority,
                           "periodic-job", req->job->id);
    req->opt.namespace = parent->namespace;
    if (!ret_eval_id && nm_job_max_running(parent))
        req->eval = NULL; /* the child gets its evaluation when it leaves the queue */
    if (ret_eval_id)
        snprintf(ret_eval_id, NM_UUID_LEN + 1, "%s", req->eval->id);
    server_propose(s, FSM_job_register, &nm_job_register_request_schema, req,
                   launch_on_applied, launch_new(s, parent, at_ns, cb, arg));
}

/* Returns the first unused launch time, in nanoseconds. A second launch within a second
 * gets the following second, so that it does not become a new version of the first child
 * [P3]. */
static int64_t child_find_free_second(struct server *s, const struct nm_job *parent,
                                      int64_t from_ns)
{
    const struct pending_launches *f = pending_launches_get(s, parent);
    int64_t at = from_ns / NM_SECOND;

    if (f)
        at = NM_MAX(at, f->last + 1);
    for (;; at++) {
        _cleanup_free_ char *id =
            nm_asprintf("%s/periodic-%lld", parent->id, (long long)at);
        if (!store_job(s->store, parent->namespace, id))
            return at * NM_SECOND;
    }
}

/* ---- list of periodic jobs --------------------------------------------------------- */

static void periodic_remove_job(struct periodic *p, const char *key)
{
    struct tracked *t = nm_map_del(p->jobs, key);

    if (!t)
        return;
    free(t->ns);
    free(t->id);
    free(t);
}

/* Returns the job's next launch time that is not in the log yet [P4], or 0. */
static int64_t periodic_find_next_launch(struct periodic *p, const struct nm_job *job)
{
    const struct nm_periodic_launch *last =
        store_periodic_launch(p->s->store, job->namespace, job->id);
    int64_t after_ns = server_now(p->s), last_ns = last ? nm_time_to_ns(last->launch) : 0;

    if (last_ns > after_ns && last_ns - after_ns <= CLOCK_BEHIND_MAX_NS)
        after_ns = last_ns;
    return nm_time_to_ns(periodic_next(job, after_ns));
}

static void periodic_on_timer(void *arg);

static void periodic_schedule(struct periodic *p)
{
    int64_t first = INT64_MAX, now = server_now(p->s);
    bool set_back = now < p->armed - CLOCK_CHECK_NS; /* [P2] */

    p->armed = now;
    for (struct nm_map_iter i = { 0 }; nm_map_next(p->jobs, &i);) {
        struct tracked *t = i.val;
        const struct nm_job *j = set_back ? store_job(p->s->store, t->ns, t->id) : NULL;

        if (j)
            t->next = periodic_find_next_launch(p, j);
        if (t->next)
            first = NM_MIN(first, t->next);
    }
    env_timer_cancel(p->s->env, &p->timer);
    if (first != INT64_MAX)
        env_timer(p->s->env, &p->timer, NM_MIN(NM_MAX(first - now, 0), CLOCK_CHECK_NS),
                  periodic_on_timer, p);
}

static void periodic_update_job(struct periodic *p, const struct nm_job *j)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", j->namespace, j->id);
    struct tracked *t = nm_map_get(p->jobs, key);

    if (!fsm_job_has_launches(j)) {
        periodic_remove_job(p, key);
        return;
    }
    if (!t) {
        t = nm_alloc(sizeof *t);
        t->ns = nm_strdup(j->namespace);
        t->id = nm_strdup(j->id);
        nm_map_put(p->jobs, key, t);
    }
    t->next = periodic_find_next_launch(p, j);
}

/* Launches a child for each time from `first` to now, the oldest first. */
static void periodic_launch_all(struct periodic *p, const struct nm_job *j, int64_t first)
{
    int64_t now = server_now(p->s), at = first;

    for (int n = 0; at && at <= now; n++, at = nm_time_to_ns(periodic_next(j, at))) {
        bool last = n == CATCH_UP_MAX - 1;

        /* The launch that reaches CATCH_UP_MAX uses the current time, so that the next
         * leader skips the remaining missed launches. */
        child_launch(p->s, j, child_find_free_second(p->s, j, last ? now : at), NULL,
                     NULL, NULL);
        if (last) {
            log_warn(
                "periodic",
                "too many periodic launches were missed; the remaining ones are skipped",
                "job", j->id, "namespace", j->namespace, NULL);
            return;
        }
    }
}

static void periodic_launch_due(struct periodic *p, struct tracked *t,
                                const struct nm_job *j)
{
    int64_t at = t->next, now = server_now(p->s);

    t->next = nm_time_to_ns(periodic_next(j, now - at > CLOCK_CHECK_NS ? now : at));
    if (now - at > CLOCK_CHECK_NS && nm_streq(j->periodic->catch_up, "none"))
        return;
    if (now - at > CLOCK_CHECK_NS && nm_streq(j->periodic->catch_up, "all")) {
        periodic_launch_all(p, j, at);
        return;
    }
    if (launch_would_overlap(p->s, j)) {
        log_debug("periodic", "launch skipped, because the previous job is still running",
                  "job", j->id, "namespace", j->namespace, NULL);
        return;
    }
    child_launch(p->s, j, child_find_free_second(p->s, j, at), NULL, NULL, NULL);
}

static void periodic_on_timer(void *arg)
{
    struct periodic *p = arg;
    int64_t now = server_now(p->s);

    for (struct nm_map_iter i = { 0 }; p->enabled && nm_map_next(p->jobs, &i);) {
        struct tracked *t = i.val;
        const struct nm_job *j = store_job(p->s->store, t->ns, t->id);

        if (j && t->next && t->next <= now)
            periodic_launch_due(p, t, j);
    }
    if (p->enabled)
        periodic_schedule(p);
}

static void periodic_on_fact(struct server *s, uint64_t index, const struct fsm_fact *f,
                             void *arg)
{
    struct periodic *p = arg;
    const struct nm_job *j = f->obj, *old = f->old;

    (void)s;
    (void)index;
    if (!p->enabled)
        return;
    if (f->kind == FACT_JOB_DELETED) {
        _cleanup_free_ char *key = nm_asprintf("%s\n%s", j->namespace, j->id);

        periodic_remove_job(p, key);
    } else if (f->kind == FACT_JOB && (j->periodic || (old && old->periodic))) {
        periodic_update_job(p, j);
        periodic_schedule(p);
    }
}

/* ---- launch by request ------------------------------------------------------------- */

int periodic_force(struct server *s, const struct nm_job *j, char ret_eval_id[37],
                   server_propose_cb *cb, void *arg, struct nm_error *reterr)
{
    struct periodic *p = s->periodic;
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", j->namespace, j->id);

    if (!j->periodic)
        return nm_fail(reterr, NM_EVALIDATION, "can't force launch non-periodic job");
    if (!p->enabled || !nm_map_get(p->jobs, key))
        return nm_fail(reterr, NM_EVALIDATION,
                       "can't force run non-tracked job \"%s\" (%s)", j->id,
                       j->namespace);
    child_launch(s, j, child_find_free_second(s, j, server_now(s)), ret_eval_id, cb, arg);
    return 0;
}

/* ---- leadership -------------------------------------------------------------------- */

static void periodic_launch_missed(struct periodic *p, const struct nm_job *j)
{
    const struct nm_periodic_launch *l =
        store_periodic_launch(p->s->store, j->namespace, j->id);
    int64_t now = server_now(p->s), missed;

    if (!l)
        return;
    /* Before this version, the job can have had other times, or have been disabled. */
    missed =
        nm_time_to_ns(periodic_next(j, NM_MAX(nm_time_to_ns(l->launch), j->submit_time)));
    if (!missed || missed > now || nm_streq(j->periodic->catch_up, "none") ||
        launch_would_overlap(p->s, j))
        return;
    log_info("periodic",
             "launched late, because the cluster had no leader at the "
             "scheduled time",
             "job", j->id, "namespace", j->namespace, NULL);
    if (nm_streq(j->periodic->catch_up, "all"))
        periodic_launch_all(p, j, missed);
    else
        child_launch(p->s, j, child_find_free_second(p->s, j, now), NULL, NULL, NULL);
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

static void periodic_establish(struct server *s, void *arg)
{
    struct periodic *p = arg;

    p->enabled = true;
    p->all.each = periodic_restore_job;
    p->all.part = periodic_on_batch_restored;
    p->all.arg = p;
    walk_begin(&p->all, s, store_jobs(s->store, NULL, NULL));
}

static void periodic_remove_all_jobs(struct periodic *p)
{
    env_timer_cancel(p->s->env, &p->timer);
    for (struct nm_map_iter i = { 0 }; nm_map_next(p->jobs, &i);)
        periodic_remove_job(p, i.key);
}

static void periodic_revoke(struct server *s, void *arg)
{
    struct periodic *p = arg;

    (void)s;
    p->enabled = false;
    walk_stop(&p->all);
    periodic_remove_all_jobs(p);
}

void periodic_init(struct server *s)
{
    struct periodic *p = nm_alloc(sizeof *p);

    p->s = s;
    p->jobs = nm_map_new();
    p->pending = nm_map_new();
    s->periodic = p;
    server_leader_hook(s, "periodic", periodic_establish, periodic_revoke, p);
    server_on_fact(s, periodic_on_fact, p);
}

void periodic_free(struct server *s)
{
    struct periodic *p = s->periodic;

    if (!p)
        return;
    periodic_remove_all_jobs(p);
    /* the consensus has already called the callbacks of all proposals */
    assert(nm_map_count(p->pending) == 0);
    nm_map_free(p->pending);
    nm_map_free(p->jobs);
    free(p);
}

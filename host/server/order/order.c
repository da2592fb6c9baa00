/* SPDX-License-Identifier: Apache-2.0 */
/* Creates evaluations when the start order of a job changes, when a queue has room, and
 * when allocations can be rebalanced (docs/internals/scheduling.md, "Start order").
 *
 *    change of the state, or a time --> the job is due --> check --> one log entry
 *                                           ^                             |
 *                                           `-------- is applied ---------'
 *
 * A check is a dry run of the scheduler, which contains all rules, or an inspection of
 * the queue of a parent job (queue.c). The watcher remembers only which jobs to check, so
 * a new leader continues where the old one stopped.
 *
 * [W1] A job is checked only after the entry of its previous check is applied, so that no
 * decision is made twice.
 *
 * [W2] The wall clock can be changed, so a job that waits for a time is checked at least
 * once a minute.
 *
 * [W3] A job gets no dry run while it is suspected of crashing leaders. The result of its
 * evaluation makes the job due again.
 *
 * [W4] A dry run can have crashed the previous leader. So a new leader makes the first
 * dry run of each job within an evaluation, for which the log counts the lost leaders.
 *
 * [W5] Each namespace has its own lane of due jobs, with one dry run at a time. A dry run
 * can wait long for the scheduler, which must not delay the checks of other namespaces.
 */
#include "server/evaluation/fiber_queue.h"
#include "server/internal.h"
#include "server/walk.h"
#include "server/watchers.h"

#include "base/logging/log.h"
#include "jobspec/jobspec.h"

/* delay before a check, so that one check handles several changes */
#define COALESCE_NS (50 * NM_MILLISECOND)
#define RETRY_NS NM_SECOND       /* pause after an error, and after a move */
#define CLOCK_CHECK_NS NM_MINUTE /* [W2] */
/* least time between two entries that change only the reasons of a job */
#define REASON_REST_NS (3 * NM_SECOND)
/* number of log entries that the previous leader may not have checked */
#define RECENT_ENTRIES 1024
#define RECENT_EVALS                                                                     \
    256 /* most evaluations of a job that job_has_open_eval() inspects                   \
         */

struct order_lane {
    struct nm_list due;  /* struct watched_job */
    struct nm_list link; /* in order_watcher.ready, or in no list */
    size_t job_count;    /* The lane ends with its last job. */
    bool has_dry_run;
};

struct watched_job {
    struct order_watcher *watcher;
    struct order_lane *lane;
    struct nm_arena *arena; /* contains this struct and its strings */
    const char *key, *ns, *id;
    struct nm_arena *needs_arena;
    nomad_strings needs; /* keys of the jobs that this job depends on, in `needs_arena` */
    struct nm_list link; /* in order_lane.due while `queued` is set */
    struct nm_timer timer;
    bool due;    /* something has changed since the last check began */
    bool queued; /* the job waits for its check */
    bool rebalances;
    bool is_untried; /* its first dry run is still due [W4] */
    /* check that is running or whose log entry is not applied yet [W1], or NULL */
    struct order_check *check;
    uint64_t job_modify_index; /* index of the job version that `needs` describes */
    /* monotonic time of the job's last evaluation for rebalancing; 0: none */
    int64_t moved_at;
    int64_t reason_rests_until; /* monotonic time; see REASON_REST_NS */
};

struct order_watcher {
    struct server *server;
    struct nm_map *jobs;       /* struct watched_job by key */
    struct nm_map *dependents; /* by the key of a job: a map of the jobs that need it */
    struct nm_map *lanes;      /* struct order_lane by namespace [W5] */
    struct nm_list ready;      /* lanes that can begin a check */
    struct nm_timer next, nodes;
    struct server_walk walk;
    bool enabled;
};

/* A dry run or a proposal. It can outlive the leadership and the watcher. */
struct order_check {
    struct fiber_task task;
    struct server *server;
    struct nm_arena *arena;      /* contains this struct */
    struct watched_job *watched; /* NULL: the leadership has ended */
    const struct nm_job *job;
    struct sched_output out;
};

static void watcher_run_next(void *arg);

/* ---- jobs and their dependents ----------------------------------------------------- */
static void watcher_wake(struct order_watcher *watcher, int64_t in_ns)
{
    if (!watcher->next.armed && !nm_list_empty(&watcher->ready))
        env_timer(watcher->server->env, &watcher->next, in_ns, watcher_run_next, watcher);
}

/* Keeps a lane in the list `ready` exactly while it can begin a check. */
static void watcher_update_lane(struct order_watcher *watcher, struct order_lane *lane)
{
    if (lane->has_dry_run || nm_list_empty(&lane->due))
        nm_list_del(&lane->link);
    else if (!lane->link.next)
        nm_list_add(&watcher->ready, &lane->link);
}

static struct order_lane *watcher_get_lane(struct order_watcher *watcher, const char *ns)
{
    struct order_lane *lane = nm_map_get(watcher->lanes, ns);

    if (!lane) {
        lane = nm_alloc(sizeof *lane);
        nm_list_init(&lane->due);
        nm_map_put(watcher->lanes, ns, lane);
    }
    return lane;
}

static void watched_set_due(void *arg)
{
    struct watched_job *watched = arg;

    watched->due = true;
    if (watched->queued || watched->check)
        return;
    watched->queued = true;
    nm_list_add(&watched->lane->due, &watched->link);
    watcher_update_lane(watched->watcher, watched->lane);
    watcher_wake(watched->watcher, COALESCE_NS);
}

static struct watched_job *watcher_add_job(struct order_watcher *watcher, const char *ns,
                                           const char *id)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", ns, id);
    struct watched_job *watched = nm_map_get(watcher->jobs, key);
    struct nm_arena *arena;

    if (watched)
        return watched;
    arena = nm_arena_new();
    watched = NM_GET(arena, struct watched_job);
    *watched = (struct watched_job){ .watcher = watcher,
                                     .arena = arena,
                                     .key = nm_arena_str(arena, key) };
    watched->is_untried = watcher->walk.running;
    watched->ns = nm_arena_str(arena, ns);
    watched->id = nm_arena_str(arena, id);
    watched->lane = watcher_get_lane(watcher, ns);
    watched->lane->job_count++;
    nm_map_put(watcher->jobs, key, watched);
    return watched;
}

/* Replaces the dependencies of a job by those of `job`, which can be NULL. */
static void watched_set_needs(struct watched_job *watched, const struct nm_job *job)
{
    struct nm_map *all = watched->watcher->dependents, *set;

    for (uint32_t i = 0; i < watched->needs.n; i++) {
        set = nm_map_get(all, watched->needs.v[i]);
        nm_map_del(set, watched->key);
        if (!nm_map_count(set))
            nm_map_free(nm_map_del(all, watched->needs.v[i]));
    }
    nm_arena_unref(nm_take(&watched->needs_arena));
    watched->needs = (nomad_strings){ 0 };
    if (!job)
        return;
    watched->needs_arena = nm_arena_new();
    watched->needs = jobspec_dependencies(job, watched->needs_arena);
    for (uint32_t i = 0; i < watched->needs.n; i++) {
        watched->needs.v[i] = nm_arena_printf(watched->needs_arena, "%s\n%s", watched->ns,
                                              watched->needs.v[i]);
        set = nm_map_get(all, watched->needs.v[i]);
        if (!set)
            nm_map_put(all, watched->needs.v[i], set = nm_map_new());
        nm_map_put(set, watched->key, watched);
    }
}

static void watched_set_due_at(struct watched_job *watched, int64_t at_ns)
{
    struct server *server = watched->watcher->server;

    env_timer(server->env, &watched->timer,
              NM_MIN(NM_MAX(at_ns - server_now(server), 0), CLOCK_CHECK_NS),
              watched_set_due, watched);
}

static void watched_remove(struct watched_job *watched)
{
    watched_set_needs(watched, NULL);
    env_timer_cancel(watched->watcher->server->env, &watched->timer);
    if (watched->queued)
        nm_list_del(&watched->link);
    if (watched->check)
        watched->check->watched = NULL;
    watcher_update_lane(watched->watcher, watched->lane);
    if (!--watched->lane->job_count)
        free(nm_map_del(watched->watcher->lanes, watched->ns));
    nm_map_del(watched->watcher->jobs, watched->key);
    nm_arena_unref(watched->arena); /* also frees `watched` */
}

/* Schedules a check of a changed job and of the jobs that wait for it. */
static void watcher_touch_job(struct order_watcher *watcher, const char *ns,
                              const char *id)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", ns, id);
    struct watched_job *watched = nm_map_get(watcher->jobs, key);
    const struct nm_map *set = nm_map_get(watcher->dependents, key);

    if (watched)
        watched_set_due(watched);
    for (struct nm_map_iter iter = { 0 }; set && nm_map_next(set, &iter);) {
        const struct nm_job_order *order;

        watched = iter.val;
        order = store_job_order(watcher->server->store, watched->ns, watched->id);
        if (order && order->pending)
            watched_set_due(watched);
    }
}

bool order_watcher_needs_job(const struct server *server, const struct nm_job *job)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    const struct order_watcher *watcher = server->order_watcher;

    /* A new leader does not know all dependents yet. */
    if (watcher->walk.running)
        return true;
    return nm_map_get(watcher->dependents, key) != NULL;
}

bool order_job_delays_steps(const struct server *server, const struct nm_job *job)
{
    return store_job_order(server->store, job->namespace, job->id) ||
           order_watcher_needs_job(server, job);
}

/* ---- checks ------------------------------------------------------------------------ */
static void check_finish(struct order_check *check)
{
    struct watched_job *watched = check->watched;

    nm_arena_unref(check->arena);
    if (!watched)
        return;
    watched->check = NULL;
    if (watched->due)
        watched_set_due(watched);
}

static void check_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                             const struct fsm_result *res)
{
    struct order_check *check = arg;
    struct watched_job *watched = check->watched;

    (void)index;
    (void)res;
    if (watched && error) {
        log_warn("order", "a change of the start order was not applied", "job",
                 watched->id, "namespace", watched->ns, "reason", error->what, NULL);
        env_timer(check->server->env, &watched->timer, RETRY_NS, watched_set_due,
                  watched);
    } else if (watched) {
        watcher_touch_job(watched->watcher, watched->ns, watched->id);
    }
    check_finish(check);
}

static void check_propose(struct order_check *check, enum fsm_command cmd,
                          const void *req)
{
    server_propose(check->server, cmd, fsm_command_schema((uint8_t)cmd), req,
                   check_on_applied, check);
}

/* Returns true if an evaluation of the job is about to run, is delayed after lost
 * leaders or, if `with_blocked` is true, waits for a node. */
static bool job_has_open_eval(const struct server *server, const struct nm_job *job,
                              bool with_blocked)
{
    struct store_iter it = store_evals_by_job(server->store, job->namespace, job->id);
    const struct nm_eval *eval;

    store_iter_reverse(&it);
    for (int n = 0; n < RECENT_EVALS && (eval = store_next(&it)) != NULL; n++) {
        if ((with_blocked && nm_state_is(eval->status, NM_EVAL_BLOCKED)) ||
            (nm_state_is(eval->status, NM_EVAL_PENDING) && !eval->wait.ns &&
             !nm_time_to_ns(eval->wait_until)))
            return true;
    }
    return evals_find_counted(server, job, "") != NULL;
}

static bool order_states_differ(const struct nm_job_order *stored,
                                const struct nm_job_order *now)
{
    if (stored->job_modify_index != now->job_modify_index ||
        stored->groups.n != now->groups.n)
        return true;
    for (uint32_t i = 0; i < now->groups.n; i++) {
        const struct nm_group_order *a = stored->groups.v[i], *b = now->groups.v[i];

        if (!nm_streq(a->state, b->state) || a->since != b->since)
            return true;
    }
    return false;
}

/* The health of a job shows why a group waits, unless another group has failed. Storing
 * that failure again could override a retry. Both orders have the same groups. */
static bool order_reasons_differ(const struct nm_job_order *stored,
                                 const struct nm_job_order *now)
{
    bool differs = false;

    for (uint32_t i = 0; i < now->groups.n; i++) {
        const struct nm_group_order *a = stored->groups.v[i], *b = now->groups.v[i];

        if (nm_state_is(b->state, NM_ORDER_FAILED))
            return false;
        differs |= nm_state_is(b->state, NM_ORDER_WAITING) &&
                   !nm_streq(nm_s(a->reason), nm_s(b->reason));
    }
    return differs;
}

/* Returns true if new reasons may be stored now. Otherwise, checks the job later. */
static bool watched_admit_reasons(struct watched_job *watched)
{
    struct nm_env *env = watched->watcher->server->env;
    int64_t now = env_mono(env), until = watched->reason_rests_until;

    if (now >= until) {
        watched->reason_rests_until = now + REASON_REST_NS;
        return true;
    }
    if (!watched->timer.armed || watched->timer.at_ns > until)
        env_timer(env, &watched->timer, until - now, watched_set_due, watched);
    return false;
}

/* Removes the members of a start order that are not stored, because they are computed
 * whenever they are needed. */
static struct nm_job_order *order_strip(struct nm_job_order *order)
{
    for (uint32_t i = 0; i < order->groups.n; i++) {
        struct nm_group_order *group_order = order->groups.v[i];

        group_order->dependencies = (nm_list){ 0 };
        group_order->unstarted = 0;
    }
    order->moves = (nm_list){ 0 };
    order->next_change = 0;
    return order;
}

/* Returns the trigger of the evaluation that the job needs although the states in its
 * start order have not changed. Returns NULL if it needs no evaluation now. */
static const char *check_find_trigger(struct order_check *check)
{
    struct watched_job *watched = check->watched;
    int64_t now = env_mono(check->server->env);

    if (!check->out.order_due || job_has_open_eval(check->server, check->job, true))
        return NULL;
    if (!check->out.order->moves.n)
        return SCHED_TRIGGER_ORDER;
    if (watched->moved_at && now - watched->moved_at < RETRY_NS) {
        env_timer(check->server->env, &watched->timer, RETRY_NS, watched_set_due,
                  watched);
        return NULL;
    }
    watched->moved_at = now;
    return SCHED_TRIGGER_REBALANCE;
}

/* Creates the request that stores the result of a dry run: a changed order, an
 * evaluation, or both. Returns NULL if there is nothing to store. */
static struct nm_job_order_update_request *check_make_request(struct order_check *check)
{
    const struct nm_job *job = check->job;
    const struct nm_job_order *stored =
        store_job_order(check->server->store, job->namespace, job->id);
    struct nm_job_order_update_request *req =
        NM_NEW(check->arena, nm_job_order_update_request);
    struct nm_job_order *now = check->out.order;
    bool changed = stored && order_states_differ(stored, now);
    const char *trigger = changed ? SCHED_TRIGGER_ORDER : check_find_trigger(check);

    req->opt.namespace = job->namespace;
    if (changed || (stored && stored->pending != now->pending) ||
        (stored && order_reasons_differ(stored, now) &&
         watched_admit_reasons(check->watched)))
        req->order = order_strip(now);
    if (trigger)
        nm_list_push(check->arena, &req->evals,
                     evals_make(check->server, check->arena, job->namespace, job->type,
                                job->priority, trigger, job->id));
    return req->order || trigger ? req : NULL;
}

static void check_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct order_check *check = NM_CONTAINER(task, struct order_check, task);
    struct server *server = check->server;
    const struct nm_job *job =
        check->watched ? store_job(server->store, check->watched->ns, check->watched->id)
                       : NULL;
    struct sched_input in = {
        .rng = &server->rng, .order_only = true, .job = job, .pace = pace
    };

    if (!job || evals_find_counted(server, job, "")) /* [W3] */
        return;
    nm_arena_keep(check->arena, nm_arena_of(job));
    check->job = job;
    in.eval = evals_make(server, check->arena, job->namespace, job->type, job->priority,
                         SCHED_TRIGGER_ORDER, job->id);
    in.now_ns = server_now(server);
    in.config = store_scheduler_config(server->store);
    in.region = server_region(server);
    if (sched_process(server->sched, &in, check->arena, &check->out, NM_UNREAD) < 0)
        check->out.order = NULL;
}

static void check_on_scheduled(struct fiber_task *task)
{
    struct order_check *check = NM_CONTAINER(task, struct order_check, task);
    struct watched_job *watched = check->watched;
    const struct nm_job_order_update_request *req = NULL;
    bool ended = false;

    if (watched) {
        watched->lane->has_dry_run = false;
        watcher_update_lane(watched->watcher, watched->lane);
        watcher_wake(watched->watcher, 0);
    }
    if (watched && check->out.order) {
        int64_t at = check->out.order->next_change;

        if (at)
            watched_set_due_at(watched, at);
        req = check_make_request(check);
        ended = nm_state_is(check->job->status, NM_JOB_DEAD) && !at && !watched->due &&
                !watched->rebalances;
    }
    if (req) {
        check_propose(check, FSM_job_order, req);
        return;
    }
    check_finish(check);
    if (ended) /* the job's next evaluation adds it to the watcher again */
        watched_remove(watched);
}

static bool job_needs_dry_runs(const struct server *server, const struct nm_job *job)
{
    return job && !job->stop && (jobspec_has_order(job) || jobspec_has_rebalance(job)) &&
           !store_job_is_queued(server->store, job);
}

/* Returns true if children of this job (NULL: none) can still start. */
static bool job_has_future_children(const struct server *server, const struct nm_job *job)
{
    return job && (job->periodic || (job->parameterized_job && !job->dispatched)) &&
           (!job->stop || queue_has_waiting_jobs(server->store, job));
}

/* Returns true if only a user can start the job again. A dead job can have a
 * schedule. If it has just become dead, replacements can still wait for max_running. */
static bool job_has_ended(const struct server *server, const struct nm_job *job)
{
    bool is_array = false;

    if (!nm_state_is(job->status, NM_JOB_DEAD) || job->schedule)
        return false;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group->schedule)
            return false;
        is_array |= group->max_running > 0;
    }
    return !is_array ||
           job->modify_index + RECENT_ENTRIES < store_latest_index(server->store);
}

/* Creates the evaluation for a first dry run. An ordinary one would start a finished
 * sysbatch job on the nodes that have joined since. */
static struct nm_eval *check_make_trial(struct order_check *check,
                                        const struct nm_job *job)
{
    struct nm_eval *eval =
        evals_make(check->server, check->arena, job->namespace, job->type, job->priority,
                   SCHED_TRIGGER_ORDER, job->id);

    if (nm_streq(job->type, "sysbatch") && nm_state_is(job->status, NM_JOB_DEAD)) {
        eval->status_description = SCHED_ONLY_CHECKS_ORDER;
        eval->priority = 0; /* It must not supersede another evaluation in the broker. */
    }
    return eval;
}

/* Ensures that the job has an evaluation for its first dry run [W4]. */
static void check_request_trial(struct order_check *check, const struct nm_job *job)
{
    struct nm_eval_update_request *request = NM_NEW(check->arena, nm_eval_update_request);
    struct watched_job *watched = check->watched;

    if (job_has_open_eval(check->server, job, false)) {
        check_finish(check);
    } else if (job_has_ended(check->server, job)) {
        check_finish(check);
        watched_remove(watched);
    } else {
        nm_list_push(check->arena, &request->evals, check_make_trial(check, job));
        check_propose(check, FSM_eval_update, request);
    }
}

/* Makes this leader's first dry run of the evaluation's job, if that is still due. */
static int order_watcher_try_job(struct server *server, const struct sched_input *input,
                                 struct nm_error *error)
{
    const struct nm_job *job =
        store_job(server->store, input->eval->namespace, input->eval->job_id);
    struct sched_input dry_run = *input;
    struct watched_job *watched;
    struct sched_output output;
    struct nm_arena *arena;
    int result;

    if (!server->order_watcher || !server->order_watcher->enabled ||
        !job_needs_dry_runs(server, job))
        return 0;
    watched = watcher_add_job(server->order_watcher, job->namespace, job->id);
    if (!watched->is_untried)
        return 0;
    watched->is_untried = false;
    watched_set_due(watched);
    dry_run.job = job;
    dry_run.order_only = true;
    dry_run.inflight = dry_run.annotate = false;
    arena = nm_arena_new();
    result = sched_process(server->sched, &dry_run, arena, &output, error);
    nm_arena_unref(arena);
    return result;
}

static void watched_check(struct watched_job *watched)
{
    struct server *server = watched->watcher->server;
    const struct nm_job *job = store_job(server->store, watched->ns, watched->id);
    struct nm_arena *arena = nm_arena_new();
    struct order_check *check = watched->check = NM_GET(arena, struct order_check);
    enum fsm_command cmd = FSM_job_order;
    const void *req;
    int64_t change_ns;

    *check = (struct order_check){ .server = server, .arena = arena, .watched = watched };
    watched->due = false;
    env_timer_cancel(server->env, &watched->timer);
    if (watched->is_untried && job_needs_dry_runs(server, job)) {
        check_request_trial(check, job);
        return;
    }
    if (job_needs_dry_runs(server, job)) {
        watched->lane->has_dry_run = true;
        watcher_update_lane(watched->watcher, watched->lane);
        check->task =
            (struct fiber_task){ .run = check_run_scheduler,
                                 .done = check_on_scheduled,
                                 .namespace = nm_arena_str(arena, watched->ns) };
        if (fiber_queue_run(server->fiber_queue, &check->task))
            check_on_scheduled(&check->task);
        return;
    }
    req = queue_make_request(server, watched->ns, watched->id, arena, &cmd, &change_ns);
    if (req) {
        check_propose(check, cmd, req);
        return;
    }
    check_finish(check);
    if (change_ns != INT64_MAX) {
        watched_set_due_at(watched, change_ns);
        return;
    }
    if (watched->needs.n && job_has_future_children(server, job))
        return; /* its dependencies must not be garbage collected */
    /* the next change of a child adds the parent job to the watcher again */
    watched_remove(watched);
}

static void watcher_run_next(void *arg)
{
    struct order_watcher *watcher = arg;
    struct watched_job *watched;
    struct order_lane *lane;

    if (nm_list_empty(&watcher->ready))
        return;
    lane = NM_CONTAINER(watcher->ready.next, struct order_lane, link);
    watched = NM_CONTAINER(lane->due.next, struct watched_job, link);
    nm_list_del(&watched->link);
    watched->queued = false;
    nm_list_del(&lane->link); /* The lanes take turns. */
    watcher_update_lane(watcher, lane);
    watched_check(watched);
    watcher_wake(watcher, 0);
}

/* ---- changes of the state ---------------------------------------------------------- */
/* Starts to watch a job, or the queue that it belongs to, if the job has settings for a
 * start order, rebalancing or a queue. */
static void watcher_on_job(void *arg, const void *row)
{
    struct order_watcher *watcher = arg;
    const struct nm_job *job = row;
    bool queues = store_count(watcher->server->store, STORE_QUEUED_JOBS) > 0;

    if (queues && !nm_empty(job->parent_id))
        watched_set_due(watcher_add_job(watcher, job->namespace, job->parent_id));
    if (job_needs_dry_runs(watcher->server, job) ||
        job_has_future_children(watcher->server, job)) {
        struct watched_job *watched = watcher_add_job(watcher, job->namespace, job->id);

        if (watched->job_modify_index != job->job_modify_index)
            watched_set_needs(watched, job);
        watched->job_modify_index = job->job_modify_index;
        watched->rebalances = jobspec_has_rebalance(job);
        watched_set_due(watched);
    } else if (queues &&
               (job->periodic || (job->parameterized_job && !job->dispatched))) {
        watched_set_due(watcher_add_job(watcher, job->namespace, job->id));
    }
}

static void watcher_on_nodes_changed(void *arg)
{
    struct order_watcher *watcher = arg;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->jobs, &iter);)
        if (((struct watched_job *)iter.val)->rebalances)
            watched_set_due(iter.val);
}

static void watcher_on_eval(struct order_watcher *watcher, const struct nm_eval *eval)
{
    const struct nm_job *job =
        store_job(watcher->server->store, eval->namespace, eval->job_id);

    if (job_needs_dry_runs(watcher->server, job))
        watcher_on_job(watcher, job);
    /* The evaluation decides for which nodes the dependents of the job wait. */
    if (job && nm_streq(job->type, "sysbatch"))
        watcher_touch_job(watcher, job->namespace, job->id);
}

/* Wakes the queue in which the job of a stopped allocation may have kept its place. */
static void watcher_on_alloc(struct order_watcher *watcher, const struct nm_alloc *alloc)
{
    if (alloc->job && !nm_empty(alloc->job->parent_id) &&
        fsm_alloc_is_server_terminal(alloc) &&
        store_queued_job(watcher->server->store, alloc->namespace, alloc->job_id))
        watched_set_due(
            watcher_add_job(watcher, alloc->namespace, alloc->job->parent_id));
}

void order_watcher_touch_job(struct server *server, const char *ns, const char *id)
{
    if (server->order_watcher->enabled && nm_map_count(server->order_watcher->jobs))
        watcher_touch_job(server->order_watcher, ns, id);
}

static void watcher_on_fact(struct server *server, uint64_t index,
                            const struct fsm_fact *fact, void *arg)
{
    struct order_watcher *watcher = arg;
    const struct nm_job *job = fact->obj;
    const struct nm_alloc *alloc = fact->obj;
    const struct nm_deployment *deployment = fact->obj;
    const struct nm_alloc_tombstone *tombstone = fact->obj;
    const struct nm_job_health *health = fact->obj;

    (void)index;
    if (!watcher->enabled)
        return;
    if (fact->kind == FACT_JOB || fact->kind == FACT_JOB_DELETED)
        watcher_on_job(watcher, job);
    else if (fact->kind == FACT_EVAL &&
             store_count(server->store, STORE_JOB_ORDERS) + nm_map_count(watcher->jobs))
        watcher_on_eval(watcher, fact->obj);
    else if (fact->kind == FACT_ALLOC || fact->kind == FACT_ALLOC_CLIENT ||
             fact->kind == FACT_ALLOC_DELETED)
        watcher_on_alloc(watcher, alloc);
    else if (fact->kind == FACT_ALLOC_TOMBSTONE_DELETED &&
             !nm_empty(tombstone->parent_id))
        watched_set_due(
            watcher_add_job(watcher, tombstone->namespace, tombstone->parent_id));
    if (!nm_map_count(watcher->jobs))
        return;
    if (fact->kind == FACT_JOB || fact->kind == FACT_JOB_DELETED)
        watcher_touch_job(watcher, job->namespace, job->id);
    else if (fact->kind == FACT_ALLOC || fact->kind == FACT_ALLOC_CLIENT ||
             fact->kind == FACT_ALLOC_DELETED)
        watcher_touch_job(watcher, alloc->namespace, alloc->job_id);
    else if (fact->kind == FACT_DEPLOYMENT)
        watcher_touch_job(watcher, deployment->namespace, deployment->job_id);
    else if (fact->kind == FACT_JOB_HEALTH) /* A node can have left. */
        watcher_touch_job(watcher, health->namespace, health->job_id);
    else if (fact->kind == FACT_NODE && !watcher->nodes.armed &&
             sched_node_ready(fact->obj) &&
             !(fact->old && sched_node_ready(fact->old) &&
               evals_nodes_are_equivalent(fact->old, fact->obj)))
        env_timer(server->env, &watcher->nodes, COALESCE_NS, watcher_on_nodes_changed,
                  watcher);
}

/* ---- leadership -------------------------------------------------------------------- */
static void watcher_establish(struct server *server, void *arg)
{
    struct order_watcher *watcher = arg;

    watcher->enabled = true;
    watcher->walk.each = watcher_on_job;
    watcher->walk.arg = watcher;
    walk_begin(&watcher->walk, server, store_jobs(server->store, NULL, NULL));
}

static void watcher_revoke(struct server *server, void *arg)
{
    struct order_watcher *watcher = arg;

    watcher->enabled = false;
    walk_stop(&watcher->walk);
    env_timer_cancel(server->env, &watcher->next);
    env_timer_cancel(server->env, &watcher->nodes);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->jobs, &iter);)
        watched_remove(iter.val);
}

void order_watcher_init(struct server *server)
{
    struct order_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    watcher->jobs = nm_map_new();
    watcher->dependents = nm_map_new();
    watcher->lanes = nm_map_new();
    nm_list_init(&watcher->ready);
    server->order_watcher = watcher;
    server_leader_hook(server, "order", watcher_establish, watcher_revoke, watcher);
    server_on_fact(server, watcher_on_fact, watcher);
    server->before_eval = order_watcher_try_job;
}

void order_watcher_free(struct server *server)
{
    struct order_watcher *watcher = nm_take(&server->order_watcher);

    watcher_revoke(server, watcher);
    nm_map_free(watcher->lanes);
    nm_map_free(watcher->dependents);
    nm_map_free(watcher->jobs);
    free(watcher);
}

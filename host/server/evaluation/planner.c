/* SPDX-License-Identifier: Apache-2.0 */
/* The planner takes evaluations from the broker, runs the scheduler, and proposes its
 * decisions.
 *
 *    broker --dequeue--> sched_process --plan--> proposed, counted as in flight
 *                                 |                      |
 *                                 | no plan              `--applied--> ack
 *                                 |                         `--failed--> nack
 *                                 |--error--> the evaluation is marked failed, ack
 *                                 `--still no capacity--> blocked again, ack
 *
 * [P1] The planner decides one evaluation at a time, on the live state plus the plans in
 * flight. The plans of several jobs are proposed without waiting for each other and share
 * an fsync (group commit in the wal).
 *
 * [P2] The plan, its evaluation and the evaluations it created are one entry: no state
 * contains one without the other. A plan with many allocations is several entries
 * (plan.h).
 *
 * [P3] A loop iteration lasts no longer than SLICE_NS. The scheduler runs in the fiber
 * queue (fiber_queue.h): a large evaluation takes many iterations.
 *
 * [P4] The timeout of a delivery does not run while the evaluation is decided, or while
 * its entry is being committed.
 *
 * [P5] The plan of a large evaluation may not fit the state any more, because the state
 * has changed between the iterations. Then the planner decides the whole evaluation
 * again: a part of a plan would leave stops without their replacements. The last of the
 * TRIES_MAX tries runs without a pause, so that its plan cannot become stale. It still
 * pauses if the job has become more expensive.
 *
 * [P6] An evaluation that is too expensive to run without a pause (ATOMIC_MAX) is
 * returned to the broker instead, which delivers it later: no evaluation blocks the loop.
 *
 * [P7] An evaluation may be the reason why the last leader was lost. So an evaluation
 * that is older than this leadership is started only after its delivery is counted in the
 * log. From its second delivery on, no other evaluation is processed at the same time, so
 * that a further leader failure is counted only against this evaluation. After
 * EVAL_DELIVERIES_MAX deliveries, the evaluation fails, and a new one follows after a
 * delay. The count belongs to the job: it moves to the evaluation of the job that is
 * delivered next. During the delay, other evaluations of the same job version are
 * canceled.
 *
 * [P8] Fair share compares what namespaces use in the state. While several of them
 * compete, the planner therefore takes an evaluation only when no plan is in flight. It
 * also waits until a sweep of the blocked evaluations has finished, so that all
 * competitors are known.
 *
 * [P9] Only stored allocations can be preempted. An evaluation that can preempt therefore
 * waits for the plans in flight that place possible victims, and no other one starts
 * meanwhile. Likewise, an update waits for plans that make nodes look too full: it would
 * replace allocations that can be updated in place. */
#include "server/internal.h"
#include "server/evaluation/fiber_queue.h"
#include "server/evaluation/plan.h"

#include "base/logging/log.h"
#include "base/logging/metric.h"
#include "jobspec/jobspec.h"

#define SLICE_NS NM_MILLISECOND
#define SLICE_MAX 64u /* evaluations in one loop iteration */
#define INFLIGHT_MAX 256u
#define TRIES_MAX                                                                        \
    4u /* maximum tries for one evaluation whose plans become stale [P5]                 \
        */
/* A plan with up to this many allocations is removed from the plans in flight
 * immediately; a larger one is removed in the fiber queue. */
#define SETTLE_NOW 64u
/* Work units (sched_pace) that one evaluation may use without a pause: about 20 ms. */
#define ATOMIC_MAX 100000u
#define STALE_MAX_NS (5 * NM_SECOND) /* for all tries of one delivery */

static const char *const types[] = { "service", "batch", "system", "sysbatch" };
static const char *const failed_type[] = { BROKER_FAILED_QUEUE };

struct planner {
    struct server *server;
    struct nm_timer kick;
    bool enabled;
    size_t inflight;
    struct planner_work
        *deciding;  /* the evaluation that the scheduler works on, or NULL */
    uint64_t since; /* index at the start of this leadership */
    uint64_t era;   /* changes with the leadership, and when a state is restored */
    /* list of struct planner_work that can start, because the log has recorded their
     * deliveries [P7] */
    struct nm_list marked;
    /* number of struct planner_work whose delivery is still being recorded in the log
     * [P7] */
    size_t marking;
    struct planner_work *suspect; /* the only work that may run [P7], or NULL */
    struct planner_work *waiting; /* the work that waits for other plans [P9], or NULL */
    struct nm_list works;
    struct planner_stats stats;
};

struct planner_work {
    struct planner *planner;
    struct nm_list link, next; /* members of planner.works and planner.marked */
    bool marked;               /* this work is planner.suspect, and it can start */
    bool is_counted;           /* the log has recorded this delivery [P7] */
    bool is_outdated;          /* `reblock` has causes that are not stored yet */
    struct nm_arena *arena;    /* contains this struct */
    const char *eval_id;
    char token[NM_UUID_LEN + 1];
    struct nm_plan *plan;    /* plan in flight, or NULL */
    struct nm_eval *reblock; /* evaluation to block again afterwards; holds a reference */
    int64_t proposed;        /* monotonic time */
    int64_t reserved_bytes;  /* of the namespace, for the plan in flight */
    uint64_t term, era;
    struct fiber_task task;
    struct { /* the decision */
        const struct nm_eval *eval;
        struct nm_arena *arena; /* arena of the last try */
        struct sched_output out;
        struct nm_error e;
        int r;
        unsigned tries;
        uint64_t work; /* work of the most expensive try, in units of sched_pace */
        int64_t began, took, stale_ns;
    } d;
};

/* Submitting a plan and applying it are one step here, because there is one scheduler,
 * which writes to the log itself. So Nomad's metrics for both have the same value. */
static void work_measure(const struct planner_work *work)
{
    static const enum nm_metric plan[] = { NM_M_PLAN_SUBMIT, NM_M_PLAN_APPLY,
                                           NM_M_WORKER_PLAN };
    struct nm_env *env = work->planner->server->env;

    if (!work->plan)
        env_measure_since(env, NM_M_WORKER_UPDATE, NULL, NULL, work->proposed);
    for (size_t i = 0; work->plan && i < NM_COUNT(plan); i++)
        env_measure_since(env, plan[i], NULL, NULL, work->proposed);
}

/* ---- end of a work ----------------------------------------------------------------- */
static void work_free(struct planner_work *work)
{
    nm_unref(work->reblock);
    nm_arena_unref(work->d.arena);
    nm_arena_unref(work->arena);
}

static struct planner_work *work_of_task(struct fiber_task *task)
{
    return NM_CONTAINER(task, struct planner_work, task);
}

static void work_remove_plan(struct fiber_task *task, const struct sched_pace *pace)
{
    struct planner_work *work = work_of_task(task);

    sched_inflight_remove(work->planner->server->sched, work->plan, pace);
}

static void work_on_plan_removed(struct fiber_task *task)
{
    work_free(work_of_task(task));
}

static bool plan_is_small(const struct nm_plan *plan)
{
    const nm_dict_list *all[] = { &plan->node_update, &plan->node_preemptions,
                                  &plan->node_allocation };
    size_t n = 0;

    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n && n <= SETTLE_NOW; i++)
            n += all[k]->v[i].n;
    return n <= SETTLE_NOW;
}

/* Removes the struct planner_work of an evaluation, and removes its plan from the plans
 * in flight. The fiber queue runs later decisions only after this removal. */
static void work_close(struct planner_work *work)
{
    struct planner *planner = work->planner;

    nm_list_del(&work->link);
    planner->inflight--;
    if (work->reserved_bytes)
        server_reserve_bytes(planner->server, work->d.eval->namespace,
                             -work->reserved_bytes);
    if (planner->waiting || /* [P9], [P8] */
        (!planner->inflight && broker_is_contended(planner->server->broker)))
        planner_wake(planner);
    if (planner->suspect == work)
        planner->suspect = NULL;
    if (work->plan && !plan_is_small(work->plan)) {
        work->task =
            (struct fiber_task){ .run = work_remove_plan, .done = work_on_plan_removed };
        if (!fiber_queue_run(planner->server->fiber_queue, &work->task))
            return;
    } else if (work->plan) {
        sched_inflight_remove(planner->server->sched, work->plan, NULL);
    }
    work_free(work);
}

static bool work_is_current(const struct planner_work *work)
{
    return work->planner->enabled && work->term == work->planner->server->term;
}

static void work_finish(void *arg, const struct nm_error *error, uint64_t index,
                        const struct fsm_result *res)
{
    struct planner_work *work = arg;
    struct planner *planner = work->planner;

    (void)index;
    (void)res;
    if (work->proposed)
        work_measure(work);
    if (work_is_current(work)) {
        if (error) {
            log_warn("planner", "a plan was not applied", "eval_id", work->eval_id,
                     "reason", error->what, NULL);
            broker_nack(planner->server->broker, work->eval_id, work->token);
        } else {
            int64_t began = env_mono(planner->server->env);

            if (work->reblock)
                blocked_reblock(planner->server->blocked, work->reblock, work->token);
            if (work->is_outdated)
                blocked_mark_outdated(planner->server->blocked, work->eval_id);
            broker_ack(planner->server->broker, work->eval_id, work->token);
            env_measure_since(planner->server->env, NM_M_WORKER_ACK, NULL, NULL, began);
        }
        planner_wake(planner);
    }
    work_close(work);
}

static struct planner_work *work_new(struct planner *planner, const struct nm_eval *eval,
                                     const char *token)
{
    struct nm_arena *arena = nm_arena_new();
    struct planner_work *work = NM_GET(arena, struct planner_work);

    work->planner = planner;
    work->arena = arena;
    work->eval_id = nm_arena_str(arena, eval->id);
    work->term = planner->server->term;
    work->era = planner->era;
    snprintf(work->token, sizeof work->token, "%s", token);
    nm_list_add(&planner->works, &work->link);
    planner->inflight++;
    return work;
}

static void work_start_commit(struct planner_work *work)
{
    broker_pause(work->planner->server->broker, work->eval_id, work->token); /* [P4] */
    work->proposed = env_mono(work->planner->server->env);
}

static void work_propose(struct planner_work *work, enum fsm_command cmd,
                         const struct nomad_schema *schema, const void *req)
{
    work_start_commit(work);
    server_propose(work->planner->server, cmd, schema, req, work_finish, work);
}

/* ---- proposals --------------------------------------------------------------------- */
static void work_propose_plan(struct planner_work *work, const struct sched_output *out,
                              const nm_list *evals)
{
    struct server *server = work->planner->server;

    work->plan = out->plan;
    work->reserved_bytes = (int64_t)out->large_alloc_bytes;
    server_reserve_bytes(server, work->d.eval->namespace, work->reserved_bytes);
    work->planner->stats.plans++;
    /* the plan is not evaluated a second time */
    env_measure(server->env, NM_M_PLAN_EVALUATE, NULL, NULL, 0);
    env_measure(server->env, NM_M_PLAN_WAIT, NULL, NULL,
                0); /* the state is never behind */
    work_start_commit(work);
    work->planner->stats.placed +=
        plan_write(server, work->arena, out, evals, work->d.took, work_finish, work);
}

static void work_propose_evals(struct planner_work *work, const nm_list *evals)
{
    struct nm_eval_update_request *req = NM_NEW(work->arena, nm_eval_update_request);

    req->evals = *evals;
    req->eval_token = work->token;
    work_propose(work, FSM_eval_update, &nm_eval_update_request_schema, req);
}

/* ---- one evaluation ---------------------------------------------------------------- */
static void work_fail_eval(struct planner_work *work, const struct nm_eval *eval,
                           const struct nm_error *error)
{
    struct nm_eval *f = NM_COPY(work->arena, nm_eval, eval);
    nm_list evals = { 0 };

    log_error("planner", "an evaluation failed", "eval_id", eval->id, "reason",
              error->what, NULL);
    f->status = nm_state_text(NM_EVAL_FAILED);
    f->status_description = nm_arena_str(work->arena, error->what);
    f->modify_time = server_now(work->planner->server);
    nm_list_push(work->arena, &evals, f);
    work_propose_evals(work, &evals);
}

static void eval_set_times(struct server *server, struct nm_eval *eval, uint64_t index)
{
    eval->modify_time = server_now(server);
    if (!eval->create_time)
        eval->create_time = eval->modify_time;
    eval->snapshot_index = index;
}

static bool failure_lacks_capacity(const struct nm_alloc_metric *metric)
{
    return metric->nodes_exhausted || metric->quota_exhausted.n;
}

/* Returns true if the result has only other details of the same wait for capacity. */
static bool work_only_refreshes(const struct planner_work *work)
{
    const struct sched_output *out = &work->d.out;
    const nm_dict *stored = &work->d.eval->failed_tg_allocs;
    const nm_dict *now = &out->eval->failed_tg_allocs;
    bool lacks_capacity = false;

    if (out->reblock || out->inflight || out->evals.n || work->is_counted ||
        !nm_state_is(out->eval->status, NM_EVAL_BLOCKED) || stored->n != now->n)
        return false;
    for (uint32_t i = 0; i < now->n; i++) {
        const struct nm_alloc_metric *old = nm_dict_get(stored, now->k[i]);

        if (!old || failure_lacks_capacity(old) != failure_lacks_capacity(now->v[i]))
            return false;
        lacks_capacity |= failure_lacks_capacity(old);
    }
    return lacks_capacity;
}

static void work_propose_result(struct planner_work *work)
{
    struct server *server = work->planner->server;
    struct sched_output *out = &work->d.out;
    nm_list evals = { 0 };

    for (uint32_t i = 0; i < out->eval->failed_tg_allocs.n; i++) {
        struct nm_alloc_metric *metric = out->eval->failed_tg_allocs.v[i];

        metric->allocation_time.ns = work->d.took / out->eval->failed_tg_allocs.n;
    }
    out->eval->deliveries = 0;
    eval_set_times(server, out->eval, out->index);
    work->is_outdated =
        work_only_refreshes(work) && !blocked_take_refresh(server->blocked);
    if (work->is_outdated || (out->reblock && !work->is_counted))
        work->reblock = NM_COPY(NULL, nm_eval, out->eval);
    else
        nm_list_push(work->arena, &evals, out->eval);
    for (uint32_t i = 0; i < out->evals.n; i++) {
        eval_set_times(server, out->evals.v[i], out->index);
        nm_list_push(work->arena, &evals, out->evals.v[i]);
    }
    if (out->inflight)
        work_propose_plan(work, out, &evals);
    else if (evals.n)
        work_propose_evals(work, &evals);
    else
        work_finish(work, NULL, 0, NULL); /* the evaluation changed nothing */
}

/* Returns true if the evaluation was accepted together with its job version. */
static bool eval_was_admitted(const struct server *server, const struct nm_eval *eval)
{
    const struct nm_job *job = store_job(server->store, eval->namespace, eval->job_id);

    return job && job->job_modify_index == eval->create_index;
}

static void work_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct planner_work *work = work_of_task(task);
    struct server *server = work->planner->server;
    struct sched_input in = { .eval = work->d.eval,
                              .now_ns = server_now(server),
                              .rng = &server->rng,
                              .config = store_scheduler_config(server->store),
                              .region = server->o.region,
                              .annotate = true, /* evaluations store the annotations */
                              .pace = pace,
                              .first_slice =
                                  work->d.tries < TRIES_MAX ? 0 : 2 * ATOMIC_MAX,
                              .inflight = true,
                              .first_stops = plan_part(server) };

    if (!work_is_current(work))
        return; /* also if the server is being freed */
    in.can_postpone_stops = server_cluster_speaks(server, SERVER_SPEAKS_HANDOVER);
    in.can_list_disks = server_cluster_speaks(server, SERVER_SPEAKS_EARLIER_DISKS);
    in.can_keep_work = server_cluster_speaks(server, SERVER_SPEAKS_KEPT_WORK);
    in.size_quota = evals_find_size_quota(server, in.eval->namespace, work->d.arena);
    in.is_namespace_full = in.size_quota != NULL;
    if (eval_was_admitted(server, in.eval))
        in.size_quota = NULL;
    work->d.r = server->before_eval ? server->before_eval(server, &in, &work->d.e) : 0;
    if (work->d.r < 0)
        return;
    in.config = store_scheduler_config(server->store); /* the dry run can pause */
    work->d.r =
        sched_process(server->sched, &in, work->d.arena, &work->d.out, &work->d.e);
}

static void work_start_scheduler(struct planner_work *work);

static void work_redeliver(struct planner_work *work, const char *reason)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -EAGAIN, "the evaluation is retried: %s", reason);
    work_finish(work, &error, 0, NULL);
}

static bool work_can_try_again(const struct planner_work *work)
{
    if (work->d.work <= ATOMIC_MAX)
        return work->d.tries < TRIES_MAX;
    return work->d.tries + 1 < TRIES_MAX && work->d.stale_ns < STALE_MAX_NS;
}

static void work_handle_decision(struct fiber_task *task)
{
    struct planner_work *work = work_of_task(task);
    struct server *server = work->planner->server;

    work->planner->deciding = NULL;
    if (work->d.out.inflight)
        work->plan = work->d.out.plan;
    if (!work_is_current(work) || task->unwanted) {
        work_close(work);
        return;
    }
    if (work->d.r >= 0 && work->d.out.stale) {
        log_debug("planner",
                  "the state has changed; the scheduler retries with the new "
                  "state",
                  "eval_id", work->eval_id, "reason", work->d.out.stale, NULL);
        work->planner->stats.stale++;
        work->d.work = NM_MAX(work->d.work, work->d.out.work);
        work->d.stale_ns += env_mono(server->env) - work->d.began;
        if (work_can_try_again(work))
            work_start_scheduler(work);
        else
            work_redeliver(work, work->d.out.stale); /* [P6] */
        return;
    }
    work->d.took = env_mono(server->env) - work->d.began;
    env_measure_since(server->env, NM_M_WORKER_INVOKE, work->d.eval->type, NULL,
                      work->d.began);
    if (work->d.r < 0)
        work_fail_eval(work, work->d.eval, &work->d.e);
    else
        work_propose_result(work);
}

/* Handles the result of a decision that did not finish in its first slice. Called in a
 * loop iteration of its own. */
static void work_on_decided(struct fiber_task *task)
{
    struct planner *planner = work_of_task(task)->planner;

    work_handle_decision(task);
    planner_wake(planner);
}

static bool job_has_outdated_alloc(const struct store *store, const struct nm_job *job)
{
    struct store_iter rows = store_allocs_by_job(store, job->namespace, job->id);
    const struct store_alloc *row;

    while ((row = store_next_alloc(&rows)) != NULL)
        if (!row->is_terminal && row->job && row->job->version != job->version)
            return true;
    return false;
}

/* Returns true if a plan in flight would mislead the evaluation [P9]. */
static bool work_awaits_plans(const struct planner_work *work)
{
    const struct store *store = work->planner->server->store;
    const struct nm_job *job =
        store_job(store, work->d.eval->namespace, work->d.eval->job_id);
    bool may_preempt, is_overstated = false;

    if (sched_job_stopped(job))
        return false;
    may_preempt = sched_may_preempt(store_scheduler_config(store), job->type);
    NM_LIST_EACH (it, &work->planner->works) {
        const struct nm_plan *plan = NM_CONTAINER(it, struct planner_work, link)->plan;

        if (may_preempt && plan && plan->job && plan->node_allocation.n &&
            job->priority - plan->job->priority >= NM_PREEMPT_PRIORITY_GAP)
            return true;
        if (job->version && plan && plan_overstates_usage(work->planner->server, plan))
            is_overstated = true;
    }
    return is_overstated && job_has_outdated_alloc(store, job);
}

static void work_start_scheduler(struct planner_work *work)
{
    struct server *server = work->planner->server;

    assert(!work->planner->deciding && !work->planner->waiting);
    if (work_awaits_plans(work)) { /* [P9] */
        work->planner->waiting = work;
        broker_pause(server->broker, work->eval_id, work->token);
        return;
    }
    nm_arena_unref(work->d.arena);
    work->d.arena = nm_arena_new();
    work->d.began = env_mono(server->env);
    work->d.tries++;
    work->planner->deciding = work;
    work->task = (struct fiber_task){ .run = work_run_scheduler,
                                      .done = work_on_decided,
                                      .namespace = work->d.eval->namespace,
                                      .ignores_debt = true };
    if (fiber_queue_run(server->fiber_queue, &work->task))
        work_handle_decision(&work->task);
    else
        broker_pause(server->broker, work->eval_id, work->token); /* [P4] */
}

static bool eval_is_finished(const struct nm_eval *eval)
{
    return !eval || nm_state_is(eval->status, NM_EVAL_COMPLETE) ||
           nm_state_is(eval->status, NM_EVAL_FAILED) ||
           nm_state_is(eval->status, NM_EVAL_CANCELED);
}

/* ---- evaluations of earlier leaders [P7] ------------------------------------------- */

/* Returns true if the evaluation has waited since before this leadership, or is the
 * follow-up of an evaluation that was given up. */
static bool eval_is_inherited(const struct planner *planner, const struct nm_eval *eval)
{
    return eval->modify_index <= planner->since ||
           (eval->deliveries && eval->modify_index == eval->create_index);
}

/* Adds to `req` that `sibling`, which can be NULL, has passed on its count. */
static void work_clear_sibling(struct planner_work *work, const struct nm_eval *sibling,
                               struct nm_eval_update_request *req)
{
    struct nm_eval *copy;

    if (!sibling)
        return;
    copy = NM_COPY(work->arena, nm_eval, sibling);
    copy->deliveries = 0;
    nm_list_push(work->arena, &req->evals, copy);
}

static void work_on_delivery_counted(void *arg, const struct nm_error *error,
                                     uint64_t index, const struct fsm_result *res)
{
    struct planner_work *work = arg;
    struct planner *planner = work->planner;
    const struct nm_eval *now = store_eval(planner->server->store, work->eval_id);

    planner->marking--;
    work->proposed = 0; /* there was no plan */
    /* the broker delivers the evaluation again, in the version of the new state */
    if (work->era != planner->era) {
        work_close(work);
        return;
    }
    if (error || !work_is_current(work) || eval_is_finished(now)) {
        work_finish(work, error, index, res);
        return;
    }
    work->is_counted = true;
    if (planner->suspect == work)
        work->marked = true;
    else
        nm_list_add(&planner->marked, &work->next);
    planner_wake(planner);
}

static void work_count_delivery(struct planner_work *work, struct nm_eval *eval,
                                const struct nm_eval *sibling)
{
    struct planner *planner = work->planner;
    struct nm_eval_update_request *req = NM_NEW(work->arena, nm_eval_update_request);

    if (eval->deliveries)
        planner->suspect = work;
    eval->deliveries = NM_MAX(eval->deliveries, 1) + 1;
    eval->status =
        nm_state_text(NM_EVAL_PENDING); /* The result can block the evaluation again. */
    eval->status_description = nm_arena_printf(
        work->arena,
        "delivery %lld of %d: the leader failed before the evaluation was complete",
        (long long)eval->deliveries, EVAL_DELIVERIES_MAX);
    eval->modify_time = server_now(planner->server);
    nm_list_push(work->arena, &req->evals, eval);
    work_clear_sibling(work, sibling, req);
    planner->marking++;
    work_start_commit(work);
    server_propose(planner->server, FSM_eval_update, &nm_eval_update_request_schema, req,
                   work_on_delivery_counted, work);
}

static void work_delay_eval(struct planner_work *work, const struct nm_eval *eval,
                            const struct nm_eval *sibling)
{
    struct nm_eval_update_request *req =
        evals_fail_and_retry(work->planner->server, eval, work->arena);

    log_error("planner",
              "an evaluation is delayed, because the leader failed each time it was "
              "processed",
              "eval_id", work->eval_id, "job", work->d.eval->job_id, "namespace",
              work->d.eval->namespace, NULL);
    work_clear_sibling(work, sibling, req);
    work_propose(work, FSM_eval_update, &nm_eval_update_request_schema, req);
}

static void work_cancel_eval(struct planner_work *work, const struct nm_eval *followup)
{
    struct nm_eval *eval = NM_COPY(work->arena, nm_eval, work->d.eval);
    nm_list evals = { 0 };

    eval->status = nm_state_text(NM_EVAL_CANCELED);
    eval->status_description =
        nm_arena_printf(work->arena,
                        "the job waits for evaluation %s: earlier leaders failed while "
                        "they processed this job",
                        followup->id);
    eval->modify_time = server_now(work->planner->server);
    nm_list_push(work->arena, &evals, eval);
    work_propose_evals(work, &evals);
}

static bool planner_start_counted(struct planner *planner)
{
    struct planner_work *work = planner->suspect;

    if (!nm_list_empty(&planner->marked)) {
        work = NM_CONTAINER(planner->marked.next, struct planner_work, next);
        nm_list_del(&work->next);
    } else if (!work || !work->marked || planner->marking) {
        return false;
    }
    work->marked = false;
    work_start_scheduler(work);
    return true;
}

/* Drops each struct planner_work that has not started. The next leader processes their
 * evaluations. */
static void planner_drop_unstarted(struct planner *planner)
{
    if (planner->waiting)
        work_close(nm_take(&planner->waiting));
    while (!nm_list_empty(&planner->marked)) {
        struct planner_work *work =
            NM_CONTAINER(planner->marked.next, struct planner_work, next);

        nm_list_del(&work->next);
        work_close(work);
    }
    if (planner->suspect && planner->suspect->marked)
        work_close(planner->suspect);
    planner->suspect = NULL;
}

/* ---- deliveries -------------------------------------------------------------------- */
static void work_begin(struct planner_work *work)
{
    struct server *server = work->planner->server;
    const struct nm_job *job =
        store_job(server->store, work->d.eval->namespace, work->d.eval->job_id);
    const struct nm_eval *sibling =
        job ? evals_find_counted(server, job, work->eval_id) : NULL;
    struct nm_eval *eval;

    /* The evaluation of a stopped or purged job only stops allocations, and the operator
     * must not wait for it. */
    if (sched_job_stopped(job) ||
        (!sibling && !eval_is_inherited(work->planner, work->d.eval))) {
        work_start_scheduler(work);
        return;
    }
    if (sibling && sibling->wait.ns &&
        server_now(server) < sibling->create_time + sibling->wait.ns &&
        job->job_modify_index < sibling->create_index) {
        work_cancel_eval(work, sibling);
        return;
    }
    eval = NM_COPY(work->arena, nm_eval, work->d.eval);
    if (sibling)
        eval->deliveries = NM_MAX(eval->deliveries, sibling->deliveries);
    if (eval->deliveries < EVAL_DELIVERIES_MAX)
        work_count_delivery(work, eval, sibling);
    else
        work_delay_eval(work, eval, sibling);
}

static bool planner_take_eval(struct planner *planner)
{
    const struct nm_eval *eval, *now;
    const char *token;
    uint64_t wait_index;
    struct planner_work *work;
    int64_t began = env_mono(planner->server->env);

    eval = broker_dequeue(planner->server->broker, types, NM_COUNT(types), &token,
                          &wait_index);
    if (!eval)
        return false;
    env_measure_since(planner->server->env, NM_M_WORKER_DEQUEUE, NULL, NULL, began);
    env_measure_since(planner->server->env, NM_M_RPC_TIME, "eval.dequeue", NULL, began);
    /* no wait: this is the leader */
    env_measure(planner->server->env, NM_M_WORKER_WAIT, NULL, NULL, 0);
    planner->stats.taken++;
    /* The leader's state is never older than an evaluation in the broker. */
    assert(wait_index <= store_latest_index(planner->server->store));
    now = store_eval(planner->server->store, eval->id);
    if (eval_is_finished(now)) {
        /* Copy both strings, because the ack frees them. */
        char id[NM_UUID_LEN + 1], copy[NM_UUID_LEN + 1];

        snprintf(id, sizeof id, "%s", eval->id);
        snprintf(copy, sizeof copy, "%s", token);
        broker_ack(planner->server->broker, id, copy);
        return true;
    }
    work = work_new(planner, now, token);
    nm_arena_keep(work->arena, nm_arena_of(now));
    work->d.eval = now;
    work_begin(work);
    return true;
}

static bool planner_take_failed(struct planner *planner)
{
    const struct nm_eval *eval;
    const char *token;
    uint64_t wait_index;
    struct nm_eval_update_request *req;
    struct planner_work *work;

    eval = broker_dequeue(planner->server->broker, failed_type, 1, &token, &wait_index);
    if (!eval)
        return false;
    work = work_new(planner, eval, token);
    req = evals_fail_and_retry(planner->server, eval, work->arena);
    work_propose(work, FSM_eval_update, &nm_eval_update_request_schema, req);
    return true;
}

/* Returns true if fair share cannot choose the next evaluation yet [P8]. */
static bool planner_waits_for_shares(struct planner *planner)
{
    if (!store_scheduler_config(planner->server->store)->fair_share)
        return false;
    if (!blocked_is_sweeping(planner->server->blocked))
        return planner->inflight && broker_is_contended(planner->server->broker);
    planner_wake(
        planner); /* check again in the next iteration, while the sweep continues */
    return true;
}

static void planner_run(void *arg)
{
    struct planner *planner = arg;
    int64_t began = env_mono(planner->server->env);
    unsigned n = 0;

    if (planner->waiting)
        work_start_scheduler(nm_take(&planner->waiting));
    while (planner->enabled && !planner->deciding && !planner->waiting) {
        if (n++ >= SLICE_MAX ||
            env_mono(planner->server->env) - began >= SLICE_NS) { /* [P3] */
            planner_wake(planner);
            return;
        }
        if (planner_start_counted(planner))
            continue;
        if (planner->suspect || planner->inflight >= INFLIGHT_MAX ||
            planner_waits_for_shares(planner) ||
            (!planner_take_failed(planner) && !planner_take_eval(planner)))
            return;
    }
}

void planner_wake(struct planner *planner)
{
    if (planner->enabled && !planner->kick.armed)
        env_timer(planner->server->env, &planner->kick, 0, planner_run, planner);
}

/* ---- leadership -------------------------------------------------------------------- */
static void planner_establish(struct server *server, void *arg)
{
    struct planner *planner = arg;

    planner->enabled = true;
    planner->since = store_latest_index(server->store);
    planner_wake(planner);
}

static void planner_revoke(struct server *server, void *arg)
{
    struct planner *planner = arg;

    planner->enabled = false;
    planner->era++;
    if (planner->deciding)
        planner->deciding->task.unwanted = true;
    planner_drop_unstarted(planner);
    env_timer_cancel(server->env, &planner->kick);
}

struct planner *planner_new(struct server *server)
{
    struct planner *planner = nm_alloc(sizeof *planner);

    planner->server = server;
    nm_list_init(&planner->works);
    nm_list_init(&planner->marked);
    server_leader_hook(server, "planner", planner_establish, planner_revoke, planner);
    return planner;
}

void planner_free(struct planner *planner)
{
    if (!planner)
        return;
    env_timer_cancel(planner->server->env, &planner->kick);
    /* The consensus has already called the callbacks of all proposals, and the fiber
     * queue has finished all tasks. */
    assert(nm_list_empty(&planner->works) && !planner->deciding);
    free(planner);
}

void planner_get_stats(const struct server *server, struct planner_stats *ret)
{
    const struct planner *planner = server->planner;

    *ret = planner->stats;
    ret->inflight = planner->inflight;
    ret->deciding = planner->deciding ? planner->deciding->d.eval : NULL;
}

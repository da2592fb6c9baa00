/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the status of a job: pending, running or dead. The status is computed from the
 * allocations and evaluations of the job after each entry that changed one of them
 * (docs/internals/servers.md, "Ownership of fields", "Evaluations"). A job also stays
 * pending while it waits in a queue or for its start order, and this file stores both the
 * queues and the start orders. */
#include "fsm/internal.h"
#include "jobspec/jobspec.h"

static bool eval_is_terminal(const struct nm_eval *eval)
{
    return nm_state_is(eval->status, NM_EVAL_COMPLETE) ||
           nm_state_is(eval->status, NM_EVAL_FAILED) ||
           nm_state_is(eval->status, NM_EVAL_CANCELED);
}

/* A service with an active deployment counts as running, even while none of its
 * allocations runs. */
static bool job_is_deploying(const struct store *store, const struct nm_job *job)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(store, job->namespace, job->id);

    return !job->stop && deployment &&
           deployment->job_create_index == job->create_index &&
           fsm_deployment_is_active(deployment);
}

static bool job_waits_for_start(const struct store *store, const struct nm_job *job)
{
    const struct nm_job_order *order = store_job_order(store, job->namespace, job->id);

    return (order && order->pending) || store_job_is_queued(store, job);
}

/* Returns true if the schedules of all groups have ended for ever. */
static bool job_has_expired(const struct store *store, const struct nm_job *job)
{
    const struct nm_job_order *order = store_job_order(store, job->namespace, job->id);

    for (uint32_t i = 0; order && i < order->groups.n; i++)
        if (!nm_state_is(NM_AT(nm_group_order, order->groups, i)->state,
                         NM_ORDER_EXPIRED))
            return false;
    return order && order->groups.n;
}

const char *job_compute_status(struct store *store, const struct nm_job *job,
                               bool eval_delete)
{
    struct store_iter it;
    const struct store_alloc *row;
    const struct nm_eval *eval;
    bool any = false;

    /* System, parameterized and periodic jobs run until a user stops them. */
    if (nm_streq(job->type, "system") || fsm_job_is_parameterized(job) || job->periodic)
        return job->stop ? nm_state_text(NM_JOB_DEAD) : nm_state_text(NM_JOB_RUNNING);
    it = store_allocs_by_job(store, job->namespace, job->id);
    while ((row = store_next_alloc(&it)) != NULL) {
        if (!row->is_terminal)
            return nm_state_text(NM_JOB_RUNNING);
        any = true;
    }
    if (job_is_deploying(store, job))
        return nm_state_text(NM_JOB_RUNNING);
    if (job_waits_for_start(store, job))
        return nm_state_text(NM_JOB_PENDING);
    if (job_has_expired(store, job))
        return nm_state_text(
            NM_JOB_DEAD); /* a delayed evaluation cannot start anything */
    it = store_evals_by_job(store, job->namespace, job->id);
    while ((eval = store_next(&it)) != NULL) {
        /* A delayed evaluation cannot start anything for a stopped job. */
        if (!eval_is_terminal(eval) &&
            !(job->stop && nm_time_to_ns(eval->wait_until) > 0))
            return nm_state_text(NM_JOB_PENDING);
        any = true;
    }
    /* Nothing is active: the job has run, or its evaluations were garbage collected. */
    return any || eval_delete ? nm_state_text(NM_JOB_DEAD)
                              : nm_state_text(NM_JOB_PENDING);
}

static void children_add(struct nm_job_children_summary *summary, const char *status,
                         int64_t by)
{
    int64_t *n = nm_state_is(status, NM_JOB_PENDING)   ? &summary->pending
                 : nm_state_is(status, NM_JOB_RUNNING) ? &summary->running
                 : nm_state_is(status, NM_JOB_DEAD)    ? &summary->dead
                                                       : NULL;

    assert(by == 1 || by == -1);
    if (n && (by > 0 || *n > 0))
        *n += by;
}

void summary_count_child(struct fsm_tx *tx, const struct nm_job *child, const char *from,
                         const char *to)
{
    const struct nm_job_summary *old;
    struct nm_job_summary *summary;

    if (nm_empty(child->parent_id))
        return;
    old = store_summary(tx->store, child->namespace, child->parent_id);
    if (!old)
        return;
    summary = NM_COPY(NULL, nm_job_summary, old);
    if (!summary->children)
        summary->children = NM_NEW(nm_arena_of(summary), nm_job_children_summary);
    children_add(summary->children, from, -1);
    children_add(summary->children, to, 1);
    summary->modify_index = tx->index;
    tx_put_silent(tx, STORE_JOB_SUMMARIES, summary);
}

/* The copy shares its groups, which can be thousands, with the original job and keeps the
 * arena of that job alive. It does not keep the arena of the previous copy, because
 * otherwise each change would keep one more arena alive. Therefore the status is the only
 * string that a copy does not share. */
struct nm_job *job_copy_shared(const struct nm_job *old)
{
    struct nm_arena *arena;
    struct nm_job *job;

    if (!old->task_groups.n)
        return NM_COPY(NULL, nm_job, old);
    /* The groups of a child can be in another arena than its other members. */
    if (!nm_empty(old->parent_id))
        return job_copy_with_groups(old, &old->task_groups);
    arena = nm_arena_new();
    job = nm_arena_get(arena, sizeof *job);
    nm_object_assign(&nm_job_schema, job, old, arena);
    assert(job->version == old->version);
    job->status = nm_arena_str(arena, old->status);
    nm_arena_keep(arena, nm_arena_of(old->task_groups.v[0]));
    return job;
}

void job_update_status(struct fsm_tx *tx, const char *ns, const char *id,
                       bool eval_delete, const char *force)
{
    const struct nm_job *old = store_job(tx->store, ns, id);
    const char *now;
    struct nm_job *job;

    if (!old)
        return;
    now = nm_empty(force) ? job_compute_status(tx->store, old, eval_delete) : force;
    if (nm_streq(old->status, now))
        return;
    summary_count_child(tx, old, old->status, now);
    job = job_copy_shared(old);
    job->status = nm_arena_str(nm_arena_of(job), now);
    job->modify_index = tx->index;
    assert(job->version == old->version && job->create_index == old->create_index);
    /* The table of versions contains the current job too, so update that row as well. */
    if (store_job_version(tx->store, ns, id, job->version))
        store_put(tx->store, STORE_JOB_VERSIONS, job);
    tx_put_owned(tx, STORE_JOBS, job, FACT_JOB, old);
}

/* ---- jobs of one entry ------------------------------------------------------------- */

/* Returns a new key: the namespace, a newline, and the job ID. */
static char *job_key_new(const char *ns, const char *id)
{
    char *key = nm_alloc(strlen(ns) + strlen(id) + 2);

    stpcpy(stpcpy(stpcpy(key, ns), "\n"), id);
    return key;
}

static bool job_key_matches(const char *key, const char *ns, const char *id)
{
    size_t n = strlen(ns);

    return !strncmp(key, ns, n) && key[n] == '\n' && !strcmp(key + n + 1, id);
}

void touched_jobs_add(struct touched_jobs *jobs, const char *ns, const char *id,
                      const char *force)
{
    /* Only "running" can be forced; any other status is computed. */
    assert(nm_empty(force) || nm_state_is(force, NM_JOB_RUNNING));
    if (nm_empty(id))
        return;
    if (!jobs->map)
        jobs->map = nm_map_new();
    else if ((jobs->last_is_forced || nm_empty(force)) &&
             job_key_matches(jobs->last_key, nm_s(ns), id))
        return;
    free(jobs->last_key);
    jobs->last_key = job_key_new(nm_s(ns), id);
    jobs->last_is_forced = !nm_empty(force);
    /* A single live allocation is enough to force the status. */
    if (jobs->last_is_forced || !nm_map_get(jobs->map, jobs->last_key))
        nm_map_put(jobs->map, jobs->last_key, (void *)(uintptr_t)nm_s(force));
}

void touched_jobs_update(struct fsm_tx *tx, struct touched_jobs *jobs, bool eval_delete)
{
    if (!jobs->map)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(jobs->map, &iter);) {
        const char *cut = strchr(iter.key, '\n');
        char *ns = nm_arena_strn(tx->arena, iter.key, (size_t)(cut - iter.key));

        assert(cut && cut[1]); /* touched_jobs_add skips jobs without an ID */
        job_update_status(tx, ns, cut + 1, eval_delete, iter.val);
    }
    nm_map_free(jobs->map);
    free(jobs->last_key);
    *jobs = (struct touched_jobs){ 0 };
}

/* ---- start order and queues -------------------------------------------------------- */

void job_order_delete(struct fsm_tx *tx, const struct nm_job *job)
{
    const void *row = store_job_order(tx->store, job->namespace, job->id);

    if (row)
        store_delete(tx->store, STORE_JOB_ORDERS, row);
    row = store_queued_job(tx->store, job->namespace, job->id);
    if (row)
        store_delete(tx->store, STORE_QUEUED_JOBS, row);
}

/* Adds a child that is new, or starts again, to the queue of its parent. */
static void job_enqueue(struct fsm_tx *tx, const struct nm_job *job,
                        const struct nm_job *old)
{
    const struct nm_job *parent =
        nm_empty(job->parent_id) ? NULL
                                 : store_job(tx->store, job->namespace, job->parent_id);
    struct nm_queued_job *queued_job;
    struct nm_arena *arena;

    if (!parent || !jobspec_max_running(parent) || job->periodic ||
        (old && !old->stop && !nm_state_is(old->status, NM_JOB_DEAD)))
        return;
    queued_job = NM_MAKE(nm_queued_job);
    arena = nm_arena_of(queued_job);
    queued_job->namespace = nm_arena_str(arena, job->namespace);
    queued_job->job_id = nm_arena_str(arena, job->id);
    queued_job->waits_in =
        nm_arena_printf(arena, "%s/%s", job->namespace, job->parent_id);
    queued_job->runs_in = "";
    queued_job->priority = (uint64_t)NM_MAX(job->priority, 0);
    queued_job->create_index = tx->index;
    tx_put_silent(tx, STORE_QUEUED_JOBS,
                  row_take_compact(&nm_queued_job_schema, queued_job));
}

void job_enqueue_for_retry(struct fsm_tx *tx, const struct nm_eval *eval)
{
    const struct nm_job *job = store_job(tx->store, eval->namespace, eval->job_id);
    const struct nm_job_order *stored =
        store_job_order(tx->store, eval->namespace, eval->job_id);
    struct nm_job_order *order;

    if (!job || job->stop || !store_namespace(tx->store, job->namespace))
        return;
    job_enqueue(tx, job, job);
    if (!stored || stored->pending || !nm_streq(job->type, "batch"))
        return;
    /* A retried item can wait for max_running. The job must not be dead meanwhile. */
    order = NM_COPY(NULL, nm_job_order, stored);
    order->pending = true;
    tx_put_silent(tx, STORE_JOB_ORDERS, order);
}

void job_order_update_for_job(struct fsm_tx *tx, const struct nm_job *job,
                              const struct nm_job *old)
{
    const struct nm_job_order *stored =
        store_job_order(tx->store, job->namespace, job->id);
    struct nm_job_order *order;

    /* A stopped child that has left its queue keeps its place until its tasks have ended.
     */
    if (!job->stop)
        job_enqueue(tx, job, old);
    else if (store_job_is_queued(tx->store, job))
        store_delete(tx->store, STORE_QUEUED_JOBS,
                     store_queued_job(tx->store, job->namespace, job->id));
    if (job->stop || !jobspec_has_order(job)) {
        if (stored)
            store_delete(tx->store, STORE_JOB_ORDERS, stored);
        return;
    }
    /* Mark the start order as pending, so that the job does not count as dead before the
     * leader has decided about this version. */
    order = stored ? NM_COPY(NULL, nm_job_order, stored) : NM_MAKE(nm_job_order);
    order->namespace = nm_arena_str(nm_arena_of(order), job->namespace);
    order->job_id = nm_arena_str(nm_arena_of(order), job->id);
    order->pending = true;
    order->modify_index = tx->index;
    tx_put_silent(tx, STORE_JOB_ORDERS, order);
}

static void queue_apply_changes(struct fsm_tx *tx,
                                const struct nm_job_order_update_request *req)
{
    const char *ns = req->opt.namespace;
    const struct nm_queued_job *old;

    for (uint32_t i = 0; i < req->finished.n; i++) {
        const struct nm_job *job = store_job(tx->store, ns, req->finished.v[i]);

        old = store_queued_job(tx->store, ns, req->finished.v[i]);
        if (old && (!job || nm_state_is(job->status, NM_JOB_DEAD)))
            store_delete(tx->store, STORE_QUEUED_JOBS, old);
    }
    for (uint32_t i = 0; i < req->admitted.n; i++) {
        struct nm_queued_job *queued_job;

        old = store_queued_job(tx->store, ns, req->admitted.v[i]);
        if (!old || nm_empty(old->waits_in))
            continue; /* the job was stopped since the proposal */
        queued_job = NM_COPY(NULL, nm_queued_job, old);
        queued_job->runs_in = queued_job->waits_in;
        queued_job->waits_in = "";
        tx_put_silent(tx, STORE_QUEUED_JOBS, queued_job);
    }
}

int apply_job_order(struct fsm_tx *tx, struct nm_job_order_update_request *req)
{
    const struct nm_job_order *order = req->order;
    const struct nm_job *job =
        order ? store_job(tx->store, order->namespace, order->job_id) : NULL;

    queue_apply_changes(tx, req);
    /* A start order is ignored if its job has changed since the proposal. */
    if (job && job->job_modify_index == order->job_modify_index &&
        store_job_order(tx->store, job->namespace, job->id)) {
        struct nm_job_order *n = NM_COPY(NULL, nm_job_order, order);

        n->modify_index = tx->index;
        tx_put_silent(tx, STORE_JOB_ORDERS, n);
    }
    eval_upsert_all(tx, &req->evals);
    if (job)
        job_update_status(tx, order->namespace, order->job_id, false, NULL);
    return 0;
}

/* ---- health ------------------------------------------------------------------------ */

void job_health_delete(struct fsm_tx *tx, const struct nm_job *job)
{
    const struct nm_job_health *row =
        store_job_health(tx->store, job->namespace, job->id);
    struct nm_job_health *last;

    if (!row)
        return;
    /* No verdict follows, so readers of events would keep the present state forever. */
    last = NM_COPY(NULL, nm_job_health, row);
    last->state = NM_HEALTH_STOPPED;
    last->reason = "";
    last->ended = true;
    last->modify_index = tx->index;
    fsm_facts_add(tx->facts, FACT_JOB_HEALTH, last, NULL);
    nm_unref(last);
    store_delete(tx->store, STORE_JOB_HEALTH, row);
}

int apply_job_health(struct fsm_tx *tx, struct nm_job_health_update_request *req)
{
    for (uint32_t i = 0; i < req->jobs.n; i++) {
        const struct nm_job_health *result = req->jobs.v[i];
        const struct nm_job *job =
            result ? store_job(tx->store, result->namespace, result->job_id) : NULL;
        struct nm_job_health *health;

        /* The leader judges a job again if it has changed since the proposal. */
        if (!job || job->job_modify_index != result->job_modify_index)
            continue;
        health = NM_COPY(NULL, nm_job_health, result);
        health->modify_index = tx->index;
        tx_put_owned(tx, STORE_JOB_HEALTH,
                     row_take_compact(&nm_job_health_schema, health), FACT_JOB_HEALTH,
                     NULL);
    }
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Garbage collection: deletes finished objects from the state (docs/internals/servers.md,
 * "Garbage collection"). Default age of the objects:
 *
 *    evaluations, with their allocations   1 h   (batch 24 h)
 *    jobs, with their evaluations          4 h
 *    deployments                           1 h
 *    nodes                                 24 h
 *    expired tokens                        1 h; one-time tokens at once
 *
 * The leader collects every 5 minutes (the agent's configuration can change all times,
 * server/state/keep.tbl.h). PUT /v1/system/gc collects at once, with an age of zero. Jobs
 * come first, because their evaluations are deleted with them.
 *
 * [G1] An evaluation stays as long as one of its allocations stays.
 *
 * [G2] An allocation stays as long as it can be rescheduled, because the next attempt
 * reads the previous ones.
 *
 * [G3] A batch evaluation stays as long as its job can be evaluated again; otherwise the
 * job would run once more. Only its allocations of older job versions are deleted,
 * except for those whose results still count. Long series of failures and evaluations
 * keep only their end, because a job can fail forever.
 *
 * [G4] A job with a tagged version stays.
 *
 * [G5] One run at a time: the next run starts when all proposals of this one are applied.
 * A run visits a few hundred objects in each loop iteration, and an entry has a limited
 * number of IDs, so that other requests are served meanwhile.
 *
 * [G6] A job stays while another caller holds its lock (object_lock.h), and the collector
 * holds the lock while it deletes the job. So a concurrent registration runs after the
 * deletion, and is not deleted with the old job.
 *
 * [G7] An allocation stays as long as its disk is retained, unless its job was purged:
 * the client deletes the folder of an allocation that the servers do not know.
 *
 * [G8] A job stays while its queue has children, and while other jobs need its results.
 *
 * [G9] An interrupted allocation without a replacement stays while the update of its job
 * is unfinished, because the replacement keeps its version.
 *
 * [G10] The last user of a sticky volume stays as long as its job, because only its name
 * says which instance owns the data.
 *
 * [G11] An allocation with a sticky or migrating disk stays until a successor has
 * started, or until its job needs no successor and the last one is no longer retained.
 * Its folder has the only copy of the data. The successors between stay as links.
 *
 * [G12] A system job keeps its last evaluation, and what `alloc stop` has ended since.
 * A failure without a successor stays while the update of its job is unfinished.
 * A failed or lost allocation stays while its replacement starts, and for its first
 * minute.
 * A preempted allocation of a system job stays while its group waits for capacity.
 * The latest result of a periodic job stays if it is a fault, and as long as an older
 * run. Otherwise the collection would change the health of the job.
 *
 * [G13] A job with a long history loses its superseded allocations and evaluations before
 * the usual age, because many readers unpack all allocations of a job. The last
 * allocation of an instance has its result and its reschedule tracker, and is never
 * superseded. Quick growth of the state starts an additional run.
 *
 * [G14] A lost ingress proxy stays while it can run, because the ports of its routes stay
 * with their namespaces for this time (endpoints/node/rpc_ingress_drain.c).
 */
#include "server/state/gc.h"

#include "base/logging/log.h"
#include "jobspec/jobspec.h"
#include "server/internal.h"
#include "server/object_lock.h"
#include "server/watchers.h"

/* most IDs in one log entry, so that it can be applied in one loop iteration */
#define IDS_MAX 64
/* most objects visited in one loop iteration; TURN_NS limits the time */
#define VISITS_MAX 512
#define TURN_NS (NM_MILLISECOND / 2)
#define BUSY_MAX 16u        /* most entries that are proposed and not applied yet */
#define RECENT_EVALS_MAX 32 /* limits the search for a complete one [G12] */
/* [G3] Length of the kept end of a series. The scheduler reads fewer predecessors. */
#define BATCH_HISTORY_MAX 32
/* The history of one failing job must not block its namespace for a day. */
#define FULL_NAMESPACE_AGE_NS (5 * NM_MINUTE)
/* [G13] A history is long if it has more allocations, or more evaluations, than this. */
#define SHORT_HISTORY_MAX 2048
#define RECOUNTED_HISTORY_MAX 16 /* A run remembers the length of longer histories. */
#define ATTEMPTS_KEPT 2          /* of each instance, so that the last logs remain */
#define SYSTEM_ATTEMPTS_KEPT 5   /* sched_system_retry_delay() reads them */
#define SUPERSEDED_EVAL_AGE_NS NM_MINUTE /* Its creator can still read the result. */
#define GROWTH_CHECK_NS (10 * NM_SECOND)

struct garbage_collector {
    struct server *server;
    struct nm_timer timer, more, clear, growth;
    size_t least_rows;   /* fewest allocations and evaluations since the last run */
    struct nm_map *over; /* run.taken of the last run, freed in batches */
    struct gc_run *run;  /* the current run, or NULL */
    size_t busy;         /* proposals that are not applied yet [G5] */
    bool pending;        /* another run was requested meanwhile */
};

/* One run of the collector: its position, and its remaining budget in this loop
 * iteration. */
struct gc_run {
    int step; /* index in steps[] */
    bool begun;
    struct store_iter it; /* protected from changes of the state (store_iter_hold) */
    int remaining;
    int64_t began; /* monotonic start of this loop iteration */
    struct garbage_collector *gc;
    struct server *server;
    const struct store *store;
    struct nm_arena *arena;
    int64_t now;
    struct server_retention t;
    struct nm_eval_reap_request *reap;
    struct nm_map *taken;           /* evaluations that are deleted with their job */
    struct nm_map *history_lengths; /* for run_history_is_long() */
    uint64_t kept_parent; /* create index of the last periodic job that keeps a run */
    size_t evals, allocs, jobs, deployments, nodes;
};

/* ---- proposals --------------------------------------------------------------------- */

struct gc_proposal {
    struct garbage_collector *gc;
    struct object_lock **locks; /* locks of the jobs in the entry [G6] */
    size_t locks_n;
};

static void gc_continue_run(void *arg);

static void gc_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                          const struct fsm_result *res)
{
    struct gc_proposal *proposal = arg;
    struct garbage_collector *gc = proposal->gc;

    (void)index;
    (void)res;
    if (error && server_is_ready(gc->server))
        log_warn("gc", "a garbage collection was not applied", "reason", error->what,
                 NULL);
    for (size_t i = 0; i < proposal->locks_n; i++)
        object_lock_release(proposal->locks[i]);
    free(proposal->locks);
    free(proposal);
    gc->busy--;
    if (gc->run && !gc->more.armed && gc->busy < BUSY_MAX)
        env_timer(gc->server->env, &gc->more, 0, gc_continue_run, gc);
    if (gc->busy == 0 && !gc->run && gc->pending && server_is_ready(gc->server))
        gc_force(gc->server);
}

static void gc_propose(struct gc_run *run, enum fsm_command cmd, const void *req,
                       struct object_lock **locks, size_t locks_n)
{
    struct gc_proposal *proposal = nm_alloc(sizeof *proposal);

    *proposal = (struct gc_proposal){ run->gc, locks, locks_n };
    run->gc->busy++;
    server_propose(run->server, cmd, fsm_command_schema((uint8_t)cmd), req, gc_on_applied,
                   proposal);
}

/* ---- evaluations and allocations --------------------------------------------------- */

static bool eval_is_terminal(const struct nm_eval *eval)
{
    return nm_state_is(eval->status, NM_EVAL_COMPLETE) ||
           nm_state_is(eval->status, NM_EVAL_FAILED) ||
           nm_state_is(eval->status, NM_EVAL_CANCELED);
}

static bool job_is_finished(const struct nm_job *job)
{
    return !job || job->stop || nm_state_is(job->status, NM_JOB_DEAD);
}

/* Returns true if the allocation can still be rescheduled, so that it must be kept [G2].
 */
static bool alloc_may_reschedule(const struct nm_alloc *alloc, int64_t now)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;
    const struct nm_reschedule_policy *policy = group ? group->reschedule_policy : NULL;
    const struct nm_reschedule_event *last;

    if (!policy || (policy->attempts == 0 && !policy->unlimited) ||
        !nm_empty(alloc->next_allocation))
        return false;
    if (alloc->reschedule_tracker &&
        nm_streq(alloc->reschedule_tracker->last_reschedule, "no placement"))
        return true; /* the attempt waits for capacity */
    if (policy->unlimited || !alloc->reschedule_tracker ||
        alloc->reschedule_tracker->events.n == 0)
        return true;
    last = NM_AT(nm_reschedule_event, alloc->reschedule_tracker->events,
                 alloc->reschedule_tracker->events.n - 1);
    return now - last->reschedule_time <= policy->interval.ns;
}

/* Returns true if a client may run the allocation, or may start it when it reconnects. A
 * client does not start an allocation that was stopped before the client received it. An
 * allocation that a quota counts, or that a successor waits for, stays until its client
 * confirms that. So does each allocation that would get no tombstone. */
static bool alloc_may_run_on_client(const struct gc_run *run,
                                    const struct nm_alloc *alloc)
{
    if (jobspec_alloc_stopping_until(alloc) > run->now &&
        !tombstones_get_time(run->server))
        return store_node(run->store, alloc->node_id) != NULL;
    if (fsm_alloc_is_client_terminal(alloc))
        return ingress_alloc_has_live_proxy(alloc) &&
               ingress_node_can_run_lost_proxy(run->server, alloc->node_id); /* [G14] */
    if (fsm_alloc_is_server_terminal(alloc) &&
        nm_state_is(alloc->client_status, NM_ALLOC_PENDING) && !alloc->task_states.n &&
        nm_empty(alloc->next_allocation) &&
        !store_namespace_has_quota(run->store, alloc->namespace))
        return false;
    return store_node(run->store, alloc->node_id) != NULL;
}

/* Returns true if the update of a system job has left the allocation's node empty. */
static bool alloc_marks_vacant_node(const struct store *store,
                                    const struct nm_alloc *alloc,
                                    const struct nm_job *job)
{
    return nm_streq(job->type, "system") && nm_empty(alloc->next_allocation) &&
           sched_stop_needs_replacement(alloc) && store_node(store, alloc->node_id);
}

/* Returns true if the scheduler needs the allocation to place its replacement [G9]. */
static bool alloc_awaits_held_replacement(const struct store *store,
                                          const struct nm_alloc *alloc,
                                          const struct nm_job *job)
{
    const struct nm_deployment *deployment;

    if (job_is_finished(job) || !(sched_alloc_awaits_replacement(store, alloc, job) ||
                                  alloc_marks_vacant_node(store, alloc, job)))
        return false;
    deployment = store_latest_deployment(store, job->namespace, job->id);
    if (!deployment || deployment->job_version != job->version)
        return false;
    /* A running deployment places its own version without a predecessor. */
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING))
        return alloc->job && alloc->job->version != job->version;
    return !nm_state_is(deployment->status, NM_DEPLOYMENT_SUCCESSFUL);
}

/* Returns true if the ended allocation, which has no successor, can still get one. */
static bool alloc_expects_successor(const struct store *store,
                                    const struct nm_alloc *alloc,
                                    const struct nm_job *job)
{
    const struct nm_task_group *group = sched_group(job, alloc->task_group);
    const struct nm_job_summary *summary = store_summary(store, job->namespace, job->id);
    const struct nm_task_group_summary *counts =
        summary ? nm_dict_get(&summary->summary, alloc->task_group) : NULL;
    const struct nm_deployment *deployment =
        store_latest_deployment(store, job->namespace, job->id);

    if (!group || !counts)
        return false;
    if (nm_streq(job->type, "system"))
        return sched_alloc_awaits_replacement(store, alloc, job) ||
               alloc_marks_vacant_node(store, alloc, job);
    /* An operator can restart a failed allocation that has no attempt left. */
    if (!sched_alloc_awaits_replacement(store, alloc, job) &&
        (fsm_alloc_is_server_terminal(alloc) ||
         !nm_state_is(alloc->client_status, NM_ALLOC_FAILED)))
        return false;
    /* A promoted canary or a new start of the job fills the group without a successor. */
    return nm_streq(job->type, "sysbatch") || counts->queued ||
           counts->starting + counts->running <
               sched_get_group_count(store, job, group) ||
           (deployment && fsm_deployment_is_active(deployment));
}

/* Returns true if a successor can still need the allocation's ephemeral disk [G11]. */
static bool alloc_disk_is_needed(const struct gc_run *run, const struct nm_alloc *alloc,
                                 const struct nm_job *job)
{
    const struct store *store = run->store;

    if (!job || !alloc->job || alloc->job->create_index != job->create_index)
        return false;
    if (!jobspec_group_passes_disk(sched_group(alloc->job, alloc->task_group)) &&
        (jobspec_alloc_has_started(alloc) ||
         !jobspec_group_passes_disk(sched_group(job, alloc->task_group))))
        return false;
    for (int i = 0; i < JOBSPEC_UNSTARTED_SUCCESSORS_MAX; i++) {
        if (nm_empty(alloc->next_allocation))
            return !fsm_alloc_is_terminal(alloc) ||
                   (i && sched_alloc_retains_disk(run->store, alloc, run->now)) ||
                   (!job->stop && alloc_expects_successor(store, alloc, job));
        alloc = store_alloc(store, alloc->next_allocation);
        if (!alloc || jobspec_alloc_has_started(alloc))
            return false;
    }
    return false;
}

/* Returns true if the ended allocation is the only record that a system job does not run
 * on its node. The health of the job depends on this record. */
static bool alloc_marks_failed_node(const struct store *store,
                                    const struct nm_alloc *alloc,
                                    const struct nm_job *job)
{
    return nm_streq(job->type, "system") && nm_empty(alloc->next_allocation) &&
           alloc->job && alloc->job->create_index == job->create_index &&
           alloc->job->version == job->version && store_node(store, alloc->node_id);
}

/* Returns true if the preempted allocation of a system job waits for capacity. Without
 * it, a waiting update would treat its node as a new one, and leave it empty. */
static bool alloc_marks_preempted_node(const struct store *store,
                                       const struct nm_alloc *alloc,
                                       const struct nm_job *job)
{
    const struct nm_job_summary *summary;
    const struct nm_task_group_summary *counts;

    if (job_is_finished(job) || !nm_streq(job->type, "system") ||
        !nm_state_is(alloc->desired_status, NM_DESIRED_EVICT) || !alloc->job ||
        alloc->job->create_index != job->create_index)
        return false;
    summary = store_summary(store, job->namespace, job->id);
    counts = summary ? nm_dict_get(&summary->summary, alloc->task_group) : NULL;
    return counts && counts->queued && sched_alloc_awaits_replacement(store, alloc, job);
}

/* Returns the newest complete evaluation of a system job, or NULL. `job` can be NULL. */
static const struct nm_eval *job_find_last_eval(const struct store *store,
                                                const struct nm_job *job)
{
    const struct nm_eval *eval;
    struct store_iter evals;

    if (sched_job_stopped(job) || !nm_streq(job->type, "system"))
        return NULL;
    evals = store_evals_by_job(store, job->namespace, job->id);
    store_iter_reverse(&evals);
    for (int i = 0; i < RECENT_EVALS_MAX && (eval = store_next(&evals)) != NULL; i++)
        if (nm_state_is(eval->status, NM_EVAL_COMPLETE))
            return eval;
    return NULL;
}

bool gc_alloc_marks_stopped_node(const struct store *store, const struct nm_alloc *alloc,
                                 const struct nm_job *job)
{
    const struct nm_eval *last;

    if (!alloc->desired_transition || !alloc->desired_transition->migrate)
        return false;
    last = job_find_last_eval(store, job);
    return last && last->create_index <= alloc->alloc_modify_index &&
           sched_alloc_awaits_replacement(store, alloc, job) &&
           sched_node_ready(store_node(store, alloc->node_id));
}

bool gc_alloc_marks_gap_in_update(const struct store *store, const struct nm_alloc *alloc,
                                  const struct nm_job *job)
{
    const struct nm_deployment *deployment;
    const struct nm_job_order *order;

    if (job_is_finished(job) || fsm_alloc_is_server_terminal(alloc) ||
        !nm_empty(alloc->next_allocation) || !alloc->job ||
        alloc->job->create_index != job->create_index ||
        alloc->job->version == job->version || nm_has_suffix(job->type, "batch"))
        return false;
    order = store_job_order(store, job->namespace, job->id);
    for (uint32_t i = 0; order && i < order->groups.n; i++) {
        const struct nm_group_order *group = order->groups.v[i];

        if (nm_streq(group->name, alloc->task_group) &&
            nm_state_is(group->state, NM_ORDER_WAITING))
            return true;
    }
    deployment = store_latest_deployment(store, job->namespace, job->id);
    return deployment && fsm_deployment_is_active(deployment);
}

static bool alloc_is_broken(const struct nm_alloc *alloc)
{
    return sched_alloc_has_failed(alloc) || sched_alloc_was_lost(alloc) ||
           nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN);
}

/* Returns true if all main tasks have started once, or the allocation was healthy. */
static bool alloc_has_begun_work(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    if (alloc->deployment_status && alloc->deployment_status->healthy)
        return true;
    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (!task->lifecycle && state && nm_time_is_zero(state->started_at))
            return false;
    }
    return jobspec_alloc_has_started(alloc);
}

const struct nm_alloc *gc_alloc_find_outage(const struct store *store,
                                            const struct nm_alloc *alloc)
{
    for (int i = 0; i < JOBSPEC_UNSTARTED_SUCCESSORS_MAX && !alloc_has_begun_work(alloc);
         i++) {
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
        if (!alloc || alloc_is_broken(alloc))
            return alloc;
    }
    return NULL;
}

/* Returns true if gc_alloc_find_outage() needs the allocation for a live successor. */
static bool alloc_marks_outage(const struct store *store, const struct nm_alloc *alloc)
{
    for (int i = 0; i < JOBSPEC_UNSTARTED_SUCCESSORS_MAX; i++) {
        alloc = store_alloc(store, nm_s(alloc->next_allocation));
        if (!alloc || alloc_is_broken(alloc) || alloc_has_begun_work(alloc))
            return false;
        if (!fsm_alloc_is_terminal(alloc))
            return gc_alloc_find_outage(store, alloc) != NULL;
    }
    return false;
}

/* Returns true if the health of the job still counts the end of the allocation [G12]. */
static bool alloc_has_young_successor(const struct gc_run *run,
                                      const struct nm_alloc *alloc)
{
    const struct nm_alloc *next =
        alloc_is_broken(alloc) ? store_alloc(run->store, nm_s(alloc->next_allocation))
                               : NULL;

    for (uint32_t i = 0; next && !fsm_alloc_is_terminal(next) && i < next->task_states.n;
         i++) {
        const struct nm_task_state *task = next->task_states.v[i];

        if (task && !task->restarts && !nm_time_is_zero(task->started_at) &&
            nm_time_to_ns(task->started_at) > run->now - JOBSPEC_RESTART_STABLE_NS)
            return true;
    }
    return false;
}

static bool alloc_is_collectable(const struct gc_run *run, const struct nm_alloc *alloc,
                                 const struct nm_job *job, int64_t cutoff)
{
    if (!fsm_alloc_is_terminal(alloc) || alloc->modify_time > cutoff ||
        alloc_may_run_on_client(run, alloc) ||
        alloc_awaits_held_replacement(run->store, alloc, job))
        return false;
    if (job && alloc->job && alloc->job->create_index == job->create_index &&
        sched_alloc_retains_disk(run->store, alloc, run->now))
        return false; /* [G7] */
    if (gc_alloc_marks_stopped_node(run->store, alloc, job) ||
        alloc_marks_preempted_node(run->store, alloc, job) ||
        gc_alloc_marks_gap_in_update(run->store, alloc, job))
        return false; /* [G12] */
    if (alloc->awaits_successor && !job_is_finished(job))
        return false; /* It can link a running allocation to the one that downloads. */
    if (job_is_finished(job) || nm_state_is(alloc->desired_status, NM_DESIRED_STOP))
        return true;
    if (!nm_state_is(alloc->client_status, NM_ALLOC_FAILED))
        return fsm_alloc_is_server_terminal(alloc) ||
               !alloc_marks_failed_node(run->store, alloc, job);
    return !alloc_may_reschedule(alloc, run->now) &&
           !alloc_marks_failed_node(run->store, alloc, job);
}

/* Returns true if the evaluation must be kept because its batch or sysbatch job can be
 * evaluated again [G3]. `with_job` is true if the job is being deleted, too. */
static bool eval_protects_batch_job(const struct nm_eval *eval, const struct nm_job *job,
                                    bool with_job)
{
    if (!nm_streq(eval->type, "batch") && !nm_streq(eval->type, "sysbatch"))
        return false;
    if (!job || with_job)
        return false;
    return !nm_state_is(job->status, NM_JOB_DEAD) || !job->stop;
}

/* Returns true if the allocation has at least `count` successors. The order of the
 * deletions is arbitrary, so a deleted successor counts as many. */
static bool alloc_has_successors(const struct store *store, const struct nm_alloc *alloc,
                                 int count)
{
    for (int i = 0; alloc && i < count; i++) {
        if (nm_empty(alloc->next_allocation))
            return false;
        alloc = store_alloc(store, alloc->next_allocation);
    }
    return true;
}

/* Returns true if the allocation has failed and has many successors [G3]. */
static bool alloc_is_early_failure(const struct store *store,
                                   const struct nm_alloc *alloc)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_FAILED) &&
           !alloc->awaits_successor &&
           alloc_has_successors(store, alloc, BATCH_HISTORY_MAX);
}

/* Returns true if the job has many newer evaluations, with a later result [G3]. */
static bool eval_is_early(const struct store *store, const struct nm_eval *eval)
{
    struct store_iter evals = store_evals_by_job(store, eval->namespace, eval->job_id);
    bool has_later_result = false;

    store_iter_reverse(&evals);
    for (int i = 0; i < BATCH_HISTORY_MAX; i++) {
        const struct nm_eval *newer = store_next(&evals);

        if (!newer || newer->create_index <= eval->create_index)
            return false;
        has_later_result |= nm_state_is(newer->status, NM_EVAL_COMPLETE) &&
                            newer->modify_index > eval->modify_index;
    }
    return has_later_result;
}

static void gc_propose_reap(struct gc_run *run)
{
    if (!run->reap || (run->reap->evals.n == 0 && run->reap->allocs.n == 0))
        return;
    run->evals += run->reap->evals.n;
    run->allocs += run->reap->allocs.n;
    /* A stopped allocation can be running although its client has reported nothing. */
    run->reap->tombstone_time = tombstones_get_time(run->server);
    gc_propose(run, FSM_eval_delete, run->reap, NULL, 0);
    run->reap = NULL;
}

static void gc_add_to_reap(struct gc_run *run, const char *eval,
                           const nomad_strings *allocs)
{
    if (run->reap && run->reap->evals.n + run->reap->allocs.n + allocs->n >= IDS_MAX)
        gc_propose_reap(run);
    if (!run->reap)
        run->reap = NM_NEW(run->arena, nm_eval_reap_request);
    if (eval)
        nm_strings_push(run->arena, &run->reap->evals, eval);
    for (uint32_t i = 0; i < allocs->n; i++)
        nm_strings_push(run->arena, &run->reap->allocs, allocs->v[i]);
}

/* Returns true if the allocation is the last one of its sysbatch work on a node, or its
 * predecessor, and this work has succeeded after a stop or a loss. */
static bool alloc_shows_late_success(const struct store *store,
                                     const struct nm_alloc *alloc)
{
    const struct nm_alloc *next = store_alloc(store, nm_s(alloc->next_allocation));
    const struct nm_alloc *last = next ? next : alloc;

    return nm_empty(last->next_allocation) && sched_alloc_find_late_success(store, last);
}

/* Returns true if the scheduler would repeat the work of an older job version without
 * this allocation [G3]. */
static bool alloc_prevents_rerun(const struct store *store, const struct nm_alloc *alloc,
                                 const struct nm_job *job)
{
    const struct nm_alloc *done =
        alloc->needs_clearance ? sched_alloc_find_late_success(store, alloc) : NULL;

    if (nm_streq(job->type, "sysbatch") && alloc_shows_late_success(store, alloc))
        return true;
    return sched_alloc_stays_done(alloc, job) ||
           sched_alloc_awaits_operator(alloc, job) ||
           (done && sched_alloc_stays_done(done, job)) ||
           (nm_streq(job->type, "sysbatch") && nm_empty(alloc->next_allocation) &&
            (!fsm_alloc_is_server_terminal(alloc) || sched_alloc_has_succeeded(alloc)));
}

static bool alloc_has_volume_claim(const struct store *store,
                                   const struct nm_alloc *alloc)
{
    struct store_iter it = store_scan(store, STORE_VOLUME_CLAIMS_BY_JOB, 2,
                                      alloc->namespace, alloc->job_id, NULL);
    const struct nm_task_group_host_volume_claim *claim;

    while ((claim = store_next(&it)) != NULL)
        if (nm_streq(claim->alloc_id, alloc->id))
            return true;
    return false;
}

/* Returns true if a successor needs the allocation [G10], [G11], [G12]. */
static bool alloc_serves_successor(const struct gc_run *run, const struct nm_alloc *alloc,
                                   const struct nm_job *job)
{
    return alloc_has_volume_claim(run->store, alloc) ||
           alloc_disk_is_needed(run, alloc, job) || alloc_marks_outage(run->store, alloc);
}

/* Returns the next terminal allocation. Skips live ones without unpacking them, and then
 * clears `*all`. Both iterators must be at the same position. */
static const struct nm_alloc *allocs_next_terminal(struct store_iter *records,
                                                   struct store_iter *allocs, bool *all)
{
    const struct store_alloc *row;

    while ((row = store_next_alloc(records)) != NULL && !row->is_terminal) {
        store_next_alloc(allocs);
        *all = false; /* [G1] */
    }
    return store_next(allocs);
}

/* Returns true if the evaluation can be deleted. Adds those of its allocations that can
 * be deleted to `allocs`. */
static bool eval_is_collectable(struct gc_run *run, const struct nm_eval *eval,
                                int64_t threshold, bool with_job, nomad_strings *allocs)
{
    int64_t cutoff = run->now - threshold;
    const struct nm_job *job;
    const struct nm_alloc *alloc;
    const struct nm_eval *last;
    struct store_iter it, records;
    bool all = true, stays;

    if (!eval_is_terminal(eval) || eval->modify_time > cutoff)
        return false;
    job = store_job(run->store, eval->namespace, eval->job_id);
    last = job_find_last_eval(run->store, job);
    /* A delayed evaluation can be older than `last`, and yet have a later result. */
    if (last && nm_state_is(eval->status, NM_EVAL_COMPLETE) &&
        eval->modify_index >= last->modify_index)
        all = false; /* [G12] */
    stays = eval_protects_batch_job(eval, job, with_job);
    it = records = store_allocs_by_eval(run->store, eval->id);
    store_iter_set_transient(&it);
    while ((alloc = allocs_next_terminal(&records, &it, &all)) != NULL) {
        bool older = !alloc->job || !job ||
                     alloc->job->create_index < job->create_index ||
                     (alloc->job->version < job->version &&
                      !alloc_prevents_rerun(run->store, alloc, job));

        if (stays && !older && alloc->modify_time <= cutoff)
            older = alloc_is_early_failure(run->store, alloc) &&
                    !alloc_prevents_rerun(run->store, alloc, job) &&
                    !sched_alloc_retains_disk(run->store, alloc, run->now);
        if (!with_job && (alloc_serves_successor(run, alloc, job) ||
                          alloc_has_young_successor(run, alloc)))
            all = false;
        else if (stays ? older && alloc->modify_time <= cutoff &&
                             !alloc->awaits_successor &&
                             !alloc_may_run_on_client(run, alloc)
                       : alloc_is_collectable(run, alloc, job, cutoff))
            nm_strings_push(run->arena, allocs, alloc->id);
        else
            all = false; /* [G1] */
    }
    return all &&
           (!stays || (nm_streq(eval->type, "batch") && eval_is_early(run->store, eval)));
}

/* Counts a visit, and returns false if this loop iteration is over. The first call of a
 * step stores its iterator in the run. */
static bool run_begin_visit(struct gc_run *run, struct store_iter it)
{
    if (!run->begun) {
        run->it = it;
        store_iter_hold(&run->it);
        run->begun = true;
    }
    if (env_mono(run->server->env) - run->began >= TURN_NS)
        run->remaining = 0;
    return --run->remaining >= 0;
}

/* Returns the next object of this step, or NULL if there are no more or this loop
 * iteration is over. */
static const void *run_next_object(struct gc_run *run, struct store_iter it)
{
    return run_begin_visit(run, it) ? store_next(&run->it) : NULL;
}

/* Returns true if the job had many rows in STORE_ALLOCS or STORE_EVALS when this run
 * first counted them [G13]. */
static bool run_history_is_long(struct gc_run *run, enum store_table table,
                                const char *namespace, const char *job_id)
{
    _cleanup_free_ char *key = nm_asprintf("%d %s %s", (int)table, namespace, job_id);
    uintptr_t count = (uintptr_t)nm_map_get(run->history_lengths, key);
    struct store_iter rows;

    if (count)
        return count > SHORT_HISTORY_MAX;
    rows = table == STORE_ALLOCS ? store_allocs_by_job(run->store, namespace, job_id)
                                 : store_evals_by_job(run->store, namespace, job_id);
    while (count <= SHORT_HISTORY_MAX &&
           (table == STORE_ALLOCS ? store_next_alloc(&rows) : store_next(&rows)))
        count++;
    if (count > RECOUNTED_HISTORY_MAX)
        nm_map_put(run->history_lengths, key, (void *)count);
    return count > SHORT_HISTORY_MAX;
}

/* Returns true if the allocation can still run, or can have a batch result. */
static bool alloc_can_affect_successors(const struct nm_alloc *alloc, bool is_batch)
{
    if (!is_batch)
        return !fsm_alloc_is_client_terminal(alloc);
    return !fsm_alloc_is_server_terminal(alloc) ||
           !nm_state_is(alloc->client_status, NM_ALLOC_FAILED);
}

/* Returns true if a search through the predecessors, such as that for a late success, can
 * find something in this allocation or through its links. */
static bool alloc_leads_to_work(const struct store *store, const struct nm_alloc *alloc,
                                bool is_batch)
{
    for (int depth = 0; alloc && depth < BATCH_HISTORY_MAX; depth++) {
        if (alloc_can_affect_successors(alloc, is_batch))
            return true;
        for (uint32_t i = 0; i < alloc->awaited_allocations.n; i++) {
            const struct nm_alloc *awaited =
                store_alloc(store, alloc->awaited_allocations.v[i]);

            if (awaited && alloc_can_affect_successors(awaited, is_batch))
                return true;
        }
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
    }
    return false;
}

static bool alloc_is_superseded(const struct gc_run *run, const struct nm_alloc *alloc)
{
    const struct store *store = run->store;
    const struct nm_job *job = store_job(store, alloc->namespace, alloc->job_id);
    bool is_batch = job && nm_has_suffix(job->type, "batch");
    bool is_system = job && nm_streq(job->type, "system");
    int kept = is_system ? SYSTEM_ATTEMPTS_KEPT : ATTEMPTS_KEPT;

    if (!job || !alloc_has_successors(store, alloc, kept) ||
        !alloc_is_collectable(run, alloc, job, run->now) ||
        alloc_serves_successor(run, alloc, job) ||
        (is_batch && alloc_prevents_rerun(store, alloc, job)))
        return false;
    return !alloc_leads_to_work(store, alloc, is_batch) ||
           alloc_is_early_failure(store, alloc);
}

/* Deletes the superseded allocations of long histories [G13]. */
static void gc_collect_superseded_allocs(struct gc_run *run)
{
    const struct store_alloc *row;

    while (run_begin_visit(run, store_allocs(run->store, NULL)) &&
           (row = store_next_alloc(&run->it)) != NULL) {
        const char *id = row->id;

        if (!row->is_client_terminal ||
            !run_history_is_long(run, STORE_ALLOCS, row->namespace, row->job_id))
            continue;
        if (alloc_is_superseded(run, store_alloc_open(row)))
            gc_add_to_reap(run, NULL, &(nomad_strings){ 1, &id });
        store_alloc_pack(row);
    }
    gc_propose_reap(run);
}

/* Returns true if the evaluation is early in a long history, and has no allocations. */
static bool eval_is_superseded(struct gc_run *run, const struct nm_eval *eval)
{
    struct store_iter allocs = store_allocs_by_eval(run->store, eval->id);

    return !store_next_alloc(&allocs) &&
           run_history_is_long(run, STORE_EVALS, eval->namespace, eval->job_id) &&
           eval_is_early(run->store, eval);
}

static void gc_collect_evals(struct gc_run *run)
{
    const struct nm_eval *eval;

    while ((eval = run_next_object(run, store_evals(run->store, NULL))) != NULL) {
        bool batch = nm_streq(eval->type, "batch") || nm_streq(eval->type, "sysbatch");
        int64_t age_ns = batch ? run->t.batch_eval_ns : run->t.eval_ns;
        nomad_strings allocs = { 0 };
        bool go;

        if (nm_map_get(run->taken, eval->id))
            continue;
        if (server_namespace_is_full(run->server, eval->namespace))
            age_ns = NM_MIN(age_ns, FULL_NAMESPACE_AGE_NS);
        if (eval_is_superseded(run, eval))
            age_ns = NM_MIN(age_ns, SUPERSEDED_EVAL_AGE_NS); /* [G13] */
        go = eval_is_collectable(run, eval, age_ns, false, &allocs);
        run->remaining -= (int)allocs.n;
        if (go || allocs.n)
            gc_add_to_reap(run, go ? eval->id : NULL, &allocs);
    }
    gc_propose_reap(run);
}

/* ---- jobs -------------------------------------------------------------------------- */

static bool job_has_tagged_version(const struct gc_run *run, const struct nm_job *job)
{
    struct store_iter it = store_job_versions(run->store, job->namespace, job->id);
    const struct nm_job *v;

    while ((v = store_next(&it)) != NULL) {
        if (v->version_tag)
            return true;
    }
    return false;
}

static bool job_is_collectable(struct gc_run *run, const struct nm_job *job)
{
    bool once = nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch");

    if (!nm_state_is(job->status, NM_JOB_DEAD) ||
        job->submit_time > run->now - run->t.job_ns)
        return false;
    if (!job->stop && (!once || job->periodic || fsm_job_is_parameterized(job)))
        return false;
    if (queue_has_waiting_jobs(run->store, job) ||
        (!job->stop && order_watcher_needs_job(run->server, job)))
        return false;                         /* [G8] */
    return !job_has_tagged_version(run, job); /* [G4] */
}

struct job_dependents {
    nomad_strings evals, allocs;
};

/* Lists everything that is deleted with the job. Returns false if a part of it must stay.
 */
static bool job_list_dependents(struct gc_run *run, const struct nm_job *job,
                                struct job_dependents *rest)
{
    struct store_iter it = store_evals_by_job(run->store, job->namespace, job->id);
    const struct nm_eval *eval;

    while ((eval = store_next(&it)) != NULL) {
        if (!eval_is_collectable(run, eval, run->t.job_ns, true, &rest->allocs))
            return false;
        nm_strings_push(run->arena, &rest->evals, eval->id);
    }
    return true;
}

/* The jobs that the next entry deletes. */
struct job_removal {
    struct nm_job_batch_deregister_request *req;
    struct object_lock **locks;
};

static void gc_propose_jobs(struct gc_run *run, struct job_removal *removal)
{
    size_t n = removal->req ? removal->req->jobs.n : 0;

    gc_propose_reap(run);
    if (n) {
        run->jobs += n;
        removal->req->submit_time = run->now;
        gc_propose(run, FSM_job_batch_deregister, removal->req, removal->locks, n);
    }
    *removal = (struct job_removal){ 0 };
}

static void gc_add_job(struct gc_run *run, struct job_removal *removal,
                       const struct nm_job *job, struct object_lock *lock,
                       const struct job_dependents *rest)
{
    const nomad_strings none = { 0 };
    struct nm_job_deregister_options *options;

    if (!removal->req)
        removal->req = NM_NEW(run->arena, nm_job_batch_deregister_request);
    removal->locks = nm_realloc(removal->locks, removal->req->jobs.n + 1,
                                sizeof(struct object_lock *));
    removal->locks[removal->req->jobs.n] = lock;
    for (uint32_t i = 0; i < rest->evals.n; i++) {
        gc_add_to_reap(run, rest->evals.v[i], &none);
        nm_map_put(run->taken, rest->evals.v[i], run);
    }
    for (uint32_t i = 0; i < rest->allocs.n; i++) {
        nomad_strings one = { 1, &rest->allocs.v[i] };

        gc_add_to_reap(run, NULL, &one);
    }
    run->remaining -= (int)(rest->evals.n + rest->allocs.n);
    options = NM_NEW(run->arena, nm_job_deregister_options);
    options->purge = true;
    nm_dict_put(run->arena, &removal->req->jobs,
                nm_arena_printf(run->arena, "%s/%s", job->namespace, job->id), options);
}

/* Returns the periodic job whose health depends on this job, or NULL. */
static const struct nm_job *job_find_periodic_parent(const struct store *store,
                                                     const struct nm_job *job)
{
    const struct nm_job *parent = store_job(store, job->namespace, nm_s(job->parent_id));

    return parent && parent->periodic && !parent->stop && !job->stop ? parent : NULL;
}

/* Returns true if no run of `parent` that is later than `run` has ended by itself. */
static bool job_is_latest_result(const struct store *store, const struct nm_job *parent,
                                 const struct nm_job *run)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *prefix = nm_arena_printf(arena, "%s/periodic-", parent->id);
    struct store_iter runs = store_jobs(store, parent->namespace, prefix);
    const struct nm_job *other;

    store_iter_seek(&runs, store_iter_token(&runs, run, arena));
    if (store_next(&runs) != run) /* The parent has dispatched this job. */
        return false;
    while ((other = store_next(&runs)) != NULL)
        if (!other->stop && nm_state_is(other->status, NM_JOB_DEAD))
            return false;
    return true;
}

static void gc_collect_jobs(struct gc_run *run)
{
    struct job_removal removal = { 0 };
    struct object_lock *lock;
    const struct nm_job *job;

    while ((job = run_next_object(run, store_jobs(run->store, NULL, NULL))) != NULL) {
        const struct nm_job *parent = job_find_periodic_parent(run->store, job);
        struct job_dependents rest = { 0 };

        if (!job_is_collectable(run, job) || !job_list_dependents(run, job, &rest)) {
            if (parent)
                run->kept_parent = parent->create_index;
            continue;
        }
        /* The runs are sorted by their launch time [G12]. */
        if (parent &&
            (parent->create_index == run->kept_parent ||
             jobspec_health_has_fault(
                 store_job_health(run->store, job->namespace, job->id))) &&
            job_is_latest_result(run->store, parent, job)) {
            run->kept_parent = parent->create_index;
            continue;
        }
        lock = object_lock_try_job(run->server, job->namespace, job->id);
        if (!lock)
            continue;
        gc_add_job(run, &removal, job, lock, &rest);
        /* A job counts as 16 IDs, because its versions and other objects are deleted with
         * it. */
        if (removal.req->jobs.n >= IDS_MAX / 16)
            gc_propose_jobs(run, &removal);
    }
    gc_propose_jobs(run, &removal);
}

/* ---- deployments, nodes, tokens ---------------------------------------------------- */

static bool allocs_are_terminal(struct store_iter it)
{
    const struct store_alloc *row;

    while ((row = store_next_alloc(&it)) != NULL) {
        if (!row->is_terminal)
            return false;
    }
    return true;
}

/* Returns true if the newest stable version of the job is another release. */
static bool job_differs_from_stable(const struct store *store, const struct nm_job *job)
{
    struct store_iter it = store_job_versions(store, job->namespace, job->id);
    const struct nm_job *version;

    while ((version = store_next(&it)) != NULL)
        if (version->stable && !version->stop)
            return !jobspec_is_same_release(version, job);
    return false;
}

/* Returns true if a finished deployment still decides about the newest version of its
 * job. Without its failed deployment, the next evaluation would deploy a version again.
 */
static bool deployment_is_needed(const struct gc_run *run,
                                 const struct nm_deployment *deployment)
{
    const struct nm_job *job =
        store_job(run->store, deployment->namespace, deployment->job_id);

    if (!job || job->create_index != deployment->job_create_index ||
        job->version != deployment->job_version)
        return false;
    /* Without this deployment, the scheduler would wait for the other regions again. */
    if (store_rollout(run->store, job->namespace, job->id, job->version) &&
        store_latest_deployment(run->store, job->namespace, job->id) == deployment)
        return true;
    /* Groups with different schedules make a version stable in several deployments.
     * A failed deployment holds the groups that have not started. */
    if (!nm_state_is(deployment->status, NM_DEPLOYMENT_CANCELED) && !job->stable &&
        store_job_order(run->store, deployment->namespace, deployment->job_id))
        return true;
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED) && !job->stop &&
        store_latest_deployment(run->store, deployment->namespace, deployment->job_id) ==
            deployment &&
        job_differs_from_stable(run->store, job))
        return true;
    return deploy_check_not_held(run->store, job, false, NM_UNREAD) < 0;
}

static void gc_collect_deployments(struct gc_run *run)
{
    struct nm_deployment_delete_request *req =
        NM_NEW(run->arena, nm_deployment_delete_request);
    const struct nm_deployment *deployment;

    while (req->deployments.n < IDS_MAX &&
           (deployment = run_next_object(run, store_deployments(run->store, NULL))) !=
               NULL) {
        if (!fsm_deployment_is_active(deployment) &&
            deployment->modify_time <= run->now - run->t.deployment_ns &&
            allocs_are_terminal(store_allocs_by_deployment(run->store, deployment->id)) &&
            !deployment_is_needed(run, deployment))
            nm_strings_push(run->arena, &req->deployments, deployment->id);
    }
    run->deployments += req->deployments.n;
    if (req->deployments.n)
        gc_propose(run, FSM_deployment_delete, req, NULL, 0);
}

static void gc_collect_nodes(struct gc_run *run)
{
    struct nm_node_batch_deregister_request *req =
        NM_NEW(run->arena, nm_node_batch_deregister_request);
    const struct nm_node *node;

    while (req->node_ids.n < IDS_MAX &&
           (node = run_next_object(run, store_nodes(run->store, NULL))) != NULL) {
        if (nm_state_is(node->status, NM_NODE_DOWN) &&
            node->status_updated_at * NM_SECOND <= run->now - run->t.node_ns &&
            allocs_are_terminal(store_allocs_by_node(run->store, node->id)))
            nm_strings_push(run->arena, &req->node_ids, node->id);
    }
    run->nodes += req->node_ids.n;
    req->tombstone = server_cluster_speaks(run->server, SERVER_SPEAKS_BANS);
    if (req->node_ids.n)
        gc_propose(run, FSM_node_batch_deregister, req, NULL, 0);
}

static void gc_collect_tokens(struct gc_run *run)
{
    struct nm_acl_token_delete_request *req =
        NM_NEW(run->arena, nm_acl_token_delete_request);
    const struct nm_acl_token *token;

    while (req->accessor_ids.n < IDS_MAX &&
           (token = run_next_object(run, store_scan(run->store, STORE_BY_ACL_TOKENS, 0,
                                                    NULL, NULL, NULL))) != NULL)
        if (NM_HAS(nm_acl_token, token, expiration_time) &&
            nm_time_to_ns(token->expiration_time) <= run->now - run->t.token_ns)
            nm_strings_push(run->arena, &req->accessor_ids, token->accessor_id);
    if (req->accessor_ids.n)
        gc_propose(run, FSM_acl_tokens_delete, req, NULL, 0);
}

static void gc_collect_one_time_tokens(struct gc_run *run)
{
    struct store_iter it =
        store_scan(run->store, STORE_BY_ONE_TIME_TOKENS, 0, NULL, NULL, NULL);
    struct nm_one_time_token_expire_request *old;

    if (!store_next(&it))
        return;
    old = NM_NEW(run->arena, nm_one_time_token_expire_request);
    old->timestamp = nm_time_from_ns(run->now);
    gc_propose(run, FSM_one_time_tokens_expire, old, NULL, 0);
}

/* ---- runs -------------------------------------------------------------------------- */

static void (*const steps[])(struct gc_run *run) = {
    gc_collect_jobs,
    gc_collect_superseded_allocs,
    gc_collect_evals,
    gc_collect_deployments,
    gc_collect_nodes,
    gc_collect_tokens,
    gc_collect_one_time_tokens,
};

static size_t gc_count_rows(const struct garbage_collector *gc)
{
    return store_count(gc->server->store, STORE_ALLOCS) +
           store_count(gc->server->store, STORE_EVALS);
}

static void gc_free_taken_evals(void *arg)
{
    struct garbage_collector *gc = arg;
    struct nm_map_iter iter = { 0 };

    for (int n = 0; n < IDS_MAX && nm_map_next(gc->over, &iter); n++)
        nm_map_del(gc->over, iter.key);
    if (nm_map_count(gc->over)) {
        env_timer(gc->server->env, &gc->clear, 0, gc_free_taken_evals, gc);
        return;
    }
    nm_map_free(gc->over);
    gc->over = NULL;
}

static void gc_end_run(struct garbage_collector *gc)
{
    struct gc_run *run = gc->run;

    if (!run)
        return;
    env_timer_cancel(gc->server->env, &gc->more);
    if (run->begun)
        store_iter_release(&run->it);
    if (run->evals + run->allocs + run->jobs + run->deployments + run->nodes)
        log_debug("gc", "collected", "evals", LOG_INT(run->evals), "allocs",
                  LOG_INT(run->allocs), "jobs", LOG_INT(run->jobs), "deployments",
                  LOG_INT(run->deployments), "nodes", LOG_INT(run->nodes), NULL);
    nm_map_free(gc->over);
    gc->over = run->taken;
    env_timer(gc->server->env, &gc->clear, 0, gc_free_taken_evals, gc);
    nm_map_free(run->history_lengths);
    nm_arena_unref(run->arena);
    free(run);
    gc->run = NULL;
    if (!gc->busy && gc->pending && server_is_ready(gc->server))
        gc_force(gc->server);
}

static void gc_visit_batch(struct garbage_collector *gc)
{
    struct gc_run *run = gc->run;

    if (gc->busy >= BUSY_MAX)
        return; /* the run continues when a pending entry is applied */
    run->began = env_mono(gc->server->env);
    for (run->remaining = VISITS_MAX; run->remaining > 0;) {
        steps[run->step](run);
        if (run->begun && !run->it.ended)
            continue; /* the loop iteration is over, or an entry is full */
        if (run->begun)
            store_iter_release(&run->it);
        run->begun = false;
        if (++run->step == (int)NM_COUNT(steps)) {
            server_schedule_packing(gc->server);
            gc_end_run(gc);
            return;
        }
    }
    env_timer(gc->server->env, &gc->more, 0, gc_continue_run, gc);
}

static void gc_continue_run(void *arg)
{
    struct garbage_collector *gc = arg;

    /* The last batch has unpacked predecessors and successors, too. */
    store_pack_some_allocs(gc->server->store);
    gc_visit_batch(gc);
}

static void gc_start_run(struct garbage_collector *gc,
                         const struct server_retention *retention)
{
    struct gc_run *run = nm_alloc(sizeof *run);

    *run = (struct gc_run){ .gc = gc,
                            .server = gc->server,
                            .store = gc->server->store,
                            .now = server_now(gc->server),
                            .t = *retention };
    run->arena = nm_arena_new();
    run->taken = nm_map_new();
    run->history_lengths = nm_map_new();
    gc->least_rows = gc_count_rows(gc);
    gc->run = run;
    gc_visit_batch(gc);
}

static void gc_on_timer(void *arg)
{
    struct garbage_collector *gc = arg;

    if (!gc->busy && !gc->run)
        gc_start_run(gc, &gc->server->o.keep);
    env_timer(gc->server->env, &gc->timer, gc->server->o.keep.look_ns, gc_on_timer, gc);
}

/* Starts a run after growth by a quarter, so that the cost for each new row is constant.
 */
static void gc_check_growth(void *arg)
{
    struct garbage_collector *gc = arg;
    size_t rows = gc_count_rows(gc);

    gc->least_rows = NM_MIN(gc->least_rows, rows);
    if (!gc->busy && !gc->run &&
        rows - gc->least_rows > NM_MAX(gc->least_rows / 4, (size_t)SHORT_HISTORY_MAX))
        gc_start_run(gc, &gc->server->o.keep);
    env_timer(gc->server->env, &gc->growth, GROWTH_CHECK_NS, gc_check_growth, gc);
}

void gc_force(struct server *server)
{
    static const struct server_retention none = { 0 };
    struct garbage_collector *gc = server->gc;

    gc->pending = gc->busy || gc->run;
    if (!gc->pending)
        gc_start_run(gc, &none);
}

static void gc_establish(struct server *server, void *arg)
{
    struct garbage_collector *gc = arg;

    env_timer(server->env, &gc->timer, server->o.keep.look_ns, gc_on_timer, gc);
    gc->least_rows = gc_count_rows(gc);
    env_timer(server->env, &gc->growth, GROWTH_CHECK_NS, gc_check_growth, gc);
}

static void gc_revoke(struct server *server, void *arg)
{
    struct garbage_collector *gc = arg;

    env_timer_cancel(server->env, &gc->timer);
    env_timer_cancel(server->env, &gc->growth);
    gc->pending = false;
    gc_end_run(gc);
}

void gc_init(struct server *server)
{
    struct garbage_collector *gc = nm_alloc(sizeof *gc);

    gc->server = server;
    server->gc = gc;
    server_leader_hook(server, "gc", gc_establish, gc_revoke, gc);
}

void gc_free(struct server *server)
{
    struct garbage_collector *gc = server->gc;

    if (!gc)
        return;
    /* the consensus has already called the callbacks of all proposals */
    assert(!gc->busy);
    env_timer_cancel(server->env, &gc->timer);
    env_timer_cancel(server->env, &gc->growth);
    gc->pending = false;
    gc_end_run(gc);
    env_timer_cancel(server->env, &gc->clear);
    nm_map_free(gc->over);
    free(gc);
}

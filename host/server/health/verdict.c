/* SPDX-License-Identifier: Apache-2.0 */
/* Contains all rules for the health of a job (verdict.h).
 *
 * Each group compares its wanted instances with those that work. A wait or a start can
 * excuse an instance that has not run yet, but never one that has failed or is lost.
 * A group with a fault is down if none of its allocations works, and else degraded. A job
 * has the worst state of its groups, its routes and its deployment.
 *
 * A fault that a start excuses never makes the state worse, but keeps it from improving.
 *
 * Each new reason is a log entry and an event, so reasons contain no counters or times.
 *
 * [V1] Of the allocations of a group on absent nodes, the one with the lowest ID gives
 * the reason. The first ones stay open as witnesses; further ones are settled and marked.
 *      A pass is only valid if it finds a witness whose ID is not above the mark.
 * [V2] An allocation of a service is healthy only if DNS and routes use its instances.
 *      If no other rule knows a cause, the omission itself is the fault.
 * [V3] If a route with a fault loses its instances, the fault continues while the group
 *      waits for a new instance. Only that instance shows whether the route works. A
 *      fault that no instance repairs also counts while the new instance waits for a
 *      stopping one, because a proxy that does not answer prolongs that stop.
 */
#include <stdckdint.h>

#include "server/health/verdict.h"

#include "base/text/strings.h"
#include "fsm/fsm.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"
#include "model/service_fault.h"
#include "sched/node/selection.h"
#include "sched/sched.h"
#include "server/state/gc.h"
#include "server/state/ingress.h"
#include "server/watchers.h"

/* A new task has this time to pass its checks before their failure is a fault. */
#define START_GRACE_NS (30 * NM_SECOND)
/* The same for an ignored check after a restart. The client waits eight seconds. */
#define RESTART_GRACE_NS (10 * NM_SECOND)
/* The healthy_deadline of a group without the block `migrate`. */
#define START_DEADLINE_NS (5 * NM_MINUTE)
/* A node reports its tasks and its services separately, at most this far apart. */
#define REGISTRATION_GRACE_NS (5 * NM_SECOND)
/* A node has this time to recover its tasks after their driver has returned. */
#define RECOVERY_GRACE_NS (10 * NM_SECOND)
/* Changes of other jobs cause no new verdict, so their instances are read again. */
#define CATALOG_POLL_NS (5 * NM_SECOND)
#define REASON_BYTES_MAX 400
#define ABSENT_NODES_MAX 256 /* DNS keeps the instances on further nodes */
#define WITNESSES_MAX 64     /* [V1]; the end of a smaller outage needs no full pass */
#define RECENT_EVALS_MAX 256
#define GROUP_SERVICES_MAX                                                               \
    64 /* with a fault; their names are compared for each instance */
#define NODE_LOST_FORMAT "Node \"%s\" is lost"
#define NODE_ABSENT_FORMAT "Node \"%s\" is not connected"
#define STARTING_FORMAT "Group \"%s\" is starting"
#define RECOVERING_FORMAT STARTING_FORMAT NM_HEALTH_AFTER_FAULT
#define LATE_FORMAT "An allocation of group \"%s\" has not become healthy"
#define SHORT_FORMAT "Group \"%s\" has fewer allocations than its count"
#define PAUSED_SUFFIX ", and its deployment is paused"
#define FAILING_FORMAT "No instance of service \"%s\" passes its checks"
#define UNVERIFIED_FORMAT                                                                \
    "No known instance of service \"%s\" passes its checks, but the service may work. "  \
    "A service name with variables is known only to its client. Write the name "         \
    "without variables, or upgrade that client"
#define ROUTE_OMISSION_FORMAT "The routes of service \"%.100s\" omit an instance"
#define FOREIGN_ADDRESS_SUFFIX                                                           \
    ", because its group has an address that is no longer allowed. Run `nomad job "      \
    "validate`"
#define SCHEDULER_FAULT_PREFIX "The evaluation failed: "
#define ENDED_RUN_PREFIX "Latest run: "
#define LIVE_RUN_PREFIX "Current run: "

enum health_state { HEALTHY, PROGRESSING, DEGRADED, DOWN };

static const char *const state_names[] = { NM_HEALTH_STATES };

struct health_verdict {
    enum health_state state;
    const char *reason; /* can be NULL if the state is HEALTHY */
};

/* The instances of one service in the working allocations of a group. */
struct service_tally {
    const char *provider, *name;
    enum health_state best;
};

struct group_tally {
    const struct nm_task_group *group;
    int64_t count;    /* wanted allocations, including those of unreachable regions */
    int64_t present;  /* allocations that have not ended, or have done their work */
    int64_t live;     /* present allocations that have not ended */
    int64_t canaries; /* present allocations that run in addition to the count */
    int64_t surplus;  /* present batch allocations that do no further wanted item */
    int64_t working;  /* allocations that serve or are done */
    int64_t working_canaries;
    struct health_verdict worst;   /* of the present allocations */
    struct health_verdict excused; /* their worst fault that a start excuses */
    struct health_verdict kept;    /* the worst fault of those that await a successor */
    const char *failure, *loss;    /* why allocations have ended without a successor */
    const char *canary_loss;       /* counts only while the deployment lacks a canary */
    const char *older_loss;        /* in an older version; see group_find_older_loss() */
    bool has_delayed_loss;         /* a replacement waits for stop_on_client_after */
    bool has_failed_item;          /* within the count of this version */
    bool had_alloc;                /* in any version; it can have been collected */
    bool has_outdated;             /* a live allocation of an older job version */
    bool has_duplicate;            /* a live allocation that has a replacement */
    bool has_starting;             /* a present allocation is progressing */
    bool has_reverting;            /* such an allocation replaces a failed update */
    bool has_stopping;             /* a stopped allocation has not ended yet */
    bool has_record;               /* of ended sysbatch work that is not present */
    bool has_unfinished;           /* sysbatch work that no drain or user has stopped */
    bool has_completed, was_interrupted; /* the sysbatch work that the job wants now */
    const struct nm_group_order *order;  /* can be NULL */
    bool has_ignored_check;              /* with on_update = "ignore" */
    bool has_passing_service;            /* known only if the group has such a check */
    nm_list services;                    /* struct service_tally of its other services */
    int64_t queued;                      /* allocations without a node */
    const struct nm_alloc_metric *placement; /* of a failed placement, or NULL */
    const char *ineligible_node; /* the name of a node that an allocation had to leave */
    int64_t unconfirmed;         /* working allocations of this pass on absent nodes */
    int64_t absent_count;        /* live allocations of this pass on absent nodes */
    const char *unwitnessed_id;  /* the mark until a witness is found, or NULL [V1] */
    /* Instances of a service that were placed, and were wanted ever since. No wait
     * excuses their absence, whatever has ended them. */
    int64_t established;
    int64_t reached; /* the highest count that a recent placement proves */
    /* int64_t: the name indexes of further instances in this pass, with repetitions */
    nm_list indexes;
    int64_t ended;        /* recent placements that have ended, and are still wanted */
    bool has_unscanned;   /* an allocation is newer than the last pass over all of them */
    bool was_established; /* at the last verdict */
    bool was_unmatched;   /* at the last verdict about this version */
    bool has_outage;      /* the group is down, or has not worked since it was down */
};

struct health_tally {
    struct nm_arena *arena;
    const struct store *store;
    const struct absences *absences;
    const struct nm_job *job;
    int64_t now_ns, valid_ns, healthy_ns;
    const struct nm_map *removals; /* see health_tally_set_removal_times() */
    const struct nm_map *lags;     /* see health_tally_set_clock_lags() */
    struct census *census;
    uint64_t judged_index; /* of the job at its last verdict, if no stop has followed */
    const struct passing_index *passing;
    uint64_t superseded_index; /* see job_judge_runs() */
    int64_t start_ns; /* of the first version after the last stop; -1: not read yet */
    bool is_batch, is_system, has_ended, has_services;
    bool has_present, has_outdated; /* allocations; outdated: of an older job version */
    bool has_working, has_live, has_pending_eval;
    bool is_partial;            /* the pass omits live allocations */
    bool was_overdue;           /* see health_is_overdue() */
    bool has_completed;         /* the sysbatch work of one group */
    const char *early_fault;    /* a failing check of a new task, or NULL */
    const char *eval_failure;   /* why the scheduler has given up, or NULL */
    const char *launch_failure; /* of a periodic job, or NULL */
    struct group_tally *groups; /* sorted by name */
    nomad_strings absent_node_ids;
    struct health_verdict excused; /* the worst fault that a start excuses */
    const struct nm_map *outages;  /* see health_tally_set_outages() */
    bool has_removed_group;        /* that was established at the last verdict */
    uint64_t work;                 /* see health_tally_take_work() */
};

#define VERDICT(tally, state, ...)                                                       \
    ((struct health_verdict){ state, nm_arena_printf((tally)->arena, __VA_ARGS__) })

/* Keeps the worse verdict. Of two equal states, the first reason stays. */
static void verdict_merge(struct health_verdict *worst, struct health_verdict other)
{
    if (other.state > worst->state || (other.state == worst->state && !worst->reason))
        *worst = other;
}

static int group_compare(const void *left, const void *right)
{
    return strcmp(((const struct group_tally *)left)->group->name,
                  ((const struct group_tally *)right)->group->name);
}

static struct group_tally *tally_find_group(struct health_tally *tally, const char *name)
{
    const struct nm_task_group group = { .name = nm_s(name) };
    const struct group_tally key = { .group = &group };

    return bsearch(&key, tally->groups, tally->job->task_groups.n, sizeof key,
                   group_compare);
}

static bool services_have_ignored_check(const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        for (uint32_t k = 0; k < service->checks.n; k++)
            if (nm_streq(NM_AT(nm_service_check, service->checks, k)->on_update,
                         "ignore"))
                return true;
    }
    return false;
}

bool health_group_has_ignored_check(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->tasks.n; i++)
        if (services_have_ignored_check(&NM_AT(nm_task, group->tasks, i)->services))
            return true;
    return services_have_ignored_check(&group->services);
}

static bool job_has_services(const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group->services.n)
            return true;
        for (uint32_t k = 0; k < group->tasks.n; k++)
            if (NM_AT(nm_task, group->tasks, k)->services.n)
                return true;
    }
    return false;
}

/* Returns the stored health, or NULL if the job was stopped after that verdict. */
static const struct nm_job_health *job_find_last_health(const struct store *store,
                                                        const struct nm_job *job)
{
    const struct nm_job_health *health = store_job_health(store, job->namespace, job->id);
    struct store_iter versions = store_job_versions(store, job->namespace, job->id);

    while (health && job && job->job_modify_index > health->job_modify_index) {
        if (job->stop)
            return NULL;
        job = store_next(&versions);
    }
    return health;
}

struct health_tally *health_tally_new(struct nm_arena *arena, const struct store *store,
                                      const struct absences *absences,
                                      const struct nm_job *job, int64_t now_ns)
{
    struct health_tally *tally = NM_GET(arena, struct health_tally);
    const struct nm_job_health *last = job_find_last_health(store, job);
    const struct nm_job_health *stored = store_job_health(store, job->namespace, job->id);
    const struct nm_job_failover *failover =
        store_job_failover(store, job->namespace, job->id);
    int64_t *shares = NM_GET_N(arena, job->task_groups.n + 1, int64_t);
    bool is_sysbatch = nm_streq(job->type, "sysbatch");

    nm_arena_keep(arena, nm_arena_of(job));
    *tally = (struct health_tally){
        .arena = arena,
        .store = store,
        .absences = absences,
        .job = job,
        .now_ns = now_ns,
        .judged_index = last ? last->job_modify_index : job->job_modify_index,
        .superseded_index = stored ? stored->superseded_index : 0,
        .start_ns = -1,
        .was_overdue = health_is_overdue(last),
        .is_batch = is_sysbatch || nm_streq(job->type, "batch"),
        .is_system = is_sysbatch || nm_streq(job->type, "system"),
        .has_ended = nm_state_is(job->status, NM_JOB_DEAD),
        .has_services = job_has_services(job),
        .groups = NM_GET_N(arena, job->task_groups.n + 1, struct group_tally),
    };
    if (failover)
        jobspec_failover_shares(job, &failover->regions, job->region, shares);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct group_tally *group = &tally->groups[i];

        group->group = job->task_groups.v[i];
        group->has_ignored_check = health_group_has_ignored_check(group->group);
        if (ckd_add(&group->count, group->group->count, shares[i]))
            group->count = INT64_MAX;
    }
    qsort(tally->groups, job->task_groups.n, sizeof *tally->groups, group_compare);
    for (uint32_t i = 0; last && !job->stop && i < last->established.n; i++) {
        struct group_tally *group = tally_find_group(tally, last->established.k[i]);

        tally->has_removed_group |= !group;
        if (!group)
            continue;
        group->established = last->established.v[i];
        /* `nomad system reconcile summaries` forgets collected allocations. */
        group->was_established = group->had_alloc = true;
    }
    for (uint32_t i = 0; last && i < last->unmatched_groups.n; i++) {
        struct group_tally *group = tally_find_group(tally, last->unmatched_groups.v[i]);

        if (group)
            group->was_unmatched = last->job_modify_index == job->job_modify_index;
    }
    return tally;
}

static void tally_limit_validity(struct health_tally *tally, int64_t valid_ns)
{
    if (!tally->valid_ns || valid_ns < tally->valid_ns)
        tally->valid_ns = valid_ns;
}

/* Returns true if this version of the job had a fault at its last verdict. The garbage
 * collection can have deleted the failed or lost allocation since. */
static bool job_had_fault(const struct health_tally *tally)
{
    const struct nm_job *job = tally->job;
    const struct nm_job_health *stored =
        store_job_health(tally->store, job->namespace, job->id);

    return jobspec_health_has_fault(stored) &&
           stored->job_modify_index == job->job_modify_index;
}

/* ---- allocations ------------------------------------------------------------------- */
static enum node_presence alloc_get_presence(const struct health_tally *tally,
                                             const struct nm_alloc *alloc)
{
    enum node_presence presence = absences_get_presence(tally->absences, alloc->node_id);

    return presence == NODE_ABSENT && tally->was_overdue ? NODE_OVERDUE : presence;
}

/* Returns true if the task has started less than `span_ns` ago, and records when that
 * ends. The time of the report limits the error from a node whose clock is ahead. */
static bool task_is_younger(struct health_tally *tally, const struct nm_alloc *alloc,
                            const struct nm_task_state *task, int64_t span_ns)
{
    const int64_t *lag_ns = tally->lags ? nm_map_get(tally->lags, alloc->id) : NULL;
    int64_t started_ns = nm_time_to_ns(task->started_at);

    if (lag_ns && started_ns > 0)
        started_ns += NM_MIN(*lag_ns, alloc->modify_time - started_ns);
    started_ns = NM_MIN(started_ns, alloc->modify_time);
    if (started_ns <= tally->now_ns - span_ns)
        return false;
    tally_limit_validity(tally, span_ns - NM_MAX(tally->now_ns - started_ns, 0));
    return true;
}

/* Returns the last failure in the events of a task, or NULL. */
static const char *task_describe_failure(struct health_tally *tally, const char *name,
                                         const struct nm_task_state *task)
{
    int position = jobspec_task_events_find_reason(&task->events);
    const struct nm_task_event *event = position < 0 ? NULL : task->events.v[position];
    const char *message;

    if (!event || nm_streq(event->type, NM_EVENT_UNHEALTHY))
        return task->failed ? nm_arena_printf(tally->arena, "Task \"%s\" fails", name)
                            : NULL;
    message = nm_s(event->display_message);
    /* The task's node does not know whether a predecessor on another node still works. */
    if (nm_has_prefix(message, NM_EVENT_UPDATE_WAITS_PREFIX))
        message += strlen(NM_EVENT_UPDATE_WAITS_PREFIX);
    return nm_arena_printf(tally->arena, "Task \"%s\" fails: %s: %.*s", name, event->type,
                           REASON_BYTES_MAX, message);
}

static bool task_is_paused(const struct nm_task_state *task)
{
    return nm_has_suffix(nm_s(task->paused), "_pause");
}

/* Returns the position of an event of this type after the last start, or -1. */
static int task_find_event(const struct nm_task_state *task, const char *type)
{
    for (int i = (int)task->events.n - 1; i >= 0; i--) {
        const struct nm_task_event *event = task->events.v[i];

        if (!event || nm_streq(event->type, "Started"))
            break;
        if (nm_streq(event->type, type))
            return i;
    }
    return -1;
}

/* Returns true from a crash, or from a restart by a failing check, until the next start.
 * The state stays "running" for the kill_timeout, and while the driver cleans up. */
static bool task_run_has_failed(const struct nm_task_state *task)
{
    int position = task_find_event(task, "Restart Signaled");

    if (position < 0 && task_find_event(task, "Killing") < 0)
        position = task_find_event(task, "Terminated");
    return position >= 0 && position == jobspec_task_events_find_reason(&task->events);
}

/* Returns the state of a task that has ended, but has no result yet. */
static enum health_state task_judge_overdue_exit(const struct health_tally *tally,
                                                 const struct nm_alloc *alloc,
                                                 const char *name)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);

    if (tally->is_batch)
        return DEGRADED; /* The work can have succeeded, and its start has no deadline. */
    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        /* The end of such a task is a step of the start. */
        if (nm_streq(task->name, name) && task->lifecycle && !task->lifecycle->sidecar &&
            nm_streq(task->lifecycle->hook, "prestart"))
            return PROGRESSING;
    }
    return DOWN;
}

static struct health_verdict task_judge(struct health_tally *tally,
                                        const struct nm_alloc *alloc, const char *name,
                                        const struct nm_task_state *task)
{
    bool is_running = nm_state_is(task->state, NM_TASK_RUNNING);
    const char *failure;

    if (task_is_paused(task))
        return VERDICT(tally, HEALTHY, "Task \"%s\" is paused", name);
    if (is_running && jobspec_task_events_find_overdue_exit(&task->events) >= 0)
        return VERDICT(tally, task_judge_overdue_exit(tally, alloc, name),
                       "Task \"%s\" has ended, but its driver on node \"%s\" has no "
                       "result yet",
                       name, nm_s(alloc->node_name));
    if (task->failed || (alloc->unready && task_run_has_failed(task)))
        is_running = false;
    if ((nm_state_is(task->state, NM_TASK_DEAD) && !task->failed) ||
        (is_running && !(task->restarts &&
                         task_is_younger(tally, alloc, task, JOBSPEC_RESTART_STABLE_NS))))
        return (struct health_verdict){ HEALTHY, NULL };
    failure = task_describe_failure(tally, name, task);
    if (!failure)
        return (struct health_verdict){ HEALTHY, NULL };
    if (is_running && !(jobspec_task_is_in_crash_loop(&task->events, task->restarts) &&
                        task_is_younger(tally, alloc, task, JOBSPEC_RESTART_WORKING_NS)))
        return (struct health_verdict){ DEGRADED, failure };
    return (struct health_verdict){ DOWN, failure };
}

/* Returns a reason if the allocation is lost and its node has not returned, else NULL. */
static const char *alloc_describe_loss(struct health_tally *tally,
                                       const struct nm_alloc *alloc)
{
    const struct nm_node *node;

    if (!nm_state_is(alloc->client_status, NM_ALLOC_LOST) &&
        !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
        return NULL;
    node = store_node(tally->store, alloc->node_id);
    if (node && nm_state_is(node->status, NM_NODE_READY))
        return NULL;
    return nm_arena_printf(tally->arena, NODE_LOST_FORMAT, nm_s(alloc->node_name));
}

/* Returns a reason if the allocation has failed, else NULL. */
static const char *alloc_describe_failure(struct health_tally *tally,
                                          const struct nm_alloc *alloc)
{
    if (!sched_alloc_has_failed(alloc) &&
        !client_description_is_timeout(alloc->client_description))
        return NULL;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && task->failed)
            return task_describe_failure(tally, alloc->task_states.k[i], task);
    }
    return nm_arena_printf(tally->arena, "An allocation of group \"%s\" has failed%s%.*s",
                           alloc->task_group,
                           nm_empty(alloc->client_description) ? "" : ": ",
                           REASON_BYTES_MAX, nm_s(alloc->client_description));
}

/* Returns a reason if the allocation has failed or is lost, else NULL. */
static const char *alloc_describe_end(struct health_tally *tally,
                                      const struct nm_alloc *alloc)
{
    const char *failure = alloc_describe_failure(tally, alloc);

    return failure ? failure : alloc_describe_loss(tally, alloc);
}

/* Returns true if the node has decided whether the start of the allocation succeeded. */
static bool alloc_start_is_decided(const struct nm_alloc *alloc)
{
    return alloc->deployment_status &&
           NM_HAS(nm_alloc_deployment_status, alloc->deployment_status, healthy);
}

/* Returns true if the allocation had ended when a user started the stopped job again. An
 * allocation outlives a stop if the start follows before the scheduler has run. */
static bool alloc_predates_start(struct health_tally *tally, const struct nm_alloc *alloc)
{
    const struct nm_job *job = tally->job;

    if (alloc->job->version == job->version)
        return false;
    if (tally->start_ns < 0) {
        struct store_iter versions =
            store_job_versions(tally->store, job->namespace, job->id);
        int64_t start_ns = 0;

        while ((job = store_next(&versions)) != NULL && !job->stop)
            start_ns = job->submit_time;
        tally->start_ns = job ? start_ns : 0;
    }
    return alloc->modify_time <= tally->start_ns;
}

/* Returns true if the allocation continues the work of `ended`, which can be NULL. A new
 * start of a stopped job, or a new release of batch work, continues nothing. */
static bool alloc_continues(struct health_tally *tally, const struct nm_alloc *alloc,
                            const struct nm_alloc *ended)
{
    if (!ended || !ended->job || ended->job->create_index != tally->job->create_index)
        return false;
    return tally->is_batch ? ended->job->version >= jobspec_release(alloc->job)
                           : !alloc_predates_start(tally, ended);
}

/* Returns true if a task still has time to pass its checks. A task that ran at the last
 * healthy verdict has passed them. */
static bool alloc_has_new_task(struct health_tally *tally, const struct nm_alloc *alloc,
                               int64_t restart_grace_ns)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task &&
            task_is_younger(tally, alloc, task,
                            task->restarts ? restart_grace_ns : START_GRACE_NS) &&
            NM_MAX(nm_time_to_ns(task->started_at), alloc->create_time) >=
                tally->healthy_ns)
            return true;
    }
    return false;
}

static bool alloc_has_restarted_task(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && task->restarts)
            return true;
    }
    return false;
}

/* Returns the lost predecessor while the new tasks have time to pass their checks, else
 * NULL. alloc_describe_recent_failure() covers a failed one. A system job has not missed
 * its allocation on a lost node. */
static const struct nm_alloc *alloc_find_recent_loss(struct health_tally *tally,
                                                     const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous =
        store_alloc(tally->store, nm_s(alloc->previous_allocation));

    if (!previous || tally->is_system || alloc_start_is_decided(alloc) ||
        alloc_has_restarted_task(alloc) ||
        !alloc_has_new_task(tally, alloc, START_GRACE_NS))
        return NULL;
    if (nm_state_is(previous->client_status, NM_ALLOC_UNKNOWN))
        return previous;
    return sched_alloc_was_lost(previous) ? previous : NULL;
}

/* Returns a reason if the allocation starts in place of a failed or lost one, or NULL. */
static const char *alloc_describe_outage(struct health_tally *tally,
                                         const struct nm_alloc *alloc)
{
    const struct nm_alloc *ended = gc_alloc_find_outage(tally->store, alloc);
    const char *reason;

    if (!ended)
        ended = alloc_find_recent_loss(tally, alloc);
    if (!alloc_continues(tally, alloc, ended))
        return NULL;
    reason = alloc_describe_end(tally, ended);
    /* The bare error of an older version would look like an error of the new one. */
    if (reason && ended->job->version == alloc->job->version)
        return reason;
    return nm_arena_printf(tally->arena, RECOVERING_FORMAT "%s%s", alloc->task_group,
                           reason ? " of an older version: " : "", nm_s(reason));
}

/* Returns the failure of the predecessor until the tasks have run as long as restarted
 * tasks must, else NULL. A crash loop can consist of new allocations alone. */
static const char *alloc_describe_recent_failure(struct health_tally *tally,
                                                 const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous =
        store_alloc(tally->store, nm_s(alloc->previous_allocation));
    bool is_recent = false;
    const char *field;

    if (!previous || !sched_alloc_has_failed(previous))
        return NULL;
    for (uint32_t i = 0; !is_recent && i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        is_recent = task && !task->restarts &&
                    task_is_younger(tally, alloc, task, JOBSPEC_RESTART_STABLE_NS);
    }
    if (!is_recent || !alloc_continues(tally, alloc, previous))
        return NULL;
    /* Only an update that changes the tasks can have corrected them. */
    if (previous->job->version != alloc->job->version &&
        jobspec_group_is_destructive(previous->job, alloc->job, alloc->task_group,
                                     &field))
        return NULL;
    return alloc_describe_failure(tally, previous);
}

/* Returns true until the replacement in a crash loop has run long enough. */
static bool alloc_continues_crash_loop(struct health_tally *tally,
                                       const struct nm_alloc *alloc)
{
    if (tally->is_batch || !health_alloc_follows_crash_loop(tally->store, alloc))
        return false;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && !task->restarts &&
            task_is_younger(tally, alloc, task, JOBSPEC_RESTART_WORKING_NS))
            return true;
    }
    return false;
}

/* Returns true if the allocation starts for auto_revert, in place of one that has not
 * become healthy. A short deadline can end an update before its fault has counted. */
static bool alloc_reverts_failed_start(const struct health_tally *tally,
                                       const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous =
        store_alloc(tally->store, nm_s(alloc->previous_allocation));
    const struct nm_deployment *deployment =
        previous ? store_deployment(tally->store, nm_s(previous->deployment_id)) : NULL;
    const struct nm_deployment_state *group;

    /* Only a return to the last stable release is stable before it has started. */
    if (!deployment || !nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED) ||
        deployment->job_version + 1 != alloc->job->version || !alloc->job->stable ||
        alloc_start_is_decided(alloc) || alloc_has_restarted_task(alloc) ||
        (alloc_start_is_decided(previous) && previous->deployment_status->healthy))
        return false;
    /* An operator can also reject an update that has no fault. */
    group = nm_dict_get(&deployment->task_groups, alloc->task_group);
    return group && (group->unhealthy_allocs ||
                     (!nm_time_is_zero(group->require_progress_by) &&
                      nm_time_to_ns(group->require_progress_by) <= alloc->create_time));
}

/* Returns true if a check decides about a route, but not about the result of a start. */
static bool alloc_has_ignored_route_check(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);

    for (uint32_t i = 0; group && i < group->services.n; i++) {
        const nm_list only = { .n = 1, .v = &group->services.v[i] };

        if (NM_AT(nm_service, only, 0)->ingress.n && services_have_ignored_check(&only))
            return true;
    }
    return false;
}

/* Returns true if the start has failed, or if its success has included the checks. */
static bool alloc_checks_are_decided(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const char *mode = "";
    bool omits_checks;

    if (group && group->update && !nm_empty(alloc->deployment_id))
        mode = group->update->health_check;
    else if (group && group->migrate)
        mode = group->migrate->health_check;
    omits_checks = nm_streq(mode, "task_states") || alloc_has_ignored_route_check(alloc);
    if (alloc_has_restarted_task(alloc)) /* Restarts must not prolong the grace. */
        omits_checks = false;
    return alloc_start_is_decided(alloc) &&
           (!omits_checks || !alloc->deployment_status->healthy);
}

static bool alloc_is_in_grace(struct health_tally *tally, const struct nm_alloc *alloc)
{
    return !alloc_checks_are_decided(alloc) &&
           alloc_has_new_task(tally, alloc, START_GRACE_NS) &&
           !alloc_describe_recent_failure(tally, alloc) &&
           !alloc_continues(tally, alloc, alloc_find_recent_loss(tally, alloc));
}

/* Returns true if one of the services, or one of their checks, names the task. */
static bool services_name_task(const nm_list *services, const char *name)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        if (nm_streq(service->task_name, name))
            return true;
        for (uint32_t k = 0; k < service->checks.n; k++)
            if (nm_streq(NM_AT(nm_service_check, service->checks, k)->task_name, name))
                return true;
    }
    return false;
}

/* Returns true if the task is pending, or is being stopped for a restart. */
static bool task_awaits_start(const struct nm_alloc *alloc,
                              const struct nm_task_state *task)
{
    if (nm_state_is(task->state, NM_TASK_RUNNING))
        return alloc->unready && task_find_event(task, "Restart Signaled") >= 0;
    return nm_state_is(task->state, NM_TASK_PENDING);
}

/* Returns true if the task should run beside the main tasks, but waits for its start. */
static bool task_is_missing(const struct nm_alloc *alloc, const struct nm_task *task)
{
    const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

    return state && task_awaits_start(alloc, state) && !task_is_paused(state) &&
           !(task->lifecycle && nm_streq(task->lifecycle->hook, "poststop"));
}

enum start_phase { BEFORE_MAIN, MAIN, AFTER_MAIN, NO_PHASE };

static enum start_phase task_get_phase(const struct nm_task *task)
{
    if (!task->lifecycle)
        return MAIN;
    return nm_streq(task->lifecycle->hook, "prestart") ? BEFORE_MAIN : AFTER_MAIN;
}

/* Returns true if a task waits for its start, and no paused task must start before it. */
static bool alloc_has_waiting_task(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    enum start_phase waiting = NO_PHASE, paused = NO_PHASE;

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (state && task_is_paused(state) && task_awaits_start(alloc, state))
            paused = NM_MIN(paused, task_get_phase(task));
        if (!state || !task_is_missing(alloc, task))
            continue;
        if (nm_state_is(state->state, NM_TASK_RUNNING))
            return true;
        waiting = NM_MIN(waiting, task_get_phase(task));
    }
    return waiting != NO_PHASE && waiting <= paused;
}

/* Returns true if the process is being stopped, or its driver cleans up after it. */
static bool task_is_ending(const struct nm_alloc *alloc, const struct nm_task_state *task)
{
    return alloc->unready && nm_state_is(task->state, NM_TASK_RUNNING) &&
           (task_find_event(task, "Killing") >= 0 ||
            task_find_event(task, "Pausing") >= 0 ||
            task_find_event(task, "Terminated") >= 0);
}

/* Returns `unready`, unless a faulty driver explains it: a restarted agent cannot recover
 * a running task without its driver. The state of the task is then unknown, which
 * alloc_describe_driver_fault() reports. */
static bool alloc_is_known_unready(const struct health_tally *tally,
                                   const struct nm_alloc *alloc)
{
    const struct nm_task_group *group;
    const struct nm_node *node;
    bool lacks_driver = false;

    if (!alloc->unready || sched_alloc_terminal(alloc))
        return alloc->unready;
    group = sched_group(alloc->job, alloc->task_group);
    node = store_node(tally->store, alloc->node_id);
    for (uint32_t i = 0; node && group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (!state || !nm_state_is(state->state, NM_TASK_RUNNING))
            continue;
        if (task_is_ending(alloc, state))
            return true;
        lacks_driver |= sched_find_faulty_driver(node, task, state) != NULL;
    }
    return !lacks_driver;
}

/* Returns true if DNS omits one of these services because its batch work is over. */
static bool services_have_finished(const struct health_tally *tally,
                                   const nm_list *services,
                                   const struct nm_task_group *group,
                                   const struct nm_alloc *alloc)
{
    bool has_main = false;

    if (!tally->is_batch)
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);
        bool is_over = state && (nm_state_is(state->state, NM_TASK_DEAD) ||
                                 task_is_ending(alloc, state));

        if (is_over && services_name_task(services, task->name))
            return true;
        has_main |= !is_over && !task->lifecycle;
    }
    return !has_main;
}

/* Returns the next instance of the allocation that has not outlived its task, or NULL. */
static const struct nm_service_registration *
alloc_next_instance(const struct nm_alloc *alloc, struct store_iter *instances)
{
    const struct nm_service_registration *instance;

    do
        instance = store_next(instances);
    while (instance && health_instance_outlives_task(instance, alloc));
    return instance;
}

/* Returns true if DNS omits an instance of the allocation, because a check has not passed
 * since the start. `unready` does not show this for batch work or "task_states". */
static bool alloc_awaits_check(struct health_tally *tally, const struct nm_alloc *alloc)
{
    const struct group_tally *group = tally_find_group(tally, alloc->task_group);
    struct store_iter instances = store_services_by_alloc(tally->store, alloc->id);
    const struct nm_service_registration *instance;

    do
        instance = alloc_next_instance(alloc, &instances);
    while (instance && !instance->unhealthy);
    /* The instance has changed since the last report of the allocation. Only the next
     * report shows whether the cause is a failure or a restart. */
    if (instance &&
        instance->modify_index > NM_MAX(instance->create_index, alloc->modify_index))
        return false;
    for (uint32_t i = 0; instance && i < group->group->tasks.n; i++) {
        const struct nm_task *task = group->group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        /* DNS also omits the instance of a task that has finished or is paused. */
        if (state && (nm_state_is(state->state, NM_TASK_DEAD) || task_is_paused(state)) &&
            (!task->lifecycle || services_name_task(&group->group->services, task->name)))
            return false;
    }
    return instance && !group->has_ignored_check &&
           !services_have_finished(tally, &group->group->services, group->group, alloc);
}

/* Returns true if the task runs, and its node has not begun to stop it. */
static bool task_runs_steadily(const struct nm_alloc *alloc, const char *name)
{
    static const char *const endings[] = { "Killing", "Pausing", "Restart Signaled",
                                           "Terminated", "Waiting for shutdown delay" };
    const struct nm_task_state *task = nm_dict_get(&alloc->task_states, name);

    for (size_t i = 0; task && i < NM_COUNT(endings); i++)
        if (task_find_event(task, endings[i]) >= 0)
            return false;
    return task && nm_state_is(task->state, NM_TASK_RUNNING);
}

/* Returns false if the end of a task can have removed the services of the others. */
static bool alloc_runs_steadily(const struct nm_alloc *alloc,
                                const struct nm_task_group *group)
{
    bool has_running = false;

    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (task->lifecycle && !task->leader)
            continue;
        if (task_runs_steadily(alloc, task->name))
            has_running = true;
        else if (!state || task->leader || state->failed ||
                 !(task_is_paused(state) || nm_state_is(state->state, NM_TASK_DEAD)))
            return false;
    }
    return has_running;
}

/* Returns true if the service of `task`, or of the group, waits for no task. */
static bool service_is_due(const struct nm_alloc *alloc, const struct nm_task *task,
                           const struct nm_service *service)
{
    const char *owner = task ? task->name : service->task_name;

    return nm_empty(owner) || task_runs_steadily(alloc, owner);
}

/* Returns the name of a service of `task`, or of the group, that has no instance. */
static const char *services_find_unregistered(const struct store *store,
                                              const struct nm_alloc *alloc,
                                              const struct nm_task *task,
                                              const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        if (nm_streq(service->provider, "nomad") &&
            service_is_due(alloc, task, service) &&
            !health_instance_exists(store, alloc, task, service, NULL))
            return service->name;
    }
    return NULL;
}

/* Our client keeps the services of a stopped allocation until it reports `unready`. */
static bool alloc_can_lack_services(const struct store *store,
                                    const struct nm_alloc *alloc)
{
    return sched_alloc_terminal(alloc) &&
           (alloc->unready ||
            sched_node_client(store_node(store, alloc->node_id)) != SCHED_CLIENT_OWN);
}

/* Returns the name of a service that the servers' catalog should have now, or NULL. */
static const char *alloc_find_unregistered(const struct store *store,
                                           const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const char *name;

    if (!group || alloc_can_lack_services(store, alloc))
        return NULL;
    name = services_find_unregistered(store, alloc, NULL, &group->services);
    for (uint32_t i = 0; !name && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        name = services_find_unregistered(store, alloc, task, &task->services);
    }
    return name && alloc_runs_steadily(alloc, group) ? name : NULL;
}

/* Counts the instances that the services of `task`, or of the group, account for. Those
 * of a group can outlast the task that they name. */
static int64_t services_count_instances(const struct store *store,
                                        const struct nm_alloc *alloc,
                                        const struct nm_task *task,
                                        const nm_list *services)
{
    int64_t count = 0;

    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        count += nm_streq(service->provider, "nomad") &&
                 (service_is_due(alloc, task, service) ||
                  (!task && health_instance_exists(store, alloc, NULL, service, NULL)));
    }
    return count;
}

/* Returns true if the allocation has fewer instances than services. The search by name
 * misses this if one instance matches several names with variables. */
static bool alloc_lacks_instance(const struct store *store, const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    struct store_iter instances;
    int64_t count;

    if (!group || alloc_can_lack_services(store, alloc))
        return false;
    count = services_count_instances(store, alloc, NULL, &group->services);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        count += services_count_instances(store, alloc, task, &task->services);
    }
    if (count < 2)
        return false;
    instances = store_services_by_alloc(store, alloc->id);
    while (count > 0 && alloc_next_instance(alloc, &instances))
        count--;
    return count > 0 && alloc_runs_steadily(alloc, group);
}

static bool task_has_ended(const struct nm_alloc *alloc, const char *name)
{
    const struct nm_task_state *task = nm_dict_get(&alloc->task_states, nm_s(name));

    return task && nm_state_is(task->state, NM_TASK_DEAD);
}

/* Returns the name of an ended task that the service or one of its checks names, or NULL.
 * The node reports no fault for a check whose task does not run. */
static const char *service_find_ended_task(const struct nm_alloc *alloc,
                                           const struct nm_service *service)
{
    if (task_has_ended(alloc, service->task_name))
        return service->task_name;
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check = service->checks.v[i];

        if (!nm_streq(check->on_update, "ignore") &&
            task_has_ended(alloc, check->task_name))
            return check->task_name;
    }
    return NULL;
}

/* Returns true if a service whose task has ended does not work. An external catalog keeps
 * the instance, so passing checks show that another task serves it. */
static bool service_is_abandoned(const struct store *store, const struct nm_alloc *alloc,
                                 const struct nm_service *service)
{
    struct store_iter instances = store_services_by_alloc(store, alloc->id);
    const nomad_map *states = &alloc->service_states;
    const struct nm_service_registration *instance;
    _cleanup_free_ char *key = NULL;
    size_t length;

    if (nm_streq(service->provider, "nomad")) {
        while ((instance = store_next(&instances)) != NULL)
            if (instance->unhealthy)
                return true;
        return false;
    }
    /* Only the node knows the text from the first variable on. */
    key = nm_asprintf("%s/%.256s", nm_s(service->provider), service->name);
    length = strcspn(key, "$");
    for (uint32_t i = 0; i < states->n; i++)
        if (strncmp(states->k[i], key, length + !key[length]) == 0 &&
            nm_streq(states->v[i], NM_SERVICE_FAILS))
            return true;
    return !service->checks.n;
}

/* Returns a service of the group that does not work because a task has ended, or NULL.
 * Only batch work can finish in this way. */
static const struct nm_service *
alloc_find_abandoned_service(const struct health_tally *tally,
                             const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);

    for (uint32_t i = 0; !tally->is_batch && group && i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];

        if (service_find_ended_task(alloc, service) &&
            service_is_abandoned(tally->store, alloc, service))
            return alloc_runs_steadily(alloc, group) ? service : NULL;
    }
    return NULL;
}

/* Returns true if a pause explains why requests do not reach one of these services of the
 * group: no main task runs, or a named task is paused or waits for a paused one. */
static bool services_are_paused(const nm_list *services,
                                const struct nm_task_group *group,
                                const struct nm_alloc *alloc)
{
    bool has_paused = false, has_main = false, lacks_task = false;

    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (state && task_is_paused(state)) {
            if (services_name_task(services, task->name))
                return true;
            has_paused = true;
        } else if (task_is_missing(alloc, task)) {
            lacks_task |= services_name_task(services, task->name);
        } else if (state && !task->lifecycle) {
            has_main |= nm_state_is(state->state, NM_TASK_RUNNING);
        }
    }
    return has_paused && (!has_main || (lacks_task && !alloc_has_waiting_task(alloc)));
}

/* Returns a reason if a route lacks an instance that the allocation should have. */
static const char *alloc_describe_route_omission(struct health_tally *tally,
                                                 const struct nm_task_group *group,
                                                 const struct nm_alloc *alloc)
{
    bool owns_addresses = jobspec_group_owns_ingress_addresses(group);

    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];
        const nm_list only = { .n = 1, .v = &group->services.v[i] };

        if (!service->ingress.n || !service_is_due(alloc, NULL, service) ||
            (owns_addresses && health_instance_exists(tally->store, alloc, NULL, service,
                                                      ingress_instance_is_usable)) ||
            services_are_paused(&only, group, alloc))
            continue;
        return nm_arena_printf(tally->arena, ROUTE_OMISSION_FORMAT "%s", service->name,
                               owns_addresses ? "" : FOREIGN_ADDRESS_SUFFIX);
    }
    return NULL;
}

/* Returns a reason if DNS omits an instance of the allocation. A group with standbys has
 * its own rule in group_judge_services(). */
static const char *alloc_describe_dns_omission(struct health_tally *tally,
                                               const struct nm_task_group *group,
                                               const struct nm_alloc *alloc)
{
    struct store_iter instances = store_services_by_alloc(tally->store, alloc->id);
    const struct nm_service_registration *instance;

    do
        instance = alloc_next_instance(alloc, &instances);
    while (instance && health_instance_is_passing(tally->store, instance));
    if (!instance || health_group_has_ignored_check(group) ||
        services_are_paused(&group->services, group, alloc))
        return NULL;
    return nm_arena_printf(tally->arena, "DNS omits an instance of service \"%.100s\"",
                           instance->service_name);
}

/* Returns a reason if the tasks run, but requests do not reach them [V2], else NULL. */
static const char *alloc_describe_omission(struct health_tally *tally,
                                           const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const char *reason;

    if (tally->is_batch || !group || sched_alloc_terminal(alloc))
        return NULL;
    reason = alloc_describe_route_omission(tally, group, alloc);
    if (!reason)
        reason = alloc_describe_dns_omission(tally, group, alloc);
    return reason && alloc_runs_steadily(alloc, group) ? reason : NULL;
}

/* Returns true if the task is neither a main task, nor a proxy, nor in a service. */
static bool task_is_helper(const struct nm_task_group *group, const struct nm_task *task)
{
    return task->lifecycle && nm_empty(task->kind) && !task->services.n &&
           !services_name_task(&group->services, task->name);
}

/* Returns true if the allocation does its work now, with or without a fault: its checks
 * pass, a main task runs or is done, and only helpers and paused tasks are missing. */
static bool alloc_serves(struct health_tally *tally, const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    bool has_main = false, lacks_task = false;

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        if (!state || state->failed)
            return false;
        if (task_is_paused(state)) {
            lacks_task = true;
        } else if (task_is_missing(alloc, task) || task_is_ending(alloc, state) ||
                   task_judge(tally, alloc, task->name, state).state == DOWN) {
            if (!task_is_helper(group, task))
                return false;
            lacks_task = true;
        } else if (!task->lifecycle) {
            has_main |= tally->is_batch || nm_state_is(state->state, NM_TASK_RUNNING);
        }
    }
    /* If no task explains `unready`, a check has no result yet. */
    return has_main &&
           (lacks_task || tally->is_batch || !alloc_is_known_unready(tally, alloc)) &&
           (nm_empty(alloc->service_fault) ||
            nm_service_fault_is_minor(alloc->service_fault)) &&
           !alloc_awaits_check(tally, alloc) &&
           !alloc_find_unregistered(tally->store, alloc) &&
           !alloc_find_abandoned_service(tally, alloc) &&
           !alloc_describe_omission(tally, alloc);
}

/* Judges an allocation that has a fault. `reason` is NULL for a missed deadline. */
static struct health_verdict alloc_judge_fault(struct health_tally *tally,
                                               const struct nm_alloc *alloc,
                                               const char *reason)
{
    bool serves = alloc_serves(tally, alloc);

    if (!reason)
        reason = nm_arena_printf(tally->arena, LATE_FORMAT, alloc->task_group);
    return (struct health_verdict){ serves ? DEGRADED : DOWN, reason };
}

/* Judges an allocation whose start or restart is unfinished. */
static struct health_verdict alloc_judge_start(struct health_tally *tally,
                                               const struct nm_alloc *alloc)
{
    const char *fault;

    /* A stopping allocation is unready even if it has worked after its deadline. */
    if (alloc_start_is_decided(alloc) && !alloc->deployment_status->healthy &&
        !sched_alloc_server_terminal(alloc))
        return alloc_judge_fault(tally, alloc, NULL);
    fault = alloc_describe_outage(tally, alloc);
    if (!fault)
        fault = alloc_describe_recent_failure(tally, alloc);
    if (fault)
        return alloc_judge_fault(tally, alloc, fault);
    return VERDICT(tally, PROGRESSING, STARTING_FORMAT, alloc->task_group);
}

/* Returns the Unix time of the last report after which a registration can follow. A
 * template that often signals its task must not excuse a missing instance forever. */
static int64_t alloc_get_change_time(const struct nm_alloc *alloc)
{
    static const char *const routine[] = { "Signaling", "Template", "Task hook message" };
    int64_t last_ns[2] = { 0,
                           0 }; /* of other events, and of routine ones; node's clock */

    /* An update in place causes no event. */
    if (!nm_empty(alloc->deployment_id) &&
        !(alloc->deployment_status &&
          NM_HAS(nm_alloc_deployment_status, alloc->deployment_status, healthy)))
        return alloc->modify_time;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        for (uint32_t k = 0; task && k < task->events.n; k++) {
            const struct nm_task_event *event = task->events.v[k];
            bool is_routine =
                event && nm_is_one_of(nm_s(event->type), routine, NM_COUNT(routine));

            last_ns[is_routine] = NM_MAX(last_ns[is_routine], event ? event->time : 0);
        }
        last_ns[0] = NM_MAX(last_ns[0], task ? nm_time_to_ns(task->started_at) : 0);
    }
    if (last_ns[1] <= last_ns[0] ||
        last_ns[1] <= alloc->modify_time - REGISTRATION_GRACE_NS)
        return alloc->modify_time;
    return NM_MAX(alloc->modify_time - (last_ns[1] - last_ns[0]), 0);
}

/* Returns true, and records the fault as excused, while the node can still report the
 * missing instance or its cause. */
static bool alloc_excuse_instance(struct health_tally *tally,
                                  const struct nm_alloc *alloc,
                                  struct health_verdict fault)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const int64_t *removal_ns =
        tally->removals ? nm_map_get(tally->removals, alloc->id) : NULL;
    int64_t age_ns = tally->now_ns -
                     NM_MAX(alloc_get_change_time(alloc), removal_ns ? *removal_ns : 0);

    /* Nomad's client reports a restart only after this time without the services. */
    if (sched_node_client(store_node(tally->store, alloc->node_id)) == SCHED_CLIENT_NOMAD)
        age_ns = NM_MAX(age_ns, 0) - NM_MAX(group->shutdown_delay.ns, 0);
    if (age_ns >= REGISTRATION_GRACE_NS)
        return false;
    verdict_merge(&tally_find_group(tally, alloc->task_group)->excused, fault);
    tally_limit_validity(tally, REGISTRATION_GRACE_NS - NM_MAX(age_ns, 0));
    return true;
}

/* Judges an allocation that lacks an instance. Returns `fault` after a grace period. */
static struct health_verdict alloc_judge_unregistered(struct health_tally *tally,
                                                      const struct nm_alloc *alloc,
                                                      struct health_verdict fault)
{
    return alloc_excuse_instance(tally, alloc, fault) ? alloc_judge_start(tally, alloc)
                                                      : fault;
}

/* Returns the state of an allocation whose node reports no cause for an omission. A check
 * that failed before its task started keeps this result for one interval, and `unready`
 * does not show this for an ignored check. */
static enum health_state alloc_judge_omission(struct health_tally *tally,
                                              const struct nm_alloc *alloc)
{
    if (alloc_has_ignored_route_check(alloc) &&
        alloc_has_new_task(tally, alloc, START_GRACE_NS) &&
        !alloc_describe_recent_failure(tally, alloc))
        return PROGRESSING;
    return alloc_is_in_grace(tally, alloc) ? PROGRESSING : DOWN;
}

static struct health_verdict alloc_judge_abandoned(struct health_tally *tally,
                                                   const struct nm_alloc *alloc,
                                                   const struct nm_service *service)
{
    const char *task = service_find_ended_task(alloc, service);
    /* A task that is still starting can pass the checks later. */
    bool can_pass = service->checks.n && alloc_is_in_grace(tally, alloc);

    if (nm_streq(service->provider, "nomad") && task == service->task_name)
        return VERDICT(tally, DOWN,
                       "Service \"%.100s\" gets no requests, because its task \"%s\" has "
                       "ended",
                       service->name, task);
    return VERDICT(tally, can_pass ? PROGRESSING : DOWN,
                   "Service \"%.100s\" needs the task \"%s\", which has ended",
                   service->name, task);
}

static bool alloc_has_service_fault(const struct nm_alloc *alloc)
{
    return !nm_empty(alloc->service_fault) &&
           !nm_service_fault_is_minor(alloc->service_fault) &&
           !nm_streq(alloc->service_fault, NM_SERVICE_FAULT_PENDING);
}

/* Returns the name of the leader task if it has ended. Its node then stops all others. */
static const char *alloc_find_ended_leader(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state =
            task->leader ? nm_dict_get(&alloc->task_states, task->name) : NULL;

        if (state && nm_state_is(state->state, NM_TASK_DEAD))
            return task->name;
    }
    return NULL;
}

/* Judges an allocation that has not ended. */
static struct health_verdict alloc_judge(struct health_tally *tally,
                                         const struct nm_alloc *alloc)
{
    enum node_presence presence = alloc_get_presence(tally, alloc);
    struct health_verdict tasks = { HEALTHY, NULL }, omission;
    const struct nm_service *abandoned;
    const char *failure, *service, *leader;

    /* The scheduler can be paused, or can have a backlog. */
    if (presence == NODE_LOST)
        return VERDICT(tally, DOWN, NODE_LOST_FORMAT, nm_s(alloc->node_name));
    if (presence == NODE_OVERDUE)
        return VERDICT(tally, DOWN, NODE_ABSENT_FORMAT HEALTH_OVERDUE_TEXT,
                       nm_s(alloc->node_name));
    if (client_description_is_timeout(alloc->client_description))
        return (struct health_verdict){ DOWN, alloc_describe_failure(tally, alloc) };
    for (uint32_t i = 0; i < alloc->task_states.n; i++)
        if (alloc->task_states.v[i])
            verdict_merge(&tasks, task_judge(tally, alloc, alloc->task_states.k[i],
                                             alloc->task_states.v[i]));
    if (tasks.state != DOWN && !tally->is_batch &&
        (leader = alloc_find_ended_leader(alloc)) != NULL)
        return VERDICT(tally, DOWN, "The leader task \"%s\" has ended", leader);
    if (tasks.state == PROGRESSING && !alloc_has_service_fault(alloc)) {
        struct health_verdict start = alloc_judge_start(tally, alloc);

        return start.state == PROGRESSING ? tasks : start;
    }
    if (tasks.state == DOWN ||
        (tasks.state != HEALTHY && !alloc_has_service_fault(alloc)))
        return alloc_judge_fault(tally, alloc, tasks.reason);
    if (alloc_has_service_fault(alloc))
        return VERDICT(tally,
                       tasks.state <= PROGRESSING && alloc_is_in_grace(tally, alloc)
                           ? PROGRESSING
                           : DOWN,
                       "%.*s", REASON_BYTES_MAX, alloc->service_fault);
    if (nm_streq(nm_s(alloc->service_fault), NM_SERVICE_FAULT_PENDING) ||
        alloc_has_waiting_task(alloc))
        return alloc_judge_start(tally, alloc);
    abandoned = alloc_find_abandoned_service(tally, alloc);
    if (abandoned)
        return alloc_judge_abandoned(tally, alloc, abandoned);
    /* A pause also makes an allocation unready. For older clients, so does the end of the
     * first batch task. */
    if (!tasks.reason && (!nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) ||
                          (!tally->is_batch && alloc_is_known_unready(tally, alloc)) ||
                          alloc_awaits_check(tally, alloc)))
        return alloc_judge_start(tally, alloc);
    service = alloc_find_unregistered(tally->store, alloc);
    if (service)
        return alloc_judge_unregistered(
            tally, alloc,
            VERDICT(tally, DOWN, "Service \"%.100s\" is not registered", service));
    /* The allocation can still serve all names, if their variables have equal values. */
    if (alloc_lacks_instance(tally->store, alloc))
        return alloc_judge_unregistered(
            tally, alloc,
            VERDICT(tally, DEGRADED,
                    "A service of group \"%.100s\" is not registered, or has the name "
                    "and port of another one",
                    alloc->task_group));
    omission = (struct health_verdict){ DOWN, alloc_describe_omission(tally, alloc) };
    if (omission.reason && !alloc_excuse_instance(tally, alloc, omission))
        return (struct health_verdict){ alloc_judge_omission(tally, alloc),
                                        omission.reason };
    failure = alloc_describe_recent_failure(tally, alloc);
    if (failure && alloc_continues_crash_loop(tally, alloc))
        return (struct health_verdict){ DOWN, failure };
    if (failure && (!tasks.reason || alloc_serves(tally, alloc)))
        return (struct health_verdict){ DEGRADED, failure };
    return tasks;
}

/* Returns a reason if a driver cannot tell the state of a task that should run now, or
 * cannot run its check, else NULL. The node then keeps the last known state. The task can
 * have ended or still work. */
static const char *alloc_describe_driver_fault(const struct health_tally *tally,
                                               const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const struct nm_node *node = store_node(tally->store, alloc->node_id);

    for (uint32_t i = 0; node && group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);
        const char *driver = sched_find_faulty_driver(node, task, state);

        if (driver && state &&
            (nm_state_is(state->state, NM_TASK_RUNNING) || task_is_missing(alloc, task)))
            return nm_arena_printf(tally->arena,
                                   "Driver \"%.100s\" is not healthy on node \"%s\"",
                                   driver, nm_s(alloc->node_name));
    }
    if (nm_service_fault_is_minor(alloc->service_fault))
        return nm_arena_printf(tally->arena, "%.*s", REASON_BYTES_MAX,
                               alloc->service_fault);
    return NULL;
}

/* Returns true if a main task of an allocation with this verdict does its work. */
static bool alloc_works(struct health_tally *tally, const struct nm_alloc *alloc,
                        struct health_verdict verdict)
{
    if (!verdict.reason || verdict.state >= DEGRADED)
        return verdict.state != DOWN;
    return alloc_serves(tally, alloc); /* A task starts or is paused. */
}

/* Returns the time until which the node can be recovering a running task whose driver has
 * returned after the last report, or 0. */
static int64_t alloc_get_recovery_deadline(const struct health_tally *tally,
                                           const struct nm_task_group *group,
                                           const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(tally->store, alloc->node_id);
    int64_t deadline_ns = 0;

    for (uint32_t i = 0; node && alloc->unready && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_driver_info *info = nm_dict_get(&node->drivers, task->driver);
        int64_t since_ns = info ? nm_time_to_ns(info->update_time) : 0;

        /* The upper limit ignores a node whose clock is far ahead. */
        if (since_ns > alloc->modify_time &&
            since_ns < tally->now_ns + RECOVERY_GRACE_NS && info->healthy &&
            task_runs_steadily(alloc, task->name))
            deadline_ns = NM_MAX(deadline_ns, since_ns + RECOVERY_GRACE_NS);
    }
    return deadline_ns;
}

/* Returns true if a start has outlasted the healthy_deadline, and otherwise records that
 * time. After the first task has started, the time counts from the last report, or
 * from the first restart that has not succeeded, so that no later event extends it. The
 * node's own timer covers neither restarts nor the waits for predecessors and volumes. */
static bool alloc_is_late(struct health_tally *tally, const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    int64_t limit_ns = START_DEADLINE_NS, since_ns = alloc->create_time, at_ns;

    if (tally->is_batch || !group ||
        (nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) &&
         !alloc_has_waiting_task(alloc) && !alloc_awaits_check(tally, alloc) &&
         !(alloc->unready && !alloc_has_service_fault(alloc))))
        return false;
    if (jobspec_alloc_has_started(alloc) || alloc_start_is_decided(alloc))
        since_ns = alloc->restart_time ? alloc->restart_time : alloc->modify_time;
    if (group->update && !nm_empty(alloc->deployment_id))
        limit_ns = group->update->healthy_deadline.ns;
    else if (group->migrate)
        limit_ns = group->migrate->healthy_deadline.ns;
    if (limit_ns <= 0 || ckd_add(&at_ns, since_ns, limit_ns))
        return false;
    if (at_ns <= tally->now_ns)
        at_ns = alloc_get_recovery_deadline(tally, group, alloc);
    if (at_ns <= tally->now_ns)
        return true;
    tally_limit_validity(tally, at_ns - tally->now_ns);
    if (!tally->census->expiry_ns || at_ns < tally->census->expiry_ns)
        tally->census->expiry_ns = at_ns;
    return false;
}

/* Returns false if the job no longer needs the work of an ended allocation. */
static bool alloc_is_missed(const struct health_tally *tally,
                            const struct nm_alloc *alloc)
{
    const struct nm_node *node;

    if (sched_alloc_server_terminal(alloc))
        return false;
    if (tally->is_system && sched_alloc_index(alloc->name) >=
                                sched_group(tally->job, alloc->task_group)->count)
        return false;
    /* A release of a sysbatch job repeats only the work that has changed. */
    if (tally->is_batch)
        return alloc->job->version >= jobspec_release(tally->job) ||
               (tally->is_system &&
                jobspec_group_has_same_work(alloc->job, tally->job,
                                            sched_group(tally->job, alloc->task_group)));
    if (!tally->is_system)
        return true;
    node = store_node(tally->store, alloc->node_id);
    /* The submission has replaced earlier failures on all nodes that the job wants. */
    return node && sched_node_ready(node) &&
           (alloc->job->version == tally->job->version ||
            (alloc->modify_time > tally->job->submit_time &&
             gc_alloc_marks_gap_in_update(tally->store, alloc, tally->job)));
}

/* Returns true if a system job no longer selects the node of an ended allocation. The
 * scheduler then neither replaces nor stops this allocation. The node must exist. */
static bool alloc_node_is_excluded(struct health_tally *tally,
                                   const struct nm_alloc *alloc)
{
    return tally->is_system && !tally->is_batch &&
           !sched_group_selects_node(
               tally->job, sched_group(tally->job, alloc->task_group),
               store_node(tally->store, alloc->node_id), &tally->work);
}

/* Returns true if the update of a system job has not reached the node of an ended
 * allocation, although the job wants this node. */
static bool alloc_awaits_update(struct health_tally *tally,
                                const struct group_tally *group,
                                const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(tally->store, alloc->node_id);

    return tally->is_system && group->count && !sched_alloc_server_terminal(alloc) &&
           alloc->job->version != tally->job->version && node && sched_node_ready(node) &&
           !alloc_node_is_excluded(tally, alloc);
}

uint64_t health_tally_take_work(struct health_tally *tally)
{
    uint64_t work = tally->work;

    tally->work = 0;
    return work;
}

/* Returns true if the node has begun to stop the tasks, and none of them has failed. */
static bool alloc_stops_orderly(const struct nm_alloc *alloc)
{
    bool is_stopping = false;

    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && task->failed)
            return false;
        is_stopping |= task && task_find_event(task, "Killing") >= 0;
    }
    return is_stopping;
}

static void group_add_instances(struct health_tally *tally, struct group_tally *group,
                                const struct nm_alloc *alloc,
                                struct health_verdict verdict);
static void group_add_absence(struct health_tally *tally, struct group_tally *group,
                              const struct nm_alloc *alloc, bool can_settle);

/* Returns the next allocation, or NULL. If that one was replaced and then collected,
 * returns the live allocation with the same name on the same node. */
static const struct nm_alloc *alloc_find_successor(const struct store *store,
                                                   const struct nm_alloc *alloc)
{
    const struct nm_alloc *next = store_alloc(store, alloc->next_allocation);
    struct store_iter allocs = store_allocs_by_node(store, alloc->node_id);
    const struct store_alloc *row;

    while (!next && (row = store_next_alloc(&allocs)) != NULL)
        if (!row->is_terminal && nm_streq(row->job_id, alloc->job_id) &&
            nm_streq(row->namespace, alloc->namespace) &&
            nm_streq(store_alloc_open(row)->name, alloc->name))
            next = store_alloc_open(row);
    return next;
}

static bool alloc_runs_as_canary(const struct nm_alloc *alloc)
{
    return alloc->deployment_status && alloc->deployment_status->canary;
}

/* Counts an allocation that works according to the last report of its node. */
static void group_add_working(struct health_tally *tally, struct group_tally *group,
                              const struct nm_alloc *alloc)
{
    tally->has_working = true;
    group->working++;
    group->working_canaries += alloc_runs_as_canary(alloc);
    group->unconfirmed += alloc_get_presence(tally, alloc) == NODE_ABSENT;
}

/* Adds the work or the fault of a replaced allocation that its node keeps running because
 * the successor cannot start yet (client/allocation/alloc_prefetch.c). */
static void group_add_predecessor(struct health_tally *tally, struct group_tally *group,
                                  const struct nm_alloc *alloc)
{
    const struct nm_alloc *next;
    const struct nm_node *node;
    struct health_verdict verdict;

    if (sched_alloc_client_terminal(alloc) || !jobspec_alloc_has_started(alloc) ||
        alloc_stops_orderly(alloc))
        return;
    next = alloc_find_successor(tally->store, alloc);
    node = store_node(tally->store, alloc->node_id);
    if (!(alloc->awaits_successor || (next && nm_streq(next->node_id, alloc->node_id))) ||
        !node || !nm_state_is(node->status, NM_NODE_READY))
        return;
    verdict = alloc_judge(tally, alloc);
    if (alloc_works(tally, alloc, verdict))
        group_add_working(tally, group, alloc);
    if (next && jobspec_alloc_has_started(next))
        return;
    group_add_instances(tally, group, alloc, verdict);
    if (alloc_get_presence(tally, alloc) == NODE_ABSENT)
        group_add_absence(tally, group, alloc, false);
    if (verdict.state >= DEGRADED)
        verdict_merge(&group->kept, verdict);
}

/* Adds a fault if a successor on another node waits for a stop that a silent node cannot
 * confirm. */
static void group_add_unconfirmed_stop(struct health_tally *tally,
                                       struct group_tally *group,
                                       const struct nm_alloc *alloc)
{
    enum node_presence presence = alloc_get_presence(tally, alloc);
    const struct nm_alloc *next;

    if (sched_alloc_client_terminal(alloc) || !sched_alloc_server_terminal(alloc) ||
        alloc->awaits_successor || (presence != NODE_ABSENT && presence != NODE_OVERDUE))
        return;
    next = alloc_find_successor(tally->store, alloc);
    if (!next || nm_streq(next->node_id, alloc->node_id) ||
        jobspec_alloc_has_started(next))
        return;
    if (presence == NODE_OVERDUE)
        verdict_merge(&group->worst, alloc_judge(tally, alloc));
    else
        group_add_absence(tally, group, alloc, false);
}

/* Adds the failure or the loss of the older version that ran in place of an allocation
 * which cannot start. This end explains the outage. */
static void group_add_ended_predecessor(struct health_tally *tally,
                                        struct group_tally *group,
                                        const struct nm_alloc *alloc,
                                        struct health_verdict verdict)
{
    const struct nm_alloc *previous = alloc;

    if (verdict.state < DEGRADED || jobspec_alloc_has_started(alloc))
        return;
    while (previous && !jobspec_alloc_has_started(previous))
        previous = store_alloc(tally->store, nm_s(previous->previous_allocation));
    if (!previous || !previous->job || previous->job->version >= alloc->job->version ||
        !(sched_alloc_has_failed(previous) ||
          nm_state_is(previous->client_status, NM_ALLOC_LOST)))
        return;
    verdict.reason = alloc_describe_end(tally, previous);
    if (verdict.reason)
        verdict_merge(&group->kept, verdict);
}

/* Returns true if the replacement of a lost allocation waits for stop_on_client_after. */
static bool alloc_delays_replacement(const struct health_tally *tally,
                                     const struct nm_alloc *alloc)
{
    const struct nm_eval *eval = store_eval(tally->store, nm_s(alloc->followup_eval_id));

    /* An allocation that was unknown still refers to the evaluation for lost_after. */
    return sched_alloc_was_lost(alloc) && eval &&
           jobspec_group_client_stop_ns(sched_group(alloc->job, alloc->task_group)) &&
           nm_time_to_ns(eval->wait_until) > tally->now_ns;
}

/* Returns true if an allocation that has ended without success and without a successor
 * leaves sysbatch work of this release unfinished. */
static bool alloc_leaves_work(const struct health_tally *tally,
                              const struct group_tally *group,
                              const struct nm_alloc *alloc)
{
    return tally->is_system && tally->is_batch &&
           alloc->job->version >= jobspec_release(tally->job) &&
           sched_alloc_index(alloc->name) < group->count &&
           !sched_alloc_find_late_success(tally->store, alloc);
}

/* Returns true if a later version of a batch job, also a scaling, starts the item anew.
 * The allocation then never gets a successor, even if its item succeeds. */
static bool alloc_item_starts_anew(const struct health_tally *tally,
                                   const struct nm_alloc *alloc)
{
    return tally->is_batch && !tally->is_system && sched_alloc_terminal(alloc) &&
           alloc->job->version != tally->job->version &&
           !sched_alloc_awaits_operator(alloc, tally->job);
}

/* Records why an allocation has ended without a successor. */
static void group_add_cause(struct health_tally *tally, struct group_tally *group,
                            const struct nm_alloc *alloc)
{
    bool is_delayed = alloc_delays_replacement(tally, alloc);
    const char **loss = &group->loss, **delay = &group->loss;
    const struct nm_node *node = store_node(tally->store, alloc->node_id);

    if (!tally->is_batch && !is_delayed && alloc_predates_start(tally, alloc))
        return;
    if (alloc->desired_transition && alloc->desired_transition->migrate && node &&
        alloc->job->version == tally->job->version &&
        nm_state_is(node->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE))
        group->ineligible_node = nm_arena_str(tally->arena, nm_s(alloc->node_name));
    if (!is_delayed && alloc_item_starts_anew(tally, alloc))
        return;
    if (!tally->is_batch && sched_alloc_server_terminal(alloc) &&
        alloc->job->version != tally->job->version)
        loss = delay = &group->older_loss;
    /* A canary runs in addition to the count, and gets no successor after a loss. */
    if (alloc_runs_as_canary(alloc) && sched_alloc_was_lost(alloc))
        loss = &group->canary_loss;
    if (!*loss &&
        (!tally->is_batch || alloc->job->version >= jobspec_release(tally->job)))
        *loss = alloc_describe_loss(tally, alloc);
    /* A node can return without repeating the work, for example if it is ineligible. */
    if (!group->loss && sched_alloc_was_lost(alloc) &&
        alloc_leaves_work(tally, group, alloc))
        group->loss =
            nm_arena_printf(tally->arena, "Group \"%s\" has not finished on node \"%s\"",
                            alloc->task_group, nm_s(alloc->node_name));
    group->has_delayed_loss |= is_delayed;
    if (!*delay && is_delayed)
        *delay = nm_arena_printf(tally->arena, SHORT_FORMAT, alloc->task_group);
    if (group->failure || !alloc_is_missed(tally, alloc) ||
        alloc_node_is_excluded(tally, alloc))
        return;
    if (!tally->is_batch && nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE))
        group->failure = nm_arena_printf(
            tally->arena, "An allocation of group \"%s\" has ended", alloc->task_group);
    else
        group->failure = alloc_describe_failure(tally, alloc);
}

/* Returns the tally of a service, and creates it if needed. Returns NULL at the limit. */
static struct service_tally *group_get_service(struct health_tally *tally,
                                               struct group_tally *group,
                                               const char *provider, const char *name)
{
    struct service_tally *service;

    for (uint32_t i = 0; i < group->services.n; i++) {
        service = group->services.v[i];
        if (nm_streq(service->name, name) && nm_streq(service->provider, provider))
            return service;
    }
    if (group->services.n == GROUP_SERVICES_MAX)
        return NULL;
    service = NM_GET(tally->arena, struct service_tally);
    *service = (struct service_tally){ nm_arena_str(tally->arena, provider),
                                       nm_arena_str(tally->arena, name), DOWN };
    nm_list_push(tally->arena, &group->services, service);
    return service;
}

/* Converts a state of model/service_fault.h. */
static enum health_state service_state_judge(const char *state, enum health_state failing)
{
    if (nm_streq(state, NM_SERVICE_PASSES))
        return HEALTHY;
    return nm_streq(state, NM_SERVICE_WAITS) ? PROGRESSING : failing;
}

/* Counts an instance. A service that passes anywhere needs no tally. */
static void group_add_instance(struct health_tally *tally, struct group_tally *group,
                               const char *provider, const char *name,
                               enum health_state state)
{
    enum health_state best = service_state_judge(
        passing_get_state(tally->passing, tally->job, provider, name), DOWN);
    struct service_tally *service;

    if (state != HEALTHY)
        tally_limit_validity(tally, CATALOG_POLL_NS);
    if (best == HEALTHY) {
        group->has_passing_service = true;
        return;
    }
    best = NM_MIN(best, state);
    service = group_get_service(tally, group, provider, name);
    if (service)
        service->best = NM_MIN(service->best, best);
}

static bool services_are_idle(const struct health_tally *tally, const nm_list *services,
                              const struct nm_task_group *group,
                              const struct nm_alloc *alloc)
{
    return services_are_paused(services, group, alloc) ||
           services_have_finished(tally, services, group, alloc);
}

/* The services of an allocation that are paused or have finished. */
struct idle_services {
    struct nm_map *names;   /* the set of their names without variables */
    struct nm_map *others;  /* the set of the names of the remaining services */
    nomad_strings patterns; /* their names with variables, which only the node expands */
};

static void idle_services_done(struct idle_services *idle)
{
    nm_map_free(idle->names);
    nm_map_free(idle->others);
}

static void services_add_names(const nm_list *services, struct nm_map *names)
{
    for (uint32_t i = 0; i < services->n; i++)
        nm_map_put(names, NM_AT(nm_service, *services, i)->name, names);
}

/* Fills `idle`. Returns false if each instance can belong to an idle service. */
static bool alloc_list_idle_services(const struct health_tally *tally,
                                     const struct nm_task_group *group,
                                     const struct nm_alloc *alloc,
                                     struct idle_services *idle)
{
    if (!services_are_idle(tally, &group->services, group, alloc))
        return true;
    if (services_are_idle(tally, &(nm_list){ 0 }, group, alloc)) /* No main task runs. */
        return false;
    idle->names = nm_map_new();
    idle->others = nm_map_new();
    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];
        const nm_list only = { .n = 1, .v = &group->services.v[i] };

        if (!services_are_idle(tally, &only, group, alloc))
            services_add_names(&only, idle->others);
        else if (strchr(service->name, '$'))
            nm_strings_push(tally->arena, &idle->patterns, service->name);
        else
            services_add_names(&only, idle->names);
    }
    for (uint32_t i = 0; i < group->tasks.n; i++)
        services_add_names(&NM_AT(nm_task, group->tasks, i)->services, idle->others);
    return idle->patterns.n <= GROUP_SERVICES_MAX;
}

/* Returns true if an instance with this name can belong to an idle service. A pattern
 * decides only the text before its first variable and after its last one. */
static bool idle_services_have_name(const struct idle_services *idle, const char *name)
{
    for (uint32_t i = 0; i < idle->patterns.n; i++) {
        const char *pattern = idle->patterns.v[i], *brace = strrchr(pattern, '}');

        if (strncmp(name, pattern, strcspn(pattern, "$")) == 0 &&
            nm_has_suffix(name, brace ? brace + 1 : "") &&
            !nm_map_get(idle->others, name))
            return true;
    }
    return idle->names && nm_map_get(idle->names, name);
}

/* Returns true if a restart has ended the previous run of a task within the grace of an
 * earlier restart, and before the job was healthy again. Otherwise frequent restarts
 * could renew the grace for ever. */
static bool task_restarts_often(const struct health_tally *tally,
                                const struct nm_task_state *task)
{
    int64_t end_ns = 0;

    for (uint32_t i = task->events.n; task->restarts > 1 && i-- > 0;) {
        const struct nm_task_event *event = task->events.v[i];

        if (event && event->time > 0 && nm_streq(event->type, "Restart Signaled"))
            end_ns = event->time;
        else if (event && end_ns && nm_streq(event->type, "Started"))
            return event->time > NM_MAX(end_ns - RESTART_GRACE_NS, tally->healthy_ns);
    }
    return false;
}

static bool alloc_restarts_often(struct health_tally *tally, const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && task_restarts_often(tally, task) &&
            task_is_younger(tally, alloc, task, RESTART_GRACE_NS))
            return true;
    }
    return false;
}

/* Counts the instances of a working allocation if its group has an ignored check. */
static void group_add_instances(struct health_tally *tally, struct group_tally *group,
                                const struct nm_alloc *alloc,
                                struct health_verdict verdict)
{
    _cleanup_(idle_services_done) struct idle_services idle = { 0 };
    const struct nm_service_registration *instance;
    const nomad_map *states = &alloc->service_states;
    enum health_state failing = DOWN;
    struct store_iter instances;

    if (!group->has_ignored_check || !alloc_works(tally, alloc, verdict))
        return;
    if (!alloc_list_idle_services(tally, group->group, alloc, &idle))
        return;
    if (verdict.state <= PROGRESSING &&
        alloc_has_new_task(tally, alloc, RESTART_GRACE_NS) &&
        !alloc_restarts_often(tally, alloc))
        failing = PROGRESSING;
    instances = store_services_by_alloc(tally->store, alloc->id);
    for (uint32_t i = 0; i < states->n; i++) {
        _cleanup_free_ char *key = nm_strdup(states->k[i]);
        char *name = key;
        const char *provider = strsep(&name, "/");

        if (!idle_services_have_name(&idle, nm_s(name)))
            group_add_instance(tally, group, provider, nm_s(name),
                               service_state_judge(states->v[i], failing));
    }
    while ((instance = alloc_next_instance(alloc, &instances)) != NULL)
        if (!idle_services_have_name(&idle, instance->service_name))
            group_add_instance(tally, group, "nomad", instance->service_name,
                               instance->unhealthy ? failing : HEALTHY);
}

static bool alloc_is_live(const struct nm_alloc *alloc)
{
    return !sched_alloc_terminal(alloc);
}

/* Returns true if the client status of a live allocation implies its verdict: a pending
 * one is starting, and any other one works. The census then only counts it. */
static bool alloc_verdict_is_plain(const struct nm_alloc *alloc,
                                   struct health_verdict verdict)
{
    if (!nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        return verdict.state == HEALTHY && !verdict.reason;
    /* The verdict of a replacement also depends on its predecessor. */
    return verdict.state == PROGRESSING && nm_empty(alloc->service_fault) &&
           nm_empty(alloc->previous_allocation);
}

static bool alloc_has_instances(const struct health_tally *tally,
                                const struct nm_alloc *alloc)
{
    struct store_iter instances = store_services_by_alloc(tally->store, alloc->id);

    return store_next(&instances) != NULL;
}

static bool alloc_is_still_settled(const struct nm_alloc *alloc, void *arg)
{
    struct health_tally copy = *(struct health_tally *)arg;
    enum node_presence presence = alloc_get_presence(&copy, alloc);
    const char *mark = census_get_mark(copy.census, alloc->task_group);
    bool can_be_absent =
        mark && strcmp(mark, alloc->id) <= 0 && !alloc_has_instances(&copy, alloc);

    copy.now_ns = INT64_MAX; /* A clock that was set back opens nothing. */
    return !alloc_is_live(alloc) ||
           (((presence == NODE_PRESENT && !alloc_describe_driver_fault(&copy, alloc)) ||
             (presence == NODE_ABSENT && can_be_absent)) &&
            alloc_verdict_is_plain(alloc, alloc_judge(&copy, alloc)));
}

void health_tally_begin_census(struct health_tally *tally, struct census *census)
{
    const struct nm_job *job = tally->job;
    bool has_pending = false;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        has_pending |= census_count_pending(census, tally->groups[i].group->name) > 0;
    if (!has_pending)
        census->expiry_ns = 0;
    /* See alloc_is_irrelevant() and alloc_is_late(). */
    if (!census->count || (census->expiry_ns && census->expiry_ns <= tally->now_ns))
        census_done(census);
    else if (census->expiry_ns)
        tally_limit_validity(tally, census->expiry_ns - tally->now_ns);
    census_begin(census, store_allocs_by_job(tally->store, job->namespace, job->id),
                 job->version, alloc_is_live);
    tally->census = census;
    census_check(census, alloc_is_still_settled, tally);
    tally->is_partial = tally->has_present = tally->has_live = census->count > 0;
    tally->has_outdated = census->outdated_count > 0;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct group_tally *group = &tally->groups[i];
        const char *name = group->group->name;
        const char *mark = census_get_mark(census, name);

        group->unwitnessed_id = mark ? nm_arena_str(tally->arena, mark) : NULL;
        group->present = group->live = census_count_group(census, name);
        group->working = group->present - census_count_pending(census, name);
        group->has_outdated = census_count_outdated(census, name) > 0;
        tally->has_working |= group->working > 0;
        group->has_starting = group->working < group->present;
        if (group->has_starting)
            group->worst = VERDICT(tally, PROGRESSING, STARTING_FORMAT, name);
    }
}

/* Returns true if the allocation has no effect on the health while any other one is live.
 */
static bool alloc_is_irrelevant(const struct health_tally *tally,
                                const struct nm_alloc *alloc)
{
    if (!sched_alloc_server_terminal(alloc) || !sched_alloc_client_terminal(alloc))
        return false;
    if (tally->is_system && !tally->is_batch && tally->job->task_groups.n == 1)
        return true;
    return !nm_empty(alloc->next_allocation) || !sched_alloc_was_lost(alloc);
}

/* Returns true if the item of a batch allocation is beyond a reduced count, or if its
 * successor counts for the same item. */
static bool alloc_is_surplus(const struct health_tally *tally,
                             const struct group_tally *group,
                             const struct nm_alloc *alloc)
{
    const struct nm_alloc *next;

    if (!tally->is_batch || tally->is_system)
        return false;
    /* A replaced failure does not count, so its successor need not be unpacked. */
    if (sched_alloc_terminal(alloc) && !nm_empty(alloc->next_allocation) &&
        !sched_alloc_stays_done(alloc, tally->job))
        return true;
    next = store_alloc(tally->store, nm_s(alloc->next_allocation));
    return sched_alloc_index(alloc->name) >= group->count ||
           (next && (alloc_is_live(next) || sched_alloc_stays_done(next, tally->job)));
}

/* Adds an ended sysbatch allocation that has not succeeded in this release. */
static void group_add_past_work(const struct health_tally *tally,
                                struct group_tally *group, const struct nm_alloc *alloc)
{
    bool is_canceled =
        (alloc->desired_transition && alloc->desired_transition->migrate) ||
        sched_alloc_was_stopped_by_update(alloc);

    group->has_record = true;
    group->has_unfinished |= nm_empty(alloc->next_allocation) && !is_canceled &&
                             alloc_leaves_work(tally, group, alloc);
    if (group->has_completed || !nm_empty(alloc->next_allocation))
        return;
    if (alloc->job->version >= jobspec_release(tally->job))
        group->was_interrupted |= sched_alloc_server_terminal(alloc);
    if (sched_alloc_has_succeeded(alloc) ||
        sched_alloc_find_late_success(tally->store, alloc))
        group->has_completed =
            jobspec_group_has_same_work(alloc->job, tally->job, group->group);
}

static void tally_add_absent_node(struct health_tally *tally,
                                  const struct nm_alloc *alloc)
{
    if (tally->absent_node_ids.n < ABSENT_NODES_MAX &&
        alloc_has_instances(tally, alloc) &&
        !nm_strings_has(&tally->absent_node_ids, alloc->node_id))
        nm_strings_push(tally->arena, &tally->absent_node_ids, alloc->node_id);
}

/* Adds the fault of a live allocation on an absent node [V1]. Its tasks can still run,
 * for example while the agent restarts. */
static void group_add_absence(struct health_tally *tally, struct group_tally *group,
                              const struct nm_alloc *alloc, bool can_settle)
{
    if (group->unwitnessed_id && strcmp(alloc->id, group->unwitnessed_id) <= 0)
        group->unwitnessed_id = NULL;
    if (++group->absent_count == 1)
        verdict_merge(&group->worst, VERDICT(tally, DEGRADED, NODE_ABSENT_FORMAT,
                                             nm_s(alloc->node_name)));
    if (group->absent_count > WITNESSES_MAX && can_settle &&
        !alloc_has_instances(tally, alloc))
        census_settle_marked(tally->census, alloc);
}

/* Returns true if only the names of the settled allocations can show whether a new
 * allocation has added an instance. */
static bool group_needs_all_names(const struct group_tally *group)
{
    int64_t possible = group->present - group->canaries + group->ended;

    return group->has_unscanned && (group->ended || group->has_outdated) &&
           NM_MIN(possible, group->count) > NM_MAX(group->established, group->reached);
}

bool health_tally_is_complete(const struct health_tally *tally)
{
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++)
        if (tally->groups[i].unwitnessed_id ||
            (tally->is_partial && group_needs_all_names(&tally->groups[i])))
            return false;
    return true;
}

/* Records the name of an instance that is live, or that the last judged version or a
 * later one has placed, even if it has ended since. */
static void group_add_placement(const struct health_tally *tally,
                                struct group_tally *group, const struct nm_alloc *alloc)
{
    bool is_recent = alloc->create_index > tally->judged_index;
    bool is_live =
        alloc_is_live(alloc) && !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN);
    int64_t index = sched_alloc_index(alloc->name);

    if (tally->is_batch || group->established >= group->count ||
        !(is_recent || is_live) || alloc_runs_as_canary(alloc) ||
        (nm_state_is(alloc->desired_status, NM_DESIRED_STOP) &&
         !sched_stop_needs_replacement(alloc)))
        return;
    /* A new instance gets the lowest free index, so all lower ones were in use. */
    if (is_recent && nm_empty(alloc->previous_allocation))
        group->reached = NM_MAX(group->reached, index + 1);
    if (tally->is_system || !nm_empty(alloc->next_allocation))
        return;
    group->ended += !is_live;
    group->has_unscanned |= alloc->create_index > tally->census->scan_index;
    /* An ended instance beyond the count returns with another name. */
    if (index >= group->reached && (is_live || index < group->count))
        nm_list_push(tally->arena, &group->indexes,
                     nm_arena_mem(tally->arena, &index, sizeof index));
}

static int index_compare(const void *left, const void *right)
{
    int64_t first = **(int64_t *const *)left, second = **(int64_t *const *)right;

    return (first > second) - (first < second);
}

/* Returns the number of different names that group_add_placement() has recorded. */
static int64_t group_count_names(struct group_tally *group)
{
    int64_t count = group->reached, highest = group->reached - 1;

    if (group->indexes.n)
        qsort(group->indexes.v, group->indexes.n, sizeof(void *), index_compare);
    for (uint32_t i = 0; i < group->indexes.n; i++) {
        const int64_t *index = group->indexes.v[i];

        count += *index > highest;
        highest = NM_MAX(highest, *index);
    }
    return count;
}

void health_tally_add_alloc(struct health_tally *tally, const struct nm_alloc *alloc)
{
    enum node_presence presence = alloc_get_presence(tally, alloc);
    struct group_tally *group = tally_find_group(tally, alloc->task_group);
    struct health_verdict verdict = { HEALTHY, NULL };
    bool is_surplus, is_omitted = false;

    /* An absent node cannot remove the instances of a stopped allocation either. */
    if (presence == NODE_ABSENT || presence == NODE_OVERDUE)
        tally_add_absent_node(tally, alloc);
    if (!group || !alloc->job || alloc->job->create_index != tally->job->create_index)
        return;
    group_add_placement(tally, group, alloc);
    is_surplus = alloc_is_surplus(tally, group, alloc);
    if (!sched_alloc_terminal(alloc) &&
        !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN)) {
        bool is_canary = alloc_runs_as_canary(alloc);
        bool is_duplicate = !nm_empty(alloc->next_allocation);
        const char *fault;
        bool can_settle;

        tally->has_live = true;
        group->live++;
        group->canaries += is_canary;
        verdict = alloc_judge(tally, alloc);
        if (tally->has_services) /* Limits the validity while healthy_ns matters. */
            (void)alloc_has_new_task(tally, alloc, START_GRACE_NS);
        if (verdict.state == PROGRESSING && alloc_is_late(tally, alloc))
            verdict = alloc_judge_fault(
                tally, alloc, alloc_has_service_fault(alloc) ? verdict.reason : NULL);
        group_add_instances(tally, group, alloc, verdict);
        group_add_ended_predecessor(tally, group, alloc, verdict);
        group->has_outdated |= alloc->job->version != tally->job->version;
        tally->has_outdated |= group->has_outdated;
        group->has_duplicate |= is_duplicate;
        /* While an omission is excused, the verdict does not show it [V2]. */
        is_omitted = group->excused.reason && alloc_describe_omission(tally, alloc);
        can_settle = alloc_verdict_is_plain(alloc, verdict) && !is_duplicate &&
                     !group->has_ignored_check && !is_canary && !is_surplus &&
                     !is_omitted;
        if (presence == NODE_ABSENT)
            group_add_absence(tally, group, alloc, can_settle);
        else if ((fault = alloc_describe_driver_fault(tally, alloc)) != NULL)
            verdict_merge(&group->worst, (struct health_verdict){ DEGRADED, fault });
        else if (can_settle)
            census_settle(tally->census, alloc);
    } else if (!tally->is_batch || !sched_alloc_stays_done(alloc, tally->job)) {
        group->has_stopping |=
            sched_alloc_server_terminal(alloc) && !sched_alloc_client_terminal(alloc);
        if (tally->is_system && tally->is_batch)
            group_add_past_work(tally, group, alloc);
        if (gc_alloc_marks_stopped_node(tally->store, alloc, tally->job))
            group->failure = nm_arena_printf(
                tally->arena,
                "Group \"%s\" was stopped on node \"%s\". Start it with `nomad job eval`",
                alloc->task_group, nm_s(alloc->node_name));
        else if (alloc_is_irrelevant(tally, alloc))
            census_settle(tally->census, alloc);
        if (!nm_empty(alloc->next_allocation)) {
            group_add_predecessor(tally, group, alloc);
            group_add_unconfirmed_stop(tally, group, alloc);
            return;
        }
        group_add_cause(tally, group, alloc);
        if (!tally->has_outdated && presence != NODE_LOST)
            tally->has_outdated = alloc_awaits_update(tally, group, alloc);
        group->has_failed_item |= !is_surplus && sched_alloc_has_failed(alloc) &&
                                  alloc_is_missed(tally, alloc) &&
                                  alloc->job->version == tally->job->version;
        return;
    }
    tally->has_present = true;
    group->present++;
    group->surplus += is_surplus;
    if (!is_omitted && alloc_works(tally, alloc, verdict))
        group_add_working(tally, group, alloc);
    if (verdict.state == PROGRESSING && alloc_has_service_fault(alloc))
        tally->early_fault = verdict.reason;
    group->has_starting |= verdict.state == PROGRESSING;
    if (verdict.state == PROGRESSING && alloc_reverts_failed_start(tally, alloc))
        group->has_reverting = true;
    verdict_merge(&group->worst, verdict);
}

/* ---- groups ------------------------------------------------------------------------ */
/* Returns true if the evaluation has a later result of the scheduler than `other`, which
 * can be NULL. Of those in one log entry, only the complete one has all failures. */
static bool eval_has_later_result(const struct nm_eval *eval, const struct nm_eval *other)
{
    uint64_t index = other ? other->modify_index : 0;

    if (nm_state_is(eval->status, NM_EVAL_COMPLETE))
        return eval->modify_index >= index &&
               !nm_streq(eval->status_description, SCHED_ONLY_CHECKS_ORDER);
    return nm_state_is(eval->status, NM_EVAL_BLOCKED) && eval->modify_index > index;
}

/* Returns the description of `failed` unless the scheduler has had a later result. Both
 * evaluations can be NULL. The last verdict stands in for a collected evaluation. */
static const char *tally_describe_failed_eval(const struct health_tally *tally,
                                              const struct nm_eval *failed,
                                              const struct nm_eval *result)
{
    const struct nm_job *job = tally->job;
    const struct nm_job_health *health =
        store_job_health(tally->store, job->namespace, job->id);
    uint64_t index = NM_MAX(result ? result->modify_index : 0, job->job_modify_index);
    const char *text, *end;

    if (failed)
        return failed->modify_index > index ? nm_s(failed->status_description) : NULL;
    if (!health || health->modify_index <= index ||
        health->job_modify_index != job->job_modify_index ||
        !nm_has_prefix(nm_s(health->reason), SCHEDULER_FAULT_PREFIX))
        return NULL;
    text = health->reason + strlen(SCHEDULER_FAULT_PREFIX);
    end = strstr(text, ". ");
    return nm_arena_printf(tally->arena, "%.*s",
                           (int)(end ? (size_t)(end - text) : strlen(text)), text);
}

/* Adds the start order, the queued allocations and the placements that failed last. */
static void tally_read_scheduling(struct health_tally *tally)
{
    const struct nm_job *job = tally->job;
    const struct nm_job_order *order =
        store_job_order(tally->store, job->namespace, job->id);
    const struct nm_job_summary *summary =
        store_summary(tally->store, job->namespace, job->id);
    struct store_iter evals = store_evals_by_job(tally->store, job->namespace, job->id);
    const struct nm_eval *eval, *last = NULL, *failed = NULL;
    struct group_tally *group;
    uint64_t tried_index = 0; /* of a newer evaluation with failed placements */

    for (uint32_t i = 0; order && i < order->groups.n; i++)
        if ((group =
                 tally_find_group(tally, NM_AT(nm_group_order, order->groups, i)->name)))
            group->order = order->groups.v[i];
    for (uint32_t i = 0; summary && i < summary->summary.n; i++) {
        const struct nm_task_group_summary *counts = summary->summary.v[i];

        if ((group = tally_find_group(tally, summary->summary.k[i]))) {
            group->queued = counts->queued;
            group->had_alloc |= counts->starting || counts->running || counts->complete ||
                                counts->failed || counts->lost;
            /* The summary also counts killed tasks, and the work of other releases. */
            if (!group->has_record)
                group->has_completed = counts->complete > 0;
            tally->has_completed |= tally->is_batch && group->has_completed;
        }
    }
    store_iter_reverse(&evals);
    for (int i = 0; i < RECENT_EVALS_MAX && (eval = store_next(&evals)) != NULL; i++) {
        /* An evaluation can fail for one group, and leave others to the next turn. */
        bool is_superseded =
            tried_index && !(nm_streq(eval->triggered_by, "queued-allocs") &&
                             eval->create_index >= tried_index);

        tally->has_pending_eval |= !is_superseded &&
                                   nm_state_is(eval->status, NM_EVAL_PENDING) &&
                                   nm_time_to_ns(eval->wait_until) <= tally->now_ns;
        if (eval->failed_tg_allocs.n)
            tried_index = NM_MAX(tried_index, eval->create_index);
        if (eval_has_later_result(eval, last))
            last = eval;
        if (nm_state_is(eval->status, NM_EVAL_FAILED) &&
            (!failed || eval->modify_index > failed->modify_index))
            failed = eval;
    }
    tally->eval_failure = tally_describe_failed_eval(tally, failed, last);
    if (!last || last->modify_index < job->job_modify_index)
        return;
    for (uint32_t i = 0; i < last->failed_tg_allocs.n; i++)
        if ((group = tally_find_group(tally, last->failed_tg_allocs.k[i])))
            group->placement = last->failed_tg_allocs.v[i];
}

/* Returns the first reason of a node that accepts the job's namespace, if there is one.
 * Otherwise, the operator would open the servers to a job that has another fault. */
static const char *placement_choose_constraint(const nm_int_map *reasons)
{
    for (uint32_t i = 0; i < reasons->n; i++)
        if (!nm_streq(reasons->k[i], JOBSPEC_NAMESPACE_REFUSED) &&
            !nm_streq(reasons->k[i], "computed class ineligible"))
            return reasons->k[i];
    if (nm_int_map_get(reasons, JOBSPEC_NAMESPACE_REFUSED))
        return JOBSPEC_NAMESPACE_REFUSED;
    return reasons->k[0];
}

static const char *group_describe_placement(struct health_tally *tally,
                                            const struct group_tally *group)
{
    const struct nm_alloc_metric *metric = group->placement;
    const char *kind = "", *detail = "";

    if (metric && metric->quota_exhausted.n) {
        kind = ": quota: ";
        detail = metric->quota_exhausted.v[0];
        /* Only the resource is kept up to date, not the amounts that follow it. */
        detail = nm_arena_printf(tally->arena, "%.*s", (int)strcspn(detail, " "), detail);
    } else if (metric && metric->dimension_exhausted.n) {
        kind = ": exhausted: ";
        detail = metric->dimension_exhausted.k[0];
    } else if (metric && metric->constraint_filtered.n) {
        kind = ": constraint: ";
        detail = placement_choose_constraint(&metric->constraint_filtered);
    } else if (metric && !metric->nodes_evaluated) {
        kind = ": its node pool and datacenters have no eligible node";
    }
    /* The metric describes only eligible nodes. While the job has a live allocation, a
     * pass can skip the drained one; see alloc_is_irrelevant(). */
    if (*detail && group->ineligible_node && !tally->has_live)
        detail =
            nm_arena_printf(tally->arena, "%s. Its previous node \"%s\" is not eligible",
                            detail, group->ineligible_node);
    return nm_arena_printf(tally->arena, "No node can run group \"%s\"%s%.*s",
                           group->group->name, kind, REASON_BYTES_MAX, detail);
}

static bool group_is_held(const struct group_tally *group)
{
    return group->order && !nm_state_is(group->order->state, NM_ORDER_RELEASED) &&
           (group->count || group->live);
}

static bool group_is_closed(const struct group_tally *group)
{
    return group->order && (nm_state_is(group->order->state, NM_ORDER_SCHEDULED) ||
                            nm_state_is(group->order->state, NM_ORDER_EXPIRED));
}

/* Judges a group that its start order does not release. */
static struct health_verdict group_judge_order(struct health_tally *tally,
                                               const struct group_tally *group,
                                               bool is_short)
{
    const char *state = group->order->state, *name = group->group->name;
    const char *reason = nm_s(group->order->reason);

    if (nm_state_is(state, NM_ORDER_FAILED))
        return VERDICT(tally, DOWN, "Group \"%s\" cannot start: %s", name, reason);
    if (nm_state_is(state, NM_ORDER_EXPIRED) &&
        (group->has_unfinished ||
         (tally->is_system && tally->is_batch && group->queued) ||
         (is_short && !(tally->is_system && group->has_completed))))
        return VERDICT(tally, group->has_record && group->has_completed ? DEGRADED : DOWN,
                       "The schedule of group \"%s\" ended before its work had finished",
                       name);
    if (group_is_closed(group))
        return VERDICT(tally, HEALTHY, "Group \"%s\" is outside of its schedule", name);
    /* The later steps of a running pipeline always wait. */
    return VERDICT(
        tally, tally->is_batch && tally->has_live && !group->live ? HEALTHY : PROGRESSING,
        "Group \"%s\" waits: %s", name, reason);
}

/* Returns a reason if the deployment of the job's version has failed, else NULL. */
static const char *job_describe_failed_update(const struct health_tally *tally)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, job->namespace, job->id);

    if (!deployment || deployment->job_create_index != job->create_index ||
        deployment->job_version != job->version ||
        !nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED))
        return NULL;
    return nm_arena_printf(tally->arena, "The update failed: %s",
                           nm_s(deployment->status_description));
}

/* Returns true if a halted update or another region can delay the group's start. */
static bool group_start_is_halted(const struct health_tally *tally,
                                  const struct group_tally *group)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, job->namespace, job->id);

    if (!deployment || deployment->job_version != job->version)
        return false;
    if (nm_state_is(deployment->status, NM_DEPLOYMENT_PENDING) ||
        nm_state_is(deployment->status, NM_DEPLOYMENT_INITIALIZING))
        return true;
    return group->order && (nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED) ||
                            nm_state_is(deployment->status, NM_DEPLOYMENT_FAILED));
}

/* Returns true if an active deployment has placed canaries, and now lacks one. */
static bool group_lacks_canary(const struct health_tally *tally,
                               const struct group_tally *group)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, tally->job->namespace, tally->job->id);
    const struct nm_deployment_state *state =
        deployment ? nm_dict_get(&deployment->task_groups, group->group->name) : NULL;

    return state && sched_deployment_active(deployment) && !state->promoted &&
           state->placed_canaries.n && group->canaries < state->desired_canaries &&
           !group_is_closed(group);
}

/* Returns true if the group lacks an allocation. */
static bool group_is_short(const struct health_tally *tally,
                           const struct group_tally *group)
{
    int64_t count = group->count;

    /* Outside of its schedule, a service is not wanted, but batch work remains due. */
    if (!tally->is_batch && group_is_closed(group))
        return false;
    /* Sysbatch work that has run nowhere is not made up on a later node. */
    if (tally->is_system && tally->is_batch && count && !tally->has_live &&
        !group->present && !group->has_completed)
        return true;
    if (tally->is_system && !tally->is_batch && count && !group->present &&
        (group->established || !group_start_is_halted(tally, group) ||
         (!group_is_held(group) && job_describe_failed_update(tally))))
        return true;
    /* A system job needs only the nodes that exist, but at least one. A lost node counts
     * if it was the last one of the group, or has left work unfinished. */
    if (tally->is_system)
        return group->failure || (count && !tally->has_present) ||
               (count && group->loss && (tally->is_batch || !group->present));
    /* Without a start order, the scheduler accepts surplus items for missing ones. */
    if (tally->is_batch && (group->has_failed_item || group->queued))
        return group->present - group->surplus < count;
    if (group->failure || group->loss)
        return group->present - group->canaries < count ||
               group_lacks_canary(tally, group);
    return group->present < count;
}

/* Returns true if a batch group has fewer allocations than items by design. */
static bool group_can_lack_items(const struct health_tally *tally,
                                 const struct group_tally *group)
{
    int64_t max_running = group->group->max_running;

    return tally->has_ended || (max_running && group->live >= max_running) ||
           (group->present && tally->has_pending_eval);
}

/* Returns the active deployment if the group lacks only instances that it has not placed
 * yet, for example before a promotion. Otherwise, returns NULL. */
static const struct nm_deployment *group_find_rollout(const struct health_tally *tally,
                                                      const struct group_tally *group)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, job->namespace, job->id);
    const struct nm_deployment_state *state =
        deployment ? nm_dict_get(&deployment->task_groups, group->group->name) : NULL;

    if (!state || !sched_deployment_active(deployment) ||
        deployment->job_version != job->version ||
        group->present < (state->desired_canaries && !state->promoted
                              ? state->desired_canaries
                              : state->placed_allocs) ||
        group->present - group->canaries < group->established)
        return NULL;
    return deployment;
}

/* Returns true if an established instance is still missing after a fault. Its allocation
 * can have been collected, and a canary replaces it only after the promotion. */
static bool group_continues_outage(const struct health_tally *tally,
                                   const struct group_tally *group)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment;
    const struct nm_deployment_state *state;

    if (tally->is_system || group->present - group->canaries >= group->established ||
        !jobspec_health_has_fault(
            store_job_health(tally->store, job->namespace, job->id)))
        return false;
    if (group->present < group->established)
        return true;
    deployment = store_latest_deployment(tally->store, job->namespace, job->id);
    state = deployment ? nm_dict_get(&deployment->task_groups, group->group->name) : NULL;
    return state && state->desired_canaries && !state->promoted;
}

/* Returns true if the update of a system job has replaced none of the group's
 * allocations. If no node can run it, the scheduler keeps them, and queues nothing. */
static bool group_update_is_unplaced(const struct health_tally *tally,
                                     const struct group_tally *group)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, tally->job->namespace, tally->job->id);
    const struct nm_deployment_state *state =
        deployment ? nm_dict_get(&deployment->task_groups, group->group->name) : NULL;

    if (group->group->update && !group->group->update->max_parallel)
        return group->has_outdated;
    return group->has_outdated && state && !state->placed_allocs &&
           deployment->job_version == tally->job->version;
}

/* Returns a reason if the group lacks an allocation that was due before its deployment
 * was paused, else NULL. The scheduler then reports no failed placement. */
static const char *group_describe_paused_gap(const struct health_tally *tally,
                                             const struct group_tally *group,
                                             bool is_short)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, job->namespace, job->id);
    const char *name = group->group->name;
    const struct nm_deployment_state *state;

    if (!deployment || deployment->job_version != job->version ||
        !nm_state_is(deployment->status, NM_DEPLOYMENT_PAUSED))
        return NULL;
    /* In these cases, the scheduler may not have tried the placement yet. */
    if ((tally->has_pending_eval || group->order || job->multiregion) &&
        !job_had_fault(tally))
        return NULL;
    state = nm_dict_get(&deployment->task_groups, name);
    if (tally->is_system || !state || !state->desired_canaries || state->promoted)
        return is_short ? nm_arena_printf(tally->arena, SHORT_FORMAT PAUSED_SUFFIX, name)
                        : NULL;
    if (state->placed_allocs >= state->desired_canaries ||
        group->canaries >= state->desired_canaries)
        return NULL;
    return nm_arena_printf(tally->arena, "Group \"%s\" lacks a canary" PAUSED_SUFFIX,
                           name);
}

/* Judges the allocations that a group lacks. Each fault is DOWN. */
static struct health_verdict group_judge_missing(struct health_tally *tally,
                                                 const struct group_tally *group)
{
    const struct nm_alloc_metric *metric = group->placement;
    const char *cause = group->failure ? group->failure : group->loss;
    bool has_outage = group_continues_outage(tally, group);
    bool is_short = has_outage || group_is_short(tally, group);
    const struct nm_deployment *rollout;

    if (!cause && group->canary_loss && !tally->is_system &&
        group_lacks_canary(tally, group)) {
        cause = group->canary_loss;
        is_short = true;
    }
    if (is_short && cause && group->queued && metric)
        return VERDICT(tally, DOWN, "%s. %s", cause,
                       group_describe_placement(tally, group));
    if (is_short && cause)
        return (struct health_verdict){ DOWN, cause };
    if (is_short && group_is_held(group) &&
        nm_state_is(group->order->state, NM_ORDER_WAITING) &&
        !(group->queued && metric) && (has_outage || group->present < group->established))
        return VERDICT(tally, DOWN, SHORT_FORMAT ", and waits: %s", group->group->name,
                       nm_s(group->order->reason));
    if (group_is_held(group) && (group_is_closed(group) || !(group->queued && metric)))
        return group_judge_order(tally, group, is_short);
    if (group->queued && metric && tally->is_batch &&
        (metric->nodes_exhausted || metric->quota_exhausted.n))
        return (struct health_verdict){ PROGRESSING,
                                        group_describe_placement(tally, group) };
    if (is_short && tally->has_ended && group->was_interrupted && !group->has_completed)
        return VERDICT(tally, DOWN, "Group \"%s\" was stopped before it had finished",
                       group->group->name);
    /* Queued sysbatch work that waits for no capacity is that of an absent node. */
    if (tally->is_system && tally->is_batch && group->queued && !group->order &&
        !tally->has_pending_eval)
        return VERDICT(tally, DOWN,
                       "Group \"%s\" has not run on a node that became unavailable",
                       group->group->name);
    if (metric && tally->is_system && group_update_is_unplaced(tally, group))
        is_short = true;
    /* The scheduler has not looked for a node. */
    if (!metric && is_short && tally->is_system && group->order && !group->established &&
        (cause = job_describe_failed_update(tally)) != NULL)
        return VERDICT(tally, DOWN, "%s. Group \"%s\" has not started", cause,
                       group->group->name);
    if (metric ? group->queued || (is_short && tally->is_system)
               : is_short && !tally->has_pending_eval && !tally->eval_failure &&
                     (group->queued ||
                      (tally->is_system && !(tally->is_batch && group->has_completed))))
        return (struct health_verdict){ DOWN, group_describe_placement(tally, group) };
    if ((cause = group_describe_paused_gap(tally, group, is_short)) != NULL)
        return (struct health_verdict){ DOWN, cause };
    if (!is_short || (tally->is_batch && group_can_lack_items(tally, group)))
        return (struct health_verdict){ HEALTHY, NULL };
    /* The failure of another region can end a deployment before its first placement. */
    if (tally->has_ended && !group->had_alloc &&
        (cause = job_describe_failed_update(tally)) != NULL)
        return (struct health_verdict){ DOWN, cause };
    if (tally->has_ended)
        return VERDICT(tally, DOWN, "The allocations of group \"%s\" have ended",
                       group->group->name);
    if (!tally->has_pending_eval && (rollout = group_find_rollout(tally, group)))
        return VERDICT(tally, PROGRESSING, "%s", nm_s(rollout->status_description));
    if (!has_outage && (tally->has_pending_eval || !job_had_fault(tally)))
        return VERDICT(tally, PROGRESSING, STARTING_FORMAT, group->group->name);
    if ((cause = job_describe_failed_update(tally)) != NULL)
        return VERDICT(tally, DOWN, SHORT_FORMAT ". %s", group->group->name, cause);
    return VERDICT(tally, DOWN, SHORT_FORMAT, group->group->name);
}

/* Judges the checks with on_update = "ignore". Such a check can fail by design, as on a
 * standby. But it removes its instance from DNS, so one instance must pass. */
static struct health_verdict group_judge_services(struct health_tally *tally,
                                                  const struct group_tally *group)
{
    struct health_verdict verdict = { HEALTHY, NULL };
    bool has_working = group->has_passing_service;

    for (uint32_t i = 0; i < group->services.n; i++)
        has_working |= NM_AT(service_tally, group->services, i)->best == HEALTHY;
    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct service_tally *service = group->services.v[i];
        struct health_verdict fault;

        if (service->best == HEALTHY)
            continue;
        if (passing_has_unnamed(tally->passing, tally->job->namespace, service->provider))
            fault = VERDICT(tally, DEGRADED, UNVERIFIED_FORMAT, service->name);
        else
            fault = VERDICT(tally, has_working ? DEGRADED : DOWN, FAILING_FORMAT,
                            service->name);
        if (service->best == PROGRESSING) {
            verdict_merge(&tally->excused, fault);
            fault.state = PROGRESSING;
        }
        verdict_merge(&verdict, fault);
    }
    return verdict;
}

/* Returns true if the scheduler has found no matching node when it last tried the group.
 * After a failed deployment or evaluation, only the last verdict still has this result.
 */
static bool group_is_unmatched(const struct group_tally *group)
{
    if (group->had_alloc || group->present || group->queued)
        return false;
    return group->placement ? group->placement->nodes_filtered > 0 : group->was_unmatched;
}

/* Returns true if other groups work, but no node has ever matched this group. The group
 * can have a wrong constraint, or be meant for nodes that this cluster lacks. */
static bool group_is_unused(const struct health_tally *tally,
                            const struct group_tally *group)
{
    /* A later step of sysbatch work can also have found no eligible node. After a
     * failure, the scheduler may not have tried the group. */
    bool needs_proof = tally->is_batch || tally->eval_failure ||
                       (group->order && job_describe_failed_update(tally));

    return tally->is_system && (tally->has_present || tally->has_completed) &&
           !group->present && !group->had_alloc && !group->queued &&
           !group_is_held(group) && (!needs_proof || group_is_unmatched(group));
}

static bool job_was_down(const struct health_tally *tally)
{
    const struct nm_job_health *last = job_find_last_health(tally->store, tally->job);

    return last && nm_streq(last->state, state_names[DOWN]);
}

/* If a kept allocation and its successor both fail, the reason names both faults: one
 * explains the outage, and the other one why the update does not end it. */
static struct health_verdict group_judge_allocs(struct health_tally *tally,
                                                const struct group_tally *group)
{
    struct health_verdict verdict = group->worst, kept = group->kept;

    if (verdict.state >= DEGRADED && kept.reason &&
        !nm_find_text(verdict.reason, kept.reason))
        return VERDICT(tally, NM_MAX(kept.state, verdict.state), "%s. %s", kept.reason,
                       verdict.reason);
    verdict_merge(&verdict, kept);
    return verdict;
}

/* Returns true if the group was part of the job's outage at the last verdict. A first
 * start continues no outage, unless the group can be a renamed one. */
static bool group_was_down(const struct health_tally *tally,
                           const struct group_tally *group)
{
    if (tally->is_batch || !job_was_down(tally))
        return false;
    if (!group->was_established)
        return tally->has_removed_group;
    return !tally->outages || nm_map_get(tally->outages, group->group->name);
}

/* Returns the verdict for a group that starts during its outage. */
static struct health_verdict group_judge_recovery(struct health_tally *tally,
                                                  const struct group_tally *group)
{
    if (tally->early_fault)
        return (struct health_verdict){ DOWN, tally->early_fault };
    return VERDICT(tally, DOWN, RECOVERING_FORMAT, group->group->name);
}

static struct health_verdict group_judge(struct health_tally *tally,
                                         struct group_tally *group)
{
    struct health_verdict verdict = group_judge_allocs(tally, group);
    struct health_verdict excused = group->excused;
    bool stays_down = !group->working && group_was_down(tally, group);

    if (excused.state == DOWN && group->working)
        excused.state = DEGRADED;
    verdict_merge(&tally->excused, excused);
    verdict_merge(&verdict, group_judge_missing(tally, group));
    if (verdict.state == DOWN && (group->working || group_is_unused(tally, group)))
        verdict.state = DEGRADED;
    verdict_merge(&verdict, group_judge_services(tally, group));
    /* A stopped agent leaves its tasks running, so "down" could be untrue. In a larger
     * outage, the counts depend on which allocations are settled [V1]. */
    if (verdict.state == DEGRADED && group->working == group->unconfirmed &&
        group->absent_count && group->absent_count < WITNESSES_MAX)
        verdict = VERDICT(tally, DEGRADED,
                          "%s. No allocation of group \"%s\"" HEALTH_UNCONFIRMED_SUFFIX,
                          verdict.reason, group->group->name);
    if (group->has_reverting && !group->working)
        verdict_merge(&verdict, group_judge_recovery(tally, group));
    /* A start ends the outage of a service only when an allocation works. */
    group->has_outage = stays_down || verdict.state == DOWN;
    if (stays_down && group->has_starting)
        verdict_merge(&tally->excused, group_judge_recovery(tally, group));
    return verdict;
}

/* ---- jobs -------------------------------------------------------------------------- */
/* Returns true if a group within its schedule lacks an allocation. After a failed
 * deployment, no queued allocation shows this. */
static bool job_lacks_allocs(const struct health_tally *tally)
{
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        const struct group_tally *group = &tally->groups[i];

        if (group->present < group->count && !group_is_closed(group))
            return true;
    }
    return false;
}

static void job_judge_deployment(struct health_tally *tally,
                                 struct health_verdict *verdict)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment =
        store_latest_deployment(tally->store, job->namespace, job->id);
    const char *failure = job_describe_failed_update(tally);

    if (!deployment || deployment->job_create_index != job->create_index ||
        deployment->job_version != job->version)
        return;
    if (failure && (tally->has_outdated || job_lacks_allocs(tally)))
        verdict_merge(verdict, (struct health_verdict){
                                   tally->has_working ? DEGRADED : DOWN, failure });
    else if (sched_deployment_active(deployment) &&
             !sched_deployment_only_waits(tally->store, deployment))
        verdict_merge(verdict, VERDICT(tally, PROGRESSING, "%s",
                                       nm_s(deployment->status_description)));
}

bool health_is_healthy(const struct nm_job_health *health)
{
    return nm_streq(health->state, state_names[HEALTHY]);
}

bool health_is_overdue(const struct nm_job_health *health)
{
    return health && nm_streq(health->state, state_names[DOWN]) &&
           strstr(nm_s(health->reason), HEALTH_OVERDUE_TEXT);
}

/* Returns true if a progressing run waits for a node, its start order or its queue, or is
 * too old for an ordinary start. */
static bool run_is_waiting(struct health_tally *tally, const struct nm_job *run)
{
    const struct store *store = tally->store;
    const struct nm_job_summary *summary = store_summary(store, run->namespace, run->id);
    const struct nm_job_order *order = store_job_order(store, run->namespace, run->id);
    bool has_starting = false;

    if (run->submit_time <= tally->now_ns - START_GRACE_NS)
        return true;
    tally_limit_validity(tally,
                         START_GRACE_NS - NM_MAX(tally->now_ns - run->submit_time, 0));
    for (uint32_t i = 0; summary && i < summary->summary.n; i++) {
        const struct nm_task_group_summary *counts = summary->summary.v[i];

        if (counts->queued)
            return true;
        has_starting |= counts->starting > 0;
    }
    return store_job_is_queued(store, run) || (order && order->pending && !has_starting);
}

/* Returns the health of the latest run in this state that can decide about its parent and
 * is later than `earlier`, or else `earlier`, which can be NULL. The index by state skips
 * queued runs, of which any number can follow that run. */
static const struct nm_job_health *runs_find_later(struct health_tally *tally,
                                                   enum health_state state,
                                                   const struct nm_job_health *earlier)
{
    const struct nm_job *job = tally->job, *run;
    const struct nm_job_health *health;
    struct store_iter runs =
        store_scan(tally->store, STORE_JOB_HEALTH_BY_STATE, 2, state_names[state],
                   job->id, nm_arena_printf(tally->arena, "%s/periodic-", job->id));

    runs.part[runs.n++].s = job->namespace;
    store_iter_reverse(&runs);
    while ((health = store_next(&runs)) != NULL &&
           !(earlier && strcmp(health->job_id, earlier->job_id) < 0)) {
        if (state == HEALTHY && !health->ended)
            continue;
        run = store_job(tally->store, health->namespace, health->job_id);
        if (!run || run->create_index < job->create_index ||
            run->create_index <= tally->superseded_index)
            break;
        if (!run->stop &&
            (state != PROGRESSING || (!health->ended && run_is_waiting(tally, run))))
            return health;
    }
    return earlier;
}

/* Judges a periodic job by its latest run that has ended or has a fault. The garbage
 * collection keeps that run if it has a fault [G12]. A later run counts if it waits,
 * which can last forever. Ordinary starts would only cause log entries. A fault that a
 * later run has ended does not return if that run is stopped or purged. */
static struct health_verdict job_judge_runs(struct health_tally *tally)
{
    const struct nm_job_health *faulty = runs_find_later(tally, DOWN, NULL);
    const struct nm_job_health *result, *waiting;

    faulty = runs_find_later(tally, DEGRADED, faulty);
    result = runs_find_later(tally, HEALTHY, faulty);
    if (faulty && result != faulty)
        tally->superseded_index =
            store_job(tally->store, faulty->namespace, faulty->job_id)->create_index;
    if (jobspec_health_has_fault(result))
        return VERDICT(tally, DEGRADED, "%s%s",
                       result->ended ? ENDED_RUN_PREFIX : LIVE_RUN_PREFIX,
                       result->reason);
    waiting = runs_find_later(tally, PROGRESSING, result);
    if (waiting != result)
        return VERDICT(tally, PROGRESSING, LIVE_RUN_PREFIX "%s", waiting->reason);
    return (struct health_verdict){ HEALTHY, NULL };
}

void health_tally_set_passing(struct health_tally *tally,
                              const struct passing_index *passing)
{
    tally->passing = passing;
}

void health_tally_set_removal_times(struct health_tally *tally,
                                    const struct nm_map *removals)
{
    tally->removals = removals;
}

void health_tally_set_clock_lags(struct health_tally *tally, const struct nm_map *lags)
{
    tally->lags = lags;
}

void health_tally_set_healthy_time(struct health_tally *tally, int64_t healthy_ns)
{
    tally->healthy_ns = healthy_ns;
}

void health_tally_set_outages(struct health_tally *tally, const struct nm_map *groups)
{
    tally->outages = groups;
}

struct nm_map *health_tally_list_outages(const struct health_tally *tally)
{
    struct nm_map *groups = NULL;

    for (uint32_t i = 0; !tally->is_batch && i < tally->job->task_groups.n; i++) {
        if (!tally->groups[i].has_outage)
            continue;
        if (!groups)
            groups = nm_map_new();
        nm_map_put(groups, tally->groups[i].group->name, groups);
    }
    return groups;
}

void health_tally_set_launch_failure(struct health_tally *tally, const char *failure)
{
    tally->launch_failure = failure ? nm_arena_str(tally->arena, failure) : NULL;
}

/* Judges a job that creates children. A healthy one has a reason if none can follow. */
static struct health_verdict job_judge_parent(struct health_tally *tally)
{
    const struct nm_job *job = tally->job;
    struct health_verdict verdict = { HEALTHY, NULL };
    int64_t stop_ns;

    if (tally->launch_failure)
        return VERDICT(tally, DEGRADED, PERIODIC_FAILURE_PREFIX "%s",
                       tally->launch_failure);
    if (!fsm_job_is_parameterized(job)) {
        verdict = job_judge_runs(tally);
        if (!verdict.reason && nm_time_is_zero(jobspec_periodic_next(job, tally->now_ns)))
            verdict.reason = "The job has no further launch";
        return verdict;
    }
    stop_ns = job->schedule ? jobspec_schedule_date_ns(job->schedule->stop_at) : 0;
    if (stop_ns > tally->now_ns)
        tally_limit_validity(tally, stop_ns - tally->now_ns);
    else if (stop_ns)
        verdict.reason = "The schedule of the job has ended";
    return verdict;
}

/* Returns true if neither a start order nor a deployment delays any added instance. */
static bool group_starts_at_once(const struct health_tally *tally,
                                 const struct group_tally *group)
{
    const struct nm_job *job = tally->job;
    const struct nm_deployment *deployment;
    const struct nm_deployment_state *state;

    if (group_is_held(group))
        return false;
    if (!group->group->update || !group->group->update->max_parallel)
        return true;
    deployment = store_latest_deployment(tally->store, job->namespace, job->id);
    if (!deployment || deployment->job_version != job->version ||
        !nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING) ||
        tally->has_pending_eval)
        return false;
    state = nm_dict_get(&deployment->task_groups, group->group->name);
    return state && (!state->desired_canaries || state->promoted);
}

/* Returns true if the pass cannot have counted an allocation and also its replacement. */
static bool group_count_is_exact(const struct health_tally *tally,
                                 const struct group_tally *group)
{
    return !group->has_duplicate && !tally->has_pending_eval &&
           !tally->census->has_changed;
}

/* Returns the loss in an older version if it still has an effect, else NULL. A stop or a
 * lower count can have made the instance unwanted in the meantime. */
static const char *group_find_older_loss(const struct group_tally *group)
{
    if (group->present - group->canaries < group->established ||
        (group->has_delayed_loss && !group_is_held(group)))
        return group->older_loss;
    return NULL;
}

/* Continues the counts of established instances from the last verdict. */
static void tally_count_established(struct health_tally *tally)
{
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        struct group_tally *group = &tally->groups[i];
        int64_t count = group->established;

        /* The placements in an earlier period of a schedule prove nothing. */
        if (count || !group_is_held(group))
            count = NM_MAX(count, group_count_names(group));
        /* If an update raises the count, an old allocation that briefly runs beside its
         * replacement must not count as a new instance. */
        if (group->present - group->canaries > count &&
            (!count || !group->has_outdated || group_count_is_exact(tally, group) ||
             group_starts_at_once(tally, group)))
            count = group->present - group->canaries;
        group->established = group_is_closed(group) ? 0 : NM_MIN(count, group->count);
        if (!group->loss)
            group->loss = group_find_older_loss(group);
    }
}

static void tally_write_established(struct health_tally *tally, nm_int_map *counts)
{
    /* nm_int_map_put() would compare each name with all earlier ones. */
    counts->k = NM_GET_N(tally->arena, tally->job->task_groups.n + 1, const char *);
    counts->v = NM_GET_N(tally->arena, tally->job->task_groups.n + 1, int64_t);
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        const struct group_tally *group = &tally->groups[i];

        if (!group->established)
            continue;
        counts->k[counts->n] = group->group->name;
        counts->v[counts->n++] = group->established;
    }
    if (!counts->n)
        *counts = (nm_int_map){ 0 };
}

/* Returns the excused fault, with at most the state of the last verdict. */
static struct health_verdict job_judge_excused(const struct health_tally *tally)
{
    const struct nm_job_health *last = job_find_last_health(tally->store, tally->job);
    struct health_verdict fault = tally->excused;

    if (last && health_is_healthy(last))
        return (struct health_verdict){ HEALTHY, NULL };
    if (!jobspec_health_has_fault(last))
        fault.state = NM_MIN(fault.state, PROGRESSING);
    else if (!job_was_down(tally))
        fault.state = NM_MIN(fault.state, DEGRADED);
    return fault;
}

/* Returns true if a group that can have this service waits for a working instance. In a
 * healthy job, a group without one is paused, finished or unused. */
static bool job_awaits_service(const struct health_tally *tally, const char *name,
                               bool is_healthy)
{
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        const struct group_tally *group = &tally->groups[i];

        if (!group->group->count || group_is_closed(group) ||
            ((group->working || is_healthy) && !group->has_starting &&
             group->excused.state == HEALTHY))
            continue;
        for (uint32_t k = 0; k < group->group->services.n; k++) {
            const struct nm_service *service = group->group->services.v[k];

            /* Clients replace the variables in a name. */
            if (service->ingress.n &&
                (nm_streq(service->name, name) || strstr(service->name, "${")))
                return true;
        }
    }
    return false;
}

/* Returns true if a group with this service has a starting and a stopping allocation. */
static bool job_replaces_service(const struct health_tally *tally, const char *name)
{
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        const struct group_tally *group = &tally->groups[i];

        if (!group->has_starting || !group->has_stopping || !group->count ||
            group_is_closed(group))
            continue;
        for (uint32_t k = 0; k < group->group->services.n; k++) {
            const struct nm_service *service = group->group->services.v[k];

            if (service->ingress.n && nm_streq(service->name, name))
                return true;
        }
    }
    return false;
}

/* Judges the routes that have no instance now: continues the last fault if it belongs to
 * one of them, or returns a worse one that a starting instance will not repair [V3]. */
static struct health_verdict job_judge_empty_routes(const struct health_tally *tally,
                                                    const struct health_routes *routes,
                                                    bool is_healthy)
{
    const struct nm_job_health *last = job_find_last_health(tally->store, tally->job);
    struct health_verdict verdict = { HEALTHY, NULL };

    for (uint32_t i = 0;
         jobspec_health_has_fault(last) && !verdict.reason && i < routes->empty.n; i++) {
        const struct health_empty_route *route = routes->empty.v[i];
        _cleanup_free_ char *prefix =
            nm_asprintf(HEALTH_ROUTE_FAULT_FORMAT, route->url, "");

        if (nm_has_prefix(nm_s(last->reason), prefix) &&
            job_awaits_service(tally, route->service, is_healthy))
            verdict = VERDICT(
                tally, job_was_down(tally) && !routes->has_working ? DOWN : DEGRADED,
                "%s%s", prefix,
                route->fault ? route->fault : "no instance" NM_HEALTH_AFTER_FAULT);
    }
    for (uint32_t i = 0; i < routes->empty.n; i++) {
        const struct health_empty_route *route = routes->empty.v[i];
        enum health_state state =
            routes->has_working || route->can_work ? DEGRADED : DOWN;

        if (route->fault && state > verdict.state &&
            job_replaces_service(tally, route->service))
            verdict = VERDICT(tally, state, HEALTH_ROUTE_FAULT_FORMAT, route->url,
                              route->fault);
    }
    return verdict;
}

/* Returns true if only canaries work in a group with routes, and no route has an
 * instance. The new hosts and paths of canaries wait for the promotion. */
static bool job_has_only_unrouted_canaries(const struct health_tally *tally,
                                           const struct health_routes *routes)
{
    if (!routes || routes->judged_services.n || !routes->empty.n)
        return false;
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        const struct group_tally *group = &tally->groups[i];

        if (group->working && group->working == group->working_canaries &&
            jobspec_group_has_ingress_rules(group->group))
            return true;
    }
    return false;
}

static bool group_lacks_working(const struct health_tally *tally,
                                const struct group_tally *group)
{
    return group->count && !group->working && !group_is_closed(group) &&
           !group_is_unused(tally, group) && !(tally->is_batch && group->has_completed);
}

static bool group_depends_on_own_job(const struct health_tally *tally,
                                     const struct group_tally *group)
{
    for (uint32_t i = 0; i < group->group->depends_on.n; i++) {
        const struct nm_dependency *dependency = group->group->depends_on.v[i];

        if (nm_empty(dependency->job) || nm_streq(dependency->job, tally->job->id))
            return true;
    }
    return false;
}

/* A service with a fault is down while a group waits for other groups, and has no
 * allocation that works. Only the scheduler knows which counts end the wait. */
static void job_judge_blocked_groups(struct health_tally *tally,
                                     struct health_verdict *verdict)
{
    if (tally->is_batch)
        return;
    for (uint32_t i = 0; i < tally->job->task_groups.n && verdict->state == DEGRADED;
         i++) {
        const struct group_tally *group = &tally->groups[i];

        if (group_is_held(group) && group_lacks_working(tally, group) &&
            (group_depends_on_own_job(tally, group) || job_describe_failed_update(tally)))
            *verdict =
                VERDICT(tally, DOWN, "%s. Group \"%s\" waits: %s", nm_s(verdict->reason),
                        group->group->name, nm_s(group->order->reason));
    }
}

/* After a failed evaluation, no start, update or replacement follows. */
static struct health_verdict job_judge_failed_eval(struct health_tally *tally,
                                                   struct health_verdict other)
{
    bool names_other = other.state >= DEGRADED && tally->has_present;
    enum health_state state = NM_MAX(other.state, DEGRADED);

    for (uint32_t i = 0; i < tally->job->task_groups.n; i++)
        if (group_lacks_working(tally, &tally->groups[i]))
            state = DOWN;
    return VERDICT(tally, state, SCHEDULER_FAULT_PREFIX "%s%s%s", tally->eval_failure,
                   names_other ? ". " : "", names_other ? nm_s(other.reason) : "");
}

static struct health_verdict job_judge(struct health_tally *tally,
                                       const struct health_routes *routes)
{
    struct health_verdict verdict = { HEALTHY, NULL }, held = { HEALTHY, NULL };

    if (tally->job->stop)
        return verdict;
    if (tally->job->periodic || fsm_job_is_parameterized(tally->job))
        return job_judge_parent(tally);
    if (store_job_is_queued(tally->store, tally->job))
        return VERDICT(tally, PROGRESSING, "The job waits in the queue of its parent");
    tally_read_scheduling(tally);
    if (!tally->is_batch)
        tally_count_established(tally);
    for (uint32_t i = 0; i < tally->job->task_groups.n; i++) {
        struct group_tally *group = &tally->groups[i];

        verdict_merge(group_is_held(group) ? &held : &verdict, group_judge(tally, group));
    }
    verdict_merge(&verdict,
                  held); /* The cause comes before the groups that wait for it. */
    if (verdict.state == DEGRADED && job_has_only_unrouted_canaries(tally, routes))
        verdict.state = DOWN;
    if (routes && routes->fault)
        verdict_merge(&verdict,
                      (struct health_verdict){ routes->has_working ? DEGRADED : DOWN,
                                               routes->fault });
    job_judge_deployment(tally, &verdict);
    job_judge_blocked_groups(tally, &verdict);
    if (verdict.state <= PROGRESSING && routes)
        verdict_merge(&verdict,
                      job_judge_empty_routes(tally, routes, verdict.state == HEALTHY));
    verdict_merge(&verdict, job_judge_excused(tally));
    /* A failing check says more than any start or wait. */
    if (verdict.state == PROGRESSING && tally->early_fault)
        verdict.reason = tally->early_fault;
    return tally->eval_failure ? job_judge_failed_eval(tally, verdict) : verdict;
}

struct nm_job_health *health_tally_judge(struct health_tally *tally,
                                         const struct health_routes *routes,
                                         int64_t *ret_valid_ns)
{
    struct nm_job_health *health = NM_NEW(tally->arena, nm_job_health);
    struct health_verdict verdict = job_judge(tally, routes);
    const struct nm_job *job = tally->job;

    health->namespace = job->namespace;
    health->job_id = job->id;
    health->parent_id = nm_s(job->parent_id);
    health->job_modify_index = job->job_modify_index;
    health->state = job->stop ? NM_HEALTH_STOPPED : state_names[verdict.state];
    health->reason =
        jobspec_reason_line(tally->arena, nm_s(verdict.reason), REASON_BYTES_MAX);
    health->ended = tally->has_ended;
    health->has_services = tally->has_services;
    if (tally->absent_node_ids.n)
        qsort(tally->absent_node_ids.v, tally->absent_node_ids.n, sizeof(char *),
              nm_text_compare);
    health->absent_node_ids = tally->absent_node_ids;
    tally_write_established(tally, &health->established);
    for (uint32_t i = 0; tally->is_system && i < job->task_groups.n; i++)
        if (!tally->is_batch && group_is_unmatched(&tally->groups[i]))
            nm_strings_push(tally->arena, &health->unmatched_groups,
                            tally->groups[i].group->name);
    health->superseded_index = tally->superseded_index;
    *ret_valid_ns = tally->valid_ns;
    return health;
}

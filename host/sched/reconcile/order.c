/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether each task group can start, from the job's queue, the schedules and the
 * dependencies (order.h). */
#include <stdckdint.h>

#include "sched/reconcile/order.h"

#include "jobspec/jobspec.h"

/* Bytes of results in the start order of one job, which must fit into one log entry.
 * Further groups keep their results only in their allocations. */
#define STORED_RESULTS_MAX (256u << 10)

struct order_decision {
    struct sched_context *context;
    const struct nm_job_order *stored; /* NULL: none */
    bool same_version;                 /* `stored` describes this version of the job */
    bool failures_stand;               /* [O2] */
    const char *zone_name;             /* the zone that was loaded last; NULL: none */
    struct nm_zone *zone;
    size_t result_bytes;
    const struct nm_job *stored_job; /* the version that `stored` describes, or NULL */
};

bool group_order_is_closed(const struct nm_group_order *order)
{
    return order && (nm_state_is(order->state, NM_ORDER_SCHEDULED) ||
                     nm_state_is(order->state, NM_ORDER_EXPIRED));
}

bool group_order_is_released(const struct nm_group_order *order)
{
    return !order || nm_state_is(order->state, NM_ORDER_RELEASED);
}

bool sched_group_is_delayed(const struct nm_group_order *order)
{
    return order && (!group_order_is_released(order) || order->unstarted);
}

void order_expect_change(struct sched_context *context, int64_t at_ns)
{
    if (at_ns && (!context->order->next_change || at_ns < context->order->next_change))
        context->order->next_change = at_ns;
}

const struct nm_group_order *order_find_group(struct sched_context *context,
                                              const struct nm_job_order *order,
                                              const char *name, uint32_t hint)
{
    for (uint32_t i = 0; order && i < order->groups.n; i++) {
        const struct nm_group_order *group_order =
            order->groups.v[(hint + i) % order->groups.n];

        if (nm_streq(group_order->name, name))
            return group_order;
        ctx_count_work(context, WORK_VISIT);
    }
    return NULL;
}

/* Returns true if a user has registered, evaluated or restarted the job. Automatic
 * attempts have the same trigger as a restart, but always wait for a time. */
static bool eval_is_retry(const struct nm_eval *eval)
{
    return nm_streq(eval->triggered_by, "job-register") ||
           (nm_streq(eval->triggered_by, "alloc-reschedule") &&
            !nm_time_to_ns(eval->wait_until));
}

bool order_failures_stand(struct sched_context *context, const struct nm_job *job,
                          const struct nm_job_order *stored)
{
    struct store_iter it = store_evals_by_job(context->st, job->namespace, job->id);
    const struct nm_eval *eval;

    if (!stored || stored->job_modify_index != job->job_modify_index)
        return false;
    store_iter_reverse(&it);
    while ((eval = store_next(&it)) != NULL &&
           eval->create_index > stored->modify_index) {
        if (eval_is_retry(eval))
            return false;
        ctx_count_work(context, WORK_VISIT);
    }
    return true;
}

bool sched_deployment_only_waits(const struct store *store,
                                 const struct nm_deployment *deployment)
{
    const struct nm_job_order *order =
        deployment ? store_job_order(store, deployment->namespace, deployment->job_id)
                   : NULL;
    bool waits = false;

    if (!order || !nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING) ||
        deployment->is_multiregion ||
        order->job_modify_index != deployment->job_spec_modify_index)
        return false;
    for (uint32_t i = 0; i < order->groups.n; i++) {
        const struct nm_group_order *group_order = order->groups.v[i];
        const struct nm_deployment_state *state =
            nm_dict_get(&deployment->task_groups, group_order->name);

        if (!state)
            continue;
        if (nm_state_is(group_order->state, NM_ORDER_WAITING))
            waits = true;
        else if (state->healthy_allocs < state->desired_total ||
                 (state->desired_canaries && !state->promoted))
            return false;
    }
    return waits;
}

/* ---- schedules --------------------------------------------------------------------- */
static const char *date_format(struct sched_context *context, int64_t ns,
                               const struct nm_zone *zone)
{
    struct nm_time time = nm_time_from_ns(ns);
    int64_t begin, end;
    char text[48];

    time.nsec = 0;
    if (zone)
        time.zone_min = (int16_t)(jobspec_zone_offset(zone, time.sec, &begin, &end) / 60);
    nm_time_rfc3339(time, text);
    return nm_arena_str(context->arena, text);
}

static bool decision_load_zone(struct order_decision *decision,
                               const struct nm_schedule *schedule)
{
    const char *name = schedule->cron ? nm_s(schedule->cron->timezone) : "";

    if (decision->zone_name && !strcmp(decision->zone_name, name))
        return true;
    ctx_count_work(decision->context, WORK_PREPARE);
    decision->zone = NULL;
    decision->zone_name =
        !*name || jobspec_zone_load(name, decision->context->arena, &decision->zone)
            ? name
            : NULL;
    return decision->zone_name != NULL;
}

/* Returns true if the schedule (NULL: none) allows allocations now. Otherwise sets
 * order->state and returns false. */
static bool group_passes_schedule(struct order_decision *decision,
                                  const struct nm_schedule *schedule,
                                  struct nm_group_order *order)
{
    struct sched_context *context = decision->context;
    int64_t change;
    bool open;

    if (!schedule)
        return true;
    /* use "waiting": a time zone that cannot be loaded must not stop running allocations
     */
    if (!decision_load_zone(decision, schedule)) {
        order->state = nm_state_text(NM_ORDER_WAITING);
        order->reason =
            "the leader does not have the time zone of the schedule: install tzdata";
        order_expect_change(context, context->in->now_ns + NM_MINUTE);
        return false;
    }
    ctx_count_work(context, WORK_PREPARE);
    open =
        jobspec_schedule_is_open(schedule, decision->zone, context->in->now_ns, &change);
    order_expect_change(context, change);
    if (!open)
        order->state =
            change ? nm_state_text(NM_ORDER_SCHEDULED) : nm_state_text(NM_ORDER_EXPIRED);
    if (change)
        order->reason =
            nm_arena_printf(context->arena, "%s at %s", open ? "stops" : "starts",
                            date_format(context, change, decision->zone));
    else if (!open)
        order->reason = "the schedule has ended";
    return open;
}

/* ---- dependencies ------------------------------------------------------------------ */
/* Applies timeout and on_failure to a dependency that is not met. `since` is the time
 * when the wait began. */
static void dependency_apply_policy(struct sched_context *context,
                                    const struct nm_dependency *dep, int64_t since,
                                    struct nm_dependency_status *status)
{
    int64_t deadline;
    char text[40];

    if (nm_state_is(status->state, NM_DEPENDENCY_WAITING) && dep->timeout.ns > 0 &&
        !ckd_add(&deadline, since, dep->timeout.ns)) {
        if (context->in->now_ns < deadline) {
            order_expect_change(context, deadline);
            return;
        }
        nm_duration_text(dep->timeout.ns, text);
        status->state = nm_state_text(NM_DEPENDENCY_FAILED);
        status->reason =
            nm_arena_printf(context->arena, "timeout of %s: %s", text, status->reason);
    }
    if (nm_state_is(status->state, NM_DEPENDENCY_FAILED) &&
        nm_streq(dep->on_failure, "wait"))
        status->state = nm_state_text(NM_DEPENDENCY_WAITING);
    else if (nm_state_is(status->state, NM_DEPENDENCY_FAILED) &&
             nm_streq(dep->on_failure, "start"))
        status->state = nm_state_text(NM_DEPENDENCY_IGNORED);
}

static const char *dependency_describe(struct sched_context *context,
                                       const struct nm_dependency_status *status)
{
    bool job = !nm_empty(status->job), group = !nm_empty(status->group);

    return nm_arena_printf(context->arena, "%s %s%s%s is not %s: %s",
                           job ? "job" : "group", nm_s(status->job),
                           job && group ? ", group " : "", nm_s(status->group),
                           status->condition, status->reason);
}

/* Adds the status of each dependency to `order`. If `decides` is true, the group becomes
 * waiting or failed unless all of them allow its start. */
static void group_check_dependencies(struct sched_context *context, const nm_list *l,
                                     bool decides, struct nm_group_order *order)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct nm_dependency_status *status = dependency_check(context, l->v[i]);

        nm_list_push(context->arena, &order->dependencies, status);
        if (!decides)
            continue;
        dependency_apply_policy(context, l->v[i], order->since, status);
        if ((nm_state_is(status->state, NM_DEPENDENCY_FAILED) &&
             !nm_state_is(order->state, NM_ORDER_FAILED)) ||
            (nm_state_is(status->state, NM_DEPENDENCY_WAITING) &&
             nm_state_is(order->state, NM_ORDER_RELEASED))) {
            order->state = status->state;
            order->reason = dependency_describe(context, status);
        }
    }
}

/* ---- groups ------------------------------------------------------------------------ */
/* Decides the state of a group if its dependencies do not matter, for example because it
 * is queued or already released. Returns false if the dependencies must decide. `was` is
 * the stored state, or NULL. */
static bool group_decide_early(struct order_decision *decision,
                               const struct nm_task_group *tg,
                               const struct nm_group_order *was,
                               struct nm_group_order *order)
{
    struct sched_context *context = decision->context;

    if (store_job_is_queued(context->st, context->job)) {
        order->state = nm_state_text(NM_ORDER_QUEUED);
        order->reason = nm_arena_printf(
            context->arena, "max_running of job %s is reached", context->job->parent_id);
        return true;
    }
    if (!context->job->depends_on.n && !context->job->schedule && !tg->depends_on.n &&
        !tg->schedule)
        return true;
    /* A sysbatch job is never permanently finished, because another node can join. */
    if (nm_streq(context->job->type, "batch") && tg->count &&
        dependency_group_has_ended(context, tg))
        return true;
    if (!group_passes_schedule(decision, context->job->schedule, order) ||
        !group_passes_schedule(decision, tg->schedule, order))
        return true;
    if (was && nm_state_is(was->state, NM_ORDER_FAILED) && decision->failures_stand) {
        order->state = nm_state_text(NM_ORDER_FAILED);
        order->reason = nm_arena_str(context->arena, was->reason);
        return true;
    }
    return (was && nm_state_is(was->state, NM_ORDER_RELEASED)) ||
           dependency_group_has_begun(context, tg->name);
}

static const struct nm_job *order_find_job(struct sched_context *context,
                                           const struct nm_job_order *order)
{
    struct store_iter it =
        store_job_versions(context->st, order->namespace, order->job_id);
    const struct nm_job *job;

    while ((job = store_next(&it)) != NULL)
        if (job->job_modify_index == order->job_modify_index) {
            nm_arena_keep(context->arena, nm_arena_of(job));
            break;
        }
    return job;
}

static bool dependencies_are_equal(const nm_list *left, const nm_list *right)
{
    for (uint32_t i = 0; i < left->n && left->n == right->n; i++)
        if (!nm_equal(&nm_dependency_schema, left->v[i], right->v[i]))
            return false;
    return left->n == right->n;
}

static bool group_has_other_dependencies(const struct order_decision *decision,
                                         const struct nm_task_group *tg)
{
    const struct nm_task_group *old = sched_group(decision->stored_job, tg->name);

    return old && !(dependencies_are_equal(&old->depends_on, &tg->depends_on) &&
                    dependencies_are_equal(&decision->stored_job->depends_on,
                                           &decision->context->job->depends_on));
}

/* Returns true if the stored state of a group applies to this version of the job [O1]. */
static bool group_keeps_state(struct order_decision *decision,
                              const struct nm_task_group *tg,
                              const struct nm_group_order *was)
{
    struct sched_context *context = decision->context;

    if (decision->same_version)
        return true;
    if (group_has_other_dependencies(decision, tg) &&
        !dependency_group_has_begun(context, tg->name))
        return false;
    return group_order_is_released(was) &&
           (decision->stored->release == jobspec_release(context->job) ||
            (!context->batch && dependency_group_has_begun(context, was->name)));
}

static bool group_starts_for_failover(struct sched_context *context,
                                      const struct nm_task_group *tg)
{
    return !tg->count && (tg->depends_on.n || context->job->depends_on.n) &&
           jobspec_has_failover(context->job) &&
           dependency_group_awaits_failover(context, tg->name);
}

/* Returns true if a released group must wait again. A standby region releases its groups
 * while their dependencies have no allocations. If the failover cannot meet a dependency,
 * for example a job that was stopped since, the group stays released. */
static bool group_waits_again(struct sched_context *context,
                              const struct nm_task_group *tg,
                              const struct nm_group_order *was)
{
    const nm_list *lists[] = { &context->job->depends_on, &tg->depends_on };
    const struct nm_job *released = group_find_released_version(context, tg, was, NULL);
    bool waits = false;

    /* A held update can add a dependency on a group that the failover does not start. */
    if (released &&
        !dependencies_are_equal(&sched_group(released, tg->name)->depends_on, lists[1]))
        return false;
    for (size_t i = 0; i < NM_COUNT(lists); i++) {
        for (uint32_t k = 0; k < lists[i]->n; k++) {
            const struct nm_dependency *dependency = lists[i]->v[k];
            const char *state = dependency_check(context, dependency)->state;

            if (nm_state_is(state, NM_DEPENDENCY_MET))
                continue;
            if (!nm_state_is(state, NM_DEPENDENCY_WAITING) ||
                !dependency_needs_failover(context, dependency))
                return false;
            waits = true;
        }
    }
    return waits;
}

/* Sets the results of a released group. A preview has none, because the caller of
 * Job.Plan does not need the right to read jobs. */
static void group_set_results(struct order_decision *decision,
                              const struct nm_task_group *tg,
                              const struct nm_group_order *was,
                              struct nm_group_order *order)
{
    if (!group_order_is_released(order) || order_is_preview(decision->context) ||
        decision->result_bytes > STORED_RESULTS_MAX)
        return;
    if (was && group_order_is_released(was))
        order->results = NM_COPY(decision->context->arena, nm_group_order, was)->results;
    else
        order->results = dependency_get_results(decision->context, tg);
    for (uint32_t i = 0; i < order->results.n; i++)
        decision->result_bytes +=
            strlen(order->results.k[i]) + strlen(order->results.v[i]);
}

static struct nm_group_order *group_decide(struct order_decision *decision, uint32_t at)
{
    struct sched_context *context = decision->context;
    const struct nm_task_group *tg = context->job->task_groups.v[at];
    const struct nm_group_order *was =
        order_find_group(context, decision->stored, tg->name, at);
    struct nm_group_order *order = NM_NEW(context->arena, nm_group_order);
    bool is_failover = group_starts_for_failover(context, tg), decides;

    if (was && !group_keeps_state(decision, tg, was))
        was = NULL;
    if (is_failover && was && group_order_is_released(was) &&
        group_waits_again(context, tg, was))
        was = NULL;
    order->name = tg->name;
    order->state = nm_state_text(NM_ORDER_RELEASED);
    order->reason = "";
    decides = !group_decide_early(decision, tg, was, order);
    order->since = was && nm_state_is(was->state, NM_ORDER_WAITING) ? was->since
                                                                    : context->in->now_ns;
    group_check_dependencies(context, &context->job->depends_on, decides, order);
    group_check_dependencies(context, &tg->depends_on, decides, order);
    /* A stored failure would also block all later failovers. */
    if (is_failover && decides && nm_state_is(order->state, NM_ORDER_FAILED))
        order->state = nm_state_text(NM_ORDER_WAITING);
    /* If a retry fails again, that is a new failure: it gets a new `since`, so that the
     * leader stores it. */
    if (was && nm_streq(was->state, order->state) &&
        (decision->failures_stand || !nm_state_is(order->state, NM_ORDER_FAILED)))
        order->since = was->since;
    else
        order->since = context->in->now_ns;
    group_set_results(decision, tg, was, order);
    if (nm_empty(order->reason))
        order->reason = rebalance_describe(context, tg);
    ctx_count_work(context, WORK_DECODE);
    return order;
}

void order_decide(struct sched_context *context)
{
    const struct nm_job *job = context->job;
    struct order_decision decision = { .context = context };

    if (sched_job_stopped(job) ||
        !(jobspec_has_order_settings(job) || store_job_is_queued(context->st, job) ||
          nm_streq(context->eval->triggered_by, SCHED_TRIGGER_REBALANCE_ALL)))
        return;
    decision.stored = store_job_order(context->st, job->namespace, job->id);
    decision.same_version =
        decision.stored && decision.stored->job_modify_index == job->job_modify_index;
    decision.stored_job =
        decision.stored ? order_find_job(context, decision.stored) : NULL;
    decision.failures_stand =
        !order_is_preview(context) && order_failures_stand(context, job, decision.stored);
    context->order = NM_NEW(context->arena, nm_job_order);
    context->order->namespace = job->namespace;
    context->order->job_id = job->id;
    context->order->job_modify_index = job->job_modify_index;
    context->order->release = jobspec_release(job);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_group_order *order = group_decide(&decision, i);

        nm_list_push(context->arena, &context->order->groups, order);
        if (nm_state_is(order->state, NM_ORDER_QUEUED) ||
            nm_state_is(order->state, NM_ORDER_SCHEDULED) ||
            nm_state_is(order->state, NM_ORDER_WAITING))
            context->order->pending = true;
    }
}

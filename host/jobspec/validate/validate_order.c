/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the settings that decide when allocations start or move: depends_on,
 * schedule, max_running, all_or_nothing, catch_up and rebalance. Dependency cycles that
 * involve other jobs can be found only in the cluster state, so the server checks for
 * them. */
#include "jobspec/validate/validate.h"

/* upper limit of max_running, because the leader counts the running child jobs for each
 * decision */
#define RUNNING_MAX 10000
/* launches in one day that cause a warning; one launch each minute stays below it */
#define LAUNCHES_MANY 2000

struct order_scope {
    const struct nm_job *job;
    struct nm_places groups;
    struct validation_faults *faults;
};

/* ---- dependencies ------------------------------------------------------------------ */
static void dependency_validate(const struct order_scope *in, const char *who,
                                bool of_group, const struct nm_dependency *dependency)
{
    struct validation_faults *faults = in->faults;

    if (!ONE_OF(nm_s(dependency->condition), "", "started", "healthy", "complete"))
        faults_add(
            faults,
            "%s: depends_on has the condition %s: use started, healthy or complete", who,
            nm_quoted(faults->arena, dependency->condition));
    if (!ONE_OF(nm_s(dependency->on_failure), "", "fail", "wait", "start"))
        faults_add(faults, "%s: depends_on has on_failure %s: use fail, wait or start",
                   who, nm_quoted(faults->arena, dependency->on_failure));
    if (dependency->timeout.ns < 0)
        faults_add(faults, "%s: the timeout of depends_on must not be negative", who);
    if (dependency->timeout.ns && nm_streq(dependency->on_failure, "wait"))
        faults_add(
            faults,
            "%s: the timeout of depends_on has no effect with on_failure \"wait\": "
            "remove one of them",
            who);
    if (nm_streq(dependency->job, in->job->id) && !nm_empty(dependency->job))
        faults_add(faults, "%s: depends_on names its own job: set only the group", who);
    if (!nm_empty(dependency->job))
        return;
    if (!of_group || nm_empty(dependency->group))
        faults_add(faults, "%s: depends_on must name %s", who,
                   of_group ? "a job or a group" : "another job");
    else if (nm_places_get(&in->groups, dependency->group) == NM_NOWHERE)
        faults_add(faults,
                   "%s: depends_on names the group %s, which the job does not have", who,
                   nm_quoted(faults->arena, dependency->group));
    else if (nm_streq(dependency->condition, "complete") &&
             !jobspec_is(in->job, "batch") && !jobspec_is(in->job, "sysbatch"))
        faults_add(faults,
                   "%s: groups of a service job are never complete: use the condition "
                   "healthy, or move group %s to a batch job",
                   who, nm_quoted(faults->arena, dependency->group));
}

static void dependencies_validate(const struct order_scope *in, const char *who,
                                  bool of_group, const nm_list *l)
{
    if (l->n > JOBSPEC_DEPENDENCIES_MAX) {
        faults_add(in->faults,
                   "%s has %u depends_on blocks: the limit is %d. Depend on a whole job "
                   "instead of its groups",
                   who, l->n, JOBSPEC_DEPENDENCIES_MAX);
        return;
    }
    for (uint32_t i = 0; i < l->n; i++)
        dependency_validate(in, who, of_group, l->v[i]);
}

struct validate_order_visit {
    uint32_t group, next; /* `next` is a position in the dependencies of the group */
};

static void cycle_report(const struct order_scope *in,
                         const struct validate_order_visit *path, uint32_t n,
                         uint32_t first)
{
    const nm_list *groups = &in->job->task_groups;
    struct nm_buf text = { 0 };
    uint32_t i = 0;

    while (path[i].group != first)
        i++;
    for (; i < n; i++)
        nm_buf_printf(&text, "%s -> ",
                      NM_AT(nm_task_group, *groups, path[i].group)->name);
    faults_add(in->faults,
               "depends_on forms a cycle of groups: %s%s. Remove one dependency",
               nm_buf_cstr(&text), NM_AT(nm_task_group, *groups, first)->name);
    nm_buf_done(&text);
}

/* Reports the first cycle among the groups. The depth-first search has a stack of its
 * own, because a chain can have thousands of groups. */
static void cycles_validate(const struct order_scope *in)
{
    enum { NEW, ON_PATH, DONE };
    const nm_list *groups = &in->job->task_groups;
    struct validate_order_visit *path =
        NM_GET_N(in->faults->arena, groups->n + 1, struct validate_order_visit);
    uint8_t *state = NM_GET_N(in->faults->arena, groups->n + 1, uint8_t);

    for (uint32_t root = 0, n = 0; root < groups->n; root++) {
        if (state[root] == NEW)
            path[n++] = (struct validate_order_visit){ root, 0 };
        while (n) {
            struct validate_order_visit *visit = &path[n - 1];
            const nm_list *l = &NM_AT(nm_task_group, *groups, visit->group)->depends_on;
            const struct nm_dependency *dependency =
                visit->next < l->n ? l->v[visit->next++] : NULL;
            uint32_t to;

            state[visit->group] = dependency ? ON_PATH : DONE;
            if (!dependency) {
                n--;
                continue;
            }
            to = nm_empty(dependency->job)
                     ? nm_places_get(&in->groups, nm_s(dependency->group))
                     : NM_NOWHERE;
            if (to == NM_NOWHERE || state[to] == DONE)
                continue;
            if (state[to] == ON_PATH) {
                cycle_report(in, path, n, to);
                return;
            }
            path[n++] = (struct validate_order_visit){ to, 0 };
        }
    }
}

/* ---- schedules, rebalancing and queues --------------------------------------------- */
static int64_t date_validate(const char *who, const char *name, const char *date,
                             struct validation_faults *faults)
{
    int64_t ns = jobspec_schedule_date_ns(date);

    if (!ns && !nm_empty(date))
        faults_add(
            faults,
            "%s: %s of the schedule is %s: write a date between 1970 and 2200 with "
            "its offset, such as \"2030-01-31T08:00:00+01:00\"",
            who, name, nm_quoted(faults->arena, date));
    return ns;
}

static void schedule_block_validate(const char *who, const struct nm_schedule *schedule,
                                    struct validation_faults *faults)
{
    int64_t start = date_validate(who, "start_at", schedule->start_at, faults);
    int64_t stop = date_validate(who, "stop_at", schedule->stop_at, faults);
    struct nm_error error = { 0 };

    if (nm_empty(schedule->start_at) && nm_empty(schedule->stop_at) && !schedule->cron)
        faults_add(faults, "%s: the schedule is empty: set start_at, stop_at or cron",
                   who);
    if (start && stop && stop <= start)
        faults_add(faults, "%s: stop_at of the schedule must be later than start_at",
                   who);
    if (!schedule->cron)
        return;
    if (jobspec_task_schedule_validate(schedule->cron, &error) < 0)
        faults_add(faults, "%s: invalid schedule: %s", who, error.what);
    time_zone_validate(nm_s(schedule->cron->timezone), faults);
}

static void rebalance_validate(const struct order_scope *in, const char *who,
                               const struct nm_rebalance *rebalance)
{
    if (!jobspec_is(in->job, "service"))
        faults_add(in->faults, "%s: only jobs of type service can have a rebalance block",
                   who);
    if (rebalance->max_moves < 0 || rebalance->interval.ns < 0 ||
        rebalance->min_healthy < 0)
        faults_add(in->faults,
                   "%s: the values of the rebalance block must not be negative", who);
}

static void group_order_validate(const struct order_scope *in,
                                 const struct nm_task_group *tg)
{
    struct validation_faults *faults = in->faults;
    const char *who =
        nm_arena_printf(faults->arena, "Group %s", nm_quoted(faults->arena, tg->name));

    dependencies_validate(in, who, true, &tg->depends_on);
    if (tg->schedule)
        schedule_block_validate(who, tg->schedule, faults);
    if (tg->rebalance)
        rebalance_validate(in, who, tg->rebalance);
    if (tg->max_running < 0)
        faults_add(faults, "%s: max_running must not be negative", who);
    if (tg->max_running && !jobspec_is(in->job, "batch"))
        faults_add(faults,
                   "%s: only groups of batch jobs can have max_running: use count", who);
    if (tg->max_running && in->job->all_or_nothing)
        faults_add(faults,
                   "%s: max_running contradicts all_or_nothing: remove one of them", who);
}

static void launches_validate(const struct nm_job *job, struct validation_faults *faults)
{
    const struct nm_periodic_config *config = job->periodic;
    int64_t dispatched = job->parameterized_job ? job->parameterized_job->max_running : 0;

    if (dispatched < 0 || jobspec_max_running(job) < 0 ||
        jobspec_max_running(job) > RUNNING_MAX)
        faults_add(faults, "max_running must be between 0 and %d", RUNNING_MAX);
    if (!config)
        return;
    if (dispatched)
        faults_add(faults,
                   "Jobs dispatched from a periodic job never end: move max_running "
                   "from the parameterized block to the periodic block");
    if (config->max_running && config->prohibit_overlap)
        faults_add(faults,
                   "prohibit_overlap skips the launches that max_running would queue: "
                   "remove one of them");
    if (!ONE_OF(nm_s(config->catch_up), "", "none", "last", "all"))
        faults_add(faults, "catch_up is %s: use none, last or all",
                   nm_quoted(faults->arena, config->catch_up));
    if (nm_streq(config->catch_up, "all") && config->prohibit_overlap)
        faults_add(faults, "prohibit_overlap skips the launches of catch_up \"all\": use "
                           "max_running = 1 instead");
}

void job_order_validate(const struct nm_job *job, struct validation_faults *faults)
{
    struct order_scope in = { .job = job, .faults = faults };

    launches_validate(job, faults);
    if (!jobspec_has_order_settings(job))
        return;
    if ((jobspec_is(job, "system") || jobspec_is(job, "sysbatch")) && job->all_or_nothing)
        faults_add(faults,
                   "Jobs of type %s cannot have all_or_nothing, because nodes come and "
                   "go: remove it, or use a batch job with distinct_hosts",
                   job->type);
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        nm_places_put(&in.groups, NM_AT(nm_task_group, job->task_groups, i)->name, i);
    dependencies_validate(&in, "Job", false, &job->depends_on);
    if (job->schedule)
        schedule_block_validate("Job", job->schedule, faults);
    if (job->rebalance)
        rebalance_validate(&in, "Job", job->rebalance);
    for (uint32_t i = 0; i < job->task_groups.n && !faults_are_full(faults); i++)
        group_order_validate(&in, job->task_groups.v[i]);
    cycles_validate(&in);
    nm_places_done(&in.groups);
}

/* ---- warnings ---------------------------------------------------------------------- */
static void cron_add_warning(const char *spec, struct validation_faults *faults)
{
    struct jobspec_cron cron;
    int launches;

    if (nm_empty(spec) || jobspec_cron_parse(spec, &cron, NM_UNREAD) < 0)
        return;
    launches = __builtin_popcountll(cron.second) * __builtin_popcountll(cron.minute) *
               __builtin_popcountll(cron.hour);
    if (launches >= LAUNCHES_MANY)
        faults_add(faults,
                   "The cron expression %s launches %d jobs in one day, because the "
                   "first of seven fields means seconds. If that is intended, set "
                   "max_running or prohibit_overlap",
                   nm_quoted(faults->arena, spec), launches);
}

void job_add_launch_warnings(const struct nm_job *job, struct validation_faults *faults)
{
    const struct nm_periodic_config *config = job->periodic;

    if (!config || !config->enabled || config->max_running || config->prohibit_overlap)
        return;
    cron_add_warning(config->spec, faults);
    for (uint32_t i = 0; i < NM_MIN(config->specs.n, NM_CRON_SPECS_MAX); i++)
        cron_add_warning(config->specs.v[i], faults);
}

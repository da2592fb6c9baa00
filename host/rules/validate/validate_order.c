/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the settings that decide when allocations start or move: depends_on,
 * schedule, max_running, all_or_nothing, catch_up and rebalance. Dependency cycles that
 * involve other jobs can be found only in the cluster state, so the server checks for
 * them. */
#include "rules/validate/validate.h"

#define DEPENDENCIES_MAX 64 /* of one job or group */
/* upper limit of max_running, because the leader counts the running child jobs for each
 * decision */
#define RUNNING_MAX 10000
/* launches in one day that cause a warning; one launch each minute stays below it */
#define LAUNCHES_MANY 2000

struct order_scope {
    const struct nm_job *j;
    struct nm_places groups;
    struct faults *f;
};

/* ---- dependencies ------------------------------------------------------------------ */
static void dependency_validate(const struct order_scope *in, const char *who,
                                bool of_group, const struct nm_dependency *d)
{
    struct faults *f = in->f;

    if (!ONE_OF(nm_s(d->condition), "", "started", "healthy", "complete"))
        faults_add(
            f, "%s: depends_on has the condition %s: use started, healthy or complete",
            who, nm_quoted(f->a, d->condition));
    if (!ONE_OF(nm_s(d->on_failure), "", "fail", "wait", "start"))
        faults_add(f, "%s: depends_on has on_failure %s: use fail, wait or start", who,
                   nm_quoted(f->a, d->on_failure));
    if (d->timeout.ns < 0)
        faults_add(f, "%s: the timeout of depends_on must not be negative", who);
    if (d->timeout.ns && nm_streq(d->on_failure, "wait"))
        faults_add(
            f,
            "%s: the timeout of depends_on has no effect with on_failure \"wait\": "
            "remove one of them",
            who);
    if (nm_streq(d->job, in->j->id) && !nm_empty(d->job))
        faults_add(f, "%s: depends_on names its own job: set only the group", who);
    if (!nm_empty(d->job))
        return;
    if (!of_group || nm_empty(d->group))
        faults_add(f, "%s: depends_on must name %s", who,
                   of_group ? "a job or a group" : "another job");
    else if (nm_places_get(&in->groups, d->group) == NM_NOWHERE)
        faults_add(f, "%s: depends_on names the group %s, which the job does not have",
                   who, nm_quoted(f->a, d->group));
    else if (nm_streq(d->condition, "complete") && !nm_job_is(in->j, "batch") &&
             !nm_job_is(in->j, "sysbatch"))
        faults_add(f,
                   "%s: groups of a service job are never complete: use the condition "
                   "healthy, or move group %s to a batch job",
                   who, nm_quoted(f->a, d->group));
}

static void dependencies_validate(const struct order_scope *in, const char *who,
                                  bool of_group, const nm_list *l)
{
    if (l->n > DEPENDENCIES_MAX) {
        faults_add(in->f,
                   "%s has %u depends_on blocks: the limit is %d. Depend on a whole job "
                   "instead of its groups",
                   who, l->n, DEPENDENCIES_MAX);
        return;
    }
    for (uint32_t i = 0; i < l->n; i++)
        dependency_validate(in, who, of_group, l->v[i]);
}

struct visit {
    uint32_t group, next; /* `next` is a position in the dependencies of the group */
};

static void cycle_report(const struct order_scope *in, const struct visit *path,
                         uint32_t n, uint32_t first)
{
    const nm_list *groups = &in->j->task_groups;
    struct nm_buf text = { 0 };
    uint32_t i = 0;

    while (path[i].group != first)
        i++;
    for (; i < n; i++)
        nm_buf_printf(&text, "%s -> ",
                      NM_AT(nm_task_group, *groups, path[i].group)->name);
    faults_add(in->f, "depends_on forms a cycle of groups: %s%s. Remove one dependency",
               nm_buf_cstr(&text), NM_AT(nm_task_group, *groups, first)->name);
    nm_buf_done(&text);
}

/* Reports the first cycle among the groups. The depth-first search has a stack of its
 * own, because a chain can have thousands of groups. */
static void cycles_validate(const struct order_scope *in)
{
    enum { NEW, ON_PATH, DONE };
    const nm_list *groups = &in->j->task_groups;
    struct visit *path = NM_GET_N(in->f->a, groups->n + 1, struct visit);
    uint8_t *state = NM_GET_N(in->f->a, groups->n + 1, uint8_t);

    for (uint32_t root = 0, n = 0; root < groups->n; root++) {
        if (state[root] == NEW)
            path[n++] = (struct visit){ root, 0 };
        while (n) {
            struct visit *v = &path[n - 1];
            const nm_list *l = &NM_AT(nm_task_group, *groups, v->group)->depends_on;
            const struct nm_dependency *d = v->next < l->n ? l->v[v->next++] : NULL;
            uint32_t to;

            state[v->group] = d ? ON_PATH : DONE;
            if (!d) {
                n--;
                continue;
            }
            to = nm_empty(d->job) ? nm_places_get(&in->groups, nm_s(d->group))
                                  : NM_NOWHERE;
            if (to == NM_NOWHERE || state[to] == DONE)
                continue;
            if (state[to] == ON_PATH) {
                cycle_report(in, path, n, to);
                return;
            }
            path[n++] = (struct visit){ to, 0 };
        }
    }
}

/* ---- schedules, rebalancing and queues --------------------------------------------- */
static int64_t date_validate(const char *who, const char *name, const char *date,
                             struct faults *f)
{
    int64_t ns = nm_schedule_date_ns(date);

    if (!ns && !nm_empty(date))
        faults_add(
            f,
            "%s: %s of the schedule is %s: write a date between 1970 and 2200 with "
            "its offset, such as \"2030-01-31T08:00:00+01:00\"",
            who, name, nm_quoted(f->a, date));
    return ns;
}

static void schedule_block_validate(const char *who, const struct nm_schedule *s,
                                    struct faults *f)
{
    int64_t start = date_validate(who, "start_at", s->start_at, f);
    int64_t stop = date_validate(who, "stop_at", s->stop_at, f);
    struct nm_error e = { 0 };

    if (nm_empty(s->start_at) && nm_empty(s->stop_at) && !s->cron)
        faults_add(f, "%s: the schedule is empty: set start_at, stop_at or cron", who);
    if (start && stop && stop <= start)
        faults_add(f, "%s: stop_at of the schedule must be later than start_at", who);
    if (!s->cron)
        return;
    if (nm_task_schedule_validate(s->cron, &e) < 0)
        faults_add(f, "%s: invalid schedule: %s", who, e.what);
    time_zone_validate(nm_s(s->cron->timezone), f);
}

static void rebalance_validate(const struct order_scope *in, const char *who,
                               const struct nm_rebalance *r)
{
    if (!nm_job_is(in->j, "service"))
        faults_add(in->f, "%s: only jobs of type service can have a rebalance block",
                   who);
    if (r->max_moves < 0 || r->interval.ns < 0 || r->min_healthy < 0)
        faults_add(in->f, "%s: the values of the rebalance block must not be negative",
                   who);
}

static void group_order_validate(const struct order_scope *in,
                                 const struct nm_task_group *tg)
{
    struct faults *f = in->f;
    const char *who = nm_arena_printf(f->a, "Group %s", nm_quoted(f->a, tg->name));

    dependencies_validate(in, who, true, &tg->depends_on);
    if (tg->schedule)
        schedule_block_validate(who, tg->schedule, f);
    if (tg->rebalance)
        rebalance_validate(in, who, tg->rebalance);
    if (tg->max_running < 0)
        faults_add(f, "%s: max_running must not be negative", who);
    if (tg->max_running && !nm_job_is(in->j, "batch"))
        faults_add(f, "%s: only groups of batch jobs can have max_running: use count",
                   who);
    if (tg->max_running && in->j->all_or_nothing)
        faults_add(f, "%s: max_running contradicts all_or_nothing: remove one of them",
                   who);
}

static void launches_validate(const struct nm_job *j, struct faults *f)
{
    const struct nm_periodic_config *p = j->periodic;
    int64_t dispatched = j->parameterized_job ? j->parameterized_job->max_running : 0;

    if (dispatched < 0 || nm_job_max_running(j) < 0 ||
        nm_job_max_running(j) > RUNNING_MAX)
        faults_add(f, "max_running must be between 0 and %d", RUNNING_MAX);
    if (!p)
        return;
    if (dispatched)
        faults_add(f, "Jobs dispatched from a periodic job never end: move max_running "
                      "from the parameterized block to the periodic block");
    if (p->max_running && p->prohibit_overlap)
        faults_add(f, "prohibit_overlap skips the launches that max_running would queue: "
                      "remove one of them");
    if (!ONE_OF(nm_s(p->catch_up), "", "none", "last", "all"))
        faults_add(f, "catch_up is %s: use none, last or all",
                   nm_quoted(f->a, p->catch_up));
    if (nm_streq(p->catch_up, "all") && p->prohibit_overlap)
        faults_add(f, "prohibit_overlap skips the launches of catch_up \"all\": use "
                      "max_running = 1 instead");
}

void job_order_validate(const struct nm_job *j, struct faults *f)
{
    struct order_scope in = { .j = j, .f = f };

    launches_validate(j, f);
    if (!nm_job_has_order_settings(j))
        return;
    if ((nm_job_is(j, "system") || nm_job_is(j, "sysbatch")) && j->all_or_nothing)
        faults_add(f,
                   "Jobs of type %s cannot have all_or_nothing, because nodes come and "
                   "go: remove it, or use a batch job with distinct_hosts",
                   j->type);
    for (uint32_t i = 0; i < j->task_groups.n; i++)
        nm_places_put(&in.groups, NM_AT(nm_task_group, j->task_groups, i)->name, i);
    dependencies_validate(&in, "Job", false, &j->depends_on);
    if (j->schedule)
        schedule_block_validate("Job", j->schedule, f);
    if (j->rebalance)
        rebalance_validate(&in, "Job", j->rebalance);
    for (uint32_t i = 0; i < j->task_groups.n && !faults_are_full(f); i++)
        group_order_validate(&in, j->task_groups.v[i]);
    cycles_validate(&in);
    nm_places_done(&in.groups);
}

/* ---- warnings ---------------------------------------------------------------------- */
static void cron_add_warning(const char *spec, struct faults *f)
{
    struct nm_cron c;
    int launches;

    if (nm_empty(spec) || nm_cron_parse(spec, &c, NM_UNREAD) < 0)
        return;
    launches = __builtin_popcountll(c.second) * __builtin_popcountll(c.minute) *
               __builtin_popcountll(c.hour);
    if (launches >= LAUNCHES_MANY)
        faults_add(f,
                   "The cron expression %s launches %d jobs in one day, because the "
                   "first of seven fields means seconds. If that is intended, set "
                   "max_running or prohibit_overlap",
                   nm_quoted(f->a, spec), launches);
}

void job_add_launch_warnings(const struct nm_job *j, struct faults *f)
{
    const struct nm_periodic_config *p = j->periodic;

    if (!p || !p->enabled || p->max_running || p->prohibit_overlap)
        return;
    cron_add_warning(p->spec, f);
    for (uint32_t i = 0; i < NM_MIN(p->specs.n, NM_CRON_SPECS_MAX); i++)
        cron_add_warning(p->specs.v[i], f);
}

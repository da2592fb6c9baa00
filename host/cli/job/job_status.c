/* SPDX-License-Identifier: Apache-2.0 */
/* Command job status: prints the list of jobs, or one job with its summary, deployment
 * and allocations. */
#include "base/clock.h"
#include "cli/job/job_json.h"
#include "jobspec/jobspec.h"
#include "model/model.h"

#include <unistd.h>

static const char *job_type_text(struct cli *cli, const json_t *job)
{
    /* The member is a boolean in a list of jobs, and an object in a complete job. */
    bool periodic =
        json_bool(job, "Periodic") || json_is_object(json_member(job, "Periodic"));
    bool parameterized = json_bool(job, "ParameterizedJob") ||
                         json_is_object(json_member(job, "ParameterizedJob"));

    return nm_arena_printf(cli->arena, "%s%s%s", json_text(job, "Type"),
                           periodic ? "/periodic" : "",
                           parameterized ? "/parameterized" : "");
}

static const char *job_status_text(const json_t *job)
{
    return json_bool(job, "Stop") && !nm_state_is(json_text(job, "Status"), NM_JOB_DEAD)
               ? "dead (stopped)"
           : json_bool(job, "Stop") ? "dead (stopped)"
                                    : json_text(job, "Status");
}

void cli_print_jobs(struct cli *cli, json_t *jobs)
{
    bool all = cli->ns && !strcmp(cli->ns, "*"), has_health = false;
    struct cli_table table = { 0 };
    json_t *j;
    size_t i;

    json_array_foreach (jobs, i, j)
        has_health |= json_is_object(json_member(j, "Health"));
    cli_row(&table, "ID|%sType|Priority|Status|%sSubmit Date", all ? "Namespace|" : "",
            has_health ? "Health|" : "");
    json_array_foreach (jobs, i, j)
        cli_row(&table, "%s|%s%s%s|%lld|%s|%s%s%s", json_text(j, "ID"),
                all ? json_text(j, "Namespace") : "", all ? "|" : "",
                job_type_text(cli, j), (long long)json_int(j, "Priority"),
                job_status_text(j), json_text(json_member(j, "Health"), "State"),
                has_health ? "|" : "", cli_timestamp(cli, json_int(j, "SubmitTime")));
    cli_table_print(&table, "");
}

static int job_compare_by_id(const void *left, const void *right)
{
    const json_t *x = *(json_t *const *)left, *y = *(json_t *const *)right;
    int r = strcmp(json_text(x, "ID"), json_text(y, "ID"));

    return r ? r : strcmp(json_text(x, "Namespace"), json_text(y, "Namespace"));
}

/* Sorts a list of jobs from several namespaces by job ID. The servers return the list
 * sorted by namespace. */
static void sort_jobs(struct cli *cli, json_t *jobs)
{
    size_t n = json_array_size(jobs);
    json_t **v = NM_GET_N(cli->arena, n + 1, json_t *);

    for (size_t i = 0; i < n; i++)
        v[i] = json_incref(json_array_get(jobs, i));
    qsort(v, n, sizeof(json_t *), job_compare_by_id);
    for (size_t i = 0; i < n; i++)
        json_array_set_new(jobs, i, v[i]);
}

static int list_jobs(struct cli *cli)
{
    json_t *jobs = NULL;
    int r = 0;

    /* Only a terminal gets the column Health, because scripts count the columns. */
    if (cli_get(cli, &jobs, "/v1/jobs%s", isatty(STDOUT_FILENO) ? "?health=true" : "") <
        0)
        return cli_fail("Error querying jobs: %s", cli->err.what);
    sort_jobs(cli, jobs);
    /* "job list" is an alias that Nomad does not have. With -json or -t it prints the
     * API's list unchanged. */
    if (cli->alias && !strcmp(cli->alias->path, "job list")
            ? cli_print_formatted(cli, jobs, &r)
            : json_array_size(jobs) && cli_print_job_json(cli, jobs, &r)) {
        json_decref(jobs);
        return r;
    }
    if (json_array_size(jobs))
        cli_print_jobs(cli, jobs);
    else
        puts("No running jobs");
    cli_hint_unhealthy_jobs(cli, false);
    cli_web_set_link(cli, "View and manage Nomad jobs", "/ui/jobs");
    json_decref(jobs);
    return r;
}

static const char *list_join(struct cli *cli, const json_t *list)
{
    struct nm_buf buffer = { 0 };
    const char *text;
    json_t *value;
    size_t i;

    json_array_foreach (list, i, value)
        nm_buf_printf(&buffer, "%s%s", i ? "," : "", nm_s(json_string_value(value)));
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

/* Returns the next launch of a periodic job in its own time zone, or "none". */
static const char *job_format_next_launch(struct cli *cli, const json_t *json)
{
    _cleanup_free_ char *encoded = json_dumps(json, JSON_COMPACT);
    struct nm_job *job = NM_NEW(cli->arena, nm_job);
    int64_t now = nm_now_ns();
    char text[40], stamp[48];
    struct nm_zone *zone;
    struct nm_time next;

    if (!encoded || nm_json_decode(&nm_job_schema, job, encoded, strlen(encoded),
                                   NM_JSON_CLIENT, cli->arena, NM_UNREAD) < 0)
        return "unknown";
    if (job->periodic && !jobspec_zone_load(job->periodic->time_zone, cli->arena, &zone))
        return "unknown (this machine lacks the time zone)";
    next = jobspec_periodic_next(job, now);
    if (nm_time_is_zero(next))
        return "none";
    nm_duration_text(nm_time_to_ns(next) - now / NM_SECOND * NM_SECOND, text);
    nm_time_rfc3339(next, stamp);
    return nm_arena_printf(cli->arena, "%s (%s from now)", stamp, text);
}

/* A dispatched job keeps the block `parameterized` of its parent. */
static bool job_is_parameterized(const json_t *job)
{
    return json_member(job, "ParameterizedJob") && !json_bool(job, "Dispatched");
}

static void job_print_head(struct cli *cli, const json_t *job, const json_t *health)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", json_text(job, "ID"));
    cli_row(&table, "Name|%s", json_text(job, "Name"));
    cli_row(&table, "Submit Date|%s", cli_timestamp(cli, json_int(job, "SubmitTime")));
    cli_row(&table, "Type|%s", json_text(job, "Type"));
    cli_row(&table, "Priority|%lld", (long long)json_int(job, "Priority"));
    cli_row(&table, "Datacenters|%s", list_join(cli, json_member(job, "Datacenters")));
    cli_row(&table, "Namespace|%s", json_text(job, "Namespace"));
    cli_row(&table, "Node Pool|%s", json_text(job, "NodePool"));
    cli_row(&table, "Status|%s", job_status_text(job));
    if (health && isatty(STDOUT_FILENO))
        cli_row(&table, "Health|%s", json_text(health, "State"));
    cli_row(&table, "Periodic|%s", json_member(job, "Periodic") ? "true" : "false");
    cli_row(&table, "Parameterized|%s", job_is_parameterized(job) ? "true" : "false");
    if (json_member(job, "Periodic") && !job_is_parameterized(job) &&
        !json_bool(job, "Stop"))
        cli_row(&table, "Next Periodic Launch|%s", job_format_next_launch(cli, job));
    cli_kv_print(&table);
}

static void job_print_summary(struct cli *cli, const json_t *job)
{
    static const char *const cols[] = { "Queued",   "Starting", "Running", "Failed",
                                        "Complete", "Lost",     "Unknown" };
    struct cli_table table = { 0 };
    const json_t *groups;
    json_t *s = NULL;
    const char **names;
    size_t n;

    if (cli_get(cli, &s, "/v1/job/%s/summary", cli_esc(cli, json_text(job, "ID"))) < 0)
        return;
    groups = json_member(s, "Summary");
    cli_sorted_keys(groups, &names, &n, cli->arena);
    cli_heading("Summary");
    cli_row(&table, "Task Group|Queued|Starting|Running|Failed|Complete|Lost|Unknown");
    for (size_t i = 0; i < n; i++) {
        const json_t *g = json_member(groups, names[i]);
        struct nm_buf row = { 0 };
        nm_buf_puts(&row, names[i]);
        for (size_t k = 0; k < NM_COUNT(cols); k++)
            nm_buf_printf(&row, "|%lld", (long long)json_int(g, cols[k]));
        cli_row(&table, "%s", nm_buf_cstr(&row));
        nm_buf_done(&row);
    }
    cli_table_print(&table, "");
    json_decref(s);
}

const json_t *cli_find_failing_eval(const json_t *evals)
{
    const json_t *blocked = NULL, *latest = NULL;
    json_t *e;
    size_t i;

    json_array_foreach (evals, i, e) {
        if (nm_state_is(json_text(e, "Status"), NM_EVAL_BLOCKED) &&
            json_object_size(json_member(e, "FailedTGAllocs")))
            blocked = e;
        if (!latest || json_int(e, "CreateIndex") > json_int(latest, "CreateIndex"))
            latest = e;
    }
    if (blocked)
        return blocked;
    return json_object_size(json_member(latest, "FailedTGAllocs")) ? latest : NULL;
}

/* Prints delayed evaluations, which will reschedule failed allocations. */
static void evals_print_delayed(struct cli *cli, const json_t *allocs)
{
    struct cli_table table = { 0 };
    size_t i, n = 0;
    json_t *a;

    cli_row(&table, "Task Group|Eval ID|Eval Time");
    json_array_foreach (allocs, i, a) {
        const char *eval = json_text(a, "FollowupEvalID"),
                   *when = *eval ? cli_eval_time(cli, eval) : "";
        if (!*when || *json_text(a, "NextAllocation"))
            continue;
        cli_row(&table, "%s|%s|%s", json_text(a, "TaskGroup"), cli_id(cli, eval), when);
        n++;
    }
    if (n) {
        cli_heading("Future Rescheduling Attempts");
        cli_table_print(&table, "");
    } else {
        nm_buf_done(&table.rows);
    }
}

/* Prints how many allocations run in this region as failover for unreachable regions,
 * with the reason from their DesiredDescription. */
static void job_print_failover(struct cli *cli, const json_t *allocs)
{
    json_t *counts = json_object(), *a, *n;
    struct cli_table table = { 0 };
    const char *key;
    size_t i;

    json_array_foreach (allocs, i, a) {
        const char *why = json_text(a, "DesiredDescription");
        const char *status = json_text(a, "ClientStatus");
        bool runs = nm_state_is(status, NM_ALLOC_RUNNING);

        if (!nm_state_is(json_text(a, "DesiredStatus"), NM_DESIRED_RUN) ||
            !(runs || nm_state_is(status, NM_ALLOC_PENDING)) ||
            !strstr(why, "unreachable region"))
            continue;
        key = nm_arena_printf(cli->arena, "%s|%s", json_text(a, "TaskGroup"), why);
        json_object_set_new(counts, key, json_integer(json_int(counts, key) + runs));
    }
    if (json_object_size(counts)) {
        cli_heading("Failover");
        cli_row(&table, "Task Group|Reason|Running");
        json_object_foreach (counts, key, n)
            cli_row(&table, "%s|%lld", key, (long long)json_integer_value(n));
        cli_table_print(&table, "");
    }
    json_decref(counts);
}

/* Returns the message of the event that says what a task waits for now, or NULL. */
static const char *task_find_wait(struct cli *cli, const json_t *task,
                                  const json_t *deployment)
{
    const json_t *events = json_member(task, "Events");
    const char *status = json_text(deployment, "Status"), *id;
    size_t count = json_array_size(events);
    const json_t *last = count ? json_array_get(events, count - 1) : NULL;

    if (nm_state_is(json_text(task, "State"), NM_TASK_PENDING) &&
        nm_has_prefix(json_text(last, "Type"), "Waiting for "))
        return json_text(last, "DisplayMessage");
    if (!nm_state_is(status, NM_DEPLOYMENT_PAUSED) &&
        !nm_state_is(status, NM_DEPLOYMENT_FAILED))
        return NULL;
    /* An event about an earlier deployment is out of date. */
    id = nm_arena_printf(cli->arena, "%.8s", json_text(deployment, "ID"));
    while (count-- > 0) {
        const json_t *event = json_array_get(events, count);

        if (nm_streq(json_text(event, "Type"), "Rollout Waiting") &&
            nm_find_text(json_text(event, "DisplayMessage"), id))
            return json_text(event, "DisplayMessage");
    }
    return NULL;
}

/* Prints why allocations do not start, or do not get changed data; each reason once. */
static void job_print_waits(struct cli *cli, const json_t *allocs,
                            const json_t *deployment)
{
    _cleanup_(nm_map_freep) struct nm_map *printed = nm_map_new();
    struct cli_table table = { 0 };
    json_t *alloc, *task;
    const char *name;
    size_t i;

    json_array_foreach (allocs, i, alloc) {
        const char *status = json_text(alloc, "ClientStatus");

        if (!nm_state_is(json_text(alloc, "DesiredStatus"), NM_DESIRED_RUN) ||
            (!nm_state_is(status, NM_ALLOC_PENDING) &&
             !nm_state_is(status, NM_ALLOC_RUNNING)))
            continue;
        json_object_foreach (json_member(alloc, "TaskStates"), name, task) {
            const char *reason = task_find_wait(cli, task, deployment);

            if (!reason || nm_map_put(printed, reason, printed))
                continue;
            if (nm_map_count(printed) == 1) {
                cli_heading("Waiting");
                cli_row(&table, "Task Group|Reason");
            }
            cli_row(&table, "%s|%s", json_text(alloc, "TaskGroup"), reason);
        }
    }
    if (nm_map_count(printed))
        cli_table_print(&table, "");
}

/* Prints the commands that the tasks define for job action. */
static void job_print_actions(const json_t *job)
{
    struct cli_table table = { 0 };
    size_t i, k, n, found = 0;
    json_t *g, *task, *a;

    cli_row(&table, "Action Name|Task Group|Task");
    json_array_foreach (json_member(job, "TaskGroups"), i, g)
        json_array_foreach (json_member(g, "Tasks"), k, task)
            json_array_foreach (json_member(task, "Actions"), n, a) {
                if (!found++)
                    cli_heading("Actions");
                cli_row(&table, "%s|%s|%s", json_text(a, "Name"), json_text(g, "Name"),
                        json_text(task, "Name"));
            }
    if (found)
        cli_table_print(&table, "");
    else
        nm_buf_done(&table.rows);
}

static int job_print(struct cli *cli, const json_t *job, const json_t *health)
{
    const char *id = cli_esc(cli, json_text(job, "ID")),
               *all = cli_flag(cli, "all-allocs") ? "true" : "false";
    json_t *evals = NULL, *allocs = NULL, *deployment = NULL;
    const json_t *failing;

    if (cli_get_newest(cli, &allocs, "/v1/job/%s/allocations?all=%s", id, all) < 0)
        return cli_fail("Error querying job allocations: %s", cli->err.what);
    if (cli_get_newest(cli, &evals, "/v1/job/%s/evaluations", id) < 0) {
        json_decref(allocs);
        return cli_fail("Error querying job evaluations: %s", cli->err.what);
    }
    if (cli_get(cli, &deployment, "/v1/job/%s/deployment", id) < 0) {
        json_decref(allocs);
        json_decref(evals);
        return cli_fail("Error querying latest job deployment: %s", cli->err.what);
    }
    job_print_summary(cli, job);
    cli_print_job_order(cli, job);
    cli_print_job_ingress(cli, job);
    if (cli_flag(cli, "evals") || cli_flag(cli, "verbose")) {
        cli_heading("Evaluations");
        cli_print_evals(cli, evals);
    }
    failing = cli_find_failing_eval(evals);
    if (failing) {
        cli_heading("Placement Failure");
        cli_print_failures(failing, "", "", false);
    }
    evals_print_delayed(cli, allocs);
    if (json_is_object(deployment)) {
        cli_heading("Latest Deployment");
        cli_print_deployment(cli, deployment, false);
    }
    job_print_waits(cli, allocs, deployment);
    job_print_failover(cli, allocs);
    job_print_actions(job);
    cli_heading("Allocations");
    cli_print_allocs(cli, allocs, cli_flag(cli, "verbose"));
    cli_hint_job(cli, job, health, allocs, failing);
    cli_hint_dead(cli, job, deployment);
    cli_hint_promotion(cli, deployment, false);
    json_decref(allocs);
    json_decref(evals);
    json_decref(deployment);
    return 0;
}

static void job_print_parameters(struct cli *cli, const json_t *p)
{
    struct cli_table table = { 0 };

    cli_heading("Parameterized Job");
    cli_row(&table, "Payload|%s",
            *json_text(p, "Payload") ? json_text(p, "Payload") : "optional");
    cli_row(&table, "Required Metadata|%s",
            list_join(cli, json_member(p, "MetaRequired")));
    cli_row(&table, "Optional Metadata|%s",
            list_join(cli, json_member(p, "MetaOptional")));
    cli_kv_print(&table);
}

static void job_print_children(struct cli *cli, const json_t *job)
{
    json_t *s = NULL, *list = NULL, *j;
    const json_t *kids;
    struct cli_table table = { 0 };
    const char *prefix = nm_arena_printf(cli->arena, "%s/", json_text(job, "ID"));
    size_t i;

    if (cli_get(cli, &s, "/v1/job/%s/summary", cli_esc(cli, json_text(job, "ID"))) < 0)
        return;
    kids = json_member(s, "Children");
    if (job_is_parameterized(job))
        job_print_parameters(cli, json_member(job, "ParameterizedJob"));
    cli_heading(json_member(job, "Periodic") ? "Children Job Summary"
                                             : "Parameterized Job Summary");
    cli_row(&table, "Pending|Running|Dead");
    cli_row(&table, "%lld|%lld|%lld", (long long)json_int(kids, "Pending"),
            (long long)json_int(kids, "Running"), (long long)json_int(kids, "Dead"));
    cli_table_print(&table, "");
    json_decref(s);
    cli_print_job_order(cli, job);
    if (cli_get(cli, &list, "/v1/jobs?prefix=%s", cli_esc(cli, prefix)) < 0) {
        cli_warn("\nThe child jobs cannot be listed: %s", cli->err.what);
        return;
    }
    if (json_array_size(list)) {
        cli_heading(json_member(job, "Periodic") ? "Previously Launched Jobs"
                                                 : "Dispatched Jobs");
        cli_row(&table, "ID|Status");
        json_array_foreach (list, i, j)
            cli_row(&table, "%s|%s", json_text(j, "ID"), json_text(j, "Status"));
        cli_table_print(&table, "");
    } else {
        puts(json_member(job, "Periodic")
                 ? "\nNo instances of periodic job found"
                 : "\nNo dispatched instances of parameterized job found");
    }
    json_decref(list);
}

int cli_job_status(struct cli *cli)
{
    const char *id, *ns;
    json_t *job = NULL, *one, *health;
    bool formatted;
    int r = 0;

    if (cli->args_n > 1) {
        cli_fail_lines(cli->cmd->args_text);
        return cli_fail("For additional help try 'nomad status -help'");
    }
    if (!cli->args_n)
        return list_jobs(cli);
    r = cli_find_job(cli, cli->args[0], &id, &ns);
    if (r)
        return r;
    cli->ns = ns;
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error querying job: %s", cli->err.what);
    one = json_pack("[O]", job);
    formatted = cli_print_job_json(cli, one, &r);
    json_decref(one);
    if (formatted) {
        json_decref(job);
        return r;
    }
    cli_web_set_link(cli, "View job details and metrics", cli_web_job_path(cli, id, ns));
    health = cli_get_health(cli, id);
    job_print_head(cli, job, health);
    if (!cli_flag(cli, "short")) {
        if (json_member(job, "Periodic") || job_is_parameterized(job))
            job_print_children(cli, job);
        else
            r = job_print(cli, job, health);
    }
    cli_hint_job_health(cli, job, health, !cli_flag(cli, "short"));
    json_decref(health);
    json_decref(job);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the health of jobs, which the servers compute. Scripts parse the tables of
 * Nomad's commands, so the health is a hint on stderr. Agents of other versions have no
 * health; these functions then print nothing. */
#include "base/clock.h"
#include "cli/cli_internal.h"
#include "jobspec/jobspec.h"
#include "model/model.h"
#include "model/service_fault.h"

#define HINTED_JOBS_MAX 20
/* The leader's verdict follows a change within this time. */
#define ASKED_GROUPS_MAX 32 /* for the answer of a check */
#define VERDICT_WAIT_NS (2 * NM_SECOND)
/* A busy leader can need this time for the first verdict about a version. */
#define SLOW_VERDICT_WAIT_NS (10 * NM_SECOND)
/* A check with the usual interval of ten seconds has a result within this time. */
#define CHECKS_WAIT_NS (15 * NM_SECOND)

/* Reports a failed query, because silence would mean that all jobs are healthy. */
static void health_hint_failure(struct cli *cli)
{
    if (cli->status != 404 && cli_hints_enabled())
        fprintf(stderr, "\n==> The health of jobs is unknown: %s\n", cli->err.what);
}

static int health_read(struct cli *cli, const char *job_id, json_t **ret)
{
    json_t *list = NULL;
    int r = cli_get(cli, &list, "/v1/jobs/health?job=%s", cli_esc(cli, job_id));

    *ret = json_incref(json_array_get(list, 0));
    json_decref(list);
    return r;
}

json_t *cli_get_health(struct cli *cli, const char *job_id)
{
    json_t *health;

    if (health_read(cli, job_id, &health) < 0)
        health_hint_failure(cli);
    return health;
}

static const char *health_format(struct cli *cli, const json_t *health)
{
    const char *reason = json_text(health, "Reason"), *where = "";

    if (nm_streq(nm_s(cli->ns), "*") &&
        !nm_streq(json_text(health, "Namespace"), "default"))
        where = nm_arena_printf(cli->arena, " in namespace \"%s\"",
                                json_text(health, "Namespace"));
    return nm_arena_printf(cli->arena, "Job \"%s\"%s is %s%s%s",
                           json_text(health, "JobID"), where, json_text(health, "State"),
                           *reason ? ": " : "", reason);
}

void cli_hint_health(struct cli *cli, const json_t *health)
{
    if (!health || nm_streq(json_text(health, "State"), "stopped") ||
        !cli_hints_enabled() ||
        nm_streq(nm_s(cli->last_health), health_format(cli, health)))
        return;
    cli->last_health = health_format(cli, health);
    fflush(stdout);
    fprintf(stderr, "\n==> %s\n", cli->last_health);
}

/* Prints the health in one region. `health` is NULL if that region has no verdict. */
static void health_hint_region(const json_t *job, const char *region,
                               const json_t *health)
{
    const char *reason = json_text(health, "Reason");

    fprintf(stderr, "==> Job \"%s\" in region \"%s\" is %s%s%s\n", json_text(job, "ID"),
            region, health ? json_text(health, "State") : "missing, or has no health yet",
            *reason ? ": " : "", reason);
}

void cli_hint_job_health(struct cli *cli, const json_t *job, const json_t *health,
                         bool with_other_regions)
{
    json_t *regions = json_member(json_member(job, "Multiregion"), "Regions"), *region;
    const char *selected = cli->region, *own = json_text(job, "Region");
    size_t i;

    if (!health || !json_array_size(regions) || !cli_hints_enabled()) {
        cli_hint_health(cli, health);
        return;
    }
    fflush(stdout);
    fputc('\n', stderr);
    health_hint_region(job, own, health);
    json_array_foreach (regions, i, region) {
        json_auto_t *other = NULL;

        cli->region = json_text(region, "Name");
        if (!with_other_regions || nm_streq(cli->region, own))
            continue;
        if (health_read(cli, json_text(job, "ID"), &other) == 0)
            health_hint_region(job, cli->region, other);
        else
            fprintf(stderr, "==> The health in region \"%s\" is unknown: %s\n",
                    cli->region, cli->err.what);
    }
    cli->region = selected;
}

static int health_read_page(struct cli *cli, const char *filter, const char *kind,
                            json_t **ret)
{
    return cli_get(cli, ret, "/v1/jobs/health?per_page=%d&filter=%s", HINTED_JOBS_MAX,
                   cli_esc(cli, nm_arena_printf(cli->arena, "%s and %s", filter, kind)));
}

/* Reads a page of the current jobs that match the filter. If they do not fit, the jobs
 * without a parent come first, because one parent can have any number of children. */
static int health_read_hinted(struct cli *cli, const char *filter, json_t **ret,
                              bool *ret_has_more)
{
    json_t *first = NULL, *health;
    int r = health_read_page(cli, filter, CLI_HEALTH_IS_CURRENT, ret);
    size_t i;

    *ret_has_more = r == 0 && *cli->next_token;
    if (!*ret_has_more)
        return r;
    first = nm_take(ret);
    r = health_read_page(cli, filter, "ParentID == \"\"", ret);
    json_array_foreach (first, i, health)
        if (r == 0 && *json_text(health, "ParentID") &&
            json_array_size(*ret) < HINTED_JOBS_MAX)
            json_array_append(*ret, health);
    json_decref(first);
    return r;
}

void cli_hint_unhealthy_jobs(struct cli *cli, bool only_with_services)
{
    static const char *const states[] = { "down", "degraded", "progressing" };
    const char *gap = "\n";

    fflush(stdout);
    for (size_t i = 0; i < NM_COUNT(states) && cli_hints_enabled(); i++) {
        const char *filter =
            nm_arena_printf(cli->arena, "State == %s%s", states[i],
                            only_with_services ? " and HasServices == true" : "");
        json_t *list = NULL, *health;
        bool has_more;
        size_t k;

        if (health_read_hinted(cli, filter, &list, &has_more) < 0) {
            health_hint_failure(cli);
            return;
        }
        json_array_foreach (list, k, health) {
            fputs(gap, stderr);
            fprintf(stderr, "==> %s\n", health_format(cli, health));
            gap = "";
        }
        if (has_more)
            fprintf(stderr, "==> More jobs are %s\n", states[i]);
        json_decref(list);
    }
}

/* Returns true if the job has a fault, or a check of a new task fails. */
static bool health_has_problem(const json_t *health)
{
    return nm_streq(json_text(health, "State"), "down") ||
           nm_streq(json_text(health, "State"), "degraded") ||
           nm_has_prefix(json_text(health, "Reason"), "Check ");
}

/* Prints one failing check of each group, once. The health of a job has only one reason,
 * which can be the fault of another group. Returns true if it has printed. */
static bool deployment_hint_checks(struct cli *cli, const json_t *deployment,
                                   const char *reason, struct nm_map *reported)
{
    _cleanup_(nm_map_freep) struct nm_map *asked = nm_map_new();
    json_t *allocs = NULL, *alloc;
    bool has_printed = false;
    size_t i;

    if (json_object_size(json_member(deployment, "TaskGroups")) < 2 ||
        cli_get(cli, &allocs, "/v1/deployment/allocations/%s",
                json_text(deployment, "ID")) < 0)
        return false;
    json_array_foreach (allocs, i, alloc) {
        const char *group = json_text(alloc, "TaskGroup"), *check;
        _cleanup_free_ char *key = nm_asprintf("check of %s", group);

        if (!nm_state_is(json_text(alloc, "ClientStatus"), NM_ALLOC_RUNNING) ||
            json_is_boolean(
                json_member(json_member(alloc, "DeploymentStatus"), "Healthy")) ||
            nm_map_get(reported, key) || nm_map_put(asked, group, cli))
            continue;
        check = cli_read_failing_check(cli, json_text(alloc, "ID"));
        if (!check || nm_streq(check, reason))
            continue;
        nm_map_put(reported, nm_arena_str(cli->arena, key), cli);
        fprintf(stderr, "    %s\n", check);
        has_printed = true;
    }
    json_decref(allocs);
    return has_printed;
}

bool cli_hint_deployment_health(struct cli *cli, const json_t *deployment,
                                struct nm_map *reported)
{
    const char *status = json_text(deployment, "Status"), *reason;
    bool is_running = nm_state_is(status, NM_DEPLOYMENT_RUNNING), is_new;
    json_t *health;

    if (!cli_hints_enabled() ||
        !(is_running || nm_state_is(status, NM_DEPLOYMENT_PAUSED)) ||
        health_read(cli, json_text(deployment, "JobID"), &health) < 0)
        return false;
    reason = json_text(health, "Reason");
    /* At the start of a pause, the health can still say that the deployment runs. */
    is_new = (is_running || health_has_problem(health)) && *reason &&
             !nm_streq(reason, json_text(deployment, "StatusDescription")) &&
             json_int(health, "JobModifyIndex") >=
                 json_int(deployment, "JobSpecModifyIndex") &&
             !nm_map_put(reported, health_format(cli, health), cli);

    if (is_new)
        cli_hint_health(cli, health);
    if (health_has_problem(health))
        is_new |= deployment_hint_checks(cli, deployment, reason, reported);
    json_decref(health);
    return is_new;
}

/* Returns true if a group, task or service has a check that can fail after a successful
 * update. With `ignores_all`, this applies to each check. */
static bool block_has_ignored_check(const json_t *block, bool ignores_all)
{
    static const char *const lists[] = { "Tasks", "Services" };
    json_t *part;
    size_t k;

    for (size_t i = 0; i < NM_COUNT(lists); i++)
        json_array_foreach (json_member(block, lists[i]), k, part)
            if (block_has_ignored_check(part, ignores_all))
                return true;
    json_array_foreach (json_member(block, "Checks"), k, part)
        if (ignores_all || nm_streq(json_text(part, "OnUpdate"), "ignore"))
            return true;
    return false;
}

/* Returns true if the job has allocations, and checks for which no deployment waits. */
static bool job_runs_ignored_check(const json_t *job)
{
    bool has_failover =
        json_is_object(json_member(json_member(job, "Multiregion"), "Failover"));
    json_t *group;
    size_t i;

    if (!nm_state_is(json_text(job, "Status"), NM_JOB_RUNNING) ||
        json_is_object(json_member(job, "Periodic")))
        return false;
    json_array_foreach (json_member(job, "TaskGroups"), i, group) {
        const json_t *update = json_member(group, "Update");
        bool ignores_all = !json_int(update, "MaxParallel") ||
                           !nm_streq(json_text(update, "HealthCheck"), "checks");

        if ((json_int(group, "Count") || has_failover) &&
            block_has_ignored_check(group, ignores_all))
            return true;
    }
    return false;
}

/* Returns the text about a failing check of the allocation, or NULL. If `reason` is not
 * NULL, it must name the service of the check. */
static const char *alloc_read_failing_check(struct cli *cli, const char *alloc_id,
                                            const char *reason)
{
    json_t *all = NULL, *check;
    const char *id, *text = NULL;

    if (cli_get_for_hint(cli, &all,
                         nm_arena_printf(cli->arena, "/v1/client/allocation/%s/checks",
                                         cli_esc(cli, alloc_id))) < 0)
        return NULL;
    json_object_foreach (all, id, check)
        if (!text && !strcmp(json_text(check, "Status"), "failure") &&
            (!reason ||
             nm_find_text(reason, nm_arena_printf(cli->arena, "\"%s\"",
                                                  json_text(check, "Service")))))
            text = jobspec_check_failure_text(
                cli->arena, json_text(check, "Check"), json_text(check, "Service"),
                json_int(check, "StatusCode"), json_text(check, "Output"));
    json_decref(all);
    return text;
}

const char *cli_read_failing_check(struct cli *cli, const char *alloc_id)
{
    return alloc_read_failing_check(cli, alloc_id, NULL);
}

/* Prints a failing check of the service that the reason names, because the servers lack
 * the answers of checks with on_update = "ignore". Each catalog has only its own
 * instances, so the function asks one allocation of each group. `last` is the result of
 * the previous call, or NULL; the same text is not printed again. */
static const char *health_hint_check(struct cli *cli, const json_t *health,
                                     const char *last)
{
    _cleanup_(nm_map_freep) struct nm_map *asked = nm_map_new();
    const char *reason = json_text(health, "Reason"), *check = NULL;
    json_auto_t *allocs = NULL;
    json_t *alloc;
    size_t i;

    if (!nm_has_prefix(reason, "No instance of service ") ||
        cli_get(cli, &allocs, "/v1/job/%s/allocations",
                cli_esc(cli, json_text(health, "JobID"))) < 0)
        return last;
    json_array_foreach (allocs, i, alloc)
        if (!check && nm_map_count(asked) < ASKED_GROUPS_MAX &&
            nm_state_is(json_text(alloc, "ClientStatus"), NM_ALLOC_RUNNING) &&
            nm_state_is(json_text(alloc, "DesiredStatus"), NM_DESIRED_RUN) &&
            !nm_map_put(asked, json_text(alloc, "TaskGroup"), cli))
            check = alloc_read_failing_check(cli, json_text(alloc, "ID"), reason);
    if (check && !nm_streq(check, last))
        fprintf(stderr, "    %s\n", check);
    return check ? check : last;
}

static bool health_is_starting(const json_t *health)
{
    return nm_streq(json_text(health, "State"), "progressing") ||
           strstr(json_text(health, "Reason"), NM_HEALTH_AFTER_FAULT);
}

/* Prints the health of the job's version until it is decided, for up to `wait_ns`. */
static void health_follow(struct cli *cli, const json_t *job, int64_t wait_ns)
{
    const char *id = cli_esc(cli, json_text(job, "ID"));
    int64_t start_ns = nm_mono_ns(), waited_ns;
    unsigned long long index = 0;
    bool awaits_checks = job_runs_ignored_check(job);
    bool is_decided = false, is_notable = cli->last_health != NULL;
    const char *check = NULL;

    do {
        json_t *list = NULL, *health;
        bool is_early; /* The nodes can still report the checks of the last version. */

        if (cli_get(cli, &list, "/v1/jobs/health?job=%s&index=%llu&wait=1s", id, index) <
            0) {
            health_hint_failure(cli);
            return;
        }
        index = NM_MAX(cli->index, 1u);
        waited_ns = nm_mono_ns() - start_ns;
        health = json_array_get(list, 0);
        is_early = awaits_checks && waited_ns < VERDICT_WAIT_NS &&
                   json_int(job, "SubmitTime") > nm_now_ns() - VERDICT_WAIT_NS;
        if (!is_early &&
            json_int(health, "JobModifyIndex") >= json_int(job, "JobModifyIndex")) {
            is_decided = !awaits_checks || !health_is_starting(health);
            is_notable |= health_has_problem(health) ||
                          (!is_decided && waited_ns >= VERDICT_WAIT_NS);
            if (is_notable) {
                cli_hint_health(cli, health);
                check = health_hint_check(cli, health, check);
            }
        }
        json_decref(list);
    } while (!is_decided && waited_ns < wait_ns);
}

bool cli_job_has_ingress(const json_t *job)
{
    json_t *group, *service;
    size_t i, k;

    json_array_foreach (json_member(job, "TaskGroups"), i, group)
        json_array_foreach (json_member(group, "Services"), k, service) {
            if (json_array_size(json_member(service, "Ingress")))
                return true;
        }
    return false;
}

/* Returns true if a successful monitor does not show that the job works. A system job can
 * have no nodes, a group of a service can have no deployment, and no deployment waits for
 * routes. */
static bool job_needs_verdict(const json_t *job)
{
    json_t *group;
    size_t i;

    if (!nm_streq(json_text(job, "Type"), "service"))
        return nm_has_prefix(json_text(job, "Type"), "sys");
    json_array_foreach (json_member(job, "TaskGroups"), i, group)
        if (!json_int(json_member(group, "Update"), "MaxParallel"))
            return true;
    return cli_job_has_ingress(job);
}

/* Prints the health after a successful change, if it has a problem or replaces an earlier
 * hint. The stored verdict can be older than the success, so a problem must last. */
static void health_confirm(struct cli *cli, const json_t *job)
{
    const char *id = cli_esc(cli, json_text(job, "ID"));
    bool needs_verdict = job_needs_verdict(job), is_current, is_open;
    int64_t start_ns = nm_mono_ns();
    unsigned long long index = 0;
    json_t *list = NULL, *health;

    do {
        json_decref(nm_take(&list));
        if (cli_get(cli, &list, "/v1/jobs/health?job=%s&index=%llu&wait=1s", id, index) <
            0) {
            health_hint_failure(cli);
            return;
        }
        index = NM_MAX(cli->index, 1u);
        health = json_array_get(list, 0);
        is_current =
            json_int(health, "JobModifyIndex") >= json_int(job, "JobModifyIndex");
        if (is_current)
            is_open = health_has_problem(health) ||
                      (health_is_starting(health) && (needs_verdict || cli->last_health));
        else
            is_open = needs_verdict || health_has_problem(health);
    } while (is_open && nm_mono_ns() - start_ns <
                            (is_current ? VERDICT_WAIT_NS : SLOW_VERDICT_WAIT_NS));
    if (is_current && (health_has_problem(health) || cli->last_health)) {
        cli_hint_health(cli, health);
        health_hint_check(cli, health, NULL);
    }
    json_decref(list);
}

bool cli_warn_failed_job(struct cli *cli, const char *job_id)
{
    int64_t deadline_ns = nm_mono_ns() + SLOW_VERDICT_WAIT_NS;
    unsigned long long index = 0;

    while (nm_mono_ns() < deadline_ns) {
        json_auto_t *list = NULL;
        const json_t *health;

        if (cli_get(cli, &list, "/v1/jobs/health?job=%s&index=%llu&wait=1s",
                    cli_esc(cli, job_id), index) < 0) {
            health_hint_failure(cli);
            return false;
        }
        index = NM_MAX(cli->index, 1u);
        health = json_array_get(list, 0);
        if (!json_bool(health, "Ended"))
            continue;
        if (health_has_problem(health))
            cli_warn("%s", health_format(cli, health));
        return health_has_problem(health);
    }
    return false;
}

void cli_hint_submitted_health(struct cli *cli, const char *job_id, bool has_failed)
{
    json_t *job = NULL;

    if (!cli_hints_enabled() ||
        cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, job_id)) < 0)
        return;
    fflush(stdout);
    if (has_failed)
        health_follow(cli, job, VERDICT_WAIT_NS);
    else if (job_runs_ignored_check(job)) /* The checks can still lack a result. */
        health_follow(cli, job, CHECKS_WAIT_NS);
    else
        health_confirm(cli, job);
    json_decref(job);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the health of jobs, which the servers compute. Scripts parse the tables of
 * Nomad's commands, so the health is a hint on stderr. Agents of other versions have no
 * health; these functions then print nothing. */
#include "cli/cli_internal.h"

#define HINTED_JOBS_MAX 20

/* Reports a failed query, because silence would mean that all jobs are healthy. */
static void health_hint_failure(struct cli *cli)
{
    if (cli->status != 404 && cli_hints_enabled(cli))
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
        !cli_hints_enabled(cli))
        return;
    fflush(stdout);
    fprintf(stderr, "\n==> %s\n", health_format(cli, health));
}

void cli_hint_unhealthy_jobs(struct cli *cli, bool only_with_services)
{
    static const char *const states[] = { "down", "degraded", "progressing" };
    const char *gap = "\n";

    fflush(stdout);
    for (size_t i = 0; i < NM_COUNT(states) && cli_hints_enabled(cli); i++) {
        const char *filter = nm_arena_printf(
            cli->arena, "State == %s and " CLI_HEALTH_IS_CURRENT "%s", states[i],
            only_with_services ? " and HasServices == true" : "");
        json_t *list = NULL, *health;
        size_t k;

        if (cli_get(cli, &list, "/v1/jobs/health?per_page=%d&filter=%s", HINTED_JOBS_MAX,
                    cli_esc(cli, filter)) < 0) {
            health_hint_failure(cli);
            return;
        }
        json_array_foreach (list, k, health) {
            fprintf(stderr, "%s==> %s\n", gap, health_format(cli, health));
            gap = "";
        }
        if (*cli->next_token)
            fprintf(stderr, "==> More jobs are %s\n", states[i]);
        json_decref(list);
    }
}

bool cli_hint_deployment_health(struct cli *cli, const json_t *deployment,
                                struct nm_map *reported)
{
    json_t *health;
    const char *reason;
    bool is_new;

    if (!cli_hints_enabled(cli) ||
        health_read(cli, json_text(deployment, "JobID"), &health) < 0)
        return false;
    reason = json_text(health, "Reason");
    is_new = *reason && !nm_streq(reason, json_text(deployment, "StatusDescription")) &&
             json_int(health, "JobModifyIndex") >=
                 json_int(deployment, "JobSpecModifyIndex") &&
             !nm_map_put(reported, health_format(cli, health), cli);

    if (is_new)
        cli_hint_health(cli, health);
    json_decref(health);
    return is_new;
}

void cli_hint_submitted_health(struct cli *cli, const char *job_id, bool waits)
{
    json_t *job = NULL, *list = NULL, *health;
    int64_t version;

    if (!cli_hints_enabled(cli) ||
        cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, job_id)) < 0)
        return;
    version = json_int(job, "JobModifyIndex");
    health = cli_get_health(cli, job_id);
    if (waits && json_int(health, "JobModifyIndex") < version &&
        cli_get(cli, &list, "/v1/jobs/health?job=%s&index=%llu&wait=2s",
                cli_esc(cli, job_id), (unsigned long long)cli->index) == 0) {
        json_decref(health);
        health = json_incref(json_array_get(list, 0));
    }
    if (json_int(health, "JobModifyIndex") >= version &&
        (nm_streq(json_text(health, "State"), "down") ||
         nm_streq(json_text(health, "State"), "degraded") ||
         nm_has_prefix(json_text(health, "Reason"), "Check "))) /* in its grace period */
        cli_hint_health(cli, health);
    json_decref(health);
    json_decref(list);
    json_decref(job);
}

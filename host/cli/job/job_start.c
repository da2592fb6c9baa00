/* SPDX-License-Identifier: Apache-2.0 */
/* Commands job start, job eval, job periodic force and job promote. */
#include "cli/cli_internal.h"

int cli_monitor_answer(struct cli *cli, json_t *answer, const char *said)
{
    const char *eval = nm_arena_str(cli->arena, json_text(answer, "EvalID"));

    json_decref(answer);
    if (!*eval)
        return 0;
    if (cli_flag(cli, "detach")) {
        if (said)
            printf("%s\n", said);
        printf("Evaluation ID: %s\n", eval);
        return 0;
    }
    return cli_monitor_eval(cli, eval);
}

/* Prints a hint and returns true if the job is stopped. Reads the scale status, which
 * needs fewer rights than the job. */
static bool job_hint_stopped(struct cli *cli, const char *job_id)
{
    json_t *status = NULL;
    bool is_stopped =
        cli_hints_enabled() &&
        cli_get(cli, &status, "/v1/job/%s/scale", cli_esc(cli, job_id)) == 0 &&
        json_bool(status, "JobStopped");

    fflush(stdout);
    if (is_stopped)
        fprintf(stderr,
                "\n==> This version of job \"%s\" is stopped, so it runs no tasks. To "
                "start it: nomad job start %s-namespace %s %s\n",
                job_id, cli_format_target(cli, NULL),
                cli_shell_quote(cli, json_text(status, "Namespace")),
                cli_format_argument(cli, job_id));
    json_decref(status);
    return is_stopped;
}

int cli_monitor_version(struct cli *cli, const char *job_id, json_t *answer,
                        const char *said)
{
    bool is_monitored = *json_text(answer, "EvalID") && !cli_flag(cli, "detach");
    int code = cli_monitor_answer(cli, answer, said);

    if (!job_hint_stopped(cli, job_id) && is_monitored)
        cli_hint_submitted_health(cli, job_id, code != 0);
    return code;
}

int cli_job_eval(struct cli *cli)
{
    const char *id;
    json_t *body, *answer = NULL;
    int r = cli_find_job_to_change(cli, "", &id);

    if (r)
        return r;
    body = json_pack("{s:s, s:{s:b}}", "JobID", id, "EvalOptions", "ForceReschedule",
                     cli_flag(cli, "force-reschedule"));
    r = cli_put(cli, body, &answer, "/v1/job/%s/evaluate", cli_esc(cli, id));
    json_decref(body);
    if (r < 0)
        return cli_fail("Error evaluating job: %s", cli->err.what);
    if (cli_flag(cli, "detach")) {
        printf("Created eval ID: \"%s\" \n", cli_id(cli, json_text(answer, "EvalID")));
        json_decref(answer);
    } else {
        r = cli_monitor_answer(cli, answer, NULL);
    }
    if (!cli_flag(cli, "force-reschedule"))
        cli_hint_still_dead(cli, id);
    return r;
}

int cli_job_periodic_force(struct cli *cli)
{
    const char *id;
    json_t *answer = NULL;
    int r = cli_find_job_to_change(cli, "periodic ", &id);

    if (r)
        return r;
    if (cli_put(cli, NULL, &answer, "/v1/job/%s/periodic/force", cli_esc(cli, id)) < 0)
        return cli_fail("Error forcing periodic job \"%s\": %s", id, cli->err.what);
    return cli_monitor_answer(cli, answer, "Force periodic successful");
}

int cli_job_promote(struct cli *cli)
{
    const char *id;
    json_t *latest = NULL;
    int r = cli_find_job_to_change(cli, "", &id);

    if (r)
        return r;
    if (cli_get(cli, &latest, "/v1/job/%s/deployment", cli_esc(cli, id)) < 0)
        return cli_fail("Error retrieving deployment: %s", cli->err.what);
    if (*json_text(latest, "ID"))
        r = cli_promote_deployment(cli, latest);
    else
        r = cli_fail("Job \"%s\" has no deployment to promote", id);
    json_decref(latest);
    return r;
}

int cli_job_start(struct cli *cli)
{
    const char *id;
    json_t *job = NULL, *body, *answer = NULL, *source = NULL;
    int r = cli_find_job_to_change(cli, "", &id);

    if (r)
        return r;
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error retrieving job %s: %s", id, cli->err.what);
    if (!json_bool(job, "Stop")) {
        json_decref(job);
        return cli_fail("Job \"%s\" has not been stopped", id);
    }
    json_object_set_new(job, "Stop", json_false());
    if (cli_get(cli, &source, "/v1/job/%s/submission?version=%lld", cli_esc(cli, id),
                (long long)json_int(job, "Version")) < 0 &&
        cli->status != 404) {
        json_decref(job);
        return cli_fail("Error retrieving the source of job %s: %s", id, cli->err.what);
    }
    /* Another user can have changed the job meanwhile. */
    body = json_pack("{s:b, s:I, s:O}", "EnforceIndex", true, "JobModifyIndex",
                     (json_int_t)json_int(job, "JobModifyIndex"), "Job", job);
    json_decref(job);
    if (source)
        json_object_set_new(body, "Submission", source);
    r = cli_put(cli, body, &answer, "/v1/jobs");
    json_decref(body);
    if (r < 0)
        return cli_fail("Error starting job: %s", cli->err.what);
    if (cli_hints_enabled()) /* Nomad omits them. */
        cli_print_job_warnings(stderr, NM_LINES_QUOTE, json_text(answer, "Warnings"));
    return cli_monitor_version(cli, id, answer, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Monitors an evaluation until it completes, and then its deployment.
 *
 * Each change is one line. Headers begin with "==> ", details with four spaces, both with
 * the time. Exit codes: 0 placed, 2 finished with placement failures, 1 failed. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"

/* Nodes check a new configuration within this time, unless they wait for a download. */
#define REPLACEMENT_WAIT_NS (10 * NM_SECOND)

struct seen_allocs {
    struct nm_map *allocs; /* maps allocation ID to client status; in the arena */
    const char *status;
    bool triggered, deployment, has_created;
};

static void show_allocs(struct cli *cli, const json_t *eval, struct seen_allocs *allocs)
{
    json_t *list = NULL, *a;
    size_t i;

    if (cli_get(cli, &list, "/v1/evaluation/%s/allocations", json_text(eval, "ID")) < 0)
        return;
    json_array_foreach (list, i, a) {
        const char *id = json_text(a, "ID"),
                   *status = nm_arena_str(cli->arena, json_text(a, "ClientStatus"));
        const char *was = nm_map_put(allocs->allocs, id, (void *)(uintptr_t)status);
        const char *reason = json_text(a, "ClientDescription");
        bool older = json_int(a, "CreateIndex") < json_int(eval, "CreateIndex");

        allocs->has_created |= !older;
        if (!was && (older || nm_state_is(json_text(a, "DesiredStatus"), NM_DESIRED_RUN)))
            cli_print_event(
                cli, "    ", "Allocation \"%s\" %s: node \"%s\", group \"%s\"",
                cli_id(cli, id), older ? "modified" : "created",
                cli_id(cli, json_text(a, "NodeID")), json_text(a, "TaskGroup"));
        else if (was && strcmp(was, status))
            cli_print_event(cli, "    ",
                            "Allocation \"%s\" status changed: \"%s\" -> \"%s\"%s%s%s",
                            cli_id(cli, id), was, status, *reason ? " (" : "", reason,
                            *reason ? ")" : "");
    }
    json_decref(list);
}

static void show_trigger(struct cli *cli, const json_t *eval, struct seen_allocs *allocs)
{
    if (!allocs->triggered) {
        if (*json_text(eval, "JobID") && !*json_text(eval, "NodeID"))
            cli_print_event(cli, "    ", "Evaluation triggered by job \"%s\"",
                            json_text(eval, "JobID"));
        else if (*json_text(eval, "NodeID"))
            cli_print_event(cli, "    ", "Evaluation triggered by node \"%s\"",
                            cli_id(cli, json_text(eval, "NodeID")));
        allocs->triggered = true;
    }
    if (!allocs->deployment && *json_text(eval, "DeploymentID")) {
        cli_print_event(cli, "    ", "Evaluation within deployment: \"%s\"",
                        cli_id(cli, json_text(eval, "DeploymentID")));
        allocs->deployment = true;
    }
}

static bool eval_is_ended(const char *status)
{
    return nm_state_is(status, NM_EVAL_COMPLETE) || nm_state_is(status, NM_EVAL_FAILED) ||
           nm_state_is(status, NM_EVAL_CANCELED);
}

/* Prints why allocations were not placed. Fetches the job to read the resources that it
 * requests. */
static void hint_placement(struct cli *cli, const json_t *eval)
{
    bool is_self_blocked = false;
    json_t *job = NULL;

    if (cli_hints_enabled() &&
        cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(eval, "JobID"))) == 0)
        is_self_blocked = cli_hint_unplaced(cli, job, eval);
    json_decref(job);
    if (*json_text(eval, "BlockedEval") && cli_hints_enabled() && !is_self_blocked)
        fprintf(stderr,
                "    The remaining allocations start automatically as soon as they can "
                "be placed%s\n",
                *json_text(eval, "DeploymentID") && isatty(STDOUT_FILENO)
                    ? "; Ctrl+C stops this command, not the job"
                    : "");
}

static int eval_print_result(struct cli *cli, const json_t *eval)
{
    const char *id = cli_id(cli, json_text(eval, "ID")),
               *status = json_text(eval, "Status");
    int code = 0;

    if (!json_object_size(json_member(eval, "FailedTGAllocs"))) {
        cli_print_event(cli, "==> ", "Evaluation \"%s\" finished with status \"%s\"", id,
                        status);
    } else {
        code = 2;
        cli_print_event(
            cli, "==> ",
            "Evaluation \"%s\" finished with status \"%s\" but failed to place all "
            "allocations:",
            id, status);
        cli_print_failures(
            eval, nm_arena_printf(cli->arena, "%s: ", cli_timestamp(cli, nm_now_ns())),
            "    ", true);
        if (*json_text(eval, "BlockedEval"))
            printf("    %s: Evaluation \"%s\" waiting for additional capacity to place "
                   "remainder\n",
                   cli_timestamp(cli, nm_now_ns()),
                   cli_id(cli, json_text(eval, "BlockedEval")));
        fflush(stdout);
        hint_placement(cli, eval);
    }
    if (nm_state_is(status, NM_EVAL_FAILED) && *json_text(eval, "StatusDescription"))
        cli_print_event(cli, "    ", "%s", json_text(eval, "StatusDescription"));
    return !nm_state_is(status, NM_EVAL_COMPLETE) ? 1 : code;
}

static void pause_ms(long ms)
{
    struct timespec ts = { ms / 1000, ms % 1000 * 1000000 };

    nanosleep(&ts, NULL);
}

/* Reports that the agent does not respond any more, and how to continue watching. */
static int monitor_fail_lost(struct cli *cli, const char *what, const char *kind,
                             const char *id)
{
    bool gone = !cli->status;
    int r = cli_fail("Error %s: %s", what, cli->err.what);

    if (gone && cli_hints_enabled())
        fprintf(stderr,
                "\n==> Only the monitoring has ended, the servers continue. To see the "
                "progress: nomad %s status %s\n",
                kind, cli_format_object(cli, cli->ns, cli_id(cli, id)));
    if (cli->status == 403 && cli_hints_enabled())
        fputs("\n==> Only the monitoring has ended, the servers continue. Monitoring "
              "needs the capability read-job; -detach omits it\n",
              stderr);
    return r;
}

static bool group_updates_at_once(const json_t *job, const json_t *group)
{
    const json_t *update = json_member(group, "Update");

    if (nm_has_suffix(json_text(job, "Type"), "batch"))
        return true;
    return json_is_object(update) && !json_int(update, "MaxParallel") &&
           !json_is_false(json_member(update, "Prefetch"));
}

static bool alloc_is_unhealthy(const json_t *alloc)
{
    return json_is_false(json_member(json_member(alloc, "DeploymentStatus"), "Healthy"));
}

/* Returns a pending allocation of the group if a replaced one still runs, or NULL.
 * Prefers an allocation that its node has rejected. */
static const json_t *group_find_waiting_alloc(const json_t *group, const json_t *allocs)
{
    const json_t *alloc, *waiting = NULL;
    bool has_predecessor = false;
    size_t i;

    json_array_foreach (allocs, i, alloc) {
        const char *status = json_text(alloc, "ClientStatus");

        if (!nm_streq(json_text(alloc, "TaskGroup"), json_text(group, "Name")))
            continue;
        if (!nm_state_is(json_text(alloc, "DesiredStatus"), NM_DESIRED_RUN))
            has_predecessor |= nm_state_is(status, NM_ALLOC_RUNNING);
        else if (nm_state_is(status, NM_ALLOC_PENDING) && !alloc_is_unhealthy(waiting))
            waiting = alloc;
    }
    return has_predecessor ? waiting : NULL;
}

static const json_t *job_find_waiting_alloc(const json_t *job, const json_t *allocs)
{
    const json_t *group, *waiting = NULL;
    size_t i;

    json_array_foreach (json_member(job, "TaskGroups"), i, group) {
        const json_t *alloc = group_updates_at_once(job, group)
                                  ? group_find_waiting_alloc(group, allocs)
                                  : NULL;

        if (alloc && !alloc_is_unhealthy(waiting))
            waiting = alloc;
    }
    return waiting;
}

/* Prints why a replacement has not started. Returns the exit code. */
static int replacement_report(struct cli *cli, const json_t *alloc)
{
    const char *task;
    json_t *state;

    cli_print_event(cli, "==> ", "Allocation \"%s\" %s; the previous one still runs",
                    cli_id(cli, json_text(alloc, "ID")),
                    alloc_is_unhealthy(alloc) ? "was rejected by its node"
                                              : "has not started yet");
    json_object_foreach (json_member(alloc, "TaskStates"), task, state) {
        const json_t *event = cli_find_task_reason(alloc, task);

        if (event)
            cli_print_event(cli, "    ", "Task \"%s\": %s", task,
                            json_text(event, "DisplayMessage"));
    }
    return alloc_is_unhealthy(alloc);
}

static int replacements_follow(struct cli *cli, const json_t *job)
{
    const char *id = cli_esc(cli, json_text(job, "ID"));
    int64_t deadline_ns = nm_mono_ns() + REPLACEMENT_WAIT_NS;
    unsigned long long index = 0;
    int code = -1;

    while (code < 0) {
        const json_t *alloc;
        json_t *allocs = NULL;
        bool is_new; /* An older allocation can repeat its checks for this version. */

        if (cli_get(cli, &allocs, "/v1/job/%s/allocations?index=%llu&wait=1s", id,
                    index) < 0)
            return cli_fail("Error reading allocations: %s", cli->err.what);
        index = NM_MAX(cli->index, 1u);
        alloc = job_find_waiting_alloc(job, allocs);
        is_new = json_int(alloc, "CreateIndex") > json_int(job, "JobModifyIndex");
        if (!alloc)
            code = 0;
        else if ((is_new && alloc_is_unhealthy(alloc)) || nm_mono_ns() > deadline_ns)
            code = replacement_report(cli, alloc);
        json_decref(allocs);
    }
    return code;
}

/* Returns the exit code for batch work and for groups with max_parallel = 0, which
 * have no deployment that could fail. */
static int eval_monitor_replacements(struct cli *cli, const json_t *eval,
                                     const json_t *job)
{
    json_t *group;
    size_t at_once = 0, i;
    int code = 0;

    json_array_foreach (json_member(job, "TaskGroups"), i, group)
        at_once += group_updates_at_once(job, group);
    if (at_once && json_int(job, "Version") > 0 &&
        json_int(job, "JobModifyIndex") <= json_int(eval, "CreateIndex"))
        code = replacements_follow(cli, job);
    /* The evaluation of a system job can name the deployment of an earlier version. */
    if (!code && at_once == json_array_size(json_member(job, "TaskGroups")) &&
        json_object_size(json_member(eval, "FailedTGAllocs")))
        code = 2;
    return code;
}

/* Returns the exit code for a submission that has failed although its evaluation is
 * complete, or 0. The scheduler reads the newest version of a job, so its result can
 * belong to a later submission. */
static int eval_monitor_submission(struct cli *cli, const json_t *eval)
{
    const char *id = json_text(eval, "JobID");
    json_t *job = NULL;
    int code = 0;

    if (!nm_streq(json_text(eval, "TriggeredBy"), "job-register"))
        return 0;
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0) {
        if (cli->status == 404 && cli->cmd->run == cli_job_run)
            code = cli_fail("Job \"%s\" was purged after this submission", id);
    } else if (json_int(job, "JobModifyIndex") > json_int(eval, "CreateIndex") &&
               json_int(job, "JobModifyIndex") < json_int(eval, "ModifyIndex")) {
        code = cli_fail("Job \"%s\" was %s before this evaluation finished. Its version "
                        "is now %lld",
                        id, json_bool(job, "Stop") ? "stopped" : "changed again",
                        (long long)json_int(job, "Version"));
    } else {
        code = eval_monitor_replacements(cli, eval, job);
    }
    json_decref(job);
    return code;
}

/* Returns the ID of the evaluation's deployment, or "". If a new version of a job has no
 * deployment, its evaluation names an earlier one, which must not count as its result. */
static const char *eval_get_deployment(struct cli *cli, const json_t *eval)
{
    const char *id = json_text(eval, "DeploymentID");
    const char *trigger = json_text(eval, "TriggeredBy");
    json_t *deployment = NULL, *job = NULL;
    bool is_earlier =
        *id && (nm_streq(trigger, "job-register") || nm_streq(trigger, "job-scaling")) &&
        cli_get(cli, &deployment, "/v1/deployment/%s", id) == 0 &&
        cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(eval, "JobID"))) == 0 &&
        json_int(job, "JobModifyIndex") <= json_int(eval, "CreateIndex") &&
        json_int(deployment, "JobVersion") < json_int(job, "Version");

    json_decref(deployment);
    json_decref(job);
    return is_earlier ? "" : nm_arena_str(cli->arena, id);
}

/* Prints a hint if a successful deployment is older than the index of an evaluation. As
 * in Nomad, the exit code is that of the deployment nevertheless. */
static void deployment_hint_outdated(struct cli *cli, const char *id, int64_t eval_index)
{
    json_t *deployment = NULL;

    fflush(stdout);
    if (cli_hints_enabled() && cli_get(cli, &deployment, "/v1/deployment/%s", id) == 0 &&
        json_int(deployment, "ModifyIndex") < eval_index)
        fputs(
            "\n==> This deployment had ended before. Its success does not show that the "
            "new allocations run. To see their health, use nomad job status\n",
            stderr);
    json_decref(deployment);
}

static int eval_monitor(struct cli *cli, const char *eval_id, bool with_deployment)
{
    struct seen_allocs allocs = { .allocs = nm_map_new(), .status = "pending" };
    const char *next = NULL, *deployment = "";
    uint64_t index = 0;
    int64_t placement_index = 0; /* of the evaluation, if it needs new allocations */
    int code = 0, update_code = 0;

    cli_print_event(cli, "==> ", "Monitoring evaluation \"%s\"", cli_id(cli, eval_id));
    for (;;) { /* a blocking query that returns when the evaluation changes */
        json_t *eval = NULL;
        if (cli_get(cli, &eval, "/v1/evaluation/%s?index=%llu&wait=2s", eval_id,
                    (unsigned long long)index) < 0) {
            nm_map_free(allocs.allocs);
            return monitor_fail_lost(cli, "reading evaluation", "eval", eval_id);
        }
        index = cli->index;
        show_trigger(cli, eval, &allocs);
        show_allocs(cli, eval, &allocs);
        if (strcmp(json_text(eval, "Status"), allocs.status)) {
            cli_print_event(cli, "    ", "Evaluation status changed: \"%s\" -> \"%s\"",
                            allocs.status, json_text(eval, "Status"));
            allocs.status = nm_arena_str(cli->arena, json_text(eval, "Status"));
        }
        if (eval_is_ended(allocs.status)) {
            code = eval_print_result(cli, eval);
            if (with_deployment && code != 1)
                update_code = eval_monitor_submission(cli, eval);
            deployment = eval_get_deployment(cli, eval);
            if (code == 2 || allocs.has_created)
                placement_index = json_int(eval, "CreateIndex");
            if (*json_text(eval, "NextEval"))
                next = nm_arena_str(cli->arena, json_text(eval, "NextEval"));
            json_decref(eval);
            break;
        }
        json_decref(eval);
    }
    nm_map_free(allocs.allocs);
    if (update_code)
        return update_code;
    if (next) {
        cli_print_event(cli, "    ", "Monitoring next evaluation \"%s\"",
                        cli_id(cli, next));
        return eval_monitor(cli, next, with_deployment);
    }
    if (!*deployment || !with_deployment)
        return code;
    code = cli_monitor_deployment(cli, deployment);
    if (code == 0 && placement_index)
        deployment_hint_outdated(cli, deployment, placement_index);
    return code;
}

int cli_monitor_eval(struct cli *cli, const char *eval_id)
{
    return eval_monitor(cli, eval_id, true);
}

int cli_monitor_placement(struct cli *cli, const char *eval_id)
{
    return eval_monitor(cli, eval_id, false);
}

/* Returns true if only a deployment is monitored, without an evaluation. */
static bool monitor_is_deployment_only(const struct cli *cli)
{
    return cli->cmd->run == cli_deployment_status;
}

/* Returns the number of lines that text needs on this terminal, or 0 if they cannot be
 * overwritten. */
static int lines_on_terminal(const char *text)
{
    struct winsize winsize;
    int lines = 0;

    if (!isatty(STDOUT_FILENO) || ioctl(STDOUT_FILENO, TIOCGWINSZ, &winsize) < 0)
        return 0;
    for (size_t n; *text; text += n + 1, lines++) {
        n = strcspn(text, "\n");
        if (n > winsize.ws_col || !text[n])
            return 0; /* the line wraps */
    }
    return lines < winsize.ws_row ? lines : 0;
}

/* Prints the state of a deployment, and with -verbose its allocations. */
static void deployment_print_state(struct cli *cli, const char *id, const json_t *d)
{
    json_t *allocs = NULL;

    printf("%s\n%s\n", monitor_is_deployment_only(cli) ? "" : "    ",
           cli_timestamp(cli, nm_now_ns()));
    cli_print_deployment(cli, d, true);
    if (cli_flag(cli, "verbose") &&
        cli_get_newest(cli, &allocs, "/v1/deployment/allocations/%s", id) == 0) {
        cli_heading("Allocations");
        cli_print_allocs(cli, allocs, cli_flag(cli, "verbose"));
    }
    json_decref(allocs);
}

/* Prints the state of a deployment. On a terminal, overwrites the *lines lines that the
 * previous call printed. */
static void show_deployment(struct cli *cli, const char *id, const json_t *d, int *lines)
{
    _cleanup_free_ char *text = NULL;
    FILE *out = stdout;
    size_t n;

    stdout = cli_screen(open_memstream(&text, &n));
    deployment_print_state(cli, id, d);
    fclose(stdout);
    stdout = out;
    if (*lines)
        printf("%c\033[%dA%c\033[J", CLI_OWN, *lines, CLI_OWN);
    out = cli_content(stdout); /* the text is already escaped */
    fputs(text, out);
    fflush(out);
    *lines = lines_on_terminal(text);
}

static bool deployment_can_revert(const json_t *d)
{
    const char *name;
    json_t *g;

    json_object_foreach (json_member(d, "TaskGroups"), name, g)
        if (json_bool(g, "AutoRevert"))
            return true;
    return false;
}

/* Returns the ID of the deployment that reverts a failed one, or NULL if none starts
 * within a few seconds, for example because the job has no older stable version. The
 * function polls for these seconds, because no event reports that no rollback follows. */
static const char *rollback_find(struct cli *cli, const json_t *failed)
{
    const char *job = cli_esc(cli, json_text(failed, "JobID")), *id = NULL;

    for (int tries = 0; !id && tries < 30; tries++) {
        json_t *d = NULL;
        if (cli_get(cli, &d, "/v1/job/%s/deployment", job) < 0)
            return NULL;
        if (strcmp(json_text(d, "ID"), json_text(failed, "ID")))
            id = nm_arena_str(cli->arena, json_text(d, "ID"));
        json_decref(d);
        if (!id)
            pause_ms(100);
    }
    return id;
}

/* Prints a hint that the user can interrupt the monitor, because the deployment continues
 * after an allocation has failed. */
static void hint_still_running(const char *status, bool *logged)
{
    if (*logged || !nm_state_is(status, NM_DEPLOYMENT_RUNNING) || !cli_hints_enabled() ||
        !isatty(STDOUT_FILENO))
        return;
    *logged = true;
    fflush(stdout);
    fputs("    The deployment continues until it is healthy or its deadline has passed; "
          "Ctrl+C stops this command, not the job\n",
          stderr);
}

/* Returns true if the monitor ends at a deployment that waits for other regions. Only a
 * revert, which changes all regions, waits with it. After other commands, these regions
 * can need the user's next command, such as their own promotion. */
static bool monitor_ends_at_block(struct cli *cli, const json_t *deployment)
{
    bool has_failed;

    if (!nm_state_is(json_text(deployment, "Status"), NM_DEPLOYMENT_BLOCKED))
        return false;
    has_failed = cli_deployment_has_failed_region(cli, deployment);
    if (!has_failed && cli->cmd->run == cli_job_revert)
        return false;
    fflush(stdout);
    if (cli_hints_enabled())
        fprintf(stderr, "\n==> This region has finished its part, but %s\n",
                has_failed ? "another region has failed"
                           : "the exit code is 1, because it waits for other regions");
    return true;
}

static int follow_deployment(struct cli *cli, const char *id, struct nm_map *reported)
{
    uint64_t index = 0;
    bool asked = false; /* a hint about the promotion was printed */
    bool going_on = false;
    int lines = 0;

    cli_print_event(cli, monitor_is_deployment_only(cli) ? "" : "==> ",
                    "Monitoring deployment \"%s\"", cli_id(cli, id));
    for (;;) {
        const char *status, *back;
        json_t *d = NULL;
        bool changed, ends_blocked;
        if (cli_get(cli, &d, "/v1/deployment/%s?index=%llu&wait=2s", id,
                    (unsigned long long)index) < 0)
            return monitor_fail_lost(cli, "fetching deployment", "deployment", id);
        changed = cli->index > index;
        index = cli->index;
        status = nm_arena_str(cli->arena, json_text(d, "Status"));
        if (changed)
            show_deployment(cli, id, d, &lines);
        else
            pause_ms(100); /* avoid a busy loop if the query returned at once */
        if (!nm_state_is(status, NM_DEPLOYMENT_SUCCESSFUL) &&
            cli_print_reasons(cli, id, reported)) {
            lines = 0; /* the next output must not overwrite these lines */
            hint_still_running(status, &going_on);
        }
        if (cli_hint_deployment_health(cli, d, reported))
            lines = 0;
        if (nm_state_is(status, NM_DEPLOYMENT_PAUSED) && cli_hints_enabled() &&
            !nm_map_put(reported, status, cli)) {
            fprintf(stderr,
                    "\n==> This command waits while the deployment is paused. To "
                    "continue it: nomad deployment resume %s\n",
                    cli_format_object(cli, json_text(d, "Namespace"), id));
            lines = 0;
        }
        if (!asked && cli_hint_promotion(cli, d, true)) {
            asked = true;
            lines = 0;
        }
        back = nm_state_is(status, NM_DEPLOYMENT_FAILED) && deployment_can_revert(d)
                   ? rollback_find(cli, d)
                   : NULL;
        if (nm_state_is(status, NM_DEPLOYMENT_SUCCESSFUL) &&
            !monitor_is_deployment_only(cli))
            cli_print_addresses(cli, json_text(d, "JobID"));
        ends_blocked = monitor_ends_at_block(cli, d);
        if (!ends_blocked && nm_state_is(status, NM_DEPLOYMENT_BLOCKED) &&
            cli_hints_enabled() && !nm_map_put(reported, status, cli)) {
            fputs("\n==> This command waits for the other regions. If the job has "
                  "canaries, each region needs its own promotion\n",
                  stderr);
            lines = 0;
        }
        json_decref(d);
        if (back) {
            putchar('\n');
            /* Monitor the rollback, but ignore its result: the requested version has
             * failed even if the rollback succeeds. */
            cli_monitor_deployment(cli, back);
            fflush(stdout);
            if (cli_hints_enabled())
                fprintf(stderr,
                        "\n==> Deployment \"%s\" has failed. The last result above "
                        "belongs to the version that has replaced it\n",
                        cli_id(cli, id));
        }
        if (nm_state_is(status, NM_DEPLOYMENT_FAILED) ||
            nm_state_is(status, NM_DEPLOYMENT_CANCELED) || ends_blocked)
            return 1;
        if (nm_state_is(status, NM_DEPLOYMENT_SUCCESSFUL))
            return 0;
    }
}

/* Monitors a deployment until it has ended. Returns 0 if it was successful. */
int cli_monitor_deployment(struct cli *cli, const char *id)
{
    struct nm_map *reported = nm_map_new();
    int r = follow_deployment(cli, id, reported);

    nm_map_free(reported);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Command job restart: restarts the allocations of a job in batches, in place or by
 * replacing them. Failed allocations are always replaced.
 *
 * Before the next batch it waits for the checks. Then it waits (-batch-wait) or asks for
 * confirmation. After an error, the command exits (-on-error=fail), asks the user (ask),
 * or reports the error at the end (ask with -yes). Even with -yes, the command exits if
 * the restart has broken an allocation, because the others would break, too. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include <math.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "jobspec/jobspec.h"

#define REPLACED_MAX_S 300 /* seconds to wait for a new allocation to start */
#define CHECKS_POLL_NS (250 * NM_MILLISECOND) /* results have no blocking query */

struct job_restart {
    struct cli *cli;
    const json_t *job;
    int64_t batch, wait_ns;
    const char *const *groups, *const *tasks;
    size_t groups_n, tasks_n;
    bool ask_wait, ask_error;
    bool needs_evals; /* The job is a system job; see alloc_request_replacement(). */
    struct nm_buf errors;
    size_t errors_n;
    size_t unstarted_count;     /* allocations whose main tasks have not started */
    bool has_restarted_helpers; /* Lifecycle tasks of such an allocation were running. */
    size_t broken_count;        /* errors of allocations that ran before, and now fail */
    size_t pending_count;       /* allocations that -reschedule does not replace */
};

static bool list_contains(const char *const *list, size_t count, const char *text)
{
    for (size_t i = 0; i < count; i++)
        if (!strcmp(list[i], text))
            return true;
    return count == 0;
}

static void restart_fail(struct job_restart *restart, const char *id, const char *task,
                         const char *reason)
{
    restart->errors_n++;
    nm_buf_printf(&restart->errors,
                  "* Error restarting allocation \"%s\": ", cli_id(restart->cli, id));
    if (task)
        nm_buf_printf(&restart->errors, "Failed to restart task \"%s\": ", task);
    nm_buf_printf(&restart->errors, "%s\n", reason);
}

/* ---- in place ---------------------------------------------------------------------- */
/* Records the error of the last request. */
static void restart_fail_task(struct job_restart *restart, const char *id,
                              const char *task)
{
    restart_fail(restart, id, task, restart->cli->err.what);
    if (strstr(restart->cli->err.what, "did not start again"))
        restart->broken_count++;
}

static void restart_tasks(struct job_restart *restart, const char *id, const char *task)
{
    bool all = cli_flag(restart->cli, "all-tasks");
    json_t *body = json_pack("{s:s, s:b}", "TaskName", nm_s(task), "AllTasks", all);

    if (cli_put(restart->cli, body, NULL, "/v1/client/allocation/%s/restart", id) < 0)
        restart_fail_task(restart, id, task);
    json_decref(body);
}

/* Returns true if a task of the allocation is pending, and none runs. */
static bool alloc_has_only_pending_tasks(const json_t *alloc)
{
    bool is_pending = false;
    const char *name;
    json_t *task;

    json_object_foreach (json_member(alloc, "TaskStates"), name, task) {
        if (nm_state_is(json_text(task, "State"), NM_TASK_RUNNING))
            return false;
        is_pending |= nm_state_is(json_text(task, "State"), NM_TASK_PENDING);
    }
    return is_pending;
}

static bool task_is_paused(const json_t *state)
{
    return nm_state_is(json_text(state, "State"), NM_TASK_PENDING) &&
           nm_has_suffix(json_text(state, "Paused"), "_pause");
}

static bool task_is_main(const json_t *job, const json_t *alloc, const char *name)
{
    json_t *group, *task;
    size_t i, k;

    json_array_foreach (json_member(job, "TaskGroups"), i, group)
        json_array_foreach (json_member(group, "Tasks"), k, task)
            if (nm_streq(json_text(group, "Name"), json_text(alloc, "TaskGroup")) &&
                nm_streq(json_text(task, "Name"), name))
                return !*json_text(json_member(task, "Lifecycle"), "Hook");
    return true;
}

static bool alloc_has_main_task(const json_t *job, const json_t *alloc,
                                enum nm_state state)
{
    const char *name;
    json_t *task;

    json_object_foreach (json_member(alloc, "TaskStates"), name, task)
        if (nm_state_is(json_text(task, "State"), state) &&
            task_is_main(job, alloc, name))
            return true;
    return false;
}

/* Restarts each task with this state by its name. The state can be outdated, so only the
 * node can decide. Returns false if the node has refused all because they do not run. */
static bool alloc_restart_by_name(struct job_restart *restart, const json_t *alloc,
                                  enum nm_state state)
{
    const char *id = json_text(alloc, "ID"), *name;
    struct cli *cli = restart->cli;
    bool is_accepted = false;
    json_t *task;

    json_object_foreach (json_member(alloc, "TaskStates"), name, task) {
        json_auto_t *body = json_pack("{s:s}", "TaskName", name);

        if (!nm_state_is(json_text(task, "State"), state))
            continue;
        if (cli_put(cli, body, NULL, "/v1/client/allocation/%s/restart", id) == 0)
            cli_print_event(cli, "    ", "Restarted task \"%s\" in allocation \"%s\"",
                            name, cli_id(cli, id));
        else if (strstr(cli->err.what, "Task not running"))
            continue;
        else
            restart_fail_task(restart, id, name);
        is_accepted = true;
    }
    return is_accepted;
}

/* Restarts an allocation whose main tasks are pending. A request without a name would
 * skip these tasks, or restart one that has just started without reporting it. */
static void alloc_restart_pending(struct job_restart *restart, const json_t *alloc)
{
    struct cli *cli = restart->cli;

    restart->has_restarted_helpers |=
        alloc_restart_by_name(restart, alloc, NM_TASK_RUNNING);
    if (alloc_restart_by_name(restart, alloc, NM_TASK_PENDING))
        return;
    cli_print_event(cli, "    ",
                    "Skipping allocation \"%s\": its main tasks wait for their start",
                    cli_id(cli, json_text(alloc, "ID")));
    restart->unstarted_count++;
}

static void alloc_restart_in_place(struct job_restart *restart, const json_t *a)
{
    const char *id = json_text(a, "ID");

    if (!restart->tasks_n && !cli_flag(restart->cli, "all-tasks") &&
        (alloc_has_only_pending_tasks(a) ||
         (alloc_has_main_task(restart->job, a, NM_TASK_PENDING) &&
          !alloc_has_main_task(restart->job, a, NM_TASK_RUNNING)))) {
        alloc_restart_pending(restart, a);
    } else if (!restart->tasks_n) {
        cli_print_event(restart->cli, "    ",
                        "Restarting %s tasks in allocation \"%s\" for group \"%s\"",
                        cli_flag(restart->cli, "all-tasks") ? "all" : "running",
                        cli_id(restart->cli, id), json_text(a, "TaskGroup"));
        restart_tasks(restart, id, NULL);
    }
    for (size_t i = 0; i < restart->tasks_n; i++) {
        if (!json_member(json_member(a, "TaskStates"), restart->tasks[i]))
            continue;
        cli_print_event(restart->cli, "    ",
                        "Restarting task \"%s\" in allocation \"%s\" for group \"%s\"",
                        restart->tasks[i], cli_id(restart->cli, id),
                        json_text(a, "TaskGroup"));
        restart_tasks(restart, id, restart->tasks[i]);
    }
}

/* ---- by replacement ---------------------------------------------------------------- */
/* Polls an allocation until done() returns true for its member `key`. Returns the value
 * of this member in the arena, or NULL after a timeout or a failed request. */
static const char *alloc_wait_for(struct cli *cli, const char *id, const char *key,
                                  bool (*done)(const char *value))
{
    int64_t end = nm_now_ns() + REPLACED_MAX_S * NM_SECOND;
    uint64_t index = 0;

    while (nm_now_ns() < end) {
        const char *value;
        json_t *a = NULL;
        if (cli_get(cli, &a, "/v1/allocation/%s?index=%llu&wait=5s", id,
                    (unsigned long long)index) < 0)
            return NULL;
        index = cli->index;
        value = nm_arena_str(cli->arena, json_text(a, key));
        json_decref(a);
        if (done(value))
            return value;
    }
    nm_fail(&cli->err, -ETIMEDOUT, "the allocation made no progress for %d seconds",
            REPLACED_MAX_S);
    return NULL;
}

static bool text_is_set(const char *id)
{
    return *id != '\0';
}

static bool status_is_decided(const char *status)
{
    return !nm_state_is(status, NM_ALLOC_PENDING);
}

bool cli_alloc_has_failed(const json_t *alloc)
{
    return nm_state_is(json_text(alloc, "ClientStatus"), NM_ALLOC_FAILED) ||
           client_description_is_timeout(json_text(alloc, "ClientDescription"));
}

static bool alloc_stop(struct job_restart *restart, const json_t *a)
{
    const char *id = json_text(a, "ID");
    struct cli *cli = restart->cli;
    json_t *answer = NULL;

    cli_print_event(cli, "    ", "Rescheduling allocation \"%s\" for group \"%s\"",
                    cli_id(cli, id), json_text(a, "TaskGroup"));
    if (cli_put(cli, NULL, &answer, "/v1/allocation/%s/stop?no_shutdown_delay=%s%s", id,
                cli_flag(cli, "no-shutdown-delay") ? "true" : "false",
                cli_alloc_has_failed(a) ? "&retry=true" : "") < 0) {
        restart_fail(restart, id, NULL, cli->err.what);
        return false;
    }
    json_decref(answer);
    return true;
}

static int job_request_eval(struct cli *cli, const char *id)
{
    json_auto_t *body = json_pack("{s:s}", "JobID", id);

    return cli_put(cli, body, NULL, "/v1/job/%s/evaluate", cli_esc(cli, id));
}

static bool status_is_unwanted(const char *status)
{
    return !nm_state_is(status, NM_DESIRED_RUN);
}

/* Creates the evaluation that replaces a stopped allocation of a system job. Waits for
 * the stop first, because the scheduler can merge pending evaluations. */
static bool alloc_request_replacement(struct cli *cli, const json_t *alloc)
{
    return alloc_wait_for(cli, json_text(alloc, "ID"), "DesiredStatus",
                          status_is_unwanted) &&
           job_request_eval(cli, json_text(alloc, "JobID")) == 0;
}

/* Returns true if the group of the allocation waits because of max_running. */
static bool alloc_waits_for_limit(struct cli *cli, const json_t *a)
{
    json_t *job = NULL, *order, *g;
    bool waits = false;
    size_t i;

    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(a, "JobID"))) < 0)
        return false;
    order = cli_get_job_order(cli, job);
    json_array_foreach (json_member(order, "Groups"), i, g) {
        if (!strcmp(json_text(g, "Name"), json_text(a, "TaskGroup")))
            waits = json_int(g, "Unstarted") ||
                    nm_state_is(json_text(g, "State"), NM_ORDER_QUEUED);
    }
    json_decref(order);
    json_decref(job);
    return waits;
}

/* Returns the ID of the replacement, or NULL if none has started. */
static const char *alloc_wait_replaced(struct job_restart *restart, const json_t *a)
{
    const char *id = json_text(a, "ID"), *next = NULL, *status;
    struct cli *cli = restart->cli;

    if (cli_alloc_has_failed(a) && alloc_waits_for_limit(cli, a)) {
        cli_print_event(cli, "    ",
                        "Allocation \"%s\" is replaced when max_running allows it",
                        cli_id(cli, id));
        return NULL;
    }
    if (!restart->needs_evals || cli_alloc_has_failed(a) ||
        alloc_request_replacement(cli, a))
        next = alloc_wait_for(cli, id, "NextAllocation", text_is_set);
    if (!next) {
        restart_fail(
            restart, id, NULL,
            nm_arena_printf(cli->arena, "No replacement was placed: %s", cli->err.what));
        return NULL;
    }
    cli_print_event(
        cli, "    ",
        "Allocation \"%s\" replaced by \"%s\", waiting for \"%s\" to start running",
        cli_id(cli, id), cli_id(cli, next), cli_id(cli, next));
    status = alloc_wait_for(cli, next, "ClientStatus", status_is_decided);
    if (status)
        cli_print_event(cli, "    ", "Allocation \"%s\" is \"%s\"", cli_id(cli, next),
                        status);
    if (status &&
        (nm_state_is(status, NM_ALLOC_RUNNING) || nm_state_is(status, NM_ALLOC_COMPLETE)))
        return next;
    restart_fail(restart, id, NULL,
                 nm_arena_printf(cli->arena, "Replacement \"%s\" is not running: %s",
                                 cli_id(cli, next), status ? status : cli->err.what));
    return NULL;
}

/* ---- checks ------------------------------------------------------------------------ */
/* Returns the results of the allocation's checks, or NULL if they cannot be read. */
static json_t *checks_read(struct cli *cli, const char *id)
{
    json_t *checks = NULL;

    return cli_get(cli, &checks, "/v1/client/allocation/%s/checks", id) < 0 ? NULL
                                                                            : checks;
}

/* Returns the number of checks, or -1 if one does not pass. The check of a group outlasts
 * the restart of a task, so its result must be newer than any in `outdated`. */
static int checks_count_passing(json_t *checks, const json_t *outdated)
{
    json_t *check;
    const char *key;
    bool pass = true;
    int count = 0;

    json_object_foreach (checks, key, check) {
        bool is_new = *json_text(check, "Task") ||
                      json_int(check, "Timestamp") !=
                          json_int(json_member(outdated, key), "Timestamp");

        if (!nm_streq(json_text(check, "Mode"), "healthiness"))
            continue;
        pass &= is_new && nm_streq(json_text(check, "Status"), "success");
        count++;
    }
    return pass ? count : -1;
}

/* Returns the number of earlier checks that must pass again. A task that is paused or has
 * finished its work has no checks. `alloc` is the present state, or NULL. */
static int checks_count_expected(json_t *earlier, const json_t *alloc)
{
    json_t *states = json_member(alloc, "TaskStates"), *state, *check;
    bool has_failed_task = false; /* The failure also ends the other tasks. */
    const char *key;
    int count = 0;

    json_object_foreach (states, key, state)
        has_failed_task |= json_bool(state, "Failed");
    json_object_foreach (earlier, key, check) {
        state = json_member(states, json_text(check, "Task"));
        if (!has_failed_task && (task_is_paused(state) ||
                                 nm_state_is(json_text(state, "State"), NM_TASK_DEAD)))
            continue;
        count += nm_streq(json_text(check, "Mode"), "healthiness");
    }
    return count;
}

/* An allocation of a batch. */
struct restarted_alloc {
    const char *id;   /* its ID or that of its replacement; NULL: no replacement */
    bool is_stopped;  /* it is being replaced */
    bool must_pass;   /* the next batch waits for its checks */
    int64_t version;  /* of its job before the restart */
    json_t *earlier;  /* results of its checks before the restart, or NULL */
    json_t *outdated; /* results of its checks just after the restart in place, or NULL */
};

/* A node removes the checks of a task that has exited, so this function also waits for
 * their earlier number. Another version of the job can have fewer checks. */
static void alloc_wait_for_checks(struct job_restart *restart,
                                  const struct restarted_alloc *alloc)
{
    int64_t end_ns = nm_now_ns() + REPLACED_MAX_S * NM_SECOND;
    struct cli *cli = restart->cli;

    for (;;) {
        json_auto_t *checks = checks_read(cli, alloc->id);
        int count = checks_count_passing(checks, alloc->outdated);
        json_auto_t *now = NULL;
        const json_t *job;
        bool has_failed;

        if (count >= checks_count_expected(alloc->earlier, NULL))
            return;
        (void)cli_get(cli, &now, "/v1/allocation/%s", alloc->id);
        job = json_member(now, "Job");
        has_failed = cli_alloc_has_failed(now);
        if (has_failed || nm_now_ns() >= end_ns) {
            restart_fail(restart, alloc->id, NULL,
                         has_failed ? "The allocation has failed after the restart"
                                    : "Its checks do not pass after the restart");
            return;
        }
        if (nm_state_is(json_text(now, "ClientStatus"), NM_ALLOC_COMPLETE) ||
            count >= checks_count_expected(alloc->earlier, now) ||
            (count >= 0 && job && json_int(job, "Version") != alloc->version))
            return;
        nanosleep(&(struct timespec){ 0, CHECKS_POLL_NS }, NULL);
    }
}

/* ---- batches ----------------------------------------------------------------------- */
static void pause_ns(struct job_restart *restart, int64_t ns)
{
    struct timespec ts = { ns / NM_SECOND, ns % NM_SECOND };
    char text[40];

    nm_duration_text(ns, text);
    cli_print_event(restart->cli, "==> ", "Waiting %s before restarting the next batch",
                    text);
    nanosleep(&ts, NULL); /* the wait of -batch-wait */
}

/* Asks whether to continue with the next batch. If the answer is a duration, it replaces
 * -batch-wait. */
static bool restart_confirm_next(struct job_restart *restart, const char *reason)
{
    char line[64];

    for (;;) {
        int64_t ns;
        printf("%s Proceed with the next batch? [Y/n/<wait duration>] ", reason);
        fflush(stdout);
        if (!fgets(line, sizeof line, stdin))
            return false;
        line[strcspn(line, "\n")] = '\0';
        if (!*line || !strcasecmp(line, "y") || !strcasecmp(line, "yes"))
            return true;
        if (!strcasecmp(line, "n") || !strcasecmp(line, "no"))
            return false;
        if (nm_duration_parse(line, &ns) == 0 && ns >= 0) {
            restart->ask_wait = false;
            restart->wait_ns = ns;
            return true;
        }
        printf("Invalid answer: \"%s\"\n", line);
    }
}

static bool restart_may_continue(struct job_restart *restart, size_t errors_before)
{
    bool has_failed = restart->errors_n > errors_before;

    if (has_failed && !restart->ask_error)
        return false;
    if (has_failed && !cli_flag(restart->cli, "yes")) {
        if (!restart_confirm_next(restart, "Some allocations could not be restarted."))
            return false;
    } else if (restart->broken_count && cli_flag(restart->cli, "yes")) {
        return false;
    } else if (restart->ask_wait && !restart_confirm_next(restart, "Batch restarted.")) {
        return false;
    }
    if (restart->wait_ns)
        pause_ns(restart, restart->wait_ns);
    return true;
}

/* Restarts or replaces the allocations of one batch. Stops all allocations that are
 * replaced before it waits for the first replacement. */
static void restart_batch(struct job_restart *restart, json_t *list, size_t from,
                          size_t to)
{
    struct restarted_alloc *batch =
        NM_GET_N(restart->cli->arena, to - from, struct restarted_alloc);

    for (size_t i = 0; i < to - from; i++) {
        const json_t *alloc = json_array_get(list, from + i);

        batch[i].id = json_text(alloc, "ID");
        batch[i].version = json_int(alloc, "JobVersion");
        if (to < json_array_size(list) && !cli_alloc_has_failed(alloc)) {
            batch[i].earlier = checks_read(restart->cli, batch[i].id);
            batch[i].must_pass = checks_count_passing(batch[i].earlier, NULL) >= 0;
        }
        if (cli_flag(restart->cli, "reschedule") || cli_alloc_has_failed(alloc)) {
            batch[i].is_stopped = alloc_stop(restart, alloc);
        } else {
            size_t broken_before = restart->broken_count;

            /* After another error, some tasks can have restarted nevertheless. */
            alloc_restart_in_place(restart, alloc);
            batch[i].must_pass &= restart->broken_count == broken_before;
            if (batch[i].must_pass)
                batch[i].outdated = checks_read(restart->cli, batch[i].id);
        }
    }
    for (size_t i = 0; i < to - from; i++) {
        const json_t *alloc = json_array_get(list, from + i);
        size_t errors_before = restart->errors_n;

        if (batch[i].is_stopped)
            batch[i].id = alloc_wait_replaced(restart, alloc);
        if (batch[i].id && batch[i].must_pass)
            alloc_wait_for_checks(restart, &batch[i]);
        if (restart->errors_n > errors_before && !cli_alloc_has_failed(alloc))
            restart->broken_count++;
        json_decref(batch[i].earlier);
        json_decref(batch[i].outdated);
    }
}

static const char *ordinal_format(size_t n)
{
    size_t last = n % 100 / 10 == 1 ? 0 : n % 10;

    return last == 1 ? "st" : last == 2 ? "nd" : last == 3 ? "rd" : "th";
}

/* Returns true if the job has a running deployment, during which nothing is restarted. */
static bool job_is_deploying(struct job_restart *restart, const char *job)
{
    static const enum nm_state active[] = {
        NM_DEPLOYMENT_RUNNING, NM_DEPLOYMENT_PENDING,    NM_DEPLOYMENT_PAUSED,
        NM_DEPLOYMENT_BLOCKED, NM_DEPLOYMENT_UNBLOCKING, NM_DEPLOYMENT_INITIALIZING,
    };
    json_t *d = NULL, *order = NULL;
    bool is = false;

    if (cli_get(restart->cli, &d, "/v1/job/%s/deployment", cli_esc(restart->cli, job)) <
        0)
        return false;
    for (size_t i = 0; i < NM_COUNT(active); i++)
        is |= nm_state_is(json_text(d, "Status"), active[i]);
    if (is && cli_get(restart->cli, &order, "/v1/job/%s/order",
                      cli_esc(restart->cli, job)) == 0)
        is = !json_bool(order, "DeploymentWaits");
    json_decref(order);
    if (is) {
        restart->errors_n++;
        nm_buf_printf(&restart->errors, "* Deployment \"%s\" is \"%s\"\n",
                      cli_id(restart->cli, json_text(d, "ID")), json_text(d, "Status"));
    }
    json_decref(d);
    return is;
}

static bool allocs_have_all_failed(const json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (!cli_alloc_has_failed(json_array_get(list, i)))
            return false;
    return json_array_size(list) > 0;
}

static int restart_all(struct job_restart *restart, const char *job, json_t *list)
{
    size_t n = json_array_size(list), errors_before = 0, batch = (size_t)restart->batch,
           to;
    bool refused;

    cli_print_event(restart->cli, "==> ", "Restarting %zu allocation%s", n,
                    n == 1 ? "" : "s");
    /* Replacing only failed allocations cannot disturb a deployment, so it is allowed. */
    refused = !allocs_have_all_failed(list) && job_is_deploying(restart, job);
    for (size_t i = refused ? n : 0; i < n; i = to) {
        to = NM_MIN(i + batch, n);
        if (batch > 1)
            cli_print_event(restart->cli, "==> ",
                            "Restarting %zu%s batch of %zu allocations", i / batch + 1,
                            ordinal_format(i / batch + 1), to - i);
        restart_batch(restart, list, i, to);
        if (to < n && !restart_may_continue(restart, errors_before)) {
            cli_print_event(
                restart->cli, "==> ",
                "Job restart stopped: %zu of %zu allocations were not restarted", n - to,
                n);
            if (restart->errors_n)
                break;
            puts("\nJob restart canceled.");
            return 0;
        }
        errors_before = restart->errors_n;
    }
    if (restart->unstarted_count == n && !restart->errors_n)
        return cli_fail("%s was restarted, because the tasks wait for their start. "
                        "To see the reason: nomad job status %s",
                        restart->has_restarted_helpers ? "No main task" : "Nothing",
                        cli_format_object(restart->cli, restart->cli->ns, job));
    if (!restart->errors_n) {
        cli_print_event(restart->cli, "==> ", "Job restart finished");
        if (restart->unstarted_count || restart->pending_count)
            printf("\n%zu of %zu allocations were restarted.\n",
                   n - restart->unstarted_count, n + restart->pending_count);
        else
            puts("\nJob restarted successfully!");
        fflush(stdout);
        if (cli_hints_enabled())
            fprintf(stderr,
                    "\n==> This command does not wait until the last tasks are healthy. "
                    "To see their health: nomad job status %s-namespace %s %s\n",
                    cli_format_target(restart->cli, NULL),
                    cli_shell_quote(restart->cli,
                                    json_text(json_array_get(list, 0), "Namespace")),
                    cli_format_argument(restart->cli, job));
        return 0;
    }
    cli_print_event(restart->cli, "==> ", "Job restart finished with errors");
    return cli_fail("\n%zu error%s occurred while restarting job:\n%.*s",
                    restart->errors_n, restart->errors_n == 1 ? "" : "s",
                    (int)restart->errors.n - 1, nm_buf_cstr(&restart->errors));
}

/* Checks the options that do not depend on the job. Sets *percent to true if the batch
 * size is a percentage. */
static int options_check(struct cli *cli, struct job_restart *restart, bool *percent)
{
    static const char *const whole[] = { "all-tasks", "reschedule" };
    const char *size = cli_value(cli, "batch-size"), *wait = cli_value(cli, "batch-wait");
    const char *on_error = cli_value(cli, "on-error"), *bad_size;
    char *number = nm_arena_str(cli->arena, size);
    size_t n = strlen(number);
    uint64_t size_n = 0;

    *percent = n && number[n - 1] == '%';
    if (*percent)
        number[n - 1] = '\0';
    bad_size = cli_parse_uint(cli, number, &size_n) < 0 || size_n > INT32_MAX
                   ? "batch size must be an integer or a percentage"
               : size_n < 1 ? "number value must be greater than zero"
                            : NULL;
    restart->batch = (int64_t)size_n;
    if (bad_size)
        return cli_usage_error(
            cli, nm_arena_printf(cli->arena, "Invalid -batch-size value \"%s\": %s", size,
                                 bad_size));
    if (strcmp(wait, "ask") && nm_duration_parse(wait, &restart->wait_ns) < 0)
        return cli_usage_error(cli,
                               nm_arena_printf(cli->arena,
                                               "Invalid -batch-wait value \"%s\": time: "
                                               "invalid duration \"%s\"",
                                               wait, wait));
    restart->ask_wait = !strcmp(wait, "ask") && !cli_flag(cli, "yes");
    if (strcmp(on_error, "ask") && strcmp(on_error, "fail"))
        return cli_usage_error(cli,
                               nm_arena_printf(cli->arena,
                                               "Invalid -on-error value \"%s\": valid "
                                               "options are \"ask\" and \"fail\"",
                                               on_error));
    restart->ask_error = !strcmp(on_error, "ask");
    if ((restart->ask_error || restart->ask_wait) && !cli_flag(cli, "yes") &&
        !isatty(STDIN_FILENO))
        return cli_usage_error(
            cli, nm_arena_printf(cli->arena,
                                 "Invalid %s value \"ask\": \"ask\" cannot "
                                 "be used when terminal is not interactive",
                                 restart->ask_error ? "-on-error" : "-batch-wait"));
    restart->groups_n = cli_list(cli, "group", &restart->groups);
    restart->tasks_n = cli_list(cli, "task", &restart->tasks);
    for (size_t i = 0; restart->tasks_n && i < NM_COUNT(whole); i++)
        if (cli_flag(cli, whole[i]))
            return cli_usage_error(
                cli,
                nm_arena_printf(cli->arena, "The -%s option cannot be used with -task",
                                whole[i]));
    if (cli_flag(cli, "no-shutdown-delay") && !cli_flag(cli, "reschedule"))
        return cli_usage_error(cli, "The -no-shutdown-delay option needs -reschedule");
    return 0;
}

/* Returns true if the command restarts this allocation. Allocations with a replacement
 * are skipped, whatever their desired status is: failed allocations of system jobs keep
 * the desired status `run`. For an allocation that completed, the restart is tried and
 * its error is printed. */
static bool alloc_is_selected(const struct job_restart *restart, const json_t *a)
{
    bool anew = cli_flag(restart->cli, "reschedule") && !cli_alloc_has_failed(a);
    const char *status = json_text(a, "ClientStatus");
    bool task = restart->tasks_n == 0;

    for (size_t i = 0; i < restart->tasks_n; i++)
        task |= json_member(json_member(a, "TaskStates"), restart->tasks[i]) != NULL;
    return task && !*json_text(a, "NextAllocation") &&
           nm_state_is(json_text(a, "DesiredStatus"), NM_DESIRED_RUN) &&
           (!anew || nm_state_is(status, NM_ALLOC_RUNNING) ||
            nm_state_is(status, NM_ALLOC_PENDING)) &&
           list_contains(restart->groups, restart->groups_n, json_text(a, "TaskGroup"));
}

/* Returns the allocations to restart. If some have failed, the user wants to repeat the
 * failed work: completed allocations, and failed allocations of older versions of a batch
 * job, are omitted. */
static json_t *allocs_select(const struct job_restart *restart, const json_t *job,
                             json_t *list)
{
    bool batch = !strcmp(json_text(job, "Type"), "batch"), any_failed = false;
    json_t *some = json_array(), *a;
    size_t i;

    json_array_foreach (list, i, a)
        any_failed |= cli_alloc_has_failed(a);
    json_array_foreach (list, i, a) {
        bool done = cli_alloc_has_failed(a)
                        ? batch && json_int(a, "JobVersion") != json_int(job, "Version")
                        : nm_state_is(json_text(a, "ClientStatus"), NM_ALLOC_COMPLETE);

        if (alloc_is_selected(restart, a) && !(any_failed && done))
            json_array_append(some, a);
    }
    return some;
}

/* Returns true if a task of the allocation is paused, and none runs. */
static bool alloc_is_paused(const json_t *alloc)
{
    bool is_paused = false;
    const char *name;
    json_t *task;

    json_object_foreach (json_member(alloc, "TaskStates"), name, task)
        is_paused |= task_is_paused(task);
    return is_paused && alloc_has_only_pending_tasks(alloc) &&
           !cli_alloc_has_failed(alloc);
}

/* Removes the paused allocations from the list, because a restart does not start their
 * tasks. Returns an exit code. */
static int allocs_skip_paused(struct cli *cli, json_t *allocs)
{
    size_t count = json_array_size(allocs);

    for (size_t i = count; i-- > 0;) {
        const json_t *alloc = json_array_get(allocs, i);

        if (!alloc_is_paused(alloc))
            continue;
        cli_print_event(cli, "==> ", "Skipping allocation \"%s\": it is paused",
                        cli_id(cli, json_text(alloc, "ID")));
        json_array_remove(allocs, i);
    }
    if (count && !json_array_size(allocs))
        return cli_fail("Nothing was restarted, because the tasks are paused. To start "
                        "them, use 'nomad alloc pause -state=run'. They then ignore "
                        "their schedule until you set -state=scheduled");
    return 0;
}

/* Removes the pending allocations from the list, because their replacements would
 * probably wait, too. Returns an exit code. */
static int allocs_skip_pending(struct job_restart *restart, json_t *allocs)
{
    for (size_t i = json_array_size(allocs); i-- > 0;) {
        const json_t *alloc = json_array_get(allocs, i);

        if (!nm_state_is(json_text(alloc, "ClientStatus"), NM_ALLOC_PENDING) ||
            cli_alloc_has_failed(alloc))
            continue;
        cli_print_event(restart->cli, "==> ", "Skipping allocation \"%s\": it is pending",
                        cli_id(restart->cli, json_text(alloc, "ID")));
        json_array_remove(allocs, i);
        restart->pending_count++;
    }
    if (restart->pending_count && !json_array_size(allocs))
        return cli_fail("Nothing was rescheduled, because the allocations are pending. "
                        "To replace one of a service or batch job: nomad alloc stop ID");
    return 0;
}

/* Prints a hint for each of the names that no allocation has as a group or task. */
static void names_hint_unknown(const json_t *allocs, const char *const *names,
                               size_t count, bool are_tasks)
{
    for (size_t i = 0; i < count; i++) {
        bool is_known = false;
        json_t *alloc;
        size_t k;

        json_array_foreach (allocs, k, alloc)
            is_known |= are_tasks ? json_member(json_member(alloc, "TaskStates"),
                                                names[i]) != NULL
                                  : nm_streq(json_text(alloc, "TaskGroup"), names[i]);
        if (!is_known)
            fprintf(stderr, "==> No allocation of the job has the %s \"%s\"\n",
                    are_tasks ? "task" : "group", names[i]);
    }
}

int cli_job_restart(struct cli *cli)
{
    json_t *job = NULL, *list = NULL, *some;
    struct job_restart restart = { .cli = cli };
    const char *id;
    bool percent;
    int code = options_check(cli, &restart, &percent);

    if (code == 0)
        code = cli_find_job_to_change(cli, "", &id);
    if (code == 0) {
        if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
            code = cli_fail("Error querying job \"%s\": %s", id, cli->err.what);
        else if (cli_get_newest(cli, &list, "/v1/job/%s/allocations", cli_esc(cli, id)) <
                 0)
            code = cli_fail("Error retrieving allocations: %s", cli->err.what);
        restart.job = job;
    }
    if (code == 0 && cli_hints_enabled()) {
        names_hint_unknown(list, restart.groups, restart.groups_n, false);
        names_hint_unknown(list, restart.tasks, restart.tasks_n, true);
    }
    some = allocs_select(&restart, job, list);
    if (code == 0 && !cli_flag(cli, "reschedule"))
        code = allocs_skip_paused(cli, some);
    else if (code == 0)
        code = allocs_skip_pending(&restart, some);
    if (percent)
        restart.batch =
            (int64_t)ceil((double)json_array_size(some) * (double)restart.batch / 100);
    restart.needs_evals = cli_flag(cli, "reschedule") &&
                          nm_streq(json_text(job, "Type"), "system") &&
                          !allocs_have_all_failed(some);
    if (code == 0 && !json_array_size(some))
        puts("No allocations to restart");
    else if (code == 0 && cli_flag(cli, "reschedule") &&
             nm_streq(json_text(job, "Type"), "sysbatch") &&
             !allocs_have_all_failed(some))
        code = cli_fail("A stopped allocation of a sysbatch job is not replaced. Restart "
                        "the job without -reschedule");
    else if (code == 0 && restart.needs_evals && job_request_eval(cli, id) < 0)
        code = cli_fail("No allocation was stopped, because the job cannot be evaluated "
                        "to replace them: %s",
                        cli->err.what);
    else if (code == 0)
        code = restart_all(&restart, id, some);
    nm_buf_done(&restart.errors);
    json_decref(some);
    json_decref(job);
    json_decref(list);
    return code;
}

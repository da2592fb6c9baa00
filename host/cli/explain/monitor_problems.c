/* SPDX-License-Identifier: Apache-2.0 */
/* Explains why a deployment makes no progress: prints each problem of its tasks once,
 * during `job run` and `deployment status -monitor`. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include "jobspec/jobspec.h"

static bool event_is_failure(const json_t *end)
{
    return json_int(end, "ExitCode") || json_int(end, "Signal") ||
           strcmp(nm_s(json_text(json_member(end, "Details"), "exit_code")), "0");
}

/* Returns the remedy for an error with which the executor could not start a program. */
static const char *start_error_find_advice(const char *text)
{
    if (!nm_has_prefix(text, "fork/exec ") && !nm_has_prefix(text, "exec: \""))
        return NULL;
    if (nm_has_suffix(text, "permission denied"))
        return "The user of the task cannot execute this file: correct command, user or "
               "the mode of the file";
    if (nm_has_suffix(text, "no such file or directory") ||
        nm_has_suffix(text, "not found in $PATH"))
        return "The task cannot find this program: correct command, or download the "
               "program with an artifact block. The driver exec sees only the folders of "
               "chroot_env";
    if (nm_has_suffix(text, "xec format error"))
        return "The file is not a program for this node: begin a script with #!/bin/sh, "
               "or use a build for the node's processor";
    return NULL;
}

const char *cli_exit_advice(const json_t *event)
{
    if (nm_streq(json_text(event, "Type"), "Driver Failure"))
        return start_error_find_advice(json_text(event, "DisplayMessage"));
    if (strcmp(json_text(event, "Type"), "Terminated"))
        return NULL;
    if (!strcmp(nm_s(json_text(json_member(event, "Details"), "oom_killed")), "true"))
        return "The task used more memory than its limit: increase memory in its "
               "resources block";
    /* Some engines do not report that the kernel has killed a task for lack of memory. */
    if (nm_streq(json_text(json_member(event, "Details"), "exit_code"), "137"))
        return "The task was killed with SIGKILL. If it needs more memory than its "
               "limit, increase memory in its resources block";
    if (!event_is_failure(event))
        return "The task finished successfully, but a service must keep running; for "
               "work that finishes, set type = \"batch\"";
    return NULL;
}

const char *cli_find_failing_check(struct cli *cli, const json_t *alloc,
                                   const json_t *event)
{
    if (strcmp(json_text(event, "Type"), NM_EVENT_UNHEALTHY) ||
        !nm_state_is(json_text(alloc, "ClientStatus"), NM_ALLOC_RUNNING))
        return NULL;
    return cli_read_failing_check(cli, json_text(alloc, "ID"));
}

/* Prints why a task failed. If `known` is true, omits the details, because they were
 * already printed for another allocation. */
static void reason_print(struct cli *cli, const json_t *alloc, const char *task,
                         const json_t *event, bool known)
{
    const char *id = cli_id(cli, json_text(alloc, "ID")),
               *type = json_text(event, "Type"),
               *text = json_text(event, "DisplayMessage");
    const char *variable, *check, *port, *lines;

    cli_print_event(cli, "    ", "Allocation \"%s\", task \"%s\": %s%s%s", id, task, type,
                    *text ? ": " : "", text);
    if (known)
        return;
    variable = cli_variable_advice(cli, alloc, text, "; ");
    check = cli_find_failing_check(cli, alloc, event);
    port = cli_find_port_conflict(cli, alloc, event);
    if (check)
        cli_print_event(cli, "    ", "%s", check);
    if (port)
        cli_print_event(cli, "    ", "%s", port);
    if (variable)
        cli_print_event(cli, "    ", "%s", variable);
    if (cli_exit_advice(event))
        cli_print_event(cli, "    ", "%s", cli_exit_advice(event));
    if (!strcmp(type, "Terminated")) {
        cli_print_event(cli, "    ", "%s",
                        cli_find_task_output(cli, alloc, task, &lines));
        fputs(lines, stdout);
        fflush(stdout);
    }
}

const json_t *cli_find_reason(const json_t *events)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list decoded = { 0 };
    const json_t *from;
    int position;
    size_t i;

    json_array_foreach (events, i, from) {
        struct nm_task_event *event = NM_NEW(arena, nm_task_event);

        event->type = json_text(from, "Type");
        event->display_message = json_text(from, "DisplayMessage");
        event->fails_task = json_bool(from, "FailsTask");
        event->exit_code = json_int(from, "ExitCode");
        event->signal = json_int(from, "Signal");
        nm_map_set(arena, &event->details, "exit_code",
                   json_text(json_member(from, "Details"), "exit_code"));
        nm_list_push(arena, &decoded, event);
    }
    position = jobspec_task_events_find_reason(&decoded);
    return position < 0 ? NULL : json_array_get(events, (size_t)position);
}

/* Returns true if the task is unhealthy only because it waits for another task to start
 * or exit. */
static bool task_is_only_waiting(const json_t *state, const json_t *reason)
{
    return !strcmp(json_text(reason, "Type"), NM_EVENT_UNHEALTHY) &&
           nm_state_is(json_text(state, "State"), NM_TASK_PENDING);
}

const json_t *cli_find_task_reason(const json_t *alloc, const char *task)
{
    const json_t *states = json_member(alloc, "TaskStates"),
                 *own = json_member(states, task),
                 *reason = cli_find_reason(json_member(own, "Events"));
    const char *name;
    json_t *other;

    if (!task_is_only_waiting(own, reason))
        return reason;
    json_object_foreach ((json_t *)(uintptr_t)states, name, other) {
        const json_t *r = cli_find_reason(json_member(other, "Events"));

        if (r && !task_is_only_waiting(other, r))
            return NULL;
    }
    return reason;
}

int cli_print_reasons(struct cli *cli, const char *deployment, struct nm_map *reported)
{
    json_t *list = NULL, *a, *state;
    const char *task;
    int lines = 0;
    size_t i;

    if (cli_get(cli, &list, "/v1/deployment/allocations/%s", deployment) < 0)
        return 0; /* the caller requests the deployment again and reports the error */
    json_array_foreach (list, i, a)
        json_object_foreach (json_member(a, "TaskStates"), task, state) {
            const json_t *e = cli_find_task_reason(a, task);
            const char *what = nm_arena_printf(cli->arena, "%s/%s/%s", task,
                                               json_text(e, "Type"),
                                               json_text(e, "DisplayMessage")),
                       *key =
                           nm_arena_printf(cli->arena, "%s/%s", json_text(a, "ID"), what);

            if (!e || nm_map_get(reported, key))
                continue;
            reason_print(cli, a, task, e, nm_map_get(reported, what));
            nm_map_put(reported, key, cli);
            nm_map_put(reported, what, cli);
            lines++;
        }
    json_decref(list);
    return lines;
}

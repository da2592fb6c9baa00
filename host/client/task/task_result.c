/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the end of a task's program. The servers decide by these events whether batch
 * work runs again (docs/internals/scheduling.md, "What counts as a result"). */
#include "client/task/log_sinks.h"
#include "client/task/task_run.h"
#include "client/task/task_run_state.h"

bool task_is_batch_work(const struct task_runner *task)
{
    return nm_has_suffix(task->alloc->alloc->job->type, "batch") &&
           !task->run->tracker.on_success;
}

bool task_result_is_success(const struct task_runner *task)
{
    const struct nomad_exit *exit = &task->run->exit;

    return !exit->code && !exit->signal && !exit->oom && nm_empty(exit->error);
}

/* Clears a request to stop the task, and removes the event that has announced it. */
static void task_withdraw_request(struct task_runner *task, bool *is_requested,
                                  const char *event_type)
{
    for (size_t i = task->events_n; *is_requested && i > 0; i--) {
        if (!nm_streq(task->events[i - 1]->type, event_type))
            continue;
        nm_unref(task->events[i - 1]);
        memmove(task->events + i - 1, task->events + i,
                (task->events_n - i) * sizeof *task->events);
        task->events_n--;
        break;
    }
    *is_requested = false;
}

void task_result_report(struct task_runner *task)
{
    struct nm_task_event *event = task_event_new("Terminated");
    const struct nomad_exit *exit = &task->run->exit;
    bool may_be_done = !task->failed && !exit->interrupted &&
                       (task_result_is_success(task) || task_exit_is_unknown(exit));

    /* A stop that has not reached the driver has interrupted nothing. */
    if (task_is_batch_work(task) && may_be_done && !task->run->may_be_signaled) {
        task_withdraw_request(task, &task->killing, "Killing");
        task_withdraw_request(task, &task->restarting, "Restart Signaled");
        task_withdraw_request(task, &task->run->pausing, "Pausing");
    }
    task_event_exit(event, exit);
    task_runner_emit(task, event);
    task->hooks->prekill(task);
    task->hooks->exited(task);
    task_logs_follow(task); /* reads the end of the log */
}

void task_result_report_unknown(struct task_runner *task)
{
    task->alloc->ran = true; /* even if the driver has never confirmed the start */
    free(task->run->exit_error);
    task->run->exit_error = nm_asprintf("%s: the result is unknown", task->run->err.what);
    task->run->exit = (struct nomad_exit){ .size = sizeof task->run->exit,
                                           .code = -1,
                                           .error = task->run->exit_error };
    task_result_report(task);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Restarts tasks of an allocation at the request of a user. The answer is sent when the
 * tasks run again, so that the user's next command finds them running. If a task does
 * not start, if no task was restarted, or if the agent stops first, the answer is an
 * error. */
#include "client/allocation/allocation.h"
#include "client/serve/serve.h"
#include "client/services/services.h"
#include "client/task/task.h"

struct restarted_task {
    struct task_runner *task;
    int64_t before_ns; /* start time before the restart */
};
struct restart_request {
    struct nm_list link; /* in a->restarts */
    struct rpc_call *call;
    size_t n;
    struct restarted_task v[];
};

static void restarts_free(struct restart_request *request)
{
    nm_list_del(&request->link);
    free(request);
}

/* Returns true if the task runs again, has ended, or waits because its start failed. */
static bool restart_is_finished(const struct restarted_task *task)
{
    const struct task_runner *runner = task->task;

    if (runner->st == TASK_BACKOFF)
        return runner->wait_until_ns > env_now(runner->alloc->client->env);
    return task_runner_is_dead(runner) ||
           (runner->st == TASK_RUNNING && !runner->restarting &&
            runner->started_ns != task->before_ns);
}

static bool restart_has_started(const struct restarted_task *task)
{
    return task->task->started_ns && task->task->started_ns != task->before_ns;
}

/* Returns true if the task has ended or waits for another attempt without a new start. */
static bool restart_has_failed(const struct restarted_task *task)
{
    const struct task_runner *runner = task->task;

    if (restart_has_started(task))
        return false;
    return task_runner_is_dead(runner) ||
           (runner->st == TASK_BACKOFF && runner->start_retry);
}

/* Returns true if a restarted task has finished its work, and so has ended the allocation
 * without a failure. The other tasks, such as sidecars, then need no new start. */
static bool restart_has_completed_work(const struct restart_request *request,
                                       const struct alloc_runner *alloc)
{
    if (!alloc->ending || alloc->timed_out || alloc_is_stopped_by_servers(alloc))
        return false;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->failed)
            return false;
    for (size_t i = 0; i < request->n; i++)
        if (restart_has_started(&request->v[i]) &&
            task_runner_is_dead(request->v[i].task))
            return true;
    return false;
}

/* The error omits the reason, because the caller may lack the right to read events. */
static void restart_reply(const struct restart_request *request,
                          const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < request->n; i++) {
        if (!restart_has_failed(&request->v[i]) ||
            restart_has_completed_work(request, alloc))
            continue;
        call_refuse(request->call, 500,
                    "Task \"%s\" did not start again; its events show the reason",
                    request->v[i].task->task->name);
        return;
    }
    rpc_reply(request->call);
}

static void alloc_restarts_answer(struct alloc_runner *alloc, bool over)
{
    NM_LIST_EACH_SAFE (it, &alloc->restarts) {
        struct restart_request *request = NM_CONTAINER(it, struct restart_request, link);
        size_t i = 0;

        while (i < request->n && restart_is_finished(&request->v[i]))
            i++;
        if (i == request->n)
            restart_reply(request, alloc);
        else if (over)
            call_refuse(request->call, 500,
                        "The agent stopped before task \"%s\" started again. When the "
                        "agent is back, the task's events show the result",
                        request->v[i].task->task->name);
        else
            continue;
        restarts_free(request);
    }
}

static struct restart_request *restarts_new(struct rpc_call *call,
                                            struct alloc_runner *alloc)
{
    struct restart_request *request =
        nm_alloc(sizeof *request + alloc->tasks_n * sizeof *request->v);

    request->call = call;
    nm_list_add(&alloc->restarts, &request->link);
    alloc->answer_restarts = alloc_restarts_answer;
    alloc_runner_changed(alloc);
    return request;
}

/* Also returns true while the allocation runs in place of a successor that cannot start.
 */
static bool alloc_should_run(const struct alloc_runner *alloc)
{
    return nm_state_is(alloc->alloc->desired_status, NM_DESIRED_RUN) ||
           (!alloc->ending && alloc_awaits_prefetch(alloc));
}

void serve_alloc_restart(struct rpc_call *call, void *arg)
{
    const struct nm_alloc_restart_request *rq = call->req;
    const char *reason = rq->all_tasks ? "User requested all tasks to restart"
                         : !nm_empty(rq->task_name)
                             ? "User requested task to restart"
                             : "User requested running tasks to restart";
    nomad_strings errors = { 0 };
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);
    struct restart_request *request;

    if (!alloc) {
        rpc_fail(call, &error);
        return;
    }
    if (!nm_empty(rq->task_name) && rq->all_tasks) {
        call_refuse(call, 500, "task name cannot be set when restarting all tasks");
        return;
    }
    if (!nm_empty(rq->task_name) && !alloc_runner_task(alloc, rq->task_name)) {
        call_refuse(call, 500, "Could not find task runner for task: %s", rq->task_name);
        return;
    }
    /* If the allocation is terminal and the request names a task, task_runner_restart()
     * returns the error instead. */
    if (alloc_runner_is_terminal(alloc) ? nm_empty(rq->task_name)
                                        : !alloc_should_run(alloc)) {
        call_refuse(call, 500, "restart of an alloc that should not run");
        return;
    }
    request = restarts_new(call, alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];
        bool named = !nm_empty(rq->task_name);

        if (named ? !nm_streq(rq->task_name, task->task->name)
                  : !rq->all_tasks && !nm_state_is(task->state, NM_TASK_RUNNING))
            continue;
        if (rq->all_tasks && task->st == TASK_WAITING)
            continue; /* for example, a poststop task */
        request->v[request->n++] = (struct restarted_task){ task, task->started_ns };
        if (rq->all_tasks && task_runner_revive(task, reason) && !alloc->services)
            alloc_services_update(alloc); /* removed after the failure of a task */
    }
    /* The prestart tasks are due now, so no main task can start before them. */
    for (size_t i = 0; i < request->n; i++) {
        struct task_runner *task = request->v[i].task;

        if (rq->all_tasks && task->st == TASK_WAITING)
            continue;
        memset(&error, 0, sizeof error);
        if (task_runner_restart(task, reason, false, &error) < 0)
            nm_strings_push(call->arena, &errors, error.what);
    }
    if (!request->n && alloc_has_paused_task(alloc))
        call_refuse(call, 500, "Task not running: it is paused");
    else if (!request->n)
        call_refuse(call, 500,
                    "Task not running: all tasks wait for their start. To end the "
                    "delay before a task's next attempt, restart this task by its name");
    else if (errors.n == 1)
        call_refuse(call, 500, "%s", errors.v[0]);
    else if (errors.n)
        call_refuse(call, 500, "%s", nm_multierror(call->arena, &errors));
    else
        return; /* alloc_restarts_answer answers the call */
    restarts_free(request);
}

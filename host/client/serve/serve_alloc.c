/* SPDX-License-Identifier: Apache-2.0 */
/* Handles requests of users about an allocation: signals, and removal of its folder. */
#include "client/allocation/allocation.h"
#include "client/serve/serve.h"
#include "client/services/services.h"
#include "client/task/task.h"

/* ---- signal ------------------------------------------------------------------------ */
struct signal_all {
    struct rpc_call *call;
    struct alloc_runner *alloc;
    size_t waiting;
    bool one; /* the request names a task: return its error unchanged */
    nomad_strings errors;
};
struct signal_one {
    struct signal_all *all;
    char *task;
};

static void signal_finish(struct signal_all *signal_all)
{
    if (signal_all->errors.n && signal_all->one)
        call_refuse(signal_all->call, 500, "%s", signal_all->errors.v[0]);
    else if (signal_all->errors.n)
        call_refuse(signal_all->call, 500, "%s",
                    nm_multierror(signal_all->call->arena, &signal_all->errors));
    else
        rpc_reply(signal_all->call);
    alloc_runner_unref(signal_all->alloc);
    free(signal_all);
}

static void signal_on_sent(const struct nm_error *error, void *arg)
{
    struct signal_one *one = arg;
    struct signal_all *signal_all = one->all;

    if (error && signal_all->one)
        nm_strings_push(signal_all->call->arena, &signal_all->errors,
                        nm_arena_str(signal_all->call->arena, error->what));
    else if (error)
        nm_strings_push(signal_all->call->arena, &signal_all->errors,
                        nm_arena_printf(signal_all->call->arena,
                                        "Failed to signal task: %s, err: %s", one->task,
                                        error->what));
    free(one->task);
    free(one);
    if (--signal_all->waiting == 0)
        signal_finish(signal_all);
}

/* Returns true if the signal also ends its tasks permanently. A stop does not end
 * poststop tasks, and a quota prevents the purge of their job. Their restart policy or a
 * blocked template could otherwise keep the allocation and its identities forever. */
static bool signal_ends_tasks(const struct alloc_runner *alloc, const char *signal)
{
    return nm_streq(signal, "SIGKILL") && alloc_is_stopped_by_servers(alloc) &&
           alloc_awaits_only_poststop(alloc);
}

static void signal_send(struct task_runner *task, const char *signal, bool ends_task,
                        struct signal_one *one)
{
    struct nm_error error = { 0 };
    struct nm_task_event *event;

    ends_task = ends_task && !task_runner_is_dead(task);
    if (task_runner_has_program(task)) {
        task_runner_signal(task, signal, NULL, signal_on_sent, one);
    } else {
        nm_fail(&error, -ESRCH, "Task not running");
        signal_on_sent(ends_task ? NULL : &error, one);
    }
    if (!ends_task)
        return;
    event = task_event_new("Killing");
    event->kill_reason = "A user has sent SIGKILL, and the allocation is stopped";
    task_runner_kill(task, event);
}

void serve_alloc_signal(struct rpc_call *call, void *arg)
{
    const struct nm_alloc_signal_request *rq = call->req;
    const char *signal = nm_empty(rq->signal) ? "SIGKILL" : rq->signal;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);
    struct signal_all *signal_all;
    bool ends_tasks;

    if (!alloc) {
        rpc_fail(call, &error);
        return;
    }
    if (!nm_empty(rq->task) && !alloc_runner_task(alloc, rq->task)) {
        call_refuse(call, 500, "Task not found");
        return;
    }
    ends_tasks = signal_ends_tasks(alloc, signal);
    signal_all = nm_alloc(sizeof *signal_all);
    signal_all->call = call;
    signal_all->alloc = alloc_runner_ref(alloc);
    signal_all->one = !nm_empty(rq->task);
    signal_all->waiting =
        1; /* one count for this function, held until all signals are sent */
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct signal_one *one;

        if (!nm_empty(rq->task) && !nm_streq(rq->task, alloc->tasks[i]->task->name))
            continue;
        /* A task that has already ended is not an error of this request. */
        if (ends_tasks && !signal_all->one && task_runner_is_dead(alloc->tasks[i]))
            continue;
        one = nm_alloc(sizeof *one);
        one->all = signal_all;
        one->task = nm_strdup(alloc->tasks[i]->task->name);
        signal_all->waiting++;
        signal_send(alloc->tasks[i], signal, ends_tasks, one);
    }
    if (--signal_all->waiting == 0)
        signal_finish(signal_all);
}

/* ---- removal ----------------------------------------------------------------------- */
void serve_alloc_gc(struct rpc_call *call, void *arg)
{
    const struct nm_alloc_gc_request *rq = call->req;
    struct alloc_runner *alloc = client_alloc(arg, rq->alloc_id);

    if (!alloc || !alloc_runner_is_terminal(
                      alloc)) { /* 404 also if only the servers know the allocation */
        call_refuse(call, 404,
                    "No such allocation on client, or allocation not eligible for GC");
        return;
    }
    alloc_runner_destroy(alloc);
    rpc_reply(call);
}

void serve_alloc_gc_all(struct rpc_call *call, void *arg)
{
    struct client *client = arg;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (alloc_runner_is_terminal(alloc) && !alloc_retains_disk(alloc) &&
            !alloc_disk_is_awaited(alloc))
            alloc_runner_destroy(alloc);
    }
    rpc_reply(call);
}

void serve_alloc_checks(struct rpc_call *call, void *arg)
{
    const struct nm_alloc_checks_request *rq = call->req;
    struct nm_alloc_checks_response *response = call->resp;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);

    if (!alloc) {
        rpc_fail(call, &error);
        return;
    }
    alloc_checks_view(alloc, call->arena, &response->results);
    rpc_reply(call);
}

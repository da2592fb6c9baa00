/* SPDX-License-Identifier: Apache-2.0 */
/* Delays a task that runs on another machine until its driver has removed the objects of
 * lost nodes (nomad/external.h). The task's predecessor can be one of these objects.
 *
 * An allocation can arrive before the heartbeat that reports the loss. The hook therefore
 * calls Node.FindAbandoned, whose response has the index of the last loss. */
#include "client/hooks/hooks.h"
#include "client/node/node.h"
#include "rpc/rpc.h"

#define LEADER_RETRY_NS (2 * NM_SECOND)

struct cleanup_wait {
    struct task_runner *task;
    struct rpc_pending *call;
    struct nm_timer retry;
    struct change_wait change;
    uint64_t generation;
    bool is_reported; /* the task has an event about the wait */
};

static void cleanup_wait_finish(struct cleanup_wait *wait, const struct nm_error *error)
{
    struct task_runner *task = wait->task;

    if (wait->call)
        rpc_call_cancel(wait->call);
    env_timer_cancel(task->alloc->client->env, &wait->retry);
    change_wait_cancel(&wait->change);
    free(nm_take(&task->hook_data[HOOK_cleanup]));
    task_runner_hook_end(task, error);
}

static void cleanup_wait_report(struct cleanup_wait *wait)
{
    if (wait->is_reported)
        return;
    wait->is_reported = true;
    task_runner_message(wait->task, "Task Setup",
                        "Waiting until the driver has removed the tasks of lost nodes");
}

static void cleanup_wait_check(void *arg)
{
    struct cleanup_wait *wait = arg;
    const struct alloc_runner *alloc = wait->task->alloc;
    const struct plugin *driver = task_driver(wait->task);
    /* An object that cannot be removed must not block new jobs. */
    bool needs_success = !nm_empty(alloc->alloc->previous_allocation);

    if (!driver || !plugin_cleanup_is_pending(driver, wait->generation, needs_success)) {
        cleanup_wait_finish(wait, NULL);
        return;
    }
    cleanup_wait_report(wait);
    change_wait(alloc->client, &wait->change, cleanup_wait_check, wait);
}

static void cleanup_wait_ask_leader(void *arg);

static void cleanup_wait_on_index(const struct nm_error *error, void *response, void *arg)
{
    const struct nm_owners_response *owners = response;
    struct cleanup_wait *wait = arg;
    struct client *client = wait->task->alloc->client;

    wait->call = NULL;
    if (error && rpc_error_reason(error) != RPC_WHY_NO_METHOD) {
        cleanup_wait_report(wait);
        env_timer(client->env, &wait->retry, LEADER_RETRY_NS, cleanup_wait_ask_leader,
                  wait);
        return;
    }
    if (!error)
        wait->generation = leader_calls_set_loss_index(client, owners->meta.index);
    cleanup_wait_check(wait);
}

static void cleanup_wait_ask_leader(void *arg)
{
    _cleanup_unref_ struct nm_owners_request *owners = NM_MAKE(nm_owners_request);
    struct cleanup_wait *wait = arg;
    struct client *client = wait->task->alloc->client;

    node_query(client, &owners->opt);
    owners->opt.allow_stale = false;
    owners->opt.auth_token = nm_arena_str(nm_arena_of(owners), owners->opt.auth_token);
    wait->call = rpc_call(client->servers, RPC_node_find_abandoned, owners,
                          cleanup_wait_on_index, wait);
}

void hook_cleanup_start(struct task_runner *task)
{
    struct cleanup_wait *wait;

    /* A restart must not need the leader. A completed later hook shows that the task has
     * waited already; `once` would cost all tasks another write. */
    if (!task_runs_elsewhere(task) || task->hooks_done >> HOOK_cleanup) {
        task_runner_hook_end(task, NULL);
        return;
    }
    wait = task->hook_data[HOOK_cleanup] = nm_alloc(sizeof *wait);
    wait->task = task;
    cleanup_wait_ask_leader(wait);
}

void hook_cleanup_cancel(struct task_runner *task)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task is being stopped");
    if (task->hook_data[HOOK_cleanup])
        cleanup_wait_finish(task->hook_data[HOOK_cleanup], &error);
}

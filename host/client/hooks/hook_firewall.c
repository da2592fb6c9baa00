/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the launcher restrict the source ports of containers before one of them starts.
 *
 * If this fails, the task does not start. The failure is only a warning if the operator
 * trusts its namespace, or if the agent has no access to a firewall at all, as in a
 * container. */
#include "client/hooks/hook_firewall.h"

#include "client/network/bridge.h"

#define NOT_RESTRICTED "the node cannot restrict the source ports of containers: %s"

static const char *answer_get_reason(const struct launcher_answer *answer)
{
    return nm_empty(answer->error) ? nm_code_text(answer->code) : answer->error;
}

bool hook_firewall_refuses(const struct alloc_runner *alloc,
                           const struct launcher_answer *answer, struct nm_error *reterr)
{
    if (answer->code == 0 || answer->code == -ENOTSUP ||
        client_allows_metadata(alloc->client, alloc->alloc->namespace))
        return false;
    nm_fail(reterr, answer->code,
            NOT_RESTRICTED ". The operator must install nftables, with its kernel "
                           "modules, or list the namespace in the client's option "
                           "\"metadata.namespaces\"",
            answer_get_reason(answer));
    return true;
}

static void hook_firewall_on_answer(const struct launcher_answer *answer, void *arg)
{
    struct task_runner *task = arg;
    const struct alloc_runner *alloc = task->alloc;
    struct nm_error error = { 0 };

    if (answer->code == 0 || alloc->detached) {
        task_runner_hook_end(task, NULL);
    } else if (hook_firewall_refuses(alloc, answer, &error)) {
        task->start_retry = true; /* The launcher or nft can also fail only once. */
        task_runner_hook_end(task, &error);
    } else {
        nm_fail(&error, answer->code, NOT_RESTRICTED, answer_get_reason(answer));
        log_warn(CLIENT_LOG, "a task can receive requests for other ports of the node",
                 "alloc_id", alloc->id, "reason", error.what, NULL);
        task_runner_message(task, "Task hook message", error.what);
        task_runner_hook_end(task, NULL);
    }
    task_runner_request_end(task);
}

void hook_firewall_start(struct task_runner *task)
{
    if (!bridge_task_needs_source_ports(task)) {
        task_runner_hook_end(task, NULL);
        return;
    }
    task_runner_request_begin(task);
    launcher_restrict_source_ports(task->alloc->client->launcher, hook_firewall_on_answer,
                                   task);
}

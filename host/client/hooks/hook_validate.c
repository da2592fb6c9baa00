/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether this node may run the task's driver (validate hook in Nomad). */
#include "client/hooks/hooks.h"
#include "client/node/node.h"
#include "plugin/facts.h"

/* Returns true if the group sets a host name that none of its drivers can apply. */
static bool alloc_ignores_hostname(const struct alloc_runner *alloc)
{
    const nm_list *networks = &alloc->tg->networks;

    if (!networks->n || nm_empty(NM_AT(nm_network_resource, *networks, 0)->hostname))
        return false;
    for (uint32_t i = 0; i < alloc->tg->tasks.n; i++)
        if (!plugins_driver_lacks_isolation(alloc->client->plugins,
                                            NM_AT(nm_task, alloc->tg->tasks, i)->driver))
            return false;
    return true;
}

int hook_validate_check(const struct task_runner *task, struct nm_error *reterr)
{
    struct client *client = task->alloc->client;
    struct nm_error error = { 0 };

    /* The servers place only tasks that this node supports. The node checks again,
     * because the task may be older than the node's configuration. */
    if (!client->plugins ||
        !plugins_find(client->plugins, NOMAD_DRIVER, task->task->driver))
        nm_fail(&error, NM_EINVALID, "driver \"%s\" is not available on this node",
                task->task->driver);
    else if (!node_allows_driver(client, task->task->driver))
        nm_fail(&error, NM_EINVALID,
                "driver \"%s\" is not allowed on this node: the client's options "
                "\"driver.allowlist\" and \"driver.denylist\" decide",
                task->task->driver);
    else if (alloc_ignores_hostname(task->alloc))
        nm_fail(&error, NM_EINVALID,
                "driver \"raw_exec\" cannot set a host name: remove hostname from the "
                "network block, or use the driver \"exec\"");
    *reterr = error;
    return error.code;
}

void hook_validate_start(struct task_runner *task)
{
    struct nm_error error = { 0 };

    if (hook_validate_check(task, &error) < 0) {
        task_runner_report_invalid(task, &error);
        task_runner_hook_end(task, &error);
    } else if (!nm_empty(task->task->user) && !strchr(task->task->user, '$')) {
        hook_user_start(
            task); /* before any file is created or downloaded for this user */
    } else {
        task_runner_hook_end(task, NULL);
    }
}

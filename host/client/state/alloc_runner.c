/* SPDX-License-Identifier: Apache-2.0 */
/* Answers questions about an allocation, and passes its changes to its runner. */
#include <unistd.h>

#include "client/state/state.h"

struct alloc_runner *alloc_runner_ref(struct alloc_runner *alloc)
{
    alloc->refs++;
    return alloc;
}

void alloc_runner_unref(struct alloc_runner *alloc)
{
    assert(alloc->refs > 0);
    if (--alloc->refs == 0)
        alloc->runner->destroy(alloc);
}

void alloc_runner_changed(struct alloc_runner *alloc)
{
    /* During the agent's stop, a new reference could follow the last one. */
    if (alloc->processing_scheduled || alloc->detached)
        return;
    alloc->processing_scheduled = true;
    alloc_runner_ref(alloc);
    client_ref(alloc->client);
    alloc->client->env->defer(alloc->client->env, alloc->runner->process_changes, alloc);
}

void alloc_runner_save(struct alloc_runner *alloc)
{
    alloc->runner->save(alloc);
}

void alloc_runner_note_checks(struct alloc_runner *alloc)
{
    alloc->runner->update_health(alloc);
}

struct task_runner *alloc_runner_task(struct alloc_runner *alloc, const char *name)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (nm_streq(alloc->tasks[i]->task->name, name))
            return alloc->tasks[i];
    return NULL;
}

bool alloc_is_preparing(const struct alloc_runner *alloc)
{
    return alloc->phase > ALLOC_NEW && alloc->phase < ALLOC_RUNNING;
}

bool alloc_runner_is_terminal(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!task_runner_is_dead(alloc->tasks[i]))
            return false;
    return true;
}

bool alloc_is_stopped_by_servers(const struct alloc_runner *alloc)
{
    return nm_state_is(alloc->alloc->desired_status, NM_DESIRED_STOP) ||
           nm_state_is(alloc->alloc->desired_status, NM_DESIRED_EVICT);
}

bool task_runner_is_dead(const struct task_runner *task)
{
    return task->st == TASK_DEAD;
}

bool alloc_awaits_only_poststop(const struct alloc_runner *alloc)
{
    bool has_failed = false;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->task->lifecycle && nm_streq(task->task->lifecycle->hook, "poststop"))
            continue;
        if (!task_runner_is_dead(task))
            return false;
        has_failed |= task->failed;
    }
    return has_failed || alloc->phase == ALLOC_STOPPING;
}

const char *alloc_get_requested_token(const struct alloc_runner *alloc, const char *task,
                                      const char *identity)
{
    char key[512];

    snprintf(key, sizeof key, "%s/%s", task, identity);
    return nm_map_value(&alloc->tokens, key);
}

const char *alloc_token(const struct alloc_runner *alloc, const char *task,
                        const char *identity)
{
    const char *token = alloc_get_requested_token(alloc, task, identity);

    if (!token && nm_streq(identity, "default"))
        return nm_map_value(&alloc->alloc->signed_identities, task);
    return token;
}

const struct nm_allocated_port_mapping *alloc_find_port(const struct alloc_runner *alloc,
                                                        const char *label)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;

    for (uint32_t i = 0; resources && resources->shared && i < resources->shared->ports.n;
         i++) {
        const struct nm_allocated_port_mapping *mapping =
            NM_AT(nm_allocated_port_mapping, resources->shared->ports, i);

        if (nm_streq(mapping->label, label))
            return mapping;
    }
    return NULL;
}

bool task_has_isolation(const struct alloc_runner *alloc, const struct nm_task *task,
                        enum nomad_isolation isolation)
{
    struct plugins *all = alloc->client->plugins;
    struct plugin *driver = all ? plugins_find(all, NOMAD_DRIVER, task->driver) : NULL;

    return driver && plugin_driver_isolation(driver) == isolation;
}

bool alloc_task_runs_as_agent(const struct alloc_runner *alloc,
                              const struct nm_task *task)
{
    return geteuid() != 0 && nm_empty(task->user) &&
           task_has_isolation(alloc, task, NOMAD_FS_NONE);
}

bool alloc_dir_has_noexec_secrets(const struct client *client, bool if_unknown)
{
    return client->secrets_mount == SECRETS_MOUNT_UNKNOWN
               ? if_unknown
               : client->secrets_mount == SECRETS_MOUNT_NOEXEC;
}

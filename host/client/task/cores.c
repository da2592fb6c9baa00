/* SPDX-License-Identifier: Apache-2.0 */
/* Reserves processor cores for tasks (resources.cores). Other tasks must not use them,
 * whatever their drivers are. The supervisors of tasks exchange the list of reserved
 * cores among themselves (executor/isolation/cores.c). For containers, this file sends
 * the unreserved cores to the drivers, and the cores that containers have reserved to the
 * launcher. */
#include "client/task/task.h"
#include "jobspec/environment/taskenv.h"

enum { FREE, OF_PROCESS, OF_CONTAINER };

static int core_find_owner(const struct client *client, int64_t id)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        for (size_t k = 0; k < alloc->tasks_n; k++) {
            const struct task_runner *task = alloc->tasks[k];
            const struct nm_allocated_task_resources *resources =
                task_runner_resources(task);

            if (!resources || task_runner_is_dead(task))
                continue;
            for (uint32_t n = 0; n < resources->cpu->reserved_cores.n; n++)
                if (resources->cpu->reserved_cores.v[n] == id)
                    return task->plugin && plugin_driver_sets_cores(task->plugin)
                               ? OF_CONTAINER
                               : OF_PROCESS;
        }
    }
    return FREE;
}

void cores_share_unreserved(struct client *client)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_node *node = client->node.desc;
    const nm_list none = { 0 };
    const nm_list *all =
        node ? &node->node_resources->processors->topology->cores : &none;
    nm_ints left = { 0, NM_GET_N(arena, all->n + 1, int64_t) };
    nm_ints boxes = { 0, NM_GET_N(arena, all->n + 1, int64_t) };
    const char *shared;

    for (uint32_t i = 0; i < all->n; i++) {
        int64_t id = (int64_t)NM_AT(nm_core, *all, i)->id;
        int of = core_find_owner(client, id);

        if (of == FREE)
            left.v[left.n++] = id;
        else if (of == OF_CONTAINER)
            boxes.v[boxes.n++] = id;
    }
    if (boxes.n || client->containers_have_cores)
        launcher_reserve_cores(client->launcher, task_env_cores(arena, &boxes), NULL,
                               NULL);
    client->containers_have_cores = boxes.n;
    /* "" means no restriction. It is used if no core is reserved, and also if all cores
     * are reserved, because a task needs at least one core. */
    shared = left.n == all->n ? "" : task_env_cores(arena, &left);
    if (nm_streq(shared, nm_s(client->cores_shared)))
        return;
    free(client->cores_shared);
    client->cores_shared = nm_strdup(shared);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->node.drivers, &iter);)
        cores_send_unreserved(client, iter.val);
}

void cores_send_unreserved(struct client *client, const struct driver_seen *seen)
{
    if (seen->plugin && seen->health == NOMAD_HEALTHY)
        driver_set_cores(seen->plugin, nm_s(client->cores_shared));
}

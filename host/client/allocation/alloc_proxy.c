/* SPDX-License-Identifier: Apache-2.0 */
/* Lets proxies of the service mesh run as programs on nodes without a container engine
 * (fingerprint_proxy.c). The job stays unchanged on the servers. The adapted copy is
 * saved with the allocation, so that a proxy keeps its driver when the agent restarts. */
#include "client/allocation/allocation.h"
#include "client/mesh/mesh.h"
#include "client/network/transparent.h"
#include "jobspec/environment/taskenv.h"
#include "jobspec/jobspec.h"
#include "jobspec/admission/proxy_program.h"

static const struct nm_task *group_find_task(const struct nm_task_group *tg,
                                             const char *name)
{
    for (uint32_t i = 0; tg && i < tg->tasks.n; i++)
        if (nm_streq(NM_AT(nm_task, tg->tasks, i)->name, name))
            return NM_AT(nm_task, tg->tasks, i);
    return NULL;
}

static void proxy_set_program(struct nm_task *task, const char *driver,
                              const char *command, struct nm_arena *arena)
{
    struct nm_value *config = nm_value_map(arena);
    struct nm_value *args = nm_value_get(task->config, "args");

    nm_value_put(arena, config, "command", nm_value_str(arena, command));
    if (args)
        nm_value_put(arena, config, "args", args);
    task->driver = nm_arena_str(arena, driver);
    task->config = config;
}

/* Sets the user of a proxy task. A transparent proxy must run as the user whose
 * connections are not redirected. In a container, the image selects this user. */
static void proxy_set_user(struct nm_task *task, const struct nm_task *now,
                           const char *uid, struct nm_arena *arena)
{
    if (uid && nm_empty(task->user) &&
        !nm_streq(task->driver, jobspec_standard_proxy_driver))
        task->user = now ? nm_arena_str(arena, nm_s(now->user))
                         : nm_arena_printf(arena, "%s:%s", uid, uid);
}

static struct nm_alloc *alloc_copy_without_other_groups(const struct nm_alloc *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_task_group *group = task_env_group(alloc);
    struct nm_alloc *part = NM_SHALLOW(arena, nm_alloc, alloc);
    struct nm_alloc *copy;

    part->job = NULL; /* NM_COPY() would share it, and keep the whole answer. */
    copy = NM_COPY(NULL, nm_alloc, part);
    if (group) {
        struct nm_job *job = NM_SHALLOW(arena, nm_job, alloc->job);

        job->task_groups = (nm_list){ 0 };
        nm_list_push(arena, &job->task_groups, (void *)group);
        copy->job = NM_COPY(nm_arena_of(copy), nm_job, job);
    }
    return copy;
}

struct nm_alloc *alloc_new_adapted(const struct client *client,
                                   const struct nm_alloc *alloc,
                                   const struct nm_task_group *running)
{
    struct nm_alloc *copy = alloc_copy_without_other_groups(alloc);
    const nomad_map *attrs = client->node.desc ? &client->node.desc->attributes : NULL;
    const char *driver = attrs ? nm_map_value(attrs, NM_PROXY_DRIVER) : NULL;
    const char *command = attrs ? nm_map_value(attrs, NM_PROXY_COMMAND) : NULL;
    const struct nm_task_group *tg = task_env_group(copy);

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        struct nm_task *task = tg->tasks.v[i];
        const struct nm_task *now = group_find_task(running, task->name);
        bool is_standard = jobspec_task_is_standard_proxy(task);

        if (jobspec_task_is_own_proxy(task))
            task_adapt_own_proxy(client, task, now);
        /* The node has checked only the present driver. An update in place can remove
         * `kind`, so a task that is no longer a proxy must also keep its driver. */
        if (now && !nm_streq(now->driver, task->driver)) {
            task->driver = nm_arena_str(nm_arena_of(copy), now->driver);
            task->config =
                now->config ? nm_value_copy(nm_arena_of(copy), now->config) : NULL;
        }
        if (!is_standard)
            continue;
        if (!now && driver && command &&
            jobspec_node_allows_proxy_program(client->node.desc, alloc->namespace))
            proxy_set_program(task, driver, command, nm_arena_of(copy));
        proxy_set_user(task, now, transparent_get_uid(client, tg), nm_arena_of(copy));
    }
    return copy;
}

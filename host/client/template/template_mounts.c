/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts files of templates with an absolute destination, such as "/app/config.json",
 * into the task. Otherwise the task would see its image or the node's folders at this
 * path. A mount of the job at the same path has precedence. */
#include "client/task/task.h"
#include "client/template/template_hook.h"

/* Returns true if the driver's configuration mounts something at the path: as
 * "source:target[:options]" of a volume, or as the target of a mount. */
static bool config_mounts_at(const struct nm_value *config, const char *key,
                             const char *path)
{
    size_t n = strlen(path);

    if (!config)
        return false;
    if (config->type == NM_STRING) {
        const char *at = strstr(config->s, path);

        return at && (at[n] == '\0' || at[n] == ':') &&
               (at == config->s ? nm_streq(key, "target") : at[-1] == ':');
    }
    for (size_t i = 0;
         (config->type == NM_MAP || config->type == NM_LIST) && i < config->n; i++)
        if (config_mounts_at(config->v[i], config->type == NM_MAP ? config->k[i] : key,
                             path))
            return true;
    return false;
}

static bool mount_is_below(const char *path, const char *dir)
{
    size_t n = strlen(dir);

    while (n && dir[n - 1] == '/')
        n--;
    return !strncmp(path, dir, n) && (path[n] == '/' || !path[n]);
}

static bool mount_path_is_used(const struct task_runner *task, const nm_list *mounts,
                               const char *path)
{
    static const char *const own[] = { "/local", "/secrets", "/alloc" };

    for (size_t i = 0; i < NM_COUNT(own); i++)
        if (mount_is_below(path, own[i]))
            return true;
    for (uint32_t i = 0; i < mounts->n; i++)
        if (mount_is_below(path, NM_AT(nomad_mount, *mounts, i)->task_path))
            return true;
    return config_mounts_at(task->task->config, "", path);
}

void template_mounts_add(struct task_runner *task, const struct task_env *env,
                         struct nm_arena *arena, nm_list *mounts)
{
    const nm_list others = *mounts;

    if (plugin_driver_flags(task->plugin) & NOMAD_NO_MOUNTS)
        return;
    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = NM_AT(nm_template, task->task->templates, i);
        const char *path = task_env_replace(env, arena, nm_s(template->dest_path)), *rel;
        struct nomad_mount *mount;

        if (*path != '/' || !plugin_driver_hides(task->plugin, path) ||
            mount_path_is_used(task, &others, path))
            continue;
        rel = hook_path(task, env, arena, template->dest_path, true, NM_UNREAD);
        if (!rel)
            continue;
        mount = NM_GET(arena, struct nomad_mount);
        *mount = (struct nomad_mount){
            .size = sizeof *mount,
            .host_path =
                nm_arena_printf(arena, "%s/%s", task->alloc->client->o.alloc_dir, rel),
            .task_path = path,
            .propagation = "private",
        };
        nm_list_push(arena, mounts, mount);
    }
}

nm_list template_mounts(struct task_runner *task, const struct task_env *env,
                        struct nm_arena *arena)
{
    nm_list all = { 0 };

    for (uint32_t i = 0; i < task->mounts.n; i++)
        nm_list_push(arena, &all, task->mounts.v[i]);
    template_mounts_add(task, env, arena, &all);
    return all;
}

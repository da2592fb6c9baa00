/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts files of templates with an absolute destination, such as "/app/config.json",
 * into the task. Otherwise the task would see its image or the node's folders at this
 * path. A mount of the job at the same path has precedence. */
#include <limits.h>

#include "base/memory/hash.h"
#include "client/task/task.h"
#include "client/template/template_hook.h"

/* Adds the target of a mount, up to the next colon. */
static void targets_add(struct nm_places *targets, const char *text,
                        struct nm_arena *arena)
{
    size_t length = strcspn(text, ":");

    if (*text == '/' && length < PATH_MAX)
        nm_places_insert(targets, nm_arena_strn(arena, text, length));
}

/* Adds the paths at which the driver's configuration mounts something: as
 * "source:target[:options]" of a volume, or as the target of a mount. */
static void config_list_targets(const struct nm_value *config, const char *key,
                                struct nm_places *targets, struct nm_arena *arena)
{
    if (!config)
        return;
    if (config->type == NM_STRING) {
        const char *colon = strchr(config->s, ':');

        if (nm_streq(key, "target"))
            targets_add(targets, config->s, arena);
        else if (colon)
            targets_add(targets, colon + 1, arena);
    }
    for (size_t i = 0;
         (config->type == NM_MAP || config->type == NM_LIST) && i < config->n; i++)
        config_list_targets(config->v[i], config->type == NM_MAP ? config->k[i] : key,
                            targets, arena);
}

/* Returns the folders that cover a template, without slashes at their end. */
static nomad_strings mounts_list_folders(const nm_list *mounts, struct nm_arena *arena)
{
    static const char *const own[] = { "/local", "/secrets", "/alloc" };
    nomad_strings folders = { 0 };

    for (size_t i = 0; i < NM_COUNT(own); i++)
        nm_strings_push(arena, &folders, own[i]);
    for (uint32_t i = 0; i < mounts->n; i++) {
        const char *path = NM_AT(nomad_mount, *mounts, i)->task_path;
        size_t length = strlen(path);

        while (length && path[length - 1] == '/')
            length--;
        if (length < PATH_MAX)
            nm_strings_push(arena, &folders, nm_arena_strn(arena, path, length));
    }
    return folders;
}

static bool folders_cover_path(const nomad_strings *folders, const char *path)
{
    for (uint32_t i = 0; i < folders->n; i++) {
        size_t length = strlen(folders->v[i]);

        if (!strncmp(path, folders->v[i], length) &&
            (path[length] == '/' || !path[length]))
            return true;
    }
    return false;
}

void template_mounts_add(struct task_runner *task, const struct task_env *env,
                         struct nm_arena *arena, nm_list *mounts)
{
    _cleanup_(nm_places_done) struct nm_places targets = { 0 };
    nomad_strings folders;

    if (!task->task->templates.n || (plugin_driver_flags(task->plugin) & NOMAD_NO_MOUNTS))
        return;
    folders = mounts_list_folders(mounts, arena);
    config_list_targets(task->task->config, "", &targets, arena);
    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = NM_AT(nm_template, task->task->templates, i);
        const char *path = task_env_replace(env, arena, nm_s(template->dest_path)), *rel;
        struct nomad_mount *mount;

        if (*path != '/' || !plugin_driver_hides(task->plugin, path) ||
            nm_places_get(&targets, path) != NM_NOWHERE ||
            folders_cover_path(&folders, path))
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

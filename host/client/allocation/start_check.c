/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the paths and names of a task before its start. */
#include "client/allocation/start_check.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/memory/hash.h"
#include "base/resolve.h"
#include "client/allocation/allocation.h"
#include "client/allocation/start_prediction.h"
#include "client/hooks/artifact.h"
#include "client/hooks/artifact_stage.h"
#include "client/template/template_hook.h"
#include "client/volumes/storage.h"

/* A task with more pairs of a template and an artifact is not checked for collisions,
 * because each pair costs a lookup. */
#define COLLISION_PAIRS_MAX 1024
#define COLLISION_DEPTH_MAX 32 /* Each folder of a path costs a lookup, too. */

int task_list_host_mounts(struct task_runner *task, struct nm_arena *arena, nm_list *ret,
                          struct nm_error *reterr)
{
    *ret = (nm_list){ 0 };
    for (uint32_t i = 0; i < task->task->volume_mounts.n; i++) {
        struct nm_error error = { 0 };
        struct nomad_mount *mount = hook_volumes_predict_mount(task, i, arena, &error);

        if (error.code == -EACCES)
            return nm_fail(reterr, error.code, "%s", error.what);
        /* A storage plugin will mount its volume below this folder. */
        if (mount && nm_empty(mount->host_path))
            mount->host_path = storage_base(task->alloc->client, arena);
        if (mount)
            nm_list_push(arena, ret, mount);
    }
    return 0;
}

/* Returns the template sources and identity files in the allocation's folder. */
static nomad_strings task_list_paths(const struct task_runner *task,
                                     struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    nomad_strings paths = task_list_identity_paths(spec, arena);

    for (uint32_t i = 0; i < spec->templates.n; i++) {
        const struct nm_template *template = spec->templates.v[i];

        if (nm_empty(template->embedded_tmpl) && !alloc_can_read_node_files(task->alloc))
            nm_strings_push(arena, &paths, nm_s(template->source_path));
    }
    return paths;
}

/* Returns the value of a folder of `path` in `places`, or NM_NOWHERE. */
static uint32_t places_find_parent(const struct nm_places *places, const char *path,
                                   struct nm_arena *arena)
{
    char *parent = nm_arena_strn(arena, path, strnlen(path, PATH_MAX));
    char *slash = strchr(parent, '/');
    uint32_t found = NM_NOWHERE;

    for (int depth = 0; slash && found == NM_NOWHERE && depth < COLLISION_DEPTH_MAX;
         depth++) {
        *slash = '\0';
        found = nm_places_get(places, parent);
        *slash = '/';
        slash = strchr(slash + 1, '/');
    }
    return found;
}

/* Returns a path whose folders the artifact creates for any source, or "". The mode "dir"
 * can create nothing, and a refresh can replace the destination. */
static const char *artifact_predict_entry(struct task_runner *task,
                                          const struct nm_task_artifact *artifact,
                                          const struct task_env *env,
                                          struct nm_arena *arena)
{
    const char *text = artifact->relative_dest, *path;

    if (nm_empty(text) || !nm_empty(artifact->refresh) ||
        nm_streq(artifact->getter_mode, "dir") ||
        !value_is_known(task, env, arena, nm_value_str(arena, text)))
        return "";
    path = hook_path(task, env, arena, text, true, NM_UNREAD);
    if (!path || nm_streq(artifact->getter_mode, "file"))
        return nm_s(path);
    return nm_arena_printf(arena, "%s/", path);
}

/* Fails if the file of an identity and that of a template would contain each other.
 * `files` has the path of each template or NULL, and `places` finds them. */
static int task_check_identity_files(struct task_runner *task, const struct task_env *env,
                                     const char *const *files, struct nm_places *places,
                                     struct nm_arena *arena, struct nm_error *reterr)
{
    _cleanup_(nm_places_done) struct nm_places identities = { 0 };
    nomad_strings texts = task_list_identity_paths(task->task, arena);
    uint32_t found = NM_NOWHERE, count = task->task->templates.n;

    for (uint32_t i = 0; count && found == NM_NOWHERE && i < texts.n; i++) {
        const char *path = hook_path(task, env, arena, texts.v[i], true, NM_UNREAD);

        if (!path || !value_is_known(task, env, arena, nm_value_str(arena, texts.v[i])))
            continue;
        nm_places_put(&identities, path, i);
        if (places_find_parent(places, path, arena) != NM_NOWHERE)
            found = i;
    }
    for (uint32_t i = 0; texts.n && found == NM_NOWHERE && i < count; i++)
        found = places_find_parent(&identities, nm_s(files[i]), arena);
    if (found == NM_NOWHERE)
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "the filepath '%.200s' of an identity is above or below the file of a "
                   "template: change one of the paths",
                   texts.v[found]);
}

/* Checks the destinations of templates whose variables are known. */
static int task_check_destinations(struct task_runner *task, const struct task_env *env,
                                   struct nm_arena *arena, struct nm_error *reterr)
{
    _cleanup_(nm_places_done) struct nm_places places = { 0 };
    const nm_list *templates = &task->task->templates;
    const char **files = NM_GET_N(arena, templates->n + 1, const char *);

    for (uint32_t i = 0; i < templates->n; i++) {
        const char *path = nm_s(NM_AT(nm_template, *templates, i)->dest_path);

        if (!value_is_known(task, env, arena, nm_value_str(arena, path)))
            continue;
        files[i] = hook_template_destination(task, env, arena, path, reterr);
        if (!files[i])
            return reterr->code;
        nm_places_put(&places, files[i], i);
    }
    for (uint32_t i = 0; i < templates->n; i++)
        if (places_find_parent(&places, nm_s(files[i]), arena) != NM_NOWHERE)
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is below the file "
                           "of another template: change one of the destinations",
                           NM_AT(nm_template, *templates, i)->dest_path);
    if (task_check_identity_files(task, env, files, &places, arena, reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; templates->n && i < task->task->artifacts.n; i++) {
        const char *entry =
            artifact_predict_entry(task, task->task->artifacts.v[i], env, arena);
        uint32_t found = places_find_parent(&places, entry, arena);

        if (found != NM_NOWHERE)
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is the folder of an "
                           "artifact: change one of the destinations",
                           NM_AT(nm_template, *templates, found)->dest_path);
    }
    return 0;
}

int task_check_paths(struct task_runner *task, struct nm_arena *arena,
                     struct nm_error *reterr)
{
    nomad_strings paths = task_list_paths(task, arena);
    const struct task_env *env =
        paths.n || task->task->templates.n ? task_runner_env(task, arena) : NULL;

    if (task_check_destinations(task, env, arena, reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; i < paths.n; i++)
        if (value_is_known(task, env, arena, nm_value_str(arena, paths.v[i])) &&
            !hook_template_destination(task, env, arena, paths.v[i], reterr))
            return reterr->code;
    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = task->task->templates.v[i];
        const char *source = nm_s(template->source_path);

        if (value_is_known(task, env, arena, nm_value_str(arena, source)) &&
            template_source_check(task, env, template, reterr) < 0)
            return reterr->code;
    }
    return 0;
}

/* Returns true if the staged downloads have a folder at `path`, or a file in place of a
 * parent folder. All downloads that can contain `path` must block it, because a folder of
 * one artifact can replace a file of another one. */
static bool artifacts_block_path(struct task_runner *task, int alloc_dir,
                                 const char *path)
{
    bool is_blocked = false;

    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        const struct artifact_slot *slot = artifact_slot_get(task, i);
        size_t length = strlen(slot->target);
        _cleanup_free_ char *staged = NULL;
        _cleanup_close_ int fd = -1;
        struct stat status;

        if (!length || !nm_has_prefix(path, slot->target) ||
            (path[length] && path[length] != '/'))
            continue;
        staged = nm_asprintf("%s%s", slot->contents, path + length);
        fd = nm_resolve_beneath(alloc_dir, staged, O_NOFOLLOW);
        if (fd != -ENOTDIR &&
            (fd < 0 || fstat(fd, &status) < 0 || !S_ISDIR(status.st_mode)))
            return false;
        is_blocked = true;
    }
    return is_blocked;
}

int task_check_collisions(struct task_runner *task, struct nm_error *reterr)
{
    const nm_list *templates = &task->task->templates;
    size_t pair_count = (size_t)templates->n * task->task->artifacts.n;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    _cleanup_close_ int alloc_dir = -1;
    const struct task_env *env;

    if (!pair_count || pair_count > COLLISION_PAIRS_MAX)
        return 0;
    env = task_runner_env(task, arena);
    if (!task_has_final_downloads(task, env, arena))
        return 0;
    alloc_dir = open(task->alloc->client->o.alloc_dir, O_PATH | O_CLOEXEC);
    for (uint32_t i = 0; alloc_dir >= 0 && i < templates->n; i++) {
        const char *text = nm_s(NM_AT(nm_template, *templates, i)->dest_path);
        const char *path = hook_path(task, env, arena, text, true, NM_UNREAD);

        if (path && nm_has_prefix(path, folder) &&
            value_is_known(task, env, arena, nm_value_str(arena, text)) &&
            artifacts_block_path(task, alloc_dir, path))
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is a downloaded "
                           "folder, or is below a downloaded file: change the "
                           "destination of the template or of the artifact",
                           text);
    }
    return 0;
}

/* Returns false if `path` is in the task's folder, and nothing writes it before the
 * templates are read. Hooks write to secrets/, and other tasks to the shared folder. */
static bool task_can_have_file(struct task_runner *task, const struct task_env *env,
                               const nomad_strings *provided, const char *path,
                               struct nm_arena *arena)
{
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const char *inside = hook_path(task, env, arena, path, true, NM_UNREAD);

    if (!inside || !nm_has_prefix(inside, folder) ||
        !value_is_known(task, env, arena, nm_value_str(arena, path)))
        return true;
    inside += strlen(folder);
    for (uint32_t i = 0; i < provided->n; i++) {
        const char *written = provided->v[i] + strspn(provided->v[i], "/");
        size_t length = strlen(written);

        if (!length || (nm_has_prefix(inside, written) &&
                        (!inside[length] || inside[length] == '/')))
            return true;
    }
    return nm_has_prefix(inside, "secrets/");
}

int task_check_template_sources(struct task_runner *task, struct nm_arena *arena,
                                struct nm_error *reterr)
{
    const nm_list *templates = &task->task->templates;
    const nomad_strings *provided = NULL;
    const struct task_env *env = NULL;

    if (task->alloc->client->o.template_any_file)
        return 0;
    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *source = nm_s(template->source_path);

        if (!nm_empty(template->embedded_tmpl))
            continue;
        if (!env) {
            env = task_runner_env(task, arena);
            /* All sources are read before the first template is rendered. */
            provided = task_list_provided_paths(task, false, arena);
        }
        if (provided && !task_can_have_file(task, env, provided, source, arena))
            return nm_fail(reterr, -ENOENT,
                           "the source \"%.200s\" of a template is read from the folder "
                           "of the task, but no artifact provides it; write data = "
                           "file(\"PATH\") for a file beside the job file; if a task of "
                           "the group creates it, %s",
                           source,
                           task_distrusts_disk(task)
                               ? "list the namespace in the client's option "
                                 "\"shared_templates.namespaces\""
                               : "set update.prefetch = false");
    }
    return 0;
}

int task_check_mount_targets(struct task_runner *task, struct nm_arena *arena,
                             struct nm_error *reterr)
{
    const nm_list *mounts = &task->task->volume_mounts;
    const struct task_env *env;

    if (!mounts->n || plugin_driver_isolation(task->plugin) != NOMAD_FS_CHROOT)
        return 0;
    env = task_runner_env(task, arena);
    for (uint32_t i = 0; i < mounts->n; i++) {
        const char *target = task_predict_text(
            task, env, NM_AT(nm_volume_mount, *mounts, i)->destination, arena);

        if (!nm_path_is_below_root(target))
            return nm_fail(reterr, NM_EINVALID,
                           "the destination \"%.200s\" of a volume_mount is invalid; "
                           "write a path below / without \"..\", such as \"/data\"",
                           target);
    }
    return 0;
}

int task_check_hostname(struct task_runner *task, struct nm_arena *arena,
                        struct nm_error *reterr)
{
    const nm_list *networks = &task->alloc->tg->networks;
    const char *name;

    if (!networks->n || plugin_driver_isolation(task->plugin) != NOMAD_FS_CHROOT)
        return 0;
    name = nm_s(NM_AT(nm_network_resource, *networks, 0)->hostname);
    if (strstr(name, "${"))
        name = task_predict_text(task, task_runner_env(task, arena), name, arena);
    if (strlen(name) <= HOST_NAME_MAX)
        return 0;
    return nm_fail(reterr, -EINVAL,
                   "hostname has %zu bytes, but Linux accepts %d; shorten \"%s\"",
                   strlen(name), HOST_NAME_MAX, name);
}

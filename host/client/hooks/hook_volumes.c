/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the volumes of the group to the mounts of the task: host volumes, and volumes that
 * a storage plugin mounted before the first task of the group started. After a restart of
 * the machine, the hook waits until the plugin has mounted its volumes again. For a
 * driver that cannot mount (raw_exec), the hook fails. */
#include "client/hooks/hooks.h"
#include "client/state/alloc_memory.h"
#include "client/volumes/host_volumes.h"
#include "client/volumes/volumes.h"

static bool volume_is_csi(const struct nm_volume_request *request)
{
    return request && nm_streq(request->type, "csi");
}

/* Refuses to write to a host volume that contains a path of the agent or of another
 * volume: the task could replace this path with a link. Also refuses to write to a volume
 * that tasks can read without mounting it. */
static int volume_check_nesting(struct task_runner *task, const char *name,
                                const struct nm_client_host_volume_config *config,
                                struct nm_error *reterr)
{
    const struct client *client = task->alloc->client;
    const char *path;

    if (client_allows_outer_volumes(client, task->alloc->alloc->namespace))
        return 0;
    path = guarded_paths_find_inside(client, config);
    if (path)
        return nm_fail(reterr, -EACCES,
                       "volume '%.60s' contains '%.200s', which the agent or another "
                       "volume uses: mount it read-only, without propagation_mode and "
                       "selinux_label, or add the namespace to the "
                       "client's option \"outer_volumes.namespaces\"",
                       name, path);
    path = guarded_paths_find_chroot(client, config);
    if (path)
        return nm_fail(reterr, -EACCES,
                       "volume '%.60s' is in '%.200s' of chroot_env, where the tasks of "
                       "all namespaces can read it: move the volume, mount it read-only, "
                       "or add the namespace to the client's option "
                       "\"outer_volumes.namespaces\"",
                       name, path);
    return 0;
}

static bool mount_is_private(const struct nm_volume_mount *mount)
{
    return nm_empty(mount->propagation_mode) ||
           nm_streq(mount->propagation_mode, "private");
}

/* Returns true if the task could write to later mounts below a read-only mount. The
 * kernel copies such a mount with its own options (mount_namespaces(7)). */
static bool mount_has_untrusted_propagation(const struct task_runner *task,
                                            const struct nm_volume_mount *mount)
{
    return !mount_is_private(mount) &&
           !client_allows_propagation(task->alloc->client, task->alloc->alloc->namespace);
}

/* Returns true if the mount lets the task change files or labels of a writable volume. */
static bool mount_can_change_volume(const struct task_runner *task,
                                    const struct nm_volume_mount *mount)
{
    return !mount->read_only || mount_has_untrusted_propagation(task, mount) ||
           !nm_empty(mount->se_linux_label);
}

/* Returns the path of the volume on this node, or NULL and the error. The path is empty
 * for a CSI volume that is not mounted. */
static const char *volume_find_path(struct task_runner *task, struct nm_arena *arena,
                                    const struct nm_volume_mount *mount,
                                    const struct nm_volume_request *request,
                                    bool *ret_read_only, struct nm_error *reterr)
{
    const struct nm_client_host_volume_config *config;

    *ret_read_only = false;
    if (volume_is_csi(request))
        return nm_arena_str(arena, nm_s(alloc_volume_path(task->alloc, mount->volume)));
    if (!nm_empty(request->type) && !nm_streq(request->type, "host")) {
        nm_fail(reterr, -ENOTSUP, "volume '%s': type '%s' is not supported by this node",
                mount->volume, request->type);
        return NULL;
    }
    config = host_volumes_find(
        task->alloc->client, host_volume_source_name(task->alloc->alloc, request, arena));
    if (!config) {
        nm_fail(reterr, -ENOENT, "volume '%s': this node has no host volume '%s'",
                mount->volume, request->source);
        return NULL;
    }
    if (host_volume_is_being_deleted(task->alloc->client, config)) {
        nm_fail(reterr, -ENOENT, "volume '%s': the host volume '%s' is being deleted",
                mount->volume, config->name);
        return NULL;
    }
    if (!host_volume_allows_namespace(task->alloc->client, config,
                                      task->alloc->alloc->namespace)) {
        nm_fail(reterr, -EACCES,
                "volume '%s': the host volume '%s' belongs to another namespace",
                mount->volume, config->name);
        return NULL;
    }
    if (!config->read_only && !request->read_only &&
        mount_can_change_volume(task, mount) &&
        volume_check_nesting(task, mount->volume, config, reterr) < 0)
        return NULL;
    *ret_read_only = config->read_only;
    return config->path;
}

/* Fills in the mount, with an empty target. */
static int volume_resolve_mount(struct task_runner *task,
                                const struct nm_volume_mount *volume_mount,
                                struct nm_arena *arena, struct nomad_mount *mount,
                                struct nm_error *reterr)
{
    const struct nm_volume_request *request =
        NM_DICT_GET(nm_volume_request, task->alloc->tg->volumes, volume_mount->volume);
    const char *path;
    bool read_only;

    if (!request)
        return nm_fail(reterr, NM_EINVALID,
                       "the task group has no volume "
                       "'%s'",
                       volume_mount->volume);
    path = volume_find_path(task, arena, volume_mount, request, &read_only, reterr);
    if (!path)
        return reterr->code;
    mount->size = sizeof *mount;
    mount->host_path = path;
    mount->task_path = "";
    mount->readonly = read_only || request->read_only || volume_mount->read_only;
    mount->propagation = nm_arena_str(arena, mount_is_private(volume_mount)
                                                 ? "private"
                                                 : volume_mount->propagation_mode);
    if ((read_only || request->read_only) &&
        mount_has_untrusted_propagation(task, volume_mount))
        return nm_fail(reterr, -EACCES,
                       "volume '%s' is read-only, but later mounts below it would be "
                       "writable: remove propagation_mode, or add the namespace to the "
                       "client's option \"propagation.namespaces\"",
                       volume_mount->volume);
    if ((read_only || request->read_only) && !nm_empty(volume_mount->se_linux_label) &&
        client_is_hardened(task->alloc->client))
        return nm_fail(reterr, -EACCES,
                       "volume '%s' is read-only, so a client with \"driver.hardened\" "
                       "does not change its labels: remove selinux_label, and label the "
                       "files on the node",
                       volume_mount->volume);
    mount->selinux_label = nm_arena_str(arena, nm_s(volume_mount->se_linux_label));
    return 0;
}

struct nomad_mount *hook_volumes_predict_mount(struct task_runner *task, uint32_t index,
                                               struct nm_arena *arena,
                                               struct nm_error *reterr)
{
    const struct nm_volume_mount *wanted = task->task->volume_mounts.v[index];
    struct nomad_mount *mount = NM_GET(arena, struct nomad_mount);

    return volume_resolve_mount(task, wanted, arena, mount, reterr) < 0 ? NULL : mount;
}

int hook_volumes_check(const struct task_runner *task, struct nm_error *reterr)
{
    struct plugin *plugin =
        plugins_find(task->alloc->client->plugins, NOMAD_DRIVER, task->task->driver);

    if (task->task->volume_mounts.n && plugin &&
        (plugin_driver_flags(plugin) & NOMAD_NO_MOUNTS))
        return nm_fail(reterr, -ENOTSUP,
                       "task driver \"%s\" for \"%s\" does not support host volumes",
                       task->task->driver, task->task->name);
    if (client_allows_outer_volumes(task->alloc->client, task->alloc->alloc->namespace))
        return 0;
    return guarded_paths_check_driver(task->alloc->client, task->task->driver, reterr);
}

static void volumes_add_mounts(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct task_env *env = task_runner_env(task, arena);
    struct nm_error error = { 0 };

    (void)hook_volumes_check(task, &error);
    for (uint32_t i = 0; !error.code && i < task->task->volume_mounts.n; i++) {
        const struct nm_volume_mount *wanted = task->task->volume_mounts.v[i];
        struct nomad_mount *mount = NM_GET(task->mount_arena, struct nomad_mount);

        if (volume_resolve_mount(task, wanted, task->mount_arena, mount, &error) < 0)
            break;
        if (nm_empty(mount->host_path)) {
            nm_fail(&error, -ENOENT, "volume '%s' is not mounted on this node",
                    wanted->volume);
            break;
        }
        mount->task_path = task_env_replace(env, task->mount_arena, wanted->destination);
        nm_list_push(task->mount_arena, &task->mounts, mount);
    }
    if (error.code ||
        alloc_memory_charge(task->alloc, task->mount_arena, 0, &error) < 0) {
        nm_arena_free(nm_take(&task->mount_arena));
        task->mounts = (nm_list){ 0 };
    }
    task_runner_hook_end(task, error.code ? &error : NULL);
}

struct volume_waiter {
    struct task_runner *task;
    struct change_wait volumes;
};

static void volumes_finish_wait(struct volume_waiter *waiter,
                                const struct nm_error *error)
{
    struct task_runner *task = waiter->task;

    change_wait_cancel(&waiter->volumes);
    task->hook_data[HOOK_volumes] = NULL;
    free(waiter);
    if (error)
        task_runner_hook_end(task, error);
    else
        volumes_add_mounts(task);
}

static void volumes_check_ready(void *arg)
{
    struct volume_waiter *waiter = arg;
    struct nm_error error = { 0 };
    int r = alloc_volumes_check_ready(waiter->task->alloc, &error);

    if (r == 0)
        change_wait(waiter->task->alloc->client, &waiter->volumes, volumes_check_ready,
                    waiter);
    else
        volumes_finish_wait(waiter, r < 0 ? &error : NULL);
}

static bool volumes_need_storage(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->volume_mounts.n; i++)
        if (volume_is_csi(NM_DICT_GET(
                nm_volume_request, task->alloc->tg->volumes,
                NM_AT(nm_volume_mount, task->task->volume_mounts, i)->volume)))
            return true;
    return false;
}

void hook_volumes_start(struct task_runner *task)
{
    struct volume_waiter *waiter;
    struct nm_error error = { 0 };

    nm_arena_free(nm_take(&task->mount_arena));
    task->mounts = (nm_list){ 0 };
    if (task->task->volume_mounts.n == 0) {
        task_runner_hook_end(task, hook_volumes_check(task, &error) < 0 ? &error : NULL);
        return;
    }
    task->mount_arena = nm_arena_new();
    if (!volumes_need_storage(task)) {
        volumes_add_mounts(task);
        return;
    }
    waiter = task->hook_data[HOOK_volumes] = nm_alloc(sizeof *waiter);
    waiter->task = task;
    volumes_check_ready(waiter);
}

void hook_volumes_cancel(struct task_runner *task)
{
    struct volume_waiter *waiter = task->hook_data[HOOK_volumes];
    struct nm_error error = { 0 };

    if (!waiter)
        return;
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    volumes_finish_wait(waiter, &error);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Supports tasks that are storage plugins (csi_plugin). Such a task gets a folder for its
 * socket, a folder for mounting volumes, and the node's /dev. When the plugin answers on
 * the socket, the node offers its storage. The names are those that CSI plugins expect:
 * see "csi_plugin" in docs/reference/JOB.md. */
#include <sys/stat.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "client/hooks/hooks.h"
#include "client/volumes/storage.h"
#include "model/service_fault.h"

#define HEALTHY_EVENT "Plugin became healthy"
#define HEALTH_WAIT (30 * NM_SECOND)
#define INSIDE "/local/csi" /* default path of the volumes inside the task */

struct storage_supervisor {
    struct task_runner *task;
    struct client_storage *storage;
    struct nm_timer patience; /* timeout for the plugin's first answer */
    bool well;                /* the health that the last event reported */
};

/* Creates or removes the folders of a plugin on a worker thread. */
struct storage_folders {
    struct nm_work work;
    struct nm_arena *arena;   /* owns this struct */
    struct task_runner *task; /* not for the worker thread */
    const char *socket_dir, *socket, *mount_root;
    struct nm_error error;
};

static const struct nm_task_csi_plugin_config *
storage_config(const struct task_runner *task)
{
    return task->task->csi_plugin_config;
}

/* Each plugin of a group needs its own folder, because the socket has a fixed name. Task
 * names could exceed the length of a socket's address, so further plugins get a number.
 */
static const char *storage_socket_dir(const struct task_runner *task,
                                      struct nm_arena *arena)
{
    const struct alloc_runner *alloc = task->alloc;
    const char *folder = nm_arena_printf(arena, "%s/plugins/%s",
                                         storage_base(alloc->client, arena), alloc->id);
    unsigned number = 0;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        if (nm_streq(alloc->tasks[i]->task->name, task->task->name))
            break;
        number += storage_config(alloc->tasks[i]) != NULL;
    }
    return number ? nm_arena_printf(arena, "%s.%u", folder, number) : folder;
}

static const char *storage_mount_root(const struct task_runner *task,
                                      struct nm_arena *arena)
{
    const struct nm_task_csi_plugin_config *config = storage_config(task);

    return nm_arena_printf(arena, "%s/%s/%s", storage_base(task->alloc->client, arena),
                           config->type, config->id);
}

/* Returns true if the task has no root folder of its own, so that it uses the node's
 * paths. */
static bool storage_task_sees_node(const struct task_runner *task)
{
    const struct plugin *plugin =
        plugins_find(task->alloc->client->plugins, NOMAD_DRIVER, task->task->driver);

    return !plugin || (plugin_driver_flags(plugin) & NOMAD_NO_MOUNTS) ||
           plugin_driver_isolation(plugin) == NOMAD_FS_NONE;
}

static const char *storage_path_in_task(const struct task_runner *task,
                                        struct nm_arena *arena)
{
    const char *base = storage_config(task)->stage_publish_base_dir;

    return storage_task_sees_node(task) ? storage_mount_root(task, arena)
           : nm_empty(base)             ? INSIDE
                                        : base;
}

/* ---- folders ----------------------------------------------------------------------- */
static int path_create_folders(const char *path, struct nm_error *reterr)
{
    _cleanup_free_ char *copy = nm_strdup(path);

    for (char *text = copy; text;) {
        text = strchr(text + 1, '/');
        if (text)
            *text = 0;
        if (mkdir(copy, 0700) < 0 && errno != EEXIST)
            return nm_fail(reterr, -errno, "cannot create the folder '%s': %s", copy,
                           strerror(errno));
        if (text)
            *text = '/';
    }
    return 0;
}

static void storage_folders_create(void *arg)
{
    struct storage_folders *folders = arg;

    if (path_create_folders(folders->socket_dir, &folders->error) < 0 ||
        path_create_folders(folders->mount_root, &folders->error) < 0)
        return;
    /* A plugin that was killed leaves its socket. */
    if (unlink(folders->socket) < 0 && errno != ENOENT)
        nm_fail(&folders->error, -errno, "cannot remove '%s': %s", folders->socket,
                strerror(errno));
}

static void storage_folders_remove(void *arg)
{
    const struct storage_folders *folders = arg;

    unlink(folders->socket);
    rmdir(folders->socket_dir); /* fails if the plugin has left files */
}

static void storage_folders_free(struct storage_folders *folders)
{
    task_runner_request_end(folders->task);
    nm_arena_free(folders->arena);
}

static void storage_folders_on_created(void *arg)
{
    struct storage_folders *folders = arg;

    task_runner_hook_end(folders->task, folders->error.code ? &folders->error : NULL);
    storage_folders_free(folders);
}

static void storage_folders_start(struct task_runner *task, void (*run)(void *arg),
                                  void (*done)(void *arg))
{
    struct nm_env *env = task->alloc->client->env;
    struct nm_arena *arena = nm_arena_new();
    struct storage_folders *folders = NM_GET(arena, struct storage_folders);

    folders->work = (struct nm_work){ .run = run, .done = done, .arg = folders };
    folders->arena = arena;
    folders->task = task;
    folders->socket_dir = storage_socket_dir(task, arena);
    folders->socket = nm_arena_printf(arena, "%s/csi.sock", folders->socket_dir);
    folders->mount_root = storage_mount_root(task, arena);
    task_runner_request_begin(task);
    env->work(env, &folders->work);
}

static void storage_folders_on_removed(void *arg)
{
    struct storage_folders *folders = arg;
    struct task_runner *task = folders->task;

    task->is_removing_socket = false;
    if (task->hook_busy && task->hook == HOOK_storage) /* The task was started again. */
        storage_folders_start(task, storage_folders_create, storage_folders_on_created);
    storage_folders_free(folders);
}

/* ---- before the start -------------------------------------------------------------- */
static void storage_add_mount(struct nm_arena *arena, nm_list *mounts, const char *from,
                              const char *to, const char *spread)
{
    struct nomad_mount *mount = NM_GET(arena, struct nomad_mount);

    *mount = (struct nomad_mount){
        .size = sizeof *mount, .host_path = from, .task_path = to, .propagation = spread
    };
    nm_list_push(arena, mounts, mount);
}

/* Returns true if the task can have the node's /dev and the mounted volumes. A hardened
 * client allows this for the namespaces that a container engine lets control the node. */
static bool storage_task_is_trusted(const struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct client *client = task->alloc->client;
    const char *job_ns = task->alloc->alloc->namespace;
    const struct plugin *driver;
    bool has_list = false;

    if (!client_is_hardened(client))
        return true;
    for (size_t i = 0; (driver = plugins_configured(client->plugins, NOMAD_DRIVER, i));
         i++) {
        const char *listed = plugin_setting(driver, "privileged_namespaces", NULL, arena);

        /* The list of a driver without mounts can concern other machines. */
        if (!listed || !plugin_is_described(driver) ||
            (plugin_driver_flags(driver) & NOMAD_NO_MOUNTS))
            continue;
        if (nm_comma_list_has(listed, "*", 1) ||
            nm_comma_list_has(listed, job_ns, strlen(job_ns)))
            return true;
        has_list = true;
    }
    return !has_list && nm_streq(job_ns, "default");
}

int hook_storage_check(const struct task_runner *task, struct nm_error *reterr)
{
    const struct nm_task_csi_plugin_config *config = storage_config(task);

    if (config && (strchr(config->id, '/') || config->id[0] == '.'))
        return nm_fail(reterr, NM_EINVALID, "'%s' is not a valid ID of a storage plugin",
                       config->id);
    if (config && !nm_streq(config->type, "controller") &&
        !storage_task_sees_node(task) && !storage_task_is_trusted(task))
        return nm_fail(reterr, -EPERM,
                       "a csi_plugin of the type \"%s\" can write the node's /dev and "
                       "volumes: add the namespace \"%s\" to privileged_namespaces of "
                       "the agent's plugin for containers",
                       config->type, task->alloc->alloc->namespace);
    return 0;
}

void hook_storage_add_mounts(const struct task_runner *task, struct nm_arena *arena,
                             nm_list *mounts)
{
    if (!storage_config(task) || storage_task_sees_node(task))
        return;
    storage_add_mount(arena, mounts, storage_socket_dir(task, arena),
                      storage_config(task)->mount_dir, "bidirectional");
    storage_add_mount(arena, mounts, storage_mount_root(task, arena),
                      storage_path_in_task(task, arena), "bidirectional");
    if (storage_task_is_trusted(task)) /* A controller also works without devices. */
        storage_add_mount(arena, mounts, "/dev", "/dev", "private");
}

void hook_storage_env(const struct task_runner *task, struct nm_arena *arena,
                      nomad_map *ret)
{
    const struct nm_task_csi_plugin_config *config = storage_config(task);

    if (config && task->alloc->client->plugins)
        nm_map_set(arena, ret, "CSI_ENDPOINT",
                   nm_arena_printf(arena, "unix://%s/csi.sock",
                                   storage_task_sees_node(task)
                                       ? storage_socket_dir(task, arena)
                                       : config->mount_dir));
}

void hook_storage_start(struct task_runner *task)
{
    struct nm_error error = { 0 };

    if (storage_config(task) && hook_storage_check(task, &error) == 0) {
        /* created by the hook "volumes", which runs before this one */
        if (!task->mount_arena)
            task->mount_arena = nm_arena_new();
        hook_storage_add_mounts(task, task->mount_arena, &task->mounts);
    }
    if (!storage_config(task) || error.code)
        task_runner_hook_end(task, error.code ? &error : NULL);
    else if (!task->is_removing_socket)
        storage_folders_start(task, storage_folders_create, storage_folders_on_created);
}

/* ---- while the task runs ----------------------------------------------------------- */
static int64_t storage_get_health_timeout_ns(const struct task_runner *task)
{
    int64_t timeout_ns = storage_config(task)->health_timeout.ns;

    return timeout_ns > 0 ? timeout_ns : HEALTH_WAIT;
}

/* Counts as a failure of the task, so that its restart policy decides. */
static void storage_on_health_timeout(void *arg)
{
    struct storage_supervisor *supervisor = arg;
    _cleanup_free_ char *error = NULL, *reason = NULL;
    char text[40];

    if (supervisor->storage->healthy || supervisor->task->st != TASK_RUNNING)
        return;
    nm_duration_text(storage_get_health_timeout_ns(supervisor->task), text);
    error =
        nm_asprintf("Error: CSI plugin failed probe: %s", supervisor->storage->health);
    reason = nm_asprintf(
        "CSI plugin did not become healthy before configured %s health timeout", text);
    task_runner_message(supervisor->task, "Plugin became unhealthy", error);
    (void)task_runner_restart(supervisor->task, reason, true, NM_UNREAD);
}

static void storage_on_health_changed(struct client_storage *storage, void *arg)
{
    struct storage_supervisor *supervisor = arg;
    _cleanup_free_ char *text = storage->healthy
                                    ? nm_asprintf("plugin: %s", storage->o.id)
                                    : nm_asprintf("Error: %s", storage->health);

    if (storage->healthy)
        env_timer_cancel(storage->client->env, &supervisor->patience);
    if (storage->healthy != supervisor->well)
        task_runner_message(supervisor->task,
                            storage->healthy ? HEALTHY_EVENT : "Plugin became unhealthy",
                            text);
    supervisor->well = storage->healthy;
    alloc_runner_changed(supervisor->task->alloc);
}

/* A restart of the agent arms the timer again, also for a plugin that started long ago
 * or has been healthy. */
static bool storage_is_starting(const struct storage_supervisor *supervisor)
{
    const struct task_runner *task = supervisor->task;

    for (size_t i = 0; i < task->events_n; i++)
        if (task->events[i]->time > task->started_ns &&
            nm_streq(task->events[i]->type, HEALTHY_EVENT))
            return false;
    return supervisor->patience.armed &&
           env_now(task->alloc->client->env) - task->started_ns <
               storage_get_health_timeout_ns(task);
}

char *alloc_find_storage_fault(const struct alloc_runner *alloc)
{
    bool is_starting = false;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        const struct storage_supervisor *supervisor = task->hook_data[HOOK_storage];

        if (!supervisor || task->st != TASK_RUNNING || !supervisor->storage->probed ||
            supervisor->storage->healthy)
            continue;
        if (!storage_is_starting(supervisor))
            return nm_asprintf("Storage plugin \"%.100s\" is not healthy: %.400s",
                               supervisor->storage->o.id, supervisor->storage->health);
        is_starting = true;
    }
    return is_starting ? nm_strdup(NM_SERVICE_FAULT_PENDING) : NULL;
}

bool alloc_awaits_storage_probe(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        const struct storage_supervisor *supervisor = task->hook_data[HOOK_storage];

        if (storage_config(task) &&
            (task->st == TASK_RECOVERING || (supervisor && !supervisor->storage->probed)))
            return true;
    }
    return false;
}

bool alloc_has_open_storage_probe(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct storage_supervisor *supervisor =
            alloc->tasks[i]->hook_data[HOOK_storage];

        if (supervisor && supervisor->storage->call)
            return true;
    }
    return false;
}

bool storages_are_pending(const struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        if (alloc_awaits_storage_probe(iter.val))
            return true;
    return false;
}

void hook_storage_running(struct task_runner *task)
{
    const struct nm_task_csi_plugin_config *config = storage_config(task);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct storage_supervisor *supervisor = task->hook_data[HOOK_storage];
    struct storage_options options = { .plugin = "",
                                       .alloc_id = task->alloc->id,
                                       .changed = storage_on_health_changed };

    if (!config)
        return;
    if (!supervisor)
        supervisor = task->hook_data[HOOK_storage] = nm_alloc(sizeof *supervisor);
    supervisor->task = task;
    env_timer(task->alloc->client->env, &supervisor->patience,
              storage_get_health_timeout_ns(task), storage_on_health_timeout, supervisor);
    if (supervisor->storage) { /* the task was restarted */
        storage_schedule_probe(supervisor->storage);
        return;
    }
    options.id = config->id;
    options.address =
        nm_arena_printf(arena, "unix:%s/csi.sock", storage_socket_dir(task, arena));
    options.socket = nm_arena_printf(arena, "csi/plugins%s/csi.sock",
                                     strrchr(storage_socket_dir(task, arena), '/'));
    options.root = storage_mount_root(task, arena);
    options.inside = storage_path_in_task(task, arena);
    options.parts = nm_streq(config->type, "node") ? NOMAD_NODE
                    : nm_streq(config->type, "controller")
                        ? NOMAD_CONTROLLER
                        : NOMAD_NODE | NOMAD_CONTROLLER;
    options.arg = supervisor;
    supervisor->storage = storage_add(task->alloc->client, &options);
}

/* Probes the plugin immediately, because its task is stopping or has exited. */
void hook_storage_prekill(struct task_runner *task)
{
    struct storage_supervisor *supervisor = task->hook_data[HOOK_storage];

    if (supervisor)
        storage_schedule_probe(supervisor->storage);
}

void hook_storage_stop(struct task_runner *task)
{
    struct storage_supervisor *supervisor = nm_take(&task->hook_data[HOOK_storage]);

    if (supervisor) {
        env_timer_cancel(task->alloc->client->env, &supervisor->patience);
        storage_remove(supervisor->storage);
        free(supervisor);
    }
    if (!storage_config(task) || task->alloc->detached)
        return; /* no plugin, or only the agent stops: the socket stays in use */
    if (task->is_removing_socket)
        return;
    task->is_removing_socket = true;
    storage_folders_start(task, storage_folders_remove, storage_folders_on_removed);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Reserves the devices that the servers assigned to a task. The device plugin returns the
 * files, mounts and variables that belong to them.
 *
 * A device may still be in use: the servers reassign it as soon as they decide to stop
 * its previous task, and stopping can take time. The hook waits until the device is free.
 * The devices of a task are saved with the task's state, so that they stay reserved after
 * a restart of the agent. */
#include "base/text/strings.h"
#include "client/hooks/hooks.h"
#include "client/node/node.h"
#include "plugin/kinds/device.h"

/* Time that the device plugin has to start after a restart of the agent. */
#define PLUGIN_TIMEOUT NM_MINUTE

struct devices_reservation {
    struct task_runner *task;
    struct nm_timer timer; /* end of PLUGIN_TIMEOUT */
    struct change_wait change;
    struct plugin_request *call;
    uint32_t next;    /* index of the group to reserve next */
    int64_t since_ns; /* monotonic */
    bool wait_reported;
};

static const struct nm_allocated_device_resource *
device_group_at(const struct task_runner *task, uint32_t index)
{
    const struct nm_allocated_task_resources *resources = task_runner_resources(task);

    return resources && index < resources->devices.n
               ? NM_AT(nm_allocated_device_resource, resources->devices, index)
               : NULL;
}

static const char *device_common_unit(const struct nm_allocated_device_resource *left,
                                      const struct nm_allocated_device_resource *right)
{
    if (!nm_streq(left->vendor, right->vendor) || !nm_streq(left->type, right->type) ||
        !nm_streq(left->name, right->name))
        return NULL;
    for (uint32_t i = 0; i < left->device_ids.n; i++)
        for (uint32_t k = 0; k < right->device_ids.n; k++)
            if (nm_streq(left->device_ids.v[i], right->device_ids.v[k]))
                return left->device_ids.v[i];
    return NULL;
}

/* Returns a device of the group that is assigned to the task, or NULL. */
static const char *task_find_device(const struct task_runner *task,
                                    const struct nm_allocated_device_resource *group)
{
    const struct nm_allocated_device_resource *own;
    const char *id = NULL;

    for (uint32_t i = 0; !id && (own = device_group_at(task, i)); i++)
        id = device_common_unit(own, group);
    return id;
}

/* Returns another task that uses a device of this group of `task`, or NULL. */
static const struct task_runner *
device_group_find_user(const struct task_runner *task,
                       const struct nm_allocated_device_resource *group)
{
    for (struct nm_map_iter iter = { 0 };
         nm_map_next(task->alloc->client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        for (size_t k = 0; k < alloc->tasks_n; k++) {
            const struct task_runner *user = alloc->tasks[k];

            if (user != task && !task_runner_is_dead(user) &&
                (user->has_devices || user->begun) && task_find_device(user, group))
                return user;
        }
    }
    return NULL;
}

static const char *device_used_by_any(const struct task_runner *task,
                                      const struct task_runner **ret_by)
{
    const struct nm_allocated_device_resource *group;

    for (uint32_t i = 0; (group = device_group_at(task, i)) != NULL; i++)
        if ((*ret_by = device_group_find_user(task, group)) != NULL)
            return task_find_device(*ret_by, group);
    return NULL;
}

const struct nm_allocated_device_resource *
hook_devices_next_unused(const struct task_runner *task, uint32_t *index)
{
    const struct nm_allocated_device_resource *group;

    do
        group = device_group_at(task, (*index)++);
    while (group && device_group_find_user(task, group));
    return group;
}

static bool task_shares_all_groups(const struct task_runner *task,
                                   const struct task_runner *user)
{
    const struct nm_allocated_device_resource *group;

    for (uint32_t i = 0; (group = device_group_at(user, i)) != NULL; i++)
        if (!task_find_device(task, group))
            return false;
    return true;
}

nomad_map hook_devices_get_used_env(const struct task_runner *task,
                                    struct nm_arena *arena)
{
    const struct nm_allocated_device_resource *group;
    nomad_map env = { 0 };

    for (uint32_t i = 0; (group = device_group_at(task, i)) != NULL; i++) {
        const struct task_runner *user = device_group_find_user(task, group);

        for (uint32_t k = 0; user && k < user->device_env.n; k++) {
            const char *id = task_find_device(user, group);
            const char *value = user->device_env.v[k];

            if (task_shares_all_groups(task, user) ||
                nm_comma_list_has(value, id, strlen(id)))
                nm_map_set(arena, &env, user->device_env.k[k], value);
        }
    }
    return env;
}

static void devices_finish(struct devices_reservation *reservation,
                           const struct nm_error *error)
{
    struct task_runner *task = reservation->task;

    env_timer_cancel(task->alloc->client->env, &reservation->timer);
    change_wait_cancel(&reservation->change);
    task->hook_data[HOOK_devices] = NULL;
    free(reservation);
    if (error) {
        task->has_devices = false;
        client_note_change(task->alloc->client);
    }
    task_runner_hook_end(task, error);
}

/* Adds an environment variable. If two device groups of one vendor set the same variable,
 * their values are joined with a comma. */
static void devices_add_env(struct task_runner *task, const char *key, const char *value)
{
    const char *old = nm_map_value(&task->device_env, key);

    nm_map_set(task->device_arena, &task->device_env,
               nm_arena_str(task->device_arena, key),
               nm_empty(old) || nm_streq(old, value)
                   ? nm_arena_str(task->device_arena, value)
                   : nm_arena_printf(task->device_arena, "%s,%s", old, value));
}

static void devices_add_file(struct task_runner *task,
                             const struct nomad_device_file *from)
{
    struct nm_arena *arena = task->device_arena;
    struct nomad_device_file *file = NM_GET(arena, struct nomad_device_file);

    file->size = sizeof *file;
    file->host_path = nm_arena_str(arena, from->host_path);
    file->task_path = nm_arena_str(arena, nm_empty(from->task_path) ? from->host_path
                                                                    : from->task_path);
    file->permissions =
        nm_arena_str(arena, nm_empty(from->permissions) ? "rwm" : from->permissions);
    nm_list_push(arena, &task->devices, file);
}

static void devices_add_mount(struct task_runner *task, const struct nomad_mount *from)
{
    struct nm_arena *arena = task->device_arena;
    struct nomad_mount *mount = NM_GET(arena, struct nomad_mount);

    mount->size = sizeof *mount;
    mount->host_path = nm_arena_str(arena, from->host_path);
    mount->task_path = nm_arena_str(arena, nm_empty(from->task_path) ? from->host_path
                                                                     : from->task_path);
    mount->readonly = from->readonly;
    mount->propagation =
        nm_arena_str(arena, nm_empty(from->propagation) ? "private" : from->propagation);
    nm_list_push(arena, &task->mounts, mount);
}

static void devices_reserve_next(void *arg);

static void devices_on_reserved(const struct nm_error *error,
                                const struct device_grant *got, void *arg)
{
    struct devices_reservation *reservation = arg;
    struct task_runner *task = reservation->task;
    struct plugin *driver =
        plugins_find(task->alloc->client->plugins, NOMAD_DRIVER, task->task->driver);
    bool mounts = driver && !(plugin_driver_flags(driver) & NOMAD_NO_MOUNTS);

    reservation->call = NULL;
    if (error) {
        devices_finish(reservation, error);
        return;
    }
    for (uint32_t i = 0; i < got->env.n; i++)
        devices_add_env(task, got->env.k[i], got->env.v[i]);
    for (uint32_t i = 0; i < got->files.n; i++)
        devices_add_file(task, got->files.v[i]);
    for (uint32_t i = 0; mounts && i < got->mounts.n; i++)
        devices_add_mount(task, got->mounts.v[i]);
    reservation->next++;
    devices_reserve_next(reservation);
}

/* Reserves all devices for this task if none of them is in use. */
static bool devices_claim_all(struct devices_reservation *reservation)
{
    struct task_runner *task = reservation->task;
    const struct task_runner *by;
    const char *id;

    if (task->has_devices)
        return true;
    id = device_used_by_any(task, &by);
    if (id && !reservation->wait_reported) {
        _cleanup_free_ char *text = nm_asprintf(
            "Waiting for device %s, which task \"%s\" of allocation %.8s still uses", id,
            by->task->name, by->alloc->id);

        reservation->wait_reported = true;
        task_runner_message(task, "Task Setup", text);
    }
    task->has_devices = !id;
    return !id;
}

static void devices_reserve_next(void *arg)
{
    struct devices_reservation *reservation = arg;
    struct task_runner *task = reservation->task;
    struct client *client = task->alloc->client;
    const struct nm_allocated_device_resource *device =
        device_group_at(task, reservation->next);
    struct nm_error error = { 0 };
    int64_t left = reservation->since_ns + PLUGIN_TIMEOUT - env_mono(client->env);
    struct plugin *plugin;

    /* Both the timer and a change call this function. */
    env_timer_cancel(client->env, &reservation->timer);
    change_wait_cancel(&reservation->change);
    if (!device) {
        task_runner_save(task);
        devices_finish(reservation, NULL);
        return;
    }
    if (!devices_claim_all(reservation)) {
        change_wait(client, &reservation->change, devices_reserve_next, reservation);
        return;
    }
    plugin = devices_plugin(client, device);
    if (plugin) {
        reservation->call = plugin_device_reserve(
            plugin, &(struct device_selection){ device->device_ids }, devices_on_reserved,
            reservation);
    } else if (left > 0) {
        env_timer(client->env, &reservation->timer, left, devices_reserve_next,
                  reservation);
        change_wait(client, &reservation->change, devices_reserve_next, reservation);
    } else {
        nm_fail(&error, -ENODEV,
                "no device plugin of this node provides devices '%s/%s/%s'",
                device->vendor, device->type, device->name);
        devices_finish(reservation, &error);
    }
}

void hook_devices_start(struct task_runner *task)
{
    struct devices_reservation *reservation;

    nm_arena_free(nm_take(&task->device_arena));
    task->device_env = (nomad_map){ 0 };
    task->devices = (nm_list){ 0 };
    if (!device_group_at(task, 0)) {
        task_runner_hook_end(task, NULL);
        return;
    }
    task->device_arena = nm_arena_new();
    reservation = task->hook_data[HOOK_devices] = nm_alloc(sizeof *reservation);
    reservation->task = task;
    reservation->since_ns = env_mono(task->alloc->client->env);
    devices_reserve_next(reservation);
}

void hook_devices_cancel(struct task_runner *task)
{
    struct devices_reservation *reservation = task->hook_data[HOOK_devices];
    struct nm_error error = { 0 };

    if (!reservation)
        return;
    if (reservation->call)
        plugin_request_cancel(reservation->call);
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    devices_finish(reservation, &error);
}

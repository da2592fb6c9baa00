/* SPDX-License-Identifier: Apache-2.0 */
/* Requests and removes the mount points that drivers give to container engines: the
 * agent's side of the services mount_point and read_only_mount (nomad/driver.h).
 *
 * The mount points of a start are <alloc_dir>/<allocation>.mounts/<task ID>/<number>.
 * They lie outside of the allocation's folder, so neither tasks nor the API see them. */
#include "plugin/supervise.h"

/* All programs of the node share one table of mounts (fs.mount-max, 100,000 by default).
 * Each start and each namespace can have an assured number of mount points. Further ones
 * come from a pool that all tasks of the driver share. */
#define MOUNT_POINTS_MAX 256
#define MOUNT_POINTS_ASSURED 8
#define MOUNT_POINTS_OF_NAMESPACE_ASSURED 1024
#define MOUNT_POINTS_OF_DRIVER_MAX 8192

/* A request that waits for the launcher. */
struct mount_request {
    struct nm_list item;      /* member of plugins->mount_requests */
    struct plugin *plugin;    /* NULL: the agent is shutting down */
    struct plugin_link *link; /* worker that sent the request */
    uint64_t id;
    char *path; /* of the mount point; absolute */
};

/* Returns the name of the task's allocation folder, or NULL if it has none. */
static const char *task_get_alloc_folder(const struct driver_task *task)
{
    const char *top = task->plugin->all->alloc_dir, *own = task->m.alloc_dir;

    return nm_has_prefix(own, top) && own[strlen(top)] == '/' ? own + strlen(top) + 1
                                                              : NULL;
}

static void mount_request_on_answer(const struct launcher_answer *answer, void *arg)
{
    struct mount_request *request = arg;
    struct plugin *plugin = request->plugin;

    if (!plugin || plugin->link != request->link)
        ; /* the worker that sent the request has ended */
    else if (answer->code < 0)
        supervise_fail(plugin, request->id, answer->code, answer->error);
    else
        plugin_send_message(plugin, PW_REPLY, request->id, &pw_mount_schema,
                            &(struct pw_mount){ .task = "", .path = request->path });
    nm_list_del(&request->item);
    free(request->path);
    free(request);
}

/* Fills the source of a request from an absolute path. Returns false if tasks must not
 * see the path: the allocation's folder and its entries with a dot belong to the client.
 */
static bool source_parse(const struct driver_task *task, const char *source,
                         struct nm_arena *arena, struct launcher_bind *ret)
{
    const char *alloc_folder = task_get_alloc_folder(task), *name;
    size_t length = strlen(task->m.alloc_dir);

    if (!alloc_folder || !nm_has_prefix(source, task->m.alloc_dir) ||
        source[length] != '/')
        return false;
    name = source + length + 1;
    length = strcspn(name, "/");
    if (length == 0 || *name == '.')
        return false;
    ret->folder = nm_arena_printf(arena, "%s/%.*s", alloc_folder, (int)length, name);
    ret->path = name[length] ? name + length + 1 : ".";
    /* Without mounts, containers get only alloc/ and the entries of task folders. */
    if (nm_has_suffix(ret->folder, "/alloc"))
        ret->is_fixed = !name[length];
    else
        ret->is_fixed = !strchr(ret->path, '/') && *ret->path != '.' && *ret->path;
    return true;
}

static bool task_can_get_mount_point(const struct driver_task *task)
{
    size_t total = 0, of_namespace = 0;

    if (task->mount_count < MOUNT_POINTS_ASSURED)
        return true;
    NM_LIST_EACH (it, &task->plugin->tasks) {
        const struct driver_task *other = NM_CONTAINER(it, struct driver_task, item);

        total += other->mount_count;
        of_namespace += nm_streq(other->m.ns, task->m.ns) ? other->mount_count : 0;
    }
    return of_namespace < MOUNT_POINTS_OF_NAMESPACE_ASSURED ||
           total < MOUNT_POINTS_OF_DRIVER_MAX;
}

void mount_point_request(struct plugin *plugin, uint64_t id,
                         const struct pw_mount *source)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct driver_task *task = task_find_by_id(plugin, source->task);
    struct launcher_bind bind = { 0 };
    struct mount_request *request;

    if (!task) {
        supervise_fail(plugin, id, -ESRCH, "the task has exited");
        return;
    }
    if (source->is_read_only) {
        bind.folder = task_get_alloc_folder(task);
        bind.path = source->path;
    }
    if (!bind.folder && !source_parse(task, source->path, arena, &bind)) {
        supervise_fail(plugin, id, -EXDEV, "the path is outside of the folders of tasks");
        return;
    }
    if (task->mount_count >= MOUNT_POINTS_MAX) {
        supervise_fail(plugin, id, -E2BIG,
                       nm_arena_printf(arena,
                                       "the task mounts more than %d of its files and "
                                       "folders: mount a folder that contains them",
                                       MOUNT_POINTS_MAX));
        return;
    }
    if (!task_can_get_mount_point(task)) {
        supervise_fail(plugin, id, -ENOSPC,
                       "the tasks of this node mount too many files and folders: mount a "
                       "folder that contains them");
        return;
    }
    bind.target =
        nm_arena_printf(arena, "%s" PLUGIN_MOUNTS_SUFFIX "/%s/%u",
                        task_get_alloc_folder(task), task->m.id, task->mount_count++);
    request = nm_alloc(sizeof *request);
    request->plugin = plugin;
    request->link = plugin->link;
    request->id = id;
    nm_list_add(&plugin->all->mount_requests, &request->item);
    if (source->is_read_only) {
        request->path = launcher_bind_read_only(plugin->all->launcher, &bind,
                                                mount_request_on_answer, request);
        return;
    }
    request->path = nm_asprintf("%s/%s", plugin->all->alloc_dir, bind.target);
    launcher_bind(plugin->all->launcher, &bind, mount_request_on_answer, request);
}

void mount_points_remove(const struct driver_task *task)
{
    const char *alloc_folder = task_get_alloc_folder(task);
    _cleanup_free_ char *folder = NULL;

    /* An earlier run of the agent may have counted the mount points of a container. */
    if (!alloc_folder ||
        (!task->mount_count && plugin_driver_isolation(task->plugin) != NOMAD_FS_IMAGE))
        return;
    folder = nm_asprintf("%s" PLUGIN_MOUNTS_SUFFIX "/%s", alloc_folder, task->m.id);
    /* After a failure, the removal of the allocation tries again, and reports errors. */
    launcher_unbind(task->plugin->all->launcher, folder, NULL, NULL);
}

void mount_requests_drop(struct plugins *plugins)
{
    NM_LIST_EACH_SAFE (it, &plugins->mount_requests) {
        NM_CONTAINER(it, struct mount_request, item)->plugin = NULL;
        nm_list_del(it);
    }
}

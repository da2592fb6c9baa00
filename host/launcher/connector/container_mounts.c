/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --check-mounts ID, which examines a container that the OCI
 * runtime has created and not yet started.
 *
 * An engine adds read-only mounts of its own: the kernel's file systems, an init program,
 * the libraries of devices. read_only.c cannot give them a source, so this check compares
 * the kernel's table with the configuration. It identifies a mount by what it shows, and
 * never by its target, because a job controls the paths in its container. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/mount_table.h"
#include "launcher/connector/supervisor.h"
#include "launcher/serve.h"
#include "model/model.h"

struct check_request {
    const struct launcher_state *launcher;
    const char *container;
    struct nm_error *error;
};

/* A bind mount of config.json. */
struct bind_source {
    const char *path; /* without links */
    uint64_t mount_id;
    bool is_read_only;
};

/* A file or folder of the node, as the mount table identifies it. */
struct mounted_file {
    const char *device, *root;
    const struct bind_source *source;
    struct mounted_file *next;
};

static bool mount_has_option(const struct nm_value *mount, const char *name)
{
    const struct nm_value *options = nm_value_get(mount, "options");

    for (size_t i = 0; options && options->type == NM_LIST && i < options->n; i++)
        if (options->v[i]->type == NM_STRING && nm_streq(options->v[i]->s, name))
            return true;
    return false;
}

/* Resolves the source of a mount below `root`, as the runtime has done. */
static int source_resolve(int root, const struct nm_value *mount, struct nm_arena *arena,
                          struct bind_source *ret)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC, .resolve = RESOLVE_IN_ROOT };
    _cleanup_close_ int file = -1;
    char path[PATH_MAX];
    struct statx status;

    do /* Each rename on the node can interrupt the resolution of "..". */
        file = (int)syscall(SYS_openat2, root, nm_value_get_str(mount, "source", ""),
                            &how, sizeof how);
    while (file < 0 && errno == EAGAIN);
    if (file < 0 ||
        statx(file, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_MNT_ID, &status) < 0)
        return -errno;
    host_path_read_current(file, path);
    *ret = (struct bind_source){ nm_arena_str(arena, path), status.stx_mnt_id,
                                 mount_has_option(mount, "ro") };
    return *path ? 0 : -ENAMETOOLONG;
}

/* Returns the root of what `source` shows of a mount of the node, or NULL. Only the top
 * of a read-only source counts, because the option does not apply to mounts below it. */
static const char *source_find_root(const struct bind_source *source,
                                    const struct nm_mount_row *row,
                                    struct nm_arena *arena)
{
    const char *rest;

    if (row->id != source->mount_id)
        return !source->is_read_only && path_is_below(row->point, source->path)
                   ? nm_arena_str(arena, row->root)
                   : NULL;
    if (!path_is_below(source->path, row->point))
        return NULL;
    rest = source->path + (row->point[1] ? strlen(row->point) : !source->path[1]);
    return nm_arena_printf(arena, "%s%s", *rest && !row->root[1] ? "" : row->root, rest);
}

/* Lists what the bind mounts of a configuration show of the node. */
static int config_list_files(const struct container_supervisor *supervisor,
                             const struct nm_value *mounts, struct mounted_file **ret)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table =
        nm_mount_table_open_at(supervisor->process, "mountinfo");
    _cleanup_close_ int root = folder_open(supervisor->process, "root");
    struct nm_arena *arena = supervisor->arena;
    struct bind_source *sources = NM_GET_N(arena, mounts->n, struct bind_source);
    size_t count = 0;

    for (size_t i = 0; i < mounts->n; i++) {
        const struct nm_value *mount = mounts->v[i];
        int code = 0;

        if (mount_has_option(mount, "bind") || mount_has_option(mount, "rbind"))
            code = source_resolve(root, mount, arena, &sources[count++]);
        if (code < 0)
            return code;
    }
    *ret = NULL;
    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);)
        for (size_t i = 0; i < count; i++) {
            const char *shown = source_find_root(&sources[i], &row, arena);
            struct mounted_file *file;

            if (!shown)
                continue;
            file = NM_GET(arena, struct mounted_file);
            *file = (struct mounted_file){ nm_arena_str(arena, row.device), shown,
                                           &sources[i], *ret };
            *ret = file;
        }
    return nm_mount_table_is_complete(&table) ? 0 : -EIO;
}

/* Returns a name of what a writable mount shows, if the container must not write it. */
static const char *row_find_violation(const struct nm_mount_row *row,
                                      const struct mounted_file *files)
{
    static const char *const kernel_types[] = { "cgroup", "cgroup2", "proc", "sysfs" };
    const char *name = NULL;

    for (size_t i = 0; i < NM_COUNT(kernel_types); i++)
        if (nm_streq(row->type, kernel_types[i]))
            name = kernel_types[i];
    for (const struct mounted_file *file = files; file; file = file->next) {
        if (!nm_streq(row->device, file->device))
            continue;
        if (!file->source->is_read_only && path_is_below(row->root, file->root))
            return NULL; /* Another mount grants it. */
        if (file->source->is_read_only && nm_streq(row->root, file->root))
            name = file->source->path;
    }
    return name;
}

/* Opens the mount table of the container's first process. */
static struct nm_mount_table
container_open_table(const struct container_supervisor *supervisor)
{
    char text[32];
    int pid = file_read(supervisor->process, supervisor->pid_path, text, sizeof text) > 0
                  ? atoi(text)
                  : 0;

    /* The number belongs to the supervisor's namespace of process IDs. */
    return nm_mount_table_open_at(
        supervisor->process,
        nm_arena_printf(supervisor->arena, "root/proc/%d/mountinfo", pid));
}

static int container_check_table(const struct container_supervisor *supervisor,
                                 const struct mounted_file *files,
                                 struct nm_error *reterr)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table =
        container_open_table(supervisor);

    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);) {
        const char *name = row.is_read_only ? NULL : row_find_violation(&row, files);

        if (name)
            return nm_fail(reterr, -EPERM, "container %s has a writable mount of '%s'",
                           supervisor->container, name);
    }
    if (!nm_mount_table_is_complete(&table))
        return nm_fail(reterr, -EIO, "cannot read the mounts of container %s",
                       supervisor->container);
    return 0;
}

static int supervisor_check_mounts(const struct container_supervisor *supervisor,
                                   void *arg)
{
    const struct check_request *request = arg;
    struct mounted_file *files;
    struct nm_value *config;
    int code;

    if (!nm_streq(supervisor->container, request->container))
        return -ESRCH;
    code =
        supervisor_parse_config(supervisor, request->launcher, &config, request->error);
    if (code < 0)
        return code;
    code = config_list_files(supervisor, nm_value_get(config, "mounts"), &files);
    if (code < 0)
        return nm_fail(request->error, -EIO,
                       "cannot examine the sources of container %s: %s",
                       request->container, nm_code_text(code));
    return container_check_table(supervisor, files, request->error);
}

int connector_check_mounts(const struct launcher_state *launcher, char **arguments,
                           struct nm_error *reterr)
{
    struct check_request request = { launcher, arguments[0], reterr };
    int code = supervisors_visit(supervisor_check_mounts, &request);

    if (code == -ESRCH)
        return nm_fail(reterr, code,
                       "no supervisor of root runs container '%s' of a task",
                       request.container);
    return code;
}

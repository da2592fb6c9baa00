/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --check-mounts ID, which examines a container that the OCI
 * runtime has created and not yet started.
 *
 * An engine adds read-only mounts of its own: the kernel's file systems, an init program,
 * the libraries of devices. read_only.c cannot give them a source, so this check compares
 * the kernel's table with the configuration. It identifies a mount by what it shows, and
 * never by its target, because a job controls the paths in its container. The table can
 * omit mounts, so each protected one must have a row.
 *
 * Podman also mounts writable files of its own, such as /etc/hostname. They are in the
 * node's /run, which a task could fill, so they become read-only before the check. */
#include <fcntl.h>
#include <fnmatch.h>
#include <linux/openat2.h>
#include <sched.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mount_table.h"
#include "base/mounts.h"
#include "base/text/strings.h"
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
    bool is_of_engine; /* The engine has created it for a container. */
};

/* A file or folder of the node, as the mount table identifies it. */
struct mounted_file {
    const char *device, *root;
    const struct bind_source *source; /* NULL: a hierarchy of control groups */
    bool is_seen;                     /* read-only, in the container */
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
    *ret = (struct bind_source){ .path = nm_arena_str(arena, path),
                                 .mount_id = status.stx_mnt_id };
    /* /dev/shm is in the same folder, but is a file system with its own limit. */
    ret->is_of_engine = !(status.stx_attributes & STATX_ATTR_MOUNT_ROOT) &&
                        fnmatch("*-containers/*/userdata/*", path, 0) == 0;
    ret->is_read_only = ret->is_of_engine || mount_has_option(mount, "ro");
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

static void files_add(struct mounted_file **files, const struct nm_mount_row *row,
                      const char *root, const struct bind_source *source,
                      struct nm_arena *arena)
{
    struct mounted_file *file = NM_GET(arena, struct mounted_file);

    *file = (struct mounted_file){ .device = nm_arena_str(arena, row->device),
                                   .root = root,
                                   .source = source,
                                   .next = *files };
    *files = file;
}

/* Returns true if runtimes show this mount of the node to each container, and if it has
 * controllers. */
static bool row_has_limits(const struct nm_mount_row *row)
{
    if (nm_streq(row->type, "cgroup2"))
        return nm_streq(row->point, CGROUP_MOUNT);
    return nm_streq(row->type, "cgroup") && nm_has_prefix(row->point, CGROUP_MOUNT "/") &&
           !strchr(row->point + sizeof CGROUP_MOUNT, '/') &&
           !nm_has_suffix(row->point, "/systemd");
}

/* Lists what the mounts of a configuration show of the node. */
static int config_list_files(const struct container_supervisor *supervisor,
                             const struct nm_value *mounts, struct mounted_file **ret)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table =
        nm_mount_table_open_at(supervisor->process, "mountinfo");
    _cleanup_close_ int root = folder_open(supervisor->process, "root");
    struct nm_arena *arena = supervisor->arena;
    struct bind_source *sources = NM_GET_N(arena, mounts->n, struct bind_source);
    bool has_groups = false;
    size_t count = 0;

    for (size_t i = 0; i < mounts->n; i++) {
        const struct nm_value *mount = mounts->v[i];
        int code = 0;

        has_groups |= nm_has_prefix(nm_value_get_str(mount, "type", ""), "cgroup");
        if (mount_has_option(mount, "bind") || mount_has_option(mount, "rbind"))
            code = source_resolve(root, mount, arena, &sources[count++]);
        if (code < 0)
            return code;
    }
    *ret = NULL;
    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);) {
        if (has_groups && row_has_limits(&row))
            files_add(ret, &row, nm_arena_str(arena, row.root), NULL, arena);
        for (size_t i = 0; i < count; i++) {
            const char *shown = source_find_root(&sources[i], &row, arena);

            if (shown)
                files_add(ret, &row, shown, &sources[i], arena);
        }
    }
    return nm_mount_table_is_complete(&table) ? 0 : -EIO;
}

/* Returns true if a read-write mount of the configuration contains the file. */
static bool files_grant_write(const struct mounted_file *files, const char *device,
                              const char *root)
{
    for (const struct mounted_file *file = files; file; file = file->next)
        if (file->source && !file->source->is_read_only &&
            nm_streq(device, file->device) && path_is_below(root, file->root))
            return true;
    return false;
}

static bool file_is_protected(const struct mounted_file *file)
{
    return !file->source || file->source->is_read_only;
}

/* With version 1, a container gets only its own control group, and a volume can show the
 * whole hierarchy. */
static bool row_shows_file(const struct nm_mount_row *row,
                           const struct mounted_file *file)
{
    return nm_streq(row->device, file->device) &&
           (file->source
                ? nm_streq(row->root, file->root)
                : nm_streq(row->type, "cgroup2") || !nm_streq(row->root, file->root));
}

/* Marks the file that a read-only mount shows. Each mount stands for only one file. */
static void files_mark_seen(struct mounted_file *files, const struct nm_mount_row *row)
{
    for (struct mounted_file *file = files; file; file = file->next)
        if (file_is_protected(file) && !file->is_seen && row_shows_file(row, file)) {
            file->is_seen = true;
            return;
        }
}

static bool row_is_of_kernel(const struct nm_mount_row *row)
{
    static const char *const types[] = { "cgroup", "cgroup2", "proc", "sysfs" };

    return nm_is_one_of(row->type, types, NM_COUNT(types));
}

/* Returns the path of a file in /proc for the container's first process. */
static const char *container_format_path(const struct container_supervisor *supervisor,
                                         const char *name)
{
    char text[32];
    int pid = file_read(supervisor->process, supervisor->pid_path, text, sizeof text) > 0
                  ? atoi(text)
                  : 0;

    /* The number belongs to the supervisor's namespace of process IDs. */
    return nm_arena_printf(supervisor->arena, "root/proc/%d/%s", pid, name);
}

static struct nm_mount_table
container_open_table(const struct container_supervisor *supervisor)
{
    return nm_mount_table_open_at(supervisor->process,
                                  container_format_path(supervisor, "mountinfo"));
}

static bool row_shows_engine_file(const struct nm_mount_row *row,
                                  const struct mounted_file *files)
{
    for (const struct mounted_file *file = files; file; file = file->next)
        if (file->source && file->source->is_of_engine && row_shows_file(row, file))
            return true;
    return false;
}

/* Enters the mount namespace of the container, and makes the engine's files read-only. */
static void container_enter_and_protect(const struct container_supervisor *supervisor,
                                        const struct mounted_file *files)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table =
        container_open_table(supervisor);
    _cleanup_close_ int root =
        folder_open(supervisor->process, container_format_path(supervisor, "root"));
    _cleanup_close_ int namespace =
        openat(supervisor->process, container_format_path(supervisor, "ns/mnt"),
               O_RDONLY | O_CLOEXEC);
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_IN_ROOT | RESOLVE_NO_SYMLINKS };
    struct mount_attr read_only = { .attr_set = MOUNT_ATTR_RDONLY };

    if (setns(namespace, CLONE_NEWNS) < 0)
        return;
    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);) {
        _cleanup_close_ int mount = -1;
        struct statx status;

        if (row.is_read_only || !row_shows_engine_file(&row, files))
            continue;
        mount = (int)syscall(SYS_openat2, root, row.point, &how, sizeof how);
        if (statx(mount, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_MNT_ID, &status) ==
                0 &&
            status.stx_mnt_id == row.id)
            (void)mount_setattr(mount, "", AT_EMPTY_PATH, &read_only, sizeof read_only);
    }
}

/* Reports no failure: container_check_table() finds each mount that stays writable. */
static void container_protect_engine_files(const struct container_supervisor *supervisor,
                                           const struct mounted_file *files)
{
    pid_t child = fork();

    if (child == 0) {
        container_enter_and_protect(supervisor, files);
        _exit(0);
    }
    if (child > 0)
        (void)waitpid(child, NULL, 0);
}

static int container_check_table(const struct container_supervisor *supervisor,
                                 struct mounted_file *files, struct nm_error *reterr)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table =
        container_open_table(supervisor);

    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);) {
        if (row.is_read_only)
            files_mark_seen(files, &row);
        else if (row_is_of_kernel(&row) &&
                 !files_grant_write(files, row.device, row.root))
            return nm_fail(reterr, -EPERM, "container %s has a writable mount of %s",
                           supervisor->container, row.type);
    }
    if (!nm_mount_table_is_complete(&table))
        return nm_fail(reterr, -EIO, "cannot read the mounts of container %s",
                       supervisor->container);
    for (const struct mounted_file *file = files; file; file = file->next)
        if (file_is_protected(file) && !file->is_seen &&
            !files_grant_write(files, file->device, file->root))
            return nm_fail(reterr, -EPERM, "container %s has no read-only mount of '%s'",
                           supervisor->container,
                           file->source ? file->source->path : CGROUP_MOUNT);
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
    container_protect_engine_files(supervisor, files);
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

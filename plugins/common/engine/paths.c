/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the paths of a job to sources of mounts, and opens the files of a task.
 *
 * An engine runs as root and follows links, and tasks can replace each name in their
 * folders at any time. So no check of a name is safe. The engine gets mount points of the
 * host instead, and the driver lets the kernel confine each path that it opens. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/engine/engine.h"
#include "common/task/reopen.h"

/* A task can make each lookup fail with EAGAIN, by long links and by renaming files. */
#define OPEN_TRIES_MAX 16

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

void engine_normalize_path(char *path)
{
    char *out = path, *p = path;

    while (*p) {
        size_t n;

        while (*p == '/')
            p++;
        n = strcspn(p, "/");
        if (n == 2 && !strncmp(p, "..", 2)) {
            while (out > path && *--out != '/')
                ;
        } else if (n && !(n == 1 && *p == '.')) {
            *out++ = '/';
            memmove(out, p, n);
            out += n;
        }
        p += n;
    }
    if (out == path)
        *out++ = '/';
    *out = '\0';
}

bool engine_is_dry_run(const struct nomad_task *task)
{
    return !*task->alloc_dir;
}

/* Converts a path of the job to an absolute one. */
static int path_make_absolute(struct nomad_task *task, const char *path,
                              char ret_path[static PATH_MAX])
{
    int length = *path == '/'
                     ? snprintf(ret_path, PATH_MAX, "%s", path)
                     : snprintf(ret_path, PATH_MAX, "%s/%s", task->task_dir, path);

    if (length >= PATH_MAX)
        return nomad_fail(task, -ENAMETOOLONG, "the path '%s' is too long", path);
    engine_normalize_path(ret_path);
    return 0;
}

/* Returns the part of a normalized path below the allocation's folder, or NULL. */
static const char *path_strip_alloc_dir(const struct nomad_task *task, const char *path)
{
    char folder[PATH_MAX];
    size_t length;

    snprintf(folder, sizeof folder, "%s", task->alloc_dir);
    if (*folder != '/')
        return NULL;
    engine_normalize_path(folder);
    length = strlen(folder);
    return !strncmp(path, folder, length) && path[length] == '/' ? path + length + 1
                                                                 : NULL;
}

static int path_get_mount_point(struct nomad_task *task, const char *in_alloc,
                                char ret_source[static PATH_MAX])
{
    char *path;
    int code;

    if (asprintf(&path, "%s/%s", task->alloc_dir, in_alloc) < 0)
        abort();
    code = task->host->driver->mount_point(task, path, ret_source, PATH_MAX);
    free(path);
    return code;
}

int engine_get_source(struct nomad_task *task, const char *host_path,
                      char ret_source[static PATH_MAX])
{
    int code = path_make_absolute(task, host_path, ret_source);
    const char *in_alloc = code < 0 ? NULL : path_strip_alloc_dir(task, ret_source);

    return in_alloc ? path_get_mount_point(task, in_alloc, ret_source) : code;
}

int engine_get_volume_source(struct nomad_task *task, const struct nomad_mount *mount,
                             bool is_untrusted, char ret_source[static PATH_MAX])
{
    char path[PATH_MAX];
    int code = path_make_absolute(task, mount->host_path, path);

    if (code < 0)
        return code;
    if (!is_untrusted || !mount->readonly || engine_is_dry_run(task) ||
        path_strip_alloc_dir(task, path))
        return engine_get_source(task, path, ret_source);
    code = task->host->driver->read_only_mount(task, path, ret_source, PATH_MAX);
    if (code != -ENOTSUP)
        return code;
    return nomad_fail(task, -EPERM,
                      "the agent lacks the permission to protect the read-only volume "
                      "'%s' with a mount: install it as a package, or list \"%s\" in "
                      "old_runtime_namespaces of the agent's plugin \"%s\"",
                      path, task->ns, nomad_plugin.name);
}

/* Returns true if a list such as "ro,z" has only options that name no further path and
 * remove no restriction. Engines also know options such as "upperdir=PATH" and "suid".
 * With "shared", the other mounts of the container would appear on the node. With "U",
 * Podman would change the owners of files by names that a task can replace. */
static bool mount_options_are_plain(const char *options)
{
    static const char plain[] =
        ",ro,rw,z,Z,bind,rbind,exec,noexec,nosuid,nodev,nocopy,cached,delegated,"
        "consistent,private,rprivate,slave,rslave,";

    while (*options) {
        size_t length = strcspn(options, ",");
        char word[16];

        if (length + 3 > sizeof word)
            return false;
        snprintf(word, sizeof word, ",%.*s,", (int)length, options);
        if (length && !strstr(plain, word))
            return false;
        options += length + (options[length] == ',');
    }
    return true;
}

/* Returns true if the start will accept a source without volumes. A dry run has no
 * folders yet, so this function uses substitutes with the same layout. */
static bool source_stays_in_alloc(const struct nomad_task *task, const char *source)
{
    char folder[128], path[sizeof folder + PATH_MAX + 8];
    size_t length;

    snprintf(folder, sizeof folder, "/allocs/%s/", task->alloc_id);
    length = strlen(folder);
    snprintf(path, sizeof path, "%stask/%s", folder, source);
    engine_normalize_path(path);
    return *source != '/' && !strncmp(path, folder, length) && path[length] != '.';
}

int engine_get_job_source(struct nomad_task *task, bool volumes_enabled,
                          const char *source, const char *target, const char *options,
                          char ret_source[static PATH_MAX])
{
    const char *in_alloc, *reason = "";
    bool is_shared = options && strstr(options, "shared");
    int code = path_make_absolute(task, source, ret_source);

    if (code < 0)
        return code;
    if (!volumes_enabled && options && !mount_options_are_plain(options))
        return nomad_fail(task, -EPERM,
                          "volumes are not enabled; cannot use the mount options \"%s\" "
                          "(volumes { enabled } of the agent's plugin \"%s\")",
                          options, nomad_plugin.name);
    if (engine_is_dry_run(task) && source_stays_in_alloc(task, source))
        return 0;
    in_alloc = *source == '/' ? NULL : path_strip_alloc_dir(task, ret_source);
    /* A mount point of the host passes no mounts back to its source. */
    if (in_alloc && *in_alloc != '.' && !is_shared) {
        /* A link is refused even with volumes: a task chooses it, and not the job. */
        code = path_get_mount_point(task, in_alloc, ret_source);
        if (code != -ENOTSUP)
            return code;
    }
    if (volumes_enabled)
        return 0; /* the job can mount any path of the node */
    if (code == -ENOTSUP)
        reason = "; a task can replace this folder, and the agent lacks the permission "
                 "to protect it with a mount";
    return nomad_fail(task, -EPERM,
                      "volumes are not enabled; cannot mount host path: \"%s\" \"%s\" "
                      "(volumes { enabled } of the agent's plugin \"%s\")%s",
                      source, target, nomad_plugin.name, reason);
}

/* Opens a path below a folder. Returns a descriptor or -errno. */
static int path_open_beneath(const char *folder, const char *path)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS };
    int top = open(folder, O_PATH | O_DIRECTORY | O_CLOEXEC), file, tries = 0;

    if (top < 0)
        return -errno;
    do
        file = (int)syscall(SYS_openat2, top, path, &how, sizeof how);
    while (file < 0 && (errno == EINTR || errno == EAGAIN) && ++tries < OPEN_TRIES_MAX);
    file = file_reopen(file, false);
    file = file < 0 ? -errno : file;
    close(top);
    return file;
}

int engine_open_archive(struct nomad_task *task, const char *path)
{
    char absolute[PATH_MAX];
    const char *in_alloc;
    struct stat status;
    int file = path_make_absolute(task, path, absolute);

    if (file < 0)
        return file;
    in_alloc = *path == '/' ? NULL : path_strip_alloc_dir(task, absolute);
    file = in_alloc ? path_open_beneath(task->alloc_dir, in_alloc) : -EXDEV;
    if (file >= 0 && fstat(file, &status) == 0 && S_ISREG(status.st_mode))
        return file;
    if (file < 0 && file != -EXDEV && file != -ENXIO)
        return nomad_fail(task, file, "unable to open image archive '%s': %s", absolute,
                          strerror(-file));
    if (file >= 0)
        close(file);
    return nomad_fail(task, -EPERM,
                      "the image archive '%s' must be a file inside the allocation's "
                      "folder",
                      path);
}

bool engine_task_has_node_devices(const struct nomad_task *task)
{
    for (uint32_t i = 0; i < task->mounts.n; i++) {
        const struct nomad_mount *mount = task->mounts.v[i];
        const char *source = mount->host_path ? mount->host_path : "";

        /* During a prefetch, the mounts of a storage plugin have no source. */
        if (!*source && engine_is_dry_run(task))
            source = mount->task_path;
        if (!strcmp(source, "/dev"))
            return true;
    }
    return false;
}

int engine_refuse_dev_mount(struct nomad_task *task, int code)
{
    return nomad_fail(task, code,
                      "a mount or a VOLUME at /dev would expose the node's "
                      "/dev/null: remove it, or list \"%s\" in "
                      "old_runtime_namespaces of the agent's plugin",
                      task->ns);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts and unmounts volumes on a node through a storage plugin. The folders are:
 *
 *     <root>/staging/<tail>            staged: once for all who use it the same way
 *     <root>/per-alloc/<user>/<tail>   published: what the tasks of one user see
 *
 * <user> is the ID of an allocation. The folders are the only record of which allocation
 * uses which volume: an allocation's folder is created before the volume is published,
 * and exists until it is unpublished. So no information is lost if the worker or the
 * agent is killed. */
#include "plugin/kinds/volume_mount.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "plugin/plugin.h"
#include "plugin/worker/worker.h"

/* ---- one call at a time ------------------------------------------------------------ */
struct busy_volume {
    struct busy_volume *next;
    const char *key;
};
static pthread_mutex_t busy_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t busy_change = PTHREAD_COND_INITIALIZER;
static struct busy_volume *busy;

static struct busy_volume **volume_find_lock(const char *key)
{
    struct busy_volume **at = &busy;

    while (*at && strcmp((*at)->key, key) != 0)
        at = &(*at)->next;
    return at;
}

void volume_lock(const char *key)
{
    struct busy_volume *volume;

    if (nm_empty(key))
        return;
    volume = nm_alloc(sizeof *volume);
    pthread_mutex_lock(&busy_lock);
    while (*volume_find_lock(key))
        pthread_cond_wait(&busy_change, &busy_lock);
    *volume = (struct busy_volume){ busy, key };
    busy = volume;
    pthread_mutex_unlock(&busy_lock);
}

void volume_unlock(const char *key)
{
    struct busy_volume **at, *volume;

    if (nm_empty(key))
        return;
    pthread_mutex_lock(&busy_lock);
    at = volume_find_lock(key);
    volume = *at;
    *at = volume->next;
    pthread_cond_broadcast(&busy_change);
    pthread_mutex_unlock(&busy_lock);
    free(volume);
}

/* ---- directories ------------------------------------------------------------------- */
static const char *volume_get_staging_path(const struct volume_work *work,
                                           const char *root)
{
    return nm_arena_printf(work->arena, "%s/staging/%s", root, work->request->tail);
}

static const char *volume_get_target_path(const struct volume_work *work,
                                          const char *root)
{
    return nm_arena_printf(work->arena, "%s/" VOLUME_TARGET, root, work->request->user,
                           work->request->tail);
}

void volume_set_paths(struct volume_work *work)
{
    if (nm_empty(work->request->root))
        return;
    work->request->volume->target = volume_get_target_path(work, work->request->inside);
    if (work->request->stage)
        work->request->volume->staging =
            volume_get_staging_path(work, work->request->inside);
}

/* Creates a folder unless it exists. A new folder belongs to the owner of its parent, so
 * that the agent can use it even if this plugin runs as root. */
static int volume_create_one_dir(struct volume_work *work, const char *path)
{
    const char *parent = nm_arena_printf(work->arena, "%s/..", path);
    struct stat status;

    if (mkdir(path, 0700) == 0) {
        if (geteuid() != 0 ||
            (stat(parent, &status) == 0 && lchown(path, status.st_uid, (gid_t)-1) == 0))
            return 0;
    } else if (errno == EEXIST) {
        return 0;
    }
    return reason_set(-errno,
                      nm_arena_printf(work->arena, "cannot create the folder '%s': %s",
                                      path, strerror(errno)));
}

/* Creates the parents of a path, and with `itself` also the folder at this path. */
static int volume_create_dir(struct volume_work *work, const char *path, bool itself)
{
    int code = 0;

    for (const char *end = path; code == 0 && (end = strchr(end + 1, '/'));)
        code = volume_create_one_dir(
            work, nm_arena_strn(work->arena, path, (size_t)(end - path)));
    return code == 0 && itself ? volume_create_one_dir(work, path) : code;
}

/* Returns true if something is mounted at this path, also if the storage does not
 * respond. */
static bool dir_is_mounted(const char *path)
{
    struct statx st;

    if (statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT, 0, &st) < 0)
        return errno != ENOENT && errno != ENOTDIR;
    return st.stx_attributes & STATX_ATTR_MOUNT_ROOT;
}

/* Removes the directory `path` and its parents below the root, as long as they are empty.
 */
static void dir_remove_if_empty(struct volume_work *work, const char *path)
{
    char *copy = (char *)(uintptr_t)nm_arena_str(work->arena, path);
    size_t root = strlen(work->request->root);

    for (char *text; (text = strrchr(copy, '/')) && (size_t)(text - copy) > root;
         *text = 0)
        if (rmdir(copy) < 0 && errno != ENOENT)
            return;
}

/* Returns true if an allocation on this node still uses the volume in this mode. */
static bool volume_is_used(struct volume_work *work)
{
    const char *all = nm_arena_printf(work->arena, "%s/per-alloc", work->request->root);
    DIR *dir = opendir(all);
    bool used = false;

    for (struct dirent *entry; !used && dir && (entry = readdir(dir));) {
        const char *path = nm_arena_printf(work->arena, "%s/%s/%s", all, entry->d_name,
                                           work->request->tail);

        used = entry->d_name[0] != '.' && (access(path, F_OK) == 0 || errno != ENOENT);
    }
    if (dir)
        closedir(dir);
    return used;
}

/* ---- steps ------------------------------------------------------------------------- */
int volume_mount(struct volume_work *work)
{
    const char *to = volume_get_target_path(work, work->request->root);
    int r = 0;

    if (dir_is_mounted(to))
        return 0;
    if (work->request->stage && work->ops->stage) {
        const char *at = volume_get_staging_path(work, work->request->root);

        r = volume_create_dir(work, at, true);
        if (r == 0 && !dir_is_mounted(at))
            r = work->ops->stage(work->in, work->request->volume, work->out);
    }
    if (r >= 0)
        r = volume_create_dir(work, to, false);
    if (r >= 0)
        r = work->ops->publish(work->in, work->request->volume, work->out);
    /* A plugin with the address of a store only forwards the call to a task. */
    if (r == -EPERM && geteuid() != 0 && nm_empty(work->request->volume->store))
        reason_set(r, nm_arena_printf(work->arena,
                                      "%s (if the plugin needs root, add its name to "
                                      "'root_plugins' in /etc/nomad/launcher.conf)",
                                      reason_get()));
    if (r >= 0 && access(to, F_OK) < 0 && errno == ENOENT)
        r = reason_set(
            -EIO, nm_arena_printf(work->arena,
                                  "the storage plugin reported that the volume is "
                                  "mounted, but nothing is mounted at '%s'. Check that "
                                  "the plugin's task mounts this folder at '%s'",
                                  to, work->request->volume->target));
    return r;
}

int volume_unmount(struct volume_work *work)
{
    const char *to = volume_get_target_path(work, work->request->root),
               *at = volume_get_staging_path(work, work->request->root);
    int r = work->ops->unpublish(work->in, work->request->volume, work->out);

    if (r < 0 && access(to, F_OK) == 0)
        return r; /* the error is ignored if the target path does not exist */
    if (dir_is_mounted(to))
        return reason_set(
            -EBUSY,
            nm_arena_printf(work->arena, "the storage plugin did not unmount '%s'", to));
    if (unlink(to) < 0 && errno != EISDIR && errno != EPERM && errno != ENOENT)
        return reason_set(-errno, nm_arena_printf(work->arena, "cannot remove '%s': %s",
                                                  to, strerror(errno)));
    dir_remove_if_empty(work, to);
    if (access(to, F_OK) == 0)
        return reason_set(
            -ENOTEMPTY,
            nm_arena_printf(work->arena,
                            "'%s' contains files although no volume is mounted there",
                            to));
    if (!work->request->stage || !work->ops->unstage || volume_is_used(work))
        return 0;
    r = work->ops->unstage(work->in, work->request->volume, work->out);
    if (r >= 0)
        dir_remove_if_empty(work, at);
    return r;
}

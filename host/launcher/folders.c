/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the folders of an allocation. One request lists all folders, so that each
 * parent is resolved once and each user is looked up once. */
#include <endian.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "launcher/serve.h"

#define STRINGS_PER_FOLDER 3
#define PARENTS_MAX 8
#define ACCESS_LIST "system.posix_acl_access"
#define ACCESS_ENTRIES_MAX 500
#define ACCESS_LOCK_TRIES 2000
#define ACCESS_LOCK_PAUSE_MS 5

struct folder_state {
    const char *path, *user;
    mode_t mode;
    int64_t memory_bytes;
};

/* A cache of the folders that this request created most recently. They are likely to be
 * the parents of the next folders. */
struct folders_parents {
    struct {
        const char *path;
        int fd; /* O_PATH */
    } v[PARENTS_MAX];
    size_t n; /* total number of folders added; v is a ring buffer */
};

static void parents_add(struct folders_parents *parents, const char *path, int fd)
{
    size_t i = parents->n++ % PARENTS_MAX;

    if (parents->v[i].path)
        close(parents->v[i].fd);
    parents->v[i].path = path;
    parents->v[i].fd = fd;
}

static void parents_done(struct folders_parents *parents)
{
    for (size_t i = 0; i < PARENTS_MAX; i++)
        if (parents->v[i].path)
            close(parents->v[i].fd);
}

/* Returns a new descriptor of the parent folder. *ret_name is the last component. */
static int parents_open(const struct folders_parents *parents, int top, const char *path,
                        const char **ret_name)
{
    const char *slash = strrchr(path, '/');
    size_t n = slash ? (size_t)(slash - path) : 0;

    for (size_t i = 0; i < PARENTS_MAX; i++) {
        int fd;

        if (!n || !parents->v[i].path || strlen(parents->v[i].path) != n ||
            memcmp(parents->v[i].path, path, n) != 0)
            continue;
        *ret_name = slash + 1;
        fd = fcntl(parents->v[i].fd, F_DUPFD_CLOEXEC, 3);
        return fd < 0 ? -errno : fd;
    }
    return beneath_parent(top, path, true, ret_name);
}

static int folder_parse(const char *const *v, struct folder_state *ret,
                        struct nm_error *error)
{
    unsigned mode;
    long long bytes;

    if (sscanf(v[2], "%u %lld", &mode, &bytes) != 2 || bytes < 0)
        return nm_fail(error, -EINVAL, "'%s' is not a valid mode and size for a folder",
                       v[2]);
    *ret = (struct folder_state){ v[0], v[1], (mode_t)mode, bytes };
    return 0;
}

/* Returns true if the launcher lacks the permission to mount. */
static bool mount_is_refused(int code)
{
    return code == -EPERM || code == -EACCES || code == -ENOTSUP;
}

bool folder_is_in_memory(int fd)
{
    struct statfs fs;

    return fstatfs(fd, &fs) == 0 &&
           (fs.f_type == TMPFS_MAGIC || fs.f_type == RAMFS_MAGIC);
}

/* Creates a folder and returns its descriptor. */
static int folder_make(int parent, const char *name, const struct folder_state *state,
                       const struct serve_user *user, struct nm_error *on_disk,
                       struct nm_error *error)
{
    /* Each start of the agent requests the folders in memory again, also while their task
     * runs. The task may have changed their owner and mode. */
    bool is_kept =
        state->memory_bytes && faccessat(parent, name, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
    int fd = beneath_mkdir(parent, name, is_kept ? 0 : state->mode), code = 0;

    if (fd < 0)
        return nm_fail(error, fd, "cannot make folder '%s': %s", state->path,
                       nm_code_text(fd));
    if (state->memory_bytes) {
        code = tmpfs_mount(parent, fd, state->memory_bytes, state->mode, user, error);
        if (mount_is_refused(code) && !on_disk->code && !folder_is_in_memory(fd))
            nm_fail(on_disk, code, "%s: %s", state->path, error->what);
    }
    if (state->mode && (!state->memory_bytes || mount_is_refused(code)))
        code = is_kept ? 0 : file_set_owner(fd, user, error);
    if (code < 0) {
        close(fd);
        return code;
    }
    return fd;
}

int op_folders(struct launcher_state *launcher, const struct op_request *request,
               struct nm_error *error)
{
    struct nm_error on_disk = { 0 };
    struct folders_parents parents = { 0 };
    const char *known = NULL;
    struct serve_user user;
    int code = 0;

    for (uint32_t i = 0; i + STRINGS_PER_FOLDER <= request->f.strings_n && code >= 0;
         i += STRINGS_PER_FOLDER) {
        _cleanup_close_ int parent = -1;
        const char *name;
        struct folder_state state = { 0 };

        code = folder_parse(request->v + i, &state, error);
        if (code == 0 && (!known || !nm_streq(known, state.user))) {
            code = owner_find(state.user, &user, error);
            known = state.user;
        }
        if (code < 0)
            break;
        parent = parents_open(&parents, launcher->alloc_dir, state.path, &name);
        code = parent < 0 ? nm_fail(error, parent, "cannot make folder '%s': %s",
                                    state.path, nm_code_text(parent))
                          : folder_make(parent, name, &state, &user, &on_disk, error);
        if (code >= 0 && state.memory_bytes)
            close(code); /* the mount hides this folder; do not cache it */
        else if (code >= 0)
            parents_add(&parents, state.path, code);
    }
    parents_done(&parents);
    if (code < 0)
        return code;
    job_send_answer(launcher, 0,
                    on_disk.code && geteuid() != 0
                        ? "only root can mount a tmpfs, so this applies to all "
                          "allocations; run the launcher as root, or put "
                          "client.alloc_dir on a tmpfs"
                        : on_disk.what);
    return 0;
}

/* ---- users of closed folders ------------------------------------------------------- */
static struct posix_acl_xattr_entry access_entry(uint16_t tag, mode_t rights, uid_t id)
{
    return (struct posix_acl_xattr_entry){ htole16(tag), htole16(rights & 7),
                                           htole32(id) };
}

/* Lets a user list and enter a folder; see acl(5). Returns 0 or -errno. */
static int access_list_add(int folder, mode_t mode, uid_t user)
{
    const mode_t rights = ACL_READ | ACL_EXECUTE;
    struct {
        struct posix_acl_xattr_header header;
        struct posix_acl_xattr_entry v[ACCESS_ENTRIES_MAX];
    } list = { { htole32(POSIX_ACL_XATTR_VERSION) },
               { access_entry(ACL_USER_OBJ, mode >> 6, 0),
                 access_entry(ACL_GROUP_OBJ, mode >> 3, 0), access_entry(ACL_MASK, 0, 0),
                 access_entry(ACL_OTHER, mode, 0) } };
    ssize_t size = fgetxattr(folder, ACCESS_LIST, &list, sizeof list - sizeof *list.v);
    size_t count = size > 0 ? (size_t)size / sizeof *list.v : 4, at = 1;

    if (size < 0 && errno != ENODATA)
        return -errno;
    while (le16toh(list.v[at].e_tag) == ACL_USER && le32toh(list.v[at].e_id) < user)
        at++;
    if (le16toh(list.v[at].e_tag) != ACL_USER || le32toh(list.v[at].e_id) != user)
        memmove(&list.v[at + 1], &list.v[at], (count++ - at) * sizeof *list.v);
    list.v[at] = access_entry(ACL_USER, rights, user);
    list.v[count - 2] = access_entry(ACL_MASK, rights, 0);
    if (fsetxattr(folder, ACCESS_LIST, &list, sizeof list.header + count * sizeof *list.v,
                  0) < 0)
        return -errno;
    return 0;
}

/* Excludes the starts of the allocation's other tasks, which change the same list. A task
 * can take this lock, too, so the wait has a limit. */
static int access_list_lock(int folder)
{
    for (int i = 0; i < ACCESS_LOCK_TRIES; i++) {
        if (flock(folder, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK)
            return 0;
        (void)poll(NULL, 0, ACCESS_LOCK_PAUSE_MS);
    }
    return -EBUSY;
}

int folder_open_allocation(const struct launcher_state *launcher, const char *path)
{
    _cleanup_free_ char *name = nm_asprintf("%.*s", (int)strcspn(path, "/"), path);

    return beneath_open(launcher->alloc_dir, name, O_RDONLY | O_DIRECTORY);
}

int folder_admit_user(const struct launcher_state *launcher, const char *path, uid_t user,
                      struct nm_error *reterr)
{
    _cleanup_close_ int folder = folder_open_allocation(launcher, path);
    struct stat status;
    int code;

    if (user == 0 || user == launcher->owner || folder < 0 ||
        fstat(folder, &status) < 0 || status.st_mode & S_IXOTH)
        return 0;
    if (access_list_lock(folder) < 0)
        return nm_fail(reterr, -EBUSY,
                       "cannot admit user %u to the folder of the allocation: stop the "
                       "process that has locked this folder",
                       user);
    code = access_list_add(folder, status.st_mode, user);
    if (code < 0)
        return nm_fail(reterr, code,
                       "cannot admit user %u to the folder of the allocation: %s. If its "
                       "file system has no POSIX ACLs, the operator can set the client's "
                       "option \"alloc_dir.open\"",
                       user, nm_code_text(code));
    return 0;
}

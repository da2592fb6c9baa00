/* SPDX-License-Identifier: Apache-2.0 */
#include "base/confine.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <linux/capability.h>
#include <linux/landlock.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/mounts.h"

/* Rights of later versions of Landlock, which older headers lack (landlock(7)). */
#define ACCESS_REFER (UINT64_C(1) << 13)    /* version 2 */
#define ACCESS_TRUNCATE (UINT64_C(1) << 14) /* version 3 */

#define ACCESS_READ (LANDLOCK_ACCESS_FS_READ_FILE | LANDLOCK_ACCESS_FS_READ_DIR)
#define ACCESS_WRITE                                                                     \
    (LANDLOCK_ACCESS_FS_WRITE_FILE | LANDLOCK_ACCESS_FS_REMOVE_DIR |                     \
     LANDLOCK_ACCESS_FS_REMOVE_FILE | LANDLOCK_ACCESS_FS_MAKE_DIR |                      \
     LANDLOCK_ACCESS_FS_MAKE_REG | LANDLOCK_ACCESS_FS_MAKE_SYM | ACCESS_REFER |          \
     ACCESS_TRUNCATE)
#define ACCESS_SPECIAL_FILES                                                             \
    (LANDLOCK_ACCESS_FS_MAKE_CHAR | LANDLOCK_ACCESS_FS_MAKE_BLOCK |                      \
     LANDLOCK_ACCESS_FS_MAKE_FIFO | LANDLOCK_ACCESS_FS_MAKE_SOCK)

/* ---- Landlock ---------------------------------------------------------------------- */
static long landlock_get_version(void)
{
    return syscall(SYS_landlock_create_ruleset, NULL, 0, LANDLOCK_CREATE_RULESET_VERSION);
}

static int landlock_enforce(int ruleset)
{
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 ||
        syscall(SYS_landlock_restrict_self, ruleset, 0) < 0)
        return -errno;
    return 0;
}

static int landlock_allow(int ruleset, const char *path, uint64_t access)
{
    struct landlock_path_beneath_attr rule = {
        .allowed_access = access, .parent_fd = open(path, O_PATH | O_NOFOLLOW | O_CLOEXEC)
    };
    int code = 0;

    if (rule.parent_fd < 0)
        return -errno;
    if (syscall(SYS_landlock_add_rule, ruleset, LANDLOCK_RULE_PATH_BENEATH, &rule, 0) < 0)
        code = -errno;
    close(rule.parent_fd);
    return code;
}

/* Allows `access` only below the folders, and `denied` nowhere. Returns -ENOTSUP if the
 * kernel lacks Landlock, or has version 1, which denies moving files between folders. */
static int landlock_apply(const char *const *folders, size_t folder_count,
                          uint64_t access, uint64_t denied)
{
    long version = landlock_get_version();
    struct landlock_ruleset_attr attributes = { 0 };
    int ruleset, code;

    if (version < 2)
        return -ENOTSUP;
    if (version < 3)
        access &= ~ACCESS_TRUNCATE;
    attributes.handled_access_fs = access | denied;
    ruleset =
        (int)syscall(SYS_landlock_create_ruleset, &attributes, sizeof attributes, 0);
    if (ruleset < 0)
        return -errno;
    code = landlock_allow(ruleset, "/dev/null", LANDLOCK_ACCESS_FS_WRITE_FILE);
    if (code == -ENOENT)
        code = 0; /* a new root has no devices */
    for (size_t i = 0; code == 0 && i < folder_count; i++)
        code = landlock_allow(ruleset, folders[i], access);
    if (code == 0)
        code = landlock_enforce(ruleset);
    close(ruleset);
    return code;
}

/* ---- files ------------------------------------------------------------------------- */
int nm_confine_to_cwd(void)
{
    /* Root gets a new root in any case, because Landlock does not restrict chmod(). */
    bool has_new_root = geteuid() == 0 && chroot(".") == 0;
    int code = landlock_apply((const char *[]){ "." }, 1, ACCESS_READ | ACCESS_WRITE,
                              ACCESS_SPECIAL_FILES | LANDLOCK_ACCESS_FS_EXECUTE);

    if (code != -ENOTSUP)
        return code;
    if (!has_new_root && (unshare(CLONE_NEWUSER) < 0 || chroot(".") < 0))
        return -errno;
    return 0;
}

/* Gives the process a copy of the root in which only these folders are writable. */
static int root_make_read_only(const char *const *folders, size_t folder_count)
{
    struct mount_attr read_only = { .attr_set = MOUNT_ATTR_RDONLY,
                                    .propagation = MS_PRIVATE };
    struct mount_attr writable = { .attr_clr = MOUNT_ATTR_RDONLY };

    if (unshare(geteuid() == 0 ? CLONE_NEWNS : CLONE_NEWUSER | CLONE_NEWNS) < 0 ||
        mount_setattr(AT_FDCWD, "/", AT_RECURSIVE, &read_only, sizeof read_only) < 0)
        return -errno;
    for (size_t i = 0; i < folder_count; i++)
        if (nm_mount_bind(folders[i], folders[i], NM_MOUNT_SAFE) < 0 ||
            mount_setattr(AT_FDCWD, folders[i], 0, &writable, sizeof writable) < 0)
            return -errno;
    return 0;
}

int nm_confine_writes(const char *const *folders, size_t folder_count)
{
    int code = landlock_apply(folders, folder_count, ACCESS_WRITE, ACCESS_SPECIAL_FILES);

    return code == -ENOTSUP ? root_make_read_only(folders, folder_count) : code;
}

/* ---- reads ------------------------------------------------------------------------- */
typedef int tree_visit_fn(const char *path, bool is_folder, void *arg);

bool nm_paths_reach_into(struct nm_paths list, const char *folder)
{
    size_t length = strcmp(folder, "/") ? strlen(folder) : 0;

    for (size_t i = 0; i < list.count; i++)
        if (!strncmp(list.paths[i], folder, length) &&
            (list.paths[i][length] == '/' || !list.paths[i][length]))
            return true;
    return false;
}

/* Visits the largest parts of the tree at `path` that contain none of `omitted`. Skips
 * symbolic links, and the parts that disappear or that the process cannot list. */
static int tree_visit_except(const char *path, struct nm_paths omitted,
                             tree_visit_fn *visit, void *arg)
{
    struct stat status;
    DIR *entries;
    int code = 0;

    for (size_t i = 0; i < omitted.count; i++)
        if (!strcmp(omitted.paths[i], path))
            return 0;
    if (lstat(path, &status) < 0 || S_ISLNK(status.st_mode))
        return 0;
    if (!nm_paths_reach_into(omitted, path)) {
        code = visit(path, S_ISDIR(status.st_mode), arg);
        return code == -ENOENT ? 0 : code;
    }
    entries = opendir(path);
    if (!entries)
        return errno == EACCES || errno == ENOENT ? 0 : -errno;
    for (struct dirent *entry; code == 0 && (entry = readdir(entries));) {
        char child[PATH_MAX];

        if (strcmp(entry->d_name, ".") && strcmp(entry->d_name, "..") &&
            snprintf(child, sizeof child, "%s/%s", path[1] ? path : "", entry->d_name) <
                PATH_MAX)
            code = tree_visit_except(child, omitted, visit, arg);
    }
    closedir(entries);
    return code;
}

static int tree_allow_reads(const char *path, bool is_folder, void *ruleset)
{
    /* Each ruleset denies moves between folders unless it allows them. If the kernel
     * refuses a rule, as it does for the file of a namespace, the path stays closed. */
    (void)landlock_allow(*(int *)ruleset, path,
                         LANDLOCK_ACCESS_FS_READ_FILE | (is_folder ? ACCESS_REFER : 0));
    return 0;
}

/* Landlock has no rules that deny, so this allows everything beside the hidden paths. */
static int landlock_hide(struct nm_paths hidden, struct nm_paths kept)
{
    struct landlock_ruleset_attr attributes = {
        .handled_access_fs = LANDLOCK_ACCESS_FS_READ_FILE | ACCESS_REFER
    };
    int ruleset =
        (int)syscall(SYS_landlock_create_ruleset, &attributes, sizeof attributes, 0);
    int code;

    if (ruleset < 0)
        return -errno;
    code = tree_visit_except("/", hidden, tree_allow_reads, &ruleset);
    for (size_t i = 0; code == 0 && i < kept.count; i++)
        code = tree_visit_except(kept.paths[i], (struct nm_paths){ 0 }, tree_allow_reads,
                                 &ruleset);
    if (code == 0)
        code = landlock_enforce(ruleset);
    close(ruleset);
    return code;
}

static int folder_cover(const char *path)
{
    int folder = open(path, O_PATH | O_CLOEXEC);
    int context = folder < 0 ? -1 : fsopen("tmpfs", FSOPEN_CLOEXEC);
    int tree = context < 0 ? -errno : nm_mount_create(context, MOUNT_ATTR_RDONLY);
    int code = tree < 0 ? tree : nm_mount_attach(tree, folder, NM_MOUNT_SAFE);

    if (tree >= 0)
        close(tree);
    if (context >= 0)
        close(context);
    if (folder >= 0)
        close(folder);
    return code;
}

static int tree_cover(const char *path, bool is_folder, void *unused)
{
    (void)unused;
    return is_folder ? folder_cover(path)
                     : nm_mount_bind("/dev/null", path, NM_MOUNT_SAFE);
}

int nm_confine_reads(struct nm_paths hidden, struct nm_paths kept)
{
    int code = 0;

    if (landlock_get_version() >= 2)
        return landlock_hide(hidden, kept);
    /* The process has its own mounts since nm_confine_writes(). The working directory
     * would still lead below a cover. */
    if (chdir("/") < 0)
        return -errno;
    for (size_t i = 0; code == 0 && i < hidden.count; i++)
        code = tree_visit_except(hidden.paths[i], kept, tree_cover, NULL);
    return code;
}

/* ---- privileges -------------------------------------------------------------------- */
/* Keeps those of the first 32 capabilities that are in `mask`, and enables them. */
static int capabilities_keep(uint32_t mask)
{
    struct __user_cap_header_struct header = { .version = _LINUX_CAPABILITY_VERSION_3 };
    struct __user_cap_data_struct sets[_LINUX_CAPABILITY_U32S_3];

    if (syscall(SYS_capget, &header, sets) < 0)
        return -errno;
    mask &= sets[0].permitted;
    sets[0] = (struct __user_cap_data_struct){ .effective = mask, .permitted = mask };
    sets[1] = (struct __user_cap_data_struct){ 0 };
    return syscall(SYS_capset, &header, sets) < 0 ? -errno : 0;
}

static int root_switch_user(uid_t user, gid_t group, enum nm_file_access access)
{
    gid_t own_group = getegid();
    int code;

    (void)setgroups(0, NULL); /* a user namespace can deny this */
    if (prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0) < 0 || setresgid(group, group, group) < 0 ||
        setresuid(user, user, user) < 0)
        return -errno;
    if (access != NM_FILES_OF_ROOT)
        return 0;
    code = capabilities_keep(CAP_TO_MASK(CAP_SETUID) | CAP_TO_MASK(CAP_SETGID));
    (void)setfsgid(own_group);
    (void)setfsuid(0);
    return code;
}

int nm_drop_privileges(uid_t user, gid_t group, enum nm_file_access access)
{
    bool is_root = geteuid() == 0;
    int code = is_root ? root_switch_user(user, group, access) : 0;
    uint32_t kept = 0;

    /* EINVAL: this is the root of a user namespace that has no other users. */
    if (code < 0 && code != -EINVAL)
        return code;
    if (is_root && access == NM_FILES_READABLE)
        kept = CAP_TO_MASK(CAP_DAC_READ_SEARCH);
    /* A change of the user lets the kernel decide again whether it writes core dumps. */
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 || prctl(PR_SET_DUMPABLE, 0) < 0)
        return -errno;
    return capabilities_keep(kept);
}

void nm_oom_score_raise(void)
{
    static const char score[] = "1000";
    int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);

    if (fd >= 0) {
        (void)!write(fd, score, sizeof score - 1);
        close(fd);
    }
}

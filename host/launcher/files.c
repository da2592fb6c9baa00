/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the launcher's operations on files and folders of allocations, such as writing
 * a file, changing its owner, and creating a socket.
 *
 * A policy does not restrict the owners of files: containers have users that the machine
 * does not know. An owner gives no rights to the agent, because the kernel clears
 * set-user-ID bits when the owner changes, and the launcher never sets them
 * (docs/internals/launcher.md, "Files of tasks"). */
#include <fcntl.h>
#include <linux/capability.h>
#include <linux/securebits.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/crypto/entropy.h"
#include "base/descriptors.h"
#include "launcher/serve.h"

#define PROTECTED_HARDLINKS "/proc/sys/fs/protected_hardlinks"

static int files_fail(struct nm_error *error, int code, const char *verb,
                      const char *path)
{
    if (code == -ENAMETOOLONG)
        return nm_fail(error, code,
                       "cannot %s '%.128s': use shorter names, and fewer nested folders",
                       verb, path);
    return nm_fail(error, code, "cannot %s '%s': %s", verb, path, nm_code_text(code));
}

/* Changes the owner of a file that is open with O_PATH. */
static int files_set_owner_id(int fd, uid_t uid, gid_t gid)
{
    return fchownat(fd, "", uid, gid, AT_EMPTY_PATH) < 0 ? -errno : 0;
}

int owner_find(const char *user, struct serve_user *ret, struct nm_error *error)
{
    if (!nm_empty(user))
        return user_find_ids(user, ret, error);
    *ret = (struct serve_user){ .uid = geteuid(), .gid = getegid() };
    return 0;
}

bool file_keeps_owner(const struct launcher_state *launcher, const struct stat *st)
{
    /* A file with several hard links may belong to someone else. */
    if (!S_ISDIR(st->st_mode) && st->st_nlink > 1)
        return true;
    /* The owner of a device file can open the device. The owner of a symbolic link
     * decides who follows it in a folder such as /tmp, to which the agent could move the
     * link. */
    return launcher->policy &&
           (S_ISLNK(st->st_mode) || S_ISBLK(st->st_mode) || S_ISCHR(st->st_mode));
}

/* Counting the links of a file does not replace this check: the agent can delete its link
 * after the launcher has opened the file, and before the launcher counts. */
int hard_links_check_protected(const struct launcher_state *launcher,
                               struct nm_error *reterr)
{
    _cleanup_close_ int fd = -1;
    char value = 0;

    if (!launcher->policy)
        return 0;
    fd = open(PROTECTED_HARDLINKS, O_RDONLY | O_CLOEXEC);
    if (fd >= 0 && read(fd, &value, 1) == 1 && value == '1')
        return 0;
    return nm_fail(reterr, -EACCES,
                   "an agent without root privileges can use files of other users only "
                   "if hard links are protected: run sysctl fs.protected_hardlinks=1");
}

int files_act_as_agent(const struct launcher_state *launcher, struct nm_error *reterr)
{
    struct __user_cap_header_struct header = { .version = _LINUX_CAPABILITY_VERSION_3 };
    struct __user_cap_data_struct sets[_LINUX_CAPABILITY_U32S_3];
    pid_t parent = getppid();

    if (!launcher->policy)
        return 0;
    if (prctl(PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP) < 0 ||
        syscall(SYS_capget, &header, sets) < 0)
        return nm_fail(reterr, -errno, "the launcher cannot keep its capabilities: %s",
                       nm_code_text(-errno));
    sets[CAP_TO_INDEX(CAP_FSETID)].effective &= ~(uint32_t)CAP_TO_MASK(CAP_FSETID);
    if (syscall(SYS_capset, &header, sets) < 0)
        return nm_fail(reterr, -errno, "the launcher cannot drop CAP_FSETID: %s",
                       nm_code_text(-errno));
    (void)setfsgid(launcher->owner_group);
    (void)setfsuid(launcher->owner);
    child_die_with_parent(parent); /* a change of the user has canceled this */
    return 0;
}

int file_set_owner(int fd, const struct serve_user *user, struct nm_error *error)
{
    int code = files_set_owner_id(fd, user->uid, user->gid);

    return code < 0 && geteuid() == 0
               ? nm_fail(error, code, "cannot change the owner to user %u: %s",
                         (unsigned)user->uid, nm_code_text(code))
               : 0;
}

/* Returns the owner of the folders that are created on the way to a file of `owner`, or
 * NULL for root. A task that runs as the agent's user can then create files beside its
 * own ones. Other users must not be able to replace the files that they get. */
static const struct serve_user *
files_get_folder_owner(const struct launcher_state *launcher,
                       const struct serve_user *owner)
{
    return launcher->policy && owner->uid == launcher->owner ? owner : NULL;
}

int op_mkdir(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    struct serve_user owner;
    int fd, code = owner_find(request->v[1], &owner, error);

    if (code < 0)
        return code;
    fd = beneath_mkdir_for(launcher->alloc_dir, request->v[0], (mode_t)request->f.v[0],
                           files_get_folder_owner(launcher, &owner));
    if (fd < 0)
        return files_fail(error, fd, "make folder", request->v[0]);
    code = request->f.v[0] ? file_set_owner(fd, &owner, error) : 0;
    close(fd);
    return code;
}

static int files_write_all(int fd, const char *text, size_t length)
{
    while (length > 0) {
        ssize_t w = write(fd, text, length);

        if (w < 0 && errno == EINTR)
            continue;
        if (w < 0)
            return -errno;
        text += w;
        length -= (size_t)w;
    }
    return 0;
}

/* Opens the folder of a new file of `owner`, and creates this folder if it is missing. */
static int files_open_parent(const struct launcher_state *launcher, const char *path,
                             const struct serve_user *owner, const char **ret_name)
{
    int parent = beneath_parent(launcher->alloc_dir, path, false, ret_name);
    _cleanup_free_ char *folder = NULL;

    if (parent != -ENOENT)
        return parent;
    folder = nm_asprintf("%.*s", (int)(*ret_name - path), path);
    return beneath_mkdir_for(launcher->alloc_dir, folder, 0,
                             files_get_folder_owner(launcher, owner));
}

int op_write(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    _cleanup_close_ int dir = -1;
    const char *name;
    char random[8], tmp[32];
    struct serve_user owner;
    int fd, code = owner_find(request->v[1], &owner, error);

    if (code < 0)
        return code;
    dir = files_open_parent(launcher, request->v[0], &owner, &name);
    if (dir < 0)
        return files_fail(error, dir, "write", request->v[0]);
    nm_entropy(random, sizeof random);
    memcpy(tmp, ".nomad-", 7);
    nm_hex(random, sizeof random, tmp + 7);
    fd = openat(dir, tmp, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return files_fail(error, -errno, "write", request->v[0]);
    code = files_write_all(fd, request->bytes, request->f.bytes_n);
    if (code < 0)
        files_fail(error, code, "write", request->v[0]);
    else
        code = file_set_owner(fd, &owner, error);
    if (code == 0 && (fchmod(fd, (mode_t)request->f.v[0] & FILE_MODE_MASK) < 0 ||
                      renameat(dir, tmp, dir, name) < 0))
        code = files_fail(error, -errno, "write", request->v[0]);
    close(fd);
    if (code < 0)
        (void)unlinkat(dir, tmp, 0);
    return code;
}

int op_chown(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    int fd = beneath_open(launcher->alloc_dir, request->v[0], O_PATH | O_NOFOLLOW);
    struct serve_user user;
    struct stat st;
    int code;

    if (fd < 0)
        return files_fail(error, fd, "hand over", request->v[0]);
    code = owner_find(request->v[1], &user, error);
    if (code == 0)
        code = hard_links_check_protected(launcher, error);
    if (code == 0 && fstat(fd, &st) < 0)
        code = files_fail(error, -errno, "hand over", request->v[0]);
    if (code == 0 && launcher->policy && file_keeps_owner(launcher, &st))
        code = files_fail(error, st.st_nlink > 1 ? -EMLINK : -EPERM, "hand over",
                          request->v[0]);
    if (code == 0 && geteuid() == 0) {
        code = files_set_owner_id(fd, user.uid, user.gid);
        if (code == 0 && S_ISDIR(st.st_mode))
            code = tree_chown(launcher, fd, &user);
        if (code == -ELOOP)
            nm_fail(error, code,
                    "cannot change the owner of '%s': its folders are nested more than "
                    "1000 levels deep",
                    request->v[0]);
        else if (code < 0)
            files_fail(error, code, "hand over", request->v[0]);
    }
    close(fd);
    return code;
}

/* Applies one record of launcher_set_owners(). */
static int owners_apply(const struct launcher_state *launcher, int folder,
                        const char *record, struct nm_error *reterr)
{
    _cleanup_close_ int fd = -1;
    unsigned uid, gid, mode;
    const char *path;
    struct stat st;
    int end = 0, code = 0;

    if (sscanf(record, "%u %u %o%n", &uid, &gid, &mode, &end) != 3 || record[end] != ' ')
        return nm_fail(reterr, -EINVAL, "the list of owners is not valid");
    path = record + end + 1;
    fd = beneath_open(folder, path, O_PATH | O_NOFOLLOW);
    if (fd < 0 || fstat(fd, &st) < 0)
        return files_fail(reterr, fd < 0 ? fd : -errno, "hand over", path);
    if (file_keeps_owner(launcher, &st) && S_ISLNK(st.st_mode))
        return 0;
    if (file_keeps_owner(launcher, &st))
        code = st.st_nlink > 1 ? -EMLINK : -EPERM;
    else if (geteuid() == 0)
        code = files_set_owner_id(fd, uid, gid);
    if (code == 0 && !S_ISLNK(st.st_mode))
        code = beneath_chmod(fd, mode);
    return code < 0 ? files_fail(reterr, code, "hand over", path) : 0;
}

int op_owners(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error)
{
    _cleanup_close_ int folder =
        beneath_open(launcher->alloc_dir, request->v[0], O_PATH | O_DIRECTORY);
    _cleanup_close_ int found = beneath_open(launcher->alloc_dir, request->v[1], O_PATH);
    _cleanup_(nm_fclosep) FILE *list = NULL;
    _cleanup_free_ char *record = NULL;
    size_t capacity = 0;
    int code = hard_links_check_protected(launcher, error), fd;

    if (code < 0)
        return code;
    if (folder < 0)
        return files_fail(error, folder, "open", request->v[0]);
    fd = found < 0 ? found : beneath_reopen(found);
    list = fd < 0 ? NULL : fdopen(fd, "r");
    if (!list)
        return files_fail(error, fd < 0 ? fd : -errno, "read", request->v[1]);
    while (code == 0 && getdelim(&record, &capacity, 0, list) > 0)
        code = owners_apply(launcher, folder, record, error);
    return code == 0 && !feof(list) ? files_fail(error, -EIO, "read", request->v[1])
                                    : code;
}

int op_merge(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error)
{
    const char *from_name, *to_name;
    _cleanup_close_ int from =
        beneath_parent(launcher->alloc_dir, request->v[0], false, &from_name);
    _cleanup_close_ int to = -1;
    int code;

    if (from < 0)
        return files_fail(error, from, "move", request->v[0]);
    to = beneath_parent(launcher->alloc_dir, request->v[1], true, &to_name);
    if (to < 0)
        return files_fail(error, to, "move to", request->v[1]);
    code = files_act_as_agent(launcher, error);
    if (code < 0)
        return code;
    code = tree_merge(from, from_name, to, to_name, launcher->owner);
    if (code == -ENOENT && request->f.repeated &&
        faccessat(from, from_name, F_OK, AT_SYMLINK_NOFOLLOW) < 0)
        return 0; /* an earlier launcher has already moved it */
    return code < 0 ? files_fail(error, code, "move files to", request->v[1]) : 0;
}

/* Makes the folder of host volumes the top folder of this child process. With a policy,
 * the conditions are those of alloc_dir, so the agent gains nothing that it could not get
 * by starting another launcher. */
static int volumes_dir_enter(struct launcher_state *launcher, struct nm_arena *arena,
                             const char *path, struct nm_error *reterr)
{
    pid_t parent = getppid();

    launcher->alloc_dir = host_path_open_data_dir(launcher, arena, &path, reterr);
    child_die_with_parent(parent); /* a change of the user has canceled this */
    return NM_MIN(launcher->alloc_dir, 0);
}

int op_volume_create(struct launcher_state *launcher, const struct op_request *request,
                     struct nm_error *error)
{
    int code = volumes_dir_enter(launcher, request->arena, request->v[2], error);

    return code < 0 ? code : op_mkdir(launcher, request, error);
}

int op_volume_remove(struct launcher_state *launcher, const struct op_request *request,
                     struct nm_error *error)
{
    _cleanup_close_ int parent = -1;
    const char *name;
    int code = volumes_dir_enter(launcher, request->arena, request->v[1], error);

    if (code < 0)
        return code == -ENOENT ? 0 : code;
    parent = beneath_parent(launcher->alloc_dir, request->v[0], false, &name);
    code = parent < 0 ? parent : tree_remove(parent, name, false);
    return code < 0 ? files_fail(error, code, "remove", request->v[0]) : 0;
}

int op_rename(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error)
{
    const char *from_name, *to_name;
    _cleanup_close_ int from =
        beneath_parent(launcher->alloc_dir, request->v[0], false, &from_name);
    _cleanup_close_ int to =
        from < 0 ? -1
                 : beneath_parent(launcher->alloc_dir, request->v[1], true, &to_name);

    if (from < 0)
        return files_fail(error, from, "move", request->v[0]);
    if (to < 0)
        return files_fail(error, to, "move to", request->v[1]);
    if (renameat(from, from_name, to, to_name) == 0)
        return 0;
    if (request->f.repeated && errno == ENOENT &&
        faccessat(to, to_name, F_OK, AT_SYMLINK_NOFOLLOW) == 0)
        return 0; /* an earlier launcher has already moved it */
    return files_fail(error, -errno, "move", request->v[0]);
}

/* Creates a listening unix socket. Binds through the descriptor of the folder, so that
 * the path fits into sockaddr_un and no symbolic link is followed. */
int op_listen(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error)
{
    struct sockaddr_un sa = { .sun_family = AF_UNIX };
    const char *name;
    _cleanup_close_ int dir =
        beneath_parent(launcher->alloc_dir, request->v[0], false, &name);
    int fd = launcher->listener, n;

    if (dir < 0)
        return files_fail(error, dir, "listen at", request->v[0]);
    nm_descriptors_refuse(fd);
    n = snprintf(sa.sun_path, sizeof sa.sun_path, "/proc/self/fd/%d/%s", dir, name);
    if ((size_t)n >= sizeof sa.sun_path)
        return files_fail(error, -ENAMETOOLONG, "listen at", request->v[0]);
    if (unlinkat(dir, name, 0) < 0 && errno != ENOENT)
        return files_fail(error, -errno, "listen at", request->v[0]);
    /* use the umask, not a later chmod(): by then the name could refer to another file */
    (void)umask((mode_t)(~request->f.v[0] & 0777));
    /* Clients see the user who calls listen() (SO_PEERCRED): it must be the agent's, not
     * root. */
    if (bind(fd, (struct sockaddr *)&sa, sizeof sa) < 0 ||
        (launcher->policy &&
         (setegid(launcher->agent_group) < 0 || seteuid(launcher->agent) < 0)) ||
        listen(fd, 128) < 0)
        return files_fail(error, -errno, "listen at", request->v[0]);
    return 0;
}

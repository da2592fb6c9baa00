/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the launcher's operations on files and folders of allocations, such as writing
 * a file, changing its owner, and creating a socket. */
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/crypto/entropy.h"
#include "launcher/serve.h"

static int files_fail(struct nm_error *e, int code, const char *verb, const char *path)
{
    return nm_fail(e, code, "cannot %s '%s': %s", verb, path, nm_code_text(code));
}

/* Changes the owner of a file that is open with O_PATH. */
static int files_set_owner_id(int fd, uid_t uid, gid_t gid)
{
    return fchownat(fd, "", uid, gid, AT_EMPTY_PATH) < 0 ? -errno : 0;
}

/* Checks that user `u` may become the owner of a file. A policy allows only the agent's
 * user and the users of tasks, never root. */
static int files_check_new_owner(const struct launcher_state *l, const struct user *u,
                                 const char *name, struct nm_error *e)
{
    if (!l->policy || (u->uid == l->agent && user_has_group(l, u)))
        return 0;
    if (!user_has_group(l, u))
        return nm_fail(e, -EACCES, "'%s': the user does not belong to this group", name);
    return policy_check_user(l->policy, u->name, u->uid, e);
}

int owner_find(const struct launcher_state *l, const char *user, struct user *ret,
               struct nm_error *e)
{
    int code;

    if (nm_empty(user)) {
        *ret = (struct user){ .uid = geteuid(), .gid = getegid() };
        return 0;
    }
    code = l->policy ? user_find(user, ret, e) : user_find_ids(user, ret, e);
    return code < 0 ? code : files_check_new_owner(l, ret, user, e);
}

int file_set_owner(int fd, const struct user *u, struct nm_error *e)
{
    int code = files_set_owner_id(fd, u->uid, u->gid);

    return code < 0 && geteuid() == 0
               ? nm_fail(e, code, "cannot change the owner to user %u: %s",
                         (unsigned)u->uid, nm_code_text(code))
               : 0;
}

static int files_set_owner(const struct launcher_state *l, int fd, const char *user,
                           struct nm_error *e)
{
    struct user u;
    int code = owner_find(l, user, &u, e);

    return code < 0 ? code : file_set_owner(fd, &u, e);
}

/* Returns the requested mode. With a policy, the set-user-ID and set-group-ID bits are
 * removed: a program that the agent wrote and root owns would give the agent root
 * privileges. */
static mode_t files_get_mode(const struct launcher_state *l, const struct op_request *a)
{
    return (mode_t)(a->f.v[0] & (l->policy ? 01777 : 07777));
}

int op_mkdir(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    int fd = beneath_mkdir(l->alloc_dir, a->v[0], files_get_mode(l, a));
    int code;

    if (fd < 0)
        return files_fail(e, fd, "make folder", a->v[0]);
    code = a->f.v[0] ? files_set_owner(l, fd, a->v[1], e) : 0;
    close(fd);
    return code;
}

static int files_write_all(int fd, const char *p, size_t n)
{
    while (n > 0) {
        ssize_t w = write(fd, p, n);

        if (w < 0 && errno == EINTR)
            continue;
        if (w < 0)
            return -errno;
        p += w;
        n -= (size_t)w;
    }
    return 0;
}

int op_write(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    const char *name;
    _cleanup_close_ int dir = beneath_parent(l->alloc_dir, a->v[0], true, &name);
    char random[8], tmp[32];
    int fd, code;

    if (dir < 0)
        return files_fail(e, dir, "write", a->v[0]);
    nm_entropy(random, sizeof random);
    memcpy(tmp, ".nomad-", 7);
    nm_hex(random, sizeof random, tmp + 7);
    fd = openat(dir, tmp, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return files_fail(e, -errno, "write", a->v[0]);
    code = files_write_all(fd, a->bytes, a->f.bytes_n);
    if (code < 0)
        files_fail(e, code, "write", a->v[0]);
    else
        code = files_set_owner(l, fd, a->v[1], e);
    /* Set the mode after changing the owner, because a change of the owner clears
     * set-user-ID bits. */
    if (code == 0 &&
        (fchmod(fd, files_get_mode(l, a)) < 0 || renameat(dir, tmp, dir, name) < 0))
        code = files_fail(e, -errno, "write", a->v[0]);
    close(fd);
    if (code < 0)
        (void)unlinkat(dir, tmp, 0);
    return code;
}

int op_chown(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    int fd = beneath_open(l->alloc_dir, a->v[0], O_PATH | O_NOFOLLOW);
    struct user u;
    struct stat st;
    int code;

    if (fd < 0)
        return files_fail(e, fd, "hand over", a->v[0]);
    code = user_find(a->v[1], &u, e);
    /* A file with several hard links may belong to someone else. */
    if (code == 0 && l->policy && fstat(fd, &st) == 0 && !S_ISDIR(st.st_mode) &&
        st.st_nlink > 1)
        code = files_fail(e, -EMLINK, "hand over", a->v[0]);
    if (code == 0)
        code = files_check_new_owner(l, &u, a->v[1], e);
    if (code == 0 && geteuid() == 0) {
        code = files_set_owner_id(fd, u.uid, u.gid);
        if (code == 0 && fstat(fd, &st) == 0 && S_ISDIR(st.st_mode))
            code = tree_chown(fd, u.uid, u.gid);
        if (code == -ELOOP)
            nm_fail(e, code,
                    "cannot change the owner of '%s': its folders are nested more than "
                    "1000 levels deep",
                    a->v[0]);
        else if (code < 0)
            files_fail(e, code, "hand over", a->v[0]);
    }
    close(fd);
    return code;
}

int op_rename(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    const char *from_name, *to_name;
    _cleanup_close_ int from = beneath_parent(l->alloc_dir, a->v[0], false, &from_name);
    _cleanup_close_ int to =
        from < 0 ? -1 : beneath_parent(l->alloc_dir, a->v[1], true, &to_name);

    if (from < 0)
        return files_fail(e, from, "move", a->v[0]);
    if (to < 0)
        return files_fail(e, to, "move to", a->v[1]);
    if (renameat(from, from_name, to, to_name) == 0)
        return 0;
    if (a->f.repeated && errno == ENOENT &&
        faccessat(to, to_name, F_OK, AT_SYMLINK_NOFOLLOW) == 0)
        return 0; /* an earlier launcher has already moved it */
    return files_fail(e, -errno, "move", a->v[0]);
}

/* Creates a listening unix socket. Binds through the descriptor of the folder, so that
 * the path fits into sockaddr_un and no symbolic link is followed. */
int op_listen(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    struct sockaddr_un sa = { .sun_family = AF_UNIX };
    struct frame_reply f = { .seq = a->f.seq };
    const char *name;
    _cleanup_close_ int dir = beneath_parent(l->alloc_dir, a->v[0], false, &name);
    _cleanup_close_ int fd =
        socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    mode_t mask;
    int n, r, code;

    if (dir < 0 || fd < 0)
        return files_fail(e, dir < 0 ? dir : -errno, "listen at", a->v[0]);
    n = snprintf(sa.sun_path, sizeof sa.sun_path, "/proc/self/fd/%d/%s", dir, name);
    if ((size_t)n >= sizeof sa.sun_path)
        return files_fail(e, -ENAMETOOLONG, "listen at", a->v[0]);
    if (unlinkat(dir, name, 0) < 0 && errno != ENOENT)
        return files_fail(e, -errno, "listen at", a->v[0]);
    /* use the umask, not a later chmod(): by then the name could refer to another file */
    mask = umask((mode_t)(~a->f.v[0] & 0777));
    r = bind(fd, (struct sockaddr *)&sa, sizeof sa);
    (void)umask(mask);
    /* Clients see the user who calls listen() (SO_PEERCRED): it must be the agent's, not
     * root. */
    if (r == 0 && l->policy)
        r = setegid(l->agent_group) | seteuid(l->agent);
    if (r == 0)
        r = listen(fd, 128);
    code = r < 0 ? -errno : 0;
    if (l->policy && (seteuid(0) < 0 || setegid(0) < 0))
        abort();
    if (code < 0)
        return files_fail(e, code, "listen at", a->v[0]);
    serve_reply_full(l, &f, "", NULL, 0, fd);
    return 0;
}

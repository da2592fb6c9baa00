/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --connect-task, which connects a driver to a socket that a
 * task of another user has created, such as the monitor of QEMU.
 *
 * The driver passes an unconnected socket as descriptor 3. The task sees a connection of
 * its own user, and never one of a user that the policy does not name. */
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "launcher/serve.h"

int socket_connect_file(int connection, int file)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };

    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d", file);
    if (connect(connection, (struct sockaddr *)&address, sizeof address) < 0)
        return -errno;
    return 0;
}

int connector_become_user(const struct launcher_state *launcher, uid_t user,
                          struct nm_error *reterr)
{
    gid_t group = launcher->agent_group;

    if (setresgid(group, group, group) < 0 || setresuid(user, user, user) < 0)
        return nm_fail(reterr, -errno, "cannot change to the user %u: %s", user,
                       nm_code_text(-errno));
    return 0;
}

/* Changes to the owner of a socket, if the policy allows tasks of this user. */
static int connector_become_owner(const struct launcher_state *launcher, int file,
                                  struct nm_error *reterr)
{
    struct stat status;
    struct serve_user owner;
    char ids[32];

    if (fstat(file, &status) < 0 || !S_ISSOCK(status.st_mode) || status.st_nlink != 1)
        return nm_fail(reterr, -ENOTSOCK, "the file is not a socket with one hard link");
    snprintf(ids, sizeof ids, "%u:%u", status.st_uid, status.st_gid);
    if (status.st_uid != launcher->agent &&
        (user_find(ids, &owner, reterr) < 0 ||
         policy_check_user(launcher->policy, owner.name, owner.uid, reterr) < 0))
        return -EACCES;
    return connector_become_user(launcher, status.st_uid, reterr);
}

int connector_connect_task(const struct launcher_state *launcher, char **arguments,
                           struct nm_error *reterr)
{
    const char *path = arguments[0];
    _cleanup_close_ int root = open("/", O_PATH | O_CLOEXEC), file = -1;
    int code;

    if (POLICY_CHECK_PATH(launcher->policy, data_dirs, "the socket", path, reterr) < 0)
        return -EACCES;
    file = beneath_open(root, path + strspn(path, "/"), O_PATH);
    if (file < 0)
        return nm_fail(reterr, file, "cannot open '%s': %s", path, nm_code_text(file));
    if (launcher->policy && connector_become_owner(launcher, file, reterr) < 0)
        return -EACCES;
    code = socket_connect_file(launcher->fd, file);
    if (code < 0)
        return nm_fail(reterr, code, "cannot connect to '%s': %s", path,
                       nm_code_text(code));
    return 0;
}

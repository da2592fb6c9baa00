/* SPDX-License-Identifier: Apache-2.0 */
/* Sends descriptors, directly or through the relay (descriptors.h). */
#include "base/descriptors.h"

#include <limits.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/base.h"

#ifndef SO_PASSRIGHTS
#define SO_PASSRIGHTS 83 /* Linux 6.16 */
#endif

/* This exceeds each datagram. On a stream, the caller sends the rest. */
#define RELAY_BYTES_MAX (256 << 10)

/* The head of the file that the relay inherits. The data of the message follows. */
struct relay_request {
    int result; /* written by the relay: bytes or -errno */
    int connection;
    unsigned fd_count;
    int fds[NM_DESCRIPTORS_MAX];
};

static char relay_program[PATH_MAX];

void nm_descriptors_set_relay(const char *program)
{
    snprintf(relay_program, sizeof relay_program, "%s", program);
}

static ssize_t descriptors_send_directly(int connection, struct iovec *parts,
                                         size_t part_count, const int *fds,
                                         size_t fd_count)
{
    union {
        char bytes[CMSG_SPACE(NM_DESCRIPTORS_MAX * sizeof(int))];
        struct cmsghdr header;
    } control = { { 0 } };
    struct msghdr message = { .msg_iov = parts, .msg_iovlen = part_count };
    ssize_t sent;

    assert(fd_count <= NM_DESCRIPTORS_MAX);
    if (fd_count) {
        message.msg_control = control.bytes;
        message.msg_controllen = CMSG_SPACE(fd_count * sizeof *fds);
        control.header.cmsg_level = SOL_SOCKET;
        control.header.cmsg_type = SCM_RIGHTS;
        control.header.cmsg_len = CMSG_LEN(fd_count * sizeof *fds);
        memcpy(control.bytes + CMSG_LEN(0), fds, fd_count * sizeof *fds);
    }
    sent = sendmsg(connection, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
    return sent < 0 ? -errno : sent;
}

/* Runs the relay to its end. The relay waits for nothing, so the event loop can do it. */
static void relay_run(const struct relay_request *request, int file)
{
    char number[16], *environment[] = { NULL };
    char *argv[] = { relay_program, NM_RELAY_OPTION, number, NULL };
    posix_spawn_file_actions_t actions;
    pid_t pid;

    snprintf(number, sizeof number, "%d", file);
    posix_spawn_file_actions_init(&actions);
    /* With equal numbers, this action clears the close-on-exec flag. */
    posix_spawn_file_actions_adddup2(&actions, file, file);
    posix_spawn_file_actions_adddup2(&actions, request->connection, request->connection);
    for (unsigned i = 0; i < request->fd_count; i++)
        posix_spawn_file_actions_adddup2(&actions, request->fds[i], request->fds[i]);
    if (posix_spawn(&pid, relay_program, &actions, NULL, argv, environment) == 0)
        while (waitpid(pid, NULL, 0) < 0 && errno == EINTR)
            ;
    posix_spawn_file_actions_destroy(&actions);
}

ssize_t nm_descriptors_send(int connection, struct iovec *parts, size_t part_count,
                            const int *fds, size_t fd_count)
{
    ssize_t sent =
        descriptors_send_directly(connection, parts, part_count, fds, fd_count);
    struct relay_request request = { .result = -ETOOMANYREFS,
                                     .connection = connection,
                                     .fd_count = (unsigned)fd_count };
    _cleanup_close_ int file = -1;
    size_t size = 0;

    if (sent != -ETOOMANYREFS || !fd_count || !*relay_program)
        return sent;
    memcpy(request.fds, fds, fd_count * sizeof *fds);
    for (size_t i = 0; i < part_count; i++)
        size += parts[i].iov_len;
    file = memfd_create("relay", MFD_CLOEXEC);
    if (file < 0 || write(file, &request, sizeof request) != sizeof request ||
        writev(file, parts, (int)part_count) != (ssize_t)size)
        return sent;
    relay_run(&request, file);
    return pread(file, &request, sizeof request, 0) < 0 ? -errno : request.result;
}

static bool socket_is_unix(int connection)
{
    int family = 0;
    socklen_t size = sizeof family;

    return getsockopt(connection, SOL_SOCKET, SO_DOMAIN, &family, &size) == 0 &&
           family == AF_UNIX;
}

/* Only the sending is privileged, and only on a Unix socket: other families, such as
 * netlink, act with the sender's capabilities. The receiver sees the real user ID. */
int nm_descriptors_relay(const char *argument)
{
    _cleanup_free_ char *data = nm_alloc(RELAY_BYTES_MAX);
    int file = (int)strtol(argument, NULL, 10);
    uid_t privileged = geteuid();
    struct relay_request request;
    ssize_t size;

    if (seteuid(getuid()) < 0 ||
        pread(file, &request, sizeof request, 0) != sizeof request ||
        request.fd_count > NM_DESCRIPTORS_MAX || !socket_is_unix(request.connection))
        return 1;
    size = pread(file, data, RELAY_BYTES_MAX, sizeof request);
    if (size < 0 || seteuid(privileged) < 0)
        return 1;
    request.result = (int)descriptors_send_directly(request.connection,
                                                    &(struct iovec){ data, (size_t)size },
                                                    1, request.fds, request.fd_count);
    return seteuid(getuid()) < 0 || pwrite(file, &request, sizeof request, 0) < 0;
}

void nm_descriptors_refuse(int unix_socket)
{
    (void)setsockopt(unix_socket, SOL_SOCKET, SO_PASSRIGHTS, &(int){ 0 }, sizeof(int));
}

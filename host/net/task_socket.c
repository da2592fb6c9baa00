/* SPDX-License-Identifier: Apache-2.0 */
/* Starts and counts the relays for the sockets of tasks (task_socket.h). The counters are
 * atomic and not part of the loop, because a blocked relay can outlive the loop. */
#include "net/task_socket.h"

#include <stdatomic.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/descriptors.h"
#include "base/relay.h"
#include "net/internal.h"

struct net_task_share {
    atomic_size_t references; /* the owner and each relay */
    atomic_bool is_refusing;
};

static atomic_size_t relay_count; /* of all shares */

struct net_task_share *net_task_share_new(void)
{
    struct net_task_share *share = nm_alloc(sizeof *share);

    share->references = 1;
    return share;
}

void net_task_share_free(struct net_task_share *share)
{
    if (share && --share->references == 0)
        free(share);
}

static bool share_admits_relay(const struct net_task_share *share)
{
    return limit_admits_task(share->references - 1, relay_count);
}

static void share_on_relay_ended(void *share)
{
    relay_count--;
    net_task_share_free(share);
}

static void share_on_refused(void *share)
{
    ((struct net_task_share *)share)->is_refusing = false;
    share_on_relay_ended(share);
}

static int share_start_relay(struct net_task_share *share, int task_fd, int own_fd,
                             enum nm_relay_mode mode, void (*ended)(void *share))
{
    int code;

    share->references++;
    relay_count++;
    code = nm_relay_start(task_fd, own_fd, mode, ended, share);
    if (code < 0)
        ended(share);
    return code;
}

int net_task_relay(struct net_task_share *share, int fd)
{
    int ends[2], code;

    if (!share_admits_relay(share))
        return -EAGAIN;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return -errno;
    code = share_start_relay(share, fd, ends[1], NM_RELAY_BOTH, share_on_relay_ended);
    if (code == 0)
        return ends[0];
    close(ends[0]);
    close(ends[1]);
    return code;
}

int net_task_connect(struct net_task_share *share, int path_fd)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int fd, result;

    if (!share_admits_relay(share))
        return -EAGAIN;
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -errno;
    nm_descriptors_refuse(fd);
    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d", path_fd);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) < 0) {
        result = -errno;
        close(fd);
        return result;
    }
    result = net_task_relay(share, fd);
    if (result < 0)
        net_task_close(fd);
    return result;
}

int net_task_refuse(struct net_task_share *share, int fd)
{
    if (atomic_exchange(&share->is_refusing, true))
        return -EAGAIN;
    return share_start_relay(share, fd, -1, NM_RELAY_CLOSE, share_on_refused);
}

void net_task_close(int fd)
{
    if (fd < 0)
        return;
    shutdown(fd, SHUT_RDWR); /* This releases nothing, so it does not block. */
    /* If no thread can start, a lost descriptor is better than a blocked loop. */
    (void)nm_relay_start(fd, -1, NM_RELAY_CLOSE, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Copies bytes between a task and an event loop (relay.h). The thread must not use
 * malloc(): supervisors call clone(2), whose child would inherit a locked heap. */
#include "base/relay.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/base.h"

#define STACK_BYTES (128 << 10)
#define BUFFER_BYTES (32 << 10)

struct relay_flow {
    int from, to;
    bool is_open;
    size_t start, end; /* of the unwritten bytes in its buffer */
};

struct relay_thread {
    int task_fd, own_fd;
    enum nm_relay_mode mode;
    void (*ended)(void *arg);
    void *arg;
    char buffers[2][BUFFER_BYTES]; /* Only their used pages need memory. */
};

/* Returns false at the end of the input, and after an error. */
static bool flow_copy(struct relay_flow *flow, char *buffer)
{
    ssize_t size;

    if (flow->start == flow->end) {
        size = read(flow->from, buffer, BUFFER_BYTES);
        if (size <= 0)
            return size < 0 && errno == EAGAIN;
        flow->start = 0;
        flow->end = (size_t)size;
    }
    size = write(flow->to, buffer + flow->start, flow->end - flow->start);
    if (size < 0)
        return errno == EAGAIN;
    flow->start += (size_t)size;
    return true;
}

static void relay_run_once(struct relay_thread *relay, struct relay_flow flows[2])
{
    struct pollfd polled[4], *from = polled, *to = polled + 2;

    for (int i = 0; i < 2; i++) {
        bool is_open = flows[i].is_open, is_empty = flows[i].start == flows[i].end;

        from[i] = (struct pollfd){ is_open && is_empty ? flows[i].from : -1, POLLIN, 0 };
        to[i].fd = is_open ? flows[i].to : -1;
        to[i].events = is_empty ? 0 : POLLOUT;
    }
    if (poll(polled, NM_COUNT(polled), -1) < 0)
        return;
    for (int i = 0; i < 2; i++) {
        if (!from[i].revents && !to[i].revents)
            continue;
        flows[i].is_open =
            !(to[i].revents & ~POLLOUT) && flow_copy(&flows[i], relay->buffers[i]);
        if (!flows[i].is_open && relay->mode == NM_RELAY_BOTH) {
            shutdown(flows[i].from, SHUT_RD);
            shutdown(flows[i].to, SHUT_WR);
        }
    }
}

/* Releases all that a socket has received. close() would leave this to a child process
 * that has just inherited the socket, and the loop waits for the start of children. */
static void socket_discard_input(int fd, char *buffer)
{
    int connection;

    if (shutdown(fd, SHUT_RDWR) < 0)
        return;
    while (read(fd, buffer, BUFFER_BYTES) > 0)
        ;
    while ((connection = accept4(fd, NULL, NULL, SOCK_CLOEXEC)) >= 0) {
        socket_discard_input(connection, buffer);
        close(connection);
    }
}

static void *relay_run_thread(void *arg)
{
    struct relay_thread *relay = arg;
    struct relay_flow flows[2] = {
        { relay->task_fd, relay->own_fd, relay->mode & NM_RELAY_FROM_TASK, 0, 0 },
        { relay->own_fd, relay->task_fd, relay->mode & NM_RELAY_TO_TASK, 0, 0 },
    };

    (void)fcntl(relay->task_fd, F_SETFL, O_NONBLOCK);
    (void)fcntl(relay->own_fd, F_SETFL, O_NONBLOCK);
    while (flows[0].is_open || flows[1].is_open)
        relay_run_once(relay, flows);
    nm_closep(&relay->own_fd);
    socket_discard_input(relay->task_fd, relay->buffers[0]);
    close(relay->task_fd);
    if (relay->ended)
        relay->ended(relay->arg);
    munmap(relay, sizeof *relay);
    return NULL;
}

int nm_relay_start(int task_fd, int own_fd, enum nm_relay_mode mode,
                   void (*ended)(void *arg), void *arg)
{
    struct relay_thread *relay = mmap(NULL, sizeof *relay, PROT_READ | PROT_WRITE,
                                      MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    pthread_attr_t attributes;
    sigset_t all, previous;
    pthread_t thread;
    int code;

    if (relay == MAP_FAILED)
        return -errno;
    relay->task_fd = task_fd;
    relay->own_fd = own_fd;
    relay->mode = mode;
    relay->ended = ended;
    relay->arg = arg;
    pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    code = pthread_create(&thread, &attributes, relay_run_thread, relay);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    pthread_attr_destroy(&attributes);
    if (code)
        munmap(relay, sizeof *relay);
    return -code;
}

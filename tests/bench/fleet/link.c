/* SPDX-License-Identifier: Apache-2.0 */
/* The event loop of the load programs (link.h). */
#include "link.h"

#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <unistd.h>

#define EVENTS_MAX 256 /* processed in one loop iteration */

static int epoll_fd = -1;
static struct link *listener;
static struct nm_list unsent_links = { &unsent_links, &unsent_links };

static void link_watch(struct link *l, int operation)
{
    struct epoll_event event = { .events = EPOLLIN | (l->is_blocked ? EPOLLOUT : 0),
                                 .data.ptr = l };

    if (epoll_fd < 0)
        epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (epoll_ctl(epoll_fd, operation, l->fd, &event) < 0)
        err(1, "cannot watch descriptor %d", l->fd);
}

void link_open(struct link *l, int fd, void (*on_input)(struct link *l))
{
    l->fd = fd;
    l->on_input = on_input;
    fcntl(fd, F_SETFL, O_NONBLOCK);
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
    link_watch(l, EPOLL_CTL_ADD);
}

void link_connect(struct link *l, const char *address, void (*on_input)(struct link *l))
{
    struct sockaddr_in to = { .sin_family = AF_INET };
    const char *colon = strchr(address, ':');
    char host[INET_ADDRSTRLEN];
    int fd;

    snprintf(host, sizeof host, "%.*s", colon ? (int)(colon - address) : 0, address);
    if (!colon || inet_pton(AF_INET, host, &to.sin_addr) != 1)
        errx(2, "'%s' is not an address like 127.0.0.1:4646", address);
    to.sin_port = htons((uint16_t)argument_get_number(colon + 1, 1));
    fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&to, sizeof to) < 0)
        err(1, "cannot connect to %s", address);
    link_open(l, fd, on_input);
}

int link_listen(struct link *l, void (*on_ready)(struct link *l))
{
    struct sockaddr_in at = { .sin_family = AF_INET,
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t size = sizeof at;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    if (fd < 0 || bind(fd, (struct sockaddr *)&at, size) < 0 ||
        listen(fd, SOMAXCONN) < 0 || getsockname(fd, (struct sockaddr *)&at, &size) < 0)
        err(1, "cannot listen");
    listener = l;
    link_open(l, fd, on_ready);
    return ntohs(at.sin_port);
}

void link_write(struct link *l, const void *p, size_t n)
{
    nm_buf_put(&l->out, p, n);
    if (!l->unsent.next && !l->is_blocked)
        nm_list_add(&unsent_links, &l->unsent);
}

static void link_flush(struct link *l)
{
    ssize_t n = send(l->fd, l->out.p, l->out.n, MSG_NOSIGNAL);

    nm_list_del(&l->unsent);
    if (n >= 0)
        nm_buf_drop(&l->out, (size_t)n);
    else if (errno != EAGAIN)
        nm_buf_clear(&l->out); /* link_read() finds the end of the connection */
    if (l->is_blocked != (l->out.n > 0)) {
        l->is_blocked = !l->is_blocked;
        link_watch(l, EPOLL_CTL_MOD);
    }
}

static void link_read(struct link *l)
{
    static char chunk[1 << 16];
    ssize_t n = read(l->fd, chunk, sizeof chunk);

    if (n > 0) {
        nm_buf_put(&l->in, chunk, (size_t)n);
        l->on_input(l);
        return;
    }
    if (n < 0 && errno == EAGAIN)
        return;
    if (!l->on_closed)
        errx(1, "the server has closed a connection");
    close(l->fd);
    nm_list_del(&l->unsent);
    nm_buf_done(&l->in);
    nm_buf_done(&l->out);
    l->on_closed(l);
}

void link_poll(int timeout_ms)
{
    struct epoll_event events[EVENTS_MAX];
    int count;

    while (!nm_list_empty(&unsent_links))
        link_flush(NM_CONTAINER(unsent_links.next, struct link, unsent));
    count = epoll_wait(epoll_fd, events, EVENTS_MAX, timeout_ms);
    for (int i = 0; i < count; i++) {
        struct link *l = events[i].data.ptr;

        if (events[i].events & EPOLLOUT)
            link_flush(l);
        if (l == listener)
            l->on_input(l);
        else if (events[i].events != EPOLLOUT)
            link_read(l);
    }
}

size_t argument_get_number(const char *text, size_t min)
{
    uint64_t number;

    if (nm_parse_u64(text, &number) < 0 || number < min || number > INT32_MAX)
        errx(2, "'%s' is not a number of at least %zu", text, min);
    return (size_t)number;
}

void file_read_all(const char *path, struct nm_buf *out)
{
    _cleanup_close_ int fd = open(path, O_RDONLY | O_CLOEXEC);
    char chunk[4096];
    ssize_t n = -1;

    while (fd >= 0 && (n = read(fd, chunk, sizeof chunk)) > 0)
        nm_buf_put(out, chunk, (size_t)n);
    if (n < 0)
        err(1, "cannot read %s", path);
}

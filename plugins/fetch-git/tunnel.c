/* SPDX-License-Identifier: Apache-2.0 */
#include "tunnel.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/net/origin.h"
#include "nomad/http.h"

#define SOCKS_HEAD 8 /* version, command, port and address */
#define SOCKS_GRANTED 0x5a
#define CONNECT_TIMEOUT_NS 30000000000
#define REQUEST_WAIT_S 30
#define HOST_CHARACTERS                                                                  \
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789.-_:"

enum { NEAR, FAR }; /* the sides of a link: git and the server */

/* One socket, and the bytes that were read from it and wait for the other side. */
struct tunnel_side {
    int fd; /* -1: not connected yet */
    bool has_ended;
    size_t length;
    char data[65536];
};
struct tunnel_link {
    struct tunnel_side sides[2];
};

int tunnel_open(struct git_tunnel *tunnel, struct nomad_instance *in,
                const struct nomad_fetch_request *download)
{
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t size = sizeof address;
    unsigned char secret[sizeof tunnel->secret / 2];

    *tunnel = (struct git_tunnel){ .in = in, .download = download };
    tunnel->listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (tunnel->listener < 0 ||
        bind(tunnel->listener, (struct sockaddr *)&address, size) < 0 ||
        listen(tunnel->listener, TUNNEL_LINKS_MAX) < 0 ||
        getsockname(tunnel->listener, (struct sockaddr *)&address, &size) < 0 ||
        getrandom(secret, sizeof secret, 0) < 0)
        return nomad_fail(in, -errno, "cannot listen on 127.0.0.1 for git: %s",
                          strerror(errno));
    /* git is then accepted with its request, before a stranger can take its slot. */
    (void)setsockopt(tunnel->listener, IPPROTO_TCP, TCP_DEFER_ACCEPT,
                     &(int){ REQUEST_WAIT_S }, sizeof(int));
    tunnel->port = ntohs(address.sin_port);
    for (size_t i = 0; i < sizeof secret; i++)
        snprintf(tunnel->secret + 2 * i, 3, "%02x", secret[i]);
    return 0;
}

static void link_close(struct tunnel_link **link)
{
    for (int side = NEAR; *link && side <= FAR; side++)
        if ((*link)->sides[side].fd >= 0)
            close((*link)->sides[side].fd);
    free(*link);
    *link = NULL;
}

void tunnel_close(struct git_tunnel *tunnel)
{
    for (size_t i = 0; i < TUNNEL_LINKS_MAX; i++)
        link_close(&tunnel->links[i]);
    if (tunnel->listener >= 0)
        close(tunnel->listener);
}

/* Returns an unused slot, or else one whose peer has not sent the secret, or NULL. */
static struct tunnel_link **tunnel_find_slot(struct git_tunnel *tunnel)
{
    struct tunnel_link **slot = NULL;

    for (size_t i = 0; i < TUNNEL_LINKS_MAX; i++) {
        if (!tunnel->links[i])
            return &tunnel->links[i];
        if (tunnel->links[i]->sides[FAR].fd < 0)
            slot = &tunnel->links[i];
    }
    return slot;
}

/* Accepts a connection. If git uses all links, closes it. */
static void tunnel_accept(struct git_tunnel *tunnel)
{
    int fd = accept4(tunnel->listener, NULL, NULL, SOCK_CLOEXEC);
    struct tunnel_link **slot = tunnel_find_slot(tunnel);

    if (fd < 0)
        return;
    if (slot) {
        link_close(slot);
        *slot = calloc(1, sizeof **slot);
    }
    if (!slot || !*slot) {
        close(fd);
        return;
    }
    (*slot)->sides[NEAR].fd = fd;
    (*slot)->sides[FAR].fd = -1;
}

static void side_consume(struct tunnel_side *side, size_t count)
{
    side->length -= count;
    memmove(side->data, side->data + count, side->length);
}

/* Returns non-zero if the download was canceled. */
static int tunnel_on_poll(void *arg)
{
    const struct nomad_fetch_request *download = ((struct git_tunnel *)arg)->download;

    return download->progress ? download->progress(download->ref, 0, -1) : 0;
}

bool endpoints_contain(const nomad_strings *endpoints, const char *url)
{
    struct net_origin origin;

    return origin_parse(url, &origin) && origin.is_secure &&
           origin_is_listed(&origin, endpoints);
}

/* Returns the socket of a new connection, or a negative code with a recorded reason. */
static int tunnel_connect(struct git_tunnel *tunnel, const char *scheme, const char *host,
                          int port)
{
    char url[300];
    struct nomad_http_response response = { .size = sizeof response };
    const struct nomad_http_request request = {
        .size = sizeof request,
        .url = url,
        .poll = tunnel_on_poll,
        .ref = tunnel,
        .connect_timeout = { CONNECT_TIMEOUT_NS },
        .direct = !strcmp(scheme, "tcp"),
        .flags = NOMAD_HTTP_CONNECT_ONLY,
    };
    bool is_ipv6 = strchr(host, ':') != NULL;
    int code;

    if (strlen(host) > 255 || host[strspn(host, HOST_CHARACTERS)])
        return nomad_fail(tunnel->in, -EINVAL, "git: '%.255s' is not a host name", host);
    snprintf(url, sizeof url, is_ipv6 ? "%s://[%.255s]:%d" : "%s://%.255s:%d",
             strcmp(scheme, "https") ? "http" : "https", host, port);
    if (tunnel->endpoints && !request.direct &&
        !endpoints_contain(tunnel->endpoints, url))
        return nomad_fail(tunnel->in, -EACCES,
                          "git has the credentials of this node, so it cannot follow a "
                          "redirect or a submodule to %s. The operator can allow it with "
                          "endpoints in the settings of plugin \"fetch-git\"",
                          url);
    code = tunnel->in->host->http(tunnel->in, &request, &response);
    if (code < 0)
        return code;
    code = response.fd;
    tunnel->in->host->http_free(&response);
    return code;
}

/* Connects the far side if the SOCKS request is complete. Returns as tunnel_serve(). */
static int link_handle_request(struct git_tunnel *tunnel, struct tunnel_link *link)
{
    struct tunnel_side *near = &link->sides[NEAR], *far = &link->sides[FAR];
    const unsigned char *head = (const unsigned char *)near->data;
    const char *end = near->data + near->length, *user = near->data + SOCKS_HEAD;
    const char *user_end = NULL, *host_end = NULL;
    size_t secret_length = strlen(tunnel->secret);
    int fd;

    if (user < end)
        user_end = memchr(user, 0, (size_t)(end - user));
    if (user_end)
        host_end = memchr(user_end + 1, 0, (size_t)(end - user_end - 1));
    if (!host_end)
        return 0;
    if (strncmp(user, tunnel->secret, secret_length) != 0 || user[secret_length] != '-') {
        near->has_ended = true;
        return 0;
    }
    fd = tunnel_connect(tunnel, user + secret_length + 1, user_end + 1,
                        head[2] << 8 | head[3]);
    if (fd < 0)
        return fd;
    side_consume(near, (size_t)(host_end + 1 - near->data));
    far->fd = fd;
    far->data[1] = SOCKS_GRANTED;
    far->length = SOCKS_HEAD;
    return 0;
}

static bool side_can_read(const struct tunnel_side *side)
{
    return side->fd >= 0 && !side->has_ended && side->length < sizeof side->data;
}

static void side_read(struct tunnel_side *side)
{
    ssize_t count;

    if (!side_can_read(side))
        return;
    count = recv(side->fd, side->data + side->length, sizeof side->data - side->length,
                 MSG_DONTWAIT);
    if (count > 0)
        side->length += (size_t)count;
    else if (count == 0 || (errno != EAGAIN && errno != EINTR))
        side->has_ended = true;
}

/* Sends the waiting bytes of one side to the other, followed by the end of its stream. */
static void side_forward(struct tunnel_side *from, const struct tunnel_side *to)
{
    ssize_t count = 0;

    if (from->length)
        count = send(to->fd, from->data, from->length, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (count >= 0) {
        side_consume(from, (size_t)count);
    } else if (errno != EAGAIN && errno != EINTR) {
        from->length = 0;
        from->has_ended = true;
    }
    if (from->has_ended && !from->length)
        shutdown(to->fd, SHUT_WR);
}

/* Moves data without blocking, and closes a link that has ended. */
static int link_serve(struct git_tunnel *tunnel, struct tunnel_link **link)
{
    struct tunnel_side *near = &(*link)->sides[NEAR], *far = &(*link)->sides[FAR];
    int code = 0;

    side_read(near);
    if (far->fd < 0)
        code = link_handle_request(tunnel, *link);
    if (far->fd < 0) {
        if (!side_can_read(near))
            link_close(link);
        return code;
    }
    side_read(far);
    side_forward(near, far);
    side_forward(far, near);
    if (near->has_ended && far->has_ended && !near->length && !far->length)
        link_close(link);
    return 0;
}

int tunnel_serve(struct git_tunnel *tunnel, int wake_fd, int timeout_ms)
{
    struct pollfd waits[2 + 2 * TUNNEL_LINKS_MAX] = { { tunnel->listener, POLLIN, 0 },
                                                      { wake_fd, POLLIN, 0 } };
    nfds_t count = 2;
    int code = 0;

    for (size_t i = 0; i < TUNNEL_LINKS_MAX; i++)
        for (int side = NEAR; tunnel->links[i] && side <= FAR; side++) {
            const struct tunnel_side *sides = tunnel->links[i]->sides;
            short events = side_can_read(&sides[side]) ? POLLIN : 0;

            if (sides[!side].length)
                events |= POLLOUT;
            if (events)
                waits[count++] = (struct pollfd){ sides[side].fd, events, 0 };
        }
    if (poll(waits, count, timeout_ms) <= 0)
        return 0;
    if (waits[0].revents)
        tunnel_accept(tunnel);
    for (size_t i = 0; code == 0 && i < TUNNEL_LINKS_MAX; i++)
        if (tunnel->links[i])
            code = link_serve(tunnel, &tunnel->links[i]);
    return code;
}

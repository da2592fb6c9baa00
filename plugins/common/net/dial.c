/* SPDX-License-Identifier: Apache-2.0 */
#include "common/net/dial.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#ifndef SO_PASSRIGHTS
#define SO_PASSRIGHTS 83 /* Linux 6.16 */
#endif

static int socket_connect(int family, int type, const struct sockaddr *sockaddr,
                          socklen_t n, int seconds)
{
    const struct timeval limit = { .tv_sec = seconds };
    int fd = socket(family, type | SOCK_CLOEXEC, 0), code;

    if (fd < 0)
        return -errno;
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    if (connect(fd, sockaddr, n) == 0)
        return fd;
    code = errno;
    close(fd);
    return -code;
}

int dial_unix(const char *path, int seconds, int *ret_type)
{
    struct sockaddr_un sockaddr_un = { .sun_family = AF_UNIX };
    int fd;

    if (strlen(path) >= sizeof sockaddr_un.sun_path)
        return -ENAMETOOLONG;
    strcpy(sockaddr_un.sun_path, path);
    *ret_type = SOCK_DGRAM;
    fd = socket_connect(AF_UNIX, SOCK_DGRAM, (void *)&sockaddr_un, sizeof sockaddr_un,
                        seconds);
    if (fd == -EPROTOTYPE) {
        *ret_type = SOCK_STREAM;
        fd = socket_connect(AF_UNIX, SOCK_STREAM, (void *)&sockaddr_un,
                            sizeof sockaddr_un, seconds);
    }
    return fd;
}

struct addrinfo *dial_resolve(const char *address, int type)
{
    const struct addrinfo hints = { .ai_socktype = type };
    const char *colon = strrchr(address, ':');
    size_t n = colon ? (size_t)(colon - address) : 0;
    bool quoted = n > 1 && *address == '[' && address[n - 1] == ']';
    struct addrinfo *list = NULL;
    char host[256];

    errno = EINVAL;
    if (!colon || n >= sizeof host)
        return NULL;
    snprintf(host, sizeof host, "%.*s", (int)(quoted ? n - 2 : n), address + quoted);
    if (getaddrinfo(*host ? host : NULL, colon + 1, &hints, &list) == 0)
        return list;
    errno = EHOSTUNREACH;
    return NULL;
}

int dial_connect(const char *address, int type, int seconds)
{
    struct addrinfo *list = dial_resolve(address, type);
    int fd = list ? -EHOSTUNREACH : -errno;

    for (struct addrinfo *addrinfo = list; addrinfo && fd < 0;
         addrinfo = addrinfo->ai_next)
        fd = socket_connect(addrinfo->ai_family, type, addrinfo->ai_addr,
                            addrinfo->ai_addrlen, seconds);
    if (list)
        freeaddrinfo(list);
    return fd;
}

void dial_refuse_descriptors(int unix_socket)
{
    (void)setsockopt(unix_socket, SOL_SOCKET, SO_PASSRIGHTS, &(int){ 0 }, sizeof(int));
}

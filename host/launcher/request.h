/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the agent's state of its connection to the launcher, and its pending requests.
 * Only request_encode.c and launcher.c include it. */
#ifndef LAUNCHER_REQUEST_H
#define LAUNCHER_REQUEST_H

#include <sys/types.h>

#include "base/backoff.h"
#include "launcher/launcher.h"
#include "launcher/protocol.h"

enum launcher_life { LAUNCHER_DOWN, LAUNCHER_UP, LAUNCHER_WAITS, LAUNCHER_READY };

struct launcher {
    struct launcher_options o; /* own copies of the strings */
    enum launcher_life life;
    int epoll_fd, timer;
    int fd;              /* socket; -1: no launcher runs */
    int opener;          /* socket of the opener (opener.c); -1: there is none */
    char no_bridge[160]; /* reason why bridges are not supported, or "" */
    bool waits_writable; /* `epoll_fd` reports when the socket is writable */
    pid_t pid, dead[16];
    size_t dead_n;
    struct nm_backoff backoff;
    unsigned ready_count; /* number of times that a launcher has become ready */
    uint64_t seq;
    struct nm_list waiting, sent, postponed;
    struct nm_map *held; /* folder -> struct nm_list of requests ([L4] of launcher.c) */
    struct nm_buf in;
    /* received descriptors that belong to incomplete answers */
    int fds[LAUNCHER_FDS_MAX];
    size_t fds_n;
};

struct launcher_request {
    struct nm_list link;
    uint64_t seq; /* 0: no answer is expected */
    struct outgoing_frame *frame;
    unsigned tries; /* number of launchers that terminated while handling this request */
    bool is_too_large; /* the launcher would reject the frame, so it is never sent */
    char *folder;      /* the allocation whose files it uses, or NULL */
    bool is_ordered;   /* OP_FILES_ORDERED */
    launcher_cb *cb;
    void *arg;
};
/* Prepares a request for sending it again. Returns false if it must not be repeated. */
bool launcher_request_prepare_retry(struct launcher_request *request);
void launcher_request_free(struct launcher_request *request);
void launcher_send(struct launcher *launcher, struct launcher_request *r_take);

#endif

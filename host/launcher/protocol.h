/* SPDX-License-Identifier: Apache-2.0 */
/* The protocol between the agent and its launcher: frames over a stream socket. Both
 * programs come from the same build, so the structs are sent as they are. A frame is a
 * struct, then strings with their terminators, then bytes. Descriptors are sent with the
 * first byte. */
#ifndef NM_LAUNCHER_PROTOCOL_H
#define NM_LAUNCHER_PROTOCOL_H

#include <limits.h>

#include "base/base.h"

#define LAUNCHER_FD 3 /* the launcher's end of the socket */
#define LAUNCHER_FRAME_MAX (72u << 20)
#define LAUNCHER_STRINGS_MAX 16384
#define LAUNCHER_FDS_MAX 16
#define LAUNCHER_OUTPUT_MAX (1u << 20) /* output limit of launcher_run(), in bytes */

enum launcher_op {
#define O(op, again, files) OP_##op,
#include "launcher/ops.tbl.h"
#undef O
    OPS
};

/* How an operation uses the folder of the allocation or host volume that its first string
 * names. A task can hold the kernel's lock of each of its files, so a child process does
 * this work. The operation begins after the folder's earlier ORDERED operations have
 * ended. */
enum op_files {
    OP_FILES_NONE,
    OP_FILES_ORDERED,
    OP_FILES_LONG,      /* later operations do not wait for it */
    OP_FILES_UNORDERED, /* like LONG, but it begins at once */
};
enum op_files frame_get_op_files(unsigned op);

/* The name of a read-only mount in its folder, which restricts the access to it. */
#define LAUNCHER_READ_ONLY_NAME "source"

/* flags in v[1] of a run */
enum { RUN_NETWORK = 1, RUN_OPEN = 2 };
/* Flag of a run whose last string is the user of the program. */
enum { RUN_AS_USER = 1 << 8 };

struct frame_request {
    uint32_t size; /* size of the whole frame, bytes */
    uint16_t op;
    uint16_t repeated; /* an earlier launcher may have executed this request */
    uint64_t seq;
    int64_t v[2];       /* mode, size, flags, timeout or pid, depending on op */
    uint32_t strings_n; /* number of strings */
    uint32_t a_n; /* number of strings that are argv, for ops with argv and environment */
    uint32_t bytes_n; /* bytes after the strings */
    uint32_t fds_n;
};

/* A failure of the launcher's child process, and not of the operation. */
enum frame_fault { FRAME_FAULT_NONE, FRAME_FAULT_NO_PROCESS, FRAME_FAULT_EXITED };

/* An answer. The launcher also sends frames with seq 0 by itself: the first when it has
 * opened its folders (status 0: it waits for tasks that an earlier launcher is starting),
 * and another when it is ready for requests (status 1). If the launcher has a policy, its
 * first frame carries the socket of the opener. */
struct frame_reply {
    uint32_t size, fds_n;
    uint64_t seq;
    int64_t pid, status;
    int32_t code;
    uint32_t error_n; /* bytes of the error message, with its terminator */
    uint32_t bytes_n;
    uint32_t fault; /* enum frame_fault */
};

/* The messages on the socket of the opener (opener.c). The opener answers each request
 * at once. If `code` is 0, this reply carries a new socket, on which a second reply
 * follows. That one carries the file if its `code` is 0. */
struct open_request {
    uint32_t flags; /* O_PATH, O_DIRECTORY and O_NOFOLLOW; others are ignored */
    char folder[NAME_MAX + 1], path[PATH_MAX];
};
struct open_reply {
    int32_t code;
    char refusal[508]; /* the reason if the opener refuses all requests, else "" */
};

/* frame.c: a frame to be sent. Neither side blocks on the other: the rest of a frame is
 * sent when the socket is writable again. */
struct outgoing_frame {
    struct nm_list link;
    uint8_t *p;
    size_t n, sent;            /* n: size in bytes; sent: bytes sent so far */
    int fds[LAUNCHER_FDS_MAX]; /* duplicates, closed after sending */
    size_t fds_n;
};
struct outgoing_frame *outframe_new(const void *data, size_t size, const int *fds,
                                    size_t fds_n);
void outframe_free(struct outgoing_frame *frame);
/* Returns 1 if the whole frame was sent, 0 if the socket is full, -EMFILE or
 * -ETOOMANYREFS if its descriptors could not be passed (nothing was sent), or another
 * -errno if the other side is gone. */
int outframe_send(struct outgoing_frame *frame, int fd);
/* Sends frames in order until the socket is full, and frees them. Returns 0 or -errno. */
int outframes_flush(struct nm_list *frames, int fd);
/* Waits for `size` bytes. Sets *ret_fd to the descriptor that was sent with them, or to
 * -1. Returns 0, or -EPIPE if the other side is gone. */
int frame_receive(int connection, void *ret, size_t size, int *ret_fd);

#endif

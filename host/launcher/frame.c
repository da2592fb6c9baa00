/* SPDX-License-Identifier: Apache-2.0 */
/* Sends frames between the agent and the launcher (protocol.h). */
#include "launcher/protocol.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/descriptors.h"

enum op_files frame_get_op_files(unsigned op)
{
    static const enum op_files uses[OPS] = {
#define O(op, again, files) [OP_##op] = OP_FILES_##files,
#include "launcher/ops.tbl.h"
#undef O
    };

    return op < OPS ? uses[op] : OP_FILES_NONE;
}

struct outgoing_frame *outframe_new(const void *data, size_t size, const int *fds,
                                    size_t fds_n)
{
    struct outgoing_frame *frame = nm_alloc(sizeof *frame);

    assert(size <= LAUNCHER_FRAME_MAX && fds_n <= LAUNCHER_FDS_MAX);
    frame->p = nm_alloc(size);
    memcpy(frame->p, data, size);
    frame->n = size;
    for (; frame->fds_n < fds_n; frame->fds_n++)
        frame->fds[frame->fds_n] = fcntl(fds[frame->fds_n], F_DUPFD_CLOEXEC, 3);
    return frame;
}

static void outframe_close_fds(struct outgoing_frame *frame)
{
    while (frame->fds_n)
        nm_closep(&frame->fds[--frame->fds_n]);
}

void outframe_free(struct outgoing_frame *frame)
{
    if (!frame)
        return;
    nm_list_del(&frame->link);
    outframe_close_fds(frame);
    free(frame->p);
    free(frame);
}

int outframe_send(struct outgoing_frame *frame, int fd)
{
    for (size_t i = 0; i < frame->fds_n; i++)
        if (frame->fds[i] < 0)
            return -EMFILE;
    while (frame->sent < frame->n) {
        struct iovec rest = { frame->p + frame->sent, frame->n - frame->sent };
        size_t fd_count = frame->sent ? 0 : frame->fds_n; /* with the first byte */
        ssize_t w = nm_descriptors_send(fd, &rest, 1, frame->fds, fd_count);

        if (w == -EINTR)
            continue;
        if (w == -EAGAIN || w == -ENOBUFS)
            return 0;
        if (w < 0)
            return (int)w;
        frame->sent += (size_t)w;
    }
    outframe_close_fds(frame);
    return 1;
}

int outframes_flush(struct nm_list *frames, int fd)
{
    while (!nm_list_empty(frames)) {
        struct outgoing_frame *frame =
            NM_CONTAINER(frames->next, struct outgoing_frame, link);
        int r = outframe_send(frame, fd);

        if (r <= 0)
            return r;
        outframe_free(frame);
    }
    return 0;
}

int frame_receive(int connection, void *ret, size_t size, int *ret_fd)
{
    union {
        char bytes[CMSG_SPACE(sizeof(int))];
        struct cmsghdr align;
    } control;
    struct iovec data = { ret, size };
    struct msghdr message = { .msg_iov = &data,
                              .msg_iovlen = 1,
                              .msg_control = control.bytes,
                              .msg_controllen = sizeof control.bytes };
    const struct cmsghdr *header;
    ssize_t received;

    *ret_fd = -1;
    do
        received = recvmsg(connection, &message, MSG_WAITALL | MSG_CMSG_CLOEXEC);
    while (received < 0 && errno == EINTR);
    header = received > 0 ? CMSG_FIRSTHDR(&message) : NULL;
    if (header && header->cmsg_type == SCM_RIGHTS)
        memcpy(ret_fd, CMSG_DATA(header), sizeof *ret_fd);
    return received == (ssize_t)size ? 0 : -EPIPE;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens files of allocations for an agent without root privileges, which cannot open what
 * a task keeps private (launcher_open).
 *
 * The opener is a process of its own, with a socket of its own. The agent waits for its
 * answer as it waits for a system call, so no other request may delay the opener, and the
 * opener continues while the launcher is replaced. It exits when the socket closes.
 *
 * [O1] The agent receives only descriptors of files below alloc_dir. None of them is open
 * for writing, and only those of regular files and folders are open for reading. */
#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/resolve.h"
#include "launcher/serve.h"

/* Returns an O_PATH descriptor of the requested file, or -errno. */
static int opener_find(const struct launcher_state *launcher,
                       const struct open_request *request)
{
    _cleanup_close_ int folder =
        beneath_open(launcher->alloc_dir, request->folder, O_PATH | O_DIRECTORY);

    if (folder < 0)
        return folder;
    return nm_resolve_beneath(folder, request->path, (int)request->flags);
}

/* Returns the descriptor for a request, or -errno. Only a refusal sets *reterr. */
static int opener_open(struct launcher_state *launcher,
                       const struct open_request *request, struct nm_error *reterr)
{
    _cleanup_close_ int found = -1;

    if (policy_still_allows_folders(launcher, reterr) < 0 ||
        hard_links_check_protected(launcher, reterr) < 0)
        return -EACCES;
    if (request->flags & O_PATH)
        return opener_find(launcher, request);
    found = opener_find(launcher, request);
    return found < 0 ? found : beneath_reopen(found);
}

/* Answers one request. Returns false if the agent is gone or violates the protocol. */
static bool opener_serve(struct launcher_state *launcher, int connection)
{
    struct open_request request;
    struct open_reply reply = { 0 };
    struct nm_error error = { 0 };
    struct outgoing_frame *frame;
    _cleanup_close_ int fd = -1;
    int sent;

    if (recv(connection, &request, sizeof request, 0) != sizeof request ||
        !memchr(request.folder, 0, sizeof request.folder) ||
        !memchr(request.path, 0, sizeof request.path))
        return false;
    fd = opener_open(launcher, &request, &error);
    reply.code = NM_MIN(fd, 0);
    snprintf(reply.refusal, sizeof reply.refusal, "%.*s", (int)sizeof reply.refusal - 1,
             error.what);
    frame = outframe_new(&reply, sizeof reply, &fd, fd >= 0);
    sent = outframe_send(frame, connection);
    outframe_free(frame);
    return sent == 1;
}

int opener_start(struct launcher_state *launcher, struct nm_error *reterr)
{
    int ends[2], code;
    pid_t pid;

    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return nm_fail(reterr, -errno, "cannot create a socket pair: %s",
                       nm_code_text(-errno));
    pid = fork();
    code = pid < 0 ? -errno : 0;
    if (pid == 0) {
        (void)setsid(); /* as child_reset_process() */
        (void)prctl(PR_SET_NAME, "nomad-opener");
        close(launcher->fd);
        close(ends[0]);
        while (opener_serve(launcher, ends[1]))
            ;
        _exit(0);
    }
    close(ends[1]);
    launcher->opener = ends[0];
    if (code < 0)
        return nm_fail(reterr, code, "cannot create a process: %s", nm_code_text(code));
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Opens files of allocations for an agent without root privileges, which cannot open what
 * a task keeps private (launcher_open).
 *
 * The opener is a process of its own, with a socket of its own. The agent waits for its
 * answer as it waits for a system call, so no other request may delay the opener, and the
 * opener continues while the launcher is replaced. It exits when the socket closes. A
 * task can hold the lock of its folders, so each request gets a thread and a socket.
 *
 * [O1] The agent receives only descriptors of files below alloc_dir. None of them is open
 * for writing, and only those of regular files and folders are open for reading. */
#include <fcntl.h>
#include <pthread.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/resolve.h"
#include "launcher/serve.h"

#define LOOKUPS_MAX 4096 /* The agent has at most one for each allocation. */
#define STACK_BYTES (256u << 10)

struct opener_lookup {
    struct open_request request;
    int alloc_dir;
    int channel; /* for the result */
};

static _Atomic unsigned lookup_count;

/* Sends a descriptor or -errno. Returns false if the agent is gone. */
static bool opener_reply(int connection, int fd, const char *refusal)
{
    struct open_reply reply = { .code = NM_MIN(fd, 0) };
    struct outgoing_frame *frame;
    int sent;

    snprintf(reply.refusal, sizeof reply.refusal, "%.*s", (int)sizeof reply.refusal - 1,
             refusal);
    frame = outframe_new(&reply, sizeof reply, &fd, fd >= 0);
    sent = outframe_send(frame, connection);
    outframe_free(frame);
    return sent == 1;
}

/* Returns the descriptor of the requested file, or -errno. */
static int lookup_open(const struct opener_lookup *lookup)
{
    const struct open_request *request = &lookup->request;
    _cleanup_close_ int folder =
        beneath_open(lookup->alloc_dir, request->folder, O_PATH | O_DIRECTORY);
    _cleanup_close_ int found = -1;

    if (folder < 0)
        return folder;
    if (request->flags & O_PATH)
        return nm_resolve_beneath(folder, request->path, (int)request->flags);
    found = nm_resolve_beneath(folder, request->path, (int)request->flags);
    return found < 0 ? found : beneath_reopen(found);
}

static void *lookup_run(void *arg)
{
    _cleanup_free_ struct opener_lookup *lookup = arg;
    _cleanup_close_ int fd = lookup_open(lookup);

    (void)opener_reply(lookup->channel, fd, "");
    close(lookup->channel);
    lookup_count--;
    return NULL;
}

/* Returns the socket on which the result will arrive, or -errno. */
static int lookup_start(int alloc_dir, const struct open_request *request)
{
    struct opener_lookup *lookup;
    pthread_attr_t attributes;
    pthread_t thread;
    int ends[2], code;

    if (lookup_count >= LOOKUPS_MAX)
        return -EAGAIN;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return -errno;
    lookup = nm_alloc(sizeof *lookup);
    *lookup = (struct opener_lookup){ *request, alloc_dir, ends[1] };
    lookup_count++;
    pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    code = pthread_create(&thread, &attributes, lookup_run, lookup);
    pthread_attr_destroy(&attributes);
    if (code == 0)
        return ends[0];
    lookup_count--;
    close(ends[0]);
    close(ends[1]);
    free(lookup);
    return -code;
}

/* Accepts one request. Returns false if the agent is gone or violates the protocol. */
static bool opener_serve(struct launcher_state *launcher, int connection)
{
    struct open_request request;
    struct nm_error error = { 0 };
    _cleanup_close_ int channel = -1;

    if (recv(connection, &request, sizeof request, 0) != sizeof request ||
        !memchr(request.folder, 0, sizeof request.folder) ||
        !memchr(request.path, 0, sizeof request.path))
        return false;
    if (policy_still_allows_folders(launcher, &error) < 0 ||
        hard_links_check_protected(launcher, &error) < 0)
        return opener_reply(connection, -EACCES, error.what);
    channel = lookup_start(launcher->alloc_dir, &request);
    return opener_reply(connection, channel, "");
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

/* SPDX-License-Identifier: Apache-2.0 */
/* Gives a task or a command pipes of its own as standard streams, which relays
 * (base/relay.h) connect to the supervisor or the agent. The relays of commands also run
 * here: a thread that waits for the lock of a pipe would keep the agent from exiting. */
#include <fcntl.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/relay.h"
#include "executor/supervisor.h"

#define RELAYS_MAX (2 + 3 * SESSIONS_MAX)
#define FILES_RESERVED (PEERS_MAX + 64) /* to rotate the output and to kill the task */

static atomic_size_t relay_count; /* includes blocked relays of commands that exited */

static void stream_on_relay_ended(void *arg)
{
    (void)arg;
    relay_count--;
}

/* Each relay has two descriptors, and each session can have an error pipe. */
static bool streams_exceed_limit(size_t session_count)
{
    size_t count = relay_count + 3;
    struct rlimit files;

    return count > RELAYS_MAX || getrlimit(RLIMIT_NOFILE, &files) < 0 ||
           2 * count + session_count + FILES_RESERVED > files.rlim_cur;
}

int streams_open(struct child_streams *streams, struct executor_child *child,
                 const struct executor_supervisor *supervisor, struct nm_error *reterr)
{
    if (relay_count && streams_exceed_limit(supervisor->sessions_n))
        return nm_fail(reterr, -EBUSY, "too many exec commands are running in the task");
    for (int i = 0; i < 3; i++) {
        bool is_input = i == STDIN_FILENO;
        int ends[2], own_fd;

        if (child->stdio[i] == supervisor->null)
            continue;
        own_fd = fcntl(child->stdio[i], F_DUPFD_CLOEXEC, 3);
        if (own_fd < 0 || pipe2(ends, O_CLOEXEC) < 0) {
            int code = -errno;

            nm_closep(&own_fd);
            return nm_fail(reterr, code, "cannot create a pipe: %s", nm_code_text(code));
        }
        /* Only the owner of the pipe can open /dev/stdout. */
        if (child->spec->ids_set)
            (void)!fchown(ends[0], (uid_t)child->spec->uid, (gid_t)-1);
        child->stdio[i] = ends[!is_input];
        streams->items[streams->count++] =
            (struct child_stream){ child->stdio[i], ends[is_input], own_fd, is_input };
    }
    return 0;
}

int streams_start(struct child_streams *streams, struct nm_error *reterr)
{
    for (; streams->count; streams->count--) {
        const struct child_stream *stream = &streams->items[streams->count - 1];
        int code;

        relay_count++;
        code = nm_relay_start(stream->task_fd, stream->own_fd,
                              stream->is_input ? NM_RELAY_TO_TASK : NM_RELAY_FROM_TASK,
                              stream_on_relay_ended, NULL);
        if (code < 0) {
            relay_count--;
            return nm_fail(reterr, code, "cannot start a thread: %s", nm_code_text(code));
        }
        close(stream->child_fd);
    }
    return 0;
}

void streams_done(struct child_streams *streams)
{
    for (size_t i = 0; i < streams->count; i++) {
        close(streams->items[i].child_fd);
        close(streams->items[i].task_fd);
        close(streams->items[i].own_fd);
    }
}

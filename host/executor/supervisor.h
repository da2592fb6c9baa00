/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the state and the internal functions of the supervisor process,
 * nomad-executor. The supervisor has one loop (loop.c), and threads only in streams.c.
 *
 *                task ended            all processes ended, or 2 s
 *   RUNNING --------------> ENDING ----------------------> OVER ---> (supervisor exits)
 *      | stop                ^                             forgotten, or not connected
 *      v         timeout     |
 *   STOPPING ----------------+--- kills all processes every 20 ms until none is left
 *
 * [I1] `state` is written before the task runs, `exit` before it is reported. `exit` is
 *      synced before the supervisor exits.
 * [I2] The task's pid cannot be reused until the supervisor has reaped the task
 *      (`reaped`), which can happen before the state OVER.
 * [I3] The supervisor exits after its control group was removed, because no other process
 *      would remove it. */
#ifndef NM_EXECUTOR_SUPERVISOR_H
#define NM_EXECUTOR_SUPERVISOR_H

#include <poll.h>

#include "base/logging/rotate.h"
#include "executor/isolation/cgroup.h"
#include "executor/child.h"
#include "executor/control.h"
#include "executor/state.h"
#include "executor/wire.h"

/* exit code for signal n, as in a shell: 128 + n */
#define EXIT_OF_SIGNAL 128
#define PEERS_MAX 64
#define SESSIONS_MAX 256
#define STOPS_MAX 16 /* pending stop commands */

enum super_phase { RUNNING, STOPPING, ENDING, OVER };

struct supervisor_output {
    int fd;                  /* read end of the program's output; -1: closed */
    struct nm_rotate *files; /* NULL: output is discarded */
};

struct supervisor_peer {
    int fd;
    bool greeted; /* the client was notified of the exit */
};

/* A command that runs inside the task. */
struct supervisor_session {
    int64_t pid;
    int peer; /* descriptor of the client; -1: disconnected */
    uint32_t seq;
    int error_pipe;            /* -1: the program has started */
    int64_t start_deadline_ns; /* monotonic time */
};

struct stop_wait {
    int peer;
    uint32_t seq;
};

struct executor_supervisor {
    int dir; /* the supervisor's folder and working directory */
    struct nm_arena *arena;
    struct exec_spec spec;
    enum super_phase phase;
    int signals, listener, null;
    /* The pipe for the result of the start, and the launcher's lock. The main program
     * closes both after the start. */
    int launcher_pipe, launcher_lock;
    bool has_blocked_thread; /* It can still use this struct. */
    int task_pidfd;
    int exit_file; /* the result of exit_reserve() */
    struct exec_state state;
    struct cgroup group;
    bool group_remains; /* OVER: the group could not be removed yet */
    struct supervisor_output out[2];
    struct supervisor_peer peers[PEERS_MAX];
    size_t peers_n;
    struct supervisor_session sessions[SESSIONS_MAX];
    size_t sessions_n;
    struct stop_wait stops[STOPS_MAX];
    size_t stops_n;
    bool reaped; /* the task itself has exited */
    bool forgotten;
    int64_t reaped_at_ns;    /* monotonic time */
    int64_t kill_at_ns;      /* STOPPING: monotonic time */
    int64_t end_deadline_ns; /* ENDING: monotonic time */
    int64_t ooms_before;
    struct control_exit exit;
    int64_t sync_at_ns; /* OVER: when the exit file is synced; 0: already synced */
    char *buf;          /* WIRE_BYTES_MAX bytes */
};

/* start.c: starts the task. Returns when the program runs, or with an error that is shown
 * to the user. */
int super_start(struct executor_supervisor *supervisor, struct nm_error *reterr);
/* Like fork(), with flags of clone(2). ret_pidfd may be NULL. *ret_grouped is false if
 * the caller must add the process to the group `cgroup`; otherwise the kernel creates the
 * process in the group, or child.c enters the group first. */
int64_t super_clone(int flags, const struct cgroup *cgroup, bool *ret_grouped,
                    int *ret_pidfd);
bool super_child_is_stopped(int64_t pid);
/* Waits until a pipe of the child process `pid` is readable. A task can stop or delay
 * this process; it is then killed, at the latest at the monotonic time deadline_ns. */
int super_wait_for_child(int fd, int64_t pid, int64_t deadline_ns,
                         struct nm_error *reterr);
/* Reads the error of a child process, and waits like super_wait_for_child(). Returns 0 if
 * the pipe closes without an error: the program runs. */
int super_read_child_error(int fd, int64_t pid, int64_t deadline_ns,
                           struct nm_error *reterr);
/* Returns a list of arguments for execve(). The arena owns it. */
const char **super_build_argv(struct executor_supervisor *supervisor, const char *command,
                              const nomad_strings *args);

/* loop.c */
int super_loop(struct executor_supervisor *supervisor);
void super_kill_remaining(
    struct executor_supervisor *supervisor); /* kills the remaining processes */
void super_stop(struct executor_supervisor *supervisor, int signum, int64_t timeout_ns);

/* commands.c: connections */
int peers_listen(struct executor_supervisor *supervisor);
void peers_accept(struct executor_supervisor *supervisor);
void peers_read(struct executor_supervisor *supervisor, size_t index);
void peers_send(struct executor_supervisor *supervisor, int fd,
                struct wire_answer *answer, const void *rest, size_t size);
void peers_send_exit(struct executor_supervisor *supervisor);
void peers_answer_stops(struct executor_supervisor *supervisor, int code,
                        const char *error);

/* session.c */
void session_start(struct executor_supervisor *supervisor, int peer,
                   const struct wire_command *command, const char *strings, size_t length,
                   int fds[3]);
/* Answers the commands that have started, failed or stalled. The supervisor never waits
 * for a start, because a task can delay execve(), for example with a lease. */
void sessions_check_starts(struct executor_supervisor *supervisor);
bool session_on_exit(struct executor_supervisor *supervisor, int64_t pid, int status);
void session_kill(struct executor_supervisor *supervisor, int peer, uint32_t seq,
                  int signum, uint32_t answer_seq);
void session_kill_of_peer(struct executor_supervisor *supervisor, int peer);

/* streams.c */
struct child_stream {
    int child_fd, task_fd; /* the ends of the pipe, for the child and for the relay */
    int own_fd;            /* a copy of the descriptor that the pipe replaces */
    bool is_input;
};
struct child_streams {
    struct child_stream items[3];
    size_t count; /* of the streams that have no relay yet */
};
/* Replaces each descriptor of child->stdio, except `null`, with a new pipe. */
int streams_open(struct child_streams *streams, struct executor_child *child,
                 const struct executor_supervisor *supervisor, struct nm_error *reterr);
/* Starts the relays, and closes the child's ends. Call it between super_clone() and the
 * release of the child, which could block close(). */
int streams_start(struct child_streams *streams, struct nm_error *reterr);
void streams_done(struct child_streams *streams);

/* output.c */
int output_open(struct executor_supervisor *supervisor, int write_ends[2],
                struct nm_error *reterr);
void output_read(struct executor_supervisor *supervisor, int i);

#endif

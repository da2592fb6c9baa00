/* SPDX-License-Identifier: Apache-2.0 */
/* The interface through which the agent controls a task's supervisor (nomad-executor) and
 * receives the task's exit.
 *
 * The folder <data_dir>/executor/<id>/ of a supervisor contains:
 *
 *     spec    the specification of the task
 *     state   "<executor pid> <executor start> <task pid> <task start> <boot id>",
 *             written before the program runs
 *     ctl     a SOCK_SEQPACKET socket for root, the supervisor's own user and the owner
 *             of the folder
 *     exit    "<code> <signal> <flags> <unix ns> <error>", written when the program has
 *             ended; flags: 1 killed because of its memory limit, 2 interrupted
 *
 * Order of calls: launcher_exec -> control_open -> CONTROL_EXIT -> control_forget. When
 * the program has ended, the supervisor writes `exit` and sends CONTROL_EXIT to all
 * connections. It syncs the file half a second later, if the folder still exists. The
 * supervisor then waits for control_forget() or for the last connection to close. Without
 * connections it exits at once; the file `exit` remains.
 *
 * A connection is a single non-blocking descriptor, and no function here blocks. If the
 * socket's buffer is full, the functions return -EAGAIN. Each command is answered by one
 * CONTROL_DONE (or CONTROL_STATS, CONTROL_EXEC_STARTED) with its number, in any order.
 * Supervisors outlive agents and can be of an older version: messages begin with their
 * size, and new members are added only at their end. */
#ifndef NM_EXECUTOR_CONTROL_H
#define NM_EXECUTOR_CONTROL_H

#include "base/base.h"
#include "nomad/driver.h"

struct executor_control;

struct control_exit {
    int64_t code;     /* exit code; 128 + signal if a signal killed the program */
    int64_t signal;   /* 0: it has exited by itself */
    bool oom;         /* the kernel has killed a process because of the memory limit */
    bool interrupted; /* the program was terminated from outside and has no result */
    int64_t at_ns;    /* Unix time of the exit in nanoseconds; 0: unknown */
    char error[256];  /* reason why the result is unknown, or "" */
};

enum control_kind {
    CONTROL_DONE = 1,     /* answer to signal, stop, exec_kill: code, error */
    CONTROL_EXIT,         /* the program has exited; sets `exit`; sent once */
    CONTROL_STATS,        /* answer to stats: code, stats */
    CONTROL_EXEC_STARTED, /* answer to exec: code, pid */
    CONTROL_EXEC_EXIT     /* the command of exec number `seq` has exited; sets `exit` */
};
struct control_event {
    enum control_kind kind;
    uint32_t seq;      /* number of the command; 0 for CONTROL_EXIT */
    int code;          /* 0 or a negated errno value */
    const char *error; /* error message, "" if code is 0; valid until the next event */
    int64_t pid;
    struct control_exit exit;
    struct nomad_stats stats;
};

/* Connects to the supervisor of a folder (absolute path). pid and started, if not 0, must
 * match its task (struct nomad_exec). If the supervisor has exited, the call succeeds
 * without a descriptor, and the first event is CONTROL_EXIT with the contents of the exit
 * file. If there is neither a supervisor nor this file (the supervisor was killed, or the
 * machine restarted), exit.error is set. Returns -ENOENT if the folder does not exist,
 * -ESTALE if it belongs to another task. */
int control_open(const char *dir, int64_t pid, int64_t started,
                 struct executor_control **ret, struct nm_error *reterr);
void control_close(
    struct executor_control *control); /* the task continues; ignores NULL */
int control_fd(
    const struct executor_control *control); /* watch it for reading; -1: not connected */
int64_t control_pid(const struct executor_control *control); /* pid of the task */
/* start time of the task in clock ticks */
int64_t control_started(const struct executor_control *control);
/* Returns a descriptor that becomes readable when the program has ended, even if its
 * supervisor is frozen. The caller closes it. Returns -ESRCH if the program has already
 * ended, and another negative code if this process cannot observe it. Any thread can call
 * this function. */
int control_open_program(const struct executor_control *control);
/* Reads one event. Returns 1 if *ret is set, 0 if there is none, or -EPIPE if the
 * supervisor is gone and all its events were read. CONTROL_EXIT always comes before
 * -EPIPE. */
int control_next_event(struct executor_control *control, struct control_event *ret);

/* Commands. They return the number of the command (> 0), or -EPIPE, -EAGAIN, -E2BIG. */
int64_t control_signal(struct executor_control *control, int signum);
/* Sends signum (0: the stop signal of the specification), waits for the timeout, then
 * kills all remaining processes. The answer arrives when all processes have exited, in
 * addition to CONTROL_EXIT. timeout_ns 0: kills at once. */
int64_t control_stop(struct executor_control *control, int signum, int64_t timeout_ns);
int64_t control_stats(struct executor_control *control);
/* Runs a command inside the task, with its namespaces, root, user, limits and control
 * group. `env` is added to the task's environment; it may be NULL. `fds` are stdin,
 * stdout and stderr, or -1 for /dev/null; they are duplicated. tty: fds are the terminal
 * of control_open_pty(), which becomes the controlling terminal. Otherwise they become
 * non-blocking, and output can arrive after CONTROL_EXEC_EXIT. */
int64_t control_exec(struct executor_control *control, const nomad_strings *argv,
                     const nomad_strings *env, const char *cwd, const int fds[3],
                     bool tty);
int64_t control_exec_kill(struct executor_control *control, int64_t exec_seq, int signum);

/* Opens a pseudo terminal. Keep the master, which is non-blocking, pass the slave three
 * times to control_exec(), then close it. */
int control_open_pty(uint16_t rows, uint16_t cols, int *ret_master, int *ret_slave);
int control_resize(int master, uint16_t rows, uint16_t cols);

/* Deletes the folder of a supervisor after its exit was processed, and makes the
 * supervisor exit if it still waits. Returns -EBUSY if the task still runs. Succeeds if
 * the folder does not exist. Closes `control`, which may be NULL. Waits for the disk. */
int control_forget(const char *dir, struct executor_control *control);

/* Parses the name or number of a signal: "SIGTERM", "term" or "15". Returns -EINVAL for
 * others. */
int exec_signal_number(const char *name);

#endif

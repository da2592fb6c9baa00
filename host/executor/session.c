/* SPDX-License-Identifier: Apache-2.0 */
/* Runs commands inside a running task, for `nomad alloc exec`, script checks and actions.
 */
#include <fcntl.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "executor/supervisor.h"

#define SESSION_STRINGS_MAX 8192
#define SESSION_START_NS (20 * NM_SECOND)

static void session_send_started(struct executor_supervisor *supervisor, int peer,
                                 uint32_t seq, int code, int64_t pid, const char *error)
{
    struct wire_answer answer = {
        .type = WIRE_EXEC_STARTED, .seq = seq, .code = code, .pid = pid
    };

    peers_send(supervisor, peer, &answer, error, strlen(error) + 1);
}

/* Reads exactly `length` strings and advances *p. Returns a list terminated by NULL. */
static const char **session_read_strings(const char **p, const char *end, size_t length,
                                         struct nm_arena *arena, size_t extra)
{
    const char **v = NM_GET_N(arena, length + extra + 1, const char *);

    for (size_t i = 0; i < length; i++) {
        const char *nul = *p < end ? memchr(*p, 0, (size_t)(end - *p)) : NULL;

        if (!nul)
            return NULL;
        v[i] = nm_arena_strn(arena, *p, (size_t)(nul - *p));
        *p = nul + 1;
    }
    return v;
}

/* Adds the task's environment to the command's. The command's variables have precedence.
 */
static const char **session_merge_env(const struct executor_supervisor *supervisor,
                                      const char **extra, size_t count)
{
    const nomad_strings *own = &supervisor->spec.env;
    size_t at = count;

    for (uint32_t i = 0; i < own->n; i++) {
        size_t k = strcspn(own->v[i], "="), j = 0;

        while (j < count && (strncmp(extra[j], own->v[i], k) || extra[j][k] != '='))
            j++;
        if (j == count)
            extra[at++] = own->v[i];
    }
    return extra;
}

/* Returns true if `pid` is a child process that is neither the task nor a known command.
 * A second record of a process would outlive it, and then name any process of the node.
 */
static bool session_pid_is_new(const struct executor_supervisor *supervisor, int64_t pid)
{
    siginfo_t info;

    for (size_t i = 0; i < supervisor->sessions_n; i++)
        if (supervisor->sessions[i].pid == pid)
            return false;
    return pid == (pid_t)pid && pid != supervisor->state.task_pid &&
           waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) == 0;
}

/* Waits until the helper has created the command's process, and stores its ID. The helper
 * uses files of the task only if the task has sys_ptrace. The main loop reaps it. */
static int session_wait_for_helper(const struct executor_supervisor *supervisor,
                                   int64_t helper, int pid_pipe, int why,
                                   int64_t *ret_pid, struct nm_error *reterr)
{
    int64_t deadline_ns = nm_mono_ns() + SESSION_START_NS;
    int code = super_wait_for_child(pid_pipe, helper, deadline_ns, reterr);

    if (code < 0)
        return code;
    /* A task that traces the new process can write any number to the pipe. */
    if (read(pid_pipe, ret_pid, sizeof *ret_pid) == sizeof *ret_pid &&
        session_pid_is_new(supervisor, *ret_pid))
        return 0;
    *ret_pid = -1;
    return super_read_child_error(why, helper, deadline_ns, reterr);
}

static int64_t session_spawn(struct executor_supervisor *supervisor,
                             struct executor_child *child, int *ret_error_pipe,
                             struct nm_error *reterr)
{
    _cleanup_(streams_done) struct child_streams streams = { 0 };
    int go[2] = { -1, -1 }, why[2] = { -1, -1 }, back[2] = { -1, -1 };
    bool grouped = false;
    int64_t helper, pid = -1;
    int code = child->tty ? 0 : streams_open(&streams, child, supervisor, reterr);

    if (code < 0)
        return code;
    if (pipe2(go, O_CLOEXEC) < 0 || pipe2(why, O_CLOEXEC) < 0 ||
        pipe2(back, O_CLOEXEC) < 0)
        code = nm_fail(reterr, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    helper = code < 0 ? -1 : super_clone(0, &supervisor->group, &grouped, NULL);
    if (helper == 0) {
        close(go[1]);
        close(why[0]);
        close(back[0]);
        child->go = go[0];
        child->why = why[1];
        child_run_in_task(child, supervisor->task_pidfd, back[1]);
    }
    nm_closep(&go[0]);
    nm_closep(&why[1]);
    nm_closep(&back[1]);
    if (helper > 0) {
        /* Add the helper to the group before it starts the command, so that the command
         * is in the group from the beginning. */
        if (!grouped)
            (void)cgroup_add_process(&supervisor->group, helper, NM_UNREAD);
        code = streams_start(&streams, reterr);
        if (code == 0 && write(go[1], "g", 1) == 1)
            code = session_wait_for_helper(supervisor, helper, back[0], why[0], &pid,
                                           reterr);
    } else if (code == 0) {
        code = nm_fail(reterr, (int)helper, "cannot create a process: %s",
                       nm_code_text((int)helper));
    }
    nm_closep(&go[1]);
    nm_closep(&back[0]);
    if (code == 0 && pid < 0)
        code = nm_fail(reterr, -EIO, "the command could not be started");
    if (code < 0) {
        nm_closep(&why[0]);
        return code;
    }
    *ret_error_pipe = why[0];
    return pid;
}

static int64_t session_create(struct executor_supervisor *supervisor,
                              const struct wire_command *command, const char *strings,
                              size_t length, const int fds[3], int *ret_error_pipe,
                              struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *end = strings + length, **argv, **env, **cwd;
    struct executor_child child = { .spec = &supervisor->spec,
                                    .group = &supervisor->group,
                                    .tty = command->flags & WIRE_TTY,
                                    .parent = getpid() };

    if (supervisor->phase >= ENDING || supervisor->reaped)
        return nm_fail(reterr, -ESRCH, "the task has exited");
    if (supervisor->sessions_n == SESSIONS_MAX)
        return nm_fail(reterr, -EBUSY, "too many exec commands are running in the task");
    if (command->argv_n == 0 || command->argv_n > SESSION_STRINGS_MAX ||
        command->env_n > SESSION_STRINGS_MAX)
        return nm_fail(reterr, -EINVAL, "a command is required");
    argv = session_read_strings(&strings, end, command->argv_n, arena, 0);
    env = session_read_strings(&strings, end, command->env_n, arena,
                               supervisor->spec.env.n);
    cwd = session_read_strings(&strings, end, 1, arena, 0);
    if (!argv || !env || !cwd || !*argv[0])
        return nm_fail(reterr, -EINVAL, "a command is required");
    child.argv = argv;
    child.env = session_merge_env(supervisor, env, command->env_n);
    child.cwd = nm_empty(cwd[0]) ? supervisor->spec.cwd : cwd[0];
    child.netns =
        nm_empty(supervisor->spec.netns) ? -1 : 0; /* join the namespace of the task */
    for (int i = 0, k = 0; i < 3; i++)
        child.stdio[i] = command->flags & (uint32_t)WIRE_FD0 << i && fds[k] >= 0
                             ? fds[k++]
                             : supervisor->null;
    return session_spawn(supervisor, &child, ret_error_pipe, reterr);
}

void session_start(struct executor_supervisor *supervisor, int peer,
                   const struct wire_command *command, const char *strings, size_t length,
                   int fds[3])
{
    struct nm_error error = { 0 };
    int error_pipe = -1;
    int64_t pid =
        session_create(supervisor, command, strings, length, fds, &error_pipe, &error);

    if (pid < 0) {
        session_send_started(supervisor, peer, command->seq, (int)pid, 0, error.what);
        return;
    }
    supervisor->sessions[supervisor->sessions_n++] =
        (struct supervisor_session){ pid, peer, command->seq, error_pipe,
                                     nm_mono_ns() + SESSION_START_NS };
}

static bool session_has_start_result(const struct supervisor_session *session)
{
    struct pollfd pipe_end = { .fd = session->error_pipe, .events = POLLIN };

    return poll(&pipe_end, 1, 0) > 0;
}

/* Tells the client whether the program has started, and returns true if it has. Kills a
 * process that is still starting. */
static bool session_end_start(struct executor_supervisor *supervisor,
                              struct supervisor_session *session, bool has_exited)
{
    struct nm_error error = { 0 };
    int code = 0;

    /* The helper can hold the pipe open for longer than the command runs. */
    if (!has_exited || session_has_start_result(session))
        code = super_read_child_error(session->error_pipe, session->pid, 0, &error);
    close(session->error_pipe);
    session->error_pipe = -1;
    session_send_started(supervisor, session->peer, session->seq, code,
                         code < 0 ? 0 : session->pid, error.what);
    return code == 0;
}

void sessions_check_starts(struct executor_supervisor *supervisor)
{
    for (size_t i = supervisor->sessions_n; i-- > 0;) {
        struct supervisor_session *session = &supervisor->sessions[i];

        if (session->error_pipe < 0)
            continue;
        if (!session_has_start_result(session) && !super_child_is_stopped(session->pid) &&
            nm_mono_ns() < session->start_deadline_ns)
            continue;
        if (!session_end_start(supervisor, session, false))
            *session = supervisor->sessions[--supervisor->sessions_n];
    }
}

bool session_on_exit(struct executor_supervisor *supervisor, int64_t pid, int status)
{
    for (size_t i = 0; i < supervisor->sessions_n; i++) {
        struct supervisor_session session = supervisor->sessions[i];
        struct wire_answer answer = { .type = WIRE_EXEC_EXIT,
                                      .seq = session.seq,
                                      .pid = pid };

        if (session.pid != pid)
            continue;
        supervisor->sessions[i] = supervisor->sessions[--supervisor->sessions_n];
        if (session.error_pipe >= 0 && !session_end_start(supervisor, &session, true))
            return true;
        answer.exit_signal = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
        answer.exit_code = answer.exit_signal ? EXIT_OF_SIGNAL + answer.exit_signal
                                              : WEXITSTATUS(status);
        peers_send(supervisor, session.peer, &answer, "", 1);
        return true;
    }
    return false;
}

/* Sends a signal to the process group of a command. */
void session_kill(struct executor_supervisor *supervisor, int peer, uint32_t seq,
                  int signum, uint32_t answer_seq)
{
    struct wire_answer answer = { .type = WIRE_DONE, .seq = answer_seq, .code = -ESRCH };
    const char *error = "the command has exited";

    for (size_t i = 0; i < supervisor->sessions_n; i++)
        if (supervisor->sessions[i].peer == peer && supervisor->sessions[i].seq == seq &&
            signum > 0 && signum < NSIG) {
            if (kill(-(pid_t)supervisor->sessions[i].pid, signum) < 0)
                (void)kill((pid_t)supervisor->sessions[i].pid, signum);
            answer.code = 0;
            error = "";
        }
    peers_send(supervisor, peer, &answer, error, strlen(error) + 1);
}

/* Kills the commands of a client that has disconnected. */
void session_kill_of_peer(struct executor_supervisor *supervisor, int peer)
{
    for (size_t i = 0; i < supervisor->sessions_n; i++)
        if (supervisor->sessions[i].peer == peer) {
            supervisor->sessions[i].peer = -1;
            if (kill(-(pid_t)supervisor->sessions[i].pid, SIGKILL) < 0)
                (void)kill((pid_t)supervisor->sessions[i].pid, SIGKILL);
        }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The supervisor's event loop: waits for signals, task output and commands, stops the
 * task, and records its exit (supervisor.h). */
#include <fcntl.h>
#include <signal.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "executor/supervisor.h"
#include "executor/tree.h"

#define KILL_AGAIN_NS (20 * NM_MILLISECOND)
#define REMOVE_AGAIN_NS (100 * NM_MILLISECOND)
#define START_CHECK_MS 1000 /* while a command is starting */
#define SYNC_DELAY_NS (500 * NM_MILLISECOND)
/* Longest wait, after the program has exited, for output pipes that another process holds
 * open. */
#define GIVE_UP_NS (2 * NM_SECOND)
#define STUCK_NS (10 * NM_SECOND) /* limit for processes that do not exit */
/* stop timeout when the supervisor gets SIGTERM */
#define TERM_TIMEOUT_NS (5 * NM_SECOND)
/* A machine that shuts down sends SIGTERM to its processes one after another. This is the
 * longest expected delay between the SIGTERM to the program and the SIGTERM to the
 * supervisor. */
#define SHUTDOWN_SPREAD_NS (500 * NM_MILLISECOND)

/* ---- end of the task --------------------------------------------------------------- */
void super_kill_remaining(struct executor_supervisor *supervisor)
{
    if (supervisor->phase >= ENDING)
        return;
    supervisor->phase = ENDING;
    supervisor->end_deadline_ns =
        nm_mono_ns() + (supervisor->reaped ? GIVE_UP_NS : STUCK_NS);
}

void super_stop(struct executor_supervisor *supervisor, int signum, int64_t timeout_ns)
{
    int64_t at = nm_mono_ns() + NM_MIN(timeout_ns, 366 * 24 * NM_HOUR);

    if (supervisor->phase >= ENDING)
        return;
    if (timeout_ns <= 0) {
        super_kill_remaining(supervisor);
        return;
    }
    if (!supervisor->reaped)
        kill((pid_t)supervisor->state.task_pid, signum);
    /* A second stop command can shorten the timeout, but not extend it. */
    supervisor->kill_at_ns =
        supervisor->phase == STOPPING ? NM_MIN(supervisor->kill_at_ns, at) : at;
    supervisor->phase = STOPPING;
}

static void super_on_task_exit(struct executor_supervisor *supervisor, int status)
{
    supervisor->reaped = true;
    supervisor->reaped_at_ns = nm_mono_ns();
    supervisor->exit.at_ns = nm_now_ns();
    supervisor->exit.signal = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    supervisor->exit.code = supervisor->exit.signal
                                ? EXIT_OF_SIGNAL + supervisor->exit.signal
                                : WEXITSTATUS(status);
    if (supervisor->phase == ENDING)
        supervisor->end_deadline_ns = nm_mono_ns() + GIVE_UP_NS;
    super_kill_remaining(supervisor);
}

static void super_reap(struct executor_supervisor *supervisor)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0)
        if (pid == supervisor->state.task_pid && !supervisor->reaped)
            super_on_task_exit(supervisor, status);
        else
            (void)session_on_exit(supervisor, pid, status);
}

/* In the phase ENDING: kills all remaining processes. Returns true if none is left or the
 * time limit is reached. */
static bool super_check_end(struct executor_supervisor *supervisor)
{
    int remaining;

    super_reap(supervisor);
    remaining = cgroup_kill(&supervisor->group);
    /* Some processes may be outside the group, so also kill the process tree. Read the
     * tree only when the group is empty. */
    if (remaining == 0)
        remaining = tree_kill();
    for (int i = 0; i < 2; i++)
        if (supervisor->out[i].fd >= 0)
            output_read(supervisor, i);
    if (remaining == 0 && supervisor->reaped && supervisor->out[0].fd < 0 &&
        supervisor->out[1].fd < 0)
        return true;
    return nm_mono_ns() >= supervisor->end_deadline_ns;
}

static void super_finish(struct executor_supervisor *supervisor)
{
    const char *reason = "";

    if (!supervisor->reaped) {
        reason = "the processes of the task do not exit";
        supervisor->exit.at_ns = nm_now_ns();
        snprintf(supervisor->exit.error, sizeof supervisor->exit.error, "%s", reason);
    }
    for (int i = 0; i < 2; i++) {
        nm_closep(&supervisor->out[i].fd);
        supervisor->out[i].fd = -1;
        nm_rotate_free(supervisor->out[i].files);
        supervisor->out[i].files = NULL;
    }
    supervisor->phase = OVER;
    /* Count OOM kills of any process in the group, even if the main process survived
     * them. */
    supervisor->exit.oom =
        cgroup_count_ooms(&supervisor->group) > supervisor->ooms_before;
    (void)exit_write(supervisor->dir, supervisor->exit_file, &supervisor->exit);
    supervisor->group_remains = cgroup_remove(&supervisor->group) > 0;
    peers_send_exit(supervisor);
    peers_answer_stops(supervisor, *reason ? -ETIMEDOUT : 0, reason);
    /* Delay the sync of the exit file if an agent is connected: the agent usually saves
     * the result itself and then deletes the folder. */
    supervisor->sync_at_ns = nm_mono_ns() + (supervisor->peers_n ? SYNC_DELAY_NS : 0);
}

static void super_sync_exit(struct executor_supervisor *supervisor)
{
    if (supervisor->sync_at_ns && !supervisor->forgotten)
        (void)exit_sync(supervisor->dir);
    supervisor->sync_at_ns = 0;
}

/* Tries again to remove the control group: on a busy machine processes exit late. */
static void super_remove_cgroup(struct executor_supervisor *supervisor)
{
    super_reap(supervisor);
    (void)cgroup_kill(&supervisor->group);
    supervisor->group_remains = cgroup_remove(&supervisor->group) > 0;
}

/* ---- events ------------------------------------------------------------------------ */
static int super_open_signals(void)
{
    sigset_t all;

    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    sigemptyset(&all);
    sigaddset(&all, SIGCHLD);
    sigaddset(&all, SIGTERM);
    return signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);
}

/* Handles SIGTERM. The agent stops tasks through the socket, so this signal means that
 * the machine shuts down. The program then counts as interrupted, even if it received its
 * own signal and exited first. */
static void super_on_shutdown(struct executor_supervisor *supervisor)
{
    if (!supervisor->reaped ||
        nm_mono_ns() - supervisor->reaped_at_ns < SHUTDOWN_SPREAD_NS)
        supervisor->exit.interrupted = true;
    super_stop(supervisor, SIGTERM, TERM_TIMEOUT_NS);
}

/* Returns true if the program may have exited because the machine shuts down. Without a
 * connected agent, the supervisor waits for its own SIGTERM before it reports the exit.
 */
static bool super_may_get_shutdown(const struct executor_supervisor *supervisor)
{
    return supervisor->reaped && !supervisor->peers_n && !supervisor->exit.interrupted &&
           nm_mono_ns() - supervisor->reaped_at_ns < SHUTDOWN_SPREAD_NS;
}

static void super_read_signals(struct executor_supervisor *supervisor)
{
    struct signalfd_siginfo si;

    while (read(supervisor->signals, &si, sizeof si) == sizeof si)
        if (si.ssi_signo == SIGTERM)
            super_on_shutdown(supervisor);
    super_reap(supervisor);
}

static int super_poll_timeout(const struct executor_supervisor *supervisor)
{
    int64_t ns;

    if (supervisor->phase == ENDING)
        return (int)(KILL_AGAIN_NS / NM_MILLISECOND);
    if (supervisor->group_remains)
        return (int)(REMOVE_AGAIN_NS / NM_MILLISECOND);
    if (supervisor->phase != STOPPING && !supervisor->sync_at_ns)
        return -1;
    ns = (supervisor->phase == STOPPING ? supervisor->kill_at_ns
                                        : supervisor->sync_at_ns) -
         nm_mono_ns();
    return ns <= 0 ? 0 : (int)NM_MIN((ns + NM_MILLISECOND - 1) / NM_MILLISECOND, INT_MAX);
}

static void pollfd_add(struct pollfd *p, nfds_t *n, int fd)
{
    p[(*n)++] = (struct pollfd){ .fd = fd, .events = POLLIN };
}

enum { AT_SIGNALS, AT_LISTENER, AT_STDOUT, AT_STDERR, AT_PEERS };

static int super_run_once(struct executor_supervisor *supervisor)
{
    struct pollfd p[AT_PEERS + PEERS_MAX + SESSIONS_MAX];
    size_t peer_count = supervisor->peers_n;
    int timeout_ms = super_poll_timeout(supervisor);
    nfds_t n = 0;

    pollfd_add(p, &n, supervisor->signals);
    pollfd_add(p, &n, supervisor->peers_n < PEERS_MAX ? supervisor->listener : -1);
    pollfd_add(p, &n, supervisor->out[0].fd); /* poll() ignores negative descriptors */
    pollfd_add(p, &n, supervisor->out[1].fd);
    for (size_t i = 0; i < supervisor->peers_n; i++)
        pollfd_add(p, &n, supervisor->peers[i].fd);
    for (size_t i = 0; i < supervisor->sessions_n; i++)
        if (supervisor->sessions[i].error_pipe >= 0)
            pollfd_add(p, &n, supervisor->sessions[i].error_pipe);
    if (n > AT_PEERS + peer_count && (timeout_ms < 0 || timeout_ms > START_CHECK_MS))
        timeout_ms = START_CHECK_MS;
    if (poll(p, n, timeout_ms) < 0 && errno != EINTR)
        return -errno;
    if (p[AT_SIGNALS].revents)
        super_read_signals(supervisor);
    for (int i = 0; i < 2; i++)
        if (p[AT_STDOUT + i].revents && supervisor->out[i].fd >= 0)
            output_read(supervisor, i);
    /* Iterate backward, because removing a client moves the last client into its slot. */
    for (size_t i = peer_count; i-- > 0;)
        if (p[AT_PEERS + i].revents)
            peers_read(supervisor, i);
    if (p[AT_LISTENER].revents)
        peers_accept(supervisor);
    sessions_check_starts(supervisor);
    return 0;
}

int super_loop(struct executor_supervisor *supervisor)
{
    supervisor->signals = super_open_signals();
    if (supervisor->signals < 0)
        return -errno;
    super_reap(supervisor); /* processes that exited before the signals were blocked */
    while (supervisor->phase != OVER ||
           (supervisor->peers_n > 0 && !supervisor->forgotten) ||
           supervisor->group_remains) {
        int code = super_run_once(supervisor);

        if (code < 0)
            return code;
        if (supervisor->phase == STOPPING && nm_mono_ns() >= supervisor->kill_at_ns)
            super_kill_remaining(supervisor);
        if (supervisor->phase == ENDING && super_check_end(supervisor) &&
            !super_may_get_shutdown(supervisor))
            super_finish(supervisor);
        else if (supervisor->group_remains)
            super_remove_cgroup(supervisor);
        if (supervisor->sync_at_ns && nm_mono_ns() >= supervisor->sync_at_ns)
            super_sync_exit(supervisor);
    }
    super_sync_exit(supervisor);
    return 0;
}

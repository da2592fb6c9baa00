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
#define SYNC_DELAY_NS (500 * NM_MILLISECOND)
/* Longest wait, after the program has exited, for output pipes that another process holds
 * open. */
#define GIVE_UP_NS (2 * NM_SECOND)
#define STUCK_NS (10 * NM_SECOND)  /* limit for processes that do not exit */
/* stop timeout when the supervisor gets SIGTERM */
#define TERM_TIMEOUT_NS (5 * NM_SECOND)
/* A machine that shuts down sends SIGTERM to its processes one after another. This is the
 * longest expected delay between the SIGTERM to the program and the SIGTERM to the
 * supervisor. */
#define SHUTDOWN_SPREAD_NS (500 * NM_MILLISECOND)

/* ---- end of the task --------------------------------------------------------------- */
void super_kill_remaining(struct super *s)
{
    if (s->phase >= ENDING)
        return;
    s->phase = ENDING;
    s->end_deadline_ns = nm_mono_ns() + (s->reaped ? GIVE_UP_NS : STUCK_NS);
}

void super_stop(struct super *s, int signum, int64_t timeout_ns)
{
    int64_t at = nm_mono_ns() + NM_MIN(timeout_ns, 366 * 24 * NM_HOUR);

    if (s->phase >= ENDING)
        return;
    if (timeout_ns <= 0) {
        super_kill_remaining(s);
        return;
    }
    if (!s->reaped)
        kill((pid_t)s->state.task_pid, signum);
    /* A second stop command can shorten the timeout, but not extend it. */
    s->kill_at_ns = s->phase == STOPPING ? NM_MIN(s->kill_at_ns, at) : at;
    s->phase = STOPPING;
}

static void super_on_task_exit(struct super *s, int status)
{
    s->reaped = true;
    s->reaped_at_ns = nm_mono_ns();
    s->exit.at_ns = nm_now_ns();
    s->exit.signal = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    s->exit.code = s->exit.signal ? EXIT_OF_SIGNAL + s->exit.signal : WEXITSTATUS(status);
    if (s->phase == ENDING)
        s->end_deadline_ns = nm_mono_ns() + GIVE_UP_NS;
    super_kill_remaining(s);
}

static void super_reap(struct super *s)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0)
        if (pid == s->state.task_pid && !s->reaped)
            super_on_task_exit(s, status);
        else
            (void)session_on_exit(s, pid, status);
}

/* In the phase ENDING: kills all remaining processes. Returns true if none is left or the
 * time limit is reached. */
static bool super_check_end(struct super *s)
{
    int remaining;

    super_reap(s);
    remaining = cgroup_kill(&s->group);
    /* Some processes may be outside the group, so also kill the process tree. Read the
     * tree only when the group is empty. */
    if (remaining == 0)
        remaining = tree_kill();
    for (int i = 0; i < 2; i++)
        if (s->out[i].fd >= 0)
            output_read(s, i);
    if (remaining == 0 && s->reaped && s->out[0].fd < 0 && s->out[1].fd < 0)
        return true;
    return nm_mono_ns() >= s->end_deadline_ns;
}

static void super_finish(struct super *s)
{
    const char *reason = "";

    if (!s->reaped) {
        reason = "the processes of the task do not exit";
        s->exit.at_ns = nm_now_ns();
        snprintf(s->exit.error, sizeof s->exit.error, "%s", reason);
    }
    for (int i = 0; i < 2; i++) {
        nm_closep(&s->out[i].fd);
        s->out[i].fd = -1;
        nm_rotate_free(s->out[i].files);
        s->out[i].files = NULL;
    }
    s->phase = OVER;
    /* Count OOM kills of any process in the group, even if the main process survived
     * them. */
    s->exit.oom = cgroup_count_ooms(&s->group) > s->ooms_before;
    (void)exit_write(s->dir, &s->exit);
    s->group_remains = cgroup_remove(&s->group) > 0;
    peers_send_exit(s);
    peers_answer_stops(s, *reason ? -ETIMEDOUT : 0, reason);
    /* Delay the sync of the exit file if an agent is connected: the agent usually saves
     * the result itself and then deletes the folder. */
    s->sync_at_ns = nm_mono_ns() + (s->peers_n ? SYNC_DELAY_NS : 0);
}

static void super_sync_exit(struct super *s)
{
    if (s->sync_at_ns && !s->forgotten)
        (void)exit_sync(s->dir);
    s->sync_at_ns = 0;
}

/* Tries again to remove the control group: on a busy machine processes exit late. */
static void super_remove_cgroup(struct super *s)
{
    super_reap(s);
    (void)cgroup_kill(&s->group);
    s->group_remains = cgroup_remove(&s->group) > 0;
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
static void super_on_shutdown(struct super *s)
{
    if (!s->reaped || nm_mono_ns() - s->reaped_at_ns < SHUTDOWN_SPREAD_NS)
        s->exit.interrupted = true;
    super_stop(s, SIGTERM, TERM_TIMEOUT_NS);
}

/* Returns true if the program may have exited because the machine shuts down. Without a
 * connected agent, the supervisor waits for its own SIGTERM before it reports the exit.
 */
static bool super_may_get_shutdown(const struct super *s)
{
    return s->reaped && !s->peers_n && !s->exit.interrupted &&
           nm_mono_ns() - s->reaped_at_ns < SHUTDOWN_SPREAD_NS;
}

static void super_read_signals(struct super *s)
{
    struct signalfd_siginfo si;

    while (read(s->signals, &si, sizeof si) == sizeof si)
        if (si.ssi_signo == SIGTERM)
            super_on_shutdown(s);
    super_reap(s);
}

static int super_poll_timeout(const struct super *s)
{
    int64_t ns;

    if (s->phase == ENDING)
        return (int)(KILL_AGAIN_NS / NM_MILLISECOND);
    if (s->group_remains)
        return (int)(REMOVE_AGAIN_NS / NM_MILLISECOND);
    if (s->phase != STOPPING && !s->sync_at_ns)
        return -1;
    ns = (s->phase == STOPPING ? s->kill_at_ns : s->sync_at_ns) - nm_mono_ns();
    return ns <= 0 ? 0 : (int)NM_MIN((ns + NM_MILLISECOND - 1) / NM_MILLISECOND, INT_MAX);
}

static void pollfd_add(struct pollfd *p, nfds_t *n, int fd)
{
    p[(*n)++] = (struct pollfd){ .fd = fd, .events = POLLIN };
}

enum { AT_SIGNALS, AT_LISTENER, AT_STDOUT, AT_STDERR, AT_PEERS };

static int super_run_once(struct super *s)
{
    struct pollfd p[AT_PEERS + PEERS_MAX];
    nfds_t n = 0;

    pollfd_add(p, &n, s->signals);
    pollfd_add(p, &n, s->peers_n < PEERS_MAX ? s->listener : -1);
    pollfd_add(p, &n, s->out[0].fd); /* poll() ignores negative descriptors */
    pollfd_add(p, &n, s->out[1].fd);
    for (size_t i = 0; i < s->peers_n; i++)
        pollfd_add(p, &n, s->peers[i].fd);
    if (poll(p, n, super_poll_timeout(s)) < 0 && errno != EINTR)
        return -errno;
    if (p[AT_SIGNALS].revents)
        super_read_signals(s);
    for (int i = 0; i < 2; i++)
        if (p[AT_STDOUT + i].revents && s->out[i].fd >= 0)
            output_read(s, i);
    /* Iterate backward, because removing a client moves the last client into its slot. */
    for (size_t i = (size_t)n - AT_PEERS; i-- > 0;)
        if (p[AT_PEERS + i].revents)
            peers_read(s, i);
    if (p[AT_LISTENER].revents)
        peers_accept(s);
    return 0;
}

int super_loop(struct super *s)
{
    s->signals = super_open_signals();
    if (s->signals < 0)
        return -errno;
    super_reap(s); /* processes that exited before the signals were blocked */
    while (s->phase != OVER || (s->peers_n > 0 && !s->forgotten) || s->group_remains) {
        int code = super_run_once(s);

        if (code < 0)
            return code;
        if (s->phase == STOPPING && nm_mono_ns() >= s->kill_at_ns)
            super_kill_remaining(s);
        if (s->phase == ENDING && super_check_end(s) && !super_may_get_shutdown(s))
            super_finish(s);
        else if (s->group_remains)
            super_remove_cgroup(s);
        if (s->sync_at_ns && nm_mono_ns() >= s->sync_at_ns)
            super_sync_exit(s);
    }
    super_sync_exit(s);
    return 0;
}

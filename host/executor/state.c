/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the state and exit files of a supervisor, and reads information about
 * processes from /proc (state.h). */
#include "executor/state.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/task/proc_stat.h"

ssize_t file_read(int dir, const char *name, char *buf, size_t size)
{
    int fd = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    size_t n = 0;
    ssize_t r;

    if (fd < 0)
        return -errno;
    while ((r = read(fd, buf + n, size - n)) > 0 || (r < 0 && errno == EINTR)) {
        n += r > 0 ? (size_t)r : 0;
        if (n == size) {
            close(fd);
            return -E2BIG;
        }
    }
    r = r < 0 ? -errno : (ssize_t)n;
    close(fd);
    buf[n] = 0;
    return r;
}

int file_write(int dir, const char *name, const char *text)
{
    int fd = openat(dir, name, O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    ssize_t w;

    if (fd < 0)
        return -errno;
    w = write(fd, text, strlen(text));
    w = w < 0 ? -errno : 0;
    close(fd);
    return (int)w;
}

static int file_write_at_start(int fd, const char *text)
{
    ssize_t written = pwrite(fd, text, strlen(text), 0);

    if (written < 0)
        return -errno;
    return written == (ssize_t)strlen(text) ? 0 : -ENOSPC;
}

/* Returns the descriptor of a new file with this text, or a negative code. */
static int state_create_file(int dir, const char *name, const char *text)
{
    int fd, code;

    /* Create a new file: an existing one may be a hard link to a file of another user. */
    (void)unlinkat(dir, name, 0);
    fd = openat(dir, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0644);
    if (fd < 0)
        return -errno;
    code = file_write_at_start(fd, text);
    if (code < 0)
        close(fd);
    return code < 0 ? code : fd;
}

static int state_replace_file(int dir, const char *name, const char *text)
{
    char tmp[32];
    int fd;

    snprintf(tmp, sizeof tmp, "%s.new", name);
    fd = state_create_file(dir, tmp, text);
    if (fd < 0)
        return fd;
    close(fd);
    return renameat(dir, tmp, dir, name) < 0 ? -errno : 0;
}

int exit_reserve(int dir)
{
    /* One byte takes a block, which is large enough for the result. */
    return state_create_file(dir, "exit.new", "\n");
}

int exit_sync(int dir)
{
    int fd = openat(dir, "exit", O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    int code = fd < 0 || fsync(fd) < 0 || fsync(dir) < 0 ? -errno : 0;

    nm_closep(&fd);
    return code;
}

int state_write(int dir, const struct exec_state *state)
{
    char text[256];

    snprintf(text, sizeof text, "%lld %lld %lld %lld %s\n", (long long)state->pid,
             (long long)state->started, (long long)state->task_pid,
             (long long)state->task_started, state->boot_id);
    return state_replace_file(dir, "state", text);
}

int state_read(int dir, struct exec_state *ret)
{
    long long v[4];
    char text[256];
    ssize_t n = file_read(dir, "state", text, sizeof text);
    struct exec_state state = { 0 };

    if (n < 0)
        return (int)n;
    if (sscanf(text, "%lld %lld %lld %lld %39s", &v[0], &v[1], &v[2], &v[3],
               state.boot_id) != 5)
        return -EINVAL;
    state.pid = v[0];
    state.started = v[1];
    state.task_pid = v[2];
    state.task_started = v[3];
    *ret = state;
    return 0;
}

int exit_write(int dir, int reserved, const struct control_exit *exit)
{
    struct stat status;
    char text[512];

    snprintf(text, sizeof text, "%lld %lld %d %lld %s\n", (long long)exit->code,
             (long long)exit->signal, exit->oom | exit->interrupted << 1,
             (long long)exit->at_ns, exit->error);
    if (fstat(reserved, &status) == 0 && status.st_nlink &&
        file_write_at_start(reserved, text) == 0 &&
        renameat(dir, "exit.new", dir, "exit") == 0)
        return 0;
    return state_replace_file(dir, "exit", text);
}

int exit_read(int dir, struct control_exit *ret)
{
    long long v[3];
    int flags, at = 0;
    char text[512];
    ssize_t n = file_read(dir, "exit", text, sizeof text);
    struct control_exit exit = { 0 };

    if (n < 0)
        return (int)n;
    if (sscanf(text, "%lld %lld %d %lld %n", &v[0], &v[1], &flags, &v[2], &at) < 4)
        return -EINVAL;
    exit.code = v[0];
    exit.signal = v[1];
    exit.oom = flags & 1;
    exit.interrupted = flags & 2;
    exit.at_ns = v[2];
    text[strcspn(text, "\n")] = 0;
    if (at > 0 && at < n)
        snprintf(exit.error, sizeof exit.error, "%s", text + at);
    *ret = exit;
    return 0;
}

int boot_id(char out[BOOT_ID_SIZE])
{
    ssize_t n = file_read(AT_FDCWD, "/proc/sys/kernel/random/boot_id", out, BOOT_ID_SIZE);

    if (n < 0)
        return (int)n;
    out[strcspn(out, "\n")] = 0;
    return 0;
}

bool proc_is_alive(int64_t pid, int64_t started)
{
    struct proc_stat st;

    return pid > 0 && proc_read_stat(pid, &st) == 0 && st.started == started &&
           st.state != 'Z';
}

int proc_open_descriptor(int64_t pid, int64_t started)
{
    int fd = (int)syscall(SYS_pidfd_open, (pid_t)pid, 0);
    struct proc_stat stat;

    if (fd < 0)
        return -errno;
    /* The option hidepid of /proc hides the start time, but the descriptor works. */
    if (proc_read_stat(pid, &stat) < 0 || stat.started == started)
        return fd;
    close(fd);
    return -ESRCH;
}

void proc_kill(int64_t pid, int64_t started, int signum)
{
    _cleanup_close_ int fd = (int)syscall(SYS_pidfd_open, (pid_t)pid, 0);

    /* Check after opening the pidfd: if the process is still alive now, the pidfd refers
     * to it and not to a process that reused the pid. */
    if (fd >= 0 && proc_is_alive(pid, started))
        (void)syscall(SYS_pidfd_send_signal, fd, signum, NULL, 0);
}

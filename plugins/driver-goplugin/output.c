/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards the output of an external go-plugin driver's task to the task's rotated log
 * files.
 *
 * A driver needs the paths of two FIFOs that are read as long as the task runs, even if
 * the agent, this worker or the driver exits. The supervisor that exec_start creates for
 * a process gives this guarantee. Therefore each task has a carrier process with a
 * supervisor of its own:
 *
 *   as root    The carrier sleeps. The task writes to the carrier's stdout and stderr,
 *              which are pipes of the supervisor (/proc/PID/fd/1).
 *
 *   non-root   Those pipes belong to root, so the carrier copies from FIFOs of this
 *              plugin.
 *
 * The carrier runs until the task is destroyed. */
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/stat.h>

#include "common/task/program.h"
#include "goplugin.h"

/* maximum wait for the last output of a task, if the carrier copies it */
#define DRAIN_MS 1000
#define COPY_MS 20 /* time allowed for a copy between two pipes */

static bool output_is_copied(void)
{
    return geteuid() != 0;
}

static char *output_open_fifo(const struct nomad_task *task, int fd)
{
    char *path;

    if (asprintf(&path, "%s/%s.%s", peer.data_dir, task->id,
                 fd == 1 ? "stdout" : "stderr") < 0)
        abort();
    return path;
}

int output_start(struct nomad_task *task)
{
    char *out = output_open_fifo(task, 1), *err = output_open_fifo(task, 2),
         user[24] = "", mark[PATH_MAX];
    /* The carrier has no isolation. With PATH or LD_PRELOAD, a job would control it. */
    const char *environment[] = { "PATH=" PROGRAM_PATH, mark, NULL };
    const char *sleep[] = { "infinity" };
    const char *copy[] = { "-c", "cat <>\"$0\" & exec cat <>\"$1\" >&2", out, err };
    struct nomad_exec_spec spec = {
        .size = sizeof spec,
        .command = output_is_copied() ? "/bin/sh" : "/bin/sleep",
        .args = { output_is_copied() ? 4 : 1, output_is_copied() ? copy : sleep },
        .env = environment,
        .cwd = "/",
        .user = user
    };
    struct goplugin_state *st = task->state;
    int r = 0;

    snprintf(mark, sizeof mark, CARRIER_VARIABLE "=%s", task->id);
    st->carrier.size = sizeof st->carrier;
    if (output_is_copied()) {
        snprintf(user, sizeof user, "%u:%u", geteuid(), getegid());
        r = mkfifo(out, 0600) | mkfifo(err, 0600);
    }
    if (r < 0 && errno != EEXIST)
        r = nomad_fail(task, -errno,
                       "cannot create pipes for the output of the task: %m");
    else if (!peer.can->disable_log_collection)
        r = task->host->driver->exec_start(task, &spec, &st->carrier);
    free(out);
    free(err);
    return r;
}

char *output_path(const struct nomad_task *task, int fd)
{
    const struct goplugin_state *st = task->state;
    char *path;

    if (st->carrier.pid && output_is_copied())
        return output_open_fifo(task, fd);
    if (asprintf(&path, st->carrier.pid ? "/proc/%lld/fd/%d" : "/dev/null",
                 (long long)st->carrier.pid, fd) < 0)
        abort();
    return path;
}

/* Waits until the carrier has copied the rest of the output, for at most DRAIN_MS per
 * stream. Polls the FIFOs, because nothing reports when the copy is finished. */
void output_drain(const struct nomad_task *task)
{
    for (int fd = 1; output_is_copied() && fd <= 2; fd++) {
        char *path = output_open_fifo(task, fd);
        int in = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC), remaining = 0;

        for (int ms = 0; in >= 0 && ms < DRAIN_MS; ms += COPY_MS) {
            if (ioctl(in, FIONREAD, &remaining) < 0 || remaining == 0)
                break;
            poll(NULL, 0, COPY_MS);
        }
        if (in >= 0)
            close(in);
        free(path);
    }
    if (output_is_copied())
        poll(NULL, 0, COPY_MS);
}

void output_forget(const struct nomad_task *task)
{
    for (int fd = 1; output_is_copied() && fd <= 2; fd++) {
        char *path = output_open_fifo(task, fd);

        unlink(path);
        free(path);
    }
}

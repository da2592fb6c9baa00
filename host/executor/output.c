/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the output of the task to rotated files. The supervisor owns the pipes, so the
 * task is not affected when the agent restarts. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "executor/isolation/root.h"
#include "executor/supervisor.h"

#define PIPE_BYTES (256 << 10)

static const char *const names[2] = { "stdout", "stderr" };

/* Opens the log folder. Tasks can write in the folder of their allocation: no symbolic
 * link may lead outside. */
static int output_open_dir(const struct exec_spec *spec, struct nm_error *reterr)
{
    struct open_how how = { .flags = O_PATH | O_DIRECTORY | O_CLOEXEC,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS };
    _cleanup_close_ int alloc = path_open(spec->alloc_dir, spec->no_links);
    int fd = alloc < 0
                 ? -1
                 : (int)syscall(SYS_openat2, alloc, spec->log_dir, &how, sizeof how);

    if (fd < 0)
        return nm_fail(reterr, -errno, "cannot open the log folder '%s/%s': %s",
                       spec->alloc_dir, spec->log_dir, nm_code_text(-errno));
    return fd;
}

int output_open(struct executor_supervisor *supervisor, int write_ends[2],
                struct nm_error *reterr)
{
    bool keep = !nm_empty(supervisor->spec.log_dir);
    _cleanup_close_ int dir = keep ? output_open_dir(&supervisor->spec, reterr) : -1;

    if (keep && dir < 0)
        return dir;
    for (int i = 0; i < 2; i++) {
        char name[NAME_MAX + 1];
        int ends[2], code;

        if (pipe2(ends, O_CLOEXEC) < 0)
            return nm_fail(reterr, -errno, "cannot create a pipe: %s",
                           nm_code_text(-errno));
        supervisor->out[i].fd = ends[0];
        write_ends[i] = ends[1];
        (void)fcntl(ends[0], F_SETFL, O_NONBLOCK);
        (void)fcntl(ends[0], F_SETPIPE_SZ, PIPE_BYTES);
        if (!keep)
            continue;
        snprintf(name, sizeof name, "%s.%s", supervisor->spec.log_name, names[i]);
        code = nm_rotate_new_at(dir, name, supervisor->spec.log_files_max,
                                supervisor->spec.log_file_bytes,
                                &supervisor->out[i].files, reterr);
        if (code < 0)
            return code;
    }
    return 0;
}

void output_read(struct executor_supervisor *supervisor, int i)
{
    static char buf[64 << 10]; /* on the stack, each call would fill it with zeros */
    ssize_t n = read(supervisor->out[i].fd, buf, sizeof buf);

    if (n > 0 && supervisor->out[i].files)
        (void)nm_rotate_write(supervisor->out[i].files, buf, (size_t)n);
    if (n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR)))
        return;
    close(supervisor->out[i].fd);
    supervisor->out[i].fd = -1;
}

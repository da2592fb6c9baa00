/* SPDX-License-Identifier: Apache-2.0 */
/* The program nomad-executor <folder>, which supervises one task (executor/control.h).
 *
 * The launcher starts it with these descriptors:
 *
 *   3  a pipe for the result: "0 <task pid> <start>" when the task runs, or
 *      "<errno> <message>" if it could not be started
 *   4  the launcher's lock, held until the result is written (launcher/main.c, [I1])
 *   5  the folder, which belongs to the agent's user only after this program has started
 *   6  the task specification; the file in the folder could have been replaced
 *
 * The program has a session of its own and keeps nothing from the process that has
 * started it, so that it outlives both launcher and agent. */
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/crypto/guard.h"
#include "executor/supervisor.h"

#define ANSWER_FD 3
#define LOCK_FD 4
#define FOLDER_FD 5
#define SPEC_FD 6

/* Writes the specification again without the environment, which can contain secrets. The
 * rest is needed later to find the control group. */
static void spec_remove_environment(const struct executor_supervisor *supervisor)
{
    struct exec_spec kept = supervisor->spec;
    struct nm_buf buffer = { 0 };
    int fd;

    kept.env = (nomad_strings){ 0 };
    exec_spec_encode(&kept, &buffer);
    fd = openat(supervisor->dir, "spec.new", O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC,
                0600);
    if (fd >= 0 && write(fd, buffer.p, buffer.n) == (ssize_t)buffer.n)
        (void)renameat(supervisor->dir, "spec.new", supervisor->dir, "spec");
    nm_closep(&fd);
    nm_buf_done(&buffer);
}

static int super_read_spec(struct executor_supervisor *supervisor,
                           struct nm_error *reterr)
{
    _cleanup_close_ int fd =
        fcntl(SPEC_FD, F_SETFD, FD_CLOEXEC) == 0
            ? SPEC_FD
            : openat(supervisor->dir, "spec", O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    _cleanup_free_ char *p = NULL;
    struct stat st, stored;
    ssize_t n;

    if (fd < 0 || fstat(fd, &st) < 0)
        return nm_fail(reterr, -errno,
                       "nomad-executor cannot open the task specification (command, "
                       "user, limits) from the launcher: %s",
                       nm_code_text(-errno));
    if (st.st_size > EXEC_SPEC_BYTES_MAX)
        return nm_fail(reterr, -E2BIG, "the task specification is too large");
    p = nm_alloc((size_t)st.st_size + 1);
    n = pread(fd, p, (size_t)st.st_size, 0);
    if (n != st.st_size)
        return nm_fail(reterr, -EIO,
                       "nomad-executor cannot read the task specification (command, "
                       "user, limits) from the launcher");
    n = exec_spec_decode(p, (size_t)n, supervisor->arena, &supervisor->spec, reterr);
    /* If the stored file is as large as the specification that was just read, a launcher
     * of an earlier version stored it with the environment. Remove the environment. */
    if (n == 0 && fstatat(supervisor->dir, "spec", &stored, AT_SYMLINK_NOFOLLOW) == 0 &&
        stored.st_size == st.st_size)
        spec_remove_environment(supervisor);
    return (int)n;
}

/* Detaches from the launcher. Keeps only the descriptors described above. */
static int super_detach(struct executor_supervisor *supervisor, const char *folder,
                        struct nm_error *reterr)
{
    int null = open("/dev/null", O_RDWR);

    for (int i = 0; i < 3 && null >= 0; i++)
        if (null != i)
            (void)dup2(null, i);
    if (null > 2)
        close(null);
    (void)syscall(SYS_close_range, SPEC_FD + 1, ~0U, 0);
    (void)fcntl(ANSWER_FD, F_SETFD, FD_CLOEXEC);
    (void)fcntl(LOCK_FD, F_SETFD, FD_CLOEXEC);
    signal(SIGPIPE, SIG_IGN);
    (void)setsid();
    umask(022);
    supervisor->dir = fcntl(FOLDER_FD, F_SETFD, FD_CLOEXEC) == 0
                          ? FOLDER_FD
                          /* started by an older launcher */
                          : open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (supervisor->dir < 0 || fchdir(supervisor->dir) < 0)
        return nm_fail(reterr, -errno, "cannot enter '%s': %s", folder,
                       nm_code_text(-errno));
    /* Orphaned processes of the task become our children. */
    if (prctl(PR_SET_CHILD_SUBREAPER, 1) < 0)
        return nm_fail(
            reterr, -errno,
            "the task's supervisor cannot become a subreaper (PR_SET_CHILD_SUBREAPER)");
    /* The kernel should kill tasks before supervisors when memory runs out. Each task
     * sets its own score. */
    (void)file_write(AT_FDCWD, "/proc/self/oom_score_adj", "-900");
    return 0;
}

static void super_answer_launcher(struct executor_supervisor *supervisor,
                                  const char *folder, int code,
                                  const struct nm_error *error)
{
    char text[2200];
    ssize_t w;

    if (code < 0)
        snprintf(text, sizeof text, "%d %s", -code, error->what);
    else
        snprintf(text, sizeof text, "0 %lld %lld", (long long)supervisor->state.task_pid,
                 (long long)supervisor->state.task_started);
    w = write(ANSWER_FD, text, strlen(text));
    close(ANSWER_FD);
    /* The start has failed, and the launcher is gone and cannot delete the folder. Delete
     * it here, because an existing folder means that a task has run. */
    if (code < 0 && w < 0 && !supervisor->spec.no_links) {
        nm_closep(&supervisor->listener);
        (void)control_forget(folder, NULL);
    }
    close(LOCK_FD);
}

int main(int argc, char **argv)
{
    struct executor_supervisor *supervisor = nm_alloc(sizeof *supervisor);
    struct nm_error error = { 0 };
    int code;

    if (argc != 2 || fcntl(ANSWER_FD, F_GETFD) < 0) {
        fprintf(stderr,
                "nomad-executor is started by nomad-launcher. Do not run it yourself.\n");
        free(supervisor);
        return 2;
    }
    supervisor->arena = nm_arena_new();
    supervisor->buf = nm_alloc(WIRE_BYTES_MAX + 1);
    supervisor->listener = supervisor->signals = supervisor->task_pidfd =
        supervisor->null = supervisor->out[0].fd = supervisor->out[1].fd = -1;
    supervisor->launcher_pipe = ANSWER_FD;
    supervisor->launcher_lock = LOCK_FD;
    code = super_detach(supervisor, argv[1], &error);
    nm_guard_process(); /* before it reads the environment of the task */
    if (code == 0)
        code = super_read_spec(supervisor, &error);
    if (code == 0 && (code = peers_listen(supervisor)) < 0)
        nm_fail(&error, code, "cannot listen: %s", nm_code_text(code));
    if (code == 0 && supervisor->spec.owner != geteuid())
        (void)!fchown(supervisor->dir, (uid_t)supervisor->spec.owner,
                      (gid_t)supervisor->spec.owner_group);
    if (code == 0)
        code = super_start(supervisor, &error);
    super_answer_launcher(supervisor, argv[1], code, &error);
    if (supervisor->has_blocked_thread) {
        close(supervisor->listener); /* The thread would keep it open. */
        _exit(1);
    }
    if (code == 0)
        code = super_loop(supervisor);
    for (int i = 0; i < 2; i++)
        nm_rotate_free(supervisor->out[i].files);
    cgroup_done(&supervisor->group);
    nm_arena_unref(supervisor->arena);
    free(supervisor->buf);
    free(supervisor);
    return code < 0;
}

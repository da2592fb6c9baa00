/* SPDX-License-Identifier: Apache-2.0 */
/* Gives an allocation a file system of its own, whose size limits the disk usage of the
 * allocation. Also copies and measures the data of allocations. All operations run in a
 * child process.
 *
 * The file system is ext4 in a sparse image, attached to a loop device. The image lies in
 * the folder at which it is mounted: tasks cannot see it, and it is deleted with the
 * folder. The loop device is released with the last mount.
 *
 * If a policy restricts the agent, nothing is mounted or copied: the agent could write
 * the image, and the kernel trusts the contents of a file system. */
#include <fcntl.h>
#include <linux/loop.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mounts.h"
#include "launcher/serve.h"

#define IMAGE ".disk-image"
#define IMAGE_UNFINISHED ".disk-image.new"
#define LOOP_TRIES 64 /* other programs can take a free device first */

/* Runs a program of the system with these descriptors as its input and output, where it
 * can open them as /proc/self/fd/0 and /proc/self/fd/1. */
static int disk_run_program(const char *const *argv, int in, int out, struct nm_error *e)
{
    pid_t self = getpid(), pid;
    char text[512];
    size_t n = 0;
    int ends[2], status = 0;

    if (pipe2(ends, O_CLOEXEC) < 0)
        return nm_fail(e, -errno, "cannot create a pipe: %s", nm_code_text(-errno));
    pid = fork();
    if (pid == 0) {
        child_die_with_parent(self);
        if (dup2(in, 0) >= 0 && dup2(out, 1) >= 0 && dup2(ends[1], 2) >= 0 &&
            clearenv() == 0 && setenv("PATH", "/usr/sbin:/usr/bin:/sbin:/bin", 1) == 0)
            execvp(argv[0], (char *const *)(uintptr_t)argv);
        dprintf(ends[1], "%s", strerror(errno));
        _exit(127);
    }
    close(ends[1]);
    for (char c; read(ends[0], &c, 1) == 1;)
        if (n < sizeof text - 1)
            text[n++] = c == '\n' ? ' ' : c;
    text[n] = 0;
    close(ends[0]);
    if (pid < 0 || waitpid(pid, &status, 0) < 0 || status != 0)
        return nm_fail(e, -EIO, "%s has failed: %s", argv[0], text);
    return 0;
}

static bool disk_is_mounted(int parent, int dir)
{
    struct stat here, above;

    return fstat(dir, &here) == 0 && fstat(parent, &above) == 0 &&
           here.st_dev != above.st_dev;
}

/* ---- mounting ---------------------------------------------------------------------- */
static int disk_create_image(int dir, int64_t bytes, struct nm_error *e)
{
    static const char *const mkfs[] = {
        "mkfs.ext4",       "-qF", "-m0", "-b4096", "-i8192", "-Elazy_journal_init=1",
        "/proc/self/fd/0", NULL
    };
    _cleanup_close_ int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
    _cleanup_close_ int fd = openat(
        dir, IMAGE_UNFINISHED, O_RDWR | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    int code =
        fd < 0 || ftruncate(fd, bytes) < 0
            ? nm_fail(e, -errno, "cannot create the image file of the ephemeral disk: %s",
                      nm_code_text(-errno))
            : disk_run_program(mkfs, fd, null, e);

    if (code == 0 && renameat(dir, IMAGE_UNFINISHED, dir, IMAGE) < 0)
        code =
            nm_fail(e, -errno, "cannot rename the image file of the ephemeral disk: %s",
                    nm_code_text(-errno));
    if (code < 0)
        (void)unlinkat(dir, IMAGE_UNFINISHED, 0);
    return code;
}

/* Returns a descriptor of a loop device for the image, and stores its path. */
static int disk_attach_loop(int image, char *ret_path, size_t size)
{
    _cleanup_close_ int control = open("/dev/loop-control", O_RDWR | O_CLOEXEC);
    struct loop_config config = { .fd = (uint32_t)image,
                                  .info.lo_flags = LO_FLAGS_AUTOCLEAR };
    int code = control < 0 ? -errno : -EBUSY;

    for (int i = 0; i < LOOP_TRIES && code == -EBUSY; i++) {
        int number = ioctl(control, LOOP_CTL_GET_FREE), fd;

        if (number < 0)
            return -errno;
        snprintf(ret_path, size, "/dev/loop%d", number);
        fd = open(ret_path, O_RDWR | O_CLOEXEC);
        if (fd >= 0 && ioctl(fd, LOOP_CONFIGURE, &config) == 0)
            return fd;
        code = -errno;
        nm_closep(&fd);
    }
    return code;
}

static int disk_mount_device(const char *device, int dir)
{
    _cleanup_close_ int fs = fsopen("ext4", FSOPEN_CLOEXEC);
    _cleanup_close_ int tree = -1;

    if (fs < 0 || fsconfig(fs, FSCONFIG_SET_STRING, "source", device, 0) < 0 ||
        fsconfig(fs, FSCONFIG_CMD_CREATE, NULL, NULL, 0) < 0)
        return -errno;
    tree = fsmount(fs, FSMOUNT_CLOEXEC, 0);
    if (tree < 0 || move_mount(tree, "", dir, "",
                               MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0)
        return -errno;
    (void)unlinkat(tree, "lost+found", AT_REMOVEDIR);
    return 0;
}

static int disk_mount_image(int dir, struct nm_error *e)
{
    _cleanup_close_ int image = openat(dir, IMAGE, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    _cleanup_close_ int loop = -1;
    char device[32] = "";
    int code;

    /* Lock the image. The lock is held as long as the loop device exists. A second loop
     * device on the same image would corrupt the file system. */
    if (image < 0 || flock(image, LOCK_EX | LOCK_NB) < 0)
        return nm_fail(e, -errno, "cannot lock the image file of the ephemeral disk: %s",
                       nm_code_text(-errno));
    loop = disk_attach_loop(image, device, sizeof device);
    if (loop < 0)
        return nm_fail(e, loop, "cannot use a loop device: %s", nm_code_text(loop));
    code = disk_mount_device(device, dir);
    return code < 0 ? nm_fail(e, code, "cannot mount %s: %s", device, nm_code_text(code))
                    : 0;
}

int op_disk(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    _cleanup_close_ int dir = -1;
    bool is_new;
    int code;

    if (l->policy || geteuid() != 0)
        return nm_fail(e, -EPERM, "the agent does not run as root");
    dir = beneath_mkdir(l->alloc_dir, a->v[0], 0);
    if (dir < 0)
        return nm_fail(e, dir, "cannot make folder '%s': %s", a->v[0], nm_code_text(dir));
    if (disk_is_mounted(l->alloc_dir, dir))
        return 0;
    is_new = faccessat(dir, IMAGE, F_OK, AT_SYMLINK_NOFOLLOW) < 0;
    if (is_new && faccessat(dir, "alloc", F_OK, AT_SYMLINK_NOFOLLOW) == 0)
        return nm_fail(e, -EEXIST,
                       "the allocation directory already exists without a disk image");
    code = is_new ? disk_create_image(dir, a->f.v[0], e) : 0;
    if (code == 0)
        code = disk_mount_image(dir, e);
    if (code < 0 && is_new)
        (void)unlinkat(dir, IMAGE, 0);
    return code;
}

/* ---- copying and measuring --------------------------------------------------------- */
int op_copy(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    static const char *const cp[] = {
        "cp", "-a", "--remove-destination", "/proc/self/fd/0/.", "/proc/self/fd/1/", NULL
    };
    _cleanup_close_ int from = beneath_open(l->alloc_dir, a->v[0], O_PATH | O_DIRECTORY);
    _cleanup_close_ int to = beneath_open(l->alloc_dir, a->v[1], O_PATH | O_DIRECTORY);
    int code = from < 0 ? from : to;

    if (l->policy)
        return nm_fail(e, -EPERM, "the agent does not run as root");
    if (code < 0)
        return nm_fail(e, code, "cannot copy '%s' to '%s': %s", a->v[0], a->v[1],
                       nm_code_text(code));
    return disk_run_program(cp, from, to, e);
}

int op_measure(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    _cleanup_close_ int dir = beneath_open(l->alloc_dir, a->v[0], O_PATH | O_DIRECTORY);
    int64_t bytes = dir < 0 ? dir : tree_measure(dir);
    char text[24];

    if (bytes < 0)
        return nm_fail(e, (int)bytes, "cannot measure '%s': %s", a->v[0],
                       nm_code_text((int)bytes));
    snprintf(text, sizeof text, "%lld", (long long)bytes);
    job_send_answer(l, 0, text);
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Files of allocations, confined programs and workers, with the real launcher. */
#include <pthread.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/mount.h>

#include "fixture.h"

#include "../as_root.h"
#include "launcher/protocol.h"

static mode_t alloc_file_mode(struct fixture *fixture, const char *path)
{
    char full[512];
    struct stat st;

    snprintf(full, sizeof full, "%s/%s", fixture->alloc, path);
    return lstat(full, &st) < 0 ? 0 : st.st_mode;
}

static void files_are_written_and_moved(void **state)
{
    struct fixture *fixture = *state;

    REQUEST_OK(fixture, mkdir, "a1/web/local", 0750, "");
    REQUEST_OK(fixture, mkdir, "a1/web/local", 0777, "");
    assert_int_equal(alloc_file_mode(fixture, "a1/web/local"), S_IFDIR | 0777);
    assert_int_equal(alloc_file_mode(fixture, "a1/web"), S_IFDIR | 0755);
    REQUEST_OK(fixture, write, "a1/web/local/x/y", "one", 3, 0640, "");
    REQUEST_OK(fixture, write, "a1/web/local/x/y", "second", 6, 0600, "");
    assert_string_equal(alloc_file_text(fixture, "a1/web/local/x/y"), "second");
    assert_int_equal(alloc_file_mode(fixture, "a1/web/local/x/y"), S_IFREG | 0600);
    REQUEST_OK(fixture, rename, "a1/web/local/x", "a2/x");
    assert_string_equal(alloc_file_text(fixture, "a2/x/y"), "second");
    assert_int_equal(REQUEST(fixture, rename, "a1/nothing", "a2/z"), -ENOENT);
    REQUEST_OK(fixture, remove, "a2");
    REQUEST_OK(fixture, remove, "a2");
    REQUEST_OK(fixture, remove, "a3/not/there");
    assert_int_equal(alloc_file_mode(fixture, "a2"), 0);
}

static int bind_request(struct fixture *fixture, const char *path, const char *target,
                        bool is_fixed)
{
    struct launcher_bind bind = { "a1/web", path, target, is_fixed };

    return REQUEST(fixture, bind, &bind);
}

static void alloc_link_create(struct fixture *fixture, const char *path,
                              const char *target)
{
    _cleanup_free_ char *full = nm_asprintf("%s/%s", fixture->alloc, path);

    assert_return_code(symlink(target, full), errno);
}

/* Without root, this case tests the links that replace the mounts. */
static void mount_points_keep_their_source(void **state)
{
    static const char *const outside[] = { "root",   "root/etc", "root/not/there", "up",
                                           "up/web", "broken",   "loop",           ".." };
    struct fixture *fixture = *state;
    bool can_mount = geteuid() == 0;

    REQUEST_OK(fixture, write, "a1/web/local/sub/file", "own", 3, 0644, "");
    alloc_link_create(fixture, "a1/web/root", "/");
    alloc_link_create(fixture, "a1/web/up", "..");
    alloc_link_create(fixture, "a1/web/broken", "/not/there");
    alloc_link_create(fixture, "a1/web/loop", "loop");
    alloc_link_create(fixture, "a1/web/inside", "local/sub");
    for (size_t i = 0; i < NM_COUNT(outside); i++)
        if (bind_request(fixture, outside[i], "points/t/0", true) != -EXDEV)
            fail_msg("%s: %d %s", outside[i], fixture->code, fixture->error);
    assert_int_equal(bind_request(fixture, "local", "points/t/0", true), 0);
    assert_string_equal(alloc_file_text(fixture, "points/t/0/sub/file"), "own");
    for (int repeat = 0; repeat < 2; repeat++)
        assert_int_equal(bind_request(fixture, "inside/file", "points/t/1", false), 0);
    assert_int_equal(bind_request(fixture, "local/sub", "points/t/2", false),
                     can_mount ? 0 : -ENOTSUP);
    assert_int_equal(bind_request(fixture, "new", "points/t/3", true), 0);
    assert_true(S_ISDIR(alloc_file_mode(fixture, "a1/web/new")));

    REQUEST_OK(fixture, rename, "a1/web/local/sub", "a1/web/local/old");
    alloc_link_create(fixture, "a1/web/local/sub", "/etc");
    assert_string_equal(alloc_file_text(fixture, "points/t/1"), "own");
    if (can_mount)
        assert_string_equal(alloc_file_text(fixture, "points/t/2/file"), "own");
    for (int repeat = 0; repeat < 2; repeat++)
        REQUEST_OK(fixture, unbind, "points/t");
    assert_int_equal(alloc_file_mode(fixture, "points/t"), 0);
    assert_string_equal(alloc_file_text(fixture, "a1/web/local/old/file"), "own");
}

static void read_only_request(struct launcher *launcher, const char *source,
                              const char *target, launcher_cb *cb, void *arg)
{
    struct launcher_bind bind = { .folder = "a1", .path = source, .target = target };

    free(launcher_bind_read_only(launcher, &bind, cb, arg));
}
#define launcher_read_only read_only_request

/* Without root, this case tests the refusal. */
static void read_only_mount_includes_the_mounts_below_it(void **state)
{
    static const char *const invalid[] = { "a1.mounts/t", "a1.mounts/t/0/source/x",
                                           "./a1.mounts/t", "a1.mounts//t",
                                           "a1.mounts/../x" };
    struct fixture *fixture = *state;
    _cleanup_free_ char *source = nm_asprintf("%s/a1/volume", fixture->alloc);
    _cleanup_free_ char *below =
        nm_asprintf("%s/a1.mounts/t/0/source/inner/new", fixture->alloc);
    struct launcher_bind inner = { "a1/web", "local", "a1/volume/inner", true };

    REQUEST_OK(fixture, write, "a1/web/local/file", "own", 3, 0644, "");
    REQUEST_OK(fixture, bind, &inner);
    for (size_t i = 0; i < NM_COUNT(invalid); i++)
        assert_int_equal(REQUEST(fixture, read_only, source, invalid[i]), -EINVAL);
    for (int repeat = 0; repeat < 2; repeat++)
        assert_int_equal(REQUEST(fixture, read_only, source, "a1.mounts/t/0"),
                         geteuid() == 0 ? 0 : -ENOTSUP);
    if (geteuid() == 0) {
        assert_int_equal(REQUEST(fixture, read_only, "/", "a1.mounts/t/1"), -E2BIG);
        assert_int_equal(REQUEST(fixture, read_only, fixture->alloc, "a1.mounts/t/1"),
                         -E2BIG);
        assert_string_equal(alloc_file_text(fixture, "a1.mounts/t/0/source/inner/file"),
                            "own");
        assert_true(mkdir(below, 0700) < 0 && errno == EROFS);
    }
    REQUEST_OK(fixture, unbind, "a1.mounts");
    assert_int_equal(alloc_file_mode(fixture, "a1.mounts"), 0);
    assert_string_equal(alloc_file_text(fixture, "a1/volume/inner/file"), "own");
    REQUEST_OK(fixture, unbind, "a1/volume");
}

/* A descriptor of a subfolder would stay usable after its parent is closed. */
static void folder_of_mount_points_is_closed_first(void **state)
{
    struct fixture *fixture = *state;
    _cleanup_free_ char *path = nm_asprintf("%s/points", fixture->alloc);
    _cleanup_close_ int events = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
    _cleanup_free_ struct inotify_event *first = nm_alloc(PATH_MAX);

    REQUEST_OK(fixture, mkdir, "a1", 0700, "");
    REQUEST_OK(fixture, mkdir, "points", 0755, "");
    assert_return_code(inotify_add_watch(events, path, IN_ATTRIB | IN_CREATE), errno);
    assert_int_equal(bind_request(fixture, "secrets", "points/t/0", true), 0);
    REQUEST_OK(fixture, unbind, "points/t");
    assert_true(read(events, first, PATH_MAX) > 0);
    assert_int_equal(first->mask, IN_ATTRIB | IN_ISDIR);
    assert_int_equal(alloc_file_mode(fixture, "points"), S_IFDIR | 0700);
}

static void folders_are_merged(void **state)
{
    struct fixture *fixture = *state;

    REQUEST_OK(fixture, mkdir, "a1/to/both", 0750, "");
    REQUEST_OK(fixture, write, "a1/to/both/kept", "kept", 4, 0644, "");
    REQUEST_OK(fixture, write, "a1/to/both/replaced", "old", 3, 0644, "");
    REQUEST_OK(fixture, write, "a1/to/new", "a file", 6, 0644, "");
    REQUEST_OK(fixture, write, "a1/from/both/replaced", "new", 3, 0600, "");
    REQUEST_OK(fixture, write, "a1/from/new/file", "file", 4, 0644, "");
    REQUEST_OK(fixture, mkdir, "a1/from/new", 0555, "");
    REQUEST_OK(fixture, merge, "a1/from", "a1/to");
    assert_int_equal(alloc_file_mode(fixture, "a1/from"), 0);
    assert_int_equal(alloc_file_mode(fixture, "a1/to/both"), S_IFDIR | 0750);
    assert_int_equal(alloc_file_mode(fixture, "a1/to/new"), S_IFDIR | 0555);
    assert_string_equal(alloc_file_text(fixture, "a1/to/both/kept"), "kept");
    assert_string_equal(alloc_file_text(fixture, "a1/to/both/replaced"), "new");
    assert_string_equal(alloc_file_text(fixture, "a1/to/new/file"), "file");
    /* A file does not replace a folder with files. */
    assert_int_equal(REQUEST(fixture, merge, "a1/to/both/kept", "a1/to/new"), -EISDIR);
    REQUEST_OK(fixture, mkdir, "a1/to/new", 0755, "");
}

/* Requests one folder in memory. */
static void launcher_mount_tmpfs(struct launcher *launcher, const char *path,
                                 int64_t bytes, unsigned mode, launcher_cb *cb, void *arg)
{
    const struct launcher_folder folder = { path, mode, "", bytes };

    launcher_make_folders(launcher, &folder, 1, cb, arg);
}

static void one_request_creates_all_folders(void **state)
{
    struct fixture *fixture = *state;
    const struct launcher_folder all[] = {
        { "many", 0750, "", 0 },
        { "many/t", 0777, "65534:65534", 0 },
        { "many/t/tmp", 01777, "", 0 },
        { "many/t/secrets", 0700, "65534:65534", 1 << 20 },
        { "many/new/below", 0711, "", 0 },
    };
    const struct launcher_folder bad[] = { { "many/x", 0755, "", 0 },
                                           { "many/link/y", 0755, "", 0 } };
    const struct launcher_folder dots = { "many/t/..", 0700, "", 0 };
    char path[256];
    struct stat st;

    for (int i = 0; i < 2; i++) { /* the second time everything exists */
        REQUEST_OK(fixture, make_folders, all, NM_COUNT(all));
        assert_int_equal(alloc_file_mode(fixture, "many"), S_IFDIR | 0750);
        assert_int_equal(alloc_file_mode(fixture, "many/t"), S_IFDIR | 0777);
        assert_int_equal(alloc_file_mode(fixture, "many/t/tmp"),
                         S_IFDIR | S_ISVTX | 0777);
        assert_int_equal(alloc_file_mode(fixture, "many/t/secrets"), S_IFDIR | 0700);
        assert_int_equal(alloc_file_mode(fixture, "many/new"), S_IFDIR | 0755);
        assert_int_equal(alloc_file_mode(fixture, "many/new/below"), S_IFDIR | 0711);
        snprintf(path, sizeof path, "%s/many/t/secrets", fixture->alloc);
        assert_return_code(stat(path, &st), errno);
        assert_int_equal(st.st_uid, geteuid() == 0 ? 65534 : geteuid());
        REQUEST_OK(fixture, write, "many/t/secrets/kept", "k", 1, 0600, "");
    }
    snprintf(path, sizeof path, "%s/many/link", fixture->alloc);
    assert_return_code(symlink("/tmp", path), errno);
    assert_true(REQUEST(fixture, make_folders, bad, NM_COUNT(bad)) < 0);
    assert_non_null(strstr(fixture->error, "many/link/y"));
    assert_int_equal(alloc_file_mode(fixture, "many/x"), S_IFDIR | 0755);
    assert_true(REQUEST(fixture, make_folders, &dots, 1) < 0);
    assert_int_equal(alloc_file_mode(fixture, "many"), S_IFDIR | 0750);
    REQUEST_OK(fixture, remove, "many");
}

static void paths_outside_are_rejected(void **state)
{
    static const char *const bad[] = { "../x",       "/tmp/x",    "",
                                       "a1/../../x", "a1/link/x", "a1/up/x" };
    struct fixture *fixture = *state;
    int before = access("/tmp/x", F_OK); /* the file may exist for another reason */
    char path[256];

    REQUEST_OK(fixture, mkdir, "a1", 0755, "");
    snprintf(path, sizeof path, "%s/a1/link", fixture->alloc);
    assert_return_code(symlink("/tmp", path), errno);
    snprintf(path, sizeof path, "%s/a1/up", fixture->alloc);
    assert_return_code(symlink("..", path), errno);
    for (size_t i = 0; i < NM_COUNT(bad); i++) {
        assert_true(REQUEST(fixture, mkdir, bad[i], 0755, "") < 0);
        assert_true(strlen(fixture->error) > 0);
        assert_true(REQUEST(fixture, write, bad[i], "x", 1, 0644, "") < 0);
        assert_true(REQUEST(fixture, mount_tmpfs, bad[i], 4096, 0755) < 0);
        assert_true(REQUEST(fixture, rename, "a1", bad[i]) < 0);
        assert_true(REQUEST(fixture, chown, bad[i], "root") < 0);
    }
    assert_int_equal(access("/tmp/x", F_OK), before);
    /* Changes the link itself, not its target. */
    REQUEST_OK(fixture, remove, "a1/link");
    assert_int_equal(access("/tmp", F_OK), 0);
    REQUEST_OK(fixture, write, "a1/up2", "x", 1, 0644, "");
}

static void very_deep_folders_are_not_created(void **state)
{
    struct fixture *fixture = *state;
    _cleanup_free_ char *top = nm_asprintf("%s/d", fixture->alloc);
    _cleanup_(nm_buf_done) struct nm_buf path = { 0 };

    for (int i = 0; i < 41; i++)
        nm_buf_puts(&path, "d/");
    nm_buf_puts(&path, "file");
    assert_true(REQUEST(fixture, write, nm_buf_cstr(&path), "x", 1, 0644, "") < 0);
    assert_non_null(strstr(fixture->error, "fewer nested folders"));
    assert_int_equal(access(top, F_OK), -1);
    REQUEST_OK(fixture, write, nm_buf_cstr(&path) + strlen("d/"), "x", 1, 0644, "");
}

/* The folders have a name like those to which the launcher moves deep folders. */
static void deep_trees_are_removed(void **state)
{
    struct fixture *fixture = *state;
    char path[256];
    int fd, up;

    REQUEST_OK(fixture, mkdir, "deep", 0755, "");
    snprintf(path, sizeof path, "%s/deep", fixture->alloc);
    fd = open(path, O_PATH | O_DIRECTORY);
    for (int i = 0; i < 1000; i++) {
        assert_return_code(mkdirat(fd, ".nomad-deep-0", 0755), errno);
        up = fd;
        fd = openat(up, ".nomad-deep-0", O_PATH | O_DIRECTORY);
        assert_true(fd >= 0);
        close(up);
        if (i % 100 == 0)
            close(openat(fd, "file", O_WRONLY | O_CREAT, 0644));
    }
    close(fd);
    REQUEST_OK(fixture, remove, "deep");
    assert_int_equal(alloc_file_mode(fixture, "deep"), 0);
}

static void as_root_owners_are_changed(void **state)
{
    struct fixture *fixture = *state;
    char path[256];
    struct stat st;

    REQUEST_OK(fixture, mkdir, "a1/web", 0700, "65534:65534");
    REQUEST_OK(fixture, write, "a1/web/file", "x", 1, 0600, "nobody");
    REQUEST_OK(fixture, write, "a1/web/sub/file", "x", 1, 0600, "12:34");
    snprintf(path, sizeof path, "%s/a1/web/sub/file", fixture->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_uid, 12);
    assert_int_equal(st.st_gid, 34);
    snprintf(path, sizeof path, "%s/a1/web/passwd", fixture->alloc);
    assert_return_code(symlink("/etc/passwd", path), errno);
    REQUEST_OK(fixture, chown, "a1/web", "nobody");
    snprintf(path, sizeof path, "%s/a1/web/sub/file", fixture->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_uid, 65534);
    assert_return_code(stat("/etc/passwd", &st), errno);
    assert_int_equal(st.st_uid, 0);
    assert_int_equal(REQUEST(fixture, chown, "a1/web", "who-is-that"), -ENOENT);
    assert_string_equal(fixture->error, "unknown user who-is-that");
    /* a user name, not an ID */
    assert_int_equal(REQUEST(fixture, chown, "a1/web", "64321"), -ENOENT);
    REQUEST_OK(fixture, chown, "a1/web", "64321:64321");
}

/* Creates n nested folders below a path. Returns a descriptor of the innermost one. */
static int folder_nest(struct fixture *fixture, const char *path, int n)
{
    char full[256];
    int fd;

    snprintf(full, sizeof full, "%s/%s", fixture->alloc, path);
    fd = open(full, O_PATH | O_DIRECTORY);
    for (int i = 0; i < n; i++) {
        int up = fd;

        assert_return_code(mkdirat(up, "d", 0755), errno);
        fd = openat(up, "d", O_PATH | O_DIRECTORY);
        assert_true(fd >= 0);
        close(up);
    }
    return fd;
}

/* The owner of a deep tree is changed completely. A tree that is too deep causes an
 * error. */
static void as_root_owners_of_deep_trees_are_changed(void **state)
{
    struct fixture *fixture = *state;
    struct stat st;
    int fd;

    REQUEST_OK(fixture, mkdir, "deep", 0755, "");
    fd = folder_nest(fixture, "deep", 300);
    REQUEST_OK(fixture, chown, "deep", "nobody");
    assert_return_code(fstat(fd, &st), errno);
    assert_int_equal(st.st_uid, 65534);
    close(fd);
    REQUEST_OK(fixture, mkdir, "deeper", 0755, "");
    close(folder_nest(fixture, "deeper", 1100));
    assert_int_equal(REQUEST(fixture, chown, "deeper", "nobody"), -ELOOP);
    assert_non_null(strstr(fixture->error, "nested more than 1000 levels"));
}

static void as_root_mounts_are_removed_without_their_files(void **state)
{
    struct fixture *fixture = *state;
    char path[256], at[256];
    struct stat st;

    REQUEST_OK(fixture, mount_tmpfs, "a1/secrets", 1 << 20, 0777);
    REQUEST_OK(fixture, write, "a1/secrets/token", "t", 1, 0600, "");
    REQUEST_OK(fixture, mount_tmpfs, "a1/secrets", 1 << 20, 0777);
    assert_string_equal(alloc_file_text(fixture, "a1/secrets/token"), "t");
    /* A file system that someone has mounted there is unmounted, and its files are kept.
     */
    REQUEST_OK(fixture, mkdir, "vol", 0755, "");
    REQUEST_OK(fixture, write, "vol/seed", "seed", 4, 0644, "");
    REQUEST_OK(fixture, mkdir, "a1/data", 0755, "");
    snprintf(path, sizeof path, "%s/vol", fixture->alloc);
    snprintf(at, sizeof at, "%s/a1/data", fixture->alloc);
    assert_return_code(mount(path, at, NULL, MS_BIND, NULL), errno);
    assert_string_equal(alloc_file_text(fixture, "a1/data/seed"), "seed");
    REQUEST_OK(fixture, remove, "a1");
    assert_string_equal(alloc_file_text(fixture, "vol/seed"), "seed");
    snprintf(path, sizeof path, "%s/a1", fixture->alloc);
    assert_int_equal(stat(path, &st), -1);
}

/* A bind mount of the same file system has the same device number as its parent. */
static void as_root_bind_mounts_are_not_entered(void **state)
{
    static const char large[1 << 16] = "seed";
    struct fixture *fixture = *state;
    char volume[256], target[256], file[256];
    struct stat status;

    REQUEST_OK(fixture, write, "vol/seed", large, sizeof large, 0644, "");
    REQUEST_OK(fixture, mkdir, "a1/data", 0755, "");
    snprintf(volume, sizeof volume, "%s/vol", fixture->alloc);
    snprintf(target, sizeof target, "%s/a1/data", fixture->alloc);
    snprintf(file, sizeof file, "%s/vol/seed", fixture->alloc);
    assert_return_code(mount(volume, target, NULL, MS_BIND, NULL), errno);
    REQUEST_OK(fixture, chown, "a1", "nobody");
    assert_return_code(stat(file, &status), errno);
    assert_int_equal(status.st_uid, 0);
    REQUEST_OK(fixture, measure, "a1");
    assert_string_equal(fixture->data_got, "0");
}

static void programs_run_isolated(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "cat; pwd | sed 's,.*/,,'; echo $X; exit 3",
                           NULL };
    const char *slow[] = { "/bin/sh", "-c", "sleep 1000", NULL };
    const char *none[] = { "/no/such/program", NULL };
    const char *env[] = { "X=y", "PATH=/bin:/usr/bin", NULL };
    struct launcher_run run = { .argv = argv,
                                .env = env,
                                .cwd = "a1",
                                .input = "in\n",
                                .input_n = 3,
                                .network = true };

    REQUEST_OK(fixture, mkdir, "a1", 0755, "");
    REQUEST_OK(fixture, run, &run);
    assert_int_equal(fixture->status, 3);
    assert_string_equal(fixture->data_got, "in\na1\ny\n");
    run.argv = none;
    REQUEST_OK(fixture, run, &run);
    assert_int_equal(fixture->status, 126);
    assert_string_equal(fixture->data_got, "/no/such/program: No such file or directory");
    run.argv = slow;
    run.timeout_ns = 50 * NM_MILLISECOND;
    assert_int_equal(REQUEST(fixture, run, &run), -ETIMEDOUT);
    assert_int_equal(fixture->status, 128 + SIGKILL);
    run.cwd = "../";
    run.timeout_ns = 0;
    REQUEST_OK(fixture, run, &run);
    assert_int_equal(fixture->status, 126);
}

static void as_root_programs_run_without_a_network(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "tail -n +3 /proc/net/dev | wc -l", NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run run = { .argv = argv, .env = env };

    REQUEST_OK(fixture, run, &run);
    assert_string_equal(fixture->data_got, "1\n");
}

static void workers_end_with_the_launcher(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "echo $X >&3; exec sleep 1000", NULL };
    const char *env[] = { "X=y", "PATH=/bin:/usr/bin", NULL };
    struct pollfd poll_fd = { .events = POLLIN };
    int ends[2];
    char text[8] = "";

    assert_return_code(pipe(ends), errno);
    REQUEST_OK(fixture, start_worker, argv, env, &ends[1], 1, false);
    close(ends[1]);
    assert_int_equal(read(ends[0], text, sizeof text - 1), 2);
    assert_string_equal(text, "y\n");
    assert_true(fixture->pid > 0 && fixture->fd >= 0);
    poll_fd.fd = fixture->fd;
    assert_int_equal(poll(&poll_fd, 1, 0), 0);
    launcher_kill(fixture->launcher, getpid(), SIGKILL); /* not started by the launcher */
    launcher_kill(fixture->launcher, fixture->pid, SIGTERM);
    assert_int_equal(poll(&poll_fd, 1, WAIT_MS), 1);
    close(poll_fd.fd);
    close(ends[0]);

    assert_return_code(pipe(ends), errno);
    REQUEST_OK(fixture, start_worker, argv, env, &ends[1], 1, false);
    close(ends[1]);
    poll_fd.fd = fixture->fd;
    launcher_free(fixture->launcher);
    assert_int_equal(poll(&poll_fd, 1, WAIT_MS), 1);
    close(poll_fd.fd);
    close(ends[0]);
    launcher_start(fixture);
    argv[0] = "/no/such/program";
    assert_int_equal(REQUEST(fixture, start_worker, argv, env, NULL, 0, false), -ENOENT);
}

/* The data directory can belong to another user, for example after the service of a
 * package was changed to run as root. */
static void as_root_workers_have_the_user_of_the_agent(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "id -u", NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run run = { .argv = argv, .env = env, .network = true };
    char user[24];

    launcher_free(fixture->launcher);
    assert_return_code(chown(fixture->data, 65534, 65534), errno);
    launcher_start(fixture);
    REQUEST_OK(fixture, run, &run);
    snprintf(user, sizeof user, "%u\n", geteuid());
    assert_string_equal(fixture->data_got, user);
}

/* Returns the pid of the launcher, which is the parent of the programs that it runs. */
static pid_t launcher_pid(struct fixture *fixture)
{
    const char *argv[] = { "/bin/sh", "-c", "echo $PPID", NULL };
    const char *env[] = { NULL };
    struct launcher_run run = { .argv = argv, .env = env, .network = true };

    REQUEST_OK(fixture, run, &run);
    return (pid_t)strtol(fixture->data_got, NULL, 10);
}

/* The next launcher carries out the pending requests of the previous one, except a
 * request that ends every launcher. */
static void next_launcher_continues_requests(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sh", "-c", "echo x >> a1/tries; kill -9 $PPID; sleep 1",
                           NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run run = { .argv = argv, .env = env, .cwd = ".", .network = true };

    REQUEST_OK(fixture, mkdir, "a1", 0777, "");
    assert_int_equal(kill(launcher_pid(fixture), SIGKILL), 0);
    REQUEST_OK(fixture, mkdir, "a2", 0755, "");
    assert_int_equal(alloc_file_mode(fixture, "a2"), S_IFDIR | 0755);
    assert_int_equal(REQUEST(fixture, run, &run), -EPIPE);
    assert_string_equal(fixture->error, "the launcher has exited");
    assert_string_equal(alloc_file_text(fixture, "a1/tries"), "x\nx\nx\nx\nx\n");
    REQUEST_OK(fixture, mkdir, "a3", 0755, "");
}

struct tally {
    unsigned good, bad;
};

static void count_answer(const struct launcher_answer *answer, void *arg)
{
    struct tally *tally = arg;

    *(answer->code ? &tally->bad : &tally->good) += 1;
}

/* The agent does not block if the launcher does not read. Its requests are carried out in
 * order later. */
static void full_socket_does_not_block(void **state)
{
    struct fixture *fixture = *state;
    _cleanup_free_ char *big = nm_alloc(1 << 20);
    pid_t pid = launcher_pid(fixture);
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct tally tally = { 0 };
    char name[32], path[256];
    int fd;

    memset(big, 'x', 1 << 20);
    assert_int_equal(kill(pid, SIGSTOP), 0);
    for (int i = 0; i < 40; i++) {
        snprintf(name, sizeof name, "a1/f%d", i % 4);
        big[0] = (char)('a' + i % 26);
        launcher_write(fixture->launcher, name, big, 1 << 20, 0644, "", count_answer,
                       &tally);
    }
    launcher_pump(fixture->launcher);
    assert_int_equal(tally.good + tally.bad, 0);
    assert_int_equal(kill(pid, SIGCONT), 0);
    while (tally.good + tally.bad < 40) {
        struct pollfd poll_fd = { .fd = launcher_fd(fixture->launcher),
                                  .events = POLLIN };

        assert_true(nm_mono_ns() < end);
        assert_true(poll(&poll_fd, 1, WAIT_MS) >= 0);
        launcher_pump(fixture->launcher);
    }
    assert_int_equal(tally.bad, 0);
    snprintf(path, sizeof path, "%s/a1/f3", fixture->alloc);
    fd = open(path, O_RDONLY);
    assert_int_equal(read(fd, name, 1), 1);
    close(fd);
    assert_int_equal(name[0], 'a' + 39 % 26);
}

static void *lock_release(void *arg)
{
    int *fd = arg, was = *fd;

    (void)poll(NULL, 0, 100); /* a launcher that does not wait would be ready by now */
    __atomic_store_n(fd, -1, __ATOMIC_SEQ_CST);
    close(was);
    return NULL;
}

/* A process that still starts a task for an earlier launcher holds the lock. */
static void launcher_waits_for_its_predecessor(void **state)
{
    struct fixture *fixture = *state;
    char path[128];
    pthread_t thread;
    int fd;

    launcher_free(fixture->launcher);
    snprintf(path, sizeof path, "%s/launcher.lock", fixture->data);
    fd = open(path, O_RDWR | O_CLOEXEC);
    assert_true(fd >= 0);
    assert_return_code(flock(fd, LOCK_EX | LOCK_NB),
                       errno); /* that of the fixture is gone */
    launcher_start(fixture);
    assert_false(launcher_is_ready(fixture->launcher));
    assert_int_equal(pthread_create(&thread, NULL, lock_release, &fd), 0);
    REQUEST_OK(fixture, mkdir, "a1", 0755, "");
    assert_int_equal(__atomic_load_n(&fd, __ATOMIC_SEQ_CST), -1);
    assert_true(launcher_is_ready(fixture->launcher));
    pthread_join(thread, NULL);
}

static void large_requests_fail_alone(void **state)
{
    struct fixture *fixture = *state;
    const char *argv[] = { "/bin/sleep", "1000", NULL }, *env[] = { NULL };
    _cleanup_free_ const char **rules =
        nm_alloc((LAUNCHER_STRINGS_MAX + 1) * sizeof *rules);
    _cleanup_free_ char *bytes = nm_alloc(LAUNCHER_FRAME_MAX);
    struct launcher_network network = { .name = "nomad-test-large", .redirects = rules };
    struct pollfd worker = { .events = POLLIN };

    REQUEST_OK(fixture, start_worker, argv, env, NULL, 0, false);
    worker.fd = fixture->fd;
    for (size_t i = 0; i < LAUNCHER_STRINGS_MAX; i++)
        rules[i] = "redirect skip-in 80";
    launcher_create_netns(fixture->launcher, &network, on_answer, fixture);
    assert_false(fixture->answered);
    assert_int_equal(answer_wait(fixture), -E2BIG);
    assert_int_equal(
        REQUEST(fixture, write, "large", bytes, LAUNCHER_FRAME_MAX, 0644, NULL), -E2BIG);
    rules[4096] = NULL; /* the frame is valid, but the record is too long */
    assert_int_equal(REQUEST(fixture, create_netns, &network), -E2BIG);
    assert_non_null(strstr(fixture->error, "need more than 65535 bytes"));
    assert_int_equal(poll(&worker, 1, 0), 0);
    close(worker.fd);
}

static void missing_folders_are_reported(void **state)
{
    struct fixture *fixture = *state;
    struct launcher_options options = { .program = NM_BUILD_DIR "/bin/nomad-launcher",
                                        .executor = NM_BUILD_DIR "/bin/nomad-executor",
                                        .data_dir = "/no/such/data",
                                        .alloc_dir = fixture->alloc };
    struct nm_error error = { 0 };
    struct launcher *launcher;

    assert_int_equal(launcher_new(&options, &launcher, &error), -ENOENT);
    assert_string_equal(error.what,
                        "cannot open the data directory '/no/such/data': No such file "
                        "or directory");
    options.program = "/no/such/launcher";
    assert_int_equal(launcher_new(&options, &launcher, &error), -ENOENT);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
#define FIXTURE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
        FIXTURE_TEST(files_are_written_and_moved),
        FIXTURE_TEST(mount_points_keep_their_source),
        FIXTURE_TEST(read_only_mount_includes_the_mounts_below_it),
        FIXTURE_TEST(folder_of_mount_points_is_closed_first),
        FIXTURE_TEST(folders_are_merged),
        FIXTURE_TEST(one_request_creates_all_folders),
        FIXTURE_TEST(paths_outside_are_rejected),
        FIXTURE_TEST(very_deep_folders_are_not_created),
        FIXTURE_TEST(deep_trees_are_removed),
        FIXTURE_TEST(as_root_owners_are_changed),
        FIXTURE_TEST(as_root_owners_of_deep_trees_are_changed),
        FIXTURE_TEST(as_root_mounts_are_removed_without_their_files),
        FIXTURE_TEST(as_root_bind_mounts_are_not_entered),
        FIXTURE_TEST(programs_run_isolated),
        FIXTURE_TEST(as_root_programs_run_without_a_network),
        FIXTURE_TEST(workers_end_with_the_launcher),
        FIXTURE_TEST(as_root_workers_have_the_user_of_the_agent),
        FIXTURE_TEST(next_launcher_continues_requests),
        FIXTURE_TEST(full_socket_does_not_block),
        FIXTURE_TEST(launcher_waits_for_its_predecessor),
        FIXTURE_TEST(large_requests_fail_alone),
        FIXTURE_TEST(missing_folders_are_reported),
    };

    cases_select(argc, argv);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

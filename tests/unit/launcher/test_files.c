/* SPDX-License-Identifier: Apache-2.0 */
/* Files of allocations, confined programs and workers, with the real launcher. */
#include <pthread.h>
#include <sys/file.h>
#include <sys/mount.h>

#include "fixture.h"

#include "../as_root.h"
#include "launcher/protocol.h"

static mode_t alloc_file_mode(struct fixture *f, const char *path)
{
    char full[512];
    struct stat st;

    snprintf(full, sizeof full, "%s/%s", f->alloc, path);
    return lstat(full, &st) < 0 ? 0 : st.st_mode;
}

static void files_are_written_and_moved(void **state)
{
    struct fixture *f = *state;

    REQUEST_OK(f, mkdir, "a1/web/local", 0750, "");
    REQUEST_OK(f, mkdir, "a1/web/local", 0777, "");
    assert_int_equal(alloc_file_mode(f, "a1/web/local"), S_IFDIR | 0777);
    assert_int_equal(alloc_file_mode(f, "a1/web"), S_IFDIR | 0755);
    REQUEST_OK(f, write, "a1/web/local/x/y", "one", 3, 0640, "");
    REQUEST_OK(f, write, "a1/web/local/x/y", "second", 6, 0600, "");
    assert_string_equal(alloc_file_text(f, "a1/web/local/x/y"), "second");
    assert_int_equal(alloc_file_mode(f, "a1/web/local/x/y"), S_IFREG | 0600);
    REQUEST_OK(f, rename, "a1/web/local/x", "a2/x");
    assert_string_equal(alloc_file_text(f, "a2/x/y"), "second");
    assert_int_equal(REQUEST(f, rename, "a1/nothing", "a2/z"), -ENOENT);
    REQUEST_OK(f, remove, "a2");
    REQUEST_OK(f, remove, "a2");
    REQUEST_OK(f, remove, "a3/not/there");
    assert_int_equal(alloc_file_mode(f, "a2"), 0);
}

static int bind_request(struct fixture *f, const char *path, const char *target,
                        bool is_fixed)
{
    struct launcher_bind bind = { "a1/web", path, target, is_fixed };

    return REQUEST(f, bind, &bind);
}

static void alloc_link_create(struct fixture *f, const char *path, const char *target)
{
    _cleanup_free_ char *full = nm_asprintf("%s/%s", f->alloc, path);

    assert_return_code(symlink(target, full), errno);
}

/* Without root, this case tests the links that replace the mounts. */
static void mount_points_keep_their_source(void **state)
{
    static const char *const outside[] = { "root",   "root/etc", "root/not/there", "up",
                                           "up/web", "broken",   "loop",           ".." };
    struct fixture *f = *state;
    bool can_mount = geteuid() == 0;

    REQUEST_OK(f, write, "a1/web/local/sub/file", "own", 3, 0644, "");
    alloc_link_create(f, "a1/web/root", "/");
    alloc_link_create(f, "a1/web/up", "..");
    alloc_link_create(f, "a1/web/broken", "/not/there");
    alloc_link_create(f, "a1/web/loop", "loop");
    alloc_link_create(f, "a1/web/inside", "local/sub");
    for (size_t i = 0; i < NM_COUNT(outside); i++)
        if (bind_request(f, outside[i], "points/t/0", true) != -EXDEV)
            fail_msg("%s: %d %s", outside[i], f->code, f->error);
    assert_int_equal(bind_request(f, "local", "points/t/0", true), 0);
    assert_string_equal(alloc_file_text(f, "points/t/0/sub/file"), "own");
    for (int repeat = 0; repeat < 2; repeat++)
        assert_int_equal(bind_request(f, "inside/file", "points/t/1", false), 0);
    assert_int_equal(bind_request(f, "local/sub", "points/t/2", false),
                     can_mount ? 0 : -ENOTSUP);
    assert_int_equal(bind_request(f, "new", "points/t/3", true), 0);
    assert_true(S_ISDIR(alloc_file_mode(f, "a1/web/new")));

    REQUEST_OK(f, rename, "a1/web/local/sub", "a1/web/local/old");
    alloc_link_create(f, "a1/web/local/sub", "/etc");
    assert_string_equal(alloc_file_text(f, "points/t/1"), "own");
    if (can_mount)
        assert_string_equal(alloc_file_text(f, "points/t/2/file"), "own");
    for (int repeat = 0; repeat < 2; repeat++)
        REQUEST_OK(f, unbind, "points/t");
    assert_int_equal(alloc_file_mode(f, "points/t"), 0);
    assert_string_equal(alloc_file_text(f, "a1/web/local/old/file"), "own");
}

static void folders_are_merged(void **state)
{
    struct fixture *f = *state;

    REQUEST_OK(f, mkdir, "a1/to/both", 0750, "");
    REQUEST_OK(f, write, "a1/to/both/kept", "kept", 4, 0644, "");
    REQUEST_OK(f, write, "a1/to/both/replaced", "old", 3, 0644, "");
    REQUEST_OK(f, write, "a1/to/new", "a file", 6, 0644, "");
    REQUEST_OK(f, write, "a1/from/both/replaced", "new", 3, 0600, "");
    REQUEST_OK(f, write, "a1/from/new/file", "file", 4, 0644, "");
    REQUEST_OK(f, mkdir, "a1/from/new", 0555, "");
    REQUEST_OK(f, merge, "a1/from", "a1/to");
    assert_int_equal(alloc_file_mode(f, "a1/from"), 0);
    assert_int_equal(alloc_file_mode(f, "a1/to/both"), S_IFDIR | 0750);
    assert_int_equal(alloc_file_mode(f, "a1/to/new"), S_IFDIR | 0555);
    assert_string_equal(alloc_file_text(f, "a1/to/both/kept"), "kept");
    assert_string_equal(alloc_file_text(f, "a1/to/both/replaced"), "new");
    assert_string_equal(alloc_file_text(f, "a1/to/new/file"), "file");
    /* A file does not replace a folder with files. */
    assert_int_equal(REQUEST(f, merge, "a1/to/both/kept", "a1/to/new"), -EISDIR);
    REQUEST_OK(f, mkdir, "a1/to/new", 0755, "");
}

/* Requests one folder in memory. */
static void launcher_mount_tmpfs(struct launcher *l, const char *path, int64_t bytes,
                                 unsigned mode, launcher_cb *cb, void *arg)
{
    const struct launcher_folder f = { path, mode, "", bytes };

    launcher_make_folders(l, &f, 1, cb, arg);
}

static void one_request_creates_all_folders(void **state)
{
    struct fixture *f = *state;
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
        REQUEST_OK(f, make_folders, all, NM_COUNT(all));
        assert_int_equal(alloc_file_mode(f, "many"), S_IFDIR | 0750);
        assert_int_equal(alloc_file_mode(f, "many/t"), S_IFDIR | 0777);
        assert_int_equal(alloc_file_mode(f, "many/t/tmp"), S_IFDIR | S_ISVTX | 0777);
        assert_int_equal(alloc_file_mode(f, "many/t/secrets"), S_IFDIR | 0700);
        assert_int_equal(alloc_file_mode(f, "many/new"), S_IFDIR | 0755);
        assert_int_equal(alloc_file_mode(f, "many/new/below"), S_IFDIR | 0711);
        snprintf(path, sizeof path, "%s/many/t/secrets", f->alloc);
        assert_return_code(stat(path, &st), errno);
        assert_int_equal(st.st_uid, geteuid() == 0 ? 65534 : geteuid());
        REQUEST_OK(f, write, "many/t/secrets/kept", "k", 1, 0600, "");
    }
    snprintf(path, sizeof path, "%s/many/link", f->alloc);
    assert_return_code(symlink("/tmp", path), errno);
    assert_true(REQUEST(f, make_folders, bad, NM_COUNT(bad)) < 0);
    assert_non_null(strstr(f->error, "many/link/y"));
    assert_int_equal(alloc_file_mode(f, "many/x"), S_IFDIR | 0755);
    assert_true(REQUEST(f, make_folders, &dots, 1) < 0);
    assert_int_equal(alloc_file_mode(f, "many"), S_IFDIR | 0750);
    REQUEST_OK(f, remove, "many");
}

static void paths_outside_are_rejected(void **state)
{
    static const char *const bad[] = { "../x",       "/tmp/x",    "",
                                       "a1/../../x", "a1/link/x", "a1/up/x" };
    struct fixture *f = *state;
    int before = access("/tmp/x", F_OK); /* the file may exist for another reason */
    char path[256];

    REQUEST_OK(f, mkdir, "a1", 0755, "");
    snprintf(path, sizeof path, "%s/a1/link", f->alloc);
    assert_return_code(symlink("/tmp", path), errno);
    snprintf(path, sizeof path, "%s/a1/up", f->alloc);
    assert_return_code(symlink("..", path), errno);
    for (size_t i = 0; i < NM_COUNT(bad); i++) {
        assert_true(REQUEST(f, mkdir, bad[i], 0755, "") < 0);
        assert_true(strlen(f->error) > 0);
        assert_true(REQUEST(f, write, bad[i], "x", 1, 0644, "") < 0);
        assert_true(REQUEST(f, mount_tmpfs, bad[i], 4096, 0755) < 0);
        assert_true(REQUEST(f, rename, "a1", bad[i]) < 0);
        assert_true(REQUEST(f, chown, bad[i], "root") < 0);
    }
    assert_int_equal(access("/tmp/x", F_OK), before);
    /* Changes the link itself, not its target. */
    REQUEST_OK(f, remove, "a1/link");
    assert_int_equal(access("/tmp", F_OK), 0);
    REQUEST_OK(f, write, "a1/up2", "x", 1, 0644, "");
}

/* The folders have a name like those to which the launcher moves deep folders. */
static void deep_trees_are_removed(void **state)
{
    struct fixture *f = *state;
    char path[256];
    int fd, up;

    REQUEST_OK(f, mkdir, "deep", 0755, "");
    snprintf(path, sizeof path, "%s/deep", f->alloc);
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
    REQUEST_OK(f, remove, "deep");
    assert_int_equal(alloc_file_mode(f, "deep"), 0);
}

static void as_root_owners_are_changed(void **state)
{
    struct fixture *f = *state;
    char path[256];
    struct stat st;

    REQUEST_OK(f, mkdir, "a1/web", 0700, "65534:65534");
    REQUEST_OK(f, write, "a1/web/file", "x", 1, 0600, "nobody");
    REQUEST_OK(f, write, "a1/web/sub/file", "x", 1, 0600, "12:34");
    snprintf(path, sizeof path, "%s/a1/web/sub/file", f->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_uid, 12);
    assert_int_equal(st.st_gid, 34);
    snprintf(path, sizeof path, "%s/a1/web/passwd", f->alloc);
    assert_return_code(symlink("/etc/passwd", path), errno);
    REQUEST_OK(f, chown, "a1/web", "nobody");
    snprintf(path, sizeof path, "%s/a1/web/sub/file", f->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_uid, 65534);
    assert_return_code(stat("/etc/passwd", &st), errno);
    assert_int_equal(st.st_uid, 0);
    assert_int_equal(REQUEST(f, chown, "a1/web", "who-is-that"), -ENOENT);
    assert_string_equal(f->error, "unknown user who-is-that");
    /* a user name, not an ID */
    assert_int_equal(REQUEST(f, chown, "a1/web", "64321"), -ENOENT);
    REQUEST_OK(f, chown, "a1/web", "64321:64321");
}

/* Creates n nested folders below a path. Returns a descriptor of the innermost one. */
static int folder_nest(struct fixture *f, const char *path, int n)
{
    char full[256];
    int fd;

    snprintf(full, sizeof full, "%s/%s", f->alloc, path);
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
    struct fixture *f = *state;
    struct stat st;
    int fd;

    REQUEST_OK(f, mkdir, "deep", 0755, "");
    fd = folder_nest(f, "deep", 300);
    REQUEST_OK(f, chown, "deep", "nobody");
    assert_return_code(fstat(fd, &st), errno);
    assert_int_equal(st.st_uid, 65534);
    close(fd);
    REQUEST_OK(f, mkdir, "deeper", 0755, "");
    close(folder_nest(f, "deeper", 1100));
    assert_int_equal(REQUEST(f, chown, "deeper", "nobody"), -ELOOP);
    assert_non_null(strstr(f->error, "nested more than 1000 levels"));
}

static void as_root_mounts_are_removed_without_their_files(void **state)
{
    struct fixture *f = *state;
    char path[256], at[256];
    struct stat st;

    REQUEST_OK(f, mount_tmpfs, "a1/secrets", 1 << 20, 0777);
    REQUEST_OK(f, write, "a1/secrets/token", "t", 1, 0600, "");
    REQUEST_OK(f, mount_tmpfs, "a1/secrets", 1 << 20, 0777);
    assert_string_equal(alloc_file_text(f, "a1/secrets/token"), "t");
    /* A file system that someone has mounted there is unmounted, and its files are kept.
     */
    REQUEST_OK(f, mkdir, "vol", 0755, "");
    REQUEST_OK(f, write, "vol/seed", "seed", 4, 0644, "");
    REQUEST_OK(f, mkdir, "a1/data", 0755, "");
    snprintf(path, sizeof path, "%s/vol", f->alloc);
    snprintf(at, sizeof at, "%s/a1/data", f->alloc);
    assert_return_code(mount(path, at, NULL, MS_BIND, NULL), errno);
    assert_string_equal(alloc_file_text(f, "a1/data/seed"), "seed");
    REQUEST_OK(f, remove, "a1");
    assert_string_equal(alloc_file_text(f, "vol/seed"), "seed");
    snprintf(path, sizeof path, "%s/a1", f->alloc);
    assert_int_equal(stat(path, &st), -1);
}

/* A bind mount of the same file system has the same device number as its parent. */
static void as_root_bind_mounts_are_not_entered(void **state)
{
    static const char large[1 << 16] = "seed";
    struct fixture *f = *state;
    char volume[256], target[256], file[256];
    struct stat status;

    REQUEST_OK(f, write, "vol/seed", large, sizeof large, 0644, "");
    REQUEST_OK(f, mkdir, "a1/data", 0755, "");
    snprintf(volume, sizeof volume, "%s/vol", f->alloc);
    snprintf(target, sizeof target, "%s/a1/data", f->alloc);
    snprintf(file, sizeof file, "%s/vol/seed", f->alloc);
    assert_return_code(mount(volume, target, NULL, MS_BIND, NULL), errno);
    REQUEST_OK(f, chown, "a1", "nobody");
    assert_return_code(stat(file, &status), errno);
    assert_int_equal(status.st_uid, 0);
    REQUEST_OK(f, measure, "a1");
    assert_string_equal(f->data_got, "0");
}

static void programs_run_isolated(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sh", "-c", "cat; pwd | sed 's,.*/,,'; echo $X; exit 3",
                           NULL };
    const char *slow[] = { "/bin/sh", "-c", "sleep 1000", NULL };
    const char *none[] = { "/no/such/program", NULL };
    const char *env[] = { "X=y", "PATH=/bin:/usr/bin", NULL };
    struct launcher_run r = { .argv = argv,
                              .env = env,
                              .cwd = "a1",
                              .input = "in\n",
                              .input_n = 3,
                              .network = true };

    REQUEST_OK(f, mkdir, "a1", 0755, "");
    REQUEST_OK(f, run, &r);
    assert_int_equal(f->status, 3);
    assert_string_equal(f->data_got, "in\na1\ny\n");
    r.argv = none;
    REQUEST_OK(f, run, &r);
    assert_int_equal(f->status, 126);
    assert_string_equal(f->data_got, "/no/such/program: No such file or directory");
    r.argv = slow;
    r.timeout_ns = 50 * NM_MILLISECOND;
    assert_int_equal(REQUEST(f, run, &r), -ETIMEDOUT);
    assert_int_equal(f->status, 128 + SIGKILL);
    r.cwd = "../";
    r.timeout_ns = 0;
    REQUEST_OK(f, run, &r);
    assert_int_equal(f->status, 126);
}

static void as_root_programs_run_without_a_network(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sh", "-c", "tail -n +3 /proc/net/dev | wc -l", NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run r = { .argv = argv, .env = env };

    REQUEST_OK(f, run, &r);
    assert_string_equal(f->data_got, "1\n");
}

static void workers_end_with_the_launcher(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sh", "-c", "echo $X >&3; exec sleep 1000", NULL };
    const char *env[] = { "X=y", "PATH=/bin:/usr/bin", NULL };
    struct pollfd p = { .events = POLLIN };
    int ends[2];
    char text[8] = "";

    assert_return_code(pipe(ends), errno);
    REQUEST_OK(f, start_worker, argv, env, &ends[1], 1);
    close(ends[1]);
    assert_int_equal(read(ends[0], text, sizeof text - 1), 2);
    assert_string_equal(text, "y\n");
    assert_true(f->pid > 0 && f->fd >= 0);
    p.fd = f->fd;
    assert_int_equal(poll(&p, 1, 0), 0);
    launcher_kill(f->l, getpid(), SIGKILL); /* not started by the launcher */
    launcher_kill(f->l, f->pid, SIGTERM);
    assert_int_equal(poll(&p, 1, WAIT_MS), 1);
    close(p.fd);
    close(ends[0]);

    assert_return_code(pipe(ends), errno);
    REQUEST_OK(f, start_worker, argv, env, &ends[1], 1);
    close(ends[1]);
    p.fd = f->fd;
    launcher_free(f->l);
    assert_int_equal(poll(&p, 1, WAIT_MS), 1);
    close(p.fd);
    close(ends[0]);
    launcher_start(f);
    argv[0] = "/no/such/program";
    assert_int_equal(REQUEST(f, start_worker, argv, env, NULL, 0), -ENOENT);
}

/* The data directory can belong to another user, for example after the service of a
 * package was changed to run as root. */
static void as_root_workers_have_the_user_of_the_agent(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sh", "-c", "id -u", NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run r = { .argv = argv, .env = env, .network = true };
    char user[24];

    launcher_free(f->l);
    assert_return_code(chown(f->data, 65534, 65534), errno);
    launcher_start(f);
    REQUEST_OK(f, run, &r);
    snprintf(user, sizeof user, "%u\n", geteuid());
    assert_string_equal(f->data_got, user);
}

/* Returns the pid of the launcher, which is the parent of the programs that it runs. */
static pid_t launcher_pid(struct fixture *f)
{
    const char *argv[] = { "/bin/sh", "-c", "echo $PPID", NULL };
    const char *env[] = { NULL };
    struct launcher_run r = { .argv = argv, .env = env, .network = true };

    REQUEST_OK(f, run, &r);
    return (pid_t)strtol(f->data_got, NULL, 10);
}

/* The next launcher carries out the pending requests of the previous one, except a
 * request that ends every launcher. */
static void next_launcher_continues_requests(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sh", "-c", "echo x >> a1/tries; kill -9 $PPID; sleep 1",
                           NULL };
    const char *env[] = { "PATH=/bin:/usr/bin", NULL };
    struct launcher_run r = { .argv = argv, .env = env, .cwd = ".", .network = true };

    REQUEST_OK(f, mkdir, "a1", 0777, "");
    assert_int_equal(kill(launcher_pid(f), SIGKILL), 0);
    REQUEST_OK(f, mkdir, "a2", 0755, "");
    assert_int_equal(alloc_file_mode(f, "a2"), S_IFDIR | 0755);
    assert_int_equal(REQUEST(f, run, &r), -EPIPE);
    assert_string_equal(f->error, "the launcher has exited");
    assert_string_equal(alloc_file_text(f, "a1/tries"), "x\nx\nx\nx\nx\n");
    REQUEST_OK(f, mkdir, "a3", 0755, "");
}

struct tally {
    unsigned good, bad;
};

static void count_answer(const struct launcher_answer *a, void *arg)
{
    struct tally *t = arg;

    *(a->code ? &t->bad : &t->good) += 1;
}

/* The agent does not block if the launcher does not read. Its requests are carried out in
 * order later. */
static void full_socket_does_not_block(void **state)
{
    struct fixture *f = *state;
    _cleanup_free_ char *big = nm_alloc(1 << 20);
    pid_t pid = launcher_pid(f);
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct tally t = { 0 };
    char name[32], path[256];
    int fd;

    memset(big, 'x', 1 << 20);
    assert_int_equal(kill(pid, SIGSTOP), 0);
    for (int i = 0; i < 40; i++) {
        snprintf(name, sizeof name, "a1/f%d", i % 4);
        big[0] = (char)('a' + i % 26);
        launcher_write(f->l, name, big, 1 << 20, 0644, "", count_answer, &t);
    }
    launcher_pump(f->l);
    assert_int_equal(t.good + t.bad, 0);
    assert_int_equal(kill(pid, SIGCONT), 0);
    while (t.good + t.bad < 40) {
        struct pollfd p = { .fd = launcher_fd(f->l), .events = POLLIN };

        assert_true(nm_mono_ns() < end);
        assert_true(poll(&p, 1, WAIT_MS) >= 0);
        launcher_pump(f->l);
    }
    assert_int_equal(t.bad, 0);
    snprintf(path, sizeof path, "%s/a1/f3", f->alloc);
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
    struct fixture *f = *state;
    char path[128];
    pthread_t thread;
    int fd;

    launcher_free(f->l);
    snprintf(path, sizeof path, "%s/launcher.lock", f->data);
    fd = open(path, O_RDWR | O_CLOEXEC);
    assert_true(fd >= 0);
    assert_return_code(flock(fd, LOCK_EX | LOCK_NB),
                       errno); /* that of the fixture is gone */
    launcher_start(f);
    assert_false(launcher_is_ready(f->l));
    assert_int_equal(pthread_create(&thread, NULL, lock_release, &fd), 0);
    REQUEST_OK(f, mkdir, "a1", 0755, "");
    assert_int_equal(__atomic_load_n(&fd, __ATOMIC_SEQ_CST), -1);
    assert_true(launcher_is_ready(f->l));
    pthread_join(thread, NULL);
}

static void large_requests_fail_alone(void **state)
{
    struct fixture *f = *state;
    const char *argv[] = { "/bin/sleep", "1000", NULL }, *env[] = { NULL };
    _cleanup_free_ const char **rules =
        nm_alloc((LAUNCHER_STRINGS_MAX + 1) * sizeof *rules);
    _cleanup_free_ char *bytes = nm_alloc(LAUNCHER_FRAME_MAX);
    struct launcher_network network = { .name = "nomad-test-large", .redirects = rules };
    struct pollfd worker = { .events = POLLIN };

    REQUEST_OK(f, start_worker, argv, env, NULL, 0);
    worker.fd = f->fd;
    for (size_t i = 0; i < LAUNCHER_STRINGS_MAX; i++)
        rules[i] = "redirect skip-in 80";
    launcher_create_netns(f->l, &network, on_answer, f);
    assert_false(f->answered);
    assert_int_equal(answer_wait(f), -E2BIG);
    assert_int_equal(REQUEST(f, write, "large", bytes, LAUNCHER_FRAME_MAX, 0644, NULL),
                     -E2BIG);
    rules[4096] = NULL; /* the frame is valid, but the record is too long */
    assert_int_equal(REQUEST(f, create_netns, &network), -E2BIG);
    assert_non_null(strstr(f->error, "need more than 65535 bytes"));
    assert_int_equal(poll(&worker, 1, 0), 0);
    close(worker.fd);
}

static void missing_folders_are_reported(void **state)
{
    struct fixture *f = *state;
    struct launcher_options o = { .program = NM_BUILD_DIR "/bin/nomad-launcher",
                                  .executor = NM_BUILD_DIR "/bin/nomad-executor",
                                  .data_dir = "/no/such/data",
                                  .alloc_dir = f->alloc };
    struct nm_error e = { 0 };
    struct launcher *l;

    assert_int_equal(launcher_new(&o, &l, &e), -ENOENT);
    assert_string_equal(e.what,
                        "cannot open the data directory '/no/such/data': No such file "
                        "or directory");
    o.program = "/no/such/launcher";
    assert_int_equal(launcher_new(&o, &l, &e), -ENOENT);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
#define FIXTURE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
        FIXTURE_TEST(files_are_written_and_moved),
        FIXTURE_TEST(mount_points_keep_their_source),
        FIXTURE_TEST(folders_are_merged),
        FIXTURE_TEST(one_request_creates_all_folders),
        FIXTURE_TEST(paths_outside_are_rejected),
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

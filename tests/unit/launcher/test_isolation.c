/* SPDX-License-Identifier: Apache-2.0 */
/* The isolation that the exec driver uses: root file system, namespaces, users, limits.
 */
#include <arpa/inet.h>
#include <net/if.h>
#include <sched.h>
#include <sys/ipc.h>
#include <sys/mount.h>
#include <sys/msg.h>
#include <sys/socket.h>

#include "fixture.h"

static bool can_isolate(void)
{
    pid_t pid = fork();
    int status;

    if (pid == 0)
        _exit(geteuid() != 0 || unshare(CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET) < 0);
    waitpid(pid, &status, 0);
    return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

#define NEED_ROOT                                                                        \
    do {                                                                                 \
        if (!can_isolate()) {                                                            \
            print_message("not root here, or no namespaces: skipped\n");                 \
            skip();                                                                      \
        }                                                                                \
    } while (0)

/* Skips the case if the launcher cannot create bridges on this machine. */
static void bridge_require(struct fixture *fixture)
{
    const char *reason = launcher_bridge_error(fixture->launcher);

    if (reason) {
        print_message("%s\n", reason);
        skip();
    }
}

static const char *const map_from[] = {
    "/bin", "/etc", "/lib", "/lib64", "/sbin", "/usr"
};

struct case_ {
    struct exec_spec s;
    char root[200],
        /* do not use the control groups of programs that run at the same time */
        group[64];
    const char *args[2];
};

/* A task whose folder "a1/web" becomes the root of a shell script. */
static struct exec_spec *isolated_spec(struct fixture *fixture, struct case_ *case_,
                                       const char *script)
{
    static const char *env[] = { "PATH=/usr/local/bin:/usr/bin:/bin" };
    static const char *caps[] = { "chown", "dac_override", "mknod", "net_bind_service" };

    REQUEST_OK(fixture, mkdir, "a1", 0755, "");
    REQUEST_OK(fixture, mkdir, "a1/logs", 0777, "");
    REQUEST_OK(fixture, mkdir, "a1/web", 0777, "");
    REQUEST_OK(fixture, mkdir, "a1/web/local", 0777, "");
    REQUEST_OK(fixture, mkdir, "a1/web/tmp", 01777, "");
    snprintf(case_->root, sizeof case_->root, "%s/a1/web", fixture->alloc);
    snprintf(case_->group, sizeof case_->group, "0b1e6a4c-%d.web", (int)getpid());
    case_->args[0] = "-c";
    case_->args[1] = script;
    case_->s = (struct exec_spec){
        .command = "/bin/sh",
        .args = { 2, case_->args },
        .env = { 1, env },
        .user = "nobody",
        .flags = NOMAD_NS_MOUNT | NOMAD_NS_PID | NOMAD_NS_IPC | NOMAD_NO_NEW_PRIVS |
                 NOMAD_SECCOMP | NOMAD_DEV | NOMAD_CGROUP,
        .root = case_->root,
        .chroot = { 6, (const char **)map_from, (const char **)map_from },
        .capabilities = { 4, caps },
        .log_dir = "a1/logs",
        .log_name = "web",
        .cgroup_name = case_->group,
        .memory_bytes = 64 << 20,
        .cpu_shares = 100,
    };
    return &case_->s;
}

static const char *task_run(struct fixture *fixture, struct exec_spec *spec, int64_t code)
{
    struct control_exit exit;

    task_must_start(fixture, spec);
    exit = task_wait_exit(fixture);
    if (exit.code != code || exit.signal)
        fail_msg("exit %d signal %d, stderr: %s", (int)exit.code, (int)exit.signal,
                 alloc_file_text(fixture, "a1/logs/web.stderr.0"));
    task_forget(fixture);
    return alloc_file_text(fixture, "a1/logs/web.stdout.0");
}

static void root_is_the_task_folder(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;

    NEED_ROOT;
    assert_string_equal(
        task_run(fixture,
                 isolated_spec(fixture, &case_,
                               "pwd; ls /; echo x > /local/made; cat /proc/1/comm"),
                 0),
        "/\nbin\ndev\netc\nlib\nlib64\nlocal\nproc\nsbin\nsys\ntmp\nusr\nsh\n");
    assert_string_equal(alloc_file_text(fixture, "a1/web/local/made"), "x\n");
}

static void root_link_create(const struct case_ *case_, const char *path,
                             const char *target)
{
    _cleanup_free_ char *full = nm_asprintf("%s/%s", case_->root, path);

    assert_return_code(symlink(target, full), errno);
}

/* Another task replaces the file of a template, or resolv.conf, by a link. */
static void sources_of_mounts_follow_no_links(void **state)
{
    struct fixture *fixture = *state;
    struct nomad_mount mount = { .task_path = "/setting", .propagation = "private" };
    void *mounts[] = { &mount };
    struct exec_spec *spec;
    char source[256];
    struct case_ case_;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "cat /setting");
    snprintf(source, sizeof source, "%s/app/passwd", case_.root);
    mount.host_path = source;
    spec->own_dir = "a1";
    spec->mounts = (nomad_blocks){ 1, mounts };
    root_link_create(&case_, "app", "/etc");
    assert_int_equal(task_start(fixture, spec), -ELOOP);
}

/* The job replaces /secrets by a link. The command is the same path, with and without a
 * tail that makes it too long. */
static void programs_behind_links_keep_their_mode(void **state)
{
    struct fixture *fixture = *state;
    char path[256], command[PATH_MAX + 2];
    struct exec_spec *spec;
    struct case_ case_;
    struct stat st;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "");
    REQUEST_OK(fixture, write, "a1/web/local/file", "#!/bin/sh\n", 10, 0644, "");
    root_link_create(&case_, "secrets", "/proc/self/root/local");
    memset(command, '/', sizeof command);
    memcpy(command, "/secrets", 8);
    strcpy(command + PATH_MAX - 5, "fileXX");
    spec->command = command;
    assert_int_equal(task_start(fixture, spec), -ENAMETOOLONG);
    snprintf(path, sizeof path, "%s/a1/web/secrets", fixture->alloc);
    assert_return_code(unlink(path), errno);
    root_link_create(&case_, "secrets", "/local");
    spec->command = "/secrets/file";
    assert_int_equal(task_start(fixture, spec), -EACCES);
    snprintf(path, sizeof path, "%s/a1/web/local/file", fixture->alloc);
    assert_return_code(stat(path, &st), errno);
    assert_int_equal(st.st_mode & 0111, 0);
}

static void program_in_volume_keeps_its_mode(void **state)
{
    struct fixture *fixture = *state;
    _cleanup_free_ char *folder = nm_asprintf("%s/volume", fixture->alloc);
    struct nomad_mount volume = { .size = sizeof volume,
                                  .host_path = folder,
                                  .task_path = "/alloc" };
    void *mounts[] = { &volume };
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "");
    REQUEST_OK(fixture, mkdir, "volume", 0755, "");
    REQUEST_OK(fixture, write, "volume/file", "#!/bin/sh\n", 10, 0644, "");
    spec->mounts = (nomad_blocks){ 1, mounts };
    spec->command = "/alloc/file";
    assert_int_equal(task_start(fixture, spec), -EACCES);
}

/* The path "proc" leads through a folder that the mount of /sys covers afterward. */
static void links_cannot_unprotect_proc(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_,
                         "test -w /real/sys/kernel/hostname || ls -d /real/sys");
    spec->user = "root";
    REQUEST_OK(fixture, mkdir, "a1/web/real", 0755, "");
    REQUEST_OK(fixture, mkdir, "a1/web/covered", 0755, "");
    root_link_create(&case_, "covered/link", "/real");
    root_link_create(&case_, "proc", "covered/link");
    root_link_create(&case_, "sys", "covered");
    assert_string_equal(task_run(fixture, spec, 0), "/real/sys\n");
}

static void host_files_are_read_only(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;

    NEED_ROOT;
    assert_string_equal(
        task_run(fixture,
                 isolated_spec(fixture, &case_,
                               "for p in /etc/x /usr/x /sys/fs/cgroup/x "
                               "/proc/sys/kernel/hostname; do "
                               "(echo x > $p) 2>/dev/null && echo wrote $p; done; "
                               "mknod /tmp/disk b 8 0 2>/dev/null && echo node; "
                               "mkfifo /tmp/fifo && echo fifo; exit 0"),
                 0),
        "fifo\n");
}

/* Without the filter, INOTIFY_IOC_SETNEXTWD fails with ENOTTY for this descriptor. */
static void task_cannot_choose_numbers_of_watches(void **state)
{
    const char *script = "perl -e 'ioctl(STDOUT, 0x40044900, 1); print $! + 0'";
    struct fixture *fixture = *state;
    struct case_ case_;

    NEED_ROOT;
    assert_string_equal(task_run(fixture, isolated_spec(fixture, &case_, script), 0),
                        "1"); /* EPERM */
}

/* A task gets neither open descriptors nor message queues of the node: either would be a
 * way out. */
static void task_gets_no_descriptors_of_the_node(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    int queue;

    NEED_ROOT;
    queue = msgget(IPC_PRIVATE, IPC_CREAT | 0666);
    assert_true(queue >= 0);
    assert_string_equal(
        task_run(fixture,
                 isolated_spec(
                     fixture, &case_,
                     "for f in /proc/self/fd/*; do [ -e $f ] && echo ${f##*/}; done; "
                     "tail -n +2 /proc/sysvipc/msg"),
                 0),
        "0\n1\n2\n");
    assert_return_code(msgctl(queue, IPC_RMID, NULL), errno);
}

/* If there is a place to store the changes, a task that is not hardened may write to
 * folders of the host that its root shows. */
static void changed_host_files_stay_in_the_task(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = isolated_spec(
        fixture, &case_,
        "(echo x > /etc/of-task && echo y >> /etc/passwd && rm /etc/group) 2>/dev/null "
        "|| echo refused");
    spec->own_dir = "a1";
    spec->flags &= ~(int64_t)NOMAD_NO_NEW_PRIVS;
    if (*task_run(fixture, spec, 0)) {
        print_message("this file system does not support overlays\n");
        skip();
    }
    assert_int_equal(access("/etc/of-task", F_OK), -1);
    assert_int_equal(access("/etc/group", F_OK), 0);
    spec = isolated_spec(
        fixture, &case_,
        "cat /etc/of-task; tail -n1 /etc/passwd; ls /etc/group 2>/dev/null; ls "
        "-a / | grep root-");
    spec->own_dir = "a1";
    spec->flags &= ~(int64_t)NOMAD_NO_NEW_PRIVS;
    assert_string_equal(task_run(fixture, spec, 1), "x\ny\n");
}

/* The script prints the mounts that lack an option, except for those of devices. */
static void mounts_of_a_hardened_task_have_nosuid_and_nodev(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ test_case;

    NEED_ROOT;
    spec = isolated_spec(fixture, &test_case,
                         "while read -r id parent device root path options rest; do "
                         "case $options in *nosuid,nodev*) ;; "
                         "*) [ -c $path ] || [ $path = /dev/pts ] || echo $path;; "
                         "esac; done < /proc/self/mountinfo");
    spec->own_dir = "a1";
    spec->flags |= NOMAD_NO_NEW_PRIVS;
    /* Of the two mounts at /dev, the covered one holds the device nodes. */
    assert_string_equal(task_run(fixture, spec, 0), "/dev\n");
}

/* A task without capabilities that sees two more folders of the node, /first and /second.
 * Only root can enter /first/keys. */
static struct exec_spec *closed_folder_spec(struct fixture *fixture, struct case_ *case_,
                                            const char *script)
{
    static char first[256], second[256];
    static const char *from[] = { "/bin", "/lib", "/lib64", "/usr", first, second };
    static const char *to[] = { "/bin", "/lib", "/lib64", "/usr", "/first", "/second" };
    struct exec_spec *spec = isolated_spec(fixture, case_, script);

    snprintf(first, sizeof first, "%s/first", fixture->alloc);
    snprintf(second, sizeof second, "%s/second", fixture->alloc);
    REQUEST_OK(fixture, mkdir, "first", 0755, "");
    REQUEST_OK(fixture, mkdir, "first/keys", 0700, "");
    REQUEST_OK(fixture, mkdir, "first/keys/site", 0755, "");
    REQUEST_OK(fixture, write, "first/keys/site/key", "secret", 6, 0644, "");
    REQUEST_OK(fixture, mkdir, "second", 0755, "");
    REQUEST_OK(fixture, mkdir, "second/keys", 0755, "");
    spec->chroot = (nomad_map){ NM_COUNT(from), from, to };
    spec->capabilities.n = 0;
    spec->own_dir = "a1";
    spec->flags |= EXEC_OWN_FILES_ON_TOP;
    return spec;
}

/* The job's link places /first where the executor then copies the modes of /second. */
static void links_open_no_closed_folder(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = closed_folder_spec(fixture, &case_, "cat /first/keys/site/key");
    REQUEST_OK(fixture, mkdir, "a1/web/second", 0755, "");
    REQUEST_OK(fixture, mkdir, "a1/web/second/keys", 0755, "");
    REQUEST_OK(fixture, write, "a1/web/second/keys/own", "x", 1, 0644, "");
    root_link_create(&case_, "first", "second");
    assert_int_equal(task_start(fixture, spec), -EXDEV);
}

static void working_directory_opens_no_closed_folder(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = closed_folder_spec(fixture, &case_, "cat key");
    spec->cwd = "/first/keys/site";
    assert_int_equal(task_start(fixture, spec), -EACCES);
}

/* A folder among the stored changes of an overlay would override a closed mode. */
static void prepared_overlay_opens_no_closed_folder(void **state)
{
    struct fixture *fixture = *state;
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec =
        closed_folder_spec(fixture, &case_, "ls /first; cat /first/keys/site/key; true");
    REQUEST_OK(fixture, mkdir, "a1/.root-web/4/upper/keys", 0755, "");
    assert_string_equal(task_run(fixture, spec, 0), "keys\n");
}

/* The API reads files in the allocation's folder with the rights of the agent. In an
 * overlay, a chown() that changes nothing would copy the file. A closed file with an
 * entry of its own in the map is omitted. */
static void closed_files_are_not_copied(void **state)
{
    struct fixture *fixture = *state;
    char key[256], search[512];
    struct exec_spec *spec;
    struct case_ case_;

    NEED_ROOT;
    spec = closed_folder_spec(
        fixture, &case_,
        "chown '' /first/key; stat -c %s /first/key && test ! -e /second");
    REQUEST_OK(fixture, write, "first/key", "closed-text", 11, 0600, "");
    snprintf(key, sizeof key, "%s/first/key", fixture->alloc);
    const char *from[] = { "/bin", "/lib", "/lib64", "/usr", spec->chroot.k[4], key };

    spec->chroot.k = from;
    assert_string_equal(task_run(fixture, spec, 0), "11\n");
    snprintf(search, sizeof search, "! grep -r closed-text %s/a1", fixture->alloc);
    assert_int_equal(system(search), 0);
}

static void user_and_capabilities_are_set(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    const char *out;

    NEED_ROOT;
    out = task_run(
        fixture,
        isolated_spec(fixture, &case_,
                      "id -u; grep -E '^(Cap|NoNew|Seccomp:)' /proc/self/status"),
        0);
    /* chown 0, dac_override 1, net_bind_service 10, mknod 27 */
    assert_string_equal(out,
                        "65534\nCapInh:\t0000000008000403\nCapPrm:\t0000000008000403\n"
                        "CapEff:\t0000000008000403\nCapBnd:\t0000000008000403\n"
                        "CapAmb:\t0000000008000403\nNoNewPrivs:\t1\nSeccomp:\t2\n");
}

/* As in Nomad, the task's group is that of root, if this gives it no additional access.
 */
static void group_is_root_if_this_gives_no_access(void **state)
{
    static const char *caps[] = { "chown", "CAP_SETGID" };
    static const char *const users[] = { "nobody", "nobody:1" };
    struct fixture *fixture = *state;
    const char *all = "";
    struct case_ case_;

    NEED_ROOT;
    for (size_t i = 0; i < NM_COUNT(users); i++)
        for (uint32_t n = 1; n <= 2; n++) {
            struct exec_spec *spec = isolated_spec(fixture, &case_, "id -g");

            spec->user = users[i];
            spec->capabilities = (nomad_strings){ n, caps };
            all = task_run(fixture, spec, 0);
        }
    assert_string_equal(all, "65534\n0\n1\n1\n");
}

static void dev_contains_only_harmless_devices(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;

    NEED_ROOT;
    assert_string_equal(
        task_run(
            fixture,
            isolated_spec(fixture, &case_,
                          "ls /dev; echo x > /dev/null; echo x > /dev/shm/x && cat "
                          "/dev/shm/x; head -c 3 /dev/zero | wc -c; test -c /dev/full && "
                          "cat /proc/kcore | wc -c"),
            0),
        "fd\nfull\nmqueue\nnull\nptmx\npts\nrandom\nshm\nstderr\nstdin\nstdout\ntty\nuran"
        "dom\n"
        "zero\nx\n3\n0\n");
}

/* A syslog daemon creates its socket in /dev. A device node that the task creates there
 * does not work, and the existing nodes remain. */
static void task_can_create_files_in_dev(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    struct exec_spec *spec;

    NEED_ROOT;
    spec = isolated_spec(
        fixture, &case_,
        "mkfifo /dev/x && ln -sfn /run/log /dev/log && touch /dev/y && echo made; "
        "mknod /dev/disk c 1 5 2>/dev/null; head -c 1 /dev/disk 2>/dev/null; "
        "rm -f /dev/null 2>/dev/null; test -c /dev/null && echo there");
    spec->flags &= ~(uint32_t)NOMAD_SECCOMP;
    spec->user = "root";
    assert_string_equal(task_run(fixture, spec, 0), "made\nthere\n");
}

static void kvm_needs_its_flag(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    struct exec_spec *spec;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "stat -c '%t %T %a' /dev/kvm || echo absent");
    assert_string_equal(task_run(fixture, spec, 0), "absent\n");
    spec->flags |= NOMAD_DEV_KVM;
    assert_string_equal(task_run(fixture, spec, 0), "absent\na e8 666\n");
}

static void working_directory_is_created(void **state)
{
    static const char *const folders[] = { "/local/data", "/nope/below", "/tmp" };
    struct fixture *fixture = *state;
    const char *all = "";
    struct case_ case_;

    NEED_ROOT;
    for (size_t i = 0; i < NM_COUNT(folders); i++) {
        struct exec_spec *spec = isolated_spec(fixture, &case_, "pwd; stat -c '%u %a' .");

        spec->cwd = folders[i];
        all = task_run(fixture, spec, 0);
    }
    assert_string_equal(all, "/local/data\n0 755\n/nope/below\n0 755\n/tmp\n0 1777\n");
}

/* Java, Go and .NET choose the sizes of their heaps and thread pools by these limits. */
static void task_sees_its_limits(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;

    NEED_ROOT;
    assert_string_equal(
        task_run(fixture,
                 isolated_spec(
                     fixture, &case_,
                     "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes "
                     "2>/dev/null; cut -d: -f3 /proc/self/cgroup | sort -u; "
                     "test -e nomad || test -e nomad.slice || echo alone"),
                 0),
        "67108864\n/\nalone\n");
}

static void mount_points_are_created(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    char from[200], ro[200];
    struct nomad_mount one = { .size = sizeof one,
                               .host_path = from,
                               .task_path = "/etc/my/app",
                               .propagation = "" };
    struct nomad_mount two = { .size = sizeof two,
                               .host_path = ro,
                               .task_path = "/data/ro",
                               .readonly = true,
                               .propagation = "" };
    struct exec_spec *spec;

    NEED_ROOT;
    REQUEST_OK(fixture, mkdir, "a1/vol", 0777, "");
    REQUEST_OK(fixture, write, "a1/vol/seed", "seed\n", 5, 0644, "");
    snprintf(from, sizeof from, "%s/a1/vol", fixture->alloc);
    snprintf(ro, sizeof ro, "%s/a1/vol/seed", fixture->alloc);
    spec = isolated_spec(fixture, &case_,
                         "cat /etc/my/app/seed /data/ro; echo x > /etc/my/app/made; "
                         "(echo x > /data/ro) 2>/dev/null || echo read-only; "
                         "grep -c ^root: /etc/passwd; "
                         "(echo x > /etc/passwd) 2>/dev/null || echo read-only");
    spec->mounts = (nomad_blocks){ 2, (void *[]){ &one, &two } };
    assert_string_equal(task_run(fixture, spec, 0),
                        "seed\nseed\nread-only\n1\nread-only\n");
    assert_string_equal(alloc_file_text(fixture, "a1/vol/made"), "x\n");
}

/* A symbolic link that a task has created in its folder leads to a place inside the
 * folder. */
static void links_of_the_task_stay_inside(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    char path[256], outside[200], task_path[64], script[128];
    struct exec_spec *spec;
    struct nomad_mount mount = { .size = sizeof mount,
                                 .host_path = outside,
                                 .task_path = task_path,
                                 .propagation = "" };
    DIR *dir;
    int n = 0;

    NEED_ROOT;
    REQUEST_OK(fixture, mkdir, "outside", 0777, "");
    snprintf(outside, sizeof outside, "%s/outside", fixture->alloc);
    snprintf(task_path, sizeof task_path, "/way/nomad-link-test-%d", (int)getpid());
    snprintf(script, sizeof script, "echo x > %s/made; ls /", task_path);
    spec = isolated_spec(fixture, &case_, script);
    snprintf(path, sizeof path, "%s/way", case_.root);
    assert_return_code(symlink("../../../../../../../../../../tmp", path), errno);
    snprintf(path, sizeof path, "%s/proc", case_.root);
    assert_return_code(symlink("/etc", path), errno);
    spec->mounts = (nomad_blocks){ 1, (void *[]){ &mount } };
    task_run(fixture, spec, 0);
    assert_string_equal(alloc_file_text(fixture, "outside/made"), "x\n");
    dir = opendir(outside);
    while (readdir(dir))
        n++;
    closedir(dir);
    assert_int_equal(n, 3);
    snprintf(path, sizeof path, "/tmp%s", strrchr(task_path, '/'));
    assert_int_equal(access(path, F_OK), -1);
}

static void task_above_its_memory_limit_is_killed(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    struct exec_spec *spec;
    struct control_exit exit;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "x=0123456789; while :; do x=$x$x; done");
    spec->memory_bytes = 16 << 20;
    if (task_start(fixture, spec) == -ENOTSUP) {
        print_message("no memory control group here: skipped (%s)\n", fixture->error);
        skip();
    }
    task_attach(fixture);
    exit = task_wait_exit(fixture);
    if (exit.signal != SIGKILL)
        fail_msg("exit %d, stderr: %s", (int)exit.code,
                 alloc_file_text(fixture, "a1/logs/web.stderr.0"));
    assert_true(exit.oom);
    task_forget(fixture);
}

/* A process that is in only one hierarchy is not found there and keeps its group. */
static void group_is_removed_when_it_is_empty(void **state)
{
    struct fixture *fixture = *state;
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    struct case_ case_;
    char group[200], procs[220], text[24];
    bool is_version_1 = access("/sys/fs/cgroup/cpuacct", F_OK) == 0;
    pid_t other;

    NEED_ROOT;
    task_must_start(fixture, isolated_spec(fixture, &case_, "exec sleep 600"));
    if (is_version_1)
        snprintf(group, sizeof group, "/sys/fs/cgroup/cpuacct/nomad/%s", case_.group);
    else
        snprintf(group, sizeof group, "/sys/fs/cgroup/nomad.slice/share.slice/%s.scope",
                 case_.group);
    snprintf(procs, sizeof procs, "%s/cgroup.procs", group);
    other = fork();
    if (other == 0)
        for (;;)
            pause();
    snprintf(text, sizeof text, "%d", (int)other);
    assert_int_equal(file_write(AT_FDCWD, procs, text), 0);
    control_stop(fixture->control, 0, 0);
    task_wait_exit(fixture);
    if (is_version_1) { /* with version 2, the end of the task kills the other process */
        assert_int_equal(access(group, F_OK), 0);
        kill(other, SIGKILL);
    }
    waitpid(other, NULL, 0);
    while (access(group, F_OK) == 0) {
        assert_true(nm_mono_ns() < end);
        (void)poll(NULL, 0, 10);
    }
    task_forget(fixture);
}

static void task_has_its_own_network(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    struct exec_spec *spec;
    char name[64], path[128];

    NEED_ROOT;
    spec = isolated_spec(
        fixture, &case_,
        "tail -n +3 /proc/net/dev | cut -d: -f1; cat /sys/class/net/lo/flags");
    spec->flags |= NOMAD_NS_NET;
    assert_string_equal(task_run(fixture, spec, 0), "    lo\n0x9\n");

    snprintf(name, sizeof name, "nomad-test-%d", (int)getpid());
    snprintf(path, sizeof path, "/var/run/netns/%s", name);
    REQUEST_OK(fixture, create_netns, &(struct launcher_network){ .name = name });
    REQUEST_OK(fixture, create_netns, &(struct launcher_network){ .name = name });
    spec->netns = path;
    spec->log_name = "two";
    task_must_start(fixture, spec);
    assert_int_equal(task_wait_exit(fixture).code, 0);
    task_forget(fixture);
    assert_string_equal(alloc_file_text(fixture, "a1/logs/two.stdout.0"),
                        "    lo\n0x9\n");
    REQUEST_OK(fixture, remove_netns, name);
    assert_int_equal(access(path, F_OK), -1);
}

/* All addresses of a small network are in use. An address is free again when its owner is
 * gone. */
static void exhausted_addresses_are_reported(void **state)
{
    struct fixture *fixture = *state;
    char bridge[16], name[8][64], path[100];
    struct launcher_network network = { .bridge = bridge,
                                        .net = "10.250.250.0/29",
                                        .ports = (const char *[]){ NULL } };

    NEED_ROOT;
    bridge_require(fixture);
    snprintf(bridge, sizeof bridge, "nmf%d", (int)getpid() % 100000);
    for (int i = 0; i < 6; i++) {
        snprintf(name[i], sizeof name[i], "%d%d-nomad-full", i, (int)getpid());
        network.name = name[i];
        assert_int_equal(REQUEST(fixture, create_netns, &network),
                         i < 5 ? 0 : -EADDRNOTAVAIL);
    }
    snprintf(path, sizeof path, "/var/run/netns/%s", name[2]);
    assert_return_code(umount(path), errno);
    assert_return_code(unlink(path), errno);
    REQUEST_OK(fixture, create_netns, &network);
    assert_string_equal(fixture->data_got, "10.250.250.4 - made");
    for (int i = 0; i < 6; i++)
        REQUEST_OK(fixture, remove_netns, name[i]);
    assert_int_equal(if_nametoindex(bridge), 0);
}

/* Returns the text that a server at a port of 127.0.0.1 sends, or "" without a server. */
static void port_read(int port, char text[128])
{
    struct sockaddr_in to = { .sin_family = AF_INET,
                              .sin_port = htons((uint16_t)port),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int64_t end = nm_mono_ns() + WAIT_MS * NM_MILLISECOND;
    ssize_t n = 0;

    while (n <= 0 && nm_mono_ns() < end) { /* the server may not listen yet */
        int fd = socket(AF_INET, SOCK_STREAM, 0);

        n = connect(fd, (struct sockaddr *)&to, sizeof to) == 0 ? read(fd, text, 63) : 0;
        close(fd);
    }
    text[n > 0 ? n : 0] = 0;
}

/* Two groups listen on the same port. Each is reached through its own port of the node.
 * Nothing remains afterwards. */
static void ports_are_forwarded_to_groups(void **state)
{
    struct fixture *fixture = *state;
    char bridge[16], name[2][64], port[2][40], net[32], path[2][100], text[128],
        id[2][64];
    int base = 21000 + getpid() % 1000 * 2;
    struct stat lock;

    NEED_ROOT;
    bridge_require(fixture);
    snprintf(bridge, sizeof bridge, "nmt%d", (int)getpid() % 100000);
    snprintf(net, sizeof net, "10.251.%d.0/24", (int)getpid() % 256);
    for (int i = 0; i < 2; i++) {
        const char *ports[] = { port[i], NULL };
        struct launcher_network network = {
            .name = name[i], .bridge = bridge, .net = net, .ports = ports
        };
        struct exec_spec spec = shell_spec(i ? "exec busybox nc -ll -p 80 -e echo one"
                                             : "exec busybox nc -ll -p 80 -e echo zero");

        snprintf(name[i], sizeof name[i], "%d%d-nomad-test", i, (int)getpid());
        snprintf(port[i], sizeof port[i], "127.0.0.1 %d 80", base + i);
        snprintf(path[i], sizeof path[i], "/var/run/netns/%s", name[i]);
        REQUEST_OK(fixture, create_netns, &network);
        REQUEST_OK(fixture, create_netns, &network); /* it exists already */
        spec.netns = path[i];
        spec.log_name = name[i];
        task_must_start(fixture, &spec);
        port_read(base + i, text);
        assert_string_equal(text, i ? "one\n" : "zero\n");
        snprintf(id[i], sizeof id[i], "%s", fixture->id);
        control_close(nm_take(&fixture->control));
    }
    snprintf(text, sizeof text, "/var/run/nomad/%s/.last", bridge);
    assert_return_code(stat(text, &lock), errno);
    assert_int_equal(lock.st_mode & 077, 0); /* other users cannot hold the lock */
    for (int i = 0; i < 2; i++) {
        REQUEST_OK(fixture, clean, id[i]);
        REQUEST_OK(fixture, remove_netns, name[i]);
        REQUEST_OK(fixture, remove_netns, name[i]);
        assert_int_equal(access(path[i], F_OK), -1);
    }
    assert_int_equal(if_nametoindex(bridge), 0);
    snprintf(text, sizeof text, "/usr/sbin/iptables-save | grep -q %s", bridge);
    assert_int_not_equal(system(text), 0);
}

static void command_runs_inside_the_isolation(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    nomad_strings argv =
        STRINGS("sh", "-c",
                "id -u; cat /proc/1/comm; ls /local; "
                "grep CapEff /proc/self/status; cat /proc/self/oom_score_adj");
    struct exec_spec *spec;
    struct control_event ev;
    char text[512] = "";
    int out[2];

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_,
                         "echo > /local/here; while :; do sleep 0.05; done");
    spec->oom_score_adj = 17;
    spec->hostname = "inside";
    task_must_start(fixture, spec);
    while (access((snprintf(text, sizeof text, "%s/local/here", case_.root), text),
                  F_OK) < 0)
        ;
    assert_return_code(pipe(out), errno);
    assert_true(control_exec(fixture->control, &argv, NULL, NULL,
                             (int[]){ -1, out[1], out[1] }, false) > 0);
    close(out[1]);
    ev = task_wait_event(fixture, CONTROL_EXEC_STARTED);
    if (ev.code)
        fail_msg("%s", ev.error);
    ev = task_wait_event(fixture, CONTROL_EXEC_EXIT);
    assert_int_equal(ev.exit.code, 0);
    for (ssize_t size = 0, got = 1; got > 0; size += got) {
        got = read(out[0], text + size, sizeof text - 1 - (size_t)size);
        assert_return_code(got, errno);
        text[size + got] = 0;
    }
    assert_string_equal(text, "65534\nsh\nhere\nCapEff:\t0000000008000403\n17\n");
    close(out[0]);
    assert_true(control_stats(fixture->control) > 0);
    ev = task_wait_event(fixture, CONTROL_STATS);
    assert_true(ev.stats.measured & 1u << NOMAD_M_USAGE);
    assert_true(ev.stats.memory_usage > 0 && ev.stats.pids_n >= 1);
    control_stop(fixture->control, 0, 0);
    task_wait_exit(fixture);
    task_forget(fixture);
}

static void rlimits_are_set(void **state)
{
    struct fixture *fixture = *state;
    struct case_ case_;
    const char *k[] = { "nofile", "core" }, *v[] = { "100:200", "0" };
    struct exec_spec *spec;

    NEED_ROOT;
    spec = isolated_spec(fixture, &case_, "ulimit -Sn; ulimit -Hn; ulimit -c");
    spec->rlimits = (nomad_map){ 2, k, v };
    assert_string_equal(task_run(fixture, spec, 0), "100\n200\n0\n");
    k[0] = "nofiles";
    assert_int_equal(task_start(fixture, spec), -EINVAL);
    assert_string_equal(fixture->error, "unknown resource limit 'nofiles'");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define FIXTURE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
        FIXTURE_TEST(root_is_the_task_folder),
        FIXTURE_TEST(sources_of_mounts_follow_no_links),
        FIXTURE_TEST(programs_behind_links_keep_their_mode),
        FIXTURE_TEST(program_in_volume_keeps_its_mode),
        FIXTURE_TEST(links_cannot_unprotect_proc),
        FIXTURE_TEST(host_files_are_read_only),
        FIXTURE_TEST(task_cannot_choose_numbers_of_watches),
        FIXTURE_TEST(task_gets_no_descriptors_of_the_node),
        FIXTURE_TEST(changed_host_files_stay_in_the_task),
        FIXTURE_TEST(mounts_of_a_hardened_task_have_nosuid_and_nodev),
        FIXTURE_TEST(links_open_no_closed_folder),
        FIXTURE_TEST(working_directory_opens_no_closed_folder),
        FIXTURE_TEST(prepared_overlay_opens_no_closed_folder),
        FIXTURE_TEST(closed_files_are_not_copied),
        FIXTURE_TEST(user_and_capabilities_are_set),
        FIXTURE_TEST(group_is_root_if_this_gives_no_access),
        FIXTURE_TEST(dev_contains_only_harmless_devices),
        FIXTURE_TEST(task_can_create_files_in_dev),
        FIXTURE_TEST(kvm_needs_its_flag),
        FIXTURE_TEST(working_directory_is_created),
        FIXTURE_TEST(task_sees_its_limits),
        FIXTURE_TEST(mount_points_are_created),
        FIXTURE_TEST(links_of_the_task_stay_inside),
        FIXTURE_TEST(task_above_its_memory_limit_is_killed),
        FIXTURE_TEST(group_is_removed_when_it_is_empty),
        FIXTURE_TEST(task_has_its_own_network),
        FIXTURE_TEST(ports_are_forwarded_to_groups),
        FIXTURE_TEST(exhausted_addresses_are_reported),
        FIXTURE_TEST(command_runs_inside_the_isolation),
        FIXTURE_TEST(rlimits_are_set),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

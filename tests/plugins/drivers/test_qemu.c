/* SPDX-License-Identifier: Apache-2.0 */
/* Tests driver-qemu with a replacement of the emulator that prints its arguments.
 * tests/e2e/drivers/test_qemu_jobs.py boots a real guest. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

/* These structs must match those of plugins/driver-qemu/qemu.c. */
struct settings {
    nomad_strings image_paths, args_allowlist, emulators_allowlist;
    bool hardened;
    nomad_strings overcommit_namespaces;
};
struct config {
    const char *image_path, *drive_interface, *accelerator, *emulator, *machine_type;
    nomad_strings args;
    bool graceful_shutdown, guest_agent;
    nomad_map port_map;
};

static char dir[256];

static void write_file(const char *name, const void *data, size_t size, mode_t mode)
{
    char path[512];
    int fd;

    snprintf(path, sizeof path, "%s/%s", dir, name);
    fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, mode);
    assert_true(fd >= 0 && write(fd, data, size) == (ssize_t)size &&
                fchmod(fd, mode) == 0);
    close(fd);
}

static int emulator_set_up(void **state)
{
    static const char emulator[] = "#!/bin/sh\n[ \"$1\" = --version ] && echo 'QEMU "
                                   "emulator version 9.8.7 (x)' && exit\n"
                                   "for a; do printf '%s|' \"$a\"; done\n";
    char path[512];

    (void)state;
    snprintf(dir, sizeof dir, "/tmp/nomad-qemu-XXXXXX");
    assert_non_null(mkdtemp(dir));
    write_file("qemu-system-x86_64", emulator, sizeof emulator - 1, 0755);
    write_file("qemu-system-riscv64", emulator, sizeof emulator - 1, 0755);
    write_file("disk,1.img", "\0", 1, 0644);
    snprintf(path, sizeof path, "%s:/usr/bin:/bin", dir);
    return setenv("PATH", path, 1);
}

static int emulator_tear_down(void **state)
{
    char command[512];

    (void)state;
    snprintf(command, sizeof command, "rm -r '%s'", dir);
    return system(command);
}

static struct config config(const char *image)
{
    return (struct config){ .image_path = image,
                            .drive_interface = "ide",
                            .accelerator = "tcg",
                            .emulator = "qemu-system-x86_64",
                            .machine_type = "pc" };
}

static const char *const dirs[] = { dir };
static struct settings settings = { .image_paths = { 1, (const char **)dirs } };
static struct nomad_task_network network = {
    .size = sizeof network, .mode = "", .netns = "", .hostname = ""
};
static char event[512];     /* the last event */
static const char *file[2]; /* files that the artifacts of the task have created */

/* Returns the output of the task, or the reason why it did not start. The caller frees
 * it. */
static char *task_run(const struct config *c, int64_t mb, const struct nomad_port *port)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, c);
    struct nomad_resources resources = { .size = sizeof resources,
                                         .memory_bytes = mb << 20,
                                         .cpuset = "" };
    void *ports[] = { (void *)(uintptr_t)port };
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct nomad_network net = { .size = sizeof net };
    char *text;

    task->resources = &resources;
    task->network = &network;
    for (size_t i = 0; i < 2 && file[i]; i++) {
        char path[512];
        FILE *stream;

        snprintf(path, sizeof path, "%s/%s", task->task_dir, file[i]);
        stream = fopen(path, "w");
        assert_non_null(stream);
        fclose(stream);
    }
    if (port)
        task->ports = (nomad_blocks){ 1, ports };
    if (driver->start(task, &net) == 0) {
        assert_int_equal(nomad_mock_wait_exit(task, INT64_C(60000000000)), 0);
        text = strdup(nomad_mock_output(task, NOMAD_STDOUT));
    } else {
        text = strdup(nomad_mock_reason(mock));
    }
    snprintf(event, sizeof event, "%s", nomad_mock_event(task));
    nomad_mock_free(mock);
    return text;
}

static void check_contains(char *text, const char *part)
{
    if (!strstr(text, part))
        fail_msg("'%s' has no '%s'", text, part);
    free(text);
}

static char *image_path(const char *name)
{
    static char path[512];

    snprintf(path, sizeof path, "%s/%s", dir, name);
    return path;
}

static void emulator_gets_the_documented_arguments(void **state)
{
    static const char *k[] = { "web" }, *const v[] = { "80" },
                      *const args[] = { "-smp", "2" };
    const struct nomad_port port = {
        .size = sizeof port, .label = "web", .value = 20001, .host_ip = ""
    };
    struct config c = config(image_path("disk,1.img"));
    char wanted[1024];

    (void)state;
    c.guest_agent = c.graceful_shutdown = true;
    c.port_map = (nomad_map){ 1, k, (const char **)v };
    c.args = (nomad_strings){ 2, (const char **)args };
    snprintf(
        wanted, sizeof wanted,
        "-machine|type=pc,accel=tcg|-name|disk,,1.img|-m|200M|-drive|file=%s/"
        "disk,,1.img,if=ide,id=image0|"
        "-nographic|-monitor|unix:qm.sock,server=on,wait=off|"
        "-chardev|socket,path=qa.sock,server=on,wait=off,id=qga0|-device|virtio-serial|"
        "-device|virtserialport,chardev=qga0,name=org.qemu.guest_agent.0|"
        "-netdev|user,id=user.0,hostfwd=udp::20001-:80,hostfwd=tcp::20001-:80|"
        "-device|virtio-net,netdev=user.0|-smp|2|",
        dir);
    check_contains(task_run(&c, 200, &port), wanted);
    k[0] = "ssh";
    check_contains(task_run(&c, 200, &port), "Unknown port label \"ssh\"");
}

/* If a port of port_map does not exist, an event must report it, because the guest cannot
 * be reached. */
static void ports_are_forwarded_to_the_guest(void **state)
{
    static const char *k[] = { "web" }, *const v[] = { "80" };
    const struct nomad_port port = {
        .size = sizeof port, .label = "web", .value = 20001, .to = 8080, .host_ip = ""
    };
    struct config c = config(image_path("disk,1.img"));

    (void)state;
    c.port_map = (nomad_map){ 1, k, (const char **)v };
    check_contains(task_run(&c, 200, &port), "hostfwd=tcp::20001-:80");
    network.mode = "bridge";
    /* the node forwards port 20001 to 8080 in this namespace */
    network.netns = "/var/run/netns/x";
    check_contains(task_run(&c, 200, &port), "hostfwd=tcp::8080-:80");
    network.mode = network.netns = "";
    assert_string_equal(event, "");
    check_contains(task_run(&c, 200, NULL), "-nographic|");
    assert_non_null(
        strstr(event, "port_map has no effect, because the group has no port \"web\""));
}

static void invalid_config_is_rejected(void **state)
{
    static const char *const some[] = { "-smp" }, *const arm[] = { "aarch64" },
                             *const args[] = { "-smp", "2", "-drive", "x" };
    struct config c = config("");

    (void)state;
    check_contains(task_run(&c, 200, NULL), "image_path must be set");
    c = config("/etc/passwd");
    check_contains(
        task_run(&c, 200, NULL),
        "image_path is not in the allowed paths: these are the allocation's folder and "
        "image_paths of the agent's plugin \"qemu\"");
    c = config(image_path("disk,1.img"));
    c.drive_interface = c.accelerator = c.emulator = c.machine_type = "";
    check_contains(task_run(&c, 200, NULL), "type=pc,accel=tcg");
    check_contains(task_run(&c, 200, NULL), "if=ide");
    c = config(image_path("disk,1.img"));
    check_contains(task_run(&c, 127, NULL), "QEMU memory assignment out of bounds");
    c.drive_interface = "ide,readonly=on";
    check_contains(task_run(&c, 200, NULL), "Unsupported drive_interface");
    c = config(image_path("disk,1.img"));
    c.emulator = "vax";
    check_contains(task_run(&c, 200, NULL),
                   "failed to resolve path to \"qemu-system-vax\" executable");
    c.emulator = "riscv64";
    c.args = (nomad_strings){ 4, (const char **)args };
    check_contains(task_run(&c, 200, NULL), "-nographic|-smp|2|-drive|x|");
    settings.args_allowlist = (nomad_strings){ 1, (const char **)some };
    check_contains(task_run(&c, 200, NULL), "\"-drive\" is not in args_allowlist of");
    settings.emulators_allowlist = (nomad_strings){ 1, (const char **)arm };
    check_contains(task_run(&c, 200, NULL),
                   "'riscv64' is not an allowed emulator: it is not in "
                   "emulators_allowlist of the agent's plugin");
    settings.args_allowlist = settings.emulators_allowlist = (nomad_strings){ 0, NULL };
}

/* The job names another file than its artifact has. */
static void only_file_replaces_a_missing_image(void **state)
{
    struct config c = config("local/ubuntu.qcow2");
    char closed[] = "/tmp/nomad-closed-XXXXXX", secret[64], image[128];

    (void)state;
    check_contains(task_run(&c, 200, NULL),
                   "image_path 'local/ubuntu.qcow2': No such file or directory");
    file[0] = "local/server.img";
    check_contains(task_run(&c, 200, NULL), "/local/server.img,if=ide");
    assert_non_null(strstr(event, "'server.img' is used, the only file in this folder"));
    file[1] = "local/other.img";
    check_contains(task_run(&c, 200, NULL), "No such file or directory");
    file[0] = file[1] = NULL;
    /* The event reveals no name in a folder that the task cannot use. */
    assert_non_null(mkdtemp(closed));
    snprintf(secret, sizeof secret, "%s/secret", closed);
    close(creat(secret, 0600));
    snprintf(image, sizeof image, "../../../../../../../..%s/missing", closed);
    c = config(image);
    free(task_run(&c, 200, NULL));
    assert_true(unlink(secret) == 0 && rmdir(closed) == 0);
    assert_null(strstr(event, "secret"));
}

static const struct nomad_host *mock_host;

/* Replaces local/ by a link to `dir`, as another task of the job could. */
static void folder_replace_on_event(struct nomad_task *task, const char *text)
{
    int folder = open(task->task_dir, O_PATH);

    (void)text;
    task->host = mock_host;
    assert_int_equal(renameat(folder, "local", folder, "moved"), 0);
    assert_int_equal(symlinkat(dir, folder, "local"), 0);
    close(folder);
}

/* The event about the only file lies between the check of the path and its use. */
static void replaced_folder_opens_no_file_of_the_node(void **state)
{
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct settings no_paths = { 0 };
    struct config missing = config("local/missing");
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &no_paths);
    struct nomad_task *task = nomad_mock_task(mock, &missing);
    struct nomad_resources resources = { .size = sizeof resources,
                                         .memory_bytes = 200 << 20,
                                         .cpuset = "" };
    struct nomad_network address = { .size = sizeof address };
    struct nomad_host host = *task->host;
    struct nomad_driver_host functions = *host.driver;
    struct inotify_event opened;
    int watch = inotify_init1(IN_NONBLOCK), code;
    char path[512];

    (void)state;
    write_file("device", "", 1, 0600);
    assert_true(inotify_add_watch(watch, image_path("device"), IN_OPEN) >= 0);
    snprintf(path, sizeof path, "%s/local/device", task->task_dir);
    close(creat(path, 0600));
    functions.event = folder_replace_on_event;
    host.driver = &functions;
    mock_host = task->host;
    task->host = &host;
    task->resources = &resources;
    code = driver->start(task, &address);
    assert_int_equal(read(watch, &opened, sizeof opened), -1);
    assert_int_equal(code, -ELOOP);
    close(watch);
    nomad_mock_free(mock);
}

/* Writes a qcow2 image of version 3 that is based on another image. */
static void image_write_overlay(const char *name, const char *on, uint8_t incompatible)
{
    uint8_t head[512] = "QFI\xfb\0\0\0\3";

    head[14] = 1; /* the name of the base image is at offset 256 */
    head[19] = (uint8_t)strlen(on);
    head[79] = incompatible;
    memcpy(head + 256, on, strlen(on));
    write_file(name, head, sizeof head, 0644);
}

static void images_cannot_include_other_files(void **state)
{
    static const char text[] =
        "# Disk DescriptorFile\nversion=1\nRW 8 FLAT \"/etc/shadow\" 0\n";
    uint8_t vmdk[1024] = "KDMV";
    struct config c = config(image_path("top"));

    (void)state;
    image_write_overlay("top", "disk,1.img", 0);
    check_contains(task_run(&c, 200, NULL), "/top,if=ide");
    image_write_overlay("top", "/etc/passwd", 0);
    check_contains(task_run(&c, 200, NULL),
                   "has the base image '/etc/passwd', which is not in the allowed paths");
    image_write_overlay("top", "middle", 0);
    image_write_overlay("middle", "../../etc/passwd", 0);
    check_contains(task_run(&c, 200, NULL),
                   "'../../etc/passwd', which is not in the allowed paths");
    /* The error does not reveal the target of a link of the node. */
    image_write_overlay("middle", "/proc/self/exe", 0);
    check_contains(task_run(&c, 200, NULL),
                   "'/proc/self/exe', which is not in the allowed paths");
    image_write_overlay("middle", "top", 0);
    check_contains(task_run(&c, 200, NULL), "has too many base images");
    image_write_overlay("top", "nbd://example.test/x", 0);
    check_contains(task_run(&c, 200, NULL), "is not a file");
    image_write_overlay("top", "", 4);
    check_contains(task_run(&c, 200, NULL), "its data is in another file");
    write_file("top", text, sizeof text - 1, 0644);
    check_contains(task_run(&c, 200, NULL),
                   "it is a VMDK image that consists of several files");
    vmdk[12] = 8;
    vmdk[28] = vmdk[36] = 1;
    write_file("top", vmdk, sizeof vmdk, 0644);
    check_contains(task_run(&c, 200, NULL), "/top,if=ide");
    memcpy(vmdk + 600, "parentFileNameHint=\"/etc/shadow\"", 32);
    write_file("top", vmdk, sizeof vmdk, 0644);
    check_contains(task_run(&c, 200, NULL),
                   "VMDK images with a base image are not supported");
}

static void on_attribute(void *ref, const char *key, const char *value)
{
    snprintf((char *)ref + strlen(ref), 1024 - strlen(ref), "%s=%s ", key, value);
}

static void on_health(void *ref, int is, const char *description)
{
    snprintf((char *)ref + strlen(ref), 1024 - strlen(ref), "%d %s", is, description);
}

static void fingerprint_lists_the_emulators(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    char text[1024] = "";
    struct nomad_fingerprint fingerprint = {
        .size = sizeof fingerprint, .ref = text, .set = on_attribute, .health = on_health
    };

    (void)state;
    assert_int_equal(((const struct nomad_driver *)nomad_plugin.ops)
                         ->fingerprint(nomad_mock_instance(mock), &fingerprint),
                     0);
    nomad_mock_free(mock);
    check_contains(strdup(text),
                   "driver.qemu=1 driver.qemu.version=9.8.7 driver.qemu.emulators=");
    check_contains(strdup(text), "riscv64,x86_64");
    check_contains(strdup(text), "2 Healthy");
}

/* Returns true if the peer accepts descriptors, although the kernel can refuse them. */
static bool peer_accepts_descriptors(int connection)
{
    enum { PASS_RIGHTS = 83 }; /* SO_PASSRIGHTS */
    union {
        struct cmsghdr head;
        char bytes[CMSG_SPACE(sizeof(int))];
    } rights = { .head = { CMSG_LEN(sizeof(int)), SOL_SOCKET, SCM_RIGHTS } };
    struct msghdr message = { .msg_iov = &(struct iovec){ (char[]){ 'x' }, 1 },
                              .msg_iovlen = 1,
                              .msg_control = &rights,
                              .msg_controllen = sizeof rights };

    memcpy(rights.bytes + CMSG_LEN(0), &connection, sizeof connection);
    return !setsockopt(connection, SOL_SOCKET, PASS_RIGHTS, &(int){ 1 }, sizeof(int)) &&
           sendmsg(connection, &message, MSG_NOSIGNAL) == 1;
}

/* Serves one connection as a monitor that sends `count` bytes before its first prompt,
 * with a pause after each. Returns true if it has received the command. */
static bool monitor_serve(int listener, int count, useconds_t pause_us)
{
    int connection = accept(listener, NULL, NULL);
    char command[32] = "";

    if (peer_accepts_descriptors(connection))
        return false;
    for (int i = 0; i < count; i++) {
        if (send(connection, "x", 1, MSG_NOSIGNAL) != 1)
            return false;
        if (pause_us)
            usleep(pause_us);
    }
    return send(connection, "(qemu) ", 7, MSG_NOSIGNAL) == 7 &&
           recv(connection, command, sizeof command - 1, 0) > 0 &&
           send(connection, "(qemu) ", 7, MSG_NOSIGNAL) == 7 &&
           !strcmp(command, "system_powerdown\n");
}

/* Stops a task with such a monitor. Returns true if the driver has waited for it. */
static bool stop_waits_for_monitor(int count, useconds_t pause_us)
{
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct config graceful = { .graceful_shutdown = true };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &graceful);
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int listener = socket(AF_UNIX, SOCK_STREAM, 0), status;
    pid_t monitor;

    snprintf(address.sun_path, sizeof address.sun_path, "%s/qm.sock", task->task_dir);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(listener, 1), 0);
    monitor = fork();
    if (monitor == 0)
        _exit(!monitor_serve(listener, count, pause_us));
    close(listener);
    driver->stop(task, (nomad_duration){ 1 }, "SIGTERM");
    assert_int_equal(waitpid(monitor, &status, 0), monitor);
    assert_int_equal(strstr(nomad_mock_event(task), "does not answer") != NULL,
                     status != 0);
    nomad_mock_free(mock);
    return status == 0;
}

static void monitor_cannot_delay_the_stop(void **state)
{
    (void)state;
    assert_true(stop_waits_for_monitor(10, 0));
    assert_false(stop_waits_for_monitor(300, 100000));
    assert_false(stop_waits_for_monitor(100000, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(emulator_gets_the_documented_arguments),
        cmocka_unit_test(ports_are_forwarded_to_the_guest),
        cmocka_unit_test(invalid_config_is_rejected),
        cmocka_unit_test(images_cannot_include_other_files),
        cmocka_unit_test(only_file_replaces_a_missing_image),
        cmocka_unit_test(replaced_folder_opens_no_file_of_the_node),
        cmocka_unit_test(fingerprint_lists_the_emulators),
        cmocka_unit_test(monitor_cannot_delay_the_stop),
    };

    return cmocka_run_group_tests(tests, emulator_set_up, emulator_tear_down);
}

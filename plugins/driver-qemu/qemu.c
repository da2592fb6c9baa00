/* SPDX-License-Identifier: Apache-2.0 */
/* Driver qemu: runs a task as a virtual machine. QEMU runs as a program of the node in
 * the task's folder. Its serial console is the task's output.
 *
 * A job controls QEMU by its options, its environment, its image and its monitor. With
 * hardened = true, QEMU therefore has the isolation of a container. */
#include "qemu.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include "common/cloud/node_rights.h"
#include "common/net/dial.h"
#include "common/task/connector.h"
#include "common/task/program.h"
#include "common/task/unknown.h"

#define EMULATOR "qemu-system-"
#define MEMORY_MIN_MB 128
#define MEMORY_MAX_MB 4000000
/* Limits of the whole exchange with the monitor, whose socket a job can serve itself. */
#define MONITOR_TIMEOUT_S 5
#define MONITOR_BYTES_MAX 65536
/* Memory that QEMU needs besides that of the guest: for devices and buffers, for page
 * tables (a fraction of the guest's memory), and for the code that TCG has translated. */
#define OVERHEAD_BYTES (INT64_C(256) << 20)
#define OVERHEAD_DIVISOR 64
#define OVERHEAD_TCG_BYTES (INT64_C(1) << 30)
/* The same parts if they must fit into the memory of the task. */
#define FITTED_OVERHEAD_MB 64
#define FITTED_TCG_DIVISOR 8
#define MONITOR "qm.sock" /* socket in the task's folder */
#define AGENT "qa.sock"
#define DEFAULT_ACCELERATOR "tcg"
#define DEFAULT_MACHINE_TYPE "pc"
#define DEFAULT_DRIVE_INTERFACE "ide"
#define DEFAULT_EMULATOR "qemu-system-x86_64"

struct qemu_config {
    const char *image_path, *drive_interface, *accelerator, *emulator, *machine_type;
    nomad_strings args;
    bool graceful_shutdown, guest_agent;
    nomad_map port_map;
};
struct qemu_state {
    struct nomad_exec exec;
};

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct qemu_settings, image_paths,
                .doc =
                    "Folders with images, besides those of the task and its allocation."),
    NOMAD_FIELD(
        struct qemu_settings, args_allowlist,
        .doc = "Options of QEMU that tasks can use, such as [\"-smp\"]. Default: all."),
    NOMAD_FIELD(struct qemu_settings, emulators_allowlist,
                .doc =
                    "Emulators that tasks can use, such as [\"x86_64\"]. Default: all."),
    NOMAD_FIELD(struct qemu_settings, hardened, .dflt = "false",
                .doc = "Isolate QEMU: it runs as nobody with a memory limit, and sees "
                       "only the node's programs, the folders of its task, and "
                       "image_paths."),
    NOMAD_FIELD(struct qemu_settings, overcommit_namespaces,
                .doc =
                    "With hardened: namespaces whose guests get all memory of the task, "
                    "so that QEMU exceeds it. \"*\" means all. Not set: \"default\"."),
};
static const struct nomad_field config_rows[] = {
    NOMAD_FIELD(struct qemu_config, image_path, .flags = NOMAD_REQUIRED,
                .doc = "Disk image in the task's folder, or in one of image_paths."),
    NOMAD_FIELD(
        struct qemu_config, drive_interface, .dflt = "\"" DEFAULT_DRIVE_INTERFACE "\"",
        .doc =
            "Interface of the disk: ide, scsi, sd, mtd, floppy, pflash, virtio or none."),
    NOMAD_FIELD(struct qemu_config, accelerator, .dflt = "\"" DEFAULT_ACCELERATOR "\"",
                .doc = "Accelerator, such as \"kvm\" for hardware virtualization."),
    NOMAD_FIELD(struct qemu_config, emulator, .dflt = "\"" DEFAULT_EMULATOR "\"",
                .doc = "Program of QEMU, or only its architecture, such as \"aarch64\"."),
    NOMAD_FIELD(struct qemu_config, machine_type, .dflt = "\"" DEFAULT_MACHINE_TYPE "\"",
                .doc = "Machine type of the guest."),
    NOMAD_FIELD(struct qemu_config, args, .doc = "Additional options of QEMU."),
    NOMAD_FIELD(struct qemu_config, graceful_shutdown, .dflt = "false",
                .doc = "To stop the task, press the power button of the guest, and wait "
                       "for kill_timeout."),
    NOMAD_FIELD(
        struct qemu_config, guest_agent, .dflt = "false",
        .doc = "Connect the guest agent to the socket qa.sock in the task's folder."),
    NOMAD_FIELD(struct qemu_config, port_map,
                .doc = "Port of the guest for each port label, such as { ssh = 22 }."),
};
static const struct nomad_field state_rows[] = { NOMAD_EXEC_FIELDS(struct qemu_state,
                                                                   exec) };

static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct qemu_settings, settings_rows);
static const struct nomad_schema config_schema =
    NOMAD_SCHEMA(struct qemu_config, config_rows);
static const struct nomad_schema state_schema =
    NOMAD_SCHEMA(struct qemu_state, state_rows);

/* As in Nomad, an empty text selects the default of these options. */
static const char *config_get_accelerator(const struct qemu_config *config)
{
    return *config->accelerator ? config->accelerator : DEFAULT_ACCELERATOR;
}

static const char *config_get_machine_type(const struct qemu_config *config)
{
    return *config->machine_type ? config->machine_type : DEFAULT_MACHINE_TYPE;
}

static const char *config_get_drive_interface(const struct qemu_config *config)
{
    return *config->drive_interface ? config->drive_interface : DEFAULT_DRIVE_INTERFACE;
}

static const char *config_get_emulator(const struct qemu_config *config)
{
    return *config->emulator ? config->emulator : DEFAULT_EMULATOR;
}

/* ---- fingerprint ------------------------------------------------------------------- */
struct qemu_installation {
    char path[QEMU_PATH_MAX]; /* emulator whose version was read; "": none */
    struct timespec changed;
    char version[64];
};

static int name_compare(const void *left, const void *right)
{
    return strcmp(*(char *const *)left, *(char *const *)right);
}

/* Adds the emulators of a folder to *v, without the prefix of their names. */
static size_t emulators_scan_dir(const char *dir, char ***v, size_t count)
{
    DIR *d = opendir(dir);

    for (struct dirent *entry; d && (entry = readdir(d));) {
        const char *name = entry->d_name + strlen(EMULATOR);
        char **more;

        if (strncmp(entry->d_name, EMULATOR, strlen(EMULATOR)) ||
            faccessat(dirfd(d), entry->d_name, X_OK, 0) < 0 ||
            !(more = realloc(*v, (count + 1) * sizeof *more)))
            continue;
        *v = more;
        if (((*v)[count] = strdup(name)))
            count++;
    }
    if (d)
        closedir(d);
    return count;
}

/* Lists the architectures of all emulators: "aarch64,x86_64", or "" if there are none. */
static void emulators_list(char *text, size_t size)
{
    const char *dirs = getenv("PATH");
    char dir[QEMU_PATH_MAX], **v = NULL;
    size_t n = 0, len = 0;

    for (const char *p = dirs && *dirs ? dirs : PROGRAM_PATH; *p;) {
        size_t l = strcspn(p, ":");

        snprintf(dir, sizeof dir, "%.*s", (int)l, p);
        n = emulators_scan_dir(dir, &v, n);
        p += l + (p[l] == ':');
    }
    if (n)
        qsort(v, n, sizeof *v, name_compare);
    *text = '\0';
    for (size_t i = 0; i < n; i++)
        if ((!i || strcmp(v[i], v[i - 1])) && len + strlen(v[i]) + 2 < size)
            len += (size_t)sprintf(text + len, "%s%s", len ? "," : "", v[i]);
    for (size_t i = 0; i < n; i++)
        free(v[i]);
    free(v);
}

/* Reads the version from a line like "QEMU emulator version 7.2.22 (Debian
 * 1:7.2+dfsg-7+deb12u18)". */
static void emulator_read_version(struct qemu_installation *installation)
{
    char command[QEMU_PATH_MAX + 32], line[256], *from;
    FILE *out;

    installation->version[0] = '\0';
    if (strchr(installation->path, '\''))
        return;
    snprintf(command, sizeof command, "exec '%s' --version 2>/dev/null",
             installation->path);
    /* NOLINTNEXTLINE(cert-env33-c): the path is quoted, and contains no quote */
    out = popen(command, "re");
    while (out && fgets(line, sizeof line, out))
        if (!*installation->version && (from = strstr(line, " version ")))
            snprintf(installation->version, sizeof installation->version, "%.*s",
                     (int)strspn(from + 9, "0123456789."), from + 9);
    if (out)
        pclose(out);
}

/* Finds the emulator for this machine's architecture, or else the first one. */
static bool emulator_find_any(const char *all, char path[QEMU_PATH_MAX], struct stat *st)
{
    struct utsname utsname;
    char name[512];

    if (uname(&utsname) == 0) {
        snprintf(name, sizeof name, EMULATOR "%s", utsname.machine);
        if (program_find(name, path, st))
            return true;
    }
    snprintf(name, sizeof name, EMULATOR "%.*s", (int)strcspn(all, ","), all);
    return program_find(name, path, st);
}

static int qemu_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    struct qemu_installation *installation = in->state;
    char all[2048], path[QEMU_PATH_MAX];
    struct stat st;

    emulators_list(all, sizeof all);
    if (!*all || !emulator_find_any(all, path, &st)) {
        out->health(out->ref, NOMAD_UNDETECTED,
                    "there is no program '" EMULATOR "*' in the agent's PATH");
        return 0;
    }
    if (strcmp(path, installation->path) ||
        memcmp(&st.st_mtim, &installation->changed, sizeof installation->changed)) {
        memcpy(installation->path, path, sizeof path);
        installation->changed = st.st_mtim;
        emulator_read_version(installation);
    }
    if (!*installation->version) {
        out->health(out->ref, NOMAD_UNHEALTHY,
                    "QEMU was found, but did not print its version");
        installation->path[0] = '\0'; /* try again at the next fingerprint */
        return 0;
    }
    out->set(out->ref, "driver.qemu", "1");
    out->set(out->ref, "driver.qemu.version", installation->version);
    out->set(out->ref, "driver.qemu.emulators", all);
    if (!kvm_missing())
        out->set(out->ref, "driver.qemu.kvm", "1");
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return 0;
}

/* ---- validation -------------------------------------------------------------------- */
static bool strings_contain(const char *text, const nomad_strings *strings)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcmp(strings->v[i], text))
            return true;
    return false;
}

static const char *emulator_architecture(const char *emulator)
{
    size_t n = strlen(EMULATOR);

    return strncmp(emulator, EMULATOR, n) ? emulator : emulator + n;
}

static int settings_check_lists(struct nomad_instance *in,
                                const struct qemu_config *config)
{
    const struct qemu_settings *settings = in->config;
    /* emulator_find() refuses an unknown emulator at the start. */
    bool ok = !settings->emulators_allowlist.n ||
              option_is_unknown(config_get_emulator(config));

    for (uint32_t i = 0; i < settings->emulators_allowlist.n; i++)
        ok = ok || !strcmp(emulator_architecture(settings->emulators_allowlist.v[i]),
                           emulator_architecture(config_get_emulator(config)));
    if (!ok)
        return nomad_fail(in, -EACCES,
                          "'%s' is not an allowed emulator: it is not in "
                          "emulators_allowlist of the agent's plugin \"qemu\"",
                          config_get_emulator(config));
    if (!settings->args_allowlist.n)
        return 0;
    for (uint32_t i = 0; i < config->args.n; i++) {
        const char *a = config->args.v[i];

        if (a[strspn(a, " \t")] == '-' && !strings_contain(a, &settings->args_allowlist))
            return nomad_fail(in, -EACCES,
                              "\"%s\" is not in args_allowlist of the agent's plugin "
                              "\"qemu\"",
                              a);
    }
    if (strchr(config_get_machine_type(config), ','))
        return nomad_fail(in, -EACCES,
                          "machine_type \"%s\" cannot contain options if args_allowlist "
                          "is set",
                          config_get_machine_type(config));
    return 0;
}

static int qemu_validate(struct nomad_instance *in, const void *task_config)
{
    static const char *const drives[] = { "ide",    "scsi",   "sd",     "mtd",
                                          "floppy", "pflash", "virtio", "none" };
    const struct qemu_config *config = task_config;
    bool known = false;

    if (!*config->image_path)
        return nomad_fail(in, -EINVAL, "image_path must be set");
    for (size_t i = 0; i < sizeof drives / sizeof *drives; i++)
        known = known || !strcmp(config_get_drive_interface(config), drives[i]);
    if (!known)
        return nomad_fail(in, -EINVAL, "Unsupported drive_interface");
    if (strchr(config_get_accelerator(config), ','))
        return nomad_fail(in, -EINVAL,
                          "accelerator \"%s\" cannot contain options; write "
                          "them into args",
                          config_get_accelerator(config));
    if (!*emulator_architecture(config_get_emulator(config)) ||
        strchr(config_get_emulator(config), '/'))
        return nomad_fail(in, -EINVAL, "emulator \"%s\" is not the name of a program",
                          config_get_emulator(config));
    return settings_check_lists(in, config);
}

/* ---- command ----------------------------------------------------------------------- */
struct qemu_line {
    nomad_strings args; /* a list of separate arguments */
    bool failed;
};

static void __attribute__((format(printf, 2, 3)))
line_add_argument(struct qemu_line *line, const char *fmt, ...)
{
    const char **more = realloc(line->args.v, (line->args.n + 1) * sizeof *more);
    char *text = NULL;
    va_list ap;

    va_start(ap, fmt);
    if (more)
        line->args.v = more;
    if (!more || vasprintf(&text, fmt, ap) < 0)
        line->failed = true;
    else
        more[line->args.n++] = text;
    va_end(ap);
}

static void line_done(struct qemu_line *line)
{
    for (uint32_t i = 0; i < line->args.n; i++)
        free((char *)line->args.v[i]);
    free(line->args.v);
}

/* Adds a value to an option of QEMU, in which commas separate parts and are escaped by
 * doubling. */
static void line_add_value(struct qemu_line *line, const char *before, const char *value,
                           const char *after)
{
    char text[2 * QEMU_PATH_MAX];
    size_t n = 0;

    for (const char *p = value; *p && n < sizeof text - 2; p++) {
        text[n++] = *p;
        if (*p == ',')
            text[n++] = ',';
    }
    text[n] = '\0';
    line_add_argument(line, "%s%s%s", before, text, after);
}

static const struct nomad_port *qemu_port_find(const struct nomad_task *task,
                                               const char *label)
{
    for (uint32_t i = 0; i < task->ports.n; i++) {
        const struct nomad_port *port = task->ports.v[i];

        if (!strcmp(port->label, label))
            return port;
    }
    return NULL;
}

/* Returns the port on which QEMU listens. If the group has its own network, this is the
 * port inside that network, to which the node forwards. */
static long long port_get_listen_port(const struct nomad_task *task,
                                      const struct nomad_port *port)
{
    return task->network && task->network->netns && *task->network->netns && port->to > 0
               ? port->to
               : port->value;
}

static int line_add_ports(struct nomad_task *task, struct qemu_line *line)
{
    const struct qemu_config *config = task->config;
    char text[8192] = "user,id=user.0";
    size_t n = strlen(text);

    if (!config->port_map.n)
        return 0;
    if (!task->ports.n) { /* ignored without a message, as in Nomad */
        char message[512];

        snprintf(message, sizeof message,
                 "port_map has no effect, because the group has no port \"%s\"; add "
                 "network { port \"%s\" {} } to the group",
                 config->port_map.k[0], config->port_map.k[0]);
        if (*task->task_dir) /* A prefetch would report it a second time. */
            task->host->driver->event(task, message);
        return 0;
    }
    for (uint32_t i = 0; i < config->port_map.n; i++) {
        const struct nomad_port *port = qemu_port_find(task, config->port_map.k[i]);
        const char *to = config->port_map.v[i];

        if (!port)
            return nomad_fail(task, -EINVAL, "Unknown port label \"%s\"",
                              config->port_map.k[i]);
        if (!*to || to[strspn(to, "0123456789")] || strtol(to, NULL, 10) > 65535)
            return nomad_fail(task, -EINVAL,
                              "port_map: the value '%s' of \"%s\" is not a port number",
                              to, config->port_map.k[i]);
        n += (size_t)snprintf(
            text + n, sizeof text - n, ",hostfwd=udp::%lld-:%s,hostfwd=tcp::%lld-:%s",
            port_get_listen_port(task, port), to, port_get_listen_port(task, port), to);
        if (n >= sizeof text)
            return nomad_fail(task, -EINVAL, "port_map is too long");
    }
    line_add_argument(line, "-netdev");
    line_add_argument(line, "%s", text);
    line_add_argument(line, "-device");
    line_add_argument(line, "virtio-net,netdev=user.0");
    return 0;
}

/* The division of a task's memory. */
struct memory_plan {
    int64_t guest_mb;
    int64_t translated_mb;  /* for the code of TCG; 0: the default of QEMU */
    int64_t overhead_bytes; /* beyond the task's limit; the scheduler does not count it */
};

static struct memory_plan memory_divide(const struct nomad_task *task)
{
    const struct qemu_settings *settings = task->instance->config;
    const struct nomad_resources *resources = task->resources;
    bool can_translate = strcmp(config_get_accelerator(task->config), "kvm") != 0;
    int64_t limit_mb = MAX(resources->memory_bytes, resources->memory_max_bytes) >> 20;
    struct memory_plan plan = { .guest_mb = resources->memory_bytes >> 20 };

    if (!settings->hardened ||
        namespace_is_granted(&settings->overcommit_namespaces, true, task->ns)) {
        plan.overhead_bytes = OVERHEAD_BYTES +
                              resources->memory_bytes / OVERHEAD_DIVISOR +
                              (can_translate ? OVERHEAD_TCG_BYTES : 0);
        return plan;
    }
    if (can_translate)
        plan.translated_mb =
            MIN(plan.guest_mb / FITTED_TCG_DIVISOR, OVERHEAD_TCG_BYTES >> 20);
    limit_mb -=
        FITTED_OVERHEAD_MB + plan.guest_mb / OVERHEAD_DIVISOR + plan.translated_mb;
    plan.guest_mb = MIN(plan.guest_mb, limit_mb);
    return plan;
}

/* Adds a list such as "kvm:tcg". Only this form of the option accepts a size. */
static void line_add_accelerators(struct qemu_line *line, const char *list,
                                  int64_t translated_mb)
{
    while (*list) {
        int length = (int)strcspn(list, ":");

        line_add_argument(line, "-accel");
        if (length == strlen("tcg") && !strncmp(list, "tcg", (size_t)length))
            line_add_argument(line, "tcg,tb-size=%lld", (long long)translated_mb);
        else
            line_add_argument(line, "%.*s", length, list);
        list += length + (list[length] == ':');
    }
}

static void line_add_machine(const struct nomad_task *task, const char *image,
                             struct qemu_line *line)
{
    const struct qemu_config *config = task->config;
    const char *name = strrchr(config->image_path, '/');
    const struct memory_plan memory = memory_divide(task);

    line_add_argument(line, "-machine");
    if (memory.translated_mb) {
        line_add_argument(line, "type=%s", config_get_machine_type(config));
        line_add_accelerators(line, config_get_accelerator(config), memory.translated_mb);
    } else {
        line_add_argument(line, "type=%s,accel=%s", config_get_machine_type(config),
                          config_get_accelerator(config));
    }
    line_add_argument(line, "-name");
    line_add_value(line, "", name ? name + 1 : config->image_path, "");
    line_add_argument(line, "-m");
    line_add_argument(line, "%lldM", (long long)memory.guest_mb);
    line_add_argument(line, "-drive");
    line_add_value(line, "file=", image, "");
    line->failed = line->failed || !line->args.n;
    if (!line->failed) {
        char *drive = (char *)line->args.v[--line->args.n];

        line_add_argument(line, "%s,if=%s,id=image0", drive,
                          config_get_drive_interface(config));
        free(drive);
    }
    line_add_argument(line, "-nographic");
}

static int line_add_all(struct nomad_task *task, const char *image,
                        struct qemu_line *line)
{
    const struct qemu_config *config = task->config;
    int r;

    line_add_machine(task, image, line);
    /* Socket paths are relative to the task's folder, because they can have at most 107
     * bytes. */
    if (config->graceful_shutdown) {
        line_add_argument(line, "-monitor");
        line_add_argument(line, "unix:" MONITOR ",server=on,wait=off");
    }
    if (config->guest_agent) {
        line_add_argument(line, "-chardev");
        line_add_argument(line, "socket,path=" AGENT ",server=on,wait=off,id=qga0");
        line_add_argument(line, "-device");
        line_add_argument(line, "virtio-serial");
        line_add_argument(line, "-device");
        line_add_argument(line,
                          "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0");
    }
    r = line_add_ports(task, line);
    if (!strcmp(config_get_accelerator(config), "kvm")) {
        line_add_argument(line, "-enable-kvm");
        if (task->resources->cores) {
            line_add_argument(line, "-smp");
            line_add_argument(line, "%lld", (long long)task->resources->cores);
        }
    }
    for (uint32_t i = 0; i < config->args.n; i++)
        line_add_argument(line, "%s", config->args.v[i]);
    return r < 0 || !line->failed ? r : nomad_fail(task, -ENOMEM, "no memory");
}

/* ---- isolation --------------------------------------------------------------------- */
/* Memory to which the specification of an isolated QEMU points. */
struct qemu_isolation {
    struct nomad_mount *mounts;
    void **mount_pointers;
    struct qemu_line paths; /* real paths of the mounted folders */
    struct qemu_line environment;
    struct qemu_line owned_paths;
};

/* The only files of the node that QEMU sees if the agent runs as root. A task with the
 * user root could otherwise read all of /etc. */
static const char *root_files[] = {
    "/bin",
    "/etc/alternatives",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/localtime",
    "/etc/nsswitch.conf",
    "/etc/resolv.conf",
    "/lib",
    "/lib64",
    "/usr",
};

static void isolation_done(struct qemu_isolation *isolation)
{
    free(isolation->mounts);
    free(isolation->mount_pointers);
    line_done(&isolation->paths);
    line_done(&isolation->environment);
    line_done(&isolation->owned_paths);
}

static void isolation_add_mount(struct qemu_isolation *isolation, const char *from,
                                const char *to, struct nomad_exec_spec *spec)
{
    struct nomad_mount *mount = &isolation->mounts[spec->mounts.n];

    *mount = (struct nomad_mount){ .size = sizeof *mount,
                                   .host_path = from,
                                   .task_path = to,
                                   .propagation = "private" };
    isolation->mount_pointers[spec->mounts.n++] = mount;
}

/* Shows a folder at the path that the job knows, and at the real path that image_find()
 * returns. */
static void isolation_show_folder(struct qemu_isolation *isolation, const char *folder,
                                  struct nomad_exec_spec *spec)
{
    const nomad_strings *paths = &isolation->paths.args;
    char real[QEMU_PATH_MAX];

    if (!realpath(folder, real))
        return;
    line_add_argument(&isolation->paths, "%s", real);
    if (isolation->paths.failed)
        return;
    isolation_add_mount(isolation, paths->v[paths->n - 1], paths->v[paths->n - 1], spec);
    if (strcmp(folder, real) != 0)
        isolation_add_mount(isolation, paths->v[paths->n - 1], folder, spec);
}

/* Lets QEMU run as the task's user or as nobody. QEMU writes to its disks, so this user
 * gets the files of the task, and the image if it is in the shared folder. */
static int isolation_set_user(struct qemu_isolation *isolation, struct nomad_task *task,
                              const char *image, struct nomad_exec_spec *spec)
{
    struct qemu_line *paths = &isolation->owned_paths;
    char shared[QEMU_PATH_MAX];
    size_t length = realpath(task->shared_dir, shared) ? strlen(shared) : 0;

    spec->user = task->user && *task->user ? NULL : "nobody";
    line_add_argument(paths, "%s", task->name);
    line_add_argument(paths, "%s/secrets", task->name); /* a separate file system */
    if (length && !strncmp(image, shared, length) && image[length] == '/')
        line_add_argument(paths, "alloc%s", image + length);
    spec->owned_paths = paths->args;
    return paths->failed ? nomad_fail(task, -ENOMEM, "no memory") : 0;
}

/* Lets QEMU run in a root folder and a control group of its own. */
static int isolation_set_root(struct qemu_isolation *isolation, struct nomad_task *task,
                              struct nomad_exec_spec *spec)
{
    static const char *no_capabilities[1];
    const struct qemu_settings *settings = task->instance->config;
    const struct qemu_config *config = task->config;
    size_t mounts_max = 2 * (2 + (size_t)settings->image_paths.n);

    isolation->mounts = calloc(mounts_max, sizeof *isolation->mounts);
    isolation->mount_pointers = calloc(mounts_max, sizeof *isolation->mount_pointers);
    if (!isolation->mounts || !isolation->mount_pointers)
        return nomad_fail(task, -ENOMEM, "no memory");
    spec->root = task->task_dir;
    spec->flags = NOMAD_NS_MOUNT | NOMAD_NS_PID | NOMAD_NS_IPC | NOMAD_NO_NEW_PRIVS |
                  NOMAD_SECCOMP | NOMAD_DEV | NOMAD_CGROUP;
    /* Files such as etc/qemu/qemu.conf and etc/ld.so.preload would bypass the list. */
    if (settings->args_allowlist.n)
        spec->flags |= NOMAD_EMPTY_ROOT;
    spec->memory_overhead_bytes = memory_divide(task).overhead_bytes;
    if (strstr(config_get_accelerator(config), "kvm") && !kvm_missing())
        spec->flags |= NOMAD_DEV_KVM;
    spec->capabilities.v = no_capabilities;
    if (geteuid() == 0)
        spec->chroot =
            (nomad_map){ sizeof root_files / sizeof *root_files, root_files, root_files };
    spec->mounts.v = isolation->mount_pointers;
    for (uint32_t i = 0; i < settings->image_paths.n; i++)
        isolation_show_folder(isolation, settings->image_paths.v[i], spec);
    isolation_show_folder(isolation, task->task_dir, spec);
    isolation_show_folder(isolation, task->shared_dir, spec);
    if (config->args.n && *task->task_dir)
        task->host->driver->event(task, "QEMU sees only the folders of its task and "
                                        "image_paths, because the agent's plugin "
                                        "\"qemu\" has hardened = true");
    return isolation->paths.failed ? nomad_fail(task, -ENOMEM, "no memory") : 0;
}

/* Gives QEMU only listed variables. With LD_PRELOAD, a job could run its own code. */
static int isolation_set_environment(struct qemu_isolation *isolation,
                                     struct nomad_task *task,
                                     struct nomad_exec_spec *spec)
{
    static const char *const prefixes[] = { "NOMAD_", "QEMU_AUDIO_DRV=", "TZ=" };
    struct qemu_line *list = &isolation->environment;

    line_add_argument(list, "PATH=" PROGRAM_PATH);
    line_add_argument(list, "TMPDIR=%s/tmp", task->task_dir);
    for (const char *const *variable = task->env; *variable; variable++)
        for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
            if (!strncmp(*variable, prefixes[i], strlen(prefixes[i])))
                line_add_argument(list, "%s", *variable);
    line_add_argument(list, "%s", ""); /* makes room for the terminator */
    if (list->failed)
        return nomad_fail(task, -ENOMEM, "no memory");
    free((char *)list->args.v[list->args.n - 1]);
    list->args.v[list->args.n - 1] = NULL;
    spec->env = list->args.v;
    return 0;
}

/* ---- tasks ------------------------------------------------------------------------- */
static int emulator_find(struct nomad_task *task, char path[QEMU_PATH_MAX])
{
    const struct qemu_config *config = task->config;
    char name[256];
    struct stat st;

    snprintf(name, sizeof name, EMULATOR "%s",
             emulator_architecture(config_get_emulator(config)));
    if (!option_is_unknown(config_get_emulator(config)) && program_find(name, path, &st))
        return 0;
    return nomad_fail(task, -ENOENT,
                      "failed to resolve path to \"%s\" executable: it was not found in "
                      "PATH",
                      name);
}

/* Runs the checks that need no file of the task. Finds the emulator unless `program` is
 * NULL. */
static int qemu_check_task(struct nomad_task *task, char *program)
{
    const struct qemu_config *config = task->config;
    int64_t memory = task->resources->memory_bytes >> 20;
    const char *reason;

    if (memory < MEMORY_MIN_MB || memory > MEMORY_MAX_MB)
        return nomad_fail(task, -EINVAL,
                          "QEMU memory assignment out of bounds: %lld MB is not between "
                          "%d and %d",
                          (long long)memory, MEMORY_MIN_MB, MEMORY_MAX_MB);
    if (!strcmp(config_get_accelerator(config), "kvm") && (reason = kvm_missing()))
        return nomad_fail(task, -ENODEV,
                          "accelerator \"kvm\" does not work on this node: %s", reason);
    return program ? emulator_find(task, program) : 0;
}

/* Starts QEMU. During a prefetch, the host only checks the request. */
static int qemu_start_process(struct nomad_task *task, const char *program,
                              const char *image, struct nomad_exec *ret_exec)
{
    const struct qemu_settings *settings = task->instance->config;
    struct nomad_exec_spec spec = { .size = sizeof spec,
                                    .command = program,
                                    .cwd = task->task_dir };
    struct qemu_isolation isolation = { 0 };
    struct qemu_line line = { 0 };
    int r = line_add_all(task, image, &line);

    spec.args = line.args;
    if (r == 0 && settings->hardened)
        r = isolation_set_root(&isolation, task, &spec);
    if (r == 0 && settings->hardened)
        r = isolation_set_user(&isolation, task, image, &spec);
    if (r == 0 && (settings->hardened || settings->args_allowlist.n))
        r = isolation_set_environment(&isolation, task, &spec);
    if (r == 0)
        r = task->host->driver->exec_start(task, &spec, ret_exec);
    isolation_done(&isolation);
    line_done(&line);
    return r;
}

static int qemu_prefetch(struct nomad_task *task)
{
    const struct qemu_settings *settings = task->instance->config;
    const struct qemu_config *config = task->config;
    char program[QEMU_PATH_MAX] = "${unknown}";
    int r = qemu_check_task(
        task, option_is_unknown(config_get_emulator(config)) ? NULL : program);

    if (r < 0)
        return -EINVAL;
    r = qemu_start_process(task, program, "", &(struct nomad_exec){ 0 });
    if (r < 0)
        return r;
    return image_check_early(task, config->image_path, &settings->image_paths);
}

static void memory_report_smaller_guest(struct nomad_task *task)
{
    long long guest_mb = memory_divide(task).guest_mb;
    char text[256];

    if (guest_mb == task->resources->memory_bytes >> 20)
        return;
    snprintf(text, sizeof text,
             "The guest has %lld MB, because QEMU needs the rest of the task's memory. "
             "Raise memory, or list the namespace in overcommit_namespaces of the "
             "agent's plugin \"qemu\"",
             guest_mb);
    task->host->driver->event(task, text);
}

static int qemu_start(struct nomad_task *task, struct nomad_network *ret_network)
{
    const struct qemu_settings *settings = task->instance->config;
    const struct qemu_config *config = task->config;
    struct qemu_state *state = task->state;
    char program[QEMU_PATH_MAX], image[QEMU_PATH_MAX];
    int r = qemu_validate(task->instance, config);

    (void)ret_network;
    if (r == 0)
        r = qemu_check_task(task, program);
    if (r == 0)
        r = image_find(task, config->image_path, &settings->image_paths, image);
    if (r == 0)
        r = qemu_start_process(task, program, image, &state->exec);
    if (r == 0)
        memory_report_smaller_guest(task);
    return r;
}

static int qemu_recover(struct nomad_task *task)
{
    return task->host->driver->exec_attach(task,
                                           &((struct qemu_state *)task->state)->exec);
}

struct qemu_monitor {
    int connection;
    int64_t deadline_ms; /* on the monotonic clock */
    size_t received_bytes;
};

static int64_t clock_get_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000) + now.tv_nsec / 1000000;
}

/* Returns the number of received bytes, or 0 or -1 after an error and at a limit. */
static ssize_t monitor_receive(struct qemu_monitor *monitor, char *buffer, size_t size)
{
    struct pollfd input = { .fd = monitor->connection, .events = POLLIN };
    int64_t left_ms = monitor->deadline_ms - clock_get_ms();
    ssize_t length;

    if (left_ms <= 0 || monitor->received_bytes >= MONITOR_BYTES_MAX ||
        poll(&input, 1, (int)left_ms) <= 0)
        return -1;
    length = recv(monitor->connection, buffer, size, MSG_DONTWAIT);
    if (length > 0)
        monitor->received_bytes += (size_t)length;
    return length;
}

/* Waits until the monitor has executed a command. The monitor reads its input byte by
 * byte, and drops the rest when the connection is closed. */
static bool monitor_ready(struct qemu_monitor *monitor)
{
    static const char prompt[] = "(qemu) ";
    const size_t len = sizeof prompt - 1;
    char last[1024];
    size_t n = 0;

    while (n < len || memcmp(last + n - len, prompt, len)) {
        ssize_t r;

        if (n > sizeof last / 2) {
            memmove(last, last + n - len, len);
            n = len;
        }
        r = monitor_receive(monitor, last + n, sizeof last - n);
        if (r <= 0)
            return false;
        n += (size_t)r;
    }
    return true;
}

/* Connects a socket to the monitor. Only root and the user of QEMU can do this, so the
 * launcher connects it if QEMU runs as another user than the agent. */
static bool monitor_connect(const struct nomad_task *task, int folder, int connection)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    char real[PATH_MAX], path[PATH_MAX + sizeof MONITOR];
    /* Another task could replace the socket by a link to the monitor of another guest. */
    int monitor = openat(folder, MONITOR, O_PATH | O_NOFOLLOW | O_CLOEXEC), error = 0;

    if (monitor < 0)
        return false;
    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d", monitor);
    if (connect(connection, (struct sockaddr *)&address, sizeof address) < 0)
        error = errno;
    close(monitor);
    if (!error)
        return true;
    if (error != EACCES || !realpath(task->task_dir, real))
        return false;
    snprintf(path, sizeof path, "%s/" MONITOR, real);
    return connector_wait(connector_start("--connect-task", path, connection));
}

/* Presses the virtual power button. The guest then shuts down, if its system supports
 * that. */
static bool guest_power_down(const struct nomad_task *task)
{
    static const char command[] = "system_powerdown\n";
    struct timeval patience = { .tv_sec = 2 }; /* for connect() */
    int dir = open(task->task_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int s = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct qemu_monitor monitor = { .connection = s,
                                    .deadline_ms =
                                        clock_get_ms() + MONITOR_TIMEOUT_S * 1000 };
    bool ok;

    dial_refuse_descriptors(s);
    setsockopt(s, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
    ok = dir >= 0 && s >= 0 && monitor_connect(task, dir, s) && monitor_ready(&monitor) &&
         send(s, command, sizeof command - 1, MSG_NOSIGNAL | MSG_DONTWAIT) ==
             sizeof command - 1 &&
         monitor_ready(&monitor);
    if (s >= 0)
        close(s);
    if (dir >= 0)
        close(dir);
    return ok;
}

static int qemu_stop(struct nomad_task *task, nomad_duration timeout, const char *signal)
{
    const struct qemu_config *config = task->config;
    const struct nomad_exec *exec = &((struct qemu_state *)task->state)->exec;

    /* Send SIGCONT, which QEMU ignores, instead of the stop signal, so that the guest has
     * time to shut down. The supervisor waits for the exit, and kills QEMU after the
     * timeout. The monitor exists only with graceful_shutdown, whose value is unknown
     * after a recovery if it comes from a template. */
    if (timeout.ns > 0) {
        if (guest_power_down(task))
            signal = "SIGCONT";
        else if (config->graceful_shutdown)
            task->host->driver->event(task,
                                      "The monitor of QEMU does not answer, so the guest "
                                      "is stopped without a shutdown");
    }
    return task->host->driver->exec_stop(task, exec, timeout, signal);
}

static int qemu_stats(struct nomad_task *task, struct nomad_stats *ret_stats)
{
    return task->host->driver->exec_stats(task, &((struct qemu_state *)task->state)->exec,
                                          ret_stats);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_NO_MOUNTS,
    .isolation = NOMAD_FS_NONE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = qemu_fingerprint,
    .validate = qemu_validate,
    .prefetch = qemu_prefetch,
    .start = qemu_start,
    .recover = qemu_recover,
    .stop = qemu_stop,
    .stats = qemu_stats,
};

NOMAD_FACT("idle", "stop");
NOMAD_PLUGIN(DRIVER, "qemu", "1.0.0", &driver, .config = &settings_schema,
             .state_size = sizeof(struct qemu_installation));
NOMAD_FACT("hardening", "setting");
NOMAD_FACT("unknown_options", "image_path emulator");

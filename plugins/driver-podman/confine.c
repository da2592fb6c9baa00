/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the settings inside an image from reaching the node. The job chooses its image,
 * and Podman applies some of these settings as root, outside of the container. */
#include <fnmatch.h>
#include <mntent.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/cloud/node_rights.h"
#include "common/engine/private_images.h"
#include "common/engine/rights.h"
#include "common/task/connector.h"
#include "podman.h"

#define DEFAULT_PROFILE "/usr/share/containers/seccomp.json"
#define JOINED_DEPTH_MAX 16 /* containers between a task and the owner of its network */

bool images_are_confined(const struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;

    return settings->hardened && task_find_privilege_gap(task) != PRIVILEGE_GRANTED;
}

bool task_is_trusted(const struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;

    return !images_are_confined(task) ||
           namespace_is_granted(&settings->old_runtime_namespaces, true, task->ns);
}

/* Returns the saved response to "/info", or NULL. The caller releases it. */
static json_t *info_load(const struct nomad_task *task)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/" INFO_FILE, task->instance->data_dir);
    return json_load_file(path, 0, NULL);
}

static bool engine_is_rootless(const struct nomad_task *task)
{
    json_auto_t *info = info_load(task);

    return json_is_true(json_object_get(
        json_object_get(json_object_get(info, "host"), "security"), "rootless"));
}

static const char *task_describe_gap(const struct nomad_task *task)
{
    return privilege_describe_gap(task_find_privilege_gap(task));
}

static int image_refuse(struct nomad_task *task, const char *setting, const char *name)
{
    return nomad_fail(task, -EPERM,
                      "the image has the %s \"%.200s\": remove it, or set %s "
                      "of the agent's plugin \"podman\"",
                      setting, name, task_describe_gap(task));
}

/* Refuses variables without a value, such as "NAME" and "*". */
static int image_check_variables(struct nomad_task *task, const json_t *variables)
{
    for (size_t i = 0; i < json_array_size(variables); i++) {
        const char *variable = json_string_value(json_array_get(variables, i));

        if (variable && !strchr(variable, '='))
            return image_refuse(task, "variable without a value", variable);
    }
    return 0;
}

/* Refuses a terminal, because the runtime can lack the repair for CVE-2025-52565. */
static int request_check_terminal(struct nomad_task *task, const json_t *request)
{
    if (!json_is_true(json_object_get(request, "terminal")))
        return 0;
    return nomad_fail(task, -EPERM,
                      "tty is not allowed: remove it, "
                      "or set %s of the agent's plugin \"podman\"",
                      task_describe_gap(task));
}

/* Root of the engine owns a new user namespace, and so has all capabilities for its
 * network, even from another container (user_namespaces(7)). The runtime also mounts the
 * device files of the node there. slirp4netns is a process of the engine that connects
 * from the node's network. */
static int request_check_namespaces(struct nomad_task *task, const json_t *request)
{
    const char *user = json_text(json_object_get(request, "userns"), "nsmode");
    const char *network = json_text(json_object_get(request, "netns"), "nsmode");
    const char *option = NULL;

    if (task_is_trusted(task))
        return 0;
    if (*user && strcmp(user, "host") != 0)
        option = "userns";
    else if (strstr(network, "slirp4netns") == network && !engine_is_rootless(task))
        option = "slirp4netns";
    if (!option)
        return 0;
    return nomad_fail(
        task, -EPERM,
        "%s would let the job bypass the network rules of the node: remove "
        "it, or list \"%s\" in old_runtime_namespaces of the agent's plugin "
        "\"podman\"",
        option, task->ns);
}

static bool mount_has_target(const json_t *mount, const char *path)
{
    char *target;
    bool is_equal;

    if (asprintf(&target, "/%s", json_text(mount, "destination")) < 0)
        abort();
    engine_normalize_path(target);
    is_equal = !strcmp(target, path);
    free(target);
    return is_equal;
}

/* Refuses bind mounts at /etc and at its account files: the users of a container must
 * come from its image. */
static int request_check_mounts(struct nomad_task *task, const json_t *request)
{
    const json_t *mount;
    size_t i;

    json_array_foreach (json_object_get(request, "mounts"), i, mount) {
        if (strcmp(json_text(mount, "type"), "bind") != 0)
            continue;
        if ((mount_has_target(mount, "/etc/passwd") ||
             mount_has_target(mount, "/etc/group")) &&
            !task_is_trusted(task))
            return nomad_fail(
                task, -EPERM,
                "a mount at /etc/passwd or /etc/group is not allowed: add the "
                "account to the image, or list \"%s\" in old_runtime_namespaces "
                "of the agent's plugin \"podman\"",
                task->ns);
        if (mount_has_target(mount, "/etc"))
            return nomad_fail(task, -EPERM,
                              "a mount at /etc is not allowed: "
                              "mount single files, or set "
                              "%s of the agent's plugin \"podman\"",
                              task_describe_gap(task));
    }
    return 0;
}

/* Inspects the container that has created the network of the container `id`. */
static int network_describe_owner(struct nomad_task *task, const char *id,
                                  struct http_answer *ret)
{
    static const char prefix[] = "container:";
    char next[128];

    for (int i = 0; i < JOINED_DEPTH_MAX; i++) {
        int code = engine_request(task, task->instance, "GET", NULL, ret,
                                  "/containers/%s/json", id);
        const char *mode =
            json_text(json_object_get(ret->json, "HostConfig"), "NetworkMode");

        if (code == 0 && ret->status >= 300)
            code =
                nomad_fail(task, -EIO, "cannot inspect the container of network_mode: %s",
                           ret->message);
        if (code < 0 || strstr(mode, prefix) != mode)
            return code;
        snprintf(next, sizeof next, "%s", mode + strlen(prefix));
        id = next;
        answer_done(ret);
        *ret = (struct http_answer){ 0 };
    }
    return nomad_fail(task, -ELOOP, "network_mode: name the task that has the network");
}

int request_share_hosts(struct nomad_task *task, json_t *request)
{
    const json_t *network = json_object_get(request, "netns");
    json_t *mounts = json_object_get(request, "mounts"), *mount;
    struct http_answer owner;
    const char *path, *hostname;
    size_t i;
    int code;

    if (strcmp(json_text(network, "nsmode"), "container") != 0)
        return 0;
    code = network_describe_owner(task, json_text(network, "value"), &owner);
    path = json_text(owner.json, "HostsPath");
    json_array_foreach (mounts, i, mount)
        if (mount_has_target(mount, "/etc/hosts"))
            path = "";
    if (*path)
        json_array_append_new(
            mounts,
            json_pack("{s:s,s:s,s:s,s:[s,s,s,s]}", "destination", "/etc/hosts", "type",
                      "bind", "source", path, "options", "nosuid", "noexec", "nodev",
                      json_is_true(json_object_get(request, "read_only_filesystem"))
                          ? "ro"
                          : "rw"));
    json_object_set_new(request, "use_image_hosts", json_true());
    hostname = json_text(json_object_get(owner.json, "Config"), "Hostname");
    if (!*json_text(request, "hostname"))
        json_put_text(request, "hostname", hostname);
    else if (*path && strcmp(json_text(request, "hostname"), hostname) != 0)
        task->host->driver->event(task,
                                  "/etc/hosts does not contain the hostname of this "
                                  "task: set it in the task that has the network");
    answer_done(&owner);
    return code;
}

/* Returns true if the kernel keeps a container from changing the limits of its own
 * control group. Only version 2 can do this; see "nsdelegate" in cgroups(7). */
static bool kernel_protects_limits(void)
{
    FILE *table = setmntent("/proc/self/mounts", "re");
    bool is_protected = false;
    struct mntent entry;
    char line[PATH_MAX];

    if (!table)
        return false;
    while (!is_protected && getmntent_r(table, &entry, line, sizeof line))
        is_protected =
            !strcmp(entry.mnt_dir, "/sys/fs/cgroup") && hasmntopt(&entry, "nsdelegate");
    endmntent(table);
    return is_protected;
}

/* Returns true if the rule had the call. */
static bool rule_remove_call(json_t *rule, const char *call)
{
    json_t *names = json_object_get(rule, "names");
    size_t count = json_array_size(names);

    for (size_t i = count; i-- > 0;) {
        const char *name = json_string_value(json_array_get(names, i));

        if (name && !strcmp(name, call))
            json_array_remove(names, i);
    }
    return json_array_size(names) < count;
}

static void profile_deny_call(json_t *profile, const char *call)
{
    json_t *rules = json_object_get(profile, "syscalls"), *rule;
    size_t i;

    json_array_foreach (rules, i, rule)
        rule_remove_call(rule, call);
    json_array_append_new(
        rules, json_pack("{s:[s],s:s}", "names", call, "action", "SCMP_ACT_ERRNO"));
}

/* Limits a rule for socket(2) to the families below AF_VSOCK, unless it selects families.
 * A rule has one comparison for each argument. "Not equal" is useless here: it compares
 * 64 bits, of which the kernel ignores the upper half. */
static void rule_limit_family(json_t *rule)
{
    json_t *conditions = json_object_get(rule, "args"), *condition;
    size_t i;

    json_array_foreach (conditions, i, condition) {
        if (json_integer_value(json_object_get(condition, "index")) != 0)
            continue;
        if (!strcmp(json_text(condition, "op"), "SCMP_CMP_NE"))
            json_put_text(condition, "op", "SCMP_CMP_LT");
        return;
    }
    if (!json_is_array(conditions))
        json_object_set_new(rule, "args", json_array());
    json_array_append_new(
        json_object_get(rule, "args"),
        json_pack("{s:i,s:s,s:i}", "index", 0, "op", "SCMP_CMP_LT", "value", AF_VSOCK));
}

/* Denies the sockets that reach the hypervisor from every network namespace. A further
 * rule would not override those that allow the call. */
static void profile_deny_vsock(json_t *profile)
{
    json_t *rules = json_object_get(profile, "syscalls");

    for (size_t i = json_array_size(rules); i-- > 0;) {
        json_t *rule = json_array_get(rules, i), *copy;

        if (strcmp(json_text(rule, "action"), "SCMP_ACT_ALLOW") != 0 ||
            !rule_remove_call(rule, "socket"))
            continue;
        copy = json_deep_copy(rule);
        json_object_set_new(copy, "names", json_pack("[s]", "socket"));
        rule_limit_family(copy);
        json_array_append_new(rules, copy);
    }
}

/* Gives the container a stricter copy of the seccomp profile in the file `source`. */
static int request_set_profile(struct nomad_task *task, json_t *request,
                               const char *source, bool can_mount)
{
    /* These calls reach the keys and processes of the same user ID on the whole node. */
    static const char *const denied[] = { "add_key",         "keyctl",      "pidfd_getfd",
                                          "process_madvise", "request_key", "setns" };
    const struct config *config = task->config;
    char path[PATH_MAX], temporary[PATH_MAX + 16];
    json_t *profile = json_load_file(source, 0, NULL);
    int code = 0;

    if (!profile)
        return nomad_fail(task, -EIO,
                          "cannot read Podman's seccomp profile '%s': install it, or set "
                          "hardened = false in the agent's plugin \"podman\"",
                          source);
    for (size_t i = 0; i < sizeof denied / sizeof *denied; i++)
        profile_deny_call(profile, denied[i]);
    if (!capabilities_contain(&config->cap_add, "syslog"))
        profile_deny_call(profile, "syslog");
    profile_deny_vsock(profile);
    if (!can_mount) {
        profile_deny_call(profile, "mount");
        profile_deny_call(profile, "fsopen");
    }
    snprintf(path, sizeof path, "%s/seccomp.json", task->instance->data_dir);
    snprintf(temporary, sizeof temporary, "%s.%d", path, (int)gettid());
    if (json_dump_file(profile, temporary, JSON_COMPACT) < 0 ||
        rename(temporary, path) < 0) {
        code = nomad_fail(task, -EIO, "cannot write '%s': %s", path, strerror(errno));
        (void)unlink(temporary);
    }
    json_put_text(request, "seccomp_profile_path", path);
    json_decref(profile);
    return code;
}

/* Keeps a container away from other processes of its user, and from a writable mount of
 * its control group. */
static int request_restrict_calls(struct nomad_task *task, json_t *request)
{
    const struct config *config = task->config;
    bool can_mount = kernel_protects_limits();
    json_t *info, *security;
    const char *source;
    int code = 0;

    if (*json_text(request, "seccomp_profile_path") ||
        capabilities_contain(&config->cap_add, "sys_admin"))
        return 0; /* The operator has allowed these options. */
    info = info_load(task);
    security = json_object_get(json_object_get(info, "host"), "security");
    source = json_text(security, "seccompProfilePath");
    /* A rootless engine has its own user IDs, and may be unable to read the copy. */
    if (!can_mount || !json_is_true(json_object_get(security, "rootless")))
        code = request_set_profile(task, request, *source ? source : DEFAULT_PROFILE,
                                   can_mount);
    json_decref(info);
    return code;
}

/* Lets each tmpfs start empty. The runtime must not read folders that tasks write. */
static void request_deny_copies(json_t *request)
{
    json_t *mount;
    size_t i;

    /* Podman requests no copy for /dev, and does not accept the option there. */
    json_array_foreach (json_object_get(request, "mounts"), i, mount)
        if (!strcmp(json_text(mount, "type"), "tmpfs") &&
            !mount_has_target(mount, "/dev"))
            json_object_set_new(mount, "options", json_pack("[s]", "notmpcopyup"));
    /* With each of these defaults, Podman can add a tmpfs with a copy. The mode for
     * systemd also mounts writable control groups. */
    json_put_text(request, "systemd", "false");
    json_put_text(request, "image_volume_mode", "anonymous");
    json_object_set_new(request, "read_write_tmpfs", json_false());
}

/* Root owns the kernel's files, so they need more than the covers on some of them. */
static void request_protect_proc(json_t *request)
{
    json_array_append_new(json_object_get(request, "mounts"),
                          json_pack("{s:s,s:s,s:s,s:[s,s,s,s]}", "destination", "/proc",
                                    "type", "proc", "source", "proc", "options", "ro",
                                    "nosuid", "noexec", "nodev"));
}

int request_check_confinement(struct nomad_task *task, json_t *request)
{
    int code = request_check_terminal(task, request);

    if (code == 0)
        code = request_check_namespaces(task, request);
    return code < 0 ? code : request_check_mounts(task, request);
}

static bool request_has_target(const json_t *request, const char *path)
{
    const json_t *item;
    size_t i;

    json_array_foreach (json_object_get(request, "mounts"), i, item)
        if (mount_has_target(item, path))
            return true;
    json_array_foreach (json_object_get(request, "volumes"), i, item)
        if (!strcmp(json_text(item, "Dest"), path))
            return true;
    return false;
}

/* Returns true if the files of this VOLUME must stay in the container's own layer. The
 * engine reads the account files as root, and they must come from the checked image. */
static bool path_cannot_be_volume(const char *path)
{
    static const char *const paths[] = { "/", "/dev", "/etc", "/etc/passwd",
                                         "/etc/group" };

    for (size_t i = 0; i < sizeof paths / sizeof *paths; i++)
        if (!strcmp(path, paths[i]))
            return true;
    return false;
}

/* Chooses the names of the anonymous volumes for an image. Each takes one of Podman's
 * locks, and a failed create leaves them behind. So the driver must be able to find them.
 */
static int request_name_volumes(struct nomad_task *task, json_t *request, json_t *paths)
{
    enum { VOLUMES_MAX = 32 };
    json_t *volumes = json_array(), *unused;
    const char *text;

    json_object_set_new(request, "volumes", volumes);
    json_put_text(request, "image_volume_mode", "ignore");
    if (json_object_size(paths) > VOLUMES_MAX && !task_is_trusted(task))
        return nomad_fail(task, -EPERM,
                          "the image has more than %d VOLUME paths: remove some, or list "
                          "the namespace in old_runtime_namespaces of the agent's plugin "
                          "\"podman\"",
                          VOLUMES_MAX);
    json_object_foreach (paths, text, unused) {
        char path[PATH_MAX];

        snprintf(path, sizeof path, "/%s", text);
        engine_normalize_path(path);
        if (path_cannot_be_volume(path) || request_has_target(request, path))
            continue;
        json_array_append_new(volumes,
                              json_pack("{s:o,s:s,s:[s,s,s,s],s:b}", "Name",
                                        json_sprintf("%s-%zu", json_text(request, "name"),
                                                     json_array_size(volumes)),
                                        "Dest", path, "Options", "rprivate", "rw",
                                        "nodev", "exec", "IsAnonymous", true));
    }
    return 0;
}

/* Podman expands each range of EXPOSE in its own memory, with a copy of the protocol for
 * each port. */
static int image_check_ports(struct nomad_task *task, json_t *ports)
{
    enum { PORTS_MAX = 20000, DIGITS_MAX = sizeof "65535-65535" - 1 };
    unsigned long count = 0;
    const char *text;
    json_t *unused;

    json_object_foreach (ports, text, unused) {
        char *end;
        unsigned long first = strtoul(text, &end, 10);
        unsigned long last = *end == '-' ? strtoul(end + 1, &end, 10) : first;
        bool is_valid = end - text <= DIGITS_MAX &&
                        (!*end || !strcasecmp(end, "/tcp") || !strcasecmp(end, "/udp") ||
                         !strcasecmp(end, "/sctp"));

        count += last - first < PORTS_MAX ? last - first + 1 : PORTS_MAX + 1;
        if (count > PORTS_MAX || !is_valid)
            return nomad_fail(task, -EPERM,
                              "EXPOSE of the image has an invalid entry or more than %d "
                              "ports: remove some, or list "
                              "the namespace in old_runtime_namespaces of the agent's "
                              "plugin \"podman\"",
                              PORTS_MAX);
    }
    return 0;
}

int request_confine_image(struct nomad_task *task, json_t *request)
{
    struct http_answer image;
    int code = image_describe(task, json_text(request, "image"), &image);
    const json_t *config = json_object_get(image.json, "Config");

    if (code == 0)
        code = image_check_variables(task, json_object_get(config, "Env"));
    if (code == 0 && !task_is_trusted(task))
        code = image_check_ports(task, json_object_get(config, "ExposedPorts"));
    /* Another pull can give the name to an image that was not checked. */
    json_put_text(request, "image", json_text(image.json, "Id"));
    /* With this member, Podman creates no working directory. */
    if (!*json_text(request, "work_dir"))
        json_put_text(request, "work_dir", json_text(config, "WorkingDir"));
    /* The driver does not use the result of a HEALTHCHECK. */
    json_object_set_new(request, "healthconfig", json_pack("{s:[s]}", "Test", "NONE"));
    /* The engine runs as root, so it must not edit the files of a job. */
    json_object_set_new(request, "manage_password", json_false());
    request_deny_copies(request);
    if (!task_is_trusted(task))
        request_protect_proc(request);
    if (code == 0)
        code = request_name_volumes(task, request, json_object_get(config, "Volumes"));
    if (code == 0)
        code = request_check_confinement(task, request);
    if (code == 0 && !engine_is_dry_run(task))
        code = request_restrict_calls(task, request);
    answer_done(&image);
    return code;
}

/* A job that can mount each path of the node needs no check. The user of a rootless
 * engine cannot write the files of the node, and the connector does not trust it. */
bool task_needs_mount_check(const struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;

    return !task_is_trusted(task) && !(settings->volumes && settings->volumes->enabled) &&
           !engine_is_rootless(task);
}

int container_check_mounts(struct nomad_task *task, const char *container_id)
{
    if (connector_wait(connector_start("--check-mounts", container_id, -1)))
        return 0;
    return nomad_fail(
        task, -EIO,
        "the node cannot confirm that the read-only mounts of the container "
        "are read-only. Read the reason in the agent's log, or list \"%s\" "
        "in old_runtime_namespaces of the agent's plugin \"podman\"",
        task->ns);
}

/* Returns true if an OCI runtime or one of its hooks takes a setting from the annotation.
 * The first matching row decides. */
static bool annotation_controls_runtime(const char *name)
{
    static const struct {
        const char *pattern;
        bool is_refused;
    } rules[] = {
        /* Podman itself can set these. */
        { "org.systemd.property.KillSignal", false },
        { "org.systemd.property.TimeoutStopUSec", false },
        { "run.oci.keep_original_groups", false },

        { "cdi.k8s.io/*", true },
        { "dev.gvisor.*", true },
        { "io.containers.trace-syscall*", true },
        { "io.katacontainers.*", true },
        { "org.criu.*", true },
        { "org.systemd.*", true },
        { "run.oci.*", true },
    };

    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++)
        if (fnmatch(rules[i].pattern, name, 0) == 0)
            return rules[i].is_refused;
    return false;
}

/* The check reads the container and not the image, because the ID of an image does not
 * cover the annotations of its manifest. */
int container_check_annotations(struct nomad_task *task, const char *container_id)
{
    struct http_answer container;
    int code = engine_request(task, task->instance, "GET", NULL, &container,
                              "/containers/%s/json", container_id);
    json_t *config = json_object_get(container.json, "Config"), *value;
    const char *name;

    if (code == 0 && !config)
        code =
            nomad_fail(task, -EIO, "cannot inspect the container: %s", container.message);
    json_object_foreach (json_object_get(config, "Annotations"), name, value) {
        if (code == 0 && annotation_controls_runtime(name))
            code = image_refuse(task, "annotation", name);
    }
    answer_done(&container);
    return code;
}

static bool image_has_runtime_annotation(struct nomad_task *task, const char *image_id)
{
    struct http_answer image;
    bool is_found = false;
    const char *name;
    json_t *value;

    (void)image_describe(task, image_id, &image);
    json_object_foreach (json_object_get(image.json, "Annotations"), name, value)
        is_found |= annotation_controls_runtime(name);
    answer_done(&image);
    return is_found;
}

/* Only a container shows whether Podman copies annotations. This one never starts. */
int request_check_annotations(struct nomad_task *task, json_t *request)
{
    struct http_answer created;
    char *name;
    int code;

    if (!image_has_runtime_annotation(task, json_text(request, "image")))
        return 0;
    name = container_name(task, task->id);
    json_put_text(request, "name", name);
    json_object_del(request, "volumes");
    json_object_set_new(request, "command", json_pack("[s]", "unused"));
    json_object_set_new(request, "netns", json_pack("{s:s}", "nsmode", "none"));
    engine_remove(task, name);
    code = container_post(task, request, &created);
    if (code == 0 && created.status < 300)
        code = container_check_annotations(task, name);
    engine_remove(task, name);
    answer_done(&created);
    free(name);
    return code;
}

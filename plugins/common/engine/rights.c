/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/rights.h"

#include <errno.h>
#include <fnmatch.h>
#include <mntent.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/cloud/node_identity.h"
#include "common/engine/destination.h"
#include "common/engine/engine.h"
#include "common/task/path_walk.h"

#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define IMAGE_NAME_MAX 1024 /* with registry, tag and digest */
#define DIGITS "0123456789"
#define OPTION_NAME_MAX 128

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

static bool patterns_match(const nomad_strings *patterns, const char *text)
{
    if (strstr(text, ".."))
        return false;
    for (uint32_t i = 0; i < patterns->n; i++)
        if (fnmatch(patterns->v[i], text, 0) == 0)
            return true;
    return false;
}

/* Returns true if the text would allow more than itself in a list of patterns. */
static bool text_is_pattern(const char *text)
{
    return strpbrk(text, "*?[\\\"\n") != NULL;
}

/* Refuses such a text without the usual advice to add it to the setting. */
static int pattern_refuse(struct nomad_task *task, const char *setting)
{
    return nomad_fail(task, -EPERM,
                      "a value with a pattern or a quote is not allowed by %s of the "
                      "agent's plugin \"%s\": do not copy it there, because it can allow "
                      "other values too",
                      setting, nomad_plugin.name);
}

static bool names_contain(const char *const *names, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (!strcmp(names[i], name))
            return true;
    return false;
}

static bool list_contains(const nomad_strings *list, const char *name)
{
    return names_contain(list->v, list->n, name);
}

static bool text_has_prefix(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Skips a word of `characters` that ends with a letter or digit, and the character `end`
 * after it. Returns NULL if the text does not begin with them. */
static const char *word_skip(const char *text, const char *characters, char end)
{
    size_t length = strspn(text, characters);

    if (length == 0 || text[length] != end || !strchr(LETTERS DIGITS, text[length - 1]))
        return NULL;
    return text + length + 1;
}

/* Podman opens each text that is not a valid name as a relative path. So this grammar
 * must not be wider than that of any version of Podman. */
bool device_is_cdi_name(const char *device)
{
    const char *class = word_skip(device, LETTERS DIGITS "_-.", '/');
    const char *name = class ? word_skip(class, LETTERS DIGITS "_-", '=') : NULL;

    return name && word_skip(name, LETTERS DIGITS "_-.:", '\0') &&
           strchr(LETTERS, *device) && strchr(LETTERS, *class) &&
           strchr(LETTERS DIGITS, *name);
}

bool device_mode_is_valid(const char *mode)
{
    return strlen(mode) <= 3 && !mode[strspn(mode, "rwm")];
}

bool option_parse_size(const char *text, int64_t *ret)
{
    static const char units[] = "kmgt";
    char *end;
    double size = strtod(text, &end);
    const char *unit;

    if (end == text)
        return false;
    end += strspn(end, " ");
    if (*end && (unit = strchr(units, *end | 32))) {
        size *= size > 0 ? (double)(1LL << 10 * (unit - units + 1)) : 1;
        end++;
    }
    if (end[strspn(end, "iIbB")] || !(size > -0x1p63 && size < 0x1p63))
        return false;
    *ret = (int64_t)size;
    return true;
}

const char *capability_strip_prefix(const char *name)
{
    return strncasecmp(name, "cap_", 4) ? name : name + 4;
}

bool capabilities_contain(const nomad_strings *list, const char *name)
{
    name = capability_strip_prefix(name);
    for (uint32_t i = 0; i < list->n; i++)
        if (!strcasecmp(capability_strip_prefix(list->v[i]), name) ||
            !strcasecmp(list->v[i], "all"))
            return true;
    return false;
}

bool rights_are_privileged(const struct engine_rights *rights)
{
    return rights->privilege == PRIVILEGE_GRANTED;
}

bool rights_forbid_device_files(const struct engine_rights *rights)
{
    return rights->hardened && !rights_are_privileged(rights) &&
           !capabilities_contain(&rights->allow_caps, "all");
}

static bool capability_is_withheld(const struct engine_rights *rights, const char *name)
{
    return rights_forbid_device_files(rights) &&
           !strcasecmp(capability_strip_prefix(name), "mknod");
}

json_t *capabilities_list(const nomad_strings *names)
{
    json_t *list = json_array();

    for (uint32_t i = 0; i < names->n; i++)
        if (*names->v[i])
            json_array_append_new(list,
                                  json_string(capability_strip_prefix(names->v[i])));
    return list;
}

json_t *capabilities_list_dropped(const struct engine_rights *rights,
                                  const nomad_strings *dropped)
{
    static const char *const defaults[] = {
        "audit_write", "chown",   "dac_override",     "fowner",    "fsetid",
        "kill",        "mknod",   "net_bind_service", "net_raw",   "setfcap",
        "setgid",      "setpcap", "setuid",           "sys_chroot"
    };
    json_t *list = capabilities_list(dropped);

    for (size_t i = 0; i < sizeof defaults / sizeof *defaults; i++)
        if ((!capabilities_contain(&rights->allow_caps, defaults[i]) ||
             capability_is_withheld(rights, defaults[i])) &&
            !capabilities_contain(dropped, defaults[i]))
            json_array_append_new(list, json_string(defaults[i]));
    return list;
}

const char *engine_get_propagation(const struct nomad_mount *mount, bool is_privileged,
                                   const nomad_strings *added_capabilities)
{
    const char *mode = mount->propagation ? mount->propagation : "";

    if (strcmp(mode, "bidirectional") != 0)
        return strcmp(mode, "host-to-task") == 0 ? "rslave" : NULL;
    if (is_privileged || capabilities_contain(added_capabilities, "sys_admin"))
        return "rshared";
    return "rslave";
}

int rights_check_device(struct nomad_task *task, const nomad_strings *allowed,
                        const char *path)
{
    if ((*path == '/' || device_is_cdi_name(path)) && patterns_match(allowed, path))
        return 0;
    if (text_is_pattern(path))
        return pattern_refuse(task, "allow_devices");
    return nomad_fail(task, -EPERM,
                      "the device \"%s\" is not allowed: add it to allow_devices of the "
                      "agent's plugin \"%s\"",
                      path, nomad_plugin.name);
}

int rights_check_volume(struct nomad_task *task, bool volumes_enabled, const char *use,
                        const char *name)
{
    if (volumes_enabled)
        return 0;
    return nomad_fail(task, -EPERM,
                      "volumes are not enabled; cannot %s \"%s\" (volumes { enabled } of "
                      "the agent's plugin \"%s\")",
                      use, name, nomad_plugin.name);
}

/* Checks that no writable file system is mounted below a folder of the node. */
static int folder_check_read_only(struct nomad_task *task, const char *path)
{
    char real[PATH_MAX], line[4 * PATH_MAX];
    /* A start repeats this check, and only a start must wait for the file system. */
    bool keeps_links = engine_is_dry_run(task) && path_can_hang(path, NULL);
    const char *folder = !keeps_links && realpath(path, real) ? real : path;
    FILE *table = setmntent("/proc/self/mounts", "re");
    size_t length = strlen(folder);
    struct mntent entry;
    bool is_writable = false;

    if (!table)
        return nomad_fail(task, -errno, "cannot read the mounts of the node: %s",
                          strerror(errno));
    while (length && folder[length - 1] == '/')
        length--;
    while (!is_writable && getmntent_r(table, &entry, line, sizeof line))
        is_writable = !strncmp(entry.mnt_dir, folder, length) &&
                      entry.mnt_dir[length] == '/' && entry.mnt_dir[length + 1] &&
                      !text_has_prefix(entry.mnt_opts, "ro");
    endmntent(table);
    if (!is_writable)
        return 0;
    return nomad_fail(
        task, -EPERM,
        "the read-only volume '%s' contains mounts that the engine would leave writable: "
        "use a volume without "
        "other mounts, or set volumes { enabled } of the agent's plugin \"%s\"",
        path, nomad_plugin.name);
}

int rights_check_read_only(struct nomad_task *task, const struct engine_rights *rights,
                           bool volumes_enabled)
{
    int code = 0;

    if (!rights->hardened || rights_are_privileged(rights) || volumes_enabled)
        return 0;
    for (uint32_t i = 0; code == 0 && i < task->mounts.n; i++) {
        const struct nomad_mount *mount = task->mounts.v[i];

        if (!mount->readonly || !*mount->host_path)
            continue;
        if (engine_is_dry_run(task) ||
            !text_has_prefix(mount->host_path, task->alloc_dir))
            code = folder_check_read_only(task, mount->host_path);
    }
    return code;
}

int rights_check_archive(struct nomad_task *task, bool hardened,
                         const nomad_strings *namespaces)
{
    if ((!hardened && !namespaces->v) || node_identity_is_allowed(namespaces, task->ns))
        return 0;
    return nomad_fail(task, -EPERM,
                      "an image archive can replace the images of other jobs: pull the "
                      "image from a registry, or add \"%s\" to archive_namespaces of the "
                      "agent's plugin \"%s\"",
                      task->ns, nomad_plugin.name);
}

/* A registry with a port is one that the operator runs, such as "localhost:5000". */
bool image_can_be_pulled(bool hardened, const char *name)
{
    bool is_loopback_address =
        text_has_prefix(name, "127.") && name[strspn(name, DIGITS ".")] == '/';

    return !hardened || !(is_loopback_address || text_has_prefix(name, "localhost/"));
}

char *image_copy_registry(const char *name)
{
    size_t length = strcspn(name, "/");
    char *registry;

    if (!name[length] || (strcspn(name, ".:ABCDEFGHIJKLMNOPQRSTUVWXYZ") >= length &&
                          !text_has_prefix(name, "localhost/")))
        return NULL;
    registry = strndup(name, length);
    if (!registry)
        abort();
    return registry;
}

/* A pattern with "*" would also match the names of S3 buckets. FNM_EXTMATCH could express
 * this rule, but needs stack space for each character of the name. */
static bool registry_is_ecr(const char *registry)
{
    int length = 0;

    (void)sscanf(registry, "%*[0-9].dkr.ecr.%*2[a-z]-%*[a-z-]%*1[0-9].amazonaws.com%n",
                 &length);
    return length > 0 && !registry[length];
}

static bool registry_is_hosted(const char *registry)
{
    static const char *const patterns[] = {
#include "common/engine/registries.tbl.h"
    };

    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++)
        if (fnmatch(patterns[i], registry, 0) == 0)
            return true;
    return registry_is_ecr(registry);
}

/* Returns true for a host with an optional port. Credential helpers insert the registry
 * into a URL, where other characters would select another host than a pattern allows. */
static bool registry_is_valid(const char *registry)
{
    const char *rest = registry + strspn(registry, LETTERS DIGITS ".-_");

    if (*registry == '[')
        rest = word_skip(registry + 1, DIGITS "abcdefABCDEF:", ']');
    return rest && (!*rest || (*rest == ':' && word_skip(rest + 1, DIGITS, '\0')));
}

static int registry_check(struct nomad_task *task, bool hardened,
                          const nomad_strings *allowed, const char *image)
{
    char *named = image_copy_registry(image);
    const char *registry = named ? named : "docker.io";
    bool is_allowed = !hardened || registry_is_hosted(registry);
    int code = 0;

    if (allowed->v) /* an IPv6 address does not match itself as a pattern */
        is_allowed =
            list_contains(allowed, registry) || patterns_match(allowed, registry);
    if (!is_allowed && text_is_pattern(registry + (*registry == '[')))
        code = pattern_refuse(task, "allow_registries");
    else if (!is_allowed)
        code = nomad_fail(task, -EPERM,
                          "the registry \"%s\" is not allowed: list it, and all other "
                          "registries of your jobs, in allow_registries of the agent's "
                          "plugin \"%s\"",
                          registry, nomad_plugin.name);
    else if (!registry_is_valid(registry))
        code = nomad_fail(
            task, -EINVAL,
            "the registry \"%s\" is not a valid name of a host: correct image", registry);
    free(named);
    return code;
}

int rights_check_pull(struct nomad_task *task, bool hardened,
                      const nomad_strings *registries, const char *name)
{
    if (strlen(name) > IMAGE_NAME_MAX)
        return nomad_fail(task, -EINVAL,
                          "the name of the image is longer than %d bytes: correct image",
                          IMAGE_NAME_MAX);
    if (image_can_be_pulled(hardened, name))
        return registry_check(task, hardened, registries, name);
    return nomad_fail(task, -EPERM,
                      "the image \"%s\" cannot be pulled: load it on the node, or use "
                      "another registry (hardened of the agent's plugin \"%s\")",
                      name, nomad_plugin.name);
}

static bool image_is_official(const char *name)
{
    if (text_has_prefix(name, "docker.io/"))
        name += strlen("docker.io/");
    return !strchr(name, '/') || text_has_prefix(name, "library/");
}

/* deny_metadata is not set during a prefetch, so no namespace is exempt. */
bool rights_distrust_publisher(const struct nomad_task *task, bool hardened,
                               const nomad_strings *registries, const char *name)
{
    return hardened && !registries->v && task->network && task->network->has_metadata &&
           !image_is_official(name);
}

int rights_refuse_publisher(struct nomad_task *task, const char *engine, const char *name)
{
    return nomad_fail(task, -EPERM,
                      "the image \"%s\" could make %s request the metadata service "
                      "of this cloud: list all registries of your jobs in "
                      "allow_registries of the agent's plugin \"%s\"",
                      name, engine, nomad_plugin.name);
}

const char *task_get_gpus(const struct nomad_task *task)
{
    for (uint32_t i = 0; i < task->device_env.n; i++)
        if (!strcmp(task->device_env.k[i], GPU_VARIABLE))
            return task->device_env.v[i];
    return NULL;
}

/* The job's `runtime` does not matter: the engine can use NVIDIA's by default. */
const char *rights_get_gpus(const struct nomad_task *task,
                            const struct engine_rights *rights)
{
    const char *assigned = task_get_gpus(task);

    if (assigned || !rights->hardened || rights_are_privileged(rights) ||
        patterns_match(&rights->allow_devices, "nvidia.com/gpu=all"))
        return assigned;
    return "void";
}

/* ---- checks of single options ------------------------------------------------------ */
/* One value that a job has set. Each element of a list or a map is a value of its own. */
struct option_value {
    struct nomad_task *task;
    const struct engine_rights *rights;
    const char *name; /* of the option */
    const char *key;  /* for an entry of a map */
    const char *text;
    int64_t number;
};

static const char *option_describe_gap(const struct option_value *value)
{
    return privilege_describe_gap(value->rights->privilege);
}

static int rights_refuse(const struct option_value *value, const char *option)
{
    return nomad_fail(value->task, -EPERM,
                      "%s is not allowed without %s of the agent's plugin \"%s\"", option,
                      option_describe_gap(value), nomad_plugin.name);
}

static int option_refuse(const struct option_value *value)
{
    return rights_refuse(value, value->name);
}

static int privileged_refuse(const struct option_value *value)
{
    return nomad_fail(value->task, -EPERM,
                      "%s privileged mode is disabled on this Nomad agent "
                      "(it needs %s of the plugin \"%s\")",
                      value->rights->engine, option_describe_gap(value),
                      nomad_plugin.name);
}

static int capability_check(const struct option_value *value)
{
    if (capability_is_withheld(value->rights, value->text))
        return nomad_fail(value->task, -EPERM,
                          "the capability mknod needs %s of the agent's plugin \"%s\"",
                          option_describe_gap(value), nomad_plugin.name);
    if (!*value->text || value->rights->allow_all_caps ||
        capabilities_contain(&value->rights->allow_caps, value->text))
        return 0;
    return nomad_fail(value->task, -EPERM,
                      "driver does not allow the following capabilities: %s (allow_caps "
                      "of the agent's plugin \"%s\")",
                      capability_strip_prefix(value->text), nomad_plugin.name);
}

static int runtime_check(const struct option_value *value)
{
    if (list_contains(&value->rights->allow_runtimes, value->text))
        return 0;
    return nomad_fail(value->task, -EPERM,
                      "requested runtime \"%s\" is not allowed (allow_runtimes of the "
                      "agent's plugin \"%s\")",
                      value->text, nomad_plugin.name);
}

static int device_path_check(const struct option_value *value)
{
    return rights_check_device(value->task, &value->rights->allow_devices, value->text);
}

static int device_mode_check(const struct option_value *value)
{
    if (device_mode_is_valid(value->text))
        return 0;
    return nomad_fail(value->task, -EINVAL,
                      "invalid cgroup_permissions \"%s\": write r, w, m or several",
                      value->text);
}

/* Returns true if an engine can accept the option. This selects only the message. */
static bool security_option_is_known(const char *option)
{
    static const char *const forms[] = {
        "apparmor[:=]?*", "label[:=]?*",       "seccomp[:=]?*",
        "disable",        "mask=?*",           "unmask=?*",
        "proc-opts=?*",   "writable-cgroups*", "no-new-privileges[:=][01tTfF]*"
    };

    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++)
        if (fnmatch(forms[i], option, 0) == 0)
            return true;
    return false;
}

/* Checks a security option. Such options remove restrictions, or name files. `prefix`
 * converts the value to the form that it has in security_opt. */
static int security_check(const struct option_value *value, const char *prefix)
{
    char *option;
    int code = 0;

    if (asprintf(&option, "%s%s", prefix, value->text) < 0)
        abort();
    if (!strcmp(option, "no-new-privileges") ||
        fnmatch("no-new-privileges[:=]true", option, 0) == 0 ||
        patterns_match(&value->rights->allow_security_opts, option))
        code = 0;
    else if (text_is_pattern(option))
        code = pattern_refuse(value->task, "allow_security_opts");
    else if (!security_option_is_known(option))
        code = nomad_fail(
            value->task, -EINVAL,
            "the security option \"%s\" is not known: write seccomp=, apparmor= or "
            "label= with a value, or no-new-privileges",
            option);
    else
        code = nomad_fail(value->task, -EPERM,
                          "the security option \"%s\" is not allowed: add it to "
                          "allow_security_opts of the agent's plugin \"%s\"",
                          option, nomad_plugin.name);
    free(option);
    return code;
}

static int security_option_check(const struct option_value *value)
{
    return security_check(value, "");
}

static int apparmor_check(const struct option_value *value)
{
    return security_check(value, "apparmor=");
}

static int selinux_check(const struct option_value *value)
{
    return security_check(value, "label=");
}

static int namespace_mode_check(const struct option_value *value,
                                const nomad_strings *allowed)
{
    static const char *const own[] = { "none", "private", "shareable" };

    if (names_contain(own, sizeof own / sizeof *own, value->text) ||
        list_contains(allowed, value->text))
        return 0;
    if (!strcmp(value->text, "host"))
        return nomad_fail(value->task, -EPERM,
                          "%s = \"host\" is not allowed: add \"host\" to allowed_modes, "
                          "or set %s, in the client's %s plugin",
                          value->name, option_describe_gap(value), nomad_plugin.name);
    return nomad_fail(value->task, -EPERM,
                      "%s = \"%s\" is not in the %s plugin's allowed_modes", value->name,
                      value->text, nomad_plugin.name);
}

static int pid_mode_check(const struct option_value *value)
{
    return namespace_mode_check(value, &value->rights->pid_modes);
}

static int ipc_mode_check(const struct option_value *value)
{
    return namespace_mode_check(value, &value->rights->ipc_modes);
}

static int userns_mode_check(const struct option_value *value)
{
    return namespace_mode_check(value, &value->rights->userns_modes);
}

static int uts_mode_check(const struct option_value *value)
{
    return namespace_mode_check(value, &value->rights->uts_modes);
}

/* Checks that Podman's userns does not join the namespace of another process. */
static int userns_check(const struct option_value *value)
{
    static const char *const own[] = {
        "", "auto", "host", "keep-id", "nomap", "private",
    };
    size_t length = strcspn(value->text, ":");

    for (size_t i = 0; i < sizeof own / sizeof *own; i++)
        if (strlen(own[i]) == length && !strncmp(value->text, own[i], length))
            return 0;
    return rights_refuse(value, "userns with the namespace of another process");
}

/* Returns true if the mode is the name or the ID of a network that an operator made. */
static bool network_is_named(const char *mode)
{
    static const char *const built_in[] = { "", "bridge", "default", "host", "none" };

    return !names_contain(built_in, sizeof built_in / sizeof *built_in, mode) &&
           !text_has_prefix(mode, "container:");
}

/* Checks that the operator has assigned the job's network to its namespace. Each member
 * of a network can take the addresses and names of the others. Without allow_networks,
 * named networks belong to the namespace "default", so that they need no setting in a
 * cluster of one team. */
static int network_owner_check(const struct option_value *value)
{
    const struct engine_rights *rights = value->rights;
    const char *namespace = value->task->ns;
    bool is_named = network_is_named(rights->network_mode);
    const char *network = is_named ? rights->network_mode : "bridge";
    char *entry;
    int code = 0;

    if (!rights->allow_networks.v &&
        (!rights->hardened || (is_named && !strcmp(namespace, "default"))))
        return 0;
    if (asprintf(&entry, "%s/%s", namespace, network) < 0)
        abort();
    if (patterns_match(&rights->allow_networks, entry))
        code = 0;
    else if (text_is_pattern(entry))
        code = pattern_refuse(value->task, "allow_networks");
    else
        code = nomad_fail(value->task, -EPERM,
                          "%s = \"%s\" is not allowed: add \"%s\" to allow_networks of "
                          "the agent's plugin \"%s\"",
                          value->name, value->text, entry, nomad_plugin.name);
    free(entry);
    return code;
}

static int network_mode_check(const struct option_value *value)
{
    const char *mode = value->text, *alloc_id = value->task->alloc_id;
    size_t length = strlen(mode), id_length = strlen(alloc_id);

    if (value->rights->has_named_networks && network_is_named(mode))
        return network_owner_check(value);
    /* The names of containers end with the ID of their allocation. */
    if (!text_has_prefix(mode, "container:") ||
        (length > id_length && !strcmp(mode + length - id_length, alloc_id)))
        return 0;
    return rights_refuse(value, "network_mode with a container of another allocation");
}

static int extra_network_check(const struct option_value *value)
{
    struct engine_rights rights = *value->rights;
    struct option_value network = *value;
    const char *name = value->text;

    /* The name becomes a part of a URL. */
    if (!network_is_named(name) || *name == '.' ||
        name[strspn(name, LETTERS DIGITS "_.-")])
        return nomad_fail(value->task, -EINVAL,
                          "extra_networks must contain names of user-defined networks");
    rights.network_mode = name;
    network.rights = &rights;
    return rights_are_privileged(&rights) ? 0 : network_owner_check(&network);
}

static bool sysctl_is_contained(const char *key)
{
    static const char *patterns[] = {
#include "common/engine/sysctls.tbl.h"
    };
    const nomad_strings list = { sizeof patterns / sizeof *patterns, patterns };

    return patterns_match(&list, key);
}

/* Returns true if the key names an interface that a probe lacks. The probe would fail
 * before it has tried the other sysctls and the ulimits. */
static bool sysctl_names_interface(const char *key)
{
    return strstr(key, ".conf.") && !strstr(key, ".conf.all.") &&
           !strstr(key, ".conf.default.") && !strstr(key, ".conf.lo.");
}

json_t *rights_select_probed_sysctls(json_t *sysctls)
{
    /* The valid values of these keys depend on each other, or on the user namespace. */
    static const char *dependent[] = { "*.ip_local_port_range",
                                       "*.ip_unprivileged_port_start",
                                       "*.ping_group_range" };
    const nomad_strings skipped = { sizeof dependent / sizeof *dependent, dependent };
    json_t *selected = json_object(), *value;
    const char *key;

    json_object_foreach (sysctls, key, value)
        if (sysctl_is_contained(key) && !patterns_match(&skipped, key) &&
            !sysctl_names_interface(key) && !strstr(json_string_value(value), "${"))
            json_object_set(selected, key, value);
    return selected;
}

static int sysctl_check(const struct option_value *value)
{
    const char *mode = value->rights->network_mode, *key = value->key;

    if (!value->rights->hardened)
        return 0;
    /* Docker joins parameters as "A=1,B=2", so a key or value could name another one. */
    if (key[strspn(key, LETTERS DIGITS "_-.")] ||
        value->text[strspn(value->text, LETTERS DIGITS "_-., \t")])
        return rights_refuse(value, "sysctl with characters such as / or =");
    if (!sysctl_is_contained(key) && !patterns_match(&value->rights->allow_sysctls, key))
        return nomad_fail(value->task, -EPERM,
                          "the sysctl \"%s\" is not allowed: add it to allow_sysctls of "
                          "the agent's plugin \"%s\"",
                          key, nomad_plugin.name);
    /* Runtimes refuse the parameters of the node's namespaces. However, crun does not
     * notice if the network of another container is that of the node. */
    if (text_has_prefix(key, "net") &&
        (text_has_prefix(mode, "container:") || text_has_prefix(mode, "task:")))
        return rights_refuse(value, "sysctl for the network of another task");
    return 0;
}

static int log_server_refuse(struct nomad_task *task)
{
    return nomad_fail(task, -EPERM,
                      "the log server is not allowed: write its address in the logging "
                      "block, and add this address to allow_log_drivers of the agent's "
                      "plugin \"%s\"",
                      nomad_plugin.name);
}

static int log_driver_check(const struct option_value *value)
{
    /* These drivers use neither the node's cloud identity nor a plugin of the engine. */
    static const char *const plain[] = { "",         "fluentd",   "gelf",
                                         "journald", "json-file", "local",
                                         "none",     "splunk",    "syslog" };
    const char *driver = value->rights->log_driver;

    if (list_contains(&value->rights->allow_log_drivers, driver))
        return 0;
    if (value->rights->is_untrusted && value->rights->has_default_log_server)
        return log_server_refuse(value->task);
    if (names_contain(plain, sizeof plain / sizeof *plain, driver))
        return 0;
    if (driver[strspn(driver, LETTERS DIGITS "_-./:@")])
        return nomad_fail(value->task, -EINVAL,
                          "\"%s\" is not the name of a log driver: write a name such as "
                          "json-file or syslog",
                          driver);
    return nomad_fail(value->task, -EPERM,
                      "the log driver \"%s\" is not allowed: write a name such as "
                      "json-file or syslog; if the "
                      "engine has this driver, add it to allow_log_drivers of the "
                      "agent's plugin \"%s\"",
                      driver, nomad_plugin.name);
}

/* Returns true for HOST:PORT, and for URLs whose scheme opens no socket file. */
static bool log_address_is_network(const char *text)
{
    static const char *const schemes[] = { "tcp://", "tcp+tls://", "tls://", "udp://" };

    for (size_t i = 0; i < sizeof schemes / sizeof *schemes; i++)
        if (strncasecmp(text, schemes[i], strlen(schemes[i])) == 0)
            return true;
    return !text[strspn(text, LETTERS DIGITS "_-.:[]")];
}

/* Skips one token inside "{{" and "}}". Returns NULL for anything that can repeat or
 * enlarge a text, such as a variable, range, pad or printf. */
static const char *log_template_skip_token(const char *text)
{
    static const char *const words[] = { "else",  "end",      "eq",    "if",    "index",
                                         "lower", "nil",      "or",    "slice", "split",
                                         "title", "truncate", "upper", "with" };
    size_t length = strspn(text, LETTERS DIGITS "_");

    if (*text && strchr(" ()|-" DIGITS, *text))
        return text + 1;
    if (*text == '.')
        return text + 1 + strspn(text + 1, LETTERS DIGITS "_");
    if (*text == '"') {
        text += 1 + strcspn(text + 1, "\"\\");
        return *text == '"' ? text + 1 : NULL;
    }
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (strlen(words[i]) == length && text_has_prefix(text, words[i]))
            return text + length;
    return NULL;
}

static bool log_template_is_plain(const char *text)
{
    while ((text = strstr(text, "{{"))) {
        text += strlen("{{");
        while (text && !text_has_prefix(text, "}}"))
            text = log_template_skip_token(text);
        if (!text)
            return false;
    }
    return true;
}

/* Returns true if a number with an optional unit, such as "4m", is at most `limit`. */
static bool log_size_is_within(const char *text, int64_t limit)
{
    int64_t size;

    return option_parse_size(text, &size) && size >= 0 && size <= limit;
}

enum log_values {
    LOG_NO_VALUE,
    LOG_ANY_VALUE,
    LOG_BLOCKING, /* The limit of the other mode does not count empty lines. */
    LOG_FEW_FILES,
    LOG_LARGE_FILE,
    LOG_SHORT_TEXT,
    LOG_LISTED_ADDRESS, /* an entry of allow_log_drivers with udp:// */
};

static const struct log_option {
    const char *key;
    enum log_values untrusted;
} log_options[] = {
#include "common/engine/log_options.tbl.h"
};

static const struct log_option *log_option_find(const char *key)
{
    for (size_t i = 0; i < sizeof log_options / sizeof *log_options; i++)
        if (!strcmp(log_options[i].key, key))
            return &log_options[i];
    return NULL;
}

size_t log_text_measure(const char *text)
{
    size_t size = 0;

    for (const unsigned char *byte = (const unsigned char *)text; *byte; byte++)
        size += *byte < ' ' || strchr("\"\\<>&", *byte) ? strlen("\\u0000")
                : *byte >= 0x80                         ? 2
                                                        : 1;
    return size;
}

/* Returns the most bytes that a field of a template produces, or SIZE_MAX. */
static size_t log_field_measure(const struct nomad_task *task, const char *field)
{
    static const struct {
        const char *name;
        size_t size;
    } fields[] = { { "DaemonName", 6 },   { "FullID", 64 },  { "ID", 12 },
                   { "ImageFullID", 71 }, { "ImageID", 12 }, { "ImageName", 71 } };

    if (!strcmp(field, "Name")) /* the name of the task, and the ID of its allocation */
        return strlen(task->name ? task->name : "") + 1 + 36;
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        if (!strcmp(fields[i].name, field))
            return fields[i].size;
    return SIZE_MAX;
}

/* Returns true if the text stays short when the engine expands it as a template. */
static bool log_text_is_short(const struct nomad_task *task, const char *text)
{
    enum { BYTES_MAX = 256 };
    size_t size = log_text_measure(text);

    for (; (text = strstr(text, "{{")); text++) {
        char field[16];
        int length = 0;

        if (sscanf(text, "{{ .%15[A-Za-z] }}%n", field, &length) != 1 || !length ||
            log_field_measure(task, field) > BYTES_MAX)
            return false;
        size = size - (size_t)length + log_field_measure(task, field);
    }
    return size <= BYTES_MAX;
}

/* Returns true if an untrusted job can set this value without allow_log_drivers. */
static bool log_value_is_bounded(const struct nomad_task *task,
                                 const struct log_option *option, const char *text)
{
    /* The end of a container waits while the engine compresses a full file. */
    enum { FILE_BYTES_MIN = 1 << 20, FILE_BYTES_MAX = 1 << 30, FILES_MAX = 100 };
    int64_t bytes;

    switch (option->untrusted) {
    case LOG_ANY_VALUE:
        return true;
    case LOG_BLOCKING:
        return !strcmp(text, "blocking");
    case LOG_SHORT_TEXT:
        return log_text_is_short(task, text);
    case LOG_FEW_FILES:
        return log_size_is_within(text, FILES_MAX);
    case LOG_LARGE_FILE:
        return option_parse_size(text, &bytes) && bytes >= FILE_BYTES_MIN &&
               bytes <= FILE_BYTES_MAX;
    default:
        return false;
    }
}

/* This reason is a mistake of the job, which no permission repairs. */
static const char log_number_missing[] = "is invalid: write a number, such as \"4\"";

/* Returns the reason why a log option needs the operator's permission, or NULL. The
 * engine evaluates these options in its own process, outside of the task's limits. */
static const char *log_option_get_risk(const char *key, const char *text)
{
    static const struct {
        const char *key;
        int64_t limit;
        const char *risk;
    } sizes[] = {
        { "cache-max-file", 10000, "is not a number of at most 10000" },
        { "fluentd-buffer-limit", 16 << 20, "is not a size of at most 16m" },
        { "max-buffer-size", 128 << 20, "is not a size of at most 128m" },
        { "max-file", 10000, "is not a number of at most 10000" },
    };
    bool is_template = !strcmp(key, "tag") && strstr(text, "{{");

    if (!log_option_find(key))
        return "is unknown, or names a file of the node";
    if (strstr(key, "-address") && !log_address_is_network(text))
        return "is not a network address";
    if ((is_template || strstr(key, "-regex")) && strlen(text) > 256)
        return "is longer than 256 bytes";
    if (is_template && !log_template_is_plain(text))
        return "has a template that can exhaust the memory of the engine";
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++)
        if (!strcmp(key, sizes[i].key) && !log_size_is_within(text, sizes[i].limit))
            return strpbrk(text, DIGITS) ? sizes[i].risk : log_number_missing;
    return NULL;
}

bool rights_allow_log_driver(const struct engine_rights *rights, const char *driver)
{
    return list_contains(&rights->allow_log_drivers, driver);
}

/* Docker keeps a container and its ports until the log server has taken all output. */
static int log_server_check_protocol(const struct option_value *value, const char *driver)
{
    if (!value->rights->is_untrusted || text_has_prefix(value->text, "udp://"))
        return 0;
    return nomad_fail(value->task, -EPERM,
                      "the log server \"%s\" can block the stop of the container: use an "
                      "address with udp://, or add \"%s\" to allow_log_drivers of the "
                      "agent's plugin \"%s\"",
                      value->text, driver, nomad_plugin.name);
}

static int log_config_check(const struct option_value *value)
{
    const struct engine_rights *rights = value->rights;
    const char *driver = *rights->log_driver ? rights->log_driver : "json-file";
    const char *risk = log_option_get_risk(value->key, value->text);
    const struct log_option *option = log_option_find(value->key);
    bool is_address = option && option->untrusted == LOG_LISTED_ADDRESS;

    if (rights_allow_log_driver(rights, driver))
        return 0;
    if (is_address && list_contains(&rights->allow_log_drivers, value->text))
        return log_server_check_protocol(value, driver);
    /* The job can run this server itself, and the engine decodes answers of any size. */
    if (rights->hardened && !strcmp(value->key, "fluentd-request-ack") &&
        strspn(value->text, "1tT"))
        risk = "lets the log server exhaust the memory of the engine";
    if (!risk && rights->hardened && is_address && destination_is_denied(value->text))
        return nomad_fail(value->task, -EPERM,
                          "the log option \"%s\" has an invalid address, or one that can "
                          "lead to a local or metadata service: use a standard port of "
                          "syslog, GELF or Fluentd, or add the address to "
                          "allow_log_drivers of the agent's plugin \"%s\"",
                          value->key, nomad_plugin.name);
    if (!risk && rights->is_untrusted && is_address)
        return log_server_refuse(value->task);
    if (!risk && rights->is_untrusted &&
        !log_value_is_bounded(value->task, option, value->text))
        risk = "can exhaust the engine with this value";
    if (!risk)
        return 0;
    if (risk == log_number_missing)
        return nomad_fail(value->task, -EPERM, "the log option \"%s\" %s", value->key,
                          risk);
    return nomad_fail(value->task, -EPERM,
                      "the log option \"%s\" %s: correct it, or add \"%s\" to "
                      "allow_log_drivers of the agent's plugin \"%s\"",
                      value->key, risk, driver, nomad_plugin.name);
}

/* Checks a map of Podman's log options, or a list of such maps. */
static int log_options_check_json(const struct option_value *value, json_t *options)
{
    struct nomad_task *task = value->task;
    const char *key;
    json_t *member;

    for (size_t i = 0; i < json_array_size(options); i++)
        if (log_options_check_json(value, json_array_get(options, i)) < 0)
            return -EPERM;
    json_object_foreach (options, key, member) {
        const char *risk = log_option_get_risk(key, json_text(options, key));

        if (risk == log_number_missing)
            return nomad_fail(task, -EPERM, "the log option \"%s\" %s", key, risk);
        if (risk)
            return nomad_fail(task, -EPERM,
                              "the log option \"%s\" %s: set %s of the "
                              "agent's plugin \"%s\"",
                              key, risk, option_describe_gap(value), nomad_plugin.name);
    }
    return 0;
}

static int log_options_check(const struct option_value *value)
{
    json_t *options = json_loads(value->text, 0, NULL);
    int code = log_options_check_json(value, options);

    json_decref(options);
    return code;
}

/* Checks both ends of the range, because engines read a negative limit as none. */
static int pids_limit_check(const struct option_value *value)
{
    int64_t limit = value->rights->pids_limit;

    if (limit <= 0 || (value->number >= 0 && value->number <= limit))
        return 0;
    return nomad_fail(value->task, -EINVAL,
                      "pids_limit cannot be greater than nomad plugin config pids_limit: "
                      "%lld, or unlimited",
                      (long long)limit);
}

/* Checks a value that takes more of the node than the scheduler has reserved. As for
 * named networks, the namespace "default" needs no setting. */
static int overcommit_check(const struct option_value *value, const char *remedy)
{
    const nomad_strings *listed = &value->rights->overcommit_namespaces;
    const char *namespace = value->task->ns;

    if (namespace_is_granted(listed, value->rights->hardened, namespace))
        return 0;
    return nomad_fail(value->task, -EPERM,
                      "%s%s%s can exceed the task's resources: %s, or add \"%s\" to "
                      "overcommit_namespaces of the agent's plugin \"%s\"",
                      value->name, value->key ? "." : "", value->key ? value->key : "",
                      remedy, namespace, nomad_plugin.name);
}

/* Checks a memory limit. Engines read 0 and negative values as a larger limit or none. */
static int memory_bytes_check(const struct option_value *value, int64_t bytes)
{
    const struct nomad_resources *resources = value->task->resources;

    if (bytes > 0 &&
        (bytes <= resources->memory_bytes || bytes <= resources->memory_max_bytes))
        return 0;
    return overcommit_check(value, "set memory or memory_max instead");
}

static int memory_limit_check(const struct option_value *value)
{
    if (value->number > INT64_MAX >> 20)
        return nomad_fail(value->task, -EINVAL, "%s is too large: write MB", value->name);
    return value->number < 0 ? 0 : memory_bytes_check(value, value->number << 20);
}

/* For this option and the next one, the driver rejects an invalid size later. */
static int memory_swap_check(const struct option_value *value)
{
    int64_t bytes;

    return option_parse_size(value->text, &bytes) ? memory_bytes_check(value, bytes) : 0;
}

static int memory_reservation_check(const struct option_value *value)
{
    int64_t bytes;

    if (!option_parse_size(value->text, &bytes) ||
        (bytes >= 0 && bytes <= value->task->resources->memory_bytes))
        return 0;
    return overcommit_check(value, "set memory instead");
}

/* The option can name cores that other tasks have reserved. */
static int cpuset_check(const struct option_value *value)
{
    return overcommit_check(value, "set cores instead");
}

/* The option replaces the operator's size limit for the files of a container. */
static int storage_option_check(const struct option_value *value)
{
    return overcommit_check(value, "remove it");
}

/* The listed limits give no CPU time or memory beyond the control group. Others raise the
 * priority of the task, or use counters that all processes of a user ID share. */
static int ulimit_check(const struct option_value *value)
{
    static const char *const bounded[] = {
        "as",      "core",   "cpu",   "data", "fsize",  "locks",
        "memlock", "nofile", "nproc", "rss",  "rttime", "stack",
    };

    if (names_contain(bounded, sizeof bounded / sizeof *bounded, value->key))
        return 0;
    return overcommit_check(value, "remove it");
}

/* The driver sends the requests of these attempts without a pause. */
static int attempts_check(const struct option_value *value)
{
    enum { ATTEMPTS_MAX = 1000 };

    if (value->number <= ATTEMPTS_MAX)
        return 0;
    return nomad_fail(value->task, -EINVAL, "%s is too large: write at most %d",
                      value->name, ATTEMPTS_MAX);
}

static int oom_score_check(const struct option_value *value)
{
    if (value->number >= 0 || value->number >= value->rights->oom_score_adj)
        return 0;
    return rights_refuse(value, "a negative oom_score_adj");
}

static int cpu_period_check(const struct option_value *value)
{
    return engine_check_cpu_period(value->task, value->number);
}

/* ---- the options of both drivers --------------------------------------------------- */
struct option_rule {
    const char *pattern; /* name of the option; "mount*" is "mount" and "mounts" */
    enum option_class class;
    int (*check)(const struct option_value *value);
    bool is_privilege; /* allow_privileged replaces the check */
};

#define HARMLESS(name)                                                                   \
    {                                                                                    \
        name, OPTION_HARMLESS, NULL, false                                               \
    }
#define ACCEPTED(name)                                                                   \
    {                                                                                    \
        name, OPTION_ACCEPTED, NULL, false                                               \
    }
#define ALWAYS(name, check)                                                              \
    {                                                                                    \
        name, OPTION_CHECKED, check, false                                               \
    }
#define PRIVILEGE(name, check)                                                           \
    {                                                                                    \
        name, OPTION_CHECKED, check, true                                                \
    }
/* The driver parses the value, and calls the function for the parts that it sends. */
#define PARSED(name, function)                                                           \
    {                                                                                    \
        name, OPTION_CHECKED, NULL, false                                                \
    }

static const struct option_rule option_rules[] = {
    /* rights of the process */
    PRIVILEGE("privileged", privileged_refuse),
    ALWAYS("runtime", runtime_check),
    ALWAYS("cap_add", capability_check),
    HARMLESS("cap_drop"),
    PRIVILEGE("security_opt", security_option_check),
    PRIVILEGE("apparmor_profile", apparmor_check),
    PRIVILEGE("selinux_opts", selinux_check),
    PRIVILEGE("pid_mode", pid_mode_check),
    PRIVILEGE("ipc_mode", ipc_mode_check),
    PRIVILEGE("userns_mode", userns_mode_check),
    PRIVILEGE("uts_mode", uts_mode_check),
    PRIVILEGE("userns", userns_check),
    ACCEPTED("cgroupns"),
    PRIVILEGE("sysctl", sysctl_check),
    HARMLESS("group_add"),
    HARMLESS("isolation"),

    /* images */
    PARSED("image", rights_check_pull),
    PARSED("load", rights_check_archive),
    HARMLESS("auth.username"),
    HARMLESS("auth.password"),
    HARMLESS("auth.email"),
    HARMLESS("auth.server_address"),
    ACCEPTED("auth.tls_verify"),
    HARMLESS("auth_soft_fail"),
    HARMLESS("force_pull"),
    HARMLESS("image_pull_timeout"),

    /* devices and files */
    PARSED("devices", rights_check_device),
    PRIVILEGE("devices.host_path", device_path_check),
    PRIVILEGE("devices.cgroup_permissions", device_mode_check),
    HARMLESS("devices.container_path"),
    PRIVILEGE("init_path", option_refuse), /* Podman mounts this file of the node */
    PARSED("volumes", engine_get_job_source),
    PARSED("volume_driver", rights_check_volume),
    PARSED("mount*.type", rights_check_volume),
    PARSED("mount*.source", engine_get_job_source),
    PARSED("mount*.bind_options.propagation", engine_get_job_source),
    PARSED("mount*.volume_options.driver_config.name", rights_check_volume),
    PARSED("mount*.volume_options.driver_config.options", rights_check_volume),
    HARMLESS("mount*.volume_options.labels"),
    HARMLESS("mount*.volume_options.no_copy"),
    HARMLESS("mount*.tmpfs_options.size"),
    HARMLESS("mount*.tmpfs_options.mode"),
    HARMLESS("mount*.target"),
    HARMLESS("mount*.readonly"),
    HARMLESS("populate_volumes"), /* only volumes that the task can write */
    HARMLESS("require_mounts"),
    HARMLESS("require_mounts_below"),
    HARMLESS("tmpfs"),
    HARMLESS("readonly_rootfs"),
    ALWAYS("storage_opt", storage_option_check),

    /* network */
    PRIVILEGE("network_mode", network_mode_check),
    ALWAYS("extra_networks", extra_network_check),
    PRIVILEGE("ipv4_address", network_owner_check),
    PRIVILEGE("ipv6_address", network_owner_check),
    PRIVILEGE("mac_address", network_owner_check),
    PRIVILEGE("network_aliases", network_owner_check),
    HARMLESS("hostname"), /* others resolve it only in a named network */
    HARMLESS("advertise_ipv6_address"),
    HARMLESS("dns_options"),
    HARMLESS("dns_search_domains"),
    HARMLESS("dns_servers"),
    HARMLESS("extra_hosts"),
    HARMLESS("port_map"),
    HARMLESS("port_protocols"),
    HARMLESS("ports"),

    /* logs */
    PRIVILEGE("logging.type", log_driver_check),
    PRIVILEGE("logging.driver", log_driver_check),
    PRIVILEGE("logging.config", log_config_check),
    PRIVILEGE("logging.options", log_options_check),

    /* limits */
    ALWAYS("cpu_cfs_period", cpu_period_check),
    ALWAYS("memory_hard_limit", memory_limit_check),
    ALWAYS("pids_limit", pids_limit_check),
    PRIVILEGE("oom_score_adj", oom_score_check),
    ALWAYS("cpuset_cpus", cpuset_check),
    ALWAYS("memory_reservation", memory_reservation_check),
    ALWAYS("memory_swap", memory_swap_check),
    ALWAYS("ulimit", ulimit_check),
    HARMLESS("cpu_hard_limit"),
    HARMLESS("memory_swappiness"),
    HARMLESS("shm_size"),

    /* the program */
    HARMLESS("args"),
    HARMLESS("command"),
    ALWAYS("container_exists_attempts", attempts_check),
    HARMLESS("entrypoint"),
    HARMLESS("healthchecks.disable"),
    HARMLESS("init"),
    HARMLESS("interactive"),
    ACCEPTED("labels"),
    HARMLESS("socket"),
    ACCEPTED("tty"), /* Podman refuses it in driver-podman/confine.c */
    HARMLESS("work_dir"),
    HARMLESS("working_dir"),
};

static const struct option_rule *option_find_rule(const char *name)
{
    for (size_t i = 0; i < sizeof option_rules / sizeof *option_rules; i++)
        if (fnmatch(option_rules[i].pattern, name, 0) == 0)
            return &option_rules[i];
    return NULL;
}

enum option_class option_get_class(const char *name)
{
    const struct option_rule *rule = option_find_rule(name);

    return rule ? rule->class : OPTION_UNKNOWN;
}

static int option_check_value(const struct option_value *value)
{
    const struct option_rule *rule = option_find_rule(value->name);

    if (option_get_class(value->name) == OPTION_UNKNOWN)
        return nomad_fail(value->task, -ENOTSUP,
                          "the driver has no rule for the option %s: remove it",
                          value->name);
    if (!rule->check || (rule->is_privilege && rights_are_privileged(value->rights)))
        return 0;
    return rule->check(value);
}

static int block_check(struct option_value block, const struct nomad_schema *schema,
                       const void *object);

/* Checks the values of one member of a block. False, 0 and "" mean that it is not set. */
static int option_check(struct option_value value, const struct nomad_field *field,
                        const void *member)
{
    const nomad_strings *list = member;
    const nomad_blocks *blocks = member;
    const nomad_map *map = member;
    int code = 0;

    switch (field->kind) {
    case NOMAD_BOOL:
        return *(const bool *)member ? option_check_value(&value) : 0;
    case NOMAD_INT:
    case NOMAD_DURATION:
        value.number = *(const int64_t *)member;
        return value.number ? option_check_value(&value) : 0;
    case NOMAD_STRING:
    case NOMAD_ANY:
        value.text = *(const char *const *)member;
        return value.text && *value.text ? option_check_value(&value) : 0;
    case NOMAD_STRINGS:
        for (uint32_t i = 0; code == 0 && i < list->n; i++) {
            value.text = list->v[i];
            code = option_check_value(&value);
        }
        return code;
    case NOMAD_MAP:
        for (uint32_t i = 0; code == 0 && i < map->n; i++) {
            value.key = map->k[i];
            value.text = map->v[i];
            code = option_check_value(&value);
        }
        return code;
    case NOMAD_BLOCK:
        return block_check(value, field->sub, *(void *const *)member);
    case NOMAD_BLOCKS:
        for (uint32_t i = 0; code == 0 && i < blocks->n; i++)
            code = block_check(value, field->sub, blocks->v[i]);
        return code;
    default:
        return nomad_fail(value.task, -ENOTSUP, "the driver cannot check the option %s",
                          value.name);
    }
}

/* Checks the members of `object`, which is NULL if the job has no such block. */
static int block_check(struct option_value block, const struct nomad_schema *schema,
                       const void *object)
{
    int code = 0;

    for (uint32_t i = 0; object && code == 0 && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        struct option_value value = block;
        char name[OPTION_NAME_MAX];

        if (snprintf(name, sizeof name, "%s%s%s", block.name, *block.name ? "." : "",
                     field->name) >= OPTION_NAME_MAX)
            abort();
        value.name = name;
        code = option_check(value, field, (const char *)object + field->offset);
    }
    return code;
}

int rights_check_config(struct nomad_task *task, const struct engine_rights *rights,
                        const struct nomad_schema *schema, const void *config)
{
    struct option_value top = { .task = task, .rights = rights, .name = "" };

    return block_check(top, schema, config);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the body of POST /containers/create (Podman's SpecGenerator). */
#include <inttypes.h>
#include <strings.h>
#include <unistd.h>

#include "common/engine/pids.h"
#include "common/engine/rights.h"
#include "common/task/unknown.h"
#include "common/text/log_words.h"
#include "podman.h"

#define USER_NAMESPACE_IDS 65536
#define LOG_SIZE_DEFAULT "1g" /* large, because Podman can lose lines at this size */

char *container_name(const struct nomad_task *t, const char *task)
{
    char *name;

    if (asprintf(&name, "%s-%s", task, t->alloc_id) < 0)
        abort();
    return name;
}

static int put_size(struct nomad_task *task, json_t *object, const char *key,
                    const char *name, const char *text)
{
    int64_t n;

    if (!*text)
        return 0;
    if (!option_parse_size(text, &n))
        return nomad_fail(task, -EINVAL,
                          "%s \"%s\" is not a valid size; write a size such as \"100m\"",
                          name, text);
    json_object_set_new(object, key, json_integer(n));
    return 0;
}

static void put_true(json_t *object, const char *key, bool is)
{
    if (is)
        json_object_set_new(object, key, json_true());
}

/* ---- limits ------------------------------------------------------------------------ */
/* The engine would refuse these values only after an update has stopped the old task. */
static int memory_check_options(struct nomad_task *task, const json_t *memory)
{
    json_int_t limit = json_int(memory, "limit"), swap = json_int(memory, "swap");

    if (swap > 0 && swap < limit)
        return nomad_fail(
            task, -EINVAL,
            "memory_swap includes the memory, so it needs at least the %lld "
            "MB of resources: raise it, or remove it",
            limit >> 20);
    if (json_int(memory, "reservation") > limit)
        return nomad_fail(
            task, -EINVAL,
            "memory_reservation exceeds the %lld MB of resources: lower it, "
            "or raise memory",
            limit >> 20);
    if (json_int(memory, "swappiness") > 100)
        return nomad_fail(task, -EINVAL, "memory_swappiness must be from 0 to 100");
    return 0;
}

static int limits_set_memory(struct nomad_task *task, const struct config *config,
                             json_t *limits)
{
    const struct nomad_resources *resources = task->resources;
    int64_t hard = resources->memory_max_bytes > resources->memory_bytes
                       ? resources->memory_max_bytes
                       : resources->memory_bytes;
    json_t *m =
        json_pack("{s:I,s:I}", "limit", (json_int_t)hard, "swap", (json_int_t)hard);
    int e;

    json_object_set_new(limits, "memory", m);
    if (hard > resources->memory_bytes)
        json_object_set_new(m, "reservation", json_integer(resources->memory_bytes));
    if (config->memory_swappiness >= 0)
        json_object_set_new(m, "swappiness", json_integer(config->memory_swappiness));
    e = put_size(task, m, "reservation", "memory_reservation",
                 config->memory_reservation);
    e = e < 0 ? e : put_size(task, m, "swap", "memory_swap", config->memory_swap);
    return e < 0 ? e : memory_check_options(task, m);
}

json_t *engine_cpus(const char *cpus)
{
    return json_pack("{s:{s:s}}", "cpu", "cpus", cpus);
}

static void limits_set_cpu(const struct nomad_task *task, const struct config *config,
                           json_t *limits)
{
    const struct nomad_resources *resources = task->resources;
    json_t *object =
        json_pack("{s:I}", "shares", (json_int_t)engine_cpu_shares(resources->cpu_mhz));

    json_object_set_new(limits, "cpu", object);
    json_put_text(object, "cpus",
                  *resources->cpuset ? resources->cpuset : cores_get_shared());
    if (config->cpu_hard_limit) {
        int64_t quota_us;
        int64_t period_us = engine_get_cpu_limit(task, config->cpu_cfs_period, &quota_us);

        json_object_set_new(object, "period", json_integer(period_us));
        json_object_set_new(object, "quota", json_integer(quota_us));
    }
}

/* ---- mounts ------------------------------------------------------------------------ */
static void mounts_add_bind(json_t *list, const char *src, const char *dst,
                            const char *options, const char *label)
{
    json_t *object = json_array(), *m;
    char text[512], *rest = text;

    json_array_append_new(object, json_string("rbind"));
    snprintf(text, sizeof text, "%s,%s", options, label);
    for (char *word; (word = strsep(&rest, ","));)
        if (*word)
            json_array_append_new(object, json_string(word));
    m = json_pack("{s:s,s:s,s:s,s:o}", "type", "bind", "source", src, "destination", dst,
                  "options", object);
    json_array_append_new(list, m);
}

/* Adds a mount of a path that the host has set. */
static int mounts_add_host_path(struct nomad_task *task, json_t *list, const char *path,
                                const char *target, const char *options,
                                const char *label)
{
    char source[PATH_MAX];
    int code = engine_get_source(task, path, source);

    if (code == 0)
        mounts_add_bind(list, source, target, options, label);
    return code;
}

static int mounts_add_volumes(struct nomad_task *task, const struct config *config,
                              json_t *list)
{
    const struct settings *settings = task->instance->config;
    const char *label = settings->volumes ? settings->volumes->selinuxlabel : "";

    for (uint32_t i = 0; i < config->volumes.n; i++) {
        char text[4096], path[PATH_MAX], *dst, *options;
        int r;

        snprintf(text, sizeof text, "%s", config->volumes.v[i]);
        dst = strchr(text, ':');
        if (!dst)
            return nomad_fail(task, -EINVAL,
                              "invalid volume \"%s\": it must be source:target", text);
        *dst++ = '\0';
        options = strchr(dst, ':');
        if (options)
            *options++ = '\0';
        r = engine_get_job_source(task, settings->volumes && settings->volumes->enabled,
                                  text, dst, options, path);
        if (r < 0)
            return r;
        mounts_add_bind(list, path, dst, options ? options : "", label);
    }
    return 0;
}

/* Adds a CDI name, or "PATH[:TARGET][:MODE]". Podman receives a text that is built from
 * the checked parts, so that it cannot split the job's text differently. */
static int devices_add(struct nomad_task *task, json_t *devices, const char *entry)
{
    const struct settings *settings = task->instance->config;
    bool is_privileged = task_find_privilege_gap(task) == PRIVILEGE_GRANTED;
    const char *source, *target, *mode;
    char *copy, *rest;
    int code = 0;

    if (device_is_cdi_name(entry)) {
        json_array_append_new(devices, json_pack("{s:s}", "path", entry));
        if (is_privileged)
            return 0;
        return rights_check_device(task, &settings->allow_devices, entry);
    }
    rest = copy = strdup(entry);
    if (!copy)
        abort();
    target = source = strsep(&rest, ":");
    if (rest && *rest == '/')
        target = strsep(&rest, ":");
    mode = rest && *rest ? rest : "rwm";
    if (*source != '/' || !device_mode_is_valid(mode))
        code = nomad_fail(task, -EINVAL,
                          "invalid device \"%s\": write /PATH[:/TARGET][:rwm] or "
                          "VENDOR/CLASS=NAME",
                          entry);
    else if (!is_privileged)
        code = rights_check_device(task, &settings->allow_devices, source);
    if (code == 0)
        json_array_append_new(
            devices,
            json_pack("{s:o}", "path", json_sprintf("%s:%s:%s", source, target, mode)));
    free(copy);
    return code;
}

static int body_set_mounts(struct nomad_task *task, const struct config *config,
                           json_t *body)
{
    const struct settings *settings = task->instance->config;
    const char *label = settings->volumes ? settings->volumes->selinuxlabel : "";
    json_t *list = json_array(), *devices = json_array();
    int code;

    json_object_set_new(body, "mounts", list);
    json_object_set_new(body, "devices", devices);
    code = mounts_add_host_path(task, list, task->shared_dir, "/alloc", "", label);
    if (code == 0)
        code = mounts_add_host_path(task, list, task->local_dir, "/local", "", label);
    if (code == 0)
        code = mounts_add_host_path(task, list, task->secrets_dir, "/secrets", "", label);
    for (uint32_t i = 0; code == 0 && i < task->mounts.n; i++) {
        const struct nomad_mount *mount = task->mounts.v[i];
        const char *propagation =
            engine_get_propagation(mount, config->privileged, &config->cap_add);
        char options[32], source[PATH_MAX];

        snprintf(options, sizeof options, "%s,%s", mount->readonly ? "ro" : "rw",
                 propagation ? propagation : "rprivate");
        code = engine_get_volume_source(task, mount, !task_is_trusted(task), source);
        if (code == 0)
            mounts_add_bind(list, source, mount->task_path, options,
                            mount->selinux_label ? mount->selinux_label : "");
    }
    for (uint32_t i = 0; i < config->tmpfs.n; i++)
        json_array_append_new(list,
                              json_pack("{s:s,s:s,s:s}", "type", "tmpfs", "source",
                                        "tmpfs", "destination", config->tmpfs.v[i]));
    for (uint32_t i = 0; code == 0 && i < config->devices.n; i++)
        code = devices_add(task, devices, config->devices.v[i]);
    for (uint32_t i = 0; i < task->devices.n; i++) {
        const struct nomad_device_file *file = task->devices.v[i];

        json_array_append_new(
            devices, json_pack("{s:o}", "path",
                               json_sprintf("%s:%s:%s", file->host_path, file->task_path,
                                            file->permissions)));
    }
    return code < 0 ? code : mounts_add_volumes(task, config, list);
}

/* ---- network ----------------------------------------------------------------------- */
static const struct nomad_port *podman_port_find(const struct nomad_task *task,
                                                 const char *label)
{
    for (uint32_t i = 0; i < task->ports.n; i++)
        if (!strcmp(((struct nomad_port *)task->ports.v[i])->label, label))
            return task->ports.v[i];
    return NULL;
}

static int port_publish(struct nomad_task *task, const char *label, const char *image,
                        json_t *body)
{
    const struct config *config = task->config;
    const char *mapped = text_map_get(&config->port_map, label);
    const struct nomad_port *port = podman_port_find(task, label);
    long inside = strtol(mapped, NULL, 10);

    if (!port)
        return nomad_fail(task, -EINVAL, "Port \"%s\" not found, check network block",
                          label);
    if (port->to > 0)
        inside = port->to;
    else if (*mapped && inside == 0)
        inside = engine_find_exposed_port(task, port, image, true);
    if (inside > 0)
        engine_set_port_variables(json_object_get(body, "env"), port, inside);
    json_array_append_new(json_object_get(body, "portmappings"),
                          json_pack("{s:s,s:I,s:I,s:s}", "host_ip", port->host_ip,
                                    "host_port", (json_int_t)port->value,
                                    "container_port",
                                    (json_int_t)(inside > 0 ? inside : port->value),
                                    "protocol", "tcp,udp"));
    return 0;
}

static int body_set_ports(struct nomad_task *task, const struct config *config,
                          json_t *body, const char *image)
{
    int r = 0;

    json_object_set_new(body, "portmappings", json_array());
    for (uint32_t i = 0; r == 0 && i < config->ports.n; i++)
        r = port_publish(task, config->ports.v[i], image, body);
    for (uint32_t i = 0; r == 0 && i < config->port_map.n; i++) {
        bool published = false;

        for (uint32_t k = 0; k < config->ports.n; k++)
            published = published || !strcmp(config->ports.v[k], config->port_map.k[i]);
        if (!published)
            r = port_publish(task, config->port_map.k[i], image, body);
    }
    return r;
}

static void body_set_namespace(json_t *body, const char *key, const char *mode,
                               const char *value)
{
    json_object_set_new(body, key,
                        json_pack("{s:s,s:s}", "nsmode", mode, "value", value));
}

static int body_set_network(struct nomad_task *task, const struct config *config,
                            json_t *body, const char *image)
{
    const struct nomad_task_network *network = task->network;
    const char *mode = config->network_mode;
    char *name;

    json_put_strings(body, "dns_server", &network->dns_servers);
    json_put_strings(body, "dns_search", &network->dns_searches);
    json_put_strings(body, "dns_option", &network->dns_options);
    json_put_strings(body, "hostadd", &config->extra_hosts);
    json_put_text(body, "hostname",
                  *config->hostname ? config->hostname : network->hostname);
    if (!*mode && *network->netns) {
        body_set_namespace(body, "netns", "path",
                           network->netns); /* ports belong to the group's network */
    } else if (!strncmp(mode, "task:", 5)) {
        name = container_name(task, mode + 5);
        body_set_namespace(body, "netns", "container", name);
        free(name);
    } else if (!strncmp(mode, "container:", 10)) {
        body_set_namespace(body, "netns", "container", mode + 10);
    } else if (!*mode || !strcmp(mode, "bridge") || !strncmp(mode, "slirp4netns", 11)) {
        body_set_namespace(body, "netns", *mode ? mode : "bridge", "");
        return body_set_ports(task, config, body, image);
    } else if (!strcmp(mode, "host") || !strcmp(mode, "none")) {
        body_set_namespace(body, "netns", mode, "");
    } else if (!engine_is_dry_run(task) || !option_is_unknown(mode)) {
        return nomad_fail(task, -EINVAL, "Unknown/Unsupported network mode: %s", mode);
    }
    return 0;
}

/* ---- confinement ------------------------------------------------------------------- */
static int body_set_security(struct nomad_task *task, const struct config *config,
                             json_t *body)
{
    json_t *labels = json_from_strings(&config->selinux_opts);
    const struct engine_rights rights = task_get_rights(task, config);
    const char *mode = config->userns;

    put_true(body, "privileged", config->privileged);
    put_true(body, "read_only_filesystem", config->readonly_rootfs);
    json_object_set_new(body, "cap_add", capabilities_list(&config->cap_add));
    if (rights_are_privileged(&rights))
        json_object_set_new(body, "cap_drop", capabilities_list(&config->cap_drop));
    else
        json_object_set_new(body, "cap_drop",
                            capabilities_list_dropped(&rights, &config->cap_drop));
    json_put_text(body, "apparmor_profile", config->apparmor_profile);
    for (uint32_t i = 0; i < config->security_opt.n; i++) {
        const char *o = config->security_opt.v[i], *value = strpbrk(o, "=:");

        value = value ? value + 1 : "";
        if (!strncmp(o, "no-new-privileges", 17))
            json_object_set_new(body, "no_new_privileges",
                                json_boolean(strcmp(value, "false")));
        else if (!strncmp(o, "seccomp", 7))
            json_put_text(body, "seccomp_profile_path", value);
        else if (!strncmp(o, "apparmor", 8))
            json_put_text(body, "apparmor_profile", value);
        else if (!strncmp(o, "label", 5))
            json_array_append_new(labels, json_string(value));
        else {
            json_decref(labels);
            return nomad_fail(task, -EINVAL, "security_opt \"%s\" is not supported", o);
        }
    }
    json_object_set_new(body, "selinux_opts", labels);
    /* The API of Podman 4 ignores the mode "auto" without these mappings. Without a
     * size, Podman opens /etc/passwd of the image and follows links to the node, while it
     * holds the locks of its storage (CVE-2024-9676). */
    if (!strcmp(mode, "auto"))
        json_object_set_new(body, "idmappings",
                            json_pack("{s:b,s:{s:i}}", "AutoUserNs", true,
                                      "AutoUserNsOpts", "Size", USER_NAMESPACE_IDS));
    else if (!strncmp(mode, "auto:", strlen("auto:")))
        return nomad_fail(
            task, -ENOTSUP,
            "userns: the options of auto are not supported; write \"auto\"");
    if (*mode) {
        size_t n = strcspn(mode, ":");
        char kind[32];

        snprintf(kind, sizeof kind, "%.*s", (int)n, mode);
        body_set_namespace(body, "userns", kind, mode[n] ? mode + n + 1 : "");
    }
    return 0;
}

/* ---- the complete request ---------------------------------------------------------- */
static int body_set_entrypoint(struct nomad_task *task, const struct config *config,
                               json_t *body)
{
    json_t *value = config->entrypoint.json && *config->entrypoint.json
                        ? json_loads(config->entrypoint.json, JSON_DECODE_ANY, NULL)
                        : NULL;

    if (!value || json_is_null(value)) {
        json_decref(value);
        return 0;
    }
    if (json_is_string(value))
        value = json_pack("[o]", value);
    json_object_set_new(body, "entrypoint", value);
    return json_is_array(value)
               ? 0
               : nomad_fail(task, -EINVAL, "entrypoint must be a string or a list");
}

static void body_set_process(struct nomad_task *task, const struct config *config,
                             const struct engine_rights *rights, json_t *body)
{
    json_t *env = json_object(), *cmd = json_array();
    const char *gpus = rights_get_gpus(task, rights);

    for (const char *const *e = task->env; e && *e; e++) {
        const char *value = strchr(*e, '=');
        char *key = value ? strndup(*e, (size_t)(value - *e)) : NULL;

        if (key)
            json_object_set_new(env, key, log_text(value + 1, strlen(value + 1)));
        free(key);
    }
    if (gpus)
        json_object_set_new(env, GPU_VARIABLE, json_string(gpus));
    json_object_set_new(body, "env", env);
    if (*config->command)
        json_array_append_new(cmd, json_string(config->command));
    for (uint32_t i = 0; i < config->args.n; i++)
        json_array_append_new(cmd, json_string(config->args.v[i]));
    if (json_array_size(cmd))
        json_object_set(body, "command", cmd);
    json_decref(cmd);
    json_put_text(body, "user", task->user);
    json_put_text(body, "work_dir", config->working_dir);
    put_true(body, "terminal", config->tty);
    put_true(body, "init", config->init);
    json_put_text(body, "init_path", config->init_path);
}

/* Podman mounts its init program from the node. An untrusted container gets a read-only
 * source, and no init program by a default of containers.conf. */
static int body_protect_init(struct nomad_task *task, const struct config *config,
                             json_t *body)
{
    static const char *const programs[] = { "/usr/local/libexec/podman/catatonit",
                                            "/usr/libexec/podman/catatonit",
                                            "/usr/lib/podman/catatonit",
                                            "/usr/bin/catatonit" };
    struct nomad_mount mount = { .size = sizeof mount, .readonly = true };
    char source[PATH_MAX];
    int code;

    json_object_set_new(body, "init", json_boolean(config->init));
    if (!config->init || *config->init_path)
        return 0;
    for (size_t i = 0; !mount.host_path && i < sizeof programs / sizeof *programs; i++)
        if (access(programs[i], F_OK) == 0)
            mount.host_path = programs[i];
    if (!mount.host_path)
        return nomad_fail(task, -EPERM,
                          "init needs the program catatonit on the node: install it, or "
                          "list \"%s\" in old_runtime_namespaces of the agent's plugin "
                          "\"podman\"",
                          task->ns);
    code = engine_get_volume_source(task, &mount, true, source);
    if (code == 0)
        json_object_set_new(body, "init_path", json_string(source));
    return code;
}

/* Sets the log driver. Its options are one map or a list of maps. Podman keeps its own
 * copy of the output, which it empties at the limit. */
static int body_set_logging(struct nomad_task *task, const struct config *config,
                            json_t *body)
{
    bool journal = config->logging && !strcmp(config->logging->driver, "journald");
    json_t *object = json_pack("{s:s}", "driver", journal ? "journald" : "k8s-file"),
           *all = json_object(), *value, *one;
    size_t i;

    value = config->logging && config->logging->options.json
                ? json_loads(config->logging->options.json, 0, NULL)
                : NULL;
    if (json_is_object(value))
        json_object_update(all, value);
    json_array_foreach (value, i, one)
        json_object_update(all, one);
    json_decref(value);
    json_object_set_new(object, "options", all);
    json_object_set_new(body, "log_configuration", object);
    return put_size(task, object, "size", "the log option max-size",
                    *json_text(all, "max-size") ? json_text(all, "max-size")
                                                : LOG_SIZE_DEFAULT);
}

static void body_set_labels(const struct nomad_task *task, const struct config *config,
                            json_t *body)
{
    json_t *object = json_from_map(&config->labels);

    json_object_set_new(object, ALLOC_LABEL, json_string(task->alloc_id));
    joiner_set_labels(task, object);
    json_object_set_new(object, TASK_LABEL, json_string(task->id));
    json_object_set_new(body, "labels", object);
}

json_t *container_json(struct nomad_task *task, const char *image)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    json_t *body = json_object(), *limits = json_object();
    struct engine_rights rights = task_get_rights(task, config);
    char *name = container_name(task, task->name);
    int64_t pids = pids_get_limit(task, config->pids_limit);
    int r;

    json_put_text(body, "name", name);
    free(name);
    json_put_text(body, "image", image);
    body_set_process(task, config, &rights, body);
    body_set_labels(task, config, body);
    json_object_set_new(body, "resource_limits", limits);
    if (pids > 0)
        json_object_set_new(limits, "pids",
                            json_pack("{s:I}", "limit", (json_int_t)pids));
    if (config->sysctl.n)
        json_object_set_new(body, "sysctl", json_from_map(&config->sysctl));
    r = rights_check_config(task, &rights, &config_schema, config);
    if (r == 0)
        r = rights_check_read_only(task, &rights,
                                   settings->volumes && settings->volumes->enabled);
    if (r == 0 && !task_is_trusted(task))
        r = body_protect_init(task, config, body);
    if (r == 0)
        limits_set_cpu(task, config, limits);
    r = r < 0 ? r : body_set_logging(task, config, body);
    r = r < 0 ? r : body_set_entrypoint(task, config, body);
    r = r < 0 ? r : limits_set_memory(task, config, limits);
    r = r < 0 ? r : put_size(task, body, "shm_size", "shm_size", config->shm_size);
    r = r < 0 ? r
              : engine_set_ulimits(
                    task, &config->ulimit, body,
                    (const char *const[]){ "r_limits", "type", "soft", "hard" });
    if (r == 0)
        r = engine_check_lengths(task, json_object_get(body, "entrypoint"),
                                 json_object_get(body, "command"), &config->ulimit);
    r = r < 0 ? r : body_set_mounts(task, config, body);
    r = r < 0 ? r : body_set_network(task, config, body, image);
    r = r < 0 ? r : engine_check_hostname(task, json_text(body, "hostname"));
    r = r < 0 ? r : body_set_security(task, config, body);
    if (r < 0) {
        json_decref(body);
        return NULL;
    }
    return body;
}

/* Writes the ulimits itself: Podman 4 reads them as unsigned numbers of 64 bits, which
 * Jansson cannot write. Their names are those of ulimit_parse(), and need no escapes. */
static char *body_format(const json_t *body)
{
    json_t *others = json_deep_copy(body), *limit;
    char *result;
    size_t size, i;
    FILE *out = open_memstream(&result, &size);

    if (!out)
        abort();
    fputs("{\"r_limits\":[", out);
    json_array_foreach (json_object_get(body, "r_limits"), i, limit)
        fprintf(out, "%s{\"type\":\"%s\",\"soft\":%" PRIu64 ",\"hard\":%" PRIu64 "}",
                i ? "," : "", json_text(limit, "type"), (uint64_t)json_int(limit, "soft"),
                (uint64_t)json_int(limit, "hard"));
    fputs("],", out);
    json_object_del(others, "r_limits");
    if (json_dumpf(others, out, JSON_COMPACT | JSON_EMBED) < 0 || fputc('}', out) < 0 ||
        fclose(out) != 0)
        abort();
    json_decref(others);
    return result;
}

int container_post(struct nomad_task *task, const json_t *body, struct http_answer *ret)
{
    const char *key = "Content-Type", *value = "application/json";
    char *text = body_format(body);
    struct nomad_http_request request = { .method = "POST",
                                          .headers = { 1, &key, &value },
                                          .body = text,
                                          .body_n = strlen(text) };
    int code = engine_request_limited(task, task->instance, request, NULL, ret,
                                      "/containers/create");

    free(text);
    return code;
}

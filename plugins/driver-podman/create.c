/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the body of POST /containers/create (Podman's SpecGenerator). */
#include <strings.h>
#include <unistd.h>

#include "common/engine/pids.h"
#include "common/engine/rights.h"
#include "podman.h"

char *container_name(const struct nomad_task *t, const char *task)
{
    char *name;

    if (asprintf(&name, "%s-%s", task, t->alloc_id) < 0)
        abort();
    return name;
}

/* Parses a size such as "100m" to bytes; -1 means unlimited. Returns false if it is
 * invalid. */
static bool size_parse(const char *text, int64_t *ret)
{
    static const char units[] = "bkmg";
    char *end;
    const char *unit;

    *ret = strtoll(text, &end, 10);
    if (end == text)
        return false;
    unit = *end ? strchr(units, *end | 32) : units;
    if (!unit || (*end && end[1]) || *ret > INT64_MAX >> 10 * (unit - units))
        return false;
    if (*ret > 0)
        *ret <<= 10 * (unit - units);
    return true;
}

static int put_size(struct nomad_task *t, json_t *o, const char *key, const char *name,
                    const char *text)
{
    int64_t n;

    if (!*text)
        return 0;
    if (!size_parse(text, &n))
        return nomad_fail(t, -EINVAL,
                          "%s \"%s\" is not a valid size; write a size such as \"100m\"",
                          name, text);
    json_object_set_new(o, key, json_integer(n));
    return 0;
}

static void put_true(json_t *o, const char *key, bool is)
{
    if (is)
        json_object_set_new(o, key, json_true());
}

/* ---- limits ------------------------------------------------------------------------ */
static int limits_set_memory(struct nomad_task *t, const struct config *c, json_t *limits)
{
    const struct nomad_resources *r = t->resources;
    int64_t hard =
        r->memory_max_bytes > r->memory_bytes ? r->memory_max_bytes : r->memory_bytes;
    json_t *m =
        json_pack("{s:I,s:I}", "limit", (json_int_t)hard, "swap", (json_int_t)hard);
    int e;

    json_object_set_new(limits, "memory", m);
    if (hard > r->memory_bytes)
        json_object_set_new(m, "reservation", json_integer(r->memory_bytes));
    if (c->memory_swappiness >= 0)
        json_object_set_new(m, "swappiness", json_integer(c->memory_swappiness));
    e = put_size(t, m, "reservation", "memory_reservation", c->memory_reservation);
    return e < 0 ? e : put_size(t, m, "swap", "memory_swap", c->memory_swap);
}

json_t *engine_cpus(const char *cpus)
{
    return json_pack("{s:{s:s}}", "cpu", "cpus", cpus);
}

static void limits_set_cpu(const struct nomad_task *t, const struct config *c,
                           json_t *limits)
{
    const struct nomad_resources *r = t->resources;
    json_t *o = json_pack("{s:I}", "shares", (json_int_t)engine_cpu_shares(r->cpu_mhz));

    json_object_set_new(limits, "cpu", o);
    json_put_text(o, "cpus", *r->cpuset ? r->cpuset : cores_get_shared());
    if (c->cpu_hard_limit) {
        double all = (double)(c->cpu_cfs_period * sysconf(_SC_NPROCESSORS_ONLN));

        json_object_set_new(o, "period", json_integer(c->cpu_cfs_period));
        json_object_set_new(o, "quota",
                            json_integer((int64_t)(r->cpu_percent / 100 * all)));
    }
}

/* ---- mounts ------------------------------------------------------------------------ */
static void mounts_add_bind(json_t *list, const char *src, const char *dst,
                            const char *options, const char *label)
{
    json_t *o = json_array(), *m;
    char text[512], *rest = text;

    json_array_append_new(o, json_string("rbind"));
    snprintf(text, sizeof text, "%s,%s", options, label);
    for (char *word; (word = strsep(&rest, ","));)
        if (*word)
            json_array_append_new(o, json_string(word));
    m = json_pack("{s:s,s:s,s:s,s:o}", "type", "bind", "source", src, "destination", dst,
                  "options", o);
    json_array_append_new(list, m);
}

/* Adds a mount of a path that the host has set. */
static int mounts_add_host_path(struct nomad_task *t, json_t *list, const char *path,
                                const char *target, const char *options,
                                const char *label)
{
    char source[PATH_MAX];
    int code = engine_get_source(t, path, source);

    if (code == 0)
        mounts_add_bind(list, source, target, options, label);
    return code;
}

static int mounts_add_volumes(struct nomad_task *t, const struct config *c, json_t *list)
{
    const struct settings *s = t->instance->config;
    const char *label = s->volumes ? s->volumes->selinuxlabel : "";

    for (uint32_t i = 0; i < c->volumes.n; i++) {
        char text[4096], path[PATH_MAX], *dst, *options;
        int r;

        snprintf(text, sizeof text, "%s", c->volumes.v[i]);
        dst = strchr(text, ':');
        if (!dst)
            return nomad_fail(t, -EINVAL,
                              "invalid volume \"%s\": it must be source:target", text);
        *dst++ = '\0';
        options = strchr(dst, ':');
        if (options)
            *options++ = '\0';
        r = engine_get_job_source(t, s->volumes && s->volumes->enabled, text, dst,
                                  options, path);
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
    const char *source, *target, *mode;
    char *copy, *rest;
    int code = 0;

    if (device_is_cdi_name(entry)) {
        json_array_append_new(devices, json_pack("{s:s}", "path", entry));
        if (settings->allow_privileged)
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
    else if (!settings->allow_privileged)
        code = rights_check_device(task, &settings->allow_devices, source);
    if (code == 0)
        json_array_append_new(
            devices,
            json_pack("{s:o}", "path", json_sprintf("%s:%s:%s", source, target, mode)));
    free(copy);
    return code;
}

static int body_set_mounts(struct nomad_task *t, const struct config *c, json_t *body)
{
    const struct settings *s = t->instance->config;
    const char *label = s->volumes ? s->volumes->selinuxlabel : "";
    json_t *list = json_array(), *devices = json_array();
    int code;

    json_object_set_new(body, "mounts", list);
    json_object_set_new(body, "devices", devices);
    code = mounts_add_host_path(t, list, t->shared_dir, "/alloc", "", label);
    if (code == 0)
        code = mounts_add_host_path(t, list, t->local_dir, "/local", "", label);
    if (code == 0)
        code = mounts_add_host_path(t, list, t->secrets_dir, "/secrets", "", label);
    for (uint32_t i = 0; code == 0 && i < t->mounts.n; i++) {
        const struct nomad_mount *m = t->mounts.v[i];
        const char *propagation = engine_get_propagation(m, c->privileged, &c->cap_add);
        char options[32];

        snprintf(options, sizeof options, "%s,%s", m->readonly ? "ro" : "rw",
                 propagation ? propagation : "rprivate");
        code = mounts_add_host_path(t, list, m->host_path, m->task_path, options,
                                    m->selinux_label ? m->selinux_label : "");
    }
    for (uint32_t i = 0; i < c->tmpfs.n; i++)
        json_array_append_new(list, json_pack("{s:s,s:s,s:s}", "type", "tmpfs", "source",
                                              "tmpfs", "destination", c->tmpfs.v[i]));
    for (uint32_t i = 0; code == 0 && i < c->devices.n; i++)
        code = devices_add(t, devices, c->devices.v[i]);
    for (uint32_t i = 0; i < t->devices.n; i++) {
        const struct nomad_device_file *d = t->devices.v[i];

        json_array_append_new(devices,
                              json_pack("{s:o}", "path",
                                        json_sprintf("%s:%s:%s", d->host_path,
                                                     d->task_path, d->permissions)));
    }
    return code < 0 ? code : mounts_add_volumes(t, c, list);
}

/* ---- network ----------------------------------------------------------------------- */
static const struct nomad_port *podman_port_find(const struct nomad_task *t,
                                                 const char *label)
{
    for (uint32_t i = 0; i < t->ports.n; i++)
        if (!strcmp(((struct nomad_port *)t->ports.v[i])->label, label))
            return t->ports.v[i];
    return NULL;
}

static int port_publish(struct nomad_task *t, const char *label, const char *image,
                        json_t *list)
{
    const struct config *c = t->config;
    const char *mapped = text_map_get(&c->port_map, label);
    const struct nomad_port *p = podman_port_find(t, label);
    long inside = strtol(mapped, NULL, 10);

    if (!p)
        return nomad_fail(t, -EINVAL, "Port \"%s\" not found, check network block",
                          label);
    if (p->to > 0)
        inside = p->to;
    else if (*mapped && inside == 0)
        inside = engine_find_exposed_port(t, p, image, true);
    json_array_append_new(list,
                          json_pack("{s:s,s:I,s:I,s:s}", "host_ip", p->host_ip,
                                    "host_port", (json_int_t)p->value, "container_port",
                                    (json_int_t)(inside > 0 ? inside : p->value),
                                    "protocol", "tcp,udp"));
    return 0;
}

static int body_set_ports(struct nomad_task *t, const struct config *c, json_t *body,
                          const char *image)
{
    json_t *list = json_array();
    int r = 0;

    json_object_set_new(body, "portmappings", list);
    for (uint32_t i = 0; r == 0 && i < c->ports.n; i++)
        r = port_publish(t, c->ports.v[i], image, list);
    for (uint32_t i = 0; r == 0 && i < c->port_map.n; i++) {
        bool published = false;

        for (uint32_t k = 0; k < c->ports.n; k++)
            published = published || !strcmp(c->ports.v[k], c->port_map.k[i]);
        if (!published)
            r = port_publish(t, c->port_map.k[i], image, list);
    }
    return r;
}

static void body_set_namespace(json_t *body, const char *key, const char *mode,
                               const char *value)
{
    json_object_set_new(body, key,
                        json_pack("{s:s,s:s}", "nsmode", mode, "value", value));
}

static int body_set_network(struct nomad_task *t, const struct config *c, json_t *body,
                            const char *image)
{
    const struct nomad_task_network *n = t->network;
    const char *mode = c->network_mode;
    char *name;

    json_put_strings(body, "dns_server", &n->dns_servers);
    json_put_strings(body, "dns_search", &n->dns_searches);
    json_put_strings(body, "dns_option", &n->dns_options);
    json_put_strings(body, "hostadd", &c->extra_hosts);
    json_put_text(body, "hostname", *c->hostname ? c->hostname : n->hostname);
    if (!*mode && *n->netns) {
        body_set_namespace(body, "netns", "path",
                           n->netns); /* ports belong to the group's network */
    } else if (!strncmp(mode, "task:", 5)) {
        name = container_name(t, mode + 5);
        body_set_namespace(body, "netns", "container", name);
        free(name);
    } else if (!strncmp(mode, "container:", 10)) {
        body_set_namespace(body, "netns", "container", mode + 10);
    } else if (!*mode || !strcmp(mode, "bridge") || !strncmp(mode, "slirp4netns", 11)) {
        body_set_namespace(body, "netns", *mode ? mode : "bridge", "");
        return body_set_ports(t, c, body, image);
    } else if (!strcmp(mode, "host") || !strcmp(mode, "none")) {
        body_set_namespace(body, "netns", mode, "");
    } else {
        return nomad_fail(t, -EINVAL, "Unknown/Unsupported network mode: %s", mode);
    }
    return 0;
}

/* ---- confinement ------------------------------------------------------------------- */
static int body_set_security(struct nomad_task *t, const struct config *c, json_t *body)
{
    const struct settings *settings = t->instance->config;
    json_t *labels = json_from_strings(&c->selinux_opts);
    const char *mode = c->userns;

    put_true(body, "privileged", c->privileged);
    put_true(body, "read_only_filesystem", c->readonly_rootfs);
    json_put_strings(body, "cap_add", &c->cap_add);
    if (settings->allow_privileged)
        json_put_strings(body, "cap_drop", &c->cap_drop);
    else
        json_object_set_new(
            body, "cap_drop",
            capabilities_list_dropped(&settings->allow_caps, &c->cap_drop));
    json_put_text(body, "apparmor_profile", c->apparmor_profile);
    for (uint32_t i = 0; i < c->security_opt.n; i++) {
        const char *o = c->security_opt.v[i], *value = strpbrk(o, "=:");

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
            return nomad_fail(t, -EINVAL, "security_opt \"%s\" is not supported", o);
        }
    }
    json_object_set_new(body, "selinux_opts", labels);
    if (*mode) {
        size_t n = strcspn(mode, ":");
        char kind[32];

        snprintf(kind, sizeof kind, "%.*s", (int)n, mode);
        body_set_namespace(body, "userns", kind, mode[n] ? mode + n + 1 : "");
    }
    return 0;
}

/* ---- the complete request ---------------------------------------------------------- */
static int body_set_entrypoint(struct nomad_task *t, const struct config *c, json_t *body)
{
    json_t *v = c->entrypoint.json && *c->entrypoint.json
                    ? json_loads(c->entrypoint.json, JSON_DECODE_ANY, NULL)
                    : NULL;

    if (!v || json_is_null(v)) {
        json_decref(v);
        return 0;
    }
    if (json_is_string(v))
        v = json_pack("[o]", v);
    json_object_set_new(body, "entrypoint", v);
    return json_is_array(v)
               ? 0
               : nomad_fail(t, -EINVAL, "entrypoint must be a string or a list");
}

static void body_set_process(struct nomad_task *t, const struct config *c,
                             const struct rights *rights, json_t *body)
{
    json_t *env = json_object(), *cmd = json_array();
    const char *gpus = rights_get_gpus(t, rights);

    for (const char *const *e = t->env; e && *e; e++) {
        const char *value = strchr(*e, '=');
        char *key = value ? strndup(*e, (size_t)(value - *e)) : NULL;

        if (key)
            json_object_set_new(env, key, json_string(value + 1));
        free(key);
    }
    if (gpus)
        json_object_set_new(env, GPU_VARIABLE, json_string(gpus));
    json_object_set_new(body, "env", env);
    if (*c->command)
        json_array_append_new(cmd, json_string(c->command));
    for (uint32_t i = 0; i < c->args.n; i++)
        json_array_append_new(cmd, json_string(c->args.v[i]));
    if (json_array_size(cmd))
        json_object_set(body, "command", cmd);
    json_decref(cmd);
    json_put_text(body, "user", t->user);
    json_put_text(body, "work_dir", c->working_dir);
    put_true(body, "terminal", c->tty);
    put_true(body, "init", c->init);
    json_put_text(body, "init_path", c->init_path);
}

/* Sets the log driver. Its options are one map or a list of maps. */
static void body_set_logging(const struct config *c, json_t *body)
{
    bool journal = c->logging && !strcmp(c->logging->driver, "journald");
    json_t *o = json_pack("{s:s}", "driver", journal ? "journald" : "k8s-file"),
           *all = json_object(), *v, *one;
    size_t i;

    v = c->logging && c->logging->options.json
            ? json_loads(c->logging->options.json, 0, NULL)
            : NULL;
    if (json_is_object(v))
        json_object_update(all, v);
    json_array_foreach(v, i, one) json_object_update(all, one);
    json_decref(v);
    json_object_set_new(o, "options", all);
    json_object_set_new(body, "log_configuration", o);
}

static void body_set_labels(const struct nomad_task *t, const struct config *c,
                            json_t *body)
{
    json_t *o = json_from_map(&c->labels);

    json_object_set_new(o, "com.hashicorp.nomad.alloc_id", json_string(t->alloc_id));
    json_object_set_new(o, TASK_LABEL, json_string(t->id));
    json_object_set_new(body, "labels", o);
}

json_t *container_json(struct nomad_task *t, const char *image)
{
    const struct config *c = t->config;
    json_t *body = json_object(), *limits = json_object();
    struct rights rights = task_get_rights(t, c);
    char *name = container_name(t, t->name);
    int64_t pids = pids_get_limit(t, c->pids_limit);
    int r;

    json_put_text(body, "name", name);
    free(name);
    json_put_text(body, "image", image);
    body_set_process(t, c, &rights, body);
    body_set_logging(c, body);
    body_set_labels(t, c, body);
    json_object_set_new(body, "resource_limits", limits);
    if (pids > 0)
        json_object_set_new(limits, "pids",
                            json_pack("{s:I}", "limit", (json_int_t)pids));
    if (c->sysctl.n)
        json_object_set_new(body, "sysctl", json_from_map(&c->sysctl));
    r = rights_check_config(t, &rights, &config_schema, c);
    if (r == 0)
        limits_set_cpu(t, c, limits);
    r = r < 0 ? r : body_set_entrypoint(t, c, body);
    r = r < 0 ? r : limits_set_memory(t, c, limits);
    r = r < 0 ? r : put_size(t, body, "shm_size", "shm_size", c->shm_size);
    r = r < 0 ? r
              : engine_set_ulimits(
                    t, &c->ulimit, body,
                    (const char *const[]){ "r_limits", "type", "soft", "hard" });
    r = r < 0 ? r : body_set_mounts(t, c, body);
    r = r < 0 ? r : body_set_network(t, c, body, image);
    r = r < 0 ? r : body_set_security(t, c, body);
    if (r < 0) {
        json_decref(body);
        return NULL;
    }
    return body;
}

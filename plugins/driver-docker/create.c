/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the body of Docker's POST /containers/create.
 *
 * common/engine/rights.c checks the options against the plugin's settings. The source of
 * each bind mount comes from common/engine/paths.c. */
#include "common/engine/pids.h"
#include "common/cloud/node_identity.h"
#include "common/engine/rights.h"
#include "docker.h"

#include <strings.h>
#include <unistd.h>

static bool create_list_contains(const nomad_strings *l, const char *s)
{
    for (uint32_t i = 0; i < l->n; i++)
        if (!strcmp(l->v[i], s))
            return true;
    return false;
}

/* ---- capabilities ------------------------------------------------------------------ */
static void body_set_capabilities(struct nomad_task *t, const struct config *c,
                                  json_t *host)
{
    const struct settings *s = t->instance->config;
    json_t *add = json_array();

    json_object_set_new(host, "CapAdd", add);
    json_object_set_new(host, "CapDrop",
                        capabilities_list_dropped(&s->allow_caps, &c->cap_drop));
    for (uint32_t i = 0; i < c->cap_add.n; i++)
        json_array_append_new(add, json_string(capability_strip_prefix(c->cap_add.v[i])));
}

/* ---- namespaces -------------------------------------------------------------------- */
static void body_set_namespaces(const struct config *c, json_t *host)
{
    json_put_text(host, "PidMode", c->pid_mode);
    json_put_text(host, "IpcMode", c->ipc_mode);
    json_put_text(host, "UsernsMode", c->userns_mode);
    json_put_text(host, "UTSMode", c->uts_mode);
    json_put_text(host, "CgroupnsMode", c->cgroupns);
}

/* Returns true if the job can mount folders of the node. */
static bool job_can_mount_host(const struct nomad_task *t)
{
    const struct settings *s = t->instance->config;

    return s->volumes && s->volumes->enabled;
}

/* ---- mounts ------------------------------------------------------------------------ */
static void bind_labeled(json_t *binds, const char *src, const char *dst,
                         const char *options, const char *label)
{
    char *text;

    if (asprintf(&text, "%s:%s%s%s%s%s", src, dst, *options || *label ? ":" : "", options,
                 *options && *label ? "," : "", label) < 0)
        abort();
    json_array_append_new(binds, json_string(text));
    free(text);
}

static void binds_add(struct nomad_task *t, json_t *binds, const char *src,
                      const char *dst, const char *options)
{
    const struct settings *s = t->instance->config;

    bind_labeled(binds, src, dst, options, s->volumes ? s->volumes->selinuxlabel : "");
}

static int binds_add_volumes(struct nomad_task *t, const struct config *c, json_t *binds)
{
    if (*c->volume_driver && rights_check_volume(t, job_can_mount_host(t),
                                                 "use volume driver", c->volume_driver))
        return -EPERM;
    for (uint32_t i = 0; i < c->volumes.n; i++) {
        char text[4096], path[PATH_MAX], *dst, *options;
        int r;

        if ((size_t)snprintf(text, sizeof text, "%s", c->volumes.v[i]) >= sizeof text)
            return nomad_fail(
                t, -ENAMETOOLONG,
                "an entry of volumes is too long: the limit is %zu characters",
                sizeof text - 1);
        dst = strchr(text, ':');
        if (!dst)
            return nomad_fail(t, -EINVAL,
                              "invalid docker volume: \"%s\": it must be source:target",
                              text);
        *dst++ = '\0';
        options = strchr(dst, ':');
        if (options)
            *options++ = '\0';
        if (*text != '/' && *c->volume_driver) { /* the name of a volume */
            binds_add(t, binds, text, dst, options ? options : "");
            continue;
        }
        r = engine_get_job_source(t, job_can_mount_host(t), text, dst, options, path);
        if (r < 0)
            return r;
        binds_add(t, binds, path, dst, options ? options : "");
    }
    return 0;
}

static json_t *volume_options(const struct volume_options *v)
{
    json_t *o =
        json_pack("{s:b,s:o}", "NoCopy", v->no_copy, "Labels", json_from_map(&v->labels));

    if (v->driver_config)
        json_object_set_new(o, "DriverConfig",
                            json_pack("{s:s,s:o}", "Name", v->driver_config->name,
                                      "Options",
                                      json_from_map(&v->driver_config->options)));
    return o;
}

/* Adds a mount from a folder of the task. The engine creates a missing folder only for
 * entries of "Binds", which cannot express all mounts. Returns false if "Binds" cannot
 * express this mount. */
static bool bind_task_folder(struct nomad_task *t, const struct mount *m,
                             const char *path, json_t *binds)
{
    if (*m->source == '/' || m->bind_options || strchr(path, ':') ||
        strchr(m->target, ':'))
        return false;
    binds_add(t, binds, path, m->target, m->readonly ? "ro" : "");
    return true;
}

static int mount_add(struct nomad_task *t, const struct mount *m, json_t *binds,
                     json_t *list)
{
    char path[PATH_MAX];
    json_t *o;

    if (!strcmp(m->type, "bind")) {
        const char *mode = m->bind_options ? m->bind_options->propagation : NULL;
        int r = engine_get_job_source(t, job_can_mount_host(t), m->source, m->target,
                                      mode, path);

        if (r < 0 || bind_task_folder(t, m, path, binds))
            return r;
    }
    o = json_pack("{s:s,s:s,s:b}", "Target", m->target, "Type", m->type, "ReadOnly",
                  m->readonly);
    json_array_append_new(list, o);
    if (!strcmp(m->type, "bind")) {
        json_put_text(o, "Source", path);
        if (m->bind_options && *m->bind_options->propagation)
            json_object_set_new(
                o, "BindOptions",
                json_pack("{s:s}", "Propagation", m->bind_options->propagation));
    } else if (!strcmp(m->type, "tmpfs")) {
        if (*m->source)
            return nomad_fail(t, -EINVAL, "a tmpfs mount cannot have a source");
        if (m->tmpfs_options)
            json_object_set_new(o, "TmpfsOptions",
                                json_pack("{s:I,s:I}", "SizeBytes",
                                          (json_int_t)m->tmpfs_options->size, "Mode",
                                          (json_int_t)m->tmpfs_options->mode));
    } else if (!strcmp(m->type, "volume")) {
        if (rights_check_volume(t, job_can_mount_host(t), "mount volume:", m->source))
            return -EPERM;
        json_put_text(o, "Source", m->source);
        if (m->volume_options)
            json_object_set_new(o, "VolumeOptions", volume_options(m->volume_options));
    } else {
        return nomad_fail(t, -EINVAL,
                          "invalid mount type \"%s\": write bind, volume or tmpfs",
                          m->type);
    }
    return 0;
}

/* Adds a volume of the group. The engine sets SELinux labels only for entries of "Binds",
 * and accepts paths with a colon only in "Mounts". */
static int group_volume_add(struct nomad_task *t, const struct config *c,
                            const struct nomad_mount *m, json_t *binds, json_t *list)
{
    const char *propagation = engine_get_propagation(m, c->privileged, &c->cap_add);
    char options[32], source[PATH_MAX];
    int code = engine_get_source(t, m->host_path, source);
    json_t *o;

    if (code < 0)
        return code;
    if (m->selinux_label && *m->selinux_label) {
        snprintf(options, sizeof options, "%s%s%s", m->readonly ? "ro" : "rw",
                 propagation ? "," : "", propagation ? propagation : "");
        bind_labeled(binds, source, m->task_path, options, m->selinux_label);
        return 0;
    }
    o = json_pack("{s:s,s:s,s:s,s:b}", "Type", "bind", "Source", source, "Target",
                  m->task_path, "ReadOnly", m->readonly);
    if (propagation)
        json_object_set_new(o, "BindOptions",
                            json_pack("{s:s}", "Propagation", propagation));
    json_array_append_new(list, o);
    return 0;
}

static int binds_add_own_folders(struct nomad_task *t, json_t *binds)
{
    const char *const folders[][2] = { { t->shared_dir, "/alloc" },
                                       { t->local_dir, "/local" },
                                       { t->secrets_dir, "/secrets" } };
    char source[PATH_MAX];

    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        int code = engine_get_source(t, folders[i][0], source);

        if (code < 0)
            return code;
        binds_add(t, binds, source, folders[i][1], "");
    }
    return 0;
}

static int body_set_mounts(struct nomad_task *t, const struct config *c, json_t *host)
{
    json_t *binds = json_array(), *list = json_array();
    int r;

    json_object_set_new(host, "Binds", binds);
    json_object_set_new(host, "Mounts", list);
    r = binds_add_own_folders(t, binds);
    if (r == 0)
        r = binds_add_volumes(t, c, binds);
    for (uint32_t i = 0; r == 0 && i < c->mount.n; i++)
        r = mount_add(t, c->mount.v[i], binds, list);
    for (uint32_t i = 0; r == 0 && i < c->mounts.n; i++)
        r = mount_add(t, c->mounts.v[i], binds, list);
    for (uint32_t i = 0; r == 0 && i < t->mounts.n; i++)
        r = group_volume_add(t, c, t->mounts.v[i], binds, list);
    return r;
}

static void body_set_devices(struct nomad_task *t, const struct config *c, json_t *host)
{
    json_t *list = json_array(), *named = json_array();

    for (uint32_t i = 0; i < c->devices.n; i++) {
        const struct device *d = c->devices.v[i];

        if (device_is_cdi_name(d->host_path)) {
            json_array_append_new(named, json_string(d->host_path));
            continue;
        }
        json_array_append_new(
            list,
            json_pack("{s:s,s:s,s:s}", "PathOnHost", d->host_path, "PathInContainer",
                      *d->container_path ? d->container_path : d->host_path,
                      "CgroupPermissions",
                      *d->cgroup_permissions ? d->cgroup_permissions : "rwm"));
    }
    for (uint32_t i = 0; i < t->devices.n; i++) {
        const struct nomad_device_file *d = t->devices.v[i];

        json_array_append_new(list, json_pack("{s:s,s:s,s:s}", "PathOnHost", d->host_path,
                                              "PathInContainer", d->task_path,
                                              "CgroupPermissions", d->permissions));
    }
    json_object_set_new(host, "Devices", list);
    if (json_array_size(named))
        json_object_set_new(
            host, "DeviceRequests",
            json_pack("[{s:s,s:O}]", "Driver", "cdi", "DeviceIDs", named));
    json_decref(named);
}

json_t *engine_cpus(const char *cpus)
{
    return json_pack("{s:s}", "CpusetCpus", cpus);
}

/* ---- limits ------------------------------------------------------------------------ */
static void body_set_limits(struct nomad_task *t, const struct config *c, json_t *host)
{
    const struct settings *s = t->instance->config;
    const struct nomad_resources *r = t->resources;
    int64_t hard =
        c->memory_hard_limit > 0 ? c->memory_hard_limit << 20 : r->memory_max_bytes;
    int64_t pids = c->pids_limit ? c->pids_limit : s->pids_limit;

    if (hard > r->memory_bytes) {
        json_object_set_new(host, "Memory", json_integer(hard));
        json_object_set_new(host, "MemoryReservation", json_integer(r->memory_bytes));
    } else {
        hard = r->memory_bytes;
        json_object_set_new(host, "Memory", json_integer(hard));
    }
    /* MemorySwap equal to the memory limit disables swap */
    json_object_set_new(host, "MemorySwap", json_integer(hard));
    json_object_set_new(host, "CpuShares", json_integer(engine_cpu_shares(r->cpu_mhz)));
    json_put_text(host, "CpusetCpus",
                  *c->cpuset_cpus ? c->cpuset_cpus
                  : *r->cpuset    ? r->cpuset
                                  : cores_get_shared());
    if (c->cpu_hard_limit) {
        int64_t cpus = sysconf(_SC_NPROCESSORS_ONLN);

        json_object_set_new(host, "CpuPeriod", json_integer(c->cpu_cfs_period));
        json_object_set_new(host, "CpuQuota",
                            json_integer((int64_t)(r->cpu_percent / 100 *
                                                   (double)(c->cpu_cfs_period * cpus))));
    }
    if (s->pids_limit <= 0) /* The limit of the plugin replaces that of the client. */
        pids = pids_get_limit(t, c->pids_limit);
    if (pids > 0)
        json_object_set_new(host, "PidsLimit", json_integer(pids));
    if (c->oom_score_adj || s->oom_score_adj)
        json_object_set_new(
            host, "OomScoreAdj",
            json_integer(c->oom_score_adj ? c->oom_score_adj : s->oom_score_adj));
    if (c->shm_size)
        json_object_set_new(host, "ShmSize", json_integer(c->shm_size));
}

/* ---- network ----------------------------------------------------------------------- */
static void port_publish(json_t *exposed, json_t *bindings, const struct nomad_port *p,
                         int64_t inside)
{
    static const char *const protocols[] = { "tcp", "udp" };

    for (int i = 0; i < 2; i++) {
        char key[32], value[24];
        json_t *list;

        snprintf(key, sizeof key, "%lld/%s", (long long)inside, protocols[i]);
        snprintf(value, sizeof value, "%lld", (long long)p->value);
        json_object_set_new(exposed, key, json_object());
        list = json_object_get(bindings, key);
        if (!list) {
            list = json_array();
            json_object_set_new(bindings, key, list);
        }
        json_array_append_new(list,
                              json_pack("{s:s,s:s}", "HostIp",
                                        p->host_ip ? p->host_ip : "", "HostPort", value));
    }
}

static const struct nomad_port *docker_port_find(const struct nomad_task *t,
                                                 const char *label)
{
    for (uint32_t i = 0; i < t->ports.n; i++) {
        const struct nomad_port *p = t->ports.v[i];

        if (!strcmp(p->label, label))
            return p;
    }
    return NULL;
}

int64_t docker_port_inside(struct nomad_task *t, const struct config *c,
                           const struct nomad_port *p, const char *image_id, bool report)
{
    const char *mapped = text_map_get(&c->port_map, p->label);
    long port = strtol(mapped, NULL, 10);

    /* as in Nomad, a port that is listed in "ports" ignores its port_map number and uses
     * the network block */
    if (port > 0 && !create_list_contains(&c->ports, p->label))
        return port;
    if (p->to > 0)
        return p->to;
    return *mapped && port == 0 ? engine_find_exposed_port(t, p, image_id, report)
                                : p->value;
}

static int body_set_ports(struct nomad_task *t, const struct config *c, json_t *body,
                          json_t *host, const char *image_id)
{
    json_t *exposed = json_object(), *bindings = json_object();

    json_object_set_new(body, "ExposedPorts", exposed);
    json_object_set_new(host, "PortBindings", bindings);
    if (c->ports.n && !t->ports.n)
        return nomad_fail(t, -EINVAL,
                          "Trying to map ports but no network interface is available");
    for (uint32_t i = 0; i < c->ports.n; i++) {
        const struct nomad_port *p = docker_port_find(t, c->ports.v[i]);

        if (!p)
            return nomad_fail(t, -EINVAL, "Port \"%s\" not found, check network block",
                              c->ports.v[i]);
        port_publish(exposed, bindings, p, docker_port_inside(t, c, p, image_id, true));
    }
    for (uint32_t i = 0; i < c->port_map.n; i++) {
        const struct nomad_port *p = docker_port_find(t, c->port_map.k[i]);
        char *end;
        long inside = strtol(c->port_map.v[i], &end, 10);

        if (*end || inside < 0 || inside > 65535)
            return nomad_fail(t, -EINVAL, "port_map: \"%s\" is not a port",
                              c->port_map.v[i]);
        if (create_list_contains(&c->ports, c->port_map.k[i]))
            continue; /* the port was published above */
        if (!p)
            return nomad_fail(
                t, -EINVAL, "Trying to map ports but no network interface is available");
        port_publish(exposed, bindings, p, docker_port_inside(t, c, p, image_id, true));
    }
    return 0;
}

static int body_set_network(struct nomad_task *t, const struct config *c, json_t *body,
                            json_t *host, const char *image_id)
{
    const struct nomad_task_network *n = t->network;
    const char *how = *c->network_mode ? c->network_mode : "default";
    json_t *endpoint = json_object(), *ipam = json_object();
    int r = 0;

    if (keeper_is_needed(t)) { /* host names and ports belong to the group's network */
        char name[KEEPER_NAME];

        keeper_name(t, name);
        json_object_set_new(host, "NetworkMode", json_sprintf("container:%s", name));
        json_decref(endpoint);
        json_decref(ipam);
        return 0;
    }
    json_object_set_new(host, "NetworkMode", json_string(how));
    if (strcmp(how, "host") && strncmp(how, "container:", 10) && strcmp(how, "none"))
        r = body_set_ports(t, c, body, host, image_id);
    json_put_text(ipam, "IPv4Address", c->ipv4_address);
    json_put_text(ipam, "IPv6Address", c->ipv6_address);
    if (json_object_size(ipam))
        json_object_set(endpoint, "IPAMConfig", ipam);
    json_put_strings(endpoint, "Aliases", &c->network_aliases);
    if (json_object_size(endpoint))
        json_object_set_new(body, "NetworkingConfig",
                            json_pack("{s:{s:O}}", "EndpointsConfig", how, endpoint));
    json_decref(endpoint);
    json_decref(ipam);
    json_put_strings(host, "Dns", c->dns_servers.n ? &c->dns_servers : &n->dns_servers);
    json_put_strings(host, "DnsSearch",
                     c->dns_search_domains.n ? &c->dns_search_domains : &n->dns_searches);
    json_put_strings(host, "DnsOptions",
                     c->dns_options.n ? &c->dns_options : &n->dns_options);
    json_put_strings(host, "ExtraHosts", &c->extra_hosts);
    json_put_text(body, "MacAddress", c->mac_address);
    json_put_text(body, "Hostname", *c->hostname ? c->hostname : n->hostname);
    return r;
}

/* ---- labels, logging --------------------------------------------------------------- */
static bool pattern_matches(const char *pattern, const char *s)
{
    if (*pattern == '*')
        return pattern_matches(pattern + 1, s) || (*s && pattern_matches(pattern, s + 1));
    return *pattern == *s && (!*s || pattern_matches(pattern + 1, s + 1));
}

static void body_set_labels(struct nomad_task *t, const struct config *c, json_t *body)
{
    const struct settings *s = t->instance->config;
    char short_id[9];
    const struct {
        const char *name, *value;
    } extra[] = { { "job_name", t->job_name },     { "job_id", t->job_id },
                  { "task_group_name", t->group }, { "task_name", t->name },
                  { "namespace", t->ns },          { "node_name", t->node_name },
                  { "node_id", t->node_id },       { "short_alloc_id", short_id } };
    json_t *o = json_from_map(&c->labels);
    struct state *st = t->state;

    st->output.out_mark = t->host->driver->output_mark(t, NOMAD_STDOUT);
    st->output.err_mark = t->host->driver->output_mark(t, NOMAD_STDERR);
    snprintf(short_id, sizeof short_id, "%.8s", t->alloc_id);
    for (size_t i = 0; i < sizeof extra / sizeof *extra; i++) {
        for (uint32_t k = 0; k < s->extra_labels.n; k++) {
            char key[64];

            if (strlen(s->extra_labels.v[k]) > 64 ||
                !pattern_matches(s->extra_labels.v[k], extra[i].name))
                continue;
            snprintf(key, sizeof key, "com.hashicorp.nomad.%s", extra[i].name);
            json_object_set_new(o, key, json_string(extra[i].value));
        }
    }
    json_object_set_new(o, "com.hashicorp.nomad.alloc_id", json_string(t->alloc_id));
    /* Neither the job nor its image can make the container pass as a keeper. */
    json_object_set_new(o, KEEPER_LABEL, json_string(""));
    json_object_set_new(o, NODE_LABEL, json_string(t->node_id));
    json_object_set_new(o, TASK_LABEL, json_string(t->id));
    json_object_set_new(o, MARK_LABEL,
                        json_sprintf("%lld %lld", (long long)st->output.out_mark,
                                     (long long)st->output.err_mark));
    json_object_set_new(body, "Labels", o);
}

static void body_set_logging(struct nomad_task *t, const struct config *c, json_t *host)
{
    const struct settings *s = t->instance->config;
    const struct logging *l = c->logging ? c->logging : s->logging;
    const char *type = l ? *l->type ? l->type : l->driver : "";
    json_t *options = l ? json_from_map(&l->config) : json_object();

    if (!*type)
        type = "json-file";
    if (!json_object_size(options) && !strcmp(type, "json-file")) {
        json_object_set_new(options, "max-file", json_string("2"));
        json_object_set_new(options, "max-size", json_string("2m"));
    }
    json_object_set_new(host, "LogConfig",
                        json_pack("{s:s,s:o}", "Type", type, "Config", options));
}

/* Sets the security options. The file of seccomp=<file> is read here and sent as text, as
 * the docker command does. */
static int body_set_security(struct nomad_task *t, const struct config *c, json_t *host)
{
    json_t *list = json_array();

    json_object_set_new(host, "SecurityOpt", list);
    for (uint32_t i = 0; i < c->security_opt.n; i++) {
        const char *opt = c->security_opt.v[i], *path;
        json_t *profile;
        char *text, *full;

        if (strncmp(opt, "seccomp", 7) || (opt[7] != '=' && opt[7] != ':') ||
            !strcmp(opt + 8, "unconfined")) {
            json_array_append_new(list, json_string(opt));
            continue;
        }
        path = opt + 8;
        profile = json_load_file(path, 0, NULL);
        if (!profile)
            return nomad_fail(t, -EINVAL,
                              "opening seccomp profile (%s) failed: the file is "
                              "unreadable or is not valid JSON",
                              path);
        text = json_dumps(profile, JSON_COMPACT);
        if (asprintf(&full, "seccomp=%s", text) < 0)
            abort();
        json_array_append_new(list, json_string(full));
        free(full);
        free(text);
        json_decref(profile);
    }
    return 0;
}

/* Selects the runtime. NVIDIA's GPUs need a runtime of their own. */
static int body_set_runtime(struct nomad_task *t, const struct config *c,
                            const struct rights *rights, json_t *host)
{
    const char *name = ((const struct settings *)t->instance->config)->nvidia_runtime;
    struct answer a = { 0 };
    bool exists;

    if (!task_get_gpus(t) && rights_get_gpus(t, rights) && !strcmp(c->runtime, name))
        t->host->driver->event(t, "The task gets no GPUs: add a device block to its "
                                  "resources, or \"nvidia.com/gpu=all\" to allow_devices "
                                  "of the agent's plugin \"docker\"");
    if (!task_get_gpus(t) || *c->runtime) {
        json_put_text(host, "Runtime", c->runtime);
        return 0;
    }
    exists = engine_request(t, t->instance, "GET", NULL, &a, "/info") == 0 &&
             json_object_get(json_object_get(a.json, "Runtimes"), name);
    answer_done(&a);
    if (!exists)
        return nomad_fail(t, -ENOENT, "requested docker runtime \"%s\" was not found",
                          name);
    json_put_text(host, "Runtime", name);
    return 0;
}

/* ---- the complete request ---------------------------------------------------------- */
static void body_set_process(struct nomad_task *t, const struct config *c,
                             const struct rights *rights, json_t *body)
{
    json_t *env = json_array(), *cmd = json_array();
    const char *gpus = rights_get_gpus(t, rights);

    for (const char *const *e = t->env; e && *e; e++)
        if (!gpus || strncmp(*e, GPU_VARIABLE "=", sizeof GPU_VARIABLE) != 0)
            json_array_append_new(env, json_string(*e));
    if (gpus)
        json_array_append_new(env, json_sprintf(GPU_VARIABLE "=%s", gpus));
    json_object_set_new(body, "Env", env);
    if (*c->command)
        json_array_append_new(cmd, json_string(c->command));
    for (uint32_t i = 0; i < c->args.n; i++)
        json_array_append_new(cmd, json_string(c->args.v[i]));
    if (json_array_size(cmd))
        json_object_set(body, "Cmd", cmd);
    json_decref(cmd);
    if (c->entrypoint.v) /* an empty list removes the image's entrypoint */
        json_object_set_new(body, "Entrypoint", json_from_strings(&c->entrypoint));
    json_put_text(body, "User", t->user);
    json_put_text(body, "WorkingDir", c->work_dir);
    json_put_text(body, "StopSignal", t->kill_signal);
    json_object_set_new(body, "Tty", json_boolean(c->tty));
    json_object_set_new(body, "OpenStdin", json_boolean(c->interactive));
    if (c->healthchecks && c->healthchecks->disable)
        json_object_set_new(body, "Healthcheck", json_pack("{s:[s]}", "Test", "NONE"));
}

/* Checks the log drivers that use the identity of the node in its cloud. */
static int log_driver_check_identity(struct nomad_task *t, const char *log_driver)
{
    const struct settings *settings = t->instance->config;

    if (!strcmp(log_driver, "awslogs") || !strcmp(log_driver, "gcplogs"))
        return node_identity_check(t->instance, "docker", &settings->namespaces, t->ns);
    return 0;
}

json_t *container_json(struct nomad_task *t, const struct config *c, const char *image_id)
{
    json_t *body = json_object(), *host = json_object();
    struct rights rights = task_get_rights(t, c);
    int r = rights_check_config(t, &rights, &config_schema, c);

    json_object_set_new(body, "HostConfig", host);
    json_object_set_new(body, "Image", json_string(image_id));
    body_set_process(t, c, &rights, body);
    body_set_labels(t, c, body);
    if (r == 0)
        body_set_limits(t, c, host);
    body_set_logging(t, c, host);
    body_set_devices(t, c, host);
    if (r == 0)
        r = log_driver_check_identity(t, rights.log_driver);
    if (r == 0)
        r = body_set_mounts(t, c, host);
    body_set_capabilities(t, c, host);
    body_set_namespaces(c, host);
    if (r == 0)
        r = body_set_network(t, c, body, host, image_id);
    if (r == 0)
        r = engine_set_ulimits(
            t, &c->ulimit, host,
            (const char *const[]){ "Ulimits", "Name", "Soft", "Hard" });
    if (r == 0)
        r = body_set_security(t, c, host);
    if (r == 0)
        r = body_set_runtime(t, c, &rights, host);
    json_put_strings(host, "GroupAdd", &c->group_add);
    json_put_text(host, "VolumeDriver", c->volume_driver);
    json_put_text(host, "Isolation", c->isolation);
    if (c->sysctl.n)
        json_object_set_new(host, "Sysctls", json_from_map(&c->sysctl));
    if (c->storage_opt.n)
        json_object_set_new(host, "StorageOpt", json_from_map(&c->storage_opt));
    json_object_set_new(host, "Privileged", json_boolean(c->privileged));
    json_object_set_new(host, "ReadonlyRootfs", json_boolean(c->readonly_rootfs));
    if (c->init)
        json_object_set_new(host, "Init", json_true());
    if (r < 0) {
        json_decref(body);
        return NULL;
    }
    return body;
}

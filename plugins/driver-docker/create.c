/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the body of Docker's POST /containers/create.
 *
 * common/engine/rights.c checks the options against the plugin's settings. The source of
 * each bind mount comes from common/engine/paths.c. */
#include "common/engine/pids.h"
#include "common/cloud/node_identity.h"
#include "common/engine/process.h"
#include "common/engine/rights.h"
#include "common/task/reopen.h"
#include "common/text/log_words.h"
#include "docker.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <strings.h>
#include <unistd.h>

#define ENGINE_STOP_TIMEOUT_NS INT64_C(10000000000) /* the default of the engine */
#define SECCOMP_PROFILE_MAX (1 << 20)

static bool create_list_contains(const nomad_strings *strings, const char *text)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcmp(strings->v[i], text))
            return true;
    return false;
}

/* ---- capabilities ------------------------------------------------------------------ */
static void body_set_capabilities(struct nomad_task *task, const struct config *config,
                                  json_t *host)
{
    const struct engine_rights rights = task_get_rights(task, config);

    json_object_set_new(host, "CapAdd", capabilities_list(&config->cap_add));
    json_object_set_new(host, "CapDrop",
                        capabilities_list_dropped(&rights, &config->cap_drop));
}

/* ---- namespaces -------------------------------------------------------------------- */
static void body_set_namespaces(const struct config *config, json_t *host)
{
    json_put_text(host, "PidMode", config->pid_mode);
    json_put_text(host, "IpcMode", config->ipc_mode);
    json_put_text(host, "UsernsMode", config->userns_mode);
    json_put_text(host, "UTSMode", config->uts_mode);
    json_put_text(host, "CgroupnsMode", config->cgroupns);
}

/* Returns true if the job can mount folders of the node. */
static bool job_can_mount_host(const struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;

    return settings->volumes && settings->volumes->enabled;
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

static void binds_add(struct nomad_task *task, json_t *binds, const char *src,
                      const char *dst, const char *options)
{
    const struct settings *settings = task->instance->config;

    bind_labeled(binds, src, dst, options,
                 settings->volumes ? settings->volumes->selinuxlabel : "");
}

static int binds_add_volumes(struct nomad_task *task, const struct config *config,
                             json_t *binds)
{
    if (*config->volume_driver &&
        rights_check_volume(task, job_can_mount_host(task), "use volume driver",
                            config->volume_driver))
        return -EPERM;
    for (uint32_t i = 0; i < config->volumes.n; i++) {
        char text[4096], path[PATH_MAX], *dst, *options;
        int r;

        if ((size_t)snprintf(text, sizeof text, "%s", config->volumes.v[i]) >=
            sizeof text)
            return nomad_fail(
                task, -ENAMETOOLONG,
                "an entry of volumes is too long: the limit is %zu characters",
                sizeof text - 1);
        dst = strchr(text, ':');
        if (!dst)
            return nomad_fail(task, -EINVAL,
                              "invalid docker volume: \"%s\": it must be source:target",
                              text);
        *dst++ = '\0';
        options = strchr(dst, ':');
        if (options)
            *options++ = '\0';
        if (*text != '/' && *config->volume_driver) { /* the name of a volume */
            binds_add(task, binds, text, dst, options ? options : "");
            continue;
        }
        r = engine_get_job_source(task, job_can_mount_host(task), text, dst, options,
                                  path);
        if (r < 0)
            return r;
        binds_add(task, binds, path, dst, options ? options : "");
    }
    return 0;
}

static json_t *volume_options(const struct volume_options *options)
{
    json_t *object = json_pack("{s:b,s:o}", "NoCopy", options->no_copy, "Labels",
                               json_from_map(&options->labels));

    if (options->driver_config)
        json_object_set_new(object, "DriverConfig",
                            json_pack("{s:s,s:o}", "Name", options->driver_config->name,
                                      "Options",
                                      json_from_map(&options->driver_config->options)));
    return object;
}

/* Adds a mount from a folder of the task. The engine creates a missing folder only for
 * entries of "Binds", which cannot express all mounts. Returns false if "Binds" cannot
 * express this mount. */
static bool bind_task_folder(struct nomad_task *task, const struct mount *mount,
                             const char *path, json_t *binds)
{
    if (*mount->source == '/' || mount->bind_options || strchr(path, ':') ||
        strchr(mount->target, ':'))
        return false;
    binds_add(task, binds, path, mount->target, mount->readonly ? "ro" : "");
    return true;
}

static int mount_add(struct nomad_task *task, const struct mount *mount, json_t *binds,
                     json_t *list)
{
    char path[PATH_MAX];
    json_t *object;

    if (!strcmp(mount->type, "bind")) {
        const char *mode = mount->bind_options ? mount->bind_options->propagation : NULL;
        int r = engine_get_job_source(task, job_can_mount_host(task), mount->source,
                                      mount->target, mode, path);

        if (r < 0 || bind_task_folder(task, mount, path, binds))
            return r;
    }
    object = json_pack("{s:s,s:s,s:b}", "Target", mount->target, "Type", mount->type,
                       "ReadOnly", mount->readonly);
    json_array_append_new(list, object);
    if (!strcmp(mount->type, "bind")) {
        json_put_text(object, "Source", path);
        if (mount->bind_options && *mount->bind_options->propagation)
            json_object_set_new(
                object, "BindOptions",
                json_pack("{s:s}", "Propagation", mount->bind_options->propagation));
    } else if (!strcmp(mount->type, "tmpfs")) {
        if (*mount->source)
            return nomad_fail(task, -EINVAL, "a tmpfs mount cannot have a source");
        if (mount->tmpfs_options)
            json_object_set_new(object, "TmpfsOptions",
                                json_pack("{s:I,s:I}", "SizeBytes",
                                          (json_int_t)mount->tmpfs_options->size, "Mode",
                                          (json_int_t)mount->tmpfs_options->mode));
    } else if (!strcmp(mount->type, "volume")) {
        if (rights_check_volume(task, job_can_mount_host(task),
                                "mount volume:", mount->source))
            return -EPERM;
        json_put_text(object, "Source", mount->source);
        if (mount->volume_options)
            json_object_set_new(object, "VolumeOptions",
                                volume_options(mount->volume_options));
    } else {
        return nomad_fail(task, -EINVAL,
                          "invalid mount type \"%s\": write bind, volume or tmpfs",
                          mount->type);
    }
    return 0;
}

/* Adds a volume of the group. The engine sets SELinux labels only for entries of "Binds",
 * and accepts paths with a colon only in "Mounts". */
static int group_volume_add(struct nomad_task *task, const struct config *config,
                            const struct nomad_mount *mount, json_t *binds, json_t *list)
{
    const char *propagation =
        engine_get_propagation(mount, config->privileged, &config->cap_add);
    struct engine_rights rights = task_get_rights(task, config);
    char options[32], source[PATH_MAX];
    int code = engine_get_volume_source(task, mount, rights.is_untrusted, source);
    json_t *object;

    if (code < 0)
        return code;
    /* For a path in or above its own folder, the engine's default is "rslave". The task
     * could then write the root of each later container. */
    if (!propagation && mount->readonly && rights.hardened &&
        !rights_are_privileged(&rights) && !job_can_mount_host(task))
        propagation = "rprivate";
    if (mount->selinux_label && *mount->selinux_label) {
        snprintf(options, sizeof options, "%s%s%s", mount->readonly ? "ro" : "rw",
                 propagation ? "," : "", propagation ? propagation : "");
        bind_labeled(binds, source, mount->task_path, options, mount->selinux_label);
        return 0;
    }
    object = json_pack("{s:s,s:s,s:s,s:b}", "Type", "bind", "Source", source, "Target",
                       mount->task_path, "ReadOnly", mount->readonly);
    if (propagation)
        json_object_set_new(object, "BindOptions",
                            json_pack("{s:s}", "Propagation", propagation));
    json_array_append_new(list, object);
    return 0;
}

static int binds_add_own_folders(struct nomad_task *task, json_t *binds)
{
    const char *const folders[][2] = { { task->shared_dir, "/alloc" },
                                       { task->local_dir, "/local" },
                                       { task->secrets_dir, "/secrets" } };
    char source[PATH_MAX];

    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        int code = engine_get_source(task, folders[i][0], source);

        if (code < 0)
            return code;
        binds_add(task, binds, source, folders[i][1], "");
    }
    return 0;
}

static int body_set_mounts(struct nomad_task *task, const struct config *config,
                           json_t *host)
{
    json_t *binds = json_array(), *list = json_array();
    int r;

    json_object_set_new(host, "Binds", binds);
    json_object_set_new(host, "Mounts", list);
    r = binds_add_own_folders(task, binds);
    if (r == 0)
        r = binds_add_volumes(task, config, binds);
    for (uint32_t i = 0; r == 0 && i < config->mount.n; i++)
        r = mount_add(task, config->mount.v[i], binds, list);
    for (uint32_t i = 0; r == 0 && i < config->mounts.n; i++)
        r = mount_add(task, config->mounts.v[i], binds, list);
    for (uint32_t i = 0; r == 0 && i < task->mounts.n; i++)
        r = group_volume_add(task, config, task->mounts.v[i], binds, list);
    return r;
}

static void body_set_devices(struct nomad_task *task, const struct config *config,
                             json_t *host)
{
    json_t *list = json_array(), *named = json_array();

    for (uint32_t i = 0; i < config->devices.n; i++) {
        const struct device *device = config->devices.v[i];

        if (device_is_cdi_name(device->host_path)) {
            json_array_append_new(named, json_string(device->host_path));
            continue;
        }
        json_array_append_new(
            list,
            json_pack("{s:s,s:s,s:s}", "PathOnHost", device->host_path, "PathInContainer",
                      *device->container_path ? device->container_path
                                              : device->host_path,
                      "CgroupPermissions",
                      *device->cgroup_permissions ? device->cgroup_permissions : "rwm"));
    }
    for (uint32_t i = 0; i < task->devices.n; i++) {
        const struct nomad_device_file *file = task->devices.v[i];

        json_array_append_new(list,
                              json_pack("{s:s,s:s,s:s}", "PathOnHost", file->host_path,
                                        "PathInContainer", file->task_path,
                                        "CgroupPermissions", file->permissions));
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
#define OVERCOMMIT_OOM_SCORE 900 /* downloads have 1000 */

static void body_set_limits(struct nomad_task *task, const struct config *config,
                            json_t *host)
{
    const struct settings *settings = task->instance->config;
    const struct nomad_resources *resources = task->resources;
    int64_t hard = config->memory_hard_limit > 0 ? config->memory_hard_limit << 20
                                                 : resources->memory_max_bytes;
    int64_t pids = config->pids_limit ? config->pids_limit : settings->pids_limit;
    int64_t oom_score =
        config->oom_score_adj ? config->oom_score_adj : settings->oom_score_adj;

    if (hard > resources->memory_bytes) {
        json_object_set_new(host, "Memory", json_integer(hard));
        json_object_set_new(host, "MemoryReservation",
                            json_integer(resources->memory_bytes));
    } else {
        hard = resources->memory_bytes;
        json_object_set_new(host, "Memory", json_integer(hard));
    }
    /* MemorySwap equal to the memory limit disables swap */
    json_object_set_new(host, "MemorySwap", json_integer(hard));
    json_object_set_new(host, "CpuShares",
                        json_integer(engine_cpu_shares(resources->cpu_mhz)));
    json_put_text(host, "CpusetCpus",
                  *config->cpuset_cpus ? config->cpuset_cpus
                  : *resources->cpuset ? resources->cpuset
                                       : cores_get_shared());
    if (config->cpu_hard_limit) {
        int64_t quota_us;
        int64_t period_us = engine_get_cpu_limit(task, config->cpu_cfs_period, &quota_us);

        json_object_set_new(host, "CpuPeriod", json_integer(period_us));
        json_object_set_new(host, "CpuQuota", json_integer(quota_us));
    }
    if (settings->pids_limit <=
        0) /* The limit of the plugin replaces that of the client. */
        pids = pids_get_limit(task, config->pids_limit);
    if (pids > 0)
        json_object_set_new(host, "PidsLimit", json_integer(pids));
    /* If the node runs out of memory, the kernel must kill this container first. Its own
     * choice would ignore the container's files in memory, and hit other processes. */
    if (settings->hardened && hard > resources->memory_bytes &&
        hard > resources->memory_max_bytes && oom_score >= 0 &&
        oom_score < OVERCOMMIT_OOM_SCORE)
        oom_score = OVERCOMMIT_OOM_SCORE;
    if (oom_score)
        json_object_set_new(host, "OomScoreAdj", json_integer(oom_score));
    if (config->shm_size)
        json_object_set_new(host, "ShmSize", json_integer(config->shm_size));
}

/* ---- network ----------------------------------------------------------------------- */
static void port_publish(const struct config *config, json_t *body, json_t *bindings,
                         const struct nomad_port *port, int64_t inside)
{
    static const char *const protocols[] = { "tcp", "udp" };
    const char *only = text_map_get(&config->port_protocols, port->label);

    for (int i = 0; i < 2; i++) {
        char key[32], value[24];
        json_t *list;

        if (*only && strcmp(only, protocols[i]))
            continue;
        snprintf(key, sizeof key, "%lld/%s", (long long)inside, protocols[i]);
        snprintf(value, sizeof value, "%lld", (long long)port->value);
        json_object_set_new(json_object_get(body, "ExposedPorts"), key, json_object());
        list = json_object_get(bindings, key);
        if (!list) {
            list = json_array();
            json_object_set_new(bindings, key, list);
        }
        json_array_append_new(list, json_pack("{s:s,s:s}", "HostIp",
                                              port->host_ip ? port->host_ip : "",
                                              "HostPort", value));
    }
    engine_set_port_variables(json_object_get(body, "Env"), port, inside);
}

static const struct nomad_port *docker_port_find(const struct nomad_task *task,
                                                 const char *label)
{
    for (uint32_t i = 0; i < task->ports.n; i++) {
        const struct nomad_port *port = task->ports.v[i];

        if (!strcmp(port->label, label))
            return port;
    }
    return NULL;
}

int64_t docker_port_inside(struct nomad_task *task, const struct config *config,
                           const struct nomad_port *p, const char *image_id, bool report)
{
    const char *mapped = text_map_get(&config->port_map, p->label);
    long port = strtol(mapped, NULL, 10);

    /* as in Nomad, a port that is listed in "ports" ignores its port_map number and uses
     * the network block */
    if (port > 0 && !create_list_contains(&config->ports, p->label))
        return port;
    if (p->to > 0)
        return p->to;
    return *mapped && port == 0 ? engine_find_exposed_port(task, p, image_id, report)
                                : p->value;
}

static bool text_is_protocol(const char *text)
{
    return !strcmp(text, "tcp") || !strcmp(text, "udp");
}

int docker_validate_ports(struct nomad_instance *instance, const struct config *config)
{
    const nomad_map *protocols = &config->port_protocols;

    for (uint32_t i = 0; i < protocols->n; i++)
        if (!text_is_protocol(protocols->v[i]) && !strstr(protocols->v[i], "${"))
            return nomad_fail(instance, -EINVAL,
                              "port_protocols: \"%s\" is invalid; write tcp or udp",
                              protocols->v[i]);
    return engine_validate_port_map(instance, &config->port_map);
}

static int body_set_ports(struct nomad_task *task, const struct config *config,
                          json_t *body, json_t *host, const char *image_id)
{
    json_t *bindings = json_object();

    json_object_set_new(body, "ExposedPorts", json_object());
    json_object_set_new(host, "PortBindings", bindings);
    for (uint32_t i = 0; i < config->port_protocols.n; i++) {
        const char *label = config->port_protocols.k[i],
                   *protocol = config->port_protocols.v[i];

        if (!create_list_contains(&config->ports, label) || !text_is_protocol(protocol))
            return nomad_fail(task, -EINVAL,
                              "port_protocols: \"%s\" must be listed in ports, and have "
                              "the value tcp or udp",
                              label);
    }
    if (config->ports.n && !task->ports.n)
        return nomad_fail(task, -EINVAL,
                          "Trying to map ports but no network interface is available");
    for (uint32_t i = 0; i < config->ports.n; i++) {
        const struct nomad_port *port = docker_port_find(task, config->ports.v[i]);
        const nomad_strings earlier = { .n = i, .v = config->ports.v };

        if (create_list_contains(&earlier, config->ports.v[i]))
            continue; /* A second binding would collide with the first one. */
        if (!port)
            return nomad_fail(task, -EINVAL, "Port \"%s\" not found, check network block",
                              config->ports.v[i]);
        port_publish(config, body, bindings, port,
                     docker_port_inside(task, config, port, image_id, true));
    }
    for (uint32_t i = 0; i < config->port_map.n; i++) {
        const struct nomad_port *port = docker_port_find(task, config->port_map.k[i]);

        if (!engine_is_port(config->port_map.v[i]))
            return nomad_fail(task, -EINVAL, "port_map: \"%s\" is not a port",
                              config->port_map.v[i]);
        if (create_list_contains(&config->ports, config->port_map.k[i]))
            continue; /* the port was published above */
        if (!port)
            return nomad_fail(
                task, -EINVAL,
                "Trying to map ports but no network interface is available");
        port_publish(config, body, bindings, port,
                     docker_port_inside(task, config, port, image_id, true));
    }
    return 0;
}

/* Fails if a container has a read-only mount in the place of a file of its network. The
 * engine would mount the same source writable in each container that joins it, unless
 * that container has its own mount there. */
static int owner_check_network_files(struct nomad_task *task, const json_t *owner,
                                     const json_t *host)
{
    static const char *const files[] = { "/etc/hosts", "/etc/hostname",
                                         "/etc/resolv.conf" };
    const json_t *mount;
    size_t i;

    json_array_foreach (json_object_get(owner, "Mounts"), i, mount) {
        char target[PATH_MAX];

        snprintf(target, sizeof target, "/%s", json_text(mount, "Destination"));
        engine_normalize_path(target);
        if (!strcmp(target, "/etc/hosts") && hosts_is_mounted(host))
            continue;
        for (size_t k = 0; k < sizeof files / sizeof *files; k++)
            if (!strcmp(target, files[k]) && !json_is_true(json_object_get(mount, "RW")))
                return nomad_fail(task, -EPERM,
                                  "network_mode would make the read-only mount %s of the "
                                  "other container writable: remove this mount, or set "
                                  "volumes.enabled in the agent's plugin \"docker\"",
                                  target);
    }
    return 0;
}

/* Joins the network of a container by its ID, because a restart gives the name to a
 * container that was not checked. */
static int host_join_network(struct nomad_task *task, const char *name, json_t *host)
{
    struct http_answer owner = { 0 };
    int code;

    if (engine_is_dry_run(task) || job_can_mount_host(task))
        return 0;
    name += *name == '/';
    if (!engine_name_is_valid(name))
        return nomad_fail(task, -EINVAL,
                          "network_mode: \"%s\" is not the name of a container", name);
    code = engine_request(task, task->instance, "GET", NULL, &owner,
                          "/containers/%s/json", name);
    if (code == 0 && owner.status >= 300)
        code = nomad_fail(task, -EAGAIN,
                          "Failed to find the container of network_mode; correct the "
                          "name, or start that container first: %s",
                          owner.message);
    if (code == 0)
        code = owner_check_network_files(task, owner.json, host);
    if (code == 0)
        json_object_set_new(host, "NetworkMode",
                            json_sprintf("container:%s", json_text(owner.json, "Id")));
    answer_done(&owner);
    return code;
}

static int body_set_network(struct nomad_task *task, const struct config *config,
                            json_t *body, json_t *host, const char *image_id)
{
    const struct nomad_task_network *network = task->network;
    const char *how = *config->network_mode ? config->network_mode : "default";
    json_t *endpoint = json_object(), *ipam = json_object();
    int r = 0;

    if (keeper_is_needed(task)) { /* host names and ports belong to the group's network */
        char name[KEEPER_NAME];

        keeper_name(task, name);
        json_object_set_new(host, "NetworkMode", json_sprintf("container:%s", name));
        json_decref(endpoint);
        json_decref(ipam);
        return 0;
    }
    json_object_set_new(host, "NetworkMode", json_string(how));
    if (!strncmp(how, "container:", 10))
        r = host_join_network(task, how + 10, host);
    else if (strcmp(how, "host") && strcmp(how, "none"))
        r = body_set_ports(task, config, body, host, image_id);
    json_put_text(ipam, "IPv4Address", config->ipv4_address);
    json_put_text(ipam, "IPv6Address", config->ipv6_address);
    if (json_object_size(ipam))
        json_object_set(endpoint, "IPAMConfig", ipam);
    json_put_strings(endpoint, "Aliases", &config->network_aliases);
    if (json_object_size(endpoint))
        json_object_set_new(body, "NetworkingConfig",
                            json_pack("{s:{s:O}}", "EndpointsConfig", how, endpoint));
    json_decref(endpoint);
    json_decref(ipam);
    json_put_strings(host, "Dns",
                     config->dns_servers.n ? &config->dns_servers
                                           : &network->dns_servers);
    json_put_strings(host, "DnsSearch",
                     config->dns_search_domains.n ? &config->dns_search_domains
                                                  : &network->dns_searches);
    json_put_strings(host, "DnsOptions",
                     config->dns_options.n ? &config->dns_options
                                           : &network->dns_options);
    json_put_strings(host, "ExtraHosts", &config->extra_hosts);
    json_put_text(body, "MacAddress", config->mac_address);
    json_put_text(body, "Hostname",
                  *config->hostname ? config->hostname : network->hostname);
    return r;
}

/* ---- labels, logging --------------------------------------------------------------- */
static bool pattern_matches(const char *pattern, const char *text)
{
    if (*pattern == '*')
        return pattern_matches(pattern + 1, text) ||
               (*text && pattern_matches(pattern, text + 1));
    return *pattern == *text && (!*text || pattern_matches(pattern + 1, text + 1));
}

static void body_set_labels(struct nomad_task *task, const struct config *config,
                            json_t *body)
{
    const struct settings *settings = task->instance->config;
    char short_id[9];
    const struct {
        const char *name, *value;
    } extra[] = { { "job_name", task->job_name },     { "job_id", task->job_id },
                  { "task_group_name", task->group }, { "task_name", task->name },
                  { "namespace", task->ns },          { "node_name", task->node_name },
                  { "node_id", task->node_id },       { "short_alloc_id", short_id } };
    json_t *object = json_from_map(&config->labels);
    struct state *st = task->state;

    st->output.out_mark = task->host->driver->output_mark(task, NOMAD_STDOUT);
    st->output.err_mark = task->host->driver->output_mark(task, NOMAD_STDERR);
    snprintf(short_id, sizeof short_id, "%.8s", task->alloc_id);
    for (size_t i = 0; i < sizeof extra / sizeof *extra; i++) {
        for (uint32_t k = 0; k < settings->extra_labels.n; k++) {
            char key[64];

            if (strlen(settings->extra_labels.v[k]) > 64 ||
                !pattern_matches(settings->extra_labels.v[k], extra[i].name))
                continue;
            snprintf(key, sizeof key, "com.hashicorp.nomad.%s", extra[i].name);
            json_object_set_new(object, key, json_string(extra[i].value));
        }
    }
    json_object_set_new(object, "com.hashicorp.nomad.alloc_id",
                        json_string(task->alloc_id));
    /* Neither the job nor its image can make the container pass as a keeper. */
    json_object_set_new(object, KEEPER_LABEL, json_string(""));
    json_object_set_new(object, NODE_LABEL, json_string(task->node_id));
    json_object_set_new(object, TASK_LABEL, json_string(task->id));
    json_object_set_new(object, MARK_LABEL,
                        json_sprintf("%lld %lld", (long long)st->output.out_mark,
                                     (long long)st->output.err_mark));
    json_object_set_new(body, "Labels", object);
}

static void body_set_logging(struct nomad_task *task, const struct config *config,
                             json_t *host)
{
    const struct settings *settings = task->instance->config;
    const struct logging *own = config->logging;
    bool has_own = own && (*own->type || *own->driver || own->config.n);
    const struct logging *logging = has_own ? own : settings->logging;
    const char *type = logging ? *logging->type ? logging->type : logging->driver : "";
    json_t *options = logging ? json_from_map(&logging->config) : json_object();

    if (!*type)
        type = "json-file";
    /* Nomad has these small files only without options, and otherwise no limit. */
    if (!json_object_get(options, "max-size") && !strcmp(type, "json-file"))
        json_object_update_missing_new(
            options, json_pack("{s:s,s:s}", "max-file", "2", "max-size",
                               json_object_size(options) ? "500m" : "2m"));
    /* Without a mode, the local cache of a log driver has the non-blocking buffer. */
    if (task_get_rights(task, config).is_untrusted && !json_object_get(options, "mode"))
        json_object_set_new(options, "mode", json_string("blocking"));
    json_object_set_new(host, "LogConfig",
                        json_pack("{s:s,s:o}", "Type", type, "Config", options));
}

const char *seccomp_get_path(const char *option)
{
    if (fnmatch("seccomp[=:]*", option, 0) != 0 || !strcmp(option + 8, "unconfined"))
        return NULL;
    return option + 8;
}

/* Returns true if the job could also name the opened file directly. A task can have
 * created a link in the path of the option. */
static bool seccomp_file_is_allowed(struct nomad_task *task, const char *option, int file)
{
    const struct settings *settings = task->instance->config;
    const struct engine_rights rights = task_get_rights(task, task->config);
    bool is_allowed = rights_are_privileged(&rights);
    char link[32], resolved[8 + PATH_MAX] = "";

    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    memcpy(resolved, option, 8);
    if (readlink(link, resolved + 8, PATH_MAX - 1) < 0)
        return false;
    for (uint32_t i = 0; i < settings->allow_security_opts.n; i++)
        is_allowed |= fnmatch(settings->allow_security_opts.v[i], resolved, 0) == 0;
    return is_allowed;
}

/* Closes an O_PATH descriptor, and returns the JSON of its regular file, or NULL. */
static json_t *seccomp_parse_file(int path_fd)
{
    int file = file_reopen(path_fd, false);
    char *text = malloc(SECCOMP_PROFILE_MAX);
    ssize_t size = file >= 0 && text ? read(file, text, SECCOMP_PROFILE_MAX) : 0;
    json_t *profile = size > 0 ? json_loadb(text, (size_t)size, 0, NULL) : NULL;

    if (file >= 0)
        close(file);
    free(text);
    return profile;
}

int seccomp_read_profile(struct nomad_task *task, const char *option, json_t **ret)
{
    const char *path = seccomp_get_path(option);
    int file;

    if (*path != '/')
        return nomad_fail(task, -EINVAL,
                          "the seccomp profile \"%s\" needs an absolute path on the node",
                          path);
    file = open(path, O_PATH | O_CLOEXEC);
    if (file < 0 && errno == ENOENT)
        return nomad_fail(task, -ENOENT,
                          "the seccomp profile %s does not exist on the node; create "
                          "the file, or correct security_opt",
                          path);
    if (file >= 0 && !seccomp_file_is_allowed(task, option, file)) {
        close(file);
        return nomad_fail(task, -EACCES,
                          "the seccomp profile %s resolves to another path: add that "
                          "path to allow_security_opts of the agent's plugin \"docker\"",
                          path);
    }
    *ret = seccomp_parse_file(file);
    if (json_is_object(*ret))
        return 0;
    json_decref(*ret);
    *ret = NULL;
    return nomad_fail(task, -EBADMSG,
                      "opening seccomp profile (%s) failed: it must be a readable file "
                      "with a JSON object of at most 1 MiB",
                      path);
}

/* Sets the security options. The file of seccomp=<file> is read here and sent as text, as
 * the docker command does. */
static int body_set_security(struct nomad_task *task, const struct config *config,
                             json_t *host)
{
    json_t *list = json_array();

    json_object_set_new(host, "SecurityOpt", list);
    for (uint32_t i = 0; i < config->security_opt.n; i++) {
        const char *opt = config->security_opt.v[i];
        json_t *profile = NULL;
        char *text, *full;

        if (!seccomp_get_path(opt)) {
            json_array_append_new(list, json_string(opt));
            continue;
        }
        if (seccomp_read_profile(task, opt, &profile) < 0)
            return -EINVAL;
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
static int body_set_runtime(struct nomad_task *task, const struct config *config,
                            const struct engine_rights *rights, json_t *host)
{
    const char *name = ((const struct settings *)task->instance->config)->nvidia_runtime;
    struct http_answer answer = { 0 };
    bool exists;

    if (!task_get_gpus(task) && rights_get_gpus(task, rights) &&
        !strcmp(config->runtime, name))
        task->host->driver->event(task,
                                  "The task gets no GPUs: add a device block to its "
                                  "resources, or \"nvidia.com/gpu=all\" to allow_devices "
                                  "of the agent's plugin \"docker\"");
    if (!task_get_gpus(task) || *config->runtime) {
        json_put_text(host, "Runtime", config->runtime);
        return 0;
    }
    exists = engine_request(task, task->instance, "GET", NULL, &answer, "/info") == 0 &&
             json_object_get(json_object_get(answer.json, "Runtimes"), name);
    answer_done(&answer);
    if (!exists)
        return nomad_fail(task, -ENOENT, "requested docker runtime \"%s\" was not found",
                          name);
    json_put_text(host, "Runtime", name);
    return 0;
}

/* ---- the complete request ---------------------------------------------------------- */
static void body_set_process(struct nomad_task *task, const struct config *config,
                             const struct engine_rights *rights, json_t *body)
{
    json_t *env = json_array(), *cmd = json_array();
    const char *gpus = rights_get_gpus(task, rights);

    for (const char *const *e = task->env; e && *e; e++)
        if (!gpus || strncmp(*e, GPU_VARIABLE "=", sizeof GPU_VARIABLE) != 0)
            json_array_append_new(env, log_text(*e, strlen(*e)));
    if (gpus)
        json_array_append_new(env, json_sprintf(GPU_VARIABLE "=%s", gpus));
    json_object_set_new(body, "Env", env);
    if (*config->command)
        json_array_append_new(cmd, json_string(config->command));
    for (uint32_t i = 0; i < config->args.n; i++)
        json_array_append_new(cmd, json_string(config->args.v[i]));
    if (json_array_size(cmd))
        json_object_set(body, "Cmd", cmd);
    json_decref(cmd);
    if (config->entrypoint.v) /* an empty list removes the image's entrypoint */
        json_object_set_new(body, "Entrypoint", json_from_strings(&config->entrypoint));
    json_put_text(body, "User", task->user);
    json_put_text(body, "WorkingDir", config->work_dir);
    json_put_text(body, "StopSignal", task->kill_signal);
    /* When the engine shuts down, it stops the container without this driver. */
    if (task->kill_timeout.ns > ENGINE_STOP_TIMEOUT_NS)
        json_object_set_new(body, "StopTimeout",
                            json_integer((task->kill_timeout.ns - 1) / 1000000000 + 1));
    json_object_set_new(body, "Tty", json_boolean(config->tty));
    json_object_set_new(body, "OpenStdin", json_boolean(config->interactive));
    if (config->healthchecks && config->healthchecks->disable)
        json_object_set_new(body, "Healthcheck", json_pack("{s:[s]}", "Test", "NONE"));
}

/* Checks the log drivers that use the identity of the node in its cloud. */
static int log_driver_check_identity(struct nomad_task *task, const char *log_driver)
{
    const struct settings *settings = task->instance->config;

    if (!strcmp(log_driver, "awslogs") || !strcmp(log_driver, "gcplogs"))
        return node_identity_check(task->instance, "docker", &settings->namespaces,
                                   task->ns);
    return 0;
}

json_t *container_json(struct nomad_task *task, const struct config *config,
                       const char *image_id)
{
    json_t *body = json_object(), *host = json_object();
    struct engine_rights rights = task_get_rights(task, config);
    int r = rights_check_config(task, &rights, &config_schema, config);

    json_object_set_new(body, "HostConfig", host);
    json_object_set_new(body, "Image", json_string(image_id));
    body_set_process(task, config, &rights, body);
    body_set_labels(task, config, body);
    if (r == 0)
        body_set_limits(task, config, host);
    body_set_logging(task, config, host);
    body_set_devices(task, config, host);
    if (r == 0)
        r = log_driver_check_identity(task, rights.log_driver);
    if (r == 0 && !engine_has_recursive_read_only(task->instance))
        r = rights_check_read_only(task, &rights, job_can_mount_host(task));
    if (r == 0)
        r = body_set_mounts(task, config, host);
    if (r == 0 && rights.is_untrusted && !job_can_mount_host(task))
        hosts_protect(task, config->network_mode, host);
    body_set_capabilities(task, config, host);
    body_set_namespaces(config, host);
    if (r == 0)
        r = body_set_network(task, config, body, host, image_id);
    if (r == 0)
        r = engine_set_ulimits(
            task, &config->ulimit, host,
            (const char *const[]){ "Ulimits", "Name", "Soft", "Hard" });
    if (r == 0 && !strstr(config->runtime, "runsc")) /* gVisor has its own kernel. */
        r = engine_check_lengths(task, json_object_get(body, "Entrypoint"),
                                 json_object_get(body, "Cmd"), &config->ulimit);
    if (r == 0 && !strstr(config->runtime, "runsc"))
        r = engine_check_hostname(task, keeper_is_needed(task)
                                            ? task->network->hostname
                                            : json_text(body, "Hostname"));
    if (r == 0 && !engine_is_dry_run(task)) /* A template can write the profile. */
        r = body_set_security(task, config, host);
    if (r == 0 && !engine_is_dry_run(task))
        r = body_set_runtime(task, config, &rights, host);
    /* Root owns the kernel's files, so they need more than the covers on some of them. */
    if (rights.is_untrusted)
        json_object_set_new(host, "ReadonlyPaths", json_pack("[s]", "/proc"));
    json_put_strings(host, "GroupAdd", &config->group_add);
    json_put_text(host, "VolumeDriver", config->volume_driver);
    json_put_text(host, "Isolation", config->isolation);
    if (config->sysctl.n)
        json_object_set_new(host, "Sysctls", json_from_map(&config->sysctl));
    if (config->storage_opt.n)
        json_object_set_new(host, "StorageOpt", json_from_map(&config->storage_opt));
    json_object_set_new(host, "Privileged", json_boolean(config->privileged));
    json_object_set_new(host, "ReadonlyRootfs", json_boolean(config->readonly_rootfs));
    if (config->init)
        json_object_set_new(host, "Init", json_true());
    if (r < 0) {
        json_decref(body);
        return NULL;
    }
    return body;
}

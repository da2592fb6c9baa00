/* SPDX-License-Identifier: Apache-2.0 */
/* Pulls the image of an update, and finds the mistakes that would make its start fail,
 * while the previous allocation still runs. */
#include <arpa/inet.h>
#include <ctype.h>
#include <fnmatch.h>
#include <unistd.h>

#include "common/engine/image_devices.h"
#include "common/engine/private_images.h"
#include "common/engine/process.h"
#include "common/engine/targets.h"
#include "common/task/unknown.h"
#include "docker.h"

#define DOCKER_RUNTIME "io.containerd.runc.v2" /* other engines do not list it */
#define NO_IMAGE "sha256:0000000000000000000000000000000000000000000000000000000000000000"

/* Checks an entry of "Binds", which has the form SOURCE:TARGET[:MODE,...]. */
static int bind_check(struct nomad_task *task, const char *bind, json_t *targets)
{
    /* A mount can have one mode of each kind. */
    static const char *const kinds[] = { ",ro,rw,",
                                         ",z,Z,",
                                         ",nocopy,",
                                         ",cached,delegated,consistent,",
                                         ",private,rprivate,slave,rslave,shared,rshared,",
                                         NULL };
    const char *target = strchr(bind, ':') + 1;
    size_t length = strcspn(target, ":");
    int code = targets_add(task, targets, "bind", target, length);
    unsigned seen_kinds = 0;

    for (const char *mode = target + length; code == 0 && *mode; mode += length) {
        unsigned kind = 0;
        char word[32];

        length = strcspn(++mode, ",");
        snprintf(word, sizeof word, ",%.*s,", (int)length, mode);
        while (kinds[kind] && !strstr(kinds[kind], word))
            kind++;
        if (!kinds[kind])
            code = nomad_fail(task, -EINVAL,
                              "Docker does not know the mode \"%.*s\" of a mount; write "
                              "ro or rw",
                              (int)length, mode);
        else if ((seen_kinds & 1u << kind) || (*bind == '/' && !strcmp(word, ",nocopy,")))
            code = nomad_fail(task, -EINVAL,
                              "the mode \"%.*s\" does not fit this mount; write either "
                              "ro or rw, one mode of each other kind, and nocopy only "
                              "for a named volume",
                              (int)length, mode);
        seen_kinds |= 1u << kind;
    }
    return code;
}

static bool host_entry_is_valid(const char *entry)
{
    struct in6_addr bytes;
    char address[64];

    return sscanf(entry, "%*[^:]: %63s", address) == 1 &&
           (!strcmp(address, "host-gateway") ||
            inet_pton(strchr(address, ':') ? AF_INET6 : AF_INET, address, &bytes) == 1);
}

/* Modes with a colon name a container, or a namespace of Podman. */
static bool ipc_mode_is_valid(const char *mode)
{
    return !*mode || strchr(mode, ':') || !strcmp(mode, "host") ||
           !strcmp(mode, "private") || !strcmp(mode, "shareable") ||
           !strcmp(mode, "none");
}

/* Fails if a container would change parameters of a namespace of the node. Another
 * runtime, such as gVisor, can have parameters of its own. */
static int sysctls_check(struct nomad_task *task, const struct config *config)
{
    const struct {
        const char *prefix, *subject, *option, *mode;
    } rows[] = { { "net.", "network", "network_mode", config->network_mode },
                 { "fs.mqueue.", "IPC limits", "ipc_mode", config->ipc_mode },
                 { "kernel.msg", "IPC limits", "ipc_mode", config->ipc_mode },
                 { "kernel.sem", "IPC limits", "ipc_mode", config->ipc_mode },
                 { "kernel.shm", "IPC limits", "ipc_mode", config->ipc_mode },
                 { "kernel.domainname", "domain", "uts_mode", config->uts_mode } };

    for (uint32_t i = 0; !*config->runtime && i < config->sysctl.n; i++)
        for (size_t row = 0; row < sizeof rows / sizeof *rows; row++)
            if (!strcmp(rows[row].mode, "host") &&
                !strncmp(config->sysctl.k[i], rows[row].prefix, strlen(rows[row].prefix)))
                return nomad_fail(task, -EINVAL,
                                  "a container cannot change the %s of the node; set "
                                  "the sysctl \"%s\" on the node, or remove %s",
                                  rows[row].subject, config->sysctl.k[i],
                                  rows[row].option);
    return 0;
}

/* Fails if the engine would reject the request. Collects the targets of its mounts. */
static int body_validate(struct nomad_task *task, const json_t *request, json_t *targets)
{
    const json_t *host = json_object_get(request, "HostConfig"), *item;
    const char *folder = json_text(request, "WorkingDir");
    const char *cgroups = json_text(host, "CgroupnsMode");
    size_t i;

    if (*folder && *folder != '/')
        return nomad_fail(task, -EINVAL, "work_dir must be absolute; begin it with /");
    if (*cgroups && strcmp(cgroups, "host") && strcmp(cgroups, "private"))
        return nomad_fail(task, -EINVAL, "cgroupns is invalid; write host or private");
    if (!ipc_mode_is_valid(json_text(host, "IpcMode")))
        return nomad_fail(task, -EINVAL,
                          "ipc_mode is invalid; write host, private, shareable or none");
    if (json_integer_value(json_object_get(host, "ShmSize")) < 0)
        return nomad_fail(task, -EINVAL, "shm_size is negative; write a number of bytes");
    json_array_foreach (json_object_get(request, "Env"), i, item)
        if (*json_string_value(item) == '=')
            return nomad_fail(task, -EINVAL,
                              "env: a variable has no name; write a name, or remove it");
    json_array_foreach (json_object_get(host, "ExtraHosts"), i, item)
        if (!host_entry_is_valid(json_string_value(item)))
            return nomad_fail(task, -EINVAL,
                              "extra_hosts: \"%s\" is invalid; write \"name:10.0.0.1\"",
                              json_string_value(item));
    json_array_foreach (json_object_get(host, "Binds"), i, item)
        if (bind_check(task, json_string_value(item), targets) < 0)
            return -EINVAL;
    json_array_foreach (json_object_get(host, "Mounts"), i, item) {
        const char *target = json_text(item, "Target");

        if (targets_add(task, targets, json_text(item, "Type"), target, strlen(target)) <
            0)
            return -EINVAL;
    }
    return 0;
}

/* Returns true if a text has the 12 digits of an Ethernet address, and separators. */
static bool mac_address_is_valid(const char *text)
{
    size_t digit_count = 0;

    for (; isxdigit((unsigned char)*text) || strspn(text, ":-."); text++)
        digit_count += !strchr(":-.", *text);
    return !*text && digit_count == 12;
}

/* Fails for the settings of the network that an engine can reject as late as the start.
 * No probe can try them, because the previous container has the same addresses. */
static int addresses_check(struct nomad_task *task, const struct config *config,
                           const json_t *request)
{
    const char *mode = json_text(json_object_get(request, "HostConfig"), "NetworkMode");
    const char *mac = json_text(request, "MacAddress");
    struct in6_addr bytes;

    if (!strcmp(mode, "host") || !strcmp(mode, "none") ||
        !strncmp(mode, "container:", strlen("container:"))) {
        if (!config->extra_networks.n)
            return 0;
        return nomad_fail(task, -EINVAL,
                          "extra_networks needs a container with a network of its own; "
                          "write the name of a network in network_mode");
    }
    if (*mac && !mac_address_is_valid(mac))
        return nomad_fail(task, -EINVAL,
                          "mac_address is invalid; write six pairs of digits, such as "
                          "\"02:42:ac:11:00:05\"");
    if ((*config->ipv4_address &&
         inet_pton(AF_INET, config->ipv4_address, &bytes) != 1) ||
        (*config->ipv6_address && inet_pton(AF_INET6, config->ipv6_address, &bytes) != 1))
        return nomad_fail(task, -EINVAL,
                          "ipv4_address or ipv6_address is invalid; write one address "
                          "without a prefix length");
    return 0;
}

static void members_copy(json_t *to, const json_t *from, const char *const *keys)
{
    for (; *keys; keys++)
        if (json_object_get(from, *keys))
            json_object_set(to, *keys, json_object_get(from, *keys));
}

/* Lets the engine check the options whose valid values and combinations only it knows.
 * The engine does so before it searches the image, so this request creates no container.
 */
static int request_probe(struct nomad_task *task, const struct config *config,
                         const json_t *request)
{
    static const char *const keys[] = { "Hostname", "MacAddress", NULL };
    static const char *const host_keys[] = { "CapAdd",      "CapDrop",     "Dns",
                                             "ExtraHosts",  "IpcMode",     "Isolation",
                                             "NetworkMode", "OomScoreAdj", "PidMode",
                                             "UTSMode",     NULL };
    json_t *options = engine_cpus(config->cpuset_cpus), *body;
    const json_t *host = json_object_get(request, "HostConfig"), *server;
    struct http_answer answer = { 0 };
    size_t i;
    int code;

    members_copy(options, host, host_keys);
    /* The servers of the group's network can depend on a template, which has not run. */
    json_array_foreach (json_object_get(host, "Dns"), i, server)
        if (strstr(json_string_value(server), "${"))
            json_object_del(options, "Dns");
    body = json_pack("{s:s,s:o}", "Image", NO_IMAGE, "HostConfig", options);
    members_copy(body, request, keys);
    code =
        engine_request(task, task->instance, "POST", body, &answer, "/containers/create");
    if (code == 0 && answer.status == 400)
        code = nomad_fail(task, -EINVAL, "%s%s", engine_explain_error(answer.message),
                          answer.message);
    answer_done(&answer);
    json_decref(body);
    return code;
}

/* Creates and removes a container with one member of HostConfig, which can be NULL. */
static int option_probe(struct nomad_task *task, const char *image, const char *key,
                        json_t *value, const char *failure)
{
    json_t *body = json_pack("{s:s,s:[s],s:{s:s,s:O*}}", "Image", image, "Cmd", "/none",
                             "HostConfig", "NetworkMode", "none", key, value);
    char id[HELPER_ID_SIZE];
    int code = helper_create(task, body, failure, id);

    if (code == 0)
        engine_remove(task, id);
    return code;
}

/* Fails if the engine creates a container without an option, but none with it. The engine
 * checks such options only while it creates a container. Takes over `value`. */
static int option_check(struct nomad_task *task, const char *key, json_t *value,
                        const char *failure)
{
    char image[KEEPER_IMAGE_ID];
    int code = 0;

    if ((json_object_size(value) || json_array_size(value)) &&
        keeper_get_image(task, image) >= 0 &&
        option_probe(task, image, key, value, failure) < 0 &&
        option_probe(task, image, key, NULL, failure) == 0)
        code = option_probe(task, image, key, value, failure);
    json_decref(value);
    return code;
}

/* Returns the options of security_opt that name no file. */
static json_t *security_select_plain(const nomad_strings *options)
{
    json_t *list = json_array();

    for (uint32_t i = 0; i < options->n; i++)
        if (!seccomp_get_path(options->v[i]))
            json_array_append_new(list, json_string(options->v[i]));
    return list;
}

static bool network_is_built_in(const char *name)
{
    return !strcmp(name, "default") || !strcmp(name, "bridge") || !strcmp(name, "host") ||
           !strcmp(name, "none");
}

/* Fails if the engine certainly lacks a network. */
static int network_check(struct nomad_task *task, const char *name)
{
    struct http_answer network = { 0 }, info = { 0 };
    bool is_missing = false;

    if (!*name || network_is_built_in(name) ||
        !strncmp(name, "container:", strlen("container:")))
        return 0;
    /* A worker of a swarm lists a network only while a container uses it. An engine that
     * only imitates Docker has further modes. */
    if (engine_request(task, task->instance, "GET", NULL, &network, "/networks/%s",
                       name) == 0 &&
        network.status == 404 &&
        engine_request(task, task->instance, "GET", NULL, &info, "/info") == 0)
        is_missing =
            !*json_text(json_object_get(info.json, "Swarm"), "NodeID") &&
            json_object_get(json_object_get(info.json, "Runtimes"), DOCKER_RUNTIME);
    answer_done(&network);
    answer_done(&info);
    if (!is_missing)
        return 0;
    return nomad_fail(task, -ENOENT,
                      "the Docker network \"%s\" does not exist; run 'docker network "
                      "create' on the node, or correct network_mode or extra_networks; "
                      "if a task of the group creates it, set update.prefetch = false",
                      name);
}

/* Returns the request for a container without rights that exits at once. Takes over
 * `options`, the members of HostConfig that the probe tests. */
static json_t *probe_json(const char *keeper_image, json_t *options)
{
    json_t *host = json_pack("{s:s,s:[s],s:{s:s}}", "NetworkMode", "none", "CapDrop",
                             "ALL", "LogConfig", "Type", "none");

    json_object_update(host, options);
    json_decref(options);
    return json_pack("{s:s,s:[s],s:o}", "Image", keeper_image, "Cmd", "/keeper",
                     "HostConfig", host);
}

/* Starts and removes a probe with this NetworkingConfig. Returns true if the error of the
 * engine matches a pattern. The engine reports it at the creation or at the start. */
static bool endpoint_probe(struct nomad_task *task, const char *network, json_t *endpoint,
                           const char *pattern)
{
    char image[KEEPER_IMAGE_ID], id[HELPER_ID_SIZE];
    struct http_answer answer = { 0 };
    bool is_refused;
    json_t *body;

    if (keeper_get_image(task, image) < 0)
        return false;
    body = probe_json(image, json_pack("{s:s}", "NetworkMode", network));
    json_object_set(body, "NetworkingConfig", endpoint);
    helper_try_create(task, body, &answer, id);
    if (*id) {
        answer_done(&answer);
        engine_request(task, task->instance, "POST", NULL, &answer,
                       "/containers/%s/start", id);
        engine_remove(task, id);
    }
    is_refused = fnmatch(pattern, answer.message, 0) == 0;
    answer_done(&answer);
    return is_refused;
}

/* Returns true if the engine has chosen the subnet, and therefore refuses fixed
 * addresses. The probe asks for the address of the gateway, so it takes none from a
 * container. */
static bool subnet_is_automatic(struct nomad_task *task, const char *network, int family,
                                const char *gateway)
{
    json_auto_t *endpoint =
        json_pack("{s:{s:{s:{s:s}}}}", "EndpointsConfig", network, "IPAMConfig",
                  family == AF_INET6 ? "IPv6Address" : "IPv4Address", gateway);

    return *gateway &&
           endpoint_probe(task, network, endpoint, "*user configured subnets*");
}

/* Returns true if a subnet of the form ADDRESS/LENGTH contains an address. */
static bool subnet_contains(int family, const char *subnet, const char *address)
{
    unsigned char first[sizeof(struct in6_addr)] = { 0 }, bytes[sizeof first] = { 0 };
    const char *slash = strchr(subnet, '/');
    char text[INET6_ADDRSTRLEN];
    size_t bit_count;

    if (!slash)
        return false;
    snprintf(text, sizeof text, "%.*s", (int)(slash - subnet), subnet);
    if (inet_pton(family, text, first) != 1 || inet_pton(family, address, bytes) != 1)
        return false;
    bit_count = strtoul(slash + 1, NULL, 10);
    for (size_t i = 0; i < bit_count && i / 8 < sizeof first; i++)
        if ((first[i / 8] ^ bytes[i / 8]) & (0x80 >> i % 8))
            return false;
    return true;
}

/* Fails if the network lists subnets, and none of them accepts a fixed address. */
static int subnet_check(struct nomad_task *task, const char *network, int family,
                        const char *address)
{
    struct http_answer answer = { 0 };
    bool has_subnet = false, is_inside = false, is_automatic = false;
    const json_t *ipam, *range;
    size_t i;

    if (!*address || !*network || network_is_built_in(network))
        return 0;
    engine_request(task, task->instance, "GET", NULL, &answer, "/networks/%s", network);
    ipam = json_object_get(answer.json, "IPAM");
    json_array_foreach (json_object_get(ipam, "Config"), i, range) {
        const char *subnet = json_text(range, "Subnet");

        has_subnet |= *subnet && (strchr(subnet, ':') != NULL) == (family == AF_INET6);
        if (is_inside || !subnet_contains(family, subnet, address))
            continue;
        is_inside = true;
        is_automatic =
            !strcmp(json_text(answer.json, "Driver"), "bridge") &&
            subnet_is_automatic(task, network, family, json_text(range, "Gateway"));
    }
    has_subnet &= !strcmp(json_text(ipam, "Driver"), "default");
    answer_done(&answer);
    if (is_automatic)
        return nomad_fail(task, -ENOENT,
                          "the Docker network \"%s\" allows no fixed address; create it "
                          "with --subnet, or remove ipv4_address and ipv6_address",
                          network);
    if (!has_subnet || is_inside)
        return 0;
    return nomad_fail(task, -ENOENT,
                      "the address %s is in no subnet of the Docker network \"%s\"; "
                      "correct ipv4_address or ipv6_address",
                      address, network);
}

static bool task_mounts_are_known(const struct nomad_task *task)
{
    for (uint32_t i = 0; i < task->mounts.n; i++)
        if (option_is_unknown(((struct nomad_mount *)task->mounts.v[i])->task_path))
            return false;
    return true;
}

/* Fails if a VOLUME of the image needs a mount, and is not among `targets`. */
static int image_check_volumes(struct nomad_task *task, const char *id,
                               const json_t *targets)
{
    struct http_answer image;
    int code = image_describe(task, id, &image);
    json_t *volumes = json_object_get(json_object_get(image.json, "Config"), "Volumes");
    const char *volume;
    json_t *unused;

    json_object_foreach (volumes, volume, unused) {
        char path[PATH_MAX];

        snprintf(path, sizeof path, "/%s", volume);
        engine_normalize_path(path);
        if (code == 0 && !json_object_get(targets, path))
            code = volume_check_unmounted(task, path);
    }
    answer_done(&image);
    return code;
}

/* Returns true if only the image can define the names in user and group_add. An engine
 * that imitates Docker also reads them from mounts. */
static bool task_needs_image_accounts(const struct nomad_task *task,
                                      const json_t *targets)
{
    const struct config *config = task->config;
    bool has_name = account_needs_probe(task->user);

    for (uint32_t i = 0; i < config->group_add.n; i++)
        has_name |= account_needs_probe(config->group_add.v[i]);
    return has_name && !targets_cover_accounts(targets);
}

/* Starts and removes a container of the task's image. `program` must be a path that
 * cannot be executed. Takes over `host`. The caller frees the answer of the engine. */
static void image_probe(struct nomad_task *task, const json_t *image, const char *program,
                        const char *user, json_t *host, struct http_answer *ret)
{
    json_t *body =
        json_pack("{s:s,s:[s],s:s,s:s,s:[s,s+],s:{s:[s]},s:o}", "Image",
                  json_text(image, "Id"), "Entrypoint", program, "User", user,
                  "WorkingDir", "/", "Env", GPU_VARIABLE "=void", PROBE_VARIABLE "=",
                  task->id, "Healthcheck", "Test", "NONE", "HostConfig", host);
    char id[HELPER_ID_SIZE];

    helper_try_create(task, body, ret, id);
    if (!*id)
        return;
    answer_done(ret);
    engine_start_probe(task, id, ret);
    engine_remove(task, id);
}

/* Fails if the image lacks the user or a group of the task. The engine searches them only
 * at a start. */
static int image_check_accounts(struct nomad_task *task, const json_t *image,
                                const json_t *request)
{
    const struct config *config = task->config;
    const char *user = account_needs_probe(task->user) ? task->user : "0";
    json_t *host = helper_host_config(request);
    struct http_answer answer = { 0 };
    int code;

    json_object_set_new(host, "Tmpfs", image_cover_volumes(image));
    json_put_strings(host, "GroupAdd", &config->group_add);
    json_put_text(host, "Runtime", config->runtime); /* `request` has none. */
    image_probe(task, image, "/", user, host, &answer);
    code = process_check_accounts(task, answer.message);
    answer_done(&answer);
    return code;
}

/* Returns true if only the image and the mounts can provide the files of the container.
 * Other runtimes than runc, and devices, can add programs. */
static bool container_has_plain_root(struct nomad_task *task)
{
    const struct config *config = task->config;
    struct http_answer info = { 0 };
    bool is_plain;

    if ((*config->runtime && strcmp(config->runtime, "runc")) || *config->pid_mode ||
        config->devices.n)
        return false;
    is_plain = engine_request(task, task->instance, "GET", NULL, &info, "/info") == 0 &&
               !strcmp(json_text(info.json, "DefaultRuntime"), "runc") &&
               json_object_get(json_object_get(info.json, "Runtimes"), DOCKER_RUNTIME);
    answer_done(&info);
    return is_plain;
}

static json_t *mount_cover_json(const char *target)
{
    return json_pack("{s:s,s:s,s:s,s:b}", "Type", "bind", "Source", "/dev/null", "Target",
                     target, "ReadOnly", true);
}

/* Returns true if the image lacks the program with this absolute path.
 *
 * The probe asks the runtime for "PROGRAM/.", which is never an executable file. It has
 * /dev/null at the target of each mount. A path that reaches a mount, also through links,
 * therefore has another error than a missing file. */
static bool image_lacks_program(struct nomad_task *task, const json_t *image,
                                const json_t *request, json_t *targets,
                                const char *program)
{
    json_t *host = helper_host_config(request), *unused;
    json_t *path = json_sprintf("%s/.", program);
    struct http_answer answer = { 0 };
    const char *target;
    bool is_missing;

    json_object_foreach (targets, target, unused)
        json_array_append_new(json_object_get(host, "Mounts"), mount_cover_json(target));
    image_probe(task, image, json_string_value(path), "0", host, &answer);
    is_missing = probe_found_no_file(answer.message);
    answer_done(&answer);
    json_decref(path);
    return is_missing;
}

/* With volume_driver, a relative source in `volumes` is the name of a volume. */
static json_t *task_list_binds(const struct nomad_task *task)
{
    const struct config *config = task->config;
    json_t *binds = binds_new(task, *config->volume_driver ? &(nomad_strings){ 0 }
                                                           : &config->volumes);

    for (uint32_t i = 0; i < config->mount.n + config->mounts.n; i++) {
        const struct mount *mount = i < config->mount.n
                                        ? config->mount.v[i]
                                        : config->mounts.v[i - config->mount.n];

        if (!strcmp(mount->type, "bind"))
            binds_add(binds, mount->source, mount->target, mount->readonly);
    }
    return binds;
}

/* Fails if the container has no command, or if the image certainly lacks its program. */
static int image_check_command(struct nomad_task *task, const json_t *image,
                               const json_t *request, json_t *targets)
{
    const struct config *config = task->config;
    struct process_program program;
    int code = process_find_program(task, image, json_object_get(request, "Entrypoint"),
                                    json_object_get(request, "Cmd"),
                                    json_text(request, "WorkingDir"), &program);
    bool is_missing = program.paths && container_has_plain_root(task);
    json_auto_t *binds = task_list_binds(task);

    process_drop_unusable_paths(task, &program, targets, binds, config->init);
    for (size_t i = 0; is_missing && i < json_array_size(program.paths); i++)
        is_missing =
            image_lacks_program(task, image, request, targets,
                                json_string_value(json_array_get(program.paths, i)));
    json_decref(program.paths);
    return is_missing ? process_fail_program(task, &program) : code;
}

/* Fails if the runtime cannot put a mount at its target in the image. */
static int image_check_mounts(struct nomad_task *task, const json_t *image,
                              const json_t *request, json_t *targets)
{
    const struct config *config = task->config;
    json_auto_t *substitutes = json_object();
    json_auto_t *binds = task_list_binds(task);
    struct http_answer answer = { 0 };
    json_t *host, *is_folder;
    const char *target;
    int code;

    substitutes_add_binds(task, substitutes, targets, binds);
    substitutes_add_tmpfs(substitutes, targets);
    if (!json_object_size(substitutes))
        return 0;
    host = helper_host_config(request);
    json_object_set_new(host, "Tmpfs", image_cover_volumes(image));
    json_put_text(host, "Runtime", config->runtime); /* `request` has none. */
    json_object_foreach (substitutes, target, is_folder)
        if (json_is_true(is_folder))
            json_object_set_new(json_object_get(host, "Tmpfs"), target, json_string(""));
        else
            json_array_append_new(json_object_get(host, "Mounts"),
                                  mount_cover_json(target));
    image_probe(task, image, "/", "0", host, &answer);
    code = substitutes_check_error(task, substitutes, answer.message);
    answer_done(&answer);
    return code;
}

/* Fails if the start will refuse a mount at /dev. `image` can be NULL. */
static int dev_mount_check(struct nomad_task *task, const json_t *targets,
                           const json_t *image)
{
    const struct settings *settings = task->instance->config;
    const struct engine_rights rights = task_get_rights(task, task->config);

    if (task_is_trusted(task, &rights))
        return 0;
    return targets_check_dev(task, targets, image,
                             settings->volumes && settings->volumes->enabled);
}

/* Fails if the image cannot run the process of the task. */
static int image_check_process(struct nomad_task *task, const char *id,
                               const json_t *request, json_t *targets)
{
    struct http_answer image;
    int code = image_describe(task, id, &image);

    if (code == 0)
        code = dev_mount_check(task, targets, image.json);
    if (code == 0 && task_needs_image_accounts(task, targets))
        code = image_check_accounts(task, image.json, request);
    if (code == 0)
        code = image_check_command(task, image.json, request, targets);
    if (code == 0)
        code = image_check_mounts(task, image.json, request, targets);
    answer_done(&image);
    return code;
}

/* Returns true if the node lacks an absolute path. The engine can have other files than
 * this driver, and checks the source of a mount before it searches the image. */
static bool node_lacks_path(struct nomad_task *task, const char *path)
{
    struct http_answer answer = { 0 };
    char source[PATH_MAX];
    bool is_missing;
    json_t *body;

    if (*path != '/' || strstr(path, task->alloc_id))
        return false;
    snprintf(source, sizeof source, "%s", path);
    engine_normalize_path(source);
    body = json_pack("{s:s,s:{s:[{s:s,s:s,s:s}]}}", "Image", NO_IMAGE, "HostConfig",
                     "Mounts", "Type", "bind", "Source", source, "Target", "/probe");
    engine_request(task, task->instance, "POST", body, &answer, "/containers/create");
    is_missing = strstr(answer.message, "bind source path does not exist");
    answer_done(&answer);
    json_decref(body);
    return is_missing;
}

/* Fails if a volume has an invalid name. A volume plugin can accept other names. */
static int volume_check_name(struct nomad_task *task, const struct mount *mount)
{
    const struct config *config = task->config;
    struct http_answer info = { 0 };
    const char *name = mount->source;
    bool is_local;

    if (!*name || (engine_name_is_valid(name) && name[1]) || *config->volume_driver ||
        (mount->volume_options && mount->volume_options->driver_config))
        return 0;
    engine_request(task, task->instance, "GET", NULL, &info, "/info");
    is_local = json_object_get(json_object_get(info.json, "Runtimes"), DOCKER_RUNTIME) &&
               json_array_size(
                   json_object_get(json_object_get(info.json, "Plugins"), "Volume")) == 1;
    answer_done(&info);
    if (!is_local)
        return 0;
    return nomad_fail(task, -ENOENT,
                      "\"%s\" is not the name of a volume; write at least two letters, "
                      "digits or \"_.-\", or type = \"bind\" for a path",
                      name);
}

/* With volume_driver, each relative source in `volumes` is the name of a volume. */
static int volume_entry_check_name(struct nomad_task *task, const struct config *config,
                                   const char *entry)
{
    char name[256];

    snprintf(name, sizeof name, "%.*s", (int)strcspn(entry, ":"), entry);
    if (strcmp(config->volume_driver, "local") || *name == '/' || strchr(name, '$') ||
        (engine_name_is_valid(name) && name[1]))
        return 0;
    return nomad_fail(task, -EINVAL,
                      "with volume_driver, \"%s\" must be the name of a volume; for a "
                      "path, use a mount block with type = \"bind\"",
                      name);
}

/* Fails if the mode of a namespace names a missing container of another allocation. */
static int namespace_check_owner(struct nomad_task *task, const char *option,
                                 const char *mode)
{
    struct http_answer answer = { 0 };
    const char *name;
    bool is_missing;

    if (strncmp(mode, "container:", strlen("container:")))
        return 0;
    name = mode + strlen("container:");
    if (!engine_name_is_valid(name) || strstr(name, task->alloc_id))
        return 0;
    is_missing = engine_request(task, task->instance, "GET", NULL, &answer,
                                "/containers/%s/json", name) == 0 &&
                 answer.status == 404;
    answer_done(&answer);
    if (!is_missing)
        return 0;
    return nomad_fail(
        task, -ENOENT,
        "the container \"%s\" does not exist; start it, or correct %s; if a "
        "task of the group creates it, set update.prefetch = false",
        name, option);
}

static int mount_check_source(struct nomad_task *task, const struct mount *mount)
{
    if (!strcmp(mount->type, "volume"))
        return volume_check_name(task, mount);
    if (strcmp(mount->type, "bind") || !node_lacks_path(task, mount->source))
        return 0;
    return nomad_fail(task, -ENOENT,
                      "the source %s of a mount does not exist on the node; create it, "
                      "or correct source; if a task of the group creates it, set "
                      "update.prefetch = false",
                      mount->source);
}

/* The engine can ignore the devices of a privileged container. */
static int device_check_source(struct nomad_task *task, const struct config *config,
                               const struct device *device)
{
    if (config->privileged || !node_lacks_path(task, device->host_path))
        return 0;
    return nomad_fail(task, -ENOENT,
                      "the device %s does not exist on the node; connect it, or correct "
                      "host_path; if a task of the group creates it, set "
                      "update.prefetch = false",
                      device->host_path);
}

/* Fails if the engine certainly lacks the runtime of the task. */
static int runtime_check(struct nomad_task *task, const struct config *config)
{
    const struct settings *settings = task->instance->config;
    const char *name = *config->runtime ? config->runtime : settings->nvidia_runtime;
    struct http_answer info = { 0 };
    const json_t *runtimes = NULL;
    bool is_missing;

    /* Docker does not list the shims of containerd, whose names have dots. */
    if ((!*config->runtime && !task_get_gpus(task)) || strchr(config->runtime, '.'))
        return 0;
    if (engine_request(task, task->instance, "GET", NULL, &info, "/info") == 0)
        runtimes = json_object_get(info.json, "Runtimes");
    /* An engine that only imitates Docker can ignore the option. */
    is_missing =
        json_object_get(runtimes, DOCKER_RUNTIME) && !json_object_get(runtimes, name);
    answer_done(&info);
    if (!is_missing)
        return 0;
    return nomad_fail(task, -ENOENT,
                      "requested docker runtime \"%s\" was not found; install it on the "
                      "node, and add it to the runtimes of the Docker Engine",
                      name);
}

/* Fails if the kernel rejects the value of a ulimit or a sysctl. */
static int limits_check(struct nomad_task *task, const json_t *host)
{
    json_t *limits = json_object_get(host, "Ulimits"), *options;
    json_auto_t *sysctls = rights_select_probed_sysctls(json_object_get(host, "Sysctls"));
    char image[KEEPER_IMAGE_ID], id[HELPER_ID_SIZE];

    if ((!json_array_size(limits) && !json_object_size(sysctls)) ||
        keeper_get_image(task, image) < 0)
        return 0;
    options = json_pack("{s:s,s:s,s:O*,s:O}", "Runtime", json_text(host, "Runtime"),
                        "UsernsMode", json_text(host, "UsernsMode"), "Ulimits", limits,
                        "Sysctls", sysctls);
    if (helper_create(task, probe_json(image, options), "cannot check the limits", id) <
        0)
        return 0;
    return engine_probe_limits(task, id);
}

/* Fails if the engine refuses aliases or a fixed address in one of its own networks. */
static int endpoint_check(struct nomad_task *task, const json_t *request)
{
    const char *mode = json_text(json_object_get(request, "HostConfig"), "NetworkMode");
    json_t *endpoint = json_object_get(request, "NetworkingConfig");

    if (!endpoint || !network_is_built_in(mode) ||
        !endpoint_probe(task, mode, endpoint, "*user?defined network*"))
        return 0;
    return nomad_fail(task, -EINVAL,
                      "network_aliases, ipv4_address and ipv6_address need a network "
                      "that you have created; write its name in network_mode, or "
                      "remove these settings");
}

/* Returns true if the error of a probe's start also applies to the task. */
static bool logging_error_is_certain(const char *message, const char *probe_id)
{
    /* A tag can read a name, label or variable that only the task's container has. */
    if (strstr(message, "executing \"log-tag\""))
        return strstr(message, "can't evaluate field");
    /* An error of the log file has the ID in its path, and can be temporary. */
    return strstr(message, "logging driver") && !strstr(message, probe_id);
}

/* Fails if the engine rejects the logging block. The engine checks most values only at
 * the start of a container. The probe starts only if its log driver contacts no server.
 */
static int logging_check(struct nomad_task *task, const json_t *host)
{
    const struct config *config = task->config;
    json_t *logging = json_object_get(host, "LogConfig");
    const char *type = json_text(logging, "Type");
    bool is_local = !strcmp(type, "json-file") || !strcmp(type, "local"), is_invalid;
    char image[KEEPER_IMAGE_ID], id[HELPER_ID_SIZE];
    struct http_answer answer = { 0 };
    int code = 0;

    if (!config->logging || keeper_get_image(task, image) < 0)
        return 0;
    helper_try_create(task, probe_json(image, json_pack("{s:O}", "LogConfig", logging)),
                      &answer, id);
    is_invalid = answer.status == 400;
    if (*id && (is_local || !strcmp(type, "journald"))) {
        answer_done(&answer);
        engine_request(task, task->instance, "POST", NULL, &answer,
                       "/containers/%s/start", id);
        is_invalid = is_local ? logging_error_is_certain(answer.message, id)
                              : strstr(answer.message, "journald is not enabled") != NULL;
    }
    if (*id)
        engine_remove(task, id);
    /* Other log drivers can need a plugin or a socket that an earlier task provides. */
    if (is_invalid)
        code = nomad_fail(
            task, is_local ? -EINVAL : -EIO,
            "the logging block is invalid; correct its %s. The engine reports: %s",
            is_local ? "config, as in max-size = \"10m\" and max-file = \"3\""
                     : "type or config",
            answer.message);
    answer_done(&answer);
    return code;
}

/* Predicts the check of the labels and variables in log lines. Returns -EINVAL if it
 * fails. */
static int log_attributes_check(struct nomad_task *task,
                                const struct engine_rights *rights, const char *image_id,
                                json_t *request)
{
    json_t *logging =
        json_object_get(json_object_get(request, "HostConfig"), "LogConfig");
    char keeper[KEEPER_IMAGE_ID], id[HELPER_ID_SIZE];
    struct http_answer answer = { 0 };
    json_auto_t *configs = NULL;
    int code;

    if (!rights->is_untrusted || keeper_get_image(task, keeper) < 0)
        return 0;
    helper_try_create(task, probe_json(keeper, json_pack("{s:O}", "LogConfig", logging)),
                      &answer, id);
    answer_done(&answer);
    if (!*id)
        return 0;
    image_describe(task, image_id, &answer);
    configs = json_pack("[O?,O]", json_object_get(answer.json, "Config"), request);
    answer_done(&answer);
    code = container_check_log_attributes(task, rights, id, configs);
    engine_remove(task, id);
    return code == -EPERM ? -EINVAL : 0;
}

/* Fails if a seccomp profile of the node is invalid. A template or an artifact can still
 * write a profile in the folder of the allocation. */
static int profiles_check(struct nomad_task *task, const nomad_strings *options)
{
    int code = 0;

    for (uint32_t i = 0; i < options->n && code == 0; i++) {
        const char *path = seccomp_get_path(options->v[i]);
        json_t *profile = NULL;

        if (path && (*path != '/' || !strstr(path, task->alloc_id)))
            code = seccomp_read_profile(task, options->v[i], &profile);
        json_decref(profile);
    }
    return code;
}

/* Returns a copy without the options whose checks depend on an unknown value. */
static struct config config_select_known(const struct config *config)
{
    struct config known = *config;
    bool lacks_network = option_is_unknown(config->network_mode);

    for (uint32_t i = 0; i < config->ports.n; i++)
        lacks_network |= option_is_unknown(config->ports.v[i]);
    if (lacks_network) {
        known.network_mode = "none";
        known.ipv4_address = known.ipv6_address = known.mac_address = "";
        known.network_aliases.n = 0;
    }
    return known;
}

/* Fails if the node lacks something that the task needs. These failures count as
 * downloads, because an earlier task can repair them, or they can be temporary. */
static int node_check_needs(struct nomad_task *task, const struct config *known)
{
    const struct config *config = task->config;
    const char *network = known->network_mode;
    int code = runtime_check(task, config);

    if (code == 0)
        code = profiles_check(task, &config->security_opt);
    if (code == 0)
        code = network_check(task, network);
    if (code == 0)
        code = namespace_check_owner(task, "network_mode", network);
    if (code == 0)
        code = namespace_check_owner(task, "pid_mode", config->pid_mode);
    if (code == 0)
        code = namespace_check_owner(task, "ipc_mode", config->ipc_mode);
    if (code == 0)
        code = subnet_check(task, network, AF_INET, known->ipv4_address);
    if (code == 0)
        code = subnet_check(task, network, AF_INET6, known->ipv6_address);
    for (uint32_t i = 0; code == 0 && i < config->extra_networks.n; i++)
        code = network_check(task, config->extra_networks.v[i]);
    for (uint32_t i = 0; code == 0 && i < config->mount.n; i++)
        code = mount_check_source(task, config->mount.v[i]);
    for (uint32_t i = 0; code == 0 && i < config->mounts.n; i++)
        code = mount_check_source(task, config->mounts.v[i]);
    for (uint32_t i = 0; code == 0 && i < config->volumes.n; i++)
        code = volume_entry_check_name(task, config, config->volumes.v[i]);
    for (uint32_t i = 0; code == 0 && i < config->devices.n; i++)
        code = device_check_source(task, config, config->devices.v[i]);
    if (code == 0)
        code = option_check(task, "StorageOpt", json_from_map(&config->storage_opt),
                            "the engine rejects storage_opt; correct or remove it");
    if (code == 0)
        code = option_check(task, "SecurityOpt",
                            security_select_plain(&config->security_opt),
                            "the engine rejects security_opt; correct or remove it");
    return code;
}

static int task_prefetch(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    struct config known = config_select_known(config);
    json_t *request = container_json(task, &known, config->image);
    json_t *targets = json_object();
    int code = request ? body_validate(task, request, targets) : -EINVAL;
    char *id = NULL;

    if (code == 0)
        code = container_check_name(task);
    if (code == 0)
        code = dev_mount_check(task, targets, NULL);
    if (code == 0)
        code = network_check_remapping(task);
    if (code == 0)
        code = sysctls_check(task, &known);
    if (code == 0 && known.network_mode == config->network_mode) /* not a substitute */
        code = addresses_check(task, config, request);
    if (code == 0)
        code = limits_check(task, json_object_get(request, "HostConfig"));
    if (code == 0 && task_mounts_are_known(task))
        code = volumes_populate(task, request);
    if (code == 0 && *config->load && !option_is_unknown(config->load))
        code =
            rights_check_archive(task, settings->hardened, &settings->archive_namespaces);
    if (code < 0)
        code = -EINVAL; /* The client repeats other failures as downloads. */
    else
        code = request_probe(task, config, request);
    if (code == 0)
        code = endpoint_check(task, request);
    if (code == 0)
        code = logging_check(task, json_object_get(request, "HostConfig"));
    if (code == 0 && !option_is_unknown(config->image) && !*config->load)
        code = image_get(task, config, &id); /* An archive is not downloaded yet. */
    if (code == 0 && id) {
        const struct engine_rights rights = task_get_rights(task, &known);

        if (config_requires_mounts(config) && task_mounts_are_known(task))
            code = image_check_volumes(task, id, targets);
        if (code == 0)
            code = image_check_devices(task, &rights, id);
        if (code == -EPERM)
            code = -EINVAL;
        if (code == 0)
            code = log_attributes_check(task, &rights, id, request);
        if (code == 0 &&
            task_mounts_are_known(task)) /* Then only inert options are unknown. */
            code = image_check_process(task, id, request, targets);
        image_release(task->instance, id);
    }
    if (code == 0)
        code = node_check_needs(task, &known);
    free(id);
    json_decref(targets);
    json_decref(request);
    return code;
}

int image_prefetch(struct nomad_task *task)
{
    int code = task_check_engine(task);

    if (code < 0) /* The client repeats other failures than -EINVAL as downloads. */
        return code == -EPERM ? -EINVAL : code;
    return task_prefetch(task);
}

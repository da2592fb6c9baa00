/* SPDX-License-Identifier: Apache-2.0 */
/* Tests each option in the schema of a container driver against the table in
 * plugins/common/engine/rights.c. This file is built once for each driver. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <fnmatch.h>

#ifdef DRIVER_docker
#include "../../../plugins/driver-docker/docker.h"
#else
#include "../../../plugins/driver-podman/podman.h"
#endif
#include "common/engine/destination.h"
#include "empty_texts.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

/* Gets the image, and returns the request that creates the container, or NULL. */
static json_t *driver_build_request(struct nomad_task *task)
{
    char *image = NULL;
    json_t *body = NULL;

#ifdef DRIVER_docker
    if (image_get(task, task->config, &image) == 0)
        body = container_json(task, task->config, image);
#else
    if (image_get(task, &image) == 0)
        body = container_json(task, image);
#endif
    free(image);
    return body;
}

/* Hostile values. Each one is tried with each driver that has the option. */
static const struct attack {
    const char *option, *value; /* the value for a map is "KEY=VALUE" */
    const char *reason;         /* NULL: the driver must not send the value */
    const char *mount_type;     /* for an option of a mount */
} attacks[] = {
    { "privileged", "true", "allow_privileged", NULL },
    { "runtime", "own", "allow_runtimes", NULL },
    { "cap_add", "sys_admin", "allow_caps", NULL },
    { "cap_add", "ALL", "allow_caps", NULL },
    { "security_opt", "seccomp=unconfined", "allow_security_opts", NULL },
    { "apparmor_profile", "unconfined", "allow_security_opts", NULL },
    { "selinux_opts", "disable", "allow_security_opts", NULL },
    { "pid_mode", "host", "allowed_modes", NULL },
    { "ipc_mode", "container:other", "allowed_modes", NULL },
    { "userns_mode", "host", "allowed_modes", NULL },
    { "uts_mode", "host", "allowed_modes", NULL },
    { "userns", "ns:/proc/1/ns/user", "allow_privileged", NULL },
    { "image", "localhost/missing:1", "cannot be pulled", NULL },
    { "image", "localhost/missing", "cannot be pulled", NULL },
    { "image", "127.0.0.2/missing:1", "cannot be pulled", NULL },
    { "image", "169.254.169.254/missing:1", "allow_registries", NULL },
    { "image", "168.63.129.16:32526/missing:1", "allow_registries", NULL },
    { "image", "[fd00:ec2::254]:80/missing:1", "allow_registries", NULL },
    { "load", "image.tar", "archive_namespaces", NULL },
#ifndef DRIVER_docker
    { "image", "oci-archive:local/image.tar", "archive_namespaces", NULL },
#endif
    { "devices", "/dev/sda", "allow_devices", NULL },
    { "devices", "nvidia.com/gpu=all", "allow_devices", NULL },
    { "devices.host_path", "/dev/sda", "allow_devices", NULL },
    { "devices.host_path", "nvidia.com/gpu=all", "allow_devices", NULL },
    { "devices.cgroup_permissions", "r\na *:* rwm", "invalid cgroup_permissions", NULL },
    { "init_path", "/etc/nomad/env", "allow_privileged", NULL },
    { "volumes", "/etc:/node", "cannot mount host path", NULL },
    { "volumes", "local:/x:suid", "cannot use the mount options", NULL },
    { "volume_driver", "local", "cannot use volume driver", NULL },
    { "mount*.type", "volume", "cannot mount volume", NULL },
    { "mount*.source", "/etc", "cannot mount host path", "bind" },
    { "mount*.bind_options.propagation", "rshared", "the mount options", "bind" },
    { "mount*.driver_config.name", "local", "cannot mount volume", "volume" },
    { "mount*.driver_config.options", "device=/", "cannot mount volume", "volume" },
    { "network_mode", "container:other", "allow_privileged", NULL },
    { "network_mode", "bank", "bank", NULL },
#ifdef DRIVER_docker
    { "network_mode", "*", "do not copy", NULL },
#endif
    { "security_opt", "*", "do not copy", NULL },
    { "devices.host_path", "/dev/*", "do not copy", NULL },
    { "sysctl", "net.ipv4.ip_forward=0", "sysctl for the network", NULL },
    { "sysctl", "net.ipv4.tcp_congestion_control=bbr", "allow_sysctls", NULL },
    { "sysctl", "net.ipv4.conf.all.route_localnet=1", "allow_sysctls", NULL },
    { "sysctl", "kernel.new=1", "allow_sysctls", NULL },
    { "sysctl", "net.ipv4.conf.eth0.a,b.forwarding=1", "characters", NULL },
    { "sysctl", "net.ipv4.conf.eth0.forwarding=1,a=1", "characters", NULL },
    { "logging.config", "new-file=/etc/key", "allow_log_drivers", NULL },
    { "logging.config", "cache-max-file=2000000000", "allow_log_drivers", NULL },
    { "logging.config", "syslog-address=new://localhost/a", "network address", NULL },
    { "logging.options", "{\"new\": \"/etc/passwd\"}", "allow_privileged", NULL },
    { "extra_networks", "bank", "allow_networks", NULL },
    { "extra_networks", "a/../bank", "names of user-defined networks", NULL },
    { "ipv4_address", "172.17.0.2", "allow_networks", NULL },
    { "ipv6_address", "fd00::2", "allow_networks", NULL },
    { "mac_address", "02:42:ac:11:00:02", "allow_networks", NULL },
    { "network_aliases", "database", "allow_networks", NULL },
    { "logging.type", "awslogs", "allow_log_drivers", NULL },
    { "logging.config", "syslog-tls-key=/etc/key", "allow_log_drivers", NULL },
    { "logging.config", "fluentd-address=169.254.169.254:80", "metadata", NULL },
    { "logging.config", "syslog-address=tcp+tls://[::ffff:a9fe:1]:80", "metadata", NULL },
    { "logging.config", "gelf-address=tcp://[fe80::1%25eth0]:80", "metadata", NULL },
    { "logging.config", "gelf-address=tcp://a:1@169.254.169.254", "metadata", NULL },
    { "logging.config", "gelf-address=tcp://2852039166/", "metadata", NULL },
    { "logging.config", "gelf-address=udp://[fe80::1]:12201", "metadata", NULL },
    { "logging.config", "syslog-address=tcp://[::ffff:a9fe:1]:514", "metadata", NULL },
    { "logging.config", "syslog-address=tcp://127.0.0.1:6379", "standard port", NULL },
    { "logging.config", "gelf-address=udp://rebound.invalid:53", "standard port", NULL },
    { "logging.config", "fluentd-address=:6379", "standard port", NULL },
    { "logging.config", "splunk-url=http://127.0.0.1:514", "allow_log_drivers", NULL },
    { "logging.options", "{\"path\": \"/etc/passwd\"}", "allow_privileged", NULL },
    { "logging.options", "[{\"path\": \"/etc/passwd\"}]", "allow_privileged", NULL },
    { "logging.options", "{\"tag\": \"{{$a := .ID}}\"}", "allow_privileged", NULL },
    { "cpu_cfs_period", "-1", "cpu_cfs_period", NULL },
    { "memory_hard_limit", "9000000000000000", "memory_hard_limit", NULL },
    { "memory_hard_limit", "100000", "overcommit_namespaces", NULL },
    { "memory_swap", "100g", "overcommit_namespaces", NULL },
    { "memory_swap", "-1", "overcommit_namespaces", NULL },
    { "memory_swap", "0", "overcommit_namespaces", NULL },
    { "memory_reservation", "100g", "overcommit_namespaces", NULL },
    { "memory_reservation", "-1", "overcommit_namespaces", NULL },
    { "cpuset_cpus", "0", "overcommit_namespaces", NULL },
    { "storage_opt", "size=1T", "overcommit_namespaces", NULL },
    { "ulimit", "rtprio=99", "overcommit_namespaces", NULL },
    { "ulimit", "RLIMIT_NICE=40", "overcommit_namespaces", NULL },
    { "oom_score_adj", "-1000", "allow_privileged", NULL },
    { "container_exists_attempts", "1000000", "too large", NULL },
#ifdef DRIVER_docker
    { "logging.driver", "awslogs", "allow_log_drivers", NULL },
    { "logging.type", "json file", "not the name of a log driver", NULL },
    { "security_opt", "secomp=unconfined", "is not known", NULL },
    { "security_opt", "no-new-privileges=yes", "is not known", NULL },
    { "pids_limit", "-1", "pids_limit", NULL },
#else
    { "logging.driver", "passthrough", NULL, NULL },
    { "pids_limit", "-7777", NULL, NULL },
#endif
};

/* A task of the namespace "shop" on a hardened node. */
static struct world {
    struct settings settings;
    struct config config;
    struct nomad_mock *mock;
    struct nomad_task *task;
    int pull_count;
    const char *info; /* the engine's description of itself, or NULL */
    void *allocations[32];
    size_t allocation_count;
} world;

static void *world_allocate(size_t size)
{
    assert_true(world.allocation_count < 32);
    return world.allocations[world.allocation_count++] = calloc(1, size);
}

/* Answers as an engine that has all images except those with the name "missing". */
static int engine_answer(void *unused, const struct nomad_http_request *request,
                         struct nomad_http_response *response)
{
    bool is_pull =
        !strcmp(request->method, "POST") && !strstr(request->url, "/containers/create");

    (void)unused;
    world.pull_count += is_pull;
    response->status = strstr(request->url, "/exists") ? 204 : 200;
    if (!is_pull && !world.pull_count && strstr(request->url, "missing"))
        response->status = 404;
    if (world.info && strstr(request->url, "/info"))
        nomad_mock_body(response, world.info);
    else
        nomad_mock_body(response, "{\"ApiVersion\": \"1.44\", \"Id\": \"sha256:0\"}");
    return 0;
}

static void hardened_task_init(void)
{
    world = (struct world){ .settings.hardened = true };
    object_set_empty_texts(&settings_schema, &world.settings);
    object_set_empty_texts(&config_schema, &world.config);
#ifdef DRIVER_docker
    world.settings.endpoint = "unix:///none";
    world.settings.pull_activity_timeout.ns = 60000000000;
    world.settings.pids_limit = 100;
#else
    world.settings.socket_path = "unix:///none";
#endif
    world.config.image = "example.com/web:1";
    world.mock = nomad_mock_new(&nomad_plugin, &world.settings);
    assert_non_null(world.mock);
    nomad_mock_http(world.mock, engine_answer, NULL);
    world.task = nomad_mock_task(world.mock, &world.config);
    world.task->ns = "shop";
}

static void hardened_task_done(void)
{
    nomad_mock_free(world.mock);
    for (size_t i = 0; i < world.allocation_count; i++)
        free(world.allocations[i]);
}

/* Returns the first block of a member, and creates it if there is none. */
static void *member_get_block(const struct nomad_field *field, void *member)
{
    nomad_blocks *blocks = member;
    void **slot = member;

    if (field->kind == NOMAD_BLOCKS) {
        if (!blocks->n)
            *blocks = (nomad_blocks){ 1, world_allocate(sizeof(void *)) };
        slot = blocks->v;
    }
    if (!*slot) {
        *slot = world_allocate(field->sub->object_size);
        object_set_empty_texts(field->sub, *slot);
    }
    return *slot;
}

static void member_set(const struct nomad_field *field, void *member, const char *value)
{
    const char **texts = world_allocate(2 * sizeof *texts);
    size_t key_length = strcspn(value, "=");

    texts[0] = value;
    if (field->kind == NOMAD_BOOL) {
        *(bool *)member = true;
    } else if (field->kind == NOMAD_INT) {
        *(int64_t *)member = strtoll(value, NULL, 10);
    } else if (field->kind == NOMAD_STRINGS) {
        *(nomad_strings *)member = (nomad_strings){ 1, texts };
    } else if (field->kind == NOMAD_MAP) {
        texts[0] = memcpy(world_allocate(key_length + 1), value, key_length);
        texts[1] = value + key_length + 1;
        *(nomad_map *)member = (nomad_map){ 1, texts, texts + 1 };
    } else {
        assert_true(field->kind == NOMAD_STRING || field->kind == NOMAD_ANY);
        *(const char **)member = value;
    }
}

/* Sets an option such as "devices.host_path". Returns false if the schema has none. */
static bool option_set(const struct nomad_schema *schema, void *object, const char *name,
                       const char *value)
{
    size_t length = strcspn(name, ".");

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        void *member = (char *)object + field->offset;

        if (strlen(field->name) != length || strncmp(field->name, name, length) ||
            (field->sub != NULL) != (name[length] == '.'))
            continue;
        if (field->sub)
            return option_set(field->sub, member_get_block(field, member),
                              name + length + 1, value);
        member_set(field, member, value);
        return true;
    }
    return false;
}

/* Returns true if the driver accepts the task, and its request contains `text`. */
static bool request_contains(const char *text)
{
    json_t *request = driver_build_request(world.task);
    char *json = request ? json_dumps(request, JSON_COMPACT) : NULL;
    bool contains = json && strstr(json, text);

    free(json);
    json_decref(request);
    return contains;
}

/* `allow_privileged` applies only to the namespace "default", and so changes nothing. */
static void attack_check(const struct attack *attack, const char *name,
                         bool allow_privileged)
{
    char type_option[64], network[128];
    const char *reason = attack->reason;

    hardened_task_init();
    world.settings.allow_privileged = allow_privileged;
    if (allow_privileged && reason && !strcmp(reason, "allow_privileged"))
        reason = "privileged_namespaces";
    assert_true(request_contains(""));
    assert_true(option_set(&config_schema, &world.config, name, attack->value));
    snprintf(type_option, sizeof type_option, "%.*s.type", (int)strcspn(name, "."), name);
    if (attack->mount_type)
        option_set(&config_schema, &world.config, type_option, attack->mount_type);
    snprintf(network, sizeof network, "container:main-%s", world.task->alloc_id);
    if (!strcmp(name, "sysctl"))
        world.config.network_mode = network;
    if (request_contains(attack->reason ? "" : attack->value))
        fail_msg("%s = %s is accepted", name, attack->value);
    if (reason && !strstr(nomad_mock_reason(world.mock), reason))
        fail_msg("%s = %s: %s", name, attack->value, nomad_mock_reason(world.mock));
    if (attack->reason && image_prefetch(world.task) == 0)
        fail_msg("%s = %s would stop the previous task", name, attack->value);
    assert_int_equal(world.pull_count, 0);
    hardened_task_done();
}

static void schema_check(const struct nomad_schema *schema, const char *prefix)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        bool has_attack = false;
        char name[128];

        assert_true(snprintf(name, sizeof name, "%s%s%s", prefix, field->name,
                             field->sub ? "." : "") < (int)sizeof name);
        if (field->sub) {
            schema_check(field->sub, name);
            continue;
        }
        if (option_get_class(name) == OPTION_UNKNOWN)
            fail_msg("add %s to option_rules in plugins/common/engine/rights.c", name);
        for (size_t k = 0; k < sizeof attacks / sizeof *attacks; k++) {
            if (fnmatch(attacks[k].option, name, 0) != 0)
                continue;
            attack_check(&attacks[k], name, false);
            attack_check(&attacks[k], name, true);
            has_attack = true;
        }
        if (has_attack != (option_get_class(name) == OPTION_CHECKED))
            fail_msg("%s: exactly the checked options need a row in attacks", name);
    }
}

static void each_option_is_classified_and_checked(void **state)
{
    (void)state;
    schema_check(&config_schema, "");
}

static void option_without_a_rule_is_refused(void **state)
{
    static const struct nomad_field fields[] = {
        { .size = sizeof *fields, .name = "new", .kind = NOMAD_BOOL },
    };
    const struct nomad_schema schema = { .n = 1, .fields = fields };
    const struct engine_rights rights = { .privilege = PRIVILEGE_GRANTED };
    _Alignas(max_align_t) const bool value = true;

    (void)state;
    hardened_task_init();
    assert_int_equal(rights_check_config(world.task, &rights, &schema, &value), -ENOTSUP);
    hardened_task_done();
}

static void common_and_listed_sysctls_are_accepted(void **state)
{
    static const char *const common[] = {
        "kernel.sem=250 32000 100 128",
        "net.ipv4.conf.all.src_valid_mark=1",
        "net.ipv4.ip_local_reserved_ports=80,8000-8010",
        "net.ipv6.conf.default.forwarding=1",
    };

    (void)state;
    hardened_task_init();
    for (size_t i = 0; i < sizeof common / sizeof *common; i++) {
        option_set(&config_schema, &world.config, "sysctl", common[i]);
        assert_true(request_contains(world.config.sysctl.k[0]));
    }
    option_set(&config_schema, &world.config, "sysctl", "net.mpls.platform_labels=9");
    assert_false(request_contains(""));
    option_set(&settings_schema, &world.settings, "allow_sysctls", "net.mpls.*");
    assert_true(request_contains("platform_labels"));
    hardened_task_done();
}

static void only_listed_namespaces_exceed_their_resources(void **state)
{
    struct nomad_resources resources;

    (void)state;
    hardened_task_init();
    resources = *world.task->resources;
    resources.memory_bytes = 100 << 20;
    resources.memory_max_bytes = 200 << 20;
    world.task->resources = &resources;
    option_set(&config_schema, &world.config, "memory_hard_limit", "200");
    option_set(&config_schema, &world.config, "memory_swap", "200m");
    option_set(&config_schema, &world.config, "memory_reservation", "100m");
    option_set(&config_schema, &world.config, "ulimit", "memlock=-1");
    assert_true(request_contains("209715200"));
    assert_false(request_contains("OomScoreAdj"));
    resources.memory_max_bytes = 0;
    assert_false(request_contains(""));
    world.settings.hardened = false;
    assert_true(request_contains("209715200"));
    world.settings.hardened = true;
    world.task->ns = "default";
    assert_true(request_contains("209715200"));
#ifdef DRIVER_docker
    world.config.oom_score_adj = 1;
    assert_true(request_contains("\"OomScoreAdj\":900"));
#endif
    option_set(&settings_schema, &world.settings, "overcommit_namespaces", "shop");
    assert_false(request_contains(""));
    world.task->ns = "shop";
    assert_true(request_contains("209715200"));
    hardened_task_done();
}

static void only_listed_namespaces_are_privileged(void **state)
{
    static const struct {
        bool hardened, allow_privileged;
        const char *listed, *job_ns, *reason;
    } cases[] = {
        { false, true, NULL, "shop", NULL },
        { false, true, "storage", "shop", "needs the job's namespace in privileged_" },
        { true, true, NULL, "default", NULL },
        { true, true, NULL, "shop", "needs the job's namespace in privileged_" },
        { true, true, "storage", "storage", NULL },
        { true, true, "storage", "default", "needs the job's namespace in privileged_" },
        { true, true, "*", "shop", NULL },
        { true, false, "storage", "storage", "needs allow_privileged of" },
        { true, false, NULL, "shop", "needs allow_privileged with the job's namespace" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        hardened_task_init();
        world.settings.hardened = cases[i].hardened;
        world.settings.allow_privileged = cases[i].allow_privileged;
        if (cases[i].listed)
            option_set(&settings_schema, &world.settings, "privileged_namespaces",
                       cases[i].listed);
        world.task->ns = cases[i].job_ns;
        world.config.privileged = true;
        assert_int_equal(request_contains("rivileged\":true"), !cases[i].reason);
        if (cases[i].reason)
            assert_non_null(strstr(nomad_mock_reason(world.mock), cases[i].reason));
        hardened_task_done();
    }
}

static void empty_lists_allow_nothing(void **state)
{
    static const char *const cases[][3] = {
        { "privileged_namespaces", "privileged", "true" },
        { "allow_registries", "force_pull", "true" },
        { "overcommit_namespaces", "ulimit", "rtprio=99" },
    };
    nomad_strings *const lists[] = { &world.settings.privileged_namespaces,
                                     &world.settings.allow_registries,
                                     &world.settings.overcommit_namespaces };
    const nomad_strings empty = { 0, (const char *[]){ NULL } };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        hardened_task_init();
        world.settings.hardened = false;
        world.settings.allow_privileged = true;
        option_set(&config_schema, &world.config, cases[i][1], cases[i][2]);
        assert_true(request_contains(""));
        *lists[i] = empty;
        assert_false(request_contains(""));
        assert_non_null(strstr(nomad_mock_reason(world.mock), cases[i][0]));
        assert_int_equal(rights_check_archive(world.task, false, &empty), -EPERM);
        hardened_task_done();
    }
}

static void empty_values_select_the_default(void **state)
{
    (void)state;
    hardened_task_init();
#ifdef DRIVER_docker
    option_set(&settings_schema, &world.settings, "logging.type", "journald");
    option_set(&config_schema, &world.config, "logging.type", "");
    assert_true(request_contains("journald"));
#else
    struct nomad_resources resources = *world.task->resources;

    resources.cpu_percent = 0.00001;
    world.task->resources = &resources;
    world.config.cpu_hard_limit = true;
    world.config.cpu_cfs_period = 0;
    assert_true(request_contains("\"period\":100000,\"quota\":1000}"));
#endif
    hardened_task_done();
}

/* An update keeps the old task only if `validate` rejects the new configuration. */
static void malformed_values_fail_before_the_start(void **state)
{
    static const struct {
        const char *option, *value;
        int result;
    } cases[] = {
        { "ulimit", "nofile=unlimited", -EINVAL },
        { "ulimit", "nofile=1:2", 0 },
        { "mount.type", "host", -EINVAL },
        { "mounts.type", "host", -EINVAL },
        { "mount.type", "tmpfs", 0 },
        { "port_map", "http=80:80", -EINVAL },
        { "port_map", "http=80", 0 },
        { "port_protocols", "http=TCP", -EINVAL },
        { "port_protocols", "http=udp", 0 },
    };
    const struct nomad_driver *driver = nomad_plugin.ops;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        hardened_task_init();
        if (option_set(&config_schema, &world.config, cases[i].option, cases[i].value))
            assert_int_equal(driver->validate(world.task->instance, &world.config),
                             cases[i].result);
        hardened_task_done();
    }
}

static void listed_cdi_name_reaches_the_engine(void **state)
{
    static const char name[] = "nvidia.com/gpu=0";

    (void)state;
    hardened_task_init();
    option_set(&settings_schema, &world.settings, "allow_devices", "nvidia.com/gpu=*");
    if (!option_set(&config_schema, &world.config, "devices", name))
        option_set(&config_schema, &world.config, "devices.host_path", name);
    assert_true(request_contains("\"cdi\",\"DeviceIDs\":[\"nvidia.com/gpu=0\"]") ||
                request_contains("{\"path\":\"nvidia.com/gpu=0\"}"));
    hardened_task_done();
}

static void only_the_scheduler_assigns_gpus(void **state)
{
    static const char *const environment[] = { GPU_VARIABLE "=GPU-taken", NULL };
    const char *key = GPU_VARIABLE, *assigned = "GPU-assigned";

    (void)state;
    hardened_task_init();
    option_set(&settings_schema, &world.settings, "allow_runtimes", "nvidia");
    option_set(&config_schema, &world.config, "runtime", "nvidia");
    assert_true(request_contains("void\"")); /* replaces the variable of the image */
    world.task->env = environment;
    assert_false(request_contains("GPU-taken"));
    option_set(&settings_schema, &world.settings, "allow_devices", "nvidia.com/gpu=all");
    assert_true(request_contains("GPU-taken"));
    world.settings.allow_devices.n = 0;
    world.settings.hardened = false;
    assert_true(request_contains("GPU-taken"));
    world.task->device_env = (nomad_map){ 1, &key, &assigned };
    assert_true(request_contains("GPU-assigned"));
    assert_false(request_contains("GPU-taken"));
    hardened_task_done();
}

#ifdef DRIVER_docker
static void missing_parts_of_the_node_fail_before_the_start(void **state)
{
    static const char docker[] = "{\"Runtimes\":{\"io.containerd.runc.v2\":0,\"a\":0}}";
    static const struct {
        const char *option, *value, *info;
        int code;
    } cases[] = {
        { "runtime", "nvidia", docker, -ENOENT },
        { "runtime", "a", docker, 0 },
        { "runtime", "io.containerd.kata.v2", docker, 0 },
        { "runtime", "nvidia", "{\"Runtimes\":{\"crun\":0}}", 0 },
        { "runtime", "nvidia", NULL, 0 },
        { "security_opt", "seccomp=/nonexistent/profile", NULL, -ENOENT },
        { "security_opt", "seccomp=/nonexistent/own-id/local/profile", NULL, 0 },
        { "security_opt", "seccomp=/dev/null", NULL, -EBADMSG },
        { "security_opt", "seccomp=local/profile", NULL, -EINVAL },
        { "security_opt", "seccomp:unconfined", NULL, 0 },
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        hardened_task_init();
        world.settings.hardened = false;
        world.info = cases[i].info;
        world.task->alloc_dir = "";
        world.task->alloc_id = "own-id";
        option_set(&settings_schema, &world.settings, "allow_runtimes", cases[i].value);
        option_set(&settings_schema, &world.settings, "allow_security_opts",
                   cases[i].value);
        option_set(&config_schema, &world.config, cases[i].option, cases[i].value);
        if (image_prefetch(world.task) != cases[i].code)
            fail_msg("case %zu: %s", i, nomad_mock_reason(world.mock));
        hardened_task_done();
    }
}

static void seccomp_profile_is_an_allowed_regular_file(void **state)
{
    static const struct {
        const char *name;
        int code;
    } cases[] = { { "in-out", -EACCES },
                  { "in-file", 0 },
                  { "in-link", 0 },
                  { "in-text", -EBADMSG },
                  { "in-fifo", -EBADMSG } };
    char folder[] = "/tmp/seccomp-XXXXXX", text[256], pattern[64];

    (void)state;
    assert_non_null(mkdtemp(folder));
    snprintf(pattern, sizeof pattern, "seccomp=*%s/in-*", strrchr(folder, '/'));
    snprintf(text, sizeof text,
             "cd %s && echo {} | tee out >in-file && echo a >in-text && "
             "ln -s in-file in-link && ln -s out in-out && mkfifo in-fifo",
             folder);
    assert_int_equal(system(text), 0);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        hardened_task_init();
        world.settings.hardened = false;
        snprintf(text, sizeof text, "seccomp=%s/%s", folder, cases[i].name);
        world.settings.allow_security_opts =
            (nomad_strings){ 1, (const char *[]){ pattern } };
        option_set(&config_schema, &world.config, "security_opt", text);
        assert_int_equal(request_contains("seccomp={}"), cases[i].code == 0);
        world.task->alloc_dir = "";
        world.task->alloc_id = "own-id";
        assert_int_equal(image_prefetch(world.task), cases[i].code);
        hardened_task_done();
    }
    snprintf(text, sizeof text, "rm -r %s", folder);
    assert_int_equal(system(text), 0);
}
#endif

static void source_outside_of_the_allocation_fails_before_the_start(void **state)
{
    static const struct {
        const char *source;
        int code;
    } cases[] = {
        { "a/../../../../x", -EPERM },
        { "./../../x", -EPERM },
        { "..//../x", -EPERM },
        { "..", -EPERM },
        { "../.hidden", -EPERM },
        { "../../own-id-2/x", -EPERM },
        { "/own-id/x", -EPERM },
        { ".", 0 },
        { ".hidden", 0 },
        { "local/../secrets", 0 },
        { "../alloc/data", 0 },
        { "../../own-id/alloc", 0 },
    };
    char path[PATH_MAX];

    (void)state;
    hardened_task_init();
    world.task->alloc_dir = world.task->task_dir = "";
    world.task->alloc_id = "own-id";
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const char *source = cases[i].source;

        if (engine_get_job_source(world.task, false, source, "/a", NULL, path) !=
                cases[i].code ||
            engine_get_job_source(world.task, true, source, "/a", NULL, path) != 0)
            fail_msg("the source %s", source);
    }
    hardened_task_done();
}

static void images_of_the_node_are_not_pulled(void **state)
{
    (void)state;
    hardened_task_init();
    world.config.image = "localhost/web:latest";
    assert_true(request_contains(""));
    world.config.force_pull = true;
    assert_false(request_contains(""));
    assert_int_equal(world.pull_count, 0);
    world.config.image = "127.0.0.1:5000/web:1";
    world.settings.allow_registries = (nomad_strings){ 1, (const char *[]){ "*" } };
    assert_true(request_contains(""));
    world.config.image = "localhost/web:1";
    world.settings.hardened = false;
    assert_true(request_contains(""));
    assert_int_equal(world.pull_count, 2);
    hardened_task_done();
}

static void only_listed_registries_are_asked(void **state)
{
    const char *listed[] = { "docker.io", "169.254.1.1:5000" };
    const char *refused[] = { "example.com/web:1", "docker.io.example.com/web:1",
                              "169.254.1.1:80/web:1",
                              "example.com/docker.io/web@sha256:0" };
    const char *accepted[] = { "web:1.2", "team/web:1", "169.254.1.1:5000/web:1" };

    (void)state;
    hardened_task_init();
    world.settings.allow_registries = (nomad_strings){ 2, listed };
    world.config.force_pull = true;
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        world.config.image = refused[i];
        assert_false(request_contains(""));
    }
    assert_int_equal(world.pull_count, 0);
    for (size_t i = 0; i < sizeof accepted / sizeof *accepted; i++) {
        world.config.image = accepted[i];
        assert_true(request_contains(""));
    }
    hardened_task_done();
}

static void default_registries_are_hosted_services(void **state)
{
    const char *refused[] = { "example.com/web:1", "127.0.0.1:5000/web:1",
                              "ghcr.io.example.com/web:1", "ghcr.io:5000/web:1",
                              "1.dkr.ecr.s3-us-west-2.amazonaws.com/web:1" };
    const char *accepted[] = { "web:1", "ghcr.io/team/web:1", "team.azurecr.io/web:1",
                               "123456789012.dkr.ecr.eu-west-1.amazonaws.com/web:1" };

    (void)state;
    hardened_task_init();
    world.config.force_pull = true;
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        world.config.image = refused[i];
        assert_false(request_contains(""));
    }
    assert_int_equal(world.pull_count, 0);
    for (size_t i = 0; i < sizeof accepted / sizeof *accepted; i++) {
        world.config.image = accepted[i];
        assert_true(request_contains(""));
    }
    hardened_task_done();
}

static void ordinary_log_addresses_are_accepted(void **state)
{
    (void)state;
    assert_false(destination_is_denied("localhost:24224"));
    assert_false(destination_is_denied(":24224"));
    assert_false(destination_is_denied("tcp+tls://[fd00::1]:514"));
    assert_false(destination_is_denied("udp://169.255.0.1/"));
    assert_true(destination_is_denied("HTTPS://192.0.2.1:8088/"));
    assert_true(destination_is_denied("tcp://localhost:080"));
}

#ifdef DRIVER_docker
static void listed_log_address_allows_nothing_else(void **state)
{
    (void)state;
    hardened_task_init();
    option_set(&config_schema, &world.config, "logging.type", "gelf");
    option_set(&config_schema, &world.config, "logging.config",
               "gelf-address=udp://a:5140");
    assert_false(request_contains(""));
    option_set(&settings_schema, &world.settings, "allow_log_drivers", "udp://a:5140");
    assert_true(request_contains(":5140"));
    option_set(&config_schema, &world.config, "logging.config", "new-file=udp://a:5140");
    assert_false(request_contains(""));
    option_set(&config_schema, &world.config, "logging.config",
               "gelf-address=udp://a:6379");
    assert_false(request_contains(""));
    world.settings.hardened = false;
    assert_true(request_contains(":6379"));
    hardened_task_done();
}
#endif

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_option_is_classified_and_checked),
        cmocka_unit_test(option_without_a_rule_is_refused),
        cmocka_unit_test(common_and_listed_sysctls_are_accepted),
        cmocka_unit_test(only_listed_namespaces_exceed_their_resources),
        cmocka_unit_test(only_listed_namespaces_are_privileged),
        cmocka_unit_test(empty_lists_allow_nothing),
        cmocka_unit_test(empty_values_select_the_default),
        cmocka_unit_test(malformed_values_fail_before_the_start),
        cmocka_unit_test(listed_cdi_name_reaches_the_engine),
        cmocka_unit_test(only_the_scheduler_assigns_gpus),
#ifdef DRIVER_docker
        cmocka_unit_test(seccomp_profile_is_an_allowed_regular_file),
        cmocka_unit_test(missing_parts_of_the_node_fail_before_the_start),
#endif
        cmocka_unit_test(source_outside_of_the_allocation_fails_before_the_start),
        cmocka_unit_test(images_of_the_node_are_not_pulled),
        cmocka_unit_test(only_listed_registries_are_asked),
        cmocka_unit_test(default_registries_are_hosted_services),
        cmocka_unit_test(ordinary_log_addresses_are_accepted),
#ifdef DRIVER_docker
        cmocka_unit_test(listed_log_address_allows_nothing_else),
#endif
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

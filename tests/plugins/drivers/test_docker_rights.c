/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a container cannot reach the node with the default settings of
 * driver-docker. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "../../../plugins/driver-docker/docker.h"
#include "empty_texts.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

struct world {
    struct volumes_settings volumes;
    struct settings settings;
    struct config config;
    struct nomad_mock *mock;
    struct nomad_task *task;
    char alloc[64], shared[80], dir[80], local[96], secrets[96];
};

/* Describes an allocation with the task "web". The folder alloc/ is shared, and web/
 * belongs to the task. */
static int rights_set_up(void **state)
{
    static const char *allowed[] = { "audit_write", "chown",   "dac_override",
                                     "fowner",      "fsetid",  "kill",
                                     "mknod",       "setfcap", "net_bind_service",
                                     "setgid",      "setpcap", "setuid",
                                     "sys_chroot" };
    struct world *world = calloc(1, sizeof *world);

    object_set_empty_texts(&settings_schema, &world->settings);
    object_set_empty_texts(&config_schema, &world->config);
    world->volumes.selinuxlabel = "";
    world->settings.volumes = &world->volumes;
    world->settings.endpoint = "unix:///none";
    world->settings.pull_activity_timeout.ns = 60000000000;
    world->settings.allow_caps =
        (nomad_strings){ sizeof allowed / sizeof *allowed, allowed };
    world->config.image = "web:1";
    world->mock = nomad_mock_new(&nomad_plugin, &world->settings);
    assert_non_null(world->mock);
    world->task = nomad_mock_task(world->mock, &world->config);
    snprintf(world->alloc, sizeof world->alloc, "/allocations/0b1e6a4c");
    snprintf(world->shared, sizeof world->shared, "%s/alloc", world->alloc);
    snprintf(world->dir, sizeof world->dir, "%s/web", world->alloc);
    snprintf(world->local, sizeof world->local, "%s/local", world->dir);
    snprintf(world->secrets, sizeof world->secrets, "%s/secrets", world->dir);
    world->task->alloc_dir = world->alloc;
    world->task->shared_dir = world->shared;
    world->task->task_dir = world->dir;
    world->task->local_dir = world->local;
    world->task->secrets_dir = world->secrets;
    *state = world;
    return 0;
}

/* Does the same with allow_privileged, to test the checks that this setting keeps. */
static int privileged_set_up(void **state)
{
    int code = rights_set_up(state);
    struct world *world = *state;

    world->settings.allow_privileged = true;
    return code;
}

static int rights_tear_down(void **state)
{
    struct world *world = *state;

    nomad_mock_free(world->mock);
    free(world);
    return 0;
}

/* Returns NULL if the job is accepted, or the reason why it is rejected. */
static const char *job_rejection(struct world *world)
{
    json_t *body = container_json(world->task, &world->config, "sha256:0");
    bool accepted = body != NULL;

    json_decref(body);
    return accepted ? NULL : nomad_mock_reason(world->mock);
}

static void check_rejected(struct world *world, const char *what, const char *reason)
{
    const char *text = job_rejection(world);

    if (!text || !strstr(text, reason))
        fail_msg("%s: %s", what, text ? text : "accepted");
}

/* Folders of the node, given by their path. The host refuses symbolic links
 * (tests/unit/launcher/test_files.c). */
static void folders_of_the_node_cannot_be_mounted(void **state)
{
    static const char *const outside[] = {
        "/", "/etc", "/var/run/docker.sock", "..", "../../x", "local/../../../x",
    };
    struct world *world = *state;
    struct mount mount = { .type = "bind", .target = "/x", .source = "" };
    void *mounts[] = { &mount };
    const char *volume;
    char text[128];

    for (size_t i = 0; i < sizeof outside / sizeof *outside; i++) {
        world->config.mount = (nomad_blocks){ 1, mounts };
        world->config.volumes = (nomad_strings){ 0, NULL };
        mount.source = outside[i];
        check_rejected(world, outside[i],
                       "volumes are not enabled; cannot mount host path");
        snprintf(text, sizeof text, "%s:/x", outside[i]);
        volume = text;
        world->config.mount = (nomad_blocks){ 0, NULL };
        world->config.volumes = (nomad_strings){ 1, &volume };
        check_rejected(world, outside[i],
                       "volumes are not enabled; cannot mount host path");
    }
}

/* The request names the allocation's folder only in mount points of the host, which the
 * mock host marks with a prefix. */
static void engine_gets_only_mount_points(void **state)
{
    static const char prefix[] = "/proc/self/root";
    struct world *world = *state;
    struct bind_options options = { .propagation = "rslave" };
    struct mount plain = { .type = "bind", .target = "/a", .source = "local/a" };
    struct mount shared = {
        .type = "bind", .target = "/b", .source = "../alloc", .bind_options = &options
    };
    struct nomad_mount template = { .host_path = world->local, .task_path = "/c" };
    struct nomad_mount labeled = { .host_path = world->local,
                                   .task_path = "/d",
                                   .selinux_label = "z" };
    void *of_job[] = { &plain, &shared }, *of_host[] = { &template, &labeled };
    const char *volume = ".:/e";
    size_t count = 0;
    json_t *body;
    char *text;

    world->config.mount = (nomad_blocks){ 2, of_job };
    world->config.volumes = (nomad_strings){ 1, &volume };
    world->task->mounts = (nomad_blocks){ 2, of_host };
    body = container_json(world->task, &world->config, "sha256:0");
    assert_non_null(body);
    text = json_dumps(body, 0);
    for (const char *at = text; (at = strstr(at, world->alloc)); at++, count++)
        assert_memory_equal(at - strlen(prefix), prefix, strlen(prefix));
    assert_int_equal(count, 8); /* with /alloc, /local and /secrets */
    free(text);
    json_decref(body);
}

/* Returns whether the request for the engine mounts /x read-only. */
static bool request_mounts_read_only(struct world *world)
{
    json_t *body = container_json(world->task, &world->config, "sha256:0");
    json_t *host = json_object_get(body, "HostConfig");
    json_t *binds = json_object_get(host, "Binds");
    json_t *mounts = json_object_get(host, "Mounts");
    bool is_read_only;

    if (!body)
        fail_msg("%s", nomad_mock_reason(world->mock));
    assert_int_equal(json_is_true(json_object_get(host, "ReadonlyRootfs")),
                     world->config.readonly_rootfs);
    /* The first three entries of "Binds" are /alloc, /local and /secrets. */
    assert_int_equal(json_array_size(binds) + json_array_size(mounts), 4);
    if (json_array_size(mounts))
        is_read_only =
            json_is_true(json_object_get(json_array_get(mounts, 0), "ReadOnly"));
    else
        is_read_only = strstr(json_string_value(json_array_get(binds, 3)), ":/x:ro");
    json_decref(body);
    return is_read_only;
}

/* Checks each way in which a job can request a mount. */
static void mounts_check_mode(struct world *world, bool is_read_only)
{
    struct bind_options options = { .propagation = "rslave" };
    struct mount of_config[] = {
        { .type = "bind", .source = "local/a" },
        { .type = "bind", .source = "local/a", .bind_options = &options },
        { .type = "bind", .source = "/srv" },
        { .type = "volume", .source = "data" },
        { .type = "tmpfs", .source = "" },
    };
    struct nomad_mount of_group[] = {
        { .host_path = "/srv" },
        { .host_path = "/srv", .propagation = "host-to-task" },
        { .host_path = "/srv", .selinux_label = "z" },
        { .host_path = "/srv", .selinux_label = "z", .propagation = "host-to-task" },
    };
    const char *volume = is_read_only ? "/srv:/x:ro" : "/srv:/x";
    void *mount;

    world->config.mount = (nomad_blocks){ 1, &mount };
    for (size_t i = 0; i < sizeof of_config / sizeof *of_config; i++) {
        mount = &of_config[i];
        of_config[i].target = "/x";
        of_config[i].readonly = is_read_only;
        assert_int_equal(request_mounts_read_only(world), is_read_only);
    }
    world->config.mount = (nomad_blocks){ 0, NULL };

    world->task->mounts = (nomad_blocks){ 1, &mount };
    for (size_t i = 0; i < sizeof of_group / sizeof *of_group; i++) {
        mount = &of_group[i];
        of_group[i].task_path = "/x";
        of_group[i].readonly = is_read_only;
        assert_int_equal(request_mounts_read_only(world), is_read_only);
    }
    world->task->mounts = (nomad_blocks){ 0, NULL };

    world->config.volumes = (nomad_strings){ 1, &volume };
    assert_int_equal(request_mounts_read_only(world), is_read_only);
    world->config.volumes = (nomad_strings){ 0, NULL };
}

/* Only the setting of a mount decides whether it is writable, not readonly_rootfs. */
static void mounts_keep_their_mode(void **state)
{
    struct world *world = *state;

    world->volumes.enabled = true;
    for (int i = 0; i < 2; i++) {
        world->config.readonly_rootfs = i == 1;
        mounts_check_mode(world, true);
        mounts_check_mode(world, false);
    }
}

/* A volume of the engine can be any folder of the node, depending on the options of its
 * driver. */
static void engine_volumes_need_permission(void **state)
{
    static const char *k[] = { "type", "o", "device" }, *v[] = { "none", "bind", "/" };
    struct driver_config driver = { "local", { 3, k, v } };
    struct volume_options options = { .driver_config = &driver };
    struct mount mount = { .type = "volume", .target = "/x", .source = "v" };
    void *mounts[] = { &mount };
    struct world *world = *state;

    world->config.mounts = (nomad_blocks){ 1, mounts };
    check_rejected(world, "by name",
                   "volumes are not enabled; cannot mount volume: \"v\"");
    mount.volume_options = &options;
    check_rejected(world, "by options",
                   "volumes are not enabled; cannot mount volume: \"v\"");
    world->config.mounts = (nomad_blocks){ 0, NULL };
    world->config.volume_driver = "local";
    check_rejected(world, "volume_driver",
                   "volumes are not enabled; cannot use volume driver");
    world->volumes.enabled = true;
    world->config.mounts = (nomad_blocks){ 1, mounts };
    assert_null(job_rejection(world));
}

static void namespaces_of_the_node_are_rejected(void **state)
{
    struct world *world = *state;
    const char **const modes[] = { &world->config.pid_mode, &world->config.ipc_mode,
                                   &world->config.userns_mode, &world->config.uts_mode };
    const char *host = "host";
    struct modes_settings allowed = { .pid = { 1, &host } };

    for (size_t i = 0; i < sizeof modes / sizeof *modes; i++) {
        *modes[i] = "host";
        check_rejected(world, "host", "= \"host\" is not allowed");
        *modes[i] = "container:web-1";
        check_rejected(world, "of another container", "allowed_modes");
        *modes[i] = "";
    }
    world->settings.allowed_modes = &allowed;
    world->config.pid_mode = "host";
    assert_null(job_rejection(world));
    world->config.ipc_mode = "host";
    check_rejected(world, "another one than is allowed",
                   "ipc_mode = \"host\" is not allowed");
}

static void identity_of_the_node_needs_a_listed_namespace(void **state)
{
    struct world *world = *state;
    struct logging logging = { .type = "awslogs", .driver = "" };
    const char *own = "default";

    world->config.logging = &logging;
    check_rejected(world, "awslogs", "namespaces = [\"default\"]");
    world->settings.namespaces = (nomad_strings){ 1, &own };
    assert_null(job_rejection(world));
}

static void untrusted_job_uses_only_listed_log_servers(void **state)
{
    /* a key, a refused value and an accepted one */
    static const char *const options[][3] = { { "mode", "non-blocking", "blocking" },
                                              { "cache-max-size", "200k", "1m" },
                                              { "cache-max-size", "2g", "1g" },
                                              { "max-file", "10000", "100" } };
    struct world *world = *state;
    const char *keys[] = { "fluentd-address", "gelf-tcp-max-reconnect" },
               *values[] = { "10.0.0.1:24224", "9" };
    struct logging logging = { .type = "fluentd",
                               .driver = "",
                               .config = { 0, keys, values } };

    world->settings.hardened = true;
    world->config.logging = &logging;
    assert_null(job_rejection(world));
    world->task->ns = "team";
    check_rejected(world, "the default address", "the log server is not allowed");
    logging.config.n = 1;
    check_rejected(world, "an unlisted address", "the log server is not allowed");
    world->settings.allow_log_drivers = (nomad_strings){ 1, values };
    check_rejected(world, "a listed address of Fluentd", "can block the stop");
    logging.type = "gelf";
    keys[0] = "gelf-address";
    values[0] = "tcp://10.0.0.1:12201";
    check_rejected(world, "a listed address with TCP", "can block the stop");
    values[0] = "udp://10.0.0.1:12201";
    assert_null(job_rejection(world));
    logging.config.n = 2;
    check_rejected(world, "retries", "can exhaust the engine");
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        keys[1] = options[i][0];
        values[1] = options[i][1];
        check_rejected(world, keys[1], "can exhaust the engine");
        values[1] = options[i][2];
        assert_null(job_rejection(world));
    }
    logging = (struct logging){ .type = "syslog", .driver = "" }; /* the node's socket */
    assert_null(job_rejection(world));
    world->config.logging = NULL;
}

static int description_answer(void *arg, const struct nomad_http_request *request,
                              struct nomad_http_response *response)
{
    char *text = json_dumps(arg, 0);

    (void)request;
    response->status = 200;
    nomad_mock_body(response, text);
    free(text);
    return 0;
}

static void long_label_counts_if_the_engine_can_select_it(void **state)
{
    static const struct {
        const char *pattern, *name;
        bool counts;
    } rows[] = {
        { "", "owner", false },
        { "^log_", "log_a", true },
        { "^log_", "owner", false },
        { "(?i)^(?:log)_[\\w\\-]+$", "LOG_A-B", true },
        { "^a(?i:b)\\pL\\z", "aBc", true },
        { "^a(?i:b)\\pL\\z", "owner", false },
        { "^(?P<name>\\Qa.\\E)\\b", "owner", false },
        { "^[[a]\\d$", "a1", true },
        /* Go matches these names, and other libraries do not. */
        { "^[^\\s]$", "\v", true },
        { "(?i)^\\w$", "\u212a", true },
        { "^[\\d-a]$", "a", true },
        /* This search would not end. */
        { "^(a|aa)+$", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa!",
          true },
    };
    const struct engine_rights rights = { .is_untrusted = true };
    struct world *world = *state;
    char value[600] = "";

    memset(value, 'x', sizeof value - 1);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        json_auto_t *description = json_pack(
            "{s:{s:{s:s}},s:{s:{s:{s:s}}}}", "Config", "Labels", rows[i].name, value,
            "HostConfig", "LogConfig", "Config", "labels-regex", rows[i].pattern);
        int code;

        nomad_mock_http(world->mock, description_answer, description);
        code = container_check_log_attributes(world->task, &rights, "0", NULL);
        if (code != (rows[i].counts ? -EPERM : 0))
            fail_msg("row %zu: %d", i, code);
    }
}

/* Without net_raw, a container cannot answer for the addresses of other containers. */
static void privileges_are_restricted(void **state)
{
    struct world *world = *state;
    const char *cap = "sys_admin";
    json_t *body = container_json(world->task, &world->config, "sha256:0"), *value;
    bool dropped = false;
    size_t i;

    json_array_foreach (json_object_get(json_object_get(body, "HostConfig"), "CapDrop"),
                        i, value)
        dropped |= !strcmp(json_string_value(value), "net_raw");
    assert_true(dropped);
    assert_false(
        json_is_true(json_object_get(json_object_get(body, "HostConfig"), "Privileged")));
    json_decref(body);
    world->config.cap_add = (nomad_strings){ 1, &cap };
    check_rejected(world, cap,
                   "driver does not allow the following capabilities: sys_admin");
    cap = "CAP_NET_RAW";
    check_rejected(world, cap,
                   "driver does not allow the following capabilities: NET_RAW");
    world->config.cap_add = (nomad_strings){ 0, NULL };
    world->config.privileged = true;
    check_rejected(world, "privileged", "Docker privileged mode is disabled");
    world->config.privileged = false;
    world->config.runtime = "own";
    check_rejected(world, "runtime", "requested runtime \"own\" is not allowed");
}

static void devices_and_security_options_need_permission(void **state)
{
    static const char *const refused[] = {
        "/dev/sda",    "/dev",         "/dev/ttyUSB0/../sda",
        "var/lib/x=y", "dev:/x:rwm:=", "dev/a.b=c",
        "dev/x=",      "/dev/=",       "nvidia.com/gpu=all"
    };
    struct world *world = *state;
    struct device device = { .container_path = "", .cgroup_permissions = "" };
    const char *pattern = "/dev/ttyUSB*", *option = "seccomp=/etc/nomad/cluster.json";
    void *devices[] = { &device };

    world->settings.allow_devices = (nomad_strings){ 1, &pattern };
    world->config.devices = (nomad_blocks){ 1, devices };
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        device.host_path = refused[i];
        check_rejected(world, refused[i], "allow_devices");
    }
    device.host_path = "/dev/ttyUSB0";
    assert_null(job_rejection(world));
    world->config.security_opt = (nomad_strings){ 1, &option };
    check_rejected(world, option, "allow_security_opts");
    option = "no-new-privileges:true";
    assert_null(job_rejection(world));
    option = "no-new-privileges=false";
    check_rejected(world, option, "allow_security_opts");
    device.cgroup_permissions = "r\na *:* rwm";
    check_rejected(world, "permissions", "invalid cgroup_permissions");
    device.cgroup_permissions = "rw";
    option = "apparmor=unconfined";
    check_rejected(world, option, "allow_security_opts");
    world->settings.allow_security_opts = world->config.security_opt;
    assert_null(job_rejection(world));
    world->config.network_mode = "container:web-of-another-team";
    check_rejected(world, "network_mode", "allow_privileged");
    world->config.network_mode = "";
    world->settings.allow_privileged = true;
    device.host_path = "/dev/sda";
    assert_null(job_rejection(world));
}

static void named_networks_belong_to_namespaces(void **state)
{
    static const struct {
        bool hardened;
        const char *allowed, *namespace, *network, *mac_address;
        bool is_accepted;
    } rows[] = {
        { false, NULL, "shop", "bank", "02:42:ac:11:00:02", true },
        { true, NULL, "default", "web", "02:42:ac:11:00:02", true },
        { true, NULL, "default", "", "02:42:ac:11:00:02", false },
        { true, NULL, "shop", "web", "", false },
        { true, NULL, "shop", "bridge", "", true },
        { true, NULL, "shop", "host", "", true },
        { true, "shop/shop-*", "shop", "shop-1", "02:42:ac:11:00:02", true },
        { true, "shop/shop-*", "shop", "3f", "", false }, /* the start of an ID */
        { true, "shop/shop-*", "default", "shop-1", "", false },
        { true, "shop/bridge", "shop", "", "02:42:ac:11:00:02", true },
        { false, "shop/shop-*", "bank", "shop-1", "", false },
        { false, "", "default", "web", "", false }, /* an empty list */
    };
    struct world *world = *state;

    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const char *allowed = rows[i].allowed;

        world->settings.hardened = rows[i].hardened;
        world->settings.allow_networks =
            allowed ? (nomad_strings){ *allowed != 0, &allowed } : (nomad_strings){ 0 };
        world->task->ns = rows[i].namespace;
        world->config.network_mode = rows[i].network;
        world->config.mac_address = rows[i].mac_address;
        if (rows[i].is_accepted)
            assert_null(job_rejection(world));
        else
            check_rejected(world, rows[i].network, "allow_networks");
    }
}

static void limits_have_two_ends(void **state)
{
    struct world *world = *state;
    const struct {
        int64_t *member, refused, accepted;
        const char *name;
    } rows[] = {
        { &world->config.pids_limit, -1, 0, "pids_limit" },
        { &world->config.pids_limit, 101, 100, "pids_limit" },
        { &world->config.oom_score_adj, -1000, 500, "oom_score_adj" },
        { &world->config.memory_hard_limit, INT64_MAX, 512, "memory_hard_limit" },
        { &world->config.container_exists_attempts, 1001, 1000, "exists_attempts" },
        { &world->config.cpu_cfs_period, -1, 0, "cpu_cfs_period" },
        { &world->config.cpu_cfs_period, INT64_MAX, 1000000, "cpu_cfs_period" },
    };

    world->settings.pids_limit = 100;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        *rows[i].member = rows[i].refused;
        check_rejected(world, rows[i].name, rows[i].name);
        *rows[i].member = rows[i].accepted;
        assert_null(job_rejection(world));
    }
}

static void log_drivers_use_no_files_of_the_node(void **state)
{
    static const char *const refused[][3] = {
        { "awslogs", "tag", "x" },
        { "syslog", "syslog-tls-key", "/etc/nomad/tls/agent-key.pem" },
        { "syslog", "syslog-address", "UNIX:///run/docker.sock" },
        { "splunk", "splunk-capath", "/etc/nomad/env" },
    };
    struct world *world = *state;
    const char *key = "fluentd-address", *value = "10.0.0.1:24224";
    struct logging logging = { .type = "", .driver = "fluentd" };

    logging.config = (nomad_map){ 1, &key, &value };
    world->config.logging = &logging;
    world->settings.namespaces = (nomad_strings){ 1, &world->task->ns };
    assert_null(job_rejection(world));
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        logging.type = refused[i][0];
        key = refused[i][1];
        value = refused[i][2];
        world->settings.allow_log_drivers = (nomad_strings){ 0, NULL };
        check_rejected(world, key, "allow_log_drivers");
        world->settings.allow_log_drivers = (nomad_strings){ 1, &logging.type };
        assert_null(job_rejection(world));
    }
}

static void log_options_cannot_exhaust_the_engine(void **state)
{
    static char long_pattern[300];
    static const struct {
        const char *key, *value;
        bool is_accepted;
    } options[] = {
        { "tag", "pad-{{.ImageName}}/{{- .Name | lower -}}", true },
        { "tag", "{{ (.ExtraAttributes nil).NOMAD_JOB_NAME }}", true },
        { "tag", "{{index .ContainerLabels \"a.b\"}}{{truncate .ID 8}}", true },
        { "tag", "{{pad \"x\" 200000000000 0}}", false },
        { "tag", "{{.ID}}{{$a := .ID}}{{$a = print $a $a}}", false },
        { "tag", "{{or \"}}\" (pad .ID 9 9)}}", false },
        { "tag", "{{or \"\\\"}}\" (pad .ID 9 9)}}", false },
        { "tag", "{{range 9999999999}}x{{end}}", false },
        { "tag", "{{.ID", false },
        { "env-regex", long_pattern, false },
        { "fluentd-buffer-limit", "8MB", true },
        { "fluentd-buffer-limit", "30g", false },
        { "fluentd-buffer-limit", "1e10", false },
        { "max-buffer-size", "128m", true },
        { "max-buffer-size", "129 MiB", false },
        { "max-file", "10", true },
        { "max-file", "2000000000", false },
    };
    struct world *world = *state;
    const char *key, *value, *driver = "json-file";
    struct logging logging = { .type = "", .driver = "", .config = { 1, &key, &value } };

    memset(long_pattern, 'a', sizeof long_pattern - 1);
    world->config.logging = &logging;
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        key = options[i].key;
        value = options[i].value;
        world->settings.allow_log_drivers = (nomad_strings){ 0, NULL };
        if (!options[i].is_accepted) {
            check_rejected(world, value, "add \"json-file\" to allow_log_drivers");
            world->settings.allow_log_drivers = (nomad_strings){ 1, &driver };
        }
        assert_null(job_rejection(world));
    }
    world->settings.allow_log_drivers = (nomad_strings){ 0, NULL };
    key = "max-file";
    value = "abc";
    check_rejected(world, value, "write a number");
    assert_null(strstr(job_rejection(world), "allow_log_drivers"));
    key = "fluentd-request-ack";
    value = "True";
    world->settings.hardened = true;
    check_rejected(world, value, "lets the log server exhaust the memory");
    value = "false";
    assert_null(job_rejection(world));
    world->settings.hardened = false;
    world->config.logging = NULL;
}

static void cpu_shares_stay_in_the_range_of_the_kernel(void **state)
{
    struct world *world = *state;
    struct nomad_resources resources = *world->task->resources;
    json_t *body, *host;

    resources.cpu_mhz = 400000;
    world->task->resources = &resources;
    body = container_json(world->task, &world->config, "sha256:0");
    host = json_object_get(body, "HostConfig");
    assert_int_equal(json_integer_value(json_object_get(host, "CpuShares")), 262144);
    assert_int_equal(engine_cpu_shares(1), 2);
    json_decref(body);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define WORLD_TEST(name)                                                                 \
    cmocka_unit_test_setup_teardown(name, rights_set_up, rights_tear_down)
        WORLD_TEST(folders_of_the_node_cannot_be_mounted),
        WORLD_TEST(engine_gets_only_mount_points),
        WORLD_TEST(mounts_keep_their_mode),
        WORLD_TEST(engine_volumes_need_permission),
        WORLD_TEST(namespaces_of_the_node_are_rejected),
        cmocka_unit_test_setup_teardown(identity_of_the_node_needs_a_listed_namespace,
                                        privileged_set_up, rights_tear_down),
        WORLD_TEST(untrusted_job_uses_only_listed_log_servers),
        WORLD_TEST(long_label_counts_if_the_engine_can_select_it),
        WORLD_TEST(privileges_are_restricted),
        WORLD_TEST(devices_and_security_options_need_permission),
        WORLD_TEST(named_networks_belong_to_namespaces),
        WORLD_TEST(limits_have_two_ends),
        WORLD_TEST(log_drivers_use_no_files_of_the_node),
        WORLD_TEST(log_options_cannot_exhaust_the_engine),
        WORLD_TEST(cpu_shares_stay_in_the_range_of_the_kernel),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

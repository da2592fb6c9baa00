/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a container cannot reach the node with the default settings of
 * driver-docker. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <sys/stat.h>
#include <unistd.h>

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
    char alloc[64], shared[80], dir[80];
};

/* Creates an allocation with the task "web". The folder alloc/ is shared, and web/
 * belongs to the task. */
static int rights_set_up(void **state)
{
    static const char *allowed[] = { "audit_write", "chown",   "dac_override",
                                     "fowner",      "fsetid",  "kill",
                                     "mknod",       "setfcap", "net_bind_service",
                                     "setgid",      "setpcap", "setuid",
                                     "sys_chroot" };
    struct world *w = calloc(1, sizeof *w);
    char path[128];

    object_set_empty_texts(&settings_schema, &w->settings);
    object_set_empty_texts(&config_schema, &w->config);
    w->volumes.selinuxlabel = "";
    w->settings.volumes = &w->volumes;
    w->settings.endpoint = "unix:///none";
    w->settings.pull_activity_timeout.ns = 60000000000;
    w->settings.allow_caps = (nomad_strings){ sizeof allowed / sizeof *allowed, allowed };
    w->config.image = "web:1";
    w->mock = nomad_mock_new(&nomad_plugin, &w->settings);
    assert_non_null(w->mock);
    w->task = nomad_mock_task(w->mock, &w->config);
    snprintf(w->alloc, sizeof w->alloc, "/tmp/nomad-docker-XXXXXX");
    assert_non_null(mkdtemp(w->alloc));
    snprintf(w->shared, sizeof w->shared, "%s/alloc", w->alloc);
    snprintf(w->dir, sizeof w->dir, "%s/web", w->alloc);
    snprintf(path, sizeof path, "%s/local", w->dir);
    assert_int_equal(mkdir(w->shared, 0755) | mkdir(w->dir, 0755) | mkdir(path, 0755), 0);
    w->task->shared_dir = w->shared;
    w->task->task_dir = w->dir;
    *state = w;
    return 0;
}

static int rights_tear_down(void **state)
{
    struct world *w = *state;
    char command[128];
    int r;

    snprintf(command, sizeof command, "rm -r '%s'", w->alloc);
    r = system(command);
    nomad_mock_free(w->mock);
    free(w);
    return r;
}

/* Returns NULL if the job is accepted, or the reason why it is rejected. */
static const char *job_rejection(struct world *w)
{
    json_t *body = container_json(w->task, &w->config, "sha256:0");
    bool accepted = body != NULL;

    json_decref(body);
    return accepted ? NULL : nomad_mock_reason(w->mock);
}

static void check_rejected(struct world *w, const char *what, const char *reason)
{
    const char *text = job_rejection(w);

    if (!text || !strstr(text, reason))
        fail_msg("%s: %s", what, text ? text : "accepted");
}

static void link_create(const struct world *w, const char *name, const char *target)
{
    char path[256];

    snprintf(path, sizeof path, "%s/%s", w->dir, name);
    assert_int_equal(symlink(target, path), 0);
}

/* Folders of the node, given by their path or by symbolic links that the task has
 * created. */
static void folders_of_the_node_cannot_be_mounted(void **state)
{
    static const char *const outside[] = {
        "/",           "/etc",       "/var/run/docker.sock",
        "../../x",     "local/root", "local/../../../x",
        "local/root/", "local/up/x", "local/root/etc",
        "local/empty", "local/loop", "local/root/not/there",
    };
    struct world *w = *state;
    struct mount m = { .type = "bind", .target = "/x", .source = "" };
    void *mounts[] = { &m };
    const char *volume;
    char text[128];

    link_create(w, "local/root", "/");
    link_create(w, "local/up", "../../..");
    link_create(w, "local/empty", "/not/there/yet");
    link_create(w, "local/loop", "loop");
    for (size_t i = 0; i < sizeof outside / sizeof *outside; i++) {
        w->config.mount = (nomad_blocks){ 1, mounts };
        w->config.volumes = (nomad_strings){ 0, NULL };
        m.source = outside[i];
        check_rejected(w, outside[i], "volumes are not enabled; cannot mount host path");
        snprintf(text, sizeof text, "%s:/x", outside[i]);
        volume = text;
        w->config.mount = (nomad_blocks){ 0, NULL };
        w->config.volumes = (nomad_strings){ 1, &volume };
        check_rejected(w, outside[i], "volumes are not enabled; cannot mount host path");
    }
    for (size_t i = 0; i < 3; i++) {
        volume = (const char *[]){ "local:/x", "../alloc:/x", "local/new/sub:/x" }[i];
        if (job_rejection(w))
            fail_msg("%s: %s", volume, job_rejection(w));
    }
}

/* A volume of the engine can be any folder of the node, depending on the options of its
 * driver. */
static void engine_volumes_need_permission(void **state)
{
    static const char *k[] = { "type", "o", "device" }, *v[] = { "none", "bind", "/" };
    struct driver_config driver = { "local", { 3, k, v } };
    struct volume_options options = { .driver_config = &driver };
    struct mount m = { .type = "volume", .target = "/x", .source = "v" };
    void *mounts[] = { &m };
    struct world *w = *state;

    w->config.mounts = (nomad_blocks){ 1, mounts };
    check_rejected(w, "by name", "volumes are not enabled; cannot mount volume: \"v\"");
    m.volume_options = &options;
    check_rejected(w, "by options",
                   "volumes are not enabled; cannot mount volume: \"v\"");
    w->config.mounts = (nomad_blocks){ 0, NULL };
    w->config.volume_driver = "local";
    check_rejected(w, "volume_driver",
                   "volumes are not enabled; cannot use volume driver");
    w->volumes.enabled = true;
    w->config.mounts = (nomad_blocks){ 1, mounts };
    assert_null(job_rejection(w));
}

static void namespaces_of_the_node_are_rejected(void **state)
{
    struct world *w = *state;
    const char **const modes[] = { &w->config.pid_mode, &w->config.ipc_mode,
                                   &w->config.userns_mode, &w->config.uts_mode };
    const char *host = "host";
    struct modes_settings allowed = { .pid = { 1, &host } };

    for (size_t i = 0; i < sizeof modes / sizeof *modes; i++) {
        *modes[i] = "host";
        check_rejected(w, "host", "= \"host\" is not allowed");
        *modes[i] = "container:web-1";
        check_rejected(w, "of another container", "allowed_modes");
        *modes[i] = "";
    }
    w->settings.allowed_modes = &allowed;
    w->config.pid_mode = "host";
    assert_null(job_rejection(w));
    w->config.ipc_mode = "host";
    check_rejected(w, "another one than is allowed",
                   "ipc_mode = \"host\" is not allowed");
}

/* Without net_raw, a container cannot answer for the addresses of other containers. */
static void privileges_are_restricted(void **state)
{
    struct world *w = *state;
    const char *cap = "sys_admin";
    json_t *body = container_json(w->task, &w->config, "sha256:0"), *value;
    bool dropped = false;
    size_t i;

    json_array_foreach(json_object_get(json_object_get(body, "HostConfig"), "CapDrop"), i,
                       value) dropped |= !strcmp(json_string_value(value), "net_raw");
    assert_true(dropped);
    assert_false(
        json_is_true(json_object_get(json_object_get(body, "HostConfig"), "Privileged")));
    json_decref(body);
    w->config.cap_add = (nomad_strings){ 1, &cap };
    check_rejected(w, cap, "driver does not allow the following capabilities: sys_admin");
    cap = "CAP_NET_RAW";
    check_rejected(w, cap, "driver does not allow the following capabilities: NET_RAW");
    w->config.cap_add = (nomad_strings){ 0, NULL };
    w->config.privileged = true;
    check_rejected(w, "privileged", "Docker privileged mode is disabled");
    w->config.privileged = false;
    w->config.runtime = "own";
    check_rejected(w, "runtime", "requested runtime \"own\" is not allowed");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define WORLD_TEST(name)                                                                 \
    cmocka_unit_test_setup_teardown(name, rights_set_up, rights_tear_down)
        WORLD_TEST(folders_of_the_node_cannot_be_mounted),
        WORLD_TEST(engine_volumes_need_permission),
        WORLD_TEST(namespaces_of_the_node_are_rejected),
        WORLD_TEST(privileges_are_restricted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which engines and runtimes a hardened container driver regards as too old. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "common/engine/runtime.h"

const struct nomad_plugin nomad_plugin = { .name = "engine" };

static const struct runtime_case {
    const char *name, *version;
    bool is_old;
} cases[] = {
    { "runc", "0.1.1", true },           { "runc", "1.0.0-rc93", true },
    { "runc", "1.1.5+ds1", true },       { "runc", "1.1.15", true },
    { "runc", "1.2.7", true },           { "runc", "1.2.8", false },
    { "runc", "1.2.10", false },         { "runc", "1.3.0-0ubuntu2", true },
    { "runc", "1.3.2", true },           { "runc", "1.3.3-0ubuntu1~24.04.2", false },
    { "runc", "1.4.0-rc.2", true },      { "runc", "1.4.0~rc1+ds1", true },
    { "runc", "1.4.0-rc.3", false },     { "runc", "1.4.0", false },
    { "runc", "1.4.0-0ubuntu1", false }, { "runc", "1.5.0-rc.1", false },
    { "runc", "2.0.0", false },          { "runc", "unknown", false },
    { "crun", "1.2.1", false },
};

static int log_count, health_count;

static void host_log(const void *ref, int severity, const char *format, ...)
{
    (void)ref;
    (void)format;
    assert_int_equal(severity, NOMAD_WARN);
    log_count++;
}

static void health_check(void *version, int health, const char *description)
{
    assert_int_equal(health, NOMAD_HEALTHY);
    assert_non_null(strstr(description, version));
    assert_null(strchr(description, '\n'));
    health_count++;
}

/* Checks two fingerprints with this answer of the engine, and frees the answer. */
static void answer_check(const struct runtime_case *row, json_t *answer)
{
    static const struct nomad_host host = { .log = host_log };
    struct nomad_instance instance = { .host = &host };
    struct nomad_fingerprint out = { .ref = (void *)row->version,
                                     .health = health_check };
    struct runtime_defects defects = { "" }, logged = { "" };
    const nomad_strings not_set = { 0 };

    runtime_inspect_docker(answer, answer, "", &defects);
    runtime_inspect_podman(answer, &defects);
    log_count = health_count = 0;
    for (int i = 0; i < 2; i++)
        if (runtime_report_if_old(&instance, &not_set, &defects, &logged, &out) !=
            row->is_old)
            fail_msg("wrong result for %s '%s'", row->name, row->version);
    assert_int_equal(log_count, row->is_old ? 1 : 0);
    assert_int_equal(health_count, row->is_old ? 2 : 0);
    json_decref(answer);
}

static void only_an_old_runc_is_reported(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const struct runtime_case *row = &cases[i];
        json_t *output =
            json_sprintf("%s version %s\nspec: 1.0.2-dev", row->name, row->version);

        answer_check(row,
                     json_pack("{s:s,s:[{s:s,s:s},{s:s,s:s}]}", "DefaultRuntime",
                               row->name, "Components", "Name", "docker-init", "Version",
                               "0.19.0", "Name", row->name, "Version", row->version));
        answer_check(row,
                     json_pack("{s:{s:{s:o}}}", "host", "ociRuntime", "version", output));
    }
}

static void selected_runtime_is_inspected(void **state)
{
    static const struct selection {
        const char *default_name, *default_version, *selected;
        const char *features; /* version of runc in those of `selected`, or NULL */
        const char *defect;   /* "": none */
    } rows[] = {
        { "runc", "1.4.1", "nvidia", NULL, "" },
        { "runc", "1.4.1", "nvidia", "1.1.12", "runc 1.1.12" },
        { "runc", "1.4.1", "other", "1.2.0", "runc 1.2.0" },
        { "runc", "1.4.1", "runsc", NULL, "" },
        { "runc", "1.4.1", "runc", "1.1.12", "" }, /* upgraded after the engine's start */
        { "runc", "1.1.12", "runc", "1.4.1", "runc 1.1.12" },
        { "runc", "1.1.12", "runsc", NULL, "runc 1.1.12" },
        { "runc", "", "", NULL, "does not report" },
        { "nvidia", "1.1.12", "", NULL, "runc 1.1.12" },
        { "crun", "1.21", "", NULL, "" },
        { "crun", "1.21", "runc", "1.4.1", "" },
        { "crun", "1.21", "runc", "1.1.15", "runc 1.1.15" },
        { "crun", "1.21", "io.containerd.runc.v2", NULL, "does not report" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct selection *row = &rows[i];
        json_t *features =
            row->features
                ? json_sprintf(
                      "{\"annotations\": {\"org.opencontainers.runc.version\": \"%s\"}}",
                      row->features)
                : NULL;
        json_t *version = json_pack("{s:[{s:s,s:s}]}", "Components", "Name",
                                    row->default_name, "Version", row->default_version);
        json_t *info = json_pack("{s:s,s:{s:{s:{s:o*}}}}", "DefaultRuntime",
                                 row->default_name, "Runtimes", row->selected, "status",
                                 "org.opencontainers.runtime-spec.features", features);
        struct runtime_defects defects = { "" };

        runtime_inspect_docker(version, info, row->selected, &defects);
        if (*row->defect ? !strstr(defects.text, row->defect) : *defects.text != '\0')
            fail_msg("row %zu: '%s'", i, defects.text);
        json_decref(version);
        json_decref(info);
    }
}

static void old_crun_is_reported_with_a_security_module(void **state)
{
    static const struct crun_case {
        const char *version;
        bool has_module, is_old;
    } rows[] = { { "1.8.1", true, true },   { "1.25", true, true },
                 { "1.25.1", true, false }, { "1.26", true, false },
                 { "2.0", true, false },    { "1.8.1", false, false } };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct crun_case *row = &rows[i];
        json_t *docker = json_pack("{s:[s],s:[{s:s,s:s}]}", "SecurityOptions",
                                   row->has_module ? "name=selinux" : "name=seccomp",
                                   "Components", "Name", "crun", "Version", row->version);
        json_t *podman = json_pack("{s:{s:{s:b},s:{s:s+}}}", "host", "security",
                                   "apparmorEnabled", row->has_module, "ociRuntime",
                                   "version", "crun version ", row->version);
        struct runtime_defects of_docker = { "" }, of_podman = { "" };

        runtime_inspect_docker(docker, docker, "", &of_docker);
        runtime_inspect_podman(podman, &of_podman);
        assert_int_equal(strstr(of_docker.text, "crun 1.25.1") != NULL, row->is_old);
        assert_string_equal(of_podman.text, of_docker.text);
        json_decref(docker);
        json_decref(podman);
    }
}

static void list_replaces_the_default_exemptions(void **state)
{
    const char *names[] = { "shop", "*" };
    const nomad_strings not_set = { 0 }, none = { 0, names }, shop = { 1, names },
                        all = { 1, names + 1 };
    const struct nomad_task of_default = { .ns = "default" }, of_shop = { .ns = "shop" };

    (void)state;
    assert_true(runtime_task_is_exempt(&of_shop, &not_set, false, false));
    assert_true(runtime_task_is_exempt(&of_default, &not_set, true, false));
    assert_false(runtime_task_is_exempt(&of_shop, &not_set, true, false));
    assert_true(runtime_task_is_exempt(&of_shop, &not_set, true, true));
    assert_true(runtime_task_is_exempt(&of_shop, &shop, true, false));
    assert_true(runtime_task_is_exempt(&of_shop, &all, true, false));
    assert_false(runtime_task_is_exempt(&of_default, &shop, true, false));
    assert_false(runtime_task_is_exempt(&of_default, &none, false, true));
}

static void attribute_store(void *text, const char *key, const char *value)
{
    assert_string_equal(key, "driver.engine.old_runtime_namespaces");
    strcpy(text, value);
}

static void exempt_namespaces_are_reported(void **state)
{
    const char *names[] = { "shop", "default", "*" };
    const nomad_strings not_set = { 0 }, shop = { 1, names }, two = { 2, names },
                        all = { 3, names };
    const struct report {
        const nomad_strings *listed, *privileged;
        const char *attribute;
    } rows[] = {
        { &not_set, NULL, "default" },
        { &not_set, &not_set, "default" },
        { &not_set, &two, "default,shop" },
        { &not_set, &all, "not set" },
        { &shop, &all, "shop" },
        { &two, NULL, "shop,default" },
        { &all, NULL, "not set" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        char text[64] = "not set";
        struct nomad_fingerprint out = { .ref = text, .set = attribute_store };

        runtime_report_namespaces(rows[i].listed, rows[i].privileged, &out);
        assert_string_equal(text, rows[i].attribute);
    }
}

static void only_an_old_go_is_reported(void **state)
{
    static const struct runtime_case builds[] = {
        { "Go", "go1.19.8", true },  { "Go", "go1.20", true },
        { "Go", "go1.21.10", true }, { "Go", "go1.21.11", false },
        { "Go", "go1.22.3", true },  { "Go", "go1.22.4", false },
        { "Go", "go1.23.0", false }, { "Go", "go1.24.4 X:boringcrypto", false },
        { "Go", "devel", false },    { "Go", "", false },
    };

    (void)state;
    for (size_t i = 0; i < sizeof builds / sizeof *builds; i++) {
        const struct runtime_case *row = &builds[i];

        answer_check(row, json_pack("{s:s}", "GoVersion", row->version));
        answer_check(row, json_pack("{s:{s:s}}", "version", "GoVersion", row->version));
    }
}

static void root_must_be_confined(void **state)
{
    static const struct {
        const char *of_docker, *of_podman;
        bool is_confined;
    } rows[] = {
        { "name=cgroupns", "seccompEnabled", false },
        { "name=apparmor,profile=default", "", true },
        { "name=selinux", "", true },
        { "name=userns", "", true },
        { "name=rootless", "", true },
        { "", "apparmorEnabled", false },
        { "", "selinuxEnabled", true },
        { "", "rootless", true },
    };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct runtime_defects defects = { "" };
        json_t *info = json_pack("{s:[s,s],s:{s:{s:b}}}", "SecurityOptions",
                                 "name=seccomp", rows[i].of_docker, "host", "security",
                                 rows[i].of_podman, *rows[i].of_podman);

        runtime_inspect_confinement(info, true, &defects);
        assert_int_equal(!*defects.text, rows[i].is_confined);
        runtime_inspect_confinement(info, false, &defects);
        assert_int_equal(!*defects.text, strstr(rows[i].of_docker, "userns") ||
                                             strstr(rows[i].of_docker, "rootless") ||
                                             strstr(rows[i].of_podman, "rootless"));
        json_decref(info);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_an_old_runc_is_reported),
        cmocka_unit_test(selected_runtime_is_inspected),
        cmocka_unit_test(old_crun_is_reported_with_a_security_module),
        cmocka_unit_test(root_must_be_confined),
        cmocka_unit_test(list_replaces_the_default_exemptions),
        cmocka_unit_test(exempt_namespaces_are_reported),
        cmocka_unit_test(only_an_old_go_is_reported)
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

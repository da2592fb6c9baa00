/* SPDX-License-Identifier: Apache-2.0 */
/* Tests for which runtimes a hardened container driver warns. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "common/engine/runtime.h"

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
    { "runc", "2.0.0", false },          { "runc", "", false },
    { "runc", "unknown", false },        { "crun", "1.2.1", false },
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
    bool has_warned = false;

    log_count = health_count = 0;
    for (int i = 0; i < 2; i++)
        if (runtime_report_if_old(&instance, answer, &has_warned, &out) != row->is_old)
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

        answer_check(row, json_pack("{s:[{s:s,s:s},{s:s,s:s}]}", "Components", "Name",
                                    "docker-init", "Version", "0.19.0", "Name", row->name,
                                    "Version", row->version));
        answer_check(row,
                     json_pack("{s:{s:{s:o}}}", "host", "ociRuntime", "version", output));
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

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(only_an_old_runc_is_reported),
                                        cmocka_unit_test(only_an_old_go_is_reported) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

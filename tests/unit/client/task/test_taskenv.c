/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the environment of tasks and the interpolation of texts with recorded ones
 * (taskenv.json). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "jobspec/environment/taskenv.h"

#define CASE_WITH_NETWORK 4 /* the case whose environment the interpolations use */

struct fixture {
    struct nm_arena *arena;
    struct nm_value *doc;
};

static int taskenv_fixture_new(void **state)
{
    struct fixture *fixture = nm_alloc(sizeof *fixture);
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_error error = { 0 };
    char buf[4096];
    size_t n;
    FILE *in = fopen(NM_TEST_DIR "/task/taskenv.json", "r");

    assert_non_null(in);
    while ((n = fread(buf, 1, sizeof buf, in)) > 0)
        nm_buf_put(&buffer, buf, n);
    fclose(in);
    fixture->arena = nm_arena_new();
    assert_int_equal(nm_value_from_json(fixture->arena, (char *)buffer.p, buffer.n,
                                        &fixture->doc, &error),
                     0);
    *state = fixture;
    return 0;
}

static int taskenv_fixture_free(void **state)
{
    struct fixture *fixture = *state;

    nm_arena_free(fixture->arena);
    free(fixture);
    return 0;
}

static void *object_from_value(struct nm_arena *arena, const struct nomad_schema *schema,
                               const struct nm_value *value)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    void *obj = nm_new_(schema, arena);
    struct nm_error error = { 0 };

    nm_value_to_json(value, &buffer);
    if (nm_json_decode(schema, obj, (char *)buffer.p, buffer.n, NM_JSON_FULL, arena,
                       &error) < 0)
        fail_msg("%s: %s", error.where, error.what);
    return obj;
}

static nomad_map *map_from_value(struct nm_arena *arena, const struct nm_value *value)
{
    nomad_map *map = NM_GET(arena, nomad_map);
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++) {
        nm_buf_clear(&buffer);
        if (value->v[i]->type == NM_STRING)
            nm_buf_puts(&buffer, value->v[i]->s);
        else
            nm_value_to_json(value->v[i], &buffer);
        nm_map_set(arena, map, value->k[i], nm_buf_cstr(&buffer));
    }
    return map;
}

static struct task_env *environment_build(struct nm_arena *arena,
                                          const struct nm_value *value,
                                          const nomad_map *secrets)
{
    const struct nm_value *x = nm_value_get(value, "extra");
    const struct nm_value *net = nm_value_get(x, "NetStatus");
    const struct nm_alloc *alloc =
        object_from_value(arena, &nm_alloc_schema, nm_value_get(value, "alloc"));
    const struct nm_task_group *tg = task_env_group(alloc);
    struct task_env_input in = {
        .alloc = alloc,
        .node = object_from_value(arena, &nm_node_schema, nm_value_get(value, "node")),
        .region = nm_value_get_str(value, "region", ""),
        .alloc_dir = "/alloc",
        .task_dir = "/local",
        .secrets_dir = "/secrets",
        .host_alloc_dir = "/CLIENT/ID/alloc",
        .host_task_root = "/CLIENT/ID/nginx",
        .hook_env = map_from_value(arena, nm_value_get(x, "HookEnv")),
        .device_env = map_from_value(arena, nm_value_get(x, "DeviceEnv")),
        .template_env = map_from_value(arena, nm_value_get(x, "TemplateEnv")),
        .driver_ports = map_from_value(arena, nm_value_get(x, "DriverPorts")),
        .token = nm_value_get_str(x, "DefaultToken", NULL),
        .tokens = map_from_value(arena, nm_value_get(x, "Tokens")),
        .secrets = secrets,
    };

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        if (nm_streq(NM_AT(nm_task, tg->tasks, i)->name,
                     nm_value_get_str(value, "task", "")))
            in.task = NM_AT(nm_task, tg->tasks, i);
    if (net && net->type == NM_MAP)
        in.network = object_from_value(arena, &nm_alloc_network_status_schema, net);
    return task_env_build(&in, arena);
}

static void environments_match_recorded_ones(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_value *cases = nm_value_get(fixture->doc, "env");

    for (size_t i = 0; i < cases->n; i++) {
        const struct nm_value *value = cases->v[i], *want = nm_value_get(value, "want");
        struct task_env *env = environment_build(fixture->arena, value, NULL);
        const char *name = nm_value_get_str(value, "name", "");
        size_t vault = 0;

        for (size_t k = 0; k < want->n; k++) {
            const char *have = nm_map_value(&env->env, want->k[k]);

            /* Vault variables are not set in this test */
            if (nm_has_prefix(want->k[k], "VAULT_")) {
                vault++;
                continue;
            }
            if (!have)
                fail_msg("%s: %s is missing", name, want->k[k]);
            else if (strcmp(have, want->v[k]->s) != 0)
                fail_msg("%s: %s is '%s', expected '%s'", name, want->k[k], have,
                         want->v[k]->s);
        }
        for (uint32_t k = 0; k < env->env.n; k++)
            if (!nm_value_get(want, env->env.k[k]))
                fail_msg("%s: unexpected variable %s", name, env->env.k[k]);
        assert_int_equal(env->env.n, want->n - vault);
    }
}

static void interpolations_match_recorded_ones(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_value *cases = nm_value_get(fixture->doc, "interpolate");
    struct task_env *env = environment_build(
        fixture->arena, nm_value_get(fixture->doc, "env")->v[CASE_WITH_NETWORK], NULL);

    for (size_t i = 0; i < cases->n; i++) {
        const struct nm_value *c = cases->v[i];
        const char *op = nm_value_get_str(c, "op", ""),
                   *in = nm_value_get_str(c, "in", "");
        const char *out = nm_value_get_str(c, "out", NULL), *have;
        struct nm_error err = { 0 };
        struct nm_value *value = NULL;
        bool escapes;

        if (nm_streq(op, "replace")) {
            have = task_env_replace(env, fixture->arena, in);
        } else if (nm_streq(op, "config")) {
            int r = task_env_config(env, fixture->arena, nm_value_str(fixture->arena, in),
                                    &value, &err);

            if (!out) {
                if (r == 0)
                    fail_msg("'%s' is accepted", in);
                continue;
            }
            if (r < 0)
                fail_msg("'%s': %s", in, err.what);
            have = value->s;
        } else {
            have = task_env_client_path(env, fixture->arena, in, nm_streq(op, "join"),
                                        &escapes);
            if (escapes != nm_value_get(c, "escapes")->b)
                fail_msg("%s '%s': wrong value of `escapes`", op, in);
        }
        if (strcmp(have, out) != 0)
            fail_msg("%s '%s': the result is '%s', expected '%s'", op, in, have, out);
    }
}

/* A reference to a missing secret is an error and never becomes part of the value. */
static void missing_secret_is_an_error(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_value *one = nm_value_get(fixture->doc, "env")->v[CASE_WITH_NETWORK];
    const char *keys[] = { "a.password", "a.user" }, *values[] = { "canary", "app" };
    const nomad_map none = { 0 }, some = { 2, keys, values };
    const char *wrong = "x ${secret.a.password} ${secret.a.pasword}";
    struct task_env *env = environment_build(fixture->arena, one, &some);
    struct nm_error err = { 0 }, other = { 0 };
    struct nm_value *value;

    assert_int_equal(
        task_env_check_secrets(env, fixture->arena, "${secret.a.user} $", &err), 0);
    assert_true(task_env_check_secrets(env, fixture->arena, wrong, &err) < 0);
    assert_string_equal(err.what, "${secret.a.pasword} is unknown; the task has "
                                  "these secrets: "
                                  "${secret.a.password}, ${secret.a.user}");
    assert_true(task_env_config(env, fixture->arena, nm_value_str(fixture->arena, wrong),
                                &value, &other) < 0);
    assert_string_equal(other.what, err.what);
    env = environment_build(fixture->arena, one, &none);
    assert_true(task_env_check_secrets(env, fixture->arena, wrong, &err) < 0);
    assert_non_null(strstr(
        err.what, "${secret.a.password} is unknown: the task has no secret block"));
    /* a recovered task: only the running task has the secrets */
    env = environment_build(fixture->arena, one, NULL);
    assert_int_equal(task_env_check_secrets(env, fixture->arena, wrong, &err), 0);
    assert_int_equal(task_env_config(env, fixture->arena,
                                     nm_value_str(fixture->arena, wrong), &value, &err),
                     0);
    assert_string_equal(value->s, wrong);
}

/* The entries of one block can refer to each other in any order. */
static void entries_can_use_later_entries(void **state)
{
    static const char text[] =
        "{\"env\":{\"A\":\"${Z}/x\",\"M\":\"${NOMAD_META_a1}\",\"PATH\":\"/opt:${PATH}\","
        "\"Q\":\"${PATH}\",\"R1\":\"<${R2}>\",\"R2\":\"[${R1}]\",\"Y\":\"/srv\","
        "\"Z\":\"${Y}\",\"k_${Y}\":\"v\"},"
        "\"meta\":{\"a1\":\"${NOMAD_META_z9}/m\",\"z9\":\"base\"},"
        "\"want\":{\"A\":\"/srv/x\",\"M\":\"base/m\",\"PATH\":\"/opt:/bin\",\"Q\":\"/"
        "opt:/bin\","
        "\"R1\":\"<[${R1}]>\",\"R2\":\"[${R1}]\",\"NOMAD_META_A1\":\"base/m\","
        "\"k_/srv\":\"v\"}}";
    const char *path = "PATH", *bin = "/bin";
    const nomad_map host = { 1, &path, &bin };
    struct fixture *fixture = *state;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0], *want;
    struct nm_alloc *alloc = object_from_value(fixture->arena, &nm_alloc_schema,
                                               nm_value_get(minimal, "alloc"));
    struct nm_task *task = NM_AT(nm_task, task_env_group(alloc)->tasks, 0);
    struct task_env_input in = { .alloc = alloc,
                                 .task = task,
                                 .node =
                                     object_from_value(fixture->arena, &nm_node_schema,
                                                       nm_value_get(minimal, "node")),
                                 .host_env = &host };
    struct nm_error err = { 0 };
    struct nm_value *doc;
    struct task_env *env;

    assert_int_equal(nm_value_from_json(fixture->arena, text, strlen(text), &doc, &err),
                     0);
    task->env = *map_from_value(fixture->arena, nm_value_get(doc, "env"));
    task->meta = *map_from_value(fixture->arena, nm_value_get(doc, "meta"));
    env = task_env_build(&in, fixture->arena);
    want = nm_value_get(doc, "want");
    for (size_t i = 0; i < want->n; i++)
        assert_string_equal(nm_s(nm_map_value(&env->env, want->k[i])), want->v[i]->s);
}

/* The length of a chain of references is limited only by the size of the job. */
static void long_chains_of_references_are_resolved(void **state)
{
    enum { LENGTH = 3000 };
    struct fixture *fixture = *state;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0];
    nomad_map chain = { 0 };
    struct task_env_input in = { .alloc =
                                     object_from_value(fixture->arena, &nm_alloc_schema,
                                                       nm_value_get(minimal, "alloc")),
                                 .node =
                                     object_from_value(fixture->arena, &nm_node_schema,
                                                       nm_value_get(minimal, "node")),
                                 .hook_env = &chain };

    for (int i = 0; i < LENGTH; i++)
        nm_map_set(fixture->arena, &chain, nm_arena_printf(fixture->arena, "V%d", i),
                   i == LENGTH - 1 ? "end"
                                   : nm_arena_printf(fixture->arena, "${V%d}", i + 1));
    assert_string_equal(nm_map_value(&task_env_build(&in, fixture->arena)->env, "V0"),
                        "end");
}

/* Entries that contain the previous one twice grow exponentially. Their total size is
 * limited. */
static void size_of_the_environment_is_limited(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0];
    nomad_map twice = { 0 };
    struct task_env_input in = { .alloc =
                                     object_from_value(fixture->arena, &nm_alloc_schema,
                                                       nm_value_get(minimal, "alloc")),
                                 .node =
                                     object_from_value(fixture->arena, &nm_node_schema,
                                                       nm_value_get(minimal, "node")),
                                 .hook_env = &twice };
    struct nm_error err = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_env *env;

    nm_map_set(fixture->arena, &twice, "V0", "0123456789");
    env = task_env_build(&in, fixture->arena);
    assert_int_equal(task_env_check_size(env, &err), 0);
    for (int i = 1; i < 60; i++)
        nm_map_set(fixture->arena, &twice, nm_arena_printf(fixture->arena, "V%d", i),
                   nm_arena_printf(fixture->arena, "${V%d}${V%d}", i - 1, i - 1));
    env = task_env_build(&in, arena);
    assert_int_equal(task_env_check_size(env, &err), -E2BIG);
    assert_non_null(strstr(err.what, "exceeds 2 MiB"));
    assert_in_range(nm_arena_size(arena), 1, 3u << 20);

    twice.n = 17; /* 1.25 MiB; other texts can use the rest of the task's limit */
    env = task_env_build(&in, arena);
    for (int i = 0; i < 22; i++) {
        assert_int_equal(task_env_check_size(env, &err), 0);
        task_env_replace(env, arena, "${V16}");
    }
    assert_int_equal(task_env_check_size(env, &err), -E2BIG);
    assert_non_null(strstr(err.what, "exceeds 16 MiB"));
}

static void references_in_a_configuration_are_limited(void **state)
{
    struct fixture *fixture = *state;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0];
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    nomad_map variables = { 0 };
    struct task_env_input in = { .alloc =
                                     object_from_value(fixture->arena, &nm_alloc_schema,
                                                       nm_value_get(minimal, "alloc")),
                                 .node =
                                     object_from_value(fixture->arena, &nm_node_schema,
                                                       nm_value_get(minimal, "node")),
                                 .hook_env = &variables };
    struct nm_error error = { 0 };
    struct nm_value *result;

    nm_map_set(fixture->arena, &variables, "LONG",
               nm_arena_printf(fixture->arena, "%100000s", ""));
    for (int i = 0; i < 200; i++)
        nm_buf_puts(&text, "${LONG}");
    assert_int_equal(task_env_config(task_env_build(&in, fixture->arena), fixture->arena,
                                     nm_value_str(fixture->arena, nm_buf_cstr(&text)),
                                     &result, &error),
                     -E2BIG);
}

/* The results are those of Nomad 1.11.3. */
static void names_in_a_configuration_can_have_numbers(void **state)
{
    static const char *const invalid[] = { "${rack.1a}", "${rack.2}", "${1}", "${rack.}",
                                           "${rack[]}" };
    struct fixture *fixture = *state;
    struct nm_arena *arena = fixture->arena;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0];
    const char *keys[] = { "rack.1", "rack.1a", "row.0.b" },
               *values[] = { "x", "-", "y" };
    struct task_env_input in = {
        .alloc =
            object_from_value(arena, &nm_alloc_schema, nm_value_get(minimal, "alloc")),
        .node = object_from_value(arena, &nm_node_schema, nm_value_get(minimal, "node")),
        .hook_env = &(nomad_map){ 3, keys, values }
    };
    const struct task_env *env = task_env_build(&in, arena);
    struct nm_value *text =
        nm_value_str(arena, "${rack.1}${rack[1]}${rack.01}${row.0.b}");
    struct nm_value *result;

    assert_int_equal(task_env_config(env, arena, text, &result, NM_UNREAD), 0);
    assert_string_equal(result->s, "xxxy");
    for (size_t i = 0; i < NM_COUNT(invalid); i++)
        assert_true(task_env_config(env, arena, nm_value_str(arena, invalid[i]), &result,
                                    NM_UNREAD) < 0);
}

/* Quadratic work would compare names 10^11 times, and exceed the test's time limit. */
static void work_for_an_environment_is_linear(void **state)
{
    const int count = 150000;
    struct fixture *fixture = *state;
    const struct nm_value *minimal = nm_value_get(fixture->doc, "env")->v[0];
    nomad_map variables = { 0 };
    struct nm_alloc *alloc = object_from_value(fixture->arena, &nm_alloc_schema,
                                               nm_value_get(minimal, "alloc"));
    struct task_env_input in = { .alloc = alloc,
                                 .node =
                                     object_from_value(fixture->arena, &nm_node_schema,
                                                       nm_value_get(minimal, "node")),
                                 .hook_env = &variables };

    for (int i = 0; i < count; i++) {
        const char *name = nm_arena_printf(fixture->arena, "V%d", i);

        nm_map_add(fixture->arena, &variables, name,
                   nm_arena_printf(fixture->arena, "${V%d}", i + 1));
        nm_map_add(fixture->arena, (nomad_map *)&alloc->job->meta, name, "${unknown}");
    }
    assert_string_equal(task_env_get_variable(task_env_build(&in, fixture->arena), "V0"),
                        nm_arena_printf(fixture->arena, "${V%d}", count));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(environments_match_recorded_ones,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(interpolations_match_recorded_ones,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(references_in_a_configuration_are_limited,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(names_in_a_configuration_can_have_numbers,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(work_for_an_environment_is_linear,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(missing_secret_is_an_error, taskenv_fixture_new,
                                        taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(entries_can_use_later_entries,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(long_chains_of_references_are_resolved,
                                        taskenv_fixture_new, taskenv_fixture_free),
        cmocka_unit_test_setup_teardown(size_of_the_environment_is_limited,
                                        taskenv_fixture_new, taskenv_fixture_free),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which paths of the configuration are hidden from tasks, how drivers are hardened,
 * and that a setting without effect is reported. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <unistd.h>

#include "agent/agent.h"
#include "agent/modules.h"
#include "base/text/strings.h"

/* Settings whose names look like paths, and which tasks may see or which are no paths. */
static const char *const public_names[] = {
    "alloc_mounts_dir", "ca_file",      "ca_path",
    "cni_config_dir",   "cni_path",     "common_plugin_dir",
    "filepath",         "grpc_ca_file", "host_volume_plugin_dir",
    "host_volumes_dir", "issuer_file",  "jwt_auth_backend_path",
    "log_file",         "path",         "plugin_dir",
};

static bool name_looks_like_path(const char *name)
{
    return nm_has_suffix(name, "_file") || nm_has_suffix(name, "path") ||
           nm_has_suffix(name, "_dir");
}

/* Sets each setting that looks like a path to "/<name>/<number>", in all blocks. Adds the
 * values of those that are not known to be public to *expected. */
static void object_fill(const struct nomad_schema *schema, void *object,
                        struct nm_arena *arena, nomad_strings *expected)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const char *name = nm_s(field->name);
        void *member = (char *)object + field->offset, **block = member;

        if (field->kind == NOMAD_BLOCK) {
            *block = *block ? *block : nm_new_(field->sub, arena);
            object_fill(field->sub, *block, arena, expected);
        } else if (field->kind == NOMAD_BLOCKS) {
            void *item = nm_new_(field->sub, arena);

            nm_list_push(arena, member, item);
            object_fill(field->sub, item, arena, expected);
        } else if (field->kind == NOMAD_STRING && name_looks_like_path(name)) {
            *(const char **)member = nm_arena_printf(arena, "/%s/%u", name, expected->n);
            if (!nm_is_one_of(name, public_names, NM_COUNT(public_names)))
                nm_strings_push(arena, expected, *(const char **)member);
        }
    }
}

static void each_path_of_the_schema_is_classified(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_agent_config *config = hcl_agent_config_default(false, arena);
    nomad_strings expected = { 0 }, found;

    (void)state;
    object_fill(&nm_agent_config_schema, config, arena, &expected);
    found = config_list_private_paths(config, "/data", arena);
    assert_true(expected.n >= 8);
    for (uint32_t i = 0; i < expected.n; i++)
        if (!nm_is_one_of(expected.v[i], found.v, found.n))
            fail_msg("%s is neither in private_names nor in public_names", expected.v[i]);
    for (uint32_t i = 0; i < found.n; i++)
        assert_false(nm_has_prefix(found.v[i], "/ca_file"));
}

static struct nm_agent_config *config_merge(struct nm_arena *arena, const char *first,
                                            const char *second, struct hcl_diags *diags)
{
    struct nm_agent_config *config = hcl_agent_config_default(false, arena);

    *diags = (struct hcl_diags){ .arena = arena };
    assert_int_equal(
        hcl_agent_config_merge(config, first, strlen(first), "1.hcl", arena, diags), 0);
    assert_int_equal(
        hcl_agent_config_merge(config, second, strlen(second), "2.hcl", arena, diags), 0);
    config->plugin_dir = NM_BUILD_DIR "/plugins";
    return config;
}

static void paths_of_plugins_and_variables_are_private(void **state)
{
    static const char text[] =
        "plugin \"docker\" { config { tls { key = \"/p/1\"\n ca = \"/public\" }\n"
        "                             auth { config = \"/p/2\" } } }\n"
        "plugin \"kubernetes\" { config { kubeconfig = \"/p/3\"\n"
        "                                 token_file = \"/p/4\" } }\n"
        "plugin \"secrets-file\" { config { dir = \"/p/5\" } }\n"
        "consul { key_file = \"/p/12\" }\nvault { key_file = \"/p/13\" }\n"
        "keyring \"gcpckms\" { credentials = \"/p/6\" }\n"
        "server { server_join { secret_from = \"file:/p/7\" }\n"
        "         snapshot_agent { storage \"local\" { path = \"/p/8\" } } }\n"
        "client { options { \"docker.tls.key\" = \"/p/10\"\n"
        "                   \"docker.auth.config\" = \"/p/11\" }\n"
        "         meta { data_dir = \"/public\" } }\n";
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct hcl_diags diags;
    nomad_strings found;

    (void)state;
    assert_int_equal(setenv("AZURE_FEDERATED_TOKEN_FILE", "/p/9", 1), 0);
    assert_int_equal(setenv("DOCKER_CONFIG", "/p/14", 1), 0);
    assert_int_equal(setenv("OTHER_DATA_DIR", "/public", 1), 0);
    found =
        config_list_private_paths(config_merge(arena, text, "", &diags), "/p/0", arena);
    for (int i = 0; i <= 14; i++)
        if (!nm_is_one_of(nm_arena_printf(arena, "/p/%d", i), found.v, found.n))
            fail_msg("/p/%d is not private", i);
    assert_false(nm_is_one_of("/public", found.v, found.n));
    hcl_diags_done(&diags);
}

static void only_keys_need_a_closed_mode(void **state)
{
    static const struct {
        const char *variable;
        int code;
    } rows[] = {
        { "GIT_CONFIG_GLOBAL", 0 }, { "AWS_CONFIG_FILE", 0 },
        { "GIT_SSL_CERT", 0 },      { "GIT_SSL_KEY", -EINVAL },
        { "KUBECONFIG", -EINVAL },  { "DOCKER_CONFIG", -EINVAL },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct hcl_diags diags;
    const struct nm_agent_config *config = config_merge(arena, "", "", &diags);

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        nomad_strings hidden;

        assert_int_equal(setenv(rows[i].variable, "/etc/passwd", 1), 0);
        hidden = config_list_private_paths(config, "/data", arena);
        assert_true(nm_strings_has(&hidden, "/etc/passwd"));
        assert_int_equal(config_check_key_modes(config, NM_UNREAD), rows[i].code);
        assert_int_equal(unsetenv(rows[i].variable), 0);
    }
    hcl_diags_done(&diags);
}

static void validation_reports_an_open_key(void **state)
{
    char path[] = "/tmp/open-key-XXXXXX.hcl", *paths[] = { path };
    _cleanup_close_ int fd = mkstemps(path, strlen(".hcl"));

    (void)state;
    dprintf(fd, "data_dir = \"/data\"\nadvertise { http = \"127.0.0.1\" }\n"
                "client { enabled = true\n servers = [\"127.0.0.1\"]\n"
                "         options { \"driver.hardened\" = \"true\" } }\n");
    assert_int_equal(agent_validate(1, paths, true), 0);
    dprintf(fd, "vault { key_file = \"/etc/passwd\" }\n");
    assert_int_equal(agent_validate(1, paths, false), 0);
    assert_int_equal(agent_validate(1, paths, true), 1);
    assert_int_equal(unlink(path), 0);
}

static void plugin_block_does_not_remove_hardening(void **state)
{
    static const char *const expected[][2] = {
        { "exec", "{\"default_ipc_mode\":\"host\",\"hardened\":true,"
                  "\"allow_caps\":[\"net_bind_service\"]}" },
        { "java", "{\"hardened\":false}" },
        { "qemu", "{\"hardened\":true}" },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct plugin_settings *settings;
    struct hcl_diags diags;
    struct nm_agent_config *config =
        config_merge(arena, "client { options { \"driver.hardened\" = \"true\" } }",
                     "plugin \"exec\" { config { default_ipc_mode = \"host\" } }\n"
                     "plugin \"java\" { config { hardened = false } }\n",
                     &diags);
    size_t count = plugin_settings_make(config, arena, &settings), found = 0;

    (void)state;
    for (size_t i = 0; i < count * NM_COUNT(expected); i++) {
        const char *const *row = expected[i / count];
        _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

        if (!nm_streq(settings[i % count].name, row[0]))
            continue;
        nm_value_to_json(settings[i % count].config, &json);
        assert_string_equal(nm_buf_cstr(&json), row[1]);
        found++;
    }
    assert_int_equal(found, NM_COUNT(expected));
    hcl_diags_done(&diags);
}

/* Fails unless a setting of a plugin's cluster has this JSON text. */
static void cluster_check(const struct nm_agent_config *config, const char *plugin,
                          const char *cluster, const char *name, const char *expected)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    const struct plugin_settings *settings;
    size_t count = plugin_settings_make(config, arena, &settings);

    for (size_t i = 0; i < count; i++) {
        const char *const path[] = { "cluster", cluster, name };
        const struct nm_value *value = settings[i].config;

        for (size_t level = 0; value && level < NM_COUNT(path); level++)
            value = nm_value_get(value, path[level]);
        if (value && nm_streq(settings[i].name, plugin))
            nm_value_to_json(value, &json);
    }
    assert_string_equal(nm_buf_cstr(&json), expected);
}

static void plugin_block_keeps_clusters(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct hcl_diags diags;
    struct nm_agent_config *config = config_merge(
        arena,
        "server { enabled = true }\n"
        "vault { enabled = true\n address = \"https://v\" }\n"
        "keyring \"transit\" { address = \"https://k\" }\n"
        "consul { address = \"c:1\" }\n"
        "consul { name = \"open\"\n share_ssl = true }\n",
        "plugin \"vault\" { config { cluster \"default\" { namespaces = [\"a\"] }\n"
        "                            cluster \"new\" { role = \"r\" } } }\n"
        "plugin \"consul\" { config { cluster \"default\" { ssl = true } } }\n",
        &diags);

    (void)state;
    cluster_check(config, "vault", "default", "address", "\"https://v\"");
    cluster_check(config, "vault", "default", "namespaces", "[\"a\"]");
    cluster_check(config, "vault", "new", "role", "\"r\"");
    cluster_check(config, "vault", "transit", "address", ""); /* not for tasks */
    cluster_check(config, "consul", "default", "address", "\"c:1\"");
    cluster_check(config, "consul", "default", "ssl", "true");
    cluster_check(config, "consul", "default", "namespaces", "");
    cluster_check(config, "consul", "open", "namespaces", "[\"*\"]");
    hcl_diags_done(&diags);
}

static void later_false_is_reported(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct hcl_diags diags;

    (void)state;
    (void)config_merge(arena, "client { enabled = true }",
                       "client { enabled = false }\nserver { enabled = false }", &diags);
    assert_int_equal(diags.n, 1);
    assert_string_equal(diags.v[0].range.file, "2.hcl");
    assert_non_null(strstr(diags.v[0].detail, "client.enabled = false has no effect"));
    hcl_diags_done(&diags);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_path_of_the_schema_is_classified),
        cmocka_unit_test(paths_of_plugins_and_variables_are_private),
        cmocka_unit_test(only_keys_need_a_closed_mode),
        cmocka_unit_test(validation_reports_an_open_key),
        cmocka_unit_test(plugin_block_does_not_remove_hardening),
        cmocka_unit_test(plugin_block_keeps_clusters),
        cmocka_unit_test(later_false_is_reported),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

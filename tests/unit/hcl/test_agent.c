/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of the agent's configuration: defaults, syntax, merging of files, and errors. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "hcl/hcl.h"
#include "jobspec/jobspec.h"

struct world {
    struct nm_arena *arena;
    struct nm_agent_config *cfg;
    struct hcl_diags diags;
};

static int config_set_up(void **state)
{
    struct world *world = nm_alloc(sizeof *world);

    world->arena = nm_arena_new();
    world->diags.arena = world->arena;
    world->cfg = hcl_agent_config_default(false, world->arena);
    *state = world;
    return 0;
}

static int config_tear_down(void **state)
{
    struct world *world = *state;

    nm_arena_free(world->arena);
    free(world);
    return 0;
}

static int config_merge(struct world *world, const char *name, const char *text)
{
    return hcl_agent_config_merge(world->cfg, text, strlen(text), name, world->arena,
                                  &world->diags);
}

static const char *single_diag_text(struct world *world)
{
    struct nm_buf buffer = { 0 };
    const char *text;

    assert_int_equal(world->diags.n, 1);
    hcl_diag_text(&world->diags.v[0], &buffer);
    text = nm_arena_str(world->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static void defaults_are_set(void **state)
{
    struct world *world = *state;
    struct nm_agent_config *dev = hcl_agent_config_default(true, world->arena);

    assert_string_equal(world->cfg->region, "global");
    assert_int_equal(world->cfg->ports->http, 4646);
    assert_int_equal(world->cfg->client->gc_interval.ns, NM_MINUTE);
    assert_string_equal(NM_AT(nm_agent_consul, world->cfg->consul, 0)->name, "default");
    assert_false(world->cfg->server->enabled);
    assert_true(dev->server->enabled);
    assert_true(dev->client->enabled);
    assert_string_equal(dev->bind_addr, "127.0.0.1");
    assert_string_equal(nm_map_value(&dev->client->options, "driver.raw_exec.enable"),
                        "true");
}

/* HCL 1 permits several items on one line, quoted names, '=' before a block, heredocs,
 * and all kinds of comments. */
static void hcl1_syntax_is_accepted(void **state)
{
    struct world *world = *state;

    assert_int_equal(
        config_merge(
            world, "a.hcl",
            "# one\n// two\n/* three\n */\n"
            "ports { http = 1 rpc = \"2\" serf = 0x10 }\n"
            "http_api_response_headers { \"X-A\" = \"b\" }\n"
            "client = {\n  enabled = true\n  options { \"driver.raw_exec.enable\" = "
            "\"0\"\n"
            "    \"docker.volumes.enabled\" = true }\n"
            "  meta = { rack = \"r1\", n = 5 }\n"
            "  host_volume \"hv\" { path = \"/srv\" read_only = true }\n}\n"
            "plugin \"x\" { config { a = <<EOF\nline\nEOF\n b { c = [1, \"two\", 3.5] "
            "} } }\n"),
        0);
    assert_int_equal(world->diags.n, 0);
    assert_int_equal(world->cfg->ports->http, 1);
    assert_int_equal(world->cfg->ports->rpc, 2);
    assert_int_equal(world->cfg->ports->serf, 16);
    assert_string_equal(nm_map_value(&world->cfg->http_api_response_headers, "X-A"), "b");
    assert_true(world->cfg->client->enabled);
    assert_string_equal(
        nm_map_value(&world->cfg->client->options, "docker.volumes.enabled"), "true");
    assert_string_equal(nm_map_value(&world->cfg->client->meta, "n"), "5");
    assert_string_equal(
        NM_AT(nm_agent_host_volume, world->cfg->client->host_volume, 0)->name, "hv");
    assert_true(
        NM_AT(nm_agent_host_volume, world->cfg->client->host_volume, 0)->read_only);
    assert_string_equal(
        nm_value_get_str(NM_AT(nm_agent_plugin, world->cfg->plugin, 0)->config, "a", ""),
        "line\n");
}

static void json_and_libconfig_are_supported(void **state)
{
    struct world *world = *state;

    assert_int_equal(
        config_merge(world, "a.json",
                     "{\"datacenter\": \"d\", \"client\": {\"meta\": {\"a\": \"b\"},"
                     "\"host_volume\": {\"v\": {\"path\": \"/x\"}}}}"),
        0);
    assert_int_equal(
        config_merge(
            world, "b.cfg",
            "region = \"r\"; client: { meta: { c = \"d\"; }; gc_interval = \"2m\"; };"),
        0);
    assert_int_equal(world->diags.n, 0);
    assert_string_equal(world->cfg->datacenter, "d");
    assert_string_equal(world->cfg->region, "r");
    assert_string_equal(nm_map_value(&world->cfg->client->meta, "a"), "b");
    assert_string_equal(nm_map_value(&world->cfg->client->meta, "c"), "d");
    assert_int_equal(world->cfg->client->gc_interval.ns, 2 * NM_MINUTE);
    assert_string_equal(
        NM_AT(nm_agent_host_volume, world->cfg->client->host_volume, 0)->path, "/x");
}

static void files_are_merged(void **state)
{
    struct world *world = *state;

    assert_int_equal(
        config_merge(
            world, "a.hcl",
            "enable_debug = true\nclient { servers = [\"a\"]\n meta { x = \"1\" } }\n"
            "consul { address = \"c1\" }\n"
            "server { job_gc_interval = \"1h\" search { limit_query = 7 } }"),
        0);
    assert_int_equal(
        config_merge(
            world, "b.hcl",
            "enable_debug = false\nclient { servers = [\"b\"]\n meta { y = \"2\" } }\n"
            "consul { timeout = \"9s\" }\nserver { job_gc_interval = \"2h\" }"),
        0);
    assert_true(world->cfg->enable_debug); /* a plain false is ignored */
    assert_int_equal(world->cfg->client->servers.n, 2);
    assert_int_equal(world->cfg->client->meta.n, 2);
    assert_int_equal(world->cfg->consul.n, 1);
    assert_string_equal(NM_AT(nm_agent_consul, world->cfg->consul, 0)->address, "c1");
    assert_int_equal(NM_AT(nm_agent_consul, world->cfg->consul, 0)->timeout.ns,
                     9 * NM_SECOND);
    assert_string_equal(world->cfg->server->job_gc_interval, "2h");
    assert_int_equal(world->cfg->server->search->limit_query, 7);
    assert_int_equal(world->cfg->server->search->limit_results, 100);
}

/* Keys at the positions where our users' documents have them. */
static void documented_keys_are_accepted(void **state)
{
    struct world *world = *state;

    assert_int_equal(
        config_merge(
            world, "a.hcl",
            "server { snapshot_agent { interval = \"1h\"\n retain = 168\n storage \"s3\" "
            "{ bucket = \"b\" } }\n"
            "  autopilot { min_quorum = 3 } }\n"
            "region_servers { \"us-west\" = [\"a:4648\", \"b:4648\"] }\nserf { enabled = "
            "true }\n"
            "acl { token_replication = true }\nhost_volume \"data\" { path = \"/mnt\" }\n"
            "client { fingerprint { whitelist = [\"cpu\"] blacklist = [\"env_aws\"] } }\n"
            "sentinel { import \"x\" { path = \"/p\" } }\n"
            "node_pool \"gpu\" { description = \"d\"\n scheduler_config { "
            "scheduler_algorithm = \"spread\" } }\n"),
        0);
    assert_int_equal(world->diags.n, 0);
    assert_int_equal(world->cfg->server->snapshot_agent->retain, 168);
    assert_string_equal(
        NM_AT(nm_agent_snapshot_storage, world->cfg->server->snapshot_agent->storage, 0)
            ->kind,
        "s3");
    assert_string_equal(world->cfg->region_servers.k[0], "us-west");
    assert_int_equal(world->cfg->region_servers.v[0].n, 2);
    assert_string_equal(NM_AT(nm_agent_host_volume, world->cfg->host_volume, 0)->path,
                        "/mnt");
    assert_int_equal(
        NM_AT(nm_agent_fingerprint, world->cfg->client->fingerprint, 0)->blacklist.n, 1);
    assert_string_equal(NM_AT(nm_agent_node_pool, world->cfg->node_pool, 0)
                            ->scheduler_config->scheduler_algorithm,
                        "spread");
}

/* Settings that are common in files for older versions, in the blocks and forms of their
 * time. */
static void common_settings_are_accepted(void **state)
{
    struct world *world = *state;

    assert_int_equal(
        config_merge(
            world, "server.hcl",
            "server { enabled = true\n bootstrap_expect = 3\n raft_protocol = 3\n"
            "  raft_multiplier = 1\n num_schedulers = 8\n job_gc_interval = \"5m\"\n"
            "  server_join { retry_join = [\"a\", \"b\"]\n retry_max = 5\n"
            "    retry_interval = \"15s\" } }\n"
            "consul { address = \"127.0.0.1:8500\"\n server_auto_join = true }\n"
            "vault { enabled = true\n address = \"http://vault:8200\" }\n"
            "acl { enabled = true\n token_ttl = \"30m\"\n policy_ttl = \"60m\" }\n"
            "tls { http = true\n rpc = true\n rpc_upgrade_mode = true }\n"),
        0);
    assert_int_equal(
        config_merge(
            world, "client.hcl",
            "client { enabled = true\n servers = [\"nomad.service.consul:4647\"]\n"
            "  options = { \"driver.raw_exec.enable\" = \"0\"\n"
            "    \"docker.volumes.enabled\" = true }\n"
            "  gc_interval = \"1m\"\n reserved { cpu = 500\n memory = 512 } }\n"
            "telemetry { prometheus_metrics = true\n disable_hostname = true }\n"),
        0);
    assert_int_equal(world->diags.n, 0);
    assert_int_equal(world->cfg->server->raft_multiplier, 1);
    assert_int_equal(world->cfg->server->server_join->retry_join.n, 2);
    assert_true(world->cfg->tls->rpc_upgrade_mode);
    assert_string_equal(
        nm_map_value(&world->cfg->client->options, "docker.volumes.enabled"), "true");
    assert_int_equal(world->cfg->client->reserved->memory, 512);
}

static void unknown_keys_cause_warnings(void **state)
{
    struct world *world = *state;

    assert_int_equal(config_merge(world, "a.hcl", "client {\n  enabledd = true\n}\n"), 0);
    assert_int_equal(world->diags.errors, 0);
    assert_non_null(strstr(single_diag_text(world), "a.hcl:2,3-11"));
    assert_non_null(strstr(single_diag_text(world), "Did you mean \"enabled\"?"));
}

/* As in Nomad, unknown keys in these blocks are ignored and are no errors. */
static void some_blocks_ignore_unknown_keys(void **state)
{
    struct world *world = *state;

    assert_int_equal(config_merge(world, "a.hcl", "consul {\n  enabled = true\n}\n"), 0);
    assert_string_equal(world->diags.v[0].summary, HCL_IGNORED_KEY);
    assert_int_equal(
        config_merge(world, "a.hcl",
                     "client {\n  drain_on_shutdown {\n    x = 1\n  }\n  y = 2\n}\n"),
        0);
    assert_string_equal(world->diags.v[1].summary, HCL_IGNORED_KEY);
    assert_string_equal(world->diags.v[2].summary, HCL_UNKNOWN_KEY);
}

/* The paths of the keys that a file sets, without labels. "" and false set nothing. */
static void given_keys_are_recorded(void **state)
{
    static const char *const want[] = { "region", "client.meta",
                                        "client.host_volume.path", "consul.address",
                                        "plugin.config" };
    struct world *world = *state;

    assert_int_equal(
        config_merge(
            world, "a.hcl",
            "region = \"r\"\nname = \"\"\nclient {\n  enabled = false\n  meta { a = 1 }\n"
            "  host_volume \"v\" { path = \"/x\" }\n}\nconsul { address = \"a\" }\n"
            "plugin \"p\" { config { region = 1 } }\n"),
        0);
    assert_int_equal(world->diags.given.n, NM_COUNT(want));
    for (size_t i = 0; i < NM_COUNT(want); i++)
        assert_string_equal(world->diags.given.v[i], want[i]);
}

static void errors_have_positions(void **state)
{
    static const struct {
        const char *text, *says;
    } cases[] = {
        { "ports { http = \"x\" }",
          "a.hcl:1,16-19: Incorrect value; http: expected a whole number" },
        { "region = true",
          "a.hcl:1,10-14: Incorrect value; region: expected a text, got a bool." },
        { "client { gc_interval = \"1x\" }", "a duration such as" },
        { "client { gc_interval = 10 }", "expected a duration such as \"30s\"" },
        { "client { gc_interval = \"-1s\" }", "a duration such as" },
        { "consul { timeout = 5 }", "a duration such as" },
        { "vault { default_identity { ttl = 3600 } }", "a duration such as" },
        { "client {\n  enabled = true\n", "object expected closing RBRACE got: EOF" },
        { "a = \"b", "literal not terminated" },
        { "a = ", "Expected a value: a quoted string" },
        { "a = [1, 2", "The list has no closing bracket (\"]\")." },
        { "= 1", "no object keys found!" },
    };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        world->diags.n = world->diags.errors = 0;
        assert_true(config_merge(world, "a.hcl", cases[i].text) < 0);
        if (!strstr(single_diag_text(world), cases[i].says))
            fail_msg("'%s' says %s", cases[i].text, single_diag_text(world));
    }
}

static void depth_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_buf buffer = { 0 };

    for (int i = 0; i < 100000; i++)
        nm_buf_puts(&buffer, "a{");
    assert_true(config_merge(world, "a.hcl", nm_buf_cstr(&buffer)) < 0);
    nm_buf_clear(&buffer);
    nm_buf_puts(&buffer, "a = ");
    for (int i = 0; i < 100000; i++)
        nm_buf_putc(&buffer, '[');
    world->diags.n = world->diags.errors = 0;
    assert_true(config_merge(world, "a.hcl", nm_buf_cstr(&buffer)) < 0);
    nm_buf_done(&buffer);
}

static void values_can_be_set_by_path(void **state)
{
    struct world *world = *state;
    struct nm_error error = { 0 };

    assert_int_equal(
        hcl_agent_config_set(world->cfg, "client.meta.a.b", "c", world->arena, &error),
        0);
    assert_string_equal(nm_map_value(&world->cfg->client->meta, "a.b"), "c");
    assert_int_equal(
        hcl_agent_config_set(world->cfg, "client.servers", "a,b:1", world->arena, &error),
        0);
    assert_int_equal(world->cfg->client->servers.n, 2);
    assert_int_equal(
        hcl_agent_config_set(world->cfg, "rpc.dial_timeout", "3s", world->arena, &error),
        0);
    assert_string_equal(world->cfg->rpc->dial_timeout_hcl, "3s");
    assert_true(
        hcl_agent_config_set(world->cfg, "ports.http", "x", world->arena, &error) < 0);
    assert_string_equal(error.where, "ports.http");
    assert_true(
        hcl_agent_config_set(world->cfg, "nothing.here", "x", world->arena, &error) < 0);
}

static void libconfig_errors_are_reported(void **state)
{
    struct world *world = *state;
    struct nm_value *value;
    struct nm_error error = { 0 };
    const char *text = "a = 4294967296;";

    assert_int_equal(
        hcl_cfg_read(text, strlen(text), "p.cfg", world->arena, &value, &error), -ERANGE);
    assert_non_null(strstr(error.what, "write 4294967296L"));
    text = "# 4294967296\na = 4294967296L; b = \"4294967296\"; c = [1, 2]; d = { e = "
           "true; };";
    assert_int_equal(
        hcl_cfg_read(text, strlen(text), "p.cfg", world->arena, &value, &error), 0);
    assert_true(nm_value_get_int(value, "a", 0) == INT64_C(4294967296));
    assert_int_equal(nm_value_get(value, "c")->n, 2);
    text = "@include \"x\"\n";
    assert_true(hcl_cfg_read(text, strlen(text), "p.cfg", world->arena, &value, &error) <
                0);
}

static void manual_file_read(const char *path, struct nm_buf *to)
{
    char chunk[4096];
    FILE *file = fopen(path, "r");

    assert_non_null(file);
    for (size_t n; (n = fread(chunk, 1, sizeof chunk, file)) > 0;)
        nm_buf_put(to, chunk, n);
    fclose(file);
}

/* Returns the length of a section, up to the empty line before the next title. */
static int section_get_length(const char *section)
{
    const char *next = strstr(section, "\n## ");

    return (int)(next ? (size_t)(next - section) : strlen(section));
}

static const struct {
    const char *key, *value, *dev;
} defaults[] = {
#define D(key, value, dev) { key, value, dev },
#include "hcl/agent/agent_defaults.tbl.h"
#undef D
};

/* Merges a file that sets one key, such as "client.gc_interval". */
static void config_merge_key(struct world *world, const char *key, const char *value)
{
    const char *dot = strrchr(key, '.');
    const char *text =
        nm_arena_printf(world->arena, "%s = %s\n", dot ? dot + 1 : key, value);

    for (const char *end = dot; end;) {
        const char *before = memrchr(key, '.', (size_t)(end - key));
        const char *block = before ? before + 1 : key;

        text = nm_arena_printf(world->arena, "%.*s {\n%s}\n", (int)(end - block), block,
                               text);
        end = before;
    }
    assert_int_equal(config_merge(world, "a.hcl", text), 0);
}

static void false_and_zero_replace_defaults(void **state)
{
    struct world *world = *state;
    struct nm_agent_config *wanted = hcl_agent_config_default(false, world->arena);

    for (size_t i = 0; i < NM_COUNT(defaults); i++) {
        const char *key = defaults[i].key;

        if (!nm_streq(defaults[i].value, "true"))
            continue;
        config_merge_key(world, key, "false");
        assert_int_equal(
            hcl_agent_config_set(wanted, key, "false", world->arena, NM_UNREAD), 0);
        if (!nm_equal(&nm_agent_config_schema, world->cfg, wanted) || world->diags.n)
            fail_msg("%s = false is ignored", key);
    }
    config_merge_key(world, "server.namespace_max_size", "0");
    assert_string_equal(world->cfg->server->namespace_max_size, "0");
}

static const struct {
    const char *keys, *why;
} ignored[] = {
#define U(keys, why) { keys, why },
#include "agent/config/ignored_keys.tbl.h"
#undef U
};

struct agent_manual {
    struct nm_arena *arena;
    struct nm_buf *out, examples;
    const struct nomad_schema *schemas[64]; /* blocks that already have a table */
    const char *titles[64];                 /* titles of these tables */
    size_t count;
};

/* The agent ignores some keys of `ui`, but the web page and the commands read them. */
static bool key_is_for_users(const char *key)
{
    return !strncmp(key, "ui.", 3);
}

static bool key_has_effect(struct nm_arena *arena, const char *key)
{
    const char *word = nm_arena_printf(arena, " %s ", key);

    for (size_t i = 0; i < NM_COUNT(ignored); i++)
        if (strstr(nm_arena_printf(arena, " %s ", ignored[i].keys), word))
            return key_is_for_users(key);
    return true;
}

/* Writes the table of a block with the agent's defaults, and omits ignored keys. */
static void manual_add_table(struct agent_manual *manual,
                             const struct nomad_schema *schema, const char *prefix)
{
    struct nm_buf tables = { 0 };

    jobspec_reference(schema, &tables);
    for (const char *row = strchr(nm_buf_cstr(&tables), '|'), *next; *row == '|';
         row = next) {
        char name[64];
        int cell = 0; /* offset of the cell with the default */

        next = strchr(row, '\n') + 1;
        if (sscanf(row, "| `%63[^`]` |%*[^|]|%*c%n", name, &cell) == 1) {
            const char *key = nm_arena_printf(manual->arena, "%s%s", prefix, name);

            if (!key_has_effect(manual->arena, key))
                continue;
            nm_buf_put(manual->out, row, (size_t)cell);
            for (size_t i = 0; i < NM_COUNT(defaults); i++)
                if (nm_streq(defaults[i].key, key) && *defaults[i].value)
                    nm_buf_printf(manual->out, "`%s`", defaults[i].value);
        }
        nm_buf_put(manual->out, row + cell, (size_t)(next - row - cell));
    }
    nm_buf_done(&tables);
}

/* Writes the sections of a block and of the blocks in it, each with its example. The test
 * tests/e2e/documentation/test_guide.py validates the examples. */
static void manual_add_block(struct agent_manual *manual,
                             const struct nomad_schema *schema, const char *title,
                             const char *prefix)
{
    const char *heading = nm_arena_printf(manual->arena, "\n## %s\n", title);
    const char *example = strstr(nm_buf_cstr(&manual->examples), heading);

    nm_buf_printf(manual->out, "%s\n", heading);
    for (size_t i = 0; i < manual->count; i++)
        if (manual->schemas[i] == schema) {
            nm_buf_printf(manual->out, "This block has the settings of `%s`.\n",
                          manual->titles[i]);
            return;
        }
    if (!example) {
        fail_msg("docs/reference/agent.hcl has no example '%s'", title);
        return;
    }
    assert_true(manual->count < NM_COUNT(manual->schemas));
    manual->schemas[manual->count] = schema;
    manual->titles[manual->count++] = title;
    manual_add_table(manual, schema, prefix);
    example += strlen(heading);
    nm_buf_printf(manual->out, "\n```hcl\n%.*s```\n", section_get_length(example),
                  example);
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const char *key;

        if (!field->sub || !field->name)
            continue;
        key = nm_arena_printf(manual->arena, "%s%s", prefix, field->name);
        if (key_has_effect(manual->arena, key))
            manual_add_block(manual, field->sub, key,
                             nm_arena_printf(manual->arena, "%s.", key));
    }
}

static void manual_add_ignored(struct nm_buf *out)
{
    nm_buf_puts(out, "\n## Settings without effect\n\nThe agent accepts these settings "
                     "and blocks of Nomad, and prints a warning at its start.\n\n"
                     "| settings | reason |\n|---|---|\n");
    for (size_t i = 0; i < NM_COUNT(ignored); i++)
        if (*ignored[i].why)
            nm_buf_printf(out, "| %s | %s |\n", ignored[i].keys, ignored[i].why);
    nm_buf_puts(out, "\nThe following ones cause no warning, because this program does "
                     "not need them:\n\n");
    for (size_t i = 0; i < NM_COUNT(ignored); i++)
        if (!*ignored[i].why && !key_is_for_users(ignored[i].keys))
            nm_buf_printf(out, "- %s\n", ignored[i].keys);
}

/* docs/reference/AGENT.md must agree with the fields. NM_UPDATE=1 rewrites it. */
static void manual_matches_the_tables(void **state)
{
    struct nm_buf want = { 0 }, have = { 0 };
    struct agent_manual manual = { .arena = nm_arena_new(), .out = &want };
    char path[512];
    FILE *file;

    (void)state;
    nm_buf_puts(&want,
                "# Configuration of the agent\n\n"
                "This page lists all settings of the files that `nomad agent -config` "
                "reads. A file has the format HCL, JSON, or libconfig (`.cfg`). A name "
                "in angle brackets is the label of its block. The agent prints a warning "
                "for unknown settings. Some settings of Nomad "
                "[have no effect](#settings-without-effect).\n\n"
                "`NM_UPDATE=1 build/dev/tests/unit_hcl_agent` generates this page from "
                "`host/model/objects/agent.tbl.h` and [agent.hcl](agent.hcl).\n");
    manual_file_read(NM_TEST_DIR "/../../../docs/reference/agent.hcl", &manual.examples);
    manual_add_block(&manual, &nm_agent_config_schema, "Top level", "");
    nm_buf_puts(&want, "\n## Defaults with -dev\n\n| setting | default |\n|---|---|\n");
    for (size_t i = 0; i < NM_COUNT(defaults); i++)
        if (defaults[i].dev && key_has_effect(manual.arena, defaults[i].key))
            nm_buf_printf(&want, "| `%s` | `%s` |\n", defaults[i].key,
                          *defaults[i].dev ? defaults[i].dev : "\"\"");
    manual_add_ignored(&want);
    nm_buf_done(&manual.examples);
    nm_arena_unref(manual.arena);
    snprintf(path, sizeof path, "%s/../../../docs/reference/AGENT.md", NM_TEST_DIR);
    if (getenv("NM_UPDATE")) {
        file = fopen(path, "w");
        assert_non_null(file);
        assert_int_equal(fwrite(want.p, 1, want.n, file), want.n);
        fclose(file);
    }
    manual_file_read(path, &have);
    if (have.n != want.n || memcmp(have.p, want.p, want.n))
        fail_msg(
            "docs/reference/AGENT.md is out of date: run this test with NM_UPDATE=1");
    nm_buf_done(&want);
    nm_buf_done(&have);
}

static void lost_plugin_settings_cause_warnings(void **state)
{
    static const char *const harmless[] = {
        "plugin \"docker\" { config { caps = [\"a\"]\n gc { image = true } } }",
        "plugin \"docker\" { config { caps = []\n gc { image = false\n b = 1 } } }",
        "plugin \"podman\" { config { other = 1 } }",
        "plugin \"docker\" { config {} }",
    };
    struct world *world = *state;
    const struct nm_agent_plugin *docker;

    for (size_t i = 0; i < NM_COUNT(harmless); i++)
        assert_int_equal(config_merge(world, "1.hcl", harmless[i]), 0);
    assert_int_equal(world->diags.n, 0);
    docker = world->cfg->plugin.v[0];
    assert_non_null(nm_value_get(docker->config, "caps"));
    assert_int_equal(
        config_merge(world, "2.hcl", "plugin \"docker\" { config { gc { b = 2 } } }"), 0);
    assert_non_null(strstr(single_diag_text(world), "plugin \"docker\""));
    assert_non_null(strstr(single_diag_text(world), ": caps, gc.image."));
    assert_null(nm_value_get(docker->config, "caps"));
    world->diags.n = 0;
    assert_int_equal(config_merge(world, "3.hcl", "plugin \"nomad-driver-podman\" {}"),
                     0);
    assert_non_null(strstr(single_diag_text(world), "earlier block plugin \"podman\""));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(defaults_are_set, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(hcl1_syntax_is_accepted, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(some_blocks_ignore_unknown_keys, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(given_keys_are_recorded, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(json_and_libconfig_are_supported, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(files_are_merged, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(documented_keys_are_accepted, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(common_settings_are_accepted, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(unknown_keys_cause_warnings, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(errors_have_positions, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(depth_is_limited, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(values_can_be_set_by_path, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(libconfig_errors_are_reported, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(false_and_zero_replace_defaults, config_set_up,
                                        config_tear_down),
        cmocka_unit_test_setup_teardown(lost_plugin_settings_cause_warnings,
                                        config_set_up, config_tear_down),
        cmocka_unit_test(manual_matches_the_tables),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands node pool apply, delete, info, init, jobs, list and nodes. */
#include "cli/cli_internal.h"

static const char *const pages[][2] = { { "per-page", "per_page" },
                                        { "page-token", "next_token" },
                                        { "filter", "filter" } };

static void print_pools(json_t *list, FILE *to)
{
    struct cli_table table = { .to = to };
    json_t *p;
    size_t i;

    cli_row(&table, "Name|Description");
    json_array_foreach (list, i, p)
        cli_row(&table, "%s|%s", json_text(p, "Name"), json_text(p, "Description"));
    cli_table_print(&table, "");
}

static const char *const order[] = {
    "NodeIdentityTTL",        "Name",        "Description", "Meta",
    "SchedulerConfiguration", "CreateIndex", "ModifyIndex"
};

static const char *ttl_text(struct cli *cli, const json_t *pool)
{
    const json_t *ttl = json_member(pool, "NodeIdentityTTL");
    char text[40];

    if (json_is_string(ttl))
        return json_string_value(ttl);
    nm_duration_text(json_integer_value(ttl), text);
    return nm_arena_str(cli->arena, text);
}

/* Returns the pool with its members in the order of Nomad's encoder. */
static json_t *node_pool_order_members(struct cli *cli, const json_t *pool)
{
    json_t *object = cli_json_order_members(pool, order, NM_COUNT(order));

    json_object_set_new(object, "NodeIdentityTTL", json_string(ttl_text(cli, pool)));
    json_object_del(object, "Hash"); /* only used by the servers */
    return object;
}

/* Prints a list with one pool in each line, as Nomad does. */
static int print_lines(struct cli *cli, const json_t *list)
{
    json_t *p;
    size_t i, n = json_array_size(list);

    puts("[");
    json_array_foreach (list, i, p) {
        json_t *object = node_pool_order_members(cli, p);
        char *text = json_dumps(object, JSON_COMPACT);
        fprintf(cli_content(stdout), "    %s%s\n", nm_s(text), i + 1 < n ? "," : "");
        free(text);
        json_decref(object);
    }
    puts("]");
    return 0;
}

int cli_node_pool_list(struct cli *cli)
{
    json_t *list = NULL;
    int r;

    if (cli_get(cli, &list, "/v1/node/pools%s", cli_query(cli, pages, NM_COUNT(pages))) <
        0)
        return cli_fail("Error querying node pools: %s", cli->err.what);
    if (cli_flag(cli, "json") && !cli_value(cli, "t")) {
        r = print_lines(cli, list);
    } else if (!cli_print_formatted(cli, list, &r)) {
        r = 0;
        print_pools(list, stdout);
        if (!json_array_size(list))
            cli_hint_empty(cli);
        cli_print_next_page(cli);
    }
    json_decref(list);
    return r;
}

/* Finds the node pool whose name or unique prefix is the first argument. Returns 0 or an
 * exit code. */
static int node_pool_find(struct cli *cli, json_t **ret)
{
    const char *name = cli->args[0];
    json_t *list = NULL, *p, *found = NULL;
    size_t i, n;

    if (cli_get(cli, &list, "/v1/node/pools?prefix=%s", cli_esc(cli, name)) < 0)
        return cli_fail("Error retrieving node pool: %s", cli->err.what);
    n = json_array_size(list);
    json_array_foreach (list, i, p)
        if (n == 1 || !strcmp(json_text(p, "Name"), name))
            found = p;
    *ret = found ? node_pool_order_members(cli, found) : NULL;
    if (!found && n) {
        fprintf(stderr, "Prefix matched multiple node pools\n\n");
        print_pools(list, stderr);
    }
    json_decref(list);
    if (!n)
        return cli_fail(
            "Error retrieving node pool: No node pool with prefix \"%s\" found", name);
    return *ret ? 0 : 1;
}

static void print_scheduling(const json_t *conf)
{
    struct cli_table table = { 0 };
    const json_t *over = json_member(conf, "MemoryOversubscriptionEnabled");

    cli_heading("Scheduler Configuration");
    if (!conf) {
        puts("No scheduler configuration");
        return;
    }
    if (*json_text(conf, "SchedulerAlgorithm"))
        cli_row(&table, "Scheduler Algorithm|%s", json_text(conf, "SchedulerAlgorithm"));
    if (over)
        cli_row(&table, "Memory Oversubscription|%s",
                json_is_true(over) ? "true" : "false");
    cli_kv_print(&table);
}

int cli_node_pool_info(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *p = NULL;
    int r = node_pool_find(cli, &p);

    if (r || cli_print_formatted_line(cli, p, &r)) {
        json_decref(p);
        return r;
    }
    cli_row(&table, "Name|%s", json_text(p, "Name"));
    cli_row(&table, "Description|%s", json_text(p, "Description"));
    cli_row(&table, "Node Identity TTL|%s", ttl_text(cli, p));
    cli_kv_print(&table);
    cli_heading("Metadata");
    if (json_object_size(json_member(p, "Meta")))
        cli_print_map(cli, json_member(p, "Meta"));
    else
        puts("No metadata");
    print_scheduling(json_member(p, "SchedulerConfiguration"));
    json_decref(p);
    return 0;
}

/* Prints the jobs or nodes of a pool. */
static int node_pool_list_members(struct cli *cli, const char *what, const char *type,
                                  void (*print)(struct cli *cli, json_t *list))
{
    json_t *p = NULL, *list = NULL;
    int r = node_pool_find(cli, &p);

    if (r)
        return r;
    r = cli_get(cli, &list, "/v1/node/pool/%s/%s%s", cli_esc(cli, json_text(p, "Name")),
                what, cli_query(cli, pages, NM_COUNT(pages)));
    json_decref(p);
    if (r < 0)
        return cli_fail("Error querying %s: %s", what, cli->err.what);
    if (!cli_print_formatted_type(cli, type, list, &r)) {
        r = 0;
        if (json_array_size(list))
            print(cli, list);
        else
            printf("No %s\n", what);
        cli_print_next_page(cli);
    }
    json_decref(list);
    return r;
}

int cli_node_pool_jobs(struct cli *cli)
{
    return node_pool_list_members(cli, "jobs", "JobListStub", cli_print_jobs);
}

static void print_nodes(struct cli *cli, json_t *list)
{
    struct cli_table table = { 0 };
    json_t *n;
    size_t i;

    cli_row(&table, "ID|DC|Name|Class|Drain|Eligibility|Status");
    json_array_foreach (list, i, n)
        cli_row(&table, "%s|%s|%s|%s|%s|%s|%s", cli_id(cli, json_text(n, "ID")),
                json_text(n, "Datacenter"), json_text(n, "Name"),
                json_text(n, "NodeClass"), json_bool(n, "Drain") ? "true" : "false",
                json_text(n, "SchedulingEligibility"), json_text(n, "Status"));
    cli_table_print(&table, "");
}

int cli_node_pool_nodes(struct cli *cli)
{
    return node_pool_list_members(cli, "nodes", "NodeListStub", print_nodes);
}

/* Converts the block node_pool "name" { ... } of a file. */
static json_t *node_pool_from_spec(struct cli *cli, const json_t *spec)
{
    static const char *const names[][2] = { { "description", "Description" },
                                            { "meta", "Meta" },
                                            { "node_identity_ttl", "NodeIdentityTTL" } };
    static const char *const scheduling[][2] = {
        { "scheduler_algorithm", "SchedulerAlgorithm" },
        { "memory_oversubscription_enabled", "MemoryOversubscriptionEnabled" }
    };
    json_t *labelled = json_member(spec, "node_pool"), *body = NULL, *pool, *value;
    const char *name = NULL, *key;

    json_object_foreach (labelled, key, value) {
        name = key;
        body = json_is_array(value) ? json_array_get(value, 0) : value;
    }
    if (json_object_size(labelled) > 1 ||
        json_array_size(json_member(labelled, nm_s(name))) > 1) {
        nm_fail(&cli->err, -EINVAL,
                "%s: the file has several node_pool blocks; write one file for each",
                cli->args[0]);
        return NULL;
    }
    if (!name) {
        nm_fail(&cli->err, -EINVAL,
                "%s: Missing node_pool block; A node_pool block with a label is "
                "required (nomad node pool init writes an example)",
                cli->args[0]);
        return NULL;
    }
    value = json_member(body, "meta");
    if (json_is_array(value))
        json_object_set(body, "meta", json_array_get(value, 0));
    if (cli_check_keys(cli, body, names, NM_COUNT(names), "scheduler_config",
                       CLI_UNEXPECTED, "node_pool") < 0 ||
        cli_check_keys(cli, cli_spec_member(body, "scheduler_config"), scheduling,
                       NM_COUNT(scheduling), "", CLI_UNEXPECTED, "scheduler_config") < 0)
        return NULL;
    pool = cli_json_rename_members(body, names, NM_COUNT(names));
    json_object_set_new(pool, "Name", json_string(name));
    value = cli_spec_member(body, "scheduler_config");
    if (value)
        json_object_set_new(pool, "SchedulerConfiguration",
                            cli_json_rename_members(
                                json_is_array(value) ? json_array_get(value, 0) : value,
                                scheduling, NM_COUNT(scheduling)));
    return pool;
}

int cli_node_pool_apply(struct cli *cli)
{
    const char *path = cli->args[0], *name;
    json_t *spec = cli_read_spec_file(cli, path, cli_flag(cli, "json")), *pool;
    bool read = spec || cli->err.code == -EINVAL;
    int r;

    pool = spec && !cli_flag(cli, "json") ? node_pool_from_spec(cli, spec)
                                          : json_incref(spec);
    if (!read)
        r = cli_fail("Failed to read file \"%s\": %s", path, cli->err.what);
    else if (!pool)
        r = cli_fail("Failed to parse input content: %s", cli->err.what);
    else if (cli_put(cli, pool, NULL, "/v1/node/pools") < 0)
        r = cli_fail("Error applying node pool: %s", cli->err.what);
    else
        r = 0;
    name = nm_arena_str(cli->arena, json_text(pool, "Name"));
    json_decref(spec);
    json_decref(pool);
    if (r == 0)
        printf("Successfully applied node pool \"%s\"!\n", name);
    return r;
}

int cli_node_pool_delete(struct cli *cli)
{
    if (cli_delete(cli, NULL, "/v1/node/pool/%s", cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error deleting node pool: %s", cli->err.what);
    printf("Successfully deleted node pool \"%s\"!\n", cli->args[0]);
    return 0;
}

int cli_node_pool_init(struct cli *cli)
{
    static const char hcl[] =
        "# A pool is a set of nodes. A job selects the pool in which it runs.\n"
        "node_pool \"example\" {\n"
        "  description = \"What these nodes are for\"\n"
        "\n  meta {\n"
        "    team = \"example\"\n"
        "  }\n"
        "}\n";
    static const char json[] =
        "{\n  \"Name\": \"example\",\n  \"Description\": \"What these nodes are for\",\n"
        "  \"Meta\": {\n    \"team\": \"example\"\n  }\n}\n";
    const char *out = cli_value(cli, "out");
    bool as_json = !strcmp(out, "json");

    if (!as_json && strcmp(out, "hcl"))
        return cli_fail("Invalid value for \"-out\"; valid values are [hcl, json]");
    return cli_write_example(cli,
                             cli->args_n ? cli->args[0]
                             : as_json   ? "pool.nomad.json"
                                         : "pool.nomad.hcl",
                             as_json ? json : hcl, "node pool specification");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands namespace list, apply, delete, inspect and status. */
#include "cli/cli_internal.h"

#include <sys/stat.h>

static void print_names(json_t *list, FILE *to)
{
    struct cli_table table = { .to = to };
    json_t *n;
    size_t i;

    if (!json_array_size(list)) {
        puts("No namespaces found");
        return;
    }
    cli_row(&table, "Name|Description");
    json_array_foreach (list, i, n)
        cli_row(&table, "%s|%s", json_text(n, "Name"), json_text(n, "Description"));
    cli_table_print(&table, "");
}

/* Sorts the newest first, which is the order of Nomad's client for -json and -t. */
static json_t *list_sort_newest_first(const json_t *list)
{
    json_t *out = json_array(), *n, *m;
    size_t i, k;

    json_array_foreach (list, i, n) {
        for (k = 0; (m = json_array_get(out, k)) &&
                    json_int(m, "CreateIndex") > json_int(n, "CreateIndex");
             k++)
            ;
        json_array_insert(out, k, n);
    }
    return out;
}

int cli_namespace_list(struct cli *cli)
{
    json_t *list = NULL, *sorted;
    int r;

    if (cli_get(cli, &list, "/v1/namespaces") < 0)
        return cli_fail("Error retrieving namespaces: %s", cli->err.what);
    cli_json_remove_internal(list);
    sorted = list_sort_newest_first(list);
    if (!cli_print_formatted(cli, sorted, &r)) {
        r = 0;
        print_names(list, stdout);
        if (!json_array_size(list))
            cli_hint_empty(cli);
    }
    json_decref(sorted);
    json_decref(list);
    return r;
}

/* Finds the namespace whose name or unique prefix is the first argument. Returns 0 or an
 * exit code. */
static int namespace_find(struct cli *cli, json_t **ret)
{
    const char *name = cli->args[0];
    json_t *list = NULL, *n, *found = NULL;
    size_t i;

    if (cli_get(cli, &list, "/v1/namespaces?prefix=%s", cli_esc(cli, name)) < 0)
        return cli_fail("Error retrieving namespaces: %s", cli->err.what);
    json_array_foreach (list, i, n)
        if (json_array_size(list) == 1 || !strcmp(json_text(n, "Name"), name))
            found = n;
    *ret = json_incref(found);
    i = json_array_size(list);
    if (!found && i > 1) {
        fprintf(stderr, "Prefix matched multiple namespaces\n\n");
        print_names(list, stderr);
    }
    json_decref(list);
    if (!*ret && !i)
        return cli_fail(
            "Error retrieving namespaces: Namespace \"%s\" matched no namespaces", name);
    if (*ret)
        json_object_del(*ret, "Hash");
    return *ret ? 0 : 1;
}

int cli_namespace_inspect(struct cli *cli)
{
    json_t *n = NULL;
    int r = namespace_find(cli, &n);

    if (r == 0 && !cli_print_formatted(cli, n, &r)) {
        r = 0;
        cli_print_json(n);
    }
    json_decref(n);
    return r;
}

static const char *list_or_wildcard(const char *list)
{
    return *list ? list : "*";
}

/* Prints the node pools, or clusters of Vault or Consul, that jobs of the namespace can
 * use. */
static void print_choice(struct cli *cli, const char *title, const json_t *choice)
{
    const json_t *allowed = json_member(choice, "Allowed");
    struct cli_table table = { 0 };

    if (!json_is_object(choice))
        return;
    cli_heading(title);
    cli_row(&table, "Default|%s", json_text(choice, "Default"));
    if (json_array_size(json_member(choice, "Denied")))
        cli_row(&table, "Denied|%s", cli_join(cli, json_member(choice, "Denied"), ","));
    else if (json_is_array(allowed) && !json_array_size(allowed) &&
             !json_is_array(json_member(choice, "Denied")))
        cli_row(&table, "Allowed|only the default"); /* see namespace_choice_allows() */
    else
        cli_row(&table, "Allowed|%s", list_or_wildcard(cli_join(cli, allowed, ",")));
    cli_kv_print(&table);
}

static void print_ingress(struct cli *cli, const json_t *ingress)
{
    _cleanup_(nm_buf_done) struct nm_buf ports = { 0 };
    const json_t *list = json_member(ingress, "TCPPorts");
    struct cli_table table = { 0 };

    if (!json_is_object(ingress))
        return;
    cli_heading("Ingress Configuration");
    cli_row(&table, "Hosts|%s", cli_join(cli, json_member(ingress, "Hosts"), ","));
    for (size_t i = 0; i < json_array_size(list); i++)
        nm_buf_printf(&ports, "%s%lld", i ? "," : "",
                      (long long)json_integer_value(json_array_get(list, i)));
    if (ports.n)
        cli_row(&table, "TCP Ports|%s", nm_buf_cstr(&ports));
    cli_row(&table, "Proxy Namespace|%s", json_text(ingress, "ProxyNamespace"));
    cli_kv_print(&table);
}

int cli_namespace_status(struct cli *cli)
{
    struct cli_table table = { 0 };
    const json_t *can;
    json_t *n = NULL;
    int r = namespace_find(cli, &n);

    if (r || cli_print_formatted(cli, n, &r)) {
        json_decref(n);
        return r;
    }
    can = json_member(n, "Capabilities");
    cli_row(&table, "Name|%s", json_text(n, "Name"));
    cli_row(&table, "Description|%s", json_text(n, "Description"));
    cli_row(&table, "Quota|%s", json_text(n, "Quota"));
    cli_row(&table, "Enabled Drivers|%s",
            list_or_wildcard(cli_join(cli, json_member(can, "EnabledTaskDrivers"), ",")));
    cli_row(&table, "Disabled Drivers|%s",
            cli_join(cli, json_member(can, "DisabledTaskDrivers"), ","));
    cli_row(
        &table, "Enabled Network Modes|%s",
        list_or_wildcard(cli_join(cli, json_member(can, "EnabledNetworkModes"), ",")));
    cli_row(&table, "Disabled Network Modes|%s",
            cli_join(cli, json_member(can, "DisabledNetworkModes"), ","));
    cli_kv_print(&table);
    if (json_object_size(json_member(n, "Meta"))) {
        puts("\nMetadata");
        cli_print_map(cli, json_member(n, "Meta"));
    }
    print_choice(cli, "Node Pool Configuration", json_member(n, "NodePoolConfiguration"));
    print_choice(cli, "Vault Configuration", json_member(n, "VaultConfiguration"));
    print_choice(cli, "Consul Configuration", json_member(n, "ConsulConfiguration"));
    print_ingress(cli, json_member(n, "IngressConfiguration"));
    if (*json_text(n, "Quota"))
        r = cli_print_quota(cli, json_text(n, "Quota"));
    json_decref(n);
    return r;
}

/* Converts the members of a block of the namespace to the names of the API. */
static void namespace_convert_block(struct cli *cli, json_t *ns, const char *block,
                                    const char *where, const char *const (*names)[2],
                                    size_t count)
{
    const json_t *members = json_member(ns, block);

    if (!members)
        return;
    if (json_array_size(members) > 1)
        cli_warn("Warning: only the first %s block has an effect. Merge the blocks",
                 where);
    if (json_is_array(members))
        members = json_array_get(members, 0);
    cli_check_keys(cli, members, names, count, "", CLI_HINT, where);
    json_object_set_new(ns, block, cli_json_rename_members(members, names, count));
}

/* The servers take two empty lists for no rule, because some clients always send both. In
 * HCL, the user has written `allowed = []`. */
static void namespace_remove_empty_denied(json_t *ns)
{
    static const char *const blocks[] = { "NodePoolConfiguration", "VaultConfiguration",
                                          "ConsulConfiguration" };

    for (size_t i = 0; i < NM_COUNT(blocks); i++) {
        json_t *block = json_object_get(ns, blocks[i]);

        if (json_is_array(json_object_get(block, "Allowed")) &&
            !json_array_size(json_object_get(block, "Denied")))
            json_object_del(block, "Denied");
    }
}

/* Reads a namespace from a file, which has the names of HCL or those of the API. */
static json_t *namespace_from_file(struct cli *cli, const char *path)
{
    static const char *const names[][2] = {
        { "name", "Name" },
        { "description", "Description" },
        { "quota", "Quota" },
        { "meta", "Meta" },
        { "required_extra_claims", "RequiredExtraClaims" },
        { "optional_extra_claims", "OptionalExtraClaims" },
        { "capabilities", "Capabilities" },
        { "node_pool_config", "NodePoolConfiguration" },
        { "vault", "VaultConfiguration" },
        { "consul", "ConsulConfiguration" },
        { "ingress", "IngressConfiguration" }
    };
    static const char *const capabilities[][2] = {
        { "enabled_task_drivers", "EnabledTaskDrivers" },
        { "disabled_task_drivers", "DisabledTaskDrivers" },
        { "enabled_network_modes", "EnabledNetworkModes" },
        { "disabled_network_modes", "DisabledNetworkModes" }
    };
    static const char *const lists[][2] = { { "default", "Default" },
                                            { "allowed", "Allowed" },
                                            { "denied", "Denied" } };
    static const char *const ingress[][2] = { { "hosts", "Hosts" },
                                              { "tcp_ports", "TCPPorts" },
                                              { "proxy_namespace", "ProxyNamespace" } };
    json_t *spec = cli_read_spec_file(cli, path, cli_flag(cli, "json")), *ns;

    if (!spec)
        return NULL;
    cli_check_keys(cli, spec, names, NM_COUNT(names), "CreateIndex ModifyIndex Hash",
                   CLI_HINT, "the namespace");
    ns = cli_json_rename_members(spec, names, NM_COUNT(names));
    namespace_convert_block(cli, ns, "Capabilities", "capabilities", capabilities,
                            NM_COUNT(capabilities));
    namespace_convert_block(cli, ns, "NodePoolConfiguration", "node_pool_config", lists,
                            NM_COUNT(lists));
    namespace_convert_block(cli, ns, "VaultConfiguration", "vault", lists,
                            NM_COUNT(lists));
    namespace_convert_block(cli, ns, "ConsulConfiguration", "consul", lists,
                            NM_COUNT(lists));
    namespace_convert_block(cli, ns, "IngressConfiguration", "ingress", ingress,
                            NM_COUNT(ingress));
    if (!cli_flag(cli, "json"))
        namespace_remove_empty_denied(ns);
    /* An empty block removes the stored one. */
    if (!json_member(ns, "IngressConfiguration"))
        json_object_set_new(ns, "IngressConfiguration", json_object());
    json_decref(spec);
    if (*json_text(ns, "Name"))
        return ns;
    json_decref(ns);
    nm_fail(&cli->err, -EINVAL, "namespace name required");
    return NULL;
}

/* Returns the existing namespace with this name, or a new one. */
static int namespace_get_or_new(struct cli *cli, const char *name, json_t **ret)
{
    int r = cli_get(cli, ret, "/v1/namespace/%s", cli_esc(cli, name));

    if (r < 0 && cli->status != 404)
        return cli_fail("Error looking up namespace: %s", cli->err.what);
    if (r < 0)
        *ret = json_pack("{s:s}", "Name", name);
    return 0;
}

int cli_namespace_apply(struct cli *cli)
{
    const char *name = cli->args[0];
    bool file;
    struct stat st;
    json_t *ns = NULL;
    int r;

    file = !strcmp(name, "-") || (stat(name, &st) == 0 && S_ISREG(st.st_mode));
    if (file && !(ns = namespace_from_file(cli, name)))
        return cli_fail("Error parsing namespace specification: %s", cli->err.what);
    if (!file && (r = namespace_get_or_new(cli, name, &ns)))
        return r;
    if (cli_given(cli, "description"))
        json_object_set_new(ns, "Description",
                            json_string(cli_value(cli, "description")));
    if (cli_given(cli, "quota"))
        json_object_set_new(ns, "Quota", json_string(cli_value(cli, "quota")));
    name = nm_arena_str(cli->arena, json_text(ns, "Name"));
    r = cli_put(cli, ns, NULL, "/v1/namespace");
    json_decref(ns);
    if (r < 0)
        return cli_fail("Error applying namespace: %s", cli->err.what);
    printf("Successfully applied namespace \"%s\"!\n", name);
    return 0;
}

int cli_namespace_delete(struct cli *cli)
{
    if (cli_delete(cli, NULL, "/v1/namespace/%s", cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error deleting namespace: %s", cli->err.what);
    printf("Successfully deleted namespace \"%s\"!\n", cli->args[0]);
    return 0;
}

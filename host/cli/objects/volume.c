/* SPDX-License-Identifier: Apache-2.0 */
/* Commands volume status, delete, deregister, detach, init and claim, and plugin status.
 * Host volumes and CSI volumes have separate lists and routes. */
#include <unistd.h>

#include "cli/cli_internal.h"

static bool host_is_selected(struct cli *cli)
{
    const char *type = cli_value(cli, "type");

    return !type || !strcmp(type, "host");
}

static bool csi_is_selected(struct cli *cli)
{
    const char *type = cli_value(cli, "type");

    return !type || !strcmp(type, "csi");
}

/* Prints a hint for each node of these host volumes that is not ready. The state of a
 * volume does not depend on its node. */
static void hint_unready_nodes(struct cli *cli, const json_t *volumes)
{
    json_auto_t *nodes = NULL;
    json_t *node, *volume;
    size_t i, k;

    if (!json_array_size(volumes) || !cli_hints_enabled() ||
        cli_get(cli, &nodes, "/v1/nodes?filter=%s", cli_esc(cli, "Status != \"ready\"")) <
            0)
        return;
    fflush(stdout);
    json_array_foreach (nodes, i, node)
        json_array_foreach (volumes, k, volume)
            if (nm_streq(json_text(volume, "NodeID"), json_text(node, "ID"))) {
                fprintf(stderr,
                        "\n==> Node \"%s\" (%s) is %s. New allocations cannot use its "
                        "volumes until the node is ready.\n",
                        json_text(node, "Name"), cli_id(cli, json_text(node, "ID")),
                        json_text(node, "Status"));
                break;
            }
}

/* Prints the hints for each plugin of these CSI volumes once. */
static void hint_volume_plugins(struct cli *cli, const json_t *volumes)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    json_t *volume;
    size_t i;

    json_array_foreach (volumes, i, volume)
        if (!nm_map_put(seen, json_text(volume, "PluginID"), cli))
            cli_hint_storage(cli, json_text(volume, "PluginID"));
}

/* Returns the ID of the only node with this prefix, or else the prefix. A node that was
 * removed can still have volumes and claims, so no match is not an error. */
static const char *node_id_complete(struct cli *cli, const char *prefix)
{
    json_auto_t *nodes = NULL;

    if (strlen(prefix) > 1 &&
        cli_get(cli, &nodes, "/v1/nodes?prefix=%s",
                cli_esc(cli, cli_id_prefix(cli->arena, prefix))) == 0 &&
        json_array_size(nodes) == 1 &&
        nm_has_prefix(json_text(json_array_get(nodes, 0), "ID"), prefix))
        return nm_arena_str(cli->arena, json_text(json_array_get(nodes, 0), "ID"));
    return prefix;
}

/* ---- status: lists ----------------------------------------------------------------- */
static void print_host(struct cli *cli, json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    cli_row(&table, "ID|Name|Namespace|Plugin ID|Node ID|Node Pool|State");
    json_array_foreach (list, i, value)
        cli_row(&table, "%s|%s|%s|%s|%s|%s|%s", cli_id(cli, json_text(value, "ID")),
                json_text(value, "Name"), json_text(value, "Namespace"),
                json_text(value, "PluginID"), cli_id(cli, json_text(value, "NodeID")),
                json_text(value, "NodePool"), json_text(value, "State"));
    cli_table_print(&table, "");
}

static void print_csi(struct cli *cli, json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    (void)cli;
    cli_row(&table, "ID|Name|Namespace|Plugin ID|Schedulable|Access Mode");
    json_array_foreach (list, i, value)
        cli_row(&table, "%s|%s|%s|%s|%s|%s", json_text(value, "ID"),
                json_text(value, "Name"), json_text(value, "Namespace"),
                json_text(value, "PluginID"),
                json_bool(value, "Schedulable") ? "true" : "false",
                json_text(value, "AccessMode"));
    cli_table_print(&table, "");
}

/* Returns the parameters for -node and -node-pool, each with a leading "&". CSI volumes
 * have no node pool. */
static const char *volumes_format_filter(struct cli *cli, bool host)
{
    const char *pool = host ? cli_value(cli, "node-pool") : NULL;
    const char *node = cli_value(cli, "node"), *query = "";

    if (!nm_empty(pool))
        query = nm_arena_printf(cli->arena, "&node_pool=%s", cli_esc(cli, pool));
    if (!nm_empty(node))
        query = nm_arena_printf(cli->arena, "%s&node_id=%s", query,
                                cli_esc(cli, node_id_complete(cli, node)));
    return query;
}

/* Prints the list of host volumes, or of CSI volumes, with a heading. Returns 0 or an
 * exit code. */
static int volumes_print_list(struct cli *cli, bool host)
{
    const char *query = volumes_format_filter(cli, host);
    bool plain = !cli_flag(cli, "json") && !cli_value(cli, "t");
    json_t *all = NULL;
    int r;

    if (plain)
        puts(host ? "Dynamic Host Volumes" : "Container Storage Interface");
    if (cli_get(cli, &all, "/v1/volumes?type=%s%s", host ? "host" : "csi", query) < 0)
        return cli_fail("Error querying %s volumes: %s", host ? "host" : "CSI",
                        cli->err.what);
    if (!cli_print_formatted(cli, all, &r)) {
        r = 0;
        if (!json_array_size(all))
            cli_warn(host ? "No dynamic host volumes" : "No CSI volumes");
        else
            (host ? print_host : print_csi)(cli, all);
        (host ? hint_unready_nodes : hint_volume_plugins)(cli, all);
        if (!host && cli_flag(cli, "verbose"))
            r = cli_print_external_volumes(cli);
    }
    json_decref(all);
    return r;
}

/* ---- status: one volume ------------------------------------------------------------ */
/* Returns the volumes with exactly this ID, or else those with this prefix or name. */
static json_t *volumes_filter_prefix(json_t *all, const char *prefix)
{
    json_t *hits = json_array(), *value;
    size_t i;

    json_array_foreach (all, i, value)
        if (nm_streq(json_text(value, "ID"), prefix))
            json_array_append(hits, value);
    if (json_array_size(hits))
        return hits;
    json_array_foreach (all, i, value)
        if (nm_has_prefix(json_text(value, "ID"), prefix) ||
            !strcmp(json_text(value, "Name"), prefix))
            json_array_append(hits, value);
    return hits;
}

#define NOWHERE (-1)
#define SHORT_ID_LEN 8

static const char *volume_format_missing(struct cli *cli, const char *doing)
{
    return nm_arena_printf(cli->arena, "%s: no volumes with prefix or ID \"%s\" found",
                           doing, cli->args[0]);
}

/* Finds the volume whose unique ID prefix is the first argument, and selects its
 * namespace; *ret is its list entry. Returns 0, NOWHERE if there is none, or an exit code
 * after an error message. The warning `held` is printed only if several volumes match. */
static int volume_search(struct cli *cli, bool host, const char *doing, const char *held,
                         json_t **ret)
{
    json_t *all = NULL, *hits;
    int r = 0;

    if (cli_get(cli, &all, "/v1/volumes?type=%s&prefix=%s%s", host ? "host" : "csi",
                cli_esc(cli, cli->args[0]), volumes_format_filter(cli, host)) < 0)
        return cli_fail("%s: %s", doing, cli->err.what);
    hits = volumes_filter_prefix(all, cli->args[0]);
    if (!json_array_size(hits)) {
        r = NOWHERE;
    } else if (json_array_size(hits) > 1) {
        if (held)
            cli_warn("%s", held);
        if (host)
            fprintf(stderr, "%s: prefix matched multiple volumes\n\n", doing);
        else
            fputs("Prefix matched multiple CSI volumes\n\n", stderr);
        fflush(stderr);
        (host ? print_host : print_csi)(cli, hits);
        r = 1;
    } else {
        *ret = json_incref(json_array_get(hits, 0));
        cli->ns = nm_arena_str(cli->arena, json_text(*ret, "Namespace"));
    }
    json_decref(hits);
    json_decref(all);
    return r;
}

/* Like volume_search(), but also prints an error if no volume matches. */
static int volume_find(struct cli *cli, bool host, const char *doing, json_t **ret)
{
    int r = volume_search(cli, host, doing, NULL, ret);

    return r == NOWHERE ? cli_fail("%s", volume_format_missing(cli, doing)) : r;
}

void cli_print_capabilities(const json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    if (!json_array_size(list))
        return;
    puts("\nCapabilities");
    cli_row(&table, "Access Mode|Attachment Mode");
    json_array_foreach (list, i, value)
        cli_row(&table, "%s|%s", json_text(value, "AccessMode"),
                json_text(value, "AttachmentMode"));
    cli_table_print(&table, "");
}

static void print_host_volume(struct cli *cli, const json_t *value)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", json_text(value, "ID"));
    cli_row(&table, "Name|%s", json_text(value, "Name"));
    cli_row(&table, "Namespace|%s", json_text(value, "Namespace"));
    cli_row(&table, "Plugin ID|%s", json_text(value, "PluginID"));
    cli_row(&table, "Node ID|%s", json_text(value, "NodeID"));
    cli_row(&table, "Node Pool|%s", json_text(value, "NodePool"));
    cli_row(&table, "Capacity|%s", cli_bytes(cli, json_double(value, "CapacityBytes")));
    cli_row(&table, "State|%s", json_text(value, "State"));
    cli_row(&table, "Host Path|%s", json_text(value, "HostPath"));
    cli_kv_print(&table);
    if (cli_flag(cli, "short"))
        return;
    cli_print_capabilities(json_member(value, "RequestedCapabilities"));
    puts("\nAllocations");
    cli_print_allocs(cli, json_member(value, "Allocations"), cli_flag(cli, "verbose"));
}

/* Removes empty members that Nomad's client omits. */
static void volume_remove_empty(json_t *value)
{
    static const char *const keys[] = { "Allocations", "Constraints", "Parameters" };

    for (size_t i = 0; i < NM_COUNT(keys); i++) {
        const json_t *m = json_member(value, keys[i]);

        if (!json_array_size(m) && !json_object_size(m))
            json_object_del(value, keys[i]);
    }
}

static int volume_print(struct cli *cli, bool host, const char *doing, const char *held)
{
    json_t *stub = NULL, *value = NULL;
    int r = volume_search(cli, host, doing, held, &stub);

    if (r)
        return r;
    r = cli_get(cli, &value, "/v1/volume/%s/%s", host ? "host" : "csi",
                cli_esc(cli, json_text(stub, "ID")));
    json_decref(stub);
    if (r < 0)
        return cli_fail("Error querying volume: %s", cli->err.what);
    if (host)
        volume_remove_empty(value);
    if (!cli_print_formatted(cli, value, &r)) {
        r = 0;
        (host ? print_host_volume : cli_print_csi_volume)(cli, value);
        if (host) {
            json_auto_t *list = json_pack("[O]", value);

            hint_unready_nodes(cli, list);
        }
    }
    json_decref(value);
    return r;
}

/* Searches the host volumes, then the CSI volumes. Reports an error only if neither list
 * contains the volume. */
static int volume_show_any_type(struct cli *cli)
{
    static const char host[] = "Error listing host volumes",
                      csi[] = "Error listing CSI volumes";
    const char *held = NULL;
    int r = NOWHERE;

    if (host_is_selected(cli)) {
        r = volume_print(cli, true, host, NULL);
        held = volume_format_missing(cli, host);
    }
    if (r == NOWHERE && csi_is_selected(cli))
        r = volume_print(cli, false, csi, held);
    if (r != NOWHERE)
        return r;
    if (held)
        cli_warn("%s", held);
    return csi_is_selected(cli) ? cli_fail("%s", volume_format_missing(cli, csi)) : 1;
}

int cli_volume_status(struct cli *cli)
{
    const char *type = cli_value(cli, "type");
    int r = 0, csi = 0;

    if (type && strcmp(type, "host") && strcmp(type, "csi"))
        return cli_fail("No such volume type \"%s\"", type);
    if (cli->args_n)
        return volume_show_any_type(cli);
    if (host_is_selected(cli))
        r = volumes_print_list(cli, true);
    if (!type)
        putchar('\n');
    if (csi_is_selected(cli))
        csi = volumes_print_list(cli, false);
    return r ? r : csi;
}

/* ---- changes ----------------------------------------------------------------------- */
/* After a volume was not found, prints the delete command with the volume's actual type
 * and namespace. The default of -type is "csi", as in Nomad, so `volume delete` does not
 * find host volumes by default. It does not find volumes of other namespaces either. */
static void hint_volume_place(struct cli *cli)
{
    const char *type = cli_given(cli, "type") ? cli_value(cli, "type") : "host",
               *ns = cli->ns, *own = ns && *ns ? ns : "default";
    json_t *all = NULL, *hits, *value, *hit = NULL;
    size_t i;

    /* After a search of this type in all namespaces, no other place is left. */
    if (!cli->status || cli->status == 403 || !cli_hints_enabled() ||
        (nm_streq(own, "*") && cli_given(cli, "type")))
        return;
    cli->ns = "*";
    if (cli_get(cli, &all, "/v1/volumes?type=%s&prefix=%s", cli_esc(cli, type),
                cli_esc(cli, cli->args[0])) < 0)
        all = NULL;
    cli->ns = ns;
    hits = volumes_filter_prefix(all, cli->args[0]);
    json_array_foreach (hits, i, value)
        if (!hit || !strcmp(json_text(value, "Namespace"), own))
            hit = value;
    if (hit && (!nm_streq(json_text(hit, "Namespace"), own) || !cli_given(cli, "type")))
        fprintf(stderr,
                "\n==> The namespace \"%s\" has the %s volume \"%s\". To delete that "
                "volume and its data: nomad volume delete -type %s %s\n",
                json_text(hit, "Namespace"), type,
                json_text(hit, nm_streq(type, "host") ? "Name" : "ID"), type,
                cli_format_object(cli, json_text(hit, "Namespace"), cli->args[0]));
    json_decref(hits);
    json_decref(all);
}

/* Asks for confirmation if the operation is forced or the argument was only a prefix. The
 * short ID of a host volume, as lists print it, needs none. Returns the same as
 * cli_confirm(). */
static int volume_confirm(struct cli *cli, bool host, const json_t *stub,
                          const char *what)
{
    const char *id = json_text(stub, "ID"), *given = cli->args[0];
    bool is_short_id = host && strlen(given) >= SHORT_ID_LEN;
    bool guess =
        !is_short_id && strcmp(id, given) && strcmp(json_text(stub, "Name"), given);

    if (!guess && !nm_has_prefix(what, "force"))
        return 1;
    return cli_confirm(cli, nm_arena_printf(cli->arena,
                                            "Are you sure you want to %s volume \"%s\"?",
                                            what, id));
}

int cli_volume_delete(struct cli *cli)
{
    bool host = !strcmp(cli_value(cli, "type"), "host");
    bool force = host && cli_flag(cli, "force");
    const char *id = cli->args[0];
    json_t *stub = NULL;
    int r;

    if (!host && !csi_is_selected(cli))
        return cli_fail("No such volume type \"%s\"", cli_value(cli, "type"));
    if (strlen(id) != NM_UUID_LEN || nm_streq(nm_s(cli->ns), "*")) {
        r = volume_find(cli, host,
                        host ? "Could not find existing host volume to delete"
                             : "Could not find existing CSI volume to delete",
                        &stub);
        if (r) {
            hint_volume_place(cli);
            return r;
        }
        id = nm_arena_str(cli->arena, json_text(stub, "ID"));
        r = volume_confirm(cli, host, stub, "delete");
        json_decref(stub);
        if (r <= 0)
            return r < 0;
    }
    r = host ? cli_delete(cli, NULL, "/v1/volume/host/%s%s", cli_esc(cli, id),
                          force ? "?force=true" : "")
             : cli_delete_with_secrets(cli, nm_arena_printf(cli->arena,
                                                            "/v1/volume/csi/%s/delete",
                                                            cli_esc(cli, id)));
    if (r < 0) {
        cli_fail("Error deleting volume: %s", cli->err.what);
        if (host && nm_find_text(cli->err.what, nm_code_text(NM_ENONODE)) &&
            cli_hints_enabled())
            fputs("\n==> If the node will never return, add -force. The data then stays "
                  "on the node.\n",
                  stderr);
        if (strstr(cli->err.what, "in use by allocations") && cli_hints_enabled())
            fprintf(stderr,
                    "\n==> Stop the jobs of these allocations first. To list them: nomad "
                    "volume status %s\n",
                    cli_format_object(cli, cli->ns, id));
        if (id == cli->args[0]) /* Otherwise volume_find() has found the volume. */
            hint_volume_place(cli);
        return 1;
    }
    printf("Successfully deleted volume \"%s\"!\n", id);
    fflush(stdout);
    if (host && force && cli_hints_enabled())
        fputs("\n==> With -force, the data can still exist on the node.\n", stderr);
    return 0;
}

int cli_volume_deregister(struct cli *cli)
{
    json_t *stub = NULL;
    int r = volume_find(cli, false, "Error listing volumes", &stub);

    if (r)
        return r;
    r = volume_confirm(cli, false, stub,
                       cli_flag(cli, "force") ? "force deregister" : "deregister");
    if (r <= 0) {
        json_decref(stub);
        return r < 0;
    }
    r = cli_delete(cli, NULL, "/v1/volume/csi/%s%s", cli_esc(cli, json_text(stub, "ID")),
                   cli_flag(cli, "force") ? "?force=true" : "");
    if (r == 0)
        printf("Successfully deregistered volume \"%s\"!\n", json_text(stub, "ID"));
    json_decref(stub);
    return r < 0 ? cli_fail("Error deregistering volume: %s", cli->err.what) : 0;
}

int cli_volume_detach(struct cli *cli)
{
    const char *node_id = node_id_complete(cli, cli->args[1]);

    if (cli_check_one_namespace(cli))
        return 1;

    if (cli_delete(cli, NULL, "/v1/volume/csi/%s/detach?node=%s",
                   cli_esc(cli, cli->args[0]), cli_esc(cli, node_id)) == 0)
        return 0;
    cli_fail("Error detaching volume: %s", cli->err.what);
    if (strstr(cli->err.what, "Unknown allocation") && cli_hints_enabled())
        fputs("\n==> No terminated allocation on this node has a claim to the volume. "
              "Stop its allocations first, and check the ID of the node: nomad "
              "node status -verbose\n",
              stderr);
    return 1;
}

/* ---- claims ------------------------------------------------------------------------ */
int cli_volume_claim_list(struct cli *cli)
{
    static const char *const names[][2] = { { "job", "job_id" },
                                            { "group", "task_group" },
                                            { "volume-name", "volume_name" } };
    struct cli_table table = { 0 };
    json_t *all = NULL, *value;
    size_t i;
    int r;

    if (cli_get(cli, &all, "/v1/volumes/claims%s",
                cli_query(cli, names, NM_COUNT(names))) < 0)
        return cli_fail("Error querying task group host volume claims: %s",
                        cli->err.what);
    if (!cli_print_formatted(cli, all, &r)) {
        r = 0;
        cli_row(&table, "ID|Namespace|Job ID|Volume ID|Volume Name");
        json_array_foreach (all, i, value)
            cli_row(&table, "%s|%s|%s|%s|%s", cli_id(cli, json_text(value, "ID")),
                    json_text(value, "Namespace"), json_text(value, "JobID"),
                    cli_id(cli, json_text(value, "VolumeID")),
                    json_text(value, "VolumeName"));
        if (json_array_size(all))
            cli_table_print(&table, "");
        else
            puts("No task group host volume claims found");
        nm_buf_done(&table.rows);
    }
    json_decref(all);
    return r;
}

/* Returns the ID of the only claim with this short ID, and selects its namespace. Returns
 * `given` if there is no such claim. */
static const char *claim_id_complete(struct cli *cli, const char *given)
{
    json_auto_t *all = NULL;
    json_t *claim, *found = NULL;
    size_t i, count = 0;

    if (strlen(given) < SHORT_ID_LEN || cli_get(cli, &all, "/v1/volumes/claims") < 0)
        return given;
    json_array_foreach (all, i, claim)
        if (nm_has_prefix(json_text(claim, "ID"), given)) {
            found = claim;
            count++;
        }
    if (count != 1)
        return given;
    cli->ns = nm_arena_str(cli->arena, json_text(found, "Namespace"));
    return nm_arena_str(cli->arena, json_text(found, "ID"));
}

int cli_volume_claim_delete(struct cli *cli)
{
    const char *id = claim_id_complete(cli, cli->args[0]);
    int r = cli_confirm(
        cli,
        nm_arena_printf(cli->arena, "Are you sure you want to delete the claim %s?", id));

    if (r <= 0)
        return r < 0;
    if (cli_delete(cli, NULL, "/v1/volumes/claim/%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error deleting claim: %s", cli->err.what);
    printf("Task group host volume claim %s successfully deleted\n", id);
    return 0;
}

/* ---- storage plugins --------------------------------------------------------------- */
static void print_plugins(json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    cli_row(&table, "ID|Provider|Controllers Healthy/Expected|Nodes Healthy/Expected");
    json_array_foreach (list, i, value)
        cli_row(&table, "%s|%s|%lld/%lld|%lld/%lld", json_text(value, "ID"),
                json_text(value, "Provider"),
                (long long)json_int(value, "ControllersHealthy"),
                (long long)json_int(value, "ControllersExpected"),
                (long long)json_int(value, "NodesHealthy"),
                (long long)json_int(value, "NodesExpected"));
    cli_table_print(&table, "");
}

/* Prints the plugin with this ID or prefix. */
static int show_plugin(struct cli *cli)
{
    json_t *all = NULL, *value;
    const char *id = NULL;
    size_t i, n;
    int r;

    if (cli_get(cli, &all, "/v1/plugins?type=csi&prefix=%s", cli_esc(cli, cli->args[0])) <
        0)
        return cli_fail("Error querying CSI plugins: %s", cli->err.what);
    n = json_array_size(all);
    json_array_foreach (all, i, value)
        if (n == 1 || !strcmp(json_text(value, "ID"), cli->args[0]))
            id = nm_arena_str(cli->arena, json_text(value, "ID"));
    if (!n) {
        r = cli_fail("Error listing plugins: no plugins with prefix or ID \"%s\" found",
                     cli->args[0]);
    } else if (!id) {
        fputs("Prefix matched multiple plugins\n\n", stderr);
        fflush(stderr);
        print_plugins(all);
        r = 1;
    } else {
        r = cli_print_csi_plugin(cli, id);
    }
    json_decref(all);
    return r;
}

static void agent_plugins_print(json_t *plugins, bool with_unused)
{
    struct cli_table table = { 0 };
    json_t *plugin;
    size_t i;

    cli_row(&table, "Kind|Name|Version|State|Health|Description");
    json_array_foreach (plugins, i, plugin) {
        const char *name = json_text(plugin, "Name"), *state = json_text(plugin, "State");

        if (with_unused || !nm_streq(state, "unused"))
            cli_row(&table, "%s|%s|%s|%s|%s|%s", json_text(plugin, "Kind"),
                    *name ? name : json_text(plugin, "Path"),
                    json_text(plugin, "Version"), state, json_text(plugin, "Health"),
                    json_text(plugin, "Description"));
    }
    cli_table_print(&table, "");
}

static int agent_plugins_show(struct cli *cli)
{
    json_t *plugins = NULL;
    int result = 0;

    if (cli->args_n)
        return cli_fail("This command takes no arguments with -type=agent");
    if (cli_get(cli, &plugins, "/v1/agent/plugins") < 0)
        return cli_fail("Error querying the plugins of the agent: %s", cli->err.what);
    if (!cli_print_formatted(cli, plugins, &result))
        agent_plugins_print(plugins, true);
    json_decref(plugins);
    return result;
}

/* Adds the agent's plugins for a person. Scripts get the same output as from Nomad. */
static void agent_plugins_append(struct cli *cli)
{
    json_t *plugins = NULL;

    if (!isatty(STDOUT_FILENO) || cli_get(cli, &plugins, "/v1/agent/plugins") < 0)
        return;
    puts("\nPlugins of the Agent");
    agent_plugins_print(plugins, cli_flag(cli, "verbose"));
    json_decref(plugins);
}

int cli_plugin_status(struct cli *cli)
{
    const char *type = cli_value(cli, "type");
    json_t *all = NULL, *p;
    size_t i;
    int r;

    if (nm_streq(type, "agent"))
        return agent_plugins_show(cli);
    if (type && strcmp(type, "csi"))
        return cli_fail("Unsupported plugin type: %s", type);
    if (cli->args_n)
        return show_plugin(cli);
    if (!cli_flag(cli, "json") && !cli_value(cli, "t"))
        puts("Container Storage Interface");
    if (cli_get(cli, &all, "/v1/plugins?type=csi") < 0)
        return cli_fail("Error querying CSI plugins: %s", cli->err.what);
    if (!cli_print_formatted(cli, all, &r)) {
        r = 0;
        if (json_array_size(all))
            print_plugins(all);
        else
            cli_warn("No CSI plugins");
        json_array_foreach (all, i, p)
            cli_hint_storage(cli, json_text(p, "ID"));
        if (!type)
            agent_plugins_append(cli);
    }
    json_decref(all);
    return r;
}

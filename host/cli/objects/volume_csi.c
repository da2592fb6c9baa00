/* SPDX-License-Identifier: Apache-2.0 */
/* Prints CSI plugins and their volumes for volume status and plugin status, and writes
 * the example of volume init. */
#include "cli/cli_internal.h"

#include <unistd.h>

/* ---- texts ------------------------------------------------------------------------- */

/* Formats {"rack": "r1", "zone": "a"} as "rack=r1, zone=a". */
static const char *topology_format(struct cli *cli, const json_t *topology,
                                   const char *between)
{
    struct nm_buf buffer = { 0 };
    const char *key, *text;
    json_t *value;

    json_object_foreach (json_member(topology, "Segments"), key, value)
        nm_buf_printf(&buffer, "%s%s=%s", buffer.n ? between : "", key,
                      nm_s(json_string_value(value)));
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static const char *json_strings_join(struct cli *cli, const json_t *strings,
                                     const char *between)
{
    struct nm_buf buffer = { 0 };
    const char *text;
    json_t *value;
    size_t i;

    json_array_foreach (strings, i, value)
        nm_buf_printf(&buffer, "%s%s", i ? between : "", nm_s(json_string_value(value)));
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static const char *mount_text(struct cli *cli, const json_t *m)
{
    const char *type = json_text(m, "FSType");
    const json_t *flags = json_member(m, "MountFlags");
    const char *text = *type ? nm_arena_printf(cli->arena, "fs_type: %s", type) : "";

    return json_array_size(flags) ? nm_arena_printf(cli->arena, "%s flags: %s", text,
                                                    json_strings_join(cli, flags, ", "))
                                  : text;
}

/* ---- one volume -------------------------------------------------------------------- */

static void print_topologies(struct cli *cli, const json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    if (!json_array_size(list))
        return;
    puts("\nTopologies");
    cli_row(&table, "Topology|Segments");
    json_array_foreach (list, i, value)
        cli_row(&table, "%02zu|%s", i, topology_format(cli, value, ", "));
    cli_table_print(&table, "");
}

void cli_print_csi_volume(struct cli *cli, const json_t *value)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", json_text(value, "ID"));
    cli_row(&table, "Name|%s", json_text(value, "Name"));
    cli_row(&table, "Namespace|%s", json_text(value, "Namespace"));
    cli_row(&table, "External ID|%s", json_text(value, "ExternalID"));
    cli_row(&table, "Plugin ID|%s", json_text(value, "PluginID"));
    cli_row(&table, "Provider|%s", json_text(value, "Provider"));
    cli_row(&table, "Version|%s", json_text(value, "ProviderVersion"));
    cli_row(&table, "Capacity|%s", cli_bytes(cli, json_double(value, "Capacity")));
    cli_row(&table, "Schedulable|%s", json_bool(value, "Schedulable") ? "true" : "false");
    cli_row(&table, "Controllers Healthy|%lld",
            (long long)json_int(value, "ControllersHealthy"));
    cli_row(&table, "Controllers Expected|%lld",
            (long long)json_int(value, "ControllersExpected"));
    cli_row(&table, "Nodes Healthy|%lld", (long long)json_int(value, "NodesHealthy"));
    cli_row(&table, "Nodes Expected|%lld", (long long)json_int(value, "NodesExpected"));
    cli_row(&table, "Access Mode|%s", json_text(value, "AccessMode"));
    cli_row(&table, "Attachment Mode|%s", json_text(value, "AttachmentMode"));
    cli_row(&table, "Mount Options|%s",
            mount_text(cli, json_member(value, "MountOptions")));
    cli_kv_print(&table);
    if (cli_flag(cli, "short"))
        return;
    print_topologies(cli, json_member(value, "Topologies"));
    cli_print_capabilities(json_member(value, "RequestedCapabilities"));
    puts("\nAllocations");
    cli_print_allocs(cli, json_member(value, "Allocations"), cli_flag(cli, "verbose"));
    cli_hint_storage(cli, json_text(value, "PluginID"));
}

/* ---- volumes of the storage -------------------------------------------------------- */

static void print_external(struct cli *cli, const json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    cli_row(&table, "External ID|Condition|Nodes");
    json_array_foreach (list, i, value)
        cli_row(
            &table, "%s|%s|%s", json_text(value, "ExternalID"),
            json_bool(value, "IsAbnormal")
                ? nm_arena_printf(cli->arena, "Abnormal (%s)", json_text(value, "Status"))
                : "OK",
            json_strings_join(cli, json_member(value, "PublishedExternalNodeIDs"), ","));
    cli_table_print(&table, "");
}

static int plugin_list_volumes(struct cli *cli, const char *plugin)
{
    const char *token = "";
    json_t *page = NULL;

    do {
        if (cli_get(cli, &page,
                    "/v1/volumes/external?plugin_id=%s&per_page=30&next_token=%s",
                    cli_esc(cli, plugin), cli_esc(cli, token)) < 0)
            return cli_fail("Error querying CSI external volumes for plugin \"%s\": %s",
                            plugin, cli->err.what);
        token = json_array_size(json_member(page, "Volumes"))
                    ? nm_arena_str(cli->arena, json_text(page, "NextToken"))
                    : "";
        if (json_array_size(json_member(page, "Volumes")))
            print_external(cli, json_member(page, "Volumes"));
        if (*token)
            puts("...");
        json_decref(page);
    } while (*token);
    return 0;
}

int cli_print_external_volumes(struct cli *cli)
{
    json_t *all = NULL, *p;
    size_t i;
    int r = 0;

    if (cli_get(cli, &all, "/v1/plugins?type=csi") < 0)
        return cli_fail("Error querying CSI plugins: %s", cli->err.what);
    if (json_array_size(all))
        putchar('\n');
    json_array_foreach (all, i, p)
        if (json_bool(p, "ControllerRequired") && json_int(p, "ControllersHealthy") &&
            plugin_list_volumes(cli, json_text(p, "ID")))
            r = 1;
    json_decref(all);
    return r;
}

/* ---- one plugin -------------------------------------------------------------------- */

struct volume_csi_ability {
    const char *member, *name; /* sorted by name */
};

/* Prints the capabilities of the plugin's first instance, because all instances have the
 * same version. */
static void print_abilities(const char *title, const json_t *infos, const char *part,
                            const struct volume_csi_ability *v, size_t n)
{
    json_t *first = json_object_iter_value(json_object_iter((json_t *)(uintptr_t)infos));
    bool any = false;

    for (size_t i = 0; i < n; i++) {
        if (!json_bool(json_member(first, part), v[i].member))
            continue;
        if (!any)
            printf("\n%s\n", title);
        any = true;
        printf("  %s\n", v[i].name);
    }
}

static void print_all_abilities(const json_t *p)
{
    static const struct volume_csi_ability controller[] = {
        { "SupportsReadOnlyAttach", "ATTACH_READONLY" },
        { "SupportsClone", "CLONE_VOLUME" },
        { "SupportsAttachDetach", "CONTROLLER_ATTACH_DETACH" },
        { "SupportsCreateDeleteSnapshot", "CREATE_DELETE_SNAPSHOT" },
        { "SupportsCreateDelete", "CREATE_DELETE_VOLUME" },
        { "SupportsExpand", "EXPAND_VOLUME" },
        { "SupportsGetCapacity", "GET_CAPACITY" },
        { "SupportsGet", "GET_VOLUME" },
        { "SupportsListSnapshots", "LIST_SNAPSHOTS" },
        { "SupportsListVolumes", "LIST_VOLUMES" },
        { "SupportsListVolumesAttachedNodes", "LIST_VOLUMES_PUBLISHED_NODES" },
        { "SupportsCondition", "VOLUME_CONDITION" },
    };
    static const struct volume_csi_ability node[] = {
        { "SupportsExpand", "EXPAND_VOLUME" },
        { "SupportsStats", "GET_VOLUME_STATS" },
        { "RequiresNodeStageVolume", "STAGE_UNSTAGE_VOLUME" },
        { "SupportsCondition", "VOLUME_CONDITION" },
    };

    print_abilities("Controller Capabilities", json_member(p, "Controllers"),
                    "ControllerInfo", controller, NM_COUNT(controller));
    print_abilities("Node Capabilities", json_member(p, "Nodes"), "NodeInfo", node,
                    NM_COUNT(node));
}

static void print_places(struct cli *cli, const json_t *nodes)
{
    struct cli_table table = { 0 };
    const char *id;
    bool any = false;
    json_t *value;

    cli_row(&table, "Node ID|Accessible Topology");
    json_object_foreach ((json_t *)(uintptr_t)nodes, id, value) {
        const json_t *place =
            json_member(json_member(value, "NodeInfo"), "AccessibleTopology");

        if (!json_is_object(place))
            continue;
        any = true;
        cli_row(&table, "%.8s|%s", id, topology_format(cli, place, ","));
    }
    if (any) {
        puts("\nAccessible Topologies");
        cli_table_print(&table, "");
    }
    nm_buf_done(&table.rows);
}

int cli_print_csi_plugin(struct cli *cli, const char *id)
{
    struct cli_table table = { 0 };
    json_t *p = NULL;
    int r;

    if (cli_get(cli, &p, "/v1/plugin/csi/%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error querying plugin: %s", cli->err.what);
    if (cli_print_formatted(cli, p, &r)) {
        json_decref(p);
        return r;
    }
    cli_row(&table, "ID|%s", json_text(p, "ID"));
    cli_row(&table, "Provider|%s", json_text(p, "Provider"));
    cli_row(&table, "Version|%s", json_text(p, "Version"));
    cli_row(&table, "Controllers Healthy|%lld",
            (long long)json_int(p, "ControllersHealthy"));
    cli_row(&table, "Controllers Expected|%lld",
            (long long)json_int(p, "ControllersExpected"));
    cli_row(&table, "Nodes Healthy|%lld", (long long)json_int(p, "NodesHealthy"));
    cli_row(&table, "Nodes Expected|%lld", (long long)json_int(p, "NodesExpected"));
    cli_kv_print(&table);
    if (!cli_flag(cli, "short")) {
        if (cli_flag(cli, "verbose")) {
            print_all_abilities(p);
            print_places(cli, json_member(p, "Nodes"));
        }
        puts("\nAllocations");
        cli_print_allocs(cli, json_member(p, "Allocations"), cli_flag(cli, "verbose"));
    }
    cli_hint_storage(cli, id);
    json_decref(p);
    return 0;
}

/* ---- examples ---------------------------------------------------------------------- */

static const char host_hcl[] =
    "# A folder on a node for allocations. To create it: nomad volume create volume.hcl\n"
    "name      = \"example\"\n"
    "type      = \"host\"\n"
    "plugin_id = \"mkdir\"\n"
    "\ncapability {\n"
    "  access_mode     = \"single-node-writer\"\n"
    "  attachment_mode = \"file-system\"\n"
    "}\n";
static const char host_json[] =
    "{\n  \"name\": \"example\",\n  \"type\": \"host\",\n  \"plugin_id\": \"mkdir\",\n"
    "  \"capability\": [\n    {\n      \"access_mode\": \"single-node-writer\",\n"
    "      \"attachment_mode\": \"file-system\"\n    }\n  ]\n}\n";
static const char csi_hcl[] =
    "id        = \"example\"\n"
    "name      = \"example\"\n"
    "type      = \"csi\"\n"
    "plugin_id = \"plugin-id\"\n"
    "\n# For an existing volume (nomad volume register): its ID in the storage system.\n"
    "# external_id = \"vol-0123\"\n"
    "\n# For a new volume (nomad volume create): its size, and optionally its source.\n"
    "capacity_min = \"10GiB\"\n"
    "capacity_max = \"20GiB\"\n"
    "# snapshot_id = \"snap-0123\"\n"
    "# clone_id    = \"vol-0123\"\n"
    "\n# Allowed access modes; at least one is required.\n"
    "capability {\n"
    "  access_mode     = \"single-node-writer\"\n"
    "  attachment_mode = \"file-system\"\n"
    "}\n"
    "\nmount_options {\n"
    "  fs_type     = \"ext4\"\n"
    "  mount_flags = [\"noatime\"]\n"
    "}\n"
    "\n# Where the volume must be accessible; the plugin defines the segments.\n"
    "# topology_request {\n"
    "#   required {\n"
    "#     topology { segments { zone = \"a\" } }\n"
    "#   }\n"
    "# }\n"
    "\n# Settings that the plugin requires.\n"
    "# parameters { skuname = \"Premium_LRS\" }\n"
    "# secrets    { password = \"...\" }\n"
    "# context    { endpoint = \"http://192.0.2.1:9425\" }\n";
static const char csi_json[] =
    "{\n  \"id\": \"example\",\n  \"name\": \"example\",\n  \"type\": \"csi\",\n"
    "  \"plugin_id\": \"plugin-id\",\n  \"capacity_min\": \"10GiB\",\n  "
    "\"capacity_max\": \"20GiB\",\n"
    "  \"capability\": [\n    {\n      \"access_mode\": \"single-node-writer\",\n"
    "      \"attachment_mode\": \"file-system\"\n    }\n  ],\n"
    "  \"mount_options\": {\n    \"fs_type\": \"ext4\",\n    \"mount_flags\": "
    "[\"noatime\"]\n  }\n}\n";

int cli_volume_init(struct cli *cli)
{
    bool host = !strcmp(cli_value(cli, "type"), "host"), json = cli_flag(cli, "json");
    const char *path = cli->args_n ? cli->args[0] : json ? "volume.json" : "volume.hcl";

    if (!host && !nm_streq(cli_value(cli, "type"), "csi"))
        return cli_fail("No such volume type \"%s\"", cli_value(cli, "type"));
    if (access(path, F_OK) == 0)
        return cli_fail("Volume specification \"%s\" already exists", path);
    return cli_write_example(
        cli, path, host ? (json ? host_json : host_hcl) : (json ? csi_json : csi_hcl),
        "volume specification");
}

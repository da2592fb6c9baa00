/* SPDX-License-Identifier: Apache-2.0 */
/* Command node status for one node: attributes, resources and allocations. */
#include "cli/cli_internal.h"

#include <math.h>

#define MIB 1048576.0

static const char *map_join_keys(struct cli *c, const json_t *map)
{
    struct nm_buf b = { 0 };
    const char **names, *s;
    size_t n;

    cli_sorted_keys(map, &names, &n, c->arena);
    for (size_t i = 0; i < n; i++)
        nm_buf_printf(&b, "%s%s", b.n ? "," : "", names[i]);
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

static const char *node_format_drivers(struct cli *c, const json_t *drivers)
{
    struct nm_buf b = { 0 };
    const char **names, *s;
    size_t n;

    cli_sorted_keys(drivers, &names, &n, c->arena);
    for (size_t i = 0; i < n; i++) {
        const json_t *d = json_member(drivers, names[i]);
        if (json_bool(d, "Detected"))
            nm_buf_printf(&b, "%s%s%s", b.n ? "," : "", names[i],
                          json_bool(d, "Healthy") ? "" : " (unhealthy)");
    }
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

/* Returns the CSI volumes that the node's allocations use. */
static const char *csi_volumes(struct cli *c, const json_t *allocs)
{
    json_t *names = json_object(), *a, *g, *v;
    const char *key, *s;
    size_t i, k;

    json_array_foreach(allocs, i, a) json_array_foreach(
        json_member(json_member(a, "Job"), "TaskGroups"), k,
        g) if (!strcmp(json_text(g, "Name"), json_text(a, "TaskGroup")))
        json_object_foreach(json_member(g, "Volumes"), key,
                            v) if (!strcmp(json_text(v, "Type"), "csi"))
            json_object_set_new(names, json_text(v, "Name"), json_true());
    s = map_join_keys(c, names);
    json_decref(names);
    return s;
}

static void node_print_summary(struct cli *c, const json_t *n, const json_t *stats,
                               const json_t *allocs)
{
    bool brief = cli_flag(c, "short");
    struct cli_table t = { 0 };
    char up[40];

    cli_row(&t, "ID|%s", json_text(n, "ID"));
    cli_row(&t, "Name|%s", json_text(n, "Name"));
    cli_row(&t, "Node Pool|%s", json_text(n, "NodePool"));
    cli_row(&t, "Class|%s", json_text(n, "NodeClass"));
    cli_row(&t, "DC|%s", json_text(n, "Datacenter"));
    cli_row(&t, "Drain|%s",
            json_bool(n, "Drain") || json_member(n, "DrainStrategy") ? "true" : "false");
    cli_row(&t, "Eligibility|%s", json_text(n, "SchedulingEligibility"));
    cli_row(&t, "Status|%s", json_text(n, "Status"));
    cli_row(&t, "CSI Controllers|%s",
            map_join_keys(c, json_member(n, "CSIControllerPlugins")));
    cli_row(&t, "CSI Drivers|%s", map_join_keys(c, json_member(n, "CSINodePlugins")));
    if (stats) {
        nm_duration_text(json_int(stats, "Uptime") * NM_SECOND, up);
        cli_row(&t, "Uptime|%s", up);
    }
    /* -verbose prints a table for each of these rows */
    if (brief || !cli_flag(c, "verbose")) {
        cli_row(&t, "Host Volumes|%s", map_join_keys(c, json_member(n, "HostVolumes")));
        cli_row(&t, "Host Networks|%s", map_join_keys(c, json_member(n, "HostNetworks")));
        cli_row(&t, "CSI Volumes|%s", csi_volumes(c, allocs));
        cli_row(&t, "%s|%s", brief ? "Drivers" : "Driver Status",
                node_format_drivers(c, json_member(n, "Drivers")));
    }
    cli_kv_print(&t);
}

/* ---- tables of -verbose ------------------------------------------------------------ */
static const char *time_format(struct cli *c, const char *rfc3339)
{
    struct nm_time at;

    return nm_time_parse(rfc3339, &at) < 0 ? "" : cli_timestamp(c, nm_time_to_ns(at));
}

/* Prints a table with a row for each member of a map: its name, and the columns that
 * row() returns. */
static void map_print_table(struct cli *c, const char *title, const char *columns,
                            const json_t *map,
                            const char *(*row)(struct cli *c, const json_t *v))
{
    struct cli_table t = { 0 };
    const char **names;
    size_t n;

    cli_sorted_keys(map, &names, &n, c->arena);
    if (!n)
        return;
    cli_heading(title);
    cli_row(&t, "%s", columns);
    for (size_t i = 0; i < n; i++)
        cli_row(&t, "%s|%s", names[i], row(c, json_member(map, names[i])));
    cli_table_print(&t, "");
}

static const char *bool_format(const json_t *v, const char *key)
{
    return json_bool(v, key) ? "true" : "false";
}

static const char *volume_format(struct cli *c, const json_t *v)
{
    return nm_arena_printf(c->arena, "%s|%s", bool_format(v, "ReadOnly"),
                           json_text(v, "Path"));
}

/* Prints the volumes of all namespaces that the node uses and the caller can list. */
static void node_print_csi_volumes(struct cli *c, const json_t *node)
{
    const char *namespace = c->ns;
    struct cli_table table = { 0 };
    json_t *volumes = NULL;
    int code;

    c->ns = "*";
    code = cli_get(c, &volumes, "/v1/volumes?type=csi&node_id=%s", json_text(node, "ID"));
    c->ns = namespace;
    if (code >= 0 && json_array_size(volumes)) {
        cli_heading("CSI Volumes");
        cli_row(&table, "ID|Name|Namespace|Plugin ID|Schedulable|Provider|Access Mode");
        for (size_t i = 0; i < json_array_size(volumes); i++) {
            const json_t *volume = json_array_get(volumes, i);

            cli_row(&table, "%s|%s|%s|%s|%s|%s|%s", json_text(volume, "ID"),
                    json_text(volume, "Name"), json_text(volume, "Namespace"),
                    json_text(volume, "PluginID"), bool_format(volume, "Schedulable"),
                    json_text(volume, "Provider"), json_text(volume, "AccessMode"));
        }
        cli_table_print(&table, "");
    }
    json_decref(volumes);
}

static const char *network_format(struct cli *c, const json_t *v)
{
    return nm_arena_printf(c->arena, "%s|%s|%s", json_text(v, "CIDR"),
                           json_text(v, "Interface"), json_text(v, "ReservedPorts"));
}

static const char *driver_format(struct cli *c, const json_t *v)
{
    return nm_arena_printf(c->arena, "%s|%s|%s|%s", bool_format(v, "Detected"),
                           bool_format(v, "Healthy"), json_text(v, "HealthDescription"),
                           time_format(c, json_text(v, "UpdateTime")));
}

static const char *map_join_members(struct cli *c, const json_t *details)
{
    struct nm_buf b = { 0 };
    const char **names, *s;
    size_t n;

    cli_sorted_keys(details, &names, &n, c->arena);
    for (size_t i = 0; i < n; i++)
        nm_buf_printf(&b, "%s%s: %s", b.n ? ", " : "", names[i],
                      json_text(details, names[i]));
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

static void node_print_events(struct cli *c, const json_t *n)
{
    bool verbose = cli_flag(c, "verbose");
    struct cli_table t = { 0 };
    const json_t *list = json_member(n, "Events");
    size_t k = json_array_size(list);

    cli_heading("Node Events");
    cli_row(&t, "Time|Subsystem|Message%s", verbose ? "|Details" : "");
    while (k-- > 0) {
        const json_t *e = json_array_get(list, k);
        cli_row(&t, "%s|%s|%s%s%s", time_format(c, json_text(e, "Timestamp")),
                json_text(e, "Subsystem"), json_text(e, "Message"), verbose ? "|" : "",
                verbose ? map_join_members(c, json_member(e, "Details")) : "");
    }
    cli_table_print(&t, "");
}

/* ---- resources --------------------------------------------------------------------- */
static bool alloc_is_running(const json_t *a)
{
    return !strcmp(json_text(a, "ClientStatus"), "running");
}

static void node_print_allocated(struct cli *c, const json_t *n, const json_t *allocs)
{
    const json_t *res = json_member(n, "NodeResources"),
                 *rsv = json_member(n, "ReservedResources");
    double mem = 0, disk = 0;
    struct cli_table t = { 0 };
    int64_t cpu = 0, count = 0;
    json_t *a, *task;
    const char *name;
    size_t i;

    json_array_foreach(allocs, i, a)
    {
        const json_t *r = json_member(a, "AllocatedResources");
        if (!alloc_is_running(a))
            continue;
        json_object_foreach(json_member(r, "Tasks"), name, task)
        {
            cpu += json_int(json_member(task, "Cpu"), "CpuShares");
            mem += json_double(json_member(task, "Memory"), "MemoryMB");
        }
        disk += json_double(json_member(r, "Shared"), "DiskMB");
        count++;
    }
    cli_heading("Allocated Resources");
    cli_row(&t, "CPU|Memory|Disk|Alloc Count");
    cli_row(&t, "%lld/%lld MHz|%s/%s|%s/%s|%lld", (long long)cpu,
            (long long)(json_int(json_member(res, "Cpu"), "CpuShares") -
                        json_int(json_member(rsv, "Cpu"), "CpuShares")),
            cli_bytes(c, mem * MIB),
            cli_bytes(c, (json_double(json_member(res, "Memory"), "MemoryMB") -
                          json_double(json_member(rsv, "Memory"), "MemoryMB")) *
                             MIB),
            cli_bytes(c, disk * MIB),
            cli_bytes(c, (json_double(json_member(res, "Disk"), "DiskMB") -
                          json_double(json_member(rsv, "Disk"), "DiskMB")) *
                             MIB),
            (long long)count);
    cli_table_print(&t, "");
}

/* Prints the measured usage of the allocations, which are requested one by one. */
static void node_print_alloc_usage(struct cli *c, const json_t *n, const json_t *allocs)
{
    const json_t *res = json_member(n, "NodeResources");
    struct cli_table t = { 0 };
    double cpu = 0, mem = 0;
    json_t *a;
    size_t i;

    json_array_foreach(allocs, i, a)
    {
        const json_t *usage, *m;
        json_t *stats = NULL;
        if (alloc_is_running(a) && cli_get(c, &stats, "/v1/client/allocation/%s/stats",
                                           json_text(a, "ID")) == 0) {
            usage = json_member(stats, "ResourceUsage");
            m = json_member(usage, "MemoryStats");
            cpu += json_double(json_member(usage, "CpuStats"), "TotalTicks");
            mem += json_double(m, json_double(m, "RSS") > 0 ? "RSS" : "Usage");
        }
        json_decref(stats);
    }
    cli_heading("Allocation Resource Utilization");
    cli_row(&t, "CPU|Memory");
    cli_row(&t, "%.0f/%lld MHz|%s/%s", floor(cpu),
            (long long)json_int(json_member(res, "Cpu"), "CpuShares"), cli_bytes(c, mem),
            cli_bytes(c, json_double(json_member(res, "Memory"), "MemoryMB") * MIB));
    cli_table_print(&t, "");
}

static void node_print_host_usage(struct cli *c, const json_t *n, const json_t *stats)
{
    const json_t *mem = json_member(stats, "Memory"),
                 *disk = json_member(stats, "AllocDirStats");
    struct cli_table t = { 0 };

    cli_heading("Host Resource Utilization");
    cli_row(&t, "CPU|Memory|Disk");
    cli_row(
        &t, "%.0f/%lld MHz|%s/%s|%s/%s", floor(json_double(stats, "CPUTicksConsumed")),
        (long long)json_int(json_member(json_member(n, "NodeResources"), "Cpu"),
                            "CpuShares"),
        cli_bytes(c, json_double(mem, "Used")), cli_bytes(c, json_double(mem, "Total")),
        cli_bytes(c, json_double(disk, "Used")), cli_bytes(c, json_double(disk, "Size")));
    cli_table_print(&t, "");
}

/* Implements -stats: prints every processor, the memory and every disk. */
static void node_print_statistics(struct cli *c, const json_t *stats)
{
    const json_t *mem = json_member(stats, "Memory");
    struct cli_table t = { 0 };
    json_t *v;
    size_t i;

    cli_heading("CPU Stats");
    json_array_foreach(json_member(stats, "CPU"), i, v)
    {
        if (i)
            putchar('\n');
        cli_row(&t, "CPU|%s", json_text(v, "CPU"));
        cli_row(&t, "User|%.2f%%", json_double(v, "User"));
        cli_row(&t, "System|%.2f%%", json_double(v, "System"));
        cli_row(&t, "Idle|%.2f%%", json_double(v, "Idle"));
        cli_kv_print(&t);
    }
    cli_heading("Memory Stats");
    cli_row(&t, "Total|%s", cli_bytes(c, json_double(mem, "Total")));
    cli_row(&t, "Available|%s", cli_bytes(c, json_double(mem, "Available")));
    cli_row(&t, "Used|%s", cli_bytes(c, json_double(mem, "Used")));
    cli_row(&t, "Free|%s", cli_bytes(c, json_double(mem, "Free")));
    cli_kv_print(&t);
    cli_heading("Disk Stats");
    json_array_foreach(json_member(stats, "DiskStats"), i, v)
    {
        if (i)
            putchar('\n');
        cli_row(&t, "Device|%s", json_text(v, "Device"));
        cli_row(&t, "MountPoint|%s", json_text(v, "Mountpoint"));
        cli_row(&t, "Size|%s", cli_bytes(c, json_double(v, "Size")));
        cli_row(&t, "Used|%s", cli_bytes(c, json_double(v, "Used")));
        cli_row(&t, "Available|%s", cli_bytes(c, json_double(v, "Available")));
        cli_row(&t, "Used Percent|%.2f%%", json_double(v, "UsedPercent"));
        cli_row(&t, "Inodes Percent|%.2f%%", json_double(v, "InodesUsedPercent"));
        cli_kv_print(&t);
    }
}

static void map_block(struct cli *c, const char *title, const json_t *map)
{
    cli_heading(title);
    cli_print_map(c, map);
}

/* Prints everything between the summary and the allocations. */
static void node_print_details(struct cli *c, const json_t *n, const json_t *stats,
                               const json_t *allocs)
{
    if (cli_flag(c, "verbose")) {
        map_print_table(c, "Host Volumes", "Name|ReadOnly|Source",
                        json_member(n, "HostVolumes"), volume_format);
        map_print_table(c, "Host Networks", "Name|CIDR|Interface|ReservedPorts",
                        json_member(n, "HostNetworks"), network_format);
        if (*csi_volumes(c, allocs))
            node_print_csi_volumes(c, n);
        map_print_table(c, "Drivers", "Driver|Detected|Healthy|Message|Time",
                        json_member(n, "Drivers"), driver_format);
    }
    node_print_events(c, n);
    node_print_allocated(c, n, allocs);
    node_print_alloc_usage(c, n, allocs);
    if (!stats)
        return;
    node_print_host_usage(c, n, stats);
    cli_print_node_devices(c, n, json_member(stats, "DeviceStats"));
    if (cli_flag(c, "stats")) {
        node_print_statistics(c, stats);
        cli_print_device_stats(c, json_member(stats, "DeviceStats"));
    }
}

int cli_node_status(struct cli *c)
{
    json_t *n = NULL, *stats = NULL, *allocs = NULL;
    bool brief = cli_flag(c, "short");
    int r;

    if (c->args_n > 1)
        return cli_usage_error(c, "This command takes either one or no arguments");
    if (!c->args_n && !cli_flag(c, "self"))
        return cli_print_nodes(c);
    r = cli_find_node(c, "querying node info", &n);
    if (r)
        return r;
    if (cli_print_formatted_type(c, "Node", n, &r)) {
        json_decref(n);
        return r;
    }
    if (cli_get_newest(c, &allocs, "/v1/node/%s/allocations", json_text(n, "ID")) < 0) {
        json_decref(n);
        return cli_fail("Error querying node allocations: %s", c->err.what);
    }
    cli_web_set_link(c, "View client details and metrics",
                     nm_arena_printf(c->arena, "/ui/clients/%s", json_text(n, "ID")));
    if (!brief &&
        cli_get(c, &stats, "/v1/client/stats?node_id=%s", json_text(n, "ID")) < 0)
        cli_fail("\nerror fetching node stats: %s", c->err.what);
    node_print_summary(c, n, stats, allocs);
    if (!brief)
        node_print_details(c, n, stats, allocs);
    cli_heading("Allocations");
    cli_print_allocs(c, allocs, cli_flag(c, "verbose"));
    if (cli_flag(c, "verbose")) {
        map_block(c, "Attributes", json_member(n, "Attributes"));
        cli_print_device_groups(c, n);
        map_block(c, "Meta", json_member(n, "Meta"));
    }
    json_decref(allocs);
    json_decref(stats);
    json_decref(n);
    return 0;
}

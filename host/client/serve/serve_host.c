/* SPDX-License-Identifier: Apache-2.0 */
/* Returns the usage of the machine, and reads and changes the node's dynamic metadata. */
#include <stdio.h>
#include <sys/statvfs.h>

#include "base/node_mounts.h"
#include "client/fingerprint/fingerprint.h"
#include "client/serve/serve.h"

#define CPUS_MAX 1024
#define DISKS_MAX 64

/* ---- processors: /proc/stat, compared with the last call --------------------------- */
static bool cpu_times_parse(const char *line, struct cpu_times *times)
{
    unsigned long long v[8] = { 0 };

    if (sscanf(line, "%*s %llu %llu %llu %llu %llu %llu %llu %llu", &v[0], &v[1], &v[2],
               &v[3], &v[4], &v[5], &v[6], &v[7]) < 4)
        return false;
    times->user = v[0] + v[1];
    times->system = v[2] + v[5] + v[6];
    times->idle = v[3] + v[4];
    times->total = times->user + times->system + times->idle + v[7];
    return true;
}

static double cpu_share(uint64_t now, uint64_t before, uint64_t total)
{
    return total && now > before ? (double)(now - before) / (double)total * 100 : 0;
}

static double node_total_mhz(const struct client *client)
{
    const struct nm_node_resources *resources =
        client->node.desc ? client->node.desc->node_resources : NULL;

    return resources && resources->cpu ? (double)resources->cpu->cpu_shares : 0;
}

static void host_add_cpus(struct client *client, struct nm_arena *arena,
                          struct nm_host_stats *stats)
{
    static struct cpu_times before[CPUS_MAX]; /* used only by the loop thread */
    FILE *file = fopen("/proc/stat", "re");
    char line[512];
    double busy = 0;
    struct cpu_times times;
    int id;

    while (file && fgets(line, sizeof line, file)) {
        struct nm_host_cpu_stats *cpu_stats;
        uint64_t total;

        if (strncmp(line, "cpu", 3) || line[3] == ' ' ||
            sscanf(line, "cpu%d", &id) != 1 || !cpu_times_parse(line, &times) || id < 0 ||
            id >= CPUS_MAX)
            continue;
        total = times.total - before[id].total;
        if (times.idle < before[id].idle) /* The counter iowait can decrease (proc(5)). */
            total += before[id].idle - times.idle;
        cpu_stats = NM_NEW(arena, nm_host_cpu_stats);
        cpu_stats->cpu = nm_arena_printf(arena, "cpu%d", id);
        cpu_stats->user = cpu_share(times.user, before[id].user, total);
        cpu_stats->system = cpu_share(times.system, before[id].system, total);
        cpu_stats->idle = cpu_share(times.idle, before[id].idle, total);
        cpu_stats->total_percent = total ? 100 - cpu_stats->idle : 0;
        before[id] = times;
        nm_list_push(arena, &stats->cpu, cpu_stats);
        busy += cpu_stats->total_percent;
    }
    if (file)
        fclose(file);
    for (uint32_t i = 0; i < stats->cpu.n; i++) {
        struct nm_host_cpu_stats *cpu_stats = NM_AT(nm_host_cpu_stats, stats->cpu, i);

        cpu_stats->total_ticks =
            cpu_stats->total_percent / 100 * node_total_mhz(client) / stats->cpu.n;
    }
    if (stats->cpu.n)
        stats->cpu_ticks_consumed = busy / 100 * node_total_mhz(client) / stats->cpu.n;
}

static void host_add_memory(struct nm_arena *arena, struct nm_host_stats *stats)
{
    FILE *file = fopen("/proc/meminfo", "re");
    char line[256];
    unsigned long long kb, cached = 0;

    stats->memory = NM_NEW(arena, nm_host_memory_stats);
    while (file && fgets(line, sizeof line, file)) {
        if (sscanf(line, "MemTotal: %llu", &kb) == 1)
            stats->memory->total = kb << 10;
        else if (sscanf(line, "MemFree: %llu", &kb) == 1)
            stats->memory->free = kb << 10;
        else if (sscanf(line, "MemAvailable: %llu", &kb) == 1)
            stats->memory->available = kb << 10;
        else if (sscanf(line, "Buffers: %llu", &kb) == 1 ||
                 sscanf(line, "Cached: %llu", &kb) == 1)
            cached += kb << 10;
    }
    if (file)
        fclose(file);
    stats->memory->used = stats->memory->total - stats->memory->free - cached;
}

/* ---- disks ------------------------------------------------------------------------- */
static struct nm_host_disk_stats *
disk_stats_new(struct nm_arena *arena, const char *device, const char *mountpoint)
{
    struct nm_host_disk_stats *stats = NM_NEW(arena, nm_host_disk_stats);
    struct statvfs v;

    stats->device = nm_arena_str(arena, device);
    stats->mountpoint = nm_arena_str(arena, mountpoint);
    if (statvfs(mountpoint, &v) < 0)
        return stats;
    stats->size = (uint64_t)v.f_blocks * v.f_frsize;
    stats->available = (uint64_t)v.f_bavail * v.f_frsize;
    stats->used = (uint64_t)(v.f_blocks - v.f_bfree) * v.f_frsize;
    if (stats->used + stats->available)
        stats->used_percent =
            (double)stats->used / (double)(stats->used + stats->available) * 100;
    if (v.f_files)
        stats->inodes_used_percent =
            (double)(v.f_files - v.f_ffree) / (double)v.f_files * 100;
    return stats;
}

static void host_add_disks(struct client *client, struct nm_arena *arena,
                           struct nm_host_stats *stats)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    struct nm_mounts mounts = nm_node_mounts_list(arena);

    for (uint32_t i = 0; i < mounts.n && stats->disk_stats.n < DISKS_MAX; i++) {
        const struct nm_mount_row *mount = &mounts.v[i];

        /* The first mount of a device counts. */
        if (nm_mount_is_local_disk(mount) && !nm_map_put(seen, mount->source, client))
            nm_list_push(arena, &stats->disk_stats,
                         disk_stats_new(arena, mount->source, mount->point));
    }
    stats->alloc_dir_stats = disk_stats_new(arena, "", client->o.alloc_dir);
    stats->alloc_dir_stats->mountpoint = "";
}

static uint64_t host_uptime(void)
{
    char text[64];
    double s = 0;

    if (fp_read("/proc/uptime", text, sizeof text) == 0)
        s = strtod(text, NULL);
    return (uint64_t)s;
}

struct nm_host_stats *serve_host_stats(struct client *client, struct nm_arena *arena)
{
    struct nm_host_stats *stats = NM_NEW(arena, nm_host_stats);

    host_add_cpus(client, arena, stats);
    host_add_memory(arena, stats);
    host_add_disks(client, arena, stats);
    stats->timestamp = env_now(client->env);
    stats->uptime = host_uptime();
    return stats;
}

struct nm_usage_point serve_host_point(struct client *client, struct cpu_times *before)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_usage_point point = { .time = env_now(client->env) / NM_SECOND };
    FILE *file = fopen("/proc/stat", "re");
    struct nm_host_stats stats = { 0 };
    struct cpu_times now;
    char line[512];

    /* The first line has the sums of all processors. */
    if (file && fgets(line, sizeof line, file) && cpu_times_parse(line, &now)) {
        double percent = cpu_share(now.total - now.idle, before->total - before->idle,
                                   now.total - before->total);

        point.cpu = (int64_t)(NM_MIN(percent, 100.0) / 100 * node_total_mhz(client));
        *before = now;
    }
    if (file)
        fclose(file);
    host_add_memory(arena, &stats);
    point.memory = (int64_t)stats.memory->used;
    point.disk = (int64_t)disk_stats_new(arena, "", client->o.alloc_dir)->used;
    return point;
}

struct stats_call {
    struct rpc_call *call;
    struct client *client;
};

static void host_on_devices_measured(void *arg)
{
    struct stats_call *call = arg;
    const struct nm_client_stats_request *request = call->call->req;
    struct nm_client_stats_response *rs = call->call->resp;

    rs->host_stats = serve_host_stats(call->client, call->call->arena);
    devices_stats(call->client, call->call->arena, NULL, &rs->host_stats->device_stats);
    if (request->history) {
        rs->host_stats->history =
            usage_history_of_machine(call->client, call->call->arena);
        serve_sum_allocated(call->client, rs->host_stats);
    }
    rpc_reply(call->call);
    free(call);
}

void serve_client_stats(struct rpc_call *call, void *arg)
{
    struct stats_call *stats_call = nm_alloc(sizeof *stats_call);

    *stats_call = (struct stats_call){ call, arg };
    devices_measure(arg, host_on_devices_measured, stats_call);
}

/* ---- metadata ---------------------------------------------------------------------- */
/* Returns true for dotted identifiers: letters, digits, "_", "-" and "."; the first
 * character is not a digit. */
static bool meta_key_is_valid(const char *key)
{
    bool first = true;

    for (; *key; key++) {
        bool letter =
            (*key >= 'a' && *key <= 'z') || (*key >= 'A' && *key <= 'Z') || *key == '_';

        if (!letter &&
            (first || !((*key >= '0' && *key <= '9') || *key == '-' || *key == '.')))
            return false;
        first = *key == '.';
    }
    return !first;
}

static void meta_reply(struct client *client, struct rpc_call *call)
{
    struct nm_node_meta_response *rs = call->resp;
    struct nm_node *node = fingerprint_node(client);
    struct nm_arena *arena = call->arena;

    rs->dynamic = nm_value_map(arena);
    for (uint32_t i = 0; i < node->meta.n; i++)
        nm_map_set(arena, &rs->meta, node->meta.k[i], node->meta.v[i]);
    for (uint32_t i = 0; i < client->node.meta.n; i++)
        nm_value_put(arena, rs->dynamic, client->node.meta.k[i],
                     client->node.meta.v[i] ? nm_value_str(arena, client->node.meta.v[i])
                                            : nm_value_null(arena));
    fp_static_meta(client, arena, &rs->static_);
    nm_unref(node);
    rpc_reply(call);
}

/* Sets a key of the dynamic metadata, or removes it if `value` is NULL. If the configured
 * metadata (`fixed`) contains the key, the removal is stored as a NULL value. */
static void meta_set(struct client *client, const nomad_map *fixed, const char *key,
                     const char *value)
{
    nomad_map *map = &client->node.meta;
    struct nm_arena *arena = client->node.meta_arena;
    uint32_t i = 0;

    if (!value && !nm_map_value(fixed, key)) {
        fp_drop_meta(map, key);
        return;
    }
    while (i < map->n && strcmp(map->k[i], key))
        i++;
    if (i == map->n)
        nm_map_set(arena, map, key, "");
    map->v[i] = value ? nm_arena_str(arena, value) : NULL;
}

void serve_meta_apply(struct rpc_call *call, void *arg)
{
    const struct nm_node_meta_apply_request *rq = call->req;
    struct client *client = arg;
    nomad_map fixed = { 0 };

    if (!rq->meta || rq->meta->type != NM_MAP || !rq->meta->n) {
        call_refuse(call, 400, "missing required Meta object");
        return;
    }
    for (size_t i = 0; i < rq->meta->n; i++) {
        if (!meta_key_is_valid(rq->meta->k[i])) {
            call_refuse(
                call, 400,
                "\"%s\" is invalid; metadata keys must be valid dotted hcl identifiers",
                rq->meta->k[i]);
            return;
        }
    }
    fp_static_meta(client, call->arena, &fixed);
    for (size_t i = 0; i < rq->meta->n; i++) {
        const struct nm_value *value = rq->meta->v[i];

        meta_set(client, &fixed, rq->meta->k[i],
                 value->type == NM_STRING ? value->s : NULL);
    }
    node_save(client);
    node_schedule_register(client);
    meta_reply(client, call);
}

void serve_meta_read(struct rpc_call *call, void *arg)
{
    meta_reply(arg, call);
}

/* ---- identity of the node ---------------------------------------------------------- */

/* Returns the claims of a JWT. Times are floats, as in the JSON of Nomad's client
 * library. */
static struct nm_value *jwt_decode_claims(const char *jwt, struct nm_arena *arena)
{
    static const char *const times[] = { "exp", "iat", "nbf" };
    const char *from = strchr(jwt, '.'), *to = from ? strchr(from + 1, '.') : NULL;
    struct nm_buf text = { 0 };
    struct nm_value *value = NULL, *t;

    if (to && nm_unbase64(&text, from + 1, (size_t)(to - from - 1), true) >= 0)
        nm_value_from_json(arena, (const char *)text.p, text.n, &value, NM_UNREAD);
    nm_buf_done(&text);
    if (!value || value->type != NM_MAP)
        return NULL;
    for (size_t i = 0; i < NM_COUNT(times); i++)
        if ((t = nm_value_get(value, times[i])) && t->type == NM_INT)
            nm_value_put(arena, value, times[i], nm_value_float(arena, (double)t->i));
    return value;
}

void serve_identity_get(struct rpc_call *call, void *arg)
{
    struct client *client = arg;
    struct nm_node_identity_get_resp *rs = call->resp;

    rs->claims = client->node.identity
                     ? jwt_decode_claims(client->node.identity, call->arena)
                     : NULL;
    if (rs->claims)
        rpc_reply(call);
    else
        call_refuse(call, 500, "this node has no identity yet");
}

void serve_identity_renew(struct rpc_call *call, void *arg)
{
    node_renew_identity(arg);
    rpc_reply(call);
}

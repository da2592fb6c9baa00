/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares the blocks of the configuration for the controllers that serve them. */
#include "agent/controllers/blocks.h"

#include <sys/socket.h>
#include <unistd.h>

#include "agent/modules.h"

#define SNAPSHOTS_RETAIN_DEFAULT 30

static struct served_block *blocks_add(nm_list *blocks, const char *name,
                                       const struct nm_value *settings,
                                       struct nm_arena *arena)
{
    struct served_block *block = NM_GET(arena, struct served_block);
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

    nm_value_to_json(settings, &json);
    block->name = name;
    block->json = nm_arena_str(arena, nm_buf_cstr(&json));
    nm_list_push(arena, blocks, block);
    return block;
}

/* Adds a socket for UDP and one for TCP. */
static int block_listen(struct served_block *block, const char *host, int port,
                        struct nm_error *reterr)
{
    static const int types[] = { SOCK_DGRAM, SOCK_STREAM };
    bool needs_brackets = strchr(host, ':') && *host != '[';
    _cleanup_free_ char *address =
        nm_asprintf(needs_brackets ? "[%s]:%d" : "%s:%d", host, port);

    if (block->socket_count == CONTROLLER_SOCKETS_MAX)
        return nm_fail(reterr, -EINVAL, "the agent can listen on at most %d addresses",
                       CONTROLLER_SOCKETS_MAX / 2);
    for (size_t i = 0; i < NM_COUNT(types); i++) {
        int fd = net_bind_socket(address, types[i], reterr);

        if (fd < 0)
            return fd;
        block->sockets[block->socket_count++] = fd;
    }
    log_info("agent", "listening for a controller", "block", block->name, "address",
             address, NULL);
    return 0;
}

static int blocks_add_dns(nm_list *blocks, const struct nm_agent_dns *config,
                          struct nm_arena *arena, struct nm_error *reterr)
{
    struct nm_value *settings = nm_value_map(arena);
    struct served_block *block;
    const char *hosts = "";
    int code = sockaddr_text(config->address, arena, &hosts, reterr);
    char *rest = nm_arena_str(arena, nm_s(hosts));

    nm_value_put(arena, settings, "domain", nm_value_str(arena, config->domain));
    nm_value_put(arena, settings, "token", nm_value_str(arena, nm_s(config->token)));
    nm_value_put(arena, settings, "ttl_ns", nm_value_int(arena, config->ttl.ns));
    block = blocks_add(blocks, "dns", settings, arena);
    block->token = nm_arena_str(arena, nm_s(config->token));
    for (const char *host; code == 0 && (host = strtok_r(rest, " ", &rest));)
        code = block_listen(block, host, (int)config->port, reterr);
    return code < 0 ? nm_error_prepend(reterr, "dns.address") : 0;
}

/* Omits the credentials of the storages, which only the blob plugins need. */
static void blocks_add_snapshots(nm_list *blocks,
                                 const struct nm_agent_snapshot_agent *config,
                                 const char *plugin_dir, struct nm_arena *arena)
{
    struct nm_value *settings = nm_value_map(arena), *stores = nm_value_list(arena);
    int64_t retain = NM_HAS(nm_agent_snapshot_agent, config, retain)
                         ? NM_MAX(config->retain, 0)
                         : SNAPSHOTS_RETAIN_DEFAULT;

    for (uint32_t i = 0; i < config->storage.n; i++)
        nm_value_add(
            arena, stores,
            nm_value_str(arena, backup_plugin(config->storage.v[i], plugin_dir, arena)));
    nm_value_put(arena, settings, "stores", stores);
    nm_value_put(arena, settings, "interval_ns",
                 nm_value_int(arena, config->interval.ns));
    nm_value_put(arena, settings, "retain", nm_value_int(arena, retain));
    blocks_add(blocks, "snapshot_agent", settings, arena);
}

static void blocks_add_scaling(nm_list *blocks, const nm_list *configs,
                               struct nm_arena *arena)
{
    struct nm_value *settings = nm_value_map(arena), *policies = nm_value_list(arena);

    for (uint32_t i = 0; i < configs->n; i++) {
        const struct nm_agent_scaling *config = configs->v[i];
        struct nm_value *policy = nm_value_map(arena);

        if (!config->enabled)
            continue;
        nm_value_put(arena, policy, "name", nm_value_str(arena, config->name));
        nm_value_put(arena, policy, "min", nm_value_int(arena, config->min));
        nm_value_put(arena, policy, "max", nm_value_int(arena, config->max));
        if (config->policy)
            nm_value_put(arena, policy, "policy", nm_value_copy(arena, config->policy));
        nm_value_add(arena, policies, policy);
    }
    nm_value_put(arena, settings, "policies", policies);
    blocks_add(blocks, "scaling", settings, arena)->is_optional = true;
}

int served_blocks_open(struct agent *agent, nm_list *blocks, struct nm_error *reterr)
{
    const struct nm_agent_snapshot_agent *snapshots = agent->cfg->server->snapshot_agent;

    if (agent->server && snapshots && snapshots->storage.n)
        blocks_add_snapshots(blocks, snapshots, agent->cfg->plugin_dir, agent->arena);
    if (agent->server)
        blocks_add_scaling(blocks, &agent->cfg->scaling, agent->arena);
    if (!agent->cfg->dns->enabled)
        return 0;
    return blocks_add_dns(blocks, agent->cfg->dns, agent->arena, reterr);
}

void served_blocks_close(const nm_list *blocks)
{
    for (uint32_t i = 0; i < blocks->n; i++) {
        struct served_block *block = blocks->v[i];

        while (block->socket_count)
            close(block->sockets[--block->socket_count]);
    }
}

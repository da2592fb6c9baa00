/* SPDX-License-Identifier: Apache-2.0 */
/* The table of the parts of an agent. A component can use those above it. */
#include "agent/external_keys.h"
#include "agent/agent.h"
#include "agent/cluster/announce.h"
#include "agent/internal.h"
#include "agent/cluster/agent_discovery.h"
#include "agent/modules.h"
#include "agent/components.h"
#include "agent/controllers/controllers.h"

#include <signal.h>
#include <sys/mount.h>

/* Each function can be NULL. */
struct agent_component {
    int (*open)(struct agent *agent, struct nm_error *error);
    void (*start)(struct agent *agent); /* in place of `open`, if it cannot fail */
    void (*reload)(struct agent *agent);
    void (*stop)(struct agent *agent);
    void (*free)(struct agent *agent);
};

static int agent_lock_data_dir(struct agent *agent, struct nm_error *error)
{
    return lock_data_dir(agent->set.data_dir, agent->set.alloc_dir, &agent->lock_fd,
                         error);
}

void agent_remove_temporary_dir(const struct agent *agent)
{
    if (!agent->set.temporary)
        return;
    if (nm_has_prefix(agent->set.alloc_dir, agent->set.data_dir))
        (void)umount2(agent->set.alloc_dir, MNT_DETACH); /* the launcher has mounted it */
    remove_tree(agent->set.data_dir);
}

static void agent_release_data_dir(struct agent *agent)
{
    agent_remove_temporary_dir(agent);
    nm_closep(&agent->lock_fd);
}

/* Starts the launcher. If that fails, a server without a client continues: it only lacks
 * plugins. */
static int agent_try_launcher(struct agent *agent, struct nm_error *error)
{
    struct nm_error err = { 0 };
    int r = agent_start_launcher(agent, &err);

    if (r == 0)
        return 0;
    if (agent->set.client) {
        *error = err;
        return r;
    }
    log_warn("agent",
             "this server has no plugins: it does not push metrics, and uses no external "
             "service discovery",
             "reason", err.what, NULL);
    return 0;
}

static void agent_start_loop(struct agent *agent)
{
    agent->loop = net_loop_new();
    agent->env = net_loop_env(agent->loop);
    agent->started_ns = env_now(agent->env);
    net_signal(agent->loop, SIGINT, agent_on_signal, agent);
    net_signal(agent->loop, SIGTERM, agent_on_signal, agent);
    net_signal(agent->loop, SIGHUP, agent_on_signal, agent);
}

static void agent_free_loop(struct agent *agent)
{
    env_timer_cancel(agent->env, &agent->deadline);
    net_loop_free(agent->loop);
}

static int agent_open_rpc(struct agent *agent, struct nm_error *error)
{
    net_scale_budgets(agent->loop, net_get_memory_bytes());
    agent->rpc = rpc_server_new(agent->env);
    rpc_set_guard(agent->rpc, api_guard_node, &agent->api);
    if (agent->set.server)
        api_register_node_lookup(&agent->api, agent->rpc);
    return tls_files_load(agent, agent->cfg->tls, error);
}

static void agent_free_rpc(struct agent *agent)
{
    rpc_server_drop_answers(
        agent->rpc); /* server_free() has failed the remaining calls */
    if (rpc_server_idle(agent->rpc))
        rpc_server_free(agent->rpc);
    net_tls_free(agent->tls);
}

static void agent_attach_launcher(struct agent *agent)
{
    if (agent->launcher)
        agent_watch_launcher(agent);
}

static void agent_free_launcher(struct agent *agent)
{
    net_watch_stop(agent->launcher_watch);
    if (agent->launcher)
        launcher_free(agent->launcher);
}

static void agent_start_metrics(struct agent *agent)
{
    agent->metrics = metrics_new(agent->cfg, agent->env);
    net_loop_on_metric(agent->loop, metrics_record, agent->metrics);
}

static void agent_free_metrics(struct agent *agent)
{
    net_loop_on_metric(agent->loop, NULL, NULL);
    metrics_free(agent->metrics);
}

static int agent_open_server(struct agent *agent, struct nm_error *error)
{
    return agent->set.server ? agent_start_server(agent, error) : 0;
}

static void agent_free_server(struct agent *agent)
{
    if (agent->server)
        server_free(agent->server);
    agent_gossip_free(agent->gossip);
    nm_arena_free(agent->gossip_keys.arena);
    nm_arena_free(agent->named.arena);
    nm_arena_free(agent->schedulers.kinds.arena);
}

static int agent_open_client(struct agent *agent, struct nm_error *error)
{
    return agent->set.client ? agent_start_client(agent, error) : 0;
}

static void agent_stop_server_discovery(struct agent *agent)
{
    server_discovery_free(nm_take(&agent->seeking));
}

/* Starts the plugins of an agent without a client. A client starts them itself. */
static int agent_open_plugins(struct agent *agent, struct nm_error *error)
{
    if (agent->set.client || !agent->launcher)
        return 0;
    return agent_start_plugins(agent, error);
}

static void agent_start_callers(struct agent *agent)
{
    agent->local_caller = rpc_caller_local(agent->rpc);
    agent->caller = agent->server ? rpc_caller_local(agent->rpc) : agent->client_caller;
}

static void agent_free_callers(struct agent *agent)
{
    if (agent->caller != agent->client_caller)
        rpc_caller_free(agent->caller);
    rpc_caller_free(agent->client_caller);
    rpc_caller_free(agent->local_caller);
}

static void agent_drain_http(struct agent *agent)
{
    if (agent->http)
        http_server_drain(agent->http);
}

static void agent_start_announcer(struct agent *agent)
{
    agent->announcing = announce_start(agent);
}

static void agent_free_announcer(struct agent *agent)
{
    announce_free(agent->announcing);
}

/* Components start and reload from the top, and are stopped and freed from the bottom. */
static const struct agent_component components[] = {
    { .open = agent_lock_data_dir, .free = agent_release_data_dir },
    { .open = cert_store_load },
    { .open = agent_try_launcher }, /* before the first thread */
    { .start = agent_start_loop, .free = agent_free_loop },
    { .open = agent_open_rpc, .free = agent_free_rpc },
    { .start = agent_attach_launcher, .free = agent_free_launcher },
    { .start = agent_start_metrics, .free = agent_free_metrics },
    { .start = monitor_register },
    { .start = host_profile_register },
    { .start = export_register },
    { .open = agent_open_server, .free = agent_free_server },
    { .open = agent_open_client, .stop = agent_stop_server_discovery },
    { .open = agent_open_plugins },
    { .start = leader_plugins_start, .stop = leader_plugins_stop },
    { .start = agent_start_callers, .free = agent_free_callers },
    { .open = agent_start_http, .stop = agent_drain_http },
    { .open = controllers_open, .reload = controllers_reload },
    { .start = renew_start, .reload = renew_check, .free = renew_stop },
    { .start = cert_watch_start, .reload = cert_watch_check, .free = cert_watch_stop },
    { .start = agent_start_announcer, .free = agent_free_announcer },
    { .start = external_keys_start, .stop = external_keys_stop },
    { .start = collect_start, .stop = collect_stop },
};

int components_start(struct agent *agent, struct nm_error *error)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < NM_COUNT(components); i++) {
        if (components[i].open)
            r = components[i].open(agent, error);
        else if (components[i].start)
            components[i].start(agent);
        agent_update_api(agent);
    }
    return r;
}

void components_reload(struct agent *agent)
{
    for (size_t i = 0; i < NM_COUNT(components); i++)
        if (components[i].reload)
            components[i].reload(agent);
}

void components_stop(struct agent *agent)
{
    for (size_t i = NM_COUNT(components); i-- > 0;)
        if (components[i].stop)
            components[i].stop(agent);
}

void components_free(struct agent *agent)
{
    for (size_t i = NM_COUNT(components); i-- > 0;)
        if (components[i].free)
            components[i].free(agent);
}

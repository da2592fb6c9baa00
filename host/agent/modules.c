/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the modules of an agent from the configuration, with one function for each
 * module. Their options are set only here. */
#include "agent/audit/audit.h"
#include "agent/external_keys.h"
#include "agent/cluster/agent_discovery.h"
#include "agent/cluster/gossip.h"
#include "agent/config/claimed_settings.h"
#include "agent/controllers/controllers.h"
#include "agent/modules.h"
#include "agent/internal.h"
#include "endpoints/endpoints.h"
#include "net/net.h"
#include "jobspec/admission/options.h"
#include "plugin/config.h"

#include <fcntl.h>
#include <libgen.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

const char *agent_program_path(struct agent *ag, const char *name)
{
    return nm_arena_printf(ag->arena, "%s/%s", ag->set.libexec, name);
}

/* ---- launcher ---------------------------------------------------------------------- */
static void launcher_on_restart(bool ok, const char *what, void *arg)
{
    struct agent *ag = arg;

    if (ag->stopping)
        return;
    if (ok)
        log_info("agent", "the launcher was restarted; the plugins restart", NULL);
    else
        log_error("agent",
                  "the launcher is not running; running tasks continue, and new tasks "
                  "wait",
                  "reason", what, NULL);
}

static void launcher_on_readable(void *arg)
{
    launcher_pump(((struct agent *)arg)->launcher);
}

int agent_start_launcher(struct agent *ag, struct nm_error *error)
{
    /* A server without a client has no allocations and therefore no folder for them. */
    struct launcher_options options = {
        .program = agent_program_path(ag, "nomad-launcher"),
        .executor = agent_program_path(ag, "nomad-executor"),
        .data_dir = ag->set.data_dir,
        .alloc_dir = ag->set.client
                         ? ag->set.alloc_dir
                         : nm_arena_printf(ag->arena, "%s/plugins", ag->set.data_dir),
        .has_tasks = ag->set.client,
        .news = launcher_on_restart,
        .arg = ag,
    };
    int r = net_make_dir(options.alloc_dir, ag->set.client ? 0711 : 0700, error);
    struct statvfs status;

    if (r == 0)
        r = launcher_new(&options, &ag->launcher, error);
    if (r == 0 && options.has_tasks && !ag->set.temporary &&
        statvfs(options.alloc_dir, &status) == 0 &&
        ~status.f_flag & (ST_NOSUID | ST_NODEV))
        log_warn("agent",
                 "containers can leave set-user-ID programs for the users of this "
                 "machine: mount the folder of allocations with nosuid,nodev",
                 "alloc_dir", options.alloc_dir, NULL);
    return r;
}

void agent_watch_launcher(struct agent *ag)
{
    ag->launcher_watch =
        net_watch(ag->loop, launcher_fd(ag->launcher), launcher_on_readable, ag);
}

/* Opens the file functions for a folder. Syncing to disk is disabled in the temporary
 * folder of a -dev agent, because nothing reads it later. */
static int env_open_dir(struct agent *ag, const char *dir, struct nm_env **ret,
                        struct nm_error *error)
{
    int r = net_env(ag->loop, dir, ret, error);

    if (r == 0 && ag->set.temporary && nm_has_prefix(dir, ag->set.data_dir))
        net_env_disable_sync(*ret);
    return r;
}

/* ---- server ------------------------------------------------------------------------ */
static int64_t duration_or_zero(const char *text)
{
    int64_t ns;

    return *text && nm_duration_parse(text, &ns) == 0 ? ns : 0;
}

void agent_set_rpc_limits(struct agent *ag)
{
    const struct nm_agent_limits *limits = ag->cfg->limits;

    rpc_set_limits(ag->rpc, (size_t)NM_MAX(limits->rpc_max_conns_per_client, 0),
                   duration_or_zero(limits->rpc_handshake_timeout));
}

/* Returns the duration of an option; 0 if it is not set. A configured "0s" becomes 1 ns.
 */
static int64_t duration_get_option(const char *text)
{
    return *text ? NM_MAX(duration_or_zero(text), 1) : 0;
}

/* Returns the size of an option; 0 if it is not set, and -1 for "0", which means no
 * limit. */
static int64_t size_get_option(const char *text)
{
    struct nm_error error = { 0 };
    uint64_t n;

    if (!*text || nm_bytes_parse(text, &n, &error) < 0)
        return 0;
    return n ? (int64_t)NM_MIN(n, (uint64_t)INT64_MAX) : -1;
}

static struct server_retention
server_make_keep_options(const struct nm_agent_server *server)
{
    return (struct server_retention){
        .look_ns = duration_get_option(server->job_gc_interval),
        .eval_ns = duration_get_option(server->eval_gc_threshold),
        .batch_eval_ns = duration_get_option(server->batch_eval_gc_threshold),
        .job_ns = duration_get_option(server->job_gc_threshold),
        .deployment_ns = duration_get_option(server->deployment_gc_threshold),
        .node_ns = duration_get_option(server->node_gc_threshold),
        .token_ns = duration_get_option(server->acl_token_gc_threshold),
        .key_look_ns = duration_get_option(server->root_key_gc_interval),
        .key_active_ns = duration_get_option(server->root_key_rotation_threshold),
        .key_unused_ns = duration_get_option(server->root_key_gc_threshold),
    };
}

/* Returns the scheduler configuration of a new cluster, or NULL if none is set. */
static const struct nm_scheduler_configuration *
scheduler_make_default(const struct nm_agent_server *server, struct nm_arena *arena)
{
    const struct nm_agent_scheduler_config *from = server->default_scheduler_config;
    struct nm_scheduler_configuration *to;

    if (!from)
        return NULL;
    to = NM_NEW(arena, nm_scheduler_configuration);
    to->scheduler_algorithm =
        *from->scheduler_algorithm ? from->scheduler_algorithm : "binpack";
    to->memory_oversubscription_enabled = from->memory_oversubscription_enabled;
    to->reject_job_registration = from->reject_job_registration;
    to->pause_eval_broker = from->pause_eval_broker;
    to->node_limit_for_feasibility_checks = from->node_limit_for_feasibility_checks;
    to->preemption_config->system_scheduler_enabled = true;
    if (from->preemption_config) {
        const struct nm_agent_preemption *preemption = from->preemption_config;

        to->preemption_config->system_scheduler_enabled =
            !NM_HAS(nm_agent_preemption, preemption, system_scheduler_enabled) ||
            preemption->system_scheduler_enabled;
        to->preemption_config->sys_batch_scheduler_enabled =
            preemption->sysbatch_scheduler_enabled;
        to->preemption_config->batch_scheduler_enabled =
            preemption->batch_scheduler_enabled;
        to->preemption_config->service_scheduler_enabled =
            preemption->service_scheduler_enabled;
    }
    return to;
}

static const struct nm_autopilot_config *
autopilot_make_default(const struct nm_agent_autopilot *from, struct nm_arena *arena)
{
    struct nm_autopilot_config *to = NM_NEW(arena, nm_autopilot_config);

    to->cleanup_dead_servers = !NM_HAS(nm_agent_autopilot, from, cleanup_dead_servers) ||
                               from->cleanup_dead_servers;
    to->server_stabilization_time = from->server_stabilization_time;
    to->last_contact_threshold = from->last_contact_threshold;
    to->max_trailing_logs = from->max_trailing_logs;
    to->min_quorum = from->min_quorum;
    to->enable_redundancy_zones = from->enable_redundancy_zones;
    to->disable_upgrade_migration = from->disable_upgrade_migration;
    to->enable_custom_upgrades = from->enable_custom_upgrades;
    return to;
}

/* Returns how to treat nodes without an introduction token. A -dev agent accepts its own
 * node without a warning. */
static enum server_introduction
introduction_get_enforcement(const struct nm_agent_introduction *introduction, bool dev)
{
    return !strcmp(introduction->enforcement, "strict")        ? SERVER_INTRO_STRICT
           : dev || !strcmp(introduction->enforcement, "none") ? SERVER_INTRO_NONE
                                                               : SERVER_INTRO_WARN;
}

/* Returns namespace_max_size in bytes, or 0 if there is no limit. */
static int64_t server_get_namespace_limit(const struct nm_agent_server *server)
{
    int64_t configured = size_get_option(server->namespace_max_size);

    if (configured)
        return NM_MAX(configured, 0);
    return (int64_t)(net_get_memory_bytes() / 4);
}

static void server_set_limits(const struct nm_agent_server *server,
                              struct server_options *options)
{
    int64_t source = size_get_option(server->job_max_source_size);

    /* As in Nomad, "0" stores no job file. A source_max of 0 would select the default. */
    options->source_max = source < 0 ? 1 : (size_t)source;
    options->namespace_bytes_max = server_get_namespace_limit(server);
    options->namespaces_share_bytes = !size_get_option(server->namespace_max_size);
    options->job_versions = (int)NM_MIN(server->job_tracked_versions, INT_MAX);
    options->search = (struct server_search){
        .max_objects = (int)NM_MIN(server->search->limit_query, INT_MAX),
        .results = (int)NM_MIN(server->search->limit_results, INT_MAX),
        .term_min = (int)NM_MIN(server->search->min_term_length, INT_MAX),
        .exact_only = !server->search->fuzzy_enabled
    };
    options->events = (size_t)server->event_buffer_size;
    options->no_events = !server->enable_event_broker;
    options->snapshot_entries = (uint64_t)server->raft_snapshot_threshold;
    options->trailing_entries = (uint64_t)server->raft_trailing_logs;
}

/* Sets when an empty server creates a cluster. The file create-cluster has the effect of
 * bootstrap_expect = 1, but is lost together with the state. */
static void server_set_founding(struct agent *agent, struct server_options *options)
{
    _cleanup_free_ char *path = nm_asprintf("%s/create-cluster", agent->set.server_dir);
    int configured = (int)agent->cfg->server->bootstrap_expect;

    options->bootstrap_expect = configured;
    if (!configured)
        options->bootstrap_expect = access(path, F_OK) == 0 ? 1 : SERVER_JOINS;
    if (options->bootstrap_expect != 1 || agent->flags.dev)
        return;
    options->searches_first = joining_names_others(agent);
    options->founds_again = configured && !options->searches_first;
}

static uint64_t server_file_get_birth(void *arg, const char *name)
{
    const struct agent *agent = arg;
    _cleanup_free_ char *path = nm_asprintf("%s/%s", agent->set.server_dir, name);
    struct statx status;

    if (statx(AT_FDCWD, path, 0, STATX_BTIME, &status) < 0 ||
        !(status.stx_mask & STATX_BTIME))
        return 0;
    return (uint64_t)status.stx_btime.tv_sec * NM_SECOND + status.stx_btime.tv_nsec;
}

int agent_start_server(struct agent *ag, struct nm_error *error)
{
    const struct nm_agent_server *server = ag->cfg->server;
    char *dir = nm_arena_str(ag->arena, ag->set.server_dir);
    char *name = nm_arena_str(ag->arena, ag->set.server_dir);
    struct server_options options = {
        .methods = &api_methods,
        .region = ag->set.region,
        .datacenter = ag->set.datacenter,
        .name = ag->set.name,
        .rpc_address = ag->set.rpc_advertise,
        .gossip_address = *ag->set.serf_advertise ? ag->set.serf_advertise : NULL,
        .oidc_issuer = ag->cfg->server->oidc_issuer,
        .dns_domain = ag->cfg->dns ? ag->cfg->dns->domain : NULL,
        .acl_enabled = ag->cfg->acl->enabled,
        .acl_token_min_ttl_ns = ag->cfg->acl->token_min_expiration_ttl.ns,
        .acl_token_max_ttl_ns = ag->cfg->acl->token_max_expiration_ttl.ns,
        .data_dir = basename(name),
        .dev = ag->flags.dev,
        .authoritative_region = server->authoritative_region,
        .replication_token = ag->cfg->acl->replication_token,
        .reader = server->non_voting_server,
        .zone = server->redundancy_zone,
        .upgrade_version = server->upgrade_version,
        .min_heartbeat_ttl_ns = server->min_heartbeat_ttl.ns,
        .max_heartbeats_per_second = server->max_heartbeats_per_second,
        .heartbeat_grace_ns = server->heartbeat_grace.ns,
        .failover_heartbeat_ttl_ns = server->failover_heartbeat_ttl.ns,
        .intro_ttl_ns = server->client_introduction->default_identity_ttl.ns,
        .intro_ttl_max_ns = server->client_introduction->max_identity_ttl.ns,
        .election_ns = server->raft_multiplier * NM_SECOND,
        .introduction =
            introduction_get_enforcement(server->client_introduction, ag->flags.dev),
        .verify_node_names = ag->cfg->tls->verify_server_hostname,
        .csi_controller_node_pools = server->csi_controller_node_pools,
        .keep = server_make_keep_options(server),
        .scheduler = scheduler_make_default(server, ag->arena),
        .autopilot = autopilot_make_default(ag->cfg->autopilot, ag->arena),
        .admission = jobspec_admission_from_config(ag->cfg, ag->arena),
        .send = gossip_message,
        .expel = agent_gossip_expel,
        .must_prove = gossip_must_prove,
        .prove = gossip_prove,
        .is_open = gossip_is_open,
        .named = gossip_named,
        .name_host = gossip_name,
        .get_birth_ns = server_file_get_birth,
        .arg = ag,
        .fetcher = { net_fetch, net_fetch_cancel, ag->loop },
    };
    struct nm_env *env;
    int r;

    server_set_founding(ag, &options);
    server_set_limits(server, &options);
    external_keys_options(ag, &options.kms);
    if (server->raft_logstore && server->raft_logstore->wal)
        options.segment_bytes = (uint64_t)server->raft_logstore->wal->segment_size_mb
                                << 20;
    r = env_open_dir(ag, dirname(dir), &env, error);
    if (r == 0)
        options.log_env = net_env_log(ag->loop, env);
    if (r == 0)
        r = server_new(env, &options, ag->rpc, &ag->server, error);
    if (r == 0)
        r = gossip_keys_load(ag, error);
    schedulers_init(ag);
    if (r == 0)
        r = server_start(ag->server, error);
    agent_set_rpc_limits(ag);
    if (r == 0)
        r = rpc_listen(ag->rpc, ag->loop, ag->set.rpc_addr, error);
    if (r < 0)
        return r;
    gossip_keys_register(ag);
    renew_register(ag);
    auth_register(ag);
    policy_register(ag);
    gateways_register(ag);
    endpoints_set_network_drivers(
        ag->server, plugin_files_list_network_drivers(ag->cfg->plugin_dir, ag->arena));
    gossip_link(ag);
    return agent_gossip_start(ag, error);
}

/* ---- http -------------------------------------------------------------------------- */
static bool http_on_response(struct http_request *request, int status, const char *text,
                             void *arg)
{
    if (controllers_request_is_lookup(request))
        controllers_on_lookup(arg, status);
    return audit_on_response(request, status, text, arg);
}

static void http_on_request_done(const char *method, const char *path, int64_t ns,
                                 void *arg)
{
    char took[40];

    (void)arg;
    nm_duration_text(ns, took);
    log_debug("http", "request complete", "method", method, "path", path, "duration",
              took, NULL);
}

static void http_on_long_body(struct http_request *request, void *arg)
{
    struct agent *agent = arg;

    api_admit(&agent->api, request);
}

int agent_start_http(struct agent *ag, struct nm_error *error)
{
    const nomad_map *map = &ag->cfg->http_api_response_headers;
    struct http_options options = { 0 };
    int r = audit_new(ag, ag->cfg, &ag->audit, error);

    ag->headers = nm_arena_get_n(ag->arena, 2 * (size_t)map->n + 1, sizeof *ag->headers);
    for (uint32_t i = 0; i < map->n; i++) {
        ag->headers[2 * i] = map->k[i];
        ag->headers[2 * i + 1] = map->v[i];
    }
    options.headers = ag->headers;
    if (ag->cfg->tls->http) {
        options.tls = ag->tls;
        options.ask_client = ag->cfg->tls->verify_https_client;
    }
    options.per_address_max =
        (size_t)NM_MAX(ag->cfg->limits->http_max_conns_per_client, 0);
    capacity_set(&options);
    options.done = http_on_request_done;
    options.admit = http_on_long_body;
    options.reads_pieces = api_reads_pieces;
    options.received = audit_on_request;
    options.answered = http_on_response;
    options.arg = ag;
    rpc_set_observer(ag->rpc,
                     &(struct rpc_observer){ audit_on_call, audit_on_call_end, ag });
    ag->http = http_server_new(ag->loop, &options);
    api_register_routes(&ag->api, ag->http);
    for (uint32_t i = 0; r == 0 && i < ag->set.http_addrs.n; i++)
        r = http_listen(ag->http, ag->set.http_addrs.v[i], error);
    return r;
}

/* ---- client ------------------------------------------------------------------------ */
static struct nm_resources *client_get_reserved(struct agent *ag)
{
    const struct nm_agent_reserved *reserved = ag->cfg->client->reserved;
    struct nm_resources *out;

    if (!reserved)
        return NULL;
    out = NM_NEW(ag->arena, nm_resources);
    out->cpu = reserved->cpu;
    out->memory_mb = reserved->memory;
    out->disk_mb = reserved->disk;
    return out;
}

static struct client_artifact_limits
client_get_artifact_limits(const struct nm_agent_artifact *artifact)
{
    int64_t fetch_ns = duration_or_zero(artifact->http_read_timeout);

    return (struct client_artifact_limits){
        .file_bytes = size_get_option(artifact->http_max_size),
        .fetch_ns = *artifact->http_read_timeout && !fetch_ns ? -1 : fetch_ns,
        .unpacked_bytes = size_get_option(artifact->decompression_size_limit),
        .unpacked_files = artifact->decompression_file_count_limit
                              ? artifact->decompression_file_count_limit
                              : -1,
    };
}

/* Returns the number in a file of the kernel, or 0 if the file is unreadable. */
static int64_t kernel_read_limit(const char *path)
{
    FILE *file = fopen(path, "re");
    char text[32];
    int64_t limit;

    if (!file)
        return 0;
    limit = fgets(text, sizeof text, file) ? strtoll(text, NULL, 10) : 0;
    fclose(file);
    return limit;
}

/* Returns the client's options, in which the local services of keyrings are protected. */
static nomad_map client_get_options(const struct nm_agent_config *config,
                                    struct nm_arena *arena)
{
    nomad_map options = NM_COPY(arena, nm_agent_client, config->client)->options;
    _cleanup_(nm_buf_done) struct nm_buf list = { 0 };

    nm_buf_puts(&list, nm_s(nm_map_value(&options, "protected.ports")));
    for (uint32_t i = 0; i < config->keyring.n; i++) {
        const struct nm_agent_keyring *block = config->keyring.v[i];
        nomad_strings ports = plugin_settings_list_local_ports(&block->config, arena);

        for (uint32_t k = 0; k < ports.n; k++)
            nm_buf_printf(&list, "%s%s", list.n ? "," : "", ports.v[k]);
    }
    nm_map_set(arena, &options, "protected.ports", nm_buf_cstr(&list));
    return options;
}

static void client_set_sizes(struct agent *ag, struct client_options *options)
{
    const struct nm_agent_client *client = ag->cfg->client;

    options->network_speed_mbits = client->network_speed;
    options->bridge_name = client->bridge_network_name;
    options->bridge_net = client->bridge_network_subnet;
    options->bridge_net6 = client->bridge_network_subnet_ipv6;
    options->cni_config_dir = client->cni_config_dir;
    options->cni_path = client->cni_path;
    options->bridge_hairpin = client->bridge_network_hairpin_mode;
    options->cpu_total_compute = client->cpu_total_compute;
    options->memory_total_mb = client->memory_total_mb;
    options->disk_total_mb = client->disk_total_mb;
    options->disk_free_mb = client->disk_free_mb;
    options->min_dynamic_port = client->min_dynamic_port;
    options->max_dynamic_port = client->max_dynamic_port;
    options->max_kill_timeout_ns = duration_or_zero(client->max_kill_timeout);
    options->task_pids_limit = client->task_pids_limit;
    options->node_pids_max = NM_MIN(kernel_read_limit("/proc/sys/kernel/pid_max"),
                                    kernel_read_limit("/proc/sys/kernel/threads-max"));
    options->gc_interval_ns = client->gc_interval.ns;
    options->gc_disk_usage_threshold = client->gc_disk_usage_threshold;
    options->gc_inode_usage_threshold = client->gc_inode_usage_threshold;
    options->gc_max_allocs = client->gc_max_allocs;
    options->gc_parallel = client->gc_parallel_destroys;
    options->node_max_allocs = client->node_max_allocs;
    options->reserved = client_get_reserved(ag);
    if (client->reserved)
        options->reserved_ports = client->reserved->reserved_ports;
    options->agent_ports[0] = ag->cfg->ports->http;
    options->agent_ports[1] = ag->set.server ? ag->cfg->ports->rpc : 0;
    options->agent_ports[2] = ag->set.server ? ag->cfg->ports->serf : 0;
    options->agent_ports[3] =
        ag->cfg->dns && ag->cfg->dns->enabled ? ag->cfg->dns->port : 0;
}

const nm_list *agent_host_volumes(const struct nm_agent_client *client,
                                  struct nm_arena *arena)
{
    nm_list *l = NM_GET(arena, nm_list);

    for (uint32_t i = 0; i < client->host_volume.n; i++) {
        const struct nm_agent_host_volume *from =
            NM_AT(nm_agent_host_volume, client->host_volume, i);
        struct nm_client_host_volume_config *to =
            NM_NEW(arena, nm_client_host_volume_config);

        to->name = from->name;
        to->path = from->path;
        to->read_only = from->read_only;
        nm_list_push(arena, l, to);
    }
    return l;
}

static const nm_list *client_get_host_networks(const struct nm_agent_client *client,
                                               struct nm_arena *arena)
{
    nm_list *l = NM_GET(arena, nm_list);

    for (uint32_t i = 0; i < client->host_network.n; i++) {
        const struct nm_agent_host_network *from =
            NM_AT(nm_agent_host_network, client->host_network, i);
        struct nm_client_host_network_config *to =
            NM_NEW(arena, nm_client_host_network_config);

        to->name = from->name;
        to->cidr = from->cidr;
        to->interface = from->interface;
        to->reserved_ports = from->reserved_ports;
        nm_list_push(arena, l, to);
    }
    return l;
}

/* Returns the configured servers of the client: the plain addresses or, if `found` is
 * set, the discovery entries for plugins. */
static nomad_strings client_select_servers(const struct nm_agent_client *client,
                                           bool found, struct nm_arena *arena)
{
    const nomad_strings *const lists[] = { &client->servers,
                                           &client->server_join->retry_join };
    nomad_strings strings = { 0 };

    for (size_t i = 0; i < NM_COUNT(lists); i++)
        for (uint32_t k = 0; k < lists[i]->n; k++)
            if (discovery_is_query(lists[i]->v[k]) == found)
                nm_strings_push(arena, &strings, lists[i]->v[k]);
    return strings;
}

int agent_get_client_servers(struct agent *ag, nomad_strings *servers,
                             nomad_strings *found, bool *seeks, struct nm_error *error)
{
    const struct nm_agent_config *cfg = ag->cfg;

    *servers = client_select_servers(cfg->client, false, ag->arena);
    *found = client_select_servers(cfg->client, true, ag->arena);
    *seeks = !cfg->server->enabled && (found->n || agent_make_catalog_query(ag, true));
    if (cfg->server->enabled || servers->n || *seeks)
        return 0;
    return nm_fail(
        error, -EINVAL,
        "client.servers is not set; an agent that is only a client needs the addresses "
        "of the servers");
}

/* Returns the address at which a client reaches the server of this process. */
static nomad_strings server_get_local_address(struct agent *ag)
{
    const char *addr = ag->set.rpc_addr;
    nomad_strings strings = { 0 };

    if (nm_has_prefix(addr, "0.0.0.0:"))
        addr = nm_arena_printf(ag->arena, "127.0.0.1:%s", strrchr(addr, ':') + 1);
    else if (nm_has_prefix(addr, "[::]:"))
        addr = nm_arena_printf(ag->arena, "[::1]:%s", strrchr(addr, ':') + 1);
    nm_strings_push(ag->arena, &strings, addr);
    return strings;
}

/* Open and close API sockets for tasks. The HTTP server is created after the client and
 * stopped after it. */
static void *task_api_open(int fd, void *arg)
{
    struct agent *ag = arg;

    return http_listen_fd(ag->http, fd);
}

static void task_api_close(void *listener, void *arg)
{
    struct agent *ag = arg;

    http_unlisten(ag->http, listener);
}

/* Returns the functions that templates cannot use. Nomad accepts the list as
 * function_denylist and as function_blacklist. */
static const nomad_strings *
template_get_denied_functions(const struct nm_agent_template *template,
                              struct nm_arena *arena)
{
    nomad_strings *strings = nm_arena_get(arena, sizeof *strings);

    for (uint32_t i = 0; i < template->function_denylist.n; i++)
        nm_strings_push(arena, strings, template->function_denylist.v[i]);
    for (uint32_t i = 0; i < template->function_blacklist.n; i++)
        nm_strings_push(arena, strings, template->function_blacklist.v[i]);
    return strings;
}

int agent_start_client(struct agent *ag, struct nm_error *error)
{
    const struct nm_agent_client *client = ag->cfg->client;
    struct client_options options = {
        .loop = ag->loop,
        .launcher = ag->launcher,
        .serve = ag->rpc,
        .isolates_templates = true,
        .state_dir = ag->set.client_dir,
        .alloc_dir = ag->set.alloc_dir,
        .host_volumes_dir = *client->host_volumes_dir ? client->host_volumes_dir : NULL,
        .host_volume_plugin_dir =
            *client->host_volume_plugin_dir
                ? client->host_volume_plugin_dir
                : nm_arena_printf(ag->arena, "%s/host_volume_plugins", ag->set.data_dir),
        .region = ag->set.region,
        .datacenter = ag->set.datacenter,
        .node_class = client->node_class,
        .node_pool = client->node_pool,
        .name = ag->set.name,
        .intro_token = introduction_token(ag),
        .http_addr = ag->set.http_advertise,
        .tls = ag->cfg->tls->http,
        .agent_tls = &ag->tls,
        .network_interface =
            *client->network_interface ? client->network_interface : NULL,
        .meta = client->meta,
        .options = client_get_options(ag->cfg, ag->arena),
        .chroot_env = client->chroot_env,
        .host_networks = client_get_host_networks(client, ag->arena),
        .host_volumes = agent_host_volumes(client, ag->arena),
        .common_plugin_dir =
            *client->common_plugin_dir
                ? client->common_plugin_dir
                : nm_arena_printf(ag->arena, "%s/common_plugins", ag->set.data_dir),
        .artifact = client_get_artifact_limits(client->artifact),
        .metrics = metrics_get_client_options(ag->start_config->telemetry),
        .no_exec = client->disable_remote_exec,
        .no_services = !client->nomad_service_discovery,
        .reservable_cores = client->reservable_cores,
        .reserved_cores = client->reserved ? client->reserved->cores : "",
        .address_family = client->preferred_address_family,
        .ineligible = client->default_ineligible,
        .template_deny = template_get_denied_functions(client->template, ag->arena),
        .template_as_agent = client->template->use_client_consul_token,
        .template_any_file = client->template->disable_file_sandbox,
        .template_wait_min_ns = client->template->wait->min.ns,
        .template_wait_max_ns = client->template->wait->max.ns,
        .secret_refresh_ns = client->template->vault_default_lease_duration.ns,
        .template_bound_min_ns =
            client->template->wait_bounds ? client->template->wait_bounds->min.ns : 0,
        .template_bound_max_ns =
            client->template->wait_bounds ? client->template->wait_bounds->max.ns : 0,
        .api_open = task_api_open,
        .api_close = task_api_close,
        .api_arg = ag,
        .dev = ag->flags.dev,
        .version = NM_COMPAT_VERSION,
    };
    nomad_strings servers, found;
    bool seeks;
    int r = agent_get_client_servers(ag, &servers, &found, &seeks, error);

    if (r == 0 && config_hardens_drivers(ag->cfg))
        r = config_check_key_modes(ag->cfg, error);
    if (r < 0)
        return r;
    client_set_sizes(ag, &options);
    agent_plugin_options(ag, &options.plugins);
    /* The client uses the network to reach the server in this process, too, so that there
     * is only one code path. */
    if (ag->server)
        servers = server_get_local_address(ag);
    ag->client_caller = rpc_caller_dial(ag->loop, &servers, ag->rpc);
    rpc_caller_set_region(ag->client_caller, ag->set.region);
    if (ag->server)
        rpc_caller_set_alias(ag->client_caller, ag->set.rpc_advertise);
    tls_files_apply_to_rpc(ag);
    options.servers = ag->client_caller;
    r = env_open_dir(ag, ag->set.client_dir, &options.env, error);
    if (r == 0)
        r = client_new(&options, &ag->client, error);
    if (r == 0) {
        agent_hide_private_paths(ag, ag->cfg);
        client_enable_usage_history(ag->client);
    }
    if (r == 0 && client->drain_before_removal)
        client_enable_removal_notices(ag->client);
    if (r == 0 && seeks)
        ag->seeking = server_discovery_new(ag, &found);
    return r < 0 ? r : client_start(ag->client, error);
}

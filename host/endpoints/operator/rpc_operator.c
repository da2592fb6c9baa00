/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Operator.*, System.* and Scaling.*: configuration and administration of a
 * cluster.
 *
 * A new leader writes the objects that a cluster needs and that are missing: scheduler
 * and autopilot configuration, and the cluster ID. It also writes the number of job
 * versions to keep, from its own configuration. */
#include "endpoints/internal.h"
#include "endpoints/operator/health.h"
#include "base/logging/log.h"
#include "base/logging/metric.h"

/* ---- objects written by a new leader ----------------------------------------------- */

static void scheduler_write_default(struct server *server, struct nm_arena *arena)
{
    struct nm_scheduler_set_config_request *req =
        NM_NEW(arena, nm_scheduler_set_config_request);

    req->config = NM_COPY(arena, nm_scheduler_configuration,
                          server_get_options(server)->scheduler
                              ? server_get_options(server)->scheduler
                              : store_scheduler_config(server_store(server)));
    server_propose_for_client(server, FSM_scheduler_config,
                              &nm_scheduler_set_config_request_schema, req, NULL, NULL);
}

static void autopilot_write_default(struct server *server, struct nm_arena *arena)
{
    struct nm_autopilot_set_config_request *req =
        NM_NEW(arena, nm_autopilot_set_config_request);

    req->config = NM_COPY(arena, nm_autopilot_config,
                          server_get_options(server)->autopilot
                              ? server_get_options(server)->autopilot
                              : store_autopilot_config(server_store(server)));
    server_propose_for_client(server, FSM_autopilot_config,
                              &nm_autopilot_set_config_request_schema, req, NULL, NULL);
}

/* Warns if the agent's configuration selects a rule for votes that the cluster lacks. */
static void autopilot_warn_ignored(struct server *server)
{
    const struct nm_autopilot_config *own = server_get_options(server)->autopilot;
    const struct nm_autopilot_config *used = store_autopilot_config(server_store(server));

    if (own && ((own->enable_custom_upgrades && !used->enable_custom_upgrades) ||
                (own->enable_redundancy_zones && !used->enable_redundancy_zones) ||
                (own->disable_upgrade_migration && !used->disable_upgrade_migration) ||
                (!own->cleanup_dead_servers && used->cleanup_dead_servers) ||
                (own->min_quorum && own->min_quorum != used->min_quorum)))
        log_warn("server",
                 "the autopilot block has no effect on an existing cluster, whose "
                 "settings differ; run 'nomad operator autopilot set-config'",
                 NULL);
}

/* The history needs the current and the latest stable version. Otherwise a rollback could
 * start an older tagged version, which no admission has examined. */
#define JOB_VERSIONS_MIN 2

static uint64_t options_get_job_versions(const struct server *server)
{
    int kept = server_get_options(server)->job_versions;

    return kept > 0 ? (uint64_t)NM_MAX(kept, JOB_VERSIONS_MIN)
                    : STORE_JOB_VERSIONS_DEFAULT;
}

void cluster_meta_propose(struct server *server, struct nm_cluster_metadata *cluster)
{
    cluster->job_versions = options_get_job_versions(server);
    server_propose_for_client(server, FSM_cluster_meta, &nm_cluster_metadata_schema,
                              cluster, NULL, NULL);
}

/* Writes the cluster ID and the number of job versions that this leader keeps. */
static void cluster_meta_write(struct server *server, struct nm_arena *arena)
{
    const struct nm_cluster_metadata *old = store_cluster_meta(server_store(server));
    struct nm_cluster_metadata *metadata = NM_NEW(arena, nm_cluster_metadata);
    char id[NM_UUID_LEN + 1];

    if (old) {
        metadata = NM_COPY(arena, nm_cluster_metadata, old);
    } else {
        env_uuid(server_env(server), id);
        metadata->cluster_id = id;
        metadata->create_time = server_now(server);
    }
    cluster_meta_propose(server, metadata);
}

static void configuration_write_missing(struct server *server, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)arg;
    if (!store_autopilot_config(server_store(server))->modify_index)
        autopilot_write_default(server, arena);
    else
        autopilot_warn_ignored(server);
    if (!store_scheduler_config(server_store(server))->modify_index)
        scheduler_write_default(server, arena);
    if (server_get_options(server)->job_versions == 1)
        log_warn("server",
                 "job_tracked_versions is raised to 2, because a rollback needs the "
                 "latest stable version",
                 NULL);
    if (!store_cluster_meta(server_store(server)) ||
        store_job_version_limit(server_store(server)) != options_get_job_versions(server))
        cluster_meta_write(server, arena);
}

/* ---- scheduler configuration ------------------------------------------------------- */

static int scheduler_config_run_get(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_scheduler_configuration_response *response = call->resp;
    const struct nm_scheduler_configuration *cfg =
        store_scheduler_config(endpoint_store(call));

    (void)error;
    response->scheduler_config = NM_COPY(call->arena, nm_scheduler_configuration, cfg);
    endpoint_set_index(call, cfg->modify_index);
    return 0;
}

static void scheduler_config_get(struct endpoint_call *call)
{
    struct nm_scheduler_configuration_response *response = call->resp;

    endpoint_read(call, &response->meta, NULL, scheduler_config_run_get);
}

static void scheduler_config_on_applied(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_scheduler_set_configuration_response *response = call->resp;

    response->updated = res->flag;
    response->meta.index = index;
    endpoint_reply(call);
}

static void scheduler_config_set(struct endpoint_call *call)
{
    const struct nm_scheduler_set_config_request *in = call->req;
    struct nm_scheduler_set_config_request *req =
        NM_COPY(call->arena, nm_scheduler_set_config_request, in);
    struct nm_scheduler_configuration *cfg = req->config;

    if (!cfg) {
        endpoint_fail_http(call, 400, "missing scheduler configuration");
        return;
    }
    if (nm_empty(cfg->scheduler_algorithm))
        cfg->scheduler_algorithm = "binpack";
    if (!nm_streq(cfg->scheduler_algorithm, "binpack") &&
        !nm_streq(cfg->scheduler_algorithm, "spread")) {
        endpoint_fail_http(call, 400, "invalid scheduler algorithm: %s",
                           cfg->scheduler_algorithm);
        return;
    }
    /* Clients for Nomad do not know this setting. Answers contain it only if it is on. */
    if (!NM_HAS(nm_scheduler_configuration, cfg, fair_share))
        cfg->fair_share = store_scheduler_config(endpoint_store(call))->fair_share;
    nm_set_bit(cfg, nm_scheduler_configuration_F_fair_share, cfg->fair_share);
    endpoint_propose(call, FSM_scheduler_config, req, scheduler_config_on_applied);
}

/* ---- servers ----------------------------------------------------------------------- */

/* Returns the UUID of a server, which is known from gossip. For an unknown server,
 * returns its number in Raft. */
static const char *raft_server_get_id(struct endpoint_call *call,
                                      const struct consensus_server *server)
{
    const struct cluster_member *member = member_by_id(call->server, server->id);

    if (server->id == server_id(call->server))
        return server_node_id(call->server);
    return member
               ? nm_arena_str(call->arena, member->node_id)
               : nm_arena_printf(call->arena, "%016llx", (unsigned long long)server->id);
}

static const char *raft_server_get_name(struct endpoint_call *call,
                                        const struct consensus_server *server,
                                        const char *unknown)
{
    const struct cluster_member *member = member_by_id(call->server, server->id);

    if (server->id == server_id(call->server))
        return server_full_name(call->server);
    return member ? nm_arena_str(call->arena, member->pub.name) : unknown;
}

static void raft_config_get(struct endpoint_call *call)
{
    struct nm_raft_configuration_response *response = call->resp;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(call->server), all);
    uint64_t leader = consensus_get_leader(server_consensus(call->server), NULL);

    for (size_t i = 0; i < n; i++) {
        struct nm_raft_server *server = NM_NEW(call->arena, nm_raft_server);

        server->id = raft_server_get_id(call, &all[i]);
        server->node = raft_server_get_name(call, &all[i], "(unknown)");
        server->address = nm_arena_str(call->arena, all[i].address);
        server->leader = all[i].id == leader;
        server->voter = all[i].role == CONSENSUS_VOTER;
        server->raft_protocol = "3";
        nm_list_push(call->arena, &response->servers, server);
    }
    endpoint_reply(call);
}

static void autopilot_config_get(struct endpoint_call *call)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(endpoint_store(call));
    struct nm_autopilot_config *config = call->resp,
                               *copy = NM_COPY(call->arena, nm_autopilot_config, cfg);

    nm_object_assign(&nm_autopilot_config_schema, config, copy, nm_arena_of(config));
    endpoint_reply(call);
}

static void autopilot_config_on_applied(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_autopilot_set_response *response = call->resp;

    response->updated = res->flag;
    response->meta.index = index;
    endpoint_reply(call);
}

static void autopilot_config_set(struct endpoint_call *call)
{
    const struct nm_autopilot_set_config_request *in = call->req;

    if (!in->config)
        endpoint_fail_http(call, 400, "missing autopilot configuration");
    else if (in->config->max_trailing_logs < 0 || in->config->min_quorum < 0)
        endpoint_fail_http(call, 400,
                           "MaxTrailingLogs and MinQuorum must not be negative");
    else
        endpoint_propose(call, FSM_autopilot_config, in, autopilot_config_on_applied);
}

/* Lower bound for the time without an answer after which a server counts as out of
 * contact. Shorter gaps are normal: servers answer ten times a second. */
#define CONTACT_MIN NM_SECOND

/* Returns whether a server has answered recently. Raft notices the death of a server some
 * seconds earlier than gossip. */
static bool raft_server_has_contact(struct server *server, int64_t silence)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(server_store(server));

    if (silence == INT64_MAX) /* no answer since this server became leader */
        silence = server_now(server) - server_leader_since(server);
    return silence <= NM_MAX(cfg->last_contact_threshold.ns, CONTACT_MIN);
}

#define LAG_MAX 250 /* entries; the default of Nomad's max_trailing_logs */

/* Returns whether the server could become leader: it answers, its log is nearly complete,
 * and its disk is writable. */
static bool raft_server_is_healthy(struct server *server,
                                   const struct consensus_server *consensus_server,
                                   const struct consensus_disk *disk, uint64_t last)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(server_store(server));
    const struct cluster_member *member = member_by_id(server, consensus_server->id);
    uint64_t lag = cfg->max_trailing_logs ? (uint64_t)cfg->max_trailing_logs : LAG_MAX;

    if (disk->full || disk->lost || disk->index + lag < last)
        return false;
    return consensus_server->id == server_id(server) ||
           (member && member_is_up(member) &&
            raft_server_has_contact(server,
                                    consensus_peer_silence_ns(server_consensus(server),
                                                              consensus_server->id)));
}

struct health_summary {
    bool healthy;
    int64_t failure_tolerance;
};

static struct health_summary health_summarize(struct server *server)
{
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t count = consensus_get_servers(server_consensus(server), all);
    struct health_summary summary = { .healthy = server_is_leader(server) };
    int64_t voters = 0, healthy_voters = 0;
    struct consensus_stats stats;

    consensus_get_stats(server_consensus(server), &stats);
    for (size_t i = 0; i < count; i++) {
        struct consensus_disk disk;
        bool healthy;

        consensus_get_disk(server_consensus(server), all[i].id, &disk);
        healthy = raft_server_is_healthy(server, &all[i], &disk, stats.commit_index);
        summary.healthy &= healthy;
        voters += all[i].role == CONSENSUS_VOTER;
        healthy_voters += all[i].role == CONSENSUS_VOTER && healthy;
    }
    /* Such a server is listed as alive, but has no copy of the state. */
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        summary.healthy &= !member_is_kept_out(server, member);
    summary.failure_tolerance = NM_MAX(healthy_voters - voters / 2 - 1, 0);
    return summary;
}

void operator_publish_health(struct server *server)
{
    struct nm_env *env = server_env(server);
    struct health_summary summary;

    if (!store_autopilot_config(server_store(server)))
        return;
    summary = health_summarize(server);
    env_measure(env, NM_M_AUTOPILOT_HEALTHY, NULL, NULL, summary.healthy);
    env_measure(env, NM_M_AUTOPILOT_TOLERANCE, NULL, NULL,
                (double)summary.failure_tolerance);
}

static void operator_get_health(struct endpoint_call *call)
{
    struct nm_operator_health_reply *reply = call->resp;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(call->server), all);
    struct health_summary summary = health_summarize(call->server);
    struct consensus_stats st;

    consensus_get_stats(server_consensus(call->server), &st);
    reply->healthy = summary.healthy;
    reply->failure_tolerance = summary.failure_tolerance;
    reply->voters = (nomad_strings){ 0, NM_GET_N(call->arena, 1, const char *) };
    for (size_t i = 0; i < n; i++) {
        struct nm_server_health *health = NM_NEW(call->arena, nm_server_health);
        const struct cluster_member *member = member_by_id(call->server, all[i].id);
        int64_t silence =
            consensus_peer_silence_ns(server_consensus(call->server), all[i].id);
        int64_t clock_offset = clocks_get_offset(call->server, all[i].id);
        bool self = all[i].id == server_id(call->server);
        struct consensus_disk disk;
        char text[40];

        nm_duration_text(self || silence == INT64_MAX ? 0 : silence, text);
        health->last_contact = nm_arena_str(call->arena, text);
        health->id = raft_server_get_id(call, &all[i]);
        health->name = raft_server_get_name(call, &all[i], "");
        health->address = nm_arena_str(call->arena, all[i].address);
        health->serf_status = self     ? nm_state_text(NM_MEMBER_ALIVE)
                              : member ? nm_arena_str(call->arena, member->pub.status)
                                       : "";
        health->version = NM_COMPAT_VERSION;
        health->leader = self && server_is_leader(call->server);
        consensus_get_disk(server_consensus(call->server), all[i].id, &disk);
        health->last_term = disk.term;
        health->last_index = server_state_index(call->server, disk.index);
        health->healthy =
            raft_server_is_healthy(call->server, &all[i], &disk, st.commit_index);
        if (clock_offset) {
            nm_duration_text(clock_offset, text);
            health->clock_offset = nm_arena_str(call->arena, text);
        }
        health->voter = all[i].role == CONSENSUS_VOTER;
        health->stable_since = nm_time_from_ns(server_leader_since(call->server));
        if (health->leader)
            reply->leader = health->id;
        if (health->voter)
            nm_strings_push(call->arena, &reply->voters, health->id);
        nm_list_push(call->arena, &reply->servers, health);
    }
    endpoint_reply(call);
}

/* Finds the server that the request names by UUID or address, and copies it to *ret.
 * Returns its Raft ID, or 0 if there is no such server. */
static uint64_t raft_server_find(struct endpoint_call *call,
                                 const struct nm_raft_peer_request *in,
                                 struct consensus_server *ret)
{
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(call->server), all);

    for (size_t i = 0; i < n; i++) {
        if ((!nm_empty(in->id) && nm_streq(in->id, raft_server_get_id(call, &all[i]))) ||
            (nm_empty(in->id) && nm_streq(in->address, all[i].address))) {
            *ret = all[i];
            return ret->id;
        }
    }
    return 0;
}

static void call_fail_unknown_server(struct endpoint_call *call, int http,
                                     const struct nm_raft_peer_request *in)
{
    endpoint_fail_http(call, http, "%s \"%s\" was not found in the Raft configuration",
                       nm_empty(in->id) ? "address" : "id",
                       nm_empty(in->id) ? in->address : in->id);
}

static void raft_server_on_removed(void *arg, const struct nm_error *error,
                                   uint64_t index)
{
    struct endpoint_call *call = arg;
    struct nm_generic_response *response = call->resp;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    response->meta.index = index;
    endpoint_reply(call);
}

static void raft_server_remove(struct endpoint_call *call)
{
    const struct nm_raft_peer_request *in = call->req;
    struct consensus_server server;

    if (raft_server_find(call, in, &server))
        consensus_remove_server(server_consensus(call->server), server.id,
                                raft_server_on_removed, call);
    else
        call_fail_unknown_server(call, 0, in);
}

static struct nm_raft_id_address *
raft_server_get_id_address(struct endpoint_call *call,
                           const struct consensus_server *server)
{
    struct nm_raft_id_address *address = NM_NEW(call->arena, nm_raft_id_address);

    address->id = raft_server_get_id(call, server);
    address->address = nm_arena_str(call->arena, server->address);
    return address;
}

#define TRANSFER_WAIT_NS (5 * NM_SECOND)

/* Answers when the chosen server leads. Raft gives up silently if that server is slow. */
static void leadership_wait_for_transfer(void *arg)
{
    struct endpoint_call *call = arg;
    uint64_t leader = consensus_get_leader(server_consensus(call->server), NULL);
    struct consensus_server to;

    if (leader && leader == raft_server_find(call, call->req, &to))
        endpoint_reply(call);
    else if (env_mono(server_env(call->server)) < call->deadline)
        endpoint_wait_until_ready(call, call->deadline, leadership_wait_for_transfer);
    else
        endpoint_fail_http(call, 500,
                           "the server has not become the leader in time; check it with "
                           "'nomad operator autopilot health', and try again");
}

static void leadership_transfer(struct endpoint_call *call)
{
    const struct nm_raft_peer_request *in = call->req;
    struct nm_leadership_transfer_response *response = call->resp;
    struct consensus_server to,
        self = { server_id(call->server), server_get_options(call->server)->rpc_address,
                 CONSENSUS_VOTER };
    struct nm_error error = { 0 };
    int rc;

    if (!nm_empty(in->id) && !nm_is_uuid(in->id)) {
        endpoint_fail_http(call, 400, "id must be a uuid: %s",
                           strlen(in->id) == NM_UUID_LEN ? "uuid is improperly formatted"
                                                         : "uuid string is wrong length");
        return;
    }
    if (!raft_server_find(call, in, &to)) {
        call_fail_unknown_server(call, 400, in);
        return;
    }
    response->from = raft_server_get_id_address(call, &self);
    response->to = raft_server_get_id_address(call, &to);
    response->noop = to.id == self.id;
    rc = response->noop
             ? 0
             : consensus_transfer_leadership(server_consensus(call->server), to.id);
    if (rc < 0) {
        nm_fail(&error, rc, "cannot transfer the leadership: %s", nm_code_text(rc));
        endpoint_fail(call, &error);
        return;
    }
    call->deadline = env_mono(server_env(call->server)) + TRANSFER_WAIT_NS;
    leadership_wait_for_transfer(call);
}

/* ---- system ------------------------------------------------------------------------ */

static void system_collect_garbage(struct endpoint_call *call)
{
    gc_force(call->server);
    endpoint_reply(call);
}

static void system_on_summaries_reconciled(struct endpoint_call *call, uint64_t index,
                                           const struct fsm_result *res)
{
    struct nm_generic_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void system_reconcile_summaries(struct endpoint_call *call)
{
    endpoint_propose(call, FSM_reconcile_summaries,
                     NM_NEW(call->arena, nm_generic_request),
                     system_on_summaries_reconciled);
}

/* ---- scaling policies -------------------------------------------------------------- */

static bool scaling_policy_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_scaling_policy *policy = row;
    struct endpoint_call *call = page->call;
    const struct nm_scaling_policy_list_request *in = call->req;

    if (!endpoint_ns_is_listed(call, nm_map_value(&policy->target, "Namespace")) ||
        !nm_has_prefix(policy->id, call->options->prefix))
        return false;
    if (!nm_empty(in->job) && !nm_streq(in->job, nm_map_value(&policy->target, "Job")))
        return false;
    return nm_empty(in->type) || nm_has_prefix(policy->type, in->type);
}

static void scaling_policy_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_scaling_policy_list_response *response = page->call->resp;
    const struct nm_scaling_policy *policy = endpoint_keep(page->call, row);
    struct nm_scaling_policy_list_stub *stub =
        NM_NEW(page->call->arena, nm_scaling_policy_list_stub);

    stub->id = policy->id;
    stub->enabled = policy->enabled;
    stub->type = policy->type;
    stub->target = policy->target;
    stub->create_index = policy->create_index;
    stub->modify_index = policy->modify_index;
    nm_list_push(page->call->arena, &response->policies, stub);
}

static int scaling_policy_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_scaling_policy_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_scaling_policies(endpoint_store(call), NULL),
        .schema = &nm_scaling_policy_schema,
        .ignores_filter = true,
        .forward = true,
        .keep = scaling_policy_is_listed,
        .add = scaling_policy_add_to_list,
    };

    response->policies = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_SCALING_POLICIES);
    return endpoint_page_run(&page, error);
}

static void scaling_policy_watch_list(struct endpoint_call *call,
                                      struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_SCALING_POLICIES);
}

static void scaling_policy_list(struct endpoint_call *call)
{
    struct nm_scaling_policy_list_response *response = call->resp;

    endpoint_read(call, &response->meta, scaling_policy_watch_list,
                  scaling_policy_run_list);
}

static int scaling_policy_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_scaling_policy_specific_request *in = call->req;
    struct nm_single_scaling_policy_response *response = call->resp;

    (void)error;
    response->policy =
        endpoint_keep(call, store_scaling_policy(endpoint_store(call), in->id));
    if (response->policy)
        endpoint_set_index(call, response->policy->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_SCALING_POLICIES);
    return 0;
}

static void scaling_policy_watch_get(struct endpoint_call *call,
                                     struct store_watch *watch)
{
    const struct nm_scaling_policy_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_SCALING_POLICIES, in->id, NULL);
}

static void scaling_policy_get(struct endpoint_call *call)
{
    struct nm_single_scaling_policy_response *response = call->resp;

    endpoint_read(call, &response->meta, scaling_policy_watch_get,
                  scaling_policy_run_get);
}

void rpc_operator_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_operator_scheduler_get, scheduler_config_get },
        { RPC_operator_scheduler_set, scheduler_config_set },
        { RPC_operator_raft_get, raft_config_get },
        { RPC_operator_autopilot_get, autopilot_config_get },
        { RPC_operator_autopilot_set, autopilot_config_set },
        { RPC_operator_health, operator_get_health },
        { RPC_operator_raft_remove, raft_server_remove },
        { RPC_operator_transfer, leadership_transfer },
        { RPC_system_gc, system_collect_garbage },
        { RPC_system_reconcile, system_reconcile_summaries },
        { RPC_scaling_list, scaling_policy_list },
        { RPC_scaling_get, scaling_policy_get },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
    server_leader_hook(server, "configuration", configuration_write_missing, NULL, NULL);
}

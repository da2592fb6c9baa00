/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Operator.*, System.* and Scaling.*: configuration and administration of a
 * cluster.
 *
 * A new leader writes the objects that a cluster needs and that are missing: scheduler
 * and autopilot configuration, and the cluster ID. It also writes the number of job
 * versions to keep, from its own configuration. */
#include "endpoints/internal.h"
#include "endpoints/operator/health.h"
#include "base/logging/metric.h"

/* ---- objects written by a new leader ----------------------------------------------- */

static void scheduler_write_default(struct server *s, struct nm_arena *a)
{
    struct nm_scheduler_set_config_request *req =
        NM_NEW(a, nm_scheduler_set_config_request);

    req->config = NM_COPY(a, nm_scheduler_configuration,
                          server_get_options(s)->scheduler
                              ? server_get_options(s)->scheduler
                              : store_scheduler_config(server_store(s)));
    server_propose_for_client(s, FSM_scheduler_config,
                              &nm_scheduler_set_config_request_schema, req, NULL, NULL);
}

static void autopilot_write_default(struct server *s, struct nm_arena *a)
{
    struct nm_autopilot_set_config_request *req =
        NM_NEW(a, nm_autopilot_set_config_request);

    req->config = NM_COPY(a, nm_autopilot_config,
                          server_get_options(s)->autopilot
                              ? server_get_options(s)->autopilot
                              : store_autopilot_config(server_store(s)));
    server_propose_for_client(s, FSM_autopilot_config,
                              &nm_autopilot_set_config_request_schema, req, NULL, NULL);
}

static uint64_t options_get_job_versions(const struct server *s)
{
    int kept = server_get_options(s)->job_versions;

    return kept > 0 ? (uint64_t)kept : STORE_JOB_VERSIONS_DEFAULT;
}

void cluster_meta_propose(struct server *server, struct nm_cluster_metadata *cluster)
{
    cluster->job_versions = options_get_job_versions(server);
    server_propose_for_client(server, FSM_cluster_meta, &nm_cluster_metadata_schema,
                              cluster, NULL, NULL);
}

/* Writes the cluster ID and the number of job versions that this leader keeps. */
static void cluster_meta_write(struct server *s, struct nm_arena *a)
{
    const struct nm_cluster_metadata *old = store_cluster_meta(server_store(s));
    struct nm_cluster_metadata *m = NM_NEW(a, nm_cluster_metadata);
    char id[NM_UUID_LEN + 1];

    if (old) {
        m = NM_COPY(a, nm_cluster_metadata, old);
    } else {
        env_uuid(server_env(s), id);
        m->cluster_id = id;
        m->create_time = server_now(s);
    }
    cluster_meta_propose(s, m);
}

static void configuration_write_missing(struct server *s, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();

    (void)arg;
    if (!store_autopilot_config(server_store(s))->modify_index)
        autopilot_write_default(s, a);
    if (!store_scheduler_config(server_store(s))->modify_index)
        scheduler_write_default(s, a);
    if (!store_cluster_meta(server_store(s)) ||
        store_job_version_limit(server_store(s)) != options_get_job_versions(s))
        cluster_meta_write(s, a);
}

/* ---- scheduler configuration ------------------------------------------------------- */

static int scheduler_config_run_get(struct srv_call *c, struct nm_error *e)
{
    struct nm_scheduler_configuration_response *r = c->resp;
    const struct nm_scheduler_configuration *cfg = store_scheduler_config(srv_store(c));

    (void)e;
    r->scheduler_config = NM_COPY(c->a, nm_scheduler_configuration, cfg);
    srv_set_index(c, cfg->modify_index);
    return 0;
}

static void scheduler_config_get(struct srv_call *c)
{
    struct nm_scheduler_configuration_response *r = c->resp;

    srv_read(c, &r->meta, NULL, scheduler_config_run_get);
}

static void scheduler_config_on_applied(struct srv_call *c, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_scheduler_set_configuration_response *r = c->resp;

    r->updated = res->flag;
    r->meta.index = index;
    srv_reply(c);
}

static void scheduler_config_set(struct srv_call *c)
{
    const struct nm_scheduler_set_config_request *in = c->req;
    struct nm_scheduler_set_config_request *req =
        NM_COPY(c->a, nm_scheduler_set_config_request, in);
    struct nm_scheduler_configuration *cfg = req->config;

    if (!cfg) {
        srv_fail_http(c, 400, "missing scheduler configuration");
        return;
    }
    if (nm_empty(cfg->scheduler_algorithm))
        cfg->scheduler_algorithm = "binpack";
    if (!nm_streq(cfg->scheduler_algorithm, "binpack") &&
        !nm_streq(cfg->scheduler_algorithm, "spread")) {
        srv_fail_http(c, 400, "invalid scheduler algorithm: %s",
                      cfg->scheduler_algorithm);
        return;
    }
    /* Clients for Nomad do not know this setting. Answers contain it only if it is on. */
    if (!NM_HAS(nm_scheduler_configuration, cfg, fair_share))
        cfg->fair_share = store_scheduler_config(srv_store(c))->fair_share;
    nm_set_bit(cfg, nm_scheduler_configuration_F_fair_share, cfg->fair_share);
    srv_propose(c, FSM_scheduler_config, req, scheduler_config_on_applied);
}

/* ---- servers ----------------------------------------------------------------------- */

/* Returns the UUID of a server, which is known from gossip. For an unknown server,
 * returns its number in Raft. */
static const char *raft_server_get_id(struct srv_call *c,
                                      const struct consensus_server *s)
{
    const struct member *m = member_by_id(c->s, s->id);

    if (s->id == server_id(c->s))
        return server_node_id(c->s);
    return m ? nm_arena_str(c->a, m->node_id)
             : nm_arena_printf(c->a, "%016llx", (unsigned long long)s->id);
}

static const char *raft_server_get_name(struct srv_call *c,
                                        const struct consensus_server *s,
                                        const char *unknown)
{
    const struct member *m = member_by_id(c->s, s->id);

    if (s->id == server_id(c->s))
        return server_full_name(c->s);
    return m ? nm_arena_str(c->a, m->pub.name) : unknown;
}

static void raft_config_get(struct srv_call *c)
{
    struct nm_raft_configuration_response *r = c->resp;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(c->s), all);
    uint64_t leader = consensus_get_leader(server_consensus(c->s), NULL);

    for (size_t i = 0; i < n; i++) {
        struct nm_raft_server *s = NM_NEW(c->a, nm_raft_server);

        s->id = raft_server_get_id(c, &all[i]);
        s->node = raft_server_get_name(c, &all[i], "(unknown)");
        s->address = nm_arena_str(c->a, all[i].address);
        s->leader = all[i].id == leader;
        s->voter = all[i].role == CONSENSUS_VOTER;
        s->raft_protocol = "3";
        nm_list_push(c->a, &r->servers, s);
    }
    srv_reply(c);
}

static void autopilot_config_get(struct srv_call *c)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(srv_store(c));
    struct nm_autopilot_config *r = c->resp,
                               *copy = NM_COPY(c->a, nm_autopilot_config, cfg);

    nm_object_assign(&nm_autopilot_config_schema, r, copy, nm_arena_of(r));
    srv_reply(c);
}

static void autopilot_config_on_applied(struct srv_call *c, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_autopilot_set_response *r = c->resp;

    r->updated = res->flag;
    r->meta.index = index;
    srv_reply(c);
}

static void autopilot_config_set(struct srv_call *c)
{
    const struct nm_autopilot_set_config_request *in = c->req;

    if (in->config)
        srv_propose(c, FSM_autopilot_config, in, autopilot_config_on_applied);
    else
        srv_fail_http(c, 400, "missing autopilot configuration");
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
                                   const struct consensus_server *s,
                                   const struct consensus_disk *disk, uint64_t last)
{
    const struct nm_autopilot_config *cfg = store_autopilot_config(server_store(server));
    const struct member *m = member_by_id(server, s->id);
    uint64_t lag = cfg->max_trailing_logs ? (uint64_t)cfg->max_trailing_logs : LAG_MAX;

    if (disk->full || disk->lost || disk->index + lag < last)
        return false;
    return s->id == server_id(server) ||
           (m && member_is_up(m) &&
            raft_server_has_contact(
                server, consensus_peer_silence_ns(server_consensus(server), s->id)));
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

static void operator_get_health(struct srv_call *c)
{
    struct nm_operator_health_reply *r = c->resp;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(c->s), all);
    struct health_summary summary = health_summarize(c->s);
    struct consensus_stats st;

    consensus_get_stats(server_consensus(c->s), &st);
    r->healthy = summary.healthy;
    r->failure_tolerance = summary.failure_tolerance;
    r->voters = (nomad_strings){ 0, NM_GET_N(c->a, 1, const char *) };
    for (size_t i = 0; i < n; i++) {
        struct nm_server_health *h = NM_NEW(c->a, nm_server_health);
        const struct member *m = member_by_id(c->s, all[i].id);
        int64_t silence = consensus_peer_silence_ns(server_consensus(c->s), all[i].id);
        int64_t clock_offset = clocks_get_offset(c->s, all[i].id);
        bool self = all[i].id == server_id(c->s);
        struct consensus_disk disk;
        char text[40];

        nm_duration_text(self || silence == INT64_MAX ? 0 : silence, text);
        h->last_contact = nm_arena_str(c->a, text);
        h->id = raft_server_get_id(c, &all[i]);
        h->name = raft_server_get_name(c, &all[i], "");
        h->address = nm_arena_str(c->a, all[i].address);
        h->serf_status = self ? "alive" : m ? nm_arena_str(c->a, m->pub.status) : "";
        h->version = NM_COMPAT_VERSION;
        h->leader = self && server_is_leader(c->s);
        consensus_get_disk(server_consensus(c->s), all[i].id, &disk);
        h->last_term = disk.term;
        h->last_index = server_state_index(c->s, disk.index);
        h->healthy = raft_server_is_healthy(c->s, &all[i], &disk, st.commit_index);
        if (clock_offset) {
            nm_duration_text(clock_offset, text);
            h->clock_offset = nm_arena_str(c->a, text);
        }
        h->voter = all[i].role == CONSENSUS_VOTER;
        h->stable_since = nm_time_from_ns(server_leader_since(c->s));
        if (h->leader)
            r->leader = h->id;
        if (h->voter)
            nm_strings_push(c->a, &r->voters, h->id);
        nm_list_push(c->a, &r->servers, h);
    }
    srv_reply(c);
}

/* Finds the server that the request names by UUID or address, and copies it to *ret.
 * Returns its Raft ID, or 0 if there is no such server. */
static uint64_t raft_server_find(struct srv_call *c,
                                 const struct nm_raft_peer_request *in,
                                 struct consensus_server *ret)
{
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server_consensus(c->s), all);

    for (size_t i = 0; i < n; i++) {
        if ((!nm_empty(in->id) && nm_streq(in->id, raft_server_get_id(c, &all[i]))) ||
            (nm_empty(in->id) && nm_streq(in->address, all[i].address))) {
            *ret = all[i];
            return ret->id;
        }
    }
    return 0;
}

static void call_fail_unknown_server(struct srv_call *c, int http,
                                     const struct nm_raft_peer_request *in)
{
    srv_fail_http(c, http, "%s \"%s\" was not found in the Raft configuration",
                  nm_empty(in->id) ? "address" : "id",
                  nm_empty(in->id) ? in->address : in->id);
}

static void raft_server_on_removed(void *arg, const struct nm_error *e, uint64_t index)
{
    struct srv_call *c = arg;
    struct nm_generic_response *r = c->resp;

    if (e) {
        srv_fail(c, e);
        return;
    }
    r->meta.index = index;
    srv_reply(c);
}

static void raft_server_remove(struct srv_call *c)
{
    const struct nm_raft_peer_request *in = c->req;
    struct consensus_server s;

    if (raft_server_find(c, in, &s))
        consensus_remove_server(server_consensus(c->s), s.id, raft_server_on_removed, c);
    else
        call_fail_unknown_server(c, 0, in);
}

static struct nm_raft_id_address *
raft_server_get_id_address(struct srv_call *c, const struct consensus_server *s)
{
    struct nm_raft_id_address *x = NM_NEW(c->a, nm_raft_id_address);

    x->id = raft_server_get_id(c, s);
    x->address = nm_arena_str(c->a, s->address);
    return x;
}

static void leadership_transfer(struct srv_call *c)
{
    const struct nm_raft_peer_request *in = c->req;
    struct nm_leadership_transfer_response *r = c->resp;
    struct consensus_server to,
        self = { server_id(c->s), server_get_options(c->s)->rpc_address,
                 CONSENSUS_VOTER };
    struct nm_error e = { 0 };
    int rc;

    if (!nm_empty(in->id) && !nm_is_uuid(in->id)) {
        srv_fail_http(c, 400, "id must be a uuid: %s",
                      strlen(in->id) == NM_UUID_LEN ? "uuid is improperly formatted"
                                                    : "uuid string is wrong length");
        return;
    }
    if (!raft_server_find(c, in, &to)) {
        call_fail_unknown_server(c, 400, in);
        return;
    }
    r->from = raft_server_get_id_address(c, &self);
    r->to = raft_server_get_id_address(c, &to);
    r->noop = to.id == self.id;
    rc = r->noop ? 0 : consensus_transfer_leadership(server_consensus(c->s), to.id);
    if (rc < 0) {
        nm_fail(&e, rc, "cannot transfer the leadership: %s", nm_code_text(rc));
        srv_fail(c, &e);
        return;
    }
    srv_reply(c);
}

/* ---- system ------------------------------------------------------------------------ */

static void system_collect_garbage(struct srv_call *c)
{
    gc_force(c->s);
    srv_reply(c);
}

static void system_on_summaries_reconciled(struct srv_call *c, uint64_t index,
                                           const struct fsm_result *res)
{
    struct nm_generic_response *r = c->resp;

    (void)res;
    r->meta.index = index;
    srv_reply(c);
}

static void system_reconcile_summaries(struct srv_call *c)
{
    srv_propose(c, FSM_reconcile_summaries, NM_NEW(c->a, nm_generic_request),
                system_on_summaries_reconciled);
}

/* ---- scaling policies -------------------------------------------------------------- */

static bool scaling_policy_is_listed(struct srv_call *c,
                                     const struct nm_scaling_policy *p)
{
    const struct nm_scaling_policy_list_request *in = c->req;

    if (!srv_ns_is_listed(c, nm_map_value(&p->target, "Namespace")) ||
        !nm_has_prefix(p->id, c->q->prefix))
        return false;
    if (!nm_empty(in->job) && !nm_streq(in->job, nm_map_value(&p->target, "Job")))
        return false;
    return nm_empty(in->type) || nm_has_prefix(p->type, in->type);
}

static int scaling_policy_run_list(struct srv_call *c, struct nm_error *e)
{
    struct nm_scaling_policy_list_response *r = c->resp;
    struct store_iter it = store_scaling_policies(srv_store(c), NULL);
    const struct nm_scaling_policy *p;

    (void)e;
    r->policies = (nm_list){ 0, NM_GET_N(c->a, 1, void *) };
    while ((p = store_next(&it)) != NULL) {
        struct nm_scaling_policy_list_stub *st;

        if (!scaling_policy_is_listed(c, p))
            continue;
        srv_keep(c, p);
        st = NM_NEW(c->a, nm_scaling_policy_list_stub);
        st->id = p->id;
        st->enabled = p->enabled;
        st->type = p->type;
        st->target = p->target;
        st->create_index = p->create_index;
        st->modify_index = p->modify_index;
        nm_list_push(c->a, &r->policies, st);
    }
    srv_set_index_from_one(c, STORE_SCALING_POLICIES);
    return 0;
}

static void scaling_policy_watch_list(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_SCALING_POLICIES);
}

static void scaling_policy_list(struct srv_call *c)
{
    struct nm_scaling_policy_list_response *r = c->resp;

    srv_read(c, &r->meta, scaling_policy_watch_list, scaling_policy_run_list);
}

static int scaling_policy_run_get(struct srv_call *c, struct nm_error *e)
{
    const struct nm_scaling_policy_specific_request *in = c->req;
    struct nm_single_scaling_policy_response *r = c->resp;

    (void)e;
    r->policy = srv_keep(c, store_scaling_policy(srv_store(c), in->id));
    if (r->policy)
        srv_set_index(c, r->policy->modify_index);
    else
        srv_set_index_from_one(c, STORE_SCALING_POLICIES);
    return 0;
}

static void scaling_policy_watch_get(struct srv_call *c, struct store_watch *w)
{
    const struct nm_scaling_policy_specific_request *in = c->req;

    store_watch_key(w, STORE_BY_SCALING_POLICIES, in->id, NULL);
}

static void scaling_policy_get(struct srv_call *c)
{
    struct nm_single_scaling_policy_response *r = c->resp;

    srv_read(c, &r->meta, scaling_policy_watch_get, scaling_policy_run_get);
}

void rpc_operator_init(struct server *s)
{
    static const struct srv_row rows[] = {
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

    srv_register(s, rows, NM_COUNT(rows));
    server_leader_hook(s, "configuration", configuration_write_missing, NULL, NULL);
}

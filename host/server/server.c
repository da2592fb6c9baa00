/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the parts of a server and connects them. Order of creation:
 *
 *    store, fsm_init          the empty state
 *    sched                    follows every change of the store
 *    broker, blocked          filled only on the leader
 *    duties (leader.c)        heartbeats, planner, evaluations, then those of the methods
 *    consensus                restores the state and applies entries to it
 *
 * The order of the duties matters: evaluations start after the planner, because they fill
 * the broker. */
#include "server/internal.h"
#include "server/scaling/task_size.h"
#include "server/state/restore.h"
#include "server/evaluation/fiber_queue.h"

#include "base/logging/log.h"

#include <fcntl.h>

#define DEV_SEGMENT (4u << 20)
/* bytes in one piece of a snapshot; writing a piece takes much less than a millisecond */
#define SNAPSHOT_PIECE (12u << 10)
#define PACK_IDLE_NS NM_SECOND

void server_die(struct server *server, const char *what)
{
    if (server->dead)
        return;
    server->dead = true;
    if (!server->o.fatal)
        abort();
    server->o.fatal(server->o.arg, what);
}

/* Each log entry packs some allocations. Without this function, an idle server would keep
 * all that a large change has opened, and the next small changes would pay for them. */
static void server_pack_allocs(void *arg)
{
    struct server *server = arg;

    store_pack_some_allocs(server->store);
    if (store_has_allocs_to_pack(server->store))
        env_timer(server->env, &server->pack_timer, 0, server_pack_allocs, server);
}

void server_schedule_packing(struct server *server)
{
    if (!server->stopping && !server->pack_timer.armed &&
        store_has_allocs_to_pack(server->store))
        env_timer(server->env, &server->pack_timer, 0, server_pack_allocs, server);
}

/* ---- callbacks of the consensus ---------------------------------------------------- */
static void server_on_apply(void *arg, const struct consensus_entry *entry)
{
    struct server *server = arg;

    if (server->dead)
        return;
    env_timer(server->env, &server->pack_timer, PACK_IDLE_NS, server_pack_allocs, server);
    propose_apply(server, entry);
}

static void server_on_elected(void *arg, uint64_t term)
{
    leader_start_term(arg, term);
}

static void server_on_leadership_lost(void *arg)
{
    leader_end_term(arg);
}

static void server_on_advanced(void *arg)
{
    readiness_report_changes(arg);
}

static void server_send_message(void *arg, uint64_t to, const char *address,
                                const void *bytes, size_t size)
{
    struct server *server = arg;
    const struct cluster_member *member = member_by_id(server, to);

    struct nm_buf out = { 0 };

    if (!server->o.send)
        return;
    if (member_ignores_origin(member))
        nm_buf_put(&out, bytes, size);
    else
        origin_add_to_message(server, bytes, size, &out);
    /* Prefer the address from the gossip: `address` comes from the Raft log, and is the
     * address that the server had when it was added. */
    if (member && !member->doubted && !member->foreign)
        address = member->rpc_address;
    progress_remind(server, to, address);
    server->o.send(server->o.arg, to, address, out.p, out.n);
    nm_buf_done(&out);
}

static void *server_begin_snapshot(void *arg, uint64_t index)
{
    struct server *server = arg;

    return fsm_snapshot_begin_full(server->baseline, server_state_index(server, index));
}

static void *server_begin_increment(void *arg, uint64_t index)
{
    struct server *server = arg;

    if (!server_cluster_speaks(server, SERVER_SPEAKS_INCREMENTS))
        return NULL;
    return fsm_snapshot_begin_increment(server->baseline,
                                        server_state_index(server, index));
}

static int server_write_snapshot_piece(void *arg, void *snap, struct nm_buf *out)
{
    (void)arg;
    return fsm_snapshot_next(snap, out, SNAPSHOT_PIECE);
}

static void snapshot_free_some(void *arg)
{
    struct server *server = arg;

    if (fsm_snapshot_end_some(server->over))
        server->over = NULL;
    else
        env_timer(server->env, &server->over_timer, 0, snapshot_free_some, server);
}

void server_end_snapshot(struct server *server, struct fsm_snapshot *sn)
{
    fsm_snapshot_end(server->over);
    server->over = sn;
    if (sn)
        env_timer(server->env, &server->over_timer, 0, snapshot_free_some, server);
}

static void server_on_snapshot_end(void *arg, void *snap)
{
    server_end_snapshot(arg, snap);
}

static void server_on_restore(void *arg, uint64_t index, struct consensus_saved *take)
{
    restore_snapshot(arg, index, take);
}

static void server_on_fatal(void *arg, const char *what)
{
    server_die(arg, what);
}

/* ---- callbacks of the other parts -------------------------------------------------- */
static void server_on_change(int table, const void *old_, const void *new_,
                             uint64_t index, void *arg)
{
    struct server *server = arg;

    (void)index;
    sched_on_change(server->sched, table, old_, new_);
    fsm_baseline_on_change(server->baseline, table, old_, new_);
}

static void server_on_restored(struct server *server, uint64_t index,
                               const struct fsm_fact *fact, void *arg)
{
    (void)index;
    (void)arg;
    if (fact->kind == FACT_RESTORED)
        leader_restart_duties(server);
}

static struct broker_usage server_get_usage(void *arg, const char *ns)
{
    const struct quota_use *use = &store_usage(((struct server *)arg)->store, ns)->use;
    struct broker_usage sum = { 0 };

    for (uint32_t i = 0; i < use->n; i++) {
        sum.cpu += (double)use->pool[i].sum.cpu;
        sum.memory += (double)use->pool[i].sum.memory;
    }
    return sum;
}

static int64_t server_get_debt(void *arg, const char *ns)
{
    return fiber_queue_get_debt(((struct server *)arg)->fiber_queue, ns);
}

static void server_on_broker_ready(void *arg)
{
    planner_wake(((struct server *)arg)->planner);
}

static void server_on_unblock(void *arg, const struct nm_eval *eval, const char *token)
{
    struct server *server = arg;

    broker_enqueue(server->broker, eval, token);
}

static bool server_eval_delays_steps(void *arg, const struct nm_eval *eval)
{
    const struct server *server = arg;
    const struct nm_job *job = store_job(server->store, eval->namespace, eval->job_id);
    const struct nm_node *node = store_node(server->store, nm_s(eval->node_id));

    /* The end of the job is also a step that waits while the node is only ineligible. */
    if (node && nm_state_is(node->status, NM_NODE_READY) && !sched_node_ready(node))
        return true;
    return job && order_job_delays_steps(server, job);
}

static void server_on_duplicate(void *arg)
{
    evals_schedule_duplicates(((struct server *)arg)->evals);
}

/* ---- options ----------------------------------------------------------------------- */
static const char *option_or_default(struct server *server, const char *value,
                                     const char *dflt)
{
    return nm_arena_str(server->arena, nm_empty(value) ? dflt : value);
}

/* Stores the options with their defaults in server->o, which does not change afterwards.
 */
static void options_settle(struct server *server, const struct server_options *options)
{
    struct server_options all = *options, *server_options = &all;

    server_options->region = option_or_default(server, options->region, "global");
    server_options->datacenter = option_or_default(server, options->datacenter, "dc1");
    server_options->name = option_or_default(server, options->name, "server");
    server_options->rpc_address =
        option_or_default(server, options->rpc_address, "127.0.0.1:4647");
    server_options->gossip_address =
        option_or_default(server, options->gossip_address, "127.0.0.1:4648");
    server_options->data_dir = option_or_default(server, options->data_dir, "server");
    server_options->node_id = nm_arena_str(server->arena, options->node_id);
    server_options->oidc_issuer = nm_arena_str(server->arena, options->oidc_issuer);
    server_options->dns_domain =
        nm_empty(options->dns_domain)
            ? "nomad"
            : nm_arena_strn(server->arena, options->dns_domain,
                            strlen(options->dns_domain) -
                                nm_has_suffix(options->dns_domain, "."));
    server_options->authoritative_region =
        option_or_default(server, options->authoritative_region, server_options->region);
    server_options->replication_token =
        option_or_default(server, options->replication_token, "");
    server_options->zone = option_or_default(server, options->zone, "");
    server_options->upgrade_version =
        option_or_default(server, options->upgrade_version, "");
    server->authoritative =
        nm_streq(server_options->authoritative_region, server_options->region);
    server_options->peers = NULL;
    if (!server_options->bootstrap_expect)
        server_options->bootstrap_expect = 1;
    if (!server_options->min_heartbeat_ttl_ns)
        server_options->min_heartbeat_ttl_ns = 10 * NM_SECOND;
    if (server_options->max_heartbeats_per_second <= 0)
        server_options->max_heartbeats_per_second = 50;
    if (!server_options->heartbeat_grace_ns)
        server_options->heartbeat_grace_ns = 10 * NM_SECOND;
    if (!server_options->intro_ttl_ns)
        server_options->intro_ttl_ns = 5 * NM_MINUTE;
    if (!server_options->intro_ttl_max_ns)
        server_options->intro_ttl_max_ns = 30 * NM_MINUTE;
    if (!server_options->failover_heartbeat_ttl_ns)
        server_options->failover_heartbeat_ttl_ns = 5 * NM_MINUTE;
#define K(name, usual)                                                                   \
    if (!server_options->keep.name##_ns)                                                 \
        server_options->keep.name##_ns = usual;
#include "server/state/keep.tbl.h"
#undef K
    server_options->search.max_objects =
        server_options->search.max_objects ? server_options->search.max_objects : 20;
    server_options->search.results =
        server_options->search.results ? server_options->search.results : 100;
    server_options->search.term_min =
        server_options->search.term_min ? server_options->search.term_min : 2;
    server_options->events = server_options->events ? server_options->events : 100;
    server_options->source_max =
        server_options->source_max ? server_options->source_max : 1000000;
    if (!server_options->segment_bytes && server_options->dev)
        server_options->segment_bytes = DEV_SEGMENT;
    memcpy((void *)(uintptr_t)&server->o, server_options, sizeof *server_options);
    server->replication_token = server_options->replication_token;
    server->verify_node_names = server->o.verify_node_names;
    snprintf(server->name_region, sizeof server->name_region, "%s.%s",
             server_options->name, server_options->region);
}

/* Sets the server's ID from the options, or from the data directory. The first start
 * creates the ID. So does a start after the loss of the log: under its old ID, the server
 * could vote twice in a term, or for a server that lacks the lost entries. */
static int node_id_load(struct server *server, struct nm_error *error)
{
    struct nm_env *env = server->env;
    _cleanup_free_ char *path = nm_asprintf("%s/node-id", server->o.data_dir);
    _cleanup_free_ char *tmp = nm_asprintf("%s/node-id.tmp", server->o.data_dir);
    int fd, r;

    if (!nm_empty(server->o.node_id)) {
        snprintf(server->node_id, sizeof server->node_id, "%s", server->o.node_id);
        return 0;
    }
    fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    if (fd >= 0) {
        ssize_t n = env->fs.pread(env, fd, server->node_id, NM_UUID_LEN, 0);

        env->fs.close(env, fd);
        if (n != NM_UUID_LEN || !nm_is_uuid(server->node_id))
            return nm_fail(error, -NM_ECORRUPT, "'%s' does not contain a valid node ID",
                           path);
        if (!origin_lacks_log(server))
            return 0;
        log_warn("server",
                 "this server has lost its Raft log, and continues with a new ID",
                 "previous_id", server->node_id, NULL);
    }
    env_uuid(env, server->node_id);
    fd = env->fs.open(env, tmp, O_CREAT | O_TRUNC | O_RDWR | O_CLOEXEC, 0600);
    if (fd < 0)
        return nm_fail(error, fd, "cannot create '%s': %s", tmp, nm_code_text(fd));
    r = (int)env->fs.pwrite(env, fd, server->node_id, NM_UUID_LEN, 0);
    if (r >= 0)
        r = env->fs.sync(env, fd);
    env->fs.close(env, fd);
    if (r >= 0)
        r = env->fs.rename(env, tmp, path);
    if (r >= 0) /* The ID must be durable before the new log is. */
        r = fs_sync_dir(env, server->o.data_dir);
    return r < 0 ? nm_fail(error, r, "cannot write '%s': %s", path, nm_code_text(r)) : 0;
}

static int identity_load(struct server *server, const struct server_options *options,
                         struct nm_error *error)
{
    int r = server->env->fs.mkdir(server->env, server->o.data_dir, 0700);

    if (r < 0)
        return nm_fail(error, r, "cannot create the directory '%s': %s",
                       server->o.data_dir, nm_code_text(r));
    r = node_id_load(server, error);
    if (r < 0)
        return r;
    server->id = member_id(server->node_id);
    for (size_t i = 0; i < options->peers_n; i++)
        if (nm_streq(options->peers[i].address, server->o.rpc_address))
            server->id = options->peers[i].id;
    return 0;
}

static int server_new_consensus(struct server *server,
                                const struct server_options *options,
                                struct nm_error *error)
{
    static const struct consensus_callbacks cb = {
        .apply = server_on_apply,
        .became_leader = server_on_elected,
        .lost_leader = server_on_leadership_lost,
        .send = server_send_message,
        .snapshot_begin = server_begin_snapshot,
        .snapshot_begin_increment = server_begin_increment,
        .snapshot_next = server_write_snapshot_piece,
        .snapshot_end = server_on_snapshot_end,
        .snapshot_restore = server_on_restore,
        .fatal = server_on_fatal,
        .advanced = server_on_advanced,
    };
    _cleanup_free_ char *dir = nm_asprintf("%s/log", server->o.data_dir);
    struct consensus_server first[CONSENSUS_SERVERS_MAX];
    struct consensus_options co = { .id = server->id,
                                    .address = server->o.rpc_address,
                                    .dir = dir,
                                    .segment_bytes = server->o.segment_bytes,
                                    .election_ns = server->o.election_ns,
                                    .snapshot_entries = server->o.snapshot_entries,
                                    .trailing_entries = server->o.trailing_entries,
                                    .bootstrap = first };

    for (size_t i = 0; i < options->peers_n && i < CONSENSUS_SERVERS_MAX; i++)
        first[co.bootstrap_n++] =
            (struct consensus_server){ options->peers[i].id, options->peers[i].address,
                                       CONSENSUS_VOTER };
    if (options->peers_n == 0 && server->o.bootstrap_expect == 1 &&
        !options->searches_first && !origin_is_known(server))
        first[co.bootstrap_n++] =
            (struct consensus_server){ server->id, server->o.rpc_address,
                                       CONSENSUS_VOTER };
    return consensus_new(server->o.log_env ? server->o.log_env : server->env, &co, &cb,
                         server, &server->consensus, error);
}

/* ---- creation and end -------------------------------------------------------------- */
static void server_new_parts(struct server *server)
{
    struct broker_options bo = { .on_ready = server_on_broker_ready,
                                 .get_usage = server_get_usage,
                                 .get_debt = server_get_debt,
                                 .arg = server };
    struct blocked_options ko = { .unblock = server_on_unblock,
                                  .on_duplicate = server_on_duplicate,
                                  .delays_steps = server_eval_delays_steps,
                                  .arg = server };

    server->store = store_new();
    fsm_init(server->store);
    server->baseline = fsm_baseline_new(server->store);
    server->sched = sched_new(server->store);
    server->fiber_queue = fiber_queue_new(server->env, server->o.slice);
    store_on_change(server->store, server_on_change, server);
    bo.seed = nm_rng_u64(&server->rng);
    server->broker = broker_new(server->env, &bo);
    server->blocked = blocked_new(server->env, &ko);
    server->heartbeat = heartbeat_new(server);
    server->planner = planner_new(server);
    server->evals = evals_new(server);
    server->members = members_new(server);
    server->form = form_new(server);
    origin_new(server);
    server->cluster_version = stored_number_new(server, "cluster-version");
    server->progress = progress_new(server);
    server_on_fact(server, server_on_restored, NULL);
}

/* Creates the duties of the leader that exist only in a server with RPC methods
 * (server_options.methods). */
static void duties_init(struct server *server)
{
    server->locks = nm_map_new();
    keyring_init(server);
    deploy_init(server);
    periodic_init(server);
    gc_init(server);
    drain_init(server);
    csi_init(server);
    rollout_init(server);
    failover_init(server);
    order_watcher_init(server);
    health_watcher_init(server);
    tombstones_init(server);
    task_sizes_init(server);
}

static void duties_free(struct server *server)
{
    task_sizes_free(server);
    tombstones_free(server);
    health_watcher_free(server);
    order_watcher_free(server);
    failover_free(server);
    rollout_free(server);
    csi_free(server);
    drain_free(server);
    gc_free(server);
    periodic_free(server);
    deploy_free(server);
    keyring_free(server);
    assert(nm_map_count(server->locks) == 0);
    nm_map_free(server->locks);
}

int server_new(struct nm_env *env, const struct server_options *options,
               struct rpc_server *rpc, struct server **ret, struct nm_error *reterr)
{
    struct server *server = nm_alloc(sizeof *server);
    uint64_t seed;
    int r;

    nm_assert_loop();
    server->env = env;
    server->rpc = rpc;
    server->arena = nm_arena_new();
    server->proposed_bytes = nm_map_new();
    nm_list_init(&server->refused);
    nm_list_init(&server->written);
    nm_list_init(&server->client_proposals);
    nm_list_init(&server->node_searches);
    nm_list_init(&server->replaced);
    env->entropy(env, &seed, sizeof seed);
    nm_rng_seed(&server->rng, seed);
    options_settle(server, options);
    r = identity_load(server, options, reterr);
    if (r >= 0) {
        server_new_parts(server);
        r = recover_from_peers(server, reterr);
    }
    if (r >= 0) {
        r = server_new_consensus(server, options, reterr);
    }
    if (r >= 0) {
        if (options->methods) {
            duties_init(server);
            options->methods->init(server);
        }
        server->methods = options->methods;
        *ret = server;
        return 0;
    }
    server_free(server);
    return r;
}

int server_start(struct server *server, struct nm_error *reterr)
{
    int r = consensus_start(server->consensus, reterr);

    if (r >= 0)
        progress_check_files(server);
    server->started = r >= 0;
    return r;
}

static void server_on_stopped(void *arg)
{
    struct server *server = arg;

    server->stop_done(server->stop_arg);
}

void server_stop(struct server *server, void (*done)(void *arg), void *arg)
{
    nm_assert_loop();
    server->stop_done = done;
    server->stop_arg = arg;
    server_hand_over_leadership(server);
    leader_end_term(server);
    server->stopping = true;
    server->env->defer(server->env, server_on_stopped, server);
}

bool server_hand_over_leadership(struct server *server)
{
    struct consensus_server all[CONSENSUS_SERVERS_MAX];

    return server->leader && consensus_get_servers(server->consensus, all) > 1 &&
           consensus_transfer_leadership(server->consensus, 0) == 0;
}

void server_free(struct server *server)
{
    if (!server)
        return;
    server->stopping = true;
    leader_end_term(server);
    consensus_free(server->consensus); /* calls the callbacks of all pending proposals */
    propose_cancel_encoding(server);
    propose_cancel_decoding(server);
    restore_free(server);
    backup_restore_cancel(server);
    propose_report_refused(server);
    node_evals_cancel_all(server);
    env_timer_cancel(server->env, &server->asked_timer);
    env_timer_cancel(server->env, &server->over_timer);
    env_timer_cancel(server->env, &server->pack_timer);
    fsm_snapshot_end(nm_take(&server->over));
    if (server->methods) {
        server->methods->free(server);
        duties_free(server);
    }
    fiber_queue_free(server->fiber_queue);
    form_free(server->form);
    origin_free(server);
    stored_number_free(server->cluster_version);
    progress_free(server->progress);
    members_free(server->members);
    evals_free(server->evals);
    planner_free(server->planner);
    heartbeat_free(server->heartbeat);
    blocked_free(server->blocked);
    broker_free(server->broker);
    sched_free(server->sched);
    store_free(server->store);
    fsm_baseline_free(server->baseline);
    env_timer_cancel(server->env, &server->leader_retry);
    nm_map_free(server->proposed_bytes);
    nm_arena_free(server->arena);
    free(server);
}

void server_receive(struct server *server, uint64_t from, const void *bytes, size_t size)
{
    if (server->started && !server->dead && !form_receive(server, from, bytes, size) &&
        !named_receive(server, from, bytes, size) &&
        !progress_receive(server, from, bytes, size) &&
        origin_strip_from_message(server, from, &bytes, &size))
        consensus_receive(server->consensus, from, bytes, size);
}

void server_incoming_closed(struct server *server, uint64_t id)
{
    if (server->started && !server->dead)
        consensus_receive_closed(server->consensus, id);
}

void server_outgoing_closed(struct server *server, uint64_t id)
{
    if (server->started && !server->dead)
        consensus_send_closed(server->consensus, id);
}

void server_set_verify_node_names(struct server *server, bool verifies)
{
    server->verify_node_names = verifies;
}

bool server_verifies_node_names(const struct server *server)
{
    return server->verify_node_names;
}

void server_set_replication_token(struct server *server, const char *token)
{
    server->replication_token = nm_arena_str(server->arena, token);
}

/* ---- access ------------------------------------------------------------------------ */
bool server_is_leader(const struct server *server)
{
    return server->leader;
}

bool server_is_ready(const struct server *server)
{
    return server->leader && server->ready && !server->stopping && !server->dead;
}

bool server_lacks_root_key(const struct server *server)
{
    return server->keyring && keyring_is_locked(server->keyring);
}

int server_check_reports(const struct server *server, struct nm_error *reterr)
{
    if (server_lacks_root_key(server))
        return nm_fail_http(reterr, 503,
                            "the server cannot decrypt its root key, so it accepts no "
                            "reports of nodes: check its log and its key service");
    if (!server_leader_address(server) || !consensus_is_stalled(server->consensus))
        return 0;
    return nm_fail_http(reterr, 503,
                        "the servers cannot store changes: check their disks with "
                        "\"nomad operator autopilot health\"");
}

const char *server_leader_address(const struct server *server)
{
    const char *address = NULL;
    const struct cluster_member *member =
        member_by_id(server, consensus_get_leader(server->consensus, &address));

    return member && address ? member->rpc_address : address;
}

struct store *server_store(const struct server *server)
{
    return server->store;
}

const char *server_region(const struct server *server)
{
    return server->o.region;
}

const char *server_node_id(const struct server *server)
{
    return server->node_id;
}

uint64_t server_id(const struct server *server)
{
    return server->id;
}

const struct server_options *server_get_options(const struct server *server)
{
    return &server->o;
}

const char *server_full_name(const struct server *server)
{
    return server->name_region;
}

struct nm_env *server_env(const struct server *server)
{
    return server->env;
}

struct rpc_server *server_rpc(const struct server *server)
{
    return server->rpc;
}

struct nm_arena *server_arena(const struct server *server)
{
    return server->arena;
}

int64_t server_now(const struct server *server)
{
    return env_now(server->env);
}

bool server_is_stopping(const struct server *server)
{
    return server->stopping;
}

bool server_is_authoritative(const struct server *server)
{
    return server->authoritative;
}

const char *server_replication_token(const struct server *server)
{
    return server->replication_token;
}

int64_t server_leader_since(const struct server *server)
{
    return server->leader_since;
}

uint8_t server_applied_command(const struct server *server)
{
    return server->applying;
}

struct consensus *server_consensus(const struct server *server)
{
    return server->consensus;
}

struct sched *server_sched(const struct server *server)
{
    return server->sched;
}

struct fiber_queue *server_fiber_queue(const struct server *server)
{
    return server->fiber_queue;
}

struct broker *server_broker(const struct server *server)
{
    return server->broker;
}

struct blocked_evals *server_blocked(const struct server *server)
{
    return server->blocked;
}

struct keyring *server_keyring(const struct server *server)
{
    return server->keyring;
}

void *server_endpoints(const struct server *server)
{
    return server->endpoints;
}

struct nm_rng *server_rng(struct server *server)
{
    return &server->rng;
}

void server_set_endpoints(struct server *server, void *endpoints)
{
    server->endpoints = endpoints;
}

static void configuration_format(const struct server *server,
                                 const struct consensus_server *v, size_t n,
                                 struct nm_buf *out)
{
    nm_buf_putc(out, '[');
    for (size_t i = 0; i < n; i++) {
        const struct cluster_member *member = member_by_id(server, v[i].id);

        nm_buf_printf(out, "%s{Suffrage:%s ID:%s Address:%s}", i ? " " : "",
                      v[i].role == CONSENSUS_VOTER ? "Voter" : "Nonvoter",
                      v[i].id == server->id ? server->node_id
                      : member              ? member->node_id
                                            : "",
                      v[i].address);
    }
    nm_buf_putc(out, ']');
}

void server_stats(const struct server *server,
                  void (*fn)(const char *name, const char *value, void *arg), void *arg)
{
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];
    struct consensus_stats st;
    size_t n = consensus_get_servers(server->consensus, servers);
    struct nm_buf conf = { 0 };
    char text[64];

    consensus_get_stats(server->consensus, &st);
    const struct {
        const char *name;
        uint64_t value;
    } numbers[] = { { "applied_index", server_state_index(server, st.applied_index) },
                    { "commit_index", server_state_index(server, st.commit_index) },
                    { "fsm_pending", st.pending },
                    { "last_log_index", server_state_index(server, st.durable_index) },
                    { "last_log_term", st.durable_term },
                    { "last_snapshot_index",
                      server_state_index(server, st.snapshot_index) },
                    { "last_snapshot_term", st.snapshot_term },
                    { "latest_configuration_index", st.configuration_index },
                    { "num_peers", n ? n - 1 : 0 },
                    { "term", st.term } };
    for (size_t i = 0; i < NM_COUNT(numbers); i++) {
        snprintf(text, sizeof text, "%llu", (unsigned long long)numbers[i].value);
        fn(numbers[i].name, text, arg);
    }
    fn("state", st.state, arg);
    configuration_format(server, servers, n, &conf);
    fn("latest_configuration", nm_buf_cstr(&conf), arg);
    nm_buf_done(&conf);
    nm_duration_text(NM_MAX(st.last_contact_ns, 0), text);
    fn("last_contact",
       st.last_contact_ns < 0 ? "never"
       : st.last_contact_ns   ? text
                              : "0",
       arg);
}

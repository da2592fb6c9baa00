/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates clusters that agree on a log. The consensus and write-ahead log modules are
 * real; the replicated state is only a hash, and a seed determines all faults.
 *
 *   sim_consensus one      one server: crashes during any file operation, partial
 *                          writes, full disks, failing fsync
 *   sim_consensus three    three servers: the same faults, and partitions, one-way cuts,
 *                          lost, delayed, reordered and duplicated messages, transfers
 *                          of leadership
 *   sim_consensus members  up to five servers that join and leave
 *   sim_consensus lost     three servers: now and then, one of them restarts with an
 *                          older disk, a truncated log or no log, or the disk of the
 *                          leader is full
 *   sim_consensus restore  "one", "three" and "members" in turn, while leaders replace
 *                          the state; at the end, the leader's snapshot is damaged
 *   sim_consensus moved    "three" and "members" in turn; each server starts with files
 *                          that were moved to another disk
 *
 * SIM_SEEDS is the number of seeds, SIM_SEED selects a single one, and SIM_VERBOSE prints
 * all events.
 *
 * These rules are checked after each step:
 * - A term has at most one leader. If a leader has a lease, there is no later leader.
 * - All servers apply the same entry at an index, and get the same state hash.
 * - An entry whose callback reported success is applied at this index.
 * - After a crash without damage, a server can always start.
 *
 * When the faults have ended, all members must agree, new entries must be committed, and
 * a transfer of leadership must not leave the result of a write unknown. */
#include "toy_cluster.h"

#include "base/logging/log.h"
#include "consensus/internal.h"

static bool moving;          /* set for the scenario "moved" */
static bool losing;          /* set for the scenario "lost" */
static bool replacing;       /* set for the scenario "restore" */
static uint64_t pieces_sent; /* of snapshots, after the faults have ended */

#define FAULT_SECONDS 20
#define SETTLE_SECONDS 20

/* ---- network ----------------------------------------------------------------------- */
struct packet {
    struct cluster *cl;
    int from, to;
    size_t n;
    uint8_t bytes[];
};

static void consensus_packet_deliver(void *arg)
{
    struct packet *packet = arg;
    struct server *server = &packet->cl->s[packet->to];

    if (server->up && !server->failed && !server->node->dead &&
        !packet->cl->cut[packet->from][packet->to])
        consensus_receive(server->consensus, (uint64_t)packet->from, packet->bytes,
                          packet->n);
    free(packet);
}

static void consensus_on_send(void *arg, uint64_t to, const char *address,
                              const void *bytes, size_t size)
{
    struct server *server = arg;
    struct cluster *cl = server->cl;
    int copies = sim_chance(cl->sim, cl->twice) ? 2 : 1;
    struct c_message message;

    (void)address;
    if (replacing && !cl->faults && raft_message_decode(bytes, size, &message) == 0) {
        pieces_sent += message.type == MSG_CHUNK;
        raft_message_done(&message);
    }
    if (to < 1 || to > SERVERS || (int)to == server->id)
        cluster_report_violation(cl, "a message to an unknown server");
    if (cl->cut[server->id][to] || sim_chance(cl->sim, cl->loss))
        return;
    for (; copies > 0; copies--) {
        struct packet *packet = nm_alloc(sizeof *packet + size);
        int64_t delay = sim_between(cl->sim, 100000, cl->swarm_net ? 15000000 : 1000000);

        if (sim_chance(cl->sim, cl->late))
            delay += sim_between(cl->sim, 0, cl->late_max);
        packet->cl = cl;
        packet->from = server->id;
        packet->to = (int)to;
        packet->n = size;
        memcpy(packet->bytes, bytes, size);
        if (cl->swarm_net && sim_chance(cl->sim, 0.001) && size)
            packet->bytes[nm_rng_below(sim_rng(cl->sim), size)] ^= 0x40;
        sim_at(cl->sim, NULL, delay, consensus_packet_deliver, packet, free);
    }
}

/* ---- servers ----------------------------------------------------------------------- */
static void consensus_on_fatal(void *arg, const char *what)
{
    struct server *server = arg;

    TRACE(server->cl, "s%d > stops: %s", server->id, what);
    if (!server->node->dead && !server->node->eio_struck)
        cluster_report_violation(server->cl, what);
    server->failed = true;
}

static void server_down(struct server *server)
{
    struct cluster *cl = server->cl;
    struct consensus_stats st = { .state = "Starting" };

    if (server->consensus)
        consensus_get_stats(server->consensus, &st);
    TRACE(cl, "s%d > crash: %s of term %llu, last %llu, commit %llu", server->id,
          st.state, (unsigned long long)st.term, (unsigned long long)st.last_index,
          (unsigned long long)st.commit_index);
    server->up = server->failed = false;
    server->node->dead = true;
    consensus_free(server->consensus);
    server->consensus = NULL;
    server->led_term = 0;
    sim_node_crash(server->node);
    server->restart_at =
        sim_time(cl->sim) + sim_between(cl->sim, 0, 1500 * NM_MILLISECOND);
    cl->crashes++;
    /* some of the other servers notice the closed connection at once */
    for (int i = 1; i <= SERVERS; i++)
        if (cl->s[i].consensus && !cl->s[i].failed && sim_chance(cl->sim, 0.5))
            consensus_receive_closed(cl->s[i].consensus, (uint64_t)server->id);
}

static void server_up(struct server *server)
{
    struct cluster *cl = server->cl;
    struct consensus_server first[SERVERS];
    struct consensus_options options = { .id = (uint64_t)server->id,
                                         .address = server->address,
                                         .dir = "raft",
                                         .election_ns = 200 * NM_MILLISECOND,
                                         .heartbeat_ns = 40 * NM_MILLISECOND,
                                         .segment_bytes = 4096u << (cl->seed % 4),
                                         .snapshot_entries = 20 + cl->seed % 90,
                                         .trailing_entries = 1 + cl->seed % 40 };
    struct consensus_callbacks cb = {
        .apply = on_apply,
        .became_leader = on_leader,
        .lost_leader = on_leadership_lost,
        .send = consensus_on_send,
        .snapshot_begin = on_snap_begin,
        .snapshot_begin_increment = on_snap_begin_increment,
        .snapshot_next = on_snap_next,
        .snapshot_end = on_snap_end,
        .snapshot_restore = on_restore,
        .fatal = consensus_on_fatal,
    };
    struct nm_error error = { 0 };
    struct consensus_stats st;
    int r;

    for (int i = 0; i < cl->founders; i++)
        first[i] = (struct consensus_server){ (uint64_t)i + 1, cl->s[i + 1].address,
                                              CONSENSUS_VOTER };
    if (server->id <= cl->founders && !server->emptied) {
        options.bootstrap = first;
        options.bootstrap_n = (size_t)cl->founders;
    }
    /* so that a server catches up with entries instead of a snapshot */
    if (losing && cl->seed % 2)
        options.snapshot_entries = options.trailing_entries = 1u << 20;
    server->applied = server->hash = server->count = 0;
    server->failed = server->node->eio_struck = false;
    if (cl->faults && cl->swarm_crash && sim_chance(cl->sim, 0.3))
        server->node->crash_in = sim_between(cl->sim, 0, 60);
    r = consensus_new(&server->node->env, &options, &cb, server, &server->consensus,
                      &error);
    server->up = true;
    server->lives++;
    if (r >= 0)
        r = consensus_start(server->consensus, &error);
    else
        server->consensus = NULL;
    if (r < 0 && r != -ENOSPC && r != -EIO && !server->node->dead) {
        char text[600];

        nm_error_text(&error, text, sizeof text);
        cluster_report_violation(cl, text);
    }
    if (r < 0) {
        TRACE(cl, "s%d > start: crashes", server->id);
        server_down(server);
    } else {
        if (moving && !consensus_is_empty(server->consensus))
            consensus_mark_as_copy(server->consensus);
        consensus_get_stats(server->consensus, &st);
        TRACE(cl, "s%d > start: term %llu, snapshot %llu, last %llu of term %llu",
              server->id, (unsigned long long)st.term,
              (unsigned long long)st.snapshot_index, (unsigned long long)st.last_index,
              (unsigned long long)st.last_term);
    }
}

/* ---- clients ----------------------------------------------------------------------- */
struct request {
    struct cluster *cl;
    uint64_t h;
    size_t n;
    uint8_t bytes[];
};

static void request_on_done(void *arg, const struct nm_error *error, uint64_t index)
{
    struct request *request = arg;
    struct cluster *cl = request->cl;

    if (!error) {
        if (index >= cl->log_cap || !cl->log[index].known)
            cluster_report_violation(
                cl, "an entry was reported as committed, but is not applied");
        cl->acked++;
        cl->acked_top = NM_MAX(cl->acked_top, index);
    } else {
        cl->unknown++;
        cl->doubtful += strstr(error->what, "leadership lost") != NULL;
    }
    free(request);
}

static void server_submit_entry(struct cluster *cl, struct server *server)
{
    size_t n = (size_t)sim_between(cl->sim, 1, sim_chance(cl->sim, 0.05) ? 6000 : 200);
    struct request *request = nm_alloc(sizeof *request + n);
    struct nm_buf buffer = { 0 };

    request->cl = cl;
    request->n = n;
    for (size_t i = 0; i < n && i < 16; i++)
        request->bytes[i] = (uint8_t)nm_rng_u64(sim_rng(cl->sim));
    cl->submitted++;
    nm_buf_put(&buffer, request->bytes, n);
    consensus_submit(server->consensus, &buffer, request_on_done, request);
}

struct new_state {
    struct server *server;
    struct saved_state content;
};

static int new_state_write(void *arg, uint64_t index, struct nm_buf *out)
{
    struct new_state *state = arg;

    state->content.v[0] = index;
    return on_snap_next(NULL, &state->content, out);
}

static void new_state_on_done(void *arg, const struct nm_error *error, uint64_t index)
{
    struct new_state *state = arg;
    struct server *server = state->server;

    TRACE(server->cl, "s%d > restore: %s", server->id, error ? error->what : "done");
    if (!error && (server->applied != index || server->hash != state->content.v[1]))
        cluster_report_violation(server->cl, "a restore has succeeded without its state");
    server->is_replacing = false;
    free(state);
}

/* Starts a restore, and often a fault that interrupts it. */
static void server_replace_state(struct cluster *cl, struct server *server)
{
    struct new_state *state = nm_alloc(sizeof *state);

    state->server = server;
    state->content.pieces = sim_chance(cl->sim, 0.05) ? 200 : 2;
    state->content.v[1] = nm_rng_u64(sim_rng(cl->sim));
    state->content.v[3] = (uint64_t)state->content.pieces;
    server->is_replacing = true;
    consensus_replace_state(server->consensus, new_state_write, new_state_on_done, state);
    for (int i = 1; i <= cl->n; i++)
        if (cl->swarm_crash && sim_chance(cl->sim, 0.25))
            cl->s[i].node->crash_in = sim_between(cl->sim, 0, 60);
}

static void on_changed(void *arg, const struct nm_error *error, uint64_t index)
{
    struct cluster *cl = arg;

    (void)index;
    TRACE(cl, "change of members: %s", error ? error->what : "done");
    cl->changing = false;
}

static void cluster_change_members(struct cluster *cl, struct server *server)
{
    int id = (int)sim_between(cl->sim, 1, cl->n);
    int what = (int)sim_between(cl->sim, 0, 9);
    struct consensus_server now[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server->consensus, now), voters = 0;

    for (size_t i = 0; i < n; i++)
        voters += now[i].role == CONSENSUS_VOTER;
    if (cl->changing)
        return;
    cl->changing = true;
    if (what < 6)
        consensus_add_server(server->consensus, (uint64_t)id, cl->s[id].address,
                             CONSENSUS_VOTER, on_changed, cl);
    else if (what < 7 && voters > 2)
        consensus_add_server(server->consensus, (uint64_t)id, cl->s[id].address,
                             CONSENSUS_STANDBY, on_changed, cl);
    else if (voters > 2)
        consensus_remove_server(server->consensus, (uint64_t)id, on_changed, cl);
    else
        cl->changing = false;
}

/* ---- faults ------------------------------------------------------------------------ */
static void cluster_partition(struct cluster *cl)
{
    bool side[SERVERS + 1];
    bool oneway = sim_chance(cl->sim, 0.3);

    memset(cl->cut, 0, sizeof cl->cut);
    if (sim_chance(cl->sim, 0.5))
        return;
    for (int i = 1; i <= cl->n; i++)
        side[i] = sim_chance(cl->sim, 0.4);
    for (int i = 1; i <= cl->n; i++)
        for (int k = 1; k <= cl->n; k++)
            cl->cut[i][k] = side[i] != side[k] && (!oneway || side[i]);
    TRACE(cl, "network > %s", oneway ? "cut one way" : "cut");
}

static void server_break_disk(struct cluster *cl, struct server *server)
{
    if (server->node->space) {
        server->node->space = 0;
    } else if (sim_chance(cl->sim, 0.6)) {
        server->node->space =
            sim_disk_used(server->node) + (uint64_t)sim_between(cl->sim, 0, 20000);
        TRACE(cl, "s%d > the disk fills up", server->id);
    } else {
        server->node->eio_in = sim_between(cl->sim, 0, 30);
    }
}

/* Closes the connection between the server and the leader. Both notice it. */
static void server_close_connection(struct cluster *cl, struct server *server)
{
    uint64_t leader = consensus_get_leader(server->consensus, NULL);

    if (!leader || leader == (uint64_t)server->id)
        return;
    if (cl->s[leader].consensus && !cl->s[leader].failed)
        consensus_send_closed(cl->s[leader].consensus, (uint64_t)server->id);
    consensus_receive_closed(server->consensus, leader);
}

static void cluster_cause_faults(struct cluster *cl)
{
    for (int i = 1; i <= cl->n; i++) {
        struct server *server = &cl->s[i];

        if (!server->up || !cl->faults)
            continue;
        if (cl->swarm_crash && sim_chance(cl->sim, cl->n == 1 ? 0.02 : 0.004))
            server->node->crash_in = sim_between(cl->sim, 0, 40);
        if (cl->swarm_crash && sim_chance(cl->sim, 0.001))
            server->node->dead = true;
        if (cl->swarm_disk && sim_chance(cl->sim, 0.003))
            server_break_disk(cl, server);
        if (cl->swarm_transfer && consensus_is_leader(server->consensus) &&
            sim_chance(cl->sim, 0.005))
            consensus_transfer_leadership(server->consensus, 0);
        if (cl->swarm_net &&
            /* a connection is closed although both servers run */
            sim_chance(cl->sim, 0.002))
            server_close_connection(cl, server);
        if (sim_chance(cl->sim, 0.002))
            server->node->work_max_ns =
                sim_between(cl->sim, 1, 300) * NM_MILLISECOND / 10;
    }
    if (cl->swarm_net && cl->faults && sim_chance(cl->sim, 0.01))
        cluster_partition(cl);
}

/* ---- the run ----------------------------------------------------------------------- */
static void cluster_restart_servers(struct cluster *cl)
{
    for (int i = 1; i <= cl->n; i++) {
        struct server *server = &cl->s[i];

        if (server->up && (server->failed || server->node->dead))
            server_down(server);
        if (!server->up && sim_time(cl->sim) >= server->restart_at)
            server_up(server);
    }
}

/* An applied configuration must not be reported as pending. */
static void server_check_configuration(struct server *server)
{
    struct consensus_stats st;

    consensus_get_stats(server->consensus, &st);
    if (st.configuration_pending && st.configuration_index <= st.applied_index)
        cluster_report_violation(
            server->cl, "a committed configuration is still reported as pending");
}

static void cluster_tick(struct cluster *cl)
{
    cluster_cause_faults(cl);
    for (int i = 1; i <= cl->n; i++) {
        struct server *server = &cl->s[i];

        if (!server->up || server->node->dead || server->failed)
            continue;
        server_check_configuration(server);
        if (replacing && cl->faults && !server->is_replacing &&
            sim_chance(cl->sim, consensus_is_leader(server->consensus) ? 0.02 : 0.0002))
            server_replace_state(cl, server);
        if (consensus_is_leader(server->consensus) || sim_chance(cl->sim, 0.01))
            for (int64_t k = sim_between(cl->sim, 0, cl->load); k > 0; k--)
                server_submit_entry(cl, server);
        if (cl->members && cl->faults && consensus_is_leader(server->consensus) &&
            sim_chance(cl->sim, 0.02))
            cluster_change_members(cl, server);
    }
}

/* If a leader may answer reads, no other server can have become leader in a later
 * term. */
static void cluster_check_leases(struct cluster *cl)
{
    for (int i = 1; i <= cl->n; i++) {
        if (!cl->s[i].up || cl->s[i].node->dead ||
            !consensus_has_lease(cl->s[i].consensus))
            continue;
        for (int k = 1; k <= cl->n; k++)
            if (k != i && cl->s[k].up && cl->s[k].led_term > cl->s[i].led_term)
                cluster_report_violation(
                    cl, "a leader has a lease although there is a later leader");
    }
}

static void cluster_run_until(struct cluster *cl, int64_t until)
{
    while (sim_time(cl->sim) < until) {
        int64_t next = NM_MIN(until, sim_time(cl->sim) + 10 * NM_MILLISECOND);

        cluster_restart_servers(cl);
        cluster_tick(cl);
        while (sim_step(cl->sim, next)) {
            cluster_restart_servers(cl);
            cluster_check_leases(cl);
        }
    }
}

static bool cluster_is_settled(struct cluster *cl)
{
    struct server *leader = NULL;
    struct consensus_server member[CONSENSUS_SERVERS_MAX];
    struct consensus_stats st;
    size_t n;

    for (int i = 1; i <= cl->n; i++)
        if (cl->s[i].up && !cl->s[i].node->dead &&
            consensus_is_leader(cl->s[i].consensus))
            leader = &cl->s[i];
    if (!leader)
        return false;
    consensus_get_stats(leader->consensus, &st);
    n = consensus_get_servers(leader->consensus, member);
    for (size_t i = 0; i < n; i++) {
        struct server *server = &cl->s[member[i].id];

        if (member[i].role != CONSENSUS_SPARE &&
            (!server->up || server->applied + 200 < leader->applied))
            return false;
    }
    return leader->applied + 50 > st.last_index;
}

static void cluster_stop_faults(struct cluster *cl)
{
    cl->faults = false;
    cl->loss = cl->twice = cl->late = 0;
    memset(cl->cut, 0, sizeof cl->cut);
    for (int i = 1; i <= cl->n; i++) {
        cl->s[i].node->space = 0;
        cl->s[i].node->crash_in = cl->s[i].node->eio_in = -1;
        cl->s[i].node->work_max_ns = 4 * NM_MILLISECOND;
        cl->s[i].restart_at = 0;
    }
    TRACE(cl, "all faults stop");
}

/* Transfers the leadership without faults. Entries that the old leader has accepted must
 * be committed. */
static void cluster_check_transfer(struct cluster *cl)
{
    uint64_t before = cl->doubtful;

    for (int i = 1; i <= cl->n; i++)
        if (cl->s[i].up && consensus_is_leader(cl->s[i].consensus)) {
            consensus_transfer_leadership(cl->s[i].consensus, 0);
            break;
        }
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    if (cl->doubtful != before)
        cluster_report_violation(
            cl, "after a transfer of leadership, the result of a write is unknown");
}

static void cluster_finish(struct cluster *cl)
{
    int64_t end = sim_time(cl->sim) + SETTLE_SECONDS * NM_SECOND;
    uint64_t before;

    cluster_stop_faults(cl);
    cluster_run_until(cl, sim_time(cl->sim) + 3 * NM_SECOND);
    while (!cluster_is_settled(cl)) {
        if (sim_time(cl->sim) > end)
            cluster_report_violation(
                cl, "the cluster does not settle after the faults stopped");
        cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    }
    before = cl->acked;
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    if (cl->acked == before)
        cluster_report_violation(cl,
                                 "no entry is committed although there are no faults");
    for (int k = 0; k < 3 && cl->n > 1; k++)
        cluster_check_transfer(cl);
}

/* Each seed has its own probabilities of faults: extreme ones find some bugs much sooner
 * than moderate ones. */
static void cluster_choose_faults(struct cluster *cl)
{
    static const double chances[] = { 0, 0.01, 0.03, 0.15 };
    struct nm_rng *rng = sim_rng(cl->sim);

    cl->load = sim_chance(cl->sim, 0.3) ? sim_between(cl->sim, 4, 20) : 3;
    if (!cl->swarm_net)
        return;
    cl->loss = chances[nm_rng_below(rng, NM_COUNT(chances))];
    cl->twice = chances[nm_rng_below(rng, NM_COUNT(chances))];
    cl->late = chances[nm_rng_below(rng, NM_COUNT(chances))];
    cl->late_max = sim_between(cl->sim, 50, 1000) * NM_MILLISECOND;
}

/* ---- servers that lose confirmed entries ------------------------------------------- */
/* after this time, no earlier message or vote is on its way */
#define AWAY_NS (2 * NM_SECOND)
#define CATCH_UP_NS (5 * NM_SECOND) /* time after the restart */

struct log_end {
    char path[64];
};

static void log_end_find(const char *path, size_t size, void *arg)
{
    struct log_end *end = arg;

    (void)size;
    if (strstr(path, "/log-") && strcmp(path, end->path) > 0)
        snprintf(end->path, sizeof end->path, "%s", path);
}

/* Overwrites the last bytes of the log with zeros, as if the disk had lost its last
 * writes. */
static void server_truncate_log(struct cluster *cl, struct server *server)
{
    struct log_end end = { "" };
    size_t n = 0, cut = (size_t)sim_between(cl->sim, 1, 3000);
    uint8_t *p;

    sim_files(server->node, log_end_find, &end);
    p = sim_file(server->node, end.path, &n);
    while (p && n > 512 && !p[n - 1])
        n--;
    while (p && n > 512 && cut--) /* the first block contains the header */
        p[--n] = 0;
}

static void server_lose_entries(struct cluster *cl, struct server *server)
{
    int64_t how = sim_between(cl->sim, 0, 2);

    server_down(server);
    if (how == 0)
        sim_disk_set(server->node, server->older);
    else if (how == 1)
        server_truncate_log(cl, server);
    else
        sim_disk_set(server->node, server->empty);
    server->emptied = how == 2;
    server->restart_at = sim_time(cl->sim) + AWAY_NS;
    TRACE(cl, "s%d > %s", server->id,
          how == 0   ? "older disk"
          : how == 1 ? "truncated log"
                     : "no log");
}

/* Returns whether the leader knows that the complete log is on the disk of every
 * server. */
static bool cluster_has_complete_logs(struct cluster *cl)
{
    struct consensus_disk disk;
    struct consensus_stats st;
    int leaders = 0;

    for (int i = 1; i <= cl->n; i++) {
        if (!cl->s[i].up || !consensus_is_leader(cl->s[i].consensus))
            continue;
        leaders++;
        for (int k = 1; k <= cl->n; k++) {
            if (!cl->s[k].up)
                return false;
            if (!consensus_get_disk(cl->s[i].consensus, (uint64_t)k, &disk))
                cluster_report_violation(
                    cl, "the leader has no information about the disk of a server");
            consensus_get_stats(cl->s[k].consensus, &st);
            if (disk.lost || disk.index > st.durable_index ||
                disk.index + 200 < cl->top || cl->s[k].applied + 200 < cl->top)
                return false;
        }
    }
    return leaders == 1;
}

static void cluster_wait_complete_logs(struct cluster *cl, int64_t within,
                                       const char *otherwise)
{
    int64_t end = sim_time(cl->sim) + within;

    while (!cluster_has_complete_logs(cl)) {
        if (sim_time(cl->sim) > end)
            cluster_report_violation(cl, otherwise);
        cluster_run_until(cl, sim_time(cl->sim) + 100 * NM_MILLISECOND);
    }
}

/* Fills the disk of the leader. Another server must take over soon. */
static void cluster_fill_leader_disk(struct cluster *cl)
{
    struct server *server = NULL;
    uint64_t before;

    for (int i = 1; i <= cl->n; i++)
        if (consensus_is_leader(cl->s[i].consensus))
            server = &cl->s[i];
    if (!server)
        return;
    TRACE(cl, "s%d > the disk of the leader is full", server->id);
    server->node->space = sim_disk_used(server->node) + 1;
    cluster_run_until(cl, sim_time(cl->sim) + 3 * NM_SECOND);
    before = cl->acked;
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    if (cl->acked == before)
        cluster_report_violation(cl, "no entry is committed while one disk is full");
    server->node->space = 0;
    cluster_wait_complete_logs(
        cl, SETTLE_SECONDS * NM_SECOND,
        "a server does not catch up although its disk has space again");
}

/* One server at a time loses entries, while the others have all of them. No cluster can
 * survive more than that. */
static void cluster_run_losses(struct cluster *cl)
{
    for (int round = 0; round < 5; round++) {
        struct server *server = &cl->s[sim_between(cl->sim, 1, cl->n)];

        cluster_run_until(cl, sim_time(cl->sim) + sim_between(cl->sim, 1, 3) * NM_SECOND);
        cluster_stop_faults(cl);
        cluster_wait_complete_logs(cl, SETTLE_SECONDS * NM_SECOND,
                                   "the cluster does not settle");
        sim_disk_free(server->older);
        server->older = sim_disk_copy(server->node);
        cluster_run_until(cl, sim_time(cl->sim) +
                                  sim_between(cl->sim, 1, 20) * NM_SECOND / 10);
        cluster_wait_complete_logs(cl, SETTLE_SECONDS * NM_SECOND,
                                   "the cluster does not settle");
        server_lose_entries(cl, server);
        cluster_run_until(cl, server->restart_at + NM_MILLISECOND);
        cluster_wait_complete_logs(
            cl, CATCH_UP_NS,
            "a server that has lost entries does not receive them again");
        cluster_fill_leader_disk(cl);
        cl->faults = true;
        cluster_choose_faults(cl);
    }
}

/* ---- a restore that does not fit --------------------------------------------------- */
#define FREE_BYTES (512u << 10) /* enough for the log */

static int large_state_write(void *arg, uint64_t index, struct nm_buf *out)
{
    static const char state[2 * FREE_BYTES];

    (void)arg;
    (void)index;
    nm_buf_put(out, state, sizeof state);
    return 0;
}

static void large_state_on_done(void *arg, const struct nm_error *error, uint64_t index)
{
    (void)index;
    *(int *)arg = error ? error->code : 0;
}

/* No follower has space for the new state. With every other seed, one is unreachable. */
static void cluster_check_restore_without_space(struct cluster *cl)
{
    struct server *leader = &cl->s[1];
    uint64_t acked;
    int result = 0;

    cl->load = 0;
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    while (!consensus_is_leader(leader->consensus))
        leader++;
    for (int i = 1; i <= cl->n; i++)
        if (i != leader->id)
            cl->s[i].node->space = sim_disk_used(cl->s[i].node) + FREE_BYTES;
    cl->cut[leader->id % cl->n + 1][leader->id] = cl->seed % 2;
    consensus_replace_state(leader->consensus, large_state_write, large_state_on_done,
                            &result);
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    acked = cl->acked;
    server_submit_entry(cl, leader);
    cluster_run_until(cl, sim_time(cl->sim) + 2 * NM_SECOND);
    if (cl->acked == acked || result != -ENOSPC)
        cluster_report_violation(cl, "a restore that does not fit blocks writes");
    cluster_stop_faults(cl);
}

/* ---- a damaged snapshot ------------------------------------------------------------ */
static void snapshot_damage(const char *path, size_t size, void *arg)
{
    struct server *server = arg;
    size_t at = sim_chance(server->cl->sim, 0.3) ? 20 : 1000; /* the header, or a chunk */

    if (strstr(path, "/snap-"))
        sim_file(server->node, path, &size)[at] ^= 1;
}

/* An empty server needs the damaged snapshot of an idle leader. */
static void cluster_check_damaged_snapshot(struct cluster *cl)
{
    struct server *leader = &cl->s[1], *empty;

    cl->load = 0;
    cluster_run_until(cl, sim_time(cl->sim) + NM_SECOND);
    while (!consensus_is_leader(leader->consensus))
        leader++;
    empty = &cl->s[leader->id % cl->n + 1];
    sim_files(leader->node, snapshot_damage, leader);
    server_down(empty);
    sim_disk_set(empty->node, empty->empty);
    empty->emptied = true;
    empty->restart_at = sim_time(cl->sim) + AWAY_NS;
    /* While the leader is busy with another verification, only the receiver can wait. */
    leader->consensus->verifying.index = UINT64_MAX;
    pieces_sent = 0;
    cluster_run_until(cl, empty->restart_at + 2 * NM_SECOND);
    if (pieces_sent > 10)
        cluster_report_violation(cl, "a damaged snapshot is fetched without a pause");
    leader->consensus->verifying.index = 0;
    cluster_run_until(cl, sim_time(cl->sim) + CATCH_UP_NS);
    if (empty->hash != leader->hash)
        cluster_report_violation(cl, "the leader does not replace its damaged snapshot");
}

static uint64_t consensus_run_seed(uint64_t seed, int n, int founders, bool members)
{
    struct cluster *cl = nm_alloc(sizeof *cl);
    uint64_t state;

    cl->sim = sim_new(seed * UINT64_C(0x9e3779b97f4a7c15) + (uint64_t)n);
    cl->seed = seed;
    cl->n = n;
    cl->founders = founders;
    cl->members = members;
    cl->faults = true;
    cl->swarm_crash = sim_chance(cl->sim, 0.8) || n == 1;
    cl->swarm_net = n > 1 && sim_chance(cl->sim, 0.8);
    cl->swarm_disk = sim_chance(cl->sim, 0.5);
    cl->swarm_transfer = n > 1 && sim_chance(cl->sim, 0.5);
    cluster_choose_faults(cl);
    for (int i = 1; i <= n; i++) {
        cl->s[i] = (struct server){ .cl = cl, .id = i };
        snprintf(cl->s[i].address, sizeof cl->s[i].address, "s%d", i);
        cl->s[i].node = sim_node_new(cl->sim, i);
        cl->s[i].empty = sim_disk_copy(cl->s[i].node);
    }
    if (losing)
        cluster_run_losses(cl);
    else
        cluster_run_until(cl, FAULT_SECONDS * NM_SECOND);
    cluster_finish(cl);
    for (int i = 1; i <= n; i++)
        if (cl->s[i].is_replacing)
            cluster_report_violation(cl, "a restore does not end");
    if (replacing && n == 3) {
        cluster_check_damaged_snapshot(cl);
        cluster_check_restore_without_space(cl);
    }
    state = cl->state;
    if (verbose)
        printf("seed %llu: %llu submitted, %llu done, %llu unknown, top %llu, %llu "
               "elections, "
               "%llu crashes, %llu snapshots, %llu restores, hash %016llx\n",
               (unsigned long long)seed, (unsigned long long)cl->submitted,
               (unsigned long long)cl->acked, (unsigned long long)cl->unknown,
               (unsigned long long)cl->top, (unsigned long long)cl->elections,
               (unsigned long long)cl->crashes, (unsigned long long)cl->snapshots,
               (unsigned long long)cl->installs, (unsigned long long)state);
    for (int i = 1; i <= n; i++) {
        if (cl->s[i].up)
            consensus_free(cl->s[i].consensus);
        sim_node_stop(cl->s[i].node);
        sim_disk_free(cl->s[i].empty);
        sim_disk_free(cl->s[i].older);
    }
    sim_free(cl->sim);
    free(cl->log);
    free(cl);
    return state;
}

static void run_one_server(uint64_t seed, void *arg)
{
    (void)arg;
    consensus_run_seed(seed, 1, 1, false);
}

static void run_three_servers(uint64_t seed, void *arg)
{
    (void)arg;
    consensus_run_seed(seed, 3, 3, false);
}

static void run_losses(uint64_t seed, void *arg)
{
    (void)arg;
    losing = true;
    consensus_run_seed(seed, 3, 3, false);
}

static void run_changing_members(uint64_t seed, void *arg)
{
    (void)arg;
    consensus_run_seed(seed, 5, 1 + (int)(seed % 3), true);
}

static void run_restores(uint64_t seed, void *arg)
{
    replacing = true;
    if (seed % 5 == 0)
        run_one_server(seed, arg);
    else if (seed % 5 < 3)
        run_three_servers(seed, arg);
    else
        run_changing_members(seed, arg);
}

static void run_moved_files(uint64_t seed, void *arg)
{
    moving = true;
    if (seed % 4 == 0)
        run_three_servers(seed, arg);
    else
        run_changing_members(seed, arg);
}

int main(int argc, char **argv)
{
    const char *what = argc > 1 ? argv[1] : "three";

    nm_log_set_level(NM_LOG_ERROR + 1);
    verbose = sim_verbose();
    /* The same seed must have the same result. */
    if (!verbose &&
        /* NOLINTNEXTLINE(misc-redundant-expression): compared on purpose */
        consensus_run_seed(1, 3, 3, false) != consensus_run_seed(1, 3, 3, false)) {
        printf("VIOLATION seed 1: the result is not deterministic\n");
        return 1;
    }
    if (strcmp(what, "one") == 0)
        sim_seeds("sim_consensus one", 1000, run_one_server, NULL);
    else if (strcmp(what, "members") == 0)
        sim_seeds("sim_consensus members", 150, run_changing_members, NULL);
    else if (strcmp(what, "restore") == 0)
        sim_seeds("sim_consensus restore", 100, run_restores, NULL);
    else if (strcmp(what, "moved") == 0)
        sim_seeds("sim_consensus moved", 100, run_moved_files, NULL);
    else if (strcmp(what, "lost") == 0)
        sim_seeds("sim_consensus lost", 75, run_losses, NULL);
    else
        sim_seeds("sim_consensus three", 150, run_three_servers, NULL);
    return 0;
}

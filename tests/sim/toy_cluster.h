/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated cluster of sim_consensus.c: its servers, their state (a hash of all
 * applied entries), and the checks of each entry. Only sim_consensus.c includes this
 * file. */
#ifndef SIM_TOY_CLUSTER_H
#define SIM_TOY_CLUSTER_H

#include "simenv.h"

#include "consensus/consensus.h"

#define SERVERS 5

struct cluster;

struct server {
    struct cluster *cl;
    int id;
    char address[16];
    struct sim_node *node;
    struct consensus *consensus;
    bool failed, up;
    int64_t restart_at;
    uint64_t applied, hash, count;
    uint64_t saved_hash; /* of the snapshot that was begun last */
    uint64_t led_term;
    bool is_replacing; /* waits for the result of consensus_replace_state() */
    unsigned lives;
    struct sim_disk *empty, *older; /* copies of the disk at an earlier time */
    bool emptied;                   /* the server has lost its complete log */
};

struct applied {
    uint64_t entry, state, term;
    int by; /* the last server that applied the entry */
    bool known;
};

struct cluster {
    struct sim *sim;
    uint64_t seed;
    int n, founders;
    bool faults, members, swarm_crash, swarm_net, swarm_disk, swarm_transfer;
    double loss, twice, late; /* probabilities for each message */
    int64_t late_max;
    int64_t load; /* maximum number of entries in each step */
    struct server s[SERVERS + 1];
    bool cut[SERVERS + 1][SERVERS + 1]; /* from, to */
    struct applied *log;
    size_t log_cap;
    uint64_t top;
    int leader_of[1 << 16];
    uint64_t submitted, acked, unknown, doubtful, acked_top, elections, crashes, installs,
        snapshots;
    bool changing;
    uint64_t state; /* hash of the complete run, which is equal for equal seeds */
};

static bool verbose;

static void cluster_print(struct cluster *cl)
{
    for (int i = 1; i <= cl->n; i++) {
        struct consensus_server m[CONSENSUS_SERVERS_MAX];
        struct consensus_stats st;

        if (!cl->s[i].up || !cl->s[i].consensus)
            continue;
        consensus_get_stats(cl->s[i].consensus, &st);
        printf("  s%d %s term %llu first %llu last %llu commit %llu applied %llu "
               "snapshot %llu:",
               i, st.state, (unsigned long long)st.term,
               (unsigned long long)st.first_index, (unsigned long long)st.last_index,
               (unsigned long long)st.commit_index, (unsigned long long)st.applied_index,
               (unsigned long long)st.snapshot_index);
        for (size_t k = consensus_get_servers(cl->s[i].consensus, m); k > 0; k--)
            printf(" s%llu=%d", (unsigned long long)m[k - 1].id, (int)m[k - 1].role);
        putchar('\n');
    }
}

static void cluster_report_violation(struct cluster *cl, const char *what)
{
    cluster_print(cl);
    printf("VIOLATION seed %llu at %.3f s: %s\n", (unsigned long long)cl->seed,
           (double)sim_time(cl->sim) / 1e9, what);
    fflush(stdout);
    abort();
}

#define TRACE(cl, ...)                                                                   \
    do {                                                                                 \
        if (verbose) {                                                                   \
            printf("%9.3f ", (double)sim_time((cl)->sim) / 1e9);                         \
            printf(__VA_ARGS__);                                                         \
            putchar('\n');                                                               \
        }                                                                                \
    } while (0)

/* ---- the replicated state: a hash of all applied entries --------------------------- */
static void entry_done(void *arg);

static struct applied *cluster_get_applied(struct cluster *cl, uint64_t index)
{
    while (index >= cl->log_cap) {
        size_t old = cl->log_cap;

        cl->log_cap = old ? old * 2 : 4096;
        cl->log = nm_realloc(cl->log, cl->log_cap, sizeof *cl->log);
        memset(cl->log + old, 0, (cl->log_cap - old) * sizeof *cl->log);
    }
    return &cl->log[index];
}

static void on_apply(void *arg, const struct consensus_entry *entry)
{
    struct server *server = arg;
    struct cluster *cl = server->cl;
    uint64_t h = nm_hash64(entry->bytes, entry->n, entry->term);
    struct applied *applied;

    if (entry->index <= server->applied)
        cluster_report_violation(cl, "an entry is applied twice or out of order");
    server->applied = entry->index;
    server->hash = nm_hash64(&h, sizeof h, server->hash + entry->index);
    server->count++;
    applied = cluster_get_applied(cl, entry->index);
    if (applied->known && applied->entry != h)
        TRACE(cl, "s%d > entry %llu of term %llu; before it was of term %llu by s%d",
              server->id, (unsigned long long)entry->index,
              (unsigned long long)entry->term, (unsigned long long)applied->term,
              applied->by);
    if (applied->known && applied->entry != h)
        cluster_report_violation(cl, "a different entry is applied at the same index");
    if (applied->known && applied->state != server->hash)
        cluster_report_violation(cl, "the same log results in a different state");
    *applied = (struct applied){ h, server->hash, entry->term, server->id, true };
    cl->top = NM_MAX(cl->top, entry->index);
    cl->state = nm_hash64(&h, sizeof h, cl->state);
    if (cl->faults && sim_chance(cl->sim, 0.0003)) { /* applying this entry takes long */
        consensus_delay_apply(server->consensus);
        sim_at(cl->sim, server->node, sim_between(cl->sim, 0, NM_SECOND / 2), entry_done,
               server, NULL);
    }
}

static void on_leader(void *arg, uint64_t term)
{
    struct server *server = arg;
    struct cluster *cl = server->cl;

    if (term >= NM_COUNT(cl->leader_of))
        cluster_report_violation(cl, "the term grows too fast");
    if (cl->leader_of[term] && cl->leader_of[term] != server->id)
        cluster_report_violation(cl, "two leaders in one term");
    if (server->led_term)
        cluster_report_violation(
            cl, "a server became leader although it was the leader already");
    cl->leader_of[term] = server->id;
    server->led_term = term;
    cl->elections++;
    TRACE(cl, "s%d > leader of term %llu", server->id, (unsigned long long)term);
}

static void on_leadership_lost(void *arg)
{
    struct server *server = arg;

    if (!server->led_term)
        cluster_report_violation(
            server->cl, "a server lost the leadership although it was not the leader");
    server->led_term = 0;
    TRACE(server->cl, "s%d > is not the leader any more", server->id);
}

struct saved_state {
    uint64_t v[4];
    int piece, pieces;
};

static void *on_snap_begin(void *arg, uint64_t index)
{
    struct server *server = arg;
    struct saved_state *state = nm_alloc(sizeof *state);

    if (index < server->applied)
        cluster_report_violation(server->cl,
                                 "a snapshot is older than the applied state");
    state->v[0] = server->applied;
    state->v[1] = server->saved_hash = server->hash;
    state->v[2] = server->count;
    state->v[3] = state->pieces = (int)(1 + server->applied % 5);
    server->cl->snapshots++;
    return state;
}

/* An increment has only the difference of the hashes, so it needs all earlier parts. */
static void *on_snap_begin_increment(void *arg, uint64_t index)
{
    struct server *server = arg;
    uint64_t previous = server->saved_hash;
    struct saved_state *state = index % 4 ? on_snap_begin(arg, index) : NULL;

    if (state)
        state->v[1] ^= previous;
    return state;
}

static int on_snap_next(void *arg, void *snap, struct nm_buf *out)
{
    struct saved_state *state = snap;
    uint8_t fill[1500];

    (void)arg;
    if (state->piece == 0)
        nm_buf_put(out, state->v, sizeof state->v);
    memset(fill, state->piece, sizeof fill);
    nm_buf_put(out, fill, sizeof fill);
    return ++state->piece < state->pieces;
}

static void on_snap_end(void *arg, void *snap)
{
    (void)arg;
    free(snap);
}

/* Restoring a state takes some time, while the consensus continues. */
struct restoring {
    struct server *server;
    uint64_t index;
    struct consensus_saved *from;
};

static void restore_drop(void *arg)
{
    struct restoring *restoring = arg;

    consensus_saved_free(restoring->from);
    free(restoring);
}

static void restore_now(void *arg)
{
    struct restoring *restoring = arg;
    struct server *server = restoring->server;
    struct nm_buf all = { 0 };
    struct nm_error error = { 0 };
    uint64_t v[4] = { 0 }, hash = 0;
    size_t at = 0;
    const void *p;
    int64_t n;

    while ((n = consensus_saved_read(restoring->from, &p, &error)) > 0)
        nm_buf_put(&all, p, (size_t)n);
    if (n == 0) {
        for (; at + sizeof v <= all.n; at += sizeof v + v[3] * 1500) {
            memcpy(v, all.p + at, sizeof v);
            hash ^= v[1];
        }
        if (!at || all.n != at || v[0] > restoring->index)
            cluster_report_violation(server->cl,
                                     "a restored snapshot differs from the saved one");
        if (v[0] < server->applied)
            cluster_report_violation(
                server->cl, "something was applied while a snapshot was restored");
        server->applied = v[0];
        server->hash = hash;
        server->count = v[2];
        /* The first server that loads a replaced state commits all others to it. */
        if (!server->count && !cluster_get_applied(server->cl, server->applied)->known) {
            if (server->applied && server->applied < server->cl->top)
                cluster_report_violation(server->cl,
                                         "another server has skipped a restore");
            server->cl->log[server->applied] =
                (struct applied){ .state = server->hash, .known = true };
        }
        if (server->applied && server->cl->log[server->applied].state != server->hash)
            cluster_report_violation(server->cl, "a snapshot contains a different state");
        server->cl->installs++;
    }
    nm_buf_done(&all);
    restore_drop(restoring);
    consensus_finish_apply(server->consensus, n < 0 ? &error : NULL);
}

static void on_restore(void *arg, uint64_t index, struct consensus_saved *take)
{
    struct server *server = arg;
    struct restoring *restoring = nm_alloc(sizeof *restoring);

    *restoring = (struct restoring){ server, index, take };
    if (!server->cl->faults || sim_chance(server->cl->sim, 0.3))
        restore_now(restoring);
    else
        sim_at(server->cl->sim, server->node,
               sim_between(server->cl->sim, 0, 2 * NM_SECOND), restore_now, restoring,
               restore_drop);
}

static void entry_done(void *arg)
{
    consensus_finish_apply(((struct server *)arg)->consensus, NULL);
}

#endif

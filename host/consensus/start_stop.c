/* SPDX-License-Identifier: Apache-2.0 */
/* Starts and stops consensus on one server.
 *
 *  consensus_new           reads the log, creates the engine
 *  consensus_start         starts the engine, which restores the state and then runs
 *  consensus_form_cluster  starts a cluster if the log is empty, with a new engine
 *  consensus_fail          the engine or the disk failed: no callback runs any more
 *  consensus_free          pending callbacks get -NM_ESHUTDOWN */
#include "consensus/internal.h"

#define ENGINE_INFLIGHT 1024u
/* time after which the engine offers a snapshot again */
#define SNAPSHOT_TIMEOUT_MS 2000u

static void consensus_set_options(struct consensus *consensus,
                                  const struct consensus_options *options)
{
    consensus->o = *options;
    consensus->address = nm_strdup(options->address);
    consensus->dir = nm_strdup(options->dir);
    consensus->o.address = consensus->address;
    consensus->o.dir = consensus->dir;
    consensus->o.bootstrap = NULL;
    if (!consensus->o.election_ns)
        consensus->o.election_ns = NM_SECOND;
    if (!consensus->o.heartbeat_ns)
        consensus->o.heartbeat_ns = consensus->o.election_ns / 10;
    if (!consensus->o.snapshot_entries)
        consensus->o.snapshot_entries = 8192;
    if (!consensus->o.snapshot_bytes)
        consensus->o.snapshot_bytes = 64u << 20;
    if (!consensus->o.trailing_entries)
        consensus->o.trailing_entries = 2048;
}

static int consensus_bootstrap(struct consensus *consensus,
                               const struct consensus_options *options,
                               struct nm_error *error)
{
    struct wal_recovered *rec = consensus->recovered;
    struct raft_configuration conf;
    struct raft_buffer buf = { 0 };
    struct wal_entry we;
    uint64_t term = NM_MAX(rec->term, 1);
    int r = 0;

    raft_configuration_init(&conf);
    for (size_t i = 0; i < options->bootstrap_n && r == 0; i++)
        r = raft_configuration_add(&conf, options->bootstrap[i].id,
                                   options->bootstrap[i].address,
                                   (int)options->bootstrap[i].role);
    if (r == 0)
        r = raft_configuration_encode(&conf, &buf);
    raft_configuration_close(&conf);
    if (r != 0)
        return nm_fail(
            error, -EINVAL,
            "the initial list of servers (Raft configuration) is not valid: %s",
            raft_strerror(r));
    we = (struct wal_entry){ term, RAFT_CHANGE, buf.len, buf.base };
    r = wal_write_vote_blocking(consensus->wal, term, rec->vote);
    if (r >= 0)
        r = wal_append_blocking(consensus->wal, 1, &we, 1);
    if (r >= 0) {
        struct c_entry ce = { .term = term, .type = RAFT_CHANGE, .n = (uint32_t)buf.len };

        ce.data = nm_alloc(buf.len);
        memcpy(ce.data, buf.base, buf.len);
        clog_append(&consensus->log, &ce);
        rec->term = term;
    }
    raft_free(buf.base);
    return r < 0
               ? nm_fail(
                     error, r,
                     "cannot write the initial list of servers (Raft configuration): %s",
                     nm_code_text(r))
               : 0;
}

static int consensus_load_log(struct consensus *consensus, struct nm_error *error)
{
    struct wal_recovered *rec = consensus->recovered;
    const struct wal_snapshot *snapshot = &rec->snapshot;

    clog_reset(&consensus->log, rec->first);
    for (size_t i = 0; i < rec->n; i++) {
        const struct wal_entry *we = &rec->entries[i];
        struct c_entry ce = { .term = we->term, .type = we->type, .n = (uint32_t)we->n };

        if (we->term > rec->term)
            return nm_fail(error, -NM_ECORRUPT,
                           "%s: log entry %llu has term %llu, which is later than the "
                           "stored term %llu",
                           consensus->dir, (unsigned long long)rec->first + i,
                           (unsigned long long)we->term, (unsigned long long)rec->term);
        ce.data = nm_alloc(we->n + 1);
        memcpy(ce.data, we->bytes, we->n);
        clog_append(&consensus->log, &ce);
        if (we->type == CONSENSUS_REPLACE && rec->first + i <= snapshot->index)
            clog_reset(&consensus->log, rec->first + i + 1); /* [X3] of replace.c */
    }
    if (snapshot->index) {
        const uint8_t *m = snapshot->meta;
        uint64_t conf_index = 0;

        if (snapshot->meta_n < 8)
            return nm_fail(error, -NM_ECORRUPT,
                           "%s: the snapshot contains no list of servers",
                           consensus->dir);
        for (int i = 0; i < 8; i++)
            conf_index |= (uint64_t)m[i] << (8 * i);
        if (conf_index & RECOVERY_MARK)
            consensus->recovery.index = snapshot->index;
        consensus_set_configuration(consensus, conf_index & ~RECOVERY_MARK, m + 8,
                                    snapshot->meta_n - 8);
        consensus->snap_index = snapshot->index;
        consensus->snap_term = snapshot->term;
    }
    return 0;
}

static int engine_init(struct consensus *consensus, struct nm_error *error)
{
    uint32_t seed;

    if (raft_init(&consensus->raft, NULL, NULL, consensus->o.id, consensus->address) != 0)
        return nm_fail(error, -ENOMEM, "cannot initialize the Raft library");
    consensus->raft.tracer = NULL; /* [G6] */
    consensus->env->entropy(consensus->env, &seed, sizeof seed);
    raft_seed(&consensus->raft, seed);
    raft_set_election_timeout(&consensus->raft,
                              (unsigned)(consensus->o.election_ns / NM_MILLISECOND));
    raft_set_heartbeat_timeout(&consensus->raft,
                               (unsigned)(consensus->o.heartbeat_ns / NM_MILLISECOND));
    raft_set_install_snapshot_timeout(&consensus->raft, SNAPSHOT_TIMEOUT_MS);
    raft_set_pre_vote(&consensus->raft, true);
    raft_set_max_catch_up_round_duration(&consensus->raft, 5000);
    raft_set_max_inflight_entries(&consensus->raft, ENGINE_INFLIGHT);
    return 0;
}

static int consensus_open_log(struct consensus *consensus,
                              const struct consensus_options *options,
                              struct nm_error *error)
{
    struct wal_options wo = { .dir = consensus->dir,
                              .segment_bytes = options->segment_bytes,
                              .fatal = consensus_on_wal_failure,
                              .arg = consensus };
    int r;

    consensus->recovered = nm_alloc(sizeof *consensus->recovered);
    r = wal_open(consensus->env, &wo, &consensus->wal, consensus->recovered, error);
    if (r >= 0)
        r = consensus_load_log(consensus, error);
    if (r == -NM_ECORRUPT) {
        size_t n = strlen(error->what);

        snprintf(error->what + n, sizeof error->what - n,
                 ". Move %s to another place and start the agent again: it receives the "
                 "state from the other servers. On a single server, move the parent "
                 "folder instead, and use nomad operator snapshot restore <file>",
                 consensus->dir);
    }
    if (r >= 0 && options->bootstrap_n > 0 && consensus->log.n == 0 &&
        consensus->snap_index == 0)
        r = consensus_bootstrap(consensus, options, error);
    if (r >= 0)
        r = engine_init(consensus, error);
    return r;
}

int consensus_new(struct nm_env *env, const struct consensus_options *options,
                  const struct consensus_callbacks *cb, void *arg, struct consensus **ret,
                  struct nm_error *reterr)
{
    struct consensus *consensus;
    int r;

    if (!engine_is_supported())
        return nm_fail(reterr, -ENOTSUP,
                       "the version of libraft differs from 0.22, for which this server "
                       "was built");
    if (options->id == 0 || strlen(options->address) >= CONSENSUS_ADDRESS_MAX ||
        options->bootstrap_n > CONSENSUS_SERVERS_MAX)
        return nm_fail(reterr, -EINVAL, "the ID or address of the server is not valid");
    consensus = nm_alloc(sizeof *consensus);
    consensus->env = env;
    consensus->cb = *cb;
    consensus->arg = arg;
    nm_list_init(&consensus->held);
    nm_list_init(&consensus->writes);
    nm_list_init(&consensus->changes);
    clog_reset(&consensus->log, 1);
    consensus_set_options(consensus, options);
    r = consensus_open_log(consensus, options, reterr);
    if (r < 0) {
        consensus_free(consensus);
        return r;
    }
    *ret = consensus;
    return 0;
}

/* Implements [G7] at startup, when the engine elects a single voter at once. */
static int consensus_write_own_term(struct consensus *consensus, struct nm_error *error)
{
    struct wal_recovered *rec = consensus->recovered;
    const void *bytes = consensus->conf.bytes.p;
    size_t n = consensus->conf.bytes.n;
    struct raft_configuration conf;
    bool sole;
    int r;

    for (uint64_t i = clog_last_index(&consensus->log);
         i >= consensus->log.first && consensus->log.n; i--) {
        const struct c_entry *entry = clog_get(&consensus->log, i);

        if (entry->type == RAFT_CHANGE && i > consensus->conf.index) {
            bytes = entry->data;
            n = entry->n;
            break;
        }
    }
    if (n == 0 || configuration_decode(bytes, n, &conf) < 0)
        return n == 0
                   ? 0
                   : nm_fail(
                         error, -NM_ECORRUPT,
                         "%s: the stored list of servers (Raft configuration) is damaged",
                         consensus->dir);
    sole = configuration_has_sole_voter(&conf, consensus->o.id);
    raft_configuration_close(&conf);
    if (!sole)
        return 0;
    r = wal_write_vote_blocking(consensus->wal, rec->term + 1, consensus->o.id);
    if (r < 0)
        return nm_fail(error, r, "cannot write this server's Raft vote to disk: %s",
                       nm_code_text(r));
    rec->term++;
    rec->vote = consensus->o.id;
    return 0;
}

static int engine_start(struct consensus *consensus)
{
    struct raft_event ev = { .type = RAFT_START };
    struct raft_snapshot_metadata md = { 0 };
    struct raft_entry *es = nm_alloc((consensus->log.n + 1) * sizeof *es);
    int r;

    ev.start.term = consensus->recovered->term;
    ev.start.voted_for = consensus->recovered->vote;
    if (consensus->snap_index) {
        md.index = consensus->snap_index;
        md.term = consensus->snap_term;
        md.configuration_index = consensus->conf.index;
        if (configuration_decode(consensus->conf.bytes.p, consensus->conf.bytes.n,
                                 &md.configuration) < 0) {
            free(es);
            return -NM_ECORRUPT;
        }
        ev.start.metadata = &md;
    }
    for (size_t i = 0; i < consensus->log.n; i++) {
        const struct c_entry *entry = clog_get(&consensus->log, consensus->log.first + i);

        es[i] = (struct raft_entry){ .term = entry->term,
                                     .type = (enum raft_entry_type)entry->type,
                                     .buf = { entry->data, entry->n } };
    }
    ev.start.start_index = consensus->log.first;
    ev.start.entries = es;
    ev.start.n_entries = (unsigned)consensus->log.n;
    r = consensus_step(consensus, &ev);
    free(es);
    return r == 0 ? 0 : -EIO;
}

int consensus_start(struct consensus *consensus, struct nm_error *reterr)
{
    int r;

    nm_assert_loop();
    assert(!consensus->started);
    assert(consensus->recovered);
    /* [G11] In its first term no server has received a message of a leader yet. */
    consensus->began = consensus->recovered->term > 1 ? env_mono(consensus->env) : 0;
    consensus->catch_up.resumed_ns = env_mono(consensus->env);
    r = consensus_write_own_term(consensus, reterr);
    if (r < 0)
        return r;
    r = engine_start(consensus);
    if (r < 0)
        return nm_fail(reterr, r, "the Raft library cannot start with the log in '%s'",
                       consensus->dir);
    /* A server that has just started does not know which entries are committed, unless it
     * is the only voter. All entries may be committed: until they are applied or
     * replaced, the state is older than the log. */
    consensus->known_index =
        consensus->log.n ? clog_last_index(&consensus->log) : consensus->snap_index;
    wal_recovered_done(consensus->recovered);
    free(consensus->recovered);
    consensus->recovered = NULL;
    consensus->started = true;
    env_timer(consensus->env, &consensus->notify, 0, consensus_on_notify, consensus);
    return 0;
}

bool consensus_is_empty(const struct consensus *consensus)
{
    return consensus->log.n == 0 && consensus->snap_index == 0 && !consensus->installing;
}

/* Creates the engine again, as after a restart of the process, because the log was empty
 * until now. */
int consensus_form_cluster(struct consensus *consensus,
                           const struct consensus_server *servers, size_t n,
                           struct nm_error *reterr)
{
    const struct consensus_options options = { .bootstrap = servers, .bootstrap_n = n };
    struct wal_stats ws;
    int r;

    nm_assert_loop();
    wal_get_stats(consensus->wal, &ws);
    if (consensus->dead || !consensus->started || !consensus_is_empty(consensus))
        return nm_fail(reterr, -EEXIST, "this server is already a member of a cluster");
    if (consensus->votes_done < consensus->votes_asked || ws.pending)
        return nm_fail(reterr, -EAGAIN,
                       "this server is still writing its Raft vote or log to disk");
    assert(!consensus->recovered && consensus->applied == 0);
    env_timer_cancel(consensus->env, &consensus->timer);
    consensus->recovered = nm_alloc(sizeof *consensus->recovered);
    consensus->recovered->term = raft_current_term(&consensus->raft);
    consensus->recovered->vote = raft_voted_for(&consensus->raft);
    consensus->started = false;
    r = consensus_bootstrap(consensus, &options, reterr);
    if (r < 0)
        return r;
    raft_close(&consensus->raft, NULL);
    memset(&consensus->raft, 0, sizeof consensus->raft);
    r = engine_init(consensus, reterr);
    return r < 0 ? r : consensus_start(consensus, reterr);
}

void consensus_free(struct consensus *consensus)
{
    struct nm_list *it;

    if (!consensus)
        return;
    consensus->stopping = true;
    env_timer_cancel(consensus->env, &consensus->timer);
    env_timer_cancel(consensus->env, &consensus->flush);
    env_timer_cancel(consensus->env, &consensus->notify);
    env_timer_cancel(consensus->env, &consensus->change_timer);
    env_timer_cancel(consensus->env, &consensus->trim_timer);
    env_timer_cancel(consensus->env, &consensus->idle_timer);
    consensus_stop_snapshots(consensus);
    if (replacement_holds_log(consensus)) /* otherwise its barrier or entry fails below */
        replacement_fail(consensus, -NM_ESHUTDOWN);
    handover_cancel(consensus);
    space_cancel_probe(consensus);
    wal_close(consensus->wal);
    consensus_fail_queue(consensus, -NM_ESHUTDOWN, "shutting down");
    consensus_fail_entries(consensus, 0, -NM_ESHUTDOWN, "shutting down");
    if (consensus->delayed.cb) {
        struct nm_error error = { 0 };

        nm_fail(&error, -NM_ESHUTDOWN, "shutting down");
        consensus->delayed.cb(consensus->delayed.arg, &error, 0);
    }
    consensus_fail_changes(consensus, -NM_ESHUTDOWN, "shutting down");
    while ((it = consensus->held.next) != &consensus->held)
        held_message_free(NM_CONTAINER(it, struct held_message, link));
    while ((it = consensus->writes.next) != &consensus->writes) {
        nm_list_del(it);
        free(NM_CONTAINER(it, struct pending_write, link));
    }
    if (consensus->recovered) {
        wal_recovered_done(consensus->recovered);
        free(consensus->recovered);
    }
    if (consensus->raft.address)
        raft_close(&consensus->raft, NULL);
    clog_done(&consensus->log);
    clog_done(&consensus->replaced_log);
    free(consensus->queue.e);
    nm_buf_done(&consensus->conf.bytes);
    free(consensus->address);
    free(consensus->dir);
    free(consensus);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Drives the Raft engine (libraft): after each of its steps, writes the log, sends
 * messages, and applies committed entries. internal.h has a picture and the list of
 * guards; start_stop.c starts and stops the engine. */
#include "consensus/internal.h"

#include "base/logging/log.h"

#define APPLY_MAX 256u /* most entries that one loop iteration applies */
/* time budget for applying entries in one loop iteration; the last entry may exceed it */
#define APPLY_NS (NM_MILLISECOND / 2)
#define SEND_BYTES (1u << 20) /* bytes of entries in one message */

void consensus_fail(struct consensus *consensus, const char *what, int result)
{
    char text[400];

    if (consensus->dead)
        return;
    consensus->dead = true;
    if (result)
        snprintf(text, sizeof text, "%s: %s", what, nm_code_text(result));
    else
        snprintf(text, sizeof text, "%s", what);
    log_error("consensus", "the server cannot continue", "reason", text, NULL);
    if (!consensus->cb.fatal)
        abort();
    consensus->cb.fatal(consensus->arg, text);
}

void consensus_on_wal_failure(void *arg, const char *what)
{
    consensus_fail(arg, what, 0);
}

/* ---- configurations ---------------------------------------------------------------- */
void consensus_set_configuration(struct consensus *consensus, uint64_t index,
                                 const void *bytes, size_t size)
{
    consensus->conf.index = index;
    nm_buf_clear(&consensus->conf.bytes);
    nm_buf_put(&consensus->conf.bytes, bytes, size);
}

uint64_t consensus_term_at(const struct consensus *consensus, uint64_t index)
{
    const struct c_entry *entry = clog_get(&consensus->log, index);

    if (entry)
        return entry->term;
    return index == consensus->snap_index ? consensus->snap_term : 0;
}

/* ---- sending ----------------------------------------------------------------------- */
void consensus_send(struct consensus *consensus, uint64_t to, const char *address,
                    struct nm_buf *take)
{
    if (consensus->votes_done < consensus->votes_asked) {
        struct held_message *message = nm_alloc(sizeof *message);

        message->after = consensus->votes_asked;
        message->to = to;
        message->address = nm_strdup(address);
        message->bytes = *take;
        memset(take, 0, sizeof *take);
        nm_list_add(&consensus->held, &message->link);
        return;
    }
    consensus->cb.send(consensus->arg, to, address, take->p, take->n);
    nm_buf_done(take);
}

void held_message_free(struct held_message *message)
{
    nm_list_del(&message->link);
    free(message->address);
    nm_buf_done(&message->bytes);
    free(message);
}

static void consensus_on_vote_written(void *arg, int result)
{
    struct consensus *consensus = arg;

    (void)result;
    assert(consensus->votes_done < consensus->votes_asked);
    consensus->votes_done++;
    while (!nm_list_empty(&consensus->held) && !consensus->dead) {
        struct held_message *message =
            NM_CONTAINER(consensus->held.next, struct held_message, link);

        if (message->after > consensus->votes_done)
            break;
        consensus->cb.send(consensus->arg, message->to, message->address,
                           message->bytes.p, message->bytes.n);
        held_message_free(message);
    }
}

void consensus_write_vote(struct consensus *consensus)
{
    assert(consensus->votes_done <= consensus->votes_asked);
    consensus->votes_asked++;
    wal_write_vote(consensus->wal, raft_current_term(&consensus->raft),
                   raft_voted_for(&consensus->raft), consensus_on_vote_written,
                   consensus);
}

/* Sends entries in several messages, which limits the size of each. */
static void consensus_send_entries(struct consensus *consensus,
                                   const struct raft_message *message)
{
    struct raft_message piece = *message;
    struct raft_append_entries *entries = &piece.append_entries;
    unsigned left = message->append_entries.n_entries;

    do {
        struct nm_buf buf = { 0 };
        uint64_t from = entries->prev_log_index + 1;
        unsigned n = 0;
        size_t bytes = 0;

        while (n < left && (n == 0 || bytes < SEND_BYTES)) {
            const struct c_entry *entry = clog_get(&consensus->log, from + n);

            if (!entry) {
                consensus_fail(
                    consensus,
                    "the Raft library requested a log entry that was already compacted",
                    0);
                return;
            }
            bytes += entry->n;
            n++;
        }
        raft_message_encode(&buf, &piece, consensus->address, &consensus->log, from, n,
                            consensus_clock_for(consensus, message->server_id));
        consensus_send(consensus, message->server_id, message->server_address, &buf);
        left -= n;
        if (left) {
            entries->prev_log_term = clog_get(&consensus->log, from + n - 1)->term;
            entries->prev_log_index = from + n - 1;
        }
    } while (left && !consensus->dead);
}

static void consensus_send_message(struct consensus *consensus,
                                   struct raft_message *message)
{
    struct nm_buf buf = { 0 };

    if (message->server_id == consensus->o.id)
        return; /* drop the answer to this server's own vote request [G7] */
    if (message->type == RAFT_APPEND_ENTRIES) {
        consensus_send_entries(consensus, message);
        return;
    }
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        consensus_offer_snapshot(consensus, message);
        return;
    }
    /* [G4] */
    if (message->type == RAFT_REQUEST_VOTE_RESULT &&
        message->request_vote_result.pre_vote &&
        !message->request_vote_result.vote_granted)
        message->request_vote_result.term = raft_current_term(&consensus->raft);
    /* the leader reads capacity 0 as "cannot write" */
    if (message->type == RAFT_APPEND_ENTRIES_RESULT)
        message->append_entries_result.capacity =
            wal_is_full(consensus->wal) ? 0 : UINT16_MAX;
    raft_message_encode(
        &buf, message, consensus->address, &consensus->log, 0, 0,
        message->server_id == consensus->clock_of ? consensus->leader_clock : 0);
    if (message->type == RAFT_TIMEOUT_NOW)
        handover_begin(consensus, message->server_id, message->server_address, &buf);
    else
        consensus_send(consensus, message->server_id, message->server_address, &buf);
}

/* ---- writing ----------------------------------------------------------------------- */
static void consensus_on_entries_written(void *arg, int result)
{
    struct pending_write *write = arg;
    struct consensus *consensus = write->consensus;
    struct raft_event ev = { .type = RAFT_PERSISTED_ENTRIES };
    size_t k = 0;

    (void)result;
    nm_list_del(&write->link);
    /* [G5] Do not report entries as durable if they were replaced during the write. */
    while (!consensus->installing && k < write->n &&
           consensus_term_at(consensus, write->index + k) == write->terms[k] &&
           clog_get(&consensus->log, write->index + k))
        k++;
    ev.persisted_entries.index = write->index + k - 1;
    free(write);
    if (k == 0 || consensus->dead ||
        ev.persisted_entries.index <= consensus->raft.last_stored)
        return;
    consensus_step(consensus, &ev);
    /* The disk often finishes many writes at the same time, and each finished write can
     * commit entries. Process the results of all of them in one loop iteration. */
    if (nm_list_empty(&consensus->writes))
        consensus_advance(consensus);
    else if (!consensus->notify.armed && !consensus->dead)
        env_timer(consensus->env, &consensus->notify, 0, consensus_on_notify, consensus);
}

/* Returns how many entries, from the first one on, share one allocation. */
static unsigned entries_in_batch(const struct raft_entry *es, unsigned n)
{
    unsigned i = 1;

    while (i < n && es[i].batch == es[0].batch)
        i++;
    return i;
}

/* Converts entries of the engine for the log in memory, without copying their data.
 * Entries that were submitted here come back with the memory they were submitted with,
 * one allocation each; the engine uses the same heap as this process. */
static void entries_from_engine(const struct raft_entry *es, unsigned n,
                                struct c_entry *ret)
{
    struct c_batch *of = NULL;
    unsigned left = 0;

    for (unsigned i = 0; i < n; i++, left--) {
        if (!left) {
            left = entries_in_batch(es + i, n - i);
            of = NULL;
            if (left > 1 || es[i].buf.base != es[i].batch) {
                of = nm_alloc(sizeof *of);
                *of = (struct c_batch){ es[i].batch, left };
            }
        }
        ret[i] = (struct c_entry){ .term = es[i].term,
                                   .type = (uint8_t)es[i].type,
                                   .n = (uint32_t)es[i].buf.len,
                                   .data = es[i].buf.base,
                                   .batch = of };
    }
}

static void consensus_store_entries(struct consensus *consensus, uint64_t index,
                                    struct raft_entry *es, unsigned n)
{
    struct pending_write *write = nm_alloc(sizeof *write + n * sizeof write->terms[0]);
    struct wal_entry *we = nm_alloc(n * sizeof *we);
    struct c_entry *own = nm_alloc(n * sizeof *own);

    assert(n > 0 &&
           index > consensus->applied); /* applied entries are never replaced [C1] */
    consensus_fail_entries(consensus, index, -NM_ENOLEADER,
                           "leadership lost while committing log");
    clog_truncate(&consensus->log, index);
    consensus->known_index = NM_MIN(consensus->known_index, index - 1);
    entries_from_engine(es, n, own);
    if (clog_last_index(&consensus->log) + 1 != index) {
        consensus_fail(
            consensus,
            "the Raft library tried to append entries that would leave a gap in the log",
            0);
        for (unsigned i = 0; i < n; i++)
            clog_entry_done(&own[i]);
        n = 0;
    }
    for (unsigned i = 0; i < n; i++) {
        const struct c_entry *entry = &own[i];

        clog_append(&consensus->log, entry);
        write->terms[i] = entry->term;
        we[i] = (struct wal_entry){ entry->term, entry->type, entry->n, entry->data };
    }
    write->consensus = consensus;
    write->index = index;
    write->n = n;
    nm_list_add(&consensus->writes, &write->link);
    if (n)
        wal_append(consensus->wal, index, we, n, consensus_on_entries_written, write);
    free(we);
    free(own);
}

/* ---- one step of the engine -------------------------------------------------------- */
static void consensus_arm_timer(struct consensus *consensus);
static void consensus_report_advance(struct consensus *consensus);

static void consensus_update_leadership(struct consensus *consensus)
{
    bool leads = raft_state(&consensus->raft) == RAFT_LEADER;
    uint64_t term = raft_current_term(&consensus->raft);

    if (consensus->leader && (!leads || term != consensus->leader_term)) {
        consensus->leader = false;
        consensus_fail_entries(consensus, raft_commit_index(&consensus->raft) + 1,
                               -NM_ENOLEADER, "leadership lost while committing log");
        consensus_fail_changes(consensus, -NM_ENOLEADER,
                               "leadership lost while changing the servers");
    }
    /* a server leads at most once in a term */
    assert(!leads || consensus->leader || term > consensus->leader_term);
    if (leads && !consensus->leader) {
        consensus->leader = true;
        consensus->leader_term = term;
        consensus->leader_since = env_mono(consensus->env);
        /* the leader of this term can replace entries that followers have lost, so clear
         * the records of losses */
        for (size_t i = 0; i < NM_COUNT(consensus->peers); i++)
            consensus->peers[i].lost_until = 0;
    }
}

static void consensus_handle_update(struct consensus *consensus,
                                    struct raft_update *update)
{
    if (update->flags & (RAFT_UPDATE_CURRENT_TERM | RAFT_UPDATE_VOTED_FOR))
        consensus_write_vote(consensus);
    consensus_update_leadership(consensus);
    if (update->flags & RAFT_UPDATE_ENTRIES)
        consensus_store_entries(consensus, update->entries.index, update->entries.batch,
                                update->entries.n);
    if (update->flags & RAFT_UPDATE_SNAPSHOT)
        consensus_install_snapshot(consensus, update);
    if (update->flags & RAFT_UPDATE_MESSAGES)
        for (unsigned i = 0; i < update->messages.n && !consensus->dead; i++)
            consensus_send_message(consensus, &update->messages.batch[i]);
    consensus_arm_timer(consensus);
}

int consensus_step(struct consensus *consensus, struct raft_event *ev)
{
    struct raft_update update = { 0 };
    int r;

    nm_assert_loop();
    if (consensus->dead)
        return RAFT_SHUTDOWN;
    assert(!consensus->stepping);
    consensus->stepping = true;
    ev->time = (raft_time)(env_mono(consensus->env) / NM_MILLISECOND);
    ev->capacity = UINT16_MAX;
    r = raft_step(&consensus->raft, ev, &update);
    consensus->stepping = false;
    if (r == 0) {
        consensus_handle_update(consensus, &update);
    } else if (ev->type != RAFT_SUBMIT && ev->type != RAFT_TRANSFER) {
        char text[160];

        snprintf(text, sizeof text, "the Raft library failed on event %d: %s",
                 (int)ev->type, raft_strerror(r));
        consensus_fail(consensus, text, 0);
    }
    return r;
}

/* ---- time -------------------------------------------------------------------------- */
bool configuration_has_sole_voter(const struct raft_configuration *conf, uint64_t id)
{
    unsigned voters = 0;
    bool me = false;

    for (unsigned i = 0; i < conf->n; i++) {
        voters += conf->servers[i].role == RAFT_VOTER;
        me |= conf->servers[i].role == RAFT_VOTER && conf->servers[i].id == id;
    }
    return me && voters == 1;
}

/* [G7] If this server is a follower and the only voter, makes it vote for itself in the
 * next term. Otherwise the engine would make it leader in a term in which it may have led
 * before. After granting a vote, the engine would wait for the candidate to lead. Here
 * the candidate is this server, so the wait is skipped. */
static void consensus_begin_own_term(struct consensus *consensus)
{
    raft_time now = (raft_time)(env_mono(consensus->env) / NM_MILLISECOND);
    struct raft_message message = { .type = RAFT_REQUEST_VOTE,
                                    .server_id = consensus->o.id,
                                    .server_address = consensus->address };
    struct raft_event ev = { .type = RAFT_RECEIVE };

    if (raft_state(&consensus->raft) != RAFT_FOLLOWER ||
        !configuration_has_sole_voter(&consensus->raft.configuration, consensus->o.id) ||
        consensus->raft.last_stored < raft_last_index(&consensus->raft) ||
        consensus->installing)
        return;
    message.request_vote.version = 2;
    message.request_vote.term = raft_current_term(&consensus->raft) + 1;
    message.request_vote.candidate_id = consensus->o.id;
    message.request_vote.last_log_index = raft_last_index(&consensus->raft);
    message.request_vote.last_log_term =
        consensus_term_at(consensus, message.request_vote.last_log_index);
    message.request_vote.disrupt_leader = true;
    ev.receive.message = &message;
    consensus_step(consensus, &ev);
    if (!consensus->dead && raft_state(&consensus->raft) == RAFT_FOLLOWER)
        consensus->raft.election_timer_start =
            now - consensus->raft.follower_state.randomized_election_timeout;
}

static void follower_forget_leader(struct raft *raft)
{
    raft_free(raft->follower_state.current_leader.address);
    raft->follower_state.current_leader.address = NULL;
    raft->follower_state.current_leader.id = 0;
}

/* The engine forgets a silent leader only in an election, which a standby never starts.
 * A removed server expects no messages, and forwards requests until it is added again. */
static void standby_forget_leader(struct raft *raft)
{
    const struct raft_configuration *conf = &raft->configuration;

    for (unsigned i = 0; raft_state(raft) == RAFT_FOLLOWER && i < conf->n; i++)
        if (conf->servers[i].id == raft->id && conf->servers[i].role == RAFT_STANDBY)
            follower_forget_leader(raft);
}

/* number of election timeouts without a leader after which the reason is logged */
#define SILENT_ELECTIONS 10

/* [G13] Keeps a follower that lacks committed entries from becoming a candidate, and
 * returns true in that case. The follower forgets its leader, because the engine rejects
 * vote requests as long as it knows a leader. */
static bool consensus_waits_for_committed(struct consensus *consensus, raft_time now)
{
    struct raft *raft = &consensus->raft;

    if (raft_state(raft) != RAFT_FOLLOWER || !consensus_lacks_committed(consensus))
        return false;
    follower_forget_leader(raft);
    raft->election_timer_start = now;
    consensus_report_advance(consensus);
    if (!consensus->logged_behind && env_mono(consensus->env) - consensus->contact >
                                         SILENT_ELECTIONS * consensus->o.election_ns) {
        consensus->logged_behind = true;
        log_error("consensus",
                  "the cluster has no leader, and this server lacks committed entries: "
                  "it does not vote for a server without them. Start the missing "
                  "servers; if they are lost permanently, recover with peers.json",
                  "last_index", LOG_INT(clog_last_index(&consensus->log)), "committed",
                  LOG_INT(consensus->committed), NULL);
    }
    return true;
}

/* [G16] Moves a candidate back to the pre-vote phase. */
static void candidate_repeat_pre_vote(struct consensus *consensus)
{
    if (raft_state(&consensus->raft) == RAFT_CANDIDATE)
        consensus->raft.candidate_state.in_pre_vote = true;
}

static void consensus_on_timeout(void *arg)
{
    struct consensus *consensus = arg;
    struct raft_event ev = { .type = RAFT_TIMEOUT };
    raft_time now = (raft_time)(env_mono(consensus->env) / NM_MILLISECOND);

    if (now >= raft_timeout(&consensus->raft) &&
        consensus_waits_for_committed(consensus, now)) {
        consensus_arm_timer(consensus);
    } else if (now >= raft_timeout(&consensus->raft)) {
        standby_forget_leader(&consensus->raft);
        consensus_begin_own_term(consensus);
        candidate_repeat_pre_vote(consensus);
        consensus_step(consensus, &ev);
        consensus_yield_if_full(consensus);
        consensus_advance(consensus);
    } else {
        consensus_arm_timer(consensus);
    }
}

static void consensus_arm_timer(struct consensus *consensus)
{
    int64_t due = (int64_t)raft_timeout(&consensus->raft) * NM_MILLISECOND;
    int64_t after = due - env_mono(consensus->env);

    if (consensus->dead)
        return;
    catch_up_check_pause(consensus);
    /* The engine's next timeout can be in the past, because it also counts servers to
     * which the engine sends nothing. */
    if (after < NM_MILLISECOND)
        after = NM_MAX(consensus->o.heartbeat_ns / 4, NM_MILLISECOND);
    if (consensus->timer.armed &&
        consensus->timer.at_ns == env_mono(consensus->env) + after)
        return;
    env_timer(consensus->env, &consensus->timer, after, consensus_on_timeout, consensus);
}

/* Returns this server's position in the order in which servers start an election after
 * they have lost the leader. All servers count positions from the leader, so that no two
 * start at the same time and split the votes. */
static unsigned consensus_election_place(const struct consensus *consensus,
                                         uint64_t leader)
{
    const struct raft_configuration *conf = &consensus->raft.configuration;
    unsigned at = 0, place = 0;

    while (at < conf->n && conf->servers[at].id != leader)
        at++;
    for (unsigned i = 1; i < conf->n; i++) {
        const struct raft_server *server = &conf->servers[(at + i) % conf->n];

        if (server->id == consensus->o.id)
            break;
        place += server->role == RAFT_VOTER;
    }
    return place;
}

/* If the leader has closed its connection, clears the engine's record of the leader and
 * shortens the election timeout. The engine would wait for the full timeout, and rejects
 * vote requests as long as it knows a leader. The first server in the election order
 * starts an election when the others have noticed the loss, too. Each later server starts
 * an eighth of an election timeout after the previous one, if there is no leader by then.
 */
void consensus_receive_closed(struct consensus *consensus, uint64_t id)
{
    struct raft *raft = &consensus->raft;
    unsigned full = (unsigned)(consensus->o.election_ns / NM_MILLISECOND), left;
    raft_time now = (raft_time)(env_mono(consensus->env) / NM_MILLISECOND);

    if (consensus->dead || !consensus->started || raft_state(raft) != RAFT_FOLLOWER ||
        raft->follower_state.current_leader.id != id)
        return;
    follower_forget_leader(raft);
    left = full / 100 + consensus_election_place(consensus, id) * full / 8;
    if (now + left > raft->follower_state.randomized_election_timeout)
        raft->election_timer_start =
            now + left - raft->follower_state.randomized_election_timeout;
    consensus_arm_timer(consensus);
    consensus_report_advance(consensus);
}

/* ---- applying ---------------------------------------------------------------------- */
static void consensus_apply_configuration(struct consensus *consensus, uint64_t index,
                                          const struct c_entry *entry)
{
    struct raft_event ev = { .type = RAFT_CONFIGURATION };

    consensus_set_configuration(consensus, index, entry->data, entry->n);
    ev.configuration.index = index;
    if (configuration_decode(entry->data, entry->n, &ev.configuration.conf) < 0)
        consensus_fail(consensus, "a committed configuration cannot be read", 0);
    else
        consensus_step(consensus, &ev);
}

static void consensus_apply_entry(struct consensus *consensus, uint64_t index,
                                  struct c_entry *entry)
{
    consensus_cb *cb = entry->cb;
    void *arg = entry->arg;

    assert(index == consensus->applied + 1 &&
           index <= raft_commit_index(&consensus->raft)); /* [C1] */
    assert(entry->term >= consensus->applied_term);
    consensus->applied = index;
    consensus->applied_term = entry->term;
    consensus->bytes_since += entry->n;
    entry->cb = NULL;
    if (entry->type == RAFT_COMMAND) {
        struct consensus_entry consensus_entry = { index, entry->term, entry->data,
                                                   entry->n, cb ? arg : NULL };

        consensus->cb.apply(consensus->arg, &consensus_entry);
    } else if (entry->type == RAFT_CHANGE) {
        consensus_apply_configuration(consensus, index, entry);
    }
    if (consensus->delayed.running) {
        consensus->delayed.cb = cb;
        consensus->delayed.arg = arg;
    } else if (cb) {
        cb(arg, NULL, index);
    }
}

void consensus_delay_apply(struct consensus *consensus)
{
    assert(consensus->advancing && !consensus->delayed.running);
    consensus->delayed.running = true;
}

void consensus_finish_apply(struct consensus *consensus, const struct nm_error *error)
{
    uint64_t index = consensus->delayed.index;
    consensus_cb *cb = consensus->delayed.cb;
    void *arg = consensus->delayed.arg;

    nm_assert_loop();
    assert(consensus->delayed.running);
    if (consensus->dead || consensus->stopping)
        return; /* consensus_free() calls the callback */
    if (error) {
        char text[sizeof error->what + 200];

        nm_error_text(error, text, sizeof text);
        consensus_fail(consensus, text, 0);
        return;
    }
    if (index) {
        consensus->applied = index;
        consensus->applied_term = consensus->delayed.term;
        consensus->bytes_since = 0;
    }
    memset(&consensus->delayed, 0, sizeof consensus->delayed);
    if (cb)
        cb(arg, NULL, consensus->applied);
    if (!consensus->advancing && !consensus->notify.armed && !consensus->dead &&
        !consensus->stopping)
        env_timer(consensus->env, &consensus->notify, 0, consensus_on_notify, consensus);
}

void consensus_on_notify(void *arg)
{
    consensus_advance(arg);
}

/* Applies committed entries. Returns false if more are left for the next loop iteration.
 * While that iteration is scheduled, further calls apply nothing. Otherwise a hundred
 * writes that finish in one iteration could each apply a batch. */
static bool consensus_apply_committed(struct consensus *consensus)
{
    int64_t began = env_mono(consensus->env);
    unsigned n = 0;

    if (consensus->notify.armed)
        return false;
    while (!consensus->dead && !consensus->stopping && !consensus->installing &&
           !consensus->delayed.running &&
           consensus->applied < raft_commit_index(&consensus->raft)) {
        struct c_entry *entry = clog_get(&consensus->log, consensus->applied + 1);

        if (consensus->applied < consensus->snap_index && !entry) {
            consensus_restore_snapshot(consensus, consensus->snap_index,
                                       consensus->snap_term);
            continue;
        }
        if (!entry) {
            consensus_fail(consensus, "a committed entry is not in the log", 0);
            break;
        }
        if (entry->type == CONSENSUS_REPLACE) {
            if (!consensus->taking
                     .active) /* a snapshot of the old state must end first */
                replacement_apply(consensus, consensus->applied + 1, entry);
            break;
        }
        if (n > 0 && (n >= APPLY_MAX || env_mono(consensus->env) - began > APPLY_NS))
            return false;
        consensus_apply_entry(consensus, consensus->applied + 1, entry);
        n++;
    }
    return true;
}

static void consensus_report_leadership(struct consensus *consensus)
{
    if (consensus->reported_leader &&
        (!consensus->leader || consensus->leader_term != consensus->reported_term)) {
        consensus->reported_leader = false;
        consensus->cb.lost_leader(consensus->arg);
    }
    if (!consensus->reported_leader && consensus->leader && !consensus->dead &&
        !consensus->stopping) {
        consensus->reported_leader = true;
        consensus->reported_term = consensus->leader_term;
        consensus->cb.became_leader(consensus->arg, consensus->reported_term);
    }
}

static void consensus_report_advance(struct consensus *consensus)
{
    if (consensus->cb.advanced && !consensus->dead && !consensus->stopping)
        consensus->cb.advanced(consensus->arg);
}

/* Runs all callbacks that result from a step of the engine. Callbacks can submit entries
 * (this only queues them) and even call this function again, which then does nothing. */
static void consensus_track_commits(struct consensus *consensus)
{
    uint64_t index = raft_commit_index(&consensus->raft);
    bool is_waiting = wal_is_full(consensus->wal) ||
                      (consensus->log.n && index < clog_last_index(&consensus->log));

    if (!is_waiting)
        consensus->waiting_since_ns = 0;
    else if (!consensus->waiting_since_ns || consensus->waiting_index != index)
        consensus->waiting_since_ns = env_mono(consensus->env);
    consensus->waiting_index = index;
}

bool consensus_is_stalled(const struct consensus *consensus)
{
    return consensus->waiting_since_ns &&
           env_mono(consensus->env) - consensus->waiting_since_ns >= CONSENSUS_STALL_NS;
}

void consensus_advance(struct consensus *consensus)
{
    if (consensus->advancing || consensus->dead || consensus->stopping ||
        !consensus->started)
        return;
    consensus->advancing = true;
    if (!consensus_apply_committed(consensus) && !consensus->dead &&
        !consensus->notify.armed)
        env_timer(consensus->env, &consensus->notify, 0, consensus_on_notify, consensus);
    if (!consensus->dead && !consensus->stopping)
        consensus_report_leadership(consensus);
    if (!consensus->dead && !consensus->stopping) {
        consensus_snapshot_if_due(consensus);
        replacement_continue(consensus);
        consensus_continue_changes(consensus);
        handover_continue(consensus);
        consensus_track_commits(consensus);
    }
    consensus_report_advance(consensus);
    consensus->advancing = false;
}

/* ---- queries ----------------------------------------------------------------------- */
uint64_t consensus_cluster_hash(const struct consensus *consensus)
{
    const struct c_entry *entry = clog_get(&consensus->log, 1);

    return entry && entry->type == RAFT_CHANGE ? nm_hash64(entry->data, entry->n, 0) | 1
                                               : 0;
}

int consensus_recovered_percent(const struct consensus *consensus)
{
    /* The last entry may still be in progress (consensus_delay_apply). */
    uint64_t have =
        consensus->applied - (consensus->delayed.running && !consensus->delayed.index);

    return have < consensus->known_index ? (int)(have * 100 / consensus->known_index)
                                         : -1;
}

uint64_t consensus_get_applied(const struct consensus *consensus)
{
    return consensus->applied;
}

bool consensus_is_leader(const struct consensus *consensus)
{
    return consensus->leader && !consensus->dead && !consensus->stopping;
}

uint64_t consensus_get_leader(const struct consensus *consensus, const char **ret_address)
{
    raft_id id = 0;
    const char *address = NULL;

    if (consensus->started && !consensus->dead)
        raft_leader((struct raft *)&consensus->raft, &id, &address);
    if (ret_address)
        *ret_address = id ? address : NULL;
    return id;
}

size_t consensus_get_servers(const struct consensus *consensus,
                             struct consensus_server out[CONSENSUS_SERVERS_MAX])
{
    const struct raft_configuration *conf = &consensus->raft.configuration;
    size_t n = NM_MIN(conf->n, (unsigned)CONSENSUS_SERVERS_MAX);

    for (size_t i = 0; i < n; i++)
        out[i] = (struct consensus_server){ conf->servers[i].id, conf->servers[i].address,
                                            (enum consensus_role)conf->servers[i].role };
    return n;
}

int consensus_check_ready(const struct consensus *consensus)
{
    if (!consensus_is_leader(consensus))
        return -NM_ENOLEADER;
    return wal_is_full(consensus->wal) ? -ENOSPC : 0;
}

void consensus_get_stats(const struct consensus *consensus, struct consensus_stats *ret)
{
    struct raft *raft = (struct raft *)&consensus->raft;

    memset(ret, 0, sizeof *ret);
    ret->state = consensus->dead || !consensus->started ? "Shutdown"
                 : raft_state(raft) == RAFT_LEADER      ? "Leader"
                 : raft_state(raft) == RAFT_CANDIDATE   ? "Candidate"
                                                        : "Follower";
    ret->term = raft_current_term(raft);
    ret->last_index =
        consensus->log.n ? clog_last_index(&consensus->log) : consensus->snap_index;
    ret->last_term = consensus_term_at(consensus, ret->last_index);
    ret->durable_index = NM_MIN(raft->last_stored, ret->last_index);
    ret->durable_term = consensus_term_at(consensus, ret->durable_index);
    ret->commit_index = raft_commit_index(raft);
    ret->applied_index = consensus->applied;
    ret->snapshot_index = consensus->snap_index;
    ret->snapshot_term = consensus->snap_term;
    ret->first_index = consensus->log.first;
    ret->pending = consensus->queue.n;
    for (uint64_t i = consensus->applied + 1; i <= ret->last_index; i++) {
        const struct c_entry *entry = clog_get(&consensus->log, i);

        ret->pending += entry && entry->cb;
    }
    ret->configuration_pending = raft->configuration_uncommitted_index != 0;
    ret->configuration_index = ret->configuration_pending
                                   ? raft->configuration_uncommitted_index
                                   : raft->configuration_committed_index;
    ret->bad_messages = consensus->bad_messages;
    ret->last_contact_ns = consensus->leader ? 0
                           : consensus->contact
                               ? env_mono(consensus->env) - consensus->contact
                               : -1;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Handles messages of other servers and prepares them for the engine: the guards [G1],
 * [G2], [G8] to [G10], [G12], [G13] and [G15] of internal.h. */
#include "consensus/internal.h"

#include "base/logging/log.h"

static void engine_receive_message(struct consensus *consensus, uint64_t from,
                                   struct c_message *message)
{
    struct raft_event ev = { .type = RAFT_RECEIVE };

    message->m.server_id = from;
    message->m.server_address = message->address;
    ev.receive.message = &message->m;
    consensus_step(consensus, &ev);
}

/* Passes the entries i .. j-1 of a message to the engine, which takes over their memory.
 */
static void engine_receive_entries(struct consensus *consensus, uint64_t from,
                                   struct c_message *message, struct raft_entry *es,
                                   unsigned i, unsigned j)
{
    struct raft_append_entries *entries = &message->m.append_entries;
    size_t bytes = 0;
    uint8_t *batch;

    assert(i < j);
    for (unsigned k = i; k < j; k++)
        bytes += es[k].buf.len;
    batch = raft_malloc(bytes + 1);
    bytes = 0;
    for (unsigned k = i; k < j; k++) {
        memcpy(batch + bytes, es[k].buf.base, es[k].buf.len);
        es[k].buf.base = batch + bytes;
        es[k].batch = batch;
        bytes += es[k].buf.len;
    }
    entries->entries = es + i;
    entries->n_entries = j - i;
    engine_receive_message(consensus, from, message);
}

/* [G8] Rejects entries or a snapshot of an older term, instead of letting the engine
 * answer. */
void consensus_reject_stale(struct consensus *consensus, uint64_t from,
                            const char *address, uint64_t rejected)
{
    struct raft_message message = { .type = RAFT_APPEND_ENTRIES_RESULT };
    struct nm_buf out = { 0 };

    message.append_entries_result.term = raft_current_term(&consensus->raft);
    message.append_entries_result.rejected = NM_MAX(rejected, 1);
    message.append_entries_result.capacity = UINT16_MAX;
    raft_message_encode(&out, &message, consensus->address, &consensus->log, 0, 0, 0);
    consensus_send(consensus, from, address, &out);
}

bool consensus_is_voter(const struct consensus *consensus)
{
    const struct raft_configuration *conf = &consensus->raft.configuration;

    for (unsigned i = 0; i < conf->n; i++)
        if (conf->servers[i].id == consensus->o.id)
            return conf->servers[i].role == RAFT_VOTER;
    return false;
}

/* Returns true if the candidate's log is at least as new as our own (dissertation 3.6.1).
 */
static bool candidate_is_up_to_date(const struct consensus *consensus,
                                    const struct raft_request_vote *vote)
{
    uint64_t last =
        consensus->log.n ? clog_last_index(&consensus->log) : consensus->snap_index;
    uint64_t term = consensus_term_at(consensus, last);

    return vote->last_log_term > term ||
           (vote->last_log_term == term && vote->last_log_index >= last);
}

/* [G9] Votes by the rules of the engine, except that this server need not be a voter: the
 * candidate has a newer configuration. */
static void consensus_vote_as_non_voter(struct consensus *consensus, uint64_t from,
                                        const struct c_message *message)
{
    const struct raft_request_vote *request_vote = &message->m.request_vote;
    struct raft_message answer = { .type = RAFT_REQUEST_VOTE_RESULT };
    struct nm_buf out = { 0 };
    struct raft *raft = &consensus->raft;
    uint64_t term = raft->current_term, vote = raft->voted_for;
    bool granted = false;

    assert(!consensus_is_voter(consensus)); /* the engine decides for voters */
    if (!consensus->contact ||
        env_mono(consensus->env) - consensus->contact >= consensus->o.election_ns ||
        request_vote->disrupt_leader) {
        if (!request_vote->pre_vote && request_vote->term > raft->current_term) {
            raft->current_term = request_vote->term;
            raft->voted_for = 0;
            raft->follower_state.match = 0;
        }
        granted = request_vote->term >= raft->current_term && !consensus->installing &&
                  candidate_is_up_to_date(consensus, request_vote) &&
                  (request_vote->pre_vote || raft->voted_for == 0 ||
                   raft->voted_for == request_vote->candidate_id);
        if (granted && !request_vote->pre_vote)
            raft->voted_for = request_vote->candidate_id;
    }
    if (term != raft->current_term || vote != raft->voted_for)
        consensus_write_vote(consensus);
    answer.request_vote_result.term =
        granted && request_vote->pre_vote ? request_vote->term : raft->current_term;
    answer.request_vote_result.vote_granted = granted;
    answer.request_vote_result.pre_vote = request_vote->pre_vote;
    answer.request_vote_result.capacity = UINT16_MAX;
    raft_message_encode(&out, &answer, consensus->address, &consensus->log, 0, 0, 0);
    consensus_send(consensus, from, message->address, &out);
}

/* ---- committed entries [G13] ------------------------------------------------------- */
static void consensus_record_committed(struct consensus *consensus, uint64_t index,
                                       uint64_t term)
{
    consensus->committed = NM_MAX(consensus->committed, index);
    consensus->committed_term = NM_MAX(consensus->committed_term, term);
}

bool consensus_lacks_committed(struct consensus *consensus)
{
    uint64_t last =
        consensus->log.n ? clog_last_index(&consensus->log) : consensus->snap_index;

    return last < consensus->committed ||
           consensus_term_at(consensus, last) < consensus->committed_term;
}

uint64_t consensus_get_progress(struct consensus *consensus)
{
    uint64_t index =
        NM_MIN(raft_commit_index(&consensus->raft), consensus->raft.last_stored);

    if (consensus->installing || !(consensus->leader || consensus->committed) ||
        consensus_lacks_committed(consensus))
        return 0;
    /* A new leader knows what is committed only when an entry of its own term is. */
    return consensus_term_at(consensus, index) == raft_current_term(&consensus->raft)
               ? index
               : 0;
}

void consensus_check_progress(struct consensus *consensus, uint64_t earlier)
{
    uint64_t last =
        consensus->log.n ? clog_last_index(&consensus->log) : consensus->snap_index;

    if (last >= earlier || consensus->has_older_log || consensus->leader ||
        consensus->installing)
        return;
    consensus->has_older_log = true;
    log_error("consensus",
              "this server has an older copy of its log, and does not vote until a "
              "leader has sent the lost entries. Start the other servers; if they elect "
              "no leader, recover with peers.json",
              "last_index", LOG_INT(last), "confirmed", LOG_INT(earlier), NULL);
}

static bool candidate_lacks_committed(const struct consensus *consensus,
                                      const struct raft_request_vote *vote)
{
    return vote->last_log_index < consensus->committed ||
           vote->last_log_term < consensus->committed_term;
}

static void consensus_on_append(struct consensus *consensus, uint64_t from,
                                struct c_message *message)
{
    struct raft_append_entries *entries = &message->m.append_entries;
    struct raft_entry *all = entries->entries;
    const struct raft_entry *missing = NULL;
    unsigned n = entries->n_entries, i = 0;
    uint64_t commit = raft_commit_index(&consensus->raft);

    if (entries->term < raft_current_term(&consensus->raft)) {
        consensus_reject_stale(consensus, from, message->address,
                               entries->prev_log_index);
        return;
    }
    consensus_record_contact(consensus);
    catch_up_on_append(consensus, from, message);
    consensus->clock_of = from;
    consensus->leader_clock = message->clock;
    consensus_record_committed(
        consensus, entries->leader_commit,
        entries->prev_log_index <= entries->leader_commit ? entries->prev_log_term : 0);
    while (i < n && entries->prev_log_index < commit) { /* [G1] */
        entries->prev_log_index++;
        entries->prev_log_term = all[i++].term;
    }
    /* [X1] of replace.c. The leader sends the dropped entries again. */
    for (unsigned k = i; k < n; k++)
        if (replacement_is_missing(consensus, entries->prev_log_index + 1 + k - i,
                                   &all[k])) {
            missing = &all[k];
            n = k;
        }
    /* The engine treats an index before our oldest entry as a missing entry, and the
     * leader would take the rejection for a loss [G12]. So answer for our commit index
     * instead: the leader has the committed entries as well. */
    if (i == n && entries->prev_log_index < commit &&
        consensus_term_at(consensus, commit)) {
        entries->prev_log_index = commit;
        entries->prev_log_term = consensus_term_at(consensus, commit);
    }
    if (i == n) {
        entries->entries = NULL;
        entries->n_entries = 0;
        engine_receive_message(consensus, from, message);
    }
    while (i < n && !consensus->dead) { /* [G2] */
        unsigned j = i + 1;

        while (j < n && all[j].type != RAFT_CHANGE)
            j++;
        engine_receive_entries(consensus, from, message, all, i, j);
        entries->prev_log_index += j - i;
        entries->prev_log_term = all[j - 1].term;
        i = j;
    }
    if (missing && !consensus->dead &&
        consensus_term_at(consensus, entries->prev_log_index) == entries->prev_log_term)
        replacement_fetch(consensus, from, message->address, entries->prev_log_index + 1,
                          missing);
    entries->entries = all; /* so that raft_message_done() frees it */
}

static struct raft_peer *peer_get(struct consensus *consensus, uint64_t id)
{
    size_t at = 0;

    for (size_t i = 0; i < NM_COUNT(consensus->peers) && consensus->peers[at].id != id;
         i++)
        if (consensus->peers[i].id == id ||
            consensus->peers[i].received_ns < consensus->peers[at].received_ns)
            at = i;
    if (consensus->peers[at].id != id)
        consensus->peers[at] = (struct raft_peer){ .id = id };
    return &consensus->peers[at];
}

/* [G12] Records that a follower has lost entries: it lacks entry `index` although it had
 * confirmed that entry before the rejected message was sent. */
static void peer_record_loss(struct consensus *consensus, struct raft_peer *peer,
                             const char *address, uint64_t index, uint64_t match)
{
    if (!peer->lost_until)
        log_error("consensus",
                  "a server has lost log entries that it had confirmed: its disk was "
                  "replaced by an older copy, or is damaged. The leader sends them "
                  "again; until then, the server counts as failed",
                  "address", address, "confirmed", LOG_INT(match), NULL);
    peer->lost_until = NM_MAX(peer->lost_until, match);
    engine_reset_progress(&consensus->raft, peer->id, index);
}

/* Handles a follower's answer to entries. Distinguishes a late rejection [G10] from a
 * loss of entries [G12]. */
static void consensus_on_append_result(struct consensus *consensus, uint64_t from,
                                       struct c_message *message)
{
    struct raft_append_entries_result *result = &message->m.append_entries_result;
    struct raft_peer *peer = peer_get(consensus, from);
    bool current = result->term == raft_current_term(&consensus->raft);
    raft_index match;

    peer->disk_full = result->capacity == 0;
    result->capacity = UINT16_MAX;
    if (result->rejected > 0 && raft_match_index(&consensus->raft, from, &match) == 0 &&
        result->rejected <= match) {
        if (current && message->clock > peer->confirmed)
            peer_record_loss(consensus, peer, message->address, result->rejected, match);
        else
            result->rejected = result->last_log_index = 0;
    } else if (result->rejected == 0 && current) {
        peer->confirmed = env_mono(consensus->env);
        if (peer->lost_until && result->last_log_index >= peer->lost_until)
            peer->lost_until = 0;
    }
    engine_receive_message(consensus, from, message);
}

int64_t consensus_peer_silence_ns(const struct consensus *consensus, uint64_t id)
{
    for (size_t i = 0; i < NM_COUNT(consensus->peers); i++)
        if (consensus->peers[i].id == id && id && consensus->peers[i].received_ns)
            return env_mono(consensus->env) - consensus->peers[i].received_ns;
    return INT64_MAX;
}

bool consensus_get_disk(const struct consensus *consensus, uint64_t id,
                        struct consensus_disk *ret)
{
    raft_index match;

    *ret = (struct consensus_disk){ 0 };
    if (!consensus_is_leader(consensus) ||
        raft_match_index(&consensus->raft, id, &match) != 0)
        return false;
    ret->index = id == consensus->o.id ? consensus->raft.last_stored : match;
    ret->term = consensus_term_at(consensus, ret->index);
    ret->full = id == consensus->o.id && wal_is_full(consensus->wal);
    for (size_t i = 0; i < NM_COUNT(consensus->peers); i++)
        if (consensus->peers[i].id == id) {
            ret->full = consensus->peers[i].disk_full;
            ret->lost = consensus->peers[i].lost_until != 0;
        }
    return true;
}

/* ---- the lease of the leader [G11] ------------------------------------------------- */
int64_t consensus_clock_for(const struct consensus *consensus, uint64_t id)
{
    for (size_t i = 0; i < NM_COUNT(consensus->peers); i++)
        if (consensus->peers[i].id == id)
            return consensus->peers[i].clocks ? env_mono(consensus->env) : 0;
    return 0;
}

static void peer_record_clock(struct consensus *consensus, uint64_t from, int64_t clock)
{
    struct raft_peer *peer = peer_get(consensus, from);

    if (clock && clock > peer->lost && clock <= env_mono(consensus->env))
        peer->acked_ns = NM_MAX(peer->acked_ns, clock);
}

void consensus_send_closed(struct consensus *consensus, uint64_t id)
{
    struct raft_peer *peer = peer_get(consensus, id);

    assert(id != 0 && id != consensus->o.id);
    peer->acked_ns = 0;
    peer->lost = env_mono(consensus->env);
}

/* Returns true if this server has just started and must not vote yet: a leader's lease
 * may still rely on an answer that this server sent before the restart [G11]. */
static bool consensus_must_not_vote_yet(const struct consensus *consensus,
                                        const struct c_message *message)
{
    return consensus->began && !message->m.request_vote.disrupt_leader &&
           raft_state((struct raft *)&consensus->raft) != RAFT_LEADER &&
           env_mono(consensus->env) - consensus->began < consensus->o.election_ns;
}

bool consensus_has_lease(const struct consensus *consensus)
{
    const struct raft_configuration *conf = &consensus->raft.configuration;
    /* Use only 7/8 of the election timeout, because the clocks of two servers run at
     * slightly different speeds. */
    int64_t since = env_mono(consensus->env) - consensus->o.election_ns * 7 / 8;
    unsigned voters = 0, near = 0;

    if (!consensus_is_leader(consensus))
        return false;
    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].role != RAFT_VOTER)
            continue;
        voters++;
        near += conf->servers[i].id == consensus->o.id;
        for (size_t k = 0; k < NM_COUNT(consensus->peers); k++)
            near += consensus->peers[k].id == conf->servers[i].id &&
                    consensus->peers[k].acked_ns > NM_MAX(since, consensus->leader_since);
    }
    /* each server is in `peers` at most once, and this server is not */
    assert(near <= voters);
    return near > voters / 2;
}

void consensus_receive(struct consensus *consensus, uint64_t from, const void *bytes,
                       size_t size)
{
    struct c_message message;

    nm_assert_loop();
    if (!consensus->started || consensus->dead || consensus->stopping || from == 0 ||
        from == consensus->o.id)
        return;
    if (raft_message_decode(bytes, size, &message) < 0) {
        consensus->bad_messages++;
        return;
    }
    catch_up_check_pause(consensus);
    peer_get(consensus, from)->received_ns = env_mono(consensus->env);
    switch (message.type) {
    case MSG_APPEND:
        consensus_on_append(consensus, from, &message);
        if (consensus->has_older_log && consensus_get_progress(consensus))
            consensus->has_older_log = false;
        break;
    case MSG_OFFER:
        consensus_on_offer(consensus, from, &message);
        break;
    case MSG_GET:
        consensus_on_get(consensus, from, &message);
        break;
    case MSG_CHUNK:
        consensus_on_chunk(consensus, from, &message);
        break;
    case MSG_GONE:
        consensus_on_gone(consensus, &message);
        break;
    case MSG_ASK_SPACE:
        space_on_question(consensus, from, &message);
        break;
    case MSG_HAS_SPACE:
    case MSG_NO_SPACE:
        space_on_answer(consensus, peer_get(consensus, from), &message);
        break;
    case MSG_ASK_LOG_END:
        copy_on_question(consensus, from, message.address);
        break;
    case MSG_LOG_END:
        copy_record_log_end(peer_get(consensus, from), message.log_end);
        break;
    case MSG_ASK_COMMIT:
        catch_up_on_question(consensus, from, &message);
        break;
    case MSG_COMMIT:
        catch_up_on_answer(consensus, &message);
        break;
    case MSG_VOTE:
        if (!copy_allows_candidate(consensus, peer_get(consensus, from),
                                   &message.m.request_vote) ||
            consensus->has_older_log ||
            consensus_must_not_vote_yet(consensus, &message) ||
            candidate_lacks_committed(consensus, &message.m.request_vote) ||
            !recovery_allows_candidate(consensus, &message.m.request_vote))
            break;
        if (raft_state(&consensus->raft) == RAFT_FOLLOWER &&
            !consensus_is_voter(consensus))
            consensus_vote_as_non_voter(consensus, from, &message);
        else
            engine_receive_message(consensus, from, &message);
        break;
    case MSG_APPEND_RESULT:
        peer_get(consensus, from)->clocks = message.knows_clocks;
        peer_record_clock(consensus, from, message.clock);
        consensus_on_append_result(consensus, from, &message);
        break;
    case MSG_VOTE_RESULT:
        if (!consensus->has_older_log && /* A candidate counts its own vote. */
            copy_allows_own_election(consensus) &&
            recovery_count_vote(consensus, from, &message.m.request_vote_result))
            engine_receive_message(consensus, from, &message);
        break;
    case MSG_TIMEOUT_NOW:
        engine_receive_message(consensus, from, &message);
        if (raft_state(&consensus->raft) == RAFT_CANDIDATE)
            consensus->raft.candidate_state.disrupt_leader = false; /* [G15] */
        break;
    }
    if (consensus->copy.is_unconfirmed && consensus_get_progress(consensus))
        consensus->copy.is_unconfirmed = false;
    raft_message_done(&message);
    consensus_advance(consensus);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the state of all servers by a snapshot that comes from outside of the log.
 *
 * A snapshot in Raft stands for committed entries, so a leader must not simply install
 * one: the next leader might not have it. The replacement is therefore an ordinary entry
 * of the type REPLACE. Its content is the staged snapshot file with the same index and
 * term. Elections, truncation and commitment need no special rules.
 *
 *   leader      applies all entries -> writes and stages the file -> submits the entry
 *   follower    receives the entry -> fetches and stages the file -> accepts the entry
 *   committed   each server adopts the file as its snapshot, and restores the state
 *
 * [X1] A server appends the entry only after the file is durable on its disk.
 * [X2] The file names its index and the members. So the leader appends no entry while it
 *      writes the file.
 * [X3] An applied entry leaves the log at once, with all earlier ones, because its file
 *      does not stay. A follower that lacks the entry gets the current snapshot.
 * [X4] An entry that most voters cannot accept blocks all later entries. So the leader
 *      first asks whether the file fits on their disks (space.c). */
#include "raft/internal.h"

/* ---- the leader -------------------------------------------------------------------- */
bool replacement_holds_log(const struct consensus *c)
{
    return c->replacement.phase >= REPLACE_DRAINING; /* [X2] */
}

static void replacement_reset(struct consensus *c)
{
    wal_snapshot_abort(c->replacement.writer);
    c->replacement = (struct replacement){ 0 };
    submit_schedule(c);
}

void replacement_fail(struct consensus *c, int code)
{
    struct replacement failed = c->replacement;
    struct nm_error error = { 0 };

    replacement_reset(c);
    nm_fail(&error, code, "the state was not replaced: %s%s", nm_code_text(code),
            code == -ENOSPC ? "; free disk space on the servers, and try again" : "");
    failed.cb(failed.arg, &error, 0);
}

static int replacement_check_leader(const struct consensus *c)
{
    if (c->leader_term != c->replacement.term)
        return -NM_ENOLEADER;
    return consensus_check_ready(c);
}

static int replacement_submit(struct consensus *c)
{
    const struct replacement *next = &c->replacement;
    struct c_entry entry = { .type = CONSENSUS_REPLACE,
                             .n = REPLACE_ENTRY_BYTES,
                             .cb = next->cb,
                             .arg = next->arg };
    struct wal_snapshot info;
    struct wal_reader *reader;
    int r = wal_snapshot_open(c->wal, next->index, next->term, &reader, &info, NM_UNREAD);

    if (r < 0)
        return r;
    wal_snapshot_close(reader);
    assert(next->index == raft_last_index(&c->raft) + 1); /* [X2] */
    entry.data = nm_alloc(REPLACE_ENTRY_BYTES);
    for (unsigned i = 0; i < REPLACE_ENTRY_BYTES; i++)
        entry.data[i] = (uint8_t)(info.bytes >> (8 * i));
    r = submit_entries(c, &entry, 1);
    free(entry.data);
    return r;
}

static void replacement_on_staged(void *arg, int r)
{
    struct consensus *c = arg;

    if (r >= 0)
        r = replacement_check_leader(c);
    if (r >= 0)
        r = replacement_submit(c);
    if (r < 0)
        replacement_fail(c, r);
    else
        replacement_reset(c);
}

static void replacement_stage_if_space(struct consensus *c)
{
    struct replacement *state = &c->replacement;
    int r = replacement_check_leader(c);

    if (r >= 0)
        r = space_poll_voters(c); /* [X4] */
    if (r >= 0) {
        state->phase = REPLACE_STAGING;
        wal_snapshot_stage(nm_take(&state->writer), replacement_on_staged, c);
    } else if (r != -EAGAIN) {
        replacement_fail(c, r);
    }
}

/* Writes the next piece. `r` is the result of the previous write. */
static void replacement_write(void *arg, int r)
{
    struct consensus *c = arg;
    struct replacement *state = &c->replacement;
    _cleanup_(nm_buf_done) struct nm_buf piece = { 0 };

    if (r >= 0)
        r = replacement_check_leader(c);
    if (r >= 0 && state->is_written) {
        state->phase = REPLACE_ASKING;
        replacement_stage_if_space(c);
        return;
    }
    if (r >= 0)
        r = state->next(state->arg, state->index, &piece);
    if (r < 0) {
        replacement_fail(c, r);
        return;
    }
    state->is_written = r == 0;
    state->bytes += piece.n;
    wal_snapshot_write(state->writer, piece.p, piece.n, replacement_write, c);
}

void replacement_continue(struct consensus *c)
{
    struct replacement *state = &c->replacement;
    int r;

    if (state->phase == REPLACE_ASKING)
        replacement_stage_if_space(c);
    if (state->phase != REPLACE_DRAINING)
        return;
    r = replacement_check_leader(c);
    if (r < 0) {
        replacement_fail(c, r);
    } else if (c->applied == raft_last_index(&c->raft) && !c->delayed.running) {
        state->phase = REPLACE_WRITING;
        state->index = c->applied + 1;
        state->writer = snapshot_begin_file(c, state->index, state->term);
        replacement_write(c, 0);
    }
}

static void replacement_on_barrier(void *arg, const struct nm_error *error,
                                   uint64_t index)
{
    struct consensus *c = arg;

    (void)index;
    if (error)
        replacement_fail(c, error->code);
    else
        c->replacement.phase = REPLACE_DRAINING;
}

void consensus_replace_state(struct consensus *c, consensus_next_fn *next,
                             consensus_cb *cb, void *arg)
{
    assert(c->replacement.phase == REPLACE_NONE);
    c->replacement = (struct replacement){ .phase = REPLACE_QUEUED,
                                           .term = c->leader_term,
                                           .next = next,
                                           .cb = cb,
                                           .arg = arg };
    consensus_barrier(c, replacement_on_barrier, c);
}

/* ---- followers --------------------------------------------------------------------- */
bool replacement_is_missing(const struct consensus *c, uint64_t index,
                            const struct raft_entry *entry)
{
    if ((int)entry->type != CONSENSUS_REPLACE ||
        consensus_term_at(c, index) == entry->term)
        return false;
    return !c->recv.staged || c->recv.index != index || c->recv.snap_term != entry->term;
}

void replacement_fetch(struct consensus *c, uint64_t from, const char *address,
                       uint64_t index, const struct raft_entry *entry)
{
    struct c_message wanted = { .snap = { .term = raft_current_term(&c->raft),
                                          .index = index,
                                          .snap_term = entry->term } };
    const uint8_t *size = entry->buf.base;

    for (unsigned i = 0; i < REPLACE_ENTRY_BYTES; i++)
        wanted.snap.bytes |= (uint64_t)size[i] << (8 * i);
    snprintf(wanted.address, sizeof wanted.address, "%s", address);
    transfer_fetch(c, from, &wanted);
}

/* ---- all servers ------------------------------------------------------------------- */
static void replacement_on_adopted(void *arg, int r)
{
    struct consensus *c = arg;
    const struct snapshot_creation adopted = { .index = c->delayed.index,
                                               .term = c->delayed.term,
                                               .conf_index = c->conf.index,
                                               .conf = c->conf.bytes };

    (void)r;
    snapshot_compact_log(c, &adopted, 0); /* [X3] */
    if (!c->dead)
        consensus_restore_snapshot(c, adopted.index, adopted.term);
}

/* The entry is durable before the file is adopted [G5], because the wal keeps the order
 * of its steps. */
void replacement_apply(struct consensus *c, uint64_t index, struct c_entry *entry)
{
    assert(index > c->snap_index && !c->taking.active);
    c->delayed.running = true;
    c->delayed.index = index;
    c->delayed.term = entry->term;
    c->delayed.cb = entry->cb;
    c->delayed.arg = entry->arg;
    entry->cb = NULL;
    wal_adopt_snapshot(c->wal, index, entry->term, replacement_on_adopted, c);
}

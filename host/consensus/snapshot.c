/* SPDX-License-Identifier: Apache-2.0 */
/* Snapshots: creates them, sends them to servers that are too far behind, and installs
 * received ones.
 *
 * Creating: poll -> begin (the state is frozen) -> next, write, next, write ... -> end.
 * Then the engine is informed, and older entries are removed from memory and disk. Disk
 * and loop alternate, so that neither waits long. If this process has created the current
 * snapshot, the next one can be an increment, which is appended to the same file.
 *
 * Sending: when the engine wants to send a snapshot, an OFFER is sent, with index, size
 * and configuration, repeatedly until the other server answers the engine. The other
 * server requests pieces (GET). This server sends them (CHUNK) or reports that the
 * snapshot does not exist any more (GONE). Meanwhile it verifies its file. It replaces a
 * damaged snapshot by a new one, from the state in memory.
 *
 * Installing: all pieces are on the disk and checked before the engine receives the
 * offer. So the engine's "installing" takes as long as a rename, not as a transfer, and
 * losing the leader during the transfer does no harm. A complete file waits (`staged`)
 * for the next offer of the same snapshot. */
#include "base/backoff.h"
#include "consensus/internal.h"

#include "base/logging/log.h"
#include "base/logging/metric.h"

#define PIECE (256u << 10)
#define SNAPSHOT_SMALL (4u << 20) /* bytes; a snapshot of this size costs little */
#define TRIM_MAX 64u              /* entries that are freed in one loop iteration */
/* A server is idle if it applies fewer than IDLE_BYTES within IDLE_NS. */
#define IDLE_NS (3 * NM_SECOND)
#define IDLE_BYTES (32u << 10)
/* An idle server takes a snapshot if the log since the last snapshot has reached
 * 1/IDLE_SHARE of the size of the state. */
#define IDLE_SHARE 16u
/* The default of snapshot_entries. With a higher value, an idle server takes no early
 * snapshots, because the operator wants to keep the log. */
#define IDLE_THRESHOLD_MAX 8192u
/* Deleted secrets stay in a file that is extended, so its age has a limit. */
#define INCREMENTS_NS (24 * 60 * NM_MINUTE)
#define PIECE_RETRY_NS (300 * NM_MILLISECOND)
#define SNAPSHOT_RETRY_MIN_NS NM_SECOND /* delay after a failure, doubled each time */
#define SNAPSHOT_RETRY_MAX_NS (5 * NM_MINUTE)
/* If a transfer makes no progress for this long, another offer can replace it. */
#define TRANSFER_STALE_NS (5 * NM_SECOND)
/* like TRANSFER_STALE_NS, but for a transfer whose sender is no longer the leader */
#define TRANSFER_DEPOSED_NS NM_SECOND
/* longest pause after failed transfers of one snapshot, in election timeouts */
#define TRANSFER_PAUSE_MAX 32

/* ---- creating ---------------------------------------------------------------------- */
static void creation_continue(struct consensus *consensus);

static void snapshot_log_damage(const struct consensus *consensus, int result)
{
    log_error("consensus",
              "the snapshot on this server's disk is damaged; the server writes a "
              "new one. Check the disk",
              "folder", consensus->dir, "index", LOG_INT(consensus->damaged_index),
              "reason", nm_code_text(result), NULL);
}

static void creation_finish(struct consensus *consensus, int result)
{
    struct snapshot_creation *creation = &consensus->taking;
    consensus_cb *cb = consensus->snap_cb;
    struct nm_error error = { 0 };

    if (creation->snap)
        consensus->cb.snapshot_end(consensus->arg, creation->snap);
    if (creation->writer)
        wal_snapshot_abort(creation->writer);
    if (result < 0) /* The snapshot stays due. */
        consensus->bytes_since += creation->log_bytes;
    if (result == -NM_ECORRUPT && creation->base_index == consensus->snap_index) {
        consensus->damaged_index = consensus->snap_index;
        snapshot_log_damage(consensus, result);
    }
    nm_buf_done(&creation->conf);
    nm_buf_done(&creation->chunk);
    memset(creation, 0, sizeof *creation);
    if (result >= 0) {
        consensus->snap_fails = 0;
    } else if (result != -NM_ESHUTDOWN) {
        consensus->snap_again =
            env_mono(consensus->env) + nm_backoff_pause(consensus->snap_fails,
                                                        SNAPSHOT_RETRY_MIN_NS,
                                                        SNAPSHOT_RETRY_MAX_NS);
        consensus->snap_fails++;
        env_measure(consensus->env, NM_M_RAFT_SNAPSHOT_FAILED, NULL, NULL, 1);
        log_warn("consensus", "no snapshot was taken", "reason", nm_code_text(result),
                 NULL);
    }
    consensus->snap_cb = NULL;
    consensus->snap_wanted = false;
    if (!cb)
        return;
    if (result < 0)
        nm_fail(&error, result, "no snapshot was created: %s", nm_code_text(result));
    cb(consensus->snap_arg, result < 0 ? &error : NULL,
       result < 0 ? 0 : consensus->snap_index);
}

/* Frees one batch of obsolete log entries, and schedules itself again if more remain:
 * there can be thousands. */
static void log_trim_batch(void *arg)
{
    struct consensus *consensus = arg;

    if (!clog_remove_before(&consensus->replaced_log, UINT64_MAX, TRIM_MAX) ||
        !clog_remove_before(&consensus->log, consensus->trim_first, TRIM_MAX))
        env_timer(consensus->env, &consensus->trim_timer, 0, log_trim_batch, consensus);
}

void snapshot_compact_log(struct consensus *consensus,
                          const struct snapshot_creation *creation, uint64_t trailing)
{
    struct raft_event ev = { .type = RAFT_SNAPSHOT };
    uint64_t first = creation->index > trailing ? creation->index - trailing + 1 : 1;

    /* A later snapshot was installed in the meantime. */
    if (consensus->installing || creation->index <= consensus->snap_index ||
        consensus_term_at(consensus, creation->index) != creation->term)
        return;
    ev.snapshot.metadata.index = creation->index;
    ev.snapshot.metadata.term = creation->term;
    ev.snapshot.metadata.configuration_index = creation->conf_index;
    ev.snapshot.trailing = (unsigned)trailing;
    if (configuration_decode(creation->conf.p, creation->conf.n,
                             &ev.snapshot.metadata.configuration) < 0) {
        consensus_fail(
            consensus,
            "the current list of servers (Raft configuration) cannot be decoded", 0);
        return;
    }
    consensus->snap_index = creation->index;
    consensus->snap_term = creation->term;
    consensus->snap_bytes = creation->bytes;
    consensus_step(consensus, &ev);
    consensus->trim_first = NM_MAX(consensus->trim_first, first);
    log_trim_batch(consensus);
    if (first > 1)
        wal_compact(consensus->wal, first - 1, NULL, NULL);
}

static void creation_on_end(void *arg, int result)
{
    struct consensus *consensus = arg;
    const struct snapshot_creation *creation = &consensus->taking;

    if (result >= 0) {
        consensus->created_index = creation->index;
        snapshot_compact_log(
            consensus, creation,
            consensus->raft.configuration.n > 1 ? consensus->o.trailing_entries : 0);
    }
    creation_finish(consensus, result);
    consensus_advance(consensus);
}

static void creation_on_write(void *arg, int result)
{
    struct consensus *consensus = arg;

    if (result < 0)
        creation_finish(consensus, result);
    else
        creation_continue(consensus);
}

static void creation_continue(struct consensus *consensus)
{
    struct snapshot_creation *creation = &consensus->taking;
    int r;

    assert(creation->active && creation->writer);
    if (creation->last) {
        struct wal_writer *writer = nm_take(&creation->writer);

        wal_snapshot_end(writer, creation_on_end, consensus);
        return;
    }
    nm_buf_clear(&creation->chunk);
    r = consensus->cb.snapshot_next(consensus->arg, creation->snap, &creation->chunk);
    if (r < 0) {
        creation_finish(consensus, r);
        return;
    }
    creation->last = r == 0;
    creation->bytes += creation->chunk.n;
    wal_snapshot_write(creation->writer, creation->chunk.p, creation->chunk.n,
                       creation_on_write, consensus);
}

struct wal_writer *snapshot_begin_file(struct consensus *consensus, uint64_t index,
                                       uint64_t term)
{
    _cleanup_(nm_buf_done) struct nm_buf meta = { 0 };

    for (int i = 0; i < 8; i++)
        nm_buf_putc(&meta, (uint8_t)(consensus->conf.index >> (8 * i)));
    nm_buf_put(&meta, consensus->conf.bytes.p, consensus->conf.bytes.n);
    return wal_snapshot_begin(consensus->wal, index, term, meta.p, meta.n);
}

static bool snapshot_is_damaged(const struct consensus *consensus)
{
    return consensus->snap_index && consensus->snap_index == consensus->damaged_index;
}

static void creation_begin(struct consensus *consensus)
{
    struct snapshot_creation *creation = &consensus->taking;

    assert(!creation->active &&
           consensus->applied <= consensus->raft.last_stored); /* [G5] */
    creation->active = true;
    creation->index = consensus->applied;
    creation->term = consensus->applied_term;
    creation->conf_index = consensus->conf.index;
    nm_buf_put(&creation->conf, consensus->conf.bytes.p, consensus->conf.bytes.n);
    creation->writer = snapshot_begin_file(consensus, creation->index, creation->term);
    if (consensus->cb.snapshot_begin_increment && consensus->created_index &&
        consensus->created_index == consensus->snap_index &&
        env_mono(consensus->env) < consensus->increments_until &&
        !snapshot_is_damaged(consensus))
        creation->snap =
            consensus->cb.snapshot_begin_increment(consensus->arg, creation->index);
    if (creation->snap) {
        creation->bytes = consensus->snap_bytes;
        creation->base_index = consensus->snap_index;
        wal_snapshot_extend(creation->writer, creation->base_index);
    } else {
        consensus->increments_until = env_mono(consensus->env) + INCREMENTS_NS;
        creation->snap = consensus->cb.snapshot_begin(consensus->arg, creation->index);
    }
    creation->log_bytes = consensus->bytes_since;
    consensus->created_index = consensus->bytes_since = 0;
    creation_continue(consensus);
}

/* Returns true if the log since the last snapshot is long enough for a new one. If the
 * state is large, the log must also reach half the size of the last snapshot. Otherwise
 * the whole state would be written every few thousand entries, and the cost per entry
 * would grow with the state. */
static bool snapshot_is_due(const struct consensus *consensus)
{
    return (consensus->applied - consensus->snap_index >= consensus->o.snapshot_entries ||
            consensus->bytes_since >= consensus->o.snapshot_bytes) &&
           (consensus->snap_bytes <= SNAPSHOT_SMALL ||
            consensus->bytes_since >= consensus->snap_bytes / 2);
}

/* Returns true if the log is large enough for an idle server to take its next snapshot
 * early, as after a burst of writes. This is useful because the log since the last
 * snapshot stays in memory, and is applied again at each start. */
static bool snapshot_is_useful(const struct consensus *consensus)
{
    return consensus->o.snapshot_entries <= IDLE_THRESHOLD_MAX &&
           consensus->bytes_since >=
               NM_MAX(SNAPSHOT_SMALL, consensus->snap_bytes / IDLE_SHARE);
}

static void snapshot_on_idle_timer(void *arg)
{
    struct consensus *consensus = arg;

    if (!consensus->taking.active && !consensus->snap_fails &&
        snapshot_is_useful(consensus) &&
        consensus->bytes_since - consensus->bytes_before_pause < IDLE_BYTES)
        consensus->snap_wanted = true;
    consensus_advance(consensus);
}

void consensus_snapshot_if_due(struct consensus *consensus)
{
    bool due = consensus->snap_wanted || snapshot_is_due(consensus) ||
               snapshot_is_damaged(consensus);

    if (!due && !consensus->idle_timer.armed && !consensus->stopping &&
        snapshot_is_useful(consensus)) {
        consensus->bytes_before_pause = consensus->bytes_since;
        env_timer(consensus->env, &consensus->idle_timer, IDLE_NS, snapshot_on_idle_timer,
                  consensus);
    }
    /* The snapshot waits after a failure, and while applied entries are not durable here
     * yet [G5]. */
    if (!consensus->snap_wanted && consensus->snap_fails &&
        env_mono(consensus->env) < consensus->snap_again)
        return; /* the disk is probably full: do not try again at each commit */
    if (!due || consensus->taking.active || consensus->installing ||
        consensus->delayed.running || !consensus->started ||
        wal_is_full(consensus->wal) || consensus->applied > consensus->raft.last_stored ||
        consensus->conf.bytes.n == 0)
        return;
    if (consensus->applied <= consensus->snap_index) {
        if (consensus->snap_wanted)
            creation_finish(consensus,
                            0); /* there already is a snapshot of the current state */
        return;
    }
    creation_begin(consensus);
}

static void snapshot_on_request(void *arg)
{
    consensus_advance(arg);
}

void consensus_take_snapshot(struct consensus *consensus, consensus_cb *cb, void *arg)
{
    nm_assert_loop();
    if (consensus->snap_cb) {
        struct nm_error error = { 0 };

        nm_fail(&error, -EBUSY, "a snapshot is being created");
        cb(arg, &error, 0);
        return;
    }
    consensus->snap_cb = cb;
    consensus->snap_arg = arg;
    consensus->snap_wanted = true;
    if (!consensus->notify.armed)
        env_timer(consensus->env, &consensus->notify, 0, snapshot_on_request, consensus);
}

/* ---- restoring the state from a snapshot ------------------------------------------- */
struct consensus_saved {
    struct wal_reader *file;
    uint64_t bytes;
};

int64_t consensus_saved_read(struct consensus_saved *saved, const void **ret_p,
                             struct nm_error *reterr)
{
    return wal_snapshot_read(saved->file, ret_p, reterr);
}

uint64_t consensus_saved_bytes(const struct consensus_saved *saved)
{
    return saved->bytes;
}

void consensus_saved_free(struct consensus_saved *saved)
{
    if (!saved)
        return;
    wal_snapshot_close(saved->file); /* the reader keeps the wal alive if needed */
    free(saved);
}

void consensus_restore_snapshot(struct consensus *consensus, uint64_t index,
                                uint64_t term)
{
    struct consensus_saved *saved = nm_alloc(sizeof *saved);
    struct nm_error error = { 0 };
    struct wal_snapshot info;
    int x = wal_snapshot_open(consensus->wal, index, term, &saved->file, &info, &error);

    assert(index > consensus->applied);
    consensus->delayed.running = true;
    consensus->delayed.index = index;
    consensus->delayed.term = term;
    if (x < 0) {
        free(saved);
        consensus_finish_apply(consensus, &error);
        return;
    }
    saved->bytes = consensus->snap_bytes = info.bytes;
    consensus->cb.snapshot_restore(consensus->arg, info.index, saved);
}

/* ---- sending ----------------------------------------------------------------------- */
/* Handles the result of reading a snapshot for another server. */
static void snapshot_check_result(struct consensus *consensus, uint64_t index,
                                  uint64_t term, int result)
{
    const struct c_entry *entry = clog_get(&consensus->log, index);

    if ((result != -NM_ECORRUPT && result != -EIO && result != -ENOENT) ||
        consensus_term_at(consensus, index) != term)
        return;
    if (index > consensus->snap_index && entry->type == CONSENSUS_REPLACE) {
        /* This state is not in memory. Without this leader, the others can continue. */
        consensus_fail(consensus,
                       "the file of a snapshot that is being restored cannot be read",
                       result);
    } else if (index == consensus->snap_index && !snapshot_is_damaged(consensus)) {
        consensus->damaged_index = index;
        env_measure(consensus->env, NM_M_RAFT_SNAPSHOT_FAILED, NULL, NULL, 1);
        snapshot_log_damage(consensus, result);
        consensus_barrier(consensus, NULL, NULL); /* a new snapshot needs a new index */
    }
}

static void snapshot_on_verified(void *arg, int result)
{
    struct consensus *consensus = arg;

    snapshot_check_result(consensus, consensus->verifying.index,
                          consensus->verifying.term, result);
    consensus->verifying.index = 0;
}

static void snapshot_verify(struct consensus *consensus, uint64_t index, uint64_t term)
{
    struct wal_reader *reader;
    int r;

    if (consensus->verifying.index || !index || !term)
        return;
    consensus->verifying.index = index;
    consensus->verifying.term = term;
    r = wal_snapshot_open(consensus->wal, index, term, &reader, NULL, NM_UNREAD);
    if (r < 0)
        snapshot_on_verified(consensus, r);
    else
        wal_snapshot_verify(reader, snapshot_on_verified, consensus);
}

static int snapshot_read_configuration(struct consensus *consensus, uint64_t index,
                                       uint64_t term, struct c_message *message,
                                       struct nm_buf *conf)
{
    struct wal_snapshot info;
    struct wal_reader *reader;
    const uint8_t *p;
    int x = wal_snapshot_open(consensus->wal, index, term, &reader, &info, NM_UNREAD);

    snapshot_check_result(consensus, index, term, x);
    if (x < 0)
        return x;
    p = info.meta;
    message->snap.bytes = info.bytes;
    for (int i = 0; i < 8; i++)
        message->snap.conf_index |= (uint64_t)p[i] << (8 * i);
    message->snap.conf_index &= ~RECOVERY_MARK;
    nm_buf_put(conf, p + 8, info.meta_n - 8);
    wal_snapshot_close(reader);
    return 0;
}

void consensus_offer_snapshot(struct consensus *consensus, const struct raft_message *rm)
{
    struct c_message message = { .type = MSG_OFFER };
    struct nm_buf conf = { 0 }, out = { 0 };

    if (snapshot_is_damaged(consensus))
        return;
    message.snap.term = rm->install_snapshot.term;
    message.snap.index = consensus->snap_index;
    message.snap.snap_term = consensus->snap_term;
    if (snapshot_read_configuration(consensus, consensus->snap_index,
                                    consensus->snap_term, &message, &conf) >= 0) {
        message.snap.data = conf.p;
        message.snap.n = conf.n;
        raft_message_encode_snapshot(&out, &message, consensus->address);
        consensus_send(consensus, rm->server_id, rm->server_address, &out);
    }
    nm_buf_done(&conf);
}

static struct wal_reader *snapshot_get_reader(struct consensus *consensus, uint64_t index,
                                              uint64_t term)
{
    size_t oldest = 0;
    int x;

    for (size_t i = 0; i < SNAPSHOT_READERS_MAX; i++) {
        if (consensus->serving[i].reader && consensus->serving[i].index == index &&
            consensus->serving[i].term == term) {
            consensus->serving[i].used = env_mono(consensus->env);
            return consensus->serving[i].reader;
        }
        if (consensus->serving[i].used < consensus->serving[oldest].used)
            oldest = i;
    }
    wal_snapshot_close(consensus->serving[oldest].reader);
    memset(&consensus->serving[oldest], 0, sizeof consensus->serving[oldest]);
    x = wal_snapshot_open(consensus->wal, index, term, &consensus->serving[oldest].reader,
                          NULL, NM_UNREAD);
    if (x < 0)
        return NULL;
    consensus->serving[oldest].index = index;
    consensus->serving[oldest].term = term;
    consensus->serving[oldest].used = env_mono(consensus->env);
    return consensus->serving[oldest].reader;
}

void consensus_on_get(struct consensus *consensus, uint64_t from,
                      const struct c_message *message)
{
    struct c_message answer = *message;
    struct wal_reader *reader =
        snapshot_get_reader(consensus, message->snap.index, message->snap.snap_term);
    uint8_t *piece = nm_alloc(PIECE);
    struct nm_buf out = { 0 };
    int64_t n = reader ? wal_snapshot_read_raw(reader, message->snap.offset, piece, PIECE)
                       : -ENOENT;

    answer.type = n > 0 ? MSG_CHUNK : MSG_GONE;
    answer.snap.data = piece;
    answer.snap.n = n > 0 ? (size_t)n : 0;
    raft_message_encode_snapshot(&out, &answer, consensus->address);
    consensus_send(consensus, from, message->address, &out);
    free(piece);
    if (message->snap.offset == 0)
        snapshot_verify(consensus, message->snap.index, message->snap.snap_term);
}

/* ---- receiving --------------------------------------------------------------------- */
static void transfer_reset(struct consensus *consensus)
{
    struct snapshot_transfer *transfer = &consensus->recv;

    env_timer_cancel(consensus->env, &transfer->retry);
    wal_snapshot_abort(transfer->writer);
    nm_buf_done(&transfer->conf);
    memset(transfer, 0, sizeof *transfer);
}

/* Ends the transfer, and delays the next attempt to fetch the same file. */
static void transfer_fail(struct consensus *consensus, int result)
{
    if (consensus->failed_transfer.index != consensus->recv.index ||
        consensus->failed_transfer.from != consensus->recv.from)
        consensus->failed_transfer.count = 0;
    consensus->failed_transfer.index = consensus->recv.index;
    consensus->failed_transfer.from = consensus->recv.from;
    consensus->failed_transfer.retry_at =
        env_mono(consensus->env) +
        nm_backoff_pause(consensus->failed_transfer.count++, consensus->o.election_ns,
                         TRANSFER_PAUSE_MAX * consensus->o.election_ns);
    log_warn("consensus", "a received snapshot cannot be used", "sender",
             consensus->recv.address, "reason", nm_code_text(result), NULL);
    transfer_reset(consensus);
}

static void transfer_request_piece(void *arg)
{
    struct consensus *consensus = arg;
    struct snapshot_transfer *transfer = &consensus->recv;
    struct c_message message = { .type = MSG_GET };
    struct nm_buf out = { 0 };

    if (!transfer->index || transfer->writing || transfer->finishing || transfer->staged)
        return;
    message.snap.term = transfer->term;
    message.snap.index = transfer->index;
    message.snap.snap_term = transfer->snap_term;
    message.snap.offset = transfer->offset;
    message.snap.n = PIECE;
    raft_message_encode_snapshot(&out, &message, consensus->address);
    consensus_send(consensus, transfer->from, transfer->address, &out);
    env_timer(consensus->env, &transfer->retry, PIECE_RETRY_NS, transfer_request_piece,
              consensus);
}

/* Passes the offer to the engine, now that all pieces are complete. */
static void transfer_pass_to_engine(struct consensus *consensus)
{
    struct snapshot_transfer *transfer = &consensus->recv;
    struct raft_message message = { .type = RAFT_INSTALL_SNAPSHOT,
                                    .server_id = transfer->from,
                                    .server_address = transfer->address };
    struct raft_event ev = { .type = RAFT_RECEIVE };

    assert(transfer->staged);
    if (!transfer->conf.n || consensus->installing ||
        transfer->term < raft_current_term(&consensus->raft) ||
        configuration_decode(transfer->conf.p, transfer->conf.n,
                             &message.install_snapshot.conf) < 0)
        return; /* the next offer of this snapshot is passed to the engine instead */
    message.install_snapshot.term = transfer->term;
    message.install_snapshot.last_index = transfer->index;
    message.install_snapshot.last_term = transfer->snap_term;
    message.install_snapshot.conf_index = transfer->conf_index;
    message.install_snapshot.data.base = raft_malloc(1);
    message.install_snapshot.data.len = 1;
    ev.receive.message = &message;
    consensus_step(consensus, &ev);
}

static void transfer_on_finish(void *arg, int result)
{
    struct consensus *consensus = arg;

    consensus->recv.finishing = false;
    if (result < 0) {
        transfer_fail(consensus, result);
        return;
    }
    consensus->recv.staged = true;
    transfer_pass_to_engine(consensus);
    consensus_advance(consensus);
}

static void transfer_on_piece(void *arg, int result)
{
    struct consensus *consensus = arg;
    struct snapshot_transfer *transfer = &consensus->recv;

    transfer->writing = false;
    if (result < 0) {
        transfer_fail(consensus, result);
    } else if (transfer->offset >= transfer->bytes) {
        struct wal_writer *writer = nm_take(&transfer->writer);

        transfer->finishing = true;
        env_timer_cancel(consensus->env, &transfer->retry);
        wal_receive_finish(writer, transfer_on_finish, consensus);
    } else {
        transfer_request_piece(consensus);
    }
}

void consensus_on_chunk(struct consensus *consensus, uint64_t from,
                        const struct c_message *message)
{
    struct snapshot_transfer *transfer = &consensus->recv;

    if (from != transfer->from || message->snap.index != transfer->index ||
        message->snap.snap_term != transfer->snap_term ||
        message->snap.offset != transfer->offset || transfer->writing ||
        transfer->finishing || transfer->staged ||
        message->snap.n > transfer->bytes - transfer->offset || message->snap.n == 0)
        return;
    transfer->progress_at = env_mono(consensus->env);
    transfer->offset += message->snap.n;
    transfer->writing = true;
    wal_receive_write(transfer->writer, message->snap.data, message->snap.n,
                      transfer_on_piece, consensus);
}

void consensus_on_gone(struct consensus *consensus, const struct c_message *message)
{
    struct snapshot_transfer *transfer = &consensus->recv;

    if (message->snap.index == transfer->index &&
        message->snap.snap_term == transfer->snap_term && !transfer->writing &&
        !transfer->finishing && !transfer->staged)
        transfer_reset(consensus);
}

static bool transfer_may_begin(const struct consensus *consensus, uint64_t from,
                               const struct c_message *message)
{
    const struct snapshot_transfer *transfer = &consensus->recv;
    int64_t patience =
        message->snap.term > transfer->term ? TRANSFER_DEPOSED_NS : TRANSFER_STALE_NS;
    int64_t now = env_mono(consensus->env);

    if (transfer->writing || transfer->finishing ||
        (transfer->index && !transfer->staged && now - transfer->progress_at < patience))
        return false; /* the current transfer ends first */
    return consensus->failed_transfer.index != message->snap.index ||
           consensus->failed_transfer.from != from ||
           now >= consensus->failed_transfer.retry_at;
}

void transfer_fetch(struct consensus *consensus, uint64_t from,
                    const struct c_message *message)
{
    struct snapshot_transfer *transfer = &consensus->recv;
    bool same = message->snap.index == transfer->index &&
                message->snap.snap_term == transfer->snap_term &&
                message->snap.bytes == transfer->bytes;

    if (consensus->installing || (!same && !transfer_may_begin(consensus, from, message)))
        return; /* the leader repeats its message */
    if (!same) {
        transfer_reset(consensus);
        transfer->index = message->snap.index;
        transfer->snap_term = message->snap.snap_term;
        transfer->bytes = message->snap.bytes;
        transfer->progress_at = env_mono(consensus->env);
        transfer->writer = wal_receive_begin(consensus->wal, transfer->index,
                                             transfer->snap_term, transfer->bytes);
    }
    transfer->from = from;
    transfer->term = message->snap.term;
    memcpy(transfer->address, message->address, sizeof transfer->address);
    transfer->conf_index = message->snap.conf_index;
    nm_buf_clear(&transfer->conf);
    nm_buf_put(&transfer->conf, message->snap.data, message->snap.n);
    if (!same)
        transfer_request_piece(consensus);
    else if (transfer->staged)
        transfer_pass_to_engine(consensus);
}

/* Lets the engine answer an offer that this server does not need. */
static void snapshot_decline_offer(struct consensus *consensus, uint64_t from,
                                   struct c_message *message)
{
    struct raft_message rm = { .type = RAFT_INSTALL_SNAPSHOT,
                               .server_id = from,
                               .server_address = message->address };
    struct raft_event ev = { .type = RAFT_RECEIVE };

    if (configuration_decode(message->snap.data, message->snap.n,
                             &rm.install_snapshot.conf) < 0)
        return;
    rm.install_snapshot.term = message->snap.term;
    rm.install_snapshot.last_index = message->snap.index;
    rm.install_snapshot.last_term = message->snap.snap_term;
    rm.install_snapshot.conf_index = message->snap.conf_index;
    rm.install_snapshot.data.base = raft_malloc(1);
    ev.receive.message = &rm;
    consensus_step(consensus, &ev);
}

void consensus_on_offer(struct consensus *consensus, uint64_t from,
                        struct c_message *message)
{
    struct raft_configuration conf;

    if (consensus->installing ||
        configuration_decode(message->snap.data, message->snap.n, &conf) < 0)
        return;
    raft_configuration_close(&conf);
    consensus_record_contact(consensus);
    if (message->snap.term < raft_current_term(&consensus->raft)) {
        consensus_reject_stale(consensus, from, message->address, message->snap.index);
        return;
    }
    /* The engine answers an offer that is not needed. */
    if (message->snap.index <= consensus->snap_index ||
        consensus_term_at(consensus, message->snap.index) == message->snap.snap_term) {
        snapshot_decline_offer(consensus, from, message);
        return;
    }
    transfer_fetch(consensus, from, message);
}

/* ---- installing -------------------------------------------------------------------- */
static void snapshot_on_installed(void *arg, int result)
{
    struct consensus *consensus = arg;
    struct raft_event ev = { .type = RAFT_PERSISTED_SNAPSHOT };

    assert(consensus->installing);
    (void)result;
    consensus->installing = false;
    consensus->snap_index = consensus->recv.index;
    consensus->snap_term = consensus->recv.snap_term;
    consensus->conf.index = consensus->recv.conf_index;
    nm_buf_clear(&consensus->conf.bytes);
    nm_buf_put(&consensus->conf.bytes, consensus->recv.conf.p, consensus->recv.conf.n);
    ev.persisted_snapshot.metadata.index = consensus->snap_index;
    ev.persisted_snapshot.metadata.term = consensus->snap_term;
    ev.persisted_snapshot.metadata.configuration_index = consensus->conf.index;
    ev.persisted_snapshot.last = true;
    if (configuration_decode(consensus->conf.bytes.p, consensus->conf.bytes.n,
                             &ev.persisted_snapshot.metadata.configuration) < 0) {
        consensus_fail(consensus, "the configuration of a snapshot cannot be read", 0);
        return;
    }
    transfer_reset(consensus);
    consensus_step(consensus, &ev);
    consensus_advance(consensus);
}

void consensus_install_snapshot(struct consensus *consensus, struct raft_update *update)
{
    raft_free(update->snapshot.chunk.base);
    raft_configuration_close(&update->snapshot.metadata.configuration);
    if (!consensus->recv.staged ||
        consensus->recv.index != update->snapshot.metadata.index) {
        consensus_fail(
            consensus,
            "the Raft library tried to install a snapshot that was not received", 0);
        return;
    }
    consensus->installing = true;
    consensus->known_index = NM_MIN(consensus->known_index, consensus->recv.index);
    consensus_fail_entries(consensus, 0, -NM_ENOLEADER,
                           "replaced by a snapshot from the leader");
    clog_done(&consensus->replaced_log);
    consensus->replaced_log = consensus->log;
    memset(&consensus->log, 0, sizeof consensus->log);
    clog_reset(&consensus->log, consensus->recv.index + 1);
    log_trim_batch(consensus);
    wal_install_snapshot(consensus->wal, consensus->recv.index, consensus->recv.snap_term,
                         snapshot_on_installed, consensus);
}

void consensus_stop_snapshots(struct consensus *consensus)
{
    for (size_t i = 0; i < SNAPSHOT_READERS_MAX; i++)
        wal_snapshot_close(consensus->serving[i].reader);
    memset(consensus->serving, 0, sizeof consensus->serving);
    transfer_reset(consensus);
    if (consensus->taking.active)
        creation_finish(consensus, -NM_ESHUTDOWN);
    else if (consensus->snap_cb)
        creation_finish(consensus, -NM_ESHUTDOWN);
}

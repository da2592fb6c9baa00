/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the messages between our servers. The format is not Nomad's: our
 * servers and Nomad's never share a cluster, and the connection begins with a protocol
 * byte that Nomad does not use.
 *
 *   u8 version, u8 type, u16 length of address, u32 crc32c of all that follows,
 *   address of the sender, the fields as u64, and what the type adds.  Little endian.
 *
 * Versions: 2 adds the leader's clock to APPEND and APPEND_RESULT [G11]. All other
 * messages use version 1, and so do these two for a server that does not support clocks.
 * A server that supports them sets a bit in its results that others ignore, so that
 * servers of both versions can share a cluster during an upgrade.
 *
 * Messages come from servers, over TLS, so they are not malicious, but they can be
 * damaged: every length is checked, and everything that the engine relies on. */
#include "consensus/internal.h"

#define WITH_CLOCK 2
#define KNOWS_CLOCKS (1u << 31) /* a bit of `features` */
#define HEAD 8
#define ENTRY_HEAD 13
#define ENTRIES_MAX (1u << 20)

static void write_u64(struct nm_buf *buffer, uint64_t value)
{
    uint8_t p[8];

    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(value >> (8 * i));
    nm_buf_put(buffer, p, sizeof p);
}

static void write_u32(struct nm_buf *buffer, uint32_t value)
{
    uint8_t p[4];

    for (int i = 0; i < 4; i++)
        p[i] = (uint8_t)(value >> (8 * i));
    nm_buf_put(buffer, p, sizeof p);
}

static void message_begin(struct nm_buf *out, int type, const char *address, int version)
{
    size_t n = strlen(address);
    uint8_t head[HEAD] = { (uint8_t)version, (uint8_t)type, (uint8_t)n,
                           (uint8_t)(n >> 8) };

    assert(n < CONSENSUS_ADDRESS_MAX); /* the receiver rejects longer ones */
    nm_buf_clear(out);
    nm_buf_put(out, head, sizeof head);
    nm_buf_put(out, address, n);
}

static void message_finish(struct nm_buf *out)
{
    uint32_t crc = nm_crc32c(0, out->p + HEAD, out->n - HEAD);

    assert(out->n <= CONSENSUS_MESSAGE_MAX);
    for (int i = 0; i < 4; i++)
        out->p[4 + i] = (uint8_t)(crc >> (8 * i));
}

static void message_write_entries(struct nm_buf *out, const struct c_log *log,
                                  uint64_t from, unsigned n)
{
    write_u32(out, n);
    for (unsigned i = 0; i < n; i++) {
        const struct c_entry *entry = clog_get(log, from + i);

        assert(entry); /* the engine sends only entries that it has not compacted */
        write_u64(out, entry->term);
        nm_buf_putc(out, entry->type);
        write_u32(out, entry->n);
    }
    for (unsigned i = 0; i < n; i++) {
        const struct c_entry *entry = clog_get(log, from + i);

        nm_buf_put(out, entry->data, entry->n);
    }
}

void raft_message_encode(struct nm_buf *out, const struct raft_message *message,
                         const char *address, const struct c_log *log, uint64_t from,
                         unsigned count, int64_t clock)
{
    bool timed = clock && (message->type == RAFT_APPEND_ENTRIES ||
                           message->type == RAFT_APPEND_ENTRIES_RESULT);

    message_begin(out, (int)message->type, address, timed ? WITH_CLOCK : 1);
    switch (message->type) {
    case RAFT_APPEND_ENTRIES:
        write_u64(out, message->append_entries.term);
        write_u64(out, message->append_entries.prev_log_index);
        write_u64(out, message->append_entries.prev_log_term);
        write_u64(out, message->append_entries.leader_commit);
        if (timed)
            write_u64(out, (uint64_t)clock);
        message_write_entries(out, log, from, count);
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        write_u64(out, message->append_entries_result.term);
        write_u64(out, message->append_entries_result.rejected);
        write_u64(out, message->append_entries_result.last_log_index);
        write_u32(out, message->append_entries_result.features | KNOWS_CLOCKS);
        write_u32(out, message->append_entries_result.capacity);
        if (timed)
            write_u64(out, (uint64_t)clock);
        break;
    case RAFT_REQUEST_VOTE:
        write_u64(out, message->request_vote.term);
        write_u64(out, message->request_vote.candidate_id);
        write_u64(out, message->request_vote.last_log_index);
        write_u64(out, message->request_vote.last_log_term);
        nm_buf_putc(out, message->request_vote.disrupt_leader);
        nm_buf_putc(out, message->request_vote.pre_vote);
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        write_u64(out, message->request_vote_result.term);
        nm_buf_putc(out, message->request_vote_result.vote_granted);
        nm_buf_putc(out, message->request_vote_result.pre_vote);
        write_u32(out, message->request_vote_result.features);
        write_u32(out, message->request_vote_result.capacity);
        break;
    case RAFT_TIMEOUT_NOW:
        write_u64(out, message->timeout_now.term);
        write_u64(out, message->timeout_now.last_log_index);
        write_u64(out, message->timeout_now.last_log_term);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        assert(!"an offer is encoded by c_encode_snap");
    }
    message_finish(out);
}

void raft_message_encode_log_end(struct nm_buf *out, enum c_message_type type,
                                 struct raft_log_end end, const char *address)
{
    message_begin(out, (int)type, address, 1);
    write_u64(out, end.term);
    write_u64(out, end.index);
    message_finish(out);
}

void raft_message_encode_commit(struct nm_buf *out, enum c_message_type type,
                                int64_t clock, uint64_t commit_index, const char *address)
{
    message_begin(out, (int)type, address, 1);
    write_u64(out, (uint64_t)clock);
    write_u64(out, commit_index);
    message_finish(out);
}

void raft_message_encode_snapshot(struct nm_buf *out, const struct c_message *message,
                                  const char *address)
{
    message_begin(out, (int)message->type, address, 1);
    write_u64(out, message->snap.term);
    write_u64(out, message->snap.index);
    write_u64(out, message->snap.snap_term);
    write_u64(out, message->snap.bytes);
    write_u64(out, message->snap.offset);
    write_u64(out, message->snap.conf_index);
    write_u32(out, (uint32_t)message->snap.n);
    if (message->type == MSG_OFFER || message->type == MSG_CHUNK)
        nm_buf_put(out, message->snap.data, message->snap.n);
    message_finish(out);
}

/* ---- decoding ---------------------------------------------------------------------- */
struct wire_reader {
    const uint8_t *p, *end;
    bool failed;
};

static uint64_t message_read_uint(struct wire_reader *in, unsigned bytes)
{
    uint64_t v = 0;

    if ((size_t)(in->end - in->p) < bytes) {
        in->failed = true;
        return 0;
    }
    for (unsigned i = 0; i < bytes; i++)
        v |= (uint64_t)in->p[i] << (8 * i);
    in->p += bytes;
    return v;
}

static const uint8_t *message_read_bytes(struct wire_reader *in, size_t n)
{
    const uint8_t *p = in->p;

    if ((size_t)(in->end - in->p) < n) {
        in->failed = true;
        return p;
    }
    in->p += n;
    return p;
}

/* Returns true if the entry is valid. A configuration entry is decoded, because the
 * engine would fail on an invalid one. */
static bool entry_is_valid(const struct raft_entry *entry, uint64_t term_max)
{
    struct raft_configuration conf;

    if (entry->term == 0 || entry->term > term_max)
        return false;
    if (entry->type == RAFT_COMMAND || entry->type == RAFT_BARRIER)
        return true;
    if ((int)entry->type == CONSENSUS_REPLACE)
        return entry->buf.len == REPLACE_ENTRY_BYTES;
    if (entry->type != RAFT_CHANGE ||
        configuration_decode(entry->buf.base, entry->buf.len, &conf) < 0)
        return false;
    raft_configuration_close(&conf);
    return true;
}

static void message_read_entries(struct wire_reader *in, struct c_message *ret)
{
    struct raft_append_entries *entries = &ret->m.append_entries;
    uint64_t n = message_read_uint(in, 4), at = 0, total = 0;
    struct raft_entry *es;

    if (in->failed || n > ENTRIES_MAX || n * ENTRY_HEAD > (uint64_t)(in->end - in->p)) {
        in->failed = true;
        return;
    }
    if (n == 0)
        return;
    es = nm_alloc(n * sizeof *es);
    entries->entries = es;
    for (uint64_t i = 0; i < n; i++) {
        es[i].term = message_read_uint(in, 8);
        es[i].type = (enum raft_entry_type)message_read_uint(in, 1);
        es[i].buf.len = message_read_uint(in, 4);
        total += es[i].buf.len;
    }
    if (total != (uint64_t)(in->end - in->p)) {
        in->failed = true;
        return;
    }
    /* the entries point into the message: receive.c copies them */
    for (uint64_t i = 0; i < n; i++) {
        es[i].buf.base = (void *)(uintptr_t)(in->p + at);
        at += es[i].buf.len;
        in->failed |= !entry_is_valid(&es[i], entries->term) ||
                      (i > 0 && es[i].term < es[i - 1].term) ||
                      es[i].term < entries->prev_log_term;
    }
    in->p = in->end;
    entries->n_entries = (unsigned)n;
}

static void message_read_append(struct wire_reader *in, struct c_message *ret)
{
    struct raft_append_entries *entries = &ret->m.append_entries;

    entries->version = 0;
    entries->term = message_read_uint(in, 8);
    entries->prev_log_index = message_read_uint(in, 8);
    entries->prev_log_term = message_read_uint(in, 8);
    entries->leader_commit = message_read_uint(in, 8);
    if (ret->timed)
        ret->clock = (int64_t)message_read_uint(in, 8);
    in->failed |= (entries->prev_log_index == 0) != (entries->prev_log_term == 0) ||
                  entries->term == 0;
    message_read_entries(in, ret);
}

static void message_read_fields(struct wire_reader *in, struct c_message *ret)
{
    struct raft_message *message = &ret->m;
    uint64_t features;

    switch (ret->type) {
    case MSG_APPEND_RESULT:
        message->append_entries_result.version = 1;
        message->append_entries_result.term = message_read_uint(in, 8);
        message->append_entries_result.rejected = message_read_uint(in, 8);
        message->append_entries_result.last_log_index = message_read_uint(in, 8);
        features = message_read_uint(in, 4);
        message->append_entries_result.features = (unsigned short)features;
        message->append_entries_result.capacity =
            (unsigned short)message_read_uint(in, 4);
        ret->knows_clocks = (features & KNOWS_CLOCKS) != 0;
        if (ret->timed)
            ret->clock = (int64_t)message_read_uint(in, 8);
        break;
    case MSG_VOTE:
        message->request_vote.version = 2;
        message->request_vote.term = message_read_uint(in, 8);
        message->request_vote.candidate_id = message_read_uint(in, 8);
        message->request_vote.last_log_index = message_read_uint(in, 8);
        message->request_vote.last_log_term = message_read_uint(in, 8);
        message->request_vote.disrupt_leader = message_read_uint(in, 1) != 0;
        message->request_vote.pre_vote = message_read_uint(in, 1) != 0;
        break;
    case MSG_VOTE_RESULT:
        message->request_vote_result.version = 3;
        message->request_vote_result.term = message_read_uint(in, 8);
        message->request_vote_result.vote_granted = message_read_uint(in, 1) != 0;
        message->request_vote_result.pre_vote = message_read_uint(in, 1) != 0;
        message->request_vote_result.features = (unsigned short)message_read_uint(in, 4);
        message->request_vote_result.capacity = (unsigned short)message_read_uint(in, 4);
        break;
    default:
        message->timeout_now.version = 1;
        message->timeout_now.term = message_read_uint(in, 8);
        message->timeout_now.last_log_index = message_read_uint(in, 8);
        message->timeout_now.last_log_term = message_read_uint(in, 8);
    }
}

static void message_read_snapshot(struct wire_reader *in, struct c_message *ret)
{
    ret->snap.term = message_read_uint(in, 8);
    ret->snap.index = message_read_uint(in, 8);
    ret->snap.snap_term = message_read_uint(in, 8);
    ret->snap.bytes = message_read_uint(in, 8);
    ret->snap.offset = message_read_uint(in, 8);
    ret->snap.conf_index = message_read_uint(in, 8);
    ret->snap.n = message_read_uint(in, 4);
    if (ret->type == MSG_OFFER || ret->type == MSG_CHUNK)
        ret->snap.data = message_read_bytes(in, ret->snap.n);
    in->failed |= ret->snap.index == 0 || ret->snap.snap_term == 0 ||
                  ret->snap.snap_term > ret->snap.term;
}

static void message_read_log_end(struct wire_reader *in, struct c_message *ret)
{
    ret->log_end.term = message_read_uint(in, 8);
    ret->log_end.index = message_read_uint(in, 8);
}

static void message_read_commit(struct wire_reader *in, struct c_message *ret)
{
    ret->clock = (int64_t)message_read_uint(in, 8);
    ret->commit_index = message_read_uint(in, 8);
}

int raft_message_decode(const void *bytes, size_t size, struct c_message *ret)
{
    const uint8_t *p = bytes;
    struct wire_reader in = { p + HEAD, p + size, false };
    struct wire_reader crc = { p + 4, p + HEAD, false };
    size_t address_n;

    memset(ret, 0, sizeof *ret);
    if (size < HEAD || size > CONSENSUS_MESSAGE_MAX ||
        (p[0] != 1 && p[0] != WITH_CLOCK) ||
        message_read_uint(&crc, 4) != nm_crc32c(0, p + HEAD, size - HEAD))
        return -EBADMSG;
    address_n = (size_t)p[2] | (size_t)p[3] << 8;
    if (address_n >= CONSENSUS_ADDRESS_MAX || p[1] < MSG_APPEND || p[1] > MSG_COMMIT)
        return -EBADMSG;
    ret->type = (enum c_message_type)p[1];
    ret->timed = p[0] == WITH_CLOCK;
    {
        const uint8_t *address = message_read_bytes(&in, address_n);

        if (!in.failed)
            memcpy(ret->address, address, address_n);
    }
    ret->m.type = (enum raft_message_type)ret->type;
    if (ret->type == MSG_APPEND)
        message_read_append(&in, ret);
    else if (ret->type == MSG_ASK_LOG_END || ret->type == MSG_LOG_END)
        message_read_log_end(&in, ret);
    else if (ret->type == MSG_ASK_COMMIT || ret->type == MSG_COMMIT)
        message_read_commit(&in, ret);
    else if (ret->type == MSG_OFFER || ret->type > MSG_TIMEOUT_NOW)
        message_read_snapshot(&in, ret);
    else
        message_read_fields(&in, ret);
    if (!in.failed && in.p == in.end)
        return 0;
    raft_message_done(ret);
    return -EBADMSG;
}

void raft_message_done(struct c_message *message)
{
    if (message->type == MSG_APPEND)
        free(message->m.append_entries.entries);
    memset(&message->m, 0, sizeof message->m);
}

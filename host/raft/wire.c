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
#include "raft/internal.h"

#define WITH_CLOCK 2
#define KNOWS_CLOCKS (1u << 31) /* a bit of `features` */
#define HEAD 8
#define ENTRY_HEAD 13
#define ENTRIES_MAX (1u << 20)

static void write_u64(struct nm_buf *b, uint64_t v)
{
    uint8_t p[8];

    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * i));
    nm_buf_put(b, p, sizeof p);
}

static void write_u32(struct nm_buf *b, uint32_t v)
{
    uint8_t p[4];

    for (int i = 0; i < 4; i++)
        p[i] = (uint8_t)(v >> (8 * i));
    nm_buf_put(b, p, sizeof p);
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
        const struct c_entry *e = clog_get(log, from + i);

        assert(e); /* the engine sends only entries that it has not compacted */
        write_u64(out, e->term);
        nm_buf_putc(out, e->type);
        write_u32(out, e->n);
    }
    for (unsigned i = 0; i < n; i++) {
        const struct c_entry *e = clog_get(log, from + i);

        nm_buf_put(out, e->data, e->n);
    }
}

void raft_message_encode(struct nm_buf *out, const struct raft_message *m,
                         const char *address, const struct c_log *log, uint64_t from,
                         unsigned count, int64_t clock)
{
    bool timed = clock && (m->type == RAFT_APPEND_ENTRIES ||
                           m->type == RAFT_APPEND_ENTRIES_RESULT);

    message_begin(out, (int)m->type, address, timed ? WITH_CLOCK : 1);
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        write_u64(out, m->append_entries.term);
        write_u64(out, m->append_entries.prev_log_index);
        write_u64(out, m->append_entries.prev_log_term);
        write_u64(out, m->append_entries.leader_commit);
        if (timed)
            write_u64(out, (uint64_t)clock);
        message_write_entries(out, log, from, count);
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        write_u64(out, m->append_entries_result.term);
        write_u64(out, m->append_entries_result.rejected);
        write_u64(out, m->append_entries_result.last_log_index);
        write_u32(out, m->append_entries_result.features | KNOWS_CLOCKS);
        write_u32(out, m->append_entries_result.capacity);
        if (timed)
            write_u64(out, (uint64_t)clock);
        break;
    case RAFT_REQUEST_VOTE:
        write_u64(out, m->request_vote.term);
        write_u64(out, m->request_vote.candidate_id);
        write_u64(out, m->request_vote.last_log_index);
        write_u64(out, m->request_vote.last_log_term);
        nm_buf_putc(out, m->request_vote.disrupt_leader);
        nm_buf_putc(out, m->request_vote.pre_vote);
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        write_u64(out, m->request_vote_result.term);
        nm_buf_putc(out, m->request_vote_result.vote_granted);
        nm_buf_putc(out, m->request_vote_result.pre_vote);
        write_u32(out, m->request_vote_result.features);
        write_u32(out, m->request_vote_result.capacity);
        break;
    case RAFT_TIMEOUT_NOW:
        write_u64(out, m->timeout_now.term);
        write_u64(out, m->timeout_now.last_log_index);
        write_u64(out, m->timeout_now.last_log_term);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        assert(!"an offer is encoded by c_encode_snap");
    }
    message_finish(out);
}

void raft_message_encode_snapshot(struct nm_buf *out, const struct c_message *m,
                                  const char *address)
{
    message_begin(out, (int)m->type, address, 1);
    write_u64(out, m->snap.term);
    write_u64(out, m->snap.index);
    write_u64(out, m->snap.snap_term);
    write_u64(out, m->snap.bytes);
    write_u64(out, m->snap.offset);
    write_u64(out, m->snap.conf_index);
    write_u32(out, (uint32_t)m->snap.n);
    if (m->type == MSG_OFFER || m->type == MSG_CHUNK)
        nm_buf_put(out, m->snap.data, m->snap.n);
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
static bool entry_is_valid(const struct raft_entry *e, uint64_t term_max)
{
    struct raft_configuration conf;

    if (e->term == 0 || e->term > term_max)
        return false;
    if (e->type == RAFT_COMMAND || e->type == RAFT_BARRIER)
        return true;
    if ((int)e->type == CONSENSUS_REPLACE)
        return e->buf.len == REPLACE_ENTRY_BYTES;
    if (e->type != RAFT_CHANGE ||
        configuration_decode(e->buf.base, e->buf.len, &conf) < 0)
        return false;
    raft_configuration_close(&conf);
    return true;
}

static void message_read_entries(struct wire_reader *in, struct c_message *ret)
{
    struct raft_append_entries *a = &ret->m.append_entries;
    uint64_t n = message_read_uint(in, 4), at = 0, total = 0;
    struct raft_entry *es;

    if (in->failed || n > ENTRIES_MAX || n * ENTRY_HEAD > (uint64_t)(in->end - in->p)) {
        in->failed = true;
        return;
    }
    if (n == 0)
        return;
    es = nm_alloc(n * sizeof *es);
    a->entries = es;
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
        in->failed |= !entry_is_valid(&es[i], a->term) ||
                      (i > 0 && es[i].term < es[i - 1].term) ||
                      es[i].term < a->prev_log_term;
    }
    in->p = in->end;
    a->n_entries = (unsigned)n;
}

static void message_read_append(struct wire_reader *in, struct c_message *ret)
{
    struct raft_append_entries *a = &ret->m.append_entries;

    a->version = 0;
    a->term = message_read_uint(in, 8);
    a->prev_log_index = message_read_uint(in, 8);
    a->prev_log_term = message_read_uint(in, 8);
    a->leader_commit = message_read_uint(in, 8);
    if (ret->timed)
        ret->clock = (int64_t)message_read_uint(in, 8);
    in->failed |= (a->prev_log_index == 0) != (a->prev_log_term == 0) || a->term == 0;
    message_read_entries(in, ret);
}

static void message_read_fields(struct wire_reader *in, struct c_message *ret)
{
    struct raft_message *m = &ret->m;
    uint64_t features;

    switch (ret->type) {
    case MSG_APPEND_RESULT:
        m->append_entries_result.version = 1;
        m->append_entries_result.term = message_read_uint(in, 8);
        m->append_entries_result.rejected = message_read_uint(in, 8);
        m->append_entries_result.last_log_index = message_read_uint(in, 8);
        features = message_read_uint(in, 4);
        m->append_entries_result.features = (unsigned short)features;
        m->append_entries_result.capacity = (unsigned short)message_read_uint(in, 4);
        ret->knows_clocks = (features & KNOWS_CLOCKS) != 0;
        if (ret->timed)
            ret->clock = (int64_t)message_read_uint(in, 8);
        break;
    case MSG_VOTE:
        m->request_vote.version = 2;
        m->request_vote.term = message_read_uint(in, 8);
        m->request_vote.candidate_id = message_read_uint(in, 8);
        m->request_vote.last_log_index = message_read_uint(in, 8);
        m->request_vote.last_log_term = message_read_uint(in, 8);
        m->request_vote.disrupt_leader = message_read_uint(in, 1) != 0;
        m->request_vote.pre_vote = message_read_uint(in, 1) != 0;
        break;
    case MSG_VOTE_RESULT:
        m->request_vote_result.version = 3;
        m->request_vote_result.term = message_read_uint(in, 8);
        m->request_vote_result.vote_granted = message_read_uint(in, 1) != 0;
        m->request_vote_result.pre_vote = message_read_uint(in, 1) != 0;
        m->request_vote_result.features = (unsigned short)message_read_uint(in, 4);
        m->request_vote_result.capacity = (unsigned short)message_read_uint(in, 4);
        break;
    default:
        m->timeout_now.version = 1;
        m->timeout_now.term = message_read_uint(in, 8);
        m->timeout_now.last_log_index = message_read_uint(in, 8);
        m->timeout_now.last_log_term = message_read_uint(in, 8);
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

int raft_message_decode(const void *bytes, size_t n, struct c_message *ret)
{
    const uint8_t *p = bytes;
    struct wire_reader in = { p + HEAD, p + n, false };
    struct wire_reader crc = { p + 4, p + HEAD, false };
    size_t address_n;

    memset(ret, 0, sizeof *ret);
    if (n < HEAD || n > CONSENSUS_MESSAGE_MAX || (p[0] != 1 && p[0] != WITH_CLOCK) ||
        message_read_uint(&crc, 4) != nm_crc32c(0, p + HEAD, n - HEAD))
        return -EBADMSG;
    address_n = (size_t)p[2] | (size_t)p[3] << 8;
    if (address_n >= CONSENSUS_ADDRESS_MAX || p[1] < MSG_APPEND || p[1] > MSG_NO_SPACE)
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
    else if (ret->type == MSG_OFFER || ret->type > MSG_TIMEOUT_NOW)
        message_read_snapshot(&in, ret);
    else
        message_read_fields(&in, ret);
    if (!in.failed && in.p == in.end)
        return 0;
    raft_message_done(ret);
    return -EBADMSG;
}

void raft_message_done(struct c_message *m)
{
    if (m->type == MSG_APPEND)
        free(m->m.append_entries.entries);
    memset(&m->m, 0, sizeof m->m);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements exchanges, in which two members send each other their whole state over a
 * stream. A new member gets the list of members this way, and members catch up on rumors
 * that they have missed. */
#include "swim/internal.h"

#define STATE_MAX (2u << 20)

void swim_sync_write(struct swim *s, int64_t now, bool join, struct nm_buf *out)
{
    struct nm_buf plain = { 0 }, state = { 0 };

    (void)now;
    serf_state_write(s, &state);
    nm_buf_putc(&plain, WIRE_SYNC);
    nm_msgpack_put_map(&plain, 3);
    wire_write_bool(&plain, "Join", join);
    wire_write_uint(&plain, "Nodes", s->nodes_n);
    wire_write_uint(&plain, "UserStateLen", state.n);
    NM_LIST_EACH(i, &s->nodes)
    member_write(NM_CONTAINER(i, struct node, item), "Name", true, &plain);
    nm_buf_put(&plain, state.p, state.n);
    wire_write_stream(&s->seal, &plain, out);
    nm_buf_done(&plain);
    nm_buf_done(&state);
}

static void exchange_merge_member(struct swim *s, int64_t now, const struct nm_value *m)
{
    const char *name = nm_value_get_str(m, "Name", "");
    uint32_t inc = (uint32_t)nm_value_get_int(m, "Incarnation", 0);

    switch (nm_value_get_int(m, "State", NODE_ALIVE)) {
    case NODE_ALIVE:
        node_on_alive(s, now, m, "Name");
        break;
    case NODE_LEFT:
        node_on_dead(s, now, name, inc, name);
        break;
    /* treat "dead" as "suspected": the member may have refuted its death without the
     * sender's knowledge */
    default:
        node_on_suspect(s, now, name, inc, s->self->pub.name);
        break;
    }
}

/* Reads the number of members and the size of serf's state from the head of an exchange.
 */
static int exchange_read_head(struct swim_scan *x, const uint8_t *p)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *m =
        wire_read_map(p + 1, x->value.at - 1, WIRE_ELEMENTS_MAX, a, NULL);
    int64_t nodes = m ? nm_value_get_int(m, "Nodes", 0) : -1;
    int64_t state = m ? nm_value_get_int(m, "UserStateLen", 0) : -1;

    if (nodes < 0 || nodes > SWIM_MEMBERS_MAX || state < 0 || state > STATE_MAX)
        return -EBADMSG;
    x->nodes = (size_t)nodes;
    x->state = (size_t)state;
    x->first = x->value.at;
    return 0;
}

/* Examines the bytes that have arrived since the last call: first the head, then each
 * member. Returns 1 when the exchange is complete. */
static int exchange_scan(struct swim *s, struct swim_scan *x, const uint8_t *p, size_t n)
{
    x->value.at = NM_MAX(x->value.at, 1); /* skip the byte with the kind */
    x->began = NM_MAX(x->began, 1);
    while (x->values <= x->nodes) {
        size_t before = x->value.at;
        int r = nm_msgpack_scan(&x->value, p, n);

        s->steps += 1 + x->value.at - before;
        if (r < 0 || x->value.elements > WIRE_ELEMENTS_MAX ||
            (r ? x->value.at : n) - x->began > SWIM_MEMBER_MAX)
            return -EBADMSG;
        if (!r)
            return 0;
        if (!x->values && exchange_read_head(x, p) < 0)
            return -EBADMSG;
        x->values++;
        x->began = x->value.at;
        x->value.elements = 0;
    }
    return n - x->value.at >= x->state;
}

static int exchange_merge(struct swim *s, struct swim_scan *x, int64_t now,
                          const uint8_t *p, size_t n)
{
    int r = exchange_scan(s, x, p, n);
    size_t at = x->first;

    if (r <= 0)
        return r;
    for (size_t i = 0; i < x->nodes; i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
        size_t used;
        const struct nm_value *m =
            wire_read_map(p + at, n - at, WIRE_ELEMENTS_MAX, a, &used);

        if (!m)
            return -EBADMSG;
        exchange_merge_member(s, now, m);
        at += used;
        s->steps += used;
    }
    if (x->state)
        serf_state_read(s, p + at, x->state);
    return 1;
}

static int exchange_answer_ping(struct swim *s, struct swim_scan *x, const uint8_t *p,
                                size_t n, struct nm_buf *answer)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *m;
    struct nm_buf ack = { 0 };
    int r;

    x->value.at = NM_MAX(x->value.at, 1);
    r = nm_msgpack_scan(&x->value, p, n);
    if (r <= 0)
        return r < 0 || n > SWIM_MEMBER_MAX ? -EBADMSG : 0;
    m = wire_read_map(p + 1, x->value.at - 1, WIRE_ELEMENTS_MAX, a, NULL);
    if (!m || strcmp(nm_value_get_str(m, "Node", ""), s->self->pub.name) != 0)
        return -EBADMSG;
    ack_write((uint32_t)nm_value_get_int(m, "SeqNo", 0), &ack);
    wire_write_stream(&s->seal, &ack, answer);
    nm_buf_done(&ack);
    return 1;
}

int swim_sync_read(struct swim *s, struct swim_scan *x, int64_t now, const void *p,
                   size_t n, struct nm_buf *answer, struct nm_error *reterr)
{
    struct nm_buf plain = { 0 };
    const uint8_t *in = NULL;
    size_t in_n = 0;
    int r = n > SWIM_STREAM_MAX
                ? -EBADMSG
                : wire_read_stream(&s->seal, &x->frame, p, n, &plain, &in, &in_n);

    s->source = address_hash(&x->from);
    if (r > 0) {
        if (in[0] == WIRE_SYNC)
            r = exchange_merge(s, x, now, in, in_n);
        else if (in[0] == WIRE_PING && answer)
            r = exchange_answer_ping(s, x, in, in_n, answer);
        else
            r = -EBADMSG;
        if (r == 0 && in != p) /* the frame was complete, but its content is not */
            r = -EBADMSG;
    }
    s->source = 0;
    nm_buf_done(&plain);
    if (r < 0)
        return nm_fail(reterr, r,
                       s->seal.n ? "the peer does not use the gossip key of this agent"
                                 : "the peer encrypts gossip or sent invalid data; this "
                                   "agent has no gossip key");
    return r;
}

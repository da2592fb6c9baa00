/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether members are alive.
 *
 *   ping -> answer                                                    alive
 *        -> no answer in time: ask other members to ping it -> answer   alive
 *                                                           -> none     suspected
 *
 * [P1] Lifeguard: a helper that also fails to reach the target sends a nack (negative
 * acknowledgment). If nacks are missing, our own connection is probably bad, and we wait
 * longer the next time. */
#include "swim/internal.h"

#define PROBE_HELPERS 3

static void ping_write(struct swim *s, const struct node *n, uint32_t seq,
                       struct nm_buf *out)
{
    nm_buf_putc(out, WIRE_PING);
    nm_msgpack_put_map(out, 5);
    wire_write_text(out, "Node", n->pub.name);
    wire_write_uint(out, "SeqNo", seq);
    wire_write_bytes(out, "SourceAddr", s->self->pub.addr.ip, s->self->pub.addr.n);
    wire_write_text(out, "SourceNode", s->self->pub.name);
    wire_write_uint(out, "SourcePort", s->self->pub.addr.port);
}

void ack_write(uint32_t seq, struct nm_buf *out)
{
    nm_buf_putc(out, WIRE_ACK);
    nm_msgpack_put_map(out, 2);
    wire_write_bytes(out, "Payload", "", 0);
    wire_write_uint(out, "SeqNo", seq);
}

static void nack_send(struct swim *s, const struct nm_addr *to, uint32_t seq)
{
    struct nm_buf out = { 0 };

    nm_buf_putc(&out, WIRE_NACK);
    nm_msgpack_put_map(&out, 1);
    wire_write_uint(&out, "SeqNo", seq);
    packet_send(s, to, &out, 1, false);
}

/* ---- requests of other members ----------------------------------------------------- */
void probe_on_ping(struct swim *s, const struct nm_addr *from, const struct nm_value *m)
{
    const char *name = nm_value_get_str(m, "Node", "");
    struct nm_addr to = *from;
    struct nm_buf out = { 0 };

    if (*name && strcmp(name, s->self->pub.name) != 0)
        return; /* the ping is for a former member that had this address */
    wire_read_addr(m, "SourceAddr", "SourcePort", &to);
    ack_write((uint32_t)nm_value_get_int(m, "SeqNo", 0), &out);
    packet_send(s, &to, &out, 1, false);
}

void probe_on_indirect_ping(struct swim *s, int64_t now, const struct nm_addr *from,
                            const struct nm_value *m)
{
    const char *name = nm_value_get_str(m, "Node", "");
    struct node *n = node_find(s, name);
    struct relay *r;
    struct nm_buf out = { 0 };
    const struct nm_value *nack = nm_value_get(m, "Nack");

    if (!n || !node_is_up(s, n))
        return;
    r = nm_alloc(sizeof *r);
    r->seq = ++s->seq;
    r->caller_seq = (uint32_t)nm_value_get_int(m, "SeqNo", 0);
    r->asker = *from;
    wire_read_addr(m, "SourceAddr", "SourcePort", &r->asker);
    /* Time out early enough that the requester still waits for the answer. */
    r->until = now + (s->o.probe_ns - s->o.probe_wait_ns) * 3 / 4;
    r->nack = nack && nack->type == NM_BOOL && nack->b;
    nm_list_add(&s->relays, &r->item);
    ping_write(s, n, r->seq, &out);
    packet_send(s, &n->pub.addr, &out, 1, false);
}

static void relay_free(struct relay *r)
{
    nm_list_del(&r->item);
    free(r);
}

/* ---- probes of this member --------------------------------------------------------- */
static bool node_is_unprobed(const struct swim *s, const struct node *n)
{
    return node_is_up(s, n) && !n->probed;
}

static struct node *probe_choose_node(struct swim *s)
{
    struct node *n = node_choose_random(s, node_is_unprobed);

    if (n)
        return n;
    NM_LIST_EACH(i, &s->nodes)
    NM_CONTAINER(i, struct node, item)->probed = false;
    return node_choose_random(s, node_is_unprobed);
}

static void probe_begin(struct swim *s, int64_t now)
{
    struct node *n = probe_choose_node(s);
    struct nm_buf out[2] = { 0 };
    int64_t slower = 1 + s->health;

    s->next_probe = now + slower * s->o.probe_ns;
    if (!n)
        return;
    n->probed = true;
    s->probe.probed = n;
    s->probe.seq = ++s->seq;
    s->probe.ask_others = now + s->o.probe_wait_ns;
    s->probe.until = s->next_probe;
    s->probe.indirect_sent = false;
    s->probe.nacks = s->probe.nacks_due = 0;
    ping_write(s, n, s->probe.seq, &out[0]);
    if (n->state == NODE_SUSPECT) { /* tell the member that it is suspected */
        nm_buf_putc(&out[1], WIRE_SUSPECT);
        nm_msgpack_put_map(&out[1], 3);
        wire_write_text(&out[1], "From", s->self->pub.name);
        wire_write_uint(&out[1], "Incarnation", n->inc);
        wire_write_text(&out[1], "Node", n->pub.name);
    }
    packet_send(s, &n->pub.addr, out, out[1].n ? 2 : 1, out[1].n > 0);
}

static void probe_ask_helpers(struct swim *s)
{
    const struct node *n = s->probe.probed;
    struct node *asked[PROBE_HELPERS] = { 0 };

    s->probe.indirect_sent = true;
    for (int i = 0; i < PROBE_HELPERS; i++) {
        struct node *h = node_choose_random(s, node_is_up);
        struct nm_buf out = { 0 };

        if (!h || h == n || h->state != NODE_ALIVE || h == asked[0] || h == asked[1])
            continue;
        asked[i] = h;
        nm_buf_putc(&out, WIRE_INDIRECT);
        nm_msgpack_put_map(&out, 8);
        wire_write_bool(&out, "Nack", true);
        wire_write_text(&out, "Node", n->pub.name);
        wire_write_uint(&out, "Port", n->pub.addr.port);
        wire_write_uint(&out, "SeqNo", s->probe.seq);
        wire_write_bytes(&out, "SourceAddr", s->self->pub.addr.ip, s->self->pub.addr.n);
        wire_write_text(&out, "SourceNode", s->self->pub.name);
        wire_write_uint(&out, "SourcePort", s->self->pub.addr.port);
        wire_write_bytes(&out, "Target", n->pub.addr.ip, n->pub.addr.n);
        packet_send(s, &h->pub.addr, &out, 1, false);
        s->probe.nacks_due++;
    }
}

static void probe_fail(struct swim *s, int64_t now)
{
    struct node *n = nm_take(&s->probe.probed);
    int missing = s->probe.nacks_due - s->probe.nacks;

    /* Missing nacks suggest that our own connection is bad: raise s->health, so that we
     * wait longer [P1]. */
    s->health = NM_MIN(s->health + (s->probe.nacks_due ? missing : 1), HEALTH_MAX - 1);
    node_on_suspect(s, now, n->pub.name, n->inc, s->self->pub.name);
}

void probe_on_ack(struct swim *s, int64_t now, uint32_t seq)
{
    (void)now;
    if (s->probe.probed && seq == s->probe.seq) {
        s->probe.probed = NULL;
        s->health = NM_MAX(s->health - 1, 0);
        return;
    }
    NM_LIST_EACH_SAFE(i, &s->relays)
    {
        struct relay *r = NM_CONTAINER(i, struct relay, item);
        struct nm_buf out = { 0 };

        if (r->seq != seq)
            continue;
        ack_write(r->caller_seq, &out);
        packet_send(s, &r->asker, &out, 1, false);
        relay_free(r);
    }
}

void probe_on_nack(struct swim *s, uint32_t seq)
{
    if (s->probe.probed && seq == s->probe.seq)
        s->probe.nacks++;
}

void probe_abort(struct swim *s, const struct node *n)
{
    if (s->probe.probed == n)
        s->probe.probed = NULL;
}

int64_t probe_next_due(const struct swim *s)
{
    int64_t next = s->nodes_n > 1 ? s->next_probe : NEVER;

    if (s->probe.probed)
        next = s->probe.indirect_sent ? s->probe.until : s->probe.ask_others;
    NM_LIST_EACH(i, &s->relays)
    next = NM_MIN(next, NM_CONTAINER(i, struct relay, item)->until);
    return next;
}

void probe_tick(struct swim *s, int64_t now)
{
    NM_LIST_EACH_SAFE(i, &s->relays)
    {
        struct relay *r = NM_CONTAINER(i, struct relay, item);

        if (now < r->until)
            continue;
        if (r->nack)
            nack_send(s, &r->asker, r->caller_seq);
        relay_free(r);
    }
    if (s->probe.probed && !s->probe.indirect_sent && now >= s->probe.ask_others)
        probe_ask_helpers(s);
    if (s->probe.probed && now >= s->probe.until)
        probe_fail(s, now);
    if (!s->probe.probed && now >= s->next_probe && s->nodes_n > 1)
        probe_begin(s, now);
}

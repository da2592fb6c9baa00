/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the features that serf adds to memberlist's protocol: join and leave
 * announcements (intents), Lamport clocks, events and queries. A leave intent
 * distinguishes leaving from failing. The Lamport clocks order the messages. Events and
 * queries are only forwarded. */
#include "swim/internal.h"

#define STATE_ELEMENTS 65536 /* most msgpack values in serf's state in an exchange */

enum serf_kind { SERF_LEAVE, SERF_JOIN, SERF_SYNC, SERF_EVENT, SERF_QUERY };

void lamport_clock_update(uint64_t *clock, uint64_t ltime)
{
    if (ltime >= *clock && ltime < UINT64_MAX)
        *clock = ltime + 1;
}

void serf_spread_intent(struct swim *s, bool leave, const char *name, uint64_t ltime,
                        bool prune)
{
    struct nm_buf out = { 0 };

    nm_buf_putc(&out, WIRE_USER);
    nm_buf_putc(&out, leave ? SERF_LEAVE : SERF_JOIN);
    nm_msgpack_put_map(&out, leave ? 3 : 2);
    wire_write_uint(&out, "LTime", ltime);
    wire_write_text(&out, "Node", name);
    if (leave)
        wire_write_bool(&out, "Prune", prune);
    rumor_add(s, NULL, &out);
}

static bool members_others_alive(const struct swim *s)
{
    NM_LIST_EACH(i, &s->nodes)
    {
        const struct node *n = NM_CONTAINER(i, struct node, item);

        if (n != s->self && n->pub.status == SWIM_ALIVE)
            return true;
    }
    return false;
}

static void member_set_leaving(struct swim *s, struct node *n, bool prune)
{
    if (n->pub.status == SWIM_ALIVE)
        member_set_status(s, n, SWIM_LEAVING, SWIM_UPDATED);
    else if (n->pub.status == SWIM_FAILED)
        member_set_status(s, n, SWIM_LEFT, SWIM_LEFT_US);
    if (!prune || n == s->self)
        return;
    if (n->pub.status == SWIM_LEAVING)
        member_set_status(s, n, SWIM_LEFT, SWIM_LEFT_US);
    node_remove(s, n);
}

/* Handles the request of an operator to remove a member. As with serf, the leave intent
 * is not broadcast if no other member is alive, so that the last member cannot refute it.
 */
void serf_force_leave(struct swim *s, struct node *n, bool prune)
{
    uint64_t ltime = NM_MAX(s->clock, n->ltime + 1);
    _cleanup_free_ char *name = nm_strdup(n->pub.name);

    if (n == s->self) {
        serf_on_intent(s, name, ltime, true, prune);
        return;
    }
    lamport_clock_update(&s->clock, ltime);
    n->ltime = ltime;
    member_set_leaving(s, n, prune);
    if (members_others_alive(s))
        serf_spread_intent(s, true, name, ltime, prune);
}

/* Handles the message that a member joins or leaves. */
void serf_on_intent(struct swim *s, const char *name, uint64_t ltime, bool leave,
                    bool prune)
{
    struct node *n = node_find(s, name);

    lamport_clock_update(&s->clock, ltime);
    if (!n || ltime <= n->ltime)
        return;
    if (n == s->self && leave && s->leaving == LEAVE_NONE) {
        serf_spread_intent(s, false, name, s->clock++,
                           false); /* refute: this member is not leaving */
        return;
    }
    n->ltime = ltime;
    serf_spread_intent(s, leave, name, ltime, prune);
    if (leave)
        member_set_leaving(s, n, prune);
    else if (n->pub.status == SWIM_LEAVING)
        member_set_status(s, n, SWIM_ALIVE, SWIM_UPDATED);
}

/* Forwards each of serf's events and queries once. Only other programs use them. */
static void serf_forward_message(struct swim *s, const uint8_t *p, size_t n)
{
    uint64_t hash = nm_hash64(p, n, 0);
    struct nm_buf out = { 0 };

    for (size_t i = 0; i < SEEN_MAX; i++)
        if (s->seen[i] == hash)
            return;
    s->seen[s->seen_at++ % SEEN_MAX] = hash;
    nm_buf_putc(&out, WIRE_USER);
    nm_buf_put(&out, p, n);
    rumor_add(s, NULL, &out);
}

void serf_on_message(struct swim *s, const uint8_t *p, size_t n)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *m = NULL, *prune;
    uint64_t ltime;

    if (n > 1)
        m = wire_read_map(p + 1, n - 1, WIRE_ELEMENTS_MAX, a, NULL);
    if (!m)
        return;
    ltime = (uint64_t)nm_value_get_int(m, "LTime", 0);
    prune = nm_value_get(m, "Prune");
    switch (p[0]) {
    case SERF_LEAVE:
    case SERF_JOIN:
        serf_on_intent(s, nm_value_get_str(m, "Node", ""), ltime, p[0] == SERF_LEAVE,
                       prune && prune->type == NM_BOOL && prune->b);
        break;
    case SERF_EVENT:
        lamport_clock_update(&s->event_clock, ltime);
        serf_forward_message(s, p, n);
        break;
    case SERF_QUERY:
        lamport_clock_update(&s->query_clock, ltime);
        serf_forward_message(s, p, n);
        break;
    default:
        break; /* answers to queries of other members */
    }
}

/* ---- the state in an exchange ------------------------------------------------------ */
void serf_state_write(const struct swim *s, struct nm_buf *out)
{
    uint32_t remaining = 0;

    NM_LIST_EACH(i, &s->nodes)
    remaining += NM_CONTAINER(i, struct node, item)->pub.status == SWIM_LEFT;
    nm_buf_putc(out, SERF_SYNC);
    nm_msgpack_put_map(out, 6);
    wire_write_uint(out, "EventLTime", s->event_clock);
    wire_write_key(out, "Events");
    nm_msgpack_put_nil(out);
    wire_write_uint(out, "LTime", s->clock);
    wire_write_key(out, "LeftMembers");
    nm_msgpack_put_array(out, remaining);
    NM_LIST_EACH(i, &s->nodes)
    {
        const struct node *n = NM_CONTAINER(i, struct node, item);

        if (n->pub.status == SWIM_LEFT)
            wire_write_key(out, n->pub.name);
    }
    wire_write_uint(out, "QueryLTime", s->query_clock);
    wire_write_key(out, "StatusLTimes");
    nm_msgpack_put_map(out, (uint32_t)s->nodes_n);
    NM_LIST_EACH(i, &s->nodes)
    {
        const struct node *n = NM_CONTAINER(i, struct node, item);

        wire_write_uint(out, n->pub.name, n->ltime);
    }
}

static bool list_has_name(const struct nm_value *list, const char *name)
{
    for (size_t i = 0; list && list->type == NM_LIST && i < list->n; i++)
        if (list->v[i]->type == NM_STRING && !strcmp(list->v[i]->s, name))
            return true;
    return false;
}

void serf_state_read(struct swim *s, const uint8_t *p, size_t n)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *m, *times, *left;

    s->steps += n;
    if (n < 2 || p[0] != SERF_SYNC ||
        !(m = wire_read_map(p + 1, n - 1, STATE_ELEMENTS, a, NULL)))
        return;
    times = nm_value_get(m, "StatusLTimes");
    left = nm_value_get(m, "LeftMembers");
    if ((times && times->type == NM_MAP && times->n > SWIM_MEMBERS_MAX) ||
        (left && left->type == NM_LIST && left->n > SWIM_MEMBERS_MAX))
        return; /* too large: comparing the two lists takes quadratic time */
    if (nm_value_get_int(m, "LTime", 0) > 0)
        lamport_clock_update(&s->clock, (uint64_t)nm_value_get_int(m, "LTime", 0) - 1);
    if (nm_value_get_int(m, "EventLTime", 0) > 0)
        lamport_clock_update(&s->event_clock,
                             (uint64_t)nm_value_get_int(m, "EventLTime", 0) - 1);
    if (nm_value_get_int(m, "QueryLTime", 0) > 0)
        lamport_clock_update(&s->query_clock,
                             (uint64_t)nm_value_get_int(m, "QueryLTime", 0) - 1);
    for (size_t i = 0; times && times->type == NM_MAP && i < times->n; i++)
        if (times->v[i]->type == NM_INT && node_find(s, times->k[i]))
            serf_on_intent(s, times->k[i], (uint64_t)times->v[i]->i,
                           list_has_name(left, times->k[i]), false);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the local gossip member, runs the timers, and dispatches received packets
 * (internal.h describes the files). */
#include "swim/internal.h"

/* time from the leave announcement until this member leaves */
#define LEAVE_INTENT_NS (1 * NM_SECOND)
#define LEAVE_RUMOR_NS (2 * NM_SECOND)

const char *swim_status_text(enum swim_status s)
{
    static const char *const texts[] = { "alive", "leaving", "left", "failed" };

    return texts[s];
}

static void option_set_default(int64_t *v, int64_t usual)
{
    if (!*v)
        *v = usual;
}

struct swim *swim_new(const struct swim_options *o, int64_t now)
{
    struct swim *s = nm_alloc(sizeof *s);

    s->o = *o;
    option_set_default(&s->o.probe_ns, 5 * NM_SECOND);
    option_set_default(&s->o.probe_wait_ns, NM_MIN(3 * NM_SECOND, s->o.probe_ns * 3 / 5));
    option_set_default(&s->o.gossip_ns, 500 * NM_MILLISECOND);
    option_set_default(&s->o.sync_ns, 60 * NM_SECOND);
    option_set_default(&s->o.reconnect_ns, 30 * NM_SECOND);
    nm_rng_seed(&s->rng, o->seed);
    nm_list_init(&s->nodes);
    nm_list_init(&s->rumors);
    nm_list_init(&s->relays);
    s->seal.entropy = o->entropy;
    s->seal.arg = o->arg;
    s->seal.steps = &s->steps;
    swim_set_keys(s, o->keys, o->keys_n);
    s->clock = s->event_clock = s->query_clock = 1;
    node_add_self(s, now);
    s->next_probe = now + s->o.probe_ns;
    s->next_gossip = now + s->o.gossip_ns;
    s->next_sync = now + s->o.sync_ns;
    s->next_reconnect = now + s->o.reconnect_ns;
    return s;
}

void swim_free(struct swim *s)
{
    if (!s)
        return;
    while (!nm_list_empty(&s->nodes))
        node_free(NM_CONTAINER(s->nodes.next, struct node, item));
    while (!nm_list_empty(&s->rumors))
        rumor_free(NM_CONTAINER(s->rumors.next, struct rumor, item));
    while (!nm_list_empty(&s->relays)) {
        struct relay *r = NM_CONTAINER(s->relays.next, struct relay, item);

        nm_list_del(&r->item);
        free(r);
    }
    nm_wipe(s->keys, sizeof s->keys);
    free(s);
}

void swim_set_keys(struct swim *s, const struct swim_key *keys, size_t n)
{
    assert(n <= SWIM_KEYS_MAX);
    nm_wipe(s->keys, sizeof s->keys);
    if (n)
        memcpy(s->keys, keys, n * sizeof *keys);
    s->seal.keys = s->keys;
    s->seal.n = n;
}

/* ---- packets ----------------------------------------------------------------------- */
struct arrival {
    struct swim *s;
    int64_t now;
    const struct nm_addr *from;
};

static void swim_on_message(enum wire_kind kind, const uint8_t *p, size_t n, void *arg)
{
    struct arrival *x = arg;
    struct swim *s = x->s;
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *m;
    uint32_t inc, seq;

    if (kind == WIRE_USER) {
        serf_on_message(s, p, n);
        return;
    }
    m = wire_read_map(p, n, WIRE_ELEMENTS_MAX, a, NULL);
    if (!m)
        return;
    inc = (uint32_t)nm_value_get_int(m, "Incarnation", 0);
    seq = (uint32_t)nm_value_get_int(m, "SeqNo", 0);
    switch (kind) {
    case WIRE_PING:
        probe_on_ping(s, x->from, m);
        break;
    case WIRE_INDIRECT:
        probe_on_indirect_ping(s, x->now, x->from, m);
        break;
    case WIRE_ACK:
        probe_on_ack(s, x->now, seq);
        break;
    case WIRE_NACK:
        probe_on_nack(s, seq);
        break;
    case WIRE_ALIVE:
        node_on_alive(s, x->now, m, "Node");
        break;
    case WIRE_SUSPECT:
        node_on_suspect(s, x->now, nm_value_get_str(m, "Node", ""), inc,
                        nm_value_get_str(m, "From", ""));
        break;
    case WIRE_DEAD:
        node_on_dead(s, x->now, nm_value_get_str(m, "Node", ""), inc,
                     nm_value_get_str(m, "From", ""));
        break;
    default:
        break;
    }
}

uint64_t address_hash(const struct nm_addr *from)
{
    return from->n ? nm_hash64(from->ip, from->n, 0) | 1 : 0;
}

void swim_receive_packet(struct swim *s, int64_t now, const struct nm_addr *from,
                         const void *p, size_t n)
{
    struct arrival x = { s, now, from };

    s->source = address_hash(from);
    if (s->leaving != LEAVE_DONE)
        wire_read_packet(&s->seal, p, n, swim_on_message, &x);
    s->source = 0;
}

/* ---- timers ------------------------------------------------------------------------ */
static bool member_has_failed(const struct swim *s, const struct node *n)
{
    return n != s->self && n->pub.status == SWIM_FAILED && n->pub.addr.n;
}

static void swim_leave_tick(struct swim *s, int64_t now)
{
    if (now < s->leave_at)
        return;
    if (s->leaving == LEAVE_ANNOUNCED) {
        s->leaving = LEAVE_SPREADING;
        s->leave_at = now + LEAVE_RUMOR_NS;
        node_on_dead(s, now, s->self->pub.name, s->self->inc, s->self->pub.name);
    } else if (s->leaving == LEAVE_SPREADING) {
        s->leaving = LEAVE_DONE;
        s->leave_at = NEVER;
    }
}

/* Returns the interval between exchanges of the whole state (sync.c). The interval grows
 * with the number of members. */
static int64_t swim_sync_interval(const struct swim *s)
{
    int64_t times = 1;

    for (size_t n = s->nodes_n; n > 32; n /= 2)
        times++;
    return times * s->o.sync_ns;
}

void swim_tick(struct swim *s, int64_t now)
{
    struct node *n;

    if (s->leaving == LEAVE_DONE)
        return;
    if (s->leaving != LEAVE_NONE)
        swim_leave_tick(s, now);
    probe_tick(s, now);
    nodes_tick(s, now);
    rumors_tick(s, now);
    if (now >= s->next_sync) {
        s->next_sync = now + swim_sync_interval(s);
        n = node_choose_random(s, node_is_up);
        if (n)
            s->o.sync(&n->pub.addr, s->o.arg);
    }
    if (now >= s->next_reconnect) {
        s->next_reconnect = now + s->o.reconnect_ns;
        n = node_choose_random(s, member_has_failed);
        if (n)
            s->o.sync(&n->pub.addr, s->o.arg);
    }
}

int64_t swim_next_due(const struct swim *s)
{
    int64_t next = NM_MIN(probe_next_due(s), nodes_next_due(s));

    if (s->leaving == LEAVE_DONE)
        return NEVER;
    if (s->leaving != LEAVE_NONE)
        next = NM_MIN(next, s->leave_at);
    if (s->nodes_n > 1 && !nm_list_empty(&s->rumors))
        next = NM_MIN(next, s->next_gossip);
    if (s->nodes_n > 1)
        next = NM_MIN(next, NM_MIN(s->next_sync, s->next_reconnect));
    return next;
}

/* ---- changes ----------------------------------------------------------------------- */
void swim_announce_join(struct swim *s, int64_t now)
{
    (void)now;
    s->self->ltime = s->clock;
    serf_spread_intent(s, false, s->self->pub.name, s->clock++, false);
}

void swim_leave(struct swim *s, int64_t now)
{
    if (s->leaving != LEAVE_NONE)
        return;
    if (nodes_count_up(s) == 1) {
        s->leaving = LEAVE_DONE;
        return;
    }
    s->leaving = LEAVE_ANNOUNCED;
    s->leave_at = now + LEAVE_INTENT_NS;
    s->self->ltime = s->clock;
    s->self->pub.status = SWIM_LEAVING;
    serf_spread_intent(s, true, s->self->pub.name, s->clock++, false);
}

bool swim_is_leaving(const struct swim *s)
{
    return s->leaving == LEAVE_ANNOUNCED || s->leaving == LEAVE_SPREADING;
}

int swim_force_leave(struct swim *s, int64_t now, const char *name, bool prune)
{
    struct node *n = node_find(s, name);

    (void)now;
    if (!n)
        return -ENOENT;
    serf_force_leave(s, n, prune);
    return 0;
}

/* ---- queries ----------------------------------------------------------------------- */
const struct swim_member *swim_find_member(const struct swim *s, const char *name)
{
    const struct node *n = node_find(s, name);

    return n ? &n->pub : NULL;
}

void swim_for_each_member(const struct swim *s,
                          void (*fn)(const struct swim_member *m, void *arg), void *arg)
{
    NM_LIST_EACH(i, &s->nodes)
    fn(&NM_CONTAINER(i, struct node, item)->pub, arg);
}

int swim_health(const struct swim *s)
{
    return s->health;
}

uint64_t swim_decoded_bytes(const struct swim *s)
{
    return s->steps;
}

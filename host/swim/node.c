/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the state of each member and handles the messages that change it (memberlist;
 * SWIM; Lifeguard).
 *
 *  [N1] Of two messages about a member, the message with the higher incarnation number
 *       wins. If the numbers are equal, the message with the worse state wins. Only the
 *       member itself increases its incarnation, to report that it is alive.
 *  [N2] A suspected member has time to refute the suspicion. This time shrinks as more
 *  members suspect it. */
#include "swim/internal.h"

#include <math.h>

#define SUSPICION_MULT 6       /* suspicion timeout, in intervals between probes */
/* the timeout is this many times longer while no other member confirms the suspicion */
#define SUSPICION_MAX_FACTOR 6

#define META_MAX 1024 /* bytes of a member's tags; memberlist allows 512 */

/* ---- searching --------------------------------------------------------------------- */
struct node *node_find(const struct swim *s, const char *name)
{
    NM_LIST_EACH(i, &s->nodes)
    {
        struct node *n = NM_CONTAINER(i, struct node, item);

        if (!strcmp(n->pub.name, name))
            return n;
    }
    return NULL;
}

bool node_is_up(const struct swim *s, const struct node *n)
{
    return n != s->self && (n->state == NODE_ALIVE || n->state == NODE_SUSPECT);
}

size_t nodes_count_up(const struct swim *s)
{
    size_t up = 1;

    NM_LIST_EACH(i, &s->nodes)
    up += node_is_up(s, NM_CONTAINER(i, struct node, item));
    return up;
}

struct node *node_choose_random(struct swim *s,
                                bool (*fits)(const struct swim *s, const struct node *n))
{
    struct node *found = NULL;
    uint64_t seen = 0;

    NM_LIST_EACH(i, &s->nodes)
    {
        struct node *n = NM_CONTAINER(i, struct node, item);

        if (fits(s, n) && nm_rng_below(&s->rng, ++seen) == 0)
            found = n;
    }
    return found;
}

/* ---- creation and status ----------------------------------------------------------- */
void node_free(struct node *n)
{
    nm_list_del(&n->item);
    nm_buf_done(&n->meta);
    nm_arena_unref(n->a);
    free(n);
}

static struct node *swim_node_new(struct swim *s, const char *name, int64_t now)
{
    struct node *n = nm_alloc(sizeof *n);

    n->a = nm_arena_new();
    n->pub.name = nm_arena_str(n->a, name);
    n->pub.status = SWIM_FAILED;
    n->state = NODE_DEAD;
    n->changed = now;
    n->source = s->source;
    nm_list_add(&s->nodes, &n->item);
    s->nodes_n++;
    return n;
}

void node_remove(struct swim *s, struct node *n)
{
    assert(n != s->self);
    s->o.news(&n->pub, SWIM_GONE, s->o.arg);
    probe_abort(s, n);
    s->nodes_n--;
    node_free(n);
}

void member_set_status(struct swim *s, struct node *n, enum swim_status st,
                       enum swim_news news)
{
    if (n->pub.status == st && news != SWIM_UPDATED)
        return;
    n->pub.status = st;
    if (n != s->self)
        s->o.news(&n->pub, news, s->o.arg);
}

/* Stores encoded tags. Returns false if they have not changed. */
static bool node_set_meta(struct node *n, const void *p, size_t size)
{
    struct nm_arena *a;
    struct nm_value raw = { .type = NM_STRING };

    if (n->meta.n == size && (!size || !memcmp(n->meta.p, p, size)))
        return false;
    nm_buf_clear(&n->meta);
    nm_buf_put(&n->meta, p, size);
    a = nm_arena_new();
    n->pub.name = nm_arena_str(a, n->pub.name);
    raw.s = (const char *)n->meta.p;
    raw.len = n->meta.n;
    wire_read_tags(&raw, a, &n->pub.tags);
    nm_arena_unref(n->a);
    n->a = a;
    return true;
}

/* ---- sending ----------------------------------------------------------------------- */
/* Writes {Addr, Incarnation, Meta, Node or Name, Port, Vsn}, in order of the keys. */
void member_write(const struct node *n, const char *name_key, bool with_state,
                  struct nm_buf *out)
{
    nm_msgpack_put_map(out, with_state ? 7 : 6);
    wire_write_bytes(out, "Addr", n->pub.addr.ip, n->pub.addr.n);
    wire_write_uint(out, "Incarnation", n->inc);
    wire_write_bytes(out, "Meta", n->meta.p, n->meta.n);
    wire_write_text(out, name_key, n->pub.name);
    wire_write_uint(out, "Port", n->pub.addr.port);
    if (with_state)
        wire_write_uint(out, "State", n->state);
    wire_write_bytes(out, "Vsn", n->pub.vsn, sizeof n->pub.vsn);
}

static void node_spread_alive(struct swim *s, const struct node *n)
{
    struct nm_buf out = { 0 };

    nm_buf_putc(&out, WIRE_ALIVE);
    member_write(n, "Node", false, &out);
    rumor_add(s, n->pub.name, &out);
}

static void node_spread_state(struct swim *s, enum wire_kind kind, const struct node *n,
                              const char *from)
{
    struct nm_buf out = { 0 };

    nm_buf_putc(&out, kind);
    nm_msgpack_put_map(&out, 3);
    wire_write_text(&out, "From", from);
    wire_write_uint(&out, "Incarnation", n->inc);
    wire_write_text(&out, "Node", n->pub.name);
    rumor_add(s, n->pub.name, &out);
}

/* Refutes a message that says that this member is suspected or dead. */
static void node_refute(struct swim *s, uint32_t said)
{
    s->self->inc = NM_MAX(s->self->inc, said) + 1;
    s->health = NM_MIN(s->health + 1, HEALTH_MAX - 1);
    node_spread_alive(s, s->self);
}

void node_add_self(struct swim *s, int64_t now)
{
    static const uint8_t vsn[6] = { 1, 5, 2, 2, 5, 4 };
    struct node *n = swim_node_new(s, s->o.name, now);

    s->self = n;
    n->pub.addr = s->o.addr;
    memcpy(n->pub.vsn, vsn, sizeof vsn);
    n->state = NODE_ALIVE;
    n->pub.status = SWIM_ALIVE;
    n->inc = 1;
    node_set_own_tags(s, s->o.tags);
}

void node_set_own_tags(struct swim *s, const nomad_map *tags)
{
    struct nm_buf meta = { 0 };

    wire_write_tags(tags, &meta);
    if (node_set_meta(s->self, meta.p, meta.n)) {
        s->self->inc++;
        node_spread_alive(s, s->self);
    }
    nm_buf_done(&meta);
}

/* ---- receiving --------------------------------------------------------------------- */
/* Returns true if a message may set this address for the member. If the member already
 * has a different address, this is allowed only if it is dead or has left. */
static bool node_can_have_address(const struct node *n, const struct nm_addr *addr)
{
    return !n->pub.addr.n || nm_addr_equal(&n->pub.addr, addr) || n->state == NODE_DEAD ||
           n->state == NODE_LEFT;
}

static void node_set_alive(struct swim *s, int64_t now, struct node *n,
                           const struct nm_addr *addr, uint32_t inc,
                           const struct nm_value *m)
{
    const struct nm_value *meta = nm_value_get(m, "Meta"), *vsn = nm_value_get(m, "Vsn");
    bool new = n->state == NODE_DEAD || n->state == NODE_LEFT, changed;

    changed =
        meta && meta->type == NM_STRING ? node_set_meta(n, meta->s, meta->len) : false;
    changed |= !nm_addr_equal(&n->pub.addr, addr);
    n->pub.addr = *addr;
    n->inc = inc;
    if (vsn && vsn->type == NM_STRING && vsn->len == sizeof n->pub.vsn)
        memcpy(n->pub.vsn, vsn->s, sizeof n->pub.vsn);
    if (n->state != NODE_ALIVE) {
        n->state = NODE_ALIVE;
        n->changed = now;
    }
    node_spread_alive(s, n);
    if (new)
        member_set_status(s, n, SWIM_ALIVE, SWIM_JOINED);
    else if (changed)
        member_set_status(s, n, n->pub.status, SWIM_UPDATED);
}

/* Returns true if the current sender has reached the limit of members that one address
 * may introduce (SWIM_REPORTED_MAX). */
static bool source_has_too_many_members(const struct swim *s)
{
    size_t n = 0;

    NM_LIST_EACH(i, &s->nodes)
    n += s->source && NM_CONTAINER(i, struct node, item)->source == s->source;
    return n >= SWIM_REPORTED_MAX;
}

void node_on_alive(struct swim *s, int64_t now, const struct nm_value *m,
                   const char *name_key)
{
    const char *name = nm_value_get_str(m, name_key, "");
    uint32_t inc = (uint32_t)nm_value_get_int(m, "Incarnation", 0);
    const struct nm_value *meta = nm_value_get(m, "Meta");
    struct node *n = node_find(s, name);
    struct nm_addr addr;

    if (!*name || strlen(name) > SWIM_NAME_MAX ||
        !wire_read_addr(m, "Addr", "Port", &addr) ||
        (meta && meta->type == NM_STRING && meta->len > META_MAX))
        return;
    if (n == s->self) {
        bool same = meta && meta->type == NM_STRING && meta->len == n->meta.n &&
                    !memcmp(meta->s, n->meta.p, n->meta.n) &&
                    nm_addr_equal(&addr, &n->pub.addr);

        if (s->leaving == LEAVE_NONE && (inc > n->inc || (inc == n->inc && !same)))
            node_refute(s, inc);
        return;
    }
    if (!n && (s->nodes_n >= SWIM_MEMBERS_MAX || source_has_too_many_members(s)))
        return;
    n = n ? n : swim_node_new(s, name, now);
    if (!node_can_have_address(n, &addr))
        return;
    if (inc > n->inc || (n->pub.addr.n && !nm_addr_equal(&addr, &n->pub.addr)) ||
        !n->pub.addr.n)
        node_set_alive(s, now, n, &addr, inc, m);
}

static int64_t probe_ns(const struct swim *s)
{
    return s->o.probe_ns;
}

static bool node_add_accuser(struct node *n, const char *from)
{
    uint64_t who = nm_hash64(from, strlen(from), 0);

    for (int i = 0; i < n->accusers_n; i++)
        if (n->accusers[i] == who)
            return false;
    if (n->accusers_n > n->accusers_needed || n->accusers_n == ACCUSERS_MAX)
        return false;
    n->accusers[n->accusers_n++] = who;
    return true;
}

void node_on_suspect(struct swim *s, int64_t now, const char *name, uint32_t inc,
                     const char *from)
{
    struct node *n = node_find(s, name);
    size_t up = nodes_count_up(s);

    if (n == s->self && inc < n->inc && s->leaving == LEAVE_NONE)
        node_spread_alive(s, n); /* the sender has not received our refutation */
    if (!n || inc < n->inc)
        return;
    if (n->state == NODE_SUSPECT) {
        if (node_add_accuser(n, from))
            node_spread_state(s, WIRE_SUSPECT, n, from);
        return;
    }
    if (n->state != NODE_ALIVE)
        return;
    if (n == s->self) {
        node_refute(s, inc);
        return;
    }
    n->inc = inc;
    n->state = NODE_SUSPECT;
    n->changed = now;
    n->accusers_needed = up - 2 < SUSPICION_MULT - 2 ? 0 : SUSPICION_MULT - 2;
    n->least_ns =
        (int64_t)(SUSPICION_MULT * fmax(1, log10((double)up)) * (double)probe_ns(s));
    n->most_ns = n->accusers_needed ? SUSPICION_MAX_FACTOR * n->least_ns : n->least_ns;
    n->accusers_n = 0;
    node_add_accuser(n, from);
    node_spread_state(s, WIRE_SUSPECT, n, from);
}

void node_on_dead(struct swim *s, int64_t now, const char *name, uint32_t inc,
                  const char *from)
{
    struct node *n = node_find(s, name);
    bool left = !strcmp(name, from);

    if (!n || inc < n->inc || n->state == NODE_DEAD || n->state == NODE_LEFT)
        return;
    if (n == s->self && s->leaving == LEAVE_NONE) {
        node_refute(s, inc);
        return;
    }
    n->inc = inc;
    n->state = left ? NODE_LEFT : NODE_DEAD;
    n->changed = now;
    node_spread_state(s, WIRE_DEAD, n, from);
    if (left || n->pub.status == SWIM_LEAVING)
        member_set_status(s, n, SWIM_LEFT, SWIM_LEFT_US);
    else
        member_set_status(s, n, SWIM_FAILED, SWIM_HAS_FAILED);
}

/* ---- timers ------------------------------------------------------------------------ */
/* Returns when a suspected member counts as dead. Each other member that confirms the
 * suspicion makes this time earlier [N2]. */
static int64_t node_suspicion_end(const struct node *n)
{
    int others = n->accusers_n - 1;
    double part =
        n->accusers_needed ? log(others + 1.0) / log(n->accusers_needed + 1.0) : 1;
    double ns = (double)n->most_ns - part * (double)(n->most_ns - n->least_ns);

    return n->changed + NM_MAX((int64_t)ns, n->least_ns);
}

static int64_t node_removal_time(const struct swim *s, const struct node *n)
{
    if (n->pub.status == SWIM_LEFT)
        return n->changed + (s->o.forget_ns ? s->o.forget_ns : 24 * NM_HOUR);
    return n->changed + (s->o.forget_ns ? s->o.forget_ns : 72 * NM_HOUR);
}

static int64_t node_next_due(const struct swim *s, const struct node *n)
{
    if (n == s->self || n->state == NODE_ALIVE)
        return NEVER;
    return n->state == NODE_SUSPECT ? node_suspicion_end(n) : node_removal_time(s, n);
}

int64_t nodes_next_due(const struct swim *s)
{
    int64_t next = NEVER;

    NM_LIST_EACH(i, &s->nodes)
    next = NM_MIN(next, node_next_due(s, NM_CONTAINER(i, struct node, item)));
    return next;
}

void nodes_tick(struct swim *s, int64_t now)
{
    NM_LIST_EACH_SAFE(i, &s->nodes)
    {
        struct node *n = NM_CONTAINER(i, struct node, item);

        if (now < node_next_due(s, n))
            continue;
        if (n->state == NODE_SUSPECT)
            node_on_dead(s, now, n->pub.name, n->inc, s->self->pub.name);
        else
            node_remove(s, n);
    }
}

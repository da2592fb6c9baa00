/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the used ports of one node and assigns free ports to allocations
 * (docs/internals/scheduling.md, "Ports"; recorded cases in
 * tests/unit/sched/node/port_ranges.tsv and ports_assign.tsv).
 *
 * The addresses of a host network are tried one after another, so a static port that is
 * used on the first can still be free on the second. A dynamic port is chosen at random,
 * with 20 tries, then by a scan from a random start: the first way is fast, the second
 * always finds a free port. One request never gets the same dynamic port on two
 * addresses, so that a task can bind all addresses. */
#include "sched/node/ports.h"

#include <inttypes.h>

#include "sched/sched.h"

#define RANDOM_TRIES 20

/* ---- parsing ----------------------------------------------------------------------- */

/* Parses one number like Go's strconv.ParseUint(s, 10, 0). */
static int parse_port_number(const char *s, size_t n, uint64_t *ret,
                             struct nm_error *reterr)
{
    char buf[32];

    if (n < sizeof buf) {
        memcpy(buf, s, n);
        buf[n] = '\0';
        if (!nm_parse_u64(buf, ret) && strspn(buf, "0123456789") == n)
            return 0;
    }
    return nm_fail(reterr, -EINVAL, "strconv.ParseUint: parsing \"%.*s\": invalid syntax",
                   (int)n, s);
}

static void port_list_add(struct nm_arena *a, nm_ints *l, size_t *cap, int64_t v)
{
    if (l->n == *cap) {
        size_t more = *cap ? *cap * 2 : 16;
        int64_t *grown = NM_GET_N(a, more, int64_t);

        if (l->n)
            memcpy(grown, l->v, l->n * sizeof *grown);
        l->v = grown;
        *cap = more;
    }
    l->v[l->n++] = v;
}

/* Parses one part of a list of ports, "80" or "80-90", without white space around it. */
static int parse_port_range(const char *s, size_t n, uint64_t *lo, uint64_t *hi,
                            struct nm_error *reterr)
{
    const char *dash = memchr(s, '-', n);
    int r;

    if (!n)
        return nm_fail(reterr, -EINVAL, "can't specify empty port");
    if (dash && memchr(dash + 1, '-', n - (size_t)(dash + 1 - s)))
        return nm_fail(reterr, -EINVAL,
                       "can only parse single port numbers or port ranges "
                       "(ex. 80,100-120,150)");
    r = parse_port_number(s, dash ? (size_t)(dash - s) : n, lo, reterr);
    if (r < 0)
        return r;
    *hi = *lo;
    if (dash) {
        r = parse_port_number(dash + 1, n - (size_t)(dash + 1 - s), hi, reterr);
        if (r < 0)
            return r;
        if (*hi < *lo)
            return nm_fail(reterr, -EINVAL,
                           "invalid range: ending value (%" PRIu64
                           ") less than starting (%" PRIu64 ") value",
                           *hi, *lo);
    }
    if (!*lo)
        return nm_fail(reterr, -EINVAL, "port must be > 0");
    if (*hi > PORT_END)
        return nm_fail(reterr, -EINVAL, "port must be < %d but found %" PRIu64, PORT_END,
                       *hi);
    return 0;
}

/* Calls fn for every part of a comma-separated list of ports. */
static int ports_for_each_range(const char *text, struct nm_error *reterr,
                                void (*fn)(void *arg, uint64_t lo, uint64_t hi),
                                void *arg)
{
    const char *s = nm_s(text);

    if (!*s)
        return 0;
    for (;;) {
        size_t n = strcspn(s, ","), from = 0, to = n;
        uint64_t lo, hi;
        int r;

        while (from < to && strchr(" \t\n", s[from]))
            from++;
        while (to > from && strchr(" \t\n", s[to - 1]))
            to--;
        r = parse_port_range(s + from, to - from, &lo, &hi, reterr);
        if (r < 0)
            return r;
        fn(arg, lo, hi);
        if (!s[n])
            return 0;
        s += n + 1;
    }
}

struct collect {
    struct nm_arena *a;
    nm_ints out;
    size_t cap;
};

static void port_list_add_range(void *arg, uint64_t lo, uint64_t hi)
{
    struct collect *c = arg;

    for (uint64_t p = lo; p <= hi; p++)
        port_list_add(c->a, &c->out, &c->cap, (int64_t)p);
}

int sched_parse_port_ranges(const char *text, struct nm_arena *a, nm_ints *ret,
                            struct nm_error *reterr)
{
    struct collect c = { .a = a };
    int r = ports_for_each_range(text, reterr, port_list_add_range, &c);

    if (r < 0)
        return r;
    *ret = c.out;
    return 0;
}

/* ---- used ports -------------------------------------------------------------------- */

static void ports_add_range(struct ports *p, const char *ip, int64_t lo, int64_t hi)
{
    if (p->n == p->cap) {
        size_t cap = p->cap ? p->cap * 2 : 16;
        struct port_range *v = NM_GET_N(p->a, cap, struct port_range);

        if (p->n)
            memcpy(v, p->v, p->n * sizeof *v);
        p->v = v;
        p->cap = cap;
    }
    assert(lo >= 0 && lo <= hi && hi <= PORT_END);
    p->v[p->n++] = (struct port_range){ nm_s(ip), (int32_t)lo, (int32_t)hi };
}

bool ports_is_used(const struct ports *p, const char *ip, int64_t port)
{
    for (size_t i = 0; i < p->n; i++) {
        if (port >= p->v[i].lo && port <= p->v[i].hi && nm_streq(p->v[i].ip, ip))
            return true;
    }
    return false;
}

void ports_add_port(struct ports *p, const char *ip, int64_t port)
{
    if (port >= 0 && port < PORT_END)
        ports_add_range(p, ip, port, port);
}

struct reserve {
    struct ports *p;
    const char *ip;
};

static void ports_reserve_range(void *arg, uint64_t lo, uint64_t hi)
{
    struct reserve *r = arg;

    ports_add_range(r->p, r->ip, (int64_t)lo, (int64_t)hi);
}

static int ports_reserve_on_address(struct ports *p, const char *ip, const char *alias,
                                    const char *own, const char *global,
                                    struct nm_error *reterr)
{
    struct reserve rs = { p, ip };
    struct nm_error e = { 0 };

    if (ports_for_each_range(global, &e, ports_reserve_range, &rs) < 0)
        return nm_fail(reterr, -EINVAL, "error parsing reserved_ports: %s", e.what);
    if (ports_for_each_range(own, &e, ports_reserve_range, &rs) < 0)
        return nm_fail(reterr, -EINVAL,
                       "error parsing reserved_ports for network \"%s\": %s", alias,
                       e.what);
    return 0;
}

int ports_init(struct ports *p, const struct nm_node *node, struct nm_arena *a,
               struct nm_error *reterr)
{
    const struct nm_node_resources *res = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;
    const char *global = rr && rr->networks ? rr->networks->reserved_host_ports : "";
    int r = 0;

    *p = (struct ports){
        .a = a, .node = node, .min = PORT_DYNAMIC_MIN, .max = PORT_DYNAMIC_MAX
    };
    if (!res)
        return 0;
    if (res->min_dynamic_port > 0)
        p->min = res->min_dynamic_port;
    if (res->max_dynamic_port > 0)
        p->max = res->max_dynamic_port;
    for (uint32_t i = 0; i < res->node_networks.n && !r; i++) {
        const struct nm_node_network_resource *net =
            NM_AT(nm_node_network_resource, res->node_networks, i);

        for (uint32_t j = 0; j < net->addresses.n && !r; j++) {
            const struct nm_node_network_address *ad =
                NM_AT(nm_node_network_address, net->addresses, j);

            r = ports_reserve_on_address(p, ad->address, ad->alias, ad->reserved_ports,
                                         global, reterr);
        }
    }
    for (uint32_t i = 0; i < res->networks.n && !r; i++) {
        const struct nm_network_resource *n =
            NM_AT(nm_network_resource, res->networks, i);

        if (!nm_empty(n->device))
            r = ports_reserve_on_address(p, n->ip, "", "", global, reterr);
    }
    return r;
}

void ports_init_from(struct ports *p, const struct ports *base, struct nm_arena *a)
{
    *p = *base;
    p->a = a;
    p->cap = p->n; /* adding the first range then copies the shared list */
}

/* Marks a port as used. Returns false on a collision; the reasons are appended to
 * `reason`, separated by a space. */
static bool ports_add_checked(struct ports *p, const char *ip, int64_t port, bool ignore,
                              struct nm_buf *reason)
{
    bool taken;

    if (port < 0 || port >= PORT_END) {
        nm_buf_printf(reason, "%sinvalid port %" PRId64, reason->n ? " " : "", port);
        return false;
    }
    taken = ports_is_used(p, ip, port);
    if (!taken)
        ports_add_range(p, ip, port, port);
    if (!taken || ignore)
        return true;
    nm_buf_printf(reason, "%sport %" PRId64 " already in use", reason->n ? " " : "",
                  port);
    return false;
}

static bool ports_add_list(struct ports *p, const char *ip, const nm_list *l,
                           struct nm_buf *reason)
{
    bool ok = true;

    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_port *port = NM_AT(nm_port, *l, i);

        ok = ports_add_checked(p, ip, port->value, port->ignore_collision, reason) && ok;
    }
    return ok;
}

static bool ports_add_network(struct ports *p, const struct nm_network_resource *n,
                              struct nm_buf *reason)
{
    bool ok = ports_add_list(p, n->ip, &n->reserved_ports, reason);

    return ports_add_list(p, n->ip, &n->dynamic_ports, reason) && ok;
}

static bool ports_add_allocated(struct ports *p, const struct nm_allocated_resources *r,
                                struct nm_buf *reason)
{
    const struct nm_allocated_shared_resources *sh = r->shared;
    bool ok = true;

    if (sh && sh->ports.n) {
        for (uint32_t i = 0; i < sh->ports.n; i++) {
            const struct nm_allocated_port_mapping *m =
                NM_AT(nm_allocated_port_mapping, sh->ports, i);

            ok =
                ports_add_checked(p, m->host_ip, m->value, m->ignore_collision, reason) &&
                ok;
        }
    } else if (sh) {
        for (uint32_t i = 0; i < sh->networks.n; i++)
            ok = ports_add_network(p, NM_AT(nm_network_resource, sh->networks, i),
                                   reason) &&
                 ok;
    }
    for (uint32_t i = 0; i < r->tasks.n; i++) {
        const struct nm_allocated_task_resources *t = r->tasks.v[i];

        if (t->networks.n)
            ok = ports_add_network(p, NM_AT(nm_network_resource, t->networks, 0),
                                   reason) &&
                 ok;
    }
    return ok;
}

bool ports_add_resources(struct ports *p, const struct nm_allocated_resources *r)
{
    struct nm_buf reason = { 0 };
    bool ok = ports_add_allocated(p, r, &reason);

    nm_buf_done(&reason);
    return ok;
}

bool ports_add_alloc(struct ports *p, const struct nm_alloc *alloc, const char **ret_why)
{
    struct nm_buf reason = { 0 };
    bool ok = true;

    if (alloc->allocated_resources)
        ok = ports_add_allocated(p, alloc->allocated_resources, &reason);
    if (!ok && ret_why)
        *ret_why =
            nm_arena_printf(p->a, "collision when reserving port for alloc %s: [%s]",
                            alloc->id, nm_buf_cstr(&reason));
    nm_buf_done(&reason);
    return ok;
}

/* ---- choosing ports ---------------------------------------------------------------- */

struct offer {
    struct ports *p;
    nm_list ports; /* nm_allocated_port_mapping */
    const struct nm_network_resource *ask;
    struct nm_rng *rng;
};

static bool offer_has_port(const struct offer *o, int64_t port)
{
    for (uint32_t i = 0; i < o->ports.n; i++) {
        if (NM_AT(nm_allocated_port_mapping, o->ports, i)->value == port)
            return true;
    }
    return false;
}

static bool offer_can_use_port(const struct offer *o, const char *ip, int64_t port)
{
    if (ports_is_used(o->p, ip, port) || offer_has_port(o, port))
        return false;
    for (uint32_t i = 0; o->ask && i < o->ask->reserved_ports.n; i++) {
        if (NM_AT(nm_port, o->ask->reserved_ports, i)->value == port)
            return false;
    }
    return true;
}

/* Returns how many ranges of the address contain each dynamic port, from the lowest one
 * to `last`. The caller frees the array. */
static int32_t *ports_count_uses(const struct ports *ports, const char *ip, int64_t last)
{
    int64_t count = NM_MAX(last - ports->min + 1, 0);
    int32_t *uses = nm_alloc((size_t)(count + 1) * sizeof *uses);

    for (size_t i = 0; i < ports->n; i++) {
        int64_t from = NM_MAX((int64_t)ports->v[i].lo, ports->min);
        int64_t to = NM_MIN((int64_t)ports->v[i].hi, last);

        if (from <= to && nm_streq(ports->v[i].ip, ip)) {
            uses[from - ports->min]++;
            uses[to - ports->min + 1]--;
        }
    }
    for (int64_t i = 1; i < count; i++)
        uses[i] += uses[i - 1];
    return uses;
}

/* Returns a free dynamic port on the address, or -1. */
static int64_t offer_choose_dynamic_port(const struct offer *o, const char *ip)
{
    int64_t min = o->p->min, span = o->p->max - min + 1, from;
    int64_t last = NM_MIN(o->p->max, (int64_t)PORT_END);
    _cleanup_free_ int32_t *uses = NULL;

    if (span <= 0)
        return -1;
    for (int i = 0; i < RANDOM_TRIES; i++) {
        int64_t port = min + (int64_t)nm_rng_below(o->rng, (uint64_t)span);

        if (offer_can_use_port(o, ip, port))
            return port;
    }
    from = (int64_t)nm_rng_below(o->rng, (uint64_t)span);
    uses = ports_count_uses(o->p, ip, last); /* avoids a search for each used port */
    for (int64_t i = 0; i < span; i++) {
        int64_t port = min + (from + i) % span;

        if (port <= last && uses[port - min])
            continue;
        if (offer_can_use_port(o, ip, port))
            return port;
    }
    return -1;
}

static void offer_add_port(struct offer *o, const struct nm_port *want, const char *ip,
                           int64_t value, int64_t to)
{
    struct nm_allocated_port_mapping *m = NM_NEW(o->p->a, nm_allocated_port_mapping);

    m->label = nm_arena_str(o->p->a, nm_s(want->label));
    m->value = value;
    m->to = to;
    m->host_ip = nm_arena_str(o->p->a, nm_s(ip));
    m->ignore_collision = want->ignore_collision;
    nm_list_push(o->p->a, &o->ports, m);
}

/* Returns 1 if the port was assigned on this address, 0 if it is not free there (reason
 * in `e`), or a negative number if the port cannot be assigned on any address. */
static int offer_try_address(struct offer *o, const struct nm_port *want, const char *ip,
                             bool dynamic, struct nm_error *e)
{
    int64_t port = want->value, to = want->to;

    if (!dynamic) {
        if (port < 0 || port >= PORT_END)
            return nm_fail(e, -EINVAL, "invalid port %" PRId64 " (out of range)", port);
        if (ports_is_used(o->p, ip, port) && !want->ignore_collision) {
            nm_fail(e, -ENOSPC, "reserved port collision %s=%" PRId64, want->label, port);
            return 0;
        }
    } else {
        port = offer_choose_dynamic_port(o, ip);
        if (port < 0) {
            nm_fail(e, -ENOSPC, "dynamic port selection failed");
            return 0;
        }
        if (to == -1)
            to = port;
    }
    offer_add_port(o, want, ip, port, to);
    return 1;
}

/* Returns true if ports of this address can be forwarded into the network of the group.
 * Forwarding keeps the address family, so an IPv6 address needs a bridge with IPv6.
 * Nomad's own clients do not report the attribute "nomad.bridge.ipv6". */
static bool address_reaches_bridge(const struct offer *o, const char *ip)
{
    const char *six = nm_map_value(&o->p->node->attributes, "nomad.bridge.ipv6");

    return !strchr(ip, ':') || !nm_streq(o->ask->mode, "bridge") ||
           !nm_streq(six, "false");
}

static int offer_assign_port(struct offer *o, const struct nm_port *want, bool dynamic,
                             struct nm_error *reterr)
{
    const struct nm_node_resources *res = o->p->node->node_resources;
    const char *alias = nm_empty(want->host_network) ? "default" : want->host_network;
    struct nm_error e = { 0 };
    bool cut = false;

    for (uint32_t i = 0; res && i < res->node_networks.n; i++) {
        const struct nm_node_network_resource *net =
            NM_AT(nm_node_network_resource, res->node_networks, i);

        for (uint32_t j = 0; j < net->addresses.n; j++) {
            const struct nm_node_network_address *ad =
                NM_AT(nm_node_network_address, net->addresses, j);
            int r;

            if (!nm_streq(ad->alias, alias))
                continue;
            if (!address_reaches_bridge(o, ad->address)) {
                cut = true;
                continue;
            }
            r = offer_try_address(o, want, ad->address, dynamic, &e);
            if (r < 0)
                return nm_fail(reterr, r, "%s", e.what);
            if (r)
                return 0;
        }
    }
    if (e.code)
        return nm_fail(reterr, -ENOSPC, "%s", e.what);
    if (cut)
        return nm_fail(reterr, -ENOSPC,
                       "the addresses of %s network are IPv6 and the bridge has none "
                       "(client.bridge_network_subnet_ipv6)",
                       alias);
    return nm_fail(reterr, -ENOSPC, "no addresses available for %s network", alias);
}

int ports_assign(struct ports *p, const struct nm_network_resource *ask,
                 struct nm_rng *rng, nm_list *ret, struct nm_error *reterr)
{
    struct offer o = { .p = p, .ask = ask, .rng = rng };
    int r;

    for (uint32_t i = 0; i < ask->reserved_ports.n; i++) {
        r = offer_assign_port(&o, NM_AT(nm_port, ask->reserved_ports, i), false, reterr);
        if (r < 0)
            return r;
    }
    for (uint32_t i = 0; i < ask->dynamic_ports.n; i++) {
        r = offer_assign_port(&o, NM_AT(nm_port, ask->dynamic_ports, i), true, reterr);
        if (r < 0)
            return r;
    }
    assert(o.ports.n == ask->reserved_ports.n + ask->dynamic_ports.n);
    for (uint32_t i = 0; i < o.ports.n; i++) {
        const struct nm_allocated_port_mapping *m =
            NM_AT(nm_allocated_port_mapping, o.ports, i);

        ports_add_port(p, m->host_ip, m->value);
    }
    *ret = o.ports;
    return 0;
}

static void ports_copy_numbers(nm_list *out, const nm_list *offer)
{
    for (uint32_t i = 0; i < out->n; i++) {
        struct nm_port *port = NM_AT(nm_port, *out, i);

        for (uint32_t j = 0; j < offer->n; j++) {
            const struct nm_allocated_port_mapping *m =
                NM_AT(nm_allocated_port_mapping, *offer, j);

            if (!nm_streq(m->label, port->label))
                continue;
            port->value = m->value;
            port->to = m->to;
            break;
        }
    }
}

static const char *node_host_address(const struct nm_node *node)
{
    const struct nm_node_resources *res = node->node_resources;

    for (uint32_t i = 0; res && i < res->node_networks.n; i++) {
        const struct nm_node_network_resource *net =
            NM_AT(nm_node_network_resource, res->node_networks, i);

        if (nm_streq(net->mode, "host") && net->addresses.n)
            return NM_AT(nm_node_network_address, net->addresses, 0)->address;
    }
    for (uint32_t i = 0; res && !res->node_networks.n && i < res->networks.n; i++) {
        const struct nm_network_resource *n =
            NM_AT(nm_network_resource, res->networks, i);

        if (nm_streq(n->mode, "host"))
            return n->ip;
    }
    return NULL;
}

struct nm_network_resource *ports_offer_network(struct ports *p,
                                                const struct nm_network_resource *ask,
                                                const nm_list *offer)
{
    struct nm_network_resource *out = NM_COPY(p->a, nm_network_resource, ask);
    const char *ip = node_host_address(p->node);

    ports_copy_numbers(&out->dynamic_ports, offer);
    if (ip)
        out->ip = nm_arena_str(p->a, ip);
    return out;
}

/* Assigns the ports of a task-level network block (the legacy form) on one network of the
 * node. */
static struct nm_network_resource *
ports_assign_task_on_network(struct ports *p, const struct nm_network_resource *ask,
                             const struct nm_network_resource *have, struct nm_rng *rng,
                             struct nm_error *e)
{
    struct offer o = { .p = p, .ask = ask, .rng = rng };
    struct nm_network_resource *out;

    for (uint32_t i = 0; i < ask->reserved_ports.n; i++) {
        if (offer_try_address(&o, NM_AT(nm_port, ask->reserved_ports, i), have->ip, false,
                              e) <= 0)
            return NULL;
    }
    for (uint32_t i = 0; i < ask->dynamic_ports.n; i++) {
        if (offer_try_address(&o, NM_AT(nm_port, ask->dynamic_ports, i), have->ip, true,
                              e) <= 0)
            return NULL;
    }
    assert(o.ports.n == ask->reserved_ports.n + ask->dynamic_ports.n);
    out = NM_COPY(p->a, nm_network_resource, ask);
    out->device = nm_arena_str(p->a, nm_s(have->device));
    out->ip = nm_arena_str(p->a, nm_s(have->ip));
    ports_copy_numbers(&out->dynamic_ports, &o.ports);
    for (uint32_t i = 0; i < o.ports.n; i++)
        ports_add_port(p, have->ip, NM_AT(nm_allocated_port_mapping, o.ports, i)->value);
    return out;
}

struct nm_network_resource *ports_assign_task(struct ports *p,
                                              const struct nm_network_resource *ask,
                                              struct nm_rng *rng, const char **ret_why)
{
    const struct nm_node_resources *res = p->node->node_resources;
    struct nm_error e = { 0 };

    nm_fail(&e, -ENOSPC, "no networks available");
    for (uint32_t i = 0; res && i < res->networks.n; i++) {
        const struct nm_network_resource *have =
            NM_AT(nm_network_resource, res->networks, i);
        struct nm_network_resource *out;

        if (nm_empty(have->device))
            continue;
        out = ports_assign_task_on_network(p, ask, have, rng, &e);
        if (out)
            return out;
    }
    *ret_why = nm_arena_str(p->a, e.what);
    return NULL;
}

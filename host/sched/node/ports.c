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

#include "base/node_attributes.h"
#include "sched/sched.h"

#define RANDOM_TRIES 20
#define HASHED_RANGES_MIN 128

/* ---- parsing ----------------------------------------------------------------------- */

/* Parses one number like Go's strconv.ParseUint(s, 10, 0). */
static int parse_port_number(const char *text, size_t length, uint64_t *ret,
                             struct nm_error *reterr)
{
    char buf[32];

    if (length < sizeof buf) {
        memcpy(buf, text, length);
        buf[length] = '\0';
        if (!nm_parse_u64(buf, ret) && strspn(buf, "0123456789") == length)
            return 0;
    }
    return nm_fail(reterr, -EINVAL, "strconv.ParseUint: parsing \"%.*s\": invalid syntax",
                   (int)length, text);
}

static void port_list_add(struct nm_arena *arena, nm_ints *numbers, size_t *cap,
                          int64_t value)
{
    if (numbers->n == *cap) {
        size_t more = *cap ? *cap * 2 : 16;
        int64_t *grown = NM_GET_N(arena, more, int64_t);

        if (numbers->n)
            memcpy(grown, numbers->v, numbers->n * sizeof *grown);
        numbers->v = grown;
        *cap = more;
    }
    numbers->v[numbers->n++] = value;
}

/* Parses one part of a list of ports, "80" or "80-90", without white space around it. */
static int parse_port_range(const char *text, size_t length, uint64_t *lo, uint64_t *hi,
                            struct nm_error *reterr)
{
    const char *dash = memchr(text, '-', length);
    int r;

    if (!length)
        return nm_fail(reterr, -EINVAL, "can't specify empty port");
    if (dash && memchr(dash + 1, '-', length - (size_t)(dash + 1 - text)))
        return nm_fail(reterr, -EINVAL,
                       "can only parse single port numbers or port ranges "
                       "(ex. 80,100-120,150)");
    r = parse_port_number(text, dash ? (size_t)(dash - text) : length, lo, reterr);
    if (r < 0)
        return r;
    *hi = *lo;
    if (dash) {
        r = parse_port_number(dash + 1, length - (size_t)(dash + 1 - text), hi, reterr);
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

struct ports_collect {
    struct nm_arena *arena;
    nm_ints out;
    size_t cap;
};

static void port_list_add_range(void *arg, uint64_t lo, uint64_t hi)
{
    struct ports_collect *collect = arg;

    for (uint64_t p = lo; p <= hi; p++)
        port_list_add(collect->arena, &collect->out, &collect->cap, (int64_t)p);
}

int sched_parse_port_ranges(const char *text, struct nm_arena *arena, nm_ints *ret,
                            struct nm_error *reterr)
{
    struct ports_collect collect = { .arena = arena };
    int r = ports_for_each_range(text, reterr, port_list_add_range, &collect);

    if (r < 0)
        return r;
    *ret = collect.out;
    return 0;
}

/* ---- used ports -------------------------------------------------------------------- */

static void ports_hash_range(struct node_ports *ports, struct port_range *range)
{
    size_t bucket = range->lo == range->hi ? (size_t)range->lo % ports->bucket_count
                                           : ports->bucket_count;

    range->next = ports->buckets[bucket];
    ports->buckets[bucket] = range;
}

/* Leaves the old list and its buckets unchanged, because they can be shared. */
static void ports_grow(struct node_ports *ports)
{
    struct nm_arena *arena = ports->list_arena ? ports->list_arena : ports->arena;
    const struct port_range *old = ports->v;

    ports->cap = ports->cap ? ports->cap * 2 : 16;
    ports->v = NM_GET_N(arena, ports->cap, struct port_range);
    if (ports->n)
        memcpy(ports->v, old, ports->n * sizeof *old);
    if (ports->n < HASHED_RANGES_MIN)
        return;
    ports->bucket_count = NM_MIN(ports->cap, (size_t)PORT_END);
    ports->buckets = NM_GET_N(arena, ports->bucket_count + 1, const struct port_range *);
    for (size_t i = 0; i < ports->n; i++)
        ports_hash_range(ports, &ports->v[i]);
}

static void ports_add_range(struct node_ports *ports, const char *ip, int64_t lo,
                            int64_t hi)
{
    assert(lo >= 0 && lo <= hi && hi <= PORT_END);
    if (ports->n == ports->cap)
        ports_grow(ports);
    ports->v[ports->n] = (struct port_range){ nm_s(ip), (int32_t)lo, (int32_t)hi, NULL };
    if (ports->buckets)
        ports_hash_range(ports, &ports->v[ports->n]);
    ports->n++;
}

static bool range_has_port(const struct port_range *range, const char *ip, int64_t port)
{
    return port >= range->lo && port <= range->hi &&
           (nm_streq(range->ip, ip) || nm_streq(ip, PORT_ANY_ADDRESS));
}

static bool bucket_has_port(const struct port_range *range, const char *ip, int64_t port)
{
    while (range && !range_has_port(range, ip, port))
        range = range->next;
    return range != NULL;
}

bool ports_is_used(const struct node_ports *ports, const char *ip, int64_t port)
{
    size_t count = ports->bucket_count;

    if (ports->buckets)
        return bucket_has_port(ports->buckets[(size_t)port % count], ip, port) ||
               bucket_has_port(ports->buckets[count], ip, port);
    for (size_t i = 0; i < ports->n; i++)
        if (range_has_port(&ports->v[i], ip, port))
            return true;
    return false;
}

void ports_add_port(struct node_ports *ports, const char *ip, int64_t port)
{
    if (port >= 0 && port < PORT_END)
        ports_add_range(ports, ip, port, port);
}

struct ports_reserve {
    struct node_ports *ports;
    const char *ip;
};

static void ports_reserve_range(void *arg, uint64_t lo, uint64_t hi)
{
    struct ports_reserve *reserve = arg;

    ports_add_range(reserve->ports, reserve->ip, (int64_t)lo, (int64_t)hi);
}

static int ports_reserve_on_address(struct node_ports *ports, const char *ip,
                                    const char *alias, const char *own,
                                    const char *global, struct nm_error *reterr)
{
    struct ports_reserve rs = { ports, ip };
    struct nm_error error = { 0 };

    if (ports_for_each_range(global, &error, ports_reserve_range, &rs) < 0)
        return nm_fail(reterr, -EINVAL, "error parsing reserved_ports: %s", error.what);
    if (ports_for_each_range(own, &error, ports_reserve_range, &rs) < 0)
        return nm_fail(reterr, -EINVAL,
                       "error parsing reserved_ports for network \"%s\": %s", alias,
                       error.what);
    return 0;
}

int ports_init(struct node_ports *ports, const struct nm_node *node,
               struct nm_arena *arena, struct nm_error *reterr)
{
    const struct nm_node_resources *res = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;
    const char *global = rr && rr->networks ? rr->networks->reserved_host_ports : "";
    int r = 0;

    *ports = (struct node_ports){
        .arena = arena, .node = node, .min = PORT_DYNAMIC_MIN, .max = PORT_DYNAMIC_MAX
    };
    if (!res)
        return 0;
    if (res->min_dynamic_port > 0)
        ports->min = res->min_dynamic_port;
    if (res->max_dynamic_port > 0)
        ports->max = res->max_dynamic_port;
    for (uint32_t i = 0; i < res->node_networks.n && !r; i++) {
        const struct nm_node_network_resource *net =
            NM_AT(nm_node_network_resource, res->node_networks, i);

        for (uint32_t j = 0; j < net->addresses.n && !r; j++) {
            const struct nm_node_network_address *ad =
                NM_AT(nm_node_network_address, net->addresses, j);

            r = ports_reserve_on_address(ports, ad->address, ad->alias,
                                         ad->reserved_ports, global, reterr);
        }
    }
    for (uint32_t i = 0; i < res->networks.n && !r; i++) {
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, res->networks, i);

        if (!nm_empty(network->device))
            r = ports_reserve_on_address(ports, network->ip, "", "", global, reterr);
    }
    return r;
}

void ports_add_retained(struct node_ports *ports, const struct nm_node *node,
                        const char *ns)
{
    struct ports_reserve reserve = { ports, "" };

    for (uint32_t i = 0; i < node->attributes.n; i++) {
        char own_key[sizeof NM_RETAINED_PORTS_PREFIX + 8];

        if (!nm_has_prefix(node->attributes.k[i], NM_RETAINED_PORTS_PREFIX))
            continue;
        snprintf(own_key, sizeof own_key, NM_RETAINED_PORTS_FORMAT,
                 nm_crc32c(0, ns, strlen(ns)));
        if (!nm_streq(node->attributes.k[i], own_key))
            (void)ports_for_each_range(node->attributes.v[i], NM_UNREAD,
                                       ports_reserve_range, &reserve);
    }
}

void ports_init_from(struct node_ports *ports, const struct node_ports *base,
                     struct nm_arena *arena)
{
    *ports = *base;
    ports->arena = arena;
    ports->cap = ports->n; /* adding the first range then copies the shared list */
}

/* Marks a port as used. Returns false on a collision; the reasons are appended to
 * `reason`, separated by a space. If `reason` is NULL, collisions are not searched. */
static bool ports_add_checked(struct node_ports *ports, const char *ip, int64_t port,
                              bool ignore, struct nm_buf *reason)
{
    bool taken;

    if (!reason) {
        ports_add_port(ports, ip, port);
        return true;
    }
    if (port < 0 || port >= PORT_END) {
        nm_buf_printf(reason, "%sinvalid port %" PRId64, reason->n ? " " : "", port);
        return false;
    }
    taken = ports_is_used(ports, ip, port);
    if (!taken)
        ports_add_range(ports, ip, port, port);
    if (!taken || ignore)
        return true;
    nm_buf_printf(reason, "%sport %" PRId64 " already in use", reason->n ? " " : "",
                  port);
    return false;
}

static bool ports_add_list(struct node_ports *ports, const char *ip, const nm_list *l,
                           struct nm_buf *reason)
{
    bool ok = true;

    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_port *port = NM_AT(nm_port, *l, i);

        ok = ports_add_checked(ports, ip, port->value, port->ignore_collision, reason) &&
             ok;
    }
    return ok;
}

static bool ports_add_network(struct node_ports *ports,
                              const struct nm_network_resource *network,
                              struct nm_buf *reason)
{
    bool ok = ports_add_list(ports, network->ip, &network->reserved_ports, reason);

    return ports_add_list(ports, network->ip, &network->dynamic_ports, reason) && ok;
}

static bool ports_add_allocated(struct node_ports *ports,
                                const struct nm_allocated_resources *resources,
                                struct nm_buf *reason)
{
    const struct nm_allocated_shared_resources *sh = resources->shared;
    bool ok = true;

    if (sh && sh->ports.n) {
        for (uint32_t i = 0; i < sh->ports.n; i++) {
            const struct nm_allocated_port_mapping *mapping =
                NM_AT(nm_allocated_port_mapping, sh->ports, i);

            ok = ports_add_checked(ports, mapping->host_ip, mapping->value,
                                   mapping->ignore_collision, reason) &&
                 ok;
        }
    } else if (sh) {
        for (uint32_t i = 0; i < sh->networks.n; i++)
            ok = ports_add_network(ports, NM_AT(nm_network_resource, sh->networks, i),
                                   reason) &&
                 ok;
    }
    for (uint32_t i = 0; i < resources->tasks.n; i++) {
        const struct nm_allocated_task_resources *task_resources = resources->tasks.v[i];

        if (task_resources->networks.n)
            ok = ports_add_network(
                     ports, NM_AT(nm_network_resource, task_resources->networks, 0),
                     reason) &&
                 ok;
    }
    return ok;
}

static size_t networks_count_ports(const nm_list *networks)
{
    size_t count = 0;

    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *network = networks->v[i];

        count += network->reserved_ports.n + network->dynamic_ports.n;
    }
    return count;
}

size_t ports_count_allocated(const struct nm_allocated_resources *resources)
{
    const struct nm_allocated_shared_resources *sh = resources->shared;
    size_t count = sh ? NM_MAX(sh->ports.n, networks_count_ports(&sh->networks)) : 0;

    for (uint32_t i = 0; i < resources->tasks.n; i++)
        count += networks_count_ports(
            &NM_AT(nm_allocated_task_resources, resources->tasks, i)->networks);
    return count;
}

void ports_mark_used(struct node_ports *ports,
                     const struct nm_allocated_resources *resources)
{
    (void)ports_add_allocated(ports, resources, NULL);
}

bool ports_add_resources(struct node_ports *ports,
                         const struct nm_allocated_resources *resources)
{
    struct nm_buf reason = { 0 };
    bool ok = ports_add_allocated(ports, resources, &reason);

    nm_buf_done(&reason);
    return ok;
}

bool ports_add_alloc(struct node_ports *ports, const struct nm_alloc *alloc,
                     const char **ret_why)
{
    struct nm_buf reason = { 0 };
    bool ok = true;

    if (alloc->allocated_resources)
        ok = ports_add_allocated(ports, alloc->allocated_resources, &reason);
    if (!ok && ret_why)
        *ret_why = nm_arena_printf(ports->arena,
                                   "collision when reserving port for alloc %s: [%s]",
                                   alloc->id, nm_buf_cstr(&reason));
    nm_buf_done(&reason);
    return ok;
}

/* ---- choosing ports ---------------------------------------------------------------- */

struct ports_offer {
    struct node_ports *node_ports;
    nm_list ports; /* nm_allocated_port_mapping */
    const struct nm_network_resource *ask;
    struct nm_rng *rng;
};

static bool offer_has_port(const struct ports_offer *offer, int64_t port)
{
    for (uint32_t i = 0; i < offer->ports.n; i++) {
        if (NM_AT(nm_allocated_port_mapping, offer->ports, i)->value == port)
            return true;
    }
    return false;
}

static bool offer_can_use_port(const struct ports_offer *offer, const char *ip,
                               int64_t port)
{
    const struct node_ports *avoided = offer->node_ports->avoided;

    if (avoided && ports_is_used(avoided, PORT_ANY_ADDRESS, port))
        return false;
    if (ports_is_used(offer->node_ports, ip, port) || offer_has_port(offer, port))
        return false;
    for (uint32_t i = 0; offer->ask && i < offer->ask->reserved_ports.n; i++) {
        if (NM_AT(nm_port, offer->ask->reserved_ports, i)->value == port)
            return false;
    }
    return true;
}

/* Returns how many ranges of the address contain each dynamic port, from the lowest one
 * to `last`. The caller frees the array. */
static int32_t *ports_count_uses(const struct node_ports *ports, const char *ip,
                                 int64_t last)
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
static int64_t offer_choose_dynamic_port(const struct ports_offer *offer, const char *ip)
{
    int64_t min = offer->node_ports->min, span = offer->node_ports->max - min + 1, from;
    int64_t last = NM_MIN(offer->node_ports->max, (int64_t)PORT_END);
    _cleanup_free_ int32_t *uses = NULL;

    if (span <= 0)
        return -1;
    for (int i = 0; i < RANDOM_TRIES; i++) {
        int64_t port = min + (int64_t)nm_rng_below(offer->rng, (uint64_t)span);

        if (offer_can_use_port(offer, ip, port))
            return port;
    }
    from = (int64_t)nm_rng_below(offer->rng, (uint64_t)span);
    uses = ports_count_uses(offer->node_ports, ip,
                            last); /* avoids a search for each used port */
    for (int64_t i = 0; i < span; i++) {
        int64_t port = min + (from + i) % span;

        if (port <= last && uses[port - min])
            continue;
        if (offer_can_use_port(offer, ip, port))
            return port;
    }
    return -1;
}

static void offer_add_port(struct ports_offer *offer, const struct nm_port *want,
                           const char *ip, int64_t value, int64_t to)
{
    struct nm_allocated_port_mapping *mapping =
        NM_NEW(offer->node_ports->arena, nm_allocated_port_mapping);

    mapping->label = nm_arena_str(offer->node_ports->arena, nm_s(want->label));
    mapping->value = value;
    mapping->to = to;
    mapping->host_ip = nm_arena_str(offer->node_ports->arena, nm_s(ip));
    mapping->ignore_collision = want->ignore_collision;
    nm_list_push(offer->node_ports->arena, &offer->ports, mapping);
}

/* Returns 1 if the port was assigned on this address, 0 if it is not free there (reason
 * in `error`), or a negative number if no further address must be tried. */
static int offer_try_address(struct ports_offer *offer, const struct nm_port *want,
                             const char *ip, bool dynamic, struct nm_error *error)
{
    const struct node_ports *lasting = offer->node_ports->lasting;
    int64_t port = want->value, to = want->to;

    if (!dynamic) {
        if (port < 0 || port >= PORT_END)
            return nm_fail(error, -EINVAL, "invalid port %" PRId64 " (out of range)",
                           port);
        if (ports_is_used(offer->node_ports, ip, port) && !want->ignore_collision) {
            nm_fail(error, -ENOSPC, "reserved port collision %s=%" PRId64, want->label,
                    port);
            /* Callers know this address. A short overlap must not change it for good. */
            return lasting && !ports_is_used(lasting, ip, port) ? -ENOSPC : 0;
        }
    } else {
        port = offer_choose_dynamic_port(offer, ip);
        if (port < 0) {
            nm_fail(error, -ENOSPC, "dynamic port selection failed");
            return 0;
        }
        if (to == -1)
            to = port;
    }
    offer_add_port(offer, want, ip, port, to);
    return 1;
}

/* Returns true if ports of this address can be forwarded into the network of the group.
 * Forwarding keeps the address family, so an IPv6 address needs a bridge with IPv6.
 * Nomad's own clients do not report the attribute "nomad.bridge.ipv6". */
static bool address_reaches_bridge(const struct ports_offer *offer, const char *ip)
{
    const char *six =
        nm_map_value(&offer->node_ports->node->attributes, "nomad.bridge.ipv6");

    return !strchr(ip, ':') || !nm_streq(offer->ask->mode, "bridge") ||
           !nm_streq(six, "false");
}

static int offer_assign_port(struct ports_offer *offer, const struct nm_port *want,
                             bool dynamic, struct nm_error *reterr)
{
    const struct nm_node_resources *res = offer->node_ports->node->node_resources;
    const char *alias = nm_empty(want->host_network) ? "default" : want->host_network;
    bool keeps_family = offer->node_ports->keeps_family && !dynamic;
    const char *tried = NULL;
    struct nm_error error = { 0 };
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
            if (!address_reaches_bridge(offer, ad->address)) {
                cut = true;
                continue;
            }
            if (keeps_family && tried && !strchr(tried, ':') != !strchr(ad->address, ':'))
                continue;
            tried = ad->address;
            r = offer_try_address(offer, want, ad->address, dynamic, &error);
            if (r < 0)
                return nm_fail(reterr, r, "%s", error.what);
            if (r)
                return 0;
        }
    }
    if (error.code)
        return nm_fail(reterr, -ENOSPC, "%s", error.what);
    if (cut)
        return nm_fail(reterr, -ENOSPC,
                       "the addresses of %s network are IPv6 and the bridge has none "
                       "(client.bridge_network_subnet_ipv6)",
                       alias);
    return nm_fail(reterr, -ENOSPC, "no addresses available for %s network", alias);
}

int ports_assign(struct node_ports *ports, const struct nm_network_resource *ask,
                 struct nm_rng *rng, nm_list *ret, struct nm_error *reterr)
{
    struct ports_offer offer = { .node_ports = ports, .ask = ask, .rng = rng };
    int r;

    for (uint32_t i = 0; i < ask->reserved_ports.n; i++) {
        r = offer_assign_port(&offer, NM_AT(nm_port, ask->reserved_ports, i), false,
                              reterr);
        if (r < 0)
            return r;
    }
    for (uint32_t i = 0; i < ask->dynamic_ports.n; i++) {
        r = offer_assign_port(&offer, NM_AT(nm_port, ask->dynamic_ports, i), true,
                              reterr);
        if (r < 0)
            return r;
    }
    assert(offer.ports.n == ask->reserved_ports.n + ask->dynamic_ports.n);
    for (uint32_t i = 0; i < offer.ports.n; i++) {
        const struct nm_allocated_port_mapping *mapping =
            NM_AT(nm_allocated_port_mapping, offer.ports, i);

        ports_add_port(ports, mapping->host_ip, mapping->value);
    }
    *ret = offer.ports;
    return 0;
}

static void ports_copy_numbers(nm_list *out, const nm_list *offer)
{
    for (uint32_t i = 0; i < out->n; i++) {
        struct nm_port *port = NM_AT(nm_port, *out, i);

        for (uint32_t j = 0; j < offer->n; j++) {
            const struct nm_allocated_port_mapping *mapping =
                NM_AT(nm_allocated_port_mapping, *offer, j);

            if (!nm_streq(mapping->label, port->label))
                continue;
            port->value = mapping->value;
            port->to = mapping->to;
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
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, res->networks, i);

        if (nm_streq(network->mode, "host"))
            return network->ip;
    }
    return NULL;
}

struct nm_network_resource *ports_offer_network(struct node_ports *ports,
                                                const struct nm_network_resource *ask,
                                                const nm_list *offer)
{
    struct nm_network_resource *out = NM_COPY(ports->arena, nm_network_resource, ask);
    const char *ip = node_host_address(ports->node);

    ports_copy_numbers(&out->dynamic_ports, offer);
    if (ip)
        out->ip = nm_arena_str(ports->arena, ip);
    return out;
}

/* Assigns the ports of a task-level network block (the legacy form) on one network of the
 * node. */
static struct nm_network_resource *ports_assign_task_on_network(
    struct node_ports *ports, const struct nm_network_resource *ask,
    const struct nm_network_resource *have, struct nm_rng *rng, struct nm_error *error)
{
    struct ports_offer offer = { .node_ports = ports, .ask = ask, .rng = rng };
    struct nm_network_resource *out;

    for (uint32_t i = 0; i < ask->reserved_ports.n; i++) {
        if (offer_try_address(&offer, NM_AT(nm_port, ask->reserved_ports, i), have->ip,
                              false, error) <= 0)
            return NULL;
    }
    for (uint32_t i = 0; i < ask->dynamic_ports.n; i++) {
        if (offer_try_address(&offer, NM_AT(nm_port, ask->dynamic_ports, i), have->ip,
                              true, error) <= 0)
            return NULL;
    }
    assert(offer.ports.n == ask->reserved_ports.n + ask->dynamic_ports.n);
    out = NM_COPY(ports->arena, nm_network_resource, ask);
    out->device = nm_arena_str(ports->arena, nm_s(have->device));
    out->ip = nm_arena_str(ports->arena, nm_s(have->ip));
    ports_copy_numbers(&out->dynamic_ports, &offer.ports);
    for (uint32_t i = 0; i < offer.ports.n; i++)
        ports_add_port(ports, have->ip,
                       NM_AT(nm_allocated_port_mapping, offer.ports, i)->value);
    return out;
}

struct nm_network_resource *ports_assign_task(struct node_ports *ports,
                                              const struct nm_network_resource *ask,
                                              struct nm_rng *rng, const char **ret_why)
{
    const struct nm_node_resources *res = ports->node->node_resources;
    struct nm_error error = { 0 };

    nm_fail(&error, -ENOSPC, "no networks available");
    for (uint32_t i = 0; res && i < res->networks.n; i++) {
        const struct nm_network_resource *have =
            NM_AT(nm_network_resource, res->networks, i);
        struct nm_network_resource *out;

        if (nm_empty(have->device))
            continue;
        out = ports_assign_task_on_network(ports, ask, have, rng, &error);
        if (out)
            return out;
    }
    *ret_why = nm_arena_str(ports->arena, error.what);
    return NULL;
}

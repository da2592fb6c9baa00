/* SPDX-License-Identifier: Apache-2.0 */
/* Records which ports of one node are in use, and chooses free ports. Pure functions.
 *
 * Used ports are a list of ranges per address, not bitmaps: a node has tens of ports in
 * use, so a linear search is faster than clearing 8 KiB per address. A long list also has
 * a hash table, because a job can take thousands of ports. */
#ifndef SCHED_PORTS_H
#define SCHED_PORTS_H

#include "base/base.h"
#include "model/model.h"

#define PORT_END 65536         /* all ports are below this */
#define PORT_DYNAMIC_MIN 20000 /* dynamic range if a node reports none */
#define PORT_DYNAMIC_MAX 32000
#define PORT_ANY_ADDRESS "*" /* makes ports_is_used() search all addresses */

struct port_range {
    const char *ip;
    int32_t lo, hi;
    const struct port_range *next; /* in the same bucket */
};

/* The used ports of one node. They live in the caller's arena and point to texts of the
 * node and the allocations. */
struct node_ports {
    struct nm_arena *arena;
    struct nm_arena *list_arena; /* replaces `arena` for `v` and `buckets`, or NULL */
    const struct nm_node *node;
    struct port_range *v;
    size_t n, cap;
    /* NULL for a short list. One further bucket has the ranges of several ports. */
    const struct port_range **buckets;
    size_t bucket_count;
    int64_t min, max; /* dynamic range, both ends included */
    /* Numbers that must not become dynamic ports at any address, or NULL. */
    const struct node_ports *avoided;
    /* The used ports without those of stopping allocations, or NULL if they are equal. */
    const struct node_ports *lasting;
    /* A static port that is in use does not move between IPv4 and IPv6. Otherwise a
     * canary would keep an address at which its program may not listen. */
    bool keeps_family;
};

/* Adds the reserved ports of the node. Returns -EINVAL with Nomad's text if they cannot
 * be parsed. */
int ports_init(struct node_ports *ports, const struct nm_node *node,
               struct nm_arena *arena, struct nm_error *reterr);
/* Initializes `ports` as a copy of `base`. The ranges are shared until one is added. */
void ports_init_from(struct node_ports *ports, const struct node_ports *base,
                     struct nm_arena *arena);
bool ports_is_used(const struct node_ports *ports, const char *ip, int64_t port);
void ports_add_port(struct node_ports *ports, const char *ip, int64_t port);
size_t ports_count_allocated(const struct nm_allocated_resources *resources);
/* Adds the ports of ended allocations that the node keeps from the namespace. */
void ports_add_retained(struct node_ports *ports, const struct nm_node *node,
                        const char *ns);
/* Adds the ports of an allocation. Returns false on a collision, with Nomad's text in
 * *ret_why, which can be NULL. */
bool ports_add_alloc(struct node_ports *ports, const struct nm_alloc *alloc,
                     const char **ret_why);
bool ports_add_resources(struct node_ports *ports,
                         const struct nm_allocated_resources *resources);
/* Like ports_add_resources(), without the search for collisions. */
void ports_mark_used(struct node_ports *ports,
                     const struct nm_allocated_resources *resources);

/* Assigns ports for a group network and marks them as used in `ports`. *ret is a list of
 * nm_allocated_port_mapping. Returns -ENOSPC with Nomad's text if that is not possible.
 */
int ports_assign(struct node_ports *ports, const struct nm_network_resource *ask,
                 struct nm_rng *rng, nm_list *ret, struct nm_error *reterr);
/* Returns the network resource that the allocation stores for these ports. */
struct nm_network_resource *ports_offer_network(struct node_ports *ports,
                                                const struct nm_network_resource *ask,
                                                const nm_list *offer);
/* Assigns ports for a task-level network block (the legacy form). If that is not
 * possible, returns NULL and stores the reason in *ret_why. */
struct nm_network_resource *ports_assign_task(struct node_ports *ports,
                                              const struct nm_network_resource *ask,
                                              struct nm_rng *rng, const char **ret_why);

#endif

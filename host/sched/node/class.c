/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the class of a node: a hash of everything that makes nodes alike for
 * feasibility (docs/internals/scheduling.md; tested in
 * tests/unit/sched/node/test_constraint.c). Attributes and metadata with the prefix
 * "unique." and all capacities are left out.
 *
 * The hash value differs from Nomad's. This does not matter, because classes are only
 * compared for equality.
 *
 * As in Nomad, the computed class does not include what can change from one moment to the
 * next (the health of a driver). A second hash, the state class, also includes these
 * changing values: the scheduler caches its answers only for nodes that are alike in
 * everything that it checked. */
#include <inttypes.h>

#include "sched/sched.h"

static void class_add_text(struct nm_buf *b, const char *s)
{
    size_t n = strlen(nm_s(s));

    /* The format is "%zu:%s". A node has dozens of short texts, and printf() is slow. */
    if (n >= 100) {
        nm_buf_printf(b, "%zu", n / 10);
    } else if (n >= 10) {
        nm_buf_putc(b, (int)('0' + n / 10));
    }
    nm_buf_putc(b, (int)('0' + n % 10));
    nm_buf_putc(b, ':');
    nm_buf_put(b, s, n);
}

static int map_compare_keys(const void *a, const void *b, void *arg)
{
    const nomad_map *m = arg;

    return strcmp(m->k[*(const uint32_t *)a], m->k[*(const uint32_t *)b]);
}

/* Writes the entries sorted by key, so that equal maps give equal hashes. */
static void class_add_map(struct nm_buf *b, const nomad_map *m)
{
    uint32_t *order = nm_alloc((m->n + 1) * sizeof *order);

    for (uint32_t i = 0; i < m->n; i++)
        order[i] = i;
    qsort_r(order, m->n, sizeof *order, map_compare_keys, (void *)m);
    for (uint32_t i = 0; i < m->n; i++) {
        if (nm_has_prefix(m->k[order[i]], "unique."))
            continue;
        class_add_text(b, m->k[order[i]]);
        class_add_text(b, m->v[order[i]]);
    }
    class_add_text(b, ";");
    free(order);
}

static void class_add_device(struct nm_buf *b, const struct nm_node_device_resource *d)
{
    class_add_text(b, d->vendor);
    class_add_text(b, d->type);
    class_add_text(b, d->name);
    for (uint32_t i = 0; i < d->attributes.n; i++) {
        if (nm_has_prefix(d->attributes.k[i], "unique."))
            continue;
        class_add_text(b, d->attributes.k[i]);
        nm_json_encode(&nm_attribute_schema, d->attributes.v[i], NM_JSON_FULL, b);
    }
    class_add_text(b, ";");
}

char *sched_computed_class(const struct nm_node *node, struct nm_arena *a)
{
    struct nm_buf b = { 0 };
    uint64_t h;

    class_add_text(&b, node->datacenter);
    class_add_text(&b, node->node_class);
    class_add_text(&b, node->node_pool);
    class_add_map(&b, &node->attributes);
    class_add_map(&b, &node->meta);
    for (uint32_t i = 0; node->node_resources && i < node->node_resources->devices.n; i++)
        class_add_device(
            &b, NM_AT(nm_node_device_resource, node->node_resources->devices, i));
    h = nm_hash64(b.p, b.n, 0);
    nm_buf_done(&b);
    return nm_arena_printf(a, "v1:%" PRIu64, h);
}

static void class_add_drivers(struct nm_buf *b, const struct nm_node *node)
{
    for (uint32_t i = 0; i < node->drivers.n; i++) {
        const struct nm_driver_info *d = node->drivers.v[i];

        if (d->detected && d->healthy)
            class_add_text(b, node->drivers.k[i]);
    }
    class_add_text(b, ";");
}

static void class_add_healthy_devices(struct nm_buf *b, const struct nm_node_resources *r)
{
    for (uint32_t i = 0; i < r->devices.n; i++) {
        const struct nm_node_device_resource *d =
            NM_AT(nm_node_device_resource, r->devices, i);
        unsigned n = 0;

        for (uint32_t k = 0; k < d->instances.n; k++)
            n += NM_AT(nm_node_device, d->instances, k)->healthy;
        nm_buf_printf(b, "%u,", n);
    }
}

static void class_add_networks(struct nm_buf *b, const struct nm_node_resources *r)
{
    for (uint32_t i = 0; i < r->networks.n; i++)
        class_add_text(b, NM_AT(nm_network_resource, r->networks, i)->mode);
    for (uint32_t i = 0; i < r->node_networks.n; i++) {
        const nm_list *l =
            &NM_AT(nm_node_network_resource, r->node_networks, i)->addresses;

        for (uint32_t k = 0; k < l->n; k++)
            class_add_text(b, NM_AT(nm_node_network_address, *l, k)->alias);
    }
}

char *sched_state_class(const struct nm_node *node, struct nm_arena *a)
{
    const char *class = nm_empty(node->computed_class) ? sched_computed_class(node, a)
                                                       : node->computed_class;
    struct nm_buf b = { 0 };
    uint64_t h;

    class_add_drivers(&b, node);
    if (node->node_resources) {
        class_add_healthy_devices(&b, node->node_resources);
        class_add_networks(&b, node->node_resources);
    }
    h = nm_hash64(b.p, b.n, 0);
    nm_buf_done(&b);
    return nm_arena_printf(a, "%s\n%" PRIx64, class, h);
}

/* This project's client reports a version number as its revision, and Nomad's client a
 * commit hash. */
enum sched_client sched_node_client(const struct nm_node *node)
{
    const char *revision =
        node ? nm_map_value(&node->attributes, "nomad.revision") : NULL;

    if (nm_empty(revision))
        return SCHED_CLIENT_UNKNOWN;
    return strchr(revision, '.') ? SCHED_CLIENT_OWN : SCHED_CLIENT_NOMAD;
}

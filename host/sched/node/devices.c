/* SPDX-License-Identifier: Apache-2.0 */
/* Matches device requests with the device groups of a node, and chooses instances. */
#include "sched/node/devices.h"

#include <math.h>

#include "model/model.h"
#include "sched/node/constraint.h"
#include "sched/ctx.h"

/* ---- constraints on a device ------------------------------------------------------- */

static char *device_join_ids(const struct nm_node_device_resource *d)
{
    struct nm_buf b = { 0 };

    for (uint32_t i = 0; i < d->instances.n; i++)
        nm_buf_printf(&b, "%s%s", i ? "," : "",
                      NM_AT(nm_node_device, d->instances, i)->id);
    return nm_buf_steal(&b);
}

/* Resolves a target for a device group. The caller frees *ret_own afterwards. */
static bool device_resolve_target(const char *target,
                                  const struct nm_node_device_resource *d,
                                  struct nm_attr *ret, char **ret_own)
{
    struct nm_attr s = { .kind = NM_ATTR_STRING };
    char key[256];
    const struct nm_attribute *found;
    size_t n;

    *ret_own = NULL;
    if (!nm_has_prefix(target, "${")) {
        *ret = nm_attr_parse(target);
        return true;
    }
    if (nm_streq(target, "${device.ids}"))
        s.s = *ret_own = device_join_ids(d);
    else if (nm_streq(target, "${device.model}"))
        s.s = nm_s(d->name);
    else if (nm_streq(target, "${device.vendor}"))
        s.s = nm_s(d->vendor);
    else if (nm_streq(target, "${device.type}"))
        s.s = nm_s(d->type);
    *ret = s;
    if (s.s)
        return true;
    if (!nm_has_prefix(target, "${device.attr."))
        return false;
    snprintf(key, sizeof key, "%s", target + strlen("${device.attr."));
    n = strlen(key);
    if (n && key[n - 1] == '}')
        key[n - 1] = '\0';
    found = nm_dict_get(&d->attributes, key);
    if (found)
        *ret = nm_attr_from(found);
    return found != NULL;
}

static const char *attr_to_text(const struct nm_attr *a, bool ints, char buf[32])
{
    if (a->kind == NM_ATTR_STRING)
        return a->s;
    if (a->kind != NM_ATTR_INT || !ints)
        return NULL;
    snprintf(buf, 32, "%lld", (long long)a->i);
    return buf;
}

static bool attr_text_operator_holds(const char *op, const struct nm_attr *l,
                                     const struct nm_attr *r, uint64_t *work)
{
    bool versions = nm_streq(op, "version") || nm_streq(op, "semver");
    char lb[32], rb[32];
    const char *ls = attr_to_text(l, versions, lb), *rs = attr_to_text(r, false, rb);

    return ls && rs && sched_string_operator(op, ls, rs, work);
}

static bool attr_order_operator_holds(const char *op, const struct nm_attr *l,
                                      const struct nm_attr *r)
{
    int c;

    if (!nm_attr_compare(l, r, &c))
        return false;
    if (sched_operator_is_equal(op))
        return c == 0;
    if (nm_streq(op, "<"))
        return c < 0;
    if (nm_streq(op, "<="))
        return c <= 0;
    return nm_streq(op, ">") ? c > 0 : c >= 0;
}

static bool attr_operator_holds(const char *op, const struct nm_attr *l,
                                const struct nm_attr *r, bool lf, bool rf, uint64_t *work)
{
    int c;

    if (sched_operator_is_distinct(op))
        return true;
    if (nm_streq(op, "is_set"))
        return lf;
    if (nm_streq(op, "is_not_set"))
        return !lf;
    if (sched_operator_is_unequal(op)) {
        if (lf != rf)
            return true;
        return lf && nm_attr_compare(l, r, &c) && c != 0;
    }
    if (!lf || !rf)
        return false;
    if (sched_operator_is_equal(op) || sched_operator_is_order(op))
        return attr_order_operator_holds(op, l, r);
    return attr_text_operator_holds(op, l, r, work);
}

bool sched_device_meets(const struct nm_node_device_resource *dev, const char *op,
                        const char *ltarget, const char *rtarget, uint64_t *work)
{
    struct nm_attr l, r;
    char *lo, *ro;
    bool lf = device_resolve_target(nm_s(ltarget), dev, &l, &lo);
    bool rf = device_resolve_target(nm_s(rtarget), dev, &r, &ro);
    bool ok = attr_operator_holds(nm_s(op), &l, &r, lf, rf, work);

    *work += (strlen(nm_s(ltarget)) + strlen(nm_s(rtarget))) / OPERAND_BYTES_PER_WORK;
    free(lo);
    free(ro);
    return ok;
}

/* ---- device groups of a node ------------------------------------------------------- */

/* Returns true if the name of the request, "type", "vendor/type" or "vendor/type/name",
 * matches. */
static bool device_matches_name(const char *expected,
                                const struct nm_node_device_resource *d)
{
    const char *first = strchr(expected, '/'),
               *second = first ? strchr(first + 1, '/') : NULL;
    size_t n;

    if (!first)
        return nm_streq(expected, d->type);
    n = (size_t)(first - expected);
    if (strlen(nm_s(d->vendor)) != n || strncmp(expected, nm_s(d->vendor), n))
        return false;
    if (!second)
        return nm_streq(first + 1, d->type);
    n = (size_t)(second - first - 1);
    return strlen(nm_s(d->type)) == n && !strncmp(first + 1, nm_s(d->type), n) &&
           nm_streq(second + 1, d->name);
}

bool devices_match(struct ctx *c, const struct nm_requested_device *ask,
                   const struct nm_node_device_resource *d)
{
    pace_count_check(c);
    if (!device_matches_name(nm_s(ask->name), d))
        return false;
    for (uint32_t i = 0; i < ask->constraints.n; i++) {
        const struct nm_constraint *k = NM_AT(nm_constraint, ask->constraints, i);

        if (!pace_device_meets(c, d, k->operand, k->l_target, k->r_target))
            return false;
    }
    return true;
}

static int64_t device_count_healthy(const struct nm_node_device_resource *d)
{
    int64_t n = 0;

    for (uint32_t i = 0; i < d->instances.n; i++)
        n += NM_AT(nm_node_device, d->instances, i)->healthy;
    return n;
}

/* Returns true if enough instances are left for the task's device requests, and subtracts
 * them from `left`. `left` holds the number of unused instances of each device group of
 * the node. */
static bool devices_can_serve_task(struct ctx *c, const nm_list *devices, int64_t *left,
                                   const struct nm_task *t)
{
    for (uint32_t i = 0; t->resources && i < t->resources->devices.n; i++) {
        const struct nm_requested_device *ask =
            NM_AT(nm_requested_device, t->resources->devices, i);
        uint32_t d = 0;

        while (d < devices->n &&
               (left[d] < (int64_t)ask->count ||
                !devices_match(c, ask, NM_AT(nm_node_device_resource, *devices, d))))
            d++;
        if (d == devices->n)
            return false;
        left[d] -= (int64_t)ask->count;
    }
    return true;
}

bool devices_can_serve_group(struct ctx *c, const struct nm_node *node,
                             const struct nm_task_group *tg)
{
    nm_list none = { 0 };
    const nm_list *devices =
        node->node_resources ? &node->node_resources->devices : &none;
    int64_t *left = nm_alloc((devices->n + 1) * sizeof *left);
    bool ok = true;

    for (uint32_t i = 0; i < devices->n; i++)
        left[i] = device_count_healthy(NM_AT(nm_node_device_resource, *devices, i));
    for (uint32_t i = 0; i < tg->tasks.n && ok; i++)
        ok = devices_can_serve_task(c, devices, left, NM_AT(nm_task, tg->tasks, i));
    free(left);
    return ok;
}

/* ---- instances --------------------------------------------------------------------- */

void devices_init(struct devices *d, struct ctx *c, const struct nm_node *node,
                  struct nm_arena *a)
{
    *d = (struct devices){ .c = c, .a = a, .node = node, .numa_node = -1 };
}

static char *device_instance_key(struct devices *d, const char *vendor, const char *type,
                                 const char *name, const char *id)
{
    return nm_arena_printf(d->a, "%s/%s/%s/%s", nm_s(vendor), nm_s(type), nm_s(name),
                           nm_s(id));
}

void devices_add(struct devices *d, const struct nm_allocated_resources *r)
{
    for (uint32_t i = 0; i < r->tasks.n; i++) {
        const struct nm_allocated_task_resources *t = r->tasks.v[i];

        for (uint32_t j = 0; j < t->devices.n; j++) {
            const struct nm_allocated_device_resource *u =
                NM_AT(nm_allocated_device_resource, t->devices, j);

            for (uint32_t k = 0; k < u->device_ids.n; k++)
                nm_strings_push(d->a, &d->used,
                                device_instance_key(d, u->vendor, u->type, u->name,
                                                    u->device_ids.v[k]));
        }
    }
}

bool devices_are_distinct(const struct devices *d)
{
    for (uint32_t i = 0; i < d->used.n; i++)
        for (uint32_t k = i + 1; k < d->used.n; k++)
            if (nm_streq(d->used.v[i], d->used.v[k]))
                return false;
    return true;
}

static bool device_instance_is_used(struct devices *d,
                                    const struct nm_node_device_resource *r,
                                    const char *id)
{
    const char *key = device_instance_key(d, r->vendor, r->type, r->name, id);

    for (uint32_t i = 0; i < d->used.n; i++) {
        if (nm_streq(d->used.v[i], key))
            return true;
    }
    return false;
}

/* Compares two PCI addresses without their leading zeros, because drivers write the
 * domain with 4 or 8 digits. */
static bool pci_address_is_equal(const char *a, const char *b)
{
    return nm_strcaseeq(a + strspn(a, "0"), b + strspn(b, "0"));
}

/* Returns true if the instance is on the NUMA node d->numa_node, or if none is required.
 * An instance with an unknown NUMA node matches no required one. */
static bool device_is_near(const struct devices *d, const struct nm_node_device *in)
{
    const struct nm_node_processor_resources *p = d->node->node_resources->processors;
    const nm_int_map *all = p && p->topology ? &p->topology->bus_associativity : NULL;

    if (d->numa_node < 0)
        return true;
    for (uint32_t i = 0; all && in->locality && i < all->n; i++)
        if (pci_address_is_equal(all->k[i], nm_s(in->locality->pci_bus_id)))
            return all->v[i] == d->numa_node;
    return false;
}

static double device_affinity(struct ctx *c, const struct nm_requested_device *ask,
                              const struct nm_node_device_resource *r,
                              double *ret_weights)
{
    double sum = 0;

    *ret_weights = 0;
    for (uint32_t i = 0; i < ask->affinities.n; i++) {
        const struct nm_affinity *f = NM_AT(nm_affinity, ask->affinities, i);

        *ret_weights += fabs((double)f->weight);
        if (pace_device_meets(c, r, f->operand, f->l_target, f->r_target))
            sum += (double)f->weight;
    }
    return sum;
}

bool devices_allow_instance(struct ctx *c, const struct nm_requested_device *ask,
                            const char *id)
{
    for (uint32_t i = 0; i < ask->constraints.n; i++) {
        const struct nm_constraint *k = ask->constraints.v[i];
        uint64_t work = 0; /* not needed: the length is counted for all operators */

        pace_count_check(c);
        if (!nm_streq(k->l_target, "${device.ids}"))
            continue;
        if (c)
            ctx_count_work(c, strlen(nm_s(k->r_target)) / OPERAND_BYTES_PER_WORK);
        if (sched_operator_is_unequal(nm_s(k->operand)) && nm_streq(k->r_target, id))
            return false;
        if (nm_has_prefix(nm_s(k->operand), "set_contains") &&
            !sched_string_operator("set_contains", nm_s(k->r_target), nm_s(id), &work))
            return false;
    }
    return true;
}

static bool device_find_free(struct devices *d, const struct nm_requested_device *ask,
                             const struct nm_node_device_resource *r, uint64_t count,
                             nomad_strings *ret)
{
    *ret = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < r->instances.n && ret->n < count; i++) {
        const struct nm_node_device *in = NM_AT(nm_node_device, r->instances, i);

        if (in->healthy && device_is_near(d, in) &&
            devices_allow_instance(d->c, ask, in->id) &&
            !device_instance_is_used(d, r, in->id))
            nm_strings_push(d->a, ret, in->id);
    }
    assert(ret->n <= count);
    return ret->n >= count;
}

uint64_t devices_count_free(struct devices *d, const struct nm_requested_device *ask,
                            const struct nm_node_device_resource *r)
{
    nomad_strings ids;

    device_find_free(d, ask, r, UINT64_MAX, &ids);
    return ids.n;
}

struct nm_allocated_device_resource *
devices_offer(struct devices *d, const struct nm_requested_device *ask,
              double *ret_matched, double *ret_weights, const char **ret_why)
{
    const struct nm_node_resources *res = d->node->node_resources;
    const struct nm_node_device_resource *best = NULL;
    struct nm_allocated_device_resource *out;
    nomad_strings ids = { 0 };

    *ret_matched = 0;
    *ret_weights = 0;
    for (uint32_t i = 0; res && i < res->devices.n; i++) {
        const struct nm_node_device_resource *r =
            NM_AT(nm_node_device_resource, res->devices, i);
        nomad_strings mine;
        double weights, score;

        if (!devices_match(d->c, ask, r) ||
            !device_find_free(d, ask, r, (uint64_t)ask->count, &mine))
            continue;
        score = device_affinity(d->c, ask, r, &weights);
        *ret_weights = weights;
        if (best && score < *ret_matched)
            continue;
        best = r;
        ids = mine;
        *ret_matched = score;
    }
    if (!best) {
        *ret_why =
            res && res->devices.n ? "no devices match request" : "no devices available";
        return NULL;
    }
    out = NM_NEW(d->a, nm_allocated_device_resource);
    out->vendor = best->vendor;
    out->type = best->type;
    out->name = best->name;
    out->device_ids = ids;
    assert(ids.n == (uint64_t)ask->count);
    for (uint32_t i = 0; i < ids.n; i++)
        nm_strings_push(
            d->a, &d->used,
            device_instance_key(d, best->vendor, best->type, best->name, ids.v[i]));
    return out;
}

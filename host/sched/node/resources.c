/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the resources that nodes offer and allocations use, whether allocations fit,
 * and the score of the fit (docs/internals/scheduling.md; recorded cases in
 * tests/unit/sched/node/allocs_fit.tsv and score_binpack.tsv). */
#include "sched/node/resources.h"

#include <math.h>

#include "sched/node/ports.h"
#include "sched/sched.h"

/* ---- nodes ------------------------------------------------------------------------- */

static int64_t core_mhz(const struct nm_core *c)
{
    return (int64_t)(c->base_speed > 0 ? c->base_speed : c->guess_speed);
}

static const struct nm_topology *node_topology(const struct nm_node *node)
{
    const struct nm_node_resources *r = node->node_resources;

    return r && r->processors ? r->processors->topology : NULL;
}

static int64_t node_mhz(const struct nm_node *node)
{
    const struct nm_topology *t = node_topology(node);
    const struct nm_node_resources *r = node->node_resources;
    int64_t sum = 0;

    if (t && t->override_total_compute > 0)
        return (int64_t)t->override_total_compute;
    for (uint32_t i = 0; t && i < t->cores.n; i++) {
        const struct nm_core *c = NM_AT(nm_core, t->cores, i);

        if (!c->disable)
            sum += core_mhz(c);
    }
    if (sum > 0)
        return sum;
    return r && r->cpu ? r->cpu->cpu_shares : 0;
}

struct res res_of_node(const struct nm_node *node)
{
    const struct nm_node_resources *r = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;
    struct res out = { .cpu = node_mhz(node) };

    if (r) {
        out.memory = r->memory ? r->memory->memory_mb : 0;
        out.disk = r->disk ? r->disk->disk_mb : 0;
    }
    if (rr) {
        out.cpu -= rr->cpu ? rr->cpu->cpu_shares : 0;
        out.memory -= rr->memory ? rr->memory->memory_mb : 0;
        out.disk -= rr->disk ? rr->disk->disk_mb : 0;
    }
    out.memory_max = out.memory;
    return out;
}

void res_node_cores(const struct nm_node *node, struct cores *ret)
{
    const struct nm_topology *t = node_topology(node);
    const struct nm_node_resources *r = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;

    memset(ret, 0, sizeof *ret);
    for (uint32_t i = 0; t && i < t->cores.n; i++) {
        const struct nm_core *c = NM_AT(nm_core, t->cores, i);

        if (!c->disable)
            cores_add(ret, (int64_t)c->id);
    }
    if ((!t || !t->cores.n) && r && r->cpu) {
        for (uint32_t i = 0; i < r->cpu->reservable_cpu_cores.n; i++)
            cores_add(ret, r->cpu->reservable_cpu_cores.v[i]);
    }
    for (uint32_t i = 0; rr && rr->cpu && i < rr->cpu->reserved_cpu_cores.n; i++)
        cores_remove(ret, rr->cpu->reserved_cpu_cores.v[i]);
}

int64_t res_core_mhz(const struct nm_node *node, int64_t core)
{
    const struct nm_topology *t = node_topology(node);
    const struct nm_node_resources *r = node->node_resources;

    for (uint32_t i = 0; t && i < t->cores.n; i++) {
        const struct nm_core *c = NM_AT(nm_core, t->cores, i);

        if ((int64_t)c->id == core)
            return core_mhz(c);
    }
    if (r && r->cpu && r->cpu->total_cpu_cores > 0)
        return r->cpu->cpu_shares / r->cpu->total_cpu_cores;
    return 0;
}

int64_t res_first_core_mhz(const struct nm_node *node)
{
    struct cores have;

    res_node_cores(node, &have);
    for (size_t i = 0; i < NM_COUNT(have.w); i++)
        if (have.w[i])
            return res_core_mhz(node, (int64_t)i * 64 + __builtin_ctzll(have.w[i]));
    return 0;
}

bool res_alloc_cores(const struct nm_allocated_resources *r, struct cores *c)
{
    bool ok = true;

    for (uint32_t i = 0; i < r->tasks.n; i++) {
        const struct nm_allocated_task_resources *t = r->tasks.v[i];

        for (uint32_t j = 0; t->cpu && j < t->cpu->reserved_cores.n; j++) {
            int64_t core = t->cpu->reserved_cores.v[j];

            ok = ok && !cores_has(c, core);
            cores_add(c, core);
        }
    }
    return ok;
}

/* ---- whether allocations fit ------------------------------------------------------- */

static bool cores_within(const struct cores *used, const struct cores *have)
{
    for (size_t i = 0; i < NM_COUNT(used->w); i++) {
        if (used->w[i] & ~have->w[i])
            return false;
    }
    return true;
}

static const char *node_exhausted_dimension(const struct nm_node *node,
                                            const struct res *used,
                                            const struct cores *cores)
{
    struct res have = res_of_node(node);
    struct cores usable;

    if (have.cpu < used->cpu)
        return "cpu";
    res_node_cores(node, &usable);
    if (!cores_within(cores, &usable))
        return "cores";
    if (have.memory < used->memory)
        return "memory";
    return have.disk < used->disk ? "disk" : NULL;
}

static const char *allocs_find_port_collision(const struct nm_node *node,
                                              const nm_list *allocs, struct nm_arena *a)
{
    struct ports p;
    struct nm_error e = { 0 };
    const char *reason = NULL;

    if (ports_init(&p, node, a, &e) < 0)
        return nm_arena_printf(a, "reserved node port collision: %s", e.what);
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *al = allocs->v[i];

        if (!sched_alloc_client_terminal(al) && !ports_add_alloc(&p, al, &reason))
            return nm_arena_printf(a, "reserved alloc port collision: %s", reason);
    }
    return NULL;
}

bool sched_allocs_fit(const struct nm_node *node, const nm_list *allocs,
                      struct sched_used *ret_used, const char **ret_dimension,
                      struct nm_arena *a)
{
    struct res used = { 0 };
    struct cores cores = { 0 };
    bool apart = true;
    const char *reason = NULL;

    if (node->node_max_allocs > 0 && (int64_t)allocs->n > node->node_max_allocs)
        reason = "plan exceeds max allocation";
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *al = allocs->v[i];
        struct res r = res_of_alloc(al);

        if (sched_alloc_client_terminal(al))
            continue;
        res_add(&used, &r);
        if (al->allocated_resources)
            apart = res_alloc_cores(al->allocated_resources, &cores) && apart;
    }
    if (!reason && !apart)
        reason = "cores";
    if (!reason)
        reason = node_exhausted_dimension(node, &used, &cores);
    if (!reason)
        reason = allocs_find_port_collision(node, allocs, a);
    if (ret_used)
        *ret_used =
            (struct sched_used){ used.cpu, used.memory, used.memory_max, used.disk };
    *ret_dimension = reason ? reason : "";
    return !reason;
}

/* ---- scores ------------------------------------------------------------------------ */

double sched_pow10(double x)
{
    /* Equal nodes with equal allocations are frequent, and pow() is slow. */
    static _Thread_local struct {
        double x, power; /* power 0: unused */
    } known[64];
    uint64_t bits;
    size_t i;

    memcpy(&bits, &x, sizeof bits);
    i = bits * UINT64_C(0x9e3779b97f4a7c15) >> 58;
    if (known[i].x != x || known[i].power == 0) {
        known[i].x = x;
        known[i].power = pow(10, x);
    }
    return known[i].power;
}

static double score_free_powers(double node_cpu, double node_mem, double used_cpu,
                                double used_mem)
{
    double free_cpu = 1 - used_cpu / node_cpu;
    double free_mem = 1 - used_mem / node_mem;

    return sched_pow10(free_cpu) + sched_pow10(free_mem);
}

static double score_clamp(double v)
{
    if (v > 18)
        return 18;
    return v < 0 ? 0 : v;
}

double sched_score_binpack(double node_cpu, double node_mem, double used_cpu,
                           double used_mem)
{
    return score_clamp(20 - score_free_powers(node_cpu, node_mem, used_cpu, used_mem));
}

double sched_score_spread(double node_cpu, double node_mem, double used_cpu,
                          double used_mem)
{
    return score_clamp(score_free_powers(node_cpu, node_mem, used_cpu, used_mem) - 2);
}

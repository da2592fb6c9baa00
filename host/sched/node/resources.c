/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the resources that nodes offer and allocations use, whether allocations fit,
 * and the score of the fit (docs/internals/scheduling.md; recorded cases in
 * tests/unit/sched/node/allocs_fit.tsv and score_binpack.tsv). */
#include "sched/node/resources.h"

#include <math.h>

#include "sched/node/ports.h"
#include "sched/sched.h"

/* ---- nodes ------------------------------------------------------------------------- */

static int64_t core_mhz(const struct nm_core *core)
{
    return (int64_t)(core->base_speed > 0 ? core->base_speed : core->guess_speed);
}

static const struct nm_topology *node_topology(const struct nm_node *node)
{
    const struct nm_node_resources *resources = node->node_resources;

    return resources && resources->processors ? resources->processors->topology : NULL;
}

static int64_t node_mhz(const struct nm_node *node)
{
    const struct nm_topology *topology = node_topology(node);
    const struct nm_node_resources *resources = node->node_resources;
    int64_t sum = 0;

    if (topology && topology->override_total_compute > 0)
        return (int64_t)topology->override_total_compute;
    for (uint32_t i = 0; topology && i < topology->cores.n; i++) {
        const struct nm_core *core = NM_AT(nm_core, topology->cores, i);

        if (!core->disable)
            sum += core_mhz(core);
    }
    if (sum > 0)
        return sum;
    return resources && resources->cpu ? resources->cpu->cpu_shares : 0;
}

struct resource_amounts res_of_node(const struct nm_node *node)
{
    const struct nm_node_resources *resources = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;
    struct resource_amounts out = { .cpu = node_mhz(node) };

    if (resources) {
        out.memory = resources->memory ? resources->memory->memory_mb : 0;
        out.disk = resources->disk ? resources->disk->disk_mb : 0;
    }
    if (rr) {
        out.cpu -= rr->cpu ? rr->cpu->cpu_shares : 0;
        out.memory -= rr->memory ? rr->memory->memory_mb : 0;
        out.disk -= rr->disk ? rr->disk->disk_mb : 0;
    }
    out.memory_max = out.memory;
    return out;
}

void res_node_cores(const struct nm_node *node, struct resources_cores *ret)
{
    const struct nm_topology *topology = node_topology(node);
    const struct nm_node_resources *resources = node->node_resources;
    const struct nm_node_reserved_resources *rr = node->reserved_resources;

    memset(ret, 0, sizeof *ret);
    for (uint32_t i = 0; topology && i < topology->cores.n; i++) {
        const struct nm_core *core = NM_AT(nm_core, topology->cores, i);

        if (!core->disable)
            cores_add(ret, (int64_t)core->id);
    }
    if ((!topology || !topology->cores.n) && resources && resources->cpu) {
        for (uint32_t i = 0; i < resources->cpu->reservable_cpu_cores.n; i++)
            cores_add(ret, resources->cpu->reservable_cpu_cores.v[i]);
    }
    for (uint32_t i = 0; rr && rr->cpu && i < rr->cpu->reserved_cpu_cores.n; i++)
        cores_remove(ret, rr->cpu->reserved_cpu_cores.v[i]);
}

int64_t res_core_mhz(const struct nm_node *node, int64_t core)
{
    const struct nm_topology *topology = node_topology(node);
    const struct nm_node_resources *resources = node->node_resources;

    for (uint32_t i = 0; topology && i < topology->cores.n; i++) {
        const struct nm_core *c = NM_AT(nm_core, topology->cores, i);

        if ((int64_t)c->id == core)
            return core_mhz(c);
    }
    if (resources && resources->cpu && resources->cpu->total_cpu_cores > 0)
        return resources->cpu->cpu_shares / resources->cpu->total_cpu_cores;
    return 0;
}

int64_t res_first_core_mhz(const struct nm_node *node)
{
    struct resources_cores have;

    res_node_cores(node, &have);
    for (size_t i = 0; i < NM_COUNT(have.w); i++)
        if (have.w[i])
            return res_core_mhz(node, (int64_t)i * 64 + __builtin_ctzll(have.w[i]));
    return 0;
}

bool res_alloc_cores(const struct nm_allocated_resources *resources,
                     struct resources_cores *cores)
{
    bool ok = true;

    for (uint32_t i = 0; i < resources->tasks.n; i++) {
        const struct nm_allocated_task_resources *task_resources = resources->tasks.v[i];

        for (uint32_t j = 0;
             task_resources->cpu && j < task_resources->cpu->reserved_cores.n; j++) {
            int64_t core = task_resources->cpu->reserved_cores.v[j];

            ok = ok && !cores_has(cores, core);
            cores_add(cores, core);
        }
    }
    return ok;
}

/* ---- whether allocations fit ------------------------------------------------------- */

static bool cores_within(const struct resources_cores *used,
                         const struct resources_cores *have)
{
    for (size_t i = 0; i < NM_COUNT(used->w); i++) {
        if (used->w[i] & ~have->w[i])
            return false;
    }
    return true;
}

static const char *node_exhausted_dimension(const struct nm_node *node,
                                            const struct resource_amounts *used,
                                            const struct resources_cores *cores)
{
    struct resource_amounts have = res_of_node(node);
    struct resources_cores usable;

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
                                              const nm_list *allocs,
                                              struct nm_arena *arena)
{
    struct node_ports ports;
    struct nm_error error = { 0 };
    const char *reason = NULL;

    if (ports_init(&ports, node, arena, &error) < 0)
        return nm_arena_printf(arena, "reserved node port collision: %s", error.what);
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *al = allocs->v[i];

        if (!sched_alloc_client_terminal(al) && !ports_add_alloc(&ports, al, &reason))
            return nm_arena_printf(arena, "reserved alloc port collision: %s", reason);
    }
    return NULL;
}

bool sched_allocs_fit(const struct nm_node *node, const nm_list *allocs,
                      struct sched_used *ret_used, const char **ret_dimension,
                      struct nm_arena *arena)
{
    struct resource_amounts used = { 0 };
    struct resources_cores cores = { 0 };
    bool apart = true;
    const char *reason = NULL;

    if (node->node_max_allocs > 0 && (int64_t)allocs->n > node->node_max_allocs)
        reason = "plan exceeds max allocation";
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *al = allocs->v[i];
        struct resource_amounts amounts = res_of_alloc(al);

        if (sched_alloc_client_terminal(al))
            continue;
        res_add(&used, &amounts);
        if (al->allocated_resources)
            apart = res_alloc_cores(al->allocated_resources, &cores) && apart;
    }
    if (!reason && !apart)
        reason = "cores";
    if (!reason)
        reason = node_exhausted_dimension(node, &used, &cores);
    if (!reason)
        reason = allocs_find_port_collision(node, allocs, arena);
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
    static thread_local struct {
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

static double score_clamp(double value)
{
    if (value > 18)
        return 18;
    return value < 0 ? 0 : value;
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

/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the resources that allocations and groups need (docs/internals/scheduling.md).
 */
#include "jobspec/needs.h"

/* ---- allocations ------------------------------------------------------------------- */

static void res_max(struct resource_amounts *to, const struct resource_amounts *amounts)
{
    to->cpu = NM_MAX(to->cpu, amounts->cpu);
    to->memory = NM_MAX(to->memory, amounts->memory);
    to->memory_max = NM_MAX(to->memory_max, amounts->memory_max);
    to->cores = NM_MAX(to->cores, amounts->cores);
    to->secrets = NM_MAX(to->secrets, amounts->secrets);
}

enum res_phase res_get_phase(const struct nm_task_lifecycle_config *lifecycle)
{
    if (!lifecycle)
        return RES_PHASE_MAIN;
    if (nm_streq(lifecycle->hook, "prestart"))
        return lifecycle->sidecar ? RES_PHASE_ALL : RES_PHASE_BEFORE;
    return nm_streq(lifecycle->hook, "poststop") ? RES_PHASE_AFTER : RES_PHASE_MAIN;
}

struct needs_phases {
    struct resource_amounts sum[RES_PHASE_ALL + 1];
};

static struct resource_amounts phases_maximum(struct needs_phases *phases, int64_t disk)
{
    struct resource_amounts out = phases->sum[RES_PHASE_MAIN];

    res_max(&out, &phases->sum[RES_PHASE_BEFORE]);
    res_max(&out, &phases->sum[RES_PHASE_AFTER]);
    res_add(&out, &phases->sum[RES_PHASE_ALL]);
    out.disk = disk;
    return out;
}

struct resource_amounts res_of_allocated(const struct nm_allocated_resources *resources)
{
    struct needs_phases phases = { 0 };

    for (uint32_t i = 0; i < resources->tasks.n; i++) {
        const struct nm_allocated_task_resources *task_resources = resources->tasks.v[i];
        const struct nm_task_lifecycle_config *lc =
            nm_dict_get(&resources->task_lifecycles, resources->tasks.k[i]);
        struct resource_amounts one = { 0 };

        if (task_resources->cpu)
            one.cpu = task_resources->cpu->cpu_shares;
        if (task_resources->memory) {
            one.memory = task_resources->memory->memory_mb;
            one.memory_max = task_resources->memory->memory_max_mb > 0
                                 ? task_resources->memory->memory_max_mb
                                 : task_resources->memory->memory_mb;
        }
        res_add(&phases.sum[res_get_phase(lc)], &one);
    }
    return phases_maximum(&phases, resources->shared ? resources->shared->disk_mb : 0);
}

struct resource_amounts res_of_alloc(const struct nm_alloc *alloc)
{
    struct resource_amounts none = { 0 };

    return alloc->allocated_resources ? res_of_allocated(alloc->allocated_resources)
                                      : none;
}

/* Clamps an amount from a job to 0..INT32_MAX, so that sums do not overflow. No node has
 * a larger amount. */
static int64_t amount_limit(int64_t value)
{
    return NM_MAX(NM_MIN(value, INT32_MAX), 0);
}

struct resource_amounts res_of_group(const struct nm_task_group *tg, bool oversubscribe)
{
    struct needs_phases phases = { 0 };

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        const struct nm_resources *resources = task->resources;
        struct resource_amounts one = { 0 };

        if (resources) {
            one.cpu = amount_limit(resources->cpu);
            one.cores = amount_limit(resources->cores);
            one.secrets = amount_limit(resources->secrets_mb);
            one.memory = one.memory_max = amount_limit(resources->memory_mb);
            if (oversubscribe && resources->memory_max_mb > 0)
                one.memory_max = amount_limit(resources->memory_max_mb);
            /* The folder secrets/ is in memory. Its default size is free, as in Nomad. */
            one.memory += one.secrets;
            one.memory_max += one.secrets;
        }
        /* no sum can decrease */
        assert(one.cpu >= 0 && one.memory >= 0 && one.memory_max >= 0);
        res_add(&phases.sum[res_get_phase(task->lifecycle)], &one);
    }
    return phases_maximum(&phases, group_disk(tg));
}

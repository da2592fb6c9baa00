/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the resources that allocations and groups need (docs/internals/scheduling.md).
 */
#include "rules/needs.h"

/* ---- allocations ------------------------------------------------------------------- */

static void res_max(struct res *to, const struct res *r)
{
    to->cpu = NM_MAX(to->cpu, r->cpu);
    to->memory = NM_MAX(to->memory, r->memory);
    to->memory_max = NM_MAX(to->memory_max, r->memory_max);
    to->cores = NM_MAX(to->cores, r->cores);
    to->secrets = NM_MAX(to->secrets, r->secrets);
}

/* Resource sums by lifecycle phase: tasks that run before the main tasks, tasks that run
 * beside others, the main tasks, and tasks that run after them. */
struct phases {
    struct res before, beside, main, after;
};

static void phases_add_task(struct phases *p, const struct nm_task_lifecycle_config *lc,
                            const struct res *r)
{
    if (lc && nm_streq(lc->hook, "prestart"))
        res_add(lc->sidecar ? &p->beside : &p->before, r);
    else if (lc && nm_streq(lc->hook, "poststop"))
        res_add(&p->after, r);
    else
        res_add(&p->main, r);
}

static struct res phases_maximum(struct phases *p, int64_t disk)
{
    struct res out = p->main;

    res_max(&out, &p->before);
    res_max(&out, &p->after);
    res_add(&out, &p->beside);
    out.disk = disk;
    return out;
}

struct res res_of_allocated(const struct nm_allocated_resources *r)
{
    struct phases p = { 0 };

    for (uint32_t i = 0; i < r->tasks.n; i++) {
        const struct nm_allocated_task_resources *t = r->tasks.v[i];
        const struct nm_task_lifecycle_config *lc =
            nm_dict_get(&r->task_lifecycles, r->tasks.k[i]);
        struct res one = { 0 };

        if (t->cpu)
            one.cpu = t->cpu->cpu_shares;
        if (t->memory) {
            one.memory = t->memory->memory_mb;
            one.memory_max = t->memory->memory_max_mb > 0 ? t->memory->memory_max_mb
                                                          : t->memory->memory_mb;
        }
        phases_add_task(&p, lc, &one);
    }
    return phases_maximum(&p, r->shared ? r->shared->disk_mb : 0);
}

struct res res_of_alloc(const struct nm_alloc *alloc)
{
    struct res none = { 0 };

    return alloc->allocated_resources ? res_of_allocated(alloc->allocated_resources)
                                      : none;
}

/* Clamps an amount from a job to 0..INT32_MAX, so that sums do not overflow. No node has
 * a larger amount. */
static int64_t amount_limit(int64_t v)
{
    return NM_MAX(NM_MIN(v, INT32_MAX), 0);
}

struct res res_of_group(const struct nm_task_group *tg, bool oversubscribe)
{
    struct phases p = { 0 };

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        const struct nm_resources *r = t->resources;
        struct res one = { 0 };

        if (r) {
            one.cpu = amount_limit(r->cpu);
            one.cores = amount_limit(r->cores);
            one.secrets = amount_limit(r->secrets_mb);
            one.memory = one.memory_max = amount_limit(r->memory_mb);
            if (oversubscribe && r->memory_max_mb > 0)
                one.memory_max = amount_limit(r->memory_max_mb);
        }
        /* no sum can decrease */
        assert(one.cpu >= 0 && one.memory >= 0 && one.memory_max >= 0);
        phases_add_task(&p, t->lifecycle, &one);
    }
    return phases_maximum(&p, group_disk(tg));
}

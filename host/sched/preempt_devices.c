/* SPDX-License-Identifier: Apache-2.0 */
/* Preemption for devices: chooses the allocations of lower priority that are stopped to
 * free the device instances that a group requests (docs/internals/scheduling.md,
 * "Preemption").
 *
 * The requests are served one after another from the free instances. For the first
 * request that fails, victims are chosen in the device group where that costs least. Then
 * all requests are tried again. */
#include "sched/node/devices.h"
#include "sched/preempt.h"

struct preempt_devices_holder {
    const struct store_alloc *alloc;
    int64_t priority;
    uint32_t units;
};

struct device_preemption {
    const struct victim_search *search;
    const struct view_node *node;
    const struct nm_requested_device *ask; /* the request that needs victims */
    nm_list victims;                       /* const struct store_alloc * */
};

static bool alloc_is_victim(const struct device_preemption *preemption,
                            const struct store_alloc *row)
{
    for (uint32_t i = 0; i < preemption->victims.n; i++)
        if (preemption->victims.v[i] == row)
            return true;
    return false;
}

static void node_load_used_devices(const struct device_preemption *preemption,
                                   struct node_devices *devices)
{
    devices_init(devices, preemption->search->context, preemption->node->node,
                 preemption->search->arena);
    for (uint32_t i = 0; i < preemption->node->n; i++)
        if (preemption->node->allocs[i]->is_exclusive &&
            !alloc_is_victim(preemption, preemption->node->allocs[i]))
            devices_add(
                devices,
                store_alloc_open(preemption->node->allocs[i])->allocated_resources);
}

/* Returns the first request without enough free instances, or NULL. The instances of the
 * requests before it are marked as used in `devices`. */
static const struct nm_requested_device *
devices_find_unmet_request(struct node_devices *devices, const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);

        for (uint32_t k = 0; task->resources && k < task->resources->devices.n; k++) {
            const struct nm_requested_device *ask =
                NM_AT(nm_requested_device, task->resources->devices, k);
            double matched, weights;
            const char *reason;

            if (!devices_offer(devices, ask, &matched, &weights, &reason))
                return ask;
        }
    }
    return NULL;
}

static uint32_t alloc_count_devices(const struct device_preemption *preemption,
                                    const struct nm_alloc *alloc,
                                    const struct nm_node_device_resource *device)
{
    const struct nm_allocated_resources *all = alloc->allocated_resources;
    uint32_t n = 0;

    for (uint32_t i = 0; all && i < all->tasks.n; i++) {
        const struct nm_allocated_task_resources *resources = all->tasks.v[i];

        for (uint32_t k = 0; k < resources->devices.n; k++) {
            const struct nm_allocated_device_resource *u =
                NM_AT(nm_allocated_device_resource, resources->devices, k);

            if (nm_streq(u->vendor, device->vendor) && nm_streq(u->type, device->type) &&
                nm_streq(u->name, device->name))
                for (uint32_t x = 0; x < u->device_ids.n; x++)
                    n += devices_allow_instance(preemption->search->context,
                                                preemption->ask, u->device_ids.v[x]);
        }
    }
    return n;
}

static int holder_compare_by_priority(const void *left, const void *right)
{
    const struct preempt_devices_holder *x = left, *y = right;

    if (x->priority != y->priority)
        return (x->priority > y->priority) - (x->priority < y->priority);
    if (x->units != y->units)
        return x->units < y->units ? 1 : -1;
    return strcmp(x->alloc->id, y->alloc->id); /* [P1] */
}

static int holder_compare_by_units(const void *left, const void *right)
{
    const struct preempt_devices_holder *x = left, *y = right;

    if (x->units != y->units)
        return x->units < y->units ? 1 : -1;
    return holder_compare_by_priority(left, right);
}

/* Returns the allocations of lower priority that use instances of `device`, the lowest
 * priority first. */
static struct preempt_devices_holder *
holders_find(const struct device_preemption *preemption,
             const struct nm_node_device_resource *device, uint32_t *ret_n)
{
    struct preempt_devices_holder *v =
        NM_GET_N(preemption->search->arena, preemption->node->n + 1,
                 struct preempt_devices_holder);
    uint32_t n = 0;

    for (uint32_t i = 0; i < preemption->node->n; i++) {
        const struct store_alloc *al = preemption->node->allocs[i];

        if (!al->is_exclusive || alloc_is_victim(preemption, al) ||
            !preempt_is_allowed(preemption->search->job, preemption->node, al))
            continue;
        v[n] = (struct preempt_devices_holder){
            al, al->job->priority,
            alloc_count_devices(preemption, store_alloc_open(al), device)
        };
        n += v[n].units > 0;
    }
    qsort(v, n, sizeof *v, holder_compare_by_priority);
    *ret_n = n;
    return v;
}

/* Chooses the victims that free `count` instances of `device`. The cost is the sum of
 * their priorities. Returns false if that is not possible. */
static bool holders_choose_victims(const struct device_preemption *preemption,
                                   const struct nm_node_device_resource *device,
                                   uint64_t count, uint64_t free, nm_list *ret,
                                   int64_t *ret_cost)
{
    uint32_t n, taken = 0;
    struct preempt_devices_holder *v = holders_find(preemption, device, &n);
    uint64_t got = free;

    while (taken < n && got < count)
        got += v[taken++].units;
    if (got < count)
        return false;
    /* taking the holders with the most instances first needs fewer victims */
    qsort(v, taken, sizeof *v, holder_compare_by_units);
    *ret = (nm_list){ 0 };
    *ret_cost = 0;
    got = free;
    /* with enough free instances the request would not have failed */
    assert(taken <= n && taken > 0);
    for (uint32_t i = 0; i < taken && got < count; i++) {
        nm_list_push(preemption->search->arena, ret, (void *)(uintptr_t)v[i].alloc);
        *ret_cost += v[i].priority;
        got += v[i].units;
    }
    return true;
}

bool preempt_find_device_victims(const struct victim_search *search,
                                 const struct nm_task_group *tg, nm_list *ret)
{
    struct device_preemption preemption = { .search = search,
                                            .node =
                                                &search->context->v->node[search->slot] };
    const struct nm_node_resources *res = preemption.node->node->node_resources;
    const struct nm_requested_device *ask;
    struct node_devices devices;

    for (;;) {
        nm_list least = { 0 };
        int64_t cost = INT64_MAX;

        node_load_used_devices(&preemption, &devices);
        preemption.ask = ask = devices_find_unmet_request(&devices, tg);
        if (!ask)
            break;
        for (uint32_t i = 0; res && i < res->devices.n; i++) {
            const struct nm_node_device_resource *device =
                NM_AT(nm_node_device_resource, res->devices, i);
            nm_list some;
            int64_t its;

            if (devices_match(search->context, ask, device) &&
                holders_choose_victims(&preemption, device, (uint64_t)ask->count,
                                       devices_count_free(&devices, ask, device), &some,
                                       &its) &&
                its < cost) {
                least = some;
                cost = its;
            }
        }
        if (!least.n)
            return false;
        for (uint32_t i = 0; i < least.n; i++)
            nm_list_push(search->arena, &preemption.victims, least.v[i]);
        assert(preemption.victims.n <=
               preemption.node->n); /* the loop ends: each round adds other victims */
    }
    *ret = preemption.victims;
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Preemption for static ports and cores: chooses the allocations of lower priority that
 * are stopped to free them (docs/internals/scheduling.md, "Preemption").
 *
 * The search only asks whether the assignment succeeds without certain allocations. So it
 * needs no rules of its own for host networks and NUMA. The holders are sorted by
 * priority. The last holder of the shortest sufficient prefix is a victim, and the search
 * continues with the holders before it. */
#include "sched/preempt.h"

static bool networks_have_static_port(const nm_list *networks)
{
    return networks->n && NM_AT(nm_network_resource, *networks, 0)->reserved_ports.n;
}

bool request_reserves_ports_or_cores(const struct group_request *request)
{
    for (uint32_t i = 0; request->has_task_network && i < request->tg->tasks.n; i++) {
        const struct nm_task *task = request->tg->tasks.v[i];

        if (task->resources && networks_have_static_port(&task->resources->networks))
            return true;
    }
    return request->cores || networks_have_static_port(&request->tg->networks);
}

static int holder_compare(const void *left, const void *right)
{
    const struct store_alloc *x = *(void *const *)left, *y = *(void *const *)right;

    if (x->job->priority != y->job->priority)
        return x->job->priority < y->job->priority ? -1 : 1;
    return strcmp(x->id, y->id); /* [P1] */
}

/* Returns true if the assignment succeeds without the victims and the first `count`
 * holders. */
static bool holders_suffice(struct node_selector *selector, uint32_t slot,
                            const nm_list *victims, nm_list holders, uint32_t count)
{
    struct cluster_view *view = selector->context->v;
    bool suffice;

    ctx_count_work(selector->context, (uint64_t)view->node[slot].n * WORK_DECODE);
    holders.n = count;
    view_hide_allocs(view, slot, victims);
    view_hide_allocs(view, slot, &holders);
    suffice = offer_finds_exclusive(selector, slot);
    view_show_allocs(view, slot, victims->n + count);
    return suffice;
}

bool preempt_find_reserved_victims(const struct victim_search *search,
                                   struct node_selector *selector, nm_list *ret)
{
    const struct view_node *node = &search->context->v->node[search->slot];
    nm_list holders = { 0 };

    *ret = (nm_list){ 0 };
    for (uint32_t i = 0; i < node->n; i++)
        if (node->allocs[i]->is_exclusive &&
            preempt_is_allowed(search->job, node, node->allocs[i]))
            nm_list_push(search->arena, &holders, (void *)(uintptr_t)node->allocs[i]);
    if (!holders_suffice(selector, search->slot, ret, holders, holders.n))
        return false;
    if (holders.n)
        qsort(holders.v, holders.n, sizeof *holders.v, holder_compare);
    /* The victims and the remaining holders together always suffice. */
    while (holders.n && !holders_suffice(selector, search->slot, ret, holders, 0)) {
        uint32_t too_few = 0;

        while (too_few + 1 < holders.n) {
            uint32_t middle = (too_few + holders.n) / 2;

            if (holders_suffice(selector, search->slot, ret, holders, middle))
                holders.n = middle;
            else
                too_few = middle;
        }
        nm_list_push(search->arena, ret, holders.v[--holders.n]);
    }
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the memory that the agent keeps for each allocation. An amount that follows its
 * reservation is assured, and the servers check that its definition fits into it. The
 * excess comes from a pool, of which a namespace can use a part of what the others leave.
 * allocation/gc.c limits the excess of ended allocations. */
#include "client/state/alloc_memory.h"

#include "jobspec/agent_memory.h"

#define POOL_DIVISOR 4 /* of the node's memory */
#define POOL_MIN_MB 256
/* Parts of what the other namespaces leave. Running tasks have room to grow. */
#define NEW_SHARE_DIVISOR 4
#define STARTED_SHARE_DIVISOR 2
/* Running tasks must survive a restart of the agent, although their charges then arrive
 * in another order, and an earlier version may have had no limit. */
#define RESTORED_EXCESS_DIVISOR 2
/* A restart of a task ends charges and repeats them. A started allocation therefore keeps
 * its granted bytes, and can exceed them by this part, regardless of other jobs. */
#define GRANT_MARGIN_DIVISOR 4

/* The charged arena owns this struct. */
struct memory_charge {
    struct memory_charge *next;
    struct alloc_runner *alloc; /* NULL after the end of the charge */
    const struct nm_arena *arena;
    size_t bytes;
};

static void charge_end(void *arg)
{
    struct memory_charge *charge = arg, **link;
    struct alloc_runner *alloc = nm_take(&charge->alloc);

    if (!alloc)
        return;
    for (link = &alloc->charges; *link != charge;)
        link = &(*link)->next;
    *link = charge->next;
    alloc->charged_bytes -= charge->bytes;
}

static struct memory_charge *charge_get(struct alloc_runner *alloc,
                                        struct nm_arena *arena)
{
    struct memory_charge *charge;

    for (charge = alloc->charges; charge; charge = charge->next)
        if (charge->arena == arena)
            return charge;
    charge = NM_GET(arena, struct memory_charge);
    *charge = (struct memory_charge){ alloc->charges, alloc, arena, 0 };
    nm_arena_atexit(arena, charge_end, charge);
    return alloc->charges = charge;
}

void alloc_memory_record(struct alloc_runner *alloc, struct nm_arena *arena)
{
    struct memory_charge *charge = charge_get(alloc, arena);

    alloc->charged_bytes += nm_arena_size(arena) - charge->bytes;
    charge->bytes = nm_arena_size(arena);
}

void alloc_memory_move(struct alloc_runner *alloc, struct nm_arena *from,
                       struct nm_arena *to)
{
    struct memory_charge *old = charge_get(alloc, from);

    charge_get(alloc, to)->bytes += old->bytes;
    old->bytes = 0;
}

void alloc_memory_done(struct alloc_runner *alloc)
{
    while (alloc->charges)
        charge_end(alloc->charges);
}

size_t alloc_memory_get_excess(const struct alloc_runner *alloc)
{
    size_t bytes = alloc->charged_bytes + nm_arena_size(nm_arena_of(alloc->alloc->job));
    size_t assured = ASSURED_BYTES_MIN;

    if (alloc->phase < ALLOC_DEAD && alloc->granted_bytes > alloc->charged_bytes)
        bytes += alloc->granted_bytes - alloc->charged_bytes;
    if (bytes > assured && alloc->phase < ALLOC_DEAD)
        assured = jobspec_get_assured_bytes(alloc->tg);
    return bytes - NM_MIN(bytes, assured);
}

static size_t pool_get_bytes(const struct client *client)
{
    const struct nm_node *node = client->node.desc;
    int64_t total_mb = node ? node->node_resources->memory->memory_mb : 0;

    return (size_t)NM_MAX(total_mb / POOL_DIVISOR, POOL_MIN_MB) << 20;
}

size_t alloc_memory_get_share(const struct client *client)
{
    return pool_get_bytes(client) / NEW_SHARE_DIVISOR;
}

static bool alloc_counts_as_started(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->started_ns)
            return true;
    return alloc->restored;
}

static bool alloc_fits_into_grant(const struct alloc_runner *alloc)
{
    size_t margin = alloc->granted_bytes / GRANT_MARGIN_DIVISOR;

    return alloc_counts_as_started(alloc) &&
           alloc->charged_bytes <= alloc->granted_bytes + margin;
}

static bool namespace_exceeds_share(const struct alloc_runner *alloc)
{
    size_t own = 0, others = 0, divisor = NEW_SHARE_DIVISOR;

    if (alloc_counts_as_started(alloc))
        divisor = STARTED_SHARE_DIVISOR;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        const struct alloc_runner *each = iter.val;
        size_t excess = each->phase < ALLOC_DEAD ? alloc_memory_get_excess(each) : 0;

        if (each->restored)
            excess /= RESTORED_EXCESS_DIVISOR;
        if (nm_streq(each->alloc->namespace, alloc->alloc->namespace))
            own += excess;
        else
            others += excess;
    }
    return own * divisor + others > pool_get_bytes(alloc->client);
}

int alloc_memory_charge(struct alloc_runner *alloc, struct nm_arena *arena,
                        size_t extra_bytes, struct nm_error *reterr)
{
    struct memory_charge *charge = charge_get(alloc, arena);
    size_t bytes = nm_arena_size(arena) + extra_bytes, before = alloc->charged_bytes;
    size_t excess, total;
    bool grows = bytes > charge->bytes;

    alloc->charged_bytes = before - charge->bytes + bytes;
    if (!alloc_counts_as_started(alloc))
        alloc->granted_bytes = before;
    if (!grows) /* Other jobs can use the memory of data that has become smaller. */
        alloc->granted_bytes =
            NM_MIN(alloc->granted_bytes,
                   NM_MAX(alloc->granted_bytes, before) - (charge->bytes - bytes));
    excess = alloc_memory_get_excess(alloc);
    if (grows && (!excess || !namespace_exceeds_share(alloc)))
        alloc->granted_bytes = NM_MAX(alloc->granted_bytes, alloc->charged_bytes);
    if (!grows || alloc->charged_bytes <= alloc->granted_bytes ||
        alloc_fits_into_grant(alloc)) {
        charge->bytes = bytes;
        return 0;
    }
    alloc->charged_bytes = before;
    total = excess + jobspec_get_assured_bytes(alloc->tg);
    return nm_fail(reterr, -E2BIG,
                   "the namespace has used up its share of the agent's memory on this "
                   "node: raise resources.memory of the group's tasks to more than %zu "
                   "MB in total, or use smaller templates, secrets and variables",
                   total / ASSURED_BYTES_PER_MB);
}

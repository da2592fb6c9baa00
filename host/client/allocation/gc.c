/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the folders of finished allocations (docs/internals/client.md, "Folders") while
 * the disk or its inodes are too full, or more allocations are kept than gc_max_allocs.
 * The oldest allocation is removed first. The newest failed allocation of each task group
 * is removed last, because its logs show why the group does not run. The servers are not
 * involved: the allocations remain in their state. A retained disk, and a disk that a
 * successor may still need, are never removed here. If a namespace has too many of them,
 * its new allocations wait instead. A disk without any space is reported to the
 * scheduler. */
#include <sys/statvfs.h>
#include <unistd.h>

#include "client/allocation/allocation.h"
#include "client/node/node.h"
#include "client/state/alloc_memory.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"

#define SLOW_REMOVAL_NS (10 * NM_SECOND)
#define ALLOC_STATE_BYTES (64u << 10) /* an estimate for the state of an allocation */
/* On a full disk, a namespace can retain this part of the space that is still free. */
#define FREE_SPACE_DIVISOR 2
/* The space that the start of a small task needs. */
#define START_BYTES (4u << 20)
#define START_INODES 64u
#define SPACE_RECHECK_NS (2 * NM_SECOND)

static bool gc_disk_is_full(const struct client *client)
{
    struct statvfs s;
    uint64_t usable;
    double used, inodes;

    if (statvfs(client->o.alloc_dir, &s) < 0 || !s.f_blocks)
        return false;
    /* As in df, reserved blocks count neither as used nor as available. */
    usable = s.f_blocks - s.f_bfree + s.f_bavail;
    used = 100.0 * (1.0 - (double)s.f_bavail / (double)NM_MAX(usable, 1));
    inodes = s.f_files ? 100.0 * (1.0 - (double)s.f_favail / (double)s.f_files) : 0;
    return used > client->o.gc_disk_usage_threshold ||
           inodes > client->o.gc_inode_usage_threshold;
}

static char *gc_group_key(const struct alloc_runner *alloc)
{
    return nm_asprintf("%s\n%s\n%s", alloc->alloc->namespace, alloc->alloc->job_id,
                       alloc->alloc->task_group);
}

/* Returns a map with the most recently failed allocation of each task group. */
static struct nm_map *gc_find_last_failures(const struct client *client)
{
    struct nm_map *failures = nm_map_new();

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;
        const struct alloc_runner *other;
        _cleanup_free_ char *key = NULL;

        if (alloc->phase != ALLOC_DEAD || !nm_state_is(alloc->status, NM_ALLOC_FAILED))
            continue;
        key = gc_group_key(alloc);
        other = nm_map_get(failures, key);
        if (!other || other->dead_ns < alloc->dead_ns)
            nm_map_put(failures, key, alloc);
    }
    return failures;
}

static bool gc_is_last_failure(const struct nm_map *failures,
                               const struct alloc_runner *alloc)
{
    _cleanup_free_ char *key = NULL;

    if (!nm_state_is(alloc->status, NM_ALLOC_FAILED))
        return false;
    key = gc_group_key(alloc);
    return nm_map_get(failures, key) == alloc;
}

static bool gc_is_removing(const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_DESTROYING ||
           (alloc->phase == ALLOC_DEAD && alloc->destroy);
}

/* Returns true if gc_parallel_destroys allows no further removal. Slow removals do not
 * count, because a task can hold the lock of a folder that it has received. */
static bool gc_is_busy(const struct client *client)
{
    int64_t since_ns = env_mono(client->env) - SLOW_REMOVAL_NS;
    size_t n = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        n += gc_is_removing(alloc) && alloc->destroy_ns > since_ns;
    }
    return n >= (size_t)client->o.gc_parallel;
}

static bool gc_is_candidate(const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_DEAD && !alloc->destroy && !alloc->dirty &&
           !alloc_retains_disk(alloc);
}

/* Returns the next allocation to remove, or NULL. If `namespace` is not NULL, returns
 * only its large allocations. */
static struct alloc_runner *gc_find_next(const struct client *client,
                                         const struct nm_map *failures,
                                         const char *namespace, size_t *ret_destroying)
{
    struct alloc_runner *best = NULL;
    bool best_kept = false;

    *ret_destroying = 0;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;
        bool kept;

        *ret_destroying += gc_is_removing(alloc);
        if (!gc_is_candidate(alloc))
            continue;
        if (namespace && !(nm_streq(alloc->alloc->namespace, namespace) &&
                           alloc_memory_get_excess(alloc)))
            continue;
        kept = gc_is_last_failure(failures, alloc);
        if ((!best || kept < best_kept ||
             (kept == best_kept && alloc->dead_ns < best->dead_ns)) &&
            !alloc_disk_is_awaited(alloc)) {
            best = alloc;
            best_kept = kept;
        }
    }
    return best;
}

static void gc_remove(struct alloc_runner *alloc, const char *reason)
{
    log_info(CLIENT_LOG, "deleting the data of an allocation", "alloc_id", alloc->id,
             "reason", reason, NULL);
    alloc_runner_destroy(alloc);
}

static void gc_run(struct client *client)
{
    bool full = gc_disk_is_full(client);
    _cleanup_(nm_map_freep) struct nm_map *failures = NULL;
    size_t destroying;

    if ((!full && nm_map_count(client->allocs) <= (size_t)client->o.gc_max_allocs) ||
        gc_is_busy(client))
        return;
    failures = gc_find_last_failures(client);
    for (;;) {
        struct alloc_runner *alloc = gc_find_next(client, failures, NULL, &destroying);

        if (!alloc || gc_is_busy(client) ||
            !(full || nm_map_count(client->allocs) - destroying >
                          (size_t)client->o.gc_max_allocs))
            return;
        gc_remove(alloc, full ? "the disk is full" : "too many allocations");
    }
}

/* Returns the namespace whose removable allocations keep the most memory, or NULL if
 * those of all namespaces together fit into one share. */
static const char *gc_find_largest_namespace(const struct client *client)
{
    _cleanup_(nm_map_freep) struct nm_map *sums = nm_map_new();
    const char *largest = NULL;
    size_t total = 0, largest_sum = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;
        size_t sum, excess = gc_is_candidate(alloc) ? alloc_memory_get_excess(alloc) : 0;

        if (!excess || alloc_disk_is_awaited(alloc))
            continue;
        total += excess;
        sum = (uintptr_t)nm_map_get(sums, alloc->alloc->namespace) + excess;
        nm_map_put(sums, alloc->alloc->namespace, (void *)(uintptr_t)sum);
        if (sum > largest_sum) {
            largest_sum = sum;
            largest = alloc->alloc->namespace;
        }
    }
    return total > alloc_memory_get_share(client) ? largest : NULL;
}

/* Removes large ended allocations, because they reserve nothing. */
static void gc_limit_memory(struct client *client)
{
    const char *namespace;
    size_t destroying;

    while ((namespace = gc_find_largest_namespace(client)) != NULL) {
        _cleanup_(nm_map_freep) struct nm_map *failures = gc_find_last_failures(client);
        struct alloc_runner *next =
            gc_find_next(client, failures, namespace, &destroying);

        if (!next)
            return;
        gc_remove(next, "ended allocations use too much memory");
    }
}

/* ---- retained disks ---------------------------------------------------------------- */

struct retained_usage {
    double disk_mb; /* requested, not measured */
    size_t memory_bytes;
};

static int64_t alloc_get_disk_mb(const struct alloc_runner *alloc)
{
    return alloc->tg->ephemeral_disk ? alloc->tg->ephemeral_disk->size_mb : 0;
}

/* Sums the ended allocations that cannot be removed. A disk does not count if its
 * successor has reserved the space, so that two successors do not wait for each other. */
static struct retained_usage gc_sum_retained(const struct client *client,
                                             const char *namespace)
{
    _cleanup_(nm_map_freep) struct nm_map *reserved = nm_map_new();
    struct retained_usage usage = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *source = alloc_find_awaited_disk(iter.val);

        if (source && alloc_get_disk_mb(source) <= alloc_get_disk_mb(iter.val))
            nm_map_put(reserved, source->id, iter.val);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->phase != ALLOC_DEAD || alloc->destroy ||
            !nm_streq(alloc->alloc->namespace, namespace) || !alloc_retains_disk(alloc) ||
            nm_map_get(reserved, alloc->id))
            continue;
        usage.disk_mb += (double)alloc_get_disk_mb(alloc);
        usage.memory_bytes += ALLOC_STATE_BYTES + alloc->charged_bytes +
                              nm_arena_size(nm_arena_of(alloc->alloc->job));
    }
    return usage;
}

/* Returns the name of the resource for which the allocation must wait, or NULL. */
static const char *gc_find_exceeded_share(struct alloc_runner *alloc)
{
    const struct client *client = alloc->client;
    const struct alloc_runner *source = alloc_find_awaited_disk(alloc);
    struct retained_usage usage;
    struct statvfs disk;
    bool adds_disk;

    /* A stopped allocation only passes the data on to its successor. */
    if (!jobspec_group_passes_disk(alloc->tg) || alloc->has_data || alloc->ending)
        return NULL;
    adds_disk = !source || !alloc_has_started(source) || !alloc_retains_disk(source) ||
                alloc_get_disk_mb(source) < alloc_get_disk_mb(alloc);
    usage = gc_sum_retained(client, alloc->alloc->namespace);
    /* A replacement needs a limit, too, because its definition can be larger. */
    if (usage.memory_bytes > alloc_memory_get_share(client) * (adds_disk ? 1 : 2))
        return "memory";
    if (adds_disk && gc_disk_is_full(client) &&
        statvfs(client->o.alloc_dir, &disk) == 0 &&
        usage.disk_mb * FREE_SPACE_DIVISOR >
            (double)(disk.f_bavail * disk.f_frsize >> 20))
        return "disk space";
    return NULL;
}

bool gc_delay_alloc(struct alloc_runner *alloc)
{
    const char *resource = gc_find_exceeded_share(alloc);

    if (resource && !alloc->awaits_disk_share) {
        _cleanup_free_ char *text = nm_asprintf(
            "Ended allocations of this namespace with sticky or migrating disks use too "
            "much %s on this node. To delete their data, purge their jobs. \"nomad "
            "system gc\" also removes ended jobs of all other namespaces",
            resource);

        for (size_t i = 0; i < alloc->tasks_n; i++)
            task_runner_message(alloc->tasks[i], "Waiting for resources", text);
    }
    alloc->awaits_disk_share = resource != NULL;
    return alloc->awaits_disk_share;
}

/* Runs at intervals, because no event reports that the disk has space again. */
static void gc_wake_delayed(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (alloc->awaits_disk_share && alloc->phase == ALLOC_AWAITS_PREVIOUS &&
            !gc_find_exceeded_share(alloc))
            alloc_runner_changed(alloc);
    }
}

/* ---- a disk without space ---------------------------------------------------------- */

static bool gc_disk_lacks_space(const struct client *client)
{
    /* The margin keeps small changes from registering the node again and again. */
    uint64_t factor = client->lacks_space ? 2 : 1, free_blocks;
    struct statvfs disk;

    if (statvfs(client->o.alloc_dir, &disk) < 0 || !disk.f_blocks)
        return false;
    free_blocks = geteuid() == 0 ? disk.f_bfree : disk.f_bavail;
    return free_blocks * disk.f_frsize < factor * START_BYTES ||
           (disk.f_files && disk.f_favail < factor * START_INODES);
}

/* Polls while space is missing, because no event reports that files were deleted. */
static void gc_report_space(void *arg)
{
    struct client *client = arg;
    bool lacks_space = gc_disk_lacks_space(client);
    const char *text = lacks_space ? "The disk is full: the scheduler avoids this node"
                                   : "The disk has free space again";

    if (lacks_space)
        env_timer(client->env, &client->space_timer, SPACE_RECHECK_NS, gc_report_space,
                  client);
    if (lacks_space == client->lacks_space)
        return;
    client->lacks_space = lacks_space;
    node_event(client, "Storage", text, "path", client->o.alloc_dir);
    node_schedule_register(client);
}

/* ---- schedule ---------------------------------------------------------------------- */

static void gc_on_timer(void *arg)
{
    struct client *client = arg;

    gc_limit_memory(client);
    gc_run(client);
    gc_wake_delayed(client);
    gc_report_space(client);
    env_timer(client->env, &client->gc_timer, client->o.gc_interval_ns, gc_on_timer,
              client);
}

void gc_start(struct client *client)
{
    gc_report_space(client);
    env_timer(client->env, &client->gc_timer, client->o.gc_interval_ns, gc_on_timer,
              client);
}

void gc_stop(struct client *client)
{
    env_timer_cancel(client->env, &client->gc_timer);
    env_timer_cancel(client->env, &client->space_timer);
}

void gc_schedule(struct client *client)
{
    if (client->stopping)
        return;
    gc_report_space(client);
    gc_limit_memory(client);
    if (nm_map_count(client->allocs) > (size_t)client->o.gc_max_allocs)
        gc_run(client);
}

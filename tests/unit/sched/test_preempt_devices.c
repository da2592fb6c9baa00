/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which allocations are preempted for devices. The expected choices were recorded
 * from Nomad 2.0.5 with random jobs. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "sched/node/devices.h"
#include "sched/preempt.h"

struct world {
    struct store *st;
    struct nm_arena *arena;
    struct cluster_view v;
    struct sched_context c;
    struct nm_node *node;
};

static void node_add_devices(struct world *world, const char *name, int units)
{
    struct nm_node_device_resource *device =
        NM_NEW(world->arena, nm_node_device_resource);

    device->vendor = "acme";
    device->type = "gpu";
    device->name = name;
    for (int i = 0; i < units; i++) {
        struct nm_node_device *node_device = NM_NEW(world->arena, nm_node_device);

        node_device->id = nm_arena_printf(world->arena, "%s%d", name, i);
        node_device->healthy = true;
        nm_list_push(world->arena, &device->instances, node_device);
    }
    nm_list_push(world->arena, &world->node->node_resources->devices, device);
}

static struct nm_job *job_new_with_priority(struct world *world, const char *id,
                                            int64_t priority)
{
    struct nm_job *job = NM_NEW(world->arena, nm_job);
    struct nm_task_group *tg = NM_NEW(world->arena, nm_task_group);

    job->id = id;
    job->namespace = "default";
    job->priority = priority;
    tg->name = "g";
    nm_list_push(world->arena, &job->task_groups, tg);
    return job;
}

/* Adds allocation `id`, which uses the devices from..from+n-1 of group `name`. */
static void alloc_add_with_devices(struct world *world, const char *id, int64_t priority,
                                   const char *name, int from, int n)
{
    struct nm_alloc *al = NM_NEW(world->arena, nm_alloc);
    struct nm_allocated_task_resources *resources =
        NM_NEW(world->arena, nm_allocated_task_resources);
    struct nm_allocated_device_resource *device =
        NM_NEW(world->arena, nm_allocated_device_resource);
    const struct store_alloc *row;

    al->job = job_new_with_priority(world, id, priority);
    al->id = al->job_id = id;
    al->namespace = "default";
    al->node_id = "n";
    al->task_group = "g";
    al->desired_status = "run";
    al->client_status = "running";
    al->allocated_resources = NM_NEW(world->arena, nm_allocated_resources);
    device->vendor = "acme";
    device->type = "gpu";
    device->name = name;
    for (int i = from; i < from + n; i++)
        nm_strings_push(world->arena, &device->device_ids,
                        nm_arena_printf(world->arena, "%s%d", name, i));
    nm_list_push(world->arena, &resources->devices, device);
    nm_dict_put(world->arena, &al->allocated_resources->tasks, "t", resources);
    row = store_alloc_make(world->v.st, al);
    view_set_record(&world->v, row);
    store_alloc_unref(row);
}

/* Returns the IDs of the allocations to preempt, or "-" if preemption cannot free enough
 * devices. */
static const char *find_victims(struct world *world, int64_t priority, const char *device,
                                uint64_t count)
{
    struct nm_job *job = job_new_with_priority(world, "new", priority);
    struct nm_task_group *tg = job->task_groups.v[0];
    struct nm_task *task = NM_NEW(world->arena, nm_task);
    struct nm_requested_device *ask = NM_NEW(world->arena, nm_requested_device);
    struct victim_search search = { .context = &world->c,
                                    .arena = world->arena,
                                    .job = job,
                                    .slot = view_find_slot(&world->v, "n") };
    struct nm_buf buffer = { 0 };
    const char *text;
    nm_list got = { 0 };

    ask->name = device;
    ask->count = count;
    task->name = "t";
    task->resources = NM_NEW(world->arena, nm_resources);
    nm_list_push(world->arena, &task->resources->devices, ask);
    nm_list_push(world->arena, &tg->tasks, task);
    if (!preempt_find_device_victims(&search, tg, &got))
        return "-";
    for (uint32_t i = 0; i < got.n; i++)
        nm_buf_printf(&buffer, "%s ", ((struct store_alloc *)got.v[i])->id);
    text = nm_arena_str(world->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static int preemption_set_up(void **state)
{
    struct world *world = nm_alloc(sizeof *world);

    world->arena = nm_arena_new();
    world->st = store_new();
    view_init(&world->v, world->st);
    world->c.arena = world->arena;
    world->c.v = &world->v;
    world->c.slice = UINT64_MAX; /* no pauses */
    world->node = NM_NEW(world->arena, nm_node);
    world->node->id = "n";
    world->node->status = "ready";
    world->node->node_resources = NM_NEW(world->arena, nm_node_resources);
    world->node->reserved_resources = NM_NEW(world->arena, nm_node_reserved_resources);
    node_add_devices(world, "small", 4);
    node_add_devices(world, "big", 2);
    view_set_node(&world->v, world->node);
    *state = world;
    return 0;
}

static int preemption_tear_down(void **state)
{
    struct world *world = *state;

    view_done(&world->v);
    store_free(world->st);
    nm_arena_free(world->arena);
    free(world);
    return 0;
}

static void lowest_priority_allocs_are_preempted(void **state)
{
    struct world *world = *state;

    /* all devices are free */
    assert_string_equal(find_victims(world, 80, "acme/gpu/small", 4), "");
    alloc_add_with_devices(world, "a", 50, "small", 0, 1);
    alloc_add_with_devices(world, "b", 20, "small", 1, 1);
    alloc_add_with_devices(world, "c", 30, "small", 2, 2);
    assert_string_equal(find_victims(world, 80, "acme/gpu/small", 1), "b ");
    assert_string_equal(find_victims(world, 80, "acme/gpu/small", 2),
                        "c "); /* one device of b does not suffice, the two of c do */
    assert_string_equal(find_victims(world, 39, "acme/gpu/small", 2),
                        "-"); /* the priority must be higher by at least 10 */
    assert_string_equal(find_victims(world, 40, "acme/gpu/small", 3), "c b ");
    assert_string_equal(find_victims(world, 80, "acme/gpu/small", 5), "-");
}

static void cheapest_device_group_is_preempted(void **state)
{
    struct world *world = *state;

    alloc_add_with_devices(world, "a", 20, "small", 0, 2);
    alloc_add_with_devices(world, "b", 30, "small", 2, 2);
    alloc_add_with_devices(world, "c", 40, "big", 0, 2);
    assert_string_equal(find_victims(world, 80, "gpu", 2), "a ");
    assert_string_equal(find_victims(world, 80, "acme/gpu/big", 1), "c ");
    assert_string_equal(find_victims(world, 80, "acme/gpu", 3), "a b ");
}

/* Counts the free devices as the device allocator does. */
static int64_t count_free_devices(struct world *world)
{
    const struct view_node *node = &world->v.node[view_find_slot(&world->v, "n")];
    const nm_list *groups = &node->node->node_resources->devices;
    struct node_devices devices;
    int64_t sum = 0;

    devices_init(&devices, &world->c, node->node, world->arena);
    for (uint32_t i = 0; i < node->n; i++)
        devices_add(&devices, store_alloc_open(node->allocs[i])->allocated_resources);
    for (uint32_t i = 0; i < groups->n; i++)
        sum += (int64_t)devices_count_free(&devices, &(struct nm_requested_device){ 0 },
                                           groups->v[i]);
    return sum;
}

/* Allocations are added and removed, and devices that they use disappear from the
 * node. */
static void view_never_underestimates_free_devices(void **state)
{
    struct world *world = *state;
    uint64_t seed = 11;
    struct nm_rng rng;

    nm_rng_seed(&rng, seed);
    for (int step = 0; step < 3000; step++) {
        int which = (int)nm_rng_below(&rng, 6);
        const char *id = nm_arena_printf(world->arena, "a%d", which);
        uint64_t what = nm_rng_below(&rng, 8);
        int64_t counted;
        uint32_t slot;

        if (what == 0) {
            world->node = NM_SHALLOW(world->arena, nm_node, world->node);
            world->node->node_resources = NM_NEW(world->arena, nm_node_resources);
            node_add_devices(world, "small", (int)nm_rng_below(&rng, 5));
            node_add_devices(world, "big", (int)nm_rng_below(&rng, 3));
            view_set_node(&world->v, world->node);
        } else if (what < 4) {
            view_remove_alloc(&world->v, id);
        } else {
            alloc_add_with_devices(world, id, 50, which < 4 ? "small" : "big", which % 4,
                                   1);
        }
        slot = view_find_slot(&world->v, "n");
        counted = world->v.devices[slot] - world->v.used_devices[slot];
        if (counted < count_free_devices(world))
            fail_msg("seed %llu, step %d: %lld counted, %lld free",
                     (unsigned long long)seed, step, (long long)counted,
                     (long long)count_free_devices(world));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(lowest_priority_allocs_are_preempted,
                                        preemption_set_up, preemption_tear_down),
        cmocka_unit_test_setup_teardown(cheapest_device_group_is_preempted,
                                        preemption_set_up, preemption_tear_down),
        cmocka_unit_test_setup_teardown(view_never_underestimates_free_devices,
                                        preemption_set_up, preemption_tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which quota limits another allocation would exceed, and the validation of
 * quotas. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "jobspec/quota.h"

struct world {
    struct nm_arena *arena;
    struct nm_quota_spec *spec;
    struct nm_quota_limit *limit;
    struct nm_task_group *tg;
    struct nm_task *task;
    struct quota_use use;
    bool no_max; /* memory oversubscription is disabled */
};

static void world_init(struct world *world)
{
    *world = (struct world){ .arena = nm_arena_new() };
    world->spec = NM_NEW(world->arena, nm_quota_spec);
    world->spec->name = "team";
    world->limit = NM_NEW(world->arena, nm_quota_limit);
    world->limit->region = "global";
    world->limit->region_limit = NM_NEW(world->arena, nm_quota_resources);
    nm_list_push(world->arena, &world->spec->limits, world->limit);
    world->tg = NM_NEW(world->arena, nm_task_group);
    world->task = NM_NEW(world->arena, nm_task);
    world->task->resources = NM_NEW(world->arena, nm_resources);
    world->task->resources->cpu = 500;
    world->task->resources->memory_mb = 256;
    nm_list_push(world->arena, &world->tg->tasks, world->task);
}

static void world_done(struct world *world)
{
    quota_use_done(&world->use);
    nm_arena_free(world->arena);
}

static void world_add_alloc(struct world *world, const char *pool)
{
    struct resource_amounts need = res_of_group(world->tg, true);

    quota_use_add(&world->use, pool, &need, world->tg, 1);
}

/* Returns all limits that another allocation would exceed, one in each line. */
static const char *exceeded_limits(struct world *world, const char *pool)
{
    struct quota_ask one = { pool, world->tg, !world->no_max, NULL };
    const struct quota_use *use = &world->use;
    nomad_strings strings = { 0 };
    const char *out = "";

    quota_find_exceeded(world->limit, &use, 1, &one, world->arena, &strings);
    for (uint32_t i = 0; i < strings.n; i++)
        out = nm_arena_printf(world->arena, "%s%s%s", out, i ? "\n" : "", strings.v[i]);
    return out;
}

static void add_device(struct world *world, nm_list *to, const char *name, uint64_t n)
{
    struct nm_requested_device *device = NM_NEW(world->arena, nm_requested_device);

    device->name = name;
    device->count = n;
    nm_list_push(world->arena, to, device);
}

static void resource_limits_are_checked(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    assert_string_equal(exceeded_limits(&world, "default"), ""); /* 0 means no limit */
    world.limit->region_limit->cpu = 1000;
    world.limit->region_limit->memory_mb = 512;
    world_add_alloc(&world, "default");
    /* the limit itself can be reached */
    assert_string_equal(exceeded_limits(&world, "default"), "");
    /* the limit applies to the sum of all pools */
    world_add_alloc(&world, "other");
    assert_string_equal(exceeded_limits(&world, "default"),
                        "cpu exhausted (1500 needed > 1000 limit)\n"
                        "memory exhausted (768 needed > 512 limit)");
    world.limit->region_limit->cpu = 0;
    world.limit->region_limit->memory_mb = -1;
    assert_string_equal(exceeded_limits(&world, "default"),
                        "memory exhausted (768 needed > 0 limit)");
    /* a limit does not matter if the job does not use the resource */
    world.task->resources->memory_mb = 0;
    assert_string_equal(exceeded_limits(&world, "default"), "");
    world.limit->region_limit->cores = 2;
    world.task->resources->cores = 3;
    assert_string_equal(exceeded_limits(&world, "default"),
                        "cores exhausted (3 needed > 2 limit)");
    world.task->resources->cores = 0;
    world.limit->region_limit->memory_max_mb = 4000;
    world.task->resources->memory_max_mb = -1;
    assert_string_equal(exceeded_limits(&world, "default"),
                        "memory_max exhausted (all of a node needed > 4000 limit)");
    world.limit->region_limit->memory_mb = 0;
    world.task->resources->memory_mb = 256;
    world.task->resources->memory_max_mb = 5000;
    assert_string_equal(exceeded_limits(&world, "default"),
                        "memory_max exhausted (5512 needed > 4000 limit)");
    world.no_max = true; /* memory_max is ignored without oversubscription */
    assert_string_equal(exceeded_limits(&world, "default"), "");
    world.task->resources->memory_max_mb = -1;
    assert_string_equal(exceeded_limits(&world, "default"), "");
    world_done(&world);
}

static void pool_limits_are_checked(void **state)
{
    struct world world;
    struct nm_node_pool_limit *limit;

    (void)state;
    world_init(&world);
    limit = NM_NEW(world.arena, nm_node_pool_limit);
    limit->node_pool = "gpu";
    limit->cpu = 600;
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, limit);
    world_add_alloc(&world, "gpu");
    assert_string_equal(exceeded_limits(&world, ""), "");
    assert_string_equal(exceeded_limits(&world, "gpu"),
                        "cpu exhausted (1000 needed > 600 limit of node pool gpu)");
    limit->node_pool = "default"; /* the default pool of jobs */
    world_add_alloc(&world, NULL);
    assert_string_equal(exceeded_limits(&world, ""),
                        "cpu exhausted (1000 needed > 600 limit of node pool default)");
    world_done(&world);
}

static void cores_do_not_avoid_a_cpu_limit(void **state)
{
    struct nm_node_pool_limit *pool;
    struct world world;

    (void)state;
    world_init(&world);
    world.task->resources->cpu = 0;
    world.task->resources->cores = 16;
    assert_string_equal(exceeded_limits(&world, "gpu"), "");
    world.limit->region_limit->cpu = 1000;
    assert_string_equal(exceeded_limits(&world, "gpu"),
                        "cores not allowed, because only cpu is limited: request cpu, or "
                        "add a limit for cores to region_limit of the quota");
    world.limit->region_limit->cores = 16;
    assert_string_equal(exceeded_limits(&world, "gpu"), "");
    pool = NM_NEW(world.arena, nm_node_pool_limit);
    pool->node_pool = "gpu";
    pool->cpu = 600;
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, pool);
    assert_non_null(strstr(exceeded_limits(&world, "gpu"), "for cores to node_pool gpu"));
    assert_string_equal(exceeded_limits(&world, "default"), "");
    world_done(&world);
}

static void pool_all_does_not_avoid_a_pool_limit(void **state)
{
    struct nm_node_pool_limit *pool;
    struct world world;

    (void)state;
    world_init(&world);
    assert_string_equal(exceeded_limits(&world, "all"), "");
    pool = NM_NEW(world.arena, nm_node_pool_limit);
    pool->node_pool = "gpu";
    pool->cpu = 600;
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, pool);
    assert_non_null(strstr(exceeded_limits(&world, "all"), "add node_pool \"all\" to"));
    pool->node_pool = "all";
    assert_string_equal(exceeded_limits(&world, "all"), "");
    world_done(&world);
}

static void device_limits_match_by_name(void **state)
{
    static const struct {
        const char *asked, *limited;
        bool counts;
    } v[] = {
        { "gpu", "gpu", true },
        { "gpu", "nvidia/gpu/1080ti", true }, /* the device can be of this kind */
        { "nvidia/gpu", "gpu", true },
        { "nvidia/gpu/1080ti", "nvidia/gpu", true },
        { "nvidia/gpu/1080ti", "nvidia/gpu/a100", false },
        { "amd/gpu", "nvidia/gpu", false },
        { "fpga", "gpu", false },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(v); i++) {
        struct world world;
        const char *expect;

        world_init(&world);
        add_device(&world, &world.task->resources->devices, v[i].asked, 1);
        add_device(&world, &world.limit->region_limit->devices, v[i].limited, 1);
        assert_string_equal(exceeded_limits(&world, "default"), "");
        world_add_alloc(&world, "default");
        expect = nm_arena_printf(world.arena, "%s exhausted (2 needed > 1 limit)",
                                 v[i].limited);
        assert_string_equal(exceeded_limits(&world, "default"),
                            v[i].counts ? expect : "");
        world_done(&world);
    }
}

static void overlap_leaves_the_maximum_of_each_resource(void **state)
{
    struct quota_device one = { "gpu", 1 }, two = { "gpu", 2 };
    struct quota_pool pools[] = {
        { "a", { .cpu = 10, .memory = 30 }, 1, &two, 1 },
        { "a", { .cpu = 30, .memory = 20 }, 1, NULL, 0 },
        { "b", { .cpu = 20, .memory = 40 }, 1, &one, 1 },
    };
    const struct quota_use allocs[] = { { &pools[0], 1 },
                                        { &pools[1], 1 },
                                        { &pools[2], 1 } };
    struct nm_node_pool_limit pool_limit = { .node_pool = "a" };
    struct nm_requested_device gpu = { .name = "gpu" };
    struct quota_use overlap = { 0 };
    const struct nm_quota_resources *region;
    const struct nm_node_pool_limit *pool;
    struct world world;

    (void)state;
    world_init(&world);
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, &pool_limit);
    nm_list_push(world.arena, &world.limit->region_limit->devices, &gpu);
    quota_use_add_overlap(&overlap, allocs, NM_COUNT(allocs));
    region = quota_report_use(world.limit, &(const struct quota_use *){ &overlap }, 1,
                              world.arena)
                 ->region_limit;
    pool = region->node_pools.v[0];
    assert_int_equal(region->cpu, 60 - 30);
    assert_int_equal(region->memory_mb, 90 - 40);
    assert_int_equal(NM_AT(nm_requested_device, region->devices, 0)->count, 3 - 2);
    assert_int_equal(pool->cpu, 40 - 30);
    assert_int_equal(pool->memory_mb, 50 - 30);
    quota_use_done(&overlap);
    world_done(&world);
}

static void storage_limits_are_read(void **state)
{
    struct nm_node_pool_limit *limit;
    struct world world;

    (void)state;
    world_init(&world);
    assert_int_equal(quota_variables_limit(world.limit), 0);
    world.limit->variables_limit = 3;
    assert_int_equal(quota_variables_limit(world.limit), 3 << 20);
    world.limit->region_limit->storage = NM_NEW(world.arena, nm_quota_storage);
    world.limit->region_limit->storage->variables_mb =
        -1; /* the newer member takes precedence */
    world.limit->region_limit->storage->host_volumes_mb = 5;
    assert_true(quota_variables_limit(world.limit) < 0);
    assert_int_equal(quota_host_volumes_limit(world.limit, NULL), 5 << 20);
    assert_int_equal(quota_host_volumes_limit(world.limit, "default"), 0);
    limit = NM_NEW(world.arena, nm_node_pool_limit);
    limit->node_pool = "gpu";
    limit->storage = NM_NEW(world.arena, nm_quota_storage);
    limit->storage->host_volumes_mb = 2;
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, limit);
    assert_int_equal(quota_host_volumes_limit(world.limit, "gpu"), 2 << 20);
    assert_int_equal(quota_host_volumes_limit(world.limit, "default"), 0);
    world_done(&world);
}

static const char *validation_error(struct world *world)
{
    struct nm_error error = { 0 };

    return quota_validate(world->spec, world->arena, &error) < 0
               ? nm_arena_str(world->arena, error.what)
               : "";
}

static void invalid_quota_is_rejected(void **state)
{
    struct world world;
    struct nm_node_pool_limit *limit;

    (void)state;
    world_init(&world);
    assert_string_equal(validation_error(&world), "");
    world.spec->name = "a team";
    assert_non_null(strstr(validation_error(&world), "invalid name"));
    world.spec->name = "team";
    limit = NM_NEW(world.arena, nm_node_pool_limit);
    limit->node_pool = "gpu";
    limit->cpu = 600;
    nm_list_push(world.arena, &world.limit->region_limit->node_pools, limit);
    assert_string_equal(validation_error(&world), "");
    world.limit->region_limit->cpu = 500;
    assert_non_null(strstr(validation_error(&world), "is above that of the region"));
    world.limit->region_limit->cpu = 0;
    limit->numa = NM_NEW(world.arena, nm_numa);
    assert_non_null(strstr(validation_error(&world), "cannot limit numa"));
    limit->numa = NULL;
    nm_list_push(world.arena, &world.spec->limits, world.limit);
    assert_non_null(strstr(validation_error(&world), "region \"global\" has two limits"));
    world.spec->limits.n = 0;
    assert_non_null(strstr(validation_error(&world), "at least one quota limit"));
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(resource_limits_are_checked),
        cmocka_unit_test(pool_limits_are_checked),
        cmocka_unit_test(cores_do_not_avoid_a_cpu_limit),
        cmocka_unit_test(pool_all_does_not_avoid_a_pool_limit),
        cmocka_unit_test(device_limits_match_by_name),
        cmocka_unit_test(overlap_leaves_the_maximum_of_each_resource),
        cmocka_unit_test(storage_limits_are_read),
        cmocka_unit_test(invalid_quota_is_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

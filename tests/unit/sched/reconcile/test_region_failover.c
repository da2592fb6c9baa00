/* SPDX-License-Identifier: Apache-2.0 */
/* Groups that also run the allocations of unreachable regions. */
#include "world.h"

/* Registers the job in region "west" with `own` allocations; region "east" has three. */
static void register_job(struct world *world, int64_t own)
{
    static const char *const names[] = { "west", "east" };
    struct nm_job *job = job_new("service", own);
    struct nm_arena *arena = nm_arena_of(job);
    const int64_t counts[] = { own, 3 };

    job->region = "west";
    job->multiregion = NM_NEW(arena, nm_multiregion);
    job->multiregion->failover = NM_NEW(arena, nm_multiregion_failover);
    for (size_t i = 0; i < NM_COUNT(names); i++) {
        struct nm_multiregion_region *region = NM_NEW(arena, nm_multiregion_region);

        region->name = names[i];
        region->count = counts[i];
        nm_list_push(arena, &job->multiregion->regions, region);
    }
    job_add_update(job, 3, 0);
    world_put_job(world, job);
}

/* Stores that the regions are unreachable; NULL: none is. */
static void set_lost_region(struct world *world, const char *region)
{
    struct nm_job_failover *failover = NM_MAKE(nm_job_failover);

    failover->namespace = "default";
    failover->job_id = "j";
    if (region)
        nm_strings_push(nm_arena_of(failover), &failover->regions, region);
    failover->modify_index = ++world->index;
    store_begin(world->st, world->index);
    store_put(world->st, STORE_JOB_FAILOVERS, failover);
    store_end(world->st);
    nm_unref(failover);
}

static void a_lost_region_is_replaced(void **state)
{
    const struct nm_alloc *more;
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 3);
    register_job(&world, 2);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 2);
    assert_string_equal(world_find_alloc(&world, 0)->desired_description, "");

    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world_desired_updates(&world)->place, 3);
    assert_int_equal(world_count_running(&world), 5);
    more = world_find_alloc(&world, 2);
    assert_string_equal(more->desired_description,
                        "alloc runs instead of one in an unreachable region: east");
    assert_string_equal(world_find_alloc(&world, 1)->desired_description, "");
    assert_int_equal(store_job(world.st, "default", "j")->version, 0);

    set_lost_region(&world, NULL);
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world_desired_updates(&world)->stop, 3);
    assert_int_equal(world_count_running(&world), 2);
    assert_non_null(world_find_alloc(&world, 0));
    assert_non_null(world_find_alloc(&world, 1));
    world_done(&world);
}

/* A region that runs allocations only for the others deploys them on its own. */
static void a_region_without_allocations_helps(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    register_job(&world, 0);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 0);
    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world_count_running(&world), 3);
    assert_string_equal(world.out.plan->deployment->status, "running");
    world_done(&world);
}

static void a_held_update_does_not_prevent_the_failover(void **state)
{
    static const char *const statuses[] = { "running", "pending", "paused", "failed" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(statuses); i++) {
        _cleanup_unref_ struct nm_deployment *deployment = NULL;
        struct world world;
        struct nm_job *job;

        world_init(&world);
        world_add_nodes(&world, 3);
        register_job(&world, 2);
        job = world_copy_job(&world);
        job->stable = true;
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        job = world_copy_job(&world);
        job->stable = false;
        job_add_update(job, 1, 1);
        job_task(job)->resources->memory_mb++;
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        deployment = NM_COPY(NULL, nm_deployment, world_latest_deployment(&world));
        deployment->status = statuses[i];
        store_put_deployment(world.st, ++world.index, deployment);

        set_lost_region(&world, "east");
        world_evaluate_job(&world, "region-failover");
        assert_int_equal(world.out.placed.n, 3);
        assert_true(world_find_alloc(&world, 4)->job->stable);
        world_evaluate_job(&world, "region-failover");
        assert_int_equal(world.out.placed.n, 0);
        world_done(&world);
    }
}

static void start_rollout(struct world *world)
{
    _cleanup_unref_ struct nm_rollout *rollout = NM_MAKE(nm_rollout);

    rollout->namespace = "default";
    rollout->job_id = "j";
    rollout->version = store_job(world->st, "default", "j")->version;
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_ROLLOUTS, rollout);
    store_end(world->st);
    world_evaluate_job(world, "job-register");
}

/* Replaces the job by a stable version, and that by an update that waits for a region. */
static void hold_update(struct world *world, struct nm_job *job)
{
    job->stable = true;
    world_put_job(world, job);
    job = world_copy_job(world);
    job->stable = false;
    job_task(job)->resources->memory_mb++;
    world_put_job(world, job);
    start_rollout(world);
}

/* The stable version has the count 0, and one node must take several allocations. */
static void a_standby_region_places_all_during_an_update(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    register_job(&world, 0);
    hold_update(&world, world_copy_job(&world));

    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world.out.placed.n, 3);
    assert_true(world_find_alloc(&world, 2)->job->stable);
    world_done(&world);
}

static void a_standby_region_follows_spread_targets_during_an_update(void **state)
{
    struct nm_spread_target *target;
    struct nm_spread *spread;
    struct nm_arena *arena;
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    world_put_node(&world, node_new("a"));
    world_put_node(&world, node_new("b"));
    register_job(&world, 0);
    job = world_copy_job(&world);
    arena = nm_arena_of(job);
    target = NM_NEW(arena, nm_spread_target);
    target->value = "b";
    target->percent = 100;
    spread = NM_NEW(arena, nm_spread);
    spread->attribute = "${node.unique.id}";
    spread->weight = 100;
    nm_list_push(arena, &spread->spread_target, target);
    nm_list_push(arena, &job->spreads, spread);
    hold_update(&world, job);

    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world_count_on_node(&world, "b"), 3);
    assert_true(world_find_alloc(&world, 2)->job->stable);
    world_done(&world);
}

/* The dependency runs the stable version, which must be enough for the next group. */
static void check_order_during_an_update(bool has_failed)
{
    struct nm_dependency *dependency;
    struct nm_task_group *after;
    struct nm_job_order *order;
    struct nm_arena *arena;
    struct world world;
    struct nm_job *job;

    world_init(&world);
    world_add_nodes(&world, 3);
    register_job(&world, 0);
    job = world_copy_job(&world);
    arena = nm_arena_of(job);
    after = NM_COPY(arena, nm_task_group, job_group(job));
    after->name = "after";
    dependency = NM_NEW(arena, nm_dependency);
    dependency->group = "g";
    dependency->condition = "started";
    nm_list_push(arena, &after->depends_on, dependency);
    nm_list_push(arena, &job->task_groups, after);
    hold_update(&world, job);
    if (has_failed) {
        _cleanup_unref_ struct nm_deployment *deployment =
            NM_COPY(NULL, nm_deployment, world_latest_deployment(&world));

        deployment->status = "failed";
        deployment->modify_time = world.now;
        store_put_deployment(world.st, ++world.index, deployment);
    }

    for (int i = 0; i < 2; i++) {
        order = NM_COPY(NULL, nm_job_order, world.out.order);
        store_begin(world.st, ++world.index);
        store_put(world.st, STORE_JOB_ORDERS, order);
        store_end(world.st);
        nm_unref(order);
        world.now += NM_SECOND;
        if (i == 0)
            set_lost_region(&world, "east");
        world_evaluate_job(&world, "region-failover");
        assert_int_equal(world.out.placed.n, 3);
        assert_true(world_find_alloc(&world, 2)->job->stable);
        world_report_all(&world, "running");
    }
    assert_int_equal(world_count_running(&world), 6);
    world_done(&world);
}

static void a_standby_region_keeps_the_order_during_an_update(void **state)
{
    (void)state;
    check_order_during_an_update(false);
    check_order_during_an_update(true);
}

static void evaluate_and_store_order(struct world *world, const char *trigger)
{
    _cleanup_unref_ struct nm_job_order *order = NULL;

    world->now += NM_SECOND;
    world_evaluate_job(world, trigger);
    order = NM_COPY(NULL, nm_job_order, world->out.order);
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_JOB_ORDERS, order);
    store_end(world->st);
}

/* Runs a stable version with two allocations of "g", and `count` of a group after it. */
static void start_two_groups(struct world *world, int64_t count)
{
    struct nm_dependency *dependency;
    struct nm_task_group *after;
    struct nm_arena *arena;
    struct nm_job *job;

    world_init(world);
    world_add_nodes(world, 3);
    register_job(world, 2);
    job = world_copy_job(world);
    arena = nm_arena_of(job);
    after = NM_COPY(arena, nm_task_group, job_group(job));
    after->name = "after";
    after->count = count;
    dependency = NM_NEW(arena, nm_dependency);
    dependency->group = "g";
    dependency->condition = "started";
    nm_list_push(arena, &after->depends_on, dependency);
    nm_list_push(arena, &job->task_groups, after);
    job->stable = true;
    world_put_job(world, job);
    for (int i = 0; i < 2; i++) {
        evaluate_and_store_order(world, "job-register");
        world_report_all(world, "running");
    }
    assert_int_equal(world_count_running(world), 2 + count);
}

/* The failover is not the reason why the dependency lacks an allocation. */
static void a_failover_does_not_wait_again_for_a_degraded_group(void **state)
{
    struct world world;

    (void)state;
    start_two_groups(&world, 0);
    world_report_alloc(&world, world_find_alloc(&world, 0), "pending");
    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world.out.placed.n, 6);
    world_done(&world);
}

static void a_failover_does_not_wait_for_the_update_of_a_dependency(void **state)
{
    (void)state;
    for (int count = 0; count < 2; count++) {
        struct world world;
        struct nm_job *job;

        start_two_groups(&world, count);
        job = world_copy_job(&world);
        job->stable = false;
        for (uint32_t i = 0; i < 2; i++) {
            struct nm_task_group *group = job->task_groups.v[i];

            ((struct nm_task *)group->tasks.v[0])->resources->memory_mb++;
        }
        world_put_job(&world, job);
        start_rollout(&world);
        evaluate_and_store_order(&world, "job-register");

        set_lost_region(&world, "east");
        evaluate_and_store_order(&world, "region-failover");
        assert_int_equal(world.out.placed.n, 6);
        world_report_all(&world, "running");
        evaluate_and_store_order(&world, "region-failover");
        assert_int_equal(world.out.placed.n, 0);
        assert_int_equal(world_count_running(&world), 8 + count);
        for (struct store_iter it = store_allocs_by_job(world.st, "default", "j");;) {
            const struct nm_alloc *alloc = store_next(&it);

            if (!alloc)
                break;
            assert_true(alloc->job->stable);
        }
        world_done(&world);
    }
}

static void a_failover_ignores_a_dependency_that_a_held_update_adds(void **state)
{
    struct nm_dependency *dependency;
    struct nm_task_group *before;
    struct nm_job_order *order;
    struct nm_arena *arena;
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 3);
    register_job(&world, 0);
    hold_update(&world, world_copy_job(&world));
    job = world_copy_job(&world);
    arena = nm_arena_of(job);
    before = NM_COPY(arena, nm_task_group, job_group(job));
    before->name = "before";
    dependency = NM_NEW(arena, nm_dependency);
    dependency->group = "before";
    nm_list_push(arena, &job_group(job)->depends_on, dependency);
    nm_list_push(arena, &job->task_groups, before);
    world_put_job(&world, job);
    start_rollout(&world);
    order = NM_COPY(NULL, nm_job_order, world.out.order);
    store_begin(world.st, ++world.index);
    store_put(world.st, STORE_JOB_ORDERS, order);
    store_end(world.st);
    nm_unref(order);

    set_lost_region(&world, "east");
    world_evaluate_job(&world, "region-failover");
    assert_int_equal(world.out.placed.n, 3);
    assert_true(world_find_alloc(&world, 2)->job->stable);
    world_done(&world);
}

static void set_outage(struct world *world, bool is_back)
{
    _cleanup_unref_ struct nm_region_outage *outage = NM_MAKE(nm_region_outage);

    outage->region = "east";
    outage->since = world->now;
    outage->back = is_back ? world->now : 0;
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_REGION_OUTAGES, outage);
    store_end(world->st);
}

/* The other job has a longer `after`. The wait ends if its failover will not start. */
static void a_failover_waits_for_the_later_failover_of_another_job(void **state)
{
    enum { LATER, STOPPED, WITHOUT_FAILOVER, BACK };

    (void)state;
    for (int kind = LATER; kind <= BACK; kind++) {
        struct nm_dependency *dependency;
        struct nm_job *job, *other;
        struct world world;

        world_init(&world);
        world_add_nodes(&world, 3);
        register_job(&world, 0);
        other = world_copy_job(&world);
        other->id = "other";
        world_put_job(&world, other);
        job = world_copy_job(&world);
        dependency = NM_NEW(nm_arena_of(job), nm_dependency);
        dependency->job = "other";
        nm_list_push(nm_arena_of(job), &job->depends_on, dependency);
        world_put_job(&world, job);
        evaluate_and_store_order(&world, "job-register");

        other = NM_COPY(NULL, nm_job, store_job(world.st, "default", "other"));
        other->stop = kind == STOPPED;
        if (kind == WITHOUT_FAILOVER)
            other->multiregion->failover = NULL;
        world_put_job(&world, other);
        set_outage(&world, kind == BACK);
        set_lost_region(&world, "east");
        evaluate_and_store_order(&world, "region-failover");
        assert_int_equal(world.out.placed.n, kind == LATER ? 0 : 3);
        world_done(&world);
    }
}

static void a_schedule_starts_the_new_release_for_a_failover(void **state)
{
    const struct nm_job *stored;
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    register_job(&world, 0);
    hold_update(&world, world_copy_job(&world));
    job = world_copy_job(&world);
    job->schedule = NM_NEW(nm_arena_of(job), nm_schedule);
    job->schedule->cron = NM_NEW(nm_arena_of(job), nm_task_schedule_cron);
    world_put_job(&world, job);
    stored = store_job(world.st, "default", "j");
    assert_false(sched_schedule_starts_new_release(world.st, stored));
    set_lost_region(&world, "east");
    assert_true(sched_schedule_starts_new_release(world.st, stored));
    world_done(&world);
}

static void a_deployment_ends_after_the_region_is_back(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 3);
    register_job(&world, 1);
    set_lost_region(&world, "east");
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    set_lost_region(&world, NULL);
    world_evaluate_job(&world, "region-failover");
    assert_string_equal(world_latest_deployment(&world)->status, "running");
    world_set_alloc_health(&world, world_find_alloc(&world, 0), true);
    world_evaluate_job(&world, "deployment-watcher");
    assert_string_equal(world_latest_deployment(&world)->status, "successful");
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_region_is_replaced),
        cmocka_unit_test(a_region_without_allocations_helps),
        cmocka_unit_test(a_held_update_does_not_prevent_the_failover),
        cmocka_unit_test(a_standby_region_places_all_during_an_update),
        cmocka_unit_test(a_standby_region_follows_spread_targets_during_an_update),
        cmocka_unit_test(a_standby_region_keeps_the_order_during_an_update),
        cmocka_unit_test(a_failover_does_not_wait_again_for_a_degraded_group),
        cmocka_unit_test(a_failover_does_not_wait_for_the_update_of_a_dependency),
        cmocka_unit_test(a_failover_ignores_a_dependency_that_a_held_update_adds),
        cmocka_unit_test(a_failover_waits_for_the_later_failover_of_another_job),
        cmocka_unit_test(a_schedule_starts_the_new_release_for_a_failover),
        cmocka_unit_test(a_deployment_ends_after_the_region_is_back),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

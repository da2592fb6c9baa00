/* SPDX-License-Identifier: Apache-2.0 */
/* Tests when a failed download keeps the old allocation of an update. The node has no
 * fetcher, so every download fails. */
#include "client/allocation/allocation.h"
#include "jobspec/jobspec.h"
#include "world.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define ARTIFACT(path)                                                                   \
    ",\"Artifacts\":[{\"GetterSource\":\"http://x.org/" path                             \
    "\",\"RelativeDest\":\"local/\"}]"

/* The allocation of each job version. */
static const char *const ids[] = { "11111111-0000-4000-8000-000000000000",
                                   "11111111-0000-4000-8000-000000000001",
                                   "11111111-0000-4000-8000-000000000002",
                                   "11111111-0000-4000-8000-000000000003" };

static struct nm_alloc *world_put_version(struct world *world, size_t version,
                                          const char *more)
{
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"Update\":{\"MaxParallel\":1,\"HealthyDeadline\":"
                    "5000000000},\"Tasks\":[%s]}",
                    task_json("t", "{}", more));
    struct nm_alloc *alloc = alloc_new(ids[version], "service", group);
    struct nm_alloc *old = nm_map_get(world->allocs, ids[version - 1]);

    old->desired_status = "stop";
    old->next_allocation = ids[version];
    old->alloc_modify_index = ++world->index;
    alloc->previous_allocation = ids[version - 1];
    alloc->job->version = version;
    world_put_alloc(world, alloc);
    return alloc;
}

static void world_run_first(struct world *world)
{
    fake_prefetch_hangs = false;
    fake_download_count = 0;
    world_speed_up(world, 50);
    world_start_client(world);
    world_put_tasks(world, ids[0], "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ids[0], "running"));
}

static void world_fail_version(struct world *world, size_t version)
{
    world_put_version(world, version, ARTIFACT("${NOMAD_JOB_ID}"));
    UNTIL(world, fake_stopped || strstr(task_event_types(world, ids[version], "t"),
                                        "Alloc Unhealthy"));
    assert_int_equal(fake_stopped, 0);
    assert_false(alloc_last_report(world, ids[version])->deployment_status->healthy);
}

static void old_task_runs_until_a_version_has_its_files(void **state)
{
    struct world *world = *state;
    const struct task_runner *task;

    world_run_first(world);
    world_fail_version(world, 1);
    world_fail_version(world, 2);
    world_remove_alloc(world, ids[1]); /* garbage collection */
    UNTIL(world, client_alloc(world->client, ids[1])->destroy);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered && world->held);
    assert_false(client_alloc(world->client, ids[0])->ending);
    task = client_alloc(world->client, ids[2])->tasks[0];
    assert_string_equal(task->events[task->events_n - 1]->type, "Alloc Unhealthy");
    world_put_version(world, 3, "");
    UNTIL(world, fake_started == 2);
    assert_int_equal(fake_destroyed, 1);
    UNTIL(world, alloc_has_status(world, ids[2], "complete") &&
                     !client_alloc(world->client, ids[1]));
}

static void old_task_stops_with_its_job(void **state)
{
    struct world *world = *state;

    world_run_first(world);
    world_fail_version(world, 1);
    world_set_desired_status(world, ids[1], "stop");
    UNTIL(world, alloc_has_status(world, ids[0], "complete") &&
                     alloc_has_status(world, ids[1], "complete"));
    assert_null(strstr(task_event_types(world, ids[1], "t"), "Task Setup"));
}

static void world_stop_first(struct world *world)
{
    struct nm_alloc *old = NM_COPY(NULL, nm_alloc, nm_map_get(world->allocs, ids[0]));

    old->desired_transition = NM_NEW(nm_arena_of(old), nm_desired_transition);
    old->desired_transition->migrate = true;
    NM_SET(nm_desired_transition, old->desired_transition, migrate);
    world_put_alloc(world, old);
    UNTIL(world, alloc_has_status(world, ids[0], "complete"));
}

static void operator_can_stop_the_old_task(void **state)
{
    struct world *world = *state;

    world_run_first(world);
    world_fail_version(world, 1);
    world_stop_first(world);
}

static void download_that_needs_the_setup_does_not_block_the_update(void **state)
{
    struct world *world = *state;

    world_run_first(world);
    world_put_version(world, 1, ARTIFACT("${NOMAD_ALLOC_IP_http}"));
    UNTIL(world, alloc_has_status(world, ids[0], "complete"));
}

static void explicit_prefetch_also_waits_for_a_later_task(void **state)
{
    static const char later[] = ARTIFACT("a") ",\"Lifecycle\":{\"Hook\":\"poststart\"}";
    struct world *world = *state;
    struct nm_task_group *group;

    world_run_first(world);
    group = world_put_version(world, 1, later)->job->task_groups.v[0];
    group->update->prefetch = true;
    NM_SET(nm_update_strategy, group->update, prefetch);
    UNTIL(world, fake_stopped ||
                     strstr(task_event_types(world, ids[1], "t"), "Alloc Unhealthy"));
    assert_int_equal(fake_stopped, 0);
    world_put_version(world, 2, later);
    UNTIL(world, alloc_has_status(world, ids[0], "complete"));
}

static void deadline_ends_a_download_that_hangs(void **state)
{
    struct world *world = *state;

    world_run_first(world);
    fake_prefetch_hangs = true;
    world_put_version(world, 1, "");
    UNTIL(world, strstr(task_event_types(world, ids[1], "t"), "Alloc Unhealthy"));
    assert_int_equal(fake_stopped, 0);
}

static void operator_does_not_wait_for_a_download(void **state)
{
    struct world *world = *state;
    struct nm_task_group *group;

    world_run_first(world);
    fake_prefetch_hangs = true;
    group = world_put_version(world, 1, "")->job->task_groups.v[0];
    group->update->healthy_deadline.ns = 10000 * NM_MINUTE;
    UNTIL(world, alloc_awaits_prefetch(client_alloc(world->client, ids[0])));
    world_stop_first(world);
    UNTIL(world, fake_started == 2);
    assert_null(client_alloc(world->client, ids[1])->prefetch);
}

/* Waits for the download with this number, which counts from 0, and ends it. */
static void download_end(struct world *world, size_t number, int code)
{
    struct nm_error error = { 0 };

    UNTIL(world, fake_download_count > number);
    nm_fail(&error, -EIO, "no image");
    fake_downloads[number % 2].done(code ? &error : NULL, fake_downloads[number % 2].arg);
}

static bool task_reports_failure(struct world *world, const char *name)
{
    const struct nm_task_state *task = task_last_state(world, ids[1], name);

    return task && jobspec_task_events_find_reason(&task->events) >= 0;
}

static void failure_ends_for_each_task_and_before_the_stop(void **state)
{
    struct world *world = *state;
    struct nm_task_group *group;
    struct nm_task *second;

    world_run_first(world);
    fake_prefetch_hangs = true;
    group = world_put_version(world, 1, "")->job->task_groups.v[0];
    group->update->healthy_deadline.ns = 10000 * NM_MINUTE;
    second = NM_COPY(nm_arena_of(group), nm_task, group->tasks.v[0]);
    second->name = "u";
    nm_list_push(nm_arena_of(group), &group->tasks, second);
    download_end(world, 0, -EIO);
    download_end(world, 1, -EIO);
    UNTIL(world, task_reports_failure(world, "t"));
    download_end(world, 2, 0);
    download_end(world, 3, -EIO);
    UNTIL(world, !task_reports_failure(world, "t"));
    download_end(world, 4, 0);
    assert_true(task_reports_failure(world, "u"));
    /* An event of the driver has just been reported, which delays the next report. */
    client_alloc(world->client, ids[1])->reported_ns += 10000 * NM_MINUTE;
    download_end(world, 5, 0);
    UNTIL(world, strstr(task_event_types(world, ids[0], "t"), "Killing"));
    assert_false(task_reports_failure(world, "u"));
}

static void world_undo_updates(struct world *world, size_t updates)
{
    struct nm_alloc *old = nm_map_get(world->allocs, ids[0]);
    uint64_t saved_index = old->alloc_modify_index;

    for (size_t version = 1; version <= updates; version++)
        world_fail_version(world, version);
    for (size_t version = 1; version <= updates; version++)
        nm_unref(nm_map_del(world->allocs, ids[version]));
    old->desired_status = "run";
    old->next_allocation = NULL;
    old->alloc_modify_index = saved_index;
    world->index++;
    world_answer_waiting_query(world);
    UNTIL(world, fake_stopped ||
                     !alloc_is_stopped_by_servers(client_alloc(world->client, ids[0])));
    assert_int_equal(fake_stopped, 0);
    for (size_t version = 1; version <= updates; version++)
        UNTIL(world, !client_alloc(world->client, ids[version]));
    assert_false(client_alloc(world->client, ids[0])->ending);
    assert_int_equal(fake_started, 1);
    world_set_desired_status(world, ids[0], "stop");
    UNTIL(world, alloc_has_status(world, ids[0], "complete"));
}

static void restore_keeps_the_old_task(void **state)
{
    world_run_first(*state);
    world_undo_updates(*state, 1);
}

static void restore_removes_all_successors(void **state)
{
    world_run_first(*state);
    world_undo_updates(*state, 3);
}

/* The allocations of the servers at one time. Each member can be NULL. */
struct saved_allocs {
    struct nm_alloc *v[NM_COUNT(ids)];
};

static struct saved_allocs world_save(struct world *world)
{
    struct saved_allocs saved = { 0 };

    for (size_t i = 0; i < NM_COUNT(ids); i++)
        if (nm_map_get(world->allocs, ids[i]))
            saved.v[i] = NM_COPY(NULL, nm_alloc, nm_map_get(world->allocs, ids[i]));
    return saved;
}

/* Returns true if the client has the servers' allocations, and the newest one waits. */
static bool client_has_updates(struct world *world, size_t newest)
{
    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        const struct alloc_runner *alloc = client_alloc(world->client, ids[i]);

        if ((i <= newest) != (alloc && !alloc->forgotten))
            return false;
    }
    return client_alloc(world->client, ids[newest])->prefetch && world->held;
}

/* Takes ownership of the allocations. Checks that the old task survives the restore. */
static void world_restore(struct world *world, struct saved_allocs saved)
{
    size_t newest = 0;

    for (size_t i = 0; i < NM_COUNT(ids); i++) {
        nm_unref(nm_map_del(world->allocs, ids[i]));
        if (!saved.v[i])
            continue;
        nm_map_put(world->allocs, ids[i], saved.v[i]);
        newest = i;
    }
    world->index++;
    world_answer_waiting_query(world);
    UNTIL(world, fake_stopped || client_has_updates(world, newest));
    assert_false(client_alloc(world->client, ids[0])->ending);
}

static void world_finish_update(struct world *world, size_t version)
{
    assert_int_equal(fake_stopped, 0);
    world_put_version(world, version, "");
    UNTIL(world, fake_started == 2);
    assert_int_equal(fake_destroyed, 1);
}

static void restore_between_two_failed_updates_and_back(void **state)
{
    struct world *world = *state;
    struct saved_allocs first, second;

    world_run_first(world);
    world_fail_version(world, 1);
    first = world_save(world);
    world_fail_version(world, 2);
    second = world_save(world);
    world_restore(world, first);
    world_restore(world, second);
    world_finish_update(world, 3);
}

static void restore_returns_a_collected_successor(void **state)
{
    struct world *world = *state;
    struct saved_allocs saved;

    world_run_first(world);
    world_fail_version(world, 1);
    saved = world_save(world);
    world_fail_version(world, 2);
    world_remove_alloc(world, ids[1]);
    UNTIL(world, client_alloc(world->client, ids[1])->destroy);
    world_restore(world, saved);
    UNTIL(world, !client_alloc(world->client, ids[2]));
    world_finish_update(world, 2);
}

static void restore_while_the_agent_is_stopped(void **state)
{
    struct world *world = *state;
    struct saved_allocs saved;

    world_run_first(world);
    world_fail_version(world, 1);
    saved = world_save(world);
    world_fail_version(world, 2);
    world_stop_client(world, false);
    world_start_client(world);
    world_restore(world, saved);
    UNTIL(world, !client_alloc(world->client, ids[2]));
    world_finish_update(world, 2);
}

static void successors_can_arrive_in_any_order(void **state)
{
    struct world *world = *state;

    world_run_first(world);
    world_stop_client(world, false);
    for (size_t version = 1; version <= 2; version++)
        world_put_version(world, version, ARTIFACT("a"));
    nm_map_put(world->allocs, ids[1], nm_map_del(world->allocs, ids[1])); /* comes last */
    world_start_client(world);
    UNTIL(world, fake_stopped || client_has_updates(world, 2));
    assert_false(client_alloc(world->client, ids[0])->ending);
    world_finish_update(world, 3);
}

static int64_t check_cpu_ns; /* the time that each check seems to take */

static int64_t read_slow_clock(void)
{
    static int64_t now_ns;

    return now_ns += check_cpu_ns;
}

static void world_run_slow_check(struct world *world, int64_t cpu_ns)
{
    check_cpu_ns = cpu_ns;
    world->template_cpu_ns = read_slow_clock;
    world_run_first(world);
    world_put_version(world, 1, "");
    UNTIL(world, alloc_has_status(world, ids[1], "running"));
}

static void update_continues_after_a_slow_check(void **state)
{
    struct world *world = *state;
    struct nm_task_group *group;

    world_run_slow_check(world, 2 * NM_SECOND);
    group = world_put_version(world, 2, "")->job->task_groups.v[0];
    group->update->healthy_deadline.ns = 10000 * NM_MINUTE;
    UNTIL(world, fake_started == 3);
}

static void slow_check_delays_only_its_namespace(void **state)
{
    struct world *world = *state;

    world_run_slow_check(world, 1000 * NM_MINUTE);
    world_put_version(world, 2, "");
    UNTIL(world, fake_stopped == 2 ||
                     strstr(task_event_types(world, ids[2], "t"), "Alloc Unhealthy"));
    assert_int_equal(fake_stopped, 1);
    world_put_version(world, 3, "")->namespace = "other";
    UNTIL(world, fake_started == 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(old_task_runs_until_a_version_has_its_files),
        WORLD_TEST(old_task_stops_with_its_job),
        WORLD_TEST(operator_can_stop_the_old_task),
        WORLD_TEST(download_that_needs_the_setup_does_not_block_the_update),
        WORLD_TEST(explicit_prefetch_also_waits_for_a_later_task),
        WORLD_TEST(deadline_ends_a_download_that_hangs),
        WORLD_TEST(operator_does_not_wait_for_a_download),
        WORLD_TEST(failure_ends_for_each_task_and_before_the_stop),
        WORLD_TEST(restore_keeps_the_old_task),
        WORLD_TEST(restore_removes_all_successors),
        WORLD_TEST(restore_between_two_failed_updates_and_back),
        WORLD_TEST(restore_returns_a_collected_successor),
        WORLD_TEST(restore_while_the_agent_is_stopped),
        WORLD_TEST(successors_can_arrive_in_any_order),
        WORLD_TEST(update_continues_after_a_slow_check),
        WORLD_TEST(slow_check_delays_only_its_namespace),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

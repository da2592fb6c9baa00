/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that no task starts beside an allocation that its own allocation displaces. */
#include "world.h"

#include "client/state/alloc_memory.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define OLD "11111111-0000-4000-8000-000000000001"
#define NEW "11111111-0000-4000-8000-000000000002"
#define THIRD "11111111-0000-4000-8000-000000000003"
#define BYSTANDER "11111111-0000-4000-8000-000000000004"

static bool alloc_is_waiting(const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_AWAITS_PREVIOUS ||
           alloc->phase == ALLOC_AWAITS_RESOURCES;
}

/* Places an allocation whose task ends only through fake_task_end(). */
static struct nm_alloc *world_put_slow(struct world *world, const char *id,
                                       const char *task)
{
    return world_put_tasks(world, id, "service",
                           task_json(task, "{\"stubborn\":true}", ""));
}

/* Runs a complete allocation, so that earlier ones have had the time to start. */
static void world_run_bystander(struct world *world)
{
    world_put_tasks(world, BYSTANDER, "batch", task_json("other", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, BYSTANDER, "complete"));
}

static void successor_waits_for_another_node(void **state)
{
    static const char *const ends[] = { "complete", "failed", "lost", "unknown", NULL };
    struct world *world = *state;
    char id[NM_UUID_LEN + 1];

    world_start_client(world);
    for (int i = 0; i < (int)NM_COUNT(ends); i++) {
        snprintf(id, sizeof id, "22222222-0000-4000-8000-00000000000%c", '0' + i);
        world->remote_status = "running";
        world_put_slow(world, id, "new")->previous_allocation = OLD;
        UNTIL(world, world->held_remote || fake_started > i);
        assert_int_equal(fake_started, i);
        world->remote_status = ends[i];
        world_answer_remote_query(world);
        UNTIL(world, alloc_has_status(world, id, "running"));
        assert_non_null(
            strstr(task_event_types(world, id, "new"), "Waiting for previous"));
    }
}

static void wait_outlasts_errors_and_restarts(void **state)
{
    struct world *world = *state;
    struct nm_error error = { 0 };

    world_start_client(world);
    world->remote_status = "running";
    world_put_slow(world, NEW, "new")->previous_allocation = OLD;
    UNTIL(world, world->held_remote);
    nm_fail(&error, NM_ENOLEADER, "No cluster leader");
    rpc_fail(nm_take(&world->held_remote), &error);
    UNTIL(world, world->held_remote);
    world_stop_client(world, false);
    UNTIL(world, !world->held_remote);
    world_start_client(world);
    UNTIL(world, world->held_remote);
    world_remove_alloc(world, NEW);
    UNTIL(world, !client_alloc(world->client, NEW));
    assert_int_equal(fake_started, 0);
}

static void second_successor_waits_for_the_first_predecessor(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_slow(world, OLD, "old");
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world_set_desired_status(world, OLD, "stop");
    world_put_slow(world, NEW, "new")->previous_allocation = OLD;
    UNTIL(world, alloc_has_status(world, NEW, "pending"));
    world_set_desired_status(world, NEW, "stop");
    world_put_slow(world, THIRD, "third")->previous_allocation = NEW;
    UNTIL(world, alloc_last_report(world, THIRD) && fake_task_find("old")->stopping);
    world_run_bystander(world);
    assert_null(fake_task_find("third"));
    fake_task_end(fake_task_find("old"), 0, 0);
    UNTIL(world, fake_task_find("third") && alloc_has_status(world, NEW, "complete"));
    assert_null(fake_task_find("new"));
}

enum conflict { MEMORY, CPU, CORE, VOLUME, DEVICE, PREEMPTION };

static struct nm_allocated_device_resource *card_new(struct nm_arena *arena)
{
    struct nm_allocated_device_resource *card =
        NM_NEW(arena, nm_allocated_device_resource);

    card->vendor = "acme";
    card->type = "gpu";
    card->name = "x";
    nm_strings_push(arena, &card->device_ids, "c1");
    return card;
}

static void alloc_add_conflict(struct world *world, struct nm_alloc *alloc,
                               enum conflict conflict)
{
    struct nm_arena *arena = nm_arena_of(alloc);
    struct nm_task_group *group = alloc->job->task_groups.v[0];
    struct nm_allocated_task_resources *given =
        NM_NEW(arena, nm_allocated_task_resources);
    struct nm_volume_request *volume = NM_NEW(arena, nm_volume_request);

    nm_dict_put(arena, &alloc->allocated_resources->tasks,
                NM_AT(nm_task, group->tasks, 0)->name, given);
    volume->type = "host";
    volume->name = volume->source = "data";
    volume->access_mode = "single-node-single-writer";
    if (conflict == MEMORY)
        given->memory->memory_mb = world->node->node_resources->memory->memory_mb * 2 / 3;
    else if (conflict == CPU)
        given->cpu->cpu_shares = world->node->node_resources->cpu->cpu_shares * 2 / 3;
    else if (conflict == CORE)
        given->cpu->reserved_cores = (nm_ints){ 1, NM_GET(arena, int64_t) };
    else if (conflict == DEVICE)
        nm_list_push(arena, &given->devices, card_new(arena));
    else if (conflict == VOLUME)
        nm_dict_put(arena, &group->volumes, "data", volume);
    else if (nm_streq(alloc->id, NEW))
        nm_strings_push(arena, &alloc->preempted_allocations, OLD);
}

static void world_check_conflict(struct world *world, enum conflict conflict)
{
    world_start_client(world);
    UNTIL(world, world->node);
    alloc_add_conflict(world, world_put_slow(world, OLD, "old"), conflict);
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world_set_desired_status(world, OLD, "evict");
    UNTIL(world, fake_task_find("old")->stopping);
    alloc_add_conflict(world, world_put_slow(world, NEW, "new"), conflict);
    UNTIL(world, client_alloc(world->client, NEW) &&
                     (alloc_is_waiting(client_alloc(world->client, NEW)) ||
                      fake_task_find("new")));
    world_run_bystander(world);
    assert_null(fake_task_find("new"));
    fake_task_end(fake_task_find("old"), 0, 0);
    UNTIL(world, alloc_has_status(world, NEW, "running"));
    assert_non_null(strstr(task_event_types(world, NEW, "new"), "Waiting for resources"));
}

static void task_waits_for_memory(void **state)
{
    world_check_conflict(*state, MEMORY);
}

static void task_waits_for_cpu(void **state)
{
    world_check_conflict(*state, CPU);
}

static void task_waits_for_a_core(void **state)
{
    world_check_conflict(*state, CORE);
}

static void task_waits_for_a_volume(void **state)
{
    world_check_conflict(*state, VOLUME);
}

static void task_waits_for_its_victim(void **state)
{
    world_check_conflict(*state, PREEMPTION);
}

static void task_waits_for_each_awaited_alloc(void **state)
{
    static const char *awaited[] = { OLD, THIRD };
    struct world *world = *state;

    world_start_client(world);
    world_put_slow(world, NEW, "new")->awaited_allocations =
        (nomad_strings){ 2, awaited };
    for (size_t i = 0; i < NM_COUNT(awaited); i++) {
        const struct nm_alloc_specific_request *request;

        world->remote_status = "running";
        UNTIL(world, world->held_remote || fake_started);
        assert_int_equal(fake_started, 0);
        request = world->held_remote->req;
        assert_string_equal(request->alloc_id, awaited[i]);
        world->remote_status = "complete";
        world_answer_remote_query(world);
    }
    UNTIL(world, alloc_has_status(world, NEW, "running"));
}

static void task_waits_for_the_instance_of_a_purged_job(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_slow(world, OLD, "old");
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world_remove_alloc(world, OLD);
    world_put_slow(world, NEW, "new")->job->create_index++;
    UNTIL(world, fake_task_find("old")->stopping && client_alloc(world->client, NEW) &&
                     (alloc_is_waiting(client_alloc(world->client, NEW)) ||
                      fake_task_find("new")));
    assert_null(fake_task_find("new"));
    fake_task_end(fake_task_find("old"), 0, 0);
    UNTIL(world, alloc_has_status(world, NEW, "running"));
}

static void task_does_not_start_without_clearance(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world->awaits_purged = true;
    world_put_slow(world, NEW, "new")->needs_clearance = true;
    UNTIL(world, world->held_remote || fake_started);
    assert_int_equal(fake_started, 0);
    world->awaits_purged = false;
    world->work_is_done = true;
    world_answer_remote_query(world);
    UNTIL(world, alloc_has_status(world, NEW, "complete") || fake_started);
    assert_int_equal(fake_started, 0);
    assert_string_equal(alloc_last_report(world, NEW)->desired_status, "stop");
    /* Without this event, the servers would count the allocation as a success. */
    assert_non_null(strstr(task_event_types(world, NEW, "new"), "Killing"));
}

/* After a restore, this answer can arrive before the list without the allocation. */
static void missing_predecessor_requires_a_clearance(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world->remote_status = "running";
    world_put_slow(world, NEW, "new")->previous_allocation = OLD;
    UNTIL(world, world->held_remote);
    world->remote_status = NULL;
    world->awaits_purged = true;
    world_answer_remote_query(world);
    UNTIL(world, world->held_remote || fake_started);
    assert_int_equal(fake_started, 0);
    world->awaits_purged = false;
    world_answer_remote_query(world);
    UNTIL(world, alloc_has_status(world, NEW, "running"));
}

static void purge_can_skip_the_shutdown_delay(void **state)
{
    static const char *purged[] = { OLD };
    struct world *world = *state;

    world_start_client(world);
    world_put_alloc(
        world, alloc_new(OLD, "service",
                         "{\"Name\":\"g\",\"ShutdownDelay\":3600000000000,\"Tasks\":["
                         "{\"Name\":\"old\",\"Driver\":\"fake\",\"Config\":{},"
                         "\"ShutdownDelay\":3600000000000}]}"));
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world->purged_without_delay = (nomad_strings){ 1, purged };
    world_remove_alloc(world, OLD);
    UNTIL(world, !client_alloc(world->client, OLD));
}

static void restarted_agent_reports_the_stop_of_an_undone_purge(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_slow(world, OLD, "old");
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world_remove_alloc(world, OLD);
    UNTIL(world, fake_task_find("old")->stopping);
    world_stop_client(world, false);
    world_put_slow(world, OLD, "old");
    world_start_client(world);
    UNTIL(world, client_alloc(world->client, OLD) && world->client->synced.contacted);
    assert_true(alloc_is_stopped_by_servers(client_alloc(world->client, OLD)));
    UNTIL(world, fake_task_find("old"));
    fake_task_end(fake_task_find("old"), 0, 0);
    UNTIL(world, alloc_has_status(world, OLD, "complete"));
    assert_string_equal(alloc_last_report(world, OLD)->desired_status, "stop");
}

static void restore_undoes_a_postponed_stop(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;
    uint64_t saved_index;

    world_start_client(world);
    saved_index = world_put_slow(world, OLD, "old")->alloc_modify_index;
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    alloc = world_put_slow(world, OLD, "old");
    alloc->desired_status = "stop";
    alloc->awaits_successor = true;
    UNTIL(world, alloc_is_stopped_by_servers(client_alloc(world->client, OLD)));
    alloc->desired_status = "run";
    alloc->awaits_successor = false;
    alloc->alloc_modify_index = saved_index;
    world->index++;
    world_answer_waiting_query(world);
    UNTIL(world, fake_task_find("old")->stopping ||
                     !alloc_is_stopped_by_servers(client_alloc(world->client, OLD)));
    assert_false(fake_task_find("old")->stopping);
    world_run_bystander(world);
    assert_false(fake_task_find("old")->stopping);
}

static void world_put_sticky(struct world *world, const char *id, const char *previous_id)
{
    struct nm_alloc *alloc =
        alloc_new(id, "service",
                  "{\"Name\":\"g\",\"EphemeralDisk\":{\"Sticky\":true},\"Tasks\":["
                  "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}");

    alloc->previous_allocation = previous_id;
    world_put_alloc(world, alloc);
}

static void second_successor_reports_the_missing_disk(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world->remote_status = "running";
    world_put_sticky(world, NEW, OLD);
    UNTIL(world, world->held_remote);
    world_set_desired_status(world, NEW, "stop");
    world_put_sticky(world, THIRD, NEW);
    UNTIL(world,
          client_alloc(world->client, THIRD) && client_alloc(world->client, NEW)->ending);
    world->remote_status = "complete";
    world_answer_remote_query(world);
    UNTIL(world, alloc_has_status(world, THIRD, "running"));
    assert_non_null(strstr(task_event_types(world, THIRD, "t"), "Disk Not Migrated"));
}

/* Places an allocation with a sticky disk of 30 GB, whose task fails. Returns true if the
 * allocation waits instead. */
static bool sticky_failure_waits(struct world *world, const char *id,
                                 const char *previous_id, const char *namespace)
{
    struct nm_alloc *alloc =
        alloc_new(id, "service",
                  "{\"Name\":\"g\",\"EphemeralDisk\":{\"Sticky\":true,\"SizeMB\":30000},"
                  "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":"
                  "{\"exit\":1},\"RestartPolicy\":{\"Mode\":\"fail\"}}]}");

    alloc->previous_allocation = previous_id;
    alloc->namespace = namespace;
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, id, "failed") ||
                     strstr(task_event_types(world, id, "t"), "Waiting for resources"));
    return !alloc_has_status(world, id, "failed");
}

static void world_check_retained_share(struct world *world, bool lacks_memory)
{
    static const char successor[] = "11111111-0000-4000-8000-000000000005";
    static const char stopped[] = "11111111-0000-4000-8000-000000000006";

    world_speed_up(world, 30);
    world_start_client(world);
    assert_false(sticky_failure_waits(world, OLD, "", "default"));
    assert_false(sticky_failure_waits(world, NEW, "", "default"));
    if (lacks_memory)
        client_alloc(world->client, OLD)->charged_bytes +=
            alloc_memory_get_share(world->client);
    else
        fake_disk.f_bfree = fake_disk.f_bavail = 15;
    assert_true(sticky_failure_waits(world, THIRD, "", "default"));
    assert_true(sticky_failure_waits(world, stopped, "", "default"));
    world_set_desired_status(world, stopped, "stop");
    UNTIL(world, alloc_has_status(world, stopped, "complete"));
    assert_false(sticky_failure_waits(world, BYSTANDER, "", "other"));
    assert_false(sticky_failure_waits(world, successor, NEW, "default"));
    assert_null(strstr(task_event_types(world, successor, "t"), "Disk Not Migrated"));
    assert_false(client_alloc(world->client, OLD)->destroy);
    assert_true(alloc_is_waiting(client_alloc(world->client, THIRD)));
    world_remove_alloc(world, OLD);
    world_remove_alloc(world, successor);
    UNTIL(world, alloc_has_status(world, THIRD, "failed"));
}

static void retained_disks_on_a_full_node_delay_new_ones(void **state)
{
    world_check_retained_share(*state, false);
}

static void retained_memory_delays_new_disks(void **state)
{
    world_check_retained_share(*state, true);
}

static struct nm_alloc *alloc_new_endless(void)
{
    return alloc_new(OLD, "service",
                     "{\"Name\":\"g\",\"ShutdownDelay\":3600000000000000,\"Tasks\":["
                     "{\"Name\":\"old\",\"Driver\":\"fake\",\"Config\":{}},"
                     "{\"Name\":\"last\",\"Driver\":\"fake\",\"Config\":{},"
                     "\"Lifecycle\":{\"Hook\":\"poststop\"}}]}");
}

static void purged_alloc_stops_within_a_limited_time(void **state)
{
    struct world *world = *state;
    struct nm_timer *timer;

    world_start_client(world);
    world_put_alloc(world, alloc_new_endless());
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    timer = &client_alloc(world->client, OLD)->eviction_timer;
    world_set_desired_status(world, OLD, "stop");
    UNTIL(world, client_alloc(world->client, OLD)->ending);
    world_run_bystander(world);
    assert_false(timer->armed);
    world_remove_alloc(world, OLD);
    UNTIL(world, timer->armed);
    assert_false(fake_task_find("old")->stopping);
    env_timer(world->env, timer, 0, timer->fn, timer->arg); /* skips the hour */
    UNTIL(world, !client_alloc(world->client, OLD));
}

static void world_check_eviction(struct world *world, enum conflict conflict)
{
    struct nm_alloc *alloc = alloc_new_endless();

    world_speed_up(world, 30);
    world_start_client(world);
    UNTIL(world, world->node);
    fake_devices_report(true);
    alloc_add_conflict(world, alloc, conflict);
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, OLD, "running"));
    world_set_desired_status(world, OLD, conflict == PREEMPTION ? "evict" : "stop");
    UNTIL(world, client_alloc(world->client, OLD)->ending);
    alloc = world_put_tasks(world, NEW, "service", task_json("new", "{}", ""));
    alloc->job_id = alloc->job->id = "urgent";
    alloc->job->priority += 10;
    alloc_add_conflict(world, alloc, conflict);
    UNTIL(world, alloc_has_status(world, NEW, "running"));
    assert_int_equal(fake_stopped, fake_started - 1);
}

static void victim_delays_its_preemptor_for_a_limited_time(void **state)
{
    world_check_eviction(*state, PREEMPTION);
}

static void stopped_job_delays_a_higher_priority_for_a_limited_time(void **state)
{
    world_check_eviction(*state, DEVICE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(successor_waits_for_another_node),
        WORLD_TEST(wait_outlasts_errors_and_restarts),
        WORLD_TEST(second_successor_waits_for_the_first_predecessor),
        WORLD_TEST(task_waits_for_memory),
        WORLD_TEST(task_waits_for_cpu),
        WORLD_TEST(task_waits_for_a_core),
        WORLD_TEST(task_waits_for_a_volume),
        WORLD_TEST(task_waits_for_its_victim),
        WORLD_TEST(task_waits_for_each_awaited_alloc),
        WORLD_TEST(task_does_not_start_without_clearance),
        WORLD_TEST(missing_predecessor_requires_a_clearance),
        WORLD_TEST(purge_can_skip_the_shutdown_delay),
        WORLD_TEST(restarted_agent_reports_the_stop_of_an_undone_purge),
        WORLD_TEST(restore_undoes_a_postponed_stop),
        WORLD_TEST(second_successor_reports_the_missing_disk),
        WORLD_TEST(retained_disks_on_a_full_node_delay_new_ones),
        WORLD_TEST(retained_memory_delays_new_disks),
        WORLD_TEST(task_waits_for_the_instance_of_a_purged_job),
        WORLD_TEST(purged_alloc_stops_within_a_limited_time),
        WORLD_TEST(victim_delays_its_preemptor_for_a_limited_time),
        WORLD_TEST(stopped_job_delays_a_higher_priority_for_a_limited_time),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

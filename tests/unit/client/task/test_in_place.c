/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a running allocation follows updates in place, and how its tasks end. */
#include "base/text/strings.h"
#include "world.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define ALLOC "11111111-0000-4000-8000-000000000001"
#define HOUR "3600000000000"
#define HOOK(name) ",\"Lifecycle\":{\"Hook\":\"" name "\"}"
#define SERVICE ",\"Services\":[{\"Name\":\"s\",\"Provider\":\"nomad\"}]"

/* Places or updates an allocation with the tasks "t" and "u". The parameters are further
 * JSON members, each after a comma. */
static void world_put_version(struct world *world, const char *group, const char *t,
                              const char *u)
{
    _cleanup_free_ char *json =
        nm_asprintf("{\"Name\":\"g\"%s,\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
                    "\"Config\":{}%s},%s]}",
                    group, t, task_json("u", "{}", u));

    world_put_alloc(world, alloc_new(ALLOC, "batch", json));
    UNTIL(world, client_alloc(world->client, ALLOC) &&
                     client_alloc(world->client, ALLOC)->alloc->alloc_modify_index ==
                         world->index);
}

static void expect_end(struct world *world)
{
    UNTIL(world, alloc_has_status(world, ALLOC, "complete"));
}

static void expect_prompt_stop(struct world *world)
{
    world_set_desired_status(world, ALLOC, "stop");
    expect_end(world);
}

static void expect_pause(struct world *world)
{
    UNTIL(world, fake_stopped == 1);
}

static void expect_service(struct world *world)
{
    UNTIL(world, nm_map_count(world->services) == 1);
}

static void expect_restart(struct world *world)
{
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, fake_started == 3);
}

static void expect_leader(struct world *world)
{
    fake_task_end(fake_task_find("t"), 0, 0);
    expect_end(world);
}

static void expect_sidecar(struct world *world)
{
    fake_task_end(fake_task_find("u"), 0, 0);
    expect_end(world);
}

static void expect_kill_settings(struct world *world)
{
    fake_task_end(fake_task_find("u"), 0, 0);
    UNTIL(world, fake_destroyed == 1);
    expect_prompt_stop(world);
    assert_string_equal(fake_last_signal, "SIGUSR1");
    assert_int_equal(fake_last_timeout_ns, 7);
}

#define RESTART ",\"RestartPolicy\":{\"Attempts\":1,\"Interval\":" HOUR ",\"Delay\":1000}"
#define KILL ",\"KillSignal\":\"SIGUSR1\",\"KillTimeout\":7"
#define GROUP(member) &nm_task_group_schema, nm_task_group_F_##member
#define TASK(member) &nm_task_schema, nm_task_F_##member

static const struct change {
    const struct nomad_schema *schema;
    uint32_t row;
    const char *before, *after;
    void (*expect)(struct world *w);
} changes[] = {
    { GROUP(max_run_duration), "", ",\"MaxRunDuration\":1", expect_end },
    { GROUP(shutdown_delay), ",\"ShutdownDelay\":" HOUR, "", expect_prompt_stop },
    { GROUP(services), "", SERVICE, expect_service },
    { GROUP(restart_policy), "", RESTART, expect_restart },
    { TASK(shutdown_delay), ",\"ShutdownDelay\":" HOUR, "", expect_prompt_stop },
    { TASK(services), "", SERVICE, expect_service },
    { TASK(restart_policy), "", RESTART, expect_restart },
    { TASK(kill_signal), "", KILL, expect_kill_settings },
    { TASK(kill_timeout), "", KILL, expect_kill_settings },
    { TASK(leader), "", ",\"Leader\":true", expect_leader },
    { TASK(lifecycle), "", ",\"Lifecycle\":{\"Hook\":\"poststart\",\"Sidecar\":true}",
      expect_sidecar },
    { TASK(schedule), "",
      ",\"Schedule\":{\"Cron\":{\"Start\":\"0 9 * * * 2099\",\"End\":\"0 17\"}}",
      expect_pause },
};

/* The fields without the flag REPLACE that need no row in `changes`. */
static const char exempt[] =
    /* Only the servers act on these fields. */
    "Count,Constraints,Affinities,Spreads,Scaling,ScalingPolicies,ReschedulePolicy,"
    "MaxClientDisconnect,PreventRescheduleOnLost,DependsOn,Rebalance,MaxRunning,"
    "TaskGroup.Schedule,"
    /* Each change that concerns the client replaces the allocation. */
    "Name,Tasks,Networks,Consul,Kind,"
    /* The client reads these fields at each use, or for each deployment. */
    "Actions,Disconnect,StopAfterClientDisconnect,Update,Migrate,"
    /* These fields apply from the next start of the task. */
    "LogConfig,DispatchPayload";

static void schema_check_rows(const struct nomad_schema *schema, const char *object)
{
    for (uint32_t row = 0; row < schema->n; row++) {
        const char *name = nm_row(schema, row)->api;
        _cleanup_free_ char *full = nm_asprintf("%s.%s", object, name);
        bool is_decided = (nm_row_flags(schema, row) & NM_C_REPLACE) ||
                          nm_comma_list_has(exempt, name, strlen(name)) ||
                          nm_comma_list_has(exempt, full, strlen(full));

        for (size_t i = 0; i < NM_COUNT(changes); i++)
            is_decided |= changes[i].schema == schema && changes[i].row == row;
        if (!is_decided)
            fail_msg("%s is updated in place: add it to `changes` or `exempt`", full);
    }
}

static void alloc_follows_each_field(void **state)
{
    schema_check_rows(&nm_task_group_schema, "TaskGroup");
    schema_check_rows(&nm_task_schema, "Task");
    for (const struct change *change = changes; change < changes + NM_COUNT(changes);
         change++) {
        bool of_task = change->schema == &nm_task_schema;
        struct world *world = *state;

        print_message("%s\n", nm_row(change->schema, change->row)->api);
        world_start_client(world);
        world_put_version(world, of_task ? "" : change->before,
                          of_task ? change->before : "", "");
        UNTIL(world,
              client_alloc(world->client, ALLOC)->tasks[0]->st == TASK_RUNNING &&
                  client_alloc(world->client, ALLOC)->tasks[1]->st == TASK_RUNNING);
        world_put_version(world, of_task ? "" : change->after,
                          of_task ? change->after : "", "");
        change->expect(world);
        world_free(state);
        world_new(state);
    }
}

static void removed_time_limit_does_not_apply(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_version(world, ",\"MaxRunDuration\":" HOUR, "", "");
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    assert_true(client_alloc(world->client, ALLOC)->max_run.armed);
    world_put_version(world, "", "", "");
    assert_false(client_alloc(world->client, ALLOC)->max_run.armed);
}

static void time_limit_prevents_poststop(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_version(world, "", "", HOOK("poststop"));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    world_put_version(world, ",\"MaxRunDuration\":1", "", HOOK("poststop"));
    expect_end(world);
    assert_int_equal(fake_started, 1);
}

static void time_limit_ends_poststop(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_version(world, "", "", HOOK("poststop"));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, fake_started == 2);
    world_put_version(world, ",\"MaxRunDuration\":1", "", HOOK("poststop"));
    expect_end(world);
}

static void poststop_waits_for_poststart(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *tasks = nm_asprintf("%s,%s,%s", task_json("main", "{}", ""),
                                             task_json("after", "{}", HOOK("poststart")),
                                             task_json("last", "{}", HOOK("poststop")));

    world_start_client(world);
    world_put_tasks(world, ALLOC, "batch", tasks);
    UNTIL(world, strstr(task_event_types(world, ALLOC, "after"), "Started"));
    fake_task_end(fake_task_find("main"), 0, 0);
    UNTIL(world, nm_streq(task_last_state(world, ALLOC, "main")->state, "dead"));
    assert_null(fake_task_find("last"));
    fake_task_end(fake_task_find("after"), 0, 0);
    UNTIL(world, fake_task_find("last"));
}

static void time_limit_spares_work_that_ended_before_a_restart(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"MaxRunDuration\":" HOUR ",\"Tasks\":[%s]}",
                    task_json("t", "{}", ""));
    struct alloc_runner *alloc;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC, "batch", group));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    alloc = client_alloc(world->client, ALLOC);
    alloc->run_ns -= 2 * NM_HOUR; /* the time for which the agent is down */
    alloc_runner_save(alloc);
    fake_task_end(fake_task_find("t"), 0, 0);
    world_stop_client(world, false); /* before the driver has cleaned up */
    world_start_client(world);
    UNTIL(world, alloc_has_status(world, ALLOC, "complete"));
    assert_null(strstr(alloc_last_report(world, ALLOC)->client_description, "exceeded"));
}

static void reordered_tasks_keep_their_records(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *first = nm_strdup(task_json("a", "{}", ""));
    _cleanup_free_ char *before = nm_asprintf("%s,%s", first, task_json("b", "{}", ""));
    _cleanup_free_ char *after = nm_asprintf("%s,%s", task_json("b", "{}", ""), first);
    struct alloc_runner *alloc;

    world_start_client(world);
    world_put_tasks(world, ALLOC, "batch", before);
    UNTIL(world, fake_task_find("a") && fake_task_find("b"));
    alloc = client_alloc(world->client, ALLOC);
    fake_task_end(fake_task_find("a"), 0, 0);
    UNTIL(world, task_runner_is_dead(alloc_runner_task(alloc, "a")));
    world_put_tasks(world, ALLOC, "batch", after);
    UNTIL(world, alloc->alloc->alloc_modify_index == world->index);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, client_alloc(world->client, ALLOC));
    alloc = client_alloc(world->client, ALLOC);
    assert_true(task_runner_is_dead(alloc_runner_task(alloc, "a")));
    UNTIL(world, alloc_runner_task(alloc, "b")->st == TASK_RUNNING);
    assert_int_equal(fake_started, 2);
}

/* Earlier builds have saved the group in the order of the update. */
static void saved_group_gets_the_order_of_the_records(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc;
    void **blocks, *first;

    world_start_client(world);
    world_put_version(world, "", "", "");
    UNTIL(world, fake_task_find("t") && fake_task_find("u"));
    alloc = client_alloc(world->client, ALLOC);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, task_runner_is_dead(alloc_runner_task(alloc, "t")));
    blocks = alloc->tg->tasks.v;
    first = blocks[0];
    blocks[0] = blocks[1];
    blocks[1] = first;
    alloc_runner_save(alloc);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, (alloc = client_alloc(world->client, ALLOC)) != NULL);
    assert_true(task_runner_is_dead(alloc_runner_task(alloc, "t")));
    UNTIL(world, alloc_runner_task(alloc, "u")->st == TASK_RUNNING);
    assert_int_equal(fake_started, 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(alloc_follows_each_field),
        WORLD_TEST(reordered_tasks_keep_their_records),
        WORLD_TEST(saved_group_gets_the_order_of_the_records),
        WORLD_TEST(removed_time_limit_does_not_apply),
        WORLD_TEST(time_limit_prevents_poststop),
        WORLD_TEST(time_limit_ends_poststop),
        WORLD_TEST(poststop_waits_for_poststart),
        WORLD_TEST(time_limit_spares_work_that_ended_before_a_restart),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a running allocation follows updates in place, and how its tasks end. */
#include "world.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define ALLOC "11111111-0000-4000-8000-000000000001"
#define HOUR "3600000000000"
#define HOOK(name) ",\"Lifecycle\":{\"Hook\":\"" name "\"}"
#define SERVICE ",\"Services\":[{\"Name\":\"s\",\"Provider\":\"nomad\"}]"

/* Places or updates an allocation with the tasks "t" and "u". The parameters are further
 * JSON members, each after a comma. */
static void world_put_version(struct world *w, const char *group, const char *t,
                              const char *u)
{
    _cleanup_free_ char *json =
        nm_asprintf("{\"Name\":\"g\"%s,\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
                    "\"Config\":{}%s},%s]}",
                    group, t, task_json("u", "{}", u));

    world_put_alloc(w, alloc_new(ALLOC, "batch", json));
    UNTIL(w, client_alloc(w->client, ALLOC) &&
                 client_alloc(w->client, ALLOC)->alloc->alloc_modify_index == w->index);
}

static void expect_end(struct world *w)
{
    UNTIL(w, alloc_has_status(w, ALLOC, "complete"));
}

static void expect_prompt_stop(struct world *w)
{
    world_set_desired_status(w, ALLOC, "stop");
    expect_end(w);
}

static void expect_pause(struct world *w)
{
    UNTIL(w, fake_stopped == 1);
}

static void expect_service(struct world *w)
{
    UNTIL(w, nm_map_count(w->services) == 1);
}

static void expect_restart(struct world *w)
{
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(w, fake_started == 3);
}

static void expect_leader(struct world *w)
{
    fake_task_end(fake_task_find("t"), 0, 0);
    expect_end(w);
}

static void expect_sidecar(struct world *w)
{
    fake_task_end(fake_task_find("u"), 0, 0);
    expect_end(w);
}

static void expect_kill_settings(struct world *w)
{
    fake_task_end(fake_task_find("u"), 0, 0);
    UNTIL(w, fake_destroyed == 1);
    expect_prompt_stop(w);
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
                          option_list_has(exempt, name, strlen(name)) ||
                          option_list_has(exempt, full, strlen(full));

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
    for (const struct change *c = changes; c < changes + NM_COUNT(changes); c++) {
        bool of_task = c->schema == &nm_task_schema;
        struct world *w = *state;

        print_message("%s\n", nm_row(c->schema, c->row)->api);
        world_start_client(w);
        world_put_version(w, of_task ? "" : c->before, of_task ? c->before : "", "");
        UNTIL(w, client_alloc(w->client, ALLOC)->tasks[0]->st == TASK_RUNNING &&
                     client_alloc(w->client, ALLOC)->tasks[1]->st == TASK_RUNNING);
        world_put_version(w, of_task ? "" : c->after, of_task ? c->after : "", "");
        c->expect(w);
        world_free(state);
        world_new(state);
    }
}

static void removed_time_limit_does_not_apply(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_version(w, ",\"MaxRunDuration\":" HOUR, "", "");
    UNTIL(w, alloc_has_status(w, ALLOC, "running"));
    assert_true(client_alloc(w->client, ALLOC)->max_run.armed);
    world_put_version(w, "", "", "");
    assert_false(client_alloc(w->client, ALLOC)->max_run.armed);
}

static void time_limit_prevents_poststop(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_version(w, "", "", HOOK("poststop"));
    UNTIL(w, alloc_has_status(w, ALLOC, "running"));
    world_put_version(w, ",\"MaxRunDuration\":1", "", HOOK("poststop"));
    expect_end(w);
    assert_int_equal(fake_started, 1);
}

static void time_limit_ends_poststop(void **state)
{
    struct world *w = *state;

    world_start_client(w);
    world_put_version(w, "", "", HOOK("poststop"));
    UNTIL(w, alloc_has_status(w, ALLOC, "running"));
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(w, fake_started == 2);
    world_put_version(w, ",\"MaxRunDuration\":1", "", HOOK("poststop"));
    expect_end(w);
}

static void poststop_waits_for_poststart(void **state)
{
    struct world *w = *state;
    _cleanup_free_ char *tasks = nm_asprintf("%s,%s,%s", task_json("main", "{}", ""),
                                             task_json("after", "{}", HOOK("poststart")),
                                             task_json("last", "{}", HOOK("poststop")));

    world_start_client(w);
    world_put_tasks(w, ALLOC, "batch", tasks);
    UNTIL(w, strstr(task_event_types(w, ALLOC, "after"), "Started"));
    fake_task_end(fake_task_find("main"), 0, 0);
    UNTIL(w, nm_streq(task_last_state(w, ALLOC, "main")->state, "dead"));
    assert_null(fake_task_find("last"));
    fake_task_end(fake_task_find("after"), 0, 0);
    UNTIL(w, fake_task_find("last"));
}

static void time_limit_spares_work_that_ended_before_a_restart(void **state)
{
    struct world *w = *state;
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"MaxRunDuration\":" HOUR ",\"Tasks\":[%s]}",
                    task_json("t", "{}", ""));
    struct allocrun *alloc;

    world_start_client(w);
    world_put_alloc(w, alloc_new(ALLOC, "batch", group));
    UNTIL(w, alloc_has_status(w, ALLOC, "running"));
    alloc = client_alloc(w->client, ALLOC);
    alloc->run_ns -= 2 * NM_HOUR; /* the time for which the agent is down */
    allocrun_save(alloc);
    fake_task_end(fake_task_find("t"), 0, 0);
    world_stop_client(w, false); /* before the driver has cleaned up */
    world_start_client(w);
    UNTIL(w, alloc_has_status(w, ALLOC, "complete"));
    assert_null(strstr(alloc_last_report(w, ALLOC)->client_description, "exceeded"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(alloc_follows_each_field),
        WORLD_TEST(removed_time_limit_does_not_apply),
        WORLD_TEST(time_limit_prevents_poststop),
        WORLD_TEST(time_limit_ends_poststop),
        WORLD_TEST(poststop_waits_for_poststart),
        WORLD_TEST(time_limit_spares_work_that_ended_before_a_restart),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks from the arrival of their allocation to their end. */
#include <dirent.h>

#include "client/node/node.h"
#include "client/task/task.h"
#include "env_counter.h"
#include "world.h"

#include "client/task/pids.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
#define ALLOC_2 "11111111-0000-4000-8000-000000000002"
#define ALLOC_3 "11111111-0000-4000-8000-000000000003"
#define ALLOC_4 "11111111-0000-4000-8000-000000000004"
#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

static void batch_task_completes(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", task_json("t", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_string_equal(task_state->state, "dead");
    assert_false(task_state->failed);
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Terminated");
    assert_string_equal(alloc_last_report(world, ALLOC_1)->client_description,
                        "All tasks have completed");
    assert_string_equal(NM_AT(nm_task_event, task_state->events, 3)->display_message,
                        "Exit Code: 0");
    assert_int_equal(fake_destroyed, 1);
    assert_false(nm_time_is_zero(task_state->started_at));
    assert_false(nm_time_is_zero(task_state->finished_at));
}

static void failed_task_fails_its_allocation(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", task_json("t", "{\"exit\":3}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_true(task_last_state(world, ALLOC_1, "t")->failed);
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Terminated,Not Restarting");
    assert_string_equal(alloc_last_report(world, ALLOC_1)->client_description,
                        "Failed tasks");
}

static void running_task_is_stopped(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service",
                    task_json("t", "{}", ",\"KillSignal\":\"SIGUSR1\""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_non_null(fake_task_find("t"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Killing,Terminated,Killed");
    assert_string_equal(NM_AT(nm_task_event, task_state->events, 3)->display_message,
                        "Sent interrupt. Waiting 5s before force killing");
    assert_string_equal(NM_AT(nm_task_event, task_state->events, 4)->display_message,
                        "Exit Code: 130, Signal: 2");
    assert_string_equal(fake_last_signal, "SIGUSR1");
    assert_int_equal(fake_last_timeout_ns, 5 * NM_SECOND);
    assert_false(task_state->failed);
}

static void task_gets_its_environment(void **state)
{
    struct world *world = *state;
    struct driver_task *task;
    char want[256];

    world_start_client(world);
    world_put_tasks(
        world, ALLOC_1, "service",
        task_json("t", "{\"args\":[\"${NOMAD_ALLOC_ID}\",\"${node.datacenter}\"]}",
                  ",\"Env\":{\"WHO\":\"${NOMAD_TASK_NAME}\"},\"Meta\":{\"a-b\":\"c\"}"));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    task = fake_task_find("t");
    assert_string_equal(nm_map_value(&task->env, "WHO"), "t");
    assert_string_equal(nm_map_value(&task->env, "NOMAD_META_a_b"), "c");
    assert_string_equal(nm_map_value(&task->env, "NOMAD_JOB_ID"), "web");
    snprintf(want, sizeof want, "%s/alloc/%s/t/local", world->dir, ALLOC_1);
    assert_string_equal(nm_map_value(&task->env, "NOMAD_TASK_DIR"), want);
    assert_int_equal(access(want, F_OK), 0);
    assert_string_equal(nm_value_get(task->o.config, "args")->v[0]->s, ALLOC_1);
    assert_string_equal(nm_value_get(task->o.config, "args")->v[1]->s, "dc1");
}

/* ---- environment variables of the agent -------------------------------------------- */
static const char *const default_denylist[] = {
    /* the default denylist: first the names of Nomad's list, then further ones */
    "CONSUL_TOKEN",
    "CONSUL_HTTP_TOKEN",
    "CONSUL_HTTP_TOKEN_FILE",
    "NOMAD_TOKEN",
    "VAULT_TOKEN",
    "CONSUL_LICENSE",
    "CONSUL_LICENSE_PATH",
    "NOMAD_LICENSE",
    "NOMAD_LICENSE_PATH",
    "VAULT_LICENSE",
    "VAULT_LICENSE_PATH",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_METADATA_URL",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_OAUTH_ACCESS_TOKEN",
    "AZURE_CLIENT_SECRET",
    "GITHUB_TOKEN",
    "NOMAD_HTTP_AUTH",
    "CONSUL_HTTP_AUTH",
    "ARM_CLIENT_SECRET",
    "AZURE_STORAGE_KEY",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "OTEL_EXPORTER_OTLP_HEADERS",
};

static const nomad_map *task_run_with_agent_environment(struct world *world)
{
    for (size_t i = 0; i < NM_COUNT(default_denylist); i++)
        setenv(default_denylist[i], "canary", 1);
    setenv("NOMAD_SECRET_KEY", "canary", 1);
    setenv("NOMAD_CLIENT_INTRO_TOKEN", "canary", 1);
    setenv("PLAIN", "seen", 1);
    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    return &fake_task_find("t")->env;
}

static void task_gets_no_secrets_of_the_agent(void **state)
{
    const nomad_map *env = task_run_with_agent_environment(*state);

    assert_string_equal(nm_map_value(env, "PLAIN"), "seen");
    for (uint32_t i = 0; i < env->n; i++)
        if (!strcmp(env->v[i], "canary"))
            fail_msg("a task sees %s", env->k[i]);
}

static void hardened_task_gets_only_listed_variables(void **state)
{
    static const char *keys[] = { "driver.hardened", "env.allowlist" };
    static const char *values[] = { "true", "PLAIN,VAULT_TOKEN" };
    struct world *world = *state;
    const nomad_map *env;

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    setenv("DATABASE_PASSWORD", "unlisted", 1);
    setenv("HTTPS_PROXY", "http://node:password@proxy.test", 1);
    setenv("HTTP_PROXY", "http://proxy.test", 1);
    env = task_run_with_agent_environment(world);
    unsetenv("HTTPS_PROXY");
    unsetenv("HTTP_PROXY");
    assert_null(nm_map_value(env, "HTTPS_PROXY"));
    assert_non_null(nm_map_value(env, "HTTP_PROXY"));
    assert_null(nm_map_value(env, "DATABASE_PASSWORD"));
    assert_null(nm_map_value(env, "VAULT_TOKEN"));
    assert_non_null(nm_map_value(env, "PLAIN"));
    assert_non_null(nm_map_value(env, "PATH"));
}

/* Small tasks take each minimum, and one large task takes all shares. */
static void process_limits_have_a_bounded_sum(void **state)
{
    (void)state;
    for (int64_t node_mb = 1024; node_mb <= 4 << 20; node_mb *= 4) {
        int64_t sum = 0, count = 0;

        for (int64_t free_mb = node_mb; free_mb >= 10; free_mb -= 10) {
            int64_t large =
                pids_get_default_limit(KERNEL_PIDS_MAX, node_mb, free_mb, ++count);

            assert_true(3 * (sum + large) < KERNEL_PIDS_MAX / 10 * 9);
            sum += pids_get_default_limit(KERNEL_PIDS_MAX, node_mb, 10, count);
        }
    }
    assert_int_equal(pids_get_default_limit(32768, 65536, 300, 200), 4096);
    assert_int_equal(pids_get_default_limit(KERNEL_PIDS_MAX, 65536, 300, 200), 2400);
}

static void folders_in_memory_have_a_bounded_sum(void **state)
{
    static const char *keys[] = { "driver.hardened", "secrets.pool_mb" };
    static const char *values[] = { "true", "75" };
    static const struct {
        int memory_mb, secrets_mb;
        const char *config, *status;
    } cases[] = { { 100, 100, "{\"exit\":0}", "complete" },
                  { 100, 100, "{}", "running" },
                  { 100, 26, "{}", "failed" },
                  { 100, 25, "{}", "running" },
                  { 10, 0, "{}", "running" } };
    struct world *world = *state;

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        _cleanup_free_ char *id = nm_asprintf("22222222-0000-4000-8000-%012zu", i);
        _cleanup_free_ char *resources =
            nm_asprintf(",\"Resources\":{\"MemoryMB\":%d,\"SecretsMB\":%d}",
                        cases[i].memory_mb, cases[i].secrets_mb);

        world_put_tasks(world, id, "batch", task_json("t", cases[i].config, resources));
        UNTIL(world, alloc_has_status(world, id, cases[i].status));
        if (i == 1) {
            world_stop_client(world, false);
            world_start_client(world);
        }
    }
}

static void configured_denylist_replaces_the_default(void **state)
{
    const char *key = "env.denylist", *value = "PLAIN,OTHER";
    struct world *world = *state;
    const nomad_map *env;

    world->options = (nomad_map){ .n = 1, .k = &key, .v = &value };
    env = task_run_with_agent_environment(world);
    assert_null(nm_map_value(env, "PLAIN"));
    for (size_t i = 0; i < NM_COUNT(default_denylist); i++)
        assert_non_null(nm_map_value(env, default_denylist[i]));
    assert_null(nm_map_value(env, "NOMAD_SECRET_KEY"));
    assert_null(nm_map_value(env, "NOMAD_CLIENT_INTRO_TOKEN"));
}

static void reason_of_a_failed_start_is_reported(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch",
                    task_json("t", "{\"fail\":\"no such image\"}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Driver Failure,Not Restarting");
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_string_equal(NM_AT(nm_task_event, task_state->events, 2)->display_message,
                        "no such image");
    world_put_tasks(world, ALLOC_2, "batch", task_json("t", "{\"x\":\"${nope}\"}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "failed"));
    task_state = task_last_state(world, ALLOC_2, "t");
    assert_non_null(strstr(NM_AT(nm_task_event, task_state->events, 2)->display_message,
                           "There is no variable named \"nope\""));
}

static void unknown_driver_fails_validation(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch",
                    "{\"Name\":\"t\",\"Driver\":\"nope\",\"Config\":{}}");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Failed Validation,Not Restarting");
}

static void service_restarts_within_its_policy(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(
        world, ALLOC_1, "service",
        "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},\"RestartPolicy\":{"
        "\"Attempts\":1,"
        "\"Interval\":60000000000,\"Delay\":1000000,\"Mode\":\"fail\"}}");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, fake_started == 2 &&
                     (task_state = task_last_state(world, ALLOC_1, "t")) &&
                     task_state->restarts == 1 && nm_streq(task_state->state, "running"));
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Terminated,Restarting,Started");
    assert_false(nm_time_is_zero(task_state->last_restart));
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_non_null(
        strstr(NM_AT(nm_task_event, task_state->events, task_state->events.n - 1)
                   ->display_message,
               "Exceeded allowed attempts 1 in interval 1m0s"));
}

static void failed_task_stops_its_siblings(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *both = NULL;
    const struct nm_task_state *task_state;

    world_start_client(world);
    both = nm_asprintf("%s,%s", task_json("good", "{}", ""), task_json("bad", "{}", ""));
    world_put_tasks(world, ALLOC_1, "service", both);
    UNTIL(world, fake_task_find("good") && fake_task_find("bad") &&
                     alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("bad"), 1, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed") &&
                     nm_streq(task_last_state(world, ALLOC_1, "good")->state, "dead"));
    assert_string_equal(
        task_event_types(world, ALLOC_1, "good"),
        "Received,Task Setup,Started,Sibling Task Failed,Killing,Terminated,Killed");
    task_state = task_last_state(world, ALLOC_1, "good");
    assert_string_equal(NM_AT(nm_task_event, task_state->events, 3)->display_message,
                        "Task's sibling \"bad\" failed");
}

/* A failed allocation is reported only when all of its tasks have ended, because the
 * servers may start a replacement then. */
static void failure_is_reported_after_all_tasks_have_ended(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *both = NULL;

    world_start_client(world);
    both = nm_asprintf("%s,%s", task_json("good", "{\"stubborn\":true}", ""),
                       task_json("bad", "{}", ""));
    world_put_tasks(world, ALLOC_1, "service", both);
    UNTIL(world, fake_task_find("good") && fake_task_find("bad") &&
                     alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("bad"), 1, 0);
    UNTIL(world, fake_task_find("good")->stopping);
    world_put_tasks(world, ALLOC_2, "service", task_json("other", "{}", ""));
    /* the client has sent its reports */
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    assert_true(alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("good"), 130, 2);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_string_equal(task_last_state(world, ALLOC_1, "good")->state, "dead");
}

static void reports_are_sent_at_most_once_a_second(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc;
    int64_t before;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("web", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    alloc = nm_map_get(world->client->allocs, ALLOC_1);
    before = alloc->reported_ns;
    task_runner_message(alloc->tasks[0], "Note", "a");
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "web"), "Note"));
    assert_true(alloc->reported_ns - before >= NM_SECOND);
}

#define LIFE(hook, sidecar)                                                              \
    ",\"Lifecycle\":{\"Hook\":\"" hook "\",\"Sidecar\":" sidecar "}"

static void lifecycle_hooks_decide_the_order(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *a =
        nm_strdup(task_json("init", "{}", LIFE("prestart", "false")));
    _cleanup_free_ char *b = nm_strdup(task_json("side", "{}", LIFE("prestart", "true")));
    _cleanup_free_ char *c = nm_strdup(task_json("main", "{}", ""));
    _cleanup_free_ char *d =
        nm_strdup(task_json("after", "{\"exit\":0}", LIFE("poststart", "false")));
    _cleanup_free_ char *e =
        nm_strdup(task_json("last", "{\"exit\":0}", LIFE("poststop", "false")));
    _cleanup_free_ char *all = nm_asprintf("%s,%s,%s,%s,%s", a, b, c, d, e);

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", all);
    UNTIL(world, fake_task_find("init") && fake_task_find("side"));
    assert_null(fake_task_find("main"));
    fake_task_end(fake_task_find("init"), 0, 0);
    UNTIL(world, fake_task_find("main"));
    UNTIL(world, task_last_state(world, ALLOC_1, "after") &&
                     nm_streq(task_last_state(world, ALLOC_1, "after")->state, "dead"));
    assert_string_equal(task_last_state(world, ALLOC_1, "last")->state, "pending");
    fake_task_end(fake_task_find("main"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_string_equal(task_last_state(world, ALLOC_1, "last")->state, "dead");
    assert_non_null(
        strstr(task_event_types(world, ALLOC_1, "side"), "Main Tasks Dead,Killing"));
    assert_int_equal(fake_started, 5);
}

static bool task_is_reported_as(struct world *world, const char *task, const char *state)
{
    const struct nm_task_state *reported = task_last_state(world, ALLOC_1, task);

    return reported && nm_streq(reported->state, state);
}

static void failure_is_reported_after_poststop_tasks(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *first = nm_strdup(task_json("main", "{\"exit\":1}", ""));
    _cleanup_free_ char *all =
        nm_asprintf("%s,%s", first, task_json("last", "{}", LIFE("poststop", "false")));

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", all);
    UNTIL(world, task_is_reported_as(world, "last", "running"));
    assert_true(task_last_state(world, ALLOC_1, "main")->failed);
    assert_true(alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("last"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
}

static void failure_during_a_shutdown_delay_is_not_terminal(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *first = nm_strdup(task_json("main", "{}", ""));
    _cleanup_free_ char *all = nm_asprintf("%s,%s", first, task_json("other", "{}", ""));
    struct nm_alloc *alloc;
    struct nm_task_group *group;

    world_start_client(world);
    alloc = world_put_tasks(world, ALLOC_1, "batch", all);
    group = alloc->job->task_groups.v[0];
    group->shutdown_delay.ns = 3600 * NM_SECOND;
    NM_SET(nm_task_group, group, shutdown_delay);
    UNTIL(world, task_is_reported_as(world, "main", "running") &&
                     task_is_reported_as(world, "other", "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, client_alloc(world->client, ALLOC_1)->phase == ALLOC_STOPPING);
    fake_task_end(fake_task_find("other"), 1, 0);
    UNTIL(world, task_is_reported_as(world, "other", "dead"));
    assert_true(task_last_state(world, ALLOC_1, "other")->failed);
    assert_true(alloc_has_status(world, ALLOC_1, "running"));
    fake_task_end(fake_task_find("main"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
}

static void restarting_sidecar_does_not_delay_the_main_task(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *all =
        nm_asprintf("{\"Name\":\"side\",\"Driver\":\"fake\",\"Config\":{\"exit\":1},"
                    "\"RestartPolicy\":"
                    "{\"Attempts\":1,\"Interval\":7200000000000,\"Delay\":3600000000000,"
                    "\"Mode\":\"fail\"}%s},%s",
                    LIFE("prestart", "true"), task_json("main", "{}", ""));

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", all);
    /* the main task does not wait for the restart of the sidecar */
    UNTIL(world, fake_task_find("main"));
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "side"), "Restarting"));
    assert_string_equal(task_event_types(world, ALLOC_1, "side"),
                        "Received,Task Setup,Started,Terminated,Restarting");
}

static void failed_prestart_task_prevents_the_main_task(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *a =
        nm_strdup(task_json("init", "{\"exit\":1}", LIFE("prestart", "false")));
    _cleanup_free_ char *c = nm_strdup(task_json("main", "{}", ""));
    _cleanup_free_ char *all = nm_asprintf("%s,%s", a, c);

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", all);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed") &&
                     nm_streq(task_last_state(world, ALLOC_1, "main")->state, "dead"));
    assert_int_equal(fake_started, 1);
}

static void end_of_the_leader_stops_the_others(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *a = nm_strdup(task_json("boss", "{}", ",\"Leader\":true"));
    _cleanup_free_ char *c = nm_strdup(task_json("other", "{}", ""));
    _cleanup_free_ char *all = nm_asprintf("%s,%s", a, c);

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch", all);
    UNTIL(world, fake_task_find("boss") && fake_task_find("other"));
    fake_task_end(fake_task_find("boss"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_non_null(
        strstr(task_event_types(world, ALLOC_1, "other"), "Leader Task Dead,Killing"));
}

/* The leader is stopped first, even if it is a sidecar. Other sidecars are stopped
 * last. */
static void leader_sidecar_is_stopped_first(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *a =
        nm_strdup(task_json("boss", "{}", LIFE("prestart", "true") ",\"Leader\":true"));
    _cleanup_free_ char *c = nm_strdup(task_json("other", "{}", ""));
    _cleanup_free_ char *all = nm_asprintf("%s,%s", a, c);

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", all);
    UNTIL(world, fake_task_find("boss") && fake_task_find("other"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_non_null(
        strstr(task_event_types(world, ALLOC_1, "other"), "Leader Task Dead,Killing"));
}

static void removed_alloc_is_destroyed(void **state)
{
    struct world *world = *state;
    char path[128];

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    snprintf(path, sizeof path, "%s/alloc/%s", world->dir, ALLOC_1);
    assert_int_equal(access(path, F_OK), 0);
    world_remove_alloc(world, ALLOC_1);
    UNTIL(world, !client_alloc(world->client, ALLOC_1));
    assert_int_equal(access(path, F_OK), -1);
    assert_int_equal(fake_destroyed, 1);
}

static void hanging_start_can_be_stopped(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{\"hang\":true}", ""));
    UNTIL(world, fake_started == 1);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Killing");
    assert_int_equal(fake_destroyed, 1);
}

static void disconnected_client_stops_its_tasks(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_alloc(
        world,
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"Disconnect\":{\"StopOnClientAfter\":1000000},"
                  "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}"));
    UNTIL(world, fake_task_find("t"));
    world->gone = true;
    UNTIL(world, fake_stopped == 1);
}

/* Starts a task that may run for an hour without contact to the servers. */
static void limited_task_start(struct world *world)
{
    world_start_client(world);
    world_put_alloc(
        world,
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"Disconnect\":{\"StopOnClientAfter\":3600000000000},"
                  "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}"));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running") &&
                     !node_awaits_answer(world->client));
}

static void long_heartbeat_interval_stops_no_task(void **state)
{
    struct world *world = *state;
    int64_t contact_ns;

    limited_task_start(world);
    contact_ns = world->client->node.contact_ns -= 2 * NM_HOUR;
    UNTIL(world, world->client->node.contact_ns != contact_ns);
    assert_int_equal(fake_stopped, 0);
}

static void time_without_contact_survives_restart(void **state)
{
    struct world *world = *state;

    limited_task_start(world);
    world->gone = world->refuses_registration = true;
    world->client->node.contact_ns -= NM_HOUR - 5 * NM_SECOND;
    UNTIL(world, world->client->node.saved_contact_ns == world->client->node.contact_ns);
    world_stop_client(world, false);
    world_start_client(world);
    world->client->node.contact_ns -= NM_MINUTE; /* skips the grace period of a restart */
    UNTIL(world, fake_stopped == 1);
}

static void config_error_names_the_position(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "batch",
                    task_json("t", "{\"deep\":{\"x\":\"${nope}\"}}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    task_state = task_last_state(world, ALLOC_1, "t");
    assert_non_null(strstr(NM_AT(nm_task_event, task_state->events, 2)->display_message,
                           "config.deep.x: Unknown variable"));
}

static void leaving_client_stops_its_tasks(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_stop_client(world, true);
    assert_int_equal(fake_stopped, 1);
    assert_true(alloc_has_status(world, ALLOC_1, "complete"));
}

static void replacement_gets_the_sticky_disk(void **state)
{
    struct world *world = *state;
    const char *group = "{\"Name\":\"g\",\"EphemeralDisk\":{\"Sticky\":true},\"Tasks\":["
                        "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}";
    char path[160];
    struct nm_alloc *alloc;
    int fd;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    snprintf(path, sizeof path, "%s/alloc/%s/alloc/data/kept", world->dir, ALLOC_1);
    fd = open(path, O_CREAT | O_WRONLY, 0644);
    assert_true(fd >= 0);
    close(fd);
    alloc = alloc_new(ALLOC_2, "service", group);
    alloc->previous_allocation = ALLOC_1;
    world_put_alloc(world, alloc);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    assert_true(alloc_has_status(world, ALLOC_1, "complete"));
    snprintf(path, sizeof path, "%s/alloc/%s/alloc/data/kept", world->dir, ALLOC_2);
    assert_int_equal(access(path, F_OK), 0);
}

static struct nm_alloc *alloc_add_port(struct nm_alloc *alloc, const char *address,
                                       bool ignores_collision)
{
    struct nm_arena *arena = nm_arena_of(alloc);
    struct nm_allocated_port_mapping *port = NM_NEW(arena, nm_allocated_port_mapping);

    port->label = "http";
    port->value = 8080;
    port->host_ip = address;
    port->ignore_collision = ignores_collision;
    alloc->allocated_resources->shared = NM_NEW(arena, nm_allocated_shared_resources);
    nm_list_push(arena, &alloc->allocated_resources->shared->ports, port);
    return alloc;
}

/* Places an allocation with port 8080, whose group and task delay their stop. */
static void world_put_port(struct world *world, const char *id, const char *address,
                           bool ignores_collision)
{
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"ShutdownDelay\":3600000000000,\"Tasks\":[%s]}",
                    task_json("t", "{}", ",\"ShutdownDelay\":3600000000000"));

    world_put_alloc(world, alloc_add_port(alloc_new(id, "service", group), address,
                                          ignores_collision));
}

static void world_stop_without_delay(struct world *world, const char *id)
{
    struct nm_alloc *alloc = NM_COPY(NULL, nm_alloc, nm_map_get(world->allocs, id));

    alloc->desired_status = "stop";
    alloc->desired_transition = NM_NEW(nm_arena_of(alloc), nm_desired_transition);
    alloc->desired_transition->no_shutdown_delay = true;
    NM_SET(nm_desired_transition, alloc->desired_transition, no_shutdown_delay);
    world_put_alloc(world, alloc);
}

static bool alloc_waits_for_port(struct world *world, const char *id)
{
    return strstr(task_event_types(world, id, "t"), "Waiting for port") &&
           alloc_has_status(world, id, "pending");
}

static void allocs_get_a_port_one_after_another(void **state)
{
    struct world *world = *state;
    const char *first, *second;

    world_start_client(world);
    world_put_port(world, ALLOC_1, "127.0.0.1", false);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    world_put_port(world, ALLOC_2, "127.0.0.1", false);
    world_put_port(world, ALLOC_3, "127.0.0.1", false);
    UNTIL(world,
          alloc_waits_for_port(world, ALLOC_2) && alloc_waits_for_port(world, ALLOC_3));
    world_stop_client(world, false);
    world_start_client(world);
    world_put_port(world, ALLOC_4, "127.0.0.2", false);
    UNTIL(world, alloc_has_status(world, ALLOC_4, "running"));
    assert_int_equal(fake_started, 2);

    world_stop_without_delay(world, ALLOC_1);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running") ||
                     alloc_has_status(world, ALLOC_3, "running"));
    first = alloc_has_status(world, ALLOC_2, "running") ? ALLOC_2 : ALLOC_3;
    second = alloc_has_status(world, ALLOC_2, "running") ? ALLOC_3 : ALLOC_2;
    assert_int_equal(fake_started, 3);
    world_stop_without_delay(world, first);
    UNTIL(world, alloc_has_status(world, second, "running"));
}

static void address_stays_denied_between_two_holders(void **state)
{
    static const char *keys[] = { "driver.hardened" }, *values[] = { "true" };
    struct world *world = *state;

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    world_put_port(world, ALLOC_1, "127.0.0.1", false);
    world_put_port(world, ALLOC_2, "127.0.0.2", false);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running") &&
                     alloc_has_status(world, ALLOC_2, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    world_put_port(world, ALLOC_3, "127.0.0.1", false);
    UNTIL(world, alloc_waits_for_port(world, ALLOC_3));
    *fake_port_reports = 0;
    world_stop_without_delay(world, ALLOC_1);
    UNTIL(world, alloc_has_status(world, ALLOC_3, "running"));
    assert_non_null(
        strstr(fake_port_reports, "8080 default 127.0.0.1\n8080 * 127.0.0.1\n"));
}

static void other_namespace_waits_for_a_port_at_another_address(void **state)
{
    static const char *keys[] = { "driver.hardened" }, *values[] = { "true" };
    struct world *world = *state;
    struct nm_alloc *stranger = alloc_new(ALLOC_2, "service",
                                          "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\","
                                          "\"Driver\":\"fake\",\"Config\":{}}]}");

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    world_put_port(world, ALLOC_1, "127.0.0.1", false);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    stranger->namespace = "other";
    world_put_alloc(world, alloc_add_port(stranger, "127.0.0.2", false));
    UNTIL(world, alloc_waits_for_port(world, ALLOC_2));
    world_stop_without_delay(world, ALLOC_1);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
}

/* An update in place adds ignore_collision to the job, but not to the assigned port. */
static void job_decides_whether_a_port_is_shared(void **state)
{
    static const char *keys[] = { "driver.hardened" }, *values[] = { "true" };
    struct world *world = *state;
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"ShutdownDelay\":3600000000000,\"Networks\":[{"
                    "\"ReservedPorts\":[{\"Label\":\"http\",\"Value\":8080,"
                    "\"IgnoreCollision\":true}]}],\"Tasks\":[%s]}",
                    task_json("t", "{}", ",\"ShutdownDelay\":3600000000000"));
    struct nm_alloc *stranger = alloc_new(ALLOC_2, "service", group);

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    world_put_alloc(
        world, alloc_add_port(alloc_new(ALLOC_1, "service", group), "127.0.0.1", false));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    stranger->namespace = "other";
    world_put_alloc(world, alloc_add_port(stranger, "127.0.0.1", true));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    assert_true(alloc_has_status(world, ALLOC_1, "running"));
}

static void hardened_client_refuses_source_ports(void **state)
{
    static const char *keys[] = { "driver.hardened", "protected.ports" };
    static const char *values[] = { "true", "!50051" };
    static const struct {
        int64_t port;
        const char *status;
    } cases[] = { { 32767, "running" },
                  { 32768, "failed" },
                  { 50051, "running" },
                  { 60999, "failed" },
                  { 61000, "running" } };
    struct world *world = *state;

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        char id[] = ALLOC_1;
        struct nm_alloc *alloc;
        struct nm_allocated_port_mapping *port;

        id[0] = (char)('a' + i);
        alloc = alloc_new(id, "service",
                          "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\","
                          "\"Driver\":\"fake\",\"Config\":{}}]}");
        alloc_add_port(alloc, "127.0.0.1", false);
        port = alloc->allocated_resources->shared->ports.v[0];
        port->value = cases[i].port;
        world_put_alloc(world, alloc);
        UNTIL(world, alloc_has_status(world, id, cases[i].status));
    }
    assert_int_equal(fake_started, 3);
}

static void purged_alloc_gives_up_its_port(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *main_task =
        nm_strdup(task_json("t", "{}", ",\"ShutdownDelay\":3600000000000000"));
    _cleanup_free_ char *group = nm_asprintf(
        "{\"Name\":\"g\",\"ShutdownDelay\":3600000000000000,\"Tasks\":[%s,%s]}",
        main_task, task_json("last", "{}", LIFE("poststop", "false")));
    struct nm_alloc *purged = alloc_new(ALLOC_1, "service", group);

    purged->name = "other.g[0]"; /* The port must be the only reason to wait. */
    world_speed_up(world, 30);
    world_start_client(world);
    world_put_alloc(world, alloc_add_port(purged, "127.0.0.1", false));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_remove_alloc(world, ALLOC_1);
    world_put_port(world, ALLOC_2, "127.0.0.1", false);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    assert_non_null(strstr(task_event_types(world, ALLOC_2, "t"), "Waiting for port"));
    assert_int_equal(fake_stopped, fake_started - 1);
}

static void sticky_disk_outlasts_the_wait_for_a_port(void **state)
{
    struct world *world = *state;
    const char *group =
        "{\"Name\":\"g\",\"EphemeralDisk\":{\"Sticky\":true,\"Migrate\":true},\"Tasks\":["
        "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}";
    struct nm_alloc *successor =
        alloc_add_port(alloc_new(ALLOC_3, "service", group), "127.0.0.1", false);
    char path[160];

    world->gc_max_allocs = 1;
    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    world_put_port(world, ALLOC_2, "127.0.0.1", false);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running") &&
                     alloc_has_status(world, ALLOC_2, "running"));
    snprintf(path, sizeof path, "%s/alloc/%s/alloc/data/kept", world->dir, ALLOC_1);
    assert_int_equal(mkdir(path, 0755), 0);
    successor->previous_allocation = ALLOC_1;
    world_put_alloc(world, successor);
    UNTIL(world, alloc_has_status(world, ALLOC_3, "pending"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete") &&
                     alloc_waits_for_port(world, ALLOC_3));
    world_stop_client(world, false);
    world_start_client(world);
    world_stop_without_delay(world, ALLOC_2);
    UNTIL(world, alloc_has_status(world, ALLOC_3, "running"));
    assert_null(strstr(task_event_types(world, ALLOC_3, "t"), "Disk Not Migrated"));
    snprintf(path, sizeof path, "%s/alloc/%s/alloc/data/kept", world->dir, ALLOC_3);
    assert_int_equal(access(path, F_OK), 0);
}

static void canary_reports_its_empty_sticky_disk(void **state)
{
    struct world *world = *state;
    struct nm_alloc *canary =
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"EphemeralDisk\":{\"Sticky\":true},\"Tasks\":["
                  "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}");

    canary->deployment_status = NM_NEW(nm_arena_of(canary), nm_alloc_deployment_status);
    canary->deployment_status->canary = true;
    world_start_client(world);
    world_put_alloc(world, canary);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_non_null(strstr(task_event_types(world, ALLOC_1, "t"), "Disk Not Migrated"));
}

static void ignore_collision_shares_a_port(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_port(world, ALLOC_1, "127.0.0.1", false);
    world_put_port(world, ALLOC_2, "127.0.0.1", true);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running") &&
                     alloc_has_status(world, ALLOC_2, "running"));
    world_stop_without_delay(world, ALLOC_1);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    world_put_port(world, ALLOC_3, "127.0.0.1", false);
    UNTIL(world, alloc_waits_for_port(world, ALLOC_3));
}

static void health_is_reported_for_deployments(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc =
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"Update\":{\"HealthCheck\":\"task_"
                  "states\",\"MinHealthyTime\":20000000,"
                  "\"HealthyDeadline\":300000000000},\"Tasks\":[{\"Name\":"
                  "\"t\",\"Driver\":\"fake\","
                  "\"Config\":{}}]}");
    const struct nm_alloc *r;

    alloc->deployment_id = ALLOC_2;
    world_start_client(world);
    world_put_alloc(world, alloc);
    UNTIL(world, (r = alloc_last_report(world, ALLOC_1)) && r->deployment_status);
    assert_true(r->deployment_status->healthy);
    assert_true(alloc_has_status(world, ALLOC_1, "running"));
}

static void stopped_alloc_is_not_unhealthy(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc = alloc_new(
        ALLOC_1, "service",
        "{\"Name\":\"g\",\"Update\":{\"HealthCheck\":\"task_states\",\"MinHealthyTime\":"
        "60000000000,\"HealthyDeadline\":90000000000},\"Tasks\":[{\"Name\":\"t\","
        "\"Driver\":"
        "\"fake\",\"Config\":{}}]}");

    alloc->deployment_id = ALLOC_2;
    world_start_client(world);
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_null(alloc_last_report(world, ALLOC_1)->deployment_status);
}

static void alloc_is_unhealthy_at_the_deadline(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc = alloc_new(
        ALLOC_1, "service",
        "{\"Name\":\"g\",\"Update\":{\"HealthCheck\":\"task_states\",\"MinHealthyTime\":"
        "60000000000,\"HealthyDeadline\":20000000},\"Tasks\":[{\"Name\":\"t\",\"Driver\":"
        "\"fake\",\"Config\":{}}]}");
    const struct nm_alloc *r;

    alloc->deployment_id = ALLOC_2;
    world_start_client(world);
    world_put_alloc(world, alloc);
    UNTIL(world, (r = alloc_last_report(world, ALLOC_1)) && r->deployment_status);
    assert_false(r->deployment_status->healthy);
    assert_non_null(strstr(task_event_types(world, ALLOC_1, "t"), "Alloc Unhealthy"));
}

static void failed_task_makes_its_alloc_unhealthy(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc = alloc_new(
        ALLOC_1, "service",
        "{\"Name\":\"g\",\"Update\":{\"HealthCheck\":\"task_states\","
        "\"MinHealthyTime\":60000000000,\"HealthyDeadline\":90000000000},"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{\"exit\":1},"
        "\"RestartPolicy\":{\"Attempts\":0,\"Mode\":\"fail\"}}]}");
    const nm_list *events;

    alloc->deployment_id = ALLOC_2;
    world_start_client(world);
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed") &&
                     strstr(task_event_types(world, ALLOC_1, "t"), "Alloc Unhealthy"));
    events = &task_last_state(world, ALLOC_1, "t")->events;
    assert_string_equal(NM_AT(nm_task_event, *events, events->n - 1)->display_message,
                        "Unhealthy because of failed task");
}

static void task_restarts_on_request(void **state)
{
    struct world *world = *state;
    const struct nm_task_state *task_state;
    struct nm_error error = { 0 };
    struct task_runner *task;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    task = alloc_runner_task(client_alloc(world->client, ALLOC_1), "t");
    assert_int_equal(
        task_runner_restart(task, "User requested task to restart", false, &error), 0);
    UNTIL(world, fake_started == 2 &&
                     (task_state = task_last_state(world, ALLOC_1, "t")) &&
                     nm_streq(task_state->state, "running") && task_state->restarts == 1);
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Restart Signaled,"
                        "Terminated,Restarting,Started");
}

/* Overwrites a file that a template has written and restarts the task. Returns whether
 * the template has written the file again. */
static bool restart_renders(struct world *world, const char *id, const char *render)
{
    _cleanup_free_ char *group = nm_asprintf(
        "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},"
        "\"RestartPolicy\":{\"Attempts\":0,\"Mode\":\"fail\",\"RenderTemplates\":%s},"
        "\"Templates\":[{\"EmbeddedTmpl\":\"new\",\"DestPath\":\"local/x\"}]}]}",
        render);
    int started = fake_started + 1, fd;
    char path[160], text[4] = "";
    struct nm_error error = { 0 };

    world_put_alloc(world, alloc_new(id, "service", group));
    UNTIL(world, fake_started == started && alloc_has_status(world, id, "running"));
    snprintf(path, sizeof path, "%s/alloc/%s/t/local/x", world->dir, id);
    fd = open(path, O_RDWR);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, "old", 3), 3);
    close(fd);
    assert_int_equal(
        task_runner_restart(alloc_runner_task(client_alloc(world->client, id), "t"), "",
                            false, &error),
        0);
    UNTIL(world, fake_started == started + 1);
    fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    assert_int_equal(read(fd, text, 3), 3);
    close(fd);
    return !strcmp(text, "new");
}

static void restart_can_render_templates_again(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    assert_true(restart_renders(world, ALLOC_1, "true"));
    assert_false(restart_renders(world, ALLOC_2, "false"));
}

static void all_tasks_restart_on_request(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *a =
        nm_strdup(task_json("init", "{\"exit\":0}", LIFE("prestart", "false")));
    _cleanup_free_ char *c = nm_strdup(task_json("main", "{}", ""));
    _cleanup_free_ char *all = nm_asprintf("%s,%s", a, c);
    struct alloc_runner *ar;
    struct nm_error error = { 0 };

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", all);
    UNTIL(world, task_last_state(world, ALLOC_1, "main") &&
                     nm_streq(task_last_state(world, ALLOC_1, "main")->state, "running"));
    ar = client_alloc(world->client, ALLOC_1);
    assert_false(task_runner_revive(alloc_runner_task(ar, "main"), "why"));
    assert_true(task_runner_revive(alloc_runner_task(ar, "init"), "why"));
    assert_int_equal(
        task_runner_restart(alloc_runner_task(ar, "main"), "why", false, &error), 0);
    UNTIL(world, fake_started == 4 && strstr(task_event_types(world, ALLOC_1, "init"),
                                             "Restart Signaled,Started,Terminated"));
}

#define GUEST "{\"network_mode\":\"container:main-${NOMAD_ALLOC_ID}\"}"

static void poststart_task_restarts_after_the_main_task(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *first = nm_strdup(task_json("main", "{\"stubborn\":true}", ""));
    _cleanup_free_ char *all =
        nm_asprintf("%s,%s", first, task_json("side", GUEST, LIFE("poststart", "true")));
    struct task_runner *owner, *side;
    int64_t later_ns;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", all);
    UNTIL(world, fake_task_find("side"));
    owner = alloc_runner_task(client_alloc(world->client, ALLOC_1), "main");
    side = alloc_runner_task(owner->alloc, "side");
    UNTIL(world, side->st == TASK_RUNNING);
    assert_int_equal(task_runner_restart(owner, "why", false, NM_UNREAD), 0);
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    UNTIL(world, side->restarts == 1 && fake_task_find("main")->stopping);
    later_ns = env_mono(world->client->env) + NM_SECOND / 2;
    UNTIL(world, env_mono(world->client->env) > later_ns);
    assert_int_equal(fake_started, 2);
    fake_task_end(fake_task_find("main"), 0, 0);
    UNTIL(world, side->st == TASK_RUNNING);
    assert_int_equal(fake_started, 4);
    /* A restart of only this task waits for nothing. */
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    UNTIL(world, fake_started == 5);
    fake_task_end(fake_task_find("main"), 0, 0);
}

static void only_guests_follow_their_owner(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *first = nm_strdup(task_json("main", "{}", "")),
                        *second = nm_strdup(
                            task_json("side", GUEST, LIFE("poststart", "true"))),
                        *third = nm_strdup(
                            task_json("work", GUEST, LIFE("poststart", "false")));
    _cleanup_free_ char *all =
        nm_asprintf("%s,%s,%s,%s", first, second, third,
                    task_json("other", "{}", LIFE("poststart", "true")));
    struct task_runner *owner, *side, *work, *other;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", all);
    UNTIL(world, fake_started == 4);
    owner = alloc_runner_task(client_alloc(world->client, ALLOC_1), "main");
    side = alloc_runner_task(owner->alloc, "side");
    work = alloc_runner_task(owner->alloc, "work");
    other = alloc_runner_task(owner->alloc, "other");
    UNTIL(world, side->st == TASK_RUNNING && work->st == TASK_RUNNING &&
                     other->st == TASK_RUNNING);
    assert_int_equal(task_runner_restart(owner, "why", false, NM_UNREAD), 0);
    UNTIL(world, side->restarts == 1 && side->st == TASK_RUNNING);
    assert_true(work->st == TASK_RUNNING && other->st == TASK_RUNNING);
    assert_int_equal(fake_started, 6);

    assert_int_equal(task_runner_override(owner, TASK_FORCE_PAUSE, NM_UNREAD), 0);
    UNTIL(world, owner->st == TASK_PAUSED);
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    assert_int_equal(task_runner_restart(other, "why", false, NM_UNREAD), 0);
    UNTIL(world, nm_streq(side->events[side->events_n - 1]->type, "Waiting") &&
                     other->restarts == 1 && other->st == TASK_RUNNING);
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    assert_int_equal(side->st, TASK_BACKOFF);
    assert_int_equal(task_runner_override(owner, TASK_BY_SCHEDULE, NM_UNREAD), 0);
    UNTIL(world, side->st == TASK_RUNNING);
    assert_int_equal(fake_started, 9);
}

/* Starts the main task "web", the sidecar "side" and the task "last". */
static struct alloc_runner *world_start_guests(struct world *world, const char *side,
                                               const char *last, const char *last_more)
{
    _cleanup_free_ char *all =
        nm_asprintf("%s,%s,%s", task_json("web", "{}", ""),
                    task_json("side", side, LIFE("poststart", "true")),
                    task_json("last", last, last_more));

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", all);
    UNTIL(world, fake_started == 3);
    return client_alloc(world->client, ALLOC_1);
}

#define WEB_GUEST "{\"network_mode\":\"task:web\"}"

static void waiting_guest_builds_no_environments(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc = world_start_guests(world, WEB_GUEST, "{}", "");
    struct task_runner *owner = alloc_runner_task(alloc, "web"),
                       *side = alloc_runner_task(alloc, "side");
    int64_t checked_ns;

    UNTIL(world, side->st == TASK_RUNNING);
    assert_int_equal(task_runner_override(owner, TASK_FORCE_PAUSE, NM_UNREAD), 0);
    UNTIL(world, owner->st == TASK_PAUSED);
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    UNTIL(world, nm_streq(side->events[side->events_n - 1]->type, "Waiting"));
    task_count_environments(side);
    checked_ns = side->wait_until_ns;
    UNTIL(world, side->wait_until_ns != checked_ns);
    assert_int_equal(environment_count, 0);
}

static void chain_of_guests_restarts_once(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc = world_start_guests(
        world, "{\"network_mode\":\"container:${NOMAD_JOB_NAME}-${NOMAD_ALLOC_ID}\"}",
        "{\"ipc_mode\":\"container:side-${NOMAD_ALLOC_ID}\"}", LIFE("poststart", "true"));
    struct task_runner *owner = alloc_runner_task(alloc, "web"),
                       *last = alloc_runner_task(alloc, "last");

    assert_int_equal(task_runner_restart(owner, "why", false, NM_UNREAD), 0);
    UNTIL(world, owner->restarts == 1 && owner->st == TASK_RUNNING);
    assert_int_not_equal(alloc_runner_task(alloc, "side")->st, TASK_RUNNING);
    UNTIL(world, last->restarts == 1 && last->st == TASK_RUNNING);
    /* A restart of the agent restarts no guest. */
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 3);
    alloc = client_alloc(world->client, ALLOC_1);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        assert_true(alloc->tasks[i]->st == TASK_RUNNING && !alloc->tasks[i]->restarting);
    assert_int_equal(fake_started, 6);
}

/* Restarts a task, and makes its start fail. If `owner` is not NULL, it stops before. */
static void guest_fail_start(struct world *world, struct task_runner *guest,
                             struct task_runner *owner)
{
    struct driver_task *start;

    fake_start_held = true;
    assert_int_equal(task_runner_restart(guest, "why", false, NM_UNREAD), 0);
    UNTIL(world, fake_starting);
    start = nm_take(&fake_starting);
    fake_start_held = false;
    if (owner) {
        assert_int_equal(task_runner_override(owner, TASK_FORCE_PAUSE, NM_UNREAD), 0);
        UNTIL(world, owner->st == TASK_PAUSED);
    }
    nm_fail(&start->call.e, -EIO, "cannot join the network");
    start->call.start(&start->call.e, NULL, start->call.start_arg);
    UNTIL(world, guest->st != TASK_CLEANING);
}

static void guest_survives_a_start_without_its_owner(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc = world_start_guests(world, WEB_GUEST, "{}", "");
    struct task_runner *owner = alloc_runner_task(alloc, "web"),
                       *side = alloc_runner_task(alloc, "side");

    guest_fail_start(world, side, owner);
    assert_false(side->failed);
    assert_int_equal(task_runner_override(owner, TASK_BY_SCHEDULE, NM_UNREAD), 0);
    UNTIL(world, side->st == TASK_RUNNING);
}

static void guest_survives_a_start_error_before_the_exit_of_its_owner(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc = world_start_guests(world, WEB_GUEST, "{}", "");
    struct task_runner *owner = alloc_runner_task(alloc, "web"),
                       *side = alloc_runner_task(alloc, "side");

    guest_fail_start(world, side, NULL);
    assert_false(side->failed);
    assert_int_equal(task_runner_restart(owner, "why", false, NM_UNREAD), 0);
    UNTIL(world, owner->restarts == 1 && owner->st == TASK_RUNNING);
    guest_fail_start(world, side, NULL);
    assert_false(side->failed);
    /* The owner has outlived the previous error, so the cause is another one. */
    guest_fail_start(world, side, NULL);
    assert_true(side->failed);
}

static void waiting_guest_does_not_start_during_a_stop(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc =
        world_start_guests(world, WEB_GUEST, "{\"stubborn\":true}", "");
    struct task_runner *owner = alloc_runner_task(alloc, "web"),
                       *side = alloc_runner_task(alloc, "side");

    assert_int_equal(task_runner_override(owner, TASK_FORCE_PAUSE, NM_UNREAD), 0);
    UNTIL(world, owner->st == TASK_PAUSED);
    assert_int_equal(task_runner_restart(side, "why", false, NM_UNREAD), 0);
    UNTIL(world, side->st == TASK_BACKOFF);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, owner->st == TASK_DEAD && fake_task_find("last")->stopping);
    task_runner_event(side, TASK_EV_RESTART); /* the same as the end of its delay */
    assert_int_equal(side->st, TASK_BACKOFF);
    fake_task_end(fake_task_find("last"), 0, 0);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
    assert_int_equal(fake_started, 3);
}

static void unknown_alloc_is_reported_again(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;

    world_start_client(world);
    world_put_tasks(world, ALLOC_1, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    nm_unref(nm_map_del(world->reports, ALLOC_1));
    alloc = NM_COPY(NULL, nm_alloc, nm_map_get(world->allocs, ALLOC_1));
    alloc->client_status = "unknown";
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_string_equal(task_event_types(world, ALLOC_1, "t"),
                        "Received,Task Setup,Started,Reconnected");
}

static size_t count_alloc_folders(struct world *world)
{
    char path[96];
    struct dirent *entry;
    size_t n = 0;
    DIR *dir;

    snprintf(path, sizeof path, "%s/alloc", world->dir);
    dir = opendir(path);
    while ((entry = readdir(dir)) != NULL)
        n += entry->d_name[0] != '.';
    closedir(dir);
    return n;
}

static void old_allocations_are_collected(void **state)
{
    struct world *world = *state;
    char id[NM_UUID_LEN + 1];

    world->gc_max_allocs = 2;
    world_start_client(world);
    for (int i = 0; i < 6; i++) {
        snprintf(id, sizeof id, "22222222-0000-4000-8000-00000000000%d", i);
        world_put_tasks(world, id, "batch", task_json("t", "{\"exit\":0}", ""));
        UNTIL(world, alloc_has_status(world, id, "complete"));
    }
    UNTIL(world,
          count_alloc_folders(world) <= 3 && nm_map_count(world->client->allocs) <= 3);
    assert_int_equal(fake_started, 6); /* collected allocations do not run again */
}

/* The newest failed allocation is removed last, because its logs show why the job does
 * not run. */
static void newest_failure_is_collected_last(void **state)
{
    struct world *world = *state;
    char id[NM_UUID_LEN + 1];

    world->gc_max_allocs = 3;
    world_start_client(world);
    for (int i = 0; i < 8; i++) {
        snprintf(id, sizeof id, "22222222-0000-4000-8000-00000000000%d", i);
        world_put_tasks(world, id, "batch",
                        task_json("t", i < 2 ? "{\"exit\":3}" : "{\"exit\":0}", ""));
        UNTIL(world, alloc_has_status(world, id, i < 2 ? "failed" : "complete"));
    }
    UNTIL(world, nm_map_count(world->client->allocs) <= 3);
    assert_null(
        nm_map_get(world->client->allocs, "22222222-0000-4000-8000-000000000000"));
    assert_non_null(
        nm_map_get(world->client->allocs, "22222222-0000-4000-8000-000000000001"));
}

static void host_volume_is_mounted(void **state)
{
    struct world *world = *state;
    struct nm_client_host_volume_config *config = NM_MAKE(nm_client_host_volume_config);
    const struct nomad_mount *mount;
    nm_list l = { 0 };

    config->name = "data";
    config->path = "/usr";
    nm_list_push(nm_arena_of(config), &l, config);
    world->host_volumes = l;
    world_start_client(world);
    world_put_alloc(
        world,
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"Volumes\":{\"v\":{\"Name\":\"v\",\"Type\":\"host\","
                  "\"Source\":\"data\",\"ReadOnly\":true}},\"Tasks\":[{\"Name\":\"t\","
                  "\"Driver\":\"fake\",\"Config\":{},\"VolumeMounts\":[{\"Volume\":\"v\","
                  "\"Destination\":\"/data\",\"SELinuxLabel\":\"Z\"}]}]}"));
    UNTIL(world, fake_task_find("t"));
    assert_int_equal(fake_task_find("t")->o.mounts.n, 1);
    mount = fake_task_find("t")->o.mounts.v[0];
    assert_string_equal(mount->host_path, "/usr");
    assert_string_equal(mount->task_path, "/data");
    assert_true(mount->readonly);
    assert_string_equal(mount->selinux_label, "Z");
    nm_unref(config);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(batch_task_completes),
        WORLD_TEST(failed_task_fails_its_allocation),
        WORLD_TEST(running_task_is_stopped),
        WORLD_TEST(task_gets_its_environment),
        WORLD_TEST(task_gets_no_secrets_of_the_agent),
        WORLD_TEST(configured_denylist_replaces_the_default),
        WORLD_TEST(hardened_task_gets_only_listed_variables),
        cmocka_unit_test(process_limits_have_a_bounded_sum),
        WORLD_TEST(folders_in_memory_have_a_bounded_sum),
        WORLD_TEST(reason_of_a_failed_start_is_reported),
        WORLD_TEST(unknown_driver_fails_validation),
        WORLD_TEST(service_restarts_within_its_policy),
        WORLD_TEST(failed_task_stops_its_siblings),
        WORLD_TEST(failure_is_reported_after_all_tasks_have_ended),
        WORLD_TEST(reports_are_sent_at_most_once_a_second),
        WORLD_TEST(lifecycle_hooks_decide_the_order),
        WORLD_TEST(failure_is_reported_after_poststop_tasks),
        WORLD_TEST(failure_during_a_shutdown_delay_is_not_terminal),
        WORLD_TEST(restarting_sidecar_does_not_delay_the_main_task),
        WORLD_TEST(failed_prestart_task_prevents_the_main_task),
        WORLD_TEST(end_of_the_leader_stops_the_others),
        WORLD_TEST(leader_sidecar_is_stopped_first),
        WORLD_TEST(removed_alloc_is_destroyed),
        WORLD_TEST(hanging_start_can_be_stopped),
        WORLD_TEST(disconnected_client_stops_its_tasks),
        WORLD_TEST(long_heartbeat_interval_stops_no_task),
        WORLD_TEST(time_without_contact_survives_restart),
        WORLD_TEST(config_error_names_the_position),
        WORLD_TEST(leaving_client_stops_its_tasks),
        WORLD_TEST(replacement_gets_the_sticky_disk),
        WORLD_TEST(allocs_get_a_port_one_after_another),
        WORLD_TEST(address_stays_denied_between_two_holders),
        WORLD_TEST(other_namespace_waits_for_a_port_at_another_address),
        WORLD_TEST(hardened_client_refuses_source_ports),
        WORLD_TEST(purged_alloc_gives_up_its_port),
        WORLD_TEST(sticky_disk_outlasts_the_wait_for_a_port),
        WORLD_TEST(canary_reports_its_empty_sticky_disk),
        WORLD_TEST(ignore_collision_shares_a_port),
        WORLD_TEST(job_decides_whether_a_port_is_shared),
        WORLD_TEST(health_is_reported_for_deployments),
        WORLD_TEST(stopped_alloc_is_not_unhealthy),
        WORLD_TEST(alloc_is_unhealthy_at_the_deadline),
        WORLD_TEST(failed_task_makes_its_alloc_unhealthy),
        WORLD_TEST(task_restarts_on_request),
        WORLD_TEST(restart_can_render_templates_again),
        WORLD_TEST(all_tasks_restart_on_request),
        WORLD_TEST(poststart_task_restarts_after_the_main_task),
        WORLD_TEST(only_guests_follow_their_owner),
        WORLD_TEST(waiting_guest_builds_no_environments),
        WORLD_TEST(chain_of_guests_restarts_once),
        WORLD_TEST(guest_survives_a_start_without_its_owner),
        WORLD_TEST(guest_survives_a_start_error_before_the_exit_of_its_owner),
        WORLD_TEST(waiting_guest_does_not_start_during_a_stop),
        WORLD_TEST(unknown_alloc_is_reported_again),
        WORLD_TEST(old_allocations_are_collected),
        WORLD_TEST(newest_failure_is_collected_last),
        WORLD_TEST(host_volume_is_mounted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

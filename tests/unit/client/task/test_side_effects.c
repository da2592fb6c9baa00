/* SPDX-License-Identifier: Apache-2.0 */
/* Tests what restarts, updates and stops of an allocation do to its services, its files
 * and its other tasks. */
#include "client/allocation/allocation.h"
#include "client/state/record.h"
#include "one_group.h"

#define RESTARTS(delay)                                                                  \
    ",'RestartPolicy':{'Attempts':1,'Interval':36000000000000,'Delay':" delay "}"
#define HOUR "3600000000000"

static struct nm_alloc *alloc_copy(struct world *world)
{
    return NM_COPY(NULL, nm_alloc, nm_map_get(world->allocs, ALLOC));
}

/* Waits until the client has applied the update, and has sent its services. */
static void alloc_update(struct world *world, struct nm_alloc *alloc)
{
    world_put_alloc(world, alloc);
    UNTIL(world, task_get(world)->alloc->alloc->alloc_modify_index == world->index &&
                     nm_list_empty(&world->client->service_calls));
}

static bool path_exists(struct world *world, const char *below)
{
    _cleanup_free_ char *path = nm_asprintf("%s/alloc/%s", world->dir, below);

    return access(path, F_OK) == 0;
}

/* ---- services ---------------------------------------------------------------------- */

static void service_returns_after_a_failure_of_its_task(void **state)
{
    struct world *world = *state;

    group_place(world, "service", ONE_TASK("," SERVICE("") RESTARTS(HOUR)))->namespace =
        "team";
    UNTIL(world, service_get(world));
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, !service_get(world) && task_get(world)->st == TASK_BACKOFF);
    task_restart(world);
    UNTIL(world, service_get(world));
    assert_string_equal(service_get(world)->namespace, "team");
}

static void on_delete_of_existing_service(struct rpc_call *call, void *arg)
{
    assert_non_null(service_get(arg));
    on_service_delete(call, arg);
}

static void service_is_removed_once(void **state)
{
    struct world *world = *state;

    method_set(world, RPC_service_delete_by_id, on_delete_of_existing_service);
    group_place(world, "service", ONE_TASK("," SERVICE("")));
    UNTIL(world, service_get(world));
    world_remove_alloc(world, ALLOC);
    UNTIL(world, !task_get(world) && nm_list_empty(&world->client->service_calls));
    assert_null(service_get(world));
    assert_false(path_exists(world, ALLOC));
}

static void updated_service_has_the_variables_of_its_own_task(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;
    const struct nm_task *task;

    group_run(world, "service",
              "'Tasks':[" TASK("t", ",'Meta':{'own':'a'}," SERVICE("")) "," TASK(
                  "u", ",'Meta':{'own':'b','other':'c'}") "]");
    UNTIL(world, service_get(world));
    alloc = alloc_copy(world);
    task = task_env_group(alloc)->tasks.v[0];
    nm_strings_push(nm_arena_of(alloc), &NM_AT(nm_service, task->services, 0)->tags,
                    "${NOMAD_META_own} ${NOMAD_META_other} ${node.pool}");
    alloc_update(world, alloc);
    assert_string_equal(service_get(world)->tags.v[0], "a ${NOMAD_META_other} default");
}

static void update_does_not_register_a_failed_service_again(void **state)
{
    struct world *world = *state;

    group_run(world, "service", SERVICE("") "," WITH_HOOK("poststop"));
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, fake_task_find("poststop") && !service_get(world));
    method_set(world, RPC_service_upsert, on_call_without_leader);
    alloc_update(world, alloc_copy(world));
    assert_int_equal(refused_calls, 0);
}

static void on_call_refused(struct rpc_call *call, void *arg)
{
    struct nm_error error = { 0 };

    (void)arg;
    nm_fail_http(&error, 400, "use fewer services");
    rpc_fail(call, &error);
}

static void service_that_the_servers_refuse_is_a_fault(void **state)
{
    struct world *world = *state;

    method_set(world, RPC_service_upsert, on_call_refused);
    group_run(world, "service", ONE_TASK("," SERVICE("")));
    UNTIL(world,
          strstr(nm_s(task_get(world)->alloc->service_fault), "use fewer services"));
    method_set(world, RPC_service_upsert, on_service_upsert);
    UNTIL(world, service_get(world) && !task_get(world)->alloc->service_fault);
}

static void service_with_a_variable_in_its_name_becomes_healthy(void **state)
{
    struct world *world = *state;

    group_run(world, "service",
              "'Migrate':{'HealthCheck':'checks','MinHealthyTime':1}," ONE_TASK(
                  ",'Services':[{'Name':'web-${NOMAD_TASK_NAME}','Provider':'nomad','"
                  "Checks':[{'Name':'${NOMAD_TASK_NAME}','Type':'script','Command':'true'"
                  ",'Interval':10000000}]}]"));
    UNTIL(world, task_get(world)->alloc->has_health);
    assert_true(task_get(world)->alloc->healthy);
    assert_string_equal(service_get(world)->service_name, "web-t");
}

static void failing_check_restarts_only_its_own_task(void **state)
{
    struct world *world = *state;

    group_place(world, "service",
                "'Tasks':[" TASK("u", "") "," TASK(
                    "t", RESTARTS(HOUR) "," SERVICE(
                             ",'Checks':[{'Type':'tcp','PortLabel':'missing','Interval':"
                             "10000000,'CheckRestart':{'Limit':2}}]")) "]");
    UNTIL(world, fake_task_find("u") && task_get(world)->st == TASK_BACKOFF);
    assert_int_equal(fake_stopped, 1);
}

/* The node returns before the scheduler has replaced its allocations. */
static void service_returns_after_its_node_was_down(void **state)
{
    struct world *world = *state;
    int heartbeats;

    world_speed_up(world, 100);
    group_run(world, "service", SERVICE("") "," ONE_TASK("," SERVICE("")));
    UNTIL(world, nm_map_count(world->services) == 2 && world->registers >= 2);
    world->gone = true;
    heartbeats = world->heartbeats;
    UNTIL(world,
          world->heartbeats > heartbeats &&
              env_mono(world->env) - world->client->node.contact_ns > 20 * NM_SECOND);
    map_free_objects(world->services);
    world->services = nm_map_new();
    world->gone = false;
    UNTIL(world, nm_map_count(world->services) == 2);
}

/* ---- restarts and stops ------------------------------------------------------------ */

static void update_does_not_end_the_delay_of_a_restart(void **state)
{
    struct world *world = *state;

    group_run(world, "service", ONE_TASK(RESTARTS(HOUR)));
    fake_task_end(fake_task_find("t"), 1, 0);
    UNTIL(world, task_get(world)->st == TASK_BACKOFF);
    alloc_update(world, alloc_copy(world));
    assert_int_equal(task_get(world)->st, TASK_BACKOFF);
    assert_int_equal(fake_started, 1);
}

static void skipped_shutdown_delay_announces_no_wait(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;

    group_run(world, "service", ONE_TASK(LONG_DELAY "," SERVICE("")));
    alloc = alloc_copy(world);
    alloc->desired_status = "stop";
    alloc->desired_transition->no_shutdown_delay = true;
    NM_SET(nm_desired_transition, alloc->desired_transition, no_shutdown_delay);
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, ALLOC, "complete"));
    assert_null(strcasestr(task_event_types(world, ALLOC, "t"), "waiting"));
}

static void sidecar_runs_until_the_main_task_has_ended(void **state)
{
    struct world *world = *state;

    group_place(world, "service",
                "'Tasks':[" TASK(
                    "side", ",'Lifecycle':{'Hook':'prestart','Sidecar':"
                            "true}") "," TASK("t", ",'Config':{'stubborn':true}") "]");
    UNTIL(world, fake_task_find("t"));
    world_set_desired_status(world, ALLOC, "stop");
    UNTIL(world, fake_task_find("t")->stopping);
    assert_int_equal(fake_stopped, 1);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, !fake_task_find("side"));
}

static void collection_waits_for_a_poststop_task(void **state)
{
    struct world *world = *state;

    group_run(world, "batch", WITH_HOOK("poststop"));
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, fake_task_find("poststop"));
    alloc_runner_destroy(task_get(world)->alloc);
    alloc_update(world, alloc_copy(world));
    assert_true(path_exists(world, ALLOC "/poststop/local"));
    fake_task_end(fake_task_find("poststop"), 0, 0);
    UNTIL(world, !task_get(world));
    assert_string_equal(task_last_state(world, ALLOC, "poststop")->state, "dead");
    assert_false(task_last_state(world, ALLOC, "poststop")->failed);
}

static void lost_task_is_prepared_again(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *file = nm_asprintf("%s/alloc/" ALLOC "/t/local/e", world->dir);

    group_run(world, "service", ONE_TASK(ENV_TEMPLATE));
    assert_int_equal(unlink(file), 0);
    fake_unrecoverable = true;
    agent_restart(world);
    UNTIL(world, fake_started == 2);
    assert_int_equal(fake_destroyed, 1);
    assert_int_equal(access(file, F_OK), 0);
    assert_string_equal(nm_map_value(&fake_task_find("t")->env, "COLOR"), "red");
}

static void restarted_task_keeps_the_addresses_of_its_ports(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc = group_place(world, "service", CNI ONE_TASK(""));
    struct nm_allocated_port_mapping *port =
        NM_NEW(nm_arena_of(alloc), nm_allocated_port_mapping);
    const nomad_map *env;

    fake_cni_answer = "10.1.0.2 -";
    port->label = "http";
    port->value = 8080;
    port->host_ip = "fd00::1";
    nm_list_push(nm_arena_of(alloc), &alloc->allocated_resources->shared->ports, port);
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    assert_string_equal(alloc_last_report(world, ALLOC)->network_status->address,
                        "10.1.0.2");
    agent_restart(world);
    UNTIL(world, fake_recovered);
    task_restart(world);
    UNTIL(world, fake_started == 2);
    env = &fake_task_find("t")->env;
    assert_string_equal(nm_map_value(env, "NOMAD_ALLOC_ADDR_http"), "10.1.0.2:8080");
    assert_string_equal(nm_map_value(env, "NOMAD_ADDR_http"), "[fd00::1]:8080");
    /* The network has no name servers, so the driver chooses them. */
    assert_int_equal(fake_task_find("t")->o.network.dns_servers.n, 0);
}

static void bridge_of_a_task_does_not_need_a_namespace(void **state)
{
    group_run(*state, "service",
              ONE_TASK(",'Resources':{'Networks':[{'Mode':'bridge'}]}"));
}

static void incomplete_records_do_not_prevent_the_recovery(void **state)
{
    static const char empty_map[] = "\x80";
    struct world *world = *state;

    group_run(world, "service", ONE_TASK(""));
    statedb_put(world->client->db, PREDECESSOR ".alloc", empty_map, 1);
    statedb_put(world->client->db, PREDECESSOR ".0.task", empty_map, 1);
    agent_restart(world);
    UNTIL(world, fake_recovered);
    assert_int_equal(nm_map_count(world->client->allocs), 1);
}

/* Restarts the agent with a task record that has only one form of its finished hooks. */
static void check_restart_without_key(struct world *world, const char *dropped)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf before = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf after = { 0 };
    struct nm_value *record, *changed = nm_value_map(arena);

    assert_int_equal(statedb_get(world->client->db, ALLOC ".0.task", &before), 0);
    assert_int_equal(
        nm_msgpack_value(before.p, before.n, arena, &record, NULL, NM_UNREAD), 0);
    assert_non_null(nm_value_get(record, dropped));
    assert_int_equal(nm_value_get_int(record, "HooksDone", 0), 0x103); /* as version 1 */
    for (size_t i = 0; i < record->n; i++)
        if (!nm_streq(record->k[i], dropped))
            nm_value_put(arena, changed, record->k[i], record->v[i]);
    nm_msgpack_put_value(&after, changed);
    statedb_put(world->client->db, ALLOC ".0.task", after.p, after.n);
    agent_restart(world);
    UNTIL(world, fake_recovered && task_get(world)->st == TASK_RUNNING);
    assert_int_equal(fake_started, 1);
    assert_int_equal(task_get(world)->hooks_done,
                     1u << HOOK_validate | 1u << HOOK_task_dir | 1u << HOOK_artifacts);
}

static void state_of_version_1_restarts_no_task(void **state)
{
    struct world *world = *state;

    group_run(world, "service", ONE_TASK(""));
    assert_true(statedb_has(world->client->db, "version"));
    statedb_put(world->client->db, "version", NULL, 0);
    check_restart_without_key(world, "FinishedHooks");
}

static void finished_hooks_are_loaded_by_name(void **state)
{
    group_run(*state, "service", ONE_TASK(""));
    check_restart_without_key(*state, "HooksDone");
}

static void newer_state_is_refused(void **state)
{
    static const char version_99[] = "\x81\xa7Version\x63";
    struct world *world = *state;
    const struct client_options options = {
        .loop = world->loop,
        .env = world->env,
        .servers = world->caller,
        .name = "n1",
        .state_dir = world->dir,
        .alloc_dir = world->dir,
        .host_volumes = &world->host_volumes,
    };

    group_run(world, "service", ONE_TASK(""));
    statedb_put(world->client->db, "version", version_99, strlen(version_99));
    world_stop_client(world, false);
    for (int attempt = 0; attempt < 2; attempt++) {
        struct nm_error error = { 0 };

        assert_true(client_new(&options, &world->client, &error) < 0);
        assert_non_null(strstr(error.what, "has version 99"));
    }
}

/* ---- answers of the servers -------------------------------------------------------- */

static void outdated_list_removes_no_allocation(void **state)
{
    struct world *world = *state;

    group_run(world, "service", ONE_TASK(""));
    UNTIL(world, world->held);
    ((struct nm_node_client_allocs_response *)world->held->resp)->meta.index =
        world->index - 1;
    rpc_reply(nm_take(&world->held));
    UNTIL(world, world->held);
    assert_false(task_get(world)->alloc->ending);
    assert_int_equal(fake_started, 1);
}

static int64_t query_wait_for_block_ns(struct world *world)
{
    UNTIL(world, world->held);
    return ((const struct nm_node_specific_request *)world->held->req)
        ->opt.max_query_time.ns;
}

static void query_blocks_as_long_after_an_error(void **state)
{
    struct world *world = *state;
    int64_t block_ns;

    world_speed_up(world, 20);
    world_start_client(world);
    block_ns = query_wait_for_block_ns(world);
    on_call_without_leader(nm_take(&world->held), NULL);
    assert_int_equal(query_wait_for_block_ns(world), block_ns);
}

static void update_does_not_replace_the_states_of_tasks(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;

    group_run(world, "batch", WITH_HOOK("prestart"));
    alloc = alloc_copy(world);
    alloc->task_states =
        NM_COPY(nm_arena_of(alloc), nm_alloc, alloc_last_report(world, ALLOC))
            ->task_states;
    fake_task_end(fake_task_find("prestart"), 0, 0);
    UNTIL(world, fake_task_find("t"));
    alloc_update(world, alloc);
    agent_restart(world);
    UNTIL(world, fake_task_find("t"));
    assert_true(
        task_runner_is_dead(alloc_runner_task(task_get(world)->alloc, "prestart")));
    assert_int_equal(fake_started, 2);
}

/* ---- disks ------------------------------------------------------------------------- */

static void on_denied_call(struct rpc_call *call, void *arg)
{
    struct nm_error error = { 0 };

    (void)arg;
    nm_fail(&error, NM_EDENIED, "Permission denied");
    rpc_fail(call, &error);
}

static void permanent_error_ends_a_migration(void **state)
{
    struct world *world = *state;

    world->remote_status = "complete";
    method_set(world, RPC_node_get_node, on_denied_call);
    group_place(world, "service", "'EphemeralDisk':{'Migrate':true}," ONE_TASK(""))
        ->previous_allocation = PREDECESSOR;
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    assert_non_null(strstr(task_event_types(world, ALLOC, "t"), "Disk Not Migrated"));
}

static void migration_reports_a_disconnected_and_a_lost_node(void **state)
{
    struct world *world = *state;

    world->remote_status = "unknown";
    group_place(world, "service", "'EphemeralDisk':{'Migrate':true}," ONE_TASK(""))
        ->previous_allocation = PREDECESSOR;
    UNTIL(world, world->held_remote && alloc_has_status(world, ALLOC, "pending") &&
                     strstr(task_event_types(world, ALLOC, "t"), "Waiting for Disk"));
    assert_int_equal(fake_started, 0);
    world->remote_status = "lost";
    world_answer_remote_query(world);
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    assert_non_null(strstr(task_event_types(world, ALLOC, "t"), "Disk Not Migrated"));
}

static struct nm_fs real_fs;
static _Atomic bool disk_is_full;

static int full_disk_allocate(struct nm_env *env, int fd, uint64_t size)
{
    return disk_is_full ? -ENOSPC : real_fs.allocate(env, fd, size);
}

static ssize_t full_disk_write(struct nm_env *env, int fd, const void *data, size_t size,
                               uint64_t at)
{
    if (disk_is_full && (int64_t)(at + size) > real_fs.size(env, fd))
        return -ENOSPC;
    return real_fs.pwrite(env, fd, data, size, at);
}

static void on_state_synced(int code, void *arg)
{
    *(int *)arg = code;
}

static void result_is_saved_on_a_full_disk(void **state)
{
    static const char filler[8192];
    struct world *world = *state;

    real_fs = world->env->fs;
    world->env->fs.allocate = full_disk_allocate;
    world->env->fs.pwrite = full_disk_write;
    group_run(world, "batch", ONE_TASK(""));
    disk_is_full = true;
    for (int code = 0; code != -ENOSPC;) {
        code = 1;
        statedb_put(world->client->db, "filler", filler, sizeof filler);
        statedb_sync(world->client->db, on_state_synced, &code);
        UNTIL(world, code != 1);
    }
    agent_restart(world); /* The reserve must outlast a restart. */
    UNTIL(world, task_get(world) && task_get(world)->st == TASK_RUNNING);
    statedb_put(world->client->db, "filler", filler, sizeof filler);
    method_set(world, RPC_node_update_alloc, on_call_without_leader);
    fake_task_end(fake_task_find("t"), 0, 0);
    UNTIL(world, task_runner_is_dead(task_get(world)));
    agent_restart(world);
    UNTIL(world, task_get(world) && task_runner_is_dead(task_get(world)));
    assert_false(task_get(world)->failed);
    assert_int_equal(fake_started, 1);
}

static void migration_on_one_node_keeps_the_old_logs(void **state)
{
    struct world *world = *state;
    struct nm_alloc *successor;

    group_run(world, "service", "'EphemeralDisk':{'Migrate':true}," ONE_TASK(""));
    launcher_write(&world->launcher, ALLOC "/alloc/logs/old", "x", 1, 0644, "", NULL,
                   NULL);
    launcher_write(&world->launcher, ALLOC "/alloc/data/old", "x", 1, 0644, "", NULL,
                   NULL);
    successor = alloc_copy(world);
    successor->id = "11111111-0000-4000-8000-000000000003";
    successor->previous_allocation = ALLOC;
    world_set_desired_status(world, ALLOC, "stop");
    world_put_alloc(world, successor);
    UNTIL(world, fake_started == 2);
    assert_false(path_exists(world, ALLOC "/alloc/data/old"));
    assert_true(path_exists(world, ALLOC "/alloc/logs/old"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(service_returns_after_a_failure_of_its_task),
        WORLD_TEST(service_is_removed_once),
        WORLD_TEST(service_that_the_servers_refuse_is_a_fault),
        WORLD_TEST(service_returns_after_its_node_was_down),
        WORLD_TEST(updated_service_has_the_variables_of_its_own_task),
        WORLD_TEST(update_does_not_register_a_failed_service_again),
        WORLD_TEST(service_with_a_variable_in_its_name_becomes_healthy),
        WORLD_TEST(failing_check_restarts_only_its_own_task),
        WORLD_TEST(update_does_not_end_the_delay_of_a_restart),
        WORLD_TEST(skipped_shutdown_delay_announces_no_wait),
        WORLD_TEST(sidecar_runs_until_the_main_task_has_ended),
        WORLD_TEST(collection_waits_for_a_poststop_task),
        WORLD_TEST(lost_task_is_prepared_again),
        WORLD_TEST(restarted_task_keeps_the_addresses_of_its_ports),
        WORLD_TEST(bridge_of_a_task_does_not_need_a_namespace),
        WORLD_TEST(incomplete_records_do_not_prevent_the_recovery),
        WORLD_TEST(state_of_version_1_restarts_no_task),
        WORLD_TEST(finished_hooks_are_loaded_by_name),
        WORLD_TEST(newer_state_is_refused),
        WORLD_TEST(outdated_list_removes_no_allocation),
        WORLD_TEST(query_blocks_as_long_after_an_error),
        WORLD_TEST(update_does_not_replace_the_states_of_tasks),
        WORLD_TEST(permanent_error_ends_a_migration),
        WORLD_TEST(result_is_saved_on_a_full_disk),
        WORLD_TEST(migration_reports_a_disconnected_and_a_lost_node),
        WORLD_TEST(migration_on_one_node_keeps_the_old_logs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

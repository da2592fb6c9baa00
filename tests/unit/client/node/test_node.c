/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the node: fingerprints, registration, heartbeats, and the identity that survives
 * a restart. */
#include "client/allocation/allocation.h"
#include "world.h"

#include "client/node/node_plugins.h"

static void new_node_registers_and_becomes_ready(void **state)
{
    struct world *world = *state;
    const struct nm_node *node;

    world_start_client(world);
    UNTIL(world, world->heartbeats >= 1);
    node = world->node;
    assert_string_equal(world->status, "ready");
    assert_string_equal(world->token, ""); /* a new node has no token yet */
    assert_string_equal(node->name, "n1");
    assert_string_equal(node->datacenter, "dc1");
    assert_string_equal(node->node_pool, "default");
    assert_string_equal(node->status, "initializing");
    assert_true(nm_is_uuid(node->id) && nm_is_uuid(node->secret_id));
    assert_string_equal(nm_map_value(&node->attributes, "driver.fake"), "1");
    assert_string_equal(nm_map_value(&node->attributes, "kernel.name"), "linux");
    assert_string_equal(nm_map_value(&node->attributes, "cpu.totalcompute"), "8000");
    assert_string_equal(nm_map_value(&node->attributes, "unique.network.ip-address"),
                        "127.0.0.1");
    assert_non_null(nm_map_value(&node->meta, "connect.log_level"));
    assert_int_equal(node->node_resources->cpu->cpu_shares, 8000);
    assert_true(node->node_resources->memory->memory_mb > 0);
    assert_true(node->node_resources->disk->disk_mb > 0);
    assert_true(node->node_resources->networks.n >= 1);
    assert_int_equal(node->node_resources->min_dynamic_port, 20000);
    assert_true(NM_DICT_GET(nm_driver_info, node->drivers, "fake")->healthy);
    assert_string_equal(world->client->node.identity, "jwt-of-the-node");
}

static void unknown_node_registers_again(void **state)
{
    struct world *world = *state;

    world->refuse_heartbeat = true;
    world_start_client(world);
    UNTIL(world, world->registers >= 2 && nm_streq(world->status, "ready"));
    assert_string_equal(world->token, "jwt-of-the-node");
}

/* A new node registers twice, as in Nomad, so that the first objects of a cluster get the
 * same indexes. */
static void new_node_registers_twice(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    UNTIL(world, world->registers == 2);
    assert_string_equal(world->token, "jwt-of-the-node");
    assert_string_equal(world->node->status, "ready");
}

static void node_registers_again_when_a_driver_changes(void **state)
{
    struct world *world = *state;
    nomad_map attrs = { 0 };

    world_start_client(world);
    UNTIL(world, world->heartbeats >= 1);
    world_stop_client(world, false);
    world_start_client(
        world); /* a known node registers only when something has changed */
    UNTIL(world, world->heartbeats >= 2);
    assert_int_equal(world->registers, 2);
    fake_plugins->ev.fingerprint(&fake_plugins->driver, &attrs, NOMAD_UNHEALTHY, "gone",
                                 fake_plugins->ev.arg);
    UNTIL(world, world->registers >= 3);
    assert_false(NM_DICT_GET(nm_driver_info, world->node->drivers, "fake")->healthy);
    assert_string_equal(world->node->status, "ready");
    UNTIL(world, world->events == 1);
    assert_string_equal(world->last_event, "gone");
}

static void node_keeps_its_identity_after_a_restart(void **state)
{
    struct world *world = *state;
    char id[NM_UUID_LEN + 1], secret[NM_UUID_LEN + 1];

    world_start_client(world);
    UNTIL(world, world->heartbeats >= 1);
    strcpy(id, world->node->id);
    strcpy(secret, world->node->secret_id);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, world->registers >= 2);
    assert_string_equal(world->node->id, id);
    assert_string_equal(world->node->secret_id, secret);
    assert_string_equal(world->token, "jwt-of-the-node");
}

static void damaged_journal_is_renamed(void **state)
{
    struct world *world = *state;
    char path[128], id[NM_UUID_LEN + 1];
    int fd;

    world_start_client(world);
    UNTIL(world, world->heartbeats >= 1);
    strcpy(id, world->node->id);
    world_stop_client(world, false);
    snprintf(path, sizeof path, "%s/state/journal", world->dir);
    fd = open(path, O_WRONLY);
    assert_true(fd >= 0);
    assert_int_equal(pwrite(fd, "x", 1, 0), 1);
    assert_int_equal(ftruncate(fd, 16), 0); /* no record remains */
    close(fd);
    snprintf(path, sizeof path, "%s/state/journal.accept", world->dir);
    assert_int_equal(close(creat(path, 0600)), 0);
    world_start_client(world);
    UNTIL(world, world->registers >= 2);
    assert_string_not_equal(world->node->id, id);
    snprintf(path, sizeof path, "%s/state/journal.bad", world->dir);
    assert_int_equal(access(path, F_OK), 0);
}

/* The folder for CNI networks is created after the client has started. */
static void new_cni_networks_are_registered(void **state)
{
    struct world *world = *state;
    char path[128];

    world_start_client(world);
    UNTIL(world, nm_streq(world->status, "ready"));
    assert_null(nm_map_value(&world->node->attributes, "nomad.network.missing.cni/lab"));
    snprintf(path, sizeof path, "%s/cni", world->dir);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/cni/config", world->dir);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/cni/config/lab.conflist", world->dir);
    assert_int_equal(net_file_save(path, "{", 1, 0644), 0);
    UNTIL(world, nm_map_value(&world->node->attributes, "nomad.network.missing.cni/lab"));
}

/* Each allocation is sent with its complete job, so a node fetches many allocations in
 * several requests. */
static void many_allocations_are_fetched_in_several_requests(void **state)
{
    struct world *world = *state;
    char id[NM_UUID_LEN + 1];

    for (int i = 0; i < 70; i++) {
        snprintf(id, sizeof id, "11111111-0000-4000-8000-%012d", i);
        world_put_alloc(
            world, alloc_new(id, "batch",
                             "{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"t\","
                             "\"Driver\":\"fake\",\"Config\":{\"exit\":0}}]}"));
    }
    world_start_client(world);
    for (int i = 0; i < 70; i++) {
        snprintf(id, sizeof id, "11111111-0000-4000-8000-%012d", i);
        UNTIL(world, alloc_has_status(world, id, "complete"));
    }
    assert_in_range(world->most_fetched, 2, 32);
}

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

static void reserved_blocks_do_not_fill_the_disk(void **state)
{
    const char *id = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;
    int64_t collected_ns;

    fake_disk.f_bfree = 90;
    fake_disk.f_bavail = 10;
    world_speed_up(world, 200);
    world_start_client(world);
    world_put_tasks(world, id, "batch", task_json("t", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, id, "complete"));
    collected_ns = env_mono(world->env) + 2 * world->client->o.gc_interval_ns;
    UNTIL(world, env_mono(world->env) > collected_ns);
    assert_non_null(client_alloc(world->client, id));
    fake_disk.f_bfree = 15;
    UNTIL(world, !client_alloc(world->client, id));
}

static void on_history(struct rpc_call *call, void *arg)
{
    struct nm_history_response *response = call->resp;
    const int64_t *create_time = arg;

    response->cluster_id = "cluster";
    response->election_time = 1;
    response->create_time = *create_time;
    rpc_reply(call);
}

/* The restored servers have passed the client's index when it reaches them again. */
static void missed_restore_repeats_reports(void **state)
{
    const char *id = "11111111-0000-4000-8000-000000000001";
    static int64_t create_time = 1;
    struct world *world = *state;

    rpc_handle(world->srv, RPC_status_history, on_history, &create_time);
    world_start_client(world);
    world_put_tasks(world, id, "batch", task_json("t", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, id, "complete") && world->held &&
                     !client_alloc(world->client, id)->dirty &&
                     !report_is_in_progress(world->client));
    nm_unref(nm_map_del(world->reports, id));
    create_time++;
    world_put_tasks(world, "11111111-0000-4000-8000-000000000002", "batch",
                    task_json("t", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, id, "complete"));
}

/* The restore changes no allocation, so the client has nothing to fetch. */
static void restore_during_a_failed_query_repeats_reports(void **state)
{
    const char *id = "11111111-0000-4000-8000-000000000001";
    static int64_t create_time = 1;
    struct nm_error error = { 0 };
    struct world *world = *state;

    rpc_handle(world->srv, RPC_status_history, on_history, &create_time);
    world_speed_up(world, 20);
    world_start_client(world);
    world_put_tasks(world, id, "batch", task_json("t", "{\"exit\":0}", ""));
    UNTIL(world, alloc_has_status(world, id, "complete") && world->held &&
                     !client_alloc(world->client, id)->dirty &&
                     !report_is_in_progress(world->client));
    nm_unref(nm_map_del(world->reports, id));
    create_time++;
    world->index++;
    nm_fail(&error, NM_ENOLEADER, "No cluster leader");
    rpc_fail(nm_take(&world->held), &error);
    UNTIL(world, alloc_has_status(world, id, "complete"));
}

/* The restored servers wait for an allocation that the client cannot report any more. */
static void collected_work_runs_again_after_a_restore(void **state)
{
    const char *id = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;

    world_put_tasks(world, id, "batch", task_json("t", "{\"exit\":0}", ""));
    world->index++;
    world_start_client(world);
    UNTIL(world, alloc_has_status(world, id, "complete"));
    alloc_runner_destroy(client_alloc(world->client, id));
    UNTIL(world, !client_alloc(world->client, id) && world->held);
    assert_int_equal(fake_started, 1);
    world->index--;
    world_answer_waiting_query(world);
    UNTIL(world, fake_started == 2);
}

static void report_names_the_stop_of_the_servers(void **state)
{
    const char *id = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;
    uint64_t index;

    world_start_client(world);
    world_put_tasks(world, id, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, id, "running"));
    assert_true(nm_empty(alloc_last_report(world, id)->desired_status));
    world_set_desired_status(world, id, "stop");
    UNTIL(world, alloc_has_status(world, id, "complete"));
    assert_string_equal(alloc_last_report(world, id)->desired_status, "stop");
    index = client_alloc(world->client, id)->alloc->alloc_modify_index;
    world_set_desired_status(world, id, "run");
    UNTIL(world, client_alloc(world->client, id)->alloc->alloc_modify_index != index);
    assert_true(alloc_is_stopped_by_servers(client_alloc(world->client, id)));
}

static void firmware_selects_node_plugins(void **state)
{
    const struct world *world = *state;
    _cleanup_free_ char *path = nm_asprintf("%s/sys_vendor", world->dir);
    FILE *file = fopen(path, "we");

    fputs("Acme Cloud Ltd\n", file);
    fclose(file);
    assert_true(firmware_matches(world->dir, "sys_vendor=Acme_Cloud"));
    assert_true(firmware_matches(world->dir, "missing=Acme sys_vendor=Acme"));
    assert_false(firmware_matches(world->dir, "sys_vendor=Cloud sys_vendor"));
    assert_false(firmware_matches(world->dir, ""));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(new_node_registers_and_becomes_ready),
        WORLD_TEST(unknown_node_registers_again),
        WORLD_TEST(node_registers_again_when_a_driver_changes),
        WORLD_TEST(node_keeps_its_identity_after_a_restart),
        WORLD_TEST(new_node_registers_twice),
        WORLD_TEST(damaged_journal_is_renamed),
        WORLD_TEST(new_cni_networks_are_registered),
        WORLD_TEST(firmware_selects_node_plugins),
        WORLD_TEST(many_allocations_are_fetched_in_several_requests),
        WORLD_TEST(reserved_blocks_do_not_fill_the_disk),
        WORLD_TEST(missed_restore_repeats_reports),
        WORLD_TEST(restore_during_a_failed_query_repeats_reports),
        WORLD_TEST(collected_work_runs_again_after_a_restore),
        WORLD_TEST(report_names_the_stop_of_the_servers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

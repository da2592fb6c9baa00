/* SPDX-License-Identifier: Apache-2.0 */
/* Tests volumes of storage plugins, which run as tasks: claims, mounts, and their
 * release. */
#include "jobspec/environment/taskenv.h"
#include "client/volumes/storage.h"
#include "client/volumes/volumes.h"
#include "model/service_fault.h"
#include "rpc/remote_error.h"
#include "world.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"
#define ALLOC_2 "21111111-0000-4000-8000-000000000002"
#define WORLD_TEST(f)                                                                    \
    cmocka_unit_test_setup_teardown(f, world_new_with_storage, world_free)

static int claim_count, busy_claims, release_count;

static void on_volume_claim(struct rpc_call *call, void *arg)
{
    const struct nm_csi_volume_claim_request *rq = call->req;
    struct nm_csi_volume_claim_response *response = call->resp;
    struct nm_error error = { 0 };

    (void)arg;
    claim_count++;
    assert_string_equal(rq->access_mode, "single-node-writer");
    assert_int_equal(rq->claim, 1);
    if (busy_claims > 0) {
        busy_claims--;
        nm_fail(&error, NM_EVALIDATION, "volume max claims reached");
        rpc_fail(call, &error);
        return;
    }
    response->volume = NM_NEW(call->arena, nm_csi_volume);
    response->volume->id = rq->volume_id;
    response->volume->external_id = "vol-1";
    response->volume->plugin_id = "disks";
    nm_map_set(call->arena, &response->volume->secrets, "password", "hunter2");
    rpc_reply(call);
}

static void on_volume_release(struct rpc_call *call, void *arg)
{
    const struct nm_csi_volume_unpublish_request *rq = call->req;

    (void)arg;
    release_count++;
    /* the volume is requested with per_alloc */
    assert_string_equal(rq->volume_id, "data[0]");
    assert_string_equal(rq->claim->allocation_id, ALLOC_2);
    assert_int_equal(rq->claim->state, 4);
    rpc_reply(call);
}

static int world_new_with_storage(void **state)
{
    int r = world_new(state);
    struct world *world = *state;

    claim_count = busy_claims = release_count = 0;
    fake_mounts[0] = fake_mount_error[0] = 0;
    fake_mount_code = -EIO;
    fake_storage_healthy = true;
    rpc_handle(world->srv, RPC_csi_volume_claim, on_volume_claim, world);
    rpc_handle(world->srv, RPC_csi_volume_unpublish, on_volume_release, world);
    return r;
}

static void world_put_plugin(struct world *world, const char *timeout)
{
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"plugin\","
                    "\"Driver\":\"fake\",\"Config\":{},"
                    "\"KillTimeout\":60000000000,\"RestartPolicy\":{\"Attempts\":0,"
                    "\"Mode\":\"fail\"},"
                    "\"CSIPluginConfig\":{\"ID\":\"disks\",\"Type\":\"monolith\","
                    "\"MountDir\":\"/csi\","
                    "\"HealthTimeout\":%s}}]}",
                    timeout);

    world_put_alloc(world, alloc_new(ALLOC_1, "system", group));
}

static void world_put_volume_user(struct world *world)
{
    world_put_alloc(
        world,
        alloc_new(
            ALLOC_2, "service",
            "{\"Name\":\"g\",\"Count\":1,\"Volumes\":{\"v\":{\"Name\":\"v\",\"Type\":"
            "\"csi\","
            "\"Source\":\"data\",\"PerAlloc\":true,\"AccessMode\":\"single-node-writer\","
            "\"AttachmentMode\":\"file-system\"}},"
            "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},"
            "\"KillTimeout\":60000000000,\"RestartPolicy\":{\"Attempts\":0,\"Mode\":"
            "\"fail\"},"
            "\"VolumeMounts\":[{\"Volume\":\"v\",\"Destination\":\"/data\"}]}]}"));
}

static const struct nm_csi_info *node_storage_plugin(struct world *world)
{
    return world->node ? NM_DICT_GET(nm_csi_info, world->node->csi_node_plugins, "disks")
                       : NULL;
}

static void task_can_be_a_storage_plugin(void **state)
{
    struct world *world = *state;
    const char *endpoint;

    world_start_client(world);
    world_put_plugin(world, "0");
    UNTIL(world, node_storage_plugin(world) && node_storage_plugin(world)->healthy);
    assert_string_equal(node_storage_plugin(world)->alloc_id, ALLOC_1);
    assert_string_equal(node_storage_plugin(world)->node_info->id, "n1");
    assert_true(node_storage_plugin(world)->node_info->requires_node_stage_volume);
    assert_non_null(nm_dict_get(&world->node->csi_controller_plugins, "disks"));
    endpoint = nm_map_value(&fake_task_find("plugin")->env, "CSI_ENDPOINT");
    if (geteuid() == 0)
        assert_non_null(strstr(endpoint, "/state/csi/plugins/" ALLOC_1 "/csi.sock"));
    else
        assert_non_null(strstr(endpoint, "/alloc/csi/plugins/" ALLOC_1 "/csi.sock"));
    UNTIL(world,
          strstr(task_event_types(world, ALLOC_1, "plugin"), "Plugin became healthy"));
    fake_task_end(fake_task_find("plugin"), 1, 0);
    UNTIL(world, !node_storage_plugin(world)->healthy);
}

static void storage_plugins_of_a_group_have_separate_sockets(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_alloc(
        world, alloc_new(ALLOC_1, "service",
                         "{\"Name\":\"g\",\"Tasks\":["
                         "{\"Name\":\"a\",\"Driver\":\"fake\",\"Config\":{},"
                         "\"CSIPluginConfig\":{\"ID\":\"disks\",\"Type\":\"node\"}},"
                         "{\"Name\":\"b\",\"Driver\":\"fake\",\"Config\":{},"
                         "\"CSIPluginConfig\":{\"ID\":\"shares\",\"Type\":\"node\"}}]}"));
    UNTIL(world, fake_task_find("a") && fake_task_find("b"));
    assert_string_not_equal(nm_map_value(&fake_task_find("a")->env, "CSI_ENDPOINT"),
                            nm_map_value(&fake_task_find("b")->env, "CSI_ENDPOINT"));
}

static void silent_storage_plugin_is_stopped(void **state)
{
    struct world *world = *state;

    fake_storage_healthy = false;
    world_start_client(world);
    world_put_plugin(world, "100000000");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_non_null(strstr(task_event_types(world, ALLOC_1, "plugin"),
                           "Plugin became unhealthy,Restart Signaled"));
}

static const char *plugin_fault(struct world *world)
{
    const struct alloc_runner *alloc = client_alloc(world->client, ALLOC_1);

    return alloc ? nm_s(alloc->service_fault) : "";
}

static void plugin_set_health(struct world *world, bool is_healthy)
{
    fake_storage_healthy = is_healthy;
    storage_schedule_probe(storage_find(world->client, "disks", NOMAD_NODE));
}

static void unhealthy_storage_plugin_is_a_fault(void **state)
{
    struct world *world = *state;
    struct alloc_runner *alloc;

    fake_storage_healthy = false;
    world_start_client(world);
    world_put_plugin(world, "3600000000000");
    UNTIL(world, nm_streq(plugin_fault(world), NM_SERVICE_FAULT_PENDING));
    /* A restart of the agent gives an old plugin no new time to start. */
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, nm_streq(plugin_fault(world), NM_SERVICE_FAULT_PENDING));
    alloc = client_alloc(world->client, ALLOC_1);
    alloc->tasks[0]->started_ns -= 120 * NM_MINUTE;
    alloc_runner_changed(alloc);
    UNTIL(world, strstr(plugin_fault(world), "is not healthy"));
    alloc->tasks[0]->started_ns += 120 * NM_MINUTE;
    plugin_set_health(world, true);
    UNTIL(world, !*plugin_fault(world));
    plugin_set_health(world, false);
    UNTIL(world, strstr(plugin_fault(world), "Storage plugin \"disks\" is not healthy"));
    /* The same applies to a young plugin that has been healthy. */
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, (alloc = client_alloc(world->client, ALLOC_1)) && !alloc->saved_fault);
    assert_non_null(strstr(plugin_fault(world), "is not healthy"));
    plugin_set_health(world, true);
    UNTIL(world, !*plugin_fault(world));
}

static void volume_is_mounted_and_released(void **state)
{
    struct world *world = *state;
    const struct nomad_mount *mount;

    busy_claims = 1; /* another allocation uses the volume at first */
    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    assert_int_equal(claim_count, 2);
    assert_non_null(strstr(task_event_types(world, ALLOC_2, "t"), "Waiting for volume"));
    assert_string_equal(fake_mounts, "mount vol-1 2 with secrets\n");
    assert_int_equal(fake_task_find("t")->o.mounts.n, 1);
    mount = fake_task_find("t")->o.mounts.v[0];
    assert_string_equal(mount->task_path, "/data");
    assert_non_null(
        strstr(mount->host_path, "/csi/monolith/disks/per-alloc/" ALLOC_2 "/"));
    world_set_desired_status(world, ALLOC_2, "stop");
    UNTIL(world, release_count == 1);
    assert_string_equal(fake_mounts, "mount vol-1 2 with secrets\nunmount vol-1 2\n");
}

static void storage_plugin_stops_last(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    world_stop_client(world, true);
    assert_string_equal(fake_mounts, "mount vol-1 2 with secrets\nunmount vol-1 2\n");
}

static void volume_is_released_after_an_agent_restart(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    world_stop_client(world, false);
    world_set_desired_status(world, ALLOC_2, "stop");
    strcpy(fake_mount_error, "the disk is busy");
    world_start_client(world);
    UNTIL(world, release_count == 1);
    assert_int_equal(claim_count, 1);
    assert_string_equal(
        fake_mounts, "mount vol-1 2 with secrets\n!unmount vol-1 2\nunmount vol-1 2\n");
}

static void failed_mount_fails_the_task(void **state)
{
    struct world *world = *state;

    strcpy(fake_mount_error, "no such disk");
    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "failed") && release_count == 1);
    assert_string_equal(task_event_types(world, ALLOC_2, "t"), "Received,Setup Failure");
    assert_string_equal(fake_mounts, "!mount vol-1 2 with secrets\nunmount vol-1 2\n");
}

/* A call that waits in the plugin would occupy a thread, and miss its deadline. */
static void calls_for_one_volume_wait_in_the_client(void **state)
{
    enum { REQUEST_COUNT = 8 };
    _cleanup_(nm_buf_done) struct nm_buf group = { 0 };
    struct world *world = *state;

    nm_buf_puts(&group, "{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"t\","
                        "\"Driver\":\"fake\",\"Config\":{}}],\"Volumes\":{");
    for (int i = 0; i < REQUEST_COUNT; i++)
        nm_buf_printf(&group,
                      "%s\"v%d\":{\"Type\":\"csi\",\"Source\":\"data[0]\","
                      "\"AccessMode\":\"single-node-writer\"}",
                      i ? "," : "", i);
    nm_buf_puts(&group, "}}");
    fake_mount_calls = fake_mount_calls_max = 0;
    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_alloc(world, alloc_new(ALLOC_2, "service", nm_buf_cstr(&group)));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    world_set_desired_status(world, ALLOC_2, "stop");
    UNTIL(world, release_count == 1); /* after the last unmount */
    assert_int_equal(fake_mount_calls_max, 1);
}

static void waiting_for_a_volume_can_be_canceled(void **state)
{
    struct world *world = *state;

    busy_claims = 1000;
    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, claim_count == 1);
    world_set_desired_status(world, ALLOC_2, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_2, "complete") && release_count == 1);
    assert_string_equal(fake_mounts, "");
}

static void on_rejected(const struct nm_error *error, void *resp, void *arg)
{
    (void)resp;
    assert_non_null(error);
    *(struct nm_error *)arg = *error;
}

static struct nm_error volume_attach_with_error(struct world *world, int code,
                                                const char *error)
{
    struct nm_client_csi_controller_attach_volume_request *rq =
        NM_MAKE(nm_client_csi_controller_attach_volume_request);
    struct nm_error failure = { 0 };

    rq->to.plugin_id = "disks";
    rq->volume_id = "vol-1";
    rq->client_csi_node_id = "n1";
    rq->access_mode = "single-node-writer";
    rq->attachment_mode = "file-system";
    strcpy(fake_mount_error, error);
    fake_mount_code = code;
    rpc_local(world->serve, RPC_client_csi_controller_attach_volume, rq, on_rejected,
              &failure);
    nm_unref(rq);
    UNTIL(world, failure.code);
    return failure;
}

/* The servers retry an attachment if the volume is in use, but not after other errors. */
static void servers_learn_that_a_volume_is_in_use(void **state)
{
    struct world *world = *state;
    struct nm_error error;

    world_start_client(world);
    world_put_plugin(world, "0");
    UNTIL(world, node_storage_plugin(world) && node_storage_plugin(world)->healthy);
    error = volume_attach_with_error(world, -EBUSY, "n2 still has it");
    assert_int_equal(rpc_error_reason(&error), RPC_WHY_VOLUME_TAKEN);
    assert_non_null(strstr(error.what, "n2 still has it"));
    error = volume_attach_with_error(world, -EIO, "the array is on fire");
    assert_int_equal(rpc_error_reason(&error), RPC_WHY_OTHER);
}

static void volume_of_a_running_task_is_not_detached(void **state)
{
    _cleanup_unref_ struct nm_client_csi_node_detach_volume_request *request =
        NM_MAKE(nm_client_csi_node_detach_volume_request);
    struct world *world = *state;
    struct nm_error error = { 0 };

    world_start_client(world);
    world_put_plugin(world, "0");
    world_put_volume_user(world);
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    request->plugin_id = "disks";
    request->volume_id = "data[0]";
    request->external_id = "vol-1";
    request->alloc_id = ALLOC_2;
    request->access_mode = "single-node-writer";
    request->attachment_mode = "file-system";
    rpc_local(world->serve, RPC_client_csi_node_detach_volume, request, on_rejected,
              &error);
    UNTIL(world, error.code);
    assert_non_null(strstr(error.what, "has not ended"));
    assert_null(strstr(fake_mounts, "unmount"));
    world_remove_alloc(world, ALLOC_2);
    UNTIL(world, release_count == 1);
}

#define UNANSWERED INT_MAX

static void on_host_volume_answer(const struct nm_error *error, void *response, void *arg)
{
    (void)response;
    *(int *)arg = error ? -1 : 0;
}

static void host_volume_send(struct world *world, enum rpc_method_id method, int *result)
{
    _cleanup_unref_ struct nm_client_host_volume_request *request =
        NM_MAKE(nm_client_host_volume_request);

    request->id = "31111111-0000-4000-8000-000000000003";
    request->name = "data[0]";
    request->namespace = "default";
    request->host_path = "/tmp";
    *result = UNANSWERED;
    rpc_local(world->serve, method, request, on_host_volume_answer, result);
}

static void world_start_host_volume_user(struct world *world)
{
    int result;

    world_start_client(world);
    UNTIL(world, world->node);
    host_volume_send(world, RPC_client_host_volume_register, &result);
    UNTIL(world, result == 0);
    world_put_alloc(
        world,
        alloc_new(ALLOC_2, "service",
                  "{\"Name\":\"g\",\"Count\":1,\"Volumes\":{\"v\":{\"Type\":\"host\","
                  "\"Source\":\"data\",\"PerAlloc\":true}},"
                  "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}"));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
}

static void host_volume_is_deleted_after_its_purged_user(void **state)
{
    struct world *world = *state;
    const struct alloc_runner *user;
    int result;

    world_start_host_volume_user(world);
    host_volume_send(world, RPC_client_host_volume_delete, &result);
    world_remove_alloc(world, ALLOC_2);
    UNTIL(world, !host_volumes_find(world->client, "data[0]"));
    user = client_alloc(world->client, ALLOC_2);
    assert_true(!user || user->phase >= ALLOC_DEAD);
    UNTIL(world, result == 0);
}

/* The namespace of the purged allocation can have a new owner by now. */
static void new_host_volume_waits_for_a_poststop_task(void **state)
{
    struct world *world = *state;
    const struct alloc_runner *user;
    int result;

    world_start_client(world);
    world_put_alloc(
        world,
        alloc_new(ALLOC_2, "service",
                  "{\"Name\":\"g\",\"Count\":1,\"Volumes\":{\"v\":{\"Type\":\"host\","
                  "\"Source\":\"data\",\"PerAlloc\":true}},"
                  "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}},"
                  "{\"Name\":\"last\",\"Driver\":\"fake\",\"Config\":{},"
                  "\"Lifecycle\":{\"Hook\":\"poststop\"}}]}"));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "running"));
    world_remove_alloc(world, ALLOC_2);
    UNTIL(world, fake_task_find("last"));
    host_volume_send(world, RPC_client_host_volume_register, &result);
    UNTIL(world, result != UNANSWERED);
    assert_int_equal(result, -1);
    fake_task_end(fake_task_find("last"), 0, 0);
    UNTIL(world,
          !(user = client_alloc(world->client, ALLOC_2)) || user->phase >= ALLOC_DEAD);
    host_volume_send(world, RPC_client_host_volume_register, &result);
    UNTIL(world, result == 0);
}

/* An update reaches a client that has lost its record of the volume. */
static void host_volume_keeps_the_layout_that_the_servers_know(void **state)
{
    static const char *keys[] = { "driver.hardened" }, *values[] = { "true" };
    _cleanup_unref_ struct nm_client_host_volume_request *request =
        NM_MAKE(nm_client_host_volume_request);
    struct world *world = *state;
    int result = UNANSWERED;

    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    UNTIL(world, world->node);
    request->id = "31111111-0000-4000-8000-000000000003";
    request->name = "old";
    request->namespace = "default";
    request->plugin_id = "mkdir";
    request->host_path = nm_arena_printf(nm_arena_of(request), "%s/host_volumes/%s",
                                         world->client->o.alloc_dir, request->id);
    rpc_local(world->serve, RPC_client_host_volume_create, request, on_host_volume_answer,
              &result);
    UNTIL(world, result != UNANSWERED);
    assert_int_equal(result, 0);
    assert_string_equal(host_volumes_find(world->client, "old")->path,
                        request->host_path);
}

static void host_volume_of_a_running_task_is_kept(void **state)
{
    struct world *world = *state;
    int result;

    world_speed_up(world, 50);
    world_start_host_volume_user(world);
    host_volume_send(world, RPC_client_host_volume_delete, &result);
    UNTIL(world, result != UNANSWERED);
    assert_int_equal(result, -1);
    assert_non_null(host_volumes_find(world->client, "data[0]"));
    host_volume_send(world, RPC_client_host_volume_delete, &result);
    UNTIL(world, result != UNANSWERED || !nm_list_empty(&world->client->change_waits));
    world_stop_client(world, false);
    UNTIL(world, result == -1);
}

static void job_cannot_drop_mount_flags(void **state)
{
    const char *owner_flags[] = { "nosuid", "ro" }, *job_flags[] = { "nosuid", "sync" };
    struct nm_csi_mount_options of_volume = { .mount_flags = { 2, owner_flags } },
                                of_job = { .mount_flags = { 2, job_flags } };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nomad_volume_use *use =
        volume_new_use(arena, "file-system", "single-node-writer", &of_volume, &of_job);

    (void)state;
    assert_int_equal(use->mount_flags.n, 3);
    assert_string_equal(use->mount_flags.v[0], "sync");
    assert_string_equal(use->mount_flags.v[1], "nosuid");
    assert_string_equal(use->mount_flags.v[2], "ro");
}

static void plugin_allow_restarts(struct world *world, int64_t attempts)
{
    const struct nm_task *task =
        task_env_group(nm_map_get(world->allocs, ALLOC_1))->tasks.v[0];

    task->restart_policy->attempts = attempts;
    task->restart_policy->interval.ns = NM_HOUR;
}

static void silent_storage_plugin_follows_its_restart_policy(void **state)
{
    struct world *world = *state;

    fake_storage_healthy = false;
    world_start_client(world);
    world_put_plugin(world, "20000000");
    plugin_allow_restarts(world, 2);
    UNTIL(world, alloc_has_status(world, ALLOC_1, "failed"));
    assert_int_equal(fake_started, 3);
}

static void recovered_storage_plugin_restarts_and_is_probed_again(void **state)
{
    struct world *world = *state;

    world_speed_up(world, 20);
    world_start_client(world);
    world_put_plugin(world, "3600000000000");
    plugin_allow_restarts(world, 1);
    UNTIL(world, node_storage_plugin(world) && node_storage_plugin(world)->healthy);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered);
    fake_storage_healthy = false;
    fake_task_end(fake_task_find("plugin"), 1, 0);
    UNTIL(world, fake_started == 2 && node_storage_plugin(world) &&
                     !node_storage_plugin(world)->healthy);
    fake_storage_healthy = true;
    UNTIL(world, node_storage_plugin(world)->healthy);
}

static void blocked_release_of_a_disk_delays_others_for_a_limited_time(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"EphemeralDisk\":{\"SizeMB\":10,\"Enforce\":true},"
                    "\"Tasks\":[%s]}",
                    task_json("t", "{\"exit\":0}", ""));

    fake_releases_hang = true;
    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "batch", group));
    UNTIL(world, fake_release_count == 1);
    world_speed_up(world, 50);
    world_put_alloc(world, alloc_new(ALLOC_2, "batch", group));
    UNTIL(world, alloc_has_status(world, ALLOC_2, "complete") && fake_release_count >= 2);
    assert_int_equal(fake_release_count, 2); /* one for each disk */
    assert_non_null(strstr(task_event_types(world, ALLOC_2, "t"), "Disk Not Reserved"));
    fake_releases_hang = false;
    while (fake_release_count > 0) {
        const struct fake_release *release = &fake_releases[--fake_release_count];

        release->cb(&(struct launcher_answer){ .fd = -1 }, release->arg);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(storage_plugin_stops_last),
        WORLD_TEST(task_can_be_a_storage_plugin),
        WORLD_TEST(storage_plugins_of_a_group_have_separate_sockets),
        WORLD_TEST(silent_storage_plugin_is_stopped),
        WORLD_TEST(unhealthy_storage_plugin_is_a_fault),
        WORLD_TEST(volume_is_mounted_and_released),
        WORLD_TEST(volume_is_released_after_an_agent_restart),
        WORLD_TEST(failed_mount_fails_the_task),
        WORLD_TEST(calls_for_one_volume_wait_in_the_client),
        WORLD_TEST(waiting_for_a_volume_can_be_canceled),
        WORLD_TEST(servers_learn_that_a_volume_is_in_use),
        WORLD_TEST(volume_of_a_running_task_is_not_detached),
        WORLD_TEST(host_volume_keeps_the_layout_that_the_servers_know),
        WORLD_TEST(host_volume_is_deleted_after_its_purged_user),
        WORLD_TEST(new_host_volume_waits_for_a_poststop_task),
        WORLD_TEST(host_volume_of_a_running_task_is_kept),
        WORLD_TEST(blocked_release_of_a_disk_delays_others_for_a_limited_time),
        cmocka_unit_test(job_cannot_drop_mount_flags),
        WORLD_TEST(silent_storage_plugin_follows_its_restart_policy),
        WORLD_TEST(recovered_storage_plugin_restarts_and_is_probed_again),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

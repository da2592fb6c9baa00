/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a blocked job runs as soon as the reason for which it did not fit is gone:
 * the scheduler must not remember temporary reasons for a node or a node class. Each
 * reason is tested with each job type, and with another node of the same class that
 * fits. */
#include "world.h"

typedef void change_fn(struct nm_arena *arena, struct nm_node *node);

static void change_driver_unhealthy(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    ((struct nm_driver_info *)node->drivers.v[0])->healthy = false;
}
static void change_driver_missing(struct nm_arena *arena, struct nm_node *node)
{
    ((struct nm_driver_info *)node->drivers.v[0])->detected = false;
    change_driver_unhealthy(arena, node);
    nm_map_set(arena, &node->attributes, "driver.mock", "0");
}
static void change_attribute(struct nm_arena *arena, struct nm_node *node)
{
    nm_map_set(arena, &node->attributes, "kind", "other");
}
static void change_meta(struct nm_arena *arena, struct nm_node *node)
{
    nm_map_set(arena, &node->meta, "rack", "other");
}
static void change_host_name(struct nm_arena *arena, struct nm_node *node)
{
    nm_map_set(arena, &node->attributes, "unique.hostname", "other");
}
static void change_unique_meta(struct nm_arena *arena, struct nm_node *node)
{
    nm_map_set(arena, &node->meta, "unique.serial", "other");
}
static void change_node_name(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->name = "other";
}
static void change_datacenter(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->datacenter = "dc2";
}
static void change_less_memory(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->node_resources->memory->memory_mb = 32;
}
static void change_less_cpu(struct nm_arena *arena, struct nm_node *node)
{
    node->reserved_resources = NM_NEW(arena, nm_node_reserved_resources);
    node->reserved_resources->cpu->cpu_shares = 3990;
}
static void change_device_unhealthy(struct nm_arena *arena, struct nm_node *node)
{
    struct nm_node_device_resource *device =
        NM_AT(nm_node_device_resource, node->node_resources->devices, 0);

    (void)arena;
    NM_AT(nm_node_device, device->instances, 0)->healthy = false;
}
static void change_no_device(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->node_resources->devices.n = 0;
}
static void change_no_network(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->node_resources->networks.n = 0;
}
static void change_no_host_network(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->node_resources->node_networks.n = 0;
}
static void change_no_volume(struct nm_arena *arena, struct nm_node *node)
{
    (void)arena;
    node->host_volumes = (nm_dict){ 0 };
}

static const struct reason {
    /* JSON: more members of the job, its group and its task */
    const char *name, *job, *group, *task;
    change_fn *bad;
} reasons[] = {
    { "an unhealthy driver", "", "", "", change_driver_unhealthy },
    { "a missing driver", "", "", "", change_driver_missing },
    { "an attribute",
      "\"Constraints\":[{\"LTarget\":\"${attr.kind}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", "", change_attribute },
    { "an attribute in a constraint of the group", "",
      "\"Constraints\":[{\"LTarget\":\"${attr.kind}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", change_attribute },
    { "metadata",
      "\"Constraints\":[{\"LTarget\":\"${meta.rack}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", "", change_meta },
    { "the host name",
      "\"Constraints\":[{\"LTarget\":\"${attr.unique.hostname}\",\"RTarget\":\"good\","
      "\"Operand\":\"=\"}],",
      "", "", change_host_name },
    { "unique metadata", "",
      "\"Constraints\":[{\"LTarget\":\"${meta.unique.serial}\",\"RTarget\":\"good\","
      "\"Operand\":\"=\"}],",
      "", change_unique_meta },
    { "the node's name",
      "\"Constraints\":[{\"LTarget\":\"${node.unique.name}\",\"RTarget\":\"toy\","
      "\"Operand\":\"=\"}],",
      "", "", change_node_name },
    { "the datacenter", "", "", "", change_datacenter },
    { "memory", "", "", "", change_less_memory },
    { "processor", "", "", "", change_less_cpu },
    { "an unhealthy device", "", "", "\"Devices\":[{\"Name\":\"gpu\",\"Count\":1}],",
      change_device_unhealthy },
    { "a device", "", "", "\"Devices\":[{\"Name\":\"gpu\",\"Count\":1}],",
      change_no_device },
    { "a network", "", "\"Networks\":[{\"Mode\":\"bridge\"}],", "", change_no_network },
    { "a host network", "",
      "\"Networks\":[{\"Mode\":\"bridge\",\"DynamicPorts\":[{\"Label\":\"p\","
      "\"HostNetwork\":\"public\"}]}],",
      "", change_no_host_network },
    { "a volume", "",
      "\"Volumes\":{\"v\":{\"Name\":\"v\",\"Type\":\"host\",\"Source\":\"data\"}},", "",
      change_no_volume },
};

static const char *const types[] = { "service", "batch", "system" };

static void toy_node_register(struct world *world, struct toy *toy, change_fn *change)
{
    static const char res[] =
        "{\"Cpu\":{\"CpuShares\":4000,\"TotalCpuCores\":4},\"Memory\":{\"MemoryMB\":4096}"
        ","
        "\"Disk\":{\"DiskMB\":100000},\"MinDynamicPort\":20000,\"MaxDynamicPort\":32000,"
        "\"Networks\":[{\"Mode\":\"host\",\"IP\":\"10.0.0.1\",\"Device\":\"eth0\"},"
        "{\"Mode\":\"bridge\"}],"
        "\"NodeNetworks\":[{\"Mode\":\"host\",\"Device\":\"eth0\",\"Addresses\":[{"
        "\"Family\":\"ipv4\",\"Alias\":\"public\",\"Address\":\"10.0.0.1\"}]}],"
        "\"Devices\":[{\"Vendor\":\"v\",\"Type\":\"gpu\",\"Name\":\"n\",\"Instances\":["
        "{\"ID\":\"1\",\"Healthy\":true}]}]}";
    static const char *const cni[] = { "bridge", "firewall", "host-local", "loopback",
                                       "portmap" };
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_driver_info *info = NM_NEW(arena, nm_driver_info);
    struct nm_client_host_volume_config *config =
        NM_NEW(arena, nm_client_host_volume_config);
    struct nm_node *node = req->node = NM_NEW(arena, nm_node);
    struct nm_error error = { 0 };

    node->id = toy->id;
    node->secret_id = toy->secret;
    node->name = "toy";
    node->datacenter = "dc1";
    node->node_pool = "default";
    node->status = "ready";
    node->scheduling_eligibility = "eligible";
    node->node_resources = NM_NEW(arena, nm_node_resources);
    if (nm_json_decode(&nm_node_resources_schema, node->node_resources, res, strlen(res),
                       NM_JSON_FULL, arena, &error) < 0)
        fail_msg("cannot decode the node of this test: %s", error.what);
    info->detected = info->healthy = true;
    nm_dict_put(arena, &node->drivers, "mock", info);
    config->name = "data";
    config->path = "/data";
    nm_dict_put(arena, &node->host_volumes, "data", config);
    nm_map_set(arena, &node->attributes, "kernel.name", "linux");
    nm_map_set(arena, &node->attributes, "driver.mock", "1");
    nm_map_set(arena, &node->attributes, "nomad.version", "2.0.5");
    for (size_t i = 0; i < NM_COUNT(cni); i++)
        nm_map_set(arena, &node->attributes,
                   nm_arena_printf(arena, "plugins.cni.version.%s", cni[i]), "1.0.0");
    nm_map_set(arena, &node->attributes, "kind", "good");
    nm_map_set(arena, &node->attributes, "unique.hostname", "good");
    nm_map_set(arena, &node->meta, "rack", "good");
    nm_map_set(arena, &node->meta, "unique.serial", "good");
    if (change)
        change(arena, node);
    CALL(world, nm_node_update_response, RPC_node_register, req);
    toy->up = true;
}

static struct toy *toy_new_unregistered(struct world *world)
{
    struct toy *toy = &world->toy[world->toys++];

    env_uuid(&world->node->env, toy->id);
    env_uuid(&world->node->env, toy->secret);
    return toy;
}

static void job_submit_for(struct world *world, const char *id,
                           const struct reason *reason, const char *type)
{
    char text[2048];

    snprintf(text, sizeof text,
             "{\"ID\":\"%s\",\"Name\":\"%s\",\"Type\":\"%s\",\"Datacenters\":[\"dc1\"],%s"
             "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":1,%s\"Tasks\":[{\"Name\":\"t\","
             "\"Driver\":\"mock\",\"Resources\":{%s\"CPU\":100,\"MemoryMB\":64}}]}]}",
             id, id, type, reason->job, reason->group, reason->task);
    job_submit(world, job_from_json(world, text));
}

static void job_purge(struct world *world, const char *id)
{
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    req->job_id = nm_arena_str(nm_arena_of(req), id);
    req->purge = true;
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
}

/* Returns the evaluations of the job as JSON, for the output of a failed test. */
static const char *job_describe_evals(struct world *world, const char *id)
{
    struct store_iter it = store_evals_by_job(world->server->store, "default", id);
    struct nm_buf buffer = { 0 };
    const struct nm_eval *eval;

    while ((eval = store_next(&it)) != NULL)
        nm_json_encode(&nm_eval_schema, eval, NM_JSON_FULL, &buffer);
    return nm_buf_steal(&buffer);
}

static void job_runs_when_its_reason_is_gone(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_unregistered(world);

    for (size_t i = 0; i < NM_COUNT(reasons) * NM_COUNT(types); i++) {
        const struct reason *reason = &reasons[i / NM_COUNT(types)];
        const char *type = types[i % NM_COUNT(types)];
        char id[16];

        snprintf(id, sizeof id, "j%zu", i);
        toy_node_register(world, toy, reason->bad);
        job_submit_for(world, id, reason, type);
        world_advance(world, NM_SECOND);
        if (job_count_running(world, id, 0))
            fail_msg("%s: the %s job runs although the node does not fit", reason->name,
                     type);
        toy_node_register(world, toy, NULL);
        world_advance(world, NM_SECOND);
        if (!job_count_running(world, id, 0))
            fail_msg("%s: the %s job still waits although the node fits now: %s",
                     reason->name, type, job_describe_evals(world, id));
        job_purge(world, id);
    }
}

/* Only the second of three nodes fits. The scheduler visits them in random order. */
static void job_runs_on_the_only_fitting_node(void **state)
{
    struct world *world = *state;
    struct toy *t[3] = { toy_new_unregistered(world), toy_new_unregistered(world),
                         toy_new_unregistered(world) };

    for (size_t i = 0; i < NM_COUNT(reasons); i++) {
        char id[16];

        snprintf(id, sizeof id, "j%zu", i);
        for (size_t k = 0; k < NM_COUNT(t); k++)
            toy_node_register(world, t[k], k == 1 ? NULL : reasons[i].bad);
        job_submit_for(world, id, &reasons[i], "service");
        world_advance(world, NM_SECOND);
        if (!job_count_running(world, id, 0))
            fail_msg("%s: the job does not run on the node that fits: %s",
                     reasons[i].name, job_describe_evals(world, id));
        job_purge(world, id);
    }
}

/* The operator changes the eligibility, not the node. */
static void job_runs_when_a_node_becomes_eligible(void **state)
{
    static const struct reason none = { "eligibility", "", "", "", NULL };
    struct world *world = *state;
    struct nm_node_update_eligibility_request *req =
        REQ(world, nm_node_update_eligibility_request);
    struct toy *toy = toy_new_unregistered(world);

    toy_node_register(world, toy, NULL);
    req->node_id = toy->id;
    req->eligibility = "ineligible";
    CALL(world, nm_node_eligibility_update_response, RPC_node_update_eligibility, req);
    for (size_t i = 0; i < NM_COUNT(types); i++)
        job_submit_for(world, types[i], &none, types[i]);
    world_advance(world, NM_SECOND);
    req = REQ(world, nm_node_update_eligibility_request);
    req->node_id = toy->id;
    req->eligibility = "eligible";
    CALL(world, nm_node_eligibility_update_response, RPC_node_update_eligibility, req);
    world_advance(world, NM_SECOND);
    for (size_t i = 0; i < NM_COUNT(types); i++)
        assert_int_equal(job_count_running(world, types[i], 0), 1);
}

/* ---- the cost of a long queue ------------------------------------------------------ */
#define QUEUE_LENGTH 1000

static void queue_fill(struct world *world)
{
    static const struct reason none = { "capacity", "", "", "", NULL };
    char id[16];

    for (int i = 0; i < QUEUE_LENGTH; i++) {
        snprintf(id, sizeof id, "j%d", i);
        job_submit_for(world, id, &none, "batch");
    }
    world_advance(world, 2 * NM_SECOND);
}

static void changing_resources_need_few_log_entries(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;
    struct toy *toy = toy_new_unregistered(world);
    const struct nm_job *job;
    struct store_iter jobs;
    uint64_t index;

    toy_node_register(world, toy, change_less_memory);
    queue_fill(world);
    index = store_latest_index(store);
    for (int i = 0; i < 5; i++) {
        toy_node_register(world, toy, i % 2 ? change_less_memory : change_less_cpu);
        world_advance(world, NM_SECOND);
    }
    assert_in_range(store_latest_index(store) - index, 0, 150);
    world_advance(world, 100 * NM_SECOND);
    jobs = store_jobs(store, NULL, NULL);
    while ((job = store_next(&jobs)) != NULL)
        assert_string_equal(store_job_health(store, "default", job->id)->reason,
                            "No node can run group \"g\": exhausted: cpu");
}

static void only_the_last_full_node_causes_retries(void **state)
{
    struct world *world = *state;
    struct planner_stats before, after;

    for (int i = 0; i < NODES_MAX; i++)
        toy_node_register(world, toy_new_unregistered(world), change_less_memory);
    queue_fill(world);
    planner_get_stats(world->server, &before);
    for (int i = 0; i < NODES_MAX; i++) {
        struct nm_node_update_eligibility_request *req =
            REQ(world, nm_node_update_eligibility_request);

        req->node_id = world->toy[i].id;
        req->eligibility = "ineligible";
        world_call(world, RPC_node_update_eligibility, req);
        world_advance(world, NM_SECOND);
    }
    planner_get_stats(world->server, &after);
    assert_int_equal(after.taken - before.taken, QUEUE_LENGTH);
}

static struct nm_job *job_new_preemptor(struct world *world)
{
    return job_from_json(
        world, "{\"ID\":\"high\",\"Type\":\"system\",\"Priority\":90,\"TaskGroups\":[{"
               "\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\","
               "\"Resources\":{\"CPU\":3500,\"MemoryMB\":64}}]}]}");
}

/* No later event would unblock a job that has overlooked its victims. */
static void job_preempts_a_plan_in_flight(void **state)
{
    struct world *world = *state;
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);

    toy_new(world);
    options->plan_part = 1;
    job_submit(world, job_new_service(world, "low", 40, "1", "null"));
    job_submit(world, job_new_preemptor(world));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "high", 0), 1);
    assert_int_equal(job_count_running(world, "low", 0), 5);
}

/* Submits `second` while the plan of `first` is written. */
static void jobs_submit_together(struct world *world, const struct nm_job *first,
                                 const struct nm_job *second)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);

    options->plan_part = 1;
    req->job = NM_COPY(nm_arena_of(req), nm_job, first);
    rpc_local(world->rpc, RPC_job_register, req, ignore_answer, NULL);
    job_submit(world, second);
    world_advance(world, 5 * NM_SECOND);
}

static void update_in_place_ignores_stops_in_flight(void **state)
{
    struct world *world = *state;
    const char *at_once = "{\"MaxParallel\":0}";

    toy_new(world);
    jobs_submit_together(world, job_new_service(world, "large", 30, "1", at_once),
                         job_new_service(world, "small", 2, "1", at_once));
    toy_new(world);
    jobs_submit_together(world, job_new_service(world, "large", 30, "2", at_once),
                         job_new_service(world, "small", 3, "1", at_once));
    assert_int_equal(job_count_running(world, "small", 1), 3);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 2 * 30 + 3);
}

/* Each log entry can be the last one of its leader. */
static void all_or_nothing_job_is_never_stored_in_part(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_service(world, "gang", 30, "1", "null");
    int64_t end = sim_time(world->sim) + 5 * NM_SECOND;

    toy_new(world);
    job->all_or_nothing = true;
    job_submit(world, job);
    while (!store_count(world->server->store, STORE_ALLOCS))
        assert_true(sim_step(world->sim, end));
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 30);
}

static void backup_on_restored(void *arg, const struct nm_error *error, uint64_t index)
{
    (void)index;
    assert_null(error);
    *(bool *)arg = true;
}

static void restore_ends_a_plan_in_parts(void **state)
{
    struct world *world = *state;
    struct server *server = world->server;
    struct server_options *options = (void *)(uintptr_t)server_get_options(server);
    struct store *backup = store_new();
    int64_t end = sim_time(world->sim) + 5 * NM_SECOND;
    bool is_restored = false;
    struct store_iter nodes;

    toy_new(world);
    options->plan_part = 1;
    job_submit(world, job_new_service(world, "large", 40, "1", "null"));
    while (!store_count(server->store, STORE_ALLOCS))
        assert_true(sim_step(world->sim, end));
    nodes = store_nodes(server->store, "");
    store_begin(backup, 1);
    store_put(backup, STORE_NODES, store_next(&nodes));
    store_put(backup, STORE_JOBS, store_job(server->store, "default", "large"));
    store_put(backup, STORE_JOB_VERSIONS, store_job(server->store, "default", "large"));
    store_end(backup);
    assert_int_equal(server_restore_backup(server, backup, backup_on_restored,
                                           &is_restored, NM_UNREAD),
                     0);
    while (!is_restored) {
        assert_true(store_count(server->store, STORE_ALLOCS) < 40);
        assert_true(sim_step(world->sim, end));
    }
    world_advance(world, NM_SECOND);
    /* The restored job gets a new plan. The rest of the old one would add to it. */
    assert_int_equal(store_count(server->store, STORE_ALLOCS), 40);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(job_runs_when_its_reason_is_gone),
        WORLD_TEST(job_runs_on_the_only_fitting_node),
        WORLD_TEST(job_runs_when_a_node_becomes_eligible),
        WORLD_TEST(changing_resources_need_few_log_entries),
        WORLD_TEST(only_the_last_full_node_causes_retries),
        WORLD_TEST(job_preempts_a_plan_in_flight),
        WORLD_TEST(update_in_place_ignores_stops_in_flight),
        WORLD_TEST(all_or_nothing_job_is_never_stored_in_part),
        WORLD_TEST(restore_ends_a_plan_in_parts),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

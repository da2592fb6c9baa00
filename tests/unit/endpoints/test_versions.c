/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a server writes only log entries that all servers of its cluster can read,
 * and that a server that cannot read the log does not join. */
#include "other_server.h"

#include "base/logging/log.h"
#include "consensus/internal.h"

static void on_added(void *arg, const struct nm_error *error, uint64_t index)
{
    (void)index;
    assert_null(error);
    *(bool *)arg = true;
}

static void compact_format_waits_for_all_servers(void **state)
{
    struct world *world = *state;
    bool added = false;

    assert_true(server_cluster_speaks(world->server, SERVER_SPEAKS_COMPACT));
    consensus_add_server(world->server->consensus, member_id(OTHER_ID), "10.0.0.2:4647",
                         CONSENSUS_SPARE, on_added, &added);
    while (!added)
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    /* The gossip has not reported the other server yet. */
    assert_false(server_cluster_speaks(world->server, SERVER_SPEAKS_COMPACT));
    member_announce(world->server, "6");
    assert_false(server_cluster_speaks(world->server, SERVER_SPEAKS_COMPACT));
    member_announce(world->server, "7");
    assert_true(server_cluster_speaks(world->server, SERVER_SPEAKS_COMPACT));
}

/* Returns the bytes that a new job adds to the log for each of its allocations. */
static uint64_t job_measure_placements(struct world *world, const char *id)
{
    const int count = 240;
    struct nm_job *job = job_new_service(world, id, count, "a", "null");
    struct nm_task_group *group = job->task_groups.v[0];
    struct nm_task *task = group->tasks.v[0];
    size_t alloc_count = store_count(world->server->store, STORE_ALLOCS);
    uint64_t before = world->server->consensus->bytes_since;

    task->resources->cpu = task->resources->memory_mb = 10;
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS),
                     alloc_count + count);
    return (world->server->consensus->bytes_since - before) / count;
}

static void differences_wait_for_all_servers(void **state)
{
    struct world *world = *state;

    for (int i = 0; i < 4; i++)
        toy_new(world)->up = false; /* so that the log has no reports */
    member_announce(world->server, "12");
    assert_in_range(job_measure_placements(world, "old"), 300, 700);
    member_announce(world->server, "13");
    assert_in_range(job_measure_placements(world, "new"), 100, 250);
}

static void node_send_machine_id(struct world *world, const struct toy *toy)
{
    struct nm_node_update_status_request *req = REQ(world, nm_node_update_status_request);

    req->node_id = toy->id;
    req->status = "ready";
    req->machine_id = "machine";
    req->opt.auth_token = toy->secret;
    world_call(world, RPC_node_update_status, req);
}

static void node_purge(struct world *world, struct toy *toy)
{
    struct nm_node_deregister_request *req = REQ(world, nm_node_deregister_request);

    toy->up = false;
    req->node_id = toy->id;
    world_call(world, RPC_node_deregister, req);
}

static void machine_ids_and_tombstones_wait_for_all_servers(void **state)
{
    struct world *world = *state;
    struct toy *early = toy_new(world), *late = toy_new(world);

    member_announce(world->server, "7");
    node_send_machine_id(world, late);
    assert_true(nm_empty(store_node(world->server->store, late->id)->machine_id));
    node_purge(world, early);
    assert_null(store_node_tombstone(world->server->store, early->id));

    member_announce(world->server, "8");
    node_send_machine_id(world, late);
    node_purge(world, late);
    assert_string_equal(store_node_tombstone(world->server->store, late->id)->machine_id,
                        "machine");
    /* No object names the node, so the next deletion removes its tombstone. */
    node_purge(world, toy_new(world));
    assert_null(store_node_tombstone(world->server->store, late->id));
}

/* Returns the number of log entries that the purge of an empty node takes. */
static uint64_t purge_count_entries(struct world *world)
{
    struct toy *toy = toy_new(world);
    uint64_t before;

    world_advance(world, NM_SECOND);
    before = consensus_get_applied(world->server->consensus);
    node_purge(world, toy);
    world_advance(world, NM_SECOND);
    return consensus_get_applied(world->server->consensus) - before;
}

static void older_server_gets_an_entry_for_purged_services(void **state)
{
    struct world *world = *state;

    assert_int_equal(purge_count_entries(world), 1);
    member_announce(world->server, "9");
    assert_int_equal(purge_count_entries(world), 2);
}

static void start_order_waits_for_servers_that_store_releases(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_dependency *dependency = NM_NEW(nm_arena_of(req), nm_dependency);

    member_announce(world->server, "8");
    job_submit(world, job_new_service(world, "db", 1, "a", "null"));
    req->job = job_new_service(world, "web", 1, "a", "null");
    dependency->job = "db";
    nm_list_push(nm_arena_of(req), &req->job->depends_on, dependency);
    world_send(world, RPC_job_register, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "upgrade all servers first"));
    member_announce(world->server, "9");
    world_call(world, RPC_job_register, req);
}

static void purge_without_tombstones_needs_ended_tasks(void **state)
{
    struct world *world = *state;
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);
    struct toy *toy = toy_new(world);

    member_announce(world->server, "8");
    job_submit(world, job_new_service(world, "db", 1, "a", "null"));
    world_advance(world, 2 * NM_SECOND);
    toy->up = false;
    req->job_id = "db";
    world_call(world, RPC_job_deregister, req);
    world_advance(world, NM_SECOND);
    req->purge = true;
    world_send(world, RPC_job_deregister, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "purge it when its tasks have ended"));
    toy->up = true;
    world_advance(world, 2 * NM_SECOND);
    world_call(world, RPC_job_deregister, req);
    assert_null(store_job(world->server->store, "default", "db"));
}

/* Registers a service of the allocation, and returns the number of stored services. */
static size_t alloc_register_service(struct world *world, const struct toy *toy,
                                     const char *alloc_id, const char *id)
{
    const struct nm_alloc *alloc = store_alloc(world->server->store, alloc_id);
    struct nm_service_registration_upsert_request *req =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_service_registration *service = NM_NEW(arena, nm_service_registration);

    service->id = service->service_name = id;
    service->namespace = nm_arena_str(arena, alloc->namespace);
    service->job_id = nm_arena_str(arena, alloc->job_id);
    service->alloc_id = alloc_id;
    service->node_id = toy->id;
    nm_list_push(arena, &req->services, service);
    req->opt.auth_token = toy->secret;
    world_call(world, RPC_service_upsert, req);
    return store_count(world->server->store, STORE_SERVICES);
}

/* An older server keeps these services, so the leader must keep them, too. */
static void services_end_with_their_namespace_after_the_upgrade(void **state)
{
    struct world *world = *state;
    struct nm_namespace_upsert_request *upsert = REQ(world, nm_namespace_upsert_request);
    struct nm_namespace_delete_request *delete = REQ(world, nm_namespace_delete_request);
    struct nm_job_deregister_request *stop = REQ(world, nm_job_deregister_request);
    struct nm_namespace *team = NM_NEW(nm_arena_of(upsert), nm_namespace);
    struct nm_job_register_request *run = REQ(world, nm_job_register_request);
    const struct store *store = world->server->store;
    struct toy *toy = toy_new(world);
    struct store_iter allocs;
    const char *alloc_id;

    run->job = job_new_service(world, "web", 1, "a", "null");
    team->name = run->job->namespace = run->opt.namespace = stop->opt.namespace = "team";
    stop->job_id = "web";
    nm_list_push(nm_arena_of(upsert), &upsert->namespaces, team);
    nm_strings_push(nm_arena_of(delete), &delete->namespaces, "team");
    member_announce(world->server, "18");
    world_call(world, RPC_namespace_upsert, upsert);
    world_call(world, RPC_job_register, run);
    world_advance(world, 2 * NM_SECOND);
    allocs = store_allocs_by_job(store, "team", "web");
    alloc_id = nm_arena_str(nm_arena_of(run), store_next_alloc(&allocs)->id);
    toy->up = false; /* so that the task never ends */
    world_call(world, RPC_job_deregister, stop);
    world_advance(world, NM_SECOND);
    assert_int_equal(alloc_register_service(world, toy, alloc_id, "first"), 1);
    world_call(world, RPC_namespace_delete, delete);
    assert_int_equal(store_count(store, STORE_SERVICES), 1);
    assert_int_equal(alloc_register_service(world, toy, alloc_id, "second"), 2);

    member_announce(world->server, "19");
    world_call(world, RPC_namespace_upsert, upsert);
    world_call(world, RPC_namespace_delete, delete);
    assert_int_equal(alloc_register_service(world, toy, alloc_id, "third"), 0);
}

static void sentinel_capabilities_wait_for_all_servers(void **state)
{
    struct world *world = *state;
    struct nm_acl_token_bootstrap_request *first =
        REQ(world, nm_acl_token_bootstrap_request);
    struct nm_acl_policy_upsert_request *req = REQ(world, nm_acl_policy_upsert_request);
    struct nm_acl_policy *policy = NM_NEW(nm_arena_of(req), nm_acl_policy);

    first->bootstrap_secret = req->opt.auth_token = OTHER_ID;
    world_call(world, RPC_acl_bootstrap, first);
    policy->name = "reader";
    policy->rules = "sentinel { capabilities = [\"sentinel-read\"] }";
    nm_list_push(nm_arena_of(req), &req->policies, policy);
    world_call(world, RPC_acl_policy_upsert, req);
    member_announce(world->server, "14");
    world_send(world, RPC_acl_policy_upsert, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "until all servers are upgraded"));
}

static void quiet_service_is_recorded_after_the_upgrade(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;

    toy_new(world);
    member_announce(world->server, "15");
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 2 * NM_MINUTE);
    assert_int_equal(store_job_health(store, "default", "web")->established.n, 0);
    member_announce(world->server, "16");
    world_advance(world, 2 * NM_MINUTE);
    assert_int_equal(store_job_health(store, "default", "web")->established.n, 1);
}

static int64_t heartbeat_get_version(struct world *world, const struct toy *toy)
{
    struct nm_node_update_status_request *req = REQ(world, nm_node_update_status_request);
    const struct nm_node_update_response *response;

    req->node_id = toy->id;
    req->opt.auth_token = toy->secret;
    req->status = "ready";
    response = CALL(world, nm_node_update_response, RPC_node_update_status, req);
    return NM_AT(nm_node_server_info, response->servers, 0)->rpc_minor_version;
}

static void heartbeat_shows_the_end_of_an_upgrade(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);

    member_announce(world->server, "16");
    assert_int_equal(heartbeat_get_version(world, toy), 0);
    member_announce(world->server, "1000");
    assert_int_equal(heartbeat_get_version(world, toy), SERVER_SPEAKS_OWN);
}

struct log_search {
    const char *text;
    int lines;
};

static void log_search_line(enum nm_log_level level, const char *line, bool json,
                            void *arg)
{
    struct log_search *search = arg;

    (void)level;
    (void)json;
    search->lines += strstr(line, search->text) && strstr(line, "other.global");
}

static void leader_refuses_an_older_server(void **state)
{
    struct world *world = *state;
    struct consensus_server in[CONSENSUS_SERVERS_MAX];
    struct log_search search = { .text = "its version cannot read the log" };
    void *sink = nm_log_sink_add(NM_LOG_ERROR, false, log_search_line, &search);

    member_announce(world->server, "6");
    world_advance(world, NM_SECOND);
    assert_int_equal(consensus_get_servers(world->server->consensus, in), 1);
    world_advance(world, 3 * NM_MINUTE);
    assert_int_equal(consensus_get_servers(world->server->consensus, in), 1);
    nm_log_sink_del(sink);
    assert_int_equal(search.lines, 1);
    member_announce(world->server, "10");
    world_advance(world, NM_SECOND);
    assert_int_equal(consensus_get_servers(world->server->consensus, in), 1);
    member_announce(world->server, "29");
    world_advance(world, NM_SECOND);
    assert_int_equal(consensus_get_servers(world->server->consensus, in), 2);
}

static void mixed_cluster_accepts_its_oldest_version(void **state)
{
    struct world *world = *state;
    struct consensus_server in[] = { { .id = world->server->id },
                                     { .id = member_id(OTHER_ID) } };
    const char *k[] = { SERVER_SPEAKS }, *v[] = { "6" };
    struct cluster_member joining = { .pub.tags = { 1, k, v } };

    member_announce(world->server, "6");
    assert_true(member_is_outdated(world->server, &joining, in, 1));
    assert_false(member_is_outdated(world->server, &joining, in, 2));
    v[0] = "5";
    assert_true(member_is_outdated(world->server, &joining, in, 2));
}

static void new_server_reports_a_newer_cluster(void **state)
{
    struct world *world = *state;
    struct sim_node *node = sim_node_new(world->sim, 2);
    struct rpc_server *rpc = rpc_server_new(&node->env);
    struct server_options options = { .methods = &api_methods,
                                      .name = "s2",
                                      .data_dir = "server",
                                      .rpc_address = "10.0.0.3:4647",
                                      .bootstrap_expect = 3,
                                      .admission = &world->admission,
                                      .fatal = on_fatal };
    struct log_search search = { .text = "upgrade this server" };
    void *sink = nm_log_sink_add(NM_LOG_WARN, false, log_search_line, &search);
    struct server *server;

    assert_int_equal(server_new(&node->env, &options, rpc, &server, NM_UNREAD), 0);
    assert_int_equal(server_start(server, NM_UNREAD), 0);
    member_announce(server, "7");
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(search.lines, 0);
    member_announce(server, "1000");
    world_advance(world, 5 * NM_SECOND);
    nm_log_sink_del(sink);
    assert_int_equal(search.lines, 1);
    server_free(server);
    world_advance(world, NM_SECOND);
    rpc_server_free(rpc);
    sim_node_stop(node);
}

/* Earlier builds have not reserved the memory of secrets/. */
static void update_in_place_keeps_smaller_reservation(void **state)
{
    struct world *world = *state;
    struct store *store = world->server->store;
    struct nm_job *job = job_new_service(world, "web", 2, "1", "null");
    const struct nm_task_group *group = job->task_groups.v[0];
    struct nm_resources *resources = NM_AT(nm_task, group->tasks, 0)->resources;
    struct store_iter it = store_allocs_by_job(store, "default", "web");

    toy_new(world);
    resources->memory_mb = 2000;
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    group = store_job(store, "default", "web")->task_groups.v[0];
    NM_AT(nm_task, group->tasks, 0)->resources->secrets_mb = resources->secrets_mb = 500;
    job->priority = 60;
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    assert_int_equal(job_count_running(world, "web", 1), 2);
    assert_int_equal(store_count(store, STORE_ALLOCS), 2);
    assert_int_equal(store_next_alloc(&it)->memory, 2000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(update_in_place_keeps_smaller_reservation),
        WORLD_TEST(compact_format_waits_for_all_servers),
        WORLD_TEST(differences_wait_for_all_servers),
        WORLD_TEST(machine_ids_and_tombstones_wait_for_all_servers),
        WORLD_TEST(older_server_gets_an_entry_for_purged_services),
        WORLD_TEST(purge_without_tombstones_needs_ended_tasks),
        WORLD_TEST(start_order_waits_for_servers_that_store_releases),
        WORLD_TEST(services_end_with_their_namespace_after_the_upgrade),
        ACL_TEST(sentinel_capabilities_wait_for_all_servers),
        WORLD_TEST(quiet_service_is_recorded_after_the_upgrade),
        WORLD_TEST(heartbeat_shows_the_end_of_an_upgrade),
        WORLD_TEST(leader_refuses_an_older_server),
        WORLD_TEST(mixed_cluster_accepts_its_oldest_version),
        WORLD_TEST(new_server_reports_a_newer_cluster),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests dynamic host volumes on the side of the servers. */
#include "world.h"

static struct {
    unsigned made, told, removed;
    bool fails;
    char id[NM_UUID_LEN + 1], plugin_id[16];
} node_calls;

static void node_answer(struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    struct nm_client_host_volume_response *rs = call->resp;
    struct nm_error error = { 0 };

    if (node_calls.fails) {
        nm_fail_http(&error, 500, "the disk is full");
        rpc_fail(call, &error);
        return;
    }
    snprintf(node_calls.id, sizeof node_calls.id, "%s", rq->id);
    snprintf(node_calls.plugin_id, sizeof node_calls.plugin_id, "%s", rq->plugin_id);
    rs->host_path = nm_empty(rq->host_path) ? "/made/here" : rq->host_path;
    rpc_reply(call);
}

static void on_volume_create(struct rpc_call *call, void *arg)
{
    (void)arg;
    node_calls.made++;
    node_answer(call);
}

static void on_volume_register(struct rpc_call *call, void *arg)
{
    (void)arg;
    node_calls.told++;
    node_answer(call);
}

static void on_volume_delete(struct rpc_call *call, void *arg)
{
    (void)arg;
    node_calls.removed++;
    node_answer(call);
}

static struct toy *toy_new_with_plugin(struct world *world)
{
    struct toy *toy = toy_new(world);

    memset(&node_calls, 0, sizeof node_calls);
    rpc_handle(world->rpc, RPC_client_host_volume_create, on_volume_create, world);
    rpc_handle(world->rpc, RPC_client_host_volume_register, on_volume_register, world);
    rpc_handle(world->rpc, RPC_client_host_volume_delete, on_volume_delete, world);
    return toy;
}

/* Registers the node with the plugin and, if `name` is not NULL, with this volume. */
static void node_report_volume(struct world *world, const struct toy *toy,
                               const char *name, const char *id)
{
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_node *node = req->node =
        NM_COPY(arena, nm_node, store_node(world->server->store, toy->id));

    nm_map_set(arena, &node->attributes, "plugins.host_volume.mkdir.version", "0.0.1");
    node->host_volumes = (nm_dict){ 0 };
    if (name) {
        struct nm_client_host_volume_config *config =
            NM_NEW(arena, nm_client_host_volume_config);

        config->name = name;
        config->id = id;
        config->path = "/made/here";
        nm_dict_put(arena, &node->host_volumes, name, config);
    }
    CALL(world, nm_node_update_response, RPC_node_register, req);
}

static struct nm_host_volume_create_request *request_new_volume(struct world *world,
                                                                const char *name)
{
    struct nm_host_volume_create_request *req = REQ(world, nm_host_volume_create_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_host_volume_capability *cap = NM_NEW(arena, nm_host_volume_capability);

    req->volume = NM_NEW(arena, nm_host_volume);
    req->volume->name = name;
    req->volume->plugin_id = "mkdir";
    cap->access_mode = "single-node-writer";
    cap->attachment_mode = "file-system";
    nm_list_push(arena, &req->volume->requested_capabilities, cap);
    return req;
}

static const struct nm_host_volume *volume_read(struct world *world, const char *id)
{
    struct nm_host_volume_get_request *req = REQ(world, nm_host_volume_get_request);

    req->id = id;
    return CALL(world, nm_host_volume_get_response, RPC_host_volume_get, req)->volume;
}

static struct nm_host_volume_delete_request *request_new_delete(struct world *world,
                                                                const char *id)
{
    struct nm_host_volume_delete_request *req = REQ(world, nm_host_volume_delete_request);

    req->volume_id = id;
    return req;
}

static void named_node_must_accept_the_namespace(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_with_plugin(world);
    struct nm_node_register_request *update = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(update);
    struct nm_host_volume_create_request *request;

    update->node = NM_COPY(arena, nm_node, store_node(world->server->store, toy->id));
    nm_map_set(arena, &update->node->meta, "nomad.namespaces", "other");
    CALL(world, nm_node_update_response, RPC_node_register, update);
    request = request_new_volume(world, "data");
    request->volume->node_id = toy->id;
    call_fails(world, RPC_host_volume_create, request, 400,
               "the node's metadata nomad.namespaces does not list the namespace "
               "\"default\"");
    assert_int_equal(node_calls.made, 0);
}

static void volume_is_created_and_deleted(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_with_plugin(world);
    struct nm_host_volume_delete_request *req;
    const struct nm_host_volume *volume;
    const char *id;
    char text[256];

    node_report_volume(world, toy, NULL, NULL);
    volume = CALL(world, nm_host_volume_create_response, RPC_host_volume_create,
                  request_new_volume(world, "data"))
                 ->volume;
    id = volume->id;
    assert_string_equal(volume->state, "pending");
    assert_string_equal(volume->host_path, "/made/here");
    assert_string_equal(volume->node_id, toy->id);
    assert_string_equal(node_calls.id, id);
    assert_string_equal(volume_read(world, id)->state, "pending");

    /* The name is already in use on this node, even before the node reports the
     * volume. */
    call_fails(
        world, RPC_host_volume_create, request_new_volume(world, "data"), 500,
        "could not place volume \"data\": no node meets constraints: 1 nodes had "
        "existing "
        "volume, 0 nodes filtered by node pool governance, 0 nodes were infeasible");
    node_report_volume(world, toy, "data", id);
    assert_string_equal(volume_read(world, id)->state, "ready");
    node_report_volume(world, toy, NULL, NULL);
    assert_string_equal(volume_read(world, id)->state, "unavailable");
    node_report_volume(world, toy, "data", id);

    node_calls.fails = true;
    call_fails(world, RPC_host_volume_delete, request_new_delete(world, id), 500,
               "the disk is full");
    assert_non_null(volume_read(world, id));
    node_calls.fails = false;
    CALL(world, nm_host_volume_delete_response, RPC_host_volume_delete,
         request_new_delete(world, id));
    assert_null(volume_read(world, id));
    snprintf(text, sizeof text, "no such volume: %s", id);
    call_fails(world, RPC_host_volume_delete, request_new_delete(world, id), 500, text);
    assert_int_equal(node_calls.made, 1);
    assert_int_equal(node_calls.removed, 2);

    /* The name is free immediately, although the node has not registered again. */
    assert_null(
        nm_dict_get(&store_node(world->server->store, toy->id)->host_volumes, "data"));
    volume = CALL(world, nm_host_volume_create_response, RPC_host_volume_create,
                  request_new_volume(world, "data"))
                 ->volume;
    assert_string_equal(volume->node_id, toy->id);

    /* With `force`, the volume is deleted although the node keeps it. Its name stays in
     * use on this node. */
    node_report_volume(world, toy, "data", volume->id);
    node_calls.fails = true;
    req = request_new_delete(world, volume->id);
    req->force = true;
    CALL(world, nm_host_volume_delete_response, RPC_host_volume_delete, req);
    assert_non_null(
        nm_dict_get(&store_node(world->server->store, toy->id)->host_volumes, "data"));
}

static void volume_in_use_cannot_be_deleted(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_with_plugin(world);
    const struct nm_host_volume *volume;
    struct nm_job *job;
    struct nm_volume_request *request;
    const char *id;
    char text[256];

    node_report_volume(world, toy, NULL, NULL);
    id = CALL(world, nm_host_volume_create_response, RPC_host_volume_create,
              request_new_volume(world, "data"))
             ->volume->id;
    job = job_new_service(world, "web", 1, "a", "null");
    request = NM_NEW(nm_arena_of(job), nm_volume_request);
    request->name = "d";
    request->type = "host";
    request->source = "data";
    nm_dict_put(nm_arena_of(job), &NM_AT(nm_task_group, job->task_groups, 0)->volumes,
                "d", request);
    job_submit(world, job);
    world_advance(world, 3 * NM_SECOND);
    /* the node has not reported the volume yet */
    assert_int_equal(job_count_running(world, "web", 0), 0);
    node_report_volume(world, toy, "data", id);
    world_advance(world, 3 * NM_SECOND);
    assert_int_equal(job_count_running(world, "web", 0), 1);
    volume = volume_read(world, id);
    assert_int_equal(volume->allocations.n, 1);
    snprintf(text, sizeof text, "volume %s in use by allocations: [%s]", id,
             NM_AT(nm_alloc_list_stub, volume->allocations, 0)->id);
    call_fails(world, RPC_host_volume_delete, request_new_delete(world, id), 500, text);
    assert_int_equal(node_calls.removed, 0);
}

static void existing_volume_can_be_registered(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_with_plugin(world);
    struct nm_host_volume_create_request *req = request_new_volume(world, "there");
    const struct nm_host_volume_list_response *response;
    const struct nm_host_volume *volume;

    call_fails(world, RPC_host_volume_register, REQ(world, nm_host_volume_create_request),
               500, "missing volume definition");
    call_fails(world, RPC_host_volume_register, req, 500,
               "cannot register volume: node ID is required");
    req = request_new_volume(world, "there");
    req->volume->node_id = toy->id;
    req->volume->host_path = "/srv/there";
    volume = CALL(world, nm_host_volume_register_response, RPC_host_volume_register, req)
                 ->volume;
    assert_string_equal(volume->host_path, "/srv/there");
    assert_int_equal(node_calls.told, 1);
    response = CALL(world, nm_host_volume_list_response, RPC_host_volume_list,
                    REQ(world, nm_host_volume_list_request));
    assert_int_equal(response->volumes.n, 1);
    assert_string_equal(NM_AT(nm_host_volume_stub, response->volumes, 0)->id, volume->id);
}

static void invalid_volume_is_rejected(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new_with_plugin(world);
    struct nm_host_volume_create_request *req = request_new_volume(world, "");

    node_report_volume(world, toy, NULL, NULL);
    call_fails(world, RPC_host_volume_create, req, 500,
               "volume validation failed: missing name");
    req = request_new_volume(world, "a");
    req->volume->requested_capacity_min_bytes = 5;
    call_fails(world, RPC_host_volume_create, req, 500,
               "volume validation failed: capacity_max (0) must be larger than "
               "capacity_min (5)");
    req = request_new_volume(world, "a");
    req->volume->id = "11111111-2222-3333-4444-555555555555";
    call_fails(
        world, RPC_host_volume_create, req, 500,
        "cannot update volume \"11111111-2222-3333-4444-555555555555\": volume does not "
        "exist");
    req = request_new_volume(world, "a");
    req->volume->plugin_id = "other";
    call_fails(
        world, RPC_host_volume_create, req, 500,
        "could not place volume \"a\": no node meets constraints: 0 nodes had existing "
        "volume, 0 nodes filtered by node pool governance, 1 nodes were infeasible");
    node_calls.fails = true;
    call_fails(world, RPC_host_volume_create, request_new_volume(world, "a"), 500,
               "the disk is full");
    assert_int_equal(node_calls.made, 1);
}

static void placement_lets_other_calls_run(void **state)
{
    struct world *world = *state;
    struct nm_host_volume_create_request *request = request_new_volume(world, "slow");
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_constraint *rule = NM_NEW(arena, nm_constraint);

    node_report_volume(world, toy_new_with_plugin(world), NULL, NULL);
    rule->l_target = nm_arena_printf(arena, "%200s", "!x");
    rule->operand = "regexp";
    rule->r_target = "( |y)*x";
    for (int i = 0; i < 40; i++)
        nm_list_push(arena, &request->volume->constraints, rule);
    rpc_local(world->rpc, RPC_host_volume_create, request, ignore_answer, NULL);
    for (int i = 0; i < 3; i++)
        assert_null(volume_read(world, "other"));
    assert_int_equal(node_calls.made, 0);
    world_advance(world, NM_SECOND);
    assert_int_equal(node_calls.made, 1);
}

static void update_keeps_the_plugin(void **state)
{
    struct world *world = *state;
    struct nm_host_volume_create_request *update = request_new_volume(world, "data");
    const struct nm_host_volume_create_response *created;

    node_report_volume(world, toy_new_with_plugin(world), NULL, NULL);
    created =
        world_call(world, RPC_host_volume_create, request_new_volume(world, "data"));
    update->volume->id = created->volume->id;
    update->volume->plugin_id = "other";
    world_call(world, RPC_host_volume_create, update);
    assert_string_equal(node_calls.plugin_id, "mkdir");
}

static void concurrent_volumes_of_one_name_get_distinct_nodes(void **state)
{
    struct world *world = *state;
    struct nm_host_volume_create_request *pinned = request_new_volume(world, "data");
    const struct nm_host_volume *first, *second;
    struct store_iter volumes;

    node_report_volume(world, toy_new_with_plugin(world), NULL, NULL);
    node_report_volume(world, toy_new(world), NULL, NULL);
    for (int i = 0; i < 3; i++)
        rpc_local(world->rpc, RPC_host_volume_create, request_new_volume(world, "data"),
                  ignore_answer, NULL);
    pinned->volume->node_id = world->toy[0].id;
    call_fails(world, RPC_host_volume_create, pinned, 409,
               "another request is creating a volume \"data\" on this node");
    world_advance(world, NM_SECOND);
    assert_int_equal(node_calls.made, 2);
    volumes =
        store_scan(world->server->store, STORE_BY_HOST_VOLUMES, 0, NULL, NULL, NULL);
    first = store_next(&volumes);
    second = store_next(&volumes);
    assert_string_not_equal(first->node_id, second->node_id);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(named_node_must_accept_the_namespace),
        WORLD_TEST(volume_is_created_and_deleted),
        WORLD_TEST(volume_in_use_cannot_be_deleted),
        WORLD_TEST(existing_volume_can_be_registered),
        WORLD_TEST(placement_lets_other_calls_run),
        WORLD_TEST(update_keeps_the_plugin),
        WORLD_TEST(concurrent_volumes_of_one_name_get_distinct_nodes),
        WORLD_TEST(invalid_volume_is_rejected),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

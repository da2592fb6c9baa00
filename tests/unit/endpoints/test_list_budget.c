/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the limit for each list of each request of a tenant or node, and the work for
 * lists that grow in the state. The tests count comparisons of texts, and measure no
 * time. */
#include "world.h"

#include "acl/acl.h"
#include "endpoints/list_budget.h"
#include "sched/node/ports.h"
#include "server/deployment/deploy.h"

#define TOO_MANY 16385
#define TOO_MANY_FOR_NODES 65537
#define ROW_COUNT 1000
#define COMPARISONS_PER_ROW_MAX 100

static thread_local uint64_t comparison_count;

/* Replaces the function of the C library. */
__attribute__((no_sanitize("address", "thread"))) int strcmp(const char *left,
                                                             const char *right)
{
    comparison_count++;
    while (*left && *left == *right) {
        left++;
        right++;
    }
    return (unsigned char)*left - (unsigned char)*right;
}

/* ---- requests ---------------------------------------------------------------------- */
struct request_walk {
    const struct rpc_method *method;
    void *request;
    uint32_t too_many;
    unsigned list_count;
};

/* Returns a new object inside the member. */
static void *member_add_block(struct nm_arena *arena, const struct nomad_field *field,
                              void *member)
{
    void *block = field->kind == NM_K_EMBED ? member : nm_new_(field->sub, arena);

    if (field->kind == NM_K_BLOCK)
        *(void **)member = block;
    else if (field->kind == NM_K_LIST)
        nm_list_push(arena, member, block);
    else if (field->kind == NM_K_DICT)
        nm_dict_put(arena, member, "key", block);
    else if (field->kind == NM_K_DICTLIST)
        nm_list_push(arena, nm_dict_list_at(arena, member, "key"), block);
    return block;
}

/* Returns the size of a list or map, or 0. A new kind counts as a map. */
static size_t field_get_container_size(const struct nomad_field *field)
{
    static const unsigned others[] = { NM_K_BOOL,     NM_K_INT,    NM_K_UINT, NM_K_FLOAT,
                                       NM_K_DURATION, NM_K_STRING, NM_K_TIME, NM_K_BYTES,
                                       NM_K_ANY,      NM_K_BLOCK,  NM_K_EMBED };

    for (size_t i = 0; i < NM_COUNT(others); i++)
        if (field->kind == others[i])
            return 0;
    if (field->kind == NM_K_LIST || field->kind == NM_K_STRINGS ||
        field->kind == NM_K_INTS)
        return sizeof(nm_list);
    return sizeof(nm_dict);
}

static void object_try_lists(struct request_walk *walk, const struct nomad_schema *schema,
                             void *object)
{
    static nm_list zeros[TOO_MANY_FOR_NODES];
    const nm_dict too_long = { walk->too_many, (void *)zeros, (void *)zeros };

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        size_t size = field_get_container_size(field);
        void *member = NM_AT_OFFSET(object, field);

        if (size) {
            memcpy(member, &too_long, size);
            if (list_budget_check(walk->method, walk->request, NM_UNREAD) == 0)
                fail_msg("%s: %s has no limit", walk->method->name, field->api);
            memset(member, 0, size);
            walk->list_count++;
        }
        if (field->sub)
            object_try_lists(walk, field->sub,
                             member_add_block(nm_arena_of(walk->request), field, member));
    }
}

static void each_list_of_a_tenant_is_limited(void **state)
{
    struct request_walk walk = { .too_many = TOO_MANY };

    for (int id = 0; id < RPC_METHODS_N; id++) {
        const struct rpc_method *method = rpc_method((enum rpc_method_id)id);
        enum acl_need_kind kind = acl_need_find(method->capability)->kind;

        if ((method->audience != RPC_USER && method->audience != RPC_ANY) ||
            (kind != ACL_NEED_NS && kind != ACL_NEED_RULE && kind != ACL_NEED_ANYONE))
            continue;
        walk.method = method;
        walk.request = world_keep(*state, nm_make_(method->req));
        object_try_lists(&walk, method->req, walk.request);
        assert_int_equal(list_budget_check(method, walk.request, NM_UNREAD), 0);
    }
    assert_true(walk.list_count > 100);
}

static void each_list_of_a_node_is_limited(void **state)
{
    struct request_walk walk = { .too_many = TOO_MANY_FOR_NODES };

    for (int id = 0; id < RPC_METHODS_N; id++) {
        walk.method = rpc_method((enum rpc_method_id)id);
        if (!walk.method->whose.thing)
            continue;
        walk.request = world_keep(*state, nm_make_(walk.method->req));
        object_try_lists(&walk, walk.method->req, walk.request);
        assert_int_equal(list_budget_check(walk.method, walk.request, NM_UNREAD), 0);
    }
    assert_true(walk.list_count > 100);
}

/* Returns a registration with `count` groups, each with `keys` keys of `length` bytes. */
static void *registration_new(struct world *world, int count, int keys, int length)
{
    struct nm_job_register_request *request = REQ(world, nm_job_register_request);
    struct nm_job *job = request->job = job_new_service(world, "j", 0, "a", "null");
    struct nm_task_group *group = job->task_groups.v[0];
    struct nm_arena *arena = nm_arena_of(job);

    for (int i = 0; i < keys; i++)
        nm_map_add(arena, &group->meta, nm_arena_printf(arena, "%0*d", length, i), "");
    for (int i = 1; i < count; i++)
        nm_list_push(arena, &job->task_groups, group);
    return request;
}

static void lists_share_one_budget(void **state)
{
    const struct rpc_method *method = rpc_method(RPC_job_register);
    struct world *world = *state;

    assert_true(list_budget_check(method, registration_new(world, 10000, 100, 20),
                                  NM_UNREAD) == 0);
    assert_true(
        list_budget_check(method, registration_new(world, 10, 4000, 20), NM_UNREAD) == 0);
    assert_true(
        list_budget_check(method, registration_new(world, 10, 4000, 500), NM_UNREAD) < 0);
    world_send(world, RPC_job_register, registration_new(world, 20, 4000, 20));
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "Meta has 4000 entries"));
}

/* ---- lists in the state ------------------------------------------------------------ */
static struct store *state_begin(void)
{
    struct store *store = store_new();

    fsm_init(store);
    store_begin(store, 1);
    return store;
}

/* Returns the number of comparisons. */
static uint64_t command_apply(struct store *store, uint8_t command, const void *request)
{
    _cleanup_(nm_buf_done) struct nm_buf entry = { 0 };
    struct fsm_result result;

    nm_msgpack_encode(fsm_command_schema(command), request, &entry);
    comparison_count = 0;
    assert_int_equal(fsm_apply(store, 2, command, entry.p, entry.n, NULL, &result), 0);
    return comparison_count;
}

static const char *id_new(const void *owner, int number)
{
    return nm_arena_printf(nm_arena_of(owner), "00000000-0000-0000-0000-%012d", number);
}

static struct nm_job *job_new(struct world *world, uint64_t version)
{
    struct nm_job *job = job_new_service(world, "j", 1, "a", "null");

    job->namespace = "default";
    job->version = version;
    NM_AT(nm_task_group, job->task_groups, 0)->name = "g";
    return job;
}

static struct nm_deployment *deployment_new(struct world *world, const char *status)
{
    struct nm_deployment *deployment = REQ(world, nm_deployment);

    deployment->id = id_new(deployment, 0);
    deployment->namespace = "default";
    deployment->job_id = "j";
    deployment->status = status;
    return deployment;
}

static const char *canary_put(struct world *world, struct store *store,
                              struct nm_job *job, int number)
{
    struct nm_alloc *alloc = REQ(world, nm_alloc);

    alloc->id = id_new(alloc, number);
    alloc->deployment_id = alloc->node_id = alloc->eval_id = id_new(alloc, 0);
    alloc->namespace = "default";
    alloc->job_id = "j";
    alloc->job = job;
    alloc->task_group = "g";
    alloc->desired_status = "run";
    alloc->client_status = "running";
    alloc->deployment_status = NM_NEW(nm_arena_of(alloc), nm_alloc_deployment_status);
    alloc->deployment_status->healthy = alloc->deployment_status->canary = true;
    NM_SET(nm_alloc_deployment_status, alloc->deployment_status, healthy);
    store_put(store, STORE_ALLOCS, alloc);
    return alloc->id;
}

static void promotion_is_linear_in_canaries(void **state)
{
    struct nm_apply_deployment_promote_request *request =
        REQ(*state, nm_apply_deployment_promote_request);
    struct nm_deployment *deployment = deployment_new(*state, "running");
    struct nm_arena *arena = nm_arena_of(deployment);
    struct nm_deployment_state *group = NM_NEW(arena, nm_deployment_state);
    struct nm_job *job = job_new(*state, 0);
    struct store *store = state_begin();

    for (int i = 0; i < ROW_COUNT; i++)
        nm_strings_push(arena, &group->placed_canaries,
                        canary_put(*state, store, job, i));
    nm_dict_put(arena, &deployment->task_groups, "g", group);
    store_put(store, STORE_DEPLOYMENTS, deployment);
    store_end(store);
    request->deployment_id = deployment->id;
    request->all = true;
    assert_in_range(command_apply(store, FSM_deployment_promote, request), 1,
                    ROW_COUNT * COMPARISONS_PER_ROW_MAX);
    assert_false(store_alloc(store, id_new(request, 7))->deployment_status->canary);
    store_free(store);
}

static void each_version_is_compared_once(void **state)
{
    struct nm_job *jobs[] = { job_new(*state, 0), job_new(*state, 1),
                              job_new(*state, 2) };
    struct store *store = state_begin();

    for (size_t k = 0; k < NM_COUNT(jobs); k++)
        for (int i = 0; i < ROW_COUNT; i++)
            nm_strings_push(nm_arena_of(jobs[k]), &jobs[k]->datacenters,
                            id_new(jobs[k], i));
    for (int i = 0; i < ROW_COUNT; i++)
        canary_put(*state, store, jobs[1 + i % 2], i);
    store_put(store, STORE_DEPLOYMENTS, deployment_new(*state, "failed"));
    store_end(store);
    comparison_count = 0;
    assert_int_equal(deploy_check_not_held(store, jobs[0], true, NM_UNREAD), 0);
    assert_in_range(comparison_count, ROW_COUNT, ROW_COUNT * COMPARISONS_PER_ROW_MAX);
    store_free(store);
}

static void purge_ignores_policies_of_other_jobs(void **state)
{
    struct nm_job_deregister_request *request = REQ(*state, nm_job_deregister_request);
    struct store *store = state_begin();

    for (int i = 0; i < ROW_COUNT; i++) {
        struct nm_scaling_policy *policy = REQ(*state, nm_scaling_policy);

        policy->id = id_new(policy, i);
        nm_map_set(nm_arena_of(policy), &policy->target, "Namespace", "default");
        store_put(store, STORE_SCALING_POLICIES, policy);
    }
    store_put(store, STORE_JOBS, job_new(*state, 0));
    store_end(store);
    request->opt.namespace = "default";
    request->job_id = "j";
    request->purge = true;
    assert_in_range(command_apply(store, FSM_job_deregister, request), 0, ROW_COUNT - 1);
    assert_null(store_job(store, "default", "j"));
    store_free(store);
}

static void search_for_a_port_is_linear_in_ranges(void **state)
{
    struct nm_node *node = REQ(*state, nm_node);
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_network_resource *network = NM_NEW(arena, nm_node_network_resource);
    struct nm_network_resource *wanted = NM_NEW(arena, nm_network_resource);
    struct nm_rng rng;
    struct node_ports ports;
    nm_list assigned;

    for (int i = 0; i < 20; i++) {
        struct nm_node_network_address *address = NM_NEW(arena, nm_node_network_address);

        address->alias = "default";
        address->address = nm_arena_printf(arena, "10.0.0.%d", i);
        address->reserved_ports = i < 19 ? "1-65535" : "1-24999,25001-65535";
        nm_list_push(arena, &network->addresses, address);
    }
    node->node_resources = NM_NEW(arena, nm_node_resources);
    nm_list_push(arena, &node->node_resources->node_networks, network);
    nm_list_push(arena, &wanted->dynamic_ports, NM_NEW(arena, nm_port));
    nm_rng_seed(&rng, 1);
    assert_int_equal(ports_init(&ports, node, arena, NM_UNREAD), 0);
    comparison_count = 0;
    assert_int_equal(ports_assign(&ports, wanted, &rng, &assigned, NM_UNREAD), 0);
    assert_in_range(comparison_count, 1, 10000);
    assert_int_equal(NM_AT(nm_allocated_port_mapping, assigned, 0)->value, 25000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(each_list_of_a_tenant_is_limited),
        WORLD_TEST(each_list_of_a_node_is_limited),
        WORLD_TEST(lists_share_one_budget),
        WORLD_TEST(search_for_a_port_is_linear_in_ranges),
        WORLD_TEST(promotion_is_linear_in_canaries),
        WORLD_TEST(each_version_is_compared_once),
        WORLD_TEST(purge_ignores_policies_of_other_jobs),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

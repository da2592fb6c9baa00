/* SPDX-License-Identifier: Apache-2.0 */
/* Tests what the servers start while stopped allocations still run. A toy that is not
 * `up` reports no ends. */
#include "other_server.h"

#include "base/text/strings.h"

#define SERVICE "\"Type\":\"service\","
#define BATCH "\"Type\":\"batch\","

/* Registers the job "j". `job` and `group` are further members, each with a comma. */
static void job_run(struct world *world, const char *job, const char *group)
{
    _cleanup_free_ char *text = nm_asprintf(
        "{%s\"ID\":\"j\",\"Datacenters\":[\"dc1\"],\"TaskGroups\":[{%s\"Name\":\"g\","
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
        job, group);

    job_submit(world, job_from_json(world, text));
    world_advance(world, 2 * NM_SECOND);
}

static void job_stop(struct world *world, const char *id)
{
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    req->job_id = id;
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
    world_advance(world, 2 * NM_SECOND);
}

/* Returns a live allocation of any job, or NULL. */
static const struct nm_alloc *alloc_find_live(struct world *world)
{
    struct store_iter it = store_allocs(world->server->store, NULL);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&it)) != NULL)
        if (!fsm_alloc_is_terminal(alloc))
            return world_keep(world, nm_ref(alloc));
    return NULL;
}

static const struct nm_alloc *job_run_with_slow_end(struct world *world, const char *job,
                                                    const char *group)
{
    toy_new(world);
    job_run(world, job, group);
    world->toy[0].up = false;
    return alloc_find_live(world);
}

static void node_purge(struct world *world, const char *id)
{
    struct nm_node_deregister_request *req = REQ(world, nm_node_deregister_request);

    req->node_id = id;
    world_call(world, RPC_node_deregister, req);
    world_advance(world, 2 * NM_SECOND);
}

static void node_drain_now(struct world *world, const char *id)
{
    struct nm_node_update_drain_request *drain = REQ(world, nm_node_update_drain_request);

    drain->node_id = id;
    drain->drain_strategy = NM_NEW(nm_arena_of(drain), nm_drain_strategy);
    drain->drain_strategy->deadline.ns = -1;
    world_call(world, RPC_node_update_drain, drain);
    world_advance(world, 2 * NM_SECOND);
}

static void assert_awaited(struct world *world, const struct nm_alloc *old)
{
    assert_true(nm_strings_has(&alloc_find_live(world)->awaited_allocations, old->id));
}

static void new_instance_waits_after_a_stop_or_a_count_of_zero(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_with_slow_end(world, SERVICE, ""), *second;

    job_stop(world, "j");
    job_run(world, SERVICE, "");
    assert_awaited(world, first);
    second = alloc_find_live(world);
    assert_true(nm_empty(second->previous_allocation));
    job_run(world, SERVICE, "\"Count\":0,");
    job_run(world, SERVICE, "");
    assert_awaited(world, first);
    assert_awaited(world, second);
    world->toy[0].up = true;
    job_stop(world, "j");
    job_run(world, SERVICE, "");
    assert_int_equal(alloc_find_live(world)->awaited_allocations.n, 0);
}

static void replacement_of_a_lost_successor_waits(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_with_slow_end(world, SERVICE, "");

    toy_new(world)->up = false;
    toy_new(world)->up = false;
    node_drain_now(world, first->node_id);
    assert_string_equal(alloc_find_live(world)->previous_allocation, first->id);
    node_purge(world, alloc_find_live(world)->node_id);
    assert_awaited(world, first);
}

static void lost_instance_is_awaited_until_its_client_has_stopped_it(void **state)
{
    const char *group = "\"ShutdownDelay\":60000000000,\"Disconnect\":{"
                        "\"StopOnClientAfter\":1000000000},";
    struct world *world = *state;
    const struct nm_alloc *first = job_run_with_slow_end(world, SERVICE, group), *second;

    toy_new(world)->up = false;
    node_purge(world, first->node_id);
    world_advance(world, NM_MINUTE);
    assert_null(alloc_find_live(world));
    world_advance(world, 10 * NM_SECOND);
    second = alloc_find_live(world);
    job_stop(world, "j");
    node_purge(world, second->node_id);
    toy_new(world);
    job_run(world, SERVICE, group);
    assert_awaited(world, second);
    assert_int_equal(alloc_find_live(world)->awaited_allocations.n, 1);
}

static void assert_start_follows_end(struct world *world)
{
    world_advance(world, 65 * NM_SECOND);
    assert_null(alloc_find_live(world));
    world->toy[0].up = true;
    world_advance(world, 65 * NM_SECOND);
    assert_non_null(alloc_find_live(world));
}

static void stopping_item_counts_for_max_running(void **state)
{
    const char *group = "\"Count\":3,\"MaxRunning\":1,";
    struct world *world = *state;

    job_run_with_slow_end(world, BATCH, group);
    job_stop(world, "j");
    job_run(world, BATCH, group);
    assert_start_follows_end(world);
}

static void stopping_child_counts_for_max_running(void **state)
{
    struct world *world = *state;

    job_run_with_slow_end(world, BATCH "\"ParameterizedJob\":{\"MaxRunning\":1},", "");
    for (int i = 0; i < 2; i++) {
        struct nm_job_dispatch_request *req = REQ(world, nm_job_dispatch_request);

        req->job_id = "j";
        world_call(world, RPC_job_dispatch, req);
        world_advance(world, 2 * NM_SECOND);
    }
    job_stop(world, alloc_find_live(world)->job_id);
    assert_start_follows_end(world);
}

static void stopping_child_counts_for_prohibit_overlap(void **state)
{
    struct world *world = *state;

    job_run_with_slow_end(
        world, BATCH "\"Periodic\":{\"Spec\":\"* * * * *\",\"ProhibitOverlap\":true},",
        "");
    world_advance(world, 65 * NM_SECOND);
    job_stop(world, alloc_find_live(world)->job_id);
    assert_start_follows_end(world);
}

static void item_with_an_unreported_start_counts_for_max_running(void **state)
{
    const char *group = "\"Count\":3,\"MaxRunning\":1,";
    struct world *world = *state;

    toy_new(world)->up = false;
    job_run(world, BATCH, group);
    assert_string_equal(alloc_find_live(world)->client_status, "pending");
    job_stop(world, "j");
    job_run(world, BATCH, group);
    assert_start_follows_end(world);
}

static void collected_instance_with_an_unreported_start_is_awaited(void **state)
{
    struct world *world = *state;
    struct nm_node_update_eligibility_request *exclude =
        REQ(world, nm_node_update_eligibility_request);
    const struct nm_alloc *first;

    toy_new(world)->up = false;
    job_run(world, SERVICE, "");
    first = alloc_find_live(world);
    exclude->node_id = first->node_id;
    exclude->eligibility = "ineligible";
    world_call(world, RPC_node_update_eligibility, exclude);
    job_stop(world, "j");
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, 2 * NM_SECOND);
    assert_null(store_alloc(world->server->store, first->id));
    toy_new(world);
    job_run(world, SERVICE, "");
    assert_awaited(world, first);
}

/* Adds a node that can postpone stops. */
static struct toy *toy_new_in_class(struct world *world, const char *node_class)
{
    struct nm_node_register_request *request = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct toy *toy = toy_new(world);

    request->node = NM_COPY(arena, nm_node, store_node(world->server->store, toy->id));
    request->node->node_class = node_class;
    nm_map_set(arena, &request->node->attributes, "nomad.revision", "1.0");
    CALL(world, nm_node_update_response, RPC_node_register, request);
    return toy;
}

#define NEEDS_CLASS(name)                                                                \
    "\"Constraints\":[{\"LTarget\":\"${node.class}\",\"Operand\":\"=\","                 \
    "\"RTarget\":\"" name "\"}],"
#define IN_CLASS(name) "\"Update\":{\"MaxParallel\":1}," NEEDS_CLASS(name)

static void postponed_stop_survives_a_lost_successor_and_a_collection(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first, *lost;

    toy_new_in_class(world, "old");
    job_run(world, SERVICE, IN_CLASS("old"));
    first = alloc_find_live(world);
    world->toy[0].up = false;
    toy_new_in_class(world, "new")->up = false;
    toy_new_in_class(world, "new")->up = false;
    job_run(world, SERVICE, IN_CLASS("new"));
    lost = alloc_find_live(world);
    node_purge(world, lost->node_id);
    assert_true(store_alloc(world->server->store, first->id)->awaits_successor);
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_true(store_alloc(world->server->store, first->id)->awaits_successor);
    job_stop(world, "j");
    assert_false(store_alloc(world->server->store, first->id)->awaits_successor);
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_null(store_alloc(world->server->store, lost->id));
}

static bool alloc_is_kept(struct world *world, const struct nm_alloc *alloc)
{
    return store_alloc(world->server->store, alloc->id)->awaits_successor;
}

/* Returns an allocation that is kept for a successor on the only node of its class. */
static const struct nm_alloc *job_run_until_kept(struct world *world, const char *update)
{
    const struct nm_alloc *first;

    toy_new_in_class(world, "old");
    job_run(world, SERVICE, IN_CLASS("old"));
    first = alloc_find_live(world);
    world->toy[0].up = false;
    toy_new_in_class(world, "new")->up = false;
    job_run(world, SERVICE, update);
    assert_true(alloc_is_kept(world, first));
    return first;
}

static void assert_kept_until_a_new_node_is_prepared(struct world *world,
                                                     const struct nm_alloc *first)
{
    struct toy *toy;

    assert_true(alloc_is_kept(world, first));
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_MINUTE);
    assert_true(alloc_is_kept(world, first));
    toy = toy_new_in_class(world, "new");
    toy->up = false;
    world_advance(world, 2 * NM_SECOND);
    assert_true(alloc_is_kept(world, first));
    toy->up = true;
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

static void kept_work_survives_a_lost_successor_without_another_node(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    node_purge(world, world->toy[1].id);
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_survives_a_delayed_replacement(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(
        world, IN_CLASS("new") "\"Disconnect\":{\"StopOnClientAfter\":20000000000},");

    node_purge(world, world->toy[1].id);
    toy_new(world); /* causes another evaluation during the delay */
    job_run(world, SERVICE,
            IN_CLASS("new") "\"Disconnect\":{\"StopOnClientAfter\":21000000000},");
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_survives_a_drained_successor(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    node_drain_now(world, world->toy[1].id);
    world->toy[1].up = true;
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_survives_an_update_after_a_drained_successor(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    toy_new_in_class(world, "new")->up = false;
    node_drain_now(world, world->toy[1].id);
    world->toy[1].up = true;
    world_advance(world, 2 * NM_SECOND);
    job_run(world, SERVICE, IN_CLASS("old"));
    assert_true(alloc_is_kept(world, first));
    job_run(world, SERVICE, IN_CLASS("new"));
    assert_true(alloc_is_kept(world, first));
    world->toy[2].up = true;
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

/* Reports the end of the job's allocations on a toy that is not `up`. */
static void toy_end_job(struct world *world, const struct toy *toy, const char *job_id)
{
    struct nm_alloc_update_request *request = REQ(world, nm_alloc_update_request);
    struct store_iter it = store_allocs_by_job(world->server->store, "default", job_id);
    struct nm_arena *arena = nm_arena_of(request);
    const struct nm_alloc *alloc;

    request->opt.auth_token = toy->secret;
    while ((alloc = store_next(&it)) != NULL) {
        struct nm_alloc *report = NM_NEW(arena, nm_alloc);

        report->id = nm_arena_str(arena, alloc->id);
        report->node_id = toy->id;
        report->client_status = "complete";
        nm_list_push(arena, &request->alloc, report);
    }
    world_call(world, RPC_node_update_alloc, request);
    world_advance(world, 2 * NM_SECOND);
}

/* Preempts the live allocation on the node of the class "new". */
static void job_run_urgent(struct world *world)
{
    const struct nm_alloc *victim = alloc_find_live(world);

    job_submit(world,
               job_from_json(world,
                             "{\"Type\":\"system\",\"ID\":\"urgent\",\"Priority\":90,"
                             "\"Datacenters\":[\"dc1\"],\"TaskGroups\":[{\"Name\":\"g\","
                             "\"Constraints\":[{\"LTarget\":\"${node.class}\","
                             "\"Operand\":\"=\",\"RTarget\":\"new\"}],"
                             "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\","
                             "\"Resources\":{\"CPU\":3950}}]}]}"));
    world_advance(world, 2 * NM_SECOND);
    assert_string_equal(store_alloc(world->server->store, victim->id)->desired_status,
                        "evict");
}

static void kept_work_survives_a_preempted_successor(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    job_run_urgent(world);
    assert_true(alloc_is_kept(world, first));
    job_stop(world, "j");
    assert_false(alloc_is_kept(world, first));
}

/* The preempted successor ends only after the kept work, and fills the only disk. */
static void replacement_uses_the_node_of_a_preempted_successor(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(
        world, IN_CLASS("new") "\"EphemeralDisk\":{\"SizeMB\":60000},");

    job_run_urgent(world);
    job_stop(world, "urgent");
    toy_end_job(world, &world->toy[1], "urgent");
    assert_non_null(alloc_find_live(world));
    assert_true(alloc_is_kept(world, first));
    world->toy[1].up = true;
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

/* The first successor ends only after the kept work, and fills the only disk. */
static void update_returns_to_the_node_of_an_earlier_successor(void **state)
{
    const char *large = IN_CLASS("new") "\"EphemeralDisk\":{\"SizeMB\":60000},";
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, large);

    job_run(world, SERVICE, IN_CLASS("old"));
    job_run(world, SERVICE, large);
    assert_string_equal(alloc_find_live(world)->node_id, world->toy[1].id);
    assert_true(alloc_is_kept(world, first));
}

#define LARGE_DISK "\"EphemeralDisk\":{\"SizeMB\":60000},"

static void job_run_other(struct world *world, const char *group)
{
    _cleanup_free_ char *text = nm_asprintf(
        "{" SERVICE "\"ID\":\"other\",\"Datacenters\":[\"dc1\"],\"TaskGroups\":[{%s"
        "\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
        group);

    job_submit(world, job_from_json(world, text));
    world_advance(world, 2 * NM_SECOND);
}

static bool job_other_is_placed(struct world *world)
{
    struct store_iter it = store_allocs_by_job(world->server->store, "default", "other");

    return store_next(&it) != NULL;
}

static void stopped_successor_wakes_a_job_that_needs_its_node(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new") LARGE_DISK);

    job_run_other(world, NEEDS_CLASS("new") LARGE_DISK);
    assert_false(job_other_is_placed(world));
    job_run(world, SERVICE, IN_CLASS("old"));
    assert_true(alloc_is_kept(world, first));
    assert_true(job_other_is_placed(world));
}

/* Limits the CPU of the default namespace. */
static void quota_limit_cpu(struct world *world, int cpu)
{
    _cleanup_free_ char *quota =
        nm_asprintf("{\"Name\":\"q\",\"Limits\":[{\"Region\":\"global\","
                    "\"RegionLimit\":{\"CPU\":%d}}]}",
                    cpu);
    struct nm_quota_upsert_request *limit = REQ(world, nm_quota_upsert_request);
    struct nm_namespace_upsert_request *assign = REQ(world, nm_namespace_upsert_request);
    struct nm_quota_spec *spec = NM_NEW(nm_arena_of(limit), nm_quota_spec);
    struct nm_namespace *ns = NM_NEW(nm_arena_of(assign), nm_namespace);
    struct nm_error error = { 0 };

    assert_int_equal(nm_json_decode(&nm_quota_spec_schema, spec, quota, strlen(quota),
                                    NM_JSON_FULL, nm_arena_of(limit), &error),
                     0);
    nm_list_push(nm_arena_of(limit), &limit->quotas, spec);
    world_call(world, RPC_quota_upsert, limit);
    ns->name = "default";
    ns->quota = "q";
    nm_list_push(nm_arena_of(assign), &assign->namespaces, ns);
    world_call(world, RPC_namespace_upsert, assign);
}

static void stopped_successor_wakes_a_job_that_needs_its_quota(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    quota_limit_cpu(world, 200);
    job_run_other(world, NEEDS_CLASS("old"));
    assert_false(job_other_is_placed(world));
    node_drain_now(world, world->toy[1].id);
    assert_true(alloc_is_kept(world, first));
    assert_true(job_other_is_placed(world));
}

/* An allocation is pending while its only task waits for a restart. */
static const struct nm_alloc *job_run_until_kept_work_restarts(struct world *world)
{
    struct nm_alloc_update_request *request = REQ(world, nm_alloc_update_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_alloc *report = NM_NEW(arena, nm_alloc);
    struct nm_task_state *task = NM_NEW(arena, nm_task_state);
    const struct nm_alloc *first;

    toy_new_in_class(world, "old");
    job_run(world, SERVICE, IN_CLASS("old") LARGE_DISK);
    first = alloc_find_live(world);
    world->toy[0].up = false;
    toy_new_in_class(world, "new")->up = false;
    job_run(world, SERVICE, IN_CLASS("new"));
    task->state = report->client_status = "pending";
    task->started_at = nm_time_from_ns(first->create_time);
    report->id = first->id;
    report->node_id = first->node_id;
    nm_dict_put(arena, &report->task_states, "t", task);
    request->opt.auth_token = world->toy[0].secret;
    nm_list_push(arena, &request->alloc, report);
    world_call(world, RPC_node_update_alloc, request);
    return first;
}

static void kept_work_holds_its_resources_during_a_restart(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept_work_restarts(world);

    job_run_other(world, NEEDS_CLASS("old") LARGE_DISK);
    assert_true(alloc_is_kept(world, first));
    assert_false(job_other_is_placed(world));
}

static void kept_work_survives_a_lost_successor_during_a_restart(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept_work_restarts(world);

    node_purge(world, world->toy[1].id);
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_survives_an_update_during_a_restart(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept_work_restarts(world);

    job_run(world, SERVICE, IN_CLASS("new") LARGE_DISK);
    assert_true(alloc_is_kept(world, first));
    world->toy[1].up = true;
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

/* An older server ignores awaits_successor in a stop, so its state would differ. */
static void kept_work_without_a_successor_needs_upgraded_servers(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first;

    member_announce(world->server, "19");
    first = job_run_until_kept(world, IN_CLASS("new"));
    toy_new_in_class(world, "new")->up = false;
    node_purge(world, world->toy[1].id);
    assert_true(alloc_is_kept(world, first));
    node_purge(world, world->toy[2].id);
    assert_false(alloc_is_kept(world, first));
}

static void kept_batch_work_without_a_successor_survives_an_update(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first;

    toy_new_in_class(world, "old");
    job_run(world, BATCH, NEEDS_CLASS("old"));
    first = alloc_find_live(world);
    world->toy[0].up = false;
    toy_new_in_class(world, "new")->up = false;
    job_run(world, BATCH, NEEDS_CLASS("new"));
    node_purge(world, world->toy[1].id);
    job_run(world, BATCH, NEEDS_CLASS("new") "\"Meta\":{\"a\":\"b\"},");
    assert_kept_until_a_new_node_is_prepared(world, first);
    assert_int_equal(job_count_running(world, "j", 2), 1);
}

static const struct nm_alloc *job_run_until_successor_is_lost(struct world *world)
{
    const struct nm_alloc *first = job_run_until_kept(world, IN_CLASS("new"));

    node_purge(world, world->toy[1].id);
    assert_true(alloc_is_kept(world, first));
    return first;
}

static void kept_work_without_a_successor_survives_a_new_leader(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);

    leader_restart_duties(world->server);
    world_advance(world, 2 * NM_SECOND);
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_without_a_successor_survives_many_versions(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);

    for (int i = 0; i < 8; i++)
        job_run(world, i % 2 ? SERVICE : SERVICE "\"Priority\":51,", IN_CLASS("new"));
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_without_a_successor_ends_with_a_purge(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);
    struct nm_job_deregister_request *request = REQ(world, nm_job_deregister_request);

    request->job_id = "j";
    request->purge = true;
    world_call(world, RPC_job_deregister, request);
    world_advance(world, 2 * NM_SECOND);
    assert_null(store_alloc(world->server->store, first->id));
}

static void kept_work_survives_a_disconnected_successor(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_kept(
        world, IN_CLASS("new") "\"Disconnect\":{\"LostAfter\":3600000000000},");
    struct nm_node_update_status_request *request =
        REQ(world, nm_node_update_status_request);

    request->node_id = world->toy[1].id;
    request->opt.auth_token = world->toy[1].secret;
    request->status = "disconnected";
    world_call(world, RPC_node_update_status, request);
    world_advance(world, 2 * NM_SECOND);
    assert_null(alloc_find_live(world));
    assert_kept_until_a_new_node_is_prepared(world, first);
}

static void kept_work_without_a_successor_ends_with_its_group(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);
    struct nm_job *job = job_new_service(world, "j", 1, "a", "null");

    NM_AT(nm_task_group, job->task_groups, 0)->name = "renamed";
    job_submit(world, job);
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

static void kept_work_without_a_successor_ends_with_a_lower_count(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);

    job_run(world, SERVICE, IN_CLASS("new") "\"Count\":0,");
    assert_false(alloc_is_kept(world, first));
}

static void
kept_work_without_a_successor_ends_for_an_update_without_prefetch(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = job_run_until_successor_is_lost(world);

    job_run(world, SERVICE, "\"Update\":{\"Prefetch\":false},");
    assert_non_null(alloc_find_live(world));
    assert_false(alloc_is_kept(world, first));
}

/* The kept allocation fills its node and the quota. */
static void failed_update_without_a_successor_returns_to_the_stable_version(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *first = NULL, *next;

    quota_limit_cpu(world, 3000);
    for (int version = 0; version < 2; version++) {
        struct nm_job *job = job_new_service(world, "j", 1, version ? "new" : "old",
                                             "{\"MaxParallel\":1}");
        struct nm_task_group *group = job->task_groups.v[0];
        struct nm_constraint *class = NM_NEW(nm_arena_of(job), nm_constraint);

        class->l_target = "${node.class}";
        class->operand = "=";
        class->r_target = version ? "new" : "old";
        nm_list_push(nm_arena_of(job), &group->constraints, class);
        NM_AT(nm_task, group->tasks, 0)->resources->cpu = 3000;
        toy_new_in_class(world, class->r_target)->up = !version;
        job_submit(world, job);
        world_advance(world, 2 * NM_SECOND);
        world->toy[0].up = false;
        first = first ? first : alloc_find_live(world);
    }
    node_purge(world, world->toy[1].id);
    assert_null(alloc_find_live(world));
    world_advance(world, 11 * NM_MINUTE);
    assert_string_equal(job_latest_deployment(world, "j")->status, "failed");
    next = alloc_find_live(world);
    assert_non_null(next);
    assert_int_equal(next->job->version, 0);
    assert_true(alloc_is_kept(world, first));
    world->toy[0].up = true;
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_is_kept(world, first));
}

static bool alloc_must_migrate(struct world *world, const char *id)
{
    const struct nm_alloc *alloc = store_alloc(world->server->store, id);

    return alloc->desired_transition && alloc->desired_transition->migrate;
}

static void kept_batch_work_runs_until_the_deadline_of_a_drain(void **state)
{
    struct world *world = *state;
    struct nm_node_update_drain_request *drain;
    const struct nm_alloc *first;

    toy_new_in_class(world, "old");
    job_run(world, BATCH, NEEDS_CLASS("old"));
    first = alloc_find_live(world);
    world->toy[0].up = false;
    toy_new_in_class(world, "new")->up = false;
    job_run(world, BATCH, NEEDS_CLASS("new"));
    assert_true(store_alloc(world->server->store, first->id)->awaits_successor);
    drain = REQ(world, nm_node_update_drain_request);
    drain->node_id = first->node_id;
    drain->drain_strategy = NM_NEW(nm_arena_of(drain), nm_drain_strategy);
    drain->drain_strategy->deadline.ns = 3 * NM_SECOND;
    world_call(world, RPC_node_update_drain, drain);
    world_advance(world, 2 * NM_SECOND);
    assert_false(alloc_must_migrate(world, first->id));
    world_advance(world, 2 * NM_SECOND);
    assert_true(alloc_must_migrate(world, first->id));
}

/* Registers a job of which a node can hold two, and does not wait for the answer. */
static void job_send_large(struct world *world, const char *id, const char *env)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_task_group *group;

    req->job = job_new_service(world, id, 1, env, "null");
    group = req->job->task_groups.v[0];
    NM_AT(nm_task, group->tasks, 0)->resources->memory_mb = 1500;
    rpc_local(world->rpc, RPC_job_register, req, ignore_answer, NULL);
}

static void job_that_arrives_with_an_update_does_not_wait_for_its_end(void **state)
{
    struct world *world = *state;
    struct store_iter it;

    toy_new(world);
    job_send_large(world, "j", "old");
    world_advance(world, 2 * NM_SECOND);
    world->toy[0].up = false;
    job_send_large(world, "j", "new");
    job_send_large(world, "other", "a");
    world_advance(world, 2 * NM_SECOND);
    it = store_allocs_by_job(world->server->store, "default", "other");
    assert_non_null(store_next(&it));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(new_instance_waits_after_a_stop_or_a_count_of_zero),
        WORLD_TEST(replacement_of_a_lost_successor_waits),
        WORLD_TEST(lost_instance_is_awaited_until_its_client_has_stopped_it),
        WORLD_TEST(stopping_item_counts_for_max_running),
        WORLD_TEST(stopping_child_counts_for_max_running),
        WORLD_TEST(stopping_child_counts_for_prohibit_overlap),
        WORLD_TEST(item_with_an_unreported_start_counts_for_max_running),
        WORLD_TEST(collected_instance_with_an_unreported_start_is_awaited),
        WORLD_TEST(postponed_stop_survives_a_lost_successor_and_a_collection),
        WORLD_TEST(kept_work_survives_a_lost_successor_without_another_node),
        WORLD_TEST(kept_work_survives_a_delayed_replacement),
        WORLD_TEST(kept_work_survives_a_drained_successor),
        WORLD_TEST(kept_work_survives_a_preempted_successor),
        WORLD_TEST(kept_work_survives_a_disconnected_successor),
        WORLD_TEST(kept_work_survives_an_update_after_a_drained_successor),
        WORLD_TEST(replacement_uses_the_node_of_a_preempted_successor),
        WORLD_TEST(update_returns_to_the_node_of_an_earlier_successor),
        WORLD_TEST(stopped_successor_wakes_a_job_that_needs_its_node),
        WORLD_TEST(stopped_successor_wakes_a_job_that_needs_its_quota),
        WORLD_TEST(kept_work_holds_its_resources_during_a_restart),
        WORLD_TEST(kept_work_survives_a_lost_successor_during_a_restart),
        WORLD_TEST(kept_work_survives_an_update_during_a_restart),
        WORLD_TEST(kept_work_without_a_successor_needs_upgraded_servers),
        WORLD_TEST(kept_batch_work_without_a_successor_survives_an_update),
        WORLD_TEST(kept_work_without_a_successor_survives_a_new_leader),
        WORLD_TEST(kept_work_without_a_successor_survives_many_versions),
        WORLD_TEST(kept_work_without_a_successor_ends_with_a_purge),
        WORLD_TEST(kept_work_without_a_successor_ends_with_a_lower_count),
        WORLD_TEST(kept_work_without_a_successor_ends_for_an_update_without_prefetch),
        WORLD_TEST(failed_update_without_a_successor_returns_to_the_stable_version),
        WORLD_TEST(kept_work_without_a_successor_ends_with_its_group),
        WORLD_TEST(kept_batch_work_runs_until_the_deadline_of_a_drain),
        WORLD_TEST(job_that_arrives_with_an_update_does_not_wait_for_its_end),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

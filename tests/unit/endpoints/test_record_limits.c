/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that callers cannot make a record or a namespace grow without a limit. */
#include "world.h"

#include "rpc/wire.h"
#include "jobspec/jobspec.h"

static const char *text_new(struct world *world, char letter, size_t length)
{
    char *text = NM_GET_N(nm_arena_of(REQ(world, nm_generic_request)), length + 1, char);

    memset(text, letter, length);
    return text;
}

static void call_is_refused(struct world *world, enum rpc_method_id id,
                            const void *request, const char *reason)
{
    world_send(world, id, request);
    assert_null(world_await(world));
    if (!strstr(world->e.what, reason))
        fail_msg("expected \"%s\" in: %s", reason, world->e.what);
    assert_int_equal(nm_error_http(&world->e), 400);
}

/* Returns the registration of a job with one group and no allocations. */
static struct nm_job_register_request *registration_new(struct world *world,
                                                        const char *id, const char *group)
{
    struct nm_job_register_request *request = REQ(world, nm_job_register_request);

    request->job = job_new_service(world, "web", 0, "1", "null");
    request->job->id = id;
    NM_AT(nm_task_group, request->job->task_groups, 0)->name = group;
    return request;
}

/* Adds `count` keys with the same value, in ascending order. */
static void dict_fill(struct nm_arena *arena, nm_dict *dict, unsigned count, void *value)
{
    for (unsigned i = 0; i < count; i++)
        nm_dict_put(arena, dict, nm_arena_printf(arena, "x%06u", i), value);
}

static void row_put(struct world *world, enum store_table table, const void *row)
{
    store_begin(world->server->store, store_latest_index(world->server->store));
    store_put(world->server->store, table, row);
    store_end(world->server->store);
}

static struct nm_value *nested_maps_new(struct nm_arena *arena, unsigned levels)
{
    struct nm_value *map = nm_value_map(arena);

    if (levels > 1)
        nm_value_put(arena, map, "k", nested_maps_new(arena, levels - 1));
    return map;
}

static void scaling_events_are_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_scale_request *scale = REQ(world, nm_job_scale_request);
    struct nm_job_scaling_events *history = REQ(world, nm_job_scaling_events);
    struct nm_arena *arena = nm_arena_of(history);
    struct nm_scaling_event *event = NM_NEW(arena, nm_scaling_event);

    world_call(world, RPC_job_register, registration_new(world, "web", "g"));
    scale->job_id = "web";
    nm_map_set(nm_arena_of(scale), &scale->target, "Group", "g");
    scale->message = text_new(world, 'm', 60000);
    world_call(world, RPC_job_scale, scale);

    scale->count = 1;
    NM_SET(nm_job_scale_request, scale, count);
    scale->meta = nm_value_map(nm_arena_of(scale));
    nm_value_put(nm_arena_of(scale), scale->meta, "reason",
                 nm_value_str(nm_arena_of(scale), scale->message));
    call_is_refused(world, RPC_job_scale, scale, "shorten Message and Meta");

    scale->meta = nested_maps_new(nm_arena_of(scale), 51);
    call_is_refused(world, RPC_job_scale, scale, "more than 50 levels");

    history->namespace = "default";
    history->job_id = "web";
    event->message = scale->message;
    for (unsigned i = 0; i < 60 * 20; i++) {
        const char *group = nm_arena_printf(arena, "old%u", i / 20);

        nm_list_push(arena, nm_dict_list_at(arena, &history->scaling_events, group),
                     event);
    }
    row_put(world, STORE_SCALING_EVENTS, history);
    scale->meta = NULL;
    call_is_refused(world, RPC_job_scale, scale, "omit Message and Meta");
    assert_int_equal(store_job(world->server->store, "default", "web")->version, 0);

    scale->message = "submitted using the Nomad CLI";
    world_call(world, RPC_job_scale, scale);
    assert_int_equal(store_job(world->server->store, "default", "web")->version, 1);
}

static void bytes_of_group_names_are_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_summary *summary = REQ(world, nm_job_summary);
    struct nm_arena *arena = nm_arena_of(summary);
    const size_t length = 2000;

    summary->namespace = "default";
    summary->job_id = "web";
    nm_dict_put(arena, &summary->summary, text_new(world, 'a', (16u << 20) - 9000),
                NM_NEW(arena, nm_task_group_summary));
    row_put(world, STORE_JOB_SUMMARIES, summary);
    for (char letter = 'b'; letter != 'f'; letter++)
        world_call(world, RPC_job_register,
                   registration_new(world, "web", text_new(world, letter, length)));
    call_is_refused(world, RPC_job_register,
                    registration_new(world, "web", text_new(world, 'f', length)),
                    "6 group names");
}

static void number_of_group_names_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_summary *summary = REQ(world, nm_job_summary);
    struct nm_arena *arena = nm_arena_of(summary);

    summary->namespace = "default";
    summary->job_id = "web";
    dict_fill(arena, &summary->summary, 99999, NM_NEW(arena, nm_task_group_summary));
    row_put(world, STORE_JOB_SUMMARIES, summary);
    world_call(world, RPC_job_register, registration_new(world, "web", "last"));
    call_is_refused(world, RPC_job_register, registration_new(world, "web", "more"),
                    "100001 group names");
    world_call(world, RPC_job_register, registration_new(world, "web", "x000007"));
}

static struct nm_node_register_request *node_registration_new(struct world *world,
                                                              const struct toy *toy)
{
    struct nm_node_register_request *request = REQ(world, nm_node_register_request);

    request->node =
        NM_COPY(nm_arena_of(request), nm_node, store_node(world->server->store, toy->id));
    return request;
}

static void node_events_are_limited(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_node_register_request *registration = node_registration_new(world, toy);
    struct nm_node_update_status_request *status =
        REQ(world, nm_node_update_status_request);
    struct nm_emit_node_events_request *emit = REQ(world, nm_emit_node_events_request);
    struct nm_arena *arena = nm_arena_of(emit);
    struct nm_node_event *event = NM_NEW(arena, nm_node_event);

    nm_list_push(arena, nm_dict_list_at(arena, &emit->node_events, toy->id), event);
    emit->opt.auth_token = status->opt.auth_token = toy->secret;
    status->node_id = toy->id;
    status->status = "ready";
    status->node_event = registration->node_event = event;
    event->message = text_new(world, 'm', 60000);
    world_call(world, RPC_node_emit_events, emit);
    nm_map_set(arena, &event->details, "more", event->message);
    call_is_refused(world, RPC_node_emit_events, emit, "the node event has");
    call_is_refused(world, RPC_node_update_status, status, "the node event has");
    call_is_refused(world, RPC_node_register, registration, "the node event has");
}

static void csi_plugins_are_limited(void **state)
{
    struct world *world = *state;
    struct nm_node_register_request *node = node_registration_new(world, toy_new(world));
    struct nm_job_register_request *job = registration_new(world, "web", "g");
    struct nm_task_group *group = job->job->task_groups.v[0];
    struct nm_csi_plugin *plugin = REQ(world, nm_csi_plugin);
    struct nm_arena *arena = nm_arena_of(plugin);
    struct nm_task_csi_plugin_config *config = NM_NEW(arena, nm_task_csi_plugin_config);
    struct nm_csi_info *report = REQ(world, nm_csi_info);
    struct nm_value *jobs = nm_value_map(arena);

    plugin->id = config->id = "disks";
    dict_fill(arena, &plugin->nodes, 25000, NM_NEW(arena, nm_csi_info));
    for (unsigned i = 0; i < 10000; i++)
        nm_value_put(arena, jobs, nm_arena_printf(arena, "%05u", i), nm_value_map(arena));
    plugin->node_jobs = nm_value_map(arena);
    nm_value_put(arena, plugin->node_jobs, "default", jobs);
    row_put(world, STORE_CSI_PLUGINS, plugin);

    report->healthy = true;
    nm_dict_put(nm_arena_of(node), &node->node->csi_node_plugins, "disks", report);
    call_is_refused(world, RPC_node_register, node, "limit of 25000 nodes");
    report->provider = text_new(world, 'p', 17000);
    call_is_refused(world, RPC_node_register, node, "the limit is 16384 bytes");

    config->type = "node";
    config->mount_dir = "/csi";
    NM_AT(nm_task, group->tasks, 0)->csi_plugin_config = config;
    call_is_refused(world, RPC_job_register, job, "limit of 10000 jobs");
    job->job->id = text_new(world, 'j', 1025);
    call_is_refused(world, RPC_job_register, job, "use a shorter ID");
}

static void claim_on_proposed(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *result)
{
    (void)index;
    (void)result;
    assert_non_null(error);
    *(struct nm_error *)arg = *error;
}

static void claim_is_refused(struct world *world,
                             const struct nm_csi_volume_claim_request *claim,
                             const char *reason)
{
    struct nm_error error = { 0 };

    server_propose(world->server, FSM_csi_volume_claim,
                   &nm_csi_volume_claim_request_schema, claim, claim_on_proposed, &error);
    world_advance(world, 10 * NM_MILLISECOND);
    assert_non_null(strstr(error.what, reason));
}

static void csi_claims_are_limited(void **state)
{
    struct world *world = *state;
    struct nm_csi_volume_claim_request *claim = REQ(world, nm_csi_volume_claim_request);
    struct nm_csi_volume *volume = REQ(world, nm_csi_volume);
    struct nm_arena *arena = nm_arena_of(volume);

    volume->namespace = claim->opt.namespace = "default";
    volume->id = claim->volume_id = "db";
    dict_fill(arena, &volume->read_claims, 100000, NM_NEW(arena, nm_csi_volume_claim));
    row_put(world, STORE_CSI_VOLUMES, volume);
    claim->allocation_id = "new";
    claim->state = CSI_TAKEN;
    claim_is_refused(world, claim, "limit of 100000 claims");
    claim->external_node_id = text_new(world, 'n', 1025);
    claim_is_refused(world, claim, "configure a shorter ID");
}

/* Restores a snapshot of the server into `store`. */
static int snapshot_restore(struct world *world, struct store *store,
                            struct nm_error *error)
{
    struct fsm_snapshot *snapshot = fsm_snapshot_begin(world->server->store, 1);
    struct fsm_restore *restore = fsm_restore_new(store);
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };

    while (fsm_snapshot_next(snapshot, &bytes, 1u << 20) > 0) {
    }
    fsm_snapshot_end(snapshot);
    if (fsm_restore_add(restore, bytes.p, bytes.n, error) < 0) {
        fsm_restore_abort(restore);
        return error->code;
    }
    return fsm_restore_end(restore, error);
}

static void snapshot_can_be_restored(struct world *world)
{
    struct store *store = store_new();
    struct nm_error error = { 0 };

    if (snapshot_restore(world, store, &error) < 0)
        fail_msg("%s", error.what);
    assert_non_null(store_job(store, "default", "web"));
    store_free(store);
}

static void unreadable_record_fails_the_restore(void **state)
{
    struct world *world = *state;
    struct nm_job_scaling_events *history = REQ(world, nm_job_scaling_events);
    struct nm_arena *arena = nm_arena_of(history);
    struct nm_scaling_event *event = NM_NEW(arena, nm_scaling_event);
    struct store *store = store_new();
    struct nm_error error = { 0 };

    history->namespace = "default";
    history->job_id = "web";
    event->meta = nested_maps_new(arena, NM_DEPTH_MAX);
    nm_list_push(arena, nm_dict_list_at(arena, &history->scaling_events, "g"), event);
    row_put(world, STORE_SCALING_EVENTS, history);
    assert_true(snapshot_restore(world, store, &error) < 0);
    assert_non_null(strstr(error.what, "nested deeper"));
    store_free(store);
}

static void node_can_read_allocations(struct world *world)
{
    const struct rpc_method *method = rpc_method(RPC_alloc_get_allocs);
    struct nm_allocs_get_response *sent = REQ(world, nm_allocs_get_response);
    struct nm_allocs_get_response *received = REQ(world, nm_allocs_get_response);
    struct store_iter it = store_allocs_by_job(world->server->store, "default", "web");
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    struct nm_error error = { 0 };
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&it)) != NULL)
        nm_list_push(nm_arena_of(sent), &sent->allocs, world_keep(world, nm_ref(alloc)));
    wire_answer_write(&bytes, method, sent);
    if (wire_answer_read(method, received, bytes.p, bytes.n, nm_arena_of(received),
                         &error) < 0)
        fail_msg("%s", error.what);
    assert_int_equal(received->allocs.n, 2);
    assert_non_null(NM_AT(nm_alloc, received->allocs, 1)->job);
}

static struct nm_task *job_first_task(const struct nm_job *job)
{
    return NM_AT(nm_task_group, job->task_groups, 0)->tasks.v[0];
}

/* Follows a job with two allocations through the log, a plan, a node and a snapshot. */
static void job_can_be_read_again(struct world *world, const struct nm_job *job)
{
    toy_new(world);
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    node_can_read_allocations(world);
    snapshot_can_be_restored(world);
}

/* White space or an unknown key lets a request pass the memory limit of its decoder. The
 * log entry and the snapshot do not contain this padding. */
static void dense_job_can_be_read_again(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_service(world, "web", 2, "1", "null");
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_value *flags = nm_value_list(arena), *rows = nm_value_list(arena);

    for (unsigned i = 0; i < 4000; i++)
        nm_value_add(arena, flags, nm_value_bool(arena, false));
    for (unsigned i = 0; i < 7; i++)
        nm_value_add(arena, rows, flags);
    job_first_task(job)->config = nm_value_map(arena);
    nm_value_put(arena, job_first_task(job)->config, "rows", rows);
    for (unsigned i = 1; i < 8; i++) {
        struct nm_task_group *group =
            NM_COPY(arena, nm_task_group, job->task_groups.v[0]);

        group->name = nm_arena_printf(arena, "g%u", i);
        group->count = 0;
        nm_list_push(arena, &job->task_groups, group);
    }
    job_can_be_read_again(world, job);
}

/* Calls `check` for the schema of each log entry, snapshot record and RPC message. */
static void containers_check(void (*check)(const struct nomad_schema *, unsigned))
{
    for (unsigned command = 0; command <= UINT8_MAX; command++)
        check(fsm_command_schema((uint8_t)command), 0);
    for (int table = 0; table < STORE_TABLES; table++)
        check(store_table_schema((enum store_table)table), 0);
    for (int method = 0; method < RPC_METHODS_N; method++) {
        check(rpc_method((enum rpc_method_id)method)->req, 0);
        check(rpc_method((enum rpc_method_id)method)->resp, 0);
    }
}

/* Job diffs and device statistics contain themselves, and are not stored. */
static bool schema_is_walked(const struct nomad_schema *schema)
{
    return schema && schema != &nm_object_diff_schema && schema != &nm_stat_object_schema;
}

/* A member adds at most three levels: a map of lists of objects. */
static void schema_check_depth(const struct nomad_schema *schema, unsigned depth)
{
    for (uint32_t i = 0; schema_is_walked(schema) && i < schema->n; i++) {
        if (schema->fields[i].kind == NM_K_ANY)
            assert_in_range(depth + 1 + 50, 0, NM_DEPTH_MAX);
        schema_check_depth(schema->fields[i].sub, depth + 3);
    }
}

/* An object that omits its zero members can have a single byte. */
static void schema_check_density(const struct nomad_schema *schema, unsigned depth)
{
    if (schema && nm_object_flags(schema) & NM_O_OMIT_ZERO) {
        struct nm_arena *arena = nm_arena_new();
        size_t before = nm_arena_size(arena);

        for (unsigned i = 0; i < 100; i++)
            nm_new_(schema, arena);
        /* the bytes of memory that nm_msgpack_decode_stored() allows for one byte */
        assert_in_range((nm_arena_size(arena) - before) / 100, 0, 2048);
        nm_arena_free(arena);
    }
    for (uint32_t i = 0; schema_is_walked(schema) && i < schema->n; i++)
        schema_check_density(schema->fields[i].sub, depth + 1);
}

static void containers_have_room_for_accepted_objects(void **state)
{
    (void)state;
    containers_check(schema_check_depth);
    containers_check(schema_check_density);
}

static void depth_of_values_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *registration = REQ(world, nm_job_register_request);
    struct nm_node_register_request *node = node_registration_new(world, toy_new(world));
    struct nm_job *job = registration->job =
        job_new_service(world, "web", 2, "1", "null");
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_topology *topology = NM_NEW(arena, nm_topology);

    /* the deepest value that the decoder of a registration accepts */
    job_first_task(job)->config = nested_maps_new(arena, NM_DEPTH_MAX - 4);
    call_is_refused(world, RPC_job_register, registration, "Task.Config has more than");

    topology->distances = nested_maps_new(arena, 51);
    node->node->node_resources->processors->topology = topology;
    call_is_refused(world, RPC_node_register, node, "more than 50 levels");

    job_first_task(job)->config = nested_maps_new(arena, 50);
    job_can_be_read_again(world, job);
}

/* ---- the size of a namespace ------------------------------------------------------- */

#define LARGE_BYTES 100000
#define FULL "server.namespace_max_size"

static int64_t world_get_bytes(const struct world *world)
{
    return store_namespace_bytes(world->server->store, "default");
}

static void world_set_limit(struct world *world, int64_t bytes)
{
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);

    options->namespace_bytes_max = bytes;
}

static void job_deregister(struct world *world, const char *id, bool purge)
{
    struct nm_job_deregister_request *request = REQ(world, nm_job_deregister_request);

    request->job_id = id;
    request->purge = purge;
    world_call(world, RPC_job_deregister, request);
    world_advance(world, NM_SECOND);
}

static void each_table_of_a_namespace_counts(void **state)
{
    struct world *world = *state;
    struct store *store = store_new();

    store_begin(store, 1);
    for (enum store_table table = 0; table < STORE_TABLES; table++) {
        const struct nomad_schema *schema = store_table_schema(table);
        char *row = world_keep(world, nm_make_(schema));

        for (uint32_t i = 0; table != STORE_ALLOCS && i < schema->n; i++) {
            if (!nm_streq(schema->fields[i].api, "Namespace"))
                continue;
            *(const char **)(void *)(row + schema->fields[i].offset) = "team";
            store_put(store, table, row);
            assert_true(store_namespace_bytes(store, "team") > 0);
            assert_int_equal(store_namespace_bytes(store, "default"), 0);
            store_delete(store, table, row);
            assert_int_equal(store_namespace_bytes(store, "team"), 0);
        }
    }
    store_end(store);
    store_free(store);
}

static void job_counts_once_while_allocations_hold_it(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_service(world, "web", 3, "1", "null");
    struct store *restored = store_new(), *swapped = store_new();
    const int64_t large = 9 * LARGE_BYTES;

    toy_new(world);
    world->behavior = TOY_SILENT; /* A stable version would be kept. */
    nm_map_set(nm_arena_of(job), &job->meta, "k", text_new(world, 'm', (size_t)large));
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    job = job_new_service(world, "web", 0, "2", "null");
    for (job->priority = 1; job->priority < 9; job->priority++) {
        job_submit(world, job);
        world_advance(world, NM_SECOND);
    }
    assert_null(store_job_version(world->server->store, "default", "web", 0));
    assert_in_range(world_get_bytes(world), large, 2 * large);

    assert_true(snapshot_restore(world, restored, NM_UNREAD) >= 0);
    store_swap(swapped, restored);
    assert_in_range(store_namespace_bytes(swapped, "default"), large, 2 * large);
    store_free(restored);
    store_free(swapped);

    job_deregister(world, "web", true);
    assert_in_range(world_get_bytes(world), 0, LARGE_BYTES);
}

static void full_namespace_refuses_only_growth(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *web = registration_new(world, "web", "g");
    struct nm_job_scale_request *scale = REQ(world, nm_job_scale_request);
    struct nm_job_tag_request *tag = REQ(world, nm_job_tag_request);
    struct nm_job_evaluate_request *evaluate = REQ(world, nm_job_evaluate_request);
    struct nm_variables_apply_request *apply = REQ(world, nm_variables_apply_request);

    tag->name = tag->job_id = scale->job_id = evaluate->job_id = "web";
    NM_SET(nm_job_tag_request, tag, version);
    nm_map_set(nm_arena_of(scale), &scale->target, "Group", "g");
    apply->op = "set";
    apply->var = REQ(world, nm_variable_decrypted);
    apply->var->path = "path";
    nm_map_set(nm_arena_of(apply), &apply->var->items, "k", "v");
    web->submission = REQ(world, nm_job_submission);
    web->submission->format = "hcl2";
    web->submission->source = text_new(world, 's', 9 * LARGE_BYTES);
    world_set_limit(world, 9 * LARGE_BYTES);
    world_call(world, RPC_job_register, web);
    call_is_refused(world, RPC_job_register, registration_new(world, "new", "g"), FULL);
    call_is_refused(world, RPC_variables_apply, apply, FULL);

    web->job->priority = 60; /* This update uses the reserve. */
    world_call(world, RPC_job_register, web);
    call_is_refused(world, RPC_job_register, registration_new(world, "web", "h"), FULL);
    call_is_refused(world, RPC_job_scale, scale, FULL);
    call_is_refused(world, RPC_job_tag_version, tag, FULL);
    call_is_refused(world, RPC_job_evaluate, evaluate, FULL);

    apply->op = "delete";
    world_call(world, RPC_variables_apply, apply);
    job_deregister(world, "web", false);
    job_deregister(world, "web", false);
    assert_int_equal(store_job(world->server->store, "default", "web")->version, 2);
    job_deregister(world, "web", true);
    world_call(world, RPC_job_register, registration_new(world, "new", "g"));
}

static void full_namespace_gets_no_children(void **state)
{
    struct world *world = *state;
    struct nm_job_dispatch_request *dispatch = REQ(world, nm_job_dispatch_request);
    const char *const kinds[] = { "\"ParameterizedJob\":{}",
                                  "\"Periodic\":{\"Spec\":\"* * * * *\"}" };

    for (int i = 0; i < 2; i++) {
        _cleanup_free_ char *json = nm_asprintf(
            "{\"ID\":\"j%d\",\"Type\":\"batch\",%s,\"TaskGroups\":[{\"Name\":\"g\","
            "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
            i, kinds[i]);

        job_submit(world, job_from_json(world, json));
    }
    dispatch->job_id = "j0";
    dispatch->payload.n = 16000;
    dispatch->payload.p = nm_arena_get(nm_arena_of(dispatch), dispatch->payload.n);
    world_set_limit(world, world_get_bytes(world) + 1000);
    world_call(world, RPC_job_dispatch, dispatch);
    call_is_refused(world, RPC_job_dispatch, dispatch, FULL);
    world_advance(world, 61 * NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_JOBS), 3);
    world_set_limit(world, 0);
    world_advance(world, 61 * NM_SECOND);
    assert_true(store_count(world->server->store, STORE_JOBS) > 3);
}

static void full_namespace_reverts_failed_update(void **state)
{
    struct world *world = *state;
    const char *update = "{\"ProgressDeadline\":0,\"AutoRevert\":true}";

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "1", update));
    world_advance(world, 5 * NM_SECOND);
    world->behavior = TOY_UNHEALTHY;
    job_submit(world, job_new_service(world, "web", 1, "2", update));
    world_set_limit(world, 1);
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(store_job(world->server->store, "default", "web")->version, 2);
}

static struct nm_job *parent_new(struct world *world, const char *id, const char *kind)
{
    _cleanup_free_ char *json =
        nm_asprintf("{\"ID\":\"%s\",\"Type\":\"batch\",%s,\"TaskGroups\":[{\"Name\":"
                    "\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
                    id, kind);

    return job_from_json(world, json);
}

static void refused_launch_is_shown_and_caught_up(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;
    const char *const modes[] = { "none", "last", "all" };
    const int launches[] = { 1, 1, 3 };
    const struct nm_job_health *health;

    world_advance(world, 90 * NM_SECOND - server_now(world->server) % NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(modes); i++) {
        struct nm_job *job =
            parent_new(world, modes[i], "\"Periodic\":{\"Spec\":\"* * * * *\"}");

        job->periodic->catch_up = modes[i];
        job_submit(world, job);
    }
    world_set_limit(world, 1);
    world_advance(world, 2 * NM_MINUTE);
    health = store_job_health(store, "default", "last");
    assert_string_equal(health->state, "degraded");
    assert_non_null(strstr(health->reason, FULL));
    world_set_limit(world, 0);
    world_advance(world, NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(modes); i++) {
        assert_int_equal(store_summary(store, "default", modes[i])->children->pending,
                         launches[i]);
        assert_null(strstr(store_job_health(store, "default", modes[i])->reason, FULL));
    }
}

static void forced_launch_keeps_refused_launches(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;
    const char *const modes[] = { "none", "last", "all" };
    const int launches[] = { 2, 2, 4 }; /* with the forced and the next regular one */

    world_advance(world, 90 * NM_SECOND - server_now(world->server) % NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(modes); i++) {
        struct nm_job *job =
            parent_new(world, modes[i], "\"Periodic\":{\"Spec\":\"* * * * *\"}");

        job->periodic->catch_up = modes[i];
        job_submit(world, job);
    }
    world_set_limit(world, 1);
    world_advance(world, 2 * NM_MINUTE);
    world_set_limit(world, 0);
    for (size_t i = 0; i < NM_COUNT(modes); i++) {
        struct nm_periodic_force_request *force = REQ(world, nm_periodic_force_request);

        force->job_id = modes[i];
        world_call(world, RPC_periodic_force, force);
    }
    world_advance(world, NM_MINUTE);
    for (size_t i = 0; i < NM_COUNT(modes); i++)
        assert_int_equal(store_summary(store, "default", modes[i])->children->pending,
                         launches[i]);
}

static void child_counts_with_shared_groups(void **state)
{
    struct world *world = *state;
    struct nm_job *job = parent_new(world, "parent", "\"ParameterizedJob\":{}");
    struct nm_job_dispatch_request *dispatch = REQ(world, nm_job_dispatch_request);
    int64_t before;

    nm_map_set(nm_arena_of(job), &NM_AT(nm_task_group, job->task_groups, 0)->meta, "k",
               text_new(world, 'm', LARGE_BYTES));
    job_submit(world, job);
    before = world_get_bytes(world);
    dispatch->job_id = "parent";
    for (int i = 0; i < 3; i++)
        world_call(world, RPC_job_dispatch, dispatch);
    assert_in_range(world_get_bytes(world) - before, 3 * LARGE_BYTES, 4 * LARGE_BYTES);
}

static void namespaces_share_the_default_limit(void **state)
{
    struct server *server = nm_alloc(sizeof *server);
    struct server_options *options = (void *)(uintptr_t)server_get_options(server);
    /* "a" takes all that it can get, and "b" still has its limit and its reserves.
     * The others keep their assured sizes, also after each other's repairs. */
    const struct {
        const char *name;
        enum server_growth growth;
        double percent;
    } steps[] = { { "a", SERVER_GROWTH_REPAIR, 150 }, { "b", SERVER_GROWTH_NEW, 100 },
                  { "b", SERVER_GROWTH_UPDATE, 125 }, { "b", SERVER_GROWTH_REPAIR, 150 },
                  { "c", SERVER_GROWTH_NEW, 6.667 },  { "c", SERVER_GROWTH_REPAIR, 10 },
                  { "d", SERVER_GROWTH_REPAIR, 10 },  { "e", SERVER_GROWTH_NEW, 6.667 } };
    int count = 0;

    server->store = store_new();
    server->proposed_bytes = nm_map_new();
    options->namespace_bytes_max = LARGE_BYTES;
    options->namespaces_share_bytes = true;
    store_begin(server->store, 1);
    for (size_t i = 0; i < NM_COUNT(steps); i++) {
        struct nm_namespace *namespace = world_keep(*state, NM_MAKE(nm_namespace));

        namespace->name = steps[i].name;
        store_put(server->store, STORE_NAMESPACES, namespace);
    }
    for (size_t i = 0; i < NM_COUNT(steps); i++) {
        while (!server_check_namespace_size(server, steps[i].name, steps[i].growth,
                                            NM_UNREAD)) {
            struct nm_eval *eval = world_keep(*state, NM_MAKE(nm_eval));

            eval->id = nm_arena_printf(nm_arena_of(eval), "%d", count++);
            eval->namespace = steps[i].name;
            store_put(server->store, STORE_EVALS, eval);
        }
        assert_true(llabs(store_namespace_bytes(server->store, steps[i].name) -
                          (int64_t)(LARGE_BYTES * steps[i].percent / 100)) < 1000);
    }
    store_end(server->store);
    store_free(server->store);
    nm_map_free(server->proposed_bytes);
    free(server);
}

static void repairs_have_their_own_reserve(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *web = registration_new(world, "web", "g");
    struct nm_job_scale_request *scale = REQ(world, nm_job_scale_request);
    struct nm_alloc_stop_request *stop = REQ(world, nm_alloc_stop_request);
    struct store_iter allocs;

    toy_new(world);
    NM_AT(nm_task_group, web->job->task_groups, 0)->count = 2;
    world_call(world, RPC_job_register, web);
    world_advance(world, 30 * NM_SECOND);
    allocs = store_allocs_by_job(world->server->store, "default", "web");
    stop->alloc_id = nm_arena_str(nm_arena_of(stop), store_next_alloc(&allocs)->id);
    scale->job_id = "web";
    nm_map_set(nm_arena_of(scale), &scale->target, "Group", "g");
    NM_SET(nm_job_scale_request, scale, count);
    scale->count = 3;
    world_set_limit(world, world_get_bytes(world) * 100 / 130);
    call_is_refused(world, RPC_job_scale, scale, FULL);
    scale->count = 1;
    world_call(world, RPC_job_scale, scale);
    world_set_limit(world, world_get_bytes(world) * 100 / 130);
    world_call(world, RPC_alloc_stop, stop);
    world_set_limit(world, 1);
    call_is_refused(world, RPC_alloc_stop, stop, FULL);
    job_deregister(world, "web", false);
}

static void concurrent_requests_share_the_space(void **state)
{
    struct world *world = *state;
    const char *text = text_new(world, 'm', LARGE_BYTES / 2);
    struct nm_job *parent = parent_new(world, "parent", "\"ParameterizedJob\":{}");
    const enum rpc_method_id methods[] = { RPC_job_register, RPC_job_dispatch,
                                           RPC_variables_apply };

    nm_map_set(nm_arena_of(parent), &parent->meta, "k", text);
    job_submit(world, parent);
    for (size_t kind = 0; kind < NM_COUNT(methods); kind++) {
        int64_t before = world_get_bytes(world);

        world_set_limit(world, before + LARGE_BYTES);
        for (size_t i = 1; i <= 12; i++) {
            const char *id = text_new(world, 'j', i);
            struct nm_job_register_request *web = registration_new(world, id, "g");
            struct nm_job_dispatch_request *child = REQ(world, nm_job_dispatch_request);
            struct nm_variables_apply_request *apply =
                REQ(world, nm_variables_apply_request);
            const void *requests[] = { web, child, apply };

            nm_map_set(nm_arena_of(web->job), &web->job->meta, "k", text);
            child->job_id = "parent";
            apply->op = "set";
            apply->var = REQ(world, nm_variable_decrypted);
            apply->var->path = id;
            nm_map_set(nm_arena_of(apply), &apply->var->items, "k", text);
            world_send(world, methods[kind], requests[kind]);
        }
        world_advance(world, 5 * NM_SECOND);
        assert_in_range(world_get_bytes(world) - before, LARGE_BYTES / 2,
                        2 * LARGE_BYTES);
    }
}

/* Registers the job "cron", whose launches are refused in the following minutes. */
static struct nm_job *periodic_job_starve(struct world *world, const char *catch_up,
                                          int minutes)
{
    struct nm_job *job =
        parent_new(world, "cron", "\"Periodic\":{\"Spec\":\"* * * * *\"}");

    world_advance(world, 90 * NM_SECOND - server_now(world->server) % NM_MINUTE);
    job->periodic->catch_up = catch_up;
    job_submit(world, job);
    world_set_limit(world, 1);
    world_advance(world, minutes * NM_MINUTE);
    return job;
}

static int64_t world_count_launches(const struct world *world)
{
    return store_summary(world->server->store, "default", "cron")->children->pending;
}

static void catch_up_pauses_at_the_limit(void **state)
{
    struct world *world = *state;

    periodic_job_starve(world, "all", 3);
    world_set_limit(world, world_get_bytes(world) + 1000);
    world_advance(world, NM_MINUTE);
    assert_int_equal(world_count_launches(world), 1);
    world_set_limit(world, 0);
    world_advance(world, NM_MINUTE);
    assert_int_equal(world_count_launches(world), 5);
}

static void update_keeps_refused_launches(void **state)
{
    struct world *world = *state;
    struct nm_job *job = periodic_job_starve(world, "all", 2);

    world_set_limit(world, 0);
    job->priority = 60;
    job_submit(world, job);
    world_advance(world, NM_MINUTE);
    assert_int_equal(world_count_launches(world), 3);
}

static void new_leader_keeps_failed_launch(void **state)
{
    struct world *world = *state;
    struct server *server = world->server;

    periodic_job_starve(world, "none", 1);
    for (size_t i = 0; i < server->hooks_n; i++) {
        const struct server_leader_hook *hook = &server->hooks[i];

        if (nm_streq(hook->name, "periodic") || nm_streq(hook->name, "health")) {
            hook->revoke(server, hook->arg);
            hook->establish(server, hook->arg);
        }
    }
    world_set_limit(world, 0);
    world_advance(world, 25 * NM_SECOND);
    assert_non_null(
        strstr(store_job_health(server->store, "default", "cron")->reason, FULL));
    world_advance(world, 30 * NM_SECOND);
    assert_null(strstr(store_job_health(server->store, "default", "cron")->reason, FULL));
}

/* Runs a batch job that fails until it has `count` allocations. The next one works. */
static void batch_job_fail_repeatedly(struct world *world, size_t count, size_t bytes)
{
    struct nm_job *job = job_from_json(
        world, "{\"ID\":\"loop\",\"Type\":\"batch\",\"TaskGroups\":[{\"Name\":\"g\","
               "\"ReschedulePolicy\":{\"Unlimited\":true,\"Attempts\":0,\"Interval\":0,"
               "\"Delay\":5000000000,\"DelayFunction\":\"constant\"},"
               "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}");

    toy_new(world);
    world->behavior = TOY_FAILS;
    nm_map_set(nm_arena_of(job), &job->meta, "k", text_new(world, 'm', bytes));
    job_submit(world, job);
    for (size_t i = 0; store_count(world->server->store, STORE_ALLOCS) < count; i++) {
        assert_true(i < 20 * count);
        world_advance(world, NM_SECOND);
    }
    world->behavior = TOY_SILENT;
    world_advance(world, 10 * NM_SECOND);
}

static void old_failures_of_batch_job_are_collected(void **state)
{
    struct world *world = *state;
    struct nm_job_evaluate_request *evaluate = REQ(world, nm_job_evaluate_request);

    batch_job_fail_repeatedly(world, 40, 1);
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    evaluate->job_id = "loop";
    world_call(world, RPC_job_evaluate, evaluate);
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 32);
    assert_in_range(store_count(world->server->store, STORE_EVALS), 32, 64);
    assert_int_equal(job_count_running(world, "loop", 0), 1);
}

/* The collector works in batches and in the order of the IDs, so it creates gaps. */
static void failures_before_a_gap_are_collected(void **state)
{
    struct world *world = *state;
    struct store *store = world->server->store;
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    batch_job_fail_repeatedly(world, 40, 1);
    store_begin(store, store_latest_index(store));
    allocs = store_allocs_by_job(store, "default", "loop");
    do
        alloc = store_next(&allocs);
    while (!nm_empty(alloc->previous_allocation));
    for (int i = 0; i < 5; i++)
        alloc = store_alloc(store, alloc->next_allocation);
    store_delete(store, STORE_ALLOCS, alloc);
    store_end(store);
    world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(store, STORE_ALLOCS), 32);
}

static int64_t world_get_restored_bytes(struct world *world)
{
    struct store *restored = store_new();
    int64_t bytes;

    assert_true(snapshot_restore(world, restored, NM_UNREAD) >= 0);
    bytes = store_namespace_bytes(restored, "default");
    store_free(restored);
    return bytes;
}

static void replacements_do_not_multiply_their_job(void **state)
{
    batch_job_fail_repeatedly(*state, 8, LARGE_BYTES);
    assert_in_range(world_get_restored_bytes(*state), LARGE_BYTES, 5 * LARGE_BYTES);
}

static void toy_complete_allocs(struct world *world, const struct toy *toy)
{
    struct nm_alloc_update_request *request = REQ(world, nm_alloc_update_request);
    struct store_iter allocs = store_allocs_by_node(world->server->store, toy->id);
    struct nm_arena *arena = nm_arena_of(request);

    request->opt.auth_token = toy->secret;
    for (const struct nm_alloc *alloc; (alloc = store_next(&allocs)) != NULL;) {
        struct nm_alloc *report = NM_NEW(arena, nm_alloc);
        struct nm_task_state *task = NM_NEW(arena, nm_task_state);

        report->id = nm_arena_str(arena, alloc->id);
        report->node_id = toy->id;
        report->client_status = "complete";
        task->state = "dead";
        nm_dict_put(arena, &report->task_states, "t", task);
        if (!fsm_alloc_is_terminal(alloc))
            nm_list_push(arena, &request->alloc, report);
    }
    world_call(world, RPC_node_update_alloc, request);
}

static void steps_do_not_multiply_their_job(void **state)
{
    enum { STEP_COUNT = 12 };
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_job *job = job_from_json(world, "{\"ID\":\"steps\",\"Type\":\"batch\"}");
    struct nm_arena *arena = nm_arena_of(job);

    for (int i = 0; i < STEP_COUNT; i++) {
        const char *json = nm_arena_printf(
            arena,
            "{\"Type\":\"batch\","
            "\"TaskGroups\":[{\"Name\":\"g%d\",\"DependsOn\":[{\"Group\":\"g%d\"}],"
            "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
            i, i - 1);

        nm_list_push(arena, &job->task_groups,
                     job_from_json(world, json)->task_groups.v[0]);
    }
    NM_AT(nm_task_group, job->task_groups, 0)->depends_on.n = 0;
    nm_map_set(arena, &job->meta, "k", text_new(world, 'm', LARGE_BYTES));
    job_submit(world, job);
    for (int i = 0; i < STEP_COUNT; i++) {
        world_advance(world, 2 * NM_SECOND);
        toy_complete_allocs(world, toy);
    }
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), STEP_COUNT);
    assert_in_range(world_get_bytes(world), LARGE_BYTES, 5 * LARGE_BYTES);
    assert_in_range(world_get_restored_bytes(world), LARGE_BYTES, 5 * LARGE_BYTES);
}

static void copies_of_job_in_allocations_count(void **state)
{
    struct world *world = *state;
    struct nm_job_stability_request *stable = REQ(world, nm_job_stability_request);
    struct nm_alloc_stop_request *stop = REQ(world, nm_alloc_stop_request);

    batch_job_fail_repeatedly(world, 0, LARGE_BYTES);
    stable->job_id = "loop";
    for (int i = 0; i < 6; i++) {
        struct store_iter allocs =
            store_allocs_by_job(world->server->store, "default", "loop");

        for (const struct store_alloc *row; (row = store_next_alloc(&allocs)) != NULL;)
            if (!row->is_terminal)
                stop->alloc_id = nm_arena_str(nm_arena_of(stop), row->id);
        stable->stable = !stable->stable;
        world_call(world, RPC_job_stable, stable);
        world_call(world, RPC_alloc_stop, stop);
        world_advance(world, 7 * NM_SECOND);
    }
    assert_in_range(world_get_restored_bytes(world), 0, 2 * world_get_bytes(world));
}

static void ended_allocations_count(void **state)
{
    struct world *world = *state;
    struct store_iter allocs;
    struct nm_alloc *ended;
    int64_t before;

    batch_job_fail_repeatedly(world, 0, 1);
    allocs = store_allocs_by_job(world->server->store, "default", "loop");
    ended = world_keep(world, NM_COPY(NULL, nm_alloc, store_next(&allocs)));
    row_put(world, STORE_ALLOCS, ended);
    before = world_get_bytes(world);
    ended = NM_SHALLOW(nm_arena_of(ended), nm_alloc, ended);
    ended->client_status = "complete";
    row_put(world, STORE_ALLOCS, ended);
    assert_true(world_get_bytes(world) > before);
}

static void ended_allocations_count_with_their_texts(void **state)
{
    struct world *world = *state;
    struct store_iter allocs;
    struct nm_alloc *ended;

    batch_job_fail_repeatedly(world, 0, 1);
    allocs = store_allocs_by_job(world->server->store, "default", "loop");
    ended = world_keep(world, NM_COPY(NULL, nm_alloc, store_next(&allocs)));
    ended->client_status = "failed";
    row_put(world, STORE_ALLOCS, ended);
    ended = NM_SHALLOW(nm_arena_of(ended), nm_alloc, ended);
    ended->client_description = text_new(world, 'e', LARGE_BYTES);
    row_put(world, STORE_ALLOCS, ended);
    assert_in_range(world_get_bytes(world), LARGE_BYTES, 2 * LARGE_BYTES);
    assert_in_range(world_get_restored_bytes(world), LARGE_BYTES, 2 * LARGE_BYTES);
    ended = NM_SHALLOW(nm_arena_of(ended), nm_alloc, ended);
    ended->client_description = text_new(world, 'e', 33 << 20);
    row_put(world, STORE_ALLOCS, ended);
    assert_in_range(world_get_bytes(world), 49 << 20, 50 << 20);
    job_deregister(world, "loop", true);
    assert_in_range(world_get_bytes(world), 0, LARGE_BYTES);
}

/* The collector keeps these results, so a job that waited for it would never finish. */
static void results_of_large_batch_job_count_once(void **state)
{
    struct world *world = *state;
    struct nm_alloc *model = REQ(world, nm_alloc);
    const unsigned count = 20000;

    model->job = job_new_service(world, "large", (int)count, "1", "null");
    model->job->type = "batch";
    model->namespace = "default";
    model->job_id = "large";
    model->client_status = "complete";
    model->client_description = text_new(world, 'd', 1750);
    for (unsigned i = 0; i < count + 1000; i++) {
        struct nm_alloc *alloc = NM_SHALLOW(nm_arena_of(model), nm_alloc, model);

        if (i == count)
            assert_in_range(world_get_bytes(world), 36 << 20, 40 << 20);
        alloc->id = nm_arena_printf(nm_arena_of(model), "%08u", i);
        row_put(world, STORE_ALLOCS, alloc);
    }
    assert_in_range(world_get_bytes(world), 66 << 20, 74 << 20);
}

static void failing_job_cannot_outgrow_its_namespace(void **state)
{
    struct world *world = *state;
    struct nm_alloc_stop_request *stop = REQ(world, nm_alloc_stop_request);
    struct store_iter allocs;
    int64_t limit;

    batch_job_fail_repeatedly(world, 0, 1);
    limit = 2 * world_get_bytes(world);
    world_set_limit(world, limit);
    world->behavior = TOY_FAILS;
    allocs = store_allocs_by_job(world->server->store, "default", "loop");
    stop->alloc_id = nm_arena_str(nm_arena_of(stop), store_next_alloc(&allocs)->id);
    world_call(world, RPC_alloc_stop, stop);
    world_advance(world, 4 * NM_MINUTE);
    assert_in_range(world_get_bytes(world), limit, 5 * limit / 2);
    assert_int_equal(job_count_running(world, "loop", 0), 0);
    world->behavior = TOY_SILENT;
    world_set_limit(world, 0);
    world_advance(world, 70 * NM_SECOND);
    assert_int_equal(job_count_running(world, "loop", 0), 1);
}

static void placements_wait_for_their_namespace(void **state)
{
    static const char *const types[] = { "service", "batch", "system" };
    struct world *world = *state;
    struct store *store = world->server->store;

    for (size_t i = 0; i < NM_COUNT(types); i++) {
        _cleanup_free_ char *json =
            nm_asprintf("{\"ID\":\"%s\",\"Type\":\"%s\",\"TaskGroups\":[{\"Name\":\"g\","
                        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
                        types[i], types[i]);

        job_submit(world, job_from_json(world, json));
    }
    world_advance(world, NM_SECOND);
    world_set_limit(world, 1);
    toy_new(world);
    world_advance(world, 6 * NM_MINUTE);
    assert_int_equal(store_count(store, STORE_ALLOCS), 0);
    assert_non_null(strstr(store_job_health(store, "default", "service")->reason,
                           "server.namespace_max_size"));
    world_set_limit(world, 0);
    world_advance(world, 70 * NM_SECOND);
    assert_int_equal(store_count(store, STORE_ALLOCS), NM_COUNT(types));
}

static void sysbatch_work_waits_for_its_namespace(void **state)
{
    struct world *world = *state;
    struct nm_job_evaluate_request *evaluate = REQ(world, nm_job_evaluate_request);

    toy_new(world);
    job_submit(world,
               job_from_json(world, "{\"ID\":\"all\",\"Type\":\"sysbatch\","
                                    "\"TaskGroups\":[{\"Name\":\"g\",\"Tasks\":"
                                    "[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}"));
    world_advance(world, NM_SECOND);
    toy_new(world);
    toy_new(world);
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 1);
    evaluate->job_id = "all";
    world_call(world, RPC_job_evaluate, evaluate);
    world_set_limit(world, 1);
    world_advance(world, 11 * NM_MINUTE);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 1);
    world_set_limit(world, 0);
    world_advance(world, 70 * NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 3);
}

static void full_namespace_is_collected_early(void **state)
{
    struct world *world = *state;

    batch_job_fail_repeatedly(world, 40, 1);
    world_advance(world, 5 * NM_MINUTE);
    assert_in_range(store_count(world->server->store, STORE_ALLOCS), 40, 41);
    world_set_limit(world, world_get_bytes(world) / 2);
    world_advance(world, 5 * NM_MINUTE);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 32);
}

#define LONG_HISTORY 2100

static void history_counts_across_job_versions(void **state)
{
    struct world *world = *state;

    for (int i = 0; i < 2; i++) {
        struct nm_alloc *alloc = REQ(world, nm_alloc);

        alloc->id = i ? "second" : "first";
        alloc->job = job_new_service(world, "web", 1, "1", "null");
        alloc->namespace = "default";
        alloc->job_id = "web";
        alloc->client_status = "failed";
        alloc->client_description = text_new(world, 'e', 17 << 20);
        row_put(world, STORE_ALLOCS, alloc);
    }
    assert_in_range(world_get_bytes(world), 66 << 20, 67 << 20);
}

/* Stores seven linked attempts "NAME-0" to "NAME-6". All but the first have failed. */
static void attempts_put(struct world *world, const struct nm_job *job, const char *name,
                         const char *first_status, const char *awaited_id)
{
    for (int i = 0; i < 7; i++) {
        _cleanup_unref_ struct nm_alloc *alloc = NM_NEW(nm_arena_new(), nm_alloc);
        struct nm_arena *arena = nm_arena_of(alloc);

        alloc->id = nm_arena_printf(arena, "%s-%d", name, i);
        alloc->job = (struct nm_job *)(uintptr_t)job;
        nm_arena_keep(arena, nm_arena_of(job));
        alloc->namespace = "default";
        alloc->job_id = job->id;
        alloc->task_group = "g";
        alloc->client_status = i ? "failed" : first_status;
        alloc->desired_status = i < 6 ? "stop" : "run";
        if (i > 0)
            alloc->previous_allocation = nm_arena_printf(arena, "%s-%d", name, i - 1);
        if (i < 6)
            alloc->next_allocation = nm_arena_printf(arena, "%s-%d", name, i + 1);
        if (i == 0 && awaited_id)
            nm_strings_push(arena, &alloc->awaited_allocations, awaited_id);
        row_put(world, STORE_ALLOCS, alloc);
    }
}

static int attempts_count(struct world *world, const char *prefix)
{
    struct store_iter allocs = store_allocs(world->server->store, prefix);
    int count = 0;

    while (store_next_alloc(&allocs))
        count++;
    return count;
}

static const struct nm_job *job_add_of_type(struct world *world, const char *id,
                                            const char *type)
{
    _cleanup_free_ char *json =
        nm_asprintf("{\"ID\":\"%s\",\"Type\":\"%s\",\"TaskGroups\":[{\"Name\":\"g\","
                    "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
                    id, type);

    job_submit(world, job_from_json(world, json));
    world_advance(world, NM_SECOND);
    return store_job(world->server->store, "default", id);
}

static void history_check_trimmed(struct world *world, const char *type, int kept_count)
{
    const struct nm_job *job = job_add_of_type(world, "small", type);
    int result_count = nm_streq(type, "batch") ? 7 : kept_count;

    attempts_put(world, job, "small", "failed", NULL);
    job = job_add_of_type(world, "large", type);
    attempts_put(world, job, "unknown", "unknown", NULL);
    attempts_put(world, job, "waiting", "failed", "unknown-0");
    attempts_put(world, job, "lost", "lost", NULL);
    attempts_put(world, job, "complete", "complete", NULL);
    for (int i = 0; i < LONG_HISTORY / 7; i++) {
        _cleanup_free_ char *name = nm_asprintf("failed%d", i);

        attempts_put(world, job, name, "failed", NULL);
    }
    world_advance(world, 20 * NM_SECOND);
    assert_int_equal(attempts_count(world, "failed"), LONG_HISTORY / 7 * kept_count);
    assert_int_equal(attempts_count(world, "failed0-6"), 1);
    assert_int_equal(attempts_count(world, "small"), 7);
    assert_int_equal(attempts_count(world, "unknown"), 7);
    assert_int_equal(attempts_count(world, "waiting"), 7);
    assert_int_equal(attempts_count(world, "lost"), result_count);
    assert_int_equal(attempts_count(world, "complete"), result_count);
}

static void long_history_of_batch_job_is_trimmed(void **state)
{
    history_check_trimmed(*state, "batch", 2);
}

static void long_history_of_service_is_trimmed(void **state)
{
    history_check_trimmed(*state, "service", 2);
}

static void long_history_of_system_job_keeps_its_delay(void **state)
{
    history_check_trimmed(*state, "system", 5);
}

/* Returns the number of unpacked allocations, and packs them. */
static int world_pack_allocs(struct world *world)
{
    struct store_iter rows = store_allocs(world->server->store, NULL);
    const struct store_alloc *row;
    int count = 0;

    while ((row = store_next_alloc(&rows)) != NULL) {
        count += row->open != NULL;
        store_alloc_pack(row);
    }
    return count;
}

static void readers_leave_history_packed(void **state)
{
    struct world *world = *state;
    const struct nm_job *job = job_add_of_type(world, "large", "batch");
    struct nm_job_scale_status_request *scale = REQ(world, nm_job_scale_status_request);
    struct nm_job_specific_request *list = REQ(world, nm_job_specific_request);
    const struct nm_job_statuses_response *statuses;
    const struct nm_job_statuses_job *listed;

    scale->job_id = list->job_id = "large";
    for (int i = 0; i < LONG_HISTORY / 7; i++) {
        _cleanup_free_ char *name = nm_asprintf("lost%d", i);

        attempts_put(world, job, name, "lost", NULL);
    }
    world_advance(world, 2 * NM_SECOND);
    world_pack_allocs(world);
    world_advance(world, 20 * NM_SECOND); /* The collector finds nothing to delete. */
    assert_in_range(world_pack_allocs(world), 0, LONG_HISTORY / 2);

    statuses = world_call(world, RPC_job_statuses, REQ(world, nm_job_statuses_request));
    assert_int_equal(world_pack_allocs(world), 0);
    listed = statuses->jobs.v[0];
    assert_int_equal(listed->allocs.n, LONG_HISTORY);
    assert_string_equal(NM_AT(nm_job_statuses_alloc, listed->allocs, 0)->id, "lost0-0");
    world_call(world, RPC_job_scale_status, scale);
    assert_int_equal(world_pack_allocs(world), 0);
    world_call(world, RPC_job_allocations, list);
    world_advance(world, 2 * NM_SECOND);
    assert_in_range(world_pack_allocs(world), 0, LONG_HISTORY / 2);
    world_call(world, RPC_system_reconcile, REQ(world, nm_generic_request));
    assert_in_range(world_pack_allocs(world), 0, LONG_HISTORY / 2);
}

static void many_evaluations_are_trimmed(void **state)
{
    struct world *world = *state;
    struct store *store = world->server->store;
    struct nm_job_evaluate_request *evaluate = REQ(world, nm_job_evaluate_request);
    const struct toy *toy = toy_new(world);
    const struct nm_eval *first;
    struct store_iter evals;

    job_add_of_type(world, "done", "batch");
    toy_complete_allocs(world, toy);
    evals = store_evals_by_job(store, "default", "done");
    first = store_next(&evals);
    for (int i = 0; i < LONG_HISTORY; i++) {
        _cleanup_unref_ struct nm_eval *eval = NM_COPY(NULL, nm_eval, first);

        eval->id = nm_arena_printf(nm_arena_of(eval), "%d", i);
        row_put(world, STORE_EVALS, eval);
    }
    evaluate->job_id = "done";
    for (int i = 0; i < 40; i++)
        world_call(world, RPC_job_evaluate, evaluate);
    world_advance(world, 30 * NM_SECOND);
    assert_true(store_count(store, STORE_EVALS) > LONG_HISTORY);
    world_advance(world, 5 * NM_MINUTE);
    assert_in_range(store_count(store, STORE_EVALS), 33, 41);
    world_call(world, RPC_job_evaluate, evaluate);
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(store, STORE_ALLOCS), 1);
    assert_int_equal(job_count_running(world, "done", 0), 0);
}

static void full_namespace_accepts_only_small_services(void **state)
{
    struct world *world = *state;
    struct nm_service_registration_upsert_request *request =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_service_registration *service = REQ(world, nm_service_registration);
    struct nm_arena *arena = nm_arena_of(service);
    const struct toy *toy = toy_new(world);
    struct store_iter allocs;

    job_submit(world, job_new_service(world, "web", 1, "1", "null"));
    world_advance(world, NM_SECOND);
    allocs = store_allocs_by_job(world->server->store, "default", "web");
    service->alloc_id = nm_arena_str(arena, store_next_alloc(&allocs)->id);
    service->id = nm_arena_printf(arena, "_nomad-task-%s-web", service->alloc_id);
    service->service_name = service->job_id = "web";
    service->namespace = "default";
    service->node_id = toy->id;
    service->datacenter = "dc1";
    service->address = "127.0.0.1";
    request->opt.auth_token = toy->secret;
    nm_list_push(nm_arena_of(request), &request->services, service);
    world_set_limit(world, 1);
    world_call(world, RPC_service_upsert, request);
    nm_strings_push(arena, &service->tags, text_new(world, 't', 2 * LARGE_BYTES));
    call_is_refused(world, RPC_service_upsert, request, FULL);
    world_set_limit(world, 0);
    world_call(world, RPC_service_upsert, request);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(scaling_events_are_limited),
        WORLD_TEST(bytes_of_group_names_are_limited),
        WORLD_TEST(number_of_group_names_is_limited),
        WORLD_TEST(node_events_are_limited),
        WORLD_TEST(csi_plugins_are_limited),
        WORLD_TEST(csi_claims_are_limited),
        WORLD_TEST(dense_job_can_be_read_again),
        WORLD_TEST(depth_of_values_is_limited),
        WORLD_TEST(unreadable_record_fails_the_restore),
        WORLD_TEST(each_table_of_a_namespace_counts),
        WORLD_TEST(job_counts_once_while_allocations_hold_it),
        WORLD_TEST(full_namespace_refuses_only_growth),
        WORLD_TEST(full_namespace_gets_no_children),
        WORLD_TEST(full_namespace_reverts_failed_update),
        WORLD_TEST(refused_launch_is_shown_and_caught_up),
        WORLD_TEST(forced_launch_keeps_refused_launches),
        WORLD_TEST(child_counts_with_shared_groups),
        WORLD_TEST(namespaces_share_the_default_limit),
        WORLD_TEST(repairs_have_their_own_reserve),
        WORLD_TEST(concurrent_requests_share_the_space),
        WORLD_TEST(catch_up_pauses_at_the_limit),
        WORLD_TEST(update_keeps_refused_launches),
        WORLD_TEST(new_leader_keeps_failed_launch),
        WORLD_TEST(old_failures_of_batch_job_are_collected),
        WORLD_TEST(failures_before_a_gap_are_collected),
        WORLD_TEST(replacements_do_not_multiply_their_job),
        WORLD_TEST(steps_do_not_multiply_their_job),
        WORLD_TEST(copies_of_job_in_allocations_count),
        WORLD_TEST(ended_allocations_count),
        WORLD_TEST(ended_allocations_count_with_their_texts),
        WORLD_TEST(results_of_large_batch_job_count_once),
        WORLD_TEST(failing_job_cannot_outgrow_its_namespace),
        WORLD_TEST(placements_wait_for_their_namespace),
        WORLD_TEST(sysbatch_work_waits_for_its_namespace),
        WORLD_TEST(full_namespace_is_collected_early),
        WORLD_TEST(history_counts_across_job_versions),
        WORLD_TEST(long_history_of_batch_job_is_trimmed),
        WORLD_TEST(long_history_of_service_is_trimmed),
        WORLD_TEST(long_history_of_system_job_keeps_its_delay),
        WORLD_TEST(readers_leave_history_packed),
        WORLD_TEST(many_evaluations_are_trimmed),
        WORLD_TEST(full_namespace_accepts_only_small_services),
        cmocka_unit_test(containers_have_room_for_accepted_objects),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

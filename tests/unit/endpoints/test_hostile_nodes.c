/* SPDX-License-Identifier: Apache-2.0 */
/* Tests calls of a node that pass the check of the column `whose`, but name objects of
 * others in further members, or set members that the servers own. Also tests what a job
 * can do with volumes, and what a filter can read. */
#include "callers.h"

#include "server/storage/csi.h"

#define PASSWORD "swordfish"

static struct tokens tokens;
/* the nodes for which the controller has attached (+) and detached (-) a volume */
static char controller_log[256];

static int hostile_world_new(void **state)
{
    world_new_with_acl(state);
    tokens = (struct tokens){ 0 };
    controller_log[0] = '\0';
    world_add_objects(*state, &tokens);
    return 0;
}

static int hostile_world_free(void **state)
{
    tokens_done(&tokens);
    return world_free(state);
}

static void call_is_denied(struct world *world, enum rpc_method_id id, const void *req)
{
    call_fails(world, id, req, 403, "Permission denied");
}

/* Returns a request with the members in `json`, a format with single quotes. */
NM_PRINTF(4, 5)
static void *request_from_json(struct world *world, enum rpc_method_id id,
                               const char *token, const char *json, ...)
{
    const struct rpc_method *method = rpc_method(id);
    void *req = world_keep(world, nm_make_(method->req));
    struct nm_error error = { 0 };
    char text[2048];
    va_list arguments;

    va_start(arguments, json);
    assert_true(vsnprintf(text, sizeof text, json, arguments) < (int)sizeof text);
    va_end(arguments);
    for (char *at = text; (at = strchr(at, '\'')) != NULL;)
        *at = '"';
    if (nm_json_decode(method->req, req, text, strlen(text), NM_JSON_FULL,
                       nm_arena_of(req), &error) < 0)
        fail_msg("%s: %s", text, error.what);
    request_set_namespace(method, req, "default");
    request_set_token(method, req, token);
    return req;
}
#define SEND(w, id, token, ...)                                                          \
    world_call((w), (id), request_from_json((w), (id), (token), __VA_ARGS__))
#define DENIED(w, id, token, ...)                                                        \
    call_is_denied((w), (id), request_from_json((w), (id), (token), __VA_ARGS__))

static bool response_has_password(struct world *world, enum rpc_method_id id)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };

    nm_msgpack_encode(rpc_method(id)->resp, world->resp, &bytes);
    return memmem(bytes.p, bytes.n, PASSWORD, strlen(PASSWORD)) != NULL;
}

/* Returns a request that registers a job for the node. `group` has further members of the
 * group. */
static void *job_request_new(struct world *world, const char *id, const struct toy *toy,
                             const char *group)
{
    struct nm_job_register_request *req = request_from_json(
        world, RPC_job_register, MANAGEMENT_TOKEN,
        "{'Job':{'ID':'%s','Name':'%s','Type':'batch','Constraints':[{'LTarget':"
        "'${node.unique.id}','Operand':'=','RTarget':'%s'}],'TaskGroups':[{'Name':'g',"
        "%s,'Tasks':[{'Name':'t','Driver':'mock'}]}]}}",
        id, id, toy->id, group);

    jobspec_canonicalize_client(req->job, nm_arena_of(req));
    return req;
}

static const char *job_place(struct world *world, const char *id, const struct toy *toy,
                             const char *group)
{
    world_call(world, RPC_job_register, job_request_new(world, id, toy, group));
    world_advance(world, 2 * NM_SECOND);
    return job_first_alloc(world, "default", id)->id;
}

/* ---- CSI volumes ------------------------------------------------------------------- */
#define MODES "'AccessMode':'multi-node-multi-writer','AttachmentMode':'file-system'"
#define VOLUME_BLOCK(more)                                                               \
    "'Volumes':{'v':{'Name':'v','Type':'csi','Source':'db'," MODES more "}}"
#define CLAIM                                                                            \
    "{'VolumeID':'db','AllocationID':'%s','NodeID':'%s','ExternalNodeID':'forged',"      \
    "'Claim':%d,'State':%d," MODES "}"
#define UNPUBLISH                                                                        \
    "{'VolumeID':'db','Claim':{'AllocationID':'%s','NodeID':'%s',"                       \
    "'ExternalNodeID':'forged','State':%d}}"

static void controller_answer(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_attach_volume_request *attach = call->req;
    const struct nm_client_csi_controller_detach_volume_request *detach = call->req;
    size_t used = strlen(controller_log);

    (void)arg;
    if (call->method->id == RPC_client_csi_controller_attach_volume)
        snprintf(controller_log + used, sizeof controller_log - used, "+%s",
                 attach->client_csi_node_id);
    if (call->method->id == RPC_client_csi_controller_detach_volume)
        snprintf(controller_log + used, sizeof controller_log - used, "-%s",
                 detach->client_csi_node_id);
    rpc_reply(call);
}

static struct nm_node_register_request *registration_new(struct world *world,
                                                         const struct toy *toy)
{
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);

    req->node =
        NM_COPY(nm_arena_of(req), nm_node, store_node(world->server->store, toy->id));
    req->opt.auth_token = toy->secret;
    return req;
}

/* Only controllers that a job runs receive secrets. */
static void plugin_place(struct world *world, const char *type)
{
    struct nm_job_register_request *req =
        job_request_new(world, "disks", &world->toy[1], "'Count':1");
    struct nm_task *task = NM_AT(nm_task_group, req->job->task_groups, 0)->tasks.v[0];

    task->csi_plugin_config = NM_NEW(nm_arena_of(req), nm_task_csi_plugin_config);
    task->csi_plugin_config->id = "disks";
    task->csi_plugin_config->type = type;
    world_call(world, RPC_job_register, req);
    world_advance(world, 2 * NM_SECOND);
}

static void volume_register(struct world *world)
{
    plugin_place(world, "controller");
    rpc_handle(world->rpc, RPC_client_csi_controller_validate_volume, controller_answer,
               world);
    rpc_handle(world->rpc, RPC_client_csi_controller_attach_volume, controller_answer,
               world);
    rpc_handle(world->rpc, RPC_client_csi_controller_detach_volume, controller_answer,
               world);
    for (size_t i = 0; i < world->toys; i++) {
        struct nm_node_register_request *req = registration_new(world, &world->toy[i]);
        struct nm_arena *arena = nm_arena_of(req);
        struct nm_csi_info *info = NM_NEW(arena, nm_csi_info);

        info->plugin_id = "disks";
        info->healthy = info->requires_controller_plugin = true;
        info->controller_info = NM_NEW(arena, nm_csi_controller_info);
        info->controller_info->supports_attach_detach = true;
        info->controller_info->supports_list_volumes = true;
        info->node_info = NM_NEW(arena, nm_csi_node_info);
        info->node_info->id = nm_arena_printf(arena, "n%zu", i);
        info->node_info->max_volumes = 9;
        nm_dict_put(arena, &req->node->csi_controller_plugins, "disks", info);
        nm_dict_put(arena, &req->node->csi_node_plugins, "disks", info);
        world_call(world, RPC_node_register, req);
    }
    SEND(world, RPC_csi_volume_register, MANAGEMENT_TOKEN,
         "{'Volumes':[{'ID':'db','PluginID':'disks','RequestedCapabilities':[{" MODES
         "}],'Secrets':{'key':'" PASSWORD "'},'MountOptions':{'FSType':'ext4',"
         "'MountFlags':['nosuid','pass=" PASSWORD "']},'Parameters':{'a':'b'},"
         "'ResourceExhausted':'2030-01-01T00:00:00Z'}]}");
    assert_false(response_has_password(world, RPC_csi_volume_register));
    assert_true(nm_time_is_zero(
        store_csi_volume(world->server->store, "default", "db")->resource_exhausted));
}

static void volume_is_reserved_for_its_allocations(void **state)
{
    struct world *world = *state;
    const struct toy *thief = &world->toy[0], *owner = &world->toy[1];
    const struct nm_csi_volume_list_response *list;
    struct nm_csi_volume_list_request *guess = REQ(world, nm_csi_volume_list_request);
    _cleanup_free_ char *user =
        token_create_client(world, "user",
                            "namespace \"default\" { capabilities = "
                            "[\"csi-mount-volume\"] } plugin { policy = \"read\" }");
    const char *alloc, *reader;

    volume_register(world);
    alloc = job_place(world, "db", owner, VOLUME_BLOCK(""));
    SEND(world, RPC_csi_volume_claim, owner->secret, CLAIM, alloc, owner->id, CSI_WRITE,
         0);
    assert_true(response_has_password(world, RPC_csi_volume_claim));
    SEND(world, RPC_csi_volume_get, owner->secret, "{'ID':'db'}");
    assert_false(response_has_password(world, RPC_csi_volume_get));
    guess->opt.filter = "Secrets.key == \"" PASSWORD "\"";
    guess->opt.auth_token = MANAGEMENT_TOKEN;
    world_send(world, RPC_csi_volume_list, guess);
    list = world_await(world);
    assert_true(!list || !list->volumes.n);

    DENIED(world, RPC_csi_volume_get, thief->secret, "{'ID':'db'}");
    call_fails(world, RPC_csi_volume_claim,
               request_from_json(world, RPC_csi_volume_claim, thief->secret, CLAIM, "",
                                 thief->id, CSI_WRITE, 0),
               500, "Unknown allocation");
    DENIED(world, RPC_csi_volume_claim, thief->secret, CLAIM, alloc, thief->id, CSI_WRITE,
           0);
    DENIED(world, RPC_csi_volume_claim, thief->secret, CLAIM, tokens.alloc->id, thief->id,
           CSI_WRITE, 0);
    DENIED(world, RPC_csi_volume_claim, owner->secret, CLAIM, alloc, owner->id, CSI_WRITE,
           CSI_FREE);
    DENIED(world, RPC_csi_volume_unpublish, thief->secret, UNPUBLISH, alloc, thief->id,
           CSI_NODE_DETACHED);
    SEND(world, RPC_csi_volume_unpublish, thief->secret, UNPUBLISH, tokens.alloc->id,
         thief->id, CSI_NODE_DETACHED);
    DENIED(world, RPC_csi_volume_unpublish, user, UNPUBLISH, alloc, owner->id, CSI_FREE);
    assert_string_equal(controller_log, "+n1");

    reader = job_place(world, "reader", thief, VOLUME_BLOCK(",'ReadOnly':true"));
    DENIED(world, RPC_csi_volume_claim, thief->secret, CLAIM, reader, thief->id,
           CSI_WRITE, 0);
    SEND(world, RPC_csi_volume_claim, user, CLAIM, reader, owner->id, CSI_READ, 0);
    assert_false(response_has_password(world, RPC_csi_volume_claim));
    SEND(world, RPC_csi_volume_unpublish, thief->secret, UNPUBLISH, reader, thief->id,
         CSI_FREE);
    assert_string_equal(controller_log, "+n1+n0-n0");
    assert_int_equal(
        store_csi_volume(world->server->store, "default", "db")->write_claims.n, 1);
    assert_int_equal(
        store_csi_volume(world->server->store, "default", "db")->read_claims.n, 0);
}

#define FORGOTTEN_ID "0f0f0f0f-0000-4000-8000-000000000001"

static void restore_marker_add(struct world *world, const struct toy *toy)
{
    struct nm_eval_reap_request *request = REQ(world, nm_eval_reap_request);
    struct nm_alloc_tombstone *marker = NM_NEW(nm_arena_of(request), nm_alloc_tombstone);

    marker->id = marker->node_id = toy->id;
    marker->expire_time = server_now(world->server) + NM_HOUR;
    marker->restore_index = INT64_MAX;
    marker->node_is_newer = true;
    nm_list_push(nm_arena_of(request), &request->new_tombstones, marker);
    server_propose(world->server, FSM_eval_delete, &nm_eval_reap_request_schema, request,
                   NULL, NULL);
    world_advance(world, NM_SECOND);
}

/* Sends the report that replaces a restore marker, and returns the number of writers. */
static uint32_t claim_report(struct world *world, const struct toy *toy,
                             const char *alloc)
{
    struct nm_alloc_update_request *request = REQ(world, nm_alloc_update_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_csi_volume_claim_request *claim =
        NM_NEW(arena, nm_csi_volume_claim_request);

    claim->volume_id = "db";
    claim->opt.namespace = "default";
    claim->allocation_id = alloc;
    claim->node_id = world->toy[1].id;
    claim->external_node_id = "n1";
    claim->claim = CSI_WRITE;
    nm_list_push(arena, &request->claims, claim);
    nm_strings_push(arena, &request->tombstones, toy->id);
    request->opt.auth_token = toy->secret;
    world_call(world, RPC_node_update_alloc, request);
    return store_csi_volume(world->server->store, "default", "db")->write_claims.n;
}

static void node_recovers_only_its_own_claims(void **state)
{
    struct world *world = *state;
    const struct toy *thief = &world->toy[0], *owner = &world->toy[1];
    const char *alloc;
    char refusal[128];

    volume_register(world);
    alloc = job_place(world, "db", owner, VOLUME_BLOCK(""));
    assert_int_equal(claim_report(world, thief, FORGOTTEN_ID), 0); /* without a restore */
    restore_marker_add(world, thief);
    assert_int_equal(claim_report(world, thief, alloc), 0);

    restore_marker_add(world, owner);
    snprintf(refusal, sizeof refusal,
             "%s: node %.8s has not reported its volumes since the snapshot restore",
             JOBSPEC_CSI_SAYS_TAKEN, owner->id);
    call_fails(world, RPC_csi_volume_claim,
               request_from_json(world, RPC_csi_volume_claim, owner->secret, CLAIM, alloc,
                                 owner->id, CSI_WRITE, 0),
               409, refusal);
    restore_marker_add(world, thief);
    assert_int_equal(claim_report(world, thief, FORGOTTEN_ID), 1);
    world_advance(world, 15 * NM_SECOND);
    assert_string_equal(controller_log, "");
    assert_int_equal(claim_report(world, owner, alloc), 2);
    world_advance(world, 15 * NM_SECOND);
    assert_string_equal(controller_log, "-n0");
    assert_int_equal(
        store_csi_volume(world->server->store, "default", "db")->write_claims.n, 1);
}

/* Lets a node without the plugin's job report a controller that cannot attach. */
static const struct nm_csi_plugin *controller_forge(struct world *world, bool is_required)
{
    struct nm_node_register_request *req = registration_new(world, &world->toy[0]);
    struct nm_csi_info *info = NM_NEW(nm_arena_of(req), nm_csi_info);

    info->plugin_id = "disks";
    info->healthy = true;
    info->requires_controller_plugin = is_required;
    info->controller_info = NM_NEW(nm_arena_of(req), nm_csi_controller_info);
    info->controller_info->supports_create_delete = true;
    nm_dict_put(nm_arena_of(req), &req->node->csi_controller_plugins, "disks", info);
    world_call(world, RPC_node_register, req);
    return store_csi_plugin(world->server->store, "disks");
}

static void node_cannot_falsify_a_controller(void **state)
{
    const struct nm_csi_plugin *plugin;

    volume_register(*state);
    plugin = controller_forge(*state, false);
    assert_true(plugin->controller_required);
    assert_int_equal(plugin->controllers.n, 1);
}

static void node_cannot_add_a_controller(void **state)
{
    plugin_place(*state, "node");
    assert_false(controller_forge(*state, true)->controller_required);
}

static void controller_without_job_needs_a_listed_pool(void **state)
{
    assert_null(controller_forge(*state, true));
}

static void controller_count_flags(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_create_volume_request *req = call->req;

    *(uint32_t *)arg = req->mount_options->mount_flags.n;
    rpc_reply(call);
}

static void controller_without_job_gets_no_mount_flags(void **state)
{
    struct world *world = *state;
    uint32_t count = UINT32_MAX;

    rpc_handle(world->rpc, RPC_client_csi_controller_create_volume,
               controller_count_flags, &count);
    world_trust_default_pool(world);
    controller_forge(world, true);
    SEND(world, RPC_csi_volume_create, MANAGEMENT_TOKEN,
         "{'Volumes':[{'ID':'db','PluginID':'disks','RequestedCapabilities':[{" MODES
         "}],'MountOptions':{'MountFlags':['pass=" PASSWORD "']}}]}");
    assert_int_equal(count, 0);
    assert_int_equal(store_csi_volume(world->server->store, "default", "db")
                         ->mount_options->mount_flags.n,
                     1);
}

static void controller_cancel(void *call)
{
    rpc_reply(call);
}

/* Does not answer for volumes whose names begin with "stuck". */
static void controller_hang(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_attach_volume_request *request = call->req;

    nm_buf_printf(arg, "%s ", request->client_csi_node_id);
    if (nm_has_prefix(request->volume_id, "stuck"))
        rpc_on_cancel(call, controller_cancel, call);
    else
        rpc_reply(call);
}

static void controller_ignore_answer(void *arg, const struct nm_error *error,
                                     const void *response)
{
    (void)arg, (void)error, (void)response;
}

/* Each letter of `namespaces` is the namespace of one volume. */
static void controller_queue_changes(struct world *world, const char *const *volumes,
                                     const char *namespaces, struct nm_buf *order)
{
    volume_register(world);
    rpc_handle(world->rpc, RPC_client_csi_controller_attach_volume, NULL, NULL);
    rpc_handle(world->rpc, RPC_client_csi_controller_attach_volume, controller_hang,
               order);
    for (size_t i = 0; namespaces[i]; i++) {
        const char namespace[] = { namespaces[i], 0 };
        struct nm_client_csi_controller_attach_volume_request *request =
            REQ(world, nm_client_csi_controller_attach_volume_request);

        request->volume_id = volumes[i];
        request->client_csi_node_id = nm_arena_printf(nm_arena_of(request), "%zu", i);
        csi_ask_controller(world->server, "disks",
                           RPC_client_csi_controller_attach_volume, request, namespace,
                           volumes[i], controller_ignore_answer, NULL);
    }
}

static void hanging_namespace_delays_others_once(void **state)
{
    static const char *const volumes[] = { "stuck1", "stuck2", "shared",
                                           "a",      "shared", "b" };
    struct world *world = *state;
    struct nm_buf order = { 0 };

    controller_queue_changes(world, volumes, "xxxyyy", &order);
    world_advance(world, 6 * NM_MINUTE);
    assert_string_equal(nm_buf_cstr(&order), "0 3 5 1 ");
    world_advance(world, 5 * NM_MINUTE);
    assert_string_equal(nm_buf_cstr(&order), "0 3 5 1 2 4 ");
    nm_buf_done(&order);
}

static void hanging_volume_delays_others_once(void **state)
{
    static const char *const volumes[] = { "stuck", "stuck", "a", "stuck", "b" };
    struct world *world = *state;
    struct nm_buf order = { 0 };

    controller_queue_changes(world, volumes, "xxxxx", &order);
    world_advance(world, 4 * NM_MINUTE);
    assert_string_equal(nm_buf_cstr(&order), "0 ");
    world_advance(world, 2 * NM_MINUTE);
    assert_string_equal(nm_buf_cstr(&order), "0 2 4 1 ");
    world_advance(world, 10 * NM_MINUTE);
    assert_string_equal(nm_buf_cstr(&order), "0 2 4 1 3 ");
    nm_buf_done(&order);
}

static void job_cannot_weaken_mount_options(void **state)
{
    static const struct {
        const char *group;
        bool is_allowed;
    } rows[] = {
        { VOLUME_BLOCK(",'MountOptions':{'FSType':'ext4','MountFlags':['ro']}"), true },
        { VOLUME_BLOCK(",'MountOptions':{'MountFlags':['pass=" PASSWORD "']}"), true },
        { VOLUME_BLOCK(",'MountOptions':{'MountFlags':['ro','suid']}"), false },
        { VOLUME_BLOCK(",'MountOptions':{'MountFlags':['ro,suid']}"), false },
        { VOLUME_BLOCK(",'MountOptions':{'FSType':'nfs'}"), false },
    };
    struct world *world = *state;
    const struct toy *toy = &world->toy[0];

    volume_register(world);
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_free_ char *id = nm_asprintf("job%zu", i);
        const char *alloc = job_place(world, id, toy, rows[i].group);

        world_send(world, RPC_csi_volume_claim,
                   request_from_json(world, RPC_csi_volume_claim, toy->secret, CLAIM,
                                     alloc, toy->id, CSI_WRITE, 0));
        assert_int_equal(world_await(world) != NULL, rows[i].is_allowed);
        assert_int_equal(nm_has_prefix(world->e.what, "mount_options:"),
                         !rows[i].is_allowed);
    }
}

static void job_cannot_choose_the_source_of_a_mount(void **state)
{
    static const char *const groups[] = {
        VOLUME_BLOCK(",'MountOptions':{'FSType':'nfs',"
                     "'MountFlags':['rw','hard,nfsvers=4.1']}"),
        VOLUME_BLOCK(",'MountOptions':{'FSType':'devtmpfs'}"),
        VOLUME_BLOCK(",'MountOptions':{'FSType':'fuse.sh'}"),
        VOLUME_BLOCK(",'MountOptions':{'FSType':'ext4,proc'}"),
        VOLUME_BLOCK(",'MountOptions':{'MountFlags':['bind']}"),
        VOLUME_BLOCK(",'MountOptions':{'MountFlags':['vers=3,addr=10.0.0.9']}"),
        VOLUME_BLOCK(",'MountOptions':{'MountFlags':['uid=0 --source=/dev/sda']}"),
    };
    struct world *world = *state;
    const struct toy *toy = &world->toy[0];

    volume_register(world);
    SEND(world, RPC_csi_volume_register, MANAGEMENT_TOKEN,
         "{'Volumes':[{'ID':'db','PluginID':'disks','RequestedCapabilities':[{" MODES
         "}]}]}");
    for (size_t i = 0; i < NM_COUNT(groups); i++) {
        _cleanup_free_ char *id = nm_asprintf("job%zu", i);
        const char *alloc = job_place(world, id, toy, groups[i]);

        world_send(world, RPC_csi_volume_claim,
                   request_from_json(world, RPC_csi_volume_claim, toy->secret, CLAIM,
                                     alloc, toy->id, CSI_WRITE, 0));
        assert_int_equal(world_await(world) != NULL, i == 0);
        assert_int_equal(nm_has_prefix(world->e.what, "mount_options:"), i != 0);
    }
}

static void rights_for_host_volumes_include_the_index(void **state)
{
    static const struct {
        const char *name, *policy;
        bool is_allowed;
    } rows[] = {
        { "data*", "deny", false },    { "data*17*", "read", false },
        { "*", "deny", false },        { "data*", "write", true },
        { "database*", "deny", true }, { "data-*", "deny", true },
    };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_free_ char *name = nm_asprintf("policy%zu", i);
        _cleanup_free_ char *rules =
            nm_asprintf("namespace \"default\" { policy = \"write\" }\n"
                        "host_volume \"data\" { policy = \"write\" }\n"
                        "host_volume \"%s\" { policy = \"%s\" }",
                        rows[i].name, rows[i].policy);
        _cleanup_free_ char *token = token_create_client(world, name, rules);
        struct nm_job_register_request *req = job_request_new(
            world, name, &world->toy[0],
            "'Volumes':{'v':{'Name':'v','Type':'host','Source':'data','PerAlloc':true}}");

        req->opt.auth_token = token;
        if (rows[i].is_allowed)
            world_call(world, RPC_job_register, req);
        else
            call_is_denied(world, RPC_job_register, req);
    }
}

/* ---- services, identities and nodes ------------------------------------------------ */
#define SERVICE                                                                          \
    "{'Services':[{'ID':'%s%s','ServiceName':'svc','Namespace':'default',"               \
    "'NodeID':'%s','JobID':'own','AllocID':'%s'}]}"
#define SIGN_SERVICE                                                                     \
    "{'Identities':[{'AllocID':'%s','IdentityName':'%s','WorkloadType':1,"               \
    "'WorkloadIdentifier':'api-${meta.x}','InterpolatedWorkloadIdentifier':'%s'}]}"

static void services_of_other_nodes_stay(void **state)
{
    struct world *world = *state;
    const struct toy *thief = &world->toy[1];
    const char *alloc = job_place(world, "own", thief, "'Count':1");

    SEND(world, RPC_service_upsert, thief->secret, SERVICE, "_nomad-task-", alloc,
         thief->id, alloc);
    DENIED(world, RPC_service_upsert, thief->secret, SERVICE, "_nomad-a", "", thief->id,
           alloc);
    DENIED(world, RPC_service_upsert, thief->secret, SERVICE, "_nomad-task-",
           tokens.alloc->id, thief->id, alloc);
    assert_string_equal(
        store_service(world->server->store, "default", "_nomad-a")->node_id,
        world->toy[0].id);
}

/* Returns how many identities the first node gets from GetAllocs and SignIdentities. */
static uint32_t alloc_count_identities(struct world *world, const char *alloc)
{
    const struct nm_allocs_get_response *delivered = SEND(
        world, RPC_alloc_get_allocs, world->toy[0].secret, "{'AllocIDs':['%s']}", alloc);
    const struct nm_alloc_identities_response *requested =
        SEND(world, RPC_alloc_sign_identities, world->toy[0].secret,
             "{'Identities':[{'AllocID':'%s','IdentityName':'default',"
             "'WorkloadIdentifier':'t'}]}",
             alloc);

    return NM_AT(nm_alloc, delivered->allocs, 0)->signed_identities.n +
           requested->signed_identities.n;
}

static void finished_allocation_gets_no_identities(void **state)
{
    static const struct {
        const char *status;
        uint32_t identities;
    } reports[] = { { "running", 2 }, { "lost", 2 },    { "complete", 0 },
                    { "lost", 0 },    { "running", 0 }, { "failed", 0 } };
    struct world *world = *state;
    const char *alloc = job_place(world, "own", &world->toy[0], "'Count':1");

    for (size_t i = 0; i < NM_COUNT(reports); i++) {
        SEND(world, RPC_node_update_alloc, world->toy[0].secret,
             "{'Alloc':[{'ID':'%s','ClientStatus':'%s',"
             "'DeploymentStatus':{'Canary':true}}]}",
             alloc, reports[i].status);
        assert_false(store_alloc(world->server->store, alloc)->deployment_status->canary);
        assert_int_equal(alloc_count_identities(world, alloc), reports[i].identities);
    }
}

static void node_cannot_choose_the_name_of_a_service(void **state)
{
    struct world *world = *state;
    const char *alloc =
        job_place(world, "own", &world->toy[0],
                  "'Services':[{'Name':'api-${meta.x}','Provider':'nomad',"
                  "'Identity':{'Name':'svc','Audience':['consul.io']}}]");
    const struct nm_task_group *group =
        job_first_alloc(world, "default", "own")->job->task_groups.v[0];
    const char *identity = NM_AT(nm_service, group->services, 0)->identity->name;
    const struct nm_alloc_identities_response *answer;

    answer = SEND(world, RPC_alloc_sign_identities, world->toy[0].secret, SIGN_SERVICE,
                  alloc, identity, "api-blue");
    assert_int_equal(answer->signed_identities.n, 1);
    answer = SEND(world, RPC_alloc_sign_identities, world->toy[0].secret, SIGN_SERVICE,
                  alloc, identity, "payments");
    assert_int_equal(answer->signed_identities.n, 0);
}

static void node_cannot_choose_server_members(void **state)
{
    struct world *world = *state;
    const struct toy *toy = &world->toy[0];
    struct nm_node_register_request *req = registration_new(world, toy);
    const struct nm_node *stored;

    req->node->id = "50000000-0000-4000-8000-0000000000aa";
    req->node->secret_id = "60000000-0000-4000-8000-0000000000aa";
    req->node->last_missed_heartbeat_index = UINT64_MAX;
    req->node->last_alloc_update_index = UINT64_MAX;
    req->node->drain_strategy = NM_NEW(nm_arena_of(req), nm_drain_strategy);
    req->node->last_drain = NM_NEW(nm_arena_of(req), nm_drain_metadata);
    req->opt.auth_token = "";
    world_call(world, RPC_node_register, req);
    stored = store_node(world->server->store, req->node->id);
    assert_int_equal(stored->last_missed_heartbeat_index, 0);
    assert_int_equal(stored->last_alloc_update_index, 0);
    assert_null(stored->drain_strategy);
    assert_null(stored->last_drain);

    SEND(world, RPC_node_update_eligibility, MANAGEMENT_TOKEN,
         "{'NodeID':'%s','Eligibility':'ineligible'}", toy->id);
    world_send(world, RPC_node_update_drain,
               request_from_json(world, RPC_node_update_drain, toy->secret,
                                 "{'NodeID':'%s','MarkEligible':true}", toy->id));
    assert_null(world_await(world));
    assert_string_equal(store_node(world->server->store, toy->id)->scheduling_eligibility,
                        "ineligible");
}

static void node_ends_only_its_own_drain(void **state)
{
#define DRAIN "{'NodeID':'%s','DrainStrategy':{'Deadline':1000000000},'MarkEligible':%s}"
#define END "{'NodeID':'%s','MarkEligible':true}"
    /* n: drain for a notice, s: drain at a shutdown, d: drain of an operator,
     * i: an operator makes the node ineligible. */
    static const char *const histories[] = { "n",  "nn",  "s",  "ns", "sn", "dn",
                                             "nd", "ndn", "in", "ni", "nin" };
    struct world *world = *state;
    const struct toy *toy = &world->toy[0];

    for (size_t i = 0; i < NM_COUNT(histories); i++) {
        SEND(world, RPC_node_update_drain, MANAGEMENT_TOKEN, END, toy->id);
        for (const char *step = histories[i]; *step; step++) {
            const char *token = *step == 'd' ? MANAGEMENT_TOKEN : toy->secret;

            if (*step == 'i')
                SEND(world, RPC_node_update_eligibility, MANAGEMENT_TOKEN,
                     "{'NodeID':'%s','Eligibility':'ineligible'}", toy->id);
            else
                SEND(world, RPC_node_update_drain, token, DRAIN, toy->id,
                     *step == 's' ? "false" : "true");
        }
        world_send(
            world, RPC_node_update_drain,
            request_from_json(world, RPC_node_update_drain, toy->secret, END, toy->id));
        world_await(world);
        assert_string_equal(
            store_node(world->server->store, toy->id)->scheduling_eligibility,
            strpbrk(histories[i], "sdi") ? "ineligible" : "eligible");
    }
}

static void filter_cannot_read_the_secret_of_a_node(void **state)
{
    struct world *world = *state;
    const struct nm_node_list_response *list;

    list = SEND(world, RPC_node_list, MANAGEMENT_TOKEN, "{'Filter':'ID == `%s`'}",
                world->toy[0].id);
    assert_int_equal(list->nodes.n, 1);
    list = SEND(world, RPC_node_list, MANAGEMENT_TOKEN, "{'Filter':'SecretID == `%s`'}",
                world->toy[0].secret);
    assert_int_equal(list->nodes.n, 0);
}

static void filter_needs_a_right_to_read_tasks(void **state)
{
#define HAS_GROUPS "{'Filter':'ID == web and TaskGroups is not empty'}"
    struct world *world = *state;
    _cleanup_free_ char *lister = token_create_client(
        world, "lister", "namespace \"default\" { capabilities = [\"list-jobs\"] }");
    const struct nm_job_list_response *list;

    list = SEND(world, RPC_job_list, MANAGEMENT_TOKEN, HAS_GROUPS);
    assert_int_equal(list->jobs.n, 1);
    list = SEND(world, RPC_job_list, lister, "{'Filter':'ID == web'}");
    assert_int_equal(list->jobs.n, 1);
    list = SEND(world, RPC_job_list, lister, HAS_GROUPS);
    assert_int_equal(list->jobs.n, 0);
}

static void filter_reads_only_what_the_list_shows(void **state)
{
    static const char *const hidden[] = { "Constraints is not empty", "Region == global",
                                          "LatestDeployment is not nil" };
    struct world *world = *state;
    _cleanup_free_ char *lister = token_create_client(
        world, "lister", "namespace \"default\" { capabilities = [\"list-jobs\"] }");
    const struct nm_job_list_response *jobs;
    const struct nm_csi_volume_list_response *volumes;

    SEND(world, RPC_job_register, MANAGEMENT_TOKEN,
         "{'Job':{'ID':'db','Name':'db','Type':'service','Region':'global','Priority':70,"
         "'Constraints':[{'LTarget':'a','Operand':'=','RTarget':'a'}],'TaskGroups':[{"
         "'Name':'g','Count':1,'Update':{'MaxParallel':1,'HealthCheck':'checks',"
         "'Stagger':1,'HealthyDeadline':9000000000},"
         "'Tasks':[{'Name':'t','Driver':'mock'}]}]}}");
    world_advance(world, 2 * NM_SECOND);
    for (size_t i = 0; i < NM_COUNT(hidden); i++) {
        jobs = SEND(world, RPC_job_list, MANAGEMENT_TOKEN, "{'Filter':'ID == db and %s'}",
                    hidden[i]);
        assert_int_equal(jobs->jobs.n, 1);
        jobs = SEND(world, RPC_job_list, lister, "{'Filter':'%s'}", hidden[i]);
        assert_int_equal(jobs->jobs.n, 0);
    }
    jobs = SEND(world, RPC_job_list, lister, "{'Filter':'Priority == 70'}");
    assert_int_equal(jobs->jobs.n, 1);

#define HAS_PARAMETERS "{'Filter':'Parameters is not empty'}"
    volume_register(world);
    volumes = SEND(world, RPC_csi_volume_list, MANAGEMENT_TOKEN, HAS_PARAMETERS);
    assert_int_equal(volumes->volumes.n, 1);
    volumes = SEND(world, RPC_csi_volume_list, lister, HAS_PARAMETERS);
    assert_int_equal(volumes->volumes.n, 0);
    volumes = SEND(world, RPC_csi_volume_list, lister, "{'Filter':'PluginID == disks'}");
    assert_int_equal(volumes->volumes.n, 1);
}

/* ---- answers that contain other objects -------------------------------------------- */
static void controller_list_volumes(struct rpc_call *call, void *arg)
{
    struct nm_client_csi_controller_list_volumes_response *response = call->resp;
    struct nm_csi_volume_external_stub *volume =
        NM_NEW(call->arena, nm_csi_volume_external_stub);

    (void)arg;
    nm_map_set(call->arena, &volume->volume_context, "key", PASSWORD);
    nm_list_push(call->arena, &response->entries, volume);
    rpc_reply(call);
}

static void external_context_needs_a_right_to_read_volumes(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *lister =
        token_create_client(world, "lister",
                            "namespace \"default\" { capabilities = [\"list-jobs\"] } "
                            "plugin { policy = \"read\" }");

    volume_register(world);
    rpc_handle(world->rpc, RPC_client_csi_controller_list_volumes,
               controller_list_volumes, world);
    SEND(world, RPC_csi_volume_list_external, MANAGEMENT_TOKEN, "{'PluginID':'disks'}");
    assert_true(response_has_password(world, RPC_csi_volume_list_external));
    SEND(world, RPC_csi_volume_list_external, lister, "{'PluginID':'disks'}");
    assert_false(response_has_password(world, RPC_csi_volume_list_external));
}

static void snapshot_uses_the_plugin_of_the_volume(void **state)
{
    struct world *world = *state;
    struct nm_csi_plugin *plugin = world_keep(world, nm_make_(&nm_csi_plugin_schema));

    volume_register(world);
    plugin->id = "thief";
    store_begin(world->server->store, store_latest_index(world->server->store));
    store_put(world->server->store, STORE_CSI_PLUGINS, plugin);
    store_end(world->server->store);
    world_send(
        world, RPC_csi_snapshot_create,
        request_from_json(world, RPC_csi_snapshot_create, MANAGEMENT_TOKEN,
                          "{'Snapshots':[{'SourceVolumeID':'db','PluginID':'thief'}]}"));
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "does not belong to plugin"));
}

static void deleted_deployment_shows_no_foreign_allocations(void **state)
{
#define DELETED_ID "50000000-0000-4000-8000-0000000000aa"
    struct world *world = *state;
    struct nm_alloc *alloc = world_keep(world, nm_make_(&nm_alloc_schema));
    const struct nm_deployment_allocations_response *list;

    alloc->id = "60000000-0000-4000-8000-0000000000aa";
    alloc->namespace = "other";
    alloc->deployment_id = DELETED_ID;
    store_begin(world->server->store, store_latest_index(world->server->store));
    store_put(world->server->store, STORE_ALLOCS, alloc);
    store_end(world->server->store);
    list = SEND(world, RPC_deployment_allocations, MANAGEMENT_TOKEN,
                "{'DeploymentID':'" DELETED_ID "'}");
    assert_int_equal(list->allocations.n, 1);
    list = SEND(world, RPC_deployment_allocations, tokens.text[TOKEN_CLIENT],
                "{'DeploymentID':'" DELETED_ID "'}");
    assert_int_equal(list->allocations.n, 0);
}

static void plan_shows_only_what_the_caller_can_read(void **state)
{
    /* A new version of "web" that needs all memory of the node of the job "other". */
#define PLAN                                                                             \
    "{'Diff':true,'Job':{'ID':'web','Name':'web','Type':'service','Priority':90,"        \
    "'Constraints':[{'LTarget':'${node.unique.id}','Operand':'=','RTarget':'%s'}],"      \
    "'TaskGroups':[{'Name':'g','Count':1,'Tasks':[{'Name':'t','Driver':'mock',"          \
    "'Resources':{'CPU':100,'MemoryMB':4096}}]}]}}"
    struct world *world = *state;
    _cleanup_free_ char *planner = token_create_client(
        world, "planner", "namespace \"default\" { capabilities = [\"plan-job\"] }");

    SEND(world, RPC_operator_scheduler_set, MANAGEMENT_TOKEN,
         "{'Config':{'PreemptionConfig':{'ServiceSchedulerEnabled':true}}}");
    for (int can_read = 0; can_read < 2; can_read++) {
        struct nm_job_plan_request *req =
            request_from_json(world, RPC_job_plan, can_read ? MANAGEMENT_TOKEN : planner,
                              PLAN, world->toy[1].id);
        const struct nm_job_plan_response *plan;
        const nm_list *preempted;

        jobspec_canonicalize_client(req->job, nm_arena_of(req));
        plan = world_call(world, RPC_job_plan, req);
        preempted = &plan->annotations->preempted_allocs;
        assert_int_equal(preempted->n, 1);
        assert_string_equal(NM_AT(nm_alloc_list_stub, *preempted, 0)->id,
                            can_read ? tokens.other->id : "");
        assert_string_equal(plan->diff->type, "Edited");
        assert_int_equal(plan->diff->fields.n > 0, can_read);
        assert_int_equal(plan->diff->task_groups.n, can_read);
        assert_int_equal(strstr(plan->warnings, "read-job") == NULL, can_read);
    }
}

static void identity_for_another_audience_is_no_token(void **state)
{
    static const size_t accepted_count = 2;
    struct world *world = *state;

    for (size_t count = 0; count <= accepted_count; count++) {
        const char *audiences[] = { "partner.example", "nomadproject.io" };
        struct keyring_claims claims = { .aud = { .n = (uint32_t)count, .v = audiences },
                                         .ns = "default",
                                         .job = "web",
                                         .task = "t",
                                         .alloc = tokens.alloc->id };
        struct signing token = { 0 };

        keyring_sign(world->server->keyring, &claims, 1, on_signed, &token);
        while (!token.done &&
               sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND)) {
        }
        world_send(world, RPC_service_get,
                   request_from_json(world, RPC_service_get, token.text,
                                     "{'ServiceName':'svc'}"));
        assert_int_equal(world_await(world) != NULL, count == accepted_count);
        if (count != accepted_count)
            assert_int_equal(nm_error_http(&world->e), 403);
        free(token.text);
    }
}

#define HOSTILE_TEST(fn)                                                                 \
    cmocka_unit_test_setup_teardown(fn, hostile_world_new, hostile_world_free)

static void repeated_ids_do_not_multiply_the_answer(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *id = job_place(world, "large", toy, "'Count':1");
    const struct nm_allocs_get_response *answer = SEND(
        world, RPC_alloc_get_allocs, toy->secret, "{'AllocIDs':['%s','%s']}", id, id);

    assert_int_equal(answer->allocs.n, 1);
}

static const char *long_text_new(const void *owner, size_t length)
{
    return memset(nm_arena_get(nm_arena_of(owner), length + 1), 'x', length);
}

static void list_repeat_first(const void *owner, nm_list *list, uint32_t count)
{
    void *first = list->v[0];

    *list = (nm_list){ 0 };
    while (list->n < count)
        nm_list_push(nm_arena_of(owner), list, first);
}

static void call_is_refused(struct world *world, enum rpc_method_id id,
                            const void *request, const char *reason)
{
    world_send(world, id, request);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, reason));
}

static void signatures_of_a_request_are_limited(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_job_register_request *submission =
        job_request_new(world, "large", toy, "'Count':1");
    struct nm_task_group *group = submission->job->task_groups.v[0];
    struct nm_arena *arena = nm_arena_of(submission);
    struct nm_workload_identity *identity = NM_NEW(arena, nm_workload_identity);
    const struct nm_alloc_identities_response *answer;
    struct nm_alloc_identities_request *request;

    identity->name = "long";
    nm_strings_push(arena, &identity->audience, long_text_new(submission, 16u << 10));
    nm_list_push(arena, &NM_AT(nm_task, group->tasks, 0)->identities, identity);
    world_call(world, RPC_job_register, submission);
    world_advance(world, 2 * NM_SECOND);
    request = request_from_json(world, RPC_alloc_sign_identities, toy->secret,
                                "{'Identities':[{'AllocID':'%s','IdentityName':'long','"
                                "WorkloadIdentifier':'t'}]}",
                                job_first_alloc(world, "default", "large")->id);
    list_repeat_first(request, &request->identities, 2);
    answer = world_call(world, RPC_alloc_sign_identities, request);
    assert_int_equal(answer->signed_identities.n, 2);
    list_repeat_first(request, &request->identities, 64);
    call_is_refused(world, RPC_alloc_sign_identities, request,
                    "claims of the identities");
    list_repeat_first(request, &request->identities, 2049);
    call_is_refused(world, RPC_alloc_sign_identities, request, "accepts 2048 entries");
}

static void size_of_a_node_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_node_register_request *request = registration_new(world, toy_new(world));
    struct nm_node *node = request->node;
    const char **labels[] = { &node->name, &node->datacenter, &node->node_class };
    const char *huge = long_text_new(request, 8u << 20);

    for (size_t i = 0; i < NM_COUNT(labels); i++) {
        *labels[i] = long_text_new(request, 1025);
        call_is_refused(world, RPC_node_register, request, "can each have 1024 bytes");
        *labels[i] = long_text_new(request, 1024);
        world_call(world, RPC_node_register, request);
    }
    node->resources = nm_value_str(nm_arena_of(request), huge);
    call_is_refused(world, RPC_node_register, request, "accepts 8388608 bytes");
    node->resources = NULL;
    nm_map_set(nm_arena_of(request), &node->meta, "key", huge);
    call_is_refused(world, RPC_node_register, request, "accepts 8388608 bytes");
}

static void addresses_do_not_multiply_reserved_ports(void **state)
{
    struct world *world = *state;
    struct nm_node_register_request *request = registration_new(world, toy_new(world));
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_node_reserved_resources *reserved =
        NM_NEW(arena, nm_node_reserved_resources);
    nm_list *networks = &request->node->node_resources->networks;

    request->node->reserved_resources = reserved;
    reserved->networks = NM_NEW(arena, nm_node_reserved_network_resources);
    nm_list_push(arena, networks, NM_NEW(arena, nm_network_resource));
    list_repeat_first(request, networks, 2049);
    call_is_refused(world, RPC_node_register, request, "2048 addresses");
    reserved->networks->reserved_host_ports = nm_arena_printf(arena, "%1000d", 22);
    networks->n = 200;
    call_is_refused(world, RPC_node_register, request, "bytes of reserved_ports");
    networks->n = 100;
    world_call(world, RPC_node_register, request);
}

static void repeated_upstreams_do_not_multiply_the_answer(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *id = job_place(world, "large", toy, "'Count':1");
    struct nm_service_registration_upsert_request *registration = request_from_json(
        world, RPC_service_upsert, toy->secret,
        "{'Services':[{'ID':'long','ServiceName':'long','Namespace':'default',"
        "'JobID':'large','AllocID':'%s','NodeID':'%s'}]}",
        id, toy->id);
    struct nm_service_registration *service = registration->services.v[0];
    struct nm_mesh_view_request *request = request_from_json(
        world, RPC_mesh_view, toy->secret,
        "{'AllocID':'%s','Upstreams':[{'Namespace':'default','Name':'long'}]}", id);
    const struct nm_mesh_view_response *answer;

    service->proxy = NM_NEW(nm_arena_of(registration), nm_mesh_endpoint);
    service->proxy->address = long_text_new(registration, 128u << 10);
    world_call(world, RPC_service_upsert, registration);
    list_repeat_first(request, &request->upstreams, 2);
    answer = world_call(world, RPC_mesh_view, request);
    assert_int_equal(NM_AT(nm_mesh_upstream, answer->upstreams, 1)->endpoints.n, 1);
    list_repeat_first(request, &request->upstreams, 256);
    call_is_refused(world, RPC_mesh_view, request, "repeated upstreams");
}

/* With the huge report, the 12 honest ones would fill more than one log entry. */
static void huge_report_destroys_no_report_of_another_node(void **state)
{
    struct world *world = *state;
    const struct toy *attacker = toy_new(world), *victim = toy_new(world);
    const char *id = job_place(world, "honest", victim, "'Count':1");
    struct nm_alloc_update_request *huge =
        request_from_json(world, RPC_node_update_alloc, attacker->secret,
                          "{'Alloc':[{'ID':'%s','ClientStatus':'running'}]}",
                          job_place(world, "hostile", attacker, "'Count':1"));
    struct nm_alloc_update_request *honest =
        request_from_json(world, RPC_node_update_alloc, victim->secret,
                          "{'Alloc':[{'ID':'%s','ClientStatus':'complete'}]}", id);
    struct nm_alloc *last = NM_COPY(nm_arena_of(honest), nm_alloc, honest->alloc.v[0]);

    last->id = job_place(world, "last", victim, "'Count':1");
    list_repeat_first(honest, &honest->alloc, 11);
    nm_list_push(nm_arena_of(honest), &honest->alloc, last);
    NM_AT(nm_alloc, huge->alloc, 0)->client_description = long_text_new(huge, 33u << 20);
    rpc_local(world->rpc, RPC_node_update_alloc, huge, ignore_answer, NULL);
    world_call(world, RPC_node_update_alloc, honest);
    assert_string_equal(store_alloc(world->server->store, id)->client_status, "complete");
}

static void report_fails_if_any_of_its_batches_fails(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *first = job_place(world, "first", toy, "'Count':1");
    const char *last = job_place(world, "last", toy, "'Count':1");
    struct nm_alloc_update_request *request =
        request_from_json(world, RPC_node_update_alloc, toy->secret,
                          "{'Alloc':[{'ID':'%s','ClientStatus':'complete'},"
                          "{'ID':'%s','ClientStatus':'complete'}]}",
                          first, last);

    NM_AT(nm_alloc, request->alloc, 0)->client_description =
        long_text_new(request, 33u << 20);
    world_send(world, RPC_node_update_alloc, request);
    assert_null(world_await(world));
    assert_string_not_equal(store_alloc(world->server->store, first)->client_status,
                            "complete");
    assert_string_equal(store_alloc(world->server->store, last)->client_status,
                        "complete");
}

static void refusals_count(const struct nm_error *error, void *response, void *count)
{
    (void)response;
    *(unsigned *)count += error && error->http == 429;
}

static void unanswered_calls_of_a_node_are_limited(void **state)
{
    struct world *world = *state;
    const struct toy *attacker = toy_new(world), *victim = toy_new(world);
    struct nm_node_specific_request *query = request_from_json(
        world, RPC_node_get_client_allocs, attacker->secret,
        "{'NodeID':'%s','SecretID':'%s'}", attacker->id, attacker->secret);
    const void *change =
        request_from_json(world, RPC_node_update_status, attacker->secret,
                          "{'NodeID':'%s','Status':'initializing'}", attacker->id);
    unsigned refused = 0;

    for (int i = 0; i < 70; i++)
        rpc_local(world->rpc, RPC_node_update_status, change, refusals_count, &refused);
    SEND(world, RPC_node_update_status, victim->secret,
         "{'NodeID':'%s','Status':'ready'}", victim->id);
    world_advance(world, NM_SECOND);
    assert_int_equal(refused, 70 - 64);

    refused = 0;
    query->opt.min_query_index = UINT32_MAX;
    query->opt.max_query_time.ns = 2 * NM_SECOND;
    query->opt.prefix = long_text_new(query, 512u << 10);
    for (int i = 0; i < 70; i++)
        rpc_local(world->rpc, RPC_node_get_client_allocs, query, refusals_count,
                  &refused);
    world_call(world, RPC_node_update_status, change);
    world_advance(world, 3 * NM_SECOND);
    assert_int_equal(refused, 70 - 64);
}

static void rate_of_a_node_is_limited(void **state)
{
    struct world *world = *state;
    const struct toy *attacker = toy_new(world), *victim = toy_new(world);
    const void *heartbeat =
        request_from_json(world, RPC_node_update_status, attacker->secret,
                          "{'NodeID':'%s','Status':'ready'}", attacker->id);
    unsigned refused = 0;

    for (int i = 0; i < 500; i++) {
        rpc_local(world->rpc, RPC_node_update_status, heartbeat, refusals_count,
                  &refused);
        world_advance(world, NM_SECOND / 1000);
    }
    assert_in_range(refused, 100, 310); /* the calls can fall into two periods */
    SEND(world, RPC_node_update_status, victim->secret,
         "{'NodeID':'%s','Status':'ready'}", victim->id);
    world_advance(world, 5 * NM_SECOND);
    world_call(world, RPC_node_update_status, heartbeat);
}

static void system_job_run(struct world *world, int number, const struct toy *toy)
{
    _cleanup_free_ char *id = nm_asprintf("system%d", number);
    struct nm_job_register_request *job = job_request_new(world, id, toy, "'Count':1");

    job->job->type = "system";
    NM_AT(nm_task_group, job->job->task_groups, 0)->reschedule_policy = NULL;
    world_call(world, RPC_job_register, job);
    world_advance(world, NM_SECOND);
}

static const struct nm_node_update_response *
toy_set_status(struct world *world, const struct toy *toy, const char *status)
{
    return SEND(world, RPC_node_update_status, toy->secret,
                "{'NodeID':'%s','Status':'%s'}", toy->id, status);
}

static void evaluations_for_changes_of_a_node_are_limited(void **state)
{
    struct world *world = *state;
    struct toy *attacker = toy_new(world), *victim = toy_new(world);

    for (int i = 0; i < 20; i++)
        system_job_run(world, i, attacker);
    for (int i = 0; i < 150; i++) {
        toy_set_status(world, attacker, "initializing");
        if (i % 2)
            toy_set_status(world, attacker, "ready");
        else
            toy_register(world, attacker);
        world_advance(world, NM_SECOND / 10);
    }
    /* The scheduler adds blocked evaluations for the jobs that do not fit. */
    assert_in_range(store_count(world->server->store, STORE_EVALS), 1000, 1800);
    toy_set_status(world, victim, "initializing");
    assert_int_equal(toy_set_status(world, victim, "ready")->eval_ids.n, 20);

    /* The last change is evaluated later. */
    world_advance(world, NM_SECOND);
    assert_int_equal(toy_set_status(world, attacker, "down")->eval_ids.n, 0);
    assert_int_equal(job_count_running(world, "system0", 0), 1);
    world_advance(world, NM_MINUTE);
    assert_int_equal(job_count_running(world, "system0", 0), 0);
}

static void evaluations_for_reports_are_limited(void **state)
{
    static const char *const statuses[] = { "failed", "complete" };
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *other = job_place(world, "own", toy, "'Count':1");
    const void *reports[2];
    unsigned refused = 0;

    system_job_run(world, 0, toy);
    for (int i = 0; i < 2; i++)
        reports[i] = request_from_json(world, RPC_node_update_alloc, toy->secret,
                                       "{'Alloc':[{'ID':'%s','ClientStatus':'%s'}]}",
                                       job_first_alloc(world, "default", "system0")->id,
                                       statuses[i]);
    /* The first result stays, so no later report of a failure counts as repeated. */
    world_call(world, RPC_node_update_alloc, reports[1]);
    for (int round = 0; round < 4; round++) {
        for (int i = 0; i < 2000; i++)
            rpc_local(world->rpc, RPC_node_update_alloc, reports[0], refusals_count,
                      &refused);
        world_advance(world, NM_SECOND / 2);
    }
    assert_in_range(store_count(world->server->store, STORE_EVALS), 1, 6100);
    assert_true(refused > 0);
    toy_set_status(world, toy, "ready");
    SEND(world, RPC_node_update_alloc, toy->secret,
         "{'Alloc':[{'ID':'%s','ClientStatus':'failed'}]}", other);
}

/* The first end is free, and a concurrent report of "lost" undoes it. */
static void undone_ends_are_limited(void **state)
{
    static const char *const statuses[] = { "failed", "lost" };
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const void *reports[2];
    unsigned refused = 0;

    system_job_run(world, 0, toy);
    for (int i = 0; i < 2; i++)
        reports[i] = request_from_json(world, RPC_node_update_alloc, toy->secret,
                                       "{'Alloc':[{'ID':'%s','ClientStatus':'%s'}]}",
                                       job_first_alloc(world, "default", "system0")->id,
                                       statuses[i]);
    world_call(world, RPC_node_update_alloc, reports[1]);
    for (int round = 0; round < 4; round++) {
        assert_int_equal(refused, 0);
        for (int i = 0; i < 1600; i++)
            rpc_local(world->rpc, RPC_node_update_alloc, reports[i > 0], refusals_count,
                      &refused);
        world_advance(world, NM_SECOND / 2);
    }
    assert_true(refused > 0);
}

static void services_of_an_allocation_are_limited(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_service_registration_upsert_request *request =
        request_from_json(world, RPC_service_upsert, toy->secret, SERVICE, "first", "",
                          toy->id, job_place(world, "own", toy, "'Count':1"));
    struct nm_service_registration *service = request->services.v[0];

    service->address = long_text_new(request, 6u << 20);
    world_call(world, RPC_service_upsert, request);
    service->id = "second";
    world_call(world, RPC_service_upsert, request);
    world_call(world, RPC_service_upsert, request);
    service->id = "third";
    call_is_refused(world, RPC_service_upsert, request, "exceed 16 MiB");
    assert_null(store_service(world->server->store, "default", "third"));
}

static void deep_value_in_a_report_does_not_fail_the_batch(void **state)
{
    struct world *world = *state;
    struct nm_alloc_update_request *request = request_from_json(
        world, RPC_node_update_alloc, world->toy[0].secret,
        "{'Alloc':[{'ID':'%s','ClientStatus':'running'}]}", tokens.alloc->id);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_value *value = nm_value_map(arena);

    for (int depth = 0; depth < 60; depth++) {
        struct nm_value *outer = nm_value_map(arena);

        nm_value_put(arena, outer, "key", value);
        value = outer;
    }
    NM_AT(nm_alloc, request->alloc, 0)->services = value;
    world_call(world, RPC_node_update_alloc, request);
}

/* The machine was switched off and collected, and returns after 'nomad cluster renew'. */
static void ban_includes_the_certificate_from_before_a_purge(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_node_register_request *registration = registration_new(world, toy);

    registration->opt.auth_token = "";
    registration->node->machine_id = "old";
    world_call(world, RPC_node_register, registration);
    SEND(world, RPC_node_deregister, MANAGEMENT_TOKEN, "{'NodeID':'%s'}", toy->id);
    registration->node->machine_id = "new";
    world_call(world, RPC_node_register, registration);
    SEND(world, RPC_node_deregister, MANAGEMENT_TOKEN, "{'NodeID':'%s','Ban':true}",
         toy->id);
    assert_non_null(store_machine_ban(world->server->store, "new"));
    assert_non_null(store_machine_ban(world->server->store, "old"));
}

/* Another version of the program has accepted the second policy of the token. */
static void stored_policy_never_loses_its_denials(void **state)
{
    static const struct {
        const char *block;
        bool is_readable;
    } rows[] = {
        { "sentinel { policy = \"read\" capabilities = [\"list\"] }", true },
        { "sentinel { policy = \"read\" capabilities = \"list\" }", true },
        { "operator { capabilities = [\"future\"] }", false },
    };
    struct world *world = *state;
    const struct nm_acl_token_upsert_response *created;
    _cleanup_free_ char *token = NULL;

    free(token_create_client(world, "wide",
                             "node { policy = \"read\" } quota { policy = \"read\" }"));
    free(token_create_client(world, "narrow", "node { policy = \"deny\" }"));
    created = SEND(world, RPC_acl_token_upsert, MANAGEMENT_TOKEN,
                   "{'Tokens':[{'Type':'client','Policies':['wide','narrow']}]}");
    token = nm_strdup(NM_AT(nm_acl_token, created->tokens, 0)->secret_id);
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_acl_policy_upsert_request *request = request_from_json(
            world, RPC_acl_policy_upsert, "", "{'Policies':[{'Name':'narrow'}]}");

        NM_AT(nm_acl_policy, request->policies, 0)->rules = nm_arena_printf(
            nm_arena_of(request), "node { policy = \"deny\" } %s", rows[i].block);
        server_propose(world->server, FSM_acl_policies_upsert,
                       &nm_acl_policy_upsert_request_schema, request, NULL, NULL);
        world_advance(world, NM_SECOND);
        DENIED(world, RPC_node_list, token, "{}");
        if (rows[i].is_readable)
            SEND(world, RPC_quota_list, token, "{}");
        else
            DENIED(world, RPC_quota_list, token, "{}");
    }
}

static void long_reports_are_shortened(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *id = job_place(world, "long", toy, "'Count':1");
    struct nm_alloc_update_request *request = request_from_json(
        world, RPC_node_update_alloc, toy->secret,
        "{'Alloc':[{'ID':'%s','ClientStatus':'complete','TaskStates':{'t':{'State':"
        "'dead','Events':[{'Type':'Terminated','ExitCode':3}]},'unknown':{}}}]}",
        id);
    const struct nm_alloc *alloc = request->alloc.v[0];
    struct nm_task_state *task = nm_dict_get(&alloc->task_states, "t");
    struct nm_task_event *event = task->events.v[0];
    _cleanup_(nm_buf_done) struct nm_buf stored = { 0 };

    task->result = long_text_new(request, 4096);
    event->message = event->driver_error = long_text_new(request, 10000);
    nm_map_set(nm_arena_of(request), &event->details, event->message, event->message);
    list_repeat_first(request, &task->events, 100);
    world_call(world, RPC_node_update_alloc, request);
    alloc = store_alloc(world->server->store, id);
    nm_msgpack_encode(&nm_alloc_schema, alloc, &stored);
    assert_in_range(stored.n, 1, 128u << 10);
    assert_string_equal(alloc->client_status, "complete");
    assert_int_equal(alloc->task_states.n, 1);
    task = alloc->task_states.v[0];
    assert_int_equal(strlen(task->result), 4096);
    assert_int_equal(NM_AT(nm_task_event, task->events, 0)->exit_code, 3);
}

static void long_report_keeps_all_services(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *id = job_place(world, "long", toy, "'Count':1");
    struct nm_alloc_update_request *request =
        request_from_json(world, RPC_node_update_alloc, toy->secret,
                          "{'Alloc':[{'ID':'%s','ClientStatus':'running'}]}", id);
    struct nm_arena *arena = nm_arena_of(request);
    nomad_map *states = &NM_AT(nm_alloc, request->alloc, 0)->service_states;

    for (int i = 0; i < 2048; i++)
        nm_map_add(arena, states, nm_arena_printf(arena, "catalog/%0256d", i), "passing");
    states->n = 512;
    world_call(world, RPC_node_update_alloc, request);
    assert_int_equal(store_alloc(world->server->store, id)->service_states.n, 512);
    states->n = 2048; /* No group has so many. */
    world_send(world, RPC_node_update_alloc, request);
    assert_null(world_await(world));
}

static void repeated_failure_creates_one_evaluation(void **state)
{
    static const char *const types[] = { "system", "service" };
    struct world *world = *state;
    const struct store *store = world->server->store;
    const struct toy *toy = toy_new(world);

    for (size_t i = 0; i < NM_COUNT(types); i++) {
        struct nm_job_register_request *job =
            job_request_new(world, types[i], toy, "'Count':1");
        struct nm_alloc_update_request *report;
        size_t before;

        job->job->type = types[i];
        NM_AT(nm_task_group, job->job->task_groups, 0)->reschedule_policy = NULL;
        world_call(world, RPC_job_register, job);
        world_advance(world, 2 * NM_SECOND);
        report = request_from_json(world, RPC_node_update_alloc, toy->secret,
                                   "{'Alloc':[{'ID':'%s','ClientStatus':'failed'}]}",
                                   job_first_alloc(world, "default", types[i])->id);
        list_repeat_first(report, &report->alloc, 50);
        before = store_count(store, STORE_EVALS);
        for (int round = 0; round < 8; round++) {
            world_call(world, RPC_node_update_alloc, report);
            world_advance(world, 500 * NM_MILLISECOND);
        }
        /* The scheduler can add one for a delayed replacement. */
        assert_in_range(store_count(store, STORE_EVALS) - before, 1, 2);
        world_advance(world, NM_MINUTE);
        assert_int_equal(job_count_running(world, types[i], 0), 1);
    }
}

static void dispatch_follows_the_highest_priority(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *job =
        job_request_new(world, "parent", &world->toy[0], "'Count':1");
    const void *dispatch = request_from_json(world, RPC_job_dispatch, MANAGEMENT_TOKEN,
                                             "{'JobID':'parent','Priority':150}");

    job->job->parameterized_job = NM_NEW(nm_arena_of(job), nm_parameterized_job_config);
    world_call(world, RPC_job_register, job);
    world->admission.priority_max = 149;
    call_is_refused(world, RPC_job_dispatch, dispatch, "between [1, 149]");
    world->admission.priority_max = 150;
    world_call(world, RPC_job_dispatch, dispatch);
}

/* Creates a copy of a foreign allocation, as a plan would. */
static void foreign_alloc_add(struct world *world, const char *id)
{
    struct nm_alloc *alloc = world_keep(world, NM_COPY(NULL, nm_alloc, tokens.other));
    struct nm_apply_plan_results_request *plan =
        REQ(world, nm_apply_plan_results_request);

    alloc->id = id;
    alloc->namespace = "other";
    alloc->client_status = "running";
    nm_list_push(nm_arena_of(plan), &plan->allocs_updated, alloc);
    server_propose(world->server, FSM_apply_plan_results,
                   &nm_apply_plan_results_request_schema, plan, NULL, NULL);
}

static void waiting_for_an_id_grants_no_right(void **state)
{
    struct world *world = *state;
    const char *callers[] = { tokens.text[TOKEN_CLIENT], world->toy[0].secret };

    for (size_t i = 0; i < NM_COUNT(callers); i++) {
        struct nm_alloc_specific_request *request =
            request_from_json(world, RPC_alloc_get_alloc, callers[i],
                              "{'AllocID':'00000000-0000-4000-8000-%012zu'}", i);

        request->opt.min_query_index = store_latest_index(world->server->store);
        world_send(world, RPC_alloc_get_alloc, request);
        world_advance(world, NM_SECOND);
        assert_false(world->answered);
        foreign_alloc_add(world, request->alloc_id);
        world_await(world);
        assert_non_null(store_alloc(world->server->store, request->alloc_id));
        assert_null(world->resp);
    }
}

static void deletion_of_an_unknown_id_stays_out_of_the_log(void **state)
{
    struct world *world = *state;
    uint64_t index = store_latest_index(world->server->store);

    DENIED(world, RPC_service_delete_by_id, world->toy[0].secret,
           "{'ID':'_nomad-task-%s-later'}", tokens.other->id);
    call_is_refused(world, RPC_volume_claim_delete,
                    request_from_json(world, RPC_volume_claim_delete, MANAGEMENT_TOKEN,
                                      "{'ClaimID':'later'}"),
                    "does not exist");
    assert_int_equal(store_latest_index(world->server->store), index);
}

static void unreadable_policy_still_denies_own_variables(void **state)
{
    struct world *world = *state;
    const char *token = tokens.text[TOKEN_WORKLOAD];
    struct nm_acl_policy_upsert_request *request = request_from_json(
        world, RPC_acl_policy_upsert, "",
        "{'Policies':[{'Name':'narrow','JobACL':{'Namespace':'default'}}]}");

    SEND(world, RPC_variables_read, token, "{'Path':'nomad/jobs'}");
    NM_AT(nm_acl_policy, request->policies, 0)->rules =
        "namespace \"default\" { variables { path \"nomad/jobs\" { capabilities = "
        "[\"deny\"] } } } operator { capabilities = [\"future\"] }";
    server_propose(world->server, FSM_acl_policies_upsert,
                   &nm_acl_policy_upsert_request_schema, request, NULL, NULL);
    world_advance(world, NM_SECOND);
    DENIED(world, RPC_variables_read, token, "{'Path':'nomad/jobs'}");
}

static void node_reads_no_policy(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *token =
        token_create_client(world, "wide", "node { policy = \"read\" }");

    SEND(world, RPC_acl_policies_get, token, "{'Names':['wide','unknown']}");
    DENIED(world, RPC_acl_policies_get, world->toy[0].secret, "{'Names':['wide']}");
}

static void finished_allocation_gets_no_service(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    const char *id = job_place(world, "own", toy, "'Count':1");

    SEND(world, RPC_node_update_alloc, toy->secret,
         "{'Alloc':[{'ID':'%s','ClientStatus':'complete'}]}", id);
    SEND(world, RPC_service_upsert, toy->secret, SERVICE, "late", "", toy->id, id);
    assert_null(store_service(world->server->store, "default", "late"));
}

static void large_jobs_are_delivered_in_parts(void **state)
{
    struct world *world = *state;
    const struct toy *toy = toy_new(world);
    struct nm_node_register_request *node = registration_new(world, toy);
    struct nm_job_register_request *job = job_request_new(world, "big", toy, "'Count':5");
    struct nm_allocs_get_request *request =
        request_from_json(world, RPC_alloc_get_allocs, toy->secret, "{}");
    const struct nm_task_group *group = job->job->task_groups.v[0];
    const struct nm_allocs_get_response *answer;
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    nm_map_set(nm_arena_of(node), &node->node->attributes, "nomad.revision", "0.1.0");
    world_call(world, RPC_node_register, node);
    nm_map_add(nm_arena_of(job), &NM_AT(nm_task, group->tasks, 0)->env, "A",
               long_text_new(job, 7u << 20));
    world_call(world, RPC_job_register, job);
    world_advance(world, 2 * NM_SECOND);
    allocs = store_allocs_by_job(world->server->store, "default", "big");
    while ((alloc = store_next(&allocs)) != NULL)
        nm_strings_push(nm_arena_of(request), &request->alloc_ids, alloc->id);
    answer = world_call(world, RPC_alloc_get_allocs, request);
    assert_int_equal(request->alloc_ids.n, 5);
    assert_int_equal(answer->allocs.n, 4);
}

static bool policy_applies_to_jobs(const char *operation, void *arg)
{
    (void)arg;
    return nm_streq(operation, "job.register");
}

struct held_question {
    policy_verdict_cb *on_verdict;
    void *arg;
};

static void policy_hold(const struct policy_question *question, policy_verdict_cb *cb,
                        void *cb_arg, void *held)
{
    (void)question;
    *(struct held_question *)held = (struct held_question){ cb, cb_arg };
}

/* A registration ignores its member Eval, which names a deployment of the victim. */
static void foreign_deployment_takes_no_turn_of_its_namespace(void **state)
{
    static const char members[] = "'Name':'a','Type':'batch','TaskGroups':[{'Name':'g',"
                                  "'Tasks':[{'Name':'t','Driver':'mock'}]}]";
    struct world *world = *state;
    struct store *store = world->server->store;
    _cleanup_free_ char *stranger = token_create_client(
        world, "stranger", "namespace \"other\" { policy = \"write\" }");
    _cleanup_unref_ struct nm_deployment *deployment = NM_MAKE(nm_deployment);
    _cleanup_free_ char *owner = token_create_client(
        world, "owner", "namespace \"default\" { policy = \"write\" }");
    struct held_question held = { 0 };
    void *request;

    SEND(world, RPC_namespace_upsert, tokens.text[TOKEN_MANAGEMENT],
         "{'Namespaces':[{'Name':'other'}]}");
    SEND(world, RPC_job_register, owner, "{'Job':{'ID':'victim',%s}}", members);
    world_advance(world, NM_SECOND);
    nm_arena_get(nm_arena_of(store_job_version(store, "default", "victim", 0)), 4 << 20);
    deployment->id = "72000000-0000-4000-8000-000000000000";
    deployment->namespace = "default";
    deployment->job_id = "victim";
    deployment->status = "successful";
    store_begin(store, store_latest_index(store));
    store_put(store, STORE_DEPLOYMENTS, deployment);
    store_end(store);
    endpoints_set_policy(world->server, &(struct endpoints_policy){
                                            policy_applies_to_jobs, policy_hold, &held });
    request = request_from_json(
        world, RPC_job_register, stranger,
        "{'Eval':{'DeploymentID':'%s'},'Job':{'ID':'a','Namespace':'other',%s}}",
        deployment->id, members);
    request_set_namespace(rpc_method(RPC_job_register), request, "other");
    world_send(world, RPC_job_register, request);
    world_advance(world, NM_SECOND);
    assert_non_null(held.on_verdict);
    SEND(world, RPC_job_deregister, owner, "{'JobID':'victim'}");
    held.on_verdict(&(struct policy_verdict){ 0 }, held.arg);
    world_advance(world, NM_SECOND);
}

static void allocs_pack(struct store *store)
{
    struct store_iter it = store_allocs(store, NULL);
    const struct store_alloc *row;

    while ((row = store_next_alloc(&it)) != NULL)
        store_alloc_pack(row);
}

static void history_is_unpacked_within_a_limit(void **state)
{
    enum { COUNT = 140 };
    static const char owner[] = "71000000-0000-4000-8000-000000000000";
    static char text[1 << 20];
    struct world *world = *state;
    struct store *store = world->server->store;
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);
    const char *tenant = tokens.text[TOKEN_CLIENT];
    _cleanup_free_ char *reader = token_create_client(
        world, "reader",
        "node { policy = \"read\" } namespace \"*\" { policy = \"read\" }");
    struct nm_alloc_list_request *request =
        request_from_json(world, RPC_alloc_list, tenant, "{}");
    const struct nm_alloc_list_response *list;
    size_t kept = world->kept_n;

    memset(text, 'x', sizeof text - 1);
    options->namespace_bytes_max = 256 << 20;
    for (int i = 0; i < COUNT; i++) {
        _cleanup_unref_ struct nm_alloc *alloc = NM_MAKE(nm_alloc);

        alloc->id =
            nm_arena_printf(nm_arena_of(alloc), "70000000-0000-4000-8000-%012d", i);
        alloc->namespace = "default";
        alloc->job_id = "long";
        alloc->node_id = alloc->eval_id = owner;
        alloc->client_description = text;
        store_begin(store, store_latest_index(store));
        store_put(store, STORE_ALLOCS, alloc);
        store_end(store);
    }
    allocs_pack(store);
    world_send(world, RPC_alloc_list, request);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "per_page"));

    world_send(
        world, RPC_node_get_allocs,
        request_from_json(world, RPC_node_get_allocs, reader, "{'NodeID':'%s'}", owner));
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "per_page"));

    /* One job can be listed, unless other answers exceed the limit. */
    assert_non_null(SEND(world, RPC_job_allocations, tenant, "{'JobID':'long'}"));
    allocs_pack(store);
    world_send(world, RPC_job_allocations,
               request_from_json(world, RPC_job_allocations, tenant, "{'JobID':'long'}"));
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "try again"));
    world_send(
        world, RPC_eval_allocations,
        request_from_json(world, RPC_eval_allocations, reader, "{'EvalID':'%s'}", owner));
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "try again"));
    allocs_pack(store);
    world_release(world, kept);

    /* Open answers share the limit, except for short pages of other addresses. */
    request->opt.per_page = COUNT / 2;
    world_call(world, RPC_alloc_list, request);
    world_send(world, RPC_alloc_list, request);
    assert_null(world_await(world));
    request->opt.per_page = 3;
    for (int i = 0; i < COUNT / 5; i++) {
        _cleanup_free_ char *origin = nm_asprintf("10.0.0.%d:1", i);

        world->answered = false;
        rpc_local_for(origin, world->rpc, RPC_alloc_list, request, on_answer, world);
        assert_non_null(world_await(world));
    }
    world_send(world, RPC_alloc_list, request);
    assert_null(world_await(world));
    assert_int_equal(nm_error_http(&world->e), 429);
    world_release(world, kept);
    request->opt.per_page = COUNT / 2;
    world_call(world, RPC_alloc_list, request);

    list = SEND(world, RPC_alloc_list, MANAGEMENT_TOKEN, "{}");
    assert_true(list->allocations.n >= COUNT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        HOSTILE_TEST(volume_is_reserved_for_its_allocations),
        HOSTILE_TEST(node_recovers_only_its_own_claims),
        HOSTILE_TEST(node_cannot_falsify_a_controller),
        HOSTILE_TEST(node_cannot_add_a_controller),
        HOSTILE_TEST(controller_without_job_gets_no_mount_flags),
        HOSTILE_TEST(controller_without_job_needs_a_listed_pool),
        HOSTILE_TEST(hanging_volume_delays_others_once),
        HOSTILE_TEST(hanging_namespace_delays_others_once),
        HOSTILE_TEST(job_cannot_weaken_mount_options),
        HOSTILE_TEST(job_cannot_choose_the_source_of_a_mount),
        HOSTILE_TEST(rights_for_host_volumes_include_the_index),
        HOSTILE_TEST(services_of_other_nodes_stay),
        HOSTILE_TEST(finished_allocation_gets_no_identities),
        HOSTILE_TEST(node_cannot_choose_the_name_of_a_service),
        HOSTILE_TEST(node_cannot_choose_server_members),
        HOSTILE_TEST(repeated_ids_do_not_multiply_the_answer),
        HOSTILE_TEST(signatures_of_a_request_are_limited),
        HOSTILE_TEST(size_of_a_node_is_limited),
        HOSTILE_TEST(addresses_do_not_multiply_reserved_ports),
        HOSTILE_TEST(repeated_upstreams_do_not_multiply_the_answer),
        HOSTILE_TEST(huge_report_destroys_no_report_of_another_node),
        HOSTILE_TEST(report_fails_if_any_of_its_batches_fails),
        HOSTILE_TEST(unanswered_calls_of_a_node_are_limited),
        HOSTILE_TEST(rate_of_a_node_is_limited),
        HOSTILE_TEST(evaluations_for_changes_of_a_node_are_limited),
        HOSTILE_TEST(evaluations_for_reports_are_limited),
        HOSTILE_TEST(undone_ends_are_limited),
        HOSTILE_TEST(services_of_an_allocation_are_limited),
        HOSTILE_TEST(deep_value_in_a_report_does_not_fail_the_batch),
        HOSTILE_TEST(ban_includes_the_certificate_from_before_a_purge),
        HOSTILE_TEST(node_ends_only_its_own_drain),
        HOSTILE_TEST(filter_cannot_read_the_secret_of_a_node),
        HOSTILE_TEST(filter_needs_a_right_to_read_tasks),
        HOSTILE_TEST(filter_reads_only_what_the_list_shows),
        HOSTILE_TEST(external_context_needs_a_right_to_read_volumes),
        HOSTILE_TEST(snapshot_uses_the_plugin_of_the_volume),
        HOSTILE_TEST(deleted_deployment_shows_no_foreign_allocations),
        HOSTILE_TEST(plan_shows_only_what_the_caller_can_read),
        HOSTILE_TEST(identity_for_another_audience_is_no_token),
        HOSTILE_TEST(stored_policy_never_loses_its_denials),
        HOSTILE_TEST(long_reports_are_shortened),
        HOSTILE_TEST(long_report_keeps_all_services),
        HOSTILE_TEST(repeated_failure_creates_one_evaluation),
        HOSTILE_TEST(dispatch_follows_the_highest_priority),
        HOSTILE_TEST(waiting_for_an_id_grants_no_right),
        HOSTILE_TEST(unreadable_policy_still_denies_own_variables),
        HOSTILE_TEST(node_reads_no_policy),
        HOSTILE_TEST(large_jobs_are_delivered_in_parts),
        HOSTILE_TEST(finished_allocation_gets_no_service),
        HOSTILE_TEST(history_is_unpacked_within_a_limit),
        HOSTILE_TEST(foreign_deployment_takes_no_turn_of_its_namespace),
        HOSTILE_TEST(deletion_of_an_unknown_id_stays_out_of_the_log),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

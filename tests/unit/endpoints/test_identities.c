/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that tokens give no more access than intended. The tests repeat security faults
 * that Nomad had against a complete server; docs/internals/security.md lists them. */
#include "world.h"

#include "server/watchers.h"

#define MANAGEMENT_TOKEN "00000000-0000-4000-8000-0000000000aa"

/* ---- callers ----------------------------------------------------------------------- */

static void request_set_token(enum rpc_method_id id, void *req, const char *ns,
                              const char *token)
{
    const struct nomad_schema *schema = rpc_method(id)->req;
    struct nm_query_options *options =
        (void *)(uintptr_t)rpc_request_get_options(schema, req, &nm_query_options_schema);
    struct nm_write_options *write_options =
        (void *)(uintptr_t)rpc_request_get_options(schema, req, &nm_write_options_schema);

    if (options) {
        options->auth_token = token;
        options->namespace = ns;
    }
    if (write_options) {
        write_options->auth_token = token;
        write_options->namespace = ns;
    }
}

/* Calls a method with the management token, in the namespace "default". */
static const void *call_as_root(struct world *world, enum rpc_method_id id, void *req)
{
    request_set_token(id, req, "default", MANAGEMENT_TOKEN);
    return world_call(world, id, req);
}

/* Creates a policy, which belongs to the workloads of a job if one is named. */
static void policy_create(struct world *world, const char *name, const char *rules,
                          const struct nm_job_acl *job)
{
    struct nm_acl_policy_upsert_request *req = REQ(world, nm_acl_policy_upsert_request);
    struct nm_acl_policy *policy = NM_NEW(nm_arena_of(req), nm_acl_policy);

    policy->name = name;
    policy->rules = rules;
    if (job)
        policy->job_acl = NM_COPY(nm_arena_of(req), nm_job_acl, job);
    nm_list_push(nm_arena_of(req), &req->policies, policy);
    call_as_root(world, RPC_acl_policy_upsert, req);
}

/* Creates a token with these rules and returns it; ttl "": it does not expire. */
static const struct nm_acl_token *token_create(struct world *world, const char *name,
                                               const char *rules, const char *ttl)
{
    struct nm_acl_token_upsert_request *req = REQ(world, nm_acl_token_upsert_request);
    struct nm_acl_token *token = NM_NEW(nm_arena_of(req), nm_acl_token);
    const struct nm_acl_token_upsert_response *response;

    policy_create(world, name, rules, NULL);
    token->name = name;
    token->type = "client";
    token->expiration_ttl = ttl;
    nm_strings_push(nm_arena_of(req), &token->policies, name);
    nm_list_push(nm_arena_of(req), &req->tokens, token);
    response = call_as_root(world, RPC_acl_token_upsert, req);
    return response->tokens.v[0];
}

struct signing {
    char *text;
    bool done;
};

static void on_signed(void *arg, char **tokens, size_t count)
{
    struct signing *signing = arg;

    assert_int_equal(count, 1);
    signing->text = nm_strdup(tokens[0]);
    signing->done = true;
}

/* Returns the identity of the task of a job's allocation, as its node would get it; the
 * caller frees it.  ttl_ns 0: it does not expire. */
static char *workload_identity(struct world *world, const char *ns, const char *job,
                               int64_t ttl_ns)
{
    struct store_iter it = store_allocs_by_job(world->server->store, ns, job);
    const struct nm_alloc *alloc = store_next(&it);
    int64_t now = env_now(&world->node->env) / NM_SECOND;
    struct keyring_claims claims = {
        .aud = keyring_own_audience, .iat = now, .ns = ns, .job = job, .task = "t"
    };
    struct signing signing = { 0 };

    assert_non_null(alloc);
    claims.alloc = alloc->id;
    claims.exp = ttl_ns ? now + ttl_ns / NM_SECOND : 0;
    keyring_sign(world->server->keyring, &claims, 1, on_signed, &signing);
    while (!signing.done && sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND)) {
    }
    assert_non_null(signing.text);
    return signing.text;
}

static void service_job_run(struct world *world, const char *ns, const char *id)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_job *job = job_new_service(world, id, 1, "a", "{\"MaxParallel\":1}");

    job->namespace = ns;
    req->job = job;
    request_set_token(RPC_job_register, req, ns, MANAGEMENT_TOKEN);
    world_call(world, RPC_job_register, req);
    world_advance(world, 5 * NM_SECOND);
}

/* A server with a management token, the namespaces "default" and "other", and a node. */
static void world_add_objects(struct world *world)
{
    struct nm_acl_token_bootstrap_request *first =
        REQ(world, nm_acl_token_bootstrap_request);
    struct nm_namespace_upsert_request *req = REQ(world, nm_namespace_upsert_request);
    struct nm_namespace *ns = NM_NEW(nm_arena_of(req), nm_namespace);

    world_advance(world, 5 * NM_SECOND); /* wait for the first signing key */
    first->bootstrap_secret = MANAGEMENT_TOKEN;
    world_call(world, RPC_acl_bootstrap, first);
    ns->name = "other";
    nm_list_push(nm_arena_of(req), &req->namespaces, ns);
    call_as_root(world, RPC_namespace_upsert, req);
    toy_new(world);
}

/* ---- events ------------------------------------------------------------------------ */

struct listener {
    struct nm_buf text;
    bool ended;
};

static size_t listener_on_data(const void *data, size_t size, void *arg)
{
    nm_buf_put(&((struct listener *)arg)->text, data, size);
    return 0;
}

static void listener_on_end(const struct nm_error *error, void *arg)
{
    (void)error;
    ((struct listener *)arg)->ended = true;
}

static struct rpc_stream_call *listener_start(struct world *world,
                                              struct listener *listener, const char *ns,
                                              const char *topic, const char *token)
{
    static const struct rpc_stream_events events = { listener_on_data, listener_on_end };
    struct nm_event_stream_request *req = REQ(world, nm_event_stream_request);
    struct nm_arena *arena = nm_arena_of(req);

    req->topics.n = 1;
    req->topics.k = NM_GET_N(arena, 1, const char *);
    req->topics.v = NM_GET_N(arena, 1, nomad_strings);
    req->topics.k[0] = topic;
    nm_strings_push(arena, &req->topics.v[0], "*");
    req->opt.auth_token = token;
    req->opt.namespace = ns;
    return rpc_stream_local(world->rpc, RPC_event_stream, req, &events, listener);
}

static bool listener_received(struct listener *listener, const char *text)
{
    return strstr(nm_buf_cstr(&listener->text), text) != NULL;
}

/* "namespace=*" means all namespaces that the token can read (CVE-2025-0937). */
static void event_stream_contains_only_readable_namespaces(void **state)
{
    static struct listener
        listener; /* static, because it must outlive a test that fails */
    struct world *world = *state;
    const struct nm_acl_token *token;
    struct rpc_stream_call *call;

    world_add_objects(world);
    token =
        token_create(world, "reader", "namespace \"default\" { policy = \"read\" }", "");
    call = listener_start(world, &listener, "*", "Job", token->secret_id);
    world_advance(world, NM_SECOND);
    service_job_run(world, "other", "hidden");
    service_job_run(world, "default", "seen");
    assert_false(listener.ended);
    assert_true(listener_received(&listener, "\"Key\":\"seen\""));
    assert_false(listener_received(&listener, "hidden"));
    rpc_stream_cancel(call);
    world_advance(world, NM_SECOND);
    nm_buf_done(&listener.text);
}

/* A stream ends with the token that it began with, also if nothing else has changed:
 * CVE-2022-3867, and the same for the identity of a workload. */
static void event_stream_ends_when_the_token_expires(void **state)
{
    /* static, because they must outlive a test that fails */
    static struct listener token, workload;
    struct world *world = *state;
    static const struct nm_job_acl job = { .namespace = "default", .job_id = "web" };
    const struct nm_acl_token *acl_token;
    char *identity;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    policy_create(world, "listens", "namespace \"default\" { policy = \"read\" }", &job);
    acl_token = token_create(world, "reader",
                             "namespace \"default\" { policy = \"read\" }", "120s");
    identity = workload_identity(world, "default", "web", 120 * NM_SECOND);
    listener_start(world, &token, "default", "Job", acl_token->secret_id);
    listener_start(world, &workload, "default", "Job", identity);
    world_advance(world, 60 * NM_SECOND);
    assert_false(token.ended);
    assert_false(workload.ended);
    world_advance(world, 120 * NM_SECOND);
    assert_true(token.ended);
    assert_true(workload.ended);
    nm_buf_done(&token.text);
    nm_buf_done(&workload.text);
    free(identity);
}

/* ---- commands in tasks ------------------------------------------------------------- */

/* Asks the server as a node does before it starts a command. Older nodes send no task
 * (""). */
static bool exec_is_allowed(struct world *world, const char *token, const char *alloc_id,
                            const char *need, const char *task)
{
    struct nm_acl_allows_request *req = REQ(world, nm_acl_allows_request);

    req->need = need;
    req->alloc_id = alloc_id;
    req->task = task;
    request_set_token(RPC_acl_allows, req, "default", token);
    world_send(world, RPC_acl_allows, req);
    if (!world_await(world) && nm_error_http(&world->e) != 403)
        fail_msg("%s: %s", need, world->e.what);
    return world->resp != NULL;
}

/* A command in a raw_exec task can do everything on the node, so it needs
 * alloc-node-exec, whatever right the node names in its request. */
static void exec_in_raw_exec_needs_alloc_node_exec(void **state)
{
    static const struct {
        const char *need, *task;
        /* the result for a token that has alloc-exec but not alloc-node-exec */
        bool allowed;
    } rows[] = {
        { "ALLOC_EXEC", "t", true },         { "ALLOC_EXEC", "raw", false },
        { "ALLOC_EXEC", "", false },         { "ALLOC_NODE_EXEC", "t", false },
        { "ALLOC_NODE_EXEC", "raw", false },
    };
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    char few[NM_UUID_LEN + 1], all[NM_UUID_LEN + 1], alloc[NM_UUID_LEN + 1];
    const struct nm_alloc *placed;
    struct store_iter it;

    world_add_objects(world);
    req->job = job_from_json(
        world, "{\"ID\":\"web\",\"Name\":\"web\",\"Type\":\"service\","
               "\"Datacenters\":[\"dc1\"],\"TaskGroups\":[{\"Name\":\"g\","
               "\"Count\":1,\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"},"
               "{\"Name\":\"raw\",\"Driver\":\"raw_exec\"}]}]}");
    call_as_root(world, RPC_job_register, req);
    world_advance(world, 5 * NM_SECOND);
    it = store_allocs_by_job(world->server->store, "default", "web");
    placed = store_next(&it);
    assert_non_null(placed);
    strcpy(alloc, placed->id);
    strcpy(few,
           token_create(world, "few", "namespace \"default\" { policy = \"write\" }", "")
               ->secret_id);
    strcpy(all, token_create(world, "all",
                             "namespace \"default\" {\n policy = \"write\"\n "
                             "capabilities = [\"alloc-node-exec\"]\n}",
                             "")
                    ->secret_id);
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        if (exec_is_allowed(world, few, alloc, rows[i].need, rows[i].task) !=
            rows[i].allowed)
            fail_msg("%s, task \"%s\"", rows[i].need, rows[i].task);
        assert_true(exec_is_allowed(world, all, alloc, rows[i].need, rows[i].task));
        assert_true(
            exec_is_allowed(world, MANAGEMENT_TOKEN, alloc, rows[i].need, rows[i].task));
    }
}

/* ---- workloads --------------------------------------------------------------------- */

static bool variable_can_read(struct world *world, const char *token, const char *path)
{
    struct nm_variables_read_request *req = REQ(world, nm_variables_read_request);

    req->path = path;
    request_set_token(RPC_variables_read, req, "default", token);
    world_send(world, RPC_variables_read, req);
    if (!world_await(world) && nm_error_http(&world->e) != 403)
        fail_msg("%s: %s", path, world->e.what);
    return world->resp != NULL;
}

/* A workload lists the variables that it can read and no others (CVE-2022-3866). */
static void workload_lists_only_readable_variables(void **state)
{
    static const char *const paths[] = { "nomad/jobs/web", "nomad/jobs/web-2",
                                         "nomad/jobs/other", "open" };
    struct world *world = *state;
    struct nm_variables_list_request *list = REQ(world, nm_variables_list_request);
    const struct nm_variables_list_response *response;
    char *identity;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    for (size_t i = 0; i < NM_COUNT(paths); i++) {
        struct nm_variables_apply_request *req = REQ(world, nm_variables_apply_request);

        req->op = "set";
        req->var = NM_NEW(nm_arena_of(req), nm_variable_decrypted);
        req->var->path = paths[i];
        nm_map_set(nm_arena_of(req), &req->var->items, "k", "v");
        call_as_root(world, RPC_variables_apply, req);
    }
    identity = workload_identity(world, "default", "web", 0);
    request_set_token(RPC_variables_list, list, "*", identity);
    response = world_call(world, RPC_variables_list, list);
    assert_int_equal(response->data.n, 1);
    assert_string_equal(NM_AT(nm_variable_metadata, response->data, 0)->path,
                        "nomad/jobs/web");
    free(identity);
}

/* A policy can deny a workload access to the variables of its own job (CVE-2023-1296). */
static void policy_can_deny_own_variables(void **state)
{
    static const struct nm_job_acl job = { .namespace = "default", .job_id = "web" };
    struct world *world = *state;
    char *identity;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    identity = workload_identity(world, "default", "web", 0);
    assert_true(variable_can_read(world, identity, "nomad/jobs/web"));
    policy_create(world, "denies",
                  "namespace \"default\" { variables { path \"nomad/jobs/web\" { "
                  "capabilities = [\"deny\"] } } }",
                  &job);
    assert_false(variable_can_read(world, identity, "nomad/jobs/web"));
    assert_true(variable_can_read(world, identity, "nomad/jobs/web/g"));
    free(identity);
}

/* A policy for a job does not apply to jobs whose names begin with the same text
 * (CVE-2025-4922). */
static void job_policy_applies_to_exactly_one_job(void **state)
{
    static const struct {
        struct nm_job_acl of;
        bool applies;
    } policies[] = {
        { { .namespace = "default", .job_id = "web" }, true },
        { { .namespace = "default", .job_id = "web", .group = "g" }, true },
        { { .namespace = "default", .job_id = "web", .group = "g", .task = "t" }, true },
        { { .namespace = "default", .job_id = "we" }, false },
        { { .namespace = "default", .job_id = "web-2" }, false },
        { { .namespace = "def", .job_id = "web" }, false },
        { { .namespace = "other", .job_id = "web" }, false },
        { { .namespace = "default", .job_id = "web", .group = "gg" }, false },
        { { .namespace = "default", .job_id = "web", .group = "g", .task = "" }, true },
        { { .namespace = "default", .job_id = "web", .group = "g", .task = "tt" },
          false },
    };
    struct world *world = *state;
    char *identity;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    identity = workload_identity(world, "default", "web", 0);
    for (size_t i = 0; i < NM_COUNT(policies); i++) {
        char name[32], path[32], rules[200];

        snprintf(name, sizeof name, "p%zu", i);
        snprintf(path, sizeof path, "granted/%zu", i);
        snprintf(rules, sizeof rules,
                 "namespace \"default\" { variables { path \"%s\" { capabilities = "
                 "[\"read\"] } } }",
                 path);
        policy_create(world, nm_arena_str(nm_arena_of(world->kept[0]), name),
                      nm_arena_str(nm_arena_of(world->kept[0]), rules), &policies[i].of);
        if (variable_can_read(world, identity, path) != policies[i].applies)
            fail_msg("policy %zu: expected applies = %d", i, policies[i].applies);
    }
    free(identity);
}

/* Sets the members of the request that name an object to the IDs of this allocation and
 * its deployment, and lists to one element. */
static void request_fill(const struct nomad_schema *schema, void *req,
                         const struct nm_alloc *alloc)
{
    struct nm_arena *arena = nm_arena_of(req);

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        void *p = (char *)req + field->offset;

        if (nm_streq(field->api, "AllocID"))
            *(const char **)p = alloc->id;
        else if (nm_streq(field->api, "DeploymentID"))
            *(const char **)p = alloc->deployment_id;
        else if (field->kind == NOMAD_STRINGS)
            nm_strings_push(arena, p, "default");
        else if ((int)field->kind == NM_K_LIST)
            nm_list_push(arena, p, nm_new_(field->sub, arena));
    }
}

/* A workload without a policy cannot change anything (CVE-2023-1299). */
static void workload_without_policy_changes_nothing(void **state)
{
    struct world *world = *state;
    const struct nm_alloc *alloc;
    struct store_iter it;
    char *identity;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    identity = workload_identity(world, "default", "web", 0);
    it = store_allocs_by_job(world->server->store, "default", "web");
    alloc = world_keep(world, nm_ref_(store_next(&it)));
    assert_false(nm_empty(alloc->deployment_id));
    for (int id = 0; id < RPC_METHODS_N; id++) {
        const struct rpc_method *method = rpc_method((enum rpc_method_id)id);
        void *req;

        if (method->mode != RPC_WRITE || method->audience != RPC_USER ||
            nm_streq(method->capability, "NONE"))
            continue;
        req = world_keep(world, nm_make_(method->req));
        request_fill(method->req, req, alloc);
        request_set_token(method->id, req, "default", identity);
        world_send(world, method->id, req);
        if (world_await(world) || nm_error_http(&world->e) != 403)
            fail_msg("%s: %s", method->name, world->resp ? "succeeded" : world->e.what);
    }
    free(identity);
}

/* ---- nodes ------------------------------------------------------------------------- */

/* Registers the first node again with an identity as its token. Returns NULL if the
 * servers refuse it. */
static const struct nm_node_update_response *node_return(struct world *world,
                                                         const char *identity)
{
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(req);

    req->node =
        NM_COPY(arena, nm_node, store_node(world->server->store, world->toy[0].id));
    req->node->secret_id = world->toy[0].secret;
    req->opt.auth_token = nm_arena_str(arena, identity);
    world_send(world, RPC_node_register, req);
    return world_await(world);
}

static void node_registers_with_an_expired_identity(void **state)
{
    struct world *world = *state;
    int64_t now = env_now(&world->node->env) / NM_SECOND;
    struct keyring_claims claims = { .aud = keyring_own_audience,
                                     .iat = now,
                                     .exp = now + 60 };
    struct signing signing = { 0 };
    char *dot;

    toy_new(world);
    claims.node_id = world->toy[0].id;
    keyring_sign(world->server->keyring, &claims, 1, on_signed, &signing);
    while (!signing.done && sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND)) {
    }
    assert_non_null(signing.text);
    assert_true(nm_empty(node_return(world, signing.text)->signed_identity));
    world_advance(world, 120 * NM_SECOND);
    assert_false(nm_empty(node_return(world, signing.text)->signed_identity));
    dot = strrchr(signing.text, '.');
    dot[1] = dot[1] == 'A' ? 'B' : 'A';
    assert_null(node_return(world, signing.text));
    free(signing.text);
}

/* ---- search ------------------------------------------------------------------------ */

static void plugin_register(struct world *world)
{
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_csi_info *info = NM_NEW(arena, nm_csi_info);

    req->node =
        NM_COPY(arena, nm_node, store_node(world->server->store, world->toy[0].id));
    req->node->secret_id = world->toy[0].secret;
    info->plugin_id = "secret-storage";
    info->healthy = true;
    info->node_info = NM_NEW(arena, nm_csi_node_info);
    nm_dict_put(arena, &req->node->csi_node_plugins, info->plugin_id, info);
    req->opt.auth_token = world->toy[0].secret;
    world_call(world, RPC_node_register, req);
}

static bool search_finds(struct world *world, const char *token, const char *context)
{
    struct nm_search_request *req = REQ(world, nm_search_request);
    struct nm_buf text = { 0 };
    bool found;

    req->prefix = "secret";
    req->context = context;
    request_set_token(RPC_search_prefix, req, "default", token);
    world_send(world, RPC_search_prefix, req);
    if (world_await(world))
        nm_json_encode(&nm_search_response_schema, world->resp, NM_JSON_FULL, &text);
    found = strstr(nm_buf_cstr(&text), "secret-storage") != NULL;
    nm_buf_done(&text);
    return found;
}

/* A search returns the names of storage plugins only to callers with the right to see
 * plugins (CVE-2023-3300). */
static void search_hides_plugins_without_the_right(void **state)
{
    struct world *world = *state;
    const struct nm_acl_token *token;

    world_add_objects(world);
    plugin_register(world);
    token =
        token_create(world, "reader", "namespace \"default\" { policy = \"read\" }", "");
    for (int i = 0; i < 2; i++) {
        assert_true(search_finds(world, MANAGEMENT_TOKEN, i ? "plugins" : "all"));
        assert_false(search_finds(world, token->secret_id, i ? "plugins" : "all"));
    }
}

static void on_volume(void *arg, const struct nm_error *error, uint64_t index,
                      const struct fsm_result *res)
{
    (void)index;
    (void)res;
    assert_null(error);
    *(bool *)arg = true;
}

static void host_volume_create(struct world *world, const char *ns, const char *id)
{
    static bool done;
    struct nm_host_volume_create_request *req = REQ(world, nm_host_volume_create_request);
    struct nm_host_volume *volume = NM_NEW(nm_arena_of(req), nm_host_volume);

    volume->namespace = ns;
    volume->id = id;
    volume->name = "data";
    volume->node_id = world->toy[0].id;
    req->volume = volume;
    done = false;
    server_propose(world->server, FSM_host_volume_put,
                   &nm_host_volume_create_request_schema, req, on_volume, &done);
    world_advance(world, NM_SECOND);
    assert_true(done);
}

/* Returns true if a search in all namespaces returns the volume with this ID. */
static bool search_finds_volume(struct world *world, const char *token, const char *id,
                                bool fuzzy)
{
    struct nm_search_request *prefix = REQ(world, nm_search_request);
    struct nm_fuzzy_search_request *text = REQ(world, nm_fuzzy_search_request);
    enum rpc_method_id method = fuzzy ? RPC_search_fuzzy : RPC_search_prefix;
    void *req = fuzzy ? (void *)text : (void *)prefix;
    struct nm_buf found = { 0 };
    bool ret;

    prefix->prefix = text->text = nm_arena_strn(nm_arena_of(req), id, 8);
    prefix->context = text->context = "host_volumes";
    request_set_token(method, req, "*", token);
    world_call(world, method, req);
    nm_json_encode(rpc_method(method)->resp, world->resp, NM_JSON_FULL, &found);
    ret = strstr(nm_buf_cstr(&found), id) != NULL;
    nm_buf_done(&found);
    return ret;
}

/* The list of jobs in a node pool contains only jobs of namespaces in which the caller
 * has the right, whatever namespace the request names. */
static void pool_jobs_are_filtered_by_namespace(void **state)
{
    static const struct {
        const char *namespace;
        uint32_t jobs;
    } rows[] = { { "default", 1 }, { "other", 0 }, { "*", 1 } };
    struct world *world = *state;
    const struct nm_acl_token *token;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    service_job_run(world, "other", "hidden");
    token = token_create(world, "reader",
                         "namespace \"default\" { policy = \"read\" }\n"
                         "node_pool \"*\" { policy = \"read\" }",
                         "");
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_node_pool_jobs_request *req = REQ(world, nm_node_pool_jobs_request);
        const struct nm_node_pool_jobs_response *response;

        req->name = "default";
        request_set_token(RPC_node_pool_list_jobs, req, rows[i].namespace,
                          token->secret_id);
        response = world_call(world, RPC_node_pool_list_jobs, req);
        assert_int_equal(response->jobs.n, rows[i].jobs);
    }
}

/* A search in all namespaces checks the right for each object in its own namespace:
 * host-volume-read in one namespace does not show volumes of another one. */
static void search_checks_the_right_in_each_namespace(void **state)
{
    static const char seen[] = "11111111-0000-4000-8000-000000000001";
    static const char hidden[] = "22222222-0000-4000-8000-000000000002";
    struct world *world = *state;
    const struct nm_acl_token *token;

    world_add_objects(world);
    host_volume_create(world, "default", seen);
    host_volume_create(world, "other", hidden);
    token =
        token_create(world, "reader",
                     "namespace \"default\" { capabilities = [\"host-volume-read\"] }\n"
                     "namespace \"other\" { capabilities = [\"read-job\"] }",
                     "");
    for (int fuzzy = 0; fuzzy < 2; fuzzy++) {
        assert_true(search_finds_volume(world, MANAGEMENT_TOKEN, hidden, fuzzy));
        assert_false(search_finds_volume(world, token->secret_id, hidden, fuzzy));
        assert_true(search_finds_volume(world, token->secret_id, seen, fuzzy));
    }
}

/* ---- policy plugins ---------------------------------------------------------------- */

struct policy_plugin {
    bool may_override, leaked;
    int asked;
};

static bool policy_plugin_wants(const char *operation, void *arg)
{
    (void)operation;
    (void)arg;
    return true;
}

static void policy_plugin_ask(const struct policy_question *question,
                              policy_verdict_cb *cb, void *cb_arg, void *arg)
{
    struct policy_plugin *plugin = arg;
    struct nm_arena *arena = nm_arena_new();
    struct policy_verdict verdict = { .may_override = plugin->may_override };

    plugin->asked++;
    plugin->leaked |= strstr(question->object, MANAGEMENT_TOKEN) ||
                      strstr(question->before, MANAGEMENT_TOKEN) ||
                      strstr(question->token_accessor, MANAGEMENT_TOKEN) ||
                      strstr(question->token_name, MANAGEMENT_TOKEN);
    nm_strings_push(arena, &verdict.refusals, "no");
    cb(&verdict, cb_arg);
    nm_arena_free(arena);
}

/* A policy plugin never receives the caller's secret (CVE-2023-3299). A job can override
 * its refusal only if the operator allows that (CVE-2025-3744). */
static void policy_refusal_needs_an_allowed_override(void **state)
{
    struct world *world = *state;
    struct policy_plugin judge = { 0 };
    struct nm_job_deregister_request *stop;

    world_add_objects(world);
    service_job_run(world, "default", "web");
    endpoints_set_policy(
        world->server,
        &(struct endpoints_policy){ policy_plugin_wants, policy_plugin_ask, &judge });
    for (int i = 0; i < 4; i++) {
        struct nm_job_register_request *req = REQ(world, nm_job_register_request);

        judge.may_override = i & 1;
        req->policy_override = i & 2;
        req->job = job_new_service(world, "web", 1, "b", "null");
        request_set_token(RPC_job_register, req, "default", MANAGEMENT_TOKEN);
        world_send(world, RPC_job_register, req);
        if ((world_await(world) != NULL) != (i == 3))
            fail_msg("override %d, allowed %d: %s", i >> 1, i & 1,
                     world->resp ? "accepted" : world->e.what);
    }
    stop = REQ(world, nm_job_deregister_request);
    stop->job_id = "web";
    request_set_token(RPC_job_deregister, stop, "default", MANAGEMENT_TOKEN);
    call_fails(world, RPC_job_deregister, stop, 403, "refused by policy: no");
    /* The accepted update also asks about the stable version. */
    assert_int_equal(judge.asked, 6);
    assert_false(judge.leaked);
}

/* Several links to the same role or policy are stored once, and expiration_time overrides
 * expiration_ttl. */
static void repeated_role_links_are_stored_once(void **state)
{
    struct world *world = *state;
    struct nm_acl_roles_upsert_request *roles = REQ(world, nm_acl_roles_upsert_request);
    struct nm_acl_token_upsert_request *req = REQ(world, nm_acl_token_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_acl_role *role = NM_NEW(nm_arena_of(roles), nm_acl_role);
    struct nm_acl_token *token = NM_NEW(arena, nm_acl_token);
    const struct nm_acl_roles_upsert_response *made;
    const struct nm_acl_token_upsert_response *response;
    int64_t end;

    world_add_objects(world);
    policy_create(world, "reader", "namespace \"default\" { policy = \"read\" }", NULL);
    role->name = "readers";
    for (int i = 0; i < 2; i++) {
        struct nm_acl_role_policy_link *link =
            NM_NEW(nm_arena_of(roles), nm_acl_role_policy_link);

        link->name = "reader";
        nm_list_push(nm_arena_of(roles), &role->policies, link);
    }
    nm_list_push(nm_arena_of(roles), &roles->acl_roles, role);
    made = call_as_root(world, RPC_acl_role_upsert, roles);
    role = made->acl_roles.v[0];
    assert_int_equal(role->policies.n, 1);

    token->name = "t";
    token->type = "client";
    for (int i = 0; i < 3; i++) {
        struct nm_acl_token_role_link *role_link = NM_NEW(arena, nm_acl_token_role_link);

        role_link->name = i == 1 ? "readers" : "";
        role_link->id = i == 1 ? "" : nm_arena_str(arena, role->id);
        nm_list_push(arena, &token->roles, role_link);
    }
    end = env_now(&world->node->env) + 2 * NM_HOUR;
    token->expiration_ttl = "1h";
    token->expiration_time = nm_time_from_ns(end);
    NM_SET(nm_acl_token, token, expiration_time);
    nm_list_push(arena, &req->tokens, token);
    response = call_as_root(world, RPC_acl_token_upsert, req);
    token = response->tokens.v[0];
    assert_int_equal(token->roles.n, 1);
    assert_int_equal(nm_time_to_ns(token->expiration_time), end);
}

/* ---- caches of the state ----------------------------------------------------------- */

static bool token_is_valid(struct world *world, const char *token)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *claims;

    return keyring_verify(world->server->keyring, token, arena, &claims, NM_UNREAD) == 0;
}

static void root_key_on_stored(void *arg, const struct nm_error *error, uint64_t index,
                               const struct fsm_result *result)
{
    (void)arg;
    (void)index;
    (void)result;
    assert_null(error);
}

/* Makes the active key older than all limits, and waits until the leader replaces it. */
static void root_key_make_old(struct world *world)
{
    struct nm_keyring_upsert_request *request = REQ(world, nm_keyring_upsert_request);
    const char *id = keyring_active_id(world->server->keyring);
    struct nm_wrapped_root_keys *key = NM_COPY(nm_arena_of(request), nm_wrapped_root_keys,
                                               store_root_key(world->server->store, id));

    key->create_time -= 1000 * NM_HOUR;
    request->wrapped_root_keys = key;
    server_propose(world->server, FSM_root_keys_upsert, &nm_keyring_upsert_request_schema,
                   request, root_key_on_stored, NULL);
    world_advance(world, NM_MINUTE);
    assert_string_not_equal(keyring_active_id(world->server->keyring), key->key_id);
}

static void root_key_is_collected_after_its_allocations(void **state)
{
    struct world *world = *state;
    struct nm_node_update_status_request *heartbeat =
        REQ(world, nm_node_update_status_request);
    struct nm_job_deregister_request *stop = REQ(world, nm_job_deregister_request);
    const struct nm_node *node;
    struct store_iter nodes;
    _cleanup_free_ char *token = NULL;

    world_add_objects(world);
    service_job_run(world, "default", "old");
    token = workload_identity(world, "default", "old", 0);
    root_key_make_old(world);
    service_job_run(world, "default", "new");
    /* Give the node a new identity, because the old one would keep the key, too. */
    nodes = store_nodes(world->server->store, NULL);
    node = store_next(&nodes);
    heartbeat->node_id = nm_arena_str(nm_arena_of(heartbeat), node->id);
    heartbeat->status = "ready";
    heartbeat->opt.auth_token = nm_arena_str(nm_arena_of(heartbeat), node->secret_id);
    world_call(world, RPC_node_update_status, heartbeat);
    world_advance(world, 3 * NM_MINUTE);
    assert_true(token_is_valid(world, token));

    stop->job_id = "old";
    call_as_root(world, RPC_job_deregister, stop);
    world_advance(world, 3 * NM_MINUTE);
    assert_false(token_is_valid(world, token));
}

/* Two clusters can have different policies at the same index. */
static void rights_follow_a_replaced_state(void **state)
{
    static struct listener
        listener; /* static, because it must outlive a test that fails */
    struct world *world = *state;
    struct store *store = world->server->store, *other = store_new();
    struct nm_job_list_request *list;
    struct nm_acl_policy *policy;
    const struct nm_acl_token *token;

    world_add_objects(world);
    token =
        token_create(world, "reader", "namespace \"default\" { policy = \"read\" }", "");
    list = REQ(world, nm_job_list_request);
    request_set_token(RPC_job_list, list, "default", token->secret_id);
    world_call(world, RPC_job_list, list);
    listener_start(world, &listener, "default", "Job", token->secret_id);
    world_advance(world, NM_SECOND);
    assert_false(listener.ended);

    policy = NM_COPY(NULL, nm_acl_policy, store_acl_policy(store, "reader"));
    policy->rules = "node { policy = \"read\" }";
    store_begin(other, store_latest_index(store));
    store_put(other, STORE_ACL_POLICIES, policy);
    store_put(other, STORE_ACL_TOKENS,
              store_acl_token_by_secret(store, token->secret_id));
    for (int table = 0; table < STORE_TABLES; table++)
        store_set_index(other, table, store_index(store, table));
    store_end(other);
    nm_unref(policy);
    store_swap(store, other);
    assert_true(store_watch_fire_some(store, SIZE_MAX));
    call_fails(world, RPC_job_list, list, 403, "Permission denied");
    world_advance(world, NM_MINUTE);
    assert_true(listener.ended);
    store_swap(store, other);
    assert_true(store_watch_fire_some(store, SIZE_MAX));
    store_free(other);
    nm_buf_done(&listener.text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ACL_TEST(event_stream_contains_only_readable_namespaces),
        ACL_TEST(event_stream_ends_when_the_token_expires),
        ACL_TEST(exec_in_raw_exec_needs_alloc_node_exec),
        ACL_TEST(workload_lists_only_readable_variables),
        ACL_TEST(policy_can_deny_own_variables),
        ACL_TEST(job_policy_applies_to_exactly_one_job),
        ACL_TEST(workload_without_policy_changes_nothing),
        ACL_TEST(node_registers_with_an_expired_identity),
        ACL_TEST(root_key_is_collected_after_its_allocations),
        ACL_TEST(rights_follow_a_replaced_state),
        ACL_TEST(search_hides_plugins_without_the_right),
        ACL_TEST(search_checks_the_right_in_each_namespace),
        ACL_TEST(pool_jobs_are_filtered_by_namespace),
        ACL_TEST(policy_refusal_needs_an_allowed_override),
        ACL_TEST(repeated_role_links_are_stored_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

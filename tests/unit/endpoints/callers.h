/* SPDX-License-Identifier: Apache-2.0 */
/* Tokens of every kind, and a server with objects in two namespaces, for tests that call
 * all methods and check their authorization. All objects in namespace "other" contain the
 * text CANARY. */
#ifndef TESTS_ENDPOINTS_CALLERS_H
#define TESTS_ENDPOINTS_CALLERS_H

#include "world.h"

#include "model/kinds.h"
#include "server/watchers.h"

/* the secret ID of the management token */
#define MANAGEMENT_TOKEN "00000000-0000-4000-8000-0000000000aa"
#define CANARY "c4nary"

/* ---- tokens ------------------------------------------------------------------------ */
enum token_kind {
    TOKEN_NONE,
    TOKEN_JUNK,
    TOKEN_DOTTED,
    TOKEN_UNKNOWN,
    TOKEN_FORGED,
    TOKEN_EXPIRED,
    TOKEN_NODE_SECRET,
    TOKEN_NODE,
    TOKEN_WORKLOAD,
    TOKEN_ENDED_WORKLOAD,
    TOKEN_CLIENT,
    TOKEN_MANAGEMENT,
    TOKEN_KINDS
};
__attribute__((unused)) static const char *const token_kind_names[] = {
    "none",
    "junk",
    "junk with dots",
    "unknown UUID",
    "JWT of another key",
    "expired JWT",
    "secret of a node",
    "identity of a node",
    "identity of a workload",
    "identity of a workload that has ended",
    "client token",
    "management token",
};

struct tokens {
    char *text[TOKEN_KINDS];
    /* the allocation of TOKEN_WORKLOAD: job "web" on node 0 */
    const struct nm_alloc *alloc;
    const struct nm_alloc *other; /* the allocation of job "other" on node 1 */
};

struct signing {
    char *text;
    bool done;
};

static inline void on_signed(void *arg, char **v, size_t count)
{
    struct signing *signing = arg;

    assert_int_equal(count, 1);
    signing->text = nm_strdup(v[0]);
    signing->done = true;
}

static inline char *claims_sign(struct world *world, struct keyring_claims claims)
{
    struct signing signing = { 0 };
    int64_t now = env_now(&world->node->env) / NM_SECOND;

    claims.aud = keyring_own_audience;
    claims.iat = claims.iat ? claims.iat : now;
    keyring_sign(world->server->keyring, &claims, 1, on_signed, &signing);
    while (!signing.done && sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND)) {
    }
    assert_non_null(signing.text);
    return signing.text;
}

/* Returns a copy of the token with a wrong signature. */
static inline char *token_forge(const char *jwt)
{
    char *text = nm_strdup(jwt), *sig = strrchr(text, '.') + 1;

    for (; *sig; sig++)
        *sig = *sig == 'A' ? 'B' : 'A';
    return text;
}

static inline void request_set_token(const struct rpc_method *method, void *req,
                                     const char *token)
{
    const struct nm_query_options *options =
        rpc_request_get_options(method->req, req, &nm_query_options_schema);
    const struct nm_write_options *wr =
        rpc_request_get_options(method->req, req, &nm_write_options_schema);

    if (options)
        ((struct nm_query_options *)(uintptr_t)options)->auth_token = token;
    if (wr)
        ((struct nm_write_options *)(uintptr_t)wr)->auth_token = token;
}

static inline void request_set_namespace(const struct rpc_method *method, void *req,
                                         const char *ns)
{
    const struct nm_query_options *options =
        rpc_request_get_options(method->req, req, &nm_query_options_schema);
    const struct nm_write_options *wr =
        rpc_request_get_options(method->req, req, &nm_write_options_schema);

    if (options)
        ((struct nm_query_options *)(uintptr_t)options)->namespace = ns;
    if (wr)
        ((struct nm_write_options *)(uintptr_t)wr)->namespace = ns;
}

/* Calls the method with the management token and returns the response. An error fails the
 * test. */
static inline const void *call_as_management(struct world *world, enum rpc_method_id id,
                                             void *req)
{
    request_set_token(rpc_method(id), req, MANAGEMENT_TOKEN);
    return world_call(world, id, req);
}

static inline char *token_create_client(struct world *world, const char *name,
                                        const char *rules)
{
    struct nm_acl_policy_upsert_request *request =
        REQ(world, nm_acl_policy_upsert_request);
    struct nm_acl_token_upsert_request *upsert_request =
        REQ(world, nm_acl_token_upsert_request);
    struct nm_acl_policy *policy = NM_NEW(nm_arena_of(request), nm_acl_policy);
    struct nm_acl_token *token = NM_NEW(nm_arena_of(upsert_request), nm_acl_token);
    const struct nm_acl_token_upsert_response *response;

    policy->name = name;
    policy->rules = rules;
    nm_list_push(nm_arena_of(request), &request->policies, policy);
    call_as_management(world, RPC_acl_policy_upsert, request);
    token->name = name;
    token->type = "client";
    nm_strings_push(nm_arena_of(upsert_request), &token->policies, name);
    nm_list_push(nm_arena_of(upsert_request), &upsert_request->tokens, token);
    response = call_as_management(world, RPC_acl_token_upsert, upsert_request);
    return nm_strdup(NM_AT(nm_acl_token, response->tokens, 0)->secret_id);
}

static inline const struct nm_alloc *job_first_alloc(struct world *world, const char *ns,
                                                     const char *job)
{
    struct store_iter it = store_allocs_by_job(world->server->store, ns, job);
    const struct nm_alloc *alloc = store_next(&it);

    assert_non_null(alloc);
    return world_keep(world, nm_ref_(alloc));
}

/* Registers a job with one task on the given node. In namespaces other than "default",
 * its name, metadata and environment contain CANARY. */
static inline void job_run(struct world *world, const char *ns, const char *id,
                           const char *node)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    char text[2048];

    snprintf(text, sizeof text,
             "{\"ID\":\"%s\",\"Name\":\"%s\",\"Namespace\":\"%s\",\"Type\":\"service\","
             "\"Datacenters\":[\"dc1\"],\"Meta\":{\"x\":\"%s\"},"
             "\"Constraints\":[{\"LTarget\":\"${node.unique.id}\",\"Operand\":\"=\","
             "\"RTarget\":\"%s\"}],"
             "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":1,"
             "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\",\"Env\":{\"V\":\"%s\"},"
             "\"Resources\":{\"CPU\":100,\"MemoryMB\":64}}]}]}",
             id, strcmp(ns, "default") ? CANARY : id, ns,
             strcmp(ns, "default") ? CANARY : "open", node,
             strcmp(ns, "default") ? CANARY : "open");
    req->opt.namespace = ns;
    req->job = job_from_json(world, text);
    call_as_management(world, RPC_job_register, req);
    world_advance(world, 2 * NM_SECOND);
}

static inline void service_put(struct world *world, const struct toy *toy,
                               const struct nm_alloc *alloc, const char *id)
{
    struct nm_service_registration_upsert_request *req =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_service_registration *registration =
        NM_NEW(nm_arena_of(req), nm_service_registration);

    registration->id = id;
    registration->service_name = "svc";
    registration->namespace = alloc->namespace;
    registration->node_id = toy->id;
    registration->job_id = alloc->job_id;
    registration->alloc_id = alloc->id;
    registration->datacenter = "dc1";
    registration->address = "127.0.0.1";
    nm_strings_push(nm_arena_of(req), &registration->tags,
                    strcmp(alloc->namespace, "default") ? CANARY : "open");
    nm_list_push(nm_arena_of(req), &req->services, registration);
    req->opt.auth_token = toy->secret;
    CALL(world, nm_service_registration_upsert_response, RPC_service_upsert, req);
}

static inline void variable_put(struct world *world, const char *ns, const char *path)
{
    struct nm_variables_apply_request *req = REQ(world, nm_variables_apply_request);

    req->op = "set";
    req->var = NM_NEW(nm_arena_of(req), nm_variable_decrypted);
    req->var->namespace = ns;
    req->var->path = path;
    nm_map_set(nm_arena_of(req), &req->var->items, "k",
               strcmp(ns, "default") ? CANARY : "open");
    call_as_management(world, RPC_variables_apply, req);
}

static inline void world_add_objects(struct world *world, struct tokens *t)
{
    struct nm_acl_token_bootstrap_request *first =
        REQ(world, nm_acl_token_bootstrap_request);
    struct nm_namespace_upsert_request *ns = REQ(world, nm_namespace_upsert_request);
    struct nm_namespace *namespace = NM_NEW(nm_arena_of(ns), nm_namespace);
    struct keyring_claims claims = { .ns = "default", .job = "web", .task = "t" };

    world_advance(world, 5 * NM_SECOND); /* wait for the first root key */
    if (world->server->o.acl_enabled) {
        first->bootstrap_secret = MANAGEMENT_TOKEN;
        world_call(world, RPC_acl_bootstrap, first);
        t->text[TOKEN_CLIENT] =
            token_create_client(world, "reader",
                                "namespace \"default\" { policy = \"read\" } "
                                "node { policy = \"read\" }");
    } else {
        t->text[TOKEN_CLIENT] = nm_strdup("10000000-0000-4000-8000-0000000000aa");
    }
    namespace->name = "other";
    nm_list_push(nm_arena_of(ns), &ns->namespaces, namespace);
    call_as_management(world, RPC_namespace_upsert, ns);
    toy_new(world);
    toy_new(world);
    job_run(world, "default", "web", world->toy[0].id);
    job_run(world, "other", "other", world->toy[1].id);
    t->alloc = job_first_alloc(world, "default", "web");
    t->other = job_first_alloc(world, "other", "other");
    service_put(world, &world->toy[0], t->alloc, "_nomad-a");
    service_put(world, &world->toy[1], t->other, "_nomad-b");
    variable_put(world, "default", "a");
    variable_put(world, "other", "a");

    t->text[TOKEN_NONE] = nm_strdup("");
    t->text[TOKEN_JUNK] = nm_strdup("junk");
    t->text[TOKEN_DOTTED] = nm_strdup("a.b.c");
    t->text[TOKEN_UNKNOWN] = nm_strdup("20000000-0000-4000-8000-0000000000aa");
    t->text[TOKEN_NODE_SECRET] = nm_strdup(world->toy[0].secret);
    t->text[TOKEN_NODE] =
        claims_sign(world, (struct keyring_claims){ .node_id = world->toy[0].id });
    claims.alloc = t->alloc->id;
    t->text[TOKEN_WORKLOAD] = claims_sign(world, claims);
    t->text[TOKEN_FORGED] = token_forge(t->text[TOKEN_WORKLOAD]);
    claims.alloc = "30000000-0000-4000-8000-0000000000aa";
    t->text[TOKEN_ENDED_WORKLOAD] = claims_sign(world, claims);
    claims.alloc = t->alloc->id;
    claims.iat = 10;
    claims.exp = 20;
    t->text[TOKEN_EXPIRED] = claims_sign(world, claims);
    t->text[TOKEN_MANAGEMENT] = nm_strdup(MANAGEMENT_TOKEN);
}

static inline void tokens_done(struct tokens *t)
{
    for (size_t i = 0; i < TOKEN_KINDS; i++)
        free(t->text[i]);
}

/* ---- requests with the IDs of objects ---------------------------------------------- */
static inline void request_fill_member(const struct nomad_field *field, void *data,
                                       const struct tokens *t, bool other,
                                       struct nm_arena *arena)
{
    const struct nm_alloc *alloc = other ? t->other : t->alloc;
    const struct {
        const char *name, *text;
    } known[] = {
        { "JobID", alloc->job_id },
        { "AllocID", alloc->id },
        { "EvalID", alloc->eval_id },
        { "NodeID", alloc->node_id },
        { "DeploymentID", alloc->deployment_id },
        { "ServiceName", "svc" },
        { "Path", "a" },
        { "Context", "all" },
        { "Text", alloc->job_id },
        { "AllocIDs", alloc->id },
        { "AllocationID", alloc->id },
        { "ClaimID", alloc->job_id },
        { "VolumeID", alloc->job_id },
        { "VolumeIDs", alloc->job_id },
        { "PluginID", "p" },
        { "Name", other ? "other" : "default" },
        { "ID", alloc->job_id },
        { "AccessorID", "40000000-0000-4000-8000-0000000000aa" },
    };

    for (size_t i = 0; i < NM_COUNT(known); i++) {
        if (!nm_streq(field->api, known[i].name))
            continue;
        if ((int)field->kind == NM_K_STRING)
            *(const char **)data = nm_s(known[i].text);
        else if ((int)field->kind == NM_K_STRINGS)
            nm_strings_push(arena, data, nm_s(known[i].text));
    }
}

/* Returns a request for the method. If `named` is set, its members contain the IDs of
 * existing objects; these are in namespace "other" if `other` is set. */
static inline void *request_new(struct world *world, const struct tokens *t,
                                const struct rpc_method *method, bool named, bool other)
{
    void *req = world_keep(world, nm_make_(method->req));

    for (uint32_t i = 0; named && i < method->req->n; i++)
        request_fill_member(&method->req->fields[i],
                            (char *)req + method->req->fields[i].offset, t, other,
                            nm_arena_of(req));
    request_set_namespace(method, req, other ? "other" : "default");
    return req;
}

/* Releases the requests and responses that were added after the first `kept` ones. */
static inline void world_release(struct world *world, size_t kept)
{
    while (world->kept_n > kept)
        nm_unref(world->kept[--world->kept_n]);
}

/* Returns false for methods after which the server cannot answer other requests. */
static inline bool method_is_harmless(enum rpc_method_id id)
{
    return id != RPC_operator_snapshot_restore && id != RPC_operator_transfer &&
           id != RPC_operator_raft_remove && id != RPC_acl_bootstrap;
}

/* Writes the text to the member at this path, for example "Job.Namespace". Missing blocks
 * and lists on the path are created; in a list, the first element is used. */
static inline void request_set_member(const struct nomad_schema *schema, void *obj,
                                      const char *path, const char *id,
                                      struct nm_arena *arena)
{
    size_t n = strcspn(path, ".");
    uint32_t i = 0;
    const struct nomad_field *field;
    void *p, *inner;

    while (strlen(nm_s(schema->fields[i].api)) != n ||
           strncmp(schema->fields[i].api, path, n))
        assert_true(++i < schema->n);
    field = &schema->fields[i];
    p = (char *)obj + field->offset;
    switch ((int)field->kind) {
    case NM_K_STRING:
        *(const char **)p = id;
        return;
    case NM_K_STRINGS:
        nm_strings_push(arena, p, id);
        return;
    case NM_K_DICTLIST:
        nm_dict_list_at(arena, p, id);
        return;
    case NM_K_MAP:
        nm_map_set(arena, p, path + n + 1, id);
        return;
    case NM_K_DICT:
        nm_dict_put(arena, p, id, nm_new_(field->sub, arena));
        return;
    case NM_K_BLOCK:
        inner = *(void **)p ? *(void **)p : (*(void **)p = nm_new_(field->sub, arena));
        break;
    case NM_K_LIST:
        if (!((nm_list *)p)->n)
            nm_list_push(arena, p, nm_new_(field->sub, arena));
        inner = ((nm_list *)p)->v[0];
        break;
    default:
        fail_msg("%s: this test does not support the type of the member", path);
        return;
    }
    request_set_member(field->sub, inner, path + n + 1, id, arena);
}

#endif

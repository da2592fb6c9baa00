/* SPDX-License-Identifier: Apache-2.0 */
/* Authorizes requests to this node: files, logs, and commands in tasks (rpc_set_guard).
 * The node asks the servers for the decision.
 *
 * A command in a task whose driver does not isolate files can change the node, so it also
 * needs `alloc-node-exec`. The node decides this, because it knows the driver. The
 * servers recognize only raw_exec, by its name, and always require `alloc-node-exec` for
 * it (endpoints/access/rpc_acl_whoami.c).
 *
 *   ACL.Allows -> yes, no
 *              -> "can't find method": original Nomad servers; the rules are read here:
 *                 ACL.WhoAmI -> management: yes;  a workload or node: no
 *                            -> ACL.ListPolicies (the caller's) -> ACL.GetPolicies */
#include "acl/acl.h"
#include "api/route.h"
#include "model/model.h"
#include "rpc/rpc.h"

struct node_access_request {
    struct api *api;
    struct nm_arena *arena;
    const char *need, *ns, *token;
    const char *unknown_alloc_id; /* "" if the node had the allocation */
    const struct rpc_method *method;
    const void *req; /* valid until `go` is called */
    rpc_guard_cb *go;
    void *arg;
};

static void node_access_finish(struct node_access_request *request,
                               const struct nm_error *error)
{
    struct nm_error inner = { 0 };

    /* The decision was not about the namespace of an allocation that has just arrived. */
    if (!error && request->api->client &&
        client_alloc_namespace(request->api->client, request->unknown_alloc_id)) {
        api_guard_node(request->method, request->req, request->go, request->arg,
                       request->api);
        nm_arena_unref(request->arena);
        return;
    }
    if (error && nm_error_http(error) != 403) {
        nm_fail_http(&inner, nm_error_http(error), "rpc error: %.2000s", error->what);
        inner.code = error->code; /* the code shows whether the servers answered at all */
        error = &inner;
    }
    request->go(error, request->arg);
    nm_arena_unref(request->arena); /* `request` is allocated in it */
}

static void node_access_refuse(struct node_access_request *request)
{
    struct nm_error error = { 0 };

    nm_fail(&error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
    node_access_finish(request, &error);
}

static void node_access_set_options(const struct node_access_request *request,
                                    struct nm_query_options *options)
{
    options->region = request->api->region;
    options->namespace = request->ns;
    options->auth_token = request->token;
    options->allow_stale = true;
}

/* ---- servers without the method ACL.Allows ----------------------------------------- */
static void node_access_on_rules(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_acl_policy_set_response *response = resp;
    struct node_access_request *request = arg;
    const struct acl_policy **v;
    size_t n = 0;

    if (error) {
        node_access_finish(request, error);
        return;
    }
    v = NM_GET_N(request->arena, response->policies.n + 1, const struct acl_policy *);
    for (uint32_t i = 0; i < response->policies.n; i++) {
        const struct nm_acl_policy *policy = response->policies.v[i];
        struct acl_policy *read;

        if (acl_policy_parse(policy->rules, false, request->arena, &read, NM_UNREAD) <
            0) {
            node_access_refuse(request); /* the policy could deny anything */
            return;
        }
        v[n++] = read;
    }
    if (acl_meets_need(acl_new(v, n, request->arena), acl_need_find(request->need),
                       request->ns))
        node_access_finish(request, NULL);
    else
        node_access_refuse(request);
}

static void node_access_on_policies(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_acl_policy_list_response *response = resp;
    struct node_access_request *request = arg;
    struct nm_acl_policy_set_request *set_request;

    if (error) {
        node_access_finish(request, error);
        return;
    }
    set_request = NM_NEW(request->arena, nm_acl_policy_set_request);
    node_access_set_options(request, &set_request->opt);
    for (uint32_t i = 0; i < response->policies.n; i++)
        nm_strings_push(request->arena, &set_request->names,
                        NM_AT(nm_acl_policy_list_stub, response->policies, i)->name);
    if (set_request->names.n)
        rpc_call(request->api->caller, RPC_acl_policies_get, set_request,
                 node_access_on_rules, request);
    else
        node_access_refuse(request);
}

static void node_access_on_identity(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_acl_who_am_i_response *response = resp;
    const struct nm_acl_token *token =
        error || !response->identity ? NULL : response->identity->acl_token;
    struct node_access_request *request = arg;
    struct nm_generic_request *generic_request;

    if (error) {
        node_access_finish(request, error);
    } else if (!token) {
        node_access_refuse(request);
    } else if (nm_streq(token->type, "management") ||
               nm_streq(token->accessor_id, "acls-disabled")) {
        node_access_finish(request, NULL);
    } else {
        generic_request = NM_NEW(request->arena, nm_generic_request);
        node_access_set_options(request, &generic_request->opt);
        rpc_call(request->api->caller, RPC_acl_policy_list, generic_request,
                 node_access_on_policies, request);
    }
}

/* ---- the request to the servers ---------------------------------------------------- */
static void node_access_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct node_access_request *request = arg;
    struct nm_generic_request *generic_request;

    (void)resp;
    if (!error || rpc_error_reason(error) != RPC_WHY_NO_METHOD) {
        node_access_finish(request, error);
        return;
    }
    generic_request = NM_NEW(request->arena, nm_generic_request);
    node_access_set_options(request, &generic_request->opt);
    rpc_call(request->api->caller, RPC_acl_who_am_i, generic_request,
             node_access_on_identity, request);
}

static const char *request_get_alloc_id(const struct rpc_method *method, const void *req)
{
    for (uint32_t i = 0; i < method->req->n; i++)
        if (nm_streq(method->req->fields[i].api, "AllocID"))
            return nm_s(*(const char *const *)((const char *)req +
                                               method->req->fields[i].offset));
    return "";
}

/* Returns the right that a request requires, as a name of acl/needs.tbl.h. */
static const char *request_get_need(const struct api *api,
                                    const struct rpc_method *method, const void *req)
{
    const struct nm_alloc_exec_request *exec =
        method->id == RPC_allocations_exec ? req : NULL;

    return exec && api->client &&
                   client_task_sees_node(api->client, exec->alloc_id, exec->task)
               ? "ALLOC_NODE_EXEC"
               : method->capability;
}

/* Asks the servers whether the caller has the right to call this method.
 *
 * For an allocation of this node, the call to the servers names the allocation's
 * namespace instead of its ID. Servers allow every request about an unknown ID, so that
 * the caller receives "Unknown allocation". The node can still have an allocation that
 * the servers have lost, for example after a snapshot was restored. */
static void node_access_check(const struct rpc_method *method, const void *req,
                              rpc_guard_cb *go, void *go_arg, void *arg)
{
    const struct nm_query_options *opt =
        rpc_request_get_options(method->req, req, &nm_query_options_schema);
    const struct nm_write_options *options =
        rpc_request_get_options(method->req, req, &nm_write_options_schema);
    const char *ns = opt       ? opt->namespace
                     : options ? options->namespace
                               : "default",
               *own;
    struct api *api = arg;
    struct nm_acl_allows_request *request;
    struct nm_arena *arena;
    struct node_access_request *access_request;

    if (!strcmp(method->capability, "NONE") ||
        !strcmp(method->capability, "RULE")) { /* the method checks the rights itself */
        go(NULL, go_arg);
        return;
    }
    arena = nm_arena_new();
    access_request = NM_GET(arena, struct node_access_request);
    own = api->client
              ? client_alloc_namespace(api->client, request_get_alloc_id(method, req))
              : NULL;
    *access_request =
        (struct node_access_request){ .api = api,
                                      .arena = arena,
                                      .need = request_get_need(api, method, req),
                                      .method = method,
                                      .req = req,
                                      .go = go,
                                      .arg = go_arg };
    access_request->ns = nm_arena_str(arena, own ? own : ns);
    access_request->token = nm_arena_str(arena, opt       ? opt->auth_token
                                                : options ? options->auth_token
                                                          : "");
    request = NM_NEW(arena, nm_acl_allows_request);
    node_access_set_options(access_request, &request->opt);
    request->need = access_request->need;
    request->alloc_id = own ? "" : nm_arena_str(arena, request_get_alloc_id(method, req));
    access_request->unknown_alloc_id = request->alloc_id;
    if (method->id == RPC_allocations_exec)
        request->task =
            nm_arena_str(arena, nm_s(((const struct nm_alloc_exec_request *)req)->task));
    rpc_call(api->caller, RPC_acl_allows, request, node_access_on_answer, access_request);
}

/* ---- requests for allocations that are being restored ------------------------------ */
/* A request about an allocation that the client has not restored yet. */
struct early_alloc_request {
    struct api *api;
    const struct rpc_method *method;
    const void *req; /* valid until `go` is called */
    rpc_guard_cb *go;
    void *go_arg;
};

static void early_request_continue(void *arg)
{
    struct early_alloc_request *request = arg;

    api_guard_node(request->method, request->req, request->go, request->go_arg,
                   request->api);
    free(request);
}

/* Returns true if the answer would be wrong before the client has restored more state. */
static bool request_is_early(const struct client *client, const struct rpc_method *method,
                             const void *req)
{
    const char *alloc_id = request_get_alloc_id(method, req);
    bool needs_program = method->id == RPC_allocations_exec ||
                         method->id == RPC_allocations_signal ||
                         method->id == RPC_allocations_restart;

    return client_awaits_alloc(client, alloc_id) ||
           (needs_program && client_awaits_tasks(client, alloc_id));
}

void api_guard_node(const struct rpc_method *method, const void *req, rpc_guard_cb *go,
                    void *go_arg, void *arg)
{
    struct api *api = arg;

    if (api->client && request_is_early(api->client, method, req)) {
        struct early_alloc_request *request = nm_alloc(sizeof *request);

        *request = (struct early_alloc_request){ api, method, req, go, go_arg };
        client_await(api->client, early_request_continue, request);
    } else if (api->config->acl->enabled) {
        node_access_check(method, req, go, go_arg, arg);
    } else {
        go(NULL, go_arg);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a large RPC request is decoded (rpc/admission.h): only if its caller
 * has at least one right in this cluster. authorize.c checks later whether the caller has
 * the right that the method requires.
 *
 *   caller or method      decision
 *   --------------------------------------------------------------------------------
 *   another server        decoded: that server has checked the token
 *   a method of nodes     the token must be a node's, except for the first registration
 *   a method for anyone   refused: none of these methods needs a large request
 *   any other method      the token must have some right; the leader checks new tokens */
#include "acl/acl.h"
#include "base/request_limits.h"
#include "endpoints/internal.h"
#include "endpoints/list_budget.h"
#include "rpc/rpc.h"

struct admission_state {
    rpc_guard_cb *go;
    void *arg;
    struct nm_arena *arena; /* memory of this struct */
};

static int admission_check_region(struct server *server, const struct rpc_envelope *env,
                                  struct nm_error *error)
{
    const struct rpc_method *method = env->method;
    bool travels = method->audience == RPC_USER || method->audience == RPC_ANY;
    /* The requests of servers to nodes name a node instead of a region. */
    bool is_for_node = method->audience == RPC_SERVER && method->mode == RPC_CLIENT;

    if (method->local_only || method->mode == RPC_LOCAL || is_for_node ||
        !strcmp(env->region, server_region(server)))
        return 0;
    if (!*env->region)
        return nm_fail(error, NM_ENOREGION, "missing region for target RPC");
    if (travels && rpc_region_caller(server_rpc(server), env->region))
        return 0;
    return nm_fail(error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
}

static bool token_is_of_node(struct server *server, const char *token)
{
    struct nm_arena *arena = nm_arena_new();
    bool known = endpoint_resolve_node(server, token, arena).node != NULL;

    nm_arena_unref(arena);
    return known;
}

static bool sender_is_server(const struct rpc_envelope *env)
{
    return env->peer.server || *env->peer.region || env->method->audience == RPC_SERVER ||
           env->method->audience == RPC_REGION;
}

static int admission_check_method(const struct rpc_envelope *env, struct nm_error *error)
{
    if (!sender_is_server(env) && env->method->audience == RPC_NODE)
        return list_budget_check_encoded(env->method, env->bytes, error);
    if (sender_is_server(env) ||
        acl_need_find(env->method->capability)->kind != ACL_NEED_ANYONE)
        return 0;
    return nm_fail_http(error, 400, "the request is too large: %s accepts %u bytes",
                        env->method->name, NM_DECODE_LOOP_MAX);
}

static void admission_report(const struct nm_error *error, void *resp, void *arg)
{
    struct admission_state *ask = arg;

    (void)resp;
    ask->go(error, ask->arg);
    nm_arena_unref(ask->arena);
}

/* Asks the leader of the region that will answer whether the token has any right. */
static void admission_check_token(struct server *server, const struct rpc_envelope *env,
                                  rpc_guard_cb *go, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_acl_allows_request *req = NM_NEW(arena, nm_acl_allows_request);
    struct admission_state *ask = NM_GET(arena, struct admission_state);
    bool is_local = env->method->local_only || env->method->mode == RPC_LOCAL;

    *ask = (struct admission_state){ .go = go, .arg = arg, .arena = arena };
    req->need = "ANYTHING";
    req->opt.region = nm_arena_str(arena, is_local ? server_region(server) : env->region);
    req->opt.auth_token = nm_arena_str(arena, env->token);
    rpc_local(server_rpc(server), RPC_acl_allows, req, admission_report, ask);
}

static void admission_check(const struct rpc_envelope *env, rpc_guard_cb *go,
                            void *go_arg, void *arg)
{
    struct server *server = arg;
    struct nm_error error = { 0 };

    if (admission_check_region(server, env, &error) < 0 ||
        admission_check_method(env, &error) < 0)
        go(&error, go_arg);
    else if (sender_is_server(env) || env->method->id == RPC_node_register ||
             (env->method->whose.thing && token_is_of_node(server, env->token)))
        go(NULL, go_arg);
    else if (env->method->audience == RPC_NODE)
        go((endpoint_denied(&error), &error), go_arg);
    else if (!server_get_options(server)->acl_enabled)
        go(NULL, go_arg);
    else
        admission_check_token(server, env, go, go_arg);
}

void admission_init(struct server *server)
{
    if (server_rpc(server))
        rpc_set_admission(server_rpc(server), admission_check, server);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a large RPC request is decoded (rpc/admission.h): only if its caller
 * has at least one right in this cluster. authorize.c checks later whether the caller has
 * the right that the method requires.
 *
 *   caller or method      decision
 *   --------------------------------------------------------------------------------
 *   another server        decoded: that server has checked the token
 *   a method of nodes     the token must be a node's, except for the first registration
 *   a method for anyone   decoded
 *   any other method      the token must have some right; the leader checks new tokens */
#include "acl/acl.h"
#include "endpoints/internal.h"
#include "rpc/rpc.h"

struct admission {
    rpc_guard_cb *go;
    void *arg;
    struct nm_arena *a; /* memory of this struct */
};

static int admission_check_region(struct server *s, const struct rpc_envelope *env,
                                  struct nm_error *e)
{
    const struct rpc_method *m = env->method;
    bool travels = m->audience == RPC_USER || m->audience == RPC_ANY;

    if (m->local_only || m->mode == RPC_LOCAL || !strcmp(env->region, server_region(s)))
        return 0;
    if (!*env->region)
        return nm_fail(e, NM_ENOREGION, "missing region for target RPC");
    if (travels && rpc_region_caller(server_rpc(s), env->region))
        return 0;
    return nm_fail(e, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
}

static bool token_is_of_node(struct server *s, const char *token)
{
    struct nm_arena *a = nm_arena_new();
    bool known = srv_resolve_node(s, token, a).node != NULL;

    nm_arena_unref(a);
    return known;
}

static bool method_is_for_anyone(const struct rpc_method *m)
{
    return m->audience == RPC_SERVER || m->audience == RPC_REGION ||
           m->id == RPC_node_register ||
           (m->audience != RPC_NODE &&
            acl_need_find(m->capability)->kind == ACL_NEED_ANYONE);
}

static void admission_report(const struct nm_error *e, void *resp, void *arg)
{
    struct admission *ask = arg;

    (void)resp;
    ask->go(e, ask->arg);
    nm_arena_unref(ask->a);
}

/* Asks the leader whether the token has any right. */
static void admission_check_token(struct server *s, const struct rpc_envelope *env,
                                  rpc_guard_cb *go, void *arg)
{
    struct nm_arena *a = nm_arena_new();
    struct nm_acl_allows_request *req = NM_NEW(a, nm_acl_allows_request);
    struct admission *ask = NM_GET(a, struct admission);

    *ask = (struct admission){ .go = go, .arg = arg, .a = a };
    req->need = "ANYTHING";
    req->opt.region = server_region(s);
    req->opt.auth_token = nm_arena_str(a, env->token);
    rpc_local(server_rpc(s), RPC_acl_allows, req, admission_report, ask);
}

static void admission_check(const struct rpc_envelope *env, rpc_guard_cb *go,
                            void *go_arg, void *arg)
{
    struct server *s = arg;
    struct nm_error e = { 0 };

    if (admission_check_region(s, env, &e) < 0)
        go(&e, go_arg);
    else if (env->peer.server || *env->peer.region || method_is_for_anyone(env->method) ||
             (env->method->whose.thing && token_is_of_node(s, env->token)))
        go(NULL, go_arg);
    else if (env->method->audience == RPC_NODE)
        go((srv_denied(&e), &e), go_arg);
    else if (!server_get_options(s)->acl_enabled)
        go(NULL, go_arg);
    else
        admission_check_token(s, env, go, go_arg);
}

void admission_init(struct server *s)
{
    if (server_rpc(s))
        rpc_set_admission(server_rpc(s), admission_check, s);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Methods ACL.WhoAmI and ACL.Allows: return the identity behind a token, and whether it
 * has a right. Callers are nodes, other processes of the agent before they act for a
 * user, and "/v1/acl/token/self".
 *
 *   no token      "anonymous"            a node's secret   ClientID
 *   UUID          its token              JWT               its claims, also without ACLs
 *   access control is disabled           the token "acls-disabled" */
#include "acl/acl.h"
#include "endpoints/internal.h"
#include "jobspec/fixed_names.h"

static struct nm_acl_token *acl_token_new_placeholder(struct nm_arena *arena,
                                                      const char *id, const char *name)
{
    struct nm_acl_token *token = NM_NEW(arena, nm_acl_token);

    token->accessor_id = id;
    token->name = name;
    token->type = "client";
    return token;
}

static void identity_claims_set_times(struct nm_identity_claims *to,
                                      const struct nm_value *from)
{
    const struct nm_value *exp = nm_value_get(from, "exp"),
                          *nbf = nm_value_get(from, "nbf"),
                          *iat = nm_value_get(from, "iat");

    to->expiry = nm_value_get_int(from, "exp", 0);
    to->not_before = nm_value_get_int(from, "nbf", 0);
    to->issued_at = nm_value_get_int(from, "iat", 0);
    nm_set_bit(to, nm_identity_claims_F_expiry, exp != NULL);
    nm_set_bit(to, nm_identity_claims_F_not_before, nbf != NULL);
    nm_set_bit(to, nm_identity_claims_F_issued_at, iat != NULL);
}

static void identity_claims_add_audience(struct nm_arena *arena, nomad_strings *to,
                                         const struct nm_value *aud)
{
    if (aud && aud->type == NM_STRING)
        nm_strings_push(arena, to, aud->s);
    for (size_t i = 0; aud && aud->type == NM_LIST && i < aud->n; i++)
        if (aud->v[i]->type == NM_STRING)
            nm_strings_push(arena, to, aud->v[i]->s);
}

static struct nm_identity_claims *identity_claims_new(struct nm_arena *arena,
                                                      const struct nm_value *value)
{
    static const struct {
        const char *name;
        size_t offset;
        int bit; /* -1: the member has no presence bit */
    } texts[] = {
#define T(claim, member) { claim, offsetof(struct nm_identity_claims, member), -1 }
#define N(claim, member)                                                                 \
    {                                                                                    \
        claim, offsetof(struct nm_identity_claims, member),                              \
            nm_identity_claims_F_##member                                                \
    }
        T("nomad_namespace", namespace),
        T("nomad_job_id", job_id),
        T("nomad_allocation_id", allocation_id),
        T("nomad_task", task_name),
        T("nomad_service", service_name),
        T("consul_namespace", consul_namespace),
        T("vault_namespace", vault_namespace),
        T("vault_role", vault_role),
        T("iss", issuer),
        T("sub", subject),
        T("jti", id),
        N("nomad_node_id", node_id),
        N("nomad_node_pool", node_pool),
        N("nomad_node_class", node_class),
        N("nomad_node_datacenter", node_datacenter),
        N("nomad_node_name", node_name),
#undef T
#undef N
    };
    struct nm_identity_claims *claims = NM_NEW(arena, nm_identity_claims);
    const struct nm_value *extra;

    for (size_t i = 0; i < NM_COUNT(texts); i++) {
        const char *text = nm_value_get_str(value, texts[i].name, "");

        *(const char **)((char *)claims + texts[i].offset) = text;
        if (texts[i].bit >= 0)
            nm_set_bit(claims, (uint32_t)texts[i].bit, *text);
    }
    extra = nm_value_get(value, "extra_claims");
    for (size_t i = 0; extra && extra->type == NM_MAP && i < extra->n; i++)
        if (extra->v[i]->type == NM_STRING)
            nm_map_set(arena, &claims->extra_claims, extra->k[i], extra->v[i]->s);
    identity_claims_add_audience(arena, &claims->audience, nm_value_get(value, "aud"));
    identity_claims_set_times(claims, value);
    return claims;
}

/* Sets the caller's identity when access control is disabled. Only tokens that the
 * servers have signed are resolved. */
static void identity_resolve_without_acl(struct endpoint_call *call,
                                         struct nm_authenticated_identity *id)
{
    const char *token = call->options->auth_token;
    struct nm_value *claims;

    if (nm_empty(token) || nm_is_uuid(token) ||
        keyring_verify(server_keyring(call->server), token, call->arena, &claims,
                       NM_UNREAD) < 0)
        id->acl_token = acl_token_new_placeholder(call->arena, "acls-disabled",
                                                  "ACLs disabled token");
    else
        id->claims = identity_claims_new(call->arena, claims);
}

static int identity_resolve(struct endpoint_call *call,
                            struct nm_authenticated_identity *id, struct nm_error *error)
{
    struct endpoint_who caller;

    if (endpoint_resolve_token(call->server, call->options->auth_token, call->arena,
                               &caller, error) < 0)
        return error->code;
    if (caller.anonymous) {
        id->acl_token =
            acl_token_new_placeholder(call->arena, "anonymous", "Anonymous Token");
        nm_strings_push(call->arena, &id->acl_token->policies, "anonymous");
    } else if (caller.token) {
        id->acl_token = endpoint_acl_token_view(call, caller.token);
    } else if (caller.claims) {
        id->claims = identity_claims_new(call->arena, caller.claims);
    } else if (caller.node) {
        id->client_id = caller.node->id;
    }
    return 0;
}

static int acl_who_am_i_run(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_acl_who_am_i_response *response = call->resp;
    struct nm_authenticated_identity *id = NM_NEW(call->arena, nm_authenticated_identity);

    response->identity = id;
    if (!server_get_options(call->server)->acl_enabled)
        identity_resolve_without_acl(call, id);
    else if (identity_resolve(call, id, error) < 0)
        return error->code;
    if (id->acl_token)
        endpoint_set_index(call, id->acl_token->modify_index);
    return 0;
}

static void acl_who_am_i(struct endpoint_call *call)
{
    struct nm_acl_who_am_i_response *response = call->resp;

    /* The leader can accept a token that this server lacks, and the audit log of this
     * server needs its user. */
    if (call->caller.anonymous && !nm_empty(call->options->auth_token) &&
        server_get_options(call->server)->acl_enabled && endpoint_retry_at_leader(call))
        return;
    endpoint_read(call, &response->meta, NULL, acl_who_am_i_run);
}

/* Returns true if the task uses the driver raw_exec. Without a task name, returns true if
 * any task of the allocation does: older nodes send no name. */
static bool alloc_uses_raw_exec(const struct nm_alloc *alloc, const char *task)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *spec = NM_AT(nm_task, group->tasks, i);

        if (nm_streq(spec->driver, jobspec_unisolated_driver) &&
            (nm_empty(task) || nm_streq(spec->name, task)))
            return true;
    }
    return false;
}

static const struct acl_need *acl_allows_get_need(const struct nm_acl_allows_request *in,
                                                  const struct nm_alloc *alloc)
{
    bool raw =
        alloc && nm_streq(in->need, "ALLOC_EXEC") && alloc_uses_raw_exec(alloc, in->task);

    return acl_need_find(raw ? "ALLOC_NODE_EXEC" : nm_s(in->need));
}

/* Returns true if the caller has a right in the namespace. For a right to variables, the
 * prefix of the request is the path; an empty prefix stands for any path. The right to
 * join a node pool other than "default" is a capability of that pool. */
static bool caller_meets_need(const struct endpoint_call *call,
                              const struct acl_need *need, const char *ns)
{
    const struct nm_acl_allows_request *in = call->req;
    enum acl_var cap;

    if (nm_streq(need->name, "JOIN_CLIENT") && !nm_empty(in->node_pool) &&
        !nm_streq(in->node_pool, "default"))
        return acl_allows_pool(call->caller.acl, in->node_pool, ACL_POOL_JOIN);
    if (nm_streq(need->name, "WRITE_VARIABLE"))
        cap = ACL_VAR_WRITE;
    else if (nm_streq(need->name, "DESTROY_VARIABLE"))
        cap = ACL_VAR_DESTROY;
    else
        return acl_meets_need(call->caller.acl, need, ns);
    if (nm_empty(call->options->prefix))
        return acl_allows_any_variable(call->caller.acl, ns, cap);
    return acl_allows_variable(call->caller.acl, ns, call->options->prefix, cap);
}

static void acl_allows_reply(struct endpoint_call *call)
{
    const struct nm_acl_allows_request *in = call->req;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->alloc_id);
    const struct acl_need *need = acl_allows_get_need(in, alloc);
    struct nm_error error = { 0 };
    struct endpoint_who caller;

    /* The caller checks this token on behalf of the user who presented it, so return the
     * reason why the token is invalid. */
    if (call->caller.anonymous && !nm_empty(call->options->auth_token) &&
        endpoint_resolve_token(call->server, call->options->auth_token, call->arena,
                               &caller, &error) < 0) {
        if (error.code == -ESTALE)
            endpoint_denied(&error);
        endpoint_fail(call, &error);
        return;
    }
    /* Unknown allocations are allowed: the node that serves the request reports that they
     * do not exist. */
    if ((!nm_empty(in->alloc_id) && !alloc) ||
        (need &&
         caller_meets_need(call, need, alloc ? alloc->namespace : endpoint_ns(call)))) {
        endpoint_reply(call);
        return;
    }
    endpoint_denied(&error);
    endpoint_fail(call, &error);
}

void rpc_acl_whoami_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_acl_who_am_i, acl_who_am_i },
        { RPC_acl_allows, acl_allows_reply },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

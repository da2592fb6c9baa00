/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves a token to an identity and its rights (docs/internals/servers.md, "Rights").
 *
 *   ""    -> the policy "anonymous", if it exists
 *   UUID  -> an ACL token, a token of the leader, or the secret of a node
 *   JWT   -> a workload with the policies that name its job, or a node
 *
 * If access control is disabled, tokens are ignored and every caller has full access.
 *
 *   [K1] The rights of a set of policies are computed once and cached until a policy
 *        changes. A call that uses these rights holds a reference to them.
 *   [K2] The identity of a workload becomes invalid when its allocation terminates, its
 *        namespace is deleted, or its node is purged or banned, even before it expires.
 *   [K3] A resolved identity is a cache of the state, too. Queries and streams that keep
 *        one must call endpoint_caller_is_current() before they send anything. */

#include "acl/acl.h"
#include "base/logging/log.h"
#include "endpoints/internal.h"

#define CACHED_ACLS_MAX 512

struct access_state {
    struct nm_arena *arena;
    struct nm_map *rights; /* joined names of policies -> struct acl */
    uint64_t index;        /* index of the policy table for which `rights` is valid */
    uint64_t generation;   /* store_generation() at that index */
    struct nm_list leader_tokens;
};

static struct access_state *access_get_cache(struct server *server)
{
    struct access_state *access = endpoint_methods(server)->access;
    uint64_t index = store_index(server_store(server), STORE_ACL_POLICIES);
    uint64_t generation = store_generation(server_store(server));

    if (access->arena && access->index == index && access->generation == generation &&
        nm_map_count(access->rights) < CACHED_ACLS_MAX)
        return access;
    nm_map_free(access->rights);
    nm_arena_unref(access->arena);
    access->rights = nm_map_new();
    access->arena = nm_arena_new();
    access->index = index;
    access->generation = generation;
    return access;
}

/* Returns the combined rights of the named policies. Policies that do not exist are
 * ignored. An unreadable policy could deny anything, so the result is acl_nothing. */
static const struct acl *access_get_acl(struct server *server, nomad_strings *names,
                                        struct nm_arena *arena)
{
    struct access_state *access = access_get_cache(server);
    struct nm_buf key = { 0 };
    const struct acl_policy **v;
    const struct acl *acl;
    size_t n = 0;

    if (names->n)
        qsort(names->v, names->n, sizeof *names->v, nm_text_compare);
    for (uint32_t i = 0; i < names->n; i++)
        nm_buf_printf(&key, "%zu:%s", strlen(names->v[i]), names->v[i]);
    nm_arena_keep(arena, access->arena);
    acl = nm_map_get(access->rights, nm_buf_cstr(&key));
    if (!acl) {
        v = NM_GET_N(access->arena, names->n + 1, const struct acl_policy *);
        for (uint32_t i = 0; i < names->n; i++) {
            const struct nm_acl_policy *policy =
                store_acl_policy(server_store(server), names->v[i]);
            struct nm_error error = { 0 };
            struct acl_policy *read;

            if (!policy)
                continue;
            if (acl_policy_parse(policy->rules, false, access->arena, &read, &error) <
                0) {
                log_warn("server",
                         "cannot read an ACL policy: its holders have no rights until "
                         "you correct it",
                         "name", policy->name, "reason", error.what, NULL);
                acl = acl_nothing;
                break;
            }
            v[n++] = read;
        }
        if (!acl)
            acl = acl_new(v, n, access->arena);
        nm_map_put(access->rights, nm_buf_cstr(&key), (void *)(uintptr_t)acl);
    }
    nm_buf_done(&key);
    return acl;
}

/* ---- policies of an identity ------------------------------------------------------- */
static void names_add_once(struct nm_arena *arena, nomad_strings *strings,
                           const char *name)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcmp(strings->v[i], name))
            return;
    nm_strings_push(arena, strings, name);
}

static void token_add_policies(struct server *server, const struct nm_acl_token *token,
                               struct nm_arena *arena, nomad_strings *ret)
{
    for (uint32_t i = 0; i < token->policies.n; i++)
        names_add_once(arena, ret, token->policies.v[i]);
    for (uint32_t i = 0; i < token->roles.n; i++) {
        const struct nm_acl_role *role = store_acl_role(
            server_store(server), NM_AT(nm_acl_token_role_link, token->roles, i)->id);

        for (uint32_t j = 0; role && j < role->policies.n; j++)
            names_add_once(arena, ret,
                           NM_AT(nm_acl_role_policy_link, role->policies, j)->name);
    }
}

static bool name_matches_or_any(const char *expected, const char *have)
{
    return nm_empty(expected) || nm_streq(expected, have);
}

/* Adds the policies that are bound to the workload's job, group or task. */
static void workload_add_policies(struct server *server,
                                  const struct endpoint_who *caller,
                                  struct nm_arena *arena, nomad_strings *ret)
{
    const struct nm_value *claims = caller->claims;
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_ACL_POLICIES, 0, NULL, NULL, NULL);
    const struct nm_acl_policy *policy;

    while ((policy = store_next(&it)) != NULL) {
        const struct nm_job_acl *acl = policy->job_acl;

        if (acl &&
            nm_streq(acl->namespace, nm_value_get_str(claims, "nomad_namespace", "")) &&
            name_matches_or_any(acl->job_id,
                                nm_value_get_str(claims, "nomad_job_id", "")) &&
            name_matches_or_any(acl->group, caller->alloc->task_group) &&
            name_matches_or_any(acl->task, nm_value_get_str(claims, "nomad_task", "")))
            names_add_once(arena, ret, policy->name);
    }
}

static void caller_add_policies(struct server *server, const struct endpoint_who *caller,
                                struct nm_arena *arena, nomad_strings *ret)
{
    if (caller->token)
        token_add_policies(server, caller->token, arena, ret);
    else if (caller->claims)
        workload_add_policies(server, caller, arena, ret);
    else if (caller->anonymous)
        names_add_once(arena, ret, "anonymous");
}

void endpoint_get_policies(struct server *server, const struct endpoint_who *caller,
                           struct nm_arena *arena, nm_list *ret)
{
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_ACL_POLICIES, 0, NULL, NULL, NULL);
    const struct nm_acl_policy *policy;
    nomad_strings names = { 0 };
    bool all = acl_is_management(caller->acl);

    caller_add_policies(server, caller, arena, &names);
    while ((policy = store_next(&it)) != NULL) {
        bool mine = all;

        for (uint32_t i = 0; i < names.n && !mine; i++)
            mine = !strcmp(names.v[i], policy->name);
        if (mine)
            nm_list_push(arena, ret, (void *)(uintptr_t)nm_ref_(policy));
    }
    for (uint32_t i = 0; i < ret->n; i++) {
        nm_arena_keep(arena, nm_arena_of(ret->v[i]));
        nm_unref(ret->v[i]);
    }
}

/* ---- tokens of the leader ---------------------------------------------------------- */
/* The struct is in the arena of `record`, which each resolved caller keeps. */
struct leader_token {
    struct nm_list item;
    struct server *server; /* NULL after leader_token_free() */
    int64_t leader_since;
    struct nm_acl_token *record;
    const struct acl *acl;
};

static const char *leader_token_make_id(struct server *server, struct nm_arena *arena)
{
    char *id = nm_arena_get(arena, NM_UUID_LEN + 1);

    env_uuid(server_env(server), id);
    return id;
}

int leader_token_new(struct server *server, const char *name, const char *rules,
                     struct leader_token **ret, struct nm_error *reterr)
{
    _cleanup_unref_ struct nm_acl_token *record = NM_MAKE(nm_acl_token);
    struct nm_arena *arena = nm_arena_of(record);
    struct leader_token *token = NM_GET(arena, struct leader_token);
    struct acl_policy *policy;
    int code = acl_policy_parse(nm_arena_str(arena, rules), true, arena, &policy, reterr);

    if (code < 0)
        return code;
    record->name = nm_arena_str(arena, name);
    record->type = "client";
    record->accessor_id = leader_token_make_id(server, arena);
    record->secret_id = leader_token_make_id(server, arena);
    token->server = server;
    token->leader_since = server_leader_since(server);
    token->acl = acl_new(&(const struct acl_policy *){ policy }, 1, arena);
    token->record = nm_take(&record);
    nm_list_add(&endpoint_methods(server)->access->leader_tokens, &token->item);
    *ret = token;
    return 0;
}

const char *leader_token_secret(const struct leader_token *token)
{
    return token->record->secret_id;
}

bool leader_token_is_valid(const struct leader_token *token)
{
    return token->server && server_is_leader(token->server) &&
           server_leader_since(token->server) == token->leader_since;
}

void leader_token_free(struct leader_token *token)
{
    if (!token)
        return;
    token->server = NULL;
    nm_list_del(&token->item);
    nm_unref(token->record);
}

/* Returns the valid token with this secret, which must be a UUID, or NULL. */
static const struct leader_token *leader_token_find(struct server *server,
                                                    const char *secret)
{
    NM_LIST_EACH (item, &endpoint_methods(server)->access->leader_tokens) {
        const struct leader_token *token = NM_CONTAINER(item, struct leader_token, item);

        if (nm_equal_secret(secret, token->record->secret_id, NM_UUID_LEN) &&
            leader_token_is_valid(token))
            return token;
    }
    return NULL;
}

/* ---- tokens ------------------------------------------------------------------------ */
/* Returns the index of the last change of a key, token or policy that the caller's
 * identity can depend on. */
static uint64_t caller_get_index(const struct server *server,
                                 const struct endpoint_who *caller)
{
    const struct store *store = server_store(server);
    uint64_t index = store_index(store, STORE_ROOT_KEYS);

    if (caller->node) /* Nodes have no policies. */
        return index;
    index = NM_MAX(index, store_index(store, STORE_ACL_POLICIES));
    index = NM_MAX(index, store_index(store, STORE_ACL_ROLES));
    return NM_MAX(index, store_index(store, STORE_ACL_TOKENS));
}

/* Records the state in which the caller was resolved [K3]. */
static void caller_set_version(const struct server *server, struct endpoint_who *caller)
{
    caller->index = caller_get_index(server, caller);
    caller->generation = store_generation(server_store(server));
}

bool endpoint_token_is_expired(struct server *server, const struct nm_acl_token *token)
{
    return NM_HAS(nm_acl_token, token, expiration_time) &&
           nm_time_to_ns(token->expiration_time) <= server_now(server);
}

/* Returns whether the identity of a workload has expired since it was verified. */
static bool claims_are_expired(struct server *server, const struct nm_value *claims)
{
    int64_t exp = nm_value_get_int(claims, "exp", 0);

    return exp && server_now(server) / NM_SECOND > exp;
}

/* Returns the node if it is registered and not banned, else NULL. */
static const struct nm_node *node_find_valid(struct server *server, const char *id)
{
    return machine_filter_node(server, store_node(server_store(server), id));
}

static const struct nm_node *node_find_by_secret(struct server *server,
                                                 const char *secret)
{
    return machine_filter_node(server,
                               store_node_by_secret(server_store(server), secret));
}

bool endpoint_caller_is_current(struct server *server, const struct endpoint_who *caller)
{
    const struct nm_node *node;
    const struct nm_alloc *alloc;

    if (!server_get_options(server)->acl_enabled && !caller->node)
        return true;
    if (caller->generation != store_generation(server_store(server)) ||
        caller->index != caller_get_index(server, caller) ||
        (caller->token && endpoint_token_is_expired(server, caller->token)) ||
        (caller->leader_token && !leader_token_is_valid(caller->leader_token)) ||
        (caller->claims && claims_are_expired(server, caller->claims)))
        return false;
    if (caller->node) {
        node = node_find_valid(server, caller->node->id);
        return node && node->create_index == caller->node->create_index;
    }
    alloc = caller->alloc ? store_alloc(server_store(server), caller->alloc->id) : NULL;
    return !caller->alloc ||
           (alloc && !fsm_alloc_is_client_terminal(alloc) &&
            !fsm_alloc_outlives_namespace(server_store(server), alloc) &&
            node_find_valid(server, alloc->node_id));
}

int endpoint_denied(struct nm_error *error)
{
    return nm_fail(error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
}

static int caller_resolve_secret(struct server *server, const char *secret,
                                 struct nm_arena *arena, struct endpoint_who *ret,
                                 struct nm_error *error)
{
    const struct nm_acl_token *token =
        store_acl_token_by_secret(server_store(server), secret);

    ret->leader_token = leader_token_find(server, secret);
    if (ret->leader_token)
        token = ret->leader_token->record;
    if (!token) {
        ret->node = node_find_by_secret(server, secret);
        if (!ret->node)
            return endpoint_denied(error);
        nm_arena_keep(arena, nm_arena_of(ret->node));
        return 0;
    }
    if (endpoint_token_is_expired(server, token))
        return nm_fail_http(error, 500, "ACL token expired");
    nm_arena_keep(arena, nm_arena_of(token));
    ret->token = token;
    return 0;
}

/* Returns the time at which two thirds of a token's lifetime have passed, or 0 if the
 * token never expires. */
static int64_t claims_get_renewal_time(const struct nm_value *claims)
{
    int64_t iat = nm_value_get_int(claims, "iat", 0);
    int64_t exp = nm_value_get_int(claims, "exp", 0);

    return exp ? iat + (exp - iat) * 2 / 3 : 0;
}

/* Returns whether the token was issued for this cluster's API. Another system that
 * receives an identity must not be able to use it here (RFC 7519, 4.1.3). */
static bool claims_are_for_nomad(const struct nm_value *claims)
{
    const struct nm_value *list = nm_value_get(claims, "aud");
    const char *audience = "nomadproject.io";

    for (size_t i = 0; list && list->type == NM_LIST && i < list->n; i++)
        if (list->v[i]->type == NM_STRING && nm_streq(list->v[i]->s, audience))
            return true;
    return nm_streq(nm_value_get_str(claims, "aud", ""), audience);
}

static int caller_resolve_jwt(struct server *server, const char *token,
                              struct nm_arena *arena, struct endpoint_who *ret,
                              struct nm_error *error)
{
    /* Use a temporary arena: each node has a blocking query open, which would otherwise
     * keep the claims in memory. */
    _cleanup_(nm_arena_freep) struct nm_arena *claims_arena = nm_arena_new();
    struct nm_value *claims;
    const char *node;

    if (keyring_verify(server_keyring(server), token, claims_arena, &claims, error) < 0) {
        error->http = 500;
        return error->code;
    }
    if (!claims_are_for_nomad(claims))
        return nm_fail(error, NM_EDENIED,
                       "%s: the identity is for another audience; use the default "
                       "identity, or add \"nomadproject.io\" to aud",
                       nm_code_text(NM_EDENIED));
    node = nm_value_get_str(claims, "nomad_node_id", "");
    if (*node) {
        ret->node = node_find_valid(server, node);
        if (ret->node &&
            !machine_owns_identity(ret->node, nm_value_get_str(claims, "jti", "")))
            ret->node = NULL;
        if (!ret->node)
            return endpoint_denied(error);
        nm_arena_keep(arena, nm_arena_of(ret->node));
        ret->renew_after_s = claims_get_renewal_time(claims);
        return 0;
    }
    nm_arena_keep(arena, claims_arena);
    ret->claims = claims;
    ret->alloc = store_alloc(server_store(server),
                             nm_value_get_str(claims, "nomad_allocation_id", ""));
    if (!ret->alloc)
        return nm_fail(error, -ESTALE, "allocation does not exist");
    if (fsm_alloc_is_client_terminal(ret->alloc)) /* [K2] */
        return nm_fail(error, -ESTALE, "allocation is terminal");
    if (fsm_alloc_outlives_namespace(server_store(server), ret->alloc))
        return nm_fail(error, -ESTALE, "the namespace of the allocation was deleted");
    if (!node_find_valid(server, ret->alloc->node_id))
        return nm_fail(error, -ESTALE, "the node of the allocation was purged or banned");
    nm_arena_keep(arena, nm_arena_of(ret->alloc));
    return 0;
}

struct endpoint_who endpoint_resolve_node(struct server *server, const char *token,
                                          struct nm_arena *arena)
{
    struct endpoint_who caller = { 0 };

    if (nm_is_uuid(token))
        caller.node = node_find_by_secret(server, token);
    else if (!nm_empty(token) &&
             caller_resolve_jwt(server, token, arena, &caller, NM_UNREAD) < 0)
        return (struct endpoint_who){ 0 };
    if (!caller.node) /* for example the identity of a workload */
        return (struct endpoint_who){ 0 };
    nm_arena_keep(arena, nm_arena_of(caller.node));
    caller_set_version(server, &caller);
    return caller;
}

const struct nm_alloc *endpoint_alloc_by_token(struct server *server, const char *token,
                                               struct nm_arena *arena)
{
    struct endpoint_who caller = { 0 };

    if (nm_empty(token) || nm_is_uuid(token) ||
        caller_resolve_jwt(server, token, arena, &caller, NM_UNREAD) < 0)
        return NULL;
    return caller.alloc;
}

/* Returns true if servers without jobs receive an identity of another cluster. They can
 * be waiting for a restore, and an empty answer would restart the tasks of a client of
 * Nomad whose templates read variables or services. */
static bool token_awaits_restore(struct server *server, const char *token,
                                 struct nm_arena *arena)
{
    struct nm_value *claims;

    return !nm_empty(token) && !store_count(server_store(server), STORE_JOBS) &&
           keyring_verify(server_keyring(server), token, arena, &claims, NM_UNREAD) ==
               -ENOKEY;
}

int endpoint_resolve_token(struct server *server, const char *token,
                           struct nm_arena *arena, struct endpoint_who *ret,
                           struct nm_error *error)
{
    nomad_strings names = { 0 };
    int r = 0;

    *ret = (struct endpoint_who){ .acl = acl_nothing, .anonymous = nm_empty(token) };
    if (!server_get_options(server)->acl_enabled) {
        if (token_awaits_restore(server, token, arena))
            return endpoint_denied(error);
        *ret = (struct endpoint_who){ .acl = acl_management };
        if (nm_is_uuid(nm_s(token)))
            ret->leader_token = leader_token_find(server, token);
        if (ret->leader_token)
            nm_arena_keep(arena, nm_arena_of(ret->leader_token->record));
        return 0;
    }
    if (!ret->anonymous)
        r = nm_is_uuid(token) ? caller_resolve_secret(server, token, arena, ret, error)
                              : caller_resolve_jwt(server, token, arena, ret, error);
    if (r < 0)
        return r;
    caller_add_policies(server, ret, arena, &names);
    caller_set_version(server, ret);
    if (ret->leader_token)
        ret->acl = ret->leader_token->acl;
    else if (ret->token && nm_streq(ret->token->type, "management"))
        ret->acl = acl_management;
    else
        ret->acl = access_get_acl(server, &names, arena);
    return 0;
}

const struct acl *endpoint_get_token_acl(struct server *server,
                                         const struct nm_acl_token *token,
                                         struct nm_arena *arena)
{
    nomad_strings names = { 0 };

    if (nm_streq(token->type, "management"))
        return acl_management;
    token_add_policies(server, token, arena, &names);
    return access_get_acl(server, &names, arena);
}

struct endpoint_who endpoint_predict_workload(struct server *server,
                                              const struct nm_job *job, const char *group,
                                              const char *task, struct nm_arena *arena)
{
    const char *job_id = nm_empty(job->parent_id) ? job->id : job->parent_id;
    struct nm_value *claims = nm_value_map(arena);
    struct nm_alloc *alloc = NM_NEW(arena, nm_alloc);
    struct endpoint_who caller = { .claims = claims, .alloc = alloc };
    nomad_strings names = { 0 };

    alloc->task_group = group;
    nm_value_put(arena, claims, "nomad_namespace", nm_value_str(arena, job->namespace));
    nm_value_put(arena, claims, "nomad_job_id", nm_value_str(arena, job_id));
    nm_value_put(arena, claims, "nomad_task", nm_value_str(arena, task));
    workload_add_policies(server, &caller, arena, &names);
    caller.acl = access_get_acl(server, &names, arena);
    return caller;
}

/* ---- for those who write the objects ----------------------------------------------- */
nm_bytes endpoint_hash_texts(struct nm_arena *arena, const nomad_strings *texts)
{
    struct nm_digest_ctx *digest = nm_digest_new(NM_BLAKE2B_256);
    uint8_t sum[64];
    size_t n;

    for (uint32_t i = 0; i < texts->n; i++)
        nm_digest_add(digest, texts->v[i], strlen(texts->v[i]));
    n = nm_digest_end(digest, sum);
    return (nm_bytes){ (uint32_t)n, nm_arena_mem(arena, sum, n) };
}

/* ---- life -------------------------------------------------------------------------- */
void access_init(struct server *server)
{
    endpoint_methods(server)->access = nm_alloc(sizeof(struct access_state));
    nm_list_init(&endpoint_methods(server)->access->leader_tokens);
}

void access_free(struct server *server)
{
    struct access_state *access = endpoint_methods(server)->access;

    nm_map_free(access->rights);
    nm_arena_unref(access->arena);
    free(access);
}

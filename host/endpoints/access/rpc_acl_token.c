/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods ACL.* for tokens, the bootstrap token, and one-time tokens
 * (docs/internals/servers.md, "Rights"; matches recorded answers of Nomad 2.0.5). */
#include <fcntl.h>

#include "acl/acl.h"
#include "endpoints/internal.h"
#include "base/memory/hash.h"

#define NAME_MAX_LEN 256
#define ONE_TIME_TTL (10 * NM_MINUTE)
/* Limits for the valid one-time tokens of one ACL token, and of the region. */
#define ONE_TIME_OWN_MAX 16
#define ONE_TIME_ALL_MAX 4096
#define RESET_FILE "acl-bootstrap-reset"

/* ---- reads ------------------------------------------------------------------------- */
static void acl_token_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ACL_TOKENS);
}

struct nm_acl_token *endpoint_acl_token_view(struct endpoint_call *call,
                                             const struct nm_acl_token *token)
{
    struct nm_acl_token *acl_token = NM_SHALLOW(call->arena, nm_acl_token, token);
    nm_list roles = { 0 };

    for (uint32_t i = 0; i < token->roles.n; i++) {
        const struct nm_acl_role *role = store_acl_role(
            endpoint_store(call), NM_AT(nm_acl_token_role_link, token->roles, i)->id);
        struct nm_acl_token_role_link *link;

        if (!role)
            continue;
        link = NM_NEW(call->arena, nm_acl_token_role_link);
        link->id = nm_arena_str(call->arena, role->id);
        link->name = nm_arena_str(call->arena, role->name);
        nm_list_push(call->arena, &roles, link);
    }
    acl_token->roles = roles;
    if (roles.n && !acl_token->policies.v)
        /* encoded as an empty list instead of null */
        acl_token->policies.v = NM_GET_N(call->arena, 1, const char *);
    return acl_token;
}

static bool acl_token_is_wanted(struct endpoint_page *page, const void *row)
{
    const struct nm_acl_token_list_request *in = page->call->req;
    const struct nm_acl_token *token = row;

    return (token->global || !in->global_only) &&
           nm_has_prefix(token->accessor_id, page->call->options->prefix);
}

static void acl_token_add_stub(struct endpoint_page *page, const void *row)
{
    struct nm_acl_token_list_response *response = page->call->resp;
    const struct nm_acl_token *token = endpoint_keep(page->call, row);
    struct nm_acl_token_list_stub *stub =
        NM_NEW(page->call->arena, nm_acl_token_list_stub);

    stub->accessor_id = token->accessor_id;
    stub->name = token->name;
    stub->type = token->type;
    stub->policies = token->policies;
    if (token->roles.n)
        stub->roles = token->roles;
    stub->global = token->global;
    stub->hash = token->hash;
    stub->create_time = token->create_time;
    if (NM_HAS(nm_acl_token, token, expiration_time)) {
        stub->expiration_time = token->expiration_time;
        NM_SET(nm_acl_token_list_stub, stub, expiration_time);
    }
    stub->create_index = token->create_index;
    stub->modify_index = token->modify_index;
    nm_list_push(page->call->arena, &response->tokens, stub);
}

static int acl_token_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_acl_token_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_scan(endpoint_store(call), STORE_ACL_TOKENS_BY_CREATE, 0, NULL, NULL,
                         NULL),
        .schema = &nm_acl_token_schema,
        .keep = acl_token_is_wanted,
        .add = acl_token_add_stub,
    };

    if (!endpoint_check_uuid_prefix(call->options->prefix, "acl token", error))
        return error->code;
    response->tokens = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_of_table(call, STORE_ACL_TOKENS);
    return endpoint_page_run(&page, error);
}

static void acl_token_list(struct endpoint_call *call)
{
    struct nm_acl_token_list_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_token_watch, acl_token_run_list);
}

static int acl_token_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_acl_token_specific_request *in = call->req;
    struct nm_single_acl_token_response *response = call->resp;
    const struct nm_acl_token *token;

    if (!acl_is_management(call->caller.acl) &&
        !(call->caller.token &&
          nm_streq(call->caller.token->accessor_id, in->accessor_id)))
        return endpoint_denied(error);
    if (!endpoint_check_uuid(in->accessor_id, "acl token", error))
        return error->code;
    token = store_acl_token(endpoint_store(call), in->accessor_id);
    response->token = token ? endpoint_acl_token_view(call, token) : NULL;
    if (token)
        endpoint_set_index(call, token->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_ACL_TOKENS);
    return 0;
}

static void acl_token_get(struct endpoint_call *call)
{
    struct nm_single_acl_token_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_token_watch, acl_token_run_get);
}

/* Returns the token with the requested secret ID. Expired tokens are returned, too: the
 * callers check tokens themselves. */
static int acl_token_run_resolve(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_resolve_acl_token_request *in = call->req;
    struct nm_resolve_acl_token_response *response = call->resp;
    const struct nm_acl_token *token;

    if (!endpoint_check_uuid(in->secret_id, "acl token", error))
        return error->code;
    token = store_acl_token_by_secret(endpoint_store(call), in->secret_id);
    response->token = token ? endpoint_acl_token_view(call, token) : NULL;
    if (token)
        endpoint_set_index(call, token->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_ACL_TOKENS);
    return 0;
}

static void acl_token_resolve(struct endpoint_call *call)
{
    struct nm_resolve_acl_token_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_token_watch, acl_token_run_resolve);
}

/* ---- validation -------------------------------------------------------------------- */
static void acl_token_check_expiration(struct endpoint_call *call,
                                       const struct nm_acl_token *token,
                                       nomad_strings *invalid)
{
    int64_t min = server_get_options(call->server)->acl_token_min_ttl_ns
                      ? server_get_options(call->server)->acl_token_min_ttl_ns
                      : NM_MINUTE;
    int64_t max = server_get_options(call->server)->acl_token_max_ttl_ns
                      ? server_get_options(call->server)->acl_token_max_ttl_ns
                      : 24 * NM_HOUR;
    int64_t in;
    char limit[40], was[40];

    if (!NM_HAS(nm_acl_token, token, expiration_time))
        return;
    in = nm_time_to_ns(token->expiration_time) - nm_time_to_ns(token->create_time);
    nm_duration_text(in, was);
    if (in < 0)
        nm_strings_push(call->arena, invalid,
                        "expiration time cannot be before create time");
    nm_duration_text(in < min ? min : max, limit);
    if (in < min || in > max)
        nm_strings_push(
            call->arena, invalid,
            nm_arena_printf(call->arena,
                            "expiration time cannot be %s than %s in the future (was %s)",
                            in < min ? "less" : "more", limit, was));
}

/* Validates a token. `changed` has the error messages of acl_token_keep_fixed(). */
static int acl_token_validate(struct endpoint_call *call,
                              const struct nm_acl_token *token,
                              const nomad_strings *changed, uint32_t at,
                              struct nm_error *error)
{
    bool management = nm_streq(token->type, "management"),
         has = token->policies.n || token->roles.n;
    nomad_strings invalid = { 0 };

    if (strlen(nm_s(token->name)) > NAME_MAX_LEN)
        nm_strings_push(call->arena, &invalid, "token name too long");
    if (!management && !nm_streq(token->type, "client"))
        nm_strings_push(call->arena, &invalid, "token type must be client or management");
    else if (management && has)
        nm_strings_push(call->arena, &invalid,
                        "management token cannot be associated with policies or roles");
    else if (!management && !has)
        nm_strings_push(call->arena, &invalid, "client token missing policies or roles");
    for (uint32_t i = 0; i < changed->n; i++)
        nm_strings_push(call->arena, &invalid, changed->v[i]);
    acl_token_check_expiration(call, token, &invalid);
    return invalid.n ? nm_fail_http(error, 400, "token %u invalid: %s", at,
                                    nm_multierror(call->arena, &invalid))
                     : 0;
}

static nm_bytes acl_token_hash(struct nm_arena *arena, const struct nm_acl_token *token)
{
    nomad_strings strings = { 0 };

    nm_strings_push(arena, &strings, nm_s(token->name));
    nm_strings_push(arena, &strings, nm_s(token->type));
    for (uint32_t i = 0; i < token->policies.n; i++)
        nm_strings_push(arena, &strings, token->policies.v[i]);
    nm_strings_push(arena, &strings, token->global ? "global" : "local");
    for (uint32_t i = 0; i < token->roles.n; i++)
        nm_strings_push(arena, &strings,
                        NM_AT(nm_acl_token_role_link, token->roles, i)->id);
    return endpoint_hash_texts(arena, &strings);
}

/* Replaces the names of roles with their IDs and removes repeated links to the same role.
 */
static int acl_token_link_roles(struct endpoint_call *call, struct nm_acl_token *token,
                                struct nm_error *error)
{
    struct nm_places known = { 0 };
    uint32_t count = 0;
    int r = 0;

    for (uint32_t i = 0; i < token->roles.n; i++) {
        struct nm_acl_token_role_link *link = token->roles.v[i];
        const struct nm_acl_role *role =
            nm_empty(link->id) ? store_acl_role_by_name(endpoint_store(call), link->name)
                               : store_acl_role(endpoint_store(call), link->id);

        if (!role) {
            r = nm_fail_http(error, 400, "cannot find role %s",
                             nm_empty(link->id) ? link->name : link->id);
            break;
        }
        link->id = nm_arena_str(call->arena, role->id);
        link->name = ""; /* the name can change; readers get the current one */
        if (nm_places_insert(&known, link->id))
            token->roles.v[count++] = link;
    }
    if (!r)
        token->roles.n = count;
    nm_places_done(&known);
    return r;
}

/* Returns true if the token may be created with the IDs in the request. Operators use
 * this feature to import tokens from another cluster. */
static bool acl_token_is_imported(const struct endpoint_call *call,
                                  const struct nm_acl_token *token)
{
    return nm_is_uuid(token->accessor_id) && nm_is_uuid(token->secret_id) &&
           nm_streq(token->type, "client") &&
           !store_acl_token_by_secret(endpoint_store(call), token->secret_id) &&
           !store_node_by_secret(endpoint_store(call), token->secret_id);
}

/* Copies the members that cannot change from the stored token `old` to `token`. Adds a
 * message to `invalid` for each such member that the request tries to change. */
static void acl_token_keep_fixed(struct endpoint_call *call, struct nm_acl_token *token,
                                 const struct nm_acl_token *old, nomad_strings *invalid)
{
    int64_t ttl = nm_duration_text_ns(token->expiration_ttl);
    bool has = NM_HAS(nm_acl_token, token, expiration_time);

    if (old->global != token->global)
        nm_strings_push(call->arena, invalid, "cannot toggle global mode");
    if (ttl != nm_duration_text_ns(old->expiration_ttl))
        nm_strings_push(call->arena, invalid, "cannot update expiration TTL");
    /* A TTL without an expiration time would count from now, and so change the expiration
     * time. */
    if (has ? nm_time_to_ns(token->expiration_time) != nm_time_to_ns(old->expiration_time)
            : ttl != 0)
        nm_strings_push(call->arena, invalid, "cannot update expiration time");
    token->secret_id = nm_arena_str(call->arena, old->secret_id);
    token->create_time = old->create_time;
    token->expiration_ttl = old->expiration_ttl;
    token->expiration_time = old->expiration_time;
    nm_set_bit(token, nm_acl_token_F_expiration_time,
               NM_HAS(nm_acl_token, old, expiration_time));
}

/* Sets the IDs and times of a new token. */
static int acl_token_set_ids_and_times(struct endpoint_call *call,
                                       struct nm_acl_token *token, nomad_strings *invalid,
                                       struct nm_error *error)
{
    const struct nm_acl_token *old =
        store_acl_token(endpoint_store(call), nm_s(token->accessor_id));
    int64_t now = endpoint_now(call);

    if (old) {
        acl_token_keep_fixed(call, token, old, invalid);
        return 0;
    }
    if (!nm_empty(token->accessor_id) &&
        !endpoint_check_uuid(token->accessor_id, "token lookup failed: acl token", error))
        return error->code;
    if (!nm_empty(token->accessor_id) && !acl_token_is_imported(call, token))
        return nm_fail_http(error, 400, "cannot find token %s", token->accessor_id);
    if (nm_empty(token->accessor_id)) {
        token->accessor_id = endpoint_new_uuid(call);
        token->secret_id = endpoint_new_uuid(call);
    }
    token->create_time = nm_time_from_ns(now);
    if (nm_duration_text_ns(token->expiration_ttl) &&
        !NM_HAS(nm_acl_token, token, expiration_time)) {
        token->expiration_time =
            nm_time_from_ns(now + nm_duration_text_ns(token->expiration_ttl));
        NM_SET(nm_acl_token, token, expiration_time);
    }
    return 0;
}

int endpoint_acl_token_complete(struct endpoint_call *call, struct nm_acl_token *token,
                                uint32_t at, struct nm_error *error)
{
    nomad_strings changed = { 0 };

    if (acl_token_set_ids_and_times(call, token, &changed, error) < 0 ||
        acl_token_validate(call, token, &changed, at, error) < 0 ||
        acl_token_link_roles(call, token, error) < 0)
        return error->code;
    token->hash = acl_token_hash(call->arena, token);
    return 0;
}

/* ---- writes ------------------------------------------------------------------------ */
static void acl_token_on_upserted(struct endpoint_call *call, uint64_t index,
                                  const struct fsm_result *res)
{
    const struct nm_acl_token_upsert_request *req = call->state;
    struct nm_acl_token_upsert_response *response = call->resp;

    (void)res;
    for (uint32_t i = 0; i < req->tokens.n; i++) {
        const struct nm_acl_token *token = store_acl_token(
            endpoint_store(call), NM_AT(nm_acl_token, req->tokens, i)->accessor_id);

        if (token)
            nm_list_push(call->arena, &response->tokens,
                         endpoint_acl_token_view(call, token));
    }
    response->meta.index = index;
    endpoint_reply(call);
}

static void acl_token_upsert(struct endpoint_call *call)
{
    const struct nm_acl_token_upsert_request *in = call->req;
    struct nm_acl_token_upsert_request *req;
    struct nm_error error = { 0 };

    if (in->tokens.n == 0) {
        endpoint_fail_http(call, 400, "must specify as least one token");
        return;
    }
    call->state = req = NM_COPY(call->arena, nm_acl_token_upsert_request, in);
    for (uint32_t i = 0; i < req->tokens.n; i++) {
        if (endpoint_acl_token_complete(call, req->tokens.v[i], i, &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
    }
    endpoint_propose(call, FSM_acl_tokens_upsert, req, acl_token_on_upserted);
}

static void acl_token_delete(struct endpoint_call *call)
{
    const struct nm_acl_token_delete_request *in = call->req;
    struct nm_buf missing = { 0 };
    struct nm_error error = { 0 };

    if (in->accessor_ids.n == 0) {
        endpoint_fail_http(call, 400, "must specify as least one token");
        return;
    }
    for (uint32_t i = 0; i < in->accessor_ids.n; i++) {
        const char *id = in->accessor_ids.v[i];

        if (!endpoint_check_uuid(id, "acl token", &error)) {
            endpoint_fail_http(call, 400, "token lookup failed: %s", error.what);
            nm_buf_done(&missing);
            return;
        }
        if (!store_acl_token(endpoint_store(call), id))
            nm_buf_printf(&missing, "%s%s", missing.n ? ", " : "", id);
    }
    if (missing.n)
        endpoint_fail_http(call, 400, "Cannot delete nonexistent tokens: %s",
                           nm_buf_cstr(&missing));
    else
        endpoint_propose(call, FSM_acl_tokens_delete, in, endpoint_reply_index);
    nm_buf_done(&missing);
}

/* ---- bootstrap --------------------------------------------------------------------- */
static void acl_bootstrap_on_applied(struct endpoint_call *call, uint64_t index,
                                     const struct fsm_result *res)
{
    const struct nm_acl_token_bootstrap_request *req = call->state;
    struct nm_acl_token_upsert_response *response = call->resp;
    struct nm_env *env = server_env(call->server);

    (void)res;
    if (req->reset_index) /* The file has no effect any more, but could regain it. */
        (void)env->fs.unlink(env,
                             nm_arena_printf(call->arena, "%s/" RESET_FILE,
                                             server_get_options(call->server)->data_dir));
    nm_list_push(call->arena, &response->tokens,
                 endpoint_acl_token_view(call, store_acl_token(endpoint_store(call),
                                                               req->token->accessor_id)));
    response->meta.index = index;
    endpoint_reply(call);
}

/* Reads the first word of a small file in the data folder; "" if there is none. */
static void data_file_read_word(struct server *server, const char *name, char *ret,
                                size_t size)
{
    struct nm_env *env = server_env(server);
    char path[600];
    int fd;

    memset(ret, 0, size);
    snprintf(path, sizeof path, "%s/%s", server_get_options(server)->data_dir, name);
    fd = env->fs.open(env, path, O_RDONLY, 0);
    if (fd < 0)
        return;
    (void)env->fs.pread(env, fd, ret, size - 1, 0);
    env->fs.close(env, fd);
    ret[strcspn(ret, " \r\n\t")] = '\0';
}

/* Returns the index that the operator wrote into the file acl-bootstrap-reset, or 0. */
static uint64_t acl_bootstrap_read_reset_index(struct server *server)
{
    char text[32];
    uint64_t index = 0;

    data_file_read_word(server, RESET_FILE, text, sizeof text);
    return nm_parse_u64(text, &index) == 0 ? index : 0;
}

static struct nm_acl_token *
acl_bootstrap_new_token(struct server *server, struct nm_arena *arena, const char *secret)
{
    struct nm_acl_token *token = NM_NEW(arena, nm_acl_token);
    char id[NM_UUID_LEN + 1];

    env_uuid(server_env(server), id);
    token->accessor_id = nm_arena_str(arena, id);
    token->secret_id = secret;
    token->name = "Bootstrap Token";
    token->type = "management";
    token->global = true;
    token->create_time = nm_time_from_ns(server_now(server));
    token->hash = acl_token_hash(arena, token);
    return token;
}

static void acl_bootstrap(struct endpoint_call *call)
{
    const struct nm_acl_token_bootstrap_request *in = call->req;
    struct nm_acl_token_bootstrap_request *req =
        NM_NEW(call->arena, nm_acl_token_bootstrap_request);
    uint64_t done = store_acl_reset_index(endpoint_store(call));

    /* The command checks only the record, and strangers must not fill the log. */
    req->reset_index = acl_bootstrap_read_reset_index(call->server);
    if (done && req->reset_index != done) {
        endpoint_fail_http(call, 400, "ACL bootstrap already done (reset index: %llu)",
                           (unsigned long long)done);
        return;
    }
    if (!nm_empty(in->bootstrap_secret) && !nm_is_uuid(in->bootstrap_secret)) {
        endpoint_fail_http(call, 400, "invalid acl token");
        return;
    }
    req->token = acl_bootstrap_new_token(
        call->server, call->arena,
        nm_empty(in->bootstrap_secret) ? endpoint_new_uuid(call) : in->bootstrap_secret);
    call->state = req;
    endpoint_propose(call, FSM_acl_bootstrap, req, acl_bootstrap_on_applied);
}

/* Creates the bootstrap token when the first leader starts, if `nomad cluster create` has
 * stored its secret in a file of each server. Later the file is ignored. */
static void acl_bootstrap_from_file(struct server *server, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_acl_token_bootstrap_request *req =
        NM_NEW(arena, nm_acl_token_bootstrap_request);
    char secret[NM_UUID_LEN + 2];

    (void)arg;
    if (!server_get_options(server)->acl_enabled ||
        store_index(server_store(server), STORE_ACL_BOOTSTRAP))
        return;
    data_file_read_word(server, "acl-bootstrap-token", secret, sizeof secret);
    if (nm_is_uuid(secret)) {
        req->token = acl_bootstrap_new_token(server, arena, secret);
        server_propose_for_client(server, FSM_acl_bootstrap,
                                  &nm_acl_token_bootstrap_request_schema, req, NULL,
                                  NULL);
    }
    nm_wipe(secret, sizeof secret);
}

/* ---- one-time tokens --------------------------------------------------------------- */
static void one_time_token_on_created(struct endpoint_call *call, uint64_t index,
                                      const struct fsm_result *res)
{
    const struct nm_one_time_token_upsert_request *req = call->state;
    struct nm_one_time_token_upsert_response *response = call->resp;
    const struct nm_acl_token *token =
        store_acl_token(endpoint_store(call), req->token->accessor_id);
    struct nm_error error = { 0 };

    (void)res;
    /* An earlier entry of the log can have replaced the caller's token meanwhile. */
    if (token && !nm_streq(token->secret_id, call->caller.token->secret_id)) {
        endpoint_denied(&error);
        endpoint_fail(call, &error);
        return;
    }
    response->one_time_token = endpoint_keep(
        call, store_one_time_token(endpoint_store(call), req->token->one_time_secret_id));
    response->meta.index = index;
    endpoint_reply(call);
}

static bool one_time_token_exceeds_limit(struct endpoint_call *call)
{
    struct store_iter all =
        store_scan(endpoint_store(call), STORE_BY_ONE_TIME_TOKENS, 0, NULL, NULL, NULL);
    const struct nm_one_time_token *token;
    int64_t now_ns = endpoint_now(call);
    size_t own_count = 0, all_count = 0;

    while ((token = store_next(&all)) != NULL) {
        if (nm_time_to_ns(token->expires_at) <= now_ns)
            continue;
        all_count++;
        own_count += nm_streq(token->accessor_id, call->caller.token->accessor_id);
    }
    /* Each token can get its first one, so that one team cannot use up the total. */
    return own_count >= ONE_TIME_OWN_MAX || (own_count && all_count >= ONE_TIME_ALL_MAX);
}

static void one_time_token_create(struct endpoint_call *call)
{
    struct nm_one_time_token_upsert_request *req =
        NM_NEW(call->arena, nm_one_time_token_upsert_request);
    struct nm_error error = { 0 };

    if (!call->caller.token) {
        if (call->caller.anonymous && nm_empty(call->write_options->auth_token))
            endpoint_fail_http(call, 500, "acl token lookup failed: missing secret id");
        else {
            endpoint_denied(&error);
            endpoint_fail(call, &error);
        }
        return;
    }
    if (one_time_token_exceeds_limit(call)) {
        endpoint_fail_http(call, 429,
                           "too many one-time tokens are unused: exchange one, or wait "
                           "until they expire");
        return;
    }
    req->token = NM_NEW(call->arena, nm_one_time_token);
    req->token->one_time_secret_id = endpoint_new_uuid(call);
    req->token->accessor_id = call->caller.token->accessor_id;
    req->token->expires_at = nm_time_from_ns(endpoint_now(call) + ONE_TIME_TTL);
    call->state = req;
    endpoint_propose(call, FSM_one_time_token_upsert, req, one_time_token_on_created);
}

static void one_time_token_on_exchanged(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_one_time_token_exchange_response *response = call->resp;

    (void)res;
    response->token = endpoint_acl_token_view(call, call->state);
    response->meta.index = index;
    endpoint_reply(call);
}

static void one_time_token_exchange(struct endpoint_call *call)
{
    const struct nm_one_time_token_exchange_request *in = call->req;
    struct nm_one_time_token_delete_request *req =
        NM_NEW(call->arena, nm_one_time_token_delete_request);
    const struct nm_one_time_token *once =
        store_one_time_token(endpoint_store(call), in->one_time_secret_id);
    const struct nm_acl_token *token =
        once ? store_acl_token(endpoint_store(call), once->accessor_id) : NULL;
    struct nm_error error = { 0 };

    if (nm_empty(in->one_time_secret_id)) {
        endpoint_fail_http(call, 500, "one-time token lookup failed: missing secret");
        return;
    }
    if (!endpoint_check_uuid(in->one_time_secret_id, "one-time token", &error)) {
        endpoint_fail(call, &error);
        return;
    }
    /* An imported token can have the accessor ID of a deleted one. */
    if (!token || token->create_index > once->create_index ||
        nm_time_to_ns(once->expires_at) <= endpoint_now(call)) {
        endpoint_denied(&error);
        endpoint_fail(call, &error);
        return;
    }
    call->state = endpoint_keep(call, token);
    nm_strings_push(call->arena, &req->accessor_ids, once->accessor_id);
    endpoint_propose(call, FSM_one_time_tokens_delete, req, one_time_token_on_exchanged);
}

void rpc_acl_token_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_acl_token_list, acl_token_list },
        { RPC_acl_token_get, acl_token_get },
        { RPC_acl_token_resolve, acl_token_resolve },
        { RPC_acl_token_upsert, acl_token_upsert },
        { RPC_acl_token_delete, acl_token_delete },
        { RPC_acl_bootstrap, acl_bootstrap },
        { RPC_acl_onetime_upsert, one_time_token_create },
        { RPC_acl_onetime_exchange, one_time_token_exchange },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
    server_leader_hook(server, "first token", acl_bootstrap_from_file, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods ACL.* for tokens, the bootstrap token, and one-time tokens
 * (docs/internals/servers.md, "Rights"; matches recorded answers of Nomad 2.0.5). */
#include <fcntl.h>

#include "acl/acl.h"
#include "endpoints/internal.h"
#include "base/memory/hash.h"

#define NAME_MAX_LEN 256
#define ONE_TIME_TTL (10 * NM_MINUTE)

/* ---- reads ------------------------------------------------------------------------- */
static void acl_token_watch(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_ACL_TOKENS);
}

struct nm_acl_token *srv_acl_token_view(struct srv_call *c, const struct nm_acl_token *t)
{
    struct nm_acl_token *v = NM_SHALLOW(c->a, nm_acl_token, t);
    nm_list roles = { 0 };

    for (uint32_t i = 0; i < t->roles.n; i++) {
        const struct nm_acl_role *r =
            store_acl_role(srv_store(c), NM_AT(nm_acl_token_role_link, t->roles, i)->id);
        struct nm_acl_token_role_link *l;

        if (!r)
            continue;
        l = NM_NEW(c->a, nm_acl_token_role_link);
        l->id = nm_arena_str(c->a, r->id);
        l->name = nm_arena_str(c->a, r->name);
        nm_list_push(c->a, &roles, l);
    }
    v->roles = roles;
    if (roles.n && !v->policies.v)
        /* encoded as an empty list instead of null */
        v->policies.v = NM_GET_N(c->a, 1, const char *);
    return v;
}

static bool acl_token_is_wanted(struct srv_page *p, const void *row)
{
    const struct nm_acl_token_list_request *in = p->c->req;
    const struct nm_acl_token *t = row;

    return (t->global || !in->global_only) &&
           nm_has_prefix(t->accessor_id, p->c->q->prefix);
}

static void acl_token_add_stub(struct srv_page *p, const void *row)
{
    struct nm_acl_token_list_response *r = p->c->resp;
    const struct nm_acl_token *t = srv_keep(p->c, row);
    struct nm_acl_token_list_stub *s = NM_NEW(p->c->a, nm_acl_token_list_stub);

    s->accessor_id = t->accessor_id;
    s->name = t->name;
    s->type = t->type;
    s->policies = t->policies;
    if (t->roles.n)
        s->roles = t->roles;
    s->global = t->global;
    s->hash = t->hash;
    s->create_time = t->create_time;
    if (NM_HAS(nm_acl_token, t, expiration_time)) {
        s->expiration_time = t->expiration_time;
        NM_SET(nm_acl_token_list_stub, s, expiration_time);
    }
    s->create_index = t->create_index;
    s->modify_index = t->modify_index;
    nm_list_push(p->c->a, &r->tokens, s);
}

static int acl_token_run_list(struct srv_call *c, struct nm_error *e)
{
    struct nm_acl_token_list_response *r = c->resp;
    struct srv_page p = {
        .c = c,
        .it = store_scan(srv_store(c), STORE_ACL_TOKENS_BY_CREATE, 0, NULL, NULL, NULL),
        .schema = &nm_acl_token_schema,
        .keep = acl_token_is_wanted,
        .add = acl_token_add_stub,
    };

    if (!srv_check_uuid_prefix(c->q->prefix, "acl token", e))
        return e->code;
    r->tokens = (nm_list){ 0, NM_GET_N(c->a, 1, void *) };
    srv_set_index_of_table(c, STORE_ACL_TOKENS);
    return srv_page_run(&p, e);
}

static void acl_token_list(struct srv_call *c)
{
    struct nm_acl_token_list_response *r = c->resp;

    srv_read(c, &r->meta, acl_token_watch, acl_token_run_list);
}

static int acl_token_run_get(struct srv_call *c, struct nm_error *e)
{
    const struct nm_acl_token_specific_request *in = c->req;
    struct nm_single_acl_token_response *r = c->resp;
    const struct nm_acl_token *t;

    if (!acl_is_management(c->caller.acl) &&
        !(c->caller.token && nm_streq(c->caller.token->accessor_id, in->accessor_id)))
        return srv_denied(e);
    if (!srv_check_uuid(in->accessor_id, "acl token", e))
        return e->code;
    t = store_acl_token(srv_store(c), in->accessor_id);
    r->token = t ? srv_acl_token_view(c, t) : NULL;
    if (t)
        srv_set_index(c, t->modify_index);
    else
        srv_set_index_of_table(c, STORE_ACL_TOKENS);
    return 0;
}

static void acl_token_get(struct srv_call *c)
{
    struct nm_single_acl_token_response *r = c->resp;

    srv_read(c, &r->meta, acl_token_watch, acl_token_run_get);
}

/* Returns the token with the requested secret ID. Expired tokens are returned, too: the
 * callers check tokens themselves. */
static int acl_token_run_resolve(struct srv_call *c, struct nm_error *e)
{
    const struct nm_resolve_acl_token_request *in = c->req;
    struct nm_resolve_acl_token_response *r = c->resp;
    const struct nm_acl_token *t;

    if (!srv_check_uuid(in->secret_id, "acl token", e))
        return e->code;
    t = store_acl_token_by_secret(srv_store(c), in->secret_id);
    r->token = t ? srv_acl_token_view(c, t) : NULL;
    if (t)
        srv_set_index(c, t->modify_index);
    else
        srv_set_index_of_table(c, STORE_ACL_TOKENS);
    return 0;
}

static void acl_token_resolve(struct srv_call *c)
{
    struct nm_resolve_acl_token_response *r = c->resp;

    srv_read(c, &r->meta, acl_token_watch, acl_token_run_resolve);
}

/* ---- validation -------------------------------------------------------------------- */
static void acl_token_check_expiration(struct srv_call *c, const struct nm_acl_token *t,
                                       nomad_strings *invalid)
{
    int64_t min = server_get_options(c->s)->acl_token_min_ttl_ns
                      ? server_get_options(c->s)->acl_token_min_ttl_ns
                      : NM_MINUTE;
    int64_t max = server_get_options(c->s)->acl_token_max_ttl_ns
                      ? server_get_options(c->s)->acl_token_max_ttl_ns
                      : 24 * NM_HOUR;
    int64_t in;
    char limit[40], was[40];

    if (!NM_HAS(nm_acl_token, t, expiration_time))
        return;
    in = nm_time_to_ns(t->expiration_time) - nm_time_to_ns(t->create_time);
    nm_duration_text(in, was);
    if (in < 0)
        nm_strings_push(c->a, invalid, "expiration time cannot be before create time");
    nm_duration_text(in < min ? min : max, limit);
    if (in < min || in > max)
        nm_strings_push(
            c->a, invalid,
            nm_arena_printf(c->a,
                            "expiration time cannot be %s than %s in the future (was %s)",
                            in < min ? "less" : "more", limit, was));
}

/* Validates a token. `changed` has the error messages of acl_token_keep_fixed(). */
static int acl_token_validate(struct srv_call *c, const struct nm_acl_token *t,
                              const nomad_strings *changed, uint32_t at,
                              struct nm_error *e)
{
    bool management = nm_streq(t->type, "management"), has = t->policies.n || t->roles.n;
    nomad_strings invalid = { 0 };

    if (strlen(nm_s(t->name)) > NAME_MAX_LEN)
        nm_strings_push(c->a, &invalid, "token name too long");
    if (!management && !nm_streq(t->type, "client"))
        nm_strings_push(c->a, &invalid, "token type must be client or management");
    else if (management && has)
        nm_strings_push(c->a, &invalid,
                        "management token cannot be associated with policies or roles");
    else if (!management && !has)
        nm_strings_push(c->a, &invalid, "client token missing policies or roles");
    for (uint32_t i = 0; i < changed->n; i++)
        nm_strings_push(c->a, &invalid, changed->v[i]);
    acl_token_check_expiration(c, t, &invalid);
    return invalid.n ? nm_fail_http(e, 400, "token %u invalid: %s", at,
                                    nm_multierror(c->a, &invalid))
                     : 0;
}

static nm_bytes acl_token_hash(struct nm_arena *a, const struct nm_acl_token *t)
{
    nomad_strings v = { 0 };

    nm_strings_push(a, &v, nm_s(t->name));
    nm_strings_push(a, &v, nm_s(t->type));
    for (uint32_t i = 0; i < t->policies.n; i++)
        nm_strings_push(a, &v, t->policies.v[i]);
    nm_strings_push(a, &v, t->global ? "global" : "local");
    for (uint32_t i = 0; i < t->roles.n; i++)
        nm_strings_push(a, &v, NM_AT(nm_acl_token_role_link, t->roles, i)->id);
    return srv_hash_texts(a, &v);
}

/* Replaces the names of roles with their IDs and removes repeated links to the same role.
 */
static int acl_token_link_roles(struct srv_call *c, struct nm_acl_token *t,
                                struct nm_error *e)
{
    struct nm_places known = { 0 };
    uint32_t count = 0;
    int r = 0;

    for (uint32_t i = 0; i < t->roles.n; i++) {
        struct nm_acl_token_role_link *l = t->roles.v[i];
        const struct nm_acl_role *role =
            nm_empty(l->id) ? store_acl_role_by_name(srv_store(c), l->name)
                            : store_acl_role(srv_store(c), l->id);

        if (!role) {
            r = nm_fail_http(e, 400, "cannot find role %s",
                             nm_empty(l->id) ? l->name : l->id);
            break;
        }
        l->id = nm_arena_str(c->a, role->id);
        l->name = ""; /* the name can change; readers get the current one */
        if (nm_places_insert(&known, l->id))
            t->roles.v[count++] = l;
    }
    if (!r)
        t->roles.n = count;
    nm_places_done(&known);
    return r;
}

/* Returns true if the token may be created with the IDs in the request. Operators use
 * this feature to import tokens from another cluster. */
static bool acl_token_is_imported(const struct srv_call *c, const struct nm_acl_token *t)
{
    return nm_is_uuid(t->accessor_id) && nm_is_uuid(t->secret_id) &&
           nm_streq(t->type, "client") &&
           !store_acl_token_by_secret(srv_store(c), t->secret_id) &&
           !store_node_by_secret(srv_store(c), t->secret_id);
}

/* Copies the members that cannot change from the stored token `old` to `t`. Adds a
 * message to `invalid` for each such member that the request tries to change. */
static void acl_token_keep_fixed(struct srv_call *c, struct nm_acl_token *t,
                                 const struct nm_acl_token *old, nomad_strings *invalid)
{
    int64_t ttl = nm_duration_text_ns(t->expiration_ttl);
    bool has = NM_HAS(nm_acl_token, t, expiration_time);

    if (old->global != t->global)
        nm_strings_push(c->a, invalid, "cannot toggle global mode");
    if (ttl != nm_duration_text_ns(old->expiration_ttl))
        nm_strings_push(c->a, invalid, "cannot update expiration TTL");
    /* A TTL without an expiration time would count from now, and so change the expiration
     * time. */
    if (has ? nm_time_to_ns(t->expiration_time) != nm_time_to_ns(old->expiration_time)
            : ttl != 0)
        nm_strings_push(c->a, invalid, "cannot update expiration time");
    t->secret_id = nm_arena_str(c->a, old->secret_id);
    t->create_time = old->create_time;
    t->expiration_ttl = old->expiration_ttl;
    t->expiration_time = old->expiration_time;
    nm_set_bit(t, nm_acl_token_F_expiration_time,
               NM_HAS(nm_acl_token, old, expiration_time));
}

/* Sets the IDs and times of a new token. */
static int acl_token_set_ids_and_times(struct srv_call *c, struct nm_acl_token *t,
                                       nomad_strings *invalid, struct nm_error *e)
{
    const struct nm_acl_token *old = store_acl_token(srv_store(c), nm_s(t->accessor_id));
    int64_t now = srv_now(c);

    if (old) {
        acl_token_keep_fixed(c, t, old, invalid);
        return 0;
    }
    if (!nm_empty(t->accessor_id) &&
        !srv_check_uuid(t->accessor_id, "token lookup failed: acl token", e))
        return e->code;
    if (!nm_empty(t->accessor_id) && !acl_token_is_imported(c, t))
        return nm_fail_http(e, 400, "cannot find token %s", t->accessor_id);
    if (nm_empty(t->accessor_id)) {
        t->accessor_id = srv_new_uuid(c);
        t->secret_id = srv_new_uuid(c);
    }
    t->create_time = nm_time_from_ns(now);
    if (nm_duration_text_ns(t->expiration_ttl) &&
        !NM_HAS(nm_acl_token, t, expiration_time)) {
        t->expiration_time =
            nm_time_from_ns(now + nm_duration_text_ns(t->expiration_ttl));
        NM_SET(nm_acl_token, t, expiration_time);
    }
    return 0;
}

int srv_acl_token_complete(struct srv_call *c, struct nm_acl_token *t, uint32_t at,
                           struct nm_error *e)
{
    nomad_strings changed = { 0 };

    if (acl_token_set_ids_and_times(c, t, &changed, e) < 0 ||
        acl_token_validate(c, t, &changed, at, e) < 0 ||
        acl_token_link_roles(c, t, e) < 0)
        return e->code;
    t->hash = acl_token_hash(c->a, t);
    return 0;
}

/* ---- writes ------------------------------------------------------------------------ */
static void acl_token_on_upserted(struct srv_call *c, uint64_t index,
                                  const struct fsm_result *res)
{
    const struct nm_acl_token_upsert_request *req = c->state;
    struct nm_acl_token_upsert_response *r = c->resp;

    (void)res;
    for (uint32_t i = 0; i < req->tokens.n; i++) {
        const struct nm_acl_token *t = store_acl_token(
            srv_store(c), NM_AT(nm_acl_token, req->tokens, i)->accessor_id);

        if (t)
            nm_list_push(c->a, &r->tokens, srv_acl_token_view(c, t));
    }
    r->meta.index = index;
    srv_reply(c);
}

static void acl_token_upsert(struct srv_call *c)
{
    const struct nm_acl_token_upsert_request *in = c->req;
    struct nm_acl_token_upsert_request *req;
    struct nm_error e = { 0 };

    if (in->tokens.n == 0) {
        srv_fail_http(c, 400, "must specify as least one token");
        return;
    }
    c->state = req = NM_COPY(c->a, nm_acl_token_upsert_request, in);
    for (uint32_t i = 0; i < req->tokens.n; i++) {
        if (srv_acl_token_complete(c, req->tokens.v[i], i, &e) < 0) {
            srv_fail(c, &e);
            return;
        }
    }
    srv_propose(c, FSM_acl_tokens_upsert, req, acl_token_on_upserted);
}

static void acl_token_delete(struct srv_call *c)
{
    const struct nm_acl_token_delete_request *in = c->req;
    struct nm_buf missing = { 0 };
    struct nm_error e = { 0 };

    if (in->accessor_ids.n == 0) {
        srv_fail_http(c, 400, "must specify as least one token");
        return;
    }
    for (uint32_t i = 0; i < in->accessor_ids.n; i++) {
        const char *id = in->accessor_ids.v[i];

        if (!srv_check_uuid(id, "acl token", &e)) {
            srv_fail_http(c, 400, "token lookup failed: %s", e.what);
            nm_buf_done(&missing);
            return;
        }
        if (!store_acl_token(srv_store(c), id))
            nm_buf_printf(&missing, "%s%s", missing.n ? ", " : "", id);
    }
    if (missing.n)
        srv_fail_http(c, 400, "Cannot delete nonexistent tokens: %s",
                      nm_buf_cstr(&missing));
    else
        srv_propose(c, FSM_acl_tokens_delete, in, srv_reply_index);
    nm_buf_done(&missing);
}

/* ---- bootstrap --------------------------------------------------------------------- */
static void acl_bootstrap_on_applied(struct srv_call *c, uint64_t index,
                                     const struct fsm_result *res)
{
    const struct nm_acl_token_bootstrap_request *req = c->state;
    struct nm_acl_token_upsert_response *r = c->resp;

    (void)res;
    nm_list_push(
        c->a, &r->tokens,
        srv_acl_token_view(c, store_acl_token(srv_store(c), req->token->accessor_id)));
    r->meta.index = index;
    srv_reply(c);
}

/* Reads the first word of a small file in the data folder; "" if there is none. */
static void data_file_read_word(struct server *s, const char *name, char *ret,
                                size_t size)
{
    struct nm_env *env = server_env(s);
    char path[600];
    int fd;

    memset(ret, 0, size);
    snprintf(path, sizeof path, "%s/%s", server_get_options(s)->data_dir, name);
    fd = env->fs.open(env, path, O_RDONLY, 0);
    if (fd < 0)
        return;
    (void)env->fs.pread(env, fd, ret, size - 1, 0);
    env->fs.close(env, fd);
    ret[strcspn(ret, " \r\n\t")] = '\0';
}

/* Returns the index that the operator wrote into the file acl-bootstrap-reset, or 0. */
static uint64_t acl_bootstrap_read_reset_index(struct server *s)
{
    char text[32];
    uint64_t index = 0;

    data_file_read_word(s, "acl-bootstrap-reset", text, sizeof text);
    return nm_parse_u64(text, &index) == 0 ? index : 0;
}

static struct nm_acl_token *acl_bootstrap_new_token(struct server *s, struct nm_arena *a,
                                                    const char *secret)
{
    struct nm_acl_token *t = NM_NEW(a, nm_acl_token);
    char id[NM_UUID_LEN + 1];

    env_uuid(server_env(s), id);
    t->accessor_id = nm_arena_str(a, id);
    t->secret_id = secret;
    t->name = "Bootstrap Token";
    t->type = "management";
    t->global = true;
    t->create_time = nm_time_from_ns(server_now(s));
    t->hash = acl_token_hash(a, t);
    return t;
}

static void acl_bootstrap(struct srv_call *c)
{
    const struct nm_acl_token_bootstrap_request *in = c->req;
    struct nm_acl_token_bootstrap_request *req =
        NM_NEW(c->a, nm_acl_token_bootstrap_request);

    if (!nm_empty(in->bootstrap_secret) && !nm_is_uuid(in->bootstrap_secret) &&
        !store_index(srv_store(c), STORE_ACL_BOOTSTRAP)) {
        srv_fail_http(c, 400, "invalid acl token");
        return;
    }
    req->token = acl_bootstrap_new_token(
        c->s, c->a,
        nm_empty(in->bootstrap_secret) ? srv_new_uuid(c) : in->bootstrap_secret);
    req->reset_index = acl_bootstrap_read_reset_index(c->s);
    c->state = req;
    srv_propose(c, FSM_acl_bootstrap, req, acl_bootstrap_on_applied);
}

/* Creates the bootstrap token when the first leader starts, if `nomad cluster create` has
 * stored its secret in a file of each server. Later the file is ignored. */
static void acl_bootstrap_from_file(struct server *s, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_acl_token_bootstrap_request *req =
        NM_NEW(a, nm_acl_token_bootstrap_request);
    char secret[NM_UUID_LEN + 2];

    (void)arg;
    if (!server_get_options(s)->acl_enabled ||
        store_index(server_store(s), STORE_ACL_BOOTSTRAP))
        return;
    data_file_read_word(s, "acl-bootstrap-token", secret, sizeof secret);
    if (nm_is_uuid(secret)) {
        req->token = acl_bootstrap_new_token(s, a, secret);
        server_propose_for_client(s, FSM_acl_bootstrap,
                                  &nm_acl_token_bootstrap_request_schema, req, NULL,
                                  NULL);
    }
    nm_wipe(secret, sizeof secret);
}

/* ---- one-time tokens --------------------------------------------------------------- */
static void one_time_token_on_created(struct srv_call *c, uint64_t index,
                                      const struct fsm_result *res)
{
    const struct nm_one_time_token_upsert_request *req = c->state;
    struct nm_one_time_token_upsert_response *r = c->resp;

    (void)res;
    r->one_time_token =
        srv_keep(c, store_one_time_token(srv_store(c), req->token->one_time_secret_id));
    r->meta.index = index;
    srv_reply(c);
}

static void one_time_token_create(struct srv_call *c)
{
    struct nm_one_time_token_upsert_request *req =
        NM_NEW(c->a, nm_one_time_token_upsert_request);
    struct nm_error e = { 0 };

    if (!c->caller.token) {
        if (c->caller.anonymous && nm_empty(c->w->auth_token))
            srv_fail_http(c, 500, "acl token lookup failed: missing secret id");
        else {
            srv_denied(&e);
            srv_fail(c, &e);
        }
        return;
    }
    req->token = NM_NEW(c->a, nm_one_time_token);
    req->token->one_time_secret_id = srv_new_uuid(c);
    req->token->accessor_id = c->caller.token->accessor_id;
    req->token->expires_at = nm_time_from_ns(srv_now(c) + ONE_TIME_TTL);
    c->state = req;
    srv_propose(c, FSM_one_time_token_upsert, req, one_time_token_on_created);
}

static void one_time_token_on_exchanged(struct srv_call *c, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_one_time_token_exchange_response *r = c->resp;

    (void)res;
    r->token = srv_acl_token_view(c, c->state);
    r->meta.index = index;
    srv_reply(c);
}

static void one_time_token_exchange(struct srv_call *c)
{
    const struct nm_one_time_token_exchange_request *in = c->req;
    struct nm_one_time_token_delete_request *req =
        NM_NEW(c->a, nm_one_time_token_delete_request);
    const struct nm_one_time_token *once =
        store_one_time_token(srv_store(c), in->one_time_secret_id);
    const struct nm_acl_token *t =
        once ? store_acl_token(srv_store(c), once->accessor_id) : NULL;
    struct nm_error e = { 0 };

    if (nm_empty(in->one_time_secret_id)) {
        srv_fail_http(c, 500, "one-time token lookup failed: missing secret");
        return;
    }
    if (!srv_check_uuid(in->one_time_secret_id, "one-time token", &e)) {
        srv_fail(c, &e);
        return;
    }
    if (!t || nm_time_to_ns(once->expires_at) <= srv_now(c)) {
        srv_denied(&e);
        srv_fail(c, &e);
        return;
    }
    c->state = srv_keep(c, t);
    nm_strings_push(c->a, &req->accessor_ids, once->accessor_id);
    srv_propose(c, FSM_one_time_tokens_delete, req, one_time_token_on_exchanged);
}

void rpc_acl_token_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_acl_token_list, acl_token_list },
        { RPC_acl_token_get, acl_token_get },
        { RPC_acl_token_resolve, acl_token_resolve },
        { RPC_acl_token_upsert, acl_token_upsert },
        { RPC_acl_token_delete, acl_token_delete },
        { RPC_acl_bootstrap, acl_bootstrap },
        { RPC_acl_onetime_upsert, one_time_token_create },
        { RPC_acl_onetime_exchange, one_time_token_exchange },
    };

    srv_register(s, rows, NM_COUNT(rows));
    server_leader_hook(s, "first token", acl_bootstrap_from_file, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Method ACL.Login: exchanges a token of an identity provider for an ACL token
 * (docs/internals/servers.md, "Rights").
 *
 *   a JSON Web Token (here), or the answers of an OIDC provider (rpc_acl_oidc.c)
 *     -> check signature, times, issuer and audience with the settings of the method
 *     -> map its claims to value.* and list.*
 *     -> binding rules whose selector matches -> policies and roles -> an ACL token
 *
 * Keys that are not in the method's configuration are fetched for each login, because
 * they change. Logins need no token, so concurrent ones share this request.
 *
 * A flood must not block other callers. Each login has a rank, which grows with the
 * unfinished logins of its address. The lowest rank gets the next turn at the provider,
 * and the highest rank fails if too many logins wait. */
#include "base/text/strings.h"
#include "acl/acl.h"
#include "endpoints/access/login.h"
#include "base/crypto/jws.h"
#include "base/ip.h"
#include "base/logging/log.h"
#include "base/memory/hash.h"

/* Defaults of ExpirationLeeway and NotBeforeLeeway, and of ClockSkewLeeway. */
#define LEEWAY_SECONDS 150
#define CLOCK_SKEW_SECONDS 60
/* Logins that share a response all continue in one loop iteration. */
#define WAITING_MAX 512
/* Concurrent exchanges of codes. They must not use all requests of net_fetch(). */
#define REDEEMING_MAX 24
#define IPV6_NETWORK_BITS 64 /* one machine can use all addresses of such a network */

/* ---- logins in progress ------------------------------------------------------------ */
/* Returns a hash of the IPv4 address or the IPv6 network in "host:port". */
static uint64_t address_hash_network(const char *address)
{
    char host[NM_IP_TEXT];
    struct nm_ip ip;
    bool is_ipv6 = *address == '[';

    snprintf(host, sizeof host, "%.*s", (int)sizeof host - 1, address + is_ipv6);
    host[strcspn(host, is_ipv6 ? "]%" : ":")] = '\0';
    if (is_ipv6 && !strchr(host, '.') && nm_ip_parse(host, &ip) == 0) {
        ip.addr &= nm_ip_mask(ip.width, NM_MIN(ip.width, IPV6_NETWORK_BITS));
        nm_ip_text(&ip, host);
    }
    return nm_hash_text(host, strlen(host));
}

struct sign_in *sign_in_new(struct srv_call *call,
                            const struct nm_acl_auth_method *method,
                            const char *caller_address)
{
    const char *address =
        nm_empty(caller_address) ? call->rpc->peer.address : caller_address;
    struct nm_list *logins = &srv_methods(call->s)->sign_ins;
    struct sign_in *login = nm_alloc(sizeof *login);

    *login = (struct sign_in){ .c = call, .m = method };
    login->source =
        nm_hash64(method->name, strlen(method->name), address_hash_network(address));
    NM_LIST_EACH(item, logins)
    {
        login->rank += NM_CONTAINER(item, struct sign_in, node)->source == login->source;
    }
    nm_list_init(&login->followers);
    nm_list_add(logins, &login->node);
    return login;
}

/* Gives a free turn to the oldest login with the lowest rank. */
static void sign_ins_assign_turn(struct server *server)
{
    struct sign_in *next = NULL;
    unsigned redeeming_count = 0;

    NM_LIST_EACH(item, &srv_methods(server)->sign_ins)
    {
        struct sign_in *login = NM_CONTAINER(item, struct sign_in, node);

        redeeming_count += login->is_redeeming;
        if (login->redeem && (!next || login->rank < next->rank))
            next = login;
    }
    if (!next || redeeming_count >= REDEEMING_MAX)
        return;
    env_timer(server_env(server), &next->c->timer, 0, next->redeem, next);
    next->redeem = NULL;
    next->is_waiting = false;
    next->is_redeeming = true;
}

/* Fails the newest waiting login with the highest rank, if too many logins wait. */
static void sign_ins_limit_waiting(struct server *server)
{
    struct sign_in *last = NULL;
    unsigned waiting_count = 0;

    NM_LIST_EACH(item, &srv_methods(server)->sign_ins)
    {
        struct sign_in *login = NM_CONTAINER(item, struct sign_in, node);

        waiting_count += login->is_waiting;
        if (login->is_waiting && (!last || login->rank >= last->rank))
            last = login;
    }
    if (waiting_count > WAITING_MAX)
        sign_in_fail(last, 429, "too many logins wait for the provider; try again");
}

void sign_in_wait_for_turn(struct sign_in *login, void (*redeem)(void *login))
{
    login->redeem = redeem;
    login->is_waiting = true;
    sign_ins_assign_turn(login->c->s);
    sign_ins_limit_waiting(login->c->s);
}

void sign_in_free(struct sign_in *s)
{
    nm_list_del(&s->node);
    nm_list_del(&s->follower_link);
    if (s->is_redeeming)
        sign_ins_assign_turn(s->c->s);
    free(s);
}

void sign_in_fail(struct sign_in *s, int http, const char *text)
{
    struct srv_call *c = s->c;

    sign_in_free(s);
    srv_fail_http(c, http, "%s", text);
}

/* ---- HTTP requests to providers ---------------------------------------------------- */
static void sign_in_continue(struct sign_in *login, const struct nm_error *error,
                             int status, const char *body, size_t size)
{
    struct nm_value *answer = NULL;

    login->is_waiting = false;
    if (error) {
        login->unheard(login, error->what);
        return;
    }
    if (nm_value_from_json(login->c->a, body, size, &answer, NM_UNREAD) < 0 ||
        answer->type != NM_MAP)
        answer = NULL;
    login->next(login, status, body, answer);
}

static void sign_in_on_response(const struct nm_error *error, int status,
                                const char *body, size_t size, void *arg)
{
    struct sign_in *login = arg;

    login->pending = NULL;
    login->shared_key = NULL;
    /* A login that continues can make any other waiting login fail. */
    while (!nm_list_empty(&login->followers)) {
        struct nm_list *item = login->followers.next;

        nm_list_del(item);
        sign_in_continue(NM_CONTAINER(item, struct sign_in, follower_link), error, status,
                         body, size);
    }
    sign_in_continue(login, error, status, body, size);
}

/* Returns the login that is fetching the document with this key, or NULL. */
static struct sign_in *sign_in_find_fetching(struct server *server, const char *key)
{
    NM_LIST_EACH(item, &srv_methods(server)->sign_ins)
    {
        struct sign_in *login = NM_CONTAINER(item, struct sign_in, node);

        if (nm_streq(login->shared_key, key))
            return login;
    }
    return NULL;
}

void sign_in_fetch(struct sign_in *s, const struct nm_fetch *f, sign_in_next *next,
                   void (*unheard)(struct sign_in *s, const char *reason))
{
    const struct nm_fetcher *by = &server_get_options(s->c->s)->fetcher;
    struct sign_in *first = NULL;
    const char *key = NULL;

    s->next = next;
    s->unheard = unheard;
    if (!f->form && !f->authorization) {
        key =
            nm_arena_printf(s->c->a, "%zu %s%s", strlen(f->url), f->url, nm_s(f->ca_pem));
        first = sign_in_find_fetching(s->c->s, key);
    }
    if (!by->fetch) {
        unheard(s, "this server cannot send requests to external services");
    } else if (!first) {
        s->shared_key = key;
        s->pending = by->fetch(by->arg, f, sign_in_on_response, s);
    } else {
        s->is_waiting = true;
        nm_list_add(&first->followers, &s->follower_link);
        sign_ins_limit_waiting(s->c->s);
    }
}

const char *sign_in_status_text(struct nm_arena *a, int status)
{
    static const struct {
        int code;
        const char *text;
    } known[] = { { 400, "Bad Request" },       { 401, "Unauthorized" },
                  { 403, "Forbidden" },         { 404, "Not Found" },
                  { 429, "Too Many Requests" }, { 500, "Internal Server Error" },
                  { 502, "Bad Gateway" },       { 503, "Service Unavailable" },
                  { 504, "Gateway Timeout" } };

    for (size_t i = 0; i < NM_COUNT(known); i++)
        if (known[i].code == status)
            return nm_arena_printf(a, "%d %s", status, known[i].text);
    return nm_arena_printf(a, "%d", status);
}

bool sign_in_join_certificates(struct nm_arena *a, const nomad_strings *pems,
                               const char **ret)
{
    struct nm_buf all = { 0 }, sum = { 0 };
    bool ok = true;

    for (uint32_t i = 0; i < pems->n; i++) {
        ok = ok && nm_jws_thumbprint(pems->v[i], NM_SHA1, &sum) == 0;
        nm_buf_puts(&all, pems->v[i]);
        nm_buf_putc(&all, '\n');
    }
    *ret = all.n ? nm_arena_str(a, nm_buf_cstr(&all)) : NULL;
    nm_buf_done(&all);
    nm_buf_done(&sum);
    return ok;
}

const char *sign_in_discovery_url(struct nm_arena *a, const char *issuer)
{
    size_t n = strlen(issuer);

    while (n && issuer[n - 1] == '/')
        n--;
    return nm_arena_printf(a, "%.*s/.well-known/openid-configuration", (int)n, issuer);
}

const nomad_strings *sign_in_get_algorithms(const struct nm_acl_auth_method_config *cfg)
{
    static const char *rs256 = "RS256";
    static const nomad_strings one = { 1, &rs256 };

    return cfg->signing_algs.n ? &cfg->signing_algs : &one;
}

/* ---- claims ------------------------------------------------------------------------ */
#define INVALID "unable to validate provided token: "
#define REFUSED INVALID "unable to verify signature of JWT token: "

int64_t sign_in_get_leeway(const char *text, int64_t default_seconds)
{
    int64_t ns = nm_duration_text_ns(text);

    return ns ? NM_MAX(ns, 0) / NM_SECOND : default_seconds;
}

/* Returns a time claim in seconds, limited so that sums cannot overflow; 0: absent. */
static int64_t claims_get_time(const struct nm_value *claims, const char *name)
{
    int64_t seconds = nm_value_get_int(claims, name, 0);

    return NM_MAX(NM_MIN(seconds, INT64_MAX / 2), INT64_MIN / 2);
}

/* Checks the claims exp, nbf and iat (RFC 7519, section 4.1). As in Nomad, a token
 * without exp or nbf gets them from its other times, so that no token is valid forever.
 */
static int sign_in_check_times(const struct nm_acl_auth_method_config *cfg,
                               const struct nm_value *claims, int64_t now_s,
                               struct nm_error *e)
{
    int64_t skew = sign_in_get_leeway(cfg->clock_skew_leeway, CLOCK_SKEW_SECONDS);
    int64_t exp = claims_get_time(claims, "exp"), nbf = claims_get_time(claims, "nbf");
    int64_t iat = claims_get_time(claims, "iat");

    if (!exp && !nbf && !iat)
        return nm_fail_http(
            e, 401,
            REFUSED "no issued at (iat), not before (nbf), or expiration time (exp) "
                    "claims in token");
    if (!exp)
        exp =
            NM_MAX(iat, nbf) + sign_in_get_leeway(cfg->expiration_leeway, LEEWAY_SECONDS);
    if (!nbf)
        nbf =
            iat ? iat : exp - sign_in_get_leeway(cfg->not_before_leeway, LEEWAY_SECONDS);
    if (now_s + skew < nbf)
        return nm_fail_http(
            e, 401, REFUSED "invalid not before (nbf) claim: token not yet valid");
    if (now_s - skew > exp)
        return nm_fail_http(
            e, 401, REFUSED "invalid expiration time (exp) claim: token is expired");
    if (now_s + skew < iat)
        return nm_fail_http(
            e, 401, REFUSED "invalid issued at (iat) claim: token issued in the future");
    return 0;
}

static int sign_in_check_claims(const struct nm_acl_auth_method_config *cfg,
                                const struct nm_value *claims, int64_t now,
                                struct nm_error *e)
{
    if (sign_in_check_times(cfg, claims, now / NM_SECOND, e) < 0)
        return e->code;
    if (cfg->bound_issuer.n &&
        !jwt_claim_contains(nm_value_get(claims, "iss"), &cfg->bound_issuer))
        return nm_fail_http(e, 401, REFUSED "invalid issuer (iss) claim");
    if (!jwt_claim_contains(nm_value_get(claims, "aud"), &cfg->bound_audiences) &&
        (cfg->bound_audiences.n || nm_value_get(claims, "aud")))
        return nm_fail_http(
            e, 401,
            REFUSED "invalid audience (aud) claim: audience claim does not match any "
                    "expected audience");
    return 0;
}

/* Returns a claim by its name ("role") or its JSON pointer ("/a/b"), or NULL. */
static const struct nm_value *claims_get_at_path(const struct nm_value *claims,
                                                 const char *path)
{
    char name[256];

    if (*path != '/')
        return nm_value_get(claims, path);
    while (claims && *path == '/') {
        size_t n = strcspn(++path, "/");

        snprintf(name, sizeof name, "%.*s", (int)n, path);
        claims = claims->type == NM_MAP ? nm_value_get(claims, name) : NULL;
        path += n;
    }
    return claims;
}

static const char *claim_text(const struct nm_value *v, struct nm_arena *a)
{
    if (!v || v->type == NM_LIST || v->type == NM_MAP || v->type == NM_NULL)
        return NULL;
    return v->type == NM_STRING ? v->s
           : v->type == NM_BOOL ? (v->b ? "true" : "false")
           : v->type == NM_INT  ? nm_arena_printf(a, "%lld", (long long)v->i)
                                : nm_arena_printf(a, "%g", v->f);
}

static struct nm_acl_claims *claims_map(const struct nm_acl_auth_method_config *cfg,
                                        const struct nm_value *claims, struct nm_arena *a)
{
    struct nm_acl_claims *m = NM_NEW(a, nm_acl_claims);
    const nm_strings_map none = { 0 };

    m->list = none;
    for (uint32_t i = 0; i < cfg->claim_mappings.n; i++) {
        const char *text =
            claim_text(claims_get_at_path(claims, cfg->claim_mappings.k[i]), a);

        if (text)
            nm_map_set(a, &m->value, cfg->claim_mappings.v[i], text);
    }
    m->list.k = NM_GET_N(a, cfg->list_claim_mappings.n + 1, const char *);
    m->list.v = NM_GET_N(a, cfg->list_claim_mappings.n + 1, nomad_strings);
    for (uint32_t i = 0; i < cfg->list_claim_mappings.n; i++) {
        const struct nm_value *v =
            claims_get_at_path(claims, cfg->list_claim_mappings.k[i]);
        nomad_strings *to = &m->list.v[m->list.n];

        m->list.k[m->list.n++] = cfg->list_claim_mappings.v[i];
        /* Some providers, such as AD FS, send a single value without a list. */
        if (claim_text(v, a))
            nm_strings_push(a, to, claim_text(v, a));
        for (size_t k = 0; v && v->type == NM_LIST && k < v->n; k++)
            if (claim_text(v->v[k], a))
                nm_strings_push(a, to, claim_text(v->v[k], a));
    }
    return m;
}

struct login {
    const struct nm_acl_auth_method *method;
    const struct nm_acl_claims *claims;
};

/* Returns the value of a variable of the login, or "" if the name is unknown. */
static const char *login_get_variable(const void *arg, const char *name)
{
    const struct login *l = arg;

    if (!strcmp(name, "auth_method_type"))
        return nm_s(l->method->type);
    if (!strcmp(name, "auth_method_name"))
        return nm_s(l->method->name);
    if (nm_has_prefix(name, "value."))
        return nm_s(nm_map_value(&l->claims->value, name + strlen("value.")));
    return "";
}

/* Replaces ${value.x} and the variables of the authentication method. */
static char *login_expand_text(struct nm_arena *a, const char *text,
                               const struct nm_acl_auth_method *m,
                               const struct nm_acl_claims *claims)
{
    const struct login l = { m, claims };
    struct nm_buf b = { 0 };
    char *s;

    nm_buf_expand(&b, nm_s(text), login_get_variable, &l);
    s = nm_arena_str(a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

/* ---- binding rules ----------------------------------------------------------------- */
static bool binding_rule_matches(const struct nm_acl_binding_rule *b,
                                 const struct nm_acl_claims *claims, struct nm_arena *a)
{
    struct nm_filter *f;
    bool match = false;

    if (nm_empty(b->selector))
        return true;
    return nm_filter_parse(b->selector, a, &f, NM_UNREAD) == 0 &&
           nm_filter_match(f, &nm_acl_claims_schema, claims, &match, NM_UNREAD) == 0 &&
           match;
}

static void acl_token_apply_binding_rules(struct srv_call *c,
                                          const struct nm_acl_auth_method *m,
                                          const struct nm_acl_claims *claims,
                                          struct nm_acl_token *t)
{
    struct store_iter it =
        store_scan(srv_store(c), STORE_BY_ACL_BINDING_RULES, 0, NULL, NULL, NULL);
    const struct nm_acl_binding_rule *b;

    while ((b = store_next(&it)) != NULL) {
        const char *name;

        if (!nm_streq(b->auth_method, m->name) || !binding_rule_matches(b, claims, c->a))
            continue;
        name = login_expand_text(c->a, b->bind_name, m, claims);
        if (nm_streq(b->bind_type, "management")) {
            t->type = "management";
        } else if (nm_streq(b->bind_type, "policy") &&
                   store_acl_policy(srv_store(c), name)) {
            nm_strings_push(c->a, &t->policies, name);
        } else if (nm_streq(b->bind_type, "role") &&
                   store_acl_role_by_name(srv_store(c), name)) {
            struct nm_acl_token_role_link *l = NM_NEW(c->a, nm_acl_token_role_link);

            l->name = name;
            nm_list_push(c->a, &t->roles, l);
        }
    }
}

static void login_on_token_created(struct srv_call *c, uint64_t index,
                                   const struct fsm_result *res)
{
    const struct nm_acl_token_upsert_request *req = c->state;
    struct nm_acl_login_response *r = c->resp;

    (void)res;
    (void)index; /* Nomad returns no index here */
    r->acl_token =
        srv_keep(c, store_acl_token(srv_store(c),
                                    NM_AT(nm_acl_token, req->tokens, 0)->accessor_id));
    srv_reply(c);
}

/* Checks that the claims define every variable in the text. Returns NULL if they do;
 * otherwise a message like Nomad's, with the position and name of an undefined variable.
 */
static const char *login_find_unknown_variable(struct nm_arena *a, const char *text,
                                               const struct nm_acl_claims *claims)
{
    for (const char *p = nm_s(text); (p = strstr(p, "${value.")) != NULL; p++) {
        const char *name = nm_arena_printf(a, "%.*s", (int)strcspn(p + 2, "}"), p + 2);

        if (!nm_map_value(&claims->value, name + strlen("value.")))
            return nm_arena_printf(a, "1:%zu: unknown variable accessed: %s",
                                   (size_t)(p + 3 - text), name);
    }
    return NULL;
}

static void claims_log(const char *what, const struct nm_value *v)
{
    struct nm_buf text = { 0 };

    nm_value_to_json(v, &text);
    log_debug("server", what, "claims", nm_buf_cstr(&text), NULL);
    nm_buf_done(&text);
}

static int login_make_token(struct srv_call *c, const struct nm_acl_auth_method *m,
                            const struct nm_value *said, struct nm_acl_token *t,
                            struct nm_error *e)
{
    const struct nm_acl_claims *claims = claims_map(m->config, said, c->a);
    const char *lacks = login_find_unknown_variable(c->a, m->token_name_format, claims);

    if (m->config->verbose_logging)
        claims_log("somebody logs in", said);
    if (lacks)
        return nm_fail_http(e, 500, "failed to generate ACL token name: %s", lacks);
    t->type = "client";
    t->name = login_expand_text(c->a, m->token_name_format, m, claims);
    t->global = nm_streq(m->token_locality, "global");
    t->expiration_ttl = m->max_token_ttl;
    acl_token_apply_binding_rules(c, m, claims, t);
    if (nm_streq(t->type, "management")) {
        t->policies = (nomad_strings){ 0 };
        t->roles = (nm_list){ 0 };
    } else if (!t->policies.n && !t->roles.n) {
        return nm_fail_http(e, 400, "no role or policy bindings matched");
    }
    return srv_acl_token_complete(c, t, 0, e);
}

void sign_in_finish(struct sign_in *s, const struct nm_value *claims)
{
    struct srv_call *c = s->c;
    struct nm_acl_token_upsert_request *req = NM_NEW(c->a, nm_acl_token_upsert_request);
    struct nm_acl_token *t = NM_NEW(c->a, nm_acl_token);
    struct nm_error e = { 0 };
    int r = login_make_token(c, s->m, claims, t, &e);

    sign_in_free(s);
    if (r < 0) {
        srv_fail(c, &e);
        return;
    }
    nm_list_push(c->a, &req->tokens, t);
    c->state = req;
    srv_propose(c, FSM_acl_tokens_upsert, req, login_on_token_created);
}

/* ---- JSON Web Tokens --------------------------------------------------------------- */
/* Verifies the token and finishes the login. `jwks` has the fetched keys; NULL: use the
 * keys of the method. */
static void jwt_login_verify(struct sign_in *s, const struct nm_value *jwks)
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const nomad_strings *algs = sign_in_get_algorithms(cfg);
    const struct jwt *t = &s->token;
    struct nm_error e = { 0 };

    if (jwks ? !jwt_is_signed_by_jwks(t, jwks)
             : !jwt_is_signed_by_pem(t, &cfg->jwt_validation_pub_keys)) {
        sign_in_fail(
            s, 401,
            jwks ? REFUSED
                "error verifying token signature: failed to verify id token signature"
                 : REFUSED "no known key successfully validated the token signature");
        return;
    }
    for (uint32_t i = 0; i < algs->n; i++) {
        if (!jwt_alg_is_supported(algs->v[i])) {
            sign_in_fail(s, 401,
                         nm_arena_printf(s->c->a,
                                         REFUSED
                                         "invalid algorithm (alg) header parameter: "
                                         "unsupported signing algorithm \"%s\"",
                                         algs->v[i]));
            return;
        }
    }
    if (!nm_strings_has(algs, t->alg))
        sign_in_fail(s, 401,
                     REFUSED "invalid algorithm (alg) header parameter: token signed "
                             "with unexpected algorithm");
    else if (sign_in_check_claims(cfg, t->claims, srv_now(s->c), &e) < 0)
        sign_in_fail(s, 401, nm_arena_str(s->c->a, e.what));
    else
        sign_in_finish(s, t->claims);
}

static void jwt_login_on_keys_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(s, 401,
                 nm_arena_printf(s->c->a,
                                 REFUSED
                                 "error verifying token signature: fetching keys oidc: "
                                 "get keys failed %s",
                                 reason));
}

static void jwt_login_on_keys(struct sign_in *s, int status, const char *body,
                              const struct nm_value *answer)
{
    struct nm_arena *a = s->c->a;

    if (status != 200)
        sign_in_fail(
            s, 401,
            nm_arena_printf(a,
                            REFUSED
                            "error verifying token signature: fetching keys oidc: get "
                            "keys failed: %s %.200s",
                            sign_in_status_text(a, status), body));
    else if (!answer)
        sign_in_fail(
            s, 401,
            REFUSED
            "error verifying token signature: fetching keys oidc: failed to decode keys");
    else
        jwt_login_verify(s, answer);
}

static void jwt_login_fetch_keys(struct sign_in *s, const char *url, const char *ca_pem)
{
    sign_in_fetch(s, &(struct nm_fetch){ .url = url, .ca_pem = ca_pem },
                  jwt_login_on_keys, jwt_login_on_keys_failed);
}

#define NO_PROVIDER INVALID "unable to get validation keys from OIDC provider: "

static void jwt_login_on_discovery_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(s, 401, nm_arena_printf(s->c->a, NO_PROVIDER "%s", reason));
}

static void jwt_login_on_discovery(struct sign_in *s, int status, const char *body,
                                   const struct nm_value *answer)
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const char *issuer = answer ? nm_value_get_str(answer, "issuer", "") : "", *ca;
    struct nm_arena *a = s->c->a;

    if (status != 200 || !answer)
        jwt_login_on_discovery_failed(
            s, nm_arena_printf(a, "%s: %.200s", sign_in_status_text(a, status), body));
    else if (strcmp(issuer, cfg->oidc_discovery_url) != 0)
        jwt_login_on_discovery_failed(
            s,
            nm_arena_printf(
                a, "issuer did not match the returned issuer, expected \"%s\" got \"%s\"",
                cfg->oidc_discovery_url, issuer));
    else if (sign_in_join_certificates(a, &cfg->discovery_ca_pem, &ca))
        jwt_login_fetch_keys(s, nm_value_get_str(answer, "jwks_uri", ""), ca);
}

static bool pems_are_public_keys(const nomad_strings *pems)
{
    for (uint32_t i = 0; i < pems->n; i++)
        if (nm_jws_verify(pems->v[i], "", "", 0, "", 0) == -EINVAL)
            return false;
    return true;
}

static void jwt_login_find_keys(struct sign_in *s)
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const char *own = cfg->jwks_ca_cert, *ca = NULL;
    const nomad_strings one = { nm_empty(own) ? 0 : 1, &own };

    if (cfg->jwt_validation_pub_keys.n) {
        if (pems_are_public_keys(&cfg->jwt_validation_pub_keys))
            jwt_login_verify(s, NULL);
        else
            sign_in_fail(s, 401,
                         INVALID "unable to parse public key for JWT auth: data does not "
                                 "contain any valid "
                                 "RSA or ECDSA public keys");
    } else if (!nm_empty(cfg->jwks_url)) {
        if (sign_in_join_certificates(s->c->a, &one, &ca))
            jwt_login_fetch_keys(s, cfg->jwks_url, ca);
        else
            sign_in_fail(
                s, 401,
                INVALID
                "unable to get validation keys from JWKS: could not parse CA PEM value "
                "successfully");
    } else if (sign_in_join_certificates(s->c->a, &cfg->discovery_ca_pem, &ca)) {
        sign_in_fetch(s,
                      &(struct nm_fetch){
                          .url = sign_in_discovery_url(s->c->a, cfg->oidc_discovery_url),
                          .ca_pem = ca },
                      jwt_login_on_discovery, jwt_login_on_discovery_failed);
    } else {
        jwt_login_on_discovery_failed(s, "could not parse CA PEM value successfully");
    }
}

static int jwt_login_check_request(struct srv_call *c,
                                   const struct nm_acl_auth_method **ret,
                                   struct nm_error *e)
{
    const struct nm_acl_login_request *in = c->req;
    nomad_strings invalid = { 0 };

    if (!server_get_options(c->s)->acl_enabled)
        return nm_fail_http(e, 400, "ACL support disabled");
    if (nm_empty(in->auth_method_name))
        nm_strings_push(c->a, &invalid, "missing auth method name");
    if (nm_empty(in->login_token))
        nm_strings_push(c->a, &invalid, "missing login token");
    if (invalid.n)
        return nm_fail_http(e, 400, "invalid login request: %s",
                            nm_multierror(c->a, &invalid));
    *ret = srv_keep(c, store_acl_auth_method(srv_store(c), in->auth_method_name));
    if (!*ret)
        return nm_fail_http(e, 400, "auth-method \"%s\" not found", in->auth_method_name);
    if (!nm_streq((*ret)->type, "JWT"))
        return nm_fail_http(e, 400, "unsupported auth-method type: %s", (*ret)->type);
    return 0;
}

static void jwt_login(struct srv_call *c)
{
    const struct nm_acl_login_request *in = c->req;
    const struct nm_acl_auth_method *m = NULL;
    struct nm_error e = { 0 };
    struct sign_in *s;
    bool own_keys;

    if (jwt_login_check_request(c, &m, &e) < 0) {
        srv_fail(c, &e);
        return;
    }
    s = sign_in_new(c, m, in->caller_address);
    own_keys = m->config->jwt_validation_pub_keys.n;
    if (jwt_parse(in->login_token, c->a, &s->token, &e) < 0)
        sign_in_fail(s, 401,
                     nm_arena_printf(c->a,
                                     REFUSED "error verifying token signature: %s%s",
                                     own_keys ? "" : "oidc: malformed jwt: ", e.what));
    else if (!own_keys && !jwt_alg_is_supported(s->token.alg))
        sign_in_fail(
            s, 401,
            nm_arena_printf(
                c->a,
                REFUSED
                "error verifying token signature: oidc: malformed jwt: "
                "unexpected signature algorithm \"%s\"; expected [\"RS256\" \"RS384\" "
                "\"RS512\" "
                "\"ES256\" \"ES384\" \"ES512\" \"PS256\" \"PS384\" \"PS512\" \"EdDSA\"]",
                s->token.alg));
    else
        jwt_login_find_keys(s);
}

void rpc_acl_login_init(struct server *s)
{
    static const struct srv_row rows[] = { { RPC_acl_login, jwt_login } };

    nm_list_init(&srv_methods(s)->sign_ins);
    srv_register(s, rows, NM_COUNT(rows));
}

void rpc_acl_sign_in_free(struct server *s)
{
    struct nm_list *l = &srv_methods(s)->sign_ins;

    while (!nm_list_empty(l)) {
        struct sign_in *x = NM_CONTAINER(l->next, struct sign_in, node);

        if (x->pending)
            server_get_options(s)->fetcher.cancel(x->pending);
        nm_list_del(&x->node); /* its call is already freed */
        free(x);
    }
}

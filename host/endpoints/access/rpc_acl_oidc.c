/* SPDX-License-Identifier: Apache-2.0 */
/* Methods ACL.OIDC*: login at the web page of an identity provider (OpenID Connect Core
 * 3.1).
 *
 *   OIDCAuthURL       fetch the provider's discovery document -> URL of its login page
 *   the user logs in there, and the browser returns with a code
 *   OIDCCompleteAuth  exchange the code for tokens -> verify the ID token with the
 *                     provider's keys -> fetch further user information
 *                     -> an ACL token (rpc_acl_login.c)
 *
 * Both requests need no token, so the leader stores nothing between them. The parameter
 * "state" proves that this leader has started the login, and the provider accepts each
 * code only once. After a change of the leader, users have to start again. */
#include "base/crypto/secret.h"
#include "base/request_limits.h"
#include "base/text/strings.h"
#include "endpoints/access/oidc_assertion.h"
#include "base/text/url.h"
#include "base/text/join.h"

#include <time.h>

#define OPEN_FOR (10 * NM_MINUTE) /* time to log in at the provider's page */
#define KEY_BYTES 32
/* A state begins with its prefix, its expiry time in 16 hexadecimal digits, and a UUID.
 */
#define STATE_PREFIX "st_"
#define STATE_HEAD_LEN (sizeof STATE_PREFIX - 1 + 16 + 1 + NM_UUID_LEN)
#define TEXT_MAX 4096
/* Without ClockSkewLeeway, the claims of an ID token can be this far in the future. */
#define ISSUED_EARLY_SECONDS 60
#define NOT_BEFORE_EARLY_SECONDS 300

#define PROVIDER "failed to generate OIDC provider: "
#define EXCHANGE "failed to exchange token with provider: Provider.Exchange: "
#define VERIFY EXCHANGE "id_token failed verification: Provider.VerifyIDToken: "
#define INFO "failed to retrieve the user info claims: Provider.UserInfo: "

/* ---- the parameter "state" --------------------------------------------------------- */
/* Returns 43 characters that only this server can compute from the texts. */
static const char *oidc_authenticate(struct srv_call *call, const char *const *texts,
                                     size_t count)
{
    _cleanup_(nm_buf_done) struct nm_buf message = { 0 }, encoded = { 0 };
    struct methods *methods = srv_methods(call->s);
    struct nm_env *env = server_env(call->s);
    uint8_t code[32];

    if (!methods->oidc_key) {
        methods->oidc_key = nm_alloc(KEY_BYTES);
        env->entropy(env, methods->oidc_key, KEY_BYTES);
    }
    for (size_t i = 0; i < count; i++)
        nm_buf_put(&message, texts[i], strlen(texts[i]) + 1);
    nm_hmac_sha256(methods->oidc_key, KEY_BYTES, message.p, message.n, code);
    nm_base64(&encoded, code, sizeof code, true);
    return nm_arena_str(call->a, nm_buf_cstr(&encoded));
}

/* Returns the state with this head. It is not valid for another method, whose rules for
 * redirect URIs and PKCE can be weaker. */
static const char *state_sign(const struct sign_in *login, const char *head,
                              const char *nonce, const char *redirect_uri)
{
    const char *const texts[] = { "state", head, login->m->name, nonce, redirect_uri };

    return nm_arena_printf(login->c->a, "%s%s", head,
                           oidc_authenticate(login->c, texts, NM_COUNT(texts)));
}

static const char *state_new(const struct sign_in *login)
{
    struct srv_call *call = login->c;
    const struct nm_acl_oidc_auth_url_request *request = call->req;
    const char *head = nm_arena_printf(call->a, STATE_PREFIX "%016llx_%s",
                                       (unsigned long long)(srv_now(call) + OPEN_FOR),
                                       srv_new_uuid(call));

    return state_sign(login, head, request->client_nonce, request->redirect_uri);
}

static bool state_is_valid(const struct sign_in *login)
{
    const struct nm_acl_oidc_complete_auth_request *request = login->c->req;
    const char *head =
        nm_arena_printf(login->c->a, "%.*s", (int)STATE_HEAD_LEN, request->state);
    const char *expected =
        state_sign(login, head, request->client_nonce, request->redirect_uri);

    return strlen(request->state) == strlen(expected) &&
           nm_equal_secret(request->state, expected, strlen(expected)) &&
           strtoll(head + strlen(STATE_PREFIX), NULL, 16) > srv_now(login->c);
}

/* Returns the code verifier of the login (RFC 7636), or NULL without PKCE. */
static const char *state_get_verifier(const struct sign_in *login, const char *state)
{
    const char *const texts[] = { "verifier", state };

    if (!login->m->config->oidc_enable_pkce)
        return NULL;
    return oidc_authenticate(login->c, texts, NM_COUNT(texts));
}

/* ---- text -------------------------------------------------------------------------- */
/* Adds "name=value" to a URL or a form, with "&" if needed. Adds nothing if the value is
 * NULL. */
static void url_add_parameter(struct nm_buf *b, const char *name, const char *value)
{
    if (!value)
        return;
    if (b->n && !strchr("?&", b->p[b->n - 1]))
        nm_buf_putc(b, '&');
    nm_buf_printf(b, "%s=", name);
    nm_url_put_query(b, value, strlen(value));
}

static const char *time_format_go(struct nm_arena *a, int64_t seconds)
{
    time_t t = (time_t)seconds;
    char text[40];
    struct tm tm;

    strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S +0000 UTC", gmtime_r(&t, &tm));
    return nm_arena_str(a, text);
}

/* ---- the provider ------------------------------------------------------------------ */
static void oidc_on_discovery_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(s, 500,
                 nm_arena_printf(s->c->a,
                                 PROVIDER "NewProvider: unable to create provider: %s",
                                 reason));
}

/* Stores the provider's discovery document. Returns false after failing the login if the
 * document is missing or belongs to another issuer. */
static bool oidc_set_provider(struct sign_in *s, int status, const char *body,
                              const struct nm_value *answer)
{
    const char *expected = s->m->config->oidc_discovery_url,
               *is = answer ? nm_value_get_str(answer, "issuer", "") : "";

    if (status != 200 || !answer) {
        oidc_on_discovery_failed(s, nm_arena_printf(s->c->a, "%s: %.200s",
                                                    sign_in_status_text(s->c->a, status),
                                                    body));
        return false;
    }
    if (strcmp(expected, is) != 0) {
        oidc_on_discovery_failed(
            s,
            nm_arena_printf(s->c->a,
                            "oidc: issuer did not match the issuer returned by provider, "
                            "expected \"%s\" got \"%s\"",
                            expected, is));
        return false;
    }
    s->provider = answer;
    return true;
}

static const char *oidc_get_ca_pem(const struct sign_in *s)
{
    const char *ca;

    sign_in_join_certificates(s->c->a, &s->m->config->discovery_ca_pem, &ca);
    return ca;
}

static void oidc_fetch_discovery(struct sign_in *s, sign_in_next *next)
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const char *ca;

    if (nm_empty(cfg->oidc_discovery_url))
        sign_in_fail(s, 500,
                     PROVIDER "NewConfig: invalid provider config: Config.Validate: "
                              "discovery URL is empty: "
                              "invalid parameter");
    else if (!sign_in_join_certificates(s->c->a, &cfg->discovery_ca_pem, &ca))
        sign_in_fail(s, 500,
                     PROVIDER "NewConfig: invalid provider config: Config.Validate: "
                              "invalid CA certificate");
    else
        sign_in_fetch(s,
                      &(struct nm_fetch){
                          .url = sign_in_discovery_url(s->c->a, cfg->oidc_discovery_url),
                          .ca_pem = ca },
                      next, oidc_on_discovery_failed);
}

/* Checks that the request has all members, and returns its authentication method. Returns
 * NULL and sets *e on failure. */
static const struct nm_acl_auth_method *
oidc_check_request(struct srv_call *c, const char *what, const char *name,
                   const char *const (*members)[2], size_t n, struct nm_error *e)
{
    const struct nm_acl_auth_method *m;
    nomad_strings invalid = { 0 };

    if (!server_get_options(c->s)->acl_enabled) {
        nm_fail_http(e, 400, "ACL support disabled");
        return NULL;
    }
    if (nm_empty(name))
        nm_strings_push(c->a, &invalid, "missing auth method name");
    for (size_t i = 0; i < n; i++)
        if (nm_empty(members[i][1]))
            nm_strings_push(c->a, &invalid,
                            nm_arena_printf(c->a, "missing %s", members[i][0]));
        else if (strnlen(members[i][1], NM_TOKEN_MAX + 1) > NM_TOKEN_MAX)
            nm_strings_push(c->a, &invalid,
                            nm_arena_printf(c->a, "the %s has more than %u bytes",
                                            members[i][0], NM_TOKEN_MAX));
    m = invalid.n ? NULL : srv_keep(c, store_acl_auth_method(srv_store(c), name));
    if (invalid.n)
        nm_fail_http(e, 400, "invalid OIDC %s request: %s", what,
                     nm_multierror(c->a, &invalid));
    else if (!m)
        nm_fail_http(e, 400, "auth-method \"%s\" not found", name);
    return m;
}

/* ---- the authorization URL --------------------------------------------------------- */
/* Returns the part behind the port of a loopback URL such as "http://127.0.0.1:4649/x",
 * or NULL for other URLs. Local programs may use any free port in such a URL (RFC 8252,
 * section 7.3). */
static const char *loopback_url_skip_port(const char *url, size_t *ret_host)
{
    static const char *const local[] = { "http://127.0.0.1", "http://localhost",
                                         "http://[::1]" };

    for (size_t i = 0; i < NM_COUNT(local); i++) {
        size_t n = strlen(local[i]);

        if (strncmp(url, local[i], n) != 0 || !strchr(":/", url[n]))
            continue;
        *ret_host = i;
        return url[n] == ':' ? url + n + 1 + strspn(url + n + 1, "0123456789") : url + n;
    }
    return NULL;
}

static bool redirect_url_is_allowed(const nomad_strings *allowed, const char *url)
{
    size_t host = 0, other = 0;
    const char *path = loopback_url_skip_port(url, &host), *its;

    for (uint32_t i = 0; i < allowed->n; i++) {
        its = loopback_url_skip_port(allowed->v[i], &other);
        if (!strcmp(allowed->v[i], url) ||
            (path && its && host == other && !strcmp(path, its)))
            return true;
    }
    return !allowed->n;
}

static void url_add_pkce_challenge(struct nm_buf *b, const char *verifier)
{
    struct nm_buf text = { 0 };
    uint8_t sum[64];

    nm_base64(&text, sum, nm_digest(NM_SHA256, verifier, strlen(verifier), sum), true);
    url_add_parameter(b, "code_challenge", nm_buf_cstr(&text));
    url_add_parameter(b, "code_challenge_method", "S256");
    nm_buf_done(&text);
}

static const char *oidc_make_auth_url(struct sign_in *s)
{
    const struct nm_acl_oidc_auth_url_request *request = s->c->req;
    const char *state = state_new(s), *verifier = state_get_verifier(s, state);
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const char *page = nm_value_get_str(s->provider, "authorization_endpoint", "");
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 }, scope = { 0 };

    nm_buf_puts(&scope, "openid");
    for (uint32_t i = 0; i < cfg->oidc_scopes.n; i++)
        if (strcmp(cfg->oidc_scopes.v[i], "openid") != 0)
            nm_buf_printf(&scope, " %s", cfg->oidc_scopes.v[i]);
    nm_buf_printf(&b, "%s%c", page, strchr(page, '?') ? '&' : '?');
    url_add_parameter(&b, "client_id", cfg->oidc_client_id);
    if (verifier)
        url_add_pkce_challenge(&b, verifier);
    url_add_parameter(&b, "nonce", request->client_nonce);
    url_add_parameter(&b, "redirect_uri", request->redirect_uri);
    url_add_parameter(&b, "response_type", "code");
    url_add_parameter(&b, "scope", nm_buf_cstr(&scope));
    url_add_parameter(&b, "state", state);
    return nm_arena_str(s->c->a, nm_buf_cstr(&b));
}

static void oidc_on_discovery_for_url(struct sign_in *s, int status, const char *body,
                                      const struct nm_value *answer)
{
    struct srv_call *c = s->c;
    const struct nm_acl_oidc_auth_url_request *in = c->req;
    struct nm_acloidc_auth_url_response *response = c->resp;

    if (!oidc_set_provider(s, status, body, answer))
        return;
    if (strlen(in->redirect_uri) + strlen(in->client_nonce) > TEXT_MAX) {
        sign_in_fail(s, 400, "the redirect URI, or the client nonce, is too long");
        return;
    }
    if (!redirect_url_is_allowed(&s->m->config->allowed_redirect_ur_is,
                                 in->redirect_uri)) {
        sign_in_fail(
            s, 500,
            nm_arena_printf(
                c->a,
                "failed to generate auth URL: Provider.AuthURL: "
                "Provider.validRedirect: redirect URI %s: unauthorized redirect_uri",
                in->redirect_uri));
        return;
    }
    response->auth_url = oidc_make_auth_url(s);
    sign_in_free(s);
    srv_reply(c);
}

static void oidc_get_auth_url(struct srv_call *c)
{
    const struct nm_acl_oidc_auth_url_request *in = c->req;
    const char *const members[][2] = { { "client nonce", in->client_nonce },
                                       { "redirect URI", in->redirect_uri } };
    struct nm_error e = { 0 };
    const struct nm_acl_auth_method *m = oidc_check_request(
        c, "auth-url", in->auth_method_name, members, NM_COUNT(members), &e);

    if (!m)
        srv_fail(c, &e);
    else
        oidc_fetch_discovery(sign_in_new(c, m, in->caller_address),
                             oidc_on_discovery_for_url);
}

/* ---- user information -------------------------------------------------------------- */
static void oidc_on_user_info_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(
        s, 500,
        nm_arena_printf(s->c->a, INFO "provider UserInfo request failed: %s", reason));
}

static void oidc_on_user_info(struct sign_in *s, int status, const char *body,
                              const struct nm_value *answer)
{
    const char *who = nm_value_get_str(s->token.claims, "sub", "");
    struct nm_value *all;

    if (status != 200) {
        oidc_on_user_info_failed(s, nm_arena_printf(s->c->a, "%s: %.200s",
                                                    sign_in_status_text(s->c->a, status),
                                                    body));
        return;
    }
    if (!answer || strcmp(nm_value_get_str(answer, "sub", ""), who) != 0) {
        sign_in_fail(s, 500, INFO "invalid subject");
        return;
    }
    all = nm_value_copy(s->c->a, s->token.claims);
    for (size_t i = 0; i < answer->n; i++)
        nm_value_put(s->c->a, all, answer->k[i], answer->v[i]);
    sign_in_finish(s, all);
}

static void oidc_fetch_user_info(struct sign_in *s)
{
    const char *url = nm_value_get_str(s->provider, "userinfo_endpoint", "");

    if (s->m->config->oidc_disable_user_info)
        sign_in_finish(s, s->token.claims);
    else if (!*url)
        oidc_on_user_info_failed(
            s, "oidc: user info endpoint is not supported by this provider");
    else
        sign_in_fetch(s,
                      &(struct nm_fetch){ .url = url,
                                          .ca_pem = oidc_get_ca_pem(s),
                                          .authorization = nm_arena_printf(
                                              s->c->a, "Bearer %s", s->access) },
                      oidc_on_user_info, oidc_on_user_info_failed);
}

/* ---- the ID token ------------------------------------------------------------------ */
/* Returns NULL if the token is for this client (Core 3.1.3.7, steps 3 to 5), else an
 * error message. */
static const char *id_token_check_audience(const struct sign_in *s)
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const struct nm_value *aud = nm_value_get(s->token.claims, "aud");
    const char *party = nm_value_get_str(s->token.claims, "azp", NULL),
               *us = cfg->oidc_client_id;
    /* Nomad's text for a missing value */
    const char *shown = party ? party : "%!s(<nil>)";
    const char *one =
        !aud                     ? ""
        : aud->type == NM_STRING ? aud->s
        : aud->type == NM_LIST && aud->n == 1 && aud->v[0]->type == NM_STRING
            ? aud->v[0]->s
            : "";
    const char *what = NULL;

    if (cfg->bound_audiences.n && !jwt_claim_contains(aud, &cfg->bound_audiences))
        return "invalid id_token audiences: verifyAudiences: invalid id_token audiences: "
               "invalid audience";
    if (party && !strcmp(party, us))
        return NULL;
    if (aud && aud->type == NM_LIST && aud->n > 1)
        what = "multiple audiences and ";
    else if (strcmp(one, us) != 0)
        what = nm_arena_printf(
            s->c->a, "one audience (%s) which is not the client_id (%s) and ", one, us);
    else if (party)
        what = "";
    return !what ? NULL
                 : nm_arena_printf(
                       s->c->a,
                       "invalid id_token: %sauthorized party (%s) is not equal client_id "
                       "(%s): invalid authorized party (azp)",
                       what, shown, us);
}

static const char *id_token_check_times(const struct sign_in *s, int64_t now)
{
    const char *skew = s->m->config->clock_skew_leeway;
    const struct nm_value *v = s->token.claims;
    int64_t exp = nm_value_get_int(v, "exp", 0), nbf = nm_value_get_int(v, "nbf", 0);

    if (now - sign_in_get_leeway(skew, 0) > exp)
        return nm_arena_printf(s->c->a,
                               "invalid id_token: oidc: token is expired (Token Expiry: "
                               "%s): token is expired",
                               time_format_go(s->c->a, exp));
    if (nbf > now + sign_in_get_leeway(skew, NOT_BEFORE_EARLY_SECONDS))
        return nm_arena_printf(s->c->a,
                               "invalid id_token: oidc: current time %s before the nbf "
                               "(not before) time: %s: "
                               "invalid not before",
                               time_format_go(s->c->a, now),
                               time_format_go(s->c->a, nbf));
    return NULL;
}

/* Returns NULL if the ID token is valid for this login, else an error message. */
static const char *id_token_validate(const struct sign_in *s, const struct nm_value *keys)
{
    const struct nm_acl_oidc_complete_auth_request *in = s->c->req;
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const char *iss = nm_value_get_str(s->token.claims, "iss", ""), *reason;
    int64_t now = srv_now(s->c) / NM_SECOND,
            iat = nm_value_get_int(s->token.claims, "iat", 0);

    if (strcmp(iss, cfg->oidc_discovery_url) != 0)
        return nm_arena_printf(s->c->a,
                               "invalid id_token: oidc: id token issued by a different "
                               "provider, expected \"%s\" "
                               "got \"%s\": invalid issuer",
                               cfg->oidc_discovery_url, iss);
    if (cfg->bound_issuer.n &&
        !jwt_claim_contains(nm_value_get(s->token.claims, "iss"), &cfg->bound_issuer))
        return nm_arena_printf(
            s->c->a,
            "invalid id_token: the issuer \"%s\" is not in BoundIssuer "
            "of the authentication method; add it, or remove BoundIssuer",
            iss);
    reason = id_token_check_times(s, now);
    if (reason)
        return reason;
    if (!jwt_is_signed_by_jwks(&s->token, keys))
        return "invalid id_token: failed to verify signature: failed to verify id token "
               "signature: invalid signature";
    if (strcmp(nm_value_get_str(s->token.claims, "nonce", ""), in->client_nonce) != 0)
        return "invalid id_token nonce: invalid nonce";
    if (iat > now + sign_in_get_leeway(cfg->clock_skew_leeway, ISSUED_EARLY_SECONDS))
        return nm_arena_printf(
            s->c->a,
            "invalid id_token current time %s before the iat (issued at) time %s: "
            "invalid issued at (iat)",
            time_format_go(s->c->a, now), time_format_go(s->c->a, iat));
    return id_token_check_audience(s);
}

static void oidc_on_keys_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(s, 500,
                 nm_arena_printf(
                     s->c->a,
                     VERIFY "invalid id_token: failed to verify signature: fetching keys "
                            "oidc: get keys failed %s",
                     reason));
}

static void oidc_on_keys(struct sign_in *s, int status, const char *body,
                         const struct nm_value *answer)
{
    const char *reason;

    if (status != 200 || !answer) {
        oidc_on_keys_failed(s,
                            nm_arena_printf(s->c->a, "%s %.200s",
                                            sign_in_status_text(s->c->a, status), body));
        return;
    }
    reason = id_token_validate(s, answer);
    if (reason)
        sign_in_fail(s, 500, nm_arena_printf(s->c->a, VERIFY "%s", reason));
    else
        oidc_fetch_user_info(s);
}

/* ---- exchange of the code for tokens ----------------------------------------------- */
static void oidc_fetch_tokens(struct sign_in *s);

static void oidc_on_tokens_failed(struct sign_in *s, const char *reason)
{
    sign_in_fail(
        s, 500,
        nm_arena_printf(
            s->c->a, EXCHANGE "unable to exchange auth code with provider: %s", reason));
}

static void oidc_on_tokens(struct sign_in *s, int status, const char *body,
                           const struct nm_value *answer)
{
    struct nm_arena *a = s->c->a;
    const char *error = answer ? nm_value_get_str(answer, "error", "") : "";
    const char *text = answer ? nm_value_get_str(answer, "id_token", "") : "";
    const nomad_strings *algs = sign_in_get_algorithms(s->m->config);
    struct nm_error e = { 0 };

    if (status != 200 && !s->in_form &&
        (status == 401 || !strcmp(error, "invalid_client"))) {
        s->in_form = true; /* some providers accept the credentials only in the form */
        oidc_fetch_tokens(s);
    } else if (*error) {
        oidc_on_tokens_failed(
            s, nm_arena_printf(a, "oauth2: \"%s\" \"%s\"", error,
                               nm_value_get_str(answer, "error_description", "")));
    } else if (status != 200 || !answer) {
        oidc_on_tokens_failed(
            s, nm_arena_printf(a, "oauth2: cannot fetch token: %s\nResponse: %.200s",
                               sign_in_status_text(a, status), body));
    } else if (!*text) {
        sign_in_fail(s, 500,
                     EXCHANGE
                     "id_token is missing from auth code exchange: id_token is missing");
    } else if (jwt_parse(text, a, &s->token, &e) < 0) {
        sign_in_fail(s, 500,
                     nm_arena_printf(
                         a, VERIFY "invalid id_token: oidc: malformed jwt: %s", e.what));
    } else if (!nm_strings_has(algs, s->token.alg)) {
        sign_in_fail(
            s, 500,
            nm_arena_printf(
                a,
                VERIFY
                "invalid id_token: oidc: malformed jwt: unexpected signature "
                "algorithm \"%s\"; expected [\"%s\"]: unsupported signing algorithm",
                s->token.alg, nm_strings_join(a, algs, "\" \"")));
    } else {
        s->access = nm_value_get_str(answer, "access_token", "");
        sign_in_fetch(
            s,
            &(struct nm_fetch){ .url = nm_value_get_str(s->provider, "jwks_uri", ""),
                                .ca_pem = oidc_get_ca_pem(s) },
            oidc_on_keys, oidc_on_keys_failed);
    }
}

/* Returns the header value "Basic ..." of OAuth 2, whose two parts are URL-encoded first.
 */
static const char *oidc_make_basic_header(struct nm_arena *a,
                                          const struct nm_acl_auth_method_config *cfg)
{
    const char *secret = nm_s(cfg->oidc_client_secret), *header;
    struct nm_buf plain = { 0 }, text = { 0 };

    nm_url_put_query(&plain, cfg->oidc_client_id, strlen(cfg->oidc_client_id));
    nm_buf_putc(&plain, ':');
    nm_url_put_query(&plain, secret, strlen(secret));
    nm_buf_puts(&text, "Basic ");
    nm_base64(&text, plain.p, plain.n, false);
    header = nm_arena_str(a, nm_buf_cstr(&text));
    nm_buf_done(&plain);
    nm_buf_done(&text);
    return header;
}

static void oidc_fetch_tokens(struct sign_in *s)
{
    const struct nm_acl_oidc_complete_auth_request *in = s->c->req;
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    struct nm_buf form = { 0 };

    if (s->assertion) {
        url_add_parameter(&form, "client_assertion", s->assertion);
        url_add_parameter(&form, "client_assertion_type",
                          "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
    }
    if (s->in_form) {
        url_add_parameter(&form, "client_id", cfg->oidc_client_id);
        url_add_parameter(&form, "client_secret",
                          nm_empty(cfg->oidc_client_secret) ? NULL
                                                            : cfg->oidc_client_secret);
    }
    url_add_parameter(&form, "code", in->code);
    url_add_parameter(&form, "code_verifier", state_get_verifier(s, in->state));
    url_add_parameter(&form, "grant_type", "authorization_code");
    url_add_parameter(&form, "redirect_uri", in->redirect_uri);
    sign_in_fetch(
        s,
        &(struct nm_fetch){
            .url = nm_value_get_str(s->provider, "token_endpoint", ""),
            .form = nm_buf_cstr(&form),
            .ca_pem = oidc_get_ca_pem(s),
            .authorization = s->in_form ? NULL : oidc_make_basic_header(s->c->a, cfg) },
        oidc_on_tokens, oidc_on_tokens_failed);
    nm_buf_done(&form);
}

static void oidc_on_assertion(struct sign_in *s, const char *assertion,
                              const char *reason)
{
    s->assertion = assertion;
    if (reason)
        sign_in_fail(
            s, 500,
            nm_arena_printf(s->c->a, "failed to build client_assertion jwt: %s", reason));
    else
        oidc_fetch_tokens(s);
}

/* Returns an error message if the code can be from another provider (RFC 9207), which
 * this provider must not learn. Returns NULL otherwise. */
static const char *oidc_check_response_issuer(const struct sign_in *login)
{
    const struct nm_acl_oidc_complete_auth_request *request = login->c->req;
    const struct nm_value *is_sent =
        nm_value_get(login->provider, "authorization_response_iss_parameter_supported");

    if (nm_streq(request->iss, login->m->config->oidc_discovery_url))
        return NULL;
    if (!nm_empty(request->iss))
        return "the parameter \"iss\" names another provider than OIDCDiscoveryURL";
    if (is_sent && is_sent->type == NM_BOOL && is_sent->b)
        return "the provider's parameter \"iss\" is missing: pass it as Iss, or upgrade "
               "the program that logs in";
    return NULL;
}

static void oidc_redeem_code(void *arg)
{
    struct sign_in *login = arg;

    if (login->m->config->oidc_client_assertion)
        oidc_assertion_make(login, oidc_on_assertion);
    else
        oidc_fetch_tokens(login);
}

static void oidc_on_discovery_for_code(struct sign_in *s, int status, const char *body,
                                       const struct nm_value *answer)
{
    const char *reason;

    if (!oidc_set_provider(s, status, body, answer))
        return;
    reason = oidc_check_response_issuer(s);
    if (reason)
        sign_in_fail(s, 400, reason);
    else
        sign_in_wait_for_turn(s, oidc_redeem_code);
}

static void oidc_complete_auth(struct srv_call *c)
{
    const struct nm_acl_oidc_complete_auth_request *in = c->req;
    const char *const members[][2] = { { "client nonce", in->client_nonce },
                                       { "state", in->state },
                                       { "code", in->code },
                                       { "redirect URI", in->redirect_uri } };
    struct nm_error e = { 0 };
    const struct nm_acl_auth_method *m = oidc_check_request(
        c, "complete-auth", in->auth_method_name, members, NM_COUNT(members), &e);
    struct sign_in *s;

    if (!m) {
        srv_fail(c, &e);
        return;
    }
    s = sign_in_new(c, m, in->caller_address);
    /* Without a discovery URL, oidc_fetch_discovery() reports the right error. */
    if (!nm_empty(m->config->oidc_discovery_url) && !state_is_valid(s))
        sign_in_fail(s, 500, "no OIDC request found for client nonce");
    else
        oidc_fetch_discovery(s, oidc_on_discovery_for_code);
}

void rpc_acl_oidc_init(struct server *s)
{
    static const struct srv_row rows[] = { { RPC_acl_oidc_auth_url, oidc_get_auth_url },
                                           { RPC_acl_oidc_complete,
                                             oidc_complete_auth } };

    srv_register(s, rows, NM_COUNT(rows));
}

void rpc_acl_oidc_free(struct server *s)
{
    uint8_t *key = srv_methods(s)->oidc_key;

    if (key)
        nm_wipe(key, KEY_BYTES);
    free(key);
}

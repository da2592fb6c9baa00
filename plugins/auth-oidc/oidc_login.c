/* SPDX-License-Identifier: Apache-2.0 */
/* Logs in at the web page of an identity provider (OpenID Connect Core, section 3.1).
 *
 *   NOMAD_AUTH_START     fetch the provider's discovery document -> URL of its login page
 *   the user logs in there, and the browser returns with a code
 *   NOMAD_AUTH_COMPLETE  exchange the code for tokens -> verify the ID token with the
 *                        provider's keys -> fetch further user information -> claims */
#include <openssl/sha.h>
#include <string.h>

#include "assertion.h"
#include "common/text/text.h"
#include "id_token.h"

#define PROVIDER "failed to generate OIDC provider: "
#define CONFIG PROVIDER "NewConfig: invalid provider config: Config.Validate: "
#define DISCOVERY PROVIDER "NewProvider: unable to create provider: "
#define ASSERTION "failed to build client_assertion jwt: "
#define EXCHANGE "failed to exchange token with provider: Provider.Exchange: "
#define TOKENS EXCHANGE "unable to exchange auth code with provider: "
#define VERIFY EXCHANGE "id_token failed verification: Provider.VerifyIDToken: "
#define INFO "failed to retrieve the user info claims: Provider.UserInfo: "
#define INFO_REQUEST INFO "provider UserInfo request failed: "

static bool member_is_true(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}

/* Copies a text of the last response for later steps. */
static void oidc_remember(struct oidc_catalog_login *login, const char *name)
{
    json_put_text(login->memo, name, json_text(login->response, name));
}

/* ---- forms ------------------------------------------------------------------------- */
static const char *form_escape(struct oidc_pool *pool, const char *value)
{
    char *escaped = pool_take_text(pool, text_url_except(value, " "));

    for (char *space = escaped; (space = strchr(space, ' '));)
        *space = '+';
    return escaped;
}

/* Adds "name=value" to a form or a query, unless the value is empty. */
static void form_add(struct oidc_pool *pool, const char **form, const char *name,
                     const char *value)
{
    if (*value)
        *form = pool_printf(pool, "%s%s%s=%s", *form, **form ? "&" : "", name,
                            form_escape(pool, value));
}

/* ---- the authorization URL --------------------------------------------------------- */
static const char *oidc_get_scope(struct oidc_catalog_login *login)
{
    const json_t *scopes = json_object_get(login->config, "OIDCScopes");
    json_t *all = pool_take_json(&login->pool, json_pack("[s]", "openid"));

    for (size_t i = 0; i < json_array_size(scopes); i++)
        if (strcmp(list_get_text(scopes, i), "openid") != 0)
            json_array_append(all, json_array_get(scopes, i));
    return list_join(&login->pool, all, " ");
}

static void oidc_redirect(struct oidc_catalog_login *login)
{
    const struct nomad_auth_request *request = login->request;
    const char *page = json_text(login->response, "authorization_endpoint"), *query = "";
    struct oidc_pool *pool = &login->pool;
    uint8_t sum[SHA256_DIGEST_LENGTH];

    form_add(pool, &query, "client_id", json_text(login->config, "OIDCClientID"));
    if (member_is_true(login->config, "OIDCEnablePKCE")) { /* RFC 7636 */
        SHA256((const uint8_t *)request->verifier, strlen(request->verifier), sum);
        form_add(pool, &query, "code_challenge",
                 pool_encode_base64url(pool, sum, sizeof sum));
        form_add(pool, &query, "code_challenge_method", "S256");
    }
    form_add(pool, &query, "nonce", request->nonce);
    form_add(pool, &query, "redirect_uri", request->redirect_uri);
    form_add(pool, &query, "response_type", "code");
    form_add(pool, &query, "scope", oidc_get_scope(login));
    form_add(pool, &query, "state", request->state);
    login->result.outcome = NOMAD_AUTH_REDIRECT;
    login->result.url =
        pool_printf(pool, "%s%c%s", page, strchr(page, '?') ? '&' : '?', query);
}

/* ---- exchange of the code for tokens ----------------------------------------------- */
/* Returns the header value "Basic ..." of OAuth 2, whose two parts are URL-encoded. */
static const char *basic_header_format(struct oidc_pool *pool, const char *client,
                                       const char *secret)
{
    const char *plain =
        pool_printf(pool, "%s:%s", form_escape(pool, client), form_escape(pool, secret));

    return pool_printf(pool, "Basic %s",
                       pool_take_text(pool, text_base64(plain, strlen(plain))));
}

static void oidc_fetch_tokens(struct oidc_catalog_login *login)
{
    const char *client = json_text(login->config, "OIDCClientID");
    const char *secret = json_text(login->config, "OIDCClientSecret");
    const char *assertion = json_text(login->memo, "assertion"), *form = "";
    struct oidc_pool *pool = &login->pool;

    /* A request must use only one way of authentication (RFC 6749, section 2.3). */
    if (*assertion) {
        form_add(pool, &form, "client_assertion", assertion);
        form_add(pool, &form, "client_assertion_type",
                 "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
        form_add(pool, &form, "client_id", client);
    } else if (member_is_true(login->memo, "secret_in_form")) {
        form_add(pool, &form, "client_id", client);
        form_add(pool, &form, "client_secret", secret);
    } else {
        login->result.authorization = basic_header_format(pool, client, secret);
    }
    form_add(pool, &form, "code", login->request->credential);
    if (member_is_true(login->config, "OIDCEnablePKCE"))
        form_add(pool, &form, "code_verifier", login->request->verifier);
    form_add(pool, &form, "grant_type", "authorization_code");
    form_add(pool, &form, "redirect_uri", login->request->redirect_uri);
    login->result.form = form;
    login_fetch(login, json_text(login->memo, "token_endpoint"), STEP_TOKENS);
}

static void oidc_redeem_code(struct oidc_catalog_login *login)
{
    const char *assertion, *reason = assertion_create(login, &assertion);

    oidc_remember(login, "token_endpoint");
    oidc_remember(login, "jwks_uri");
    oidc_remember(login, "userinfo_endpoint");
    if (reason) {
        login_refuse(login, 500, ASSERTION "%s", reason);
    } else if (assertion_needs_host(login)) {
        login->result.outcome = NOMAD_AUTH_SIGN;
        login->result.step = STEP_ASSERTION;
    } else {
        json_put_text(login->memo, "assertion", assertion);
        oidc_fetch_tokens(login);
    }
}

/* Returns an error message if the code can be from another provider (RFC 9207), which
 * this provider must not learn. Returns NULL otherwise. */
static const char *oidc_check_response_issuer(const struct oidc_catalog_login *login)
{
    if (!strcmp(login->request->issuer, login->issuer))
        return NULL;
    if (*login->request->issuer)
        return "the parameter \"iss\" names another provider than OIDCDiscoveryURL";
    if (member_is_true(login->response, "authorization_response_iss_parameter_supported"))
        return "the provider's parameter \"iss\" is missing: pass it as Iss, or upgrade "
               "the program that logs in";
    return NULL;
}

/* ---- steps ------------------------------------------------------------------------- */
static void oidc_begin(struct oidc_catalog_login *login)
{
    if (!*login->issuer)
        login_refuse(login, 500, CONFIG "discovery URL is empty: invalid parameter");
    else if (strcmp(login->request->method_type, "OIDC") != 0)
        login_refuse(login, 400, "unsupported auth-method type: %s",
                     login->request->method_type);
    else if (!login_set_authorities(login, "DiscoveryCaPem"))
        login_refuse(login, 500, CONFIG "invalid CA certificate");
    else
        login_fetch_discovery(login);
}

static void oidc_on_discovery(struct oidc_catalog_login *login)
{
    const char *issuer = json_text(login->response, "issuer");
    const char *mix_up = oidc_check_response_issuer(login);

    if (!login_has_document(login))
        login_refuse(login, 500, DISCOVERY "%s", login_describe_response(login, ": "));
    else if (strcmp(issuer, login->issuer) != 0)
        login_refuse(login, 500,
                     DISCOVERY "oidc: issuer did not match the issuer returned by "
                               "provider, expected \"%s\" got \"%s\"",
                     login->issuer, issuer);
    else if (login->request->action == NOMAD_AUTH_START)
        oidc_redirect(login);
    else if (mix_up)
        login_refuse(login, 400, "%s", mix_up);
    else
        oidc_redeem_code(login);
}

static void oidc_on_assertion(struct oidc_catalog_login *login)
{
    json_put_text(login->memo, "assertion", login->request->body);
    if (login->request->status)
        oidc_fetch_tokens(login);
    else
        login_refuse(login, 500, ASSERTION "%s", login->request->error);
}

static void oidc_fetch_keys(struct oidc_catalog_login *login)
{
    const char *reason;
    struct jwt token;

    oidc_remember(login, "id_token");
    oidc_remember(login, "access_token");
    reason = id_token_parse(login, &token);
    if (reason)
        login_refuse(login, 500, VERIFY "%s", reason);
    else
        login_fetch(login, json_text(login->memo, "jwks_uri"), STEP_KEYS);
}

static void oidc_on_tokens(struct oidc_catalog_login *login)
{
    const char *error = json_text(login->response, "error");
    int64_t status = login->request->status;
    bool is_client_refused =
        status == 401 || (status != 200 && !strcmp(error, "invalid_client"));
    bool has_used_header = !*json_text(login->memo, "assertion") &&
                           !member_is_true(login->memo, "secret_in_form");

    if (!status) {
        login_refuse(login, 500, TOKENS "%s", login->request->error);
    } else if (is_client_refused && has_used_header) {
        /* Some providers accept the credentials only in the form. */
        json_object_set_new(login->memo, "secret_in_form", json_true());
        oidc_fetch_tokens(login);
    } else if (*error) {
        login_refuse(login, 500, TOKENS "oauth2: \"%s\" \"%s\"", error,
                     json_text(login->response, "error_description"));
    } else if (!login_has_document(login)) {
        login_refuse(login, 500, TOKENS "oauth2: cannot fetch token: %s",
                     login_describe_response(login, "\nResponse: "));
    } else if (!*json_text(login->response, "id_token")) {
        login_refuse(login, 500,
                     EXCHANGE
                     "id_token is missing from auth code exchange: id_token is missing");
    } else {
        oidc_fetch_keys(login);
    }
}

static void oidc_on_keys(struct oidc_catalog_login *login)
{
    const char *url = json_text(login->memo, "userinfo_endpoint");
    struct jwt token;
    const char *reason = id_token_parse(login, &token);

    if (!reason)
        reason = id_token_validate(login, &token, login->response);
    if (!login_has_document(login)) {
        login_refuse(login, 500,
                     VERIFY "invalid id_token: failed to verify signature: fetching keys "
                            "oidc: get keys failed %s",
                     login_describe_response(login, " "));
    } else if (reason) {
        login_refuse(login, 500, VERIFY "%s", reason);
    } else if (member_is_true(login->config, "OIDCDisableUserInfo")) {
        login_accept(login, &token, NULL);
    } else if (!*url) {
        login_refuse(login, 500,
                     INFO_REQUEST
                     "oidc: user info endpoint is not supported by this provider");
    } else {
        login->result.authorization = pool_printf(&login->pool, "Bearer %s",
                                                  json_text(login->memo, "access_token"));
        login_fetch(login, url, STEP_USER_INFO);
    }
}

static void oidc_on_user_info(struct oidc_catalog_login *login)
{
    struct jwt token;

    if (login->request->status != 200)
        login_refuse(login, 500, INFO_REQUEST "%s", login_describe_response(login, ": "));
    else if (!login->response || id_token_parse(login, &token) ||
             !json_equal(json_object_get(login->response, "sub"),
                         json_object_get(token.claims, "sub")))
        login_refuse(login, 500, INFO "invalid subject");
    else
        login_accept(login, &token, login->request->body);
}

void oidc_login_run(struct oidc_catalog_login *login)
{
    static void (*const steps[])(struct oidc_catalog_login * login) = {
        [STEP_FIRST] = oidc_begin,
        [STEP_DISCOVERY] = oidc_on_discovery,
        [STEP_ASSERTION] = oidc_on_assertion,
        [STEP_TOKENS] = oidc_on_tokens,
        [STEP_KEYS] = oidc_on_keys,
        [STEP_USER_INFO] = oidc_on_user_info,
    };

    if ((uint64_t)login->request->step < COUNT(steps))
        steps[login->request->step](login);
}

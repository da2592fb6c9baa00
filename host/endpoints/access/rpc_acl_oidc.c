/* SPDX-License-Identifier: Apache-2.0 */
/* Methods ACL.OIDC*: login at the web page of an identity provider. A plugin implements
 * the provider's protocol.
 *
 *   OIDCAuthURL       returns the URL of the login page
 *   the user logs in there, and the browser returns with a code
 *   OIDCCompleteAuth  exchanges the code for an ACL token (rpc_acl_login.c)
 *
 * Both requests need no token, so the leader stores nothing between them. The parameter
 * "state" proves that this leader has started the login, and the provider accepts each
 * code only once. After a change of the leader, users have to start again. */
#include "base/crypto/secret.h"
#include "base/request_limits.h"
#include "base/text/strings.h"
#include "endpoints/access/login.h"

#define OPEN_FOR (10 * NM_MINUTE) /* time to log in at the provider's page */
#define KEY_BYTES 32
/* A state begins with its prefix, its expiry time in 16 hexadecimal digits, and a UUID.
 */
#define STATE_PREFIX "st_"
#define STATE_HEAD_LEN (sizeof STATE_PREFIX - 1 + 16 + 1 + NM_UUID_LEN)
#define TEXT_MAX 4096

/* ---- the parameter "state" --------------------------------------------------------- */
/* Returns 43 characters that only this server can compute from the texts. */
static const char *oidc_authenticate(struct endpoint_call *call, const char *const *texts,
                                     size_t count)
{
    _cleanup_(nm_buf_done) struct nm_buf message = { 0 }, encoded = { 0 };
    struct endpoints_methods *methods = endpoint_methods(call->server);
    struct nm_env *env = server_env(call->server);
    uint8_t code[32];

    if (!methods->oidc_key) {
        methods->oidc_key = nm_alloc(KEY_BYTES);
        env->entropy(env, methods->oidc_key, KEY_BYTES);
    }
    for (size_t i = 0; i < count; i++)
        nm_buf_put(&message, texts[i], strlen(texts[i]) + 1);
    nm_hmac_sha256(methods->oidc_key, KEY_BYTES, message.p, message.n, code);
    nm_base64(&encoded, code, sizeof code, true);
    return nm_arena_str(call->arena, nm_buf_cstr(&encoded));
}

/* Returns the state with this head. It is not valid for another method, whose rules for
 * redirect URIs and PKCE can be weaker. */
static const char *state_sign(struct endpoint_call *call,
                              const struct nomad_auth_request *request, const char *head)
{
    const char *const texts[] = { "state", head, request->method_name, request->nonce,
                                  request->redirect_uri };

    return nm_arena_printf(call->arena, "%s%s", head,
                           oidc_authenticate(call, texts, NM_COUNT(texts)));
}

static const char *state_new(struct endpoint_call *call,
                             const struct nomad_auth_request *request)
{
    const char *head = nm_arena_printf(call->arena, STATE_PREFIX "%016llx_%s",
                                       (unsigned long long)endpoint_now(call) + OPEN_FOR,
                                       endpoint_new_uuid(call));

    return state_sign(call, request, head);
}

static bool state_is_valid(struct endpoint_call *call,
                           const struct nomad_auth_request *request)
{
    const char *head =
        nm_arena_printf(call->arena, "%.*s", (int)STATE_HEAD_LEN, request->state);
    const char *expected = state_sign(call, request, head);

    return strlen(request->state) == strlen(expected) &&
           nm_equal_secret(request->state, expected, strlen(expected)) &&
           strtoll(head + strlen(STATE_PREFIX), NULL, 16) > endpoint_now(call);
}

/* Returns the code verifier of the login (RFC 7636). */
static const char *state_get_verifier(struct endpoint_call *call, const char *state)
{
    const char *const texts[] = { "verifier", state };

    return oidc_authenticate(call, texts, NM_COUNT(texts));
}

/* ---- requests ---------------------------------------------------------------------- */
/* Checks that the request has all members, and returns its authentication method. Returns
 * NULL and sets *error on failure. */
static const struct nm_acl_auth_method *
oidc_check_request(struct endpoint_call *call, const char *what, const char *name,
                   const char *const (*members)[2], size_t n, struct nm_error *error)
{
    const struct nm_acl_auth_method *method;
    nomad_strings invalid = { 0 };

    if (!server_get_options(call->server)->acl_enabled) {
        nm_fail_http(error, 400, "ACL support disabled");
        return NULL;
    }
    if (nm_empty(name))
        nm_strings_push(call->arena, &invalid, "missing auth method name");
    for (size_t i = 0; i < n; i++)
        if (nm_empty(members[i][1]))
            nm_strings_push(call->arena, &invalid,
                            nm_arena_printf(call->arena, "missing %s", members[i][0]));
        else if (strnlen(members[i][1], NM_TOKEN_MAX + 1) > NM_TOKEN_MAX)
            nm_strings_push(call->arena, &invalid,
                            nm_arena_printf(call->arena, "the %s has more than %u bytes",
                                            members[i][0], NM_TOKEN_MAX));
    method = invalid.n
                 ? NULL
                 : endpoint_keep(call, store_acl_auth_method(endpoint_store(call), name));
    if (invalid.n)
        nm_fail_http(error, 400, "invalid OIDC %s request: %s", what,
                     nm_multierror(call->arena, &invalid));
    else if (!method)
        nm_fail_http(error, 400, "auth-method \"%s\" not found", name);
    return method;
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
    /* Without a list, the code must stay on the machine of the user. */
    return !allowed->n && path && *path == '/';
}

static void oidc_on_auth_url(struct endpoint_call *call,
                             const struct nm_acl_auth_method *method,
                             const struct nomad_auth_result *result)
{
    const struct nm_acl_oidc_auth_url_request *input = call->req;
    struct nm_acloidc_auth_url_response *response = call->resp;

    if (strlen(input->redirect_uri) + strlen(input->client_nonce) > TEXT_MAX) {
        endpoint_fail_http(call, 400,
                           "the redirect URI, or the client nonce, is too long");
    } else if (!redirect_url_is_allowed(&method->config->allowed_redirect_ur_is,
                                        input->redirect_uri)) {
        endpoint_fail_http(
            call, 500,
            "failed to generate auth URL: Provider.AuthURL: "
            "Provider.validRedirect: redirect URI %s: unauthorized redirect_uri%s",
            input->redirect_uri,
            method->config->allowed_redirect_ur_is.n
                ? ""
                : "; add it to AllowedRedirectURIs of the auth method");
    } else {
        response->auth_url = nm_arena_str(call->arena, result->url);
        endpoint_reply(call);
    }
}

static void oidc_get_auth_url(struct endpoint_call *call)
{
    const struct nm_acl_oidc_auth_url_request *input = call->req;
    const char *const members[][2] = { { "client nonce", input->client_nonce },
                                       { "redirect URI", input->redirect_uri } };
    struct nomad_auth_request request = { .action = NOMAD_AUTH_START,
                                          .method_name = input->auth_method_name,
                                          .nonce = input->client_nonce,
                                          .redirect_uri = input->redirect_uri };
    struct nm_error error = { 0 };
    const struct nm_acl_auth_method *method = oidc_check_request(
        call, "auth-url", input->auth_method_name, members, NM_COUNT(members), &error);

    if (!method) {
        endpoint_fail(call, &error);
        return;
    }
    request.state = state_new(call, &request);
    request.verifier = state_get_verifier(call, request.state);
    login_run(call, method, &request, input->caller_address, oidc_on_auth_url);
}

/* ---- the code ---------------------------------------------------------------------- */
static void oidc_complete_auth(struct endpoint_call *call)
{
    const struct nm_acl_oidc_complete_auth_request *input = call->req;
    const char *const members[][2] = { { "client nonce", input->client_nonce },
                                       { "state", input->state },
                                       { "code", input->code },
                                       { "redirect URI", input->redirect_uri } };
    struct nomad_auth_request request = {
        .action = NOMAD_AUTH_COMPLETE,
        .method_name = input->auth_method_name,
        .credential = input->code,
        .nonce = input->client_nonce,
        .redirect_uri = input->redirect_uri,
        .state = input->state,
        .issuer = nm_arena_printf(call->arena, "%.*s", TEXT_MAX, nm_s(input->iss)),
    };
    struct nm_error error = { 0 };
    const struct nm_acl_auth_method *method =
        oidc_check_request(call, "complete-auth", input->auth_method_name, members,
                           NM_COUNT(members), &error);

    if (!method) {
        endpoint_fail(call, &error);
    } else if (!state_is_valid(call, &request)) {
        endpoint_fail_http(call, 500, "no OIDC request found for client nonce");
    } else {
        request.verifier = state_get_verifier(call, request.state);
        login_run(call, method, &request, input->caller_address, login_create_token);
    }
}

void rpc_acl_oidc_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_acl_oidc_auth_url, oidc_get_auth_url },
        { RPC_acl_oidc_complete, oidc_complete_auth }
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

void rpc_acl_oidc_free(struct server *server)
{
    uint8_t *key = endpoint_methods(server)->oidc_key;

    if (key)
        nm_wipe(key, KEY_BYTES);
    free(key);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of logins: calls of a plugin, and the HTTP requests and signatures that
 * the plugin needs between them.
 *
 * Logins need no token, and a flood must not block other callers. Concurrent logins share
 * their requests for public documents. For all other work, a login waits for a turn. Each
 * login has a rank, which grows with the unfinished logins of its address. The lowest
 * rank gets the next turn, and the highest rank fails if too many logins wait. */
#include "endpoints/access/login.h"

#include "base/ip.h"
#include "base/memory/hash.h"

#define WAITING_MAX 512
#define STEPS_MAX 16
#define ASSERTION_LIFETIME_SECONDS 300
#define IPV6_NETWORK_BITS 64 /* one machine can use all addresses of such a network */

enum login_turn {
    TURN_PLUGIN,   /* for one call of the plugin */
    TURN_EXCHANGE, /* for signatures and unshared requests, until the login ends */
    TURN_COUNT
};

struct endpoints_catalog_login {
    struct nm_list node;
    struct endpoint_call *call;
    const struct nm_acl_auth_method *method;
    login_done *done;
    struct nomad_auth_request request; /* of the next step */
    unsigned step_count;
    uint64_t source; /* identifies the caller's network and the method */
    unsigned rank;   /* logins of this source that were in progress at its arrival */
    bool has_turn[TURN_COUNT];
    enum login_turn wanted_turn;
    void (*on_turn)(void *login); /* set while the login waits for wanted_turn */
    bool is_waiting;              /* for a turn, or for a shared response */
    void *plugin_call, *transfer; /* in progress, or NULL */
    struct endpoints_catalog_login *
        *signature; /* argument of a pending keyring_sign(), or NULL */
    struct nm_fetch fetch;
    /* URL and authorities of `transfer` if other logins can share its response, or NULL
     */
    const char *shared_key;
    struct nm_list followers; /* the logins that share it, by their follower_link */
    struct nm_list follower_link;
};

/* ---- turns ------------------------------------------------------------------------- */
static const struct turn_limit {
    unsigned count;
    unsigned reserved; /* of these turns, for logins with the rank 0 */
    bool is_per_type;
} turn_limits[TURN_COUNT] = {
    /* Each call occupies a thread, and a plugin that hangs must not delay the others. */
    [TURN_PLUGIN] = { 16, 4, true },
    /* Exchanges must not use all requests of net_fetch(). */
    [TURN_EXCHANGE] = { 24, 0, false },
};

/* Gives a free turn to the oldest login with the lowest rank. */
static void logins_assign_turn(struct server *server, enum login_turn turn,
                               const char *method_type)
{
    const struct turn_limit *limit = &turn_limits[turn];
    struct endpoints_catalog_login *next = NULL;
    unsigned used_count = 0;

    NM_LIST_EACH (item, &endpoint_methods(server)->sign_ins) {
        struct endpoints_catalog_login *login =
            NM_CONTAINER(item, struct endpoints_catalog_login, node);

        if (limit->is_per_type && login->method->type != method_type &&
            !nm_streq(login->method->type, method_type))
            continue;
        used_count += login->has_turn[turn];
        if (login->on_turn && login->wanted_turn == turn &&
            (!next || login->rank < next->rank))
            next = login;
    }
    if (!next || used_count + (next->rank ? limit->reserved : 0) >= limit->count)
        return;
    env_timer(server_env(server), &next->call->timer, 0, next->on_turn, next);
    next->on_turn = NULL;
    next->is_waiting = false;
    next->has_turn[turn] = true;
}

static void login_release_turn(struct endpoints_catalog_login *login,
                               enum login_turn turn)
{
    if (!login->has_turn[turn])
        return;
    login->has_turn[turn] = false;
    logins_assign_turn(login->call->server, turn, login->method->type);
}

/* Frees the login, and returns its call, which still needs an answer. */
static struct endpoint_call *login_free(struct endpoints_catalog_login *login)
{
    struct endpoint_call *call = login->call;

    nm_list_del(&login->node);
    nm_list_del(&login->follower_link);
    login_release_turn(login, TURN_PLUGIN);
    login_release_turn(login, TURN_EXCHANGE);
    free(login);
    return call;
}

/* Fails the newest waiting login with the highest rank, if too many logins wait. */
static void logins_limit_waiting(struct server *server)
{
    struct endpoints_catalog_login *last = NULL;
    unsigned waiting_count = 0;

    NM_LIST_EACH (item, &endpoint_methods(server)->sign_ins) {
        struct endpoints_catalog_login *login =
            NM_CONTAINER(item, struct endpoints_catalog_login, node);

        waiting_count += login->is_waiting;
        if (login->is_waiting && (!last || login->rank >= last->rank))
            last = login;
    }
    if (waiting_count > WAITING_MAX)
        endpoint_fail_http(login_free(last), 429,
                           "too many logins wait for the provider; try again");
}

/* Calls on_turn(login) when the login has the turn. The login fails instead if it loses
 * its place among the waiting logins. */
static void login_wait_for_turn(struct endpoints_catalog_login *login,
                                enum login_turn turn, void (*on_turn)(void *login))
{
    if (login->has_turn[turn]) {
        on_turn(login);
        return;
    }
    login->wanted_turn = turn;
    login->on_turn = on_turn;
    login->is_waiting = true;
    logins_assign_turn(login->call->server, turn, login->method->type);
    logins_limit_waiting(login->call->server);
}

/* ---- work between two steps -------------------------------------------------------- */
static void login_call_plugin(void *arg);

/* Begins the next step. `text` is the response, or the error if `status` is 0. */
static void login_continue(struct endpoints_catalog_login *login, int status,
                           const char *text)
{
    text = nm_arena_str(login->call->arena, nm_s(text));
    login->request.status = status;
    login->request.body = status ? text : "";
    login->request.error = status ? "" : text;
    login_wait_for_turn(login, TURN_PLUGIN, login_call_plugin);
}

static void login_on_response(const struct nm_error *error, int status, const char *body,
                              size_t size, void *arg)
{
    struct endpoints_catalog_login *login = arg;

    (void)size;
    login->transfer = NULL;
    login->shared_key = NULL;
    if (error) {
        status = 0;
        body = error->what;
    }
    /* A login that continues can make any other waiting login fail. */
    while (!nm_list_empty(&login->followers)) {
        struct nm_list *item = login->followers.next;

        nm_list_del(item);
        login_continue(NM_CONTAINER(item, struct endpoints_catalog_login, follower_link),
                       status, body);
    }
    login_continue(login, status, body);
}

static void login_send_request(void *arg)
{
    struct endpoints_catalog_login *login = arg;
    const struct nm_fetcher *fetcher = &server_get_options(login->call->server)->fetcher;

    login->transfer =
        fetcher->fetch(fetcher->arg, &login->fetch, login_on_response, login);
}

static void login_share_request(struct endpoints_catalog_login *login)
{
    const struct nm_fetch *fetch = &login->fetch;
    const char *key = nm_arena_printf(login->call->arena, "%zu %s%s", strlen(fetch->url),
                                      fetch->url, nm_s(fetch->ca_pem));

    NM_LIST_EACH (item, &endpoint_methods(login->call->server)->sign_ins) {
        struct endpoints_catalog_login *first =
            NM_CONTAINER(item, struct endpoints_catalog_login, node);

        if (!nm_streq(first->shared_key, key))
            continue;
        login->is_waiting = true;
        nm_list_add(&first->followers, &login->follower_link);
        logins_limit_waiting(login->call->server);
        return;
    }
    login->shared_key = key;
    login_send_request(login);
}

static const char *text_copy_or_null(struct nm_arena *arena, const char *text)
{
    return nm_empty(text) ? NULL : nm_arena_str(arena, text);
}

static void login_fetch(struct endpoints_catalog_login *login,
                        const struct nomad_auth_result *result)
{
    struct nm_arena *arena = login->call->arena;

    login->fetch = (struct nm_fetch){
        .url = nm_arena_str(arena, nm_s(result->url)),
        .form = text_copy_or_null(arena, result->form),
        .authorization = text_copy_or_null(arena, result->authorization),
        .ca_pem = text_copy_or_null(arena, result->ca_pem),
    };
    if (!server_get_options(login->call->server)->fetcher.fetch)
        login_continue(login, 0, "this server cannot send requests to external services");
    else if (login->fetch.form || login->fetch.authorization)
        login_wait_for_turn(login, TURN_EXCHANGE, login_send_request);
    else
        login_share_request(login);
}

static void login_on_signed(void *arg, char **tokens, size_t count)
{
    struct endpoints_catalog_login *login = *(struct endpoints_catalog_login **)arg;

    free(arg);
    if (!login) /* the server has stopped */
        return;
    login->signature = NULL;
    if (tokens && count)
        login_continue(login, 200, tokens[0]);
    else
        login_continue(login, 0,
                       "the servers have no signing key yet; try again in a moment");
}

/* All claims come from the method, so a plugin cannot forge the identity of a workload.
 */
static void login_sign_assertion(void *arg)
{
    struct endpoints_catalog_login *login = arg;
    const struct nm_acl_auth_method_config *config = login->method->config;
    const struct nm_oidc_client_assertion *assertion = config->oidc_client_assertion;
    struct keyring_claims claims = { .sub = config->oidc_client_id,
                                     .iss = config->oidc_client_id,
                                     .iat = endpoint_now(login->call) / NM_SECOND };

    if (!assertion || !nm_streq(assertion->key_source, "nomad")) {
        login_continue(login, 0, "the method has no assertion with the KeySource nomad");
        return;
    }
    claims.headers = &assertion->extra_headers;
    claims.exp = claims.iat + ASSERTION_LIFETIME_SECONDS;
    claims.aud = assertion->audience;
    login->signature = nm_alloc(sizeof(struct endpoints_catalog_login *));
    *login->signature = login;
    keyring_sign(server_keyring(login->call->server), &claims, 1, login_on_signed,
                 login->signature);
}

/* ---- steps ------------------------------------------------------------------------- */
static void login_succeed(struct endpoints_catalog_login *login,
                          const struct nomad_auth_result *result)
{
    const struct nm_acl_auth_method *method = login->method;
    login_done *done = login->done;

    done(login_free(login), method, result);
}

static void login_refuse(struct endpoints_catalog_login *login,
                         const struct nomad_auth_result *result)
{
    int status =
        result->status >= 400 && result->status < 600 ? (int)result->status : 401;

    endpoint_fail_http(login_free(login), status, "%s",
                       nm_empty(result->reason) ? "the auth method refuses the login"
                                                : result->reason);
}

static void login_apply_result(struct endpoints_catalog_login *login,
                               const struct nomad_auth_result *result)
{
    int success = login->request.action == NOMAD_AUTH_START ? NOMAD_AUTH_REDIRECT
                                                            : NOMAD_AUTH_ACCEPT;
    bool can_continue = ++login->step_count < STEPS_MAX;

    login->request.step = result->step;
    login->request.memo = nm_arena_str(login->call->arena, nm_s(result->memo));
    if (result->outcome == success)
        login_succeed(login, result);
    else if (result->outcome == NOMAD_AUTH_REFUSE)
        login_refuse(login, result);
    else if (result->outcome == NOMAD_AUTH_FETCH && can_continue)
        login_fetch(login, result);
    else if (result->outcome == NOMAD_AUTH_SIGN && can_continue)
        login_wait_for_turn(login, TURN_EXCHANGE, login_sign_assertion);
    else
        endpoint_fail_http(login_free(login), 500,
                           "the login plugin returned an unexpected outcome");
}

static void login_on_result(const struct nm_error *error,
                            const struct nomad_auth_result *result, void *arg)
{
    struct endpoints_catalog_login *login = arg;
    bool is_validation = login->request.action == NOMAD_AUTH_VALIDATE;

    login->plugin_call = NULL;
    login_release_turn(login, TURN_PLUGIN);
    if (is_validation && (!error || error->code == -ENOTSUP))
        login_succeed(login, NULL);
    else if (error)
        endpoint_fail_http(login_free(login),
                           is_validation && error->code == -EINVAL ? 400 : 500, "%s",
                           error->what);
    else
        login_apply_result(login, result);
}

bool login_has_plugin(struct server *server, const char *method_type)
{
    const struct endpoints_auth *auth = &endpoint_methods(server)->auth;

    return auth->serves && auth->serves(nm_s(method_type), auth->arg);
}

static void login_call_plugin(void *arg)
{
    struct endpoints_catalog_login *login = arg;
    const struct endpoints_auth *auth = &endpoint_methods(login->call->server)->auth;
    const struct nm_acl_auth_method *method = login->method;
    struct nomad_auth_request request = login->request;
    _cleanup_(nm_buf_done) struct nm_buf config = { 0 };

    if (!login_has_plugin(login->call->server, method->type)) {
        endpoint_fail_http(
            login_free(login), 500,
            "the leader has no plugin for auth methods of the type %s; install "
            "one on each server",
            method->type);
        return;
    }
    nm_json_encode(&nm_acl_auth_method_config_schema, method->config, NM_JSON_FULL,
                   &config);
    request.method_name = method->name;
    request.method_type = method->type;
    request.method_config = nm_buf_cstr(&config);
    request.now_s = endpoint_now(login->call) / NM_SECOND;
    login->plugin_call = auth->call(&request, login_on_result, login, auth->arg);
    nm_wipe(config.p, config.n);
}

/* ---- start and stop ---------------------------------------------------------------- */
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

void login_run(struct endpoint_call *call, const struct nm_acl_auth_method *method,
               const struct nomad_auth_request *request, const char *caller_address,
               login_done *done)
{
    const char *address =
        nm_empty(caller_address) ? call->rpc->peer.address : caller_address;
    struct nm_list *logins = &endpoint_methods(call->server)->sign_ins;
    struct endpoints_catalog_login *login = nm_alloc(sizeof *login);

    *login = (struct endpoints_catalog_login){
        .call = call, .method = method, .done = done, .request = *request
    };
    login->source =
        nm_hash64(method->name, strlen(method->name), address_hash_network(address));
    NM_LIST_EACH (item, logins) {
        login->rank += NM_CONTAINER(item, struct endpoints_catalog_login, node)->source ==
                       login->source;
    }
    nm_list_init(&login->followers);
    nm_list_add(logins, &login->node);
    login_wait_for_turn(login, TURN_PLUGIN, login_call_plugin);
}

void endpoints_set_auth(struct server *server, const struct endpoints_auth *auth)
{
    endpoint_methods(server)->auth = *auth;
}

void rpc_acl_sign_in_free(struct server *server)
{
    struct endpoints_methods *methods = endpoint_methods(server);

    while (!nm_list_empty(&methods->sign_ins)) {
        struct endpoints_catalog_login *login =
            NM_CONTAINER(methods->sign_ins.next, struct endpoints_catalog_login, node);

        if (login->transfer)
            server_get_options(server)->fetcher.cancel(login->transfer);
        if (login->plugin_call)
            methods->auth.cancel(login->plugin_call);
        if (login->signature)
            *login->signature = NULL;
        nm_list_del(&login->node); /* its call is already freed */
        free(login);
    }
}

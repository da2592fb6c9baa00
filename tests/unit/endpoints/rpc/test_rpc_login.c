/* SPDX-License-Identifier: Apache-2.0 */
/* Tests what callers without a token can use up with logins, and what the parameter
 * "state" of an OIDC login proves. */
#include "world.h"

#include "nomad/auth.h"

#define ISSUER "https://provider.example"
#define REDIRECT "http://localhost:4649/oidc/callback"
#define UNKNOWN "no OIDC request found for client nonce"

/* The provider answers GET requests in provider_answer(). Others stay open. */
static struct {
    struct {
        nm_fetch_done *done;
        void *arg;
    } waiting[128], last_exchange;
    bool has_true_code;
    size_t waiting_count, exchange_count;
} provider;

static void *provider_fetch(void *arg, const struct nm_fetch *request,
                            nm_fetch_done *done, void *done_arg)
{
    (void)arg;
    if (request->form) {
        provider.exchange_count++;
        provider.has_true_code |= strstr(request->form, "code=true") != NULL;
        provider.last_exchange.done = done;
        provider.last_exchange.arg = done_arg;
        return &provider;
    }
    assert_true(provider.waiting_count < NM_COUNT(provider.waiting));
    provider.waiting[provider.waiting_count].done = done;
    provider.waiting[provider.waiting_count++].arg = done_arg;
    return &provider;
}

static void provider_cancel(void *pending)
{
    (void)pending;
}

/* Answers all requests for the discovery document, and returns their number. */
static size_t provider_answer(struct world *world)
{
    static const char document[] =
        "{\"issuer\":\"" ISSUER "\",\"token_endpoint\":\"" ISSUER "/token\"}";
    size_t count;

    world_advance(world, 100 * NM_MILLISECOND);
    for (count = 0; count < provider.waiting_count; count++)
        provider.waiting[count].done(NULL, 200, document, strlen(document),
                                     provider.waiting[count].arg);
    provider.waiting_count = 0;
    world_advance(world, NM_MILLISECOND);
    return count;
}

/* The real plugin serves the type OIDC. Calls for other types stay open. */
extern const struct nomad_plugin nomad_plugin;

struct login_call {
    struct nm_env *env;
    struct nm_timer timer;
    struct nomad_auth_request request;
    char *config;
    auth_result_cb *done;
    void *arg;
};
static struct {
    struct login_call *last;
    size_t count;
} open_calls;

static bool auth_serves(const char *method_type, void *arg)
{
    (void)arg;
    return !nm_streq(method_type, "MISSING");
}

static void auth_cancel(void *pending)
{
    struct login_call *call = pending;

    env_timer_cancel(call->env, &call->timer);
    free(call->config);
    free(call);
}

static void auth_answer(void *pending, const struct nomad_auth_result *result)
{
    struct login_call *call = pending;

    call->done(NULL, result, call->arg);
    auth_cancel(call);
}

static void auth_run_plugin(void *pending)
{
    const struct nomad_auth *auth = nomad_plugin.ops;
    struct login_call *call = pending;
    struct nomad_auth_reply reply = { sizeof reply, call, auth_answer };
    struct nomad_auth_request request = call->request;

    request.method_config = call->config;
    request.issuer = nm_s(request.issuer);
    request.memo = nm_s(request.memo);
    request.body = nm_s(request.body);
    assert_int_equal(auth->login(NULL, &request, &reply), 0);
}

static void *auth_call(const struct nomad_auth_request *request, auth_result_cb *done,
                       void *done_arg, void *env)
{
    struct login_call *call = nm_alloc(sizeof *call);

    *call = (struct login_call){ .env = env,
                                 .request = *request,
                                 .config = nm_strdup(request->method_config),
                                 .done = done,
                                 .arg = done_arg };
    if (nm_streq(request->method_type, "OIDC")) {
        env_timer(env, &call->timer, 0, auth_run_plugin, call);
    } else {
        open_calls.last = call;
        open_calls.count++;
    }
    return call;
}

static void method_store(struct world *world, const char *name, const char *type)
{
    struct nm_acl_auth_methods_upsert_request *request =
        REQ(world, nm_acl_auth_methods_upsert_request);
    struct nm_acl_auth_method *method = NM_NEW(nm_arena_of(request), nm_acl_auth_method);

    method->name = name;
    method->type = type;
    method->config = NM_NEW(nm_arena_of(request), nm_acl_auth_method_config);
    method->config->oidc_discovery_url = ISSUER;
    method->config->oidc_client_id = "nomad";
    nm_map_set(nm_arena_of(request), &method->config->claim_mappings, "name", "name");
    nm_list_push(nm_arena_of(request), &request->auth_methods, method);
    server_propose(world->server, FSM_acl_auth_methods_upsert,
                   &nm_acl_auth_methods_upsert_request_schema, request, NULL, NULL);
    world_advance(world, NM_SECOND);
}

static int login_world_new(void **state)
{
    struct server_options *options;
    struct world *world;

    world_new_with_acl(state);
    world = *state;
    memset(&provider, 0, sizeof provider);
    memset(&open_calls, 0, sizeof open_calls);
    options = (void *)(uintptr_t)server_get_options(world->server);
    options->fetcher = (struct nm_fetcher){ provider_fetch, provider_cancel, NULL };
    endpoints_set_auth(world->server,
                       &(struct endpoints_auth){ auth_serves, auth_call, auth_cancel,
                                                 server_env(world->server) });
    method_store(world, "sso", "OIDC");
    return 0;
}

static void login_send_start(struct world *world, int nonce, rpc_local_cb *done)
{
    _cleanup_unref_ struct nm_acl_oidc_auth_url_request *request =
        NM_MAKE(nm_acl_oidc_auth_url_request);

    request->auth_method_name = "sso";
    request->redirect_uri = REDIRECT;
    request->client_nonce = nm_arena_printf(nm_arena_of(request), "%d", nonce);
    rpc_local(world->rpc, RPC_acl_oidc_auth_url, request, done, world);
}

/* Starts a login, and returns the request that completes it. */
static struct nm_acl_oidc_complete_auth_request *login_start(struct world *world,
                                                             int nonce)
{
    struct nm_acl_oidc_complete_auth_request *request =
        REQ(world, nm_acl_oidc_complete_auth_request);
    const struct nm_acloidc_auth_url_response *response;

    world->answered = false;
    login_send_start(world, nonce, on_answer);
    provider_answer(world);
    response = world_await(world);
    assert_non_null(response);
    request->auth_method_name = "sso";
    request->redirect_uri = REDIRECT;
    request->client_nonce = nm_arena_printf(nm_arena_of(request), "%d", nonce);
    request->state = strstr(response->auth_url, "&state=") + strlen("&state=");
    request->code = "code";
    return request;
}

static void login_complete(struct world *world, const void *request)
{
    rpc_local(world->rpc, RPC_acl_oidc_complete, request, ignore_answer, NULL);
    provider_answer(world);
}

static void unfinished_logins_block_no_others(void **state)
{
    struct world *world = *state;
    const void *early = login_start(world, 0);

    for (int nonce = 1; nonce <= 10000; nonce++) {
        login_send_start(world, nonce, ignore_answer);
        if (nonce % 100 == 0)
            assert_int_equal(provider_answer(world), 1);
    }
    login_complete(world, early);
    login_complete(world, login_start(world, -1));
    assert_int_equal(provider.exchange_count, 2);
}

static void logins_can_have_the_same_nonce(void **state)
{
    const void *first = login_start(*state, 1), *second = login_start(*state, 1);

    login_complete(*state, first);
    login_complete(*state, second);
    assert_int_equal(provider.exchange_count, 2);
}

/* The agent has 32 concurrent requests for all purposes. */
static void false_codes_leave_requests_for_others(void **state)
{
    for (int nonce = 0; nonce < 40; nonce++)
        login_complete(*state, login_start(*state, nonce));
    assert_int_equal(provider.exchange_count, 24);
}

/* Sends more false codes than can wait. `format` makes an address from a number. */
static void flood_send(struct world *world,
                       const struct nm_acl_oidc_complete_auth_request *model,
                       const char *format)
{
    for (int i = 1; i <= 600; i++) {
        _cleanup_unref_ struct nm_acl_oidc_complete_auth_request *request =
            NM_COPY(NULL, nm_acl_oidc_complete_auth_request, model);

        request->caller_address = nm_arena_printf(nm_arena_of(request), format, i);
        rpc_local(world->rpc, RPC_acl_oidc_complete, request, ignore_answer, NULL);
    }
}

static void flood_does_not_block_another_address(void **state)
{
    struct world *world = *state;
    const struct nm_acl_oidc_complete_auth_request *hostile = login_start(world, 1);
    struct nm_acl_oidc_complete_auth_request *honest;

    flood_send(world, hostile, "[2001:db8::%d]:5000");
    provider_answer(world);
    flood_send(world, hostile, "[2001:db8::%d]:5000");
    honest = login_start(world, 2);
    honest->caller_address = "192.0.2.2:5000";
    honest->code = "true";
    flood_send(world, hostile, "192.0.2.1:%d");
    login_complete(world, honest);
    assert_int_equal(provider.exchange_count, 24);
    /* Only the first request of each attacker is ahead of the honest login. */
    for (int i = 0; i < 3; i++) {
        provider.last_exchange.done(NULL, 400, "{}", 2, provider.last_exchange.arg);
        world_advance(world, NM_MILLISECOND);
    }
    assert_int_equal(provider.exchange_count, 27);
    assert_true(provider.has_true_code);
}

static void state_is_valid_only_for_its_login(void **state)
{
    struct world *world = *state;
    struct nm_acl_oidc_complete_auth_request *request = login_start(world, 1);
    const char **members[] = { &request->client_nonce, &request->redirect_uri,
                               &request->state };

    for (size_t i = 0; i < NM_COUNT(members); i++) {
        char *text = nm_arena_str(nm_arena_of(request), *members[i]);

        *members[i] = text;
        for (; *text; text++) {
            *text ^= 1;
            call_fails(world, RPC_acl_oidc_complete, request, 500, UNKNOWN);
            *text ^= 1;
        }
    }
    login_complete(world, request);
    assert_int_equal(provider.exchange_count, 1);
    request = login_start(world, 2);
    world_advance(world, 10 * NM_MINUTE);
    call_fails(world, RPC_acl_oidc_complete, request, 500, UNKNOWN);
}

static void long_code_is_not_sent_to_the_provider(void **state)
{
    struct world *world = *state;
    struct nm_acl_oidc_complete_auth_request *request = login_start(world, 1);

    request->code = nm_arena_printf(nm_arena_of(request), "%016385d", 0);
    login_complete(world, request);
    assert_int_equal(provider.exchange_count, 0);
}

static void wrong_discovery_document_fails_waiting_logins(void **state)
{
    static const int statuses[] = { 503, 200 };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(statuses); i++) {
        world->answered = false;
        login_send_start(world, 1, ignore_answer);
        login_send_start(world, 2, on_answer);
        world_advance(world, 100 * NM_MILLISECOND);
        assert_int_equal(provider.waiting_count, 1);
        provider.waiting_count = 0;
        provider.waiting[0].done(NULL, statuses[i], "{}", 2, provider.waiting[0].arg);
        assert_null(world_await(world));
        assert_non_null(strstr(world->e.what, "unable to create provider"));
    }
}

static void password_send(struct world *world, const char *address, rpc_local_cb *done)
{
    _cleanup_unref_ struct nm_acl_login_request *request = NM_MAKE(nm_acl_login_request);

    request->auth_method_name = "directory";
    request->login_token = "user:password";
    request->caller_address = address;
    world->answered = false;
    rpc_local(world->rpc, RPC_acl_login, request, done, world);
    world_advance(world, NM_MILLISECOND);
}

static void assert_refusal(struct world *world, const char *reason)
{
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, reason));
}

static void flood_leaves_calls_for_other_addresses_and_types(void **state)
{
    struct world *world = *state;

    method_store(world, "directory", "LDAP");
    for (int i = 0; i < 600; i++)
        password_send(world, "192.0.2.1:5000", ignore_answer);
    password_send(world, "192.0.2.1:5000", on_answer);
    assert_refusal(world, "too many logins");
    assert_int_equal(open_calls.count, 12);
    for (size_t i = 1; i <= 6; i++) {
        static const char *const others[] = { "192.0.2.2", "192.0.2.3", "192.0.2.4",
                                              "192.0.2.5", "192.0.2.6", "192.0.2.7" };

        password_send(world, others[i - 1], ignore_answer);
        assert_int_equal(open_calls.count, NM_MIN(12 + i, 16u));
    }
    login_complete(world, login_start(world, 1));
    assert_int_equal(provider.exchange_count, 1);
}

static void faulty_or_missing_plugin_creates_no_token(void **state)
{
    const struct {
        struct nomad_auth_result result;
        const char *reason;
    } rows[] = {
        { { .status = 200 }, "refuses the login" },
        { { .outcome = NOMAD_AUTH_ACCEPT }, "not a JSON object" },
        { { .outcome = NOMAD_AUTH_ACCEPT, .claims = { 1, (const char *[]){ "[]" } } },
          "not a JSON object" },
        { { .outcome = NOMAD_AUTH_REDIRECT }, "unexpected outcome" },
        { { .outcome = NOMAD_AUTH_SIGN }, "unexpected outcome" }, /* without an end */
    };
    struct world *world = *state;

    method_store(world, "directory", "LDAP");
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        password_send(world, "", on_answer);
        while (open_calls.last) {
            assert_int_equal(open_calls.last->request.status, 0);
            auth_answer(nm_take(&open_calls.last), &rows[i].result);
            world_advance(world, NM_MILLISECOND);
        }
        assert_refusal(world, rows[i].reason);
    }
    method_store(world, "directory", "MISSING");
    password_send(world, "", on_answer);
    assert_refusal(world, "no plugin for auth methods of the type MISSING");
}

/* A binding rule can add a policy that denies something. */
static void unfinished_selector_creates_no_token(void **state)
{
    struct world *world = *state;
    struct nm_acl_binding_rules_upsert_request *request =
        REQ(world, nm_acl_binding_rules_upsert_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_acl_binding_rule *rule = NM_NEW(arena, nm_acl_binding_rule);
    const char *claims = nm_arena_printf(arena, "{\"name\":\"%0900d\"}", 0);
    const char *selectors[] = { "value.name matches `(.?){300}(.?){300}[!#]`", "(" };

    method_store(world, "directory", "LDAP");
    rule->id = "00000000-0000-4000-8000-000000000001";
    rule->auth_method = "directory";
    nm_list_push(arena, &request->acl_binding_rules, rule);
    for (size_t i = 0; i < NM_COUNT(selectors); i++) {
        rule->selector = selectors[i];
        server_propose(world->server, FSM_acl_binding_rules_upsert,
                       &nm_acl_binding_rules_upsert_request_schema, request, NULL, NULL);
        world_advance(world, NM_SECOND);
        password_send(world, "", on_answer);
        auth_answer(nm_take(&open_calls.last),
                    &(struct nomad_auth_result){ .outcome = NOMAD_AUTH_ACCEPT,
                                                 .claims = { 1, &claims } });
        assert_refusal(world, "cannot evaluate the selector");
    }
}

static void method_without_redirect_uris_allows_only_loopback(void **state)
{
    static const char *const refused[] = { "https://evil.example/",
                                           "http://localhost.evil.example/",
                                           "http://localhost:1@evil.example/" };
    struct world *world = *state;

    login_start(world, 0);
    for (size_t i = 0; i < NM_COUNT(refused); i++) {
        struct nm_acl_oidc_auth_url_request *request =
            REQ(world, nm_acl_oidc_auth_url_request);

        request->auth_method_name = "sso";
        request->redirect_uri = refused[i];
        request->client_nonce = "n";
        world_send(world, RPC_acl_oidc_auth_url, request);
        provider_answer(world);
        assert_refusal(world, "AllowedRedirectURIs");
    }
}

#define LOGIN_TEST(test)                                                                 \
    cmocka_unit_test_setup_teardown(test, login_world_new, world_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        LOGIN_TEST(unfinished_logins_block_no_others),
        LOGIN_TEST(logins_can_have_the_same_nonce),
        LOGIN_TEST(false_codes_leave_requests_for_others),
        LOGIN_TEST(flood_does_not_block_another_address),
        LOGIN_TEST(state_is_valid_only_for_its_login),
        LOGIN_TEST(method_without_redirect_uris_allows_only_loopback),
        LOGIN_TEST(long_code_is_not_sent_to_the_provider),
        LOGIN_TEST(wrong_discovery_document_fails_waiting_logins),
        LOGIN_TEST(flood_leaves_calls_for_other_addresses_and_types),
        LOGIN_TEST(faulty_or_missing_plugin_creates_no_token),
        LOGIN_TEST(unfinished_selector_creates_no_token),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

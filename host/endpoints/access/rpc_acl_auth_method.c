/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods ACL.* for authentication methods, and for the binding rules
 * that assign policies and roles to users who log in (docs/internals/servers.md,
 * "Rights"). The login itself is in rpc_acl_login.c. */
#include "acl/acl.h"
#include "endpoints/access/login.h"
#include "endpoints/access/oidc_assertion.h"
#include "jobspec/jobspec.h"

/* ---- reading and deleting ---------------------------------------------------------- */
static void auth_method_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ACL_AUTH_METHODS);
}

/* Returns the hash for the list, which needs no token. The stored hash covers the client
 * secret, so it would let any user test guesses. The result changes with the method. */
static nm_bytes auth_method_get_public_hash(struct nm_arena *arena,
                                            const struct nm_acl_auth_method *method)
{
    const char *version = nm_arena_printf(arena, "%s %llu", method->name,
                                          (unsigned long long)method->modify_index);

    return endpoint_hash_texts(arena, &(nomad_strings){ 1, &version });
}

static int auth_method_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct store_iter it =
        store_scan(endpoint_store(call), STORE_BY_ACL_AUTH_METHODS, 0, NULL, NULL, NULL);
    struct nm_acl_auth_method_list_response *response = call->resp;
    const struct nm_acl_auth_method *method;

    (void)error;
    response->auth_methods = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((method = store_next(&it)) != NULL) {
        struct nm_acl_auth_method_stub *stub =
            NM_NEW(call->arena, nm_acl_auth_method_stub);

        endpoint_keep(call, method);
        stub->name = method->name;
        stub->type = method->type;
        stub->default_ = method->default_;
        stub->hash = call->caller.acl && acl_is_management(call->caller.acl)
                         ? method->hash
                         : auth_method_get_public_hash(call->arena, method);
        stub->create_index = method->create_index;
        stub->modify_index = method->modify_index;
        nm_list_push(call->arena, &response->auth_methods, stub);
    }
    endpoint_set_index_from_one(call, STORE_ACL_AUTH_METHODS);
    return 0;
}

static void auth_method_list(struct endpoint_call *call)
{
    struct nm_acl_auth_method_list_response *response = call->resp;

    endpoint_read(call, &response->meta, auth_method_watch, auth_method_run_list);
}

void endpoint_hide_secrets(struct nm_acl_auth_method_config *cfg)
{
    struct nm_oidc_client_assertion *assertion = cfg->oidc_client_assertion;

    if (!nm_empty(cfg->oidc_client_secret))
        cfg->oidc_client_secret = "redacted";
    if (assertion && !nm_empty(assertion->client_secret))
        assertion->client_secret = "redacted";
    if (assertion && assertion->private_key && !nm_empty(assertion->private_key->pem_key))
        assertion->private_key->pem_key = "redacted";
}

static void secret_keep_if_hidden(const char **secret, const char *stored,
                                  struct nm_arena *arena)
{
    if (nm_streq(*secret, "redacted"))
        *secret = nm_arena_str(arena, nm_s(stored));
}

/* Undoes endpoint_hide_secrets(), because clients update a method by sending back what
 * they have read. */
static void auth_method_keep_secrets(struct endpoint_call *call,
                                     struct nm_acl_auth_method *method)
{
    const struct nm_acl_auth_method *old =
        method ? store_acl_auth_method(endpoint_store(call), method->name) : NULL;
    const struct nm_oidc_client_assertion *stored;
    struct nm_oidc_client_assertion *given;

    if (!old || !old->config || !method->config)
        return;
    secret_keep_if_hidden(&method->config->oidc_client_secret,
                          old->config->oidc_client_secret, call->arena);
    stored = old->config->oidc_client_assertion;
    given = method->config->oidc_client_assertion;
    if (!stored || !given)
        return;
    secret_keep_if_hidden(&given->client_secret, stored->client_secret, call->arena);
    if (stored->private_key && given->private_key)
        secret_keep_if_hidden(&given->private_key->pem_key, stored->private_key->pem_key,
                              call->arena);
}

/* Returns the authentication method as the API shows it: without its secrets. */
static struct nm_acl_auth_method *
auth_method_view(struct endpoint_call *call, const struct nm_acl_auth_method *method)
{
    struct nm_acl_auth_method *v = NM_COPY(call->arena, nm_acl_auth_method, method);

    if (v->config)
        endpoint_hide_secrets(v->config);
    return v;
}

static int auth_method_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_acl_auth_method_get_request *in = call->req;
    struct nm_acl_auth_method_get_response *response = call->resp;
    const struct nm_acl_auth_method *method =
        store_acl_auth_method(endpoint_store(call), in->method_name);

    (void)error;
    response->auth_method = method ? auth_method_view(call, method) : NULL;
    if (method)
        endpoint_set_index(call, method->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_ACL_AUTH_METHODS);
    return 0;
}

static void auth_method_get(struct endpoint_call *call)
{
    struct nm_acl_auth_method_get_response *response = call->resp;

    endpoint_read(call, &response->meta, auth_method_watch, auth_method_run_get);
}

static void binding_rule_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ACL_BINDING_RULES);
}

static int binding_rule_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct store_iter it = store_scan(endpoint_store(call), STORE_BY_ACL_BINDING_RULES, 0,
                                      NULL, NULL, call->options->prefix);
    struct nm_acl_binding_rules_list_response *response = call->resp;
    const struct nm_acl_binding_rule *rule;

    (void)error;
    response->acl_binding_rules = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((rule = store_next(&it)) != NULL) {
        struct nm_acl_binding_rule_list_stub *stub =
            NM_NEW(call->arena, nm_acl_binding_rule_list_stub);

        endpoint_keep(call, rule);
        stub->id = rule->id;
        stub->description = rule->description;
        stub->auth_method = rule->auth_method;
        stub->hash = rule->hash;
        stub->create_index = rule->create_index;
        stub->modify_index = rule->modify_index;
        nm_list_push(call->arena, &response->acl_binding_rules, stub);
    }
    endpoint_set_index_from_one(call, STORE_ACL_BINDING_RULES);
    return 0;
}

static void binding_rule_list(struct endpoint_call *call)
{
    struct nm_acl_binding_rules_list_response *response = call->resp;

    endpoint_read(call, &response->meta, binding_rule_watch, binding_rule_run_list);
}

static int binding_rule_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_acl_binding_rule_request *in = call->req;
    struct nm_acl_binding_rule_response *response = call->resp;

    (void)error;
    response->acl_binding_rule = endpoint_keep(
        call, store_acl_binding_rule(endpoint_store(call), in->acl_binding_rule_id));
    if (response->acl_binding_rule)
        endpoint_set_index(call, response->acl_binding_rule->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_ACL_BINDING_RULES);
    return 0;
}

static void binding_rule_get(struct endpoint_call *call)
{
    struct nm_acl_binding_rule_response *response = call->resp;

    endpoint_read(call, &response->meta, binding_rule_watch, binding_rule_run_get);
}

static void auth_method_delete(struct endpoint_call *call)
{
    endpoint_propose(call, FSM_acl_auth_methods_delete, call->req, endpoint_reply_index);
}

static void binding_rule_delete(struct endpoint_call *call)
{
    endpoint_propose(call, FSM_acl_binding_rules_delete, call->req, endpoint_reply_index);
}

/* ---- writing authentication methods ------------------------------------------------ */

/* Copies settings that an update does not contain from the stored method. */
static void auth_method_keep_unset(struct nm_acl_auth_method *method,
                                   const struct nm_acl_auth_method *old,
                                   struct nm_arena *arena)
{
    if (nm_empty(method->type))
        method->type = nm_arena_str(arena, old->type);
    if (nm_empty(method->token_locality))
        method->token_locality = nm_arena_str(arena, old->token_locality);
    if (nm_empty(method->token_name_format))
        method->token_name_format = nm_arena_str(arena, old->token_name_format);
    if (!nm_duration_text_ns(method->max_token_ttl))
        method->max_token_ttl = nm_arena_str(arena, old->max_token_ttl);
    if (!method->config && old->config)
        method->config = NM_COPY(arena, nm_acl_auth_method_config, old->config);
    method->create_time = old->create_time;
}

/* Returns an error message if the configuration lacks a setting that logins need; else
 * NULL. */
static const char *auth_method_check_config(struct nm_arena *arena,
                                            const struct nm_acl_auth_method *method)
{
    const struct nm_acl_auth_method_config *cfg = method->config;
    nomad_strings invalid = { 0 };

    if (!cfg)
        return "missing auth method Config";
    if (nm_streq(method->type, "JWT") && nm_empty(cfg->oidc_discovery_url) &&
        nm_empty(cfg->jwks_url) && !cfg->jwt_validation_pub_keys.n)
        return "JWT auth method requires either OIDCDiscoveryURL, or JWKS URL, or "
               "JWTValidationPubKeys set";
    if (!nm_streq(method->type, "OIDC"))
        return NULL;
    if (nm_empty(cfg->oidc_discovery_url))
        nm_strings_push(arena, &invalid, "missing OIDCDiscoveryURL");
    if (nm_empty(cfg->oidc_client_id))
        nm_strings_push(arena, &invalid, "missing OIDCClientID");
    if (invalid.n)
        return nm_multierror(arena, &invalid);
    return cfg->oidc_client_assertion ? oidc_assertion_validate(cfg, arena) : NULL;
}

/* Rejects a leeway below one second, which has no effect: tokens count whole seconds. */
static void leeway_validate(struct nm_arena *arena, const char *name, const char *text,
                            nomad_strings *invalid)
{
    int64_t leeway_ns = nm_duration_text_ns(text);

    if (leeway_ns > 0 && leeway_ns < NM_SECOND)
        nm_strings_push(
            arena, invalid,
            nm_arena_printf(arena,
                            "%s is less than a second, because a number means "
                            "nanoseconds: write a text with a unit, such as \"120s\"",
                            name));
}

static int auth_method_validate(struct endpoint_call *call,
                                const struct nm_acl_auth_method *method, uint32_t at,
                                struct nm_error *error)
{
    int64_t min = server_get_options(call->server)->acl_token_min_ttl_ns
                      ? server_get_options(call->server)->acl_token_min_ttl_ns
                      : NM_MINUTE;
    int64_t max = server_get_options(call->server)->acl_token_max_ttl_ns
                      ? server_get_options(call->server)->acl_token_max_ttl_ns
                      : 24 * NM_HOUR;
    const char *lacks = auth_method_check_config(call->arena, method);
    char ttl[40], least[40], most[40];
    nomad_strings invalid = { 0 };

    if (!jobspec_name_is_valid(method->name, "-"))
        nm_strings_push(
            call->arena, &invalid,
            nm_arena_printf(call->arena, "invalid name '%s'", nm_s(method->name)));
    if (!nm_streq(method->token_locality, "local") &&
        !nm_streq(method->token_locality, "global"))
        nm_strings_push(call->arena, &invalid,
                        nm_arena_printf(call->arena, "invalid token locality '%s'",
                                        nm_s(method->token_locality)));
    if (!nm_streq(method->type, "OIDC") && !nm_streq(method->type, "JWT") &&
        !login_has_plugin(call->server, method->type))
        nm_strings_push(
            call->arena, &invalid,
            nm_arena_printf(call->arena, "invalid token type '%s'", nm_s(method->type)));
    if (method->config) {
        leeway_validate(call->arena, "ExpirationLeeway",
                        method->config->expiration_leeway, &invalid);
        leeway_validate(call->arena, "NotBeforeLeeway", method->config->not_before_leeway,
                        &invalid);
        leeway_validate(call->arena, "ClockSkewLeeway", method->config->clock_skew_leeway,
                        &invalid);
    }
    if (lacks)
        nm_strings_push(call->arena, &invalid,
                        nm_arena_printf(call->arena, "invalid config: %s", lacks));
    if (nm_duration_text_ns(method->max_token_ttl) < min ||
        nm_duration_text_ns(method->max_token_ttl) > max) {
        nm_duration_text(nm_duration_text_ns(method->max_token_ttl), ttl);
        nm_duration_text(min, least);
        nm_duration_text(max, most);
        nm_strings_push(
            call->arena, &invalid,
            nm_arena_printf(
                call->arena,
                "invalid MaxTokenTTL value '%s' (should be between %s and %s)", ttl,
                least, most));
    }
    return invalid.n ? nm_fail_http(error, 400, "auth method %u invalid: %s", at,
                                    nm_multierror(call->arena, &invalid))
                     : 0;
}

static int auth_method_check_default(struct endpoint_call *call,
                                     const struct nm_acl_auth_method *method,
                                     struct nm_error *error)
{
    struct store_iter it =
        store_scan(endpoint_store(call), STORE_BY_ACL_AUTH_METHODS, 0, NULL, NULL, NULL);
    const struct nm_acl_auth_method *other;

    while (method->default_ && (other = store_next(&it)) != NULL)
        if (other->default_ && !nm_streq(other->name, method->name))
            return nm_fail_http(error, 400, "default method already exists: %s",
                                other->name);
    return 0;
}

/* Returns a digest of all members. Clients only compare it, so the input needs no defined
 * format. */
static nm_bytes auth_method_hash(struct nm_arena *arena,
                                 struct nm_acl_auth_method *method)
{
    struct nm_buf text = { 0 };
    nomad_strings strings = { 0 };
    nm_bytes hash;

    method->hash = (nm_bytes){ 0 };
    nm_json_encode(&nm_acl_auth_method_schema, method, NM_JSON_FULL, &text);
    nm_strings_push(arena, &strings, nm_buf_cstr(&text));
    hash = endpoint_hash_texts(arena, &strings);
    nm_buf_done(&text);
    return hash;
}

static void auth_method_on_upserted(struct endpoint_call *call, uint64_t index,
                                    const struct fsm_result *res)
{
    const struct nm_acl_auth_methods_upsert_request *req = call->state;
    struct nm_acl_auth_methods_upsert_response *response = call->resp;

    (void)res;
    for (uint32_t i = 0; i < req->auth_methods.n; i++)
        nm_list_push(
            call->arena, &response->auth_methods,
            auth_method_view(call,
                             store_acl_auth_method(
                                 endpoint_store(call),
                                 NM_AT(nm_acl_auth_method, req->auth_methods, i)->name)));
    response->meta.index = index;
    endpoint_reply(call);
}

static int auth_method_complete(struct endpoint_call *call,
                                struct nm_acl_auth_method *method, uint32_t at,
                                struct nm_error *error)
{
    const struct nm_acl_auth_method *old =
        store_acl_auth_method(endpoint_store(call), method->name);
    struct nm_time now = nm_time_from_ns(endpoint_now(call));

    method->create_time = method->modify_time = (struct nm_time){ 0 };
    if (old)
        auth_method_keep_unset(method, old, call->arena);
    if (nm_empty(method->token_name_format))
        method->token_name_format = "${auth_method_type}-${auth_method_name}";
    if (auth_method_validate(call, method, at, error) < 0 ||
        auth_method_check_default(call, method, error) < 0)
        return error->code;
    if (nm_streq(method->type, "OIDC") && method->config->oidc_client_assertion)
        oidc_assertion_set_defaults(method->config, call->arena);
    method->hash = auth_method_hash(call->arena, method);
    method->create_time = old ? old->create_time : now;
    method->modify_time = now;
    return 0;
}

static login_done auth_method_on_validated;

/* Lets the plugins check the methods from this position on, and then stores all methods.
 */
static void auth_methods_ask_plugins(struct endpoint_call *call, uint32_t first)
{
    const struct nomad_auth_request validation = { .action = NOMAD_AUTH_VALIDATE };
    struct nm_acl_auth_methods_upsert_request *request = call->state;
    struct nm_error error = { 0 };

    for (uint32_t i = first; i < request->auth_methods.n; i++) {
        const struct nm_acl_auth_method *method = request->auth_methods.v[i];

        if (login_has_plugin(call->server, method->type)) {
            login_run(call, method, &validation, NULL, auth_method_on_validated);
            return;
        }
    }
    /* Another method can have become the default while the plugins were working. */
    for (uint32_t i = 0; i < request->auth_methods.n; i++) {
        if (auth_method_check_default(call, request->auth_methods.v[i], &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
    }
    endpoint_propose(call, FSM_acl_auth_methods_upsert, request, auth_method_on_upserted);
}

static void auth_method_on_validated(struct endpoint_call *call,
                                     const struct nm_acl_auth_method *method,
                                     const struct nomad_auth_result *result)
{
    const struct nm_acl_auth_methods_upsert_request *request = call->state;
    uint32_t position = 0;

    (void)result;
    while (request->auth_methods.v[position] != method)
        position++;
    auth_methods_ask_plugins(call, position + 1);
}

static void auth_method_upsert(struct endpoint_call *call)
{
    struct nm_acl_auth_methods_upsert_request *req =
        NM_COPY(call->arena, nm_acl_auth_methods_upsert_request, call->req);
    struct nm_error error = { 0 };

    for (uint32_t i = 0; i < req->auth_methods.n; i++) {
        auth_method_keep_secrets(call, req->auth_methods.v[i]);
        if (auth_method_complete(call, req->auth_methods.v[i], i, &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
    }
    call->state = req;
    auth_methods_ask_plugins(call, 0);
}

/* ---- writing binding rules --------------------------------------------------------- */
static int binding_rule_validate(struct endpoint_call *call,
                                 const struct nm_acl_binding_rule *rule, uint32_t at,
                                 struct nm_error *error)
{
    bool management = nm_streq(rule->bind_type, "management");
    struct nm_error inner = { 0 };
    nomad_strings invalid = { 0 };
    struct nm_filter *filter;

    if (nm_empty(rule->auth_method))
        nm_strings_push(call->arena, &invalid, "auth method is missing");
    if (nm_empty(rule->bind_type))
        nm_strings_push(call->arena, &invalid, "bind type is missing");
    else if (!management && !nm_streq(rule->bind_type, "role") &&
             !nm_streq(rule->bind_type, "policy"))
        nm_strings_push(call->arena, &invalid,
                        nm_arena_printf(call->arena, "unsupported bind type: %s",
                                        nm_quoted(call->arena, rule->bind_type)));
    else if (management && !nm_empty(rule->bind_name))
        nm_strings_push(call->arena, &invalid, "bind name should be empty");
    else if (!management && nm_empty(rule->bind_name))
        nm_strings_push(call->arena, &invalid, "bind name is missing");
    if (!nm_empty(rule->selector) &&
        nm_filter_parse(rule->selector, call->arena, &filter, &inner) < 0)
        nm_strings_push(
            call->arena, &invalid,
            nm_arena_printf(call->arena, "selector is invalid: %s", inner.what));
    return invalid.n ? nm_fail_http(error, 400, "binding rule %u invalid: %s", at,
                                    nm_multierror(call->arena, &invalid))
                     : 0;
}

static int binding_rule_complete(struct endpoint_call *call,
                                 struct nm_acl_binding_rule *rule, uint32_t at,
                                 struct nm_error *error)
{
    const struct nm_acl_binding_rule *old =
        store_acl_binding_rule(endpoint_store(call), nm_s(rule->id));
    struct nm_time now = nm_time_from_ns(endpoint_now(call));
    nomad_strings strings = { 0 };

    if (!nm_empty(rule->id) && !old)
        return nm_fail_http(error, 400, "cannot find binding rule %s", rule->id);
    if (binding_rule_validate(call, rule, at, error) < 0)
        return error->code;
    if (!store_acl_auth_method(endpoint_store(call), rule->auth_method))
        return nm_fail_http(error, 400, "ACL auth method %s not found",
                            rule->auth_method);
    if (!old)
        rule->id = endpoint_new_uuid(call);
    rule->create_time = old ? old->create_time : now;
    rule->modify_time = now;
    nm_strings_push(call->arena, &strings, rule->id);
    nm_strings_push(call->arena, &strings, nm_s(rule->description));
    nm_strings_push(call->arena, &strings, rule->auth_method);
    nm_strings_push(call->arena, &strings, nm_s(rule->selector));
    nm_strings_push(call->arena, &strings, rule->bind_type);
    nm_strings_push(call->arena, &strings, nm_s(rule->bind_name));
    rule->hash = endpoint_hash_texts(call->arena, &strings);
    return 0;
}

static void binding_rule_on_upserted(struct endpoint_call *call, uint64_t index,
                                     const struct fsm_result *res)
{
    const struct nm_acl_binding_rules_upsert_request *req = call->state;
    struct nm_acl_binding_rules_upsert_response *response = call->resp;

    (void)res;
    for (uint32_t i = 0; i < req->acl_binding_rules.n; i++) {
        const char *id = NM_AT(nm_acl_binding_rule, req->acl_binding_rules, i)->id;

        nm_list_push(
            call->arena, &response->acl_binding_rules,
            endpoint_keep(call, store_acl_binding_rule(endpoint_store(call), id)));
    }
    response->meta.index = index;
    endpoint_reply(call);
}

static void binding_rule_upsert(struct endpoint_call *call)
{
    struct nm_acl_binding_rules_upsert_request *req =
        NM_COPY(call->arena, nm_acl_binding_rules_upsert_request, call->req);
    struct nm_error error = { 0 };

    for (uint32_t i = 0; i < req->acl_binding_rules.n; i++) {
        if (binding_rule_complete(call, req->acl_binding_rules.v[i], i, &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
    }
    call->state = req;
    endpoint_propose(call, FSM_acl_binding_rules_upsert, req, binding_rule_on_upserted);
}

void rpc_acl_auth_method_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_acl_method_list, auth_method_list },
        { RPC_acl_method_get, auth_method_get },
        { RPC_acl_method_upsert, auth_method_upsert },
        { RPC_acl_method_delete, auth_method_delete },
        { RPC_acl_rule_list, binding_rule_list },
        { RPC_acl_rule_get, binding_rule_get },
        { RPC_acl_rule_upsert, binding_rule_upsert },
        { RPC_acl_rule_delete, binding_rule_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

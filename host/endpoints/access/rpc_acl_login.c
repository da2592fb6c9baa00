/* SPDX-License-Identifier: Apache-2.0 */
/* Method ACL.Login: exchanges a credential for an ACL token
 * (docs/internals/servers.md, "Rights").
 *
 *   a credential (here), or the code from a login page (rpc_acl_oidc.c)
 *     -> a plugin verifies it, and returns claims (login.c)
 *     -> map the claims to value.* and list.*
 *     -> binding rules whose selector matches -> policies and roles -> an ACL token */
#include "base/text/strings.h"
#include "acl/acl.h"
#include "endpoints/access/login.h"
#include "base/logging/log.h"

/* Longest accepted credential, in bytes. Tokens of large organizations, which list the
 * groups of a user, have several kilobytes. */
#define CREDENTIAL_MAX (64u << 10)

/* ---- claims ------------------------------------------------------------------------ */
/* Merges the JSON objects of a plugin. Returns NULL if there is none, or one is invalid.
 */
static const struct nm_value *claims_parse(struct nm_arena *arena,
                                           const nomad_strings *texts)
{
    struct nm_value *all = NULL, *part;

    for (uint32_t i = 0; i < texts->n; i++) {
        if (nm_value_from_json(arena, texts->v[i], strlen(texts->v[i]), &part,
                               NM_UNREAD) < 0 ||
            part->type != NM_MAP)
            return NULL;
        for (size_t member = 0; all && member < part->n; member++)
            nm_value_put(arena, all, part->k[member], part->v[member]);
        if (!all)
            all = part;
    }
    return all;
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

static const char *claim_text(const struct nm_value *value, struct nm_arena *arena)
{
    if (!value || value->type == NM_LIST || value->type == NM_MAP ||
        value->type == NM_NULL)
        return NULL;
    return value->type == NM_STRING ? value->s
           : value->type == NM_BOOL ? (value->b ? "true" : "false")
           : value->type == NM_INT  ? nm_arena_printf(arena, "%lld", (long long)value->i)
                                    : nm_arena_printf(arena, "%g", value->f);
}

static struct nm_acl_claims *claims_map(const struct nm_acl_auth_method_config *cfg,
                                        const struct nm_value *claims,
                                        struct nm_arena *arena)
{
    struct nm_acl_claims *acl_claims = NM_NEW(arena, nm_acl_claims);
    const nm_strings_map none = { 0 };

    acl_claims->list = none;
    for (uint32_t i = 0; i < cfg->claim_mappings.n; i++) {
        const char *text =
            claim_text(claims_get_at_path(claims, cfg->claim_mappings.k[i]), arena);

        if (text)
            nm_map_set(arena, &acl_claims->value, cfg->claim_mappings.v[i], text);
    }
    acl_claims->list.k = NM_GET_N(arena, cfg->list_claim_mappings.n + 1, const char *);
    acl_claims->list.v = NM_GET_N(arena, cfg->list_claim_mappings.n + 1, nomad_strings);
    for (uint32_t i = 0; i < cfg->list_claim_mappings.n; i++) {
        const struct nm_value *value =
            claims_get_at_path(claims, cfg->list_claim_mappings.k[i]);
        nomad_strings *to = &acl_claims->list.v[acl_claims->list.n];

        acl_claims->list.k[acl_claims->list.n++] = cfg->list_claim_mappings.v[i];
        /* Some providers, such as AD FS, send a single value without a list. */
        if (claim_text(value, arena))
            nm_strings_push(arena, to, claim_text(value, arena));
        for (size_t k = 0; value && value->type == NM_LIST && k < value->n; k++)
            if (claim_text(value->v[k], arena))
                nm_strings_push(arena, to, claim_text(value->v[k], arena));
    }
    return acl_claims;
}

struct login_variables {
    const struct nm_acl_auth_method *method;
    const struct nm_acl_claims *claims;
};

/* Returns the value of a variable of the login, or "" if the name is unknown. */
static const char *login_get_variable(const void *arg, const char *name)
{
    const struct login_variables *variables = arg;

    if (!strcmp(name, "auth_method_type"))
        return nm_s(variables->method->type);
    if (!strcmp(name, "auth_method_name"))
        return nm_s(variables->method->name);
    if (nm_has_prefix(name, "value."))
        return nm_s(nm_map_value(&variables->claims->value, name + strlen("value.")));
    return "";
}

/* Replaces ${value.x} and the variables of the authentication method. */
static char *login_expand_text(struct nm_arena *arena, const char *text,
                               const struct nm_acl_auth_method *method,
                               const struct nm_acl_claims *claims)
{
    const struct login_variables variables = { method, claims };
    struct nm_buf buffer = { 0 };
    char *s;

    nm_buf_expand(&buffer, nm_s(text), login_get_variable, &variables);
    s = nm_arena_str(arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return s;
}

/* ---- binding rules ----------------------------------------------------------------- */
/* Fails if the result is unknown, because the rule could add a denial. Other errors, such
 * as a missing claim, mean that the rule does not match. */
static int binding_rule_match(const struct nm_acl_binding_rule *rule,
                              const struct nm_acl_claims *claims, struct nm_arena *arena,
                              bool *ret, struct nm_error *reterr)
{
    struct nm_filter *filter;

    *ret = nm_empty(rule->selector);
    if (*ret)
        return 0;
    if (nm_filter_parse(rule->selector, arena, &filter, NM_UNREAD) < 0 ||
        nm_filter_match(filter, &nm_acl_claims_schema, claims, ret, NM_UNREAD) == -E2BIG)
        return nm_fail_http(reterr, 500,
                            "cannot evaluate the selector of binding rule %s: an "
                            "operator must simplify it",
                            rule->id);
    return 0;
}

static int acl_token_apply_binding_rules(struct endpoint_call *call,
                                         const struct nm_acl_auth_method *method,
                                         const struct nm_acl_claims *claims,
                                         struct nm_acl_token *token,
                                         struct nm_error *reterr)
{
    struct store_iter it =
        store_scan(endpoint_store(call), STORE_BY_ACL_BINDING_RULES, 0, NULL, NULL, NULL);
    const struct nm_acl_binding_rule *rule;

    while ((rule = store_next(&it)) != NULL) {
        const char *name;
        bool matches = false;

        if (nm_streq(rule->auth_method, method->name) &&
            binding_rule_match(rule, claims, call->arena, &matches, reterr) < 0)
            return reterr->code;
        if (!matches)
            continue;
        name = login_expand_text(call->arena, rule->bind_name, method, claims);
        if (nm_streq(rule->bind_type, "management")) {
            token->type = "management";
        } else if (nm_streq(rule->bind_type, "policy") &&
                   store_acl_policy(endpoint_store(call), name)) {
            nm_strings_push(call->arena, &token->policies, name);
        } else if (nm_streq(rule->bind_type, "role") &&
                   store_acl_role_by_name(endpoint_store(call), name)) {
            struct nm_acl_token_role_link *link =
                NM_NEW(call->arena, nm_acl_token_role_link);

            link->name = name;
            nm_list_push(call->arena, &token->roles, link);
        }
    }
    return 0;
}

static void login_on_token_created(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    const struct nm_acl_token_upsert_request *req = call->state;
    struct nm_acl_login_response *response = call->resp;

    (void)res;
    (void)index; /* Nomad returns no index here */
    response->acl_token = endpoint_keep(
        call, store_acl_token(endpoint_store(call),
                              NM_AT(nm_acl_token, req->tokens, 0)->accessor_id));
    endpoint_reply(call);
}

/* Checks that the claims define every variable in the text. Returns NULL if they do;
 * otherwise a message like Nomad's, with the position and name of an undefined variable.
 */
static const char *login_find_unknown_variable(struct nm_arena *arena, const char *text,
                                               const struct nm_acl_claims *claims)
{
    for (const char *p = nm_s(text); (p = strstr(p, "${value.")) != NULL; p++) {
        const char *name =
            nm_arena_printf(arena, "%.*s", (int)strcspn(p + 2, "}"), p + 2);

        if (!nm_map_value(&claims->value, name + strlen("value.")))
            return nm_arena_printf(arena, "1:%zu: unknown variable accessed: %s",
                                   (size_t)(p + 3 - text), name);
    }
    return NULL;
}

static void claims_log(const char *what, const struct nm_value *value)
{
    struct nm_buf text = { 0 };

    nm_value_to_json(value, &text);
    log_debug("server", what, "claims", nm_buf_cstr(&text), NULL);
    nm_buf_done(&text);
}

static int login_make_token(struct endpoint_call *call,
                            const struct nm_acl_auth_method *method,
                            const struct nm_value *said, struct nm_acl_token *token,
                            struct nm_error *error)
{
    const struct nm_acl_claims *claims = claims_map(method->config, said, call->arena);
    const char *lacks =
        login_find_unknown_variable(call->arena, method->token_name_format, claims);

    if (method->config->verbose_logging)
        claims_log("somebody logs in", said);
    if (lacks)
        return nm_fail_http(error, 500, "failed to generate ACL token name: %s", lacks);
    token->type = "client";
    token->name =
        login_expand_text(call->arena, method->token_name_format, method, claims);
    token->global = nm_streq(method->token_locality, "global");
    token->expiration_ttl = method->max_token_ttl;
    if (acl_token_apply_binding_rules(call, method, claims, token, error) < 0)
        return error->code;
    if (nm_streq(token->type, "management")) {
        token->policies = (nomad_strings){ 0 };
        token->roles = (nm_list){ 0 };
    } else if (!token->policies.n && !token->roles.n) {
        return nm_fail_http(error, 400, "no role or policy bindings matched");
    }
    return endpoint_acl_token_complete(call, token, 0, error);
}

void login_create_token(struct endpoint_call *call,
                        const struct nm_acl_auth_method *method,
                        const struct nomad_auth_result *result)
{
    struct nm_acl_token_upsert_request *request =
        NM_NEW(call->arena, nm_acl_token_upsert_request);
    const struct nm_value *claims = claims_parse(call->arena, &result->claims);
    struct nm_acl_token *token = NM_NEW(call->arena, nm_acl_token);
    const struct nm_acl_auth_method *current =
        store_acl_auth_method(endpoint_store(call), method->name);
    struct nm_error error = { 0 };

    if (!current || current->modify_index != method->modify_index) {
        endpoint_fail_http(call, 409,
                           "the auth method has changed during the login; log in again");
    } else if (!claims) {
        endpoint_fail_http(call, 500,
                           "the claims of the login plugin are not a JSON object");
    } else if (login_make_token(call, method, claims, token, &error) < 0) {
        endpoint_fail(call, &error);
    } else {
        nm_list_push(call->arena, &request->tokens, token);
        call->state = request;
        endpoint_propose(call, FSM_acl_tokens_upsert, request, login_on_token_created);
    }
}

/* ---- the method -------------------------------------------------------------------- */
static int login_check_request(struct endpoint_call *call,
                               const struct nm_acl_auth_method **ret,
                               struct nm_error *error)
{
    const struct nm_acl_login_request *in = call->req;
    nomad_strings invalid = { 0 };

    if (!server_get_options(call->server)->acl_enabled)
        return nm_fail_http(error, 400, "ACL support disabled");
    if (nm_empty(in->auth_method_name))
        nm_strings_push(call->arena, &invalid, "missing auth method name");
    if (nm_empty(in->login_token))
        nm_strings_push(call->arena, &invalid, "missing login token");
    if (invalid.n)
        return nm_fail_http(error, 400, "invalid login request: %s",
                            nm_multierror(call->arena, &invalid));
    *ret = endpoint_keep(
        call, store_acl_auth_method(endpoint_store(call), in->auth_method_name));
    if (!*ret)
        return nm_fail_http(error, 400, "auth-method \"%s\" not found",
                            in->auth_method_name);
    if (strnlen(in->login_token, CREDENTIAL_MAX + 1) > CREDENTIAL_MAX)
        return nm_fail_http(
            error, 401,
            "unable to validate provided token: the token has more than %u bytes",
            CREDENTIAL_MAX);
    return 0;
}

static void login_with_credential(struct endpoint_call *call)
{
    const struct nm_acl_login_request *input = call->req;
    const struct nomad_auth_request request = { .action = NOMAD_AUTH_VERIFY,
                                                .credential = input->login_token };
    const struct nm_acl_auth_method *method = NULL;
    struct nm_error error = { 0 };

    if (login_check_request(call, &method, &error) < 0)
        endpoint_fail(call, &error);
    else
        login_run(call, method, &request, input->caller_address, login_create_token);
}

void rpc_acl_login_init(struct server *server)
{
    static const struct endpoint_row rows[] = { { RPC_acl_login,
                                                  login_with_credential } };

    nm_list_init(&endpoint_methods(server)->sign_ins);
    endpoint_register(server, rows, NM_COUNT(rows));
}

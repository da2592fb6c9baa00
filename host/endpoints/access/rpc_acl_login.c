/* SPDX-License-Identifier: Apache-2.0 */
/* Method ACL.Login: exchanges a credential for an ACL token
 * (docs/internals/servers.md, "Rights").
 *
 *   a credential (here), or the code from a login page (rpc_acl_oidc.c)
 *     -> a plugin verifies it, and returns claims (login.c)
 *     -> map the claims to value.* and list.*
 *     -> binding rules whose selector matches -> policies and roles -> an ACL token */
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "acl/acl.h"
#include "endpoints/access/login.h"
#include "base/logging/log.h"

/* Longest accepted credential, in bytes. Tokens of large organizations, which list the
 * groups of a user, have several kilobytes. */
#define CREDENTIAL_MAX (64u << 10)
#define LOGIN_INTERVAL_NS (50 * NM_MILLISECOND)
#define LOGIN_BURST_NS (2000 * LOGIN_INTERVAL_NS)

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

/* Returns the member or item that one part of a JSON pointer names, or NULL. */
static const struct nm_value *claim_get_child(const struct nm_value *parent,
                                              const char *part, size_t length)
{
    _cleanup_(nm_buf_done) struct nm_buf name = { 0 };
    uint64_t index;

    for (size_t i = 0; i < length; i++) {
        if (part[i] == '~' && (part[i + 1] == '0' || part[i + 1] == '1'))
            nm_buf_putc(&name, part[++i] == '0' ? '~' : '/');
        else
            nm_buf_putc(&name, part[i]);
    }
    if (parent->type != NM_LIST)
        return nm_value_get(parent, nm_buf_cstr(&name));
    if (nm_parse_u64(nm_buf_cstr(&name), &index) < 0 || index >= parent->n)
        return NULL;
    return parent->v[index];
}

/* Returns a claim by its name ("role") or its JSON pointer ("/a/b", RFC 6901), or NULL.
 */
static const struct nm_value *claims_get_at_path(const struct nm_value *claims,
                                                 const char *path)
{
    if (*path != '/')
        return nm_value_get(claims, path);
    while (claims && *path == '/') {
        size_t length = strcspn(++path, "/");

        claims = claim_get_child(claims, path, length);
        path += length;
    }
    return claims;
}

/* Appends a single value as text, unless it is missing or null. Returns false for a list
 * or an object. */
static bool claim_append_text(struct nm_arena *arena, const struct nm_value *value,
                              nomad_strings *texts)
{
    if (!value || value->type == NM_NULL)
        return true;
    if (value->type == NM_STRING)
        nm_strings_push(arena, texts, value->s);
    else if (value->type == NM_BOOL)
        nm_strings_push(arena, texts, value->b ? "true" : "false");
    else if (value->type == NM_INT)
        nm_strings_push(arena, texts,
                        nm_arena_printf(arena, "%lld", (long long)value->i));
    else if (value->type == NM_FLOAT)
        nm_strings_push(arena, texts, nm_arena_printf(arena, "%.15g", value->f));
    else
        return false;
    return true;
}

/* Returns the claim that contains the value at a path, or NULL if it has no value. */
static const struct nm_value *claims_get_outermost(const struct nm_value *claims,
                                                   const char *path)
{
    const struct nm_value *claim = nm_value_get(claims, path);

    if (claims && *path == '/')
        claim = claim_get_child(claims, path + 1, strcspn(path + 1, "/"));
    return claim && claim->type != NM_NULL ? claim : NULL;
}

/* Fails if the provider has omitted a mapped claim because of its size: each rule that
 * restricts one of its values would miss the user. The token then has a reference (OpenID
 * Connect Core, section 5.6.2), or with Entra ID's implicit flow the claim hasgroups. */
static int claims_check_complete(const nomad_map *mappings, const struct nm_value *claims,
                                 struct nm_error *reterr)
{
    const struct nm_value *references = nm_value_get(claims, "_claim_names");
    const struct nm_value *flag = nm_value_get(claims, "hasgroups");
    bool has_groups = (flag && flag->type == NM_BOOL && flag->b) ||
                      nm_streq(nm_value_get_str(claims, "hasgroups", ""), "true");

    for (uint32_t i = 0; i < mappings->n; i++) {
        const char *path = mappings->k[i];
        bool is_referenced = claims_get_outermost(references, path) ||
                             (has_groups && nm_streq(path + (*path == '/'), "groups"));

        if (is_referenced && !claims_get_outermost(claims, path))
            return nm_fail_http(
                reterr, 500,
                "the provider sent only a reference to the claim \"%s\": an operator "
                "must limit its values at the provider (in Entra ID, select \"Groups "
                "assigned to the application\"), or remove its mapping from the auth "
                "method",
                path);
    }
    return 0;
}

/* A variable that can satisfy "!=" or "not in" although the real claim does not. */
struct uncertain_variable {
    const char *key;    /* in the map "value" */
    const char *reason; /* error message for the user */
};

/* Adds the variables of ClaimMappings whose claim is a list. */
static void claims_find_uncertain(struct nm_arena *arena, const nomad_map *mappings,
                                  const struct nm_value *claims, nm_list *uncertain)
{
    for (uint32_t i = 0; i < mappings->n; i++) {
        const struct nm_value *value = claims_get_at_path(claims, mappings->k[i]);
        struct uncertain_variable *variable;

        if (!value || value->type != NM_LIST)
            continue;
        variable = NM_GET(arena, struct uncertain_variable);
        variable->key = mappings->v[i];
        variable->reason =
            nm_arena_printf(arena,
                            "the claim \"%s\" is a list: an operator must move "
                            "it to ListClaimMappings of the auth method",
                            mappings->k[i]);
        nm_list_push(arena, uncertain, variable);
    }
}

/* As in Nomad, a list becomes its JSON text, so that the same rules match. */
static int claims_map_values(struct nm_arena *arena, const nomad_map *mappings,
                             const struct nm_value *claims, nomad_map *values,
                             struct nm_error *reterr)
{
    for (uint32_t i = 0; i < mappings->n; i++) {
        const struct nm_value *value = claims_get_at_path(claims, mappings->k[i]);
        _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
        nomad_strings texts = { 0 };

        if (value && value->type == NM_LIST) {
            nm_value_to_json(value, &json);
            nm_strings_push(arena, &texts, nm_arena_str(arena, nm_buf_cstr(&json)));
        } else if (!claim_append_text(arena, value, &texts)) {
            return nm_fail_http(reterr, 500,
                                "the claim \"%s\" is not a single value: an operator "
                                "must change ClaimMappings of the auth method",
                                mappings->k[i]);
        }
        if (texts.n)
            nm_map_set(arena, values, mappings->v[i], texts.v[0]);
    }
    return 0;
}

/* Several claims can be mapped to the same list, which then has all their values. */
static int claims_map_lists(struct nm_arena *arena, const nomad_map *mappings,
                            const struct nm_value *claims, nm_strings_map *lists,
                            struct nm_error *reterr)
{
    lists->k = NM_GET_N(arena, mappings->n + 1, const char *);
    lists->v = NM_GET_N(arena, mappings->n + 1, nomad_strings);
    for (uint32_t i = 0; i < mappings->n; i++) {
        const struct nm_value *value = claims_get_at_path(claims, mappings->k[i]);
        /* Some providers, such as AD FS, send a single value without a list. */
        bool is_list = value && value->type == NM_LIST;
        size_t count = is_list ? value->n : 1;
        uint32_t position = 0;

        while (position < lists->n && !nm_streq(lists->k[position], mappings->v[i]))
            position++;
        if (position == lists->n)
            lists->k[lists->n++] = mappings->v[i];
        for (size_t item = 0; item < count; item++)
            if (!claim_append_text(arena, is_list ? value->v[item] : value,
                                   &lists->v[position]))
                return nm_fail_http(
                    reterr, 500,
                    "the claim \"%s\" is not a list of single values: an operator must "
                    "change ListClaimMappings of the auth method",
                    mappings->k[i]);
    }
    return 0;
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

/* Returns the text with "${x}" for each "${ x }", so that the checks and the expansion
 * see the same names. */
static const char *login_trim_variables(struct nm_arena *arena, const char *text)
{
    char *result = nm_arena_str(arena, nm_s(text)), *to = result;

    for (const char *at = nm_s(text); *at;) {
        size_t length;

        if (!nm_has_prefix(at, "${")) {
            *to++ = *at++;
            continue;
        }
        to = stpcpy(to, "${");
        at += 2 + strspn(at + 2, " \t");
        length = strcspn(at, " \t${}");
        to = mempcpy(to, at, length);
        at += length;
        if (at[strspn(at, " \t")] == '}')
            at += strspn(at, " \t");
    }
    *to = '\0';
    return result;
}

/* Replaces ${value.x} and the variables of the authentication method. */
static char *login_expand_text(struct nm_arena *arena, const char *text,
                               const struct nm_acl_auth_method *method,
                               const struct nm_acl_claims *claims)
{
    const struct login_variables variables = { method, claims };
    struct nm_buf buffer = { 0 };
    char *s;

    nm_buf_expand(&buffer, login_trim_variables(arena, text), login_get_variable,
                  &variables);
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

static bool bind_variable_is_known(const struct nm_acl_auth_method *method,
                                   const char *name)
{
    const nomad_map *mappings = &method->config->claim_mappings;

    for (uint32_t i = 0; nm_has_prefix(name, "value.") && i < mappings->n; i++)
        if (nm_streq(name + strlen("value."), mappings->v[i]))
            return true;
    return nm_streq(name, "auth_method_type") || nm_streq(name, "auth_method_name");
}

/* Fails for an unknown variable, because the rest of the bind name can be the name of
 * another policy or role. */
static int binding_rule_check_variables(const struct nm_acl_binding_rule *rule,
                                        const struct nm_acl_auth_method *method,
                                        struct nm_arena *arena, struct nm_error *reterr)
{
    const char *bind_name = login_trim_variables(arena, rule->bind_name);

    for (const char *at = bind_name; (at = strstr(at, "${")) != NULL; at++) {
        const char *name = nm_arena_strn(arena, at + 2, strcspn(at + 2, "}"));

        if (!bind_variable_is_known(method, name))
            return nm_fail_http(reterr, 500,
                                "binding rule %s has the unknown variable \"%s\": an "
                                "operator must change its bind name or ClaimMappings",
                                rule->id, name);
    }
    return 0;
}

/* Fails if the selector or the bind name of a rule names an uncertain variable. */
static int binding_rule_check_certain(const struct nm_acl_binding_rule *rule,
                                      const nm_list *uncertain, struct nm_arena *arena,
                                      struct nm_error *reterr)
{
    struct nm_filter *filter = NULL;

    if (uncertain->n && !nm_empty(rule->selector) &&
        nm_filter_parse(rule->selector, arena, &filter, reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; i < uncertain->n; i++) {
        const struct uncertain_variable *variable = uncertain->v[i];

        if ((filter && nm_filter_names_key(filter, "value", variable->key)) ||
            nm_find_text(login_trim_variables(arena, rule->bind_name),
                         nm_arena_printf(arena, "${value.%s}", variable->key)))
            return nm_fail_http(reterr, 500, "%s", variable->reason);
    }
    return 0;
}

static int acl_token_apply_binding_rules(struct endpoint_call *call,
                                         const struct nm_acl_auth_method *method,
                                         const struct nm_acl_claims *claims,
                                         const nm_list *uncertain,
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
        if (binding_rule_check_variables(rule, method, call->arena, reterr) < 0 ||
            binding_rule_check_certain(rule, uncertain, call->arena, reterr) < 0)
            return reterr->code;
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
    text = login_trim_variables(arena, text);
    for (const char *p = text; (p = strstr(p, "${value.")) != NULL; p++) {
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

struct login_budget {
    int64_t due_ns; /* monotonic time at which the budget is full again */
    char key[];
};

static void login_budgets_remove_full(struct nm_map *budgets, int64_t now_ns)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(budgets, &iter);)
        if (((struct login_budget *)iter.val)->due_ns <= now_ns)
            free(nm_map_del(budgets, iter.key));
}

void login_budgets_free(struct nm_map *budgets)
{
    login_budgets_remove_full(budgets, INT64_MAX);
    nm_map_free(budgets);
}

static struct login_budget *login_get_budget(struct nm_map *budgets, const char *key,
                                             int64_t now_ns)
{
    struct login_budget *budget = nm_map_get(budgets, key);

    if (!budget) {
        budget = nm_alloc(sizeof *budget + strlen(key) + 1);
        memcpy(budget->key, key, strlen(key));
        nm_map_put(budgets, budget->key, budget);
    }
    budget->due_ns = NM_MAX(budget->due_ns, now_ns);
    return budget;
}

/* Limits the logins that result in the same rights, because each one adds a token to the
 * state, and events to the audit log. One subject gets only half of them. Uses the
 * virtual scheduling of ITU-T I.371. */
static int login_check_rate(struct endpoint_call *call, const struct nm_value *claims,
                            const struct nm_acl_token *token, struct nm_error *error)
{
    struct endpoints_methods *methods = endpoint_methods(call->server);
    const char *subject = nm_value_get_str(claims, "sub", "");
    int64_t now_ns = env_mono(server_env(call->server));
    _cleanup_(nm_buf_done) struct nm_buf key = { 0 };
    struct login_budget *shared, *own = NULL;

    if (now_ns >= methods->login_prune_ns) {
        login_budgets_remove_full(methods->login_budgets, now_ns);
        methods->login_prune_ns = now_ns + LOGIN_BURST_NS;
    }
    for (uint32_t i = 0; i < token->policies.n; i++)
        nm_buf_printf(&key, "policy %s ", token->policies.v[i]);
    for (uint32_t i = 0; i < token->roles.n; i++)
        nm_buf_printf(&key, "role %s ",
                      nm_s(NM_AT(nm_acl_token_role_link, token->roles, i)->id));
    shared = login_get_budget(methods->login_budgets, nm_buf_cstr(&key), now_ns);
    if (*subject && shared->due_ns - now_ns < LOGIN_BURST_NS) {
        nm_buf_printf(&key, "subject %.256s", subject);
        own = login_get_budget(methods->login_budgets, nm_buf_cstr(&key), now_ns);
    }
    if (NM_MAX(shared->due_ns, own ? own->due_ns : 0) - now_ns < LOGIN_BURST_NS) {
        shared->due_ns += LOGIN_INTERVAL_NS;
        if (own)
            own->due_ns += 2 * LOGIN_INTERVAL_NS;
        return 0;
    }
    return nm_fail_http(error, 429,
                        "too many logins have received these policies and roles: try "
                        "again, and use each token until it expires");
}

static int login_make_token(struct endpoint_call *call,
                            const struct nm_acl_auth_method *method,
                            const struct nm_value *said, struct nm_acl_token *token,
                            struct nm_error *error)
{
    const struct nm_acl_auth_method_config *config = method->config;
    struct nm_acl_claims *claims = NM_NEW(call->arena, nm_acl_claims);
    nm_list uncertain = { 0 };
    const char *lacks;

    if (config->verbose_logging)
        claims_log("somebody logs in", said);
    claims_find_uncertain(call->arena, &config->claim_mappings, said, &uncertain);
    /* An unreadable claim must not count as missing: it would satisfy a selector
     * with "!=" or "not in". */
    if (claims_check_complete(&config->list_claim_mappings, said, error) < 0 ||
        claims_check_complete(&config->claim_mappings, said, error) < 0 ||
        claims_map_values(call->arena, &config->claim_mappings, said, &claims->value,
                          error) < 0 ||
        claims_map_lists(call->arena, &config->list_claim_mappings, said, &claims->list,
                         error) < 0)
        return error->code;
    lacks = login_find_unknown_variable(call->arena, method->token_name_format, claims);
    if (lacks)
        return nm_fail_http(error, 500, "failed to generate ACL token name: %s", lacks);
    token->type = "client";
    token->name =
        login_expand_text(call->arena, method->token_name_format, method, claims);
    token->global = nm_streq(method->token_locality, "global");
    token->expiration_ttl = method->max_token_ttl;
    if (acl_token_apply_binding_rules(call, method, claims, &uncertain, token, error) < 0)
        return error->code;
    if (nm_streq(token->type, "management")) {
        token->policies = (nomad_strings){ 0 };
        token->roles = (nm_list){ 0 };
    } else if (!token->policies.n && !token->roles.n) {
        if (uncertain.n)
            return nm_fail_http(error, 400, "no role or policy bindings matched; %s",
                                NM_AT(uncertain_variable, uncertain, 0)->reason);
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
    } else if (login_make_token(call, method, claims, token, &error) < 0 ||
               login_check_rate(call, claims, token, &error) < 0) {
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

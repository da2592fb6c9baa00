/* SPDX-License-Identifier: Apache-2.0 */
/* Commands acl role, acl auth-method and acl binding-rule. */
#include "cli/cli_internal.h"
#include "model/model.h"

/* Joins the names of an array of {"Name": ..}. */
static const char *names_join(struct cli *cli, const json_t *list)
{
    struct nm_buf buffer = { 0 };
    const char *text;
    json_t *value;
    size_t i;

    json_array_foreach (list, i, value)
        nm_buf_printf(&buffer, "%s%s", i ? "," : "", json_text(value, "Name"));
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

static void table_add_indexes(struct cli_table *table, const json_t *object)
{
    cli_row(table, "Create Index|%lld", (long long)json_int(object, "CreateIndex"));
    cli_row(table, "Modify Index|%lld", (long long)json_int(object, "ModifyIndex"));
}

/* Prints an object with `print`, or according to -json and -t. Frees it. */
static int object_show(struct cli *cli, json_t *object,
                       void (*print)(struct cli *cli, const json_t *object))
{
    int r;

    cli_json_remove_internal(object);
    if (!cli_print_formatted(cli, object, &r)) {
        r = 0;
        print(cli, object);
    }
    json_decref(object);
    return r;
}

static void set_string(struct cli *cli, json_t *object, const char *option,
                       const char *key)
{
    if (cli_given(cli, option))
        json_object_set_new(object, key, json_string(cli_value(cli, option)));
}

/* Deletes an object and prints "ACL role x successfully deleted". */
static int object_delete(struct cli *cli, const char *what, const char *route)
{
    if (cli_delete(cli, NULL, "%s/%s", route, cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error deleting ACL %s: %s", what, cli->err.what);
    printf("ACL %s %s successfully deleted\n", what, cli->args[0]);
    return 0;
}

/* ---- roles ------------------------------------------------------------------------- */
static void print_role(struct cli *cli, const json_t *object)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", json_text(object, "ID"));
    cli_row(&table, "Name|%s", json_text(object, "Name"));
    cli_row(&table, "Description|%s", json_text(object, "Description"));
    cli_row(&table, "Policies|%s", names_join(cli, json_member(object, "Policies")));
    table_add_indexes(&table, object);
    cli_kv_print(&table);
}

static json_t *policy_links(struct cli *cli)
{
    const char *const *v;
    size_t n = cli_list(cli, "policy", &v);
    json_t *list = json_array();

    for (size_t i = 0; i < n; i++)
        json_array_append_new(list, json_pack("{s:s}", "Name", v[i]));
    return list;
}

int cli_acl_role_create(struct cli *cli)
{
    json_t *body, *role = NULL;
    int r;

    if (!*nm_s(cli_value(cli, "name")))
        return cli_fail("ACL role name must be specified using the -name flag");
    if (!cli_given(cli, "policy"))
        return cli_fail(
            "At least one policy name must be specified using the -policy flag");
    body = json_pack("{s:s, s:s, s:o}", "Name", cli_value(cli, "name"), "Description",
                     nm_s(cli_value(cli, "description")), "Policies", policy_links(cli));
    r = cli_put(cli, body, &role, "/v1/acl/role");
    json_decref(body);
    return r < 0 ? cli_fail("Error creating ACL role: %s", cli->err.what)
                 : object_show(cli, role, print_role);
}

static int get_role(struct cli *cli, json_t **ret)
{
    return cli_get(cli, ret, "/v1/acl/role/%s%s", cli_flag(cli, "by-name") ? "name/" : "",
                   cli_esc(cli, cli->args[0]));
}

int cli_acl_role_info(struct cli *cli)
{
    json_t *role = NULL;

    if (get_role(cli, &role) < 0)
        return cli_fail("Error reading ACL role: %s", cli->err.what);
    return object_show(cli, role, print_role);
}

int cli_acl_role_update(struct cli *cli)
{
    json_t *role = NULL, *changed = NULL;
    int r;

    if (get_role(cli, &role) < 0)
        return cli_fail("Error when retrieving ACL role: %s", cli->err.what);
    if (!cli_given(cli, "name") && !cli_given(cli, "description") &&
        !cli_given(cli, "policy")) {
        json_decref(role);
        return cli_usage_error(cli,
                               "Please provide at least one flag to update the ACL role");
    }
    if (cli_flag(cli, "no-merge")) {
        json_decref(role);
        role = json_pack("{s:s}", "ID", cli->args[0]);
    }
    set_string(cli, role, "name", "Name");
    set_string(cli, role, "description", "Description");
    if (cli_given(cli, "policy")) {
        json_t *list = policy_links(cli);
        if (!cli_flag(cli, "no-merge"))
            json_array_extend(list, json_member(role, "Policies"));
        json_object_set_new(role, "Policies", list);
    }
    r = cli_put(cli, role, &changed, "/v1/acl/role/%s", cli_esc(cli, cli->args[0]));
    json_decref(role);
    return r < 0 ? cli_fail("Error updating ACL role: %s", cli->err.what)
                 : object_show(cli, changed, print_role);
}

int cli_acl_role_delete(struct cli *cli)
{
    return object_delete(cli, "role", "/v1/acl/role");
}

static void role_row(struct cli *cli, struct cli_table *table, const json_t *object)
{
    cli_row(table, "%s|%s|%s|%s", json_text(object, "ID"), json_text(object, "Name"),
            json_text(object, "Description"),
            names_join(cli, json_member(object, "Policies")));
}

static int
objects_list(struct cli *cli, const char *what, const char *route, const char *head,
             void (*row)(struct cli *cli, struct cli_table *table, const json_t *object))
{
    struct cli_table table = { 0 };
    json_t *all = NULL, *object;
    size_t i;
    int r;

    if (cli_get(cli, &all, "%s", route) < 0)
        return cli_fail("Error listing ACL %s: %s", what, cli->err.what);
    cli_json_remove_internal(all);
    if (!cli_print_formatted(cli, all, &r)) {
        r = 0;
        cli_row(&table, "%s", head);
        json_array_foreach (all, i, object)
            row(cli, &table, object);
        if (json_array_size(all))
            cli_table_print(&table, "");
        else
            printf("No ACL %s found\n", what);
        nm_buf_done(&table.rows);
    }
    json_decref(all);
    return r;
}

int cli_acl_role_list(struct cli *cli)
{
    return objects_list(cli, "roles", "/v1/acl/roles", "ID|Name|Description|Policies",
                        role_row);
}

/* ---- binding rules ----------------------------------------------------------------- */
static void print_rule(struct cli *cli, const json_t *object)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", json_text(object, "ID"));
    cli_row(&table, "Description|%s", json_text(object, "Description"));
    cli_row(&table, "Auth Method|%s", json_text(object, "AuthMethod"));
    cli_row(&table, "Selector|\"%s\"", json_text(object, "Selector"));
    cli_row(&table, "Bind Type|%s", json_text(object, "BindType"));
    cli_row(&table, "Bind Name|%s", json_text(object, "BindName"));
    cli_row(&table, "Create Time|%s", cli_go_time(cli, json_text(object, "CreateTime")));
    cli_row(&table, "Modify Time|%s", cli_go_time(cli, json_text(object, "ModifyTime")));
    table_add_indexes(&table, object);
    cli_kv_print(&table);
}

static const char *const rule_options[][2] = { { "description", "Description" },
                                               { "auth-method", "AuthMethod" },
                                               { "selector", "Selector" },
                                               { "bind-type", "BindType" },
                                               { "bind-name", "BindName" } };

int cli_acl_binding_rule_create(struct cli *cli)
{
    json_t *body, *rule = NULL;
    int r;

    if (!cli_given(cli, "auth-method"))
        return cli_fail(
            "ACL binding rule auth method must be specified using the -auth-method flag");
    if (!cli_given(cli, "bind-type"))
        return cli_fail(
            "ACL binding rule bind type must be specified using the -bind-type flag");
    body = json_object();
    for (size_t i = 0; i < NM_COUNT(rule_options); i++)
        set_string(cli, body, rule_options[i][0], rule_options[i][1]);
    r = cli_put(cli, body, &rule, "/v1/acl/binding-rule");
    json_decref(body);
    return r < 0 ? cli_fail("Error creating ACL binding rule: %s", cli->err.what)
                 : object_show(cli, rule, print_rule);
}

static int get_rule(struct cli *cli, json_t **ret)
{
    return cli_get(cli, ret, "/v1/acl/binding-rule/%s", cli_esc(cli, cli->args[0]));
}

int cli_acl_binding_rule_info(struct cli *cli)
{
    json_t *rule = NULL;

    if (get_rule(cli, &rule) < 0)
        return cli_fail("Error reading ACL binding rule: %s", cli->err.what);
    return object_show(cli, rule, print_rule);
}

int cli_acl_binding_rule_update(struct cli *cli)
{
    json_t *rule = NULL, *changed = NULL;
    bool any = false;
    int r;

    for (size_t i = 0; i < NM_COUNT(rule_options); i++)
        any |= cli_given(cli, rule_options[i][0]);
    if (get_rule(cli, &rule) < 0)
        return cli_fail("Error when retrieving ACL binding rule: %s", cli->err.what);
    if (!any) {
        json_decref(rule);
        return cli_usage_error(
            cli, "Please provide at least one update for the ACL binding rule");
    }
    if (cli_flag(cli, "no-merge")) {
        json_t *empty =
            json_pack("{s:s, s:s}", "ID", cli->args[0], "AuthMethod",
                      json_text(rule, "AuthMethod")); /* no option changes it */

        json_decref(rule);
        rule = empty;
    }
    for (size_t i = 0; i < NM_COUNT(rule_options); i++)
        set_string(cli, rule, rule_options[i][0], rule_options[i][1]);
    r = cli_put(cli, rule, &changed, "/v1/acl/binding-rule/%s",
                cli_esc(cli, cli->args[0]));
    json_decref(rule);
    return r < 0 ? cli_fail("Error updating ACL binding rule: %s", cli->err.what)
                 : object_show(cli, changed, print_rule);
}

int cli_acl_binding_rule_delete(struct cli *cli)
{
    return object_delete(cli, "binding rule", "/v1/acl/binding-rule");
}

static void rule_row(struct cli *cli, struct cli_table *table, const json_t *object)
{
    (void)cli;
    cli_row(table, "%s|%s|%s", json_text(object, "ID"), json_text(object, "Description"),
            json_text(object, "AuthMethod"));
}

int cli_acl_binding_rule_list(struct cli *cli)
{
    return objects_list(cli, "binding rules", "/v1/acl/binding-rules",
                        "ID|Description|Auth Method", rule_row);
}

/* ---- auth methods ------------------------------------------------------------------ */
/* Formats the mappings of claims: "{claim: name}; {claim: name}". */
static const char *mappings_format(struct cli *cli, const json_t *map)
{
    const char **keys, *text = "";
    size_t n;

    cli_sorted_keys(map, &keys, &n, cli->arena);
    for (size_t i = 0; i < n; i++)
        text = nm_arena_printf(cli->arena, "%s%s{%s: %s}", text, i ? "; " : "", keys[i],
                               json_text(map, keys[i]));
    return text;
}

static void print_config(struct cli *cli, const json_t *conf)
{
    static const struct {
        const char *label, *key;
        /* type of the value: l list, s string, b boolean, m map, d duration; in upper
         * case if the value is a member of the client assertion */
        char kind;
    } rows[] = { { "JWT Validation Public Keys", "JWTValidationPubKeys", 'l' },
                 { "JWKS URL", "JWKSURL", 's' },
                 { "OIDC Discovery URL", "OIDCDiscoveryURL", 's' },
                 { "OIDC Client ID", "OIDCClientID", 's' },
                 { "OIDC Client Secret", "OIDCClientSecret", 's' },
                 { "OIDC Client Assertion KeySource", "KeySource", 'S' },
                 { "OIDC Client Assertion Algorithm", "KeyAlgorithm", 'S' },
                 { "OIDC Client Assertion Audience", "Audience", 'L' },
                 { "OIDC Client Assertion Headers", "ExtraHeaders", 'M' },
                 { "OIDC Enable PKCE", "OIDCEnablePKCE", 'b' },
                 { "OIDC Disable UserInfo", "OIDCDisableUserInfo", 'b' },
                 { "OIDC Scopes", "OIDCScopes", 'l' },
                 { "Bound audiences", "BoundAudiences", 'l' },
                 { "Bound issuer", "BoundIssuer", 'l' },
                 { "Allowed redirects URIs", "AllowedRedirectURIs", 'l' },
                 { "Discovery CA pem", "DiscoveryCaPem", 'l' },
                 { "JWKS CA cert", "JWKSCACert", 's' },
                 { "Signing algorithms", "SigningAlgs", 'l' },
                 { "Expiration Leeway", "ExpirationLeeway", 'd' },
                 { "NotBefore Leeway", "NotBeforeLeeway", 'd' },
                 { "ClockSkew Leeway", "ClockSkewLeeway", 'd' },
                 { "Claim mappings", "ClaimMappings", 'm' },
                 { "List claim mappings", "ListClaimMappings", 'm' } };
    const json_t *assertion = json_member(conf, "OIDCClientAssertion");
    const int width = json_is_object(assertion) ? 31 : 26;
    char time[40];

    puts("\nAuth Method Config\n");
    /* printed without a table, because the key values contain newlines */
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        const json_t *from = rows[i].kind < 'a' ? assertion : conf;
        char kind = (char)(rows[i].kind | 32);
        const char *value =
            kind == 'l'   ? cli_join(cli, json_member(from, rows[i].key), ",")
            : kind == 'm' ? mappings_format(cli, json_member(from, rows[i].key))
            : kind == 'b' ? (json_bool(from, rows[i].key) ? "true" : "false")
                          : json_text(from, rows[i].key);

        if (!json_is_object(from))
            continue;
        if (kind == 'd') { /* 0 means no limit */
            nm_duration_text(nm_duration_text_ns(value), time);
            value = time;
        }
        value = *value ? value : "<none>"; /* PEM text already ends with a line end */
        printf("%-*s = ", width, rows[i].label);
        fputs(value, stdout);
        if (!nm_has_suffix(value, "\n"))
            putchar('\n');
    }
}

static void print_method(struct cli *cli, const json_t *object)
{
    struct cli_table table = { 0 };

    cli_row(&table, "Name|%s", json_text(object, "Name"));
    cli_row(&table, "Type|%s", json_text(object, "Type"));
    cli_row(&table, "Locality|%s", json_text(object, "TokenLocality"));
    cli_row(&table, "Max Token TTL|%s", json_text(object, "MaxTokenTTL"));
    cli_row(&table, "Token Name Format|%s", json_text(object, "TokenNameFormat"));
    cli_row(&table, "Default|%s", json_bool(object, "Default") ? "true" : "false");
    table_add_indexes(&table, object);
    cli_kv_print(&table);
    if (json_member(object, "Config"))
        print_config(cli, json_member(object, "Config"));
}

/* Prints an auth method. -json prints one line, because Nomad's client has its own format
 * for these objects. */
static int show_method(struct cli *cli, json_t *object)
{
    int r;

    if (!cli_print_formatted_line(cli, object, &r)) {
        r = 0;
        print_method(cli, object);
    }
    json_decref(object);
    return r;
}

/* Reads -config, which is JSON text, "@file" or "-". */
static int read_config(struct cli *cli, json_t *method)
{
    const char *text = cli_value(cli, "config");
    struct nm_buf buffer = { 0 };
    json_error_t why;
    json_t *conf;
    int r = 0;

    if (!text)
        return 0;
    if (*text == '@' || !strcmp(text, "-"))
        r = cli_read_text(cli, *text == '@' ? text + 1 : text, NM_HCL_FILE_MAX, &buffer);
    else
        nm_buf_puts(&buffer, text);
    conf = r < 0 ? NULL : json_loadb((const char *)buffer.p, buffer.n, 0, &why);
    nm_buf_done(&buffer);
    if (!conf && r < 0)
        return cli_fail("Error parsing configuration: %s", cli_errno(r));
    if (!conf)
        return cli_fail("Unable to parse config: line %d, column %d: %s", why.line,
                        why.column, why.text);
    cli_check_members(cli, conf, &nm_acl_auth_method_config_schema,
                      "the configuration of an auth method");
    json_object_set_new(method, "Config", conf);
    return 0;
}

static int method_apply_options(struct cli *cli, json_t *m)
{
    static const char *const names[][2] = { { "type", "Type" },
                                            { "token-locality", "TokenLocality" },
                                            { "max-token-ttl", "MaxTokenTTL" },
                                            { "token-name-format", "TokenNameFormat" } };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        set_string(cli, m, names[i][0], names[i][1]);
    if (cli_given(cli, "default"))
        json_object_set_new(m, "Default", json_boolean(cli_flag(cli, "default")));
    return read_config(cli, m);
}

int cli_acl_auth_method_create(struct cli *cli)
{
    const char *name = nm_s(cli_value(cli, "name")),
               *where = nm_s(cli_value(cli, "token-locality"));
    const char *type = nm_s(cli_value(cli, "type"));
    json_t *m, *made = NULL;
    int r;

    if (!*name)
        return cli_fail("ACL auth method name must be specified using the -name flag");
    if (strcmp(where, "local") && strcmp(where, "global"))
        return cli_fail("Token locality must be set to either 'local' or 'global'");
    if (!cli_given(cli, "max-token-ttl"))
        return cli_fail(
            "Max token TTL must be set to a value between min and max TTL configured for "
            "the server.");
    if (!*type) /* only the servers know the types of their plugins */
        return cli_fail("ACL auth method type must be set to 'OIDC' or 'JWT'");
    if (!cli_given(cli, "config"))
        return cli_fail("Must provide ACL auth method config in JSON format");
    m = json_pack("{s:s}", "Name", name);
    r = method_apply_options(cli, m);
    if (r == 0 && cli_put(cli, m, &made, "/v1/acl/auth-method") < 0)
        r = cli_fail("Error creating ACL auth method: %s", cli->err.what);
    json_decref(m);
    return r ? r : show_method(cli, made);
}

static int get_method(struct cli *cli, json_t **ret)
{
    return cli_get(cli, ret, "/v1/acl/auth-method/%s", cli_esc(cli, cli->args[0]));
}

int cli_acl_auth_method_info(struct cli *cli)
{
    json_t *m = NULL;

    if (get_method(cli, &m) < 0)
        return cli_fail("Error reading ACL auth method: %s", cli->err.what);
    return show_method(cli, m);
}

int cli_acl_auth_method_update(struct cli *cli)
{
    json_t *m = NULL, *changed = NULL;
    int r;

    if (get_method(cli, &m) < 0)
        return cli_fail("Error when retrieving ACL auth method: %s", cli->err.what);
    r = method_apply_options(cli, m);
    if (r == 0 && cli_put(cli, m, &changed, "/v1/acl/auth-method/%s",
                          cli_esc(cli, cli->args[0])) < 0)
        r = cli_fail("Error updating ACL auth method: %s", cli->err.what);
    json_decref(m);
    return r ? r : show_method(cli, changed);
}

int cli_acl_auth_method_delete(struct cli *cli)
{
    return object_delete(cli, "auth method", "/v1/acl/auth-method");
}

static void method_row(struct cli *cli, struct cli_table *table, const json_t *object)
{
    (void)cli;
    cli_row(table, "%s|%s|%s", json_text(object, "Name"), json_text(object, "Type"),
            json_bool(object, "Default") ? "true" : "false");
}

int cli_acl_auth_method_list(struct cli *cli)
{
    return objects_list(cli, "auth methods", "/v1/acl/auth-methods", "Name|Type|Default",
                        method_row);
}

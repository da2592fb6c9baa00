/* SPDX-License-Identifier: Apache-2.0 */
/* Commands var get, init, list, purge and put. */
#include "cli/cli_internal.h"

#include <ctype.h>
#include <unistd.h>

/* Removes redundant slashes: "/x//y/" is the variable "x/y". */
const char *cli_var_name(struct cli *cli, const char *path)
{
    char *name = nm_arena_str(cli->arena, path), *to = name;

    for (const char *at = path; *at; at++)
        if (*at != '/' || (to > name && at[1] && at[1] != '/'))
            *to++ = *at;
    *to = '\0';
    /* The API can create a variable whose path ends with a slash. */
    if (*name && nm_has_suffix(path, "/") &&
        cli_get(cli, NULL, "/v1/var/%s/", cli_var_path(cli, name)) == 0)
        return nm_arena_printf(cli->arena, "%s/", name);
    return name;
}

const char *cli_var_path(struct cli *cli, const char *path)
{
    struct nm_buf buffer = { 0 };
    const char *text;

    for (const char *at = cli_var_name(cli, path); *at;) {
        size_t n = strcspn(at, "/");
        nm_buf_puts(&buffer, cli_esc(cli, nm_arena_strn(cli->arena, at, n)));
        at += n;
        if (*at == '/')
            nm_buf_putc(&buffer, *at++);
    }
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

/* Returns the format of -out, or the default for a terminal or a pipe. Returns NULL after
 * an error message. */
static const char *output_format_get(struct cli *cli, const char *pipe, const char *valid)
{
    const char *out = cli_value(cli, "out"), *at = out ? nm_find_text(valid, out) : NULL;
    size_t n = out ? strlen(out) : 0;

    if (!out && cli_value(cli, "t")) { /* like the other commands with -t */
        cli_set_option(cli, "template", cli_value(cli, "t"));
        return "go-template";
    }
    if (!out)
        return isatty(STDOUT_FILENO) ? "table" : pipe;
    if (at && n && (at[n] == ',' || !at[n]) && (at == valid || at[-1] == ' '))
        return out;
    cli_usage_error(
        cli, nm_arena_printf(cli->arena,
                             "Invalid value for \"-out\"; valid values are [%s]", valid));
    return NULL;
}

/* ---- output formats ---------------------------------------------------------------- */
static void variable_print_table(struct cli *cli, const json_t *value)
{
    struct cli_table table = { 0 };

    cli_row(&table, "Namespace|%s", json_text(value, "Namespace"));
    cli_row(&table, "Path|%s", json_text(value, "Path"));
    cli_row(&table, "Create Time|%s", cli_timestamp(cli, json_int(value, "CreateTime")));
    if (json_int(value, "CreateTime") != json_int(value, "ModifyTime"))
        cli_row(&table, "Modify Time|%s",
                cli_timestamp(cli, json_int(value, "ModifyTime")));
    cli_row(&table, "Check Index|%lld", (long long)json_int(value, "ModifyIndex"));
    cli_kv_print(&table);
    puts("\nItems");
    cli_print_map(cli, json_member(value, "Items"));
}

/* Prints a string of HCL that `var put` reads as the same text. */
static void text_print_quoted(const char *text)
{
    putchar('"');
    for (; *text; text++)
        if (*text == '\n')
            fputs("\\n", stdout);
        else if (*text == '"' || *text == '\\')
            printf("\\%c", *text);
        else if ((unsigned char)*text < ' ' || *text == 0x7f)
            printf("\\u%04x", (unsigned)*text);
        else if ((uint8_t)*text == 0xc2 && ((uint8_t)text[1] & 0xe0) == 0x80)
            printf("\\u%04x", (uint8_t) * ++text); /* U+0080 to U+009F */
        else if (strchr("$%", *text) && text[1] == '{')
            printf("%c%c", *text, *text);
        else
            putchar(*text);
    putchar('"');
}

static bool key_needs_quotes(const char *key)
{
    for (const char *at = key; *at; at++)
        if (!isalnum((unsigned char)*at) && *at != '_' && *at != '-')
            return true;
    return !isalpha((unsigned char)*key) && *key != '_';
}

static void variable_print_hcl(struct cli *cli, const json_t *value)
{
    const char **keys;
    size_t n;
    int width = 0;

    printf("\nnamespace    = \"%s\"\npath         = \"%s\"\n",
           json_text(value, "Namespace"), json_text(value, "Path"));
    printf("create_index = %lld  # Set by server\n",
           (long long)json_int(value, "CreateIndex"));
    printf("modify_index = %lld  # Set by server; consulted for check-and-set\n",
           (long long)json_int(value, "ModifyIndex"));
    printf("create_time  = %lld   # Set by server\n",
           (long long)json_int(value, "CreateTime"));
    printf("modify_time  = %lld   # Set by server\n\nitems = {\n",
           (long long)json_int(value, "ModifyTime"));
    cli_sorted_keys(json_member(value, "Items"), &keys, &n, cli->arena);
    for (size_t i = 0; i < n; i++)
        width = NM_MAX(width, (int)strlen(keys[i]));
    for (size_t i = 0; i < n; i++) {
        if (key_needs_quotes(keys[i])) {
            fputs("  ", stdout);
            text_print_quoted(keys[i]);
            fputs(" = ", stdout);
        } else {
            printf("  %-*s = ", width, keys[i]);
        }
        text_print_quoted(json_text(json_member(value, "Items"), keys[i]));
        putchar('\n');
    }
    puts("}\n");
}

static void variable_print_json(json_t *value)
{
    static const char *const order[] = { "Namespace",   "Path",       "CreateIndex",
                                         "ModifyIndex", "CreateTime", "ModifyTime",
                                         "Items",       "Lock" };
    json_t *out = json_object();
    char *text;

    for (size_t i = 0; i < NM_COUNT(order); i++)
        if (json_member(value, order[i]))
            json_object_set(out, order[i], json_member(value, order[i]));
    text = json_dumps(out, JSON_INDENT(2));
    fprintf(cli_content(stdout), "%s\n", nm_s(text));
    free(text);
    json_decref(out);
}

static int variable_print(struct cli *cli, json_t *value, const char *out)
{
    int r = 0;

    if (!strcmp(out, "table"))
        variable_print_table(cli, value);
    else if (!strcmp(out, "hcl"))
        variable_print_hcl(cli, value);
    else if (!strcmp(out, "json"))
        variable_print_json(value);
    else if (!strcmp(out, "go-template")) {
        cli_set_option(cli, "t", cli_value(cli, "template"));
        cli_print_formatted(cli, value, &r);
    }
    return r;
}

/* Implements -ui for one variable, or for the list if `value` is NULL. Without the
 * option, these commands print no link, because scripts call them often. */
static void variable_set_link(struct cli *cli, const json_t *value)
{
    const char *page = "/ui/variables";

    if (value)
        page = nm_arena_printf(cli->arena, "%s/var/%s@%s", page, json_text(value, "Path"),
                               json_text(value, "Namespace"));
    if (cli_flag(cli, "ui"))
        cli_web_set_link(cli, "View variables", page);
}

static bool template_missing(struct cli *cli, const char *out)
{
    return !strcmp(out, "go-template") && !cli_value(cli, "template");
}

/* ---- get --------------------------------------------------------------------------- */
int cli_var_get(struct cli *cli)
{
    const char *out =
        output_format_get(cli, "json", "go-template, hcl, json, none, table");
    const char *item = cli_value(cli, "item");
    json_t *value = NULL;
    int r = 0;

    if (!out || cli_check_one_namespace(cli))
        return 1;
    if (template_missing(cli, out))
        return cli_usage_error(cli,
                               "A template must be supplied using '-template' when using "
                               "go-template formatting");
    if (cli_get(cli, &value, "/v1/var/%s", cli_var_path(cli, cli->args[0])) < 0)
        return cli->status == 404
                   ? cli_fail("Variable not found")
                   : cli_fail("Error retrieving variable: %s", cli->err.what);
    variable_set_link(cli, value);
    if (!item)
        r = variable_print(cli, value, out);
    else if (json_is_string(json_member(json_member(value, "Items"),
                                        item))) /* a newline only on a terminal */
        fprintf(cli_content(stdout), "%s%s", json_text(json_member(value, "Items"), item),
                isatty(STDOUT_FILENO) ? "\n" : "");
    else
        r = cli_fail("Variable does not contain \"%s\" item", item);
    json_decref(value);
    return r;
}

/* ---- list -------------------------------------------------------------------------- */
static void list_table(struct cli *cli, const json_t *list)
{
    struct cli_table table = { 0 };
    json_t *value;
    size_t i;

    if (!json_array_size(list)) {
        puts("No matching variables found");
        return;
    }
    cli_row(&table, "Namespace|Path|Last Updated");
    json_array_foreach (list, i, value)
        cli_row(&table, "%s|%s|%s", json_text(value, "Namespace"),
                json_text(value, "Path"),
                cli_timestamp(cli, json_int(value, "ModifyTime")));
    cli_table_print(&table, "");
}

int cli_var_list(struct cli *cli)
{
    static const char *const names[][2] = { { "per-page", "per_page" },
                                            { "page-token", "next_token" },
                                            { "filter", "filter" } };
    const char *out = output_format_get(cli, "json", "go-template, json, table, terse"),
               *query;
    json_t *list = NULL, *value;
    size_t i;
    int r = 0;

    if (!out)
        return 1;
    if (template_missing(cli, out))
        return cli_usage_error(cli,
                               "A template must be supplied using '-template' when using "
                               "go-template formatting");
    if (cli_given(cli, "filter"))
        cli_warn(
            "A filter reads all variables. A prefix is faster, if it is sufficient.");
    query = cli_query(cli, names, NM_COUNT(names));
    if (cli->args_n)
        query = nm_arena_printf(cli->arena, "%s%cprefix=%s", query, *query ? '&' : '?',
                                cli_esc(cli, cli->args[0]));
    if (cli_get(cli, &list, "/v1/vars%s", query) < 0)
        return cli_fail("Error retrieving vars: %s", cli->err.what);
    json_array_foreach (list, i, value)
        if (!json_member(value, "Lock"))
            json_object_del(value, "Lock");
    if (!strcmp(out, "json"))
        cli_print_json(list);
    else if (!strcmp(out, "table"))
        list_table(cli, list);
    else if (!strcmp(out, "terse"))
        json_array_foreach (list, i, value)
            puts(json_text(value, "Path"));
    else
        r = variable_print(cli, list, out);
    variable_set_link(cli, NULL);
    if (*nm_s(cli->next_token))
        cli_warn("Next page token: %s", cli->next_token);
    cli->next_token = "";
    json_decref(list);
    return r;
}

/* ---- put and purge ----------------------------------------------------------------- */
/* Reports that the variable was changed since it was read. */
static int variable_fail_conflict(struct cli *cli, const struct nm_buf *answer,
                                  const char *given, bool is_write)
{
    json_t *value = json_loadb((const char *)answer->p, answer->n, 0, NULL);
    long long index = (long long)json_int(value, "ModifyIndex");
    int r = cli_fail(
        "\nCheck-and-Set conflict\n\n"
        "    Your provided check-index (%s) does not match the server-side index (%lld). "
        "The\n    variable was changed on %s. To overwrite it, repeat the command\n    "
        "with -force or -check-index=%lld.\n",
        given, index, cli_timestamp(cli, json_int(value, "ModifyTime")), index);

    if (is_write && index && cli_hints_enabled())
        fprintf(stderr,
                "==> Both options delete the items that the command does not name. To "
                "keep them: nomad var get -out=json %sPATH | nomad var put -in=json %s- "
                "KEY=VALUE\n",
                cli_format_target(cli, cli->ns), cli_format_target(cli, cli->ns));
    json_decref(value);
    return r;
}

/* Sends a request. Returns 0 with the response in *ret (or NULL), or an exit code. */
static int variable_request(struct cli *cli, const char *method, const char *path,
                            json_t *body, const char *index, const char *doing,
                            json_t **ret)
{
    _cleanup_free_ char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
    struct cli_raw raw = { .method = method,
                           .body = text,
                           .body_n = text ? strlen(text) : 0 };
    int r = cli_send(cli, &raw, "/v1/var/%s%s%s", cli_var_path(cli, path),
                     index ? "?cas=" : "", index ? cli_esc(cli, index) : "");

    if (r < 0)
        r = cli_fail("Error %s variable: %s", doing, cli->err.what);
    else if (cli->status == 409)
        r = variable_fail_conflict(cli, &raw.answer, nm_s(index),
                                   nm_streq(method, "PUT"));
    else if (cli->status != 200 && cli->status != 204 &&
             cli_set_response_error(cli, &raw.answer) < 0)
        r = cli_fail("Error %s variable: %s", doing, cli->err.what);
    else if (raw.answer.n && ret)
        *ret = json_loadb((const char *)raw.answer.p, raw.answer.n, 0, NULL);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return r;
}

int cli_var_purge(struct cli *cli)
{
    bool none = cli_hints_enabled() &&
                cli_get(cli, NULL, "/v1/var/%s", cli_var_path(cli, cli->args[0])) < 0 &&
                cli->status == 404;
    int r = variable_request(cli, "DELETE", cli->args[0], NULL,
                             cli_value(cli, "check-index"), "purging", NULL);

    if (r == 0)
        printf("Successfully purged variable \"%s\"!\n", cli->args[0]);
    if (r == 0 && none)
        cli_hint_nothing(cli, "variable", "var list");
    return r;
}

/* Returns true if the argument is a specification: "@file" or "-". */
static bool argument_is_spec(const char *arg)
{
    return *arg == '@' || !strcmp(arg, "-");
}

/* Replaces the path or the namespace of a specification. If the specification names
 * another one, the command writes a copy, to which the original's index does not apply.
 */
static void variable_override(json_t *variable, const char *key, const char *text)
{
    if (*json_text(variable, key) && !nm_streq(json_text(variable, key), text))
        json_object_del(variable, "ModifyIndex");
    json_object_set_new(variable, key, json_string(text));
}

json_t *cli_read_var_spec(struct cli *cli, const char *arg)
{
    static const char *const names[][2] = { { "namespace", "Namespace" },
                                            { "path", "Path" },
                                            { "items", "Items" },
                                            { "lock", "Lock" },
                                            { "modify_index", "ModifyIndex" } };
    const char *path = *arg == '@' ? arg + 1 : arg, *in = cli_value(cli, "in");
    bool json = in ? !strcmp(in, "json") : nm_has_suffix(path, ".json");
    json_t *spec = cli_read_spec_file(cli, path, json), *value;

    if (!spec)
        return NULL;
    json |= !in && !strcmp(path, "-"); /* Nomad expects JSON on the standard input. */
    if (cli_check_keys(cli, spec, names, NM_COUNT(names),
                       "create_index create_time modify_time CreateIndex CreateTime "
                       "ModifyTime",
                       json ? CLI_HINT : CLI_REFUSE, "the variable") < 0) {
        json_decref(spec);
        nm_fail(&cli->err, -EINVAL, "error parsing hcl: %s",
                nm_arena_str(cli->arena, cli->err.what));
        return NULL;
    }
    value = cli_json_rename_members(spec, names, NM_COUNT(names));
    if (*json_text(value, "Path"))
        json_object_set_new(value, "Path",
                            json_string(cli_var_name(cli, json_text(value, "Path"))));
    if (!nm_empty(cli_value(cli, "namespace")))
        variable_override(value, "Namespace", cli->ns);
    json_decref(spec);
    return value;
}

/* Converts the text of a value. Returns NULL with cli->err if JSON cannot represent it,
 * because a damaged secret would be noticed only when it is used. */
static json_t *value_from_text(struct cli *cli, const char *key, const char *text)
{
    struct nm_buf buffer = { 0 };
    json_t *value = NULL;
    int r = 0;

    if (argument_is_spec(text))
        r = cli_read_file(cli, *text == '@' ? text + 1 : text, NM_HCL_FILE_MAX, &buffer);
    else
        nm_buf_puts(&buffer, text);
    if (r < 0)
        nm_fail(&cli->err, r, "cannot read %s: %s", text, cli_errno(r));
    else if (buffer.n && (memchr(buffer.p, 0, buffer.n) ||
                          !nm_utf8_valid((const char *)buffer.p, buffer.n)))
        nm_fail(&cli->err, -EILSEQ,
                "the value of \"%s\" is not text, and variables contain only text; "
                "encode the value, for example with base64",
                key);
    else
        value = json_stringn(buffer.n ? (const char *)buffer.p : "", buffer.n);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return value;
}

static int add_items(struct cli *cli, json_t *v, int from)
{
    json_t *items = json_member(v, "Items");

    if (!items) {
        items = json_object();
        json_object_set_new(v, "Items", items);
    }
    for (int i = from; i < cli->args_n; i++) {
        const char *eq = strchr(cli->args[i], '='), *key;
        json_t *value;

        if (!eq)
            return cli_fail("Failed to parse K=V data: invalid key/value pair \"%s\": "
                            "format must be key=value",
                            cli->args[i]);
        key = nm_arena_strn(cli->arena, cli->args[i], (size_t)(eq - cli->args[i]));
        value = value_from_text(cli, key, eq + 1);
        if (!value)
            return cli_fail("Error parsing key/value: %s", cli->err.what);
        json_object_set_new(items, key, value);
    }
    return 0;
}

/* Returns the characters of a key that prevent its use as {{ .key }}, sorted: [" ","-"],
 * or "" if there are none. Letters and digits of any script are allowed. */
static const char *key_list_invalid_characters(struct cli *cli, const char *key)
{
    bool seen[128] = { false };
    const char *list = "";

    for (const char *p = key; *p; p++)
        if ((unsigned char)*p < 128 && *p != '_' && !isalnum((unsigned char)*p))
            seen[(unsigned char)*p] = true;
    for (int i = 1; i < 128; i++)
        if (seen[i])
            list = nm_arena_printf(cli->arena, "%s%s\"%c\"", list, *list ? "," : "", i);
    return list;
}

static void warn_of_names(struct cli *cli, const json_t *items)
{
    struct nm_buf buffer = { 0 };
    const char **keys;
    size_t n;
    int found = 0;

    cli_sorted_keys(items, &keys, &n, cli->arena);
    for (size_t i = 0; i < n; i++) {
        const char *odd = key_list_invalid_characters(cli, keys[i]);

        if (*odd && ++found)
            nm_buf_printf(&buffer,
                          "\n* \"%s\" contains [%s]. Templates can read it only with "
                          "{{ index . \"%s\" }}",
                          keys[i], odd, keys[i]);
    }
    if (found)
        cli_warn("Variable Warnings:\n%d warning%s:\n%s\n", found, found > 1 ? "s" : "",
                 nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
}

static int check_put(struct cli *cli, const char *out)
{
    if (!cli->args_n)
        return cli_usage_error(cli, "Not enough arguments (expected >1, got 0)");
    if (template_missing(cli, out))
        return cli_usage_error(cli,
                               "A template must be supplied using '-template' when using "
                               "go-template formatting");
    if (cli->args_n == 1 && !argument_is_spec(cli->args[0]))
        return cli_usage_error(cli, "Must supply data");
    return 0;
}

/* As in Nomad, the servers accept a variable in a namespace that does not exist. */
static void variable_hint_namespace(struct cli *cli, const char *ns)
{
    fflush(stdout);
    if (cli_hints_enabled() && *ns && !nm_streq(ns, "default") &&
        cli_get(cli, NULL, "/v1/namespace/%s", cli_esc(cli, ns)) < 0 &&
        cli->status == 404)
        fprintf(stderr,
                "\n==> The namespace \"%s\" does not exist, so no job reads this "
                "variable yet. To list the existing ones: nomad %s\n",
                ns, cli_format_command(cli, "namespace list", NULL));
}

int cli_var_put(struct cli *cli)
{
    const char *out =
                   output_format_get(cli, "json", "go-template, hcl, json, none, table"),
               *index;
    json_t *value, *answer = NULL;
    uint64_t n;
    bool has_path, has_spec;
    int r = out ? check_put(cli, out) : 1;

    if (r)
        return r;
    index = cli_flag(cli, "force") ? NULL : cli_value(cli, "check-index");
    if (index && cli_parse_uint(cli, index, &n) < 0)
        return cli_fail("Error parsing check-index value \"%s\": %s", index,
                        cli->err.what);
    has_path = !argument_is_spec(cli->args[0]);
    has_spec =
        !has_path || (argument_is_spec(cli->args[1]) && !strchr(cli->args[1], '='));
    value = has_spec ? cli_read_var_spec(cli, cli->args[has_path]) : json_object();
    if (!value)
        return cli_fail("Failed to parse variable data: %s", cli->err.what);
    if (has_path)
        variable_override(value, "Path", cli_var_name(cli, cli->args[0]));
    json_object_del(value, "Lock"); /* only the command var lock uses this member */
    if (!index && !cli_flag(cli, "force"))
        index = nm_arena_printf(cli->arena, "%lld",
                                (long long)json_int(value, "ModifyIndex"));
    if (*json_text(value, "Namespace") && !*cli->ns)
        cli->ns = nm_arena_str(cli->arena, json_text(value, "Namespace"));
    r = add_items(cli, value, has_path + has_spec);
    if (r == 0)
        warn_of_names(cli, json_member(value, "Items"));
    if (r == 0)
        r = variable_request(cli, "PUT", json_text(value, "Path"), value, index,
                             "creating", &answer);
    if (r == 0)
        r = variable_print(cli, answer, out);
    if (r == 0) {
        variable_set_link(cli, answer);
        variable_hint_namespace(cli, json_text(answer, "Namespace"));
    }
    json_decref(value);
    json_decref(answer);
    return r;
}

/* ---- init -------------------------------------------------------------------------- */
int cli_var_init(struct cli *cli)
{
    static const char hcl[] =
        "# A variable contains encrypted items. Policies allow access by its path.\n"
        "# namespace = \"default\"\n"
        "path = \"path/to/variable\"\n"
        "\nitems {\n"
        "  key1 = \"value 1\"\n"
        "  key2 = \"value 2\"\n"
        "}\n";
    static const char json[] =
        "{\n  \"Namespace\": \"default\",\n  \"Path\": \"path/to/variable\",\n  "
        "\"Items\": {\n"
        "    \"key1\": \"value 1\",\n    \"key2\": \"value 2\"\n  }\n}\n";
    const char *out = cli_value(cli, "out"), *path;
    bool as_json = !strcmp(out, "json");

    if (!as_json && strcmp(out, "hcl"))
        return cli_usage_error(
            cli, "Invalid value for \"-out\"; valid values are [hcl, json]");
    path = cli->args_n ? cli->args[0] : as_json ? "spec.nv.json" : "spec.nv.hcl";
    if (as_json && access(path, F_OK) && !cli_flag(cli, "quiet")) {
        puts("Only \"Items\" is required: its keys and values are stored encrypted.\n"
             "Path and namespace can also be arguments of 'nomad var put'.");
        cli_warn("Avoid dots in keys: templates need the function index to read them.");
    }
    return cli_write_example(cli, path, as_json ? json : hcl, "variable specification");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the options of a command like Go's flag package: -name, --name, -name=v, -name
 * v. They precede the arguments, and "--" ends them. */
#include "base/text/duration.h"
#include "base/text/strings.h"
#include "cli/cli_internal.h"
#include "model/model.h"

#include <strings.h>

static const struct cli_option common[] = {
    { "address", CLI_VALUE, NULL, "<addr>",
      "URL of an agent's HTTP API, or unix:// and the path of its socket. Without this "
      "option: NOMAD_ADDR, then http://127.0.0.1:4646." },
    { "region", CLI_VALUE, NULL, "<region>",
      "Region in which the request is made. Without this option: NOMAD_REGION, then the "
      "region of the agent." },
    { "namespace", CLI_VALUE, NULL, "<namespace>",
      "Namespace of the objects that the command reads or changes. Without this option: "
      "NOMAD_NAMESPACE, then \"default\"." },
    { "no-color", CLI_FLAG, NULL, NULL, "Print plain text, also on a terminal." },
    { "force-color", CLI_FLAG, NULL, NULL,
      "Print colors even if the output is not a terminal, for example in a pipe." },
    { "ca-cert", CLI_VALUE, NULL, "<path>",
      "PEM file of the authority that signed the agent's certificate. Without this "
      "option: NOMAD_CACERT." },
    { "ca-path", CLI_VALUE, NULL, "<path>",
      "Folder of PEM files with CA certificates. Without this option: NOMAD_CAPATH." },
    { "client-cert", CLI_VALUE, NULL, "<path>",
      "PEM file of the client certificate for the agent; requires -client-key. Without "
      "this option: NOMAD_CLIENT_CERT." },
    { "client-key", CLI_VALUE, NULL, "<path>",
      "PEM file of the private key of -client-cert, without a passphrase. Without this "
      "option: NOMAD_CLIENT_KEY." },
    { "tls-server-name", CLI_VALUE, NULL, "<value>",
      "Name that the agent's certificate must carry, if it differs from the host in the "
      "address. Without this option: NOMAD_TLS_SERVER_NAME." },
    { "tls-skip-verify", CLI_FLAG, NULL, NULL,
      "Accept every certificate. An attacker on the network can then read and change the "
      "requests: use it for tests only. NOMAD_SKIP_VERIFY=true does the same." },
    { "token", CLI_VALUE, NULL, "<token>",
      "Secret ID of the access control token for the request. Without this option: "
      "NOMAD_TOKEN." },
};

const struct cli_option *cli_common_options(enum cli_common kind, size_t *ret_n)
{
    *ret_n = kind == CLI_LOCAL ? 0 : NM_COUNT(common);
    return common;
}

static const struct cli_option *find_option(const struct cli_command *cmd,
                                            const char *name, size_t len)
{
    size_t n;
    const struct cli_option *list = cli_common_options(cmd->common, &n);

    for (size_t i = 0; i < n; i++)
        if (strlen(list[i].name) == len && !strncmp(list[i].name, name, len))
            return &list[i];
    for (size_t i = 0; i < cmd->options_n; i++)
        if (strlen(cmd->options[i].name) == len &&
            !strncmp(cmd->options[i].name, name, len))
            return &cmd->options[i];
    if (len == 8 && !strncmp(name, "insecure", 8) && cmd->common != CLI_LOCAL)
        return find_option(cmd, "tls-skip-verify", 15);
    return NULL;
}

static void option_set(struct cli *c, const struct cli_option *o, const char *v)
{
    size_t i;

    for (i = 0; i < c->given_n && c->given[i].o != o; i++)
        ;
    if (i == c->given_n) {
        assert(c->given_n < CLI_OPTIONS_MAX);
        c->given[c->given_n++].o = o;
    }
    if (o->kind != CLI_LIST)
        c->given[i].n = 0; /* the last value is used */
    const char **grown = NM_GET_N(c->arena, c->given[i].n + 1, const char *);
    if (c->given[i].n)
        memcpy(grown, c->given[i].v, c->given[i].n * sizeof *grown);
    grown[c->given[i].n++] = v;
    c->given[i].v = grown;
}

static bool text_is_bool(const char *v)
{
    static const char *const words[] = {
        "1", "0", "t", "f", "T", "F", "true", "false", "TRUE", "FALSE", "True", "False"
    };

    return nm_is_one_of(v, words, NM_COUNT(words));
}

int cli_usage_error(const struct cli *c, const char *what)
{
    cli_fail("%s", what);
    cli_fail("For additional help try 'nomad %s -help'", c->cmd->path);
    return c->cmd->misuse;
}

/* Returns the error of Go's parser for an invalid value, or NULL if it is valid. */
static const char *option_find_value_error(struct cli *c, const struct cli_option *o,
                                           const char *v)
{
    int64_t n;

    if (o->kind == CLI_SWITCH && !text_is_bool(v))
        return nm_arena_printf(c->arena,
                               "strconv.ParseBool: parsing \"%s\": invalid syntax", v);
    if (o->kind == CLI_DURATION && nm_duration_parse(v, &n) < 0)
        return nm_duration_error_text(c->arena, v);
    if (o->kind == CLI_NUMBER && nm_parse_i64(v, &n) < 0)
        return "parse error";
    return NULL;
}

/* Prints the most similar option after the help, which is long. */
static void hint_similar_option(struct cli *c, const char *word, size_t len)
{
    nomad_strings all = { 0 };
    const char *near;
    size_t n;
    const struct cli_option *common = cli_common_options(c->cmd->common, &n);

    for (size_t i = 0; i < n; i++)
        nm_strings_push(c->arena, &all, common[i].name);
    for (size_t i = 0; i < c->cmd->options_n; i++)
        nm_strings_push(c->arena, &all, c->cmd->options[i].name);
    near = nm_did_you_mean(nm_arena_strn(c->arena, word, len), all.v, all.n);
    fflush(stdout);
    if (near && !cli_hints_disabled())
        fprintf(stderr,
                "\n==> The option -%.*s does not exist. Did you mean "
                "-%s?\n",
                (int)len, word, near);
}

/* Prints a hint if an argument is an option of the command: options end at the first
 * argument. */
static void hint_late_option(const struct cli *c)
{
    for (int i = 1; i < c->args_n && !cli_hints_disabled(); i++) {
        const char *word = c->args[i], *name = word + strspn(word, "-");
        const struct cli_option *o =
            name > word ? find_option(c->cmd, name, strcspn(name, "=")) : NULL;

        if (o) {
            fprintf(stderr,
                    "\n==> Options must come before the arguments. Move -%s before the "
                    "first argument\n",
                    o->name);
            return;
        }
    }
}

/* Parses the option at argv[*at]. Returns 0 or an exit code. */
static int option_parse(struct cli *c, int argc, char **argv, int *at)
{
    const char *word = argv[*at] + (argv[*at][1] == '-' ? 2 : 1), *eq = strchr(word, '=');
    size_t len = eq ? (size_t)(eq - word) : strlen(word);
    const struct cli_option *o = find_option(c->cmd, word, len);

    if (!o) {
        cli_fail("%sflag provided but not defined: -%.*s",
                 c->cmd->run == cli_monitor ? "==> " : "", (int)len, word);
        cli_print_help(c->cmd);
        hint_similar_option(c, word, len);
        return c->cmd->misuse;
    }
    if (o->kind == CLI_FLAG) {
        if (eq && !text_is_bool(eq + 1)) {
            cli_fail("invalid boolean value \"%s\" for -%s: parse error", eq + 1,
                     o->name);
            cli_print_help(c->cmd);
            return c->cmd->misuse;
        }
        option_set(c, o, eq ? eq + 1 : "true");
        return 0;
    }
    if (!eq && *at + 1 >= argc) {
        cli_fail("flag needs an argument: -%s", o->name);
        cli_print_help(c->cmd);
        return c->cmd->misuse;
    }
    const char *v = eq ? eq + 1 : argv[++*at];
    const char *reason = option_find_value_error(c, o, v);
    if (reason) {
        cli_fail("invalid value \"%s\" for flag -%s: %s", v, o->name, reason);
        /* Nomad prints this error twice for its custom option types, such as durations.
         */
        if (o->kind == CLI_DURATION)
            cli_fail("Failed to parse args: invalid value \"%s\" for flag -%s: %s", v,
                     o->name, reason);
        cli_print_help(c->cmd);
        return c->cmd->misuse;
    }
    option_set(c, o, v);
    return 0;
}

/* Returns the error for the wrong number of arguments; args_text is "too few / too many",
 * or one sentence. */
static const char *arguments_format_count_error(struct cli *c)
{
    const char *text = c->cmd->args_text, *cut = strstr(text, " / ");

    if (!cut)
        return text;
    return c->args_n < c->cmd->args_min
               ? nm_arena_strn(c->arena, text, (size_t)(cut - text))
               : cut + 3;
}

/* Parses options and arguments. Returns 0, an exit code, or -1 if help was printed. */
int cli_parse_options(struct cli *c, int argc, char **argv)
{
    int at = 0;

    for (; at < argc; at++) {
        int r;
        if (argv[at][0] != '-' || !argv[at][1])
            break;
        if (!strcmp(argv[at], "--")) {
            at++;
            break;
        }
        if (!strcmp(argv[at], "-h") || !strcmp(argv[at], "-help") ||
            !strcmp(argv[at], "--help")) {
            cli_print_help(c->cmd);
            return -1;
        }
        r = option_parse(c, argc, argv, &at);
        if (r)
            return r;
    }
    c->args = argv + at;
    c->args_n = argc - at;
    if (c->args_n < c->cmd->args_min ||
        (c->cmd->args_max >= 0 && c->args_n > c->cmd->args_max)) {
        int code = cli_usage_error(c, arguments_format_count_error(c));

        hint_late_option(c);
        return code;
    }
    return 0;
}

void cli_set_option(struct cli *c, const char *name, const char *v)
{
    const struct cli_option *o = find_option(c->cmd, name, strlen(name));

    if (o)
        option_set(c, o, v);
}

bool cli_given(const struct cli *c, const char *name)
{
    for (size_t i = 0; i < c->given_n; i++)
        if (!strcmp(c->given[i].o->name, name))
            return true;
    return false;
}

const char *cli_value(const struct cli *c, const char *name)
{
    for (size_t i = 0; i < c->given_n; i++)
        if (!strcmp(c->given[i].o->name, name))
            return c->given[i].v[c->given[i].n - 1];
    for (size_t i = 0; i < c->cmd->options_n; i++)
        if (!strcmp(c->cmd->options[i].name, name))
            return c->cmd->options[i].dflt;
    return NULL;
}

bool cli_flag(const struct cli *c, const char *name)
{
    const char *v = cli_value(c, name);

    return v && (*v == '1' || *v == 't' || *v == 'T');
}

size_t cli_list(const struct cli *c, const char *name, const char *const **ret)
{
    for (size_t i = 0; i < c->given_n; i++)
        if (!strcmp(c->given[i].o->name, name)) {
            *ret = c->given[i].v;
            return c->given[i].n;
        }
    *ret = NULL;
    return 0;
}

static void put_word(struct nm_buf *b, const char *w)
{
    if (*w &&
        !w[strspn(w, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                     "-_./:=,@%+*")]) {
        nm_buf_puts(b, w);
        return;
    }
    nm_buf_putc(b, '\'');
    for (; *w; w++)
        if (*w == '\'')
            nm_buf_puts(b, "'\\''");
        else
            nm_buf_putc(b, *w);
    nm_buf_putc(b, '\'');
}

const char *cli_shell_quote(struct cli *c, const char *w)
{
    struct nm_buf b = { 0 };

    put_word(&b, w);
    w = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return w;
}

void cli_print_next_page(struct cli *c)
{
    struct nm_buf b = { 0 };

    if (!*nm_s(c->next_token))
        return;
    nm_buf_printf(&b, "nomad %s", c->cmd->path);
    for (size_t i = 0; i < c->given_n; i++) {
        const struct cli_option *o = c->given[i].o;
        if (!strcmp(o->name, "page-token") || !strcmp(o->name, "token"))
            continue; /* the value of a secret is not printed */
        for (size_t k = 0; k < c->given[i].n; k++) {
            nm_buf_printf(&b, " -%s%s", o->name, o->kind == CLI_FLAG ? "" : " ");
            if (o->kind != CLI_FLAG)
                put_word(&b, c->given[i].v[k]);
            else if (!cli_flag(c, o->name))
                nm_buf_puts(&b, "=false");
        }
    }
    nm_buf_printf(&b, " -page-token %s", c->next_token);
    for (int i = 0; i < c->args_n; i++) {
        nm_buf_putc(&b, ' ');
        put_word(&b, c->args[i]);
    }
    printf("\nThere are more results. To show the next page, run:\n\n%s\n",
           nm_buf_cstr(&b));
    nm_buf_done(&b);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the reference of all commands from their table: as a manual page, and as the
 * page docs/reference/COMMANDS.md. */
#include "cli/cli_internal.h"

/* ---- the manual page --------------------------------------------------------------- */
/* Prints text as roff, in which a line must not begin with a control character. */
static void text_print_roff(const char *text)
{
    bool start = true;

    for (; *text; text++) {
        if (start && (*text == '.' || *text == '\''))
            fputs("\\&", stdout);
        if (*text == '\\')
            fputs("\\e", stdout);
        else if (*text == '-')
            fputs("\\-", stdout);
        else
            putchar(*text);
        start = *text == '\n';
    }
    putchar('\n');
}

static void roff_options(const struct cli_option *list, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        printf(".TP\n.B \\-%s%s%s\n", list[i].name, list[i].arg ? "=" : "",
               list[i].arg ? list[i].arg : "");
        text_print_roff(list[i].doc);
    }
}

static void print_roff(void)
{
    size_t n, common_n, aliases_n;
    const struct cli_command *cmds = cli_commands(&n);
    const struct cli_option *common = cli_common_options(CLI_CLIENT, &common_n);
    const struct cli_alias *aliases = cli_aliases(&aliases_n);

    puts(".TH NOMAD 1 \"\" \"nomad\" \"User Commands\"\n"
         ".SH NAME\n"
         "nomad \\- schedule and run work on a cluster of machines\n"
         ".SH SYNOPSIS\n"
         ".B nomad\n"
         ".I command\n"
         "[\\fIoptions\\fR] [\\fIarguments\\fR]\n"
         ".SH GENERAL OPTIONS\n"
         "All commands that send requests to an agent have these options.");
    roff_options(common, common_n);
    puts(".SH COMMANDS");
    for (size_t i = 0; i < n; i++) {
        printf(".SS nomad %s %s\n", cmds[i].path, cmds[i].usage);
        text_print_roff(cmds[i].synopsis);
        for (size_t k = 0; k < aliases_n; k++)
            if (!strcmp(aliases[k].target, cmds[i].path))
                printf("Also spelled\n.BR \"nomad %s\" .\n", aliases[k].path);
        roff_options(cmds[i].options, cmds[i].options_n);
    }
    puts(".SH EXIT STATUS\n"
         "0 for success, 1 for a failure or wrong usage, 2 if a job was placed only in "
         "part,\n"
         "255 if a plan failed, and 1 if it would create or stop allocations.\n"
         "exec returns the exit code of the command in the task.");
}

/* ---- the page in Markdown ---------------------------------------------------------- */
#define OPTIONS_HEAD "\n| option | description |\n|---|---|"

/* The page describes an option only once if this many commands have it. */
enum { SHARED_USES_MIN = 6 };

/* Prints the text of a table's cell. `|` separates cells, and `<` outside of code begins
 * an HTML tag. */
static void cell_print(const char *text, bool is_code)
{
    for (; *text; text++) {
        if (*text == '|' || (!is_code && strchr("<*", *text)))
            putchar('\\');
        putchar(*text);
    }
}

/* Returns how many of the first `count` commands have this option, with its text. */
static size_t option_count_uses(const struct cli_option *option, size_t count)
{
    size_t n, uses = 0;
    const struct cli_command *cmds = cli_commands(&n);

    for (size_t i = 0; i < NM_MIN(n, count); i++)
        for (size_t k = 0; k < cmds[i].options_n; k++) {
            const struct cli_option *other = &cmds[i].options[k];

            uses += !strcmp(other->name, option->name) &&
                    !strcmp(other->doc, option->doc) &&
                    !strcmp(nm_s(other->dflt), nm_s(option->dflt));
        }
    return uses;
}

static bool option_is_shared(const struct cli_option *option)
{
    return option_count_uses(option, SIZE_MAX) >= SHARED_USES_MIN;
}

static void markdown_option(const struct cli_option *option)
{
    printf("| `-%s%s", option->name, option->arg ? "=" : "");
    cell_print(nm_s(option->arg), true);
    fputs("` | ", stdout);
    cell_print(option->doc, false);
    if (option->dflt && !strstr(option->doc, "Default"))
        printf(" Default: `%s`.", option->dflt);
    puts(" |");
}

/* Prints a table of the options, but only the names of the shared ones. */
static void markdown_options(const struct cli_option *list, size_t n)
{
    size_t rows = 0, shared = 0;

    for (size_t i = 0; i < n; i++) {
        if (option_is_shared(&list[i]))
            continue;
        if (!rows++)
            puts(OPTIONS_HEAD);
        markdown_option(&list[i]);
    }
    for (size_t i = 0; i < n; i++)
        if (option_is_shared(&list[i]))
            printf(shared++ ? ", `-%s`" : "\n[Shared options](#shared-options): `-%s`",
                   list[i].name);
    if (shared)
        putchar('\n');
}

static void markdown_shared_options(const struct cli_command *cmds, size_t n)
{
    puts("\n## Shared options\n\n"
         "Each command names those of these options that it accepts.\n" OPTIONS_HEAD);
    for (size_t i = 0; i < n; i++)
        for (size_t k = 0; k < cmds[i].options_n; k++) {
            const struct cli_option *option = &cmds[i].options[k];

            if (option_is_shared(option) && !option_count_uses(option, i))
                markdown_option(option);
        }
}

/* Prints links to all commands, in one list item for each first word. Headings become
 * anchors with "-" instead of spaces. */
static void markdown_index(const struct cli_command *cmds, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const char *path = cmds[i].path;
        size_t word = strcspn(path, " ");

        if (!path[word])
            printf("\n- [%s]", path);
        else if (i && !strncmp(cmds[i - 1].path, path, word + 1))
            printf(", [%s]", path + word + 1);
        else
            printf("\n- %.*s: [%s]", (int)word, path, path + word + 1);
        fputs("(#nomad-", stdout);
        for (const char *c = path; *c; c++)
            putchar(*c == ' ' ? '-' : *c);
        putchar(')');
    }
    putchar('\n');
}

static void print_markdown(void)
{
    size_t n, common_n, aliases_n;
    const struct cli_command *cmds = cli_commands(&n);
    const struct cli_option *common = cli_common_options(CLI_CLIENT, &common_n);
    const struct cli_alias *aliases = cli_aliases(&aliases_n);

    puts("# Commands\n\n"
         "This page lists all commands and their options. `nomad COMMAND -h` prints the "
         "same text. The page is generated from `host/cli/commands.tbl.h` with `nomad "
         "manual -markdown`; do not edit it.");
    markdown_index(cmds, n);
    puts("\n## General options\n\n"
         "All commands that send requests to an agent have these options. The "
         "environment variables apply if the option is missing.");
    markdown_options(common, common_n);
    puts(
        "\n**Exit codes:** 0 for success, 1 for a failure or wrong usage, 2 if a job was "
        "placed only in part, 255 if `job plan` failed, and 1 if it would create or "
        "stop allocations. `alloc exec` returns the exit "
        "code of the command in the task.");
    markdown_shared_options(cmds, n);
    for (size_t i = 0; i < n; i++) {
        printf("\n## nomad %s\n\n", cmds[i].path);
        cell_print(cmds[i].synopsis, false);
        putchar('\n');
        if (*cmds[i].usage) /* otherwise the line would only repeat the heading */
            printf("\n    nomad %s%s %s\n", cmds[i].path,
                   cmds[i].options_n || cmds[i].common != CLI_LOCAL ? " [options]" : "",
                   cmds[i].usage);
        for (size_t k = 0; k < aliases_n; k++)
            if (!strcmp(aliases[k].target, cmds[i].path))
                printf("\n%s: `nomad %s`\n",
                       aliases[k].deprecated ? "Deprecated name" : "Short name",
                       aliases[k].path);
        markdown_options(cmds[i].options, cmds[i].options_n);
    }
}

int cli_manual(struct cli *cli)
{
    if (cli_flag(cli, "markdown"))
        print_markdown();
    else
        print_roff();
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the forms of values in Compose files: variables, env files, commands, pairs,
 * sizes, paths and names. Variables are replaced at the import, as `docker compose
 * config` does. */
#include <ctype.h>

#include "import/compose.h"

#define NESTING_MAX 32
#define WRAPPED_LINE_MIN 60 /* tools wrap base64 after 60, 64 or 76 characters */
#define BLANKS " \t\r\n"

/* ---- variables --------------------------------------------------------------------- */
struct compose_expansion {
    struct compose *compose;
    struct input *origin;
    const nomad_map *environment; /* of the service of an env file, or NULL */
    const nomad_map *locals;      /* earlier lines of an env file, or NULL */
    bool has_secret, has_secret_name, has_variable; /* as in struct input */
    int depth;
};

static const char *expansion_run(struct compose_expansion *expansion, const char *text);

static size_t variable_name_length(const char *text)
{
    return strspn(text, DIGITS) ? 0 : strspn(text, LETTERS DIGITS "_");
}

/* Returns the value of "NAME", "NAME:-default", "NAME?error" or "NAME+replacement". */
static const char *expansion_evaluate(struct compose_expansion *expansion,
                                      const char *form, bool has_braces)
{
    struct import *import = expansion->compose->import;
    const char *name = nm_arena_strn(import->arena, form, variable_name_length(form)),
               *rest = form + strlen(name),
               *value = nm_map_value(&expansion->compose->variables, name);

    if (!value && expansion->environment)
        value = nm_map_value(expansion->environment, name);
    if (!value && expansion->locals)
        value = nm_map_value(expansion->locals, name);
    if (*rest == ':' && rest[1]) {
        value = nm_empty(value) ? NULL : value;
        rest++;
    }
    if (!*name || !strchr("-+?", *rest) || expansion->depth > NESTING_MAX) {
        input_reject(
            expansion->origin,
            "Write a variable as ${NAME} or ${NAME:-default}, and a dollar sign as $$.");
        return "";
    }
    if (*rest == '+')
        return value ? expansion_run(expansion, rest + 1) : "";
    if (value)
        expansion->has_variable = true;
    else if (*rest == '-')
        value = expansion_run(expansion, rest + 1);
    else if (*rest == '?')
        input_reject(expansion->origin,
                     nm_arena_printf(import->arena,
                                     "Set the variable %s in .env or in the environment.",
                                     name));
    else /* A name without braces, or an unusual one, can be the rest of a password. */
        import_report(import, expansion->origin, DIFFERENCE_VARIABLE_UNSET,
                      !has_braces || expansion->locals ||
                              strpbrk(name, "abcdefghijklmnopqrstuvwxyz")
                          ? "see the lines with a $."
                          : name);
    if (value && (secret_is_named(name, value) ||
                  nm_strings_has(&expansion->compose->derived_secrets, name)))
        expansion->has_secret = true;
    return nm_s(value);
}

/* Returns the brace that closes the one at the beginning of the text, or NULL. As in
 * Compose, a brace directly after "{" does not count, and the last one of the line closes
 * all others. */
static const char *brace_find_end(const char *text)
{
    const char *end = NULL;
    bool is_skipped = false;

    for (int depth = 0; *text && *text != '\n'; text++) {
        if (*text == '}')
            end = text;
        if (!is_skipped && *text == '}' && --depth == 0)
            break;
        is_skipped = !is_skipped && *text == '{';
        depth += is_skipped;
    }
    return end;
}

static const char *expansion_run(struct compose_expansion *expansion, const char *text)
{
    struct import *import = expansion->compose->import;
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    expansion->depth++;
    while (*text) {
        const char *form, *value;
        bool has_braces;

        if (*text != '$' || (text[1] != '{' && !variable_name_length(text + 1))) {
            nm_buf_putc(&out, *text);
            text += 1 + nm_has_prefix(text, "$$");
            continue;
        }
        has_braces = *++text == '{';
        if (has_braces) {
            const char *end = brace_find_end(text);

            form = end ? nm_arena_strn(import->arena, text + 1, (size_t)(end - text - 1))
                       : "";
            text = end ? end + 1 : "";
        } else {
            form = nm_arena_strn(import->arena, text, variable_name_length(text));
            text += strlen(form);
        }
        value = expansion_evaluate(expansion, form, has_braces);
        if (expansion->depth == 1 && expansion->has_secret &&
            !strchr(nm_buf_cstr(&out), '='))
            expansion->has_secret_name = true;
        if (!input_reserve(import, strlen(value)))
            break;
        nm_buf_puts(&out, value);
    }
    expansion->depth--;
    return nm_arena_str(import->arena, nm_buf_cstr(&out));
}

void compose_interpolate(struct compose *compose, struct input *node)
{
    struct compose_expansion expansion = { .compose = compose, .origin = node };

    if (node->kind == INPUT_SCALAR) {
        node->assigns_variable =
            nm_has_prefix(node->text + strcspn(node->text, "=$"), "=${");
        node->text = expansion_run(&expansion, node->text);
        node->has_secret = expansion.has_secret;
        node->has_secret_name = expansion.has_secret_name;
        node->has_variable = expansion.has_variable;
    }
    for (struct input *child = node->first; child; child = child->next)
        compose_interpolate(compose, child);
}

const char *compose_read_variable(struct compose *compose, struct input *origin,
                                  const char *name)
{
    const char *value = nm_map_value(&compose->variables, name);

    if (value && compose->is_piped && !nm_map_value(&compose->import->environment, name))
        input_report(origin, DIFFERENCE_OTHER_ENV_FILE);
    return value;
}

/* ---- env files --------------------------------------------------------------------- */
/* Reads a value in quotes, and moves *at behind it. Returns NULL if it has no end. */
static const char *env_parse_quoted(struct compose_expansion *expansion, const char **at)
{
    static const char escapes[] = "abfnrtv\\", characters[] = "\a\b\f\n\r\t\v\\";
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    const char *text = *at;
    char quote = *text++;

    for (; *text != quote; text++) {
        if (!*text)
            return NULL;
        if (*text != '\\' || !text[1])
            nm_buf_putc(&out, *text);
        else if (*++text == quote)
            nm_buf_putc(&out, quote);
        else if (quote == '"' && strchr(escapes, *text))
            nm_buf_putc(&out, characters[strchr(escapes, *text) - escapes]);
        else if (quote == '"' && *text == '$')
            nm_buf_puts(&out, "$$");
        else if (quote == '"' && *text == '0')
            input_reject(expansion->origin,
                         "Compose changes \\0 in a value of an env file. Write the "
                         "intended text in single quotes.");
        else
            nm_buf_put(&out, text - 1, 2);
    }
    *at = text + 1;
    /* Compose reads the rest as a name, which the job file would show. */
    if (!strchr("\r\n#", (*at)[strspn(*at, " \t")]))
        input_reject(expansion->origin,
                     "A value of an env file continues after its closing quote. Put the "
                     "whole value in quotes, and write \\ before a quote inside it.");
    if (quote == '"')
        return expansion_run(expansion, nm_buf_cstr(&out));
    return nm_arena_str(expansion->compose->import->arena, nm_buf_cstr(&out));
}

/* Returns true if a text begins or ends with a character of Unicode's White_Space. */
static bool text_has_outer_space(const char *text)
{
    static const uint32_t ranges[][2] = { { 0x09, 0x0d },     { 0x85, 0x85 },
                                          { 0xa0, 0xa0 },     { 0x1680, 0x1680 },
                                          { 0x2000, 0x200a }, { 0x2028, 0x2029 },
                                          { 0x202f, 0x202f }, { 0x205f, 0x205f },
                                          { 0x3000, 0x3000 } };

    for (size_t i = 0; i < NM_COUNT(ranges); i++)
        for (uint32_t code = ranges[i][0]; code <= ranges[i][1]; code++) {
            char space[5] = "";

            nm_utf8_put(space, code);
            if (nm_has_prefix(text, space) || nm_has_suffix(text, space))
                return true;
        }
    return false;
}

static const char *env_parse_value(struct compose_expansion *expansion, const char **at)
{
    char *line, *end;

    *at += strspn(*at, " \t");
    if (**at == '"' || **at == '\'')
        return env_parse_quoted(expansion, at);
    line = nm_arena_strn(expansion->compose->import->arena, *at, strcspn(*at, "\n"));
    *at += strlen(line);
    end = strstr(line, " #");
    if (!end)
        end = line + strlen(line);
    while (end > line && strchr(BLANKS, end[-1]))
        end--;
    *end = '\0';
    if (text_has_outer_space(line))
        input_reject(expansion->origin, "Remove the no-break space or other unusual "
                                        "blank beside a value of the env file.");
    return expansion_run(expansion, line);
}

/* Returns true if a line is the end of a value in base64 that has several lines. Its
 * padding makes it look like a name with an empty value. */
static bool env_line_ends_base64(const char *file, const char *line)
{
    size_t digits = strspn(line, LETTERS DIGITS), padding = strspn(line + digits, "=");
    size_t previous = 0;

    if (!padding || (digits + padding) % 4 || !strchr(BLANKS, line[digits + padding]) ||
        strspn(line, "ABCDEFGHIJKLMNOPQRSTUVWXYZ" DIGITS) == digits ||
        strspn(line, "abcdefghijklmnopqrstuvwxyz" DIGITS) == digits)
        return false;
    while (line > file && strchr(BLANKS, line[-1]))
        line--;
    while (line > file && strchr(LETTERS DIGITS "+/", *--line))
        previous++;
    return previous >= WRAPPED_LINE_MIN;
}

bool compose_read_env_file(struct compose *compose, struct input *origin,
                           const char *path, const nomad_map *environment,
                           nomad_map *variables)
{
    struct compose_expansion expansion = { .compose = compose,
                                           .origin = origin,
                                           .environment = environment,
                                           .locals = variables };
    struct import *import = compose->import;
    const char *start = input_read_file(import, input_resolve_path(compose->import, path),
                                        INPUT_FILE_MAX),
               *at = start;

    if (!at && input_path_is_missing(input_resolve_path(import, path)))
        return false;
    if (!at) {
        input_reject(origin,
                     nm_arena_printf(import->arena,
                                     "Make %s a readable text file in UTF-8.", path));
        return true;
    }
    at += nm_has_prefix(at, "\xef\xbb\xbf") ? 3 : 0;
    while (*(at += strspn(at, BLANKS))) {
        const char *name, *value = NULL;
        bool is_fragment = env_line_ends_base64(start, at);
        unsigned line = 1;

        if (*at == '#') {
            at += strcspn(at, "\n");
            continue;
        }
        if (nm_has_prefix(at, "export "))
            at += strlen("export") + strspn(at + strlen("export"), " ");
        name = nm_arena_strn(import->arena, at, strspn(at, LETTERS DIGITS "_.-[]"));
        at += strlen(name);
        at += strspn(at, " \t\r");
        if (!*at || *at == '\n') {
            value = nm_map_value(&compose->variables, name);
            if (!value)
                continue;
        } else if (*name && strchr("=:", *at) && !is_fragment) {
            at++;
            expansion.has_secret = false;
            value = env_parse_value(&expansion, &at);
            if (expansion.has_secret)
                nm_strings_push(import->arena, &compose->derived_secrets, name);
        }
        if (value) {
            nm_map_set(import->arena, variables, name, value);
            continue;
        }
        for (; start < at; start++)
            line += *start == '\n';
        input_reject(origin, nm_arena_printf(import->arena,
                                             "Write line %u of %s as NAME=VALUE. Put a "
                                             "value with several lines in quotes.",
                                             line, path));
        break;
    }
    return true;
}

/* ---- other forms ------------------------------------------------------------------- */
static int escape_decode(char letter)
{
    if (letter == 'n')
        return '\n';
    return letter == 't' ? '\t' : letter;
}

/* Splits a line as Compose does. No shell runs, and an operator ends the command. */
static nomad_strings line_split(struct input *node, const char *line)
{
    struct nm_arena *arena = node->import->arena;
    nomad_strings words = { 0 };

    while (*(line += strspn(line, BLANKS))) {
        _cleanup_(nm_buf_done) struct nm_buf word = { 0 };
        char quote = '\0';

        for (; *line && (quote || !strchr(BLANKS, *line)); line++) {
            if (!quote && strchr(";&|<>`()", *line)) {
                input_reject(node, "No shell runs this command, so its operators do not "
                                   "work. Write sh -c '...', or a list.");
                return words;
            }
            if (*line == quote)
                quote = '\0';
            else if (!quote && strchr("\"'", *line))
                quote = *line;
            else if (*line == '\\' && quote != '\'' && line[1])
                nm_buf_putc(&word, escape_decode(*++line));
            else
                nm_buf_putc(&word, *line);
        }
        if (quote)
            input_reject(node, "Close the quotes.");
        nm_strings_push(arena, &words, nm_arena_str(arena, nm_buf_cstr(&word)));
    }
    return words;
}

nomad_strings compose_read_words(struct input *node)
{
    nomad_strings words = { 0 };

    if (input_is(node, INPUT_SCALAR))
        return line_split(node, input_value(node, ""));
    if (input_is(node, INPUT_LIST))
        INPUT_EACH (item, node)
            nm_strings_push(node->import->arena, &words, input_value(item, ""));
    return words;
}

const char *compose_read_pair(struct input *item, const char **ret_value)
{
    char *value = nm_arena_str(item->import->arena, input_value(item, ""));
    const char *name = item->parent->kind == INPUT_MAP ? item->key : strsep(&value, "=");

    *ret_value = item->kind == INPUT_SCALAR ? value : NULL;
    if (item->parent->kind == INPUT_LIST && item->has_secret_name)
        return input_text(item, ""); /* rejects a secret in the name */
    return name;
}

int64_t compose_parse_bytes(struct input *origin, const char *text)
{
    static const struct input_unit units[] = { { "", 1 },       { "k", 0x1p10 },
                                               { "m", 0x1p20 }, { "g", 0x1p30 },
                                               { "t", 0x1p40 }, { 0 } };
    char *lower = nm_arena_str(origin->import->arena, text);
    size_t length = 0;

    for (; lower[length]; length++)
        lower[length] = (char)tolower((unsigned char)lower[length]);
    lower[length - nm_has_suffix(lower, "b") - nm_has_suffix(lower, "ib")] = '\0';
    return input_parse_quantity(origin, lower, units);
}

int64_t compose_read_bytes(struct input *node, const char *path)
{
    node = input_get(node, path);
    return node ? compose_parse_bytes(node, input_text(node, "")) : 0;
}

struct input *compose_use_definition(struct compose *compose, struct input *origin,
                                     const char *kind, const char *key)
{
    struct nm_arena *arena = compose->import->arena;
    struct input *definition =
        input_member(input_get(compose->file, nm_arena_printf(arena, "%ss", kind)), key);

    if (definition)
        definition->scope = kind;
    else
        input_reject(origin,
                     nm_arena_printf(arena, "Define this %s in \"%ss\" at the top level.",
                                     kind, kind));
    return definition;
}

const char *compose_read_name(struct compose *compose, struct input *definition,
                              const char *key, bool *ret_is_external)
{
    const char *name = input_text(definition, "external.name");

    *ret_is_external = *name || input_flag(definition, "external", false);
    if (!*name)
        name = input_text(definition, "name");
    if (*name)
        return name;
    return *ret_is_external ? key
                            : nm_arena_printf(compose->import->arena, "%s_%s",
                                              compose->import->name, key);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces ${...} in the configuration of a driver. Every string is an HCL template, and
 * its names must exist (docs/reference/JOB.md). Functions and operators are not
 * supported:
 *
 *     template = { text | "$${" | "%%{" | "${" name "}" }
 *     name     = word { "." ( word | digits ) | "[" ( '"' text '"' | digits ) "]" } */
#include <ctype.h>

#include "jobspec/environment/taskenv.h"

struct taskenv_config_parse {
    const struct task_env *env;
    struct nm_arena *arena;
    const char *p;
    struct nm_buf out;
    struct nm_error *err;
};

static size_t config_word_length(const char *p)
{
    size_t n = 0;

    if (!isalpha((unsigned char)*p) && *p != '_' && !((unsigned char)*p & 0x80))
        return 0;
    while (isalnum((unsigned char)p[n]) || p[n] == '_' || p[n] == '-' ||
           ((unsigned char)p[n] & 0x80))
        n++;
    return n;
}

static void config_skip_spaces(struct taskenv_config_parse *parse)
{
    parse->p += strspn(parse->p, " \t\r\n");
}

static bool config_has_prefix(const nomad_map *map, const char *prefix)
{
    size_t n = strlen(prefix);

    for (uint32_t i = 0; i < map->n; i++)
        if (strncmp(map->k[i], prefix, n) == 0 && map->k[i][n] == '.')
            return true;
    return false;
}

static int config_fail_unknown(struct taskenv_config_parse *parse, const char *first)
{
    const struct task_env *env = parse->env;
    const char **names = NM_GET_N(parse->arena, env->env.n + 4, const char *);
    const char *meant;
    size_t n = 0;

    names[n++] = "attr";
    names[n++] = "env";
    names[n++] = "meta";
    names[n++] = "node";
    for (uint32_t i = 0; i < env->env.n; i++)
        names[n++] = env->env.k[i];
    meant = nm_did_you_mean(first, names, n);
    if (meant)
        return nm_fail(
            parse->err, NM_EINVALID,
            "Unknown variable; There is no variable named \"%s\". Did you mean "
            "\"%s\"?",
            first, meant);
    return nm_fail(parse->err, NM_EINVALID,
                   "Unknown variable; There is no variable named \"%s\".", first);
}

/* Looks up a name that consists of `count` words. */
static int config_lookup_name(struct taskenv_config_parse *parse,
                              const char *const *parts, size_t count, const char **ret)
{
    bool env = count > 1 && nm_streq(parts[0], "env");
    _cleanup_(nm_buf_done) struct nm_buf joined = { 0 };
    const char *path;

    *ret = NULL;
    for (size_t i = env ? 1 : 0; i < count; i++)
        nm_buf_printf(&joined, "%s%s", joined.n ? "." : "", parts[i]);
    path = nm_buf_cstr(&joined);
    if (!env)
        *ret = task_env_get_attribute(parse->env, path);
    if (!*ret)
        *ret = task_env_get_variable(parse->env, path);
    if (*ret)
        return 0;
    if (parse->env->keeps_unknown_names || (count > 1 && nm_streq(parts[0], "secret"))) {
        *ret = nm_arena_printf(parse->arena, "${%s}", path);
        return parse->env->secrets_known
                   ? task_env_fail_unknown_secret(parse->env, path, parse->err)
                   : 0;
    }
    if (!env && (config_has_prefix(&parse->env->attrs, path) ||
                 config_has_prefix(&parse->env->env, path)))
        return nm_fail(parse->err, NM_EINVALID,
                       "Invalid template interpolation value; "
                       "\"%s\" is an object, a string is required here.",
                       path);
    if (!env && !config_has_prefix(&parse->env->attrs, parts[0]))
        return config_fail_unknown(parse, parts[0]);
    return nm_fail(parse->err, NM_EINVALID,
                   "Unsupported attribute; This object does not have an "
                   "attribute named \"%s\".",
                   parts[count - 1]);
}

/* Parses digits, which name the member without their leading zeros. Returns NULL if the
 * text has no digit. */
static const char *config_parse_number(struct taskenv_config_parse *parse)
{
    const char *start = parse->p;

    parse->p += strspn(start, "0123456789");
    if (parse->p == start)
        return NULL;
    while (*start == '0' && start + 1 < parse->p)
        start++;
    return nm_arena_strn(parse->arena, start, (size_t)(parse->p - start));
}

static const char *config_parse_word(struct taskenv_config_parse *parse)
{
    size_t length = config_word_length(parse->p);

    parse->p += length;
    return length ? nm_arena_strn(parse->arena, parse->p - length, length) : NULL;
}

static int config_parse_index(struct taskenv_config_parse *parse, const char **ret)
{
    const char *end;

    parse->p++;
    config_skip_spaces(parse);
    if (*parse->p == '"' && (end = strchr(parse->p + 1, '"')) != NULL) {
        *ret = nm_arena_strn(parse->arena, parse->p + 1, (size_t)(end - parse->p - 1));
        parse->p = end + 1;
    } else if ((*ret = config_parse_number(parse)) == NULL) {
        return nm_fail(parse->err, NM_EINVALID,
                       "Invalid index; The index must be a number or a text in quotes.");
    }
    config_skip_spaces(parse);
    if (*parse->p++ != ']')
        return nm_fail(parse->err, NM_EINVALID, "Missing close bracket on index");
    return 0;
}

static int config_parse_name_end(struct taskenv_config_parse *parse)
{
    if (*parse->p == '}') {
        parse->p++;
        return 0;
    }
    if (*parse->p == '(')
        return nm_fail(parse->err, NM_EINVALID,
                       "Function calls not allowed; Functions may not be called here.");
    return nm_fail(
        parse->err, NM_EINVALID,
        "Extra characters after interpolation expression; "
        "Expected a closing brace to end the interpolation expression, but found "
        "extra characters.");
}

/* Parses a reference after "${". */
static int config_parse_reference(struct taskenv_config_parse *parse)
{
    const char *parts[16], *value = NULL;
    size_t n = 0;
    int r;

    if (!strchr(parse->p, '}'))
        return nm_fail(
            parse->err, NM_EINVALID,
            "Unclosed template interpolation sequence; There "
            "is no closing brace for this interpolation sequence before the end of "
            "the file.");
    config_skip_spaces(parse);
    do {
        const char *part = config_parse_word(parse);

        if (!part && n)
            part = config_parse_number(parse);
        if (!part || n == NM_COUNT(parts))
            return nm_fail(parse->err, NM_EINVALID,
                           "Invalid expression; Expected the start of an "
                           "expression, but found an invalid expression token.");
        parts[n++] = part;
        while (*parse->p == '[' && n < NM_COUNT(parts)) {
            r = config_parse_index(parse, &parts[n++]);
            if (r < 0)
                return r;
        }
    } while (*parse->p == '.' && *++parse->p);
    config_skip_spaces(parse);
    r = config_parse_name_end(parse);
    if (r == 0)
        r = config_lookup_name(parse, parts, n, &value);
    if (r < 0)
        return r;
    if (!task_env_count_reference(parse->env, value))
        return task_env_check_size(parse->env, parse->err);
    nm_buf_puts(&parse->out, value);
    return 0;
}

static int config_parse_template(struct taskenv_config_parse *parse)
{
    while (*parse->p) {
        const char *p = parse->p;

        if ((p[0] == '$' || p[0] == '%') && p[1] == p[0] && p[2] == '{') {
            nm_buf_put(&parse->out, p + 1, 2);
            parse->p += 3;
        } else if (p[0] == '$' && p[1] == '{') {
            int r;

            parse->p += 2;
            r = config_parse_reference(parse);
            if (r < 0)
                return r;
        } else if (p[0] == '%' && p[1] == '{') {
            return nm_fail(parse->err, NM_EINVALID,
                           "template directives (%%{...}) are not "
                           "supported here; write %%%%{ for the text itself");
        } else {
            nm_buf_putc(&parse->out, *parse->p++);
        }
    }
    return 0;
}

static int config_replace_text(const struct task_env *env, struct nm_arena *arena,
                               const struct nm_value *value, struct nm_value **ret,
                               struct nm_error *reterr)
{
    struct taskenv_config_parse parse = {
        .env = env, .arena = arena, .p = value->s, .err = reterr
    };
    int r = config_parse_template(&parse);

    if (r == 0)
        *ret = nm_value_strn(arena, parse.out.p ? (char *)parse.out.p : "", parse.out.n);
    nm_buf_done(&parse.out);
    return r;
}

static int config_replace_value(const struct task_env *env, struct nm_arena *arena,
                                const struct nm_value *value, unsigned depth,
                                struct nm_value **ret, struct nm_error *reterr)
{
    struct nm_value *to, *item;
    int r;

    if (depth > NM_DEPTH_MAX)
        return nm_fail(reterr, NM_EINVALID, "nested too deeply");
    if (value->type == NM_STRING)
        return config_replace_text(env, arena, value, ret, reterr);
    if (value->type != NM_LIST && value->type != NM_MAP) {
        *ret = nm_value_copy(arena, value);
        return 0;
    }
    to = value->type == NM_LIST ? nm_value_list(arena) : nm_value_map(arena);
    for (size_t i = 0; i < value->n; i++) {
        r = config_replace_value(env, arena, value->v[i], depth + 1, &item, reterr);
        if (r < 0)
            return value->type == NM_LIST ? r : nm_error_prepend(reterr, value->k[i]);
        if (value->type == NM_LIST)
            nm_value_add(arena, to, item);
        else
            nm_value_put(arena, to, value->k[i], item);
    }
    *ret = to;
    return 0;
}

int task_env_config(const struct task_env *env, struct nm_arena *arena,
                    const struct nm_value *value, struct nm_value **ret,
                    struct nm_error *reterr)
{
    if (!value) {
        *ret = nm_value_map(arena);
        return 0;
    }
    return config_replace_value(env, arena, value, 0, ret, reterr);
}

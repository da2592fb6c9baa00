/* SPDX-License-Identifier: Apache-2.0 */
/* Parses libconfig text: settings of plugins (<name>.cfg) and, as an alternative to HCL
 * and JSON, the agent's configuration.
 *
 * libconfig 1.5 silently truncates integers above 32 bits unless they have the suffix L.
 * Therefore the text is first searched for such numbers. @include is rejected, because
 * its search path depends on the working folder. */
#include "hcl/agent/agent.h"

#include <ctype.h>
#include <libconfig.h>

static bool libconfig_char_is_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '.' || c == '-' || c == '*';
}

/* Returns the position after the comment or string that starts at s; s if there is none.
 */
static const char *libconfig_skip_comment_or_string(const char *s, const char *end,
                                                    int *line)
{
    const char *from = s;

    if (*s == '"') {
        for (s++; s < end && *s != '"'; s++)
            s += *s == '\\' && s + 1 < end;
        s += s < end;
    } else if (*s == '#' || (*s == '/' && s + 1 < end && s[1] == '/')) {
        while (s < end && *s != '\n')
            s++;
    } else if (*s == '/' && s + 1 < end && s[1] == '*') {
        for (s += 2; s < end && !(*s == '*' && s + 1 < end && s[1] == '/'); s++)
            ;
        s = s < end ? s + 2 : end;
    }
    for (const char *p = from; p < s; p++)
        *line += *p == '\n';
    return s;
}

static bool libconfig_number_is_too_large(const char *s, size_t n)
{
    char digits[32];
    int base = n > 2 && s[0] == '0' && (s[1] == 'x' || s[1] == 'X') ? 16 : 10;
    char *end;
    long long v;

    if (n >= sizeof digits)
        return true;
    memcpy(digits, s, n);
    digits[n] = '\0';
    errno = 0;
    v = strtoll(digits, &end, base);
    if (*end)
        return false; /* a float, a name, or a number with the suffix L */
    return errno || v > INT32_MAX || v < INT32_MIN;
}

static int libconfig_check_text(const char *text, size_t n, const char *file,
                                struct nm_error *e)
{
    const char *end = text + n;
    int line = 1;

    for (const char *s = text; s < end;) {
        const char *next = libconfig_skip_comment_or_string(s, end, &line), *from = s;
        if (next != s) {
            s = next;
        } else if (*s == '@') {
            nm_fail(e, -EINVAL, "@include is not allowed");
            e->line = line;
            snprintf(e->file, sizeof e->file, "%s", file);
            return -EINVAL;
        } else if (isalnum((unsigned char)*s) || *s == '-' || *s == '_' || *s == '.') {
            while (s < end && libconfig_char_is_word(*s))
                s++;
            if ((isdigit((unsigned char)*from) || *from == '-') &&
                libconfig_number_is_too_large(from, (size_t)(s - from))) {
                nm_fail(e, -ERANGE, "%.*s does not fit 32 bits; write %.*sL",
                        (int)NM_MIN(s - from, 40), from, (int)NM_MIN(s - from, 40), from);
                e->line = line;
                snprintf(e->file, sizeof e->file, "%s", file);
                return -ERANGE;
            }
        } else {
            line += *s++ == '\n';
        }
    }
    return 0;
}

static struct hcl_node *libconfig_to_node(const config_setting_t *s, const char *file,
                                          struct nm_arena *a, int depth)
{
    struct hcl_node *n = NM_GET(a, struct hcl_node);
    int type = config_setting_type(s);

    n->range.file = file;
    n->range.start.line = n->range.end.line = (int)config_setting_source_line(s);
    n->range.start.col = n->range.end.col = 1;
    n->key = nm_arena_str(a, config_setting_name(s));
    n->key_range = n->range;
    switch (type) {
    case CONFIG_TYPE_INT:
    case CONFIG_TYPE_INT64:
        n->value = nm_value_int(a, config_setting_get_int64(s));
        break;
    case CONFIG_TYPE_FLOAT:
        n->value = nm_value_float(a, config_setting_get_float(s));
        break;
    case CONFIG_TYPE_BOOL:
        n->value = nm_value_bool(a, config_setting_get_bool(s));
        break;
    case CONFIG_TYPE_STRING:
        n->value = nm_value_str(a, config_setting_get_string(s));
        break;
    case CONFIG_TYPE_GROUP:
        n->value = nm_value_map(a);
        break;
    default:
        n->value = nm_value_list(a);
        break;
    }
    n->type = n->value->type;
    if (n->type != NM_MAP && n->type != NM_LIST)
        return n;
    n->n = n->cap = (size_t)config_setting_length(s);
    n->items = nm_arena_get_n(a, n->n + 1, sizeof *n->items);
    for (size_t i = 0; i < n->n; i++) {
        const config_setting_t *c =
            config_setting_get_elem((config_setting_t *)(uintptr_t)s, (unsigned)i);
        if (depth > NM_DEPTH_MAX ||
            !(n->items[i] = libconfig_to_node(c, file, a, depth + 1)))
            return NULL;
        if (n->type == NM_MAP)
            nm_value_put(a, n->value, n->items[i]->key, n->items[i]->value);
        else
            nm_value_add(a, n->value, n->items[i]->value);
    }
    return n;
}

int cfg_parse_nodes(const char *text, size_t n, const char *file, struct nm_arena *a,
                    struct hcl_node **ret, struct nm_error *reterr)
{
    config_t c;
    char *copy;
    int r = 0;

    if (n > NM_HCL_FILE_MAX)
        return nm_fail(reterr, -E2BIG, "more than %u bytes", NM_HCL_FILE_MAX);
    if (memchr(text, '\0', n))
        return nm_fail(reterr, -EINVAL, "the file contains a null byte");
    r = libconfig_check_text(text, n, file, reterr);
    if (r < 0)
        return r;
    copy = nm_arena_strn(a, text, n);
    config_init(&c);
    if (!config_read_string(&c, copy)) {
        r = nm_fail(reterr, -EINVAL, "%s", config_error_text(&c));
        if (reterr) {
            reterr->line = config_error_line(&c);
            snprintf(reterr->file, sizeof reterr->file, "%s", file);
        }
    } else if (!(*ret = libconfig_to_node(config_root_setting(&c), nm_arena_str(a, file),
                                          a, 0))) {
        r = nm_fail(reterr, -EINVAL, "nested deeper than %d levels", NM_DEPTH_MAX);
    }
    config_destroy(&c);
    return r;
}

int hcl_cfg_read(const char *text, size_t n, const char *filename, struct nm_arena *a,
                 struct nm_value **ret, struct nm_error *reterr)
{
    struct hcl_node *root;
    int r = cfg_parse_nodes(text, n, filename, a, &root, reterr);

    if (r == 0)
        *ret = root->value;
    else
        snprintf(reterr->file, sizeof reterr->file, "%s", filename);
    return r;
}

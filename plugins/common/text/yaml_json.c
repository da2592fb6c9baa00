/* SPDX-License-Identifier: Apache-2.0 */
/* Converts YAML to JSON values, using libyaml. Plain scalars have the same meaning as in
 * Go programs that convert YAML to JSON (kubectl): yes and on are true, 0x10 and 0o20 are
 * numbers, dates are text. */
#include "common/text/yaml_json.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <yaml.h>

#define DEPTH_MAX 100
/* Nested aliases can grow exponentially, and each starting task keeps its values. */
#define NODES_MAX 20000
#define TOKENS_MAX (8 * NODES_MAX)
#define TOO_LARGE "too large: the limit is 20,000 values"
#define COPIED_BYTES_MAX                                                                 \
    (4 << 20) /* keys and texts that aliases can add to the input                        \
               */
#define ANCHORS_MAX 1000

struct yaml_converter {
    yaml_document_t doc;
    int left;          /* nodes that can still be read */
    size_t bytes_left; /* bytes of keys and texts that can still be read */
    char *error;
    size_t size;
};

static json_t *yaml_fail(struct yaml_converter *converter, const yaml_mark_t *at,
                         const char *what)
{
    if (!*converter->error)
        snprintf(converter->error, converter->size, "line %zu: %s", at->line + 1, what);
    return NULL;
}

/* Counts the bytes of a scalar, which each alias copies. Returns false at the limit. */
static bool yaml_count_scalar(struct yaml_converter *reading, const yaml_node_t *scalar)
{
    if (scalar->data.scalar.length > reading->bytes_left) {
        yaml_fail(reading, &scalar->start_mark, "aliases make the text too large");
        return false;
    }
    reading->bytes_left -= scalar->data.scalar.length;
    return true;
}

static bool word_is_in(const char *text, const char *const *words)
{
    while (*words && strcmp(text, *words))
        words++;
    return *words != NULL;
}

static json_t *yaml_parse_number(const char *text)
{
    int base = !strncmp(text, "0x", 2) ? 16 : !strncmp(text, "0o", 2) ? 8 : 10;
    const char *digits = text + (base == 10 ? 0 : 2);
    char *end;
    long long i;
    double d;

    if (!strpbrk(text, "0123456789") ||
        strspn(text, "+-.0123456789xobeEaAcCdDfF_") != strlen(text))
        return NULL;
    errno = 0;
    i = strtoll(digits, &end, base);
    if (!*end && *digits && errno == 0)
        return json_integer(i);
    if (base != 10 || strpbrk(text, "xX_"))
        return NULL;
    d = strtod(text, &end);
    return *end ? NULL : json_real(d);
}

static json_t *yaml_convert_scalar(const yaml_node_t *n)
{
    static const char *const yes[] = { "true", "True", "TRUE", "yes", "Yes",
                                       "YES",  "on",   "On",   "ON",  NULL };
    static const char *const no[] = { "false", "False", "FALSE", "no",  "No",
                                      "NO",    "off",   "Off",   "OFF", NULL };
    static const char *const null[] = { "", "~", "null", "Null", "NULL", NULL };
    const char *text = (const char *)n->data.scalar.value;
    json_t *value = NULL;

    if (n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
        strcmp((char *)n->tag, "!!str")) {
        if (word_is_in(text, yes))
            return json_true();
        if (word_is_in(text, no))
            return json_false();
        if (word_is_in(text, null))
            return json_null();
        value = yaml_parse_number(text);
    }
    return value ? value : json_stringn(text, n->data.scalar.length);
}

static json_t *yaml_convert_node(struct yaml_converter *converter, int id, int depth);

static json_t *yaml_convert_sequence(struct yaml_converter *converter,
                                     const yaml_node_t *n, int depth)
{
    json_t *list = json_array();

    for (yaml_node_item_t *i = n->data.sequence.items.start;
         i < n->data.sequence.items.top; i++) {
        json_t *value = yaml_convert_node(converter, *i, depth + 1);

        if (!value) {
            json_decref(list);
            return NULL;
        }
        json_array_append_new(list, value);
    }
    return list;
}

/* Implements the merge key "<<": adds the members of `from` that `map` does not have. */
static void yaml_merge_mapping(json_t *map, json_t *from)
{
    size_t i;
    json_t *value;

    if (json_is_object(from))
        json_object_update_missing(map, from);
    json_array_foreach (from, i, value)
        yaml_merge_mapping(map, value);
}

static json_t *yaml_convert_mapping(struct yaml_converter *converter,
                                    const yaml_node_t *n, int depth)
{
    json_t *map = json_object(), *merged = json_array();
    bool ok = true;

    for (yaml_node_pair_t *p = n->data.mapping.pairs.start;
         ok && p < n->data.mapping.pairs.top; p++) {
        const yaml_node_t *k = yaml_document_get_node(&converter->doc, p->key);
        const char *key = (const char *)k->data.scalar.value;
        json_t *value = NULL;

        if (k->type != YAML_SCALAR_NODE)
            yaml_fail(converter, &k->start_mark, "a key must be text");
        else if (yaml_count_scalar(converter, k))
            value = yaml_convert_node(converter, p->value, depth + 1);
        ok = value != NULL;
        if (value && !strcmp(key, "<<"))
            json_array_append_new(merged, value);
        else if (value && json_object_get(map, key))
            ok = yaml_fail(converter, &k->start_mark,
                           "a key appears twice in the same mapping") != NULL ||
                 (json_decref(value), false);
        else if (value)
            ok = json_object_set_new(map, key, value) == 0;
    }
    yaml_merge_mapping(map, merged);
    json_decref(merged);
    if (ok)
        return map;
    json_decref(map);
    return NULL;
}

static json_t *yaml_convert_node(struct yaml_converter *converter, int id, int depth)
{
    const yaml_node_t *n = yaml_document_get_node(&converter->doc, id);

    if (depth > DEPTH_MAX)
        return yaml_fail(converter, &n->start_mark, "nested too deeply");
    if (converter->left-- <= 0)
        return yaml_fail(converter, &n->start_mark, TOO_LARGE);
    switch (n->type) {
    case YAML_SCALAR_NODE:
        return yaml_count_scalar(converter, n) ? yaml_convert_scalar(n) : NULL;
    case YAML_SEQUENCE_NODE:
        return yaml_convert_sequence(converter, n, depth);
    case YAML_MAPPING_NODE:
        return yaml_convert_mapping(converter, n, depth);
    default:
        return yaml_fail(converter, &n->start_mark, "not understood");
    }
}

/* Rejects input whose cost in the loader of libyaml is not proportional to its size. The
 * loader copies the prefix of a %TAG directive into each node, compares each anchor with
 * all others, and visits all open collections for each token. Syntax errors are left to
 * the loader. */
static void yaml_check_tokens(struct yaml_converter *reading, const char *text,
                              size_t length)
{
    int depth = 0, anchor_count = 0, token_count = 0;
    yaml_parser_t scanner;
    yaml_token_t token;
    bool is_at_end = false;

    if (!yaml_parser_initialize(&scanner))
        abort();
    yaml_parser_set_input_string(&scanner, (const unsigned char *)text, length);
    while (!is_at_end && !*reading->error && yaml_parser_scan(&scanner, &token)) {
        yaml_token_type_t type = token.type;

        if (++token_count > TOKENS_MAX) /* The loader keeps a whole document. */
            yaml_fail(reading, &token.start_mark, TOO_LARGE);
        if (type == YAML_TAG_DIRECTIVE_TOKEN)
            yaml_fail(reading, &token.start_mark, "%TAG is not supported");
        if (type == YAML_ANCHOR_TOKEN && ++anchor_count > ANCHORS_MAX)
            yaml_fail(reading, &token.start_mark, "too many anchors");
        if (type == YAML_FLOW_SEQUENCE_START_TOKEN ||
            type == YAML_FLOW_MAPPING_START_TOKEN)
            depth++;
        if (depth > 0 &&
            (type == YAML_FLOW_SEQUENCE_END_TOKEN || type == YAML_FLOW_MAPPING_END_TOKEN))
            depth--;
        if (depth > DEPTH_MAX)
            yaml_fail(reading, &token.start_mark, "nested too deeply");
        is_at_end = type == YAML_STREAM_END_TOKEN;
        yaml_token_delete(&token);
    }
    yaml_parser_delete(&scanner);
}

json_t *yaml_json(const char *text, size_t length, char *error, size_t size)
{
    struct yaml_converter converter = { .left = NODES_MAX,
                                        .bytes_left = length + COPIED_BYTES_MAX,
                                        .error = error,
                                        .size = size };
    json_t *all = json_array();
    yaml_parser_t p;
    bool more = true;

    *error = '\0';
    yaml_check_tokens(&converter, text, length);
    if (!yaml_parser_initialize(&p))
        abort();
    yaml_parser_set_input_string(&p, (const unsigned char *)text, length);
    while (more && !*error) {
        json_t *value = NULL;

        if (!yaml_parser_load(&p, &converter.doc)) {
            yaml_fail(&converter, &p.problem_mark, p.problem ? p.problem : "not YAML");
            break;
        }
        more = yaml_document_get_root_node(&converter.doc) != NULL;
        if (more)
            value = yaml_convert_node(&converter, 1, 0); /* the root is the first node */
        if (value && !json_is_null(value))
            json_array_append(all, value);
        json_decref(value);
        yaml_document_delete(&converter.doc);
    }
    yaml_parser_delete(&p);
    if (!*error)
        return all;
    json_decref(all);
    return NULL;
}

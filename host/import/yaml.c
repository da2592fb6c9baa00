/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the input tree from the documents that libyaml parses. Each use of an alias is a
 * copy, so that a value which one service has read is still unread in another service. */
#include <fnmatch.h>
#include <yaml.h>

#include "import/input.h"

#define TREE_BYTES_MAX (64u << 20)
#define DEPTH_MAX 64
#define MEMBERS_MAX 5000

bool input_reserve(struct import *import, size_t size)
{
    bool was_within = import->input_bytes <= TREE_BYTES_MAX;

    import->input_bytes += size;
    if (import->input_bytes <= TREE_BYTES_MAX)
        return true;
    if (was_within)
        import_report(
            import, NULL, DIFFERENCE_INVALID,
            "Aliases and variables expand to more than 64 MiB. Divide the file.");
    return false;
}

static struct input *input_append(struct input *parent, const char *key)
{
    struct nm_arena *arena = parent->import->arena;
    struct input *node = NM_GET(arena, struct input);

    node->import = parent->import;
    node->parent = parent;
    node->key =
        key ? nm_arena_str(arena, key) : nm_arena_printf(arena, "%u", parent->count);
    *(parent->last ? &parent->last->next : &parent->first) = node;
    parent->count++;
    return parent->last = node;
}

static bool input_fail(struct input *node, const char *remedy)
{
    input_reject(node, remedy);
    return false;
}

/* Returns a number as Compose passes it to a container: 0x10 is 16, and 1.10 is 1.1.
 * Returns `text` itself if that form is uncertain, and NULL if it is not a number. */
static const char *number_normalize(struct nm_arena *arena, const char *text)
{
    char digits[64], *end = digits;
    long long integer;
    double real;

    if (strlen(text) >= sizeof digits || !strchr(DIGITS "+-.", *text))
        return NULL;
    if (nm_has_prefix(text, "0o") && (!text[2] || text[2 + strspn(text + 2, "01234567")]))
        return NULL;
    for (const char *at = text; *at; at++)
        if (*at != '_' && !(at == text + 1 && nm_has_prefix(text, "0o")))
            *end++ = *at;
    *end = '\0';
    if (strstr(text, "._") ||
        (*digits == '-' && !digits[1 + strspn(digits + 1, "0")] && digits[1]))
        return text;
    errno = 0;
    integer = strtoll(digits, &end, 0);
    if (!*end)
        return errno ? text : nm_arena_printf(arena, "%lld", integer);
    if (digits[strspn(digits, DIGITS "+-.eE")] || nm_parse_f64(digits, &real) < 0)
        return NULL;
    if (real <= -1e6 || real >= 1e6 || strlen(digits) > 15)
        return text;
    return nm_arena_printf(arena, "%.15g", real);
}

static bool word_is(const char *text, const char *lower, const char *title,
                    const char *upper)
{
    return nm_streq(text, lower) || nm_streq(text, title) || nm_streq(text, upper);
}

/* Returns true for dates and unusual numbers, which Compose prints in another form. */
static bool text_is_ambiguous(const char *text)
{
    text += *text == '-' || *text == '+';
    if (strspn(text, DIGITS) == 4)
        return fnmatch("-[01][0-9]-[0-9]*", text + 4, 0) == 0 ||
               fnmatch("-[1-9]-[0-9]*", text + 4, 0) == 0;
    return fnmatch("0[bBoO]?*", text, 0) == 0 && !text[2 + strspn(text + 2, "01234567_")];
}

static bool scalar_load(struct input *node, const yaml_node_t *source)
{
    const char *text = (const char *)source->data.scalar.value, *number;
    size_t length = source->data.scalar.length;

    if (!input_reserve(node->import, length))
        return false;
    if (!input_is_text(text, length))
        return input_fail(node, "Remove the control characters.");
    node->kind = INPUT_SCALAR;
    node->text = nm_arena_str(node->import->arena, text);
    if (source->data.scalar.style != YAML_PLAIN_SCALAR_STYLE)
        return true;
    if (!*text || nm_streq(text, "~") || word_is(text, "null", "Null", "NULL")) {
        node->kind = INPUT_NULL;
    } else if (word_is(text, "true", "True", "TRUE")) {
        node->text = "true";
    } else if (word_is(text, "false", "False", "FALSE")) {
        node->text = "false";
    } else if ((number = number_normalize(node->import->arena, node->text))) {
        node->is_ambiguous = number == node->text;
        node->text = number;
        node->is_number = true;
    } else {
        node->is_ambiguous = text_is_ambiguous(text);
    }
    return true;
}

static bool node_load(struct input *node, yaml_document_t *document, int id, int depth);

/* Returns a member like input_member(), but does not mark it as found. */
static struct input *map_peek_member(const struct input *map, const char *key)
{
    struct input *member = map->first;

    while (member && !nm_streq(member->key, key))
        member = member->next;
    return member;
}

/* Sets precedes_merge in the members after `before`, up to `last`. If `before` is NULL,
 * the range begins with the first member. */
static void map_mark_members(struct input *map, struct input *before,
                             const struct input *last, bool precedes_merge)
{
    for (struct input *member = before; member != last;) {
        member = member ? member->next : map->first;
        member->precedes_merge = precedes_merge;
    }
}

static bool scalar_is_equal(const struct input *node, const yaml_node_t *source)
{
    return node->kind == INPUT_SCALAR && source->type == YAML_SCALAR_NODE &&
           nm_streq(node->text, (const char *)source->data.scalar.value);
}

static bool node_is_plain(const yaml_node_t *node)
{
    return node->type == YAML_SCALAR_NODE &&
           node->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
}

/* Returns true if the key of a pair can be the rest of the previous value, as in {a: b,c}
 * and {a: b, c}. An empty value begins at the next comma or brace. */
static bool pair_continues_value(yaml_document_t *document, const yaml_node_pair_t *pair)
{
    const yaml_node_t *previous = yaml_document_get_node(document, pair[-1].value),
                      *key = yaml_document_get_node(document, pair->key),
                      *value = yaml_document_get_node(document, pair->value);
    bool lacks_blank = key->start_mark.index == previous->end_mark.index + 1;
    bool lacks_colon = value->start_mark.index < key->end_mark.index + strlen(": ");

    return node_is_plain(previous) && previous->data.scalar.length &&
           key->start_mark.line == previous->end_mark.line &&
           (lacks_blank || lacks_colon) && node_is_plain(value) &&
           !value->data.scalar.length;
}

/* Adds the members of a mapping, and then those of its merge key "<<" that are missing.
 */
static bool map_load(struct input *map, yaml_document_t *document, int id, int depth,
                     bool is_merged)
{
    const yaml_node_t *source = yaml_document_get_node(document, id);
    struct input *last_of_caller = map->last, *last_before_merge = map->last;
    int merged = 0;

    if (depth > DEPTH_MAX || source->type == YAML_SCALAR_NODE)
        return input_fail(map, "The value of << must be another map, or a list of maps.");
    if (!input_reserve(map->import, sizeof *map))
        return false;
    if (source->type == YAML_SEQUENCE_NODE) {
        for (const int *item = source->data.sequence.items.start;
             item < source->data.sequence.items.top; item++)
            if (!map_load(map, document, *item, depth + 1, true))
                return false;
        return true;
    }
    for (const yaml_node_pair_t *pair = source->data.mapping.pairs.start;
         pair < source->data.mapping.pairs.top; pair++) {
        const yaml_node_t *key = yaml_document_get_node(document, pair->key);
        const char *name = (const char *)key->data.scalar.value;
        struct input *member;

        if (key->type != YAML_SCALAR_NODE ||
            !input_is_text(name, key->data.scalar.length))
            return input_fail(
                map,
                "Each key must be a text. If the file is a template, render it first.");
        /* The report and the job file show keys. */
        if (pair > source->data.mapping.pairs.start &&
            pair_continues_value(document, pair))
            return input_fail(map, "A comma ends a value here, and a name without a "
                                   "value follows. Put the whole value in quotes.");
        if (!input_reserve(map->import, key->data.scalar.length + map->count))
            return false;
        member = map_peek_member(map, name);
        if (nm_streq(name, "<<") && !merged) {
            merged = pair->value;
            last_before_merge = map->last;
        } else if (!member) {
            if (!node_load(input_append(map, name), document, pair->value, depth + 1))
                return false;
        } else if (!is_merged) {
            return input_fail(member, "Write this key only once.");
        } else if (member->precedes_merge) {
            member->is_merged_again |=
                !scalar_is_equal(member, yaml_document_get_node(document, pair->value));
        }
    }
    map_mark_members(map, last_of_caller, last_before_merge, true);
    if (merged && !map_load(map, document, merged, depth + 1, true))
        return false;
    map_mark_members(map, last_of_caller, last_before_merge, false);
    return true;
}

static bool node_load(struct input *node, yaml_document_t *document, int id, int depth)
{
    const yaml_node_t *source = yaml_document_get_node(document, id);
    const char *tag = (const char *)source->tag;

    node->line = (unsigned)source->start_mark.line + 1;
    if (!input_reserve(node->import, sizeof *node))
        return false;
    if (depth > DEPTH_MAX || node->parent->count > MEMBERS_MAX)
        return input_fail(node, "The limits are 64 levels, and 5000 items in each.");
    if (nm_streq(tag, "!reset") || nm_streq(tag, "!override")) {
        input_report(node, DIFFERENCE_MERGE_TAG);
        return false;
    }
    if (!nm_has_prefix(tag, "tag:yaml.org,") || nm_has_suffix(tag, ":binary"))
        return input_fail(node, "Remove the tag, and write the value itself.");
    if (source->type == YAML_SCALAR_NODE)
        return scalar_load(node, source);
    if (source->type == YAML_MAPPING_NODE) {
        node->kind = INPUT_MAP;
        return map_load(node, document, id, depth, false);
    }
    node->kind = INPUT_LIST;
    for (const int *item = source->data.sequence.items.start;
         item < source->data.sequence.items.top; item++)
        if (!node_load(input_append(node, NULL), document, *item, depth + 1))
            return false;
    return true;
}

/* Gives each scalar with a written tag the style that has the same meaning. A document
 * has the tag !!str on all other scalars, too, so only the events show the difference. */
static void document_apply_tags(yaml_document_t *document, yaml_parser_t *events)
{
    yaml_node_t *node = document->nodes.start;
    yaml_event_t event;

    while (node < document->nodes.top) {
        if (node->type != YAML_SCALAR_NODE) {
            node++;
            continue;
        }
        if (!yaml_parser_parse(events, &event))
            abort(); /* the text was already parsed, so only memory can be missing */
        if (event.type == YAML_SCALAR_EVENT) {
            if (event.data.scalar.tag)
                node->data.scalar.style = nm_streq((const char *)node->tag, YAML_STR_TAG)
                                              ? YAML_SINGLE_QUOTED_SCALAR_STYLE
                                              : YAML_PLAIN_SCALAR_STYLE;
            node++;
        }
        yaml_event_delete(&event);
    }
}

static void parser_init(yaml_parser_t *parser, const char *text)
{
    if (!yaml_parser_initialize(parser))
        abort();
    yaml_parser_set_input_string(parser, (const unsigned char *)text, strlen(text));
}

struct input *input_parse(struct import *import, const char *text)
{
    struct input *documents = NM_GET(import->arena, struct input);
    bool is_valid = true, has_more = true;
    yaml_parser_t parser, events;

    *documents = (struct input){ .import = import, .kind = INPUT_LIST, .key = "" };
    parser_init(&parser, text);
    parser_init(&events, text);
    while (is_valid && has_more) {
        yaml_document_t document;
        const yaml_node_t *root;

        if (!yaml_parser_load(&parser, &document)) {
            documents->line = (unsigned)parser.problem_mark.line + 1;
            is_valid = input_fail(
                documents,
                nm_arena_printf(import->arena,
                                "The file is not valid YAML: %s in column %zu.",
                                nm_s(parser.problem), parser.problem_mark.column + 1));
            break;
        }
        document_apply_tags(&document, &events);
        root = yaml_document_get_root_node(&document);
        has_more = root != NULL;
        if (root && (root->type != YAML_SCALAR_NODE || root->data.scalar.length))
            is_valid = node_load(input_append(documents, ""), &document, 1, 0);
        yaml_document_delete(&document);
    }
    yaml_parser_delete(&parser);
    yaml_parser_delete(&events);
    return is_valid ? documents : NULL;
}

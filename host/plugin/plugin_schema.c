/* SPDX-License-Identifier: Apache-2.0 */
/* Handles the schemas of plugins: checks them, transfers them from the worker to the
 * agent, and decodes settings with their defaults. The agent rebuilds each schema with
 * new offsets. */
#include "plugin/plugin.h"
#include "plugin/protocol.h"

/* Returns the size of a member in bytes, or 0 if plugins cannot use the kind. */
static uint32_t kind_get_size(uint32_t kind)
{
    switch (kind) {
    case NOMAD_BOOL:
        return sizeof(bool);
    case NOMAD_INT:
    case NOMAD_UINT:
        return sizeof(int64_t);
    case NOMAD_FLOAT:
        return sizeof(double);
    case NOMAD_DURATION:
        return sizeof(nomad_duration);
    case NOMAD_STRING:
        return sizeof(const char *);
    case NOMAD_STRINGS:
        return sizeof(nomad_strings);
    case NOMAD_MAP:
        return sizeof(nomad_map);
    case NOMAD_BLOCK:
        return sizeof(void *);
    case NOMAD_BLOCKS:
        return sizeof(nomad_blocks);
    case NOMAD_ANY:
        return sizeof(nomad_any);
    default:
        return 0;
    }
}

static const struct nomad_field *schema_get_field(const struct nomad_schema *schema,
                                                  uint32_t index)
{
    return (const struct nomad_field *)((const char *)schema->fields +
                                        (size_t)index * schema->field_size);
}

static int schema_check(const struct nomad_schema *schema, int depth,
                        struct nm_error *error);
static struct nm_value *value_parse_default(struct nm_arena *arena, const char *text);

/* Checks that a field's default is a valid value for the field. Otherwise every task
 * would fail, or get a different value. */
static int field_check_default(const struct nomad_schema *schema,
                               const struct nomad_field *field, struct nm_error *error)
{
    const struct nomad_schema one = { .size = sizeof one,
                                      .object_size = schema->object_size,
                                      .field_size = schema->field_size,
                                      .n = 1,
                                      .name = schema->name,
                                      .fields = field };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    struct nm_error err = { 0 };
    struct nm_value *value;

    if (nm_empty(field->dflt))
        return 0;
    arena = nm_arena_new();
    value = nm_value_map(arena);
    nm_value_put(arena, value, field->name, value_parse_default(arena, field->dflt));
    if (nm_value_decode(&one, nm_new_(&one, arena), value, NM_NAMES_HCL, arena, &err) ==
        0)
        return 0;
    return nm_fail(error, -EINVAL, "the default %s is invalid: %s", field->dflt,
                   err.what);
}

static int schema_check_field(const struct nomad_schema *schema, uint32_t index,
                              int depth, struct nm_error *error)
{
    const struct nomad_field *field = schema_get_field(schema, index);
    uint32_t size = kind_get_size(field->kind), align = size > 8 ? 8 : size;
    bool block = field->kind == NOMAD_BLOCK || field->kind == NOMAD_BLOCKS;
    int r;

    if (nm_empty(field->name))
        return nm_fail(error, -EINVAL, "row %u has no name", index);
    if (field->flags & NOMAD_WHOLE && (schema->n != 1 || field->kind != NOMAD_ANY))
        return nm_fail(error, -EINVAL,
                       "'%s' represents the whole block, so it must be the only row and "
                       "have the kind ANY",
                       field->name);
    if (!size)
        r = nm_fail(error, -EINVAL, "kind %u is not available to plugins", field->kind);
    else if (field->flags >> 8)
        r = nm_fail(error, -EINVAL, "some of the flags %#x are not available to plugins",
                    field->flags);
    else if (field->offset % align || field->offset > schema->object_size ||
             size > schema->object_size - field->offset)
        r = nm_fail(error, -EINVAL, "offset %u is outside of the struct of %u bytes",
                    field->offset, schema->object_size);
    else if (block && !field->sub)
        r = nm_fail(error, -EINVAL, "the block has no schema");
    else
        r = block ? schema_check(field->sub, depth + 1, error)
                  : field_check_default(schema, field, error);
    return r < 0 ? nm_error_prepend(error, field->name) : 0;
}

static int schema_check(const struct nomad_schema *schema, int depth,
                        struct nm_error *error)
{
    if (depth > NM_DEPTH_MAX / 4)
        return nm_fail(error, -EINVAL, "blocks are nested more than %d levels deep",
                       NM_DEPTH_MAX / 4);
    if (schema->size < sizeof(struct nomad_schema) ||
        schema->field_size < offsetof(struct nomad_field, doc) + sizeof(const char *) ||
        schema->field_size > 4096 || schema->field_size % sizeof(void *))
        return nm_fail(
            error, -EINVAL,
            "the schema has invalid sizes: struct of %u bytes, rows of %u bytes",
            schema->size, schema->field_size);
    if (schema->n > PW_ROWS_MAX || schema->object_size > PW_OBJECT_MAX ||
        (schema->n && !schema->fields))
        return nm_fail(error, -EINVAL,
                       "the schema has %u rows and a struct of %u bytes; the limits are "
                       "%u rows and %u bytes",
                       schema->n, schema->object_size, PW_ROWS_MAX, PW_OBJECT_MAX);
    if (!schema->n && schema->fields)
        return nm_fail(error, -EINVAL, "a schema without rows must set 'fields' to NULL");
    for (uint32_t i = 0; i < schema->n; i++) {
        int r = schema_check_field(schema, i, depth, error);
        if (r < 0)
            return r;
        for (uint32_t k = 0; k < i; k++)
            if (!strcmp(schema_get_field(schema, k)->name,
                        schema_get_field(schema, i)->name))
                return nm_fail(error, -EINVAL, "two rows have the name '%s'",
                               schema_get_field(schema, i)->name);
    }
    return 0;
}

int pw_schema_check(const struct nomad_schema *schema, struct nm_error *reterr)
{
    return schema_check(schema, 0, reterr);
}

struct pw_schema *pw_schema_pack(struct nm_arena *arena,
                                 const struct nomad_schema *schema)
{
    struct pw_schema *m = NM_GET(arena, struct pw_schema);

    m->name = nm_s(schema->name);
    m->fields.v = NM_GET_N(arena, schema->n + 1, void *);
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = schema_get_field(schema, i);
        struct pw_field *w = NM_GET(arena, struct pw_field);
        *w = (struct pw_field){
            field->kind,       field->flags,     field->name, nm_s(field->api),
            nm_s(field->dflt), nm_s(field->doc), NULL
        };
        if (field->kind == NOMAD_BLOCK || field->kind == NOMAD_BLOCKS)
            w->sub = pw_schema_pack(arena, field->sub); /* the depth was checked before */
        m->fields.v[m->fields.n++] = w;
    }
    return m;
}

static int schema_unpack(struct nm_arena *arena, const struct pw_schema *schema,
                         const struct nomad_schema **ret, int depth,
                         struct nm_error *error)
{
    struct nomad_schema *s = NM_GET(arena, struct nomad_schema);
    struct nomad_field *rows = NM_GET_N(arena, schema->fields.n + 1, struct nomad_field);
    uint32_t at = 0;

    if (depth > NM_DEPTH_MAX / 4 || schema->fields.n > PW_ROWS_MAX)
        return nm_fail(error, -EINVAL, "the description of '%s' is too large",
                       schema->name);
    for (uint32_t i = 0; i < schema->fields.n; i++) {
        const struct pw_field *field = schema->fields.v[i];
        uint32_t size = field && field->kind > 0 && field->kind <= NOMAD_ANY
                            ? kind_get_size((uint32_t)field->kind)
                            : 0;
        bool block = size && (field->kind == NOMAD_BLOCK || field->kind == NOMAD_BLOCKS);
        if (!size || nm_empty(field->name) || (block && !field->sub))
            return nm_fail(error, -EINVAL, "row %u of '%s' is invalid", i, schema->name);
        rows[i] = (struct nomad_field){
            .size = sizeof *rows,
            .kind = (uint16_t)field->kind,
            .flags = (uint16_t)field->flags,
            .offset = at,
            .name = field->name,
            .api = nm_empty(field->api) ? NULL : field->api,
            .dflt = nm_empty(field->dflt) ? NULL : field->dflt,
            .doc = field->doc,
        };
        at += (size + 7) & ~7u;
        if (block) {
            int r = schema_unpack(arena, field->sub, &rows[i].sub, depth + 1, error);
            if (r < 0)
                return r;
        }
    }
    *s = (struct nomad_schema){ .size = sizeof *s,
                                .object_size = at ? at : 8,
                                .field_size = sizeof *rows,
                                .n = schema->fields.n,
                                .name = schema->name,
                                .fields = rows };
    *ret = s;
    return 0;
}

int pw_schema_unpack(struct nm_arena *arena, const struct pw_schema *schema,
                     const struct nomad_schema **ret, struct nm_error *reterr)
{
    return schema_unpack(arena, schema, ret, 0, reterr);
}

/* ---- defaults ---------------------------------------------------------------------- */
/* Parses a default: an HCL literal, which is JSON except for a bare word. */
static struct nm_value *value_parse_default(struct nm_arena *arena, const char *text)
{
    struct nm_value *value;

    if (nm_value_from_json(arena, text, strlen(text), &value, NM_UNREAD) < 0)
        value = nm_value_str(arena, text);
    return value;
}

static struct nm_value *value_add_defaults(const struct nomad_schema *schema,
                                           const struct nm_value *value,
                                           struct nm_arena *arena, int depth);

static const struct nomad_field *schema_get_label_field(const struct nomad_schema *schema)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema_get_field(schema, i)->flags & NOMAD_LABEL)
            return schema_get_field(schema, i);
    return NULL;
}

/* Adds defaults to a block, a list of blocks, or a map from labels to blocks, such as {
 * "/data": [ { } ] }, which is how job files represent labeled blocks. The label becomes
 * a member of its block. */
static struct nm_value *value_add_defaults_to_blocks(const struct nomad_schema *schema,
                                                     const struct nm_value *value,
                                                     struct nm_arena *arena, int depth)
{
    const struct nomad_field *label = schema_get_label_field(schema);
    struct nm_value *out;

    if (value->type == NM_MAP && (!label || nm_value_get(value, label->name)))
        return value_add_defaults(schema, value, arena, depth + 1);
    if (value->type != NM_MAP && value->type != NM_LIST)
        return nm_value_copy(arena, value); /* the decoder reports the error */
    out = nm_value_list(arena);
    for (size_t i = 0; i < value->n; i++) {
        const struct nm_value *body = value->v[i];
        struct nm_value *one;

        if (value->type == NM_MAP && body->type == NM_LIST && body->n == 1)
            body = body->v[0];
        one = value->type == NM_LIST || body->type != NM_MAP
                  ? value_add_defaults_to_blocks(schema, body, arena, depth)
                  : value_add_defaults(schema, body, arena, depth + 1);
        if (value->type == NM_MAP && one->type == NM_MAP)
            nm_value_put(arena, one, label->name, nm_value_str(arena, value->k[i]));
        nm_value_add(arena, out, one);
    }
    return out;
}

/* Returns the map with defaults for missing members, also inside blocks. */
static struct nm_value *value_add_defaults(const struct nomad_schema *schema,
                                           const struct nm_value *value,
                                           struct nm_arena *arena, int depth)
{
    struct nm_value *out = nm_value_map(arena);

    for (size_t i = 0; value && i < value->n; i++)
        nm_value_put(arena, out, value->k[i], value->v[i]);
    for (uint32_t i = 0; i < schema->n && depth < NM_DEPTH_MAX / 4; i++) {
        const struct nomad_field *field = schema_get_field(schema, i);
        struct nm_value *have = nm_value_get(out, field->name);

        /* As in Nomad's drivers, the duration "" is not set. */
        if (field->kind == NOMAD_DURATION && have && have->type == NM_STRING &&
            !*have->s) {
            have = nm_value_null(arena);
            nm_value_put(arena, out, field->name, have);
        }
        if (field->dflt && (!have || have->type == NM_NULL))
            nm_value_put(arena, out, field->name,
                         value_parse_default(arena, field->dflt));
        else if (have && (field->kind == NOMAD_BLOCK || field->kind == NOMAD_BLOCKS)) {
            struct nm_value *blocks =
                value_add_defaults_to_blocks(field->sub, have, arena, depth);
            bool only =
                field->kind == NOMAD_BLOCK && blocks->type == NM_LIST && blocks->n == 1;
            nm_value_put(arena, out, field->name, only ? blocks->v[0] : blocks);
        }
    }
    return out;
}

/* Resets members that contain ${...} and whose type is not string to their defaults,
 * because their value is known only when the task starts. `value` is a map with defaults,
 * or a list of them. */
static void value_remove_interpolations(const struct nomad_schema *schema,
                                        struct nm_value *value, struct nm_arena *arena)
{
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        value_remove_interpolations(schema, value->v[i], arena);
    for (uint32_t i = 0; value->type == NM_MAP && i < schema->n; i++) {
        const struct nomad_field *field = schema_get_field(schema, i);
        struct nm_value *have = nm_value_get(value, field->name);

        if (have && have->type == NM_STRING && field->kind <= NOMAD_DURATION &&
            strstr(have->s, "${"))
            nm_value_put(arena, value, field->name,
                         field->dflt ? value_parse_default(arena, field->dflt)
                                     : nm_value_null(arena));
        else if (have && field->sub)
            value_remove_interpolations(field->sub, have, arena);
    }
}

static int config_decode(const struct nomad_schema *schema, const struct nm_value *value,
                         bool open, struct nm_arena *arena, void **ret,
                         struct nm_error *reterr)
{
    void *obj = nm_new_(schema, arena);
    struct nm_value *all;
    int r;

    if (value && value->type != NM_MAP && value->type != NM_NULL)
        return nm_fail(reterr, -EINVAL, "a block is expected here");
    if (schema->n == 1 && schema->fields->flags & NOMAD_WHOLE) {
        struct nm_value *whole = nm_value_map(arena);

        nm_value_put(arena, whole, schema->fields->name,
                     value && value->type == NM_MAP ? nm_value_copy(arena, value)
                                                    : nm_value_map(arena));
        value = whole;
    }
    all = value_add_defaults(schema, value && value->type == NM_MAP ? value : NULL, arena,
                             0);
    if (open)
        value_remove_interpolations(schema, all, arena);
    r = nm_value_decode(schema, obj, all, NM_NAMES_HCL, arena, reterr);
    if (r == 0)
        *ret = obj;
    return r;
}

int pw_config_decode(const struct nomad_schema *schema, const struct nm_value *value,
                     struct nm_arena *arena, void **ret, struct nm_error *reterr)
{
    return config_decode(schema, value, false, arena, ret, reterr);
}

int pw_config_decode_unresolved(const struct nomad_schema *schema,
                                const struct nm_value *value, struct nm_arena *arena,
                                void **ret, struct nm_error *reterr)
{
    return config_decode(schema, value, true, arena, ret, reterr);
}

/* ---- configuration of tasks -------------------------------------------------------- */
static bool schema_has_field(const struct nomad_schema *schema, const char *name)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (!strcmp(schema_get_field(schema, i)->name, name))
            return true;
    return false;
}

/* Appends advice to the error if the configuration has unknown keys that come from other
 * tools (config_advice.tbl.h). */
static void error_add_advice(struct nm_error *error, const struct nomad_schema *schema,
                             const struct nm_value *config)
{
    static const struct {
        const char *advice, *keys[8];
    } rows[] = {
#define A(advice, ...) { advice, { __VA_ARGS__ } },
#include "plugin/config_advice.tbl.h"
#undef A
    };

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        size_t n = strlen(error->what);
        const char *lead = ". Instead of";

        for (size_t k = 0; k < NM_COUNT(rows[i].keys) && rows[i].keys[k]; k++) {
            const char *key = rows[i].keys[k];

            if (!nm_value_get(config, key) || schema_has_field(schema, key))
                continue;
            snprintf(error->what + n, sizeof error->what - n, "%s '%s'", lead, key);
            n = strlen(error->what);
            lead = " and";
        }
        if (*lead == ' ')
            snprintf(error->what + n, sizeof error->what - n, ", %s", rows[i].advice);
    }
}

int plugin_task_review(const struct nomad_schema *schema, const struct nm_value *config,
                       struct nm_arena *arena, struct nm_error *reterr)
{
    void *obj;
    int r = config_decode(schema, config, true, arena, &obj, reterr);

    if (r < 0)
        error_add_advice(reterr, schema, config);
    return r;
}

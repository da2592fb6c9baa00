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

static const struct nomad_field *schema_get_field(const struct nomad_schema *s,
                                                  uint32_t i)
{
    return (const struct nomad_field *)((const char *)s->fields +
                                        (size_t)i * s->field_size);
}

static int schema_check(const struct nomad_schema *s, int depth, struct nm_error *e);
static struct nm_value *value_parse_default(struct nm_arena *a, const char *text);

/* Checks that a field's default is a valid value for the field. Otherwise every task
 * would fail, or get a different value. */
static int field_check_default(const struct nomad_schema *s, const struct nomad_field *f,
                               struct nm_error *e)
{
    const struct nomad_schema one = { .size = sizeof one,
                                      .object_size = s->object_size,
                                      .field_size = s->field_size,
                                      .n = 1,
                                      .name = s->name,
                                      .fields = f };
    _cleanup_(nm_arena_freep) struct nm_arena *a = NULL;
    struct nm_error err = { 0 };
    struct nm_value *v;

    if (nm_empty(f->dflt))
        return 0;
    a = nm_arena_new();
    v = nm_value_map(a);
    nm_value_put(a, v, f->name, value_parse_default(a, f->dflt));
    if (nm_value_decode(&one, nm_new_(&one, a), v, NM_NAMES_HCL, a, &err) == 0)
        return 0;
    return nm_fail(e, -EINVAL, "the default %s is invalid: %s", f->dflt, err.what);
}

static int schema_check_field(const struct nomad_schema *s, uint32_t i, int depth,
                              struct nm_error *e)
{
    const struct nomad_field *f = schema_get_field(s, i);
    uint32_t size = kind_get_size(f->kind), align = size > 8 ? 8 : size;
    bool block = f->kind == NOMAD_BLOCK || f->kind == NOMAD_BLOCKS;
    int r;

    if (nm_empty(f->name))
        return nm_fail(e, -EINVAL, "row %u has no name", i);
    if (f->flags & NOMAD_WHOLE && (s->n != 1 || f->kind != NOMAD_ANY))
        return nm_fail(e, -EINVAL,
                       "'%s' represents the whole block, so it must be the only row and "
                       "have the kind ANY",
                       f->name);
    if (!size)
        r = nm_fail(e, -EINVAL, "kind %u is not available to plugins", f->kind);
    else if (f->flags >> 8)
        r = nm_fail(e, -EINVAL, "some of the flags %#x are not available to plugins",
                    f->flags);
    else if (f->offset % align || f->offset > s->object_size ||
             size > s->object_size - f->offset)
        r = nm_fail(e, -EINVAL, "offset %u is outside of the struct of %u bytes",
                    f->offset, s->object_size);
    else if (block && !f->sub)
        r = nm_fail(e, -EINVAL, "the block has no schema");
    else
        r = block ? schema_check(f->sub, depth + 1, e) : field_check_default(s, f, e);
    return r < 0 ? nm_error_prepend(e, f->name) : 0;
}

static int schema_check(const struct nomad_schema *s, int depth, struct nm_error *e)
{
    if (depth > NM_DEPTH_MAX / 4)
        return nm_fail(e, -EINVAL, "blocks are nested more than %d levels deep",
                       NM_DEPTH_MAX / 4);
    if (s->size < sizeof(struct nomad_schema) ||
        s->field_size < offsetof(struct nomad_field, doc) + sizeof(const char *) ||
        s->field_size > 4096 || s->field_size % sizeof(void *))
        return nm_fail(
            e, -EINVAL,
            "the schema has invalid sizes: struct of %u bytes, rows of %u bytes", s->size,
            s->field_size);
    if (s->n > PW_ROWS_MAX || s->object_size > PW_OBJECT_MAX || (s->n && !s->fields))
        return nm_fail(e, -EINVAL,
                       "the schema has %u rows and a struct of %u bytes; the limits are "
                       "%u rows and %u bytes",
                       s->n, s->object_size, PW_ROWS_MAX, PW_OBJECT_MAX);
    if (!s->n && s->fields)
        return nm_fail(e, -EINVAL, "a schema without rows must set 'fields' to NULL");
    for (uint32_t i = 0; i < s->n; i++) {
        int r = schema_check_field(s, i, depth, e);
        if (r < 0)
            return r;
        for (uint32_t k = 0; k < i; k++)
            if (!strcmp(schema_get_field(s, k)->name, schema_get_field(s, i)->name))
                return nm_fail(e, -EINVAL, "two rows have the name '%s'",
                               schema_get_field(s, i)->name);
    }
    return 0;
}

int pw_schema_check(const struct nomad_schema *s, struct nm_error *reterr)
{
    return schema_check(s, 0, reterr);
}

struct pw_schema *pw_schema_pack(struct nm_arena *a, const struct nomad_schema *s)
{
    struct pw_schema *m = NM_GET(a, struct pw_schema);

    m->name = nm_s(s->name);
    m->fields.v = NM_GET_N(a, s->n + 1, void *);
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = schema_get_field(s, i);
        struct pw_field *w = NM_GET(a, struct pw_field);
        *w = (struct pw_field){ f->kind,       f->flags,     f->name, nm_s(f->api),
                                nm_s(f->dflt), nm_s(f->doc), NULL };
        if (f->kind == NOMAD_BLOCK || f->kind == NOMAD_BLOCKS)
            w->sub = pw_schema_pack(a, f->sub); /* the depth was checked before */
        m->fields.v[m->fields.n++] = w;
    }
    return m;
}

static int schema_unpack(struct nm_arena *a, const struct pw_schema *m,
                         const struct nomad_schema **ret, int depth, struct nm_error *e)
{
    struct nomad_schema *s = NM_GET(a, struct nomad_schema);
    struct nomad_field *rows = NM_GET_N(a, m->fields.n + 1, struct nomad_field);
    uint32_t at = 0;

    if (depth > NM_DEPTH_MAX / 4 || m->fields.n > PW_ROWS_MAX)
        return nm_fail(e, -EINVAL, "the description of '%s' is too large", m->name);
    for (uint32_t i = 0; i < m->fields.n; i++) {
        const struct pw_field *w = m->fields.v[i];
        uint32_t size = w && w->kind > 0 && w->kind <= NOMAD_ANY
                            ? kind_get_size((uint32_t)w->kind)
                            : 0;
        bool block = size && (w->kind == NOMAD_BLOCK || w->kind == NOMAD_BLOCKS);
        if (!size || nm_empty(w->name) || (block && !w->sub))
            return nm_fail(e, -EINVAL, "row %u of '%s' is invalid", i, m->name);
        rows[i] = (struct nomad_field){
            .size = sizeof *rows,
            .kind = (uint16_t)w->kind,
            .flags = (uint16_t)w->flags,
            .offset = at,
            .name = w->name,
            .api = nm_empty(w->api) ? NULL : w->api,
            .dflt = nm_empty(w->dflt) ? NULL : w->dflt,
            .doc = w->doc,
        };
        at += (size + 7) & ~7u;
        if (block) {
            int r = schema_unpack(a, w->sub, &rows[i].sub, depth + 1, e);
            if (r < 0)
                return r;
        }
    }
    *s = (struct nomad_schema){ .size = sizeof *s,
                                .object_size = at ? at : 8,
                                .field_size = sizeof *rows,
                                .n = m->fields.n,
                                .name = m->name,
                                .fields = rows };
    *ret = s;
    return 0;
}

int pw_schema_unpack(struct nm_arena *a, const struct pw_schema *m,
                     const struct nomad_schema **ret, struct nm_error *reterr)
{
    return schema_unpack(a, m, ret, 0, reterr);
}

/* ---- defaults ---------------------------------------------------------------------- */
/* Parses a default: an HCL literal, which is JSON except for a bare word. */
static struct nm_value *value_parse_default(struct nm_arena *a, const char *text)
{
    struct nm_value *v;

    if (nm_value_from_json(a, text, strlen(text), &v, NM_UNREAD) < 0)
        v = nm_value_str(a, text);
    return v;
}

static struct nm_value *value_add_defaults(const struct nomad_schema *s,
                                           const struct nm_value *v, struct nm_arena *a,
                                           int depth);

static const struct nomad_field *schema_get_label_field(const struct nomad_schema *s)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (schema_get_field(s, i)->flags & NOMAD_LABEL)
            return schema_get_field(s, i);
    return NULL;
}

/* Adds defaults to a block, a list of blocks, or a map from labels to blocks, such as {
 * "/data": [ { } ] }, which is how job files represent labeled blocks. The label becomes
 * a member of its block. */
static struct nm_value *value_add_defaults_to_blocks(const struct nomad_schema *s,
                                                     const struct nm_value *v,
                                                     struct nm_arena *a, int depth)
{
    const struct nomad_field *label = schema_get_label_field(s);
    struct nm_value *out;

    if (v->type == NM_MAP && (!label || nm_value_get(v, label->name)))
        return value_add_defaults(s, v, a, depth + 1);
    if (v->type != NM_MAP && v->type != NM_LIST)
        return nm_value_copy(a, v); /* the decoder reports the error */
    out = nm_value_list(a);
    for (size_t i = 0; i < v->n; i++) {
        const struct nm_value *body = v->v[i];
        struct nm_value *one;

        if (v->type == NM_MAP && body->type == NM_LIST && body->n == 1)
            body = body->v[0];
        one = v->type == NM_LIST || body->type != NM_MAP
                  ? value_add_defaults_to_blocks(s, body, a, depth)
                  : value_add_defaults(s, body, a, depth + 1);
        if (v->type == NM_MAP && one->type == NM_MAP)
            nm_value_put(a, one, label->name, nm_value_str(a, v->k[i]));
        nm_value_add(a, out, one);
    }
    return out;
}

/* Returns the map with defaults for missing members, also inside blocks. */
static struct nm_value *value_add_defaults(const struct nomad_schema *s,
                                           const struct nm_value *v, struct nm_arena *a,
                                           int depth)
{
    struct nm_value *out = nm_value_map(a);

    for (size_t i = 0; v && i < v->n; i++)
        nm_value_put(a, out, v->k[i], v->v[i]);
    for (uint32_t i = 0; i < s->n && depth < NM_DEPTH_MAX / 4; i++) {
        const struct nomad_field *f = schema_get_field(s, i);
        struct nm_value *have = nm_value_get(out, f->name);

        if (f->dflt && (!have || have->type == NM_NULL))
            nm_value_put(a, out, f->name, value_parse_default(a, f->dflt));
        else if (have && (f->kind == NOMAD_BLOCK || f->kind == NOMAD_BLOCKS)) {
            struct nm_value *blocks =
                value_add_defaults_to_blocks(f->sub, have, a, depth);
            bool only =
                f->kind == NOMAD_BLOCK && blocks->type == NM_LIST && blocks->n == 1;
            nm_value_put(a, out, f->name, only ? blocks->v[0] : blocks);
        }
    }
    return out;
}

/* Removes strings that contain ${...} from members whose type is not string, because
 * their value is known only when the task runs. `v` is a map with defaults. */
static void value_remove_interpolations(const struct nomad_schema *s, struct nm_value *v,
                                        struct nm_arena *a)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = schema_get_field(s, i);
        struct nm_value *have = nm_value_get(v, f->name);

        if (have && have->type == NM_STRING && f->kind <= NOMAD_DURATION &&
            strstr(have->s, "${"))
            nm_value_put(a, v, f->name, nm_value_null(a));
        else if (have && have->type == NM_MAP && f->sub)
            value_remove_interpolations(f->sub, have, a);
        for (size_t k = 0; have && have->type == NM_LIST && f->sub && k < have->n; k++)
            if (have->v[k]->type == NM_MAP)
                value_remove_interpolations(f->sub, have->v[k], a);
    }
}

static int config_decode(const struct nomad_schema *s, const struct nm_value *v,
                         bool open, struct nm_arena *a, void **ret,
                         struct nm_error *reterr)
{
    void *obj = nm_new_(s, a);
    struct nm_value *all;
    int r;

    if (v && v->type != NM_MAP && v->type != NM_NULL)
        return nm_fail(reterr, -EINVAL, "a block is expected here");
    if (s->n == 1 && s->fields->flags & NOMAD_WHOLE) {
        struct nm_value *whole = nm_value_map(a);

        nm_value_put(a, whole, s->fields->name,
                     v && v->type == NM_MAP ? nm_value_copy(a, v) : nm_value_map(a));
        v = whole;
    }
    all = value_add_defaults(s, v && v->type == NM_MAP ? v : NULL, a, 0);
    if (open)
        value_remove_interpolations(s, all, a);
    r = nm_value_decode(s, obj, all, NM_NAMES_HCL, a, reterr);
    if (r == 0)
        *ret = obj;
    return r;
}

int pw_config_decode(const struct nomad_schema *s, const struct nm_value *v,
                     struct nm_arena *a, void **ret, struct nm_error *reterr)
{
    return config_decode(s, v, false, a, ret, reterr);
}

/* ---- configuration of tasks -------------------------------------------------------- */
static bool schema_has_field(const struct nomad_schema *s, const char *name)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (!strcmp(schema_get_field(s, i)->name, name))
            return true;
    return false;
}

/* Appends advice to the error if the configuration has unknown keys that come from other
 * tools (config_advice.tbl.h). */
static void error_add_advice(struct nm_error *e, const struct nomad_schema *s,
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
        size_t n = strlen(e->what);
        const char *lead = ". Instead of";

        for (size_t k = 0; k < NM_COUNT(rows[i].keys) && rows[i].keys[k]; k++) {
            const char *key = rows[i].keys[k];

            if (!nm_value_get(config, key) || schema_has_field(s, key))
                continue;
            snprintf(e->what + n, sizeof e->what - n, "%s '%s'", lead, key);
            n = strlen(e->what);
            lead = " and";
        }
        if (*lead == ' ')
            snprintf(e->what + n, sizeof e->what - n, ", %s", rows[i].advice);
    }
}

int pw_task_config_check(const struct nomad_schema *s, const struct nm_value *config,
                         bool open, struct nm_arena *a, struct nm_error *reterr)
{
    void *obj;
    int r = config_decode(s, config, open, a, &obj, reterr);

    if (r < 0)
        error_add_advice(reterr, s, config);
    return r;
}

int plugin_task_review(const struct nomad_schema *s, const struct nm_value *config,
                       struct nm_arena *a, struct nm_error *reterr)
{
    return pw_task_config_check(s, config, true, a, reterr);
}

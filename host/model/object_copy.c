/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, copies and compares model objects of any type, using their schemas. */
#include "model/layout.h"
#include "model/walk.h"
#include "base/text/strings.h"

static const char empty[] = "";

void nm_member_init(const struct nomad_field *field, void *data)
{
    if (field->kind == NOMAD_STRING)
        *(const char **)data = empty;
    else if (field->kind == NM_K_TIME)
        *(struct nm_time *)data = (struct nm_time){ NM_TIME_ZERO_SEC, 0, -1 };
}

/* Completes an object that has the bytes of the blank object of its layout. */
static void blank_object_complete(const struct nomad_schema *schema,
                                  const struct nm_layout *layout, void *obj,
                                  struct nm_arena *arena)
{
    ((struct nm_head *)obj)->arena = arena;
    NM_FOR_EACH_ROW (i, layout->nested) {
        const struct nomad_field *field = &schema->fields[i];

        if (field->kind == NM_K_EMBED)
            nm_object_init(field->sub, NM_AT_OFFSET(obj, field), arena);
        else
            *(void **)NM_AT_OFFSET(obj, field) = nm_new_(field->sub, arena);
    }
}

void nm_object_init(const struct nomad_schema *schema, void *obj, struct nm_arena *arena)
{
    const struct nm_layout *layout = nm_layout_of(schema);

    if (layout) {
        blank_object_complete(schema, layout,
                              memcpy(obj, layout->blank, schema->object_size), arena);
        return;
    }
    for (uint32_t i = 0; i < schema->n; i++)
        nm_member_init(nm_row(schema, i), NM_AT_OFFSET(obj, nm_row(schema, i)));
}

void *nm_new_(const struct nomad_schema *schema, struct nm_arena *arena)
{
    const struct nm_layout *layout = nm_layout_of(schema);
    void *obj = layout ? nm_arena_mem(arena, layout->blank, schema->object_size)
                       : nm_arena_get(arena, schema->object_size);

    if (layout)
        blank_object_complete(schema, layout, obj, arena);
    else
        nm_object_init(schema, obj, arena);
    return obj;
}

void *nm_make_(const struct nomad_schema *schema)
{
    return nm_new_(schema, nm_arena_new());
}

const void *nm_ref_(const void *obj)
{
    if (obj)
        nm_arena_ref(nm_arena_of(obj));
    return obj;
}

void nm_unref(const void *obj)
{
    if (obj)
        nm_arena_unref(nm_arena_of(obj));
}

void nm_unrefp(void *pp)
{
    nm_unref(*(void **)pp);
}

/* ---- copying ----------------------------------------------------------------------- */
static void copy_strings(struct nm_arena *arena, nomad_strings *to,
                         const nomad_strings *from)
{
    if (!from->v)
        return;
    to->n = from->n;
    to->v = NM_GET_N(arena, nm_array_capacity(from->n), const char *);
    for (uint32_t i = 0; i < from->n; i++)
        to->v[i] = nm_arena_str(arena, from->v[i]);
}

static const char **copy_keys(struct nm_arena *arena, uint32_t n, const char *const *k)
{
    const char **out = NM_GET_N(arena, nm_array_capacity(n), const char *);

    for (uint32_t i = 0; i < n; i++)
        out[i] = nm_arena_str(arena, k[i]);
    return out;
}

static void **copy_objects(const struct nomad_schema *schema, struct nm_arena *arena,
                           uint32_t n, void *const *v)
{
    void **out = NM_GET_N(arena, nm_array_capacity(n), void *);

    for (uint32_t i = 0; i < n; i++)
        out[i] = v[i] ? nm_copy_(schema, v[i], arena) : NULL;
    return out;
}

static void copy_maps(const struct nomad_field *field, struct nm_arena *arena, void *to,
                      const void *from)
{
    const nomad_map *any = from; /* every map begins with its count and keys */
    uint32_t n = any->n;
    nomad_map *out = to;

    if (!any->k)
        return;
    out->n = n;
    out->k = copy_keys(arena, n, any->k);
    switch (field->kind) {
    case NOMAD_MAP:
        out->v = copy_keys(arena, n, any->v);
        break;
    case NM_K_INTMAP:
    case NM_K_UINTMAP:
    case NM_K_BOOLMAP:
    case NM_K_FLOATMAP:
        ((nm_int_map *)to)->v = NM_GET_N(arena, nm_array_capacity(n), int64_t);
        memcpy(((nm_int_map *)to)->v, ((const nm_int_map *)from)->v, n * sizeof(int64_t));
        break;
    case NM_K_STRINGSMAP:
        ((nm_strings_map *)to)->v = NM_GET_N(arena, nm_array_capacity(n), nomad_strings);
        for (uint32_t i = 0; i < n; i++)
            copy_strings(arena, &((nm_strings_map *)to)->v[i],
                         &((const nm_strings_map *)from)->v[i]);
        break;
    case NM_K_DICT:
        ((nm_dict *)to)->v =
            copy_objects(field->sub, arena, n, ((const nm_dict *)from)->v);
        break;
    default: /* NM_K_DICTLIST */
        ((nm_dict_list *)to)->v = NM_GET_N(arena, nm_array_capacity(n), nm_list);
        for (uint32_t i = 0; i < n; i++) {
            const nm_list *l = &((const nm_dict_list *)from)->v[i];
            ((nm_dict_list *)to)->v[i] =
                (nm_list){ l->n, copy_objects(field->sub, arena, l->n, l->v) };
        }
    }
}

static void copy_field(const struct nomad_field *field, uint32_t flags,
                       struct nm_arena *arena, void *to, const void *from)
{
    switch (field->kind) {
    case NOMAD_BOOL:
        *(bool *)to = *(const bool *)from;
        return;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_FLOAT:
    case NOMAD_DURATION:
        memcpy(to, from, 8);
        return;
    case NM_K_TIME:
        *(struct nm_time *)to = *(const struct nm_time *)from;
        return;
    case NOMAD_STRING: {
        const char *text = *(const char *const *)from;
        *(const char **)to = text && *text ? nm_arena_str(arena, text) : empty;
        return;
    }
    case NM_K_BYTES: {
        const nm_bytes *bytes = from;
        if (bytes->p)
            *(nm_bytes *)to =
                (nm_bytes){ bytes->n, nm_arena_mem(arena, bytes->p, bytes->n) };
        return;
    }
    case NOMAD_STRINGS:
        copy_strings(arena, to, from);
        return;
    case NM_K_INTS: {
        const nm_ints *numbers = from;
        if (numbers->v)
            *(nm_ints *)to =
                (nm_ints){ numbers->n, nm_arena_mem(arena, numbers->v,
                                                    numbers->n * sizeof *numbers->v) };
        return;
    }
    case NOMAD_ANY: {
        const char *json = ((const nomad_any *)from)->json;
        if (json)
            ((nomad_any *)to)->json = nm_arena_str(arena, json);
        return;
    }
    case NM_K_ANY:
        if (*(struct nm_value *const *)from)
            *(struct nm_value **)to =
                nm_value_copy(arena, *(struct nm_value *const *)from);
        return;
    case NOMAD_BLOCK: {
        void *sub = *(void *const *)from;
        if (sub && flags & NM_C_REF) {
            nm_arena_keep(arena, nm_arena_of(sub));
            *(void **)to = sub;
        } else if (sub) {
            *(void **)to = nm_copy_(field->sub, sub, arena);
        }
        return;
    }
    case NOMAD_BLOCKS: {
        const nm_list *l = from;
        if (l->v)
            *(nm_list *)to =
                (nm_list){ l->n, copy_objects(field->sub, arena, l->n, l->v) };
        return;
    }
    default:
        copy_maps(field, arena, to, from);
    }
}

/* Replaces the pointers in `to`, which has the bytes of `from`, by pointers to copies. */
static void copy_indirect_members(const struct nomad_schema *schema, void *to,
                                  const void *from, struct nm_arena *arena)
{
    const struct nm_layout *layout = nm_layout_of(schema);

    ((struct nm_head *)to)->arena = arena;
    NM_FOR_EACH_ROW (i, layout->indirect) {
        const struct nm_member *member = &layout->members[i];
        const struct nomad_field *field = &schema->fields[i];
        const void *source = NM_CAT_OFFSET(from, member);
        void *p = NM_AT_OFFSET(to, member);

        if (member->kind == NM_K_EMBED)
            copy_indirect_members(field->sub, p, source, arena);
        else if (member->flags & NM_C_VALUE && !*(void *const *)source)
            *(void **)p = nm_new_(field->sub, arena);
        else if (!nm_member_is_blank(member, source))
            copy_field(field, member->flags, arena, p, source);
        else if (member->kind == NOMAD_STRING)
            *(const char **)p = empty;
    }
}

void *nm_copy_(const struct nomad_schema *schema, const void *obj, struct nm_arena *arena)
{
    void *to;

    arena = arena ? arena : nm_arena_new();
    if (nm_layout_of(schema)) {
        to = nm_arena_mem(arena, obj, schema->object_size);
        copy_indirect_members(schema, to, obj, arena);
        return to;
    }
    to = nm_new_(schema, arena); /* an object of a plugin */
    for (uint32_t i = 0; i < schema->n; i++)
        copy_field(nm_row(schema, i), 0, arena, NM_AT_OFFSET(to, nm_row(schema, i)),
                   NM_CAT_OFFSET(obj, nm_row(schema, i)));
    return to;
}

static void embedded_set_arena(const struct nomad_schema *schema, void *obj,
                               struct nm_arena *arena)
{
    ((struct nm_head *)obj)->arena = arena;
    NM_FOR_EACH_ROW (i, nm_layout_of(schema)->nested)
        if (nm_row(schema, i)->kind == NM_K_EMBED)
            embedded_set_arena(nm_row(schema, i)->sub,
                               NM_AT_OFFSET(obj, nm_row(schema, i)), arena);
}

void nm_object_assign(const struct nomad_schema *schema, void *to, const void *from,
                      struct nm_arena *arena)
{
    memcpy(to, from, schema->object_size);
    embedded_set_arena(schema, to, arena);
}

void *nm_shallow_(const struct nomad_schema *schema, const void *obj,
                  struct nm_arena *arena)
{
    void *to;

    arena = arena ? arena : nm_arena_new();
    to = nm_arena_get(arena, schema->object_size);
    nm_object_assign(schema, to, obj, arena);
    nm_arena_keep(arena, nm_arena_of(obj));
    return to;
}

/* ---- zero and equality ------------------------------------------------------------- */
bool nm_is_zero(const struct nomad_field *field, const void *data)
{
    switch (field->kind) {
    case NOMAD_BOOL:
        return !*(const bool *)data;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_DURATION:
        return *(const int64_t *)data == 0;
    case NOMAD_FLOAT:
        return *(const double *)data == 0;
    case NM_K_TIME:
        return nm_time_is_zero(*(const struct nm_time *)data);
    case NOMAD_STRING:
        return nm_empty(*(const char *const *)data);
    case NOMAD_ANY:
    case NM_K_ANY:
    case NOMAD_BLOCK:
        return !*(void *const *)data;
    case NM_K_EMBED:
        return false;
    default: /* lists and maps begin with their count */
        return *(const uint32_t *)data == 0;
    }
}

static bool equal_objects(const struct nomad_schema *schema, const void *left,
                          const void *right)
{
    return left == right || (left && right && nm_equal(schema, left, right));
}

static bool equal_list(const struct nomad_schema *schema, const nm_list *left,
                       const nm_list *right)
{
    if (left->n != right->n)
        return false;
    for (uint32_t i = 0; i < left->n; i++)
        if (!equal_objects(schema, left->v[i], right->v[i]))
            return false;
    return true;
}

static bool equal_member(const struct nomad_field *field, const void *left,
                         uint32_t index, const void *right, uint32_t k)
{
    switch (field->kind) {
    case NOMAD_MAP:
        return !strcmp(((const nomad_map *)left)->v[index],
                       ((const nomad_map *)right)->v[k]);
    case NM_K_FLOATMAP:
        return ((const nm_float_map *)left)->v[index] ==
               ((const nm_float_map *)right)->v[k];
    case NM_K_DICT:
        return equal_objects(field->sub, ((const nm_dict *)left)->v[index],
                             ((const nm_dict *)right)->v[k]);
    case NM_K_DICTLIST:
        return equal_list(field->sub, &((const nm_dict_list *)left)->v[index],
                          &((const nm_dict_list *)right)->v[k]);
    case NM_K_STRINGSMAP:
        return nm_strings_equal(&((const nm_strings_map *)left)->v[index],
                                &((const nm_strings_map *)right)->v[k]);
    default:
        return ((const nm_int_map *)left)->v[index] == ((const nm_int_map *)right)->v[k];
    }
}

/* Compares two maps. They usually have their keys in the same order; keys are searched by
 * hash only if the order differs. */
static bool equal_map(const struct nomad_field *field, const void *pa, const void *pb)
{
    const nomad_map *a = pa, *b = pb;
    struct nm_places places = { 0 };
    bool same = a->n == b->n;
    uint32_t i = 0;

    for (; same && i < a->n && !strcmp(a->k[i], b->k[i]); i++)
        same = equal_member(field, a, i, b, i);
    for (uint32_t k = i; same && k < b->n; k++)
        nm_places_put(&places, b->k[k], k);
    for (; same && i < a->n; i++) {
        uint32_t k = nm_places_get(&places, a->k[i]);
        same = k != NM_NOWHERE && equal_member(field, a, i, b, k);
    }
    nm_places_done(&places);
    return same;
}

bool nm_maps_equal(const nomad_map *left, const nomad_map *right)
{
    static const struct nomad_field field = { .kind = NOMAD_MAP };

    return equal_map(&field, left, right);
}

bool nm_field_equal(const struct nomad_field *field, const void *left, const void *right)
{
    switch (field->kind) {
    case NOMAD_BOOL:
        return *(const bool *)left == *(const bool *)right;
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_DURATION:
        return *(const int64_t *)left == *(const int64_t *)right;
    case NOMAD_FLOAT:
        return *(const double *)left == *(const double *)right;
    case NM_K_TIME:
        return ((const struct nm_time *)left)->sec ==
                   ((const struct nm_time *)right)->sec &&
               ((const struct nm_time *)left)->nsec ==
                   ((const struct nm_time *)right)->nsec;
    case NOMAD_STRING:
        return nm_streq(*(const char *const *)left, *(const char *const *)right);
    case NOMAD_ANY:
        return nm_streq(nm_s(((const nomad_any *)left)->json),
                        nm_s(((const nomad_any *)right)->json));
    case NM_K_BYTES:
        return ((const nm_bytes *)left)->n == ((const nm_bytes *)right)->n &&
               (!((const nm_bytes *)left)->n ||
                !memcmp(((const nm_bytes *)left)->p, ((const nm_bytes *)right)->p,
                        ((const nm_bytes *)left)->n));
    case NOMAD_STRINGS:
        return nm_strings_equal(left, right);
    case NM_K_INTS:
        return ((const nm_ints *)left)->n == ((const nm_ints *)right)->n &&
               (!((const nm_ints *)left)->n ||
                !memcmp(((const nm_ints *)left)->v, ((const nm_ints *)right)->v,
                        ((const nm_ints *)left)->n * sizeof(int64_t)));
    case NM_K_ANY: {
        const struct nm_value *x = *(struct nm_value *const *)left,
                              *y = *(struct nm_value *const *)right;
        bool no_x = !x || x->type == NM_NULL, no_y = !y || y->type == NM_NULL;

        return no_x || no_y ? no_x == no_y
                            : nm_value_equal(x, y); /* nil encodes NULL and NM_NULL */
    }
    case NOMAD_BLOCK:
        return equal_objects(field->sub, *(void *const *)left, *(void *const *)right);
    case NOMAD_BLOCKS:
        return equal_list(field->sub, left, right);
    case NM_K_EMBED:
        return nm_equal(field->sub, left, right);
    default:
        return equal_map(field, left, right);
    }
}

const char *nm_find_extension(const struct nomad_schema *schema, const void *obj,
                              bool with_empty)
{
    const char *found = NULL;

    for (uint32_t i = 0; obj && !found && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const void *member = NM_CAT_OFFSET(obj, field);
        uint32_t flags = nm_row_flags(schema, i);

        if (flags & NM_C_ADDED && !(flags & NM_C_SERVER)) {
            if (!nm_is_zero(field, member) ||
                ((with_empty || flags & NM_C_PTR) && nm_has_bit(obj, i)))
                found = field->api;
        } else if (field->kind == NOMAD_BLOCK) {
            found = nm_find_extension(field->sub, *(void *const *)member, with_empty);
        } else if (field->kind == NOMAD_BLOCKS) {
            const nm_list *list = member;

            for (uint32_t k = 0; !found && k < list->n; k++)
                found = nm_find_extension(field->sub, list->v[k], with_empty);
        }
    }
    return found;
}

bool nm_equal(const struct nomad_schema *schema, const void *left, const void *right)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        uint32_t flags = nm_row_flags(schema, i);
        if (flags & NM_C_PTR && nm_has_bit(left, i) != nm_has_bit(right, i))
            return false;
        if (!nm_field_equal(field, NM_CAT_OFFSET(left, field),
                            NM_CAT_OFFSET(right, field)))
            return false;
    }
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the parts of a job diff for simple fields, sets and free-form values. */
#include "jobspec/diff/diff.h"

#include <math.h>

/* ---- flat lists of fields ---------------------------------------------------------- */
static bool filter_excludes(diff_filter without, const char *name)
{
    for (; without && *without; without++)
        if (!strcmp(*without, name))
            return true;
    return false;
}

/* Adds a field. The caller calls nm_map_normalize() at the end. */
static void fields_add(struct object_differ *differ, nomad_map *out, const char *key,
                       const char *value)
{
    nm_map_add(differ->arena, out, key, value);
}

static void fields_add_map(struct object_differ *differ, const char *name,
                           const nomad_map *map, nomad_map *out)
{
    for (uint32_t i = 0; i < map->n; i++)
        fields_add(differ, out, nm_arena_printf(differ->arena, "%s[%s]", name, map->k[i]),
                   map->v[i]);
}

static void fields_add_field(struct object_differ *differ,
                             const struct nomad_field *field, const void *data,
                             nomad_map *out)
{
    assert(field->api); /* fields without an API name are ignored */
    switch (field->kind) {
    case NOMAD_BOOL:
        fields_add(differ, out, field->api, *(const bool *)data ? "true" : "false");
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        fields_add(
            differ, out, field->api,
            nm_arena_printf(differ->arena, "%lld", (long long)*(const int64_t *)data));
        return;
    case NOMAD_UINT:
        fields_add(differ, out, field->api,
                   nm_arena_printf(differ->arena, "%llu",
                                   (unsigned long long)*(const uint64_t *)data));
        return;
    case NOMAD_STRING:
        fields_add(differ, out, field->api, nm_s(*(const char *const *)data));
        return;
    case NOMAD_MAP:
        fields_add_map(differ, field->api, data, out);
        return;
    default:
        return;
    }
}

nomad_map diff_flat(struct object_differ *differ, const struct nomad_schema *schema,
                    const void *obj, diff_filter without)
{
    nomad_map out = { 0 };

    for (uint32_t i = 0; obj && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        if (!field->api || nm_row_flags(schema, i) & NM_C_CLIENT ||
            filter_excludes(without, field->api))
            continue;
        if (nm_row_flags(schema, i) & NM_C_ADDED &&
            (nm_row_flags(schema, i) & NM_C_PTR
                 ? !nm_has_bit(obj, i)
                 : nm_is_zero(field, NM_CAT_OFFSET(obj, field))))
            continue;
        if (!(nm_row_flags(schema, i) & NM_C_PTR) || nm_has_bit(obj, i))
            fields_add_field(differ, field, NM_CAT_OFFSET(obj, field), &out);
        else if (differ->nils)
            fields_add(differ, &out, field->api, "nil");
    }
    nm_map_normalize(&out, NOMAD_MAP);
    return out;
}

/* Formats a number like Go's %v for a float64: 100000, 1e+06, 1.5. */
static const char *number_format(struct object_differ *differ, double value)
{
    char text[40];
    int prec = 1, exponent;

    if (!isfinite(value)) /* JSON has no such numbers, but the binary RPC format does */
        return isnan(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
    do
        snprintf(text, sizeof text, "%.*e", prec - 1, value);
    while (strtod(text, NULL) != value && ++prec <= 17);
    assert(prec <= 17); /* 17 digits distinguish any two numbers */
    exponent = value == 0 ? 0 : (int)strtol(strchr(text, 'e') + 1, NULL, 10);
    if (exponent >= -4 && exponent < 6)
        snprintf(text, sizeof text, "%.*f", NM_MAX(prec - 1 - exponent, 0), value);
    return nm_arena_str(differ->arena, text);
}

static void fields_add_value(struct object_differ *differ, const char *prefix,
                             const struct nm_value *value, int depth, nomad_map *out)
{
    if (depth > NM_DEPTH_MAX)
        return;
    switch (value->type) {
    case NM_NULL:
        fields_add(differ, out, prefix, "nil");
        return;
    case NM_BOOL:
        fields_add(differ, out, prefix, value->b ? "true" : "false");
        return;
    case NM_INT:
        fields_add(differ, out, prefix,
                   nm_arena_printf(differ->arena, "%lld", (long long)value->i));
        return;
    case NM_FLOAT:
        fields_add(differ, out, prefix, number_format(differ, value->f));
        return;
    case NM_STRING:
        fields_add(differ, out, prefix, value->s);
        return;
    case NM_LIST:
        for (size_t i = 0; i < value->n; i++)
            fields_add_value(differ, nm_arena_printf(differ->arena, "%s[%zu]", prefix, i),
                             value->v[i], depth + 1, out);
        return;
    case NM_MAP:
        for (size_t i = 0; i < value->n; i++)
            fields_add_value(
                differ,
                *prefix ? nm_arena_printf(differ->arena, "%s[%s]", prefix, value->k[i])
                        : value->k[i],
                value->v[i], depth + 1, out);
        return;
    }
}

void diff_flat_value(struct object_differ *differ, const char *prefix,
                     const struct nm_value *value, nomad_map *out)
{
    if (value)
        fields_add_value(differ, prefix, value, 0, out);
    nm_map_normalize(out, NOMAD_MAP);
}

/* ---- fields ------------------------------------------------------------------------ */
static int field_diff_compare(const void *pa, const void *pb)
{
    const struct nm_field_diff *a = *(void *const *)pa, *b = *(void *const *)pb;
    int r = strcmp(a->name, b->name);

    r = r ? r : strcmp(a->old, b->old);
    return r ? r : strcmp(a->new, b->new);
}

static void field_diff_add(struct object_differ *differ, const char *name,
                           const char *old, const char *now, bool contextual,
                           nm_list *out)
{
    struct nm_field_diff *diff;

    assert(name && old && now); /* an absent value is "" */
    if (!strcmp(old, now) && !contextual)
        return;
    diff = NM_NEW(differ->arena, nm_field_diff);
    diff->name = name;
    diff->old = old;
    diff->new = now;
    diff->type = !strcmp(old, now) ? "None"
                 : !*old           ? "Added"
                 : !*now           ? "Deleted"
                                   : "Edited";
    nm_list_push(differ->arena, out, diff);
}

void diff_fields(struct object_differ *differ, const nomad_map *old, const nomad_map *now,
                 bool contextual, nm_list *out)
{
    struct nm_places was = { 0 }, is = { 0 };

    for (uint32_t i = 0; i < now->n; i++)
        nm_places_put(&is, now->k[i], i);
    for (uint32_t i = 0; i < old->n; i++) {
        uint32_t k = nm_places_get(&is, old->k[i]);
        nm_places_put(&was, old->k[i], i);
        field_diff_add(differ, old->k[i], old->v[i], k == NM_NOWHERE ? "" : now->v[k],
                       contextual, out);
    }
    for (uint32_t i = 0; i < now->n; i++)
        if (nm_places_get(&was, now->k[i]) == NM_NOWHERE)
            field_diff_add(differ, now->k[i], "", now->v[i], contextual, out);
    nm_places_done(&was);
    nm_places_done(&is);
    if (out->n)
        qsort(out->v, out->n, sizeof *out->v, field_diff_compare);
}

/* ---- objects ----------------------------------------------------------------------- */
bool diff_differs(const struct nomad_schema *schema, const void *left, const void *right)
{
    return left != right && (!left || !right || !nm_equal(schema, left, right));
}

const char *diff_type(const void *old, const void *now)
{
    return !old ? "Added" : !now ? "Deleted" : "Edited";
}

struct nm_object_diff *diff_new(struct object_differ *differ, const char *name,
                                const void *old, const void *now)
{
    struct nm_object_diff *diff = NM_NEW(differ->arena, nm_object_diff);

    diff->name = name;
    diff->type = diff_type(old, now);
    return diff;
}

void diff_push(struct object_differ *differ, nm_list *out, struct nm_object_diff *diff)
{
    if (diff)
        nm_list_push(differ->arena, out, diff);
}

struct nm_object_diff *diff_object(struct object_differ *differ,
                                   const struct nomad_schema *schema, const void *old,
                                   const void *now, diff_filter without, const char *name)
{
    struct nm_object_diff *diff;
    nomad_map a, b;

    if (!diff_differs(schema, old, now))
        return NULL;
    assert(old || now); /* two absent objects are equal */
    a = diff_flat(differ, schema, old, without);
    b = diff_flat(differ, schema, now, without);
    diff = diff_new(differ, name, old, now);
    diff_fields(differ, &a, &b, differ->contextual, &diff->fields);
    return diff;
}

/* Returns the diff type that the changes of the fields imply, or NULL if no field has
 * changed. */
static const char *fields_diff_type(const nm_list *fields)
{
    bool added = false, deleted = false;

    for (uint32_t i = 0; i < fields->n; i++) {
        const char *t = NM_AT(nm_field_diff, *fields, i)->type;
        if (!strcmp(t, "Edited"))
            return "Edited";
        added |= !strcmp(t, "Added");
        deleted |= !strcmp(t, "Deleted");
    }
    return added && deleted ? "Edited" : added ? "Added" : deleted ? "Deleted" : NULL;
}

struct nm_object_diff *diff_simple(struct object_differ *differ,
                                   const struct nomad_schema *schema, const void *old,
                                   const void *now, diff_filter without, const char *name)
{
    struct nm_object_diff *diff = diff_object(differ, schema, old, now, without, name);

    if (diff)
        diff->type = fields_diff_type(&diff->fields);
    return diff && diff->type ? diff : NULL;
}

/* ---- sorting: edited, added, deleted, unchanged; then by contents ------------------ */
static int diff_type_rank(const char *type)
{
    return !strcmp(type, "Edited")    ? 0
           : !strcmp(type, "Added")   ? 1
           : !strcmp(type, "Deleted") ? 2
                                      : 3;
}

static bool object_diff_is_before(const struct nm_object_diff *left,
                                  const struct nm_object_diff *right, int depth)
{
    int r = strcmp(left->name, right->name);

    if (r || depth > NM_DEPTH_MAX)
        return r < 0;
    if (strcmp(left->type, right->type))
        return diff_type_rank(left->type) < diff_type_rank(right->type);
    if (left->fields.n != right->fields.n)
        return left->fields.n < right->fields.n;
    if (left->objects.n != right->objects.n)
        return left->objects.n < right->objects.n;
    for (uint32_t i = 0; i < left->fields.n; i++) {
        r = field_diff_compare(&left->fields.v[i], &right->fields.v[i]);
        if (r)
            return r < 0;
    }
    for (uint32_t i = 0; i < left->objects.n; i++) {
        if (object_diff_is_before(left->objects.v[i], right->objects.v[i], depth + 1))
            return true;
        if (object_diff_is_before(right->objects.v[i], left->objects.v[i], depth + 1))
            return false;
    }
    return false;
}

/* Sorts both halves, then merges them. Equal objects keep their order. */
static void object_diffs_merge_sort(void **v, uint32_t count, void **spare)
{
    uint32_t half = count / 2, i = 0, k = half, at = 0;

    if (count < 2)
        return;
    object_diffs_merge_sort(v, half, spare);
    object_diffs_merge_sort(v + half, count - half, spare);
    while (at < count)
        spare[at++] = i == half || (k < count && object_diff_is_before(v[k], v[i], 0))
                          ? v[k++]
                          : v[i++];
    assert(i == half && k == count); /* every object is copied once */
    memcpy(v, spare, count * sizeof *v);
}

void diff_sort(nm_list *l)
{
    void **spare = nm_realloc(NULL, l->n, sizeof *spare);

    object_diffs_merge_sort(l->v, l->n, spare);
    free(spare);
}

/* ---- sets -------------------------------------------------------------------------- */
void diff_set(struct object_differ *differ, const struct nomad_schema *schema,
              const nm_list *old, const nm_list *now, diff_filter without,
              const char *name, nm_list *out)
{
    const uint32_t *kept = nm_list_match(schema, old, now, differ->arena),
                   *known = nm_list_match(schema, now, old, differ->arena);
    const uint32_t *first_old = nm_list_match(schema, old, old, differ->arena),
                   *first_now = nm_list_match(schema, now, now, differ->arena);
    nm_list found = { 0 };

    for (uint32_t i = 0; i < old->n; i++)
        if (kept[i] == NM_NOWHERE && first_old[i] >= i)
            diff_push(differ, &found,
                      diff_simple(differ, schema, old->v[i], NULL, without, name));
    for (uint32_t i = 0; i < now->n; i++)
        if (known[i] == NM_NOWHERE && first_now[i] >= i)
            diff_push(differ, &found,
                      diff_simple(differ, schema, NULL, now->v[i], without, name));
    assert(found.n <= old->n + now->n);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(differ, out, found.v[i]);
}

struct nm_object_diff *diff_strings(struct object_differ *differ,
                                    const nomad_strings *old, const nomad_strings *now,
                                    const char *name)
{
    struct nm_object_diff *diff = NM_NEW(differ->arena, nm_object_diff);
    struct nm_places was = { 0 }, is = { 0 };

    diff->name = name;
    for (uint32_t i = 0; i < now->n; i++)
        nm_places_put(&is, now->v[i], i);
    for (uint32_t i = 0; i < old->n; i++) {
        bool kept = nm_places_get(&is, old->v[i]) != NM_NOWHERE;
        if (nm_places_put(&was, old->v[i], i) == i && (!kept || differ->contextual))
            field_diff_add(differ, name, old->v[i], kept ? old->v[i] : "", true,
                           &diff->fields);
    }
    for (uint32_t i = 0; i < now->n; i++)
        if (nm_places_get(&is, now->v[i]) == i &&
            nm_places_get(&was, now->v[i]) == NM_NOWHERE)
            field_diff_add(differ, name, "", now->v[i], true, &diff->fields);
    assert(diff->fields.n <= was.n + is.n); /* each text is listed once */
    nm_places_done(&was);
    nm_places_done(&is);
    if (!diff->fields.n)
        return NULL;
    qsort(diff->fields.v, diff->fields.n, sizeof *diff->fields.v, field_diff_compare);
    diff->type = fields_diff_type(&diff->fields);
    diff->type = diff->type ? diff->type : "None";
    return diff;
}

/* ---- free-form values and named lists ---------------------------------------------- */
struct nm_object_diff *diff_value(struct object_differ *differ,
                                  const struct nm_value *old, const struct nm_value *now,
                                  const char *name)
{
    struct nm_object_diff *diff;
    nomad_map a = { 0 }, b = { 0 };

    if (old == now || (old && now && nm_value_equal(old, now)))
        return NULL;
    diff_flat_value(differ, "", old, &a);
    diff_flat_value(differ, "", now, &b);
    diff = diff_new(differ, name, old && old->n ? old : NULL, now && now->n ? now : NULL);
    diff_fields(differ, &a, &b, differ->contextual, &diff->fields);
    return diff;
}

uint32_t diff_pairs(struct object_differ *differ, const nm_list *old, const nm_list *now,
                    size_t name_offset, struct diff_pair **ret)
{
#define NAME(obj) (*(const char *const *)((const char *)(obj) + name_offset))
    struct diff_pair *p =
        nm_arena_get_n(differ->arena, (size_t)old->n + now->n + 1, sizeof *p);
    struct nm_places was = { 0 }, is = { 0 };
    uint32_t n = 0;

    for (uint32_t i = now->n; i-- > 0;)
        nm_places_put(&is, NAME(now->v[i]), i);
    for (uint32_t i = old->n; i-- > 0;)
        nm_places_put(&was, NAME(old->v[i]), i);
    for (uint32_t i = 0; i < old->n; i++) {
        uint32_t k = nm_places_get(&is, NAME(old->v[i]));
        if (nm_places_get(&was, NAME(old->v[i])) == i)
            p[n++] = (struct diff_pair){ old->v[i], k == NM_NOWHERE ? NULL : now->v[k] };
    }
    assert(n == was.n); /* each old name has one pair */
    for (uint32_t i = 0; i < now->n; i++)
        if (nm_places_get(&was, NAME(now->v[i])) == NM_NOWHERE &&
            nm_places_get(&is, NAME(now->v[i])) == i)
            p[n++] = (struct diff_pair){ NULL, now->v[i] };
    assert(n <= old->n + now->n);
    nm_places_done(&was);
    nm_places_done(&is);
    *ret = p;
    return n;
#undef NAME
}

void diff_named(struct object_differ *differ, const nm_list *old, const nm_list *now,
                size_t name_offset, diff_fn fn, nm_list *out)
{
    struct diff_pair *p;
    uint32_t n = diff_pairs(differ, old, now, name_offset, &p);
    nm_list found = { 0 };

    for (uint32_t i = 0; i < n; i++)
        diff_push(differ, &found, fn(differ, p[i].old, p[i].now));
    assert(found.n <= n);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(differ, out, found.v[i]);
}

void diff_by_position(struct object_differ *differ, const nm_list *old,
                      const nm_list *now, diff_fn fn, nm_list *out)
{
    nm_list found = { 0 };

    for (uint32_t i = 0; i < NM_MAX(old->n, now->n); i++)
        diff_push(
            differ, &found,
            fn(differ, i < old->n ? old->v[i] : NULL, i < now->n ? now->v[i] : NULL));
    assert(found.n <= NM_MAX(old->n, now->n));
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(differ, out, found.v[i]);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the parts of a job diff for simple fields, sets and free-form values. */
#include "rules/diff/diff.h"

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
static void fields_add(struct differ *d, nomad_map *out, const char *k, const char *v)
{
    nm_map_add(d->a, out, k, v);
}

static void fields_add_map(struct differ *d, const char *name, const nomad_map *m,
                           nomad_map *out)
{
    for (uint32_t i = 0; i < m->n; i++)
        fields_add(d, out, nm_arena_printf(d->a, "%s[%s]", name, m->k[i]), m->v[i]);
}

static void fields_add_field(struct differ *d, const struct nomad_field *f, const void *p,
                             nomad_map *out)
{
    assert(f->api); /* fields without an API name are ignored */
    switch (f->kind) {
    case NOMAD_BOOL:
        fields_add(d, out, f->api, *(const bool *)p ? "true" : "false");
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        fields_add(d, out, f->api,
                   nm_arena_printf(d->a, "%lld", (long long)*(const int64_t *)p));
        return;
    case NOMAD_UINT:
        fields_add(
            d, out, f->api,
            nm_arena_printf(d->a, "%llu", (unsigned long long)*(const uint64_t *)p));
        return;
    case NOMAD_STRING:
        fields_add(d, out, f->api, nm_s(*(const char *const *)p));
        return;
    case NOMAD_MAP:
        fields_add_map(d, f->api, p, out);
        return;
    default:
        return;
    }
}

nomad_map diff_flat(struct differ *d, const struct nomad_schema *s, const void *obj,
                    diff_filter without)
{
    nomad_map out = { 0 };

    for (uint32_t i = 0; obj && i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        if (!f->api || nm_row_flags(s, i) & NM_C_CLIENT ||
            filter_excludes(without, f->api))
            continue;
        if (nm_row_flags(s, i) & NM_C_ADDED &&
            (nm_row_flags(s, i) & NM_C_PTR ? !nm_has_bit(obj, i)
                                           : nm_is_zero(f, NM_CAT_OFFSET(obj, f))))
            continue;
        if (!(nm_row_flags(s, i) & NM_C_PTR) || nm_has_bit(obj, i))
            fields_add_field(d, f, NM_CAT_OFFSET(obj, f), &out);
        else if (d->nils)
            fields_add(d, &out, f->api, "nil");
    }
    nm_map_normalize(&out, NOMAD_MAP);
    return out;
}

/* Formats a number like Go's %v for a float64: 100000, 1e+06, 1.5. */
static const char *number_format(struct differ *d, double v)
{
    char text[40];
    int prec = 1, exponent;

    if (!isfinite(v)) /* JSON has no such numbers, but the binary RPC format does */
        return isnan(v) ? "NaN" : v > 0 ? "+Inf" : "-Inf";
    do
        snprintf(text, sizeof text, "%.*e", prec - 1, v);
    while (strtod(text, NULL) != v && ++prec <= 17);
    assert(prec <= 17); /* 17 digits distinguish any two numbers */
    exponent = v == 0 ? 0 : (int)strtol(strchr(text, 'e') + 1, NULL, 10);
    if (exponent >= -4 && exponent < 6)
        snprintf(text, sizeof text, "%.*f", NM_MAX(prec - 1 - exponent, 0), v);
    return nm_arena_str(d->a, text);
}

static void fields_add_value(struct differ *d, const char *prefix,
                             const struct nm_value *v, int depth, nomad_map *out)
{
    if (depth > NM_DEPTH_MAX)
        return;
    switch (v->type) {
    case NM_NULL:
        fields_add(d, out, prefix, "nil");
        return;
    case NM_BOOL:
        fields_add(d, out, prefix, v->b ? "true" : "false");
        return;
    case NM_INT:
        fields_add(d, out, prefix, nm_arena_printf(d->a, "%lld", (long long)v->i));
        return;
    case NM_FLOAT:
        fields_add(d, out, prefix, number_format(d, v->f));
        return;
    case NM_STRING:
        fields_add(d, out, prefix, v->s);
        return;
    case NM_LIST:
        for (size_t i = 0; i < v->n; i++)
            fields_add_value(d, nm_arena_printf(d->a, "%s[%zu]", prefix, i), v->v[i],
                             depth + 1, out);
        return;
    case NM_MAP:
        for (size_t i = 0; i < v->n; i++)
            fields_add_value(
                d, *prefix ? nm_arena_printf(d->a, "%s[%s]", prefix, v->k[i]) : v->k[i],
                v->v[i], depth + 1, out);
        return;
    }
}

void diff_flat_value(struct differ *d, const char *prefix, const struct nm_value *v,
                     nomad_map *out)
{
    if (v)
        fields_add_value(d, prefix, v, 0, out);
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

static void field_diff_add(struct differ *d, const char *name, const char *old,
                           const char *now, bool contextual, nm_list *out)
{
    struct nm_field_diff *f;

    assert(name && old && now); /* an absent value is "" */
    if (!strcmp(old, now) && !contextual)
        return;
    f = NM_NEW(d->a, nm_field_diff);
    f->name = name;
    f->old = old;
    f->new = now;
    f->type = !strcmp(old, now) ? "None" : !*old ? "Added" : !*now ? "Deleted" : "Edited";
    nm_list_push(d->a, out, f);
}

void diff_fields(struct differ *d, const nomad_map *old, const nomad_map *now,
                 bool contextual, nm_list *out)
{
    struct nm_places was = { 0 }, is = { 0 };

    for (uint32_t i = 0; i < now->n; i++)
        nm_places_put(&is, now->k[i], i);
    for (uint32_t i = 0; i < old->n; i++) {
        uint32_t k = nm_places_get(&is, old->k[i]);
        nm_places_put(&was, old->k[i], i);
        field_diff_add(d, old->k[i], old->v[i], k == NM_NOWHERE ? "" : now->v[k],
                       contextual, out);
    }
    for (uint32_t i = 0; i < now->n; i++)
        if (nm_places_get(&was, now->k[i]) == NM_NOWHERE)
            field_diff_add(d, now->k[i], "", now->v[i], contextual, out);
    nm_places_done(&was);
    nm_places_done(&is);
    if (out->n)
        qsort(out->v, out->n, sizeof *out->v, field_diff_compare);
}

/* ---- objects ----------------------------------------------------------------------- */
bool diff_differs(const struct nomad_schema *s, const void *a, const void *b)
{
    return a != b && (!a || !b || !nm_equal(s, a, b));
}

const char *diff_type(const void *old, const void *now)
{
    return !old ? "Added" : !now ? "Deleted" : "Edited";
}

struct nm_object_diff *diff_new(struct differ *d, const char *name, const void *old,
                                const void *now)
{
    struct nm_object_diff *o = NM_NEW(d->a, nm_object_diff);

    o->name = name;
    o->type = diff_type(old, now);
    return o;
}

void diff_push(struct differ *d, nm_list *out, struct nm_object_diff *o)
{
    if (o)
        nm_list_push(d->a, out, o);
}

struct nm_object_diff *diff_object(struct differ *d, const struct nomad_schema *s,
                                   const void *old, const void *now, diff_filter without,
                                   const char *name)
{
    struct nm_object_diff *o;
    nomad_map a, b;

    if (!diff_differs(s, old, now))
        return NULL;
    assert(old || now); /* two absent objects are equal */
    a = diff_flat(d, s, old, without);
    b = diff_flat(d, s, now, without);
    o = diff_new(d, name, old, now);
    diff_fields(d, &a, &b, d->contextual, &o->fields);
    return o;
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

struct nm_object_diff *diff_simple(struct differ *d, const struct nomad_schema *s,
                                   const void *old, const void *now, diff_filter without,
                                   const char *name)
{
    struct nm_object_diff *o = diff_object(d, s, old, now, without, name);

    if (o)
        o->type = fields_diff_type(&o->fields);
    return o && o->type ? o : NULL;
}

/* ---- sorting: edited, added, deleted, unchanged; then by contents ------------------ */
static int diff_type_rank(const char *type)
{
    return !strcmp(type, "Edited")    ? 0
           : !strcmp(type, "Added")   ? 1
           : !strcmp(type, "Deleted") ? 2
                                      : 3;
}

static bool object_diff_is_before(const struct nm_object_diff *a,
                                  const struct nm_object_diff *b, int depth)
{
    int r = strcmp(a->name, b->name);

    if (r || depth > NM_DEPTH_MAX)
        return r < 0;
    if (strcmp(a->type, b->type))
        return diff_type_rank(a->type) < diff_type_rank(b->type);
    if (a->fields.n != b->fields.n)
        return a->fields.n < b->fields.n;
    if (a->objects.n != b->objects.n)
        return a->objects.n < b->objects.n;
    for (uint32_t i = 0; i < a->fields.n; i++) {
        r = field_diff_compare(&a->fields.v[i], &b->fields.v[i]);
        if (r)
            return r < 0;
    }
    for (uint32_t i = 0; i < a->objects.n; i++) {
        if (object_diff_is_before(a->objects.v[i], b->objects.v[i], depth + 1))
            return true;
        if (object_diff_is_before(b->objects.v[i], a->objects.v[i], depth + 1))
            return false;
    }
    return false;
}

/* Sorts both halves, then merges them. Equal objects keep their order. */
static void object_diffs_merge_sort(void **v, uint32_t n, void **spare)
{
    uint32_t half = n / 2, i = 0, k = half, at = 0;

    if (n < 2)
        return;
    object_diffs_merge_sort(v, half, spare);
    object_diffs_merge_sort(v + half, n - half, spare);
    while (at < n)
        spare[at++] = i == half || (k < n && object_diff_is_before(v[k], v[i], 0))
                          ? v[k++]
                          : v[i++];
    assert(i == half && k == n); /* every object is copied once */
    memcpy(v, spare, n * sizeof *v);
}

void diff_sort(nm_list *l)
{
    void **spare = nm_realloc(NULL, l->n, sizeof *spare);

    object_diffs_merge_sort(l->v, l->n, spare);
    free(spare);
}

/* ---- sets -------------------------------------------------------------------------- */
void diff_set(struct differ *d, const struct nomad_schema *s, const nm_list *old,
              const nm_list *now, diff_filter without, const char *name, nm_list *out)
{
    const uint32_t *kept = nm_list_match(s, old, now, d->a),
                   *known = nm_list_match(s, now, old, d->a);
    nm_list found = { 0 };

    for (uint32_t i = 0; i < old->n; i++)
        if (kept[i] == NM_NOWHERE)
            diff_push(d, &found, diff_simple(d, s, old->v[i], NULL, without, name));
    for (uint32_t i = 0; i < now->n; i++)
        if (known[i] == NM_NOWHERE)
            diff_push(d, &found, diff_simple(d, s, NULL, now->v[i], without, name));
    assert(found.n <= old->n + now->n);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(d, out, found.v[i]);
}

struct nm_object_diff *diff_strings(struct differ *d, const nomad_strings *old,
                                    const nomad_strings *now, const char *name)
{
    struct nm_object_diff *o = NM_NEW(d->a, nm_object_diff);
    struct nm_places was = { 0 }, is = { 0 };

    o->name = name;
    for (uint32_t i = 0; i < now->n; i++)
        nm_places_put(&is, now->v[i], i);
    for (uint32_t i = 0; i < old->n; i++) {
        bool kept = nm_places_get(&is, old->v[i]) != NM_NOWHERE;
        if (nm_places_put(&was, old->v[i], i) == i && (!kept || d->contextual))
            field_diff_add(d, name, old->v[i], kept ? old->v[i] : "", true, &o->fields);
    }
    for (uint32_t i = 0; i < now->n; i++)
        if (nm_places_get(&is, now->v[i]) == i &&
            nm_places_get(&was, now->v[i]) == NM_NOWHERE)
            field_diff_add(d, name, "", now->v[i], true, &o->fields);
    assert(o->fields.n <= was.n + is.n); /* each text is listed once */
    nm_places_done(&was);
    nm_places_done(&is);
    if (!o->fields.n)
        return NULL;
    qsort(o->fields.v, o->fields.n, sizeof *o->fields.v, field_diff_compare);
    o->type = fields_diff_type(&o->fields);
    o->type = o->type ? o->type : "None";
    return o;
}

/* ---- free-form values and named lists ---------------------------------------------- */
struct nm_object_diff *diff_value(struct differ *d, const struct nm_value *old,
                                  const struct nm_value *now, const char *name)
{
    struct nm_object_diff *o;
    nomad_map a = { 0 }, b = { 0 };

    if (old == now || (old && now && nm_value_equal(old, now)))
        return NULL;
    diff_flat_value(d, "", old, &a);
    diff_flat_value(d, "", now, &b);
    o = diff_new(d, name, old && old->n ? old : NULL, now && now->n ? now : NULL);
    diff_fields(d, &a, &b, d->contextual, &o->fields);
    return o;
}

uint32_t diff_pairs(struct differ *d, const nm_list *old, const nm_list *now,
                    size_t name_offset, struct diff_pair **ret)
{
#define NAME(obj) (*(const char *const *)((const char *)(obj) + name_offset))
    struct diff_pair *p = nm_arena_get_n(d->a, (size_t)old->n + now->n + 1, sizeof *p);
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

void diff_named(struct differ *d, const nm_list *old, const nm_list *now,
                size_t name_offset, diff_fn fn, nm_list *out)
{
    struct diff_pair *p;
    uint32_t n = diff_pairs(d, old, now, name_offset, &p);
    nm_list found = { 0 };

    for (uint32_t i = 0; i < n; i++)
        diff_push(d, &found, fn(d, p[i].old, p[i].now));
    assert(found.n <= n);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(d, out, found.v[i]);
}

void diff_by_position(struct differ *d, const nm_list *old, const nm_list *now,
                      diff_fn fn, nm_list *out)
{
    nm_list found = { 0 };

    for (uint32_t i = 0; i < NM_MAX(old->n, now->n); i++)
        diff_push(d, &found,
                  fn(d, i < old->n ? old->v[i] : NULL, i < now->n ? now->v[i] : NULL));
    assert(found.n <= NM_MAX(old->n, now->n));
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(d, out, found.v[i]);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Fills any object of the model with random values. A test seeds `rng` and prints `seed`.
 */
#ifndef TEST_RANDOM_OBJECT_H
#define TEST_RANDOM_OBJECT_H

#include "model/walk.h"

static const struct nomad_schema *const all_schemas[] = {
#define OBJECT(o, go, fl) &o##_schema,
#define F(o, kind, m, ...)
#define S(o, kind, m, ...)
#define E(o, m, sub)
#define END(o)
#include "model/tables.h"
#undef OBJECT
#undef F
#undef S
#undef E
#undef END
};

enum { DEPTH = 4 };

static struct nm_rng rng;
static uint64_t seed;

static bool random_chance(unsigned of)
{
    return nm_rng_below(&rng, of) == 0;
}

static const char *random_word(struct nm_arena *a)
{
    static const char *const words[] = { "a",
                                         "web",
                                         "x-y_z",
                                         "\"quoted\"",
                                         "back\\slash",
                                         "tab\there",
                                         "\xc3\xa9t\xc3\xa9",
                                         "${node.class}",
                                         "line\nend",
                                         "<&>" };

    return nm_arena_printf(a, "%s%u", words[nm_rng_below(&rng, NM_COUNT(words))],
                           (unsigned)nm_rng_below(&rng, 1000));
}

static int64_t random_integer(void)
{
    static const int64_t odd[] = { 0,         1,         -1,    127,
                                   128,       -32,       -33,   255,
                                   256,       65535,     65536, INT64_C(1) << 32,
                                   INT64_MAX, INT64_MIN, -129,  -32769 };

    return random_chance(3) ? odd[nm_rng_below(&rng, NM_COUNT(odd))]
                            : (int64_t)nm_rng_below(&rng, 1000);
}

static struct nm_value *random_value(struct nm_arena *a, int depth)
{
    struct nm_value *v;

    switch (nm_rng_below(&rng, depth ? 6 : 4)) {
    case 0:
        return nm_value_str(a, random_word(a));
    case 1:
        return nm_value_int(a, random_integer());
    case 2:
        return nm_value_float(a, (double)nm_rng_below(&rng, 1000) + 0.25);
    case 3:
        return nm_value_bool(a, random_chance(2));
    case 4:
        v = nm_value_list(a);
        for (uint64_t n = nm_rng_below(&rng, 3); n; n--)
            nm_value_add(a, v, random_value(a, depth - 1));
        return v;
    default:
        v = nm_value_map(a);
        for (uint64_t n = nm_rng_below(&rng, 3); n; n--)
            nm_value_put(a, v, random_word(a), random_value(a, depth - 1));
        return v;
    }
}

static void *random_object(const struct nomad_schema *s, struct nm_arena *a, int depth);
static void object_fill(const struct nomad_schema *s, void *obj, struct nm_arena *a,
                        int depth);

static void object_fill_map(const struct nomad_field *f, void *p, struct nm_arena *a,
                            int depth)
{
    for (uint64_t n = nm_rng_below(&rng, 3); n; n--) {
        const char *k = random_word(a);
        switch (f->kind) {
        case NOMAD_MAP:
            nm_map_set(a, p, k, random_word(a));
            break;
        case NM_K_INTMAP:
            nm_int_map_put(a, p, k, random_integer());
            break;
        case NM_K_UINTMAP:
            nm_int_map_put(a, p, k, (int64_t)nm_rng_below(&rng, 1 << 20));
            break;
        case NM_K_BOOLMAP:
            nm_int_map_put(a, p, k, random_chance(2));
            break;
        case NM_K_DICT:
            if (depth)
                nm_dict_put(a, p, k, random_object(f->sub, a, depth - 1));
            break;
        case NM_K_DICTLIST:
            if (depth)
                nm_list_push(a, nm_dict_list_at(a, p, k),
                             random_object(f->sub, a, depth - 1));
            break;
        default:
            break; /* object_fill_lists() fills the other kinds */
        }
    }
}

static void object_fill_list(const struct nomad_field *f, void *p, struct nm_arena *a,
                             int depth)
{
    uint32_t n = (uint32_t)nm_rng_below(&rng, 3);

    if (f->kind == NOMAD_STRINGS) {
        for (; n; n--)
            nm_strings_push(a, p, random_word(a));
    } else if (f->kind == NM_K_INTS && n) {
        *(nm_ints *)p = (nm_ints){ n, NM_GET_N(a, n, int64_t) };
        while (n)
            ((nm_ints *)p)->v[--n] = random_integer();
    } else if (f->kind == NM_K_BYTES && n) {
        *(nm_bytes *)p = (nm_bytes){ n, nm_arena_mem(a, "\x00\xff", n) };
    } else if (f->kind == NM_K_FLOATMAP && n) {
        *(nm_float_map *)p =
            (nm_float_map){ 1, NM_GET(a, const char *), NM_GET(a, double) };
        ((nm_float_map *)p)->k[0] = random_word(a);
        ((nm_float_map *)p)->v[0] = 1.5;
    } else if (f->kind == NM_K_STRINGSMAP && n) {
        *(nm_strings_map *)p =
            (nm_strings_map){ 1, NM_GET(a, const char *), NM_GET(a, nomad_strings) };
        ((nm_strings_map *)p)->k[0] = random_word(a);
        nm_strings_push(a, ((nm_strings_map *)p)->v, random_word(a));
    } else if (f->kind == NOMAD_BLOCKS && depth) {
        for (; n; n--)
            nm_list_push(a, p, random_object(f->sub, a, depth - 1));
    }
}

static void object_fill_member(const struct nomad_field *f, uint32_t flags, void *p,
                               struct nm_arena *a, int depth)
{
    int bits = nm_integer_bits(flags);

    switch (f->kind) {
    case NOMAD_BOOL:
        *(bool *)p = random_chance(2);
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        *(int64_t *)p =
            bits < 64 ? random_integer() % (INT64_C(1) << (bits - 1)) : random_integer();
        return;
    case NOMAD_UINT:
        *(uint64_t *)p = nm_rng_below(
            &rng, UINT64_C(1) << (1 + nm_rng_below(&rng, NM_MIN(62, bits - 1))));
        return;
    case NOMAD_FLOAT:
        *(double *)p = (double)random_integer() / 4;
        return;
    case NM_K_TIME:
        *(struct nm_time *)p =
            nm_time_from_ns((int64_t)nm_rng_below(&rng, UINT64_C(2000000000000000000)));
        return;
    case NOMAD_STRING:
        *(const char **)p = flags & NM_C_SPELT ? "1m30s" : random_word(a);
        return;
    case NM_K_ANY:
        *(struct nm_value **)p = nm_value_map(a);
        nm_value_put(a, *(struct nm_value **)p, "k", random_value(a, 3));
        return;
    case NOMAD_BLOCK:
        if (flags & NM_C_VALUE)
            object_fill(f->sub, *(void **)p, a, depth ? depth - 1 : 0);
        else if (depth)
            *(void **)p = random_object(f->sub, a, depth - 1);
        return;
    case NM_K_EMBED:
        object_fill(f->sub, p, a, depth);
        return;
    case NOMAD_STRINGS:
    case NM_K_INTS:
    case NM_K_BYTES:
    case NOMAD_BLOCKS:
    case NM_K_FLOATMAP:
    case NM_K_STRINGSMAP:
        object_fill_list(f, p, a, depth);
        return;
    default:
        object_fill_map(f, p, a, depth);
    }
}

static void object_fill(const struct nomad_schema *s, void *obj, struct nm_arena *a,
                        int depth)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        if (f->kind != NM_K_EMBED && random_chance(4))
            continue;
        object_fill_member(f, nm_row_flags(s, i), NM_AT_OFFSET(obj, f), a, depth);
        nm_set_bit(obj, i, true);
    }
}

static void *random_object(const struct nomad_schema *s, struct nm_arena *a, int depth)
{
    void *obj = nm_new_(s, a);

    object_fill(s, obj, a, depth);
    return obj;
}

#endif

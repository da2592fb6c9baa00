/* SPDX-License-Identifier: Apache-2.0 */
/* Functions for any object with a schema: create, copy, compare, encode, decode, filter.
 *
 * The public part of a schema row is struct nomad_field (nomad/schema.h). Data that only
 * the host needs is in struct nm_column, in the same order. */
#ifndef NM_SCHEMA_H
#define NM_SCHEMA_H

#include "base/base.h"
#include "model/value.h"
#include "nomad/schema.h"

typedef struct {
    uint32_t n;
    int64_t *v;
} nm_ints;
typedef struct {
    uint32_t n;
    uint8_t *p;
} nm_bytes;
typedef struct {
    uint32_t n;
    void **v;
} nm_list;
typedef struct {
    uint32_t n;
    const char **k;
    void **v;
} nm_dict;
typedef struct {
    uint32_t n;
    const char **k;
    int64_t *v;
} nm_int_map;
typedef struct {
    uint32_t n;
    const char **k;
    double *v;
} nm_float_map;
typedef struct {
    uint32_t n;
    const char **k;
    nomad_strings *v;
} nm_strings_map;
typedef struct {
    uint32_t n;
    const char **k;
    nm_list *v;
} nm_dict_list;
/* Returns the schema of Nomad's type with this name ("Allocation"), or NULL. */
const struct nomad_schema *nm_schema_find(const char *go_name);
#define NM_AT(T, list, i) ((struct T *)(list).v[i])
#define NM_DICT_GET(T, dict, key) ((struct T *)nm_dict_get(&(dict), (key)))
void *nm_dict_get(const nm_dict *d, const char *key);
void nm_list_push(struct nm_arena *arena, nm_list *l, void *item);
void nm_dict_put(struct nm_arena *arena, nm_dict *d, const char *key, void *item);
void nm_dict_remove(nm_dict *d, const char *key); /* removes a member if it exists */
/* Appends a copy of the string. */
void nm_strings_push(struct nm_arena *arena, nomad_strings *strings, const char *text);
/* Returns the capacity of an array with n elements. Code that allocates an array itself
 * and passes it to the functions here must allocate this capacity, because they append
 * without reallocation up to it. */
uint32_t nm_array_capacity(uint32_t n);
void nm_map_set(struct nm_arena *arena, nomad_map *map, const char *key, const char *val);
const char *nm_map_value(const nomad_map *map, const char *key); /* NULL: no such key */
/* For adding many members at once: nm_map_add appends without searching for the key. Call
 * nm_map_normalize after the last member. If a key was added more than once, its last
 * value is kept. */
void nm_map_add(struct nm_arena *arena, nomad_map *map, const char *key, const char *val);
void nm_map_normalize(void *map,
                      uint16_t kind); /* the map's kind; maps of objects are sorted */
void nm_int_map_put(struct nm_arena *arena, nm_int_map *m, const char *key,
                    int64_t value);
/* 0 if there is no such key. */
int64_t nm_int_map_get(const nm_int_map *m, const char *key);
/* Appends a copy of `text` to the texts of this key. The key is not copied. */
void nm_strings_map_push(struct nm_arena *arena, nm_strings_map *m, const char *key,
                         const char *text);
/* Returns the list of this key, after adding it if necessary. */
nm_list *nm_dict_list_at(struct nm_arena *arena, nm_dict_list *d, const char *key);

/* First member of every object that is generated from a table. */
struct nm_head {
    struct nm_arena *arena;
    uint64_t set[2];
};

/* ---- creation and copies ----------------------------------------------------------- */
/* Creates an object in arena a. All members have their zero value. */
void *nm_new_(const struct nomad_schema *schema, struct nm_arena *arena);
#define NM_NEW(a, T) ((struct T *)nm_new_(&T##_schema, (a)))
/* Creates an object in a new arena. Release it with nm_unref. */
#define NM_MAKE(T) ((struct T *)nm_make_(&T##_schema))
void *nm_make_(const struct nomad_schema *schema);
static inline struct nm_arena *nm_arena_of(const void *obj)
{
    return ((const struct nm_head *)obj)->arena;
}
const void *nm_ref_(const void *obj);
#define nm_ref(obj) ((typeof(obj))nm_ref_(obj))
void nm_unref(const void *obj); /* NULL is allowed */
void nm_unrefp(void *pp);
#define _cleanup_unref_ _cleanup_(nm_unrefp)
/* Returns a deep copy in arena a, which can be changed. If a is NULL, the copy has a new
 * arena: release it with nm_unref. REF members are shared, not copied. */
void *nm_copy_(const struct nomad_schema *schema, const void *obj,
               struct nm_arena *arena);
#define NM_COPY(a, T, obj) ((struct T *)nm_copy_(&T##_schema, (obj), (a)))
/* Returns a shallow copy, which shares everything that its members point to. The copy's
 * arena keeps the arena of `obj` alive. */
void *nm_shallow_(const struct nomad_schema *schema, const void *obj,
                  struct nm_arena *arena);
#define NM_SHALLOW(a, T, obj) ((struct T *)nm_shallow_(&T##_schema, (obj), (a)))
/* Copies the members of `from` to the memory `to`, which lies in arena `arena`. Never
 * copy an object with memcpy() or `=`: the copy would name the arena of `from` as its
 * owner, and nm_ref() of the copy would keep the wrong memory. The members are shared:
 * the caller keeps `from` alive for as long as it uses the copy. */
void nm_object_assign(const struct nomad_schema *schema, void *to, const void *from,
                      struct nm_arena *arena);
bool nm_equal(const struct nomad_schema *schema, const void *left, const void *right);
bool nm_maps_equal(const nomad_map *left, const nomad_map *right);

/* ---- presence bits ----------------------------------------------------------------- */
/* The tables also generate enum { nm_<x>_F_<member> }. */
#define NM_SET(T, obj, member) nm_set_bit((obj), T##_F_##member, true)
#define NM_UNSET(T, obj, member) nm_set_bit((obj), T##_F_##member, false)
#define NM_HAS(T, obj, member) nm_has_bit((obj), T##_F_##member)
static inline void nm_set_bit(void *obj, unsigned i, bool on)
{
    struct nm_head *head = (struct nm_head *)obj;
    uint64_t bit = UINT64_C(1) << (i % 64);

    head->set[i / 64] = on ? head->set[i / 64] | bit : head->set[i / 64] & ~bit;
}
static inline bool nm_has_bit(const void *obj, unsigned i)
{
    return ((const struct nm_head *)obj)->set[i / 64] >> (i % 64) & 1;
}

/* Returns the nanoseconds of a duration that an object stores as text (SPELT); 0 if it is
 * empty or invalid. */
static inline int64_t nm_duration_text_ns(const char *text)
{
    int64_t ns = 0;

    return text && *text && nm_duration_parse(text, &ns) == 0 ? ns : 0;
}

/* ---- encoding and decoding ---------------------------------------------------------
 * The JSON format determines names and order of the members, which members are included,
 * and which values a decoder converts. */
enum nm_json_format {
    /* as Nomad's server writes it: declared order, values, SECRET members empty */
    NM_JSON_HTTP,
    /* Nomad's client library (/v1/jobs/parse, job files): sorted members, absent ones are
     * null. */
    NM_JSON_CLIENT,
    NM_JSON_EVENT, /* payloads of the event stream */
    NM_JSON_FULL   /* all members, for our own files and tests */
};
/* Decodes JSON text of `length` bytes into obj, which nm_new has created in arena a. Keys
 * match without regard to case. Unknown keys are ignored; NM_JSON_CLIENT also ignores the
 * members that the server sets. Errors have Go's wording and the path of the field. */
int nm_json_decode(const struct nomad_schema *schema, void *obj, const char *text,
                   size_t length, enum nm_json_format format, struct nm_arena *arena,
                   struct nm_error *reterr);
void nm_json_encode(const struct nomad_schema *schema, const void *obj,
                    enum nm_json_format format, struct nm_buf *out);
void nm_json_string(struct nm_buf *out, const char *text,
                    size_t length); /* with quotes and Go's escapes */
/* Formats JSON text with an indentation of 4 spaces (?pretty). Stops and returns false if
 * `out` exceeds `length_max` or its limit. */
bool nm_json_pretty(const char *text, size_t length, size_t length_max,
                    struct nm_buf *out);

/* Nomad's msgpack format. Like Nomad, the decoder finds members by key, ignores unknown
 * keys, sets missing members to zero, and accepts str8 and bin. */
int nm_msgpack_decode(const struct nomad_schema *schema, void *obj, const void *data,
                      size_t size, struct nm_arena *arena, struct nm_error *reterr);
void nm_msgpack_encode(const struct nomad_schema *schema, const void *obj,
                       struct nm_buf *out);
/* Like nm_msgpack_encode(), but without the credentials of a caller (flag CALLER). */
void nm_msgpack_encode_stored(const struct nomad_schema *schema, const void *obj,
                              struct nm_buf *out);
/* The values that a compact message contains only once. Each level includes the earlier
 * ones. Decoded objects share these values, so the reader must not change them. */
enum nm_compact_level {
    NM_COMPACT_STRINGS,
    NM_COMPACT_OBJECTS,
    NM_COMPACT_DIFFERENCES, /* members that objects of one type have in common */
};
/* Encodes an object in the compact format of the log (codec/compact.h), or in Nomad's
 * format if it is large. Omits the same members as nm_msgpack_encode_stored(). */
void nm_msgpack_encode_compact(const struct nomad_schema *schema, const void *obj,
                               enum nm_compact_level level, struct nm_buf *out);
/* Decodes either format, with the same result. A compact message can need far more memory
 * for each of its bytes, so do not use this function for requests. */
int nm_msgpack_decode_stored(const struct nomad_schema *schema, void *obj,
                             const void *data, size_t size, struct nm_arena *arena,
                             struct nm_error *reterr);
/* Decode and encode values of any type in the same format. */
int nm_msgpack_value(const void *data, size_t size, struct nm_arena *arena,
                     struct nm_value **ret, size_t *ret_used, struct nm_error *reterr);
void nm_msgpack_put_value(struct nm_buf *out, const struct nm_value *value);
void nm_msgpack_put_map(struct nm_buf *out, uint32_t n);
void nm_msgpack_put_array(struct nm_buf *out, uint32_t n);
void nm_msgpack_put_str(struct nm_buf *out, const char *text, size_t length);
void nm_msgpack_put_int(struct nm_buf *out, int64_t value);   /* signed form */
void nm_msgpack_put_uint(struct nm_buf *out, uint64_t value); /* unsigned form */
void nm_msgpack_put_bool(struct nm_buf *out, bool value);
void nm_msgpack_put_nil(struct nm_buf *out);
void nm_msgpack_put_float(struct nm_buf *out, double value);

/* nm_value_decode() decodes an object from a tree of values, by API or HCL names, with
 * HCL's type conversions and "did you mean" in errors. nm_value_encode() does the
 * reverse. For HCL, plugin settings and the agent configuration. */
enum nm_names { NM_NAMES_HCL, NM_NAMES_API };
int nm_value_decode(const struct nomad_schema *schema, void *obj,
                    const struct nm_value *value, enum nm_names names,
                    struct nm_arena *arena, struct nm_error *reterr);
struct nm_value *nm_value_encode(const struct nomad_schema *schema, const void *obj,
                                 enum nm_names names, struct nm_arena *arena);

/* ---- texts ------------------------------------------------------------------------- */
/* Formats the items as go-multierror does: "N errors occurred:", a line "\t* item" for
 * each item, and an empty line. */
char *nm_multierror(struct nm_arena *arena, const nomad_strings *items);
/* Formats the items as warnings: "N warnings:", an empty line, and "* item" for each
 * item. Returns "" if there are no items. */
char *nm_warnings_text(struct nm_arena *arena, const nomad_strings *items);
/* Returns the token that authorizes an allocation's new node to read the allocation's
 * disk from the previous node (migrate.c). */
char *nm_migrate_token(struct nm_arena *arena, const char *alloc_id,
                       const char *node_secret);
/* All successors of an allocation get the same token. A node with this attribute
 * therefore also presents a proof, which needs its own secret. */
#define NM_MIGRATE_PROOF_ATTRIBUTE "nomad.migration.proof"
char *nm_migrate_proof(struct nm_arena *arena, const char *alloc_id,
                       const char *receiver_secret);

/* ---- filter expressions (go-bexpr) ------------------------------------------------- */
struct nm_filter;
int nm_filter_parse(const char *text, struct nm_arena *arena, struct nm_filter **ret,
                    struct nm_error *reterr);
int nm_filter_match(const struct nm_filter *filter, const struct nomad_schema *schema,
                    const void *obj, bool *ret_match, struct nm_error *reterr);
/* Returns true if the filter names this key of a map, or the whole map. */
bool nm_filter_names_key(const struct nm_filter *filter, const char *map,
                         const char *key);

#endif

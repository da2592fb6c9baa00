/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the kinds and flags of the rows that describe API objects in the tables of
 * model/objects.
 *
 * Kinds and their C types:
 *   BOOL bool  INT int64_t  UINT uint64_t  FLOAT double  DURATION nomad_duration
 *   TIME struct nm_time  STRING const char *  BYTES nm_bytes  STRINGS nomad_strings
 *   INTS nm_ints  MAP nomad_map  INTMAP/UINTMAP/BOOLMAP nm_int_map  FLOATMAP nm_float_map
 *   STRINGSMAP nm_strings_map  ANY struct nm_value *  BLOCK struct T *  LIST nm_list
 *   DICT nm_dict (string to object)  DICTLIST nm_dict_list (string to list of objects)
 *   E(): an embedded object, by value; its members appear among those of the outer object
 *
 * Flags of a field (only in the host, struct nm_column). "Parsed job" is the JSON of
 * Nomad's client library (NM_JSON_CLIENT).
 *   PTR        a pointer in Nomad: null if its presence bit is not set
 *   VALUE      a struct by value in Nomad: nm_new creates it, so it is never NULL
 *   REF        refers to an object in another arena, which this arena keeps alive
 *   OMIT       omitted from HTTP JSON if it is zero
 *   RPC_ONLY   not in HTTP JSON
 *   HTTP_ONLY  not in RPC messages: computed for HTTP
 *   CV         a value in Nomad's client library: always present in a parsed job; for a
 *              time also if it is zero
 *   CLIENT     only in parsed jobs
 *   SERVER     set by the server; ignored in requests of users
 *   SECRET     "" in HTTP JSON
 *   CAPITALS   its name is in capital letters in a parsed job
 *   GIVEN      in a parsed job only if it was given
 *   SPELT      a duration: text in JSON ("1m30s"), before the other members of the
 *              object; nanoseconds in RPC messages
 *   UNSEEN     unknown to Nomad's client library: commands omit it with -json
 *   WORDS      a duration that JSON requests can also contain as text; responses contain
 *              nanoseconds
 *   NUMBERS    for BYTES: a list of numbers in JSON instead of base64
 *   BITS8, BITS16, BITS32    an integer of this width in Nomad: larger ones are rejected
 *   KEYS       for ANY: an object or null
 *   REPLACE    for jobs: a change of the field replaces running tasks (a destructive
 *              update); other changes are made in place
 *   ADDED      not in Nomad's objects: omitted from every format if it is zero, or,
 *              with PTR, if it is not set
 *   CALLER     a credential of the caller of a request: entries of the log omit it
 *   PARTS      for an object or a list in a job: a change replaces running tasks only if
 *              the row of the changed member has REPLACE. PARTS | REPLACE: adding or
 *              removing the object replaces them, too
 *   (SHADOWS)  for E(): a member of the embedded object has the name of an outer member
 *              and is hidden; computed at startup
 *
 * Flags of an object:
 *   OMIT_ZERO    omits all members that are zero, in RPC messages and in JSON
 *   SORT_HTTP    sorts the members in HTTP JSON by name
 *   SPELT_FIRST  puts the SPELT members before the others
 *   VALUES       members are values in Nomad's client library too, so a member that a
 *                response lacks is zero there, not null */
#ifndef NM_KINDS_H
#define NM_KINDS_H

#include "model/schema.h"

enum nm_kind {
    NM_K_TIME = 64,
    NM_K_BYTES,
    NM_K_INTS,
    NM_K_INTMAP,
    NM_K_UINTMAP,
    NM_K_BOOLMAP,
    NM_K_FLOATMAP,
    NM_K_STRINGSMAP,
    NM_K_ANY,
    NM_K_DICT,
    NM_K_DICTLIST,
    NM_K_EMBED
};
#define NM_K_BOOL NOMAD_BOOL
#define NM_K_INT NOMAD_INT
#define NM_K_UINT NOMAD_UINT
#define NM_K_FLOAT NOMAD_FLOAT
#define NM_K_DURATION NOMAD_DURATION
#define NM_K_STRING NOMAD_STRING
#define NM_K_STRINGS NOMAD_STRINGS
#define NM_K_MAP NOMAD_MAP
#define NM_K_BLOCK NOMAD_BLOCK
#define NM_K_LIST NOMAD_BLOCKS

enum nm_column_flags {
    NM_C_PTR = 1 << 0,
    NM_C_VALUE = 1 << 1,
    NM_C_REF = 1 << 2,
    NM_C_OMIT = 1 << 3,
    NM_C_RPC_ONLY = 1 << 4,
    NM_C_HTTP_ONLY = 1 << 5,
    NM_C_CV = 1 << 6,
    NM_C_CLIENT = 1 << 7,
    NM_C_SERVER = 1 << 8,
    NM_C_SECRET = 1 << 9,
    NM_C_CAPITALS = 1 << 10,
    NM_C_SHADOWS = 1 << 11,
    NM_C_GIVEN = 1 << 12,
    NM_C_SPELT = 1 << 13,
    NM_C_UNSEEN = 1 << 14,
    NM_C_WORDS = 1 << 15,
    NM_C_NUMBERS = 1 << 16,
    NM_C_BITS8 = 1 << 17,
    NM_C_BITS16 = 1 << 18,
    NM_C_BITS32 = 1 << 19,
    NM_C_KEYS = 1 << 20,
    NM_C_REPLACE = 1 << 21,
    NM_C_PARTS = 1 << 22,
    NM_C_ADDED = 1 << 23,
    NM_C_CALLER = 1 << 24
};
/* Returns the number of bits of an integer with these flags. */
static inline int nm_integer_bits(uint32_t flags)
{
    return flags & NM_C_BITS8    ? 8
           : flags & NM_C_BITS16 ? 16
           : flags & NM_C_BITS32 ? 32
                                 : 64;
}
enum nm_object_flags {
    NM_O_OMIT_ZERO = 1,
    NM_O_SORT_HTTP = 2,
    NM_O_SPELT_FIRST = 4, /* members in HTTP JSON: SPELT rows first */
    NM_O_VALUES = 8
};

struct nm_column {
    uint32_t flags; /* enum nm_column_flags */
    /* Index of the row that is at this position when the members are sorted. */
    uint16_t sorted;
};

/* Flag of a schema's first row: the schema belongs to the host, not to a plugin, and its
 * rows are part of a struct nm_rows. The host-only data precedes the rows, so that the
 * schema that plugin authors see does not contain it. One additional row ends the array,
 * so that an object without members has a first row too. */
#define NM_ROW_OWN (1u << 15)
struct nm_rows {
    const struct nm_layout *layout;  /* layout.h */
    const struct nm_column *columns; /* one per row */
    uint32_t object_flags;           /* enum nm_object_flags */
    struct nomad_field fields[];
};
static inline const struct nm_rows *nm_rows_of(const struct nomad_schema *schema)
{
    return schema->fields && schema->fields->flags & NM_ROW_OWN
               ? NM_CONTAINER(schema->fields, struct nm_rows, fields)
               : NULL;
}
/* Returns the columns of a schema, or NULL for a schema of a plugin. */
static inline const struct nm_column *nm_columns(const struct nomad_schema *schema)
{
    const struct nm_rows *rows = nm_rows_of(schema);

    return rows ? rows->columns : NULL;
}
static inline uint32_t nm_object_flags(const struct nomad_schema *schema)
{
    const struct nm_rows *rows = nm_rows_of(schema);

    return rows ? rows->object_flags : 0;
}

#define NM_TYPE_BOOL bool
#define NM_TYPE_INT int64_t
#define NM_TYPE_UINT uint64_t
#define NM_TYPE_FLOAT double
#define NM_TYPE_DURATION nomad_duration
#define NM_TYPE_TIME struct nm_time
#define NM_TYPE_STRING const char *
#define NM_TYPE_BYTES nm_bytes
#define NM_TYPE_STRINGS nomad_strings
#define NM_TYPE_INTS nm_ints
#define NM_TYPE_MAP nomad_map
#define NM_TYPE_INTMAP nm_int_map
#define NM_TYPE_UINTMAP nm_int_map
#define NM_TYPE_BOOLMAP nm_int_map
#define NM_TYPE_FLOATMAP nm_float_map
#define NM_TYPE_STRINGSMAP nm_strings_map
#define NM_TYPE_ANY struct nm_value *
#define NM_TYPE_BLOCK(sub) struct sub *
#define NM_TYPE_LIST(sub) nm_list
#define NM_TYPE_DICT(sub) nm_dict
#define NM_TYPE_DICTLIST(sub) nm_dict_list
#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Defines schemas: tables with one row for each member of a struct, such as a plugin's
 * configuration or saved state. From one schema the host decodes, prints, compares and
 * documents a struct. The host also uses schemas for its jobs, nodes and allocations.
 *
 * Memory. All strings, lists and maps that a decoder stores into a described struct
 * belong to that decoded object. They are freed together with it, never one by one, and
 * plugins must not change them.
 *
 * Compatibility. Rows and schemas begin with their size and grow only at their end, so an
 * older row keeps its meaning in a newer host. */
#ifndef NOMAD_SCHEMA_H
#define NOMAD_SCHEMA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* A time span in nanoseconds. HCL also accepts text such as "1m30s". */
typedef struct {
    int64_t ns;
} nomad_duration;

/* A list of n strings. `v` is NULL if the list is absent; n is 0 if it is empty. */
typedef struct {
    uint32_t n;
    const char **v;
} nomad_strings;

/* A map of n entries: k[i] is the key of the value v[i]. */
typedef struct {
    uint32_t n;
    const char **k, **v;
} nomad_map;

/* A list of n structs. The schema `sub` of the row describes the struct behind each
 * v[i]. */
typedef struct {
    uint32_t n;
    void **v;
} nomad_blocks;

/* A value of any type, as JSON text. */
typedef struct {
    const char *json;
} nomad_any;

/* Types of members that a plugin can describe. The host has more types for its own
 * objects (64 and up). */
enum nomad_kind {
    NOMAD_BOOL = 1, /* bool */
    NOMAD_INT,      /* int64_t */
    NOMAD_UINT,     /* uint64_t */
    NOMAD_FLOAT,    /* double */
    NOMAD_DURATION, /* nomad_duration; HCL text or a number of nanoseconds */
    NOMAD_STRING,   /* const char *, never NULL after decoding */
    NOMAD_STRINGS,  /* nomad_strings */
    NOMAD_MAP,      /* nomad_map, string to string */
    NOMAD_BLOCK,    /* struct T *, NULL if the block is absent */
    NOMAD_BLOCKS,   /* nomad_blocks of struct T */
    NOMAD_ANY       /* nomad_any */
};

/* Flags of a row. The host has more flags for its own objects (1 << 8 and up). */
enum nomad_field_flags {
    NOMAD_REQUIRED = 1 << 0,   /* decoding fails if the member is missing */
    NOMAD_LABEL = 1 << 1,      /* the label of an HCL block, which is also its key */
    NOMAD_SECRET = 1 << 2,     /* the value is never printed or logged */
    NOMAD_DEPRECATED = 1 << 3, /* the member is accepted with a warning */
    /* The member receives the whole block as it was written, and the plugin validates it.
     * Only for a schema with a single row, of kind NOMAD_ANY. */
    NOMAD_WHOLE = 1 << 4
};

struct nomad_schema;

/* Describes one member of a struct. Write rows with NOMAD_FIELD() and its variants. */
struct nomad_field {
    uint32_t size;                  /* sizeof(struct nomad_field) when it was compiled */
    uint32_t offset;                /* offset of the member, in bytes */
    const char *name;               /* name in HCL: "kill_timeout" */
    const struct nomad_schema *sub; /* schema of the struct, for BLOCK and BLOCKS */
    uint16_t kind;                  /* enum nomad_kind */
    uint16_t flags;                 /* enum nomad_field_flags */
    const char *api;                /* name in JSON: "KillTimeout"; NULL: as `name` */
    const char *dflt;               /* default value as HCL text; NULL: none */
    const char *doc;                /* one sentence for the generated reference */
};

/* Describes a struct. Define it with NOMAD_SCHEMA(). */
struct nomad_schema {
    uint32_t size;        /* sizeof(struct nomad_schema) when it was compiled */
    uint32_t object_size; /* size of the described struct */
    uint32_t field_size;  /* size of one row: the distance between two rows */
    uint32_t n;           /* number of rows */
    const char *name;
    const struct nomad_field *fields; /* NULL if n is 0 */
};

#ifdef __cplusplus
} /* extern "C" */

template <class T> struct nomad_kind_of;
template <> struct nomad_kind_of<bool> {
    enum { kind = NOMAD_BOOL };
};
template <> struct nomad_kind_of<int64_t> {
    enum { kind = NOMAD_INT };
};
template <> struct nomad_kind_of<uint64_t> {
    enum { kind = NOMAD_UINT };
};
template <> struct nomad_kind_of<double> {
    enum { kind = NOMAD_FLOAT };
};
template <> struct nomad_kind_of<nomad_duration> {
    enum { kind = NOMAD_DURATION };
};
template <> struct nomad_kind_of<const char *> {
    enum { kind = NOMAD_STRING };
};
template <> struct nomad_kind_of<nomad_strings> {
    enum { kind = NOMAD_STRINGS };
};
template <> struct nomad_kind_of<nomad_map> {
    enum { kind = NOMAD_MAP };
};
template <> struct nomad_kind_of<nomad_any> {
    enum { kind = NOMAD_ANY };
};
#define NOMAD_KIND_OF(T, member) nomad_kind_of<decltype(((T *)0)->member)>::kind
#else
#define NOMAD_KIND_OF(T, member)                                                         \
    _Generic(((T *)0)->member, bool: NOMAD_BOOL, int64_t: NOMAD_INT,                     \
        uint64_t: NOMAD_UINT, double: NOMAD_FLOAT, nomad_duration: NOMAD_DURATION,       \
        const char *: NOMAD_STRING, nomad_strings: NOMAD_STRINGS, nomad_map: NOMAD_MAP,  \
        nomad_any: NOMAD_ANY)
#endif

/* Defines the row of one member. The compiler derives the kind from the member's type, so
 * a row cannot contradict the struct that it describes. In C++ the optional arguments
 * must keep the order flags, api, dflt, doc.
 *
 *     NOMAD_FIELD(struct config, command, .flags = NOMAD_REQUIRED, .doc = "...") */
#define NOMAD_FIELD(T, member, ...)                                                      \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, member),               \
        .name = #member, .sub = NULL, .kind = NOMAD_KIND_OF(T, member), __VA_ARGS__      \
    }
/* Define the row of a nested block (`struct S *member`) and of a repeated block
 * (`nomad_blocks member`). `schema` describes struct S. */
#define NOMAD_FIELD_BLOCK(T, member, schema, ...)                                        \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, member),               \
        .name = #member, .sub = schema, .kind = NOMAD_BLOCK, __VA_ARGS__                 \
    }
#define NOMAD_FIELD_BLOCKS(T, member, schema, ...)                                       \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, member),               \
        .name = #member, .sub = schema, .kind = NOMAD_BLOCKS, __VA_ARGS__                \
    }

/* Initializes a struct nomad_schema for struct T from an array of rows. */
#define NOMAD_SCHEMA(T, rows)                                                            \
    {                                                                                    \
        .size = sizeof(struct nomad_schema), .object_size = sizeof(T),                   \
        .field_size = sizeof(struct nomad_field), .n = sizeof(rows) / sizeof((rows)[0]), \
        .name = #T, .fields = rows                                                       \
    }

#endif

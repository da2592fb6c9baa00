/* SPDX-License-Identifier: Apache-2.0 */
/* The input of a conversion as a tree that records which values were read, and the report
 * of differences.
 *
 * A converter reads a value only if it gives the value its effect in the job. It leaves
 * all other values alone, including those of an unexpected type, and
 * input_report_unread() lists them. All functions accept NULL for a missing node. */
#ifndef IMPORT_INPUT_H
#define IMPORT_INPUT_H

#include "base/text/strings.h"
#include "import/import.h"

#define INPUT_FILE_MAX (4u << 20)
#define DIGITS "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

enum input_kind { INPUT_NULL, INPUT_SCALAR, INPUT_LIST, INPUT_MAP };

struct input {
    struct import *import;
    struct input *parent, *first, *last, *next;
    enum input_kind kind;
    const char *key;   /* in the parent; for an item of a list, its index */
    const char *scope; /* replaces the path up to this node in differences.tbl.h */
    const char *text;  /* of a scalar; converters use the functions below */
    unsigned line, count;
    bool is_number;       /* a scalar that YAML reads as a number */
    bool is_ambiguous;    /* a scalar that other parsers of YAML change */
    bool precedes_merge;  /* written before the merge key "<<" that is being loaded */
    bool is_merged_again; /* such a merge key has another value for this member */
    bool is_found;   /* a converter knows the key; this suffices for an empty value */
    bool is_read;    /* applies to the children, too */
    bool has_secret; /* the text contains the value of a secret variable */
    bool has_secret_name;  /* this value begins before the first "=" */
    bool has_variable;     /* the text contains a value of .env or the environment */
    bool assigns_variable; /* the written text began with NAME=${ */
};

#define INPUT_EACH(item, node)                                                           \
    for (struct input *item = input_first(node); item; item = input_next(item))
/* Declares `item` as each pointer of an nm_list. */
#define IMPORT_EACH(type, item, list)                                                    \
    for (type **item##_at = (type **)(list).v, *item;                                    \
         item##_at && item##_at < (type **)(list).v + (list).n && (item = *item##_at);   \
         item##_at++)

/* ---- yaml.c ------------------------------------------------------------------------ */
/* Returns the list of the documents that are not empty, or NULL after a report. */
struct input *input_parse(struct import *import, const char *text);
/* Counts memory that aliases or variables multiply. Returns false above the limit. */
bool input_reserve(struct import *import, size_t size);

/* ---- input.c ----------------------------------------------------------------------- */
bool input_is(const struct input *node, enum input_kind kind);
struct input *input_first(struct input *node);
struct input *input_next(struct input *node);
/* Returns a member of a map, even if its value is null. */
struct input *input_member(struct input *map, const char *key);
/* Returns the node at a path such as "spec.replicas", or `node` for "". Returns NULL if
 * its value is null. The following functions take such a path, too. */
struct input *input_get(struct input *node, const char *path);
/* Returns a scalar for a comparison, or "". The scalar still counts as unread. */
const char *input_peek(struct input *node, const char *path);
/* Reads a scalar that can be a secret, or returns "". Pass it only to output_value(). */
const char *input_value(struct input *node, const char *path);
/* Reads a name, a path or another public scalar, or returns "". A secret is an error. */
const char *input_text(struct input *node, const char *path);
/* Reads like input_text(), and rejects a relative path. */
const char *input_folder(struct input *node, const char *path);
/* Reads a scalar only if it is equal to `expected`, and returns whether it is. */
bool input_accept(struct input *node, const char *path, const char *expected);
/* These functions report an invalid value, and then treat it as missing. Only
 * input_signed() accepts a negative number. */
bool input_flag(struct input *node, const char *path, bool fallback);
int64_t input_number(struct input *node, const char *path, int64_t fallback);
int64_t input_signed(struct input *node, const char *path, int64_t fallback);
int64_t input_mode(struct input *node, const char *path, int64_t fallback);
int64_t input_duration_ns(struct input *node, const char *path, int64_t fallback);
/* Parses a number with one of the units, which end with NULL. `node` is its origin. */
struct input_unit {
    const char *name;
    double factor;
};
int64_t input_parse_quantity(struct input *node, const char *text,
                             const struct input_unit *units);
/* Reads a list of public scalars, or a single one. */
nomad_strings input_texts(struct input *node, const char *path);
/* Marks a node and its children as read. */
void input_consume(struct input *node);
/* Returns true if one of the patterns, which end with NULL, matches in any case. */
bool input_text_matches(const char *text, const char *const *patterns);
/* Returns an absolute path without "." and "..". Like Compose, it follows no links. */
const char *input_resolve_path(struct import *import, const char *path);
bool input_path_is_missing(const char *path);
/* Returns the rest of a path that is inside of a folder, or NULL. */
const char *input_path_strip_folder(const char *path, const char *folder);
/* Returns true if a folder other than "/" contains the files that the import writes. */
bool input_path_has_project(struct import *import, const char *path);
/* Returns the text of a regular file, or NULL if it is unreadable, binary or too large.
 */
const char *input_read_file(struct import *import, const char *path, size_t max);
/* Returns true if a text is UTF-8 without null characters and marks of references. */
bool input_is_text(const char *text, size_t length);

/* ---- report.c ---------------------------------------------------------------------- */
enum difference {
#define FOUND(name, severity, text) DIFFERENCE_##name,
#define UNREAD(paths, value, severity, text)
#define UNREAD_RISK(name, paths, value, severity, text)
#include "import/differences.tbl.h"
#undef FOUND
#undef UNREAD
#undef UNREAD_RISK
};

/* Reports a difference at a node, or for the whole file. `detail` is public, or NULL. */
void import_report(struct import *import, const struct input *node,
                   enum difference difference, const char *detail);
/* Reports a difference at a node if the node exists. */
void input_report(const struct input *node, enum difference difference);
/* Reports an error, with the text that says what to write instead. */
void input_reject(struct input *node, const char *remedy);
/* Reports each name in import->accepted_risks that is not the name of a risk. */
void import_check_accepted_risks(struct import *import);
/* Returns true if the node or one of its descendants was read. */
bool input_is_partly_read(const struct input *node);
void input_report_unread(const struct input *node);

#endif

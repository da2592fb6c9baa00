/* SPDX-License-Identifier: Apache-2.0 */
/* Helpers for code that iterates over the members of an object by its schema. Only for
 * the modules model and rules. */
#ifndef NM_MODEL_WALK_H
#define NM_MODEL_WALK_H

#include "base/memory/hash.h"
#include "model/kinds.h"
#include "model/model.h"

#define NM_AT_OFFSET(obj, f) ((void *)((char *)(obj) + (f)->offset))
#define NM_CAT_OFFSET(obj, f) ((const void *)((const char *)(obj) + (f)->offset))

/* Returns row `index`. A row of a plugin's schema can be larger than the host's struct
 * nomad_field, so the array cannot be indexed directly. */
static inline const struct nomad_field *nm_row(const struct nomad_schema *schema,
                                               uint32_t index)
{
    return (const struct nomad_field *)((const char *)schema->fields +
                                        (size_t)index * schema->field_size);
}
static inline uint32_t nm_row_flags(const struct nomad_schema *schema, uint32_t index)
{
    const struct nm_column *c = nm_columns(schema);

    return c ? c[index].flags : 0;
}
/* Returns true if row `index` of the embedded schema `schema` is hidden by a row of
 * `outer` with the same API name. Returns false if `outer` is NULL. */
static inline bool nm_row_is_shadowed(const struct nomad_schema *outer,
                                      const struct nomad_schema *schema, uint32_t index)
{
    for (uint32_t k = 0; outer && k < outer->n; k++) {
        const char *name = nm_row(outer, k)->api;
        if (name && nm_row(schema, index)->api &&
            !strcmp(name, nm_row(schema, index)->api))
            return true;
    }
    return false;
}
/* Returns the `outer` argument for the embedded object of row `index`. */
static inline const struct nomad_schema *
nm_shadow_schema(const struct nomad_schema *schema, uint32_t index)
{
    return nm_row_flags(schema, index) & NM_C_SHADOWS ? schema : NULL;
}
/* Returns true if the member is zero in the sense of Go's omitempty. */
bool nm_is_zero(const struct nomad_field *field, const void *data);
/* Returns the name of a member that users set and Nomad does not have, at any depth of
 * `obj`, or NULL. If `with_empty` is true, a member that was given as empty counts, too.
 */
const char *nm_find_extension(const struct nomad_schema *schema, const void *obj,
                              bool with_empty);
/* Compares two members that row `field` describes. a and `right` are the addresses of the
 * members. */
bool nm_field_equal(const struct nomad_field *field, const void *left, const void *right);
/* Sets the members of zeroed memory to the values that nm_new guarantees. */
void nm_object_init(const struct nomad_schema *schema, void *obj, struct nm_arena *arena);
/* Finds the row with this key, also in embedded objects. Sets *s and *obj to the schema
 * and the object that contain the row. */
const struct nomad_field *nm_find_row(const struct nomad_schema **s, void **obj,
                                      const char *key, size_t length, uint32_t *ret_i);
void nm_json_float(struct nm_buf *out, double value);

/* ---- adding many members at once (maps.c) ------------------------------------------ */
/* size in bytes of a value in a map of this kind */
size_t nm_map_value_size(uint16_t kind);
/* Appends a member to a map of any kind and returns its zeroed value. The key is neither
 * copied nor searched. Call nm_map_normalize after the last one. */
void *nm_map_append(struct nm_arena *arena, void *map, uint16_t kind, const char *key);
/* Returns for each member of l the index of an equal one in `other`, or NM_NOWHERE. */
uint32_t *nm_list_match(const struct nomad_schema *schema, const nm_list *l,
                        const nm_list *other, struct nm_arena *arena);

/* ---- names of Go types, for error messages (json_types.c) -------------------------- */
/* nm_go_type_name() returns the Go type of a member (for a list, the type of its items).
 * nm_go_list_name() returns the Go type of a whole list or map of objects. */
const char *nm_go_type_name(const struct nomad_schema *schema,
                            const struct nomad_field *field);
const char *nm_go_list_name(struct nm_arena *arena, const struct nomad_field *field);
/* Returns true if the member's value must be an object (flag KEYS). */
bool nm_go_needs_object(const struct nomad_schema *schema,
                        const struct nomad_field *field);
void nm_error_add_path(struct nm_error *error);

#endif

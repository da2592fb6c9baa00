/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the schemas of all objects, and computes their layouts and the sort order of
 * their members at startup. */
#include "model/layout.h"
#include "model/walk.h"

#define PTR NM_C_PTR
#define VALUE NM_C_VALUE
#define REF NM_C_REF
#define OMIT NM_C_OMIT
#define RPC_ONLY NM_C_RPC_ONLY
#define HTTP_ONLY NM_C_HTTP_ONLY
#define CV NM_C_CV
#define CLIENT NM_C_CLIENT
#define SERVER NM_C_SERVER
#define SECRET NM_C_SECRET
#define CAPITALS NM_C_CAPITALS
#define GIVEN NM_C_GIVEN
#define SPELT NM_C_SPELT
#define UNSEEN NM_C_UNSEEN
#define WORDS NM_C_WORDS
#define NUMBERS NM_C_NUMBERS
#define BITS8 NM_C_BITS8
#define KEYS NM_C_KEYS
#define BITS16 NM_C_BITS16
#define REPLACE NM_C_REPLACE
#define PARTS NM_C_PARTS
#define BITS32 NM_C_BITS32
#define ADDED NM_C_ADDED
#define CALLER NM_C_CALLER
#define OMIT_ZERO NM_O_OMIT_ZERO
#define SORT_HTTP NM_O_SORT_HTTP
#define SPELT_FIRST NM_O_SPELT_FIRST
#define VALUES NM_O_VALUES

#define NM_PASS_COLUMNS
#include "model/object.h"
#undef NM_PASS_COLUMNS
#define NM_PASS_LAYOUTS
#include "model/object.h"
#undef NM_PASS_LAYOUTS
#define NM_PASS_FIELDS
#include "model/object.h"
#undef NM_PASS_FIELDS
#define NM_PASS_SCHEMAS
#include "model/object.h"
#undef NM_PASS_SCHEMAS

static const struct object_tables {
    const struct nomad_schema *schema;
    struct nm_column *columns;
    struct nm_layout *layout;
    struct nm_member *members;
    void *blank;
} all[] = {
#define NM_PASS_LIST
#include "model/object.h"
#undef NM_PASS_LIST
};

static const struct nomad_field *sorting;
static const struct nm_column *sorting_columns;

/* Sorts SPELT rows first and keeps the order of the others. */
static int row_compare_spelt_first(const void *left, const void *right)
{
    uint16_t x = *(const uint16_t *)left, y = *(const uint16_t *)right;
    int first = (int)(sorting_columns[y].flags & NM_C_SPELT) -
                (int)(sorting_columns[x].flags & NM_C_SPELT);

    return first ? first : x - y;
}

static int row_compare_api_name(const void *left, const void *right)
{
    return strcmp(nm_s(sorting[*(const uint16_t *)left].api),
                  nm_s(sorting[*(const uint16_t *)right].api));
}

static bool schema_has_row(const struct nomad_schema *schema, const char *api)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].api && !strcmp(schema->fields[i].api, api))
            return true;
    return false;
}

static void schema_mark_shadows(const struct nomad_schema *schema,
                                struct nm_column *columns)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_schema *sub = schema->fields[i].sub;
        for (uint32_t k = 0; schema->fields[i].kind == NM_K_EMBED && k < sub->n; k++)
            if (sub->fields[k].api && schema_has_row(schema, sub->fields[k].api))
                columns[i].flags |= NM_C_SHADOWS;
    }
}

/* ---- layouts ----------------------------------------------------------------------- */

/* Returns the key of an API name: FNV-1a, reduced to 16 bits. Logs on disk contain keys,
 * so this function must never change. */
static uint16_t name_compute_key(const char *name)
{
    uint32_t hash = 2166136261u;

    for (; *name; name++)
        hash = (hash ^ (uint8_t)*name) * 16777619u;
    return (uint16_t)(hash % 65521); /* the largest prime below 65,536 */
}

static void row_set_add(nm_row_set set, uint32_t row)
{
    set[row / 64] |= UINT64_C(1) << row % 64;
}

static bool kind_has_no_pointer(uint8_t kind)
{
    return kind == NOMAD_BOOL || kind == NOMAD_INT || kind == NOMAD_UINT ||
           kind == NOMAD_FLOAT || kind == NOMAD_DURATION || kind == NM_K_TIME;
}

static void layout_add_row(const struct object_tables *tables, uint32_t index)
{
    const uint32_t optional =
        NM_C_PTR | NM_C_ADDED | NM_C_HTTP_ONLY | NM_C_CLIENT | NM_C_CALLER;
    const struct nomad_field *field = &tables->schema->fields[index];
    struct nm_member *member = &tables->members[index];
    struct nm_layout *layout = tables->layout;

    *member = (struct nm_member){ .flags = tables->columns[index].flags,
                                  .offset = (uint16_t)field->offset,
                                  .key = name_compute_key(nm_s(field->api)),
                                  .kind = (uint8_t)field->kind,
                                  .name_length = (uint8_t)strlen(nm_s(field->api)),
                                  .has_unique_key = field->api != NULL };
    for (uint32_t k = 0; k < index; k++)
        if (tables->members[k].key == member->key)
            tables->members[k].has_unique_key = member->has_unique_key = false;
    layout->has_embedded |= member->kind == NM_K_EMBED;
    if (member->kind == NM_K_EMBED || member->flags & NM_C_VALUE)
        row_set_add(layout->nested, index);
    if (!kind_has_no_pointer(member->kind))
        row_set_add(layout->indirect, index);
    if ((kind_has_no_pointer(member->kind) || member->kind == NOMAD_STRING) &&
        !(member->flags & optional) &&
        !(nm_object_flags(tables->schema) & NM_O_OMIT_ZERO))
        row_set_add(layout->always_present, index);
    nm_member_init(field, NM_AT_OFFSET(tables->blank, field));
}

static void layout_init(const struct object_tables *tables)
{
    tables->layout->blank = tables->blank;
    tables->layout->members = tables->members;
    for (uint32_t i = 0; i < tables->schema->n; i++)
        layout_add_row(tables, i);
}

/* Runs before main, so that columns and layouts are constant for all other code. */
__attribute__((constructor)) static void schemas_init(void)
{
    for (size_t i = 0; i < NM_COUNT(all); i++) {
        uint16_t order[NM_ROWS_MAX];
        for (uint32_t k = 0; k < all[i].schema->n; k++)
            order[k] = (uint16_t)k;
        sorting = all[i].schema->fields;
        sorting_columns = all[i].columns;
        qsort(order, all[i].schema->n, sizeof *order,
              nm_object_flags(all[i].schema) & NM_O_SPELT_FIRST ? row_compare_spelt_first
                                                                : row_compare_api_name);
        for (uint32_t k = 0; k < all[i].schema->n; k++)
            all[i].columns[k].sorted = order[k];
        schema_mark_shadows(all[i].schema, all[i].columns);
        layout_init(&all[i]);
    }
}

const struct nomad_schema *nm_schema_find(const char *go_name)
{
    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (!strcmp(all[i].schema->name, go_name))
            return all[i].schema;
    return NULL;
}

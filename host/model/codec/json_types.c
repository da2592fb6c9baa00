/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the Go type names and field paths for error messages about JSON values of a
 * wrong type, so that the messages match Nomad's. */
#include "model/walk.h"

static uint32_t field_find_flags(const struct nomad_schema *schema,
                                 const struct nomad_field *field)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (nm_row(schema, i) == field)
            return nm_row_flags(schema, i);
    return 0; /* a member of a map */
}

static const char *go_int_name(const struct nomad_schema *schema,
                               const struct nomad_field *field)
{
    int bits = nm_integer_bits(field_find_flags(schema, field));

    if (field->kind == NOMAD_UINT)
        return bits == 8    ? "uint8"
               : bits == 16 ? "uint16"
               : bits == 32 ? "uint32"
                            : "uint64";
    return bits == 8 ? "int8" : bits == 16 ? "int16" : bits == 32 ? "int32" : "int";
}

const char *nm_go_list_name(struct nm_arena *arena, const struct nomad_field *field)
{
    static const char *const plain[] = { "Port",
                                         "ServiceCheck" }; /* other lists hold pointers */
    bool pointers = true;

    for (size_t i = 0; i < NM_COUNT(plain); i++)
        pointers &= strcmp(field->sub->name, plain[i]) != 0;
    return nm_arena_printf(arena, "%s%s%s",
                           field->kind == NM_K_DICT ? "map[string]" : "[]",
                           pointers ? "*" : "", field->sub->name);
}

const char *nm_go_type_name(const struct nomad_schema *schema,
                            const struct nomad_field *field)
{
    switch (field->kind) {
    case NOMAD_BOOL:
        return "bool";
    case NOMAD_INT:
    case NOMAD_UINT:
        return go_int_name(schema, field);
    case NOMAD_FLOAT:
        return "float64";
    case NOMAD_DURATION:
        return "time.Duration";
    case NOMAD_STRING:
        return "string";
    case NOMAD_STRINGS:
        return "[]string";
    case NOMAD_MAP:
        return "map[string]string";
    case NM_K_TIME:
        return "time.Time";
    case NM_K_BYTES:
        return "[]uint8";
    case NM_K_ANY:
        return "map[string]interface {}";
    default:
        return field->sub ? field->sub->name : "value";
    }
}

bool nm_go_needs_object(const struct nomad_schema *schema,
                        const struct nomad_field *field)
{
    return field_find_flags(schema, field) & NM_C_KEYS;
}

/* Replaces the field name in "... Go struct field Task.KillTimeout of type ..." by the
 * whole path, as Go reports it: Task.Job.TaskGroups.Tasks.KillTimeout. */
void nm_error_add_path(struct nm_error *error)
{
    static const char mark[] = "Go struct field ";
    char *field = error ? nm_find_text(error->what, mark) : NULL, *dot, *rest;
    char text[sizeof error->what];

    if (!field || !*error->where ||
        strncmp(error->what, "json: cannot unmarshal", 22) != 0)
        return;
    dot = strchr(field + sizeof mark - 1, '.');
    rest = dot ? strstr(dot, " of type ") : NULL;
    if (!rest)
        return;
    snprintf(text, sizeof text, "%.*s.%s%s", (int)(dot - error->what), error->what,
             error->where, rest);
    memcpy(error->what, text, sizeof text);
    *error->where = 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the Go type names and field paths for error messages about JSON values of a
 * wrong type, so that the messages match Nomad's. */
#include "model/walk.h"

static uint32_t field_find_flags(const struct nomad_schema *s,
                                 const struct nomad_field *f)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (nm_row(s, i) == f)
            return nm_row_flags(s, i);
    return 0; /* a member of a map */
}

static const char *go_int_name(const struct nomad_schema *s, const struct nomad_field *f)
{
    int bits = nm_integer_bits(field_find_flags(s, f));

    if (f->kind == NOMAD_UINT)
        return bits == 8    ? "uint8"
               : bits == 16 ? "uint16"
               : bits == 32 ? "uint32"
                            : "uint64";
    return bits == 8 ? "int8" : bits == 16 ? "int16" : bits == 32 ? "int32" : "int";
}

const char *nm_go_list_name(struct nm_arena *a, const struct nomad_field *f)
{
    static const char *const plain[] = { "Port",
                                         "ServiceCheck" }; /* other lists hold pointers */
    bool pointers = true;

    for (size_t i = 0; i < NM_COUNT(plain); i++)
        pointers &= strcmp(f->sub->name, plain[i]) != 0;
    return nm_arena_printf(a, "%s%s%s", f->kind == NM_K_DICT ? "map[string]" : "[]",
                           pointers ? "*" : "", f->sub->name);
}

const char *nm_go_type_name(const struct nomad_schema *s, const struct nomad_field *f)
{
    switch (f->kind) {
    case NOMAD_BOOL:
        return "bool";
    case NOMAD_INT:
    case NOMAD_UINT:
        return go_int_name(s, f);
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
        return f->sub ? f->sub->name : "value";
    }
}

bool nm_go_needs_object(const struct nomad_schema *s, const struct nomad_field *f)
{
    return field_find_flags(s, f) & NM_C_KEYS;
}

/* Replaces the field name in "... Go struct field Task.KillTimeout of type ..." by the
 * whole path, as Go reports it: Task.Job.TaskGroups.Tasks.KillTimeout. */
void nm_error_add_path(struct nm_error *e)
{
    static const char mark[] = "Go struct field ";
    char *field = e ? strstr(e->what, mark) : NULL, *dot, *rest;
    char text[sizeof e->what];

    if (!field || !*e->where || strncmp(e->what, "json: cannot unmarshal", 22) != 0)
        return;
    dot = strchr(field + sizeof mark - 1, '.');
    rest = dot ? strstr(dot, " of type ") : NULL;
    if (!rest)
        return;
    snprintf(text, sizeof text, "%.*s.%s%s", (int)(dot - e->what), e->what, e->where,
             rest);
    memcpy(e->what, text, sizeof text);
    *e->where = 0;
}

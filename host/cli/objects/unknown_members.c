/* SPDX-License-Identifier: Apache-2.0 */
/* Warns about unknown members in JSON files. The servers ignore them, as Nomad's do, so a
 * misspelled member would have no effect. */
#include "cli/cli_internal.h"
#include "model/model.h"

/* Lists the names of all members, including those of nested structs that are inlined in
 * the JSON. */
static const char *schema_list_names(struct cli *c, const struct nomad_schema *s,
                                     const char *names)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = &s->fields[i];

        names = f->kind == NM_K_EMBED ? schema_list_names(c, f->sub, names)
                                      : nm_arena_printf(c->arena, "%s%s%s", names,
                                                        *names ? " " : "", f->api);
    }
    return names;
}

static void members_check_elements(struct cli *c, const json_t *v,
                                   const struct nomad_schema *s, const char *where)
{
    const char *key;
    json_t *item;
    size_t i;

    json_array_foreach((json_t *)(uintptr_t)v, i, item)
        cli_check_members(c, item, s, where);
    json_object_foreach((json_t *)(uintptr_t)v, key, item) json_is_array(item)
        ? members_check_elements(c, item, s, where)
        : cli_check_members(c, item, s, where);
}

/* Finds a member. The API ignores the case of names. */
static const json_t *object_find_member(const json_t *o, const char *name)
{
    const char *key;
    json_t *v;

    json_object_foreach((json_t *)(uintptr_t)o, key,
                        v) if (nm_strcaseeq(key, name)) return v;
    return NULL;
}

static void members_check_nested(struct cli *c, const json_t *o,
                                 const struct nomad_schema *s)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = &s->fields[i];

        if (f->kind == NM_K_EMBED)
            members_check_nested(c, o, f->sub);
        else if (f->kind == NM_K_BLOCK)
            cli_check_members(c, object_find_member(o, f->api), f->sub, f->api);
        else if (f->sub)
            members_check_elements(c, object_find_member(o, f->api), f->sub, f->api);
    }
}

void cli_check_members(struct cli *c, const json_t *o, const struct nomad_schema *s,
                       const char *where)
{
    if (!json_is_object(o) || cli_hints_disabled())
        return;
    cli_check_keys(c, o, NULL, 0, schema_list_names(c, s, ""), CLI_HINT, where);
    members_check_nested(c, o, s);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the items of the Nomad variable that holds the values of a job.
 *
 * An item never changes: a new value gets a new name, and the items of earlier imports
 * stay. So `var put` does not affect running tasks, `job run` replaces exactly the tasks
 * whose values have changed, and `job revert` restores values, too. A name does not
 * depend on its value, because a digest would let a reader guess a password. */
#include <unistd.h>

#include "hcl/hcl.h"
#include "import/output.h"

#define VARIABLE_BYTES_MAX (64u << 10)

const char *variable_make_item_name(struct nm_arena *arena, const char *text)
{
    char *name = nm_arena_printf(arena, "%s%s", strspn(text, LETTERS) ? "" : "x", text);

    for (char *at = name; *(at += strspn(at, LETTERS DIGITS)); at++)
        *at = '_';
    return name;
}

static bool variable_parse(struct import_variable *variable, const char *text)
{
    struct nm_arena *arena = variable->import->arena;
    struct hcl_diags diags = { .arena = arena };
    struct nm_value *tree, *items;

    if (!text || hcl_tree_read(text, strlen(text), "nv.hcl", arena, &tree, &diags) < 0)
        return false;
    items = nm_value_get(tree, "items");
    if (items && items->type == NM_LIST && items->n == 1)
        items = items->v[0]; /* a block instead of an attribute */
    if (!items || items->type != NM_MAP)
        return false;
    for (size_t i = 0; i < items->n; i++) {
        if (items->v[i]->type != NM_STRING)
            return false;
        nm_map_add(arena, &variable->earlier, items->k[i], items->v[i]->s);
    }
    return true;
}

/* Reports values of the previous job as lost, with the command that restores them. */
static void variable_report_missing(const struct import_variable *variable)
{
    import_report(variable->import, NULL, DIFFERENCE_VALUES_MISSING,
                  nm_arena_printf(variable->import->arena,
                                  "%s with the output of 'nomad var get -out=hcl %s'.",
                                  variable->file, variable->path));
}

void variable_init(struct import_variable *variable, struct import *import,
                   const char *job)
{
    struct nm_arena *arena = import->arena;
    const char *path = nm_arena_printf(arena, "%s/%s.nomad.hcl", import->folder, job);

    *variable = (struct import_variable){
        .import = import,
        .path = nm_arena_printf(arena, "nomad/jobs/%s", job),
        .file = nm_arena_printf(arena, "%s.nv.hcl", job),
        .earlier_job = nm_s(input_read_file(import, path, INPUT_FILE_MAX)),
    };
    path = nm_arena_printf(arena, "%s/%s", import->folder, variable->file);
    if (access(path, F_OK) == 0) {
        if (!variable_parse(variable, input_read_file(import, path, INPUT_FILE_MAX)))
            import_report(import, NULL, DIFFERENCE_VALUES_INVALID, variable->file);
    } else if (nm_find_text(variable->earlier_job, variable->path)) {
        variable_report_missing(variable);
    } else {
        variable->is_new = true;
    }
}

/* Returns the name "PREFIX_SUFFIX" of an item with this value, or NULL. */
static const char *items_find(const nomad_map *items, const char *prefix,
                              const char *value)
{
    for (uint32_t i = 0; i < items->n; i++) {
        const char *name = items->k[i];

        if (nm_has_prefix(name, prefix) && strrchr(name, '_') == name + strlen(prefix) &&
            nm_streq(items->v[i], value))
            return name;
    }
    return NULL;
}

static void variable_append(struct import_variable *variable, const char *name,
                            const char *value)
{
    nm_map_add(variable->import->arena, &variable->items, name, value);
    variable->size += strlen(name) + strlen(value);
}

const char *variable_add(struct import_variable *variable, const char *purpose,
                         const char *value)
{
    struct import *import = variable->import;
    const char *prefix = variable_make_item_name(import->arena, purpose),
               *name = items_find(&variable->items, prefix, value);

    if (name || variable->size > VARIABLE_BYTES_MAX) /* variable_finish() fails then */
        return nm_s(name);
    name = items_find(&variable->earlier, prefix, value);
    while (!name) {
        name = nm_arena_printf(import->arena, "%s_%06x", prefix,
                               import->item_serial++ & 0xffffff);
        if (nm_map_value(&variable->earlier, name))
            name = NULL;
    }
    variable_append(variable, name, value);
    return name;
}

void variable_require(struct import_variable *variable, const char *name)
{
    const char *value = nm_map_value(&variable->earlier, name);

    if (value && !nm_map_value(&variable->items, name))
        variable_append(variable, name, value);
    if (!value && !nm_strings_has(&variable->missing, name))
        nm_strings_push(variable->import->arena, &variable->missing, name);
}

/* Keeps an earlier item. Returns false if the variable has no space for it. */
static bool variable_keep(struct import_variable *variable, const char *name,
                          const char *value)
{
    if (nm_map_value(&variable->items, name))
        return true;
    if (variable->size + strlen(name) + strlen(value) > VARIABLE_BYTES_MAX)
        return false;
    variable_append(variable, name, value);
    return true;
}

/* Keeps each item whose name follows `mark` in the previous job, which probably runs. */
static void variable_keep_used(struct import_variable *variable, const char *mark)
{
    for (const char *at = variable->earlier_job; (at = nm_find_text(at, mark));) {
        const char *name, *value;

        at += strlen(mark);
        name = nm_arena_strn(variable->import->arena, at, strspn(at, LETTERS DIGITS "_"));
        value = nm_map_value(&variable->earlier, name);
        if (!value && nm_has_prefix(name, ITEM_SUPPLIED))
            import_report(variable->import, NULL, DIFFERENCE_SUPPLIED_VALUE,
                          nm_arena_printf(variable->import->arena, "%s in %s.", name,
                                          variable->file));
        else if (!value)
            variable_report_missing(variable);
        if (value && !variable_keep(variable, name, value))
            import_report(variable->import, NULL, DIFFERENCE_VALUES_DISPLACED, NULL);
    }
}

void variable_finish(struct import_variable *variable)
{
    if (variable->size > VARIABLE_BYTES_MAX) {
        import_report(variable->import, NULL, DIFFERENCE_VALUES_TOO_LARGE, NULL);
        return;
    }
    variable_keep_used(variable, ITEM_IN_FIELD);
    variable_keep_used(variable, ITEM_IN_TEMPLATE);
    for (uint32_t i = 0; i < variable->earlier.n; i++)
        if (!variable_keep(variable, variable->earlier.k[i], variable->earlier.v[i]))
            import_report(variable->import, NULL, DIFFERENCE_VALUES_DROPPED, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints devices: attributes and statistics. */
#include "cli/cli_internal.h"
#include "model/model.h"
#include "tmpl/tmpl.h"

#define DECIMALS 3

/* Appends a number with at most three decimals, which are truncated and not rounded. */
static void buf_put_float(struct nm_buf *b, double v)
{
    size_t from = b->n;
    char *dot;

    gt_format_float(b, v, 'f', -1);
    dot = strchr(nm_buf_cstr(b) + from, '.');
    if (dot && strlen(dot) > 1 + DECIMALS)
        b->n = (size_t)(dot - (char *)b->p) + 1 + DECIMALS;
}

static bool value_is_set(const json_t *v)
{
    return v && !json_is_null(v);
}

/* Appends the integer `whole` if it is set, else the floating-point number `fraction`.
 * Returns false if neither is set. */
static bool buf_put_number(struct nm_buf *b, const json_t *whole, const json_t *fraction)
{
    if (value_is_set(whole))
        nm_buf_printf(b, "%lld", (long long)json_integer_value(whole));
    else if (value_is_set(fraction))
        buf_put_float(b, json_number_value(fraction));
    return value_is_set(whole) || value_is_set(fraction);
}

static const char *value_append_unit(struct cli *c, struct nm_buf *b, const json_t *v)
{
    const char *text;

    if (*json_text(v, "Unit"))
        nm_buf_printf(b, " %s", json_text(v, "Unit"));
    text = nm_arena_str(c->arena, nm_buf_cstr(b));
    nm_buf_done(b);
    return text;
}

/* Formats a statistic: "512 / 15360 MiB", "34 C", "true", "text". */
static const char *statistic_format(struct cli *c, const json_t *v)
{
    struct nm_buf b = { 0 };

    if (value_is_set(json_member(v, "BoolVal")))
        return json_bool(v, "BoolVal") ? "true" : "false";
    if (value_is_set(json_member(v, "StringVal")))
        return json_text(v, "StringVal");
    if (!buf_put_number(&b, json_member(v, "IntNumeratorVal"),
                        json_member(v, "FloatNumeratorVal")))
        return "<none>";
    if (value_is_set(json_member(v, "IntDenominatorVal")) ||
        value_is_set(json_member(v, "FloatDenominatorVal"))) {
        nm_buf_puts(&b, " / ");
        buf_put_number(&b, json_member(v, "IntDenominatorVal"),
                       json_member(v, "FloatDenominatorVal"));
    }
    return value_append_unit(c, &b, v);
}

static const char *attribute_format(struct cli *c, const json_t *v)
{
    struct nm_buf b = { 0 };

    if (value_is_set(json_member(v, "Bool")))
        return json_bool(v, "Bool") ? "true" : "false";
    if (value_is_set(json_member(v, "String")))
        return json_text(v, "String");
    return buf_put_number(&b, json_member(v, "Int"), json_member(v, "Float"))
               ? value_append_unit(c, &b, v)
               : "<none>";
}

static const char *group_name(struct cli *c, const json_t *g)
{
    return nm_arena_printf(c->arena, "%s/%s/%s", json_text(g, "Vendor"),
                           json_text(g, "Type"), json_text(g, "Name"));
}

static void strings_sort(nomad_strings *l)
{
    if (l->n)
        qsort(l->v, l->n, sizeof *l->v, nm_text_compare);
}

/* Returns the main statistic of a device; stats are groups in the form of the API. */
static const char *device_summary_format(struct cli *c, const json_t *stats,
                                         const char *group, const char *id)
{
    json_t *g;
    size_t i;

    json_array_foreach(stats, i, g)
    {
        const json_t *unit = json_member(json_member(g, "InstanceStats"), id);

        if (unit && !strcmp(group_name(c, g), group))
            return statistic_format(c, json_member(unit, "Summary"));
    }
    return "<none>";
}

static void print_rows(const char *title, nomad_strings *rows)
{
    struct cli_table t = { 0 };

    if (!rows->n)
        return;
    strings_sort(rows);
    cli_heading(title);
    for (uint32_t i = 0; i < rows->n; i++)
        cli_row(&t, "%s", rows->v[i]);
    cli_table_print(&t, "");
}

void cli_print_node_devices(struct cli *c, const json_t *node, const json_t *stats)
{
    nomad_strings rows = { 0 };
    json_t *g, *u;
    size_t i, k;

    json_array_foreach(json_member(json_member(node, "NodeResources"), "Devices"), i, g)
        json_array_foreach(json_member(g, "Instances"), k, u) nm_strings_push(
            c->arena, &rows,
            nm_arena_printf(
                c->arena, "%s[%s]|%s", group_name(c, g), json_text(u, "ID"),
                device_summary_format(c, stats, group_name(c, g), json_text(u, "ID"))));
    print_rows("Device Resource Utilization", &rows);
}

void cli_print_task_devices(struct cli *c, const json_t *stats)
{
    nomad_strings rows = { 0 };
    const char *id;
    json_t *g, *u;
    size_t i;

    json_array_foreach(stats, i, g) json_object_foreach(json_member(g, "InstanceStats"),
                                                        id, u)
        nm_strings_push(c->arena, &rows,
                        nm_arena_printf(c->arena, "%s[%s]|%s", group_name(c, g), id,
                                        statistic_format(c, json_member(u, "Summary"))));
    print_rows("Device Stats", &rows);
}

/* Prints the values as rows "name|value" in their order, after a header. */
static void print_values(struct cli *c, const char *key, const char *value,
                         const json_t *values,
                         const char *(*text)(struct cli *c, const json_t *v))
{
    struct cli_table t = { 0 };
    nomad_strings rows = { 0 };
    const char *name;
    json_t *v;

    json_object_foreach((json_t *)(uintptr_t)values, name, v) nm_strings_push(
        c->arena, &rows, nm_arena_printf(c->arena, "%s|%s", name, text(c, v)));
    strings_sort(&rows);
    cli_row(&t, "%s|%s", key, value);
    for (uint32_t i = 0; i < rows.n; i++)
        cli_row(&t, "%s", rows.v[i]);
    cli_kv_print(&t);
}

void cli_print_device_stats(struct cli *c, const json_t *stats)
{
    bool first = true;
    json_t *g;
    size_t i;

    json_array_foreach(stats, i, g)
    {
        const json_t *units = json_member(g, "InstanceStats");
        const char **ids;
        size_t n;

        cli_sorted_keys(units, &ids, &n, c->arena);
        for (size_t k = 0; k < n; k++) {
            if (first)
                cli_heading("Device Stats");
            else
                putchar('\n');
            first = false;
            print_values(c, "Device",
                         nm_arena_printf(c->arena, "%s[%s]", group_name(c, g), ids[k]),
                         json_member(json_member(json_member(units, ids[k]), "Stats"),
                                     "Attributes"),
                         statistic_format);
        }
    }
}

void cli_print_device_groups(struct cli *c, const json_t *node)
{
    const json_t *groups = json_member(json_member(node, "NodeResources"), "Devices");
    nomad_strings names = { 0 };
    json_t *g;
    size_t i;

    json_array_foreach(groups, i, g) nm_strings_push(c->arena, &names, group_name(c, g));
    strings_sort(&names);
    if (names.n)
        cli_heading("Device Group Attributes");
    for (uint32_t k = 0; k < names.n; k++) {
        if (k)
            putchar('\n');
        json_array_foreach(groups, i, g) if (!strcmp(group_name(c, g), names.v[k]))
            print_values(c, "Device Group", names.v[k], json_member(g, "Attributes"),
                         attribute_format);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Generates the reference manual of an object from the rows of its schema: one table for
 * the object and one for each object below it, in the order in which they are mentioned.
 */
#include "rules/internal.h"

enum { OBJECTS_MAX = 256 };

struct manual {
    const struct nomad_schema *seen[OBJECTS_MAX];
    const char *block[OBJECTS_MAX]; /* name of the block in its parent */
    /* name of the parent block, if another object has the same name; else NULL */
    const char *above[OBJECTS_MAX];
    uint32_t n;
    struct nm_buf *out;
};

static const char *field_type_name(const struct nomad_field *f)
{
    switch (f->kind) {
    case NOMAD_BOOL:
        return "bool";
    case NOMAD_INT:
    case NOMAD_UINT:
    case NOMAD_FLOAT:
        return "number";
    case NOMAD_DURATION:
        return "duration";
    case NM_K_TIME:
        return "time";
    case NOMAD_STRING:
        return "text";
    case NM_K_BYTES:
        return "bytes";
    case NOMAD_STRINGS:
        return "list of text";
    case NM_K_INTS:
        return "list of numbers";
    case NOMAD_MAP:
        return "map of text";
    case NM_K_STRINGSMAP:
        return "map of lists";
    case NM_K_ANY:
        return "any";
    case NOMAD_BLOCK:
        return "block";
    case NOMAD_BLOCKS:
        return "blocks";
    case NM_K_DICT:
        return "blocks with a label";
    case NM_K_DICTLIST:
        return "map of lists of blocks";
    default:
        return "map";
    }
}

/* Writes text into a cell of a table. */
static void table_write_cell(struct nm_buf *out, const char *s)
{
    for (; *s; s++)
        if (*s == '|')
            nm_buf_puts(out, "\\|");
        else
            nm_buf_putc(out, *s == '\n' ? ' ' : *s);
}

static void table_write_default(struct nm_buf *out, const struct nomad_field *f,
                                const struct nm_default *d)
{
    char text[40];

    /* The table of defaults uses T rows for strings and D rows for numbers. */
    assert((f->kind == NOMAD_STRING) == (d->text != NULL));
    if (f->kind == NOMAD_STRING)
        nm_buf_printf(out, *d->text ? "`%s`" : "", d->text);
    else if (f->kind == NOMAD_BOOL)
        nm_buf_puts(out, d->number ? "true" : "false");
    else if (f->kind == NOMAD_DURATION && d->number) {
        nm_duration_text(d->number, text);
        nm_buf_puts(out, text);
    } else {
        nm_buf_printf(out, "%lld", (long long)d->number);
    }
}

static void table_write_defaults(struct nm_buf *out, const struct nomad_schema *s,
                                 uint32_t i)
{
    const struct nomad_field *f = nm_row(s, i);
    const struct nm_default *service = nm_default_find(s, i, NM_WHEN_SERVICE);
    const struct nm_default *batch = nm_default_find(s, i, NM_WHEN_BATCH);

    if (f->dflt)
        table_write_cell(out, f->dflt);
    else if (service)
        table_write_default(out, f, service);
    if (batch && batch != service) {
        nm_buf_puts(out, ", batch ");
        table_write_default(out, f, batch);
    }
}

/* Names and descriptions of fields whose form in job files differs from their schema row.
 * Hooks of the parser convert these fields. */
static const struct other_name {
    const struct nomad_schema *of;
    const char *api, *hcl, *doc;
} other_names[] = {
    { &nm_network_resource_schema, "DynamicPorts", "port",
      "ports that tasks listen on, each with its label" },
    { &nm_port_schema, "Value", "static", NULL },
};

static const struct other_name *field_other_name(const struct nomad_schema *s,
                                                 const struct nomad_field *f)
{
    for (size_t i = 0; i < NM_COUNT(other_names); i++)
        if (other_names[i].of == s && nm_streq(other_names[i].api, f->api))
            return &other_names[i];
    return NULL;
}

static const char *field_hcl_name(const struct nomad_schema *s, uint32_t i)
{
    const struct nomad_field *f = nm_row(s, i);
    const struct other_name *o = field_other_name(s, f);

    return o ? o->hcl : f->name;
}

/* Returns true if users write this field in job files. */
static bool field_is_in_job_files(const struct nomad_schema *s, uint32_t i)
{
    return field_hcl_name(s, i) && !(nm_row_flags(s, i) & NM_C_SERVER);
}

static bool schema_is_in_job_files(const struct nomad_schema *s)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (field_is_in_job_files(s, i))
            return true;
    return false;
}

static void manual_add_object(struct manual *m, const struct nomad_schema *s,
                              const char *block, const char *above)
{
    bool known = false;

    assert(s && block);
    for (uint32_t i = 0; i < m->n; i++) {
        if (m->seen[i] == s)
            return;
        known = known || nm_streq(m->block[i], block);
    }
    assert(m->n < OBJECTS_MAX); /* otherwise an object would be missing from the manual */
    m->above[m->n] = known ? above : NULL;
    m->seen[m->n] = s;
    m->block[m->n++] = block;
}

static void manual_write_rows(struct manual *m, const struct nomad_schema *s,
                              const char *block, bool hcl)
{
    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = nm_row(s, i);
        const struct other_name *o = hcl ? field_other_name(s, f) : NULL;
        const char *name = hcl ? field_hcl_name(s, i) : f->api;
        if (f->kind == NM_K_EMBED) {
            manual_write_rows(m, f->sub, block, hcl);
            continue;
        }
        if (!name || (hcl && !field_is_in_job_files(s, i)))
            continue;
        nm_buf_printf(m->out, "| `%s` | %s | ", name, field_type_name(f));
        table_write_defaults(m->out, s, i);
        nm_buf_puts(m->out, " | ");
        table_write_cell(m->out, o && o->doc ? o->doc : nm_s(f->doc));
        if (f->flags & NOMAD_DEPRECATED)
            nm_buf_puts(m->out, " (deprecated)");
        nm_buf_puts(m->out, " |\n");
        if (f->sub)
            manual_add_object(m, f->sub, name, block);
    }
}

void nm_reference(const struct nomad_schema *s, struct nm_buf *out)
{
    struct manual m = { .out = out };
    bool hcl = schema_is_in_job_files(s);

    manual_add_object(&m, s, s->name, NULL);
    for (uint32_t i = 0; i < m.n; i++) {
        nm_buf_printf(
            out,
            "%s## %s%s%s\n\n| name | type | default | meaning |\n|---|---|---|---|\n",
            i ? "\n" : "", m.block[i], m.above[i] ? " of " : "", nm_s(m.above[i]));
        manual_write_rows(&m, m.seen[i], m.block[i], hcl);
    }
}

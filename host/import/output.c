/* SPDX-License-Identifier: Apache-2.0 */
/* Builds trees of HCL blocks, and writes them. Each text reaches a file through
 * writer_put_text(), which moves secrets to the job's Nomad variable.
 *
 * The node interprets a text a second time, by rules that depend on its block. */
#include "import/output.h"
#include "base/unicode.h"
#include <unistd.h>

#include "hcl/hcl.h"
#include "jobspec/jobspec.h"

#define MISSING "?" /* begins a reference to a secret whose value is unknown */

enum output_kind {
    OUTPUT_BLOCK,
    OUTPUT_MAP,
    OUTPUT_LIST,
    OUTPUT_TOKEN,
    OUTPUT_TEXT,
    OUTPUT_VALUE
};

struct output {
    struct import *import;
    struct output *parent;
    nm_list children;
    enum output_kind kind;
    const char *name; /* of an attribute, or the type of a block; NULL in a list */
    const char *text; /* the value, or the label of a block */
};

struct output_writer {
    struct import *import;
    struct nm_buf out;
    struct import_variable variable;
};

/* ---- building ---------------------------------------------------------------------- */
struct output *output_new(struct import *import)
{
    struct output *node = NM_GET(import->arena, struct output);

    node->import = import;
    return node;
}

struct output *output_add_block(struct output *parent, const char *type,
                                const char *label)
{
    struct output *node = output_new(parent->import);

    node->parent = parent;
    node->name = type;
    node->text = label;
    nm_list_push(parent->import->arena, &parent->children, node);
    return node;
}

struct output *output_block(struct output *parent, const char *type, const char *label)
{
    IMPORT_EACH (struct output, child, parent->children)
        if (nm_streq(child->name, type) && (!label || nm_streq(child->text, label)))
            return child;
    return output_add_block(parent, type, label);
}

static struct output *output_set(struct output *parent, const char *name,
                                 enum output_kind kind, const char *text)
{
    struct output *node =
        name ? output_block(parent, name, NULL) : output_add_block(parent, NULL, NULL);

    node->kind = kind;
    node->text = text;
    return node;
}

struct output *output_map(struct output *parent, const char *name)
{
    return output_set(parent, name, OUTPUT_MAP, NULL);
}

struct output *output_list(struct output *parent, const char *name)
{
    return output_set(parent, name, OUTPUT_LIST, NULL);
}

void output_text(struct output *parent, const char *name, const char *text)
{
    if (!nm_empty(text))
        output_set(parent, name, OUTPUT_TEXT, text);
}

void output_texts(struct output *parent, const char *name, nomad_strings texts)
{
    for (uint32_t i = 0; i < texts.n; i++)
        output_text(output_list(parent, name), NULL, texts.v[i]);
}

void output_empty_list(struct output *parent, const char *name)
{
    output_set(parent, name, OUTPUT_TOKEN, "[]");
}

void output_number(struct output *parent, const char *name, int64_t number)
{
    output_set(parent, name, OUTPUT_TOKEN,
               nm_arena_printf(parent->import->arena, "%lld", (long long)number));
}

void output_flag(struct output *parent, const char *name, bool flag)
{
    output_set(parent, name, OUTPUT_TOKEN, flag ? "true" : "false");
}

void output_duration(struct output *parent, const char *name, int64_t ns)
{
    char text[40];

    nm_duration_text(ns, text);
    output_text(parent, name, nm_arena_str(parent->import->arena, text));
}

void output_value(struct output *parent, const char *name, const char *text)
{
    output_set(parent, name, OUTPUT_VALUE, text);
}

const char *output_missing_secret(struct input *origin, const char *kind,
                                  const char *name)
{
    struct nm_arena *arena = origin->import->arena;
    const char *item =
        variable_make_item_name(arena, nm_arena_printf(arena, ITEM_SUPPLIED "%s", name));
    const char *source = nm_arena_printf(arena, "%s %s", kind, name);
    const char *other = nm_map_value(&origin->import->supplied, item);

    if (other && !nm_streq(other, source))
        input_reject(origin, "Two values would have the same item. Rename this one.");
    nm_map_set(arena, &origin->import->supplied, item, source);
    import_report(origin->import, origin, DIFFERENCE_SECRET_MISSING, item);
    return nm_arena_printf(arena, REFERENCE(MISSING "%s"), item);
}

/* ---- texts ------------------------------------------------------------------------- */
static struct output *output_find_ancestor(const struct output *node, const char *type)
{
    struct output *block = node->parent;

    while (block && (block->kind != OUTPUT_BLOCK || !nm_streq(block->name, type)))
        block = block->parent;
    return block;
}

/* Writes a text between quotes. "${" and "%{" are escaped once for each reader. */
static void writer_put_escaped(struct output_writer *writer, const char *text,
                               int reader_count)
{
    for (; *text; text++) {
        for (int i = 0; i < reader_count && strchr("$%", *text) && text[1] == '{'; i++)
            nm_buf_putc(&writer->out, *text);
        if (*text == '\n')
            nm_buf_puts(&writer->out, "\\n");
        else if ((unsigned char)*text < ' ')
            nm_buf_printf(&writer->out, "\\u%04x", (unsigned)*text);
        else
            nm_buf_printf(&writer->out, "%s%c", strchr("\"\\", *text) ? "\\" : "", *text);
    }
}

static void writer_put_quoted(struct output_writer *writer, const char *text)
{
    nm_buf_putc(&writer->out, '"');
    writer_put_escaped(writer, text, 1);
    nm_buf_putc(&writer->out, '"');
}

static void writer_put_item(struct output_writer *writer, const struct output *node,
                            const char *item)
{
    struct output *secret;

    if (output_find_ancestor(node, "template")) {
        nm_buf_printf(&writer->out,
                      "{{ with nomadVar `%s" ITEM_IN_TEMPLATE "%s }}{{ end }}",
                      writer->variable.path, item);
        output_flag(node->parent, "error_on_missing_key", true);
        return;
    }
    nm_buf_printf(&writer->out, ITEM_IN_FIELD "%s}", item);
    if (!output_find_ancestor(node, "task"))
        return; /* a check of the group repeats one of its task */
    secret = output_block(output_find_ancestor(node, "task"), "secret", SECRET_BLOCK);
    output_text(secret, "provider", "nomad");
    output_text(secret, "path", writer->variable.path);
    /* A changed check alone would not replace the task, which reads items at its start.
     */
    if (output_find_ancestor(node, "check"))
        output_text(output_map(secret->parent, "meta"), item, "check");
}

/* Returns a text as a reader of HCL gets it, and reports if this changes the text. */
static const char *output_normalize(const struct output *node, const char *name,
                                    const char *value)
{
    struct nm_arena *arena = node->import->arena;
    struct output *template = output_find_ancestor(node, "template"),
                  *group = output_find_ancestor(node, "group");
    size_t length;
    const char *normal = unicode_nfc(arena, value, strlen(value), &length);

    if (normal == value)
        return value;
    if (template)
        name = output_block(template, "destination", NULL)->text;
    if (group)
        name = nm_arena_printf(arena, "%s of %s", name, group->text);
    import_report(node->import, NULL, DIFFERENCE_VALUE_NORMALIZED, name);
    return nm_arena_strn(arena, normal, length);
}

/* Writes a part of a text that contains no reference. */
static void writer_put_part(struct output_writer *writer, const struct output *node,
                            const char *part)
{
    const char *name = node->name ? node->name : node->parent->name;

    part = output_normalize(node, name, part);
    if (node->kind != OUTPUT_VALUE ||
        !secret_is_possible(part, !node->name || nm_streq(node->name, "command"))) {
        writer_put_escaped(writer, part, output_find_ancestor(node, "config") ? 2 : 1);
        return;
    }
    writer_put_item(writer, node, variable_add(&writer->variable, name, part));
    /* A running task must not fail when a later import drops the item. */
    if (output_find_ancestor(node, "template"))
        output_flag(node->parent, "once", true);
}

static void writer_put_text(struct output_writer *writer, const struct output *node)
{
    struct import *import = writer->import;
    char *rest = nm_arena_str(import->arena, node->text);

    if (!*rest && output_find_ancestor(node, "template")) {
        writer_put_quoted(writer, "{{``}}"); /* a template must not be empty */
        return;
    }
    nm_buf_putc(&writer->out, '"');
    while (rest) {
        const char *part = strsep(&rest, REFERENCE_MARK),
                   *reference = strsep(&rest, REFERENCE_MARK);

        writer_put_part(writer, node, part);
        if (reference && nm_has_prefix(reference, MISSING)) {
            variable_require(&writer->variable, reference + 1);
            writer_put_item(writer, node, reference + 1);
        } else if (reference) {
            nm_buf_printf(&writer->out, "${%s}", reference);
        }
    }
    nm_buf_putc(&writer->out, '"');
}

/* ---- blocks ------------------------------------------------------------------------ */
static void writer_put_body(struct output_writer *writer, const struct output *block);

static void writer_put_attribute(struct output_writer *writer, const struct output *node)
{
    if (node->parent->kind == OUTPUT_MAP)
        writer_put_quoted(writer, output_normalize(node, node->parent->name, node->name));
    else
        nm_buf_puts(&writer->out, node->name);
    nm_buf_puts(&writer->out, " = ");
    if (node->kind == OUTPUT_MAP) {
        writer_put_body(writer, node);
    } else if (node->kind == OUTPUT_LIST) {
        for (uint32_t i = 0; i < node->children.n; i++) {
            nm_buf_puts(&writer->out, i ? ", " : "[");
            writer_put_text(writer, node->children.v[i]);
        }
        nm_buf_putc(&writer->out, ']');
    } else if (node->kind == OUTPUT_TOKEN) {
        nm_buf_puts(&writer->out, node->text);
    } else {
        writer_put_text(writer, node);
    }
}

static void writer_put_block(struct output_writer *writer, const struct output *block)
{
    nm_buf_printf(&writer->out, "%s ", block->name);
    if (block->text)
        writer_put_quoted(writer, block->text);
    writer_put_body(writer, block);
}

/* Writes the attributes of one line, and then the others. Writing can append children. */
static void writer_put_children(struct output_writer *writer, const struct output *block)
{
    size_t start = writer->out.n;

    for (int pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < block->children.n; i++) {
            const struct output *child = block->children.v[i];
            bool has_body = child->kind == OUTPUT_BLOCK || child->kind == OUTPUT_MAP;

            if (has_body != pass || (!child->text && !child->children.n))
                continue;
            if (has_body && writer->out.n > start)
                nm_buf_putc(&writer->out, '\n');
            if (child->kind == OUTPUT_BLOCK)
                writer_put_block(writer, child);
            else
                writer_put_attribute(writer, child);
            nm_buf_putc(&writer->out, '\n');
        }
}

static void writer_put_body(struct output_writer *writer, const struct output *block)
{
    nm_buf_puts(&writer->out, " {\n");
    writer_put_children(writer, block);
    nm_buf_putc(&writer->out, '}');
}

/* ---- files ------------------------------------------------------------------------- */
/* Returns the written text as a formatted file, and empties the writer. */
static struct import_file *writer_take_file(struct output_writer *writer,
                                            const char *name, const char *suffix,
                                            const char *command)
{
    struct nm_arena *arena = writer->import->arena;
    struct import_file *file = NM_GET(arena, struct import_file);
    _cleanup_(nm_buf_done) struct nm_buf formatted = { 0 };
    struct hcl_diags diags = { .arena = arena };

    if (hcl_format(nm_buf_cstr(&writer->out), writer->out.n, name, &formatted, &diags) <
        0)
        import_report(writer->import, NULL, DIFFERENCE_INVALID,
                      "The result is not valid HCL, or is too large. Divide the file.");
    file->name = nm_arena_printf(arena, "%s.%s.hcl", name, suffix);
    file->text = nm_arena_str(arena, nm_buf_cstr(&formatted));
    file->command = command;
    nm_buf_done(&writer->out);
    writer->out = (struct nm_buf){ 0 };
    return file;
}

void output_write_volume(struct output *file, const char *name)
{
    struct output_writer writer = { .import = file->import };

    writer_put_children(&writer, file);
    nm_list_push(file->import->arena, &file->import->files,
                 writer_take_file(&writer, name, "volume", "nomad volume create "));
}

static bool file_is_unsent(struct import *import, const struct import_file *file)
{
    const char *mark = nm_arena_printf(import->arena, "%s/%s" IMPORT_UNSENT_SUFFIX,
                                       import->folder, file->name);

    return access(mark, F_OK) == 0;
}

static void writer_add_variable_file(struct output_writer *writer, const char *name)
{
    const struct import_variable *variable = &writer->variable;
    struct import_file *file;

    nm_buf_printf(&writer->out,
                  "# Values and secrets of the job. Do not commit this file.\n"
                  "# Keep it for the next import.\npath = \"%s\"\n\nitems {\n",
                  variable->path);
    for (uint32_t i = 0; i < variable->items.n; i++) {
        nm_buf_printf(&writer->out, "%s = ", variable->items.k[i]);
        writer_put_quoted(writer, variable->items.v[i]);
        nm_buf_putc(&writer->out, '\n');
    }
    for (uint32_t i = 0; i < variable->missing.n; i++)
        nm_buf_printf(&writer->out, "# %s = \"\"\n", variable->missing.v[i]);
    nm_buf_puts(&writer->out, "}\n");
    file = writer_take_file(writer, name, "nv", "nomad var put -force -out=none @");
    file->is_secret = true;
    if (variable->is_new || file_is_unsent(writer->import, file)) {
        file->command = "nomad var put -out=none @";
        file->fetch_command = nm_arena_printf(
            writer->import->arena, "nomad var get -out=hcl %s", variable->path);
    }
    nm_list_push(writer->import->arena, &writer->import->files, file);
}

/* Returns nested errors as one line, without their heads such as ": 1 error occurred:".
 */
static const char *error_flatten(struct nm_arena *arena, const char *text)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    for (char *rest = nm_arena_str(arena, text), *line; (line = strsep(&rest, "\n"));) {
        size_t length;

        line += strspn(line, "\t* ");
        length = strlen(line);
        if (nm_has_suffix(line, " occurred:")) {
            const char *colon = memrchr(line, ':', length - 1);

            length = colon ? (size_t)(colon + 1 - line) : 0;
        }
        if (length)
            nm_buf_printf(&out, "%s%.*s", out.n ? " " : "", (int)length, line);
    }
    return nm_arena_str(arena, nm_buf_cstr(&out));
}

/* Reports the errors that `job validate` would find without a cluster. */
static void job_file_validate(struct import *import, const struct import_file *file)
{
    const struct hcl_job_input input = { .filename = file->name };
    struct hcl_diags diags = { .arena = import->arena };
    struct jobspec_warnings found = { 0 };
    struct nm_job *job;

    if (hcl_job_parse(file->text, strlen(file->text), &input, import->arena, &job,
                      &diags) < 0) {
        import_report(import, NULL, DIFFERENCE_JOB_INVALID,
                      diags.n ? diags.v[0].detail : NULL);
        return;
    }
    jobspec_canonicalize_client(job, import->arena);
    jobspec_canonicalize(job, import->arena);
    jobspec_complete(job, NULL, import->arena, &found.warnings);
    jobspec_admit(job, import->arena);
    (void)jobspec_validate(job, import->arena, &found);
    for (uint32_t i = 0; i < found.errors.n; i++)
        import_report(import, NULL, DIFFERENCE_JOB_INVALID,
                      error_flatten(import->arena, found.errors.v[i]));
}

void output_write_job(struct output *file, const char *name)
{
    struct import *import = file->import;
    struct output_writer writer = { .import = import };
    struct import_file *job;

    variable_init(&writer.variable, import, name);
    earlier_write_record(import, &writer.out);
    nm_buf_printf(&writer.out, "\n# The values of the job's variable are in %s.\n%s\n",
                  writer.variable.file, import_format_report(import, "# "));
    writer_put_children(&writer, file);
    job = writer_take_file(&writer, name, "nomad", "nomad job run ");
    job->is_job = true;
    if (!*writer.variable.earlier_job || file_is_unsent(import, job)) {
        job->command = "nomad job run -check-index=0 ";
        job->fetch_command =
            nm_arena_printf(import->arena, "nomad job inspect -hcl %s", name);
    }
    variable_finish(&writer.variable);
    if (import->severity != IMPORT_INVALID)
        job_file_validate(import, job);
    if (writer.variable.items.n || writer.variable.missing.n)
        writer_add_variable_file(&writer, name);
    nm_list_push(import->arena, &import->files, job);
}

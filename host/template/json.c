/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes JSON like Go's encoding/json: numbers are float64, error messages are
 * those of Go, and maps are written in the order of their keys. */
#include <math.h>

#include "model/model.h"
#include "template/internal.h"

/* ---- reading, with the JSON reader of the model ------------------------------------ */

const struct template_value *
template_from_value(struct nm_arena *arena, const struct nm_value *value, bool floats)
{
    struct template_value *to;

    switch (value->type) {
    case NM_NULL:
        return &template_nil;
    case NM_BOOL:
        return template_bool(value->b);
    case NM_INT:
        return floats ? template_float(arena, (double)value->i)
                      : template_int64(arena, value->i);
    case NM_FLOAT:
        return template_float(arena, value->f);
    case NM_STRING:
        return template_strn(arena, value->s, value->len);
    case NM_LIST:
    case NM_MAP:
        break;
    }
    to = template_value_new(arena,
                            value->type == NM_MAP ? &template_t_map : &template_t_list);
    for (size_t i = 0; i < value->n; i++)
        if (value->type == NM_MAP)
            template_map_put(arena, to, value->k[i],
                             template_from_value(arena, value->v[i], floats));
        else
            template_list_add(arena, to, template_from_value(arena, value->v[i], floats));
    if (value->type == NM_MAP)
        template_map_done(to);
    return to;
}

int template_json_parse(struct nm_arena *arena, const char *text, size_t length,
                        const struct template_value **ret, struct nm_error *reterr)
{
    struct nm_value *value;
    int r =
        nm_value_from_json_text(arena, text, length, &value, reterr ? reterr : NM_UNREAD);

    if (r < 0)
        return r;
    *ret = template_from_value(arena, value, true);
    return 0;
}

gtv template_call_parse_json(struct template_call *call, gtv text)
{
    const size_t value_bytes_min = 32;
    size_t value_count = 0;
    gtv value;

    /* The parser cannot be interrupted, so estimate its memory first. */
    for (size_t i = 0; i < text->len; i++)
        value_count += text->s[i] == ',' || text->s[i] == '[' || text->s[i] == '{';
    if (!template_call_reserve(call, value_count * value_bytes_min) ||
        template_json_parse(call->arena, text->s, text->len, &value, call->err) < 0)
        return NULL;
    return value;
}

/* ---- writing ----------------------------------------------------------------------- */

struct json_writer {
    struct nm_buf *out;
    const char *indent;
    bool html;
    struct nm_error *err;
    int depth;
};

static void json_write_string(struct json_writer *writer, const char *text, size_t length)
{
    uint32_t c;

    nm_buf_putc(writer->out, '"');
    for (size_t i = 0, k; i < length; i += k) {
        k = nm_utf8_next(text + i, length - i, &c);
        if (k == 0) {
            nm_buf_puts(writer->out, "\\ufffd");
            k = 1;
        } else if (c == '"' || c == '\\') {
            nm_buf_putc(writer->out, '\\');
            nm_buf_putc(writer->out, (int)c);
        } else if (c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f') {
            nm_buf_printf(writer->out, "\\%c",
                          c == '\n'   ? 'n'
                          : c == '\r' ? 'r'
                          : c == '\t' ? 't'
                          : c == '\b' ? 'b'
                                      : 'f');
        } else if (c < ' ' || c == 0x2028 || c == 0x2029 ||
                   (writer->html && (c == '<' || c == '>' || c == '&'))) {
            nm_buf_printf(writer->out, "\\u%04x", c);
        } else {
            nm_buf_put(writer->out, text + i, k);
        }
    }
    nm_buf_putc(writer->out, '"');
}

/* Writes numbers from 1e-6 up to 1e21 as plain digits, others with an exponent without
 * leading zeros. */
static bool json_write_float(struct json_writer *writer, double d)
{
    struct nm_buf buffer = { 0 };
    double m = fabs(d);

    if (isnan(d) || isinf(d)) {
        nm_fail(writer->err, -EINVAL, "json: unsupported value: %s",
                isnan(d) ? "NaN"
                : d < 0  ? "-Inf"
                         : "+Inf");
        return false;
    }
    if (m > 0 && (m < 1e-6 || m >= 1e21)) {
        template_format_float(&buffer, d, 'e', -1);
        if (buffer.n >= 4 && buffer.p[buffer.n - 4] == 'e' &&
            buffer.p[buffer.n - 3] == '-' && buffer.p[buffer.n - 2] == '0') {
            buffer.p[buffer.n - 2] = buffer.p[buffer.n - 1];
            buffer.n--;
        }
    } else {
        template_format_float(&buffer, d, 'f', -1);
    }
    nm_buf_put(writer->out, buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return true;
}

static void json_write_newline(struct json_writer *writer)
{
    if (!writer->indent)
        return;
    nm_buf_putc(writer->out, '\n');
    for (int i = 0; i < writer->depth; i++)
        nm_buf_puts(writer->out, writer->indent);
}

static bool json_write_value(struct json_writer *writer,
                             const struct template_value *value);

static void json_write_key(struct json_writer *writer, const struct template_value *value)
{
    struct nm_buf buffer = { 0 };

    template_value_write(&buffer, value);
    json_write_string(writer, nm_buf_cstr(&buffer), buffer.n);
    nm_buf_done(&buffer);
    nm_buf_puts(writer->out, writer->indent ? ": " : ":");
}

static bool json_write_members(struct json_writer *writer,
                               const struct template_value *value)
{
    bool keys = value->type->kind != TEMPLATE_LIST;

    if (value->type->kind == TEMPLATE_MAP && value->type->key &&
        value->type->key->kind == TEMPLATE_NIL) {
        nm_fail(writer->err, -EINVAL, "json: unsupported type: %s", value->type->name);
        return false;
    }
    if (++writer->depth > NM_DEPTH_MAX) {
        nm_fail(writer->err, -EINVAL, "json: more than %d levels", NM_DEPTH_MAX);
        return false;
    }
    nm_buf_putc(writer->out, keys ? '{' : '[');
    for (size_t i = 0; i < value->n; i++) {
        if (i)
            nm_buf_putc(writer->out, ',');
        json_write_newline(writer);
        if (keys)
            json_write_key(writer, value->k[i]);
        if (!json_write_value(writer, value->v[i]))
            return false;
    }
    writer->depth--;
    if (value->n)
        json_write_newline(writer);
    nm_buf_putc(writer->out, keys ? '}' : ']');
    return true;
}

static bool json_write_value(struct json_writer *writer,
                             const struct template_value *value)
{
    if (!template_output_can_continue(writer->out, 0)) {
        nm_fail(writer->err, -EINVAL, "json: longer than %u bytes", TEMPLATE_OUT_MAX);
        return false;
    }
    if (value->type->show && value->type->kind == TEMPLATE_LIST) { /* a nil list */
        nm_buf_puts(writer->out, "null");
        return true;
    }
    if (value->type->show && value->type->kind != TEMPLATE_INT) {
        struct nm_buf buffer = { 0 };

        value->type->show(value, &buffer);
        json_write_string(writer, nm_buf_cstr(&buffer), buffer.n);
        nm_buf_done(&buffer);
        return true;
    }
    switch (value->type->kind) {
    case TEMPLATE_NONE:
    case TEMPLATE_NIL:
        nm_buf_puts(writer->out, "null");
        return true;
    case TEMPLATE_BOOL:
        nm_buf_puts(writer->out, value->b ? "true" : "false");
        return true;
    case TEMPLATE_INT:
        nm_buf_printf(writer->out, "%lld", (long long)value->i);
        return true;
    case TEMPLATE_UINT:
        nm_buf_printf(writer->out, "%llu", (unsigned long long)value->u);
        return true;
    case TEMPLATE_FLOAT:
        return json_write_float(writer, value->f);
    case TEMPLATE_COMPLEX:
        nm_fail(writer->err, -EINVAL, "json: unsupported type: complex128");
        return false;
    case TEMPLATE_STRING:
        json_write_string(writer, value->s, value->len);
        return true;
    default:
        return json_write_members(writer, value);
    }
}

int template_json_write(struct nm_buf *out, const struct template_value *value,
                        const char *indent, bool html, struct nm_error *reterr)
{
    struct nm_error error = { 0 };
    struct json_writer writer = { out, indent, html, reterr ? reterr : &error, 0 };

    return json_write_value(&writer, value) ? 0 : -EINVAL;
}

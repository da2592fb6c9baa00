/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes an object as JSON text directly from its members, without an intermediate tree.
 *
 * An object has two main formats. NM_JSON_HTTP is the format of Nomad's server: declared
 * order (or sorted, SORT_HTTP), values, no members that are only for RPC. NM_JSON_CLIENT
 * is the format of Nomad's client library for a parsed job: sorted members, null for
 * members that were not given. */
#include "base/memory/buf_limit.h"
#include "base/text/decimal.h"
#include "model/walk.h"

#include <math.h>

/* Writes the members of an object. If the object is embedded, `outer` is the schema of
 * the containing object, whose members hide embedded members of the same name. */
static void json_put_members(const struct nomad_schema *schema, const void *obj,
                             enum nm_json_format format, struct nm_buf *out,
                             const struct nomad_schema *outer, bool *first);

void nm_json_string(struct nm_buf *out, const char *text, size_t length)
{
    size_t from = 0;

    nm_buf_putc(out, '"');
    for (size_t i = 0; i < length;) {
        unsigned char c = (unsigned char)text[i];
        uint32_t cp;
        size_t len = 1;
        if (c >= 0x20 && c < 0x80 && c != '"' && c != '\\') {
            i++;
            continue;
        }
        if (c >= 0x80) {
            len = nm_utf8_next(text + i, length - i, &cp);
            if (len && cp != 0x2028 && cp != 0x2029) {
                i += len;
                continue;
            }
        }
        nm_buf_put(out, text + from, i - from);
        if (c == '"' || c == '\\')
            nm_buf_printf(out, "\\%c", c);
        else if (c == '\n')
            nm_buf_puts(out, "\\n");
        else if (c == '\r')
            nm_buf_puts(out, "\\r");
        else if (c == '\t')
            nm_buf_puts(out, "\\t");
        else if (c == '\b')
            nm_buf_puts(out, "\\b");
        else if (c == '\f')
            nm_buf_puts(out, "\\f");
        else if (c < 0x20)
            nm_buf_printf(out, "\\u%04x", c);
        else
            nm_buf_puts(out,
                        len == 3 ? (cp == 0x2028 ? "\\u2028" : "\\u2029") : "\\ufffd");
        i += len ? len : 1;
        from = i;
    }
    nm_buf_put(out, text + from, length - from);
    nm_buf_putc(out, '"');
}

static void json_put_string(struct nm_buf *out, const char *text)
{
    text = nm_s(text);
    nm_json_string(out, text, strlen(text));
}

/* Writes the shortest text that is parsed as `value` again. Whole numbers keep ".0". */
void nm_json_float(struct nm_buf *out, double value)
{
    char text[40];

    if (!isfinite(value)) {
        nm_buf_puts(out, isnan(value) ? "0"
                         : value < 0  ? "-1.7976931348623157e+308"
                                      : "1.7976931348623157e+308");
        return;
    }
    for (int prec = 1; prec <= 17; prec++) {
        snprintf(text, sizeof text, "%.*g", prec, value);
        if (strtod(text, NULL) == value)
            break;
    }
    if (strchr(text, 'e') && fabs(value) < 1e21 && fabs(value) >= 1e-6)
        snprintf(text, sizeof text, "%.*f", value == floor(value) ? 0 : 17, value);
    nm_buf_puts(out, text);
    if (!strpbrk(text, ".e"))
        nm_buf_puts(out, ".0");
}

static void json_put_strings(const nomad_strings *strings, struct nm_buf *out)
{
    if (!strings->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < strings->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_string(out, strings->v[i]);
    }
    nm_buf_putc(out, ']');
}

static void json_put_object(const struct nomad_schema *schema, const void *obj,
                            enum nm_json_format format, struct nm_buf *out)
{
    if (!obj)
        nm_buf_puts(out, "null");
    else
        nm_json_encode(schema, obj, format, out);
}

static void json_put_list(const struct nomad_schema *schema, const nm_list *l,
                          enum nm_json_format format, struct nm_buf *out)
{
    if (!l->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n && nm_buf_has_space(out); i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_object(schema, l->v[i], format, out);
    }
    nm_buf_putc(out, ']');
}

static void json_put_map(const struct nomad_field *field, const void *data,
                         enum nm_json_format format, struct nm_buf *out)
{
    const nomad_map *map = data;

    if (!map->k) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '{');
    for (uint32_t i = 0; i < map->n && nm_buf_has_space(out); i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_string(out, map->k[i]);
        nm_buf_putc(out, ':');
        switch (field->kind) {
        case NOMAD_MAP:
            json_put_string(out, map->v[i]);
            break;
        case NM_K_INTMAP:
        case NM_K_UINTMAP:
            nm_buf_put_int(out, ((const nm_int_map *)data)->v[i]);
            break;
        case NM_K_BOOLMAP:
            nm_buf_puts(out, ((const nm_int_map *)data)->v[i] ? "true" : "false");
            break;
        case NM_K_FLOATMAP:
            nm_json_float(out, ((const nm_float_map *)data)->v[i]);
            break;
        case NM_K_STRINGSMAP:
            json_put_strings(&((const nm_strings_map *)data)->v[i], out);
            break;
        case NM_K_DICT:
            json_put_object(field->sub, ((const nm_dict *)data)->v[i], format, out);
            break;
        default:
            json_put_list(field->sub, &((const nm_dict_list *)data)->v[i], format, out);
        }
    }
    nm_buf_putc(out, '}');
}

static void json_put_value(const struct nomad_field *field, const void *data,
                           enum nm_json_format format, struct nm_buf *out)
{
    char text[48];

    switch (field->kind) {
    case NOMAD_BOOL:
        nm_buf_puts(out, *(const bool *)data ? "true" : "false");
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        nm_buf_put_int(out, *(const int64_t *)data);
        return;
    case NOMAD_UINT:
        nm_buf_put_uint(out, *(const uint64_t *)data);
        return;
    case NOMAD_FLOAT:
        nm_json_float(out, *(const double *)data);
        return;
    case NM_K_TIME:
        if (format != NM_JSON_FULL && nm_time_is_zero(*(const struct nm_time *)data)) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_time_rfc3339(*(const struct nm_time *)data, text);
        json_put_string(out, text);
        return;
    case NOMAD_STRING:
        json_put_string(out, *(const char *const *)data);
        return;
    case NM_K_BYTES: {
        const nm_bytes *bytes = data;
        if (!bytes->p) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_buf_putc(out, '"');
        nm_base64(out, bytes->p, bytes->n, false);
        nm_buf_putc(out, '"');
        return;
    }
    case NOMAD_STRINGS:
        json_put_strings(data, out);
        return;
    case NM_K_INTS: {
        const nm_ints *numbers = data;
        if (!numbers->v) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_buf_putc(out, '[');
        for (uint32_t i = 0; i < numbers->n; i++)
            nm_buf_printf(out, "%s%lld", i ? "," : "", (long long)numbers->v[i]);
        nm_buf_putc(out, ']');
        return;
    }
    case NM_K_ANY:
        if (*(struct nm_value *const *)data)
            nm_value_to_json(*(struct nm_value *const *)data, out);
        else
            nm_buf_puts(out, "null");
        return;
    case NOMAD_ANY: {
        const nomad_any *v = data;
        nm_buf_puts(out, v->json ? v->json : "null");
        return;
    }
    case NOMAD_BLOCK:
        json_put_object(field->sub, *(void *const *)data, format, out);
        return;
    case NOMAD_BLOCKS:
        json_put_list(field->sub, data, format, out);
        return;
    default:
        json_put_map(field, data, format, out);
    }
}

static void json_put_bytes_as_numbers(const nm_bytes *bytes, struct nm_buf *out)
{
    if (!bytes->p) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < bytes->n; i++)
        nm_buf_printf(out, "%s%u", i ? "," : "", ((const uint8_t *)bytes->p)[i]);
    nm_buf_putc(out, ']');
}

/* Returns true if this format includes the member. */
static bool json_includes_member(const struct nomad_schema *schema, const void *obj,
                                 uint32_t index, enum nm_json_format format)
{
    const struct nomad_field *field = nm_row(schema, index);
    uint32_t flags = nm_row_flags(schema, index);

    if (format == NM_JSON_FULL)
        return true;
    if (format == NM_JSON_CLIENT && flags & NM_C_ADDED && flags & NM_C_PTR)
        return nm_has_bit(obj, index);
    if (format == NM_JSON_CLIENT)
        return !(flags & NM_C_UNSEEN) && !(flags & (NM_C_GIVEN | NM_C_ADDED) &&
                                           nm_is_zero(field, NM_CAT_OFFSET(obj, field)));
    if (flags & (NM_C_RPC_ONLY | NM_C_CLIENT))
        return false;
    if (format == NM_JSON_EVENT && flags & NM_C_REF)
        return false;
    if (nm_object_flags(schema) & NM_O_OMIT_ZERO || flags & (NM_C_OMIT | NM_C_ADDED)) {
        if (flags & NM_C_VALUE) { /* an empty struct is omitted too */
            const void *sub = *(void *const *)NM_CAT_OFFSET(obj, field);
            const struct nm_head *head = sub;
            return head && (head->set[0] || head->set[1]);
        }
        return flags & NM_C_PTR ? nm_has_bit(obj, index)
                                : !nm_is_zero(field, NM_CAT_OFFSET(obj, field));
    }
    return true;
}

static void json_put_key(struct nm_buf *out, const char *name, bool capitals)
{
    size_t from = out->n;

    json_put_string(out, name);
    for (size_t i = from; capitals && i < out->n; i++)
        if (out->p[i] >= 'a' && out->p[i] <= 'z')
            out->p[i] = (uint8_t)(out->p[i] - 'a' + 'A');
}

static void json_put_member(const struct nomad_schema *schema, const void *obj,
                            uint32_t index, enum nm_json_format format,
                            struct nm_buf *out, bool *first)
{
    const struct nomad_field *field = nm_row(schema, index);
    const void *p = NM_CAT_OFFSET(obj, field);
    uint32_t flags = nm_row_flags(schema, index);
    bool null = false;

    if (field->kind == NM_K_EMBED) {
        json_put_members(field->sub, p, format, out, nm_shadow_schema(schema, index),
                         first);
        return;
    }
    if (!json_includes_member(schema, obj, index, format))
        return;
    if (!*first)
        nm_buf_putc(out, ',');
    *first = false;
    json_put_key(out, field->api ? field->api : field->name,
                 format == NM_JSON_CLIENT && flags & NM_C_CAPITALS);
    nm_buf_putc(out, ':');
    if (format == NM_JSON_CLIENT && !(nm_object_flags(schema) & NM_O_VALUES))
        null = field->kind < NM_K_TIME && field->kind != NOMAD_STRINGS &&
               field->kind != NOMAD_MAP && field->kind != NOMAD_BLOCK &&
               field->kind != NOMAD_BLOCKS && !(flags & NM_C_CV) &&
               !nm_has_bit(obj, index);
    else
        null = flags & NM_C_PTR && !nm_has_bit(obj, index);
    if (null)
        nm_buf_puts(out, "null");
    else if (flags & NM_C_SECRET && format != NM_JSON_FULL)
        nm_buf_puts(out, "\"\"");
    else if (flags & NM_C_CV && field->kind == NM_K_TIME &&
             nm_time_is_zero(*(const struct nm_time *)p))
        nm_buf_puts(out, "\"0001-01-01T00:00:00Z\"");
    else if (flags & NM_C_NUMBERS && format != NM_JSON_FULL)
        json_put_bytes_as_numbers(p, out);
    else
        json_put_value(field, p, format, out);
}

static void json_put_members(const struct nomad_schema *schema, const void *obj,
                             enum nm_json_format format, struct nm_buf *out,
                             const struct nomad_schema *outer, bool *first)
{
    bool sorted = nm_columns(schema) &&
                  (format == NM_JSON_CLIENT ||
                   nm_object_flags(schema) & (NM_O_SORT_HTTP | NM_O_SPELT_FIRST));

    for (uint32_t i = 0; i < schema->n; i++) {
        uint32_t k = sorted ? nm_columns(schema)[i].sorted : i;
        if (!nm_row_is_shadowed(outer, schema, k))
            json_put_member(schema, obj, k, format, out, first);
    }
}

void nm_json_encode(const struct nomad_schema *schema, const void *obj,
                    enum nm_json_format format, struct nm_buf *out)
{
    bool first = true;

    nm_buf_putc(out, '{');
    json_put_members(schema, obj, format, out, NULL, &first);
    nm_buf_putc(out, '}');
}

bool nm_json_pretty(const char *text, size_t length, size_t length_max,
                    struct nm_buf *out)
{
    int depth = 0;
    bool quoted = false;

    for (size_t i = 0; i < length; i++) {
        char c = text[i];

        if (out->n > length_max || !nm_buf_has_space(out))
            return false;
        if (quoted) {
            nm_buf_putc(out, c);
            if (c == '\\' && i + 1 < length)
                nm_buf_putc(out, text[++i]);
            else if (c == '"')
                quoted = false;
            continue;
        }
        if (c == '"')
            quoted = true;
        if (c == ' ' || c == '\n' || c == '\t' || c == '\r')
            continue;
        if ((c == '{' || c == '[') && i + 1 < length &&
            text[i + 1] == (c == '{' ? '}' : ']')) {
            nm_buf_printf(out, "%c%c", c, text[++i]);
            continue;
        }
        if (c == '}' || c == ']')
            nm_buf_printf(out, "\n%*s", --depth * 4, "");
        nm_buf_putc(out, c);
        if (c == '{' || c == '[')
            nm_buf_printf(out, "\n%*s", ++depth * 4, "");
        else if (c == ',')
            nm_buf_printf(out, "\n%*s", depth * 4, "");
        else if (c == ':')
            nm_buf_putc(out, ' ');
    }
    return true;
}

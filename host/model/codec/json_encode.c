/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes an object as JSON text directly from its members, without an intermediate tree.
 *
 * An object has two main formats. NM_JSON_HTTP is the format of Nomad's server: declared
 * order (or sorted, SORT_HTTP), values, no members that are only for RPC. NM_JSON_CLIENT
 * is the format of Nomad's client library for a parsed job: sorted members, null for
 * members that were not given. */
#include "base/text/decimal.h"
#include "model/walk.h"

#include <math.h>

/* Writes the members of an object. If the object is embedded, `outer` is the schema of
 * the containing object, whose members hide embedded members of the same name. */
static void json_put_members(const struct nomad_schema *s, const void *obj,
                             enum nm_json_format format, struct nm_buf *out,
                             const struct nomad_schema *outer, bool *first);

void nm_json_string(struct nm_buf *out, const char *s, size_t n)
{
    size_t from = 0;

    nm_buf_putc(out, '"');
    for (size_t i = 0; i < n;) {
        unsigned char c = (unsigned char)s[i];
        uint32_t cp;
        size_t len = 1;
        if (c >= 0x20 && c < 0x80 && c != '"' && c != '\\') {
            i++;
            continue;
        }
        if (c >= 0x80) {
            len = nm_utf8_next(s + i, n - i, &cp);
            if (len && cp != 0x2028 && cp != 0x2029) {
                i += len;
                continue;
            }
        }
        nm_buf_put(out, s + from, i - from);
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
    nm_buf_put(out, s + from, n - from);
    nm_buf_putc(out, '"');
}

static void json_put_string(struct nm_buf *out, const char *s)
{
    s = nm_s(s);
    nm_json_string(out, s, strlen(s));
}

/* Writes the shortest text that is parsed as v again. Whole numbers keep ".0". */
void nm_json_float(struct nm_buf *out, double v)
{
    char text[40];

    if (!isfinite(v)) {
        nm_buf_puts(out, isnan(v) ? "0"
                         : v < 0  ? "-1.7976931348623157e+308"
                                  : "1.7976931348623157e+308");
        return;
    }
    for (int prec = 1; prec <= 17; prec++) {
        snprintf(text, sizeof text, "%.*g", prec, v);
        if (strtod(text, NULL) == v)
            break;
    }
    if (strchr(text, 'e') && fabs(v) < 1e21 && fabs(v) >= 1e-6)
        snprintf(text, sizeof text, "%.*f", v == floor(v) ? 0 : 17, v);
    nm_buf_puts(out, text);
    if (!strpbrk(text, ".e"))
        nm_buf_puts(out, ".0");
}

static void json_put_strings(const nomad_strings *l, struct nm_buf *out)
{
    if (!l->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_string(out, l->v[i]);
    }
    nm_buf_putc(out, ']');
}

static void json_put_object(const struct nomad_schema *s, const void *obj,
                            enum nm_json_format format, struct nm_buf *out)
{
    if (!obj)
        nm_buf_puts(out, "null");
    else
        nm_json_encode(s, obj, format, out);
}

static void json_put_list(const struct nomad_schema *s, const nm_list *l,
                          enum nm_json_format format, struct nm_buf *out)
{
    if (!l->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_object(s, l->v[i], format, out);
    }
    nm_buf_putc(out, ']');
}

static void json_put_map(const struct nomad_field *f, const void *p,
                         enum nm_json_format format, struct nm_buf *out)
{
    const nomad_map *m = p;

    if (!m->k) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '{');
    for (uint32_t i = 0; i < m->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        json_put_string(out, m->k[i]);
        nm_buf_putc(out, ':');
        switch (f->kind) {
        case NOMAD_MAP:
            json_put_string(out, m->v[i]);
            break;
        case NM_K_INTMAP:
        case NM_K_UINTMAP:
            nm_buf_put_int(out, ((const nm_int_map *)p)->v[i]);
            break;
        case NM_K_BOOLMAP:
            nm_buf_puts(out, ((const nm_int_map *)p)->v[i] ? "true" : "false");
            break;
        case NM_K_FLOATMAP:
            nm_json_float(out, ((const nm_float_map *)p)->v[i]);
            break;
        case NM_K_STRINGSMAP:
            json_put_strings(&((const nm_strings_map *)p)->v[i], out);
            break;
        case NM_K_DICT:
            json_put_object(f->sub, ((const nm_dict *)p)->v[i], format, out);
            break;
        default:
            json_put_list(f->sub, &((const nm_dict_list *)p)->v[i], format, out);
        }
    }
    nm_buf_putc(out, '}');
}

static void json_put_value(const struct nomad_field *f, const void *p,
                           enum nm_json_format format, struct nm_buf *out)
{
    char text[48];

    switch (f->kind) {
    case NOMAD_BOOL:
        nm_buf_puts(out, *(const bool *)p ? "true" : "false");
        return;
    case NOMAD_INT:
    case NOMAD_DURATION:
        nm_buf_put_int(out, *(const int64_t *)p);
        return;
    case NOMAD_UINT:
        nm_buf_put_uint(out, *(const uint64_t *)p);
        return;
    case NOMAD_FLOAT:
        nm_json_float(out, *(const double *)p);
        return;
    case NM_K_TIME:
        if (format != NM_JSON_FULL && nm_time_is_zero(*(const struct nm_time *)p)) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_time_rfc3339(*(const struct nm_time *)p, text);
        json_put_string(out, text);
        return;
    case NOMAD_STRING:
        json_put_string(out, *(const char *const *)p);
        return;
    case NM_K_BYTES: {
        const nm_bytes *b = p;
        if (!b->p) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_buf_putc(out, '"');
        nm_base64(out, b->p, b->n, false);
        nm_buf_putc(out, '"');
        return;
    }
    case NOMAD_STRINGS:
        json_put_strings(p, out);
        return;
    case NM_K_INTS: {
        const nm_ints *l = p;
        if (!l->v) {
            nm_buf_puts(out, "null");
            return;
        }
        nm_buf_putc(out, '[');
        for (uint32_t i = 0; i < l->n; i++)
            nm_buf_printf(out, "%s%lld", i ? "," : "", (long long)l->v[i]);
        nm_buf_putc(out, ']');
        return;
    }
    case NM_K_ANY:
        if (*(struct nm_value *const *)p)
            nm_value_to_json(*(struct nm_value *const *)p, out);
        else
            nm_buf_puts(out, "null");
        return;
    case NOMAD_ANY: {
        const nomad_any *v = p;
        nm_buf_puts(out, v->json ? v->json : "null");
        return;
    }
    case NOMAD_BLOCK:
        json_put_object(f->sub, *(void *const *)p, format, out);
        return;
    case NOMAD_BLOCKS:
        json_put_list(f->sub, p, format, out);
        return;
    default:
        json_put_map(f, p, format, out);
    }
}

static void json_put_bytes_as_numbers(const nm_bytes *b, struct nm_buf *out)
{
    if (!b->p) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < b->n; i++)
        nm_buf_printf(out, "%s%u", i ? "," : "", ((const uint8_t *)b->p)[i]);
    nm_buf_putc(out, ']');
}

/* Returns true if this format includes the member. */
static bool json_includes_member(const struct nomad_schema *s, const void *obj,
                                 uint32_t i, enum nm_json_format format)
{
    const struct nomad_field *f = nm_row(s, i);
    uint32_t flags = nm_row_flags(s, i);

    if (format == NM_JSON_FULL)
        return true;
    if (format == NM_JSON_CLIENT && flags & NM_C_ADDED && flags & NM_C_PTR)
        return nm_has_bit(obj, i);
    if (format == NM_JSON_CLIENT)
        return !(flags & NM_C_UNSEEN) && !(flags & (NM_C_GIVEN | NM_C_ADDED) &&
                                           nm_is_zero(f, NM_CAT_OFFSET(obj, f)));
    if (flags & (NM_C_RPC_ONLY | NM_C_CLIENT))
        return false;
    if (format == NM_JSON_EVENT && flags & NM_C_REF)
        return false;
    if (nm_object_flags(s) & NM_O_OMIT_ZERO || flags & (NM_C_OMIT | NM_C_ADDED)) {
        if (flags & NM_C_VALUE) { /* an empty struct is omitted too */
            const void *sub = *(void *const *)NM_CAT_OFFSET(obj, f);
            const struct nm_head *h = sub;
            return h && (h->set[0] || h->set[1]);
        }
        return flags & NM_C_PTR ? nm_has_bit(obj, i)
                                : !nm_is_zero(f, NM_CAT_OFFSET(obj, f));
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

static void json_put_member(const struct nomad_schema *s, const void *obj, uint32_t i,
                            enum nm_json_format format, struct nm_buf *out, bool *first)
{
    const struct nomad_field *f = nm_row(s, i);
    const void *p = NM_CAT_OFFSET(obj, f);
    uint32_t flags = nm_row_flags(s, i);
    bool null = false;

    if (f->kind == NM_K_EMBED) {
        json_put_members(f->sub, p, format, out, nm_shadow_schema(s, i), first);
        return;
    }
    if (!json_includes_member(s, obj, i, format))
        return;
    if (!*first)
        nm_buf_putc(out, ',');
    *first = false;
    json_put_key(out, f->api ? f->api : f->name,
                 format == NM_JSON_CLIENT && flags & NM_C_CAPITALS);
    nm_buf_putc(out, ':');
    if (format == NM_JSON_CLIENT && !(nm_object_flags(s) & NM_O_VALUES))
        null = f->kind < NM_K_TIME && f->kind != NOMAD_STRINGS && f->kind != NOMAD_MAP &&
               f->kind != NOMAD_BLOCK && f->kind != NOMAD_BLOCKS && !(flags & NM_C_CV) &&
               !nm_has_bit(obj, i);
    else
        null = flags & NM_C_PTR && !nm_has_bit(obj, i);
    if (null)
        nm_buf_puts(out, "null");
    else if (flags & NM_C_SECRET && format != NM_JSON_FULL)
        nm_buf_puts(out, "\"\"");
    else if (flags & NM_C_CV && f->kind == NM_K_TIME &&
             nm_time_is_zero(*(const struct nm_time *)p))
        nm_buf_puts(out, "\"0001-01-01T00:00:00Z\"");
    else if (flags & NM_C_NUMBERS && format != NM_JSON_FULL)
        json_put_bytes_as_numbers(p, out);
    else
        json_put_value(f, p, format, out);
}

static void json_put_members(const struct nomad_schema *s, const void *obj,
                             enum nm_json_format format, struct nm_buf *out,
                             const struct nomad_schema *outer, bool *first)
{
    bool sorted =
        nm_columns(s) && (format == NM_JSON_CLIENT ||
                          nm_object_flags(s) & (NM_O_SORT_HTTP | NM_O_SPELT_FIRST));

    for (uint32_t i = 0; i < s->n; i++) {
        uint32_t k = sorted ? nm_columns(s)[i].sorted : i;
        if (!nm_row_is_shadowed(outer, s, k))
            json_put_member(s, obj, k, format, out, first);
    }
}

void nm_json_encode(const struct nomad_schema *s, const void *obj,
                    enum nm_json_format format, struct nm_buf *out)
{
    bool first = true;

    nm_buf_putc(out, '{');
    json_put_members(s, obj, format, out, NULL, &first);
    nm_buf_putc(out, '}');
}

void nm_json_pretty(const char *text, size_t n, struct nm_buf *out)
{
    int depth = 0;
    bool quoted = false;

    for (size_t i = 0; i < n; i++) {
        char c = text[i];
        if (quoted) {
            nm_buf_putc(out, c);
            if (c == '\\' && i + 1 < n)
                nm_buf_putc(out, text[++i]);
            else if (c == '"')
                quoted = false;
            continue;
        }
        if (c == '"')
            quoted = true;
        if (c == ' ' || c == '\n' || c == '\t' || c == '\r')
            continue;
        if ((c == '{' || c == '[') && i + 1 < n &&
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
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Helper functions with which commands read and print the JSON responses of the API. */
#include "cli/cli_internal.h"
#include "model/model.h"

const char *json_text(const json_t *o, const char *key)
{
    const char *s = json_string_value(json_object_get(o, key));

    return s ? s : "";
}

int64_t json_int(const json_t *o, const char *key)
{
    const json_t *v = json_object_get(o, key);

    return json_is_real(v) ? (int64_t)json_real_value(v) : (int64_t)json_integer_value(v);
}

double json_double(const json_t *o, const char *key)
{
    return json_number_value(json_object_get(o, key));
}

bool json_bool(const json_t *o, const char *key)
{
    return json_is_true(json_object_get(o, key));
}

json_t *json_member(const json_t *o, const char *key)
{
    json_t *v = json_object_get(o, key);

    return json_is_null(v) ? NULL : v;
}

const json_t *cli_sorted_keys(const json_t *o, const char ***ret, size_t *ret_n,
                              struct nm_arena *a)
{
    size_t n = json_object_size(o), i = 0;
    const char **keys = NM_GET_N(a, n + 1, const char *);

    for (void *it = json_object_iter((json_t *)(uintptr_t)o); it;
         it = json_object_iter_next((json_t *)(uintptr_t)o, it))
        keys[i++] = json_object_iter_key(it);
    qsort(keys, n, sizeof *keys, nm_text_compare);
    *ret = keys;
    *ret_n = n;
    return o;
}

const char *cli_join(struct cli *c, const json_t *list, const char *glue)
{
    struct nm_buf b = { 0 };
    const char *s;
    json_t *v;
    size_t i;

    json_array_foreach(list, i, v)
        nm_buf_printf(&b, "%s%s", i ? glue : "", nm_s(json_string_value(v)));
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

void cli_print_map(struct cli *c, const json_t *map)
{
    struct cli_table t = { 0 };
    const char **names;
    size_t n;

    cli_sorted_keys(map, &names, &n, c->arena);
    for (size_t i = 0; i < n; i++)
        if (json_member(map, names[i])) /* skip removed keys, whose value is null */
            cli_row(&t, "%s|%s", names[i], json_text(map, names[i]));
    if (t.rows.n)
        cli_kv_print(&t);
    else
        putchar('\n');
}

static void object_remove_empty(json_t *o)
{
    json_object_del(o, "Hash");
    if (json_is_null(json_object_get(o, "ExpirationTime")))
        json_object_del(o, "ExpirationTime");
}

void cli_json_remove_internal(json_t *v)
{
    json_t *o;
    size_t i;

    object_remove_empty(v); /* does nothing for a list */
    json_array_foreach(v, i, o) object_remove_empty(o);
}

bool cli_print_formatted_line(struct cli *c, json_t *v, int *ret)
{
    _cleanup_free_ char *text = NULL;

    if (!cli_flag(c, "json") || cli_value(c, "t"))
        return cli_print_formatted(c, v, ret);
    cli_json_remove_internal(v);
    text = json_dumps(v, JSON_COMPACT | JSON_ENCODE_ANY);
    fprintf(cli_content(stdout), "%s\n", nm_s(text));
    *ret = 0;
    return true;
}

int cli_parse_uint(struct cli *c, const char *text, uint64_t *ret)
{
    bool digits = *text && !text[strspn(text, "0123456789")];

    if (digits && nm_parse_u64(text, ret) == 0)
        return 0;
    return nm_fail(&c->err, -EINVAL, "strconv.ParseUint: parsing \"%s\": %s", text,
                   digits ? "value out of range" : "invalid syntax");
}

const char *cli_go_time(struct cli *c, const char *rfc3339)
{
    struct nm_time t;
    char *s, *at;

    if (nm_time_parse(rfc3339, &t) < 0)
        return rfc3339;
    s = nm_arena_strn(c->arena, rfc3339, strcspn(rfc3339, "Z+"));
    at = strchr(s, 'T');
    if (at)
        *at = ' ';
    return nm_arena_printf(c->arena, "%s +0000 UTC", s);
}

json_t *cli_json_order_members(const json_t *o, const char *const *keys, size_t n)
{
    json_t *out = json_object(), *v;
    const char *key;

    for (size_t i = 0; i < n; i++)
        if (json_object_get(o, keys[i]))
            json_object_set(out, keys[i], json_object_get(o, keys[i]));
    json_object_foreach((json_t *)(uintptr_t)o, key, v) json_object_set(out, key, v);
    return out;
}

static json_t *object_convert(const struct nomad_schema *s, const json_t *v)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    _cleanup_free_ char *text = json_dumps(v, JSON_COMPACT);
    struct nm_buf out = { 0 };
    void *o = nm_new_(s, a);
    json_t *r;

    if (!text || nm_json_decode(s, o, text, strlen(text), NM_JSON_HTTP, a, NM_UNREAD) < 0)
        return json_deep_copy(v); /* v does not match the schema: copy it unchanged */
    nm_json_encode(s, o, NM_JSON_CLIENT, &out);
    r = json_loadb((const char *)out.p, out.n, JSON_ALLOW_NUL, NULL);
    nm_buf_done(&out);
    return r;
}

json_t *cli_json_normalize(const char *type, const json_t *v)
{
    const struct nomad_schema *s = nm_schema_find(type);
    json_t *list, *o;
    size_t i;

    assert(s);
    if (json_is_object(v))
        return object_convert(s, v);
    if (!json_is_array(v))
        return json_null();
    list = json_array();
    json_array_foreach(v, i, o) json_array_append_new(list, object_convert(s, o));
    return list;
}

bool cli_print_formatted_type(struct cli *c, const char *type, const json_t *v, int *ret)
{
    json_t *shown;
    bool done;

    if (!cli_flag(c, "json") && !cli_value(c, "t"))
        return false;
    shown = cli_json_normalize(type, v);
    done = cli_print_formatted(c, shown, ret);
    json_decref(shown);
    return done;
}

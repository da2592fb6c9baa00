/* SPDX-License-Identifier: Apache-2.0 */
#include "common/text/secret_json.h"

#include <malloc.h>
#include <stdlib.h>
#include <string.h>

void secret_json_free(void *p)
{
    if (p)
        explicit_bzero(p, malloc_usable_size(p));
    free(p);
}

void secret_json_init(void)
{
    json_set_alloc_funcs(malloc, secret_json_free);
}

json_t *secret_json_plain(const json_t *object)
{
    json_t *to = json_object(), *v;
    const char *key;

    json_object_foreach((json_t *)(uintptr_t)object, key, v)
    {
        char *text =
            json_is_string(v) ? NULL : json_dumps(v, JSON_ENCODE_ANY | JSON_COMPACT);

        json_object_set_new(to, key, text ? json_string(text) : json_incref(v));
        secret_json_free(text);
    }
    return to;
}

json_t *secret_json_parse(const char *text, size_t n)
{
    json_t *v = json_loadb(text, n, JSON_ALLOW_NUL, NULL), *o;

    if (json_is_object(v))
        return v;
    json_decref(v);
    while (n && (text[n - 1] == '\n' || text[n - 1] == '\r'))
        n--; /* remove trailing newlines, which editors add */
    o = json_object();
    json_object_set_new(o, "value", json_stringn(text, n));
    return o;
}

void secret_json_answer(struct nomad_secrets_answer *out, json_t *take)
{
    char *text = json_dumps(take, JSON_ENCODE_ANY | JSON_COMPACT);

    if (text)
        out->value(out->ref, text, strlen(text));
    secret_json_free(text);
    json_decref(take);
}

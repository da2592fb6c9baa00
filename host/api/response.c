/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the response of an RPC method as JSON: all of it, or the part that the row in
 * routes.tbl.h names. A worker thread encodes long answers; the objects of the response
 * are immutable, and stay referenced until the thread is done. */
#include "api/route.h"
#include "base/memory/buf_limit.h"
#include "model/model.h"

static void json_write_list(struct nm_buf *out, const struct nomad_schema *schema,
                            const nm_list *l)
{
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n && nm_buf_has_space(out); i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_encode(schema, l->v[i], NM_JSON_HTTP, out);
    }
    nm_buf_putc(out, ']');
}

static void json_write_dict(struct nm_buf *out, const struct nomad_schema *schema,
                            const nm_dict *d)
{
    if (!d->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '{');
    for (uint32_t i = 0; i < d->n && nm_buf_has_space(out); i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_string(out, d->k[i], strlen(d->k[i]));
        nm_buf_putc(out, ':');
        nm_json_encode(schema, d->v[i], NM_JSON_HTTP, out);
    }
    nm_buf_putc(out, '}');
}

static void json_write_strings(struct nm_buf *out, const nomad_strings *strings)
{
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < strings->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_string(out, strings->v[i], strlen(strings->v[i]));
    }
    nm_buf_putc(out, ']');
}

/* Writes a part of the response. Returns false if the requested object does not exist. */
static bool answer_write_part(const struct route_row *row,
                              const struct nomad_schema *schema, const void *resp,
                              struct nm_buf *out)
{
    uint32_t i;
    const struct nomad_field *field =
        route_field(schema, row->answer, strlen(row->answer), &i);
    const void *p;

    assert(field);
    p = (const char *)resp + field->offset;
    switch ((int)field->kind) {
    case NM_K_LIST:
        if (row->missing && !((const nm_list *)p)->v)
            return false;
        json_write_list(out, field->sub, p);
        break;
    case NM_K_DICT:
        json_write_dict(out, field->sub, p);
        break;
    case NM_K_STRINGS:
        json_write_strings(out, p);
        break;
    case NM_K_STRING:
        nm_json_string(out, *(const char *const *)p, strlen(*(const char *const *)p));
        break;
    case NM_K_BLOCK:
        if (*(void *const *)p)
            nm_json_encode(field->sub, *(void *const *)p, NM_JSON_HTTP, out);
        else if (row->missing)
            return false;
        else
            nm_buf_puts(out, "null");
        break;
    default:
        assert(false);
    }
    return true;
}

static bool answer_write(const struct route_row *row, const struct rpc_method *method,
                         const void *resp, struct nm_buf *out)
{
    if (*nm_s(row->answer))
        return answer_write_part(row, method->resp, resp, out);
    nm_json_encode(method->resp, resp, NM_JSON_HTTP, out);
    return true;
}

/* ---- long answers ------------------------------------------------------------------ */
/* With this many rows or more, a worker thread encodes the answer. */
#define WORKER_ROWS_MIN 200

/* Returns the number of rows in the lists of an object and of its blocks. */
static size_t object_count_rows(const struct nomad_schema *schema, const void *obj,
                                int depth)
{
    size_t n = 0;

    for (uint32_t i = 0; i < schema->n; i++) {
        const void *p = (const char *)obj + schema->fields[i].offset;

        if (schema->fields[i].kind == NM_K_LIST)
            n += ((const nm_list *)p)->n;
        else if (schema->fields[i].kind == NM_K_DICT)
            n += ((const nm_dict *)p)->n;
        else if (schema->fields[i].kind == NM_K_BLOCK && depth && *(void *const *)p)
            n += object_count_rows(schema->fields[i].sub, *(void *const *)p, depth - 1);
    }
    return n;
}

struct answer_text {
    const struct route_row *row;
    const struct rpc_method *method;
    const void *resp; /* counted reference */
};

static void answer_on_write(struct nm_buf *out, void *arg)
{
    const struct answer_text *text = arg;

    answer_write(text->row, text->method, text->resp, out);
}

static void answer_on_done(void *arg)
{
    struct answer_text *text = arg;

    nm_unref(text->resp);
    free(text);
}

/* Returns the address of response data that other requests probably return too, so that
 * they can share its JSON text; or NULL. Sets *ret_n to the number of its rows.
 *
 * Blocking queries that wait for the same list get the same memory (endpoints/query.c).
 * Jobs, evaluations and deployments are returned as they are stored, unless they come
 * from another process. Sharing the text of a stored object costs more than it saves if
 * only one request reads it, so sharing starts with the second consecutive request for
 * the same object. */
static const void *answer_get_shared(const struct route_call *call, const void *resp,
                                     uint32_t *ret_n)
{
    static uintptr_t previous; /* only compared: the object may have been freed */
    const char *part = nm_s(call->row->answer);
    const struct nomad_field *field;
    const void *member, *object;
    bool is_repeated;
    uint32_t i;

    if (!*part)
        return NULL;
    field = route_field(call->method->resp, part, strlen(part), &i);
    member = (const char *)resp + field->offset;
    if (field->kind == NM_K_LIST) {
        const char *index = http_query(call->request, "index");
        const nm_list *l = member;

        *ret_n = l->n;
        return l->n && !nm_empty(index) && strcmp(index, "0") ? l->v : NULL;
    }
    if (field->kind != NM_K_BLOCK ||
        (field->sub != &nm_job_schema && field->sub != &nm_eval_schema &&
         field->sub != &nm_deployment_schema))
        return NULL;
    object = *(void *const *)member;
    if (!object || nm_arena_of(object) == nm_arena_of(resp))
        return NULL;
    is_repeated = (uintptr_t)object == previous;
    previous = (uintptr_t)object;
    return is_repeated ? object : NULL;
}

void route_answer(struct route_call *call, const void *resp)
{
    uint32_t rows = 0;
    const void *shared = answer_get_shared(call, resp, &rows);
    bool brief = object_count_rows(call->method->resp, resp, 1) < WORKER_ROWS_MIN;
    struct nm_buf_limit limit = { .total_bytes_max =
                                      http_get_answer_limit(call->request) };
    struct nm_buf out = { .limit = &limit };
    struct nm_error error = { 0 };

    if (!brief || shared) {
        struct answer_text *text = nm_alloc(sizeof *text);
        char key[64];

        *text = (struct answer_text){ call->row, call->method, nm_ref_(resp) };
        /* A response that a server has sent is a decoded copy in its own arena. */
        http_count_answer(call->request, nm_arena_size(nm_arena_of(resp)));
        if (!shared) {
            http_reply_async(call->request, answer_on_write, answer_on_done, text);
            return;
        }
        snprintf(key, sizeof key, "%p %p %u", (const void *)call->row, shared, rows);
        http_reply_shared(call->request, key, "application/json", brief, answer_on_write,
                          answer_on_done, text);
    } else if (!answer_write(call->row, call->method, resp, &out)) {
        http_reply_text(call->request, 404, call->row->missing);
    } else if (limit.is_exceeded) {
        nm_buf_done(&out);
        nm_buf_limit_fail(&limit, &error);
        http_reply_error(call->request, &error);
    } else {
        route_reply_json(call->request, &out);
    }
    nm_buf_limit_release(&limit);
}

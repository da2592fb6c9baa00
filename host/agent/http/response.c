/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the response of an RPC method as JSON: all of it, or the part that the row in
 * routes.tbl.h names. A worker thread encodes long answers; the objects of the response
 * are immutable, and stay referenced until the thread is done. */
#include "agent/http/route.h"
#include "model/model.h"

static void json_write_list(struct nm_buf *out, const struct nomad_schema *s,
                            const nm_list *l)
{
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_encode(s, l->v[i], NM_JSON_HTTP, out);
    }
    nm_buf_putc(out, ']');
}

static void json_write_dict(struct nm_buf *out, const struct nomad_schema *s,
                            const nm_dict *d)
{
    if (!d->v) {
        nm_buf_puts(out, "null");
        return;
    }
    nm_buf_putc(out, '{');
    for (uint32_t i = 0; i < d->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_string(out, d->k[i], strlen(d->k[i]));
        nm_buf_putc(out, ':');
        nm_json_encode(s, d->v[i], NM_JSON_HTTP, out);
    }
    nm_buf_putc(out, '}');
}

static void json_write_strings(struct nm_buf *out, const nomad_strings *l)
{
    nm_buf_putc(out, '[');
    for (uint32_t i = 0; i < l->n; i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_string(out, l->v[i], strlen(l->v[i]));
    }
    nm_buf_putc(out, ']');
}

/* Writes a part of the response. Returns false if the requested object does not exist. */
static bool answer_write_part(const struct route_row *row, const struct nomad_schema *s,
                              const void *resp, struct nm_buf *out)
{
    uint32_t i;
    const struct nomad_field *f = route_field(s, row->answer, strlen(row->answer), &i);
    const void *p;

    assert(f);
    p = (const char *)resp + f->offset;
    switch ((int)f->kind) {
    case NM_K_LIST:
        if (row->missing && !((const nm_list *)p)->v)
            return false;
        json_write_list(out, f->sub, p);
        break;
    case NM_K_DICT:
        json_write_dict(out, f->sub, p);
        break;
    case NM_K_STRINGS:
        json_write_strings(out, p);
        break;
    case NM_K_STRING:
        nm_json_string(out, *(const char *const *)p, strlen(*(const char *const *)p));
        break;
    case NM_K_BLOCK:
        if (*(void *const *)p)
            nm_json_encode(f->sub, *(void *const *)p, NM_JSON_HTTP, out);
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
static size_t object_count_rows(const struct nomad_schema *s, const void *obj, int depth)
{
    size_t n = 0;

    for (uint32_t i = 0; i < s->n; i++) {
        const void *p = (const char *)obj + s->fields[i].offset;

        if (s->fields[i].kind == NM_K_LIST)
            n += ((const nm_list *)p)->n;
        else if (s->fields[i].kind == NM_K_DICT)
            n += ((const nm_dict *)p)->n;
        else if (s->fields[i].kind == NM_K_BLOCK && depth && *(void *const *)p)
            n += object_count_rows(s->fields[i].sub, *(void *const *)p, depth - 1);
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
    const struct answer_text *t = arg;

    answer_write(t->row, t->method, t->resp, out);
}

static void answer_on_done(void *arg)
{
    struct answer_text *t = arg;

    nm_unref(t->resp);
    free(t);
}

/* Returns the address of response data that other requests probably return too, so that
 * they can share its JSON text; or NULL. Sets *ret_n to the number of its rows.
 *
 * Blocking queries that wait for the same list get the same memory (endpoints/query.c).
 * Jobs, evaluations and deployments are returned as they are stored, unless they come
 * from another process. Sharing the text of a stored object costs more than it saves if
 * only one request reads it, so sharing starts with the second consecutive request for
 * the same object. */
static const void *answer_get_shared(const struct route_call *c, const void *resp,
                                     uint32_t *ret_n)
{
    static uintptr_t previous; /* only compared: the object may have been freed */
    const char *part = nm_s(c->row->answer);
    const struct nomad_field *f;
    const void *member, *object;
    bool is_repeated;
    uint32_t i;

    if (!*part)
        return NULL;
    f = route_field(c->method->resp, part, strlen(part), &i);
    member = (const char *)resp + f->offset;
    if (f->kind == NM_K_LIST) {
        const char *index = http_query(c->r, "index");
        const nm_list *l = member;

        *ret_n = l->n;
        return l->n && !nm_empty(index) && strcmp(index, "0") ? l->v : NULL;
    }
    if (f->kind != NM_K_BLOCK || (f->sub != &nm_job_schema && f->sub != &nm_eval_schema &&
                                  f->sub != &nm_deployment_schema))
        return NULL;
    object = *(void *const *)member;
    if (!object || nm_arena_of(object) == nm_arena_of(resp))
        return NULL;
    is_repeated = (uintptr_t)object == previous;
    previous = (uintptr_t)object;
    return is_repeated ? object : NULL;
}

void route_answer(struct route_call *c, const void *resp)
{
    uint32_t rows = 0;
    const void *shared = answer_get_shared(c, resp, &rows);
    bool brief = object_count_rows(c->method->resp, resp, 1) < WORKER_ROWS_MIN;
    struct nm_buf out = { 0 };

    if (!brief || shared) {
        struct answer_text *t = nm_alloc(sizeof *t);
        char key[64];

        *t = (struct answer_text){ c->row, c->method, nm_ref_(resp) };
        if (!shared) {
            http_reply_async(c->r, answer_on_write, answer_on_done, t);
            return;
        }
        snprintf(key, sizeof key, "%p %p %u", (const void *)c->row, shared, rows);
        http_reply_shared(c->r, key, brief, answer_on_write, answer_on_done, t);
    } else if (answer_write(c->row, c->method, resp, &out)) {
        route_reply_json(c->r, &out);
    } else {
        http_reply_text(c->r, 404, c->row->missing);
    }
}

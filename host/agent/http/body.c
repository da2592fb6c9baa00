/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the JSON body of a request into the object that the route's row names.
 *
 * A body of more than NM_DECODE_LOOP_MAX bytes is decoded by a worker thread. That thread
 * also applies the client library's defaults to a job, because this work grows with the
 * size of the job. */
#include "agent/http/route.h"
#include "base/request_limits.h"
#include "model/model.h"
#include "net/net.h"

/* Nomad decodes some objects into an intermediate Go type first. Its error messages
 * contain the name of that type: `whole` for the object itself, `member` before the name
 * of one of its fields. */
static const struct go_type {
    const char *name, *whole, *member;
} go_types[] = {
#define ALIAS(name, own) { name, "struct { " own "; *structs.Alias }", ".Alias." },
#define OF_API(name, api) { name, "api." api, api "." },
    ALIAS("NodePool", "NodeIdentityTTL interface {}")
        ALIAS("ACLToken", "ExpirationTTL interface {}; Hash string")
            ALIAS("ACLAuthMethod", "MaxTokenTTL interface {}")
                ALIAS("ClientIntroductionRequest", "TTL interface {}")
                    OF_API("JobScaleRequest", "ScalingRequest")
                        OF_API("JobTagRequest", "TagVersionRequest")
                            OF_API("JobsParseRequest", "JobsParseRequest")
                                OF_API("SchedulerConfiguration", "SchedulerConfiguration")
#undef ALIAS
#undef OF_API
};

/* Appends the error text `what` of a value that does not fit the type s, with the type
 * names of Go. */
static void type_error_write(const struct nomad_schema *s, const char *what, bool parsed,
                             struct nm_buf *out)
{
    static const char field[] = " into Go struct field ",
                      value[] = " into Go value of type ";
    const char *of = strstr(what, field),
               *type = strstr(what, parsed ? " of type " : value);
    const struct go_type *t = NULL;
    size_t n = strlen(s->name);

    for (size_t i = 0; !parsed && i < NM_COUNT(go_types); i++)
        if (!strcmp(go_types[i].name, s->name))
            t = &go_types[i];
    if (t && of && !strncmp(of + strlen(field), s->name, n) &&
        of[strlen(field) + n] == '.') {
        of += strlen(field);
        nm_buf_printf(out, "%.*s%s%s", (int)(of - what), what, t->member, of + n + 1);
        return;
    }
    type = type ? strstr(type, "of type ") + strlen("of type ") : NULL;
    if (type && !strncmp(type, "map[string]*", 12))
        type += 12;
    else if (type)
        type += strspn(type, "[]*");
    if (!type || *type < 'A' || *type > 'Z')
        nm_buf_puts(out, what);
    else if (t && !strcmp(type, s->name))
        nm_buf_printf(out, "%.*s%s", (int)(type - what), what, t->whole);
    else /* add the Go package: "api" (client library) or "structs" (server) */
        nm_buf_printf(out, "%.*s%s%s", (int)(type - what), what,
                      parsed ? "api." : "structs.", type);
}

void route_refuse_body(struct http_request *r, const struct nomad_schema *s,
                       enum nm_json_format format, const char *before, int status,
                       const struct nm_error *e)
{
    struct nm_buf text = { 0 };

    if (!e->http)
        nm_buf_puts(&text, before);
    type_error_write(s, e->what, format == NM_JSON_CLIENT, &text);
    http_reply_text(r, e->http ? e->http : status, nm_buf_cstr(&text));
    nm_buf_done(&text);
}

#define SHORT_MAX (512u << 10) /* bytes of the body of a small object */

bool route_decode(struct http_request *r, const struct nomad_schema *s, void *obj,
                  enum nm_json_format format, struct nm_arena *a, const char *before,
                  int status)
{
    struct nm_error e = { 0 };
    size_t n;
    const char *p = http_body(r, &n);

    if (!n)
        nm_fail(&e, -EINVAL, "Request body is empty");
    else if (n > SHORT_MAX)
        nm_fail_http(&e, 413, "the request body has %zu bytes, at most %u are allowed", n,
                     SHORT_MAX);
    else if (nm_json_decode(s, obj, p, n, format, a, &e) == 0)
        return true;
    route_refuse_body(r, s, format, before, status, &e);
    return false;
}

struct decoding {
    struct nm_work work;
    struct route_call *c;
    const struct nomad_schema *schema;
    void *obj;
    enum nm_json_format format;
    const char *before; /* prefix of the error message if the body is rejected */
    const char *body;
    size_t body_n;
    struct nm_error error;
    bool disconnected; /* the client has closed the connection */
    route_go *go;
};

static void decoding_run(void *arg)
{
    struct decoding *d = arg;
    int r;

    if (!d->body_n)
        r = nm_fail(&d->error, -EINVAL, "Request body is empty");
    else
        r = nm_json_decode(d->schema, d->obj, d->body, d->body_n, d->format, d->c->a,
                           &d->error);
    if (r == 0)
        route_job_complete(d->c);
}

static void decoding_finish(struct decoding *d)
{
    if (d->error.code)
        route_refuse_body(d->c->r, d->schema, d->format, d->before, 400, &d->error);
    else
        d->go(d->c);
}

static void decoding_on_done(void *arg)
{
    struct decoding *d = arg;

    http_on_close(d->c->r, NULL, NULL);
    if (d->disconnected)
        http_reply(d->c->r, 500, NULL, NULL, 0);
    else
        decoding_finish(d);
}

static void decoding_on_disconnect(void *arg)
{
    ((struct decoding *)arg)->disconnected = true;
}

/* Finds the object into which the body is decoded, from the row's `body` column: ".",
 * "?.", "Field" or "Field+", each optionally followed by "|words". Returns false if there
 * is no body and none is needed. */
static bool decoding_find_object(struct decoding *d)
{
    struct route_call *c = d->c;
    const char *spec = c->row->body, *words = strchr(spec, '|');
    bool optional = *spec == '?';
    size_t len;

    if (optional && !d->body_n)
        return false;
    spec += optional;
    len = strcspn(spec, "|+");
    d->before = words ? words + 1 : "";
    d->schema = c->method->req;
    d->obj = c->req;
    if (*spec != '.') {
        uint32_t i;
        const struct nomad_field *f = route_field(d->schema, spec, len, &i);
        void *p = (char *)c->req + f->offset;

        d->obj = nm_new_(f->sub, c->a);
        nm_set_bit(c->req, i, true);
        if (f->kind == NM_K_LIST)
            nm_list_push(c->a, p, d->obj);
        else
            *(void **)p = d->obj;
        d->schema = f->sub;
    }
    return true;
}

void route_body(struct route_call *c, route_go *go)
{
    struct decoding *d = NM_GET(c->a, struct decoding);

    d->c = c;
    d->go = go;
    d->format = c->row->flags & ROUTE_JOB ? NM_JSON_CLIENT : NM_JSON_HTTP;
    d->body = http_body(c->r, &d->body_n);
    if (!decoding_find_object(d)) {
        go(c);
        return;
    }
    c->has_body = true;
    if (d->body_n <= NM_DECODE_LOOP_MAX) {
        decoding_run(d);
        decoding_finish(d);
        return;
    }
    http_on_close(c->r, decoding_on_disconnect, d);
    d->work = (struct nm_work){ .run = decoding_run, .done = decoding_on_done, .arg = d };
    net_lane_work(c->ag->loop, NET_LANE_REQUEST, route_tenant(c->r), &d->work);
}

uint64_t route_tenant(struct http_request *r)
{
    return net_lane_tenant(route_token(r), http_peer(r));
}

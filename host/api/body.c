/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the JSON body of a request into the object that the route's row names.
 *
 * A body of more than NM_DECODE_LOOP_MAX bytes is decoded by a worker thread. That thread
 * also applies the client library's defaults to a job, because this work grows with the
 * size of the job. */
#include "api/route.h"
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

/* Appends the error text `what` of a value that does not fit the type `schema`, with the
 * type names of Go. */
static void type_error_write(const struct nomad_schema *schema, const char *what,
                             bool parsed, struct nm_buf *out)
{
    static const char field[] = " into Go struct field ",
                      value[] = " into Go value of type ";
    const char *of = nm_find_text(what, field),
               *type = nm_find_text(what, parsed ? " of type " : value);
    const struct go_type *go_type = NULL;
    size_t n = strlen(schema->name);

    for (size_t i = 0; !parsed && i < NM_COUNT(go_types); i++)
        if (!strcmp(go_types[i].name, schema->name))
            go_type = &go_types[i];
    if (go_type && of && !strncmp(of + strlen(field), schema->name, n) &&
        of[strlen(field) + n] == '.') {
        of += strlen(field);
        nm_buf_printf(out, "%.*s%s%s", (int)(of - what), what, go_type->member,
                      of + n + 1);
        return;
    }
    type = type ? strstr(type, "of type ") + strlen("of type ") : NULL;
    if (type && !strncmp(type, "map[string]*", 12))
        type += 12;
    else if (type)
        type += strspn(type, "[]*");
    if (!type || *type < 'A' || *type > 'Z')
        nm_buf_puts(out, what);
    else if (go_type && !strcmp(type, schema->name))
        nm_buf_printf(out, "%.*s%s", (int)(type - what), what, go_type->whole);
    else /* add the Go package: "api" (client library) or "structs" (server) */
        nm_buf_printf(out, "%.*s%s%s", (int)(type - what), what,
                      parsed ? "api." : "structs.", type);
}

void route_refuse_body(struct http_request *request, const struct nomad_schema *schema,
                       enum nm_json_format format, const char *before, int status,
                       const struct nm_error *error)
{
    struct nm_buf text = { 0 };

    if (!error->http)
        nm_buf_puts(&text, before);
    type_error_write(schema, error->what, format == NM_JSON_CLIENT, &text);
    http_reply_text(request, error->http ? error->http : status, nm_buf_cstr(&text));
    nm_buf_done(&text);
}

#define SHORT_MAX (512u << 10) /* bytes of the body of a small object */

bool route_decode(struct http_request *request, const struct nomad_schema *schema,
                  void *obj, enum nm_json_format format, struct nm_arena *arena,
                  const char *before, int status)
{
    struct nm_error error = { 0 };
    size_t n;
    const char *p = http_body(request, &n);

    if (!n)
        nm_fail(&error, -EINVAL, "Request body is empty");
    else if (n > SHORT_MAX)
        nm_fail_http(&error, 413,
                     "the request body has %zu bytes, at most %u are allowed", n,
                     SHORT_MAX);
    else if (nm_json_decode(schema, obj, p, n, format, arena, &error) == 0)
        return true;
    route_refuse_body(request, schema, format, before, status, &error);
    return false;
}

struct body_decoder {
    struct nm_work work;
    struct route_call *call;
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
    struct body_decoder *decoder = arg;
    int r;

    if (!decoder->body_n)
        r = nm_fail(&decoder->error, -EINVAL, "Request body is empty");
    else
        r = nm_json_decode(decoder->schema, decoder->obj, decoder->body, decoder->body_n,
                           decoder->format, decoder->call->arena, &decoder->error);
    if (r == 0)
        route_job_complete(decoder->call);
}

static void decoding_finish(struct body_decoder *decoder)
{
    if (decoder->error.code)
        route_refuse_body(decoder->call->request, decoder->schema, decoder->format,
                          decoder->before, 400, &decoder->error);
    else
        decoder->go(decoder->call);
}

static void decoding_on_done(void *arg)
{
    struct body_decoder *decoder = arg;

    http_on_close(decoder->call->request, NULL, NULL);
    if (decoder->disconnected)
        http_reply(decoder->call->request, 500, NULL, NULL, 0);
    else
        decoding_finish(decoder);
}

static void decoding_on_disconnect(void *arg)
{
    ((struct body_decoder *)arg)->disconnected = true;
}

/* Finds the object into which the body is decoded, from the row's `body` column: ".",
 * "?.", "Field" or "Field+", each optionally followed by "|words". Returns false if there
 * is no body and none is needed. */
static bool decoding_find_object(struct body_decoder *decoder)
{
    struct route_call *call = decoder->call;
    const char *spec = call->row->body, *words = strchr(spec, '|');
    bool optional = *spec == '?';
    size_t len;

    if (optional && !decoder->body_n)
        return false;
    spec += optional;
    len = strcspn(spec, "|+");
    decoder->before = words ? words + 1 : "";
    decoder->schema = call->method->req;
    decoder->obj = call->req;
    if (*spec != '.') {
        uint32_t i;
        const struct nomad_field *field = route_field(decoder->schema, spec, len, &i);
        void *p = (char *)call->req + field->offset;

        decoder->obj = nm_new_(field->sub, call->arena);
        nm_set_bit(call->req, i, true);
        if (field->kind == NM_K_LIST)
            nm_list_push(call->arena, p, decoder->obj);
        else
            *(void **)p = decoder->obj;
        decoder->schema = field->sub;
    }
    return true;
}

void route_body(struct route_call *call, route_go *go)
{
    struct body_decoder *decoder = NM_GET(call->arena, struct body_decoder);

    decoder->call = call;
    decoder->go = go;
    decoder->format = call->row->flags & ROUTE_JOB ? NM_JSON_CLIENT : NM_JSON_HTTP;
    decoder->body = http_body(call->request, &decoder->body_n);
    if (!decoding_find_object(decoder)) {
        go(call);
        return;
    }
    call->has_body = true;
    if (decoder->body_n <= NM_DECODE_LOOP_MAX) {
        decoding_run(decoder);
        decoding_finish(decoder);
        return;
    }
    http_on_close(call->request, decoding_on_disconnect, decoder);
    decoder->work =
        (struct nm_work){ .run = decoding_run, .done = decoding_on_done, .arg = decoder };
    net_lane_work(call->api->loop, NET_LANE_REQUEST, route_tenant(call->request),
                  &decoder->work);
}

uint64_t route_tenant(struct http_request *request)
{
    return net_lane_tenant(route_token(request), http_peer(request));
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Maps HTTP requests to RPC methods, according to the rows of routes.tbl.h.
 *
 *   request -> request object of the method: body, path, arguments, options
 *           -> rpc_call -> response -> headers, the part that the row names, JSON
 *
 * If the client disconnects, its call is canceled. Methods of nodes are called in this
 * process if it has a client, else through the servers. */
#include "api/route.h"
#include "model/model.h"
#include "store/store.h"

#include <strings.h>

static const struct route_row rows[] = {
#define NOMETA ROUTE_NOMETA
#define INDEX ROUTE_INDEX
#define META ROUTE_META
#define JOB ROUTE_JOB
#define NODEARG ROUTE_NODEARG
#define CORS ROUTE_CORS
#define VARS ROUTE_VARS
#define ONE ROUTE_ONE
#define NODEQ ROUTE_NODEQ
#define ANYREGION ROUTE_ANYREGION
#define R(m, p, id, fl, args_, body_, ans, miss, prep, fin)                              \
    { .methods = #m,                                                                     \
      .pattern = p,                                                                      \
      .rpc = RPC_##id,                                                                   \
      .flags = fl,                                                                       \
      .args = args_,                                                                     \
      .body = body_,                                                                     \
      .answer = ans,                                                                     \
      .missing = miss,                                                                   \
      .prepare = prep,                                                                   \
      .finish = fin },
#define H(m, p, fn, fl)                                                                  \
    { .methods = #m, .pattern = p, .rpc = -1, .flags = fl, .handler = fn },
#include "api/routes.tbl.h"
#undef R
#undef H
};

/* ---- errors, small values ---------------------------------------------------------- */
bool route_refuse(struct route_call *call, int status, const char *fmt, ...)
{
    char text[2600];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    http_reply_text(call->request, status, text);
    return false;
}

int route_bool(const char *text, bool *ret)
{
    static const char *const yes[] = { "1", "t", "T", "TRUE", "true", "True" };
    static const char *const no[] = { "0", "f", "F", "FALSE", "false", "False" };

    for (size_t i = 0; i < NM_COUNT(yes); i++) {
        if (!strcmp(text, yes[i]) || !strcmp(text, no[i])) {
            *ret = !strcmp(text, yes[i]);
            return 0;
        }
    }
    return -EINVAL;
}

int route_query_bool(struct http_request *request, const char *name, bool *ret)
{
    const char *value = http_query(request, name);

    return value && *value ? route_bool(value, ret) : 0;
}

/* ---- options ----------------------------------------------------------------------- */
/* Returns whether the region exists. An agent that is only a client returns true for
 * every region, because only servers have the list of regions. */
bool route_region_known(const struct api *api, const char *region)
{
    const char *one[1];

    return !api->server || !strcmp(region, api->region) ||
           server_get_region_addresses(api->server, region, one, 1);
}

static bool request_get_region(struct api *api, struct http_request *request,
                               const char **ret)
{
    const char *value = http_query(request, "region");
    const struct route_row *row = http_route_data(request);
    bool about_agent =
        row && row->flags & ROUTE_ANYREGION && nm_empty(http_query(request, "node_id"));

    *ret = value && *value ? value : api->region;
    if (!strcmp(*ret, api->region) || (!about_agent && route_region_known(api, *ret)))
        return true;
    /* Replace an unknown region with this agent's region for ANYREGION routes. Do the
     * same for ACL routes if access control is disabled, because they must report that
     * error first. */
    if (row &&
        (row->flags & ROUTE_ANYREGION ||
         (!api->config->acl->enabled && nm_has_prefix(row->pattern, "/v1/acl/")))) {
        *ret = api->region;
        return true;
    }
    http_reply_text(request, 500, nm_code_text(NM_ENOREGION));
    return false;
}

/* Answers that a query option is invalid. Routes that list variables use a longer
 * message. */
static bool request_refuse_option(struct http_request *request, const char *text)
{
    const struct route_row *row = http_route_data(request);

    http_reply_text(
        request, 400,
        row && row->flags & ROUTE_VARS
            ? nm_arena_printf(http_arena(request), "%sfailed to parse parameters", text)
            : text);
    return false;
}

static bool request_get_paging(struct http_request *request,
                               struct nm_query_options *options)
{
    const char *value = http_query(request, "per_page");

    if (value && *value && nm_parse_i64(value, &options->per_page) < 0)
        return request_refuse_option(
            request, "Expect a number for `per_page` query string parameter");
    options->next_token = nm_s(http_query(request, "next_token"));
    options->filter = nm_s(http_query(request, "filter"));
    value = http_query(request, "reverse");
    options->reverse = value && !strcmp(value, "true");
    return true;
}

static bool request_get_waiting(struct http_request *request,
                                struct nm_query_options *options)
{
    const char *value = http_query(request, "wait");

    if (value && *value && nm_duration_parse(value, &options->max_query_time.ns) < 0)
        return request_refuse_option(request, "Invalid wait time");
    options->max_query_time.ns = NM_MAX(options->max_query_time.ns, 0);
    value = http_query(request, "index");
    if (value && *value && nm_parse_u64(value, &options->min_query_index) < 0)
        return request_refuse_option(request, "Invalid index");
    return true;
}

/* Reads all query options except the region. */
static bool request_get_query_options(struct http_request *request,
                                      struct nm_query_options *options)
{
    const char *value = http_query(request, "stale");

    options->auth_token = route_token(request);
    options->namespace = nm_s(http_query(request, "namespace"));
    options->namespace = *options->namespace ? options->namespace : "default";
    options->prefix = nm_s(http_query(request, "prefix"));
    options->allow_stale = value && !*value;
    if (value && *value && route_bool(value, &options->allow_stale) < 0)
        return request_refuse_option(
            request, "Expect `true` or `false` for `stale` query string parameter");
    return request_get_paging(request, options) && request_get_waiting(request, options);
}

bool route_query_options(struct api *api, struct http_request *request,
                         struct nm_query_options *options)
{
    return request_get_query_options(request, options) &&
           request_get_region(api, request, &options->region);
}

bool route_write_options(struct api *api, struct http_request *request,
                         struct nm_write_options *options)
{
    const char *ns = http_query(request, "namespace");

    options->auth_token = route_token(request);
    options->namespace = ns && *ns ? ns : "default";
    options->idempotency_token = nm_s(http_query(request, "idempotency_token"));
    return request_get_region(api, request, &options->region);
}

bool route_check_options(struct api *api, struct http_request *request)
{
    struct nm_query_options *options = NM_NEW(http_arena(request), nm_query_options);

    (void)api;
    return request_get_query_options(request, options);
}

/* ---- the request object ------------------------------------------------------------ */
const struct nomad_field *route_field(const struct nomad_schema *schema, const char *api,
                                      size_t length, uint32_t *ret_i)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].api && strlen(schema->fields[i].api) == length &&
            !strncmp(schema->fields[i].api, api, length)) {
            *ret_i = i;
            return &schema->fields[i];
        }
    return NULL;
}

static void *object_find_options(const struct nomad_schema *schema, void *obj,
                                 const struct nomad_schema *which)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].kind == NM_K_EMBED && schema->fields[i].sub == which)
            return (char *)obj + schema->fields[i].offset;
    return NULL;
}

/* Returns the address of a request field such as "Fields.Meta", and allocates the missing
 * structs on the path to it. */
static void *request_find_field(const struct route_call *call, const char *path,
                                size_t len, int *ret_kind)
{
    const struct nomad_schema *schema = call->method->req;
    void *obj = call->req;

    for (;;) {
        size_t n = strcspn(path, ".");
        uint32_t i;
        const struct nomad_field *field = route_field(schema, path, NM_MIN(n, len), &i);
        void *p;
        assert(field);
        nm_set_bit(obj, i, true);
        p = (char *)obj + field->offset;
        *ret_kind = field->kind;
        if (n >= len)
            return p;
        if (!*(void **)p)
            *(void **)p = nm_new_(field->sub, call->arena);
        obj = *(void **)p;
        schema = field->sub;
        path += n + 1;
        len -= n + 1;
    }
}

static bool request_refuse_argument(struct route_call *call, const char *name,
                                    const char *value, char kind)
{
    static const char *const go[][2] = { { "bool", "ParseBool" },
                                         { "int", "Atoi" },
                                         { "uint64", "ParseUint" } };
    const char *const *k = go[kind == 'b' ? 0 : kind == 'i' ? 1 : 2];
    bool node = call->row->flags & ROUTE_NODEARG;

    return route_refuse(
        call, node ? 400 : 500,
        "%sFailed to parse value of \"%s\"%s (%s) as a %s: strconv.%s: parsing \"%s\": "
        "invalid syntax",
        node ? "Failed to parse node list fields: " : "", name,
        !strcmp(name, "no_shutdown_delay") && call->row->rpc == RPC_job_deregister ? "q"
                                                                                   : "",
        value, k[0], k[1], value);
}

/* Sets request fields from query parameters, as the row's `arguments` column specifies,
 * for example "purge:b=Purge meta:b=Fields.Meta". */
static bool request_set_arguments(struct route_call *call)
{
    const char *p = call->row->args;

    while (*p) {
        size_t n = strcspn(p, ":"), len;
        const char *name = nm_arena_strn(call->arena, p, n),
                   *value = http_query(call->request, name);
        char kind = p[n + 1];
        void *at;
        int k, r = 0;
        p += n + 3;
        len = strcspn(p, " ");
        if (value && *value) {
            at = request_find_field(call, p, len, &k);
            if (kind == 'b')
                r = route_bool(value, at);
            else if (kind == 'i')
                r = nm_parse_i64(value, at);
            else if (kind == 'u')
                r = nm_parse_u64(value, at);
            else
                *(const char **)at = value;
            if (r < 0)
                return request_refuse_argument(call, name, value, kind);
        }
        p += len + (p[len] == ' ');
    }
    return true;
}

static void request_set_path_fields(struct route_call *call)
{
    const char *p = call->row->pattern;

    while ((p = strchr(p, ':'))) {
        size_t n = strcspn(++p, "/");
        const char *name = nm_arena_strn(call->arena, p, n);
        int kind;
        uint32_t i;
        if (*name != '_' && route_field(call->method->req, name, n, &i))
            *(const char **)request_find_field(call, name, n, &kind) =
                nm_arena_str(call->arena, nm_s(http_param(call->request, name)));
        p += n;
    }
}

/* ---- the answer -------------------------------------------------------------------- */
void route_meta(struct http_request *request, const struct nm_query_meta *meta,
                bool index_only)
{
    char text[32];

    snprintf(text, sizeof text, "%llu", (unsigned long long)meta->index);
    http_set_header(request, "X-Nomad-Index", text);
    if (index_only)
        return;
    http_set_header(request, "X-Nomad-Knownleader",
                    meta->known_leader ? "true" : "false");
    snprintf(text, sizeof text, "%lld",
             (long long)(meta->last_contact.ns / NM_MILLISECOND));
    http_set_header(request, "X-Nomad-Lastcontact", text);
    if (*nm_s(meta->next_token))
        http_set_header(request, "X-Nomad-Nexttoken", meta->next_token);
}

void route_reply(struct http_request *request, const struct nomad_schema *schema,
                 const void *obj)
{
    struct nm_buf out = { 0 };

    nm_json_encode(schema, obj, NM_JSON_HTTP, &out);
    route_reply_json(request, &out);
}

static void response_set_headers(struct route_call *call, void *resp)
{
    const struct nm_query_meta *meta =
        object_find_options(call->method->resp, resp, &nm_query_meta_schema);
    const struct nm_write_meta *write_meta =
        object_find_options(call->method->resp, resp, &nm_write_meta_schema);
    struct nm_query_meta query_meta = { 0 };
    bool write = call->method->mode == RPC_WRITE;

    if (call->row->flags & ROUTE_NOMETA || (!meta && !write_meta))
        return;
    if (meta)
        query_meta = *meta;
    else
        query_meta.index = write_meta->index;
    if (call->row->flags & ROUTE_ONE)
        query_meta.index = NM_MAX(query_meta.index, 1);
    route_meta(call->request, &query_meta,
               call->row->flags & ROUTE_INDEX ||
                   (write && !(call->row->flags & ROUTE_META)));
}

static void route_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct route_call *call = arg;

    call->pending = NULL;
    http_on_close(call->request, NULL, NULL);
    if (error) {
        http_reply_error(call->request, error);
        return;
    }
    response_set_headers(call, resp);
    if (call->row->finish && call->row->finish(call, resp))
        return;
    if (call->row->answer && !*call->row->answer)
        http_reply(call->request, 200, NULL, NULL, 0);
    else
        route_answer(call, resp);
}

static void route_on_disconnect(void *arg)
{
    struct route_call *call = arg;

    if (call->pending)
        rpc_call_cancel(call->pending);
    call->pending = NULL;
    http_reply(call->request, 500, NULL, NULL, 0);
}

struct rpc_pending *route_call_method(struct api *api, struct http_request *request,
                                      enum rpc_method_id id, const void *req,
                                      rpc_local_cb *cb, void *arg)
{
    api->hooks->audit_set_namespace(request, rpc_method(id), req);
    http_count_memory(request);
    return rpc_call_for(http_peer(request), api->caller, id, req, cb, arg);
}

/* Returns a text member of the request by its API name, or NULL if there is none. */
static const char *request_get_member(const struct route_call *call, const char *api)
{
    uint32_t i;
    const struct nomad_field *field =
        route_field(call->method->req, api, strlen(api), &i);

    return field ? *(const char *const *)((const char *)call->req + field->offset) : NULL;
}

static void route_call_row_method(struct route_call *call)
{
    struct rpc_caller *to =
        call->method->mode == RPC_CLIENT
            ? node_lookup_get_caller(call->api, request_get_member(call, "AllocID"),
                                     request_get_member(call, "NodeID"))
            : call->api->caller;

    call->api->hooks->audit_set_namespace(call->request, call->method, call->req);
    http_count_memory(call->request);
    call->pending = rpc_call_for(http_peer(call->request), to, call->method->id,
                                 call->req, route_on_response, call);
}

/* ---- incoming requests ------------------------------------------------------------- */
static void response_set_cors_headers(struct http_request *request)
{
    const char *o = http_header(request, "Origin");

    http_set_header(request, "Vary", "Origin");
    if (o) {
        http_set_header(request, "Access-Control-Allow-Credentials", "true");
        http_set_header(request, "Access-Control-Allow-Origin", "*");
    }
}

/* Completes the request after its body was read, from the URL and the headers, and calls
 * the method. */
static void route_serve_decoded(struct route_call *call)
{
    struct nm_query_options *options =
        object_find_options(call->method->req, call->req, &nm_query_options_schema);
    struct nm_write_options *write_options =
        object_find_options(call->method->req, call->req, &nm_write_options_schema);

    if ((options && !route_query_options(call->api, call->request, options)) ||
        (write_options && !route_write_options(call->api, call->request, write_options)))
        return;
    if (call->row->prepare && !call->row->prepare(call))
        return;
    request_set_path_fields(call);
    if (!request_set_arguments(call))
        return;
    http_on_close(call->request, route_on_disconnect, call);
    route_call_row_method(call);
}

void route_serve(struct api *api, struct http_request *request,
                 const struct route_row *row)
{
    struct route_call *call = NM_GET(http_arena(request), struct route_call);

    call->api = api;
    call->request = request;
    call->row = row;
    call->method = rpc_method((enum rpc_method_id)row->rpc);
    call->arena = http_arena(request);
    call->req = nm_new_(call->method->req, call->arena);
    if (row->body)
        route_body(call, route_serve_decoded);
    else
        route_serve_decoded(call);
}

static void request_read_body(struct api *api, struct http_request *request)
{
    (void)api;
    http_read_body(request);
}

void api_admit(struct api *api, struct http_request *request)
{
    if (http_requires_token(request) && !*route_token(request))
        http_reply_text(request, 401, "Unauthorized");
    else
        route_ask(api, request, "ANYTHING", request_read_body);
}

static void route_serve_authenticated(struct api *api, struct http_request *request)
{
    const struct route_row *row = http_route_data(request);

    if (row->flags & ROUTE_CORS)
        response_set_cors_headers(request);
    if (row->handler)
        route_ask(api, request, route_need(api, row), row->handler);
    else
        route_serve(api, request, row);
}

/* ---- the task API ------------------------------------------------------------------ */
/* A request through the API socket of a task. It needs a valid token, also without access
 * control. */
struct route_guard {
    struct api *api;
    struct http_request *request;
    struct rpc_pending *pending;
};

static void guard_on_identity(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_acl_who_am_i_response *who = resp;
    struct route_guard *guard = arg;

    guard->pending = NULL;
    http_on_close(guard->request, NULL, NULL);
    if (error && nm_error_http(error) != 403)
        http_reply_error(guard->request, error);
    else if (error || (!who->identity->acl_token && !who->identity->claims))
        http_reply_text(guard->request, 403, "Forbidden");
    else
        route_serve_authenticated(guard->api, guard->request);
}

static void guard_on_disconnect(void *arg)
{
    struct route_guard *guard = arg;

    rpc_call_cancel(guard->pending);
    http_reply(guard->request, 500, NULL, NULL, 0);
}

static void route_serve_request(struct http_request *request, void *arg)
{
    struct nm_generic_request *generic_request;
    struct route_guard *guard;

    if (!http_requires_token(request)) {
        route_serve_authenticated(arg, request);
        return;
    }
    guard = NM_GET(http_arena(request), struct route_guard);
    generic_request = NM_NEW(http_arena(request), nm_generic_request);
    guard->api = arg;
    guard->request = request;
    generic_request->opt.region = guard->api->region;
    generic_request->opt.auth_token = route_token(request);
    if (!*generic_request->opt.auth_token) {
        http_reply_text(request, 401, "Unauthorized");
        return;
    }
    http_on_close(request, guard_on_disconnect, guard);
    guard->pending = rpc_call(guard->api->caller, RPC_acl_who_am_i, generic_request,
                              guard_on_identity, guard);
}

/* Handles an OPTIONS request that is not a CORS preflight. Only routes that accept every
 * HTTP method serve it; other routes reject it. */
static void route_serve_options(struct http_request *request, struct api *api)
{
    const struct route_row *row = http_route_data(request);

    if (!strcmp(row->methods, "ALL"))
        route_serve_request(request, api);
    else
        http_reply_text(request, nm_has_prefix(row->pattern, "/v1/var/") ? 400 : 405,
                        "Invalid method");
}

static void route_serve_preflight(struct http_request *request, void *arg)
{
    const char *o = http_header(request, "Origin"),
               *m = http_header(request, "Access-Control-Request-Method");
    const char *h = http_header(request, "Access-Control-Request-Headers");
    bool var = nm_has_prefix(http_path(request), "/v1/var/");

    if (!o || !m) {
        route_serve_options(request, arg);
        return;
    }
    http_omit_headers(request);
    http_set_header(
        request, "Vary",
        "Origin, Access-Control-Request-Method, Access-Control-Request-Headers");
    if ((!strcmp(m, "GET") || !strcmp(m, "HEAD") ||
         (var && (!strcmp(m, "PUT") || !strcmp(m, "DELETE"))))) {
        http_set_header(request, "Access-Control-Allow-Credentials", "true");
        if (h)
            http_set_header(request, "Access-Control-Allow-Headers", h);
        http_set_header(request, "Access-Control-Allow-Methods", m);
        http_set_header(request, "Access-Control-Allow-Origin", "*");
    }
    http_reply(request, 204, NULL, NULL, 0);
}

/* Rejects an HTTP method that a CORS route does not support. The answer has CORS headers,
 * like all answers of these routes. */
static void route_refuse_method(struct http_request *request, void *arg)
{
    (void)arg;
    response_set_cors_headers(request);
    http_reply_text(request, 405, "Invalid method");
}

#define D(name)                                                                          \
    void delegate_##name(struct api *api, struct http_request *request)                  \
    {                                                                                    \
        api->hooks->name(api->agent, request);                                           \
    }
#include "api/delegated.tbl.h"
#undef D

int api_get_method(struct http_request *request)
{
    const struct route_row *row = http_route_data(request);

    return row ? row->rpc : -1;
}

void api_register_routes(struct api *api, struct http_server *http)
{
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        const struct route_row *row = &rows[i];
        const char *m = row->methods;
        if (row->flags & ROUTE_CORS)
            http_route_with(http, "OPTIONS", row->pattern, route_serve_preflight, api,
                            row);
        if (!strcmp(m, "ALL")) {
            http_route_with(http, NULL, row->pattern, route_serve_request, api, row);
        } else if (!strcmp(m, "PUT")) {
            http_route_with(http, "PUT", row->pattern, route_serve_request, api, row);
            http_route_with(http, "POST", row->pattern, route_serve_request, api, row);
        } else {
            http_route_with(http, !strcmp(m, "PUT_ONLY") ? "PUT" : m, row->pattern,
                            route_serve_request, api, row);
        }
    }
    /* Register these fallbacks after the other routes with the same pattern. */
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].flags & ROUTE_CORS)
            http_route_with(http, NULL, rows[i].pattern, route_refuse_method, api,
                            &rows[i]);
}

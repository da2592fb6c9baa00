/* SPDX-License-Identifier: Apache-2.0 */
/* Routes of access control: /v1/acl/... and the methods ACL.*. */
#include "api/route.h"
#include "model/model.h"

#include <strings.h>

/* Kinds of objects below /v1/acl/<kind>/. */
static const struct access_item {
    const char *prefix, *key, *missing, *mismatch;
} items[] = {
    { "/v1/acl/policy/", "Name", "Missing Policy Name",
      "ACL policy name does not match request path" },
    { "/v1/acl/token/", "AccessorID", "Missing Token Accessor",
      "ACL token accessor does not match request path" },
    { "/v1/acl/role/name/", "Name", "missing ACL role name", "" },
    { "/v1/acl/role/", "ID", "missing ACL role ID",
      "ACL role ID does not match request path" },
    { "/v1/acl/auth-method/", "Name", "missing ACL auth-method name",
      "ACL auth-method name does not match request path" },
    { "/v1/acl/binding-rule/", "ID", "missing ACL binding rule ID",
      "ACL binding rule ID does not match request path" },
};

static const struct access_item *acl_item_find(const char *pattern)
{
    size_t i = 0;

    while (!nm_has_prefix(pattern, items[i].prefix))
        i++;
    return &items[i];
}

static const char *object_get_text(const struct nomad_schema *schema, const void *obj,
                                   const char *api)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (!strcmp(nm_s(schema->fields[i].api), api))
            return nm_s(
                *(const char *const *)((const char *)obj + schema->fields[i].offset));
    return "";
}

/* Writes the caller's address into a login, so that the leader can recognize a flood. */
bool prepare_login(struct route_call *call)
{
    static const char name[] = "CallerAddress";
    uint32_t index;
    const struct nomad_field *field =
        route_field(call->method->req, name, strlen(name), &index);
    void *member = (char *)call->req + field->offset;

    *(const char **)member = nm_arena_str(call->arena, http_peer(call->request));
    return true;
}

/* Copies the ID in the URL path into the request or, if the body contains an object,
 * checks that the object has this ID. */
bool prepare_acl_item(struct route_call *call)
{
    const struct access_item *item = acl_item_find(call->row->pattern);
    const struct nomad_field *field = &call->method->req->fields[0];
    void *p = (char *)call->req + field->offset;
    const char *id = http_param(call->request, "_ID");

    if (!*id)
        return route_refuse(call, 400, "%s", item->missing);
    if (field->kind == NOMAD_STRING)
        *(const char **)p = id;
    else if (field->kind == NOMAD_STRINGS)
        nm_strings_push(call->arena, p, id);
    else if (strcmp(object_get_text(field->sub, ((const nm_list *)p)->v[0], item->key),
                    id))
        return route_refuse(call, 400, "%s", item->mismatch);
    return true;
}

/* Answers with only the first object of the list in the response. */
bool finish_acl_first(struct route_call *call, void *resp)
{
    const struct nomad_field *field = &call->method->resp->fields[0];
    const nm_list *l = (const nm_list *)((const char *)resp + field->offset);

    route_reply(call->request, field->sub, l->v[0]);
    return true;
}

/* Answers with the caller's token. Workloads and nodes have none. */
bool finish_self(struct route_call *call, void *resp)
{
    const struct nm_acl_who_am_i_response *response = resp;

    if (response->identity->acl_token)
        route_reply(call->request, &nm_acl_token_schema, response->identity->acl_token);
    else
        http_reply_text(call->request, 404, "ACL token not found");
    return true;
}

/* Answers null for a workload without policies. */
bool finish_own_policies(struct route_call *call, void *resp)
{
    const struct nm_acl_policy_list_response *response = resp;

    if (response->policies.v)
        return false;
    http_reply(call->request, 200, "application/json", "null", 4);
    return true;
}

/* ---- rights that routes require ---------------------------------------------------- */
static const struct route_right {
    route_handler *fn;
    const char *need;
    bool needs_leader;
} rights[] = {
#define A(handler, need) { handler, #need, false },
#define L(handler, need) { handler, #need, true },
#include "api/access.tbl.h"
#undef A
#undef L
};

static const struct route_right *route_get_right(const struct route_row *row)
{
    static const struct route_right unlisted = { .need = "MANAGEMENT" };

    for (size_t i = 0; row && i < NM_COUNT(rights); i++)
        if (rights[i].fn == row->handler)
            return &rights[i];
    return &unlisted;
}

const char *route_need(const struct api *api, const struct route_row *row)
{
    if (row->handler == delegate_metrics && !api->config->telemetry->require_token)
        return "NONE";
    return route_get_right(row)->need;
}

/* Returns true if this agent itself performs a request that requires a right. Only the
 * listed handlers send such a request to the region that it names. */
static bool request_is_local(const struct api *api, struct http_request *request)
{
    const struct route_row *row = http_route_data(request);

    if (!row || !row->handler || nm_streq(route_need(api, row), "NONE"))
        return false;
    if (row->handler == agent_host)
        return nm_empty(http_query(request, "node_id")) &&
               nm_empty(http_query(request, "server_id"));
    return row->handler != agent_monitor && row->handler != monitor_export &&
           row->handler != agent_pprof && row->handler != agent_cmdline;
}

struct access_request {
    struct api *api;
    struct http_request *request;
    struct rpc_pending *pending;
    void (*go)(struct api *api, struct http_request *request);
};

static void right_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct access_request *request = arg;

    (void)resp;
    http_on_close(request->request, NULL, NULL);
    if (!error)
        request->go(request->api, request->request);
    else if (nm_error_http(error) == 403 || rpc_error_is_unanswered(error))
        http_reply_error(request->request, error);
    else
        http_reply_text(request->request, nm_error_http(error),
                        nm_arena_printf(http_arena(request->request),
                                        "ACL token not found or invalid "
                                        "workload identity: %s",
                                        error->what));
}

static void right_on_disconnect(void *arg)
{
    struct access_request *request = arg;

    rpc_call_cancel(request->pending);
    http_reply(request->request, 500, NULL, NULL, 0);
}

void route_ask(struct api *api, struct http_request *request, const char *need,
               void (*go)(struct api *api, struct http_request *request))
{
    struct nm_acl_allows_request *req;
    struct access_request *access_request;

    if (!api->config->acl->enabled || !strcmp(need, "NONE")) {
        go(api, request);
        return;
    }
    req = NM_NEW(http_arena(request), nm_acl_allows_request);
    req->need = need;
    req->alloc_id = nm_s(http_param(request, "AllocID"));
    req->node_pool = nm_s(http_query(request, "node_pool"));
    if (!route_query_options(api, request, &req->opt))
        return;
    if (request_is_local(api, request)) /* a token of another region has no rights here */
        req->opt.region = api->region;
    req->opt.min_query_index = 0;
    req->opt.allow_stale = !route_get_right(http_route_data(request))->needs_leader;
    access_request = NM_GET(http_arena(request), struct access_request);
    *access_request = (struct access_request){ .api = api, .request = request, .go = go };
    http_on_close(request, right_on_disconnect, access_request);
    access_request->pending =
        rpc_call(api->caller, RPC_acl_allows, req, right_on_answer, access_request);
}

/* Answers with the OIDC discovery document, with which other services find the keys of
 * workload identities. */
bool finish_oidc(struct route_call *call, void *resp)
{
    const char *issuer = ((const struct nm_keyring_get_config_response *)resp)->issuer,
               *uri;
    struct nm_buf out = { 0 };

    if (nm_empty(issuer))
        return !route_refuse(call, 404, "OIDC Discovery endpoint disabled");
    uri = nm_arena_printf(call->arena, "%s%s.well-known/jwks.json", issuer,
                          nm_has_suffix(issuer, "/") ? "" : "/");
    nm_buf_puts(
        &out,
        "{\"id_token_signing_alg_values_supported\":[\"RS256\",\"EdDSA\"],\"issuer\":");
    nm_json_string(&out, issuer, strlen(issuer));
    nm_buf_puts(&out, ",\"jwks_uri\":");
    nm_json_string(&out, uri, strlen(uri));
    nm_buf_puts(&out, ",\"response_types_supported\":[\"code\"],\"subject_types_"
                      "supported\":[\"public\"]}");
    route_reply_json(call->request, &out);
    return true;
}

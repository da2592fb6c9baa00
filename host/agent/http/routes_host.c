/* SPDX-License-Identifier: Apache-2.0 */
/* Routes about the machine and the process of this agent or another one. */
#include "agent/http/route.h"

/* Checks that debugging is allowed: with access control the rights decide, otherwise
 * enable_debug must be set. Paths below /debug always require enable_debug. */
static bool debug_check_allowed(struct agent *ag, struct http_request *r)
{
    bool bare = nm_has_prefix(http_path(r), "/debug/");
    bool ok = ag->cfg->enable_debug || (ag->cfg->acl->enabled && !bare);

    if (bare) {
        http_omit_headers(
            r); /* Nomad serves these with Go's own handler, without configured headers */
        http_set_header(r, "X-Content-Type-Options", "nosniff");
    }
    if (!ok && bare)
        http_reply(r, 404, NULL, NULL, 0);
    else if (!ok)
        http_reply_text(r, 403, nm_code_text(NM_EDENIED));
    return ok;
}

/* Reads the target agent from ?node_id and ?server_id. If both are set, answers the
 * request with the error `both` and returns false. */
static bool request_get_target(struct http_request *r, const char *both,
                               const char **ret_node, const char **ret_server)
{
    *ret_node = nm_s(http_query(r, "node_id"));
    *ret_server = nm_s(http_query(r, "server_id"));
    if (!**ret_node || !**ret_server)
        return true;
    http_reply_text(r, 400, both);
    return false;
}

struct asked {
    struct http_request *r;
    struct rpc_pending *pending;
};

static void agent_call_on_disconnect(void *arg)
{
    struct asked *k = arg;

    rpc_call_cancel(k->pending);
    http_reply(k->r, 500, NULL, NULL, 0);
}

/* Calls a method of this agent, or of the one that the request names. */
static void agent_call_send(struct agent *ag, struct http_request *r,
                            enum rpc_method_id id, const void *q, const char *node,
                            const char *server, rpc_local_cb *cb)
{
    struct asked *k = NM_GET(http_arena(r), struct asked);

    k->r = r;
    http_on_close(r, agent_call_on_disconnect, k);
    k->pending = rpc_call(*server ? ag->caller : node_lookup_get_caller(ag, NULL, node),
                          id, q, cb, k);
}

/* ---- /v1/agent/host ---------------------------------------------------------------- */
static void agent_call_on_host(const struct nm_error *e, void *resp, void *arg)
{
    struct asked *k = arg;

    http_on_close(k->r, NULL, NULL);
    if (e)
        http_reply_error(k->r, e);
    else
        route_reply(k->r, &nm_host_data_response_schema, resp);
}

void agent_host(struct agent *ag, struct http_request *r)
{
    struct nm_host_data_request *q = NM_NEW(http_arena(r), nm_host_data_request);

    if (!debug_check_allowed(ag, r) ||
        !request_get_target(r, "Can only forward to either client node or server",
                            &q->node_id, &q->server_id) ||
        !route_query_options(ag, r, &q->opt))
        return;
    if (*q->node_id || *q->server_id)
        agent_call_send(ag, r, RPC_agent_host, q, q->node_id, q->server_id,
                        agent_call_on_host);
    else
        route_reply(r, &nm_host_data_schema, host_profile_on_host_call(http_arena(r)));
}

/* ---- the process ------------------------------------------------------------------- */
static void agent_call_on_profile(const struct nm_error *e, void *resp, void *arg)
{
    const struct nm_agent_pprof_response *p = resp;
    struct asked *k = arg;
    const char *type = e ? NULL : nm_map_value(&p->http_headers, "Content-Type");

    http_on_close(k->r, NULL, NULL);
    if (e) {
        http_reply_error(k->r, e);
        return;
    }
    for (uint32_t i = 0; i < p->http_headers.n; i++)
        if (strcmp(p->http_headers.k[i], "Content-Type"))
            http_set_header(k->r, p->http_headers.k[i], p->http_headers.v[i]);
    http_reply(k->r, 200, type ? type : "application/octet-stream", p->payload.p,
               p->payload.n);
}

/* Returns a number such as "?seconds=5"; dflt if it is missing or invalid. */
static int64_t request_get_int(struct http_request *r, const char *name, int64_t dflt)
{
    const char *v = nm_s(http_query(r, name));
    int64_t n;

    return nm_parse_i64(v, &n) < 0 ? dflt : n;
}

static void agent_get_profile(struct agent *ag, struct http_request *r, const char *type,
                              const char *name)
{
    struct nm_agent_pprof_request *q = NM_NEW(http_arena(r), nm_agent_pprof_request);

    if (!debug_check_allowed(ag, r) ||
        !request_get_target(r, "Cannot target node and server simultaneously",
                            &q->node_id, &q->server_id) ||
        !route_query_options(ag, r, &q->opt))
        return;
    q->req_type = type;
    q->profile = name;
    q->seconds = request_get_int(r, "seconds", 1);
    q->debug = request_get_int(r, "debug", 0);
    q->gc = request_get_int(r, "gc", 0);
    agent_call_send(ag, r, RPC_agent_profile, q, q->node_id, q->server_id,
                    agent_call_on_profile);
}

void agent_cmdline(struct agent *ag, struct http_request *r)
{
    agent_get_profile(ag, r, "cmdline", "");
}

void debug_cmdline(struct agent *ag, struct http_request *r)
{
    agent_cmdline(ag, r);
}

void agent_pprof(struct agent *ag, struct http_request *r)
{
    const char *name = http_param(r, "Profile");

    agent_get_profile(ag, r,
                      !strcmp(name, "profile") ? "cpu"
                      : !strcmp(name, "trace") ? "trace"
                                               : "lookup",
                      name);
}

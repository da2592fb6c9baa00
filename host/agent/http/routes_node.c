/* SPDX-License-Identifier: Apache-2.0 */
/* Routes of nodes and node pools, and requests that a node answers. */
#include "agent/http/route.h"

/* ---- nodes, pools ------------------------------------------------------------------ */
bool prepare_drain(struct route_call *c)
{
    struct nm_node_update_drain_request *q = c->req;
    struct nm_drain_body *b = NM_NEW(c->a, nm_drain_body);

    if (!route_decode(c->r, &nm_drain_body_schema, b, NM_JSON_CLIENT, c->a, "", 400))
        return false;
    q->mark_eligible = b->mark_eligible;
    q->meta = b->meta;
    if (b->drain_spec) {
        q->drain_strategy = NM_NEW(c->a, nm_drain_strategy);
        q->drain_strategy->deadline = b->drain_spec->deadline;
        q->drain_strategy->ignore_system_jobs = b->drain_spec->ignore_system_jobs;
    }
    return true;
}

bool prepare_pool(struct route_call *c)
{
    struct nm_node_pool_upsert_request *q = c->req;

    if (strcmp(NM_AT(nm_node_pool, q->node_pools, 0)->name, http_param(c->r, "Name")))
        return route_refuse(c, 400, "Node pool name does not match request path");
    return true;
}

bool prepare_pool_delete(struct route_call *c)
{
    struct nm_node_pool_delete_request *q = c->req;

    if (!*http_param(c->r, "Name"))
        return route_refuse(c, 400, "node pool name is empty");
    nm_strings_push(c->a, &q->names, http_param(c->r, "Name"));
    return true;
}

bool refuse_prefix(struct route_call *c)
{
    const char *v = http_query(c->r, "prefix");

    return v && *v ? route_refuse(c, 400, "prefix argument not allowed") : true;
}

/* ---- requests to a node ------------------------------------------------------------ */
bool prepare_restart(struct route_call *c)
{
    struct nm_alloc_restart_request *q = c->req;
    struct nm_alloc_restart_body *b = NM_NEW(c->a, nm_alloc_restart_body);
    size_t n;

    http_body(c->r, &n);
    if (n && !route_decode(c->r, &nm_alloc_restart_body_schema, b, NM_JSON_HTTP, c->a, "",
                           500))
        return false;
    q->task_name = b->task_name;
    q->all_tasks = b->all_tasks;
    if (q->all_tasks && *q->task_name)
        return route_refuse(c, 500, "task name cannot be set when restarting all tasks");
    return true;
}

/* Translates the state names of the HTTP API ("pause") to those of the RPC
 * ("force_pause"). */
bool prepare_pause(struct route_call *c)
{
    static const char *const names[][2] = { { "pause", "force_pause" },
                                            { "run", "force_run" },
                                            { "scheduled", "schedule_resume" } };
    struct nm_alloc_pause_request *q = c->req;
    struct nm_alloc_pause_body *b = NM_NEW(c->a, nm_alloc_pause_body);
    size_t n;

    http_body(c->r, &n);
    if (n &&
        !route_decode(c->r, &nm_alloc_pause_body_schema, b, NM_JSON_HTTP, c->a, "", 500))
        return false;
    q->task = b->task;
    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(b->schedule_state, names[i][0]))
            q->schedule_state = names[i][1];
    return !nm_empty(q->schedule_state) ||
           route_refuse(c, 400, "Not a valid task schedule state");
}

/* Sets *id to the node in ?node_id or, without this parameter, to the agent's own node.
 */
static bool request_set_node(struct route_call *c, const char **id)
{
    const char *v = http_query(c->r, "node_id");

    if (v && *v)
        *id = v;
    if (**id)
        return true;
    if (!c->ag->client)
        return route_refuse(c, 400, "No local Node and node_id not provided");
    *id = client_node_id(c->ag->client);
    return true;
}

bool prepare_node(struct route_call *c)
{
    uint32_t i;

    for (i = 0; strcmp(nm_s(c->method->req->fields[i].api), "NodeID"); i++)
        ;
    return request_set_node(
        c, (const char **)((char *)c->req + c->method->req->fields[i].offset));
}

bool prepare_identity(struct route_call *c)
{
    const char *asked = c->row->rpc == RPC_node_identity_renew
                            ? ((const struct nm_node_identity_renew_req *)c->req)->node_id
                            : "";

    if (!c->ag->client && !*asked && !*nm_s(http_query(c->r, "node_id")))
        return route_refuse(c, 400, "no local Node and node_id not provided");
    return prepare_node(c);
}

bool finish_identity(struct route_call *c, void *resp)
{
    (void)resp;
    http_reply(c->r, 200, "application/json", "{}", 2);
    return true;
}

static bool text_is_dotted_identifier(const char *s)
{
    bool start = true;

    for (; *s; s++) {
        bool letter = (*s >= 'a' && *s <= 'z') || (*s >= 'A' && *s <= 'Z') || *s == '_';
        if (*s == '.') {
            if (start)
                return false;
            start = true;
            continue;
        }
        if (!letter && (start || !((*s >= '0' && *s <= '9') || *s == '-')))
            return false;
        start = false;
    }
    return !start;
}

bool prepare_meta(struct route_call *c)
{
    struct nm_node_meta_apply_request *q = c->req;

    if (!q->meta || q->meta->type != NM_MAP || !q->meta->n)
        return route_refuse(c, 400, "missing required Meta object");
    for (size_t i = 0; i < q->meta->n; i++)
        if (!text_is_dotted_identifier(q->meta->k[i]))
            return route_refuse(
                c, 400,
                "\"%s\" is invalid; metadata keys must be valid dotted hcl identifiers",
                q->meta->k[i]);
    return request_set_node(c, &q->node_id);
}

static bool request_check_alloc(struct route_call *c)
{
    if (*nm_s(http_param(c->r, "AllocID")))
        return true;
    return route_refuse(c, 400, "must provide a valid alloc id");
}

bool prepare_ls(struct route_call *c)
{
    struct nm_fs_list_request *q = c->req;
    const char *v = http_query(c->r, "path");

    q->path = v && *v ? v : "/";
    return request_check_alloc(c);
}

bool prepare_stat(struct route_call *c)
{
    const char *v = http_query(c->r, "path");

    if (!request_check_alloc(c))
        return false;
    return v && *v ? true : route_refuse(c, 400, "must provide a file name");
}

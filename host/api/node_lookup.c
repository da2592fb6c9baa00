/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the node that a request is about, so that servers can forward the RPC to that
 * node (rpc_set_node_lookup). Error messages are Nomad's, which differ between methods.
 */
#include "api/route.h"
#include "model/model.h"
#include "store/store.h"

static const char *request_get_text(const struct nomad_schema *schema, const void *req,
                                    const char *api)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].kind == NM_K_STRING && nm_streq(schema->fields[i].api, api))
            return *(const char *const *)((const char *)req + schema->fields[i].offset);
    return NULL;
}

static bool node_is_local(const struct api *api, const char *node)
{
    return api->client && !strcmp(node, client_node_id(api->client));
}

static int alloc_find_node(const struct api *api, const char *id, const char **ret,
                           struct nm_error *error)
{
    const struct nm_alloc *alloc;

    if (strlen(id) != NM_UUID_LEN)
        return nm_fail_http(
            error, 500, "alloc lookup failed: index error: UUID must be 36 characters");
    alloc = store_alloc(server_store(api->server), id);
    if (!alloc)
        return nm_fail_http(error, 404, "Unknown allocation \"%s\"", id);
    *ret = node_is_local(api, alloc->node_id) ? NULL : alloc->node_id;
    return 0;
}

static int node_check_exists(const struct api *api, const struct rpc_method *method,
                             const char *id, const char **ret, struct nm_error *error)
{
    bool raw = method->id == RPC_agent_monitor || method->id == RPC_agent_monitor_export;

    if (strlen(id) != NM_UUID_LEN)
        return nm_fail_http(
            error, 500, "%snode lookup failed: index error: UUID must be 36 characters",
            raw ? "RPC Error:: 500," : "");
    if (!store_node(server_store(api->server), id)) {
        if (raw)
            return nm_fail_http(error, 500, "RPC Error:: 404,Unknown node \"%s\"", id);
        return method->id == RPC_client_stats || method->id == RPC_agent_host ||
                       method->id == RPC_agent_profile || method->id == RPC_agent_plugins
                   ? nm_fail_http(error, 404, "Unknown node \"%s\"", id)
                   : nm_fail_http(error, 500, "Unknown node %s", id);
    }
    *ret = node_is_local(api, id) ? NULL : id;
    return 0;
}

static int request_find_node(const struct rpc_method *method, const void *req,
                             const char **ret, struct nm_error *error, void *arg)
{
    const char *id = request_get_text(method->req, req, "AllocID");

    if (id)
        return alloc_find_node(arg, id, ret, error);
    id = request_get_text(method->req, req, "NodeID");
    if (method->id == RPC_allocations_validate) {
        const nm_list *allocs = &((const struct nm_alloc_update_request *)req)->alloc;

        id = allocs->n ? NM_AT(nm_alloc, *allocs, 0)->node_id : NULL;
    }
    return nm_empty(id) ? 0 : node_check_exists(arg, method, id, ret, error);
}

void api_register_node_lookup(struct api *api, struct rpc_server *rpc)
{
    rpc_set_node_lookup(rpc, request_find_node, api);
}

/* Returns true if the allocation is on this node, or the client has yet to restore it. */
static bool alloc_is_here(const struct api *api, const char *alloc_id)
{
    return client_has_alloc(api->client, alloc_id) ||
           client_awaits_alloc(api->client, alloc_id);
}

struct rpc_caller *node_lookup_get_caller(struct api *api, const char *alloc_id,
                                          const char *node_id)
{
    bool here = api->client && !api->server &&
                (alloc_id ? alloc_is_here(api, alloc_id)
                          : nm_empty(node_id) || node_is_local(api, node_id));

    return here ? api->local_caller : api->caller;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Routes of allocations, evaluations and deployments. */
#include "api/route.h"

/* ---- allocations, evaluations, deployments ----------------------------------------- */
bool prepare_allocs(struct route_call *call)
{
    struct nm_alloc_list_request *request = call->req;

    request->fields = NM_NEW(call->arena, nm_alloc_stub_fields);
    request->fields->task_states = true;
    return true;
}

bool prepare_eval_delete(struct route_call *call)
{
    const struct nm_eval_delete_request *request = call->req;

    if (request->eval_ids.n && *request->filter)
        return route_refuse(call, 400, "evals cannot be deleted by both ID and filter");
    if (!request->eval_ids.n && !*request->filter)
        return route_refuse(call, 400, "evals must be deleted by either ID or filter");
    return true;
}

bool prepare_deployment(struct route_call *call)
{
    static const uint16_t any_offset =
        offsetof(struct nm_deployment_pause_request, deployment_id);
    const char *id;

    static_assert(
        offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_promote_request, deployment_id) &&
            offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_unblock_request, deployment_id) &&
            offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_alloc_health_request, deployment_id),
        "the deployment's id stands first in all of them");
    id = *(const char *const *)((const char *)call->req + any_offset);
    if (!*id)
        return route_refuse(call, 400, "DeploymentID must be specified");
    if (strcmp(id, http_param(call->request, "DeploymentID")))
        return route_refuse(call, 400, "Deployment ID does not match");
    return true;
}

/* ---- resources of an allocation ---------------------------------------------------- */
/* Returns the resources with a null lifecycle added for each task without a lifecycle.
 * The Raft log does not store these null entries. */
static struct nm_allocated_resources *
resources_add_lifecycles(struct nm_arena *arena,
                         const struct nm_allocated_resources *from)
{
    struct nm_allocated_resources *resources =
        NM_SHALLOW(arena, nm_allocated_resources, from);

    resources->task_lifecycles = (nm_dict){ 0 };
    for (uint32_t i = 0; i < from->tasks.n; i++)
        nm_dict_put(arena, &resources->task_lifecycles, from->tasks.k[i],
                    nm_dict_get(&from->task_lifecycles, from->tasks.k[i]));
    return resources;
}

bool finish_alloc(struct route_call *call, void *resp)
{
    struct nm_single_alloc_response *response = resp;

    (void)call;
    if (response->alloc && response->alloc->allocated_resources) {
        /* Allocate in the response's arena. It keeps the request's arena alive, so the
         * request's arena must not refer back to it. */
        response->alloc = NM_SHALLOW(nm_arena_of(resp), nm_alloc, response->alloc);
        response->alloc->allocated_resources = resources_add_lifecycles(
            nm_arena_of(resp), response->alloc->allocated_resources);
    }
    return false;
}

/* Adds the null lifecycles to each allocation of the list. Other answers can share the
 * rows, so changed rows are copied into a new list. */
bool finish_allocs(struct route_call *call, void *resp)
{
    struct nm_alloc_list_response *response = resp;
    struct nm_arena *arena = nm_arena_of(resp);
    void **rows = NM_GET_N(arena, response->allocations.n + 1, void *);

    (void)call;
    for (uint32_t i = 0; i < response->allocations.n; i++) {
        struct nm_alloc_list_stub *stub = response->allocations.v[i];

        rows[i] = stub;
        if (!stub->allocated_resources)
            continue;
        rows[i] = stub = NM_SHALLOW(arena, nm_alloc_list_stub, stub);
        stub->allocated_resources =
            resources_add_lifecycles(arena, stub->allocated_resources);
    }
    if (response->allocations.v)
        response->allocations.v = rows;
    return false;
}

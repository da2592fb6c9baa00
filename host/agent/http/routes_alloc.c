/* SPDX-License-Identifier: Apache-2.0 */
/* Routes of allocations, evaluations and deployments. */
#include "agent/http/route.h"

/* ---- allocations, evaluations, deployments ----------------------------------------- */
bool prepare_allocs(struct route_call *c)
{
    struct nm_alloc_list_request *q = c->req;

    q->fields = NM_NEW(c->a, nm_alloc_stub_fields);
    q->fields->task_states = true;
    return true;
}

bool prepare_eval_delete(struct route_call *c)
{
    const struct nm_eval_delete_request *q = c->req;

    if (q->eval_ids.n && *q->filter)
        return route_refuse(c, 400, "evals cannot be deleted by both ID and filter");
    if (!q->eval_ids.n && !*q->filter)
        return route_refuse(c, 400, "evals must be deleted by either ID or filter");
    return true;
}

bool prepare_deployment(struct route_call *c)
{
    static const uint16_t any_offset =
        offsetof(struct nm_deployment_pause_request, deployment_id);
    const char *id;

    _Static_assert(
        offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_promote_request, deployment_id) &&
            offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_unblock_request, deployment_id) &&
            offsetof(struct nm_deployment_pause_request, deployment_id) ==
                offsetof(struct nm_deployment_alloc_health_request, deployment_id),
        "the deployment's id stands first in all of them");
    id = *(const char *const *)((const char *)c->req + any_offset);
    if (!*id)
        return route_refuse(c, 400, "DeploymentID must be specified");
    if (strcmp(id, http_param(c->r, "DeploymentID")))
        return route_refuse(c, 400, "Deployment ID does not match");
    return true;
}

/* ---- resources of an allocation ---------------------------------------------------- */
/* Returns the resources with a null lifecycle added for each task without a lifecycle.
 * The Raft log does not store these null entries. */
static struct nm_allocated_resources *
resources_add_lifecycles(struct nm_arena *a, const struct nm_allocated_resources *from)
{
    struct nm_allocated_resources *r = NM_SHALLOW(a, nm_allocated_resources, from);

    r->task_lifecycles = (nm_dict){ 0 };
    for (uint32_t i = 0; i < from->tasks.n; i++)
        nm_dict_put(a, &r->task_lifecycles, from->tasks.k[i],
                    nm_dict_get(&from->task_lifecycles, from->tasks.k[i]));
    return r;
}

bool finish_alloc(struct route_call *c, void *resp)
{
    struct nm_single_alloc_response *s = resp;

    (void)c;
    if (s->alloc && s->alloc->allocated_resources) {
        /* Allocate in the response's arena. It keeps the request's arena alive, so the
         * request's arena must not refer back to it. */
        s->alloc = NM_SHALLOW(nm_arena_of(resp), nm_alloc, s->alloc);
        s->alloc->allocated_resources =
            resources_add_lifecycles(nm_arena_of(resp), s->alloc->allocated_resources);
    }
    return false;
}

/* Adds the null lifecycles to each allocation of the list. Other answers can share the
 * rows, so changed rows are copied into a new list. */
bool finish_allocs(struct route_call *c, void *resp)
{
    struct nm_alloc_list_response *l = resp;
    struct nm_arena *a = nm_arena_of(resp);
    void **rows = NM_GET_N(a, l->allocations.n + 1, void *);

    (void)c;
    for (uint32_t i = 0; i < l->allocations.n; i++) {
        struct nm_alloc_list_stub *s = l->allocations.v[i];

        rows[i] = s;
        if (!s->allocated_resources)
            continue;
        rows[i] = s = NM_SHALLOW(a, nm_alloc_list_stub, s);
        s->allocated_resources = resources_add_lifecycles(a, s->allocated_resources);
    }
    if (l->allocations.v)
        l->allocations.v = rows;
    return false;
}

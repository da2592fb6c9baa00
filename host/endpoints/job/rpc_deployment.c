/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Deployment.*, with which users read and change deployments
 * (docs/internals/servers.md, "Deployments"). Automatic changes are in
 * server/deployment/deploy.c. */
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/internal.h"

/* ---- reads ------------------------------------------------------------------------- */

static bool deployment_is_listed(struct endpoint_page *page, const void *row)
{
    return endpoint_ns_is_listed(page->call,
                                 ((const struct nm_deployment *)row)->namespace);
}

static void deployment_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_deployment_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->deployments,
                 endpoint_keep(page->call, row));
}

static int deployment_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_deployment_list_response *response = call->resp;
    bool prefix = !nm_empty(call->options->prefix);
    struct endpoint_page page = {
        .call = call,
        .it = prefix ? store_deployments(endpoint_store(call), call->options->prefix)
                     : store_deployments_by_create(endpoint_store(call)),
        .schema = &nm_deployment_schema,
        .keep = deployment_is_listed,
        .add = deployment_add_to_list,
    };

    if (!endpoint_check_uuid_prefix(call->options->prefix, NULL, error))
        return error->code;
    response->deployments = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_of_table(call, STORE_DEPLOYMENTS);
    return endpoint_page_run(&page, error);
}

static void deployment_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_DEPLOYMENTS);
}

static void deployment_list(struct endpoint_call *call)
{
    struct nm_deployment_list_response *response = call->resp;

    endpoint_read(call, &response->meta, deployment_watch_list, deployment_run_list);
}

static void deployment_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_deployment_specific_request *in = call->req;

    if (store_deployment(endpoint_store(call), in->deployment_id))
        store_watch_key(watch, STORE_BY_DEPLOYMENTS, in->deployment_id, NULL);
    else
        store_watch_table(watch, STORE_DEPLOYMENTS);
}

static int deployment_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_deployment_specific_request *in = call->req;
    struct nm_single_deployment_response *response = call->resp;
    const struct nm_deployment *deployment;

    if (!endpoint_check_uuid(in->deployment_id, "deployment", error))
        return error->code;
    deployment = store_deployment(endpoint_store(call), in->deployment_id);
    if (deployment && !endpoint_may_see(call, deployment->namespace))
        deployment = NULL;
    response->deployment = endpoint_keep(call, deployment);
    if (deployment)
        endpoint_set_index(call, deployment->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_DEPLOYMENTS);
    return 0;
}

static void deployment_get(struct endpoint_call *call)
{
    struct nm_single_deployment_response *response = call->resp;

    endpoint_read(call, &response->meta, deployment_watch_get, deployment_run_get);
}

static void deployment_watch_allocations(struct endpoint_call *call,
                                         struct store_watch *watch)
{
    const struct nm_deployment_specific_request *in = call->req;

    store_watch_key(watch, STORE_ALLOCS_BY_DEPLOYMENT, in->deployment_id, NULL);
}

static int deployment_run_allocations(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_deployment_specific_request *in = call->req;
    struct nm_deployment_allocations_response *response = call->resp;

    if (!endpoint_check_uuid(in->deployment_id, NULL, error))
        return error->code;
    return endpoint_alloc_stubs(
        call, NULL, store_allocs_by_deployment(endpoint_store(call), in->deployment_id),
        &response->allocations, error);
}

static void deployment_allocations(struct endpoint_call *call)
{
    struct nm_deployment_allocations_response *response = call->resp;

    endpoint_read(call, &response->meta, deployment_watch_allocations,
                  deployment_run_allocations);
}

/* ---- writes ------------------------------------------------------------------------ */

/* Returns the deployment that a write changes. Returns NULL after failing the call if it
 * does not exist or is not active. */
static const struct nm_deployment *
deployment_find_active(struct endpoint_call *call, const char *id, const char *refusal)
{
    const struct nm_deployment *deployment;
    struct nm_error error = { 0 };

    if (nm_empty(id)) {
        endpoint_fail_http(call, 0, "missing deployment ID");
        return NULL;
    }
    if (!endpoint_check_uuid(id, "deployment", &error)) {
        endpoint_fail(call, &error);
        return NULL;
    }
    deployment = store_deployment(endpoint_store(call), id);
    if (!deployment)
        endpoint_fail_http(call, 0, "deployment not found");
    else if (!fsm_deployment_is_active(deployment))
        endpoint_fail_http(call, 0, "%s", refusal);
    else
        return deployment;
    return NULL;
}

/* Answers a write. The ID of its evaluation is already in the response. */
static void deployment_on_updated(struct endpoint_call *call, uint64_t index,
                                  const struct fsm_result *res)
{
    struct nm_deployment_update_response *response = call->resp;

    (void)res;
    response->deployment_modify_index = response->meta.index = index;
    if (!nm_empty(response->eval_id))
        response->eval_create_index = index;
    endpoint_reply(call);
}

static struct nm_eval *deployment_make_eval(struct endpoint_call *call,
                                            const struct nm_deployment *deployment)
{
    struct nm_deployment_update_response *response = call->resp;
    struct nm_eval *eval = deploy_make_eval(call->server, call->arena, deployment);

    response->eval_id = eval->id;
    return eval;
}

static void response_set_reverted_version(struct endpoint_call *call,
                                          const struct nm_job *job)
{
    struct nm_deployment_update_response *response = call->resp;

    if (!job)
        return;
    response->reverted_job_version = job->version;
    NM_SET(nm_deployment_update_response, response, reverted_job_version);
}

static bool deployment_has_auto_revert(const struct nm_deployment *deployment)
{
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        if (NM_AT(nm_deployment_state, deployment->task_groups, i)->auto_revert)
            return true;
    }
    return false;
}

static void deployment_fail(struct endpoint_call *call)
{
    const struct nm_deployment_fail_request *in = call->req;
    const struct nm_deployment *deployment =
        deployment_find_active(call, in->deployment_id, "can't fail terminal deployment");
    struct nm_deployment_status_update_request *req;
    const char *desc = "Deployment marked as failed";

    if (!deployment)
        return;
    req = NM_NEW(call->arena, nm_deployment_status_update_request);
    if (deployment_has_auto_revert(deployment))
        req->job = deploy_rollback(call->server, call->arena, deployment, true, &desc);
    response_set_reverted_version(call, req->job);
    req->deployment_update = deploy_make_status_update(
        call->server, call->arena, deployment, nm_state_text(NM_DEPLOYMENT_FAILED), desc);
    req->eval = deployment_make_eval(call, deployment);
    endpoint_propose(call, FSM_deployment_status, req, deployment_on_updated);
}

static void deployment_pause(struct endpoint_call *call)
{
    const struct nm_deployment_pause_request *in = call->req;
    const struct nm_deployment *deployment =
        deployment_find_active(call, in->deployment_id,
                               in->pause ? "can't pause terminal deployment"
                                         : "can't resume terminal deployment");
    struct nm_deployment_status_update_request *req;

    if (!deployment)
        return;
    req = NM_NEW(call->arena, nm_deployment_status_update_request);
    if (in->pause) {
        req->deployment_update = deploy_make_status_update(
            call->server, call->arena, deployment, nm_state_text(NM_DEPLOYMENT_PAUSED),
            "Deployment is paused");
    } else {
        req->deployment_update = deploy_make_status_update(
            call->server, call->arena, deployment, nm_state_text(NM_DEPLOYMENT_RUNNING),
            "Deployment is running");
        req->eval = deployment_make_eval(call, deployment);
    }
    endpoint_propose(call, FSM_deployment_status, req, deployment_on_updated);
}

/* Returns a canary that has become healthy and no longer works, if its group then has too
 * few. The state machine refuses canaries that were never healthy. */
static const struct nm_alloc *
group_find_broken_canary(struct endpoint_call *call,
                         const struct nm_deployment_state *state)
{
    const struct nm_alloc *broken = NULL;
    int64_t working = 0;

    for (uint32_t i = 0; !state->promoted && i < state->placed_canaries.n; i++) {
        const struct nm_alloc *alloc =
            store_alloc(endpoint_store(call), state->placed_canaries.v[i]);
        const struct nm_task_group *group;

        if (!alloc || sched_alloc_terminal(alloc) || !alloc->deployment_status ||
            !alloc->deployment_status->healthy)
            continue;
        group = sched_group(alloc->job, alloc->task_group);
        if (sched_alloc_works(server_sched(call->server), alloc) ||
            (group && group->update && nm_streq(group->update->health_check, "manual")))
            working++;
        else
            broken = alloc;
    }
    return working < state->desired_canaries ? broken : NULL;
}

static void deployment_promote(struct endpoint_call *call)
{
    const struct nm_deployment_promote_request *in = call->req;
    const struct nm_deployment *deployment = deployment_find_active(
        call, in->deployment_id, "can't promote terminal deployment");
    struct nm_apply_deployment_promote_request *req;

    if (!deployment)
        return;
    for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
        const struct nm_alloc *broken = NULL;

        if (in->all || nm_strings_has(&in->groups, deployment->task_groups.k[i]))
            broken = group_find_broken_canary(call, deployment->task_groups.v[i]);
        if (broken) {
            endpoint_fail_http(
                call, 409,
                "the canary %.8s of group \"%s\" was healthy, but does not work now, or "
                "the leader has no contact to its node. 'nomad job status' shows the "
                "reason; promote "
                "when the canary works again",
                broken->id, broken->task_group);
            return;
        }
    }
    req = NM_NEW(call->arena, nm_apply_deployment_promote_request);
    req->deployment_id = in->deployment_id;
    req->all = in->all;
    req->groups = in->groups;
    req->promoted_at = endpoint_now(call);
    req->eval = deployment_make_eval(call, deployment);
    endpoint_propose(call, FSM_deployment_promote, req, deployment_on_updated);
}

/* Unblocks a deployment. Only the deployments of jobs in several regions can be blocked,
 * while they wait for the other regions. */
static void deployment_unblock(struct endpoint_call *call)
{
    const struct nm_deployment_unblock_request *in = call->req;
    const struct nm_deployment *deployment = deployment_find_active(
        call, in->deployment_id, "can't unblock terminal deployment");
    struct nm_deployment_status_update_request *req;

    if (!deployment)
        return;
    if (!nm_state_is(deployment->status, NM_DEPLOYMENT_BLOCKED)) {
        endpoint_reply(call);
        return;
    }
    req = NM_NEW(call->arena, nm_deployment_status_update_request);
    req->deployment_update = deploy_make_status_update(
        call->server, call->arena, deployment, nm_state_text(NM_DEPLOYMENT_SUCCESSFUL),
        "Deployment completed successfully");
    req->eval = deployment_make_eval(call, deployment);
    endpoint_propose(call, FSM_deployment_status, req, deployment_on_updated);
}

/* ---- setting the health ------------------------------------------------------------ */

static bool allocs_have_auto_revert(struct endpoint_call *call,
                                    const struct nm_deployment *deployment,
                                    const nomad_strings *unhealthy)
{
    for (uint32_t i = 0; i < unhealthy->n; i++) {
        const struct nm_alloc *alloc = store_alloc(endpoint_store(call), unhealthy->v[i]);
        const struct nm_deployment_state *state =
            alloc ? nm_dict_get(&deployment->task_groups, alloc->task_group) : NULL;

        if (state && nm_streq(alloc->deployment_id, deployment->id) && state->auto_revert)
            return true;
    }
    return false;
}

/* Each repetition would make all servers copy the allocation again. */
static nomad_strings ids_remove_duplicates(struct nm_arena *arena,
                                           const nomad_strings *ids)
{
    _cleanup_(nm_places_done) struct nm_places seen = { 0 };
    nomad_strings unique = { 0 };

    for (uint32_t i = 0; i < ids->n; i++)
        if (nm_places_insert(&seen, ids->v[i]))
            nm_strings_push(arena, &unique, ids->v[i]);
    return unique;
}

static void deployment_set_health(struct endpoint_call *call)
{
    const struct nm_deployment_alloc_health_request *in = call->req;
    const struct nm_deployment *deployment;
    struct nm_apply_deployment_alloc_health_request *req;
    const char *desc = "Failed due to unhealthy allocations";

    if (!nm_empty(in->deployment_id) &&
        in->healthy_allocation_ids.n + in->unhealthy_allocation_ids.n == 0) {
        endpoint_fail_http(call, 0,
                           "must specify at least one healthy/unhealthy allocation ID");
        return;
    }
    deployment = deployment_find_active(
        call, in->deployment_id,
        "can't set health of allocations for a terminal deployment");
    if (!deployment)
        return;
    req = NM_NEW(call->arena, nm_apply_deployment_alloc_health_request);
    req->deployment_id = in->deployment_id;
    req->healthy_allocation_ids =
        ids_remove_duplicates(call->arena, &in->healthy_allocation_ids);
    req->unhealthy_allocation_ids =
        ids_remove_duplicates(call->arena, &in->unhealthy_allocation_ids);
    req->timestamp = nm_time_from_ns(endpoint_now(call));
    if (in->unhealthy_allocation_ids.n) {
        if (allocs_have_auto_revert(call, deployment, &req->unhealthy_allocation_ids))
            req->job =
                deploy_rollback(call->server, call->arena, deployment, false, &desc);
        response_set_reverted_version(call, req->job);
        req->deployment_update =
            deploy_make_status_update(call->server, call->arena, deployment,
                                      nm_state_text(NM_DEPLOYMENT_FAILED), desc);
    }
    req->eval = deployment_make_eval(call, deployment);
    endpoint_propose(call, FSM_deployment_alloc_health, req, deployment_on_updated);
}

void rpc_deployment_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_deployment_list, deployment_list },
        { RPC_deployment_get_deployment, deployment_get },
        { RPC_deployment_allocations, deployment_allocations },
        { RPC_deployment_fail, deployment_fail },
        { RPC_deployment_pause, deployment_pause },
        { RPC_deployment_promote, deployment_promote },
        { RPC_deployment_unblock, deployment_unblock },
        { RPC_deployment_set_alloc_health, deployment_set_health },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

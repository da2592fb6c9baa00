/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods with which other regions query this region's state of a job
 * that runs in several regions.
 *
 *   Region.RolloutStatus  the progress of this region with the deployment; a blocking
 *                         query (server/deployment/rollout.c)
 *   Region.JobStatus      whether all allocations run here; fails if no client is ready
 *                         (server/deployment/failover.c)
 */
#include "endpoints/job/rollout.h"

static void rollout_watch_status(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_rollout_status_request *in = call->req;

    store_watch_key(watch, STORE_BY_JOBS, in->namespace, in->job_id);
    store_watch_key(watch, STORE_DEPLOYMENTS_BY_JOB, in->namespace, in->job_id);
    store_watch_key(watch, STORE_EVALS_BY_JOB, in->namespace, in->job_id);
}

static void rollout_set_index(struct endpoint_call *call, const char *ns,
                              const char *job_id)
{
    struct store_iter it = store_deployments_by_job(endpoint_store(call), ns, job_id);
    const struct nm_deployment *deployment;
    const struct nm_eval *eval;

    while ((deployment = store_next(&it)) != NULL)
        endpoint_set_index(call, deployment->modify_index);
    it = store_evals_by_job(endpoint_store(call), ns, job_id);
    while ((eval = store_next(&it)) != NULL)
        endpoint_set_index(call, eval->modify_index);
}

static int rollout_run_status(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_rollout_status_request *in = call->req;
    struct nm_rollout_status_response *response = call->resp;
    const struct store *store = endpoint_store(call);
    const struct nm_job *job = store_job(store, in->namespace, in->job_id);
    const struct nm_rollout *same = store_rollout(store, in->namespace, in->job_id,
                                                  in->version),
                            *newest;
    bool is_stored = same && nm_streq(same->id, in->id);

    (void)error;
    response->accepted = is_stored || rollout_was_deleted(store, in->namespace, in->id);
    if (!job) {
        endpoint_set_index_of_table(call, STORE_JOBS);
        return 0;
    }
    response->known = true;
    endpoint_set_index(call, job->modify_index);
    rollout_set_index(call, in->namespace, in->job_id);
    if (is_stored)
        response->status =
            nm_arena_str(call->arena, rollout_get_local_status(store, in->namespace,
                                                               in->job_id, in->version));
    newest = store_rollout(store, in->namespace, in->job_id, job->version);
    response->newest_version = job->version;
    response->newest_id = newest ? nm_arena_str(call->arena, newest->id) : "";
    return 0;
}

static void rollout_get_status(struct endpoint_call *call)
{
    struct nm_rollout_status_response *response = call->resp;

    endpoint_read(call, &response->meta, rollout_watch_status, rollout_run_status);
}

/* Returns true if every group of the job has as many running allocations as its count
 * requires. */
static bool job_is_complete(const struct store *store, const struct nm_job *job)
{
    const struct nm_job_summary *summary = store_summary(store, job->namespace, job->id);

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = NM_AT(nm_task_group, job->task_groups, i);
        const struct nm_task_group_summary *group_summary =
            summary ? nm_dict_get(&summary->summary, group->name) : NULL;

        if ((group_summary ? group_summary->running : 0) < group->count)
            return false;
    }
    return true;
}

/* Ineligible nodes count too, because their allocations continue to run. */
static bool region_has_ready_client(const struct store *store)
{
    struct store_iter it = store_scan(store, STORE_BY_NODES, 0, NULL, NULL, NULL);
    const struct nm_node *node;

    while ((node = store_next(&it)) != NULL)
        if (nm_state_is(node->status, NM_NODE_READY))
            return true;
    return false;
}

static int region_run_job_status(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_region_job_request *in = call->req;
    struct nm_region_job_response *response = call->resp;
    const struct nm_job *job = store_job(endpoint_store(call), in->namespace, in->job_id);

    if (!region_has_ready_client(endpoint_store(call)))
        return nm_fail(error, -EHOSTDOWN, "the region has no ready client");
    endpoint_set_index_of_table(call, STORE_JOBS);
    response->known = job;
    response->complete = job && (job->stop || job_is_complete(endpoint_store(call), job));
    return 0;
}

static void region_get_job_status(struct endpoint_call *call)
{
    struct nm_region_job_response *response = call->resp;

    endpoint_read(call, &response->meta, NULL, region_run_job_status);
}

void rpc_rollout_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_rollout_status, rollout_get_status },
        { RPC_region_job, region_get_job_status },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

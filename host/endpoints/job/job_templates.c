/* SPDX-License-Identifier: Apache-2.0 */
/* Method Alloc.RollOutTemplates: a node reports that the data of a template, a secret or
 * an artifact with change_mode "rollout" has changed.
 *
 * The method registers a new version of the job, in which only template_version of the
 * group differs. That is a destructive update, so an ordinary deployment replaces the
 * allocations, and the new ones render the current data. All allocations of the group
 * report the same change; the first report creates the version. While an update
 * is held, the method fails, and the nodes repeat their reports. */
#include "endpoints/job/job.h"
#include "endpoints/node_load.h"

void job_keep_template_versions(struct nm_job *job, const struct nm_job *old)
{
    struct nm_places rolled_out = { 0 };

    for (uint32_t i = 0; old && i < old->task_groups.n; i++) {
        const struct nm_task_group *group = old->task_groups.v[i];

        if (group->template_version)
            nm_places_put(&rolled_out, group->name, i);
    }
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];
        uint32_t k = old ? nm_places_get(&rolled_out, group->name) : NM_NOWHERE;

        group->template_version =
            k == NM_NOWHERE ? 0
                            : NM_AT(nm_task_group, old->task_groups, k)->template_version;
    }
    nm_places_done(&rolled_out);
}

static uint64_t job_template_version(const struct nm_job *job, const char *group)
{
    const struct nm_task_group *task_group = sched_group(job, group);

    return task_group ? task_group->template_version : 0;
}

/* Returns true if a rollout of the group has begun or was reverted since the reported
 * change. The report of a slow or restarted node must not repeat that rollout. */
static bool report_is_late(struct endpoint_call *call, const struct nm_alloc *alloc)
{
    const struct nm_template_rollout_request *in = call->req;
    struct store_iter it =
        store_job_versions(endpoint_store(call), alloc->namespace, alloc->job_id);
    uint64_t since = NM_MAX(in->data_index, alloc->create_index);
    const struct nm_job *newer = store_next(&it), *older;

    while (in->data_index && newer && newer->job_modify_index >= since) {
        older = store_next(&it);
        if (older && older->version + 1 == newer->version &&
            job_template_version(older, alloc->task_group) !=
                job_template_version(newer, alloc->task_group))
            return true;
        newer = older;
    }
    return false;
}

/* Returns false if the allocation has terminated, or if a deployment will replace it
 * anyway. A deployment with unhealthy allocations does not count, because it may never
 * reach this allocation. */
static bool alloc_needs_rollout(struct endpoint_call *call, const struct nm_alloc *alloc,
                                const struct nm_job *job)
{
    const struct nm_task_group *own = sched_group(alloc->job, alloc->task_group),
                               *now = sched_group(job, alloc->task_group);
    const struct nm_deployment_state *state;
    const struct nm_deployment *deployment;

    if (!own || !now || job->stop || sched_alloc_terminal(alloc) ||
        alloc->job->create_index != job->create_index || !jobspec_group_rolls_out(now))
        return false;
    /* After a revert, the allocations that were not replaced report that their original
     * data is restored. This needs no rollout. */
    if (own->template_version == now->template_version)
        return !((const struct nm_template_rollout_request *)call->req)->restored;
    deployment = store_latest_deployment(endpoint_store(call), job->namespace, job->id);
    if (!deployment || deployment->job_version != job->version)
        return false; /* the scheduler has not created the deployment yet */
    state = nm_dict_get(&deployment->task_groups, alloc->task_group);
    return !fsm_deployment_is_active(deployment) ||
           (state && state->unhealthy_allocs > 0);
}

static void templates_on_job_registered(struct endpoint_call *call, uint64_t index,
                                        const struct fsm_result *res)
{
    struct nm_generic_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void templates_register_version(struct endpoint_call *call,
                                       const struct nm_job *old, const char *group)
{
    struct nm_job_register_request *req = NM_NEW(call->arena, nm_job_register_request);
    struct nm_job *job = NM_COPY(call->arena, nm_job, old);

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *task_group = job->task_groups.v[i];

        if (nm_streq(task_group->name, group))
            task_group->template_version = old->version + 1;
    }
    job->stable = false;
    job->version_tag = NULL;
    job->submit_time = endpoint_now(call);
    req->job = job;
    req->enforce_index = true;
    req->job_modify_index = old->job_modify_index;
    req->eval = endpoint_new_eval(call, job->namespace, job->type, job->priority,
                                  "job-register", job->id, 0);
    node_load_charge_evals(call, 1);
    admit_unchanged_job(call, job);
    endpoint_propose(call, FSM_job_register, req, templates_on_job_registered);
}

static int templates_check_copies(struct endpoint_call *call,
                                  const struct nm_alloc *alloc, struct nm_error *reterr)
{
    const struct store_alloc *silent = sched_find_irreplaceable_alloc(
        server_sched(call->server),
        store_allocs_by_job(endpoint_store(call), alloc->namespace, alloc->job_id),
        alloc->task_group);

    if (!silent)
        return 0;
    return nm_fail_http(reterr, 409,
                        "the rollout waits for the node of allocation %.8s, because its "
                        "group has replace = false",
                        silent->id);
}

void job_roll_out_templates(struct endpoint_call *call)
{
    const struct nm_template_rollout_request *in = call->req;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), nm_s(in->alloc_id));
    struct nm_error error = { 0 };
    const struct nm_job *job;

    /* The call has locked the job that the request names, so the allocation must belong
     * to this job. */
    if (!alloc || !nm_streq(alloc->namespace, endpoint_ns(call)) ||
        !nm_streq(alloc->job_id, in->job_id)) {
        endpoint_fail_http(call, 404, "allocation not found");
        return;
    }
    job = store_job(endpoint_store(call), alloc->namespace, alloc->job_id);
    if (!job || !alloc_needs_rollout(call, alloc, job) || report_is_late(call, alloc))
        endpoint_reply(call);
    else if (deploy_check_not_held(endpoint_store(call), job, true, &error) < 0)
        endpoint_fail(call, &error);
    else if (node_load_check_evals(call, &error) < 0 ||
             templates_check_copies(call, alloc, &error) < 0)
        endpoint_fail(call, &error);
    else
        templates_register_version(call, job, alloc->task_group);
}

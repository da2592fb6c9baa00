/* SPDX-License-Identifier: Apache-2.0 */
/* Method Job.Explain: reports which nodes can run a group of a stored job, and why the
 * other nodes cannot. The scheduler runs as for Job.Plan, and nothing is stored. */
#include "endpoints/job/job.h"

#include "acl/acl.h"
#include "sched/sched.h"

#define NODES_DEFAULT 20u
#define NODES_MAX 1000u

struct explain_request {
    struct fiber_task task;
    struct endpoint_call *call;
    struct nm_arena *arena; /* contains this struct */
    const struct nm_job *job;
    struct sched_output out;
    struct nm_error e;
};

static void explain_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct explain_request *request = NM_CONTAINER(task, struct explain_request, task);
    struct endpoint_call *call = request->call;
    const struct nm_job_explain_request *in = call->req;
    const struct nm_job *job = request->job;
    uint64_t most = in->nodes ? in->nodes : NODES_DEFAULT;
    struct nm_eval *eval = endpoint_new_eval(call, job->namespace, job->type,
                                             job->priority, "job-register", job->id, 0);
    struct sched_input sched = { .eval = eval,
                                 .now_ns = endpoint_now(call),
                                 .rng = server_rng(call->server),
                                 .config = store_scheduler_config(endpoint_store(call)),
                                 .region = server_region(call->server),
                                 .job = job,
                                 .explain_group = nm_s(in->task_group),
                                 .explain_nodes = (uint32_t)NM_MIN(most, NODES_MAX),
                                 .pace = pace };

    if (!call->answered)
        (void)sched_process(server_sched(call->server), &sched, call->arena,
                            &request->out, &request->e);
}

static void explain_on_scheduled(struct fiber_task *task)
{
    struct explain_request *request = NM_CONTAINER(task, struct explain_request, task);
    struct endpoint_call *call = request->call;
    struct nm_job_explain_response *response = call->resp;
    struct nm_arena *arena = request->arena;

    if (!call->answered && request->e.code) {
        endpoint_fail(call, &request->e);
    } else if (!call->answered && !request->out.explanation) {
        endpoint_fail_http(
            call, 404, "the job has no task group \"%s\"",
            nm_s(((const struct nm_job_explain_request *)call->req)->task_group));
    } else if (!call->answered) {
        response->explanation = request->out.explanation;
        if (!acl_allows_area(call->caller.acl, ACL_NODE, ACL_READ))
            response->explanation->nodes.n = 0;
        response->meta.index = request->out.index;
        endpoint_reply(call);
    }
    nm_arena_unref(arena);
}

void job_explain(struct endpoint_call *call)
{
    const struct nm_job_explain_request *in = call->req;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct explain_request *request;

    if (!job) {
        endpoint_fail_http(call, 404, "job not found");
        return;
    }
    if (job->stop || !job_has_allocations_of_its_own(job)) {
        endpoint_fail_http(call, 400, "the job has no allocations of its own: it %s",
                           job->stop ? "was stopped" : "only starts other jobs");
        return;
    }
    request = NM_GET(call->arena, struct explain_request);
    *request = (struct explain_request){ .call = call,
                                         .arena = nm_arena_ref(call->arena),
                                         .job = endpoint_keep(call, job) };
    request->task = (struct fiber_task){ .run = explain_run_scheduler,
                                         .done = explain_on_scheduled,
                                         .namespace = job->namespace };
    if (fiber_queue_run(server_fiber_queue(call->server), &request->task))
        explain_on_scheduled(&request->task);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Job.* that read a job, the list of jobs, or the objects that
 * belong to a job. */
#include "acl/acl.h"
#include "endpoints/job/job.h"

#define NEXT_LAUNCH_ROWS_MAX 500

static nm_list list_new_empty(struct endpoint_call *call)
{
    return (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
}

/* Watches a job. If the job does not exist, watches all jobs, so that the query notices
 * its creation. */
static void job_watch_by_id(struct endpoint_call *call, struct store_watch *watch,
                            const char *id)
{
    if (store_job(endpoint_store(call), endpoint_ns(call), id))
        store_watch_key(watch, STORE_BY_JOBS, endpoint_ns(call), id);
    else
        store_watch_table(watch, STORE_JOBS);
}

static int job_id_check_set(const char *id, struct nm_error *error)
{
    return nm_empty(id) ? nm_fail(error, NM_EVALIDATION, "missing job ID") : 0;
}

/* ---- GetJob ------------------------------------------------------------------------ */

static void job_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_specific_request *in = call->req;

    job_watch_by_id(call, watch, in->job_id);
}

static int job_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_specific_request *in = call->req;
    struct nm_single_job_response *response = call->resp;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);

    (void)error;
    response->job = endpoint_keep(call, job);
    if (job)
        endpoint_set_index(call, job->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_JOBS);
    return 0;
}

static void job_get(struct endpoint_call *call)
{
    struct nm_single_job_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_get, job_run_get);
}

/* ---- Health ------------------------------------------------------------------------ */

static bool health_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_job_health *health = row;

    return endpoint_ns_is_listed(page->call, health->namespace) &&
           endpoint_may(page->call, health->namespace, ACL_BIT(ACL_NS_READ_JOB));
}

static void health_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_job_health_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->jobs, endpoint_keep(page->call, row));
}

static int health_run_list(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_health_request *in = call->req;
    struct nm_job_health_response *response = call->resp;
    bool has_namespace = !nm_streq(endpoint_ns(call), "*"),
         has_job = !nm_empty(in->job_id);
    struct endpoint_page page = {
        .call = call,
        .schema = &nm_job_health_schema,
        .keep = health_is_listed,
        .add = health_add_to_list,
    };

    if (has_job && !has_namespace)
        return nm_fail_http(error, 400,
                            "the parameter job needs one namespace, not \"*\"");
    if (!in->opt.allow_stale && server_check_reports(call->server, error) < 0)
        return error->code;
    page.it =
        store_scan(endpoint_store(call), STORE_BY_JOB_HEALTH,
                   (size_t)has_namespace + has_job, endpoint_ns(call), in->job_id, NULL);
    response->jobs = list_new_empty(call);
    endpoint_set_index_from_one(call, STORE_JOB_HEALTH);
    return endpoint_page_run(&page, error);
}

static void health_watch(struct endpoint_call *call, struct store_watch *watch,
                         const char *job_id)
{
    if (nm_streq(endpoint_ns(call), "*"))
        store_watch_table(watch, STORE_JOB_HEALTH);
    else
        store_watch_key(watch, STORE_BY_JOB_HEALTH, endpoint_ns(call),
                        nm_empty(job_id) ? NULL : job_id);
}

static void health_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    health_watch(call, watch, ((const struct nm_job_health_request *)call->req)->job_id);
}

static void job_list_health(struct endpoint_call *call)
{
    struct nm_job_health_response *response = call->resp;

    endpoint_read(call, &response->meta, health_watch_list, health_run_list);
}

/* Returns the health for a list of jobs, or NULL. A reason quotes tasks and checks, so a
 * caller that can only list jobs gets a copy without the reason, in `scratch`. */
static const struct nm_job_health *job_get_listed_health(struct endpoint_call *call,
                                                         const struct nm_job *job,
                                                         struct nm_job_health *scratch)
{
    const struct nm_job_list_request *in = call->req;
    const struct nm_job_health *health =
        in->health && server_check_reports(call->server, NM_UNREAD) == 0
            ? store_job_health(endpoint_store(call), job->namespace, job->id)
            : NULL;

    if (!health || endpoint_may(call, job->namespace, ACL_BIT(ACL_NS_READ_JOB)))
        return health;
    *scratch = *health;
    scratch->reason = "";
    scratch->absent_node_ids = (nomad_strings){ 0 };
    scratch->established = (nm_int_map){ 0 };
    scratch->unmatched_groups = (nomad_strings){ 0 };
    return scratch;
}

/* ---- List -------------------------------------------------------------------------- */

struct nm_job_list_stub *endpoint_job_stub(struct endpoint_call *call,
                                           const struct nm_job *job, bool with_meta)
{
    struct nm_job_list_stub *stub = NM_NEW(call->arena, nm_job_list_stub);

    endpoint_keep(call, job);
    stub->id = job->id;
    stub->parent_id = job->parent_id;
    stub->name = job->name;
    stub->namespace = job->namespace;
    stub->datacenters = job->datacenters;
    stub->node_pool = job->node_pool;
    stub->multiregion = job->multiregion;
    stub->type = job->type;
    stub->priority = job->priority;
    stub->periodic = job_is_periodic(job);
    stub->parameterized_job = job_is_parameterized(job);
    stub->stop = job->stop;
    stub->status = job->status;
    stub->status_description = job->status_description;
    stub->job_summary =
        endpoint_keep(call, store_summary(endpoint_store(call), job->namespace, job->id));
    stub->create_index = job->create_index;
    stub->modify_index = job->modify_index;
    stub->job_modify_index = job->job_modify_index;
    stub->submit_time = job->submit_time;
    if (with_meta)
        stub->meta = job->meta;
    return stub;
}

static bool job_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_job *job = row;

    return endpoint_ns_is_listed(page->call, job->namespace) &&
           nm_has_prefix(job->id, page->call->options->prefix);
}

/* The row to which the filter applies: a job with its summary and its latest deployment.
 * With these members, a client finds the jobs that need attention without reading all
 * jobs. Nomad's filter has only the members of the job. */
struct job_row {
    struct nm_job job;
    const struct nm_job_summary *summary;
    const struct nm_deployment *deployment;
    const struct nm_job_health *health;
    struct nm_job_health scratch;
};

static const struct nomad_field job_row_fields[] = {
    { .size = sizeof(struct nomad_field),
      .kind = NM_K_EMBED,
      .offset = offsetof(struct job_row, job),
      .sub = &nm_job_schema },
    { .size = sizeof(struct nomad_field),
      .kind = NOMAD_BLOCK,
      .offset = offsetof(struct job_row, summary),
      .api = "JobSummary",
      .sub = &nm_job_summary_schema },
    { .size = sizeof(struct nomad_field),
      .kind = NOMAD_BLOCK,
      .offset = offsetof(struct job_row, deployment),
      .api = "LatestDeployment",
      .sub = &nm_deployment_schema },
    { .size = sizeof(struct nomad_field),
      .kind = NOMAD_BLOCK,
      .offset = offsetof(struct job_row, health),
      .api = "Health",
      .sub = &nm_job_health_schema },
};

static const struct nomad_schema job_row_schema = {
    .size = sizeof(struct nomad_schema),
    .object_size = sizeof(struct job_row),
    .field_size = sizeof(struct nomad_field),
    .n = NM_COUNT(job_row_fields),
    .name = "JobRow",
    .fields = job_row_fields,
};

/* Returns the row for a job. The next call overwrites it. */
static const void *job_get_filter_row(struct endpoint_page *page, const void *row)
{
    const struct store *store = endpoint_store(page->call);
    const struct nm_job *job = row;
    struct job_row *job_row = page->arg;

    job_row->job = *job;
    job_row->summary = store_summary(store, job->namespace, job->id);
    job_row->health = job_get_listed_health(page->call, job, &job_row->scratch);
    job_row->deployment = NULL;
    if (endpoint_may(page->call, job->namespace, ACL_BIT(ACL_NS_READ_JOB)))
        job_row->deployment = store_latest_deployment(store, job->namespace, job->id);
    return job_row;
}

static void job_add_to_list(struct endpoint_page *page, const void *row)
{
    const struct nm_job_list_request *in = page->call->req;
    struct nm_job_list_response *response = page->call->resp;
    struct nm_job_list_stub *stub =
        endpoint_job_stub(page->call, row, in->fields && in->fields->meta);
    struct nm_job_health scratch;
    const struct nm_job_health *health = job_get_listed_health(page->call, row, &scratch);

    if (health)
        stub->health = NM_COPY(page->call->arena, nm_job_health, health);
    /* The time zone is read from a file, so a long list omits the time. */
    if (in->health && fsm_job_has_launches(row) &&
        response->jobs.n < NEXT_LAUNCH_ROWS_MAX)
        stub->next_launch =
            nm_time_to_ns(jobspec_periodic_next(row, endpoint_now(page->call)));
    nm_list_push(page->call->arena, &response->jobs, stub);
}

static int job_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_job_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_jobs(endpoint_store(call), endpoint_ns(call), call->options->prefix),
        .schema = &nm_job_schema,
        .keep = job_is_listed,
        .seen = job_get_filter_row,
        .seen_schema = &job_row_schema,
        .arg = NM_GET(call->arena, struct job_row),
        .add = job_add_to_list,
    };

    response->jobs = list_new_empty(call);
    endpoint_set_index_of_table(call, STORE_JOBS);
    endpoint_set_index_of_table(call, STORE_JOB_SUMMARIES);
    if (((const struct nm_job_list_request *)call->req)->health)
        endpoint_set_index_of_table(call, STORE_JOB_HEALTH);
    return endpoint_page_run(&page, error);
}

static void job_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    if (((const struct nm_job_list_request *)call->req)->health)
        health_watch(call, watch, NULL);
    if (nm_streq(endpoint_ns(call), "*")) {
        store_watch_table(watch, STORE_JOBS);
        store_watch_table(watch, STORE_JOB_SUMMARIES);
    } else {
        store_watch_key(watch, STORE_BY_JOBS, endpoint_ns(call), NULL);
        store_watch_key(watch, STORE_BY_JOB_SUMMARIES, endpoint_ns(call), NULL);
    }
}

static void job_list(struct endpoint_call *call)
{
    struct nm_job_list_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_list, job_run_list);
}

/* ---- Summary ----------------------------------------------------------------------- */

static void job_watch_summary(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_summary_request *in = call->req;

    if (store_summary(endpoint_store(call), endpoint_ns(call), in->job_id))
        store_watch_key(watch, STORE_BY_JOB_SUMMARIES, endpoint_ns(call), in->job_id);
    else
        store_watch_table(watch, STORE_JOB_SUMMARIES);
}

static int job_run_summary(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_summary_request *in = call->req;
    struct nm_job_summary_response *response = call->resp;
    const struct nm_job_summary *summary =
        store_summary(endpoint_store(call), endpoint_ns(call), in->job_id);

    (void)error;
    response->job_summary = endpoint_keep(call, summary);
    if (summary)
        endpoint_set_index(call, summary->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_JOB_SUMMARIES);
    return 0;
}

static void job_get_summary(struct endpoint_call *call)
{
    struct nm_job_summary_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_summary, job_run_summary);
}

/* ---- Allocations, Evaluations ------------------------------------------------------ */

static void job_watch_allocations(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_specific_request *in = call->req;

    store_watch_key(watch, STORE_ALLOCS_BY_JOB, endpoint_ns(call), in->job_id);
}

/* Lists the allocations of the job. Without "all", allocations of a deleted job with the
 * same name are skipped. */
static int job_run_allocations(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_specific_request *in = call->req;
    struct nm_job_allocations_response *response = call->resp;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct store_iter it =
        store_allocs_by_job(endpoint_store(call), endpoint_ns(call), in->job_id);

    if (job_id_check_set(in->job_id, error) < 0)
        return error->code;
    return endpoint_alloc_stubs(call, in->all ? NULL : job, it, &response->allocations,
                                error);
}

static void job_list_allocations(struct endpoint_call *call)
{
    struct nm_job_allocations_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_allocations, job_run_allocations);
}

static void job_watch_evaluations(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_specific_request *in = call->req;

    store_watch_key(watch, STORE_EVALS_BY_JOB, endpoint_ns(call), in->job_id);
}

static int job_run_evaluations(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_specific_request *in = call->req;
    struct nm_job_evaluations_response *response = call->resp;
    struct store_iter it =
        store_evals_by_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    const struct nm_eval *eval;

    if (job_id_check_set(in->job_id, error) < 0)
        return error->code;
    response->evaluations = list_new_empty(call);
    store_iter_reverse(&it);
    while ((eval = store_next(&it)) != NULL)
        nm_list_push(call->arena, &response->evaluations, endpoint_keep(call, eval));
    endpoint_set_index_of_table(call, STORE_EVALS);
    return 0;
}

static void job_list_evaluations(struct endpoint_call *call)
{
    struct nm_job_evaluations_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_evaluations, job_run_evaluations);
}

/* ---- Deployments ------------------------------------------------------------------- */

static void job_watch_deployments(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_specific_request *in = call->req;

    store_watch_key(watch, STORE_DEPLOYMENTS_BY_JOB, endpoint_ns(call), in->job_id);
}

static int job_run_deployments(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_specific_request *in = call->req;
    struct nm_deployment_list_response *response = call->resp;
    const struct nm_job *job =
        store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    struct store_iter it =
        store_deployments_by_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    const struct nm_deployment *deployment;

    if (job_id_check_set(in->job_id, error) < 0)
        return error->code;
    response->deployments = list_new_empty(call);
    store_iter_reverse(&it);
    while ((deployment = store_next(&it)) != NULL) {
        if (in->all || !job || deployment->job_create_index == job->create_index)
            nm_list_push(call->arena, &response->deployments,
                         endpoint_keep(call, deployment));
    }
    endpoint_set_index_of_table(call, STORE_DEPLOYMENTS);
    return 0;
}

static void job_list_deployments(struct endpoint_call *call)
{
    struct nm_deployment_list_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_deployments, job_run_deployments);
}

static int job_run_latest_deployment(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_specific_request *in = call->req;
    struct nm_single_deployment_response *response = call->resp;

    if (job_id_check_set(in->job_id, error) < 0)
        return error->code;
    response->deployment =
        endpoint_keep(call, store_latest_deployment(endpoint_store(call),
                                                    endpoint_ns(call), in->job_id));
    endpoint_set_index_of_table(call, STORE_DEPLOYMENTS);
    return 0;
}

static void job_get_latest_deployment(struct endpoint_call *call)
{
    struct nm_single_deployment_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_deployments,
                  job_run_latest_deployment);
}

/* ---- GetServiceRegistrations ------------------------------------------------------- */

static int job_run_services(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_job_service_registrations_request *in = call->req;
    struct nm_job_service_registrations_response *response = call->resp;
    struct store_iter it =
        store_services_by_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    const struct nm_service_registration *registration;

    (void)error;
    response->services =
        (nm_list){ 0 }; /* null instead of a list: the job does not exist */
    if (!store_job(endpoint_store(call), endpoint_ns(call), in->job_id)) {
        call->timed_out =
            true; /* answer now instead of waiting for the job to be created */
        return 0;
    }
    response->services = list_new_empty(call);
    while ((registration = store_next(&it)) != NULL)
        nm_list_push(call->arena, &response->services, endpoint_keep(call, registration));
    endpoint_set_index_of_table(call, STORE_SERVICES);
    return 0;
}

static void job_watch_services(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_job_service_registrations_request *in = call->req;

    store_watch_key(watch, STORE_SERVICES_BY_JOB, endpoint_ns(call), in->job_id);
}

static void job_get_services(struct endpoint_call *call)
{
    struct nm_job_service_registrations_response *response = call->resp;

    endpoint_read(call, &response->meta, job_watch_services, job_run_services);
}

void rpc_job_read_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_job_get_job, job_get },
        { RPC_job_list, job_list },
        { RPC_job_health, job_list_health },
        { RPC_job_summary, job_get_summary },
        { RPC_job_allocations, job_list_allocations },
        { RPC_job_evaluations, job_list_evaluations },
        { RPC_job_deployments, job_list_deployments },
        { RPC_job_latest_deployment, job_get_latest_deployment },
        { RPC_job_get_service_registrations, job_get_services },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

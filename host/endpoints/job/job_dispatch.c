/* SPDX-License-Identifier: Apache-2.0 */
/* Method Job.Dispatch: creates a job from a parameterized one, with a payload and
 * metadata. A repeated request with the same idempotency token returns the job of the
 * first request. */
#include "base/memory/hash.h"
#include "acl/acl.h"
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"

#define PRIORITY_MAX_DEFAULT 100
#define PAYLOAD_MAX (16 * 1024)

/* Returns "[a b]", the form in which Go prints a list. */
static char *strings_format_go(struct endpoint_call *call, const nomad_strings *strings)
{
    struct nm_buf buffer = { 0 };
    char *text;

    nm_buf_putc(&buffer, '[');
    for (uint32_t i = 0; i < strings->n; i++)
        nm_buf_printf(&buffer, "%s%.1024s", i ? " " : "", strings->v[i]);
    nm_buf_putc(&buffer, ']');
    text = nm_arena_str(call->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

#define EXTRA_KEYS_MAX 100 /* the search ends after this many unpermitted keys */

static int dispatch_check_meta(struct endpoint_call *call,
                               const struct nm_job_dispatch_request *in,
                               const struct nm_parameterized_job_config *config,
                               struct nm_error *error)
{
    bool is_author =
        endpoint_may(call, endpoint_ns(call),
                     ACL_BIT(ACL_NS_SUBMIT_JOB) | ACL_BIT(ACL_NS_REGISTER_JOB));
    _cleanup_(nm_places_done) struct nm_places allowed = { 0 }, given = { 0 };
    nomad_strings extra = { 0 }, missing = { 0 };

    for (uint32_t i = 0; in->meta.n && i < config->meta_required.n; i++)
        nm_places_insert(&allowed, config->meta_required.v[i]);
    for (uint32_t i = 0; in->meta.n && i < config->meta_optional.n; i++)
        nm_places_insert(&allowed, config->meta_optional.v[i]);
    for (uint32_t i = 0; i < in->meta.n && extra.n < EXTRA_KEYS_MAX; i++) {
        /* Clients replace variables in these values, also by the secrets of the task. */
        if (!is_author && strstr(in->meta.v[i], "${"))
            return nm_fail(error, NM_EVALIDATION,
                           "the value of the metadata \"%.128s\" contains \"${\", which "
                           "needs the capability submit-job: send it in the payload",
                           in->meta.k[i]);
        nm_places_insert(&given, in->meta.k[i]);
        if (nm_places_get(&allowed, in->meta.k[i]) == NM_NOWHERE)
            nm_strings_push(call->arena, &extra, in->meta.k[i]);
    }
    if (extra.n)
        return nm_fail(error, NM_EVALIDATION,
                       "Dispatch request included unpermitted metadata keys: %s",
                       strings_format_go(call, &extra));
    for (uint32_t i = 0; i < config->meta_required.n && missing.n < EXTRA_KEYS_MAX; i++) {
        if (nm_places_get(&given, config->meta_required.v[i]) == NM_NOWHERE)
            nm_strings_push(call->arena, &missing, config->meta_required.v[i]);
    }
    if (missing.n)
        return nm_fail(error, NM_EVALIDATION,
                       "Dispatch did not provide required meta keys: %s",
                       strings_format_go(call, &missing));
    return 0;
}

static int64_t dispatch_get_priority_max(const struct endpoint_call *call)
{
    const struct jobspec_admission *limits = server_get_options(call->server)->admission;

    if (!limits || !limits->priority_max)
        return PRIORITY_MAX_DEFAULT;
    return limits->priority_max < 0 ? INT64_MAX : limits->priority_max;
}

static int dispatch_validate(struct endpoint_call *call, const struct nm_job *parent,
                             struct nm_error *error)
{
    const struct nm_job_dispatch_request *in = call->req;
    const struct nm_parameterized_job_config *config;

    if (nm_empty(in->job_id))
        return nm_fail(error, NM_EVALIDATION, "missing parameterized job ID");
    if (!parent)
        return nm_fail(error, NM_EVALIDATION, "parameterized job not found");
    if (!job_is_parameterized(parent))
        return nm_fail(error, NM_EVALIDATION,
                       "Specified job \"%s\" is not a parameterized job", in->job_id);
    if (parent->stop)
        return nm_fail(error, NM_EVALIDATION, "Specified job \"%s\" is stopped",
                       in->job_id);
    if (parent->schedule && !nm_empty(parent->schedule->stop_at) &&
        jobspec_schedule_date_ns(parent->schedule->stop_at) <= server_now(call->server))
        return nm_fail_http(error, 409,
                            "the schedule of job \"%s\" has ended, so the work would "
                            "never run: change or remove stop_at",
                            in->job_id);
    config = parent->parameterized_job;
    if (nm_streq(config->payload, "required") && in->payload.n == 0)
        return nm_fail(error, NM_EVALIDATION,
                       "Payload is not provided but required by parameterized job");
    if (nm_streq(config->payload, "forbidden") && in->payload.n)
        return nm_fail(error, NM_EVALIDATION,
                       "Payload provided but forbidden by parameterized job");
    if (in->payload.n > PAYLOAD_MAX)
        return nm_fail(error, NM_EVALIDATION, "Payload exceeds maximum size; %u > %d",
                       in->payload.n, PAYLOAD_MAX);
    if (in->priority < 0 || in->priority > dispatch_get_priority_max(call))
        return nm_fail(error, NM_EVALIDATION, "job priority must be between [1, %lld]",
                       (long long)dispatch_get_priority_max(call));
    /* Tasks use the job ID in paths and commands, and the caller is not their author. */
    if (!nm_empty(in->id_prefix_template) &&
        !jobspec_name_is_valid(in->id_prefix_template, "-_."))
        return nm_fail_http(error, 400,
                            "the ID prefix can have 128 characters: letters, digits, "
                            "\"-\", \"_\" and \".\"");
    return dispatch_check_meta(call, in, config, error);
}

/* Returns the job that was dispatched with the same idempotency token, or NULL. */
static const struct nm_job *dispatch_find_earlier(struct endpoint_call *call,
                                                  const struct nm_job *parent)
{
    const struct nm_job *job;
    struct store_iter it;

    if (nm_empty(call->write_options->idempotency_token))
        return NULL;
    it =
        store_scan(endpoint_store(call), STORE_JOBS_BY_TOKEN, 2,
                   call->write_options->idempotency_token, parent->namespace, parent->id);
    job = store_next(&it); /* the scan matches the parent's ID only as a prefix */
    return job && nm_streq(job->parent_id, parent->id) ? job : NULL;
}

static char *dispatch_make_job_id(struct endpoint_call *call, const struct nm_job *parent)
{
    const struct nm_job_dispatch_request *in = call->req;
    bool named_so = !nm_empty(in->id_prefix_template);

    return nm_arena_printf(call->arena, "%s/dispatch-%s%s%lld-%.8s", parent->id,
                           in->id_prefix_template, named_so ? "-" : "",
                           (long long)(endpoint_now(call) / NM_SECOND),
                           endpoint_new_uuid(call));
}

/* Stores the payload compressed with Snappy, as Nomad's clients expect it. */
static void job_set_payload(struct endpoint_call *call, struct nm_job *job,
                            const nm_bytes *in)
{
    struct nm_buf buffer = { 0 };

    job->payload = (nm_bytes){ 0 };
    if (in->n == 0)
        return;
    nm_snappy_encode(&buffer, in->p, in->n);
    job->payload.p = nm_arena_mem(call->arena, buffer.p, buffer.n);
    job->payload.n = (uint32_t)buffer.n;
    nm_buf_done(&buffer);
}

static struct nm_job *dispatch_make_job(struct endpoint_call *call,
                                        const struct nm_job *parent)
{
    const struct nm_job_dispatch_request *in = call->req;
    struct nm_job *job = NM_COPY(call->arena, nm_job, parent);

    job->id = job->name = dispatch_make_job_id(call, parent);
    job->parent_id = nm_arena_str(call->arena, parent->id);
    job->dispatched = true;
    job->dispatch_idempotency_token = call->write_options->idempotency_token;
    job->status = job->status_description = "";
    job->stable = false;
    job->version = 0;
    job->version_tag = NULL;
    job->create_index = job->modify_index = job->job_modify_index = 0;
    job->submit_time = endpoint_now(call);
    if (in->priority)
        job->priority = in->priority;
    for (uint32_t i = 0; i < in->meta.n; i++)
        nm_map_add(call->arena, &job->meta, in->meta.k[i], in->meta.v[i]);
    nm_map_normalize(&job->meta, NM_K_MAP);
    job_set_payload(call, job, &in->payload);
    return job;
}

static void dispatch_on_registered(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_job_dispatch_response *response = call->resp;

    (void)res;
    response->job_create_index = response->meta.index = index;
    if (!nm_empty(response->eval_id))
        response->eval_create_index = index;
    endpoint_reply(call);
}

static void dispatch_on_admitted(void *arg, const struct nm_error *error,
                                 struct nm_job *patched)
{
    struct endpoint_call *call = arg;

    assert(!patched);
    if (error)
        endpoint_fail(call, error);
    else
        endpoint_propose(call, FSM_job_register, call->state, dispatch_on_registered);
}

void job_dispatch(struct endpoint_call *call)
{
    const struct nm_job_dispatch_request *in = call->req;
    struct nm_job_dispatch_response *response = call->resp;
    const struct nm_job *parent, *before;
    struct nm_job_register_request *req;
    struct nm_error error = { 0 };
    struct nm_job *job;

    if (!job_check_registration_enabled(call))
        return;
    parent = store_job(endpoint_store(call), endpoint_ns(call), in->job_id);
    if (dispatch_validate(call, parent, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    before = dispatch_find_earlier(call, parent);
    if (before) {
        response->dispatched_job_id = nm_arena_str(call->arena, before->id);
        response->job_create_index = before->create_index;
        response->meta.index = before->create_index;
        endpoint_reply(call);
        return;
    }
    job = dispatch_make_job(call, parent);
    if (jobspec_check_size(job, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    req = NM_NEW(call->arena, nm_job_register_request);
    req->job = job;
    /* A job that waits in a queue gets its evaluation when it leaves the queue. */
    if (!job_is_periodic(job) && !jobspec_max_running(parent)) {
        req->eval = endpoint_new_eval(call, job->namespace, job->type, job->priority,
                                      "job-register", job->id, 0);
        response->eval_id = req->eval->id;
    }
    response->dispatched_job_id = job->id;
    call->state = req;
    admit_object(
        call,
        &(struct admit_request){ .job = job, .keeps_volumes = true, .origin = parent },
        dispatch_on_admitted, call);
}

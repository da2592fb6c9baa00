/* SPDX-License-Identifier: Apache-2.0 */
/* Method Job.Dispatch: creates a job from a parameterized one, with a payload and
 * metadata. A repeated request with the same idempotency token returns the job of the
 * first request. */
#include "acl/acl.h"
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "rules/rules.h"

#define PAYLOAD_MAX (16 * 1024)

/* Returns "[a b]", the form in which Go prints a list. */
static char *strings_format_go(struct srv_call *c, const nomad_strings *l)
{
    struct nm_buf b = { 0 };
    char *text;

    nm_buf_putc(&b, '[');
    for (uint32_t i = 0; i < l->n; i++)
        nm_buf_printf(&b, "%s%s", i ? " " : "", l->v[i]);
    nm_buf_putc(&b, ']');
    text = nm_arena_str(c->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

#define EXTRA_KEYS_MAX 100 /* the search ends after this many unpermitted keys */

static int dispatch_check_meta(struct srv_call *c,
                               const struct nm_job_dispatch_request *in,
                               const struct nm_parameterized_job_config *p,
                               struct nm_error *e)
{
    bool is_author =
        srv_may(c, srv_ns(c), ACL_BIT(ACL_NS_SUBMIT_JOB) | ACL_BIT(ACL_NS_REGISTER_JOB));
    nomad_strings extra = { 0 }, missing = { 0 };

    for (uint32_t i = 0; i < in->meta.n && extra.n < EXTRA_KEYS_MAX; i++) {
        /* Clients replace variables in these values, also by the secrets of the task. */
        if (!is_author && strstr(in->meta.v[i], "${"))
            return nm_fail(e, NM_EVALIDATION,
                           "the value of the metadata \"%.128s\" contains \"${\", which "
                           "needs the capability submit-job: send it in the payload",
                           in->meta.k[i]);
        if (!nm_strings_has(&p->meta_required, in->meta.k[i]) &&
            !nm_strings_has(&p->meta_optional, in->meta.k[i]))
            nm_strings_push(c->a, &extra, in->meta.k[i]);
    }
    if (extra.n)
        return nm_fail(e, NM_EVALIDATION,
                       "Dispatch request included unpermitted metadata keys: %s",
                       strings_format_go(c, &extra));
    for (uint32_t i = 0; i < p->meta_required.n; i++) {
        if (!nm_map_value(&in->meta, p->meta_required.v[i]))
            nm_strings_push(c->a, &missing, p->meta_required.v[i]);
    }
    if (missing.n)
        return nm_fail(e, NM_EVALIDATION,
                       "Dispatch did not provide required meta keys: %s",
                       strings_format_go(c, &missing));
    return 0;
}

static int dispatch_validate(struct srv_call *c, const struct nm_job *parent,
                             struct nm_error *e)
{
    const struct nm_job_dispatch_request *in = c->req;
    const struct nm_parameterized_job_config *p;

    if (nm_empty(in->job_id))
        return nm_fail(e, NM_EVALIDATION, "missing parameterized job ID");
    if (!parent)
        return nm_fail(e, NM_EVALIDATION, "parameterized job not found");
    if (!job_is_parameterized(parent))
        return nm_fail(e, NM_EVALIDATION,
                       "Specified job \"%s\" is not a parameterized job", in->job_id);
    if (parent->stop)
        return nm_fail(e, NM_EVALIDATION, "Specified job \"%s\" is stopped", in->job_id);
    if (parent->schedule && !nm_empty(parent->schedule->stop_at) &&
        nm_schedule_date_ns(parent->schedule->stop_at) <= server_now(c->s))
        return nm_fail_http(e, 409,
                            "the schedule of job \"%s\" has ended, so the work would "
                            "never run: change or remove stop_at",
                            in->job_id);
    p = parent->parameterized_job;
    if (nm_streq(p->payload, "required") && in->payload.n == 0)
        return nm_fail(e, NM_EVALIDATION,
                       "Payload is not provided but required by parameterized job");
    if (nm_streq(p->payload, "forbidden") && in->payload.n)
        return nm_fail(e, NM_EVALIDATION,
                       "Payload provided but forbidden by parameterized job");
    if (in->payload.n > PAYLOAD_MAX)
        return nm_fail(e, NM_EVALIDATION, "Payload exceeds maximum size; %u > %d",
                       in->payload.n, PAYLOAD_MAX);
    if (in->priority && (in->priority < 1 || in->priority > 100))
        return nm_fail(e, NM_EVALIDATION, "job priority must be between [1, 100]");
    return dispatch_check_meta(c, in, p, e);
}

/* Returns the job that was dispatched with the same idempotency token, or NULL. */
static const struct nm_job *dispatch_find_earlier(struct srv_call *c,
                                                  const struct nm_job *parent)
{
    const struct nm_job *j;
    struct store_iter it;

    if (nm_empty(c->w->idempotency_token))
        return NULL;
    it = store_scan(srv_store(c), STORE_JOBS_BY_TOKEN, 2, c->w->idempotency_token,
                    parent->namespace, parent->id);
    j = store_next(&it); /* the scan matches the parent's ID only as a prefix */
    return j && nm_streq(j->parent_id, parent->id) ? j : NULL;
}

static char *dispatch_make_job_id(struct srv_call *c, const struct nm_job *parent)
{
    const struct nm_job_dispatch_request *in = c->req;
    bool named_so = !nm_empty(in->id_prefix_template);

    return nm_arena_printf(c->a, "%s/dispatch-%s%s%lld-%.8s", parent->id,
                           in->id_prefix_template, named_so ? "-" : "",
                           (long long)(srv_now(c) / NM_SECOND), srv_new_uuid(c));
}

/* Stores the payload compressed with Snappy, as Nomad's clients expect it. */
static void job_set_payload(struct srv_call *c, struct nm_job *j, const nm_bytes *in)
{
    struct nm_buf b = { 0 };

    j->payload = (nm_bytes){ 0 };
    if (in->n == 0)
        return;
    nm_snappy_encode(&b, in->p, in->n);
    j->payload.p = nm_arena_mem(c->a, b.p, b.n);
    j->payload.n = (uint32_t)b.n;
    nm_buf_done(&b);
}

static struct nm_job *dispatch_make_job(struct srv_call *c, const struct nm_job *parent)
{
    const struct nm_job_dispatch_request *in = c->req;
    struct nm_job *j = NM_COPY(c->a, nm_job, parent);

    j->id = j->name = dispatch_make_job_id(c, parent);
    j->parent_id = nm_arena_str(c->a, parent->id);
    j->dispatched = true;
    j->dispatch_idempotency_token = c->w->idempotency_token;
    j->status = j->status_description = "";
    j->stable = false;
    j->version = 0;
    j->version_tag = NULL;
    j->create_index = j->modify_index = j->job_modify_index = 0;
    j->submit_time = srv_now(c);
    if (in->priority)
        j->priority = in->priority;
    for (uint32_t i = 0; i < in->meta.n; i++)
        nm_map_set(c->a, &j->meta, in->meta.k[i], in->meta.v[i]);
    job_set_payload(c, j, &in->payload);
    return j;
}

static void dispatch_on_registered(struct srv_call *c, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_job_dispatch_response *r = c->resp;

    (void)res;
    r->job_create_index = r->meta.index = index;
    if (!nm_empty(r->eval_id))
        r->eval_create_index = index;
    srv_reply(c);
}

static void dispatch_on_admitted(void *arg, const struct nm_error *error,
                                 struct nm_job *patched)
{
    struct srv_call *c = arg;

    assert(!patched);
    if (error)
        srv_fail(c, error);
    else
        srv_propose(c, FSM_job_register, c->state, dispatch_on_registered);
}

void job_dispatch(struct srv_call *c)
{
    const struct nm_job_dispatch_request *in = c->req;
    struct nm_job_dispatch_response *r = c->resp;
    const struct nm_job *parent, *before;
    struct nm_job_register_request *req;
    struct nm_error e = { 0 };
    struct nm_job *j;

    if (!job_check_registration_enabled(c))
        return;
    parent = store_job(srv_store(c), srv_ns(c), in->job_id);
    if (dispatch_validate(c, parent, &e) < 0) {
        srv_fail(c, &e);
        return;
    }
    before = dispatch_find_earlier(c, parent);
    if (before) {
        r->dispatched_job_id = nm_arena_str(c->a, before->id);
        r->job_create_index = before->create_index;
        r->meta.index = before->create_index;
        srv_reply(c);
        return;
    }
    j = dispatch_make_job(c, parent);
    if (nm_job_check_size(j, &e) < 0) {
        srv_fail(c, &e);
        return;
    }
    req = NM_NEW(c->a, nm_job_register_request);
    req->job = j;
    /* A job that waits in a queue gets its evaluation when it leaves the queue. */
    if (!job_is_periodic(j) && !nm_job_max_running(parent)) {
        req->eval =
            srv_new_eval(c, j->namespace, j->type, j->priority, "job-register", j->id, 0);
        r->eval_id = req->eval->id;
    }
    r->dispatched_job_id = j->id;
    c->state = req;
    admit_object(
        c, &(struct admit_request){ .job = j, .keeps_volumes = true, .origin = parent },
        dispatch_on_admitted, c);
}

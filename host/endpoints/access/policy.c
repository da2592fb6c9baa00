/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the operator's admission policy to accept, change or refuse an RPC call before its
 * method runs (nomad/policy.h, policy.tbl.h).
 *
 *   authorized -> policy -> refused: 403 with all reasons
 *                        -> changed: the method gets the changed job
 *                        -> accepted, with or without warnings for the answer
 *
 * The policies of the cluster (rpc_sentinel.c) are evaluated in the same step.
 *
 * The leader consults the policy once for each call, and only for requests from outside,
 * never for its own work. */
#include "acl/acl.h"
#include "endpoints/access/sentinel.h"
#include "endpoints/job/job.h"

struct policy_asked {
    struct srv_call *c; /* NULL: the call has ended */
    void (*go_on)(void *arg);
    nm_list stored; /* policies of the cluster */
    bool override;  /* refusals become warnings */
};

static const char *policy_get_operation(enum rpc_method_id id)
{
    static const struct {
        enum rpc_method_id id;
        const char *operation;
    } all[] = {
#define P(method, operation) { RPC_##method, operation },
#include "endpoints/access/policy.tbl.h"
#undef P
    };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (all[i].id == id)
            return all[i].operation;
    return NULL;
}

/* ---- the request to the policy ----------------------------------------------------- */
/* Returns the address of the job pointer in a registration or plan, or NULL for other
 * requests. */
static const struct nm_job **request_get_job_pointer(enum rpc_method_id id,
                                                     const void *req)
{
    void *r = (void *)(uintptr_t)req;

    if (id == RPC_job_register)
        return (const struct nm_job **)&((struct nm_job_register_request *)r)->job;
    if (id == RPC_job_plan)
        return (const struct nm_job **)&((struct nm_job_plan_request *)r)->job;
    return NULL;
}

/* Returns whether the caller uses -policy-override, and has the right to do so. */
static bool request_overrides_policy(const struct srv_call *c)
{
    const struct nomad_schema *s = c->rpc->method->req;

    for (uint32_t i = 0; i < s->n; i++)
        if (s->fields[i].kind == NOMAD_BOOL &&
            nm_streq(s->fields[i].api, "PolicyOverride"))
            return *(const bool *)((const char *)c->req + s->fields[i].offset) &&
                   srv_may(c, srv_ns(c), ACL_BIT(ACL_NS_SENTINEL_OVERRIDE));
    return false;
}

static const char *object_encode_json(struct srv_call *c, const struct nomad_schema *s,
                                      const void *obj)
{
    struct nm_buf b = { 0 };
    const char *text;

    nm_json_encode(s, obj, NM_JSON_HTTP, &b);
    text = nm_arena_str(c->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

/* Sets the object that the policy examines. For a request with a job, this is the job
 * with its defaults, and `before` is the stored job. For other requests, it is the
 * request without its token. */
static void question_set_object(struct srv_call *c, struct policy_question *q)
{
    enum rpc_method_id id = c->rpc->method->id;
    const struct nm_job **at = request_get_job_pointer(id, c->req), *old;
    const struct nomad_schema *s = c->rpc->method->req;
    struct nm_write_options *w;
    struct nm_job *j;
    void *copy;

    q->before = "null";
    if (at && *at) {
        j = NM_COPY(c->a, nm_job, *at);
        if (nm_empty(j->namespace))
            j->namespace = "default";
        nm_job_canonicalize(j, c->a);
        old = store_job(srv_store(c), j->namespace, j->id);
        q->object = object_encode_json(c, &nm_job_schema, j);
        if (old)
            q->before = object_encode_json(c, &nm_job_schema, old);
        return;
    }
    copy = nm_copy_(s, c->req, c->a);
    w = (struct nm_write_options *)(uintptr_t)rpc_request_get_options(
        s, copy, &nm_write_options_schema);
    if (w)
        w->auth_token = "";
    q->object = object_encode_json(c, s, copy);
}

static void question_set_caller(struct srv_call *c, struct policy_question *q)
{
    const struct nm_acl_token *t = c->caller.token;

    q->token_name = t ? t->name : "";
    q->token_accessor = t ? t->accessor_id : "";
    q->token_type = t ? t->type : "";
    if (t)
        q->policies = t->policies;
    for (uint32_t i = 0; t && i < t->roles.n; i++)
        nm_strings_push(c->a, &q->roles,
                        NM_AT(nm_acl_token_role_link, t->roles, i)->name);
}

/* ---- the verdict ------------------------------------------------------------------- */
/* Applies a JSON merge patch (RFC 7396): null removes a member, objects are merged, any
 * other value replaces the old one. */
static struct nm_value *value_merge_patch(struct nm_arena *a, const struct nm_value *old,
                                          struct nm_value *patch)
{
    struct nm_value *to = nm_value_map(a);

    if (patch->type != NM_MAP)
        return patch;
    for (size_t i = 0; old && old->type == NM_MAP && i < old->n; i++)
        if (!nm_value_get(patch, old->k[i]))
            nm_value_put(a, to, old->k[i], old->v[i]);
    for (size_t i = 0; i < patch->n; i++)
        if (patch->v[i]->type != NM_NULL)
            nm_value_put(
                a, to, patch->k[i],
                value_merge_patch(
                    a, old && old->type == NM_MAP ? nm_value_get(old, patch->k[i]) : NULL,
                    patch->v[i]));
    return to;
}

static int request_apply_patch(struct srv_call *c, const char *patch, struct nm_error *e)
{
    const struct nm_job **at = request_get_job_pointer(c->rpc->method->id, c->req);
    struct nm_value *old, *p;
    struct nm_buf b = { 0 };
    struct nm_job *j;
    const char *text;
    void *req;
    int r;

    if (!at || !*at)
        return nm_fail(
            e, -EINVAL,
            "the policy returned a patch, but this request contains no job to change");
    text = object_encode_json(c, &nm_job_schema, *at);
    r = nm_value_from_json(c->a, text, strlen(text), &old, e);
    if (r >= 0)
        r = nm_value_from_json(c->a, patch, strlen(patch), &p, e);
    if (r < 0)
        return nm_error_prepend(e, "the policy's change");
    nm_value_to_json(value_merge_patch(c->a, old, p), &b);
    j = NM_NEW(c->a, nm_job);
    r = nm_json_decode(&nm_job_schema, j, nm_buf_cstr(&b), b.n, NM_JSON_HTTP, c->a, e);
    nm_buf_done(&b);
    if (r < 0)
        return nm_error_prepend(e, "the job is invalid after the policy's change");
    req = nm_shallow_(c->rpc->method->req, c->req, c->a);
    *request_get_job_pointer(c->rpc->method->id, req) = j;
    c->req = req;
    return 0;
}

static void call_fail_refused(struct srv_call *c, const nomad_strings *why)
{
    struct nm_buf b = { 0 };

    for (uint32_t i = 0; i < why->n; i++)
        nm_buf_printf(&b, "%s%s", i ? "\n" : "", why->v[i]);
    srv_fail_http(c, 403, "refused by policy: %s", nm_buf_cstr(&b));
    nm_buf_done(&b);
}

static void policy_on_verdict(const struct policy_verdict *v, void *arg)
{
    struct policy_asked *w = arg;
    struct srv_call *c = w->c;
    struct nm_error e = { 0 };
    bool override = w->override && v->may_override, override_stored = w->override;
    void (*go_on)(void *) = w->go_on;
    nm_list stored = w->stored;

    free(w);
    if (!c)
        return;
    c->policy = NULL;
    for (uint32_t i = 0; i < v->warnings.n; i++)
        nm_strings_push(c->a, &c->warnings, nm_arena_str(c->a, v->warnings.v[i]));
    if (v->refusals.n && !override) {
        call_fail_refused(c, &v->refusals);
        return;
    }
    if (!sentinel_enforce(c, &stored, &v->failures, override_stored))
        return;
    for (uint32_t i = 0; i < v->refusals.n; i++)
        nm_strings_push(c->a, &c->warnings,
                        nm_arena_printf(c->a, "overridden: %s", v->refusals.v[i]));
    for (uint32_t i = 0; i < v->patches.n; i++)
        if (request_apply_patch(c, v->patches.v[i], &e) < 0) {
            srv_fail(c, &e);
            return;
        }
    go_on(c);
}

bool policy_request_verdict(struct srv_call *c, void (*go_on)(void *arg))
{
    const struct server_policy *p = &srv_methods(c->s)->policy;
    const char *operation = p->decide ? policy_get_operation(c->rpc->method->id) : NULL;
    struct policy_question q = { .operation = operation,
                                 .region = server_region(c->s),
                                 .namespace = srv_ns(c),
                                 .remote = c->rpc->peer.address,
                                 .dry_run = c->rpc->method->id == RPC_job_plan };
    struct nm_error e = { 0 };
    bool applies;

    if (!operation || c->was_asked)
        return false;
    applies = p->applies(operation, p->arg);
    q.stored = sentinel_find_policies(c);
    if (!applies && !q.stored.n)
        return false;
    c->was_asked = true;
    if (q.stored.n && sentinel_check_request(c, &e) < 0) {
        srv_fail(c, &e);
        return true;
    }
    c->policy = nm_alloc(sizeof *c->policy);
    *c->policy = (struct policy_asked){ c, go_on, q.stored, request_overrides_policy(c) };
    if (q.stored.n)
        q.input = sentinel_make_input(c);
    if (applies)
        question_set_object(c, &q);
    else
        q.object = q.before = "null";
    question_set_caller(c, &q);
    p->decide(&q, policy_on_verdict, c->policy, p->arg);
    return true;
}

void policy_cancel(struct srv_call *c)
{
    if (c->policy)
        c->policy->c = NULL;
}

void server_set_policy(struct server *s, const struct server_policy *p)
{
    srv_methods(s)->policy = *p;
}

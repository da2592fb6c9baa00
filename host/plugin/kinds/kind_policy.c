/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to admission policy plugins, in the agent and in the worker. */
#include "plugin/internal.h"
#include "plugin/worker/worker.h"

#define DECIDE_NS (5 * NM_SECOND) /* deadline stated in nomad/policy.h */

/* ---- the agent --------------------------------------------------------------------- */
struct policy_call {
    policy_cb *cb;
    void *arg;
};

static void policy_on_response(const struct nm_error *e, const uint8_t *body, size_t n,
                               void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct policy_call *c = arg;
    struct policy_answer r = { 0 };
    struct nm_error err = { 0 };
    struct pw_verdict *m;

    if (!e && PW_DECODE(pw_verdict, body, n, a, &m, &err) < 0)
        e = &err;
    if (!e)
        r = (struct policy_answer){ m->refusals, m->warnings, m->patches };
    if (c->cb)
        c->cb(e, e ? NULL : &r, c->arg);
    free(c);
}

/* Returns true if the plugin checks this operation, and also if the plugin was not loaded
 * yet. */
bool plugin_policy_wants(const struct plugin *p, const char *operation)
{
    const nomad_strings *l = p->desc ? &p->desc->schemes : NULL;

    for (uint32_t i = 0; l && i < l->n; i++)
        if (!strcmp(l->v[i], operation))
            return true;
    return !l || !l->n;
}

struct policy_call *plugin_policy_ask(struct plugin *p,
                                      const struct nomad_policy_request *rq,
                                      policy_cb *cb, void *arg)
{
    struct policy_call *c = nm_alloc(sizeof *c);
    struct pw_policy m = { rq->operation,      rq->region,      rq->ns,
                           rq->object,         rq->before,      rq->token_name,
                           rq->token_accessor, rq->token_type,  rq->remote,
                           rq->policies,       rq->roles,       rq->dry_run,
                           rq->policy_name,    rq->policy_text, rq->policy_input };

    *c = (struct policy_call){ cb, arg };
    plugin_call(p, PW_DECIDE, &pw_policy_schema, &m, DECIDE_NS, policy_on_response, c);
    return c;
}

/* ---- the worker -------------------------------------------------------------------- */
struct deciding {
    struct nm_arena *a;
    struct pw_verdict m;
};

static void policy_add_refusal(void *ref, const char *reason)
{
    struct deciding *d = ref;

    nm_strings_push(d->a, &d->m.refusals, nm_arena_str(d->a, nm_s(reason)));
}

static void policy_add_warning(void *ref, const char *text)
{
    struct deciding *d = ref;

    nm_strings_push(d->a, &d->m.warnings, nm_arena_str(d->a, nm_s(text)));
}

static void policy_add_patch(void *ref, const char *json)
{
    struct deciding *d = ref;

    nm_strings_push(d->a, &d->m.patches, nm_arena_str(d->a, nm_s(json)));
}

static void job_call_decide(struct job *j)
{
    const struct pw_policy *m = j->m;
    struct deciding d = { .a = j->arena };
    struct nomad_policy_verdict out = { sizeof out, &d, policy_add_refusal,
                                        policy_add_warning, policy_add_patch };
    struct nomad_policy_request rq = {
        .size = sizeof rq,
        .operation = m->operation,
        .region = m->region,
        .ns = m->ns,
        .object = m->object,
        .before = m->before,
        .token_name = m->token_name,
        .token_accessor = m->token_accessor,
        .token_type = m->token_type,
        .policies = m->policies,
        .roles = m->roles,
        .remote = m->remote,
        .dry_run = m->dry_run,
        .policy_name = nm_empty(m->policy_name) ? NULL : m->policy_name,
        .policy_text = m->policy_text,
        .policy_input = m->policy_input,
    };
    int r = j->w->ops.policy.decide(&j->w->instance, &rq, &out);

    job_send_result(j, r, &pw_verdict_schema, &d.m);
}

static const struct route routes[] = {
    { PW_DECIDE, ON_APART, &pw_policy_schema, job_call_decide },
};

static int policy_check(const struct worker *w, struct nm_error *e)
{
    if (!w->ops.policy.decide)
        return nm_fail(e, -ENOEXEC, "a policy plugin must implement decide");
    return 0;
}

static void policy_describe(const struct worker *w, struct nm_arena *a,
                            struct pw_plugin *m)
{
    for (const char *const *s = w->ops.policy.operations; s && *s; s++)
        nm_strings_push(a, &m->schemes, *s);
    operations_add(a, &m->ops, "decide", true);
}

const struct kind kind_policy = {
    sizeof(struct nomad_policy),
    routes,
    NM_COUNT(routes),
    policy_check,
    policy_describe,
    NULL,
    NULL,
};

/* SPDX-License-Identifier: Apache-2.0 */
/* Determines which calls must run one after another, and which object they lock
 * (call_locks.tbl.h). server/object_lock.h explains why. */
#include "endpoints/internal.h"

enum kind { JOB = 1, DISPATCH, DEPLOYMENT, KEYRING, ACCESS, ONCE };

static const struct row {
    enum kind kind;
    const char *field;
} rows[RPC_METHODS_N] = {
#define T(method, kind, field) [RPC_##method] = { kind, field },
#include "endpoints/call_locks.tbl.h"
#undef T
};

/* ---- the object of a call ---------------------------------------------------------- */

static const char *request_get_text(const struct srv_call *c, const char *name)
{
    const struct nomad_schema *s = c->rpc->method->req;

    for (uint32_t i = 0; i < s->n; i++) {
        const struct nomad_field *f = &s->fields[i];
        const char *at = (const char *)c->req + f->offset;

        if (f->kind == NOMAD_STRING && nm_streq(f->api ? f->api : f->name, name))
            return *(const char *const *)(const void *)at;
    }
    return NULL;
}

/* Returns the lock key of the deployment's job, because a failed deployment can revert
 * its job. */
static char *turn_key_of_deployment(const struct srv_call *c, const char *id)
{
    const struct nm_deployment *d = id ? store_deployment(srv_store(c), id) : NULL;

    return d ? object_lock_key_of_job(d->namespace, d->job_id) : NULL;
}

/* Returns a lock key only for requests with an idempotency token: two dispatches of one
 * job are independent, but repetitions of one dispatch are not. */
static char *turn_key_of_dispatch(const struct srv_call *c, const char *id)
{
    const char *token = c->w->idempotency_token;

    return nm_empty(token)
               ? NULL
               : nm_asprintf("%d\n%s\n%s\n%s", DISPATCH, srv_ns(c), id, token);
}

/* Returns the key of the object that the call must lock, or NULL if the call needs no
 * lock. */
static char *turn_key_of_call(const struct srv_call *c)
{
    const struct row *r = &rows[c->rpc->method->id];
    const char *id;

    if (!r->kind)
        return NULL;
    if (c->rpc->method->id == RPC_job_register) {
        const struct nm_job *j = ((const struct nm_job_register_request *)c->req)->job;

        return j ? object_lock_key_of_job(srv_ns(c), j->id) : NULL;
    }
    id = nm_s(request_get_text(c, r->field));
    switch (r->kind) {
    case JOB:
        return object_lock_key_of_job(srv_ns(c), id);
    case DISPATCH:
        return turn_key_of_dispatch(c, id);
    case DEPLOYMENT:
        return turn_key_of_deployment(c, id);
    default:
        return nm_asprintf("%d\n%s", r->kind, id);
    }
}

static void turn_on_acquired(struct object_lock_waiter *w)
{
    struct srv_call *c = NM_CONTAINER(w, struct srv_call, lock);

    c->waiting = false;
    env_timer(server_env(c->s), &c->timer, 0, c->turn_again, c);
}

bool turn_acquire_for_call(struct srv_call *c, void (*again)(void *arg))
{
    char *key = c->lock.lock ? NULL : turn_key_of_call(c);

    if (!key)
        return true;
    c->turn_again = again;
    c->lock.acquired = turn_on_acquired;
    /* If the caller disconnects while it waits, the call leaves the queue. */
    c->waiting = !object_lock_acquire(c->s, key, &c->lock);
    return !c->waiting;
}

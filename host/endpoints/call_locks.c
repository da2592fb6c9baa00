/* SPDX-License-Identifier: Apache-2.0 */
/* Determines which calls must run one after another, and which object they lock
 * (call_locks.tbl.h). server/object_lock.h explains why. */
#include "endpoints/internal.h"

enum kind {
    JOB = 1,
    DISPATCH,
    DEPLOYMENT,
    HOST_VOLUME,
    KEYRING,
    ACCESS,
    ONCE,
    NAMESPACES
};

static const struct call_locks_row {
    enum kind kind;
    const char *field;
} rows[RPC_METHODS_N] = {
#define T(method, kind, field) [RPC_##method] = { kind, field },
#include "endpoints/call_locks.tbl.h"
#undef T
};

/* ---- the object of a call ---------------------------------------------------------- */

static const char *request_get_text(const struct endpoint_call *call, const char *name)
{
    const struct nomad_schema *schema = call->rpc->method->req;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const char *at = (const char *)call->req + field->offset;

        if (field->kind == NOMAD_STRING &&
            nm_streq(field->api ? field->api : field->name, name))
            return *(const char *const *)(const void *)at;
    }
    return NULL;
}

/* Returns the lock key of the deployment's job, because a failed deployment can revert
 * its job. */
static char *turn_key_of_deployment(const struct endpoint_call *call, const char *id)
{
    const struct nm_deployment *deployment =
        id ? store_deployment(endpoint_store(call), id) : NULL;

    return deployment ? object_lock_key_of_job(deployment->namespace, deployment->job_id)
                      : NULL;
}

/* Returns a lock key only for requests with an idempotency token: two dispatches of one
 * job are independent, but repetitions of one dispatch are not. */
static char *turn_key_of_dispatch(const struct endpoint_call *call, const char *id)
{
    const char *token = call->write_options->idempotency_token;

    return nm_empty(token)
               ? NULL
               : nm_asprintf("%d\n%s\n%s\n%s", DISPATCH, endpoint_ns(call), id, token);
}

/* A new volume needs no lock, because nobody knows its ID yet. */
static char *turn_key_of_host_volume(const struct endpoint_call *call, const char *id)
{
    const char *namespace = endpoint_ns(call);

    if (call->rpc->method->req == &nm_host_volume_create_request_schema) {
        const struct nm_host_volume *volume =
            ((const struct nm_host_volume_create_request *)call->req)->volume;

        id = volume ? volume->id : "";
        if (volume && !nm_empty(volume->namespace))
        namespace = volume->namespace;
    }
    return nm_empty(id) ? NULL : nm_asprintf("%d\n%s\n%s", HOST_VOLUME, namespace, id);
}

/* Returns the key of the object that the call must lock, or NULL if the call needs no
 * lock. */
static char *turn_key_of_call(const struct endpoint_call *call)
{
    const struct call_locks_row *row = &rows[call->rpc->method->id];
    const char *id;

    if (!row->kind)
        return NULL;
    if (call->rpc->method->id == RPC_job_register) {
        const struct nm_job *job =
            ((const struct nm_job_register_request *)call->req)->job;

        return job ? object_lock_key_of_job(endpoint_ns(call), job->id) : NULL;
    }
    id = nm_s(request_get_text(call, row->field));
    switch (row->kind) {
    case JOB:
        return object_lock_key_of_job(endpoint_ns(call), id);
    case DISPATCH:
        return turn_key_of_dispatch(call, id);
    case DEPLOYMENT:
        return turn_key_of_deployment(call, id);
    case HOST_VOLUME:
        return turn_key_of_host_volume(call, id);
    default:
        return nm_asprintf("%d\n%s", row->kind, id);
    }
}

/* ---- waiting ----------------------------------------------------------------------- */

void turn_continue(struct endpoint_call *call)
{
    call->waiting = false;
    env_timer(server_env(call->server), &call->timer, 0, call->turn_again, call);
}

static void turn_on_acquired(struct object_lock_waiter *waiter)
{
    turn_continue(NM_CONTAINER(waiter, struct endpoint_call, lock));
}

/* If the caller disconnects while it waits, the call leaves the queue. */
bool turn_acquire_for_call(struct endpoint_call *call, void (*again)(void *arg))
{
    char *key = call->lock.lock ? NULL : turn_key_of_call(call);

    if (!key)
        return true;
    call->turn_again = again;
    call->lock.acquired = turn_on_acquired;
    call->waiting = !object_lock_acquire(call->server, key, &call->lock);
    return !call->waiting;
}

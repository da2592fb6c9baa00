/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps one certificate of a task valid. Each certificate has a new key, which never
 * leaves this node.
 *
 * A certificate is renewed after about half of its lifetime, or at once if its root is no
 * longer trusted. A blocking query reports the changes of the roots. */
#include "base/backoff.h"
#include "client/mesh/mesh.h"
#include "client/node/node.h"
#include "client/state/redact.h"
#include "client/state/server_read.h"
#include "client/task/task.h"
#include "net/net.h"

#define RETRY_MIN (250 * NM_MILLISECOND)
#define RETRY_MAX (10 * NM_SECOND)
/* a leader election takes less time than this many retries */
#define FAILURES_NOT_REPORTED 4
/* Renewals happen between these percentages of the lifetime, so that tasks that started
 * together do not restart together. */
#define RENEW_FROM_PERCENT 50
#define RENEW_TO_PERCENT 60
#define POOL_SIGNING_MAX 16

static void certificate_request(void *arg);
static void certificate_watch(void *arg);

void mesh_call_cancel(struct task_runner *task, struct mesh_call *call)
{
    if (call->pending)
        rpc_call_cancel(nm_take(&call->pending));
    if (call->query)
        server_read_cancel(nm_take(&call->query));
    env_timer_cancel(task->alloc->client->env, &call->timer);
}

void mesh_call_retry(struct task_runner *task, struct mesh_call *call, const char *what,
                     const struct nm_error *error, void (*send)(void *arg), void *arg)
{
    if (call->failures == FAILURES_NOT_REPORTED) {
        _cleanup_free_ char *text =
            nm_asprintf("%s: %s. The client tries again", what, error->what);

        task_log(NM_LOG_WARN, task, what, error->what);
        task_runner_message(task, "Identity", text);
    }
    env_timer(task->alloc->client->env, &call->timer,
              nm_backoff_pause(call->failures++, RETRY_MIN, RETRY_MAX), send, arg);
}

static void key_done(struct nm_buf *key)
{
    nm_wipe(key->p, key->cap);
    nm_buf_done(key);
    *key = (struct nm_buf){ 0 };
}

static void certificate_set_bundle(struct mesh_certificate *certificate,
                                   const struct nm_trust_bundle *bundle)
{
    nm_unref(certificate->bundle);
    certificate->bundle = NM_COPY(NULL, nm_trust_bundle, bundle);
}

const char *certificate_get_roots(const struct mesh_certificate *certificate,
                                  struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf pem = { 0 };

    for (uint32_t i = 0; i < certificate->bundle->roots.n; i++)
        nm_buf_puts(&pem,
                    NM_AT(nm_authority_root, certificate->bundle->roots, i)->certificate);
    return nm_arena_str(arena, nm_buf_cstr(&pem));
}

/* ---- pools ------------------------------------------------------------------------- */
void certificate_pool_init(struct certificate_pool *pool)
{
    nm_list_init(&pool->members);
    nm_list_init(&pool->queue);
}

bool certificate_pool_finish_batch(struct certificate_pool *pool)
{
    bool is_signed = true;

    NM_LIST_EACH (i, &pool->members) {
        struct mesh_certificate *member =
            NM_CONTAINER(i, struct mesh_certificate, member);

        member->is_in_batch |= !pool->has_open_batch;
        if (member->is_in_batch && !member->key.n)
            is_signed = false;
    }
    pool->has_open_batch = !is_signed;
    return is_signed;
}

/* Takes one of the pool's POOL_SIGNING_MAX signing slots. Returns false if none is free:
 * the certificate is then queued, and requested later. */
static bool certificate_take_turn(struct mesh_certificate *certificate)
{
    if (!certificate->pool || certificate->has_turn)
        return true;
    nm_list_del(&certificate->queued);
    if (certificate->pool->signing == POOL_SIGNING_MAX) {
        nm_list_add(&certificate->pool->queue, &certificate->queued);
        return false;
    }
    certificate->pool->signing++;
    certificate->has_turn = true;
    return true;
}

static void certificate_pass_turn(struct mesh_certificate *certificate)
{
    struct mesh_certificate *next;

    if (!certificate->has_turn)
        return;
    certificate->has_turn = false;
    certificate->pool->signing--;
    if (nm_list_empty(&certificate->pool->queue))
        return;
    next = NM_CONTAINER(certificate->pool->queue.next, struct mesh_certificate, queued);
    (void)certificate_take_turn(next);
    env_timer(certificate->task->alloc->client->env, &next->sign.timer, 0,
              certificate_request, next);
}

/* Restarts the blocking query for the root certificates at `index`, because the running
 * query could return an older answer. */
static void certificate_restart_watch(struct mesh_certificate *certificate,
                                      uint64_t index)
{
    struct mesh_certificate *previous =
        certificate->pool ? certificate->pool->watcher : certificate;

    if (previous)
        mesh_call_cancel(certificate->task, &previous->watch);
    if (certificate->pool)
        certificate->pool->watcher = certificate;
    certificate->index = index;
    certificate_watch(certificate);
}

static void certificate_leave_pool(struct mesh_certificate *certificate)
{
    struct certificate_pool *pool = certificate->pool;

    nm_list_del(&certificate->member);
    nm_list_del(&certificate->queued);
    certificate_pass_turn(certificate);
    if (pool->watcher != certificate)
        return;
    pool->watcher = NULL;
    if (nm_list_empty(&pool->members))
        return;
    /* The new watcher starts its query from a timer, because the caller may be freeing
     * all members. */
    pool->watcher = NM_CONTAINER(pool->members.next, struct mesh_certificate, member);
    pool->watcher->index = certificate->index;
    env_timer(certificate->task->alloc->client->env, &pool->watcher->watch.timer, 0,
              certificate_watch, pool->watcher);
}

/* ---- signing ----------------------------------------------------------------------- */
static void certificate_schedule_renewal(void *arg)
{
    struct mesh_certificate *certificate = arg;
    struct nm_env *env = certificate->task->alloc->client->env;
    int64_t left_ns = NM_MAX(certificate->renew_ns - env_now(env), 0);

    env_timer(env, &certificate->sign.timer, NM_MIN(left_ns, CERTIFICATE_CLOCK_CHECK_NS),
              left_ns > CERTIFICATE_CLOCK_CHECK_NS ? certificate_schedule_renewal
                                                   : certificate_request,
              certificate);
}

static void certificate_retry(struct mesh_certificate *certificate,
                              const struct nm_error *error)
{
    mesh_call_retry(certificate->task, &certificate->sign,
                    "Cannot get a signed certificate from the servers", error,
                    certificate_request, certificate);
}

static void certificate_on_signed(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_certificate_response *response = resp;
    struct mesh_certificate *certificate = arg;
    struct client *client = certificate->task->alloc->client;
    struct nm_error empty = { 0 };
    int64_t step;

    certificate->sign.pending = NULL;
    certificate_pass_turn(certificate);
    if (!error && (!response->bundle || !response->bundle->roots.n ||
                   response->ttl.ns < NM_CERTIFICATE_TTL_MIN)) {
        nm_fail(&empty, NM_EREMOTE, "the response is incomplete");
        error = &empty;
    }
    if (error) {
        certificate_retry(certificate, error);
        return;
    }
    certificate->sign.failures = 0;
    key_done(&certificate->key);
    certificate->key = certificate->next_key;
    certificate->next_key = (struct nm_buf){ 0 };
    nm_buf_clear(&certificate->next_public_key);
    nm_buf_clear(&certificate->chain);
    nm_buf_puts(&certificate->chain, nm_s(response->chain));
    certificate_set_bundle(certificate, response->bundle);
    free(certificate->root_id);
    certificate->root_id =
        nm_strdup(nm_s(NM_AT(nm_authority_root, response->bundle->roots, 0)->id));
    certificate->end_ns = env_now(client->env) + response->ttl.ns;
    step = response->ttl.ns / 100;
    certificate->renew_ns = env_now(client->env) + step * RENEW_FROM_PERCENT +
                            (int64_t)nm_rng_below(&client->rng, (uint64_t)step) *
                                (RENEW_TO_PERCENT - RENEW_FROM_PERCENT);
    certificate_schedule_renewal(certificate);
    certificate_restart_watch(certificate, response->meta.index);
    certificate->changed(certificate->arg, true);
}

static void certificate_request(void *arg)
{
    _cleanup_unref_ struct nm_certificate_request *rq = NM_MAKE(nm_certificate_request);
    struct nm_arena *arena = nm_arena_of(rq);
    struct mesh_certificate *certificate = arg;
    struct client *client = certificate->task->alloc->client;
    struct nm_error error = { 0 };

    if (!certificate_take_turn(certificate))
        return;
    if (!certificate->next_key.n && cert_make_key(&certificate->next_public_key,
                                                  &certificate->next_key, &error) < 0) {
        certificate_retry(certificate, &error);
        return;
    }
    rq->alloc_id = nm_arena_str(arena, certificate->task->alloc->id);
    rq->task = nm_arena_str(arena, certificate->task->task->name);
    rq->identity = nm_arena_str(arena, certificate->identity);
    rq->host = certificate->host ? nm_arena_str(arena, certificate->host) : NULL;
    rq->public_key = nm_arena_str(arena, nm_buf_cstr(&certificate->next_public_key));
    node_write(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
    certificate->sign.pending = rpc_call(client->servers, RPC_authority_sign, rq,
                                         certificate_on_signed, certificate);
}

void certificate_renew(struct mesh_certificate *certificate)
{
    mesh_call_cancel(certificate->task, &certificate->sign);
    certificate_request(certificate);
}

/* ---- the roots --------------------------------------------------------------------- */
static bool bundle_has_root(const struct nm_trust_bundle *bundle, const char *id)
{
    for (uint32_t i = 0; bundle && i < bundle->roots.n; i++)
        if (nm_streq(NM_AT(nm_authority_root, bundle->roots, i)->id, id))
            return true;
    return false;
}

static void certificate_apply_roots(struct mesh_certificate *certificate,
                                    const struct nm_trust_bundle *bundle)
{
    if (!bundle_has_root(bundle, certificate->root_id)) {
        /* The signing root is no longer trusted. Request a new certificate; the answer
         * also contains the new roots. */
        certificate_renew(certificate);
    } else if (!certificate->bundle ||
               !nm_equal(&nm_trust_bundle_schema, certificate->bundle, bundle)) {
        certificate_set_bundle(certificate, bundle);
        certificate->changed(certificate->arg, false);
    }
}

static void certificate_on_roots(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_authority_response *response = resp;
    struct mesh_certificate *certificate = arg;

    certificate->watch.query = NULL;
    if (error) {
        mesh_call_retry(certificate->task, &certificate->watch,
                        "Cannot get the trusted root certificates from the servers",
                        error, certificate_watch, certificate);
        return;
    }
    certificate->watch.failures = 0;
    certificate->index = response->meta.index;
    certificate_watch(certificate);
    if (!certificate->pool) {
        certificate_apply_roots(certificate, response->bundle);
        return;
    }
    NM_LIST_EACH (i, &certificate->pool->members) {
        struct mesh_certificate *member =
            NM_CONTAINER(i, struct mesh_certificate, member);

        if (member->root_id)
            certificate_apply_roots(member, response->bundle);
    }
}

/* Sends the blocking query for the roots to the leader, because a lagging server could
 * return roots that are already revoked. */
static void certificate_watch(void *arg)
{
    _cleanup_unref_ struct nm_generic_request *rq = NM_MAKE(nm_generic_request);
    struct mesh_certificate *certificate = arg;
    struct client *client = certificate->task->alloc->client;

    node_query(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    rq->opt.min_query_index = certificate->watch.failures ? 0 : certificate->index;
    certificate->watch.query =
        server_read_start(client, certificate->task->alloc->alloc->namespace,
                          RPC_authority_get, rq, certificate_on_roots, certificate);
}

static struct mesh_certificate *certificate_alloc(struct task_runner *task,
                                                  const char *identity,
                                                  void (*changed)(void *arg, bool is_new),
                                                  void *arg)
{
    struct mesh_certificate *certificate = nm_alloc(sizeof *certificate);

    certificate->task = task;
    certificate->identity = nm_strdup(identity);
    certificate->changed = changed;
    certificate->arg = arg;
    return certificate;
}

struct mesh_certificate *certificate_new_for_host(struct task_runner *task,
                                                  struct certificate_pool *pool,
                                                  const char *host,
                                                  void (*changed)(void *arg, bool is_new),
                                                  void *arg)
{
    struct mesh_certificate *certificate = certificate_alloc(task, "", changed, arg);

    certificate->host = nm_strdup(host);
    certificate->pool = pool;
    nm_list_add(&pool->members, &certificate->member);
    certificate_request(certificate);
    return certificate;
}

struct mesh_certificate *certificate_new(struct task_runner *task, const char *identity,
                                         const char *root_id, int64_t renew_ns,
                                         void (*changed)(void *arg, bool is_new),
                                         void *arg)
{
    struct mesh_certificate *certificate =
        certificate_alloc(task, identity, changed, arg);

    if (!root_id) {
        certificate_request(certificate);
        return certificate;
    }
    certificate->root_id = nm_strdup(root_id);
    certificate->renew_ns = renew_ns;
    certificate_schedule_renewal(certificate);
    certificate_watch(certificate);
    return certificate;
}

void certificate_free(struct mesh_certificate *certificate)
{
    mesh_call_cancel(certificate->task, &certificate->sign);
    mesh_call_cancel(certificate->task, &certificate->watch);
    if (certificate->pool)
        certificate_leave_pool(certificate);
    key_done(&certificate->key);
    key_done(&certificate->next_key);
    nm_buf_done(&certificate->next_public_key);
    nm_buf_done(&certificate->chain);
    nm_unref(certificate->bundle);
    free(certificate->root_id);
    free(certificate->identity);
    free(certificate->host);
    free(certificate);
}

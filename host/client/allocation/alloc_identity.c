/* SPDX-License-Identifier: Apache-2.0 */
/* Requests the signed identities of an allocation (docs/internals/servers.md,
 * "Identities"). The allocation contains the default identity of each task. The servers
 * sign the other identities on request, all in one call. The client repeats this call
 * when half of the identities' lifetime has passed, and when a root key that has signed
 * one of them is removed. In that case the call also replaces the default identities. */
#include "client/allocation/allocation.h"
#include "client/hooks/hooks.h"
#include "client/node/node.h"
#include "client/services/services.h"
#include "client/state/alloc_memory.h"
#include "client/state/record.h"
#include "client/state/share.h"

#define RENEW_MIN (10 * NM_SECOND)
#define RENEW_RETRY (10 * NM_SECOND)
#define SIGN_RETRY NM_SECOND        /* while the tasks wait for their first tokens */
#define SERVICE_NAME_BYTES_MAX 1024 /* A longer name cannot be registered anyway. */

struct alloc_identities {
    struct nm_arena *arena; /* owns alloc->tokens; NULL before the first tokens */
    int64_t renew_ns;       /* wall clock, when the tokens are renewed; 0: never */
    struct nm_timer timer;  /* for the renewal or a retry */
    bool key_removed; /* the root key of a token was removed: renew all identities */
    bool is_outdated; /* an update has changed the identity of a service */
    /* The following members describe the request alloc->sign. */
    struct share_ticket ticket;
    struct rpc_pending *call; /* NULL while the request waits for its share */
    void (*done)(struct alloc_runner *alloc); /* NULL: a renewal */
    /* AllocModifyIndex at the request; a newer version may need more identities */
    uint64_t version;
    bool more; /* the request is for identities that a newer job added */
};

static void alloc_identity_send_request(struct alloc_runner *alloc,
                                        void (*done)(struct alloc_runner *alloc),
                                        bool more);

static int64_t
alloc_identity_store_tokens(struct alloc_runner *alloc,
                            const struct nm_alloc_identities_response *response)
{
    struct nm_arena *arena = nm_arena_new();
    int64_t soonest = INT64_MAX, now = env_now(alloc->client->env);
    nomad_map map = { 0 };

    /* Keep a token that the servers do not renew: the removal of services can need it. */
    for (uint32_t i = 0; i < response->rejections.n; i++) {
        const struct nm_rejection *rejection = response->rejections.v[i];
        const char *key = nm_arena_printf(arena, "%s/%s", rejection->workload_identifier,
                                          rejection->identity_name);

        if (nm_map_value(&alloc->tokens, key))
            nm_map_set(arena, &map, key, nm_map_value(&alloc->tokens, key));
    }
    for (uint32_t i = 0; i < response->signed_identities.n; i++) {
        const struct nm_signed_workload_identity *identity =
            NM_AT(nm_signed_workload_identity, response->signed_identities, i);

        nm_map_set(arena, &map,
                   nm_arena_printf(arena, "%s/%s", identity->workload_identifier,
                                   identity->identity_name),
                   identity->jwt);
        if (!nm_time_is_zero(identity->expiration))
            soonest = NM_MIN(soonest, (nm_time_to_ns(identity->expiration) - now) / 2);
    }
    nm_arena_free(alloc->identities->arena);
    alloc->identities->arena = arena;
    alloc->tokens = map;
    return soonest;
}

static void alloc_identity_renew(void *arg)
{
    struct alloc_runner *alloc = arg;

    /* Postpone the renewal while a task is being recovered, because such a task cannot be
     * notified of new tokens. */
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st == TASK_RECOVERING) {
            env_timer(alloc->client->env, &alloc->identities->timer, NM_SECOND,
                      alloc_identity_renew, alloc);
            return;
        }
    alloc_identity_send_request(alloc, NULL, false);
}

static void
alloc_identity_fail_rejected(struct alloc_runner *alloc,
                             const struct nm_alloc_identities_response *response)
{
    for (uint32_t i = 0; i < response->rejections.n; i++) {
        const struct nm_rejection *rejection =
            NM_AT(nm_rejection, response->rejections, i);

        nm_fail(&alloc->failure, NM_EREMOTE, "identity '%s' was not signed: %s",
                rejection->identity_name, rejection->reason);
    }
}

/* Fails an allocation that has no memory for its first tokens. */
static void alloc_identity_charge_tokens(struct alloc_runner *alloc)
{
    struct nm_error error = { 0 };

    if (alloc_memory_charge(alloc, alloc->identities->arena, 0, &error) == 0)
        return;
    nm_arena_free(nm_take(&alloc->identities->arena));
    alloc->tokens = (nomad_map){ 0 };
    if (!alloc->failure.code)
        alloc->failure = error;
}

static void alloc_identity_retry_sign(void *arg)
{
    struct alloc_runner *alloc = arg;
    void (*done)(struct alloc_runner * alloc) = alloc->identities->done;

    if (alloc->ending)
        done(alloc);
    else
        alloc_identity_send_request(alloc, done, false);
}

static void alloc_identity_end_request(struct alloc_runner *alloc)
{
    alloc->identities->call = NULL;
    share_release(&alloc->identities->ticket);
    nm_unref(nm_take(&alloc->sign));
}

static void alloc_identity_on_signed(const struct nm_error *error, void *resp, void *arg)
{
    struct alloc_runner *alloc = arg;
    void (*done)(struct alloc_runner * alloc) = alloc->identities->done;
    /* Do not signal or restart tasks if no earlier tokens are stored. An older version of
     * the agent did not save tokens, although its tasks have received them. */
    bool quiet = !alloc->identities->arena || alloc->identities->more;
    bool changed = alloc->identities->version != alloc->alloc->alloc_modify_index;
    int64_t wait = RENEW_RETRY;

    alloc_identity_end_request(alloc);
    if (error) {
        log_warn(CLIENT_LOG, "cannot get identities of an allocation", "alloc_id",
                 alloc->id, "reason", error->what, NULL);
        if (done && rpc_error_is_unanswered(error)) {
            env_timer(alloc->client->env, &alloc->identities->timer, SIGN_RETRY,
                      alloc_identity_retry_sign, alloc);
            alloc_runner_unref(alloc);
            return;
        }
        if (done && !alloc->failure.code)
            alloc->failure = *error;
    } else {
        wait = alloc_identity_store_tokens(alloc, resp);
        /* Tasks are not notified now, so they still use their earlier tokens. */
        if (alloc->identities->more && alloc->identities->renew_ns)
            wait =
                NM_MIN(wait, alloc->identities->renew_ns - env_now(alloc->client->env));
        if (done) {
            alloc_identity_fail_rejected(alloc, resp);
            alloc_identity_charge_tokens(alloc);
        } else {
            alloc_memory_record(alloc, alloc->identities->arena);
            for (size_t i = 0; i < alloc->tasks_n; i++)
                task_identity_renewed(alloc->tasks[i], quiet);
        }
    }
    alloc->identities->renew_ns = 0;
    if (wait != INT64_MAX && alloc->phase < ALLOC_DEAD && !alloc->detached) {
        alloc->identities->renew_ns =
            env_now(alloc->client->env) + NM_MAX(wait, RENEW_MIN);
        env_timer(alloc->client->env, &alloc->identities->timer, NM_MAX(wait, RENEW_MIN),
                  alloc_identity_renew, alloc);
    }
    if (!done)
        alloc_runner_save(alloc);
    if (done)
        done(alloc);
    if (changed && !error)
        alloc_identity_request_missing(alloc);
    alloc_runner_unref(alloc);
}

static void alloc_identity_on_granted(void *arg)
{
    struct alloc_runner *alloc = arg;
    struct nm_alloc_identities_request *rq = alloc->sign;

    node_query(alloc->client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    rq->opt.allow_stale = true;
    /* The server that answers must know the current version of the job. */
    rq->opt.min_query_index =
        NM_MAX(alloc->alloc->create_index, alloc->alloc->alloc_modify_index);
    rq->opt.min_query_index -= rq->opt.min_query_index != 0;
    alloc->identities->call = rpc_call(alloc->client->servers, RPC_alloc_sign_identities,
                                       rq, alloc_identity_on_signed, alloc);
}

static void alloc_identity_add_request(struct alloc_runner *alloc,
                                       struct nm_alloc_identities_request *rq,
                                       const char *workload, const char *name,
                                       const char *identity)
{
    struct nm_arena *ar = nm_arena_of(rq);
    struct nm_workload_identity_request *request =
        NM_NEW(ar, nm_workload_identity_request);

    request->alloc_id = nm_arena_str(ar, alloc->id);
    request->identity_name = nm_arena_str(ar, identity);
    request->workload_identifier = nm_arena_str(ar, workload);
    request->workload_type = name != NULL; /* 1: a service, which has its own name */
    request->interpolated_workload_identifier =
        nm_arena_printf(ar, "%.*s", SERVICE_NAME_BYTES_MAX, nm_s(name));
    nm_list_push(ar, &rq->identities, request);
}

/* Adds the services of the task, or those of the group if `task` is NULL. */
static void alloc_identity_add_services(struct alloc_runner *alloc,
                                        struct nm_alloc_identities_request *rq,
                                        struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nm_list *services = task ? &task->task->services : &alloc->tg->services;
    const struct task_env *env = NULL;

    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);

        if (!service->identity || nm_empty(service->identity->name))
            continue;
        if (!env)
            env = task ? task_runner_env(task, arena) : alloc_env(alloc, arena);
        alloc_identity_add_request(alloc, rq, service->name,
                                   task_env_replace(env, arena, service->name),
                                   service->identity->name);
    }
}

static bool alloc_identity_is_missing(const struct alloc_runner *alloc,
                                      const struct nm_alloc_identities_request *rq)
{
    for (uint32_t i = 0; i < rq->identities.n; i++) {
        const struct nm_workload_identity_request *request = rq->identities.v[i];

        if (!alloc_token(alloc, request->workload_identifier, request->identity_name))
            return true;
    }
    return false;
}

/* The servers omit default identities that are too large. */
static bool alloc_lacks_default_token(const struct alloc_runner *alloc,
                                      const struct nm_task *task)
{
    return alloc->phase < ALLOC_RUNNING && !alloc_token(alloc, task->name, "default");
}

static void alloc_identity_send_request(struct alloc_runner *alloc,
                                        void (*done)(struct alloc_runner *alloc),
                                        bool more)
{
    struct nm_alloc_identities_request *rq = NM_MAKE(nm_alloc_identities_request);

    alloc_identity_add_services(alloc, rq, NULL);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct nm_task *task = alloc->tasks[i]->task;

        alloc_identity_add_services(alloc, rq, alloc->tasks[i]);
        if (task->identity &&
            (alloc->identities->key_removed || alloc_lacks_default_token(alloc, task) ||
             alloc_get_requested_token(alloc, task->name, task->identity->name)))
            alloc_identity_add_request(alloc, rq, task->name, NULL, task->identity->name);
        for (uint32_t k = 0; k < task->identities.n; k++) {
            const struct nm_workload_identity *id = task->identities.v[k];

            if (!id->certificate)
                alloc_identity_add_request(alloc, rq, task->name, NULL, id->name);
        }
    }
    if (!rq->identities.n || alloc->sign ||
        (more && !alloc->identities->is_outdated &&
         !alloc_identity_is_missing(alloc, rq))) {
        nm_unref(rq);
        if (done)
            done(alloc);
        return;
    }
    alloc->identities->done = done;
    alloc->identities->version = alloc->alloc->alloc_modify_index;
    alloc->identities->more = more;
    alloc->identities->is_outdated = false;
    alloc_runner_ref(alloc);
    alloc->sign = rq;
    alloc->identities->ticket = (struct share_ticket){
        .kind = SHARE_SIGNING,
        .bytes = (size_t)(rq->identities.n - 1) * SHARE_BYTES_PER_START,
        .on_granted = alloc_identity_on_granted,
        .arg = alloc,
        /* The tasks run during a renewal, and their tokens expire. */
        .is_urgent = !done
    };
    if (share_acquire(alloc->client, alloc->alloc->namespace, &alloc->identities->ticket))
        alloc_identity_on_granted(alloc);
}

void alloc_identity_sign(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc))
{
    alloc_identity_send_request(alloc, done, false);
}

static void services_encode_identities(const nm_list *services, struct nm_buf *bytes)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        if (service->identity)
            nm_msgpack_encode(&nm_workload_identity_schema, service->identity, bytes);
    }
}

void alloc_identity_update(struct alloc_runner *alloc, const struct nm_task_group *old)
{
    _cleanup_(nm_buf_done) struct nm_buf before = { 0 }, after = { 0 };

    services_encode_identities(&old->services, &before);
    services_encode_identities(&alloc->tg->services, &after);
    for (uint32_t i = 0; i < old->tasks.n; i++) {
        services_encode_identities(&NM_AT(nm_task, old->tasks, i)->services, &before);
        services_encode_identities(&NM_AT(nm_task, alloc->tg->tasks, i)->services,
                                   &after);
    }
    if (after.n && (before.n != after.n || memcmp(before.p, after.p, after.n) != 0))
        alloc->identities->is_outdated = true;
}

void alloc_identity_request_missing(struct alloc_runner *alloc)
{
    if (alloc->phase == ALLOC_RUNNING && !alloc->detached)
        alloc_identity_send_request(alloc, NULL, true);
}

/* Returns true if the header of the token names none of the keys. */
static bool token_key_is_removed(const char *token, const nomad_strings *key_ids)
{
    _cleanup_(nm_buf_done) struct nm_buf header = { 0 };

    if (!token || nm_unbase64(&header, token, strcspn(token, "."), true) < 0)
        return false;
    for (uint32_t i = 0; i < key_ids->n; i++)
        if (nm_find_text(nm_buf_cstr(&header), key_ids->v[i]))
            return false;
    return true;
}

void alloc_identity_check_keys(struct alloc_runner *alloc, const nomad_strings *key_ids)
{
    bool removed = false;

    if (alloc->phase != ALLOC_RUNNING || alloc->detached || alloc->sign)
        return;
    for (uint32_t i = 0; i < alloc->tokens.n; i++)
        removed |= token_key_is_removed(alloc->tokens.v[i], key_ids);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        removed |= token_key_is_removed(
            alloc_token(alloc, alloc->tasks[i]->task->name, "default"), key_ids);
    if (!removed)
        return;
    alloc->identities->key_removed = true;
    env_timer(alloc->client->env, &alloc->identities->timer, 0, alloc_identity_renew,
              alloc);
}

/* Schedules the renewal of the tokens for the time in the saved state. If no tokens were
 * saved, requests them now. */
void alloc_identity_resume(struct alloc_runner *alloc)
{
    int64_t remaining = alloc->identities->renew_ns - env_now(alloc->client->env);

    if (!alloc->identities->arena)
        alloc_identity_send_request(alloc, NULL, false);
    else if (alloc->identities->renew_ns)
        env_timer(alloc->client->env, &alloc->identities->timer, NM_MAX(remaining, 0),
                  alloc_identity_renew, alloc);
}

void alloc_identity_cancel(struct alloc_runner *alloc)
{
    env_timer_cancel(alloc->client->env, &alloc->identities->timer);
    if (!alloc->sign)
        return;
    if (alloc->identities->call)
        rpc_call_cancel(alloc->identities->call);
    alloc_identity_end_request(alloc);
    alloc_runner_unref(alloc);
}

void alloc_identity_end_wait(struct alloc_runner *alloc)
{
    if (!alloc->sign || alloc->identities->call || !alloc->identities->done)
        return;
    alloc_identity_cancel(alloc);
    env_timer(alloc->client->env, &alloc->identities->timer, 0, alloc_identity_retry_sign,
              alloc);
}

void alloc_identity_init(struct alloc_runner *alloc)
{
    alloc->identities = nm_alloc(sizeof *alloc->identities);
}

void alloc_identity_free(struct alloc_runner *alloc)
{
    assert(!alloc->sign);
    env_timer_cancel(alloc->client->env, &alloc->identities->timer);
    nm_arena_free(alloc->identities->arena);
    free(alloc->identities);
}

void alloc_identity_save(const struct alloc_runner *alloc, struct nm_saved_alloc *saved)
{
    saved->tokens = alloc->tokens;
    saved->renew_ns = alloc->identities->renew_ns;
}

void alloc_identity_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved)
{
    alloc->identities->renew_ns = saved->renew_ns;
    if (!saved->tokens.n)
        return;
    alloc->identities->arena = nm_arena_new();
    alloc->tokens = record_copy_map(&saved->tokens, alloc->identities->arena);
    alloc_memory_record(alloc, alloc->identities->arena);
}

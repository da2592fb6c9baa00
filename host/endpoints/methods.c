/* SPDX-License-Identifier: Apache-2.0 */
/* Runs each RPC call: registers methods, waits for a leader, authorizes the caller, and
 * sends the answer exactly once.
 *
 *   rpc call -> leader needed? forward it, or wait for one (5 s) -> authorized?
 *            -> a late write of a node? refuse it (node_epoch.c)
 *            -> another call decides on the same object? wait (call_locks.c)
 *            -> other calls work on too many large objects? wait (call_memory.c)
 *            -> the method
 *            -> endpoint_reply / endpoint_fail, now or later -> rpc_reply / rpc_fail
 *
 * If the caller disconnects, a blocking read ends. A write that was proposed continues,
 * and its answer is dropped. */
#include "base/logging/log.h"
#include "endpoints/operator/health.h"
#include "endpoints/access/admit.h"
#include "endpoints/call_memory.h"
#include "endpoints/job/rollout.h"
#include "endpoints/list_budget.h"
#include "endpoints/node/service_journal.h"
#include "endpoints/node_epoch.h"
#include "endpoints/node_load.h"

#define LEADER_WAIT (5 * NM_SECOND)
/* Longest time that a call waits for the cluster's first key. Creating this key is slow
 * on a busy machine. */
#define KEY_WAIT (30 * NM_SECOND)
/* Interval at which a waiting call checks again even without an event. A few conditions
 * have no event, such as a connection to the leader that does not exist yet. */
#define RECHECK_INTERVAL (1 * NM_SECOND)

struct methods_binding {
    struct server *server;
    struct endpoint_row row;
};

static void call_free(struct endpoint_call *call)
{
    if (call->forward)
        forward_cancel(call);
    regions_cancel(call->regions);
    policy_cancel(&call->policy);
    endpoint_cancel_node_requests(call);
    if (call->inner)
        rpc_local_cancel(call->inner);
    gateways_cancel(call);
    query_cancel(call);
    if (call->weak_reference)
        *call->weak_reference = NULL;
    node_load_remove_call(call);
    env_timer_cancel(server_env(call->server), &call->timer);
    store_watch_done(&call->watch);
    if (call->page)
        store_iter_release(&call->page->it);
    nm_arena_unref(call->part);
    nm_list_del(&call->node);
    nm_list_del(&call->paused);
    nm_list_del(&call->lock.node);
    object_lock_release(nm_take(&call->lock.lock));
    call_memory_release(call);
    nm_arena_unref(call->arena); /* frees `call`, too */
}

void endpoint_reply(struct endpoint_call *call)
{
    assert(!call->answered);
    call->answered = true;
    if (call->rpc) {
        call_memory_count_reply(call);
        rpc_reply(call->rpc);
    }
    call_free(call);
}

/* Sets the error "No cluster leader", with the reason if this server is restoring its
 * state. */
static void error_set_no_leader(const struct endpoint_call *call, struct nm_error *error)
{
    int percent = server_restoring(call->server);

    if (percent >= 0 && !server_leader_address(call->server))
        nm_fail(error, NM_ENOLEADER,
                "%s: since its start this server has had no leader, and cannot determine "
                "which entries of its log are committed. Start the other servers; if "
                "they are lost permanently, recover with peers.json",
                nm_code_text(NM_ENOLEADER));
    else if (percent < 0)
        nm_fail(error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
    else
        nm_fail(error, NM_ENOLEADER,
                "%s: this server is restoring its state (%d %% complete); try again "
                "later",
                nm_code_text(NM_ENOLEADER), percent);
}

/* Returns true if the call was denied only because this server may lack the newest
 * tokens: it has no contact with a leader, or has just started. */
static bool call_token_is_unverifiable(const struct endpoint_call *call,
                                       const struct nm_error *error)
{
    return error->code == -NM_EDENIED &&
           (server_is_blank(call->server) ||
            (!server_is_leader(call->server) && !server_leader_address(call->server))) &&
           !nm_empty(call->options         ? call->options->auth_token
                     : call->write_options ? call->write_options->auth_token
                                           : NULL);
}

void endpoint_fail(struct endpoint_call *call, const struct nm_error *error)
{
    struct nm_error none = { 0 };

    assert(!call->answered);
    call->answered = true;
    if (call->rpc && call_token_is_unverifiable(call, error)) {
        error_set_no_leader(call, &none);
        error = &none;
    }
    if (call->rpc)
        rpc_fail(call->rpc, error);
    call_free(call);
}

void endpoint_cancel_node_requests(struct endpoint_call *call)
{
    for (uint32_t i = 0; i < call->node_requests.n; i++)
        if (call->node_requests.v[i])
            rpc_call_cancel(call->node_requests.v[i]);
    call->node_requests = (nm_list){ 0 };
}

void endpoint_forward_to_region(struct endpoint_call *call, const char *region)
{
    struct rpc_call *rpc = call->rpc;

    assert(!call->answered);
    call->answered = true;
    rpc_on_cancel(rpc, NULL, NULL);
    call_free(call);
    rpc_call_forward_region(rpc, region);
}

void endpoint_fail_http(struct endpoint_call *call, int http, const char *fmt, ...)
{
    struct nm_error error = { 0 };
    va_list ap;

    va_start(ap, fmt);
    nm_failv(&error, NM_EVALIDATION, fmt, ap);
    va_end(ap);
    error.http = http;
    endpoint_fail(call, &error);
}

/* ---- waiting for the cluster ------------------------------------------------------- */

static void call_end_wait(void *arg)
{
    struct endpoint_call *call = arg;

    nm_list_del(&call->paused);
    call->retry(call);
}

void endpoint_wait_until_ready(struct endpoint_call *call, int64_t until,
                               void (*retry)(void *arg))
{
    int64_t remaining = until - env_mono(server_env(call->server));

    call->retry = retry;
    nm_list_del(&call->paused);
    nm_list_add(&endpoint_methods(call->server)->paused, &call->paused);
    env_timer(server_env(call->server), &call->timer,
              NM_MAX(NM_MIN(remaining, RECHECK_INTERVAL), 0), call_end_wait, call);
}

/* Wakes all waiting calls. Each call gets its own timer, so that the loop can spread many
 * calls over several iterations. */
static void calls_on_readiness(struct server *server)
{
    struct endpoints_methods *methods = endpoint_methods(server);

    events_on_readiness(server);
    while (!nm_list_empty(&methods->paused)) {
        struct endpoint_call *call =
            NM_CONTAINER(methods->paused.next, struct endpoint_call, paused);

        nm_list_del(&call->paused);
        env_timer(server_env(server), &call->timer, 0, call_end_wait, call);
    }
}

/* ---- before the method ------------------------------------------------------------- */

static void call_begin(void *arg);

static bool call_needs_leader(const struct endpoint_call *call)
{
    switch (call->rpc->method->mode) {
    case RPC_WRITE:
        return true;
    case RPC_READ:
    case RPC_BLOCKING:
        return !(call->options && call->options->allow_stale);
    default:
        return false;
    }
}

bool endpoint_leadership_is_unconfirmed(const struct endpoint_call *call)
{
    return call_needs_leader(call) && call->rpc->method->mode != RPC_WRITE &&
           server_is_leader(call->server) && !server_is_stopping(call->server) &&
           !server_may_read(call->server, call->arrived_ns);
}

bool endpoint_state_is_outdated(struct server *server)
{
    return server_is_blank(server) ||
           (server_get_options(server)->acl_enabled &&
            consensus_is_catching_up(server_consensus(server)));
}

/* Returns true if the call has to wait for a state that is being restored. Until this
 * server has a usable state, all calls about the cluster wait. While a snapshot replaces
 * a state, only writes wait: reads and the heartbeats of nodes use the old state. */
static bool call_waits_for_state(const struct endpoint_call *call)
{
    enum rpc_mode mode = call->rpc->method->mode;

    /* The list of servers is part of the log, and is needed most when there is no leader.
     */
    if (call->rpc->method->id == RPC_operator_raft_get && !call_needs_leader(call))
        return false;
    if (endpoint_state_is_outdated(call->server))
        return mode == RPC_WRITE || mode == RPC_READ || mode == RPC_BLOCKING;
    return server_restoring(call->server) >= 0 && server_is_ready(call->server) &&
           mode == RPC_WRITE && call->rpc->method->id != RPC_node_update_status;
}

bool endpoint_retry_at_leader(struct endpoint_call *call)
{
    const struct rpc_method *method = call->rpc->method;

    if ((method->mode != RPC_READ && method->mode != RPC_BLOCKING &&
         method->id != RPC_acl_who_am_i) ||
        call_needs_leader(call) ||
        (call->was_forwarded && method->id != RPC_acl_who_am_i) ||
        server_is_ready(call->server) || endpoint_methods(call->server)->stopping)
        return false;
    if (!call->was_forwarded && forward_to_leader(call, call_begin))
        return true;
    /* Each audited request asks who its user is, also a health check during an outage. So
     * this call does not wait. Its error must show that the leader could know more. */
    if (method->id == RPC_acl_who_am_i) {
        struct nm_error error = { 0 };

        error_set_no_leader(call, &error);
        endpoint_fail(call, &error);
        return true;
    }
    if (server_leader_address(call->server) ||
        env_mono(server_env(call->server)) >= call->deadline)
        return false;
    endpoint_wait_until_ready(call, call->deadline, call_begin);
    return true;
}

/* Returns true if the call needs the first key of the cluster, which the leader is
 * creating in the background. After KEY_WAIT the method itself reports that there is no
 * key. */
static bool call_waits_for_key(const struct endpoint_call *call)
{
    enum rpc_method_id id = call->rpc->method->id;

    return (id == RPC_variables_apply || id == RPC_node_register) &&
           server_is_ready(call->server) &&
           !keyring_ready(server_keyring(call->server)) &&
           env_mono(server_env(call->server)) < call->arrived_ns + KEY_WAIT;
}

/* Returns true if the disk of this leader is full. Another server is taking over, and
 * will get the write. */
static bool call_waits_for_handover(const struct endpoint_call *call)
{
    return call->rpc->method->mode == RPC_WRITE &&
           env_mono(server_env(call->server)) < call->deadline &&
           consensus_is_handing_over(server_consensus(call->server));
}

/* Checks that a call from another server or node names this region. HTTP requests were
 * checked before. */
static int call_check_region(const struct endpoint_call *call, struct nm_error *error)
{
    const char *region = call->write_options ? call->write_options->region
                         : call->options     ? call->options->region
                                             : "";

    if (call->rpc->peer.local || call->rpc->method->mode == RPC_LOCAL ||
        nm_streq(region, server_region(call->server)))
        return 0;
    return nm_fail(error, NM_ENOREGION, "%s",
                   nm_empty(region) ? "missing region for target RPC"
                                    : nm_code_text(NM_ENOREGION));
}

/* Lets the leader answer a task's read of a variable if this server does not know the
 * allocation yet. Otherwise the task could start with a value that was replaced, or whose
 * rollout was reverted, before the allocation was placed. Status.History is stale only
 * if there is no leader. */
static void call_limit_staleness(struct endpoint_call *call)
{
    if (call->rpc->method->id == RPC_status_history &&
        server_leader_address(call->server))
        ((struct nm_query_options *)(uintptr_t)call->options)->allow_stale = false;
    if (call->rpc->method->id == RPC_variables_read && call->options->allow_stale &&
        !server_is_ready(call->server) &&
        strchr(nm_s(call->options->auth_token), '.') /* a JWT */ &&
        !endpoint_alloc_by_token(call->server, call->options->auth_token, call->arena))
        ((struct nm_query_options *)(uintptr_t)call->options)->allow_stale = false;
}

static void call_begin(void *arg)
{
    struct endpoint_call *call = arg;
    struct nm_error error = { 0 };

    if (call_check_region(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (replicate_forward_call(call))
        return;
    if ((call_needs_leader(call) && !server_is_ready(call->server)) ||
        call_waits_for_state(call)) {
        if (endpoint_methods(call->server)->stopping) {
            nm_fail(&error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
            endpoint_fail(call, &error);
        } else if (forward_to_leader(call, call_begin)) {
            return;
        } else if (call->was_forwarded &&
                   !server_is_leader(
                       call->server)) { /* the sender knows the new leader by now */
            nm_fail(&error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
            endpoint_fail(call, &error);
        } else if (env_mono(server_env(call->server)) >= call->deadline) {
            error_set_no_leader(call, &error);
            endpoint_fail(call, &error);
        } else {
            endpoint_wait_until_ready(call, call->deadline, call_begin);
        }
        return;
    }
    if (endpoint_leadership_is_unconfirmed(call) &&
        env_mono(server_env(call->server)) < call->deadline) {
        endpoint_wait_until_ready(call, call->deadline, call_begin);
        return;
    }
    if (endpoint_leadership_is_unconfirmed(call)) {
        nm_fail(&error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
        endpoint_fail(call, &error);
        return;
    }
    if (call_waits_for_key(call)) {
        endpoint_wait_until_ready(call, call->arrived_ns + KEY_WAIT, call_begin);
        return;
    }
    if (call_waits_for_handover(call)) {
        endpoint_wait_until_ready(call, call->deadline, call_begin);
        return;
    }
    if (machine_check_certificate(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (endpoint_authorize(call, &error) < 0) {
        if (!endpoint_retry_at_leader(call))
            endpoint_fail(call, &error);
        return;
    }
    if (call->caller.node &&
        (node_load_add_call(call, call->caller.node->id, &error) < 0 ||
         node_epoch_check(call, call->caller.node->id, &error) < 0)) {
        endpoint_fail(call, &error);
        return;
    }
    if (turn_acquire_for_call(call, call_begin) &&
        call_memory_reserve(call, call_begin) &&
        !policy_request_verdict(call, call_begin))
        call->row->fn(call);
}

static void call_on_cancel(void *arg)
{
    struct endpoint_call *call = arg;
    struct nm_error error = { 0 };

    /* Cancel the call now if it only waits for a change or for the leader. In all other
     * cases the method still uses the call until it answers. */
    if (!call->waiting && !(call->forward && call->options))
        return;
    nm_fail(&error, -ECANCELED, "the caller closed the connection");
    endpoint_fail(call, &error);
}

static void call_on_request(struct rpc_call *rpc, void *arg)
{
    struct methods_binding *binding = arg;
    struct endpoint_call *call = nm_arena_get(rpc->arena, sizeof *call);
    struct nm_error error = { 0 };

    call->server = binding->server;
    call->rpc = rpc;
    call->row = &binding->row;
    call->arena = nm_arena_ref(rpc->arena);
    call->req = rpc->req;
    call->resp = rpc->resp;
    /* Do not derive the type of the options from the method's mode: some writes have
     * query options, and some reads have write options. */
    call->write_options = rpc_get_write_options(rpc);
    call->options = call->write_options ? NULL : rpc_get_query_options(rpc);
    call->was_forwarded = forward_is_marked(call);
    call->arrived_ns = env_mono(server_env(call->server));
    call->deadline = call->arrived_ns + LEADER_WAIT;
    nm_list_add(&endpoint_methods(call->server)->calls, &call->node);
    rpc_on_cancel(rpc, call_on_cancel, call);
    if (list_budget_check(rpc->method, call->req, &error) < 0 ||
        machine_check_call(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    call_limit_staleness(call);
    call_begin(call);
}

void endpoint_register(struct server *server, const struct endpoint_row *rows, size_t n)
{
    if (!server_rpc(server))
        return;
    for (size_t i = 0; i < n; i++) {
        struct methods_binding *binding =
            nm_arena_get(server_arena(server), sizeof *binding);

        binding->server = server;
        binding->row = rows[i];
        rpc_handle(server_rpc(server), rows[i].id, call_on_request, binding);
    }
}

/* ---- small helpers ----------------------------------------------------------------- */

const char *endpoint_ns(const struct endpoint_call *call)
{
    const char *ns = call->options         ? call->options->namespace
                     : call->write_options ? call->write_options->namespace
                                           : NULL;

    return nm_empty(ns) ? "default" : ns;
}

void *endpoint_keep(struct endpoint_call *call, const void *obj)
{
    if (obj)
        nm_arena_keep(call->arena, nm_arena_of(obj));
    return (void *)(uintptr_t)obj;
}

const struct nm_job *job_find_tagged_version(struct endpoint_call *call, const char *id,
                                             const char *tag)
{
    struct store_iter it =
        store_job_versions(endpoint_store(call), endpoint_ns(call), id);
    const struct nm_job *job;

    while ((job = store_next(&it)) != NULL) {
        if (job->version_tag && nm_streq(job->version_tag->name, tag))
            return job;
    }
    return NULL;
}

void endpoint_copy_ids(struct endpoint_call *call, const nomad_strings *from,
                       nomad_strings *to)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_strings_push(call->arena, to, from->v[i]);
}

char *endpoint_new_uuid(struct endpoint_call *call)
{
    char text[NM_UUID_LEN + 1];

    env_uuid(server_env(call->server), text);
    return nm_arena_str(call->arena, text);
}

static bool error_set_lookup_failed(struct nm_error *error, const char *table,
                                    const char *reason)
{
    if (table)
        nm_fail(error, NM_EVALIDATION, "%s lookup failed: index error: %s", table,
                reason);
    else
        nm_fail(error, NM_EVALIDATION, "index error: %s", reason);
    return false;
}

bool endpoint_check_uuid(const char *id, const char *table, struct nm_error *error)
{
    char reason[96];

    if (strlen(nm_s(id)) != NM_UUID_LEN)
        return error_set_lookup_failed(error, table, "UUID must be 36 characters");
    for (const char *p = id; *p; p++) {
        if (*p != '-' && !strchr("0123456789abcdefABCDEF", *p)) {
            snprintf(reason, sizeof reason,
                     "Invalid UUID: encoding/hex: invalid byte: U+%04X '%c'",
                     (unsigned char)*p, *p);
            return error_set_lookup_failed(error, table, reason);
        }
    }
    return true;
}

void endpoint_fail_unknown_node(struct endpoint_call *call, const char *id)
{
    struct nm_error error = { 0 };

    if (endpoint_check_uuid(id, "node", &error))
        nm_fail(&error, NM_EVALIDATION, "node not found");
    endpoint_fail(call, &error);
}

bool endpoint_check_uuid_prefix(const char *prefix, const char *table,
                                struct nm_error *error)
{
    char reason[96];
    size_t n = 0;

    for (const char *p = nm_s(prefix); *p; p++)
        n += *p != '-';
    if (n % 2)
        return error_set_lookup_failed(error, table,
                                       "Input (without hyphens) must be even length");
    for (const char *p = nm_s(prefix); *p; p++) {
        if (*p == '-' || strchr("0123456789abcdefABCDEF", *p))
            continue;
        snprintf(reason, sizeof reason,
                 "Invalid UUID: encoding/hex: invalid byte: U+%04X '%c'",
                 (unsigned char)*p, *p);
        return error_set_lookup_failed(error, table, reason);
    }
    return true;
}

/* ---- writes ------------------------------------------------------------------------ */

static void call_on_proposed(void *arg, const struct nm_error *error, uint64_t index,
                             const struct fsm_result *res)
{
    struct endpoint_call *call = arg;

    if (error)
        endpoint_fail(call, error);
    else
        call->next(call, index, res);
}

/* Returns false after failing the call if the command has not passed the admission. */
static bool call_may_propose(struct endpoint_call *call, enum fsm_command cmd,
                             const void *obj)
{
    struct nm_error error = { 0 };

    if (admit_check_command(call, cmd, obj, &error) == 0 &&
        (call->admitted.n ||
         list_budget_check_write(call->rpc->method, call->req,
                                 fsm_command_schema((uint8_t)cmd), obj, &error) == 0))
        return true;
    endpoint_fail(call, &error);
    return false;
}

void endpoint_propose(struct endpoint_call *call, enum fsm_command cmd, const void *obj,
                      void (*next)(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res))
{
    if (!call_may_propose(call, cmd, obj))
        return;
    call->next = next;
    server_propose_for_client(call->server, cmd, fsm_command_schema((uint8_t)cmd), obj,
                              call_on_proposed, call);
}

void endpoint_propose_large(struct endpoint_call *call, enum fsm_command cmd,
                            const void *obj,
                            void (*next)(struct endpoint_call *call, uint64_t index,
                                         const struct fsm_result *res))
{
    if (!call_may_propose(call, cmd, obj))
        return;
    call->next = next;
    server_propose_large(call->server, cmd, fsm_command_schema((uint8_t)cmd), obj,
                         call_on_proposed, call);
}

void endpoint_reply_index(struct endpoint_call *call, uint64_t index,
                          const struct fsm_result *res)
{
    const void *meta = rpc_request_get_options(call->rpc->method->resp, call->resp,
                                               &nm_write_meta_schema);

    (void)res;
    ((struct nm_write_meta *)(uintptr_t)meta)->index = index;
    endpoint_reply(call);
}

struct nm_eval *endpoint_new_eval(struct endpoint_call *call, const char *ns,
                                  const char *type, int64_t priority, const char *trigger,
                                  const char *job_id, uint64_t job_modify_index)
{
    struct nm_eval *eval =
        evals_make(call->server, call->arena, ns, type, priority, trigger, job_id);

    eval->job_modify_index = job_modify_index;
    return eval;
}

/* ---- life -------------------------------------------------------------------------- */

static void methods_init(struct server *server)
{
    struct endpoints_methods *methods = nm_alloc(sizeof *methods);

    methods->server = server;
    methods->node_loads = nm_map_new();
    methods->node_epochs = nm_map_new();
    methods->memory_queues = nm_map_new();
    methods->login_budgets = nm_map_new();
    server_set_endpoints(server, methods);
    nm_list_init(&methods->calls);
    nm_list_init(&methods->paused);
    server_on_readiness(server, calls_on_readiness);
    query_init(server);
    events_init(server);
    rpc_periodic_init(server);
    rpc_status_init(server);
    rpc_node_init(server);
    rpc_node_alloc_init(server);
    rpc_node_drain_init(server);
    rpc_node_purge_init(server);
    rpc_job_init(server);
    rpc_job_read_init(server);
    rpc_job_version_init(server);
    rpc_job_scale_init(server);
    rpc_alloc_init(server);
    rpc_eval_init(server);
    rpc_deployment_init(server);
    rpc_namespace_init(server);
    rpc_quota_init(server);
    rpc_recommendation_init(server);
    rpc_sentinel_init(server);
    rpc_service_init(server);
    service_journals_init(server);
    rpc_external_init(server);
    rpc_mesh_init(server);
    rpc_ingress_init(server);
    rpc_ingress_drain_init(server);
    rpc_authority_init(server);
    rpc_operator_init(server);
    rpc_search_init(server);
    rpc_keyring_init(server);
    rpc_variables_init(server);
    rpc_snapshot_init(server);
    rpc_restore_init(server);
    rpc_volume_init(server);
    rpc_csi_volume_init(server);
    rpc_csi_claim_init(server);
    rpc_csi_storage_init(server);
    access_init(server);
    machine_init(server);
    admission_init(server);
    rpc_acl_init(server);
    rpc_acl_whoami_init(server);
    rpc_acl_token_init(server);
    rpc_acl_role_init(server);
    rpc_acl_auth_method_init(server);
    rpc_acl_login_init(server);
    rpc_acl_oidc_init(server);
    rpc_volume_claim_init(server);
    replicate_init(server);
    job_regions_init(server);
    job_stability_init(server);
    rpc_rollout_init(server);
}

static void methods_free(struct server *server)
{
    struct endpoints_methods *methods = endpoint_methods(server);
    struct nm_error error = { 0 };

    if (!methods)
        return;
    methods->stopping = true;
    server_on_readiness(server, NULL);
    nm_fail(&error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
    while (!nm_list_empty(&methods->calls)) {
        struct endpoint_call *call =
            NM_CONTAINER(methods->calls.next, struct endpoint_call, node);

        endpoint_fail(call, &error);
    }
    events_free(server);
    rpc_node_alloc_free(server);
    rpc_ingress_free(server);
    rpc_external_free(server);
    rpc_ingress_drain_free(server);
    rpc_variables_free(server);
    rpc_snapshot_free(server);
    rpc_restore_free(server);
    rpc_volume_free(server);
    rpc_acl_sign_in_free(server);
    rpc_acl_oidc_free(server);
    machine_free(server);
    clocks_free(server);
    replicate_free(server);
    access_free(server);
    rpc_keyring_free(server);
    service_journals_free(server);
    query_free(server);
    node_loads_free(methods);
    node_epochs_free(methods);
    nm_map_free(methods->memory_queues);
    login_budgets_free(methods->login_budgets);
    free(methods);
    server_set_endpoints(server, NULL);
}

const struct server_methods api_methods = { .init = methods_init,
                                            .free = methods_free,
                                            .list_routes = rpc_ingress_list_routes };

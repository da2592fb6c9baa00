/* SPDX-License-Identifier: Apache-2.0 */
/* Methods with which a node fetches its allocations (Node.GetClientAllocs) and reports
 * their state (Node.UpdateAlloc), Node.GetAllocs, and Alloc.CheckMigration.
 *
 * Reports of many nodes are combined into one log entry. The first report opens a batch,
 * which is proposed in the next loop iteration if no other batch is being applied.
 * Otherwise the batch waits for that one, at most 50 ms. The reports of one call can be
 * in several batches. The call is answered after all of them, and fails if one fails. */
#include "acl/acl.h"
#include "base/logging/log.h"
#include "base/text/strings.h"
#include "endpoints/call_memory.h"
#include "endpoints/internal.h"
#include "endpoints/list_budget.h"
#include "endpoints/node_epoch.h"
#include "endpoints/node_load.h"

#define BATCH_WAIT (50 * NM_MILLISECOND)
#define BATCH_MAX 12u /* reports in one log entry, so that applying it stays short */
#define TAKE_MAX 16u  /* reports of a request that are read in one loop iteration */
/* A larger report gets a log entry of its own. If the log refuses this entry, the reports
 * of other nodes are not lost with it. */
#define BATCH_BYTES_MAX (1u << 20)
/* A report can have this size for each task of its group, and once for the rest. */
#define REPORT_PART_BYTES (64u << 10)
/* Each state of a service adds this size. None is dropped, because it can be a primary.
 */
#define REPORT_SERVICE_BYTES 384u
#define REPORT_SERVICES_MAX 512u /* of a group (jobspec/validate/bounds.tbl.h) */
#define REPORT_TEXT_BYTES 4096u  /* the size of a task's result */
#define REPORT_TEXT_BYTES_MIN 64u
#define LISTED_JOBS_BYTES_MAX (64u << 20) /* in one answer of GetAllocs */
/* Limits for the allocations, and for the claims, that one node reports after a restore.
 * Each namespace has its own limit, so that it cannot displace those of others. */
#define FORGOTTEN_MAX 2000u
#define FORGOTTEN_BYTES_MAX 2048u
#define FORGOTTEN_STOP_MAX_NS NM_HOUR
#define CLAIM_MODE_BYTES_MAX 32u

/* ---- GetClientAllocs --------------------------------------------------------------- */

static void client_allocs_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_node_specific_request *in = call->req;

    store_watch_key(watch, STORE_ALLOCS_BY_NODE, in->node_id, NULL);
    /* Watch the node, too, so that a purged node notices immediately and registers again.
     */
    store_watch_key(watch, STORE_BY_NODES, in->node_id, NULL);
}

static bool alloc_migrates_disk(const struct store_alloc *alloc)
{
    for (uint32_t i = 0; alloc->job && i < alloc->job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, alloc->job->task_groups, i);

        if (nm_streq(tg->name, alloc->task_group))
            return tg->ephemeral_disk && tg->ephemeral_disk->migrate;
    }
    return false;
}

/* Returns the ID of an allocation whose disk `alloc` may read, or NULL after the last. An
 * allocation that is stopped before its start fetches the data for its successor. */
static const char *alloc_get_readable_disk(const struct nm_alloc *alloc,
                                           uint32_t position)
{
    if (!nm_state_is(alloc->desired_status, NM_DESIRED_RUN) &&
        !nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        return NULL;
    if (position && jobspec_alloc_has_started(alloc))
        return NULL;
    return jobspec_alloc_disk_source(alloc, position);
}

/* Adds the tokens with which the node can copy the ephemeral disk from other nodes. As in
 * Nomad, the key for the previous allocation is the ID of its successor. The key for an
 * earlier allocation is its own ID. */
static void client_allocs_add_migrate_tokens(struct endpoint_call *call,
                                             const struct nm_alloc *alloc, nomad_map *to)
{
    const char *id;

    for (uint32_t i = 0; (id = alloc_get_readable_disk(alloc, i)) != NULL; i++) {
        const struct nm_alloc *source = store_alloc(endpoint_store(call), id);
        const struct nm_node *node =
            source ? store_node(endpoint_store(call), source->node_id) : NULL;

        if (node && !nm_streq(node->id, alloc->node_id))
            nm_map_set(call->arena, to, i ? id : alloc->id,
                       nm_migrate_token(call->arena, id, node->secret_id));
    }
}

static void node_list_tombstones(struct endpoint_call *call, const char *node_id,
                                 struct nm_node_client_allocs_response *response)
{
    struct store_iter it = store_scan(
        endpoint_store(call), STORE_ALLOC_TOMBSTONES_BY_NODE, 1, node_id, NULL, NULL);
    const struct nm_alloc_tombstone *tombstone;

    response->tombstones = response->no_shutdown_delay = (nomad_strings){ 0 };
    while ((tombstone = store_next(&it)) != NULL) {
        const char *id = nm_arena_str(call->arena, tombstone->id);

        nm_strings_push(call->arena, &response->tombstones, id);
        if (tombstone->no_shutdown_delay)
            nm_strings_push(call->arena, &response->no_shutdown_delay, id);
    }
}

static int client_allocs_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_specific_request *in = call->req;
    struct nm_node_client_allocs_response *response = call->resp;
    const struct nm_node *node = store_node(endpoint_store(call), in->node_id);
    struct store_iter it = store_allocs_by_node(endpoint_store(call), in->node_id);
    struct store_iter all = store_allocs_by_node(endpoint_store(call), in->node_id);
    const struct store_alloc *alloc;
    size_t count = 1;

    if (nm_empty(in->node_id) || !node)
        return nm_fail(error, NM_EVALIDATION, "node not found");
    /* The caller is already authenticated. Compare the secret ID in the request only if
     * the caller used a secret ID as its token. */
    if (nm_is_uuid(call->options->auth_token) &&
        !nm_streq(node->secret_id, in->secret_id))
        return nm_fail(error, NM_EVALIDATION, "node secret ID does not match");
    while (store_next_alloc(&all))
        count++;
    memset(&response->allocs, 0, sizeof response->allocs);
    memset(&response->migrate_tokens, 0, sizeof response->migrate_tokens);
    response->allocs.k = NM_GET_N(call->arena, count, const char *);
    response->migrate_tokens.k = response->migrate_tokens.v =
        NM_GET_N(call->arena, 1, const char *);
    response->allocs.v = NM_GET_N(call->arena, count, int64_t);
    while ((alloc = store_next_alloc(&it)) != NULL) {
        /* Do not use nm_int_map_put(): it would search all earlier entries for each ID.
         */
        response->allocs.k[response->allocs.n] = nm_arena_str(call->arena, alloc->id);
        response->allocs.v[response->allocs.n++] = (int64_t)alloc->alloc_modify_index;
        if (alloc_migrates_disk(alloc))
            client_allocs_add_migrate_tokens(call, store_alloc_open(alloc),
                                             &response->migrate_tokens);
        endpoint_set_index(call, alloc->modify_index);
    }
    node_list_tombstones(call, in->node_id, response);
    endpoint_set_index(call,
                       store_alloc_removal_index(endpoint_store(call), in->node_id));
    endpoint_set_index(call, 1);
    return 0;
}

static void node_get_client_allocs(struct endpoint_call *call)
{
    struct nm_node_client_allocs_response *response = call->resp;

    rpc_conn_set_node(call->rpc,
                      ((const struct nm_node_specific_request *)call->req)->node_id);
    endpoint_read(call, &response->meta, client_allocs_watch, client_allocs_run);
}

/* ---- UpdateAlloc ------------------------------------------------------------------- */

/* Reports that are proposed together. While a batch is applied, the next one is filled.
 */
struct update_batch {
    struct server *server;
    struct nm_arena *arena;
    struct nm_alloc_update_request *req;
    struct nm_map *jobs; /* jobs that have an evaluation in this batch */
    size_t bytes;        /* of the encoded reports */
    nm_list calls;       /* struct endpoint_call */
    struct nm_timer timer;
};

/* The state of one call of Node.UpdateAlloc. */
struct update_call {
    nm_list reports; /* the last report about each allocation */
    uint32_t next_report;
    /* unfinished batches of the call, plus one while it has reports in no batch */
    unsigned wait_count;
    struct nm_error *error; /* of a report or batch that has failed, or NULL */
};

/* Ends one wait of the call, and answers the call after its last wait. */
static void update_call_end_wait(struct endpoint_call *call, const struct nm_error *error,
                                 uint64_t index)
{
    struct update_call *update = call->state;
    struct nm_generic_response *response = call->resp;

    if (error && !update->error) {
        update->error = NM_GET(call->arena, struct nm_error);
        *update->error = *error;
    }
    response->meta.index = NM_MAX(response->meta.index, index);
    if (--update->wait_count)
        return;
    if (update->error)
        endpoint_fail(call, update->error);
    else
        endpoint_reply(call);
}

/* Lets the call wait for the result of the batch. */
static void update_batch_add_call(struct update_batch *batch, struct endpoint_call *call)
{
    struct update_call *update = call->state;

    if (batch->calls.n && batch->calls.v[batch->calls.n - 1] == call)
        return;
    nm_list_push(batch->arena, &batch->calls, call);
    update->wait_count++;
}

static struct update_batch *update_batch_new(struct server *server)
{
    struct nm_arena *arena = nm_arena_new();
    struct update_batch *batch = NM_GET(arena, struct update_batch);

    batch->server = server;
    batch->arena = arena;
    batch->req = NM_NEW(arena, nm_alloc_update_request);
    batch->jobs = nm_map_new();
    return batch;
}

static void update_batch_free(struct update_batch *batch)
{
    if (!batch)
        return;
    env_timer_cancel(server_env(batch->server), &batch->timer);
    nm_map_free(batch->jobs);
    nm_arena_unref(batch->arena);
}

static void update_batch_schedule(struct server *server);
static void update_batch_on_applied(void *arg, const struct nm_error *error,
                                    uint64_t index, const struct fsm_result *res)
{
    struct update_batch *batch = arg;

    (void)res;
    if (--endpoint_methods(batch->server)->updates_applying == 0)
        update_batch_schedule(batch->server);
    for (uint32_t i = 0; i < batch->calls.n; i++)
        update_call_end_wait(batch->calls.v[i], error, index);
    update_batch_free(batch);
}

/* Drops health reports for an older deployment, from clients that have not received the
 * new deployment yet. */
static void update_batch_drop_old_health(const struct update_batch *batch)
{
    for (uint32_t i = 0; i < batch->req->alloc.n; i++) {
        struct nm_alloc *rep = batch->req->alloc.v[i];
        const struct nm_alloc *stored = store_alloc(server_store(batch->server), rep->id);

        if (stored && !nm_empty(rep->deployment_id) &&
            !nm_streq(rep->deployment_id, stored->deployment_id))
            rep->deployment_status = NULL;
    }
}

static void update_batch_send(void *arg)
{
    struct update_batch *batch = arg;

    env_timer_cancel(server_env(batch->server), &batch->timer);
    endpoint_methods(batch->server)->updates = NULL;
    endpoint_methods(batch->server)->updates_applying++;
    update_batch_drop_old_health(batch);
    server_propose_for_client(batch->server, FSM_alloc_client_update,
                              &nm_alloc_update_request_schema, batch->req,
                              update_batch_on_applied, batch);
}

/* Sends the open batch, if there is one, as soon as the rules at the top of this file
 * allow. */
static void update_batch_schedule(struct server *server)
{
    struct endpoints_methods *methods = endpoint_methods(server);

    if (methods->updates)
        env_timer(server_env(server), &methods->updates->timer,
                  methods->updates_applying ? BATCH_WAIT : 0, update_batch_send,
                  methods->updates);
}

/* Returns true if a group that depends on this step is released already. A node that runs
 * the step late then needs an evaluation to continue. */
static bool step_has_released_successor(const struct store *store,
                                        const struct nm_job *job, const char *step)
{
    const struct nm_job_order *order = store_job_order(store, job->namespace, job->id);
    _cleanup_(nm_places_done) struct nm_places successors = { 0 };

    for (uint32_t i = 0; order && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->depends_on.n; k++)
            if (nm_streq(NM_AT(nm_dependency, group->depends_on, k)->group, step))
                nm_places_insert(&successors, group->name);
    }
    for (uint32_t i = 0; order && i < order->groups.n; i++) {
        const struct nm_group_order *group = order->groups.v[i];

        if (nm_state_is(group->state, NM_ORDER_RELEASED) &&
            nm_places_get(&successors, group->name) != NM_NOWHERE)
            return true;
    }
    return false;
}

/* Returns true if the job was submitted again before the stopped allocation has ended,
 * and the schedule of its group is closed. Only this end shows whether work remains. */
static bool alloc_outlasts_schedule(const struct store *store, const struct nm_job *job,
                                    const struct nm_alloc *alloc)
{
    const struct nm_job_order *order = store_job_order(store, job->namespace, job->id);

    if (!order || !fsm_alloc_is_server_terminal(alloc) || !alloc->job ||
        alloc->job->version == job->version)
        return false;
    for (uint32_t i = 0; i < order->groups.n; i++) {
        const struct nm_group_order *group = order->groups.v[i];

        if (nm_streq(group->name, alloc->task_group))
            return nm_state_is(group->state, NM_ORDER_SCHEDULED) ||
                   nm_state_is(group->state, NM_ORDER_EXPIRED);
    }
    return false;
}

/* Returns the reason for an evaluation after this report, or NULL if none is needed
 * (docs/internals/servers.md, "Evaluations"). `rep` is `stored` after the report. */
static const char *report_get_eval_trigger(struct server *server,
                                           const struct nm_alloc *rep,
                                           const struct nm_alloc *stored, int64_t now)
{
    const struct nm_job *job =
        store_job(server_store(server), stored->namespace, stored->job_id);

    if (!job)
        return "job-deregister";
    if (nm_state_is(stored->client_status, NM_ALLOC_UNKNOWN) &&
        !nm_state_is(rep->client_status, NM_ALLOC_UNKNOWN))
        return "reconnect";
    if (nm_state_is(rep->client_status, NM_ALLOC_LOST) &&
        nm_state_is(stored->desired_status, NM_DESIRED_RUN) &&
        !nm_state_is(stored->client_status, NM_ALLOC_LOST))
        /* the client stopped it because it could not reach a server */
        return "alloc-failure";
    if (nm_state_is(rep->client_status, NM_ALLOC_FAILED) &&
        nm_empty(stored->followup_eval_id) && sched_group(job, stored->task_group) &&
        sched_should_reschedule(rep, now))
        return "alloc-failure";
    if (!job->stop && sched_alloc_is_late_success(rep, job) &&
        !sched_alloc_is_late_success(stored, job))
        return "alloc-stop"; /* its replacement is not needed */
    if (!job->stop && nm_streq(job->type, "sysbatch") &&
        !nm_streq(rep->client_status, stored->client_status) &&
        (step_has_released_successor(server_store(server), job, stored->task_group) ||
         alloc_outlasts_schedule(server_store(server), job, stored)))
        return SCHED_TRIGGER_ORDER;
    return NULL;
}

/* Returns true if the client has completed a stop that a restore has since undone. */
static bool report_ends_forgotten_stop(const struct nm_alloc *report,
                                       const struct nm_alloc *stored)
{
    return nm_state_is(report->desired_status, NM_DESIRED_STOP) &&
           nm_state_is(report->client_status, NM_ALLOC_COMPLETE) &&
           !fsm_alloc_is_terminal(stored);
}

/* Returns the reason with which the servers record a stop of batch work that only the
 * client knows, or "". Without this stop, the work would count as failed. `updated` is
 * `stored` after the report. */
static const char *report_get_stop_reason(struct server *server,
                                          const struct nm_alloc *stored,
                                          const struct nm_alloc *updated)
{
    const struct store *store = server_store(server);

    if (!nm_state_is(updated->client_status, NM_ALLOC_COMPLETE) ||
        !sched_alloc_has_failed(updated) || sched_alloc_has_succeeded(stored) ||
        !server_all_speak(server, SERVER_SPEAKS_RELEASES))
        return "";
    if (sched_alloc_find_late_success(store, stored))
        return SCHED_WHY_DONE;
    return SCHED_WHY_CLIENT_STOP;
}

static void update_batch_add_eval(struct update_batch *batch,
                                  const struct nm_alloc *stored, const char *trigger)
{
    const struct nm_job *job =
        store_job(server_store(batch->server), stored->namespace, stored->job_id);
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", stored->namespace, stored->job_id);

    if (!job)
        job = stored->job;
    if (!job || nm_map_get(batch->jobs, key))
        return;
    nm_map_put(batch->jobs, key, batch);
    nm_list_push(batch->arena, &batch->req->evals,
                 evals_make(batch->server, batch->arena, stored->namespace, job->type,
                            job->priority, trigger, stored->job_id));
}

/* Adds an evaluation that replaces a failed allocation of a system job after a delay.
 * `alloc` is the allocation as it is stored after the report. */
static void update_batch_add_system_retry(struct update_batch *batch,
                                          const struct nm_alloc *alloc)
{
    const struct store *store = server_store(batch->server);
    const struct nm_job *job;
    struct nm_eval *eval;

    if (!nm_state_is(alloc->client_status, NM_ALLOC_FAILED) ||
        !nm_empty(alloc->next_allocation) || sched_alloc_server_terminal(alloc))
        return;
    job = store_job(store, alloc->namespace, alloc->job_id);
    if (sched_job_stopped(job) || !nm_streq(job->type, "system"))
        return;
    eval = evals_make(batch->server, batch->arena, alloc->namespace, job->type,
                      job->priority, "alloc-reschedule", alloc->job_id);
    eval->wait_until =
        nm_time_from_ns(alloc->modify_time + sched_system_retry_delay(store, alloc));
    nm_list_push(batch->arena, &batch->req->evals, eval);
}

static bool report_ends_all_tasks(const struct nm_alloc *report)
{
    for (uint32_t i = 0; i < report->task_states.n; i++) {
        const struct nm_task_state *task = report->task_states.v[i];

        if (task && !nm_state_is(task->state, NM_TASK_DEAD))
            return false;
    }
    return endpoint_alloc_has_finished(report);
}

/* Returns true if the report adds nothing to a stored end that needs an evaluation. */
static bool report_repeats_end(const struct nm_alloc *updated,
                               const struct nm_alloc *stored)
{
    return endpoint_alloc_has_finished(stored) &&
           nm_streq(updated->client_status, stored->client_status) &&
           report_ends_all_tasks(updated) == report_ends_all_tasks(stored) &&
           sched_alloc_has_succeeded(updated) == sched_alloc_has_succeeded(stored);
}

static int64_t report_get_restart_time(const struct nm_alloc *rep,
                                       const struct nm_alloc *old)
{
    int64_t time = old->restart_time;

    for (uint32_t i = 0; i < rep->task_states.n; i++) {
        const struct nm_task_state *task = rep->task_states.v[i];
        const struct nm_task_state *before =
            nm_dict_get(&old->task_states, rep->task_states.k[i]);

        if (task && nm_has_suffix(nm_s(task->paused), "_pause"))
            return 0;
        if (!time && task && before && task->restarts > before->restarts)
            time = rep->modify_time;
    }
    /* With health_check = "task_states", only the fault shows the checks. */
    return rep->unready || !nm_empty(rep->service_fault) ? time : 0;
}

static void update_batch_add(struct update_batch *batch, const struct nm_alloc *rep)
{
    const struct nm_alloc *stored = store_alloc(server_store(batch->server), rep->id);
    int64_t now = server_now(batch->server);
    struct nm_alloc failed, *copy;
    const char *trigger;

    if (!stored)
        return;
    copy = NM_COPY(batch->arena, nm_alloc, rep);
    copy->modify_time = now;
    copy->restart_time = report_get_restart_time(copy, stored);
    if (copy->restart_time &&
        !server_cluster_speaks(batch->server, SERVER_SPEAKS_RESTART_TIME))
        copy->restart_time = 0;
    if (copy->service_states.n &&
        !server_all_speak(batch->server, SERVER_SPEAKS_SERVICE_STATES))
        copy->service_states = (nomad_map){ 0 };
    if (copy->deployment_status) /* the scheduler chooses the canaries */
        copy->deployment_status->canary = false;
    /* The progress deadline counts from this time, and expires by the leader's clock. */
    if (copy->deployment_status && !nm_time_is_zero(copy->deployment_status->timestamp))
        copy->deployment_status->timestamp = nm_time_from_ns(now);
    /* A lost allocation can run again, so one that has finished must not become lost. */
    if (endpoint_alloc_has_finished(stored) &&
        nm_state_is(rep->client_status, NM_ALLOC_LOST))
        copy->client_status = nm_arena_str(batch->arena, stored->client_status);
    nm_list_push(batch->arena, &batch->req->alloc, copy);
    /* Build the allocation as it will be after the report, because the reschedule policy
     * uses the task states. */
    failed = *stored;
    failed.client_status = rep->client_status;
    failed.task_states = rep->task_states;
    copy->desired_description =
        nm_state_is(rep->desired_status, NM_DESIRED_STOP)
            ? report_get_stop_reason(batch->server, stored, &failed)
            : "";
    if (report_repeats_end(&failed, stored) && !*copy->desired_description) {
        copy->modify_time = stored->modify_time; /* the delay of a retry starts there */
        return;
    }
    trigger = report_get_eval_trigger(batch->server, &failed, stored, now);
    if (!trigger &&
        (*copy->desired_description || report_ends_forgotten_stop(rep, stored)))
        trigger = "alloc-failure";
    if (trigger)
        update_batch_add_eval(batch, stored, trigger);
    failed.modify_time = now;
    update_batch_add_system_retry(batch, &failed);
}

static struct update_batch *update_batch_get(struct server *server)
{
    struct endpoints_methods *methods = endpoint_methods(server);

    if (!methods->updates) {
        methods->updates = update_batch_new(server);
        update_batch_schedule(server);
    }
    return methods->updates;
}

static size_t report_measure(const struct nm_alloc *report)
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };

    nm_msgpack_encode(&nm_alloc_schema, report, &encoded);
    return encoded.n;
}

/* Shortens the members that a job can influence, and drops unknown tasks. */
static void report_shorten(struct nm_alloc *report, const nm_list *tasks,
                           size_t text_bytes, struct nm_arena *arena)
{
    nm_dict states = { 0 };

    for (uint32_t i = 0; i < tasks->n; i++) {
        const char *name = NM_AT(nm_task, *tasks, i)->name;
        const struct nm_task_state *state = nm_dict_get(&report->task_states, name);
        struct nm_task_state *copy =
            list_budget_shorten(&nm_task_state_schema, state, text_bytes, arena);

        if (!copy)
            continue;
        if (strlen(nm_s(state->result)) <= REPORT_TEXT_BYTES)
            copy->result = state->result; /* the input of later tasks */
        nm_dict_put(arena, &states, nm_arena_str(arena, name), copy);
    }
    report->task_states = states;
    report->network_status = list_budget_shorten(
        &nm_alloc_network_status_schema, report->network_status, text_bytes, arena);
    report->service_fault =
        nm_arena_printf(arena, "%.*s", (int)text_bytes, nm_s(report->service_fault));
}

/* Makes a copy of a report fit its limit, because a refusal would hide the status.
 * Returns the new size, or 0 if the report stays too large. */
static size_t report_limit_size(struct nm_alloc *report, const struct nm_alloc *stored)
{
    const struct nm_task_group *group =
        stored->job ? sched_group(stored->job, stored->task_group) : NULL;
    nm_list tasks = group ? group->tasks : (nm_list){ 0 };
    size_t service_count = NM_MIN(report->service_states.n, REPORT_SERVICES_MAX);
    size_t limit =
        (size_t)(tasks.n + 1) * REPORT_PART_BYTES + service_count * REPORT_SERVICE_BYTES;
    size_t bytes;

    /* Both are unused, and a deep free-form value in them would fail the whole batch. */
    report->job = NULL;
    report->services = NULL;
    for (size_t text_bytes = REPORT_TEXT_BYTES; (bytes = report_measure(report)) > limit;
         text_bytes /= 8) {
        if (text_bytes < REPORT_TEXT_BYTES_MIN)
            return 0;
        report_shorten(report, &tasks, text_bytes, nm_arena_of(report));
    }
    return bytes;
}

static void update_call_add_report(struct endpoint_call *call,
                                   const struct nm_alloc *received)
{
    const struct nm_alloc *stored = store_alloc(endpoint_store(call), received->id);
    _cleanup_unref_ struct nm_alloc *report = NM_SHALLOW(NULL, nm_alloc, received);
    struct update_batch *batch = update_batch_get(call->server);
    struct update_call *update = call->state;
    struct nm_error error = { 0 };
    uint32_t eval_count;
    size_t bytes;
    bool is_free;

    /* An ID that was unknown at the authorization can belong to another node by now. */
    if (!stored || !nm_streq(stored->node_id, call->caller.node->id)) {
        update_batch_add_call(batch, call);
        return;
    }
    /* An allocation finishes only once, but concurrent calls can all report this. */
    is_free = endpoint_alloc_has_finished(report) &&
              !endpoint_alloc_has_finished(stored) && node_load_count_calls(call) == 1;
    if (!is_free && node_load_check_evals(call, &error) < 0) {
        if (!update->error)
            update->error = nm_arena_mem(call->arena, &error, sizeof error);
        return;
    }
    bytes = report_limit_size(report, stored);
    if (!bytes) {
        update->error = NM_GET(call->arena, struct nm_error);
        nm_fail_http(update->error, 400, "the report about allocation %s is too large",
                     stored->id);
        return;
    }
    if (batch->req->alloc.n == BATCH_MAX ||
        (batch->bytes && batch->bytes + bytes > BATCH_BYTES_MAX)) {
        update_batch_send(batch);
        batch = update_batch_get(call->server);
    }
    batch->bytes += bytes;
    update_batch_add_call(batch, call);
    eval_count = batch->req->evals.n;
    update_batch_add(batch, report);
    if (!is_free)
        node_load_charge_evals(call, batch->req->evals.n - eval_count);
    /* This report can undo the free end in a concurrent call, so it pays for that end. */
    if (nm_state_is(report->client_status, NM_ALLOC_LOST) &&
        node_load_count_calls(call) > 1)
        node_load_charge_evals(call, 1);
}

/* Adds up to TAKE_MAX reports of the request to the open batch. If reports remain,
 * continues in the next loop iteration. */
static void node_update_alloc_continue(void *arg)
{
    struct endpoint_call *call = arg;
    struct update_call *update = call->state;
    uint32_t at = update->next_report, end = NM_MIN(update->reports.n, at + TAKE_MAX);
    struct nm_error error = { 0 };

    /* A newer call of the node can have overtaken the rest of this one. */
    if (call->caller.node && node_epoch_check(call, call->caller.node->id, &error) < 0) {
        update_call_end_wait(call, &error, 0);
        return;
    }
    for (; at < end; at++)
        update_call_add_report(call, update->reports.v[at]);
    if (at < update->reports.n) {
        update->next_report = at;
        env_timer(server_env(call->server), &call->timer, 0, node_update_alloc_continue,
                  call);
        return;
    }
    update_call_end_wait(call, NULL, 0);
}

static void node_on_tombstones_deleted(struct endpoint_call *call, uint64_t index,
                                       const struct fsm_result *result)
{
    struct nm_generic_response *response = call->resp;

    (void)result;
    response->meta.index = index;
    endpoint_reply(call);
}

/* Adds a reported tombstone to the request. Ignores those of other nodes. */
static void node_select_tombstone(struct endpoint_call *call, const char *id,
                                  struct nm_eval_reap_request *request)
{
    const struct nm_alloc_tombstone *tombstone =
        store_alloc_tombstone(endpoint_store(call), id);

    if (tombstone && call->caller.node &&
        nm_streq(tombstone->node_id, call->caller.node->id))
        nm_strings_push(call->arena, &request->tombstones, id);
}

/* Deletes tombstones for a client of Nomad, which does not know them, and sends an
 * ordinary report when a purged allocation has ended. If this fails, the tombstones
 * expire. */
static void node_delete_ended_tombstones(struct endpoint_call *call,
                                         const nm_list *reports)
{
    struct nm_eval_reap_request *request = NM_NEW(call->arena, nm_eval_reap_request);

    for (uint32_t i = 0; i < reports->n; i++)
        if (report_ends_all_tasks(reports->v[i]))
            node_select_tombstone(call, NM_AT(nm_alloc, *reports, i)->id, request);
    if (request->tombstones.n)
        server_propose_for_client(call->server, FSM_eval_delete,
                                  &nm_eval_reap_request_schema, request, NULL, NULL);
}

/* Adds a tombstone for an allocation that the calling node runs, and a restore has
 * removed. The limits bound how long and with how much data a node can delay others. */
static void node_add_forgotten(struct endpoint_call *call,
                               const struct nm_alloc_tombstone *reported,
                               struct nm_eval_reap_request *request)
{
    const struct store *store = endpoint_store(call);
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };
    struct nm_alloc_tombstone *tombstone;

    if (!nm_is_uuid(nm_s(reported->id)) || nm_empty(reported->job_id) ||
        store_alloc_record(store, reported->id) ||
        store_alloc_tombstone(store, reported->id))
        return;
    nm_msgpack_encode(&nm_alloc_tombstone_schema, reported, &encoded);
    if (encoded.n > FORGOTTEN_BYTES_MAX)
        return;
    tombstone = NM_COPY(call->arena, nm_alloc_tombstone, reported);
    tombstone->node_id = nm_arena_str(call->arena, call->caller.node->id);
    tombstone->expire_time =
        endpoint_now(call) + FSM_TOMBSTONE_GRACE_NS +
        NM_MIN(NM_MAX(reported->expire_time, 0), FORGOTTEN_STOP_MAX_NS);
    tombstone->client_stop_ns =
        NM_MIN(NM_MAX(reported->client_stop_ns, 0), FORGOTTEN_STOP_MAX_NS);
    tombstone->restore_index = 0;
    tombstone->node_is_newer = false;
    nm_list_push(call->arena, &request->new_tombstones, tombstone);
}

/* Adds a claim that the calling node reports after a restore, unless the state shows that
 * the node cannot have it. */
static void node_add_claim(struct endpoint_call *call,
                           const struct nm_csi_volume_claim_request *reported,
                           struct nm_eval_reap_request *request)
{
    const struct store *store = endpoint_store(call);
    const struct nm_node *node = call->caller.node;
    const char *ns = nm_s(reported->opt.namespace);
    const struct nm_csi_volume *volume =
        store_csi_volume(store, ns, nm_s(reported->volume_id));
    const struct nm_alloc *alloc = store_alloc(store, nm_s(reported->allocation_id));
    struct nm_csi_volume_claim_request *claim;

    if (!volume || !nm_is_uuid(nm_s(reported->allocation_id)) ||
        (alloc && !nm_streq(alloc->node_id, node->id)) ||
        strlen(nm_s(reported->access_mode)) > CLAIM_MODE_BYTES_MAX ||
        strlen(nm_s(reported->attachment_mode)) > CLAIM_MODE_BYTES_MAX)
        return;
    claim = NM_NEW(call->arena, nm_csi_volume_claim_request);
    claim->opt.namespace = ns;
    claim->volume_id = reported->volume_id;
    claim->allocation_id = reported->allocation_id;
    claim->node_id = nm_arena_str(call->arena, node->id);
    claim->external_node_id =
        nm_s(csi_get_external_node_id(store, volume, node->id, call->arena, NM_UNREAD));
    claim->needs_attachment =
        csi_volume_needs_attachment(volume, store_csi_plugin(store, volume->plugin_id));
    claim->claim = reported->claim == CSI_READ ? CSI_READ : CSI_WRITE;
    claim->access_mode = reported->access_mode;
    claim->attachment_mode = reported->attachment_mode;
    nm_list_push(call->arena, &request->claims, claim);
}

/* Counts a reported object, and returns false if its namespace has too many. */
static bool restore_report_has_room(struct endpoint_call *call, nm_int_map *counts,
                                    const char *ns)
{
    const char *key = store_namespace(endpoint_store(call), nm_s(ns)) ? ns : "";
    int64_t count = nm_int_map_get(counts, key);

    nm_int_map_put(call->arena, counts, key, count + 1);
    if (count == FORGOTTEN_MAX)
        log_warn("server", "a node reports too many objects after a restore", "node_id",
                 call->caller.node->id, "namespace", key, NULL);
    return count < FORGOTTEN_MAX;
}

/* Adds what replaces the restore marker of the calling node. */
static void node_add_restore_report(struct endpoint_call *call,
                                    struct nm_eval_reap_request *request)
{
    const struct nm_alloc_update_request *in = call->req;
    nm_int_map alloc_counts = { 0 }, claim_counts = { 0 };

    for (uint32_t i = 0; i < in->forgotten.n; i++) {
        const struct nm_alloc_tombstone *alloc = in->forgotten.v[i];

        if (alloc && restore_report_has_room(call, &alloc_counts, alloc->namespace))
            node_add_forgotten(call, alloc, request);
    }
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_RECOVERED_CLAIMS))
        return;
    for (uint32_t i = 0; i < in->claims.n; i++) {
        const struct nm_csi_volume_claim_request *claim = in->claims.v[i];

        if (claim && restore_report_has_room(call, &claim_counts, claim->opt.namespace))
            node_add_claim(call, claim, request);
    }
}

static void node_delete_tombstones(struct endpoint_call *call)
{
    const struct nm_alloc_update_request *in = call->req;
    struct nm_eval_reap_request *request = NM_NEW(call->arena, nm_eval_reap_request);
    const struct nm_node *node = call->caller.node;

    for (uint32_t i = 0; i < in->tombstones.n; i++)
        node_select_tombstone(call, in->tombstones.v[i], request);
    if (node && nm_strings_has(&request->tombstones, node->id)) /* its restore marker */
        node_add_restore_report(call, request);
    if (request->tombstones.n)
        endpoint_propose(call, FSM_eval_delete, request, node_on_tombstones_deleted);
    else
        endpoint_reply(call);
}

static nm_list reports_select_last(const nm_list *reports, struct nm_arena *arena)
{
    _cleanup_(nm_map_freep) struct nm_map *last = nm_map_new();
    nm_list selected = { 0 };

    for (uint32_t i = 0; i < reports->n; i++)
        nm_map_put(last, NM_AT(nm_alloc, *reports, i)->id, &reports->v[i]);
    for (uint32_t i = 0; i < reports->n; i++)
        if (nm_map_get(last, NM_AT(nm_alloc, *reports, i)->id) == &reports->v[i])
            nm_list_push(arena, &selected, reports->v[i]);
    return selected;
}

static void node_update_alloc(struct endpoint_call *call)
{
    const struct nm_alloc_update_request *in = call->req;
    const struct nm_node *node = call->caller.node;
    struct update_call *update;

    if (in->alloc.n == 0 && !in->tombstones.n) {
        endpoint_fail_http(call, 0, "must update at least one allocation");
        return;
    }
    if (in->evals.n) {
        endpoint_fail_http(call, 0, "evals field must not be set");
        return;
    }
    if (node && (nm_state_is(node->status, NM_NODE_DOWN) ||
                 nm_state_is(node->status, NM_NODE_DISCONNECTED))) {
        endpoint_fail_http(call, 0,
                           "node %s is not allowed to update allocs while in status %s",
                           node->id, node->status);
        return;
    }
    if (in->alloc.n == 0) {
        node_delete_tombstones(call);
        return;
    }
    if (sched_node_client(node) != SCHED_CLIENT_OWN)
        node_delete_ended_tombstones(call, &in->alloc);
    update = call->state = NM_GET(call->arena, struct update_call);
    update->reports = reports_select_last(&in->alloc, call->arena);
    update->wait_count = 1;
    node_update_alloc_continue(call);
}

/* ---- GetAllocs --------------------------------------------------------------------- */

static int node_allocs_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_specific_request *in = call->req;
    struct nm_node_allocs_response *response = call->resp;
    struct store_iter it = store_allocs_by_node(endpoint_store(call), in->node_id);
    const struct nm_alloc *alloc;

    response->allocs = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL) {
        endpoint_set_index(call, alloc->modify_index);
        if (!endpoint_may(call, alloc->namespace, ACL_BIT(ACL_NS_READ_JOB)))
            continue;
        if (it.opened && call_memory_count_unpacked(call, alloc, false, error) < 0)
            return error->code;
        nm_list_push(call->arena, &response->allocs,
                     endpoint_alloc_view(call->server, call->arena, alloc));
    }
    if (call->meta->index == 0)
        endpoint_set_index_from_one(call, STORE_ALLOCS);
    return 0;
}

static struct nm_job *job_make_outline(const struct nm_job *job, struct nm_arena *arena)
{
    struct nm_job *outline = NM_NEW(arena, nm_job);

#define SAME(member) outline->member = job->member, NM_SET(nm_job, outline, member)
    SAME(id), SAME(namespace), SAME(type), SAME(priority), SAME(version), SAME(status);
#undef SAME
    return outline;
}

/* Each allocation repeats its job. If the answer is too large, this function shortens the
 * large jobs. A refusal would let one job hide all allocations of the node. */
static void node_allocs_reply(struct endpoint_call *call)
{
    const nm_list *allocs = &((struct nm_node_allocs_response *)call->resp)->allocs;
    bool fits = list_budget_count_allocs(allocs, LISTED_JOBS_BYTES_MAX) == allocs->n;
    _cleanup_(nm_map_freep) struct nm_map *known = nm_map_new();

    for (uint32_t i = 0; !fits && i < allocs->n; i++) {
        struct nm_alloc *view = allocs->v[i];

        if (list_budget_measure_job(known, view->job) > LISTED_JOBS_BYTES_MAX / allocs->n)
            view->job = job_make_outline(view->job, call->arena);
    }
    endpoint_reply(call);
}

static void node_get_allocs(struct endpoint_call *call)
{
    struct nm_node_allocs_response *response = call->resp;

    call->finish_fn = node_allocs_reply;
    endpoint_read(call, &response->meta, client_allocs_watch, node_allocs_run);
}

/* ---- CheckMigration ---------------------------------------------------------------- */
/* Returns true if `proof` comes from the node of an allocation that takes over the disk
 * of `source`. A node without proofs cannot be distinguished from other callers. */
static bool successor_matches_proof(struct endpoint_call *call,
                                    const struct store_alloc *record, const char *source,
                                    const char *proof)
{
    const struct nm_alloc *alloc;
    const struct nm_node *node;
    const char *expected, *readable;
    uint32_t position = 0;

    if (record->is_client_terminal || !alloc_migrates_disk(record))
        return false;
    alloc = store_alloc_open(record);
    node = store_node(endpoint_store(call), alloc->node_id);
    while ((readable = alloc_get_readable_disk(alloc, position)) != NULL &&
           !nm_streq(readable, source))
        position++;
    if (!node || !readable)
        return false;
    if (!nm_map_value(&node->attributes, NM_MIGRATE_PROOF_ATTRIBUTE))
        return true;
    expected = nm_migrate_proof(call->arena, source, node->secret_id);
    return strlen(proof) == strlen(expected) &&
           nm_equal_secret(proof, expected, strlen(proof));
}

static void alloc_check_migration(struct endpoint_call *call)
{
    const struct nm_migration_check_request *request = call->req;
    const struct nm_alloc *source = store_alloc(endpoint_store(call), request->alloc_id);
    const struct store_alloc *record;
    struct nm_migration_check_response *response = call->resp;
    bool is_allowed = false;

    /* The files of a running task can get secrets that are younger than this check. */
    if (source && (nm_state_is(source->client_status, NM_ALLOC_COMPLETE) ||
                   nm_state_is(source->client_status, NM_ALLOC_FAILED))) {
        struct store_iter it = store_allocs_by_job(
            endpoint_store(call), nm_arena_str(call->arena, source->namespace),
            nm_arena_str(call->arena, source->job_id));
        uint64_t source_index = source->create_index;

        while (!is_allowed && (record = store_next_alloc(&it)) != NULL)
            is_allowed = record->create_index > source_index &&
                         successor_matches_proof(call, record, request->alloc_id,
                                                 nm_s(request->proof));
    }
    response->is_allowed = is_allowed;
    endpoint_reply(call);
}

void rpc_node_alloc_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_node_get_client_allocs, node_get_client_allocs },
        { RPC_node_update_alloc, node_update_alloc },
        { RPC_node_get_allocs, node_get_allocs },
        { RPC_alloc_check_migration, alloc_check_migration },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

void rpc_node_alloc_free(struct server *server)
{
    update_batch_free(
        endpoint_methods(server)->updates); /* its calls have already failed */
    endpoint_methods(server)->updates = NULL;
}

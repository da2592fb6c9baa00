/* SPDX-License-Identifier: Apache-2.0 */
/* Rejects servers whose state lacks the history of this node's allocations
 * (docs/internals/client.md, "Which servers").
 *
 * Many parts of the client remove what the servers do not list. These parts need no check
 * of their own: each session begins with Status.History, and a rejected server receives
 * no other call. The client behaves as if the servers were down.
 *
 * [H1] A leadership begins with all committed entries. If it began below an index that an
 *      earlier leader has reported, the servers have lost entries.
 * [H2] Such servers continue to write, so their next leadership can begin above this
 *      index. The client therefore saves that it has seen the loss.
 * [H3] A restore is a decision of the operator. It increases the cluster's CreateTime.
 * [H4] New writes can hide the lower index of a restored state. After a restore, the next
 *      list of allocations therefore counts as older, whatever its index is.
 * [H5] The operator can accept only servers that the client has rejected. An earlier file
 *      must not apply to a later accident.
 * [H6] A server closes its sessions when it loads the state of another cluster. Until
 * then, it can forward calls to a leader that has this state already. The client
 * therefore repeats the check before it registers with servers that have lost its node.
 * [H7] Servers of Nomad lack Status.History, so the client asks them for its newest
 *      allocation. If that is missing, they answer with the index of their last change to
 *      any allocation. A deletion has a higher index than the allocation; a lower index
 *      shows a loss, if the leader confirms it. As in [H2], the client saves the loss.
 * [H8] Any allocation that those servers lacked shows that the loss is repaired. The
 *      newest one can have been garbage collected meanwhile.
 */
#include <unistd.h>

#include "client/node/node.h"

#define POSITION_KEY "history"
#define LOSS_KEY "history_lost"
#define ALLOC_LOSS_KEY "history_alloc_lost"
#define REJECTION_KEY "history_rejected"
#define ALLOC_LOSS_REASON "the servers lack an allocation of this node"
#define ACCEPT_FILE "accept-servers"
#define UPDATE_RETRY_NS (5 * NM_SECOND)
#define LOG_INTERVAL_NS NM_MINUTE
#define INDEX_AFTER_RESTORE UINT64_MAX /* [H4] */

struct cluster_history {
    /* The last answer of an accepted leader, or NULL. */
    struct nm_history_response *position;
    bool is_unsupported; /* the servers of this session lack Status.History */
    bool is_outdated;    /* another update must follow the current call */
    bool is_accepted;    /* the operator has accepted the servers of this session */
    struct rpc_session_check check; /* the current question to a new server */
    uint64_t alloc_index;           /* of the allocation in this question [H7] */
    bool asks_leader;               /* this question allows no stale answer */
    struct rpc_pending *call;
    struct nm_timer retry;
    const char *accept_path; /* in the arena of the client */
    int64_t next_log_ns;     /* monotonic */
};

/* ---- saved position ---------------------------------------------------------------- */

static void history_load(struct client *client)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct nm_history_response *position;

    if (statedb_get(client->db, POSITION_KEY, &json) < 0)
        return;
    position = NM_MAKE(nm_history_response);
    if (nm_json_decode(&nm_history_response_schema, position, (char *)json.p, json.n,
                       NM_JSON_FULL, nm_arena_of(position), NM_UNREAD) < 0)
        nm_unref(position);
    else
        client->history->position = position;
}

static void history_end_rejection(struct client *client)
{
    if (statedb_has(client->db, REJECTION_KEY))
        statedb_put(client->db, REJECTION_KEY, NULL, 0);
}

static void history_forget_loss(struct client *client, const char *key)
{
    if (statedb_has(client->db, key))
        statedb_put(client->db, key, NULL, 0);
}

static void history_forget(struct client *client)
{
    history_end_rejection(client);
    if (client->history->position)
        statedb_put(client->db, POSITION_KEY, NULL, 0);
    history_forget_loss(client, LOSS_KEY);
    history_forget_loss(client, ALLOC_LOSS_KEY);
    nm_unref(nm_take(&client->history->position));
}

static void history_save(struct client *client, const struct nm_history_response *servers)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    const struct nm_history_response *known = client->history->position;

    if (!servers->election_time || nm_empty(servers->cluster_id))
        return;
    if (known && servers->create_time != known->create_time)
        client->synced.highest_index = INDEX_AFTER_RESTORE;
    nm_unref(client->history->position);
    client->history->position = NM_COPY(NULL, nm_history_response, servers);
    nm_json_encode(&nm_history_response_schema, servers, NM_JSON_FULL, &json);
    statedb_put(client->db, POSITION_KEY, json.p, json.n);
    history_forget_loss(client, LOSS_KEY);
    history_forget_loss(client, ALLOC_LOSS_KEY);
}

/* ---- checking servers -------------------------------------------------------------- */

/* Returns the newest allocation that has tasks, or results and data that the servers can
 * need, or NULL. Ignores allocations that were created after `index_max`. */
static const struct nm_alloc *history_find_alloc(const struct client *client,
                                                 uint64_t index_max)
{
    const struct nm_alloc *newest = NULL;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->alloc->create_index > index_max ||
            (newest && newest->create_index >= alloc->alloc->create_index))
            continue;
        if (!alloc->forgotten &&
            (!alloc_runner_is_terminal(alloc) ||
             nm_state_is(alloc->alloc->desired_status, NM_DESIRED_RUN)))
            newest = alloc->alloc;
    }
    return newest;
}

static bool history_is_needed(const struct client *client)
{
    if (client->o.dev) /* Each start can create a new cluster. */
        return false;
    if (!client->restored)
        return client->node.known || client->history->position;
    return history_find_alloc(client, UINT64_MAX) != NULL;
}

/* Returns the reason why the client must reject the servers, or NULL. */
static const char *history_compare(struct client *client,
                                   const struct nm_history_response *servers)
{
    static const char older[] = "the servers have an older state than this node";
    const struct nm_history_response *known = client->history->position;

    if (!known) /* The allocations come from servers without Status.History. */
        return servers->has_node ? NULL : "the servers do not know this node";
    if (!nm_streq(servers->cluster_id, known->cluster_id))
        return "the servers are empty or belong to another cluster";
    if (servers->create_time != known->create_time) /* [H3] */
        return servers->create_time > known->create_time ? NULL : older;
    if (servers->election_time == known->election_time)
        return NULL;
    if (statedb_has(client->db, LOSS_KEY))
        return older;
    if (!servers->election_time)
        return servers->meta.index >= known->meta.index ? NULL : older;
    if (servers->election_index >= known->meta.index) /* [H1] */
        return NULL;
    statedb_put(client->db, LOSS_KEY, "true", strlen("true")); /* [H2] */
    return older;
}

/* Ends the session without a decision, because this server may only be behind. */
static int history_postpone(struct nm_error *reterr)
{
    return nm_fail(reterr, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
}

/* Returns an error with the remedy, or 0 if the operator has accepted the servers. */
static int history_reject(struct client *client, const char *reason,
                          struct nm_error *reterr)
{
    struct cluster_history *history = client->history;

    if (!statedb_has(client->db, REJECTION_KEY)) { /* [H5] */
        if (unlink(history->accept_path) == 0)
            log_warn(CLIENT_LOG,
                     "a file from before the rejection of the servers was removed "
                     "without effect",
                     "file", history->accept_path, NULL);
        statedb_put(client->db, REJECTION_KEY, "true", strlen("true"));
    } else if (unlink(history->accept_path) == 0) {
        log_warn(CLIENT_LOG, "the operator has accepted the servers", "reason", reason,
                 NULL);
        history_forget(client);
        history->is_accepted = true;
        return 0;
    }
    nm_fail(reterr, NM_ENOLEADER,
            "%s: run 'nomad operator snapshot restore' on a server. To delete the "
            "allocations that these servers lack instead, create the file %s",
            reason, history->accept_path);
    if (env_mono(client->env) >= history->next_log_ns) {
        history->next_log_ns = env_mono(client->env) + LOG_INTERVAL_NS;
        log_error(CLIENT_LOG, "the node keeps its tasks and waits for its cluster",
                  "reason", reterr->what, NULL);
    }
    return reterr->code;
}

static struct nm_node_specific_request *history_request_new(const struct client *client)
{
    struct nm_node_specific_request *request = NM_MAKE(nm_node_specific_request);

    request->node_id = nm_arena_str(nm_arena_of(request), client->node.id);
    request->opt.region = nm_arena_str(nm_arena_of(request), client->o.region);
    return request;
}

static void *history_on_session(void *arg)
{
    struct client *client = arg;
    struct nm_node_specific_request *request;

    client->history->check.method = RPC_status_history;
    client->history->is_unsupported = client->history->is_accepted = false;
    client->history->asks_leader = false;
    if (!history_is_needed(client)) {
        history_forget(client);
        return NULL;
    }
    request = history_request_new(client);
    request->opt.allow_stale = true; /* Templates can be rendered without a leader. */
    return request;
}

static void *history_alloc_request_new(void *arg)
{
    struct client *client = arg;
    const struct nm_alloc *alloc =
        history_find_alloc(client, client->history->alloc_index);
    struct nm_alloc_specific_request *request = NM_MAKE(nm_alloc_specific_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->alloc_id = nm_arena_str(arena, alloc->id);
    node_query(client, &request->opt);
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    request->opt.allow_stale = !client->history->asks_leader;
    return request;
}

/* Continues the check with the newest allocation up to this index [H7]. */
static int history_ask_for_alloc(struct client *client, uint64_t index_max,
                                 struct nm_error *reterr)
{
    const struct nm_alloc *alloc = history_find_alloc(client, index_max);
    struct rpc_session_check *check = &client->history->check;

    if (!alloc) /* It was removed during the check. */
        return history_postpone(reterr);
    client->history->alloc_index = alloc->create_index;
    check->method = RPC_alloc_get_alloc;
    check->request_new = history_alloc_request_new;
    rpc_caller_repeat_check(client->servers);
    check->request_new = history_on_session;
    return 0;
}

static int history_check_without_method(struct client *client, struct nm_error *reterr)
{
    if (!client->restored)
        return nm_fail(reterr, NM_ENOLEADER, "the client is restoring its allocations");
    if (!history_find_alloc(client, UINT64_MAX))
        return 0;
    return history_ask_for_alloc(client, UINT64_MAX, reterr);
}

/* Returns the highest index with which servers have shown a loss, or 0 [H8]. */
static uint64_t history_get_loss_index(struct client *client)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    uint64_t index;

    if (statedb_get(client->db, ALLOC_LOSS_KEY, &text) < 0)
        return 0;
    return nm_parse_u64(nm_buf_cstr(&text), &index) < 0 ? UINT64_MAX : index;
}

/* Handles the leader's answer after a server has reported too low an index. */
static int history_verify_loss(struct client *client, const struct nm_error *error,
                               const struct nm_single_alloc_response *leader,
                               struct nm_error *reterr)
{
    _cleanup_free_ char *text = NULL;
    uint64_t index = history_get_loss_index(client);

    if (error || leader->alloc || leader->meta.index > client->history->alloc_index)
        return history_postpone(reterr);
    text = nm_asprintf("%llu", (unsigned long long)NM_MAX(index, leader->meta.index));
    statedb_put(client->db, ALLOC_LOSS_KEY, text, strlen(text));
    return history_reject(client, ALLOC_LOSS_REASON, reterr);
}

static int history_verify_alloc(struct client *client, const struct nm_error *error,
                                const struct nm_single_alloc_response *servers,
                                struct nm_error *reterr)
{
    struct cluster_history *history = client->history;
    const struct nm_alloc *older;

    /* Servers that deny this call also deny the data of templates. An identity can have
     * expired, so history_check_new_identity() decides about it. */
    if (error && !rpc_error_is_unanswered(error))
        return client->node.identity
                   ? 0
                   : history_reject(client, "the servers do not know this node", reterr);
    if (error) {
        *reterr = *error;
        return error->code;
    }
    if (servers->alloc) {
        if (statedb_has(client->db, ALLOC_LOSS_KEY))
            history_end_rejection(client);
        history_forget_loss(client, ALLOC_LOSS_KEY);
        return 0;
    }
    if (servers->meta.index <= history->alloc_index) {
        if (!servers->meta.known_leader)
            return history_postpone(reterr);
        history->asks_leader = true;
        return history_ask_for_alloc(client, history->alloc_index, reterr);
    }
    if (!statedb_has(client->db, ALLOC_LOSS_KEY))
        return 0;
    older = history_find_alloc(client, history->alloc_index - 1);
    if (older && older->create_index > history_get_loss_index(client)) /* [H8] */
        return history_ask_for_alloc(client, older->create_index, reterr);
    return history_reject(client, ALLOC_LOSS_REASON, reterr);
}

static int history_verify(const struct nm_error *error, const void *response, void *arg,
                          struct nm_error *reterr)
{
    const struct nm_history_response *servers = response;
    struct client *client = arg;
    const char *reason;

    if (client->history->asks_leader)
        return history_verify_loss(client, error, response, reterr);
    if (client->history->check.method == RPC_alloc_get_alloc)
        return history_verify_alloc(client, error, response, reterr);
    if (error) {
        client->history->is_unsupported = rpc_error_reason(error) == RPC_WHY_NO_METHOD;
        *reterr = *error;
        if (!client->history->is_unsupported)
            return error->code;
        return history_check_without_method(client, reterr);
    }
    reason = history_compare(client, servers);
    if (reason && !servers->election_time)
        return history_postpone(reterr);
    if (reason && history_reject(client, reason, reterr) < 0)
        return reterr->code;
    history_end_rejection(client);
    client->history->next_log_ns = 0;
    history_save(client, servers);
    return 0;
}

/* Servers without Status.History can belong to another cluster with a higher index. */
int history_check_new_identity(struct client *client, struct nm_error *reterr)
{
    if (!client->history->is_unsupported || !client->node.identity ||
        client->history->is_accepted || !history_is_needed(client))
        return 0;
    return history_reject(client, "the servers deny the identity of this node", reterr);
}

/* ---- following accepted servers ---------------------------------------------------- */

void history_repeat_check(struct client *client) /* [H6] */
{
    if (client->history && client->history->position && !client->history->is_unsupported)
        rpc_caller_repeat_check(client->servers);
}

/* Saves the answer of accepted servers, unless their history has changed meanwhile. */
static void history_follow(struct client *client,
                           const struct nm_history_response *servers)
{
    if (client->history->position && history_is_needed(client) &&
        history_compare(client, servers))
        history_repeat_check(client);
    else
        history_save(client, servers);
}

static void history_on_retry(void *arg)
{
    history_update(arg);
}

static void history_on_updated(const struct nm_error *error, void *response, void *arg)
{
    struct client *client = arg;
    struct cluster_history *history = client->history;

    history->call = NULL;
    if (!error)
        history_follow(client, response);
    else if (rpc_error_reason(error) == RPC_WHY_NO_METHOD)
        history->is_unsupported = true;
    else
        env_timer(client->env, &history->retry, UPDATE_RETRY_NS, history_on_retry,
                  client);
    if (client->synced.highest_index == INDEX_AFTER_RESTORE && client->synced.index)
        client->node.callbacks->servers_restored(client);
    if (!error && history->is_outdated)
        history_update(client);
}

void history_update(struct client *client)
{
    struct cluster_history *history = client->history;
    struct nm_node_specific_request *request;

    if (client->stopping)
        return;
    if (history->is_unsupported) {
        history_end_rejection(client); /* The servers accept the node's identity. */
        return;
    }
    history->is_outdated = history->call != NULL;
    if (history->call)
        return;
    request = history_request_new(client);
    history->call = rpc_call(client->servers, RPC_status_history, request,
                             history_on_updated, client);
    nm_unref(request);
}

void history_start(struct client *client)
{
    client->history = nm_alloc(sizeof *client->history);
    client->history->accept_path =
        nm_arena_printf(client->arena, "%s/" ACCEPT_FILE, client->o.state_dir);
    history_load(client);
    client->history->check.request_new = history_on_session;
    client->history->check.verify = history_verify;
    rpc_caller_set_check(client->servers, &client->history->check, client);
}

void history_stop(struct client *client)
{
    struct cluster_history *history = nm_take(&client->history);

    rpc_caller_set_check(client->servers, NULL, NULL);
    env_timer_cancel(client->env, &history->retry);
    if (history->call)
        rpc_call_cancel(history->call);
    nm_unref(history->position);
    free(history);
}

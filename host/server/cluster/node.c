/* SPDX-License-Identifier: Apache-2.0 */
/* Creates evaluations for the jobs that a change of a node affects, and makes the node
 * status changes that the server decides by itself. */
#include "server/evaluation/missed.h"
#include "server/internal.h"
#include "server/watchers.h"

/* maximum evaluations in one log entry, so that it can be applied in one loop iteration
 */
#define EVALS_MAX 32
#define BUSY_MAX 8u /* entries that are proposed and not applied yet */
/* rows visited in one loop iteration, which takes at most TURN_NS */
#define ROWS_MAX 512
#define TURN_NS (NM_MILLISECOND / 2)

/* ---- evaluations for a node -------------------------------------------------------- */

static bool node_dc_matches(const nomad_strings *globs, const char *dc)
{
    return sched_datacenter_matches(globs, dc);
}

static bool node_is_in_pool(const struct nm_node *node, const char *pool)
{
    return nm_empty(pool) || nm_streq(pool, "all") || nm_streq(pool, node->node_pool);
}

/* A running search for affected jobs. It visits the allocations of the node, then the
 * jobs that could run there, in batches, and proposes evaluations as soon as an entry is
 * full. */
struct node_search {
    struct server *server;
    struct nm_list link; /* member of server.looks */
    struct nm_timer more;
    struct nm_arena *arena; /* contains this struct and the results */
    const struct nm_node *node;
    const char *trigger;
    /* log indexes: `node_index` of the node's change, `index` of the evaluations that
     * were written last */
    uint64_t node_index, index;
    struct nm_map *seen; /* jobs that already have an evaluation */
    struct store_iter it;
    enum { HAS, COULD_HAVE, SYSBATCH, DONE } phase;
    /* evaluations that are not proposed yet, in an arena of their own */
    struct nm_eval_update_request *req;
    size_t busy;       /* number of proposals that are not applied yet */
    struct nm_error e; /* the first error */
    nomad_strings ids;
    node_evals_done *done;
    void *arg;
};

static void node_search_continue(void *arg);

static void node_search_end(struct node_search *search)
{
    assert(!search->busy);
    env_timer_cancel(search->server->env, &search->more);
    nm_list_del(&search->link);
    store_iter_release(&search->it);
    nm_map_free(search->seen);
    nm_unref(search->req);
    search->done(search->arg, search->e.code ? &search->e : NULL, search->index,
                 &search->ids);
    nm_arena_unref(search->arena);
}

static void node_search_on_applied(void *arg, const struct nm_error *error,
                                   uint64_t index, const struct fsm_result *res)
{
    struct node_search *search = arg;

    (void)res;
    search->busy--;
    if (error && !search->e.code)
        search->e = *error;
    search->index = NM_MAX(search->index, index);
    if (!search->busy && (search->phase == DONE || search->e.code))
        node_search_end(search);
    else if (!search->more.armed && search->phase != DONE && !search->e.code)
        env_timer(search->server->env, &search->more, 0, node_search_continue, search);
}

static void node_search_propose_evals(struct node_search *search)
{
    if (!search->req)
        return;
    search->busy++;
    server_propose(search->server, FSM_eval_update, &nm_eval_update_request_schema,
                   search->req, node_search_on_applied, search);
    nm_unref(nm_take(&search->req));
}

static void node_search_add_eval(struct node_search *search, const struct nm_job *job)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    struct nm_arena *arena;
    struct nm_eval *eval;

    if (nm_map_put(search->seen, key, search))
        return;
    if (!search->req)
        search->req = NM_MAKE(nm_eval_update_request);
    arena = nm_arena_of(search->req);
    eval = evals_make(search->server, arena, job->namespace, job->type, job->priority,
                      search->trigger, job->id);
    eval->node_id = search->node->id;
    eval->node_modify_index = search->node_index;
    nm_list_push(arena, &search->req->evals, eval);
    nm_strings_push(search->arena, &search->ids, eval->id);
    if (search->req->evals.n >= EVALS_MAX)
        node_search_propose_evals(search);
}

static bool node_is_absent(const struct nm_node *node)
{
    return !node || nm_state_is(node->status, NM_NODE_DOWN) ||
           nm_state_is(node->status, NM_NODE_DISCONNECTED);
}

/* Returns true if a change of the node matters to the job of an allocation: the
 * allocation runs there, its client cannot confirm its stop any more, or it is
 * interrupted work of a sysbatch job that can start again. */
static bool alloc_is_affected_by_node(const struct store *store,
                                      const struct store_alloc *alloc)
{
    if (!alloc->job)
        return false;
    if (!alloc->is_terminal)
        return true;
    if (!alloc->is_client_terminal && node_is_absent(store_node(store, alloc->node_id)))
        return true;
    return missed_work_can_resume(store, alloc);
}

/* Returns true if a change of the node matters to queued work of this sysbatch job: the
 * work can be due on a node that returns, and other steps must not wait for a lost one.
 * After the end of the job, its dependents and later runs can have started. */
static bool job_may_await_node(const struct server *server, const struct nm_job *job,
                               const struct nm_node *node)
{
    const struct nm_job_summary *summary =
        store_summary(server->store, job->namespace, job->id);
    /* Blocked evaluations notice only the loss of an eligible node. */
    bool is_relevant =
        nm_state_is(node->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE)
            ? node_is_absent(store_node(server->store, node->id))
            : sched_node_ready(node);

    if (job->stop || nm_state_is(job->status, NM_JOB_DEAD))
        return false;
    for (uint32_t i = 0; summary && i < summary->summary.n; i++)
        if (NM_AT(nm_task_group_summary, summary->summary, i)->queued)
            return order_job_delays_steps(server, job) ||
                   (is_relevant && node->create_index < summary->modify_index);
    return false;
}

/* Visits the next row. Returns false if there are no more. */
static bool node_search_visit_next(struct node_search *search)
{
    const struct store_alloc *alloc;
    const struct nm_job *job;

    if (search->phase == HAS) {
        alloc = store_next_alloc(&search->it);
        if (alloc && alloc_is_affected_by_node(search->server->store, alloc))
            node_search_add_eval(search, alloc->job);
        return alloc != NULL;
    }
    job = store_next(&search->it);
    if (job && search->phase == SYSBATCH &&
        !job_may_await_node(search->server, job, search->node))
        return true;
    if (job && node_dc_matches(&job->datacenters, search->node->datacenter) &&
        node_is_in_pool(search->node, job->node_pool))
        node_search_add_eval(search, job);
    return job != NULL;
}

static void node_search_continue(void *arg)
{
    struct node_search *search = arg;
    int64_t began = env_mono(search->server->env);

    for (int n = 0; search->phase != DONE; n++) {
        if (search->e.code)
            return; /* the callback of the last pending proposal finishes the search */
        if (search->busy >= BUSY_MAX)
            return; /* continues when a pending proposal is applied */
        if (n >= ROWS_MAX || env_mono(search->server->env) - began >= TURN_NS) {
            env_timer(search->server->env, &search->more, 0, node_search_continue,
                      search);
            return;
        }
        if (node_search_visit_next(search))
            continue;
        store_iter_release(&search->it);
        search->it = store_jobs_by_type(search->server->store,
                                        search->phase == HAS ? "system" : "sysbatch");
        store_iter_hold(&search->it);
        search->phase++;
    }
    node_search_propose_evals(search);
    if (!search->busy)
        node_search_end(search);
}

static void node_delete_services(struct server *server, const char *node_id)
{
    _cleanup_unref_ struct nm_service_registration_delete_by_node_id_request *request =
        NM_MAKE(nm_service_registration_delete_by_node_id_request);

    request->node_id = nm_arena_str(nm_arena_of(request), node_id);
    server_propose(server, FSM_services_delete_by_node,
                   &nm_service_registration_delete_by_node_id_request_schema, request,
                   NULL, NULL);
}

void node_make_evals(struct server *server, const struct nm_node *node,
                     const char *trigger, uint64_t node_index, node_evals_done *done,
                     void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct node_search *search = NM_GET(arena, struct node_search);

    /* An older server keeps the services of a purged node. */
    if (!store_node(server->store, node->id) &&
        !server_cluster_speaks(server, SERVER_SPEAKS_CLEARANCE))
        node_delete_services(server, node->id);
    *search = (struct node_search){
        .server = server, .arena = arena, .trigger = trigger, .done = done
    };
    nm_arena_keep(arena, nm_arena_of(node));
    search->node = node;
    search->node_index = node_index;
    search->arg = arg;
    search->seen = nm_map_new();
    search->it = store_allocs_by_node(server->store, node->id);
    store_iter_hold(&search->it);
    nm_list_add(&server->node_searches, &search->link);
    env_timer(server->env, &search->more, 0, node_search_continue, search);
}

void node_evals_cancel_all(struct server *server)
{
    while (!nm_list_empty(&server->node_searches)) {
        struct node_search *search =
            NM_CONTAINER(server->node_searches.next, struct node_search, link);

        nm_fail(&search->e, -NM_ESHUTDOWN, "%s", nm_code_text(-NM_ESHUTDOWN));
        node_search_end(search);
    }
}

bool node_needs_evals(const char *now, const char *was)
{
    if (nm_state_is(now, NM_NODE_DOWN))
        return true;
    if (nm_streq(now, was))
        return false;
    if (nm_state_is(now, NM_NODE_DISCONNECTED) || nm_state_is(was, NM_NODE_DISCONNECTED))
        return true;
    return nm_state_is(now, NM_NODE_READY); /* from initializing or down */
}

/* ---- status changes by the server -------------------------------------------------- */

struct status_change {
    struct server *server;
    struct nm_arena *arena;
    char *id;
    bool down, evals;
    server_propose_cb *cb;
    void *arg;
    uint64_t index;
};

static void status_change_finish(void *arg, const struct nm_error *error, uint64_t index,
                                 const struct fsm_result *res)
{
    struct status_change *change = arg;

    if (change->cb)
        change->cb(change->arg, error, index, res);
    nm_arena_unref(change->arena);
}

static void status_change_on_evals(void *arg, const struct nm_error *error,
                                   uint64_t index, const nomad_strings *evals)
{
    struct status_change *change = arg;

    (void)evals;
    status_change_finish(change, error, NM_MAX(index, change->index), NULL);
}

static void status_change_on_applied(void *arg, const struct nm_error *error,
                                     uint64_t index, const struct fsm_result *res)
{
    struct status_change *change = arg;
    const struct nm_node *node =
        error ? NULL : store_node(change->server->store, change->id);

    if (!node) {
        status_change_finish(change, error, index, res);
        return;
    }
    if (change->down)
        node_delete_services(change->server, change->id);
    change->index = index;
    if (change->evals)
        node_make_evals(change->server, node, "node-update", index,
                        status_change_on_evals, change);
    else
        status_change_finish(change, error, index, res);
}

void node_set_status(struct server *server, const char *node_id, const char *status,
                     const char *message, server_propose_cb *cb, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct status_change *change = NM_GET(arena, struct status_change);
    struct nm_node_update_status_request *req =
        NM_NEW(arena, nm_node_update_status_request);
    const struct nm_node *node = store_node(server->store, node_id);

    *change =
        (struct status_change){ .server = server, .arena = arena, .cb = cb, .arg = arg };
    change->id = nm_arena_str(arena, node_id);
    change->down = nm_state_is(status, NM_NODE_DOWN);
    change->evals = node_needs_evals(status, node ? node->status : "");
    req->node_id = change->id;
    req->status = nm_arena_str(arena, status);
    req->updated_at = server_now(server) / NM_SECOND;
    if (message) {
        req->node_event = NM_NEW(arena, nm_node_event);
        req->node_event->message = nm_arena_str(arena, message);
        req->node_event->subsystem = "Cluster";
        req->node_event->timestamp = nm_time_from_ns(server_now(server));
    }
    server_propose(server, FSM_node_update_status, &nm_node_update_status_request_schema,
                   req, status_change_on_applied, change);
}

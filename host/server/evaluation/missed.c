/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the evaluations that an earlier leader did not write after a change of a node.
 *
 * The change and its evaluations are separate log entries (cluster/node.c). A lost leader
 * or a restored snapshot can leave only the first of them. A new leader therefore
 * evaluates each job that depends on a node which is newer than the job's last
 * evaluation. Some of these evaluations are unnecessary, and change nothing. */
#include "server/evaluation/missed.h"
#include "server/internal.h"

#include "jobspec/jobspec.h"

#define ENTRY_EVALS_MAX 32

/* Returns an index up to which the scheduler sees all changes for the job, or 0. Delayed
 * and blocked evaluations prove nothing, because they can wait for a long time. */
static uint64_t job_get_evaluated_index(const struct store *store,
                                        const struct nm_job *job)
{
    struct store_iter evals = store_evals_by_job(store, job->namespace, job->id);
    const struct nm_eval *newest;

    store_iter_reverse(&evals);
    do
        newest = store_next(&evals);
    while (newest && nm_streq(newest->status_description, SCHED_ONLY_CHECKS_ORDER));
    if (!newest || !nm_empty(newest->previous_eval) || nm_time_to_ns(newest->wait_until))
        return 0;
    return newest->create_index;
}

static void missed_search_propose(void *arg)
{
    struct missed_search *search = arg;

    if (search->request)
        server_propose(search->server, FSM_eval_update, &nm_eval_update_request_schema,
                       search->request, NULL, NULL);
    nm_unref(nm_take(&search->request));
}

static void missed_search_check_job(struct missed_search *search,
                                    const struct nm_job *job, uint64_t node_index)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", job->namespace, job->id);
    struct nm_arena *arena;

    if (job_get_evaluated_index(search->server->store, job) >= node_index ||
        nm_map_put(search->evaluated, key, search))
        return;
    if (!search->request)
        search->request = NM_MAKE(nm_eval_update_request);
    arena = nm_arena_of(search->request);
    nm_list_push(arena, &search->request->evals,
                 evals_make(search->server, arena, job->namespace, job->type,
                            job->priority, "node-update", job->id));
    if (search->request->evals.n == ENTRY_EVALS_MAX)
        missed_search_propose(search);
}

/* Returns true if the job has ended, and its parent limits the concurrent children. */
static bool child_has_lost_turn(const struct store *store, const struct nm_job *job)
{
    const struct nm_job *parent = store_job(store, job->namespace, nm_s(job->parent_id));

    return parent && nm_state_is(job->status, NM_JOB_DEAD) &&
           (jobspec_max_running(parent) ||
            (parent->periodic && parent->periodic->prohibit_overlap));
}

bool missed_work_can_resume(const struct store *store, const struct store_alloc *record)
{
    const struct nm_alloc *alloc;
    const struct nm_job *job;

    if (!nm_streq(record->job->type, "sysbatch"))
        return false;
    job = store_job(store, record->job->namespace, record->job->id);
    if (!job || child_has_lost_turn(store, job))
        return false;
    alloc = store_alloc_open(record);
    return sched_alloc_was_interrupted(alloc) && nm_empty(alloc->next_allocation);
}

/* Returns true if the scheduler must act when the node of the allocation returns. */
static bool alloc_awaits_return(const struct store *store,
                                const struct store_alloc *record)
{
    const struct nm_task_group *group = sched_group(record->job, record->task_group);

    if (!record->is_terminal)
        return group &&
               (group->max_client_disconnect.ns ||
                (group->disconnect && group->disconnect->lost_after.ns)) &&
               store_alloc_open(record)->alloc_states.n;
    return missed_work_can_resume(store, record);
}

static void missed_search_check_allocs(struct missed_search *search, const char *node_id,
                                       bool is_ready, uint64_t node_index)
{
    const struct store *store = search->server->store;
    struct store_iter allocs = store_allocs_by_node(store, node_id);
    const struct store_alloc *alloc;

    while ((alloc = store_next_alloc(&allocs)) != NULL)
        if (alloc->job &&
            (is_ready ? alloc_awaits_return(store, alloc) : !alloc->is_client_terminal))
            missed_search_check_job(search, alloc->job, node_index);
}

static void node_delete_remaining_services(struct server *server, const char *node_id)
{
    struct store_iter services =
        store_scan(server->store, STORE_SERVICES_BY_NODE, 1, node_id, NULL, NULL);
    struct nm_service_registration_delete_by_node_id_request *request;

    if (!store_next(&services))
        return;
    request = NM_MAKE(nm_service_registration_delete_by_node_id_request);
    request->node_id = nm_arena_str(nm_arena_of(request), node_id);
    server_propose(server, FSM_services_delete_by_node,
                   &nm_service_registration_delete_by_node_id_request_schema, request,
                   NULL, NULL);
    nm_unref(request);
}

static void missed_search_on_node(void *arg, const void *row)
{
    struct missed_search *search = arg;
    const struct nm_node *node = row;

    if (nm_state_is(node->status, NM_NODE_DOWN))
        node_delete_remaining_services(search->server, node->id);
    missed_search_check_allocs(search, node->id, nm_state_is(node->status, NM_NODE_READY),
                               node->modify_index);
}

static void missed_search_on_purged_node(void *arg, const void *row)
{
    struct missed_search *search = arg;
    const struct store *store = search->server->store;
    const struct nm_node_tombstone *tombstone = row;

    if (!store_node(store, tombstone->id))
        missed_search_check_allocs(search, tombstone->id, false,
                                   store_index(store, STORE_NODES));
}

static void missed_search_on_system_job(void *arg, const void *row)
{
    struct missed_search *search = arg;
    const struct nm_job *job = row;

    if (!job->stop)
        missed_search_check_job(search, job,
                                store_index(search->server->store, STORE_NODES));
}

static void missed_search_walk(struct missed_search *search, struct server_walk *walk,
                               void (*each)(void *arg, const void *row),
                               struct store_iter rows)
{
    walk->each = each;
    walk->part = missed_search_propose;
    walk->arg = search;
    walk_begin(walk, search->server, rows);
}

void missed_search_start(struct missed_search *search, struct server *server)
{
    struct store *store = server->store;

    missed_search_stop(search);
    search->server = server;
    search->evaluated = nm_map_new();
    missed_search_walk(search, &search->nodes, missed_search_on_node,
                       store_nodes(store, NULL));
    missed_search_walk(search, &search->purged_nodes, missed_search_on_purged_node,
                       store_scan(store, STORE_BY_NODE_TOMBSTONES, 0, NULL, NULL, NULL));
    missed_search_walk(search, &search->system_jobs, missed_search_on_system_job,
                       store_jobs_by_type(store, "system"));
}

void missed_search_stop(struct missed_search *search)
{
    walk_stop(&search->nodes);
    walk_stop(&search->purged_nodes);
    walk_stop(&search->system_jobs);
    nm_map_free(nm_take(&search->evaluated));
}

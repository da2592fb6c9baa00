/* SPDX-License-Identifier: Apache-2.0 */
/* Drains nodes (docs/internals/servers.md, "Drains"): moves the allocations of a node
 * away, as many at a time as their groups allow, until the node is empty or the deadline
 * has passed.
 *
 *    drain set --> DRAINING --> drain complete
 *
 * While a node is DRAINING, allocations of service groups move max_parallel at a time.
 * Batch allocations can finish until the deadline; after it they restart elsewhere. When
 * only system allocations are left, or at the deadline, all remaining allocations must
 * move and the drain is complete.
 *
 * Runs on the leader only. It remembers which nodes drain. Each pass computes the
 * next moves from the state, so a new leader continues where the old one stopped. Changes
 * of the state and deadlines start a pass, at most ten times a second.
 *
 * [D1] A pass starts only after all proposals of the previous one are applied.
 *
 * [D2] The log entry that completes a drain comes after the entries that mark its
 * allocations for migration (desired transitions).
 *
 * [D3] A pass takes as many loop iterations as it needs, because a node or a job can have
 * tens of thousands of allocations. A change of the state during a pass starts another
 * pass.
 *
 * [D4] The census of a job never has a settled allocation that runs on a draining or
 * absent node.
 */
#include "server/internal.h"
#include "server/census.h"
#include "server/deployment/survey.h"
#include "server/watchers.h"

#include "base/memory/hash.h"
#include "jobspec/jobspec.h"

/* shortest delay before a pass, so that one pass handles several changes of the state */
#define PASS_DELAY_NS (100 * NM_MILLISECOND)
/* maximum desired transitions in one log entry, so that it can be applied in one loop
 * iteration */
#define TRANSITIONS_MAX 32
#define BUSY_MAX 8u /* entries that are proposed and not applied yet */
#define TURN_NS (NM_MILLISECOND / 2)
/* rows visited in one loop iteration, which takes at most TURN_NS */
#define ROWS_MAX 512
#define CENSUS_MIN 16 /* healthy allocations of a job whose census outlives a pass */

struct drainer {
    struct server *server;
    struct nm_map *nodes;    /* IDs of draining nodes */
    struct nm_map *censuses; /* struct census by job_make_key() */
    struct nm_timer check, deadline, more;
    struct drain_pass *now; /* the current pass, or NULL */
    bool enabled, again;
    size_t pending; /* proposals that are not applied yet [D1] */
};

/* The allocations of one task group that are not migrating yet. */
struct drain_tally {
    int64_t settled; /* how many have been judged as healthy or unhealthy */
    int64_t healthy; /* how many of those work now */
    /* IDs on draining nodes: of settled allocations that do not work, and of all others
     */
    nomad_strings broken, drainable;
    int64_t healthy_canaries;
    nomad_strings canaries; /* working ones on draining nodes */
};

/* One pass visits the nodes one after another, and on each node the jobs. */
struct drain_pass {
    struct drainer *drainer;
    const struct store *store;
    struct nm_arena *arena; /* contains this struct */
    int64_t now;
    /* transitions that are not proposed yet */
    struct nm_alloc_update_desired_transition_request *req;
    struct nm_map *jobs; /* jobs that have an evaluation in `req` */
    nomad_strings ids;   /* IDs of the nodes */
    uint32_t next;       /* index of the next node in `ids` */
    struct nm_map *seen; /* jobs that were visited */

    const struct nm_node *node; /* current node, or NULL */
    enum { IS_EMPTY, ALL_GO, SOME_GO, COMPLETE } step;
    bool forced;
    struct store_iter here;
    nm_list leaving;     /* ALL_GO: nomad_strings with the allocation IDs of each job */
    uint32_t leaving_at; /* position of the next job that moves */

    const struct nm_job *j;  /* SOME_GO: the current version of the job, or NULL */
    struct census *census;   /* of this job */
    struct nm_places groups; /* position of each group in `tally` */
    struct drain_tally *tally;

    nomad_strings go; /* allocations that must move next */
    uint32_t go_at;
};

static void drain_schedule_pass(struct drainer *drainer);
static void drain_continue_pass(void *arg);

static void drain_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                             const struct fsm_result *res)
{
    struct drainer *drainer = arg;

    (void)error;
    (void)index;
    (void)res;
    drainer->pending--;
    if (drainer->now && !drainer->more.armed)
        env_timer(drainer->server->env, &drainer->more, 0, drain_continue_pass, drainer);
    else if (!drainer->now && !drainer->pending && drainer->again)
        drain_schedule_pass(drainer);
}

/* ---- transitions ------------------------------------------------------------------- */

static void drain_propose_moves(struct drain_pass *pass)
{
    if (!pass->req)
        return;
    pass->drainer->pending++;
    server_propose(pass->drainer->server, FSM_alloc_desired_transition,
                   &nm_alloc_update_desired_transition_request_schema, pass->req,
                   drain_on_applied, pass->drainer);
    nm_unref(nm_take(&pass->req));
    nm_map_free(nm_take(&pass->jobs));
}

static void alloc_request_move(struct drain_pass *pass, const struct nm_alloc *alloc)
{
    struct nm_desired_transition *transition;
    const struct nm_job *job = alloc->job;
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", alloc->namespace, alloc->job_id);
    struct nm_arena *arena;

    if (alloc->desired_transition && alloc->desired_transition->migrate)
        return;
    if (pass->req && pass->req->allocs.n >= TRANSITIONS_MAX)
        drain_propose_moves(pass);
    if (!pass->req) {
        pass->req = NM_MAKE(nm_alloc_update_desired_transition_request);
        pass->jobs = nm_map_new();
    }
    arena = nm_arena_of(pass->req);
    transition = NM_NEW(arena, nm_desired_transition);
    transition->migrate = true;
    NM_SET(nm_desired_transition, transition, migrate);
    nm_dict_put(arena, &pass->req->allocs, nm_arena_str(arena, alloc->id), transition);
    if (!job || nm_map_get(pass->jobs, key))
        return;
    nm_map_put(pass->jobs, key, pass);
    nm_list_push(arena, &pass->req->evals,
                 evals_make(pass->drainer->server, arena, job->namespace, job->type,
                            job->priority, "node-drain", job->id));
}

static void drain_move_next(struct drain_pass *pass)
{
    const struct nm_alloc *alloc = store_alloc(pass->store, pass->go.v[pass->go_at++]);

    if (alloc && !fsm_alloc_is_terminal(alloc))
        alloc_request_move(pass, alloc);
}

/* ---- one job ----------------------------------------------------------------------- */

static bool alloc_is_migrating(const struct nm_alloc *alloc)
{
    return alloc->desired_transition && alloc->desired_transition->migrate;
}

static bool alloc_has_health(const struct nm_alloc *alloc)
{
    return alloc->deployment_status &&
           NM_HAS(nm_alloc_deployment_status, alloc->deployment_status, healthy);
}

static char *job_make_key(const struct store_alloc *row)
{
    return nm_asprintf("%s\n%s", row->namespace, row->job_id);
}

/* A canary runs in addition to the count of its group, and replaces no instance yet. */
static bool alloc_is_unpromoted(const struct nm_alloc *alloc)
{
    return alloc->deployment_status && alloc->deployment_status->canary;
}

static bool alloc_stays_with_health(const struct nm_alloc *alloc)
{
    return !fsm_alloc_is_terminal(alloc) && !alloc_is_migrating(alloc) &&
           !alloc_is_unpromoted(alloc) && alloc_has_health(alloc);
}

/* Returns the position of the allocation's tally, or NM_NOWHERE if it does not count. */
static uint32_t alloc_find_tally(const struct drain_pass *pass,
                                 const struct nm_alloc *alloc)
{
    if (fsm_alloc_is_terminal(alloc) || alloc_is_migrating(alloc))
        return NM_NOWHERE;
    return nm_places_get(&pass->groups, alloc->task_group);
}

/* Returns true if the allocation need not move, and adds the same to both counts of its
 * tally. */
static bool alloc_is_only_counted(const struct nm_alloc *alloc, void *arg)
{
    const struct drain_pass *pass = arg;
    uint32_t at = alloc_find_tally(pass, alloc);

    return at == NM_NOWHERE ||
           (!nm_map_get(pass->drainer->nodes, alloc->node_id) &&
            !alloc_is_unpromoted(alloc) &&
            alloc_has_health(alloc) ==
                sched_alloc_serves_move(alloc, pass->j->task_groups.v[at]));
}

/* Counts an allocation of a service job in its group's tally. */
static void group_count_alloc(struct drain_pass *pass, const struct nm_alloc *alloc)
{
    uint32_t at = alloc_find_tally(pass, alloc);
    struct drain_tally *tally;
    bool serves, is_drained,
        is_absent = at != NM_NOWHERE &&
                    sched_node_is_absent(pass->drainer->server->sched, alloc->node_id);

    if (!is_absent && alloc_is_only_counted(alloc, pass))
        census_settle(pass->census, alloc);
    if (at == NM_NOWHERE)
        return;
    tally = &pass->tally[at];
    serves = sched_alloc_serves_move(alloc, pass->j->task_groups.v[at]);
    is_drained = nm_map_get(pass->drainer->nodes, alloc->node_id) != NULL;
    if (alloc_is_unpromoted(alloc)) {
        tally->healthy_canaries += serves && !is_absent;
        if (is_drained)
            nm_strings_push(pass->arena, serves ? &tally->canaries : &pass->go,
                            alloc->id);
        return;
    }
    tally->settled += alloc_has_health(alloc);
    tally->healthy += serves && !is_absent;
    if (!is_drained)
        return;
    nm_strings_push(pass->arena,
                    alloc_has_health(alloc) && !serves ? &tally->broken
                                                       : &tally->drainable,
                    alloc->id);
}

/* Returns the number of instances that the group has besides its canaries, including
 * those that wait for a replacement. Reads all its allocations. */
static int64_t group_count_instances(const struct drain_pass *pass,
                                     const char *group_name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_places_done) struct nm_places names = { 0 };
    struct store_iter it =
        store_allocs_by_job(pass->store, pass->j->namespace, pass->j->id);
    const struct nm_alloc *alloc;
    uint32_t count = 0;

    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        if (nm_streq(alloc->task_group, group_name) && !alloc_is_unpromoted(alloc) &&
            (!fsm_alloc_is_terminal(alloc) ||
             sched_alloc_awaits_replacement(pass->store, alloc, pass->j)))
            count +=
                nm_places_put(&names, nm_arena_str(arena, alloc->name), count) == count;
    return count;
}

/* Moves the first `count` allocations of the list, and returns the rest of `count`. */
static int64_t drain_choose_first(struct drain_pass *pass, const nomad_strings *ids,
                                  int64_t count)
{
    for (uint32_t i = 0; i < ids->n && count > 0; i++, count--)
        nm_strings_push(pass->arena, &pass->go, ids->v[i]);
    return count;
}

/* Moves max_parallel allocations of each group at a time, the broken ones first. The
 * others move only as long as count - max_parallel healthy ones remain. The same holds
 * for its canaries, as long as their deployment replaces them. */
static void job_choose_allocs(struct drain_pass *pass)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(pass->store, pass->j->namespace, pass->j->id);

    for (uint32_t i = 0; i < pass->j->task_groups.n; i++) {
        const struct nm_task_group *group = NM_AT(nm_task_group, pass->j->task_groups, i);
        const struct nm_deployment_state *state =
            deployment ? nm_dict_get(&deployment->task_groups, group->name) : NULL;
        const struct drain_tally *tally = &pass->tally[i];
        int64_t parallel = group->migrate ? group->migrate->max_parallel : 1, count,
                moves;
        bool awaits_promotion = state && state->desired_canaries > 0 && !state->promoted;

        drain_choose_first(pass, &tally->canaries,
                           awaits_promotion && fsm_deployment_is_active(deployment)
                               ? tally->healthy_canaries - state->desired_canaries +
                                     parallel
                               : INT64_MAX);
        if (!tally->broken.n && !tally->drainable.n)
            continue;
        count = sched_get_group_count(pass->store, pass->j, group);
        if (awaits_promotion) { /* The group grows only afterward. */
            int64_t instances = group_count_instances(pass, group->name);

            count = NM_MIN(count, instances);
        }
        moves =
            drain_choose_first(pass, &tally->broken, tally->settled - count + parallel);
        drain_choose_first(pass, &tally->drainable,
                           NM_MIN(moves, tally->healthy - count + parallel));
    }
}

static void job_finish_visit(struct drain_pass *pass)
{
    census_end(nm_take(&pass->census));
    nm_places_done(&pass->groups);
    pass->j = NULL;
}

static void job_visit_next_alloc(struct drain_pass *pass)
{
    const struct nm_alloc *alloc = census_next(pass->census);

    if (alloc) {
        group_count_alloc(pass, alloc);
    } else {
        job_choose_allocs(pass);
        job_finish_visit(pass);
    }
}

/* Starts to count the allocations of a job. A pass does this once for all nodes. */
static void job_start_visit(struct drain_pass *pass, const struct store_alloc *row)
{
    _cleanup_free_ char *key = job_make_key(row);
    const struct nm_job *job;

    if (nm_map_put(pass->seen, key, pass))
        return;
    job = store_job(pass->store, row->namespace, row->job_id);
    if (!job || job->stop || !nm_streq(job->type, "service"))
        return; /* stopped jobs need no move; batch allocations may finish */
    nm_arena_keep(pass->arena, nm_arena_of(job));
    pass->j = job;
    pass->census = nm_map_get(pass->drainer->censuses, key);
    if (!pass->census) {
        pass->census = nm_alloc(sizeof *pass->census);
        nm_map_put(pass->drainer->censuses, key, pass->census);
    }
    census_begin(pass->census, store_allocs_by_job(pass->store, job->namespace, job->id),
                 job->version, alloc_stays_with_health);
    pass->tally = NM_GET_N(pass->arena, job->task_groups.n + 1, struct drain_tally);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const char *name = NM_AT(nm_task_group, job->task_groups, i)->name;

        nm_places_put(&pass->groups, name, i);
        pass->tally[i].settled = pass->tally[i].healthy =
            census_count_group(pass->census, name);
    }
    census_check(pass->census, alloc_is_only_counted, pass);
}

static void drain_on_change(int table, const void *old, const void *new_, uint64_t index,
                            void *arg)
{
    struct drainer *drainer = ((struct server *)arg)->drainer;
    _cleanup_free_ char *key = NULL;
    struct census *census;

    (void)index;
    if (table != STORE_ALLOCS || !drainer || !nm_map_count(drainer->censuses))
        return;
    key = job_make_key(old ? old : new_);
    census = nm_map_get(drainer->censuses, key);
    if (census)
        census_on_change(census, old, new_);
}

/* Frees the censuses that count fewer than `count_min` allocations. No pass must run. */
static void drain_remove_censuses(struct drainer *drainer, int64_t count_min)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(drainer->censuses, &iter);) {
        struct census *census = iter.val;

        if (census->count >= count_min)
            continue;
        census_done(census);
        free(nm_map_del(drainer->censuses, iter.key));
    }
}

/* ---- nodes ------------------------------------------------------------------------- */

static bool alloc_is_csi_plugin(const struct store_alloc *row)
{
    const struct nm_task_group *group =
        row->job ? sched_group(row->job, row->task_group) : NULL;

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        if (NM_AT(nm_task, group->tasks, i)->csi_plugin_config)
            return true;
    }
    return false;
}

static bool alloc_is_drained_last(const struct store_alloc *row)
{
    return (row->job && (nm_streq(row->job->type, "system") ||
                         nm_streq(row->job->type, "sysbatch"))) ||
           alloc_is_csi_plugin(row);
}

static bool node_deadline_has_passed(const struct drain_pass *pass,
                                     const struct nm_node *node)
{
    const struct nm_drain_strategy *strategy = node->drain_strategy;

    if (strategy->deadline.ns < 0)
        return true;
    return strategy->deadline.ns > 0 &&
           nm_time_to_ns(strategy->force_deadline) <= pass->now;
}

static void node_propose_drain_done(struct drain_pass *pass, const struct nm_node *node,
                                    bool forced)
{
    struct nm_node_update_drain_request *req =
        NM_NEW(pass->arena, nm_node_update_drain_request);

    req->node_id = node->id;
    req->updated_at = pass->now / NM_SECOND;
    req->node_event = NM_NEW(pass->arena, nm_node_event);
    req->node_event->message = "Node drain complete";
    req->node_event->subsystem = "Drain";
    req->node_event->timestamp = nm_time_from_ns(pass->now);
    if (forced)
        nm_map_set(pass->arena, &req->node_event->details, "deadline_reached", "true");
    pass->drainer->pending++;
    server_propose(pass->drainer->server, FSM_node_drain_done,
                   &nm_node_update_drain_request_schema, req, drain_on_applied,
                   pass->drainer);
}

static void node_start_step(struct drain_pass *pass, int step)
{
    store_iter_release(&pass->here);
    pass->step = step;
    pass->here = store_allocs_by_node(pass->store, pass->node->id);
    store_iter_hold(&pass->here);
}

static void node_finish_visit(struct drain_pass *pass)
{
    store_iter_release(&pass->here);
    pass->node = NULL;
}

/* Collects the allocations by job, because each log entry has an evaluation for each of
 * its jobs. */
static void node_add_leaving(struct drain_pass *pass, const struct store_alloc *row)
{
    _cleanup_free_ char *key =
        nm_asprintf("\n%s\n%s\n%s", row->node_id, row->namespace, row->job_id);
    nomad_strings *ids = nm_map_get(pass->seen, key);

    if (!ids) {
        ids = NM_GET(pass->arena, nomad_strings);
        nm_map_put(pass->seen, key, ids);
        nm_list_push(pass->arena, &pass->leaving, ids);
    }
    nm_strings_push(pass->arena, ids, row->id);
}

/* Moves the allocations of the next job, or completes the drain after the last one. */
static void node_continue_completion(struct drain_pass *pass)
{
    if (pass->leaving_at < pass->leaving.n) {
        pass->go = *(nomad_strings *)pass->leaving.v[pass->leaving_at++];
        pass->go_at = 0;
        return;
    }
    drain_propose_moves(pass); /* [D2] */
    node_propose_drain_done(pass, pass->node, pass->forced);
    node_finish_visit(pass);
}

/* Finishes the current step for the current node. `empty` is false if the step found an
 * allocation that must move before the drain can complete. */
static void node_finish_step(struct drain_pass *pass, bool empty)
{
    if (pass->step == IS_EMPTY) {
        pass->forced = !empty;
        node_start_step(
            pass, empty || node_deadline_has_passed(pass, pass->node) ? ALL_GO : SOME_GO);
        return;
    }
    if (pass->step == ALL_GO)
        pass->step = COMPLETE;
    else
        node_finish_visit(pass);
}

static bool alloc_ignores_drain(const struct drain_pass *pass,
                                const struct store_alloc *row)
{
    return pass->node->drain_strategy->ignore_system_jobs && row->job &&
           nm_streq(row->job->type, "system");
}

/* Returns true if the drain must end the postponed stop of the allocation now. Batch work
 * can finish until the deadline, as without an update. */
static bool alloc_must_end_postponement(const struct drain_pass *pass,
                                        const struct store_alloc *row)
{
    return row->is_terminal && !row->is_client_terminal &&
           (pass->step == ALL_GO || !row->job || !nm_streq(row->job->type, "batch")) &&
           store_alloc_open(row)->awaits_successor;
}

static void node_visit_next_alloc(struct drain_pass *pass)
{
    const struct store_alloc *row = store_next_alloc(&pass->here);

    if (!row)
        node_finish_step(pass, true);
    else if (pass->step == IS_EMPTY && !row->is_client_terminal &&
             !alloc_is_drained_last(row))
        node_finish_step(pass, false);
    else if (pass->step == ALL_GO && !row->is_terminal && !alloc_ignores_drain(pass, row))
        node_add_leaving(pass, row);
    else if (pass->step == SOME_GO && !row->is_terminal && !alloc_is_drained_last(row))
        job_start_visit(pass, row);
    else if (alloc_must_end_postponement(pass, row))
        alloc_request_move(pass, store_alloc_open(row));
}

static void node_start_visit(struct drain_pass *pass, const char *id)
{
    const struct nm_node *node = store_node(pass->store, id);

    if (!node || !node->drain_strategy) {
        nm_map_del(pass->drainer->nodes, id);
        return;
    }
    nm_arena_keep(pass->arena, nm_arena_of(node));
    pass->node = node;
    node_start_step(pass, IS_EMPTY);
}

/* ---- passes ------------------------------------------------------------------------ */

static void drain_start_pass(void *arg);

static void drain_schedule_deadline(struct drainer *drainer)
{
    int64_t first = INT64_MAX, now = server_now(drainer->server);

    env_timer_cancel(drainer->server->env, &drainer->deadline);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(drainer->nodes, &iter);) {
        const struct nm_node *node = store_node(drainer->server->store, iter.key);

        if (node && node->drain_strategy && node->drain_strategy->deadline.ns > 0)
            first = NM_MIN(first, nm_time_to_ns(node->drain_strategy->force_deadline));
    }
    if (first != INT64_MAX)
        env_timer(drainer->server->env, &drainer->deadline,
                  NM_MAX(first - now, PASS_DELAY_NS), drain_start_pass, drainer);
}

static void drain_end_pass(struct drainer *drainer)
{
    struct drain_pass *pass = nm_take(&drainer->now);

    if (!pass)
        return;
    env_timer_cancel(drainer->server->env, &drainer->more);
    if (pass->j)
        job_finish_visit(pass);
    if (pass->node)
        node_finish_visit(pass);
    nm_unref(pass->req);
    nm_map_free(pass->jobs);
    nm_map_free(pass->seen);
    nm_arena_unref(pass->arena);
}

/* Continues the pass for one loop iteration [D3]. */
static void drain_continue_pass(void *arg)
{
    struct drainer *drainer = arg;
    struct drain_pass *pass = drainer->now;
    int64_t began = env_mono(drainer->server->env);

    for (int n = 0; drainer->pending < BUSY_MAX; n++) {
        if (n >= ROWS_MAX || env_mono(drainer->server->env) - began >= TURN_NS) {
            env_timer(drainer->server->env, &drainer->more, 0, drain_continue_pass,
                      drainer);
            return;
        }
        if (pass->go_at < pass->go.n) {
            drain_move_next(pass);
        } else if (pass->j) {
            job_visit_next_alloc(pass);
        } else if (pass->node && pass->step == COMPLETE) {
            node_continue_completion(pass);
        } else if (pass->node) {
            node_visit_next_alloc(pass);
        } else if (pass->next < pass->ids.n) {
            node_start_visit(pass, pass->ids.v[pass->next++]);
        } else {
            drain_propose_moves(pass);
            drain_end_pass(drainer);
            drain_remove_censuses(drainer, CENSUS_MIN);
            drain_schedule_deadline(drainer);
            if (drainer->again && !drainer->pending)
                drain_schedule_pass(drainer);
            return;
        }
    }
    /* The pass continues when one of the proposals is applied. */
}

static void drain_start_pass(void *arg)
{
    struct drainer *drainer = arg;
    struct nm_arena *arena;
    struct drain_pass *pass;

    if (!drainer->enabled || drainer->pending || drainer->now) {
        drainer->again = true;
        return;
    }
    drainer->again = false;
    arena = nm_arena_new();
    pass = drainer->now = NM_GET(arena, struct drain_pass);
    *pass = (struct drain_pass){ .drainer = drainer,
                                 .store = drainer->server->store,
                                 .arena = arena };
    pass->seen = nm_map_new();
    pass->now = server_now(drainer->server);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(drainer->nodes, &iter);)
        nm_strings_push(arena, &pass->ids, iter.key);
    drain_continue_pass(drainer);
}

static void drain_schedule_pass(struct drainer *drainer)
{
    if (drainer->enabled && !drainer->check.armed)
        env_timer(drainer->server->env, &drainer->check, PASS_DELAY_NS, drain_start_pass,
                  drainer);
}

/* Lets the censuses return the allocations of a node again [D4]. */
static void node_open_allocs(struct drainer *drainer, const char *node_id)
{
    struct store_iter rows = store_allocs_by_node(drainer->server->store, node_id);
    const struct store_alloc *row;

    while (nm_map_count(drainer->censuses) && (row = store_next_alloc(&rows)) != NULL)
        if (!row->is_terminal)
            drain_on_change(STORE_ALLOCS, row, row, 0, drainer->server);
}

void drain_touch_node(struct server *server, const char *node_id)
{
    if (!nm_map_count(server->drainer->nodes) && !nm_map_count(server->drainer->censuses))
        return;
    node_open_allocs(server->drainer, node_id);
    drain_schedule_pass(server->drainer);
}

static void drain_on_node(struct drainer *drainer, const struct nm_node *node)
{
    if (!node->drain_strategy)
        nm_map_del(drainer->nodes, node->id);
    else if (!nm_map_put(drainer->nodes, node->id, drainer))
        node_open_allocs(drainer, node->id);
    if (nm_map_count(drainer->nodes))
        drain_schedule_pass(drainer);
}

static void drain_on_fact(struct server *server, uint64_t index,
                          const struct fsm_fact *fact, void *arg)
{
    struct drainer *drainer = arg;

    (void)server;
    (void)index;
    if (!drainer->enabled)
        return;
    if (fact->kind == FACT_NODE)
        drain_on_node(drainer, fact->obj);
    else if (fact->kind == FACT_NODE_DELETED)
        nm_map_del(drainer->nodes, ((const struct nm_node *)fact->obj)->id);
    else if (nm_map_count(drainer->nodes) &&
             (fact->kind == FACT_ALLOC || fact->kind == FACT_ALLOC_CLIENT ||
              fact->kind == FACT_JOB || fact->kind == FACT_JOB_DELETED ||
              fact->kind == FACT_ALLOC_DELETED))
        drain_schedule_pass(drainer);
}

/* ---- leadership, creation and end -------------------------------------------------- */

static void drain_remove_all_nodes(struct drainer *drainer)
{
    drain_end_pass(drainer);
    drain_remove_censuses(drainer, INT64_MAX);
    env_timer_cancel(drainer->server->env, &drainer->check);
    env_timer_cancel(drainer->server->env, &drainer->deadline);
    nm_map_free(drainer->nodes);
    drainer->nodes = nm_map_new();
}

static void drain_establish(struct server *server, void *arg)
{
    struct drainer *drainer = arg;
    struct store_iter it = store_nodes(server->store, NULL);
    const struct nm_node *node;

    drainer->enabled = true;
    while ((node = store_next(&it)) != NULL) {
        if (node->drain_strategy)
            drain_on_node(drainer, node);
    }
}

static void drain_revoke(struct server *server, void *arg)
{
    struct drainer *drainer = arg;

    (void)server;
    drainer->enabled = false;
    drain_remove_all_nodes(drainer);
}

void drain_init(struct server *server)
{
    struct drainer *drainer = nm_alloc(sizeof *drainer);

    drainer->server = server;
    drainer->nodes = nm_map_new();
    drainer->censuses = nm_map_new();
    server->drainer = drainer;
    store_on_change(server->store, drain_on_change, server);
    server_leader_hook(server, "drainer", drain_establish, drain_revoke, drainer);
    server_on_fact(server, drain_on_fact, drainer);
}

void drain_free(struct server *server)
{
    struct drainer *drainer = server->drainer;

    if (!drainer)
        return;
    drain_remove_all_nodes(drainer);
    nm_map_free(drainer->censuses);
    nm_map_free(drainer->nodes);
    free(nm_take(&server->drainer));
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a plan as entries of the log (plan.h). */
#include "jobspec/jobspec.h"
#include "server/internal.h"
#include "server/evaluation/plan.h"

#define BUSY_MAX 4u /* most entries that are proposed and not applied yet */
/* A client postpones the stop of an update only if it arrives with its replacement. Such
 * a plan is therefore one entry, up to the size of this many parts. */
#define UPDATE_PARTS_MAX (2 * SERVER_REPLACEMENTS_MAX / PLAN_PART)

/* A position in one of the plan's lists. */
struct plan_position {
    const nm_dict_list *nodes;
    uint32_t node, at;
};

struct plan_writer {
    struct server *server;
    const struct nm_plan *plan;
    const struct sched_output *out;
    const nm_list *evals;
    struct plan_position stopped, preempted, placed;
    nm_dict_list
        in_order;         /* one list with all placements, instead of one for each node */
    int64_t now, each_ns; /* each_ns: duration of the decision, per allocation */
    size_t part;
    bool begun, ended;
    size_t busy;
    uint64_t index;
    struct nm_error e; /* the first error */
    server_propose_cb *done;
    void *arg;
};

static size_t plan_count_allocs(const nm_dict_list *l)
{
    size_t n = 0;

    for (uint32_t i = 0; i < l->n; i++)
        n += l->v[i].n;
    return n;
}

static struct nm_alloc *position_next_alloc(struct plan_position *position)
{
    while (position->node < position->nodes->n &&
           position->at >= position->nodes->v[position->node].n) {
        position->node++;
        position->at = 0;
    }
    return position->node < position->nodes->n
               ? position->nodes->v[position->node].v[position->at++]
               : NULL;
}

/* ---- allocations ------------------------------------------------------------------- */

/* Returns a sparse copy of a stopped or preempted allocation, with only its ID and the
 * members that the plan changes. */
static struct nm_alloc *alloc_copy_changes(const struct plan_writer *writer,
                                           struct nm_arena *arena,
                                           const struct nm_alloc *alloc)
{
    const struct nm_alloc *old = store_alloc(writer->server->store, alloc->id);
    struct nm_alloc *stored = NM_NEW(arena, nm_alloc);

    stored->id = alloc->id;
    stored->desired_description = alloc->desired_description;
    stored->preempted_by_allocation = alloc->preempted_by_allocation;
    stored->awaits_successor = alloc->awaits_successor;
    stored->modify_time = writer->now;
    if (!old || !nm_streq(old->client_status, alloc->client_status))
        stored->client_status = alloc->client_status;
    if (!old || !nm_streq(old->followup_eval_id, alloc->followup_eval_id))
        stored->followup_eval_id = alloc->followup_eval_id;
    if (writer->part && nm_empty(alloc->followup_eval_id) &&
        sched_stop_needs_replacement(alloc)) /* [P2] */
        stored->followup_eval_id = writer->out->eval->id;
    return stored;
}

/* Adds an evaluation for the job of a preempted allocation, unless `evals` has one. */
static void plan_add_preemption_eval(const struct plan_writer *writer,
                                     struct nm_arena *arena, nm_list *evals,
                                     const struct nm_alloc *alloc)
{
    const struct nm_alloc *old = store_alloc(writer->server->store, alloc->id);
    const struct nm_job *job = old ? old->job : NULL;

    for (uint32_t i = 0; job && i < evals->n; i++) {
        const struct nm_eval *eval = evals->v[i];

        if (nm_streq(eval->job_id, old->job_id) &&
            nm_streq(eval->namespace, old->namespace))
            return;
    }
    if (job)
        nm_list_push(arena, evals,
                     evals_make(writer->server, arena, job->namespace, job->type,
                                job->priority, "preemption", job->id));
}

/* Returns a copy of a new or updated allocation without the plan's job, because the state
 * already contains that job. */
static struct nm_alloc *alloc_copy_without_job(const struct plan_writer *writer,
                                               struct nm_arena *arena,
                                               const struct nm_alloc *from)
{
    struct nm_alloc *alloc = NM_SHALLOW(arena, nm_alloc, from);

    if (alloc->job == writer->plan->job)
        alloc->job = NULL;
    if (!alloc->create_time)
        alloc->create_time = writer->now;
    alloc->modify_time = writer->now;
    /* Set the time for new allocations only: existing ones share their metrics with the
     * stored object. */
    if (alloc->metrics && !alloc->create_index)
        alloc->metrics->allocation_time.ns = writer->each_ns;
    return alloc;
}

/* ---- entries ----------------------------------------------------------------------- */

/* Returns a job that has only the members that identify it. Its groups, which can be
 * thousands, are in the state. */
static struct nm_job *job_copy_identity(struct nm_arena *arena, const struct nm_job *job)
{
    struct nm_job *n = job ? NM_NEW(arena, nm_job) : NULL;

    if (!n)
        return NULL;
    n->namespace = job->namespace;
    n->id = job->id;
    n->version = job->version;
    n->create_index = job->create_index;
    return n;
}

static void plan_fill_entry(struct plan_writer *writer, struct nm_arena *arena,
                            struct nm_apply_plan_results_request *req, size_t max)
{
    const struct nm_alloc *alloc;
    size_t n = 0;

    while (n < max && (alloc = position_next_alloc(&writer->stopped)) != NULL) {
        nm_list_push(arena, &req->allocs_stopped,
                     alloc_copy_changes(writer, arena, alloc));
        n++;
    }
    while (n < max && (alloc = position_next_alloc(&writer->preempted)) != NULL) {
        nm_list_push(arena, &req->allocs_preempted,
                     alloc_copy_changes(writer, arena, alloc));
        plan_add_preemption_eval(writer, arena, &req->preemption_evals, alloc); /* [P5] */
        n++;
    }
    while (n < max && (alloc = position_next_alloc(&writer->placed)) != NULL) {
        nm_list_push(arena, &req->allocs_updated,
                     alloc_copy_without_job(writer, arena, alloc));
        n++;
    }
    writer->ended = n < max;
}

/* Adds the delayed follow-ups to the first entry, and all other evaluations to the last
 * one [P5]. */
static void plan_add_evals(const struct plan_writer *writer, struct nm_arena *arena,
                           struct nm_apply_plan_results_request *req)
{
    if (writer->begun && !writer->ended)
        return;
    for (uint32_t i = 0; i < writer->evals->n; i++) {
        struct nm_eval *eval = writer->evals->v[i];
        bool is_followup = eval != writer->out->eval && nm_time_to_ns(eval->wait_until);

        if (is_followup ? !writer->begun : writer->ended)
            nm_list_push(arena, &req->evals, eval);
    }
}

static void plan_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                            const struct fsm_result *res);

static void plan_write_entry(struct plan_writer *writer, size_t max)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_apply_plan_results_request *req =
        NM_NEW(arena, nm_apply_plan_results_request);

    plan_fill_entry(writer, arena, req, max);
    req->job = job_copy_identity(arena, writer->plan->job);
    req->updated_at = writer->now;
    if (!writer->begun) {
        req->deployment = writer->plan->deployment;
        req->deployment_updates = writer->plan->deployment_updates;
        req->claims = writer->out->claims;
    }
    if (writer->ended)
        req->eval_id = writer->out->eval->id;
    plan_add_evals(writer, arena, req);
    writer->begun = true;
    writer->busy++;
    server_propose(writer->server, FSM_apply_plan_results,
                   &nm_apply_plan_results_request_schema, req, plan_on_applied, writer);
}

static void plan_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                            const struct fsm_result *res)
{
    struct plan_writer *writer = arg;

    writer->busy--;
    writer->index = index;
    if (error && !writer->e.code)
        writer->e = *error;
    /* Write two more entries for each applied one, until BUSY_MAX are pending. */
    for (int i = 0; i < 2 && !writer->ended && !writer->e.code && writer->busy < BUSY_MAX;
         i++)
        plan_write_entry(writer, writer->part);
    if (!writer->busy)
        writer->done(writer->arg, writer->e.code ? &writer->e : NULL, writer->index, res);
}

uint32_t plan_part(const struct server *server)
{
    return NM_MIN(server->o.plan_part ? server->o.plan_part : PLAN_PART, PLAN_PART);
}

bool plan_overstates_usage(const struct server *server, const struct nm_plan *plan)
{
    size_t stops = plan_count_allocs(&plan->node_update) +
                   plan_count_allocs(&plan->node_preemptions);

    return plan->node_allocation.n && !plan->all_at_once && stops > plan_part(server);
}

/* Returns true if the plan replaces an allocation by a version that prefetches. */
static bool plan_has_prefetching_update(const struct store *store,
                                        const struct nm_plan *plan)
{
    struct plan_position position = { .nodes = &plan->node_allocation };
    const struct nm_alloc *alloc;

    while (plan->job && (alloc = position_next_alloc(&position)) != NULL) {
        const struct nm_task_group *group = sched_group(plan->job, alloc->task_group);
        const struct store_alloc *old =
            store_alloc_record(store, nm_s(alloc->previous_allocation));

        if (old && !old->is_terminal && old->job &&
            old->job->version != plan->job->version && group &&
            jobspec_group_prefetches(plan->job, group))
            return true;
    }
    return false;
}

size_t plan_write(struct server *server, struct nm_arena *arena,
                  const struct sched_output *out, const nm_list *evals, int64_t took_ns,
                  server_propose_cb *done, void *arg)
{
    struct plan_writer *writer = NM_GET(arena, struct plan_writer);
    const struct nm_plan *plan = out->plan;
    size_t placed = plan_count_allocs(&plan->node_allocation);
    size_t all = placed + plan_count_allocs(&plan->node_update) +
                 plan_count_allocs(&plan->node_preemptions);

    *writer = (struct plan_writer){ .server = server, .plan = plan };
    writer->each_ns =
        took_ns / (int64_t)NM_MAX(placed + out->eval->failed_tg_allocs.n, 1);
    writer->out = NM_GET(arena, struct sched_output);
    *(struct sched_output *)(uintptr_t)writer->out = *out;
    writer->evals = NM_GET(arena, nm_list);
    *(nm_list *)(uintptr_t)writer->evals = *evals;
    writer->stopped.nodes = &plan->node_update;
    writer->preempted.nodes = &plan->node_preemptions;
    writer->placed.nodes = &plan->node_allocation;
    writer->now = server_now(server);
    writer->done = done;
    writer->arg = arg;
    writer->part = plan_part(server);
    if (all <= writer->part || plan->all_at_once ||
        (all <= writer->part * UPDATE_PARTS_MAX &&
         plan_has_prefetching_update(server->store, plan)))
        writer->part = 0; /* everything fits into one entry */
    /* Write the placements in the order in which they were made: consecutive placements
     * share most of their scores, which an entry then contains only once. */
    if (writer->part && placed == out->placed.n) {
        writer->in_order =
            (nm_dict_list){ .n = 1, .v = (nm_list *)(uintptr_t)&writer->out->placed };
        writer->placed.nodes = &writer->in_order;
    }
    plan_write_entry(writer, writer->part ? writer->part : all + 1);
    return placed;
}

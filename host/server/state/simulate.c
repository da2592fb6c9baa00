/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates changes of a cluster (simulate.h).
 *
 *   changes ---> queue of jobs ---> scheduler ---> plan ---> state
 *                     ^                              |
 *                     `------ preempted jobs --------'
 *
 * The simulation shows the final placement, not the way to it: the clients carry out each
 * plan at once, and a new job version replaces all allocations in one step. All changes
 * are log entries, so the state stays as consistent as that of a server. */
#include "server/state/simulate.h"

#include "fsm/fsm.h"
#include "jobspec/jobspec.h"
#include "sched/sched.h"

/* A job that preempts or is preempted is evaluated again. Preemption needs a higher
 * priority, so the chain of preemptions is finite; the limit only protects against a
 * damaged state. */
#define EVALUATIONS_PER_JOB_MAX 100

struct simulated_job {
    const char *namespace, *id, *trigger;
    int64_t priority;
    bool queued;
    /* a simulated change affects the job; false: it was already waiting before */
    bool affected;
    unsigned evaluations;
    const struct nm_eval *result;     /* the last evaluation, or NULL */
    const struct nm_job_order *order; /* of the last evaluation, or NULL */
};

struct cluster_simulation {
    struct store *store;
    struct sched *sched;
    struct nm_arena *arena;
    struct nm_rng rng;
    int64_t now_ns;
    nm_list jobs;          /* struct simulated_job, in the order of their first mention */
    struct nm_map *by_key; /* "namespace/id" -> struct simulated_job */
    struct nm_buf changes; /* items of the JSON list Changes */
    int64_t nodes_added;
};

static void simulation_on_change(int table, const void *old_, const void *new_,
                                 uint64_t index, void *arg)
{
    struct cluster_simulation *sim = arg;

    (void)index;
    if (sim->sched)
        sched_on_change(sim->sched, table, old_, new_);
}

/* Applies a request as the next entry of the log. */
static int simulation_apply(struct cluster_simulation *sim, enum fsm_command command,
                            const void *request, struct nm_error *error)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    struct fsm_result result = { 0 };
    int r;

    nm_msgpack_encode(fsm_command_schema((uint8_t)command), request, &bytes);
    r = fsm_apply(sim->store, store_latest_index(sim->store) + 1, (uint8_t)command,
                  bytes.p, bytes.n, NULL, &result);
    if (r < 0)
        *error = result.error;
    return r;
}

static const char *simulation_new_id(struct cluster_simulation *sim)
{
    char id[NM_UUID_LEN + 1];

    nm_rng_uuid(&sim->rng, id);
    return nm_arena_str(sim->arena, id);
}

/* Queues the evaluation of a job. Does nothing if the state does not contain the job. */
static void job_enqueue(struct cluster_simulation *sim, const char *namespace,
                        const char *id, const char *trigger)
{
    const struct nm_job *stored = store_job(sim->store, namespace, id);
    const char *key = nm_arena_printf(sim->arena, "%s/%s", namespace, id);
    struct simulated_job *job = nm_map_get(sim->by_key, key);

    if (!stored || stored->periodic || fsm_job_is_parameterized(stored))
        return;
    if (!job) {
        job = NM_GET(sim->arena, struct simulated_job);
        job->namespace = nm_arena_str(sim->arena, namespace);
        job->id = nm_arena_str(sim->arena, id);
        nm_map_put(sim->by_key, key, job);
        nm_list_push(sim->arena, &sim->jobs, job);
    }
    job->priority = stored->priority;
    job->trigger = trigger;
    job->affected |= !nm_streq(trigger, "queued-allocs");
    job->queued = job->evaluations < EVALUATIONS_PER_JOB_MAX;
}

/* Removes the job with the highest priority from the queue and returns it. Returns NULL
 * if the queue is empty. */
static struct simulated_job *job_dequeue(struct cluster_simulation *sim)
{
    struct simulated_job *best = NULL;

    for (uint32_t i = 0; i < sim->jobs.n; i++) {
        struct simulated_job *job = sim->jobs.v[i];

        if (job->queued && (!best || job->priority > best->priority))
            best = job;
    }
    if (best)
        best->queued = false;
    return best;
}

/* ---- changes ----------------------------------------------------------------------- */
/* Returns the node with this name, or the only one whose ID has this prefix. */
static const struct nm_node *node_find(struct cluster_simulation *sim, const char *name,
                                       struct nm_error *error)
{
    struct store_iter it = store_nodes(sim->store, "");
    const struct nm_node *node, *named = NULL, *prefixed = NULL;
    size_t names = 0, prefixes = 0;

    while (*name && (node = store_next(&it)) != NULL) {
        if (nm_streq(node->name, name) && ++names)
            named = node;
        if (nm_has_prefix(node->id, name) && ++prefixes)
            prefixed = node;
    }
    if (names == 1 || (!names && prefixes == 1))
        return names ? named : prefixed;
    nm_fail(error, -ENOENT,
            names || prefixes ? "several nodes match \"%s\"; write the whole ID"
                              : "no node has the name or the ID \"%s\"",
            name);
    return NULL;
}

static int node_drain(struct cluster_simulation *sim, const char *name,
                      struct nm_error *error)
{
    struct nm_alloc_update_desired_transition_request *migration =
        NM_NEW(sim->arena, nm_alloc_update_desired_transition_request);
    struct nm_node_update_drain_request *drain =
        NM_NEW(sim->arena, nm_node_update_drain_request);
    struct nm_desired_transition *migrate = NM_NEW(sim->arena, nm_desired_transition);
    const struct nm_node *node = node_find(sim, name, error);
    const struct nm_alloc *alloc;
    struct store_iter it;
    int r;

    if (!node)
        return error->code;
    drain->node_id = nm_arena_str(sim->arena, node->id);
    drain->drain_strategy = NM_NEW(sim->arena, nm_drain_strategy);
    drain->updated_at = sim->now_ns / NM_SECOND;
    migrate->migrate = true;
    nm_set_bit(migrate, nm_desired_transition_F_migrate, true);
    it = store_allocs_by_node(sim->store, drain->node_id);
    while ((alloc = store_next(&it)) != NULL) {
        if (fsm_alloc_is_terminal(alloc))
            continue;
        nm_dict_put(sim->arena, &migration->allocs, nm_arena_str(sim->arena, alloc->id),
                    migrate);
        job_enqueue(sim, alloc->namespace, alloc->job_id, "node-drain");
    }
    r = simulation_apply(sim, FSM_node_update_drain, drain, error);
    return r < 0 ? r
                 : simulation_apply(sim, FSM_alloc_desired_transition, migration, error);
}

/* Registers a copy of the node `model`, without allocations. The copy has no host
 * volumes, because they contain the data of one machine. */
static int node_add_copy(struct cluster_simulation *sim, const struct nm_node *model,
                         struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_node_register_request *request = NM_NEW(arena, nm_node_register_request);
    struct nm_node *node = request->node = NM_COPY(arena, nm_node, model);

    node->id = simulation_new_id(sim);
    node->secret_id = simulation_new_id(sim);
    node->name =
        nm_arena_printf(arena, "%s-new-%lld", model->name, (long long)++sim->nodes_added);
    node->status = nm_state_text(NM_NODE_READY);
    node->scheduling_eligibility = nm_state_text(NM_SCHEDULING_ELIGIBLE);
    node->drain_strategy = NULL;
    node->drain = false;
    node->host_volumes = (nm_dict){ 0 };
    nm_map_set(arena, &node->attributes, "unique.hostname", node->name);
    node->computed_class = sched_computed_class(node, arena);
    return simulation_apply(sim, FSM_node_register, request, error);
}

/* Adds the nodes of a change "NODE" or "NODE=COUNT". */
static int nodes_add(struct cluster_simulation *sim, const char *change,
                     struct nm_error *error)
{
    const char *equals = strrchr(change, '=');
    const char *name =
        equals ? nm_arena_strn(sim->arena, change, (size_t)(equals - change)) : change;
    const struct nm_node *model;
    int64_t count = 1;
    int r = 0;

    if ((equals && nm_parse_i64(equals + 1, &count) < 0) || count < 1 ||
        count > SIMULATION_NODES_MAX - sim->nodes_added)
        return nm_fail(
            error, -EINVAL,
            "\"%s\" has no valid number of nodes; write NODE=COUNT, with at most "
            "%d nodes in total",
            change, SIMULATION_NODES_MAX);
    model = node_find(sim, name, error);
    if (!model)
        return error->code;
    while (r == 0 && count--)
        r = node_add_copy(sim, model, error);
    return r;
}

/* Changes the job's update settings so that a new version replaces all allocations at
 * once, without canaries. */
static void job_remove_update_steps(struct nm_job *job)
{
    if (job->update)
        job->update->max_parallel = job->update->canary = 0;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];

        if (group->update)
            group->update->max_parallel = group->update->canary = 0;
    }
}

/* Removes the dependencies of a service or system job, because all its groups finally run
 * together. The steps of a batch job do not. */
static void job_remove_dependencies(struct nm_job *job)
{
    if (nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch"))
        return;
    job->depends_on = (nm_list){ 0 };
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        NM_AT(nm_task_group, job->task_groups, i)->depends_on = (nm_list){ 0 };
}

static int job_register(struct cluster_simulation *sim, const char *json,
                        struct nm_error *error)
{
    struct nm_job_register_request *request = NM_NEW(sim->arena, nm_job_register_request);
    struct nm_job *job = request->job = NM_NEW(sim->arena, nm_job);
    struct jobspec_warnings found = { 0 };
    int r = nm_json_decode(&nm_job_schema, job, json, strlen(json), NM_JSON_CLIENT,
                           sim->arena, error);

    if (r < 0)
        return r;
    jobspec_canonicalize_client(job, sim->arena);
    jobspec_canonicalize(job, sim->arena);
    if (nm_empty(job->node_pool))
        job->node_pool = "default";
    if (!job->priority)
        job->priority = 50;
    jobspec_complete(job, NULL, sim->arena, &found.warnings);
    jobspec_admit(job, sim->arena);
    if (jobspec_validate(job, sim->arena, &found) < 0)
        return nm_fail(error, -EINVAL, "job \"%s\" is invalid: %s", job->id,
                       nm_multierror(sim->arena, &found.errors));
    if (!store_namespace(sim->store, job->namespace))
        return nm_fail(error, -ENOENT,
                       "the namespace \"%s\" of job \"%s\" does not exist",
                       job->namespace, job->id);
    if (!store_node_pool(sim->store, job->node_pool))
        return nm_fail(error, -ENOENT,
                       "the node pool \"%s\" of job \"%s\" does not exist",
                       job->node_pool, job->id);
    if (job->periodic || fsm_job_is_parameterized(job) || jobspec_is_multiregion(job))
        return nm_fail(error, -EINVAL,
                       "job \"%s\" is a template for other jobs; remove its periodic, "
                       "parameterized or multiregion block to simulate one of them",
                       job->id);
    job_remove_update_steps(job);
    job_remove_dependencies(job);
    job->submit_time = sim->now_ns;
    r = simulation_apply(sim, FSM_job_register, request, error);
    if (r == 0)
        job_enqueue(sim, job->namespace, job->id, "job-register");
    return r;
}

/* Queues the jobs that wait for resources, and the system and sysbatch jobs, which run on
 * each new node. */
static void jobs_enqueue_waiting(struct cluster_simulation *sim)
{
    static const char *const types[] = { "system", "sysbatch" };
    struct store_iter it =
        store_evals_by_status(sim->store, nm_state_text(NM_EVAL_BLOCKED));
    const struct nm_eval *eval;
    const struct nm_job *job;

    while ((eval = store_next(&it)) != NULL)
        job_enqueue(sim, eval->namespace, eval->job_id, "queued-allocs");
    for (size_t i = 0; sim->nodes_added && i < NM_COUNT(types); i++) {
        it = store_jobs_by_type(sim->store, types[i]);
        while ((job = store_next(&it)) != NULL)
            if (!job->stop)
                job_enqueue(sim, job->namespace, job->id, "node-update");
    }
}

static void jobs_enqueue_unfinished(struct cluster_simulation *sim)
{
    struct store_iter jobs = store_jobs(sim->store, NULL, NULL);

    for (const struct nm_job *job; (job = store_next(&jobs)) != NULL;)
        if (!nm_state_is(job->status, NM_JOB_DEAD))
            job_enqueue(sim, job->namespace, job->id, "job-register");
}

/* ---- the report -------------------------------------------------------------------- */
static void report_add_text(struct nm_buf *out, const char *name, const char *text)
{
    nm_buf_printf(out, ",\"%s\":", name);
    nm_json_string(out, nm_s(text), strlen(nm_s(text)));
}

static const char *node_get_name(struct cluster_simulation *sim, const char *id)
{
    const struct nm_node *node = store_node(sim->store, id);

    return node ? node->name : id;
}

/* Adds a change of an allocation to the report. `from` and `to` are IDs of nodes, or "".
 */
static void report_add_change(struct cluster_simulation *sim, const char *change,
                              const struct nm_alloc *alloc, const char *from,
                              const char *to)
{
    struct nm_buf *out = &sim->changes;

    nm_buf_printf(out, "%s{\"Change\":\"%s\"", out->n ? "," : "", change);
    report_add_text(out, "Namespace", alloc->namespace);
    report_add_text(out, "JobID", alloc->job_id);
    report_add_text(out, "Name", alloc->name);
    report_add_text(out, "From", node_get_name(sim, from));
    report_add_text(out, "To", node_get_name(sim, to));
    nm_buf_putc(out, '}');
}

/* Adds the changes of a plan that is not applied yet to the report. A stop and its
 * replacement are reported as one change. */
static void report_add_plan(struct cluster_simulation *sim,
                            const struct nm_apply_plan_results_request *plan)
{
    _cleanup_(nm_map_freep) struct nm_map *stopped = nm_map_new();

    for (uint32_t i = 0; i < plan->allocs_stopped.n; i++)
        nm_map_put(stopped, NM_AT(nm_alloc, plan->allocs_stopped, i)->id,
                   plan->allocs_stopped.v[i]);
    for (uint32_t i = 0; i < plan->allocs_updated.n; i++) {
        const struct nm_alloc *alloc = plan->allocs_updated.v[i], *old;

        if (store_alloc_record(sim->store, alloc->id))
            continue; /* updated in place */
        old = nm_map_del(stopped, nm_s(alloc->previous_allocation));
        report_add_change(sim,
                          !old                                     ? "place"
                          : nm_streq(old->node_id, alloc->node_id) ? "replace"
                                                                   : "move",
                          alloc, old ? old->node_id : "", alloc->node_id);
    }
    for (uint32_t i = 0; i < plan->allocs_stopped.n; i++) {
        const struct nm_alloc *alloc = plan->allocs_stopped.v[i];

        if (nm_map_get(stopped, alloc->id))
            report_add_change(sim, "stop", alloc, alloc->node_id, "");
    }
    for (uint32_t i = 0; i < plan->allocs_preempted.n; i++) {
        const struct nm_alloc *alloc = plan->allocs_preempted.v[i];

        report_add_change(sim, "preempt", alloc, alloc->node_id, "");
    }
}

/* Writes the capacity of the nodes that accept allocations, and how much of it the
 * allocations reserve. */
static void report_write_usage(struct cluster_simulation *sim, struct nm_buf *out)
{
    struct store_iter nodes = store_nodes(sim->store, "");
    long long count = 0, cpu = 0, memory = 0, cpu_used = 0, memory_used = 0;
    const struct nm_node *node;

    while ((node = store_next(&nodes)) != NULL) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct store_iter it = store_allocs_by_node(sim->store, node->id);
        const struct nm_node_resources *all = node->node_resources;
        const struct nm_node_reserved_resources *reserved = node->reserved_resources;
        const struct nm_alloc *alloc;
        struct sched_used used = { 0 };
        const char *exhausted;
        nm_list allocs = { 0 };

        if (!sched_node_ready(node) || !all)
            continue;
        while ((alloc = store_next(&it)) != NULL)
            if (!fsm_alloc_is_terminal(alloc))
                nm_list_push(arena, &allocs, NM_COPY(arena, nm_alloc, alloc));
        (void)sched_allocs_fit(node, &allocs, &used, &exhausted, arena);
        count++;
        cpu += all->cpu->cpu_shares - (reserved ? reserved->cpu->cpu_shares : 0);
        memory += all->memory->memory_mb - (reserved ? reserved->memory->memory_mb : 0);
        cpu_used += used.cpu;
        memory_used += used.memory;
    }
    nm_buf_printf(out,
                  "{\"Nodes\":%lld,\"CPU\":%lld,\"ReservedCPU\":%lld,\"MemoryMB\":%lld,"
                  "\"ReservedMemoryMB\":%lld}",
                  count, cpu, cpu_used, memory, memory_used);
}

static void report_write_unplaced(struct cluster_simulation *sim, bool affected,
                                  struct nm_buf *out)
{
    bool first = true;

    for (uint32_t i = 0; i < sim->jobs.n; i++) {
        const struct simulated_job *job = sim->jobs.v[i];

        if (job->affected != affected || !job->result || !job->result->failed_tg_allocs.n)
            continue;
        if (!first)
            nm_buf_putc(out, ',');
        nm_json_encode(&nm_eval_schema, job->result, NM_JSON_HTTP, out);
        first = false;
    }
}

/* Writes the groups that were not placed completely because of their start order. */
static void report_write_delayed(struct cluster_simulation *sim, struct nm_buf *out)
{
    const char *separator = "";

    for (uint32_t i = 0; i < sim->jobs.n; i++) {
        const struct simulated_job *job = sim->jobs.v[i];

        for (uint32_t k = 0; job->affected && job->order && k < job->order->groups.n;
             k++) {
            const struct nm_group_order *group = job->order->groups.v[k];

            if (!sched_group_is_delayed(group))
                continue;
            nm_buf_printf(out, "%s{\"Order\":", separator);
            nm_json_encode(&nm_group_order_schema, group, NM_JSON_HTTP, out);
            report_add_text(out, "Namespace", job->namespace);
            report_add_text(out, "JobID", job->id);
            nm_buf_putc(out, '}');
            separator = ",";
        }
    }
}

/* ---- evaluations ------------------------------------------------------------------- */
static nm_list plan_flatten_allocs(struct nm_arena *arena, const nm_dict_list *by_node)
{
    nm_list all = { 0 };

    for (uint32_t i = 0; i < by_node->n; i++)
        for (uint32_t k = 0; k < by_node->v[i].n; k++)
            nm_list_push(arena, &all, by_node->v[i].v[k]);
    return all;
}

/* Adds to `request` the status update that a client would send for each of these
 * allocations. */
static void clients_add_reports(struct cluster_simulation *sim, struct nm_arena *arena,
                                const nm_list *allocs, const char *status,
                                struct nm_alloc_update_request *request)
{
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *alloc = allocs->v[i];
        struct nm_alloc *report = NM_NEW(arena, nm_alloc);

        if (fsm_alloc_is_client_terminal(alloc) ||
            nm_streq(alloc->client_status, status) ||
            nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
            continue;
        report->id = nm_arena_str(arena, alloc->id);
        report->client_status = status;
        report->modify_time = sim->now_ns;
        nm_list_push(arena, &request->alloc, report);
    }
}

/* Applies a plan, and the reports of clients that have carried it out. */
static int plan_apply(struct cluster_simulation *sim, const struct sched_output *decided,
                      struct nm_arena *arena, struct nm_error *error)
{
    struct nm_apply_plan_results_request *plan =
        NM_NEW(arena, nm_apply_plan_results_request);
    struct nm_alloc_update_request *reports = NM_NEW(arena, nm_alloc_update_request);
    int r;

    plan->job = decided->plan->job;
    plan->allocs_stopped = plan_flatten_allocs(arena, &decided->plan->node_update);
    plan->allocs_preempted = plan_flatten_allocs(arena, &decided->plan->node_preemptions);
    plan->allocs_updated = plan_flatten_allocs(arena, &decided->plan->node_allocation);
    plan->deployment = decided->plan->deployment;
    plan->deployment_updates = decided->plan->deployment_updates;
    plan->claims = decided->claims;
    plan->updated_at = sim->now_ns;
    report_add_plan(sim, plan);
    for (uint32_t i = 0; i < plan->allocs_preempted.n; i++) {
        const struct nm_alloc *alloc = plan->allocs_preempted.v[i];

        job_enqueue(sim, alloc->namespace, alloc->job_id, "preemption");
    }
    clients_add_reports(sim, arena, &plan->allocs_stopped,
                        nm_state_text(NM_ALLOC_COMPLETE), reports);
    clients_add_reports(sim, arena, &plan->allocs_preempted,
                        nm_state_text(NM_ALLOC_COMPLETE), reports);
    clients_add_reports(sim, arena, &plan->allocs_updated,
                        nm_state_text(NM_ALLOC_RUNNING), reports);
    r = simulation_apply(sim, FSM_apply_plan_results, plan, error);
    return r < 0 ? r : simulation_apply(sim, FSM_alloc_client_update, reports, error);
}

static int job_evaluate(struct cluster_simulation *sim, struct simulated_job *job,
                        struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_job *stored = store_job(sim->store, job->namespace, job->id);
    struct nm_eval *eval = NM_NEW(arena, nm_eval);
    const struct sched_input in = { .eval = eval,
                                    .now_ns = sim->now_ns,
                                    .rng = &sim->rng,
                                    .config = store_scheduler_config(sim->store),
                                    .region = stored->region };
    struct sched_output decided = { 0 };
    int r;

    eval->id = simulation_new_id(sim);
    eval->namespace = job->namespace;
    eval->job_id = job->id;
    eval->type = nm_arena_str(arena, stored->type);
    eval->priority = job->priority;
    eval->triggered_by = job->trigger;
    eval->status = nm_state_text(NM_EVAL_PENDING);
    job->evaluations++;
    r = sched_process(sim->sched, &in, arena, &decided, error);
    if (r < 0)
        return nm_error_prepend_key(error, "job", job->id);
    job->result = NM_COPY(sim->arena, nm_eval, decided.eval);
    job->order = decided.order ? NM_COPY(sim->arena, nm_job_order, decided.order) : NULL;
    return decided.plan ? plan_apply(sim, &decided, arena, error) : 0;
}

static int simulation_apply_changes(struct cluster_simulation *sim,
                                    const struct simulation_changes *changes,
                                    struct nm_error *error)
{
    int r = 0;

    for (uint32_t i = 0; r == 0 && i < changes->add.n; i++)
        r = nodes_add(sim, changes->add.v[i], error);
    for (uint32_t i = 0; r == 0 && i < changes->drain.n; i++)
        r = node_drain(sim, changes->drain.v[i], error);
    for (uint32_t i = 0; r == 0 && i < changes->jobs.n; i++)
        r = job_register(sim, changes->jobs.v[i], error);
    return r;
}

static int simulation_evaluate_queue(struct cluster_simulation *sim,
                                     struct nm_error *error)
{
    struct simulated_job *job;
    int r = 0;

    while (r == 0 && (job = job_dequeue(sim)) != NULL)
        r = job_evaluate(sim, job, error);
    return r;
}

int simulation_run(struct store *store, const struct simulation_changes *changes,
                   struct nm_buf *out, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct cluster_simulation sim = { .store = store,
                                      .arena = arena,
                                      .now_ns = changes->now_ns };
    int r;

    nm_rng_seed(&sim.rng, store_latest_index(store));
    sim.by_key = nm_map_new();
    sim.sched = sched_new(store);
    store_on_change(store, simulation_on_change, &sim);
    nm_buf_printf(out, "{\"Index\":%llu,\"Before\":",
                  (unsigned long long)store_latest_index(store));
    report_write_usage(&sim, out);
    r = simulation_apply_changes(&sim, changes, reterr);
    if (r == 0) {
        jobs_enqueue_waiting(&sim);
        if (changes->evaluates_all)
            jobs_enqueue_unfinished(&sim);
        r = simulation_evaluate_queue(&sim, reterr);
    }
    /* A later job can have freed resources for an earlier one. */
    for (uint32_t i = 0; r == 0 && i < sim.jobs.n; i++) {
        struct simulated_job *job = sim.jobs.v[i];

        job->queued = job->result->failed_tg_allocs.n > 0;
    }
    if (r == 0)
        r = simulation_evaluate_queue(&sim, reterr);
    if (r == 0) {
        nm_buf_puts(out, ",\"After\":");
        report_write_usage(&sim, out);
        nm_buf_printf(out, ",\"Changes\":[%s],\"Unplaced\":[", nm_buf_cstr(&sim.changes));
        report_write_unplaced(&sim, true, out);
        nm_buf_puts(out, "],\"Waiting\":[");
        report_write_unplaced(&sim, false, out);
        nm_buf_puts(out, "],\"Delayed\":[");
        report_write_delayed(&sim, out);
        nm_buf_puts(out, "]}");
    }
    sched_free(nm_take(&sim.sched));
    store_free(store);
    nm_map_free(sim.by_key);
    nm_buf_done(&sim.changes);
    return r;
}

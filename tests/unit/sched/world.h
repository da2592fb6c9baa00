/* SPDX-License-Identifier: Apache-2.0 */
/* A small cluster for scheduler tests: a state store, the scheduler, and functions that
 * apply its plans as the server does. */
#ifndef TESTS_SCHED_WORLD_H
#define TESTS_SCHED_WORLD_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"
#include "model/model.h"
#include "jobspec/jobspec.h"
#include "sched/sched.h"
#include "store/store.h"
#include "../store/put.h"

#define WORLD_START (INT64_C(1700000000) * NM_SECOND)

struct world {
    struct store *st;
    struct sched *sched;
    struct nm_arena *arena; /* holds the output of the last evaluation */
    struct nm_rng rng;
    uint64_t index;
    int64_t now;
    struct nm_scheduler_configuration *config;
    struct sched_output out;
    bool never_pauses; /* A test sets this to process each evaluation in one step. */
};

static inline void world_on_change(int table, const void *old_, const void *new_,
                                   uint64_t index, void *arg)
{
    struct world *w = arg;

    (void)index;
    sched_on_change(w->sched, table, old_, new_);
}

static inline void world_init(struct world *w)
{
    memset(w, 0, sizeof *w);
    w->st = store_new();
    w->sched = sched_new(w->st);
    store_on_change(w->st, world_on_change, w);
    nm_rng_seed(&w->rng, 7);
    w->index = 1000;
    w->now = WORLD_START;
}

static inline void world_done(struct world *w)
{
    nm_arena_free(w->arena);
    nm_unref(w->config);
    sched_free(w->sched);
    store_free(w->st);
}

/* ---- nodes and jobs ---------------------------------------------------------------- */

static inline void node_add_driver(struct nm_arena *arena, struct nm_node *node,
                                   const char *name)
{
    struct nm_driver_info *info = NM_NEW(arena, nm_driver_info);

    info->detected = info->healthy = true;
    nm_dict_put(arena, &node->drivers, name, info);
}

/* Returns a node with 4000 MHz, 8192 MiB, 100 GB, the drivers exec and raw_exec, and one
 * host network. */
static inline struct nm_node *node_new(const char *id)
{
    struct nm_node *node = NM_MAKE(nm_node);
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_network_resource *nr = NM_NEW(arena, nm_network_resource);
    struct nm_node_network_resource *net = NM_NEW(arena, nm_node_network_resource);
    struct nm_node_network_address *ad = NM_NEW(arena, nm_node_network_address);

    node->id = nm_arena_str(arena, id);
    node->name = node->id;
    node->datacenter = "dc1";
    node->node_pool = "default";
    node->status = "ready";
    node->scheduling_eligibility = "eligible";
    node->node_resources = NM_NEW(arena, nm_node_resources);
    node->node_resources->cpu->cpu_shares = 4000;
    node->node_resources->memory->memory_mb = 8192;
    node->node_resources->disk->disk_mb = 100000;
    nr->mode = "host";
    nr->device = "eth0";
    nr->ip = "10.0.0.1";
    nm_list_push(arena, &node->node_resources->networks, nr);
    net->mode = "host";
    net->device = "eth0";
    ad->alias = "default";
    ad->address = "10.0.0.1";
    nm_list_push(arena, &net->addresses, ad);
    nm_list_push(arena, &node->node_resources->node_networks, net);
    nm_map_set(arena, &node->attributes, "kernel.name", "linux");
    node_add_driver(arena, node, "exec");
    node_add_driver(arena, node, "raw_exec");
    return node;
}

/* Stores the node and releases the caller's reference. */
static inline void world_put_node(struct world *w, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    node->computed_class = sched_computed_class(node, arena);
    node->modify_index = ++w->index;
    store_put_node(w->st, w->index, node);
    nm_unref(node);
}

static inline void world_add_nodes(struct world *w, int n)
{
    for (int i = 1; i <= n; i++) {
        char id[40];

        snprintf(id, sizeof id, "n%d", i);
        world_put_node(w, node_new(id));
    }
}

/* Adds a node whose client keeps an allocation running after a failed download. */
static inline void world_add_own_client(struct world *w, const char *id)
{
    struct nm_node *node = node_new(id);

    nm_map_set(nm_arena_of(node), &node->attributes, "nomad.revision", "0.1.0");
    world_put_node(w, node);
}

static inline struct nm_node *world_copy_node(struct world *w, const char *id)
{
    return NM_COPY(NULL, nm_node, store_node(w->st, id));
}

static inline void world_set_node_status(struct world *w, const char *id,
                                         const char *status)
{
    struct nm_node *node = world_copy_node(w, id);

    node->status = nm_arena_str(nm_arena_of(node), status);
    world_put_node(w, node);
}

/* Returns job "j" with one group "g" and one task "t" that needs 500 MHz, 256 MiB of
 * memory and 300 MB of disk. */
static inline struct nm_job *job_new(const char *type, int64_t count)
{
    struct nm_job *job = NM_MAKE(nm_job);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_task_group *tg = NM_NEW(arena, nm_task_group);
    struct nm_task *task = NM_NEW(arena, nm_task);

    job->id = job->name = "j";
    job->namespace = "default";
    job->type = nm_arena_str(arena, type);
    job->priority = 50;
    job->node_pool = "default";
    nm_strings_push(arena, &job->datacenters, "dc1");
    tg->name = "g";
    tg->count = count;
    tg->ephemeral_disk = NM_NEW(arena, nm_ephemeral_disk);
    tg->ephemeral_disk->size_mb = 300;
    task->name = "t";
    task->driver = "exec";
    task->resources = NM_NEW(arena, nm_resources);
    task->resources->cpu = 500;
    task->resources->memory_mb = 256;
    nm_list_push(arena, &tg->tasks, task);
    nm_list_push(arena, &job->task_groups, tg);
    return job;
}

static inline struct nm_task_group *job_group(struct nm_job *job)
{
    return NM_AT(nm_task_group, job->task_groups, 0);
}

static inline struct nm_task *job_task(struct nm_job *job)
{
    return NM_AT(nm_task, job_group(job)->tasks, 0);
}

static inline void job_add_update(struct nm_job *job, int64_t max_parallel,
                                  int64_t canary)
{
    struct nm_update_strategy *strategy = NM_NEW(nm_arena_of(job), nm_update_strategy);

    strategy->max_parallel = max_parallel;
    strategy->canary = canary;
    strategy->stagger.ns = 30 * NM_SECOND;
    strategy->progress_deadline.ns = 600 * NM_SECOND;
    job->update = strategy;
    job_group(job)->update = strategy;
}

static inline void job_add_reschedule(struct nm_job *job, int64_t delay_ns,
                                      bool unlimited, int64_t attempts)
{
    struct nm_reschedule_policy *policy = NM_NEW(nm_arena_of(job), nm_reschedule_policy);

    policy->delay.ns = delay_ns;
    policy->delay_function = "constant";
    policy->interval.ns = NM_HOUR;
    policy->max_delay.ns = NM_HOUR;
    policy->unlimited = unlimited;
    policy->attempts = attempts;
    job_group(job)->reschedule_policy = policy;
}

static inline void job_add_constraint(struct nm_job *job, nm_list *to, const char *l,
                                      const char *op, const char *r)
{
    struct nm_constraint *constraint = NM_NEW(nm_arena_of(job), nm_constraint);

    constraint->l_target = l;
    constraint->operand = op;
    constraint->r_target = r;
    nm_list_push(nm_arena_of(job), to, constraint);
}

/* Registers the job: sets its version and indexes, stores it, and releases the caller's
 * reference. */
static inline void world_put_job(struct world *w, struct nm_job *job)
{
    const struct nm_job *old = store_job(w->st, job->namespace, job->id);

    w->index++;
    job->version = old ? old->version + 1 : 0;
    job->adjustments = jobspec_count_adjustments(job, old);
    jobspec_record_group_stops(job, old);
    job->create_index = old ? old->create_index : w->index;
    job->modify_index = job->job_modify_index = w->index;
    store_begin(w->st, w->index);
    store_put(w->st, STORE_JOBS, job);
    store_put(w->st, STORE_JOB_VERSIONS, job);
    store_end(w->st);
    nm_unref(job);
}

static inline struct nm_job *world_copy_job(struct world *w)
{
    return NM_COPY(NULL, nm_job, store_job(w->st, "default", "j"));
}

/* ---- applying plans ---------------------------------------------------------------- */

static inline void world_put_alloc(struct world *w, struct nm_alloc *al)
{
    al->modify_index = w->index;
    store_put_alloc(w->st, w->index, al);
    nm_unref(al);
}

static inline struct nm_alloc *world_copy_alloc(struct world *w, const char *id)
{
    return NM_COPY(NULL, nm_alloc, store_alloc(w->st, id));
}

static inline void world_apply_stop(struct world *w, const struct nm_alloc *alloc)
{
    struct nm_alloc *al = world_copy_alloc(w, alloc->id);
    struct nm_arena *arena = nm_arena_of(al);

    al->desired_status = nm_arena_str(arena, alloc->desired_status);
    al->desired_description = nm_arena_str(arena, alloc->desired_description);
    al->client_status = nm_arena_str(arena, alloc->client_status);
    al->followup_eval_id = nm_arena_str(arena, alloc->followup_eval_id);
    al->preempted_by_allocation = nm_arena_str(arena, alloc->preempted_by_allocation);
    if (alloc->reschedule_tracker)
        al->reschedule_tracker =
            NM_COPY(arena, nm_reschedule_tracker, alloc->reschedule_tracker);
    world_put_alloc(w, al);
}

static inline void world_apply_placement(struct world *w, const struct nm_alloc *alloc,
                                         const struct nm_job *job)
{
    struct nm_alloc *al = NM_COPY(NULL, nm_alloc, alloc);
    const struct nm_alloc *old = store_alloc(w->st, alloc->id);
    const struct nm_job *j = alloc->job ? alloc->job : job;

    al->job = (struct nm_job *)j;
    nm_arena_keep(nm_arena_of(al), nm_arena_of(j));
    al->create_index = old ? old->create_index : w->index;
    if (!old && *alloc->previous_allocation &&
        store_alloc(w->st, alloc->previous_allocation)) {
        struct nm_alloc *prev = world_copy_alloc(w, alloc->previous_allocation);

        prev->next_allocation = nm_arena_str(nm_arena_of(prev), alloc->id);
        world_put_alloc(w, prev);
    }
    world_put_alloc(w, al);
}

static inline void deployment_count_placed(struct world *w, const struct nm_alloc *alloc)
{
    const struct nm_deployment *deployment =
        store_deployment(w->st, alloc->deployment_id);
    struct nm_deployment *copy;
    struct nm_deployment_state *ds;

    if (!deployment)
        return;
    copy = NM_COPY(NULL, nm_deployment, deployment);
    ds = nm_dict_get(&copy->task_groups, alloc->task_group);
    if (ds) {
        ds->placed_allocs++;
        if (alloc->deployment_status && alloc->deployment_status->canary)
            nm_strings_push(nm_arena_of(copy), &ds->placed_canaries, alloc->id);
    }
    store_put_deployment(w->st, w->index, copy);
    nm_unref(copy);
}

static inline void world_apply_deployment(struct world *w, const struct nm_plan *plan)
{
    if (plan->deployment) {
        struct nm_deployment *deployment = NM_COPY(NULL, nm_deployment, plan->deployment);

        deployment->create_index = deployment->modify_index = w->index;
        store_put_deployment(w->st, w->index, deployment);
        nm_unref(deployment);
    }
    for (uint32_t i = 0; i < plan->deployment_updates.n; i++) {
        const struct nm_deployment_status_update *update =
            NM_AT(nm_deployment_status_update, plan->deployment_updates, i);
        struct nm_deployment *deployment =
            NM_COPY(NULL, nm_deployment, store_deployment(w->st, update->deployment_id));

        deployment->status = nm_arena_str(nm_arena_of(deployment), update->status);
        deployment->status_description =
            nm_arena_str(nm_arena_of(deployment), update->status_description);
        store_put_deployment(w->st, w->index, deployment);
        nm_unref(deployment);
    }
}

/* Stores the evaluations that reschedule failed allocations later. */
static inline void world_store_retries(struct world *w)
{
    for (uint32_t i = 0; i < w->out.evals.n; i++) {
        _cleanup_unref_ struct nm_eval *eval = NM_COPY(NULL, nm_eval, w->out.evals.v[i]);

        if (!nm_streq(eval->status_description, "created for delayed rescheduling"))
            continue;
        store_begin(w->st, w->index);
        store_put(w->st, STORE_EVALS, eval);
        store_end(w->st);
    }
}

static inline void world_apply_plan(struct world *w, const struct nm_plan *plan)
{
    if (!plan)
        return;
    w->index++;
    if (plan == w->out.plan)
        world_store_retries(w);
    world_apply_deployment(w, plan);
    for (uint32_t i = 0; i < plan->node_update.n; i++)
        for (uint32_t j = 0; j < plan->node_update.v[i].n; j++)
            world_apply_stop(w, plan->node_update.v[i].v[j]);
    for (uint32_t i = 0; i < plan->node_preemptions.n; i++)
        for (uint32_t j = 0; j < plan->node_preemptions.v[i].n; j++) {
            const struct nm_alloc *alloc = plan->node_preemptions.v[i].v[j];

            world_apply_stop(w, alloc);
        }
    for (uint32_t i = 0; i < plan->node_allocation.n; i++)
        for (uint32_t j = 0; j < plan->node_allocation.v[i].n; j++) {
            const struct nm_alloc *al = plan->node_allocation.v[i].v[j];
            bool fresh = !store_alloc(w->st, al->id);

            world_apply_placement(w, al, plan->job);
            if (fresh)
                deployment_count_placed(w, al);
        }
}

/* ---- evaluations ------------------------------------------------------------------- */

static inline struct nm_eval *world_new_eval(struct world *w, const char *type,
                                             const char *trigger)
{
    struct nm_eval *eval = NM_MAKE(nm_eval);
    char id[NM_UUID_LEN + 1];

    nm_rng_uuid(&w->rng, id);
    eval->id = nm_arena_str(nm_arena_of(eval), id);
    eval->namespace = "default";
    eval->job_id = "j";
    eval->priority = 50;
    eval->type = type;
    eval->triggered_by = trigger;
    eval->status = "pending";
    return eval;
}

/* Ends the current log entry and begins the next one, which frees unreferenced
 * objects. */
static inline bool world_pause(void *arg)
{
    struct world *w = arg;

    store_begin(w->st, w->index);
    store_end(w->st);
    return true;
}

/* Processes the evaluation without applying its plan. The scheduler pauses as often as
 * possible, unless the world has `never_pauses`. */
static inline void world_process_eval(struct world *w, const struct nm_eval *eval,
                                      bool annotate, const struct nm_job *job)
{
    const struct sched_pace pace = { world_pause, w, 1, 0 };
    struct sched_input in = { .eval = eval,
                              .pace = w->never_pauses ? NULL : &pace,
                              .now_ns = w->now,
                              .rng = &w->rng,
                              .config = w->config,
                              .annotate = annotate,
                              .job = job };
    struct nm_error err = { 0 };

    nm_arena_free(w->arena);
    w->arena = nm_arena_new();
    if (sched_process(w->sched, &in, w->arena, &w->out, &err) < 0)
        fail_msg("%s", err.what);
}

static inline void world_run_eval(struct world *w, const struct nm_eval *eval)
{
    world_process_eval(w, eval, true, NULL);
    world_apply_plan(w, w->out.plan);
}

static inline void world_evaluate_job(struct world *w, const char *trigger)
{
    const struct nm_job *job = store_job(w->st, "default", "j");
    struct nm_eval *eval = world_new_eval(w, job ? job->type : "service", trigger);

    world_run_eval(w, eval);
    nm_unref(eval);
}

/* ---- queries ----------------------------------------------------------------------- */

/* Places a service that needs neither CPU nor memory. */
static inline void world_run_empty_job(struct world *w, const char *id, int64_t count)
{
    struct nm_eval *eval = world_new_eval(w, "service", "job-register");
    struct nm_job *job = job_new("service", count);

    eval->job_id = job->id = id;
    job_task(job)->resources->cpu = job_task(job)->resources->memory_mb = 0;
    world_put_job(w, job);
    world_run_eval(w, eval);
    nm_unref(eval);
}

static inline const struct nm_desired_updates *world_desired_updates(struct world *w)
{
    return nm_dict_get(&w->out.plan->annotations->desired_tg_updates, "g");
}

/* Counts the allocations of the job that are not terminal. */
static inline int world_count_running(struct world *w)
{
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(al);
    return n;
}

static inline int world_count_on_node(struct world *w, const char *node)
{
    struct store_iter it = store_allocs_by_node(w->st, node);
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(al);
    return n;
}

/* Returns the running allocation whose name has this index, or NULL. */
static inline const struct nm_alloc *world_find_alloc(struct world *w, int64_t index)
{
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *al, *found = NULL;

    while ((al = store_next(&it)) != NULL) {
        if (!sched_alloc_terminal(al) && sched_alloc_index(al->name) == index)
            found = al;
    }
    return found;
}

static inline void world_report_alloc(struct world *w, const struct nm_alloc *from,
                                      const char *status)
{
    struct nm_alloc *al = world_copy_alloc(w, from->id);
    struct nm_arena *arena = nm_arena_of(al);
    struct nm_task_state *state = NM_NEW(arena, nm_task_state);
    bool ended = !strcmp(status, "failed") || !strcmp(status, "complete");

    w->index++;
    al->client_status = nm_arena_str(arena, status);
    state->state = ended ? "dead" : "running";
    state->failed = !strcmp(status, "failed");
    state->started_at = nm_time_from_ns(w->now - NM_SECOND);
    if (ended)
        state->finished_at = nm_time_from_ns(w->now);
    nm_dict_put(arena, &al->task_states, "t", state);
    world_put_alloc(w, al);
}

static inline void world_report_all(struct world *w, const char *status)
{
    const char *id[256];
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL && n < 256) {
        if (!sched_alloc_terminal(al))
            id[n++] = strdup(al->id);
    }
    while (n--) {
        world_report_alloc(w, store_alloc(w->st, id[n]), status);
        free((char *)id[n]);
    }
}

/* Records the health of the allocation in its deployment, as the deployment watcher
 * does. */
static inline void world_set_alloc_health(struct world *w, const struct nm_alloc *from,
                                          bool healthy)
{
    struct nm_alloc *al = world_copy_alloc(w, from->id);
    struct nm_arena *arena = nm_arena_of(al);
    struct nm_deployment *deployment =
        NM_COPY(NULL, nm_deployment, store_deployment(w->st, al->deployment_id));
    struct nm_deployment_state *ds = nm_dict_get(&deployment->task_groups, "g");

    w->index++;
    if (!al->deployment_status)
        al->deployment_status = NM_NEW(arena, nm_alloc_deployment_status);
    al->deployment_status->healthy = healthy;
    NM_SET(nm_alloc_deployment_status, al->deployment_status, healthy);
    if (healthy)
        ds->healthy_allocs++;
    else
        ds->unhealthy_allocs++;
    store_put_deployment(w->st, w->index, deployment);
    nm_unref(deployment);
    world_put_alloc(w, al);
}

static inline const struct nm_deployment *world_latest_deployment(struct world *w)
{
    return store_latest_deployment(w->st, "default", "j");
}

#endif

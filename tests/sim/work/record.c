/* SPDX-License-Identifier: Apache-2.0 */
/* Adds to the record what only the servers know: the accepted versions of jobs, held
 * deployments, the nodes that they have given up, and the results that have reached them.
 * The answer to a request cannot show this, because a failed request can take effect. */
#include "world.h"

#include "fsm/fsm.h"

bool job_is_batch(const struct nm_job *job)
{
    return nm_has_suffix(job->type, "batch");
}

bool job_is_on_all_nodes(const struct nm_job *job)
{
    return nm_has_prefix(job->type, "sys");
}

bool job_is_parent(const struct nm_job *job)
{
    return job->periodic || (job->parameterized_job && !job->dispatched);
}

int64_t group_get_release(const struct nm_task_group *group)
{
    return strtol(nm_map_value(&NM_AT(nm_task, group->tasks, 0)->env, "RELEASE"), NULL,
                  10);
}

struct process *process_find(const char *name)
{
    for (EACH_PROCESS (process))
        if (name && nm_streq(process->name, name))
            return process;
    return NULL;
}

/* Returns true if the process is the main task of any version of the group. */
bool process_is_in_group(const struct process *process,
                         const struct cluster_history *history,
                         const struct nm_task_group *group)
{
    return process->is_main && process->history == history &&
           nm_streq(process->group->name, group->name);
}

struct cluster_history *history_find(const char *job_id)
{
    return nm_map_get(world.histories, job_id);
}

const struct nm_job *history_current_job(const struct cluster_history *history)
{
    if (!history || !history->newest || history->newest->replaced_at != INT64_MAX)
        return NULL;
    return history->newest->job;
}

static bool jobs_are_same_version(const struct nm_job *left, const struct nm_job *right)
{
    return left->create_index == right->create_index && left->version == right->version &&
           left->submit_time == right->submit_time;
}

const struct version *history_find_version(const struct cluster_history *history,
                                           const struct nm_job *job)
{
    for (const struct version *version = history->newest; version;
         version = version->older)
        if (jobs_are_same_version(version->job, job))
            return version;
    violation("a node has version %d of %s, which no server has accepted",
              (int)job->version, job->id);
}

static bool jobs_have_same_releases(const struct nm_job *left, const struct nm_job *right)
{
    for (uint32_t i = 0; i < left->task_groups.n; i++)
        if (group_get_release(left->task_groups.v[i]) !=
            group_get_release(right->task_groups.v[i]))
            return false;
    return true;
}

/* Returns false if each version repeats the work (docs/guide/scheduling/queues.md). */
bool job_keeps_finished_work(const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group->max_running || group->depends_on.n)
            return true;
    }
    return job->depends_on.n || job->schedule || job->adjustments;
}

static bool history_runs_other_release(const struct cluster_history *history,
                                       const struct store *store,
                                       const struct nm_job *job)
{
    for (EACH_PROCESS (process)) {
        const struct nm_alloc *alloc;

        if (process->history != history || !process->is_main || process->ended_at ||
            process->release == group_get_release(rules_group(job, process->group->name)))
            continue;
        alloc = store_alloc(store, process->alloc_id);
        if (alloc && !fsm_alloc_is_terminal(alloc))
            return true;
    }
    return false;
}

static void history_add_version(struct cluster_history *history,
                                const struct store *store, const struct nm_job *job)
{
    const struct nm_job *old = history_current_job(history);
    struct version *version = NM_GET(world.arena, struct version);
    bool is_same_work =
        old && !old->stop && !job->stop && jobs_have_same_releases(old, job);

    version->older = history->newest;
    version->job = NM_COPY(world.arena, nm_job, job);
    version->replaced_at = INT64_MAX;
    if (version->older)
        version->round =
            version->older->round + !(is_same_work && job_keeps_finished_work(job));
    if (old)
        version->older->replaced_at = world_now();
    version->is_held = is_same_work && history->held_at &&
                       history->held_at < job->submit_time && !history->file->decides &&
                       history_runs_other_release(history, store, job);
    if (!history->file->calls || !world.disturbed_at)
        history->file->decides = false;
    history->newest = version;
    history->held_at = 0;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        trace("%s.%s has version %d%s: release %d, count %d, max_running %d, limit %d s",
              job->id, group->name, (int)job->version, job->stop ? " (stopped)" : "",
              (int)group_get_release(group), (int)group->count, (int)group->max_running,
              (int)(group->max_run_duration.ns / NM_SECOND));
    }
}

static void version_observe_canaries(struct version *version,
                                     const struct nm_deployment *deployment)
{
    for (uint32_t i = 0; i < version->job->task_groups.n; i++) {
        const struct nm_task_group *group = version->job->task_groups.v[i];
        const struct nm_deployment_state *state =
            nm_dict_get(&deployment->task_groups, group->name);

        if (state && state->desired_canaries && !state->promoted)
            version->unpromoted_until[i] = world_now();
    }
}

static void record_observe_job(const struct store *store, const struct nm_job *job)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(store, "default", job->id);
    struct cluster_history *history = history_find(job->id);
    const struct nm_job *known = history_current_job(history);

    if (!history) {
        history = NM_GET(world.arena, struct cluster_history);
        history->id = TEXT("%s", job->id);
        history->created_at = world_now();
        history->file = &world.files[job->id[strlen("job")] - '0'];
        nm_map_put(world.histories, job->id, history);
    }
    /* One event can apply several entries of the log. */
    for (uint64_t i = known ? known->version + 1 : 0; i < job->version; i++)
        if (store_job_version(store, "default", job->id, i))
            history_add_version(history, store,
                                store_job_version(store, "default", job->id, i));
    if (!known || !jobs_are_same_version(known, job))
        history_add_version(history, store, job);
    for (struct version *version = history->newest; version; version = version->older) {
        const struct nm_job *stored =
            store_job_version(store, "default", job->id, version->job->version);

        if (!version->stable_at && stored && stored->stable &&
            jobs_are_same_version(stored, version->job))
            version->stable_at = world_now();
    }
    if (!deployment || deployment->job_version != job->version ||
        deployment->job_create_index != job->create_index)
        return;
    if (!nm_streq(deployment->status, "paused") &&
        !nm_streq(deployment->status, "failed")) {
        history->held_at = 0;
    } else if (!history->held_at) {
        trace("%s is held: %s", job->id, deployment->status_description);
        history->held_at = history->newest->halted_at = world_now();
    }
    if (history->held_at)
        history->newest->halted_until = world_now();
    version_observe_canaries(history->newest, deployment);
}

static void record_observe_removal(const struct store *store,
                                   struct cluster_history *history)
{
    const struct nm_job *known = history_current_job(history);
    const struct nm_job *job = store_job(store, "default", history->id);

    if (!known || (job && job->create_index == known->create_index))
        return;
    trace("%s is removed", history->id);
    history->removed_at = history->newest->replaced_at = world_now();
    if (!known->stop && !history->file->purges && !world.is_restored)
        judge_collection(history);
}

/* Returns true if the client has begun to kill the main task, which then has no result.
 */
static bool alloc_was_told_to_end(const struct nm_alloc *alloc)
{
    const struct nm_task_state *task = nm_dict_get(&alloc->task_states, "main");

    for (uint32_t i = 0; task && i < task->events.n; i++)
        if (nm_streq(NM_AT(nm_task_event, task->events, i)->type, "Killing"))
            return true;
    return false;
}

static void record_observe_success(const struct store *store, struct process *process)
{
    const struct nm_alloc *alloc = store_alloc(store, process->alloc_id);

    if (alloc && nm_streq(alloc->client_status, "complete") &&
        !strstr(alloc->client_description, "max_run_duration") &&
        (nm_streq(alloc->desired_status, "run") || !alloc_was_told_to_end(alloc)))
        process->confirmed_at = world_now();
}

void record_observe(const struct store *store)
{
    struct store_iter jobs = store_jobs(store, "default", NULL);
    const struct nm_job *job;

    world.observed_index = store_latest_index(store);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(world.histories, &iter);)
        record_observe_removal(store, iter.val);
    while ((job = store_next(&jobs)) != NULL) {
        record_observe_job(store, job);
        judge_followups(store, job);
    }
    for (EACH_MACHINE (machine)) {
        const struct nm_node *node = store_node(store, machine->node_id);

        if (!node || !nm_streq(node->status, "ready"))
            machine->absent_at = world_now();
    }
    for (EACH_PROCESS (process))
        if (process->is_main && process->outcome == OUTCOME_SUCCEEDED &&
            !process->confirmed_at)
            record_observe_success(store, process);
}

void record_note_report(const struct nm_alloc_update_request *report)
{
    for (uint32_t i = 0; i < report->alloc.n; i++) {
        const struct nm_alloc *alloc = report->alloc.v[i];
        const struct nm_task_state *task = nm_dict_get(&alloc->task_states, "main");
        struct cluster_history *history = history_find(alloc->job_id);

        for (uint32_t k = 0; task && k < task->events.n; k++) {
            const struct nm_task_event *event = task->events.v[k];

            if (nm_streq(event->type, DATA_LOSS_EVENT))
                history->loss_reported_at =
                    NM_MAX(history->loss_reported_at, event->time);
        }
    }
}

static double time_to_trace_seconds(int64_t at)
{
    return (double)(at - world_now() + sim_time(world.sim)) / 1e9;
}

static void record_print_job(const struct store *store, const char *id)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(store, "default", id);
    const struct nm_job_order *order = store_job_order(store, "default", id);
    struct store_iter rows = store_evals_by_job(store, "default", id);
    const struct nm_alloc *alloc;
    const struct nm_eval *eval;

    if (deployment)
        trace("  %s: deployment of version %d: %s", id, (int)deployment->job_version,
              deployment->status_description);
    for (uint32_t i = 0; order && i < order->groups.n; i++) {
        const struct nm_group_order *group = order->groups.v[i];

        trace("  %s.%s is %s: %s", id, group->name, group->state, nm_s(group->reason));
    }
    while ((eval = store_next(&rows)) != NULL)
        trace("  %s: evaluation at %.3f for %s is %s", id,
              time_to_trace_seconds(eval->create_time), eval->triggered_by, eval->status);
    rows = store_allocs_by_job(store, "default", id);
    while ((alloc = store_next(&rows)) != NULL)
        trace("  %s@%s %.8s after '%.8s', %.3f to %.3f, version %d, %s/%s: %s",
              alloc->name, alloc->node_name, alloc->id, nm_s(alloc->previous_allocation),
              time_to_trace_seconds(alloc->create_time),
              time_to_trace_seconds(alloc->modify_time), (int)alloc->job->version,
              alloc->desired_status, alloc->client_status,
              nm_s(alloc->desired_description));
}

/* Adds the leader's view to the trace, to help with the analysis of a violation. */
void record_print_state(void)
{
    const struct store *store = cluster_store();

    for (struct nm_map_iter iter = { 0 }; store && nm_map_next(world.histories, &iter);)
        record_print_job(store, iter.key);
}

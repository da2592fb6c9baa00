/* SPDX-License-Identifier: Apache-2.0 */
/* Judges each start, stop signal and removal of data by the record. The rules come from
 * the guide, and use no code of the scheduler. A starting process is not yet part of the
 * record. */
#include "world.h"

#include "base/text/strings.h"

/* Longest time from the decision of a client to the stop signal: two shutdown delays. */
#define SIGNAL_DELAY_MAX_NS (5 * NM_SECOND)
/* Longest time from a failure to its report, if no fault delays the report. */
#define REPORT_DELAY_MAX_NS (6 * NM_SECOND)
/* Longest pause of a client between two attempts to reach the servers. */
#define RETRY_DELAY_MAX_NS (30 * NM_SECOND)

#define EACH_VERSION_SINCE(v, history, at)                                               \
    const struct version *v = (history)->newest;                                         \
    v && v->replaced_at >= (at);                                                         \
    v = v->older

/* Returns true if the servers have given up the node since they placed the process. They
 * cannot know whether such a process runs. */
static bool process_is_abandoned(const struct process *process)
{
    return process->machine->absent_at >= process->placed_at;
}

static bool processes_share_alloc(const struct process *left, const struct process *right)
{
    return nm_streq(left->alloc_id, right->alloc_id);
}

/* Returns true if both run the same instance of a service, or the same item of work. */
static bool processes_share_item(const struct process *left, const struct process *right)
{
    return process_is_in_group(left, right->history, right->group) &&
           left->index == right->index &&
           (left->machine == right->machine || !job_is_on_all_nodes(left->version->job));
}

/* Returns true if a canary can run beside the instance that it replaces. */
static bool process_has_canaries(const struct process *process)
{
    return process->group->update && process->group->update->canary &&
           !job_is_on_all_nodes(process->version->job);
}

/* Returns true if a user has stopped, purged or scaled away the item since its placement.
 */
static bool process_was_withdrawn(const struct process *process)
{
    for (EACH_VERSION_SINCE (version, process->history, process->placed_at))
        if (version->job->stop ||
            rules_group(version->job, process->group->name)->count <= process->index)
            return true;
    return process->history->removed_at >= process->placed_at;
}

/* Returns true if a new process must take the running process `old` into account. */
static bool process_occupies_place(const struct process *old)
{
    return !old->ended_at && !process_is_abandoned(old);
}

/* ---- nothing exclusive is used twice ----------------------------------------------- */

static void judge_resources(const struct process *process)
{
    int64_t memory_mb = process->memory_mb;

    for (EACH_PROCESS (other)) {
        if (other->ended_at || other->machine != process->machine)
            continue;
        memory_mb += other->memory_mb;
        if (process->port && process->port == other->port)
            violation("port in use: %s starts beside %s", process->name, other->name);
        if (*process->core && nm_streq(process->core, other->core))
            violation("core in use: %s starts beside %s", process->name, other->name);
    }
    if (memory_mb > MACHINE_MEMORY_MB)
        violation("memory in use: %d MB with %s", (int)memory_mb, process->name);
}

static void judge_single_instance(const struct process *process)
{
    if (process_has_canaries(process))
        return;
    for (EACH_PROCESS (other))
        if (processes_share_item(other, process) && process_occupies_place(other))
            violation("two instances: %s starts beside %s", process->name, other->name);
}

/* ---- finished work is not repeated ------------------------------------------------- */

/* A process waits for the result of its predecessor, unless that node was given up. */
static bool process_can_know_success(const struct process *process,
                                     const struct process *done)
{
    return done->confirmed_at &&
           (done->confirmed_at < process->placed_at || !process_is_abandoned(done));
}

static void judge_repetition(const struct process *process)
{
    for (EACH_PROCESS (done)) {
        if (done->outcome != OUTCOME_SUCCEEDED || done->is_restarted ||
            !processes_share_item(done, process))
            continue;
        if (processes_share_alloc(done, process)
                ? done->is_collected
                : process_can_know_success(process, done) &&
                      done->version->round == process->version->round &&
                      !process_was_withdrawn(done))
            violation("finished work runs again: %s after %s", process->name, done->name);
    }
}

/* ---- no limit is exceeded ---------------------------------------------------------- */

static void judge_array_limit(const struct process *process)
{
    int64_t running = 1, limit = 0, since = process->placed_at;

    for (EACH_PROCESS (other)) {
        if (!process_is_in_group(other, process->history, process->group) ||
            !process_occupies_place(other))
            continue;
        running++;
        since = NM_MIN(since, other->placed_at);
    }
    /* A lower limit stops no allocation that was placed before. */
    for (EACH_VERSION_SINCE (version, process->history, since))
        limit =
            NM_MAX(limit, rules_group(version->job, process->group->name)->max_running);
    if (limit && running > limit)
        violation("max_running exceeded: %d of %d with %s", (int)running, (int)limit,
                  process->name);
}

static void judge_queue_limit(const struct process *process)
{
    const struct cluster_history *parent = history_find(process->history->file->id);
    const struct nm_job *job = parent->newest->job;
    nomad_strings others = { 0 };

    if (parent == process->history || parent->removed_at)
        return;
    /* prohibit_overlap applies only to launches. */
    if (job->periodic && job->periodic->prohibit_overlap && parent->is_retried)
        return;
    for (EACH_PROCESS (other))
        if (other->history->file == parent->file && other->history != process->history &&
            process_occupies_place(other) && !nm_strings_has(&others, other->history->id))
            nm_strings_push(world.arena, &others, other->history->id);
    if (others.n >= (job->periodic ? 1 : job->parameterized_job->max_running))
        violation("too many children: %s starts beside %u", process->name, others.n);
}

static void process_update_limit(struct process *process, const struct nm_alloc *alloc)
{
    int64_t limit_ns = rules_group(alloc->job, alloc->task_group)->max_run_duration.ns;

    if (limit_ns != process->limit_ns)
        process->limit_at = world_now();
    process->limit_ns = limit_ns;
}

void judge_time_limits(void)
{
    for (EACH_PROCESS (process)) {
        int64_t due_at;

        if (process->ended_at || process->signaled_at || !process->is_main ||
            !process->group->max_run_duration.ns || !process_get_alloc(process))
            continue;
        process_update_limit(process, process_get_alloc(process));
        due_at = NM_MAX(process->limit_at, process->machine->start_at);
        due_at = NM_MAX(due_at, process->started_at + process->limit_ns);
        if (world_now() > due_at + SIGNAL_DELAY_MAX_NS)
            violation("max_run_duration exceeded: %s", process->name);
    }
}

static void judge_timeout(const struct process *process)
{
    int64_t decided_at = world_now() - SIGNAL_DELAY_MAX_NS;

    if (process->limit_at < decided_at && process->machine->start_at < decided_at &&
        world_now() < process->placed_at + process->limit_ns)
        violation("killed before max_run_duration: %s", process->name);
}

/* Checks that enough other instances worked when the servers decided to move this one. */
static void judge_move(const struct process *process, int64_t decided_at)
{
    int64_t known_at = decided_at - REPORT_DELAY_MAX_NS, working = 0;

    if (world.disturbed_at > known_at - RETRY_DELAY_MAX_NS)
        return;
    for (EACH_PROCESS (other))
        working += other != process &&
                   process_is_in_group(other, process->history, process->group) &&
                   (!other->ended_at || other->ended_at > known_at) &&
                   (!other->sick_at || other->sick_at > known_at);
    if (working < process->group->rebalance->min_healthy)
        violation("min_healthy ignored: %s moves while %d others work", process->name,
                  (int)working);
}

void judge_signal(struct process *process)
{
    const struct nm_alloc *alloc = process_get_alloc(process);

    if (!process->is_main)
        return;
    process_update_limit(process, alloc);
    if (process_has_timed_out(process))
        judge_timeout(process);
    if (strstr(nm_s(alloc->desired_description), "moved to rebalance"))
        judge_move(process, alloc->modify_time);
}

/* ---- work starts in order ---------------------------------------------------------- */

static void judge_task_order(const struct process *process)
{
    bool awaits_prestart = false;

    for (uint32_t i = 0; process->is_main && i < process->group->tasks.n; i++)
        awaits_prestart |=
            nm_streq(NM_AT(nm_task, process->group->tasks, i)->name, "prestart");
    for (EACH_PROCESS (other)) {
        if (!processes_share_alloc(other, process))
            continue;
        if (nm_streq(other->task, "prestart") && other->outcome == OUTCOME_SUCCEEDED)
            awaits_prestart = false;
        if (!other->ended_at &&
            (nm_streq(other->task, process->task) || nm_streq(process->task, "poststop")))
            violation("wrong order of tasks: %s starts beside %s", process->name,
                      other->name);
    }
    if (awaits_prestart)
        violation(
            "wrong order of tasks: %s starts before its prestart task has succeeded",
            process->name);
}

/* Checks that a group has reached the smallest count that can have released the process.
 * Only batch work that has succeeded writes a result, so the inputs prove its success. */
static void judge_dependency(const struct process *process,
                             const struct cluster_history *history,
                             const struct nm_task_group *group)
{
    bool is_batch = job_is_batch(history->newest->job);
    bool is_step = is_batch && history == process->history;
    int64_t needed = INT64_MAX, reached = 0;

    for (EACH_VERSION_SINCE (version, history, 0))
        if (!is_step || version->round == process->version->round)
            needed = NM_MIN(needed, rules_group(version->job, group->name)->count);
    /* Before the promotion, only the existing allocations count. */
    if (history == process->history && process->version->job->version && group->update &&
        group->update->canary)
        needed = NM_MIN(needed, 1);
    for (uint32_t i = 0; i < process->inputs.n; i++) {
        const struct process *input = process->inputs.v[i];

        if (!process_is_in_group(input, history, group))
            continue;
        reached++;
        if (is_step && input->release != group_get_release(group))
            violation("outdated input: %s gets the result of %s", process->name,
                      input->name);
    }
    for (EACH_PROCESS (other))
        reached += !is_batch && process_is_in_group(other, history, group);
    if (reached < needed)
        violation("dependency not met: %s starts after %d of %d of %s.%s", process->name,
                  (int)reached, (int)needed, history->id, group->name);
}

/* Checks that a node does not get two dependent sysbatch steps at the same time. */
static void judge_steps_on_node(const struct process *process)
{
    for (EACH_PROCESS (other))
        if (other->version == process->version && other->machine == process->machine &&
            other->placed_at == process->placed_at &&
            other->group->depends_on.n != process->group->depends_on.n)
            violation("dependency not met: %s was placed together with %s", process->name,
                      other->name);
}

static void judge_start_order(const struct process *process)
{
    const struct job_file *dependency = process->history->file->dependency;
    const struct cluster_history *other =
        dependency ? history_find(dependency->id) : NULL;
    const struct nm_job *job = process->version->job;

    if (world_now() < process->history->file->start_at)
        violation("schedule ignored: %s starts before start_at", process->name);
    if (process->group->depends_on.n)
        judge_dependency(process, process->history, job->task_groups.v[0]);
    if (process->history->file->kind == JOB_SYSBATCH)
        judge_steps_on_node(process);
    if (dependency && !other)
        violation("dependency not met: %s starts before %s exists", process->name,
                  dependency->id);
    for (uint32_t i = 0; other && i < other->newest->job->task_groups.n; i++)
        judge_dependency(process, other, other->newest->job->task_groups.v[i]);
}

/* Checks that no job will launch children that wait for the collected job. */
void judge_collection(const struct cluster_history *history)
{
    for (int i = 0; i < world.file_count; i++) {
        const struct nm_job *job = history_current_job(history_find(world.files[i].id));

        if (job && world.files[i].dependency == history->file && job_is_parent(job) &&
            !job->stop && job->submit_time < world.collected_at - NM_SECOND &&
            world.disturbed_at < job->submit_time)
            violation("dependency collected: %s needs %s", job->id, history->id);
    }
}

/* ---- no held release spreads ------------------------------------------------------- */

static bool version_has_release(const struct version *version,
                                const struct process *process)
{
    return group_get_release(rules_group(version->job, process->group->name)) ==
           process->release;
}

/* Returns false if the process is known not to replace a crashed one of its release. */
static bool process_can_follow_crash(const struct process *process)
{
    const struct nm_alloc *alloc = process_get_alloc(process);

    if (alloc && nm_empty(alloc->previous_allocation))
        return false;
    alloc = alloc && cluster_store()
                ? store_alloc(cluster_store(), alloc->previous_allocation)
                : NULL;
    return !alloc || (nm_streq(alloc->desired_status, "run") &&
                      group_get_release(rules_group(alloc->job, alloc->task_group)) ==
                          process->release);
}

/* Returns true if the allocation has run before with another version. */
static bool process_was_updated_in_place(const struct process *process)
{
    for (EACH_PROCESS (other)) {
        if (nm_streq(other->alloc_id, process->alloc_id) &&
            other->version != process->version)
            return true;
    }
    return false;
}

static void judge_canaries(const struct process *process, const struct version *current)
{
    int64_t count = 1, limit = (MACHINES * process->group->update->canary + 99) / 100;

    for (EACH_PROCESS (other)) {
        const struct nm_alloc *alloc =
            other->ended_at || !cluster_store()
                ? NULL
                : store_alloc(cluster_store(), other->alloc_id);

        count += alloc && nm_streq(alloc->desired_status, "run") &&
                 process_is_in_group(other, process->history, process->group) &&
                 other->release == process->release && other->version == current &&
                 other->placed_at > current->job->submit_time &&
                 other->placed_at <= process->placed_at &&
                 !process_was_updated_in_place(other);
    }
    if (count > limit)
        violation("held release runs: %s is canary %d of %d", process->name, (int)count,
                  (int)limit);
}

/* Checks that a node gets the last stable release of a system job, unless a deployment
 * allows the newest one. */
static void judge_system_release(const struct process *process)
{
    const struct version *current = process->history->newest, *stable;
    int64_t at = process->placed_at;
    size_t group = process->group != process->version->job->task_groups.v[0];

    while (current->older && current->older->replaced_at > at)
        current = current->older;
    for (stable = current; stable; stable = stable->older) {
        if (stable->job->stop ||
            stable->job->create_index != process->version->job->create_index)
            return;
        if (stable->stable_at && stable->stable_at <= at)
            break;
    }
    if (!stable || version_has_release(stable, process) ||
        process_can_follow_crash(process))
        return;
    if (!version_has_release(current, process) ||
        (current->halted_at < at && at < current->halted_until))
        violation("held release runs: %s instead of version %d", process->name,
                  (int)stable->job->version);
    if (at < current->unpromoted_until[group])
        judge_canaries(process, current);
}

/* ---- data is kept ------------------------------------------------------------------ */

static const struct process *process_find_last_of_item(const struct process *process)
{
    for (EACH_PROCESS (other))
        if (processes_share_item(other, process))
            return other;
    return NULL;
}

/* Returns true if the count has fallen since the placement. A lower count removes failed
 * and migrating instances first, whatever their index. */
static bool process_saw_lower_count(const struct process *process)
{
    int64_t later_count = INT64_MAX;

    for (EACH_VERSION_SINCE (version, process->history, process->placed_at)) {
        int64_t count = rules_group(version->job, process->group->name)->count;

        if (later_count < count)
            return true;
        later_count = count;
    }
    return false;
}

/* Returns true if a chain of replacements leads from `earlier` to the process. Then no
 * lower count has removed their instance. */
static bool process_replaces(const struct process *process, const struct process *earlier)
{
    const struct store *store = cluster_store();
    const struct nm_alloc *alloc = store ? store_alloc(store, process->alloc_id) : NULL;

    while (alloc && !nm_streq(alloc->previous_allocation, earlier->alloc_id))
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
    return alloc != NULL;
}

/* Checks that a service finds the data of its last process, or reports the loss. */
static void judge_data(const struct process *process)
{
    const struct nm_ephemeral_disk *disk = process->group->ephemeral_disk;
    const struct process *last = process_find_last_of_item(process);

    if (!last || process->data || process_is_abandoned(last))
        return;
    if (processes_share_alloc(last, process))
        violation("data lost in a restart: %s after %s", process->name, last->name);
    if (!disk->sticky || job_is_batch(process->version->job) ||
        process_has_canaries(process) ||
        process->history->removed_at >= last->placed_at ||
        (!disk->retain.ns &&
         (process_was_withdrawn(last) ||
          (process_saw_lower_count(last) && !process_replaces(process, last)) ||
          world.collected_at > last->ended_at)))
        return;
    /* An allocation between the two, which never ran, can have reported the loss. */
    if (!process_has_event(process, DATA_LOSS_EVENT) &&
        process->history->loss_reported_at < last->started_at)
        violation("data lost silently: %s after %s", process->name, last->name);
}

void judge_data_removal(const struct process *writer)
{
    const struct nm_ephemeral_disk *disk = writer->group->ephemeral_disk;

    if (!disk->retain.ns || writer->history->file->purges ||
        process_has_canaries(writer) || world.is_restored)
        return;
    for (EACH_PROCESS (other))
        if (other->data == writer)
            return;
    for (EACH_MACHINE (machine))
        for (struct nm_map_iter iter = { 0 }; nm_map_next(machine->files, &iter);)
            if (nm_has_suffix(iter.key, DATA_FILE) && nm_streq(iter.val, writer->name))
                return;
    violation("retained data removed: the last copy of %s", writer->name);
}

void judge_start(const struct process *process)
{
    judge_resources(process);
    judge_task_order(process);
    if (!group_allows_machine(process->group, process->machine))
        violation("constraint ignored: %s", process->name);
    if (process->is_main && process_occupies_place(process))
        judge_single_instance(process);
    /* A restore makes the servers forget what has run since the snapshot. */
    if (!process->is_main || world.is_restored)
        return;
    if (process->version->is_held)
        violation("held release runs: %s", process->name);
    if (process->history->file->kind == JOB_SYSTEM)
        judge_system_release(process);
    judge_start_order(process);
    if (!process_occupies_place(process))
        return;
    judge_repetition(process);
    judge_array_limit(process);
    judge_queue_limit(process);
    judge_data(process);
}

static bool job_has_new_eval(const struct store *store, const struct nm_job *job)
{
    struct store_iter rows = store_evals_by_job(store, job->namespace, job->id);
    const struct nm_eval *eval;

    while ((eval = store_next(&rows)) != NULL)
        if (eval->create_index == store_latest_index(store))
            return true;
    return false;
}

/* Each log entry can be the last one of its leader. So the evaluation that an allocation
 * waits for must not come in a later entry. */
void judge_followups(const struct store *store, const struct nm_job *job)
{
    struct store_iter rows = store_allocs_by_job(store, job->namespace, job->id);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&rows)) != NULL) {
        const struct nm_eval *eval = store_eval(store, nm_s(alloc->followup_eval_id));
        bool is_just_evicted = nm_streq(alloc->desired_status, "evict") &&
                               alloc->alloc_modify_index == store_latest_index(store);

        if ((eval && eval->create_index > alloc->alloc_modify_index) ||
            (is_just_evicted && !job_has_new_eval(store, job)))
            violation("follow-up missing: %s %.8s is %s/%s", alloc->name, alloc->id,
                      alloc->desired_status, alloc->client_status);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Takes the data of a predecessor. If the ephemeral disk is sticky, moves its
 * alloc/data and the local folder of each task to the new allocation. They are copied
 * if one of the two allocations has a file system of its own. alloc_disk.c fetches them
 * from another node.
 *
 * A predecessor that never started has at most a copy of an earlier disk. So the sources
 * (jobspec_alloc_disk_source) are tried from the newest to the oldest, until one has
 * given its data, or is known to have started. An older disk is never taken after that,
 * because it would lack changes. */
#include "client/allocation/allocation.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"

static struct alloc_runner *alloc_find_predecessor(struct alloc_runner *alloc)
{
    return client_alloc(alloc->client, nm_s(alloc->alloc->previous_allocation));
}

/* Returns true if the allocation has a replacement, or gets one when a node is free or a
 * delay has passed. */
static bool alloc_expects_successor(const struct alloc_runner *alloc)
{
    const struct nm_alloc *stored = alloc->alloc;

    if (!nm_empty(stored->next_allocation) ||
        nm_state_is(stored->client_status, NM_ALLOC_LOST))
        return true;
    if (nm_state_is(stored->desired_status, NM_DESIRED_RUN))
        return !nm_state_is(alloc->status, NM_ALLOC_COMPLETE);
    /* The update of a system job can stop an allocation before its replacement fits. */
    return nm_state_is(stored->desired_status, NM_DESIRED_EVICT) ||
           (stored->desired_transition && stored->desired_transition->migrate) ||
           nm_streq(stored->job->type, "system");
}

bool alloc_retains_disk(const struct alloc_runner *alloc)
{
    const struct nm_ephemeral_disk *disk = alloc->tg->ephemeral_disk;

    if (!jobspec_group_passes_disk(alloc->tg) || alloc->data_moved)
        return false;
    if (!alloc->has_data && !alloc_has_started(alloc) &&
        nm_empty(alloc->alloc->previous_allocation))
        return false; /* It has ended before it had a disk. */
    /* A finished download proves nothing: the other node can fail to unpack it. */
    if (alloc_expects_successor(alloc))
        return true;
    return disk->retain.ns > 0 &&
           (!alloc->dead_ns ||
            env_now(alloc->client->env) - alloc->dead_ns < disk->retain.ns);
}

bool alloc_has_started(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->started_ns)
            return true;
    return false;
}

static bool alloc_has_had_data(const struct alloc_runner *alloc)
{
    return alloc_has_started(alloc) || nm_empty(alloc->alloc->previous_allocation) ||
           (alloc->has_data && !alloc->lacks_data);
}

bool alloc_has_lost_folders(const struct alloc_runner *alloc)
{
    return alloc->data_moved && !alloc->has_own_disk;
}

const char *alloc_explain_missing_data(const struct alloc_runner *alloc)
{
    if (!alloc_has_had_data(alloc))
        return "that allocation has not received the data of its own predecessor";
    if (alloc_has_lost_folders(alloc))
        return "that allocation has passed its data to a successor on its node";
    return NULL;
}

struct alloc_runner *alloc_find_data_holder(struct alloc_runner *runner)
{
    struct alloc_runner *earlier;

    while (!alloc_has_had_data(runner) &&
           (earlier = alloc_find_predecessor(runner)) != NULL &&
           earlier->phase == ALLOC_DEAD)
        runner = earlier;
    return runner;
}

const struct alloc_runner *alloc_find_awaited_disk(struct alloc_runner *alloc)
{
    const char *id;

    if (!alloc_is_preparing(alloc) || alloc->has_data ||
        !jobspec_group_passes_disk(alloc->tg))
        return NULL;
    for (uint32_t i = 0; (id = jobspec_alloc_disk_source(alloc->alloc, i)) != NULL; i++) {
        struct alloc_runner *source = client_alloc(alloc->client, id);

        if (source)
            source = alloc_find_data_holder(source);
        if (source && (source->phase < ALLOC_DEAD || alloc_has_had_data(source)))
            return source;
    }
    return NULL;
}

bool alloc_disk_is_awaited(const struct alloc_runner *alloc)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);)
        if (alloc_find_awaited_disk(iter.val) == alloc)
            return true;
    return false;
}

static const char *alloc_get_tried_source(const struct alloc_runner *alloc)
{
    return jobspec_alloc_disk_source(alloc->alloc, alloc->disk_position);
}

static void alloc_report_to_tasks(struct alloc_runner *alloc, const char *type,
                                  const char *text)
{
    for (size_t i = 0; i < alloc->tasks_n && !alloc->detached; i++)
        task_runner_message(alloc->tasks[i], type, text);
}

static void alloc_migrate_report_failure(struct alloc_runner *alloc, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("The task starts without the data of allocation %.8s: %s",
                    alloc_get_tried_source(alloc), reason);

    log_warn(CLIENT_LOG, "the data of the previous allocation was not copied", "alloc_id",
             alloc->id, "from", alloc_get_tried_source(alloc), "reason", reason, NULL);
    alloc->lacks_data = true;
    alloc_report_to_tasks(alloc, "Disk Not Migrated", text);
}

void task_report_new_folder(struct task_runner *task)
{
    _cleanup_free_ char *text =
        nm_asprintf("The folder local starts empty, because allocation %.8s has no task "
                    "with this name",
                    alloc_get_tried_source(task->alloc));

    if (!task->alloc->detached)
        task_runner_message(task, "Disk Not Migrated", text);
}

/* A canary runs beside the allocation with its name, so it cannot take over the data. */
static void alloc_report_empty_canary(struct alloc_runner *run)
{
    const struct nm_alloc_deployment_status *status = run->alloc->deployment_status;

    if (status && status->canary && jobspec_group_passes_disk(run->tg))
        alloc_report_to_tasks(
            run, "Disk Not Migrated",
            "A canary starts with an empty disk, and gets no data at its promotion");
}

/* A failed copy fails the tasks, because they must not start with incomplete data. */
static void alloc_migrate_on_copied(const struct launcher_answer *answer, void *arg)
{
    alloc_request_end(arg, answer->code == -ENOENT ? 0 : answer->code, answer->error);
}

/* If a folder cannot be moved, the tasks start without it; the predecessor keeps it. */
static void alloc_migrate_on_moved(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;

    if (answer->code < 0 && answer->code != -ENOENT)
        alloc_migrate_report_failure(alloc, answer->error);
    alloc_request_end(alloc, 0, NULL);
}

static void alloc_migrate_move_folder(struct alloc_runner *alloc,
                                      const struct alloc_runner *source,
                                      const char *below)
{
    _cleanup_free_ char *from = alloc_rel(source, below);
    _cleanup_free_ char *to = alloc_rel(alloc, below);

    alloc_request_begin(alloc);
    if (alloc->has_own_disk || source->has_own_disk)
        launcher_copy(alloc->client->launcher, from, to, alloc_migrate_on_copied, alloc);
    else
        launcher_rename(alloc->client->launcher, from, to, alloc_migrate_on_moved, alloc);
}

static void alloc_take_folders(struct alloc_runner *alloc, struct alloc_runner *holder)
{
    alloc->disk_holder = alloc_runner_ref(holder);
    alloc_migrate_move_folder(alloc, holder, "alloc/data");
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        _cleanup_free_ char *local = nm_asprintf("%s/local", alloc->tasks[i]->task->name);

        if (alloc_runner_task(holder, alloc->tasks[i]->task->name))
            alloc_migrate_move_folder(alloc, holder, local);
        else
            task_report_new_folder(alloc->tasks[i]);
    }
}

static bool alloc_has_earlier_source(const struct alloc_runner *alloc)
{
    return jobspec_alloc_disk_source(alloc->alloc, alloc->disk_position + 1) != NULL;
}

static void alloc_try_source(struct alloc_runner *alloc);

static void alloc_on_source_failed(struct alloc_runner *alloc, const char *reason,
                                   bool is_final)
{
    if (is_final || !alloc_has_earlier_source(alloc)) {
        alloc_migrate_report_failure(alloc, reason);
        return;
    }
    alloc->disk_position++;
    alloc_try_source(alloc);
}

static void alloc_on_disk_fetched(struct alloc_runner *alloc, enum disk_result result,
                                  const char *reason)
{
    /* A lost allocation can have started without a report. */
    if (result == DISK_UNSTARTED && alloc_has_earlier_source(alloc)) {
        _cleanup_free_ char *text = nm_asprintf(
            "Allocation %.8s has reported no start, and gives no data: %s. The task "
            "needs the data of an earlier allocation",
            alloc_get_tried_source(alloc), reason);

        alloc_report_to_tasks(alloc, "Disk Skipped", text);
    }
    if (result == DISK_CANCELED)
        alloc->lacks_data = true;
    else if (result != DISK_FETCHED)
        alloc_on_source_failed(alloc, reason, result == DISK_FAILED);
    alloc_request_end(alloc, 0, NULL);
}

static void alloc_try_source(struct alloc_runner *alloc)
{
    struct alloc_runner *holder =
        client_alloc(alloc->client, alloc_get_tried_source(alloc));

    if (!holder && !alloc->tg->ephemeral_disk->migrate &&
        !alloc_has_earlier_source(alloc)) {
        alloc_migrate_report_failure(alloc, ALLOC_DISK_IS_REMOTE);
        return;
    }
    if (!holder) {
        alloc_request_begin(alloc);
        alloc_disk_fetch(alloc, alloc_on_disk_fetched);
        return;
    }
    holder = alloc_find_data_holder(holder);
    if (holder->lacks_own_disk && alloc_has_had_data(holder))
        nm_fail(&alloc->failure, -EIO,
                "the disk of allocation %.8s could not be mounted. Restart the agent to "
                "try again, or purge the job to give up the data",
                holder->id);
    else if (alloc_explain_missing_data(holder))
        alloc_on_source_failed(alloc, alloc_explain_missing_data(holder),
                               alloc_has_started(holder));
    else
        alloc_take_folders(alloc, holder);
}

void alloc_migrate(struct alloc_runner *alloc, void (*done)(struct alloc_runner *alloc))
{
    alloc->pending_done = done;
    alloc_request_begin(alloc);
    if (nm_empty(alloc->alloc->previous_allocation)) {
        alloc_report_empty_canary(alloc);
    } else if (!jobspec_group_passes_disk(alloc->tg)) {
        alloc->lacks_data = true;
    } else if (!alloc->has_data) {
        alloc->lacks_data = false;
        alloc_try_source(alloc);
    } else if (alloc->lacks_data) {
        /* The events of tasks that have not started are not saved. */
        alloc_migrate_report_failure(alloc,
                                     "it was not available before the agent restarted");
    }
    alloc_request_end(alloc, 0, NULL);
}

static void alloc_release_disk(struct alloc_runner *alloc)
{
    alloc->data_moved = true;
    if (alloc->phase != ALLOC_DESTROYING)
        alloc_runner_save(alloc);
}

/* Releases the disks of this node's allocations that were skipped for lack of data. */
static void alloc_release_skipped_disks(struct alloc_runner *alloc)
{
    for (uint32_t i = 0; i <= alloc->disk_position; i++) {
        struct alloc_runner *skipped =
            client_alloc(alloc->client, jobspec_alloc_disk_source(alloc->alloc, i));

        for (; skipped && !skipped->data_moved && !alloc_has_had_data(skipped);
             skipped = alloc_find_predecessor(skipped))
            alloc_release_disk(skipped);
    }
}

void alloc_mark_data_moved(struct alloc_runner *alloc)
{
    struct alloc_runner *holder = nm_take(&alloc->disk_holder);

    /* After an interruption, the next run of the agent repeats the step. */
    if (!alloc->failure.code && !(alloc->lacks_data && alloc->detached))
        alloc->has_data = true;
    if (holder && alloc->has_data && !alloc->lacks_data) {
        /* In this order: a repeated step would find a holder without data. */
        alloc_runner_save(alloc);
        alloc_release_disk(holder);
        alloc_release_skipped_disks(alloc);
    }
    if (holder)
        alloc_runner_unref(holder);
}

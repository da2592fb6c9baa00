/* SPDX-License-Identifier: Apache-2.0 */
/* Takes the data of a predecessor. If the ephemeral disk is sticky, moves its
 * alloc/data and the local folder of each task to the new allocation. They are copied
 * if one of the two allocations has a file system of its own. */
#include "client/allocation/allocation.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"

static struct alloc_runner *alloc_find_predecessor(struct alloc_runner *alloc)
{
    return client_alloc(alloc->client, jobspec_alloc_disk_source(alloc->alloc));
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
        nm_empty(jobspec_alloc_disk_source(alloc->alloc)))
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

struct alloc_runner *alloc_find_data_holder(struct alloc_runner *runner)
{
    struct alloc_runner *earlier;

    while (!alloc_has_started(runner) && !runner->has_data &&
           (earlier = alloc_find_predecessor(runner)) != NULL &&
           earlier->phase == ALLOC_DEAD &&
           (runner->has_own_disk || earlier->has_own_disk || !earlier->data_moved))
        runner = earlier;
    return runner;
}

static struct alloc_runner *alloc_find_data_source(struct alloc_runner *alloc)
{
    return alloc_find_data_holder(alloc_find_predecessor(alloc));
}

const struct alloc_runner *alloc_find_awaited_disk(struct alloc_runner *alloc)
{
    if (!alloc_is_preparing(alloc) || alloc->has_data ||
        !jobspec_group_passes_disk(alloc->tg) || !alloc_find_predecessor(alloc))
        return NULL;
    return alloc_find_data_source(alloc);
}

bool alloc_disk_is_awaited(const struct alloc_runner *alloc)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);)
        if (alloc_find_awaited_disk(iter.val) == alloc)
            return true;
    return false;
}

void alloc_migrate_report_failure(struct alloc_runner *alloc, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("The task starts without the data of allocation %.8s: %s",
                    jobspec_alloc_disk_source(alloc->alloc), reason);

    log_warn(CLIENT_LOG, "the data of the previous allocation was not copied", "alloc_id",
             alloc->id, "from", jobspec_alloc_disk_source(alloc->alloc), "reason", reason,
             NULL);
    alloc->lacks_data = true;
    for (size_t i = 0; i < alloc->tasks_n && !alloc->detached; i++)
        task_runner_message(alloc->tasks[i], "Disk Not Migrated", text);
}

/* A canary runs beside the allocation with its name, so it cannot take over the data. */
static void alloc_report_empty_canary(struct alloc_runner *run)
{
    const struct nm_alloc_deployment_status *status = run->alloc->deployment_status;

    if (!status || !status->canary || !nm_empty(run->alloc->previous_allocation) ||
        run->restored)
        return;
    for (size_t i = 0; i < run->tasks_n && !run->detached; i++)
        task_runner_message(
            run->tasks[i], "Disk Not Migrated",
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

    if (answer->code < 0 && answer->code != -ENOENT) {
        alloc->migrated = false;
        alloc_migrate_report_failure(alloc, answer->error);
    }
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

void alloc_migrate(struct alloc_runner *alloc, void (*done)(struct alloc_runner *alloc))
{
    const char *prev = jobspec_alloc_disk_source(alloc->alloc);
    const struct nm_ephemeral_disk *disk = alloc->tg->ephemeral_disk;
    const struct alloc_runner *source;

    if (alloc->has_data) {     /* the agent has restarted after this step */
        if (alloc->lacks_data) /* The events of tasks that have not started are not saved.
                                */
            alloc_migrate_report_failure(
                alloc, "it was not available before the agent restarted");
        done(alloc);
        return;
    }
    alloc->lacks_data = false;
    if (!alloc_find_predecessor(alloc) && !nm_empty(prev) && disk && disk->migrate &&
        !alloc->restored) {
        alloc_disk_fetch(alloc, done);
        return;
    }
    if (!alloc_find_predecessor(alloc) && !nm_empty(prev) && disk && disk->sticky &&
        !alloc->restored)
        alloc_migrate_report_failure(
            alloc,
            "this node does not have the data, and ephemeral_disk does not set migrate");
    if (jobspec_group_passes_disk(alloc->tg))
        alloc_report_empty_canary(alloc);
    if (!alloc_find_predecessor(alloc) || !jobspec_group_passes_disk(alloc->tg)) {
        done(alloc);
        return;
    }
    source = alloc_find_data_source(alloc);
    if (source->lacks_own_disk) {
        nm_fail(&alloc->failure, -EIO,
                "the disk of allocation %.8s could not be mounted. Restart the agent to "
                "try again, or purge the job to give up the data",
                source->id);
        done(alloc);
        return;
    }
    if (source->lacks_data && !alloc_has_started(source))
        alloc_migrate_report_failure(
            alloc, "that allocation has not received the data of its own predecessor");
    alloc->pending_done = done;
    alloc_migrate_move_folder(alloc, source, "alloc/data");
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        _cleanup_free_ char *local = nm_asprintf("%s/local", alloc->tasks[i]->task->name);

        alloc_migrate_move_folder(alloc, source, local);
    }
    alloc->migrated = true;
}

void alloc_mark_data_moved(struct alloc_runner *alloc)
{
    struct alloc_runner *previous = alloc_find_predecessor(alloc);

    if (!previous) /* A download from another node has ended, unless it was canceled. */
        alloc->has_data |= !alloc->failure.code && !alloc->ending && !alloc->detached;
    if (!previous || !alloc->migrated || alloc->failure.code)
        return;
    alloc->has_data = true;
    /* The data can come from an earlier allocation, if the later ones never started. */
    for (const struct alloc_runner *source = alloc_find_data_source(alloc);;
         previous = alloc_find_predecessor(previous)) {
        previous->data_moved = true;
        if (previous->phase != ALLOC_DESTROYING)
            alloc_runner_save(previous);
        if (previous == source)
            break;
    }
}

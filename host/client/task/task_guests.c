/* SPDX-License-Identifier: Apache-2.0 */
/* Orders the restarts of tasks that share a container's namespaces. A guest is a task
 * whose network_mode, pid_mode or ipc_mode names the container of another task, its
 * owner.
 *
 * Each start of the owner creates new namespaces. So a guest starts again only while its
 * owner runs, and restarts when its owner has started again. */
#include "client/task/task_run.h"
#include "client/task/task_run_state.h"

#define OWNER_CHECK_INTERVAL_NS (250 * NM_MILLISECOND)
/* The time that a driver can need to report the exit of an owner. */
#define OWNER_EXIT_WAIT_NS (10 * NM_SECOND)

static const char *const join_options[] = { "network_mode", "pid_mode", "ipc_mode" };

/* Returns the task whose container this option names, or NULL. */
static const struct task_runner *task_find_owner(struct task_runner *task,
                                                 const char *option)
{
    const char *mode = nm_value_get_str(task->task->config, option, "");
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;

    if (!nm_has_prefix(mode, "container:") && !nm_has_prefix(mode, "task:"))
        return NULL;
    arena = nm_arena_new();
    mode = task_env_replace(task_runner_env(task, arena), arena, mode);
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct task_runner *owner = task->alloc->tasks[i];
        const char *name = owner->task->name;

        if (nm_streq(mode, nm_arena_printf(arena, "task:%s", name)) ||
            nm_streq(mode,
                     nm_arena_printf(arena, "container:%s-%s", name, task->alloc->id)))
            return owner == task ? NULL : owner;
    }
    return NULL;
}

/* Returns the owner that join_options[index] names. A search builds the environment of
 * the task, which is too slow for each check of a waiting guest. */
static const struct task_runner *task_get_owner(struct task_runner *task, size_t index)
{
    static_assert(NM_COUNT(task->run->owners) == NM_COUNT(join_options), "one for each");
    for (size_t i = 0; !task->run->knows_owners && i < NM_COUNT(join_options); i++)
        task->run->owners[i] = task_find_owner(task, join_options[i]);
    task->run->knows_owners = true;
    return task->run->owners[index];
}

static bool task_is_guest_of(struct task_runner *task, const struct task_runner *owner)
{
    for (size_t i = 0; i < NM_COUNT(join_options); i++)
        if (task_get_owner(task, i) == owner)
            return true;
    return false;
}

static const struct task_runner *task_find_absent_owner(struct task_runner *task)
{
    /* Such a task is killed soon. A failed start would make the allocation fail. */
    bool awaits_kill = task->alloc->ending && task->run->tracker.on_success;

    for (size_t i = 0; i < NM_COUNT(join_options); i++) {
        const struct task_runner *owner = task_get_owner(task, i);

        /* If neither task has run, their order can be impossible, and the driver must
         * report that. */
        if (!owner || (!task->started_ns && !owner->started_ns))
            continue;
        if (owner->st != TASK_RUNNING && (owner->st != TASK_DEAD || awaits_kill))
            return owner;
    }
    return NULL;
}

/* Returns when the task or one of its running owners last started, or 0 if no owner runs.
 */
static int64_t task_get_latest_start(struct task_runner *task)
{
    int64_t latest_ns = 0;

    for (size_t i = 0; i < NM_COUNT(join_options); i++) {
        const struct task_runner *owner = task_get_owner(task, i);

        if (owner && owner->st == TASK_RUNNING)
            latest_ns = NM_MAX(latest_ns, NM_MAX(owner->started_ns, task->started_ns));
    }
    return latest_ns;
}

bool task_excuse_failed_start(struct task_runner *task, int64_t *ret_delay_ns)
{
    int64_t latest_ns;
    bool is_repeated;

    task->run->knows_owners = false;
    latest_ns = task_get_latest_start(task);
    is_repeated = latest_ns == task->run->failed_epoch_ns;
    task->run->failed_epoch_ns = task->run->attempt_epoch_ns;
    if (task_find_absent_owner(task))
        return true;
    /* An owner that seems to run can have ended. The error counts only if the same run of
     * the owner has seen it twice. */
    if (!latest_ns || is_repeated)
        return false;
    *ret_delay_ns = OWNER_EXIT_WAIT_NS;
    return true;
}

bool task_wait_for_owner(struct task_runner *task)
{
    const struct task_runner *owner = task_find_absent_owner(task);
    int64_t now_ns = env_now(task_client(task)->env);
    _cleanup_free_ char *text = NULL;
    bool is_delayed;

    if (!owner) {
        task->run->attempt_epoch_ns = task_get_latest_start(task);
        return false;
    }
    /* A request for a restart is answered when the task is in a delay. */
    is_delayed = owner->st == TASK_PAUSED ||
                 (owner->st == TASK_BACKOFF && owner->wait_until_ns > now_ns);
    task->wait_until_ns = is_delayed ? now_ns + NM_SECOND : now_ns;
    task->st = TASK_BACKOFF;
    task_set_timer(task, OWNER_CHECK_INTERVAL_NS);
    if (is_delayed && !task->run->wait_is_reported) {
        task->run->wait_is_reported = true;
        text = nm_asprintf("Waiting for the task \"%s\", whose container this task joins",
                           owner->task->name);
        task_runner_message(task, "Waiting", text);
    }
    return true;
}

void task_restart_guests(struct task_runner *owner)
{
    for (size_t i = 0; i < owner->alloc->tasks_n; i++) {
        struct task_runner *task = owner->alloc->tasks[i];

        /* A restart would repeat the work of a task that is expected to end. */
        if (!task->run->tracker.on_success || !task_is_guest_of(task, owner))
            continue;
        if (task->st != TASK_RECOVERING) {
            task_notify(task, "restart", NULL,
                        "The container that this task joins has restarted");
        } else if (!task->restarting) { /* task_enter_running() begins the restart */
            task->restarting = true;
            task->run->restart_counts = false;
            task_runner_save(task);
        }
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs one allocation, from its arrival to the removal of its folder. Its states and
 * events are in alloc_states.tbl.h, the steps of its setup in prerun_steps.
 *
 * Each change of a task calls alloc_runner_changed, which schedules alloc_process_changes
 * once per loop iteration. That function updates status, order of tasks, health and
 * phase. */
#include "base/text/strings.h"
#include "client/allocation/allocation.h"
#include "client/hooks/hooks.h"
#include "client/ingress/ingress.h"
#include "client/network/network.h"
#include "client/secrets/secret_store.h"
#include "client/services/services.h"
#include "client/state/alloc_files.h"
#include "client/state/alloc_memory.h"
#include "client/task/log_sinks.h"
#include "client/template/template_hook.h"
#include "client/volumes/volumes.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

enum alloc_event {
    ALLOC_EV_START,
    ALLOC_EV_ORDER_TASKS, /* something has changed: tasks may have to start or stop */
    ALLOC_EV_ADVANCE,     /* follows ORDER_TASKS, when status and health are up to date */
    ALLOC_EV_UPDATED,     /* the servers have sent a new version */
    ALLOC_EV_STOP,        /* the first request to stop */
    ALLOC_EV_END_WAIT,    /* follows each request to stop */
    ALLOC_EVENTS_N
};

static void alloc_handle_event(struct alloc_runner *alloc, enum alloc_event event);
static void alloc_enter_running(struct alloc_runner *alloc);
static void alloc_process_changes(void *arg);

static const struct alloc_runner_ops runner = {
    .process_changes = alloc_process_changes,
    .save = alloc_write_state,
    .update_health = alloc_health_update,
    .destroy = alloc_runner_free,
};

/* ---- creation ---------------------------------------------------------------------- */

void alloc_runner_free(struct alloc_runner *alloc)
{
    struct nm_env *env = alloc->client->env;

    alloc_health_stop(alloc);
    alloc_limit_stop(alloc);
    alloc_volumes_free(alloc);
    alloc_wait_cancel(alloc);
    alloc_order_free(alloc);
    env_timer_cancel(env, &alloc->delay);
    env_timer_cancel(env, &alloc->max_run);
    env_timer_cancel(env, &alloc->steady_timer);
    env_timer_cancel(env, &alloc->eviction_timer);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_free(alloc->tasks[i]);
    free(alloc->tasks);
    nm_unref(alloc->alloc);
    nm_unref(alloc->network);
    alloc_identity_free(alloc);
    alloc_checks_free(alloc);
    alloc_memory_done(alloc);
    alloc_work_queue_free(alloc->work_queue);
    free(alloc->description_owned);
    free(alloc->service_fault);
    free(alloc->saved_fault);
    free(alloc->id);
    free(alloc);
}

static void alloc_create_tasks(struct alloc_runner *alloc)
{
    alloc->tasks_n = alloc->tg->tasks.n;
    alloc->tasks = nm_alloc((alloc->tasks_n + 1) * sizeof(struct task_runner *));
    for (size_t i = 0; i < alloc->tasks_n; i++)
        alloc->tasks[i] = task_runner_new(alloc, NM_AT(nm_task, alloc->tg->tasks, i), i,
                                          &all_task_hooks);
}

static struct alloc_runner *
alloc_runner_create(struct client *client, const struct nm_alloc *alloc, bool is_saved)
{
    const struct nm_task_group *tg = task_env_group(alloc);
    struct alloc_runner *a;

    if (!tg) {
        log_error(CLIENT_LOG,
                  "an allocation refers to a task group that its job does "
                  "not contain",
                  "alloc_id", alloc->id, "group", alloc->task_group, NULL);
        return NULL;
    }
    a = nm_alloc(sizeof *a);
    a->client = client;
    a->runner = &runner;
    a->refs = 1;
    nm_list_init(&a->restarts);
    a->id = nm_strdup(alloc->id);
    /* Only the driver that has started a proxy can recover it. */
    a->alloc = alloc_new_adapted(client, alloc, is_saved ? tg : NULL);
    a->tg = task_env_group(a->alloc);
    a->status = nm_state_text(NM_ALLOC_PENDING);
    a->reported_status = nm_streq(alloc->client_status, a->status) ? a->status : NULL;
    a->description = "No tasks have started";
    alloc_identity_init(a);
    alloc_checks_init(a);
    alloc_order_init(a);
    alloc_create_tasks(a);
    return a;
}

struct alloc_runner *alloc_runner_new(struct client *client, const struct nm_alloc *alloc,
                                      bool is_saved)
{
    struct alloc_runner *created = alloc_runner_create(client, alloc, is_saved);

    if (created)
        nm_map_put(client->allocs, created->id, created);
    return created;
}

struct alloc_runner *alloc_runner_new_detached(struct client *client,
                                               const struct nm_alloc *alloc)
{
    struct alloc_runner *created = alloc_runner_create(client, alloc, false);

    if (created)
        created->detached = true;
    return created;
}

/* ---- reported state ---------------------------------------------------------------- */

/* Returns true if stopping the allocation interrupted its work: the leader task was
 * killed or, if there is no leader task, a task without a lifecycle hook was killed. */
static bool alloc_was_interrupted(const struct alloc_runner *alloc)
{
    bool any = false;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->task->leader)
            return task->killing;
        any |= task->killing && !task->task->lifecycle;
    }
    return any;
}

static void alloc_compute_status(struct alloc_runner *alloc)
{
    struct task_summary *t = nm_alloc((alloc->tasks_n + 1) * sizeof *t);

    for (size_t i = 0; i < alloc->tasks_n; i++)
        t[i] = (struct task_summary){ alloc->tasks[i]->state, alloc->tasks[i]->failed,
                                      alloc->tasks[i]->st == TASK_PAUSED };
    alloc->status = alloc_status_of(t, alloc->tasks_n, &alloc->description);
    if (alloc->stopped_as_lost && nm_state_is(alloc->status, NM_ALLOC_COMPLETE) &&
        alloc_was_interrupted(alloc))
        alloc->status = nm_state_text(NM_ALLOC_LOST);
    if (alloc->description_owned &&
        (nm_state_is(alloc->status, NM_ALLOC_COMPLETE) ||
         nm_state_is(alloc->status, NM_ALLOC_LOST) ||
         (alloc->timed_out && nm_state_is(alloc->status, NM_ALLOC_RUNNING))))
        alloc->description = alloc->description_owned;
    free(t);
}

struct nm_alloc *alloc_runner_view(struct alloc_runner *ar, struct nm_arena *arena)
{
    struct nm_alloc *alloc = NM_NEW(arena, nm_alloc);

    alloc->id = nm_arena_str(arena, ar->id);
    alloc->node_id = nm_arena_str(arena, ar->client->node.id);
    alloc->job_id = nm_arena_str(arena, ar->alloc->job_id);
    alloc->client_status = ar->status;
    /* The servers do not know the stop after a restore, or after a refused clearance. */
    if (alloc_is_stopped_by_servers(ar) && nm_state_is(ar->status, NM_ALLOC_COMPLETE))
        alloc->desired_status = nm_state_text(NM_DESIRED_STOP);
    alloc->client_description = nm_arena_str(arena, ar->description);
    for (size_t i = 0; i < ar->tasks_n; i++)
        nm_dict_put(arena, &alloc->task_states, ar->tasks[i]->task->name,
                    task_runner_view(ar->tasks[i], arena));
    alloc->deployment_id = nm_arena_str(arena, nm_s(ar->alloc->deployment_id));
    alloc->unready = ar->is_unready;
    /* A stop cancels the downloads. After a restore, this must not count as a success. */
    alloc->is_prefetching =
        ar->alloc->is_prefetching &&
        (ar->prefetch || (ar->ending && ar->phase == ALLOC_AWAITS_PREVIOUS));
    alloc->service_fault = nm_arena_str(arena, nm_s(ar->service_fault));
    alloc->service_states = alloc_get_service_states(ar, arena);
    if (ar->has_health) {
        alloc->deployment_status = NM_NEW(arena, nm_alloc_deployment_status);
        alloc->deployment_status->healthy = ar->healthy;
        NM_SET(nm_alloc_deployment_status, alloc->deployment_status, healthy);
        alloc->deployment_status->timestamp = nm_time_from_ns(ar->health_ns);
        if (ar->alloc->deployment_status)
            alloc->deployment_status->canary = ar->alloc->deployment_status->canary;
    }
    alloc->network_status = ar->network
                                ? NM_COPY(arena, nm_alloc_network_status, ar->network)
                                : NM_NEW(arena, nm_alloc_network_status);
    return alloc;
}

/* ---- changes, once per loop iteration ---------------------------------------------- */
#define EVICTION_NS (60 * NM_SECOND)
#define PURGED_EVICTION_NS NM_HOUR

static void alloc_start_removal(struct alloc_runner *alloc);

static bool alloc_waits_for(const struct alloc_runner *alloc,
                            const struct alloc_runner *holder)
{
    return alloc_is_preparing(alloc) &&
           (alloc->lacks_resources || nm_streq(alloc->prev_id, holder->id));
}

static void alloc_wake_successors(struct alloc_runner *alloc)
{
    if (!alloc->is_awaited)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        struct alloc_runner *s = iter.val;

        if (alloc_waits_for(s, alloc)) {
            free(nm_take(&s->prev_id));
            alloc_runner_changed(s);
        }
    }
}

void alloc_runner_release_ports(struct alloc_runner *alloc)
{
    alloc->holds_ports = false;
    if (alloc->detached)
        return;
    retained_ports_begin(alloc);
    node_ports_update(alloc);
    alloc_wake_successors(alloc);
}

static void alloc_enter_dead(struct alloc_runner *alloc)
{
    alloc->phase = ALLOC_DEAD;
    alloc->dead_ns = env_now(alloc->client->env);
    env_timer_cancel(alloc->client->env, &alloc->max_run);
    env_timer_cancel(alloc->client->env, &alloc->eviction_timer);
    alloc_identity_cancel(alloc);
    alloc_health_update(alloc);
    alloc_health_stop(alloc);
    alloc_limit_stop(alloc);
    ingress_drain_cancel(alloc);
    alloc_services_stop(alloc);
    alloc_network_remove(alloc);
    alloc_volumes_release(alloc);
    if (!alloc->is_mounting) {
        alloc_limit_release(alloc);
        alloc_dir_release_memory(alloc);
    }
    alloc_runner_save(alloc);
    log_info(CLIENT_LOG, "allocation ended", "alloc_id", alloc->id, "status",
             alloc->status, NULL);
    alloc_wake_successors(alloc);
    purged_report_schedule(alloc->client);
    gc_schedule(alloc->client);
}

static void alloc_end_shutdown_delays(struct alloc_runner *alloc);

/* Returns true if `holder` must not delay `alloc` without a limit. No operator can end an
 * allocation that the servers have purged. */
static bool alloc_can_evict(const struct alloc_runner *alloc,
                            const struct alloc_runner *holder)
{
    const struct nm_alloc *waiting = alloc->alloc, *held = holder->alloc;

    if (holder->forgotten || nm_strings_has(&waiting->preempted_allocations, held->id))
        return true;
    /* Otherwise a job could avoid its preemption by stopping itself. */
    return alloc_is_stopped_by_servers(holder) &&
           jobspec_job_can_preempt(waiting->job, held->job,
                                   client_get_preempting_namespaces(alloc->client));
}

static bool alloc_must_yield(const struct alloc_runner *alloc)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        const struct alloc_runner *other = iter.val;

        if (alloc_waits_for(other, alloc) && alloc_can_evict(other, alloc))
            return true;
    }
    return false;
}

static void alloc_on_eviction_due(void *arg)
{
    struct alloc_runner *alloc = arg;

    alloc->eviction = EVICTION_DUE;
    alloc_runner_changed(alloc);
}

/* Ends the shutdown_delay and the poststop tasks of an allocation that has delayed a more
 * important one for EVICTION_NS. A purged allocation has at most PURGED_EVICTION_NS,
 * because the operator can neither see nor stop it. */
static void alloc_update_eviction(struct alloc_runner *alloc)
{
    bool must_yield = alloc->is_awaited && alloc_must_yield(alloc);

    if (!must_yield && !alloc->forgotten) {
        alloc->eviction = EVICTION_NONE;
        env_timer_cancel(alloc->client->env, &alloc->eviction_timer);
    } else if (!must_yield && alloc->eviction == EVICTION_NONE) {
        alloc->eviction = EVICTION_LATE;
        env_timer(alloc->client->env, &alloc->eviction_timer, PURGED_EVICTION_NS,
                  alloc_on_eviction_due, alloc);
    } else if (must_yield && alloc->eviction < EVICTION_PLANNED) {
        alloc->eviction = EVICTION_PLANNED;
        env_timer(alloc->client->env, &alloc->eviction_timer, EVICTION_NS,
                  alloc_on_eviction_due, alloc);
    } else if (alloc->eviction == EVICTION_DUE) {
        if (!alloc->ending && alloc_is_stopped_by_servers(alloc))
            alloc_runner_stop(alloc); /* its successor still prefetches */
        alloc_end_shutdown_delays(alloc);
    }
}

/* The servers must know that the allocation has ended. Otherwise the next run of the
 * agent would fetch it and repeat its work. */
static bool alloc_is_removable(const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_DEAD && !alloc_has_volumes(alloc) &&
           !alloc->is_mounting && !alloc->is_releasing_memory &&
           (alloc->end_reported || alloc->forgotten || alloc->client->leaving);
}

static void alloc_process_changes(void *arg)
{
    struct alloc_runner *alloc = arg;
    struct client *client = alloc->client;

    alloc->processing_scheduled = false;
    if (!alloc->detached) {
        alloc_handle_event(alloc, ALLOC_EV_ORDER_TASKS);
        alloc_compute_status(alloc);
        alloc_health_update(alloc);
        alloc->dirty = true;
        if (alloc->answer_restarts)
            alloc->answer_restarts(alloc, false);
        alloc_handle_event(alloc, ALLOC_EV_ADVANCE);
        if (alloc->destroy && alloc_is_removable(alloc))
            alloc_start_removal(alloc);
        report_schedule_alloc(alloc);
        client_leave_continue(client);
        client_note_change(client);
    }
    alloc_runner_unref(alloc);
    client_unref(client);
}

/* ---- PRERUN ------------------------------------------------------------------------ */

static void alloc_fail_setup(struct alloc_runner *alloc)
{
    _cleanup_free_ char *reason =
        nm_asprintf("failed to setup alloc: %s", alloc->failure.what);

    log_error(CLIENT_LOG, "cannot set up an allocation", "alloc_id", alloc->id, "reason",
              alloc->failure.what, NULL);
    alloc->phase = ALLOC_RUNNING;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_fail_setup(alloc->tasks[i], reason);
    alloc_runner_changed(alloc);
}

/* Returns true if the allocation takes its predecessor's data even after a stop, because
 * its own successor looks for the data here. */
static bool alloc_passes_data_on(const struct alloc_runner *alloc)
{
    return jobspec_group_passes_disk(alloc->tg) &&
           !nm_empty(alloc->alloc->previous_allocation) && !alloc->destroy &&
           !alloc->client->leaving;
}

/* Returns true if the next step of PRERUN can start. Otherwise the allocation has failed
 * or must stop, and this function changes its phase. */
static bool alloc_prerun_continues(struct alloc_runner *alloc, bool is_disk_step)
{
    if (alloc->detached || alloc->phase != ALLOC_PRERUN)
        return false;
    if (alloc->failure.code) {
        alloc_fail_setup(alloc);
        return false;
    }
    if (alloc->ending && !(is_disk_step && alloc_passes_data_on(alloc))) {
        alloc_enter_running(alloc);
        return false;
    }
    return true;
}

/* Waits until ports and resources are free. Another job decides how long this takes, so
 * the step comes after the predecessor's data has been moved. */
static void alloc_acquire_resources(struct alloc_runner *alloc,
                                    void (*done)(struct alloc_runner *alloc))
{
    bool must_wait = alloc_wait_for_resources(alloc) || alloc_network_must_wait(alloc);

    alloc->holds_ports = !must_wait;
    if (alloc->holds_ports)
        node_ports_update(alloc);
    alloc_runner_save(alloc);
    if (must_wait)
        alloc->phase = ALLOC_AWAITS_RESOURCES;
    else
        done(alloc);
}

/* The steps of PRERUN, in their order. A step calls `done` at most once, possibly before
 * it returns, and reports an error in a->failure. If a restart of the machine removes the
 * effect of a step, alloc_runner_restore() must repeat it. Volumes are the exception: the
 * hook of each task mounts them again. */
static const struct prerun_step {
    void (*start)(struct alloc_runner *a, void (*done)(struct alloc_runner *a));
    void (*finish)(struct alloc_runner *a); /* optional; also runs after a failure */
} prerun_steps[] = {
    { alloc_limit_mount, NULL },              /* disk with a size limit (alloc_limit.c) */
    { alloc_dir_create, NULL },               /* folders (alloc_dir.c) */
    { alloc_migrate, alloc_mark_data_moved }, /* predecessor's data (alloc_migrate.c) */
    { alloc_acquire_resources, NULL },        /* ports, memory (alloc_wait.c) */
    { alloc_limit_reserve, NULL },            /* space of the disk (alloc_limit.c) */
    { alloc_dir_admit_memory, NULL },         /* size of secrets/ (alloc_dir.c) */
    { alloc_identity_sign, NULL },            /* identities (alloc_identity.c) */
    { alloc_network_create, NULL },           /* network (alloc_network.c) */
    { alloc_volumes_mount, NULL },            /* CSI volumes (alloc_volumes.c) */
};

#define DISK_STEPS 3 /* the rows up to alloc_migrate */

static void alloc_on_step_done(struct alloc_runner *alloc);

static void alloc_start_step(struct alloc_runner *alloc, size_t step)
{
    if (!alloc_prerun_continues(alloc, step < DISK_STEPS))
        return;
    if (step == NM_COUNT(prerun_steps)) {
        alloc_enter_running(alloc);
        return;
    }
    alloc->prerun_step = step;
    prerun_steps[step].start(alloc, alloc_on_step_done);
}

static void alloc_on_step_done(struct alloc_runner *alloc)
{
    if (prerun_steps[alloc->prerun_step].finish)
        prerun_steps[alloc->prerun_step].finish(alloc);
    alloc_start_step(alloc, alloc->prerun_step + 1);
}

/* Starts the steps of PRERUN unless the predecessor still runs, or repeats the step that
 * waits. Runs again when the awaited allocation has ended or has released its ports. */
static void alloc_start_prerun(struct alloc_runner *alloc)
{
    alloc->phase = ALLOC_PRERUN;
    if (alloc->prerun_step == 0 && alloc_wait_for_predecessor(alloc)) {
        alloc->phase = ALLOC_AWAITS_PREVIOUS;
        return;
    }
    alloc_prefetch_finish(alloc);
    if (alloc->prerun_step == 0 && gc_delay_alloc(alloc)) {
        alloc->phase = ALLOC_AWAITS_PREVIOUS;
        return;
    }
    alloc_start_step(alloc, alloc->prerun_step);
}

#define MAX_RUN_RECHECK_NS (250 * NM_MILLISECOND)
/* Longest time for which a driver that cannot find a task delays max_run_duration. */
#define MAX_RUN_RECOVERY_NS (10 * NM_SECOND)

/* Returns true if the work can be finished although the allocation is not dead yet: a
 * driver cleans up after a task, or looks for a task after a restart of the agent. */
static bool alloc_may_have_finished(const struct alloc_runner *alloc)
{
    int64_t overdue_ns = env_mono(alloc->client->env) - MAX_RUN_RECOVERY_NS;
    bool awaits_driver = false;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if ((task->st == TASK_RUNNING && !task->task->lifecycle) ||
            (task->seek_since_ns && task->seek_since_ns < overdue_ns))
            return false;
        awaits_driver |= task->st == TASK_RECOVERING || task->st == TASK_CLEANING;
    }
    return awaits_driver || alloc_runner_is_terminal(alloc);
}

static void alloc_on_max_run_expired(void *arg)
{
    struct alloc_runner *alloc = arg;

    if (alloc_may_have_finished(alloc)) {
        env_timer(alloc->client->env, &alloc->max_run, MAX_RUN_RECHECK_NS,
                  alloc_on_max_run_expired, alloc);
        return;
    }
    free(alloc->description_owned);
    alloc->description_owned = nm_strdup("allocation exceeded max_run_duration");
    alloc->timed_out = true;
    alloc_runner_stop(alloc);
    alloc_runner_save(alloc);
}

/* Sets the timer for the current max_run_duration, which also limits poststop tasks. */
static void alloc_schedule_max_run(struct alloc_runner *alloc)
{
    int64_t elapsed_ns = NM_MAX(env_now(alloc->client->env) - alloc->run_ns, 0);

    if ((alloc->phase != ALLOC_RUNNING && alloc->phase != ALLOC_STOPPING) ||
        !alloc->run_ns)
        return;
    env_timer_cancel(alloc->client->env, &alloc->max_run);
    if (NM_HAS(nm_task_group, alloc->tg, max_run_duration) &&
        alloc->tg->max_run_duration.ns > 0)
        env_timer(alloc->client->env, &alloc->max_run,
                  NM_MAX(alloc->tg->max_run_duration.ns - elapsed_ns, 0),
                  alloc_on_max_run_expired, alloc);
}

static void alloc_on_shutdown_delay_expired(void *arg)
{
    alloc_runner_changed(arg);
}

/* Sets the timer to expire after `extra_ns` plus the group's shutdown_delay. */
static void alloc_start_shutdown_delay(struct alloc_runner *alloc, int64_t extra_ns)
{
    int64_t delay_ns = alloc->tg->shutdown_delay.ns + extra_ns;

    alloc->delay_until_ns = env_now(alloc->client->env) + delay_ns;
    env_timer(alloc->client->env, &alloc->delay, delay_ns,
              alloc_on_shutdown_delay_expired, alloc);
    alloc_runner_save(alloc);
}

static void alloc_on_drained(struct alloc_runner *alloc)
{
    alloc_start_shutdown_delay(alloc, 0);
}

/* Ends PRERUN and enters RUNNING, or STOPPING if the allocation must already stop. After
 * a restart of the agent, the timers continue from their saved times. */
static void alloc_enter_running(struct alloc_runner *alloc)
{
    int64_t now = env_now(alloc->client->env);

    alloc->phase = alloc->ending ? ALLOC_STOPPING : ALLOC_RUNNING;
    if (!alloc->run_ns)
        alloc->run_ns = now;
    retained_ports_record(alloc);
    alloc_runner_save(alloc);
    alloc_schedule_max_run(alloc);
    if (!alloc->ending) {
        alloc_services_start(alloc);
        alloc_limit_watch(alloc);
        alloc_health_start(alloc);
    } else if (alloc->delay_until_ns > now) {
        env_timer(alloc->client->env, &alloc->delay, alloc->delay_until_ns - now,
                  alloc_on_shutdown_delay_expired, alloc);
    }
    alloc_runner_changed(alloc);
}

void alloc_runner_start(struct alloc_runner *alloc)
{
    alloc_handle_event(alloc, ALLOC_EV_START);
}

/* ---- update, stop, removal --------------------------------------------------------- */

/* Passes each task its new block. The blocks keep their previous order, because the next
 * run of the agent finds the records of a task by its index. */
static void alloc_update_tasks(struct alloc_runner *alloc)
{
    void **blocks = alloc->tg->tasks.v;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        for (size_t k = i; k < alloc->tg->tasks.n; k++) {
            struct nm_task *block = blocks[k];

            if (!nm_streq(block->name, alloc->tasks[i]->task->name))
                continue;
            blocks[k] = blocks[i];
            blocks[i] = block;
            task_runner_update(alloc->tasks[i], block);
            break;
        }
    }
}

static bool alloc_has_same_tasks(const struct alloc_runner *alloc,
                                 const struct nm_task_group *tg)
{
    if (!tg || tg->tasks.n != alloc->tasks_n)
        return false;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        bool found = false;

        for (uint32_t k = 0; k < tg->tasks.n; k++)
            found |=
                nm_streq(NM_AT(nm_task, tg->tasks, k)->name, alloc->tasks[i]->task->name);
        if (!found)
            return false;
    }
    return true;
}

void alloc_services_update(struct alloc_runner *alloc)
{
    alloc_identity_request_missing(alloc);
    alloc_services_replace(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];

        hook_certificates_update(task);
        hook_proxy_update(task);
        if (task->st != TASK_RUNNING)
            continue;
        hook_secrets_recovered(
            task); /* the new services can be the first to use a secret */
        task_update_services(task);
    }
}

/* Reports the allocation again, because the servers had marked it as unknown while the
 * node was disconnected. */
static void alloc_report_reconnected(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st == TASK_RUNNING)
            task_runner_emit(alloc->tasks[i], task_event_new("Reconnected"));
    alloc_runner_changed(alloc);
}

void alloc_runner_update(struct alloc_runner *a, const struct nm_alloc *alloc)
{
    struct nm_alloc *copy = alloc_new_adapted(a->client, alloc, a->tg);
    const struct nm_alloc *old = a->alloc;
    const struct nm_task_group *old_group = a->tg;
    bool new_deployment = !nm_streq(old->deployment_id, copy->deployment_id);
    uint64_t old_version = old->job->version;

    if (!copy->job || !alloc_has_same_tasks(a, task_env_group(copy))) {
        copy->job = (struct nm_job *)old->job; /* keep the job version that is running */
        nm_arena_keep(nm_arena_of(copy), nm_arena_of(old->job));
    }
    /* A restore cannot undo a stop that has begun. */
    if (alloc_is_stopped_by_servers(a) && (a->ending || a->phase >= ALLOC_DEAD) &&
        nm_state_is(copy->desired_status, NM_DESIRED_RUN))
        copy->desired_status = nm_state_text(NM_DESIRED_STOP);
    copy->needs_clearance |= old->needs_clearance; /* The request can be in progress. */
    a->alloc = copy;
    a->tg = task_env_group(copy);
    alloc_update_tasks(a);
    alloc_identity_update(a, old_group);
    nm_unref(old);
    if (a->phase == ALLOC_RUNNING)
        retained_ports_record(a);
    alloc_runner_save(a);
    alloc_schedule_max_run(a);
    /* Without deployments, a new version repeats the checks of a rejected update. */
    if (new_deployment || (a->prefetch && copy->job->version != old_version)) {
        a->has_health = false;
        a->health_since_ns = a->watched_since_ns = a->watched_ns = 0;
        alloc_health_stop(a);
    }
    if (nm_state_is(copy->client_status, NM_ALLOC_UNKNOWN))
        alloc_report_reconnected(a);
    alloc_handle_event(a, ALLOC_EV_UPDATED);
    if (new_deployment && a->phase == ALLOC_RUNNING && !alloc_is_stopped_by_servers(a))
        alloc_health_start(a); /* with the checks of the new version */
}

void alloc_runner_resume(struct alloc_runner *alloc, const struct nm_alloc *restored)
{
    assert(alloc->phase == ALLOC_AWAITS_PREVIOUS);
    alloc->ending = false;
    alloc_wait_cancel(alloc); /* The answers of the servers are outdated. */
    alloc_runner_update(alloc, restored);
    alloc_prefetch_start(alloc);
    alloc_runner_changed(alloc);
}

/* Ends the running shutdown_delay of the group and those of its tasks. */
static void alloc_end_shutdown_delays(struct alloc_runner *alloc)
{
    ingress_drain_cancel(alloc);
    env_timer_cancel(alloc->client->env, &alloc->delay);
    alloc->delay_until_ns = 0;
    alloc_runner_save(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_end_shutdown_delay(alloc->tasks[i]);
}

static bool alloc_skips_shutdown_delay(const struct alloc_runner *alloc)
{
    const struct nm_desired_transition *desired = alloc->alloc->desired_transition;

    return desired && NM_HAS(nm_desired_transition, desired, no_shutdown_delay) &&
           desired->no_shutdown_delay;
}

void alloc_runner_stop(struct alloc_runner *alloc)
{
    if (alloc_skips_shutdown_delay(alloc) && alloc->ending && alloc->phase < ALLOC_DEAD)
        alloc_end_shutdown_delays(alloc);
    if (alloc->ending || alloc->phase >= ALLOC_DEAD) {
        alloc_handle_event(alloc, ALLOC_EV_END_WAIT);
        if (!alloc_passes_data_on(alloc))
            alloc_disk_cancel(alloc);
        alloc_runner_changed(alloc);
        return;
    }
    alloc->ending = true;
    alloc_health_stop(
        alloc); /* an intended stop must not make the allocation unhealthy */
    alloc_handle_event(alloc, ALLOC_EV_STOP);
    alloc_handle_event(alloc, ALLOC_EV_END_WAIT);
    alloc_prefetch_cancel(alloc);
    if (!alloc_passes_data_on(alloc))
        alloc_disk_cancel(alloc);
    alloc_volumes_cancel(alloc);
    alloc_identity_end_wait(alloc);
    alloc_runner_changed(alloc);
}

void alloc_runner_give_up(struct alloc_runner *alloc)
{
    free(alloc->description_owned);
    alloc->description_owned = nm_strdup("the node had no contact with the servers for "
                                         "longer than stop_on_client_after");
    alloc->stopped_as_lost = true;
    alloc_runner_stop(alloc);
}

static void alloc_on_dir_removed(struct alloc_runner *alloc)
{
    struct client *client = alloc->client;
    char name[NM_UUID_LEN + 32];

    if (alloc->failure.code)
        log_warn(CLIENT_LOG, "cannot remove the folder of an allocation", "alloc_id",
                 alloc->id, "reason", alloc->failure.what, NULL);
    /* Delete the file of the allocation first. If the agent is killed between the two
     * steps, an allocation without task files would look as if no task had ever run. */
    snprintf(name, sizeof name, "%s.alloc", alloc->id);
    statedb_put(client->db, name, NULL, 0);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        snprintf(name, sizeof name, "%s.%zu.task", alloc->id, i);
        statedb_put(client->db, name, NULL, 0);
        template_sources_remove(alloc->tasks[i]);
        acme_hosts_clear(alloc->tasks[i]);
    }
    alloc_fault_save(alloc, NULL);
    if (alloc->listed_again)
        watch_restart(client);
    else if (!alloc->forgotten)
        watch_finished(client, alloc->alloc);
    nm_map_del(client->allocs, alloc->id);
    alloc_runner_unref(alloc);
    client_leave_continue(client);
}

static void alloc_start_removal(struct alloc_runner *alloc)
{
    alloc->phase = ALLOC_DESTROYING;
    alloc_logs_warn_lost(alloc);
    alloc_dir_remove(alloc, alloc_on_dir_removed);
}

void alloc_runner_destroy(struct alloc_runner *alloc)
{
    if (alloc->destroy)
        return;
    alloc->destroy = true;
    alloc->destroy_ns = env_mono(alloc->client->env);
    alloc_runner_stop(alloc);
    alloc_runner_changed(alloc);
}

void alloc_runner_detach(struct alloc_runner *alloc)
{
    alloc->detached = true;
    if (alloc->answer_restarts)
        alloc->answer_restarts(alloc, true);
    alloc_wait_cancel(alloc);
    env_timer_cancel(alloc->client->env, &alloc->delay);
    env_timer_cancel(alloc->client->env, &alloc->max_run);
    env_timer_cancel(alloc->client->env, &alloc->eviction_timer);
    alloc_limit_stop(alloc);
    ingress_drain_cancel(alloc);
    alloc_prefetch_cancel(alloc);
    alloc_disk_cancel(alloc);
    alloc_volumes_cancel(alloc);
    alloc_identity_cancel(alloc);
    alloc_health_stop(alloc);
    alloc_services_detach(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_detach(alloc->tasks[i]);
}

/* ---- restore after a restart of the agent ------------------------------------------ */

/* Continues when the mounts exist, and the saved secrets have been read. */
static void alloc_finish_restore(struct alloc_runner *alloc)
{
    if (--alloc->restore_steps)
        return;
    alloc->is_mounting = false;
    if (alloc->detached)
        return;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_recover(alloc->tasks[i]);
    for (size_t i = 0; alloc->failure.code && i < alloc->tasks_n; i++) {
        struct nm_task_event *event = task_event_new("Killing");

        event->kill_reason =
            nm_arena_printf(nm_arena_of(event), "The allocation cannot be restored: %s",
                            alloc->failure.what);
        task_event_fails(event);
        task_runner_kill(alloc->tasks[i], event);
    }
    if (alloc->phase == ALLOC_DEAD) {
        alloc_limit_release(alloc);
        alloc_dir_release_memory(alloc);
        alloc_wake_successors(alloc);
    }
    alloc_runner_changed(alloc);
}

static void alloc_on_secrets_loaded(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n && !alloc->detached; i++)
        task_runner_revoke_late(alloc->tasks[i]);
    alloc_runner_changed(alloc);
    alloc_finish_restore(alloc);
}

static void alloc_on_disk_restored(struct alloc_runner *alloc)
{
    if (alloc->detached || alloc->failure.code || alloc->phase == ALLOC_DEAD)
        alloc_finish_restore(alloc);
    else
        alloc_dir_mount_memory(alloc, alloc_finish_restore);
}

/* Continues an allocation whose PRERUN an earlier run of the agent has finished. The
 * machine may have restarted since then, so no task starts before the disk, the folders
 * in memory and the network exist again. */
void alloc_runner_restore(struct alloc_runner *alloc)
{
    alloc->restored = alloc->is_mounting = true;
    alloc->restore_steps = 2;
    store_memory_load(alloc, alloc_on_secrets_loaded);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_restore(alloc->tasks[i]);
    if (alloc->dead_ns || alloc_runner_is_terminal(alloc)) {
        alloc->phase = ALLOC_DEAD;
        alloc->holds_ports =
            false; /* client_networks_remove_orphans() can set it again */
        if (!alloc->dead_ns)
            alloc->dead_ns = env_now(alloc->client->env);
        alloc_volumes_release(alloc);
    } else {
        alloc->holds_ports = true;
        /* The last run can have ended while it applied a list. */
        alloc->is_stop_held = !alloc->ending && alloc_is_stopped_by_servers(alloc);
        alloc_network_restore(alloc);
        if (alloc->ending)
            alloc_services_repeat_removal(alloc);
        alloc_enter_running(alloc);
        alloc_identity_resume(alloc);
    }
    if (alloc->has_own_disk)
        alloc_limit_mount(alloc, alloc_on_disk_restored);
    else
        alloc_on_disk_restored(alloc);
    alloc_runner_changed(alloc);
}

void client_contacted(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_runner_changed(iter.val);
}

/* ---- actions of alloc_states.tbl.h ------------------------------------------------- */

static void alloc_action_ignore(struct alloc_runner *alloc)
{
    (void)alloc;
}

static void alloc_action_reject(struct alloc_runner *alloc)
{
    log_error(CLIENT_LOG, "an allocation received an event that its state does not allow",
              "alloc_id", alloc->id, NULL);
}

static void alloc_action_start(struct alloc_runner *alloc)
{
    alloc->phase = ALLOC_PRERUN;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!alloc->tasks[i]->events_n)
            task_runner_emit(alloc->tasks[i], task_event_new("Received"));
    alloc_runner_save(alloc);
    if (alloc_is_stopped_by_servers(alloc))
        alloc->ending = true;
    alloc_start_prerun(alloc);
    if (alloc->phase == ALLOC_AWAITS_PREVIOUS && alloc->alloc->is_prefetching)
        alloc_prefetch_start(alloc);
}

static void alloc_action_order(struct alloc_runner *alloc)
{
    alloc_update_eviction(alloc);
    alloc_order_apply(alloc);
}

static void alloc_action_stop_or_order(struct alloc_runner *alloc)
{
    if (!alloc->ending && alloc_is_stopped_by_servers(alloc) &&
        !alloc_awaits_prefetch(alloc))
        alloc_runner_stop(alloc);
    alloc_action_order(alloc);
}

static void alloc_action_end_if_done(struct alloc_runner *alloc)
{
    if (alloc_runner_is_terminal(alloc))
        alloc_enter_dead(alloc);
}

static void alloc_action_retry_setup(struct alloc_runner *alloc)
{
    if (alloc->prev_id)
        return;
    alloc_start_prerun(alloc);
    if (!alloc_is_preparing(alloc))
        alloc_action_end_if_done(alloc);
}

static void alloc_action_release(struct alloc_runner *alloc)
{
    if (alloc->end_reported || alloc->forgotten)
        alloc_wake_successors(alloc); /* they can ask for their clearance now */
}

static void alloc_action_follow_stop(struct alloc_runner *alloc)
{
    if (alloc_is_stopped_by_servers(alloc))
        alloc_runner_stop(alloc);
}

/* While its successor prefetches, a stopped allocation keeps running. The action
 * stop_or_order stops it after the downloads. */
static void alloc_action_update(struct alloc_runner *alloc)
{
    if (alloc_is_stopped_by_servers(alloc)) {
        if (!alloc_awaits_prefetch(alloc))
            alloc_runner_stop(alloc);
    } else if (!alloc_awaits_only_poststop(alloc)) {
        alloc_services_update(alloc);
    }
}

static void alloc_action_save(struct alloc_runner *alloc)
{
    alloc_runner_save(alloc);
}

static void alloc_action_stop(struct alloc_runner *alloc)
{
    if (alloc_skips_shutdown_delay(alloc) ||
        !NM_HAS(nm_task_group, alloc->tg, shutdown_delay) ||
        alloc->tg->shutdown_delay.ns <= 0)
        alloc_runner_save(alloc);
    else if (alloc->stopped_as_lost)
        alloc_start_shutdown_delay(alloc, 0);
    else
        alloc_start_shutdown_delay(alloc, ingress_drain_start(alloc, alloc_on_drained));
    alloc->phase = ALLOC_STOPPING;
    alloc_services_stop(alloc);
}

static void alloc_action_end_wait(struct alloc_runner *alloc)
{
    if (!alloc->client->leaving && alloc_awaits_prefetch(alloc))
        return; /* it links the running allocation to the one that downloads */
    alloc_wait_cancel(alloc);
    alloc_enter_running(alloc);
}

/* An allocation that can get a successor keeps waiting for its predecessor: that
 * successor must not start beside the predecessor either. A drain cannot wait for kept
 * work, which has no deadline. The successor has that work in awaited_allocations. */
static void alloc_action_end_wait_if_last(struct alloc_runner *alloc)
{
    const struct nm_desired_transition *transition = alloc->alloc->desired_transition;
    bool delays_drain = alloc->alloc->awaits_successor && transition &&
                        transition->migrate && !alloc_passes_data_on(alloc);

    if (delays_drain) {
        alloc_wait_cancel(alloc);
        alloc_enter_running(alloc);
    } else if (alloc->destroy || alloc->client->leaving) {
        alloc_action_end_wait(alloc);
    }
}

static void (*const alloc_actions[][ALLOC_EVENTS_N])(struct alloc_runner *alloc) = {
#define S(name, start, order, advance, updated, stop, end_wait)                          \
    { alloc_action_##start,   alloc_action_##order, alloc_action_##advance,              \
      alloc_action_##updated, alloc_action_##stop,  alloc_action_##end_wait },
#include "client/allocation/alloc_states.tbl.h"
#undef S
};

static void alloc_handle_event(struct alloc_runner *alloc, enum alloc_event event)
{
    alloc_actions[alloc->phase][event](alloc);
}

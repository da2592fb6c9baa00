/* SPDX-License-Identifier: Apache-2.0 */
/* Saves a task, and restores it in the next run of the agent. */
#include "client/state/record.h"
#include "client/task/log_sinks.h"
#include "client/task/sweep.h"
#include "client/task/task_run.h"
#include "client/task/task_run_state.h"

/* Members that are saved without a conversion: X(in the record, in the runner). */
#define PLAIN_MEMBERS(X)                                                                 \
    X(user_is_known, task->user_is_known)                                                \
    X(attempt_count, task->run->tracker.count)                                           \
    X(wait_until_ns, task->wait_until_ns)                                                \
    X(killing, task->killing)                                                            \
    X(begun, task->begun)                                                                \
    X(is_supervised, task->run->is_supervised)                                           \
    X(driver_traits, task->run->driver_traits)                                           \
    X(ended, task->run->ended)                                                           \
    X(has_devices, task->has_devices)                                                    \
    X(start_failed, task->run->start_failed)                                             \
    X(start_retry, task->start_retry)                                                    \
    X(restarting, task->restarting)                                                      \
    X(restart_counts, task->run->restart_counts)                                         \
    X(pausing, task->run->pausing)                                                       \
    X(wants_rollout, task->changes.wants_rollout)                                        \
    X(data_is_restored, task->changes.is_restored)                                       \
    X(has_outdated_routes, task->has_outdated_routes)                                    \
    X(is_silent, task->is_silent)                                                        \
    X(certificate_end_ns, task->certificate_end_ns)                                      \
    X(has_expired_certificate, task->has_expired_certificate)                            \
    X(proxy_routes, task->proxy_routes)                                                  \
    X(exit_code, task->run->exit.code)                                                   \
    X(exit_signal, task->run->exit.signal)                                               \
    X(exit_oom, task->run->exit.oom)                                                     \
    X(exit_interrupted, task->run->exit.interrupted)
#define SAVE(member, place) saved->member = (place);
#define LOAD(member, place) (place) = saved->member;

static const char *const hook_names[HOOKS_N] = {
#define H(name, ...) #name,
#include "client/hooks/hooks.tbl.h"
#undef H
};

/* Version 1 has the mask "HooksDone" instead of names. It is still written, so that a
 * downgrade repeats no hook. */
static const int64_t version_1_hook_bits[HOOKS_N] = {
    [HOOK_validate] = 1 << 0,
    [HOOK_task_dir] = 1 << 1,
    [HOOK_artifacts] = 1 << 8,
};

static void task_save_hooks(const struct task_runner *task, struct nm_saved_task *saved)
{
    for (size_t hook = 0; hook < HOOKS_N; hook++) {
        if (!(task->hooks_done & (1u << hook)))
            continue;
        nm_int_map_put(nm_arena_of(saved), &saved->finished_hooks, hook_names[hook],
                       true);
        saved->version_1_hooks |= version_1_hook_bits[hook];
    }
}

static bool record_has_finished_hook(const struct nm_saved_task *saved, size_t hook)
{
    if (NM_HAS(nm_saved_task, saved, finished_hooks))
        return nm_int_map_get(&saved->finished_hooks, hook_names[hook]);
    return saved->version_1_hooks & version_1_hook_bits[hook];
}

static void task_save_network(const struct task_runner *task, struct nm_saved_task *saved)
{
    if (!task->has_network)
        return;
    saved->address = nm_s(task->network.ip);
    saved->advertise = task->network.auto_advertise;
    saved->ports = task->network.ports;
    saved->is_reachable = task->is_reachable;
    if (!saved->ports.n) /* The map must be empty instead of nil. */
        saved->ports.k = saved->ports.v = NM_GET(nm_arena_of(saved), const char *);
}

void task_runner_save(struct task_runner *task)
{
    _cleanup_unref_ struct nm_saved_task *saved = NM_MAKE(nm_saved_task);
    _cleanup_(nm_buf_done) struct nm_buf state = { 0 };
    _cleanup_free_ char *name = nm_asprintf("%s.%zu.task", task->alloc->id, task->index);

    if (task->alloc->phase == ALLOC_DESTROYING)
        return;
    nm_msgpack_encode(&nm_task_state_schema, task_runner_view(task, nm_arena_of(saved)),
                      &state);
    PLAIN_MEMBERS(SAVE)
    saved->is_unsignaled = !task->run->may_be_signaled;
    saved->has_signed_secrets = !task->has_unsigned_secrets;
    saved->name = task->task->name;
    saved->state = (nm_bytes){ (uint32_t)state.n, state.p };
    saved->driver_id = nm_s(task->run->driver_id);
    saved->boot_id = task->run->boot_id;
    saved->driver_state =
        (nm_bytes){ (uint32_t)task->run->driver_state.n, task->run->driver_state.p };
    saved->templates_known = nm_s(task->templates_known);
    saved->digests = nm_s(task->changes.digests);
    saved->exit_error = nm_s(task->run->exit_error);
    saved->device_env = task->device_env;
    saved->certificates = task->certificates;
    saved->attempts_since_ns = task->run->tracker.since_ns;
    NM_SET(nm_saved_task, saved, attempts_since_ns);
    if (task->changes.wants_rollout) {
        saved->data_index = (int64_t)task->changes.index;
        NM_SET(nm_saved_task, saved, data_index);
    }
    task_save_hooks(task, saved);
    task_save_network(task, saved);
    record_write(task->alloc->client->db, name, RECORD_MSGPACK, &nm_saved_task_schema,
                 saved);
}

static int64_t task_time_to_ns(struct nm_time time)
{
    return nm_time_is_zero(time) ? 0 : nm_time_to_ns(time);
}

static void task_load_events(struct task_runner *task, const struct nm_task_state *state)
{
    for (uint32_t i = 0; i < state->events.n && task->events_n < TASK_EVENTS_MAX; i++)
        task->events[task->events_n++] = NM_COPY(NULL, nm_task_event, state->events.v[i]);
}

static bool task_load_state(struct task_runner *task, nm_bytes bytes)
{
    _cleanup_unref_ struct nm_task_state *state = NM_MAKE(nm_task_state);
    struct nm_error error = { 0 };

    if (!bytes.n || nm_msgpack_decode(&nm_task_state_schema, state, bytes.p, bytes.n,
                                      nm_arena_of(state), &error) < 0)
        return false;
    task->state = nm_state_is(state->state, NM_TASK_DEAD) ? nm_state_text(NM_TASK_DEAD)
                  : nm_state_is(state->state, NM_TASK_RUNNING)
                      ? nm_state_text(NM_TASK_RUNNING)
                      : nm_state_text(NM_TASK_PENDING);
    task->failed = state->failed;
    task->restarts = state->restarts;
    task->run->result = nm_empty(state->result) ? NULL : nm_strdup(state->result);
    task->run->override = NM_MAX(task_override_find(state->paused), TASK_BY_SCHEDULE);
    task->run->last_restart_ns = task_time_to_ns(state->last_restart);
    task->started_ns = task_time_to_ns(state->started_at);
    task->run->finished_ns = task_time_to_ns(state->finished_at);
    task_load_events(task, state);
    return true;
}

static void task_load_driver(struct task_runner *task, const struct nm_saved_task *saved)
{
    task->run->driver_id = nm_strdup(saved->driver_id);
    snprintf(task->run->boot_id, sizeof task->run->boot_id, "%s", saved->boot_id);
    if (saved->driver_state.n)
        nm_buf_put(&task->run->driver_state, saved->driver_state.p,
                   saved->driver_state.n);
    if (*saved->exit_error)
        task->run->exit_error = nm_strdup(saved->exit_error);
    task->run->exit.size = sizeof task->run->exit;
    task->run->exit.error = task->run->exit_error;
    if (!NM_HAS(nm_saved_task, saved, ports))
        return;
    task->has_network = true;
    task->run->net_arena = nm_arena_new();
    task->network.size = sizeof task->network;
    task->network.ip = nm_arena_str(task->run->net_arena, saved->address);
    task->network.auto_advertise = saved->advertise;
    task->is_reachable = saved->is_reachable;
    task->network.ports = record_copy_map(&saved->ports, task->run->net_arena);
}

static void task_load_hooks(struct task_runner *task, const struct nm_saved_task *saved)
{
    for (size_t hook = 0; hook < HOOKS_N; hook++)
        if (record_has_finished_hook(saved, hook))
            task->hooks_done |= 1u << hook;
    task->templates_known = nm_strdup(saved->templates_known);
    task->changes.digests = nm_strdup(saved->digests);
    task->changes.index = CHANGE_INDEX_UNKNOWN;
    if (NM_HAS(nm_saved_task, saved, data_index))
        task->changes.index = (uint64_t)saved->data_index;
    if (saved->device_env.n) {
        task->device_arena = nm_arena_new();
        task->device_env = record_copy_map(&saved->device_env, task->device_arena);
    }
    if (saved->certificates.n) {
        task->certificates_arena = nm_arena_new();
        task->certificates = record_copy_dict(
            &nm_saved_certificate_schema, &saved->certificates, task->certificates_arena);
    }
}

/* A record is synced before each start, so a supervisor proves that it was damaged. The
 * task cannot continue without the results of its hooks: its driver destroys it. */
static void task_restore_without_record(struct task_runner *task)
{
    client_sweep_find_driver_id(task);
    if (!task->run->driver_id)
        return;
    task->begun = task->run->ended = true;
    task_resume(task);
    nm_fail(&task->run->err, -NM_ECORRUPT, "cannot read the saved state of the task");
    task_result_report_unknown(task);
}

void task_runner_restore_events(struct task_runner *task)
{
    _cleanup_free_ char *name = nm_asprintf("%s.%zu.task", task->alloc->id, task->index);
    _cleanup_unref_ struct nm_saved_task *saved =
        record_read(task->alloc->client->db, name, RECORD_MSGPACK, &nm_saved_task_schema);
    _cleanup_unref_ struct nm_task_state *state = NM_MAKE(nm_task_state);

    if (saved && saved->state.n &&
        nm_msgpack_decode(&nm_task_state_schema, state, saved->state.p, saved->state.n,
                          nm_arena_of(state), NM_UNREAD) == 0)
        task_load_events(task, state);
}

void task_runner_restore(struct task_runner *task)
{
    _cleanup_free_ char *name = nm_asprintf("%s.%zu.task", task->alloc->id, task->index);
    _cleanup_unref_ struct nm_saved_task *saved =
        record_read(task->alloc->client->db, name, RECORD_MSGPACK, &nm_saved_task_schema);

    if (!saved || !task_load_state(task, saved->state)) {
        task_restore_without_record(task);
        return;
    }
    PLAIN_MEMBERS(LOAD)
    task->has_unsigned_secrets = !saved->has_signed_secrets;
    /* Earlier versions have saved only the request. */
    task->run->may_be_signaled =
        !saved->is_unsignaled && (saved->killing || saved->restarting || saved->pausing);
    if (NM_HAS(nm_saved_task, saved, attempts_since_ns))
        task->run->tracker.since_ns = saved->attempts_since_ns;
    task_load_driver(task, saved);
    task_load_hooks(task, saved);
    /* After an interrupted start, a task with an unknown result has no start time. */
    if (task->started_ns || task->run->exit_error) {
        task->alloc->ran = true;
        task_logs_follow(task);
    }
    task_resume(task);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs one task. The runner knows no feature: it receives them as struct task_hooks. */
#ifndef CLIENT_TASK_H
#define CLIENT_TASK_H

#include "base/logging/metric.h"
#include "client/state/state.h"
#include "jobspec/environment/taskenv.h"

struct task_hook {
    const char *name;
    void (*start)(struct task_runner *task);
    bool once; /* skipped when the task restarts */
};

/* The start function of a hook is defined in the folder of its feature. */
#define H(name, title, again) void hook_##name##_start(struct task_runner *t);
#include "client/hooks/hooks.tbl.h"
#undef H

struct task_hooks {
    struct task_hook steps[HOOKS_N]; /* run before each start */
    /* Only some hooks can be canceled or stopped. */
    void (*cancel[HOOKS_N])(struct task_runner *task);
    void (*stop[HOOKS_N])(struct task_runner *task);
    /* Returns true if a finished hook with `once` must be repeated. */
    bool (*is_due_again)(const struct task_runner *task, enum hook_id hook);
    /* Calls `use` while an unrecovered task has the variables of its templates. */
    void (*lend_saved_env)(struct task_runner *task,
                           void (*use)(struct task_runner *task));

    /* Events. Either `recovered` or `started` precedes `running`. */
    void (*recovered)(struct task_runner *task);
    void (*started)(struct task_runner *task);
    void (*running)(struct task_runner *task);
    void (*prekill)(struct task_runner *task);
    void (*exited)(struct task_runner *task); /* the program has ended */
    /* Returns true if the program must not be stopped before TASK_EV_TIMER. */
    bool (*defers_stop)(struct task_runner *task);
    void (*release)(struct task_runner *task); /* the task is being freed */

    /* Results of hooks. */
    void (*add_env)(const struct task_runner *task, struct nm_arena *arena,
                    struct task_env_input *input);
    nm_list (*get_mounts)(struct task_runner *task, const struct task_env *env,
                          struct nm_arena *arena);
    const char *(*get_store_credential)(const struct task_runner *task); /* or NULL */
};

/* ---- cores.c ----------------------------------------------------------------------- */
/* Lets all other tasks use the cores that no task has reserved, after a task with
 * reserved cores has started or ended. cores_send_unreserved() sends the list of these
 * cores to a driver that has just started. */
void cores_share_unreserved(struct client *client);
void cores_send_unreserved(struct client *client, const struct driver_seen *seen);

/* ---- task.c ------------------------------------------------------------------------ */
/* Checks that a script of the job, such as a check, stays in the isolation of its task.
 * Returns 0 or -ENOTSUP. */
int task_runner_check_script(const struct task_runner *task, struct nm_error *reterr);
struct task_runner *task_runner_new(struct alloc_runner *alloc,
                                    const struct nm_task *task, size_t index,
                                    const struct task_hooks *hooks);
/* Applies the task's block in a newer version of the job. */
void task_runner_update(struct task_runner *task, const struct nm_task *block);
/* Returns true if the task is being stopped, and will start again without a delay. */
bool task_runner_restarts_at_once(const struct task_runner *task);
/* Returns true if the task can get new requests. Its reported state is not sufficient: it
 * stays "running" during the shutdown_delay, the kill_timeout and the cleanup. */
bool task_runner_accepts_requests(const struct task_runner *task);
/* Returns true if the task gets no requests, and no pause explains this. With `can_end`,
 * a program that has ended successfully by itself is not missing either, even if it will
 * start again. Call it on the event loop. */
bool task_runner_is_missing(const struct task_runner *task, bool can_end);
void task_runner_free(struct task_runner *task); /* must be dead or detached */
void task_runner_event(struct task_runner *task, enum task_ev ev);
struct nm_task_state *task_runner_view(const struct task_runner *task,
                                       struct nm_arena *arena);
const char *task_runner_dir(const struct task_runner *task, struct nm_arena *arena,
                            const char *below);
const struct nm_allocated_task_resources *
task_runner_resources(const struct task_runner *task);
void task_runner_emit(struct task_runner *task, struct nm_task_event *e_take);
void task_runner_message(struct task_runner *task, const char *type, const char *text);

/* ---- task_event.c ------------------------------------------------------------------ */
/* Creates an event in an arena of its own. task_runner_emit() takes the event, adds time
 * and display text, and reports it to the servers. */
struct nm_task_event *task_event_new(const char *type);
void task_event_message(struct nm_task_event *event, const char *text);
void task_event_detail(struct nm_task_event *event, const char *key, const char *value);
void task_event_fails(struct nm_task_event *event);
/* sets RestartReason */
void task_event_reason(struct nm_task_event *event, const char *text);
void task_event_exit(struct nm_task_event *event, const struct nomad_exit *exit);
/* Returns true if the task has ended with an unknown result; exit->error is the reason.
 */
bool task_exit_is_unknown(const struct nomad_exit *exit);
void task_event_kill_timeout(struct nm_task_event *event, int64_t ns);
void task_event_display(struct nm_task_event *event);
/* Limits the length of each text, and removes the allocation's secrets, because events
 * quote the job. Takes the reference to `event`, and returns one to the result. */
struct nm_task_event *task_event_clean(struct nm_task_event *event,
                                       const struct alloc_runner *alloc);
/* Adds an event that says why the task cannot run as its job requests. */
void task_runner_report_invalid(struct task_runner *task, const struct nm_error *why);

/* ---- task_files.c ------------------------------------------------------------------ */
/* Converts a path of the job to one relative to alloc_dir, as the launcher expects it, in
 * arena `arena`. Returns NULL and the error if the path is outside the allocation's
 * folder.
 */
const char *hook_path(struct task_runner *task, const struct task_env *env,
                      struct nm_arena *arena, const char *path, bool join,
                      struct nm_error *reterr);
#define SECRETS_BYTES (INT64_C(1) << 20) /* least size of a folder in memory */
/* Returns true if the destination of an artifact or a template is in secrets/. */
bool hook_destination_is_in_memory(const char *destination);
/* Fails if files with this many bytes cannot fit into secrets/. Runs on any thread. */
int hook_check_secrets_size(const struct nm_task *task, int64_t bytes,
                            struct nm_error *reterr);
/* Returns hook_path() of dispatch_payload.file, or NULL if the task has no such file. */
const char *task_payload_path(struct task_runner *task, const struct task_env *env,
                              struct nm_arena *arena, struct nm_error *reterr);
/* Returns the agent's user if the task runs on another machine, otherwise NULL. This user
 * must own the files of such a task, because the driver reads them with its rights. */
const char *hook_remote_owner(const struct task_runner *task, struct nm_arena *arena);
/* Returns the owner for files with secrets: the task's user and the group root, or
 * hook_remote_owner(). An account with a numeric name gets no group here. Returns "" if
 * the task names no user, or a user that only its image knows. */
const char *hook_owner(struct task_runner *task, struct nm_arena *arena);
/* Returns the mode for a file with secrets. If hook_owner() has returned "", the user of
 * the task is unknown, so all users must be able to read the file. */
unsigned hook_secret_mode(const char *owner);
/* Writes a file through the launcher and creates its folder. Calls `done` exactly once,
 * later. If `user` is "", the owner is root, or the agent's user if the task runs as this
 * user. */
void hook_write(struct task_runner *task, const char *rel, const void *data, size_t size,
                unsigned mode, const char *user,
                void (*done)(struct task_runner *task, const struct nm_error *error));
/* Like hook_write(), but keeps a file that exists and has not lost its content. */
void hook_write_missing(struct task_runner *task, const char *rel, const void *data,
                        size_t size, unsigned mode, const char *user,
                        void (*done)(struct task_runner *task,
                                     const struct nm_error *error));
/* Calls hook_write() with the owner and the mode for secrets. */
void hook_write_secret(struct task_runner *task, const char *rel, const char *text,
                       void (*done)(struct task_runner *task,
                                    const struct nm_error *error));

/* ---- task_hooks.c ------------------------------------------------------------------ */
/* A hook calls task_runner_hook_end() exactly once after start(), at once or later
 * (hooks.tbl.h). */
void task_runner_hook_end(struct task_runner *task, const struct nm_error *error);

/* ---- task_metrics.c ---------------------------------------------------------------- */
/* Counts events and ends of tasks for the metrics. */
void metrics_count_event(struct task_runner *task, const struct nm_task_event *event);
void metrics_count_end(struct task_runner *task);
/* Adds the labels that identify the task. */
void metrics_add_task_labels(struct nm_labels *labels, struct nm_arena *arena,
                             const struct task_runner *task);

/* ---- task_options.c ---------------------------------------------------------------- */
/* Returns the group's environment, without any task, in arena `ar`. */
struct task_env *alloc_env(struct alloc_runner *alloc, struct nm_arena *ar);
/* Returns the current environment of the task, in arena `arena`. */
struct task_env *task_runner_env(struct task_runner *task, struct nm_arena *arena);

/* ---- task_pause.c ------------------------------------------------------------------ */
/* Pauses or resumes the task, or returns it to its schedule. */
int task_runner_override(struct task_runner *task, enum task_override override,
                         struct nm_error *reterr);
/* Returns "", "scheduled_pause", "force_run" or "force_pause". */
const char *task_runner_pause_state(const struct task_runner *task);
/* Returns the override with this name of the API, or -1. */
int task_override_find(const char *name);

/* ---- task_record.c ----------------------------------------------------------------- */
void task_runner_restore(struct task_runner *task);
/* Loads only the events, for an allocation that repeats its setup. */
void task_runner_restore_events(struct task_runner *task);
void task_runner_save(struct task_runner *task);

/* ---- task_recover.c ---------------------------------------------------------------- */
/* Lets the driver look for a restored task. Call it when the folders are mounted again,
 * because the hooks of a recovered task write into secrets/. */
void task_runner_recover(struct task_runner *task);

/* ---- task_rollout.c ---------------------------------------------------------------- */
/* Returns true if an artifact can be downloaded more than once. */
bool hook_artifacts_can_change(const struct task_runner *task);

/* ---- task_run.c -------------------------------------------------------------------- */
void task_runner_kill(struct task_runner *task,
                      struct nm_task_event *why_take); /* why may be NULL */
/* Restarts the task. If `counts` is true, the restart uses up an attempt, as a failure
 * does. */
int task_runner_restart(struct task_runner *task, const char *reason, bool counts,
                        struct nm_error *reterr);
/* Makes a dead task of a running allocation wait for its start again. Returns false if
 * the task is not dead, the allocation does not run, or a poststop task has begun, and
 * for a prestart task while a main task starts. */
bool task_runner_revive(struct task_runner *task, const char *reason);
/* Returns true if the task must not start, because prestart and main tasks share their
 * resources (jobspec/needs.h). Both can be due after task_runner_revive(). The main tasks
 * then end first, and start again when the prestart tasks have ended. */
bool task_awaits_other_phase(const struct task_runner *task);
void task_runner_signal(struct task_runner *task, const char *sig, const char *reason,
                        driver_cb *cb, void *arg);
/* Marks the task as failed before it ran, with this reason. */
void task_runner_fail_setup(struct task_runner *task, const char *reason);
/* Counts a request to the launcher: task and client are not freed before
 * task_runner_request_end(). */
void task_runner_request_begin(struct task_runner *task);
void task_runner_request_end(struct task_runner *task);
void task_runner_detach(
    struct task_runner *task); /* the agent stops, the task continues */
/* Revokes the tokens and leases of a task that has ended before they were read. */
void task_runner_revoke_late(struct task_runner *task);
/* Returns true from the start of the program until it exits, even during a stop. */
bool task_runner_has_program(const struct task_runner *task);
/* Ends the shutdown_delay of the task, if it has begun. */
void task_runner_end_shutdown_delay(struct task_runner *task);

#endif

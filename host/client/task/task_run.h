/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the actions of a task's state machine, and the helpers that these actions
 * share. */
#ifndef CLIENT_TASK_RUN_H
#define CLIENT_TASK_RUN_H

#include "client/task/task.h"

void task_action_prepare(struct task_runner *task);
void task_action_prepare_now(struct task_runner *task);
void task_action_prepare_again(struct task_runner *task);
void task_action_start(struct task_runner *task);
void task_action_hooks_failed(struct task_runner *task);
void task_action_cancel_hooks(struct task_runner *task);
void task_action_started(struct task_runner *task);
void task_action_start_failed(struct task_runner *task);
void task_action_early_exit(struct task_runner *task);
void task_action_cancel_start(struct task_runner *task);
void task_action_recovered(struct task_runner *task);
void task_action_recover(struct task_runner *task);
void task_action_recover_failed(struct task_runner *task);
void task_action_lost(struct task_runner *task);
void task_action_exited(struct task_runner *task);
void task_action_kill(struct task_runner *task);
void task_action_restart(struct task_runner *task);
void task_action_stop(struct task_runner *task);
void task_action_decide_restart(struct task_runner *task);
void task_action_end_unstarted(struct task_runner *task);
void task_action_end_killed(struct task_runner *task);
void task_action_check_pause(struct task_runner *task);
void task_action_resume(struct task_runner *task);

/* Functions for several actions (task_run.c). */
struct client *task_client(const struct task_runner *task);
void task_set_state(struct task_runner *task, enum nm_state state);
void task_set_timer(struct task_runner *task, int64_t after_ns); /* event TIMER */
void task_finish_killed(struct task_runner *task);
struct plugin *task_driver(const struct task_runner *task); /* NULL: not on this node */
int task_create_handle(struct task_runner *task);           /* sets run->err on failure */
void task_driver_event(const char *message, void *arg);     /* arg: the task */
/* The properties of a driver that decide where its tasks are reachable. The values are
 * saved with each task. */
enum driver_trait {
    DRIVER_IS_KNOWN = 1 << 0,
    DRIVER_RUNS_ELSEWHERE = 1 << 1,   /* by its flags or by its facts */
    DRIVER_LOCATES_TASKS = 1 << 2,    /* NOMAD_RUNS_ELSEWHERE */
    DRIVER_HAS_OWN_NETWORK = 1 << 3,  /* by default */
    DRIVER_ALWAYS_PUBLISHES = 1 << 4, /* its engine ignores no port */
};
/* Returns the traits of the task's driver. If the driver is missing, returns those that
 * it had at the task's last start or recovery, or 0. Call it on the event loop. */
int64_t task_get_driver_traits(const struct task_runner *task);
/* Returns true if the driver runs the task on another machine. */
bool task_runs_elsewhere(const struct task_runner *task);
void task_enter_running(struct task_runner *task);
void task_start_cleanup(struct task_runner *task); /* the program has ended */
void task_on_destroyed(const struct nm_error *error,
                       void *arg); /* for driver_task_destroy */
/* Sends the event CLEANED, after reading the result of a batch task. */
void task_finish_cleanup(struct task_runner *task);

/* The end of a program (task_result.c). Sidecars are not batch work. */
bool task_is_batch_work(const struct task_runner *task);
bool task_result_is_success(const struct task_runner *task);
void task_result_report(struct task_runner *task);         /* reports run->exit */
void task_result_report_unknown(struct task_runner *task); /* run->err is the reason */

/* Stops a running task that will start again. */
void task_stop_for_restart(struct task_runner *task);
/* These functions pause the task if required, and then return true. In that case the
 * caller must not start or restart the task. (task_pause.c) */
bool task_pause_before_start(struct task_runner *task);
bool task_pause_after_end(struct task_runner *task);

/* Returns true if the end of a container that the task joins can explain its failed
 * start. Sets *ret_delay_ns if the next start must wait. (task_guests.c) */
bool task_excuse_failed_start(struct task_runner *task, int64_t *ret_delay_ns);
/* Returns true, and polls in BACKOFF, if the task must not start yet because the
 * container that it joins does not run. */
bool task_wait_for_owner(struct task_runner *task);
/* Restarts the tasks that have joined the previous container of `owner`. */
void task_restart_guests(struct task_runner *owner);

/* Records what a later run of the agent must know if it lacks the task's driver. */
void task_note_supervision(struct task_runner *task);
/* Returns true if the task's last start was on this machine, before its last boot. Runs
 * on the event loop. */
bool task_predates_boot(const struct task_runner *task);
/* Makes a task that could not be recovered wait for the servers' list of allocations
 * before it starts. (task_recover.c) */
void task_wait_for_servers(struct task_runner *task);
/* Sets the state of a task after its saved state was loaded: dead, recovering, or waiting
 * to start. */
void task_resume(struct task_runner *task);
/* Runs the first hook that is not done, then the others. (task_hooks.c) */
void task_hooks_run(struct task_runner *task);
void task_hooks_cancel(struct task_runner *task);
void task_hooks_stop(struct task_runner *task);
/* Signals or restarts the task, as the change_mode `mode` says. `reason` is a static
 * text. If the task is starting, task_notices_send() does this later. (task_notify.c) */
void task_notify(struct task_runner *task, const char *mode, const char *signal,
                 const char *reason);
void task_notices_send(struct task_runner *task);
void task_notices_discard(struct task_runner *task);
/* Requests a rollout. `kind` names the block in the task event, such as "Secret".
 * is_restored: the data has changed back to the values with which the task started.
 * index: the entry of the servers' log that has changed the data, or 0. (task_rollout.c)
 */
void task_rollout_request(struct task_runner *task, const char *kind, bool is_restored,
                          uint64_t index);
/* Sends the rollout request if the task needs one, even if an earlier run of the agent
 * detected the change. */
void task_rollout_send(struct task_runner *task);
void task_rollout_stop(struct task_runner *task);
/* Digests of watched data, by the position of its block. task_runner_save() stores them.
 */
#define TASK_DIGEST_LEN 16 /* hex digits; further ones are ignored */
enum task_digest {
    DIGEST_ARTIFACT = 'a',       /* the download that was placed or reported last */
    DIGEST_SECRET_STARTED = 's', /* the values with which the task has started */
    DIGEST_SECRET_SEEN = 'r',    /* the values that were read last */
};
bool task_digest_equals(const struct task_runner *task, enum task_digest kind,
                        uint32_t index, const char *hex);
void task_digest_set(struct task_runner *task, enum task_digest kind, uint32_t index,
                     const char *hex);
/* Returns true if one of the blocks refers to a variable
 * that the task does not have now. (task_options.c) */
bool task_blocks_lack_variable(struct task_runner *task,
                               const struct nomad_schema *schema, const nm_list *blocks);
/* Returns true if the task has a template with env = true that was not read yet. */
bool task_lacks_template_env(const struct task_runner *task);
/* Fails if `env` or `meta` of the task names a key that its secrets do not have now. */
int task_check_secret_keys(struct task_runner *task, const struct task_env *task_env,
                           struct nm_arena *arena, struct nm_error *reterr);
/* Fills in the options for the driver, in arena `arena`. (task_options.c) */
int task_driver_options(struct task_runner *task, struct nm_arena *arena,
                        struct driver_task_options *ret, struct nm_error *reterr);
/* Like task_driver_options(), but for a download before the hooks of the task have run.
 */
int task_prefetch_options(struct task_runner *task, const struct nm_value *config,
                          struct nm_arena *arena, struct driver_task_options *ret,
                          struct nm_error *reterr);

#endif

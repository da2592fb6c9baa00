/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state machine of a task: its states, and the action for each event. A row
 * is S(state, one action for each event, in the order of enum task_ev). The action
 * `prepare` is the function task_action_prepare().
 *
 *   WAITING     the order of tasks (lifecycle) does not allow the start yet, or the task could not
 *               be recovered and the servers must confirm that it has to run
 *   PRESTART    hooks run, one after another
 *   STARTING    the driver starts the program
 *   RECOVERING  the driver looks for the program after a restart of the agent
 *   RUNNING     the program runs
 *   DELAY       shutdown_delay, or the wait for a recovered result, before the program is stopped
 *   STOPPING    the driver stops the program
 *   CLEANING    the program has ended, and the driver removes what belongs to it
 *   BACKOFF     the delay of the restart policy, before the next start
 *   PAUSED      the task must not run at this time (task_pause.c)
 *   DEAD        the task has terminated and will not restart
 *
 * ignore: the event has no effect. reject: the event is impossible in this state; it is logged.
 */
/*            GO       HOOKS_OK  HOOKS_FAILED  STARTED    START_FAILED    EXITED      CLEANED         TIMER          KILL           RESTART      LOST */
S(WAITING,    prepare, reject,   reject,       reject,    reject,         reject,     reject,         reject,        end_unstarted, ignore,      reject)
S(PRESTART,   ignore,  start,    hooks_failed, reject,    reject,         reject,     reject,         reject,        cancel_hooks,  ignore,      reject)
S(STARTING,   ignore,  reject,   reject,       started,   start_failed,   early_exit, reject,         reject,        cancel_start,  ignore,      ignore)
S(RECOVERING, ignore,  reject,   reject,       recovered, recover_failed, early_exit, reject,         recover,       ignore,        ignore,      recover_failed)
S(RUNNING,    ignore,  reject,   reject,       reject,    reject,         exited,     reject,         check_pause,   kill,          restart,     lost)
S(DELAY,      ignore,  reject,   reject,       reject,    reject,         exited,     reject,         stop,          ignore,        ignore,      lost)
S(STOPPING,   ignore,  reject,   reject,       reject,    reject,         exited,     reject,         stop,          ignore,        ignore,      lost)
S(CLEANING,   ignore,  reject,   reject,       reject,    reject,         ignore,     decide_restart, reject,        ignore,        ignore,      ignore)
S(BACKOFF,    ignore,  reject,   reject,       reject,    reject,         ignore,     reject,         prepare_again, end_killed,    prepare_now, ignore)
S(PAUSED,     ignore,  reject,   reject,       reject,    reject,         ignore,     reject,         resume,        end_killed,    ignore,      ignore)
S(DEAD,       ignore,  ignore,   ignore,       ignore,    ignore,         ignore,     ignore,         ignore,        ignore,        ignore,      ignore)

/* SPDX-License-Identifier: Apache-2.0 */
/* The states of a task, and what each event does in them: S(state, one action for each event, in
 * the order of enum task_ev). The action `begin` is the function do_begin() in task_run.c.
 *
 *   WAITING     the order of tasks (lifecycle) does not allow the start yet, or the task could not
 *               be recovered and the servers must confirm that it has to run
 *   PRESTART    hooks run, one after another
 *   STARTING    the driver starts the program
 *   RECOVERING  the driver looks for the program after a restart of the agent
 *   RUNNING     the program runs
 *   DELAY       shutdown_delay, before the program is stopped
 *   STOPPING    the driver stops the program
 *   CLEANING    the program has ended, and the driver removes what belongs to it
 *   BACKOFF     the delay of the restart policy, before the next start
 *   PAUSED      the task must not run at this time (task_pause.c)
 *   DEAD        the task has terminated and will not restart
 *
 * ignore: the event has no effect. odd: the event is impossible in this state; it is logged.
 */
/*            GO      HOOKS_OK HOOKS_BAD  STARTED    START_BAD   EXITED      CLEANED TIMER      KILL         RESTART    LOST  */
S(WAITING,    begin,  odd,     odd,       odd,       odd,        odd,        odd,    odd,       never_ran,   ignore,    odd)
S(PRESTART,   ignore, start,   hooks_bad, odd,       odd,        odd,        odd,    odd,       stop_hooks,  ignore,    odd)
S(STARTING,   ignore, odd,     odd,       started,   start_bad,  early_exit, odd,    odd,       give_up,     ignore,    ignore)
S(RECOVERING, ignore, odd,     odd,       recovered, lost,       early_exit, odd,    seek,      ignore,      ignore,    lost)
S(RUNNING,    ignore, odd,     odd,       odd,       odd,        exited,     odd,    check_pause, kill,        restart,   vanished)
S(DELAY,      ignore, odd,     odd,       odd,       odd,        exited,     odd,    stop,      ignore,      ignore,    vanished)
S(STOPPING,   ignore, odd,     odd,       odd,       odd,        exited,     odd,    stop,      ignore,      ignore,    vanished)
S(CLEANING,   ignore, odd,     odd,       odd,       odd,        ignore,     decide, odd,       ignore,      ignore,    ignore)
S(BACKOFF,    ignore, odd,     odd,       odd,       odd,        ignore,     odd,    begin_again, never_again, begin_now, ignore)
S(PAUSED,     ignore, odd,     odd,       odd,       odd,        ignore,     odd,    resume,    never_again, ignore,    ignore)
S(DEAD,       ignore, ignore,  ignore,    ignore,    ignore,     ignore,     ignore, ignore,    ignore,      ignore,    ignore)

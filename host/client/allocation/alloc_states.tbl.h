/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state machine of an allocation. A row is S(state, one action for each
 * event, in the order of enum alloc_event). The action `start` is the function
 * alloc_action_start(). Code compares states, so the order of the rows matters.
 *
 *   NEW               not started
 *   AWAITS_PREVIOUS   its predecessor has not ended (alloc_wait.c), or gc.c delays it
 *   AWAITS_RESOURCES  another allocation holds ports or resources that it needs
 *   PRERUN            a row of prerun_steps runs
 *   RUNNING           its tasks run, or end because one of them has ended
 *   STOPPING          it was stopped, and its tasks are being killed
 *   DEAD              every task is dead; folder and saved state remain
 *   DESTROYING        folder and saved state are being removed
 *
 * ignore: the event has no effect. reject: the event is impossible; it is logged. */
/*                  START   ORDER_TASKS    ADVANCE      UPDATED      STOP    END_WAIT */
S(NEW,              start,  ignore,        ignore,      follow_stop, save,   ignore)
S(AWAITS_PREVIOUS,  reject, ignore,        retry_setup, follow_stop, save,   end_wait_if_last)
S(AWAITS_RESOURCES, reject, ignore,        retry_setup, follow_stop, save,   end_wait)
S(PRERUN,           reject, ignore,        ignore,      follow_stop, save,   ignore)
S(RUNNING,          reject, stop_or_order, end_if_done, update,      stop,   ignore)
S(STOPPING,         reject, order,         end_if_done, follow_stop, reject, ignore)
S(DEAD,             reject, ignore,        release,     follow_stop, reject, ignore)
S(DESTROYING,       reject, ignore,        ignore,      follow_stop, reject, ignore)

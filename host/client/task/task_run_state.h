/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the variables of a task's state machine. Only this folder includes this file.
 */
#ifndef CLIENT_TASK_RUN_STATE_H
#define CLIENT_TASK_RUN_STATE_H

#include "client/state/task_runner.h"
#include "client/task/restart.h"

#define TASK_BOOT_ID_SIZE 37 /* a UUID and its terminator */

struct task_run_state {
    struct nm_timer timer; /* restart delay, shutdown delay or retry of a stop */
    struct nm_error err;   /* of hooks or the driver */
    bool hook_sync;        /* the start function of the current hook has not returned */

    /* The current attempt. */
    char *driver_id;
    struct nm_buf driver_state; /* the driver needs it to recover the task */
    struct nm_arena *net_arena; /* owns the runner's `network` */
    /* What ends the attempt if its driver is missing. */
    bool is_supervised;              /* the client can kill it */
    char boot_id[TASK_BOOT_ID_SIZE]; /* empty if it may survive a reboot */
    int64_t driver_traits; /* enum driver_trait, for the time without the driver */
    bool start_failed;
    bool early_exit;    /* it ended before the driver answered the start request */
    bool lost;          /* not recovered: the driver must clean it up */
    bool seek_reported; /* an event reports that the driver is still awaited */

    /* The stop of the attempt. */
    bool may_be_signaled;     /* the driver may have received a request to stop */
    int64_t earliest_stop_ns; /* monotonic; 0: at once */

    /* The end of the attempt. */
    bool ended;  /* the program has ended; see exit and exit_error */
    bool killed; /* it ended because it was killed */
    struct nomad_exit exit;
    char *exit_error;
    char *result; /* the output of a batch task for groups that depend on it, or NULL */
    char *next_result; /* only during the event CLEANED: the text of its file, or NULL */
    bool is_result_invalid;
    bool has_unrevoked_secrets; /* it ended before its saved secrets were read */
    int64_t finished_ns; /* wall clock; 0: never */

    /* Restarts and pauses. */
    struct restart_tracker tracker;
    int64_t last_restart_ns; /* wall clock; 0: never */
    bool restart_counts;     /* the restart uses up an attempt */
    bool pausing;            /* the task is being stopped for a pause */
    bool wait_is_reported;   /* an event names the owner for which the task waits */
    /* The result of task_get_latest_start() at the beginning of this attempt, and at the
     * beginning of the last attempt that failed (task_guests.c). */
    int64_t attempt_epoch_ns, failed_epoch_ns;
    /* For each option that can join a container, the task that it names, or NULL. A start
     * can change the variables in these options, so its end clears `knows_owners`. */
    const struct task_runner *owners[3];
    bool knows_owners;
    enum task_override override;
};

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* The files in a supervisor's folder, and information about processes from /proc. */
#ifndef NM_EXECUTOR_STATE_H
#define NM_EXECUTOR_STATE_H

#include "executor/control.h"

#define BOOT_ID_SIZE 40

struct exec_state {
    int64_t pid, started;           /* pid and start time of the supervisor */
    int64_t task_pid, task_started; /* pid and start time of the task */
    char boot_id[BOOT_ID_SIZE];
};

/* Read and write the files of a supervisor. `dir` is a descriptor of its folder. Files
 * are written under another name and then renamed, so that readers always see a complete
 * file. `state` is not synced: if the machine crashes, the task is gone as well, and the
 * boot ID shows it. */
int state_write(int dir, const struct exec_state *state);
int state_read(int dir, struct exec_state *ret);
/* Reserves the space of the exit file: without this file, a finished task counts as
 * interrupted and runs again. Returns a descriptor for exit_write(), or -errno. */
int exit_reserve(int dir);
int exit_write(int dir, int reserved, const struct control_exit *exit);
/* Makes the exit file durable. */
int exit_sync(int dir);
int exit_read(int dir, struct control_exit *ret);

/* Reads the random ID that the kernel creates when the machine starts. */
int boot_id(char out[BOOT_ID_SIZE]);

/* Returns true if a process with this pid and start time exists. */
bool proc_is_alive(int64_t pid, int64_t started);
/* Returns a pidfd of the process with this pid and start time, which the caller closes.
 * Returns -ESRCH if the process does not exist, or another negative code. */
int proc_open_descriptor(int64_t pid, int64_t started);
/* Sends a signal to the process with this pid and start time. Never signals another
 * process that has reused the pid. */
void proc_kill(int64_t pid, int64_t started, int signum);

/* Reads a whole file into buf and appends a NUL byte. Returns its length, -errno, or
 * -E2BIG. */
ssize_t file_read(int dir, const char *name, char *buf, size_t size);
int file_write(int dir, const char *name, const char *text);

#endif

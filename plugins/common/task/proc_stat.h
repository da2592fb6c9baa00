/* SPDX-License-Identifier: Apache-2.0 */
/* Reads /proc/PID/stat (proc_pid_stat(5)) for the executor and the drivers. Any thread
 * can call this function. */
#ifndef PROC_STAT_H
#define PROC_STAT_H

#include <stdint.h>

struct proc_stat {
    char state;              /* 'Z': all threads have exited */
    bool lacks_main_thread;  /* the main thread has exited before the others */
    int64_t parent, started; /* started: in clock ticks since the machine started */
    uint64_t user_ticks, system_ticks, rss_pages;
};

/* Returns -ENOENT if the process does not exist. */
int proc_read_stat(int64_t pid, struct proc_stat *ret);

#endif

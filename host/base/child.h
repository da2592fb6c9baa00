/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the program of this process again, for work on input that a user chooses. A fault
 * in this work then ends only the child. Both sides have the same version, also after an
 * upgrade has replaced the file. The functions block, and can run on any thread.
 *
 * This module is impure: pure modules must not use it. */
#ifndef NM_CHILD_H
#define NM_CHILD_H

#include <sys/types.h>

#define NM_CHILD_NOT_LOADED 127 /* exit code of the dynamic linker */

struct nm_child_options {
    const char *name, *argument; /* argv[0] and argv[1] */
    unsigned memory_mb;          /* of addresses; no limit with sanitizers */
    unsigned cpu_seconds;        /* 0: no limit */
    bool shares_errors;          /* false: its error output is /dev/null */
};

/* Starts a child whose standard input and output are one stream socket. Returns the other
 * end, or -errno. The limits apply from the return on, so the child must wait for input.
 */
int nm_child_start(const struct nm_child_options *options, pid_t *ret_child);
/* Kills the child if it still runs, and returns its wait status. */
int nm_child_stop(pid_t child);

#endif

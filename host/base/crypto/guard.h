/* SPDX-License-Identifier: Apache-2.0 */
/* Protects the memory of a process that handles secrets from other processes. */
#ifndef NM_GUARD_H
#define NM_GUARD_H

#include <sys/resource.h>

/* Disables core dumps, and tracing and memory access by other processes of the same user.
 * Call it before the first secret arrives, and again after a change of the user ID,
 * because the kernel then resets the flag. Programs that this process executes inherit
 * only the core limit: see nm_guard_set_core_limit(). */
void nm_guard_process(void);
/* Sets the limit of core dumps to the protected value (true), or back to the value with
 * which this process started (false). Call it with false before executing a program that
 * is not part of this project. */
void nm_guard_set_core_limit(bool guarded);
/* Returns the limit of core dumps with which this process started. */
struct rlimit nm_guard_get_core_limit(void);

#endif

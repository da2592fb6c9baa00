/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the values of secret blocks from texts that leave the client, because their
 * readers need no right to read secrets. Call these functions on the event loop. */
#ifndef CLIENT_REDACT_H
#define CLIENT_REDACT_H

#include "base/logging/log.h"
#include "client/state/state.h"

/* Replaces the secrets of the task. Takes `arena`, which must contain `secrets`. */
void task_set_secrets(struct task_runner *task, struct nm_arena *arena,
                      const nomad_map *secrets);
/* Replaces the secrets of all tasks of the allocation with "[redacted]". Shortens a text
 * that is too long, or too costly to search. Returns a copy in `arena`, or NULL for NULL.
 */
const char *alloc_redact(const struct alloc_runner *alloc, const char *text,
                         struct nm_arena *arena);
/* Logs a message about the task, and redacts `reason`. Use it for each error of a plugin,
 * and for each other reason that can quote the interpolated job. */
#define task_log(level, task, message, reason)                                           \
    task_log_at(level, __FILE__, __LINE__, task, message, reason)
void task_log_at(enum nm_log_level level, const char *file, int line,
                 const struct task_runner *task, const char *message, const char *reason);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the payload of a dispatched job to local/<dispatch_payload.file>. The job
 * contains it compressed with Snappy. */
#include "client/hooks/hooks.h"

#define PAYLOAD_MAX (1u << 20) /* bytes; servers accept 16 KiB */

void hook_dispatch_start(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    const nm_bytes *payload = &task->alloc->alloc->job->payload;
    struct nm_error error = { 0 };
    const char *rel = NULL;

    if (payload->n)
        rel = task_payload_path(task, task_runner_env(task, arena), arena, &error);
    if (rel && nm_snappy_decode(&buffer, payload->p, payload->n, PAYLOAD_MAX) < 0)
        nm_fail(&error, NM_EINVALID, "the payload of the job is not valid");
    /* Do not overwrite an existing file: the task may have changed its payload. */
    if (rel && !error.code)
        hook_write_missing(task, rel, buffer.p, buffer.n, 0755, "", task_runner_hook_end);
    else
        task_runner_hook_end(task, error.code ? &error : NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Reports a changed template, secret or artifact with change_mode "rollout" to the
 * servers, which replace the allocations of the group with a deployment
 * (endpoints/job/job_templates.c). The task itself keeps its data. If that deployment
 * fails, the remaining allocations therefore still have the values that work.
 *
 * Each change is reported until the servers have answered, and then never again: a
 * deployment that has failed is repeated only after the next change. */
#include "client/node/node.h"
#include "client/state/redact.h"
#include "client/task/task_run.h"

#define ROLLOUT_RETRY_NS (5 * NM_SECOND)

static void rollout_on_retry(void *arg)
{
    task_rollout_send(arg);
}

/* Adds an event with the reason why the servers postpone the rollout, once for each
 * reason. */
static void rollout_report_held(struct task_runner *task, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("The changed data is not rolled out yet: %s", reason);

    for (size_t i = 0; i < task->events_n; i++)
        if (nm_streq(task->events[i]->display_message, text))
            return;
    task_runner_message(task, "Rollout Waiting", text);
}

static void rollout_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct task_runner *task = arg;

    (void)resp;
    task->changes.rollout_call = NULL;
    if (error) {
        if (nm_error_http(error) == 409)
            rollout_report_held(task, error->what);
        else
            task_log(NM_LOG_WARN, task, "cannot request the rollout of changed data",
                     error->what);
        env_timer(task->alloc->client->env, &task->changes.rollout_retry,
                  ROLLOUT_RETRY_NS, rollout_on_retry, task);
        return;
    }
    task->changes.wants_rollout = false;
    task_runner_save(task);
}

void task_rollout_send(struct task_runner *task)
{
    struct alloc_runner *alloc = task->alloc;
    struct nm_template_rollout_request *rq;
    struct nm_arena *arena;

    if (!task->changes.wants_rollout || task->changes.rollout_call ||
        task->changes.rollout_retry.armed)
        return;
    rq = NM_MAKE(nm_template_rollout_request);
    arena = nm_arena_of(rq);
    rq->alloc_id = nm_arena_str(arena, alloc->id);
    rq->job_id = nm_arena_str(arena, alloc->alloc->job_id);
    rq->restored = task->changes.is_restored;
    rq->data_index =
        task->changes.index == CHANGE_INDEX_UNKNOWN ? 0 : task->changes.index;
    node_write(alloc->client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
    rq->opt.namespace = nm_arena_str(arena, alloc->alloc->namespace);
    task->changes.rollout_call =
        rpc_call(alloc->client->servers, RPC_alloc_roll_out_templates, rq,
                 rollout_on_answer, task);
    nm_unref(rq);
}

void task_rollout_request(struct task_runner *task, const char *kind, bool is_restored,
                          uint64_t index)
{
    _cleanup_free_ char *type = nm_asprintf("%s Changed", kind);

    task->changes.is_restored =
        is_restored && (task->changes.is_restored || !task->changes.wants_rollout);
    task->changes.index = NM_MAX(task->changes.wants_rollout ? task->changes.index : 0,
                                 index ? index : CHANGE_INDEX_UNKNOWN);
    task->changes.wants_rollout = true;
    task_runner_save(task);
    task_runner_message(
        task, type,
        is_restored
            ? "The data has changed back to the version with which the task started"
            : "The data has changed. The task keeps the previous "
              "data until a deployment replaces the allocation");
    /* Cancel a request in progress: its answer may not cover this change. */
    task_rollout_stop(task);
    task_rollout_send(task);
}

void task_rollout_stop(struct task_runner *task)
{
    env_timer_cancel(task->alloc->client->env, &task->changes.rollout_retry);
    if (task->changes.rollout_call)
        rpc_call_cancel(nm_take(&task->changes.rollout_call));
}

/* ---- digests ----------------------------------------------------------------------- */

/* Returns the position of a digest in task->changes.digests, or NULL. That text consists
 * of items " <kind><index>=<digest>". */
static char *digest_find(const struct task_runner *task, enum task_digest kind,
                         uint32_t index)
{
    _cleanup_free_ char *key = nm_asprintf(" %c%u=", kind, index);
    char *at = task->changes.digests ? nm_find_text(task->changes.digests, key) : NULL;

    return at && strlen(at + strlen(key)) >= TASK_DIGEST_LEN ? at + strlen(key) : NULL;
}

bool task_digest_equals(const struct task_runner *task, enum task_digest kind,
                        uint32_t index, const char *hex)
{
    const char *at = digest_find(task, kind, index);

    return at && strncmp(at, hex, TASK_DIGEST_LEN) == 0;
}

void task_digest_set(struct task_runner *task, enum task_digest kind, uint32_t index,
                     const char *hex)
{
    char *at = digest_find(task, kind, index), *old = task->changes.digests;

    assert(strlen(hex) >= TASK_DIGEST_LEN);
    if (at) {
        memcpy(at, hex, TASK_DIGEST_LEN);
        return;
    }
    task->changes.digests =
        nm_asprintf("%s %c%u=%.*s", nm_s(old), kind, index, TASK_DIGEST_LEN, hex);
    free(old);
}

bool hook_artifacts_can_change(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++)
        if (!nm_empty(NM_AT(nm_task_artifact, task->task->artifacts, i)->refresh))
            return true;
    return false;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Ends starts that hang in the OCI runtime. A job can make the runtime wait without end,
 * for example for a pipe. The engine then answers no request about the container. */
#include "common/engine/exec_input.h"
#include "common/task/connector.h"

/* A start that takes its usual time completes, and the task then gets its stop signal. */
#define STOP_GRACE_NS 3000000000LL

static int start_guard_poll(void *ref)
{
    struct start_guard *guard = ref;
    int64_t now_ns = exec_now_ns();

    if (!guard->stop_ns && engine_poll_task(guard->task))
        guard->stop_ns = now_ns;
    if (!guard->has_killed &&
        ((guard->stop_ns && now_ns > guard->stop_ns + STOP_GRACE_NS) ||
         (guard->deadline_ns && now_ns > guard->deadline_ns)))
        guard->has_killed =
            connector_wait(connector_start("--kill-start", guard->task->id, -1));
    return 0;
}

struct nomad_http_request start_guard_request(struct start_guard *guard,
                                              struct nomad_task *task, bool is_trusted,
                                              const char *method)
{
    int64_t limit_ns = engine_get_timeout(task->instance).ns / 4 * 3;

    *guard =
        (struct start_guard){ .task = task,
                              .deadline_ns = is_trusted ? 0 : exec_now_ns() + limit_ns };
    return (struct nomad_http_request){ .method = method,
                                        .poll = start_guard_poll,
                                        .ref = guard };
}

void engine_start_probe(struct nomad_task *task, const char *id, struct http_answer *ret)
{
    struct start_guard guard;

    (void)engine_request_limited(task, task->instance,
                                 start_guard_request(&guard, task, false, "POST"), NULL,
                                 ret, "/containers/%s/start", id);
}

int start_guard_fail(const struct start_guard *guard)
{
    if (guard->stop_ns)
        return nomad_fail(guard->task, -ECANCELED, "the task was stopped");
    return nomad_fail(
        guard->task, -EIO,
        "the OCI runtime did not create the container in time. Check that no "
        "mount is a pipe or hangs, or list \"%s\" in old_runtime_namespaces "
        "of the agent's plugin",
        guard->task->ns);
}

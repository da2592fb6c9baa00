/* SPDX-License-Identifier: Apache-2.0 */
/* Decides before each start whether a task is denied the metadata services of clouds, and
 * lets the launcher prepare the control groups for this (executor/isolation/metadata.h).
 *
 * If the node cannot enforce the denial, the task fails. Only on a machine that is known
 * to be outside of a cloud, the task starts with a warning. */
#include "client/hooks/hook_metadata.h"

#include "client/network/network.h"
#include "client/state/protected_ports.h"
#include "plugin/facts.h"

static bool task_is_isolated(const struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct plugin *driver = task_driver(task);
    const char *isolation = driver ? plugin_fact(driver, FACT_ISOLATION) : "";

    if (nm_streq(isolation, "none") || nm_streq(isolation, "elsewhere"))
        return false;
    /* A driver that has not described itself yet could isolate the task. */
    if (!driver || !plugin_is_described(driver))
        return true;
    /* Such a driver can isolate tasks although their paths are those of the node. */
    if (plugin_setting(driver, "hardened", NULL, arena))
        return true;
    return plugin_driver_isolation(driver) != NOMAD_FS_NONE &&
           !(plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE);
}

bool hook_metadata_needs_groups(const struct task_runner *task)
{
    return !client_allows_metadata(task->alloc->client, task->alloc->alloc->namespace) &&
           task_is_isolated(task);
}

void hook_metadata_create_groups(const struct task_runner *task, launcher_cb *cb,
                                 void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct client *client = task->alloc->client;
    nm_ints ports = protected_ports_list(client, arena);
    nm_ints apis =
        protected_ports_list_apis(client, task->alloc->alloc->namespace, arena);
    int64_t *all = NM_GET_N(arena, ports.n + apis.n + 1, int64_t);

    for (uint32_t i = 0; i < ports.n; i++)
        all[i] = ports.v[i];
    for (uint32_t i = 0; i < apis.n; i++)
        all[ports.n + i] = -apis.v[i]; /* see metadata_create_groups() */
    launcher_create_metadata_groups(client->launcher, all, ports.n + apis.n, cb, arg);
}

/* Returns true if the launcher has exited, and so has not reported a lack of support. */
static bool answer_is_lost(const struct launcher_answer *answer)
{
    return answer->code == -EPIPE || answer->code == -ECANCELED;
}

bool hook_metadata_refuses(const struct task_runner *task,
                           const struct launcher_answer *answer, struct nm_error *reterr)
{
    if (answer->code >= 0)
        return false;
    nm_fail(reterr, answer->code,
            "the node cannot deny metadata services to this task: %s. The operator "
            "can allow them with the client's option \"metadata.namespaces\"",
            nm_empty(answer->error) ? nm_code_text(answer->code) : answer->error);
    return !answer_is_lost(answer) && task->alloc->client->cloud != CLOUD_NONE;
}

static void task_emit_warning(struct task_runner *task, const struct nm_error *error)
{
    struct nm_task_event *event = task_event_new("Task hook message");

    task_event_message(event, error->what);
    task_runner_emit(task, event);
}

static void hook_metadata_on_ready(const struct launcher_answer *answer, void *arg)
{
    struct task_runner *task = arg;
    struct nm_error error = { 0 };
    bool fails = hook_metadata_refuses(task, answer, &error) || answer_is_lost(answer);

    task->denies_metadata = answer->code == 0;
    if (answer->code < 0 && !fails)
        task_emit_warning(task, &error);
    task_runner_hook_end(task, fails ? &error : NULL);
    task_runner_request_end(task);
}

static void hook_metadata_on_ports(const struct launcher_answer *answer, void *arg)
{
    struct task_runner *task = arg;
    const struct alloc_runner *alloc = task->alloc;
    struct nm_error error = { 0 };

    if (answer->code == -ESTALE && !alloc->detached) {
        node_ports_send(alloc->client, alloc->alloc->namespace, hook_metadata_on_ports,
                        task);
        return;
    }
    task->denies_metadata = true;
    if (answer->code < 0)
        nm_fail(
            &error, answer->code,
            "the node cannot deny the ports of other namespaces to this task: %s. The "
            "operator can allow them with the client's option \"metadata.namespaces\"",
            nm_empty(answer->error) ? nm_code_text(answer->code) : answer->error);
    /* An agent in a container can lack the permission, and must still run containers. */
    if (error.code == -ENOSYS)
        task_emit_warning(task, &error);
    task_runner_hook_end(task, error.code && error.code != -ENOSYS ? &error : NULL);
    task_runner_request_end(task);
}

static void hook_metadata_on_groups(const struct launcher_answer *answer, void *arg)
{
    struct task_runner *task = arg;
    const struct alloc_runner *alloc = task->alloc;

    if (answer->code < 0 || alloc->detached)
        hook_metadata_on_ready(answer, task);
    else
        node_ports_create_groups(alloc->client, alloc->alloc->namespace,
                                 hook_metadata_on_ports, task);
}

void hook_metadata_start(struct task_runner *task)
{
    const struct client *client = task->alloc->client;
    bool is_allowed = client_allows_metadata(client, task->alloc->alloc->namespace);

    /* The driver of such a task enforces the denial without the node's control groups. */
    task->denies_metadata = !is_allowed && task_runs_elsewhere(task);
    if (!hook_metadata_needs_groups(task)) {
        task_runner_hook_end(task, NULL);
        return;
    }
    task_runner_request_begin(task);
    hook_metadata_create_groups(task, hook_metadata_on_groups, task);
}

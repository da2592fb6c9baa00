/* SPDX-License-Identifier: Apache-2.0 */
/* Calls the functions of a task driver plugin in the worker process.
 * worker/driver_host.c has the services that drivers use; task.c is the agent's side. */
#include <unistd.h>

#include "plugin/kinds/driver.h"
#include "plugin/worker/worker.h"

#define START_ATTEMPTS_MAX 5

/* ---- tasks ------------------------------------------------------------------------- */
static void job_describe_started(struct worker_job *job,
                                 const struct nomad_network *network,
                                 struct driver_started *started)
{
    worker_task_encode_state(job->task, &job->buffer);
    started->state = (nm_bytes){ (uint32_t)job->buffer.n, job->buffer.p };
    if (!nm_empty(network->ip) || network->ports.n || network->auto_advertise) {
        started->network = true;
        started->ip = nm_s(network->ip);
        started->ports = network->ports;
        started->auto_advertise = network->auto_advertise;
    }
}

/* Calls the driver's start. The kernel refuses to mount a file that was deleted, and a
 * template can replace its file between the creation of a mount point and its use. */
static int worker_task_start(struct worker_task *task, struct nomad_network *ret_network)
{
    const struct nomad_driver *driver = &task->worker->ops.driver;

    for (int attempt = 1;; attempt++) {
        int code = driver->start(&task->t, ret_network);

        if (code >= 0 || code == -EINPROGRESS || attempt == START_ATTEMPTS_MAX ||
            !worker_task_has_replaced_mount(task))
            return code;
        if (driver->destroy)
            driver->destroy(&task->t);
        task->mount_points = (nomad_strings){ 0 };
        reason_clear();
    }
}

/* Discards the worker's record of a task after the driver could not yet determine whether
 * the task runs, so that the next recover call starts from the beginning. */
static void driver_retry_recover(struct worker_task *task)
{
    if (task->worker->ops.driver.forget)
        task->worker->ops.driver.forget(&task->t);
    worker_task_forget(task);
}

static int driver_run_start(struct worker_job *job, const struct nomad_driver *ops,
                            struct pw_task *request, struct driver_started *response)
{
    struct nomad_network network = { .size = sizeof network };
    struct worker_task *task = job->task;
    int result = worker_task_decode(task, request, false, &job->error);

    if (result >= 0 && ops->validate)
        result = ops->validate(&job->worker->instance, task->t.config);
    if (result >= 0)
        result = worker_task_start(task, &network);
    task->running = result >= 0;
    if (task->running)
        job_describe_started(job, &network, response);
    else if (result == -EINPROGRESS)
        driver_retry_recover(task);
    return result;
}

static int driver_run_prefetch(struct worker_job *job, const struct nomad_driver *ops,
                               struct pw_task *request, struct plugin_nothing *response)
{
    struct worker_task *task = job->task;
    int result = worker_task_decode(task, request, false, &job->error);

    (void)response;
    if (result >= 0 && ops->validate &&
        ops->validate(&job->worker->instance, task->t.config) < 0)
        result = -EINVAL; /* The client repeats other failures as downloads. */
    if (result >= 0 && ops->prefetch)
        result = ops->prefetch(&task->t);
    worker_task_forget(task);
    return result;
}

static int driver_run_recover(struct worker_job *job, const struct nomad_driver *ops,
                              struct pw_task *request, struct driver_started *response)
{
    struct nomad_network network = { .size = sizeof network };
    struct worker_task *task = job->task;
    int result = worker_task_decode(task, request, true, &job->error);

    /* Another version of the driver has accepted this configuration. */
    if (result < 0 && request->state.n) {
        worker_task_forget(task);
        result = job->error.code = -EAGAIN;
    }
    if (result < 0)
        return result;
    if (!ops->recover)
        return reason_set(-ENOTSUP, "the driver cannot recover tasks");
    task->t.recovered_network = &network;
    result = ops->recover(&task->t);
    task->t.recovered_network = NULL;
    task->running = result >= 0;
    if (task->running)
        job_describe_started(job, &network, response);
    else if (result == -EAGAIN)
        driver_retry_recover(task);
    return result;
}

static int driver_run_stop(struct worker_job *job, const struct nomad_driver *ops,
                           struct driver_stop_request *request,
                           struct plugin_nothing *response)
{
    (void)response;
    if (!job->task->running)
        return reason_set(-ESRCH, "the task is not running");
    return ops->stop(&job->task->t, request->timeout, request->signal);
}

static int driver_run_signal(struct worker_job *job, const struct nomad_driver *ops,
                             struct driver_signal_request *request,
                             struct plugin_nothing *response)
{
    (void)response;
    if (!job->task->running)
        return reason_set(-ESRCH, "the task is not running");
    if (!ops->signal || !(ops->flags & NOMAD_CAN_SIGNAL))
        return reason_set(-ENOTSUP, "the driver does not support signals");
    return ops->signal(&job->task->t, request->signal);
}

static int driver_run_stats(struct worker_job *job, const struct nomad_driver *ops,
                            struct driver_task_request *request,
                            struct pw_stats *response)
{
    struct nomad_stats stats = { .size = sizeof stats };
    int result;

    (void)request;
    if (!job->task->running)
        return reason_set(-ESRCH, "the task is not running");
    if (!ops->stats)
        return reason_set(-ENOTSUP, "the driver does not report resource usage");
    result = ops->stats(&job->task->t, &stats);
    pw_stats_pack(response, &stats);
    return result;
}

static int driver_run_destroy(struct worker_job *job, const struct nomad_driver *ops,
                              struct driver_task_request *request,
                              struct plugin_nothing *response)
{
    struct worker_task *task = job->task;
    struct worker *worker = job->worker;

    (void)request;
    (void)response;
    pthread_mutex_lock(&worker->lock); /* the reader thread has canceled the execs */
    while (task->execs)
        pthread_cond_wait(&worker->exec_ended, &worker->lock);
    pthread_mutex_unlock(&worker->lock);
    if (ops->destroy)
        ops->destroy(&task->t);
    task->running = false;
    worker_task_forget(task);
    return 0;
}

/* ---- commands inside tasks --------------------------------------------------------- */
static int driver_run_exec(struct worker_job *job, const struct nomad_driver *ops,
                           struct driver_exec_request *request,
                           struct nomad_exit *response)
{
    struct nomad_exec_io io = {
        .size = sizeof io,
        .command = request->command,
        .tty = request->tty,
        .timeout_ns = request->timeout_ns,
        .ref = job->stream,
        .read = stream_read,
        .write = stream_write,
        .resized = stream_resized,
        .event_fd = job->stream->event_fd,
        .exit = response,
    };

    if (!job->task->running)
        return reason_set(-ESRCH, "the task is not running");
    if (!ops->exec || !(ops->flags & NOMAD_CAN_EXEC))
        return reason_set(-ENOTSUP, "the driver cannot run commands in tasks");
    *response = (struct nomad_exit){ .size = sizeof *response };
    return stream_check_result(job->stream, ops->exec(&job->task->t, &io));
}

/* ---- the driver as a whole --------------------------------------------------------- */

static int driver_run_collect(struct worker_job *job, const struct nomad_driver *ops,
                              struct plugin_nothing *request,
                              struct plugin_nothing *response)
{
    (void)request;
    (void)response;
    ops->collect(&job->worker->instance);
    return 0;
}

static int driver_run_network(struct worker_job *job, const struct nomad_driver *ops,
                              struct driver_group *request,
                              struct driver_namespace *response)
{
    char path[4096] = "";
    int result = 0;

    if (ops->network)
        result = ops->network(&job->worker->instance, request->alloc_id,
                              nm_s(request->hostname), path, sizeof path);
    response->path = nm_arena_str(job->arena, path);
    return result;
}

static int driver_run_network_end(struct worker_job *job, const struct nomad_driver *ops,
                                  struct driver_group *request,
                                  struct plugin_nothing *response)
{
    (void)response;
    ops->network_end(&job->worker->instance, request->alloc_id);
    return 0;
}

static int driver_run_cores(struct worker_job *job, const struct nomad_driver *ops,
                            struct driver_cores *request, struct plugin_nothing *response)
{
    (void)response;
    ops->cores(&job->worker->instance, nm_s(request->shared));
    return 0;
}

/* ---- the kind ---------------------------------------------------------------------- */
static int driver_check(const struct worker *worker, struct nm_error *error)
{
    const struct nomad_driver *driver = &worker->ops.driver;

    if (!driver->fingerprint)
        return nm_fail(error, -ENOEXEC, "a driver plugin must implement fingerprint");
    if (driver->task_config && pw_schema_check(driver->task_config, error) < 0)
        return nm_error_prepend(error, "task_config");
    if (driver->task_state && pw_schema_check(driver->task_state, error) < 0)
        return nm_error_prepend(error, "task_state");
    return 0;
}

static void driver_describe(const struct worker *worker, struct nm_arena *arena,
                            struct pw_plugin *description)
{
    const struct nomad_driver *driver = &worker->ops.driver;

    description->task_config =
        driver->task_config ? pw_schema_pack(arena, driver->task_config) : NULL;
    description->task_state =
        driver->task_state ? pw_schema_pack(arena, driver->task_state) : NULL;
    description->driver_flags = driver->flags;
    description->for_programs = worker->plugin.become != NULL;
    description->isolation = driver->isolation;
    /* The worker calls these functions as a part of other calls. */
    operations_add(arena, &description->ops, "validate", driver->validate);
    operations_add(arena, &description->ops, "forget", driver->forget);
    operations_add(arena, &description->ops, "migrate", driver->migrate);
}

static void driver_end(struct worker *worker)
{
    while (worker->tasks) {
        if (worker->ops.driver.forget)
            worker->ops.driver.forget(&worker->tasks->t);
        worker_task_unref(worker->tasks);
    }
}

#define KIND driver
#define KIND_TABLE "plugin/kinds/driver.tbl.h"
#define KIND_HOOKS                                                                       \
    .check = driver_check, .describe = driver_describe, .begin = driver_host_fill,       \
    .end = driver_end
#include "plugin/kinds/define.h"

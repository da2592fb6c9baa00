/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the worker's table of tasks, and encodes and decodes their saved state. */
#include "plugin/worker/worker.h"

struct worker_task *worker_task_find(struct worker *worker, const char *id)
{
    struct worker_task *task;

    pthread_mutex_lock(&worker->lock);
    for (task = worker->tasks; task && strcmp(task->t.id, id) != 0; task = task->next)
        ;
    if (task)
        task->refs++;
    pthread_mutex_unlock(&worker->lock);
    return task;
}

static void task_free(struct worker_task *task)
{
    for (int i = 0; i < 2; i++)
        nm_rotate_free(task->log[i]);
    pthread_mutex_destroy(&task->log_lock);
    nm_arena_unref(task->arena);
    free(task);
}

void worker_task_forget(struct worker_task *task)
{
    struct worker_task **at;

    pthread_mutex_lock(&task->worker->lock);
    for (at = &task->worker->tasks; *at && *at != task; at = &(*at)->next)
        ;
    if (*at) {
        *at = task->next;
        task->refs--;
    }
    pthread_mutex_unlock(&task->worker->lock);
}

void worker_task_unref(struct worker_task *task)
{
    struct worker *worker = task->worker;
    struct worker_task **at;
    bool last;

    pthread_mutex_lock(&worker->lock);
    last = --task->refs == 0;
    for (at = &worker->tasks; last && *at; at = &(*at)->next)
        if (*at == task) { /* still in the table only when the worker is exiting */
            *at = task->next;
            break;
        }
    pthread_mutex_unlock(&worker->lock);
    if (!last)
        return;
    if (task->strand)
        strand_free(task->strand);
    task_free(task);
}

/* Fills the struct that the driver sees from a message. */
static void task_set_options(struct worker_task *task, const struct pw_task *m)
{
    struct nomad_task *d = &task->t;
    const char **env = NM_GET_N(task->arena, m->env.n + 1, const char *);

    memcpy(env, m->env.v, m->env.n * sizeof *env);
    *d = (struct nomad_task){
        .size = sizeof *d,
        .ref = NOMAD_REF_TASK,
        .host = &task->worker->host,
        .instance = &task->worker->instance,
        .id = m->id,
        .alloc_id = m->alloc_id,
        .alloc_name = m->alloc_name,
        .name = m->name,
        .job_id = m->job_id,
        .job_name = m->job_name,
        .group = m->group,
        .ns = m->ns,
        .node_id = m->node_id,
        .node_name = m->node_name,
        .user = m->user,
        .alloc_dir = m->alloc_dir,
        .task_dir = m->task_dir,
        .local_dir = m->local_dir,
        .secrets_dir = m->secrets_dir,
        .shared_dir = m->shared_dir,
        .env = env,
        .meta = m->meta,
        .resources = m->resources,
        .ports = { m->ports.n, m->ports.v },
        .mounts = { m->mounts.n, m->mounts.v },
        .devices = { m->devices.n, m->devices.v },
        .network = m->network,
        .kill_timeout = m->kill_timeout,
        .kill_signal = m->kill_signal,
        .device_env = m->device_env,
        .updates_local_dir = m->updates_local_dir,
    };
    if (!d->resources)
        d->resources = nm_new_(&nomad_resources_schema, task->arena);
    if (!d->network)
        d->network = nm_new_(&nomad_task_network_schema, task->arena);
    ((struct nomad_resources *)(uintptr_t)d->resources)->size = sizeof *d->resources;
    ((struct nomad_task_network *)(uintptr_t)d->network)->size = sizeof *d->network;
    for (uint32_t i = 0; i < m->ports.n; i++)
        ((struct nomad_port *)m->ports.v[i])->size = sizeof(struct nomad_port);
    for (uint32_t i = 0; i < m->mounts.n; i++)
        ((struct nomad_mount *)m->mounts.v[i])->size = sizeof(struct nomad_mount);
    for (uint32_t i = 0; i < m->devices.n; i++)
        ((struct nomad_device_file *)m->devices.v[i])->size =
            sizeof(struct nomad_device_file);
    task->log_dir = (char *)(uintptr_t)m->log_dir;
    task->log_disabled = m->log_disabled;
    task->log_files_max = m->log_files_max;
    task->log_file_bytes = m->log_file_bytes;
}

/* ---- the saved state --------------------------------------------------------------- */
/* A state of version 0 is stored without a prefix. Other versions begin with the byte
 * STATE_MARK, which never starts a MessagePack value, followed by the version. */
#define STATE_MARK 0xc1

void worker_task_encode_state(const struct worker_task *task, struct nm_buf *out)
{
    const struct nomad_driver *driver = &task->worker->ops.driver;

    if (!driver->task_state)
        return;
    if (driver->state_version) {
        nm_buf_putc(out, STATE_MARK);
        nm_buf_put(out, &driver->state_version, sizeof driver->state_version);
    }
    nm_msgpack_encode(driver->task_state, task->t.state, out);
}

/* Converts a state of another version into the task's state, which already has its
 * defaults. */
static int task_migrate_state(struct worker_task *task, uint32_t version,
                              const uint8_t *data, size_t size, struct nm_error *error)
{
    const struct nomad_driver *driver = &task->worker->ops.driver;
    struct nm_buf json = { 0 };
    struct nm_value *value;
    int r;

    if (version > driver->state_version)
        return nm_fail(error, -ENOTSUP,
                       "the saved task state has version %u, but this driver supports "
                       "only versions up to %u",
                       version, driver->state_version);
    if (!driver->migrate)
        return nm_fail(error, -ENOTSUP,
                       "the saved task state has version %u, which this driver cannot "
                       "convert to version %u",
                       version, driver->state_version);
    r = nm_msgpack_value(data, size, task->arena, &value, NULL, error);
    if (r < 0)
        return r;
    nm_value_to_json(value, &json);
    r = driver->migrate(&task->t, version, nm_buf_cstr(&json));
    nm_buf_done(&json);
    return r < 0 ? nm_fail(error, r, "%s", *reason_get() ? reason_get() : nm_code_text(r))
                 : 0;
}

static void task_set_state_defaults(struct worker_task *task)
{
    const struct nomad_schema *schema = task->worker->ops.driver.task_state;

    if (pw_config_decode(schema, NULL, task->arena, &task->t.state, NM_UNREAD) < 0)
        task->t.state = nm_new_(schema, task->arena);
}

/* Decodes a saved state, and adds defaults for missing members. If the state is
 * unreadable or comes from a newer driver, the task is not lost: the driver searches for
 * the task by its ID, as after an interrupted start. */
static void task_decode_state(struct worker_task *task, const struct pw_task *m)
{
    const struct nomad_driver *driver = &task->worker->ops.driver;
    const uint8_t *p = m->state.p;
    size_t n = m->state.n;
    uint32_t version = 0;
    struct nm_error error = { 0 };
    char text[1200];
    int r;

    if (!driver->task_state)
        return;
    task_set_state_defaults(task);
    if (!n)
        return;
    if (n > 1 + sizeof version && p[0] == STATE_MARK) {
        memcpy(&version, p + 1, sizeof version);
        p += 1 + sizeof version;
        n -= 1 + sizeof version;
    }
    r = version == driver->state_version
            ? nm_msgpack_decode(driver->task_state, task->t.state, p, n, task->arena,
                                &error)
            : task_migrate_state(task, version, p, n, &error);
    reason_clear();
    if (r >= 0)
        return;
    snprintf(text, sizeof text,
             "The saved state of the task is not compatible with this version of the "
             "driver (state%s%s: %s). The driver searches for the task by its ID",
             *error.where ? "." : "", error.where, error.what);
    worker_send(task->worker, PW_EVENT, 0, &pw_line_schema,
                &(struct pw_line){ .task = task->t.id, .text = text });
    task_set_state_defaults(task);
}

int worker_task_decode(struct worker_task *task, const struct pw_task *m,
                       bool is_recovery, struct nm_error *error)
{
    const struct nomad_driver *driver = &task->worker->ops.driver;
    void *config = NULL;
    int r = driver->task_config ? job_config(driver->task_config, &m->config, is_recovery,
                                             task->arena, &config, error)
                                : 0;

    if (r < 0)
        return r;
    task->t.config = config;
    task_decode_state(task, m);
    return 0;
}

struct worker_task *worker_task_new(struct worker *worker, const struct pw_task *task,
                                    struct nm_arena *arena)
{
    struct worker_task *worker_task = nm_alloc(sizeof *worker_task);

    worker_task->worker = worker;
    worker_task->arena = nm_arena_ref(arena);
    worker_task->refs = 2; /* for the table and for the caller */
    pthread_mutex_init(&worker_task->log_lock, NULL);
    task_set_options(worker_task, task);
    /* A job can let the starts of all its tasks hang. Other calls must still run. */
    worker_task->strand = strand_new_with_thread(worker->strands);
    pthread_mutex_lock(&worker->lock);
    worker_task->next = worker->tasks;
    worker->tasks = worker_task;
    pthread_mutex_unlock(&worker->lock);
    return worker_task;
}

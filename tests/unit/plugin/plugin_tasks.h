/* SPDX-License-Identifier: Apache-2.0 */
/* Creates tasks of drivers, and records their events. */
#ifndef PLUGIN_TASKS_H
#define PLUGIN_TASKS_H

#include "plugin_world.h"

/* each test uses only some of these functions */
#pragma GCC diagnostic ignored "-Wunused-function"

struct task_record {
    struct world *world;
    bool done, exited, lost, end;
    struct nm_error e;
    struct nomad_exit exit;
    char state[4096], out[256], event[256], ip[64];
    int events;
    size_t state_n;
};

static void on_exited(const struct nomad_exit *exit, void *arg)
{
    struct task_record *record = arg;

    assert_false(record->exited);
    record->exited = true;
    record->exit = *exit;
}

static void on_event(const char *message, void *arg)
{
    struct task_record *record = arg;

    snprintf(record->event, sizeof record->event, "%s", message);
    record->events++;
}

static void on_state(const void *data, size_t size, void *arg)
{
    struct task_record *record = arg;

    assert_true(size <= sizeof record->state);
    memcpy(record->state, data, size);
    record->state_n = size;
}

static void on_lost(const char *why, void *arg)
{
    struct task_record *record = arg;

    record->lost = true;
    snprintf(record->e.what, sizeof record->e.what, "%s", why);
}

static void record_result(struct task_record *record, const struct nm_error *error)
{
    record->e = error ? *error : (struct nm_error){ 0 };
    record->done = true;
}

static void on_done(const struct nm_error *error, void *arg)
{
    record_result(arg, error);
}

static void on_start(const struct nm_error *error, const struct nomad_network *network,
                     void *arg)
{
    struct task_record *record = arg;

    if (network)
        snprintf(record->ip, sizeof record->ip, "%s", network->ip);
    record_result(record, error);
}

static void on_stats(const struct nm_error *error, const struct nomad_stats *st,
                     void *arg)
{
    if (!error)
        assert_true(st->at_ns > 0);
    record_result(arg, error);
}

static struct driver_task *task_new_in(struct task_record *record, struct world *world,
                                       const char *driver, const char *ns, const char *id,
                                       const char *json)
{
    struct nm_arena *arena = nm_arena_new();
    struct driver_task_events ev = { on_exited, on_event, on_state, on_lost,
                                     .arg = record };
    static const char *const env[] = { "A=b", "PATH=/usr/bin:/bin", NULL };
    char own_id[64],
        /* unique IDs, because control groups of other tests exist at the same time */
        own_alloc[32];
    struct driver_task_options options = { .id = own_id,
                                           .alloc_id = own_alloc,
                                           .name = "web",
                                           .ns = ns,
                                           .env = env,
                                           .task_dir = "a1/web",
                                           .alloc_dir = "a1",
                                           .log_dir = "a1/alloc/logs",
                                           .kill_timeout = { 100 * NM_MILLISECOND } };
    struct nm_value *value;
    struct driver_task *task;
    char path[256];

    memset(record, 0, sizeof *record);
    record->world = world;
    snprintf(own_id, sizeof own_id, "%s-%d", id, (int)getpid());
    snprintf(own_alloc, sizeof own_alloc, "a1-%d", (int)getpid());
    for (const char *const *d =
             (const char *const[]){ "a1", "a1/web", "a1/alloc", "a1/alloc/logs", NULL };
         *d; d++) {
        snprintf(path, sizeof path, "%s/%s", world->alloc, *d);
        mkdir(path, 0755);
    }
    assert_int_equal(nm_value_from_json(arena, json, strlen(json), &value, NM_UNREAD), 0);
    options.config = value;
    task = driver_task_new(plugins_find(world->plugins, NOMAD_DRIVER, driver), &options,
                           &ev);
    nm_arena_unref(arena);
    return task;
}

static struct driver_task *task_new(struct task_record *record, struct world *world,
                                    const char *driver, const char *id, const char *json)
{
    return task_new_in(record, world, driver, NULL, id, json);
}

static void wait_done(struct task_record *record)
{
    world_until(record->world, &record->done);
    record->done = false;
}

static void on_output(int stream, const void *data, size_t size, void *arg)
{
    struct task_record *record = arg;

    assert_true(stream == NOMAD_STDOUT || stream == NOMAD_STDERR);
    assert_true(strlen(record->out) + size < sizeof record->out);
    strncat(record->out, data, size);
}

static void on_end(const struct nm_error *error, const struct nomad_exit *exit, void *arg)
{
    struct task_record *record = arg;

    if (exit)
        record->exit = *exit;
    record->e = error ? *error : (struct nm_error){ 0 };
    record->end = true;
}

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Removes supervisors without a task (sweep.h). The folder of a supervisor is named
 * "<driver id>.<n>", and a driver ID begins with the ID of its allocation. */
#include "base/text/strings.h"
#include "client/network/network.h"
#include "client/task/sweep.h"
#include "client/task/task_run_state.h"

#include <dirent.h>

#include "base/logging/log.h"

#define SWEEP_LOG "client"
/* With a short gc_interval, these requests could arrive faster than the launcher serves
 * them, and no task would start. */
#define WEIGHTS_INTERVAL_MIN_NS NM_SECOND

struct client_sweep {
    struct nm_timer timer;
    nomad_strings unclaimed; /* supervisors without a task in the last sweep */
    struct nm_arena *arena;  /* owns unclaimed */
    int64_t weights_due_ns;  /* monotonic */
};

/* Returns true if a task that is not dead uses the supervisor of this name. */
static bool supervisor_is_claimed(const struct client *client, const char *name)
{
    const char *dot = strrchr(name, '.');
    char alloc_id[NM_UUID_LEN + 1];
    const struct alloc_runner *alloc;

    snprintf(alloc_id, sizeof alloc_id, "%s", name);
    alloc = nm_map_get(client->allocs, alloc_id);
    for (size_t i = 0; alloc && dot && i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        size_t n = (size_t)(dot - name);

        if (!task_runner_is_dead(task) && task->run->driver_id &&
            strlen(task->run->driver_id) == n && !memcmp(name, task->run->driver_id, n))
            return true;
    }
    return false;
}

static void sweep_on_removed(const struct launcher_answer *answer, void *arg)
{
    _cleanup_free_ char *id = arg;

    if (answer->code < 0)
        log_warn(SWEEP_LOG,
                 "a task without an allocation could not be "
                 "stopped",
                 "supervisor", id, "reason", answer->error, NULL);
    else
        log_info(SWEEP_LOG,
                 "stopped a task without an "
                 "allocation",
                 "supervisor", id, NULL);
}

/* Calls fn for each supervisor that belongs to an allocation. */
static void sweep_for_each_supervisor(struct client *client,
                                      void (*fn)(struct client *client, const char *name,
                                                 void *arg),
                                      void *arg)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/executor", nm_s(client->o.plugins.data_dir));
    DIR *dir = opendir(path);
    char alloc_id[NM_UUID_LEN + 1];

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        snprintf(alloc_id, sizeof alloc_id, "%s", entry->d_name);
        if (nm_is_uuid(alloc_id) && entry->d_name[NM_UUID_LEN] == '-')
            fn(client, entry->d_name, arg);
    }
    if (dir)
        closedir(dir);
}

static void sweep_add_unclaimed(struct client *client, const char *name, void *arg)
{
    nomad_strings *seen = arg;

    if (!supervisor_is_claimed(client, name))
        nm_strings_push(client->sweep->arena, seen, name);
}

/* Removes supervisors that had no task in two consecutive sweeps. One sweep is not
 * enough, because a task that is just terminating removes its supervisor itself. The
 * first sweep, at the start of the agent, removes them immediately. */
static void sweep_run(void *arg)
{
    struct client *client = arg;
    struct nm_arena *before = client->sweep->arena;
    nomad_strings old = client->sweep->unclaimed, now = { 0 };
    bool first = !before;

    client->sweep->arena = nm_arena_new();
    sweep_for_each_supervisor(client, sweep_add_unclaimed, &now);
    for (uint32_t i = 0; i < now.n; i++)
        if (first || nm_strings_has(&old, now.v[i]))
            launcher_clean(client->launcher, now.v[i], sweep_on_removed,
                           nm_strdup(now.v[i]));
    client->sweep->unclaimed = now;
    nm_arena_free(before);
    if (!first && env_mono(client->env) >= client->sweep->weights_due_ns) {
        client->sweep->weights_due_ns = env_mono(client->env) + WEIGHTS_INTERVAL_MIN_NS;
        node_ports_restore_weights(client);
    }
    env_timer(client->env, &client->sweep->timer, client->o.gc_interval_ns, sweep_run,
              client);
}

void client_sweep(struct client *client)
{
    client->sweep = nm_alloc(sizeof *client->sweep);
    sweep_run(client);
}

void client_sweep_stop(struct client *client)
{
    if (!client->sweep)
        return;
    env_timer_cancel(client->env, &client->sweep->timer);
    nm_arena_free(client->sweep->arena);
    free(nm_take(&client->sweep));
}

/* ---- one task ---------------------------------------------------------------------- */
struct task_sweep {
    const char *id;
    size_t waiting;
    void (*fn)(void *arg);
    void *arg;
};

static void task_sweep_finish_one(struct task_sweep *sweep)
{
    if (--sweep->waiting)
        return;
    sweep->fn(sweep->arg);
    free(sweep);
}

static void task_sweep_on_removed(const struct launcher_answer *answer, void *arg)
{
    if (answer->code < 0)
        log_warn(SWEEP_LOG, "a task without a driver could not be stopped", "reason",
                 answer->error, NULL);
    task_sweep_finish_one(arg);
}

static void task_sweep_remove_supervisor(struct client *client, const char *name,
                                         void *arg)
{
    struct task_sweep *sweep = arg;
    size_t n = strlen(sweep->id);

    if (strncmp(name, sweep->id, n) != 0 || name[n] != '.')
        return;
    sweep->waiting++;
    launcher_clean(client->launcher, name, task_sweep_on_removed, sweep);
}

static void task_sweep_on_deferred(void *arg)
{
    task_sweep_finish_one(arg);
}

void client_sweep_task(struct client *client, const char *driver_id,
                       void (*fn)(void *arg), void *arg)
{
    struct task_sweep *sweep = nm_alloc(sizeof *sweep);

    *sweep = (struct task_sweep){ driver_id, 1, fn, arg };
    sweep_for_each_supervisor(client, task_sweep_remove_supervisor, sweep);
    sweep->id = NULL; /* the string belongs to the task, which may be freed */
    client->env->defer(client->env, task_sweep_on_deferred, sweep);
}

static void task_claim_supervisor(struct client *client, const char *name, void *arg)
{
    struct task_runner *task = arg;
    _cleanup_free_ char *prefix =
        nm_asprintf("%s-%s-", task->alloc->id, task->task->name);
    const char *dot = strrchr(name, '.');

    (void)client;
    /* The name of another task can begin with this task's name and "-". */
    if (!task->run->driver_id && dot && nm_has_prefix(name, prefix) &&
        !strchr(name + strlen(prefix), '-'))
        task->run->driver_id = nm_asprintf("%.*s", (int)(dot - name), name);
}

void client_sweep_find_driver_id(struct task_runner *task)
{
    sweep_for_each_supervisor(task->alloc->client, task_claim_supervisor, task);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the plugins by one task driver, whose processes are entries of the record.
 * They take a random time to start, to work and to stop, and outlive their agent.
 *
 * Handles and calls stay in the arena of the world, so that late events can find out that
 * they are obsolete. */
#include "replaced.h"

struct plugin {
    struct plugins *plugins;
};

struct plugins {
    struct plugin driver;
    struct machine *machine;
    struct plugins_events events;
    bool is_closed;
};

struct driver_task {
    struct plugins *plugins;
    struct driver_task_events events;
    struct process *process;   /* part of the record after its start */
    driver_start_cb *on_start; /* NULL unless a start is in progress */
    void *start_arg;
    nm_list stops; /* struct driver_call: answered when the process ends */
    bool is_freed;
};

struct driver_call {
    struct driver_task *task;
    int code;
    driver_cb *done;
    void *arg;
};

/* ---- the plugin -------------------------------------------------------------------- */

static void plugins_report_ready(void *arg)
{
    struct plugins *plugins = arg;

    if (plugins->is_closed)
        return;
    plugins->events.fingerprint(&plugins->driver, &(nomad_map){ 0 }, NOMAD_HEALTHY,
                                "Healthy", plugins->events.arg);
    plugins->events.settled(plugins->events.arg);
}

int REPLACED(plugins_new)(const struct plugins_options *options,
                          const struct plugins_events *events, struct plugins **ret,
                          struct nm_error *reterr)
{
    struct plugins *plugins = NM_GET(world.arena, struct plugins);

    plugins->driver.plugins = plugins;
    plugins->machine = options->launcher->machine;
    plugins->events = *events;
    *ret = plugins->machine->plugins = plugins;
    world_after(random_delay(1, 300), plugins_report_ready, plugins);
    return 0;
}

void REPLACED(plugins_close)(struct plugins *plugins, void (*done)(void *arg), void *arg)
{
    plugins->is_closed = true;
    world_after(0, done, arg);
}

struct plugin *REPLACED(plugins_find)(struct plugins *plugins, int kind, const char *name)
{
    return kind == NOMAD_DRIVER ? &plugins->driver : NULL;
}

bool REPLACED(plugins_info)(const struct plugins *plugins, size_t index,
                            struct plugin_info *ret)
{
    return false;
}

struct plugin *REPLACED(plugins_configured)(struct plugins *plugins, int kind,
                                            size_t index)
{
    return NULL;
}

struct plugin *REPLACED(plugins_of_kind)(struct plugins *plugins, int kind, size_t index)
{
    return NULL;
}

nomad_strings REPLACED(plugins_list_api_ports)(struct plugins *plugins,
                                               struct nm_arena *arena)
{
    return (nomad_strings){ 0 };
}

nomad_strings REPLACED(plugins_list_local_ports)(struct plugins *plugins,
                                                 struct nm_arena *arena)
{
    return (nomad_strings){ 0 };
}

void REPLACED(plugins_set_ineligible)(struct plugins *plugins, bool node_is_ineligible) {}

int REPLACED(plugin_kind)(const struct plugin *plugin)
{
    return NOMAD_DRIVER;
}

const char *REPLACED(plugin_name)(const struct plugin *plugin)
{
    return "sim";
}

bool REPLACED(plugin_is_described)(const struct plugin *plugin)
{
    return true;
}

int REPLACED(plugin_check_config)(struct plugin *plugin, const struct nm_value *config,
                                  struct nm_arena *arena, struct nm_error *reterr)
{
    return 0;
}

const char *REPLACED(plugin_fact)(const struct plugin *plugin, enum plugin_fact fact)
{
    return "";
}

uint32_t REPLACED(plugin_driver_flags)(const struct plugin *plugin)
{
    return 0;
}

uint32_t REPLACED(plugin_driver_isolation)(const struct plugin *plugin)
{
    return NOMAD_FS_IMAGE;
}

bool REPLACED(plugin_driver_is_supervised)(const struct plugin *plugin)
{
    return false;
}

bool REPLACED(plugin_driver_hides)(const struct plugin *plugin, const char *path)
{
    return true;
}

bool REPLACED(plugin_driver_sets_cores)(const struct plugin *plugin)
{
    return false;
}

void REPLACED(driver_set_cores)(struct plugin *plugin, const char *shared) {}

bool REPLACED(plugin_driver_prefetches)(const struct plugin *plugin)
{
    return true;
}

/* ---- answers ----------------------------------------------------------------------- */

static bool handle_is_open(const struct driver_task *task)
{
    return !task->is_freed && !task->plugins->is_closed;
}

static struct driver_call *call_new(struct driver_task *task, int code, driver_cb *done,
                                    void *arg)
{
    struct driver_call *call = NM_GET(world.arena, struct driver_call);

    *call = (struct driver_call){ task, code, done, arg };
    return call;
}

static void call_answer(void *arg)
{
    struct driver_call *call = arg;
    struct nm_error error = { 0 };

    if (call->code)
        nm_fail(&error, call->code, "the driver has failed");
    if (handle_is_open(call->task))
        call->done(call->code ? &error : NULL, call->arg);
}

static void handle_report_exit(void *arg)
{
    struct driver_task *task = arg;
    struct nomad_exit exit = { .size = sizeof exit, .code = task->process->exit_code };

    exit.interrupted = task->process->is_interrupted;
    for (uint32_t i = 0; i < task->stops.n; i++)
        call_answer(task->stops.v[i]);
    if (handle_is_open(task))
        task->events.exited(&exit, task->events.arg);
}

static void handle_answer_start(void *arg)
{
    struct driver_task *task = arg;
    driver_start_cb *done = task->on_start;
    struct nm_error error = { 0 };

    if (!done || !handle_is_open(task))
        return;
    task->on_start = NULL;
    if (task->process->started_at)
        task->events.state("started", strlen("started"), task->events.arg);
    else
        nm_fail(&error, -EAGAIN, "the task was not started");
    done(error.code ? &error : NULL, NULL, task->start_arg);
}

/* ---- processes --------------------------------------------------------------------- */

static struct alloc_runner *process_get_alloc_runner(const struct process *process)
{
    struct client *client = process->machine->client;

    return client ? client_alloc(client, process->alloc_id) : NULL;
}

const struct nm_alloc *process_get_alloc(const struct process *process)
{
    const struct alloc_runner *alloc = process_get_alloc_runner(process);

    return alloc ? alloc->alloc : NULL;
}

bool process_has_timed_out(const struct process *process)
{
    return process_get_alloc_runner(process)->timed_out;
}

bool process_has_event(const struct process *process, const char *type)
{
    const struct task_runner *task =
        alloc_runner_task(process_get_alloc_runner(process), process->task);

    for (size_t i = 0; i < task->events_n; i++)
        if (nm_streq(task->events[i]->type, type))
            return true;
    return false;
}

void process_end(struct process *process, enum outcome outcome)
{
    static const char *const verbs[] = { [OUTCOME_SUCCEEDED] = "succeeds",
                                         [OUTCOME_FAILED] = "fails",
                                         [OUTCOME_KILLED] = "is killed" };

    if (process->ended_at)
        return;
    trace("%s %s", process->name, verbs[outcome]);
    process->ended_at = world_now();
    process->outcome = outcome;
    /* Many programs exit with 0 after a signal, although their work is incomplete. */
    process->exit_code =
        outcome == OUTCOME_FAILED || (outcome == OUTCOME_KILLED && random_chance(0.5));
    if (outcome == OUTCOME_SUCCEEDED && process->is_main)
        machine_write(process->machine, process->alloc_id, "main/local/nomad-result",
                      process->name);
    world_after(2 * NM_MILLISECOND, handle_report_exit, process->handle);
}

static void process_on_work_done(void *arg)
{
    struct process *process = arg;

    if (!process->signaled_at)
        process_end(process, OUTCOME_SUCCEEDED);
}

static void process_on_failure(void *arg)
{
    process_end(arg, OUTCOME_FAILED);
}

static void process_on_stopped(void *arg)
{
    process_end(arg, OUTCOME_KILLED);
}

static void process_schedule_end(struct process *process)
{
    bool is_short =
        nm_streq(process->task, "prestart") || nm_streq(process->task, "poststop");
    int longest_ms = 2000;

    if (!is_short && !world.is_settling)
        longest_ms = random_chance(0.3) ? 30000 : 5000;
    if (process->is_main && release_is_broken(process->release))
        world_after(random_delay(0, 900), process_on_failure, process);
    else if (random_chance(world.failure_rate / (process->is_main ? 1 : 8)))
        world_after(random_delay(0, longest_ms), process_on_failure, process);
    else if (is_short || (process->is_main && job_is_batch(process->version->job)))
        world_after(random_delay(0, longest_ms), process_on_work_done, process);
}

static void process_start(struct process *process)
{
    struct machine *machine = process->machine;

    process->name =
        TEXT("p%u:%s.%s[%d]/%s@%s", ++world.process_count, process->history->id,
             process->group->name, (int)process->index, process->task, machine->name);
    process->started_at = world_now();
    if (process->is_main) {
        process->variable = machine_read(machine, process->alloc_id, "main/local/value");
        process->data = process_find(machine_read(machine, process->alloc_id, DATA_FILE));
        machine_write(machine, process->alloc_id, DATA_FILE, process->name);
    }
    trace(
        "%s starts in %.8s: version %d, release %d, %u inputs, variable '%s', data '%s'",
        process->name, process->alloc_id, (int)process->version->job->version,
        (int)process->release, process->inputs.n, nm_s(process->variable),
        process->data ? process->data->name : "");
    judge_start(process);
    process->older = world.processes;
    world.processes = process;
    process_schedule_end(process);
}

static void process_read_environment(struct process *process, const char *const *env)
{
    for (; *env; env++) {
        const char *value = strchr(*env, '=') + 1;

        if (nm_has_prefix(*env, "NOMAD_RESULT_"))
            nm_list_push(world.arena, &process->inputs, process_find(value));
        else if (nm_has_prefix(*env, "NOMAD_ALLOC_INDEX="))
            process->index = strtol(value, NULL, 10);
        else if (nm_has_prefix(*env, "RELEASE="))
            process->release = strtol(value, NULL, 10);
    }
}

/* ---- calls of the client ----------------------------------------------------------- */

struct driver_task *REPLACED(driver_task_new)(struct plugin *plugin,
                                              const struct driver_task_options *options,
                                              const struct driver_task_events *events)
{
    struct driver_task *task = NM_GET(world.arena, struct driver_task);
    struct process *process = NM_GET(world.arena, struct process);
    const struct nm_alloc *alloc;

    *task = (struct driver_task){ .plugins = plugin->plugins,
                                  .events = *events,
                                  .process = process };
    *process = (struct process){
        .machine = plugin->plugins->machine,
        .history = history_find(options->job_id),
        .task = TEXT("%s", options->name),
        .alloc_id = TEXT("%s", options->alloc_id),
        .driver_id = TEXT("%s", nm_s(options->id)),
        .is_main = nm_streq(options->name, "main"),
        .memory_mb = options->resources.memory_bytes >> 20,
        .core = options->resources.cores ? TEXT("%s", options->resources.cpuset) : "",
        .handle = task,
    };
    alloc = process_get_alloc(process);
    process->placed_at = alloc->create_time;
    process->version = history_find_version(process->history, alloc->job);
    process->group = rules_group(process->version->job, options->group);
    if (options->ports.n && process->is_main)
        process->port = NM_AT(nomad_port, options->ports, 0)->value;
    process_read_environment(process, options->env);
    return task;
}

void REPLACED(driver_task_prefetch)(struct driver_task *task, driver_cb *done, void *arg)
{
    int code = release_is_missing(task->process->release) ? -ENOENT : 0;

    world_after(random_delay(1, 2000), call_answer, call_new(task, code, done, arg));
}

static void handle_on_start_due(void *arg)
{
    struct driver_task *task = arg;

    if (!handle_is_open(task) || task->process->signaled_at)
        return;
    if (!release_is_missing(task->process->release) &&
        !random_chance(world.failure_rate / 10))
        process_start(task->process);
    world_after(random_delay(0, 100), handle_answer_start, task);
}

void REPLACED(driver_task_start)(struct driver_task *task, driver_start_cb *done,
                                 void *arg)
{
    int longest_ms = !world.is_settling && random_chance(0.2) ? 4000 : 300;

    task->on_start = done;
    task->start_arg = arg;
    world_after(random_delay(1, longest_ms), handle_on_start_due, task);
}

void REPLACED(driver_task_recover)(struct driver_task *task, const void *state,
                                   size_t size, driver_cb *done, void *arg)
{
    int code = -ENOENT;

    for (EACH_PROCESS (process)) {
        if (process->is_forgotten ||
            !nm_streq(process->driver_id, task->process->driver_id))
            continue;
        code = 0;
        task->process = process;
        process->handle = task;
        if (process->ended_at)
            world_after(2 * NM_MILLISECOND, handle_report_exit, task);
    }
    world_after(NM_MILLISECOND, call_answer, call_new(task, code, done, arg));
}

void REPLACED(driver_task_stop)(struct driver_task *task, nomad_duration timeout,
                                const char *signal, driver_cb *done, void *arg)
{
    struct driver_call *call = call_new(task, 0, done, arg);
    struct process *process = task->process;
    bool was_signaled = process->signaled_at;

    if (!was_signaled)
        process->signaled_at = world_now();
    if (!process->started_at || process->ended_at) {
        world_after(0, handle_answer_start, task);
        world_after(0, call_answer, call);
        return;
    }
    nm_list_push(world.arena, &task->stops, call);
    if (was_signaled)
        return;
    trace("%s gets the stop signal", process->name);
    judge_signal(process);
    world_after(random_chance(0.4) ? timeout.ns : random_delay(0, 1000),
                process_on_stopped, process);
}

void REPLACED(driver_task_destroy)(struct driver_task *task, driver_cb *done, void *arg)
{
    struct process *process = task->process;

    if (process->started_at && !process->ended_at)
        violation("%s is destroyed while it runs", process->name);
    process->is_collected = process->is_forgotten = true;
    world_after(random_delay(3, 100), call_answer, call_new(task, 0, done, arg));
}

struct nm_arena *REPLACED(driver_task_get_arena)(const struct driver_task *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    nm_arena_keep(world.arena, arena);
    return arena;
}

void REPLACED(driver_task_free)(struct driver_task *task)
{
    task->is_freed = true;
}

/* ---- health checks ----------------------------------------------------------------- */

struct secrets_probe {
    struct machine *machine;
    int64_t port;
    probe_cb *done; /* NULL: canceled */
    void *arg;
};

static void probe_answer(void *arg)
{
    struct secrets_probe *probe = arg;
    struct probe_result result = { .output = "" };

    for (EACH_PROCESS (process))
        if (process->machine == probe->machine && process->port == probe->port &&
            !process->ended_at)
            result.ok = !process->sick_at;
    if (probe->done)
        probe->done(&result, probe->arg);
}

struct secrets_probe *REPLACED(probe_start)(struct client *client,
                                            const struct alloc_runner *alloc,
                                            const struct nm_service_check *check,
                                            const char *ip, int64_t port, probe_cb *done,
                                            void *arg)
{
    struct secrets_probe *probe = NM_GET(world.arena, struct secrets_probe);

    *probe = (struct secrets_probe){ client->launcher->machine, port, done, arg };
    world_after(NM_MILLISECOND, probe_answer, probe);
    return probe;
}

void REPLACED(probe_cancel)(struct secrets_probe *probe)
{
    probe->done = NULL;
}

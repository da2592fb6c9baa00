/* SPDX-License-Identifier: Apache-2.0 */
/* Runs checks of type script: a command inside the task. Exit code 0 means passing, 1
 * means warning.
 *
 * When a driver releases a task, it does not report the exit of commands that still run
 * in the task. So each command has a timer of its own, and stays on the client's list
 * until it is answered or the client stops. */
#include "client/services/services.h"
#include "client/task/task.h"

#define OUTPUT_MAX 3072
/* added to the timeout of the command, for the driver's answer */
#define DRIVER_MARGIN (10 * NM_SECOND)

struct check_script {
    struct nm_list item; /* in c->scripts */
    struct client *client;
    struct services_check *check; /* NULL: the result is not needed any more */
    struct nm_timer timer;
    struct nm_buf out;
    bool is_supervised; /* the command needs no engine */
};

/* Returns the check that waits for the command, or NULL, and ends this wait. */
static struct services_check *script_take_check(struct check_script *script)
{
    env_timer_cancel(script->client->env, &script->timer);
    if (script->check)
        script->check->script = NULL;
    return nm_take(&script->check);
}

static void script_report(struct check_script *script, bool lenient, int64_t code,
                          const char *text)
{
    struct probe_result result = { .ok = code == 0 || (code == 1 && lenient),
                                   .warns = code == 1,
                                   .code = code,
                                   .output = text };
    struct services_check *check = script_take_check(script);

    if (check)
        check_set_result(&result, check);
}

static void script_report_obstacle(struct check_script *script, const char *cause)
{
    struct services_check *check = script_take_check(script);

    if (check)
        check_set_obstacle(check, cause);
}

/* Returns true if the error says nothing about the task: the driver cannot reach it or is
 * busy, its worker has exited, or its plugin is unusable. */
static bool error_is_obstacle(const struct nm_error *error)
{
    return error->code == -EAGAIN || error->code == -EPIPE ||
           error->code == -NM_ENOTFOUND;
}

static void script_free(struct check_script *script)
{
    nm_list_del(&script->item);
    env_timer_cancel(script->client->env, &script->timer);
    nm_buf_done(&script->out);
    free(script);
}

static void script_on_output(int stream, const void *data, size_t size, void *arg)
{
    struct check_script *script = arg;

    (void)stream;
    nm_buf_put(&script->out, data, NM_MIN(size, OUTPUT_MAX - script->out.n));
}

static void script_on_exit(const struct nm_error *error, const struct nomad_exit *exit,
                           void *arg)
{
    struct check_script *script = arg;
    int64_t code = !exit ? 2 : exit->signal ? 128 + exit->signal : exit->code;
    bool lenient =
        script->check && nm_streq(script->check->spec->on_update, "ignore_warnings");

    if (error && error_is_obstacle(error))
        script_report_obstacle(script, error->what);
    else
        script_report(script, lenient, code,
                      error ? error->what : nm_buf_cstr(&script->out));
    script_free(script);
}

/* An engine's driver reports a late command itself, unless the engine hangs. A supervisor
 * waits for the end of the killed command, which can hang in the kernel. */
static void script_on_timeout(void *arg)
{
    struct check_script *script = arg;

    if (script->is_supervised)
        script_report(script, false, 2, "nomad: the command did not finish in time");
    else
        script_report_obstacle(script, "the driver does not respond");
}

void script_start(struct services_check *check, struct task_runner *task)
{
    const struct nm_service_check *spec = check->resolved ? check->resolved : check->spec;
    int64_t limit = spec->timeout.ns > 0 ? spec->timeout.ns : 30 * NM_SECOND;
    struct client *client = check->registration->services->alloc->client;
    struct check_script *script = nm_alloc(sizeof *script);
    struct driver_exec_events ev = { script_on_output, script_on_exit, script };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings argv = { 0 };
    struct nm_error error = { 0 };
    struct driver_exec *exec;

    *script = (struct check_script){ .client = client, .check = check };
    nm_list_add(&client->scripts, &script->item);
    check->script = script;
    if (!task || task->st != TASK_RUNNING || !task->handle) {
        script_report(script, false, 2, "nomad: the task is not running");
        script_free(script);
        return;
    }
    if (task_runner_check_script(task, &error) < 0) {
        script_report(script, false, 2, nm_arena_printf(arena, "nomad: %s", error.what));
        script_free(script);
        return;
    }
    nm_strings_push(arena, &argv, spec->command);
    for (uint32_t i = 0; i < spec->args.n; i++)
        nm_strings_push(arena, &argv, spec->args.v[i]);
    script->is_supervised = task->plugin && plugin_driver_is_supervised(task->plugin);
    env_timer(client->env, &script->timer, limit + DRIVER_MARGIN, script_on_timeout,
              script);
    exec = driver_task_exec(task->handle, &argv, false, limit, &ev);
    if (exec)
        driver_exec_input(exec, NULL, 0);
}

void script_detach(struct check_script *script)
{
    script->check = NULL;
}

void scripts_free(struct client *client)
{
    NM_LIST_EACH_SAFE (i, &client->scripts)
        script_free(NM_CONTAINER(i, struct check_script, item));
}

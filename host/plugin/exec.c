/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the client run a command inside a task through the task's driver, and streams the
 * command's input and output. */
#include "net/net.h"
#include "plugin/internal.h"
#include "plugin/kinds/driver.h"
#include "plugin/kinds/request.h"
#include "plugin/worker/strand.h"

/* Each command needs a thread of the worker. The other threads start and stop tasks. */
#define COMMANDS_MAX (STRAND_THREADS_MAX * 3 / 4)
/* Agent and worker keep the arguments of each command that runs. */
#define COMMAND_MAX_KIB 128u
/* Applies to commands with a timeout, whose output no user reads. */
#define OUTPUT_MAX_MIB 32u

struct driver_exec {
    struct nm_list item;      /* member of t->execs */
    struct driver_task *task; /* NULL: the command was refused */
    struct plugin_request *request;
    struct nm_timer refusal;
    struct driver_exec_events ev;
    struct nm_error error; /* if set, it replaces the result of the command */
    size_t output_bytes;   /* counted only with has_timeout */
    bool cancelled, has_timeout, input_ended;
    size_t unconfirmed_input_bytes, unconfirmed_output_bytes;
    bool is_output_paused;
    bool is_pipe_full; /* exec_run.c has a backlog of input */
    void (*on_input_pause)(bool pause, void *arg); /* can be NULL */
};

static void exec_confirm_output(struct driver_exec *exec)
{
    while (!exec->is_output_paused && exec->unconfirmed_output_bytes >= PW_CHUNK) {
        exec->unconfirmed_output_bytes -= PW_CHUNK;
        plugin_send_message(exec->task->plugin, PW_OUTPUT_READ, exec->request->call->id,
                            NULL, NULL);
    }
}

void driver_exec_pause_output(struct driver_exec *exec, bool pause)
{
    exec->is_output_paused = pause;
    exec_confirm_output(exec);
}

void driver_exec_on_input_pause(struct driver_exec *exec,
                                void (*fn)(bool pause, void *arg))
{
    exec->on_input_pause = fn;
}

static void exec_update_input_pause(struct driver_exec *exec)
{
    bool is_full = exec->is_pipe_full || exec->unconfirmed_input_bytes >= PW_WINDOW;

    if (exec->on_input_pause)
        exec->on_input_pause(is_full && !exec->input_ended, exec->ev.arg);
}

static struct driver_exec *exec_find(struct plugin *plugin, uint64_t id)
{
    NM_LIST_EACH (item, &plugin->calls) {
        const struct plugin_pending_call *call =
            NM_CONTAINER(item, struct plugin_pending_call, item);

        if (call->id == id && call->is_exec && !call->canceled)
            return ((struct plugin_request *)call->arg)->arg;
    }
    return NULL;
}

void exec_confirm_input(struct plugin *plugin, uint64_t id)
{
    struct driver_exec *exec = exec_find(plugin, id);

    if (!exec || exec->unconfirmed_input_bytes < PW_CHUNK)
        return;
    exec->unconfirmed_input_bytes -= PW_CHUNK;
    exec_update_input_pause(exec);
}

void exec_set_pipe_full(struct plugin *plugin, uint64_t id, bool is_full)
{
    struct driver_exec *exec = exec_find(plugin, id);

    if (!exec)
        return;
    exec->is_pipe_full = is_full;
    exec_update_input_pause(exec);
}

static void exec_on_output(int stream, const void *data, size_t size, void *arg)
{
    const struct plugin_request *request = arg;
    struct driver_exec *exec = request->arg;

    if (exec->has_timeout)
        exec->output_bytes += size;
    if (exec->output_bytes > OUTPUT_MAX_MIB << 20 && !exec->cancelled) {
        nm_fail(&exec->error, -EFBIG,
                "the command wrote more than %u MiB of output: redirect it to /dev/null",
                OUTPUT_MAX_MIB);
        driver_exec_cancel(exec);
    }
    exec->unconfirmed_output_bytes += size;
    exec_confirm_output(exec);
    if (exec->ev.output && size)
        exec->ev.output(stream == NOMAD_STDERR ? NOMAD_STDERR : NOMAD_STDOUT, data, size,
                        exec->ev.arg);
}

static void exec_on_end(const struct nm_error *error, const struct nomad_exit *response,
                        void *arg)
{
    struct driver_exec *exec = arg;
    struct nomad_exit exit = { 0 };

    nm_list_del(&exec->item);
    if (exec->task)
        exec->task->exec_count--;
    if (exec->error.code)
        error = &exec->error;
    if (!error)
        exit = *response;
    if (nm_empty(exit.error))
        exit.error = NULL;
    exec->ev.end(error, error ? NULL : &exit, exec->ev.arg);
    free(exec);
}

/* A namespace can run half of the commands that the other namespaces leave. */
static bool task_may_run_command(const struct driver_task *task)
{
    size_t weight = 0;

    NM_LIST_EACH (it, &task->plugin->tasks) {
        const struct driver_task *other = NM_CONTAINER(it, struct driver_task, item);

        if (other->exec_count)
            weight += other->exec_count * (nm_streq(other->m.ns, task->m.ns) ? 2 : 1);
    }
    return weight < COMMANDS_MAX;
}

static int task_check_command(const struct driver_task *task,
                              const nomad_strings *command, struct nm_error *reterr)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < command->n; i++)
        bytes += strlen(nm_s(command->v[i])) + 1;
    if (bytes > COMMAND_MAX_KIB << 10)
        return nm_fail(reterr, -E2BIG,
                       "the command is longer than %u KiB: move its text to a file",
                       COMMAND_MAX_KIB);
    if (!task_may_run_command(task))
        return nm_fail(reterr, -EAGAIN,
                       "the namespace runs too many commands in the tasks of this node: "
                       "use fewer checks and scripts, or shorter timeouts");
    return 0;
}

static void exec_refuse(void *arg)
{
    struct driver_exec *exec = arg;

    exec_on_end(&exec->error, NULL, exec);
}

struct driver_exec *driver_task_exec(struct driver_task *task,
                                     const nomad_strings *command, bool tty,
                                     int64_t timeout_ns,
                                     const struct driver_exec_events *ev)
{
    struct driver_exec_request exec = {
        .task = task->m.id, .command = *command, .tty = tty, .timeout_ns = timeout_ns
    };
    struct driver_exec *driver_exec = nm_alloc(sizeof *driver_exec);

    *driver_exec = (struct driver_exec){ .ev = *ev, .has_timeout = timeout_ns > 0 };
    nm_list_add(&task->execs, &driver_exec->item);
    if (task_check_command(task, command, &driver_exec->error) < 0) {
        env_timer(task->plugin->all->env, &driver_exec->refusal, 0, exec_refuse,
                  driver_exec);
        return driver_exec;
    }
    task->exec_count++;
    driver_exec->task = task;
    driver_exec->request =
        plugin_driver_exec(task->plugin, &exec, exec_on_end, driver_exec);
    driver_exec->request->call->output = exec_on_output;
    return driver_exec;
}

/* Returns false if the call still waits for a worker. Until then, input for the command
 * is appended to the call's frame. */
static bool exec_is_sent(struct driver_exec *exec)
{
    return exec->task && exec->request->call->sent;
}

/* Returns the bytes of memory that wait for the current worker, or for the next one. */
static size_t plugin_count_unsent(const struct plugin *plugin)
{
    size_t bytes = 0;

    if (plugin->link && plugin->link->conn)
        bytes = net_backlog_memory(plugin->link->conn);
    NM_LIST_EACH (item, &plugin->calls) {
        const struct plugin_pending_call *call =
            NM_CONTAINER(item, struct plugin_pending_call, item);

        if (call->is_exec && !call->sent)
            bytes += call->frame.n;
    }
    return bytes;
}

/* Cancels the command if the queue to its worker is full. */
static void exec_check_queue(struct driver_exec *exec)
{
    const struct plugin *plugin = exec->task ? exec->task->plugin : NULL;

    if (!plugin || exec->cancelled ||
        plugin_count_unsent(plugin) <= plugin->all->input_max)
        return;
    nm_fail(&exec->error, -ENOBUFS, "too much input waits for plugin '%s'; try again",
            plugin->name);
    driver_exec_cancel(exec);
}

void driver_exec_input(struct driver_exec *exec, const void *data, size_t size)
{
    const char *from = size ? data : ""; /* `size` == 0 marks the end of the input */
    size_t done = 0;

    /* Checks send only the end of the input, and must not fail for other commands. */
    if (size)
        exec_check_queue(exec);
    if (exec->cancelled || exec->input_ended)
        return;
    exec->input_ended = !size;
    exec->unconfirmed_input_bytes += size;
    exec_update_input_pause(exec);
    if (exec_is_sent(exec)) {
        plugin_send_bytes(exec->task->plugin, PW_INPUT, exec->request->call->id, -1, data,
                          size);
        return;
    }
    do {
        size_t k = NM_MIN(size - done, PW_CHUNK);
        if (exec->task)
            pw_frame_bytes(&exec->request->call->frame, PW_INPUT, exec->request->call->id,
                           from + done, k);
        done += k;
    } while (done < size);
}

void driver_exec_resize(struct driver_exec *exec, uint16_t rows, uint16_t cols)
{
    struct pw_size size = { rows, cols };

    exec_check_queue(exec);
    if (exec->cancelled)
        return;
    if (exec_is_sent(exec))
        plugin_send_message(exec->task->plugin, PW_RESIZE, exec->request->call->id,
                            &pw_size_schema, &size);
    else if (exec->task)
        pw_frame(&exec->request->call->frame, PW_RESIZE, exec->request->call->id,
                 &pw_size_schema, &size);
}

/* Cancels a command. end() is still called: when the driver responds, or at the deadline.
 */
void driver_exec_cancel(struct driver_exec *exec)
{
    if (!exec->task || exec->cancelled)
        return;
    exec->cancelled = true;
    if (exec_is_sent(exec))
        plugin_send_message(exec->task->plugin, PW_CANCEL, exec->request->call->id, NULL,
                            NULL);
    else
        pw_frame_bytes(&exec->request->call->frame, PW_CANCEL, exec->request->call->id,
                       NULL, 0);
    call_set_deadline(exec->request->call, exec->task->plugin->all->call_ns);
}

void task_drop_execs(struct driver_task *task)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task has ended, or the agent is stopping");
    NM_LIST_EACH_SAFE (it, &task->execs) {
        struct driver_exec *exec = NM_CONTAINER(it, struct driver_exec, item);
        driver_exec_cancel(exec);
        env_timer_cancel(task->plugin->all->env, &exec->refusal);
        if (exec->request)
            plugin_request_drop(exec->request);
        exec_on_end(&error, NULL, exec);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a task (alloc exec, job action). The output consists of JSON
 * frames, the input of one nm_exec_input in MessagePack for each frame:
 *
 *   out  {"stdout":{"data":"<base64>"}} ... {"stdout":{"close":true}}
 *        {"exited":true,"result":{"exit_code":3}}     (0: "result":{})
 *
 * If the program cannot be started, or the task does not run, the stream ends with an
 * error. If the command runs as a process of this node and has no terminal, the stream
 * ends only when the input has also ended: the last frames wait until the caller closes
 * the input, or sends more of it (measured on Nomad 2.0.5). For commands in containers,
 * the stream does not wait for the input. */
#include "client/serve/serve.h"
#include "plugin/plugin.h"
#include "rpc/rpc.h"

struct client_exec {
    struct rpc_stream *st; /* NULL: the caller has disconnected */
    struct client *client;
    struct alloc_runner *alloc; /* own reference */
    struct driver_exec *exec;
    bool tty;
    bool input_counts; /* the stream ends only when the input has ended */
    bool ended; /* the program has exited; the stream waits for the end of the input */
    int64_t code;
};

static void exec_send(struct client_exec *exec, const struct nm_buf *buffer)
{
    if (exec->st && rpc_stream_send(exec->st, buffer->p, buffer->n) >= RPC_STREAM_HIGH)
        driver_exec_pause_output(exec->exec, true);
}

static void exec_on_drain(struct rpc_stream *st, void *arg)
{
    struct client_exec *exec = arg;

    (void)st;
    if (exec->exec)
        driver_exec_pause_output(exec->exec, false);
}

static void exec_pause_input(bool pause, void *arg)
{
    struct client_exec *exec = arg;

    if (exec->st)
        rpc_stream_pause_input(exec->st, pause);
}

static void exec_on_output(int stream, const void *data, size_t size, void *arg)
{
    struct nm_buf out = { 0 };

    nm_buf_printf(&out, "{\"%s\":{\"data\":\"",
                  stream == NOMAD_STDERR ? "stderr" : "stdout");
    nm_base64(&out, data, size, false);
    nm_buf_puts(&out, "\"}}");
    exec_send(arg, &out);
    nm_buf_done(&out);
}

static void exec_free(struct client_exec *exec)
{
    alloc_runner_unref(exec->alloc);
    client_unref(exec->client);
    free(exec);
}

static void exec_send_text(struct client_exec *exec, const char *text)
{
    if (exec->st)
        rpc_stream_send(exec->st, text, strlen(text));
}

static void exec_send_exit(struct client_exec *exec)
{
    char text[96];

    if (!exec->tty)
        exec_send_text(exec, "{\"stderr\":{\"close\":true}}");
    exec_send_text(exec, "{\"stdout\":{\"close\":true}}");
    if (exec->code)
        snprintf(text, sizeof text, "{\"exited\":true,\"result\":{\"exit_code\":%lld}}",
                 (long long)exec->code);
    else
        snprintf(text, sizeof text, "{\"exited\":true,\"result\":{}}");
    exec_send_text(exec, text);
    if (exec->st)
        rpc_stream_end(exec->st, NULL);
    exec_free(exec);
}

static void exec_on_exit(const struct nm_error *error, const struct nomad_exit *exit,
                         void *arg)
{
    struct client_exec *exec = arg;
    struct nm_error mine = { 0 };

    exec->exec = NULL;
    exec_pause_input(false, exec);
    if (error) {
        /* Use the text of Nomad's drivers for a command that could not be started. */
        nm_fail_http(&mine, error->http ? error->http : 500, "%s%s",
                     nm_has_prefix(error->what, "fork/exec ")
                         ? "rpc error: code = Unknown desc = failed to start command: "
                         : "",
                     error->what);
        if (exec->st)
            rpc_stream_end(exec->st, &mine);
        exec_free(exec);
        return;
    }
    exec->code = exit && exit->signal && !exit->code ? 128 + exit->signal
                 : exit                              ? exit->code
                                                     : 0;
    exec->ended = exec->input_counts && exec->st;
    if (!exec->ended)
        exec_send_exit(exec);
}

static const struct driver_exec_events events_of = { .output = exec_on_output,
                                                     .end = exec_on_exit };

static void exec_on_input(struct rpc_stream *st, const void *data, size_t size, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_exec_input *in = NM_NEW(arena, nm_exec_input);
    struct client_exec *exec = arg;
    struct nm_error error = { 0 };

    (void)st;
    if (nm_msgpack_decode(&nm_exec_input_schema, in, data, size, arena, &error) < 0)
        return;
    if (in->stdin && in->stdin->close)
        exec->input_counts = false;
    if (exec->ended && in->stdin && (in->stdin->close || in->stdin->data.n)) {
        exec_send_exit(exec);
        return;
    }
    if (!exec->exec)
        return;
    if (in->tty_size && exec->tty)
        driver_exec_resize(exec->exec, (uint16_t)in->tty_size->height,
                           (uint16_t)in->tty_size->width);
    if (in->stdin && in->stdin->data.n)
        driver_exec_input(exec->exec, in->stdin->data.p, in->stdin->data.n);
    if (in->stdin && in->stdin->close)
        driver_exec_input(exec->exec, NULL, 0);
}

static void exec_on_close(struct rpc_stream *st, void *arg)
{
    struct client_exec *exec = arg;

    (void)st;
    exec->st = NULL;
    if (exec->exec)
        driver_exec_cancel(exec->exec); /* exec_on_exit frees `exec` */
    else if (exec->ended)
        exec_free(exec);
}

static const nomad_strings *task_find_action(const struct nm_task *task, const char *name,
                                             struct nm_arena *arena, nomad_strings *ret)
{
    for (uint32_t i = 0; i < task->actions.n; i++) {
        const struct nm_action *action = NM_AT(nm_action, task->actions, i);

        if (!nm_streq(action->name, name))
            continue;
        nm_strings_push(arena, ret, action->command);
        for (uint32_t k = 0; k < action->args.n; k++)
            nm_strings_push(arena, ret, action->args.v[k]);
        return ret;
    }
    return NULL;
}

/* Returns the task, and the command in *ret; or NULL and an error. */
static struct task_runner *exec_check_request(struct client *client,
                                              const struct nm_alloc_exec_request *rq,
                                              struct nm_arena *arena,
                                              struct alloc_runner **ret_a,
                                              nomad_strings *ret, struct nm_error *error)
{
    struct task_runner *task;

    if (client->o.no_exec) { /* disabled for all users in the node's configuration */
        nm_fail(error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
        return NULL;
    }
    if (nm_empty(rq->alloc_id)) {
        nm_fail_http(error, 400, "must provide a valid alloc id");
        return NULL;
    }
    *ret_a = serve_alloc(client, rq->alloc_id, error);
    if (!*ret_a)
        return NULL;
    if (!nm_empty(rq->job_id) && !nm_streq(rq->job_id, (*ret_a)->alloc->job_id)) {
        nm_fail_http(error, 400, "job %s does not have allocation %s", rq->job_id,
                     rq->alloc_id);
        return NULL;
    }
    if (nm_empty(rq->task)) {
        nm_fail_http(error, 400, "must provide task name");
        return NULL;
    }
    task = alloc_runner_task(*ret_a, rq->task);
    if (!task) {
        nm_fail_http(error, 500, "task not found");
        return NULL;
    }
    *ret = rq->cmd;
    if (!nm_empty(rq->action)) {
        *ret = (nomad_strings){ 0 };
        if (!task_find_action(task->task, rq->action, arena, ret)) {
            nm_fail_http(error, 404, "action %s not found in task %s", rq->action,
                         rq->task);
            return NULL;
        }
    }
    if (!ret->n) {
        nm_fail_http(error, 400, "command is not present");
        return NULL;
    }
    if (!task->handle || !nm_state_is(task->state, NM_TASK_RUNNING)) {
        nm_fail_http(error, 404, "task \"%s\" is not running.", rq->task);
        return NULL;
    }
    return task;
}

void serve_exec(struct rpc_stream *st, void *arg)
{
    const struct nm_alloc_exec_request *rq = st->req;
    struct driver_exec_events ev = events_of;
    struct nm_error error = { 0 };
    nomad_strings command = { 0 };
    struct alloc_runner *alloc = NULL;
    struct task_runner *task =
        exec_check_request(arg, rq, st->arena, &alloc, &command, &error);
    struct client_exec *exec;

    if (!task) {
        rpc_stream_end(st, &error);
        return;
    }
    exec = nm_alloc(sizeof *exec);
    exec->st = st;
    exec->client = arg;
    exec->alloc = alloc_runner_ref(alloc);
    exec->tty = rq->tty;
    exec->input_counts =
        !rq->tty && plugin_driver_isolation(task->plugin) != NOMAD_FS_IMAGE;
    client_ref(exec->client);
    st->on_input = exec_on_input;
    st->on_drain = exec_on_drain;
    st->on_close = exec_on_close;
    st->arg = exec;
    ev.arg = exec;
    exec->exec = driver_task_exec(task->handle, &command, rq->tty, 0, &ev);
    driver_exec_on_input_pause(exec->exec, exec_pause_input);
}

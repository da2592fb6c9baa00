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

struct exec {
    struct rpc_stream *st; /* NULL: the caller has disconnected */
    struct client *c;
    struct allocrun *a; /* own reference */
    struct driver_exec *x;
    bool tty;
    bool input_counts; /* the stream ends only when the input has ended */
    bool ended; /* the program has exited; the stream waits for the end of the input */
    int64_t code;
};

static void exec_send(struct exec *s, const struct nm_buf *b)
{
    if (s->st)
        rpc_stream_send(s->st, b->p, b->n);
}

static void exec_on_output(int stream, const void *p, size_t n, void *arg)
{
    struct nm_buf out = { 0 };

    nm_buf_printf(&out, "{\"%s\":{\"data\":\"",
                  stream == NOMAD_STDERR ? "stderr" : "stdout");
    nm_base64(&out, p, n, false);
    nm_buf_puts(&out, "\"}}");
    exec_send(arg, &out);
    nm_buf_done(&out);
}

static void exec_free(struct exec *s)
{
    allocrun_unref(s->a);
    client_unref(s->c);
    free(s);
}

static void exec_send_text(struct exec *s, const char *text)
{
    if (s->st)
        rpc_stream_send(s->st, text, strlen(text));
}

static void exec_send_exit(struct exec *s)
{
    char text[96];

    if (!s->tty)
        exec_send_text(s, "{\"stderr\":{\"close\":true}}");
    exec_send_text(s, "{\"stdout\":{\"close\":true}}");
    if (s->code)
        snprintf(text, sizeof text, "{\"exited\":true,\"result\":{\"exit_code\":%lld}}",
                 (long long)s->code);
    else
        snprintf(text, sizeof text, "{\"exited\":true,\"result\":{}}");
    exec_send_text(s, text);
    if (s->st)
        rpc_stream_end(s->st, NULL);
    exec_free(s);
}

static void exec_on_exit(const struct nm_error *e, const struct nomad_exit *x, void *arg)
{
    struct exec *s = arg;
    struct nm_error mine = { 0 };

    s->x = NULL;
    if (e) {
        /* Use the text of Nomad's drivers for a command that could not be started. */
        nm_fail_http(&mine, e->http ? e->http : 500, "%s%s",
                     nm_has_prefix(e->what, "fork/exec ")
                         ? "rpc error: code = Unknown desc = failed to start command: "
                         : "",
                     e->what);
        if (s->st)
            rpc_stream_end(s->st, &mine);
        exec_free(s);
        return;
    }
    s->code = x && x->signal && !x->code ? 128 + x->signal : x ? x->code : 0;
    s->ended = s->input_counts && s->st;
    if (!s->ended)
        exec_send_exit(s);
}

static const struct driver_exec_events events_of = { .output = exec_on_output,
                                                     .end = exec_on_exit };

static void exec_on_input(struct rpc_stream *st, const void *p, size_t n, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_exec_input *in = NM_NEW(a, nm_exec_input);
    struct exec *s = arg;
    struct nm_error e = { 0 };

    (void)st;
    if (nm_msgpack_decode(&nm_exec_input_schema, in, p, n, a, &e) < 0)
        return;
    if (in->stdin && in->stdin->close)
        s->input_counts = false;
    if (s->ended && in->stdin && (in->stdin->close || in->stdin->data.n)) {
        exec_send_exit(s);
        return;
    }
    if (!s->x)
        return;
    if (in->tty_size && s->tty)
        driver_exec_resize(s->x, (uint16_t)in->tty_size->height,
                           (uint16_t)in->tty_size->width);
    if (in->stdin && in->stdin->data.n)
        driver_exec_input(s->x, in->stdin->data.p, in->stdin->data.n);
    if (in->stdin && in->stdin->close)
        driver_exec_input(s->x, NULL, 0);
}

static void exec_on_close(struct rpc_stream *st, void *arg)
{
    struct exec *s = arg;

    (void)st;
    s->st = NULL;
    if (s->x)
        driver_exec_cancel(s->x); /* exec_on_exit frees s */
    else if (s->ended)
        exec_free(s);
}

static const nomad_strings *task_find_action(const struct nm_task *t, const char *name,
                                             struct nm_arena *a, nomad_strings *ret)
{
    for (uint32_t i = 0; i < t->actions.n; i++) {
        const struct nm_action *x = NM_AT(nm_action, t->actions, i);

        if (!nm_streq(x->name, name))
            continue;
        nm_strings_push(a, ret, x->command);
        for (uint32_t k = 0; k < x->args.n; k++)
            nm_strings_push(a, ret, x->args.v[k]);
        return ret;
    }
    return NULL;
}

/* Returns the task, and the command in *ret; or NULL and an error. */
static struct taskrun *exec_check_request(struct client *c,
                                          const struct nm_alloc_exec_request *rq,
                                          struct nm_arena *arena, struct allocrun **ret_a,
                                          nomad_strings *ret, struct nm_error *e)
{
    struct taskrun *t;

    if (c->o.no_exec) { /* disabled for all users in the node's configuration */
        nm_fail(e, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
        return NULL;
    }
    if (nm_empty(rq->alloc_id)) {
        nm_fail_http(e, 400, "must provide a valid alloc id");
        return NULL;
    }
    *ret_a = serve_alloc(c, rq->alloc_id, e);
    if (!*ret_a)
        return NULL;
    if (nm_empty(rq->task)) {
        nm_fail_http(e, 400, "must provide task name");
        return NULL;
    }
    t = allocrun_task(*ret_a, rq->task);
    if (!t) {
        nm_fail_http(e, 500, "task not found");
        return NULL;
    }
    *ret = rq->cmd;
    if (!nm_empty(rq->action)) {
        *ret = (nomad_strings){ 0 };
        if (!task_find_action(t->task, rq->action, arena, ret)) {
            nm_fail_http(e, 404, "action %s not found in task %s", rq->action, rq->task);
            return NULL;
        }
    }
    if (!ret->n) {
        nm_fail_http(e, 400, "command is not present");
        return NULL;
    }
    if (!t->handle || !nm_streq(t->state, "running")) {
        nm_fail_http(e, 404, "task \"%s\" is not running.", rq->task);
        return NULL;
    }
    return t;
}

void serve_exec(struct rpc_stream *st, void *arg)
{
    const struct nm_alloc_exec_request *rq = st->req;
    struct driver_exec_events ev = events_of;
    struct nm_error e = { 0 };
    nomad_strings command = { 0 };
    struct allocrun *a = NULL;
    struct taskrun *t = exec_check_request(arg, rq, st->arena, &a, &command, &e);
    struct exec *s;

    if (!t) {
        rpc_stream_end(st, &e);
        return;
    }
    s = nm_alloc(sizeof *s);
    s->st = st;
    s->c = arg;
    s->a = allocrun_ref(a);
    s->tty = rq->tty;
    s->input_counts = !rq->tty && plugin_driver_isolation(t->plugin) != NOMAD_FS_IMAGE;
    client_ref(s->c);
    st->on_input = exec_on_input;
    st->on_close = exec_on_close;
    st->arg = s;
    ev.arg = s;
    s->x = driver_task_exec(t->handle, &command, rq->tty, 0, &ev);
}

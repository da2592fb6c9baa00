/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the client run a command inside a task through the task's driver, and streams the
 * command's input and output. */
#include "plugin/internal.h"

struct driver_exec {
    struct nm_list item;   /* member of t->execs */
    struct driver_task *t; /* NULL: the task was freed */
    struct pcall *call;
    struct driver_exec_events ev;
    bool cancelled;
};

static void exec_on_output(int stream, const void *p, size_t n, void *arg)
{
    struct driver_exec *x = arg;

    if (x->ev.output && n)
        x->ev.output(stream == NOMAD_STDERR ? NOMAD_STDERR : NOMAD_STDOUT, p, n,
                     x->ev.arg);
}

static void exec_on_end(const struct nm_error *e, const uint8_t *body, size_t n,
                        void *arg)
{
    struct driver_exec *x = arg;
    struct nm_arena *a = nm_arena_new();
    struct nm_error err = { 0 };
    struct nomad_exit *m = NULL;

    nm_list_del(&x->item);
    if (!e && PW_DECODE(nomad_exit, body, n, a, &m, &err) < 0)
        e = &err;
    if (m) {
        m->size = sizeof *m;
        m->error = nm_empty(m->error) ? NULL : m->error;
    }
    x->ev.end(e, e ? NULL : m, x->ev.arg);
    nm_arena_unref(a);
    free(x);
}

struct driver_exec *driver_task_exec(struct driver_task *t, const nomad_strings *command,
                                     bool tty, int64_t timeout_ns,
                                     const struct driver_exec_events *ev)
{
    struct pw_exec m = {
        .task = t->m.id, .command = *command, .tty = tty, .timeout_ns = timeout_ns
    };
    struct driver_exec *x = nm_alloc(sizeof *x);

    *x = (struct driver_exec){ .t = t, .ev = *ev };
    nm_list_add(&t->execs, &x->item);
    x->call = plugin_call(t->p, PW_EXEC, &pw_exec_schema, &m,
                          timeout_ns > 0 ? timeout_ns + NM_MINUTE : 0, exec_on_end, x);
    x->call->output = exec_on_output;
    return x;
}

/* Returns false if the call still waits for a worker. Until then, input for the command
 * is appended to the call's frame. */
static bool exec_is_sent(struct driver_exec *x)
{
    return x->t && x->call->sent;
}

void driver_exec_input(struct driver_exec *x, const void *p, size_t n)
{
    const char *from = n ? p : ""; /* n == 0 marks the end of the input */
    size_t done = 0;

    if (exec_is_sent(x)) {
        plugin_send_bytes(x->t->p, PW_INPUT, x->call->id, -1, p, n);
        return;
    }
    do {
        size_t k = NM_MIN(n - done, PW_CHUNK);
        if (x->t)
            pw_frame_bytes(&x->call->frame, PW_INPUT, x->call->id, from + done, k);
        done += k;
    } while (done < n);
}

void driver_exec_resize(struct driver_exec *x, uint16_t rows, uint16_t cols)
{
    struct pw_size m = { rows, cols };

    if (exec_is_sent(x))
        plugin_send_message(x->t->p, PW_RESIZE, x->call->id, &pw_size_schema, &m);
    else if (x->t)
        pw_frame(&x->call->frame, PW_RESIZE, x->call->id, &pw_size_schema, &m);
}

/* Cancels a command. end() is still called: when the driver responds, or at the deadline.
 */
void driver_exec_cancel(struct driver_exec *x)
{
    if (!x->t || x->cancelled)
        return;
    x->cancelled = true;
    if (exec_is_sent(x))
        plugin_send_message(x->t->p, PW_CANCEL, x->call->id, NULL, NULL);
    else
        pw_frame_bytes(&x->call->frame, PW_CANCEL, x->call->id, NULL, 0);
    call_set_deadline(x->call, x->t->p->all->call_ns);
}

void task_drop_execs(struct driver_task *t)
{
    NM_LIST_EACH_SAFE(it, &t->execs)
    {
        struct driver_exec *x = NM_CONTAINER(it, struct driver_exec, item);
        driver_exec_cancel(x);
        nm_list_del(&x->item);
        call_drop(x->call);
        free(x);
    }
}

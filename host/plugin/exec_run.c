/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command inside a task (exec_run): connects the worker's frames with the
 * descriptors of the supervisor.
 *
 *    worker INPUT -> pipe or terminal -> command -> pipes or terminal -> OUTPUT -> worker
 *
 * The call ends when the command has ended and its output is complete. As in Nomad, this
 * includes the output of its background processes. They get only LINGER_NS if the command
 * has a terminal or a timeout, or was canceled. */
#include <fcntl.h>
#include <signal.h>

#include "base/request_limits.h"
#include "net/net.h"
#include "plugin/supervise.h"

#define LINGER_NS (2 * NM_SECOND)
/* limit of reads in run_read_terminal_rest(): a background process may never stop writing
 */
#define REST_MAX 1000

struct exec_run {
    struct nm_list item;   /* member of p->runs */
    struct plugin *plugin; /* NULL: the worker that called has ended */
    uint64_t id;
    uint64_t exec_id;          /* as in struct pw_run */
    size_t unconfirmed_bytes;  /* of the output */
    struct plugin_process *pr; /* NULL: the supervisor has ended */
    struct plugins *all;
    int64_t seq; /* sequence number that identifies the command to the supervisor */
    struct net_conn *in, *out[2]; /* a terminal is both `in` and out[0] */
    int master; /* descriptor of the terminal, used to resize it; -1: no terminal */
    bool started, ended, answered, timed_out, unwanted;
    bool overflowed; /* the command ends because too much input is unread */
    int64_t timeout_ns;
    struct nomad_exit exit;
    char error[256];
    struct nm_timer timer;
};

/* ---- end --------------------------------------------------------------------------- */
static void run_free_if_closed(struct exec_run *run)
{
    if (!run->answered || run->in || run->out[0] || run->out[1])
        return;
    env_timer_cancel(run->all->env, &run->timer);
    nm_list_del(&run->item);
    if (run->master >= 0)
        close(run->master);
    free(run);
}

static void run_close_streams(struct exec_run *run)
{
    struct net_conn *in = run->in;

    for (int i = 0; i < 2; i++)
        if (run->out[i])
            net_close(run->out[i]);
    if (in && in != run->out[0])
        net_close(in);
    run_free_if_closed(run);
}

static void run_send_result(struct exec_run *run, int code, const char *what)
{
    if (run->answered)
        return;
    run->answered = true;
    env_timer_cancel(run->all->env, &run->timer);
    if (run->plugin && code < 0)
        supervise_fail(run->plugin, run->id, code, what);
    else if (run->plugin)
        plugin_send_message(run->plugin, PW_REPLY, run->id, &nomad_exit_schema,
                            &run->exit);
    run_close_streams(run);
}

static void run_send_result_if_ended(struct exec_run *run)
{
    if (!run->ended || run->out[0] || run->out[1])
        return;
    if (run->timed_out)
        run_send_result(run, -ETIMEDOUT, "the command did not finish in time");
    else if (run->error[0])
        run_send_result(run, -EIO, run->error);
    else
        run_send_result(run, 0, "");
}

static void run_on_linger_timeout(void *arg)
{
    struct exec_run *run = arg;

    for (int i = 0; i < 2; i++)
        if (run->out[i])
            net_close(run->out[i]); /* run_on_stream_closed() sends the result */
}

static void run_start_linger(struct exec_run *run)
{
    if (run->ended && (run->master >= 0 || run->timeout_ns > 0 || run->unwanted))
        env_timer(run->all->env, &run->timer, LINGER_NS, run_on_linger_timeout, run);
}

static void run_kill(struct exec_run *run)
{
    run->unwanted =
        true; /* if the command is still starting, run_on_started() kills it */
    if (run->pr && run->pr->control && run->started && !run->ended)
        control_exec_kill(run->pr->control, run->seq, SIGKILL);
    run_start_linger(run);
}

static void run_end_overflowed(struct exec_run *run)
{
    run->overflowed = true;
    run_kill(run);
    if (run->started)
        run_send_result(run, -ENOBUFS, NM_STREAM_UNREAD_TEXT("input"));
    else /* The run must exist until run_on_started() is called. */
        net_close(run->in);
}

static void run_on_timeout(void *arg)
{
    struct exec_run *run = arg;

    run->timed_out = true;
    run_kill(run);
}

/* ---- streams ----------------------------------------------------------------------- */
static void run_confirm_output(struct exec_run *run)
{
    run->unconfirmed_bytes -= NM_MIN(run->unconfirmed_bytes, PW_CHUNK);
    for (int i = 0; i < 2; i++)
        if (run->out[i] && run->unconfirmed_bytes < PW_WINDOW)
            net_pause(run->out[i], false);
}

static void run_resume_input(struct net_conn *conn, void *arg)
{
    struct exec_run *run = arg;

    if (conn == run->in && run->plugin)
        exec_set_pipe_full(run->plugin, run->exec_id, false);
}

static void run_on_output(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct exec_run *run = arg;

    if (run->plugin && !run->answered)
        plugin_send_bytes(run->plugin, PW_OUTPUT, run->id,
                          conn == run->out[1] ? NOMAD_STDERR : NOMAD_STDOUT, in->p,
                          in->n);
    run->unconfirmed_bytes += in->n;
    nm_buf_clear(in);
    if (run->unconfirmed_bytes >= PW_WINDOW)
        net_pause(conn, true);
}

/* Reads the rest of a terminal's output after its other end was closed. The loop treats a
 * short read as the last one, but a terminal returns at most 4 KiB at a time. */
static void run_read_terminal_rest(struct exec_run *run)
{
    char buf[16384];
    ssize_t n;

    for (int i = 0; i < REST_MAX && (n = read(run->master, buf, sizeof buf)) > 0; i++)
        if (run->plugin && !run->answered)
            plugin_send_bytes(run->plugin, PW_OUTPUT, run->id, NOMAD_STDOUT, buf,
                              (size_t)n);
}

static void run_on_stream_closed(struct net_conn *conn, int err, void *arg)
{
    struct exec_run *run = arg;

    (void)err;
    if (conn == run->out[0] && run->master >= 0)
        run_read_terminal_rest(run);
    run_resume_input(conn, run);
    if (conn == run->in)
        run->in = NULL;
    for (int i = 0; i < 2; i++)
        if (conn == run->out[i])
            run->out[i] = NULL;
    if (run->answered)
        run_free_if_closed(run);
    else
        run_send_result_if_ended(run);
}

static const struct net_conn_ops stream_ops = { run_on_output, run_resume_input,
                                                run_on_stream_closed };

static struct net_conn *run_open_stream(struct exec_run *run, int fd)
{
    struct net_conn *conn = net_open_fd(run->all->loop, fd);

    net_start(conn, &stream_ops, run);
    return conn;
}

/* ---- start ------------------------------------------------------------------------- */
struct starting_run {
    struct supervise_command c;
    struct exec_run *run;
};

static void run_on_started(struct supervise_command *command,
                           const struct control_event *ev)
{
    struct exec_run *run = NM_CONTAINER(command, struct starting_run, c)->run;

    if (ev->code < 0) {
        /* Here, -EAGAIN is the task's limit of processes. A caller would take this code
         * for an unreachable task. */
        run_send_result(run, ev->code == -EAGAIN ? -EIO : ev->code, ev->error);
        return;
    }
    run->started = true;
    if (run->timeout_ns > 0)
        env_timer(run->all->env, &run->timer, run->timeout_ns, run_on_timeout, run);
    if (run->overflowed)
        run_end_overflowed(run);
    else if (run->unwanted)
        run_kill(run);
}

static int run_open_pipes(struct exec_run *run, int fds[3])
{
    int pipes[3][2];

    for (int i = 0; i < 3; i++)
        if (pipe2(pipes[i], O_CLOEXEC) < 0) {
            int code = -errno;
            while (i--) {
                close(pipes[i][0]);
                close(pipes[i][1]);
            }
            return code;
        }
    fds[0] = pipes[0][0];
    fds[1] = pipes[1][1];
    fds[2] = pipes[2][1];
    run->in = run_open_stream(run, pipes[0][1]);
    run->out[0] = run_open_stream(run, pipes[1][0]);
    run->out[1] = run_open_stream(run, pipes[2][0]);
    return 0;
}

static int run_open_terminal(struct exec_run *run, int fds[3])
{
    int slave, code = control_open_pty(0, 0, &run->master, &slave);

    if (code < 0)
        return code;
    fds[0] = slave;
    fds[1] = fcntl(slave, F_DUPFD_CLOEXEC, 3);
    fds[2] = fcntl(slave, F_DUPFD_CLOEXEC, 3);
    run->out[0] = run_open_stream(run, fcntl(run->master, F_DUPFD_CLOEXEC, 3));
    run->in = run->out[0];
    return 0;
}

void run_start(struct plugin *plugin, uint64_t id, struct plugin_process *pr,
               const struct pw_run *run)
{
    struct exec_run *exec_run = nm_alloc(sizeof *exec_run);
    struct starting_run *st;
    int fds[3] = { -1, -1, -1 }, code;

    *exec_run = (struct exec_run){ .plugin = plugin,
                                   .id = id,
                                   .exec_id = run->exec_id,
                                   .pr = pr,
                                   .all = plugin->all,
                                   .master = -1,
                                   .timeout_ns = run->timeout_ns,
                                   .exit = { .size = sizeof exec_run->exit } };
    nm_list_add(&plugin->runs, &exec_run->item);
    code = run->tty ? run_open_terminal(exec_run, fds) : run_open_pipes(exec_run, fds);
    if (code == 0) {
        exec_run->seq =
            control_exec(pr->control, &run->command, NULL, NULL, fds, run->tty);
        code = exec_run->seq < 0 ? (int)exec_run->seq : 0;
    }
    for (int i = 0; i < 3; i++)
        if (fds[i] >= 0)
            close(fds[i]);
    if (code < 0) {
        run_send_result(exec_run, code, code == -EPIPE ? "the task has ended" : "");
        return;
    }
    st = nm_alloc(sizeof *st);
    *st =
        (struct starting_run){ { .seq = (uint32_t)exec_run->seq, .done = run_on_started },
                               exec_run };
    command_add(pr, &st->c);
}

/* ---- events ------------------------------------------------------------------------ */
void run_set_exit(struct plugin_process *pr, const struct control_event *ev)
{
    NM_LIST_EACH (it, &pr->task->plugin->runs) {
        struct exec_run *run = NM_CONTAINER(it, struct exec_run, item);
        if (run->pr != pr || run->seq != (int64_t)ev->seq || run->ended)
            continue;
        run->ended = true;
        run->exit.code = ev->exit.code;
        run->exit.signal = ev->exit.signal;
        run->exit.oom = ev->exit.oom;
        snprintf(run->error, sizeof run->error, "%s", ev->exit.error);
        run_start_linger(run);
        run_send_result_if_ended(run);
        return;
    }
}

void run_on_supervisor_end(struct plugin_process *pr)
{
    NM_LIST_EACH_SAFE (it, &pr->task->plugin->runs) {
        struct exec_run *run = NM_CONTAINER(it, struct exec_run, item);
        if (run->pr != pr)
            continue;
        run->pr = NULL;
        run_send_result(run, -ESRCH, "the task has ended");
    }
}

/* Queues input. The commands of a plugin share one limit; the one with the most ends. */
static void run_write_input(struct exec_run *run, const void *data, size_t size)
{
    struct exec_run *largest = run;
    size_t total = 0;

    net_write(run->in, data, size);
    if (net_backlog_memory(run->in) >= NET_HIGH)
        exec_set_pipe_full(run->plugin, run->exec_id, true);
    NM_LIST_EACH (item, &run->plugin->runs) {
        struct exec_run *other = NM_CONTAINER(item, struct exec_run, item);

        if (!other->in || other->answered || other->overflowed)
            continue;
        total += net_backlog_memory(other->in);
        if (net_backlog_memory(other->in) > net_backlog_memory(largest->in))
            largest = other;
    }
    if (total > run->all->input_max)
        run_end_overflowed(largest);
}

void supervise_stream(struct plugin *plugin, const struct pw_header *header,
                      const uint8_t *body)
{
    struct nm_arena *arena = nm_arena_new();
    struct exec_run *run = NULL;
    struct pw_size *size;

    NM_LIST_EACH (it, &plugin->runs)
        if (NM_CONTAINER(it, struct exec_run, item)->id == header->id &&
            NM_CONTAINER(it, struct exec_run, item)->plugin)
            run = NM_CONTAINER(it, struct exec_run, item);
    if (!run || run->answered || run->overflowed)
        ; /* the command has already ended */
    else if (header->type == PW_OUTPUT_READ)
        run_confirm_output(run);
    else if (header->type == PW_CANCEL)
        run_kill(run);
    else if (header->type == PW_RESIZE && run->master >= 0 &&
             PW_DECODE(pw_size, body, header->length, arena, &size, NM_UNREAD) == 0)
        control_resize(run->master, (uint16_t)size->rows, (uint16_t)size->cols);
    else if (header->type == PW_INPUT && run->in && header->length)
        run_write_input(run, body, header->length);
    else if (header->type == PW_INPUT && run->in && run->in != run->out[0])
        net_finish(run->in);
    else if (header->type == PW_INPUT && run->in)
        run_write_input(run, "\4", 1); /* end of input on a terminal */
    nm_arena_unref(arena);
}

void supervise_on_worker_end(struct plugin *plugin)
{
    NM_LIST_EACH_SAFE (it, &plugin->runs) {
        struct exec_run *run = NM_CONTAINER(it, struct exec_run, item);
        run->plugin = NULL;
        run_kill(run);
        if (plugin->all->closing)
            run_send_result(run, -ECANCELED, "the agent is shutting down");
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Renders templates in the child process nomad-render. A job can call hundreds of
 * functions with any arguments. Each one must keep the limits itself, but a mistake in
 * one of them must not crash or block the agent, nor exhaust its memory.
 *
 *   agent                    child
 *     RENDER          -->
 *                     <--    ENV, FILE, DATA, RANDOM or ADDRESSES
 *     ANSWER          -->    (both repeat)
 *                     <--    RESULT
 *
 * Each message is a struct render_message, and `size` bytes. The child serves all jobs,
 * with the rights of the agent. The agent kills it if a rendering continues after its
 * deadline or its cancellation, and starts another one for the next template. */
#include <malloc.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/child.h"
#include "base/confine.h"
#include "base/crypto/entropy.h"
#include "base/crypto/secret.h"
#include "base/ip.h"
#include "base/limits.h"
#include "client/client.h"
#include "client/template/template.h"
#include "template/template.h"

/* Enough for the values, the watched data and the output, each with one copy. */
#define MEMORY_MB 1536
#define REQUEST_BYTES_MAX TEMPLATE_VALUE_MAX /* of a message of the child */
#define CHECK_INTERVAL_MS 50                 /* No event reports used CPU time. */
#define GRACE_NS (200 * NM_MILLISECOND)      /* in which the child ends by itself */
#define ORPHAN_CPU_SECONDS (2 * TEMPLATE_CPU_SECONDS_MAX)
#define TRIM_BYTES (4u << 20)

enum render_type { RENDER, ANSWER, RESULT, ENV, FILE_CONTENT, DATA, RANDOM, ADDRESSES };

struct render_message {
    enum render_type type;
    enum renderer_source source; /* DATA */
    int code;                    /* ANSWER, RESULT; if negative, a text explains it */
    /* DATA: the child has the value. ANSWER: the value exists. RESULT: data is missing.
     */
    bool flag;
    bool must_stop, is_exhausted;
    bool error_on_missing_key, hides_secrets, has_deny; /* RENDER */
    int64_t now_ns, cpu_left_ns;
    size_t steps, bytes, memory_bytes; /* as in template_usage and renderer_outcome */
    size_t size;
};

struct renderer_process {
    int fd; /* negative while no child runs */
    pid_t child;
    clockid_t clock;    /* CPU time of the child */
    int64_t counted_ns; /* the part of it that is in child_cpu_ns */
};

static thread_local int64_t child_cpu_ns;

static int64_t clock_read_ns(clockid_t clock)
{
    struct timespec used = { 0 };

    (void)clock_gettime(clock, &used);
    return used.tv_sec * NM_SECOND + used.tv_nsec;
}

/* Unlike the wall clock, this clock does not depend on the load of the machine. */
int64_t template_read_thread_cpu_ns(void)
{
    return clock_read_ns(CLOCK_THREAD_CPUTIME_ID) + child_cpu_ns;
}

/* ---- messages ---------------------------------------------------------------------- */

/* One end of the socket. `check` runs while the other side is silent; a negative result
 * ends the wait. NULL: wait without end. */
struct render_channel {
    int fd;
    int (*check)(struct render_channel *channel);
};

static int channel_transfer(struct render_channel *channel, void *data, size_t size,
                            short direction)
{
    for (size_t done = 0; done < size;) {
        struct pollfd watch = { .fd = channel->fd, .events = direction };
        char *rest = (char *)data + done;
        ssize_t count =
            direction == POLLIN
                ? recv(channel->fd, rest, size - done, MSG_DONTWAIT)
                : send(channel->fd, rest, size - done, MSG_DONTWAIT | MSG_NOSIGNAL);
        int code = 0;

        if (count > 0)
            done += (size_t)count;
        else if (count == 0 || errno != EAGAIN)
            return -EPIPE;
        else if (poll(&watch, 1, channel->check ? CHECK_INTERVAL_MS : -1) == 0)
            code = channel->check(channel);
        if (code < 0)
            return code;
    }
    return 0;
}

static int channel_send(struct render_channel *channel, struct render_message message,
                        const void *data, size_t size)
{
    int code;

    message.size = size;
    code = channel_transfer(channel, &message, sizeof message, POLLOUT);
    return code < 0 ? code
                    : channel_transfer(channel, (void *)(uintptr_t)data, size, POLLOUT);
}

/* Replaces the content of `payload`, which then ends with a zero byte. */
static int channel_receive(struct render_channel *channel, size_t size_max,
                           struct render_message *ret, struct nm_buf *payload)
{
    int code = channel_transfer(channel, ret, sizeof *ret, POLLIN);

    if (code < 0 || ret->size > size_max)
        return code < 0 ? code : -EMSGSIZE;
    nm_buf_clear(payload);
    nm_buf_reserve(payload, ret->size + 1);
    payload->n = ret->size;
    payload->p[payload->n] = '\0';
    return channel_transfer(channel, payload->p, payload->n, POLLIN);
}

static void text_put(struct nm_buf *out, const char *text)
{
    nm_buf_put(out, nm_s(text), strlen(nm_s(text)) + 1);
}

static const char *text_take(const char **input)
{
    const char *text = *input;

    *input += strlen(text) + 1;
    return text;
}

/* The decoder of msgpack has limits for untrusted input, which watched data can exceed.
 */
static void value_put(struct nm_buf *out, const struct nm_value *value)
{
    nm_buf_put(out, value, sizeof *value);
    if (value->type == NM_STRING)
        nm_buf_put(out, value->s, value->len);
    for (size_t i = 0; value->type >= NM_LIST && i < value->n; i++) {
        if (value->type == NM_MAP)
            text_put(out, value->k[i]);
        value_put(out, value->v[i]);
    }
}

static struct nm_value *value_take(const char **input, struct nm_arena *arena)
{
    struct nm_value head, *value;

    memcpy(&head, *input, sizeof head);
    *input += sizeof head;
    if (head.type == NM_STRING) {
        *input += head.len;
        return nm_value_strn(arena, *input - head.len, head.len);
    }
    if (head.type < NM_LIST)
        return nm_arena_mem(arena, &head, sizeof head);
    value = head.type == NM_MAP ? nm_value_map(arena) : nm_value_list(arena);
    for (size_t i = 0; i < head.n; i++) {
        const char *key = head.type == NM_MAP ? text_take(input) : NULL;

        if (key)
            nm_value_put(arena, value, key, value_take(input, arena));
        else
            nm_value_add(arena, value, value_take(input, arena));
    }
    return value;
}

static int template_render_here(const char *text, const struct renderer_options *options,
                                const struct renderer_io *io, struct nm_buf *out,
                                struct renderer_outcome *ret, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    int code = renderer_run(text, options, io, arena, out, &ret->lacks_data, reterr);

    ret->memory_bytes = nm_arena_size(arena);
    return code;
}

/* ---- the child --------------------------------------------------------------------- */

static struct {
    struct render_channel channel;
    struct template_usage usage;
    _Atomic bool must_stop;
    struct nm_buf answer;
    struct nm_arena *arena;   /* of the watched data of one rendering */
    struct nm_map *values;    /* "<source> <key>" -> struct nm_value */
    struct nm_map *variables; /* name -> struct nm_value, which is null if it is unset */
} worker = { .channel.fd = STDIN_FILENO };

static void worker_set_limits(const struct render_message *message)
{
    worker.must_stop = message->must_stop;
    worker.usage.cpu_deadline_ns = template_read_thread_cpu_ns() + message->cpu_left_ns;
}

/* Returns the answer of the agent. Its payload is in worker.answer until the next one. */
static struct render_message worker_ask(struct render_message request, const char *key)
{
    struct render_message answer;

    if (channel_send(&worker.channel, request, key, strlen(key)) < 0 ||
        channel_receive(&worker.channel, SIZE_MAX, &answer, &worker.answer) < 0)
        _exit(0);
    worker_set_limits(&answer);
    return answer;
}

static const char *worker_get_env(void *, const char *name)
{
    struct nm_value *value = nm_map_get(worker.variables, name);

    if (!value) {
        value = worker_ask((struct render_message){ .type = ENV }, name).flag
                    ? nm_value_str(worker.arena, nm_buf_cstr(&worker.answer))
                    : nm_value_null(worker.arena);
        nm_map_put(worker.variables, name, value);
    }
    return value->type == NM_STRING ? value->s : NULL;
}

static int worker_read_file(void *, const char *path, struct nm_buf *out,
                            struct nm_error *reterr)
{
    struct render_message answer =
        worker_ask((struct render_message){ .type = FILE_CONTENT }, path);

    if (answer.code == 0)
        nm_buf_put(out, worker.answer.p, worker.answer.n);
    else if (answer.flag)
        nm_fail(reterr, answer.code, "%s", nm_buf_cstr(&worker.answer));
    return answer.code;
}

/* Asks each time, because the agent computes a digest of all reads. */
static const struct nm_value *worker_get_value(void *, enum renderer_source source,
                                               const char *key)
{
    _cleanup_free_ char *name = nm_asprintf("%d %s", source, key);
    struct nm_value *value = nm_map_get(worker.values, name);
    struct render_message request = { .type = DATA, .source = source, .flag = value };
    const char *input;

    if (!worker_ask(request, key).flag)
        return NULL;
    if (!value) {
        input = (const char *)worker.answer.p;
        value = value_take(&input, worker.arena);
        nm_map_put(worker.values, name, value);
    }
    return value;
}

static void worker_fill_random(void *data, size_t size)
{
    (void)worker_ask((struct render_message){ .type = RANDOM }, "");
    nm_entropy(data, size);
}

static void worker_read_addresses(struct nm_arena *arena, struct nm_ifaces *ret)
{
    (void)worker_ask((struct render_message){ .type = ADDRESSES }, "");
    nm_ifaces_read(arena, ret);
}

/* `input` has the name, the delimiters, the template, and the disabled functions. */
static int worker_render(const struct render_message *request, const char *input,
                         struct nm_buf *out, struct renderer_outcome *ret,
                         struct nm_error *reterr)
{
    const struct renderer_io io = { .env = worker_get_env,
                                    .file = worker_read_file,
                                    .data = worker_get_value,
                                    .addresses = worker_read_addresses,
                                    .random = worker_fill_random,
                                    .now_ns = request->now_ns };
    nomad_strings deny = { 0 };
    struct renderer_options options = { .error_on_missing_key =
                                            request->error_on_missing_key,
                                        .hides_secrets = request->hides_secrets,
                                        .deny = request->has_deny ? &deny : NULL,
                                        .usage = &worker.usage };
    const char *end = input + request->size, *text;

    options.name = text_take(&input);
    options.left = text_take(&input);
    options.right = text_take(&input);
    text = text_take(&input);
    while (input < end)
        nm_strings_push(worker.arena, &deny, text_take(&input));
    worker.usage = (struct template_usage){ .steps = request->steps,
                                            .bytes = request->bytes,
                                            .is_exhausted = request->is_exhausted,
                                            .cpu_ns = template_read_thread_cpu_ns,
                                            .must_stop = &worker.must_stop };
    worker_set_limits(request);
    return template_render_here(text, &options, &io, out, ret, reterr);
}

/* Serves one request. Returns the bytes that it has used, or a negative code. */
static ssize_t worker_serve(void)
{
    _cleanup_(nm_buf_done) struct nm_buf input = { 0 }, out = { 0 };
    struct render_message message;
    struct renderer_outcome outcome;
    struct nm_error error = { 0 };
    size_t used_bytes;
    int code = channel_receive(&worker.channel, SIZE_MAX, &message, &input);

    if (code < 0)
        return code;
    /* The signal ends an endless function if the agent no longer exists. */
    setitimer(ITIMER_PROF, &(struct itimerval){ .it_value.tv_sec = ORPHAN_CPU_SECONDS },
              NULL);
    worker.arena = nm_arena_new();
    worker.values = nm_map_new();
    worker.variables = nm_map_new();
    code = worker_render(&message, (const char *)input.p, &out, &outcome, &error);
    used_bytes = outcome.memory_bytes + nm_arena_size(worker.arena) + out.n;
    nm_map_free(worker.values);
    nm_map_free(worker.variables);
    nm_arena_free(worker.arena);
    nm_buf_done(&worker.answer);
    message = (struct render_message){ .type = RESULT,
                                       .code = code,
                                       .flag = outcome.lacks_data,
                                       .is_exhausted = worker.usage.is_exhausted,
                                       .steps = worker.usage.steps,
                                       .bytes = worker.usage.bytes,
                                       .memory_bytes = outcome.memory_bytes };
    nm_buf_clear(&input);
    text_put(&input, error.what);
    nm_buf_put(&input, out.p, NM_MIN(out.n, TEMPLATE_OUT_MAX));
    code = channel_send(&worker.channel, message, input.p, input.n);
    return code < 0 ? code : (ssize_t)used_bytes;
}

void client_renderer_main(void)
{
    sigset_t none;

    nm_oom_score_raise();
    nm_guard_memory();
    prctl(PR_SET_NAME, "nomad-render");
    (void)setsid(); /* Signals of the terminal are for the agent. */
    /* A service manager can signal all processes. The agent ends this one itself. */
    signal(SIGTERM, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    for (ssize_t used_bytes; (used_bytes = worker_serve()) >= 0;)
        if (used_bytes > TRIM_BYTES)
            malloc_trim(0);
    _exit(0);
}

/* ---- the agent --------------------------------------------------------------------- */

struct rendering {
    struct render_channel channel;
    struct renderer_process *process;
    struct template_usage *usage;
    const struct renderer_io *io;
};

static void process_count_cpu(struct renderer_process *process)
{
    int64_t used_ns = NM_MAX(clock_read_ns(process->clock), process->counted_ns);

    child_cpu_ns += used_ns - process->counted_ns;
    process->counted_ns = used_ns;
}

/* Returns the wait status of the child, or 0 if none runs. */
static int process_stop(struct renderer_process *process)
{
    if (process->fd < 0)
        return 0;
    close(process->fd);
    process->fd = -1;
    return nm_child_stop(process->child);
}

/* Ends the child after a failed exchange. The kernel's SIGKILL means that the node lacks
 * memory; a crash has another signal. */
static int process_fail(struct renderer_process *process, int code,
                        struct nm_error *reterr)
{
    int status = process_stop(process);

    if (code == -EPIPE &&
        (WIFSIGNALED(status) ? WTERMSIG(status) == SIGKILL
                             : WEXITSTATUS(status) == NM_CHILD_NOT_LOADED))
        return nm_fail(reterr, RENDERER_UNAVAILABLE,
                       "the process that renders templates has ended");
    return nm_fail(reterr, NM_EINVALID,
                   "the rendering crashed, or needed more than %d seconds of CPU time "
                   "or %d MiB of memory: simplify the template",
                   TEMPLATE_CPU_SECONDS_MAX, MEMORY_MB);
}

static int process_start_if_needed(struct renderer_process *process)
{
    static const struct nm_child_options options = { .name = "nomad-render",
                                                     .argument = CLIENT_RENDERER_ARGUMENT,
                                                     .memory_mb = MEMORY_MB,
                                                     .shares_errors = true };

    /* An idle child sends nothing, unless it has ended. */
    if (process->fd >= 0 && poll(&(struct pollfd){ process->fd, POLLIN, 0 }, 1, 0) <= 0)
        return 0;
    process_stop(process);
    process->fd = nm_child_start(&options, &process->child);
    process->counted_ns = 0;
    return process->fd < 0 ? process->fd
                           : -clock_getcpuclockid(process->child, &process->clock);
}

static struct render_message rendering_describe(const struct rendering *rendering,
                                                enum render_type type)
{
    const struct template_usage *usage = rendering->usage;

    process_count_cpu(rendering->process);
    return (struct render_message){
        .type = type,
        .must_stop = usage->must_stop && *usage->must_stop,
        .cpu_left_ns = usage->cpu_deadline_ns - usage->cpu_ns(),
    };
}

static int rendering_check(struct render_channel *channel)
{
    struct render_message state =
        rendering_describe(NM_CONTAINER(channel, struct rendering, channel), ANSWER);

    return state.must_stop || state.cpu_left_ns < -GRACE_NS ? -ETIME : 0;
}

/* Runs the function of `io` for a request of the child. Returns true if it has a result.
 * The child reads random bytes and addresses itself, so these calls only report the use.
 */
static bool request_run(const struct render_message *request, const char *key,
                        const struct renderer_io *io, struct nm_buf *out, int *ret_code)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    const struct nm_value *value;
    struct nm_error error = { 0 };
    const char *text;

    if (request->type == ENV && (text = io->env(io->arg, key))) {
        nm_buf_puts(out, text);
        return true;
    }
    if (request->type == DATA && io->data &&
        (value = io->data(io->arg, request->source, key))) {
        if (!request->flag)
            value_put(out, value);
        return true;
    }
    if (request->type == FILE_CONTENT &&
        (*ret_code = io->file(io->arg, key, out, &error)) < 0) {
        nm_buf_clear(out);
        nm_buf_puts(out, error.what);
        return error.code != 0;
    }
    if (request->type == RANDOM)
        io->random(&(char){ 0 }, 1);
    if (request->type == ADDRESSES)
        io->addresses(arena = nm_arena_new(), &(struct nm_ifaces){ .route = "" });
    return false;
}

static int rendering_answer(struct rendering *rendering,
                            const struct render_message *request, const char *key)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    int code = 0;
    bool has_result = request_run(request, key, rendering->io, &out, &code);
    struct render_message answer = rendering_describe(rendering, ANSWER);

    answer.code = code;
    answer.flag = has_result;
    return channel_send(&rendering->channel, answer, out.p, out.n);
}

static int rendering_send_request(struct rendering *rendering, const char *text,
                                  const struct renderer_options *options)
{
    _cleanup_(nm_buf_done) struct nm_buf input = { 0 };
    struct render_message request = rendering_describe(rendering, RENDER);

    request.error_on_missing_key = options->error_on_missing_key;
    request.hides_secrets = options->hides_secrets;
    request.has_deny = options->deny != NULL;
    request.now_ns = rendering->io->now_ns;
    request.steps = rendering->usage->steps;
    request.bytes = rendering->usage->bytes;
    request.is_exhausted = rendering->usage->is_exhausted;
    text_put(&input, options->name);
    text_put(&input, options->left);
    text_put(&input, options->right);
    text_put(&input, text);
    for (uint32_t i = 0; options->deny && i < options->deny->n; i++)
        text_put(&input, options->deny->v[i]);
    return channel_send(&rendering->channel, request, input.p, input.n);
}

/* Answers the requests of the child until it sends the result. */
static int rendering_wait(struct rendering *rendering, struct render_message *ret,
                          struct nm_buf *payload)
{
    for (;;) {
        int code = channel_receive(&rendering->channel, REQUEST_BYTES_MAX, ret, payload);

        if (code < 0 || ret->type == RESULT)
            return code;
        code = rendering_answer(rendering, ret, (const char *)payload->p);
        if (code < 0)
            return code;
    }
}

int renderer_process_run(struct renderer_process *process, const char *text,
                         const struct renderer_options *options,
                         const struct renderer_io *io, struct nm_buf *out,
                         struct renderer_outcome *ret, struct nm_error *reterr)
{
    struct rendering rendering = { { -1, rendering_check }, process, options->usage, io };
    _cleanup_(nm_buf_done) struct nm_buf payload = { 0 };
    struct render_message result;
    size_t error_size;
    int code;

    *ret = (struct renderer_outcome){ 0 };
    if (!process)
        return template_render_here(text, options, io, out, ret, reterr);
    code = process_start_if_needed(process);
    if (code < 0) {
        process_stop(process);
        return nm_fail(reterr, RENDERER_UNAVAILABLE,
                       "cannot start the process that renders templates: %s",
                       nm_code_text(code));
    }
    rendering.channel.fd = process->fd;
    code = rendering_send_request(&rendering, text, options);
    if (code == 0)
        code = rendering_wait(&rendering, &result, &payload);
    process_count_cpu(process);
    if (code < 0)
        return process_fail(process, code, reterr);
    options->usage->steps = result.steps;
    options->usage->bytes = result.bytes;
    options->usage->is_exhausted = result.is_exhausted;
    *ret = (struct renderer_outcome){ result.flag, result.memory_bytes };
    error_size = NM_MIN(strlen((const char *)payload.p) + 1, payload.n);
    nm_buf_put(out, payload.p + error_size, payload.n - error_size);
    return result.code < 0 ? nm_fail(reterr, result.code, "%s", payload.p) : 0;
}

struct renderer_process *renderer_process_new(void)
{
    struct renderer_process *process = nm_alloc(sizeof *process);

    process->fd = -1;
    return process;
}

void renderer_process_free(struct renderer_process *process)
{
    if (process)
        process_stop(process);
    free(process);
}

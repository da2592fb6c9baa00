/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a worker: loads the plugin, describes it to the agent, reads
 * messages, and exits. */
#include "plugin/worker/worker.h"

#include <sys/socket.h>
#include <unistd.h>

#include "base/crypto/secret.h"
#include "model/model.h"

/* ---- to the agent ------------------------------------------------------------------ */
static void worker_write(struct worker *worker, const struct nm_buf *buffer)
{
    size_t done = 0;

    pthread_mutex_lock(&worker->out_lock);
    while (done < buffer->n) {
        ssize_t n = send(worker->fd, buffer->p + done, buffer->n - done, MSG_NOSIGNAL);
        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            break; /* the agent is gone; the reader thread notices this, too */
        done += (size_t)n;
    }
    pthread_mutex_unlock(&worker->out_lock);
}

bool worker_send(struct worker *worker, enum pw_type type, uint64_t id,
                 const struct nomad_schema *schema, const void *obj)
{
    static const struct pw_error too_large = {
        -EMSGSIZE, "", "the response is larger than the limit for messages"
    };
    struct nm_buf buffer = { 0 };
    bool fits;

    pw_frame(&buffer, type, id, schema, obj);
    fits = buffer.n <= PW_FRAME_MAX;
    if (!fits)
        nm_buf_clear(&buffer);
    /* The agent would mistake the ID of any other message for that of its own call. */
    if (!fits && (type == PW_REPLY || type == PW_FAILED))
        pw_frame(&buffer, PW_FAILED, id, &pw_error_schema, &too_large);
    worker_write(worker, &buffer);
    nm_buf_done(&buffer);
    return fits;
}

void worker_send_bytes(struct worker *worker, enum pw_type type, uint64_t id, int first,
                       const void *data, size_t size)
{
    const char *from = size ? data : ""; /* `size` == 0 marks the end of the output */
    struct nm_buf buffer = { 0 };
    size_t done = 0;

    do {
        size_t k = NM_MIN(size - done, PW_CHUNK);
        struct pw_header header = { .length = (uint32_t)(k + (first >= 0)),
                                    .type = (uint16_t)type,
                                    .id = id };
        nm_buf_clear(&buffer);
        nm_buf_put(&buffer, &header, sizeof header);
        if (first >= 0)
            nm_buf_putc(&buffer, first);
        nm_buf_put(&buffer, from + done, k);
        worker_write(worker, &buffer);
        done += k;
    } while (done < size);
    nm_buf_done(&buffer);
}

int worker_call_agent(struct worker *worker, enum pw_type type,
                      const struct nomad_schema *schema, const void *obj,
                      const struct nomad_schema *reply, struct nm_arena *arena, void *ret)
{
    struct agent_call call = { 0 }, **at;
    struct nm_error error = { 0 };
    bool is_sent;
    int r;

    pthread_cond_init(&call.answered, NULL);
    pthread_mutex_lock(&worker->lock);
    call.id = ++worker->next_id;
    call.next = worker->calls;
    worker->calls = &call;
    pthread_mutex_unlock(&worker->lock);
    is_sent = worker_send(worker, type, call.id, schema, obj);
    pthread_mutex_lock(&worker->lock);
    while (is_sent && !call.done && !worker->broken)
        pthread_cond_wait(&call.answered, &worker->lock);
    for (at = &worker->calls; *at != &call; at = &(*at)->next)
        ;
    *at = call.next;
    pthread_mutex_unlock(&worker->lock);
    pthread_cond_destroy(&call.answered);
    if (!is_sent)
        return reason_set(-EMSGSIZE, "the plugin's request to the agent is too large: "
                                     "shorten the texts in the job");
    r = call.done ? call.code : -EPIPE;
    if (r < 0)
        reason_set(r, call.what ? call.what : "the agent has exited");
    else if (reply) {
        r = pw_decode(reply, call.reply.p, call.reply.n, arena, ret, &error);
        if (r < 0)
            reason_set(r, error.what);
    }
    free(call.what);
    nm_buf_done(&call.reply);
    return r;
}

/* ---- the plugin ----------------------------------------------------------------------
 */
void worker_init_secrets(struct worker *worker)
{
    (void)worker;
    nm_guard_memory();
}

bool worker_implements(const struct worker *worker, const struct worker_route *route)
{
    void (*function)(void);

    if (!route->name)
        return true;
    memcpy(&function, worker->ops.of_any_kind + route->function_offset, sizeof function);
    return function;
}

static int worker_check_ops(struct worker *worker, struct nm_error *error)
{
    if (!worker->kind)
        return nm_fail(error, -ENOTSUP,
                       "this version does not support plugins of kind '%s'",
                       plugin_kind_text((int)worker->plugin.kind));
    if (!worker->plugin.ops)
        return nm_fail(error, -ENOEXEC, "the plugin exports no functions (ops is NULL)");
    if (!worker->plugin.list_external != !worker->plugin.remove_external)
        return nm_fail(
            error, -ENOEXEC,
            "a plugin must implement both list_external and remove_external, or neither");
    memcpy(&worker->ops, worker->plugin.ops,
           NM_MIN(*(const uint32_t *)worker->plugin.ops, worker->kind->ops_size));
    if (worker->plugin.config && pw_schema_check(worker->plugin.config, error) < 0)
        return nm_error_prepend(error, "config");
    for (size_t i = 0; i < worker->kind->routes_n; i++) {
        const struct worker_route *route = &worker->kind->routes[i];

        if (route->flags & CALL_REQUIRED && !worker_implements(worker, route))
            return nm_fail(error, -ENOEXEC, "a %s plugin must implement %s",
                           plugin_kind_text((int)worker->plugin.kind), route->name);
    }
    return worker->kind->check ? worker->kind->check(worker, error) : 0;
}

void operations_add(struct nm_arena *arena, nomad_strings *strings, const char *name,
                    bool exists)
{
    if (exists)
        nm_strings_push(arena, strings, name);
}

static void worker_send_hello(struct worker *worker)
{
    struct nm_arena *arena = nm_arena_new();
    struct pw_plugin description = { .protocol = PW_VERSION,
                                     .kind = worker->plugin.kind,
                                     .abi_major = worker->plugin.abi_major,
                                     .abi_minor = worker->plugin.abi_minor,
                                     .name = worker->plugin.name,
                                     .version = worker->plugin.version };

    description.config =
        worker->plugin.config ? pw_schema_pack(arena, worker->plugin.config) : NULL;
    operations_add(arena, &description.ops, "init", worker->plugin.init);
    operations_add(arena, &description.ops, "fini", worker->plugin.fini);
    operations_add(arena, &description.ops, "list_external",
                   worker->plugin.list_external);
    for (size_t i = 0; i < worker->kind->routes_n; i++) {
        const struct worker_route *route = &worker->kind->routes[i];

        operations_add(arena, &description.ops, route->name,
                       route->name && worker_implements(worker, route));
    }
    if (worker->kind->describe)
        worker->kind->describe(worker, arena, &description);
    worker_send(worker, PW_HELLO, 0, &pw_plugin_schema, &description);
    nm_arena_unref(arena);
}

/* Lets a bridge take the name and description of the program that it is used for. */
static int worker_become_guest(struct worker *worker, const struct nomad_guest *file,
                               struct nm_error *error)
{
    char reason[1024] = "";
    struct nomad_guest guest = *file;
    int r;

    if (!worker->plugin.become)
        return nm_fail(
            error, -ENOEXEC,
            "the plugin %s cannot run plugins of other programs, such as those "
            "of HashiCorp Nomad",
            worker->plugin.name);
    guest.why = reason;
    guest.why_n = sizeof reason;
    r = worker->plugin.become(&guest, &worker->plugin);
    return r < 0 ? nm_fail(error, r, "%s", *reason ? reason : nm_code_text(r)) : 0;
}

static int worker_load_plugin(struct worker *worker, int image, const char *name,
                              const struct nomad_guest *guest, kind_lookup *find_kind,
                              struct nm_error *error)
{
    int r = plugin_load(image, guest ? PLUGIN_BRIDGE_NAME : name, &worker->lib, error);

    if (r < 0)
        return r;
    memcpy(&worker->plugin, worker->lib.plugin,
           NM_MIN(worker->lib.plugin->size, sizeof worker->plugin));
    if (guest)
        r = worker_become_guest(worker, guest, error);
    if (r < 0)
        return r;
    worker->kind = find_kind(worker->plugin.kind);
    r = worker_check_ops(worker, error);
    if (r < 0)
        return r;
    services_fill(&worker->host);
    if (worker->kind->begin)
        worker->kind->begin(worker);
    worker->instance =
        (struct nomad_instance){ .size = sizeof worker->instance,
                                 .ref = NOMAD_REF_INSTANCE,
                                 .host = &worker->host,
                                 .state = nm_alloc(worker->plugin.state_size + 1),
                                 .data_dir = "",
                                 .node_id = "" };
    return 0;
}

/* ---- the reader -------------------------------------------------------------------- */
static void worker_read_messages(struct worker *worker)
{
    struct nm_buf in = { 0 };

    for (;;) {
        struct pw_header header;
        const uint8_t *body;
        size_t at = 0, had;
        int64_t k;
        ssize_t n;

        nm_buf_reserve(&in, 65536);
        n = recv(worker->fd, in.p + in.n, 65536, 0);
        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            break;
        in.n += (size_t)n;
        while ((k = pw_next(in.p + at, in.n - at, &header, &body)) > 0) {
            worker_dispatch(worker, &header, body);
            at += (size_t)k;
        }
        had = in.n;
        nm_buf_drop(&in, at);
        /* the processed bytes may have contained secrets */
        nm_wipe(in.p + in.n, had - in.n);
        if (k < 0)
            break; /* the agent has sent an invalid frame */
    }
    nm_buf_done(&in);
}

/* Cancels everything that waits for the agent or for input. */
static void worker_cancel_waits(struct worker *worker)
{
    pthread_mutex_lock(&worker->lock);
    worker->broken = true;
    for (struct worker_stream *stream = worker->streams; stream; stream = stream->next)
        stream_cancel(stream);
    for (struct worker_stream *stream = worker->runs; stream; stream = stream->next)
        stream_cancel(stream);
    for (struct worker_task *task = worker->tasks; task; task = task->next)
        __atomic_store_n(&task->unwanted, true, __ATOMIC_RELAXED);
    for (struct agent_call *call = worker->calls; call; call = call->next)
        pthread_cond_signal(&call->answered);
    pthread_mutex_unlock(&worker->lock);
}

static void worker_finish(struct worker *worker)
{
    worker_cancel_waits(worker);
    strand_free(worker->main);
    strand_free(worker->collect);
    strand_free(worker->metrics);
    strands_end(worker->strands);
    timers_end(worker);
    if (worker->kind->end)
        worker->kind->end(worker);
    strands_free(worker->strands);
    if (worker->inited && worker->plugin.fini)
        worker->plugin.fini(&worker->instance);
    nm_arena_unref(worker->arena);
    free(worker->instance.state);
    free(worker->alloc_dir);
}

static struct worker *worker_new(int fd, bool in_process)
{
    struct worker *worker = nm_alloc(sizeof *worker);
    pthread_condattr_t attr;

    worker->fd = fd;
    worker->in_process = in_process;
    pthread_mutex_init(&worker->out_lock, NULL);
    pthread_mutex_init(&worker->lock, NULL);
    pthread_mutex_init(&worker->timer_lock, NULL);
    pthread_cond_init(&worker->exec_ended, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&worker->timer_change, &attr);
    pthread_condattr_destroy(&attr);
    return worker;
}

static void worker_free(struct worker *worker)
{
    close(worker->fd);
    pthread_mutex_destroy(&worker->out_lock);
    pthread_mutex_destroy(&worker->lock);
    pthread_mutex_destroy(&worker->timer_lock);
    pthread_cond_destroy(&worker->exec_ended);
    pthread_cond_destroy(&worker->timer_change);
    free(worker);
}

int worker_run(int fd, int image, const char *name, const struct nomad_guest *guest,
               bool in_process, kind_lookup *find_kind)
{
    struct worker *worker = worker_new(fd, in_process);
    struct nm_error error = { 0 };
    int r = worker_load_plugin(worker, image, name, guest, find_kind, &error);

    if (r == -EAGAIN && guest) {
        fprintf(stderr, "%s\n", error.what); /* the agent logs it, and tries again */
    } else if (r < 0) {
        worker_send(worker, PW_REFUSED, 0, &pw_error_schema,
                    &(struct pw_error){ r, error.where, error.what });
    } else {
        worker->arena = nm_arena_new();
        worker->strands = strands_new();
        worker->main = strand_new(worker->strands);
        worker->collect = strand_new(worker->strands);
        worker->metrics = strand_new(worker->strands);
        worker_send_hello(worker);
        worker_read_messages(worker);
        worker_finish(worker);
    }
    worker_free(worker);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, recovers, stops and destroys the tasks of an external go-plugin driver.
 *
 * The output goes through a carrier process (output.c), which survives the end of the
 * agent, this worker and the driver. It runs until the task is destroyed. */
#include <poll.h>
#include <signal.h>
#include <sys/syscall.h>

#include "common/text/text.h"
#include "common/engine/metadata.h"
#include "goplugin.h"

/* Time that the driver gets to stop a task, in addition to the task's own timeout. The
 * host allows one minute, in which task_stop() must also be able to force the stop. */
#define STOP_NS (20 * SECOND)
#define END_S 10 /* seconds to wait for the exit event after a stop */
#define SHORT_NS (30 * SECOND)
#define PID_BITS 22
#define WAIT_RETRY_MS 1000
#define UNANSWERED_START_S 300 /* limit for a start whose worker has exited */
#define RUNNING 1
#define EXITED 2

static pthread_mutex_t list_lock = PTHREAD_MUTEX_INITIALIZER;
static struct goplugin_task *list;
static unsigned left_behind;

static int64_t clock_now_s(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

static void *task_request(struct nomad_task *task, const struct grpc_call *call,
                          const void *request, const char *what)
{
    struct grpc_status st;
    void *answer = peer_ask(call, request, &st);

    if (!answer)
        nomad_fail(task, grpc_errno(&st), "the driver cannot %s the task: %s", what,
                   st.message);
    return answer;
}

/* ---- exit -------------------------------------------------------------------------- */
static void task_report_exit(struct goplugin_task *task, const Go__Waited *w,
                             const char *error)
{
    struct nomad_exit exit = { .size = sizeof exit, .error = error };

    if (w && *w->error)
        exit.error = w->error;
    if (w && w->result) {
        exit.code = w->result->code;
        exit.signal = w->result->signal;
        exit.oom = w->result->oom;
    }
    if (exit.error)
        processes_kill(task->task);
    output_drain(task->task);
    task->task->host->driver->exited(task->task, &exit);
    pthread_mutex_lock(&task->lock);
    task->exited = true;
    pthread_cond_broadcast(&task->changed);
    pthread_mutex_unlock(&task->lock);
}

static void *task_wait_exit(void *arg)
{
    struct goplugin_task *task = arg;
    struct grpc_call call = peer_call(DRIVER "WaitTask", &go__waited__descriptor, 0);
    Go__TaskRef m = GO__TASK_REF__INIT;
    struct grpc_status st;
    struct pollfd canceled = { task->cancel.fd, POLLIN, 0 };
    Go__Waited *w;

    m.task_id = (char *)(uintptr_t)task->task->id;
    call.cancel = &task->cancel;
    /* A lost connection says nothing about the task. */
    while (!(w = peer_ask(&call, &m, &st)) && st.code == GRPC_UNAVAILABLE)
        if (poll(&canceled, 1, WAIT_RETRY_MS) > 0)
            return NULL;
    if (w || st.code != GRPC_CANCELLED)
        task_report_exit(task, w, w ? NULL : st.message);
    grpc_free(w);
    return NULL;
}

/* ---- saved state ------------------------------------------------------------------- */
static struct goplugin_task *running_new(struct nomad_task *task)
{
    struct goplugin_task *goplugin_task = calloc(1, sizeof *goplugin_task);

    if (!goplugin_task || grpc_cancel_init(&goplugin_task->cancel) < 0)
        abort();
    goplugin_task->task = task;
    pthread_mutex_init(&goplugin_task->lock, NULL);
    pthread_cond_init(&goplugin_task->changed, NULL);
    task->user_data = goplugin_task;
    pthread_mutex_lock(&list_lock);
    goplugin_task->next = list;
    list = goplugin_task;
    pthread_mutex_unlock(&list_lock);
    return goplugin_task;
}

static void running_free(struct nomad_task *task)
{
    struct goplugin_task *goplugin_task = task->user_data, **at;

    if (!goplugin_task)
        return;
    pthread_mutex_lock(&list_lock);
    for (at = &list; *at != goplugin_task; at = &(*at)->next)
        ;
    *at = goplugin_task->next;
    pthread_mutex_unlock(&list_lock);
    grpc_cancel(&goplugin_task->cancel);
    if (goplugin_task->waiter_on)
        pthread_join(goplugin_task->waiter, NULL);
    if (goplugin_task->measurer_on)
        pthread_join(goplugin_task->measurer, NULL);
    grpc_cancel_done(&goplugin_task->cancel);
    pthread_mutex_destroy(&goplugin_task->lock);
    pthread_cond_destroy(&goplugin_task->changed);
    ((struct goplugin_state *)task->state)->driver_state = "";
    free(goplugin_task->driver_state);
    free(goplugin_task);
    task->user_data = NULL;
}

void task_forget(struct nomad_task *task)
{
    const struct goplugin_task *goplugin_task = task->user_data;

    left_behind += goplugin_task && goplugin_task->waiter_on && !goplugin_task->exited;
    running_free(task);
}

unsigned tasks_count_left_behind(void)
{
    return left_behind;
}

/* ---- start and recover ------------------------------------------------------------- */
/* Returns a number that differs for each start of the program. */
static int64_t peer_get_id(void)
{
    return (int64_t)(peer.started << PID_BITS) | peer.pid;
}

/* Returns true if a later start can succeed, which a driver reports in the details of its
 * error. */
static bool error_is_temporary(const struct grpc_status *st)
{
    Go__Status *s = go__status__unpack(NULL, st->details_n, st->details);
    bool retry = st->code == GRPC_UNAVAILABLE;

    for (size_t i = 0; s && i < s->n_details; i++) {
        const ProtobufCBinaryData *v = &s->details[i]->value;
        Go__Recoverable *r = strstr(s->details[i]->type_url, "RecoverableError")
                                 ? go__recoverable__unpack(NULL, v->len, v->data)
                                 : NULL;

        retry = retry || (r && r->recoverable);
        grpc_free(r);
    }
    grpc_free(s);
    return retry;
}

static int watch_task(struct nomad_task *task)
{
    struct goplugin_task *goplugin_task = task->user_data;

    goplugin_task->waiter_on =
        pthread_create(&goplugin_task->waiter, NULL, task_wait_exit, goplugin_task) == 0;
    return goplugin_task->waiter_on
               ? 0
               : nomad_fail(task, -EAGAIN,
                            "cannot create a thread that waits for the task");
}

static void task_save_handle(struct nomad_task *task, const Go__Handle *h)
{
    struct goplugin_task *goplugin_task = task->user_data;
    struct goplugin_state *st = task->state;

    goplugin_task->driver_state = text_base64(h->driver_state.data, h->driver_state.len);
    st->driver_state = goplugin_task->driver_state;
    st->version = h->version;
}

/* Passes the driver's network settings to the host. The strings are thread-local; the
 * host copies them before this thread's next call. */
static void task_report_network(const Go__Override *o, struct nomad_network *ret)
{
    static thread_local char ip[64], numbers[64][12], labels[64][64];
    static thread_local const char *k[64], *v[64];

    if (!o)
        return;
    snprintf(ip, sizeof ip, "%s", o->address);
    ret->ip = ip;
    ret->auto_advertise = o->auto_advertise;
    for (size_t i = 0; i < o->n_port_map && i < 64; i++) {
        snprintf(labels[i], sizeof labels[i], "%s", o->port_map[i]->key);
        snprintf(numbers[i], sizeof numbers[i], "%d", o->port_map[i]->value);
        k[i] = labels[i];
        v[i] = numbers[i];
        ret->ports = (nomad_map){ (uint32_t)i + 1, k, v };
    }
}

/* Replaces the sources of mounts that tasks can change, such as the files of templates,
 * by mount points of the host. The driver trusts these paths, and follows links. */
static int task_protect_mounts(struct nomad_task *task, Go__Task *message)
{
    for (size_t i = 0; i < message->n_mounts; i++) {
        Go__Mount *mount = message->mounts[i];
        char source[PATH_MAX];
        int code = engine_get_source(task, mount->host_path, source);

        if (code < 0)
            return code;
        free(mount->host_path);
        mount->host_path = strdup(source);
        if (!mount->host_path)
            abort();
    }
    return 0;
}

/* A driver without support for the network of a group ignores it. The task would then run
 * in the network of the node, which the job's namespace can forbid. */
static int task_check_network(struct nomad_task *task)
{
    if (!task->network->netns || !*task->network->netns)
        return 0;
    for (size_t i = 0; i < peer.can->n_network_modes; i++)
        if (peer.can->network_modes[i] == NETWORK_GROUP)
            return 0;
    return nomad_fail(task, -ENOTSUP,
                      "the driver does not support the network mode \"%s\": use the mode "
                      "\"host\", or another driver",
                      task->network->mode);
}

int task_start(struct nomad_task *task, struct nomad_network *ret_network)
{
    const struct grpc_call call =
        peer_call(DRIVER "StartTask", &go__started__descriptor, 0);
    struct goplugin_state *state = task->state;
    Go__Start m = GO__START__INIT;
    struct grpc_status st;
    Go__Started *s;
    int r;

    running_new(task);
    r = task_check_network(task);
    if (r == 0)
        r = metadata_report_gap(task, "drivers made for Nomad do not support this");
    if (r == 0)
        r = output_start(task);
    if (r < 0)
        return r;
    m.task = describe_task(task, true);
    if (!m.task)
        return -EINVAL;
    r = task_protect_mounts(task, m.task);
    if (r == 0) {
        state->is_requested = true;
        state->starter = peer_get_id();
        state->requested_s = clock_now_s();
        r = task->host->driver->save(task);
    }
    s = r < 0 ? NULL : peer_ask(&call, &m, &st);
    grpc_free(m.task);
    if (r < 0)
        return r;
    if (!s) {
        r = nomad_fail(task, error_is_temporary(&st) ? -EAGAIN : -EIO, "%s", st.message);
    } else if (s->result || !s->handle) {
        r = nomad_fail(task, s->result == 1 ? -EAGAIN : -EIO, "%s",
                       *s->error ? s->error
                                 : "the driver did not return a description of the "
                                   "started task");
    } else {
        task_save_handle(task, s->handle);
        task_report_network(s->network, ret_network);
        r = watch_task(task);
    }
    /* The next worker recovers a start that this one has canceled. */
    if (r < 0 && (s || st.code != GRPC_CANCELLED)) {
        processes_kill(task);
        state->starter = 0;
        (void)task->host->driver->save(task); /* A failure only delays a recovery. */
    }
    grpc_free(s);
    return r;
}

/* Fails with `code`, or with -EAGAIN if the status says nothing about the task. */
static int task_fail_search(struct nomad_task *task, const struct grpc_status *st,
                            int code)
{
    if (st->code == GRPC_UNAVAILABLE || st->code == GRPC_DEADLINE_EXCEEDED ||
        st->code == GRPC_CANCELLED)
        code = -EAGAIN;
    return nomad_fail(task, code, "the driver cannot find the task: %s", st->message);
}

/* Checks whether the driver has a task whose start was interrupted. A driver that has
 * crashed in StartTask, or is still in it, does not know a task that may run. */
static int task_check_started(struct nomad_task *task)
{
    const struct grpc_call call =
        peer_call(DRIVER "InspectTask", &go__inspected__descriptor, SHORT_NS);
    Go__TaskRef m = GO__TASK_REF__INIT;
    struct grpc_status st;
    const struct goplugin_state *state = task->state;
    int code = state->is_requested ? -EIDRM : -ENOENT;
    Go__Inspected *there;
    bool has_started;

    m.task_id = (char *)(uintptr_t)task->id;
    there = peer_ask(&call, &m, &st);
    if (!there)
        return task_fail_search(task, &st, code);
    has_started =
        there->task && (there->task->state == RUNNING || there->task->state == EXITED);
    if (has_started && NOMAD_KNOWS(task, recovered_network) && task->recovered_network)
        task_report_network(there->network, task->recovered_network);
    grpc_free(there);
    return has_started ? 0 : nomad_fail(task, code, "the task is unknown to the driver");
}

/* Waits for a StartTask of an earlier worker. The protocol can neither cancel it nor
 * report its failure, so only the end of the program proves that no task will appear. */
static int task_wait_for_start(struct nomad_task *task)
{
    const struct goplugin_state *state = task->state;

    if (clock_now_s() - state->requested_s > UNANSWERED_START_S) {
        nomad_warn(task->instance, "restarting the driver to cancel the start of %s",
                   task->id);
        syscall(SYS_pidfd_send_signal, peer.pidfd, SIGKILL, NULL, 0);
    }
    return nomad_fail(task, -EAGAIN,
                      "the driver may still be starting the task, and is restarted if "
                      "this takes %d s",
                      UNANSWERED_START_S);
}

static int task_attach(struct nomad_task *task)
{
    const struct grpc_call call =
        peer_call(DRIVER "RecoverTask", &go__nothing__descriptor, 2 * SHORT_NS);
    const struct goplugin_state *st = task->state;
    Go__Recover m = GO__RECOVER__INIT;
    Go__Handle h = GO__HANDLE__INIT;
    struct grpc_status status;
    void *answer;

    h.driver_state.data = (uint8_t *)text_unbase64(st->driver_state, &h.driver_state.len);
    h.version = (int32_t)st->version;
    h.state = RUNNING;
    /* Without the variables of templates, the configuration can be invalid. */
    h.config = describe_task(task, false);
    m.task_id = (char *)(uintptr_t)task->id;
    m.handle = &h;
    answer = peer_ask(&call, &m, &status);
    grpc_free(h.config);
    free(h.driver_state.data);
    grpc_free(answer);
    return answer ? 0 : task_fail_search(task, &status, -ESRCH);
}

int task_recover(struct nomad_task *task)
{
    struct goplugin_task *goplugin_task = running_new(task);
    struct goplugin_state *st = task->state;
    int r;

    if (st->version >= 0)
        st->driver_state = goplugin_task->driver_state = strdup(st->driver_state);
    r = st->version < 0 ? task_check_started(task) : task_attach(task);
    if (r == -EIDRM && st->starter == peer_get_id())
        return task_wait_for_start(task);
    if (r == 0)
        st->starter = 0;
    if (r < 0 && r != -EAGAIN)
        processes_kill(task);
    if (r == -ESRCH || r == -EIDRM) /* The host calls task_destroy() next. */
        task->host->driver->event(task, "The driver has lost the task. If it uses an "
                                        "engine or another user, processes may remain. "
                                        "Stop them there");
    return r < 0 ? r : watch_task(task);
}

/* ---- stop, signal, destroy --------------------------------------------------------- */
static bool task_wait_end(struct goplugin_task *task)
{
    struct timespec until;
    bool exited;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += END_S;
    pthread_mutex_lock(&task->lock);
    while (!task->exited &&
           pthread_cond_timedwait(&task->changed, &task->lock, &until) != ETIMEDOUT)
        ;
    exited = task->exited;
    pthread_mutex_unlock(&task->lock);
    return exited;
}

static void task_send_destroy(struct nomad_task *task)
{
    const struct grpc_call call =
        peer_call(DRIVER "DestroyTask", &go__nothing__descriptor, 2 * SHORT_NS);
    Go__Destroy m = GO__DESTROY__INIT;
    struct grpc_status st;

    m.task_id = (char *)(uintptr_t)task->id;
    m.force = true;
    /* the driver returns an error for a task that it has never started */
    grpc_free(peer_ask(&call, &m, &st));
}

/* Returns true if an earlier stop has failed, and its kill timeout has passed. */
static bool task_check_overdue(struct goplugin_task *task, nomad_duration timeout)
{
    if (!task->stop_deadline_s)
        task->stop_deadline_s = clock_now_s() + timeout.ns / SECOND + 1;
    return clock_now_s() > task->stop_deadline_s;
}

int task_stop(struct nomad_task *task, nomad_duration timeout, const char *signal)
{
    const struct grpc_call call =
        peer_call(DRIVER "StopTask", &go__nothing__descriptor, timeout.ns + STOP_NS);
    struct goplugin_task *goplugin_task = task->user_data;
    Go__Duration d = GO__DURATION__INIT;
    Go__Stop m = GO__STOP__INIT;
    bool is_overdue = task_check_overdue(goplugin_task, timeout);
    void *answer;

    if (goplugin_task->exited)
        return 0;
    d.seconds = timeout.ns / SECOND;
    d.nanos = (int32_t)(timeout.ns % SECOND);
    m.task_id = (char *)(uintptr_t)task->id;
    m.timeout = &d;
    m.signal = (char *)(uintptr_t)signal;
    answer = task_request(task, &call, &m, "stop");
    grpc_free(answer);
    if (task_wait_end(goplugin_task))
        return 0;
    if (is_overdue) {
        task_send_destroy(task);
        if (task_wait_end(goplugin_task))
            return 0;
        /* The driver may have forgotten the task, and would reject the next stop. */
        if (((const struct goplugin_state *)task->state)->version >= 0)
            (void)task_attach(task);
    }
    return answer ? nomad_fail(task, -EBUSY,
                               "the driver reports that it stopped the task, but the "
                               "task is still running")
                  : -EIO;
}

int task_signal(struct nomad_task *task, const char *signal)
{
    const struct grpc_call call =
        peer_call(DRIVER "SignalTask", &go__nothing__descriptor, SHORT_NS);
    Go__Signal m = GO__SIGNAL__INIT;
    void *answer;

    m.task_id = (char *)(uintptr_t)task->id;
    m.signal = (char *)(uintptr_t)signal;
    answer = task_request(task, &call, &m, "signal");
    grpc_free(answer);
    return answer ? 0 : -EIO;
}

void task_destroy(struct nomad_task *task)
{
    running_free(task);
    task_send_destroy(task);
    output_forget(task);
}

/* ---- events ------------------------------------------------------------------------ */
static pthread_t listener;
static bool listening;

static bool task_on_event(void *ref, const void *message)
{
    const Go__Event *m = message;

    (void)ref;
    pthread_mutex_lock(&list_lock);
    for (const struct goplugin_task *task = list; task; task = task->next)
        if (!strcmp(task->task->id, m->task_id))
            task->task->host->driver->event(task->task, m->message);
    pthread_mutex_unlock(&list_lock);
    return true;
}

static void *events_run_stream(void *arg)
{
    const struct grpc_call call =
        peer_call(DRIVER "TaskEvents", &go__event__descriptor, 0);
    Go__Nothing nothing = GO__NOTHING__INIT;
    struct pollfd canceled = { call.cancel->fd, POLLIN, 0 };
    struct grpc_status st;

    /* One event that is invalid or too large ends the stream of all tasks. */
    do
        grpc_stream(&call, &nothing, task_on_event, NULL, &st);
    while (st.code != GRPC_UNIMPLEMENTED && poll(&canceled, 1, WAIT_RETRY_MS) <= 0);
    return arg;
}

void tasks_listen(void)
{
    listening = pthread_create(&listener, NULL, events_run_stream, NULL) == 0;
}

void tasks_stop_listening(void)
{
    if (listening)
        pthread_join(listener, NULL);
}

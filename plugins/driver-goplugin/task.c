/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, recovers, stops and destroys the tasks of an external go-plugin driver.
 *
 * The output goes through a carrier process (output.c), which survives the end of the
 * agent, this worker and the driver. It runs until the task is destroyed. */
#include "common/text/text.h"
#include "common/engine/metadata.h"
#include "goplugin.h"

/* time that the driver gets to stop a task, in addition to the task's own timeout */
#define STOP_NS (60 * SECOND)
#define END_S 10 /* seconds to wait for the exit event after a stop */
#define SHORT_NS (30 * SECOND)
#define RUNNING 1

static pthread_mutex_t list_lock = PTHREAD_MUTEX_INITIALIZER;
static struct running *list;
static unsigned left_behind;

static void *task_request(struct nomad_task *t, const struct grpc_call *c,
                          const void *request, const char *what)
{
    struct grpc_status st;
    void *answer = peer_ask(c, request, &st);

    if (!answer)
        nomad_fail(t, grpc_errno(&st), "the driver cannot %s the task: %s", what,
                   st.message);
    return answer;
}

/* ---- exit -------------------------------------------------------------------------- */
static void task_report_exit(struct running *r, const Go__Waited *w, const char *error)
{
    struct nomad_exit x = { .size = sizeof x, .error = error };

    if (w && *w->error)
        x.error = w->error;
    if (w && w->result) {
        x.code = w->result->code;
        x.signal = w->result->signal;
        x.oom = w->result->oom;
    }
    output_drain(r->t);
    r->t->host->driver->exited(r->t, &x);
    pthread_mutex_lock(&r->lock);
    r->exited = true;
    pthread_cond_broadcast(&r->changed);
    pthread_mutex_unlock(&r->lock);
}

static void *task_wait_exit(void *arg)
{
    struct running *r = arg;
    struct grpc_call c = peer_call(DRIVER "WaitTask", &go__waited__descriptor, 0);
    Go__TaskRef m = GO__TASK_REF__INIT;
    struct grpc_status st;
    Go__Waited *w;

    m.task_id = (char *)(uintptr_t)r->t->id;
    c.cancel = &r->cancel;
    w = peer_ask(&c, &m, &st);
    if (w || st.code != GRPC_CANCELLED)
        task_report_exit(r, w, w ? NULL : st.message);
    grpc_free(w);
    return NULL;
}

/* ---- saved state ------------------------------------------------------------------- */
static struct running *running_new(struct nomad_task *t)
{
    struct running *r = calloc(1, sizeof *r);

    if (!r || grpc_cancel_init(&r->cancel) < 0)
        abort();
    r->t = t;
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->changed, NULL);
    t->user_data = r;
    pthread_mutex_lock(&list_lock);
    r->next = list;
    list = r;
    pthread_mutex_unlock(&list_lock);
    return r;
}

static void running_free(struct nomad_task *t)
{
    struct running *r = t->user_data, **at;

    if (!r)
        return;
    pthread_mutex_lock(&list_lock);
    for (at = &list; *at != r; at = &(*at)->next)
        ;
    *at = r->next;
    pthread_mutex_unlock(&list_lock);
    grpc_cancel(&r->cancel);
    if (r->waiter_on)
        pthread_join(r->waiter, NULL);
    if (r->measurer_on)
        pthread_join(r->measurer, NULL);
    grpc_cancel_done(&r->cancel);
    pthread_mutex_destroy(&r->lock);
    pthread_cond_destroy(&r->changed);
    ((struct state *)t->state)->driver_state = "";
    free(r->driver_state);
    free(r);
    t->user_data = NULL;
}

void task_forget(struct nomad_task *t)
{
    const struct running *r = t->user_data;

    left_behind += r && r->waiter_on && !r->exited;
    running_free(t);
}

unsigned tasks_count_left_behind(void)
{
    return left_behind;
}

/* ---- start and recover ------------------------------------------------------------- */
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

static int watch_task(struct nomad_task *t)
{
    struct running *r = t->user_data;

    r->waiter_on = pthread_create(&r->waiter, NULL, task_wait_exit, r) == 0;
    return r->waiter_on
               ? 0
               : nomad_fail(t, -EAGAIN, "cannot create a thread that waits for the task");
}

static void task_save_handle(struct nomad_task *t, const Go__Handle *h)
{
    struct running *r = t->user_data;
    struct state *st = t->state;

    r->driver_state = text_base64(h->driver_state.data, h->driver_state.len);
    st->driver_state = r->driver_state;
    st->version = h->version;
}

/* Passes the driver's network settings to the host. The strings are thread-local; the
 * host copies them before this thread's next call. */
static void task_report_network(const Go__Override *o, struct nomad_network *ret)
{
    static __thread char ip[64], numbers[64][12], labels[64][64];
    static __thread const char *k[64], *v[64];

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

int task_start(struct nomad_task *t, struct nomad_network *ret_network)
{
    const struct grpc_call c = peer_call(DRIVER "StartTask", &go__started__descriptor, 0);
    Go__Start m = GO__START__INIT;
    struct grpc_status st;
    Go__Started *s;
    int r;

    running_new(t);
    r = metadata_report_gap(t, "drivers made for Nomad do not support this");
    if (r == 0)
        r = output_start(t);
    if (r < 0)
        return r;
    m.task = describe_task(t);
    if (!m.task)
        return -EINVAL;
    r = task_protect_mounts(t, m.task);
    s = r < 0 ? NULL : peer_ask(&c, &m, &st);
    grpc_free(m.task);
    if (r < 0)
        return r;
    if (!s)
        return nomad_fail(t, error_is_temporary(&st) ? -EAGAIN : -EIO, "%s", st.message);
    if (s->result || !s->handle) {
        r = nomad_fail(t, s->result == 1 ? -EAGAIN : -EIO, "%s",
                       *s->error ? s->error
                                 : "the driver did not return a description of the "
                                   "started task");
    } else {
        task_save_handle(t, s->handle);
        task_report_network(s->network, ret_network);
        r = watch_task(t);
    }
    grpc_free(s);
    return r;
}

/* Checks whether the driver runs a task whose start was interrupted. Only the driver has
 * this information. */
static int task_check_running(struct nomad_task *t)
{
    const struct grpc_call c =
        peer_call(DRIVER "InspectTask", &go__inspected__descriptor, SHORT_NS);
    Go__TaskRef m = GO__TASK_REF__INIT;
    struct grpc_status st;
    Go__Inspected *there;
    bool runs;

    m.task_id = (char *)(uintptr_t)t->id;
    there = peer_ask(&c, &m, &st);
    runs = there && there->task && there->task->state == RUNNING;
    grpc_free(there);
    return runs ? 0 : nomad_fail(t, -ENOENT, "the task is unknown to the driver");
}

static int task_attach(struct nomad_task *t)
{
    const struct grpc_call c =
        peer_call(DRIVER "RecoverTask", &go__nothing__descriptor, 2 * SHORT_NS);
    struct running *r = t->user_data;
    struct state *st = t->state;
    Go__Recover m = GO__RECOVER__INIT;
    Go__Handle h = GO__HANDLE__INIT;
    void *answer;

    r->driver_state = strdup(st->driver_state);
    st->driver_state = r->driver_state;
    h.driver_state.data = (uint8_t *)text_unbase64(st->driver_state, &h.driver_state.len);
    h.version = (int32_t)st->version;
    h.state = RUNNING;
    h.config = describe_task(t);
    m.task_id = (char *)(uintptr_t)t->id;
    m.handle = &h;
    answer = h.config ? task_request(t, &c, &m, "find") : NULL;
    grpc_free(h.config);
    free(h.driver_state.data);
    grpc_free(answer);
    return answer ? 0 : -ESRCH;
}

int task_recover(struct nomad_task *t)
{
    const struct state *st = t->state;
    int r;

    running_new(t);
    r = st->version < 0 ? task_check_running(t) : task_attach(t);
    return r < 0 ? r : watch_task(t);
}

/* ---- stop, signal, destroy --------------------------------------------------------- */
static bool task_wait_end(struct running *r)
{
    struct timespec until;
    bool exited;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += END_S;
    pthread_mutex_lock(&r->lock);
    while (!r->exited &&
           pthread_cond_timedwait(&r->changed, &r->lock, &until) != ETIMEDOUT)
        ;
    exited = r->exited;
    pthread_mutex_unlock(&r->lock);
    return exited;
}

int task_stop(struct nomad_task *t, nomad_duration timeout, const char *signal)
{
    const struct grpc_call c =
        peer_call(DRIVER "StopTask", &go__nothing__descriptor, timeout.ns + STOP_NS);
    struct running *r = t->user_data;
    Go__Duration d = GO__DURATION__INIT;
    Go__Stop m = GO__STOP__INIT;
    void *answer;

    if (r->exited)
        return 0;
    d.seconds = timeout.ns / SECOND;
    d.nanos = (int32_t)(timeout.ns % SECOND);
    m.task_id = (char *)(uintptr_t)t->id;
    m.timeout = &d;
    m.signal = (char *)(uintptr_t)signal;
    answer = task_request(t, &c, &m, "stop");
    grpc_free(answer);
    if (task_wait_end(r))
        return 0;
    return answer ? nomad_fail(t, -EBUSY,
                               "the driver reports that it stopped the task, but the "
                               "task is still running")
                  : -EIO;
}

int task_signal(struct nomad_task *t, const char *signal)
{
    const struct grpc_call c =
        peer_call(DRIVER "SignalTask", &go__nothing__descriptor, SHORT_NS);
    Go__Signal m = GO__SIGNAL__INIT;
    void *answer;

    m.task_id = (char *)(uintptr_t)t->id;
    m.signal = (char *)(uintptr_t)signal;
    answer = task_request(t, &c, &m, "signal");
    grpc_free(answer);
    return answer ? 0 : -EIO;
}

void task_destroy(struct nomad_task *t)
{
    const struct grpc_call c =
        peer_call(DRIVER "DestroyTask", &go__nothing__descriptor, 2 * SHORT_NS);
    Go__Destroy m = GO__DESTROY__INIT;
    struct grpc_status st;

    running_free(t);
    m.task_id = (char *)(uintptr_t)t->id;
    m.force = true;
    /* the driver returns an error for a task that it has never started */
    grpc_free(peer_ask(&c, &m, &st));
    output_forget(t);
}

/* ---- events ------------------------------------------------------------------------ */
static pthread_t listener;
static bool listening;

static bool task_on_event(void *ref, const void *message)
{
    const Go__Event *m = message;

    (void)ref;
    pthread_mutex_lock(&list_lock);
    for (const struct running *r = list; r; r = r->next)
        if (!strcmp(r->t->id, m->task_id))
            r->t->host->driver->event(r->t, m->message);
    pthread_mutex_unlock(&list_lock);
    return true;
}

static void *events_run_stream(void *arg)
{
    const struct grpc_call c = peer_call(DRIVER "TaskEvents", &go__event__descriptor, 0);
    Go__Nothing nothing = GO__NOTHING__INIT;
    struct grpc_status st;

    grpc_stream(&c, &nothing, task_on_event, NULL, &st);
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

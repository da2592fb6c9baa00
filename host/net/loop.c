/* SPDX-License-Identifier: Apache-2.0 */
/* The event loop: timers, deferred calls, worker threads and signals, based on libuv.
 *
 * Timers are embedded in the structs of their owners, which may free them as soon as they
 * are canceled. A libuv handle cannot be freed at once, because libuv closes it
 * asynchronously. Therefore a single uv_timer drives a heap of these timers.
 *
 * [I1] heap[i]->impl[0] is i for every armed timer.
 * [I2] A deferred call runs in a later iteration, in the order of the queue. An iteration
 *      runs the calls that were queued when it began; if they are many, only the oldest.
 * [I3] Unlike in libuv, input is processed before timers. If an iteration is late, a
 *      message that arrived in time is therefore processed before a timeout declares its
 *      sender dead. If many timers are due at once, they take several iterations, with
 *      input between them. */
#include "net/internal.h"

#include "base/clock.h"
#include "base/crypto/entropy.h"
#include "base/memory/heap.h"

/* time budget for timers in one iteration; the last timer may exceed it */
#define TIMERS_NS NM_MILLISECOND
/* Each loop iteration runs up to DEFERRED_MIN deferred calls regardless of the time, then
 * continues until DEFERRED_NS has elapsed. */
#define DEFERRED_MIN 16
#define DEFERRED_NS (NM_MILLISECOND / 2)
/* At most this many deferred calls are postponed to a later iteration, so that a flood of
 * requests cannot fill the memory. */
#define DEFERRED_LEFT_MAX 16384

static struct net_loop *env_get_loop(struct nm_env *env)
{
    return env->ctx;
}

/* ---- timers ------------------------------------------------------------------------ */
static void timer_heap_set(struct net_loop *loop, size_t index, struct nm_timer *timer)
{
    loop->heap[index] = timer;
    timer->impl[0] = (void *)(uintptr_t)index;
}

static void timer_heap_sift_up(struct net_loop *loop, size_t index,
                               struct nm_timer *timer)
{
    while (index && loop->heap[(index - 1) / 2]->at_ns > timer->at_ns) {
        timer_heap_set(loop, index, loop->heap[(index - 1) / 2]);
        index = (index - 1) / 2;
    }
    timer_heap_set(loop, index, timer);
}

static void timer_heap_sift_down(struct net_loop *loop, size_t index,
                                 struct nm_timer *timer)
{
    for (size_t k; (k = 2 * index + 1) < loop->heap_n; index = k) {
        if (k + 1 < loop->heap_n && loop->heap[k + 1]->at_ns < loop->heap[k]->at_ns)
            k++;
        if (loop->heap[k]->at_ns >= timer->at_ns)
            break;
        timer_heap_set(loop, index, loop->heap[k]);
    }
    timer_heap_set(loop, index, timer);
}

static void timer_heap_remove(struct net_loop *loop, struct nm_timer *timer)
{
    size_t i = (size_t)(uintptr_t)timer->impl[0];
    struct nm_timer *last = loop->heap[--loop->heap_n];

    assert(loop->heap_n < loop->heap_cap && timer->armed);
    timer->armed = false;
    if (last == timer)
        return;
    if (i && loop->heap[(i - 1) / 2]->at_ns > last->at_ns)
        timer_heap_sift_up(loop, i, last);
    else
        timer_heap_sift_down(loop, i, last);
}

static void loop_on_timer(uv_timer_t *h);

static void loop_arm_timer(struct net_loop *loop)
{
    int64_t wait;

    if (!loop->heap_n) {
        uv_timer_stop(&loop->tick);
        return;
    }
    uv_update_time(&loop->uv);
    wait = (loop->heap[0]->at_ns - nm_mono_ns() + NM_MILLISECOND - 1) / NM_MILLISECOND;
    uv_timer_start(&loop->tick, loop_on_timer, wait > 0 ? (uint64_t)wait : 0, 0);
}

static void loop_on_timers_due(uv_idle_t *h)
{
    (void)h; /* an active idle handle keeps the loop from waiting for events */
}

static void loop_run_timers(uv_check_t *h)
{
    struct net_loop *loop = h->data;
    int64_t now = nm_mono_ns();

    uv_idle_stop(&loop->timers_due);
    uv_check_stop(&loop->after_input);
    while (loop->heap_n && loop->heap[0]->at_ns <= now &&
           nm_mono_ns() - now < TIMERS_NS) {
        struct nm_timer *timer = loop->heap[0];
        timer_heap_remove(loop, timer);
        timer->fn(timer->arg);
    }
    loop_arm_timer(loop);
}

/* A timer is due: runs it after this iteration has read its input ([I3]). */
static void loop_on_timer(uv_timer_t *h)
{
    struct net_loop *loop = h->data;

    uv_idle_start(&loop->timers_due, loop_on_timers_due);
    uv_check_start(&loop->after_input, loop_run_timers);
}

static void loop_on_heap_pending(uv_idle_t *h)
{
    /* an active idle handle keeps the loop from waiting while memory is to be freed */
    (void)h;
}

static void loop_on_iteration_end(uv_prepare_t *h)
{
    struct net_loop *loop = h->data;

    loop->iteration++;
    nm_heap_advise_growth();
    if (nm_heap_settle())
        uv_idle_start(&loop->heap_pending, loop_on_heap_pending);
    else
        uv_idle_stop(&loop->heap_pending);
}

static void loop_timer_set(struct nm_env *env, struct nm_timer *timer, int64_t after_ns)
{
    struct net_loop *loop = env_get_loop(env);

    nm_assert_loop();
    if (timer->armed)
        timer_heap_remove(loop, timer);
    if (loop->heap_n == loop->heap_cap) {
        loop->heap_cap = loop->heap_cap ? loop->heap_cap * 2 : 64;
        loop->heap = nm_realloc(loop->heap, loop->heap_cap, sizeof *loop->heap);
    }
    /* After an overflow, this timer would stay first in the heap and stop all others. */
    after_ns = NM_MIN(after_ns, INT64_MAX / 2);
    timer->at_ns = nm_mono_ns() + (after_ns > 0 ? after_ns : 0);
    timer->armed = true;
    timer_heap_sift_up(loop, loop->heap_n++, timer);
    if (loop->heap[0] == timer)
        loop_arm_timer(loop);
}

static void loop_timer_cancel(struct nm_env *env, struct nm_timer *timer)
{
    nm_assert_loop();
    if (timer->armed)
        timer_heap_remove(env_get_loop(env), timer);
}

/* ---- deferred calls ---------------------------------------------------------------- */
static void loop_run_deferred(uv_idle_t *h)
{
    struct net_loop *loop = h->data;
    size_t queued = loop->defer_n, first = loop->defer_first;
    size_t least = first + DEFERRED_MIN; /* position up to which all calls run */
    int64_t began = queued > least ? nm_mono_ns() : 0;

    if (queued > least + DEFERRED_LEFT_MAX)
        least = queued - DEFERRED_LEFT_MAX;
    while (loop->defer_first < queued &&
           (loop->defer_first < least || nm_mono_ns() - began < DEFERRED_NS)) {
        struct net_deferred call = loop->defer[loop->defer_first++];

        call.fn(call.arg);
    }
    /* Compact the queue only if at least as many calls have run as remain. This keeps the
     * total time linear. */
    if (loop->defer_first >= loop->defer_n - loop->defer_first) {
        loop->defer_n -= loop->defer_first;
        memmove(loop->defer, loop->defer + loop->defer_first,
                loop->defer_n * sizeof *loop->defer);
        loop->defer_first = 0;
    }
    if (!loop->defer_n)
        uv_idle_stop(&loop->idle);
}

static void loop_defer(struct nm_env *env, void (*fn)(void *arg), void *arg)
{
    struct net_loop *loop = env_get_loop(env);

    nm_assert_loop();
    if (loop->defer_n == loop->defer_cap) {
        loop->defer_cap = loop->defer_cap ? loop->defer_cap * 2 : 64;
        loop->defer = nm_realloc(loop->defer, loop->defer_cap, sizeof *loop->defer);
    }
    loop->defer[loop->defer_n++] = (struct net_deferred){ fn, arg };
    uv_idle_start(&loop->idle, loop_run_deferred);
}

/* ---- work -------------------------------------------------------------------------- */
static void loop_work_run(uv_work_t *w)
{
    struct nm_work *work = w->data;

    work->run(work->arg);
}

static void loop_work_done(uv_work_t *w, int status)
{
    struct nm_work *work = w->data;
    struct net_loop *loop = w->loop->data;

    (void)status; /* the work is never canceled */
    loop->work_n--;
    work->done(work->arg);
}

static void loop_queue_work(struct nm_env *env, struct nm_work *work)
{
    uv_work_t *u = (uv_work_t *)work->impl;

    static_assert(sizeof(uv_work_t) <= sizeof work->impl, "room for libuv's request");
    nm_assert_loop();
    u->data = work;
    env_get_loop(env)->work_n++;
    if (uv_queue_work(&env_get_loop(env)->uv, u, loop_work_run, loop_work_done) < 0)
        abort();
}

/* ---- clock, random bytes, metrics -------------------------------------------------- */
static int64_t loop_now(struct nm_env *env)
{
    (void)env;
    return nm_now_ns();
}

static int64_t loop_mono(struct nm_env *env)
{
    (void)env;
    return nm_mono_ns();
}

static void loop_entropy(struct nm_env *env, void *data, size_t size)
{
    (void)env;
    nm_entropy(data, size);
}

static void loop_report_metric(struct nm_env *env, int metric, const char *part,
                               const char *const *labels, double value)
{
    struct net_loop *loop = env_get_loop(env);

    if (loop->measure)
        loop->measure(metric, part, labels, value, loop->measure_arg);
}

void net_loop_on_metric(struct net_loop *loop, net_measure_fn *fn, void *arg)
{
    loop->measure = fn;
    loop->measure_arg = arg;
}

void net_env_init(struct net_loop *loop)
{
    loop->env = (struct nm_env){ .now = loop_now,
                                 .mono = loop_mono,
                                 .entropy = loop_entropy,
                                 .timer_set = loop_timer_set,
                                 .timer_cancel = loop_timer_cancel,
                                 .work = loop_queue_work,
                                 .defer = loop_defer,
                                 .measure = loop_report_metric,
                                 .fs = net_fs,
                                 .ctx = loop };
}

/* ---- creating and running a loop --------------------------------------------------- */
struct net_loop *net_loop_new(void)
{
    struct net_loop *loop = nm_alloc(sizeof *loop);

    nm_loop_claim();
    if (uv_loop_init(&loop->uv) < 0)
        abort();
    loop->uv.data = loop;
    nm_list_init(&loop->tls_connections);
    nm_list_init(&loop->limited_outputs);
    uv_timer_init(&loop->uv, &loop->tick);
    loop->tick.data = loop;
    uv_idle_init(&loop->uv, &loop->idle);
    loop->idle.data = loop;
    uv_idle_init(&loop->uv, &loop->timers_due);
    loop->timers_due.data = loop;
    uv_check_init(&loop->uv, &loop->after_input);
    loop->after_input.data = loop;
    uv_idle_init(&loop->uv, &loop->heap_pending);
    uv_unref((uv_handle_t *)&loop->heap_pending);
    uv_prepare_init(&loop->uv, &loop->before_wait);
    loop->before_wait.data = loop;
    uv_prepare_start(&loop->before_wait, loop_on_iteration_end);
    /* this handle alone does not keep the loop running */
    uv_unref((uv_handle_t *)&loop->before_wait);
    net_env_init(loop);
    return loop;
}

struct nm_env *net_loop_env(struct net_loop *loop)
{
    return &loop->env;
}

void net_loop_run(struct net_loop *loop)
{
    uv_run(&loop->uv, UV_RUN_DEFAULT);
}

void net_loop_run_once(struct net_loop *loop)
{
    uv_run(&loop->uv, UV_RUN_ONCE);
}

bool net_loop_is_busy(const struct net_loop *loop)
{
    return loop->work_n || loop->defer_n;
}

void net_loop_stop(struct net_loop *loop)
{
    uv_stop(&loop->uv);
}

static void loop_close_own_handle(uv_handle_t *h, void *arg)
{
    struct net_loop *loop = arg;
    bool own = h == (uv_handle_t *)&loop->tick || h->type == UV_IDLE ||
               h->type == UV_CHECK || h->type == UV_PREPARE || h->type == UV_SIGNAL;

    if (own && !uv_is_closing(h))
        uv_close(h, NULL);
}

void net_loop_free(struct net_loop *loop)
{
    if (!loop)
        return;
    fetcher_free(nm_take(&loop->fetcher));
    uv_walk(&loop->uv, loop_close_own_handle, loop);
    uv_run(&loop->uv, UV_RUN_DEFAULT); /* runs the remaining close callbacks */
    workers_close(loop->workers);
    uv_run(&loop->uv, UV_RUN_DEFAULT);
    if (uv_loop_close(&loop->uv) < 0)
        abort(); /* a connection or a listener is still open: a bug of its owner */
    workers_free(loop->workers);
    charge_budget_free(loop->charges);
    free(loop->heap);
    free(loop->defer);
    nm_buf_done(&loop->spare);
    while (loop->files) {
        struct net_files *files = loop->files;

        loop->files = files->next;
        free(files->root);
        free(files);
    }
    free(loop);
}

static void loop_on_signal(uv_signal_t *h, int signum)
{
    struct net_loop *loop = h->loop->data;

    for (size_t i = 0; i < loop->signals_n; i++)
        if (&loop->signals[i].h == h)
            loop->signals[i].fn(signum, loop->signals[i].arg);
}

int net_signal(struct net_loop *loop, int signum, void (*fn)(int, void *), void *arg)
{
    size_t i = loop->signals_n;

    if (i == NET_SIGNALS_MAX)
        return -ENOSPC;
    uv_signal_init(&loop->uv, &loop->signals[i].h);
    loop->signals[i].fn = fn;
    loop->signals[i].arg = arg;
    loop->signals_n++;
    uv_unref((uv_handle_t *)&loop->signals[i].h);
    return uv_signal_start(&loop->signals[i].h, loop_on_signal, signum);
}

uint64_t net_get_memory_bytes(void)
{
    uint64_t total = uv_get_total_memory(), limit = uv_get_constrained_memory();

    return limit ? NM_MIN(limit, total) : total;
}

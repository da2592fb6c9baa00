/* SPDX-License-Identifier: Apache-2.0 */
/* Runs work items on separate groups of worker threads, the lanes of net/lane.h. The
 * threads of a lane start when the lane receives its first work item.
 *
 * [W1] While work of other tenants waits, a tenant has at most one thread of a lane.
 * [W2] The lock protects struct net_workers, except `pending`, which only the loop uses.
 * [W3] done() is called on the loop, in the order in which the works finish. */
#include "base/memory/hash.h"
#include "net/internal.h"
#include "net/lane.h"

#define THREADS_MAX 2u

struct work_item { /* stored in nm_work.impl */
    struct nm_list node;
    struct nm_work *work;
    uint64_t tenant;
};

struct work_call { /* on the stack of the thread that waits in net_lane_call() */
    struct nm_list node;
    void (*fn)(void *arg);
    void *arg;
    bool has_returned;
};

struct work_lane {
    struct net_workers *workers;
    uv_cond_t more;
    struct nm_list waiting;
    size_t waiting_n, threads_max, threads_n, idle;
    struct work_worker {
        struct work_worker *next;
        struct work_lane *lane;
        uv_thread_t thread;
        uint64_t tenant; /* tenant of the running work; 0: unknown or idle */
    } *threads;
};

struct net_workers {
    uv_mutex_t lock;
    uv_async_t finished;
    struct work_lane lanes[NET_LANES];
    struct nm_list done, calls;
    uv_cond_t call_returned;
    size_t pending; /* work items whose done() has not been called */
    bool stop;
};

/* Returns true if a thread of the lane works for this tenant ([W1]). */
static bool lane_runs_tenant(const struct work_lane *lane, uint64_t tenant)
{
    for (const struct work_worker *each = lane->threads; tenant && each;
         each = each->next)
        if (each->tenant == tenant)
            return true;
    return false;
}

/* Removes and returns the next work item to run: the first item whose tenant has no
 * thread or, if there is no such item, the first item of the queue. */
static struct work_item *lane_take(struct work_lane *lane)
{
    struct work_item *first = NM_CONTAINER(lane->waiting.next, struct work_item, node);

    NM_LIST_EACH (it, &lane->waiting) {
        struct work_item *item = NM_CONTAINER(it, struct work_item, node);

        if (!lane_runs_tenant(lane, item->tenant)) {
            first = item;
            break;
        }
    }
    nm_list_del(&first->node);
    lane->waiting_n--;
    return first;
}

static void worker_run(void *arg)
{
    struct work_worker *worker = arg;
    struct work_lane *lane = worker->lane;
    struct net_workers *workers = lane->workers;

    uv_mutex_lock(&workers->lock);
    for (;;) {
        struct work_item *item;

        while (nm_list_empty(&lane->waiting) && !workers->stop) {
            lane->idle++;
            uv_cond_wait(&lane->more, &workers->lock);
            lane->idle--;
        }
        if (nm_list_empty(&lane->waiting))
            break;
        item = lane_take(lane);
        worker->tenant = item->tenant;
        uv_mutex_unlock(&workers->lock);
        item->work->run(item->work->arg);
        uv_mutex_lock(&workers->lock);
        worker->tenant = 0;
        nm_list_add(&workers->done, &item->node);
        uv_async_send(&workers->finished);
    }
    uv_mutex_unlock(&workers->lock);
}

/* Serves one call of net_lane_call(). A thread that calls again at once cannot keep the
 * loop here. */
static void workers_serve_call(struct net_workers *workers)
{
    struct work_call *call = NULL;

    uv_mutex_lock(&workers->lock);
    if (!nm_list_empty(&workers->calls))
        call = NM_CONTAINER(workers->calls.next, struct work_call, node);
    uv_mutex_unlock(&workers->lock);
    if (!call)
        return;
    call->fn(call->arg);
    uv_mutex_lock(&workers->lock);
    nm_list_del(&call->node);
    call->has_returned = true;
    if (!nm_list_empty(&workers->calls))
        uv_async_send(&workers->finished);
    uv_mutex_unlock(&workers->lock);
    uv_cond_broadcast(&workers->call_returned);
}

/* Calls done() for finished work items ([W3]). */
static void workers_on_finished(uv_async_t *h)
{
    struct net_workers *workers = h->data;

    workers_serve_call(workers);
    for (;;) {
        struct nm_list *first;
        struct nm_work *work;

        uv_mutex_lock(&workers->lock);
        first = nm_list_empty(&workers->done) ? NULL : workers->done.next;
        if (first)
            nm_list_del(first);
        uv_mutex_unlock(&workers->lock);
        if (!first)
            return;
        if (!--workers->pending)
            uv_unref((uv_handle_t *)&workers->finished);
        work = NM_CONTAINER(first, struct work_item, node)->work;
        work->done(work->arg);
    }
}

static struct net_workers *workers_new(struct net_loop *loop)
{
    static const size_t threads[NET_LANES] = { [NET_LANE_REQUEST] = THREADS_MAX,
                                               [NET_LANE_SCRIPT] = 1,
                                               [NET_LANE_LOG] = THREADS_MAX,
                                               [NET_LANE_TEMPLATE] = 1,
                                               [NET_LANE_TASK_FILES] = SIZE_MAX };
    struct net_workers *workers = nm_alloc(sizeof *workers);

    if (uv_mutex_init(&workers->lock) < 0 || uv_cond_init(&workers->call_returned) < 0 ||
        uv_async_init(&loop->uv, &workers->finished, workers_on_finished) < 0)
        abort();
    workers->finished.data = workers;
    uv_unref((uv_handle_t *)&workers->finished);
    nm_list_init(&workers->done);
    nm_list_init(&workers->calls);
    for (size_t i = 0; i < NET_LANES; i++) {
        workers->lanes[i].workers = workers;
        workers->lanes[i].threads_max = threads[i];
        nm_list_init(&workers->lanes[i].waiting);
        if (uv_cond_init(&workers->lanes[i].more) < 0)
            abort();
    }
    return workers;
}

static void lane_grow(struct work_lane *lane)
{
    struct work_worker *worker = nm_alloc(sizeof *worker);

    *worker = (struct work_worker){ .next = lane->threads, .lane = lane };
    if (uv_thread_create(&worker->thread, worker_run, worker) == 0) {
        lane->threads = worker;
        lane->threads_n++;
        return;
    }
    free(worker);
    if (!lane->threads_n)
        /* Without a thread the work would wait forever. The supervisor restarts the
         * process. */
        abort();
}

void net_lane_work(struct net_loop *loop, enum net_lane lane_id, uint64_t tenant,
                   struct nm_work *work)
{
    struct work_item *item = (struct work_item *)work->impl;
    struct work_lane *lane;

    static_assert(sizeof(struct work_item) <= sizeof work->impl, "space for the list");
    nm_assert_loop();
    if (!loop->workers)
        loop->workers = workers_new(loop);
    lane = &loop->workers->lanes[lane_id];
    if (!loop->workers->pending++)
        uv_ref((uv_handle_t *)&loop->workers->finished);
    *item = (struct work_item){ .work = work, .tenant = tenant };
    uv_mutex_lock(&loop->workers->lock);
    nm_list_add(&lane->waiting, &item->node);
    if (++lane->waiting_n > lane->idle && lane->threads_n < lane->threads_max)
        lane_grow(lane);
    uv_cond_signal(&lane->more);
    uv_mutex_unlock(&loop->workers->lock);
}

void net_lane_call(struct net_loop *loop, void (*fn)(void *arg), void *arg)
{
    struct net_workers *workers = loop->workers;
    struct work_call call = { .fn = fn, .arg = arg };

    uv_mutex_lock(&workers->lock);
    nm_list_add(&workers->calls, &call.node);
    uv_async_send(&workers->finished);
    while (!call.has_returned)
        uv_cond_wait(&workers->call_returned, &workers->lock);
    uv_mutex_unlock(&workers->lock);
}

uint64_t net_lane_tenant(const char *token, const char *peer)
{
    const char *port = strrchr(peer, ':');

    if (*token)
        return nm_hash_text(token, strlen(token));
    return nm_hash_text(peer, port ? (size_t)(port - peer) : strlen(peer));
}

void workers_close(struct net_workers *workers)
{
    if (workers)
        uv_close((uv_handle_t *)&workers->finished, NULL);
}

void workers_free(struct net_workers *workers)
{
    if (!workers)
        return;
    assert(!workers->pending);
    uv_mutex_lock(&workers->lock);
    workers->stop = true;
    for (size_t i = 0; i < NET_LANES; i++)
        uv_cond_broadcast(&workers->lanes[i].more);
    uv_mutex_unlock(&workers->lock);
    for (size_t i = 0; i < NET_LANES; i++) {
        for (struct work_worker *worker; (worker = workers->lanes[i].threads);) {
            uv_thread_join(&worker->thread);
            workers->lanes[i].threads = worker->next;
            free(worker);
        }
        uv_cond_destroy(&workers->lanes[i].more);
    }
    uv_cond_destroy(&workers->call_returned);
    uv_mutex_destroy(&workers->lock);
    free(workers);
}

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

struct item { /* stored in nm_work.impl */
    struct nm_list node;
    struct nm_work *work;
    uint64_t tenant;
};

struct lane {
    struct net_workers *workers;
    uv_cond_t more;
    struct nm_list waiting;
    size_t waiting_n, threads_max, threads_n, idle;
    struct worker {
        struct lane *lane;
        uv_thread_t thread;
        uint64_t tenant; /* tenant of the running work; 0: unknown or idle */
    } threads[THREADS_MAX];
};

struct net_workers {
    uv_mutex_t lock;
    uv_async_t finished;
    struct lane lanes[NET_LANES];
    struct nm_list done;
    size_t pending; /* work items whose done() has not been called */
    bool stop;
};

/* Returns true if a thread of the lane works for this tenant ([W1]). */
static bool lane_runs_tenant(const struct lane *lane, uint64_t tenant)
{
    for (size_t i = 0; tenant && i < lane->threads_n; i++)
        if (lane->threads[i].tenant == tenant)
            return true;
    return false;
}

/* Removes and returns the next work item to run: the first item whose tenant has no
 * thread or, if there is no such item, the first item of the queue. */
static struct item *lane_take(struct lane *lane)
{
    struct item *first = NM_CONTAINER(lane->waiting.next, struct item, node);

    NM_LIST_EACH(it, &lane->waiting)
    {
        struct item *item = NM_CONTAINER(it, struct item, node);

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
    struct worker *worker = arg;
    struct lane *lane = worker->lane;
    struct net_workers *w = lane->workers;

    uv_mutex_lock(&w->lock);
    for (;;) {
        struct item *item;

        while (nm_list_empty(&lane->waiting) && !w->stop) {
            lane->idle++;
            uv_cond_wait(&lane->more, &w->lock);
            lane->idle--;
        }
        if (nm_list_empty(&lane->waiting))
            break;
        item = lane_take(lane);
        worker->tenant = item->tenant;
        uv_mutex_unlock(&w->lock);
        item->work->run(item->work->arg);
        uv_mutex_lock(&w->lock);
        worker->tenant = 0;
        nm_list_add(&w->done, &item->node);
        uv_async_send(&w->finished);
    }
    uv_mutex_unlock(&w->lock);
}

/* Calls done() for finished work items ([W3]). */
static void workers_on_finished(uv_async_t *h)
{
    struct net_workers *w = h->data;

    for (;;) {
        struct nm_list *first;
        struct nm_work *work;

        uv_mutex_lock(&w->lock);
        first = nm_list_empty(&w->done) ? NULL : w->done.next;
        if (first)
            nm_list_del(first);
        uv_mutex_unlock(&w->lock);
        if (!first)
            return;
        if (!--w->pending)
            uv_unref((uv_handle_t *)&w->finished);
        work = NM_CONTAINER(first, struct item, node)->work;
        work->done(work->arg);
    }
}

static struct net_workers *workers_new(struct net_loop *l)
{
    static const size_t threads[NET_LANES] = { [NET_LANE_REQUEST] = THREADS_MAX,
                                               [NET_LANE_SCRIPT] = 1,
                                               [NET_LANE_LOG] = THREADS_MAX };
    struct net_workers *w = nm_alloc(sizeof *w);

    if (uv_mutex_init(&w->lock) < 0 ||
        uv_async_init(&l->uv, &w->finished, workers_on_finished) < 0)
        abort();
    w->finished.data = w;
    uv_unref((uv_handle_t *)&w->finished);
    nm_list_init(&w->done);
    for (size_t i = 0; i < NET_LANES; i++) {
        w->lanes[i].workers = w;
        w->lanes[i].threads_max = threads[i];
        nm_list_init(&w->lanes[i].waiting);
        if (uv_cond_init(&w->lanes[i].more) < 0)
            abort();
    }
    return w;
}

static void lane_grow(struct lane *lane)
{
    struct worker *worker = &lane->threads[lane->threads_n++];

    worker->lane = lane;
    if (uv_thread_create(&worker->thread, worker_run, worker) == 0)
        return;
    if (!--lane->threads_n)
        /* Without a thread the work would wait forever. The supervisor restarts the
         * process. */
        abort();
}

void net_lane_work(struct net_loop *l, enum net_lane lane_id, uint64_t tenant,
                   struct nm_work *work)
{
    struct item *item = (struct item *)work->impl;
    struct lane *lane;

    _Static_assert(sizeof(struct item) <= sizeof work->impl, "space for the list");
    nm_assert_loop();
    if (!l->workers)
        l->workers = workers_new(l);
    lane = &l->workers->lanes[lane_id];
    if (!l->workers->pending++)
        uv_ref((uv_handle_t *)&l->workers->finished);
    *item = (struct item){ .work = work, .tenant = tenant };
    uv_mutex_lock(&l->workers->lock);
    nm_list_add(&lane->waiting, &item->node);
    if (++lane->waiting_n > lane->idle && lane->threads_n < lane->threads_max)
        lane_grow(lane);
    uv_cond_signal(&lane->more);
    uv_mutex_unlock(&l->workers->lock);
}

uint64_t net_lane_tenant(const char *token, const char *peer)
{
    const char *port = strrchr(peer, ':');

    if (*token)
        return nm_hash_text(token, strlen(token));
    return nm_hash_text(peer, port ? (size_t)(port - peer) : strlen(peer));
}

void workers_close(struct net_workers *w)
{
    if (w)
        uv_close((uv_handle_t *)&w->finished, NULL);
}

void workers_free(struct net_workers *w)
{
    if (!w)
        return;
    assert(!w->pending);
    uv_mutex_lock(&w->lock);
    w->stop = true;
    for (size_t i = 0; i < NET_LANES; i++)
        uv_cond_broadcast(&w->lanes[i].more);
    uv_mutex_unlock(&w->lock);
    for (size_t i = 0; i < NET_LANES; i++) {
        for (size_t k = 0; k < w->lanes[i].threads_n; k++)
            uv_thread_join(&w->lanes[i].threads[k].thread);
        uv_cond_destroy(&w->lanes[i].more);
    }
    uv_mutex_destroy(&w->lock);
    free(w);
}

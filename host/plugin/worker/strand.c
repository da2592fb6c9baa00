/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread pool that runs strands: queues whose jobs run one after another
 * (strand.h). */
#include "plugin/worker/strand.h"

#include <pthread.h>
#include <time.h>

#define IDLE_SECONDS 10

struct strand {
    struct nm_list item; /* member of the ready list */
    struct nm_list jobs;
    struct strands *all;
    bool busy; /* ready or running */
    bool dead; /* strand_free() was called; the strand is freed when it is idle */
};

struct strands {
    pthread_mutex_t lock;
    pthread_cond_t work, finished;
    struct nm_list ready;
    size_t ready_n, threads, idle;
    bool ending, has_last;
    /* the thread that exited last; each exiting thread joins the previous one */
    pthread_t last;
};

struct strands *strands_new(void)
{
    struct strands *s = nm_alloc(sizeof *s);
    pthread_condattr_t attr;

    pthread_mutex_init(&s->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&s->work, &attr);
    pthread_cond_init(&s->finished, NULL);
    pthread_condattr_destroy(&attr);
    nm_list_init(&s->ready);
    return s;
}

void strands_end(struct strands *s)
{
    pthread_mutex_lock(&s->lock);
    s->ending = true;
    pthread_cond_broadcast(&s->work);
    while (s->threads)
        pthread_cond_wait(&s->finished, &s->lock);
    pthread_mutex_unlock(&s->lock);
    if (s->has_last)
        pthread_join(s->last, NULL);
}

void strands_free(struct strands *s)
{
    if (!s)
        return;
    pthread_mutex_destroy(&s->lock);
    pthread_cond_destroy(&s->work);
    pthread_cond_destroy(&s->finished);
    free(s);
}

/* Waits for a ready strand. Returns false if the thread should end. The caller holds the
 * lock. */
static bool strands_wait_ready(struct strands *s)
{
    struct timespec until;

    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += IDLE_SECONDS;
    while (nm_list_empty(&s->ready)) {
        int r;
        if (s->ending)
            return false;
        s->idle++;
        r = pthread_cond_timedwait(&s->work, &s->lock, &until);
        s->idle--;
        if (r == ETIMEDOUT && nm_list_empty(&s->ready))
            return false;
    }
    return true;
}

static void *strands_run_thread(void *arg)
{
    struct strands *s = arg;
    pthread_t before;
    bool had_last;

    pthread_mutex_lock(&s->lock);
    while (strands_wait_ready(s)) {
        struct strand *st = NM_CONTAINER(s->ready.next, struct strand, item);
        struct strand_job *j = NM_CONTAINER(st->jobs.next, struct strand_job, item);

        nm_list_del(&st->item);
        s->ready_n--;
        nm_list_del(&j->item);
        pthread_mutex_unlock(&s->lock);
        j->run(j);
        pthread_mutex_lock(&s->lock);
        /* Requeue the strand at the end of the list, so that all strands make progress.
         */
        if (!nm_list_empty(&st->jobs)) {
            nm_list_add(&s->ready, &st->item);
            s->ready_n++;
        } else {
            st->busy = false;
            if (st->dead)
                free(st);
        }
    }
    had_last = s->has_last;
    before = s->last;
    s->has_last = true;
    s->last = pthread_self();
    s->threads--;
    pthread_cond_broadcast(&s->finished);
    pthread_mutex_unlock(&s->lock);
    if (had_last)
        pthread_join(before, NULL);
    return NULL;
}

struct strand *strand_new(struct strands *s)
{
    struct strand *st = nm_alloc(sizeof *st);

    st->all = s;
    nm_list_init(&st->jobs);
    return st;
}

void strand_free(struct strand *st)
{
    struct strands *s = st->all;

    pthread_mutex_lock(&s->lock);
    st->dead = true;
    if (!st->busy)
        free(st);
    pthread_mutex_unlock(&s->lock);
}

static void strands_start_thread(struct strands *s)
{
    pthread_attr_t attr;
    pthread_t id;

    pthread_attr_init(&attr);
    pthread_attr_setstacksize(&attr, 1u << 20);
    if (pthread_create(&id, &attr, strands_run_thread, s) == 0)
        s->threads++;
    else
        assert(s->threads); /* without a thread nothing will ever run */
    pthread_attr_destroy(&attr);
}

void strand_post(struct strand *st, struct strand_job *j)
{
    struct strands *s = st->all;

    pthread_mutex_lock(&s->lock);
    assert(!st->dead);
    nm_list_add(&st->jobs, &j->item);
    if (!st->busy) {
        st->busy = true;
        nm_list_add(&s->ready, &st->item);
        s->ready_n++;
        if (s->ready_n > s->idle && s->threads < STRAND_THREADS_MAX)
            strands_start_thread(s);
        else
            pthread_cond_signal(&s->work);
    }
    pthread_mutex_unlock(&s->lock);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Timers of a plugin: one thread, and a list sorted by time.
 *
 * After service_timer_stop() has returned, the callback does not run any more: if the
 * callback is running, service_timer_stop() waits until it returns, unless the callback
 * itself is the caller. */
#include <time.h>

#include "base/clock.h"
#include "plugin/worker/worker.h"

static void *timers_run_thread(void *arg)
{
    struct worker *w = arg;

    pthread_mutex_lock(&w->timer_lock);
    while (!w->timer_ending) {
        struct wtimer *t = w->timers;
        struct timespec until;
        if (!t) {
            pthread_cond_wait(&w->timer_change, &w->timer_lock);
            continue;
        }
        if (t->at_ns > nm_mono_ns()) {
            until = (struct timespec){ t->at_ns / NM_SECOND, t->at_ns % NM_SECOND };
            pthread_cond_timedwait(&w->timer_change, &w->timer_lock, &until);
            continue;
        }
        w->timers = t->next;
        w->timer_running = t;
        pthread_mutex_unlock(&w->timer_lock);
        t->fn(t->arg);
        pthread_mutex_lock(&w->timer_lock);
        w->timer_running = NULL;
        pthread_cond_broadcast(&w->timer_change);
        free(t);
    }
    pthread_mutex_unlock(&w->timer_lock);
    return NULL;
}

uint64_t service_timer(struct nomad_instance *in, nomad_duration after,
                       void (*fn)(void *arg), void *arg)
{
    struct worker *w = worker_of_instance(in);
    struct wtimer *t = nm_alloc(sizeof *t), **at;
    uint64_t id;

    t->at_ns = nm_mono_ns() + NM_MAX(after.ns, 0);
    t->fn = fn;
    t->arg = arg;
    pthread_mutex_lock(&w->timer_lock);
    id = t->id = ++w->timer_next;
    for (at = &w->timers; *at && (*at)->at_ns <= t->at_ns; at = &(*at)->next)
        ;
    t->next = *at;
    *at = t;
    if (!w->timer_started)
        w->timer_started =
            pthread_create(&w->timer_thread, NULL, timers_run_thread, w) == 0;
    pthread_cond_broadcast(&w->timer_change);
    pthread_mutex_unlock(&w->timer_lock);
    return id;
}

void service_timer_stop(struct nomad_instance *in, uint64_t id)
{
    struct worker *w = worker_of_instance(in);
    struct wtimer **at, *t;

    pthread_mutex_lock(&w->timer_lock);
    for (at = &w->timers; *at && (*at)->id != id; at = &(*at)->next)
        ;
    t = *at;
    if (t)
        *at = t->next;
    while (w->timer_running && w->timer_running->id == id &&
           !pthread_equal(w->timer_thread, pthread_self()))
        pthread_cond_wait(&w->timer_change, &w->timer_lock);
    pthread_mutex_unlock(&w->timer_lock);
    free(t);
}

void timers_end(struct worker *w)
{
    pthread_mutex_lock(&w->timer_lock);
    w->timer_ending = true;
    pthread_cond_broadcast(&w->timer_change);
    pthread_mutex_unlock(&w->timer_lock);
    if (w->timer_started)
        pthread_join(w->timer_thread, NULL);
    while (w->timers) {
        struct wtimer *t = w->timers;
        w->timers = t->next;
        free(t);
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the resource usage of a task from an external go-plugin driver. The driver
 * measures periodically after the first request, and reports the use of the processor
 * since the previous measurement, while the host needs the cumulative total. */
#include <time.h>

#include "goplugin.h"

/* Interval of measurements that the driver sends, in seconds. */
#define INTERVAL_S 1
#define FIRST_S 5 /* seconds to wait for the first measurement */

static int64_t clock_ns(clockid_t clock)
{
    struct timespec t;

    clock_gettime(clock, &t);
    return t.tv_sec * SECOND + t.tv_nsec;
}

struct measuring {
    struct running *r;
    int64_t at; /* time of the last measurement */
};

static void stats_set_cpu(struct nomad_stats *s, const Go__CpuUsage *cpu, int64_t ns)
{
    const double busy = cpu->percent > 0 ? cpu->percent : cpu->system + cpu->user;

    s->cpu_ns += (uint64_t)(busy / 100 * (double)ns);
    s->cpu_user_ns += (uint64_t)(cpu->user / 100 * (double)ns);
    s->cpu_system_ns += (uint64_t)(cpu->system / 100 * (double)ns);
    s->throttled_periods = cpu->throttled_periods;
    s->throttled_ns = cpu->throttled_time;
    s->measured |= 1u << NOMAD_M_CPU | 1u << NOMAD_M_CPU_SPLIT | 1u << NOMAD_M_THROTTLED;
}

/* Converts memory usage: the protocol lists the measured fields by number, and the host
 * has its own flags. */
static void stats_set_memory(struct nomad_stats *s, const Go__MemoryUsage *m)
{
    static const int as[] = { NOMAD_M_RSS,    NOMAD_M_CACHE,      NOMAD_M_MAX_USAGE,
                              NOMAD_M_KERNEL, NOMAD_M_KERNEL_MAX, NOMAD_M_USAGE,
                              NOMAD_M_SWAP };

    s->memory_rss = m->rss;
    s->memory_cache = m->cache;
    s->memory_swap = m->swap;
    s->memory_usage = m->usage;
    s->memory_max_usage = m->max_usage;
    s->memory_kernel = m->kernel_usage;
    s->memory_kernel_max = m->kernel_max_usage;
    for (size_t i = 0; i < m->n_measured; i++)
        if (m->measured[i] >= 0 && (size_t)m->measured[i] < sizeof as / sizeof as[0])
            s->measured |= 1u << as[m->measured[i]];
}

static bool stats_on_message(void *ref, const void *message)
{
    const Go__Measured *m = message;
    struct measuring *at = ref;
    struct running *r = at->r;
    int64_t now = clock_ns(CLOCK_MONOTONIC);

    if (!m->stats || !m->stats->all)
        return true;
    pthread_mutex_lock(&r->lock);
    r->stats.size = sizeof r->stats;
    r->stats.at_ns = clock_ns(CLOCK_REALTIME);
    if (m->stats->all->cpu)
        stats_set_cpu(&r->stats, m->stats->all->cpu, at->at ? now - at->at : 0);
    if (m->stats->all->memory)
        stats_set_memory(&r->stats, m->stats->all->memory);
    at->at = now;
    pthread_cond_broadcast(&r->changed);
    pthread_mutex_unlock(&r->lock);
    return true;
}

static void *stats_collect(void *arg)
{
    struct running *r = arg;
    struct grpc_call c = peer_call(DRIVER "TaskStats", &go__measured__descriptor, 0);
    struct measuring at = { r, 0 };
    Go__Duration d = GO__DURATION__INIT;
    Go__Measure m = GO__MEASURE__INIT;
    struct grpc_status st;

    c.cancel = &r->cancel;
    d.seconds = INTERVAL_S;
    m.task_id = (char *)(uintptr_t)r->t->id;
    m.interval = &d;
    grpc_stream(&c, &m, stats_on_message, &at, &st);
    pthread_mutex_lock(&r->lock);
    r->measure_error = st.code ? grpc_errno(&st) : -ESRCH;
    pthread_cond_broadcast(&r->changed);
    pthread_mutex_unlock(&r->lock);
    return NULL;
}

int task_stats(struct nomad_task *t, struct nomad_stats *ret)
{
    struct running *r = t->user_data;
    uint32_t size = ret->size;
    struct timespec until;
    int error;

    if (!r->measurer_on)
        r->measurer_on = pthread_create(&r->measurer, NULL, stats_collect, r) == 0;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += FIRST_S;
    pthread_mutex_lock(&r->lock);
    while (r->measurer_on && !r->stats.size && !r->measure_error &&
           pthread_cond_timedwait(&r->changed, &r->lock, &until) != ETIMEDOUT)
        ;
    if (r->stats.size)
        memcpy(ret, &r->stats, size < sizeof *ret ? size : sizeof *ret);
    ret->size = size;
    error = r->stats.size ? 0 : r->measure_error ? r->measure_error : -EAGAIN;
    pthread_mutex_unlock(&r->lock);
    return error ? nomad_fail(t, error,
                              "the driver does not report the resource usage "
                              "of the task")
                 : 0;
}

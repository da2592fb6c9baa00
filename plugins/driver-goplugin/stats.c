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
    struct timespec timespec;

    clock_gettime(clock, &timespec);
    return timespec.tv_sec * SECOND + timespec.tv_nsec;
}

struct stats_collector {
    struct goplugin_task *task;
    int64_t at; /* time of the last measurement */
};

static void stats_set_cpu(struct nomad_stats *stats, const Go__CpuUsage *cpu, int64_t ns)
{
    const double busy = cpu->percent > 0 ? cpu->percent : cpu->system + cpu->user;

    stats->cpu_ns += (uint64_t)(busy / 100 * (double)ns);
    stats->cpu_user_ns += (uint64_t)(cpu->user / 100 * (double)ns);
    stats->cpu_system_ns += (uint64_t)(cpu->system / 100 * (double)ns);
    stats->throttled_periods = cpu->throttled_periods;
    stats->throttled_ns = cpu->throttled_time;
    stats->measured |=
        1u << NOMAD_M_CPU | 1u << NOMAD_M_CPU_SPLIT | 1u << NOMAD_M_THROTTLED;
}

/* Converts memory usage: the protocol lists the measured fields by number, and the host
 * has its own flags. */
static void stats_set_memory(struct nomad_stats *stats, const Go__MemoryUsage *m)
{
    static const int as[] = { NOMAD_M_RSS,    NOMAD_M_CACHE,      NOMAD_M_MAX_USAGE,
                              NOMAD_M_KERNEL, NOMAD_M_KERNEL_MAX, NOMAD_M_USAGE,
                              NOMAD_M_SWAP };

    stats->memory_rss = m->rss;
    stats->memory_cache = m->cache;
    stats->memory_swap = m->swap;
    stats->memory_usage = m->usage;
    stats->memory_max_usage = m->max_usage;
    stats->memory_kernel = m->kernel_usage;
    stats->memory_kernel_max = m->kernel_max_usage;
    for (size_t i = 0; i < m->n_measured; i++)
        if (m->measured[i] >= 0 && (size_t)m->measured[i] < sizeof as / sizeof as[0])
            stats->measured |= 1u << as[m->measured[i]];
}

static bool stats_on_message(void *ref, const void *message)
{
    const Go__Measured *m = message;
    struct stats_collector *at = ref;
    struct goplugin_task *task = at->task;
    int64_t now = clock_ns(CLOCK_MONOTONIC);

    if (!m->stats || !m->stats->all)
        return true;
    pthread_mutex_lock(&task->lock);
    task->stats.size = sizeof task->stats;
    task->stats.at_ns = clock_ns(CLOCK_REALTIME);
    if (m->stats->all->cpu)
        stats_set_cpu(&task->stats, m->stats->all->cpu, at->at ? now - at->at : 0);
    if (m->stats->all->memory)
        stats_set_memory(&task->stats, m->stats->all->memory);
    at->at = now;
    pthread_cond_broadcast(&task->changed);
    pthread_mutex_unlock(&task->lock);
    return true;
}

static void *stats_collect(void *arg)
{
    struct goplugin_task *task = arg;
    struct grpc_call call = peer_call(DRIVER "TaskStats", &go__measured__descriptor, 0);
    struct stats_collector at = { task, 0 };
    Go__Duration d = GO__DURATION__INIT;
    Go__Measure m = GO__MEASURE__INIT;
    struct grpc_status st;

    call.cancel = &task->cancel;
    d.seconds = INTERVAL_S;
    m.task_id = (char *)(uintptr_t)task->task->id;
    m.interval = &d;
    grpc_stream(&call, &m, stats_on_message, &at, &st);
    pthread_mutex_lock(&task->lock);
    task->measure_error = st.code ? grpc_errno(&st) : -ESRCH;
    pthread_cond_broadcast(&task->changed);
    pthread_mutex_unlock(&task->lock);
    return NULL;
}

int task_stats(struct nomad_task *task, struct nomad_stats *ret)
{
    struct goplugin_task *goplugin_task = task->user_data;
    uint32_t size = ret->size;
    struct timespec until;
    int error;

    pthread_mutex_lock(&goplugin_task->lock);
    if (goplugin_task->measure_error) { /* the stream has ended: open another one */
        pthread_join(goplugin_task->measurer, NULL);
        goplugin_task->measurer_on = false;
        goplugin_task->measure_error = 0;
        goplugin_task->stats.size = 0; /* the totals continue */
    }
    if (!goplugin_task->measurer_on)
        goplugin_task->measurer_on = pthread_create(&goplugin_task->measurer, NULL,
                                                    stats_collect, goplugin_task) == 0;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += FIRST_S;
    while (goplugin_task->measurer_on && !goplugin_task->stats.size &&
           !goplugin_task->measure_error &&
           pthread_cond_timedwait(&goplugin_task->changed, &goplugin_task->lock,
                                  &until) != ETIMEDOUT)
        ;
    if (goplugin_task->stats.size)
        memcpy(ret, &goplugin_task->stats, size < sizeof *ret ? size : sizeof *ret);
    ret->size = size;
    error = goplugin_task->stats.size      ? 0
            : goplugin_task->measure_error ? goplugin_task->measure_error
                                           : -EAGAIN;
    pthread_mutex_unlock(&goplugin_task->lock);
    return error ? nomad_fail(task, error,
                              "the driver does not report the resource usage "
                              "of the task")
                 : 0;
}

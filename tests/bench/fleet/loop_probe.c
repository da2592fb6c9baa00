/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the iterations of an agent's event loop in CPU time, which other programs on
 * the machine do not change. Load it with LD_PRELOAD; an iteration is the time between
 * two waits of the main thread for events. The probe also counts the syncs of files.
 *
 * BENCH_LOOP_FILE names an existing file of the size of struct counters. The benchmark
 * reads the counters from it, and resets them by writing zeros. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define GOAL_NS 2000000 /* for one iteration */

struct counters {
    int64_t iterations, above_goal, longest_ns, syncs;
};

static volatile struct counters *counters; /* NULL: nothing is measured */
static thread_local int is_main_thread;
static int (*next_epoll_pwait)(int, struct epoll_event *, int, int, const sigset_t *);
static int (*next_fdatasync)(int);

__attribute__((constructor)) static void probe_init(void)
{
    const char *path = getenv("BENCH_LOOP_FILE");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *shared;

    *(void **)&next_epoll_pwait = dlsym(RTLD_NEXT, "epoll_pwait");
    *(void **)&next_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    if (fd < 0)
        return;
    shared = mmap(NULL, sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    counters = shared == MAP_FAILED ? NULL : shared;
    is_main_thread = 1;
}

static void probe_count_iteration(void)
{
    static int64_t previous_ns;
    struct timespec now;
    int64_t took_ns;

    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    took_ns = now.tv_sec * 1000000000 + now.tv_nsec - previous_ns;
    previous_ns += took_ns;
    counters->iterations++;
    counters->above_goal += took_ns > GOAL_NS;
    if (took_ns > counters->longest_ns)
        counters->longest_ns = took_ns;
}

__attribute__((visibility("default"))) int epoll_pwait(int fd, struct epoll_event *events,
                                                       int count, int timeout_ms,
                                                       const sigset_t *signals)
{
    if (counters && is_main_thread)
        probe_count_iteration();
    return next_epoll_pwait(fd, events, count, timeout_ms, signals);
}

__attribute__((visibility("default"))) int epoll_wait(int fd, struct epoll_event *events,
                                                      int count, int timeout_ms)
{
    return epoll_pwait(fd, events, count, timeout_ms, NULL);
}

__attribute__((visibility("default"))) int fdatasync(int fd)
{
    if (counters)
        __atomic_fetch_add(&counters->syncs, 1, __ATOMIC_RELAXED);
    return next_fdatasync(fd);
}

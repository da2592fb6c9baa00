# SPDX-License-Identifier: Apache-2.0
"""Wall clocks that a test can move. A folder holds the state of one clock."""
import subprocess

# Moves the clock of a process by the seconds that a file contains.
CLOCK = r'''
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
static long offset(void)
{
    static volatile long *shared;
    if (!shared) {
        const char *path = getenv("TEST_CLOCK");
        int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
        static long none;
        void *map = fd < 0 ? MAP_FAILED : mmap(NULL, sizeof(long), PROT_READ, MAP_SHARED, fd, 0);
        shared = map == MAP_FAILED ? &none : map;
        if (fd >= 0)
            close(fd);
    }
    return *shared;
}
int clock_gettime(clockid_t clock, struct timespec *ts)
{
    int ret = (int)syscall(SYS_clock_gettime, clock, ts);
    if (!ret && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        ts->tv_sec += offset();
    return ret;
}
int gettimeofday(struct timeval *restrict tv, void *restrict zone)
{
    struct timespec ts;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &ts);
    *tv = (struct timeval){ ts.tv_sec, ts.tv_nsec / 1000 };
    return 0;
}
time_t time(time_t *t)
{
    struct timespec ts;
    clock_gettime(CLOCK_REALTIME, &ts);
    if (t)
        *t = ts.tv_sec;
    return ts.tv_sec;
}
'''


def clock_set(folder, seconds):
    with open(folder / 'clock', 'r+b' if (folder / 'clock').exists() else 'wb') as file:
        file.write(int(seconds).to_bytes(8, 'little', signed=True))


def clock_create(folder, seconds=0):
    """Returns the environment variables for processes whose clock is ahead by so many seconds."""
    subprocess.run(['cc', '-O1', '-shared', '-fPIC', '-o', folder / 'clock.so', '-x', 'c', '-'], input=CLOCK, text=True, check=True)
    clock_set(folder, seconds)
    return {'LD_PRELOAD': str(folder / 'clock.so'), 'TEST_CLOCK': str(folder / 'clock'), 'ASAN_OPTIONS': 'verify_asan_link_order=0'}

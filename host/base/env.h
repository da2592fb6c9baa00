/* SPDX-License-Identifier: Apache-2.0 */
/* The environment: a table of functions for everything that is not deterministic (clock,
 * random numbers, timers, threads, files). The simulator replaces them with a seeded
 * clock, network and disk (docs/ARCHITECTURE.md, "Determinism"); the agent uses libuv
 * (net/loop.c).
 *
 * Every module that runs in the simulator uses this table, for example wal and server.
 * Call its functions on the loop thread only. Callbacks run on the loop thread too,
 * exactly once, and never before the function that requested them has returned. */
#ifndef NM_ENV_H
#define NM_ENV_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct nm_env;

/* A timer, embedded in the struct of its owner. Initialize it with zeros. Setting an
 * armed timer reschedules it. The timer may be freed after it has fired or was canceled.
 */
struct nm_timer {
    void (*fn)(void *arg);
    void *arg;
    int64_t at_ns; /* monotonic time */
    bool armed;
    void *impl[8]; /* private to the environment's implementation */
};

/* Work that blocks, for example fsync or signing: run(arg) runs on a worker thread, then
 * done(arg) on the loop. It is embedded in the struct of its owner and must stay valid
 * until done() is called. */
struct nm_work {
    void (*run)(void *arg);
    void (*done)(void *arg);
    void *arg;
    void *impl[24];
};

/* Synchronous file operations, called from nm_work.run or while the program starts. They
 * return -errno on failure. Paths are relative to the root folder of the environment. */
struct nm_fs {
    /* returns a descriptor */
    int (*open)(struct nm_env *env, const char *path, int flags, int mode);
    int (*close)(struct nm_env *env, int fd);
    ssize_t (*pread)(struct nm_env *env, int fd, void *data, size_t size, uint64_t at);
    ssize_t (*pwrite)(struct nm_env *env, int fd, const void *data, size_t size,
                      uint64_t at);
    int (*sync)(struct nm_env *env, int fd); /* fdatasync(2); also for directories */
    int (*truncate)(struct nm_env *env, int fd, uint64_t size);
    int (*allocate)(struct nm_env *env, int fd, uint64_t size);
    int64_t (*size)(struct nm_env *env, int fd);
    int (*rename)(struct nm_env *env, const char *from, const char *to);
    int (*unlink)(struct nm_env *env, const char *path);
    /* also returns 0 if the folder already exists */
    int (*mkdir)(struct nm_env *env, const char *path, int mode);
    /* Calls fn(name, arg) for each entry, sorted by name, without "." and "..". */
    int (*list)(struct nm_env *env, const char *path,
                void (*fn)(const char *name, void *arg), void *arg);
};

struct nm_env {
    int64_t (*now)(struct nm_env *env); /* wall clock, nanoseconds since the Unix epoch */
    int64_t (*mono)(struct nm_env *env); /* monotonic clock, nanoseconds */
    void (*entropy)(struct nm_env *env, void *data, size_t size);
    void (*timer_set)(struct nm_env *env, struct nm_timer *timer, int64_t after_ns);
    void (*timer_cancel)(struct nm_env *env, struct nm_timer *timer);
    void (*work)(struct nm_env *env, struct nm_work *work);
    /* Calls fn(arg) in the next loop iteration. */
    void (*defer)(struct nm_env *env, void (*fn)(void *arg), void *arg);
    /* Reports a metric (base/logging/metric.h). NULL if metrics are not collected. */
    void (*measure)(struct nm_env *env, int metric, const char *part,
                    const char *const *labels, double value);
    struct nm_fs fs;
    void *ctx;
};

static inline int64_t env_now(struct nm_env *env)
{
    return env->now(env);
}
static inline int64_t env_mono(struct nm_env *env)
{
    return env->mono(env);
}
static inline void env_timer(struct nm_env *env, struct nm_timer *timer, int64_t after_ns,
                             void (*fn)(void *), void *arg)
{
    timer->fn = fn;
    timer->arg = arg;
    env->timer_set(env, timer, after_ns);
}
static inline void env_timer_cancel(struct nm_env *env, struct nm_timer *timer)
{
    if (timer->armed)
        env->timer_cancel(env, timer);
}
void env_uuid(struct nm_env *env, char out[37]); /* version 4, from e->entropy */

/* The program calls nm_loop_claim() once, on its loop thread. Functions that only this
 * thread may call check that with nm_assert_loop(). */
void nm_loop_claim(void);
void nm_assert_loop(void);

#endif

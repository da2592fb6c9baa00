/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a Docker container's state from its supervisor, the process
 * "containerd-shim-runc-v2 -id ID" that containerd starts for each container.
 *
 * The supervisor survives when the engine is killed, and keeps the state that the engine
 * loses: whether the container's process was started, and how it ended. The restarted
 * engine removes a supervisor whose process has ended without reading its status, so this
 * plugin reads the status while the engine is down.
 *
 * The supervisor is optional: an engine of another kind, on another machine or without
 * containerd has none, and an agent outside of the group docker cannot reach it. Then
 * every function here reports that the state is unknown. */
#ifndef DOCKER_SHIM_H
#define DOCKER_SHIM_H

#include <pthread.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/* The connector is a process that finds supervisors and connects to them, which needs
 * root (host/launcher/connector/shims.c). The first request starts it. */
struct docker_shims {
    pthread_mutex_t lock; /* held during each request to the connector */
    pid_t connector;
    int connection; /* to the connector; -1: the connector does not run */
};
void shims_init(struct docker_shims *shims);
void shims_done(struct docker_shims *shims);

enum shim_state {
    SHIM_SILENT,  /* there is no supervisor, or it does not respond */
    SHIM_CREATED, /* the process was created, but not started */
    SHIM_RUNS,
    SHIM_ENDED
};
/* Returns the state of the container's process. *ret_code is the exit code of a process
 * that has ended. */
enum shim_state shim_get_state(struct docker_shims *shims, const char *container,
                               int64_t *ret_code);

/* Returns a descriptor on which the supervisor reports the end of the process, or -1. */
int shim_wait(struct docker_shims *shims, const char *container);
/* Like shim_wait(), but for a container that is being started. It is cheap enough to be
 * called repeatedly, but finds nothing until the supervisor of another container of this
 * engine has been found. */
int shim_wait_early(struct docker_shims *shims, const char *container);
enum shim_exit {
    SHIM_EXIT_PENDING,
    SHIM_EXIT_REPORTED,
    SHIM_EXIT_UNKNOWN /* the supervisor does not know the process */
};
enum shim_exit shim_read_exit(int fd, int timeout_ms, int64_t *ret_code);
/* Waits up to timeout_ms for the supervisor to report the exit. Returns true and the exit
 * code if it does. */
bool shim_has_exited(int fd, int timeout_ms, int64_t *ret_code);

/* The pipe that blocks a new process until it can execute the container's program. If an
 * engine dies during a start, the process can still be blocked, can have ended before it
 * executed the program, or can run without a record in the engine. Only the pipe
 * distinguishes these cases. The restarted engine removes the pipe, so this plugin opens
 * it before then; the open descriptor can still be inspected afterwards. */
enum shim_begun { BEGUN_UNKNOWN, BEGUN_NO, BEGUN_YES };
struct shim_gate {
    int fd;                  /* -1: there is no pipe */
    enum shim_begun without; /* the result if there is no pipe */
    int64_t made_ns;         /* time when the creation of the process was completed */
};
void shim_gate(struct docker_shims *shims, const char *container, struct shim_gate *ret);
enum shim_begun shim_begun(const struct shim_gate *gate);

/* Sends the event "container started" to the engine again. This is needed if the engine
 * was killed before it recorded the event, and so treats the container as never started.
 */
bool shim_announce(struct docker_shims *shims, const char *container);
/* Kills the process and its supervisor. */
void shim_end(struct docker_shims *shims, const char *container);

#endif

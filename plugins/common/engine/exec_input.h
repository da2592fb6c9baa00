/* SPDX-License-Identifier: Apache-2.0 */
/* Buffers the input of a command in a container, so that the driver notices a
 * cancellation while the command reads nothing. */
#ifndef EXEC_INPUT_H
#define EXEC_INPUT_H

#include "common/engine/engine.h"

/* Initialize all members with zero, and free `data`. */
struct exec_input {
    char *data; /* the bytes from `at` to `size` are not yet sent to the command */
    size_t at, size, capacity;
    bool has_ended;
};

/* Returns the monotonic time. */
int64_t exec_now_ns(void);
/* Returns true if the caller must not poll io->event_fd, and must instead call
 * exec_input_read() after each poll(). */
bool exec_input_is_full(const struct exec_input *input);
/* Reads input from the user, without waiting. Returns -ECANCELED if the user no longer
 * waits for the command. */
int exec_input_read(struct exec_input *input, struct nomad_task *task,
                    struct nomad_exec_io *io);
/* Returns the timeout for poll(). 0 means that the monotonic `deadline_ns` (0: none) has
 * passed. */
int exec_get_poll_timeout(const struct exec_input *input, int64_t deadline_ns);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/exec_input.h"

#include <poll.h>
#include <time.h>

#define INPUT_MAX (64u << 20) /* bytes that the command has not read yet */
/* Above INPUT_HIGH, the driver reads only one byte at each check. This slows down the
 * caller, and still detects a cancellation, which has no event of its own. */
#define INPUT_HIGH (256u << 10)
#define CANCEL_CHECK_MS 200
#define POLL_MAX_MS 3600000

int64_t exec_now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static int input_add(struct exec_input *input, struct nomad_task *task, const char *text,
                     size_t length)
{
    size_t remaining = input->size - input->at;

    if (remaining + length > INPUT_MAX)
        return nomad_fail(task, -ENOBUFS,
                          "the command does not read its input: %u MiB are waiting",
                          INPUT_MAX >> 20);
    /* compact the buffer only if that frees at least as many bytes as it moves */
    if (input->at >= remaining) {
        if (remaining)
            memmove(input->data, input->data + input->at, remaining);
        input->at = 0;
        input->size = remaining;
    }
    if (input->size + length > input->capacity) {
        input->capacity = 2 * (input->size + length);
        input->data = realloc(input->data, input->capacity);
        if (!input->data)
            abort();
    }
    memcpy(input->data + input->size, text, length);
    input->size += length;
    return 0;
}

bool exec_input_is_full(const struct exec_input *input)
{
    return input->size - input->at >= INPUT_HIGH;
}

int exec_input_read(struct exec_input *input, struct nomad_task *task,
                    struct nomad_exec_io *io)
{
    struct pollfd ready = { io->event_fd, POLLIN, 0 };
    char buf[16384];
    int64_t n;

    if (!io->read || poll(&ready, 1, 0) <= 0)
        return 0; /* only the size of the terminal has changed */
    n = io->read(io->ref, buf, exec_input_is_full(input) ? 1 : sizeof buf);
    if (n == -EAGAIN)
        return 0;
    if (n == -ECANCELED)
        return nomad_fail(task, -ECANCELED, "the command was canceled");
    if (n > 0 && !input->has_ended)
        return input_add(input, task, buf, (size_t)n);
    input->has_ended = input->has_ended || n <= 0;
    return 0;
}

int exec_get_poll_timeout(const struct exec_input *input, int64_t deadline_ns)
{
    int most_ms = exec_input_is_full(input) ? CANCEL_CHECK_MS : POLL_MAX_MS;
    int64_t left_ns = deadline_ns - exec_now_ns();

    if (!deadline_ns || left_ns / 1000000 >= most_ms)
        return most_ms;
    return left_ns <= 0 ? 0 : (int)(left_ns / 1000000) + 1;
}

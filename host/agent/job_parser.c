/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the job file of an API caller in a child process, with limits for memory and
 * time. A job file is a program. The evaluator counts its work, but a mistake in this
 * accounting must not crash or block the agent.
 *
 * The child (base/child.h) and the agent share one socket:
 *
 *   request:  CANONICALIZE or AS_WRITTEN, job file, 0, variables, 0, end of stream
 *   answer:   ACCEPTED or REJECTED, text, 0, end of stream */
#include "agent/job_parser.h"

#include <poll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/agent.h"
#include "base/child.h"
#include "base/clock.h"
#include "base/confine.h"
#include "base/crypto/guard.h"
#include "hcl/hcl.h"
#include "jobspec/jobspec.h"

#define READ_BYTES (64u << 10)
#define ANSWER_BYTES_MAX NM_JSON_BODY_MAX /* a larger job cannot be submitted */

enum { CANONICALIZE = 'c', AS_WRITTEN = 'w', ACCEPTED = 'a', REJECTED = 'r' };

/* ---- both sides -------------------------------------------------------------------- */
static int socket_wait(int fd, short events, int64_t deadline_ns)
{
    struct pollfd watch = { .fd = fd, .events = events };
    int64_t left_ms = (deadline_ns - nm_mono_ns()) / (NM_SECOND / 1000);

    if (left_ms <= 0)
        return -ETIMEDOUT;
    if (poll(&watch, 1, (int)NM_MIN(left_ms, INT_MAX)) < 0 && errno != EINTR)
        return -errno;
    return 0;
}

/* Sends a message, and ends this direction of the stream. */
static int message_send(int fd, const struct nm_buf *message, int64_t deadline_ns)
{
    for (size_t sent = 0; sent < message->n;) {
        int code = socket_wait(fd, POLLOUT, deadline_ns);
        ssize_t count;

        if (code < 0)
            return code;
        count =
            send(fd, message->p + sent, message->n - sent, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (count >= 0)
            sent += (size_t)count;
        else if (errno != EAGAIN)
            return -errno;
    }
    return shutdown(fd, SHUT_WR) < 0 ? -errno : 0;
}

/* Reads until the end of the stream. Returns -EPIPE if the message is incomplete. */
static int message_receive(int fd, size_t bytes_max, int64_t deadline_ns,
                           struct nm_buf *message)
{
    ssize_t count;

    do {
        int code = socket_wait(fd, POLLIN, deadline_ns);

        if (code < 0)
            return code;
        nm_buf_reserve(message, READ_BYTES);
        count = recv(fd, message->p + message->n, READ_BYTES, MSG_DONTWAIT);
        if (count >= 0)
            message->n += (size_t)count;
        else if (errno != EAGAIN)
            return -errno;
        if (message->n > bytes_max)
            return -EMSGSIZE;
    } while (count != 0);
    return message->n >= 2 && !message->p[message->n - 1] ? 0 : -EPIPE;
}

/* ---- the child --------------------------------------------------------------------- */
static void request_evaluate(const char *request, struct nm_buf *answer)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *text = request + 1;
    size_t length = strlen(text);
    struct hcl_job_input input = { .io = &agent_io, .var_content = text + length + 1 };
    struct hcl_diags diags = { .arena = arena };
    struct nm_job *job;

    if (hcl_job_parse(text, length, &input, arena, &job, &diags) < 0) {
        nm_buf_putc(answer, REJECTED);
        nm_buf_puts(answer, "Failed to parse job: ");
        hcl_diags_text(&diags, answer);
    } else {
        if (request[0] == CANONICALIZE)
            jobspec_canonicalize_client(job, arena);
        nm_buf_putc(answer, ACCEPTED);
        nm_json_encode(&nm_job_schema, job, NM_JSON_CLIENT, answer);
    }
    nm_buf_putc(answer, '\0');
}

void job_parser_main(void)
{
    struct nm_buf request = { 0 }, answer = { 0 };

    nm_oom_score_raise();
    nm_guard_process(); /* variables can be secrets */
    prctl(PR_SET_NAME, "nomad-parser");
    if (message_receive(STDIN_FILENO, SIZE_MAX, INT64_MAX, &request) < 0)
        _exit(1);
    request_evaluate(nm_buf_cstr(&request), &answer);
    _exit(message_send(STDOUT_FILENO, &answer, INT64_MAX) < 0);
}

/* ---- the agent --------------------------------------------------------------------- */
static int child_send_request(int fd, const struct nm_jobs_parse_request *request,
                              int64_t deadline_ns)
{
    const char *variables = nm_s(request->variables);
    struct nm_buf message = { 0 };
    int code;

    nm_buf_putc(&message, request->canonicalize ? CANONICALIZE : AS_WRITTEN);
    nm_buf_put(&message, request->job_hcl, strlen(request->job_hcl) + 1);
    nm_buf_put(&message, variables, strlen(variables) + 1);
    code = message_send(fd, &message, deadline_ns);
    nm_buf_done(&message);
    return code;
}

static int answer_report_start_error(struct nm_buf *answer, int code)
{
    nm_buf_printf(answer, "cannot start the process that parses job files: %s",
                  strerror(-code));
    return 500;
}

/* Explains why the child has sent no complete answer. */
static int answer_report_failure(struct nm_buf *answer, int code, int wait_status)
{
    nm_buf_clear(answer);
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == NM_CHILD_NOT_LOADED)
        return answer_report_start_error(answer, -ELIBACC);
    nm_buf_puts(answer, "Failed to parse job: ");
    if (code == -ETIMEDOUT)
        nm_buf_puts(answer, "the evaluation took too long");
    else if (code == -EMSGSIZE)
        nm_buf_printf(answer, "the result has more than %u MiB", ANSWER_BYTES_MAX >> 20);
    else
        nm_buf_printf(answer,
                      "the evaluation crashed, or needed more than %d seconds of CPU "
                      "time or %d MiB of memory",
                      JOB_PARSER_CPU_SECONDS, JOB_PARSER_MEMORY_MB);
    nm_buf_puts(answer, ". Simplify the file, or parse it with 'nomad job run -output'.");
    return 400;
}

int job_parser_run(const struct nm_jobs_parse_request *request, int64_t timeout_ns,
                   struct nm_buf *answer)
{
    static const struct nm_child_options options = { .name = "nomad-parser",
                                                     .argument = JOB_PARSER_ARGUMENT,
                                                     .memory_mb = JOB_PARSER_MEMORY_MB,
                                                     .cpu_seconds =
                                                         JOB_PARSER_CPU_SECONDS };
    int64_t deadline_ns = nm_mono_ns() + timeout_ns;
    int code, wait_status, http_status;
    pid_t child = 0;
    _cleanup_close_ int fd = nm_child_start(&options, &child);

    if (fd < 0)
        return answer_report_start_error(answer, fd);
    code = child_send_request(fd, request, deadline_ns);
    if (code == 0)
        code = message_receive(fd, ANSWER_BYTES_MAX, deadline_ns, answer);
    wait_status = nm_child_stop(child);
    if (code < 0)
        return answer_report_failure(answer, code, wait_status);
    http_status = answer->p[0] == ACCEPTED ? 200 : 400;
    answer->n--;
    nm_buf_drop(answer, 1);
    return http_status;
}

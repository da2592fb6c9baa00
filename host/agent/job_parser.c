/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the job file of an API caller in a child process, with limits for memory and
 * time. A job file is a program. The evaluator counts its work, but a mistake in this
 * accounting must not crash or block the agent.
 *
 * The child runs /proc/self/exe, so both sides have the same version, also after an
 * upgrade has replaced the file. They share one socket:
 *
 *   request:  CANONICALIZE or AS_WRITTEN, job file, 0, variables, 0, end of stream
 *   answer:   ACCEPTED or REJECTED, text, 0, end of stream */
#include "agent/job_parser.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/agent.h"
#include "base/clock.h"
#include "base/confine.h"
#include "base/crypto/guard.h"
#include "hcl/hcl.h"
#include "jobspec/jobspec.h"

#define READ_BYTES (64u << 10)
#define ANSWER_BYTES_MAX NM_JSON_BODY_MAX /* a larger job cannot be submitted */
#define EXIT_NOT_LOADED 127               /* exit code of the dynamic linker */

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
/* Returns the variables without which the program could fail to load its libraries, or
 * would leave FIPS mode. The caller frees the array, but not its elements. */
static char **child_select_environment(void)
{
    static const char *const prefixes[] = { "LD_LIBRARY_PATH=", "NOMAD_FIPS=",
                                            "OPENSSL_" };
    char **selected = nm_alloc(sizeof *selected);
    size_t count = 0;

    for (char **variable = environ; *variable; variable++)
        for (size_t i = 0; i < NM_COUNT(prefixes); i++) {
            if (strncmp(*variable, prefixes[i], strlen(prefixes[i])) != 0)
                continue;
            selected = nm_realloc(selected, count + 2, sizeof *selected);
            selected[count++] = *variable;
            selected[count] = NULL;
        }
    return selected;
}

/* Starts the child with `fd` as stdin and stdout. It inherits no other descriptor. */
static int child_spawn(int fd, pid_t *ret)
{
    char name[] = "nomad-parser", argument[] = JOB_PARSER_ARGUMENT;
    char *argv[] = { name, argument, NULL };
    _cleanup_free_ char **environment = child_select_environment();
    posix_spawn_file_actions_t actions;
    int error = posix_spawn_file_actions_init(&actions);

    if (error)
        return -error;
    if (posix_spawn_file_actions_adddup2(&actions, fd, STDIN_FILENO) ||
        posix_spawn_file_actions_adddup2(&actions, fd, STDOUT_FILENO) ||
        posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY,
                                         0) ||
        posix_spawn_file_actions_addclosefrom_np(&actions, STDERR_FILENO + 1))
        error = ENOMEM;
    else
        error = posix_spawn(ret, "/proc/self/exe", &actions, NULL, argv, environment);
    posix_spawn_file_actions_destroy(&actions);
    return -error;
}

/* Sets the limits of the child, which evaluates nothing until it has the request. */
static int child_set_limits(pid_t child)
{
    static const struct {
        int resource;
        rlim_t value;
    } limits[] = {
        { RLIMIT_CPU, JOB_PARSER_CPU_SECONDS },
#ifndef NM_SANITIZED /* sanitizers reserve terabytes of addresses */
        { RLIMIT_AS, (rlim_t)JOB_PARSER_MEMORY_MB << 20 },
#endif
    };

    for (size_t i = 0; i < NM_COUNT(limits); i++) {
        struct rlimit limit;

        if (getrlimit(limits[i].resource, &limit) < 0)
            return -errno;
        limit.rlim_cur = limit.rlim_max = NM_MIN(limit.rlim_cur, limits[i].value);
        if (prlimit(child, limits[i].resource, &limit, NULL) < 0)
            return -errno;
    }
    return 0;
}

/* Kills the child if it still runs, and returns its wait status. */
static int child_stop(pid_t child)
{
    int status = 0;

    kill(child, SIGKILL);
    while (waitpid(child, &status, 0) < 0 && errno == EINTR)
        ;
    return status;
}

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
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == EXIT_NOT_LOADED)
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
    int64_t deadline_ns = nm_mono_ns() + timeout_ns;
    _cleanup_close_ int fd = -1;
    int ends[2], code, wait_status, http_status;
    pid_t child = 0;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return answer_report_start_error(answer, -errno);
    fd = ends[0];
    code = child_spawn(ends[1], &child);
    close(ends[1]);
    if (code < 0)
        return answer_report_start_error(answer, code);
    code = child_set_limits(child);
    if (code < 0) {
        child_stop(child);
        return answer_report_start_error(answer, code);
    }
    code = child_send_request(fd, request, deadline_ns);
    if (code == 0)
        code = message_receive(fd, ANSWER_BYTES_MAX, deadline_ns, answer);
    wait_status = child_stop(child);
    if (code < 0)
        return answer_report_failure(answer, code, wait_status);
    http_status = answer->p[0] == ACCEPTED ? 200 : 400;
    answer->n--;
    nm_buf_drop(answer, 1);
    return http_status;
}

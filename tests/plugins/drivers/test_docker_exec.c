/* SPDX-License-Identifier: Apache-2.0 */
/* Tests commands inside a container with an engine that this program plays. The driver
 * must react to the caller whatever the command does; otherwise engine_exec() would never
 * return, and the alarm in main() ends the test. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <netinet/in.h>
#include <poll.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../../../plugins/driver-docker/docker.h"
#include "empty_texts.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

#define SECOND 1000000000LL

static struct session {
    int pair[2];         /* the ends of the driver and of the engine */
    pid_t pid;           /* process ID of the command */
    char container[512]; /* ID of the container, which is a part of its control group */
    int event_fd;        /* event descriptor of the caller */
    size_t input;        /* number of bytes that the caller still sends */
    /* the caller has sent the end of its input, or a cancellation */
    bool ended, cancelled;
    bool cancel_after; /* the caller cancels when its input ends or stalls */
    _Atomic size_t written;
    sem_t *output_sent; /* if set, the caller stops reading until it is posted */
    _Atomic bool is_locked; /* the engine does not answer, as after a command's end */
    bool has_frames;        /* the command has no terminal */
    bool is_remote, has_tcp;
    const char *state_at_end; /* first answer after the end of the output, or NULL */
    sem_t checked; /* posted for each request about the state of the command */
    _Atomic int64_t now_ns; /* the driver's monotonic clock */
} session;
/* This thread has not seen the end of the output, although it can have arrived since. */
static _Thread_local bool awaits_end;

int __real_clock_gettime(clockid_t clock, struct timespec *ret);
int __wrap_clock_gettime(clockid_t clock, struct timespec *ret);
int __real_poll(struct pollfd *fds, nfds_t count, int timeout_ms);
int __wrap_poll(struct pollfd *fds, nfds_t count, int timeout_ms);

int __wrap_clock_gettime(clockid_t clock, struct timespec *ret)
{
    int64_t now_ns = session.now_ns;

    if (clock != CLOCK_MONOTONIC)
        return __real_clock_gettime(clock, ret);
    *ret = (struct timespec){ now_ns / SECOND, now_ns % SECOND };
    return 0;
}

/* Skips the pauses between the driver's checks. A remote engine sets the clock itself. */
int __wrap_poll(struct pollfd *fds, nfds_t count, int timeout_ms)
{
    bool is_pause = count == 1 && timeout_ms > 0;
    int ready;

    if (is_pause && !session.is_remote)
        session.now_ns += timeout_ms * (SECOND / 1000);
    ready = __real_poll(fds, count, is_pause ? 1 : timeout_ms);
    awaits_end = count == 1 && fds->events == POLLRDHUP && ready <= 0;
    return ready;
}

static int fake_engine_answer(void *arg, const struct nomad_http_request *rq,
                              struct nomad_http_response *rs)
{
    struct pollfd end = { session.pair[1], 0, 0 };
    char text[1024];

    (void)arg;
    rs->status = 200;
    rs->fd = -1;
    if (strstr(rq->url, "/exec/e1/start")) {
        rs->status = 101;
        rs->fd = session.pair[0];
    } else if (session.is_locked && strstr(rq->url, "/exec/e1/")) {
        sem_post(&session.checked);
        return -ETIMEDOUT;
    } else if (session.state_at_end && strstr(rq->url, "/json") && !awaits_end &&
               poll(&end, 1, 0)) {
        nomad_mock_body(rs, session.state_at_end);
        session.state_at_end = NULL;
    } else if (strstr(rq->url, "/exec/e1/json")) {
        snprintf(text, sizeof text,
                 "{\"Running\":%s,\"ExitCode\":7,\"Pid\":%d,\"ContainerID\":\"%s\"}",
                 session.pid ? "true" : "false", session.pid, session.container);
        nomad_mock_body(rs, text);
        sem_post(&session.checked);
    } else {
        nomad_mock_body(rs, "{\"Id\":\"e1\"}");
    }
    return 0;
}

/* ---- the caller -------------------------------------------------------------------- */
static void event_set(bool ready)
{
    uint64_t v = 1;
    ssize_t n = ready ? write(session.event_fd, &v, sizeof v)
                      : read(session.event_fd, &v, sizeof v);

    (void)n;
}

static int64_t caller_read(void *ref, void *data, size_t size)
{
    (void)ref;
    if (session.cancelled)
        return -ECANCELED;
    if (session.input) {
        size = size < session.input ? size : session.input;
        memset(data, 'x', size);
        session.input -= size;
        session.cancelled = (!session.input || size == 1) && session.cancel_after;
        return (int64_t)size;
    }
    session.ended = true;
    event_set(false);
    return 0;
}

static void caller_write(void *ref, int stream, const void *data, size_t size)
{
    (void)ref;
    (void)stream;
    (void)data;
    session.written += size;
    if (session.output_sent && session.written > 200000) {
        sem_wait(session.output_sent);
        sem_post(session.output_sent);
    }
}

static bool caller_resized(void *ref, uint16_t *rows, uint16_t *cols)
{
    (void)ref;
    *rows = *cols = 0;
    return false;
}

/* ---- one command ------------------------------------------------------------------- */
static int pair_open(int pair[2])
{
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t size = sizeof address;
    int listener;

    if (!session.has_tcp)
        return socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair);
    listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &size), 0);
    pair[0] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(pair[0], (struct sockaddr *)&address, size), 0);
    pair[1] = accept(listener, NULL, NULL);
    return close(listener);
}

static int command_run(int64_t timeout_ns, void *(*engine)(void *arg),
                       struct nomad_exit *ret)
{
    struct settings settings = { .pull_activity_timeout = { 60 * SECOND } };
    struct nomad_exec_io io = { .size = sizeof io,
                                .timeout_ns = timeout_ns,
                                .tty = !session.has_frames,
                                .exit = ret,
                                .read = caller_read,
                                .write = caller_write,
                                .resized = caller_resized };
    struct nomad_mock *mock;
    pthread_t thread;
    int r;

    *ret = (struct nomad_exit){ .size = sizeof *ret };
    object_set_empty_texts(&settings_schema, &settings);
    settings.endpoint = session.is_remote ? "tcp://none:1" : "unix:///none";
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    sem_init(&session.checked, 0, 0);
    nomad_mock_http(mock, fake_engine_answer, NULL);
    assert_int_equal(pair_open(session.pair), 0);
    io.event_fd = session.event_fd = eventfd(1, EFD_CLOEXEC | EFD_NONBLOCK);
    assert_int_equal(pthread_create(&thread, NULL, engine, NULL), 0);
    r = engine_exec(nomad_mock_task(mock, &(struct config){ 0 }), "c1", &io);
    pthread_join(thread, NULL);
    close(session.pair[1]);
    close(session.event_fd);
    nomad_mock_free(mock);
    return r;
}

/* ---- engines ----------------------------------------------------------------------- */
static void *engine_never_read(void *arg)
{
    return arg;
}

static void *engine_cancel_after_input(void *arg)
{
    char c;

    while (read(session.pair[1], &c, 1) > 0)
        ;
    session.cancelled = true;
    event_set(true);
    return arg;
}

static void *engine_write_forever(void *arg)
{
    while (send(session.pair[1], "x\n", 2, MSG_NOSIGNAL) == 2)
        if (session.written)
            session.now_ns += SECOND / 100;
    return arg;
}

static void *engine_read_all_and_exit(void *arg)
{
    char buf[4096];
    size_t n = 0;

    for (ssize_t k; (k = read(session.pair[1], buf, sizeof buf)) > 0;)
        n += (size_t)k;
    assert_int_equal(n, 3000000);
    assert_int_equal(send(session.pair[1], "done", 4, MSG_NOSIGNAL), 4);
    shutdown(session.pair[1], SHUT_RDWR);
    return arg;
}

static void *engine_write_last_output(void *arg)
{
    static char output[2000000];

    assert_int_equal(send(session.pair[1], output, sizeof output, 0), sizeof output);
    shutdown(session.pair[1], SHUT_RDWR);
    sem_post(session.output_sent);
    return arg;
}

/* Like Docker, discards output two seconds after it has stopped answering. */
static void engine_write_or_discard(size_t size)
{
    static const char piece[10000];
    struct pollfd space = { session.pair[1], POLLOUT, 0 };
    int64_t end_ns = 0;

    for (size_t sent = 0; sent < size;) {
        if (end_ns && session.now_ns > end_ns)
            break;
        if (send(space.fd, piece, sizeof piece, MSG_DONTWAIT) > 0)
            sent += sizeof piece;
        else
            __real_poll(&space, 1, 1);
        session.is_locked = session.written > 0;
        if (session.is_locked && !end_ns)
            end_ns = session.now_ns + 2 * SECOND;
    }
    session.pid = 0;
    session.is_locked = false;
    shutdown(session.pair[1], SHUT_RDWR);
    sem_post(session.output_sent);
}

static void *engine_end_with_backlog(void *arg)
{
    engine_write_or_discard(2000000);
    return arg;
}

static void *engine_end_with_huge_backlog(void *arg)
{
    engine_write_or_discard(20000000);
    return arg;
}

/* Waits until the driver has begun a new check, and has handled its result. */
static void engine_wait_for_check(void)
{
    while (sem_trywait(&session.checked) == 0)
        ;
    for (int i = 0; i < 3; i++)
        sem_wait(&session.checked);
}

/* Sends as much as Docker keeps in its buffer, and ends the command. */
static void engine_end_with_full_buffer(void)
{
    static const char output[1000000];

    assert_int_equal(send(session.pair[1], output, sizeof output, 0), sizeof output);
    session.pid = 0;
    session.is_locked = false;
    shutdown(session.pair[1], SHUT_RDWR);
}

static void *engine_end_after_silence(void *arg)
{
    engine_wait_for_check();
    session.now_ns += 3 * SECOND;
    engine_wait_for_check();
    engine_end_with_full_buffer();
    return arg;
}

static void *engine_end_after_short_stall(void *arg)
{
    sem_wait(&session.checked);
    session.now_ns += 19 * SECOND / 10;
    engine_end_with_full_buffer();
    return arg;
}

static void *engine_end_after_trickle(void *arg)
{
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(send(session.pair[1], "x", 1, 0), 1);
        while (session.written == i)
            sched_yield();
        session.now_ns += SECOND;
    }
    engine_end_with_full_buffer();
    return arg;
}

static void *engine_reset_connection(void *arg)
{
    struct linger reset = { .l_onoff = 1 };

    setsockopt(session.pair[1], SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    close(session.pair[1]);
    session.pair[1] = -1;
    return arg;
}

static void *engine_end_output(void *arg)
{
    shutdown(session.pair[1], SHUT_RDWR);
    return arg;
}

static void *engine_cut_frame(void *arg)
{
    assert_int_equal(send(session.pair[1], "\1\0\0\0\0\0\0\5ab", 10, 0), 10);
    shutdown(session.pair[1], SHUT_RDWR);
    return arg;
}

/* ---- tests ------------------------------------------------------------------------- */
static void caller_can_cancel_after_its_input(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ 0 };
    assert_int_equal(command_run(0, engine_cancel_after_input, &exit), -ECANCELED);
    assert_true(session.ended);
}

static void caller_can_cancel_while_the_command_does_not_read(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .input = 5000000, .cancel_after = true };
    assert_int_equal(command_run(0, engine_never_read, &exit), -ECANCELED);
    assert_true(session.input > 3000000);
}

static void deadline_ends_a_command_that_writes(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ 0 };
    assert_int_equal(command_run(SECOND, engine_write_forever, &exit), -ETIMEDOUT);
    assert_true(session.written > 0);
}

static void all_input_arrives_and_the_exit_code_returns(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .input = 3000000 };
    assert_int_equal(command_run(20 * SECOND, engine_read_all_and_exit, &exit), 0);
    assert_int_equal(exit.code, 7);
    assert_int_equal(session.written, 4);
}

static void last_output_is_read_while_the_caller_blocks(void **state)
{
    struct nomad_exit exit;
    static sem_t output_sent;

    (void)state;
    sem_init(&output_sent, 0, 0);
    session = (struct session){ .output_sent = &output_sent };
    assert_int_equal(command_run(0, engine_write_last_output, &exit), 0);
    assert_int_equal(session.written, 2000000);
}

/* On this machine, the ID of the command belongs to another process. */
static void last_output_of_a_remote_engine_arrives(void **state)
{
    struct nomad_exit exit;
    static sem_t output_sent;

    (void)state;
    sem_init(&output_sent, 0, 0);
    session = (struct session){ .output_sent = &output_sent, .pid = 1 };
    assert_int_equal(command_run(0, engine_end_with_backlog, &exit), 0);
    assert_int_equal(session.written, 2000000);
}

static void lost_output_is_an_error(void **state)
{
    struct nomad_exit exit;
    static sem_t output_sent;

    (void)state;
    sem_init(&output_sent, 0, 0);
    session = (struct session){ .output_sent = &output_sent };
    assert_int_equal(command_run(0, engine_end_with_huge_backlog, &exit), -EIO);
    session = (struct session){ .has_frames = true };
    assert_int_equal(command_run(0, engine_cut_frame, &exit), -EIO);
    for (size_t input = 0; input < 2; input++) {
        session = (struct session){ .is_remote = true, .has_tcp = true, .input = input };
        assert_int_equal(command_run(0, engine_reset_connection, &exit), -EAGAIN);
    }
}

static void stalled_link_is_an_error_but_a_silent_command_is_not(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .is_remote = true, .is_locked = true };
    assert_int_equal(command_run(0, engine_end_after_silence, &exit), -EIO);
    session = (struct session){ .is_remote = true }; /* Only the output stalls. */
    assert_int_equal(command_run(0, engine_end_after_silence, &exit), -EIO);
    session = (struct session){ .is_remote = true, .pid = 1 };
    assert_int_equal(command_run(0, engine_end_after_silence, &exit), 0);
    assert_int_equal(session.written, 1000000);
}

static void end_of_output_before_the_exit_is_an_error(void **state)
{
    static const char running[] = "{\"Running\":true,\"ExitCode\":null}";
    static const char starting[] = "{\"Running\":false,\"ExitCode\":null}";
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .is_remote = true, .state_at_end = running };
    assert_int_equal(command_run(0, engine_end_output, &exit), -EAGAIN);
    session = (struct session){ .is_remote = true, .state_at_end = running };
    assert_int_equal(command_run(SECOND, engine_end_output, &exit), -EAGAIN);
    session = (struct session){ .is_remote = true, .state_at_end = starting };
    assert_int_equal(command_run(0, engine_end_output, &exit), -EAGAIN);
    session = (struct session){ .state_at_end = starting };
    assert_int_equal(command_run(0, engine_end_output, &exit), 0);
    assert_int_equal(exit.code, 7);
}

static void trickling_link_is_an_error(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .is_remote = true, .is_locked = true };
    assert_int_equal(command_run(0, engine_end_after_trickle, &exit), -EIO);
}

static void short_stall_is_harmless(void **state)
{
    struct nomad_exit exit;

    (void)state;
    session = (struct session){ .is_remote = true, .is_locked = true };
    assert_int_equal(command_run(0, engine_end_after_short_stall, &exit), 0);
}

/* A command that exceeds its deadline must not keep running in the container. */
static void command_is_killed_at_its_deadline(void **state)
{
    struct nomad_exit exit;
    char line[512];
    int status;
    FILE *file = fopen("/proc/self/cgroup", "re");

    (void)state;
    assert_non_null(file);
    assert_non_null(fgets(line, sizeof line, file));
    fclose(file);
    line[strcspn(line, "\n")] = '\0';
    session = (struct session){ .pid = fork() };
    if (session.pid == 0) {
        for (;;)
            pause();
    }
    snprintf(session.container, sizeof session.container, "%s", strrchr(line, ':') + 1);
    assert_int_equal(command_run(SECOND / 5, engine_write_forever, &exit), -ETIMEDOUT);
    assert_int_equal(waitpid(session.pid, &status, 0), session.pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(caller_can_cancel_after_its_input),
        cmocka_unit_test(caller_can_cancel_while_the_command_does_not_read),
        cmocka_unit_test(deadline_ends_a_command_that_writes),
        cmocka_unit_test(all_input_arrives_and_the_exit_code_returns),
        cmocka_unit_test(last_output_is_read_while_the_caller_blocks),
        cmocka_unit_test(last_output_of_a_remote_engine_arrives),
        cmocka_unit_test(lost_output_is_an_error),
        cmocka_unit_test(end_of_output_before_the_exit_is_an_error),
        cmocka_unit_test(trickling_link_is_an_error),
        cmocka_unit_test(short_stall_is_harmless),
        cmocka_unit_test(stalled_link_is_an_error_but_a_silent_command_is_not),
        cmocka_unit_test(command_is_killed_at_its_deadline),
    };

    alarm(50);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The output of containers: the driver forwards each line once. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "../../../plugins/driver-docker/docker.h"
#include "mock_host.h"

/* Frames of the Engine: the stream (1: standard output), the length, and a line. */
#define FIRST                                                                            \
    "\1\0\0\0\0\0\0\x25"                                                                 \
    "2026-01-01T00:00:01.000000001Z first\n"
#define LAST                                                                             \
    "\1\0\0\0\0\0\0\x23"                                                                 \
    "2026-01-01T00:00:02.000000001Z last"

extern const struct nomad_plugin nomad_plugin;

/* Returns the output of a container. The first request ends before the Engine has stored
 * the last line, which has no line end. */
static int output_answer(void *arg, const struct nomad_http_request *rq,
                         struct nomad_http_response *rs)
{
    static const char output[] = FIRST LAST;
    int *requests = arg;

    rs->status = 200;
    if (strstr(rq->url, "/logs")) {
        rs->body = output;
        rs->body_n = (*requests)++ == 0 ? sizeof FIRST - 1 : sizeof output - 1;
    }
    return 0;
}

static void *exit_report(void *arg)
{
    box_report(arg, NULL);
    return NULL;
}

static void output_check(int (*answer)(void *, const struct nomad_http_request *,
                                       struct nomad_http_response *),
                         void *arg, bool follow_is_lossy, const char *expected)
{
    struct settings settings = { .endpoint = "unix:///none",
                                 .pull_activity_timeout = { 60000000000 } };
    struct output_place place = { .boot_id = "" };
    struct config config = { 0 };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task;
    struct engine_container container;

    assert_non_null(mock);
    task = nomad_mock_task(mock, &config);
    nomad_mock_http(mock, answer, arg);
    box_init(&container, task, "c1", &place);
    container.logs = true;
    container.follow_is_lossy = follow_is_lossy;
    assert_int_equal(box_watch(&container, exit_report, &container), 0);
    assert_int_equal(nomad_mock_wait_exit(task, 20000000000), 0);
    box_unwatch(&container);
    box_done(&container);
    assert_string_equal(nomad_mock_output(task, NOMAD_STDOUT), expected);
    nomad_mock_free(mock);
}

static void last_line_without_its_end_is_forwarded(void **state)
{
    int requests = 0;

    (void)state;
    output_check(output_answer, &requests, false, "first\nlast");
}

/* Podman sends whole seconds, but compares `since` with the exact time of a line. */
#define LINE(text) "1970-01-01T00:00:05Z " text "\n"

struct podman {
    pid_t pid; /* a zombie that represents the container until its log is followed */
    bool is_removed;
};

/* Returns a log whose line "a" has the exact time 5.0. A follower misses line "c". */
static int podman_answer(void *arg, const struct nomad_http_request *rq,
                         struct nomad_http_response *rs)
{
    const struct podman *podman = arg;
    const char *since = strstr(rq->url, "since=");
    char text[64];

    rs->status = 200;
    if (!since) {
        snprintf(text, sizeof text, "{\"State\":{\"Pid\":%d}}", (int)podman->pid);
        nomad_mock_body(rs, text);
    } else if (strstr(rq->url, "follow=1")) {
        rq->write(rq->ref, LINE("a"), strlen(LINE("a")));
        waitpid(podman->pid, NULL, 0);
        nomad_mock_body(rs, LINE("b") LINE("d"));
    } else if (podman->is_removed) {
        rs->status = 404;
    } else if (strtod(since + strlen("since="), NULL) < 5) {
        nomad_mock_body(rs, LINE("a") LINE("b") LINE("c") LINE("d"));
    } else {
        nomad_mock_body(rs, LINE("b") LINE("c") LINE("d"));
    }
    return 0;
}

static void podman_check(bool is_removed, const char *expected)
{
    struct podman podman = { fork(), is_removed };

    if (podman.pid == 0)
        _exit(0);
    assert_true(podman.pid > 0);
    output_check(podman_answer, &podman, true, expected);
}

static void last_request_replaces_output_with_gaps(void **state)
{
    (void)state;
    podman_check(false, "a\nb\nc\nd\n");
}

static void followed_output_stays_if_last_request_fails(void **state)
{
    (void)state;
    podman_check(true, "a\nb\nd\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(last_line_without_its_end_is_forwarded),
        cmocka_unit_test(last_request_replaces_output_with_gaps),
        cmocka_unit_test(followed_output_stays_if_last_request_fails),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests driver-podman when Podman is killed while it starts a container, and the mounts
 * that it requests. tests/e2e/drivers/test_podman_jobs.py uses a real Podman. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "../../../plugins/driver-podman/podman.h"
#include "empty_texts.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

#define SECOND 1000000000LL
#define NEVER "0001-01-01T00:00:00Z"

static struct podman {
    const char *left; /* state of the container after the interrupted first start */
    int created, started, away;
    bool refuses; /* the second start is rejected because the container is running */
    pthread_mutex_t lock;
} podman = { .lock = PTHREAD_MUTEX_INITIALIZER };

static int podman_start(struct nomad_http_response *rs)
{
    if (podman.started++ == 0) {
        podman.away = 2;
        return -ECONNRESET;
    }
    rs->status = podman.refuses ? 500 : 204;
    if (!podman.refuses)
        podman.left = "\"Status\":\"exited\",\"StartedAt\":\"2026-01-01T00:00:00Z\","
                      "\"ExitCode\":42";
    return 0;
}

static int podman_answer_locked(const struct nomad_task *task,
                                const struct nomad_http_request *rq,
                                struct nomad_http_response *rs)
{
    char text[512];

    rs->status = 200;
    if (podman.away && podman.away--)
        return -ECONNREFUSED;
    if (strstr(rq->url, "/start"))
        return podman_start(rs);
    if (strstr(rq->url, "/containers/create")) {
        podman.created++;
        nomad_mock_body(rs, "{\"Id\":\"c0ffee\"}");
    } else if (strstr(rq->url, "/info")) {
        nomad_mock_body(rs, "{\"version\":{\"GoVersion\":\"go1.19.8\"}}");
    } else if (strstr(rq->url, "/containers/") && strstr(rq->url, "/json")) {
        snprintf(text, sizeof text,
                 "{\"Id\":\"c0ffee\",\"Config\":{\"Labels\":{\"" TASK_LABEL
                 "\":\"%s\"}},\"State\":{%s}}",
                 task->id, podman.left);
        nomad_mock_body(rs, text);
    }
    return 0;
}

static int podman_answer(void *arg, const struct nomad_http_request *rq,
                         struct nomad_http_response *rs)
{
    int r;

    pthread_mutex_lock(&podman.lock);
    r = podman_answer_locked(arg, rq, rs);
    pthread_mutex_unlock(&podman.lock);
    return r;
}

/* Starts a task while Podman is killed. Returns the exit code. why: the expected error,
 * or NULL. */
static int64_t task_start_with_crash(const char *left, bool refuses, const char *why)
{
    struct settings settings = { .disable_log_collection = true };
    struct config config = { 0 };
    struct nomad_network net = { .size = sizeof net };
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct nomad_mock *mock;
    struct nomad_task *task;
    struct nomad_exit exit;

    object_set_empty_texts(&settings_schema, &settings);
    object_set_empty_texts(&config_schema, &config);
    config.image = "web:1";
    podman.left = left;
    podman.refuses = refuses;
    podman.created = podman.started = podman.away = 0;
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    task = nomad_mock_task(mock, &config);
    nomad_mock_http(mock, podman_answer, task);
    assert_int_equal(driver->start(task, &net), 0);
    assert_int_equal(nomad_mock_wait_exit(task, 20 * SECOND), 0);
    exit = *nomad_mock_exit(task);
    assert_int_equal(exit.error != NULL, why != NULL);
    if (why)
        assert_non_null(strstr(exit.error, why));
    driver->destroy(task);
    nomad_mock_free(mock);
    return exit.code;
}

#define LEFT(status, pid)                                                                \
    "\"Status\":\"" status "\",\"StartedAt\":\"" NEVER "\",\"ExitCode\":0,\"Pid\":" pid

static void interrupted_start_runs_the_task_once(void **state)
{
    (void)state;
    assert_int_equal(task_start_with_crash(LEFT("created", "0"), false, NULL), 42);
    assert_int_equal(podman.created, 2); /* there was no process */
    assert_int_equal(task_start_with_crash(LEFT("initialized", "7"), false, NULL), 42);
    assert_int_equal(podman.created, 1); /* the process waited for its start */
    assert_int_equal(podman.started, 2);
    assert_int_equal(
        task_start_with_crash(LEFT("initialized", "7"), true, "may have run"), -1);
    assert_int_equal(podman.created, 1);
    assert_int_equal(task_start_with_crash(LEFT("created", "7"), false, "may have run"),
                     -1);
    assert_int_equal(podman.started, 1);
    assert_int_equal(
        task_start_with_crash("\"Status\":\"exited\",\"StartedAt\":\"2026-01-01T00:00:"
                              "00Z\",\"ExitCode\":3",
                              false, NULL),
        3);
    assert_int_equal(podman.started, 1);
}

static void old_engine_finishes_only_trusted_starts(void **state)
{
    const struct nomad_driver *driver = nomad_plugin.ops;
    const char *names[] = { "default", "other" };

    (void)state;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        struct settings settings = { .disable_log_collection = true,
                                     .old_runtime_namespaces = { 1, &names[i] } };
        struct config config = { 0 };
        bool is_trusted = i == 0;
        struct nomad_mock *mock;
        struct nomad_task *task;

        object_set_empty_texts(&settings_schema, &settings);
        object_set_empty_texts(&config_schema, &config);
        podman.left = LEFT("initialized", "7");
        podman.refuses = false;
        podman.started = 1;
        podman.away = 0;
        mock = nomad_mock_new(&nomad_plugin, &settings);
        task = nomad_mock_task(mock, &config);
        nomad_mock_http(mock, podman_answer, task);
        assert_int_equal(driver->recover(task), 0);
        assert_int_equal(nomad_mock_wait_exit(task, 20 * SECOND), 0);
        assert_int_equal(podman.started, is_trusted ? 2 : 1);
        assert_int_equal(nomad_mock_exit(task)->code, is_trusted ? 42 : -1);
        driver->destroy(task);
        nomad_mock_free(mock);
    }
}

/* After a restart of the machine, Podman 4 reports "created", and Podman 5 reports
 * "exited" without an exit time. */
static void restart_of_the_machine_is_an_interruption(void **state)
{
    static const char *const left[] = {
        "\"Status\":\"created\",\"StartedAt\":\"2026-01-01T00:00:00Z\","
        "\"FinishedAt\":\"" NEVER "\",\"ExitCode\":0",
        "\"Status\":\"exited\",\"StartedAt\":\"2026-01-01T00:00:00Z\","
        "\"FinishedAt\":\"" NEVER "\",\"ExitCode\":0",
        "\"Status\":\"exited\",\"StartedAt\":\"2026-01-01T00:00:00Z\","
        "\"FinishedAt\":\"2026-01-01T00:00:09Z\",\"ExitCode\":0",
    };
    const struct nomad_driver *driver = nomad_plugin.ops;

    (void)state;
    for (size_t i = 0; i < sizeof left / sizeof *left; i++) {
        struct settings settings = { .disable_log_collection = true };
        struct config config = { 0 };
        struct nomad_mock *mock;
        struct nomad_task *task;
        struct state *st;

        object_set_empty_texts(&settings_schema, &settings);
        object_set_empty_texts(&config_schema, &config);
        podman.left = left[i];
        podman.away = 0;
        mock = nomad_mock_new(&nomad_plugin, &settings);
        assert_non_null(mock);
        task = nomad_mock_task(mock, &config);
        st = task->state;
        st->container_id = "c0ffee";
        st->output.boot_id = "another";
        nomad_mock_http(mock, podman_answer, task);
        assert_int_equal(driver->recover(task), 0);
        assert_int_equal(nomad_mock_wait_exit(task, 20 * SECOND), 0);
        assert_int_equal(nomad_mock_exit(task)->interrupted, i < 2);
        driver->destroy(task);
        nomad_mock_free(mock);
    }
}

static void volumes_keep_their_options(void **state)
{
    static const struct {
        struct nomad_mount mount;
        const char *options;
    } rows[] = {
        { { .readonly = false }, "[\"rbind\",\"rw\",\"rprivate\"]" },
        { { .readonly = true }, "[\"rbind\",\"ro\",\"rprivate\"]" },
        { { .readonly = true, .selinux_label = "z", .propagation = "host-to-task" },
          "[\"rbind\",\"ro\",\"rslave\",\"z\"]" },
    };
    struct settings settings = { 0 };
    struct config config = { 0 };
    struct nomad_mount mount;
    void *mounts[] = { &mount };
    struct nomad_mock *mock;
    struct nomad_task *task;

    (void)state;
    object_set_empty_texts(&settings_schema, &settings);
    object_set_empty_texts(&config_schema, &config);
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    task = nomad_mock_task(mock, &config);
    task->mounts = (nomad_blocks){ 1, mounts };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        json_t *body, *volume;
        char *options;

        mount = rows[i].mount;
        mount.host_path = "/srv";
        mount.task_path = "/x";
        body = container_json(task, "web:1");
        /* The first three mounts are /alloc, /local and /secrets. */
        volume = json_array_get(json_object_get(body, "mounts"), 3);
        options = json_dumps(json_object_get(volume, "options"), JSON_COMPACT);
        assert_non_null(options);
        assert_string_equal(options, rows[i].options);
        free(options);
        json_decref(body);
    }
    nomad_mock_free(mock);
}

/* Answers as a Podman whose paths that contain *hanging_path do not respond. */
static int podman_answer_or_hang(void *hanging_path,
                                 const struct nomad_http_request *request,
                                 struct nomad_http_response *response)
{
    if (strstr(request->url, *(const char **)hanging_path))
        return -ETIMEDOUT;
    response->status = 200;
    nomad_mock_body(response, "{\"host\": {\"cgroupManager\": \"systemd\"}}");
    return 0;
}

static void attribute_ignore(void *ref, const char *key, const char *value)
{
    (void)ref;
    (void)key;
    (void)value;
}

static void health_store(void *is_healthy, int health, const char *reason)
{
    (void)reason;
    *(bool *)is_healthy = health == NOMAD_HEALTHY;
}

static void hanging_container_does_not_disable_the_driver(void **state)
{
    static const struct {
        const char *hanging_path;
        bool is_healthy;
    } steps[] = { { "/nothing", true }, { "/info", true }, { "/", false } };
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct settings settings = { 0 };
    const char *hanging_path;
    bool is_healthy = false;
    struct nomad_fingerprint result = { .size = sizeof result,
                                        .ref = &is_healthy,
                                        .set = attribute_ignore,
                                        .health = health_store };
    struct nomad_mock *mock;

    (void)state;
    object_set_empty_texts(&settings_schema, &settings);
    mock = nomad_mock_new(&nomad_plugin, &settings);
    nomad_mock_http(mock, podman_answer_or_hang, &hanging_path);
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        hanging_path = steps[i].hanging_path;
        assert_int_equal(driver->fingerprint(nomad_mock_instance(mock), &result), 0);
        assert_int_equal(is_healthy, steps[i].is_healthy);
    }
    nomad_mock_free(mock);
}

struct pull_case {
    const char *image;
    bool info_hangs, skips_verification;
    int pull_count;
};

/* Answers as a Podman that has a mirror for docker.io and no images. */
static int podman_refuse_pull(void *arg, const struct nomad_http_request *request,
                              struct nomad_http_response *response)
{
    struct pull_case *pull = arg;

    response->status = strstr(request->url, "/_ping") ? 200 : 404;
    if (strstr(request->url, "/info")) {
        if (pull->info_hangs)
            return -ETIMEDOUT;
        response->status = 200;
        nomad_mock_body(response,
                        "{\"host\": {\"cgroupManager\": \"systemd\"}, "
                        "\"registries\": {\"docker.io\": {\"Mirrors\": [{}]}}}");
    } else if (strstr(request->url, "/images/pull")) {
        assert_int_equal(++pull->pull_count, 1);
        assert_int_equal(strstr(request->url, "tlsVerify=false") != NULL,
                         pull->skips_verification);
    }
    return 0;
}

static void only_a_current_answer_excludes_a_mirror(void **state)
{
    static struct pull_case rows[] = {
        { "docker.io/library/web:1", .skips_verification = false },
        { "own.test/web:1", .skips_verification = true },
        { "own.test/docker.io/web:1", .skips_verification = true },
        { "own.test/web:1", .info_hangs = true },
    };
    const struct nomad_driver *driver = nomad_plugin.ops;
    const char *registries[] = { "own.test", "docker.io" };
    struct settings settings = { .hardened = true,
                                 .allow_registries = { 2, registries } };
    struct config config = { .auth = &(struct auth){ "user", "password", false } };
    bool is_healthy;
    struct nomad_fingerprint result = { .size = sizeof result,
                                        .ref = &is_healthy,
                                        .set = attribute_ignore,
                                        .health = health_store };
    struct nomad_network network = { .size = sizeof network };
    struct nomad_mock *mock;

    (void)state;
    object_set_empty_texts(&settings_schema, &settings);
    object_set_empty_texts(&config_schema, &config);
    mock = nomad_mock_new(&nomad_plugin, &settings);
    nomad_mock_http(mock, podman_refuse_pull, &rows[0]);
    assert_int_equal(driver->fingerprint(nomad_mock_instance(mock), &result), 0);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        config.image = rows[i].image;
        nomad_mock_http(mock, podman_refuse_pull, &rows[i]);
        assert_int_equal(driver->start(nomad_mock_task(mock, &config), &network), -EIO);
        assert_int_equal(rows[i].pull_count, 1);
    }
    nomad_mock_free(mock);
}

static int podman_record_timeout(void *timeout, const struct nomad_http_request *request,
                                 struct nomad_http_response *response)
{
    *(nomad_duration *)timeout = request->timeout;
    response->status = 204;
    return 0;
}

static void requests_use_client_http_timeout(void **state)
{
    struct settings settings = { .client_http_timeout = { 300 * SECOND } };
    nomad_duration timeout = { 0 };
    struct nomad_instance *instance;
    struct http_answer answer;
    struct nomad_mock *mock;

    (void)state;
    object_set_empty_texts(&settings_schema, &settings);
    mock = nomad_mock_new(&nomad_plugin, &settings);
    instance = nomad_mock_instance(mock);
    nomad_mock_http(mock, podman_record_timeout, &timeout);
    assert_int_equal(engine_request(instance, instance, "GET", NULL, &answer, "/_ping"),
                     0);
    assert_int_equal(timeout.ns, 300 * SECOND);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(interrupted_start_runs_the_task_once),
        cmocka_unit_test(old_engine_finishes_only_trusted_starts),
        cmocka_unit_test(hanging_container_does_not_disable_the_driver),
        cmocka_unit_test(only_a_current_answer_excludes_a_mirror),
        cmocka_unit_test(restart_of_the_machine_is_an_interruption),
        cmocka_unit_test(volumes_keep_their_options),
        cmocka_unit_test(requests_use_client_http_timeout),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

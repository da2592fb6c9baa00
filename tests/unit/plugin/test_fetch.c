/* SPDX-License-Identifier: Apache-2.0 */
/* Tests downloads from an HTTP server of this program, and the output of metrics
 * plugins. */
#include "plugin_world.h"

#include <arpa/inet.h>
#include <glob.h>
#include <pthread.h>
#include <sys/socket.h>

#include "plugin/internal.h"
#include "plugin/kinds/fetch.h"

struct server {
    int fd, port;
    pthread_t thread;
};

static int socket_port(int connection)
{
    struct sockaddr_in sockaddr_in = { 0 };
    socklen_t n = sizeof sockaddr_in;

    assert_int_equal(getsockname(connection, (struct sockaddr *)&sockaddr_in, &n), 0);
    return ntohs(sockaddr_in.sin_port);
}

/* Answers one request. /ok returns a body, /to-ok redirects to it, /away redirects to
 * another host, whose /seen must get no credentials, /file redirects to a local file,
 * /slow never completes, and all other paths return 404. */
static void server_answer(int c)
{
    char buf[4096], away[160];
    size_t n = 0;
    ssize_t k;
    const char *out = "HTTP/1.1 404 Not Found\r\nContent-Length: 4\r\n\r\nnone";

    while (n < sizeof buf - 1 && (k = read(c, buf + n, sizeof buf - 1 - n)) > 0) {
        buf[n += (size_t)k] = '\0';
        if (strstr(buf, "\r\n\r\n"))
            break;
    }
    buf[n] = '\0';
    if (!strncmp(buf, "GET /ok ", 8) && strstr(buf, "X-Test: yes"))
        out = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello";
    else if (!strncmp(buf, "GET /a%20b%C3%A4 ", 17))
        out = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nab";
    else if (!strncmp(buf, "GET /to-ok ", 11))
        out = "HTTP/1.1 302 Found\r\nLocation: /ok\r\nContent-Length: 3\r\nConnection: "
              "close\r\n\r\nxyz";
    else if (!strncmp(buf, "GET /seen ", 10) && !strstr(buf, "Authorization:"))
        out = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello";
    else if (!strncmp(buf, "GET /file ", 10))
        out = "HTTP/1.1 302 Found\r\nLocation: file:///etc/passwd\r\nContent-Length: 0"
              "\r\nConnection: close\r\n\r\n";
    else if (!strncmp(buf, "GET /away ", 10) && strstr(buf, "Authorization:")) {
        snprintf(away, sizeof away,
                 "HTTP/1.1 302 Found\r\nLocation: http://localhost:%d/seen\r\n"
                 "Content-Length: 0\r\nConnection: close\r\n\r\n",
                 socket_port(c));
        out = away;
    } else if (!strncmp(buf, "GET /slow ", 10))
        out = "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nab";
    send(c, out, strlen(out), MSG_NOSIGNAL);
    if (!strncmp(buf, "GET /slow ", 10))
        k = read(c, buf, 1); /* wait until the client closes the connection */
    close(c);
}

static void *server_run(void *arg)
{
    struct server *server = arg;
    int c;

    while ((c = accept(server->fd, NULL, NULL)) >= 0)
        server_answer(c);
    return NULL;
}

static void server_init(struct server *server)
{
    struct sockaddr_in sockaddr_in = { .sin_family = AF_INET,
                                       .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t n = sizeof sockaddr_in;

    server->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(
        bind(server->fd, (struct sockaddr *)&sockaddr_in, sizeof sockaddr_in), 0);
    assert_int_equal(listen(server->fd, 8), 0);
    getsockname(server->fd, (struct sockaddr *)&sockaddr_in, &n);
    server->port = ntohs(sockaddr_in.sin_port);
    pthread_create(&server->thread, NULL, server_run, server);
}

static void server_done(struct server *server)
{
    shutdown(server->fd, SHUT_RDWR);
    pthread_join(server->thread, NULL);
    close(server->fd);
}

struct fetch_result {
    bool done;
    struct nm_error e;
    struct nomad_fetch_result rs;
};

static void on_fetched(const struct nm_error *error,
                       const struct nomad_fetch_result *result, void *arg)
{
    struct fetch_result *fetch_result = arg;

    fetch_result->e = error ? *error : (struct nm_error){ 0 };
    if (result)
        fetch_result->rs = *result;
    fetch_result->done = true;
}

/* An unfinished download lies in a folder beside its destination. */
static bool download_has_begun(const char *dest)
{
    _cleanup_free_ char *pattern = nm_asprintf("%s.*/file", dest);
    glob_t found = { 0 };
    struct stat st;
    bool has_begun = glob(pattern, 0, NULL, &found) == 0 &&
                     stat(found.gl_pathv[0], &st) == 0 && st.st_size > 0;

    globfree(&found);
    return has_begun;
}

static void wait_until_begun(struct world *world, const char *dest)
{
    bool begun = false;

    world->timed_out = false;
    world->looks = 0;
    for (world_guard(world); !begun && !world->timed_out;
         begun = download_has_begun(dest))
        net_loop_run_once(world->loop);
    env_timer_cancel(net_loop_env(world->loop), &world->guard);
    assert_true(begun);
}

enum cancel { CANCEL_NEVER, CANCEL_AT_ONCE, CANCEL_BEGUN };

static struct fetch_result artifact_fetch(struct world *world, struct server *server,
                                          const char *path, int64_t idle, int64_t max,
                                          enum cancel cancel)
{
    static const char *k[] = { "X-Test", "Authorization" }, *v[] = { "yes", "Bearer x" };
    char url[128], dest[128];
    struct nomad_fetch_request rq = { .size = sizeof rq,
                                      .url = url,
                                      .dest = dest,
                                      .headers = { 2, k, v },
                                      .idle_timeout = { idle },
                                      .max_bytes = max };
    struct fetch_result result = { 0 };
    struct plugin_fetch *fetch;

    snprintf(url, sizeof url, "http://127.0.0.1:%d%s", server->port, path);
    snprintf(dest, sizeof dest, "%s/got", world->alloc);
    unlink(dest);
    fetch = plugin_fetch(plugins_fetcher(world->plugins, "http"), &rq,
                         FETCH_METADATA_OPEN, on_fetched, &result);
    if (cancel == CANCEL_BEGUN)
        wait_until_begun(world, dest);
    if (cancel)
        plugin_fetch_cancel(fetch);
    world_until(world, &result.done);
    assert_int_equal(access(dest, F_OK) == 0, result.e.code == 0);
    return result;
}

static void http_download_follows_the_rules(void **state)
{
    struct world world;
    struct server server;
    struct fetch_result result;

    (void)state;
    world_init(&world);
    server_init(&server);
    world_add(&world, NM_BUILD_DIR "/plugins/fetch-http.so", "fetch-http.so");
    world_start(&world, NULL, 0);
    assert_null(plugins_fetcher(world.plugins, "gopher"));
    result = artifact_fetch(&world, &server, "/ok", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, 0);
    assert_int_equal(result.rs.bytes, 5);
    result = artifact_fetch(&world, &server, "/to-ok", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.rs.bytes, 5);
    /* credentials are not sent to another host */
    result = artifact_fetch(&world, &server, "/away", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, 0);
    result = artifact_fetch(&world, &server, "/file", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, -EIO);
    result = artifact_fetch(&world, &server, "/a b\xc3\xa4", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.rs.bytes, 2);
    result = artifact_fetch(&world, &server, "/ok HTTP/1.1\r\nX: y", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, -EINVAL);
    assert_non_null(strstr(result.e.what, "control character"));
    result = artifact_fetch(&world, &server, "/none", 0, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, -ENOENT);
    assert_string_equal(result.e.what, "bad response code: 404");
    result = artifact_fetch(&world, &server, "/ok", 0, 4, CANCEL_NEVER);
    assert_int_equal(result.e.code, -EFBIG);
    result =
        artifact_fetch(&world, &server, "/slow", 100 * NM_MILLISECOND, 0, CANCEL_NEVER);
    assert_int_equal(result.e.code, -ETIMEDOUT);
    assert_non_null(strstr(result.e.what, "timed out while waiting for data"));
    /* the cancellation can arrive before the download has begun */
    result = artifact_fetch(&world, &server, "/slow", 0, 0, CANCEL_AT_ONCE);
    assert_int_equal(result.e.code, -ECANCELED);
    /* the download waits for more data when it is canceled */
    result = artifact_fetch(&world, &server, "/slow", 0, 0, CANCEL_BEGUN);
    assert_int_equal(result.e.code, -ECANCELED);
    server_done(&server);
    world_done(&world);
}

static void oversized_request_does_not_end_the_worker(void **state)
{
    const size_t size = 33 << 20;
    _cleanup_free_ char *url = memset(nm_alloc(size + 1), 'x', size);
    struct nomad_fetch_request request = { .size = sizeof request,
                                           .url = url,
                                           .dest = "/missing/file" };
    struct fetch_result result = { 0 };
    struct plugin_info info;
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/fetch-http.so", "fetch-http.so");
    world_start(&world, NULL, 0);
    plugin_fetch(plugins_fetcher(world.plugins, "http"), &request, FETCH_METADATA_OPEN,
                 on_fetched, &result);
    world_until(&world, &result.done);
    assert_int_equal(result.e.code, -EMSGSIZE);
    assert_true(plugins_info(world.plugins, 0, &info) && info.running);
    world_done(&world);
}

static void on_answered(const struct nm_error *error, const uint8_t *body, size_t size,
                        void *result)
{
    (void)body;
    (void)size;
    on_fetched(error, NULL, result);
}

/* Waits until a process reads the pipe. Returns the end for writing. */
static int pipe_wait_for_reader(struct world *world, const char *path)
{
    int fd = -1;

    world->looks = 0;
    for (world_guard(world); fd < 0 && !world->timed_out;
         fd = open(path, O_WRONLY | O_NONBLOCK | O_CLOEXEC))
        net_loop_run_once(world->loop);
    assert_true(fd >= 0);
    return fd;
}

/* The worker must end a hanging download before the agent restarts the worker. These
 * downloads hang because their file of certificates is a pipe. */
static void hanging_download_fails_alone(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *config = nm_value_map(arena);
    struct nomad_fetch_request request = { .size = sizeof request };
    struct fetch_result canceled = { 0 }, late = { 0 };
    struct plugin_pending_call *call;
    struct plugin_fetch *fetch;
    struct plugin *plugin;
    struct server server;
    struct world world;
    const char *path;
    int writer;

    (void)state;
    world_init(&world);
    server_init(&server);
    path = nm_arena_printf(arena, "%s/ca.pem", world.dir);
    assert_int_equal(mkfifo(path, 0644), 0);
    nm_value_put(arena, config, "ca_file", nm_value_str(arena, path));
    world_add(&world, NM_BUILD_DIR "/plugins/fetch-http.so", "fetch-http.so");
    world_start(&world, &(struct plugin_settings){ .name = "http", .config = config }, 1);
    plugin = plugins_fetcher(world.plugins, "http");
    request.url = nm_arena_printf(arena, "https://127.0.0.1:%d/", server.port);
    request.dest = nm_arena_printf(arena, "%s/got", world.alloc);

    world.plugins->call_ns = NM_SECOND; /* shortens only the time in the worker */
    fetch = plugin_fetch(plugin, &request, FETCH_METADATA_OPEN, on_fetched, &canceled);
    world.plugins->call_ns = NM_HOUR;
    writer = pipe_wait_for_reader(&world, path);
    plugin_fetch_cancel(fetch);
    world_until(&world, &canceled.done);
    assert_int_equal(canceled.e.code, -ECANCELED);

    call =
        plugin_call(plugin, PW_TABLE_FIRST, &fetch_download_schema,
                    &(struct fetch_download){ .url = request.url, .dest = request.dest },
                    NM_SECOND / 2, on_answered, &late);
    call_set_deadline(call, NM_HOUR);
    world_until(&world, &late.done);
    assert_int_equal(late.e.code, -ETIMEDOUT);
    close(writer);
    server_done(&server);
    world_done(&world);
}

struct rendered {
    bool done;
    char type[64], body[4096];
};

static void on_rendered(const struct nm_error *error, const char *type, const void *data,
                        size_t size, void *arg)
{
    struct rendered *rendered = arg;

    assert_null(error);
    snprintf(rendered->type, sizeof rendered->type, "%s", type);
    assert_true(size < sizeof rendered->body);
    memcpy(rendered->body, data, size);
    rendered->body[size] = '\0';
    rendered->done = true;
}

static void metrics_have_the_prometheus_format(void **state)
{
    static const char *k[] = { "task", "host" }, *v[] = { "api", "a\"b\\c\nd" };
    struct nomad_metric m[] = {
        { .size = sizeof *m,
          .type = NOMAD_GAUGE,
          .name = "nomad.client.allocs.cpu.total_percent",
          .labels = { 2, k, v },
          .value = 91.5 },
        { .size = sizeof *m,
          .type = NOMAD_GAUGE,
          .name = "nomad.client.allocs.cpu.total_percent",
          .labels = { 1, k, v },
          .value = 1234567 },
        { .size = sizeof *m,
          .type = NOMAD_COUNTER,
          .name = "nomad.client.allocs-restart",
          .value = 3 },
        { .size = sizeof *m,
          .type = NOMAD_SAMPLE,
          .name = "nomad.fsm.apply",
          .count = 2,
          .times = 2,
          .value = 0.3,
          .p50 = 0.1,
          .p90 = 0.2,
          .p99 = 1e-7 },
        { .size = sizeof *m, .type = NOMAD_SAMPLE, .name = "nomad.idle" },
    };
    struct nomad_metrics_set set = { sizeof set, 1, 1, 5, m };
    struct world world;
    struct rendered rendered = { 0 };

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/metrics-prometheus.so",
              "metrics-prometheus.so");
    world_start(&world, NULL, 0);
    assert_null(plugins_metrics(world.plugins, "statsd"));
    plugin_render(plugins_metrics(world.plugins, "prometheus"), &set, on_rendered,
                  &rendered);
    world_until(&world, &rendered.done);
    /* this plugin cannot push metrics, so nothing happens */
    plugins_push(world.plugins, &set);
    assert_string_equal(rendered.type, "text/plain; version=0.0.4; charset=utf-8");
    assert_string_equal(
        rendered.body,
        "# HELP nomad_client_allocs_cpu_total_percent "
        "nomad_client_allocs_cpu_total_percent\n"
        "# TYPE nomad_client_allocs_cpu_total_percent gauge\n"
        "nomad_client_allocs_cpu_total_percent{task=\"api\",host="
        "\"a\\\"b\\\\c\\nd\"} 91.5\n"
        "nomad_client_allocs_cpu_total_percent{task=\"api\"} 1.234567e+06\n"
        "# HELP nomad_client_allocs_restart nomad_client_allocs_restart\n"
        "# TYPE nomad_client_allocs_restart counter\n"
        "nomad_client_allocs_restart 3\n"
        "# HELP nomad_fsm_apply nomad_fsm_apply\n"
        "# TYPE nomad_fsm_apply summary\n"
        "nomad_fsm_apply{quantile=\"0.5\"} 0.1\n"
        "nomad_fsm_apply{quantile=\"0.9\"} 0.2\n"
        "nomad_fsm_apply{quantile=\"0.99\"} 1e-07\n"
        "nomad_fsm_apply_sum 0.3\n"
        "nomad_fsm_apply_count 2\n"
        "# HELP nomad_idle nomad_idle\n"
        "# TYPE nomad_idle summary\n"
        "nomad_idle{quantile=\"0.5\"} NaN\n"
        "nomad_idle{quantile=\"0.9\"} NaN\n"
        "nomad_idle{quantile=\"0.99\"} NaN\n"
        "nomad_idle_sum 0\n"
        "nomad_idle_count 0\n");
    world_done(&world);
}

/* The escaped labels of one job are longer than a response can be. */
static void long_labels_do_not_damage_other_metrics(void **state)
{
    enum { COUNT = 9000 };
    static char quotes[1000];
    static const char *keys[] = { "job" }, *hostile[] = { quotes }, *other[] = { "web" };
    static struct nomad_metric metrics[COUNT];
    const struct nomad_metrics_set set = { sizeof set, 1, 1, COUNT, metrics };
    struct rendered rendered = { 0 };
    struct world world;

    (void)state;
    memset(quotes, '"', sizeof quotes - 1);
    for (size_t i = 0; i < COUNT; i++)
        metrics[i] = (struct nomad_metric){ .size = sizeof *metrics,
                                            .name = "x",
                                            .labels = { 1, keys, hostile } };
    metrics[COUNT - 1].labels.v = other;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/metrics-prometheus.so",
              "metrics-prometheus.so");
    world_start(&world, NULL, 0);
    plugin_render(plugins_metrics(world.plugins, "prometheus"), &set, on_rendered,
                  &rendered);
    world_until(&world, &rendered.done);
    assert_string_equal(rendered.body, "# HELP x x\n# TYPE x gauge\nx{job=\"web\"} 0\n");
    world_done(&world);
}

static void inline_downloads_need_disabled_isolation(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct plugin_settings settings = { .name = "http",
                                              .config = nm_value_map(arena),
                                              .isolation = "inline" };

    (void)state;
    for (int is_disabled = 0; is_disabled < 2; is_disabled++) {
        struct plugins plugins = { .no_fetch_isolation = is_disabled };
        struct nm_error error = { 0 };
        nm_bytes config = { 0 };
        bool is_inline = false;
        int code = plugin_settings_find(&plugins, -1, NOMAD_FETCH, "http", &settings, 1,
                                        arena, &config, &is_inline, &error);

        assert_int_equal(code, is_disabled ? 0 : -EINVAL);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(http_download_follows_the_rules),
        cmocka_unit_test(oversized_request_does_not_end_the_worker),
        cmocka_unit_test(hanging_download_fails_alone),
        cmocka_unit_test(inline_downloads_need_disabled_isolation),
        cmocka_unit_test(metrics_have_the_prometheus_format),
        cmocka_unit_test(long_labels_do_not_damage_other_metrics),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

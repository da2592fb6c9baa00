/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the packets that metrics-statsd sends. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mock_host.h"
#include "nomad/metrics.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    const char *address, *datadog_address, *statsite_address;
    nomad_strings datadog_tags;
};

static int listen_udp(char *ret_address, size_t size)
{
    struct sockaddr_in sockaddr_in = { .sin_family = AF_INET,
                                       .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t n = sizeof sockaddr_in;
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    assert_int_equal(bind(fd, (struct sockaddr *)&sockaddr_in, sizeof sockaddr_in), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&sockaddr_in, &n), 0);
    snprintf(ret_address, size, "127.0.0.1:%d", ntohs(sockaddr_in.sin_port));
    return fd;
}

/* The metadata of a job becomes a label. A line break in it must not begin another
 * metric. */
static void metric_uses_one_line(void **state)
{
    static const char *k[] = { "team" }, *v[] = { "a b\nfake:1|c" };
    struct nomad_metric metric = { .size = sizeof metric,
                                   .type = NOMAD_GAUGE,
                                   .name = "nomad.x",
                                   .labels = { 1, k, v },
                                   .value = 2 };
    struct nomad_metrics_set set = { sizeof set, 1, 1, 1, &metric };
    const struct nomad_metrics *ops = nomad_plugin.ops;
    struct settings settings = { .statsite_address = "" };
    char plain[32], tagged[32], text[2048];
    int fds[] = { listen_udp(plain, sizeof plain), listen_udp(tagged, sizeof tagged) };
    static const char *const want[] = { "nomad.x.a_b_fake_1_c:2.000000|g\n",
                                        "nomad.x:2.000000|g|#team:a b_fake:1_c\n" };
    struct nomad_mock *mock;

    (void)state;
    settings.address = plain;
    settings.datadog_address = tagged;
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    assert_int_equal(ops->push(nomad_mock_instance(mock), &set), 0);
    for (int i = 0; i < 2; i++) {
        ssize_t n = recv(fds[i], text, sizeof text - 1, 0);

        assert_true(n > 0);
        text[n] = '\0';
        assert_string_equal(text, want[i]);
        close(fds[i]);
    }
    nomad_mock_free(mock);
}

static void label_starts_no_tags(void **state)
{
    static const char *k[] = { "job", "namespace" }, *v[] = { "web.prod,#;[]", "dev" };
    struct nomad_metric metric = { .size = sizeof metric,
                                   .type = NOMAD_GAUGE,
                                   .name = "nomad.x",
                                   .labels = { 2, k, v } };
    struct nomad_metrics_set set = { sizeof set, 1, 1, 1, &metric };
    const struct nomad_metrics *ops = nomad_plugin.ops;
    char address[32], text[64] = "";
    int fd = listen_udp(address, sizeof address);
    const struct settings settings = { address, "", "", { 0 } };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    (void)state;
    assert_int_equal(ops->push(nomad_mock_instance(mock), &set), 0);
    assert_true(recv(fd, text, sizeof text - 1, 0) > 0);
    assert_string_equal(text, "nomad.x.web.prod_____.dev:0.000000|g\n");
    close(fd);
    nomad_mock_free(mock);
}

static void long_label_does_not_damage_the_next_metric(void **state)
{
    char label[1010] = "", address[32], text[2048] = "";
    const char *k[] = { "job" }, *v[] = { memset(label, 'x', sizeof label - 1) };
    struct nomad_metric metrics[] = {
        { .size = sizeof *metrics,
          .type = NOMAD_GAUGE,
          .name = "nomad.long",
          .labels = { 1, k, v } },
        { .size = sizeof *metrics, .type = NOMAD_GAUGE, .name = "nomad.x", .value = 2 },
    };
    struct nomad_metrics_set set = { sizeof set, 1, 1, 2, metrics };
    const struct nomad_metrics *ops = nomad_plugin.ops;
    int fd = listen_udp(address, sizeof address);
    const struct settings settings = { address, "", "", { 0 } };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    (void)state;
    assert_int_equal(ops->push(nomad_mock_instance(mock), &set), 0);
    assert_true(recv(fd, text, sizeof text - 1, 0) > 0);
    assert_string_equal(text, "nomad.x:2.000000|g\n");
    close(fd);
    nomad_mock_free(mock);
}

/* The host reports totals. A smaller total means that the counter has restarted. */
static void counter_is_sent_as_increments(void **state)
{
    static const struct {
        double total;
        const char *line; /* NULL: no packet */
    } steps[] = {
        { 5, "nomad.x:5.000000|c\n" },  { 7, "nomad.x:2.000000|c\n" }, { 7, NULL },
        { 10, "nomad.x:3.000000|c\n" }, { 4, "nomad.x:4.000000|c\n" },
    };
    struct nomad_metric metric = { .size = sizeof metric,
                                   .type = NOMAD_COUNTER,
                                   .name = "nomad.x" };
    struct nomad_metrics_set set = { sizeof set, 1, 1, 1, &metric };
    const struct nomad_metrics *ops = nomad_plugin.ops;
    char address[32];
    int fd = listen_udp(address, sizeof address);
    const struct settings settings = { .address = address,
                                       .datadog_address = "",
                                       .statsite_address = "" };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    (void)state;
    assert_non_null(mock);
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        char text[64] = "";

        metric.value = steps[i].total;
        assert_int_equal(ops->push(nomad_mock_instance(mock), &set), 0);
        if (!steps[i].line)
            continue;
        assert_true(recv(fd, text, sizeof text - 1, 0) > 0);
        assert_string_equal(text, steps[i].line);
    }
    close(fd);
    nomad_mock_free(mock);
}

static void url_is_rejected(void **state)
{
    const struct settings settings = { .address = "udp://127.0.0.1:8125",
                                       .datadog_address = "",
                                       .statsite_address = "" };

    (void)state;
    assert_null(nomad_mock_new(&nomad_plugin, &settings));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(metric_uses_one_line),
        cmocka_unit_test(label_starts_no_tags),
        cmocka_unit_test(counter_is_sent_as_increments),
        cmocka_unit_test(long_label_does_not_damage_the_next_metric),
        cmocka_unit_test(url_is_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

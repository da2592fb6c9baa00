/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the requests that metrics-otlp sends to an OpenTelemetry collector. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/azure_token.h"
#include "mock_host.h"
#include "nomad/metrics.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    const char *endpoint, *service_name, *azure_resource;
    nomad_map headers, resource_attributes;
    nomad_duration timeout;
    const char *cert_file, *key_file;
    bool insecure;
    struct azure_identity azure;
};

static struct settings settings_new(void)
{
    struct settings settings = { .endpoint = "http://collector:4318/",
                                 .service_name = "nomad",
                                 .azure_resource = "",
                                 .timeout = { 1000000000 },
                                 .cert_file = "",
                                 .key_file = "",
                                 .azure = { "", "", "", "", "", "", "", NULL, NULL } };

    return settings;
}

/* The last request, and the response to all requests. */
static struct {
    char url[200], headers[500], body[4000];
    int count, status;
    const char *answer;
    size_t answer_n, total_bytes;
} received;

static int collector_on_request(void *arg, const struct nomad_http_request *rq,
                                struct nomad_http_response *rs)
{
    (void)arg;
    received.count++;
    received.total_bytes += rq->body_n;
    assert_true(rq->body_n <= 1000000); /* the limit of Azure Monitor */
    snprintf(received.url, sizeof received.url, "%s", rq->url);
    received.headers[0] = '\0';
    for (uint32_t i = 0; i < rq->headers.n; i++)
        snprintf(received.headers + strlen(received.headers),
                 sizeof received.headers - strlen(received.headers), "%s: %s\n",
                 rq->headers.k[i], rq->headers.v[i]);
    for (size_t i = 0; i < rq->body_n && 2 * i + 2 < sizeof received.body; i++)
        snprintf(received.body + 2 * i, 3, "%02x", ((const unsigned char *)rq->body)[i]);
    if (strstr(rq->url, "/metadata/")) {
        nomad_mock_body(rs, "{\"access_token\":\"T\",\"expires_in\":\"3600\"}");
        rs->status = 200;
        return 0;
    }
    rs->status = received.status;
    rs->body = received.answer;
    rs->body_n = received.answer_n;
    return 0;
}

/* The message as Google's protobuf library encodes it with the types of the official
 * Python package opentelemetry-proto 1.x. */
static const char expected[] =
    "0ab0020a280a170a0c736572766963652e6e616d6512070a056e6f6d61640a0d0a03656e"
    "7612060a0470726f641283020a070a056e6f6d6164124d0a076e6f6d61642e782a420a1f"
    "1900002a36fe9c97172100000000000000403a0b0a047465616d12030a01610a1f190000"
    "2a36fe9c971721000000000000f8bf3a0b0a047465616d12030a016212230a076e6f6d61"
    "642e793a180a121900002a36fe9c9717210000000000001c40100218011283010a076e6f"
    "6d61642e7a5a780a761900002a36fe9c9717210500000000000000290000000000803e40"
    "320911000000000000f03f321209000000000000e03f110000000000000040321209cdcc"
    "ccccccccec3f110000000000000840321209ae47e17a14aeef3f11000000000000104032"
    "1209000000000000f03f110000000000001440";

static int metrics_push(struct nomad_mock *mock)
{
    static const char *team[] = { "team" }, *a[] = { "a" }, *b[] = { "b" };
    static struct nomad_metric m[4];
    struct nomad_metrics_set set = { sizeof set, 1700000000000000000, 10000000000, 4, m };
    const struct nomad_metrics *ops = nomad_plugin.ops;

    for (int i = 0; i < 4; i++)
        m[i].size = sizeof *m;
    m[0].name = m[1].name = "nomad.x";
    m[0].labels = (nomad_map){ 1, team, a };
    m[0].value = 2;
    m[1].labels = (nomad_map){ 1, team, b };
    m[1].value = -1.5;
    m[2].type = NOMAD_COUNTER;
    m[2].name = "nomad.y";
    m[2].value = 7;
    m[3].type = NOMAD_SAMPLE;
    m[3].name = "nomad.z";
    m[3].count = 2;
    m[3].times = 5;
    m[3].value = 30.5;
    m[3].min = 1;
    m[3].p50 = 2;
    m[3].p90 = 3;
    m[3].p99 = 4;
    m[3].max = 5;
    return ops->push(nomad_mock_instance(mock), &set);
}

static struct nomad_mock *otlp_mock_new(const struct settings *settings)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, settings);

    assert_non_null(mock);
    memset(&received, 0, sizeof received);
    received.status = 200;
    received.answer = "";
    nomad_mock_http(mock, collector_on_request, NULL);
    return mock;
}

static void metrics_have_the_official_format(void **state)
{
    static const char *k[] = { "env" }, *v[] = { "prod" };
    static const char *name[] = { "api-key" }, *key[] = { "123" };
    struct settings settings = settings_new();
    struct nomad_mock *mock;

    (void)state;
    settings.resource_attributes = (nomad_map){ 1, k, v };
    settings.headers = (nomad_map){ 1, name, key };
    mock = otlp_mock_new(&settings);
    assert_int_equal(metrics_push(mock), 0);
    assert_string_equal(received.url, "http://collector:4318/v1/metrics");
    assert_string_equal(received.headers,
                        "Content-Type: application/x-protobuf\napi-key: 123\n");
    assert_string_equal(received.body, expected);
    nomad_mock_free(mock);
}

static void environment_variables_are_used(void **state)
{
    struct settings settings = settings_new();
    struct nomad_mock *mock;

    (void)state;
    settings.endpoint = "";
    setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "https://general/otlp", 1);
    setenv("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b, x=1", 1);
    setenv("OTEL_RESOURCE_ATTRIBUTES", "env=prod", 1);
    mock = otlp_mock_new(&settings);
    assert_int_equal(metrics_push(mock), 0);
    assert_string_equal(received.url, "https://general/otlp/v1/metrics");
    assert_non_null(strstr(received.headers, "api-key: a b\nx: 1\n"));
    assert_string_equal(received.body, expected);
    nomad_mock_free(mock);
    unsetenv("OTEL_EXPORTER_OTLP_ENDPOINT");
    mock = otlp_mock_new(&settings);
    assert_int_equal(metrics_push(mock), -EDESTADDRREQ);
    assert_int_equal(received.count, 0); /* no endpoint is configured */
    nomad_mock_free(mock);
    setenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "https://exact/path", 1);
    mock = otlp_mock_new(&settings);
    assert_int_equal(metrics_push(mock), 0);
    assert_string_equal(received.url, "https://exact/path");
    nomad_mock_free(mock);
    unsetenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT");
    unsetenv("OTEL_EXPORTER_OTLP_HEADERS");
    unsetenv("OTEL_RESOURCE_ATTRIBUTES");
}

static void azure_gets_a_token(void **state)
{
    struct settings settings = settings_new();
    struct nomad_mock *mock;

    (void)state;
    settings.azure_resource = "https://monitor.azure.com";
    mock = otlp_mock_new(&settings);
    assert_int_equal(metrics_push(mock), 0);
    assert_non_null(strstr(received.headers, "Authorization: Bearer T\n"));
    assert_int_equal(received.count, 2);
    nomad_mock_free(mock);
}

static void errors_name_the_remedy(void **state)
{
    static const char partial[] = "\x0a\x0c\x08\xac\x02\x12\x07too old";
    struct settings settings = settings_new();
    struct nomad_mock *mock = otlp_mock_new(&settings);

    (void)state;
    received.answer = partial;
    received.answer_n = sizeof partial - 1;
    assert_int_equal(metrics_push(mock), 0);
    assert_non_null(strstr(nomad_mock_log(mock), "rejects 300 metrics: too old"));
    received.answer_n = 0;
    received.status = 401;
    assert_true(metrics_push(mock) < 0);
    assert_non_null(strstr(nomad_mock_reason(mock), "credentials"));
    /* After a response with status 429, the plugin pauses. */
    received.status = 429;
    assert_true(metrics_push(mock) < 0);
    received.count = 0;
    assert_int_equal(metrics_push(mock), 0);
    assert_int_equal(received.count, 0);
    nomad_mock_free(mock);
    settings.endpoint = "collector:4317";
    assert_null(nomad_mock_new(&nomad_plugin, &settings));
}

static void long_labels_do_not_enlarge_a_request(void **state)
{
    enum { COUNT = 2000, LENGTH = 1000 };
    static char name[LENGTH + 1];
    static const char *keys[] = { "job" }, *values[] = { name };
    static struct nomad_metric metrics[COUNT];
    const struct nomad_metrics_set set = { sizeof set, 1, 1, COUNT, metrics };
    const struct nomad_metrics *ops = nomad_plugin.ops;
    struct settings settings = settings_new();
    struct nomad_mock *mock = otlp_mock_new(&settings);

    (void)state;
    memset(name, 'x', LENGTH);
    for (size_t i = 0; i < COUNT; i++)
        metrics[i] = (struct nomad_metric){ .size = sizeof *metrics,
                                            .name = "x",
                                            .labels = { 1, keys, values } };
    assert_int_equal(ops->push(nomad_mock_instance(mock), &set), 0);
    assert_in_range(received.total_bytes, COUNT * LENGTH, COUNT * (LENGTH + 50));
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(metrics_have_the_official_format),
        cmocka_unit_test(environment_variables_are_used),
        cmocka_unit_test(azure_gets_a_token),
        cmocka_unit_test(errors_name_the_remedy),
        cmocka_unit_test(long_labels_do_not_enlarge_a_request),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

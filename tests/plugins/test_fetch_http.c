/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the TLS settings with which fetch-http sends its requests. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "mock_host.h"
#include "nomad/fetch.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    nomad_duration connect_timeout;
    const char *ca_file, *cert_file, *key_file;
    nomad_strings namespaces;
};

struct download_case {
    const char *listed; /* the value of the setting `namespaces` */
    const char *job_ns;
    bool insecure, has_certificate;
};

static int request_check(void *arg, const struct nomad_http_request *request,
                         struct nomad_http_response *response)
{
    const struct download_case *expected = arg;

    assert_string_equal(request->ca_file, "ca.pem");
    assert_int_equal(request->insecure, expected->insecure);
    if (expected->has_certificate) {
        assert_string_equal(request->cert_file, "node.pem");
        assert_string_equal(request->key_file, "node-key.pem");
    } else {
        assert_null(request->cert_file);
        assert_null(request->key_file);
    }
    response->status = 200;
    return 0;
}

static void certificate_needs_a_listed_namespace(void **state)
{
    static struct download_case rows[] = {
        { "team", "team", .has_certificate = true },
        { "*", "default", .has_certificate = true },
        { "team", "default", .has_certificate = false },
        { "team", "team-2", .has_certificate = false },
        { "team", "default", .insecure = true },
        { "team", "team", .insecure = true },
    };
    const struct nomad_fetch *ops = nomad_plugin.ops;
    char folder[] = "/tmp/nomad-http-XXXXXX", path[64];

    (void)state;
    assert_non_null(mkdtemp(folder));
    snprintf(path, sizeof path, "%s/file", folder);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct settings settings = { .ca_file = "ca.pem",
                                     .cert_file = "node.pem",
                                     .key_file = "node-key.pem",
                                     .namespaces = { 1, &rows[i].listed } };
        struct nomad_fetch_request request = { .size = sizeof request,
                                               .url = "https://files.example/a",
                                               .dest = path,
                                               .insecure = rows[i].insecure,
                                               .job_ns = rows[i].job_ns };
        struct nomad_fetch_result result = { .size = sizeof result };
        struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

        assert_non_null(mock);
        nomad_mock_http(mock, request_check, &rows[i]);
        assert_int_equal(ops->fetch(nomad_mock_instance(mock), &request, &result), 0);
        assert_int_equal(unlink(path), 0);
        nomad_mock_free(mock);
    }
    rmdir(folder);
}

static int handshake_refuse(void *arg, const struct nomad_http_request *request,
                            struct nomad_http_response *response)
{
    (void)arg;
    (void)request;
    (void)response;
    return -EIO;
}

static void refused_handshake_names_the_withheld_certificate(void **state)
{
    const struct nomad_fetch *ops = nomad_plugin.ops;
    char folder[] = "/tmp/nomad-http-XXXXXX", path[64];
    const char *listed = "team";
    struct settings settings = { .ca_file = "",
                                 .cert_file = "node.pem",
                                 .key_file = "",
                                 .namespaces = { 1, &listed } };
    struct nomad_fetch_request request = { .size = sizeof request,
                                           .url = "https://files.example/a",
                                           .dest = path,
                                           .insecure = true,
                                           .job_ns = "team" };
    struct nomad_fetch_result result = { .size = sizeof result };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    (void)state;
    assert_non_null(mkdtemp(folder));
    snprintf(path, sizeof path, "%s/file", folder);
    nomad_mock_http(mock, handshake_refuse, NULL);
    assert_int_equal(ops->fetch(nomad_mock_instance(mock), &request, &result), -EIO);
    assert_non_null(strstr(nomad_mock_reason(mock), "remove insecure"));
    nomad_mock_free(mock);
    rmdir(folder);
}

static void certificate_without_namespaces_is_refused(void **state)
{
    struct settings settings = { .ca_file = "",
                                 .cert_file = "node.pem",
                                 .key_file = "node-key.pem" };

    (void)state;
    assert_null(nomad_mock_new(&nomad_plugin, &settings));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(certificate_needs_a_listed_namespace),
        cmocka_unit_test(refused_handshake_names_the_withheld_certificate),
        cmocka_unit_test(certificate_without_namespaces_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

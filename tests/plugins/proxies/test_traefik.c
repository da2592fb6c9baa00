/* SPDX-License-Identifier: Apache-2.0 */
/* The files for Traefik. tests/e2e/network/test_ingress.py gives them to the real
 * program. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "nomad/proxy.h"

extern const struct nomad_plugin nomad_plugin;

static void output_begin(void *stream, const char *name)
{
    fprintf(stream, "==> %s\n", name);
}

__attribute__((format(printf, 2, 3))) static void output_print(void *stream,
                                                               const char *format, ...)
{
    va_list arguments;

    va_start(arguments, format);
    vfprintf(stream, format, arguments);
    va_end(arguments);
}

static void services_have_names_and_addresses(void **state)
{
    const struct nomad_proxy *proxy = nomad_plugin.ops;
    char text[4096];
    struct nomad_proxy_output output = { sizeof output, fmemopen(text, sizeof text, "w"),
                                         output_begin, output_print };
    struct nomad_proxy_endpoint ipv4 = { .address = "10.0.0.1", .port = 81 };
    struct nomad_proxy_endpoint ipv6 = { .address = "fd00::1", .port = 81 };
    struct nomad_proxy_route root = { .host = "a.test",
                                      .path = "/",
                                      .endpoints = { 2, (void *[]){ &ipv4, &ipv6 } },
                                      .ns = "shop" };
    struct nomad_proxy_route api = { .host = "a.test", .path = "/api", .ns = "shop" };
    struct nomad_proxy_routes input = { .marker = "a.invalid",
                                        .proxy_marker = "b.invalid",
                                        .routes = { 2, (void *[]){ &root, &api } } };

    (void)state;
    assert_int_equal(proxy->routes(NULL, &input, &output), 0);
    fclose(output.ref);
    assert_non_null(strstr(text,
                           "        servers:\n"
                           "          - url: \"http://[::ffff:10.0.0.1%25ns.shop]:81\"\n"
                           "          - url: \"http://[fd00::1%25ns.shop]:81\"\n"
                           "    to-a_test__1:\n"));
    assert_null(strstr(text, "a_test__2"));
}

static void each_namespace_has_one_transport(void **state)
{
    const struct nomad_proxy *proxy = nomad_plugin.ops;
    char text[4096];
    struct nomad_proxy_output output = { sizeof output, fmemopen(text, sizeof text, "w"),
                                         output_begin, output_print };
    struct nomad_proxy_route a = { .host = "a.test", .path = "/", .ns = "shop" };
    struct nomad_proxy_route b = { .host = "b.test", .path = "/", .ns = "blog" };
    struct nomad_proxy_route c = { .host = "c.test", .path = "/", .ns = "shop" };
    struct nomad_proxy_routes input = { .marker = "a.invalid",
                                        .proxy_marker = "b.invalid",
                                        .routes = { 3, (void *[]){ &a, &b, &c } } };

    (void)state;
    assert_int_equal(proxy->routes(NULL, &input, &output), 0);
    fclose(output.ref);
    assert_non_null(strstr(text, "via-shop:"));
    assert_null(strstr(strstr(text, "via-shop:") + 1, "via-shop:"));
    assert_non_null(strstr(text, "via-blog:"));
    assert_non_null(strstr(text, "serversTransport: via-blog\n    to-c_test__0:\n"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(services_have_names_and_addresses),
        cmocka_unit_test(each_namespace_has_one_transport),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

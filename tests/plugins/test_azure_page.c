/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the links that plugins follow with their credentials. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>

#include "common/cloud/azure_page.h"

static int host_fail(const void *ref, int code, const char *format, ...)
{
    (void)ref;
    (void)format;
    return code;
}

static void link_check(const char *link, const char *wanted)
{
    static const struct nomad_host host = { .fail = host_fail };
    struct azure_pages pages = { .url = "https://a.test/first" };
    json_t *page = json_pack("{s:[],s:s}", "value", "nextLink", link);
    int code =
        azure_pages_advance(&(struct nomad_instance){ .host = &host }, &pages, page);

    json_decref(page);
    assert_string_equal(code < 0 ? "error" : pages.url, wanted);
}

static void links_stay_on_the_endpoint(void **state)
{
    (void)state;
    link_check("https://a.test/next", "https://a.test/next");
    link_check("https://A.test:443/next?a=b", "https://a.test/next?a=b");
    link_check("https://a.test.b.test/next", "error");
    link_check("https://a.test:443@b.test/next", "error");
    link_check("http://a.test/next", "error");
    link_check("", "");
}

static void list_ends_at_its_deadline(void **state)
{
    static const struct nomad_host host = { .fail = host_fail };
    struct nomad_instance instance = { .host = &host };
    struct azure_pages pages = { .url = "https://a.test/first", .deadline_s = 1 };
    json_t *page = json_pack("{s:[],s:s}", "value", "nextLink", "https://a.test/next");

    (void)state;
    assert_int_equal(azure_pages_advance(&instance, &pages, page), -EAGAIN);
    json_object_del(page, "nextLink");
    assert_int_equal(azure_pages_advance(&instance, &pages, page), 0);
    json_decref(page);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(links_stay_on_the_endpoint),
                                        cmocka_unit_test(list_ends_at_its_deadline) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

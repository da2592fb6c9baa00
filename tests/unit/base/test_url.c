/* SPDX-License-Identifier: Apache-2.0 */
/* Building URLs, and checking the parts of HTTP requests. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/text/url.h"

static void parts_and_paths_are_escaped(void **state)
{
    static const struct {
        void (*put)(struct nm_buf *buffer, const char *text);
        const char *text, *want;
    } rows[] = {
        { nm_url_put_part, "a/b c", "a%2Fb%20c" },
        { nm_url_put_part, "x&y=1?#+", "x%26y%3D1%3F%23%2B" },
        { nm_url_put_path, "app/a b+c", "app/a%20b+c" },
        { nm_url_put_path, "100%/?x", "100%25/%3Fx" },
        { nm_url_put_path, "\xc3\xa4\r\n", "%C3%A4%0D%0A" },
        { nm_url_put_whole, "http://h/a b?x=%20&y", "http://h/a%20b?x=%20&y" },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

        rows[i].put(&buffer, rows[i].text);
        assert_string_equal(nm_buf_cstr(&buffer), rows[i].want);
    }
}

static void values_of_a_query_are_escaped(void **state)
{
    static const char text[] = "a b+c\0&-._~\xc3\xa4";
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    (void)state;
    nm_url_put_query(&buffer, text, sizeof text - 1);
    assert_string_equal(nm_buf_cstr(&buffer), "a+b%2Bc%00%26-._~%C3%A4");
}

static void escapes_are_decoded(void **state)
{
    static const char text[] = "a%20b+c%C3%A4%zz%4";
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    (void)state;
    nm_url_put_decoded(&buffer, text, strlen(text));
    assert_string_equal(nm_buf_cstr(&buffer), "a b+c\xc3\xa4%zz%4");
}

static void line_breaks_in_requests_are_rejected(void **state)
{
    (void)state;
    assert_true(nm_http_is_target("/v1/kv/a%20b?x=1"));
    assert_false(nm_http_is_target("/v1/kv/a b"));
    assert_false(nm_http_is_target("/a\r\nX: y"));
    assert_false(nm_http_is_target("/a\x7f"));
    assert_false(nm_http_is_target(""));
    assert_true(nm_http_is_token("X-Consul-Token"));
    assert_false(nm_http_is_token("X: y\r\nZ"));
    assert_false(nm_http_is_token(""));
    assert_true(nm_http_is_value("Bearer a b\tc \xc3\xa4"));
    assert_true(nm_http_is_value(""));
    assert_false(nm_http_is_value("x\r\nY: z"));
    assert_false(nm_http_is_value("x\n"));
}

static void messages_lose_the_users_of_urls(void **)
{
    static const char *const rows[][2] = {
        { "GET http://me:p@ss@h:1/a@b: failed", "GET http://*@h:1/a@b: failed" },
        { "https://token@a and ssh://git@b", "https://*@a and ssh://*@b" },
        { "http://h:1 for me@example.org, http://@h",
          "http://h:1 for me@example.org, http://@h" },
        { "http://me:a/b@h/ http://[::1]/a@b", "http://*@h/ http://[::1]/a@b" },
        { "at http://h:1", "at http://h:1" },
        { "a text that fills all the space at http://me:password@h",
          "a text that fills all the space at http://*" },
    };

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        char message[50] = "";

        memcpy(message, rows[i][0], NM_MIN(strlen(rows[i][0]), sizeof message - 1));
        nm_url_hide_users(message, sizeof message);
        assert_string_equal(message, rows[i][1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(parts_and_paths_are_escaped),
        cmocka_unit_test(values_of_a_query_are_escaped),
        cmocka_unit_test(escapes_are_decoded),
        cmocka_unit_test(messages_lose_the_users_of_urls),
        cmocka_unit_test(line_breaks_in_requests_are_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

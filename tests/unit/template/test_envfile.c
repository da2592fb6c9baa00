/* SPDX-License-Identifier: Apache-2.0 */
/* Tests files with KEY=value lines: the parsed values, and the errors for invalid
 * lines. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "template/template.h"

static const struct {
    const char *text, *key, *value;
} good[] = {
    { "A=1", "A", "1" },
    { "  A = two words \t# comment", "A", "two words" },
    { "export A=x", "A", "x" },
    { "export=x", "export", "x" },
    { "A=", "A", "" },
    { "A=a=b", "A", "a=b" },
    { "A=a#b", "A", "a" },
    { "A='a#b'", "A", "a#b" },
    { "A='x' y", "A", "x y" },
    { "A=x ' y ' ", "A", "x  y " },
    { "A=it's'", "A", "its" },
    { "A=normal \\text 'plus single\\' \"\\\"double \" # end", "A",
      "normal \\text plus single\\ \"double " },
    { "A=\"x\\ny\\u00e9\\/\"", "A", "x\ny\xc3\xa9/" },
    { "A=\"\\ud83d\\ude00\"", "A", "\xf0\x9f\x98\x80" },
    { "_a1=x\r", "_a1", "x" },
    { "A.b/c=1", "A.b/c", "1" },
    { "A={{}}\n  10.0.0.1:80\n\n  10.0.0.2:80 \n # none\n", "A",
      "{{}} 10.0.0.1:80 10.0.0.2:80" },
    { "A=\n  10.0.0.1:80", "A", "10.0.0.1:80" },
    { "A=1\nA=2\n 3", "A", "2 3" },
    { "# A=1", NULL, NULL },
    { " ", NULL, NULL },
};

static const struct {
    const char *text, *says;
} bad[] = {
    { "NOEQ", "line 1: missing =" },
    { "  NOEQ", "line 1: missing =" },
    { "A=1\nNOEQ", "line 2: missing =" },
    { "\nA=\"open", "line 2: unmatched \"" },
    { "A='open", "line 1: unmatched '" },
    { "1A=x", "line 1: key must start with" },
    { "A-B=x", "line 1: key characters must be [A-Za-z0-9/_.] but found '-'" },
    { "export  A=1", "but found ' '" },
    { "A=\"\t\"", "line 1: 0x09 is an invalid value character" },
    { "=x", "line 1: empty key" },
    { "A=\"\\q\"", "line 1: invalid escape" },
    { "A=\"\\u12\"", "line 1: invalid \\u" },
};

static void valid_lines_are_parsed(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(good); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct nm_error error = { 0 };
        nomad_map map = { 0 };

        if (envfile_parse(good[i].text, strlen(good[i].text), arena, &map, &error) < 0)
            fail_msg("%s: %s", good[i].text, error.what);
        nm_map_normalize(&map, NOMAD_MAP);
        assert_int_equal(map.n, good[i].key ? 1 : 0);
        if (good[i].key) {
            assert_string_equal(map.k[0], good[i].key);
            assert_string_equal(map.v[0], good[i].value);
        }
    }
}

static void invalid_lines_are_rejected(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(bad); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct nm_error error = { 0 };
        nomad_map map = { 0 };

        assert_true(envfile_parse(bad[i].text, strlen(bad[i].text), arena, &map, &error) <
                    0);
        if (!strstr(error.what, bad[i].says))
            fail_msg("%s: %s", bad[i].text, error.what);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(valid_lines_are_parsed),
                                        cmocka_unit_test(invalid_lines_are_rejected) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

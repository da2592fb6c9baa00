/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that texts of the cluster cannot send control characters to the terminal. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "cli/cli_internal.h"

static void check_output(const char *text, size_t length, const char *want)
{
    /* a multibyte character can be written in several parts */
    for (size_t piece = 1; piece <= length; piece++) {
        char *out = NULL;
        size_t out_n;
        FILE *file = cli_screen(open_memstream(&out, &out_n));

        setvbuf(file, NULL, _IONBF, 0);
        for (size_t at = 0; at < length; at += piece)
            fwrite(text + at, 1, NM_MIN(piece, length - at), file);
        fclose(file);
        assert_string_equal(out, want);
        free(out);
    }
}

#define CHECK_OUTPUT(text, want) check_output(text, sizeof(text) - 1, want)

static void control_characters_are_escaped(void **state)
{
    (void)state;
    CHECK_OUTPUT("web\tis\nup", "web\tis\nup");
    CHECK_OUTPUT("\033]0;title\007x", "\\x1b]0;title\\x07x");
    CHECK_OUTPUT("a\rb\bc\177", "a\\x0db\\x08c\\x7f");
    CHECK_OUTPUT("Gr\303\274n \342\202\254", "Gr\303\274n \342\202\254");
    CHECK_OUTPUT("\360\237\230\200", "\360\237\230\200");
    CHECK_OUTPUT("\302\2332J", "\\x9b2J"); /* CSI as one character */
    CHECK_OUTPUT("\2332J", "\\x9b2J");     /* CSI in a Latin-1 terminal */
    /* NOLINTNEXTLINE(misc-misleading-bidirectional): this character is the test */
    CHECK_OUTPUT("a\342\200\256b", "a\\u202eb"); /* writes the rest from right to left */
    /* NOLINTNEXTLINE(misc-misleading-bidirectional): this character is the test */
    CHECK_OUTPUT("a\342\201\246b\302", "a\\u2066b\302"); /* a truncated character */
}

static void own_escape_sequences_are_kept(void **state)
{
    (void)state;
    CHECK_OUTPUT("\0\033[1mHead\0\033[0m\n", "\033[1mHead\033[0m\n");
    CHECK_OUTPUT("\0\033[31m\033[32m", "\033[31m\\x1b[32m");
    CHECK_OUTPUT("\0\033[12A\0\033[J.", "\033[12A\033[J.");
}

NM_PRINTF(3, 4)
static void check_lines(const char *want, enum nm_lines_mode mode, const char *fmt, ...)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    va_list ap;

    va_start(ap, fmt);
    nm_lines_vprintf(&out, mode, fmt, ap);
    va_end(ap);
    assert_string_equal(nm_buf_cstr(&out), want);
}

static void only_the_format_begins_lines_and_hints(void **state)
{
    const char *list = "2 errors occurred:\n\t* a > b\n\t* c => d\n\n";

    (void)state;
    check_lines("\n==> a\\n==\\x3e b\n", NM_LINES_ESCAPE, "\n==> %s\n", "a\n==> b");
    check_lines("==\\x3e", NM_LINES_ESCAPE, "%s=%s", "=", ">");
    check_lines("a\\n* b", NM_LINES_ESCAPE, "%s", "a\n* b");
    check_lines("a\n\n  | ==\\x3e b\nc", NM_LINES_QUOTE, "%s\nc", "a\n\n==> b");
    check_lines("a\n==\\x3e b", NM_LINES_KEEP, "%s", "a\n==> b");
    check_lines(list, NM_LINES_QUOTE, "%s", list);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(control_characters_are_escaped),
        cmocka_unit_test(own_escape_sequences_are_kept),
        cmocka_unit_test(only_the_format_begins_lines_and_hints),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests `nomad plugin list` and `nomad plugin inspect`. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>
#include <sys/mman.h>
#include <unistd.h>

#include "plugin/plugin.h"

/* the ABI version of this host, as in the output */
#define HOST_ABI NOMAD_STR(NOMAD_ABI_MAJOR) "." NOMAD_STR(NOMAD_ABI_MINOR)

static char text[65536];

/* Runs a plugin command, and stores the output of both streams in `text`. Returns the
 * exit code. */
static int cli_run(const char *verb, const char *arg)
{
    char *argv[] = { (char *)(uintptr_t)verb, (char *)(uintptr_t)arg, NULL };
    int out = dup(1), err = dup(2), fd = memfd_create("out", 0), r;
    ssize_t n;

    fflush(NULL);
    dup2(fd, 1);
    dup2(fd, 2);
    r = plugin_cli(arg ? 2 : 1, argv);
    fflush(NULL);
    dup2(out, 1);
    dup2(err, 2);
    n = pread(fd, text, sizeof text - 1, 0);
    text[n > 0 ? n : 0] = '\0';
    close(out);
    close(err);
    close(fd);
    return r;
}

static void list_shows_the_plugins_of_a_folder(void **state)
{
    (void)state;
    assert_int_equal(cli_run("list", NM_BUILD_DIR "/tests/plugins"), 0);
    assert_non_null(strstr(text, "mock_driver      driver     1.0.0     " HOST_ABI));
    assert_int_equal(cli_run("list", NM_BUILD_DIR "/plugins"), 0);
    /* this folder does not contain test plugins */
    assert_null(strstr(text, "mock_driver"));
    assert_non_null(strstr(text, "http             fetch      1.0.0     " HOST_ABI));
    assert_int_equal(cli_run("list", NULL), 0); /* uses the folder next to the program */
    assert_non_null(strstr(text, "http"));
    assert_int_equal(cli_run("list", "/no/such/folder"), 1);
}

static void help_is_printed(void **state)
{
    (void)state;
    assert_int_equal(cli_run("list", "-h"), 0);
    assert_non_null(strstr(text, "Usage: nomad plugin list"));
    assert_int_equal(cli_run("inspect", "--help"), 0);
    assert_non_null(strstr(text, "Usage: nomad plugin list"));
}

static void inspect_describes_a_plugin(void **state)
{
    (void)state;
    assert_int_equal(cli_run("inspect", NM_BUILD_DIR "/tests/plugins/driver-mock.so"), 0);
    assert_non_null(strstr(text, "Name     = mock_driver\n"));
    assert_int_equal(strspn(strstr(text, "SHA-256  = ") + 11, "0123456789abcdef"), 64);
    assert_non_null(strstr(text, "Offers   = init fingerprint start recover stop signal "
                                 "exec stats destroy forget\n"));
    assert_non_null(strstr(
        text, "  run_for                    duration        Run time of the task."));
    assert_non_null(strstr(text, "Default \"none\"."));
    assert_int_equal(cli_run("inspect", NM_BUILD_DIR "/tests/plugins/driver-bad-load.so"),
                     1);
    assert_non_null(
        strstr(text, "the worker process exited before it described the plugin"));
    assert_int_equal(
        cli_run("inspect", NM_BUILD_DIR "/tests/plugins/driver-bad-sizes.so"), 1);
    assert_non_null(strstr(text, "is outside of the struct"));
    assert_int_equal(cli_run("inspect", "fetch-http"), 0);
    /* finds the plugin in the folder next to the program */
    assert_int_equal(cli_run("inspect", "http"), 0);
    assert_non_null(strstr(text, "Name     = http\n"));
    assert_int_equal(cli_run("inspect", "htt"), 1);
    assert_int_equal(cli_run("inspect", "/etc/passwd"), 1);
    assert_non_null(strstr(text, "the file is not a shared object"));
    assert_int_equal(cli_run("frobnicate", NULL), 1);
    assert_non_null(strstr(text, "Usage: nomad plugin list"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(list_shows_the_plugins_of_a_folder),
        cmocka_unit_test(help_is_printed),
        cmocka_unit_test(inspect_describes_a_plugin),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

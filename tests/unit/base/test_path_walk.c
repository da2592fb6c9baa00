/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the walk that follows links without entering remote mounts. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/base.h"
#include "common/task/path_walk.h"

static void stop_count(const char *real, void *arg)
{
    (void)real;
    ++*(int *)arg;
}

static void walk_follows_links_outside_of_remote_mounts(void **state)
{
    static const char *const links[][2] = { { "remote/inner", "../local" },
                                            { "outer", "remote" },
                                            { "loop", "loop" },
                                            { "process", "/proc/self" } };
    static const struct {
        const char *path, *real;
        int stop_count;
        bool can_hang;
    } cases[] = {
        { "./local//a", "/local/a", 0, false },
        { "remote-not/../local", "/local", 1, false },
        { "outer/inner", "/remote/inner", 1, true },
        { "outer/../local", "/local", 2, true },
        { "loop", "/loop", 40, true },
    };
    char name[] = "/tmp/path_walk.XXXXXX";
    _cleanup_free_ char *folder = realpath(mkdtemp(name), NULL);
    _cleanup_free_ char *point = nm_asprintf("%s/remote", folder);
    const nomad_strings remote = { 1, (const char *[]){ point } };

    (void)state;
    assert_int_equal(chdir(folder), 0);
    assert_int_equal(mkdir("remote", 0700), 0);
    for (size_t i = 0; i < NM_COUNT(links); i++)
        assert_int_equal(symlink(links[i][1], links[i][0]), 0);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        int count = 0;
        struct path_walk walk = { .remote = &remote,
                                  .on_stop = stop_count,
                                  .arg = &count };

        path_walk_run(&walk, cases[i].path);
        assert_string_equal(walk.real + strlen(folder), cases[i].real);
        assert_int_equal(count, cases[i].stop_count);
        assert_int_equal(path_can_hang(cases[i].path, &remote), cases[i].can_hang);
        free(walk.real);
    }
    assert_true(path_can_hang("process/root", NULL));
    for (size_t i = 0; i < NM_COUNT(links); i++)
        assert_int_equal(unlink(links[i][0]), 0);
    assert_int_equal(rmdir("remote"), 0);
    assert_int_equal(chdir("/"), 0);
    assert_int_equal(rmdir(folder), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(walk_follows_links_outside_of_remote_mounts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

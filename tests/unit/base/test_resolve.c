/* SPDX-License-Identifier: Apache-2.0 */
/* Compares nm_resolve_beneath() with the lookup of the kernel. */
#include <fcntl.h>
#include <linux/openat2.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/base.h"
#include "base/resolve.h"

#include <cmocka.h>

/* Closes a descriptor, and returns its inode number. Returns an error unchanged. */
static int64_t result_identify(int fd)
{
    struct stat status;

    if (fd < 0)
        return fd;
    assert_int_equal(fstat(fd, &status), 0);
    close(fd);
    return (int64_t)status.st_ino;
}

static void path_compare(int top, const char *path, int flags)
{
    struct open_how how = { .flags = (unsigned)flags | O_PATH,
                            .resolve = RESOLVE_BENEATH };
    int64_t own = result_identify(nm_resolve_beneath(top, path, flags));
    int fd;

    if (flags & O_NOFOLLOW)
        how.resolve |= RESOLVE_NO_SYMLINKS;
    do
        fd = (int)syscall(SYS_openat2, top, path, &how, sizeof how);
    while (fd < 0 && errno == EAGAIN);
    if (own != result_identify(fd < 0 ? -errno : fd))
        fail_msg("'%s' with the flags %o: %lld", path, flags, (long long)own);
}

static void short_paths_have_the_result_of_the_kernel(void **state)
{
    static const char *const links[][2] = {
        { "d/up", ".." }, { "up", ".." },     { "l", "d/" },
        { "root", "/" },  { "loop", "loop" }, { "d/l", "../l/up/f" },
    };
    static const char *const names[] = { "",   ".", "..",   "d",    "f",
                                         "up", "l", "root", "loop", "..missing" };
    const size_t count = NM_COUNT(names);
    char folder[] = "/tmp/resolve-XXXXXX";
    _cleanup_close_ int top = open(nm_s(mkdtemp(folder)), O_PATH | O_CLOEXEC);

    (void)state;
    assert_int_equal(mkdirat(top, "d", 0700), 0);
    assert_int_equal(mknodat(top, "f", S_IFREG, 0), 0);
    for (size_t i = 0; i < NM_COUNT(links); i++)
        assert_int_equal(symlinkat(links[i][1], top, links[i][0]), 0);
    for (size_t i = 0; i < count * count * count; i++) {
        _cleanup_free_ char *path =
            nm_asprintf("%s/%s/%s", names[i % count], names[i / count % count],
                        names[i / count / count]);

        path_compare(top, path, 0);
        path_compare(top, path, O_DIRECTORY);
        path_compare(top, path, O_NOFOLLOW);
        path_compare(top, path, O_DIRECTORY | O_NOFOLLOW);
    }
    for (size_t i = 0; i < NM_COUNT(links); i++)
        unlinkat(top, links[i][0], 0);
    unlinkat(top, "f", 0);
    unlinkat(top, "d", AT_REMOVEDIR);
    assert_int_equal(rmdir(folder), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(short_paths_have_the_result_of_the_kernel),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

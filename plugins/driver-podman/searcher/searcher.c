/* SPDX-License-Identifier: Apache-2.0 */
/* searcher FOLDER: exits with 0 if it has seen all files of the folder, and found only
 * standard device files, usable account files, and no link "dev". It reads only folders,
 * and is the only file of its image. */
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "common/engine/standard_devices.h"

#define OPEN_FOLDERS_MAX 64

static int file_check(const char *path, const struct stat *status, int type,
                      struct FTW *position)
{
    /* Runtimes have followed this link on the node: CVE-2026-41579, CVE-2026-47766. */
    if (type == FTW_SL && position->level == 1 && !strcmp(path + position->base, "dev"))
        return EXIT_DEV_IS_LINK;
    if (type == FTW_NS || type == FTW_DNR)
        return EXIT_FAILURE;
    if (S_ISBLK(status->st_mode) ||
        (S_ISCHR(status->st_mode) &&
         !device_is_standard(major(status->st_rdev), minor(status->st_rdev))))
        return EXIT_DEVICE_FOUND;
    return 0;
}

/* Refuses links that the kernel cannot follow, because Podman may still resolve them.
 * Without openat2(), which Linux has since 5.6, this applies to all links. */
static bool account_file_is_usable(int root, const char *path)
{
    struct open_how how = { .flags = O_PATH, .resolve = RESOLVE_IN_ROOT };
    int file = (int)syscall(SYS_openat2, root, path, &how, sizeof how);
    struct stat status;

    if (file < 0 || fstat(file, &status) < 0) {
        if (fstatat(root, "etc", &status, AT_SYMLINK_NOFOLLOW) == 0 &&
            S_ISLNK(status.st_mode))
            return false;
        if (fstatat(root, path + 1, &status, AT_SYMLINK_NOFOLLOW) < 0)
            return errno == ENOENT;
    }
    return S_ISREG(status.st_mode) && status.st_size <= ACCOUNT_FILE_MAX;
}

int main(int argc, char **argv)
{
    static const char *const accounts[] = ACCOUNT_FILES;
    int root = argc == 2 ? open(argv[1], O_PATH | O_DIRECTORY) : -1;

    if (root < 0)
        return EXIT_FAILURE;
    for (size_t i = 0; i < sizeof accounts / sizeof *accounts; i++)
        if (!account_file_is_usable(root, accounts[i]))
            return EXIT_BAD_ACCOUNTS;
    return nftw(argv[1], file_check, OPEN_FOLDERS_MAX, FTW_PHYS);
}

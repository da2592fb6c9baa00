/* SPDX-License-Identifier: Apache-2.0 */
/* searcher FOLDER: exits with 0 if it has seen all files of the folder, and found only
 * standard device files, and no link "dev". It opens only folders, and is the only file
 * of its image. */
#include <ftw.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysmacros.h>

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

int main(int argc, char **argv)
{
    if (argc != 2)
        return EXIT_FAILURE;
    return nftw(argv[1], file_check, OPEN_FOLDERS_MAX, FTW_PHYS);
}

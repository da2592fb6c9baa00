/* SPDX-License-Identifier: Apache-2.0 */
/* Copies folders of an image to empty volumes, with their owners, modes and times.
 * Special files and the set-ID bits of files are not copied.
 *
 * A marker file is in the volume during the copy. Other tasks wait for its lock, and
 * repeat the copy if it was interrupted. */
#include "copy.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <unistd.h>

#define MARKER ".nomad-populating"

static size_t source_length; /* nftw() passes no argument to its callback */

static int file_copy(const char *source, const char *target, off_t size)
{
    int from = open(source, O_RDONLY),
        to = open(target, O_WRONLY | O_CREAT | O_EXCL, 0600);
    ssize_t count = from < 0 || to < 0 ? -1 : 1;

    while (size > 0 && count > 0 && (count = sendfile(to, from, NULL, size)) > 0)
        size -= count;
    if (from >= 0)
        close(from);
    if (to >= 0)
        close(to);
    return count < 0 ? -1 : 0;
}

static int entry_copy(const char *source, const struct stat *status, int type,
                      struct FTW *position)
{
    const struct timespec times[] = { status->st_atim, status->st_mtim };
    const char *target = position->level ? source + source_length + 1 : ".";
    char link[PATH_MAX] = "";

    unlink(target); /* left over from an interrupted copy */
    if (type == FTW_D) {
        if (mkdir(target, 0700) < 0 && errno != EEXIST)
            return -1;
    } else if (type == FTW_SL) {
        if (readlink(source, link, sizeof link - 1) < 0 || symlink(link, target) < 0)
            return -1;
    } else if (type == FTW_F && !S_ISREG(status->st_mode)) {
        return 0;
    } else if (type != FTW_F || file_copy(source, target, status->st_size) < 0) {
        return -1;
    }
    if (lchown(target, status->st_uid, status->st_gid) < 0 ||
        (type != FTW_SL &&
         chmod(target, status->st_mode & (type == FTW_D ? 03777 : 0777)) < 0))
        return -1;
    return utimensat(AT_FDCWD, target, times, AT_SYMLINK_NOFOLLOW);
}

static bool volume_is_empty(void)
{
    DIR *folder = opendir(".");
    bool is_empty = folder != NULL;

    for (const struct dirent *entry; is_empty && (entry = readdir(folder));)
        is_empty = !strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..") ||
                   !strcmp(entry->d_name, MARKER);
    if (folder)
        closedir(folder);
    return is_empty;
}

/* Copies a folder to the current folder. A marker that is not empty means "has begun". */
static int folder_copy_locked(const char *source, int marker)
{
    struct stat status;

    if (flock(marker, LOCK_EX) < 0 || fstat(marker, &status) < 0)
        return -1;
    if (!status.st_nlink)
        return 0;
    source_length = strlen(source);
    if ((status.st_size || volume_is_empty()) &&
        (ftruncate(marker, 1) < 0 || nftw(source, entry_copy, 32, FTW_PHYS) < 0))
        return -1;
    return unlink(MARKER);
}

int folders_copy(char **paths)
{
    int code = 0;

    for (; !code && paths[0] && paths[1]; paths += 2) {
        char source[PATH_MAX];
        int marker;

        if (chdir(paths[0]) < 0) /* the image has no such folder */
            continue;
        if (!getcwd(source, sizeof source) || chdir(paths[1]) < 0)
            return errno;
        marker =
            open(MARKER, O_RDWR | O_NOFOLLOW | (volume_is_empty() ? O_CREAT : 0), 0600);
        if (marker < 0) {
            code = errno == ENOENT ? 0 : errno;
            continue;
        }
        if (folder_copy_locked(source, marker) < 0)
            code = errno;
        close(marker);
    }
    return code;
}

/* SPDX-License-Identifier: Apache-2.0 */
#include "common/task/proc_stat.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int proc_read_stat(int64_t pid, struct proc_stat *ret)
{
    char path[64], text[1024];
    const char *name_end;
    long long parent, threads;
    unsigned long long user, sys, start, rss;
    ssize_t length;
    int fd, code;

    snprintf(path, sizeof path, "/proc/%lld/stat", (long long)pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    length = fd < 0 ? -1 : TEMP_FAILURE_RETRY(read(fd, text, sizeof text - 1));
    code = errno == ESRCH ? -ENOENT : -errno;
    if (fd >= 0)
        close(fd);
    if (length < 0)
        return code;
    text[length] = 0;
    /* The name in parentheses can contain any characters, including ')'. */
    name_end = strrchr(text, ')');
    if (!name_end ||
        sscanf(name_end + 1,
               " %c %lld %*s %*s %*s %*s %*s %*s %*s %*s %*s %llu %llu %*s %*s "
               "%*s %*s %lld %*s %llu %*s %llu",
               &ret->state, &parent, &user, &sys, &threads, &start, &rss) != 7)
        return -EINVAL;
    /* The kernel reports the state of the main thread, which can exit before others. */
    ret->lacks_main_thread = ret->state == 'Z' && threads > 1;
    if (ret->lacks_main_thread)
        ret->state = 'S';
    ret->parent = parent;
    ret->user_ticks = user;
    ret->system_ticks = sys;
    ret->started = (int64_t)start;
    ret->rss_pages = rss;
    return 0;
}

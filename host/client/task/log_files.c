/* SPDX-License-Identifier: Apache-2.0 */
/* Lists and opens the rotated log files of a task. */
#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include "client/task/log_files.h"

#define LOG_INDEX_MAX 1000000
/* A task can fill alloc/logs with entries, and the agent reads this folder for each log
 * file. So a search has a limit, and a pause follows a slow one. */
#define LOG_ENTRIES_MAX 65536
#define SLOW_SEARCH_NS (2 * NM_MILLISECOND) /* by the CPU clock of templates */
#define TURN_PER_CPU_TIME 4

static int log_index_compare(const void *x, const void *y)
{
    int64_t a = *(const int64_t *)x, b = *(const int64_t *)y;

    return (a > b) - (a < b);
}

int64_t alloc_get_log_pause_ns(const struct alloc_runner *alloc)
{
    return NM_MAX(alloc->logs_resume_ns - env_mono(alloc->client->env), 0);
}

void alloc_charge_log_search(struct alloc_runner *alloc, int64_t cost_ns)
{
    struct client *client = alloc->client;

    if (!cost_ns)
        return;
    client->logs_resume_ns = NM_MAX(client->logs_resume_ns, env_mono(client->env)) +
                             cost_ns * TURN_PER_CPU_TIME;
    alloc->logs_resume_ns = client->logs_resume_ns;
}

int64_t alloc_list_logs(const struct alloc_folder *folder, const char *prefix,
                        int64_t first, struct log_files *files)
{
    struct nm_error error = { 0 };
    int fd =
        alloc_open_file(folder, "alloc/logs", O_RDONLY | O_DIRECTORY, "open", &error);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    int64_t start_cpu_ns = folder->cpu_ns(), used_ns;
    _cleanup_(nm_buf_done) struct nm_buf found = { 0 }; /* of int64_t */
    size_t entry_count = 0;
    struct dirent *entry;
    int64_t i;

    while (dir && (entry = readdir(dir)) != NULL && entry_count++ < LOG_ENTRIES_MAX) {
        if (nm_has_prefix(entry->d_name, prefix) &&
            nm_parse_i64(entry->d_name + strlen(prefix), &i) == 0 && i >= 0 &&
            i >= first && i < LOG_INDEX_MAX)
            nm_buf_put(&found, &i, sizeof i);
    }
    files->n = NM_MIN(found.n / sizeof i, NM_COUNT(files->v));
    if (files->n) {
        size_t size = files->n * sizeof i;
        size_t skipped = first == LOG_FILES_NEWEST ? found.n - size : 0;

        qsort(found.p, found.n / sizeof i, sizeof i, log_index_compare);
        memcpy(files->v, found.p + skipped, size);
    }
    if (dir)
        closedir(dir);
    else if (fd >= 0)
        close(fd);
    used_ns = folder->cpu_ns() - start_cpu_ns;
    return used_ns < SLOW_SEARCH_NS ? 0 : used_ns;
}

int alloc_open_log(const struct alloc_folder *folder, const char *prefix, int64_t index,
                   char *path, size_t size)
{
    struct nm_error error = { 0 };

    snprintf(path, size, "alloc/logs/%s%lld", prefix, (long long)index);
    return alloc_open_file(folder, path, O_RDONLY | O_NOFOLLOW, "open", &error);
}

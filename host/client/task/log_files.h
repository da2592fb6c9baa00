/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the log files of a task, for requests and for log plugins. */
#ifndef CLIENT_LOG_FILES_H
#define CLIENT_LOG_FILES_H

#include "client/state/alloc_files.h"

/* Lists the numbers of the rotated files of a task's log, sorted. The prefix has the form
 * "web.stdout.". The list has the lowest numbers from `first` on that fit into the array,
 * or the highest numbers if `first` is LOG_FILES_NEWEST. Returns the cost for
 * alloc_charge_log_search(). */
#define LOG_FILES_NEWEST (-1)
struct log_files {
    int64_t v[256];
    size_t n;
};
int64_t alloc_list_logs(const struct alloc_folder *folder, const char *prefix,
                        int64_t first, struct log_files *files);
void alloc_charge_log_search(struct alloc_runner *alloc, int64_t cost_ns);
/* Returns how long the next alloc_list_logs() must wait. Slow searches of all allocations
 * share a quarter of one core. Allocations with fast searches never wait. */
int64_t alloc_get_log_pause_ns(const struct alloc_runner *alloc);
/* Opens a log file. Returns the descriptor or an error. Writes the file's path in the
 * allocation's folder to `path`. */
int alloc_open_log(const struct alloc_folder *folder, const char *prefix, int64_t index,
                   char *path, size_t size);

#endif

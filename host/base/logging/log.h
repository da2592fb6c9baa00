/* SPDX-License-Identifier: Apache-2.0 */
/* Functions that write structured log lines. The message is followed by pairs of key and
 * value; NULL ends the list:
 *
 *     log_warn("client", "cannot read state", "path", path, "reason", e.what, NULL);
 *
 * Values are C strings; use LOG_INT for numbers. Each call writes one whole line and may
 * come from any thread. Pure modules (docs/ARCHITECTURE.md, "Where to find what") must
 * not log. */
#ifndef NM_LOG_H
#define NM_LOG_H

#include <stdint.h>

enum nm_log_level { NM_LOG_TRACE, NM_LOG_DEBUG, NM_LOG_INFO, NM_LOG_WARN, NM_LOG_ERROR };

struct nm_log_options {
    enum nm_log_level level;
    bool json;
    bool location;         /* adds the source file and line */
    const char *file;      /* path of a file or folder; NULL: stderr */
    uint64_t rotate_bytes; /* size at which the file is rotated; 0: never */
    int64_t rotate_ns;     /* age at which the file is rotated; 0: never */
    int rotate_max_files;  /* rotated files that are kept; 0: all; negative: none */
};

int nm_log_open(const struct nm_log_options *options); /* 0 or -errno */
void nm_log_close(void);
void nm_log_reopen(void);
void nm_log_set_level(enum nm_log_level level);
enum nm_log_level nm_log_get_level(void);
int nm_log_level_parse(const char *text, enum nm_log_level *ret); /* ignores case */

/* A function that receives every line (`nomad monitor`). It runs with the log's lock held
 * and must not log. */
typedef void nm_log_sink(enum nm_log_level level, const char *line, bool json, void *arg);
void *nm_log_sink_add(enum nm_log_level level, bool json, nm_log_sink *fn, void *arg);
void nm_log_sink_del(void *handle);

void nm_log(enum nm_log_level level, const char *file, int line, const char *name,
            const char *message, ...) __attribute__((sentinel));
#define log_trace(name, ...) nm_log(NM_LOG_TRACE, __FILE__, __LINE__, name, __VA_ARGS__)
#define log_debug(name, ...) nm_log(NM_LOG_DEBUG, __FILE__, __LINE__, name, __VA_ARGS__)
#define log_info(name, ...) nm_log(NM_LOG_INFO, __FILE__, __LINE__, name, __VA_ARGS__)
#define log_warn(name, ...) nm_log(NM_LOG_WARN, __FILE__, __LINE__, name, __VA_ARGS__)
#define log_error(name, ...) nm_log(NM_LOG_ERROR, __FILE__, __LINE__, name, __VA_ARGS__)

/* Formats a number in a buffer that lives until the end of the enclosing block. */
struct nm_log_num {
    char text[24];
};
const char *nm_log_i64(struct nm_log_num *num, int64_t value);
#define LOG_INT(v) nm_log_i64(&(struct nm_log_num){ { 0 } }, (int64_t)(v))

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up attributes ("facts") of a log line and its task by name, and converts log text
 * to JSON, for log plugins. */
#ifndef PLUGINS_LOG_WORDS_H
#define PLUGINS_LOG_WORDS_H

#include <jansson.h>

#include "nomad/logs.h"

/* Names of all facts about a task, terminated with NULL: "job", "task", "alloc_id", ...
 */
extern const char *const log_facts[];
/* Returns the value of a fact, "" if it is empty, or NULL if the name is unknown.
 * "meta.owner" is an item of the task's metadata. */
const char *log_fact(const struct nomad_log_source *source, const char *name);
const char *
log_stream(const struct nomad_log_line *line); /* returns "stdout" or "stderr" */
/* Returns the length of the longest start of a text that has at most `max` bytes, and
 * does not split a UTF-8 character. `max` is at least 4. */
size_t log_piece_length(const char *text, size_t length, size_t max);

/* Converts text to a JSON string. Bytes that are not valid UTF-8 become U+FFFD. */
json_t *log_text(const char *text, size_t length);

#endif

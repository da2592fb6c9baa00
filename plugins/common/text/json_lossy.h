/* SPDX-License-Identifier: Apache-2.0 */
/* Parses JSON responses that contain values which jobs choose. */
#ifndef PLUGINS_JSON_LOSSY_H
#define PLUGINS_JSON_LOSSY_H

#include <jansson.h>

/* Works like json_loadb(), but an integer that does not fit into json_int_t becomes a
 * string. Otherwise one job could make a list unreadable that all jobs need. */
json_t *json_parse_wide(const char *text, size_t size, size_t flags);

/* Parses an object or a list with json_parse_wide(), and replaces each null character
 * with U+FFFD. Otherwise a task could make the whole response unreadable, or hide the end
 * of a text from a check. Returns a new reference, or NULL if the text is invalid. */
json_t *json_parse_lossy(const char *text, size_t length);

/* Estimates the bytes that Jansson needs for the values of a text, without their strings.
 * A short value such as "{}" needs about 80 times its length. */
size_t json_estimate_memory(const char *text, size_t size);

#endif

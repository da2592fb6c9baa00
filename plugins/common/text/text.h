/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and parses text for the requests of plugins: URLs, base64, hashes and time
 * stamps. */
#ifndef PLUGINS_TEXT_H
#define PLUGINS_TEXT_H

#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "nomad/schema.h"

/* Escapes text as one part of a URL: a segment of the path, a value of the query.  The
 * caller frees the result. */
char *text_url(const char *text);
/* Like text_url(), but does not escape the characters in `plain`. */
char *text_url_except(const char *text, const char *plain);
/* Escapes a whole path as Go does: "/" and "$&+,:;=@" stay.  The caller frees the
 * result. */
char *text_url_path(const char *text);
/* Escapes only spaces and non-ASCII bytes, because the URL may already contain escapes.
 * The caller frees the result. */
char *text_url_whole(const char *text);
/* Formats a URL. Every %s is escaped as one part, so that no argument can add a parameter
 * or a request; "%-s" inserts text that is escaped already. Numbers are %d and %u,
 * optionally with l or ll and a zero-padded width. The caller frees the result. */
char *text_url_format(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
char *text_url_vformat(const char *fmt, va_list ap) __attribute__((format(printf, 1, 0)));
/* Encode and decode base64. The caller frees the results. text_unbase64() returns NULL if
 * the text is invalid, and adds a zero byte that *ret_n does not count. */
char *text_base64(const void *data, size_t size);
char *text_unbase64(const char *text, size_t *ret_n);
/* Returns the value of a key, or "" if the map does not have it. Headers of responses
 * have names in lower case. */
const char *text_map_get(const nomad_map *map, const char *key);
/* Continues a hash with `size` bytes. h is the hash so far, or 0 at the start. */
uint64_t text_hash(uint64_t h, const void *data, size_t size);
/* Parses "2026-11-24T20:00:00.123Z" or the date of an HTTP header, "Tue, 24 Nov 2026
 * 20:00:00 GMT". Returns Unix seconds, or 0 if `text` is NULL or has another format. */
int64_t text_parse_time(const char *text);
/* Parses the time stamp at the start of a line of container output,
 * "2026-11-24T20:00:00.123456789Z rest". Returns Unix seconds, nanoseconds (-1 if it has
 * none), and the length of the time stamp including the space after it. */
bool text_parse_stamp(const char *p, size_t length, int64_t *ret_s, int64_t *ret_ns,
                      size_t *ret_len);

#endif

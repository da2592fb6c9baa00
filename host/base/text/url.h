/* SPDX-License-Identifier: Apache-2.0 */
/* Builds URLs and checks the parts of HTTP requests.
 *
 * Text that comes from a job, a template or a user is escaped when it is inserted into a
 * path or query (nm_url_put_*). HTTP clients check their request line and headers again
 * before they send them (nm_http_is_*). A line break in one of them would start a second
 * request, which the author of the text controls and which carries the agent's
 * credentials. */
#ifndef NM_BASE_URL_H
#define NM_BASE_URL_H

#include "base/base.h"

/* Appends one path segment, or one name or value of a query. Escapes everything but
 * letters, digits and "-._~". */
void nm_url_put_part(struct nm_buf *buffer, const char *text);
/* Appends `length` bytes as a value of a query, as Go's url.QueryEscape does: a space
 * becomes
 * "+". */
void nm_url_put_query(struct nm_buf *buffer, const char *text, size_t length);
/* Appends a path of several segments, as Go does: does not escape "/" and "$&+,:;=@". */
void nm_url_put_path(struct nm_buf *buffer, const char *text);
/* Appends a whole URL: escapes only spaces and bytes outside ASCII. */
void nm_url_put_whole(struct nm_buf *buffer, const char *text);
/* Appends the decoded form of `length` bytes of a URL ("%2F" becomes "/"). */
void nm_url_put_decoded(struct nm_buf *buffer, const char *text, size_t length);
/* Returns the scheme at the start of a URL, or "". It can contain "_", as the names of
 * plugins do. If `ret_rest` is not NULL, it receives the text after "scheme://". */
const char *nm_url_read_scheme(struct nm_arena *arena, const char *url,
                               const char **ret_rest);
/* Returns a URL for messages: its user, password and query become "[redacted]". The URL
 * can lack a scheme. */
const char *nm_url_hide_credentials(struct nm_arena *arena, const char *url);
/* Returns the "@" after the user and the password at the start of `text`, or NULL. */
const char *nm_url_find_user_end(const char *text);
/* Hides the user and the password of each URL in a message, which has `size` bytes of
 * space. A message that fills this space can be cut, so it also loses a host at its end.
 */
void nm_url_hide_users(char *message, size_t size);

/* Returns true if the text can be the target of a request line: it has no spaces and no
 * control characters. */
bool nm_http_is_target(const char *text);
/* Returns true if the text can be a method or the name of a header (RFC 9110, 5.6.2). */
bool nm_http_is_token(const char *text);
/* Returns true if the text can be the value of one header: it has no control characters
 * except tabs. */
bool nm_http_is_value(const char *text);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Slows down the client of a websocket. */
#ifndef HTTP_FLOW_H
#define HTTP_FLOW_H

#include "http/http.h"

/* Stops or resumes reading. Messages that were already read are still delivered. */
void http_socket_pause(struct http_socket *socket, bool pause);
/* Sends a frame that the client ignores. A paused socket detects only in this way that
 * its client has disconnected. */
void http_socket_probe(struct http_socket *socket);

#endif

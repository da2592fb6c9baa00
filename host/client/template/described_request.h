/* SPDX-License-Identifier: Apache-2.0 */
/* Sends an HTTP request that a discovery plugin has described (NOMAD_DESCRIBES_REQUESTS).
 */
#ifndef CLIENT_DESCRIBED_REQUEST_H
#define CLIENT_DESCRIBED_REQUEST_H

#include "client/state/state.h"

/* Sends the request, which the server can hold for `wait_ns`. Returns NULL and sets the
 * error if the description cannot be used. */
struct net_transfer *
described_request_send(struct client *client, const nomad_map *items, int64_t wait_ns,
                       size_t body_bytes_max, struct nm_error *reterr,
                       void (*done)(const struct net_response *response, void *arg),
                       void *arg);
/* Frees the certificates that the requests of this client have read. */
void described_requests_done(struct client *client);

#endif

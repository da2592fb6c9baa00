/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests of templates to the Consul agents of this node. */
#ifndef CLIENT_CONSUL_REQUEST_H
#define CLIENT_CONSUL_REQUEST_H

#include "client/client_internal.h"

struct consul_answer {
    int status;
    uint64_t index;   /* for the next request; 0: requests for this path do not block */
    const char *body; /* valid until the callback returns */
    size_t n;
};
/* Receives the answer or an error, once, in a later loop iteration. The consul_get is
 * freed afterwards. */
typedef void consul_cb(const struct consul_answer *a, const struct nm_error *e,
                       void *arg);

/* Requests an escaped path, such as "/v1/kv/a%20b?dc=c", from a cluster ("" means
 * "default"). If `index` is not 0, the answer arrives after a newer change, or after
 * CONSUL_WAIT. */
#define CONSUL_WAIT (60 * NM_SECOND)
struct consul_get;
/* Sends the request. If `token` is NULL, the agent's token is used. */
struct consul_get *consul_get(struct client *c, const char *cluster, const char *path,
                              uint64_t index, const char *token, consul_cb *fn,
                              void *arg);
void consul_get_cancel(struct consul_get *g); /* the callback is not called */
/* Returns true if the agent has a token for the cluster that jobs of the namespace must
 * not use. */
bool consul_token_is_withheld(struct client *client, const char *cluster,
                              const char *namespace);
void consul_done(struct client *c);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Sends HTTP requests with JSON responses to an external service, and detects temporary
 * failures. The service can be down, slow or overloaded, or a proxy can answer instead.
 * All of these are temporary errors, and none is treated as an answer of the service. */
#ifndef PLUGINS_PEER_H
#define PLUGINS_PEER_H

#include <jansson.h>

#include "nomad/http.h"

struct net_peer {
    /* no request is sent until then, because the service asked for a pause; Unix time */
    _Atomic int64_t quiet_until_s;
};

/* The pauses of services that jobs use. A job can cause the status 429, so a pause must
 * apply only to its own namespace. Two namespaces rarely share an entry. */
struct namespace_peers {
    struct net_peer entries[4096];
};
/* Returns the entry for a service and a namespace of jobs. NULL and "" mean the agent. */
struct net_peer *namespace_peers_get(struct namespace_peers *peers, const char *service,
                                     const char *job_ns);

/* Sends one request. Returns 0 with the status in *ret_status and the JSON response in
 * *ret (NULL if the body is empty); a plain text error becomes a JSON string. The caller
 * frees *ret. Returns -EAGAIN after nomad_fail if the service itself did not respond. */
int peer_request(struct nomad_instance *in, struct net_peer *peer, const char *who,
                 const struct nomad_http_request *rq, int *ret_status, json_t **ret);
/* Like peer_request(), for a response whose structure a job can choose. Returns -EFBIG if
 * its values would need more than `memory_max` bytes, and does not parse it then. */
int peer_request_limited(struct nomad_instance *in, struct net_peer *peer,
                         const char *who, const struct nomad_http_request *rq,
                         size_t memory_max, int *ret_status, json_t **ret);
/* Reports that a response has an unexpected form. Returns -EAGAIN. */
int peer_fail_format(struct nomad_instance *in, const char *who);

#endif

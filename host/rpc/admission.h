/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the callback that admits or refuses a large RPC request before it is decoded.
 */
#ifndef RPC_ADMISSION_H
#define RPC_ADMISSION_H

#include "rpc/rpc.h"

/* The parts of a request that can be read without decoding it. */
struct rpc_envelope {
    const struct rpc_method *method;
    struct rpc_peer peer;
    const char *region, *token; /* "" if the request has none */
    size_t bytes;               /* of the encoded request */
};

/* Admits or refuses a request of more than NM_DECODE_LOOP_MAX bytes before it is decoded.
 * Calls `go` once, now or later, with NULL to admit the request or with the reason for
 * the refusal; `env` stays valid until `go` is called. The method checks the caller's
 * capabilities afterwards. */
typedef void rpc_admit_fn(const struct rpc_envelope *env, rpc_guard_cb *go, void *go_arg,
                          void *arg);
void rpc_set_admission(struct rpc_server *server, rpc_admit_fn *admit, void *arg);

#endif

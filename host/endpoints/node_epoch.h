/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the check for late writes of nodes. Use it on the loop thread. */
#ifndef NM_ENDPOINTS_NODE_EPOCH_H
#define NM_ENDPOINTS_NODE_EPOCH_H

#include "endpoints/internal.h"

/* Fails if the call can be older than a write that its authenticated node has sent since.
 * Otherwise makes its epoch the current one. Accepts reads, and writes without an epoch.
 * A method that continues in a later loop iteration can repeat the check. */
int node_epoch_check(const struct endpoint_call *call, const char *node_id,
                     struct nm_error *reterr);
void node_epochs_free(struct endpoints_methods *methods);

#endif

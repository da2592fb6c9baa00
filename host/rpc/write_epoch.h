/* SPDX-License-Identifier: Apache-2.0 */
/* Epochs keep a late write of a node from replacing a newer one
 * (docs/internals/servers.md, "Late writes of nodes"). This header defines their format.
 * rpc/caller.c sends them, and endpoints/node_epoch.c checks them.
 *
 * The epochs travel in IdempotencyToken. Older servers forward this member, and both they
 * and Nomad's servers read it only in Job.Dispatch. Any thread can call these functions.
 */
#ifndef NM_RPC_WRITE_EPOCH_H
#define NM_RPC_WRITE_EPOCH_H

#include "base/base.h"

/* If the IdempotencyToken of a request begins with this text, rpc_call() writes the
 * caller's epochs into it, and repeats the call if the leader refuses them. */
#define RPC_EPOCH_MARK "epoch "

struct rpc_epochs {
    uint64_t own;  /* the epoch of the write; a node never returns to an earlier one */
    uint64_t seen; /* the last epoch that the node knows the leader to have had */
};

/* Returns the IdempotencyToken for these epochs, in `arena`. */
const char *rpc_epochs_format(struct rpc_epochs epochs, struct nm_arena *arena);
/* Returns false if the token is NULL or contains no epochs. */
bool rpc_epochs_parse(const char *token, struct rpc_epochs *ret);
/* Sets and returns the error for a write that is not in the leader's `current` epoch. */
int rpc_epoch_refuse(uint64_t current, struct nm_error *reterr);
/* Reads the leader's epoch from such an error. Returns false for other errors. */
bool rpc_epoch_parse_refusal(const struct nm_error *error, uint64_t *ret_current);

#endif

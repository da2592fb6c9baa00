/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the limits for the calls of one node or machine. */
#ifndef NM_ENDPOINTS_NODE_LOAD_H
#define NM_ENDPOINTS_NODE_LOAD_H

#include "endpoints/internal.h"

/* Counts the call for `owner`, the ID of a node or a machine. Fails with the status 429
 * if the owner has too many unanswered or recent calls of this method. A call is counted
 * only once. */
int node_load_add_call(struct endpoint_call *call, const char *owner,
                       struct nm_error *reterr);
/* Returns the number of calls that are counted together with this one, including it. */
unsigned node_load_count_calls(const struct endpoint_call *call);
/* Charges the counted call's node and method for `count` evaluations. */
void node_load_charge_evals(struct endpoint_call *call, unsigned count);
/* Fails with the status 429 if these charges have used up the budget. */
int node_load_check_evals(const struct endpoint_call *call, struct nm_error *reterr);
/* Calls node_make_evals() for a change of the node; `done` receives `call`. If the node
 * itself has caused too many evaluations, `done` reports none, and they are created up to
 * a minute later. */
void node_load_make_evals(struct endpoint_call *call, const struct nm_node *node,
                          uint64_t index, node_evals_done *done);
/* Stops counting the call. Does nothing for a call that is not counted. */
void node_load_remove_call(struct endpoint_call *call);
/* Frees the counts, after all calls have ended. */
void node_loads_free(struct endpoints_methods *methods);

#endif

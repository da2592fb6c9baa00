/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the limit for the lists and maps of a request. */
#ifndef NM_ENDPOINTS_LIST_BUDGET_H
#define NM_ENDPOINTS_LIST_BUDGET_H

#include "rpc/rpc.h"

/* Fails if a tenant or a node can call the method, and the request is too large. */
int list_budget_check(const struct rpc_method *method, const void *request,
                      struct nm_error *reterr);
/* Fails if the encoded request of a node is too long to pass list_budget_check(). */
int list_budget_check_encoded(const struct rpc_method *method, size_t bytes,
                              struct nm_error *reterr);
/* Returns the size of an object, as the limits for the requests of nodes count it. */
uint64_t list_budget_measure(const struct nomad_schema *schema, const void *object);
/* Returns the approximate encoded size of a job. `known` caches the results. */
uint64_t list_budget_measure_job(struct nm_map *known, const struct nm_job *job);
/* Returns how many leading allocations fit into an answer, each with a copy of its job.
 * The first one always fits. */
uint32_t list_budget_count_allocs(const nm_list *allocs, uint64_t bytes_max);
/* Fails if a tenant's request and its log entry are both too large. Use it for calls that
 * admit no job or volume. */
int list_budget_check_write(const struct rpc_method *method, const void *request,
                            const struct nomad_schema *schema, const void *entry,
                            struct nm_error *reterr);
/* Returns a copy in which no text exceeds `text_bytes`, and each list or map has only its
 * last 16 entries. Covers the kinds of members that events, task states and the status of
 * a network have. Returns NULL for NULL. */
void *list_budget_shorten(const struct nomad_schema *schema, const void *object,
                          size_t text_bytes, struct nm_arena *arena);

#endif

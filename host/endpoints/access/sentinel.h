/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions with which access/policy.c applies the cluster's stored policies
 * (`nomad sentinel apply`) to requests. */
#ifndef ENDPOINTS_SENTINEL_H
#define ENDPOINTS_SENTINEL_H

#include "endpoints/internal.h"
#include "sched/sched.h"

/* Returns the policies (struct nm_sentinel_policy) that apply to the request. */
nm_list sentinel_find_policies(struct srv_call *c);
/* Returns the JSON object that is the input of the request's policies. */
const char *sentinel_make_input(struct srv_call *c);
/* Validates the request before a plugin evaluates the policies. Checks the names, scopes
 * and levels of new policies. Rejects requests with several CSI volumes, because policies
 * check one volume at a time. */
int sentinel_check_request(struct srv_call *c, struct nm_error *e);
/* Applies the enforcement levels of the failed policies. If all failures are allowed,
 * adds them as warnings and returns true. Otherwise fails the call and returns false. */
bool sentinel_enforce(struct srv_call *c, const nm_list *policies,
                      const nomad_strings *failures, bool override);

#endif

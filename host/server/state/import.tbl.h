/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the record types that are imported from a state that Nomad saved, as I(number,
 * table). Other types are ignored: nodes register again, and their allocations are placed
 * again. */
I(1, JOBS)
I(6, PERIODIC_LAUNCHES)
I(7, JOB_SUMMARIES)
I(9, JOB_VERSIONS)
I(11, ACL_POLICIES)
I(12, ACL_TOKENS)
I(13, SCHEDULER_CONFIG)
I(14, CLUSTER_META)
I(16, SCALING_POLICIES)
I(22, VARIABLES)
I(25, ACL_ROLES)
I(26, ACL_AUTH_METHODS)
I(27, ACL_BINDING_RULES)
I(28, NODE_POOLS)
I(29, JOB_SUBMISSIONS)
I(30, ROOT_KEYS)
I(64, NAMESPACES)

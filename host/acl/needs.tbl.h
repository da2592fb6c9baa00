/* SPDX-License-Identifier: Apache-2.0 */
/* Rights that methods and routes can require from the caller. The tables
 * rpc/methods.tbl.h and api/access.tbl.h refer to them by ID.
 *
 *   S(ID, capabilities)   any of these in the namespace of the request; if the request
 *                         names an object by its ID, in the namespace of that object
 *   A(ID, capabilities, others)   any of these, or all of the others, in that namespace
 *   L(ID, area, level)    a level of an area
 *   C(ID, capability)     a capability for operator commands
 *   P(ID)                 the capability for stored policies that has this ID
 *   K(ID, kind)           ANYONE: no rights; MANAGEMENT: a management token; RULE: the
 *                         method checks its own rule; ANYTHING: one right of any kind */
#ifndef S
#define S(...)
#endif
#ifndef A
#define A(...)
#endif
#ifndef L
#define L(...)
#endif
#ifndef C
#define C(...)
#endif
#ifndef P
#define P(...)
#endif
#ifndef K
#define K(...)
#endif
#define B(cap) ACL_BIT(ACL_NS_##cap)

K(NONE, ANYONE)
K(ANYTHING, RULE)
K(MANAGEMENT, MANAGEMENT)
K(RULE, RULE)
/* Only for ACL.Allows: the prefix of the request is the path of the variable. */
K(WRITE_VARIABLE, RULE)
K(DESTROY_VARIABLE, RULE)

S(LIST_JOBS, B(LIST_JOBS))
S(READ_JOB, B(READ_JOB))
S(PARSE_JOB, B(PARSE_JOB) | B(SUBMIT_JOB))
S(SUBMIT_JOB, B(SUBMIT_JOB))
S(REGISTER_JOB, B(SUBMIT_JOB) | B(REGISTER_JOB))
S(DEREGISTER_JOB, B(SUBMIT_JOB) | B(PURGE_JOB) | B(DEREGISTER_JOB))
S(PURGE_JOB, B(SUBMIT_JOB) | B(PURGE_JOB))
S(EVALUATE_JOB, B(SUBMIT_JOB) | B(EVALUATE_JOB))
S(PLAN_JOB, B(SUBMIT_JOB) | B(PLAN_JOB))
S(REVERT_JOB, B(SUBMIT_JOB) | B(REVERT_JOB))
S(STABLE_JOB, B(SUBMIT_JOB) | B(STABLE_JOB))
S(TAG_JOB, B(SUBMIT_JOB) | B(TAG_JOB_VERSION))
S(DISPATCH_JOB, B(DISPATCH_JOB))
S(FORCE_PERIODIC, B(SUBMIT_JOB) | B(DISPATCH_JOB) | B(FORCE_PERIODIC))
S(SCALE_JOB, B(SCALE_JOB) | B(SUBMIT_JOB))
S(LIST_RECOMMENDATIONS, B(READ_JOB) | B(SUBMIT_RECOMMENDATION) | B(SUBMIT_JOB))
S(SUBMIT_RECOMMENDATION, B(SUBMIT_RECOMMENDATION) | B(SUBMIT_JOB))
S(READ_SCALE, B(READ_JOB) | B(READ_JOB_SCALING))
S(FAIL_DEPLOYMENT, B(SUBMIT_JOB) | B(FAIL_DEPLOYMENT))
S(PAUSE_DEPLOYMENT, B(SUBMIT_JOB) | B(PAUSE_DEPLOYMENT))
S(PROMOTE_DEPLOYMENT, B(SUBMIT_JOB) | B(PROMOTE_DEPLOYMENT))
S(UNBLOCK_DEPLOYMENT, B(SUBMIT_JOB) | B(UNBLOCK_DEPLOYMENT))
S(SET_ALLOC_HEALTH, B(SUBMIT_JOB) | B(SET_ALLOC_HEALTH))
S(ALLOC_LIFECYCLE, B(ALLOC_LIFECYCLE))
S(ALLOC_EXEC, B(ALLOC_EXEC))
/* The right to run a command in a task that can access the node's files. A user who runs
 * such a command as root controls the node. */
A(ALLOC_NODE_EXEC, 0, B(ALLOC_EXEC) | B(ALLOC_NODE_EXEC))
S(GC_ALLOCATION, B(SUBMIT_JOB) | B(GC_ALLOCATION))
S(PAUSE_ALLOCATION, B(SUBMIT_JOB) | B(PAUSE_ALLOCATION))
S(READ_FS, B(READ_FS))
S(READ_LOGS, B(READ_LOGS) | B(READ_FS))
S(DELETE_SERVICE, B(SUBMIT_JOB) | B(DELETE_SERVICE))
S(WRITE_INTENTION, B(SUBMIT_JOB) | B(WRITE_INTENTION))
A(LIST_SCALING, B(LIST_SCALING_POLICIES), B(LIST_JOBS) | B(READ_JOB))
A(READ_SCALING, B(READ_SCALING_POLICY), B(LIST_JOBS) | B(READ_JOB))
S(HOST_VOLUME_READ, B(HOST_VOLUME_READ))
S(HOST_VOLUME_CREATE, B(HOST_VOLUME_CREATE))
S(HOST_VOLUME_REGISTER, B(HOST_VOLUME_REGISTER))
S(HOST_VOLUME_DELETE, B(HOST_VOLUME_DELETE))
S(CSI_LIST, B(CSI_LIST_VOLUME) | B(CSI_READ_VOLUME) | B(CSI_MOUNT_VOLUME) | B(LIST_JOBS))
S(CSI_READ, B(CSI_READ_VOLUME) | B(CSI_MOUNT_VOLUME) | B(READ_JOB))
S(CSI_EVENTS, B(CSI_READ_VOLUME))
S(CSI_SEARCH, B(CSI_LIST_VOLUME) | B(CSI_READ_VOLUME) | B(LIST_JOBS) | B(READ_JOB))
S(CSI_WRITE, B(CSI_WRITE_VOLUME))
S(CSI_MOUNT, B(CSI_MOUNT_VOLUME))

L(NODE_READ, NODE, READ)
L(NODE_WRITE, NODE, WRITE)
L(AGENT_READ, AGENT, READ)
L(AGENT_WRITE, AGENT, WRITE)
L(OPERATOR_READ, OPERATOR, READ)
L(OPERATOR_WRITE, OPERATOR, WRITE)
L(QUOTA_READ, QUOTA, READ)
L(QUOTA_WRITE, QUOTA, WRITE)
L(PLUGIN_LIST, PLUGIN, LIST)
L(PLUGIN_READ, PLUGIN, READ)

P(SENTINEL_READ)
P(SENTINEL_SUBMIT)
P(SENTINEL_DELETE)

C(SNAPSHOT_SAVE, SNAPSHOT_SAVE)
C(KEYRING_READ, KEYRING_READ)
C(KEYRING_ROTATE, KEYRING_ROTATE)
C(KEYRING_DELETE, KEYRING_DELETE)
/* The rights of a join secret: a new machine can obtain a client or a server certificate
 * (agent/cluster/admit_machine.c). */
C(JOIN_CLIENT, JOIN_CLIENT)
C(JOIN_SERVER, JOIN_SERVER)

#undef S
#undef A
#undef L
#undef C
#undef P
#undef K
#undef B

/* SPDX-License-Identifier: Apache-2.0 */
/* Capabilities that a policy can grant. See docs/internals/servers.md, "Rights".
 *
 *   N(ID, "text", read, write, scale)  in a namespace. read, write and scale are the
 *                                      position in the list of capabilities that this
 *                                      shorthand ("policy") stands for; 0: not included
 *   V(ID, "text")                      for paths of variables
 *   P(ID, "text", read, write)         for node pools
 *   H(ID, "text", read, write)         for host volumes
 *   O(ID, "text", read, write)         for operator commands
 *   S(ID, "text", read, write)         for stored policies
 *   A(ID, "text")                      an area that has levels
 *   I(have, given)                     the first capability includes the second */
#ifndef N
#define N(...)
#endif
#ifndef V
#define V(...)
#endif
#ifndef P
#define P(...)
#endif
#ifndef H
#define H(...)
#endif
#ifndef O
#define O(...)
#endif
#ifndef S
#define S(...)
#endif
#ifndef A
#define A(...)
#endif
#ifndef I
#define I(...)
#endif

N(DENY, "deny", 0, 0, 0)
N(LIST_JOBS, "list-jobs", 1, 1, 0)
N(PARSE_JOB, "parse-job", 2, 2, 0)
N(READ_JOB, "read-job", 3, 3, 5)
N(SUBMIT_JOB, "submit-job", 0, 11, 0)
N(DISPATCH_JOB, "dispatch-job", 0, 12, 0)
N(READ_LOGS, "read-logs", 0, 13, 0)
N(READ_FS, "read-fs", 0, 14, 0)
N(ALLOC_EXEC, "alloc-exec", 0, 15, 0)
N(ALLOC_NODE_EXEC, "alloc-node-exec", 0, 0, 0)
N(ALLOC_LIFECYCLE, "alloc-lifecycle", 0, 16, 0)
N(SENTINEL_OVERRIDE, "sentinel-override", 0, 0, 0)
N(CSI_REGISTER_PLUGIN, "csi-register-plugin", 0, 0, 0)
N(CSI_WRITE_VOLUME, "csi-write-volume", 0, 18, 0)
N(CSI_READ_VOLUME, "csi-read-volume", 5, 5, 0)
N(CSI_LIST_VOLUME, "csi-list-volume", 4, 4, 0)
N(CSI_MOUNT_VOLUME, "csi-mount-volume", 0, 17, 0)
N(LIST_SCALING_POLICIES, "list-scaling-policies", 7, 7, 1)
N(READ_SCALING_POLICY, "read-scaling-policy", 8, 8, 2)
N(READ_JOB_SCALING, "read-job-scaling", 6, 6, 3)
N(SCALE_JOB, "scale-job", 0, 10, 4)
N(SUBMIT_RECOMMENDATION, "submit-recommendation", 0, 19, 6)
N(HOST_VOLUME_CREATE, "host-volume-create", 0, 20, 0)
N(HOST_VOLUME_REGISTER, "host-volume-register", 0, 0, 0)
N(HOST_VOLUME_READ, "host-volume-read", 9, 9, 0)
N(HOST_VOLUME_WRITE, "host-volume-write", 0, 0, 0)
N(HOST_VOLUME_DELETE, "host-volume-delete", 0, 0, 0)
N(REGISTER_JOB, "register-job", 0, 0, 0)
N(REVERT_JOB, "revert-job", 0, 0, 0)
N(DEREGISTER_JOB, "deregister-job", 0, 0, 0)
N(PURGE_JOB, "purge-job", 0, 0, 0)
N(EVALUATE_JOB, "evaluate-job", 0, 0, 0)
N(PLAN_JOB, "plan-job", 0, 0, 0)
N(TAG_JOB_VERSION, "tag-job-version", 0, 0, 0)
N(STABLE_JOB, "stable-job", 0, 0, 0)
N(FAIL_DEPLOYMENT, "fail-deployment", 0, 0, 0)
N(PAUSE_DEPLOYMENT, "pause-deployment", 0, 0, 0)
N(PROMOTE_DEPLOYMENT, "promote-deployment", 0, 0, 0)
N(UNBLOCK_DEPLOYMENT, "unblock-deployment", 0, 0, 0)
N(CANCEL_DEPLOYMENT, "cancel-deployment", 0, 0, 0)
N(SET_ALLOC_HEALTH, "set-alloc-health-deployment", 0, 0, 0)
N(GC_ALLOCATION, "gc-allocation", 0, 0, 0)
N(PAUSE_ALLOCATION, "pause-allocation", 0, 0, 0)
N(FORCE_PERIODIC, "force-periodic-job", 0, 0, 0)
N(DELETE_SERVICE, "delete-service-registration", 0, 0, 0)
N(WRITE_INTENTION, "write-intention", 0, 0, 0)

I(HOST_VOLUME_WRITE, HOST_VOLUME_REGISTER)
I(HOST_VOLUME_WRITE, HOST_VOLUME_CREATE)
I(HOST_VOLUME_WRITE, HOST_VOLUME_DELETE)
I(HOST_VOLUME_WRITE, HOST_VOLUME_READ)
I(HOST_VOLUME_REGISTER, HOST_VOLUME_CREATE)
I(HOST_VOLUME_REGISTER, HOST_VOLUME_READ)
I(HOST_VOLUME_CREATE, HOST_VOLUME_READ)

V(DENY, "deny")
V(LIST, "list")
V(READ, "read")
V(WRITE, "write")
V(DESTROY, "destroy")

P(DENY, "deny", 0, 0)
P(DELETE, "delete", 0, 1)
P(READ, "read", 1, 1)
P(WRITE, "write", 0, 1)
P(JOIN, "join", 0, 0)

H(DENY, "deny", 0, 0)
H(READONLY, "mount-readonly", 1, 1)
H(READWRITE, "mount-readwrite", 0, 1)

O(SNAPSHOT_SAVE, "snapshot-save", 0, 1)
O(LICENSE_READ, "license-read", 1, 1)
O(KEYRING_READ, "keyring-read", 1, 1)
O(KEYRING_ROTATE, "keyring-rotate", 0, 1)
O(KEYRING_DELETE, "keyring-delete", 0, 1)
O(JOIN_CLIENT, "join-client", 0, 0)
O(JOIN_SERVER, "join-server", 0, 0)

S(SENTINEL_READ, "sentinel-read", 1, 1)
S(SENTINEL_SUBMIT, "sentinel-submit", 0, 1)
S(SENTINEL_DELETE, "sentinel-delete", 0, 1)

A(AGENT, "agent")
A(NODE, "node")
A(OPERATOR, "operator")
A(QUOTA, "quota")
A(PLUGIN, "plugin")
A(SENTINEL, "sentinel")

#undef N
#undef V
#undef P
#undef H
#undef O
#undef S
#undef A
#undef I

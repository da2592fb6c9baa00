/* SPDX-License-Identifier: Apache-2.0 */
/* The state with which a task follows changes of its templates, secrets and artifacts. */
#ifndef CLIENT_TASK_CHANGES_H
#define CLIENT_TASK_CHANGES_H

#include "base/env.h"

/* The index of a change that is no entry of the servers' log. It is newer than all. */
#define CHANGE_INDEX_UNKNOWN ((uint64_t)INT64_MAX)

struct task_changes {
    bool wants_rollout; /* the servers do not know of changed data yet */
    bool is_restored;   /* each of these changes has restored the data of the start */
    uint64_t index;     /* the index of the newest of these changes */
    struct rpc_pending *rollout_call; /* the request for a rollout, or NULL */
    struct nm_timer rollout_retry;
    char *digests; /* of watched artifacts and secrets (task_rollout.c); can be NULL */
    struct secret_watch *secret_watches;   /* list of secret blocks that are watched */
    struct artifact_state *artifact_state; /* downloads outside the hook, or NULL */
};

#endif

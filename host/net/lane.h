/* SPDX-License-Identifier: Apache-2.0 */
/* Worker threads in separate groups (lanes) that do not delay each other. nm_env.work
 * uses the four threads of libuv, which are for short work. Work whose duration depends
 * on the input of an API client runs in a lane. Writes to the Raft log also have a lane,
 * because every commit waits for them. */
#ifndef NET_LANE_H
#define NET_LANE_H

#include "base/env.h"
#include "net/net.h"

enum net_lane {
    NET_LANE_REQUEST, /* decodes request bodies; two threads */
    /* evaluates job files; one thread, so that requests are not delayed */
    NET_LANE_SCRIPT,
    NET_LANE_LOG,      /* work of net_env_log(); two threads: one may write a snapshot */
    NET_LANE_TEMPLATE, /* renders the templates of tasks; one thread */
    /* uses files that tasks can lock; no work waits for a thread, so callers must limit
     * their number */
    NET_LANE_TASK_FILES,
    NET_LANES
};

/* Like nm_env.work: calls run(arg) on a thread of this lane, then done(arg) on the loop.
 * `tenant` is a hash that identifies the client (0: unknown). While work of other tenants
 * waits, one tenant has at most one thread. */
void net_lane_work(struct net_loop *loop, enum net_lane lane, uint64_t tenant,
                   struct nm_work *work);

/* Calls fn(arg) on the loop, and waits until it has returned. Only the run() of work in a
 * lane may call this function. Each loop iteration serves at most one call. */
void net_lane_call(struct net_loop *loop, void (*fn)(void *arg), void *arg);

/* Returns the tenant for a token or, if it is empty, for the client's address
 * ("host:port"). */
uint64_t net_lane_tenant(const char *token, const char *peer);

/* Returns a copy of an environment from net_env() whose work runs in NET_LANE_LOG. It
 * lives as long as the loop. */
struct nm_env *net_env_log(struct net_loop *loop, const struct nm_env *env);

#endif

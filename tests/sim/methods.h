/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated region of sim_methods: its servers, clients and users. sim_methods.c and
 * sim_clients.c include this file. */
#ifndef SIM_METHODS_H
#define SIM_METHODS_H

#include "simenv.h"

#include "base/logging/log.h"
#include "rpc/rpc.h"
#include "endpoints/endpoints.h"
#include "server/internal.h"
#include "jobspec/jobspec.h"

#define SERVERS 3
#define NODES 5
#define JOBS 6
#define BLOCKED_MAX (15 * NM_SECOND)       /* longer than a heartbeat interval */
#define ITERATION_MAX (3 * NM_MILLISECOND) /* delay of the next loop iteration */
#define FAULT_SECONDS 60
/* longer than the default progress deadline of 600 seconds */
#define SETTLE_SECONDS 700

struct world;

struct srv {
    struct world *w;
    int id;
    char address[16];
    /* `front` runs the RPC server, which survives a crash of the server */
    struct sim_node *node, *front;
    struct rpc_server *rpc;
    struct server *s;
    bool failed;
    int64_t restart_at;
    uint64_t checked;
};

struct client {
    char id[37], secret[37];
    bool busy; /* a call has not been answered yet */
    bool silent;
    int64_t beat_at, silent_until;
};

struct user_job {
    char id[16];
    bool busy;
};

struct world {
    struct sim *sim;
    uint64_t seed;
    int n;
    bool faults;
    struct srv srv[SERVERS + 1];
    struct client client[NODES];
    struct user_job job[JOBS];
    bool cut[SERVERS + 1][SERVERS + 1];
    uint64_t *hash; /* state hash by index */
    size_t hash_n;
    uint64_t calls, answers, refused, crashes;
};

extern bool verbose;

/* Prints the seed and the violated rule, and ends the process. */
[[noreturn]] void report_violation(struct world *world, const char *fmt, ...)
    NM_PRINTF(2, 3);

#define TRACE(w, ...)                                                                    \
    do {                                                                                 \
        if (verbose) {                                                                   \
            printf("%9.3f ", (double)sim_time((w)->sim) / 1e9);                          \
            printf(__VA_ARGS__);                                                         \
            putchar('\n');                                                               \
        }                                                                                \
    } while (0)

static inline bool alloc_has_health(const struct nm_alloc *alloc)
{
    return alloc->deployment_status &&
           NM_HAS(nm_alloc_deployment_status, alloc->deployment_status, healthy);
}

/* Calls the method, and releases `req`. *busy is true until the call is answered. */
void server_call(struct srv *srv, enum rpc_method_id id, void *req, bool *busy,
                 const char *about);

/* Lets each client and user do something; `srv` is the leader. Defined in sim_clients.c.
 */
void clients_tick(struct world *world, struct srv *srv);

#endif

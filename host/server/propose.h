/* SPDX-License-Identifier: Apache-2.0 */
/* Proposes changes of the state as entries of the Raft log. Every change passes through
 * these functions.
 *
 *    object -> msgpack -> log entry -> committed -> fsm_apply on every server
 *                                                   -> callback on the proposing server
 *
 * A log entry has one byte, the number of the command (fsm/commands.tbl.h), and the
 * request object: in the compact format (model/codec/compact.h) if all servers know it,
 * otherwise in Nomad's msgpack.
 *
 * All functions run on the loop. The caller chooses IDs and times before it proposes;
 * fsm_apply never does, so that all servers get the same state. */
#ifndef NM_PROPOSE_H
#define NM_PROPOSE_H

#include "base/base.h"
#include "fsm/fsm.h"
#include "nomad/schema.h"

struct server;

/* Reports the result of a proposal.
 *
 * If `error` is NULL, the entry is applied at `index`, and *res is the result of
 * fsm_apply, valid during the call.
 *
 * If `error` is set, its code is one of:
 *   -NM_ENOLEADER  this server does not lead, or lost the leadership meanwhile: then the
 *                  change may still be applied
 *   -ENOSPC, -NM_ETOOLARGE, -NM_ESHUTDOWN
 *   an error of fsm_apply; `index` and `res` are set as well
 *   an error of the job's limits (job_max_count) */
typedef void server_propose_cb(void *arg, const struct nm_error *error, uint64_t index,
                               const struct fsm_result *res);

/* Proposes a change. Encodes `obj` before it returns. `cb` may be NULL. */
void server_propose(struct server *server, enum fsm_command cmd,
                    const struct nomad_schema *schema, const void *obj,
                    server_propose_cb *cb, void *arg);

/* Proposes a change that a client waits for. If the disk stays full for some seconds, the
 * client gets -ENOSPC, although the entry is in the log and is applied as soon as there
 * is space: the outcome is unknown. Proposals of the leader itself wait without a limit.
 */
void server_propose_for_client(struct server *server, enum fsm_command cmd,
                               const struct nomad_schema *schema, const void *obj,
                               server_propose_cb *cb, void *arg);
/* Returns a negative code and sets `error` if the command would add too much to a record
 * of the store. Each proposal is checked. An RPC method calls this function earlier if a
 * refusal must precede its other changes. */
int server_check_record_limits(const struct server *server, enum fsm_command command,
                               const void *request, struct nm_error *error);
/* The percentage of its limit up to which a namespace accepts a kind of write. Too many
 * new jobs must not prevent an update, and too many updates must not prevent a repair. */
enum server_growth {
    SERVER_GROWTH_NEW = 100,
    SERVER_GROWTH_UPDATE = 125,
    SERVER_GROWTH_REPAIR = 150, /* for example, scaling down or stopping an allocation */
    SERVER_GROWTH_PLACEMENT = 175
};
/* Returns a negative code and sets `error` if a namespace is too large for the write. */
int server_check_namespace_size(const struct server *server, const char *namespace,
                                enum server_growth growth, struct nm_error *error);
/* Returns true if the namespace itself has reached 100% of its limit. */
bool server_namespace_is_full(const struct server *server, const char *namespace);
/* Counts bytes that are not in the state yet toward the size of a namespace. A negative
 * change releases them. */
void server_reserve_bytes(struct server *server, const char *namespace, int64_t change);

/* Proposes a change like server_propose_for_client(), but a worker encodes the object,
 * because encoding would block the loop for too long. The object must not change until
 * `cb` is called. Later proposals can be applied first. */
void server_propose_large(struct server *server, enum fsm_command cmd,
                          const struct nomad_schema *schema, const void *obj,
                          server_propose_cb *cb, void *arg);

/* Calls `cb` when everything proposed before is applied on this server and this server
 * still leads. A read after that is linearizable. */
void server_barrier(struct server *server, server_propose_cb *cb, void *arg);

#endif

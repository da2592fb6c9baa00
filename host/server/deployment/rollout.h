/* SPDX-License-Identifier: Apache-2.0 */
/* Reports and repeats rollouts, which register one job in several regions (rollout.c).
 * All functions run on the loop thread. */
#ifndef SERVER_DEPLOYMENT_ROLLOUT_H
#define SERVER_DEPLOYMENT_ROLLOUT_H

#include "store/store.h"

struct server;

/* Returns the status of this region's deployment of a job version; "" if there is nothing
 * to deploy. */
const char *rollout_get_local_status(const struct store *store, const char *ns,
                                     const char *job_id, uint64_t version);
/* Returns a warning about the regions that have not confirmed yet that they have the job,
 * in the arena; "" if there are none. */
const char *rollout_describe_missing(const struct server *server, const char *ns,
                                     const char *id, struct nm_arena *arena);
/* Returns true if this region has had the rollout with this ID, and has deleted it. */
bool rollout_was_deleted(const struct store *store, const char *ns, const char *id);
/* Returns true if `region` has reported that it has purged the newest version. */
bool rollout_is_purged_in(const struct server *server, const char *ns, const char *id,
                          const char *region);

/* Registers the newest version of a job again in regions that lack it. */
void rollout_repeat(struct server *server, const char *ns, const char *id);

#endif

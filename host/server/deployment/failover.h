/* SPDX-License-Identifier: Apache-2.0 */
/* Declares how other parts of the server read the effect of a failover (failover.c). */
#ifndef SERVER_DEPLOYMENT_FAILOVER_H
#define SERVER_DEPLOYMENT_FAILOVER_H

#include "store/store.h"

/* Returns the count of a group of the job, plus the allocations that this region runs for
 * unreachable regions. During a failover, the cost grows with the number of groups. */
int64_t failover_get_count(const struct store *store, const struct nm_job *job,
                           const struct nm_task_group *group);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Completes the changes of nodes that the loss of a leader has interrupted. */
#ifndef SERVER_MISSED_H
#define SERVER_MISSED_H

#include "server/walk.h"

/* Embedded in its owner. A zeroed struct is ready for use. */
struct missed_search {
    struct server *server;
    struct server_walk nodes, purged_nodes, system_jobs;
    struct nm_map *evaluated; /* keys of the jobs that have got an evaluation */
    struct nm_eval_update_request *request; /* not proposed yet, or NULL */
};

/* Starts the search of a new leader. The search continues in later loop iterations. */
void missed_search_start(struct missed_search *search, struct server *server);
/* Stops the search if it runs, and frees its memory. */
void missed_search_stop(struct missed_search *search);
/* Returns true if this terminal allocation, which must have a job, is interrupted
 * sysbatch work that starts again when its node returns. */
bool missed_work_can_resume(const struct store *store, const struct store_alloc *record);

#endif

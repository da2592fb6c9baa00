/* SPDX-License-Identifier: Apache-2.0 */
/* Reports nodes that have no connection to any server. All functions run on the loop. */
#ifndef SERVER_HEALTH_ABSENCE_H
#define SERVER_HEALTH_ABSENCE_H

#include "server/server.h"

struct absences;

enum node_presence {
    NODE_PRESENT,
    NODE_ABSENT,  /* no server has a connection to it, but its tasks can still run */
    NODE_OVERDUE, /* absent, and would be lost without the failover TTL of heartbeats */
    NODE_LOST,    /* its heartbeats have expired, or it was purged */
};

/* `changed` is called when a node becomes absent or overdue, or is found again. */
struct absences *absences_new(struct server *server,
                              void (*changed)(struct server *, const char *node_id));
void absences_free(struct absences *absences);
/* Schedules a search for the connection of a node. */
void absences_suspect_node(struct absences *absences, const char *node_id);
/* Examines a node that has changed, or that a new leader visits. Only the leader calls
 * this function. */
void absences_visit_node(struct absences *absences, const struct nm_node *node,
                         bool is_new_leader);
enum node_presence absences_get_presence(const struct absences *absences,
                                         const char *node_id);
/* Returns true if the node is present, and a new leader has also found it. `was_visited`
 * says that this leader has visited all nodes. */
bool absences_confirm_node(const struct absences *absences, const char *node_id,
                           bool was_visited);
/* Returns true while a new leader has nodes that it has neither found nor missed. These
 * nodes count as present meanwhile. */
bool absences_has_unverified(const struct absences *absences);

#endif

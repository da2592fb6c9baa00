/* SPDX-License-Identifier: Apache-2.0 */
/* Lets plugins of every kind remove the objects of lost nodes. Available since ABI 1.1.
 *
 * An external object is created for an allocation, but exists outside of the node: a pod,
 * a DNS record, a token. A lost node cannot remove its objects, so another agent does:
 *
 *     list_external --> the servers select the abandoned objects --> remove_external
 *
 * The plugin stores the IDs of the node and the allocation with each object, and
 * implements these two functions of struct nomad_plugin. The plugin needs no other state.
 *
 * An object is abandoned if its node is down, disconnected or deleted, and its allocation
 * is stopped or lost. The servers ignore the objects of unknown nodes, which can belong
 * to another cluster. A ready node removes its objects itself.
 *
 * A discovery plugin with NOMAD_ONLY_PASSING and without `login` also loses the objects
 * of a disconnected allocation, if its group has the same services on a connected node.
 * The disconnected node registers its services again when it returns.
 *
 * The leader calls the plugins of the kinds that servers run, such as discovery. Each
 * client calls its other plugins, so several clients can remove an object concurrently.
 * The calls begin within one heartbeat after a loss. The agent repeats them after a
 * failure, and every five minutes. The calls can overlap with all other calls, and have a
 * deadline of 60 seconds.
 *
 * If list_external fails, the host still handles the objects that it has reported. For a
 * list of more than 8 MiB, the host calls it repeatedly, and relies on unique keys. The
 * host ignores an object of more than 1 MiB, or whose IDs together exceed 128 bytes.
 *
 * If a driver has NOMAD_RUNS_ELSEWHERE, the client starts a replacement only after these
 * calls have succeeded. If remove_external returns before the previous task has
 * terminated, the driver must wait for this task in its function `start`. */
#ifndef NOMAD_EXTERNAL_H
#define NOMAD_EXTERNAL_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

/* Receives the external objects of all nodes. The host owns the list, which is valid
 * until list_external returns. */
struct nomad_external_list {
    uint32_t size; /* Size of this struct in the host, in bytes. */
    void *ref;     /* First argument of the following functions. */
    /* Reports one object, and copies the arguments. `key` identifies the object for
     * remove_external. The key must not match a later object with the same name, and must
     * not contain a secret. If `alloc_id` is "", the object belongs to the node itself,
     * and is abandoned when the node is down or deleted. */
    void (*add)(void *ref, const char *node_id, const char *alloc_id, const char *key);
    /* Reports one object that belongs to a job, and copies the arguments. `node_id` is
     * the last node that has written the object. The object is abandoned when its job is
     * stopped or purged, or is a dead batch job.
     *
     * Clients request these objects from drivers with NOMAD_RUNS_ELSEWHERE, after an
     * allocation has terminated and every five minutes. In these calls, the host ignores
     * `add`. In all other calls, this member is NULL. */
    void (*add_for_job)(void *ref, const char *node_id, const char *ns,
                        const char *job_id, const char *key);
};

#ifdef __cplusplus
}
#endif

#endif

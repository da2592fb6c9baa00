/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks blocked evaluations, which wait for capacity, and unblocks them when capacity
 * becomes free. Used on the leader only; holds references to the evaluations.
 *
 * Rules (docs/internals/servers.md, "Blocked evaluations")
 *
 * [K1] There is one blocked evaluation for each (namespace, job): the one with the higher
 * max(CreateIndex, SnapshotIndex), or the later arrival if both are equal. The other one
 * is a duplicate, which the leader cancels.
 *
 * [K2] "captured": the computed node classes that fit are known. "escaped": the job
 * depends on attributes that are unique to a node, so any change may help. Evaluations of
 * system jobs are stored by node.
 *
 * [K3] A change of a node class unblocks all escaped evaluations, and those captured
 * evaluations whose class eligibility table marks the class as eligible or does not
 * contain it. A quota change unblocks the evaluations that wait for that quota. A node
 * change unblocks the node's system evaluations. A change of a resource, such as a
 * volume, unblocks the escaped evaluations that lack it. An evaluation that failed
 * because of a volume names it in its reasons, and is unblocked when that volume changes
 * (Nomad lets it wait for some other change).
 *
 * [K4] Capacity that became free between the snapshot of an evaluation and its blocking
 * is remembered per class, quota and resource, so that no evaluation misses it.
 *
 * [K5] Evaluations that were blocked after too many plan attempts are unblocked every
 * minute.
 *
 * [K6] (not in Nomad) Free capacity is compared with the blocked evaluations in loop
 * iterations of its own, at most every 100 ms, and less often if many are waiting. So a
 * thousand tasks that end together unblock a waiting job once, and retries take at most a
 * quarter of the loop's time.
 *
 * [K7] An evaluation is also retried when so many nodes have left that a cause of its
 * failure can have ended. Sysbatch work is retried when its own node leaves.
 *
 * [K8] If evaluations only wait for another resource than before, a fixed number of them
 * is stored in each interval. The others are outdated, and are retried in later ones.
 *
 * All functions run on the loop; the time comes from `env`. */
#ifndef NM_BLOCKED_H
#define NM_BLOCKED_H

#include "base/base.h"
#include "base/env.h"
#include "model/model.h"

struct blocked_evals;

struct blocked_options {
    /* Returns an evaluation to the broker. `token` identifies the delivery during which
     * the evaluation was blocked again, or is NULL. `eval` and `token` are borrowed. */
    void (*unblock)(void *arg, const struct nm_eval *eval, const char *token);
    /* Reports that there are duplicates to cancel. */
    void (*on_duplicate)(void *arg);
    void *arg;
    /* Returns true if a retry could end this sysbatch job, or release steps that wait for
     * it, while a node is only ineligible. Then [K7] does not apply. */
    bool (*delays_steps)(void *arg, const struct nm_eval *eval);
};

struct blocked_evals *blocked_new(struct nm_env *env,
                                  const struct blocked_options *options);
void blocked_free(struct blocked_evals *blocked);
/* Enables or disables the tracking of blocked evaluations. Disabling removes all
 * evaluations. */
void blocked_set_enabled(struct blocked_evals *blocked, bool on);

void blocked_block(struct blocked_evals *blocked, const struct nm_eval *eval);
/* Blocks an evaluation again, for a worker that still holds it under `token`. */
void blocked_reblock(struct blocked_evals *blocked, const struct nm_eval *eval,
                     const char *token);
/* Returns true if one more evaluation can be stored now [K8]. Otherwise, the caller
 * blocks it again, and then marks it as outdated. */
bool blocked_take_refresh(struct blocked_evals *blocked);
void blocked_mark_outdated(struct blocked_evals *blocked, const char *eval_id);
/* Removes the blocked evaluations of a job that was registered, changed or stopped. */
void blocked_untrack(struct blocked_evals *blocked, const char *ns, const char *job_id);

void blocked_unblock_class(struct blocked_evals *blocked, const char *computed_class,
                           uint64_t index);
void blocked_unblock_quota(struct blocked_evals *blocked, const char *quota,
                           uint64_t index);
void blocked_unblock_node(struct blocked_evals *blocked, const char *node_id,
                          uint64_t index);
/* Reports that a ready node has left or changed [K7]. */
void blocked_note_departure(struct blocked_evals *blocked, uint64_t index);
/* Reports that a storage volume can take another claim, is new, or has changed. NULL
 * means any volume, because a plugin is healthy again. */
void blocked_unblock_volume(struct blocked_evals *blocked, const char *volume_id,
                            uint64_t index);
/* Unblocks the evaluations that were blocked after too many plan attempts [K5]. Called by
 * the leader's timer. */
void blocked_unblock_failed(struct blocked_evals *blocked);
/* Returns true while a sweep is in progress and may still unblock more evaluations. */
bool blocked_is_sweeping(const struct blocked_evals *blocked);

/* Moves up to `count` duplicates to `out`. The caller owns the references. */
size_t blocked_take_duplicates(struct blocked_evals *blocked, const struct nm_eval **out,
                               size_t count);

struct blocked_stats {
    size_t captured, escaped, system, duplicates;
    size_t quota; /* how many of the evaluations above wait for a quota */
};
void blocked_get_stats(const struct blocked_evals *blocked, struct blocked_stats *ret);

#endif

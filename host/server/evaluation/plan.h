/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a plan as entries of the log.
 *
 * [P1] A plan of up to PLAN_PART allocations is written as one entry, together with its
 * evaluation and the evaluations it created. A larger plan is split into several entries,
 * each of which can be applied within one loop iteration. Stopped allocations come first,
 * so that no node has more than it can hold, and the evaluation comes last.
 *
 * [P2] If the leadership is lost in between, a part of the plan and a pending evaluation
 * remain, and the next leader decides the rest. A stopped allocation that is to be
 * replaced names the evaluation, so that the replacement can be linked to it and inherits
 * the number of attempts and the location of the data (sched_output).
 *
 * [P3] The plan of an all-or-nothing job is always one entry.
 *
 * [P4] Entries of other plans can come between the parts. So the stops of a plan count
 * as begun for other plans only if all of them are in its first part (first_stops of
 * sched_input).
 *
 * [P5] The next leader does not decide again what is already written. So no entry may
 * depend on an evaluation of a later one: the delayed follow-ups are in the first entry,
 * and each entry has evaluations for the jobs that it preempts. */
#ifndef SERVER_EVALUATION_PLAN_H
#define SERVER_EVALUATION_PLAN_H

#include "server/internal.h"

#define PLAN_PART 24u

/* Returns the largest number of allocations in one log entry of a plan. */
uint32_t plan_part(const struct server *server);

/* Returns true if other plans see both the allocations that this one stops and those that
 * take their capacity [P4]. */
bool plan_overstates_usage(const struct server *server, const struct nm_plan *plan);

/* Writes a plan, and returns the number of allocations that it places or updates. `done`
 * is called once, in a later loop iteration. Until then the objects in `out` and `evals`
 * (the evaluation's new version and the evaluations it created) must not be freed.
 * took_ns is the duration of the decision; each new allocation stores its share. */
size_t plan_write(struct server *server, struct nm_arena *arena,
                  const struct sched_output *out, const nm_list *evals, int64_t took_ns,
                  server_propose_cb *done, void *arg);

#endif

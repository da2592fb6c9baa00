/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the instances of each service that pass their checks, in all catalogs. Only the
 * leader has this index, and only after a job has needed it. All functions run on the
 * loop. */
#ifndef SERVER_HEALTH_PASSING_H
#define SERVER_HEALTH_PASSING_H

#include "server/health/absence.h"

struct passing_index;

/* Starts to read all allocations, which can take several loop iterations. */
struct passing_index *passing_new(struct server *server, const struct absences *absences);
void passing_free(struct passing_index *index); /* NULL is allowed */
bool passing_is_ready(const struct passing_index *index);
/* Reads an allocation again in a later loop iteration. Call this function if the
 * allocation, its services or the presence of its node change. `index` can be NULL. */
void passing_touch_alloc(struct passing_index *index, const char *alloc_id);
/* Returns the best state (model/service_fault.h) of the instances on present nodes, in
 * the namespace of the job. */
const char *passing_get_state(const struct passing_index *index, const struct nm_job *job,
                              const char *provider, const char *name);
/* Returns true if the namespace has an instance whose name only its node knows. */
bool passing_has_unnamed(const struct passing_index *index, const char *namespace,
                         const char *provider);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* The resources that an allocation or a group needs. Tasks with different lifecycle hooks
 * do not all run at the same time, so this is the maximum over the phases of the
 * allocation. Pure functions. */
#ifndef JOBSPEC_NEEDS_H
#define JOBSPEC_NEEDS_H

#include "model/model.h"

/* These two functions return true if the status is terminal: the servers have stopped the
 * allocation (desired status), or it has terminated on its node (client status). */
static inline bool desired_status_is_terminal(const char *desired)
{
    return nm_state_is(desired, NM_DESIRED_STOP) ||
           nm_state_is(desired, NM_DESIRED_EVICT);
}
static inline bool client_status_is_terminal(const char *client)
{
    return nm_state_is(client, NM_ALLOC_COMPLETE) ||
           nm_state_is(client, NM_ALLOC_FAILED) || nm_state_is(client, NM_ALLOC_LOST);
}

/* Returns true if the client has stopped an allocation at its max_run_duration. The
 * status is then "complete", as in Nomad, so only the description shows the cause. */
static inline bool client_description_is_timeout(const char *description)
{
    return nm_streq(description, "allocation exceeded max_run_duration");
}

/* Returns the job's group of this name, or NULL if it has none or `job` is NULL. */
const struct nm_task_group *rules_group(const struct nm_job *job, const char *name);

/* cpu in MHz, others in MiB; `cores` is the number of reserved cores (groups only). */
struct resource_amounts {
    int64_t cpu, memory, memory_max, disk;
    int64_t cores, secrets;
};

/* Tasks that run before or after the main tasks use the resources of the main tasks. */
enum res_phase { RES_PHASE_BEFORE, RES_PHASE_MAIN, RES_PHASE_AFTER, RES_PHASE_ALL };
/* Returns when a task runs. `lifecycle` can be NULL. */
enum res_phase res_get_phase(const struct nm_task_lifecycle_config *lifecycle);

struct resource_amounts res_of_allocated(const struct nm_allocated_resources *resources);
struct resource_amounts res_of_alloc(const struct nm_alloc *alloc);
/* Returns the resources that a group requests. */
struct resource_amounts res_of_group(const struct nm_task_group *tg, bool oversubscribe);

static inline int64_t group_disk(const struct nm_task_group *tg)
{
    return tg->ephemeral_disk ? tg->ephemeral_disk->size_mb : 0;
}

static inline void res_add(struct resource_amounts *to,
                           const struct resource_amounts *amounts)
{
    to->cpu += amounts->cpu;
    to->memory += amounts->memory;
    to->memory_max += amounts->memory_max;
    to->disk += amounts->disk;
    to->cores += amounts->cores;
    to->secrets += amounts->secrets;
}

#endif

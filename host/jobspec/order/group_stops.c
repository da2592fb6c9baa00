/* SPDX-License-Identifier: Apache-2.0 */
/* Records which version of a job has last stopped each group. No admission examines an
 * earlier version again, so the instances of the group must not return with it. */
#include "jobspec/internal.h"

void jobspec_record_group_stops(struct nm_job *job, const struct nm_job *old)
{
    _cleanup_(nm_places_done) struct nm_places wanted = { 0 }, earlier = { 0 };
    struct nm_arena *arena = nm_arena_of(job);

    job->group_stops = (nm_list){ 0 };
    if (!old || job->stop)
        return;
    for (uint32_t i = 0; !old->stop && i < old->task_groups.n; i++) {
        const struct nm_task_group *group = old->task_groups.v[i];

        /* Batch work keeps its results through the count 0. */
        if (group->count || jobspec_has_failover(old) ||
            nm_has_suffix(nm_s(old->type), "batch"))
            nm_places_insert(&wanted, group->name);
    }
    for (uint32_t i = 0; i < old->group_stops.n; i++)
        nm_places_put(&earlier, NM_AT(nm_group_stop, old->group_stops, i)->group, i);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const char *name = NM_AT(nm_task_group, job->task_groups, i)->name;
        uint32_t at = nm_places_get(&earlier, name);
        uint64_t version =
            at == NM_NOWHERE ? 0 : NM_AT(nm_group_stop, old->group_stops, at)->version;
        struct nm_group_stop *stop;

        if (nm_places_get(&wanted, name) == NM_NOWHERE)
            version = old->version;
        if (!version) /* No allocation is older than version 0. */
            continue;
        stop = NM_NEW(arena, nm_group_stop);
        stop->group = name;
        stop->version = version;
        nm_list_push(arena, &job->group_stops, stop);
    }
}

bool jobspec_group_was_stopped(const struct nm_job *job, const char *group,
                               uint64_t version)
{
    for (uint32_t i = 0; i < job->group_stops.n; i++) {
        const struct nm_group_stop *stop = job->group_stops.v[i];

        if (stop->version > version && nm_streq(stop->group, group))
            return true;
    }
    return false;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which service instances count, both for DNS and for the health of jobs. */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"
#include "server/health/verdict.h"

#define ID_COMPARED_BYTES_MAX 512 /* Clients truncate very long names of owners. */
#define IDS_COMPARED_MAX 32       /* If more have the same prefix, one can match. */

/* Returns the text after `part` and a dash, or NULL if `id` is NULL or lacks them. */
static const char *service_id_skip(const char *id, const char *part)
{
    size_t length = id ? strlen(part) : 0;

    /* nm_has_prefix() is too slow for each pair of an instance and a task. */
    if (!id || strncmp(id, part, length) != 0)
        return NULL;
    id += length;
    return *id == '-' ? id + 1 : NULL;
}

/* Only the ID names the task. Names can contain dashes, so several owners can match. */
bool health_instance_outlives_task(const struct nm_service_registration *service,
                                   const struct nm_alloc *alloc)
{
    const char *owner =
        service_id_skip(service_id_skip(service->id, "_nomad-task"), alloc->id);
    bool has_task = false;

    if (service->modify_index > alloc->modify_index ||
        service_id_skip(service_id_skip(owner, "group"), alloc->task_group))
        return false;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];
        const char *rest = service_id_skip(owner, alloc->task_states.k[i]);

        if (!task || !service_id_skip(rest, service->service_name))
            continue;
        if (nm_state_is(task->state, NM_TASK_RUNNING) &&
            jobspec_task_events_find_overdue_exit(&task->events) < 0)
            return false;
        has_task = true;
    }
    return has_task;
}

/* Only the node knows the values of variables, so only the text before the first and
 * after the last one is compared. */
bool health_instance_exists(const struct store *store, const struct nm_alloc *alloc,
                            const struct nm_task *task, const struct nm_service *service,
                            bool (*counts)(const struct nm_service_registration *))
{
    _cleanup_free_ char *id = nm_asprintf(
        "_nomad-task-%s-%s%s-%s-%s", alloc->id, task ? "" : "group-",
        task ? task->name : alloc->task_group, service->name, nm_s(service->port_label));
    size_t length = NM_MIN(strcspn(id, "$"), ID_COMPARED_BYTES_MAX);
    size_t tail_length = strlen(service->name) + 1 + strlen(nm_s(service->port_label));
    const char *brace = strrchr(id + strlen(id) - tail_length, '}');
    const char *suffix = brace && brace > id + length ? brace + 1 : "";
    const struct nm_service_registration *instance;
    struct store_iter instances;

    if (!id[length]) {
        instance = store_service(store, alloc->namespace, id);
        return instance && (!counts || counts(instance));
    }
    id[length] = '\0';
    instances = store_scan(store, STORE_BY_SERVICES, 1, alloc->namespace, NULL, id);
    for (int i = 0; (instance = store_next(&instances)) != NULL; i++)
        if (i == IDS_COMPARED_MAX ||
            (nm_has_suffix(instance->id, suffix) && (!counts || counts(instance))))
            return true;
    return false;
}

bool health_instance_is_passing(const struct store *store,
                                const struct nm_service_registration *service)
{
    const struct nm_alloc *alloc =
        service->unhealthy ? NULL : store_alloc(store, service->alloc_id);

    return alloc && nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) &&
           !health_instance_outlives_task(service, alloc);
}

bool health_alloc_follows_crash_loop(const struct store *store,
                                     const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous;

    if (!alloc->reschedule_tracker || alloc->reschedule_tracker->events.n < 2)
        return false;
    previous = store_alloc(store, nm_s(alloc->previous_allocation));
    for (uint32_t i = 0; previous && i < previous->task_states.n; i++) {
        const struct nm_task_state *task = previous->task_states.v[i];

        /* A node reports these times; their halves cannot overflow. */
        if (task && task->failed && !nm_time_is_zero(task->started_at) &&
            !nm_time_is_zero(task->finished_at) &&
            nm_time_to_ns(task->finished_at) / 2 - nm_time_to_ns(task->started_at) / 2 <
                JOBSPEC_RESTART_WORKING_NS / 2)
            return true;
    }
    return false;
}

/* `unready` has many causes, and the events outlast a recovery. The age of the run tells
 * them apart, as far as the clock of the node is right. */
bool health_instance_is_in_crash_loop(const struct store *store,
                                      const struct nm_service_registration *service,
                                      int64_t now_ns)
{
    const struct nm_alloc *alloc = store_alloc(store, service->alloc_id);
    bool is_inherited = alloc && health_alloc_follows_crash_loop(store, alloc);
    const struct nm_task_group *group =
        alloc && (alloc->unready || is_inherited) && alloc->job
            ? sched_group(alloc->job, alloc->task_group)
            : NULL;
    const char *owner =
        service_id_skip(service_id_skip(service->id, "_nomad-task"), service->alloc_id);

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *spec = group->tasks.v[i];
        const struct nm_task_state *task = nm_dict_get(&alloc->task_states, spec->name);

        if (!task || nm_state_is(task->state, NM_TASK_DEAD) ||
            (spec->lifecycle && !service_id_skip(owner, spec->name)))
            continue;
        if ((!nm_state_is(task->state, NM_TASK_RUNNING) ||
             nm_time_to_ns(task->started_at) > now_ns - JOBSPEC_RESTART_WORKING_NS) &&
            (task->restarts ? jobspec_task_is_in_crash_loop(&task->events, task->restarts)
                            : is_inherited))
            return true;
    }
    return false;
}

bool health_instance_can_be_passing(const struct store *store,
                                    const struct nm_service_registration *service)
{
    const struct nm_alloc *alloc = store_alloc(store, service->alloc_id);

    if (!alloc || !nm_state_is(alloc->client_status, NM_ALLOC_UNKNOWN))
        return health_instance_is_passing(store, service);
    if (service->unhealthy || !nm_state_is(alloc->desired_status, NM_DESIRED_RUN))
        return false;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];

        if (task && nm_state_is(task->state, NM_TASK_RUNNING))
            return !health_instance_outlives_task(service, alloc);
    }
    return false;
}

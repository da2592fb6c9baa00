/* SPDX-License-Identifier: Apache-2.0 */
/* Finds a changed service that no node can register.
 *
 * A change of a service updates all allocations in place, without a canary or a check by
 * their nodes. They would remove the working instances, and register no new ones. */
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"

struct service_search {
    const struct store *store;
    struct nm_arena *arena;
    const struct nm_job *job;
    const struct nm_task_group *group;
    const struct nm_task *task; /* NULL for the services of the group */
    unsigned pool_scans;
    uint64_t comparisons;
    uint32_t service_count; /* of `group`, as far as it was examined */
};

/* The search runs on the loop, and the caller chooses the job. It ends at these limits,
 * and then accepts the job. */
#define COMPARISONS_MAX 100000
#define VARIABLE_BYTES_MAX 128
#define POOL_SCANS_MAX 8
#define REFERENCES_MAX 8
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"

static bool meta_has_variable(const nomad_map *meta, const char *name)
{
    /* The environment also has each key in capitals, and replaces other characters. */
    for (uint32_t i = 0; i < meta->n; i++)
        if (strnlen(meta->k[i], VARIABLE_BYTES_MAX) == strlen(name) &&
            (nm_strcaseeq(meta->k[i], name) ||
             meta->k[i][strspn(meta->k[i], NAME_CHARACTERS)]))
            return true;
    return false;
}

static bool task_can_define(const struct nm_task *task, const char *variable)
{
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (NM_AT(nm_template, task->templates, i)->envvars)
            return true;
    return nm_map_value(&task->env, variable) ||
           meta_has_variable(&task->meta, variable + strlen("NOMAD_META_"));
}

static bool variable_is_undefined(struct service_search *search, const char *name)
{
    const struct nm_task *task = search->task;

    search->comparisons += search->job->meta.n + search->group->meta.n;
    if (task)
        search->comparisons += task->meta.n + task->env.n + task->templates.n;
    if (search->comparisons > COMPARISONS_MAX || strlen(name) >= VARIABLE_BYTES_MAX)
        return false;
    if (nm_has_prefix(name, "attr."))
        return search->pool_scans++ < POOL_SCANS_MAX &&
               job_pool_lacks_attribute(search->store, search->job->node_pool,
                                        name + strlen("attr."));
    if (!nm_has_prefix(name, "NOMAD_META_") || search->job->parameterized_job ||
        meta_has_variable(&search->job->meta, name + strlen("NOMAD_META_")) ||
        meta_has_variable(&search->group->meta, name + strlen("NOMAD_META_")))
        return false;
    return !task || !task_can_define(task, name);
}

static bool check_needs_own_address(const struct nm_service_check *check)
{
    return !nm_streq(check->type, "script") && !nm_streq(check->type, "command") &&
           nm_has_prefix(nm_s(check->address_mode), "alloc");
}

static bool service_needs_own_address(const struct nm_service *service)
{
    for (uint32_t i = 0; i < service->checks.n; i++)
        if (check_needs_own_address(service->checks.v[i]))
            return true;
    return nm_has_prefix(nm_s(service->address_mode), "alloc");
}

/* Returns the reason why the service cannot be registered, or NULL. */
static const char *service_find_fault(struct service_search *search,
                                      const struct nm_service *service)
{
    const struct nm_network_resource *network =
        search->group->networks.n ? search->group->networks.v[0] : NULL;
    const char *texts[] = { nm_s(service->name), nm_s(service->address) };

    if (service_needs_own_address(service) &&
        (!network || nm_empty(network->mode) || nm_streq(network->mode, "host")))
        return "in the network of the node, an allocation has no address of its own; "
               "remove address_mode";
    for (size_t i = 0; i < NM_COUNT(texts); i++) {
        const char *at = texts[i];

        /* One text cannot make the search long. */
        for (int count = 0; count < REFERENCES_MAX && (at = strstr(at, "${")); count++) {
            const char *name =
                nm_arena_strn(search->arena, at + 2, strcspn(at + 2, "}$"));

            at += 2 + strlen(name);
            if (*at == '}' && variable_is_undefined(search, name))
                return nm_arena_printf(
                    search->arena,
                    "no node defines the variable ${%.128s}; correct its name", name);
        }
    }
    return NULL;
}

static const char *services_find_fault(struct service_search *search,
                                       const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        const char *fault;

        search->service_count++;
        search->comparisons += 1 + service->checks.n;
        if (search->comparisons > COMPARISONS_MAX)
            break;
        fault = service_find_fault(search, service);
        if (fault)
            return nm_arena_printf(
                search->arena,
                "the service \"%.64s\" of group \"%.64s\" cannot be registered: %s",
                nm_s(service->name), search->group->name, fault);
    }
    return NULL;
}

static const char *group_find_fault(struct service_search *search,
                                    const struct nm_task_group *group)
{
    const char *fault;

    search->group = group;
    search->task = NULL;
    search->service_count = 0;
    search->comparisons += group->tasks.n;
    fault = services_find_fault(search, &group->services);
    for (uint32_t i = 0; !fault && i < group->tasks.n; i++) {
        search->task = group->tasks.v[i];
        fault = services_find_fault(search, &search->task->services);
    }
    return fault;
}

/* Skips a group whose stored version has no services or such a fault, too. */
const char *job_find_broken_service(struct endpoint_call *call, const struct nm_job *old,
                                    const struct nm_job *job)
{
    struct service_search search = { .store = endpoint_store(call),
                                     .arena = call->arena,
                                     .job = job };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        const struct nm_task_group *was = sched_group(old, group->name);
        struct service_search earlier = { .store = search.store,
                                          .arena = search.arena,
                                          .job = old };
        const char *fault;

        search.comparisons += old->task_groups.n;
        if (search.comparisons > COMPARISONS_MAX)
            break;
        if (!was || !group->count ||
            (group->update && !jobspec_group_prefetches(job, group)))
            continue;
        fault = group_find_fault(&search, group);
        if (!fault)
            continue;
        if (!group_find_fault(&earlier, was) && earlier.service_count)
            return fault;
        search.comparisons += earlier.comparisons;
        search.pool_scans += earlier.pool_scans;
    }
    return NULL;
}

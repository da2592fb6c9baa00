/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a registration with the job of its allocation: see declared_service.h. */
#include "endpoints/node/declared_service.h"

#include "endpoints/internal.h"
#include "jobspec/jobspec.h"

/* Returns true if a node can have made the registration from this service. `group` is
 * NULL for the service of a task, which takes part in no ingress. */
static bool service_explains(const struct nm_service *service,
                             const struct nm_task_group *group,
                             const struct nm_service_registration *registration)
{
    const struct nm_ingress_instance *ingress = registration->ingress;

    if (!jobspec_service_name_fits(nm_s(service->name), registration->service_name) ||
        (registration->proxy && !jobspec_service_is_in_own_mesh(service)))
        return false;
    if (nm_empty(registration->ingress_role))
        return true;
    if (!nm_streq(registration->ingress_role, NM_INGRESS_BACKEND))
        return group && jobspec_group_find_ingress_plugin(group);
    if (!group || !ingress || ingress->rules.n != service->ingress.n)
        return false;
    for (uint32_t i = 0; i < service->ingress.n; i++)
        if (!nm_equal(&nm_ingress_schema, service->ingress.v[i], ingress->rules.v[i]))
            return false;
    return true;
}

bool alloc_declares_service(const struct nm_alloc *alloc,
                            const struct nm_service_registration *registration)
{
    const struct nm_task_group *group =
        alloc && alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    for (uint32_t i = 0; group && i < group->services.n; i++)
        if (service_explains(group->services.v[i], group, registration))
            return true;
    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const nm_list *services = &NM_AT(nm_task, group->tasks, i)->services;

        for (uint32_t k = 0; k < services->n; k++)
            if (service_explains(services->v[k], NULL, registration))
                return true;
    }
    return false;
}

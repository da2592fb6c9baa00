/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the blocks ingress and ingress_plugin. The servers check separately whether
 * the namespace owns the host names (endpoints/job/job_ingress.c). */
#include "common/text/task_user.h"
#include "jobspec/validate/validate.h"

#define PORT_MAX 65535

/* ---- services ---------------------------------------------------------------------- */
static bool service_uses_alloc_address(const struct nm_service *service)
{
    return ONE_OF(nm_s(service->address_mode), "alloc", "alloc_ipv6");
}

/* Returns true if the service points to a port of its own allocation. Otherwise a job
 * could publish any address that the proxy reaches, such as a cloud's metadata service.
 */
static bool service_has_own_port(const struct nm_service *service)
{
    int64_t number;

    if (!nm_empty(service->address) || nm_empty(service->port_label) ||
        strchr(service->port_label, '$'))
        return false;
    return nm_parse_i64(service->port_label, &number) < 0 ||
           service_uses_alloc_address(service);
}

/* The mode "bridge" does not count. By default, all nodes use the same addresses for it,
 * so a proxy on another node would send the requests to an allocation of any job. */
static bool group_has_plugin_network(const struct nm_task_group *tg)
{
    const char *mode =
        tg->networks.n ? nm_s(NM_AT(nm_network_resource, tg->networks, 0)->mode) : "";

    return strchr(mode, '/') != NULL;
}

static bool networks_have_static_port(const nm_list *networks, const char *label)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *network = networks->v[i];

        for (uint32_t k = 0; k < network->reserved_ports.n; k++)
            if (nm_streq(NM_AT(nm_port, network->reserved_ports, k)->label, label))
                return true;
    }
    return false;
}

bool jobspec_group_has_static_port(const struct nm_task_group *tg, const char *label)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_resources *resources = NM_AT(nm_task, tg->tasks, i)->resources;

        if (resources && networks_have_static_port(&resources->networks, label))
            return true;
    }
    return networks_have_static_port(&tg->networks, label);
}

static const char *service_find_address_fault(const struct nm_task_group *tg,
                                              const struct nm_service *service)
{
    if (!service_has_own_port(service))
        return "the service must use a port of its group; set port to the label of this "
               "port, and remove address";
    if (service_uses_alloc_address(service) && !group_has_plugin_network(tg))
        return "the group has no address that is unique in the cluster; remove "
               "address_mode, and set port to the label of a dynamic port";
    if (!service_uses_alloc_address(service) &&
        jobspec_group_has_static_port(tg, service->port_label))
        return "the port is static, so another program of the node could get the "
               "requests; remove static and listen on $NOMAD_PORT_<label>, or keep the "
               "program's port with mode = \"bridge\" and to = <port>";
    return NULL;
}

bool jobspec_group_owns_ingress_addresses(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];

        if (service->ingress.n && service_find_address_fault(group, service))
            return false;
    }
    return true;
}

static const char *service_find_ingress_fault(const struct nm_task_group *tg,
                                              const struct nm_service *service,
                                              struct nm_arena *arena)
{
    const char *address_fault = service_find_address_fault(tg, service);

    if (!nm_streq(service->provider, "nomad"))
        return "only services with the provider nomad can have this block; write "
               "provider = \"nomad\"";
    if (service->connect)
        return "the ingress proxy is not part of the service mesh; put the ingress block "
               "into a second service without connect";
    if (address_fault)
        return address_fault;
    return jobspec_ingress_find_fault(&service->ingress, arena);
}

static void group_ingress_validate(const struct nm_task_group *tg,
                                   struct validation_faults *faults)
{
    for (uint32_t i = 0; i < tg->services.n && !faults_are_full(faults); i++) {
        const struct nm_service *service = tg->services.v[i];
        const char *fault = service->ingress.n
                                ? service_find_ingress_fault(tg, service, faults->arena)
                                : NULL;

        if (fault)
            faults_add(faults, "Group %s, service %s, ingress: %s",
                       nm_quoted(faults->arena, tg->name),
                       nm_quoted(faults->arena, service->name), fault);
    }
}

/* ---- proxies ----------------------------------------------------------------------- */
static bool user_can_be_root(const char *text)
{
    struct task_user user;

    return !task_user_parse(nm_s(text), &user) || (user.is_number && user.uid <= 0) ||
           nm_streq(user.name, "root") || strchr(user.name, '$');
}

static bool group_registers_port(const struct nm_task_group *tg, const char *label)
{
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = tg->services.v[i];

        if (nm_streq(service->provider, "nomad") &&
            nm_streq(service->port_label, label) && !service->ingress.n)
            return true;
    }
    return false;
}

static const char *task_find_plugin_fault(const struct nm_task_group *tg,
                                          const struct nm_task *task,
                                          struct nm_arena *arena)
{
    const struct nm_ingress_plugin *plugin = task->ingress_plugin;

    if (!jobspec_name_is_valid(nm_s(plugin->type), "-_"))
        return nm_arena_printf(
            arena, "the type %s is not valid; write the name of a proxy plugin",
            nm_quoted(arena, nm_s(plugin->type)));
    if (plugin != jobspec_group_find_ingress_plugin(tg))
        return "a group can have one proxy; move this task to another group";
    if (user_can_be_root(task->user))
        return "the proxy must not run as root, and its keys need an owner; write in the "
               "task for example user = \"65532:65532\"";
    if (plugin->public_http_port < 0 || plugin->public_http_port > PORT_MAX ||
        plugin->public_https_port < 0 || plugin->public_https_port > PORT_MAX)
        return "public_http_port and public_https_port must be between 1 and 65535";
    if (!group_registers_port(tg, "http") || !group_registers_port(tg, "https"))
        return "the group needs ports with the labels http and https, and for each of "
               "them a service with provider = \"nomad\"";
    return NULL;
}

static void task_ingress_validate(const struct nm_task_group *tg,
                                  const struct nm_task *task,
                                  struct validation_faults *faults)
{
    const char *fault =
        task->ingress_plugin ? task_find_plugin_fault(tg, task, faults->arena) : NULL;

    if (fault)
        faults_add(faults, "Group %s, task %s, ingress_plugin: %s",
                   nm_quoted(faults->arena, tg->name),
                   nm_quoted(faults->arena, task->name), fault);
    for (uint32_t i = 0; i < task->services.n && !faults_are_full(faults); i++)
        if (NM_AT(nm_service, task->services, i)->ingress.n)
            faults_add(faults,
                       "Group %s, task %s, ingress: only services of a group can have "
                       "this block; move the service to the group",
                       nm_quoted(faults->arena, tg->name),
                       nm_quoted(faults->arena, task->name));
}

void job_ingress_validate(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];

        group_ingress_validate(tg, faults);
        for (uint32_t k = 0; k < tg->tasks.n && !faults_are_full(faults); k++)
            task_ingress_validate(tg, tg->tasks.v[k], faults);
    }
}

/* ---- settings with which updates lose requests ------------------------------------- */
static bool group_update_stops_all(const struct nm_task_group *tg)
{
    const struct nm_update_strategy *strategy = tg->update;

    return !strategy || strategy->max_parallel <= 0 ||
           (!strategy->canary && strategy->max_parallel >= tg->count);
}

void job_add_ingress_warnings(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n && !faults_are_full(faults); i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];

        if (nm_streq(job->type, "service") && tg->count && group_update_stops_all(tg) &&
            jobspec_group_has_ingress_rules(tg))
            faults_add(faults,
                       "Group %s has an ingress, and an update stops all its instances "
                       "at once, so requests fail meanwhile. Raise count, or write in "
                       "the update block: canary = 1 and auto_promote = true",
                       nm_quoted(faults->arena, tg->name));
    }
}

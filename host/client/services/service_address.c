/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the address of a service (docs/reference/JOB.md), by address_mode:
 *
 *   host     the node's address, and the port with this label
 *   driver   the address that the driver gave to the task, and the port inside it
 *   alloc    the address of the group's network, and the port inside it
 *   auto     "driver" if the driver requests it, otherwise "host"
 *
 * The port of a service is a port label. If no port has this label, it can be a port
 * number.
 *
 * A task that runs on another machine (NOMAD_RUNS_ELSEWHERE) uses neither the node's
 * address nor its ports. Services of its group, and checks, use the task's address, which
 * exists only while the task runs. */
#include "client/services/services.h"
#include "client/task/task.h"
#include "client/task/task_run.h"

/* For each unknown variable, the prediction reads all templates of the task. */
#define PREDICTED_VARIABLES_MAX 16
#define VARIABLE_BYTES_MAX 128u

bool service_task_is_elsewhere(const struct task_runner *task)
{
    return task_get_driver_traits(task) & DRIVER_LOCATES_TASKS;
}

/* Returns false for a dead task and for a poststop task. */
static bool task_can_serve(const struct task_runner *task)
{
    const struct nm_task_lifecycle_config *config = task->task->lifecycle;

    return !task_runner_is_dead(task) && !(config && nm_streq(config->hook, "poststop"));
}

/* Where the task of a service runs. */
enum place { PLACE_HERE, PLACE_ELSEWHERE, PLACE_UNKNOWN };

/* Finds the task that provides a group's service: the task that the service names, or the
 * task whose driver reports the port. Returns PLACE_UNKNOWN if the task is not running at
 * the moment. */
static enum place service_find_group_task(const struct client_services *services,
                                          const char *name, const char *label,
                                          const struct task_runner **ret)
{
    const struct task_runner *first = NULL;
    bool here = false, unknown = false, elsewhere = false;

    for (size_t i = 0; i < services->alloc->tasks_n; i++) {
        const struct task_runner *task = services->alloc->tasks[i];

        if (!nm_empty(name) && !nm_streq(name, task->task->name))
            continue;
        if (!service_task_is_elsewhere(task)) {
            here = true;
            continue;
        }
        elsewhere = true;
        if (!task_can_serve(task))
            continue;
        unknown |= !task->is_located;
        first = first ? first : task;
        if (task->is_located && nm_map_value(&task->network.ports, label)) {
            *ret = task;
            return PLACE_ELSEWHERE;
        }
    }
    if (!elsewhere || (here && !unknown))
        return PLACE_HERE;
    *ret = first;
    return unknown || !first ? PLACE_UNKNOWN : PLACE_ELSEWHERE;
}

static enum place service_find_task(const struct client_services *services,
                                    const struct nm_service *service, const char *label,
                                    const struct task_runner **ret)
{
    *ret = services->task;
    if (!services->task)
        return service_find_group_task(services, service->task_name, label, ret);
    return service_task_is_elsewhere(services->task) ? PLACE_ELSEWHERE : PLACE_HERE;
}

bool service_is_elsewhere(const struct client_services *services,
                          const struct nm_service *service)
{
    const struct task_runner *task;

    return service_find_task(services, service, service->port_label, &task) != PLACE_HERE;
}

/* Finds a port in the task's own network block. *ret_ip is the address of this network.
 */
static const struct nm_port *port_find_own(const struct client_services *services,
                                           const char *label, const char **ret_ip)
{
    const struct nm_allocated_task_resources *resources =
        services->task ? task_runner_resources(services->task) : NULL;

    for (uint32_t i = 0; resources && i < resources->networks.n; i++) {
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, resources->networks, i);
        const nm_list *lists[] = { &network->reserved_ports, &network->dynamic_ports };

        *ret_ip = network->ip;
        for (size_t k = 0; k < NM_COUNT(lists); k++)
            for (uint32_t m = 0; m < lists[k]->n; m++)
                if (nm_streq(NM_AT(nm_port, *lists[k], m)->label, label))
                    return NM_AT(nm_port, *lists[k], m);
    }
    return NULL;
}

static const char *alloc_network_ip(const struct alloc_runner *alloc)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;

    if (!resources || !resources->shared || resources->shared->networks.n == 0)
        return "";
    return NM_AT(nm_network_resource, resources->shared->networks, 0)->ip;
}

static int port_fail_unknown(const char *label, struct nm_error *reterr)
{
    return nm_fail(reterr, NM_EINVALID, "invalid port \"%s\": port label not found",
                   label);
}

static int service_host_address(const struct client_services *services, const char *label,
                                const char **ret_ip, int64_t *ret_port,
                                struct nm_error *reterr)
{
    const struct nm_allocated_port_mapping *mapping =
        alloc_find_port(services->alloc, label);
    const char *ip = "";
    const struct nm_port *own;

    if (mapping) {
        *ret_ip = mapping->host_ip;
        *ret_port = mapping->value;
        return 0;
    }
    own = port_find_own(services, label, &ip);
    *ret_ip = nm_empty(ip) ? alloc_network_ip(services->alloc) : ip;
    if (nm_empty(label))
        return 0;
    if (own) {
        *ret_port = own->value;
        return 0;
    }
    return nm_parse_i64(label, ret_port) < 0 ? port_fail_unknown(label, reterr) : 0;
}

static int service_inside_port(const struct client_services *services,
                               const struct task_runner *task, const char *label,
                               int64_t *ret_port, struct nm_error *reterr)
{
    const struct nm_allocated_port_mapping *mapping =
        alloc_find_port(services->alloc, label);
    const char *mapped =
        task && task->has_network ? nm_map_value(&task->network.ports, label) : NULL;

    if (nm_empty(label))
        return 0;
    if (mapped && nm_parse_i64(mapped, ret_port) == 0)
        return 0;
    if (mapping) {
        *ret_port = mapping->to > 0 ? mapping->to : mapping->value;
        return 0;
    }
    return nm_parse_i64(label, ret_port) < 0 ? port_fail_unknown(label, reterr) : 0;
}

int service_address(const struct client_services *services,
                    const struct nm_service *service, const char *mode, const char *label,
                    const char **ret_ip, int64_t *ret_port, struct nm_error *reterr)
{
    const struct nm_alloc_network_status *net = services->alloc->network;
    bool is_auto = nm_empty(mode) || nm_streq(mode, "auto");
    const struct task_runner *task;

    *ret_ip = "";
    *ret_port = 0;
    if (service_find_task(services, service, label, &task) == PLACE_UNKNOWN && is_auto)
        return nm_fail(reterr, -EAGAIN, "the task is not running");
    if (is_auto)
        mode =
            task && task->has_network && task->network.auto_advertise ? "driver" : "host";
    if (nm_streq(mode, "host")) {
        const struct nm_node *node = services->alloc->client->node.desc;
        int code = service_host_address(services, label, ret_ip, ret_port, reterr);

        /* A group without a network has no address. Other catalogs use their own then. */
        if (node && nm_empty(*ret_ip) && *ret_port &&
            nm_streq(service->provider, "nomad"))
            *ret_ip = nm_s(nm_map_value(&node->attributes, "unique.network.ip-address"));
        return code;
    }
    if (nm_streq(mode, "driver")) {
        if (!task || !task->has_network || nm_empty(task->network.ip))
            return nm_fail(reterr, NM_EINVALID,
                           "cannot use address_mode=\"driver\": no driver "
                           "network exists");
        *ret_ip = task->network.ip;
        return service_inside_port(services, task, label, ret_port, reterr);
    }
    if (net)
        *ret_ip = nm_streq(mode, "alloc_ipv6") || nm_empty(net->address)
                      ? net->address_ipv6
                      : net->address;
    if (nm_empty(*ret_ip))
        return nm_fail(reterr, NM_EINVALID,
                       "cannot use address_mode=\"%s\": no allocation "
                       "network status reported",
                       mode);
    return service_inside_port(services, task, label, ret_port, reterr);
}

/* ---- faults that are certain before the start -------------------------------------- */

bool check_uses_address(const struct nm_service_check *check)
{
    return !nm_streq(check->type, "script") && !nm_streq(check->type, "command");
}

static bool service_needs_own_address(const struct nm_service *service)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check = service->checks.v[i];

        if (check_uses_address(check) &&
            nm_has_prefix(nm_s(check->address_mode), "alloc"))
            return true;
    }
    return nm_has_prefix(nm_s(service->address_mode), "alloc");
}

/* Returns the environment with the variables that the network of the group will add. */
static const struct task_env *services_predict_env(struct alloc_runner *alloc,
                                                   struct task_runner *task,
                                                   bool has_own_network,
                                                   struct nm_arena *arena)
{
    struct nm_alloc_network_status *present = alloc->network;
    const struct task_env *env;

    if (has_own_network && !present) {
        alloc->network = NM_NEW(arena, nm_alloc_network_status);
        alloc->network->address = "192.0.2.1";
        alloc->network->interface_name = "eth0";
    }
    env = task ? task_runner_env(task, arena) : alloc_env(alloc, arena);
    alloc->network = present;
    return env;
}

struct variable_search {
    const struct task_env *env;
    struct task_runner *task; /* NULL for the services of the group */
    task_variable_fn *can_get;
    struct nm_arena *arena;
    size_t budget; /* references that the search can still examine */
};

/* Returns the name in the next reference of a text, or NULL, and advances *text. */
static const char *search_next_name(struct variable_search *search, const char **text)
{
    size_t length;

    if (!search->budget || !(*text = strstr(*text, "${")))
        return NULL;
    search->budget--;
    length = strcspn(*text += 2, "}$");
    return nm_arena_strn(search->arena, *text, NM_MIN(length, VARIABLE_BYTES_MAX));
}

static bool search_can_get(const struct variable_search *search, const char *name)
{
    return search->task && search->can_get(search->task, name);
}

/* Returns a variable of the text that nothing can define, or NULL. The value of a
 * variable can have references, too, but of the later variables only secrets reach them.
 */
static const char *search_find_undefined(struct variable_search *search, const char *text)
{
    for (const char *name; (name = search_next_name(search, &text));) {
        const char *value = task_env_replace(
            search->env, search->arena, nm_arena_printf(search->arena, "${%s}", name));

        if (!strstr(value, "${") || strlen(name) == VARIABLE_BYTES_MAX ||
            search_can_get(search, name))
            continue;
        for (const char *inner; (inner = search_next_name(search, &value));)
            if (!nm_has_prefix(inner, "secret.") || !search_can_get(search, inner))
                return inner;
    }
    return NULL;
}

int services_predict_fault(struct alloc_runner *alloc, struct task_runner *task,
                           task_variable_fn *can_get, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nm_list *services = task ? &task->task->services : &alloc->tg->services;
    const struct nm_network_resource *network =
        alloc->tg->networks.n ? alloc->tg->networks.v[0] : NULL;
    bool has_own_network = network && !nm_empty(network->mode) &&
                           !nm_streq(network->mode, "host") &&
                           !nm_streq(network->mode, "none");
    struct variable_search search = {
        .env = services->n ? services_predict_env(alloc, task, has_own_network, arena)
                           : NULL,
        .task = task,
        .can_get = can_get,
        .arena = arena,
        .budget = PREDICTED_VARIABLES_MAX,
    };

    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        const char *texts[] = { nm_s(service->name), nm_s(service->address) }, *name;

        if (!has_own_network && service_needs_own_address(service))
            return nm_fail(reterr, NM_EINVALID,
                           "service \"%.64s\": in this network mode, an allocation "
                           "has no address of its own; remove address_mode",
                           texts[0]);
        for (size_t k = 0; k < NM_COUNT(texts); k++) {
            name = search_find_undefined(&search, texts[k]);
            if (name)
                return nm_fail(reterr, NM_EINVALID,
                               "service \"%.64s\": the variable ${%s} is undefined: "
                               "correct it, or add a constraint for this variable",
                               texts[0], name);
        }
    }
    return 0;
}

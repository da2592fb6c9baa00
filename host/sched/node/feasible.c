/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the feasibility of nodes and caches the answers per class: see feasible.h. */
#include "base/node_attributes.h"
#include "jobspec/admission/governance.h"
#include "jobspec/admission/implied.h"
#include "jobspec/jobspec.h"
#include "jobspec/admission/proxy_program.h"
#include "sched/ctx.h"
#include "sched/node/devices.h"
#include "sched/node/driver_namespaces.h"
#include "sched/sched.h"
#include "sched/node/volumes.h"
#include "jobspec/fixed_names.h"

/* ---- eligibility of classes -------------------------------------------------------- */

static bool constraints_escape_class(const nm_list *constraints)
{
    for (uint32_t i = 0; i < constraints->n; i++) {
        const struct nm_constraint *constraint = NM_AT(nm_constraint, *constraints, i);

        if (sched_target_escapes(constraint->l_target) ||
            sched_target_escapes(constraint->r_target))
            return true;
    }
    return false;
}

static bool group_escapes_class(const struct nm_task_group *tg)
{
    if (constraints_escape_class(&tg->constraints))
        return true;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        if (constraints_escape_class(&NM_AT(nm_task, tg->tasks, i)->constraints))
            return true;
    }
    return false;
}

void eligibility_init(struct feasible_eligibility *eligibility,
                      const struct cluster_view *view, const struct nm_job *job,
                      struct nm_arena *arena)
{
    *eligibility =
        (struct feasible_eligibility){ .v = view, .arena = arena, .n = view->classes.n };
    eligibility->job = nm_arena_get(arena, eligibility->n + 1);
    if (!job)
        return;
    eligibility->job_escaped = constraints_escape_class(&job->constraints);
    eligibility->n_groups = job->task_groups.n;
    eligibility->group =
        NM_GET_N(arena, eligibility->n_groups + 1, struct group_eligibility);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);

        eligibility->group[i].name = tg->name;
        eligibility->group[i].cls = nm_arena_get(arena, eligibility->n + 1);
        eligibility->group[i].refusal_can_pass = nm_arena_get(arena, eligibility->n + 1);
        eligibility->group[i].escaped = group_escapes_class(tg);
    }
}

bool eligibility_is_escaped(const struct feasible_eligibility *eligibility)
{
    bool any = eligibility->job_escaped;

    for (size_t i = 0; i < eligibility->n_groups; i++)
        any = any || eligibility->group[i].escaped;
    return any;
}

static int class_eligibility(const struct feasible_eligibility *eligibility, uint32_t c)
{
    int answer = ELIG_UNKNOWN;

    assert(c < eligibility->n);
    for (size_t i = 0; i < eligibility->n_groups && answer != ELIG_YES; i++) {
        if (eligibility->group[i].cls[c])
            answer = eligibility->group[i].refusal_can_pass[c]
                         ? ELIG_YES
                         : eligibility->group[i].cls[c];
    }
    if (eligibility->job[c] == ELIG_NO)
        return ELIG_NO;
    if (eligibility->job[c] == ELIG_YES && answer == ELIG_UNKNOWN)
        return ELIG_YES;
    return answer;
}

/* Several state classes can belong to one computed class. The computed class is eligible
 * if any of its state classes is. */
void eligibility_write_classes(const struct feasible_eligibility *eligibility,
                               struct nm_eval *to)
{
    assert(eligibility->n <=
           eligibility->v->classes.n); /* no class is removed while an evaluation runs */
    for (uint32_t c = 0; c < eligibility->n; c++) {
        const char *name = eligibility->v->classes.name[c];
        int answer = class_eligibility(eligibility, c);

        if (answer == ELIG_UNKNOWN)
            continue;
        name = nm_arena_strn(eligibility->arena, name, strcspn(name, "\n"));
        if (answer == ELIG_YES || !nm_int_map_get(&to->class_eligibility, name))
            nm_int_map_put(eligibility->arena, &to->class_eligibility, name,
                           answer == ELIG_YES);
    }
}

/* ---- the request of a group -------------------------------------------------------- */

bool constraints_have_operator(const nm_list *constraints, const char *op)
{
    for (uint32_t i = 0; i < constraints->n; i++) {
        const struct nm_constraint *constraint = NM_AT(nm_constraint, *constraints, i);

        if (nm_streq(constraint->operand, op) && !nm_streq(constraint->r_target, "false"))
            return true;
    }
    return false;
}

static void request_add_constraints(struct group_request *request, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++)
        request->constraint[request->n_constraints++] = NM_AT(nm_constraint, *l, i);
}

static void request_sum_tasks(struct group_request *request)
{
    for (uint32_t i = 0; i < request->tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, request->tg->tasks, i);

        if (!task->resources)
            continue;
        request->cores += task->resources->cores;
        request->has_task_network =
            request->has_task_network || task->resources->networks.n;
        request->has_devices = request->has_devices || task->resources->devices.n;
        for (uint32_t d = 0; d < task->resources->devices.n; d++)
            request->devices += (int64_t)NM_MIN(
                NM_AT(nm_requested_device, task->resources->devices, d)->count,
                (uint64_t)INT32_MAX);
    }
    request->has_volumes = request->tg->volumes.n > 0;
    request->volumes_change = group_volumes_change(request->tg);
}

/* Returns the bits (view_driver_bit()) of the drivers of all tasks. Returns 0 if a driver
 * has no bit, or if a task is a proxy whose driver depends on the node. */
static uint64_t request_list_drivers(const struct group_request *request)
{
    uint64_t bits = 0;

    for (uint32_t i = 0; i < request->tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, request->tg->tasks, i);
        uint64_t bit = view_driver_bit(request->v, nm_s(task->driver));

        if (!bit || jobspec_task_is_own_proxy(task) ||
            jobspec_task_is_standard_proxy(task))
            return 0;
        bits |= bit;
    }
    return bits;
}

void group_request_init(struct group_request *request, const struct nm_job *job,
                        const struct nm_task_group *tg,
                        struct feasible_eligibility *eligibility, bool oversubscribe,
                        struct nm_arena *arena)
{
    size_t n = tg->constraints.n;

    *request = (struct group_request){ .job = job,
                                       .tg = tg,
                                       .v = eligibility->v,
                                       .arena = arena,
                                       .elig = eligibility,
                                       .oversubscribe = oversubscribe,
                                       .alloc_name = "" };
    /* Compare the addresses of the names first: a job can have thousands of groups. */
    for (size_t i = 0; i < eligibility->n_groups && !request->eg; i++)
        if (eligibility->group[i].name == tg->name)
            request->eg = &eligibility->group[i];
    for (size_t i = 0; i < eligibility->n_groups && !request->eg; i++)
        if (nm_streq(eligibility->group[i].name, tg->name))
            request->eg = &eligibility->group[i];
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        n += NM_AT(nm_task, tg->tasks, i)->constraints.n;
    request->constraint = nm_arena_get_n(arena, n + 1, sizeof(struct nm_constraint *));
    request_add_constraints(request, &tg->constraints);
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        request_add_constraints(request, &NM_AT(nm_task, tg->tasks, i)->constraints);
    assert(request->n_constraints == n);
    request->need = res_of_group(tg, oversubscribe);
    request->has_network = tg->networks.n > 0;
    request->distinct_job =
        constraints_have_operator(&job->constraints, "distinct_hosts");
    request->distinct_group =
        constraints_have_operator(&tg->constraints, "distinct_hosts");
    request->drivers = request_list_drivers(request);
    request_sum_tasks(request);
}

/* ---- checks ------------------------------------------------------------------------ */

static const char *constraint_check_node(struct group_request *request,
                                         const struct nm_node *node,
                                         const struct nm_constraint *constraint)
{
    if (pace_node_meets(request->context, node, constraint->operand, constraint->l_target,
                        constraint->r_target))
        return NULL;
    /* Each rejected node can get a copy. metric.c cuts it between two characters. */
    return nm_arena_printf(request->arena, "%.2052s %.64s %.2052s", constraint->l_target,
                           constraint->operand, constraint->r_target);
}

static bool text_is_true(const char *text)
{
    static const char *const yes[] = { "1", "t", "T", "TRUE", "true", "True" };

    for (size_t i = 0; i < NM_COUNT(yes); i++) {
        if (nm_streq(text, yes[i]))
            return true;
    }
    return false;
}

static bool node_has_healthy_driver(const struct nm_node *node, const char *name)
{
    const struct nm_driver_info *info = nm_dict_get(&node->drivers, name);
    char key[256];

    if (info)
        return info->detected && info->healthy;
    snprintf(key, sizeof key, "driver.%s", nm_s(name));
    return text_is_true(nm_map_value(&node->attributes, key));
}

/* Returns true if the node has the driver, healthy or not: an unhealthy driver can
 * recover. */
static bool node_has_driver(const struct nm_node *node, const char *name)
{
    const struct nm_driver_info *info = nm_dict_get(&node->drivers, name);
    char key[256];

    snprintf(key, sizeof key, "driver.%s", nm_s(name));
    return (info && info->detected) || text_is_true(nm_map_value(&node->attributes, key));
}

/* Returns the name of the driver that would run the task on this node. */
static const char *node_get_driver(const struct nm_node *node, const struct nm_task *task)
{
    const char *driver = NULL;

    if (jobspec_task_is_own_proxy(task))
        driver = nm_map_value(&node->attributes, NM_MESH_DRIVER);
    if (!driver && jobspec_task_is_standard_proxy(task))
        driver = nm_map_value(&node->attributes, NM_PROXY_DRIVER);
    return driver ? driver : task->driver;
}

const char *sched_find_faulty_driver(const struct nm_node *node,
                                     const struct nm_task *task,
                                     const struct nm_task_state *state)
{
    const struct nm_task_event *event =
        state && state->events.n ? state->events.v[state->events.n - 1] : NULL;
    const char *driver =
        event && !nm_empty(task->kind) ? nm_map_value(&event->details, "driver") : NULL;

    if (!driver)
        driver = nm_s(node_get_driver(node, task));
    return node_has_healthy_driver(node, driver) ? NULL : driver;
}

/* The list is an attribute, so each change of the list changes the computed class. */
static const char *request_check_driver_namespaces(const struct group_request *request,
                                                   const struct nm_node *node,
                                                   const struct nm_task *task)
{
    const char *driver = node_get_driver(node, task);
    const char *item = node_get_driver_namespaces(node, driver);
    const char *wanted = nm_s(request->job->namespace);

    if (!item)
        return NULL;
    while (*item) {
        size_t length = strcspn(item, ",");

        if (length == strlen(wanted) && !strncmp(item, wanted, length))
            return NULL;
        item += length + strspn(item + length, ",");
    }
    return nm_arena_printf(request->arena,
                           "driver %s refuses the namespace: upgrade or confine the "
                           "node's engine (see nomad node status -verbose), or list all "
                           "trusted namespaces in old_runtime_namespaces",
                           driver);
}

static const char *request_check_drivers(struct group_request *request, uint32_t slot)
{
    const struct nm_node *node = request->v->node[slot].node;

    if (request->drivers &&
        (request->v->healthy_drivers[slot] & request->drivers) == request->drivers)
        return NULL;
    for (uint32_t i = 0; i < request->tg->tasks.n; i++) {
        const struct nm_task *task = request->tg->tasks.v[i];
        const char *driver = sched_find_faulty_driver(node, task, NULL), *reason;

        pace_count_check(request->context);
        if (driver) {
            request->refusal_can_pass = node_has_driver(node, driver);
            return "missing drivers";
        }
        if (jobspec_task_is_standard_proxy(task) &&
            !jobspec_node_allows_proxy_program(node, request->job->namespace)) {
            request->refusal_can_pass = node_has_driver(node, task->driver);
            return "the proxy needs a healthy container engine, or the node's metadata "
                   "connect.proxy_driver";
        }
        reason = request_check_driver_namespaces(request, node, task);
        if (reason)
            return reason;
    }
    return NULL;
}

static bool node_has_network_mode(const struct nm_node *node, const char *mode)
{
    const struct nm_node_resources *resources = node->node_resources;

    for (uint32_t i = 0; resources && i < resources->networks.n; i++) {
        const char *m = NM_AT(nm_network_resource, resources->networks, i)->mode;

        if (nm_streq(nm_empty(m) ? "host" : m, mode))
            return true;
    }
    return false;
}

static bool node_has_host_network(const struct nm_node *node, const char *alias)
{
    const struct nm_node_resources *resources = node->node_resources;

    for (uint32_t i = 0; resources && i < resources->node_networks.n; i++) {
        const struct nm_node_network_resource *net =
            NM_AT(nm_node_network_resource, resources->node_networks, i);

        for (uint32_t j = 0; j < net->addresses.n; j++) {
            if (nm_streq(NM_AT(nm_node_network_address, net->addresses, j)->alias, alias))
                return true;
        }
    }
    return false;
}

static const char *request_check_host_networks(struct group_request *request,
                                               const struct nm_node *node,
                                               const nm_list *ports)
{
    for (uint32_t i = 0; i < ports->n; i++) {
        const struct nm_port *port = NM_AT(nm_port, *ports, i);
        const char *alias;

        if (nm_empty(port->host_network))
            continue;
        if (!sched_resolve_target(port->host_network, node, &alias))
            return nm_arena_printf(request->arena,
                                   "invalid host network \"%s\" template for port \"%s\"",
                                   port->host_network, port->label);
        if (!node_has_host_network(node, alias))
            return nm_arena_printf(request->arena,
                                   "missing host network \"%s\" for port \"%s\"", alias,
                                   port->label);
    }
    return NULL;
}

static const char *request_check_network(struct group_request *request,
                                         const struct nm_node *node)
{
    const struct nm_network_resource *net;
    const char *mode, *reason;

    if (!request->has_network)
        return NULL;
    net = NM_AT(nm_network_resource, request->tg->networks, 0);
    mode = nm_empty(net->mode) ? "host" : net->mode;
    if (nm_streq(mode, "none"))
        return NULL;
    if (!node_has_network_mode(node, mode)) {
        reason = nm_map_value(
            &node->attributes,
            nm_arena_printf(request->arena, "nomad.network.missing.%s", mode));
        return reason ? nm_arena_printf(request->arena, "missing network: %s", reason)
                      : "missing network";
    }
    reason = request_check_host_networks(request, node, &net->dynamic_ports);
    return reason ? reason
                  : request_check_host_networks(request, node, &net->reserved_ports);
}

static const char *request_check_secrets(const struct group_request *request,
                                         const struct nm_node *node)
{
    for (uint32_t i = 0; i < request->tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, request->tg->tasks, i);

        for (uint32_t j = 0; j < task->secrets.n; j++) {
            const char *p = NM_AT(nm_secret, task->secrets, j)->provider;
            char key[256];

            if (jobspec_secret_provider_is_built_in(p))
                continue;
            snprintf(key, sizeof key, "plugins.secrets.%s.version", nm_s(p));
            if (!nm_map_value(&node->attributes, key))
                return "missing secrets provider";
        }
    }
    return NULL;
}

static const char *request_check_job(struct group_request *request, uint32_t slot)
{
    const struct nm_node *node = request->v->node[slot].node;
    const char *reason = NULL;

    if (!jobspec_node_accepts_namespace(node, nm_s(request->job->namespace)))
        return JOBSPEC_NAMESPACE_REFUSED;
    for (uint32_t i = 0; i < request->job->constraints.n && !reason; i++)
        reason = constraint_check_node(
            request, node, NM_AT(nm_constraint, request->job->constraints, i));
    return reason;
}

static const char *request_check_group_without_drivers(struct group_request *request,
                                                       uint32_t slot)
{
    const struct nm_node *node = request->v->node[slot].node;
    const char *reason = NULL;

    for (size_t i = 0; i < request->n_constraints && !reason; i++)
        reason = constraint_check_node(request, node, request->constraint[i]);
    if (reason)
        return reason;
    if (request->has_devices &&
        !devices_can_serve_group(request->context, node, request->tg)) {
        request->refusal_can_pass =
            node->node_resources && node->node_resources->devices.n;
        return "missing devices";
    }
    reason = request_check_network(request, node);
    request->refusal_can_pass = reason != NULL;
    return reason ? reason : request_check_secrets(request, node);
}

/* Refuses a node with a full disk, unless the group needs this node. A sticky disk must
 * not lose its data because of a shortage that its own stop can end. The node keeps
 * a migrating disk until a replacement has it, so only that can free the space. */
static const char *request_check_space(const struct group_request *request, uint32_t slot)
{
    const char *type = request->job->type;

    if (!nm_map_value(&request->v->node[slot].node->attributes, NM_STORAGE_FULL) ||
        jobspec_group_passes_disk(request->tg) || nm_streq(type, "system") ||
        nm_streq(type, "sysbatch"))
        return NULL;
    return "the disk of the node is full";
}

static const char *request_check_group(struct group_request *request, uint32_t slot)
{
    const char *reason = request_check_drivers(request, slot);

    if (!reason)
        reason = request_check_group_without_drivers(request, slot);
    return reason ? reason : request_check_space(request, slot);
}

/* ---- the check of a node ----------------------------------------------------------- */

/* Runs `check` on the node and caches the result for the node's class in *answer, unless
 * a result is already cached there. `answer` can be NULL. Returns NULL if the node
 * passes, else the reason. */
static const char *
request_check_cached(struct group_request *request, uint32_t slot, uint8_t *answer,
                     const char *(*check)(struct group_request *, uint32_t))
{
    const char *reason;

    if (answer && *answer == ELIG_NO)
        return "computed class ineligible";
    if (answer && *answer == ELIG_YES)
        return NULL;
    request->refusal_can_pass = false;
    reason = check(request, slot);
    if (answer && !(reason && request->quiet))
        *answer = reason ? ELIG_NO : ELIG_YES;
    return reason;
}

const char *group_request_check_node(struct group_request *request, uint32_t slot)
{
    const struct nm_node *node = request->v->node[slot].node;
    uint32_t c = request->v->class_id[slot];
    bool known = c < request->elig->n;
    bool cached = known && request->eg && !request->eg->escaped,
         seen = cached && request->eg->cls[c];
    const char *reason;

    assert(node); /* callers pass only nodes of the state */
    reason = request_check_cached(
        request, slot,
        known && !request->elig->job_escaped ? &request->elig->job[c] : NULL,
        request_check_job);
    if (reason)
        return reason;
    reason = request_check_cached(request, slot, cached ? &request->eg->cls[c] : NULL,
                                  request_check_group);
    if (cached && !seen)
        request->eg->refusal_can_pass[c] = reason && request->refusal_can_pass;
    if (reason)
        return reason;
    /* Volumes depend on the allocations of the node, not on its class. */
    return request->has_volumes ? volumes_check_node(request, node) : NULL;
}

const char *group_request_check_in_place(struct group_request *request, uint32_t slot)
{
    const char *reason = request_check_job(request, slot);

    return reason ? reason : request_check_group_without_drivers(request, slot);
}

bool group_request_can_run_on(struct group_request *request, uint32_t slot)
{
    bool ok;

    assert(!request->quiet);
    request->quiet = true;
    ok = !group_request_check_node(request, slot);
    request->quiet = false;
    return ok;
}

static const nm_list *request_get_own_constraints(struct group_request *request)
{
    if (request->own_constraints)
        return request->own_constraints;
    request->own_constraints = NM_GET(request->arena, nm_list);
    if (request->n_constraints) {
        *request->own_constraints =
            jobspec_group_list_own_constraints(request->job, request->tg, request->arena);
        ctx_count_work(request->context,
                       WORK_DECODE + request->job->task_groups.n * WORK_VISIT);
    }
    return request->own_constraints;
}

bool group_request_selects_node(struct group_request *request, uint32_t slot)
{
    const nm_list *own = request_get_own_constraints(request);

    for (uint32_t i = 0; i < own->n; i++)
        if (constraint_check_node(request, request->v->node[slot].node, own->v[i]))
            return false;
    return !request_check_job(request, slot);
}

const char *group_request_explain_node(struct group_request *request, uint32_t slot)
{
    const struct nm_node *node = request->v->node[slot].node;
    const char *reason = request_check_job(request, slot);

    if (!reason)
        reason = request_check_group(request, slot);
    return reason || !request->has_volumes ? reason : volumes_check_node(request, node);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Assigns ports, devices and cores of the chosen node to a group, and fills the resources
 * that the allocation stores (docs/internals/scheduling.md; recorded cases in
 * tests/unit/sched/node/ports_assign.tsv). */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"
#include "sched/node/devices.h"
#include "sched/node/ports.h"
#include "sched/node/select.h"

struct offer_state {
    struct node_selector *selector;
    struct nm_arena *arena;
    /* Holds the used ports of the node during one offer. In `arena`, which can last for
     * the whole evaluation, their size would be multiplied by the number of offers. */
    struct nm_arena *scratch;
    struct nm_rng *rng;
    const struct nm_node *node;
    struct view_node *vn;
    struct node_ports ports;
    struct node_ports foreign_ports; /* the result of node_list_foreign_ports() */
    struct node_ports avoided_ports; /* see node_ports.avoided */
    struct node_ports lasting_ports; /* see node_ports.lasting */
    struct node_devices devices;
    struct resources_cores free_cores;
    struct nm_allocated_resources *out;
    double matched, weights;
};

static bool request_needs_ports(const struct group_request *request)
{
    return request->has_network || request->has_task_network;
}

/* Returns the ports that other namespaces hold, if the node gives each port number to one
 * namespace. A holder at a second address would receive the traffic for a listener at the
 * wildcard address, and make the node deny its loopback interface to both holders. */
static struct node_ports node_list_foreign_ports(const struct view_node *node,
                                                 const char *ns, struct nm_arena *arena)
{
    struct node_ports ports = { .arena = arena };

    if (!nm_streq(nm_map_value(&node->node->attributes, "nomad.ports.per_address"),
                  "false"))
        return ports;
    for (uint32_t i = 0; i < node->n; i++) {
        const struct store_alloc *held = node->allocs[i];

        if (held->is_exclusive && !nm_streq(held->namespace, ns))
            ports_mark_used(&ports, store_alloc_open(held)->allocated_resources);
    }
    return ports;
}

/* Returns true if a dry run ignores the ports, devices and cores of the allocation. After
 * a rejected update, stopped allocations hold them until their group is removed. */
static bool dry_run_releases(const struct sched_context *context,
                             const struct store_alloc *held)
{
    const struct nm_job *job = context->in->job;

    return job && held->is_terminal && nm_streq(held->job_id, job->id) &&
           nm_streq(held->namespace, job->namespace) &&
           !sched_group(job, held->task_group);
}

/* Counts the work without a pause, in which the store could pack the allocation. */
static void offer_count_held(struct offer_state *state,
                             const struct nm_allocated_resources *resources)
{
    enum { PORTS_PER_UNIT = 8 };
    struct sched_context *context = state->selector->context;

    context->work += WORK_VISIT + ports_count_allocated(resources) / PORTS_PER_UNIT;
}

static const char *offer_load_used(struct offer_state *state)
{
    const struct group_request *request = &state->selector->request;
    struct view_node *vn = state->vn;
    bool avoids_ports = request_needs_ports(request) && !state->selector->kept;

    if (request_needs_ports(request) && vn->ports_error)
        return nm_arena_printf(state->arena, "reserved node port collision: %s",
                               vn->ports_error);
    if (request_needs_ports(request)) {
        ports_init_from(&state->ports, &vn->ports, state->arena);
        state->ports.list_arena = state->scratch;
        state->foreign_ports =
            avoids_ports
                ? node_list_foreign_ports(vn, request->job->namespace, state->scratch)
                : (struct node_ports){ .arena = state->scratch };
        ports_init_from(&state->avoided_ports, &state->foreign_ports, state->scratch);
        ports_add_retained(&state->avoided_ports, vn->node, request->job->namespace);
        state->ports.avoided = &state->avoided_ports;
        state->ports.keeps_family = request->is_canary;
    }
    if (request->has_network && vn->n_stopping &&
        NM_AT(nm_network_resource, request->tg->networks, 0)->reserved_ports.n) {
        ports_init_from(&state->lasting_ports, &vn->ports, state->scratch);
        state->ports.lasting = &state->lasting_ports;
    }
    if (request->has_devices)
        devices_init(&state->devices, state->selector->context, state->node,
                     state->arena);
    if (request->cores)
        res_node_cores(state->node, &state->free_cores);
    if (!avoids_ports && !request->has_devices && !request->cores)
        return NULL;
    for (uint32_t i = 0; i < vn->n; i++) {
        const struct store_alloc *held = vn->allocs[i];
        const struct nm_allocated_resources *resources;
        struct resources_cores used = { 0 };

        if (!held->is_exclusive || dry_run_releases(state->selector->context, held))
            continue;
        assert(held->node_id && !held->is_client_terminal); /* [V1] */
        resources = store_alloc_open(held)->allocated_resources;
        offer_count_held(state, resources);
        if (avoids_ports)
            ports_mark_used(&state->ports, resources);
        if (avoids_ports && state->ports.lasting && !held->is_terminal)
            ports_mark_used(&state->lasting_ports, resources);
        if (request->has_devices)
            devices_add(&state->devices, resources);
        if (!request->cores)
            continue;
        res_alloc_cores(resources, &used);
        for (size_t w = 0; w < NM_COUNT(used.w); w++)
            state->free_cores.w[w] &= ~used.w[w];
    }
    return NULL;
}

/* Returns a copy of the request with resolved host networks, which can be templates that
 * refer to the node. Returns NULL if one cannot be resolved. */
static const struct nm_network_resource *
offer_resolve_networks(struct offer_state *state, const struct nm_network_resource *ask)
{
    struct nm_network_resource *out = NM_COPY(state->arena, nm_network_resource, ask);
    nm_list *lists[] = { &out->dynamic_ports, &out->reserved_ports };

    for (size_t l = 0; l < NM_COUNT(lists); l++) {
        for (uint32_t i = 0; i < lists[l]->n; i++) {
            struct nm_port *port = NM_AT(nm_port, *lists[l], i);
            const char *value;

            pace_count_check(state->selector->context);
            if (nm_empty(port->host_network))
                continue;
            if (!sched_resolve_target(port->host_network, state->node, &value))
                return NULL;
            port->host_network = value;
        }
    }
    return out;
}

static const char *offer_add_group_network(struct offer_state *state)
{
    const struct nm_network_resource *ask;
    struct nm_allocated_shared_resources *sh = state->out->shared;
    struct nm_error error = { 0 };
    nm_list offer;

    if (!state->selector->request.has_network)
        return NULL;
    ask = offer_resolve_networks(
        state, NM_AT(nm_network_resource, state->selector->request.tg->networks, 0));
    if (!ask)
        return "network: invalid host network template";
    if (ports_assign(&state->ports, ask, state->rng, &offer, &error) < 0)
        return nm_arena_printf(state->arena, "network: %s", error.what);
    nm_list_push(state->arena, &sh->networks,
                 ports_offer_network(&state->ports, ask, &offer));
    sh->ports = offer;
    return NULL;
}

static const char *offer_add_task_network(struct offer_state *state,
                                          const struct nm_task *task,
                                          struct nm_allocated_task_resources *tr)
{
    const char *reason = NULL;
    struct nm_network_resource *got;

    if (!task->resources || !task->resources->networks.n)
        return NULL;
    got = ports_assign_task(&state->ports,
                            NM_AT(nm_network_resource, task->resources->networks, 0),
                            state->rng, &reason);
    if (!got)
        return nm_arena_printf(state->arena, "network: %s", reason);
    nm_list_push(state->arena, &tr->networks, got);
    return NULL;
}

bool offer_ends_port_sharing(const struct nm_task_group *old,
                             const struct nm_task_group *group)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct jobspec_port_sharing before = jobspec_group_get_port_sharing(old, arena);
    struct jobspec_port_sharing after =
        jobspec_group_get_port_sharing(before.numbers.n ? group : NULL, arena);

    for (uint32_t i = 0; i < before.numbers.n; i++)
        if (!jobspec_port_is_shared(&after, before.numbers.v[i]))
            return true;
    return false;
}

/* Returns a wanted port that the allocation holds, unless both groups share it, or -1.
 * Its job decides, because an update in place does not change the assigned ports. */
static int alloc_find_exclusive_port(const struct store_alloc *held,
                                     const struct node_ports *wanted,
                                     const struct jobspec_port_sharing *own)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct jobspec_port_sharing declared = jobspec_group_get_port_sharing(
        held->job ? sched_group(held->job, held->task_group) : NULL, arena);
    struct node_ports used = { .arena = arena };

    ports_mark_used(&used, store_alloc_open(held)->allocated_resources);
    for (size_t i = 0; i < wanted->n; i++) {
        int port = wanted->v[i].lo;

        if (ports_is_used(&used, wanted->v[i].ip, port) &&
            !(jobspec_port_is_shared(&declared, port) &&
              jobspec_port_is_shared(own, port)))
            return port;
    }
    return -1;
}

/* Returns a wanted port that another namespace holds, unless both share it, or -1. */
static int node_find_exclusive_port(const struct view_node *node, const char *ns,
                                    const struct node_ports *wanted,
                                    const struct jobspec_port_sharing *own)
{
    int port = -1;

    for (uint32_t i = 0; wanted->n && port < 0 && i < node->n; i++) {
        const struct store_alloc *held = node->allocs[i];

        if (held->is_exclusive && !nm_streq(held->namespace, ns))
            port = alloc_find_exclusive_port(held, wanted, own);
    }
    return port;
}

const char *offer_check_shared_ports(const struct view_node *node, const char *ns,
                                     const struct nm_task_group *group,
                                     const struct nm_allocated_resources *resources,
                                     struct nm_arena *arena)
{
    struct node_ports wanted = { .arena = arena };
    struct jobspec_port_sharing declared = jobspec_group_get_port_sharing(group, arena);
    int port;

    if (!declared.ignores_collisions)
        return NULL;
    ports_mark_used(&wanted, resources);
    port = node_find_exclusive_port(node, ns, &wanted, &declared);
    if (port < 0)
        return NULL;
    return nm_arena_printf(
        arena,
        "network: a job of another namespace uses port %d without ignore_collision",
        port);
}

/* Returns a port of the resources whose number is in `foreign`, or -1. Ignores ports that
 * the group and all their holders share with ignore_collision. */
static int node_find_foreign_number(const struct view_node *node, const char *ns,
                                    const struct nm_task_group *group,
                                    const struct nm_allocated_resources *resources,
                                    const struct node_ports *foreign)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct jobspec_port_sharing declared = jobspec_group_get_port_sharing(group, arena);
    struct node_ports wanted = { .arena = arena }, shared = { .arena = arena };

    ports_mark_used(&wanted, resources);
    for (size_t i = 0; i < wanted.n; i++) {
        int port = wanted.v[i].lo;

        if (!ports_is_used(foreign, PORT_ANY_ADDRESS, port))
            continue;
        if (!jobspec_port_is_shared(&declared, port))
            return port;
        ports_add_port(&shared, PORT_ANY_ADDRESS, port);
    }
    return node_find_exclusive_port(node, ns, &shared, &declared);
}

bool offer_has_foreign_number(const struct view_node *node, const char *ns,
                              const struct nm_task_group *group,
                              const struct nm_allocated_resources *resources)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct node_ports foreign = node_list_foreign_ports(node, ns, arena);

    return foreign.n &&
           node_find_foreign_number(node, ns, group, resources, &foreign) >= 0;
}

static const char *offer_check_foreign_ports(struct offer_state *state)
{
    const struct group_request *request = &state->selector->request;
    const char *ns = request->job->namespace;
    const struct nm_allocated_resources *kept = state->selector->kept;
    const char *reason = offer_check_shared_ports(state->vn, ns, request->tg,
                                                  kept ? kept : state->out, state->arena);
    int port;

    /* With kept ports, offer_load_used() has not paid for the visits of this check. */
    if (kept &&
        jobspec_group_get_port_sharing(request->tg, state->scratch).ignores_collisions)
        for (uint32_t i = 0; i < state->vn->n; i++)
            if (state->vn->allocs[i]->is_exclusive &&
                !nm_streq(state->vn->allocs[i]->namespace, ns))
                offer_count_held(
                    state, store_alloc_open(state->vn->allocs[i])->allocated_resources);
    if (reason || !state->foreign_ports.n)
        return reason;
    port = node_find_foreign_number(state->vn, ns, request->tg, state->out,
                                    &state->foreign_ports);
    if (port < 0)
        return NULL;
    return nm_arena_printf(state->arena,
                           "network: a job of another namespace uses port %d at another "
                           "address (client option ports.per_address)",
                           port);
}

/* ---- devices and cores ------------------------------------------------------------- */

/* Assigns the devices that the task requests. If `numa_node` is not -1, the devices that
 * the numa block of the task names must belong to this NUMA node. */
static const char *offer_add_task_devices(struct offer_state *state,
                                          const struct nm_task *task,
                                          struct nm_allocated_task_resources *tr,
                                          int64_t numa_node)
{
    for (uint32_t i = 0; task->resources && i < task->resources->devices.n; i++) {
        const struct nm_requested_device *ask =
            NM_AT(nm_requested_device, task->resources->devices, i);
        const char *reason = NULL;
        double matched, weights;
        struct nm_allocated_device_resource *got;

        state->devices.numa_node =
            numa_node >= 0 && nm_strings_has(&task->resources->numa->devices, ask->name)
                ? numa_node
                : -1;
        got = devices_offer(&state->devices, ask, &matched, &weights, &reason);
        state->devices.numa_node = -1;
        if (!got)
            return nm_arena_printf(state->arena, "devices: %s", reason);
        nm_list_push(state->arena, &tr->devices, got);
        state->matched += matched;
        state->weights += weights;
    }
    return NULL;
}

/* Assigns the lowest-numbered cores of `from`. The full speed of each core counts as
 * used. */
static const char *offer_add_task_cores(struct offer_state *state,
                                        const struct nm_task *task,
                                        struct nm_allocated_task_resources *tr,
                                        const struct resources_cores *from)
{
    int64_t expected = task->resources ? task->resources->cores : 0, mhz = 0;
    int64_t *got;
    uint32_t n = 0;

    if (expected <= 0)
        return NULL;
    if (expected > CORES_MAX)
        return "cores";
    got = NM_GET_N(state->arena, (size_t)expected, int64_t);
    for (int64_t i = 0; i < CORES_MAX && n < (uint32_t)expected; i++) {
        if (cores_has(from, i)) {
            got[n++] = i;
            mhz += res_core_mhz(state->node, i);
        }
    }
    if (n < (uint32_t)expected)
        return "cores";
    for (uint32_t i = 0; i < n; i++)
        cores_remove(&state->free_cores, got[i]);
    tr->cpu->reserved_cores = (nm_ints){ n, got };
    tr->cpu->cpu_shares = mhz;
    return NULL;
}

/* ---- memory nodes (NUMA) ----------------------------------------------------------- */
#define NUMA_MAX 256

/* Writes the free cores of a NUMA node to *ret, and returns their number. */
static uint32_t numa_get_free_cores(const struct offer_state *state, uint64_t numa_node,
                                    struct resources_cores *ret)
{
    const struct nm_node_processor_resources *resources =
        state->node->node_resources->processors;
    const struct nm_topology *topology = resources ? resources->topology : NULL;
    uint32_t n = 0;

    *ret = (struct resources_cores){ 0 };
    for (uint32_t i = 0; topology && i < topology->cores.n; i++) {
        const struct nm_core *core = NM_AT(nm_core, topology->cores, i);

        if (core->node_id == numa_node &&
            cores_has(&state->free_cores, (int64_t)core->id)) {
            cores_add(ret, (int64_t)core->id);
            n++;
        }
    }
    return n;
}

/* Returns the NUMA node with the fewest free cores that still has at least `cores` of
 * them, so that larger tasks fit later. Skips the NUMA nodes marked in `tried`. Returns
 * -1 if none is left. */
static int64_t numa_choose_node(const struct offer_state *state, const bool *tried,
                                uint32_t cores, struct resources_cores *ret)
{
    const struct nm_node_processor_resources *resources =
        state->node->node_resources->processors;
    const struct nm_topology *topology = resources ? resources->topology : NULL;
    uint32_t least = UINT32_MAX;
    int64_t best = -1;

    for (uint32_t i = 0; topology && i < topology->nodes.n; i++) {
        struct resources_cores have;
        uint32_t n = tried[topology->nodes.p[i]]
                         ? 0
                         : numa_get_free_cores(state, topology->nodes.p[i], &have);

        if (tried[topology->nodes.p[i]] || n < cores || n >= least)
            continue;
        least = n;
        best = topology->nodes.p[i];
        *ret = have;
    }
    return best;
}

static bool task_has_numa(const struct nm_task *task)
{
    const struct nm_numa *numa = task->resources ? task->resources->numa : NULL;

    return numa && !nm_empty(numa->affinity) && !nm_streq(numa->affinity, "none") &&
           (task->resources->cores > 0 || numa->devices.n);
}

/* Assigns cores and devices from a single NUMA node. Changes nothing if no NUMA node has
 * enough. */
static bool offer_add_from_numa_node(struct offer_state *state,
                                     const struct nm_task *task,
                                     struct nm_allocated_task_resources *tr)
{
    bool tried[NUMA_MAX] = { false };
    uint32_t used = state->devices.used.n;
    double matched = state->matched, weights = state->weights;
    struct resources_cores cores;
    int64_t numa_node;

    while ((numa_node = numa_choose_node(state, tried, (uint32_t)task->resources->cores,
                                         &cores)) >= 0) {
        if (!offer_add_task_devices(state, task, tr, numa_node) &&
            !offer_add_task_cores(state, task, tr, &cores))
            return true;
        tried[numa_node] = true;
        state->devices.used.n = used;
        state->matched = matched;
        state->weights = weights;
        tr->devices.n = 0;
    }
    return false;
}

static const char *offer_add_task_hardware(struct offer_state *state,
                                           const struct nm_task *task,
                                           struct nm_allocated_task_resources *tr)
{
    const char *reason;

    if (task_has_numa(task)) {
        if (offer_add_from_numa_node(state, task, tr))
            return NULL;
        if (nm_streq(task->resources->numa->affinity, "require"))
            return "cores and devices of one NUMA node";
    }
    reason = offer_add_task_devices(state, task, tr, -1);
    return reason ? reason : offer_add_task_cores(state, task, tr, &state->free_cores);
}

/* Adds the folder secrets/ to an amount, unless the amount means "none" or "no limit". */
static void memory_add_secrets(int64_t *memory_mb, const struct nm_resources *resources)
{
    if (*memory_mb > 0 && resources->secrets_mb > 0)
        *memory_mb += NM_MIN(resources->secrets_mb, INT64_MAX - *memory_mb);
}

static const char *offer_add_task(struct offer_state *state, const struct nm_task *task)
{
    struct nm_allocated_task_resources *tr =
        NM_NEW(state->arena, nm_allocated_task_resources);
    const char *reason;

    ctx_count_work(state->selector->context, WORK_DECODE);
    tr->cpu = NM_NEW(state->arena, nm_allocated_cpu_resources);
    tr->memory = NM_NEW(state->arena, nm_allocated_memory_resources);
    if (task->resources) {
        tr->cpu->cpu_shares = task->resources->cpu;
        tr->memory->memory_mb = task->resources->memory_mb;
        if (state->selector->request.oversubscribe)
            tr->memory->memory_max_mb = task->resources->memory_max_mb;
        memory_add_secrets(&tr->memory->memory_mb, task->resources);
        memory_add_secrets(&tr->memory->memory_max_mb, task->resources);
    }
    nm_dict_put(state->arena, &state->out->tasks, task->name, tr);
    /* Omit a nil lifecycle: the Raft log would decode it as a lifecycle without a hook.
     */
    if (task->lifecycle)
        nm_dict_put(state->arena, &state->out->task_lifecycles, task->name,
                    NM_COPY(state->arena, nm_task_lifecycle_config, task->lifecycle));
    reason = offer_add_task_network(state, task, tr);
    return reason ? reason : offer_add_task_hardware(state, task, tr);
}

void offer_add_device_score(struct node_selector *selector, uint32_t slot,
                            struct rank_score *score)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    struct offer_state state = { .selector = selector,
                                 .vn = &selector->context->v->node[slot] };
    const struct nm_task_group *tg = selector->request.tg;

    if (!selector->has_device_affinities)
        return;
    state.arena = state.scratch = arena = nm_arena_new();
    state.node = state.vn->node;
    if (offer_load_used(&state))
        return;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        struct nm_allocated_task_resources *tr =
            NM_NEW(arena, nm_allocated_task_resources);

        tr->cpu = NM_NEW(arena, nm_allocated_cpu_resources);
        if (offer_add_task_hardware(&state, NM_AT(nm_task, tg->tasks, i), tr))
            return;
    }
    if (state.weights != 0)
        score_add(score, SCORE_DEVICES, state.matched / state.weights, true);
}

/* Fills state->out, but does not check CPU, memory and disk. The caller has set the
 * selector, the arena and the random numbers. */
static const char *offer_assign_exclusive(struct offer_state *state, uint32_t slot)
{
    const struct nm_task_group *tg = state->selector->request.tg;
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    const char *reason;

    state->scratch = scratch;
    state->vn = &state->selector->context->v->node[slot];
    state->node = state->vn->node;
    state->out = NM_NEW(state->arena, nm_allocated_resources);
    state->out->shared = NM_NEW(state->arena, nm_allocated_shared_resources);
    state->out->shared->disk_mb = group_disk(tg);
    reason = offer_load_used(state);
    if (!reason)
        reason = offer_add_group_network(state);
    for (uint32_t i = 0; i < tg->tasks.n && !reason; i++)
        reason = offer_add_task(state, NM_AT(nm_task, tg->tasks, i));
    return reason ? reason : offer_check_foreign_ports(state);
}

static const char *offer_find_exhausted(const struct node_selector *selector,
                                        uint32_t slot, struct resource_amounts need)
{
    need.memory -= selector->unreserved_mb;
    return view_exhausted_dimension(selector->context->v, slot, &need);
}

static const char *offer_assign(struct offer_state *state, uint32_t slot)
{
    const char *reason = offer_assign_exclusive(state, slot);

    if (reason)
        return reason;
    return offer_find_exhausted(state->selector, slot, res_of_allocated(state->out));
}

static bool node_has_max_allocs(const struct view_node *vn)
{
    assert(vn->node); /* the node passed the filter */
    return vn->node->node_max_allocs > 0 && (int64_t)vn->n >= vn->node->node_max_allocs;
}

bool offer_is_possible(struct node_selector *selector, uint32_t slot,
                       struct nm_arena *arena)
{
    struct nm_rng rng;
    struct offer_state state = { .selector = selector, .arena = arena, .rng = &rng };

    nm_rng_seed(&rng, slot);
    return !node_has_max_allocs(&selector->context->v->node[slot]) &&
           !offer_assign(&state, slot);
}

bool offer_finds_exclusive(struct node_selector *selector, uint32_t slot)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_rng rng;
    struct offer_state state = { .selector = selector, .arena = arena, .rng = &rng };

    nm_rng_seed(&rng, slot);
    return !offer_assign_exclusive(&state, slot);
}

bool request_is_plain(const struct group_request *request)
{
    for (uint32_t i = 0; i < request->tg->tasks.n; i++)
        if (task_has_numa(NM_AT(nm_task, request->tg->tasks, i)))
            return false;
    return !request_needs_ports(request) && !request->has_devices && !request->cores;
}

/* Computes a new assignment of resources. If it is the same on every node, saves it in
 * selector->plain_offer for the group's later allocations. */
static const char *offer_make_new(struct node_selector *selector, uint32_t slot,
                                  struct nm_allocated_resources **ret,
                                  double *ret_dev_matched, double *ret_dev_weights)
{
    struct offer_state state = { .selector = selector,
                                 .arena = selector->context->arena,
                                 .rng = selector->context->in->rng };
    const char *reason = offer_assign(&state, slot);

    if (reason)
        return reason;
    *ret = state.out;
    *ret_dev_matched = state.matched;
    *ret_dev_weights = state.weights;
    if (request_is_plain(&selector->request)) {
        selector->plain_offer = state.out;
        selector->plain_need = res_of_allocated(state.out);
    }
    return NULL;
}

const char *offer_make(struct node_selector *selector, uint32_t slot,
                       struct nm_allocated_resources **ret, double *ret_dev_matched,
                       double *ret_dev_weights)
{
    const char *reason;

    if (node_has_max_allocs(&selector->context->v->node[slot]))
        return "plan exceeds max allocation";
    if (!selector->plain_offer)
        return offer_make_new(selector, slot, ret, ret_dev_matched, ret_dev_weights);
    /* Count work for each task: the allocations share these objects in memory, but each
     * is stored with all its tasks. */
    ctx_count_work(selector->context,
                   (uint64_t)selector->request.tg->tasks.n * WORK_DECODE);
    reason = offer_find_exhausted(selector, slot, selector->plain_need);
    if (!reason)
        *ret = selector->plain_offer;
    *ret_dev_matched = *ret_dev_weights = 0;
    return reason;
}

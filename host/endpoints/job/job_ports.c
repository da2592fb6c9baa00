/* SPDX-License-Identifier: Apache-2.0 */
/* Adds a warning to a plan if every node that fits a group refuses its static ports.
 *
 * The scheduler does not know which ports a node protects. This file asks the fitting
 * nodes one after the other, until one does not refuse. Usually that is the first node.
 * Job.Register accepts such a job, as in Nomad, but the command line fails for the
 * warning (cli/job/job_run.c).
 *
 * The questions precede the scheduler, because a short request can cause a huge plan, and
 * many requests can wait for nodes. */
#include "acl/acl.h"
#include "base/memory/hash.h"
#include "endpoints/job/job.h"
#include "model/job_refusal.h"
#include "sched/node/selection.h"

#define CHECK_WAIT_NS (5 * NM_SECOND) /* for all groups together */

/* The arena of the call contains this struct and its parts. */
struct port_check {
    struct endpoint_call *call;
    const struct nm_job *job;
    int64_t deadline_ns;
    uint32_t next_group;
    const struct nm_task_group *group;
    struct nm_alloc_update_request *question;
    char node_id[NM_UUID_LEN + 1]; /* the last visited node, or "" */
    const char *rejection;         /* or NULL */
    void (*done)(struct endpoint_call *call);
};

static void check_next_group(void *arg);
static void check_next_node(void *arg);

static bool node_fits_group(const struct nm_node *node, const struct nm_job *job,
                            const struct nm_task_group *group)
{
    uint64_t work = 0;

    if (!sched_node_ready(node))
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++)
        if (sched_find_faulty_driver(node, group->tasks.v[i], NULL))
            return false;
    return sched_group_selects_node(job, group, node, &work);
}

static void networks_list_static_ports(const nm_list *networks, struct nm_arena *arena,
                                       nm_list *ports)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const nm_list *reserved =
            &NM_AT(nm_network_resource, *networks, i)->reserved_ports;

        for (uint32_t k = 0; k < reserved->n; k++) {
            struct nm_allocated_port_mapping *port =
                NM_NEW(arena, nm_allocated_port_mapping);

            port->value = NM_AT(nm_port, *reserved, k)->value;
            nm_list_push(arena, ports, port);
        }
    }
}

/* Returns a request with an allocation without tasks, of which a node checks only the
 * ports. Returns NULL if the group has no static port. */
static struct nm_alloc_update_request *question_new(struct port_check *check)
{
    const struct nm_task_group *group = check->group;
    struct nm_arena *arena = check->call->arena;
    struct nm_alloc_update_request *request;
    struct nm_task_group *empty;
    struct nm_alloc *alloc;
    nm_list ports = { 0 };

    networks_list_static_ports(&group->networks, arena, &ports);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (task->resources)
            networks_list_static_ports(&task->resources->networks, arena, &ports);
    }
    if (!ports.n)
        return NULL;
    empty = NM_NEW(arena, nm_task_group);
    empty->name = group->name;
    if (group->networks.n) {
        struct nm_network_resource *network = NM_NEW(arena, nm_network_resource);

        network->mode = NM_AT(nm_network_resource, group->networks, 0)->mode;
        nm_list_push(arena, &empty->networks, network);
    }
    alloc = NM_NEW(arena, nm_alloc);
    alloc->id = endpoint_new_uuid(check->call);
    alloc->node_id = check->node_id;
    alloc->task_group = group->name;
    alloc->job = NM_NEW(arena, nm_job);
    alloc->job->id = alloc->job_id = check->job->id;
    alloc->job->namespace = alloc->namespace = check->job->namespace;
    nm_list_push(arena, &alloc->job->task_groups, empty);
    alloc->allocated_resources = NM_NEW(arena, nm_allocated_resources);
    alloc->allocated_resources->shared = NM_NEW(arena, nm_allocated_shared_resources);
    alloc->allocated_resources->shared->ports = ports;
    request = NM_NEW(arena, nm_alloc_update_request);
    nm_list_push(arena, &request->alloc, alloc);
    return request;
}

static void check_end_group(struct port_check *check)
{
    env_timer(server_env(check->call->server), &check->call->timer, 0, check_next_group,
              check);
}

static void check_on_timeout(void *arg)
{
    struct port_check *check = arg;

    endpoint_cancel_node_requests(check->call);
    check->done(check->call);
}

static void check_on_answer(const struct nm_error *error, void *response, void *arg)
{
    const struct nm_string_response *answer = response;
    struct port_check *check = arg;
    struct endpoint_call *call = check->call;

    call->node_requests.n = 0;
    env_timer_cancel(server_env(call->server), &call->timer);
    if (error || nm_empty(answer->value)) {
        check_end_group(check);
        return;
    }
    if (!check->rejection)
        check->rejection =
            job_format_rejection(call->arena, check->node_id, answer->value);
    check_next_node(check);
}

static void check_ask_node(struct port_check *check, int64_t wait_ns)
{
    struct endpoint_call *call = check->call;
    struct rpc_pending *pending =
        rpc_call_node(server_rpc(call->server), check->node_id, RPC_allocations_validate,
                      check->question, check_on_answer, check);

    nm_list_push(call->arena, &call->node_requests, pending);
    env_timer(server_env(call->server), &call->timer, pending ? wait_ns : 0,
              check_on_timeout, check);
}

/* Visits one node in each loop iteration. */
static void check_next_node(void *arg)
{
    struct port_check *check = arg;
    struct endpoint_call *call = check->call;
    struct store_iter nodes = store_nodes(endpoint_store(call), NULL);
    int64_t wait_ns = check->deadline_ns - endpoint_now(call);
    const struct nm_node *node;

    store_iter_seek(&nodes, check->node_id);
    node = store_next(&nodes);
    if (node && nm_streq(node->id, check->node_id))
        node = store_next(&nodes);
    if (!node)
        call->job_admission->port_rejections[check->next_group - 1] = check->rejection;
    if (!node || wait_ns <= 0) {
        check_end_group(check);
        return;
    }
    snprintf(check->node_id, sizeof check->node_id, "%s", node->id);
    if (!node_fits_group(node, check->job, check->group))
        env_timer(server_env(call->server), &call->timer, 0, check_next_node, check);
    else if (sched_node_client(node) == SCHED_CLIENT_OWN)
        check_ask_node(check, NM_MIN(wait_ns, CHECK_WAIT_NS));
    else
        check_end_group(check);
}

static void check_next_group(void *arg)
{
    struct port_check *check = arg;

    while (check->next_group < check->job->task_groups.n &&
           endpoint_now(check->call) < check->deadline_ns) {
        check->group = check->job->task_groups.v[check->next_group++];
        check->node_id[0] = '\0';
        check->rejection = NULL;
        check->question = question_new(check);
        if (check->question) {
            check_next_node(check);
            return;
        }
    }
    check->done(check->call);
}

void job_check_ports(struct endpoint_call *call, const struct nm_job *job,
                     void (*done)(struct endpoint_call *call))
{
    struct port_check *check;

    if (!endpoint_may(call, job->namespace,
                      ACL_BIT(ACL_NS_SUBMIT_JOB) | ACL_BIT(ACL_NS_REGISTER_JOB))) {
        done(call);
        return;
    }
    call->job_admission->port_rejections =
        NM_GET_N(call->arena, job->task_groups.n, const char *);
    check = NM_GET(call->arena, struct port_check);
    *check = (struct port_check){ .call = call,
                                  .job = job,
                                  .deadline_ns = endpoint_now(call) + CHECK_WAIT_NS,
                                  .done = done };
    check_next_group(check);
}

/* Returns true if a dependency, a schedule or a queue postpones the start of the group.
 */
static bool group_starts_later(const struct nm_group_order *order)
{
    return nm_state_is(order->state, NM_ORDER_WAITING) ||
           nm_state_is(order->state, NM_ORDER_SCHEDULED) ||
           nm_state_is(order->state, NM_ORDER_QUEUED);
}

/* Sets gets_allocs[i] for each group with is_held[i] whose live allocations the job will
 * replace after the wait. Compares only one allocation of a group, and clears is_held. */
static void held_groups_find_updates(struct endpoint_call *call, const struct nm_job *job,
                                     struct nm_places *groups, bool *is_held,
                                     bool *gets_allocs)
{
    struct store_iter it =
        store_allocs_by_job(endpoint_store(call), job->namespace, job->id);
    const struct store_alloc *alloc;

    while ((alloc = store_next_alloc(&it)) != NULL) {
        uint32_t at = nm_places_get(groups, alloc->task_group);

        if (at == NM_NOWHERE || !is_held[at] || alloc->is_terminal || !alloc->job)
            continue;
        is_held[at] = false;
        gets_allocs[at] |=
            jobspec_group_is_destructive(alloc->job, job, alloc->task_group, NULL);
    }
}

void job_warn_of_ports(struct endpoint_call *call, const struct nm_job *job,
                       const struct sched_output *output)
{
    _cleanup_(nm_places_done) struct nm_places refused = { 0 };
    const char **rejections = call->job_admission->port_rejections;
    nm_dict groups = { 0 };
    bool *gets_allocs, *is_held, has_held = false;

    if (!rejections || job->stop)
        return;
    gets_allocs = NM_GET_N(call->arena, job->task_groups.n, bool);
    is_held = NM_GET_N(call->arena, job->task_groups.n, bool);
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (rejections[i])
            nm_places_put(&refused, NM_AT(nm_task_group, job->task_groups, i)->name, i);
    for (uint32_t i = 0; output->order && i < output->order->groups.n; i++) {
        const struct nm_group_order *order = output->order->groups.v[i];
        uint32_t at = nm_places_get(&refused, order->name);

        if (at != NM_NOWHERE && group_starts_later(order))
            gets_allocs[at] = NM_AT(nm_task_group, job->task_groups, at)->count > 0;
    }
    if (output->plan && output->plan->annotations)
        groups = output->plan->annotations->desired_tg_updates;
    for (uint32_t i = 0; i < groups.n; i++) {
        const struct nm_desired_updates *updates = groups.v[i];
        uint32_t at = nm_places_get(&refused, groups.k[i]);

        if (at == NM_NOWHERE)
            continue;
        /* An existing allocation can keep a port that a new one does not get. */
        if (updates->place || updates->destructive_update || updates->canary) {
            gets_allocs[at] = true;
        } else if (gets_allocs[at] && (updates->ignore || updates->in_place_update)) {
            gets_allocs[at] = false;
            is_held[at] = has_held = true;
        }
    }
    if (has_held)
        held_groups_find_updates(call, job, &refused, is_held, gets_allocs);
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (gets_allocs[i])
            nm_strings_push(
                call->arena, &call->job_admission->warnings,
                nm_arena_printf(call->arena, NM_REFUSAL_OF_PORT "\"%.64s\": %s",
                                NM_AT(nm_task_group, job->task_groups, i)->name,
                                rejections[i]));
}

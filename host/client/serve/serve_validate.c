/* SPDX-License-Identifier: Apache-2.0 */
/* Answers why this node would reject an allocation that a server has only planned
 * (endpoints/job/job_drivers.c). The node saves nothing and starts no task. An error
 * means that the node cannot judge the allocation. For an allocation that exists, the
 * node checks only the services of its next version. */
#include "client/allocation/allocation.h"
#include "client/serve/serve.h"
#include "client/services/services.h"
#include "client/state/share.h"
#include "jobspec/environment/taskenv.h"

/* Drivers check a config before they download its image, which can take much longer. */
#define REJECTION_WAIT_NS (3 * NM_SECOND)
/* No quota covers these tasks, and each can hold a thread of its driver. */
#define NAMESPACE_TASKS_MAX 128 /* the largest group */
#define NODE_TASKS_MAX 512

/* The arena of the call contains this struct. */
struct alloc_validation {
    struct nm_list item; /* in client->validations */
    struct rpc_call *call;
    struct alloc_runner *alloc;
    struct nm_timer timer;
    bool is_trial;              /* `alloc` runs, and only its next services are tried */
    struct share_ticket ticket; /* of a trial */
    bool is_above_limit; /* The node has reduced a full check to the schema. */
};

static void validation_abstain(struct rpc_call *call)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -EAGAIN, "the node cannot check this allocation");
    rpc_fail(call, &error);
}

/* A consent overrules the rejections of other nodes, so it needs all checks. */
static void validation_finish(const char *rejection, bool is_complete, void *arg)
{
    struct alloc_validation *validation = arg;
    struct nm_string_response *response = validation->call->resp;
    bool can_judge = rejection || (is_complete && !validation->is_above_limit);

    response->value = nm_arena_str(validation->call->arena, nm_s(rejection));
    nm_list_del(&validation->item);
    env_timer_cancel(validation->alloc->client->env, &validation->timer);
    share_release(&validation->ticket);
    if (!validation->is_trial)
        alloc_prefetch_cancel(validation->alloc);
    alloc_runner_unref(validation->alloc);
    if (can_judge)
        rpc_reply(validation->call);
    else
        validation_abstain(validation->call);
}

static void validation_on_timeout(void *arg)
{
    struct alloc_validation *validation = arg;

    validation_finish(
        NULL, !validation->is_trial && !alloc_prefetch_awaits_share(validation->alloc),
        validation);
}

static bool client_has_room(struct client *client, const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = task_env_group(alloc);
    size_t own_count = group ? group->tasks.n : 0, other_count = 0;

    NM_LIST_EACH (item, &client->validations) {
        const struct alloc_runner *other =
            NM_CONTAINER(item, struct alloc_validation, item)->alloc;

        if (!other->detached || !other->alloc->allocated_resources)
            continue;
        if (nm_streq(other->alloc->namespace, alloc->namespace))
            own_count += other->tasks_n;
        else
            other_count += other->tasks_n;
    }
    return own_count <= NAMESPACE_TASKS_MAX && own_count + other_count <= NODE_TASKS_MAX;
}

/* Above the limits, the allocation gets no resources, so only its schema is checked. */
static void validation_create_runner(struct alloc_validation *validation,
                                     struct client *client,
                                     const struct nm_alloc *planned)
{
    struct nm_alloc *alloc = NM_SHALLOW(validation->call->arena, nm_alloc, planned);

    validation->is_above_limit =
        alloc->allocated_resources && !client_has_room(client, alloc);
    if (validation->is_above_limit)
        alloc->allocated_resources = NULL;
    validation->alloc = alloc_runner_new_detached(client, alloc);
}

static void validation_check_ports(struct alloc_validation *validation)
{
    struct nm_error error = { 0 };
    const char *rejection = NULL;

    if (alloc_network_check(validation->alloc, &error) < 0)
        rejection = nm_arena_printf(validation->call->arena, "a port: %s", error.what);
    validation_finish(rejection, true, validation);
}

static void validation_try_services(void *arg)
{
    struct alloc_validation *validation = arg;
    const struct nm_alloc_update_request *request = validation->call->req;
    struct alloc_runner *alloc = validation->alloc;
    int64_t start_ns = alloc->client->o.template_cpu_ns();
    const char *fault =
        alloc->phase == ALLOC_RUNNING && !alloc->ending
            ? alloc_try_services(alloc, request->alloc.v[0], validation->call->arena)
            : NULL;

    share_charge_cpu(&validation->ticket, alloc->client->o.template_cpu_ns() - start_ns);
    validation_finish(nm_empty(fault) ? NULL : fault, fault != NULL, validation);
}

static void validation_start_trial(struct alloc_validation *validation)
{
    struct alloc_runner *alloc = validation->alloc;

    validation->ticket = (struct share_ticket){ .kind = SHARE_UPDATE_CHECK,
                                                .on_granted = validation_try_services,
                                                .arg = validation };
    if (share_acquire(alloc->client, alloc->alloc->namespace, &validation->ticket))
        validation_try_services(validation);
}

void serve_alloc_validate(struct rpc_call *call, void *arg)
{
    const struct nm_alloc_update_request *request = call->req;
    struct alloc_validation *validation = NM_GET(call->arena, struct alloc_validation);
    const struct nm_alloc *alloc = request->alloc.n == 1 ? request->alloc.v[0] : NULL;
    struct client *client = arg;

    if (!alloc || !client->restored || !client->node.desc) {
        validation_abstain(call);
        return;
    }
    validation->call = call;
    validation->is_trial = alloc->create_index != 0;
    if (!validation->is_trial)
        validation_create_runner(validation, client, alloc);
    else if (client_alloc(client, alloc->id))
        validation->alloc = alloc_runner_ref(client_alloc(client, alloc->id));
    if (!validation->alloc) {
        validation_abstain(call);
        return;
    }
    nm_list_add(&client->validations, &validation->item);
    env_timer(client->env, &validation->timer, REJECTION_WAIT_NS, validation_on_timeout,
              validation);
    if (validation->is_trial)
        validation_start_trial(validation);
    else if (validation->alloc->tasks_n)
        alloc_prefetch_validate(validation->alloc, validation_finish, validation);
    else /* a question of endpoints/job/job_ports.c */
        validation_check_ports(validation);
}

void serve_validations_stop(struct client *client)
{
    NM_LIST_EACH_SAFE (item, &client->validations)
        validation_finish(NULL, false, NM_CONTAINER(item, struct alloc_validation, item));
}

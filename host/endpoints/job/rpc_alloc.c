/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Alloc.*: reads for users and nodes, stopping, and workload identities
 * (docs/internals/servers.md, "Identities").
 *
 * The identities of an allocation are signed by a worker thread when its node fetches it,
 * so that they do not delay the scheduler. */
#include "endpoints/call_memory.h"
#include "endpoints/internal.h"
#include "endpoints/list_budget.h"
#include "model/service_fault.h"

#define DELIVERY_BYTES_MAX (32u << 20) /* of the jobs in one answer of GetAllocs */
#define DELIVERY_CLAIMS_MAX (4u << 20) /* bytes of the claims in such an answer */

/* ---- stubs ------------------------------------------------------------------------- */

struct nm_alloc_list_stub *endpoint_alloc_stub(struct endpoint_call *call,
                                               const struct nm_alloc *alloc,
                                               bool resources, bool task_states)
{
    struct nm_alloc_list_stub *stub = NM_NEW(call->arena, nm_alloc_list_stub);

    endpoint_keep(call, alloc);
    stub->id = alloc->id;
    stub->eval_id = alloc->eval_id;
    stub->name = alloc->name;
    stub->namespace = alloc->namespace;
    stub->node_id = alloc->node_id;
    stub->node_name = alloc->node_name;
    stub->job_id = alloc->job_id;
    if (alloc->job) {
        stub->job_type = alloc->job->type;
        stub->job_version = alloc->job->version;
    }
    stub->task_group = alloc->task_group;
    stub->desired_status = alloc->desired_status;
    stub->desired_description = alloc->desired_description;
    stub->client_status = alloc->client_status;
    stub->client_description = alloc->client_description;
    stub->desired_transition = alloc->desired_transition;
    stub->deployment_status = alloc->deployment_status;
    stub->followup_eval_id = alloc->followup_eval_id;
    stub->next_allocation = alloc->next_allocation;
    stub->reschedule_tracker = alloc->reschedule_tracker;
    stub->preempted_allocations = alloc->preempted_allocations;
    stub->preempted_by_allocation = alloc->preempted_by_allocation;
    stub->create_index = alloc->create_index;
    stub->modify_index = alloc->modify_index;
    stub->create_time = alloc->create_time;
    stub->modify_time = alloc->modify_time;
    if (resources)
        stub->allocated_resources = alloc->allocated_resources;
    if (task_states)
        stub->task_states = alloc->task_states;
    return stub;
}

int endpoint_alloc_stubs(struct endpoint_call *call, const struct nm_job *job,
                         struct store_iter of, nm_list *ret, struct nm_error *error)
{
    const struct store_alloc *row;

    *ret = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((row = store_next_alloc(&of)) != NULL) {
        bool was_packed = !row->open;
        const struct nm_alloc *alloc;

        /* The object on which the rights were checked can be deleted. */
        if (!endpoint_may_see(call, row->namespace) ||
            (job && row->job && row->job->create_index != job->create_index))
            continue;
        alloc = store_alloc_open(row);
        if (was_packed && call_memory_count_unpacked(call, alloc, true, error) < 0)
            return error->code;
        nm_list_push(call->arena, ret, endpoint_alloc_stub(call, alloc, false, true));
    }
    endpoint_set_index_of_table(call, STORE_ALLOCS);
    return 0;
}

/* ---- List -------------------------------------------------------------------------- */

static bool alloc_is_listed(struct endpoint_page *page, const void *row)
{
    return endpoint_ns_is_listed(page->call, ((const struct nm_alloc *)row)->namespace);
}

/* `unready` leaves out the checks if `update` ignores them. */
static bool alloc_has_failing_check(const struct nm_alloc *alloc)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) &&
           !nm_empty(alloc->service_fault) &&
           !nm_service_fault_is_minor(alloc->service_fault);
}

static void alloc_add_to_list(struct endpoint_page *page, const void *row)
{
    const struct nm_alloc_list_request *in = page->call->req;
    struct nm_alloc_list_response *response = page->call->resp;
    const struct nm_alloc *alloc = row;
    struct nm_alloc_list_stub *stub =
        endpoint_alloc_stub(page->call, alloc, in->fields && in->fields->resources,
                            !in->fields || in->fields->task_states);

    stub->unready = in->health && (alloc->unready || alloc_has_failing_check(alloc));
    nm_list_push(page->call->arena, &response->allocations, stub);
}

static int alloc_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_alloc_list_response *response = call->resp;
    bool prefix = !nm_empty(call->options->prefix);
    struct endpoint_page page = {
        .call = call,
        .it = prefix ? store_allocs(endpoint_store(call), call->options->prefix)
                     : store_allocs_by_create(endpoint_store(call)),
        .schema = &nm_alloc_schema,
        .keep = alloc_is_listed,
        .add = alloc_add_to_list,
    };

    if (!endpoint_check_uuid_prefix(call->options->prefix, "alloc", error))
        return error->code;
    response->allocations = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_of_table(call, STORE_ALLOCS);
    return endpoint_page_run(&page, error);
}

static void alloc_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ALLOCS);
}

static void alloc_list(struct endpoint_call *call)
{
    struct nm_alloc_list_response *response = call->resp;

    endpoint_read(call, &response->meta, alloc_watch_list, alloc_run_list);
}

/* ---- GetAlloc ---------------------------------------------------------------------- */

/* Returns a restore marker, or a tombstone on another node, that can stand for the same
 * instance as `alloc`. Returns NULL if there is none. */
static const struct nm_alloc_tombstone *
alloc_find_forgotten_namesake(const struct store *store, const struct nm_alloc *alloc)
{
    const struct nm_alloc_tombstone *tombstone;
    struct store_iter it;

    if (!alloc->job || nm_streq(alloc->job->type, "system") ||
        nm_streq(alloc->job->type, "sysbatch"))
        return NULL;
    it = store_scan(store, STORE_ALLOC_TOMBSTONES_BY_JOB, 2, "", "", NULL);
    tombstone = store_next(&it);
    if (tombstone && (alloc->job->create_index < tombstone->restore_index ||
                      !nm_empty(alloc->job->parent_id)))
        return tombstone;
    it = store_scan(store, STORE_ALLOC_TOMBSTONES_BY_JOB, 2, alloc->namespace,
                    alloc->job_id, alloc->name);
    while ((tombstone = store_next(&it)) != NULL)
        if (!nm_streq(tombstone->node_id, alloc->node_id))
            return tombstone;
    return NULL;
}

/* Returns a tombstone that delays the clearance of the allocation (NULL: none), or NULL.
 */
static const struct nm_alloc_tombstone *
alloc_find_awaited_tombstone(struct endpoint_call *call, const struct nm_alloc *alloc)
{
    const struct store *store = endpoint_store(call);
    const struct nm_alloc_tombstone *tombstone;
    struct store_iter it;

    if (!alloc || !store_count(store, STORE_ALLOC_TOMBSTONES))
        return NULL;
    tombstone = alloc_find_forgotten_namesake(store, alloc);
    if (tombstone || !alloc->needs_clearance)
        return tombstone;
    it = sched_group_tombstones(store, alloc, call->arena);
    return store_next(&it);
}

/* Answers whether the allocation can start (docs/internals/scheduling.md, "Clearance").
 */
static void alloc_answer_clearance(struct endpoint_call *call,
                                   const struct nm_alloc *alloc,
                                   struct nm_single_alloc_response *response)
{
    const struct store *store = endpoint_store(call);
    const struct nm_alloc_tombstone *awaited = alloc_find_awaited_tombstone(call, alloc);

    response->awaits_purged = awaited != NULL;
    response->awaited_node = awaited && awaited->restore_index
                                 ? nm_arena_str(call->arena, awaited->node_id)
                                 : "";
    response->work_is_done = alloc->needs_clearance &&
                             server_all_speak(call->server, SERVER_SPEAKS_CLEARANCE) &&
                             sched_alloc_find_late_success(store, alloc);
    /* The deletion of a tombstone must end the blocking query of a waiting client. */
    if (alloc->needs_clearance || (call->options->min_query_index &&
                                   nm_state_is(alloc->client_status, NM_ALLOC_PENDING)))
        endpoint_set_index(call, store_index(store, STORE_ALLOC_TOMBSTONES));
}

static void alloc_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_alloc_specific_request *in = call->req;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->alloc_id);
    const struct nm_alloc_tombstone *awaited = alloc_find_awaited_tombstone(call, alloc);

    if (awaited)
        store_watch_key(watch, STORE_BY_ALLOC_TOMBSTONES, awaited->id, NULL);
    if (alloc)
        store_watch_key(watch, STORE_BY_ALLOCS, in->alloc_id, NULL);
    else if (store_alloc_tombstone(endpoint_store(call), in->alloc_id))
        store_watch_key(watch, STORE_BY_ALLOC_TOMBSTONES, in->alloc_id, NULL);
    else
        store_watch_table(watch, STORE_ALLOCS);
}

static void networks_append(struct nm_arena *arena, nm_list *to, const nm_list *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_list_push(arena, to, from->v[i]);
}

static void resources_add(struct nm_arena *arena, struct nm_resources *sum,
                          const struct nm_resources *resources)
{
    sum->cpu += resources->cpu;
    sum->memory_mb += resources->memory_mb;
    sum->memory_max_mb +=
        resources->memory_max_mb ? resources->memory_max_mb : resources->memory_mb;
    sum->disk_mb += resources->disk_mb;
    networks_append(arena, &sum->networks, &resources->networks);
}

/* Appends the name and instance count of each device in `from` to `to`. The older forms
 * list devices only in the allocation's total, not for each task. */
static void devices_append_counts(struct nm_arena *arena, nm_list *to,
                                  const nm_list *from)
{
    for (uint32_t i = 0; i < from->n; i++) {
        const struct nm_allocated_device_resource *device = from->v[i];
        struct nm_requested_device *requested_device = NM_NEW(arena, nm_requested_device);

        requested_device->name = nm_arena_printf(arena, "%s/%s/%s", device->vendor,
                                                 device->type, device->name);
        requested_device->count = device->device_ids.n;
        nm_list_push(arena, to, requested_device);
    }
}

/* Computes the older forms of an allocation's resources for clients that still read them.
 * The state contains only AllocatedResources. */
static void alloc_set_legacy_resources(struct nm_arena *arena, struct nm_alloc *alloc)
{
    const struct nm_allocated_resources *have = alloc->allocated_resources;

    if (!have || alloc->resources)
        return;
    alloc->resources = NM_NEW(arena, nm_resources);
    for (uint32_t i = 0; i < have->tasks.n; i++) {
        const struct nm_allocated_task_resources *resources = have->tasks.v[i];
        struct nm_resources *r = NM_NEW(arena, nm_resources);

        r->cpu = resources->cpu->cpu_shares;
        r->memory_mb = resources->memory->memory_mb;
        networks_append(arena, &r->networks, &resources->networks);
        nm_dict_put(arena, &alloc->task_resources, have->tasks.k[i], r);
        resources_add(arena, alloc->resources, r);
        devices_append_counts(arena, &alloc->resources->devices, &resources->devices);
    }
    if (alloc->shared_resources)
        resources_add(arena, alloc->resources, alloc->shared_resources);
}

struct nm_alloc *endpoint_alloc_view(struct server *server, struct nm_arena *arena,
                                     const struct nm_alloc *stored)
{
    struct nm_alloc *alloc = NM_SHALLOW(arena, nm_alloc, stored);

    if (nm_empty(alloc->signing_key_id)) /* the identities will be signed with this key */
        alloc->signing_key_id =
            nm_arena_str(arena, nm_s(keyring_active_id(server_keyring(server))));
    alloc_set_legacy_resources(arena, alloc);
    return alloc;
}

/* Each successor on a node asks for its predecessor. With the whole job in each answer,
 * the answers could fill the session of the node. */
static void alloc_answer_status(struct endpoint_call *call, const struct nm_alloc *alloc,
                                struct nm_single_alloc_response *response)
{
    struct nm_alloc *status = NM_NEW(call->arena, nm_alloc);

    endpoint_keep(call, alloc);
    status->id = alloc->id;
    status->namespace = alloc->namespace;
    status->node_id = alloc->node_id;
    status->desired_status = alloc->desired_status;
    status->client_status = alloc->client_status;
    response->alloc = status;
    response->status_only = true;
    response->has_started = jobspec_alloc_has_started(alloc);
    response->stopping_until = jobspec_alloc_stopping_until(alloc);
}

static int alloc_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_alloc_specific_request *in = call->req;
    struct nm_single_alloc_response *response = call->resp;
    const struct nm_alloc *alloc;

    if (!endpoint_check_uuid(in->alloc_id, "alloc", error))
        return error->code;
    alloc = store_alloc(endpoint_store(call), in->alloc_id);
    response->alloc = NULL;
    response->has_tombstone =
        store_alloc_tombstone(endpoint_store(call), in->alloc_id) != NULL;
    if (!alloc) {
        endpoint_set_index_of_table(call, STORE_ALLOCS);
        endpoint_set_index(call,
                           store_index(endpoint_store(call), STORE_ALLOC_TOMBSTONES));
        return 0;
    }
    if (in->status_only)
        alloc_answer_status(call, alloc, response);
    else
        response->alloc = endpoint_alloc_view(call->server, call->arena, alloc);
    alloc_answer_clearance(call, alloc, response);
    endpoint_set_index(call, alloc->modify_index);
    return 0;
}

static void alloc_get(struct endpoint_call *call)
{
    struct nm_single_alloc_response *response = call->resp;

    endpoint_read(call, &response->meta, alloc_watch_get, alloc_run_get);
}

/* ---- GetAllocs: allocations for their node, with default identities ---------------- */

bool endpoint_alloc_has_finished(const struct nm_alloc *alloc)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE) ||
           nm_state_is(alloc->client_status, NM_ALLOC_FAILED);
}

/* Returns the allocation if it is on the calling node, or NULL. The authorization accepts
 * unknown IDs, and such an allocation can appear while the call blocks. */
static const struct nm_alloc *caller_find_alloc(const struct endpoint_call *call,
                                                const char *id)
{
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), id);

    if (!alloc || !call->caller.node || !nm_streq(alloc->node_id, call->caller.node->id))
        return NULL;
    return alloc;
}

struct alloc_recipient {
    struct nm_alloc *alloc;
    const char *task;
};

struct alloc_delivery {
    struct alloc_recipient *to;
    struct keyring_claims *claims;
    size_t n;
    size_t bytes; /* of `claims` */
};

static void alloc_watch_get_many(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_allocs_get_request *in = call->req;

    if (in->alloc_ids.n > STORE_WATCH_NAMES_MAX) {
        store_watch_table(watch, STORE_ALLOCS);
        return;
    }
    for (uint32_t i = 0; i < in->alloc_ids.n; i++)
        store_watch_key(watch, STORE_BY_ALLOCS, in->alloc_ids.v[i], NULL);
}

/* Returns the allocations when all of them exist and one is newer than MinQueryIndex;
 * otherwise the call blocks. If this server has a newer state but an allocation is
 * missing, the allocation was deleted: the answer then contains the others. */
static int alloc_run_get_many(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_allocs_get_request *in = call->req;
    struct nm_allocs_get_response *response = call->resp;
    uint64_t newest = 0;
    nm_list found = { 0, NM_GET_N(call->arena, 1, void *) };

    response->allocs = (nm_list){ 0 };
    for (uint32_t i = 0; i < in->alloc_ids.n; i++) {
        const struct nm_alloc *alloc;

        if (!endpoint_check_uuid(in->alloc_ids.v[i], "alloc", error))
            return error->code;
        alloc = caller_find_alloc(call, in->alloc_ids.v[i]);
        if (!alloc)
            continue;
        newest = NM_MAX(newest, alloc->modify_index);
        nm_list_push(call->arena, &found, endpoint_keep(call, alloc));
    }
    if (found.n == in->alloc_ids.n && newest > call->options->min_query_index) {
        response->allocs = found;
        endpoint_set_index(call, newest);
    } else if (found.n < in->alloc_ids.n &&
               store_index(endpoint_store(call), STORE_ALLOCS) >
                   call->options->min_query_index) {
        response->allocs = found;
        endpoint_set_index_of_table(call, STORE_ALLOCS);
    } else {
        endpoint_set_index_of_table(call, STORE_ALLOCS);
        call->meta->index = NM_MIN(call->meta->index, call->options->min_query_index);
    }
    return 0;
}

/* Returns true if the token of this identity is given neither to the task nor to another
 * system. Only the Nomad client uses it, for requests to the servers. */
static bool identity_is_for_servers_only(const struct nm_workload_identity *id)
{
    return !id->env && !id->file && nm_empty(id->filepath) && id->audience.n <= 1 &&
           (!id->audience.n || nm_streq(id->audience.v[0], "nomadproject.io"));
}

static void delivery_add_claims(struct endpoint_call *call,
                                struct alloc_delivery *delivery, struct nm_alloc *alloc)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;
    bool can_return_to_nomad = sched_node_client(call->caller.node) == SCHED_CLIENT_NOMAD;
    size_t bytes = 0;

    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (!task->identity)
            continue;
        claims_fill(call, alloc, task->identity, task->name, false,
                    &delivery->claims[delivery->n]);
        bytes += claims_count_bytes(&delivery->claims[delivery->n]);
        /* The client requests the missing tokens, and then gets the reason. */
        if (bytes > claims_get_limit(group->tasks.n))
            break;
        delivery->claims[delivery->n].for_servers_only =
            !can_return_to_nomad && identity_is_for_servers_only(task->identity);
        delivery->to[delivery->n].alloc = alloc;
        delivery->to[delivery->n++].task = task->name;
    }
    delivery->bytes += bytes;
}

static size_t allocs_count_tasks(const nm_list *allocs)
{
    size_t n = 0;

    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *alloc = allocs->v[i];
        const struct nm_task_group *group =
            alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

        n += group ? group->tasks.n : 0;
    }
    return n;
}

static void delivery_on_signed(void *arg, char **tokens, size_t count)
{
    struct endpoint_call *call = arg;
    struct alloc_delivery *delivery = call->state;
    const char *key = keyring_active_id(server_keyring(call->server));

    for (size_t i = 0; tokens && i < count; i++) {
        struct nm_alloc *alloc = delivery->to[i].alloc;

        nm_map_set(call->arena, &alloc->signed_identities, delivery->to[i].task,
                   tokens[i]);
        alloc->signing_key_id = nm_arena_str(call->arena, nm_s(key));
    }
    endpoint_reply(call);
}

/* Keeps each allocation once. Otherwise each repetition of an ID would add a whole job
 * and its signatures to the answer. */
static void allocs_remove_duplicates(nm_list *allocs)
{
    struct nm_map *seen = nm_map_new();
    uint32_t count = 0;

    for (uint32_t i = 0; i < allocs->n; i++) {
        struct nm_alloc *alloc = allocs->v[i];

        if (!nm_map_put(seen, alloc->id, alloc))
            allocs->v[count++] = alloc;
    }
    allocs->n = count;
    nm_map_free(seen);
}

static void delivery_sign_identities(struct endpoint_call *call)
{
    struct nm_allocs_get_response *response = call->resp;
    struct alloc_delivery *delivery = call->state =
        NM_GET(call->arena, struct alloc_delivery);
    bool accepts_parts = sched_node_client(call->caller.node) == SCHED_CLIENT_OWN;
    size_t max;

    allocs_remove_duplicates(&response->allocs);
    /* Other clients get all that one message can contain. */
    response->allocs.n = list_budget_count_allocs(
        &response->allocs, accepts_parts ? DELIVERY_BYTES_MAX : NM_RPC_BODY_MAX);
    max = allocs_count_tasks(&response->allocs);
    delivery->to = NM_GET_N(call->arena, max + 1, struct alloc_recipient);
    delivery->claims = NM_GET_N(call->arena, max + 1, struct keyring_claims);
    for (uint32_t i = 0; i < response->allocs.n; i++) {
        struct nm_alloc *alloc = NM_SHALLOW(call->arena, nm_alloc, response->allocs.v[i]);

        memset(&alloc->signed_identities, 0, sizeof alloc->signed_identities);
        alloc->needs_clearance |= alloc_find_awaited_tombstone(call, alloc) != NULL;
        response->allocs.v[i] = alloc;
        if (!endpoint_alloc_has_finished(alloc))
            delivery_add_claims(call, delivery, alloc);
        if (accepts_parts && delivery->bytes > DELIVERY_CLAIMS_MAX)
            response->allocs.n = i + 1;
    }
    if (delivery->n)
        keyring_sign(server_keyring(call->server), delivery->claims, delivery->n,
                     delivery_on_signed, call);
    else
        endpoint_reply(call);
}

static void alloc_get_many(struct endpoint_call *call)
{
    struct nm_allocs_get_response *response = call->resp;

    call->finish_fn = delivery_sign_identities;
    endpoint_read(call, &response->meta, alloc_watch_get_many, alloc_run_get_many);
}

/* ---- SignIdentities: the requested identities -------------------------------------- */

enum { WORKLOAD_TASK, WORKLOAD_SERVICE };

struct alloc_sign_request {
    struct nm_signed_workload_identity **to;
    struct keyring_claims *claims;
    size_t n;
    size_t bytes; /* of `claims` */
};

static void signing_reject(struct endpoint_call *call,
                           const struct nm_workload_identity_request *request,
                           const char *reason)
{
    struct nm_alloc_identities_response *response = call->resp;
    struct nm_rejection *no = NM_NEW(call->arena, nm_rejection);

    no->alloc_id = request->alloc_id;
    no->identity_name = request->identity_name;
    no->workload_identifier = request->workload_identifier;
    no->workload_type = request->workload_type;
    no->interpolated_workload_identifier = request->interpolated_workload_identifier;
    no->reason = reason;
    nm_list_push(call->arena, &response->rejections, no);
}

static const struct nm_workload_identity *
group_find_task_identity(const struct nm_task_group *group, const char *task,
                         const char *name)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *spec = group->tasks.v[i];

        if (!nm_streq(spec->name, task))
            continue;
        if (spec->identity && nm_streq(spec->identity->name, name))
            return spec->identity;
        for (uint32_t k = 0; k < spec->identities.n; k++) {
            const struct nm_workload_identity *id = spec->identities.v[k];

            if (nm_streq(id->name, name))
                return id;
        }
    }
    return NULL;
}

static const struct nm_workload_identity *
services_find_identity(const nm_list *services, const char *service, const char *name)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *s = services->v[i];

        if (s->identity && nm_streq(s->identity->name, name) &&
            (nm_streq(s->name, service) || nm_streq(s->identity->service_name, service)))
            return s->identity;
    }
    return NULL;
}

static const struct nm_workload_identity *
group_find_service_identity(const struct nm_task_group *group, const char *service,
                            const char *name)
{
    const struct nm_workload_identity *id =
        services_find_identity(&group->services, service, name);

    for (uint32_t i = 0; !id && i < group->tasks.n; i++)
        id = services_find_identity(&NM_AT(nm_task, group->tasks, i)->services, service,
                                    name);
    return id;
}

static void signing_add(struct endpoint_call *call, struct alloc_sign_request *request,
                        const struct nm_workload_identity_request *identity_request,
                        const struct nm_alloc *alloc,
                        const struct nm_workload_identity *id)
{
    struct nm_signed_workload_identity *to =
        NM_NEW(call->arena, nm_signed_workload_identity);
    bool service = identity_request->workload_type == WORKLOAD_SERVICE;
    const char *workload =
        service && !nm_empty(identity_request->interpolated_workload_identifier)
            ? identity_request->interpolated_workload_identifier
            : identity_request->workload_identifier;

    to->alloc_id = identity_request->alloc_id;
    to->identity_name = identity_request->identity_name;
    to->workload_identifier = identity_request->workload_identifier;
    to->workload_type = identity_request->workload_type;
    to->interpolated_workload_identifier =
        identity_request->interpolated_workload_identifier;
    claims_fill(call, alloc, id, workload, service, &request->claims[request->n]);
    if (request->claims[request->n].exp)
        to->expiration = nm_time_from_ns(request->claims[request->n].exp * NM_SECOND);
    request->bytes += claims_count_bytes(&request->claims[request->n]);
    request->to[request->n++] = to;
}

static void
signing_add_or_reject(struct endpoint_call *call, struct alloc_sign_request *request,
                      const struct nm_workload_identity_request *identity_request)
{
    const struct nm_alloc *alloc = caller_find_alloc(call, identity_request->alloc_id);
    const struct nm_task_group *tg =
        alloc && alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;
    const struct nm_workload_identity *id;

    if (!tg) {
        signing_reject(call, identity_request, "allocation not found");
        return;
    }
    if (endpoint_alloc_has_finished(alloc) ||
        fsm_alloc_outlives_namespace(endpoint_store(call), alloc)) {
        signing_reject(call, identity_request, "allocation is terminal");
        return;
    }
    if (identity_request->workload_type == WORKLOAD_SERVICE &&
        !nm_empty(identity_request->interpolated_workload_identifier) &&
        !jobspec_service_name_fits(identity_request->workload_identifier,
                                   identity_request->interpolated_workload_identifier)) {
        signing_reject(call, identity_request,
                       "the name of the service differs from that in the job");
        return;
    }
    if (identity_request->workload_type == WORKLOAD_SERVICE)
        id = group_find_service_identity(tg, identity_request->workload_identifier,
                                         identity_request->identity_name);
    else
        id = group_find_task_identity(tg, identity_request->workload_identifier,
                                      identity_request->identity_name);
    if (id)
        signing_add(call, request, identity_request, alloc, id);
    else
        signing_reject(call, identity_request, "identity not found");
}

static void signing_on_signed(void *arg, char **tokens, size_t count)
{
    struct endpoint_call *call = arg;
    struct alloc_sign_request *request = call->state;
    struct nm_alloc_identities_response *response = call->resp;

    if (!tokens) {
        endpoint_fail_http(call, 0, "no active key in the keyring");
        return;
    }
    for (size_t i = 0; i < count; i++) {
        request->to[i]->jwt = nm_arena_str(call->arena, tokens[i]);
        nm_list_push(call->arena, &response->signed_identities, request->to[i]);
    }
    endpoint_reply(call);
}

/* Prepares the claims once, after the wait, however often the state has changed. */
static void signing_start(struct endpoint_call *call)
{
    const struct nm_alloc_identities_request *in = call->req;
    struct alloc_sign_request *request = call->state =
        NM_GET(call->arena, struct alloc_sign_request);

    request->to = nm_arena_get_n(call->arena, in->identities.n, sizeof *request->to);
    request->claims = NM_GET_N(call->arena, in->identities.n, struct keyring_claims);
    for (uint32_t i = 0; i < in->identities.n; i++) {
        signing_add_or_reject(call, request, in->identities.v[i]);
        if (request->bytes > claims_get_limit(in->identities.n)) {
            endpoint_fail_http(call, 400,
                               "the claims of the identities have more than %zu bytes; "
                               "use shorter names, audiences and claims",
                               claims_get_limit(in->identities.n));
            return;
        }
    }
    if (request->n)
        keyring_sign(server_keyring(call->server), request->claims, request->n,
                     signing_on_signed, call);
    else
        endpoint_reply(call);
}

static void signing_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ALLOCS);
}

/* Blocks until this server's table of allocations has reached the index that the node
 * sent, because this server can lag behind the leader. */
static int signing_run(struct endpoint_call *call, struct nm_error *error)
{
    (void)error;
    endpoint_set_index_of_table(call, STORE_ALLOCS);
    return 0;
}

static void alloc_sign_identities(struct endpoint_call *call)
{
    const struct nm_alloc_identities_request *in = call->req;
    struct nm_alloc_identities_response *response = call->resp;

    if (in->identities.n == 0) {
        endpoint_fail_http(call, 0, "no identities to sign");
        return;
    }
    call->finish_fn = signing_start;
    endpoint_read(call, &response->meta, signing_watch, signing_run);
}

/* ---- Stop -------------------------------------------------------------------------- */

static void alloc_on_stopped(struct endpoint_call *call, uint64_t index,
                             const struct fsm_result *res)
{
    struct nm_alloc_stop_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static struct nm_desired_transition *
alloc_make_stop_transition(struct endpoint_call *call,
                           const struct nm_alloc_stop_request *in)
{
    struct nm_desired_transition *transition = NM_NEW(call->arena, nm_desired_transition);

    if (in->retry) {
        transition->reschedule = transition->force_reschedule = true;
        NM_SET(nm_desired_transition, transition, reschedule);
        NM_SET(nm_desired_transition, transition, force_reschedule);
        return transition;
    }
    transition->migrate = true;
    NM_SET(nm_desired_transition, transition, migrate);
    if (in->no_shutdown_delay) {
        transition->no_shutdown_delay = true;
        NM_SET(nm_desired_transition, transition, no_shutdown_delay);
    }
    if (in->reschedule) {
        transition->reschedule = true;
        NM_SET(nm_desired_transition, transition, reschedule);
    }
    return transition;
}

/* Checks a user's request to retry a failed allocation. Returns an error if the scheduler
 * would not replace the allocation. */
static int alloc_check_retry(struct endpoint_call *call, const struct nm_alloc *alloc,
                             struct nm_error *error)
{
    const struct nm_job *job =
        store_job(endpoint_store(call), alloc->namespace, alloc->job_id);

    if (!sched_alloc_has_failed(alloc))
        return nm_fail_http(error, 400, "the allocation has not failed: it is %s",
                            alloc->client_status);
    if (!nm_empty(alloc->next_allocation))
        return nm_fail_http(error, 400, "the allocation was already replaced by %s",
                            alloc->next_allocation);
    if (sched_job_stopped(job))
        return nm_fail_http(error, 400,
                            "the job is stopped; start it with 'nomad job start'");
    if (sched_alloc_server_terminal(alloc) || !sched_group(job, alloc->task_group) ||
        alloc->job->create_index != job->create_index ||
        (nm_streq(job->type, "batch") && alloc->job->version != job->version))
        return nm_fail_http(error, 400,
                            "the job does not need this allocation any more; 'nomad job "
                            "restart' restarts its current allocations");
    return 0;
}

static void alloc_stop(struct endpoint_call *call)
{
    const struct nm_alloc_stop_request *in = call->req;
    struct nm_alloc_stop_response *response = call->resp;
    struct nm_alloc_update_desired_transition_request *req;
    const struct nm_alloc *alloc;
    struct nm_error error = { 0 };
    struct nm_eval *eval;

    if (!endpoint_check_uuid(in->alloc_id, "alloc", &error)) {
        endpoint_fail(call, &error);
        return;
    }
    alloc = store_alloc(endpoint_store(call), in->alloc_id);
    if (!alloc || !alloc->job) {
        endpoint_fail_http(call, 404, "allocation not found");
        return;
    }
    if (in->retry && alloc_check_retry(call, alloc, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    eval =
        endpoint_new_eval(call, alloc->namespace, alloc->job->type, alloc->job->priority,
                          in->reschedule || in->retry ? "alloc-reschedule" : "alloc-stop",
                          alloc->job_id, alloc->job->modify_index);
    req = NM_NEW(call->arena, nm_alloc_update_desired_transition_request);
    nm_list_push(call->arena, &req->evals, eval);
    nm_dict_put(call->arena, &req->allocs, nm_arena_str(call->arena, alloc->id),
                alloc_make_stop_transition(call, in));
    response->eval_id = eval->id;
    endpoint_propose(call, FSM_alloc_desired_transition, req, alloc_on_stopped);
}

static void alloc_on_transitions_applied(struct endpoint_call *call, uint64_t index,
                                         const struct fsm_result *res)
{
    struct nm_generic_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void alloc_update_desired_transition(struct endpoint_call *call)
{
    const struct nm_alloc_update_desired_transition_request *in = call->req;

    if (in->allocs.n == 0)
        endpoint_fail_http(call, 0, "must update at least one allocation");
    else
        endpoint_propose(call, FSM_alloc_desired_transition, in,
                         alloc_on_transitions_applied);
}

/* ---- GetServiceRegistrations ------------------------------------------------------- */

static void alloc_watch_services(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_alloc_service_registrations_request *in = call->req;

    store_watch_key(watch, STORE_SERVICES_BY_ALLOC, in->alloc_id, NULL);
}

static int alloc_run_services(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_alloc_service_registrations_request *in = call->req;
    struct nm_alloc_service_registrations_response *response = call->resp;
    struct store_iter it = store_services_by_alloc(endpoint_store(call), in->alloc_id);
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->alloc_id);
    const struct nm_service_registration *registration;

    if (!endpoint_check_uuid(in->alloc_id, "alloc", error))
        return error->code;
    /* null instead of a list: the allocation does not exist */
    response->services = (nm_list){ 0 };
    if (!alloc || (call->caller.node ? !nm_streq(alloc->node_id, call->caller.node->id)
                                     : !endpoint_ns_is_listed(call, alloc->namespace))) {
        /* answer now instead of waiting for the allocation to be created */
        call->timed_out = true;
        return 0;
    }
    response->services.v = NM_GET_N(call->arena, 1, void *);
    while ((registration = store_next(&it)) != NULL)
        nm_list_push(call->arena, &response->services, endpoint_keep(call, registration));
    endpoint_set_index_of_table(call, STORE_SERVICES);
    return 0;
}

static void alloc_get_services(struct endpoint_call *call)
{
    struct nm_alloc_service_registrations_response *response = call->resp;

    endpoint_read(call, &response->meta, alloc_watch_services, alloc_run_services);
}

void rpc_alloc_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_alloc_get_alloc, alloc_get },
        { RPC_alloc_get_allocs, alloc_get_many },
        { RPC_alloc_list, alloc_list },
        { RPC_alloc_stop, alloc_stop },
        { RPC_alloc_sign_identities, alloc_sign_identities },
        { RPC_alloc_update_desired_transition, alloc_update_desired_transition },
        { RPC_alloc_get_service_registrations, alloc_get_services },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

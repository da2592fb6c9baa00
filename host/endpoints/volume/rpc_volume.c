/* SPDX-License-Identifier: Apache-2.0 */
/* Methods HostVolume.*: dynamic host volumes, which are folders on nodes.
 *
 *   create    choose a node -> admission -> the node creates the folder -> log entry
 *   register  the folder exists -> admission -> the node stores the volume -> log entry
 *   delete    if it is unused, the node deletes the folder -> log entry
 *
 * A volume is "pending" until its node reports it (fsm, node registration). The node
 * stores its volumes on disk, so it is the source of truth and the log entry is written
 * after the node has acted. */
#include "endpoints/job/job.h"
#include "jobspec/admission/governance.h"
#include "store/store.h"

#include <inttypes.h>

#include "sched/sched.h"
#include "base/logging/log.h"
#include "base/text/strings.h"

/* A node lists its volumes in each registration, whose size is limited. */
#define VOLUME_NAME_BYTES_MAX 255
#define NODE_VOLUMES_MAX 4096
#define NODE_VOLUMES_SHARED 1024 /* Above this, only the assured part is granted. */
#define NODE_VOLUMES_ASSURED 32
#define PLACEMENT_SLICE 3000 /* work between two pauses; see sched_node_meets() */

/* A request to a node.
 *
 * [R1] The request is allocated outside the call's memory, because the server can free
 *      the call before the node answers. */
struct volume_flight {
    struct nm_list node;
    struct endpoint_call *call;
    rpc_local_cb *next;
    struct rpc_pending *pending;
};

static const struct nm_host_volume *host_volume_find(const struct store *store,
                                                     const char *ns, const char *id)
{
    struct store_iter it = store_scan(store, STORE_BY_HOST_VOLUMES, 2, ns, id, NULL);

    return nm_empty(id) ? NULL : store_next(&it);
}

/* ---- allocations that use a volume ------------------------------------------------- */

static bool alloc_uses_host_volume(const struct nm_alloc *alloc,
                                   const struct nm_host_volume *volume)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    if (!group || !nm_streq(alloc->namespace, volume->namespace) ||
        sched_alloc_client_terminal(alloc))
        return false;
    for (uint32_t i = 0; i < group->volumes.n; i++)
        if (sched_request_names_volume(alloc->name, group->volumes.v[i], volume->name))
            return true;
    return false;
}

/* ---- reads ------------------------------------------------------------------------- */

static void host_volume_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_HOST_VOLUMES);
}

static bool host_volume_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_host_volume_list_request *in = page->call->req;
    const struct nm_host_volume *volume = row;

    return endpoint_ns_is_listed(page->call, volume->namespace) &&
           (nm_empty(in->node_id) || nm_streq(in->node_id, volume->node_id)) &&
           (nm_empty(in->node_pool) || nm_streq(in->node_pool, volume->node_pool)) &&
           (nm_has_prefix(volume->id, nm_s(page->call->options->prefix)) ||
            nm_has_prefix(volume->name, nm_s(page->call->options->prefix)));
}

static void host_volume_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_host_volume_list_response *response = page->call->resp;
    const struct nm_host_volume *volume = endpoint_keep(page->call, row);
    struct nm_host_volume_stub *stub = NM_NEW(page->call->arena, nm_host_volume_stub);

    stub->namespace = volume->namespace;
    stub->id = volume->id;
    stub->name = volume->name;
    stub->plugin_id = volume->plugin_id;
    stub->node_pool = volume->node_pool;
    stub->node_id = volume->node_id;
    stub->capacity_bytes = volume->capacity_bytes;
    stub->state = volume->state;
    stub->create_index = volume->create_index;
    stub->create_time = volume->create_time;
    stub->modify_index = volume->modify_index;
    stub->modify_time = volume->modify_time;
    nm_list_push(page->call->arena, &response->volumes, stub);
}

static int host_volume_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_host_volume_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it =
            store_scan(endpoint_store(call), STORE_BY_HOST_VOLUMES, 0, NULL, NULL, NULL),
        .schema = &nm_host_volume_schema,
        .keep = host_volume_is_listed,
        .add = host_volume_add_to_list,
    };

    response->volumes = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_HOST_VOLUMES);
    return endpoint_page_run(&page, error);
}

static void host_volume_list(struct endpoint_call *call)
{
    struct nm_host_volume_list_response *response = call->resp;

    endpoint_read(call, &response->meta, host_volume_watch_list, host_volume_run_list);
}

static void host_volume_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_HOST_VOLUMES);
    store_watch_table(watch, STORE_ALLOCS);
}

static int host_volume_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_host_volume_get_request *in = call->req;
    struct nm_host_volume_get_response *response = call->resp;
    const struct nm_host_volume *volume =
        host_volume_find(endpoint_store(call), endpoint_ns(call), in->id);
    struct store_iter it;
    const struct nm_alloc *alloc;

    (void)error;
    response->volume = NULL;
    endpoint_set_index_from_one(call, STORE_HOST_VOLUMES);
    if (!volume)
        return 0;
    volume = endpoint_keep(call, volume);
    response->volume = NM_SHALLOW(call->arena, nm_host_volume, volume);
    response->volume->allocations = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    it = store_allocs_by_node(endpoint_store(call), volume->node_id);
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        if (alloc_uses_host_volume(alloc, volume))
            nm_list_push(call->arena, &response->volume->allocations,
                         endpoint_alloc_stub(call, alloc, false, true));
    return 0;
}

static void host_volume_get(struct endpoint_call *call)
{
    struct nm_host_volume_get_response *response = call->resp;

    endpoint_read(call, &response->meta, host_volume_watch_get, host_volume_run_get);
}

/* ---- validation -------------------------------------------------------------------- */

static const char *capability_get_error(struct nm_arena *arena,
                                        const struct nm_host_volume_capability *cap)
{
    static const char *const attach[] = { "file-system", "block-device" };
    static const char *const access[] = { "single-node-reader-only", "single-node-writer",
                                          "single-node-single-writer",
                                          "single-node-multi-writer" };

    if (!nm_is_one_of(cap->attachment_mode, attach, NM_COUNT(attach)))
        return nm_arena_printf(arena, "invalid attachment mode: \"%s\"",
                               nm_s(cap->attachment_mode));
    if (!nm_is_one_of(cap->access_mode, access, NM_COUNT(access)))
        return nm_arena_printf(arena, "invalid access mode: \"%s\"",
                               nm_s(cap->access_mode));
    return NULL;
}

static bool constraint_is_distinct(const struct nm_constraint *constraint)
{
    return nm_streq(constraint->operand, "distinct_hosts") ||
           nm_streq(constraint->operand, "distinct_property");
}

static int host_volume_validate(struct endpoint_call *call,
                                const struct nm_host_volume *volume,
                                struct nm_error *error)
{
    nomad_strings wrong = { 0 };
    struct nm_arena *arena = call->arena;
    const char *w;

    if (!nm_empty(volume->id) && !nm_is_uuid(volume->id))
        nm_strings_push(arena, &wrong,
                        nm_arena_printf(arena, "invalid ID \"%s\"", volume->id));
    if (nm_empty(volume->name))
        nm_strings_push(arena, &wrong, "missing name");
    else if (strlen(volume->name) > VOLUME_NAME_BYTES_MAX)
        nm_strings_push(arena, &wrong, "the name of a volume can have at most 255 bytes");
    else if (strstr(volume->name, "${")) /* a client must not read it as another name */
        nm_strings_push(arena, &wrong, "the name of a volume cannot contain \"${\"");
    if (volume->requested_capacity_max_bytes < volume->requested_capacity_min_bytes)
        nm_strings_push(arena, &wrong,
                        nm_arena_printf(arena,
                                        "capacity_max (%" PRId64 ") must be larger than "
                                        "capacity_min (%" PRId64 ")",
                                        volume->requested_capacity_max_bytes,
                                        volume->requested_capacity_min_bytes));
    for (uint32_t i = 0; i < volume->requested_capabilities.n; i++)
        if ((w = capability_get_error(arena, volume->requested_capabilities.v[i])) !=
            NULL)
            nm_strings_push(arena, &wrong, w);
    for (uint32_t i = 0; i < volume->constraints.n; i++)
        if (constraint_is_distinct(volume->constraints.v[i]))
            nm_strings_push(arena, &wrong,
                            "invalid constraint: host volumes of the same name are "
                            "always on distinct hosts");
    if (wrong.n == 0 && !store_namespace(endpoint_store(call), volume->namespace))
        nm_strings_push(
            arena, &wrong,
            nm_arena_printf(arena, "no such namespace \"%s\"", volume->namespace));
    if (wrong.n == 0)
        return 0;
    return nm_fail_http(error, 500, "volume validation failed: %s",
                        wrong.n == 1 ? wrong.v[0] : nm_multierror(arena, &wrong));
}

/* Checks that an update does not change the volume's name or location, or reduce its
 * capacity. */
static int host_volume_check_update(const struct nm_host_volume *volume,
                                    const struct nm_host_volume *old,
                                    struct nm_error *error)
{
    if (!nm_streq(volume->name, old->name))
        return nm_fail_http(error, 500,
                            "cannot update volume \"%s\": name cannot be updated",
                            volume->id);
    if (!nm_empty(volume->node_id) && !nm_streq(volume->node_id, old->node_id))
        return nm_fail_http(error, 500,
                            "cannot update volume \"%s\": node ID cannot be updated",
                            volume->id);
    if (!nm_empty(volume->host_path) && !nm_streq(volume->host_path, old->host_path))
        return nm_fail_http(error, 500,
                            "cannot update volume \"%s\": host path cannot be updated",
                            volume->id);
    if (volume->requested_capacity_max_bytes &&
        volume->requested_capacity_max_bytes < old->capacity_bytes)
        return nm_fail_http(
            error, 500,
            "cannot update volume \"%s\": capacity_max (%" PRId64 ") cannot be "
            "less than existing provisioned capacity (%" PRId64 ")",
            volume->id, volume->requested_capacity_max_bytes, old->capacity_bytes);
    return 0;
}

/* ---- choice of the node ------------------------------------------------------------ */

/* The search for a node. It pauses, because the caller chooses the constraints. */
struct volume_placement {
    struct endpoint_call *call;
    struct nm_host_volume *volume;
    const char *hint; /* names the default node pool in the error message, or NULL */
    nomad_strings node_ids;
    nm_list constraints; /* those of the volume, and one for its plugin */
    uint32_t next_node, next_constraint;
    uint64_t work;                 /* since the last pause */
    unsigned had, governed, unfit; /* numbers of rejected nodes */
    unsigned full;                 /* number of nodes with too many volumes */
    unsigned closed;               /* number of nodes that do not accept the namespace */
};

static void host_volume_admit(struct endpoint_call *call, struct nm_host_volume *volume);

/* Returns whether the node has a volume of this name, or is creating one. */
static bool node_has_host_volume(const struct store *store, const struct nm_node *node,
                                 const char *name)
{
    struct store_iter it =
        store_scan(store, STORE_HOST_VOLUMES_BY_NODE, 1, node->id, NULL, NULL);
    const struct nm_host_volume *volume;
    bool found = nm_dict_get(&node->host_volumes, name) != NULL;

    while (!found && (volume = store_next(&it)) != NULL)
        found = nm_streq(volume->name, name);
    return found;
}

/* Returns whether another namespace has this name on the node. The node does not report
 * a volume that is unavailable. */
static bool host_volume_name_is_foreign(const struct store *store,
                                        const struct nm_host_volume *volume)
{
    struct store_iter volumes = store_scan(store, STORE_HOST_VOLUMES_BY_NODE, 1,
                                           nm_s(volume->node_id), NULL, NULL);
    const struct nm_host_volume *other;

    while ((other = store_next(&volumes)) != NULL)
        if (nm_streq(other->name, volume->name) &&
            !nm_streq(other->namespace, volume->namespace))
            return true;
    return false;
}

/* Returns the volume that an unfinished call writes to the node, or NULL. */
static const struct nm_host_volume *call_get_pending_volume(const struct nm_list *item,
                                                            const char *node_id)
{
    const struct endpoint_call *call = NM_CONTAINER(item, struct endpoint_call, node);
    const struct nm_host_volume *pending = call->state;

    if (call->row->id != RPC_host_volume_create &&
        call->row->id != RPC_host_volume_register)
        return NULL;
    return pending && nm_streq(pending->node_id, node_id) ? pending : NULL;
}

/* Returns whether an unfinished call writes another volume of this name to the node. */
static bool host_volume_name_is_pending(const struct endpoint_call *call,
                                        const struct nm_host_volume *volume,
                                        const char *node_id)
{
    NM_LIST_EACH (item, &endpoint_methods(call->server)->calls) {
        const struct nm_host_volume *pending = call_get_pending_volume(item, node_id);

        if (pending && nm_streq(pending->name, volume->name) &&
            !nm_streq(pending->id, volume->id))
            return true;
    }
    return false;
}

/* Returns whether the node can take another volume of the namespace. */
static bool node_has_volume_space(const struct endpoint_call *call,
                                  const struct nm_node *node, const char *namespace)
{
    struct store_iter it = store_scan(endpoint_store(call), STORE_HOST_VOLUMES_BY_NODE, 1,
                                      node->id, NULL, NULL);
    const struct nm_host_volume *volume;
    size_t total = 0, own = 0;

    for (; (volume = store_next(&it)) != NULL; total++)
        own += nm_streq(volume->namespace, namespace);
    total = NM_MAX(total, node->host_volumes.n);
    NM_LIST_EACH (item, &endpoint_methods(call->server)->calls) {
        volume = call_get_pending_volume(item, node->id);
        total += volume != NULL;
        own += volume && nm_streq(volume->namespace, namespace);
    }
    return total < (own < NODE_VOLUMES_ASSURED ? NODE_VOLUMES_MAX : NODE_VOLUMES_SHARED);
}

/* Continues with the constraints until the slice ends. Returns false if one is not met.
 */
static bool placement_check_constraints(struct volume_placement *search,
                                        const struct nm_node *node)
{
    while (search->next_constraint < search->constraints.n &&
           search->work < PLACEMENT_SLICE) {
        const struct nm_constraint *rule =
            search->constraints.v[search->next_constraint++];

        search->work++;
        if (!sched_node_meets(node, nm_empty(rule->operand) ? "=" : rule->operand,
                              rule->l_target, rule->r_target, &search->work))
            return false;
    }
    return true;
}

/* Returns false if the node is rejected. It is NULL if it was deleted during a pause. */
static bool placement_check_node(struct volume_placement *search,
                                 const struct nm_node *node)
{
    const struct store *store = endpoint_store(search->call);
    const struct nm_host_volume *volume = search->volume;
    const struct nm_namespace *namespace = store_namespace(store, volume->namespace);

    search->work++;
    if (!node ||
        (!nm_empty(volume->node_pool) && !nm_streq(volume->node_pool, node->node_pool)))
        return false;
    if (node_has_host_volume(store, node, volume->name))
        search->had++;
    else if (!namespace || !namespace_allows_pool(namespace, node->node_pool))
        search->governed++;
    else if (!jobspec_node_accepts_namespace(node, namespace->name))
        search->closed++;
    else if (!nm_state_is(node->status, NM_NODE_READY) ||
             !placement_check_constraints(search, node))
        search->unfit++;
    else
        return true;
    return false;
}

/* Returns false if another call has chosen the node for a volume of the same name, or if
 * the node is full. These checks read all calls, so they come last and end the slice. */
static bool placement_check_other_calls(struct volume_placement *search,
                                        const char *node_id)
{
    const struct nm_node *node = store_node(endpoint_store(search->call), node_id);

    if (host_volume_name_is_pending(search->call, search->volume, node_id))
        search->had++;
    else if (!node_has_volume_space(search->call, node, search->volume->namespace))
        search->full++;
    else
        return true;
    search->work += PLACEMENT_SLICE;
    return false;
}

static void placement_continue(void *arg)
{
    struct volume_placement *search = arg;
    struct endpoint_call *call = search->call;

    call->waiting = false;
    search->work = 0;
    while (search->next_node < search->node_ids.n) {
        const char *node_id = search->node_ids.v[search->next_node];

        if (search->work >= PLACEMENT_SLICE) {
            call->waiting = true; /* a disconnect of the caller ends the call */
            env_timer(server_env(call->server), &call->timer, 0, placement_continue,
                      search);
            return;
        }
        if (!placement_check_node(search, store_node(endpoint_store(call), node_id)) ||
            !placement_check_other_calls(search, node_id)) {
            search->next_node++;
            search->next_constraint = 0;
        } else if (search->next_constraint == search->constraints.n) {
            search->volume->node_id = node_id;
            host_volume_admit(call, search->volume);
            return;
        }
    }
    endpoint_fail_http(
        call, 500,
        "could not place volume \"%s\"%s: no node meets constraints: %u nodes "
        "had existing volume, %u nodes filtered by node pool governance, %u "
        "nodes were infeasible%s%s",
        search->volume->name, nm_s(search->hint), search->had, search->governed,
        search->unfit + search->closed + search->full,
        search->closed ? " (constraint: " JOBSPEC_NAMESPACE_REFUSED ")" : "",
        search->full ? " (too many host volumes)" : "");
}

/* Returns the default node pool of the volume's namespace, or "" for any pool. */
static const char *host_volume_get_default_pool(struct endpoint_call *call,
                                                const struct nm_host_volume *volume)
{
    const struct nm_namespace *ns =
        store_namespace(endpoint_store(call), volume->namespace);
    const char *pool =
        ns && ns->node_pool_configuration ? ns->node_pool_configuration->default_ : "";

    return nm_streq(pool, "all") ? "" : nm_arena_str(call->arena, nm_s(pool));
}

/* Chooses a node and admits the volume, or fails the call. */
static void host_volume_place(struct endpoint_call *call, struct nm_host_volume *volume)
{
    struct volume_placement *search = NM_GET(call->arena, struct volume_placement);
    struct nm_constraint *plugin = NM_NEW(call->arena, nm_constraint);
    struct store_iter nodes = store_nodes(endpoint_store(call), NULL);
    const struct nm_node *node;

    *search = (struct volume_placement){ .call = call, .volume = volume };
    if (nm_empty(volume->node_pool)) {
        volume->node_pool = host_volume_get_default_pool(call, volume);
        if (*volume->node_pool)
            search->hint = nm_arena_printf(
                call->arena, " in node pool \"%s\", the default of the namespace",
                volume->node_pool);
    }
    plugin->operand = "is_set";
    plugin->l_target = nm_arena_printf(
        call->arena, "${attr.plugins.host_volume.%s.version}", nm_s(volume->plugin_id));
    nm_list_push(call->arena, &search->constraints, plugin);
    for (uint32_t i = 0; i < volume->constraints.n; i++)
        nm_list_push(call->arena, &search->constraints, volume->constraints.v[i]);
    while ((node = store_next(&nodes)) != NULL)
        nm_strings_push(call->arena, &search->node_ids, node->id);
    placement_continue(search);
}

/* ---- requests to the node ---------------------------------------------------------- */

static bool host_volume_is_read_only(const struct nm_host_volume *volume)
{
    for (uint32_t i = 0; i < volume->requested_capabilities.n; i++)
        if (!nm_streq(NM_AT(nm_host_volume_capability, volume->requested_capabilities, i)
                          ->access_mode,
                      "single-node-reader-only"))
            return false;
    return volume->requested_capabilities.n > 0;
}

static struct nm_client_host_volume_request *
host_volume_make_node_request(struct nm_arena *arena, const struct nm_host_volume *volume)
{
    struct nm_client_host_volume_request *request =
        NM_NEW(arena, nm_client_host_volume_request);

    request->id = volume->id;
    request->name = volume->name;
    request->plugin_id = volume->plugin_id;
    request->namespace = volume->namespace;
    request->node_id = volume->node_id;
    request->host_path = volume->host_path;
    request->capacity_min = volume->requested_capacity_min_bytes;
    request->capacity_max = volume->requested_capacity_max_bytes;
    request->read_only = host_volume_is_read_only(volume);
    request->parameters = volume->parameters;
    return request;
}

static void node_request_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct volume_flight *flight = arg;
    struct endpoint_call *call = flight->call;
    rpc_local_cb *next = flight->next;

    nm_list_del(&flight->node);
    free(flight);
    next(error, resp, call);
}

/* Sends a request to a node, and calls next(error, response, call). Returns false if the
 * node cannot be reached. */
static bool node_request_send(struct server *server, enum rpc_method_id method,
                              const struct nm_client_host_volume_request *request,
                              rpc_local_cb *next, struct endpoint_call *call)
{
    struct volume_flight *flight = nm_alloc(sizeof *flight);

    *flight = (struct volume_flight){ .call = call, .next = next };
    nm_list_add(&endpoint_methods(server)->flights, &flight->node);
    flight->pending = rpc_call_node(server_rpc(server), request->node_id, method, request,
                                    node_request_on_response, flight);
    if (flight->pending)
        return true;
    nm_list_del(&flight->node);
    free(flight);
    return false;
}

/* Sends a request about the volume to its node, and calls next(error, response, c).
 * Stores the volume in call->state. */
static void host_volume_call_node(struct endpoint_call *call,
                                  struct nm_host_volume *volume, enum rpc_method_id id,
                                  rpc_local_cb *next)
{
    struct nm_client_host_volume_request *request =
        host_volume_make_node_request(call->arena, volume);

    if (id == RPC_client_host_volume_register)
        request->plugin_id = ""; /* No plugin has created this folder. */
    call->state = volume;
    if (!node_request_send(call->server, id, request, next, call))
        endpoint_fail_http(call, 404, "%s", nm_code_text(NM_ENONODE));
}

static void host_volume_on_returned(const struct nm_error *error, void *response,
                                    void *arg)
{
    (void)response;
    (void)arg;
    if (error)
        log_debug("server", "a node cannot take over its host volume", "reason",
                  error->what, NULL);
}

/* Our client cannot read the list of volumes that Nomad's client has left on the node.
 * Each heartbeat calls this function, which therefore needs no retry. */
void endpoint_return_host_volumes(struct endpoint_call *call, const struct nm_node *node)
{
    struct store_iter volumes = store_scan(
        endpoint_store(call), STORE_HOST_VOLUMES_BY_NODE, 1, node->id, NULL, NULL);

    for (const struct nm_host_volume *volume; (volume = store_next(&volumes)) != NULL;) {
        struct nm_client_host_volume_request *request;

        if (!nm_state_is(volume->state, NM_VOLUME_UNAVAILABLE) ||
            sched_node_client(node) != SCHED_CLIENT_OWN)
            continue;
        request = host_volume_make_node_request(call->arena, endpoint_keep(call, volume));
        request->is_returned = true;
        node_request_send(call->server, RPC_client_host_volume_register, request,
                          host_volume_on_returned, NULL);
    }
}

static void host_volume_on_created(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_host_volume_create_response *response = call->resp;

    (void)res;
    response->volume = call->state;
    response->meta.index = index;
    endpoint_reply(call);
}

static void host_volume_on_registered(struct endpoint_call *call, uint64_t index,
                                      const struct fsm_result *res)
{
    const struct nm_host_volume_create_request *in = call->req;
    struct nm_host_volume_register_response *response = call->resp;

    (void)res;
    response->volume = call->state;
    if (nm_empty(in->volume->id)) /* Nomad answers with the pool of the request */
        response->volume->node_pool = in->volume->node_pool;
    response->meta.index = index;
    endpoint_reply(call);
}

static void host_volume_propose(struct endpoint_call *call,
                                void (*next)(struct endpoint_call *call, uint64_t index,
                                             const struct fsm_result *res))
{
    struct nm_host_volume_create_request *req =
        NM_NEW(call->arena, nm_host_volume_create_request);

    req->volume = call->state;
    endpoint_propose(call, FSM_host_volume_put, req, next);
}

/* Keeps the size with which a volume counts toward a quota. Storage does not shrink, but
 * a plugin can report no size or the requested one. */
static void host_volume_keep_size(const struct store *store,
                                  struct nm_host_volume *volume)
{
    const struct nm_host_volume *old =
        host_volume_find(store, volume->namespace, volume->id);

    if (old && !nm_empty(old->plugin_id) &&
        store_volume_bytes(volume) < store_volume_bytes(old))
        volume->capacity_bytes = store_volume_bytes(old);
}

static void host_volume_on_node_created(const struct nm_error *error, void *resp,
                                        void *arg)
{
    struct endpoint_call *call = arg;
    struct nm_host_volume *volume = call->state;
    const struct nm_client_host_volume_response *response = resp;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    volume->host_path = nm_arena_str(call->arena, response->host_path);
    volume->capacity_bytes = response->capacity_bytes;
    if (!nm_streq(volume->plugin_id, "mkdir")) /* Its size is only a statement. */
        host_volume_keep_size(endpoint_store(call), volume);
    host_volume_propose(call, host_volume_on_created);
}

static void host_volume_on_node_registered(const struct nm_error *error, void *resp,
                                           void *arg)
{
    (void)resp;
    if (error)
        endpoint_fail(arg, error);
    else
        host_volume_propose(arg, host_volume_on_registered);
}

/* ---- writes ------------------------------------------------------------------------ */

/* Returns the volume as it will be stored, and sets *ret_old to the volume that it
 * replaces. Returns NULL after failing the call. */
static struct nm_host_volume *host_volume_prepare(struct endpoint_call *call,
                                                  const struct nm_host_volume **ret_old)
{
    const struct nm_host_volume_create_request *in = call->req;
    struct nm_host_volume *volume;
    struct nm_error error = { 0 };

    if (!in->volume) {
        endpoint_fail_http(call, 500, "missing volume definition");
        return NULL;
    }
    volume = NM_COPY(call->arena, nm_host_volume, in->volume);
    if (nm_empty(volume->namespace))
        volume->namespace = endpoint_ns(call);
    if (host_volume_validate(call, volume, &error) < 0) {
        endpoint_fail(call, &error);
        return NULL;
    }
    *ret_old = host_volume_find(endpoint_store(call), volume->namespace, volume->id);
    if (!nm_empty(volume->id) && !*ret_old)
        nm_fail_http(&error, 500, "cannot update volume \"%s\": volume does not exist",
                     volume->id);
    else if (*ret_old)
        host_volume_check_update(volume, *ret_old, &error);
    if (error.code) {
        endpoint_fail(call, &error);
        return NULL;
    }
    volume->modify_time = endpoint_now(call);
    volume->create_time = *ret_old ? (*ret_old)->create_time : volume->modify_time;
    volume->create_index = volume->modify_index = 0;
    volume->capacity_bytes = *ret_old ? (*ret_old)->capacity_bytes : 0;
    volume->state = nm_state_text(NM_VOLUME_PENDING);
    volume->allocations = (nm_list){ 0 };
    if (*ret_old) {
        volume->node_id = nm_arena_str(call->arena, (*ret_old)->node_id);
        volume->node_pool = nm_arena_str(call->arena, (*ret_old)->node_pool);
        volume->host_path = nm_arena_str(call->arena, (*ret_old)->host_path);
    } else {
        volume->id = endpoint_new_uuid(call);
    }
    return volume;
}

/* Returns the bytes that a requested volume adds to the state if it gets its maximum
 * capacity. The result is small enough for sums. */
static int64_t host_volume_get_growth(const struct store *store,
                                      const struct nm_host_volume *volume)
{
    const struct nm_host_volume *old =
        host_volume_find(store, volume->namespace, volume->id);
    const struct nm_host_volume largest = {
        .requested_capacity_min_bytes = volume->requested_capacity_min_bytes,
        .requested_capacity_max_bytes = volume->requested_capacity_max_bytes,
    };
    int64_t bytes = NM_MAX(store_volume_bytes(volume), store_volume_bytes(&largest));

    return NM_MAX(bytes - (old ? store_volume_bytes(old) : 0), 0);
}

/* Returns the bytes that admitted calls add to this namespace and node pool (NULL: any).
 * These calls wait for a node or for the log. */
static int64_t host_volume_get_pending_bytes(const struct endpoint_call *call,
                                             const char *ns, const char *pool)
{
    const struct nm_list *all = &endpoint_methods(call->server)->calls;
    int64_t sum = 0;

    for (const struct nm_list *list = all->next; list != all; list = list->next) {
        const struct endpoint_call *other =
            NM_CONTAINER(list, struct endpoint_call, node);
        const struct nm_host_volume *volume = other->state;

        if (!other->admitted.n || other->answered ||
            other->rpc->method->req != &nm_host_volume_create_request_schema)
            continue;
        if (nm_streq(volume->namespace, ns) &&
            (!pool || nm_streq(endpoint_volume_pool(call->server, volume), pool)))
            sum += host_volume_get_growth(endpoint_store(call), volume);
    }
    return sum;
}

static int host_volume_check_quota(const struct endpoint_call *call,
                                   const struct nm_host_volume *volume,
                                   struct nm_error *error)
{
    return endpoint_check_volume_quota(
        call, volume, host_volume_get_growth(endpoint_store(call), volume),
        host_volume_get_pending_bytes, error);
}

static void host_volume_on_admitted(void *arg, const struct nm_error *error,
                                    struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct nm_host_volume_create_response *created = call->resp;
    struct nm_host_volume_register_response *registered = call->resp;

    assert(!patched);
    if (error) {
        endpoint_fail(call, error);
    } else if (call->rpc->method->id == RPC_host_volume_create) {
        created->warnings = job_format_warnings(call->arena, &call->warnings);
        host_volume_call_node(call, call->state, RPC_client_host_volume_create,
                              host_volume_on_node_created);
    } else {
        registered->warnings = job_format_warnings(call->arena, &call->warnings);
        host_volume_call_node(call, call->state, RPC_client_host_volume_register,
                              host_volume_on_node_registered);
    }
}

static void host_volume_admit(struct endpoint_call *call, struct nm_host_volume *volume)
{
    const struct nm_node *node = store_node(endpoint_store(call), volume->node_id);

    if (node && !jobspec_node_accepts_namespace(node, volume->namespace)) {
        endpoint_fail_http(call, 400,
                           "the node's metadata " JOBSPEC_NODE_NAMESPACES
                           " does not list the namespace \"%s\"",
                           volume->namespace);
        return;
    }
    if (host_volume_name_is_pending(call, volume, volume->node_id)) {
        endpoint_fail_http(call, 409,
                           "another request is creating a volume \"%s\" on this node",
                           volume->name);
        return;
    }
    if (host_volume_name_is_foreign(endpoint_store(call), volume)) {
        endpoint_fail_http(call, 500,
                           "this node already has a host volume \"%s\": choose another "
                           "name or node",
                           volume->name);
        return;
    }
    if (node && !host_volume_find(endpoint_store(call), volume->namespace, volume->id) &&
        !node_has_volume_space(call, node, volume->namespace)) {
        endpoint_fail_http(
            call, 400,
            "the node %s has too many host volumes: delete some, or choose another node",
            node->id);
        return;
    }
    /* The node decides the pool, whatever the request says. */
    volume->node_pool =
        nm_arena_str(call->arena, endpoint_volume_pool(call->server, volume));
    call->state = volume;
    admit_object(call,
                 &(struct admit_request){ .host_volume = volume,
                                          .check_quota = host_volume_check_quota,
                                          .warnings = &call->warnings },
                 host_volume_on_admitted, call);
}

static void host_volume_create(struct endpoint_call *call)
{
    const struct nm_host_volume *old = NULL;
    struct nm_host_volume *volume = host_volume_prepare(call, &old);

    if (!volume)
        return;
    /* Another plugin would create new storage. The old one would stay on the node with
     * its data, outside of the quota. */
    if (old)
        volume->plugin_id = nm_arena_str(call->arena, old->plugin_id);
    else
        volume->host_path = ""; /* The node chooses the path. */
    if (nm_empty(volume->node_id))
        host_volume_place(call, volume);
    else if (!old && !store_node(endpoint_store(call), volume->node_id))
        endpoint_fail_http(call, 500, "could not place volume \"%s\": no such node %s",
                           volume->name, volume->node_id);
    else
        host_volume_admit(call, volume);
}

/* Takes over the ID of a volume that the node has with this name and path, if the state
 * lacks it. The node has then created it for another cluster, or after a snapshot.
 * Returns true in this case. */
static bool host_volume_adopt(struct endpoint_call *call, struct nm_host_volume *volume)
{
    const struct nm_node *node = store_node(endpoint_store(call), nm_s(volume->node_id));
    const struct nm_client_host_volume_config *own =
        node ? nm_dict_get(&node->host_volumes, volume->name) : NULL;
    const struct nm_host_volume *other;
    struct store_iter it;

    if (!own || !nm_is_uuid(nm_s(own->id)) || !nm_streq(own->path, volume->host_path))
        return false;
    /* Search the volumes of all nodes, because a node can report any ID. */
    it = store_scan(endpoint_store(call), STORE_BY_HOST_VOLUMES, 0, NULL, NULL, NULL);
    while ((other = store_next(&it)) != NULL)
        if (nm_streq(other->id, own->id))
            return false;
    volume->id = nm_arena_str(call->arena, own->id);
    return true;
}

static rpc_local_cb host_volume_on_described;

/* Only the node knows the plugin and the size of a volume that the state has lost. Asks
 * for them, so that the admission judges them. Returns false if the node cannot tell. */
static bool host_volume_ask_node(struct endpoint_call *call,
                                 const struct nm_host_volume *volume)
{
    struct nm_client_host_volume_request *request =
        host_volume_make_node_request(call->arena, volume);

    if (sched_node_client(store_node(endpoint_store(call), volume->node_id)) !=
        SCHED_CLIENT_OWN)
        return false;
    request->only_describes = true;
    if (!node_request_send(call->server, RPC_client_host_volume_register, request,
                           host_volume_on_described, call))
        endpoint_fail_http(call, 404, "%s", nm_code_text(NM_ENONODE));
    return true;
}

/* `facts` is the answer to host_volume_ask_node(), or NULL. */
static void host_volume_register_with(struct endpoint_call *call,
                                      const struct nm_client_host_volume_response *facts)
{
    const struct nm_host_volume_create_request *in = call->req;
    const struct nm_host_volume *old = NULL;
    struct nm_host_volume *volume = host_volume_prepare(call, &old);
    bool is_adopted = volume && !old && host_volume_adopt(call, volume);

    if (!volume || (is_adopted && !facts && host_volume_ask_node(call, volume)))
        return;
    /* the capacity is not measured, so the caller's value is used */
    if (in->volume->capacity_bytes)
        volume->capacity_bytes = in->volume->capacity_bytes;
    if (is_adopted && facts && facts->capacity_bytes > 0)
        volume->capacity_bytes = NM_MAX(volume->capacity_bytes, facts->capacity_bytes);
    /* A plugin could delete the folder, so the caller cannot choose it. */
    if (old) {
        volume->plugin_id = nm_arena_str(call->arena, nm_s(old->plugin_id));
    } else if (is_adopted && facts && !nm_empty(facts->plugin_id)) {
        volume->plugin_id = nm_arena_str(call->arena, facts->plugin_id);
    } else if (!nm_empty(volume->plugin_id) && !nm_streq(volume->plugin_id, "mkdir")) {
        volume->plugin_id = "";
        nm_strings_push(call->arena, &call->warnings,
                        "plugin_id is ignored, because no plugin has created the folder");
    }
    host_volume_keep_size(endpoint_store(call), volume);
    if (nm_empty(volume->node_id))
        endpoint_fail_http(call, 500, "cannot register volume: node ID is required");
    else if (nm_empty(volume->host_path))
        endpoint_fail_http(call, 500, "cannot register volume: host path is required");
    else if (!store_node(endpoint_store(call), volume->node_id))
        endpoint_fail_http(
            call, 500,
            "validating volume \"%s\" against state failed: node \"%s\" does not exist",
            volume->id, volume->node_id);
    else
        host_volume_admit(call, volume);
}

static void host_volume_on_described(const struct nm_error *error, void *resp, void *arg)
{
    if (error)
        endpoint_fail(arg, error);
    else
        host_volume_register_with(arg, resp);
}

static void host_volume_register(struct endpoint_call *call)
{
    host_volume_register_with(call, NULL);
}

/* ---- delete ------------------------------------------------------------------------ */

static void host_volume_on_deleted(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_host_volume_delete_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

/* Deletes the volume from the state. `left` is true if the node did not delete the
 * folder. */
static void host_volume_propose_deletion(struct endpoint_call *call,
                                         const struct nm_host_volume *volume, bool left)
{
    struct nm_host_volume_delete_request *req =
        NM_NEW(call->arena, nm_host_volume_delete_request);
    struct nm_error error = { 0 };

    if (left && endpoint_check_volume_abandonment(call, volume, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    req->volume_id = volume->id;
    req->opt.namespace = volume->namespace;
    req->force = left;
    endpoint_propose(call, FSM_host_volume_delete, req, host_volume_on_deleted);
}

static void host_volume_on_node_deleted(const struct nm_error *error, void *resp,
                                        void *arg)
{
    struct endpoint_call *call = arg;
    const struct nm_host_volume_delete_request *in = call->req;

    (void)resp;
    if (error && !in->force)
        endpoint_fail(call, error);
    else
        host_volume_propose_deletion(call, call->state, error != NULL);
}

/* Returns the IDs of allocations that use the volume, separated by spaces, or NULL. */
static const char *host_volume_format_users(struct endpoint_call *call,
                                            const struct nm_host_volume *volume)
{
    struct store_iter it = store_allocs_by_node(endpoint_store(call), volume->node_id);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    const struct nm_alloc *alloc;

    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        if (alloc_uses_host_volume(alloc, volume))
            nm_buf_printf(&text, "%s%s", text.n ? " " : "", alloc->id);
    return text.n ? nm_arena_str(call->arena, nm_buf_cstr(&text)) : NULL;
}

static void host_volume_delete(struct endpoint_call *call)
{
    const struct nm_host_volume_delete_request *in = call->req;
    const struct nm_host_volume *volume =
        host_volume_find(endpoint_store(call), endpoint_ns(call), in->volume_id);
    struct nm_host_volume *mine;
    const char *by;

    if (!volume) {
        endpoint_fail_http(call, 500, "no such volume: %s", nm_s(in->volume_id));
        return;
    }
    by = host_volume_format_users(call, volume);
    if (by) {
        endpoint_fail_http(call, 500, "volume %s in use by allocations: [%s]", volume->id,
                           by);
        return;
    }
    mine = NM_COPY(call->arena, nm_host_volume, volume);
    if (!store_node(endpoint_store(call), volume->node_id) ||
        (in->force && !rpc_node_known(server_rpc(call->server), volume->node_id)))
        host_volume_propose_deletion(call, mine, true);
    else
        host_volume_call_node(call, mine, RPC_client_host_volume_delete,
                              host_volume_on_node_deleted);
}

void rpc_volume_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_host_volume_list, host_volume_list },
        { RPC_host_volume_get, host_volume_get },
        { RPC_host_volume_create, host_volume_create },
        { RPC_host_volume_register, host_volume_register },
        { RPC_host_volume_delete, host_volume_delete },
    };

    nm_list_init(&endpoint_methods(server)->flights);
    endpoint_register(server, rows, NM_COUNT(rows));
}

void rpc_volume_free(struct server *server)
{
    struct nm_list *list = &endpoint_methods(server)->flights;

    while (!nm_list_empty(list)) {
        struct volume_flight *flight =
            NM_CONTAINER(list->next, struct volume_flight, node);

        nm_list_del(&flight->node);
        rpc_call_cancel(flight->pending);
        free(flight);
    }
}

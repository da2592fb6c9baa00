/* SPDX-License-Identifier: Apache-2.0 */
/* Handles requests from the servers for the storage plugins on this node (ClientCSI.*).
 * The controller plugin creates volumes and snapshots; the plugin on the node of a task
 * unmounts and expands its volumes.
 *
 * If the plugin is missing or unhealthy, the error makes the servers try another node. If
 * a volume is in use, the error makes the servers wait. rpc/remote_error.h contains the
 * texts by which the servers recognize both errors. */
#include "client/serve/serve.h"
#include "client/volumes/storage.h"
#include "rpc/rpc.h"

typedef void answer_fn(struct rpc_call *call, const struct volume_answer *answer);
struct client_storage_request {
    struct client *client;
    struct rpc_call *call;
    const char *name; /* prefix of its errors */
    answer_fn *answer;
};

static void csi_on_answer(const struct nm_error *error,
                          const struct volume_answer *answer, void *arg)
{
    struct client_storage_request *request = arg;

    if (error) {
        call_refuse(request->call, 500, "%s: %s%s", request->name,
                    error->code == -EBUSY ? RPC_SAYS_VOLUME_TAKEN ": " : "", error->what);
    } else {
        if (request->answer)
            request->answer(request->call, answer);
        rpc_reply(request->call);
    }
    client_unref(request->client);
    free(request);
}

static void csi_call_plugin(struct client *client, struct rpc_call *call,
                            const char *name, const struct client_storage *storage,
                            enum volume_step step, struct nomad_volume *volume,
                            const nomad_map *secrets, const struct volume_place *at,
                            answer_fn *answer)
{
    struct client_storage_request *request = nm_alloc(sizeof *request);
    struct nm_error error = { 0 };
    struct plugin *plugin = storage_plugin(storage, &error);

    *request = (struct client_storage_request){ client, call, name, answer };
    client_ref(client);
    volume->size = sizeof *volume;
    volume->store = storage->o.address;
    if (plugin)
        plugin_volume(plugin, step, volume, secrets, at, csi_on_answer, request);
    else
        csi_on_answer(&error, NULL, request);
}

/* ---- controller -------------------------------------------------------------------- */
static void csi_call_controller(struct client *client, struct rpc_call *call,
                                const char *name, const char *plugin,
                                enum volume_step step, struct nomad_volume *volume,
                                const nomad_map *secrets, answer_fn *answer)
{
    const struct client_storage *storage = storage_find(client, plugin, NOMAD_CONTROLLER);

    if (nm_empty(plugin))
        call_refuse(call, 500, "%s: PluginID is required", name);
    else if (!storage || !storage->healthy)
        call_refuse(call, 500,
                    "%s: " RPC_SAYS_ASK_ANOTHER
                    ": plugin %s for type csi-controller not found",
                    name, plugin);
    else
        csi_call_plugin(client, call, name, storage, step, volume, secrets, NULL, answer);
}

static nomad_blocks csi_uses_of_capabilities(struct nm_arena *arena,
                                             const nm_list *capabilities,
                                             const struct nm_csi_mount_options *options)
{
    nm_list uses = { 0 };

    for (uint32_t i = 0; i < capabilities->n; i++) {
        const struct nm_csi_volume_capability *capability = capabilities->v[i];

        nm_list_push(arena, &uses,
                     volume_new_use(arena, capability->attachment_mode,
                                    capability->access_mode, options, NULL));
    }
    return (nomad_blocks){ uses.n, uses.v };
}

static nomad_blocks csi_single_use(struct nm_arena *arena, struct nomad_volume_use *use)
{
    void **v = NM_GET(arena, void *);

    *v = use;
    return (nomad_blocks){ 1, v };
}

static nomad_blocks csi_topologies(struct nm_arena *arena, const nm_list *from)
{
    nm_list to = { 0 };

    for (uint32_t i = 0; i < from->n; i++) {
        struct nomad_topology *topology = NM_GET(arena, struct nomad_topology);

        topology->size = sizeof *topology;
        topology->segments = NM_AT(nm_csi_topology, *from, i)->segments;
        nm_list_push(arena, &to, topology);
    }
    return (nomad_blocks){ to.n, to.v };
}

static nomad_map map_copy_texts(struct nm_arena *arena, const nomad_map *map)
{
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < map->n; i++)
        nm_map_set(arena, &to, nm_arena_str(arena, map->k[i]),
                   nm_arena_str(arena, map->v[i]));
    return to;
}

void serve_csi_validate(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_validate_volume_request *rq = call->req;
    struct nomad_volume volume = { .id = rq->volume_id,
                                   .parameters = rq->parameters,
                                   .context = rq->context };

    volume.uses = csi_uses_of_capabilities(call->arena, &rq->volume_capabilities,
                                           rq->mount_options);
    if (!volume.uses.n) /* the form that older servers use */
        volume.uses = csi_single_use(
            call->arena, volume_new_use(call->arena, rq->attachment_mode, rq->access_mode,
                                        rq->mount_options, NULL));
    if (nm_empty(rq->volume_id))
        call_refuse(call, 500, "CSI.ControllerValidateVolume: VolumeID is required");
    else
        csi_call_controller(arg, call, "CSI.ControllerValidateVolume", rq->to.plugin_id,
                            VOLUME_check, &volume, &rq->secrets, NULL);
}

static void csi_on_created(struct rpc_call *call, const struct volume_answer *answer)
{
    struct nm_client_csi_controller_create_volume_response *rs = call->resp;
    const struct nomad_volume_state *state =
        answer->volumes.n ? answer->volumes.v[0] : NULL;

    if (!state)
        return;
    rs->external_volume_id = nm_arena_str(call->arena, state->id);
    rs->capacity_bytes = state->bytes;
    rs->volume_context = map_copy_texts(call->arena, &state->context);
    for (uint32_t i = 0; i < state->topologies.n; i++) {
        const struct nomad_topology *from = state->topologies.v[i];
        struct nm_csi_topology *topology = NM_NEW(call->arena, nm_csi_topology);

        topology->segments = map_copy_texts(call->arena, &from->segments);
        nm_list_push(call->arena, &rs->topologies, topology);
    }
}

void serve_csi_create(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_create_volume_request *rq = call->req;
    const struct nm_csi_topology_request *where = rq->requested_topologies;
    struct nomad_volume volume = { .name = rq->name,
                                   .bytes_min = rq->capacity_min,
                                   .bytes_max = rq->capacity_max,
                                   .parameters = rq->parameters,
                                   .clone_of = rq->clone_id,
                                   .snapshot = rq->snapshot_id };

    volume.uses = csi_uses_of_capabilities(call->arena, &rq->volume_capabilities,
                                           rq->mount_options);
    if (where) {
        volume.required = csi_topologies(call->arena, &where->required);
        volume.preferred = csi_topologies(call->arena, &where->preferred);
    }
    csi_call_controller(arg, call, "CSI.ControllerCreateVolume", rq->to.plugin_id,
                        VOLUME_create, &volume, &rq->secrets, csi_on_created);
}

void serve_csi_delete(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_delete_volume_request *rq = call->req;
    struct nomad_volume volume = { .id = rq->external_volume_id };

    csi_call_controller(arg, call, "CSI.ControllerDeleteVolume", rq->to.plugin_id,
                        VOLUME_remove, &volume, &rq->secrets, NULL);
}

static void csi_on_expanded(struct rpc_call *call, const struct volume_answer *answer)
{
    struct nm_client_csi_controller_expand_volume_response *rs = call->resp;
    const struct nomad_volume_state *state =
        answer->volumes.n ? answer->volumes.v[0] : NULL;

    rs->capacity_bytes = state ? state->bytes : 0;
    rs->node_expansion_required = state && state->grow;
}

void serve_csi_expand(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_expand_volume_request *rq = call->req;
    const struct nm_csi_plugin_capability *how = rq->volume_capability;
    struct nomad_volume volume = { .id = rq->external_volume_id };
    struct nomad_volume_use *use;

    if (rq->capacity_range) {
        volume.bytes_min = rq->capacity_range->required_bytes;
        volume.bytes_max = rq->capacity_range->limit_bytes;
    }
    if (how) { /* this request has numeric access types and modes */
        use = volume_new_use(call->arena, how->access_type == 1 ? "block-device" : "", "",
                             how->mount_volume, NULL);
        use->access = how->access_mode;
        volume.uses = csi_single_use(call->arena, use);
    }
    csi_call_controller(arg, call, "CSI.ControllerExpandVolume", rq->to.plugin_id,
                        VOLUME_expand, &volume, &rq->secrets, csi_on_expanded);
}

static void csi_on_attached(struct rpc_call *call, const struct volume_answer *answer)
{
    struct nm_client_csi_controller_attach_volume_response *rs = call->resp;

    rs->publish_context = map_copy_texts(call->arena, &answer->attached);
}

void serve_csi_attach(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_attach_volume_request *rq = call->req;
    struct nm_csi_mount_options *options = NM_NEW(call->arena, nm_csi_mount_options);
    struct nomad_volume volume = { .id = rq->volume_id,
                                   .node = rq->client_csi_node_id,
                                   .readonly = rq->read_only,
                                   .context = rq->volume_context };

    if (rq->mount_options) {
        options->fs_type = rq->mount_options->filesystem;
        options->mount_flags = rq->mount_options->mount_flags;
    }
    volume.uses =
        csi_single_use(call->arena, volume_new_use(call->arena, rq->attachment_mode,
                                                   rq->access_mode, options, NULL));
    if (nm_empty(rq->volume_id) || nm_empty(rq->client_csi_node_id))
        call_refuse(call, 500, "CSI.ControllerAttachVolume: %s is required",
                    nm_empty(rq->volume_id) ? "VolumeID" : "ClientCSINodeID");
    else
        csi_call_controller(arg, call, "CSI.ControllerAttachVolume", rq->to.plugin_id,
                            VOLUME_attach, &volume, &rq->secrets, csi_on_attached);
}

void serve_csi_detach(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_detach_volume_request *rq = call->req;
    struct nomad_volume volume = { .id = rq->volume_id, .node = rq->client_csi_node_id };

    if (nm_empty(rq->volume_id) || nm_empty(rq->client_csi_node_id))
        call_refuse(call, 500, "CSI.ControllerDetachVolume: %s is required",
                    nm_empty(rq->volume_id) ? "VolumeID" : "ClientCSINodeID");
    else
        csi_call_controller(arg, call, "CSI.ControllerDetachVolume", rq->to.plugin_id,
                            VOLUME_detach, &volume, &rq->secrets, NULL);
}

static void csi_on_listed(struct rpc_call *call, const struct volume_answer *answer)
{
    const struct nm_client_csi_controller_list_volumes_request *rq = call->req;
    struct nm_client_csi_controller_list_volumes_response *rs = call->resp;
    struct nm_arena *arena = call->arena;

    rs->next_token = nm_arena_str(arena, nm_s(answer->next));
    for (uint32_t i = 0;
         i < answer->volumes.n && !(rq->max_entries && (int64_t)i >= rq->max_entries);
         i++) {
        const struct nomad_volume_state *state = answer->volumes.v[i];
        struct nm_csi_volume_external_stub *to =
            NM_NEW(arena, nm_csi_volume_external_stub);

        to->external_id = nm_arena_str(arena, state->id);
        to->capacity_bytes = state->bytes;
        to->volume_context = map_copy_texts(arena, &state->context);
        to->clone_id = nm_arena_str(arena, nm_s(state->clone_of));
        to->snapshot_id = nm_arena_str(arena, nm_s(state->snapshot));
        for (uint32_t k = 0; k < state->nodes.n; k++)
            nm_strings_push(arena, &to->published_external_node_ids,
                            nm_arena_str(arena, state->nodes.v[k]));
        to->is_abnormal = state->damaged;
        to->status = nm_arena_str(arena, nm_s(state->status));
        nm_list_push(arena, &rs->entries, to);
    }
}

void serve_csi_list(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_list_volumes_request *rq = call->req;
    struct nomad_volume volume = { .page_max = rq->max_entries,
                                   .page = rq->starting_token };

    csi_call_controller(arg, call, "CSI.ControllerListVolumes", rq->to.plugin_id,
                        VOLUME_list, &volume, NULL, csi_on_listed);
}

/* ---- snapshots --------------------------------------------------------------------- */
static void csi_on_snapshot_created(struct rpc_call *call,
                                    const struct volume_answer *answer)
{
    struct nm_client_csi_controller_create_snapshot_response *rs = call->resp;
    const struct nomad_snapshot *snapshot =
        answer->snapshots.n ? answer->snapshots.v[0] : NULL;

    if (!snapshot)
        return;
    rs->id = nm_arena_str(call->arena, snapshot->id);
    rs->external_source_volume_id = nm_arena_str(call->arena, snapshot->volume_id);
    rs->size_bytes = snapshot->bytes;
    rs->create_time = snapshot->created;
    rs->is_ready = snapshot->ready;
}

void serve_csi_snapshot(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_create_snapshot_request *rq = call->req;
    struct nomad_volume volume = { .id = rq->external_source_volume_id,
                                   .name = rq->name,
                                   .parameters = rq->parameters };

    csi_call_controller(arg, call, "CSI.ControllerCreateSnapshot", rq->to.plugin_id,
                        VOLUME_snapshot, &volume, &rq->secrets, csi_on_snapshot_created);
}

void serve_csi_snapshot_delete(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_delete_snapshot_request *rq = call->req;
    struct nomad_volume volume = { .snapshot = rq->id };

    csi_call_controller(arg, call, "CSI.ControllerDeleteSnapshot", rq->to.plugin_id,
                        VOLUME_snapshot_remove, &volume, &rq->secrets, NULL);
}

static void csi_on_snapshots_listed(struct rpc_call *call,
                                    const struct volume_answer *answer)
{
    const struct nm_client_csi_controller_list_snapshots_request *rq = call->req;
    struct nm_client_csi_controller_list_snapshots_response *rs = call->resp;
    struct nm_arena *arena = call->arena;

    rs->next_token = nm_arena_str(arena, nm_s(answer->next));
    for (uint32_t i = 0;
         i < answer->snapshots.n && !(rq->max_entries && (int64_t)i >= rq->max_entries);
         i++) {
        const struct nomad_snapshot *snapshot = answer->snapshots.v[i];
        struct nm_csi_snapshot *to = NM_NEW(arena, nm_csi_snapshot);

        to->id = nm_arena_str(arena, snapshot->id);
        to->external_source_volume_id = nm_arena_str(arena, snapshot->volume_id);
        to->size_bytes = snapshot->bytes;
        to->create_time = snapshot->created;
        to->is_ready = snapshot->ready;
        to->plugin_id = nm_arena_str(arena, rq->to.plugin_id);
        nm_list_push(arena, &rs->entries, to);
    }
}

void serve_csi_snapshot_list(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_controller_list_snapshots_request *rq = call->req;
    struct nomad_volume volume = { .page_max = rq->max_entries,
                                   .page = rq->starting_token };

    csi_call_controller(arg, call, "CSI.ControllerListSnapshots", rq->to.plugin_id,
                        VOLUME_snapshot_list, &volume, &rq->secrets,
                        csi_on_snapshots_listed);
}

/* ---- node of a task ---------------------------------------------------------------- */
static void csi_call_node(struct client *client, struct rpc_call *call, const char *name,
                          const char *plugin, enum volume_step step,
                          struct nomad_volume *volume, struct volume_place *at,
                          answer_fn *answer)
{
    const struct client_storage *storage = storage_find(client, plugin, NOMAD_NODE);

    if (!storage) {
        call_refuse(call, 500, "%s: plugin %s for type csi-node not found", name, plugin);
        return;
    }
    at->root = storage->o.root;
    at->inside = storage->o.inside;
    at->stage = storage->description && (storage->description->can & NOMAD_CAN_STAGE);
    csi_call_plugin(client, call, name, storage, step, volume, NULL, at, answer);
}

void serve_csi_node_detach(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_node_detach_volume_request *rq = call->req;
    struct nomad_volume volume = { .id = rq->external_id, .readonly = rq->read_only };
    struct volume_place at = { .user = rq->alloc_id };
    const struct client_storage *storage = storage_find(arg, rq->plugin_id, NOMAD_NODE);
    struct nm_error error = { 0 };
    const struct alloc_runner *user = client_alloc(arg, rq->alloc_id);
    const struct volume_usage usage = { .namespace = rq->volume_namespace,
                                        .volume_id = rq->volume_id,
                                        .external_id = rq->external_id,
                                        .attachment_mode = rq->attachment_mode,
                                        .access_mode = rq->access_mode,
                                        .read_only = rq->read_only };

    if (nm_empty(rq->plugin_id) || nm_empty(rq->volume_id) || !nm_is_uuid(rq->alloc_id)) {
        call_refuse(call, 500, "CSI.NodeDetachVolume: %s is required",
                    nm_empty(rq->plugin_id)   ? "PluginID"
                    : nm_empty(rq->volume_id) ? "VolumeID"
                                              : "AllocID");
        return;
    }
    /* The servers cannot know when the tasks of a purged job have ended. */
    if (user && user->phase < ALLOC_DEAD) {
        call_refuse(call, 500, "CSI.NodeDetachVolume: allocation %s has not ended yet",
                    user->id);
        return;
    }
    if (storage && alloc_volumes_check_root(user, rq->volume_id, storage, &error) < 0) {
        call_refuse(call, 500, "CSI.NodeDetachVolume: %s", error.what);
        return;
    }
    at.tail = alloc_volume_find_subpath(user, &usage, call->arena);
    csi_call_node(arg, call, "CSI.NodeDetachVolume", rq->plugin_id, VOLUME_unmount,
                  &volume, &at, NULL);
}

static void csi_on_node_expanded(struct rpc_call *call,
                                 const struct volume_answer *answer)
{
    struct nm_client_csi_node_expand_volume_response *rs = call->resp;

    if (answer->volumes.n)
        rs->capacity_bytes = ((struct nomad_volume_state *)answer->volumes.v[0])->bytes;
}

void serve_csi_node_expand(struct rpc_call *call, void *arg)
{
    const struct nm_client_csi_node_expand_volume_request *rq = call->req;
    const struct nm_csi_volume_claim *by = rq->claim;
    struct nomad_volume volume = { .id = rq->external_id };
    struct volume_place at = { 0 };
    struct volume_usage usage;

    if (nm_empty(rq->plugin_id) || nm_empty(rq->external_id) || !by ||
        !nm_is_uuid(by->allocation_id)) {
        call_refuse(call, 500, "%s is required",
                    nm_empty(rq->plugin_id)     ? "PluginID"
                    : nm_empty(rq->external_id) ? "ExternalID"
                    : !by                       ? "Claim"
                                                : "Claim.AllocationID");
        return;
    }
    if (rq->capacity) {
        volume.bytes_min = rq->capacity->required_bytes;
        volume.bytes_max = rq->capacity->limit_bytes;
    }
    volume.uses =
        csi_single_use(call->arena, volume_new_use(call->arena, by->attachment_mode,
                                                   by->access_mode, NULL, NULL));
    at.user = by->allocation_id;
    usage = (struct volume_usage){ .namespace = rq->volume_namespace,
                                   .volume_id = rq->volume_id,
                                   .external_id = rq->external_id,
                                   .attachment_mode = by->attachment_mode,
                                   .access_mode = by->access_mode,
                                   .read_only = by->mode == 0 };
    at.tail = alloc_volume_find_subpath(client_alloc(arg, at.user), &usage, call->arena);
    csi_call_node(arg, call, "CSI.NodeExpandVolume", rq->plugin_id, VOLUME_grow, &volume,
                  &at, csi_on_node_expanded);
}

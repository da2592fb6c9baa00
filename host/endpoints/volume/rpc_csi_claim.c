/* SPDX-License-Identifier: Apache-2.0 */
/* Methods CSIVolume.Claim and Unpublish: clients claim CSI volumes for their allocations
 * and release them.
 *
 *   claim       log entry that claims the volume -> the controller attaches it to the
 *               node -> the client mounts it with the context from the controller
 *   unpublish   csi_release.c
 *
 * A request only selects an allocation. The node, its ID at the storage provider, the
 * modes and the progress of a release come from the state, so that a caller cannot attach
 * or detach a volume for another node. */
#include "acl/acl.h"
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/internal.h"
#include "endpoints/volume/csi_options.h"
#include "jobspec/admission/governance.h"
#include "rpc/rpc.h"

/* Returns true for nodes and for callers with full access. Other callers get no secrets,
 * and cannot report what a node has unmounted. */
static bool caller_acts_for_node(const struct endpoint_call *call)
{
    return call->caller.node || acl_is_management(call->caller.acl);
}

/* Fails the call if a restore can have removed claims of the volume. Clients retry. */
static bool csi_claim_refuse_unreported(struct endpoint_call *call,
                                        const struct nm_csi_volume *volume)
{
    const char *node_id = csi_find_unreported_node(endpoint_store(call), volume);

    if (node_id)
        endpoint_fail_http(call, 409,
                           JOBSPEC_CSI_SAYS_TAKEN ": node %.8s has not reported its "
                                                  "volumes since the snapshot restore",
                           node_id);
    return node_id != NULL;
}

/* ---- mount options ----------------------------------------------------------------- */

/* Checks that the options of a job do not weaken those that the volume's owner has set.
 * The client mounts the volume with the flags of both. */
static int mount_options_check(const struct nm_csi_volume *volume,
                               const struct nm_csi_mount_options *of_job,
                               struct nm_error *error)
{
    static const struct nm_csi_mount_options none;
    const struct nm_csi_mount_options *of_volume =
        volume->mount_options ? volume->mount_options : &none;
    _cleanup_(nm_places_done) struct nm_places allowed = { 0 };

    if (!of_job)
        return 0;
    if (!nm_empty(of_volume->fs_type) && !nm_empty(of_job->fs_type) &&
        !nm_streq(of_volume->fs_type, of_job->fs_type))
        return nm_fail_http(error, 400,
                            "mount_options: the volume has the fs_type \"%s\": remove "
                            "fs_type from the job",
                            of_volume->fs_type);
    if (nm_empty(of_volume->fs_type) && !csi_fs_type_is_storage(of_job->fs_type))
        return nm_fail_http(error, 400,
                            "mount_options: the fs_type \"%.40s\" could mount something "
                            "other than the volume: remove it, or set it as fs_type "
                            "of the volume",
                            of_job->fs_type);
    for (uint32_t i = 0; i < of_volume->mount_flags.n; i++)
        nm_places_insert(&allowed, of_volume->mount_flags.v[i]);
    for (uint32_t i = 0; i < of_job->mount_flags.n; i++) {
        const char *flag = of_job->mount_flags.v[i];
        bool is_safe = of_volume->mount_flags.n ? csi_flag_is_harmless(flag)
                                                : csi_flags_only_tune(flag);

        /* The message names the position, because a flag can contain a password. */
        if (!is_safe && nm_places_get(&allowed, flag) == NM_NOWHERE)
            return nm_fail_http(
                error, 400,
                "mount_options: flag %u of the job could override the "
                "flags or the source of the volume: remove it, or add it to "
                "mount_flags of the volume",
                i + 1);
    }
    return 0;
}

/* ---- Claim ------------------------------------------------------------------------- */

static void csi_claim_reply(struct endpoint_call *call, uint64_t index)
{
    struct nm_csi_volume_claim_response *response = call->resp;

    if (response->volume && !caller_acts_for_node(call)) {
        response->volume = jobspec_csi_volume_shown(call->arena, response->volume);
        response->publish_context = (nomad_map){ 0 };
    }
    response->meta.index = index;
    response->meta.known_leader = true;
    endpoint_reply(call);
}

static void csi_claim_on_attached(void *arg, const struct nm_error *error,
                                  const void *resp)
{
    const struct nm_client_csi_controller_attach_volume_response *response = resp;
    struct endpoint_call *call = arg;
    struct nm_csi_volume_claim_response *claim_response = call->resp;

    /* The controller can fail because the volume is still attached to another node. In
     * that case the error makes the client retry. */
    if (error) {
        endpoint_fail_http(call, 0, "controller publish: %s%s",
                           rpc_error_reason(error) == RPC_WHY_VOLUME_TAKEN
                               ? RPC_SAYS_ASK_ANOTHER ": "
                               : "",
                           error->what);
        return;
    }
    endpoint_keep(call, response);
    claim_response->publish_context = response->publish_context;
    csi_claim_reply(call, claim_response->volume->modify_index);
}

static void csi_claim_attach(struct endpoint_call *call,
                             const struct nm_csi_volume *volume)
{
    const struct nm_csi_volume_claim_request *in = call->state;
    struct nm_client_csi_controller_attach_volume_request *request =
        NM_NEW(call->arena, nm_client_csi_controller_attach_volume_request);
    struct nm_error error = { 0 };

    request->client_csi_node_id = csi_get_external_node_id(
        endpoint_store(call), volume, in->node_id, call->arena, &error);
    if (!request->client_csi_node_id) {
        endpoint_fail_http(call, 0, "controller publish: %s", error.what);
        return;
    }
    request->volume_id = jobspec_csi_remote_id(volume);
    request->attachment_mode = in->attachment_mode;
    request->access_mode = in->access_mode;
    request->read_only = in->claim == CSI_READ;
    request->secrets = volume->secrets;
    request->volume_context = volume->context;
    if (volume->mount_options) {
        request->mount_options = NM_NEW(call->arena, nm_csi_volume_mount_options);
        request->mount_options->filesystem = volume->mount_options->fs_type;
        request->mount_options->mount_flags = volume->mount_options->mount_flags;
    }
    csi_ask_controller(
        call->server, volume->plugin_id, RPC_client_csi_controller_attach_volume, request,
        volume->namespace, request->volume_id, csi_claim_on_attached, call);
}

/* Fails the call if a task would write to storage that is about to disappear. */
static bool csi_claim_refuse_deleted(struct endpoint_call *call,
                                     const struct nm_csi_volume *volume)
{
    if (!csi_storage_is_being_deleted(call->server, volume))
        return false;
    endpoint_fail_http(call, 409, "the storage of the volume \"%s\" is being deleted",
                       volume->id);
    return true;
}

static bool volume_has_claim_of_node(const struct nm_csi_volume *volume,
                                     const char *node_id)
{
    const struct nm_csi_volume_claim *claim;

    for (uint32_t i = 0; (claim = jobspec_csi_get_claim(volume, i)); i++)
        if (nm_streq(claim->node_id, node_id))
            return true;
    return false;
}

/* Fails the call if other volumes of the namespace fill its share of the node. Only the
 * claims show what is attached: the scheduler sees no purged allocation, and no failed
 * detachment. Clients retry. An allocation that has started keeps its volumes. */
static bool csi_claim_refuse_excess(struct endpoint_call *call,
                                    const struct nm_csi_volume *volume,
                                    const struct nm_alloc *alloc)
{
    const char *node_id = alloc->node_id;
    const struct nm_node *node = store_node(endpoint_store(call), node_id);
    int64_t share =
        node ? jobspec_node_get_volume_share(node, volume->plugin_id, volume->namespace)
             : INT64_MAX;
    struct store_iter others =
        store_scan(endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 2,
                   volume->plugin_id, volume->namespace, NULL);
    const struct nm_csi_volume *other;
    int64_t count = 0;

    if (share >= (int64_t)store_count(endpoint_store(call), STORE_CSI_VOLUMES) ||
        (jobspec_alloc_has_started(alloc) && volume_has_claim_of_node(volume, node_id)))
        return false;
    while (count < share && (other = store_next(&others)) != NULL)
        count += other != volume && volume_has_claim_of_node(other, node_id);
    if (count < share)
        return false;
    endpoint_fail_http(call, 409,
                       JOBSPEC_CSI_SAYS_TAKEN ": the namespace has %lld other volumes on "
                                              "this node; see the client's option "
                                              "preemption.namespaces",
                       (long long)count);
    return true;
}

/* Fails the call if the volume must not be attached for the allocation at present. */
static bool csi_claim_refuse(struct endpoint_call *call,
                             const struct nm_csi_volume *volume, const char *alloc_id)
{
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), alloc_id);

    if (!alloc)
        endpoint_fail_http(call, 0, "Unknown allocation");
    /* The release would remove the claim, and leave the new attachment behind. */
    else if (nm_dict_get(&volume->past_claims, alloc_id))
        endpoint_fail_http(call, 409,
                           JOBSPEC_CSI_SAYS_TAKEN
                           ": the previous claim of the allocation "
                           "is being released");
    else
        return csi_claim_refuse_deleted(call, volume) ||
               csi_claim_refuse_excess(call, volume, alloc);
    return true;
}

static void csi_claim_on_applied(struct endpoint_call *call, uint64_t index,
                                 const struct fsm_result *res)
{
    const struct nm_csi_volume_claim_request *stored = call->state;
    struct nm_csi_volume_claim_response *response = call->resp;
    const struct nm_csi_volume *volume =
        store_csi_volume(endpoint_store(call), endpoint_ns(call), stored->volume_id);
    const struct nm_csi_plugin *plugin =
        volume ? store_csi_plugin(endpoint_store(call), volume->plugin_id) : NULL;

    (void)res;
    if (!volume) {
        csi_claim_reply(call, index);
        return;
    }
    /* The state can have changed while the entry was replicated. */
    if (csi_claim_refuse(call, volume, stored->allocation_id))
        return;
    response->volume = NM_SHALLOW(call->arena, nm_csi_volume, volume);
    jobspec_csi_with_plugin(response->volume, plugin, call->arena);
    if (csi_volume_needs_attachment(volume, plugin))
        csi_claim_attach(call, response->volume);
    else
        csi_claim_reply(call, index);
}

static bool claim_matches_request(const struct nm_csi_volume_claim_request *claim,
                                  const struct nm_volume_request *request)
{
    return claim->claim == (request->read_only ? CSI_READ : CSI_WRITE) &&
           nm_streq(claim->access_mode, request->access_mode) &&
           nm_streq(claim->attachment_mode, request->attachment_mode);
}

/* Checks that a job gets no more access than the capabilities of the volume give. The
 * current mode of the volume cannot decide this, because the first claim chooses it. */
static int claim_check_capabilities(const struct nm_csi_volume_claim_request *claim,
                                    const struct nm_csi_volume *volume,
                                    struct nm_error *error)
{
    bool writes = claim->claim == CSI_WRITE;
    bool is_device = nm_streq(claim->attachment_mode, "block-device");

    if (!writes && !is_device)
        return 0;
    for (uint32_t i = 0; i < volume->requested_capabilities.n; i++) {
        const struct nm_csi_volume_capability *capability =
            volume->requested_capabilities.v[i];

        if ((!writes || !nm_has_suffix(capability->access_mode, "-reader-only")) &&
            (!is_device || nm_streq(capability->attachment_mode, "block-device")))
            return 0;
    }
    return nm_fail_http(error, 400,
                        "no capability of the volume allows %s a %s: change the volume "
                        "block of the job, or add such a capability to the volume",
                        writes ? "writing" : "reading",
                        is_device ? "block-device" : "file-system");
}

/* Checks that the caller can claim the volume for the allocation, in the given modes. */
static int csi_claim_check(struct endpoint_call *call, const struct nm_csi_volume *volume,
                           const struct nm_alloc *alloc, struct nm_error *error)
{
    const struct nm_csi_volume_claim_request *in = call->req;
    nm_list requests = endpoint_alloc_get_csi_requests(call, alloc, volume->id);
    bool is_requested = false;

    if (call->caller.node && !nm_streq(alloc->node_id, call->caller.node->id))
        return endpoint_denied(error);
    for (uint32_t i = 0; i < requests.n; i++)
        is_requested |= claim_matches_request(in, requests.v[i]);
    if (!is_requested || in->state != CSI_TAKEN)
        return endpoint_denied(error);
    if (fsm_alloc_is_client_terminal(alloc))
        return nm_fail_http(error, 400, "allocation is terminal");
    for (uint32_t i = 0; i < requests.n; i++) {
        const struct nm_volume_request *request = requests.v[i];

        if (mount_options_check(volume, request->mount_options, error) < 0)
            return error->code;
    }
    return 0;
}

/* An allocation has one claim for all its blocks of a volume. If one of them writes, the
 * claim of another must not turn the allocation into a reader. */
static void claim_use_strongest_mode(struct endpoint_call *call,
                                     const struct nm_alloc *alloc,
                                     struct nm_csi_volume_claim_request *claim)
{
    nm_list requests = endpoint_alloc_get_csi_requests(call, alloc, claim->volume_id);

    for (uint32_t i = 0; i < requests.n && claim->claim == CSI_READ; i++) {
        const struct nm_volume_request *request = requests.v[i];

        if (!request->read_only) {
            claim->claim = CSI_WRITE;
            claim->access_mode = nm_arena_str(call->arena, request->access_mode);
        }
    }
}

/* Adds what the release needs, because the node and the plugin can be purged before. */
static int claim_describe_attachment(struct endpoint_call *call,
                                     const struct nm_csi_volume *volume,
                                     struct nm_csi_volume_claim_request *claim,
                                     struct nm_error *error)
{
    const struct store *store = endpoint_store(call);
    bool is_needed =
        csi_volume_needs_attachment(volume, store_csi_plugin(store, volume->plugin_id));
    const char *id =
        csi_get_external_node_id(store, volume, claim->node_id, call->arena, error);

    claim->external_node_id = nm_s(id);
    claim->needs_attachment =
        is_needed && server_cluster_speaks(call->server, SERVER_SPEAKS_ATTACHMENTS);
    return is_needed && !id ? error->code : 0;
}

static void csi_volume_claim(struct endpoint_call *call)
{
    const struct nm_csi_volume_claim_request *in = call->req;
    const struct nm_alloc *alloc = store_alloc(endpoint_store(call), in->allocation_id);
    const struct nm_csi_volume *volume =
        store_csi_volume(endpoint_store(call), endpoint_ns(call), in->volume_id);
    struct nm_csi_volume_claim_request *req;
    struct nm_error error = { 0 };

    if (nm_empty(in->volume_id)) {
        endpoint_fail_http(call, 0, "missing volume ID");
        return;
    }
    if (!volume) {
        endpoint_fail_http(call, 0, "volume not found: %s", in->volume_id);
        return;
    }
    if (!alloc) {
        endpoint_fail_http(call, 0, "Unknown allocation");
        return;
    }
    if (csi_claim_check(call, volume, alloc, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (csi_claim_refuse(call, volume, alloc->id) ||
        csi_claim_refuse_unreported(call, volume))
        return;
    req = call->state = NM_SHALLOW(call->arena, nm_csi_volume_claim_request, in);
    claim_use_strongest_mode(call, alloc, req);
    if (claim_check_capabilities(req, volume, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    req->opt.namespace = endpoint_ns(call);
    req->opt.auth_token = "";
    req->node_id = nm_arena_str(call->arena, alloc->node_id);
    if (claim_describe_attachment(call, volume, req, &error) < 0) {
        endpoint_fail_http(call, 0, "controller publish: %s", error.what);
        return;
    }
    endpoint_propose(call, FSM_csi_volume_claim, req, csi_claim_on_applied);
}

/* ---- Unpublish --------------------------------------------------------------------- */

struct csi_claim_detach {
    struct endpoint_call *call;
    unsigned busy;
    struct nm_error e;
};

static void detach_on_released(void *arg, const struct nm_error *error)
{
    struct csi_claim_detach *detach = arg;
    struct nm_csi_written_response *response = detach->call->resp;

    if (error && !detach->e.code)
        detach->e = *error;
    if (--detach->busy)
        return;
    if (detach->e.code) {
        endpoint_fail(detach->call, &detach->e);
        return;
    }
    response->meta.index = store_index(endpoint_store(detach->call), STORE_CSI_VOLUMES);
    response->meta.known_leader = true;
    endpoint_reply(detach->call);
}

static bool alloc_is_terminal_or_deleted(const struct store *store, const char *alloc)
{
    const struct nm_alloc *stored = store_alloc(store, alloc);

    return !stored || fsm_alloc_is_terminal(stored);
}

static void detach_on_forced(void *arg, const struct nm_error *error,
                             const void *response)
{
    (void)response;
    detach_on_released(arg, error);
}

/* Detaches the volume from a node that has not reported its claim after a restore. The
 * node can still have a mount, so only an operator can decide this. Returns
 * false for other callers, and if there is nothing to detach or the node has a claim. */
static bool detach_force(struct csi_claim_detach *detach,
                         const struct nm_csi_volume *volume, const char *node_id)
{
    struct endpoint_call *call = detach->call;
    const struct store *store = endpoint_store(call);
    const struct nm_csi_plugin *plugin = store_csi_plugin(store, volume->plugin_id);
    const char *external_node_id =
        csi_get_external_node_id(store, volume, node_id, call->arena, NM_UNREAD);

    if (call->caller.node || !acl_is_management(call->caller.acl) || !plugin ||
        nm_empty(external_node_id) || !csi_volume_needs_attachment(volume, plugin) ||
        csi_storage_is_on_node(store, volume, node_id, external_node_id))
        return false;
    detach->busy = 1;
    csi_detach_by_controller(call->server, volume, external_node_id, detach_on_forced,
                             detach);
    return true;
}

/* Releases all claims of terminated allocations on a node (`nomad volume detach`). */
static void detach_release_node(struct csi_claim_detach *detach,
                                const struct nm_csi_volume *volume, const char *node_id)
{
    const nm_dict *all[] = { &volume->past_claims, &volume->read_claims,
                             &volume->write_claims };
    nm_list left = { 0 };

    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++) {
            struct nm_csi_volume_claim *claim = all[k]->v[i];

            if (nm_streq(claim->node_id, node_id) &&
                alloc_is_terminal_or_deleted(endpoint_store(detach->call),
                                             claim->allocation_id) &&
                (k == 0 || !nm_dict_get(&volume->past_claims, claim->allocation_id)))
                nm_list_push(detach->call->arena, &left, claim);
        }
    if (!left.n) {
        if (!detach_force(detach, volume, nm_s(node_id)))
            endpoint_fail_http(detach->call, 0, "Unknown allocation");
        return;
    }
    detach->busy = left.n;
    for (uint32_t i = 0; i < left.n; i++)
        csi_release(detach->call->server, volume->namespace, volume->id, left.v[i],
                    detach_on_released, detach);
}

/* Releases the stored claim of the allocation that `reported` names. Succeeds if there is
 * no such claim, because clients repeat the request. */
static void detach_release_alloc(struct csi_claim_detach *detach,
                                 const struct nm_csi_volume *volume,
                                 const struct nm_csi_volume_claim *reported)
{
    const nm_dict *all[] = { &volume->past_claims, &volume->read_claims,
                             &volume->write_claims };
    struct endpoint_call *call = detach->call;
    struct nm_csi_volume_claim *claim = NULL;
    struct nm_error error = { 0 };

    for (size_t i = 0; i < NM_COUNT(all) && !claim; i++)
        claim = nm_dict_get(all[i], reported->allocation_id);
    detach->busy = 1;
    if (!claim) {
        detach_on_released(detach, NULL);
        return;
    }
    if ((call->caller.node && !nm_streq(claim->node_id, call->caller.node->id)) ||
        (!caller_acts_for_node(call) &&
         !alloc_is_terminal_or_deleted(endpoint_store(call), claim->allocation_id))) {
        endpoint_denied(&error);
        endpoint_fail(call, &error);
        return;
    }
    claim = NM_COPY(call->arena, nm_csi_volume_claim, claim);
    /* In both forms, the client reports that it has unmounted the volume. */
    if (caller_acts_for_node(call) &&
        (nm_empty(reported->access_mode) || reported->state == CSI_NODE_DETACHED))
        claim->access_mode = "";
    csi_release(call->server, volume->namespace, volume->id, claim, detach_on_released,
                detach);
}

static void csi_volume_unpublish(struct endpoint_call *call)
{
    const struct nm_csi_volume_unpublish_request *in = call->req;
    const struct nm_csi_volume *volume =
        store_csi_volume(endpoint_store(call), endpoint_ns(call), in->volume_id);
    struct csi_claim_detach *detach = NM_GET(call->arena, struct csi_claim_detach);

    detach->call = call;
    if (nm_empty(in->volume_id)) {
        endpoint_fail_http(call, 0, "missing volume ID");
    } else if (!in->claim) {
        endpoint_fail_http(call, 0, "missing volume claim");
    } else if (!volume) {
        endpoint_fail_http(call, 0, "no such volume");
    } else if (csi_claim_refuse_unreported(call, volume)) {
        return;
    } else if (nm_empty(in->claim->allocation_id)) {
        detach_release_node(detach, endpoint_keep(call, volume), in->claim->node_id);
    } else {
        detach_release_alloc(detach, endpoint_keep(call, volume), in->claim);
    }
}

void rpc_csi_claim_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_csi_volume_claim, csi_volume_claim },
        { RPC_csi_volume_unpublish, csi_volume_unpublish },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

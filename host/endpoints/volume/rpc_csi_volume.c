/* SPDX-License-Identifier: Apache-2.0 */
/* Methods CSIVolume.*: list, register, create, expand and delete volumes of storage
 * plugins. Checks and error texts are those of Nomad 2.0.5.
 *
 *   register   an existing volume: its controller validates it -> log
 *   create     its controller creates it -> log
 *   both       if the volume is registered already, it is updated: its controller expands
 *              it if needed, then each node on which it is mounted
 *   delete     if it is unused, its controller deletes it -> removed with a log entry */
#include "acl/acl.h"
#include "base/memory/hash.h"
#include "endpoints/access/admit.h"
#include "endpoints/volume/csi_owner.h"
#include "endpoints/job/job.h"

#include <math.h>

/* ---- reads ------------------------------------------------------------------------- */

static void csi_volume_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_CSI_VOLUMES);
    store_watch_table(watch, STORE_CSI_PLUGINS);
}

/* Returns the volume with the current health of its plugin. */
static struct nm_csi_volume *csi_volume_view(struct endpoint_call *call,
                                             const struct nm_csi_volume *stored)
{
    struct nm_csi_volume *volume = NM_SHALLOW(call->arena, nm_csi_volume, stored);

    jobspec_csi_with_plugin(
        volume, store_csi_plugin(endpoint_store(call), volume->plugin_id), call->arena);
    return volume;
}

static bool csi_volume_is_on_node(struct endpoint_call *call,
                                  const struct nm_csi_volume *volume, const char *node_id)
{
    const nm_dict *all[] = { &volume->read_claims, &volume->write_claims };

    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++) {
            const struct store_alloc *row =
                store_alloc_record(endpoint_store(call), all[k]->k[i]);

            if (row && nm_streq(row->node_id, node_id))
                return true;
        }
    return false;
}

static bool csi_volume_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_csi_volume_list_request *in = page->call->req;
    const struct nm_csi_volume *volume = row;

    return endpoint_ns_is_listed(page->call, volume->namespace) &&
           nm_has_prefix(volume->id, nm_s(page->call->options->prefix)) &&
           (nm_empty(in->plugin_id) || nm_streq(in->plugin_id, volume->plugin_id)) &&
           (nm_empty(in->node_id) ||
            csi_volume_is_on_node(page->call, volume, in->node_id));
}

/* Copies the members that a list shows of a volume. */
#define COPY_LISTED_MEMBERS(SAME)                                                        \
    SAME(id), SAME(namespace), SAME(name), SAME(external_id), SAME(topologies),          \
        SAME(access_mode), SAME(attachment_mode), SAME(schedulable), SAME(plugin_id),    \
        SAME(provider), SAME(controller_required), SAME(controllers_healthy),            \
        SAME(controllers_expected), SAME(nodes_healthy), SAME(nodes_expected),           \
        SAME(resource_exhausted), SAME(create_index), SAME(modify_index),                \
        SAME(create_time), SAME(modify_time)

/* Returns the volume as a filter can see it. A filter reveals what it reads. It never
 * sees the secrets, and sees more than the list only with the right to read volumes. */
static const void *csi_volume_get_filtered(struct endpoint_page *page, const void *row)
{
    const struct nm_csi_volume *volume = row;
    struct nm_csi_volume *listed;

    if (acl_meets_need(page->call->caller.acl, acl_need_find("CSI_READ"),
                       volume->namespace))
        return jobspec_csi_volume_shown(page->call->arena, volume);
    listed = NM_NEW(page->call->arena, nm_csi_volume);
#define SAME(member) listed->member = volume->member
    COPY_LISTED_MEMBERS(SAME);
#undef SAME
    return jobspec_csi_volume_shown(page->call->arena, listed);
}

static void csi_volume_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_csi_volume_list_response *response = page->call->resp;
    const struct nm_csi_volume *volume = csi_volume_view(page->call, row);
    struct nm_csi_vol_list_stub *stub = NM_NEW(page->call->arena, nm_csi_vol_list_stub);

#define SAME(member) stub->member = volume->member
    COPY_LISTED_MEMBERS(SAME);
#undef SAME
    stub->current_readers = volume->read_claims.n;
    stub->current_writers = volume->write_claims.n;
    nm_list_push(page->call->arena, &response->volumes, stub);
}

static int csi_volume_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_csi_volume_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_scan(endpoint_store(call), STORE_BY_CSI_VOLUMES, 0, NULL, NULL, NULL),
        .schema = &nm_csi_volume_schema,
        .keep = csi_volume_is_listed,
        .seen = csi_volume_get_filtered,
        .add = csi_volume_add_to_list,
    };

    response->volumes = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_CSI_VOLUMES);
    return endpoint_page_run(&page, error);
}

static void csi_volume_list(struct endpoint_call *call)
{
    struct nm_csi_volume_list_response *response = call->resp;

    endpoint_read(call, &response->meta, csi_volume_watch_list, csi_volume_run_list);
}

static void csi_volume_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    csi_volume_watch_list(call, watch);
    store_watch_table(watch, STORE_ALLOCS);
}

static int csi_volume_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_csi_volume_get_request *in = call->req;
    struct nm_csi_volume_get_response *response = call->resp;
    const struct nm_csi_volume *volume =
        store_csi_volume(endpoint_store(call), endpoint_ns(call), in->id);
    const nm_dict *all[] = { volume ? &volume->read_claims : NULL,
                             volume ? &volume->write_claims : NULL };

    if (nm_empty(in->id))
        return nm_fail(error, NM_EVALIDATION, "missing volume ID");
    endpoint_set_index_of_table(call, STORE_CSI_VOLUMES);
    response->volume = NULL;
    if (!volume)
        return 0;
    response->volume =
        jobspec_csi_volume_shown(call->arena, csi_volume_view(call, volume));
    response->volume->allocations = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++) {
            const struct nm_alloc *alloc =
                store_alloc(endpoint_store(call), all[k]->k[i]);

            if (alloc)
                nm_list_push(call->arena, &response->volume->allocations,
                             endpoint_alloc_stub(call, alloc, false, true));
        }
    return 0;
}

static void csi_volume_get(struct endpoint_call *call)
{
    struct nm_csi_volume_get_response *response = call->resp;

    endpoint_read(call, &response->meta, csi_volume_watch_get, csi_volume_run_get);
}

/* ---- several volumes, processed one after another ---------------------------------- */

struct csi_volume_work {
    struct endpoint_call *call;
    nm_list volumes; /* requested volumes, as copies that can be changed */
    nm_list done;    /* volumes as they will be stored */
    uint32_t next;
    struct csi_steps steps;
    struct nm_csi_volume *v; /* the current volume */
    struct nm_csi_capacity_range *size;
    nomad_strings wrong;  /* errors of volumes that could not be created */
    nomad_strings claims; /* allocations whose nodes still have to expand the volume */
    nomad_strings nodes_wrong;
    bool create;
    bool exists;  /* the current volume replaces a stored one */
    bool resizes; /* the request changes the capacity limits of the stored volume */
};

static void volume_work_next(struct csi_volume_work *work);

static const struct nm_csi_plugin *
volume_work_get_plugin(const struct csi_volume_work *work)
{
    return store_csi_plugin(endpoint_store(work->call), work->v->plugin_id);
}

/* Handles the error for one volume of the request. A registration fails with the first
 * error; a creation continues and reports all errors together. */
static void volume_work_add_error(struct csi_volume_work *work, const char *text)
{
    if (!work->create) {
        endpoint_fail_http(work->call, 0, "%s", text);
        return;
    }
    nm_strings_push(work->call->arena, &work->wrong, text);
    work->next++;
    volume_work_next(work);
}

static void volume_work_add_update_error(struct csi_volume_work *work, const char *text)
{
    volume_work_add_error(
        work, work->create ? text
                           : nm_arena_printf(work->call->arena,
                                             "unable to update volume: %s", text));
}

/* Refuses the current volume. If it is the only one, the error keeps its status. */
static void volume_work_refuse(struct csi_volume_work *work, const struct nm_error *error)
{
    if (work->volumes.n == 1)
        endpoint_fail(work->call, error);
    else
        volume_work_add_error(work, error->what);
}

static void volume_work_finish_volume(struct csi_volume_work *work)
{
    nm_list_push(work->call->arena, &work->done, work->v);
    work->next++;
    volume_work_next(work);
}

/* ---- validation by the controller -------------------------------------------------- */

static void volume_work_on_validated(void *arg, const struct nm_error *error,
                                     const void *resp)
{
    struct csi_volume_work *work = arg;

    (void)resp;
    if (error)
        volume_work_add_error(work, error->what);
    else
        volume_work_finish_volume(work);
}

static void volume_work_validate(struct csi_volume_work *work)
{
    const struct nm_csi_plugin *plugin = volume_work_get_plugin(work);
    struct nm_client_csi_controller_validate_volume_request *request;

    if (work->create || !plugin || !plugin->controller_required) {
        volume_work_finish_volume(work);
        return;
    }
    request = NM_NEW(work->call->arena, nm_client_csi_controller_validate_volume_request);
    request->volume_id = jobspec_csi_remote_id(work->v);
    request->volume_capabilities = work->v->requested_capabilities;
    request->secrets = work->v->secrets;
    request->parameters = work->v->parameters;
    request->context = work->v->context;
    csi_ask_controller(work->call->server, plugin->id,
                       RPC_client_csi_controller_validate_volume, request,
                       work->v->namespace, NULL, volume_work_on_validated, work);
}

/* ---- expansion --------------------------------------------------------------------- */

/* Formats a byte count as Nomad does in errors about volume capacity, for example "1.5
 * kB". */
static const char *size_format_go(struct nm_arena *arena, int64_t bytes)
{
    static const char *const unit[] = { "B", "kB", "MB", "GB", "TB", "PB", "EB" };
    double v = (double)bytes;
    size_t i = 0;

    if (bytes < 10)
        return nm_arena_printf(arena, "%lld B", (long long)bytes);
    while (v >= 1000 && i + 1 < NM_COUNT(unit)) {
        v /= 1000;
        i++;
    }
    v = floor(v * 10 + 0.5) / 10;
    return nm_arena_printf(arena, v < 10 ? "%.1f %s" : "%.0f %s", v, unit[i]);
}

static const struct nm_csi_volume_claim *
csi_volume_find_claim(const struct nm_csi_volume *volume, const char *alloc)
{
    const struct nm_csi_volume_claim *claim = nm_dict_get(&volume->read_claims, alloc);

    return claim ? claim : nm_dict_get(&volume->write_claims, alloc);
}

static void volume_work_expand_on_nodes(struct csi_volume_work *work);

static void volume_work_on_node_expanded(void *arg, const struct nm_error *error,
                                         const void *resp)
{
    struct csi_volume_work *work = arg;

    (void)resp;
    if (error)
        nm_strings_push(work->call->arena, &work->nodes_wrong, error->what);
    volume_work_expand_on_nodes(work);
}

static void volume_work_expand_on_nodes(struct csi_volume_work *work)
{
    struct nm_client_csi_node_expand_volume_request *request;
    const struct nm_csi_volume_claim *claim;

    if (!work->claims.n) {
        if (work->nodes_wrong.n)
            volume_work_add_update_error(
                work, nm_multierror(work->call->arena, &work->nodes_wrong));
        else
            volume_work_validate(work);
        return;
    }
    claim = csi_volume_find_claim(work->v, work->claims.v[--work->claims.n]);
    request = NM_NEW(work->call->arena, nm_client_csi_node_expand_volume_request);
    request->plugin_id = work->v->plugin_id;
    request->volume_id = work->v->id;
    request->volume_namespace = work->v->namespace;
    request->external_id = work->v->external_id;
    request->capacity = work->size;
    request->claim = (struct nm_csi_volume_claim *)(uintptr_t)claim;
    csi_ask_node(work->call->server, claim->node_id, RPC_client_csi_node_expand_volume,
                 request, volume_work_on_node_expanded, work);
}

static void volume_work_on_expanded(void *arg, const struct nm_error *error,
                                    const void *resp)
{
    const struct nm_client_csi_controller_expand_volume_response *response = resp;
    struct csi_volume_work *work = arg;
    const nm_dict *all[] = { &work->v->read_claims, &work->v->write_claims };

    if (error) {
        volume_work_add_update_error(work, nm_arena_printf(work->call->arena,
                                                           "unable to expand volume: %s",
                                                           error->what));
        return;
    }
    work->v->capacity = response->capacity_bytes;
    work->claims = work->nodes_wrong = (nomad_strings){ 0 };
    for (size_t k = 0; response->node_expansion_required && k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++)
            nm_strings_push(work->call->arena, &work->claims, all[k]->k[i]);
    volume_work_expand_on_nodes(work);
}

/* Returns the volume's modes in the encoding of the CSI protocol, or NULL if it is not in
 * use and therefore has no mode. */
static struct nm_csi_plugin_capability *
csi_volume_make_capability(struct nm_arena *arena, const struct nm_csi_volume *volume)
{
    static const char *const modes[] = { "",
                                         "single-node-writer",
                                         "single-node-reader-only",
                                         "multi-node-reader-only",
                                         "multi-node-single-writer",
                                         "multi-node-multi-writer" };
    struct nm_csi_plugin_capability *capability = NM_NEW(arena, nm_csi_plugin_capability);

    if (nm_empty(volume->attachment_mode))
        return NULL;
    for (size_t i = 1; i < NM_COUNT(modes); i++)
        if (nm_streq(volume->access_mode, modes[i]))
            capability->access_mode = (int64_t)i;
    capability->access_type = nm_streq(volume->attachment_mode, "block-device") ? 1 : 2;
    capability->mount_volume =
        capability->access_type == 2 ? volume->mount_options : NULL;
    return capability;
}

static void volume_work_expand(struct csi_volume_work *work)
{
    struct nm_client_csi_controller_expand_volume_request *request;
    struct nm_csi_volume *volume = work->v;
    struct nm_arena *arena = work->call->arena;
    int64_t min = volume->requested_capacity_min, max = volume->requested_capacity_max;

    if (!work->resizes) {
        volume_work_validate(work);
        return;
    }
    if (max && (max < min || max < volume->capacity)) {
        volume_work_add_update_error(
            work, nm_arena_printf(
                      arena, "max requested capacity (%s) less than or equal to %s (%s)",
                      size_format_go(arena, max), max < min ? "min" : "current",
                      size_format_go(arena, max < min ? min : volume->capacity)));
        return;
    }
    if (min <= volume->capacity) {
        volume_work_validate(work);
        return;
    }
    if (!CSI_PLUGIN_SUPPORTS(volume_work_get_plugin(work), expand)) {
        volume_work_add_update_error(
            work, "expand is not implemented by this controller plugin");
        return;
    }
    work->size = NM_NEW(arena, nm_csi_capacity_range);
    work->size->required_bytes = min;
    work->size->limit_bytes = max;
    request = NM_NEW(arena, nm_client_csi_controller_expand_volume_request);
    request->external_volume_id = volume->external_id;
    request->capacity_range = work->size;
    request->secrets = volume->secrets;
    request->volume_capability = csi_volume_make_capability(arena, volume);
    csi_ask_controller(work->call->server, volume->plugin_id,
                       RPC_client_csi_controller_expand_volume, request,
                       volume->namespace, nm_s(volume->external_id),
                       volume_work_on_expanded, work);
}

/* ---- creation ---------------------------------------------------------------------- */

static void volume_work_on_created(void *arg, const struct nm_error *error,
                                   const void *resp)
{
    const struct nm_client_csi_controller_create_volume_response *response = resp;
    struct csi_volume_work *work = arg;
    struct nm_arena *arena = work->call->arena;

    if (error) {
        volume_work_add_error(work, error->what);
        return;
    }
    endpoint_keep(work->call, response);
    work->v->external_id = nm_arena_str(arena, response->external_volume_id);
    work->v->capacity = response->capacity_bytes;
    work->v->context = response->volume_context;
    work->v->topologies = response->topologies;
    volume_work_finish_volume(work);
}

static void volume_work_create(struct csi_volume_work *work)
{
    struct nm_client_csi_controller_create_volume_request *request =
        NM_NEW(work->call->arena, nm_client_csi_controller_create_volume_request);
    const struct nm_csi_volume *volume = work->v;

    csi_owner_warn_of_name(work->call, volume);
    request->name =
        csi_owner_get_storage_name(work->call, volume->namespace, volume->name);
    request->volume_capabilities = volume->requested_capabilities;
    request->mount_options = volume->mount_options;
    request->parameters = volume->parameters;
    request->secrets = volume->secrets;
    request->capacity_min = volume->requested_capacity_min;
    request->capacity_max = volume->requested_capacity_max;
    request->snapshot_id = volume->snapshot_id;
    request->clone_id = volume->clone_id;
    request->requested_topologies = volume->requested_topologies;
    csi_ask_controller(
        work->call->server, volume->plugin_id, RPC_client_csi_controller_create_volume,
        request, volume->namespace, nm_s(request->name), volume_work_on_created, work);
}

static void volume_work_on_snapshot_checked(void *arg, const struct nm_error *error)
{
    if (error)
        volume_work_refuse(arg, error);
    else
        volume_work_create(arg);
}

static void volume_work_restore(struct csi_volume_work *work)
{
    const struct nm_csi_snapshot snapshot = { .id = work->v->snapshot_id,
                                              .plugin_id = work->v->plugin_id,
                                              .secrets = work->v->secrets };

    csi_owner_check_snapshot(work->call, work->v->namespace, &snapshot, true,
                             volume_work_on_snapshot_checked, work);
}

/* ---- one step for each volume ------------------------------------------------------ */

static void volume_work_on_applied(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res)
{
    struct nm_csi_volumes_response *response = call->resp;
    struct csi_volume_work *work = call->state;

    (void)res;
    if (work->wrong.n) {
        endpoint_fail_http(call, 0, "%s", nm_multierror(call->arena, &work->wrong));
        return;
    }
    for (uint32_t i = 0; i < work->done.n; i++)
        nm_list_push(call->arena, &response->volumes,
                     jobspec_csi_volume_shown(call->arena, work->done.v[i]));
    response->warnings = job_format_warnings(call->arena, &call->warnings);
    response->meta.index = index;
    response->meta.known_leader = true;
    endpoint_reply(call);
}

/* Drops the new volumes whose storage belongs to others. This is the last step, because
 * another namespace can create the same storage while the request waits. */
static void volume_work_drop_foreign(struct csi_volume_work *work)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < work->done.n; i++) {
        struct nm_error error = { 0 };

        if (csi_owner_check_external_id(work->call, work->done.v[i], &error) < 0)
            nm_strings_push(work->call->arena, &work->wrong, error.what);
        else
            work->done.v[kept++] = work->done.v[i];
    }
    work->done.n = kept;
}

static void volume_work_propose(struct csi_volume_work *work)
{
    struct nm_csi_volume_register_request *req =
        NM_NEW(work->call->arena, nm_csi_volume_register_request);

    volume_work_drop_foreign(work);
    if (!work->done.n) {
        endpoint_fail_http(work->call, 0, "%s",
                           nm_multierror(work->call->arena, &work->wrong));
        return;
    }
    req->volumes = work->done;
    /* A team's pending request must not undo a change of the operator. The operator's own
     * request is exempt, because the claims of a team could make it fail. */
    req->checks_index = !acl_is_management(work->call->caller.acl) &&
                        server_cluster_speaks(work->call->server, SERVER_SPEAKS_KEPT_IDS);
    req->opt = *work->call->write_options;
    req->opt.auth_token = "";
    endpoint_propose(work->call, FSM_csi_volume_register, req, volume_work_on_applied);
}

static void volume_work_on_admitted(void *arg, const struct nm_error *error,
                                    struct nm_job *patched)
{
    struct csi_volume_work *work = arg;

    assert(!patched);
    if (error)
        volume_work_refuse(work, error);
    else if (work->exists)
        volume_work_expand(work);
    else if (work->create && !nm_empty(work->v->snapshot_id))
        volume_work_restore(work);
    else if (work->create)
        volume_work_create(work);
    else
        volume_work_validate(work);
}

/* Makes a copy of the stored volume with the requested changes the current volume. */
static int volume_work_merge(struct csi_volume_work *work,
                             const struct nm_csi_volume *old, struct nm_error *error)
{
    const struct nm_csi_volume *wanted = work->v;
    int64_t min = wanted->requested_capacity_min, max = wanted->requested_capacity_max;

    work->v = NM_COPY(work->call->arena, nm_csi_volume, old);
    jobspec_csi_with_plugin(work->v, volume_work_get_plugin(work), work->call->arena);
    work->resizes = (min || max) && (old->requested_capacity_min != min ||
                                     old->requested_capacity_max != max);
    if (work->resizes) {
        work->v->requested_capacity_min = min;
        work->v->requested_capacity_max = max;
    }
    return jobspec_csi_volume_merge(work->v, wanted, work->call->arena, error);
}

static void volume_work_run_step(void *arg)
{
    struct csi_volume_work *work = arg;
    struct nm_csi_volume *wanted;
    const struct nm_csi_volume *old;
    struct nm_error error = { 0 };

    if (work->next == work->volumes.n) {
        volume_work_propose(work);
        return;
    }
    if (work->next && endpoint_reauthorize(work->call, &error) < 0) {
        work->next = work->volumes.n - 1; /* Created storage is still registered. */
        volume_work_refuse(work, &error);
        return;
    }
    work->v = wanted = work->volumes.v[work->next];
    old = store_csi_volume(endpoint_store(work->call), wanted->namespace, wanted->id);
    work->exists = old != NULL;
    wanted->modify_index = 0; /* A merged volume has the stored index. */
    if (old && volume_work_merge(work, old, &error) < 0) {
        volume_work_add_update_error(work, error.what);
        return;
    }
    if (csi_owner_check_volume(work->call, work->v, work->create, &error) < 0) {
        volume_work_refuse(work, &error);
        return;
    }
    if (!old && !work->create && !wanted->topologies.n && wanted->requested_topologies)
        wanted->topologies = wanted->requested_topologies->required;
    admit_object(work->call,
                 &(struct admit_request){ .csi_volume = work->v,
                                          .warnings = &work->call->warnings },
                 volume_work_on_admitted, work);
}

static void volume_work_next(struct csi_volume_work *work)
{
    csi_steps_next(&work->steps, work->call->arena, volume_work_run_step, work);
}

/* Validates a volume without calling its plugin. */
static int csi_volume_validate(struct csi_volume_work *work, struct nm_csi_volume *volume,
                               struct nm_error *error)
{
    const struct nm_csi_plugin *plugin;

    if (jobspec_csi_volume_check(volume, work->call->arena, error) < 0)
        return error->code;
    plugin = store_csi_plugin(endpoint_store(work->call), volume->plugin_id);
    if (!plugin)
        return nm_fail(error, NM_EVALIDATION, "no CSI plugin named: %s could be found",
                       volume->plugin_id);
    if (plugin->controller_required && plugin->controllers_healthy < 1)
        return nm_fail(error, NM_EVALIDATION, "no healthy controllers for CSI plugin: %s",
                       volume->plugin_id);
    if (work->create && !plugin->controller_required)
        return nm_fail(error, NM_EVALIDATION, "plugin has no controller%s",
                       fsm_csi_plugin_has_jobs(plugin)
                           ? ""
                           : ": without a job, its node pool must be in "
                             "server.csi_controller_node_pools");
    if (work->create && !CSI_PLUGIN_SUPPORTS(plugin, create_delete))
        return nm_fail(error, NM_EVALIDATION, "plugin does not support creating volumes");
    volume->provider = nm_arena_str(work->call->arena, plugin->provider);
    volume->provider_version = nm_arena_str(work->call->arena, plugin->version);
    return 0;
}

static void volume_work_start(struct endpoint_call *call, const nm_list *volumes,
                              bool create)
{
    struct csi_volume_work *work = NM_GET(call->arena, struct csi_volume_work);
    _cleanup_(nm_places_done) struct nm_places seen = { 0 };
    struct nm_error error = { 0 };

    work->call = call;
    work->create = create;
    call->state = work;
    if (!volumes->n)
        nm_fail(&error, NM_EVALIDATION, "missing volume definition");
    for (uint32_t i = 0; i < volumes->n && !error.code; i++) {
        struct nm_csi_volume *volume =
            volumes->v[i] ? NM_COPY(call->arena, nm_csi_volume, volumes->v[i])
                          : NM_NEW(call->arena, nm_csi_volume);

        volume->namespace =
            nm_empty(volume->namespace) ? endpoint_ns(call) : volume->namespace;
        volume->read_claims = volume->write_claims = volume->past_claims =
            volume->read_allocs = volume->write_allocs = (nm_dict){ 0 };
        volume->allocations = (nm_list){ 0 };
        volume->access_mode = volume->attachment_mode = "";
        volume->create_index = volume->modify_index = 0;
        volume->resource_exhausted = (struct nm_time){ .sec = NM_TIME_ZERO_SEC };
        nm_list_push(call->arena, &work->volumes, volume);
        /* Each repetition would copy the stored volume into the log entry again. */
        if (csi_volume_validate(work, volume, &error) == 0 &&
            !nm_places_insert(&seen, nm_arena_printf(call->arena, "%.200s/%s",
                                                     volume->namespace, volume->id)))
            nm_fail_http(&error, 400, "the request has the volume \"%s\" more than once",
                         volume->id);
    }
    if (error.code)
        endpoint_fail(call, &error);
    else
        volume_work_next(work);
}

static void csi_volume_register(struct endpoint_call *call)
{
    volume_work_start(
        call, &((const struct nm_csi_volume_register_request *)call->req)->volumes,
        false);
}

static void csi_volume_create(struct endpoint_call *call)
{
    volume_work_start(
        call, &((const struct nm_csi_volume_create_request *)call->req)->volumes, true);
}

/* ---- deletion ---------------------------------------------------------------------- */

static void csi_volume_on_deregistered(struct endpoint_call *call, uint64_t index,
                                       const struct fsm_result *res)
{
    struct nm_csi_written_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    response->meta.known_leader = true;
    endpoint_reply(call);
}

static void csi_volume_deregister(struct endpoint_call *call)
{
    const struct nm_csi_volume_deregister_request *in = call->req;
    struct nm_csi_volume_deregister_request *req =
        NM_SHALLOW(call->arena, nm_csi_volume_deregister_request, in);

    if (!in->volume_ids.n) {
        endpoint_fail_http(call, 0, "missing volume IDs");
        return;
    }
    req->force = in->force && csi_owner_may_drop_claims(call);
    for (uint32_t i = 0; req->force != in->force && i < in->volume_ids.n; i++) {
        const struct nm_csi_volume *volume = store_csi_volume(
            endpoint_store(call), endpoint_ns(call), in->volume_ids.v[i]);

        if (volume && jobspec_csi_in_use(volume)) {
            endpoint_fail_http(call, 403,
                               "volume in use: %s: wait until it is detached; -force "
                               "needs the capability csi-register-plugin",
                               volume->id);
            return;
        }
    }
    endpoint_propose(call, FSM_csi_volume_deregister, req, csi_volume_on_deregistered);
}

struct csi_volume_removal {
    struct endpoint_call *call;
    uint32_t next;
};

static void removal_delete_next(struct csi_volume_removal *removal);

static void removal_on_deleted(void *arg, const struct nm_error *error, const void *resp)
{
    struct csi_volume_removal *removal = arg;

    (void)resp;
    if (error)
        endpoint_fail(removal->call, error);
    else
        removal_delete_next(removal);
}

static void removal_delete_next(struct csi_volume_removal *removal)
{
    const struct nm_csi_volume_delete_request *in = removal->call->req;
    struct nm_csi_volume_deregister_request *req;
    struct nm_error error = { 0 };
    const struct nm_csi_volume *volume;
    const char *id;

    if (removal->next == in->volume_ids.n) {
        req = NM_NEW(removal->call->arena, nm_csi_volume_deregister_request);
        req->volume_ids = in->volume_ids;
        req->opt.namespace = endpoint_ns(removal->call);
        endpoint_propose(removal->call, FSM_csi_volume_deregister, req,
                         csi_volume_on_deregistered);
        return;
    }
    id = in->volume_ids.v[removal->next++];
    volume =
        store_csi_volume(endpoint_store(removal->call), endpoint_ns(removal->call), id);
    if (endpoint_reauthorize(removal->call, &error) < 0) {
        endpoint_fail(removal->call, &error);
    } else if (!volume) {
        endpoint_fail_http(removal->call, 0, "volume not found: %s", id);
    } else if (!store_csi_plugin(endpoint_store(removal->call), volume->plugin_id)) {
        endpoint_fail_http(removal->call, 0, "plugin \"%s\" for volume \"%s\" not found",
                           volume->plugin_id, id);
    } else if (jobspec_csi_in_use(volume)) { /* check before the storage deletes it */
        endpoint_fail_http(removal->call, 0, "volume in use: %s", id);
    } else if (csi_find_unreported_node(endpoint_store(removal->call), volume)) {
        endpoint_fail_http(removal->call, 409,
                           "volume in use: %s: not all nodes have reported their volumes "
                           "since the snapshot restore; try again in five minutes",
                           id);
    } else if (csi_owner_check_unshared(removal->call, volume, "deleting it", &error) <
                   0 ||
               csi_owner_check_secrets(removal->call, volume->namespace,
                                       volume->plugin_id, &in->secrets, &error) < 0) {
        endpoint_fail(removal->call, &error);
    } else if (nm_empty(volume->external_id)) {
        endpoint_fail_http(removal->call, 400,
                           "the volume \"%s\" has no external_id: use 'nomad volume "
                           "deregister'",
                           id);
    } else if (csi_storage_is_in_use(endpoint_store(removal->call), volume)) {
        endpoint_fail_http(
            removal->call, 0,
            "volume in use: %s: a job uses another volume with the same "
            "external ID; to keep the storage, use 'nomad volume deregister'",
            id);
    } else {
        /* In the arena of the call, the copies of the secrets would add up. */
        _cleanup_unref_ struct nm_client_csi_controller_delete_volume_request *request =
            NM_MAKE(nm_client_csi_controller_delete_volume_request);
        struct nm_arena *arena = nm_arena_of(request);

        nm_arena_keep(arena, removal->call->arena);
        request->external_volume_id = nm_arena_str(arena, volume->external_id);
        for (uint32_t i = 0; i < volume->secrets.n; i++)
            nm_map_add(arena, &request->secrets, volume->secrets.k[i],
                       volume->secrets.v[i]);
        for (uint32_t i = 0; i < in->secrets.n; i++)
            nm_map_add(arena, &request->secrets, in->secrets.k[i], in->secrets.v[i]);
        nm_map_normalize(&request->secrets, NM_K_MAP);
        csi_ask_controller(removal->call->server, volume->plugin_id,
                           RPC_client_csi_controller_delete_volume, request,
                           volume->namespace, nm_s(volume->external_id),
                           removal_on_deleted, removal);
    }
}

static void csi_volume_delete(struct endpoint_call *call)
{
    const struct nm_csi_volume_delete_request *in = call->req;
    struct csi_volume_removal *removal = NM_GET(call->arena, struct csi_volume_removal);

    removal->call = call;
    if (in->volume_ids.n)
        removal_delete_next(removal);
    else
        endpoint_fail_http(call, 0, "missing volume IDs");
}

void rpc_csi_volume_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_csi_volume_list, csi_volume_list },
        { RPC_csi_volume_get, csi_volume_get },
        { RPC_csi_volume_register, csi_volume_register },
        { RPC_csi_volume_create, csi_volume_create },
        { RPC_csi_volume_deregister, csi_volume_deregister },
        { RPC_csi_volume_delete, csi_volume_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

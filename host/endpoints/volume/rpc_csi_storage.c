/* SPDX-License-Identifier: Apache-2.0 */
/* Methods CSIPlugin.*, and the methods that list volumes or manage snapshots in the
 * external storage system. A plugin passes these requests to that system. The lists
 * include unregistered volumes, and snapshots are not part of the state. */
#include "acl/acl.h"
#include "endpoints/volume/csi_owner.h"

#define HIDDEN_PAGES_MAX 1000

/* ---- plugins ----------------------------------------------------------------------- */

static void csi_plugin_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_CSI_PLUGINS);
}

static int csi_plugin_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct store_iter it =
        store_scan(endpoint_store(call), STORE_BY_CSI_PLUGINS, 0, NULL, NULL, NULL);
    struct nm_csi_plugin_list_response *response = call->resp;
    const struct nm_csi_plugin *plugin;

    (void)error;
    response->plugins = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((plugin = store_next(&it)) != NULL) {
        struct nm_csi_plugin_list_stub *stub;

        if (!nm_has_prefix(plugin->id, nm_s(call->options->prefix)))
            continue;
        endpoint_keep(call, plugin);
        stub = NM_NEW(call->arena, nm_csi_plugin_list_stub);
        stub->id = plugin->id;
        stub->provider = plugin->provider;
        stub->controller_required = plugin->controller_required;
        stub->controllers_healthy = plugin->controllers_healthy;
        stub->controllers_expected = plugin->controllers_expected;
        stub->nodes_healthy = plugin->nodes_healthy;
        stub->nodes_expected = plugin->nodes_expected;
        stub->create_index = plugin->create_index;
        stub->modify_index = plugin->modify_index;
        nm_list_push(call->arena, &response->plugins, stub);
    }
    endpoint_set_index_from_one(call, STORE_CSI_PLUGINS);
    return 0;
}

static void csi_plugin_list(struct endpoint_call *call)
{
    struct nm_csi_plugin_list_response *response = call->resp;

    endpoint_read(call, &response->meta, csi_plugin_watch, csi_plugin_run_list);
}

static int alloc_stub_compare_newest_first(const void *left, const void *right)
{
    const struct nm_alloc_list_stub *x = *(void *const *)left, *y = *(void *const *)right;

    return (x->modify_index < y->modify_index) - (x->modify_index > y->modify_index);
}

/* Adds the allocations that run the plugin and that the caller can see. */
static void csi_plugin_add_allocs(struct endpoint_call *call,
                                  struct nm_csi_plugin *plugin)
{
    const nm_dict *all[] = { &plugin->controllers, &plugin->nodes };
    struct nm_map *seen = nm_map_new();

    plugin->allocations = (nm_list){ 0 };
    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++) {
            const char *id = ((const struct nm_csi_info *)all[k]->v[i])->alloc_id;
            const struct nm_alloc *alloc = store_alloc(endpoint_store(call), id);

            if (alloc && nm_streq(alloc->namespace, endpoint_ns(call)) &&
                !nm_map_put(seen, id, plugin))
                nm_list_push(call->arena, &plugin->allocations,
                             endpoint_alloc_stub(call, alloc, false, true));
        }
    nm_map_free(seen);
    if (plugin->allocations.n)
        qsort(plugin->allocations.v, plugin->allocations.n, sizeof(void *),
              alloc_stub_compare_newest_first);
}

static int csi_plugin_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_csi_plugin_get_request *in = call->req;
    struct nm_csi_plugin_get_response *response = call->resp;
    const struct nm_csi_plugin *plugin = store_csi_plugin(endpoint_store(call), in->id);

    response->plugin = NULL;
    if (nm_empty(in->id))
        return nm_fail(error, NM_EVALIDATION, "missing plugin ID");
    if (!plugin)
        return 0;
    response->plugin = NM_SHALLOW(call->arena, nm_csi_plugin, plugin);
    if (endpoint_may(call, endpoint_ns(call), ACL_BIT(ACL_NS_READ_JOB)))
        csi_plugin_add_allocs(call, response->plugin);
    endpoint_set_index_of_table(call, STORE_CSI_PLUGINS);
    return 0;
}

static void csi_plugin_get(struct endpoint_call *call)
{
    struct nm_csi_plugin_get_response *response = call->resp;

    endpoint_read(call, &response->meta, csi_plugin_watch, csi_plugin_run_get);
}

/* ---- lists from the storage -------------------------------------------------------- */

/* Returns the plugin if it has the feature `flag`, or NULL after failing the call. */
static const struct nm_csi_plugin *
csi_plugin_find_with_feature(struct endpoint_call *call, const char *id, size_t flag,
                             const char *cannot)
{
    const struct nm_csi_plugin *plugin = store_csi_plugin(endpoint_store(call), id);

    if (plugin && csi_plugin_supports(plugin, flag))
        return plugin;
    endpoint_fail_http(call, 0, "%s", plugin ? cannot : "no such plugin");
    return NULL;
}

/* The state of a call that lists volumes or snapshots. */
struct csi_listing {
    const char *plugin;
    size_t id_offset; /* see csi_owner_filter_list() */
    const char *token;
    unsigned hidden_page_count;
};

static void listing_start(struct endpoint_call *call, const char *plugin,
                          size_t id_offset)
{
    struct csi_listing *listing = call->state = NM_GET(call->arena, struct csi_listing);

    *listing = (struct csi_listing){ .plugin = plugin,
                                     .id_offset = id_offset,
                                     .token = call->options->next_token };
}

/* Reduces a page to the entries for the caller. Returns false if the call must read the
 * next page instead, because commands stop at an empty page. */
static bool listing_accept_page(struct endpoint_call *call, nm_list *entries,
                                const char *next_token)
{
    struct csi_listing *listing = call->state;
    int64_t per_page = call->options->per_page;

    if (!entries->n)
        return true;
    csi_owner_filter_list(call, listing->plugin, entries, listing->id_offset);
    if (per_page > 0 && entries->n > per_page) /* Some plugins ignore the page size. */
        entries->n = (uint32_t)per_page;
    listing->token = nm_arena_str(call->arena, nm_s(next_token));
    return entries->n || nm_empty(next_token) ||
           ++listing->hidden_page_count == HIDDEN_PAGES_MAX;
}

/* Returns copies of the volumes without their context, which can contain credentials. */
static nm_list csi_external_hide_context(struct nm_arena *arena, const nm_list *volumes)
{
    nm_list copies = volumes->n ? (nm_list){ 0 } : *volumes;

    for (uint32_t i = 0; i < volumes->n; i++) {
        struct nm_csi_volume_external_stub *copy;

        if (!volumes->v[i])
            continue;
        copy = NM_SHALLOW(arena, nm_csi_volume_external_stub, volumes->v[i]);
        copy->volume_context = (nomad_map){ 0 };
        nm_list_push(arena, &copies, copy);
    }
    return copies;
}

static void csi_external_read_page(struct endpoint_call *call);

static void csi_external_on_listed(void *arg, const struct nm_error *error,
                                   const void *resp)
{
    const struct nm_client_csi_controller_list_volumes_response *in = resp;
    struct endpoint_call *call = arg;
    struct nm_csi_volume_external_list_response *response = call->resp;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    response->volumes = in->entries;
    if (!listing_accept_page(call, &response->volumes, in->next_token)) {
        csi_external_read_page(call);
        return;
    }
    endpoint_keep(call, in);
    response->next_token = in->next_token;
    if (!acl_meets_need(call->caller.acl, acl_need_find("CSI_READ"), endpoint_ns(call)))
        response->volumes = csi_external_hide_context(call->arena, &response->volumes);
    endpoint_reply(call);
}

static void csi_external_read_page(struct endpoint_call *call)
{
    const struct csi_listing *listing = call->state;
    struct nm_client_csi_controller_list_volumes_request *request =
        NM_NEW(call->arena, nm_client_csi_controller_list_volumes_request);
    struct nm_error error = { 0 };

    if (endpoint_reauthorize(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    request->max_entries = call->options->per_page;
    request->starting_token = listing->token;
    csi_ask_controller(call->server, listing->plugin,
                       RPC_client_csi_controller_list_volumes, request, endpoint_ns(call),
                       NULL, csi_external_on_listed, call);
}

static void csi_external_list(struct endpoint_call *call)
{
    const struct nm_csi_volume_external_list_request *in = call->req;
    const struct nm_csi_plugin *plugin = csi_plugin_find_with_feature(
        call, in->plugin_id,
        offsetof(struct nm_csi_controller_info, supports_list_volumes),
        "unimplemented for this plugin");

    if (!plugin)
        return;
    listing_start(call, in->plugin_id,
                  offsetof(struct nm_csi_volume_external_stub, external_id));
    csi_external_read_page(call);
}

static void csi_snapshot_read_page(struct endpoint_call *call);

static void csi_snapshot_on_listed(void *arg, const struct nm_error *error,
                                   const void *resp)
{
    const struct nm_client_csi_controller_list_snapshots_response *in = resp;
    struct endpoint_call *call = arg;
    struct nm_csi_snapshot_list_response *response = call->resp;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    response->snapshots = in->entries;
    if (!listing_accept_page(call, &response->snapshots, in->next_token)) {
        csi_snapshot_read_page(call);
        return;
    }
    endpoint_keep(call, in);
    response->next_token = in->next_token;
    endpoint_reply(call);
}

static void csi_snapshot_read_page(struct endpoint_call *call)
{
    const struct nm_csi_snapshot_list_request *in = call->req;
    const struct csi_listing *listing = call->state;
    struct nm_client_csi_controller_list_snapshots_request *request =
        NM_NEW(call->arena, nm_client_csi_controller_list_snapshots_request);
    struct nm_error error = { 0 };

    if (endpoint_reauthorize(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    request->max_entries = call->options->per_page;
    request->starting_token = listing->token;
    request->secrets = in->secrets;
    csi_ask_controller(call->server, listing->plugin,
                       RPC_client_csi_controller_list_snapshots, request,
                       endpoint_ns(call), NULL, csi_snapshot_on_listed, call);
}

static void csi_snapshot_list(struct endpoint_call *call)
{
    const struct nm_csi_snapshot_list_request *in = call->req;
    const struct nm_csi_plugin *plugin = csi_plugin_find_with_feature(
        call, in->plugin_id,
        offsetof(struct nm_csi_controller_info, supports_list_snapshots),
        "plugin does not support listing snapshots");
    struct nm_error error = { 0 };

    if (!plugin)
        return;
    if (csi_owner_check_secrets(call, endpoint_ns(call), plugin->id, &in->secrets,
                                &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    listing_start(call, in->plugin_id,
                  offsetof(struct nm_csi_snapshot, external_source_volume_id));
    csi_snapshot_read_page(call);
}

/* ---- snapshots, processed one after another ---------------------------------------- */

struct csi_storage_work {
    struct endpoint_call *call;
    const nm_list *of; /* elements: nm_csi_snapshot */
    uint32_t next;
    struct csi_steps steps;
    nomad_strings wrong;
    nm_list *made; /* list in the response; NULL if snapshots are deleted */
    void (*one)(struct csi_storage_work *work, const struct nm_csi_snapshot *snapshot);
};

static void snapshot_work_run_step(void *arg)
{
    struct csi_storage_work *work = arg;
    const struct nm_csi_snapshot *snapshot;
    struct nm_error error = { 0 };

    if (work->next == work->of->n) {
        if (work->wrong.n)
            endpoint_fail_http(work->call, 0, "%s",
                               nm_multierror(work->call->arena, &work->wrong));
        else
            endpoint_reply(work->call);
        return;
    }
    snapshot = work->of->v[work->next++];
    if (endpoint_reauthorize(work->call, &error) < 0)
        endpoint_fail(work->call, &error);
    else if (snapshot)
        work->one(work, snapshot);
    else
        endpoint_fail_http(work->call, 0, "snapshot cannot be nil");
}

static void snapshot_work_next(struct csi_storage_work *work)
{
    csi_steps_next(&work->steps, work->call->arena, snapshot_work_run_step, work);
}

static void snapshot_work_add_error(struct csi_storage_work *work, const char *text)
{
    nm_strings_push(work->call->arena, &work->wrong, text);
    snapshot_work_next(work);
}

static void snapshot_work_on_created(void *arg, const struct nm_error *error,
                                     const void *resp)
{
    const struct nm_client_csi_controller_create_snapshot_response *response = resp;
    struct csi_storage_work *work = arg;
    struct nm_csi_snapshot *snapshot;

    if (error) {
        snapshot_work_add_error(work, nm_arena_printf(work->call->arena,
                                                      "could not create snapshot: %s",
                                                      error->what));
        return;
    }
    snapshot = NM_NEW(work->call->arena, nm_csi_snapshot);
    snapshot->id = nm_arena_str(work->call->arena, response->id);
    snapshot->external_source_volume_id =
        nm_arena_str(work->call->arena, response->external_source_volume_id);
    snapshot->size_bytes = response->size_bytes;
    snapshot->create_time = response->create_time;
    snapshot->is_ready = response->is_ready;
    nm_list_push(work->call->arena, work->made, snapshot);
    snapshot_work_next(work);
}

static void snapshot_work_create(struct csi_storage_work *work,
                                 const struct nm_csi_snapshot *snapshot)
{
    struct nm_arena *arena = work->call->arena;
    const struct nm_csi_volume *volume = store_csi_volume(
        endpoint_store(work->call), endpoint_ns(work->call), snapshot->source_volume_id);
    const char *plugin = !nm_empty(snapshot->plugin_id) ? snapshot->plugin_id
                         : volume ? nm_arena_str(arena, volume->plugin_id)
                                  : "";
    const struct nm_csi_plugin *csi_plugin =
        store_csi_plugin(endpoint_store(work->call), plugin);
    struct nm_error error = { 0 };

    if (!volume) {
        snapshot_work_add_error(work, nm_arena_printf(arena, "no such volume \"%s\"",
                                                      nm_s(snapshot->source_volume_id)));
    } else if (!csi_plugin) {
        snapshot_work_add_error(work,
                                nm_arena_printf(arena, "no such plugin \"%s\"", plugin));
    } else if (!nm_streq(plugin, volume->plugin_id)) { /* it would receive the secrets */
        snapshot_work_add_error(
            work, nm_arena_printf(arena,
                                  "volume \"%s\" does not belong to plugin \"%s\"; omit "
                                  "the plugin ID",
                                  volume->id, plugin));
    } else if (!CSI_PLUGIN_SUPPORTS(csi_plugin, create_delete_snapshot)) {
        snapshot_work_add_error(
            work,
            nm_arena_printf(arena, "plugin \"%s\" does not support snapshot", plugin));
    } else if (csi_owner_check_new_snapshot(work->call, volume, snapshot, &error) < 0) {
        snapshot_work_add_error(work, nm_arena_str(arena, error.what));
    } else {
        /* In the arena of the call, the copies of the secrets would add up. */
        _cleanup_unref_ struct nm_client_csi_controller_create_snapshot_request *request =
            NM_MAKE(nm_client_csi_controller_create_snapshot_request);

        arena = nm_arena_of(request);
        nm_arena_keep(arena, work->call->arena);
        request->external_source_volume_id = nm_arena_str(arena, volume->external_id);
        request->name =
            csi_owner_get_storage_name(work->call, volume->namespace, snapshot->name);
        request->parameters = snapshot->parameters;
        for (uint32_t i = 0; i < volume->secrets.n; i++)
            nm_map_add(arena, &request->secrets, volume->secrets.k[i],
                       volume->secrets.v[i]);
        for (uint32_t i = 0; i < snapshot->secrets.n; i++)
            nm_map_add(arena, &request->secrets, snapshot->secrets.k[i],
                       snapshot->secrets.v[i]);
        nm_map_normalize(&request->secrets, NM_K_MAP);
        csi_ask_controller(work->call->server, plugin,
                           RPC_client_csi_controller_create_snapshot, request,
                           volume->namespace, nm_s(volume->external_id),
                           snapshot_work_on_created, work);
    }
}

static void csi_snapshot_create(struct endpoint_call *call)
{
    const struct nm_csi_snapshot_create_request *in = call->req;
    struct csi_storage_work *work = NM_GET(call->arena, struct csi_storage_work);

    *work = (struct csi_storage_work){ .call = call,
                                       .of = &in->snapshots,
                                       .one = snapshot_work_create };
    work->made = &((struct nm_csi_snapshot_create_response *)call->resp)->snapshots;
    snapshot_work_next(work);
}

static void snapshot_work_on_deleted(void *arg, const struct nm_error *error,
                                     const void *resp)
{
    struct csi_storage_work *work = arg;
    const struct nm_csi_snapshot *snapshot = work->of->v[work->next - 1];

    (void)resp;
    if (error)
        snapshot_work_add_error(work, nm_arena_printf(work->call->arena,
                                                      "could not delete \"%s\": %s",
                                                      snapshot->id, error->what));
    else
        snapshot_work_next(work);
}

static void snapshot_work_on_owner_checked(void *arg, const struct nm_error *error)
{
    struct csi_storage_work *work = arg;
    const struct nm_csi_snapshot *snapshot = work->of->v[work->next - 1];
    struct nm_client_csi_controller_delete_snapshot_request *request;

    if (error) {
        snapshot_work_on_deleted(work, error, NULL);
        return;
    }
    request = NM_NEW(work->call->arena, nm_client_csi_controller_delete_snapshot_request);
    request->id = snapshot->id;
    request->secrets = snapshot->secrets;
    csi_ask_controller(work->call->server, snapshot->plugin_id,
                       RPC_client_csi_controller_delete_snapshot, request,
                       endpoint_ns(work->call), nm_s(snapshot->id),
                       snapshot_work_on_deleted, work);
}

static void snapshot_work_delete(struct csi_storage_work *work,
                                 const struct nm_csi_snapshot *snapshot)
{
    const struct nm_csi_plugin *plugin =
        store_csi_plugin(endpoint_store(work->call), snapshot->plugin_id);

    if (!plugin || !CSI_PLUGIN_SUPPORTS(plugin, create_delete_snapshot)) {
        snapshot_work_add_error(work, plugin ? "plugin does not support snapshot"
                                             : "no such plugin");
        return;
    }
    csi_owner_check_snapshot(work->call, endpoint_ns(work->call), snapshot, false,
                             snapshot_work_on_owner_checked, work);
}

static void csi_snapshot_delete(struct endpoint_call *call)
{
    const struct nm_csi_snapshot_delete_request *in = call->req;
    struct csi_storage_work *work = NM_GET(call->arena, struct csi_storage_work);

    *work = (struct csi_storage_work){ .call = call,
                                       .of = &in->snapshots,
                                       .one = snapshot_work_delete };
    snapshot_work_next(work);
}

void rpc_csi_storage_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_csi_plugin_list, csi_plugin_list },
        { RPC_csi_plugin_get, csi_plugin_get },
        { RPC_csi_volume_list_external, csi_external_list },
        { RPC_csi_snapshot_create, csi_snapshot_create },
        { RPC_csi_snapshot_delete, csi_snapshot_delete },
        { RPC_csi_snapshot_list, csi_snapshot_list },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}

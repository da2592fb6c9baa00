/* SPDX-License-Identifier: Apache-2.0 */
/* Releases claims on the volumes of storage plugins, and finds claims that their clients
 * did not release.
 *
 *    taken -> the node detaches the volume -> the controller detaches it -> free
 *
 * A client releases the claims of an allocation that has terminated. The leader releases
 * them if the node is gone, or has not released them within CLIENT_TIME. After a failure
 * the leader tries again, with a growing delay, and at once when the plugin is healthy
 * again.
 *
 * [R1] Each step is in the log before the next one starts, so a new leader can continue.
 *
 * [R2] A claim is released once. Further callers wait for the same result.
 *
 * [R3] A controller detaches a volume from a node only when the node has unmounted all
 * claims of its storage, which several volumes can name.
 *
 * [R4] A purged or lost allocation keeps its claims while its tasks can still run.
 *
 * [R5] After a restore, nodes report their claims. Until all have done
 * so, no claim of a restored volume is granted or released. */
#include "server/storage/csi.h"
#include "server/internal.h"
#include "base/backoff.h"
#include "base/logging/log.h"
#include "jobspec/jobspec.h"
#include "sched/sched.h"

#define CLIENT_TIME (10 * NM_SECOND)
#define STOP_CHECK_INTERVAL (2 * NM_SECOND) /* [R4] */
#define RETRY_FIRST NM_SECOND
#define RETRY_MAX (5 * NM_MINUTE)

struct csi_release_waiter {
    struct nm_list node;
    csi_released_cb *cb;
    void *arg;
};

struct csi_release {
    struct nm_list node, waiters;
    struct server *server;
    struct nm_arena *arena;
    const char *ns, *volume;
    struct nm_csi_volume_claim *claim;
};

static void release_continue(struct csi_release *release);

static void release_finish(struct csi_release *release, const struct nm_error *error)
{
    struct nm_arena *arena = release->arena;

    nm_list_del(&release->node);
    while (!nm_list_empty(&release->waiters)) {
        struct csi_release_waiter *waiter =
            NM_CONTAINER(release->waiters.next, struct csi_release_waiter, node);

        nm_list_del(&waiter->node);
        waiter->cb(waiter->arg, error);
    }
    nm_arena_unref(arena); /* also frees `release` */
}

static void release_fail(struct csi_release *release, const char *what,
                         const struct nm_error *why)
{
    struct nm_error error = { 0 };

    nm_fail(&error, NM_EVALIDATION, "%s: %s", what, why->what);
    release_finish(release, &error);
}

/* ---- state in the log [R1] --------------------------------------------------------- */

static void release_on_state_stored(void *arg, const struct nm_error *error,
                                    uint64_t index, const struct fsm_result *res)
{
    struct csi_release *release = arg;

    (void)index;
    (void)res;
    if (error)
        release_finish(release, error);
    else if (release->claim->state == CSI_FREE)
        release_finish(release, NULL);
    else
        release_continue(release);
}

static void release_store_state(struct csi_release *release, enum csi_state state)
{
    struct nm_csi_volume_claim_request *req =
        NM_NEW(release->arena, nm_csi_volume_claim_request);

    release->claim->state = state;
    req->volume_id = release->volume;
    req->opt.namespace = release->ns;
    req->allocation_id = release->claim->allocation_id;
    req->node_id = release->claim->node_id;
    req->external_node_id = release->claim->external_node_id;
    req->claim = release->claim->mode;
    req->access_mode = release->claim->access_mode;
    req->attachment_mode = release->claim->attachment_mode;
    req->state = state;
    server_propose(release->server, FSM_csi_volume_claim,
                   &nm_csi_volume_claim_request_schema, req, release_on_state_stored,
                   release);
}

/* ---- the node ---------------------------------------------------------------------- */

static void release_on_node_detached(void *arg, const struct nm_error *error,
                                     const void *resp)
{
    struct csi_release *release = arg;

    (void)resp;
    /* A node that was removed meanwhile has no volumes any more. */
    if (error && store_node(server_store(release->server), release->claim->node_id))
        release_fail(release, "could not detach from node", error);
    else
        release_store_state(release, CSI_NODE_DETACHED);
}

static void release_detach_from_node(struct csi_release *release,
                                     const struct nm_csi_volume *volume)
{
    const struct nm_node *node =
        store_node(server_store(release->server), release->claim->node_id);
    struct nm_client_csi_node_detach_volume_request *request;

    /* Without an access mode the client has already detached the volume. */
    if (!node || nm_state_is(node->status, NM_NODE_DOWN) ||
        nm_empty(release->claim->access_mode)) {
        release_store_state(release, CSI_NODE_DETACHED);
        return;
    }
    request = NM_NEW(release->arena, nm_client_csi_node_detach_volume_request);
    request->plugin_id = nm_arena_str(release->arena, volume->plugin_id);
    request->volume_id = release->volume;
    request->volume_namespace = release->ns;
    request->alloc_id = release->claim->allocation_id;
    request->node_id = release->claim->node_id;
    request->external_id = nm_arena_str(release->arena, jobspec_csi_remote_id(volume));
    request->attachment_mode = release->claim->attachment_mode;
    request->access_mode = release->claim->access_mode;
    request->read_only = release->claim->mode == CSI_READ;
    csi_ask_node(release->server, request->node_id, RPC_client_csi_node_detach_volume,
                 request, release_on_node_detached, release);
}

/* ---- the controller ---------------------------------------------------------------- */

static const char *claims_find_external_node_id(const nm_dict *claims,
                                                const char *node_id)
{
    for (uint32_t i = 0; i < claims->n; i++) {
        const struct nm_csi_volume_claim *claim = claims->v[i];

        if (nm_streq(claim->node_id, node_id) && !nm_empty(claim->external_node_id))
            return claim->external_node_id;
    }
    return NULL;
}

const char *csi_get_external_node_id(const struct store *store,
                                     const struct nm_csi_volume *volume,
                                     const char *node_id, struct nm_arena *arena,
                                     struct nm_error *error)
{
    const nm_dict *all[] = { &volume->read_claims, &volume->write_claims,
                             &volume->past_claims };
    const struct nm_node *node = store_node(store, node_id);
    const struct nm_csi_info *info;

    for (size_t k = 0; k < NM_COUNT(all); k++)
        if (claims_find_external_node_id(all[k], node_id))
            return nm_arena_str(arena, claims_find_external_node_id(all[k], node_id));
    info = node ? nm_dict_get(&node->csi_node_plugins, volume->plugin_id) : NULL;
    if (info && info->node_info && (info->healthy || !nm_empty(info->node_info->id)))
        return nm_arena_str(arena, info->node_info->id);
    if (node)
        nm_fail(
            error, NM_EVALIDATION,
            "missing external node ID: failed to find storage provider info for client "
            "\"%s\", "
            "node plugin \"%s\" is not running or has not fingerprinted on this client",
            node_id, volume->plugin_id);
    else
        nm_fail(error, NM_EVALIDATION, "missing external node ID: Unknown node: %s",
                nm_s(node_id));
    return NULL;
}

static void release_on_controller_detached(void *arg, const struct nm_error *error,
                                           const void *resp)
{
    struct csi_release *release = arg;

    (void)resp;
    if (error)
        release_fail(release, "could not detach from controller", error);
    else
        release_store_state(release, CSI_FREE);
}

/* Returns true if the allocation is purged or lost, and its client still has time to stop
 * its tasks [R4]. */
static bool claim_awaits_stop(struct server *server,
                              const struct nm_csi_volume_claim *claim)
{
    const struct store *store = server_store(server);
    const struct nm_alloc *alloc = store_alloc(store, claim->allocation_id);

    if (!alloc)
        return store_alloc_tombstone(store, claim->allocation_id) != NULL;
    return jobspec_alloc_stopping_until(alloc) > server_now(server);
}

typedef bool volume_test_fn(const struct nm_csi_volume *volume, const void *arg);

/* Returns a volume with the storage of `volume` that passes the test, or NULL. */
static const struct nm_csi_volume *storage_find_volume(const struct store *store,
                                                       const struct nm_csi_volume *volume,
                                                       volume_test_fn *test,
                                                       const void *arg)
{
    const char *remote_id = jobspec_csi_remote_id(volume);
    const char *external_ids[] = { remote_id, "" }; /* "" stands for the volume's ID */

    for (size_t i = 0; i < NM_COUNT(external_ids); i++) {
        struct store_iter volumes = store_scan(store, STORE_CSI_VOLUMES_BY_EXTERNAL_ID, 1,
                                               external_ids[i], NULL, NULL);
        const struct nm_csi_volume *other;

        while ((other = store_next(&volumes)) != NULL)
            if (nm_streq(other->plugin_id, volume->plugin_id) &&
                nm_streq(jobspec_csi_remote_id(other), remote_id) && test(other, arg))
                return other;
    }
    return NULL;
}

static bool volume_is_in_use(const struct nm_csi_volume *volume, const void *arg)
{
    (void)arg;
    return jobspec_csi_in_use(volume);
}

bool csi_storage_is_in_use(const struct store *store, const struct nm_csi_volume *volume)
{
    return storage_find_volume(store, volume, volume_is_in_use, NULL) != NULL;
}

const char *csi_find_unreported_node(const struct store *store,
                                     const struct nm_csi_volume *volume)
{
    struct store_iter markers =
        store_scan(store, STORE_ALLOC_TOMBSTONES_BY_JOB, 2, "", "", NULL);
    const struct nm_alloc_tombstone *marker = store_next(&markers);

    return marker && volume->create_index < marker->restore_index ? marker->node_id
                                                                  : NULL;
}

/* Returns true if the volume can be mounted on the node of the claim `arg`. A client
 * reports the end of an allocation before it has unmounted its volumes [R3]. */
static bool volume_is_on_node(const struct nm_csi_volume *volume, const void *arg)
{
    const struct nm_csi_volume_claim *of_node = arg, *claim;

    for (uint32_t i = 0; (claim = jobspec_csi_get_claim(volume, i)); i++) {
        const struct nm_csi_volume_claim *past =
            nm_dict_get(&volume->past_claims, claim->allocation_id);

        if (past && past->state != CSI_LEAVING)
            continue; /* the node has unmounted it */
        if (nm_streq(claim->node_id, of_node->node_id) ||
            (!nm_empty(claim->external_node_id) &&
             nm_streq(claim->external_node_id, of_node->external_node_id)))
            return true;
    }
    return false;
}

bool csi_storage_is_on_node(const struct store *store, const struct nm_csi_volume *volume,
                            const char *node_id, const char *external_node_id)
{
    struct nm_csi_volume_claim of_node = { .node_id = node_id,
                                           .external_node_id = external_node_id };

    return storage_find_volume(store, volume, volume_is_on_node, &of_node) != NULL;
}

void csi_detach_by_controller(struct server *server, const struct nm_csi_volume *volume,
                              const char *external_node_id, csi_response_cb *cb,
                              void *arg)
{
    _cleanup_unref_ struct nm_client_csi_controller_detach_volume_request *request =
        NM_MAKE(nm_client_csi_controller_detach_volume_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->volume_id = nm_arena_str(arena, jobspec_csi_remote_id(volume));
    request->client_csi_node_id = nm_arena_str(arena, external_node_id);
    for (uint32_t i = 0; i < volume->secrets.n; i++)
        nm_map_add(arena, &request->secrets, volume->secrets.k[i], volume->secrets.v[i]);
    csi_ask_controller(server, volume->plugin_id, RPC_client_csi_controller_detach_volume,
                       request, volume->namespace, request->volume_id, cb, arg);
}

bool csi_volume_needs_attachment(const struct nm_csi_volume *volume,
                                 const struct nm_csi_plugin *plugin)
{
    const struct nm_csi_info *controller =
        plugin ? csi_plugin_find_description(plugin) : NULL;
    const struct nm_csi_volume_claim *claim;

    if (controller)
        return controller->requires_controller_plugin &&
               CSI_PLUGIN_SUPPORTS(plugin, attach_detach);
    /* The row of a plugin forgets its controllers when their job is purged. */
    for (uint32_t i = 0; (claim = jobspec_csi_get_claim(volume, i)); i++)
        if (claim->needs_attachment)
            return true;
    if (!plugin)
        return volume->controller_required;
    return plugin->controller_required || plugin->controllers.n ||
           plugin->controllers_expected;
}

static void release_detach_by_controller(struct csi_release *release,
                                         const struct nm_csi_volume *volume)
{
    const struct nm_csi_plugin *plugin =
        store_csi_plugin(server_store(release->server), volume->plugin_id);
    const char *external_node_id = release->claim->external_node_id;
    struct nm_error error = { 0 };

    if (!csi_volume_needs_attachment(volume, plugin)) {
        release_store_state(release, CSI_FREE);
        return;
    }
    if (csi_storage_is_on_node(server_store(release->server), volume,
                               release->claim->node_id, external_node_id)) {
        release_store_state(release, CSI_FREE);
        return;
    }
    if (!plugin) {
        nm_fail(&error, NM_EVALIDATION, "no such plugin: \"%s\"", volume->plugin_id);
        release_finish(release, &error);
        return;
    }
    if (nm_empty(external_node_id))
        external_node_id =
            csi_get_external_node_id(server_store(release->server), volume,
                                     release->claim->node_id, release->arena, &error);
    if (external_node_id)
        csi_detach_by_controller(release->server, volume, external_node_id,
                                 release_on_controller_detached, release);
    else
        release_finish(release, &error);
}

/* ---- one release ------------------------------------------------------------------- */

static void release_continue(struct csi_release *release)
{
    const struct nm_csi_volume *volume =
        store_csi_volume(server_store(release->server), release->ns, release->volume);

    if (!volume)
        release_finish(release, NULL); /* the volume was deregistered meanwhile */
    else if (release->claim->state == CSI_NODE_DETACHED)
        release_detach_by_controller(release, volume);
    else if (release->claim->state == CSI_CONTROLLER_DETACHED)
        release_store_state(release, CSI_FREE);
    else
        release_detach_from_node(release, volume);
}

static struct csi_release *release_find(struct server_csi *all, const char *ns,
                                        const char *volume, const char *alloc)
{
    for (struct nm_list *n = all->releases.next; n != &all->releases; n = n->next) {
        struct csi_release *release = NM_CONTAINER(n, struct csi_release, node);

        if (nm_streq(release->claim->allocation_id, alloc) &&
            nm_streq(release->volume, volume) && nm_streq(release->ns, ns))
            return release;
    }
    return NULL;
}

void csi_release(struct server *server, const char *ns, const char *volume,
                 const struct nm_csi_volume_claim *claim, csi_released_cb *cb, void *arg)
{
    struct server_csi *all = server->csi;
    struct csi_release *release =
        release_find(all, ns, volume, claim->allocation_id); /* [R2] */
    bool begins = !release;
    struct csi_release_waiter *waiter;

    if (begins) {
        struct nm_arena *arena = nm_arena_new();

        release = NM_GET(arena, struct csi_release);
        *release = (struct csi_release){ .server = server,
                                         .arena = arena,
                                         .ns = nm_arena_str(arena, ns),
                                         .volume = nm_arena_str(arena, volume) };
        release->claim = NM_COPY(arena, nm_csi_volume_claim, claim);
        nm_list_init(&release->waiters);
        nm_list_add(&all->releases, &release->node);
    }
    waiter = NM_GET(release->arena, struct csi_release_waiter);
    waiter->cb = cb;
    waiter->arg = arg;
    nm_list_add(&release->waiters, &waiter->node);
    if (begins)
        release_store_state(release, claim->state == CSI_TAKEN
                                         ? CSI_LEAVING
                                         : (enum csi_state)claim->state);
}

/* ---- volumes with forgotten claims ------------------------------------------------- */

struct csi_release_watch {
    struct server_csi *csi;
    struct nm_arena *arena;
    const char *key, *ns, *volume;
    struct nm_timer timer;
    unsigned busy, fails;
    bool failed;
};

static void volume_watch_end(struct csi_release_watch *watch)
{
    env_timer_cancel(server_env(watch->csi->server), &watch->timer);
    nm_map_del(watch->csi->watched, watch->key);
    if (!watch->busy)
        nm_arena_unref(watch->arena);
    else
        watch->csi = NULL; /* the last running release of a claim frees the watch */
}

static void volume_watch_check(void *arg);

static void volume_watch_on_released(void *arg, const struct nm_error *error)
{
    struct csi_release_watch *watch = arg;
    int64_t pause_ns;

    watch->busy--;
    if (error)
        watch->failed = true;
    if (error && watch->csi)
        log_warn("volumes", "a volume claim was not released", "volume", watch->volume,
                 "namespace", watch->ns, "reason", error->what, NULL);
    if (watch->busy)
        return;
    if (!watch->csi) {
        nm_arena_unref(watch->arena);
        return;
    }
    watch->fails = watch->failed ? watch->fails + 1 : 0;
    pause_ns =
        nm_backoff_pause(watch->fails ? watch->fails - 1 : 0, RETRY_FIRST, RETRY_MAX);
    env_timer(server_env(watch->csi->server), &watch->timer, pause_ns, volume_watch_check,
              watch);
}

/* Returns true if the state shows that the allocation of the claim no longer runs. */
static bool claim_is_unused(const struct store *store,
                            const struct nm_csi_volume_claim *claim)
{
    const struct nm_alloc *alloc = store_alloc(store, claim->allocation_id);
    const struct nm_node *node = store_node(store, claim->node_id);

    if (!alloc || fsm_alloc_is_client_terminal(alloc))
        return true;
    return (!node || nm_state_is(node->status, NM_NODE_DOWN)) &&
           fsm_alloc_is_terminal(alloc);
}

/* Lists the claims that are no longer used, by allocation, with the step that each has
 * reached. Returns true if further claims only wait for the end of their tasks [R4], or
 * for the reports of nodes [R5]. */
static bool volume_list_unused_claims(struct server *server,
                                      const struct nm_csi_volume *volume,
                                      struct nm_arena *arena, nm_dict *ret)
{
    const nm_dict *now[] = { &volume->read_claims, &volume->write_claims };
    bool awaits_stop = false;

    if (csi_find_unreported_node(server_store(server), volume))
        return true;
    for (uint32_t i = 0; i < volume->past_claims.n; i++)
        nm_dict_put(arena, ret, volume->past_claims.k[i], volume->past_claims.v[i]);
    for (size_t k = 0; k < NM_COUNT(now); k++)
        for (uint32_t i = 0; i < now[k]->n; i++) {
            if (nm_dict_get(ret, now[k]->k[i]) ||
                !claim_is_unused(server_store(server), now[k]->v[i]))
                continue;
            if (claim_awaits_stop(server, now[k]->v[i]))
                awaits_stop = true;
            else
                nm_dict_put(arena, ret, now[k]->k[i], now[k]->v[i]);
        }
    return awaits_stop;
}

static void volume_watch_check(void *arg)
{
    struct csi_release_watch *watch = arg;
    struct server *server = watch->csi->server;
    const struct nm_csi_volume *volume =
        nm_ref(store_csi_volume(server_store(server), watch->ns, watch->volume));
    struct nm_arena *arena = nm_arena_new();
    nm_dict left = { 0 };
    bool awaits_stop = volume && volume_list_unused_claims(server, volume, arena, &left);

    watch->failed = false;
    watch->busy += left.n;
    if (!left.n && awaits_stop)
        env_timer(server_env(server), &watch->timer, STOP_CHECK_INTERVAL,
                  volume_watch_check, watch);
    else if (!left.n)
        volume_watch_end(watch);
    for (uint32_t i = 0; i < left.n; i++)
        csi_release(server, volume->namespace, volume->id, left.v[i],
                    volume_watch_on_released, watch);
    nm_arena_unref(arena);
    nm_unref(volume);
}

static void volume_watch_start(struct server_csi *csi, const char *ns, const char *volume,
                               int64_t wait)
{
    struct nm_arena *arena = nm_arena_new();
    const char *key = nm_arena_printf(arena, "%s/%s", ns, volume);
    struct csi_release_watch *watch = nm_map_get(csi->watched, key);

    if (watch) {
        nm_arena_unref(arena);
        return;
    }
    watch = NM_GET(arena, struct csi_release_watch);
    *watch = (struct csi_release_watch){ .csi = csi,
                                         .arena = arena,
                                         .key = key,
                                         .ns = nm_arena_str(arena, ns),
                                         .volume = nm_arena_str(arena, volume) };
    nm_map_put(csi->watched, watch->key, watch);
    env_timer(server_env(csi->server), &watch->timer, wait, volume_watch_check, watch);
}

static void csi_on_alloc(struct server_csi *csi, const struct nm_alloc *al, bool deleted)
{
    const struct nm_task_group *group;
    const struct nm_node *node;
    struct nm_arena *arena;
    bool gone;

    if (!store_count(server_store(csi->server), STORE_CSI_VOLUMES))
        return;
    node = store_node(server_store(csi->server), al->node_id);
    gone = deleted || !node || nm_state_is(node->status, NM_NODE_DOWN);
    if (!gone && !fsm_alloc_is_client_terminal(al))
        return;
    /* checked last, because it is a linear search */
    group = sched_group(al->job, al->task_group);
    if (!group || !group->volumes.n)
        return;
    arena = nm_arena_new();
    for (uint32_t i = 0; i < group->volumes.n; i++) {
        const char *id = sched_csi_volume_id(arena, al->name, group->volumes.v[i]);

        if (id && store_csi_volume(server_store(csi->server), al->namespace, id))
            volume_watch_start(csi, al->namespace, id, gone ? 0 : CLIENT_TIME);
    }
    nm_arena_unref(arena);
}

/* Retries the releases that wait for this plugin, if it is healthy again. */
static void csi_on_plugin(struct server_csi *csi, const struct nm_csi_plugin *plugin,
                          const struct nm_csi_plugin *old)
{
    if (old && (old->controllers_healthy || !plugin->controllers_healthy))
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(csi->watched, &iter);) {
        struct csi_release_watch *watch = iter.val;

        if (!watch->busy && watch->fails)
            env_timer(server_env(csi->server), &watch->timer, 0, volume_watch_check,
                      watch);
    }
}

/* Returns true if the volume has a claim that no end of an allocation will release. */
static bool volume_has_unused_claim(const struct store *store,
                                    const struct nm_csi_volume *volume)
{
    const struct nm_csi_volume_claim *claim;

    for (uint32_t i = 0; (claim = jobspec_csi_get_claim(volume, i)); i++)
        if (claim->recovery_index && claim_is_unused(store, claim))
            return true;
    return volume->past_claims.n > 0;
}

static void csi_on_fact(struct server *server, uint64_t index,
                        const struct fsm_fact *fact, void *arg)
{
    struct server_csi *csi = arg;
    const struct nm_csi_volume *volume = fact->obj;

    (void)index;
    if (!csi->enabled)
        return;
    if (fact->kind == FACT_ALLOC || fact->kind == FACT_ALLOC_CLIENT ||
        fact->kind == FACT_ALLOC_DELETED)
        csi_on_alloc(csi, fact->obj, fact->kind == FACT_ALLOC_DELETED);
    else if (fact->kind == FACT_CSI_PLUGIN)
        csi_on_plugin(csi, fact->obj, fact->old);
    else if (fact->kind == FACT_CSI_VOLUME &&
             volume_has_unused_claim(server_store(server), volume))
        volume_watch_start(csi, volume->namespace, volume->id, CLIENT_TIME);
}

/* ---- leadership -------------------------------------------------------------------- */

static void csi_establish(struct server *server, void *arg)
{
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_CSI_VOLUMES, 0, NULL, NULL, NULL);
    const struct nm_csi_volume *volume;
    struct server_csi *csi = arg;

    csi->enabled = true;
    while ((volume = store_next(&it)) != NULL)
        if (jobspec_csi_in_use(volume) || volume->past_claims.n)
            volume_watch_start(csi, volume->namespace, volume->id, CLIENT_TIME);
}

static void csi_revoke(struct server *server, void *arg)
{
    struct server_csi *csi = arg;

    (void)server;
    csi->enabled = false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(csi->watched, &iter);)
        volume_watch_end(iter.val);
}

void csi_init(struct server *server)
{
    struct server_csi *csi = nm_alloc(sizeof *csi);

    csi->server = server;
    csi->watched = nm_map_new();
    nm_list_init(&csi->questions);
    nm_list_init(&csi->releases);
    server->csi = csi;
    server_leader_hook(server, "volumes", csi_establish, csi_revoke, csi);
    server_on_fact(server, csi_on_fact, csi);
}

/* Stops counting a release that will never finish. Frees a detached watch if this was its
 * last release. */
static void volume_watch_drop_release(struct csi_release_watch *watch)
{
    if (--watch->busy == 0 && !watch->csi)
        nm_arena_unref(watch->arena);
}

void csi_free(struct server *server)
{
    struct server_csi *csi = server->csi;

    while (!nm_list_empty(&csi->releases)) {
        struct csi_release *release =
            NM_CONTAINER(csi->releases.next, struct csi_release, node);

        for (struct nm_list *n = release->waiters.next; n != &release->waiters;
             n = n->next) {
            struct csi_release_waiter *waiter =
                NM_CONTAINER(n, struct csi_release_waiter, node);

            if (waiter->cb == volume_watch_on_released)
                volume_watch_drop_release(waiter->arg);
        }
        nm_list_del(&release->node);
        nm_arena_unref(release->arena);
    }
    csi_requests_free(csi);
    csi_revoke(server, csi);
    nm_map_free(csi->watched);
    free(csi);
}

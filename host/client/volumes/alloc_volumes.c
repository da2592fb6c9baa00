/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts the volumes of storage plugins that a group requests (volume { type = "csi" }):
 *
 *     IDLE -> CLAIM -the servers grant it-> PLUGIN -it is healthy-> MOUNT -> READY
 *               ^ in use: retry
 *     any state -release-> UNMOUNT -> RELEASE -the claim is released-> GONE
 *                             ^ the plugin is not running: retry
 *
 * The servers limit the number of users of a volume, and attach it to this node. The
 * plugin mounts it.
 * [V1] Before the plugin receives a mount request, the state file records that the volume
 * may be mounted. So an agent that starts after a crash can unmount it.
 * [V2] Requests to servers and plugins can be repeated.
 * [V3] The plugin gets one request at a time for a volume. In its worker, the others
 * would wait with a thread each, and their deadlines would restart the worker.
 * [V4] The blocks of an allocation for one volume share a claim. The last one releases
 * it. */
#include <sys/stat.h>

#include "base/node_mounts.h"
#include "base/backoff.h"
#include "client/node/node.h"
#include "client/state/alloc_memory.h"
#include "client/state/share.h"
#include "client/task/task.h"
#include "client/volumes/storage.h"
#include "client/volumes/volumes.h"
#include "jobspec/jobspec.h"
#include "rpc/rpc.h"
#include "rpc/write_epoch.h"

#define RETRY_MIN NM_SECOND
#define RETRY_MAX NM_MINUTE
#define CLAIM_TIMEOUT (24 * NM_HOUR)
#define UNMOUNT_TIMEOUT (24 * NM_HOUR)
/* Interval for checking whether the node is registered and the plugin is running.
 * client_volumes_retry() shortens it when the plugin becomes healthy. */
#define PLUGIN_CHECK_INTERVAL (250 * NM_MILLISECOND)
#define PLUGIN_TIMEOUT (5 * NM_MINUTE) /* the default health_timeout of a plugin */
#define RELEASE_TRIES 5
#define HOOK "pre-run hook \"csi_hook\" failed: " /* the prefix that Nomad uses */
enum claim_mode { CLAIM_READ, CLAIM_WRITE };
enum { CLAIM_BEING_GIVEN_BACK = 4 };

enum volume_st {
    VOL_IDLE,
    VOL_CLAIM,
    VOL_PLUGIN,
    VOL_MOUNT,
    VOL_READY,
    VOL_UNMOUNT,
    VOL_RELEASE,
    VOL_GONE
};

struct alloc_volume {
    struct alloc_volumes *all;
    char *name;                     /* name of the volume block in the group */
    char *id;                       /* ID of the volume in the cluster */
    char *external, *plugin, *tail; /* set by the answer to the claim */
    char *path; /* mount point; NULL before the first request to the plugin */
    bool read_only, release, touched; /* touched: a claim was requested */
    enum volume_st st;
    /* the granted claim, with secrets for the mount; own reference */
    struct nm_csi_volume_claim_response *claim;
    struct rpc_pending *call;
    struct share_ticket ticket; /* for `call`, or for the call that waits for its turn */
    bool busy; /* a request to the plugin, or a write of the state, is in progress */
    bool has_no_copies; /* the mount points of containers were removed */
    bool is_in_plugin; /* the plugin has the request */
    /* the next request for the same volume; it is busy, but the plugin lacks it [V3] */
    struct alloc_volume *next_waiting;
    struct nm_timer timer;
    int64_t since_ns; /* monotonic time when st was entered */
    int64_t plugin_missed_ns; /* monotonic time since which claims find no plugin, or 0 */
    unsigned failures;
    char *why; /* why the volume cannot be mounted, or NULL */
};

struct alloc_volumes {
    struct alloc_runner *alloc;
    struct alloc_volume *v;
    size_t n;
    /* called when all volumes are mounted, or one has failed; or NULL */
    void (*done)(struct alloc_runner *alloc);
};

static void volume_run_step(void *arg);
static void volumes_run_queue(struct alloc_volume *first);

static const struct nm_volume_request *
volume_request_find(const struct alloc_runner *alloc, const char *name)
{
    return NM_DICT_GET(nm_volume_request, alloc->tg->volumes, name);
}

static struct client *volume_client(const struct alloc_volume *volume)
{
    return volume->all->alloc->client;
}

static void volume_schedule_step(struct alloc_volume *volume, int64_t ns)
{
    env_timer(volume_client(volume)->env, &volume->timer, ns, volume_run_step, volume);
}

static int64_t volume_next_backoff(struct alloc_volume *volume)
{
    return nm_backoff_pause(volume->failures++, RETRY_MIN, RETRY_MAX);
}

static void volume_enter_state(struct alloc_volume *volume, enum volume_st st)
{
    volume->st = st;
    volume->since_ns = env_mono(volume_client(volume)->env);
    volume->plugin_missed_ns = 0;
    volume->failures = 0;
}

/* ---- result for the allocation ----------------------------------------------------- */
static void alloc_volumes_check_mounted(struct alloc_volumes *all)
{
    struct alloc_runner *alloc = all->alloc;
    void (*done)(struct alloc_runner * alloc) = all->done;

    if (!done)
        return;
    for (size_t i = 0; i < all->n && !alloc->failure.code; i++)
        if (all->v[i].why)
            nm_fail(&alloc->failure, -EIO, HOOK "volume '%s': %s", all->v[i].name,
                    all->v[i].why);
    for (size_t i = 0; i < all->n && !alloc->failure.code; i++)
        if (all->v[i].st != VOL_READY)
            return;
    all->done = NULL;
    done(alloc);
}

static void volume_finish_mount(struct alloc_volume *volume, const char *reason)
{
    free(volume->why);
    volume->why = reason ? nm_strdup(reason) : NULL;
    if (reason)
        log_warn(CLIENT_LOG, "a volume cannot be mounted", "alloc_id",
                 volume->all->alloc->id, "volume", volume->id, "reason", reason, NULL);
    volume_enter_state(volume, reason ? VOL_IDLE : VOL_READY);
    alloc_runner_save(volume->all->alloc);
    if (volume->release)
        volume_run_step(volume);
    client_note_change(volume_client(volume));
    alloc_volumes_check_mounted(volume->all);
}

/* ---- claims ------------------------------------------------------------------------ */
/* Ends the call to the servers, or the wait for its turn. */
static void volume_end_call(struct alloc_volume *volume)
{
    if (volume->call)
        rpc_call_cancel(nm_take(&volume->call));
    share_release(&volume->ticket);
}

static void volume_start_call(struct alloc_volume *volume, void (*send)(void *volume))
{
    volume->ticket =
        (struct share_ticket){ .kind = SHARE_CLAIM, .on_granted = send, .arg = volume };
    if (share_acquire(volume_client(volume), volume->all->alloc->alloc->namespace,
                      &volume->ticket))
        send(volume);
}

/* Returns true if the servers have not decided about the request. */
static bool volume_call_is_undecided(const struct nm_error *error)
{
    uint64_t epoch;

    return rpc_error_is_unanswered(error) || error->http == 429 ||
           rpc_epoch_parse_refusal(error, &epoch);
}

/* Returns true if the claim may succeed later. Some errors disappear when a restarted
 * node or plugin has registered with the servers. */
static bool volume_claim_may_retry(struct alloc_volume *volume,
                                   const struct nm_error *error)
{
    int64_t now_ns = env_mono(volume_client(volume)->env);
    enum rpc_why why = rpc_error_reason(error);

    if (volume_call_is_undecided(error) /* [V2] */ || why == RPC_WHY_VOLUME_TAKEN ||
        why == RPC_WHY_ASK_ANOTHER || why == RPC_WHY_NO_SERVER) {
        volume->plugin_missed_ns = 0;
        return now_ns - volume->since_ns < CLAIM_TIMEOUT;
    }
    if (why != RPC_WHY_NO_PATH && why != RPC_WHY_NO_PLUGIN)
        return false;
    if (!volume->plugin_missed_ns)
        volume->plugin_missed_ns = now_ns;
    return now_ns - volume->plugin_missed_ns < PLUGIN_TIMEOUT;
}

/* Returns a copy without the claims of other allocations. */
static struct nm_csi_volume_claim_response *
claim_copy_for_mount(const struct nm_csi_volume_claim_response *response)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_csi_volume_claim_response *part =
        NM_SHALLOW(arena, nm_csi_volume_claim_response, response);

    part->volume = NM_SHALLOW(arena, nm_csi_volume, response->volume);
    jobspec_csi_omit_claims(part->volume);
    return NM_COPY(NULL, nm_csi_volume_claim_response, part);
}

static void volume_on_claimed(const struct nm_error *error, void *resp, void *arg)
{
    struct nm_csi_volume_claim_response *response = resp;
    struct alloc_volume *volume = arg;
    struct alloc_runner *alloc = volume->all->alloc;
    _cleanup_(nm_arena_freep) struct nm_arena *ar = nm_arena_new();
    const struct nm_volume_request *rq = volume_request_find(alloc, volume->name);
    struct nm_error refusal = { 0 };
    struct volume_usage usage;

    volume->call = NULL;
    share_release(&volume->ticket);
    if (error && volume_claim_may_retry(volume, error)) {
        log_info(CLIENT_LOG, "waiting for a volume", "alloc_id", alloc->id, "volume",
                 volume->id, "reason", error->what, NULL);
        for (size_t i = 0; !volume->failures && i < alloc->tasks_n; i++)
            task_runner_message(
                alloc->tasks[i], "Waiting for volume",
                nm_arena_printf(ar, "Volume \"%s\": %s", volume->id, error->what));
        volume_schedule_step(volume, volume_next_backoff(volume));
        return;
    }
    if (error || !response->volume || !rq) {
        volume_finish_mount(
            volume,
            error ? error->what : "the servers returned no information about the volume");
        return;
    }
    nm_unref(volume->claim);
    volume->claim = claim_copy_for_mount(response);
    free(volume->external);
    free(volume->plugin);
    free(volume->tail);
    volume->external = nm_strdup(nm_empty(response->volume->external_id)
                                     ? response->volume->id
                                     : response->volume->external_id);
    volume->plugin = nm_strdup(response->volume->plugin_id);
    usage = (struct volume_usage){ .namespace = alloc->alloc->namespace,
                                   .volume_id = volume->id,
                                   .external_id = volume->external,
                                   .attachment_mode = rq->attachment_mode,
                                   .access_mode = rq->access_mode,
                                   .read_only = volume->read_only };
    volume->tail = nm_strdup(volume_mount_subpath(ar, &usage));
    if (alloc_memory_charge(alloc, nm_arena_of(volume->claim), 0, &refusal) < 0) {
        nm_unref(nm_take(&volume->claim));
        volume_finish_mount(volume, refusal.what);
        return;
    }
    volume_enter_state(volume, VOL_PLUGIN);
    volume_run_step(volume);
}

static struct nm_csi_volume_claim_request *
volume_describe_claim(const struct alloc_volume *volume, struct nm_arena *arena)
{
    const struct alloc_runner *alloc = volume->all->alloc;
    const struct nm_volume_request *want = volume_request_find(alloc, volume->name);
    struct nm_csi_volume_claim_request claim = {
        .volume_id = volume->id,
        .allocation_id = alloc->id,
        .node_id = alloc->client->node.id,
        .claim = volume->read_only ? CLAIM_READ : CLAIM_WRITE,
        .access_mode = want ? want->access_mode : "",
        .attachment_mode = want ? want->attachment_mode : "",
        .opt.namespace = alloc->alloc->namespace,
    };

    return NM_COPY(arena, nm_csi_volume_claim_request, &claim);
}

static void volume_send_claim(void *arg)
{
    struct alloc_volume *volume = arg;
    struct nm_csi_volume_claim_request *rq = volume_describe_claim(volume, NULL);
    const struct alloc_runner *alloc = volume->all->alloc;

    volume->touched = true;
    node_write(alloc->client, &rq->opt);
    rq->opt.namespace = alloc->alloc->namespace;
    volume->call = rpc_call(alloc->client->servers, RPC_csi_volume_claim, rq,
                            volume_on_claimed, volume);
    nm_unref(rq);
}

static void volume_finish_release(struct alloc_volume *volume)
{
    volume_enter_state(volume, VOL_GONE);
    alloc_runner_save(volume->all->alloc);
    alloc_runner_changed(volume->all->alloc);
}

static bool volume_release_may_retry(const struct alloc_volume *volume,
                                     const struct nm_error *error)
{
    enum rpc_why why = rpc_error_reason(error);

    /* Servers that return with a restored state may not know the claim yet. */
    if (!volume_client(volume)->leaving &&
        (volume_call_is_undecided(error) || why == RPC_WHY_VOLUME_TAKEN))
        return true;
    return why != RPC_WHY_NOT_FOUND && volume->failures < RELEASE_TRIES;
}

static void volume_on_claim_released(const struct nm_error *error, void *resp, void *arg)
{
    struct alloc_volume *volume = arg;

    (void)resp;
    volume->call = NULL;
    share_release(&volume->ticket);
    if (error && volume_release_may_retry(volume, error)) {
        volume_schedule_step(volume, volume_next_backoff(volume));
        return;
    }
    /* after RELEASE_TRIES the servers release the claim themselves, because the
     * allocation has ended */
    volume_finish_release(volume);
}

static void volume_send_release(void *arg)
{
    struct alloc_volume *volume = arg;
    struct nm_csi_volume_unpublish_request *rq = NM_MAKE(nm_csi_volume_unpublish_request);
    const struct alloc_runner *alloc = volume->all->alloc;

    rq->volume_id = volume->id;
    rq->claim = NM_NEW(nm_arena_of(rq), nm_csi_volume_claim);
    rq->claim->allocation_id = alloc->id;
    rq->claim->node_id = alloc->client->node.id;
    rq->claim->mode = volume->read_only ? CLAIM_READ : CLAIM_WRITE;
    rq->claim->state = CLAIM_BEING_GIVEN_BACK;
    node_write(alloc->client, &rq->opt);
    rq->opt.namespace = alloc->alloc->namespace;
    volume->call = rpc_call(alloc->client->servers, RPC_csi_volume_unpublish, rq,
                            volume_on_claim_released, volume);
    nm_unref(rq);
}

static void volume_release_claim(struct alloc_volume *volume)
{
    for (size_t i = 0; i < volume->all->n; i++) {
        struct alloc_volume *other = &volume->all->v[i];

        if (other != volume && other->st != VOL_GONE && nm_streq(other->id, volume->id)) {
            other->touched = true; /* [V4] */
            volume_finish_release(volume);
            return;
        }
    }
    volume_start_call(volume, volume_send_release);
}

/* ---- requests to the plugin -------------------------------------------------------- */
static void volume_add_node_event(const struct alloc_volume *volume, const char *what,
                                  const struct nm_error *error)
{
    const char *k[] = { "volume_id", "success", "error" };
    const char *val[] = { volume->id, error ? "false" : "true",
                          error ? error->what : "" };

    node_event_details(volume_client(volume), "Storage", what,
                       &(nomad_map){ error ? 3 : 2, k, val });
}

static void volume_on_mounted(const struct nm_error *error,
                              const struct volume_answer *answer, void *arg)
{
    struct alloc_volume *volume = arg;
    struct alloc_runner *alloc = volume->all->alloc;

    (void)answer;
    volume->busy = false;
    if (!alloc->detached) {
        volume_add_node_event(volume, "Mount volume", error);
        nm_unref(nm_take(&volume->claim)); /* contains secrets */
        volume_finish_mount(volume, error ? error->what : NULL);
    }
    client_unref(alloc->client);
    alloc_runner_unref(alloc);
}

/* Retries for UNMOUNT_TIMEOUT, then releases the claim although the volume is still
 * mounted. */
static void volume_retry_unmount(struct alloc_volume *volume, const char *reason)
{
    if (env_mono(volume_client(volume)->env) - volume->since_ns < UNMOUNT_TIMEOUT) {
        volume_schedule_step(volume, volume_next_backoff(volume));
        return;
    }
    log_error(CLIENT_LOG, "a volume remains mounted", "alloc_id", volume->all->alloc->id,
              "volume", volume->id, "path", volume->path, "reason", reason, NULL);
    volume_enter_state(volume, VOL_RELEASE);
    volume_run_step(volume);
}

static void volume_on_unmounted(const struct nm_error *error,
                                const struct volume_answer *answer, void *arg)
{
    struct alloc_volume *volume = arg;
    struct alloc_runner *alloc = volume->all->alloc;

    (void)answer;
    volume->busy = false;
    if (!alloc->detached && error) {
        if (volume->failures == 0)
            volume_add_node_event(volume, "Unmount volume", error);
        log_warn(CLIENT_LOG, "a volume cannot be unmounted", "alloc_id", alloc->id,
                 "volume", volume->id, "reason", error->what, NULL);
        volume_retry_unmount(volume, error->what);
    } else if (!alloc->detached) {
        volume_add_node_event(volume, "Unmount volume", NULL);
        volume_enter_state(volume, VOL_RELEASE);
        volume_run_step(volume);
    }
    client_unref(alloc->client);
    alloc_runner_unref(alloc);
}

static void volume_on_plugin_answer(const struct nm_error *error,
                                    const struct volume_answer *answer, void *arg)
{
    struct alloc_volume *volume = arg;

    volume->is_in_plugin = false;
    volumes_run_queue(nm_take(&volume->next_waiting));
    if (volume->st == VOL_MOUNT)
        volume_on_mounted(error, answer, volume);
    else
        volume_on_unmounted(error, answer, volume);
}

static void volume_call_plugin(struct alloc_volume *volume,
                               const struct client_storage *storage,
                               struct plugin *plugin, enum volume_step what)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_volume_request *rq =
        volume_request_find(volume->all->alloc, volume->name);
    const struct nm_csi_volume *of = volume->claim ? volume->claim->volume : NULL;
    struct nomad_volume_use *use =
        volume_new_use(arena, rq ? rq->attachment_mode : "", rq ? rq->access_mode : "",
                       of ? of->mount_options : NULL, rq ? rq->mount_options : NULL);
    void *uses[] = { use };
    struct nomad_volume m = { .size = sizeof m,
                              .store = storage->o.address,
                              .id = volume->external,
                              .uses = { 1, uses },
                              .readonly = volume->read_only };
    struct volume_place at = { storage->o.root, storage->o.inside, volume->tail,
                               volume->all->alloc->id,
                               storage->description &&
                                   (storage->description->can & NOMAD_CAN_STAGE) };

    if (of) {
        m.context = of->context;
        m.attached = volume->claim->publish_context;
    }
    volume->busy = volume->is_in_plugin = true;
    alloc_runner_ref(volume->all->alloc);
    client_ref(volume->all->alloc->client);
    plugin_volume(plugin, what, &m, of ? &of->secrets : NULL, &at,
                  volume_on_plugin_answer, volume);
}

static bool path_is_mounted(const char *path)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_mounts mounts = nm_node_mounts_list(arena);

    for (uint32_t i = 0; i < mounts.n; i++)
        if (nm_streq(mounts.v[i].point, path))
            return true;
    return false;
}

/* Each type of plugin has its own folder for mounts. A plugin of another type would find
 * no mount there, and report success. */
static int volume_check_root(const struct alloc_volume *volume,
                             const struct client_storage *storage,
                             struct nm_error *reterr)
{
    if (!volume->path || nm_has_prefix(volume->path, storage->o.root) ||
        !path_is_mounted(volume->path))
        return 0;
    return nm_fail(
        reterr, -EXDEV,
        "the storage plugin '%s' had another type when it mounted '%s': run it "
        "with the earlier type until this allocation has released the volume",
        volume->plugin, volume->path);
}

/* Returns the storage plugin of the volume, or NULL and the reason if it is not ready. */
static struct plugin *volume_find_plugin(struct alloc_volume *volume,
                                         struct client_storage **ret,
                                         struct nm_error *reterr)
{
    struct client_storage *storage = *ret =
        storage_find(volume_client(volume), volume->plugin, NOMAD_NODE);

    if (storage && storage->healthy)
        return volume->st == VOL_UNMOUNT && volume_check_root(volume, storage, reterr) < 0
                   ? NULL
                   : storage_plugin(storage, reterr);
    nm_fail(reterr, -ENODEV, "the storage plugin '%s' is not ready on this node%s%s",
            volume->plugin, storage ? ": " : "", storage ? storage->health : "");
    return NULL;
}

/* Sends the request that has waited, or ends it. Releases the references of its wait. */
static void volume_send_request(struct alloc_volume *volume)
{
    struct alloc_runner *alloc = volume->all->alloc;
    struct nm_error error = { 0 };
    struct client_storage *storage;
    struct plugin *plugin =
        alloc->detached ? NULL : volume_find_plugin(volume, &storage, &error);

    volume->busy = false;
    if (plugin && volume->st == VOL_UNMOUNT)
        volume_call_plugin(volume, storage, plugin, VOLUME_unmount);
    else if (plugin && !volume->release)
        volume_call_plugin(volume, storage, plugin, VOLUME_mount);
    else if (!alloc->detached && volume->st == VOL_UNMOUNT)
        volume_retry_unmount(volume, error.what);
    else if (!alloc->detached)
        volume_finish_mount(volume, volume->release ? "the allocation is being stopped"
                                                    : error.what);
    client_unref(alloc->client);
    alloc_runner_unref(alloc);
}

/* Returns the request for the same volume that its plugin has, or NULL. Another plugin
 * can use the same external ID. */
static struct alloc_volume *volume_find_in_plugin(const struct alloc_volume *volume)
{
    for (struct nm_map_iter iter = { 0 };
         nm_map_next(volume_client(volume)->allocs, &iter);) {
        const struct alloc_volumes *all = ((struct alloc_runner *)iter.val)->volumes;

        for (size_t i = 0; all && i < all->n; i++)
            if (all->v[i].is_in_plugin && nm_streq(all->v[i].plugin, volume->plugin) &&
                nm_streq(all->v[i].external, volume->external))
                return &all->v[i];
    }
    return NULL;
}

/* Sends requests for one volume until the plugin has one, for which the rest waits [V3].
 * Each request is busy, and holds references to its allocation and to the client. */
static void volumes_run_queue(struct alloc_volume *first)
{
    struct alloc_volume *last = NULL;

    while (first && !(last = volume_find_in_plugin(first))) {
        struct alloc_volume *volume = first;

        first = nm_take(&volume->next_waiting);
        volume_send_request(volume);
    }
    if (!last)
        return;
    while (last->next_waiting)
        last = last->next_waiting;
    last->next_waiting = first;
}

/* Mounts the volume after the state was saved [V1]. A failed write has been logged, and
 * does not prevent the mount. */
static void volume_on_state_saved(int code, void *arg)
{
    (void)code;
    volumes_run_queue(arg);
}

static void volume_start_mount(struct alloc_volume *volume)
{
    struct nm_error error = { 0 };
    struct client_storage *storage;
    struct plugin *plugin = volume_find_plugin(volume, &storage, &error);

    if (plugin) {
        free(volume->path);
        volume->path = nm_asprintf("%s/" VOLUME_TARGET, storage->o.root,
                                   volume->all->alloc->id, volume->tail);
        volume_enter_state(volume, VOL_MOUNT);
        alloc_runner_save(volume->all->alloc);
        volume->busy = true;
        alloc_runner_ref(volume->all->alloc);
        client_ref(volume_client(volume));
        statedb_sync(volume_client(volume)->db, volume_on_state_saved, volume);
    } else if (env_mono(volume_client(volume)->env) - volume->since_ns > PLUGIN_TIMEOUT) {
        volume_finish_mount(volume, error.what);
    } else {
        volume_schedule_step(volume, PLUGIN_CHECK_INTERVAL);
    }
}

static void volume_start_unmount(struct alloc_volume *volume)
{
    struct nm_error error = { 0 };
    struct client_storage *storage;
    struct plugin *plugin = volume_find_plugin(volume, &storage, &error);

    if (plugin) {
        volume->busy = true;
        alloc_runner_ref(volume->all->alloc);
        client_ref(volume_client(volume));
        volumes_run_queue(volume);
        return;
    }
    if (volume->failures ==
        3) /* warn only now, because the plugin may still be starting */
        log_warn(CLIENT_LOG, "a volume stays mounted until its plugin is available again",
                 "alloc_id", volume->all->alloc->id, "volume", volume->id, "reason",
                 error.what, NULL);
    volume_retry_unmount(volume, error.what);
}

/* ---- state machine ----------------------------------------------------------------- */
static void volume_on_copies_removed(const struct launcher_answer *answer, void *arg)
{
    struct alloc_volume *volume = arg;
    struct alloc_runner *alloc = volume->all->alloc;
    struct client *client = alloc->client;

    volume->busy = false;
    volume->has_no_copies = answer->code == 0;
    if (answer->code < 0)
        log_warn(CLIENT_LOG, "a volume cannot be unmounted", "alloc_id", alloc->id,
                 "volume", volume->id, "reason", answer->error, NULL);
    if (!alloc->detached)
        volume_schedule_step(volume, answer->code < 0 ? volume_next_backoff(volume) : 0);
    alloc_runner_unref(alloc);
    client_unref(client);
}

/* A read-only copy for a container would keep the file system mounted while the storage
 * is detached. */
static void volume_remove_copies(struct alloc_volume *volume)
{
    struct alloc_runner *alloc = volume->all->alloc;
    _cleanup_free_ char *folder = nm_asprintf("%s" PLUGIN_MOUNTS_SUFFIX, alloc->id);

    volume->busy = true;
    alloc_runner_ref(alloc);
    client_ref(alloc->client);
    launcher_unbind(alloc->client->launcher, folder, volume_on_copies_removed, volume);
}

static void volume_run_step(void *arg)
{
    struct alloc_volume *volume = arg;

    if (volume->all->alloc->detached || volume->busy || volume->ticket.share)
        return;
    if (volume->release && volume->st < VOL_UNMOUNT)
        volume_enter_state(volume, volume->path      ? VOL_UNMOUNT
                                   : volume->touched ? VOL_RELEASE
                                                     : VOL_GONE);
    switch (volume->st) {
    case VOL_CLAIM:
        if (volume_client(volume)->node.registered)
            volume_start_call(volume, volume_send_claim);
        else
            volume_schedule_step(volume, PLUGIN_CHECK_INTERVAL);
        break;
    case VOL_PLUGIN:
        volume_start_mount(volume);
        break;
    case VOL_UNMOUNT:
        if (volume->has_no_copies)
            volume_start_unmount(volume);
        else
            volume_remove_copies(volume);
        break;
    case VOL_RELEASE:
        volume_release_claim(volume);
        break;
    default:
        break;
    }
}

static void alloc_volumes_start(struct alloc_volumes *all)
{
    for (size_t i = 0; i < all->n; i++) {
        struct alloc_volume *volume = &all->v[i];

        if (volume->st != VOL_IDLE || volume->release || volume->busy)
            continue;
        free(nm_take(&volume->why));
        volume_enter_state(volume, VOL_CLAIM);
        /* Defer the step, so that callbacks run only after the caller has returned. */
        volume_schedule_step(volume, 0);
    }
}

/* ---- functions for the allocation -------------------------------------------------- */
static const char *volume_source_id(const struct alloc_runner *alloc,
                                    const struct nm_volume_request *rq,
                                    struct nm_arena *to)
{
    const char *open = strrchr(alloc->alloc->name, '[');

    return rq->per_alloc && open ? nm_arena_printf(to, "%s%s", rq->source, open)
                                 : rq->source;
}

static struct alloc_volumes *alloc_volumes_get(struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *ar = nm_arena_new();
    struct alloc_volumes *all = alloc->volumes;

    if (all)
        return all;
    all = nm_alloc(sizeof *all);
    all->alloc = alloc;
    all->v = nm_alloc((alloc->tg->volumes.n + 1) * sizeof *all->v);
    for (uint32_t i = 0; i < alloc->tg->volumes.n; i++) {
        const struct nm_volume_request *rq = alloc->tg->volumes.v[i];
        struct alloc_volume *volume = &all->v[all->n];

        if (!nm_streq(rq->type, "csi"))
            continue;
        all->n++;
        volume->all = all;
        volume->name = nm_strdup(alloc->tg->volumes.k[i]);
        volume->id = nm_strdup(volume_source_id(alloc, rq, ar));
        volume->read_only = rq->read_only;
    }
    return alloc->volumes = all;
}

/* Returns true if a task's driver supports mounts. */
static bool alloc_can_mount(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct plugin *plugin = plugins_find(alloc->client->plugins, NOMAD_DRIVER,
                                             alloc->tasks[i]->task->driver);

        if (!plugin || !(plugin_driver_flags(plugin) & NOMAD_NO_MOUNTS))
            return true;
    }
    return false;
}

int alloc_volumes_check_drivers(const struct alloc_runner *alloc, struct nm_error *reterr)
{
    for (uint32_t i = 0; i < alloc->tg->volumes.n; i++) {
        const struct nm_volume_request *request = alloc->tg->volumes.v[i];

        if (nm_streq(request->type, "csi") && !alloc_can_mount(alloc))
            return nm_fail(reterr, -ENOTSUP, HOOK "no task supports CSI");
    }
    return 0;
}

void alloc_volumes_mount(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc))
{
    struct alloc_volumes *all = alloc_volumes_get(alloc);

    if (alloc_volumes_check_drivers(alloc, &alloc->failure) < 0) {
        done(alloc);
        return;
    }
    all->done = done;
    alloc_volumes_start(all);
    alloc_volumes_check_mounted(all);
}

void alloc_volumes_cancel(struct alloc_runner *alloc)
{
    struct alloc_volumes *all = alloc->volumes;
    void (*done)(struct alloc_runner * alloc) = all ? nm_take(&all->done) : NULL;

    for (size_t i = 0; all && i < all->n; i++) {
        struct alloc_volume *volume = &all->v[i];

        if (volume->st >= VOL_READY && !alloc->detached)
            continue;
        env_timer_cancel(alloc->client->env, &volume->timer);
        volume_end_call(volume);
        if (!volume->busy && volume->st < VOL_READY)
            volume->st = VOL_IDLE;
    }
    if (done)
        done(alloc);
}

void alloc_volumes_release(struct alloc_runner *alloc)
{
    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++) {
        struct alloc_volume *volume = &alloc->volumes->v[i];

        volume->release = true;
        if (volume->st < VOL_UNMOUNT) {
            volume_end_call(volume);
            volume_schedule_step(volume, 0);
        }
    }
}

bool alloc_has_volumes(const struct alloc_runner *alloc)
{
    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++)
        if (alloc->volumes->v[i].st != VOL_GONE)
            return true;
    return false;
}

void alloc_volumes_list_claims(const struct alloc_runner *alloc, struct nm_arena *arena,
                               nm_list *claims)
{
    nm_dict by_id = { 0 };

    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++) {
        const struct alloc_volume *volume = &alloc->volumes->v[i];

        if (volume->plugin && volume->st != VOL_GONE &&
            (!volume->read_only || !nm_dict_get(&by_id, volume->id))) /* [V4] */
            nm_dict_put(arena, &by_id, volume->id, volume_describe_claim(volume, arena));
    }
    for (uint32_t i = 0; i < by_id.n; i++)
        nm_list_push(arena, claims, by_id.v[i]);
}

void client_volumes_retry(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_volumes *all = ((struct alloc_runner *)iter.val)->volumes;

        for (size_t k = 0; all && k < all->n; k++) {
            struct alloc_volume *volume = &all->v[k];

            if (volume->timer.armed && volume->st == VOL_CLAIM)
                /* delay the claim, because the servers must register the plugin first */
                volume_schedule_step(volume, RETRY_MIN);
            else if (volume->timer.armed &&
                     (volume->st == VOL_PLUGIN || volume->st == VOL_UNMOUNT))
                volume_schedule_step(volume, 0);
        }
    }
}

static bool alloc_uses_plugin(const struct alloc_runner *user,
                              const struct nm_task_csi_plugin_config *config)
{
    for (size_t i = 0; user->volumes && i < user->volumes->n; i++) {
        const struct alloc_volume *volume = &user->volumes->v[i];

        if (volume->path && volume->st < VOL_RELEASE &&
            nm_streq(volume->plugin, config->id))
            return true;
    }
    return false;
}

bool alloc_is_needed_to_unmount(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct nm_task_csi_plugin_config *config =
            alloc->tasks[i]->task->csi_plugin_config;

        for (struct nm_map_iter iter = { 0 };
             config && nm_map_next(alloc->client->allocs, &iter);) {
            const struct alloc_runner *user = iter.val;

            if (user->ending || user->phase >= ALLOC_DEAD)
                if (alloc_uses_plugin(user, config))
                    return true;
        }
    }
    return false;
}

int alloc_volumes_check_ready(struct alloc_runner *alloc, struct nm_error *reterr)
{
    struct alloc_volumes *all = alloc_volumes_get(alloc);
    int r = 1;

    for (size_t i = 0; i < all->n && r >= 0; i++) {
        if (all->v[i].why)
            r = nm_fail(reterr, -EIO, "volume '%s': %s", all->v[i].name, all->v[i].why);
        else if (all->v[i].st != VOL_READY)
            r = 0;
    }
    for (size_t i = 0; i < all->n && r < 0; i++)
        /* clear the error that is returned, so that the next call tries again */
        free(nm_take(&all->v[i].why));
    if (r == 0)
        alloc_volumes_start(all);
    return r;
}

const char *alloc_volume_path(const struct alloc_runner *alloc, const char *name)
{
    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++)
        if (nm_streq(alloc->volumes->v[i].name, name) &&
            alloc->volumes->v[i].st == VOL_READY)
            return alloc->volumes->v[i].path;
    return NULL;
}

int alloc_volumes_check_root(const struct alloc_runner *alloc, const char *volume_id,
                             const struct client_storage *storage,
                             struct nm_error *reterr)
{
    for (size_t i = 0; alloc && alloc->volumes && i < alloc->volumes->n; i++) {
        const struct alloc_volume *volume = &alloc->volumes->v[i];

        if (nm_streq(volume->id, volume_id) && volume->st < VOL_RELEASE &&
            volume_check_root(volume, storage, reterr) < 0)
            return reterr->code;
    }
    return 0;
}

const char *alloc_volume_find_subpath(const struct alloc_runner *alloc,
                                      const struct volume_usage *usage,
                                      struct nm_arena *arena)
{
    const char *subpath = volume_mount_subpath(arena, usage);

    for (size_t i = 0; alloc && alloc->volumes && i < alloc->volumes->n; i++) {
        const struct alloc_volume *volume = &alloc->volumes->v[i];

        /* The last part of the path has the modes. */
        if (nm_streq(volume->id, usage->volume_id) &&
            nm_has_suffix(nm_s(volume->tail), strchr(subpath, '/')))
            return nm_arena_str(arena, volume->tail);
    }
    return subpath;
}

void alloc_volumes_free(struct alloc_runner *alloc)
{
    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++) {
        struct alloc_volume *volume = &alloc->volumes->v[i];

        assert(!volume->busy && !volume->ticket.share);
        env_timer_cancel(alloc->client->env, &volume->timer);
        nm_unref(volume->claim);
        free(volume->name);
        free(volume->id);
        free(volume->external);
        free(volume->plugin);
        free(volume->tail);
        free(volume->path);
        free(volume->why);
    }
    if (alloc->volumes)
        free(alloc->volumes->v);
    free(nm_take(&alloc->volumes));
}

/* ---- saved state ------------------------------------------------------------------- */
void alloc_volumes_save(const struct alloc_runner *alloc, struct nm_saved_alloc *saved)
{
    for (size_t i = 0; alloc->volumes && i < alloc->volumes->n; i++) {
        const struct alloc_volume *volume = &alloc->volumes->v[i];
        struct nm_saved_mount *mount;

        if (volume->st == VOL_GONE || !volume->path)
            continue;
        mount = NM_NEW(nm_arena_of(saved), nm_saved_mount);
        mount->external_id = nm_s(volume->external);
        mount->plugin_id = nm_s(volume->plugin);
        mount->tail = nm_s(volume->tail);
        mount->path = volume->path;
        nm_dict_put(nm_arena_of(saved), &saved->volumes, volume->name, mount);
    }
}

/* Loads volumes that may be mounted. A volume without a record was never mounted [V1]. */
void alloc_volumes_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved)
{
    for (size_t i = 0; i < alloc_volumes_get(alloc)->n; i++) {
        struct alloc_volume *volume = &alloc->volumes->v[i];
        const struct nm_saved_mount *mount = nm_dict_get(&saved->volumes, volume->name);

        if (!mount)
            continue;
        volume->touched = true;
        volume->external = nm_strdup(mount->external_id);
        volume->plugin = nm_strdup(mount->plugin_id);
        volume->tail = nm_strdup(mount->tail);
        volume->path = nm_strdup(mount->path);
        volume->st = path_is_mounted(volume->path) ? VOL_READY : VOL_IDLE;
    }
}

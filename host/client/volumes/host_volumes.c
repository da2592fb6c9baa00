/* SPDX-License-Identifier: Apache-2.0 */
/* Manages host volumes that are created while the node runs.
 *
 * The servers request a folder in host_volumes_dir (plugin "mkdir"), request a volume
 * from a plugin program (host_volume_plugins.c), or register an existing folder. A volume
 * becomes ready when the node's registration includes the volume. The volumes are saved
 * in the file "host_volumes".
 *
 * The removal of a folder holds the kernel's lock of its parent while it waits for the
 * folder's own lock, which a task can hold. A hardened client therefore gives each new
 * folder a parent that no task sees and no other volume shares: <id>/data. */
#include <sys/stat.h>

#include "base/node_mounts.h"
#include "base/logging/log.h"
#include "base/text/strings.h"
#include "client/state/record.h"
#include "client/node/node.h"
#include "client/volumes/host_volumes.h"
#include "client/volumes/volumes.h"

#define RECORD_SUFFIX ".volume"
#define MKDIR_VERSION "0.0.1"
#define INNER_FOLDER "/data"
#define MODE_DEFAULT 0700
/* Tasks reach their volumes through mounts, so other users need no path to them. */
#define MODE_PARENT 0700
/* longest time that a deletion waits for the tasks that use the volume */
#define DELETION_WAIT_NS (20 * NM_SECOND)

struct client_volume {
    struct nm_client_host_volume_config v; /* owns its strings */
    char *namespace; /* "" if an earlier version has saved the volume */
    bool made;       /* created by the client, which also deletes its folder */
    bool lost;       /* the plugin program failed to create the volume again */
    unsigned deletions; /* unfinished requests to delete its storage */
    int64_t bytes;
    struct nm_client_host_volume_request
        *rq; /* counted reference to the request for a plugin program, or NULL */
};

static void volume_free(struct client_volume *volume)
{
    if (!volume)
        return;
    free((void *)(uintptr_t)volume->v.name);
    free((void *)(uintptr_t)volume->v.path);
    free((void *)(uintptr_t)volume->v.id);
    free(volume->namespace);
    nm_unref(volume->rq);
    free(volume);
}

static struct client_volume *volume_new(const char *id, const char *name,
                                        const char *path, bool read_only, bool made)
{
    struct client_volume *volume = nm_alloc(sizeof *volume);

    volume->v = (struct nm_client_host_volume_config){ .id = nm_strdup(id),
                                                       .name = nm_strdup(name),
                                                       .path = nm_strdup(path),
                                                       .read_only = read_only };
    volume->made = made;
    return volume;
}

static void volume_set_namespace(struct client_volume *volume, const char *namespace)
{
    free(volume->namespace);
    volume->namespace = nm_strdup(nm_s(namespace));
}

/* Adds or replaces a volume. `remote` is as in guarded_paths_add(). */
static void host_volumes_put(struct client *client, struct client_volume *volume,
                             const nomad_strings *remote)
{
    guarded_paths_add(client, volume->v.id, volume->v.path, !volume->v.read_only, remote);
    volume_free(nm_map_put(client->volumes, volume->v.id, volume));
}

static void host_volume_save(struct client *client, const struct client_volume *volume)
{
    _cleanup_unref_ struct nm_saved_host_volume *saved = NM_MAKE(nm_saved_host_volume);
    _cleanup_free_ char *name = nm_asprintf("%s" RECORD_SUFFIX, volume->v.id);
    _cleanup_(nm_buf_done) struct nm_buf request = { 0 };

    saved->name = volume->v.name;
    saved->namespace = nm_s(volume->namespace);
    saved->path = volume->v.path;
    saved->read_only = volume->v.read_only;
    saved->made = volume->made;
    saved->bytes = volume->bytes;
    if (volume->rq)
        nm_json_encode(&nm_client_host_volume_request_schema, volume->rq, NM_JSON_FULL,
                       &request);
    saved->request = nm_buf_cstr(&request);
    record_write(client->db, name, RECORD_MSGPACK, &nm_saved_host_volume_schema, saved);
}

struct host_volumes_work {
    struct client *client;
    struct rpc_call *call;
    char *path;
    unsigned mode; /* of a new folder */
};

static void work_end(struct host_volumes_work *work)
{
    client_unref(work->client);
    free(work->path);
    free(work);
}

static struct host_volumes_work *work_new(struct client *client, struct rpc_call *call,
                                          const char *path)
{
    struct host_volumes_work *work = nm_alloc(sizeof *work);

    *work = (struct host_volumes_work){ .client = client,
                                        .call = call,
                                        .path = nm_strdup(path) };
    client_ref(client);
    return work;
}

static void host_volume_on_recreated(const struct nm_error *error, const char *path,
                                     int64_t bytes, void *arg);

/* Loads the saved request of a volume and runs the plugin program's "create" again,
 * because the volume may be gone after a restart of the machine. */
static void host_volume_load_request(struct client *client, struct client_volume *volume,
                                     const char *text)
{
    if (nm_empty(text))
        return;
    volume->rq = NM_MAKE(nm_client_host_volume_request);
    if (nm_json_decode(&nm_client_host_volume_request_schema, volume->rq, text,
                       strlen(text), NM_JSON_FULL, nm_arena_of(volume->rq),
                       NM_UNREAD) < 0)
        nm_unref(nm_take(&volume->rq));
    else
        volume_plugin_run(client, "create", volume->rq, host_volume_on_recreated,
                          work_new(client, NULL, volume->v.id));
}

/* Creates or closes the default folder of the volumes. It belongs to the agent's user,
 * because plugin programs create their volumes here, too. Does not call `cb`, which can
 * be NULL, if host_volumes_dir is set. */
static void host_volumes_prepare_folder(struct client *client, struct nm_arena *arena,
                                        launcher_cb *cb, void *arg)
{
    if (nm_empty(client->o.host_volumes_dir))
        launcher_mkdir(client->launcher, VOLUMES_FOLDER, MODE_PARENT,
                       client_agent_owner(arena), cb, arg);
}

/* Converts the single record in which earlier builds have saved all volumes. */
static void host_volumes_split_record(struct client *client)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_value *all;

    if (statedb_get(client->db, VOLUMES_FOLDER, &buffer) < 0 ||
        nm_value_from_json(arena, (char *)buffer.p, buffer.n, &all, NM_UNREAD) < 0 ||
        all->type != NM_MAP)
        return;
    for (size_t i = 0; i < all->n; i++) {
        struct nm_saved_host_volume *saved = NM_NEW(arena, nm_saved_host_volume);

        nm_buf_clear(&buffer);
        nm_value_to_json(all->v[i], &buffer);
        if (nm_is_uuid(all->k[i]) &&
            nm_json_decode(&nm_saved_host_volume_schema, saved, (char *)buffer.p,
                           buffer.n, NM_JSON_FULL, arena, NM_UNREAD) == 0)
            record_write(client->db,
                         nm_arena_printf(arena, "%s" RECORD_SUFFIX, all->k[i]),
                         RECORD_MSGPACK, &nm_saved_host_volume_schema, saved);
    }
    statedb_put(client->db, VOLUMES_FOLDER, NULL, 0);
}

struct volumes_loader {
    struct client *client;
    struct nm_arena *arena;
    nomad_strings remote;
};

static void host_volume_load(const char *name, void *arg)
{
    struct volumes_loader *loader = arg;
    struct client *client = loader->client;
    const char *id =
        nm_arena_strn(loader->arena, name, strlen(name) - strlen(RECORD_SUFFIX));
    _cleanup_unref_ struct nm_saved_host_volume *saved =
        record_read(client->db, name, RECORD_MSGPACK, &nm_saved_host_volume_schema);
    struct client_volume *volume;

    if (!saved || !nm_is_uuid(id))
        return;
    if (!nm_map_count(client->volumes)) {
        host_volumes_prepare_folder(client, loader->arena, NULL, NULL);
        loader->remote = nm_remote_mounts_list(loader->arena);
    }
    volume = volume_new(id, saved->name, saved->path, saved->read_only, saved->made);
    volume_set_namespace(volume, saved->namespace);
    volume->bytes = saved->bytes;
    host_volumes_put(client, volume, &loader->remote);
    host_volume_load_request(client, volume, saved->request);
}

/* Loads the saved volumes, once. */
static void host_volumes_load(struct client *client)
{
    struct volumes_loader loader = { .client = client };

    if (client->volumes)
        return;
    client->volumes = nm_map_new();
    loader.arena = nm_arena_new();
    host_volumes_split_record(client);
    statedb_list(client->db, RECORD_SUFFIX, host_volume_load, &loader);
    nm_arena_free(loader.arena);
}

void host_volumes_done(struct client *client)
{
    for (struct nm_map_iter iter = { 0 };
         client->volumes && nm_map_next(client->volumes, &iter);)
        volume_free(iter.val);
    nm_map_free(client->volumes);
    guarded_paths_done(client);
}

const struct nm_client_host_volume_config *host_volumes_find(struct client *client,
                                                             const char *name)
{
    const nm_list *l = client->o.host_volumes;

    for (uint32_t i = 0; l && i < l->n; i++)
        if (nm_streq(NM_AT(nm_client_host_volume_config, *l, i)->name, name))
            return NM_AT(nm_client_host_volume_config, *l, i);
    host_volumes_load(client);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->volumes, &iter);) {
        const struct client_volume *volume = iter.val;

        if (nm_streq(volume->v.name, name) && !volume->lost)
            return &volume->v;
    }
    return NULL;
}

bool host_volume_is_being_deleted(const struct client *client,
                                  const struct nm_client_host_volume_config *config)
{
    const struct client_volume *volume =
        client->volumes ? nm_map_get(client->volumes, nm_s(config->id)) : NULL;

    return volume && volume->deletions;
}

bool host_volume_allows_namespace(const struct client *client,
                                  const struct nm_client_host_volume_config *config,
                                  const char *namespace)
{
    const struct client_volume *volume =
        client->volumes ? nm_map_get(client->volumes, nm_s(config->id)) : NULL;

    return !volume || nm_empty(volume->namespace) ||
           nm_streq(volume->namespace, namespace);
}

void host_volumes_add_to_node(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    host_volumes_load(client);
    fp_attr(node, "plugins.host_volume.mkdir.version", MKDIR_VERSION);
    for (uint32_t i = 0; i < client->volume_plugins.n; i++)
        fp_attr(node,
                nm_arena_printf(arena, "plugins.host_volume.%s.version",
                                client->volume_plugins.k[i]),
                client->volume_plugins.v[i]);
    for (uint32_t i = 0; i < client->unusable_volume_plugins.n; i++)
        fp_attr(node,
                nm_arena_printf(arena, "plugins.host_volume.%s.missing",
                                client->unusable_volume_plugins.k[i]),
                client->unusable_volume_plugins.v[i]);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->volumes, &iter);) {
        const struct client_volume *volume = iter.val;
        struct nm_client_host_volume_config *to;

        if (volume->lost || nm_dict_get(&node->host_volumes, volume->v.name))
            continue;
        to = NM_NEW(arena, nm_client_host_volume_config);
        to->id = nm_arena_str(arena, volume->v.id);
        to->name = nm_arena_str(arena, volume->v.name);
        to->path = nm_arena_str(arena, volume->v.path);
        to->read_only = volume->v.read_only;
        nm_dict_put(arena, &node->host_volumes, to->name, to);
    }
}

/* Checks the folders of the host volumes when the agent starts. Otherwise an error would
 * appear only when the first task uses the volume. */
int client_check_volumes(const nm_list *volumes, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings hung = client_list_hung_volumes(volumes, arena);
    struct stat st;

    for (uint32_t i = 0; volumes && i < volumes->n; i++) {
        const struct nm_client_host_volume_config *config =
            NM_AT(nm_client_host_volume_config, *volumes, i);

        if (nm_strings_has(&hung, nm_s(config->path)))
            continue;
        /* The launcher may be allowed to mount a path that the agent cannot reach. */
        if (stat(config->path, &st) < 0 && errno != EACCES)
            return nm_fail(reterr, -errno,
                           "client.host_volume \"%s\": its path '%s' cannot be used: %s",
                           config->name, config->path, nm_code_text(-errno));
    }
    return 0;
}

/* ---- requests of the servers ------------------------------------------------------- */

static void host_volume_on_saved(int code, void *arg)
{
    struct host_volumes_work *work = arg;

    (void)code; /* The change has happened, and a failed write is repeated. */
    rpc_reply(work->call);
    work_end(work);
}

/* Answers when the saved volumes are on the disk, because the servers then rely on them.
 */
static void host_volume_reply(struct client *client, struct rpc_call *call,
                              const char *path, int64_t bytes)
{
    const struct nm_client_host_volume_request *rq = call->req;
    struct nm_client_host_volume_response *rs = call->resp;

    rs->id = rq->id;
    rs->name = rq->name;
    rs->host_path = nm_arena_str(call->arena, nm_s(path));
    rs->capacity_bytes = bytes;
    statedb_sync(client->db, host_volume_on_saved, work_new(client, call, ""));
}

static void host_volume_add(struct client *client, struct rpc_call *call,
                            const char *path, int64_t bytes, bool made, bool program)
{
    const struct nm_client_host_volume_request *rq = call->req;
    struct client_volume *volume =
        volume_new(rq->id, rq->name, path, rq->read_only, made);
    nomad_strings remote = nm_remote_mounts_list(call->arena);

    host_volumes_load(client);
    volume_set_namespace(volume, rq->namespace);
    volume->bytes = bytes;
    volume->rq = program ? NM_COPY(NULL, nm_client_host_volume_request, rq) : NULL;
    /* The client has just reached a folder that is only registered. */
    host_volumes_put(client, volume, made ? &remote : NULL);
    host_volume_save(client, volume);
    node_schedule_register(client);
    log_info(CLIENT_LOG, "a host volume was added", "volume", rq->name, "path", path,
             NULL);
    host_volume_reply(client, call, path, bytes);
}

/* Returns an allocation whose tasks can still use the volume, or NULL. If
 * `stopped_in` is not NULL, only stopped allocations of this namespace count. */
static const struct alloc_runner *host_volume_find_user(const struct client *client,
                                                        const char *name,
                                                        const char *stopped_in)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->phase >= ALLOC_DEAD || !alloc->tg)
            continue;
        if (stopped_in && (!(alloc->forgotten || alloc_is_stopped_by_servers(alloc)) ||
                           !nm_streq(alloc->alloc->namespace, stopped_in)))
            continue;
        for (uint32_t k = 0; k < alloc->tg->volumes.n; k++) {
            const struct nm_volume_request *request = alloc->tg->volumes.v[k];

            if (!nm_streq(request->type, "csi") &&
                nm_streq(host_volume_source_name(alloc->alloc, request, arena), name))
                return alloc;
        }
    }
    return NULL;
}

/* Answers the call and returns false if it would open a registered folder for writing,
 * but could not register this folder. */
static bool host_volume_check_update(struct client *client,
                                     const struct client_volume *volume,
                                     struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;

    if (volume->made || rq->read_only || !volume->v.read_only ||
        (call->method->id == RPC_client_host_volume_register &&
         client_allows_node_files(client, nm_s(rq->namespace))))
        return true;
    call_refuse(call, 403,
                "the folder of the volume \"%s\" is registered as read-only: to change "
                "this, use 'nomad volume register' in a namespace of the client's option "
                "\"node_files.namespaces\"",
                rq->name);
    return false;
}

/* Servers that have lost a volume can register it in another namespace. */
static void host_volume_update(struct client *client, struct client_volume *volume,
                               struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;

    if (nm_streq(volume->namespace, rq->namespace) &&
        volume->v.read_only == rq->read_only)
        return;
    volume_set_namespace(volume, rq->namespace);
    volume->v.read_only = rq->read_only;
    guarded_paths_set_writable(client, volume->v.id, !rq->read_only);
    host_volume_save(client, volume);
    node_schedule_register(client);
}

/* Returns true if the request is valid and the volume does not exist yet. Otherwise
 * answers the call and returns false. */
static bool host_volume_check_new(struct client *client, struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    struct client_volume *volume;
    const struct nm_client_host_volume_config *other;
    const struct alloc_runner *user;

    host_volumes_load(client);
    if (!nm_is_uuid(rq->id) || nm_empty(rq->name)) {
        call_refuse(call, 400, "a host volume needs an ID and a name");
        return false;
    }
    volume = nm_map_get(client->volumes, rq->id);
    if (volume && nm_streq(volume->v.name, rq->name)) {
        if (host_volume_check_update(client, volume, call)) {
            host_volume_update(client, volume, call);
            host_volume_reply(client, call, volume->v.path, volume->bytes);
        }
        return false;
    }
    other = host_volumes_find(client, rq->name);
    /* Its poststop task can belong to a deleted namespace of the same name. */
    user = host_volume_find_user(client, rq->name, rq->namespace);
    if (other)
        call_refuse(call, 500, "this node already has a host volume \"%s\"", rq->name);
    else if (user)
        call_refuse(call, 500,
                    "the stopping allocation %s could mount the new volume \"%s\": try "
                    "again when its tasks have ended, or choose another name",
                    user->id, rq->name);
    return !other && !user;
}

static void host_volume_on_folder_created(const struct launcher_answer *answer, void *arg)
{
    struct host_volumes_work *work = arg;

    if (answer->code < 0)
        call_refuse(work->call, 500, "cannot create the folder of the volume: %s",
                    answer->error);
    else
        host_volume_add(work->client, work->call, work->path, 0, true, false);
    work_end(work);
}

/* Returns "uid:gid" from the parameters, or NULL for root. */
static const char *host_volume_owner(struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    const char *uid = nm_map_value(&rq->parameters, "uid");
    const char *gid = nm_map_value(&rq->parameters, "gid");

    if (nm_empty(uid) && nm_empty(gid))
        return NULL;
    return nm_arena_printf(call->arena, "%s:%s", nm_empty(uid) ? "0" : uid,
                           nm_empty(gid) ? "0" : gid);
}

static bool text_is_id(const char *text)
{
    uint64_t u;

    return nm_empty(text) || (nm_parse_u64(text, &u) == 0 && u < UINT32_MAX);
}

/* Handles the result of the plugin program's "create". `path` is the path of the new
 * volume. */
static void host_volume_on_program_created(const struct nm_error *error, const char *path,
                                           int64_t bytes, void *arg)
{
    struct host_volumes_work *work = arg;

    if (error) {
        call_refuse(work->call, 500, "%s", error->what);
    } else {
        host_volumes_prepare_folder(work->client, work->call->arena, NULL, NULL);
        host_volume_add(work->client, work->call, path, bytes, true, true);
    }
    work_end(work);
}

static void host_volume_on_recreated(const struct nm_error *error, const char *path,
                                     int64_t bytes, void *arg)
{
    struct host_volumes_work *work = arg;
    struct client_volume *volume =
        work->client->volumes ? nm_map_get(work->client->volumes, work->path) : NULL;

    (void)bytes;
    if (volume && (error || !nm_streq(path, volume->v.path))) {
        log_error(CLIENT_LOG, "a host volume no longer exists", "volume", volume->v.name,
                  "reason", error ? error->what : "its plugin now returns another path",
                  NULL);
        volume->lost = true;
        node_schedule_register(work->client);
    }
    work_end(work);
}

/* Returns the part of `path` that begins with the volume's ID, or NULL if "mkdir" creates
 * no such path. */
static const char *host_volume_find_own_path(const char *path, const char *id,
                                             struct nm_arena *arena)
{
    const char *own = nm_arena_printf(
        arena, "/%s%s", id, nm_has_suffix(path, INNER_FOLDER) ? INNER_FOLDER : "");

    return nm_has_suffix(path, own) ? path + strlen(path) - strlen(own) + 1 : NULL;
}

/* Returns the path of a new volume, relative to the folder of all volumes. If the client
 * has lost its record of the volume, the servers know where the data is. */
static const char *host_volume_choose_path(const struct client *client,
                                           struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    const char *known =
        host_volume_find_own_path(nm_s(rq->host_path), rq->id, call->arena);

    if (known)
        return known;
    return nm_arena_printf(call->arena, "%s%s", rq->id,
                           client_is_hardened(client) ? INNER_FOLDER : "");
}

static void host_volume_on_parent_prepared(const struct launcher_answer *answer,
                                           void *arg)
{
    struct host_volumes_work *work = arg;
    struct client *client = work->client;

    if (answer->code < 0)
        host_volume_on_folder_created(answer, work);
    else
        launcher_mkdir(client->launcher, work->path + strlen(client->o.alloc_dir) + 1,
                       work->mode, host_volume_owner(work->call),
                       host_volume_on_folder_created, work);
}

static void host_volume_create_folder(struct client *client, struct rpc_call *call,
                                      unsigned bits)
{
    struct nm_arena *arena = call->arena;
    const char *own = host_volume_choose_path(client, call), *path;
    struct nm_error error = { 0 };

    if (nm_empty(client->o.host_volumes_dir)) {
        struct host_volumes_work *work = work_new(
            client, call,
            nm_arena_printf(arena, "%s/%s/%s", client->o.alloc_dir, VOLUMES_FOLDER, own));

        work->mode = bits;
        host_volumes_prepare_folder(client, arena, host_volume_on_parent_prepared, work);
        return;
    }
    path = nm_arena_printf(arena, "%s/%s", client->o.host_volumes_dir, own);
    if (net_make_dir(client->o.host_volumes_dir, MODE_PARENT, &error) < 0)
        call_refuse(call, 500, "cannot create the folder of the volume: %s", error.what);
    else
        launcher_create_volume(client->launcher, client->o.host_volumes_dir, own, bits,
                               host_volume_owner(call), host_volume_on_folder_created,
                               work_new(client, call, path));
}

void serve_host_volume_create(struct rpc_call *call, void *arg)
{
    const struct nm_client_host_volume_request *rq = call->req;
    const char *mode = nm_map_value(&rq->parameters, "mode");
    unsigned bits = MODE_DEFAULT;
    struct client *client = arg;
    bool folder = nm_streq(rq->plugin_id, "mkdir");
    char *end;

    host_volumes_load(client);
    if (!folder && !nm_map_value(&client->volume_plugins, rq->plugin_id)) {
        call_refuse(call, 500, "no such plugin: \"%s\"", nm_s(rq->plugin_id));
        return;
    }
    if (!folder) { /* for an existing volume, "create" updates it */
        const struct client_volume *volume = nm_map_get(client->volumes, rq->id);

        if (volume && !volume->made)
            call_refuse(call, 400,
                        "no plugin has created the volume \"%s\": update it with 'nomad "
                        "volume register'",
                        rq->name);
        else if (volume || host_volume_check_new(client, call))
            volume_plugin_run(client, "create", rq, host_volume_on_program_created,
                              work_new(client, call, ""));
        return;
    }
    if (!nm_empty(mode)) {
        bits = (unsigned)strtoul(mode, &end, 8);
        if (*end || bits > 07777) {
            call_refuse(call, 500, "invalid value for \"mode\" (must be octal): \"%s\"",
                        mode);
            return;
        }
    }
    if (!text_is_id(nm_map_value(&rq->parameters, "uid")) ||
        !text_is_id(nm_map_value(&rq->parameters, "gid"))) {
        call_refuse(call, 500, "invalid value for \"uid\" or \"gid\" (must be a number)");
        return;
    }
    if (host_volume_check_new(client, call))
        host_volume_create_folder(client, call, bits);
}

/* The launcher may be allowed to mount a path that the agent cannot reach. */
static bool path_may_be_folder(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? S_ISDIR(st.st_mode) : errno == EACCES;
}

/* Refuses a folder inside a writable volume, and returns false. A task can already have
 * mounted the outer volume, or have left a link there. */
static bool host_volume_check_outer(struct client *client, struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    const char *outer = guarded_paths_find_outer_volume(client, rq->host_path);

    if (!outer || client_allows_outer_volumes(client, nm_s(rq->namespace)))
        return true;
    call_refuse(call, 500,
                "host path \"%s\" is inside \"%s\", where "
                "tasks could replace it: choose another folder, or add the namespace to "
                "the client's option \"outer_volumes.namespaces\"",
                rq->host_path, outer);
    return false;
}

/* Adds an existing folder. If the request names a plugin, this plugin has created the
 * volume for an earlier client of the node, and remains responsible for it. */
static void host_volume_on_probed(bool has_answered, void *arg)
{
    struct host_volumes_work *work = arg;
    struct rpc_call *call = work->call;
    const struct nm_client_host_volume_request *rq = call->req;
    struct client *client = work->client;
    /* Only a returned volume names its plugin, which the node may not have found yet. */
    bool has_program = !nm_empty(rq->plugin_id) && !nm_streq(rq->plugin_id, "mkdir");
    bool is_made = nm_streq(rq->plugin_id, "mkdir") &&
                   host_volume_find_own_path(rq->host_path, rq->id, call->arena);

    if (client->stopping)
        call_refuse(call, 500, "the agent of the node is stopping: try again");
    else if (!has_answered)
        call_refuse(call, 500,
                    "the file system of host path \"%s\" does not answer: check its "
                    "server, and try again",
                    rq->host_path);
    else if (rq->host_path[0] != '/' || !path_may_be_folder(rq->host_path))
        call_refuse(call, 500, "host path \"%s\" is not a folder on this node",
                    rq->host_path);
    else if (host_volume_check_new(client, call) &&
             (is_made || has_program || host_volume_check_outer(client, call)))
        host_volume_add(client, call, rq->host_path, 0, is_made || has_program,
                        has_program);
    work_end(work);
}

/* Returns true if the namespace has not chosen the path with this request. */
static bool host_volume_is_known(struct client *client,
                                 const struct nm_client_host_volume_request *request)
{
    const struct client_volume *volume;

    host_volumes_load(client);
    volume = nm_map_get(client->volumes, nm_s(request->id));
    if (request->is_returned || !volume)
        return request->is_returned;
    return nm_streq(volume->v.path, request->host_path) &&
           (nm_empty(volume->namespace) ||
            nm_streq(volume->namespace, request->namespace));
}

static void host_volume_describe(struct client *client, struct rpc_call *call)
{
    const struct nm_client_host_volume_request *request = call->req;
    struct nm_client_host_volume_response *response = call->resp;
    const struct client_volume *volume;
    int64_t bytes;

    host_volumes_load(client);
    volume = nm_map_get(client->volumes, nm_s(request->id));
    bytes = volume ? volume->bytes : 0;
    if (volume && volume->rq) {
        response->plugin_id = nm_arena_str(call->arena, volume->rq->plugin_id);
        if (bytes <= 0) /* The plugin reports no size. */
            bytes = NM_MAX(volume->rq->capacity_min, volume->rq->capacity_max);
    }
    host_volume_reply(client, call, volume ? volume->v.path : "", bytes);
}

void serve_host_volume_register(struct rpc_call *call, void *arg)
{
    const struct nm_client_host_volume_request *rq = call->req;

    if (rq->only_describes) {
        host_volume_describe(arg, call);
        return;
    }
    if (!client_allows_node_files(arg, nm_s(rq->namespace)) &&
        !host_volume_is_known(arg, rq)) {
        call_refuse(call, 403,
                    "the namespace \"%s\" cannot register a folder of this node, which "
                    "could belong to others: use 'nomad volume create', or add the "
                    "namespace to the client's option \"node_files.namespaces\"",
                    nm_s(rq->namespace));
        return;
    }
    path_probe_start(arg, rq->host_path, host_volume_on_probed, work_new(arg, call, ""));
}

static void host_volume_remove(struct client *client, struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;

    guarded_paths_remove(client, rq->id);
    volume_free(nm_map_del(client->volumes, rq->id));
    statedb_put(client->db, nm_arena_printf(call->arena, "%s" RECORD_SUFFIX, rq->id),
                NULL, 0);
    node_schedule_register(client);
    log_info(CLIENT_LOG, "a host volume was removed", "volume", rq->name, NULL);
    host_volume_reply(client, call, "", 0);
}

static void host_volume_fail_deletion(struct host_volumes_work *work, const char *reason)
{
    const struct nm_client_host_volume_request *request = work->call->req;
    struct client_volume *volume = nm_map_get(work->client->volumes, request->id);

    if (volume && volume->deletions)
        volume->deletions--;
    call_refuse(work->call, 500, "%s", reason);
}

static void host_volume_on_folder_removed(const struct launcher_answer *answer, void *arg)
{
    struct host_volumes_work *work = arg;

    if (answer->code < 0)
        host_volume_fail_deletion(
            work,
            nm_arena_printf(work->call->arena,
                            "cannot remove the folder of the volume: %s", answer->error));
    else
        host_volume_remove(work->client, work->call);
    work_end(work);
}

static void host_volume_on_program_deleted(const struct nm_error *error, const char *path,
                                           int64_t bytes, void *arg)
{
    struct host_volumes_work *work = arg;

    (void)path;
    (void)bytes;
    if (error)
        host_volume_fail_deletion(work, error->what);
    else
        host_volume_remove(work->client, work->call);
    work_end(work);
}

/* Returns the folder that the deletion of the volume removes. */
static const char *host_volume_get_top(const struct client_volume *volume,
                                       struct nm_arena *arena)
{
    const char *path = volume->v.path;
    const char *own =
        volume->rq ? NULL : host_volume_find_own_path(path, volume->v.id, arena);

    return own ? nm_arena_strn(arena, path, (size_t)(own - path) + strlen(volume->v.id))
               : path;
}

static void host_volume_remove_folder(struct client *client, struct rpc_call *call,
                                      const struct client_volume *volume)
{
    const char *own = nm_arena_printf(call->arena, "%s/%s", VOLUMES_FOLDER, volume->v.id);
    /* Use the saved path, because host_volumes_dir may have changed since. */
    const char *top = host_volume_get_top(volume, call->arena);
    const char *name = strrchr(top, '/') + 1;
    const char *parent = nm_arena_strn(call->arena, top, (size_t)(name - top));

    if (nm_streq(top, nm_arena_printf(call->arena, "%s/%s", client->o.alloc_dir, own)))
        launcher_remove(client->launcher, own, host_volume_on_folder_removed,
                        work_new(client, call, ""));
    else
        launcher_remove_volume(client->launcher, parent, name,
                               host_volume_on_folder_removed, work_new(client, call, ""));
}

static void host_volume_delete(struct client *client, struct rpc_call *call)
{
    const struct nm_client_host_volume_request *rq = call->req;
    struct client_volume *volume;

    host_volumes_load(client);
    volume = nm_map_get(client->volumes, rq->id);
    if (!volume) {
        host_volume_reply(client, call, "", 0);
    } else if (volume->rq &&
               !nm_map_value(&client->volume_plugins, volume->rq->plugin_id)) {
        call_refuse(call, 500, "no such plugin: \"%s\"", volume->rq->plugin_id);
    } else if (volume->rq) {
        volume->rq->host_path = nm_arena_str(nm_arena_of(volume->rq), volume->v.path);
        volume->deletions++;
        volume_plugin_run(client, "delete", volume->rq, host_volume_on_program_deleted,
                          work_new(client, call, ""));
    } else if (volume->made) {
        volume->deletions++;
        host_volume_remove_folder(client, call, volume);
    } else {
        host_volume_remove(client, call);
    }
}

const char *host_volume_source_name(const struct nm_alloc *alloc,
                                    const struct nm_volume_request *request,
                                    struct nm_arena *arena)
{
    const char *index = strrchr(alloc->name, '[');

    return request->per_alloc && index
               ? nm_arena_printf(arena, "%s%s", request->source, index)
               : request->source;
}

/* A request that waits for purged allocations, whose volumes the servers do not know. */
struct host_volumes_deletion {
    struct client *client;
    struct rpc_call *call;
    struct change_wait change;
    struct nm_timer deadline;
    bool is_overdue;
};

/* Returns a user of another volume whose files the deletion would remove, or NULL. */
static const struct alloc_runner *host_volume_find_alias_user(struct client *client,
                                                              const char *id)
{
    _cleanup_(nm_map_freep) struct nm_map *checked = nm_map_new();
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct client_volume *volume;

    host_volumes_load(client);
    volume = nm_map_get(client->volumes, nm_s(id));
    if (!volume || !(volume->rq || volume->made) || nm_empty(volume->v.path))
        return NULL;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->phase >= ALLOC_DEAD || !alloc->tg)
            continue;
        for (uint32_t i = 0; i < alloc->tg->volumes.n; i++) {
            const struct nm_volume_request *request = alloc->tg->volumes.v[i];
            const char *name = host_volume_source_name(alloc->alloc, request, arena);
            const struct nm_client_host_volume_config *other;
            const struct client_volume *dynamic;

            if (nm_streq(request->type, "csi") || nm_map_put(checked, name, client))
                continue;
            other = host_volumes_find(client, name);
            dynamic = other ? nm_map_get(client->volumes, nm_s(other->id)) : NULL;
            /* Only the operator chooses a path. A created folder is no second name. */
            if (other && !(dynamic && dynamic->made) &&
                path_leads_through(other->path, host_volume_get_top(volume, arena)))
                return alloc;
        }
    }
    return NULL;
}

static void deletion_continue(void *arg)
{
    struct host_volumes_deletion *deletion = arg;
    struct client *client = deletion->client;
    const struct nm_client_host_volume_request *request = deletion->call->req;
    const struct alloc_runner *user = host_volume_find_user(client, request->name, NULL);

    if (!user)
        user = host_volume_find_alias_user(client, request->id);
    if (client->stopping) {
        call_refuse(deletion->call, 500, "the agent of the node is stopping: try again");
    } else if (!user) {
        host_volume_delete(client, deletion->call);
    } else if (deletion->is_overdue) {
        call_refuse(
            deletion->call, 500,
            "volume %s in use by allocation %s: try again when its tasks have ended",
            request->id, user->id);
    } else {
        change_wait(client, &deletion->change, deletion_continue, deletion);
        return;
    }
    change_wait_cancel(&deletion->change);
    env_timer_cancel(client->env, &deletion->deadline);
    free(deletion);
    client_unref(client);
}

static void deletion_on_deadline(void *arg)
{
    struct host_volumes_deletion *deletion = arg;

    deletion->is_overdue = true;
    deletion_continue(deletion);
}

void serve_host_volume_delete(struct rpc_call *call, void *arg)
{
    struct host_volumes_deletion *deletion = nm_alloc(sizeof *deletion);
    struct client *client = arg;

    *deletion = (struct host_volumes_deletion){ .client = client, .call = call };
    client_ref(client);
    env_timer(client->env, &deletion->deadline, DELETION_WAIT_NS, deletion_on_deadline,
              deletion);
    deletion_continue(deletion);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the data of a predecessor on another node, if the group has
 * ephemeral_disk { migrate = true }:
 *
 *   1. Alloc.GetAlloc waits until the predecessor has ended.
 *   2. Node.GetNode returns the address of its agent.
 *   3. The data is downloaded from there as a tar, into the folder <id>.download. That
 *      folder is outside a disk with a size limit, which may have no space for both the
 *      tar and its contents. The download has a limit of its own instead.
 *   4. nomad-unpack, which has only the rights of the agent, unpacks it into <id>/.disk.
 *   5. The launcher sets the owners and modes that nomad-unpack has listed.
 *   6. The launcher moves alloc/data and the local folder of each task to their places.
 *      For a disk with a size limit, it syncs the file system before and after the move.
 *
 * Tasks therefore never see a folder with a part of its data. After a network error, all
 * steps are repeated a few times. alloc_migrate.c decides what follows a failure. */
#include <unistd.h>

#include "client/allocation/allocation.h"
#include "client/allocation/download.h"
#include "client/node/node.h"
#include "client/state/server_read.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"

#define BLOCK_TIME (1 * NM_MINUTE)
#define SERVERS_RETRY_NS NM_SECOND
#define DOWNLOAD_RETRY_NS NM_SECOND /* doubles with each retry */
#define DOWNLOAD_RETRIES_MAX 6
#define BUSY_RETRY_STEP_MAX 3u
/* A node with an outdated identity gets a new one with a heartbeat. */
#define DENIALS_MAX 10
#define UNPACK_TIMEOUT_NS (2 * NM_HOUR)

struct alloc_disk {
    struct alloc_runner *alloc; /* own reference */
    struct nm_arena *arena;
    alloc_disk_cb *done;
    const char *source_id;
    bool source_has_started;
    bool source_can_run; /* its end was not awaited */
    struct change_wait contact_wait;
    struct server_read *call;
    struct nm_timer retry;
    uint64_t index;
    const struct nm_node *node; /* of the predecessor; NULL: not known yet */
    const char *token;          /* issued by the servers; the other node checks it */
    struct artifact_download *download;
    const char *download_dir, *unpack_dir; /* relative to alloc_dir */
    const char *archive;                   /* absolute path */
    size_t step;                           /* next row of disk_steps */
    size_t pending;                        /* unanswered requests of the current step */
    const char *failure;                   /* the first error, or NULL */
    bool can_retry;                        /* `failure` is an error of the network */
    unsigned retry_count, denial_count;
    bool cancelled;
    bool has_reported_wait;
};

static void disk_finish(struct alloc_disk *disk, const char *reason)
{
    struct alloc_runner *alloc = disk->alloc;
    enum disk_result result = DISK_UNSTARTED;

    if (!reason)
        result = DISK_FETCHED;
    else if (disk->cancelled)
        result = DISK_CANCELED;
    else if (disk->source_has_started || disk->source_can_run)
        result = DISK_FAILED;
    if (reason && disk->node && disk->source_has_started)
        reason = nm_arena_printf(disk->arena, "%s. The data is still on the node %s",
                                 reason, disk->node->name);
    if (!reason)
        log_info(CLIENT_LOG, "the data of the previous allocation was copied", "alloc_id",
                 alloc->id, "from", disk->source_id, NULL);
    alloc->disk = NULL;
    disk->done(alloc, result, reason);
    nm_arena_free(disk->arena);
    client_unref(alloc->client);
    alloc_runner_unref(alloc);
}

/* ---- download and unpack ----------------------------------------------------------- */
static void disk_start_step(struct alloc_disk *disk);
static void disk_wait_for_predecessor(void *arg);

/* Counts an answer of the current step. `failure` is NULL or the reason. */
static void disk_end_request(struct alloc_disk *disk, const char *failure)
{
    if (failure && !disk->failure)
        disk->failure = nm_arena_str(disk->arena, failure);
    if (--disk->pending == 0)
        disk_start_step(disk);
}

static void disk_on_answer(const struct launcher_answer *answer, void *arg)
{
    disk_end_request(arg, answer->code < 0 ? answer->error : NULL);
}

static void disk_on_removed(const struct launcher_answer *answer, void *arg)
{
    (void)answer; /* a folder that remains is removed with the allocation */
    disk_end_request(arg, NULL);
}

static void disk_remove_folders(struct alloc_disk *disk)
{
    disk->pending = 2;
    launcher_remove(disk->alloc->client->launcher, disk->download_dir, disk_on_removed,
                    disk);
    launcher_remove(disk->alloc->client->launcher, disk->unpack_dir, disk_on_removed,
                    disk);
}

static void disk_create_folders(struct alloc_disk *disk)
{
    struct launcher *launcher = disk->alloc->client->launcher;
    const char *agent = nm_arena_printf(disk->arena, "%u:%u", geteuid(), getegid());

    disk->pending = 2;
    launcher_mkdir(launcher, disk->download_dir, 0700, agent, disk_on_answer, disk);
    launcher_mkdir(launcher, disk->unpack_dir, 0700, agent, disk_on_answer, disk);
}

static void disk_on_downloaded(const struct nm_error *error, void *arg)
{
    struct alloc_disk *disk = arg;
    const char *failure = NULL;

    disk->download = NULL;
    disk->can_retry = error && (error->code == -EIO || error->code == -ETIMEDOUT ||
                                error->code == -EAGAIN);
    /* An agent that asks for patience gets it until its node is down. */
    if (error && error->code == -EAGAIN)
        disk->retry_count = NM_MIN(disk->retry_count, BUSY_RETRY_STEP_MAX);
    if (error && error->code == -EFBIG)
        failure = "the data is too large for the ephemeral disk";
    else if (error)
        failure = nm_arena_printf(disk->arena, "the download from %s has failed: %s",
                                  disk->node->http_addr, error->what);
    disk_end_request(disk, failure);
}

/* Returns the space that the tar can use. It can need twice the space of its files,
 * because it has headers, and its blocks are not aligned with those of the files. */
static int64_t disk_download_limit(const struct alloc_disk *disk)
{
    const struct nm_ephemeral_disk *spec = disk->alloc->tg->ephemeral_disk;

    if (!spec->enforce)
        return INT64_MAX;
    return 2 * (NM_MIN(spec->size_mb, INT64_MAX >> 21) << 20);
}

static void disk_download(struct alloc_disk *disk)
{
    const char *source = disk->source_id;
    const char *path = nm_arena_printf(
        disk->arena, "/v1/client/allocation/%s/snapshot?proof=%s", source,
        nm_migrate_proof(disk->arena, source, disk->alloc->client->node.secret));

    disk->download =
        download_start(disk->alloc->client, disk->node, path, disk->token, disk->archive,
                       disk_download_limit(disk), disk_on_downloaded, disk);
}

static void disk_on_unpacked(const struct launcher_answer *answer, void *arg)
{
    struct alloc_disk *disk = arg;

    if (answer->code < 0 || answer->status == 0)
        disk_on_answer(answer, disk);
    else
        disk_end_request(disk, nm_arena_printf(disk->arena, "cannot unpack: %.*s",
                                               (int)NM_MIN(answer->n, (size_t)512),
                                               nm_s(answer->data)));
}

static void disk_unpack(struct alloc_disk *disk)
{
    struct client *client = disk->alloc->client;
    const char *const argv[] = { client->o.unpack, disk->archive, "disk", "", "", NULL };
    struct launcher_run run = { .argv = argv,
                                .env = client_get_unpack_env(client),
                                .cwd = disk->unpack_dir,
                                .timeout_ns = UNPACK_TIMEOUT_NS };

    launcher_run(client->launcher, &run, disk_on_unpacked, disk);
}

static void disk_set_owners(struct alloc_disk *disk)
{
    launcher_set_owners(disk->alloc->client->launcher, disk->unpack_dir,
                        nm_arena_printf(disk->arena, "%s/tar.owners", disk->download_dir),
                        disk_on_answer, disk);
}

/* The tar would take the space that the image of the disk needs. */
static void disk_remove_download(struct alloc_disk *disk)
{
    launcher_remove(disk->alloc->client->launcher, disk->download_dir, disk_on_removed,
                    disk);
}

/* A disk with a size limit has no reserved space yet, so it loses accepted writes if the
 * node is full. The request to release its free space writes all data, and reports this.
 */
static void disk_sync(struct alloc_disk *disk)
{
    struct alloc_runner *alloc = disk->alloc;

    if (alloc->has_own_disk)
        launcher_reserve_disk(alloc->client->launcher, alloc->id, false, disk_on_answer,
                              disk);
    else
        disk_end_request(disk, NULL);
}

/* A folder is missing if its task is new. The target has files if an earlier run of the
 * agent has already moved the folder. */
static void disk_on_moved(const struct launcher_answer *answer, void *arg)
{
    if (answer->code == -ENOENT || answer->code == -ENOTEMPTY || answer->code == -EEXIST)
        disk_end_request(arg, NULL);
    else
        disk_on_answer(answer, arg);
}

static void disk_on_local_moved(const struct launcher_answer *answer, void *arg)
{
    struct task_runner *task = arg;

    if (answer->code == -ENOENT)
        task_report_new_folder(task);
    disk_on_moved(answer, task->alloc->disk);
}

static void disk_move_folder(struct alloc_disk *disk, const char *folder, launcher_cb *cb,
                             void *arg)
{
    _cleanup_free_ char *from = nm_asprintf("%s/%s", disk->unpack_dir, folder);
    _cleanup_free_ char *to = alloc_rel(disk->alloc, folder);

    launcher_rename(disk->alloc->client->launcher, from, to, cb, arg);
}

static void disk_move_folders(struct alloc_disk *disk)
{
    disk->pending = 1 + disk->alloc->tasks_n;
    disk_move_folder(disk, "alloc/data", disk_on_moved, disk);
    for (size_t i = 0; i < disk->alloc->tasks_n; i++) {
        struct task_runner *task = disk->alloc->tasks[i];

        disk_move_folder(disk, nm_arena_printf(disk->arena, "%s/local", task->task->name),
                         disk_on_local_moved, task);
    }
}

/* A step sends one request, unless it sets `pending`. The first step removes the files of
 * an earlier run of the agent. The last step also runs after a failure. */
static void (*const disk_steps[])(struct alloc_disk *disk) = {
    disk_remove_folders, disk_create_folders,  disk_download, disk_unpack,
    disk_set_owners,     disk_remove_download, disk_sync,     disk_move_folders,
    disk_sync,           disk_remove_folders,
};

/* Asks the servers again, because the other node can be down or have a new address. */
static void disk_retry_download(struct alloc_disk *disk)
{
    log_warn(CLIENT_LOG, "the download of a disk is retried", "alloc_id", disk->alloc->id,
             "reason", disk->failure, NULL);
    disk->failure = NULL;
    disk->can_retry = false;
    disk->step = disk->index = 0;
    env_timer(disk->alloc->client->env, &disk->retry,
              DOWNLOAD_RETRY_NS << disk->retry_count++, disk_wait_for_predecessor, disk);
}

static void disk_start_step(struct alloc_disk *disk)
{
    if (disk->cancelled && !disk->failure)
        disk->failure = "the allocation is being stopped";
    if (disk->step == NM_COUNT(disk_steps)) {
        if (disk->can_retry && !disk->cancelled &&
            disk->retry_count < DOWNLOAD_RETRIES_MAX)
            disk_retry_download(disk);
        else
            disk_finish(disk, disk->failure);
        return;
    }
    if (disk->failure)
        disk->step = NM_COUNT(disk_steps) - 1;
    disk->pending = 1;
    disk_steps[disk->step++](disk);
}

/* ---- find the predecessor's node --------------------------------------------------- */

/* Returns true, and starts again later, if the servers have not answered, or do not
 * accept the node for now. */
static bool disk_schedule_retry(struct alloc_disk *disk, const struct nm_error *error)
{
    if (error && rpc_error_reason(error) == RPC_WHY_DENIED &&
        disk->denial_count++ < DENIALS_MAX)
        (void)node_try_heartbeat(disk->alloc->client);
    else if (!error || !rpc_error_is_unanswered(error))
        return false;
    disk->index = 0;
    env_timer(disk->alloc->client->env, &disk->retry, SERVERS_RETRY_NS,
              disk_wait_for_predecessor, disk);
    return true;
}

static void disk_on_node_received(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_single_node_response *response = resp;
    struct alloc_disk *disk = arg;

    disk->call = NULL;
    if (disk_schedule_retry(disk, error))
        return;
    if (error || !response->node || nm_empty(response->node->http_addr) ||
        nm_state_is(response->node->status, NM_NODE_DOWN)) {
        disk_finish(
            disk,
            error ? error->what
                  : "the node of the previous allocation is down or no longer exists");
        return;
    }
    disk->node = NM_COPY(disk->arena, nm_node, response->node);
    disk->download_dir =
        nm_arena_printf(disk->arena, "%s" ALLOC_DOWNLOAD_SUFFIX, disk->alloc->id);
    disk->unpack_dir = nm_arena_printf(disk->arena, "%s/.disk", disk->alloc->id);
    disk->archive = nm_arena_printf(disk->arena, "%s/%s/tar",
                                    disk->alloc->client->o.alloc_dir, disk->download_dir);
    disk_start_step(disk);
}

/* The tasks do not start with an empty disk: if the node returns, the scheduler could
 * keep them, and stop the allocation that has the data. */
static void disk_report_disconnected_source(struct alloc_disk *disk)
{
    struct alloc_runner *alloc = disk->alloc;

    if (disk->has_reported_wait)
        return;
    disk->has_reported_wait = true;
    for (size_t i = 0; i < alloc->tasks_n && !alloc->detached; i++)
        task_runner_message(alloc->tasks[i], "Waiting for Disk",
                            "The node with the data is disconnected. The task waits "
                            "until that node returns or disconnect.lost_after has "
                            "passed, because ephemeral_disk sets migrate");
}

static void disk_on_alloc_received(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_single_alloc_response *response = resp;
    struct alloc_disk *disk = arg;
    struct nm_node_specific_request *request;

    disk->call = NULL;
    if (disk_schedule_retry(disk, error))
        return;
    if (error || !response->alloc) {
        disk_finish(disk, error ? error->what
                                : "the servers have deleted the previous allocation");
        return;
    }
    disk->index = response->meta.index;
    disk->source_has_started =
        response->has_started || jobspec_alloc_has_started(response->alloc);
    if (!disk->alloc->tg->ephemeral_disk->migrate) {
        disk_finish(disk, ALLOC_DISK_IS_REMOTE);
        return;
    }
    if (nm_state_is(response->alloc->client_status, NM_ALLOC_UNKNOWN))
        disk_report_disconnected_source(disk);
    if (nm_state_is(response->alloc->client_status, NM_ALLOC_LOST)) {
        disk_finish(disk, "the node of the previous allocation is lost");
        return;
    }
    if (!nm_state_is(response->alloc->client_status, NM_ALLOC_COMPLETE) &&
        !nm_state_is(response->alloc->client_status, NM_ALLOC_FAILED)) {
        /* A predecessor that has reconnected can run for ever. */
        disk->source_can_run = disk->alloc->ending;
        if (disk->source_can_run)
            disk_finish(disk, "the previous allocation has not ended");
        else
            disk_wait_for_predecessor(disk);
        return;
    }
    if (nm_streq(response->alloc->node_id, disk->alloc->client->node.id)) {
        disk_finish(disk, "this node has already deleted the previous allocation");
        return;
    }
    request = NM_MAKE(nm_node_specific_request);
    request->node_id = nm_arena_str(nm_arena_of(request), response->alloc->node_id);
    node_query(disk->alloc->client, &request->opt);
    disk->call =
        server_read_start(disk->alloc->client, disk->alloc->alloc->namespace,
                          RPC_node_get_node, request, disk_on_node_received, disk);
    nm_unref(request);
}

static void disk_wait_for_predecessor(void *arg)
{
    struct alloc_disk *disk = arg;
    struct nm_alloc_specific_request *request = NM_MAKE(nm_alloc_specific_request);

    request->alloc_id = nm_arena_str(nm_arena_of(request), disk->source_id);
    node_query(disk->alloc->client, &request->opt);
    request->status_only = true;
    request->opt.min_query_index = disk->index;
    request->opt.max_query_time.ns = BLOCK_TIME;
    disk->call =
        server_read_start(disk->alloc->client, disk->alloc->alloc->namespace,
                          RPC_alloc_get_alloc, request, disk_on_alloc_received, disk);
    nm_unref(request);
}

/* Waits for the servers' list of allocations, which contains the token. After a restart,
 * the agent continues its allocations before it has received this list. */
static void disk_wait_for_token(void *arg)
{
    struct alloc_disk *disk = arg;
    struct client *client = disk->alloc->client;

    if (!client->synced.contacted) {
        change_wait(client, &disk->contact_wait, disk_wait_for_token, disk);
        return;
    }
    disk->token =
        nm_arena_str(disk->arena, watch_get_disk_token(client, disk->alloc->disk_position
                                                                   ? disk->source_id
                                                                   : disk->alloc->id));
    disk_wait_for_predecessor(disk);
}

void alloc_disk_fetch(struct alloc_runner *alloc, alloc_disk_cb *done)
{
    struct nm_arena *arena = nm_arena_new();
    struct alloc_disk *disk = NM_GET(arena, struct alloc_disk);

    disk->alloc = alloc_runner_ref(alloc);
    disk->arena = arena;
    disk->done = done;
    disk->source_id = nm_arena_str(
        arena, jobspec_alloc_disk_source(alloc->alloc, alloc->disk_position));
    client_ref(alloc->client);
    alloc->disk = disk;
    disk_wait_for_token(disk);
}

void alloc_disk_cancel(struct alloc_runner *alloc)
{
    struct alloc_disk *disk = alloc->disk;

    if (!disk || disk->cancelled)
        return;
    disk->cancelled = true;
    if (disk->download)
        download_cancel(disk->download); /* disk_on_downloaded does the remaining work */
    if (!disk->call && !disk->contact_wait.waiting && !disk->retry.armed)
        return;
    env_timer_cancel(alloc->client->env, &disk->retry);
    if (disk->call)
        server_read_cancel(nm_take(&disk->call));
    change_wait_cancel(&disk->contact_wait);
    disk_finish(disk, "the allocation is being stopped");
}

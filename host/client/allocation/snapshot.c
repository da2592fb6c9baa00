/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the data of an allocation as a tar, for the node that runs its replacement:
 * alloc/data and the local folder of each task. Names are relative to the allocation's
 * folder.
 *
 * A worker thread creates the tar in batches, and only one batch is in memory. Files may
 * change meanwhile: their content is cut or filled with zeros to the size in the header.
 * The first error ends the tar with an entry NOMAD-<id>-ERROR.log, as in Nomad, because a
 * tar that was partly sent cannot be withdrawn.
 *
 * The header of a file with holes lists its extents, and only these are sent. libarchive
 * cannot do this work: its writer must be given the zeros of each hole.
 *
 * Nomad's clients skip hard links, and limit the number of extents. So the tar has a copy
 * of a file for each of its names, and the zeros of holes that do not fit into the list.
 * A job could multiply its data in both ways. Each file can therefore grow by the factor
 * GROWTH_MAX, and all further bytes count as surplus, which has one limit for the disk.
 * The result does not depend on the order of the files. */
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/tar.h"
#include "client/allocation/allocation.h"
#include "client/node/node.h"
#include "client/state/alloc_files.h"

#define BLOCK 512
#define PIECE (128 * BLOCK)
#define DEPTH_MAX 128
#define EXTENTS_PER_PIECE 8
/* A task decides how many entries its disk has, and some entries produce no output. */
#define BATCH_PIECES_MAX 256
#define BATCH_BYTES (256u << 10)
#define GROWTH_MAX 8
/* The surplus can exceed the size of the disk by this amount. Programs such as BusyBox
 * and Git have hundreds of names. */
#define SURPLUS_BASE_MB 1024

struct snapshot_level {
    DIR *dir;
    size_t name_n; /* length of the folder's own name in path */
};

/* The regular file that is being sent. */
struct snapshot_file {
    int fd; /* -1 between files */
    struct stat st;
    int64_t scanned;    /* The extents before this offset are known. */
    int64_t data_bytes; /* size of these extents, without the holes that were joined */
    /* Smaller holes are sent as zeros. The value grows if there are too many extents. */
    int64_t hole_min;
    size_t extent_count, sent_count;
    struct nm_tar_extent extents[NM_TAR_EXTENTS_MAX];
};

struct client_snapshot {
    struct client *client;
    struct alloc_runner *alloc; /* own reference */
    struct alloc_work work;
    client_snapshot_cb *done; /* NULL: the snapshot was freed during the work */
    void *arg;
    bool is_refused; /* The tar contains only an error. */

    /* During the work, only its thread uses the other members. */
    const struct alloc_folder *folder;
    int64_t now_ns;
    size_t root; /* index of the next top folder: 0 is alloc/data, then the tasks */
    struct snapshot_level level[DEPTH_MAX];
    size_t depth;
    char path[PATH_MAX]; /* relative path of the current entry */
    struct snapshot_file file;
    int64_t surplus_left;               /* in bytes */
    char requested_id[NM_UUID_LEN + 1]; /* `alloc` can be one of its predecessors. */
    bool finished;
    struct nm_error err; /* the first error */
    struct nm_buf out;
};

/* ---- holes ------------------------------------------------------------------------- */
static void file_append_extent(struct snapshot_file *file, struct nm_tar_extent extent)
{
    size_t count = file->extent_count;

    if (count && extent.start - file->extents[count - 1].end < file->hole_min)
        file->extents[count - 1].end = extent.end;
    else
        file->extents[file->extent_count++] = extent;
}

/* Joins the extents around the smallest holes, until the list has a free place. */
static void file_join_extents(struct snapshot_file *file)
{
    while (file->extent_count == NM_TAR_EXTENTS_MAX) {
        file->hole_min *= 2;
        file->extent_count = 0;
        for (size_t i = 0; i < NM_TAR_EXTENTS_MAX; i++)
            file_append_extent(file, file->extents[i]);
    }
}

/* Finds the next extent. If the file system cannot answer, the rest of the file counts as
 * data. Each call advances, even if a task changes the file. */
static void file_scan_extent(struct snapshot_file *file)
{
    int64_t size = file->st.st_size, start = lseek(file->fd, file->scanned, SEEK_DATA);
    int64_t end = size;

    if (start >= size || (start < 0 && errno == ENXIO)) {
        file->scanned = size;
        return;
    }
    if (start < file->scanned) {
        start = file->scanned;
    } else {
        end = lseek(file->fd, start, SEEK_HOLE);
        if (end < 0)
            end = errno == ENXIO ? start : size;
    }
    end = NM_MAX(end, start + 1);
    file->scanned = end + NM_MIN(-end & (BLOCK - 1), size - end);
    file->data_bytes += file->scanned - start;
    file_join_extents(file);
    file_append_extent(file,
                       (struct nm_tar_extent){ start - start % BLOCK, file->scanned });
}

/* ---- entries ----------------------------------------------------------------------- */
static void snapshot_set_error(struct client_snapshot *snapshot, int code)
{
    if (!snapshot->err.code)
        nm_fail(&snapshot->err, code, "%s: %s", snapshot->path, nm_code_text(code));
}

/* Opens the current entry. Returns a negative code if that fails. An entry that a task
 * has deleted is not an error. */
static int snapshot_open(struct client_snapshot *snapshot, int flags)
{
    struct nm_error error = { 0 };
    int fd = alloc_open_file(snapshot->folder, snapshot->path, flags | O_NOFOLLOW, "open",
                             &error);

    if (fd < 0 && nm_error_http(&error) != 404 && !snapshot->err.code)
        snapshot->err = error;
    return fd;
}

static void snapshot_open_folder(struct client_snapshot *snapshot, size_t name_n)
{
    DIR *dir;
    int fd;

    if (snapshot->depth == DEPTH_MAX) {
        snapshot_set_error(snapshot, -ELOOP);
        return;
    }
    fd = snapshot_open(snapshot, O_RDONLY | O_DIRECTORY);
    if (fd < 0)
        return;
    dir = fdopendir(fd);
    if (dir) {
        snapshot->level[snapshot->depth++] = (struct snapshot_level){ dir, name_n };
        return;
    }
    snapshot_set_error(snapshot, -errno);
    close(fd);
}

/* Counts the surplus of the current file, whose extents are known. If the limit is
 * exceeded, records the error, closes the file, and returns false. */
static bool snapshot_admit_file(struct client_snapshot *snapshot)
{
    struct snapshot_file *file = &snapshot->file;
    /* Each name of the file gets an equal share, so no list of inodes is needed. */
    int64_t share = file->data_bytes / NM_MAX((int64_t)file->st.st_nlink, 1);
    int64_t bytes = 0;

    for (size_t i = 0; i < file->extent_count; i++)
        bytes += file->extents[i].end - file->extents[i].start;
    if (bytes / GROWTH_MAX > share)
        snapshot->surplus_left -= bytes - GROWTH_MAX * share;
    if (snapshot->surplus_left >= 0)
        return true;
    nm_fail(&snapshot->err, -EFBIG,
            "copies for hard links and zeros of fragmented sparse files exceed the size "
            "of the ephemeral disk by more than %d MB, at %s",
            SURPLUS_BASE_MB, snapshot->path);
    nm_closep(&file->fd);
    file->fd = -1;
    return false;
}

static void snapshot_open_file(struct client_snapshot *snapshot, const struct stat *st)
{
    struct snapshot_file *file = &snapshot->file;

    file->fd = snapshot_open(snapshot, O_RDONLY);
    file->st = *st;
    file->hole_min = BLOCK;
    file->scanned = file->data_bytes = 0;
    file->extent_count = file->sent_count = 0;
    if (file->fd < 0 || st->st_blocks < st->st_size / S_BLKSIZE)
        return;
    file->scanned = file->data_bytes = st->st_size;
    file_append_extent(file, (struct nm_tar_extent){ 0, st->st_size });
    if (snapshot_admit_file(snapshot))
        nm_tar_put_header(&snapshot->out, snapshot->path, "", '0', st->st_size, st);
}

/* Finds some extents of a file with holes, and writes its header after the last one. */
static void snapshot_scan_piece(struct client_snapshot *snapshot)
{
    struct snapshot_file *file = &snapshot->file;

    for (int i = 0; i < EXTENTS_PER_PIECE && file->scanned < file->st.st_size; i++)
        file_scan_extent(file);
    if (file->scanned == file->st.st_size && snapshot_admit_file(snapshot))
        nm_tar_put_sparse_header(&snapshot->out, snapshot->path, file->extents,
                                 file->extent_count, &file->st);
}

/* Adds the file, folder or link at snapshot->path. */
static void snapshot_add_path(struct client_snapshot *snapshot)
{
    _cleanup_close_ int fd = snapshot_open(snapshot, O_PATH);
    char link[PATH_MAX] = "";
    struct stat st;

    if (fd < 0)
        return;
    if (fstat(fd, &st) < 0) {
        snapshot_set_error(snapshot, -errno);
        return;
    }
    if (S_ISLNK(st.st_mode)) {
        ssize_t n = readlinkat(fd, "", link, sizeof link - 1);

        link[NM_MAX(n, 0)] = 0;
        nm_tar_put_header(&snapshot->out, snapshot->path, link, '2', 0, &st);
    } else if (S_ISDIR(st.st_mode)) {
        nm_tar_put_header(&snapshot->out, snapshot->path, "", '5', 0, &st);
        snapshot_open_folder(snapshot, strlen(snapshot->path));
    } else if (S_ISREG(st.st_mode)) {
        snapshot_open_file(snapshot, &st);
    } /* sockets, pipes and devices are skipped */
}

/* Appends the next piece of an extent, and removes this piece from the extent. */
static void snapshot_read_extent(struct client_snapshot *snapshot,
                                 struct nm_tar_extent *extent)
{
    char piece[PIECE];
    size_t size = (size_t)NM_MIN((int64_t)sizeof piece, extent->end - extent->start);
    size_t filled = 0;
    ssize_t count = 1;

    while (filled < size && count > 0) {
        count = pread(snapshot->file.fd, piece + filled, size - filled,
                      extent->start + (off_t)filled);
        filled += (size_t)NM_MAX(count, 0);
    }
    if (count < 0)
        snapshot_set_error(snapshot, -errno);
    memset(piece + filled, 0, size - filled); /* the file became shorter */
    nm_buf_put(&snapshot->out, piece, size);
    extent->start += (int64_t)size;
}

static void snapshot_read_piece(struct client_snapshot *snapshot)
{
    struct snapshot_file *file = &snapshot->file;

    if (file->sent_count < file->extent_count) {
        struct nm_tar_extent *extent = &file->extents[file->sent_count];

        snapshot_read_extent(snapshot, extent);
        file->sent_count += extent->start == extent->end;
    }
    if (file->sent_count < file->extent_count)
        return;
    nm_tar_pad(&snapshot->out);
    nm_closep(&file->fd);
    file->fd = -1;
}

/* Continues with the next entry of the innermost folder, or with the next top folder. */
static void snapshot_next_entry(struct client_snapshot *snapshot)
{
    struct snapshot_level *level =
        snapshot->depth ? &snapshot->level[snapshot->depth - 1] : NULL;
    struct dirent *entry;

    errno = 0;
    entry = level ? readdir(level->dir) : NULL;
    if (entry) {
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))
            return;
        if (level->name_n + strlen(entry->d_name) + 2 > sizeof snapshot->path)
            snapshot_set_error(snapshot, -ENAMETOOLONG);
        else if (snprintf(snapshot->path + level->name_n,
                          sizeof snapshot->path - level->name_n, "/%s",
                          entry->d_name) > 0)
            snapshot_add_path(snapshot);
    } else if (level) {
        if (errno)
            snapshot_set_error(snapshot, -errno);
        closedir(level->dir);
        snapshot->depth--;
    } else if (snapshot->root <= snapshot->folder->task_names.n) {
        if (snapshot->root == 0)
            snprintf(snapshot->path, sizeof snapshot->path, "alloc/data");
        else
            snprintf(snapshot->path, sizeof snapshot->path, "%s/local",
                     snapshot->folder->task_names.v[snapshot->root - 1]);
        snapshot->root++;
        snapshot_add_path(snapshot);
    } else {
        snapshot->finished = true;
    }
}

static void snapshot_write_end(struct client_snapshot *snapshot)
{
    struct stat st = { .st_mode = 0666, .st_mtime = snapshot->now_ns / NM_SECOND };

    if (snapshot->err.code) {
        snprintf(snapshot->path, sizeof snapshot->path, "NOMAD-%s-ERROR.log",
                 snapshot->requested_id);
        nm_tar_put_header(&snapshot->out, snapshot->path, "", '0',
                          (int64_t)strlen(snapshot->err.what), &st);
        nm_buf_puts(&snapshot->out, snapshot->err.what);
        nm_tar_pad(&snapshot->out);
    }
    nm_tar_end(&snapshot->out);
}

bool client_snapshot_allowed(const struct client *client, const char *alloc_id,
                             const char *token)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *right = nm_migrate_token(arena, alloc_id, client->node.secret);
    size_t n = strlen(right);

    return n && strlen(token) == n && nm_equal_secret(right, token, n);
}

struct rpc_pending *client_snapshot_ask_servers(struct client *client,
                                                const char *alloc_id, const char *proof,
                                                rpc_local_cb *done, void *arg)
{
    _cleanup_unref_ struct nm_migration_check_request *request =
        NM_MAKE(nm_migration_check_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->alloc_id = nm_arena_str(arena, alloc_id);
    request->proof = nm_arena_str(arena, proof);
    node_query(client, &request->opt);
    request->opt.allow_stale = false;
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    return rpc_call(client->servers, RPC_alloc_check_migration, request, done, arg);
}

/* ---- public functions -------------------------------------------------------------- */
struct client_snapshot *client_snapshot_new(struct client *client, const char *alloc_id)
{
    struct alloc_runner *alloc = client_alloc(client, alloc_id);
    struct client_snapshot *snapshot;
    int64_t size_mb;

    if (alloc)
        alloc = alloc_find_data_holder(alloc);
    /* After a restart of the machine, the folder is empty until the mount exists. */
    if (!alloc || (alloc->has_own_disk && alloc->is_mounting))
        return NULL;
    snapshot = nm_alloc(sizeof *snapshot);
    snapshot->client = client;
    snapshot->alloc = alloc_runner_ref(alloc);
    snprintf(snapshot->requested_id, sizeof snapshot->requested_id, "%s", alloc_id);
    snapshot->file.fd = -1;
    size_mb = alloc->tg->ephemeral_disk ? alloc->tg->ephemeral_disk->size_mb : 0;
    size_mb = NM_MIN(NM_MAX(size_mb, 0), INT64_MAX >> 21);
    snapshot->surplus_left = (size_mb + SURPLUS_BASE_MB) << 20;
    if (alloc->lacks_own_disk)
        nm_fail(&snapshot->err, -EIO, "the disk of the allocation could not be mounted");
    else if (alloc_explain_missing_data(alloc))
        nm_fail(&snapshot->err, -EIO, "%s", alloc_explain_missing_data(alloc));
    snapshot->is_refused = snapshot->err.code < 0;
    client_ref(client);
    return snapshot;
}

static void snapshot_run(const struct alloc_folder *folder, void *arg)
{
    struct client_snapshot *snapshot = arg;

    snapshot->folder = folder;
    for (int i = 0;
         i < BATCH_PIECES_MAX && snapshot->out.n < BATCH_BYTES && !snapshot->finished;
         i++) {
        if (snapshot->file.fd < 0 && snapshot->err.code)
            snapshot->finished = true;
        else if (snapshot->file.fd < 0)
            snapshot_next_entry(snapshot);
        else if (snapshot->file.scanned < snapshot->file.st.st_size)
            snapshot_scan_piece(snapshot);
        else
            snapshot_read_piece(snapshot);
        if (snapshot->finished)
            snapshot_write_end(snapshot);
    }
}

static void snapshot_on_batch_done(void *arg)
{
    struct client_snapshot *snapshot = arg;

    if (!snapshot->done)
        client_snapshot_free(snapshot);
    /* An open file would follow the data into the folder of a running task. */
    else if (alloc_has_lost_folders(snapshot->alloc) && !snapshot->is_refused)
        snapshot->done(NULL, 0, true, snapshot->arg);
    else
        snapshot->done(snapshot->out.p, snapshot->out.n, snapshot->finished,
                       snapshot->arg);
}

void client_snapshot_read(struct client_snapshot *snapshot, client_snapshot_cb *done,
                          void *arg)
{
    if (snapshot->work.queue)
        return;
    nm_buf_clear(&snapshot->out);
    snapshot->done = done;
    snapshot->arg = arg;
    snapshot->now_ns = env_now(snapshot->client->env);
    snapshot->work = (struct alloc_work){ .run = snapshot_run,
                                          .done = snapshot_on_batch_done,
                                          .arg = snapshot };
    alloc_work_start(snapshot->alloc, &snapshot->work);
}

void client_snapshot_free(struct client_snapshot *snapshot)
{
    snapshot->done = NULL;
    if (!alloc_work_cancel(&snapshot->work))
        return;
    while (snapshot->depth)
        closedir(snapshot->level[--snapshot->depth].dir);
    alloc_file_close_later(snapshot->client->env, snapshot->file.fd);
    nm_buf_done(&snapshot->out);
    alloc_runner_unref(snapshot->alloc);
    client_unref(snapshot->client);
    free(snapshot);
}

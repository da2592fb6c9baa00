/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the data of an allocation as a tar, for the node that runs its replacement:
 * alloc/data and the local folder of each task. Names are relative to the allocation's
 * folder.
 *
 * The tar is created piece by piece, and only one piece is in memory. Files may change
 * meanwhile: their content is cut or filled with zeros to the size in the header. Errors
 * are written to a last entry, NOMAD-<id>-ERROR.log, as Nomad does, because a tar that
 * was partly sent cannot be withdrawn. */
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/tar.h"
#include "client/state/state.h"

#define BLOCK 512
#define PIECE (128 * BLOCK)
#define DEPTH_MAX 128

struct snapshot_level {
    DIR *dir;
    size_t name_n; /* length of the folder's own name in path */
};

struct client_snapshot {
    struct client *client;
    struct alloc_runner *alloc; /* own reference */
    size_t root; /* index of the next top folder: 0 is alloc/data, then the tasks */
    struct snapshot_level level[DEPTH_MAX];
    size_t depth;
    char path[PATH_MAX]; /* relative path of the current entry */
    int fd;              /* the file that is being read, or -1 */
    int64_t remaining;   /* bytes of the file that remain */
    bool finished;
    struct nm_error err; /* the first error */
    struct nm_buf out;
};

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
    int fd = alloc_open_file(snapshot->alloc, snapshot->path, flags | O_NOFOLLOW, "open",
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
        snapshot->fd = snapshot_open(snapshot, O_RDONLY);
        snapshot->remaining = snapshot->fd < 0 ? 0 : st.st_size;
        if (snapshot->fd >= 0)
            nm_tar_put_header(&snapshot->out, snapshot->path, "", '0',
                              snapshot->remaining, &st);
    } /* sockets, pipes and devices are skipped */
}

static void snapshot_read_piece(struct client_snapshot *snapshot)
{
    char buf[PIECE];
    size_t want = (size_t)NM_MIN((int64_t)sizeof buf, snapshot->remaining);
    ssize_t n = want ? read(snapshot->fd, buf, want) : 0;

    if (n < 0)
        snapshot_set_error(snapshot, -errno);
    n = NM_MAX(n, 0);
    memset(buf + n, 0, want - (size_t)n); /* the file became shorter */
    nm_buf_put(&snapshot->out, buf, want);
    snapshot->remaining -= (int64_t)want;
    if (snapshot->remaining)
        return;
    nm_tar_pad(&snapshot->out);
    nm_closep(&snapshot->fd);
    snapshot->fd = -1;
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
    } else if (snapshot->root <= snapshot->alloc->tasks_n) {
        if (snapshot->root == 0)
            snprintf(snapshot->path, sizeof snapshot->path, "alloc/data");
        else
            snprintf(snapshot->path, sizeof snapshot->path, "%s/local",
                     snapshot->alloc->tasks[snapshot->root - 1]->task->name);
        snapshot->root++;
        snapshot_add_path(snapshot);
    } else {
        snapshot->finished = true;
    }
}

static void snapshot_write_end(struct client_snapshot *snapshot)
{
    struct stat st = { .st_mode = 0666,
                       .st_mtime = env_now(snapshot->client->env) / NM_SECOND };

    if (snapshot->err.code) {
        snprintf(snapshot->path, sizeof snapshot->path, "NOMAD-%s-ERROR.log",
                 snapshot->alloc->id);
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

/* ---- public functions -------------------------------------------------------------- */
struct client_snapshot *client_snapshot_new(struct client *client, const char *alloc_id)
{
    struct alloc_runner *alloc = client_alloc(client, alloc_id);
    struct client_snapshot *snapshot;

    /* After a restart of the machine, the folder is empty until the mount exists. */
    if (!alloc || (alloc->has_own_disk && alloc->is_mounting))
        return NULL;
    snapshot = nm_alloc(sizeof *snapshot);
    snapshot->client = client;
    snapshot->alloc = alloc_runner_ref(alloc);
    snapshot->fd = -1;
    if (alloc->lacks_own_disk)
        nm_fail(&snapshot->err, -EIO, "the disk of the allocation could not be mounted");
    client_ref(client);
    return snapshot;
}

const void *client_snapshot_next(struct client_snapshot *snapshot, size_t *ret_n)
{
    nm_buf_clear(&snapshot->out);
    *ret_n = 0;
    if (snapshot->finished)
        return NULL;
    if (snapshot->fd >= 0)
        snapshot_read_piece(snapshot);
    else
        snapshot_next_entry(snapshot);
    if (snapshot->finished)
        snapshot_write_end(snapshot);
    *ret_n = snapshot->out.n;
    return nm_buf_cstr(&snapshot->out);
}

void client_snapshot_free(struct client_snapshot *snapshot)
{
    while (snapshot->depth)
        closedir(snapshot->level[--snapshot->depth].dir);
    nm_closep(&snapshot->fd);
    nm_buf_done(&snapshot->out);
    alloc_runner_unref(snapshot->alloc);
    client_unref(snapshot->client);
    free(snapshot);
}

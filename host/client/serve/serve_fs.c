/* SPDX-License-Identifier: Apache-2.0 */
/* Reads files of an allocation.
 *
 * The folders secrets/ and private/ of a task can be listed under their own path, as in
 * Nomad. Their files are never read, and no link leads into them. Both rules are checked
 * on the opened file, not on its path, because one file can have many names. */
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/logging/log_times.h"
#include "client/serve/serve.h"

#define LIST_MAX 65536 /* entries of one folder in one answer */
#define SNIFF 512
/* A listing lets other work run after this cost. An entry that the launcher must open
 * also costs the length of its path. */
#define STEP_COST 8192
#define ENTRY_COST 8
#define LAUNCHER_COST 32
#define LISTINGS_MAX 16 /* unanswered large listings of one allocation */

/* A request to list or to describe a file. A listing that needs several steps is large.
 * Those of a namespace continue one after the other, because each can take much memory.
 */
struct fs_query {
    struct nm_list item;        /* in client->fs_queries */
    struct rpc_call *call;      /* NULL: answered during the work */
    struct alloc_runner *alloc; /* own reference */
    struct alloc_work work;
    bool is_large;

    /* The work uses only these members. */
    struct nm_arena *arena; /* owns the results */
    const char *path;
    struct nm_error error;
    bool is_complete;
    struct nm_alloc_file_info *info;
    nm_list files;
    DIR *dir;
    char real_path[PATH_MAX]; /* see fs_get_real_path() */
    size_t cost;              /* of the current step */
};

/* ---- paths ------------------------------------------------------------------------- */
/* Returns true if the open file is `folder`, or is inside it. A folder in memory is also
 * recognized by its device, because it can be mounted in a second place. */
static bool file_is_within(int fd, int folder, dev_t disk)
{
    char file[PATH_MAX], top[PATH_MAX];
    struct stat file_st, top_st;
    size_t n;

    if (fstat(fd, &file_st) < 0 || fstat(folder, &top_st) < 0)
        return true;
    if (top_st.st_dev != disk && file_st.st_dev == top_st.st_dev)
        return true;
    if (!alloc_file_get_path(fd, file) || !alloc_file_get_path(folder, top))
        return true;
    n = strlen(top);
    return strncmp(file, top, n) == 0 && (file[n] == '/' || !file[n]);
}

/* Returns true if the open file is in one of the client's folders, whose names begin with
 * a dot. A download there can have an SSH key, or a file for secrets/. */
static bool file_is_internal(int fd, const char *root)
{
    char file[PATH_MAX], top[PATH_MAX];

    if (!alloc_file_get_path(fd, file) || !realpath(root, top))
        return true;
    return nm_has_prefix(file, top) && nm_has_prefix(file + strlen(top), "/.") &&
           strchr(file + strlen(top) + 1, '/');
}

/* Returns true if the open file is in a folder of secrets, or if that is unknown. */
static bool file_is_secret(const struct alloc_folder *folder, int fd)
{
    static const char *const names[] = { "secrets", "private" };
    struct stat st;

    if (stat(folder->path, &st) < 0 || file_is_internal(fd, folder->path))
        return true;
    for (size_t i = 0; i < folder->task_names.n * NM_COUNT(names); i++) {
        _cleanup_free_ char *path =
            nm_asprintf("%s/%s", folder->task_names.v[i / NM_COUNT(names)],
                        names[i % NM_COUNT(names)]);
        _cleanup_close_ int secrets =
            alloc_open_raw(folder, path, O_PATH | O_DIRECTORY | O_NOFOLLOW, NM_UNREAD);

        if (secrets < 0 ? secrets != -ENOENT && secrets != -ENOTDIR && secrets != -ELOOP
                        : file_is_within(fd, secrets, st.st_dev))
            return true;
    }
    return false;
}

static int fs_refuse_secret(const char *path, struct nm_error *error)
{
    return nm_fail_http(error, 500, "Reading secret file prohibited: %s", path);
}

int serve_check_secret(const struct alloc_folder *folder, int fd, const char *path,
                       struct nm_error *error)
{
    return file_is_secret(folder, fd) ? fs_refuse_secret(path, error) : 0;
}

/* Opens a file or folder for a stat or list request. Rejects a link that leads to
 * secrets. If secrets are accessed by their real path, their names and sizes are shown.
 */
static int fs_open_to_describe(const struct alloc_folder *folder, const char *path,
                               int flags, const char *verb, struct nm_error *error)
{
    _cleanup_close_ int direct = -1;
    int fd = alloc_open_file(folder, path, flags, verb, error);
    struct stat st;

    if (fd < 0 || !file_is_secret(folder, fd))
        return fd;
    direct = alloc_open_raw(folder, path, O_PATH | O_NOFOLLOW, NM_UNREAD);
    if (direct >= 0 && fstat(direct, &st) == 0 && !S_ISLNK(st.st_mode))
        return fd;
    close(fd);
    return fs_refuse_secret(path, error);
}

/* ---- descriptions ------------------------------------------------------------------ */
/* Formats the mode as Go's fs.FileMode does. */
static char *file_mode_text(struct nm_arena *arena, mode_t m)
{
    char out[16];
    size_t n = 0;

    if (S_ISDIR(m))
        out[n++] = 'd';
    if (S_ISLNK(m))
        out[n++] = 'L';
    if (S_ISBLK(m) || S_ISCHR(m))
        out[n++] = 'D';
    if (S_ISFIFO(m))
        out[n++] = 'p';
    if (S_ISSOCK(m))
        out[n++] = 'S';
    if (m & S_ISUID)
        out[n++] = 'u';
    if (m & S_ISGID)
        out[n++] = 'g';
    if (S_ISCHR(m))
        out[n++] = 'c';
    if (m & S_ISVTX)
        out[n++] = 't';
    if (!n)
        out[n++] = '-';
    for (int i = 8; i >= 0; i--)
        out[n++] = m >> i & 1 ? "xwr"[i % 3] : '-';
    out[n] = '\0';
    return nm_arena_str(arena, out);
}

static struct nm_alloc_file_info *file_info_new(struct nm_arena *arena, const char *name,
                                                const struct stat *st)
{
    struct nm_alloc_file_info *info = NM_NEW(arena, nm_alloc_file_info);
    const int64_t seconds_max = INT64_MAX / NM_SECOND - 1; /* a task chooses the time */
    int64_t seconds = NM_MAX(-seconds_max, NM_MIN(st->st_mtim.tv_sec, seconds_max));

    info->name = nm_arena_str(arena, name);
    info->is_dir = S_ISDIR(st->st_mode);
    info->size = st->st_size;
    info->file_mode = file_mode_text(arena, st->st_mode);
    info->mod_time = nm_time_from_ns(seconds * NM_SECOND + st->st_mtim.tv_nsec);
    return info;
}

static const struct {
    const char *suffix, *type;
} types[] = {
    { ".css", "text/css; charset=utf-8" },
    { ".gif", "image/gif" },
    { ".htm", "text/html; charset=utf-8" },
    { ".html", "text/html; charset=utf-8" },
    { ".jpeg", "image/jpeg" },
    { ".jpg", "image/jpeg" },
    { ".js", "text/javascript; charset=utf-8" },
    { ".json", "application/json" },
    { ".mjs", "text/javascript; charset=utf-8" },
    { ".pdf", "application/pdf" },
    { ".png", "image/png" },
    { ".svg", "image/svg+xml" },
    { ".wasm", "application/wasm" },
    { ".webp", "image/webp" },
    { ".xml", "text/xml; charset=utf-8" },
};

/* Returns the content type of a file, based on its name, or else on whether its first
 * bytes are text. fd is -1 if the file cannot be read. */
static const char *file_content_type(const char *name, int fd)
{
    uint8_t buf[SNIFF];
    ssize_t n;

    for (size_t i = 0; i < NM_COUNT(types); i++)
        if (nm_has_suffix(name, types[i].suffix))
            return types[i].type;
    n = fd < 0 ? -1 : pread(fd, buf, sizeof buf, 0);
    if (n < 0)
        return "application/octet-stream";
    for (ssize_t i = 0; i < n; i++)
        if (buf[i] <= 8 || buf[i] == 11 || (buf[i] >= 14 && buf[i] <= 26) ||
            (buf[i] >= 28 && buf[i] <= 31))
            return "application/octet-stream";
    return "text/plain; charset=utf-8";
}

/* Returns the last part of a path. For the allocation's folder, this is its ID. */
static const char *path_last_name(const struct alloc_folder *folder, const char *path,
                                  struct nm_arena *arena)
{
    const char *rel = alloc_path_trim(path), *slash;
    size_t n = strlen(rel);

    while (n && rel[n - 1] == '/')
        n--;
    rel = nm_arena_strn(arena, rel, n);
    slash = strrchr(rel, '/');
    rel = slash ? slash + 1 : rel;
    return !*rel || !strcmp(rel, ".") ? folder->id : rel;
}

/* ---- on the worker thread ---------------------------------------------------------- */
static int file_info_compare(const void *x, const void *y)
{
    const struct nm_alloc_file_info *const *a = x, *const *b = y;

    return strcmp((*a)->name, (*b)->name);
}

/* Returns false if the entry does not exist any more. */
static bool listing_stat_entry(const struct alloc_folder *folder, struct fs_query *query,
                               const char *name, struct stat *ret)
{
    _cleanup_free_ char *path = NULL;
    _cleanup_close_ int fd = -1;

    if (fstatat(dirfd(query->dir), name, ret, AT_SYMLINK_NOFOLLOW) == 0)
        return true;
    path = nm_asprintf("%s/%s", query->real_path, name);
    query->cost += LAUNCHER_COST + strlen(path);
    fd = alloc_open_raw(folder, path, O_PATH | O_NOFOLLOW, NM_UNREAD);
    return fd >= 0 && fstat(fd, ret) == 0;
}

/* Writes the path of an open folder to `ret`, relative to the allocation's folder and
 * without links. Writes "" if the folder is not in there any more. */
static void fs_get_real_path(const struct alloc_folder *folder, int dir,
                             char ret[PATH_MAX])
{
    char top[PATH_MAX], path[PATH_MAX];

    *ret = 0;
    if (realpath(folder->path, top) && alloc_file_get_path(dir, path) &&
        nm_has_prefix(path, top))
        snprintf(ret, PATH_MAX, "%s", path + strlen(top));
}

static bool listing_open(const struct alloc_folder *folder, struct fs_query *query)
{
    int fd = fs_open_to_describe(folder, query->path, O_RDONLY | O_DIRECTORY, "open",
                                 &query->error);

    if (fd < 0)
        return false;
    query->dir = fdopendir(fd);
    if (!query->dir) {
        nm_fail(&query->error, -errno, "cannot list the folder: %s",
                nm_code_text(-errno));
        close(fd);
        return false;
    }
    fs_get_real_path(folder, fd, query->real_path);
    return true;
}

/* Adds the entries of one step. */
static void listing_run(const struct alloc_folder *folder, void *arg)
{
    struct fs_query *query = arg;
    nm_list *files = &query->files;
    bool top = query->path[strspn(query->path, "./")] == 0;

    if (!query->dir && !listing_open(folder, query))
        return;
    for (query->cost = 0; query->cost < STEP_COST; query->cost += ENTRY_COST) {
        struct dirent *entry = readdir(query->dir);
        struct stat st;

        if (!entry || files->n == LIST_MAX) {
            if (files->n)
                qsort(files->v, files->n, sizeof *files->v, file_info_compare);
            closedir(nm_take(&query->dir));
            query->is_complete = true;
            return;
        }
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..") ||
            (top && entry->d_name[0] == '.'))
            continue; /* dot files in the top folder belong to the client */
        if (nm_streq(query->real_path, "/alloc/logs") &&
            nm_log_times_is_name(entry->d_name))
            continue; /* scripts expect only logs there */
        if (listing_stat_entry(folder, query, entry->d_name, &st))
            nm_list_push(query->arena, files,
                         file_info_new(query->arena, entry->d_name, &st));
    }
}

static void description_run(const struct alloc_folder *folder, void *arg)
{
    struct fs_query *query = arg;
    _cleanup_close_ int fd =
        fs_open_to_describe(folder, query->path, O_PATH, "stat", &query->error);
    _cleanup_close_ int file = -1;
    struct stat st;

    if (fd < 0)
        return;
    if (fstat(fd, &st) < 0) {
        nm_fail(&query->error, -errno, "stat %s: %s", query->path, nm_code_text(-errno));
        return;
    }
    query->info = file_info_new(query->arena,
                                path_last_name(folder, query->path, query->arena), &st);
    if (S_ISREG(st.st_mode))
        file = alloc_open_file(folder, query->path, O_RDONLY, "open", NM_UNREAD);
    query->info->content_type =
        S_ISDIR(st.st_mode)
            ? "application/octet-stream"
            : file_content_type(query->info->name,
                                file < 0 || file_is_secret(folder, file) ? -1 : file);
    query->is_complete = true;
}

/* ---- on the loop ------------------------------------------------------------------- */
static void query_free(struct fs_query *query)
{
    if (query->dir)
        closedir(query->dir);
    alloc_runner_unref(query->alloc);
    nm_arena_free(query->arena);
    free(query);
}

/* Continues the oldest large listing in the namespace of `alloc`. */
static void listings_continue_oldest(struct alloc_runner *alloc)
{
    NM_LIST_EACH (item, &alloc->client->fs_queries) {
        struct fs_query *query = NM_CONTAINER(item, struct fs_query, item);

        if (!query->is_large ||
            !nm_streq(query->alloc->alloc->namespace, alloc->alloc->namespace))
            continue;
        if (!query->work.queue && !alloc->client->stopping)
            alloc_work_start(query->alloc, &query->work);
        return;
    }
}

static void query_finish(struct fs_query *query, const struct nm_error *error)
{
    struct rpc_call *call = nm_take(&query->call);

    nm_list_del(&query->item);
    if (query->is_large)
        listings_continue_oldest(query->alloc);
    if (error) {
        rpc_fail(call, error);
    } else {
        nm_arena_keep(call->arena, query->arena);
        if (query->info)
            ((struct nm_fs_stat_response *)call->resp)->info = query->info;
        else
            ((struct nm_fs_list_response *)call->resp)->files = query->files;
        rpc_reply(call);
    }
    if (alloc_work_cancel(&query->work))
        query_free(query);
}

static size_t listings_count_large(const struct alloc_runner *alloc)
{
    size_t count = 0;

    NM_LIST_EACH (item, &alloc->client->fs_queries) {
        const struct fs_query *query = NM_CONTAINER(item, struct fs_query, item);

        count += query->is_large && query->alloc == alloc;
    }
    return count;
}

static void query_on_step_done(void *arg)
{
    struct fs_query *query = arg;

    if (!query->call) {
        query_free(query);
        return;
    }
    if (query->dir && !query->is_large &&
        listings_count_large(query->alloc) >= LISTINGS_MAX)
        nm_fail_http(&query->error, 429,
                     "the node is listing %d large folders of this allocation: try again "
                     "later",
                     LISTINGS_MAX);
    if (query->error.code || query->is_complete) {
        query_finish(query, query->error.code ? &query->error : NULL);
        return;
    }
    query->is_large = true;
    listings_continue_oldest(query->alloc);
}

static void query_on_cancel(void *arg)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the caller closed the connection");
    query_finish(arg, &error);
}

static void query_start(struct client *client, struct rpc_call *call,
                        const char *alloc_id, const char *path,
                        void (*run)(const struct alloc_folder *folder, void *arg))
{
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(client, alloc_id, &error);
    struct fs_query *query;

    if (!alloc) {
        rpc_fail(call, &error);
        return;
    }
    query = nm_alloc(sizeof *query);
    query->call = call;
    query->alloc = alloc_runner_ref(alloc);
    query->work =
        (struct alloc_work){ .run = run, .done = query_on_step_done, .arg = query };
    query->arena = nm_arena_new();
    query->path = nm_arena_str(query->arena, nm_s(path));
    nm_list_add(&client->fs_queries, &query->item);
    rpc_on_cancel(call, query_on_cancel, query);
    alloc_work_start(alloc, &query->work);
}

void serve_fs_list(struct rpc_call *call, void *arg)
{
    const struct nm_fs_list_request *rq = call->req;

    query_start(arg, call, rq->alloc_id, rq->path, listing_run);
}

void serve_fs_stat(struct rpc_call *call, void *arg)
{
    const struct nm_fs_stat_request *rq = call->req;

    query_start(arg, call, rq->alloc_id, rq->path, description_run);
}

void serve_fs_stop(struct client *client)
{
    struct nm_error error = { 0 };

    nm_fail_http(&error, 503, "the client is stopping");
    while (!nm_list_empty(&client->fs_queries))
        query_finish(NM_CONTAINER(client->fs_queries.next, struct fs_query, item),
                     &error);
}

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
#define LISTINGS_MAX 16 /* unanswered listings of one allocation */

/* Listings that need several steps continue one after the other, because each can take
 * much memory. The arena of the call contains this struct. */
struct fs_listing {
    struct nm_list item; /* in client->listings */
    struct rpc_call *call;
    struct alloc_runner *alloc; /* own reference */
    DIR *dir;
    char folder[PATH_MAX]; /* see fs_get_real_path() */
    size_t cost;           /* of the current step */
    struct nm_timer timer;
};

/* ---- paths ------------------------------------------------------------------------- */
/* Writes the path under which the kernel knows an open file to ret. */
static bool file_get_path(int fd, char ret[PATH_MAX])
{
    char link[32];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, ret, PATH_MAX - 1);
    ret[NM_MAX(n, 0)] = 0;
    return n > 0 && n < PATH_MAX - 1;
}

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
    if (!file_get_path(fd, file) || !file_get_path(folder, top))
        return true;
    n = strlen(top);
    return strncmp(file, top, n) == 0 && (file[n] == '/' || !file[n]);
}

/* Returns true if the open file is in one of the client's folders, whose names begin with
 * a dot. A download there can have an SSH key, or a file for secrets/. */
static bool file_is_internal(int fd, const char *root)
{
    char file[PATH_MAX], top[PATH_MAX];

    if (!file_get_path(fd, file) || !realpath(root, top))
        return true;
    return nm_has_prefix(file, top) && nm_has_prefix(file + strlen(top), "/.") &&
           strchr(file + strlen(top) + 1, '/');
}

/* Returns true if the open file is in a folder of secrets, or if that is unknown. */
static bool file_is_secret(struct alloc_runner *alloc, int fd)
{
    static const char *const folders[] = { "secrets", "private" };
    _cleanup_free_ char *root = alloc_path(alloc, "");
    struct stat st;

    if (stat(root, &st) < 0 || file_is_internal(fd, root))
        return true;
    for (size_t i = 0; i < alloc->tasks_n * NM_COUNT(folders); i++) {
        _cleanup_free_ char *path =
            nm_asprintf("%s/%s", alloc->tasks[i / NM_COUNT(folders)]->task->name,
                        folders[i % NM_COUNT(folders)]);
        _cleanup_close_ int folder =
            alloc_open_raw(alloc, path, O_PATH | O_DIRECTORY | O_NOFOLLOW, NM_UNREAD);

        if (folder < 0 ? folder != -ENOENT && folder != -ENOTDIR && folder != -ELOOP
                       : file_is_within(fd, folder, st.st_dev))
            return true;
    }
    return false;
}

static int fs_refuse_secret(const char *path, struct nm_error *error)
{
    return nm_fail_http(error, 500, "Reading secret file prohibited: %s", path);
}

int serve_check_secret(struct alloc_runner *alloc, int fd, const char *path,
                       struct nm_error *error)
{
    return file_is_secret(alloc, fd) ? fs_refuse_secret(path, error) : 0;
}

/* Opens a file or folder for a stat or list request. Rejects a link that leads to
 * secrets. If secrets are accessed by their real path, their names and sizes are shown.
 */
static int fs_open_to_describe(struct alloc_runner *alloc, const char *path, int flags,
                               const char *verb, struct nm_error *error)
{
    _cleanup_close_ int direct = -1;
    int fd = alloc_open_file(alloc, path, flags, verb, error);
    struct stat st;

    if (fd < 0 || !file_is_secret(alloc, fd))
        return fd;
    direct = alloc_open_raw(alloc, path, O_PATH | O_NOFOLLOW, NM_UNREAD);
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
static const char *path_last_name(const struct alloc_runner *al, const char *path,
                                  struct nm_arena *arena)
{
    const char *rel = alloc_path_trim(path), *slash;
    size_t n = strlen(rel);

    while (n && rel[n - 1] == '/')
        n--;
    rel = nm_arena_strn(arena, rel, n);
    slash = strrchr(rel, '/');
    rel = slash ? slash + 1 : rel;
    return !*rel || !strcmp(rel, ".") ? al->id : rel;
}

/* ---- methods ----------------------------------------------------------------------- */
static int file_info_compare(const void *x, const void *y)
{
    const struct nm_alloc_file_info *const *a = x, *const *b = y;

    return strcmp((*a)->name, (*b)->name);
}

/* Returns false if the entry does not exist any more. */
static bool listing_stat_entry(struct fs_listing *listing, const char *name,
                               struct stat *ret)
{
    _cleanup_free_ char *path = NULL;
    _cleanup_close_ int fd = -1;

    if (fstatat(dirfd(listing->dir), name, ret, AT_SYMLINK_NOFOLLOW) == 0)
        return true;
    path = nm_asprintf("%s/%s", listing->folder, name);
    listing->cost += LAUNCHER_COST + strlen(path);
    fd = alloc_open_raw(listing->alloc, path, O_PATH | O_NOFOLLOW, NM_UNREAD);
    return fd >= 0 && fstat(fd, ret) == 0;
}

/* Writes the path of an open folder to `ret`, relative to the allocation's folder and
 * without links. Writes "" if the folder is not in there any more. */
static void fs_get_real_path(struct alloc_runner *alloc, int dir, char ret[PATH_MAX])
{
    _cleanup_close_ int root = alloc_open_below(alloc, "", O_DIRECTORY);
    char top[PATH_MAX], path[PATH_MAX];

    *ret = 0;
    if (file_get_path(root, top) && file_get_path(dir, path) && nm_has_prefix(path, top))
        snprintf(ret, PATH_MAX, "%s", path + strlen(top));
}

/* Adds the entries of one step to the response. Returns true if it is complete. */
static bool listing_read(struct fs_listing *listing)
{
    struct rpc_call *call = listing->call;
    const struct nm_fs_list_request *rq = call->req;
    struct nm_fs_list_response *rs = call->resp;
    bool top = nm_s(rq->path)[strspn(nm_s(rq->path), "./")] == 0;

    for (listing->cost = 0; listing->cost < STEP_COST; listing->cost += ENTRY_COST) {
        struct dirent *entry = readdir(listing->dir);
        struct stat st;

        if (!entry || rs->files.n == LIST_MAX) {
            if (rs->files.n)
                qsort(rs->files.v, rs->files.n, sizeof *rs->files.v, file_info_compare);
            return true;
        }
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..") ||
            (top && entry->d_name[0] == '.'))
            continue; /* dot files in the top folder belong to the client */
        if (nm_streq(listing->folder, "/alloc/logs") &&
            nm_log_times_is_name(entry->d_name))
            continue; /* scripts expect only logs there */
        if (listing_stat_entry(listing, entry->d_name, &st))
            nm_list_push(call->arena, &rs->files,
                         file_info_new(call->arena, entry->d_name, &st));
    }
    return false;
}

static void listing_finish(struct fs_listing *listing, const struct nm_error *error)
{
    nm_list_del(&listing->item);
    env_timer_cancel(listing->alloc->client->env, &listing->timer);
    closedir(listing->dir);
    alloc_runner_unref(listing->alloc);
    if (error)
        rpc_fail(listing->call, error);
    else
        rpc_reply(listing->call);
}

static void listing_continue(void *arg);

static void listings_schedule_oldest(struct client *client)
{
    struct fs_listing *oldest;

    if (nm_list_empty(&client->listings))
        return;
    oldest = NM_CONTAINER(client->listings.next, struct fs_listing, item);
    if (!oldest->timer.armed)
        env_timer(client->env, &oldest->timer, 0, listing_continue, oldest);
}

static void listing_continue(void *arg)
{
    struct fs_listing *listing = arg;
    struct client *client = listing->alloc->client;

    if (listing_read(listing))
        listing_finish(listing, NULL);
    listings_schedule_oldest(client);
}

static void listing_on_cancel(void *arg)
{
    struct fs_listing *listing = arg;
    struct client *client = listing->alloc->client;
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the caller closed the connection");
    listing_finish(listing, &error);
    listings_schedule_oldest(client);
}

static DIR *listing_open(struct alloc_runner *alloc, const char *path,
                         struct nm_error *reterr)
{
    size_t count = 0;
    DIR *dir;
    int fd;

    NM_LIST_EACH_SAFE (item, &alloc->client->listings)
        count += NM_CONTAINER(item, struct fs_listing, item)->alloc == alloc;
    if (count >= LISTINGS_MAX) {
        nm_fail_http(reterr, 429,
                     "the node is listing %d large folders of this allocation: try again "
                     "later",
                     LISTINGS_MAX);
        return NULL;
    }
    fd = fs_open_to_describe(alloc, path, O_RDONLY | O_DIRECTORY, "open", reterr);
    dir = fd < 0 ? NULL : fdopendir(fd);
    if (!dir && fd >= 0) {
        nm_fail(reterr, -errno, "cannot list the folder: %s", nm_code_text(-errno));
        close(fd);
    }
    return dir;
}

void serve_fs_list(struct rpc_call *call, void *arg)
{
    const struct nm_fs_list_request *rq = call->req;
    struct fs_listing *listing = NM_GET(call->arena, struct fs_listing);
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);

    listing->dir = alloc ? listing_open(alloc, rq->path, &error) : NULL;
    if (!listing->dir) {
        rpc_fail(call, &error);
        return;
    }
    listing->call = call;
    listing->alloc = alloc_runner_ref(alloc);
    fs_get_real_path(alloc, dirfd(listing->dir), listing->folder);
    nm_list_add(&alloc->client->listings, &listing->item);
    rpc_on_cancel(call, listing_on_cancel, listing);
    listing_continue(listing);
}

void serve_listings_stop(struct client *client)
{
    struct nm_error error = { 0 };

    nm_fail_http(&error, 503, "the client is stopping");
    NM_LIST_EACH_SAFE (item, &client->listings)
        listing_finish(NM_CONTAINER(item, struct fs_listing, item), &error);
}

void serve_fs_stat(struct rpc_call *call, void *arg)
{
    const struct nm_fs_stat_request *rq = call->req;
    struct nm_fs_stat_response *rs = call->resp;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc = serve_alloc(arg, rq->alloc_id, &error);
    struct stat st;
    int fd = alloc ? fs_open_to_describe(alloc, rq->path, O_PATH, "stat", &error) : -1,
        file;

    if (fd < 0 || fstat(fd, &st) < 0) {
        if (fd >= 0)
            close(fd);
        rpc_fail(call, &error);
        return;
    }
    rs->info =
        file_info_new(call->arena, path_last_name(alloc, rq->path, call->arena), &st);
    file = S_ISREG(st.st_mode)
               ? alloc_open_file(alloc, rq->path, O_RDONLY, "open", &error)
               : -1;
    if (file >= 0 && file_is_secret(alloc, file)) {
        close(file);
        file = -1;
    }
    rs->info->content_type = S_ISDIR(st.st_mode)
                                 ? "application/octet-stream"
                                 : file_content_type(rs->info->name, file);
    if (file >= 0)
        close(file);
    close(fd);
    rpc_reply(call);
}

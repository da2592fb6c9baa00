/* SPDX-License-Identifier: Apache-2.0 */
/* Saves the client state that must survive a restart, as named values in one journal
 * (journal.h).
 *
 *     put ----> waiting ----> one write ----> the index: name -> place in the journal
 *                             on a worker thread, with all values that arrived during the
 *                             previous one
 *
 * A value survives a crash of the agent when it is written, and a crash of the machine
 * when it is synced. The sync happens at once if a caller waits for it (statedb_sync),
 * and otherwise after SYNC_DELAY.
 *
 * [I1] One write is in progress on a worker thread. Names that are saved meanwhile
 *      wait in a map, with their newest version. The loop reads the index, and changes
 *      it only while no write is in progress.
 *
 * [I2] If a value still waits to be written, statedb_get returns this value.
 *
 * [I3] A sync request covers every value that was saved before the request. Its callback
 *      runs after these values are written.
 *
 * [I4] If a write fails, its data waits for a retry, because a full disk may get free
 *      space.
 *
 * [I5] Names are written in the order in which they were last saved.
 *
 * [I6] Earlier releases kept one file for each name. The values of these files are copied
 *      to the journal, and the files are deleted before the callback of the first sync.
 *      So if one of these files still exists, it holds the valid version.
 *
 * [I7] A lost record can repeat work, so a damaged journal needs the operator's consent:
 *      ACCEPT_FILE. The first synced write replaces the journal and deletes this file. */
#include <endian.h>
#include <fcntl.h>

#include "client/state/state.h"
#include "client/state/journal.h"

#define VALUE_MAX (64u << 20)
#define ACCEPT_FILE "journal.accept"
#define OLD_HEAD 12
#define RETRY (5 * NM_SECOND)
#define SYNC_DELAY NM_SECOND
/* The journal is rewritten when most of its records are outdated. */
#define GARBAGE_MIN (4u << 20)
#define GARBAGE_FACTOR 3

struct statedb_put {
    char *name;
    uint8_t *p;
    size_t n;
    uint64_t seq; /* [I5] */
    struct journal_place at;
    struct statedb_put *next;
};

struct statedb_flush {
    void (*fn)(void *arg);
    void *arg;
    struct statedb_flush *next;
};

struct statedb_sync {
    void (*fn)(int code, void *arg);
    void *arg;
    struct statedb_sync *next;
};

/* A write on the worker thread. */
struct statedb_write {
    struct statedb_put *puts;
    struct statedb_sync *syncs; /* [I3] */
    bool must_sync;
    /* if the journal is rewritten: all names, and their places in the same order */
    char **names;
    struct journal_place *places;
    size_t places_n;
    struct journal indexed; /* the file that the index refers to during this write */
    bool is_rewritten;      /* true also if a later step has failed */
    int error;
};

struct statedb {
    struct nm_env *env;
    struct nm_map *waiting; /* name -> struct statedb_put */
    struct nm_map *index;   /* name -> struct journal_place */
    struct journal journal;
    int open_error; /* see statedb_check_readable() */
    uint64_t live;  /* bytes of the journal that the index refers to */
    struct statedb_write write;
    uint64_t seq;
    bool busy, scheduled;
    bool is_closed;           /* statedb_free() was called */
    bool failed;              /* the last write failed */
    bool give_up;             /* a write failed while a flush was waiting */
    struct nm_map *old_files; /* names of files to delete, or NULL; [I6] */
    bool is_unsynced, sync_is_due;
    bool allows_reserve; /* for the next write */
    struct nm_timer retry, sync_timer;
    struct nm_work work;
    struct statedb_flush *flushes;
    struct statedb_sync *syncs;
};

static void statedb_schedule_write(struct statedb *db);

/* ---- index ------------------------------------------------------------------------- */

/* Sets the place of a name, or removes the name if n is 0. */
static void index_set(struct statedb *db, const char *name, struct journal_place at)
{
    struct journal_place *place = nm_map_get(db->index, name);

    db->live -= place ? place->n : 0;
    db->live += at.n;
    if (!at.n) {
        free(nm_map_del(db->index, name));
        return;
    }
    if (!place) {
        place = nm_alloc(sizeof *place);
        nm_map_put(db->index, name, place);
    }
    *place = at;
}

static void index_on_record(const char *name, struct journal_place at, bool is_deletion,
                            void *arg)
{
    index_set(arg, name, is_deletion ? (struct journal_place){ 0 } : at);
}

/* ---- worker thread ----------------------------------------------------------------- */
static int statedb_append(struct statedb *db)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    int r;

    for (struct statedb_put *put = db->write.puts; put; put = put->next) {
        put->at.at = buffer.n;
        put->at.n = journal_record_encode(&buffer, put->name, put->p, put->n);
    }
    if (!buffer.n)
        return 0;
    r = journal_append(&db->journal, buffer.p, buffer.n);
    for (struct statedb_put *put = db->write.puts; put; put = put->next)
        put->at.at += db->journal.size - buffer.n;
    return r;
}

static int old_files_remove(const struct statedb *db)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->old_files, &iter);)
        (void)db->env->fs.unlink(db->env, iter.key);
    return journal_sync_folder(db->env);
}

static void statedb_run_write(void *arg)
{
    struct statedb *db = arg;
    struct statedb_write *write = &db->write;

    write->error =
        write->names ? journal_rewrite(&db->journal, write->places, write->places_n) : 0;
    write->is_rewritten = write->names && write->error == 0;
    if (write->error == 0)
        write->error = statedb_append(db);
    if (write->error == 0 && write->must_sync)
        write->error = journal_sync(&db->journal);
    if (write->error == 0 && db->old_files)
        write->error = old_files_remove(db);
}

/* ---- loop thread ------------------------------------------------------------------- */
static void put_free(struct statedb_put *put)
{
    if (!put)
        return;
    free(put->name);
    free(put->p);
    free(put);
}

static void statedb_call_syncs(struct statedb_sync *sync, int code)
{
    struct statedb_sync *next;

    for (; sync; sync = next) {
        next = sync->next;
        sync->fn(code, sync->arg);
        free(sync);
    }
}

static void statedb_on_retry(void *arg)
{
    statedb_schedule_write(arg);
}

static void statedb_on_sync_due(void *arg)
{
    struct statedb *db = arg;

    db->sync_is_due = true;
    statedb_schedule_write(db);
}

/* Logs the first failure, and the first success after it. */
static void statedb_log_result(struct statedb *db, int error)
{
    if (error && !db->failed)
        log_error(CLIENT_LOG,
                  "cannot save the state of the client; the agent "
                  "retries",
                  "reason", nm_code_text(error), NULL);
    else if (!error && db->failed)
        log_info(CLIENT_LOG, "the state of the client is saved again", NULL);
    db->failed = error != 0;
}

/* Updates the index after a new journal was written. */
static void statedb_use_places(struct statedb *db, struct statedb_write *write)
{
    for (size_t i = 0; i < write->places_n; i++) {
        if (write->is_rewritten)
            index_set(db, write->names[i], write->places[i]);
        free(write->names[i]);
    }
    if (write->is_rewritten)
        journal_close(&write->indexed);
    free(write->names);
    free(write->places);
}

/* Updates the index after a successful write. After a failed write, queues its values
 * again [I4]. */
static void statedb_use_puts(struct statedb *db, struct statedb_write *write)
{
    for (struct statedb_put *put = write->puts, *next; put; put = next) {
        next = nm_take(&put->next);
        if (write->error && !nm_map_get(db->waiting, put->name)) {
            nm_map_put(db->waiting, put->name, put);
            continue;
        }
        if (!write->error)
            index_set(db, put->name, put->n ? put->at : (struct journal_place){ 0 });
        put_free(put);
    }
}

static void statedb_on_written(void *arg)
{
    struct statedb *db = arg;
    struct statedb_write write = db->write;

    db->write = (struct statedb_write){ 0 };
    db->busy = false;
    statedb_log_result(db, write.error);
    statedb_use_places(db, &write);
    statedb_use_puts(db, &write);
    if (!write.error)
        nm_map_free(nm_take(&db->old_files));
    db->is_unsynced = write.error || !write.must_sync;
    if (!db->is_unsynced)
        env_timer_cancel(db->env, &db->sync_timer);
    else if (!write.error && !db->sync_timer.armed)
        env_timer(db->env, &db->sync_timer, SYNC_DELAY, statedb_on_sync_due, db);
    statedb_call_syncs(write.syncs, write.error);
    db->give_up = write.error && db->flushes;
    if (write.error && !db->give_up && !db->syncs)
        env_timer(db->env, &db->retry, RETRY, statedb_on_retry, db);
    else
        statedb_schedule_write(db);
}

static void statedb_call_flushes(struct statedb *db)
{
    struct statedb_flush *flush = nm_take(&db->flushes), *next;

    for (; flush; flush = next) {
        next = flush->next;
        flush->fn(flush->arg);
        free(flush);
    }
}

static int put_compare_by_seq(const void *left, const void *right)
{
    uint64_t x = (*(struct statedb_put *const *)left)->seq,
             y = (*(struct statedb_put *const *)right)->seq;

    return x < y ? -1 : x > y;
}

/* Returns all waiting values as a list for the worker. */
static struct statedb_put *statedb_take_waiting(struct statedb *db)
{
    size_t n = nm_map_count(db->waiting), k = 0;
    _cleanup_free_ struct statedb_put **v = nm_alloc((n + 1) * sizeof *v);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->waiting, &iter);) {
        v[k++] = iter.val;
        nm_map_del(db->waiting, iter.key);
    }
    qsort(v, k, sizeof *v, put_compare_by_seq);
    for (size_t i = 0; i < k; i++)
        v[i]->next = v[i + 1]; /* the last one is NULL */
    return v[0];
}

/* Prepares a new journal if the current one is damaged or mostly outdated. */
static void statedb_prepare_rewrite(struct statedb *db)
{
    uint64_t garbage = db->journal.size - NM_MIN(db->live, db->journal.size);
    struct statedb_write *write = &db->write;
    size_t n = nm_map_count(db->index);

    /* The reserve cannot hold a new file. */
    if (!db->journal.spoiled && (db->journal.can_use_reserve || garbage < GARBAGE_MIN ||
                                 garbage < GARBAGE_FACTOR * db->live))
        return;
    write->names = nm_alloc((n + 1) * sizeof *write->names);
    write->places = nm_alloc((n + 1) * sizeof *write->places);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->index, &iter);) {
        write->names[write->places_n] = nm_strdup(iter.key);
        write->places[write->places_n++] = *(struct journal_place *)iter.val;
    }
}

static void statedb_start_write(void *arg)
{
    struct statedb *db = arg;
    bool is_wanted = db->syncs || db->flushes || db->sync_is_due || db->old_files;

    db->scheduled = false;
    db->sync_is_due = false;
    if (db->is_closed) {
        statedb_free(db);
        return;
    }
    if ((nm_map_count(db->waiting) == 0 && !(is_wanted && db->is_unsynced)) ||
        db->give_up) {
        db->give_up = false;
        if (db->flushes) { /* the client is stopping */
            env_timer_cancel(db->env, &db->retry);
            env_timer_cancel(db->env, &db->sync_timer);
        }
        statedb_call_syncs(nm_take(&db->syncs), 0);
        statedb_call_flushes(db);
        return;
    }
    db->write = (struct statedb_write){ .puts = statedb_take_waiting(db),
                                        .syncs = nm_take(&db->syncs),
                                        .must_sync = is_wanted,
                                        .indexed = db->journal };
    db->journal.can_use_reserve = db->allows_reserve;
    db->allows_reserve = false;
    statedb_prepare_rewrite(db);
    db->busy = true;
    db->work = (struct nm_work){ .run = statedb_run_write,
                                 .done = statedb_on_written,
                                 .arg = db };
    db->env->work(db->env, &db->work);
}

/* Schedules a write for the next loop iteration, so that the write contains everything
 * that is saved in the current iteration. */
static void statedb_schedule_write(struct statedb *db)
{
    if (db->busy || db->scheduled ||
        (nm_map_count(db->waiting) == 0 && !db->flushes && !db->syncs &&
         !db->sync_is_due))
        return;
    db->scheduled = true;
    db->env->defer(db->env, statedb_start_write, db);
}

static void statedb_add_waiting(struct statedb *db, const char *name, const void *data,
                                size_t size)
{
    struct statedb_put *put = nm_alloc(sizeof *put);

    assert(!strchr(name, '/'));
    put->name = nm_strdup(name);
    put->p = nm_alloc(size + 1);
    if (size)
        memcpy(put->p, data, size);
    put->n = size;
    put->seq = ++db->seq;
    put_free(nm_map_put(db->waiting, name, put));
}

void statedb_put(struct statedb *db, const char *name, const void *data, size_t size)
{
    /* Jobs influence the sizes. One of them must not stop the agent. */
    if (size > VALUE_MAX) {
        log_error(CLIENT_LOG,
                  "a record of the client's state is too large, and is not saved", "name",
                  name, "bytes", LOG_INT(size), NULL);
        return;
    }
    statedb_add_waiting(db, name, data, size);
    statedb_schedule_write(db);
}

void statedb_sync(struct statedb *db, void (*fn)(int code, void *arg), void *arg)
{
    struct statedb_sync *sync = nm_alloc(sizeof *sync);

    *sync = (struct statedb_sync){ fn, arg, db->syncs };
    db->syncs = sync;
    statedb_schedule_write(db);
}

void statedb_allow_reserve(struct statedb *db)
{
    db->allows_reserve = true;
}

void statedb_flush(struct statedb *db, void (*fn)(void *arg), void *arg)
{
    struct statedb_flush *flush = nm_alloc(sizeof *flush);

    *flush = (struct statedb_flush){ fn, arg, db->flushes };
    db->flushes = flush;
    statedb_schedule_write(db);
}

/* Returns the newest version that is not in the index yet, or NULL. */
static const struct statedb_put *statedb_find_put(const struct statedb *db,
                                                  const char *name)
{
    const struct statedb_put *put = nm_map_get(db->waiting, name);

    for (const struct statedb_put *w = db->write.puts; w && !put; w = w->next)
        if (nm_streq(w->name, name))
            put = w;
    return put;
}

int statedb_get(struct statedb *db, const char *name, struct nm_buf *ret)
{
    const struct statedb_put *put = statedb_find_put(db, name);
    const struct journal_place *at = nm_map_get(db->index, name);
    int r;

    nm_buf_clear(ret);
    if (put && put->n)
        nm_buf_put(ret, put->p, put->n);
    if (put || !at)
        return put && put->n ? 0 : -ENOENT;
    r = journal_read(db->busy ? &db->write.indexed : &db->journal, *at, ret);
    if (r < 0)
        log_error(CLIENT_LOG,
                  "the saved state of the client cannot be "
                  "read",
                  "name", name, "reason", nm_code_text(r), NULL);
    return r;
}

bool statedb_has(const struct statedb *db, const char *name)
{
    const struct statedb_put *put = statedb_find_put(db, name);

    return put ? put->n != 0 : nm_map_get(db->index, name) != NULL;
}

static int name_compare(const void *left, const void *right)
{
    return strcmp(*(const char *const *)left, *(const char *const *)right);
}

void statedb_list(struct statedb *db, const char *suffix,
                  void (*fn)(const char *name, void *arg), void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings all = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->index, &iter);)
        if (nm_has_suffix(iter.key, suffix) && !statedb_find_put(db, iter.key))
            nm_strings_push(arena, &all, iter.key);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->waiting, &iter);)
        if (nm_has_suffix(iter.key, suffix) && statedb_has(db, iter.key))
            nm_strings_push(arena, &all, iter.key);
    for (const struct statedb_put *put = db->write.puts; put; put = put->next)
        if (nm_has_suffix(put->name, suffix) && put->n &&
            !nm_map_get(db->waiting, put->name))
            nm_strings_push(arena, &all, put->name);
    if (all.n)
        qsort(all.v, all.n, sizeof *all.v, name_compare);
    for (uint32_t i = 0; i < all.n; i++) /* fn may change the state */
        fn(all.v[i], arg);
}

/* ---- start ------------------------------------------------------------------------- */

/* Reads a state file of an earlier release, up to the maximum size of that format. */
static void old_file_read(struct nm_env *env, const char *name, struct nm_buf *ret)
{
    int fd = env->fs.open(env, name, O_RDONLY, 0);
    int64_t size = fd < 0 ? 0 : env->fs.size(env, fd);
    ssize_t got = 1;

    if (size > 0 && size <= VALUE_MAX + OLD_HEAD)
        nm_buf_reserve(ret, (size_t)size);
    while (got > 0 && ret->n < (size_t)size && ret->cap >= (size_t)size) {
        got = env->fs.pread(env, fd, ret->p + ret->n, (size_t)size - ret->n, ret->n);
        ret->n += got > 0 ? (size_t)got : 0;
    }
    if (fd >= 0)
        env->fs.close(env, fd);
}

/* Removes the header from a state file of an earlier release: "NMC1" | length u32 |
 * crc32c u32 | value. */
static int old_file_decode(struct nm_buf *buffer)
{
    uint32_t head[3];

    memcpy(head, buffer->p, sizeof head);
    nm_buf_drop(buffer, sizeof head);
    if (le32toh(head[1]) > buffer->n)
        return -NM_ECORRUPT;
    buffer->n = le32toh(head[1]);
    return nm_crc32c(0, buffer->p, buffer->n) == le32toh(head[2]) ? 0 : -NM_ECORRUPT;
}

static void old_file_import(const char *name, void *arg)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    _cleanup_free_ char *bad = NULL;
    struct statedb *db = arg;

    old_file_read(db->env, name, &buffer);
    if (buffer.n < OLD_HEAD || memcmp(buffer.p, "NMC1", 4) != 0 ||
        nm_has_suffix(name, ".bad"))
        return; /* not a file of the saved state */
    if (!db->old_files)
        db->old_files = nm_map_new();
    if (nm_has_suffix(name, ".tmp")) {
        nm_map_put(db->old_files, name, db); /* an incomplete file: only delete it */
    } else if (old_file_decode(&buffer) == 0) {
        nm_map_put(db->old_files, name, db);
        statedb_add_waiting(db, name, buffer.p, buffer.n);
    } else {
        log_error(CLIENT_LOG,
                  "the saved state of the client is damaged; the file was "
                  "renamed",
                  "file", name, NULL);
        bad = nm_asprintf("%s.bad", name);
        db->env->fs.rename(db->env, name, bad);
    }
}

/* Returns true if ACCEPT_FILE exists, and adds it to the files to delete [I7]. */
static bool statedb_take_consent(struct statedb *db)
{
    int fd = db->env->fs.open(db->env, ACCEPT_FILE, O_PATH, 0);

    if (fd < 0)
        return false;
    db->env->fs.close(db->env, fd);
    db->old_files = nm_map_new();
    nm_map_put(db->old_files, ACCEPT_FILE, db);
    return true;
}

struct statedb *statedb_new(struct nm_env *env)
{
    struct statedb *db = nm_alloc(sizeof *db);
    bool damaged;
    int r;

    db->env = env;
    db->waiting = nm_map_new();
    db->index = nm_map_new();
    r = journal_open(&db->journal, env, index_on_record, db, &damaged);
    if (r < 0 && r != -NM_ECORRUPT) {
        db->open_error = r;
        return db;
    }
    if (!statedb_take_consent(db) && damaged) {
        db->open_error = -NM_ECORRUPT;
        return db;
    }
    if (r < 0)
        journal_discard(env);
    if (r < 0 || damaged)
        log_error(CLIENT_LOG,
                  r < 0 ? "the saved state of the client cannot be read"
                        : "a part of the client's saved state is damaged and ignored",
                  "file", "journal", "reason", nm_code_text(r < 0 ? r : -NM_ECORRUPT),
                  NULL);
    (void)env->fs.list(env, ".", old_file_import, db);
    return db;
}

int statedb_check_readable(const struct statedb *db, struct nm_error *reterr)
{
    if (!db->open_error)
        return 0;
    if (db->open_error == -NM_ECORRUPT)
        return nm_fail(reterr, NM_EINVALID,
                       "the file 'journal' in the client's state_dir is damaged, so "
                       "tasks could run again: check the disk, and stop the jobs that "
                       "must not run twice. Then create the file '" ACCEPT_FILE
                       "' beside it");
    if (db->open_error == -EPROTO)
        return nm_fail(reterr, NM_EINVALID,
                       "the client's journal has a newer format: use the newer release "
                       "again. To downgrade, drain the node with that release, and then "
                       "empty the client's state_dir");
    return nm_fail(reterr, db->open_error,
                   "cannot read the file 'journal' in the client's state_dir: %s; check "
                   "its owner and its disk",
                   nm_code_text(db->open_error));
}

void statedb_free(struct statedb *db)
{
    if (!db)
        return;
    assert(!db->busy);
    env_timer_cancel(db->env, &db->retry);
    env_timer_cancel(db->env, &db->sync_timer);
    db->is_closed = true;
    if (db->scheduled) /* the scheduled statedb_start_write() frees db */
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->waiting, &iter);)
        put_free(iter.val);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(db->index, &iter);)
        free(iter.val);
    nm_map_free(db->waiting);
    nm_map_free(db->index);
    nm_map_free(db->old_files);
    journal_close(&db->journal);
    free(db);
}

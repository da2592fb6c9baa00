/* SPDX-License-Identifier: Apache-2.0 */
#include "base/node_mounts.h"

#include <pthread.h>
#include <signal.h>

#include "base/clock.h"
#include "common/task/path_walk.h"

#define WAIT_NS NM_SECOND
#define AWAITED_CPU_NS                                                                   \
    (50 * NM_MILLISECOND) /* Nobody waits for a more expensive read.                     \
                           */
#define ROWS_PER_CLOCK_READ 64
#define PAUSE_PER_CPU_TIME 9
#define PAUSE_MAX_NS (10 * NM_SECOND)

/* The result of the last complete read, and the state of the next one. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct nm_buf rows; /* the texts of each row, each with its null character */
    size_t count;
    bool has_result, is_reading;
    int64_t wait_end_ns, next_read_ns; /* monotonic */
} cache = { .lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER };

static void cache_end_waits(void)
{
    pthread_mutex_lock(&cache.lock);
    cache.wait_end_ns = 0;
    pthread_cond_broadcast(&cache.changed);
    pthread_mutex_unlock(&cache.lock);
}

static int64_t thread_get_cpu_ns(void)
{
    struct timespec used = { 0 };

    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    return used.tv_sec * NM_SECOND + used.tv_nsec;
}

/* Returns true for the mounts that the launcher creates for containers. Jobs choose their
 * number, and their sources are folders of tasks, so no caller needs them. */
static bool point_serves_container(const char *point)
{
    enum { UUID_LENGTH = 36 };
    const char *suffix = strstr(point, NM_MOUNTS_SUFFIX "/");
    char id[UUID_LENGTH + 1] = "";

    if (suffix && suffix - point > UUID_LENGTH)
        memcpy(id, suffix - UUID_LENGTH, UUID_LENGTH);
    return nm_is_uuid(id);
}

/* Returns false if the table is incomplete. */
static bool rows_read(struct nm_buf *rows, size_t *ret_count)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = nm_mount_table_open();
    size_t read_count = 0;

    for (struct nm_mount_row row; nm_mount_table_next(&table, &row);) {
        const char *texts[] = { row.device, row.root, row.point, row.type, row.source };
        bool is_long = strlen(row.point) > NM_MOUNT_PATH_BYTES_MAX;

        if (strlen(row.root) > NM_MOUNT_PATH_BYTES_MAX) {
            row.root[NM_MOUNT_PATH_BYTES_MAX] = '\0';
            cache_end_waits();
        } else if (is_long || (++read_count % ROWS_PER_CLOCK_READ == 0 &&
                               thread_get_cpu_ns() > AWAITED_CPU_NS)) {
            cache_end_waits();
        }
        if (is_long || point_serves_container(row.point))
            continue;
        ++*ret_count;
        for (size_t i = 0; i < NM_COUNT(texts); i++)
            nm_buf_put(rows, texts[i], strlen(texts[i]) + 1);
    }
    return nm_mount_table_is_complete(&table);
}

static void *cache_refresh(void *unused)
{
    struct nm_buf rows = { 0 };
    size_t count = 0;
    bool is_complete = rows_read(&rows, &count);

    pthread_mutex_lock(&cache.lock);
    nm_buf_done(is_complete ? &cache.rows : &rows);
    if (is_complete) {
        cache.rows = rows;
        cache.count = count;
    }
    cache.next_read_ns =
        nm_mono_ns() + NM_MIN(thread_get_cpu_ns() * PAUSE_PER_CPU_TIME, PAUSE_MAX_NS);
    cache.has_result = true;
    cache.is_reading = false;
    pthread_cond_broadcast(&cache.changed);
    pthread_mutex_unlock(&cache.lock);
    return unused;
}

static void cache_start_refresh(void)
{
    sigset_t all, before;
    pthread_t thread;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    cache.wait_end_ns = nm_mono_ns() + WAIT_NS;
    cache.is_reading = pthread_create(&thread, NULL, cache_refresh, NULL) == 0;
    if (cache.is_reading)
        pthread_detach(thread);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}

/* Only the first read has no substitute. */
static void cache_wait_for_refresh(void)
{
    while (cache.is_reading && (!cache.has_result || nm_mono_ns() < cache.wait_end_ns)) {
        int64_t end_ns = cache.has_result ? cache.wait_end_ns : nm_mono_ns() + WAIT_NS;
        struct timespec end = { end_ns / NM_SECOND, end_ns % NM_SECOND };

        pthread_cond_clockwait(&cache.changed, &cache.lock, CLOCK_MONOTONIC, &end);
    }
}

struct nm_mounts nm_node_mounts_list(struct nm_arena *arena)
{
    struct nm_mounts mounts;
    char *text;

    pthread_mutex_lock(&cache.lock);
    if (!cache.is_reading && nm_mono_ns() >= cache.next_read_ns)
        cache_start_refresh();
    cache_wait_for_refresh();
    text = nm_arena_mem(arena, nm_buf_cstr(&cache.rows), cache.rows.n + 1);
    mounts.n = cache.count;
    pthread_mutex_unlock(&cache.lock);
    mounts.v = NM_GET_N(arena, mounts.n, struct nm_mount_row);
    for (struct nm_mount_row *row = mounts.v; row < mounts.v + mounts.n; row++) {
        char **members[] = { &row->device, &row->root, &row->point, &row->type,
                             &row->source };

        for (size_t i = 0; i < NM_COUNT(members); i++, text += strlen(text) + 1)
            *members[i] = text;
    }
    return mounts;
}

nomad_strings nm_remote_mounts_list(struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    struct nm_mounts mounts = nm_node_mounts_list(scratch);
    nomad_strings remote = { .v = NM_GET_N(arena, mounts.n, const char *) };

    for (size_t i = 0; i < mounts.n; i++)
        if (mount_type_is_remote(mounts.v[i].type))
            remote.v[remote.n++] = nm_arena_str(arena, mounts.v[i].point);
    return remote;
}

bool nm_mount_is_local_disk(const struct nm_mount_row *mount)
{
    /* Many programs give their FUSE mounts the source "/dev/fuse". */
    return mount->source[0] == '/' && mount->source[1] != '/' &&
           !mount_type_is_remote(mount->type);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Queues writes to the Raft log as steps for a worker thread, and combines entries into
 * batches (group commit without a timer).
 *
 *   wal_append ----> if the last waiting step is a batch that is not full, join it,
 *                    else create a step                    \
 *   vote, compact, install ----> create a step              > steps, in order
 *   no step runs ----> the first step goes to a worker     /
 *   the step is done: 0 ----> call its callbacks, then run the next step
 *                     disk full ----> run it again after a second
 *                     any other error ----> fatal [W5]
 *
 * So a batch consists of the entries that arrived while the previous one was synced:
 * under load many entries share one fdatasync; when idle, an entry does not wait. */
#include "wal/wal_internal.h"

#include "base/logging/log.h"

#define DISK_FULL_RETRY_NS NM_SECOND

static void wal_run_next_step(struct wal *wal);

void wal_fail(struct wal *wal, const char *what, int result)
{
    char text[400];

    if (wal->dead)
        return;
    wal->dead = true;
    snprintf(text, sizeof text, "%s: %s", what, nm_code_text(result));
    log_error("wal",
              "a write to the disk failed; the agent stops, because the content of the "
              "log is now unknown",
              "reason", text, NULL);
    if (!wal->o.fatal)
        abort();
    wal->o.fatal(wal->o.arg, text);
}

static void wal_destroy(struct wal *wal)
{
    struct nm_list *it;

    while ((it = wal->steps.next) != &wal->steps) {
        struct wal_step *step = NM_CONTAINER(it, struct wal_step, link);

        nm_list_del(it);
        nm_buf_done(&step->buf);
        free(step->calls);
        free(step);
    }
    for (size_t i = 0; i < wal->snap_n; i++)
        free(wal->snap[i].meta);
    wal_disk_done(&wal->disk);
    free(wal);
}

void wal_work_begin(struct wal *wal)
{
    wal->works++;
}

bool wal_work_end(struct wal *wal)
{
    assert(wal->works > 0);
    if (--wal->works == 0 && wal->closing) {
        wal_destroy(wal);
        return false;
    }
    return true;
}

int wal_open(struct nm_env *env, const struct wal_options *options, struct wal **ret,
             struct wal_recovered *ret_state, struct nm_error *reterr)
{
    struct wal *wal = nm_alloc(sizeof *wal);
    int r;

    wal->env = env;
    wal->o = *options;
    nm_list_init(&wal->steps);
    wal->disk = (struct wal_disk){ .env = env,
                                   .dir = nm_strdup(options->dir),
                                   .dirfd = -1,
                                   .fd = -1,
                                   .segment_bytes = options->segment_bytes
                                                        ? options->segment_bytes
                                                        : WAL_SEGMENT_DEFAULT };
    wal->o.dir = wal->disk.dir;
    r = wal_recover(wal, ret_state, reterr);
    if (r < 0) {
        wal_destroy(wal);
        return r;
    }
    wal->last = ret_state->first + ret_state->n - 1;
    wal->stats.segments = wal->disk.seg_n;
    *ret = wal;
    return 0;
}

void wal_close(struct wal *wal)
{
    if (!wal)
        return;
    env_timer_cancel(wal->env, &wal->retry);
    wal->closing = true;
    if (wal->works == 0)
        wal_destroy(wal);
}

/* ---- steps ------------------------------------------------------------------------- */
static struct wal_step *step_new(struct wal *wal, enum wal_step_kind kind)
{
    struct wal_step *step = nm_alloc(sizeof *step);

    step->kind = kind;
    nm_list_add(&wal->steps, &step->link);
    return step;
}

static void step_add_callback(struct wal_step *step, wal_cb *cb, void *arg)
{
    if (step->calls_n == step->calls_cap) {
        step->calls_cap = step->calls_cap ? step->calls_cap * 2 : 4;
        step->calls = nm_realloc(step->calls, step->calls_cap, sizeof *step->calls);
    }
    step->calls[step->calls_n++] = (struct wal_call){ cb, arg };
}

static struct wal_step *wal_first_step(struct wal *wal)
{
    return nm_list_empty(&wal->steps)
               ? NULL
               : NM_CONTAINER(wal->steps.next, struct wal_step, link);
}

static void step_run(void *arg)
{
    struct wal *wal = arg;
    struct wal_step *step = wal_first_step(wal);

    switch (step->kind) {
    case STEP_BATCH:
        step->r = wal_disk_write_batch(&wal->disk, step);
        break;
    case STEP_VOTE:
        step->r = wal_disk_write_vote(&wal->disk, step->a, step->b);
        break;
    case STEP_COMPACT:
        step->r = wal_disk_compact(&wal->disk, step->a);
        break;
    case STEP_ADOPT:
        step->r = wal_adopt_run(wal, step->a, step->b);
        break;
    case STEP_INSTALL:
        step->r = wal_install_run(wal, step->a, step->b);
        break;
    }
}

static void wal_on_retry(void *arg)
{
    wal_run_next_step(arg);
}

static void wal_wait_for_space(struct wal *wal)
{
    if (!wal->full)
        log_error("wal",
                  "the disk is full: the log is not written until space is "
                  "available",
                  "reason", wal->disk.error, NULL);
    wal->full = true;
    env_timer(wal->env, &wal->retry, DISK_FULL_RETRY_NS, wal_on_retry, wal);
}

static void wal_count_step(struct wal *wal, const struct wal_step *step)
{
    if (wal->full)
        log_info("wal", "the disk has free space again; the log is written", NULL);
    wal->full = false;
    if (wal->disk.took_spare)
        log_error("wal",
                  "the log uses its last reserved space: free disk space now, or stop "
                  "the job that fills the disk",
                  NULL);
    wal->disk.took_spare = false;
    wal->stats.segments = wal->disk.seg_n;
    if (step->kind != STEP_BATCH)
        return;
    wal->stats.syncs++;
    wal->stats.entries += step->count;
    wal->stats.bytes += wal_round_up(step->buf.n);
    wal->stats.entries_max_per_sync =
        NM_MAX(wal->stats.entries_max_per_sync, step->count);
}

static void step_done(void *arg)
{
    struct wal *wal = arg;
    struct wal_step *step = wal_first_step(wal);

    wal->running = false;
    if (!wal_work_end(wal) || wal->closing || wal->dead)
        return;
    if (step->r == -ENOSPC || step->r == -EDQUOT) {
        wal_wait_for_space(wal);
        return;
    }
    if (step->r < 0) {
        wal_fail(wal, wal->disk.error, step->r);
        return;
    }
    wal_count_step(wal, step);
    if (step->kind == STEP_INSTALL || step->kind == STEP_ADOPT)
        wal_install_done(wal, step->a, step->b);
    nm_list_del(&step->link);
    /* The next batch is written while the callbacks of this one run. */
    wal_run_next_step(wal);
    wal_work_begin(wal); /* a callback can close the wal */
    for (size_t i = 0; i < step->calls_n && !wal->closing && !wal->dead; i++)
        if (step->calls[i].cb)
            step->calls[i].cb(step->calls[i].arg, 0);
    nm_buf_done(&step->buf);
    free(step->calls);
    free(step);
    wal_work_end(wal);
}

static void wal_run_next_step(struct wal *wal)
{
    if (wal->running || wal->dead || wal->closing || nm_list_empty(&wal->steps) ||
        wal->retry.armed)
        return;
    wal->running = true;
    wal->work = (struct nm_work){ .run = step_run, .done = step_done, .arg = wal };
    wal_work_begin(wal);
    wal->env->work(wal->env, &wal->work);
}

/* ---- requests ---------------------------------------------------------------------- */
static void batch_add_record(struct nm_buf *buffer, uint64_t index,
                             const struct wal_entry *entry)
{
    uint8_t head[WAL_RECORD_HEAD] = { 0 };

    wal_put64(head, index);
    wal_put64(head + 8, entry->term);
    wal_put32(head + 16, (uint32_t)entry->n);
    head[20] = entry->type;
    nm_buf_put(buffer, head, sizeof head);
    nm_buf_put(buffer, entry->bytes, entry->n);
}

/* Returns the last queued batch if it still accepts records, or else a new batch. */
static struct wal_step *wal_get_open_batch(struct wal *wal)
{
    struct nm_list *tail = wal->steps.prev;
    struct wal_step *step = NM_CONTAINER(tail, struct wal_step, link);

    if (nm_list_empty(&wal->steps) || step->kind != STEP_BATCH ||
        step->buf.n >= WAL_BATCH_BYTES ||
        ((wal->running || wal->retry.armed) && tail == wal->steps.next)) {
        uint8_t head[WAL_BATCH_HEAD] = { 0 };

        step = step_new(wal, STEP_BATCH);
        nm_buf_put(&step->buf, head, sizeof head);
    }
    return step;
}

static struct wal_step *wal_queue_entries(struct wal *wal, uint64_t index,
                                          const struct wal_entry *e, size_t n)
{
    struct wal_step *step = NULL;

    assert(n > 0 && index > 0 && index <= wal->last + 1);
    for (size_t i = 0; i < n; i++) {
        assert(e[i].n <= WAL_ENTRY_MAX);
        step = wal_get_open_batch(wal);
        batch_add_record(&step->buf, index + i, &e[i]);
        step->count++;
        step->last = NM_MAX(step->last, index + i);
    }
    wal->last = index + n - 1;
    wal->stats.appends++;
    return step;
}

void wal_append(struct wal *wal, uint64_t index, const struct wal_entry *entry, size_t n,
                wal_cb *cb, void *arg)
{
    nm_assert_loop();
    step_add_callback(wal_queue_entries(wal, index, entry, n), cb, arg);
    wal_run_next_step(wal);
}

void wal_write_vote(struct wal *wal, uint64_t term, uint64_t vote, wal_cb *cb, void *arg)
{
    struct wal_step *step;

    nm_assert_loop();
    step = step_new(wal, STEP_VOTE);
    step->a = term;
    step->b = vote;
    step_add_callback(step, cb, arg);
    wal_run_next_step(wal);
}

void wal_compact(struct wal *wal, uint64_t index, wal_cb *cb, void *arg)
{
    struct wal_step *step;

    nm_assert_loop();
    step = step_new(wal, STEP_COMPACT);
    step->a = index;
    step_add_callback(step, cb, arg);
    wal_run_next_step(wal);
}

void wal_install_snapshot(struct wal *wal, uint64_t index, uint64_t term, wal_cb *cb,
                          void *arg)
{
    struct wal_step *step;

    nm_assert_loop();
    step = step_new(wal, STEP_INSTALL);
    step->a = index;
    step->b = term;
    wal->last = index;
    step_add_callback(step, cb, arg);
    wal_run_next_step(wal);
}

void wal_adopt_snapshot(struct wal *wal, uint64_t index, uint64_t term, wal_cb *cb,
                        void *arg)
{
    struct wal_step *step;

    nm_assert_loop();
    step = step_new(wal, STEP_ADOPT);
    step->a = index;
    step->b = term;
    step_add_callback(step, cb, arg);
    wal_run_next_step(wal);
}

int wal_append_blocking(struct wal *wal, uint64_t index, const struct wal_entry *entry,
                        size_t n)
{
    int r = 0;

    assert(!wal->running && nm_list_empty(&wal->steps));
    wal_queue_entries(wal, index, entry, n);
    while (!nm_list_empty(&wal->steps)) {
        struct wal_step *step = wal_first_step(wal);

        if (r >= 0)
            r = wal_disk_write_batch(&wal->disk, step);
        nm_list_del(&step->link);
        nm_buf_done(&step->buf);
        free(step);
    }
    return r;
}

int wal_write_vote_blocking(struct wal *wal, uint64_t term, uint64_t vote)
{
    assert(!wal->running && nm_list_empty(&wal->steps));
    return wal_disk_write_vote(&wal->disk, term, vote);
}

int wal_reset_blocking(struct wal *wal, uint64_t next)
{
    assert(!wal->running && nm_list_empty(&wal->steps));
    wal->last = next - 1;
    return wal_disk_reset(&wal->disk, next);
}

bool wal_is_full(const struct wal *wal)
{
    return wal->full;
}

void wal_get_stats(const struct wal *wal, struct wal_stats *ret)
{
    *ret = wal->stats;
    ret->pending = 0;
    NM_LIST_EACH (it, &wal->steps)
        ret->pending++;
}

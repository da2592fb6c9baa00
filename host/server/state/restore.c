/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the state by a snapshot of the consensus: the server starts, was too far
 * behind, or applies the restore of a backup (restore_backup.c).
 *
 *    Worker:   decodes the bytes into objects, in parts, then builds the trees, the
 *              indexes and the scheduler's data.
 *
 *    Loop:     swaps the new and the old state, wakes the blocked queries in batches,
 *              lets the consensus continue, and frees the old state in batches.
 *
 * [S1] Until the swap only the worker uses the new state. The old state answers reads,
 * and no entry is applied to it.
 *
 * [S2] The snapshot stays on the disk: after a crash the restore starts again.
 *
 * [S3] Clients check the cluster's ID when they connect. Their sessions end before the
 * state of another cluster answers a query. */
#include "server/internal.h"
#include "server/state/restore.h"
#include "server/evaluation/fiber_queue.h"

#include "base/logging/log.h"
#include "rpc/rpc.h"

#define PART (4u << 20)     /* bytes that the worker decodes in one call */
#define PART_DEV (4u << 10) /* small, so that small states have several parts, too */
#define WAKE 256u           /* blocked queries woken in one loop iteration */
#define FREE 8u             /* rows freed between two checks of the time */
#define FREE_NS (NM_MILLISECOND / 4)
#define READ_SHARE 60 /* percent of the work that is done when all bytes are decoded */

struct restoring {
    struct server *s; /* NULL: the server was freed */
    struct nm_env *env;
    struct nm_list link; /* member of server.replaced */
    struct consensus_saved *from;
    struct fsm_restore *reads;
    uint64_t log_index; /* position of the snapshot in the log */
    bool is_backup;     /* a backup was restored between the old and the new state */
    uint64_t bytes, read, part; /* used by the worker */
    int percent;
    struct store *store; /* the new state; after the swap the old one */
    struct sched *sched;
    int64_t began;
    struct nm_work work;
    /* all: all bytes are decoded; built: the state is built; away: a worker is using this
     * struct */
    bool all, built, away;
    int result;
    struct nm_error e;
};

/* ---- on a worker ------------------------------------------------------------------- */
static void restoring_decode_part(void *arg)
{
    struct restoring *r = arg;
    uint64_t until = r->read + r->part;
    const void *p;
    int64_t n = 1;

    while (r->result >= 0 && n > 0 && r->read < until) {
        n = consensus_saved_read(r->from, &p, &r->e);
        r->result = n > 0 ? fsm_restore_add(r->reads, p, (size_t)n, &r->e) : (int)n;
        r->read += n > 0 ? (uint64_t)n : 0;
    }
    r->all = n == 0;
}

static void restoring_build(void *arg)
{
    struct restoring *r = arg;

    r->result = fsm_restore_end(nm_take(&r->reads), &r->e);
    if (r->result < 0)
        return;
    r->sched = sched_new(r->store);
    r->built = true;
}

/* ---- freeing the old state --------------------------------------------------------- */
static void restoring_free(struct restoring *r)
{
    fsm_restore_abort(r->reads);
    consensus_saved_free(r->from);
    sched_free(r->sched);
    store_free(r->store);
    free(r);
}

/* Frees some rows. Returns true when nothing is left. */
static bool restoring_free_some(struct restoring *r)
{
    if (r->sched && sched_free_some(r->sched, FREE))
        r->sched = NULL;
    else if (!r->sched && store_free_some(r->store, FREE))
        r->store = NULL;
    return !r->store;
}

static void restoring_free_replaced(void *arg)
{
    struct server *s = arg;
    struct restoring *r = NM_CONTAINER(s->replaced.next, struct restoring, link);
    int64_t began = env_mono(s->env);
    bool gone;

    do
        gone = restoring_free_some(r);
    while (!gone && env_mono(s->env) - began < FREE_NS);
    if (gone) {
        nm_list_del(&r->link);
        restoring_free(r);
    }
    if (!nm_list_empty(&s->replaced))
        env_timer(s->env, &s->replaced_timer, 0, restoring_free_replaced, s);
}

/* ---- on the loop ------------------------------------------------------------------- */
static void restoring_finish(struct server *s)
{
    struct restoring *r = nm_take(&s->restoring);
    struct nm_error e = r->e;
    bool is_backup = r->is_backup, failed = r->result < 0;

    env_timer_cancel(s->env, &s->restore_timer);
    consensus_saved_free(nm_take(&r->from));
    if (failed) {
        restoring_free(r);
    } else {
        log_info("server", "the state was restored", "milliseconds",
                 LOG_INT((env_mono(s->env) - r->began) / NM_MILLISECOND), NULL);
        nm_list_add(&s->replaced, &r->link);
        env_timer(s->env, &s->replaced_timer, 0, restoring_free_replaced, s);
    }
    if (is_backup) {
        s->refuses_proposals = false;
        propose_report_restored(s);
    }
    consensus_finish_apply(s->consensus, failed ? &e : NULL);
}

static void restoring_wake_queries(void *arg)
{
    struct server *s = arg;

    if (store_watch_fire_some(s->store, WAKE))
        restoring_finish(s);
    else
        env_timer(s->env, &s->restore_timer, 0, restoring_wake_queries, s);
}

static void restoring_continue(void *arg);

static void restoring_start_work(struct restoring *r)
{
    r->work = (struct nm_work){ .run = r->all ? restoring_build : restoring_decode_part,
                                .done = restoring_continue,
                                .arg = r };
    r->away = true;
    r->env->work(r->env, &r->work);
}

/* Returns true if another cluster's state replaces a state that has allocations. */
static bool restoring_abandons_clients(const struct restoring *restoring)
{
    const struct store *current = restoring->s->store;
    const struct nm_cluster_metadata *before = store_cluster_meta(current);
    const struct nm_cluster_metadata *after = store_cluster_meta(restoring->store);

    return before && store_count(current, STORE_ALLOCS) &&
           !(after && nm_streq(before->cluster_id, after->cluster_id));
}

/* Swaps the old and the new state. If an evaluation is paused, waits until it has
 * finished, because it uses the old state. */
static void restoring_swap(void *arg)
{
    struct server *s = arg;
    struct restoring *r = s->restoring;
    uint64_t offset = store_latest_index(r->store) - r->log_index;

    if (sched_is_busy(s->sched)) {
        env_timer(s->env, &s->restore_timer, NM_MILLISECOND, restoring_swap, s);
        return;
    }
    r->is_backup = offset != s->index_offset; /* [B1] of restore_backup.c */
    s->index_offset = offset;
    if (s->rpc && restoring_abandons_clients(r)) /* [S3] */
        rpc_close_clients(s->rpc);
    store_swap(s->store, r->store);
    sched_swap(s->sched, r->sched);
    env_timer(s->env, &s->restore_timer, 0, restoring_wake_queries, s);
}

static void restoring_continue(void *arg)
{
    struct restoring *r = arg;
    struct server *s = r->s;

    r->away = false;
    if (!s) {
        restoring_free(r);
    } else if (r->result < 0) {
        restoring_finish(s);
    } else if (r->built) {
        restoring_swap(s);
    } else {
        r->percent = (int)(NM_MIN(r->read, r->bytes) * READ_SHARE / r->bytes);
        restoring_start_work(r);
    }
}

void restore_snapshot(struct server *s, uint64_t log_index, struct consensus_saved *take)
{
    struct restoring *r = s->restoring = nm_alloc(sizeof *r);

    r->s = s;
    r->env = s->env;
    r->began = env_mono(s->env);
    r->part = s->o.dev ? PART_DEV : PART;
    r->from = take;
    r->log_index = log_index;
    r->bytes = NM_MAX(consensus_saved_bytes(take), 1);
    r->store = store_new();
    r->reads = fsm_restore_new(r->store);
    restoring_start_work(r);
}

void restore_free(struct server *s)
{
    struct restoring *r = nm_take(&s->restoring);

    env_timer_cancel(s->env, &s->restore_timer);
    env_timer_cancel(s->env, &s->replaced_timer);
    if (r && !r->away)
        restoring_free(r);
    else if (r)
        r->s = NULL; /* the worker still uses it; restoring_continue() frees it */
    while (!nm_list_empty(&s->replaced)) {
        r = NM_CONTAINER(s->replaced.next, struct restoring, link);
        nm_list_del(&r->link);
        restoring_free(r);
    }
}

int server_restoring(const struct server *s)
{
    if (s->restoring)
        return s->restoring->percent;
    return s->refuses_proposals ? 0 : consensus_recovered_percent(s->consensus);
}

uint64_t server_state_index(const struct server *s, uint64_t log_index)
{
    return log_index ? log_index + s->index_offset : 0;
}

bool server_is_blank(const struct server *s)
{
    return consensus_get_applied(s->consensus) == 0 ||
           consensus_recovered_percent(s->consensus) >= 0;
}

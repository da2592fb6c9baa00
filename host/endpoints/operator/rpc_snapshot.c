/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Operator.SnapshotSave and SnapshotRestore: save the whole state to an archive,
 * and restore it.
 *
 *   save      freeze the state (cheap) -> encode a slice in each loop iteration
 *             -> worker thread: tar, gzip
 *   restore   worker thread: unpack, verify, and load into a temporary store to check it
 *             -> padding entries -> slices of the state as log entries; the last one
 *             replaces the state on every server
 *
 *   [R1] Indexes only increase: entries without effect move the log to the index of the
 *        saved state, so that blocking queries with an index from that state return. */
#include "base/logging/log.h"
#include "endpoints/internal.h"

/* bytes of the state that are encoded in one loop iteration */
#define SLICE (24u << 10)
#define PART (1u << 20)          /* bytes in one buffer while saving */
#define ENTRY_BYTES (128u << 10) /* bytes in one log entry while restoring */
#define ENTRIES 8u               /* log entries in progress at a time */
#define PADS_MAX 4000000
#define WINDOW 512

struct server_snapshot {
    struct server *s;
    struct nm_list node;
    struct srv_call *c; /* the call that waits for the result, or NULL */
    /* callback of server_snapshot(), or NULL; if `c` is NULL too, the snapshot was
     * canceled */
    server_snapshot_cb *cb;
    void *arg;
    struct fsm_snapshot *snap;
    struct archive_meta meta;
    struct nm_buf state, archive;
    struct nm_buf *parts; /* encoded parts of the state, while saving */
    size_t parts_n;
    /* memory of the request, which contains the archive to restore */
    struct nm_arena *request;
    nm_bytes asked;
    uint8_t sum[64];
    size_t sum_n;
    struct nm_timer timer;
    struct nm_work work;
    int result;
    struct nm_error e;
    /* for restores */
    uint64_t index, pads, number;
    size_t offset, flying;
};

static struct server_snapshot *snapshot_new(struct server *s, struct srv_call *c)
{
    struct server_snapshot *j = nm_alloc(sizeof *j);

    j->s = s;
    j->c = c;
    nm_list_add(&srv_methods(s)->snapshots, &j->node);
    return j;
}

static void snapshot_join_parts(struct server_snapshot *j)
{
    for (size_t i = 0; i < j->parts_n; i++) {
        nm_buf_put(&j->state, j->parts[i].p, j->parts[i].n);
        nm_buf_done(&j->parts[i]);
    }
    free(nm_take(&j->parts));
    j->parts_n = 0;
}

static void snapshot_free(struct server_snapshot *j)
{
    /* Cancel the timer only if it is armed: otherwise j->s may already be freed. */
    if (j->timer.armed)
        env_timer_cancel(server_env(j->s), &j->timer);
    nm_list_del(&j->node);
    fsm_snapshot_end(j->snap);
    snapshot_join_parts(j);
    nm_buf_done(&j->state);
    nm_buf_done(&j->archive);
    nm_arena_unref(j->request);
    free(j);
}

/* ---- save -------------------------------------------------------------------------- */

static void snapshot_run_pack(void *arg)
{
    struct server_snapshot *j = arg;

    snapshot_join_parts(j);
    j->result = archive_pack(&j->meta, j->state.p, j->state.n, &j->archive);
    j->sum_n = nm_digest(NM_SHA256, j->archive.p, j->archive.n, j->sum);
    nm_buf_done(&j->state);
}

static void snapshot_on_packed(void *arg)
{
    struct server_snapshot *j = arg;
    struct srv_call *c = j->c;
    struct nm_snapshot_save_response *r;
    struct nm_buf b = { 0 };

    if (j->cb && j->result < 0)
        nm_fail(&j->e, j->result, "failed to write the snapshot: %s",
                nm_code_text(j->result));
    if (j->cb)
        j->cb(j->result < 0 ? &j->e : NULL, j->result < 0 ? NULL : &j->archive,
              j->meta.index, j->arg);
    if (c && j->result < 0) {
        srv_fail_http(c, 500, "failed to write the snapshot: %s",
                      nm_code_text(j->result));
    } else if (c) {
        r = c->resp;
        nm_base64(&b, j->sum, j->sum_n, false);
        r->digest = nm_arena_printf(c->a, "sha-256=%s", nm_buf_cstr(&b));
        r->archive = (nm_bytes){ (uint32_t)j->archive.n, j->archive.p };
        /* take the buffer instead of copying it */
        nm_arena_atexit(c->a, free, nm_take(&j->archive.p));
        r->meta.index = j->meta.index;
        r->meta.known_leader = true;
        r->meta.next_token = "";
        nm_buf_done(&b);
        srv_reply(c);
    }
    snapshot_free(j);
}

/* Returns the buffer to fill next. A single growing buffer would be copied repeatedly. */
static struct nm_buf *snapshot_get_part(struct server_snapshot *j)
{
    if (!j->parts_n || j->parts[j->parts_n - 1].n >= PART) {
        j->parts = nm_realloc(j->parts, j->parts_n + 1, sizeof *j->parts);
        j->parts[j->parts_n++] = (struct nm_buf){ 0 };
    }
    return &j->parts[j->parts_n - 1];
}

static void snapshot_save_slice(void *arg)
{
    struct server_snapshot *j = arg;

    if (fsm_snapshot_next(j->snap, snapshot_get_part(j), SLICE) > 0) {
        env_timer(server_env(j->s), &j->timer, 0, snapshot_save_slice, j);
        return;
    }
    server_end_snapshot(j->s, nm_take(&j->snap));
    j->work = (struct nm_work){ .run = snapshot_run_pack,
                                .done = snapshot_on_packed,
                                .arg = j };
    server_env(j->s)->work(server_env(j->s), &j->work);
}

static void snapshot_start_save(struct server_snapshot *j)
{
    struct server *s = j->s;
    struct consensus_stats st;

    consensus_get_stats(server_consensus(s), &st);
    j->meta = (struct archive_meta){ .index = st.applied_index,
                                     .term = st.last_term,
                                     .id = server_node_id(s),
                                     .address = server_get_options(s)->rpc_address,
                                     .time_ns = env_now(server_env(s)) };
    j->snap = fsm_snapshot_begin(server_store(s), st.applied_index);
    env_timer(server_env(s), &j->timer, 0, snapshot_save_slice, j);
}

static void snapshot_save(struct srv_call *c)
{
    snapshot_start_save(snapshot_new(c->s, c));
}

struct server_snapshot *server_snapshot(struct server *s, server_snapshot_cb *cb,
                                        void *arg)
{
    struct server_snapshot *j = snapshot_new(s, NULL);

    j->cb = cb;
    j->arg = arg;
    snapshot_start_save(j);
    return j;
}

static void snapshot_abandon(struct server_snapshot *j)
{
    bool waiting = j->timer.armed && !j->flying;

    env_timer_cancel(server_env(j->s), &j->timer);
    j->c = NULL;
    j->cb = NULL;
    if (waiting || j->snap) {
        snapshot_free(j);
    } else { /* in use by a worker thread or the log; their callback frees it */
        nm_list_del(&j->node);
        nm_list_init(&j->node);
    }
}

void server_snapshot_cancel(struct server_snapshot *j)
{
    if (j->snap)
        server_end_snapshot(j->s, nm_take(&j->snap));
    snapshot_abandon(j);
}

/* ---- restore ----------------------------------------------------------------------- */

static void snapshot_restore_continue(void *arg);

static void snapshot_fail_restore(struct server_snapshot *j)
{
    struct srv_call *c = nm_take(&j->c);

    if (c)
        srv_fail_http(c, 500, "failed to restore from snapshot: %s", j->e.what);
}

/* Frees the state buffer. Runs on a worker thread, because freeing a large state takes
 * milliseconds. */
static void snapshot_run_free_state(void *arg)
{
    nm_buf_done(&((struct server_snapshot *)arg)->state);
}

static void snapshot_on_state_freed(void *arg)
{
    snapshot_free(arg);
}

static void snapshot_on_entry_applied(void *arg, const struct nm_error *e, uint64_t index,
                                      const struct fsm_result *res)
{
    struct server_snapshot *j = arg;
    struct nm_generic_response *r;

    (void)res;
    if (e && !j->e.code)
        j->e = *e;
    if (--j->flying) {
        if (!j->pads && !j->timer.armed)
            snapshot_restore_continue(j);
        return;
    }
    if (j->e.code)
        snapshot_fail_restore(j);
    if (!j->c) {
        snapshot_free(j);
    } else if (j->offset < j->state.n) {
        snapshot_restore_continue(j);
    } else {
        r = j->c->resp;
        r->meta.index = index;
        srv_reply(nm_take(&j->c));
        env_timer_cancel(server_env(j->s), &j->timer);
        j->work = (struct nm_work){ .run = snapshot_run_free_state,
                                    .done = snapshot_on_state_freed,
                                    .arg = j };
        server_env(j->s)->work(server_env(j->s), &j->work);
    }
}

static void snapshot_propose_entry(struct server_snapshot *j,
                                   struct nm_state_restore *req)
{
    j->flying++;
    server_propose_for_client(j->s, FSM_state_restore, &nm_state_restore_schema, req,
                              snapshot_on_entry_applied, j);
    nm_unref(req);
}

/* Proposes up to WINDOW padding entries, or one slice of the state. Only one slice is
 * proposed in each loop iteration, so that no iteration copies much data. */
static void snapshot_restore_continue(void *arg)
{
    struct server_snapshot *j = arg;
    struct nm_state_restore *req;
    size_t n = NM_MIN(j->state.n - j->offset, (size_t)ENTRY_BYTES);

    if (j->pads) {
        for (int i = 0; i < WINDOW && j->pads; i++, j->pads--) {
            req = NM_MAKE(nm_state_restore);
            req->pad = true;
            snapshot_propose_entry(j, req);
        }
        return;
    }
    if (!n || !j->c || j->e.code || j->flying == ENTRIES)
        return;
    req = NM_MAKE(nm_state_restore);
    req->number = ++j->number;
    req->data = (nm_bytes){ (uint32_t)n, j->state.p + j->offset };
    j->offset += n;
    req->last = j->offset == j->state.n;
    snapshot_propose_entry(j, req);
    if (j->offset < j->state.n)
        env_timer(server_env(j->s), &j->timer, 0, snapshot_restore_continue, j);
}

/* Checks that the state can be read, and gets its index. Runs on a worker thread with a
 * store of its own. */
static int snapshot_check_state(struct server_snapshot *j)
{
    struct store *s = store_new();
    struct fsm_restore *r = fsm_restore_new(s);
    int x;

    fsm_restore_set_untrusted(r);
    x = fsm_restore_add(r, j->state.p, j->state.n, &j->e);

    if (x >= 0)
        x = fsm_restore_end(r, &j->e);
    else
        fsm_restore_abort(r);
    j->index = store_latest_index(s);
    store_free(s);
    return x;
}

static void snapshot_run_unpack(void *arg)
{
    struct server_snapshot *j = arg;

    j->result = archive_unpack(j->asked.p, j->asked.n, &j->state, NULL, &j->e);
    if (j->result >= 0)
        j->result = snapshot_check_state(j);
}

static void snapshot_on_unpacked(void *arg)
{
    struct server_snapshot *j = arg;
    struct consensus_stats st;
    uint64_t index = j->index;

    if (j->c && j->result < 0) {
        snapshot_fail_restore(j);
    } else if (j->c) {
        consensus_get_stats(server_consensus(j->s), &st);
        j->pads = index > st.last_index ? index - st.last_index : 0; /* [R1] */
        if (j->pads > PADS_MAX) {
            nm_fail(&j->e, NM_EVALIDATION,
                    "the snapshot's index %llu is too far ahead of this cluster's index",
                    (unsigned long long)index);
            snapshot_fail_restore(j);
        }
    }
    if (!j->c) {
        snapshot_free(j);
        return;
    }
    log_info("server", "restoring the state from a snapshot", "bytes",
             LOG_INT(j->state.n), "index", LOG_INT(index), NULL);
    snapshot_restore_continue(j);
}

static void snapshot_restore(struct srv_call *c)
{
    const struct nm_snapshot_restore_request *in = c->req;
    struct server_snapshot *j = snapshot_new(c->s, c);

    j->request = nm_arena_ref(c->a); /* keep the request instead of copying the archive */
    j->asked = in->archive;
    j->work = (struct nm_work){ .run = snapshot_run_unpack,
                                .done = snapshot_on_unpacked,
                                .arg = j };
    server_env(c->s)->work(server_env(c->s), &j->work);
}

/* ---- life -------------------------------------------------------------------------- */

void rpc_snapshot_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_operator_snapshot_save, snapshot_save },
        { RPC_operator_snapshot_restore, snapshot_restore },
    };

    nm_list_init(&srv_methods(s)->snapshots);
    srv_register(s, rows, NM_COUNT(rows));
}

/* Abandons all snapshots; their calls have already failed. A snapshot in use by a worker
 * thread is freed when the thread has finished. */
void rpc_snapshot_free(struct server *s)
{
    NM_LIST_EACH_SAFE(it, &srv_methods(s)->snapshots)
    snapshot_abandon(NM_CONTAINER(it, struct server_snapshot, node));
}

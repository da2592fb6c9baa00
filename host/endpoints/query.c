/* SPDX-License-Identifier: Apache-2.0 */
/* Runs read methods, and makes blocking queries wait until their result changes. The
 * rules were measured on Nomad 2.0.5 (docs/internals/servers.md, "Ownership of fields").
 *
 *   [Q1] If MinQueryIndex is 0 or the index of the answer is greater, answer immediately.
 *   [Q2] Else wait for a write to the watched objects, run again, and repeat.
 *   [Q3] When the time is up, answer with the current state. MaxQueryTime 0 or more than
 *        300 s means 300 s. A random part of up to one sixteenth is added.
 *   [Q4] A blocked read stores no answer: each run has memory of its own, which is freed
 *        if its answer is not sent.
 *   [Q5] Equal list requests with the same token share one answer for each state index.
 *   [Q6] A long list is created in several loop iterations. It can contain later writes;
 *        its index is the state index at which the listing began.
 *   [Q7] When a snapshot is restored, all blocked reads are answered immediately: the new
 *        index can be lower than the index that the client has seen, which shows the
 *        client that the state was replaced.
 *   [Q8] After a wait, a leader confirms that it still leads before it answers.
 *   [Q9] Reads with an index from before a restore do not block, either. */
#include "endpoints/internal.h"

#define BLOCK_MAX (300 * NM_SECOND)
#define SHARED_FOR (100 * NM_MILLISECOND)

/* ---- shared answers [Q5] ----------------------------------------------------------- */

struct answer {
    struct nm_arena *a; /* memory of the objects in the response */
    void *bytes;        /* copy of the response object */
    uint64_t index;     /* state index */
};

struct answers {
    struct server *s;
    struct nm_map *by_key; /* values: struct answer */
    struct nm_timer forget;
};

static void answers_forget(void *arg)
{
    struct answers *w = arg;

    for (struct nm_map_iter i = { 0 }; nm_map_next(w->by_key, &i);) {
        struct answer *x = i.val;

        nm_map_del(w->by_key, i.key);
        nm_arena_unref(x->a); /* also frees the bytes */
        free(x);
    }
}

static void query_run(void *arg);

/* Answers all blocked reads after a restore [Q7]. */
static void query_on_restore(struct server *s, uint64_t index, const struct fsm_fact *f,
                             void *arg)
{
    struct methods *m = srv_methods(s);

    (void)arg;
    if (f->kind != FACT_RESTORED)
        return;
    m->restored = index;
    NM_LIST_EACH(n, &m->calls)
    {
        struct srv_call *c = NM_CONTAINER(n, struct srv_call, node);

        if (!c->watch_fn || !c->waiting)
            continue;
        c->timed_out = true;
        if (c->page || c->rerun)
            continue;
        c->rerun = true;
        env_timer_cancel(server_env(s), &c->timer);
        env_timer(server_env(s), &c->timer, 0, query_run, c);
    }
}

void query_init(struct server *s)
{
    struct answers *w = nm_alloc(sizeof *w);

    w->s = s;
    w->by_key = nm_map_new();
    srv_methods(s)->answers = w;
    server_on_fact(s, query_on_restore, NULL);
}

void query_free(struct server *s)
{
    struct answers *w = srv_methods(s)->answers;

    answers_forget(w);
    env_timer_cancel(server_env(s), &w->forget);
    nm_map_free(w->by_key);
    free(w);
}

static bool method_is_shared(enum rpc_method_id id)
{
    static const enum rpc_method_id lists[] = {
        RPC_job_list,        RPC_alloc_list,   RPC_eval_list,    RPC_node_list,
        RPC_deployment_list, RPC_service_list, RPC_job_statuses,
    };

    for (size_t i = 0; i < NM_COUNT(lists); i++) {
        if (lists[i] == id)
            return true;
    }
    return false;
}

/* Returns a digest of the request without the options that only control waiting, or NULL
 * if the answer cannot be shared. */
static const char *query_make_shared_key(struct srv_call *c)
{
    struct nm_query_options *q = (void *)(uintptr_t)c->q, was = *q;
    uint8_t digest[64];
    struct nm_buf b = { 0 };
    char *text;
    size_t n;

    if (!method_is_shared(c->rpc->method->id) || c->finish_fn || c->state)
        return NULL;
    q->min_query_index = 0;
    q->max_query_time.ns = 0;
    nm_buf_printf(&b, "%d\n", c->rpc->method->id);
    nm_msgpack_encode(c->rpc->method->req, c->req, &b);
    *q = was;
    n = nm_digest(NM_BLAKE2B_256, b.p, b.n, digest);
    text = nm_arena_get(c->a, 2 * n + 1);
    for (size_t i = 0; i < n; i++)
        snprintf(text + 2 * i, 3, "%02x", digest[i]);
    nm_wipe(b.p, b.n);
    nm_buf_done(&b);
    return text;
}

static size_t query_response_size(const struct srv_call *c)
{
    return c->rpc->method->resp->object_size;
}

/* Copies a stored answer into the response. `a` is the memory of the response. */
static bool query_reuse_answer(struct srv_call *c, struct nm_arena *a)
{
    struct answers *w = srv_methods(c->s)->answers;
    const struct answer *x = c->shared_key ? nm_map_get(w->by_key, c->shared_key) : NULL;

    if (!x || x->index != store_latest_index(srv_store(c)))
        return false;
    nm_object_assign(c->rpc->method->resp, c->resp, x->bytes, nm_arena_of(c->resp));
    nm_arena_keep(a, x->a);
    return true;
}

static void query_store_answer(struct srv_call *c, struct nm_arena *a)
{
    struct answers *w = srv_methods(c->s)->answers;
    struct answer *x = c->shared_key ? nm_map_get(w->by_key, c->shared_key) : NULL;

    if (!c->shared_key || c->began_index != store_latest_index(srv_store(c)))
        return;
    if (!x) {
        x = nm_alloc(sizeof *x);
        nm_map_put(w->by_key, c->shared_key, x);
    }
    nm_arena_unref(x->a);
    x->a = nm_arena_ref(a);
    x->bytes = nm_arena_mem(a, c->resp, query_response_size(c));
    x->index = store_latest_index(srv_store(c));
    env_timer(server_env(c->s), &w->forget, SHARED_FOR, answers_forget, w);
}

/* ---- one read ---------------------------------------------------------------------- */

void srv_set_index(struct srv_call *c, uint64_t index)
{
    if (index > c->meta->index)
        c->meta->index = index;
}

void srv_set_index_of_table(struct srv_call *c, enum store_table t)
{
    srv_set_index(c, store_index(srv_store(c), t));
}

void srv_set_index_from_one(struct srv_call *c, enum store_table t)
{
    srv_set_index(c, NM_MAX(store_index(srv_store(c), t), 1));
}

static void query_reply(struct srv_call *c)
{
    c->meta->known_leader = server_is_leader(c->s) || server_leader_address(c->s) != NULL;
    c->meta->last_contact.ns = 0;
    if (!server_is_leader(c->s)) {
        struct consensus_stats st;

        consensus_get_stats(server_consensus(c->s), &st);
        c->meta->last_contact.ns = NM_MAX(st.last_contact_ns, 0);
    }
    if (c->finish_fn)
        c->finish_fn(c);
    else
        srv_reply(c);
}

static void query_on_change(struct store_watch *w, uint64_t index, void *arg)
{
    struct srv_call *c = arg;

    (void)w;
    (void)index;
    /* Run in a later loop iteration: the work of the log entry goes first, and many
     * changes in one iteration cause only one run. */
    if (c->rerun)
        return;
    c->rerun = true;
    env_timer_cancel(server_env(c->s), &c->timer);
    env_timer(server_env(c->s), &c->timer, 0, query_run, c);
}

static void query_on_timeout(void *arg)
{
    struct srv_call *c = arg;

    c->timed_out = true;
    query_run(c);
}

static void query_wait(struct srv_call *c)
{
    int64_t remaining = c->deadline - env_mono(server_env(c->s));

    c->waiting = true;
    c->arrived_ns = 0;
    if (!c->shared_key)
        c->shared_key = query_make_shared_key(c);
    store_watch_done(&c->watch);
    store_watch_init(&c->watch, server_store(c->s), query_on_change, c);
    c->watch_fn(c, &c->watch);
    env_timer(server_env(c->s), &c->timer, NM_MAX(remaining, 0), query_on_timeout, c);
}

/* Creates the answer for the current state in `a` [Q4]. */
static int query_run_once(struct srv_call *c, struct nm_arena *a, struct nm_error *e)
{
    struct nm_arena *own_arena = c->a;
    int r;

    c->began_index = store_latest_index(srv_store(c));
    memcpy(c->resp, c->fresh, query_response_size(c));
    memset(c->meta, 0, sizeof *c->meta);
    c->meta->next_token = "";
    if (query_reuse_answer(c, a))
        return 0;
    c->a = a;
    r = c->run_fn(c, e);
    c->a = own_arena;
    if (r >= 0 && !c->page)
        query_store_answer(c, a);
    return r;
}

static void query_continue_page(void *arg);

/* Handles the result of a run: sends the answer, waits for a change, or continues a long
 * list in the next loop iteration [Q6]. */
static void query_on_run(struct srv_call *c, struct nm_arena *a)
{
    uint64_t min = c->q ? c->q->min_query_index : 0;

    if (c->page) {
        c->part = nm_arena_ref(a);
        c->waiting = true; /* a disconnect of the caller ends the call */
        env_timer(server_env(c->s), &c->timer, 0, query_continue_page, c);
        return;
    }
    if (c->meta->index < min && min < srv_methods(c->s)->restored) /* [Q9] */
        c->timed_out = true;
    if (c->watch_fn && min > 0 && c->meta->index <= min && !c->timed_out &&
        env_mono(server_env(c->s)) < c->deadline) {
        if (c->began_index != store_latest_index(srv_store(c)))
            env_timer(server_env(c->s), &c->timer, 0, query_run, c);
        else
            query_wait(c);
        return;
    }
    nm_arena_keep(c->a, a);
    query_reply(c);
}

static void query_continue_page(void *arg)
{
    struct srv_call *c = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_take(&c->part);
    struct nm_arena *own_arena = c->a;
    struct nm_error e = { 0 };
    int r;

    c->waiting = false;
    c->a = a;
    r = srv_page_continue(c->page, &e);
    c->a = own_arena;
    if (r < 0) {
        srv_fail(c, &e);
        return;
    }
    if (!c->page)
        query_store_answer(c, a);
    query_on_run(c, a);
}

static void query_run(void *arg)
{
    struct srv_call *c = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_error e = { 0 };

    nm_list_del(&c->paused);
    c->arrived_ns = c->arrived_ns ? c->arrived_ns : env_mono(server_env(c->s));
    if (srv_leadership_is_unconfirmed(c)) { /* [Q8] */
        c->waiting = true;
        srv_wait_until_ready(c, INT64_MAX, query_run);
        return;
    }
    c->rerun = false;
    c->waiting = false;
    /* Check the token again: it can have expired or lost rights while the query was
     * blocked. */
    if ((!srv_caller_is_current(c->s, &c->caller) && srv_authorize(c, &e) < 0) ||
        query_run_once(c, a, &e) < 0) {
        srv_fail(c, &e);
        return;
    }
    query_on_run(c, a);
}

void srv_read(struct srv_call *c, struct nm_query_meta *meta,
              void (*watch)(struct srv_call *c, struct store_watch *w),
              int (*run)(struct srv_call *c, struct nm_error *e))
{
    int64_t t = c->q ? c->q->max_query_time.ns : 0;

    if (t <= 0 || t > BLOCK_MAX)
        t = BLOCK_MAX;
    t += (int64_t)nm_rng_below(server_rng(c->s), (uint64_t)t / 16 + 1);
    c->deadline = env_mono(server_env(c->s)) + t;
    c->meta = meta;
    c->watch_fn = watch;
    c->run_fn = run;
    c->fresh = nm_arena_mem(c->a, c->resp, query_response_size(c));
    query_run(c);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the evaluation broker, the leader's queue of evaluations that wait for the
 * scheduler (broker.h has the rules [B1] to [B6]).
 *
 * Each evaluation has one record, which is in one of these places:
 *
 *    DELAYED  --time--> (enqueue)              wait, wait_until, redelivery after a nack
 *    PENDING  --ack of another one--> READY    one evaluation of a job at a time [B1]
 *    READY    --dequeue--> UNACKED --ack--> removed; the best pending one becomes READY,
 *                             |             the others cancelable [B3]
 *                             `--nack, timeout--> DELAYED, or READY in "_failed" [B4]
 *
 * job.taken is set from READY until the ack. */
#include "base/logging/metric.h"
#include "model/model.h"
#include "server/evaluation/broker.h"

enum place { DELAYED, PENDING, READY, UNACKED };

struct job;
struct lane;

struct item {
    const struct nm_eval *eval; /* holds a reference */
    enum place place;
    size_t heap_pos;   /* position in its heap */
    const char *queue; /* scheduler type or BROKER_FAILED_QUEUE, for READY and UNACKED */
    int deliveries;
    char token[NM_UUID_LEN + 1];
    uint64_t wait_index;
    /* DELAYED: end of the delay; UNACKED: timeout of the delivery */
    struct nm_timer timer;
    int64_t enqueued_ns, ready_ns, dequeued_ns; /* monotonic times for the metrics */
    /* `redelivery`: DELAYED after a nack; the item still blocks others of its job */
    bool paused, redelivery;
    /* evaluation to enqueue after the ack [B6]; holds a reference */
    const struct nm_eval *again;
    struct broker *b;
    const struct nm_map *home; /* b->items, or the map of an earlier leadership term */
    struct job *job;
    struct lane *lane; /* READY: the lane whose heap has the item */
};

/* The evaluations of one (namespace, job). */
struct job {
    struct item *taken;    /* the item that is READY, UNACKED, or DELAYED after a nack */
    struct item **pending; /* heap */
    size_t n, cap;
    uint64_t modify_max; /* highest ModifyIndex of the evaluations that were enqueued */
    /* number of items, including delayed ones; the struct is freed when it reaches 0 */
    size_t items;
};

/* The ready evaluations of one type and namespace [B7]. Without fair share, all
 * evaluations of a type are in the lane of the namespace "". A lane exists only while it
 * has items. */
struct lane {
    char *ns;
    struct item **heap;
    size_t n, cap;
    struct broker_usage usage; /* as of the current dequeue */
};

struct queue {
    char *type;
    struct nm_map *lanes; /* struct lane by namespace */
    size_t n, unacked;
};

/* Evaluations of an earlier leadership term. They are freed in batches, because there can
 * be tens of thousands. */
#define PART 256
struct old_term {
    struct nm_list link;
    struct nm_map *items, *jobs;
    const struct nm_eval **cancel;
    size_t cancel_n;
};

struct broker {
    struct nm_env *env;
    struct broker_options o;
    bool enabled, fair_share;
    struct nm_rng rng;
    struct nm_map *items; /* by evaluation ID */
    struct nm_map *jobs;  /* by namespace and job ID */
    struct queue *queues;
    size_t queues_n;
    const struct nm_eval **cancel;
    size_t cancel_n, cancel_cap;
    struct nm_timer ready, forget;
    struct nm_list past;
    size_t unacked, delayed;
};

/* ---- heaps ------------------------------------------------------------------------- */
typedef bool before_fn(const struct nm_eval *a, const struct nm_eval *b);

static bool ready_eval_is_before(const struct nm_eval *a,
                                 const struct nm_eval *b) /* [B2] */
{
    return a->priority != b->priority ? a->priority > b->priority
                                      : a->create_index < b->create_index;
}

static bool pending_eval_is_before(const struct nm_eval *a,
                                   const struct nm_eval *b) /* [B1] */
{
    return a->priority != b->priority ? a->priority > b->priority
                                      : a->modify_index > b->modify_index;
}

static void heap_restore_order(struct item **h, size_t n, size_t i, before_fn *before)
{
    struct item *x = h[i];

    while (i > 0 && before(x->eval, h[(i - 1) / 2]->eval)) {
        h[i] = h[(i - 1) / 2];
        h[i]->heap_pos = i;
        i = (i - 1) / 2;
    }
    for (;;) {
        size_t c = 2 * i + 1;

        if (c >= n)
            break;
        if (c + 1 < n && before(h[c + 1]->eval, h[c]->eval))
            c++;
        if (!before(h[c]->eval, x->eval))
            break;
        h[i] = h[c];
        h[i]->heap_pos = i;
        i = c;
    }
    h[i] = x;
    x->heap_pos = i;
}

static void heap_push(struct item ***h, size_t *n, size_t *cap, struct item *x,
                      before_fn *before)
{
    if (*n == *cap) {
        *cap = *cap ? *cap * 2 : 8;
        *h = nm_realloc(*h, *cap, sizeof **h);
    }
    (*h)[(*n)++] = x;
    heap_restore_order(*h, *n, *n - 1, before);
}

static void heap_remove(struct item **h, size_t *n, size_t i, before_fn *before)
{
    struct item *last = h[--*n];

    if (i == *n)
        return;
    h[i] = last;
    heap_restore_order(h, *n, i, before);
}

/* ---- items and jobs ---------------------------------------------------------------- */
static struct job *job_get(struct broker *b, const struct nm_eval *e)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", e->namespace, e->job_id);
    struct job *j = nm_map_get(b->jobs, key);

    if (!j) {
        j = nm_alloc(sizeof *j);
        nm_map_put(b->jobs, key, j);
    }
    return j;
}

static void job_free_if_unused(struct broker *b, const struct nm_eval *e, struct job *j)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", e->namespace, e->job_id);

    if (j->items)
        return;
    nm_map_del(b->jobs, key);
    free(j->pending);
    free(j);
}

static struct queue *queue_get(struct broker *b, const char *type)
{
    for (size_t i = 0; i < b->queues_n; i++)
        if (strcmp(b->queues[i].type, type) == 0)
            return &b->queues[i];
    b->queues = nm_realloc(b->queues, b->queues_n + 1, sizeof *b->queues);
    b->queues[b->queues_n] =
        (struct queue){ .type = nm_strdup(type), .lanes = nm_map_new() };
    return &b->queues[b->queues_n++];
}

static struct lane *lane_get(struct queue *q, const char *ns)
{
    struct lane *l = nm_map_get(q->lanes, ns);

    if (!l) {
        l = nm_alloc(sizeof *l);
        l->ns = nm_strdup(ns);
        nm_map_put(q->lanes, ns, l);
    }
    return l;
}

static void lane_remove(struct queue *q, struct lane *l)
{
    nm_map_del(q->lanes, l->ns);
    free(l->ns);
    free(l->heap);
    free(l);
}

static void item_free(struct item *x)
{
    env_timer_cancel(x->b->env, &x->timer);
    nm_unref(x->eval);
    nm_unref(x->again);
    free(x);
}

/* Removes an item from its heap, or from the counter of its current state, and stops its
 * timer. */
static void item_remove_from_place(struct item *x)
{
    struct broker *b = x->b;
    struct queue *q;

    env_timer_cancel(b->env, &x->timer);
    switch (x->place) {
    case DELAYED:
        b->delayed--;
        break;
    case PENDING:
        heap_remove(x->job->pending, &x->job->n, x->heap_pos, pending_eval_is_before);
        break;
    case READY:
        q = queue_get(b, x->queue);
        q->n--;
        heap_remove(x->lane->heap, &x->lane->n, x->heap_pos, ready_eval_is_before);
        if (!x->lane->n)
            lane_remove(q, x->lane);
        break;
    case UNACKED:
        b->unacked--;
        queue_get(b, x->queue)->unacked--;
        break;
    }
}

static void broker_on_ready_timer(void *arg)
{
    struct broker *b = arg;

    if (b->o.on_ready)
        b->o.on_ready(b->o.arg);
}

static void item_make_ready(struct item *x, const char *type)
{
    struct queue *q = queue_get(x->b, type);

    x->place = READY;
    x->ready_ns = env_mono(x->b->env);
    x->queue = q->type;
    x->redelivery = false;
    x->job->taken = x;
    x->lane = lane_get(q, x->b->fair_share ? x->eval->namespace : "");
    q->n++;
    heap_push(&x->lane->heap, &x->lane->n, &x->lane->cap, x, ready_eval_is_before);
    if (!x->b->ready.armed)
        env_timer(x->b->env, &x->b->ready, 0, broker_on_ready_timer, x->b);
}

static void item_enqueue(struct item *x)
{
    struct job *j = x->job;

    if (j->taken && j->taken != x) {
        x->place = PENDING;
        heap_push(&j->pending, &j->n, &j->cap, x, pending_eval_is_before);
    } else {
        item_make_ready(x, x->deliveries >= x->b->o.delivery_limit ? BROKER_FAILED_QUEUE
                                                                   : x->eval->type);
    }
}

static void item_on_delay_end(void *arg)
{
    struct item *x = arg;

    if (x->home != x->b->items)
        return;
    x->b->delayed--;
    item_enqueue(x);
}

static void item_delay(struct item *x, int64_t ns)
{
    x->place = DELAYED;
    x->b->delayed++;
    env_timer(x->b->env, &x->timer, ns, item_on_delay_end, x);
}

/* Returns the time until the evaluation may be processed, in nanoseconds [B5]. */
static int64_t eval_get_delay(struct broker *b, const struct nm_eval *e)
{
    int64_t ns = e->wait.ns;

    if (!nm_time_is_zero(e->wait_until) && nm_time_to_ns(e->wait_until) != 0)
        ns = NM_MAX(ns, nm_time_to_ns(e->wait_until) - env_now(b->env));
    return ns;
}

static void broker_add_item(struct broker *b, const struct nm_eval *eval)
{
    struct item *x = nm_alloc(sizeof *x);
    int64_t ns = eval_get_delay(b, eval);

    x->b = b;
    x->home = b->items;
    x->enqueued_ns = env_mono(b->env);
    x->eval = nm_ref(eval);
    x->job = job_get(b, eval);
    x->job->items++;
    x->job->modify_max = NM_MAX(x->job->modify_max, eval->modify_index);
    nm_map_put(b->items, eval->id, x);
    if (ns > 0)
        item_delay(x, ns);
    else
        item_enqueue(x);
}

void broker_enqueue(struct broker *b, const struct nm_eval *eval, const char *token)
{
    struct item *x;

    nm_assert_loop();
    if (!b->enabled)
        return;
    x = nm_map_get(b->items, eval->id);
    if (!x) {
        broker_add_item(b, eval);
    } else if (token && x->place == UNACKED && strcmp(token, x->token) == 0) { /* [B6] */
        nm_unref(x->again);
        x->again = nm_ref(eval);
    }
}

static void item_measure_since(const struct item *x, enum nm_metric m, int64_t since)
{
    struct nm_labels l = { 0 };

    nm_labels_add(&l, "job", x->eval->job_id);
    nm_labels_add(&l, "namespace", x->eval->namespace);
    nm_labels_add(&l, "eval_type", x->eval->type);
    nm_labels_add(&l, "triggered_by", x->eval->triggered_by);
    env_measure_since(x->b->env, m, NULL, l.v, since);
    if (m != NM_M_BROKER_WAIT)
        return;
    l.v[4] = NULL; /* only the labels job and namespace */
    env_measure_since(x->b->env, NM_M_BROKER_EVAL_WAITING, NULL, l.v, since);
}

/* ---- deliveries -------------------------------------------------------------------- */
static void item_finish_delivery(struct item *x, bool acked);

static void item_on_nack_timeout(void *arg)
{
    struct item *x = arg;

    if (x->home == x->b->items)
        item_finish_delivery(x, false);
}

void broker_set_fair_share(struct broker *b, bool on)
{
    assert(!on || b->o.get_usage);
    b->fair_share = on;
}

bool broker_is_contended(const struct broker *b)
{
    const char *first = NULL;

    for (size_t k = 0; b->fair_share && k < b->queues_n; k++) {
        for (struct nm_map_iter i = { 0 }; nm_map_next(b->queues[k].lanes, &i);) {
            if (first && strcmp(first, i.key) != 0)
                return true;
            first = i.key;
        }
    }
    return false;
}

/* Reads the usage of each namespace with ready evaluations, and returns the sum. A
 * namespace with several types counts only once. */
static struct broker_usage broker_update_usage(struct broker *b)
{
    struct broker_usage all = { 0 };

    for (size_t k = 0; b->fair_share && k < b->queues_n; k++) {
        for (struct nm_map_iter i = { 0 }; nm_map_next(b->queues[k].lanes, &i);) {
            struct lane *l = i.val;
            bool counted = false;

            l->usage = b->o.get_usage(b->o.arg, l->ns);
            for (size_t before = 0; before < k; before++)
                counted = counted || nm_map_get(b->queues[before].lanes, l->ns);
            all.cpu += counted ? 0 : l->usage.cpu;
            all.memory += counted ? 0 : l->usage.memory;
        }
    }
    return all;
}

static double lane_get_share(const struct lane *l, const struct broker_usage *all)
{
    return NM_MAX(all->cpu > 0 ? l->usage.cpu / all->cpu : 0,
                  all->memory > 0 ? l->usage.memory / all->memory : 0);
}

/* Compares the first evaluations of two lanes. Returns a negative number if that of `a`
 * goes first, and 0 for a tie, which is broken at random [B2], [B7]. */
static int lane_compare(const struct lane *a, const struct lane *b,
                        const struct broker_usage *all)
{
    const struct item *x = a->heap[0], *y = b->heap[0];
    double left = lane_get_share(a, all), right = lane_get_share(b, all);

    if (x->eval->priority != y->eval->priority)
        return x->eval->priority > y->eval->priority ? -1 : 1;
    if (left < right || left > right)
        return left < right ? -1 : 1;
    if (x->queue != y->queue)
        return 0;
    return ready_eval_is_before(x->eval, y->eval) ? -1 : 1;
}

static struct item *broker_choose_item(struct broker *b, const char *const *types,
                                       size_t n)
{
    const struct broker_usage all = broker_update_usage(b);
    const struct lane *best = NULL;
    uint64_t ties = 0;

    for (size_t k = 0; k < n; k++) {
        const struct queue *q = queue_get(b, types[k]);

        for (struct nm_map_iter i = { 0 }; nm_map_next(q->lanes, &i);) {
            int order = best ? lane_compare(i.val, best, &all) : -1;

            if (order < 0)
                ties = 1;
            if (order < 0 || (!order && nm_rng_below(&b->rng, ++ties) == 0))
                best = i.val;
        }
    }
    return best ? best->heap[0] : NULL;
}

const struct nm_eval *broker_dequeue(struct broker *b, const char *const *types, size_t n,
                                     const char **ret_token, uint64_t *ret_wait_index)
{
    struct queue *q;
    struct item *x;

    nm_assert_loop();
    x = broker_choose_item(b, types, n);
    if (!x)
        return NULL;
    q = queue_get(b, x->queue);
    item_remove_from_place(x);
    x->place = UNACKED;
    x->dequeued_ns = env_mono(b->env);
    item_measure_since(x, NM_M_BROKER_WAIT, x->ready_ns);
    b->unacked++;
    q->unacked++;
    x->deliveries++;
    x->paused = false;
    x->wait_index = NM_MAX(x->job->modify_max, x->eval->modify_index);
    nm_rng_uuid(&b->rng, x->token);
    env_timer(b->env, &x->timer, b->o.nack_timeout_ns, item_on_nack_timeout, x);
    *ret_token = x->token;
    *ret_wait_index = x->wait_index;
    return x->eval;
}

static void item_move_to_cancelable(struct broker *b, struct item *x)
{
    if (b->cancel_n == b->cancel_cap) {
        b->cancel_cap = b->cancel_cap ? b->cancel_cap * 2 : 16;
        b->cancel = nm_realloc(b->cancel, b->cancel_cap, sizeof *b->cancel);
    }
    b->cancel[b->cancel_n++] = nm_ref(x->eval);
    nm_map_del(b->items, x->eval->id);
    x->job->items--;
    item_free(x);
}

/* Makes the best pending evaluation ready, and the others cancelable [B3]. */
static void job_promote_pending(struct broker *b, struct job *j)
{
    struct item *best;

    j->taken = NULL;
    if (j->n == 0)
        return;
    best = j->pending[0];
    heap_remove(j->pending, &j->n, 0, pending_eval_is_before);
    while (j->n > 0) {
        struct item *x = j->pending[0];

        heap_remove(j->pending, &j->n, 0, pending_eval_is_before);
        x->place = DELAYED; /* it is in no heap any more */
        item_move_to_cancelable(b, x);
    }
    item_enqueue(best);
}

static void item_finish_delivery(struct item *x, bool acked)
{
    struct broker *b = x->b;
    struct job *j = x->job;

    item_remove_from_place(x);
    x->token[0] = 0;
    if (!acked) { /* [B4] */
        nm_unref(x->again);
        x->again = NULL;
        if (x->deliveries >= b->o.delivery_limit) {
            item_make_ready(x, BROKER_FAILED_QUEUE);
        } else {
            x->redelivery = true;
            item_delay(x, x->deliveries == 1
                              ? b->o.initial_nack_delay_ns
                              : (x->deliveries - 1) * b->o.subsequent_nack_delay_ns);
        }
        return;
    }
    item_measure_since(x, NM_M_BROKER_PROCESS, x->dequeued_ns);
    item_measure_since(x, NM_M_BROKER_RESPONSE, x->enqueued_ns);
    nm_map_del(b->items, x->eval->id);
    job_promote_pending(b, j);
    j->items--;
    if (x->again)
        broker_add_item(b, x->again);
    else
        job_free_if_unused(b, x->eval, j);
    item_free(x);
}

static int broker_find_delivery(struct broker *b, const char *id, const char *token,
                                struct item **ret)
{
    struct item *x = nm_map_get(b->items, id);

    nm_assert_loop();
    if (!x || x->place != UNACKED)
        return -ENOENT;
    if (strcmp(x->token, token) != 0)
        return -EPERM;
    *ret = x;
    return 0;
}

int broker_ack(struct broker *b, const char *eval_id, const char *token)
{
    struct item *x;
    int r = broker_find_delivery(b, eval_id, token, &x);

    if (r == 0)
        item_finish_delivery(x, true);
    return r;
}

int broker_nack(struct broker *b, const char *eval_id, const char *token)
{
    struct item *x;
    int r = broker_find_delivery(b, eval_id, token, &x);

    if (r == 0)
        item_finish_delivery(x, false);
    return r;
}

int broker_pause(struct broker *b, const char *eval_id, const char *token)
{
    struct item *x;
    int r = broker_find_delivery(b, eval_id, token, &x);

    if (r == 0)
        env_timer_cancel(b->env, &x->timer);
    return r;
}

const char *broker_outstanding(const struct broker *b, const char *eval_id)
{
    const struct item *x = nm_map_get(b->items, eval_id);

    return x && x->place == UNACKED ? x->token : NULL;
}

size_t broker_take_cancelable(struct broker *b, const struct nm_eval **out, size_t n)
{
    size_t k = NM_MIN(n, b->cancel_n);

    for (size_t i = 0; i < k; i++)
        out[i] = b->cancel[i];
    if (k)
        memmove(b->cancel, b->cancel + k, (b->cancel_n - k) * sizeof *b->cancel);
    b->cancel_n -= k;
    return k;
}

void broker_forget(struct broker *b, const char *eval_id)
{
    struct item *x = nm_map_get(b->items, eval_id);
    struct job *j;

    if (!x || x->place == UNACKED)
        return;
    j = x->job;
    nm_map_del(b->items, eval_id);
    item_remove_from_place(x);
    if (j->taken == x)
        job_promote_pending(b, j);
    j->items--;
    job_free_if_unused(b, x->eval, j);
    item_free(x);
}

/* ---- creation and end -------------------------------------------------------------- */
struct broker *broker_new(struct nm_env *env, const struct broker_options *o)
{
    struct broker *b = nm_alloc(sizeof *b);

    b->env = env;
    b->o = *o;
    if (!b->o.nack_timeout_ns)
        b->o.nack_timeout_ns = 60 * NM_SECOND;
    if (!b->o.initial_nack_delay_ns)
        b->o.initial_nack_delay_ns = NM_SECOND;
    if (!b->o.subsequent_nack_delay_ns)
        b->o.subsequent_nack_delay_ns = 20 * NM_SECOND;
    if (!b->o.delivery_limit)
        b->o.delivery_limit = 3;
    nm_rng_seed(&b->rng, o->seed);
    b->items = nm_map_new();
    b->jobs = nm_map_new();
    nm_list_init(&b->past);
    return b;
}

/* Frees up to `n` objects. Returns true when nothing is left. */
static bool old_term_free_some(struct old_term *p, size_t n)
{
    for (struct nm_map_iter i = { 0 }; n && nm_map_next(p->items, &i); n--) {
        item_free(i.val);
        nm_map_del(p->items, i.key);
    }
    if (!n)
        return false;
    for (struct nm_map_iter i = { 0 }; nm_map_next(p->jobs, &i);) {
        struct job *j = i.val;

        if (!n--)
            return false;
        nm_map_del(p->jobs, i.key);
        free(j->pending);
        free(j);
    }
    for (; n && p->cancel_n; n--)
        nm_unref(p->cancel[--p->cancel_n]);
    if (!n)
        return false;
    nm_list_del(&p->link);
    nm_map_free(p->items);
    nm_map_free(p->jobs);
    free(p->cancel);
    free(p);
    return true;
}

static void broker_free_old_terms(void *arg)
{
    struct broker *b = arg;

    old_term_free_some(NM_CONTAINER(b->past.next, struct old_term, link), PART);
    if (!nm_list_empty(&b->past))
        env_timer(b->env, &b->forget, 0, broker_free_old_terms, b);
}

static void broker_end_term(struct broker *b)
{
    struct old_term *p = nm_alloc(sizeof *p);

    env_timer_cancel(b->env, &b->ready);
    *p = (struct old_term){ .items = b->items, .jobs = b->jobs };
    p->cancel = nm_take(&b->cancel);
    p->cancel_n = b->cancel_n;
    nm_list_add(&b->past, &p->link);
    b->items = nm_map_new();
    b->jobs = nm_map_new();
    for (struct queue *q = b->queues; q && q < b->queues + b->queues_n; q++) {
        for (struct nm_map_iter i = { 0 }; nm_map_next(q->lanes, &i);)
            lane_remove(q, i.val);
        q->n = q->unacked = 0;
    }
    b->cancel_n = b->cancel_cap = b->unacked = b->delayed = 0;
    env_timer(b->env, &b->forget, 0, broker_free_old_terms, b);
}

void broker_set_enabled(struct broker *b, bool on)
{
    nm_assert_loop();
    if (!on && b->enabled)
        broker_end_term(b);
    b->enabled = on;
}

bool broker_enabled(const struct broker *b)
{
    return b->enabled;
}

void broker_free(struct broker *b)
{
    if (!b)
        return;
    broker_end_term(b);
    env_timer_cancel(b->env, &b->forget);
    while (!nm_list_empty(&b->past))
        old_term_free_some(NM_CONTAINER(b->past.next, struct old_term, link), SIZE_MAX);
    nm_map_free(b->items);
    nm_map_free(b->jobs);
    for (size_t i = 0; i < b->queues_n; i++) {
        free(b->queues[i].type);
        nm_map_free(b->queues[i].lanes);
    }
    free(b->queues);
    free(b->cancel);
    free(b);
}

void broker_get_stats(const struct broker *b, struct broker_stats *ret)
{
    memset(ret, 0, sizeof *ret);
    for (size_t i = 0; i < b->queues_n; i++) {
        if (strcmp(b->queues[i].type, BROKER_FAILED_QUEUE) == 0)
            ret->failed = b->queues[i].n;
        else
            ret->ready += b->queues[i].n;
    }
    for (struct nm_map_iter i = { 0 }; nm_map_next(b->jobs, &i);)
        ret->pending += ((struct job *)i.val)->n;
    ret->unacked = b->unacked;
    ret->waiting = b->delayed;
    ret->cancelable = b->cancel_n;
}

size_t broker_type_stats(const struct broker *b, struct broker_type_stats *ret, size_t n)
{
    size_t k = NM_MIN(n, b->queues_n);

    for (size_t i = 0; i < k; i++)
        ret[i] = (struct broker_type_stats){ b->queues[i].type, b->queues[i].n,
                                             b->queues[i].unacked };
    return k;
}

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

struct broker_job;
struct broker_lane;

struct broker_item {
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
    struct broker *broker;
    const struct nm_map *home; /* b->items, or the map of an earlier leadership term */
    struct broker_job *job;
    struct broker_lane *lane; /* READY: the lane whose heap has the item */
};

/* The evaluations of one (namespace, job). */
struct broker_job {
    struct broker_item
        *taken; /* the item that is READY, UNACKED, or DELAYED after a nack */
    struct broker_item **pending; /* heap */
    size_t n, cap;
    uint64_t modify_max; /* highest ModifyIndex of the evaluations that were enqueued */
    /* number of items, including delayed ones; the struct is freed when it reaches 0 */
    size_t items;
};

/* The ready evaluations of one type and namespace [B7]. A lane exists only while it
 * has items. */
struct broker_lane {
    char *ns;
    struct broker_item **heap;
    size_t n, cap;
    struct broker_usage usage; /* as of the current dequeue */
    int64_t debt;              /* likewise [B8] */
};

struct broker_queue {
    char *type;
    struct nm_map *lanes; /* struct broker_lane by namespace */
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
    struct broker_queue *queues;
    size_t queues_n;
    const struct nm_eval **cancel;
    size_t cancel_n, cancel_cap;
    struct nm_timer ready, forget;
    struct nm_list past;
    size_t unacked, delayed;
};

/* ---- heaps ------------------------------------------------------------------------- */
typedef bool before_fn(const struct nm_eval *left, const struct nm_eval *right);

static bool ready_eval_is_before(const struct nm_eval *left,
                                 const struct nm_eval *right) /* [B2] */
{
    return left->priority != right->priority ? left->priority > right->priority
                                             : left->create_index < right->create_index;
}

static bool pending_eval_is_before(const struct nm_eval *left,
                                   const struct nm_eval *right) /* [B1] */
{
    return left->priority != right->priority ? left->priority > right->priority
                                             : left->modify_index > right->modify_index;
}

static void heap_restore_order(struct broker_item **h, size_t count, size_t index,
                               before_fn *before)
{
    struct broker_item *item = h[index];

    while (index > 0 && before(item->eval, h[(index - 1) / 2]->eval)) {
        h[index] = h[(index - 1) / 2];
        h[index]->heap_pos = index;
        index = (index - 1) / 2;
    }
    for (;;) {
        size_t c = 2 * index + 1;

        if (c >= count)
            break;
        if (c + 1 < count && before(h[c + 1]->eval, h[c]->eval))
            c++;
        if (!before(h[c]->eval, item->eval))
            break;
        h[index] = h[c];
        h[index]->heap_pos = index;
        index = c;
    }
    h[index] = item;
    item->heap_pos = index;
}

static void heap_push(struct broker_item ***h, size_t *n, size_t *cap,
                      struct broker_item *item, before_fn *before)
{
    if (*n == *cap) {
        *cap = *cap ? *cap * 2 : 8;
        *h = nm_realloc(*h, *cap, sizeof **h);
    }
    (*h)[(*n)++] = item;
    heap_restore_order(*h, *n, *n - 1, before);
}

static void heap_remove(struct broker_item **h, size_t *n, size_t index,
                        before_fn *before)
{
    struct broker_item *last = h[--*n];

    if (index == *n)
        return;
    h[index] = last;
    heap_restore_order(h, *n, index, before);
}

/* ---- items and jobs ---------------------------------------------------------------- */
static struct broker_job *job_get(struct broker *broker, const struct nm_eval *eval)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", eval->namespace, eval->job_id);
    struct broker_job *job = nm_map_get(broker->jobs, key);

    if (!job) {
        job = nm_alloc(sizeof *job);
        nm_map_put(broker->jobs, key, job);
    }
    return job;
}

static void job_free_if_unused(struct broker *broker, const struct nm_eval *eval,
                               struct broker_job *job)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", eval->namespace, eval->job_id);

    if (job->items)
        return;
    nm_map_del(broker->jobs, key);
    free(job->pending);
    free(job);
}

static struct broker_queue *queue_get(struct broker *broker, const char *type)
{
    for (size_t i = 0; i < broker->queues_n; i++)
        if (strcmp(broker->queues[i].type, type) == 0)
            return &broker->queues[i];
    broker->queues =
        nm_realloc(broker->queues, broker->queues_n + 1, sizeof *broker->queues);
    broker->queues[broker->queues_n] =
        (struct broker_queue){ .type = nm_strdup(type), .lanes = nm_map_new() };
    return &broker->queues[broker->queues_n++];
}

static struct broker_lane *lane_get(struct broker_queue *queue, const char *ns)
{
    struct broker_lane *lane = nm_map_get(queue->lanes, ns);

    if (!lane) {
        lane = nm_alloc(sizeof *lane);
        lane->ns = nm_strdup(ns);
        nm_map_put(queue->lanes, ns, lane);
    }
    return lane;
}

static void lane_remove(struct broker_queue *queue, struct broker_lane *lane)
{
    nm_map_del(queue->lanes, lane->ns);
    free(lane->ns);
    free(lane->heap);
    free(lane);
}

static void item_free(struct broker_item *item)
{
    env_timer_cancel(item->broker->env, &item->timer);
    nm_unref(item->eval);
    nm_unref(item->again);
    free(item);
}

/* Removes an item from its heap, or from the counter of its current state, and stops its
 * timer. */
static void item_remove_from_place(struct broker_item *item)
{
    struct broker *broker = item->broker;
    struct broker_queue *queue;

    env_timer_cancel(broker->env, &item->timer);
    switch (item->place) {
    case DELAYED:
        broker->delayed--;
        break;
    case PENDING:
        heap_remove(item->job->pending, &item->job->n, item->heap_pos,
                    pending_eval_is_before);
        break;
    case READY:
        queue = queue_get(broker, item->queue);
        queue->n--;
        heap_remove(item->lane->heap, &item->lane->n, item->heap_pos,
                    ready_eval_is_before);
        if (!item->lane->n)
            lane_remove(queue, item->lane);
        break;
    case UNACKED:
        broker->unacked--;
        queue_get(broker, item->queue)->unacked--;
        break;
    }
}

static void broker_on_ready_timer(void *arg)
{
    struct broker *broker = arg;

    if (broker->o.on_ready)
        broker->o.on_ready(broker->o.arg);
}

static void item_make_ready(struct broker_item *item, const char *type)
{
    struct broker_queue *queue = queue_get(item->broker, type);

    item->place = READY;
    item->ready_ns = env_mono(item->broker->env);
    item->queue = queue->type;
    item->redelivery = false;
    item->job->taken = item;
    item->lane = lane_get(queue, item->eval->namespace);
    queue->n++;
    heap_push(&item->lane->heap, &item->lane->n, &item->lane->cap, item,
              ready_eval_is_before);
    if (!item->broker->ready.armed)
        env_timer(item->broker->env, &item->broker->ready, 0, broker_on_ready_timer,
                  item->broker);
}

static void item_enqueue(struct broker_item *item)
{
    struct broker_job *job = item->job;

    if (job->taken && job->taken != item) {
        item->place = PENDING;
        heap_push(&job->pending, &job->n, &job->cap, item, pending_eval_is_before);
    } else {
        item_make_ready(item, item->deliveries >= item->broker->o.delivery_limit
                                  ? BROKER_FAILED_QUEUE
                                  : item->eval->type);
    }
}

static void item_on_delay_end(void *arg)
{
    struct broker_item *item = arg;

    if (item->home != item->broker->items)
        return;
    item->broker->delayed--;
    item_enqueue(item);
}

static void item_delay(struct broker_item *item, int64_t ns)
{
    item->place = DELAYED;
    item->broker->delayed++;
    env_timer(item->broker->env, &item->timer, ns, item_on_delay_end, item);
}

/* Returns the time until the evaluation may be processed, in nanoseconds [B5]. */
static int64_t eval_get_delay(struct broker *broker, const struct nm_eval *eval)
{
    int64_t ns = eval->wait.ns;

    if (!nm_time_is_zero(eval->wait_until) && nm_time_to_ns(eval->wait_until) != 0)
        ns = NM_MAX(ns, nm_time_to_ns(eval->wait_until) - env_now(broker->env));
    return ns;
}

static void broker_add_item(struct broker *broker, const struct nm_eval *eval)
{
    struct broker_item *item = nm_alloc(sizeof *item);
    int64_t ns = eval_get_delay(broker, eval);

    item->broker = broker;
    item->home = broker->items;
    item->enqueued_ns = env_mono(broker->env);
    item->eval = nm_ref(eval);
    item->job = job_get(broker, eval);
    item->job->items++;
    item->job->modify_max = NM_MAX(item->job->modify_max, eval->modify_index);
    nm_map_put(broker->items, eval->id, item);
    if (ns > 0)
        item_delay(item, ns);
    else
        item_enqueue(item);
}

void broker_enqueue(struct broker *broker, const struct nm_eval *eval, const char *token)
{
    struct broker_item *item;

    nm_assert_loop();
    if (!broker->enabled)
        return;
    item = nm_map_get(broker->items, eval->id);
    if (!item) {
        broker_add_item(broker, eval);
    } else if (token && item->place == UNACKED &&
               strcmp(token, item->token) == 0) { /* [B6] */
        nm_unref(item->again);
        item->again = nm_ref(eval);
    }
}

static void item_measure_since(const struct broker_item *item, enum nm_metric metric,
                               int64_t since)
{
    struct nm_labels labels = { 0 };

    nm_labels_add(&labels, "job", item->eval->job_id);
    nm_labels_add(&labels, "namespace", item->eval->namespace);
    nm_labels_add(&labels, "eval_type", item->eval->type);
    nm_labels_add(&labels, "triggered_by", item->eval->triggered_by);
    env_measure_since(item->broker->env, metric, NULL, labels.v, since);
    if (metric != NM_M_BROKER_WAIT)
        return;
    labels.v[4] = NULL; /* only the labels job and namespace */
    env_measure_since(item->broker->env, NM_M_BROKER_EVAL_WAITING, NULL, labels.v, since);
}

/* ---- deliveries -------------------------------------------------------------------- */
static void item_finish_delivery(struct broker_item *item, bool acked);

static void item_on_nack_timeout(void *arg)
{
    struct broker_item *item = arg;

    if (item->home == item->broker->items)
        item_finish_delivery(item, false);
}

void broker_set_fair_share(struct broker *broker, bool on)
{
    assert(!on || broker->o.get_usage);
    broker->fair_share = on;
}

bool broker_is_contended(const struct broker *broker)
{
    const char *first = NULL;

    for (size_t k = 0; broker->fair_share && k < broker->queues_n; k++) {
        for (struct nm_map_iter iter = { 0 };
             nm_map_next(broker->queues[k].lanes, &iter);) {
            if (first && strcmp(first, iter.key) != 0)
                return true;
            first = iter.key;
        }
    }
    return false;
}

/* Reads the usage of each namespace with ready evaluations, and returns the sum. A
 * namespace with several types counts only once. */
static struct broker_usage broker_update_usage(struct broker *broker)
{
    struct broker_usage all = { 0 };

    for (size_t k = 0; broker->fair_share && k < broker->queues_n; k++) {
        for (struct nm_map_iter iter = { 0 };
             nm_map_next(broker->queues[k].lanes, &iter);) {
            struct broker_lane *lane = iter.val;
            bool counted = false;

            lane->usage = broker->o.get_usage(broker->o.arg, lane->ns);
            for (size_t before = 0; before < k; before++)
                counted = counted || nm_map_get(broker->queues[before].lanes, lane->ns);
            all.cpu += counted ? 0 : lane->usage.cpu;
            all.memory += counted ? 0 : lane->usage.memory;
        }
    }
    return all;
}

static double lane_get_share(const struct broker_lane *lane,
                             const struct broker_usage *all)
{
    return NM_MAX(all->cpu > 0 ? lane->usage.cpu / all->cpu : 0,
                  all->memory > 0 ? lane->usage.memory / all->memory : 0);
}

/* Compares the first evaluations of two lanes. Returns a negative number if that of `a`
 * goes first, and 0 for a tie, which is broken at random [B2], [B7]. */
static int lane_compare(const struct broker_lane *a, const struct broker_lane *b,
                        const struct broker_usage *all)
{
    const struct broker_item *x = a->heap[0], *y = b->heap[0];
    double left = lane_get_share(a, all), right = lane_get_share(b, all);

    if (a->debt != b->debt && !nm_streq(a->ns, b->ns)) /* A debt falls with the time. */
        return a->debt < b->debt ? -1 : 1;
    if (x->eval->priority != y->eval->priority)
        return x->eval->priority > y->eval->priority ? -1 : 1;
    if (left < right || left > right)
        return left < right ? -1 : 1;
    if (x->queue != y->queue)
        return 0;
    return ready_eval_is_before(x->eval, y->eval) ? -1 : 1;
}

static const struct broker_lane *queue_choose_lane(struct broker *broker,
                                                   const struct broker_queue *queue,
                                                   const struct broker_usage *all)
{
    const struct broker_lane *best = NULL;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(queue->lanes, &iter);) {
        struct broker_lane *lane = iter.val;

        lane->debt = broker->o.get_debt ? broker->o.get_debt(broker->o.arg, lane->ns) : 0;
        if (!best || lane_compare(lane, best, all) < 0)
            best = lane;
    }
    return best;
}

static struct broker_item *broker_choose_item(struct broker *broker,
                                              const char *const *types, size_t count)
{
    const struct broker_usage all = broker_update_usage(broker);
    const struct broker_lane *best = NULL;
    uint64_t ties = 0;

    for (size_t k = 0; k < count; k++) {
        const struct broker_lane *lane =
            queue_choose_lane(broker, queue_get(broker, types[k]), &all);
        int order = !lane ? 1 : best ? lane_compare(lane, best, &all) : -1;

        if (order < 0)
            ties = 1;
        if (order < 0 || (!order && nm_rng_below(&broker->rng, ++ties) == 0))
            best = lane;
    }
    return best ? best->heap[0] : NULL;
}

const struct nm_eval *broker_dequeue(struct broker *broker, const char *const *types,
                                     size_t count, const char **ret_token,
                                     uint64_t *ret_wait_index)
{
    struct broker_queue *queue;
    struct broker_item *item;

    nm_assert_loop();
    item = broker_choose_item(broker, types, count);
    if (!item)
        return NULL;
    queue = queue_get(broker, item->queue);
    item_remove_from_place(item);
    item->place = UNACKED;
    item->dequeued_ns = env_mono(broker->env);
    item_measure_since(item, NM_M_BROKER_WAIT, item->ready_ns);
    broker->unacked++;
    queue->unacked++;
    item->deliveries++;
    item->paused = false;
    item->wait_index = NM_MAX(item->job->modify_max, item->eval->modify_index);
    nm_rng_uuid(&broker->rng, item->token);
    env_timer(broker->env, &item->timer, broker->o.nack_timeout_ns, item_on_nack_timeout,
              item);
    *ret_token = item->token;
    *ret_wait_index = item->wait_index;
    return item->eval;
}

static void item_move_to_cancelable(struct broker *broker, struct broker_item *item)
{
    if (broker->cancel_n == broker->cancel_cap) {
        broker->cancel_cap = broker->cancel_cap ? broker->cancel_cap * 2 : 16;
        broker->cancel =
            nm_realloc(broker->cancel, broker->cancel_cap, sizeof *broker->cancel);
    }
    broker->cancel[broker->cancel_n++] = nm_ref(item->eval);
    nm_map_del(broker->items, item->eval->id);
    item->job->items--;
    item_free(item);
}

/* Makes the best pending evaluation ready, and the others cancelable [B3]. */
static void job_promote_pending(struct broker *broker, struct broker_job *job)
{
    struct broker_item *best;

    job->taken = NULL;
    if (job->n == 0)
        return;
    best = job->pending[0];
    heap_remove(job->pending, &job->n, 0, pending_eval_is_before);
    while (job->n > 0) {
        struct broker_item *item = job->pending[0];

        heap_remove(job->pending, &job->n, 0, pending_eval_is_before);
        item->place = DELAYED; /* it is in no heap any more */
        item_move_to_cancelable(broker, item);
    }
    item_enqueue(best);
}

static void item_finish_delivery(struct broker_item *item, bool acked)
{
    struct broker *broker = item->broker;
    struct broker_job *job = item->job;

    item_remove_from_place(item);
    item->token[0] = 0;
    if (!acked) { /* [B4] */
        nm_unref(item->again);
        item->again = NULL;
        if (item->deliveries >= broker->o.delivery_limit) {
            item_make_ready(item, BROKER_FAILED_QUEUE);
        } else {
            item->redelivery = true;
            item_delay(item,
                       item->deliveries == 1
                           ? broker->o.initial_nack_delay_ns
                           : (item->deliveries - 1) * broker->o.subsequent_nack_delay_ns);
        }
        return;
    }
    item_measure_since(item, NM_M_BROKER_PROCESS, item->dequeued_ns);
    item_measure_since(item, NM_M_BROKER_RESPONSE, item->enqueued_ns);
    nm_map_del(broker->items, item->eval->id);
    job_promote_pending(broker, job);
    job->items--;
    if (item->again)
        broker_add_item(broker, item->again);
    else
        job_free_if_unused(broker, item->eval, job);
    item_free(item);
}

static int broker_find_delivery(struct broker *broker, const char *id, const char *token,
                                struct broker_item **ret)
{
    struct broker_item *item = nm_map_get(broker->items, id);

    nm_assert_loop();
    if (!item || item->place != UNACKED)
        return -ENOENT;
    if (strcmp(item->token, token) != 0)
        return -EPERM;
    *ret = item;
    return 0;
}

int broker_ack(struct broker *broker, const char *eval_id, const char *token)
{
    struct broker_item *item;
    int r = broker_find_delivery(broker, eval_id, token, &item);

    if (r == 0)
        item_finish_delivery(item, true);
    return r;
}

int broker_nack(struct broker *broker, const char *eval_id, const char *token)
{
    struct broker_item *item;
    int r = broker_find_delivery(broker, eval_id, token, &item);

    if (r == 0)
        item_finish_delivery(item, false);
    return r;
}

int broker_pause(struct broker *broker, const char *eval_id, const char *token)
{
    struct broker_item *item;
    int r = broker_find_delivery(broker, eval_id, token, &item);

    if (r == 0)
        env_timer_cancel(broker->env, &item->timer);
    return r;
}

const char *broker_outstanding(const struct broker *broker, const char *eval_id)
{
    const struct broker_item *item = nm_map_get(broker->items, eval_id);

    return item && item->place == UNACKED ? item->token : NULL;
}

size_t broker_take_cancelable(struct broker *broker, const struct nm_eval **out,
                              size_t count)
{
    size_t k = NM_MIN(count, broker->cancel_n);

    for (size_t i = 0; i < k; i++)
        out[i] = broker->cancel[i];
    if (k)
        memmove(broker->cancel, broker->cancel + k,
                (broker->cancel_n - k) * sizeof *broker->cancel);
    broker->cancel_n -= k;
    return k;
}

void broker_forget(struct broker *broker, const char *eval_id)
{
    struct broker_item *item = nm_map_get(broker->items, eval_id);
    struct broker_job *job;

    if (!item || item->place == UNACKED)
        return;
    job = item->job;
    nm_map_del(broker->items, eval_id);
    item_remove_from_place(item);
    if (job->taken == item)
        job_promote_pending(broker, job);
    job->items--;
    job_free_if_unused(broker, item->eval, job);
    item_free(item);
}

/* ---- creation and end -------------------------------------------------------------- */
struct broker *broker_new(struct nm_env *env, const struct broker_options *options)
{
    struct broker *broker = nm_alloc(sizeof *broker);

    broker->env = env;
    broker->o = *options;
    if (!broker->o.nack_timeout_ns)
        broker->o.nack_timeout_ns = 60 * NM_SECOND;
    if (!broker->o.initial_nack_delay_ns)
        broker->o.initial_nack_delay_ns = NM_SECOND;
    if (!broker->o.subsequent_nack_delay_ns)
        broker->o.subsequent_nack_delay_ns = 20 * NM_SECOND;
    if (!broker->o.delivery_limit)
        broker->o.delivery_limit = 3;
    nm_rng_seed(&broker->rng, options->seed);
    broker->items = nm_map_new();
    broker->jobs = nm_map_new();
    nm_list_init(&broker->past);
    return broker;
}

/* Frees up to `n` objects. Returns true when nothing is left. */
static bool old_term_free_some(struct old_term *term, size_t n)
{
    for (struct nm_map_iter iter = { 0 }; n && nm_map_next(term->items, &iter); n--) {
        item_free(iter.val);
        nm_map_del(term->items, iter.key);
    }
    if (!n)
        return false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(term->jobs, &iter);) {
        struct broker_job *job = iter.val;

        if (!n--)
            return false;
        nm_map_del(term->jobs, iter.key);
        free(job->pending);
        free(job);
    }
    for (; n && term->cancel_n; n--)
        nm_unref(term->cancel[--term->cancel_n]);
    if (!n)
        return false;
    nm_list_del(&term->link);
    nm_map_free(term->items);
    nm_map_free(term->jobs);
    free(term->cancel);
    free(term);
    return true;
}

static void broker_free_old_terms(void *arg)
{
    struct broker *broker = arg;

    old_term_free_some(NM_CONTAINER(broker->past.next, struct old_term, link), PART);
    if (!nm_list_empty(&broker->past))
        env_timer(broker->env, &broker->forget, 0, broker_free_old_terms, broker);
}

static void broker_end_term(struct broker *broker)
{
    struct old_term *term = nm_alloc(sizeof *term);

    env_timer_cancel(broker->env, &broker->ready);
    *term = (struct old_term){ .items = broker->items, .jobs = broker->jobs };
    term->cancel = nm_take(&broker->cancel);
    term->cancel_n = broker->cancel_n;
    nm_list_add(&broker->past, &term->link);
    broker->items = nm_map_new();
    broker->jobs = nm_map_new();
    for (struct broker_queue *queue = broker->queues;
         queue && queue < broker->queues + broker->queues_n; queue++) {
        for (struct nm_map_iter iter = { 0 }; nm_map_next(queue->lanes, &iter);)
            lane_remove(queue, iter.val);
        queue->n = queue->unacked = 0;
    }
    broker->cancel_n = broker->cancel_cap = broker->unacked = broker->delayed = 0;
    env_timer(broker->env, &broker->forget, 0, broker_free_old_terms, broker);
}

void broker_set_enabled(struct broker *broker, bool on)
{
    nm_assert_loop();
    if (!on && broker->enabled)
        broker_end_term(broker);
    broker->enabled = on;
}

bool broker_enabled(const struct broker *broker)
{
    return broker->enabled;
}

void broker_free(struct broker *broker)
{
    if (!broker)
        return;
    broker_end_term(broker);
    env_timer_cancel(broker->env, &broker->forget);
    while (!nm_list_empty(&broker->past))
        old_term_free_some(NM_CONTAINER(broker->past.next, struct old_term, link),
                           SIZE_MAX);
    nm_map_free(broker->items);
    nm_map_free(broker->jobs);
    for (size_t i = 0; i < broker->queues_n; i++) {
        free(broker->queues[i].type);
        nm_map_free(broker->queues[i].lanes);
    }
    free(broker->queues);
    free(broker->cancel);
    free(broker);
}

void broker_get_stats(const struct broker *broker, struct broker_stats *ret)
{
    memset(ret, 0, sizeof *ret);
    for (size_t i = 0; i < broker->queues_n; i++) {
        if (strcmp(broker->queues[i].type, BROKER_FAILED_QUEUE) == 0)
            ret->failed = broker->queues[i].n;
        else
            ret->ready += broker->queues[i].n;
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(broker->jobs, &iter);)
        ret->pending += ((struct broker_job *)iter.val)->n;
    ret->unacked = broker->unacked;
    ret->waiting = broker->delayed;
    ret->cancelable = broker->cancel_n;
}

size_t broker_type_stats(const struct broker *broker, struct broker_type_stats *ret,
                         size_t n)
{
    size_t k = NM_MIN(n, broker->queues_n);

    for (size_t i = 0; i < k; i++)
        ret[i] = (struct broker_type_stats){ broker->queues[i].type, broker->queues[i].n,
                                             broker->queues[i].unacked };
    return k;
}

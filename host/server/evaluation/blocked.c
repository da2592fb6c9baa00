/* SPDX-License-Identifier: Apache-2.0 */
/* Stores evaluations that wait for capacity (blocked.h has the rules [K1] to [K8]).
 *
 * Each evaluation has one record, found by its ID and by its job. When capacity becomes
 * free, this event is only recorded in `unblocks`. A later sweep compares the recorded
 * events with the waiting evaluations in arrival order, SLICE of them in each loop
 * iteration, and unblocks those that may fit now:
 *
 *    idle --capacity is free--> scheduled --timer--> sweeping --> idle or scheduled
 *
 * If more capacity became free during a sweep, the next sweep is scheduled. Otherwise the
 * state returns to idle.
 *
 * Free capacity is remembered for PRUNE_AGE, so that an evaluation that was made from an
 * older state is unblocked at once [K4]. */
#include "server/evaluation/blocked.h"

/* Interval for removing records of free capacity that are older than PRUNE_AGE. One
 * periodic timer costs less than a timer for each record. */
#define PRUNE_EVERY (5 * NM_MINUTE)
#define PRUNE_AGE (15 * NM_MINUTE)
#define SWEEP_EVERY (100 * NM_MILLISECOND) /* shortest time between two sweeps [K6] */
/* Pause before the next sweep, per unblocked evaluation: four times the cost of placing
 * one [K6]. */
#define PER_WOKEN (NM_MILLISECOND * 2 / 5)
#define SLICE 64u /* evaluations compared in one loop iteration */
#define REFRESH_INTERVAL_NS (5 * NM_SECOND) /* [K8] */
#define REFRESHES_MAX 64u

struct blocked_item {
    const struct nm_eval *eval;  /* holds a reference */
    char token[NM_UUID_LEN + 1]; /* token of the delivery that blocked it again, or "" */
    uint64_t seen;       /* serial number of the last unblock that it was compared with */
    struct nm_list node; /* member of blocked.all */
    struct nm_list sibling; /* member of the list of its job */
    uint64_t departures;    /* value of blocked.departures when it was blocked */
    bool is_outdated;       /* [K8] */
};

struct blocked_unblock {
    uint64_t index;
    uint64_t serial;     /* serial number of the latest unblock with this key */
    int64_t time_ns;     /* monotonic time */
    struct nm_list node; /* member of blocked.recent[kind], the latest last */
    char key[];          /* first the letter of the kind, then the name */
};

enum kind { CLASS, QUOTA, NODE, VOLUME, KINDS };

struct blocked_evals {
    struct nm_env *env;
    struct blocked_options o;
    bool enabled;
    struct nm_map *items; /* by evaluation ID */
    struct nm_list all;   /* in arrival order */
    /* struct blocked_item by namespace and job, and by node for system jobs */
    struct nm_map *jobs;
    struct nm_map *siblings; /* struct nm_list of the items of a namespace and job */
    struct nm_map *unblocks; /* struct blocked_unblock by kind and name */
    struct nm_list recent[KINDS];
    uint64_t serial; /* serial number of the latest unblock */
    uint64_t failed; /* serial number of the latest blocked_unblock_failed() [K5] */
    uint64_t departures, departure_index; /* their number, and the latest one [K7] */
    struct {
        struct nm_timer timer;    /* ends the interval */
        unsigned stored, retries; /* entries so far, and remaining retries */
    } refresh;                    /* [K8] */
    struct nm_timer sweep;
    struct nm_list *sweep_pos; /* where the sweep continues, or NULL */
    uint64_t swept;            /* serial number at the start of the sweep */
    int64_t began;             /* monotonic start of the last sweep */
    size_t woken;              /* evaluations that the sweep has unblocked */
    const struct nm_eval **dup;
    size_t dup_n, dup_cap;
    struct nm_timer prune, forget;
    struct blocked_evals
        *past; /* evaluations of earlier leadership terms, freed in batches */
};

#define PART 256

/* Returns true if the evaluation is of a system job and for one node [K2]. */
static bool eval_is_for_node(const struct nm_eval *eval)
{
    return nm_streq(eval->type, "system") && !nm_empty(eval->node_id);
}

static char *job_key(const struct nm_eval *eval)
{
    return nm_asprintf("%s\n%s\n%s", eval->namespace, eval->job_id,
                       eval_is_for_node(eval) ? eval->node_id : "");
}

static char *sibling_key(const char *ns, const char *job_id)
{
    return nm_asprintf("%s\n%s", nm_s(ns), nm_s(job_id));
}

static void item_remove_from_siblings(struct blocked_evals *blocked,
                                      struct blocked_item *item)
{
    struct nm_list *rest = item->sibling.next;
    _cleanup_free_ char *key = NULL;

    nm_list_del(&item->sibling);
    if (!nm_list_empty(rest))
        return;
    key = sibling_key(item->eval->namespace, item->eval->job_id);
    /* `item` was the last item of its job, so `rest` is the head of the now empty list.
     */
    free(nm_map_get(blocked->siblings, key));
    nm_map_del(blocked->siblings, key);
}

static void item_add_to_siblings(struct blocked_evals *blocked, struct blocked_item *item)
{
    _cleanup_free_ char *key = sibling_key(item->eval->namespace, item->eval->job_id);
    struct nm_list *of = nm_map_get(blocked->siblings, key);

    if (!of) {
        of = nm_alloc(sizeof *of);
        nm_list_init(of);
        nm_map_put(blocked->siblings, key, of);
    }
    nm_list_add(of, &item->sibling);
}

static void item_remove(struct blocked_evals *blocked, struct blocked_item *item)
{
    _cleanup_free_ char *key = job_key(item->eval);

    if (nm_map_get(blocked->jobs, key) == item)
        nm_map_del(blocked->jobs, key);
    if (blocked->sweep_pos == &item->node)
        blocked->sweep_pos = item->node.next;
    nm_list_del(&item->node);
    item_remove_from_siblings(blocked, item);
    nm_map_del(blocked->items, item->eval->id);
    nm_unref(item->eval);
    free(item);
}

static void blocked_add_duplicate(struct blocked_evals *blocked,
                                  const struct nm_eval *eval)
{
    if (blocked->dup_n == blocked->dup_cap) {
        blocked->dup_cap = blocked->dup_cap ? blocked->dup_cap * 2 : 16;
        blocked->dup = nm_realloc(blocked->dup, blocked->dup_cap, sizeof *blocked->dup);
    }
    blocked->dup[blocked->dup_n++] = nm_ref(eval);
    if (blocked->o.on_duplicate)
        blocked->o.on_duplicate(blocked->o.arg);
}

static void item_unblock(struct blocked_evals *blocked, struct blocked_item *item)
{
    const struct nm_eval *eval = nm_ref(item->eval);
    char token[sizeof item->token];

    memcpy(token, item->token, sizeof token);
    item_remove(blocked, item);
    blocked->o.unblock(blocked->o.arg, eval, token[0] ? token : NULL);
    nm_unref(eval);
}

/* ---- free capacity -------------------------------------------------------------------
 */
static void unblock_free(struct blocked_evals *blocked, struct blocked_unblock *unblock)
{
    nm_list_del(&unblock->node);
    nm_map_del(blocked->unblocks, unblock->key);
    free(unblock);
}

static void blocked_prune_unblocks(void *arg)
{
    struct blocked_evals *blocked = arg;
    int64_t now = env_mono(blocked->env);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(blocked->unblocks, &iter);) {
        struct blocked_unblock *unblock = iter.val;

        if (now - unblock->time_ns > PRUNE_AGE)
            unblock_free(blocked, unblock);
    }
    env_timer(blocked->env, &blocked->prune, PRUNE_EVERY, blocked_prune_unblocks,
              blocked);
}

static char *unblock_key(enum kind kind, const char *name)
{
    return nm_asprintf("%c%s", "cqnrv"[kind], nm_s(name));
}

static const struct blocked_unblock *unblock_find(const struct blocked_evals *blocked,
                                                  enum kind kind, const char *name)
{
    _cleanup_free_ char *key = unblock_key(kind, name);

    return nm_map_get(blocked->unblocks, key);
}

static void blocked_sweep(void *arg);

/* Schedules the next sweep, not earlier than SWEEP_EVERY after the last one. */
static void blocked_schedule_sweep(struct blocked_evals *blocked)
{
    int64_t wait = NM_MAX(SWEEP_EVERY, (int64_t)blocked->woken * PER_WOKEN);
    int64_t next = blocked->began + wait - env_mono(blocked->env);

    if (!blocked->sweep_pos && !blocked->sweep.armed && !nm_list_empty(&blocked->all))
        env_timer(blocked->env, &blocked->sweep, NM_MAX(next, 0), blocked_sweep, blocked);
}

static void blocked_note_unblock(struct blocked_evals *blocked, enum kind kind,
                                 const char *name, uint64_t index)
{
    _cleanup_free_ char *key = unblock_key(kind, name);
    struct blocked_unblock *unblock = nm_map_get(blocked->unblocks, key);

    if (!unblock) {
        unblock = nm_alloc(sizeof *unblock + strlen(key) + 1);
        strcpy(unblock->key, key);
        nm_map_put(blocked->unblocks, key, unblock);
    } else {
        nm_list_del(&unblock->node);
    }
    nm_list_add(&blocked->recent[kind], &unblock->node);
    unblock->index = NM_MAX(unblock->index, index);
    unblock->serial = ++blocked->serial;
    unblock->time_ns = env_mono(blocked->env);
    blocked_schedule_sweep(blocked);
}

static const int64_t *eval_get_class_eligibility(const struct nm_eval *eval,
                                                 const char *class)
{
    for (uint32_t i = 0; i < eval->class_eligibility.n; i++)
        if (strcmp(eval->class_eligibility.k[i], class) == 0)
            return &eval->class_eligibility.v[i];
    return NULL;
}

static bool eval_may_fit_class(const struct nm_eval *eval, const char *class)
{
    const int64_t *known = eval_get_class_eligibility(eval, class);

    return eval->escaped_computed_class || !known || *known;
}

/* Returns true if a placement was rejected because of this volume, or of any volume if
 * `id` is "". */
static bool eval_waits_for_volume(const struct nm_eval *eval, const char *id)
{
    for (uint32_t i = 0; i < eval->failed_tg_allocs.n; i++) {
        const nm_int_map *why =
            &((const struct nm_alloc_metric *)eval->failed_tg_allocs.v[i])
                 ->constraint_filtered;

        for (uint32_t k = 0; k < why->n; k++)
            if (strstr(why->k[k], "CSI volume") && nm_find_text(why->k[k], id))
                return true;
    }
    return false;
}

/* Marks the point after which freed capacity can unblock an evaluation. For a newly
 * blocked evaluation, this is the index of its snapshot [K4]. For a waiting evaluation,
 * it is the serial number of the last unblock that it was compared with. */
struct unblock_position {
    uint64_t index, serial;
};

static bool unblock_is_later(const struct blocked_unblock *unblock,
                             struct unblock_position than)
{
    return unblock && unblock->index > than.index && unblock->serial > than.serial;
}

typedef bool helps_fn(const struct nm_eval *eval, const char *name);

static bool blocked_has_later_unblock(const struct blocked_evals *blocked, enum kind kind,
                                      struct unblock_position than,
                                      const struct nm_eval *eval, helps_fn *helps)
{
    for (const struct nm_list *list = blocked->recent[kind].prev;
         list != &blocked->recent[kind]; list = list->prev) {
        const struct blocked_unblock *unblock =
            NM_CONTAINER(list, struct blocked_unblock, node);

        if (unblock->serial <= than.serial)
            return false;
        if (unblock_is_later(unblock, than) && helps(eval, unblock->key + 1))
            return true;
    }
    return false;
}

/* Returns true if the failure can have another cause after `count` nodes have left. */
static bool failure_may_change(const struct nm_alloc_metric *metric, int64_t count)
{
    const nm_int_map *causes = metric->dimension_exhausted.n
                                   ? &metric->dimension_exhausted
                                   : &metric->constraint_filtered;

    if (metric->quota_exhausted.n)
        return metric->nodes_evaluated - metric->nodes_filtered <= count;
    for (uint32_t i = 0; i < causes->n; i++)
        if (causes->v[i] <= count)
            return true;
    return !causes->n && metric->nodes_evaluated;
}

/* Returns true if the departure of `count` nodes requires a retry [K7]. */
static bool eval_may_have_lost_nodes(const struct blocked_evals *blocked,
                                     const struct nm_eval *eval, uint64_t count,
                                     struct unblock_position than)
{
    if (!count || (nm_streq(eval->type, "sysbatch") &&
                   blocked->o.delays_steps(blocked->o.arg, eval)))
        return false;
    if (!nm_empty(eval->node_id))
        return unblock_is_later(unblock_find(blocked, NODE, eval->node_id), than);
    for (uint32_t i = 0; i < eval->failed_tg_allocs.n; i++)
        if (failure_may_change(eval->failed_tg_allocs.v[i], (int64_t)count))
            return true;
    return false;
}

/* Returns true if capacity became free that the evaluation may be waiting for [K3]. */
static bool eval_may_fit_now(const struct blocked_evals *blocked,
                             const struct nm_eval *eval, struct unblock_position than)
{
    if (eval_is_for_node(eval))
        return unblock_is_later(unblock_find(blocked, NODE, eval->node_id), than);
    return (!nm_empty(eval->quota_limit_reached) &&
            unblock_is_later(unblock_find(blocked, QUOTA, eval->quota_limit_reached),
                             than)) ||
           blocked_has_later_unblock(blocked, CLASS, than, eval, eval_may_fit_class) ||
           blocked_has_later_unblock(blocked, VOLUME, than, eval, eval_waits_for_volume);
}

/* ---- blocking ---------------------------------------------------------------------- */
static uint64_t eval_get_age_index(const struct nm_eval *eval)
{
    return NM_MAX(eval->create_index, eval->snapshot_index);
}

static void blocked_add_eval(struct blocked_evals *blocked, const struct nm_eval *eval,
                             const char *token)
{
    _cleanup_free_ char *key = NULL;
    const struct unblock_position snapshot = { .index = eval->snapshot_index };
    struct blocked_item *item, *old;

    nm_assert_loop();
    if (!blocked->enabled || nm_map_get(blocked->items, eval->id))
        return;
    key = job_key(eval);
    old = nm_map_get(blocked->jobs, key);
    if (old && eval_get_age_index(old->eval) > eval_get_age_index(eval)) { /* [K1] */
        blocked_add_duplicate(blocked, eval);
        return;
    }
    if (old) {
        blocked_add_duplicate(blocked, old->eval);
        item_remove(blocked, old);
    }
    /* The number of departures since the snapshot is unknown. */
    if (eval_may_fit_now(blocked, eval, snapshot) ||
        (blocked->departure_index > snapshot.index &&
         eval_may_have_lost_nodes(blocked, eval, INT64_MAX, snapshot))) {
        blocked->o.unblock(blocked->o.arg, eval, token);
        return;
    }
    item = nm_alloc(sizeof *item);
    item->eval = nm_ref(eval);
    item->seen = blocked->serial;
    item->departures = blocked->departures;
    if (token)
        snprintf(item->token, sizeof item->token, "%s", token);
    nm_map_put(blocked->items, eval->id, item);
    nm_map_put(blocked->jobs, key, item);
    nm_list_add(&blocked->all, &item->node);
    item_add_to_siblings(blocked, item);
}

void blocked_block(struct blocked_evals *blocked, const struct nm_eval *eval)
{
    blocked_add_eval(blocked, eval, NULL);
}

void blocked_reblock(struct blocked_evals *blocked, const struct nm_eval *eval,
                     const char *token)
{
    blocked_add_eval(blocked, eval, token);
}

void blocked_untrack(struct blocked_evals *blocked, const char *ns, const char *job_id)
{
    _cleanup_free_ char *key = sibling_key(ns, job_id);
    struct nm_list *of;

    nm_assert_loop();
    while ((of = nm_map_get(blocked->siblings, key)) != NULL)
        item_remove(blocked, NM_CONTAINER(of->next, struct blocked_item, sibling));
}

/* ---- outdated evaluations [K8] ----------------------------------------------------- */
static void blocked_end_interval(void *arg)
{
    struct blocked_evals *blocked = arg;

    blocked->refresh.stored = 0;
    blocked->refresh.retries = REFRESHES_MAX;
    blocked->serial++;
    blocked_schedule_sweep(blocked);
}

static void blocked_start_interval(struct blocked_evals *blocked)
{
    if (blocked->refresh.timer.armed)
        return;
    env_timer(blocked->env, &blocked->refresh.timer, REFRESH_INTERVAL_NS,
              blocked_end_interval, blocked);
}

bool blocked_take_refresh(struct blocked_evals *blocked)
{
    blocked_start_interval(blocked);
    return blocked->refresh.stored++ < REFRESHES_MAX;
}

void blocked_mark_outdated(struct blocked_evals *blocked, const char *eval_id)
{
    struct blocked_item *item = nm_map_get(blocked->items, eval_id);

    if (item)
        item->is_outdated = true;
}

static bool blocked_take_retry(struct blocked_evals *blocked)
{
    blocked_start_interval(blocked);
    if (!blocked->refresh.retries)
        return false;
    blocked->refresh.retries--;
    return true;
}

/* ---- unblocking -------------------------------------------------------------------- */
static bool item_can_unblock(const struct blocked_evals *blocked,
                             const struct blocked_item *item)
{
    const struct unblock_position seen = { .serial = item->seen };

    if (blocked->failed > item->seen &&
        nm_streq(item->eval->triggered_by, "max-plan-attempts")) /* [K5] */
        return true;
    return eval_may_fit_now(blocked, item->eval, seen) ||
           eval_may_have_lost_nodes(blocked, item->eval,
                                    blocked->departures - item->departures, seen);
}

bool blocked_is_sweeping(const struct blocked_evals *blocked)
{
    return blocked->sweep_pos != NULL;
}

static void blocked_sweep(void *arg)
{
    struct blocked_evals *blocked = arg;

    if (!blocked->sweep_pos) {
        blocked->sweep_pos = blocked->all.next;
        blocked->began = env_mono(blocked->env);
        blocked->swept = blocked->serial;
        blocked->woken = 0;
    }
    for (size_t i = 0; i < SLICE && blocked->sweep_pos != &blocked->all; i++) {
        struct blocked_item *item =
            NM_CONTAINER(blocked->sweep_pos, struct blocked_item, node);

        if (item_can_unblock(blocked, item) ||
            (item->is_outdated && blocked_take_retry(blocked))) {
            item_unblock(blocked, item); /* also advances blocked->sweep_pos */
            blocked->woken++;
            continue;
        }
        item->seen = blocked->serial;
        blocked->sweep_pos = item->node.next;
    }
    if (blocked->sweep_pos != &blocked->all) {
        env_timer(blocked->env, &blocked->sweep, 0, blocked_sweep, blocked);
        return;
    }
    blocked->sweep_pos = NULL;
    if (blocked->serial > blocked->swept)
        blocked_schedule_sweep(blocked);
}

void blocked_unblock_class(struct blocked_evals *blocked, const char *computed_class,
                           uint64_t index)
{
    nm_assert_loop();
    if (blocked->enabled)
        blocked_note_unblock(blocked, CLASS, computed_class, index);
}

void blocked_unblock_quota(struct blocked_evals *blocked, const char *quota,
                           uint64_t index)
{
    nm_assert_loop();
    if (blocked->enabled && !nm_empty(quota))
        blocked_note_unblock(blocked, QUOTA, quota, index);
}

void blocked_unblock_node(struct blocked_evals *blocked, const char *node_id,
                          uint64_t index)
{
    nm_assert_loop();
    if (blocked->enabled)
        blocked_note_unblock(blocked, NODE, node_id, index);
}

void blocked_note_departure(struct blocked_evals *blocked, uint64_t index)
{
    nm_assert_loop();
    if (!blocked->enabled)
        return;
    blocked->departures++;
    blocked->departure_index = index;
    blocked->serial++;
    blocked_schedule_sweep(blocked);
}

void blocked_unblock_volume(struct blocked_evals *blocked, const char *volume_id,
                            uint64_t index)
{
    nm_assert_loop();
    if (blocked->enabled)
        blocked_note_unblock(blocked, VOLUME, volume_id, index);
}

void blocked_unblock_failed(struct blocked_evals *blocked)
{
    nm_assert_loop();
    if (!blocked->enabled)
        return;
    blocked->failed = ++blocked->serial;
    blocked_schedule_sweep(blocked);
}

size_t blocked_take_duplicates(struct blocked_evals *blocked, const struct nm_eval **out,
                               size_t count)
{
    size_t k = NM_MIN(count, blocked->dup_n);

    for (size_t i = 0; i < k; i++)
        out[i] = blocked->dup[i];
    if (k)
        memmove(blocked->dup, blocked->dup + k,
                (blocked->dup_n - k) * sizeof *blocked->dup);
    blocked->dup_n -= k;
    return k;
}

/* ---- creation and end -------------------------------------------------------------- */
struct blocked_evals *blocked_new(struct nm_env *env,
                                  const struct blocked_options *options)
{
    struct blocked_evals *blocked = nm_alloc(sizeof *blocked);

    blocked->env = env;
    blocked->o = *options;
    blocked->items = nm_map_new();
    blocked->jobs = nm_map_new();
    blocked->siblings = nm_map_new();
    nm_list_init(&blocked->all);
    for (size_t i = 0; i < KINDS; i++)
        nm_list_init(&blocked->recent[i]);
    blocked->unblocks = nm_map_new();
    return blocked;
}

/* Repairs the list after its head was copied from `from`, and empties `from`. */
static void list_move_head(struct nm_list *head, struct nm_list *from)
{
    if (nm_list_empty(from)) {
        nm_list_init(head);
        return;
    }
    head->next->prev = head;
    head->prev->next = head;
    nm_list_init(from);
}

/* Frees up to `n` objects. Returns true when nothing is left. */
static bool old_term_free_some(struct blocked_evals *old, size_t n)
{
    for (struct nm_map_iter iter = { 0 }; n && nm_map_next(old->items, &iter); n--)
        item_remove(old, iter.val);
    for (struct nm_map_iter iter = { 0 }; n && nm_map_next(old->unblocks, &iter); n--)
        unblock_free(old, iter.val);
    for (; n && old->dup_n; n--)
        nm_unref(old->dup[--old->dup_n]);
    if (!n)
        return false;
    nm_map_free(old->items);
    nm_map_free(old->jobs);
    nm_map_free(old->siblings);
    nm_map_free(old->unblocks);
    free(old->dup);
    free(old);
    return true;
}

static void blocked_free_old_terms(void *arg)
{
    struct blocked_evals *blocked = arg, *old = blocked->past, *next = old->past;

    if (old_term_free_some(old, PART))
        blocked->past = next;
    if (blocked->past)
        env_timer(blocked->env, &blocked->forget, 0, blocked_free_old_terms, blocked);
}

/* Moves all evaluations to a separate struct, which is then freed in batches. */
static void blocked_end_term(struct blocked_evals *blocked)
{
    struct blocked_evals *old = nm_alloc(sizeof *old);

    env_timer_cancel(blocked->env, &blocked->prune);
    env_timer_cancel(blocked->env, &blocked->sweep);
    env_timer_cancel(blocked->env, &blocked->refresh.timer);
    blocked->refresh.stored = 0;
    blocked->departure_index = 0;
    blocked->sweep_pos = NULL;
    *old = *blocked;
    list_move_head(&old->all, &blocked->all);
    for (size_t i = 0; i < KINDS; i++)
        list_move_head(&old->recent[i], &blocked->recent[i]);
    blocked->past = old;
    blocked->items = nm_map_new();
    blocked->jobs = nm_map_new();
    blocked->siblings = nm_map_new();
    blocked->unblocks = nm_map_new();
    blocked->dup = NULL;
    blocked->dup_n = blocked->dup_cap = 0;
    env_timer(blocked->env, &blocked->forget, 0, blocked_free_old_terms, blocked);
}

void blocked_set_enabled(struct blocked_evals *blocked, bool on)
{
    nm_assert_loop();
    if (!on && blocked->enabled)
        blocked_end_term(blocked);
    else if (on && !blocked->enabled)
        env_timer(blocked->env, &blocked->prune, PRUNE_EVERY, blocked_prune_unblocks,
                  blocked);
    blocked->enabled = on;
}

void blocked_free(struct blocked_evals *blocked)
{
    if (!blocked)
        return;
    blocked_end_term(blocked);
    env_timer_cancel(blocked->env, &blocked->forget);
    while (blocked->past) {
        struct blocked_evals *next = blocked->past->past;

        old_term_free_some(blocked->past, SIZE_MAX);
        blocked->past = next;
    }
    nm_map_free(blocked->items);
    nm_map_free(blocked->jobs);
    nm_map_free(blocked->siblings);
    nm_map_free(blocked->unblocks);
    free(blocked);
}

void blocked_get_stats(const struct blocked_evals *blocked, struct blocked_stats *ret)
{
    memset(ret, 0, sizeof *ret);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(blocked->items, &iter);) {
        const struct nm_eval *eval = ((const struct blocked_item *)iter.val)->eval;

        ret->quota += !nm_empty(eval->quota_limit_reached);
        if (eval_is_for_node(eval))
            ret->system++;
        else if (eval->escaped_computed_class)
            ret->escaped++;
        else
            ret->captured++;
    }
    ret->duplicates = blocked->dup_n;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Stores evaluations that wait for capacity (blocked.h has the rules [K1] to [K6]).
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

struct item {
    const struct nm_eval *eval;  /* holds a reference */
    char token[NM_UUID_LEN + 1]; /* token of the delivery that blocked it again, or "" */
    uint64_t seen;       /* serial number of the last unblock that it was compared with */
    struct nm_list node; /* member of blocked.all */
    struct nm_list sibling; /* member of the list of its job */
};

struct unblock {
    uint64_t index;
    uint64_t serial;     /* serial number of the latest unblock with this key */
    int64_t time_ns;     /* monotonic time */
    struct nm_list node; /* member of blocked.recent[kind], the latest last */
    char key[];          /* first the letter of the kind, then the name */
};

enum kind { CLASS, QUOTA, NODE, VOLUME, KINDS };

struct blocked {
    struct nm_env *env;
    struct blocked_options o;
    bool enabled;
    struct nm_map *items; /* by evaluation ID */
    struct nm_list all;   /* in arrival order */
    /* struct item by namespace and job, and by node for system jobs */
    struct nm_map *jobs;
    struct nm_map *siblings; /* struct nm_list of the items of a namespace and job */
    struct nm_map *unblocks; /* struct unblock by kind and name */
    struct nm_list recent[KINDS];
    uint64_t serial; /* serial number of the latest unblock */
    uint64_t failed; /* serial number of the latest blocked_unblock_failed() [K5] */
    struct nm_timer sweep;
    struct nm_list *sweep_pos; /* where the sweep continues, or NULL */
    uint64_t swept;            /* serial number at the start of the sweep */
    int64_t began;             /* monotonic start of the last sweep */
    size_t woken;              /* evaluations that the sweep has unblocked */
    const struct nm_eval **dup;
    size_t dup_n, dup_cap;
    struct nm_timer prune, forget;
    struct blocked *past; /* evaluations of earlier leadership terms, freed in batches */
};

#define PART 256

/* Returns true if the evaluation is of a system job and for one node [K2]. */
static bool eval_is_for_node(const struct nm_eval *e)
{
    return nm_streq(e->type, "system") && !nm_empty(e->node_id);
}

static char *job_key(const struct nm_eval *e)
{
    return nm_asprintf("%s\n%s\n%s", e->namespace, e->job_id,
                       eval_is_for_node(e) ? e->node_id : "");
}

static char *sibling_key(const char *ns, const char *job_id)
{
    return nm_asprintf("%s\n%s", nm_s(ns), nm_s(job_id));
}

static void item_remove_from_siblings(struct blocked *b, struct item *x)
{
    struct nm_list *rest = x->sibling.next;
    _cleanup_free_ char *key = NULL;

    nm_list_del(&x->sibling);
    if (!nm_list_empty(rest))
        return;
    key = sibling_key(x->eval->namespace, x->eval->job_id);
    /* `x` was the last item of its job, so `rest` is the head of the now empty list. */
    free(nm_map_get(b->siblings, key));
    nm_map_del(b->siblings, key);
}

static void item_add_to_siblings(struct blocked *b, struct item *x)
{
    _cleanup_free_ char *key = sibling_key(x->eval->namespace, x->eval->job_id);
    struct nm_list *of = nm_map_get(b->siblings, key);

    if (!of) {
        of = nm_alloc(sizeof *of);
        nm_list_init(of);
        nm_map_put(b->siblings, key, of);
    }
    nm_list_add(of, &x->sibling);
}

static void item_remove(struct blocked *b, struct item *x)
{
    _cleanup_free_ char *key = job_key(x->eval);

    if (nm_map_get(b->jobs, key) == x)
        nm_map_del(b->jobs, key);
    if (b->sweep_pos == &x->node)
        b->sweep_pos = x->node.next;
    nm_list_del(&x->node);
    item_remove_from_siblings(b, x);
    nm_map_del(b->items, x->eval->id);
    nm_unref(x->eval);
    free(x);
}

static void blocked_add_duplicate(struct blocked *b, const struct nm_eval *e)
{
    if (b->dup_n == b->dup_cap) {
        b->dup_cap = b->dup_cap ? b->dup_cap * 2 : 16;
        b->dup = nm_realloc(b->dup, b->dup_cap, sizeof *b->dup);
    }
    b->dup[b->dup_n++] = nm_ref(e);
    if (b->o.on_duplicate)
        b->o.on_duplicate(b->o.arg);
}

static void item_unblock(struct blocked *b, struct item *x)
{
    const struct nm_eval *e = nm_ref(x->eval);
    char token[sizeof x->token];

    memcpy(token, x->token, sizeof token);
    item_remove(b, x);
    b->o.unblock(b->o.arg, e, token[0] ? token : NULL);
    nm_unref(e);
}

/* ---- free capacity -------------------------------------------------------------------
 */
static void unblock_free(struct blocked *b, struct unblock *u)
{
    nm_list_del(&u->node);
    nm_map_del(b->unblocks, u->key);
    free(u);
}

static void blocked_prune_unblocks(void *arg)
{
    struct blocked *b = arg;
    int64_t now = env_mono(b->env);

    for (struct nm_map_iter i = { 0 }; nm_map_next(b->unblocks, &i);) {
        struct unblock *u = i.val;

        if (now - u->time_ns > PRUNE_AGE)
            unblock_free(b, u);
    }
    env_timer(b->env, &b->prune, PRUNE_EVERY, blocked_prune_unblocks, b);
}

static char *unblock_key(enum kind kind, const char *name)
{
    return nm_asprintf("%c%s", "cqnrv"[kind], nm_s(name));
}

static const struct unblock *unblock_find(const struct blocked *b, enum kind kind,
                                          const char *name)
{
    _cleanup_free_ char *key = unblock_key(kind, name);

    return nm_map_get(b->unblocks, key);
}

static void blocked_sweep(void *arg);

/* Schedules the next sweep, not earlier than SWEEP_EVERY after the last one. */
static void blocked_schedule_sweep(struct blocked *b)
{
    int64_t wait = NM_MAX(SWEEP_EVERY, (int64_t)b->woken * PER_WOKEN);
    int64_t next = b->began + wait - env_mono(b->env);

    if (!b->sweep_pos && !b->sweep.armed && !nm_list_empty(&b->all))
        env_timer(b->env, &b->sweep, NM_MAX(next, 0), blocked_sweep, b);
}

static void blocked_note_unblock(struct blocked *b, enum kind kind, const char *name,
                                 uint64_t index)
{
    _cleanup_free_ char *key = unblock_key(kind, name);
    struct unblock *u = nm_map_get(b->unblocks, key);

    if (!u) {
        u = nm_alloc(sizeof *u + strlen(key) + 1);
        strcpy(u->key, key);
        nm_map_put(b->unblocks, key, u);
    } else {
        nm_list_del(&u->node);
    }
    nm_list_add(&b->recent[kind], &u->node);
    u->index = NM_MAX(u->index, index);
    u->serial = ++b->serial;
    u->time_ns = env_mono(b->env);
    blocked_schedule_sweep(b);
}

static const int64_t *eval_get_class_eligibility(const struct nm_eval *e,
                                                 const char *class)
{
    for (uint32_t i = 0; i < e->class_eligibility.n; i++)
        if (strcmp(e->class_eligibility.k[i], class) == 0)
            return &e->class_eligibility.v[i];
    return NULL;
}

static bool eval_may_fit_class(const struct nm_eval *e, const char *class)
{
    const int64_t *known = eval_get_class_eligibility(e, class);

    return e->escaped_computed_class || !known || *known;
}

/* Returns true if a placement was rejected because of this volume, or of any volume if
 * `id` is "". */
static bool eval_waits_for_volume(const struct nm_eval *e, const char *id)
{
    for (uint32_t i = 0; i < e->failed_tg_allocs.n; i++) {
        const nm_int_map *why =
            &((const struct nm_alloc_metric *)e->failed_tg_allocs.v[i])
                 ->constraint_filtered;

        for (uint32_t k = 0; k < why->n; k++)
            if (strstr(why->k[k], "CSI volume") && strstr(why->k[k], id))
                return true;
    }
    return false;
}

/* Marks the point after which freed capacity can unblock an evaluation. For a newly
 * blocked evaluation, this is the index of its snapshot [K4]. For a waiting evaluation,
 * it is the serial number of the last unblock that it was compared with. */
struct since {
    uint64_t index, serial;
};

static bool unblock_is_later(const struct unblock *u, struct since than)
{
    return u && u->index > than.index && u->serial > than.serial;
}

typedef bool helps_fn(const struct nm_eval *e, const char *name);

static bool blocked_has_later_unblock(const struct blocked *b, enum kind kind,
                                      struct since than, const struct nm_eval *e,
                                      helps_fn *helps)
{
    for (const struct nm_list *l = b->recent[kind].prev; l != &b->recent[kind];
         l = l->prev) {
        const struct unblock *u = NM_CONTAINER(l, struct unblock, node);

        if (u->serial <= than.serial)
            return false;
        if (unblock_is_later(u, than) && helps(e, u->key + 1))
            return true;
    }
    return false;
}

/* Returns true if capacity became free that the evaluation may be waiting for [K3]. */
static bool eval_may_fit_now(const struct blocked *b, const struct nm_eval *e,
                             struct since than)
{
    if (eval_is_for_node(e))
        return unblock_is_later(unblock_find(b, NODE, e->node_id), than);
    return (!nm_empty(e->quota_limit_reached) &&
            unblock_is_later(unblock_find(b, QUOTA, e->quota_limit_reached), than)) ||
           blocked_has_later_unblock(b, CLASS, than, e, eval_may_fit_class) ||
           blocked_has_later_unblock(b, VOLUME, than, e, eval_waits_for_volume);
}

/* ---- blocking ---------------------------------------------------------------------- */
static uint64_t eval_get_age_index(const struct nm_eval *e)
{
    return NM_MAX(e->create_index, e->snapshot_index);
}

static void blocked_add_eval(struct blocked *b, const struct nm_eval *eval,
                             const char *token)
{
    _cleanup_free_ char *key = NULL;
    struct item *x, *old;

    nm_assert_loop();
    if (!b->enabled || nm_map_get(b->items, eval->id))
        return;
    key = job_key(eval);
    old = nm_map_get(b->jobs, key);
    if (old && eval_get_age_index(old->eval) > eval_get_age_index(eval)) { /* [K1] */
        blocked_add_duplicate(b, eval);
        return;
    }
    if (old) {
        blocked_add_duplicate(b, old->eval);
        item_remove(b, old);
    }
    if (eval_may_fit_now(b, eval, (struct since){ .index = eval->snapshot_index })) {
        b->o.unblock(b->o.arg, eval, token);
        return;
    }
    x = nm_alloc(sizeof *x);
    x->eval = nm_ref(eval);
    x->seen = b->serial;
    if (token)
        snprintf(x->token, sizeof x->token, "%s", token);
    nm_map_put(b->items, eval->id, x);
    nm_map_put(b->jobs, key, x);
    nm_list_add(&b->all, &x->node);
    item_add_to_siblings(b, x);
}

void blocked_block(struct blocked *b, const struct nm_eval *eval)
{
    blocked_add_eval(b, eval, NULL);
}

void blocked_reblock(struct blocked *b, const struct nm_eval *eval, const char *token)
{
    blocked_add_eval(b, eval, token);
}

void blocked_untrack(struct blocked *b, const char *ns, const char *job_id)
{
    _cleanup_free_ char *key = sibling_key(ns, job_id);
    struct nm_list *of;

    nm_assert_loop();
    while ((of = nm_map_get(b->siblings, key)) != NULL)
        item_remove(b, NM_CONTAINER(of->next, struct item, sibling));
}

/* ---- unblocking -------------------------------------------------------------------- */
static bool item_can_unblock(const struct blocked *b, const struct item *x)
{
    if (b->failed > x->seen &&
        nm_streq(x->eval->triggered_by, "max-plan-attempts")) /* [K5] */
        return true;
    return eval_may_fit_now(b, x->eval, (struct since){ .serial = x->seen });
}

bool blocked_is_sweeping(const struct blocked *b)
{
    return b->sweep_pos != NULL;
}

static void blocked_sweep(void *arg)
{
    struct blocked *b = arg;

    if (!b->sweep_pos) {
        b->sweep_pos = b->all.next;
        b->began = env_mono(b->env);
        b->swept = b->serial;
        b->woken = 0;
    }
    for (size_t i = 0; i < SLICE && b->sweep_pos != &b->all; i++) {
        struct item *x = NM_CONTAINER(b->sweep_pos, struct item, node);

        if (item_can_unblock(b, x)) {
            item_unblock(b, x); /* also advances b->sweep_pos */
            b->woken++;
            continue;
        }
        x->seen = b->serial;
        b->sweep_pos = x->node.next;
    }
    if (b->sweep_pos != &b->all) {
        env_timer(b->env, &b->sweep, 0, blocked_sweep, b);
        return;
    }
    b->sweep_pos = NULL;
    if (b->serial > b->swept)
        blocked_schedule_sweep(b);
}

void blocked_unblock_class(struct blocked *b, const char *computed_class, uint64_t index)
{
    nm_assert_loop();
    if (b->enabled)
        blocked_note_unblock(b, CLASS, computed_class, index);
}

void blocked_unblock_quota(struct blocked *b, const char *quota, uint64_t index)
{
    nm_assert_loop();
    if (b->enabled && !nm_empty(quota))
        blocked_note_unblock(b, QUOTA, quota, index);
}

void blocked_unblock_node(struct blocked *b, const char *node_id, uint64_t index)
{
    nm_assert_loop();
    if (b->enabled)
        blocked_note_unblock(b, NODE, node_id, index);
}

void blocked_unblock_volume(struct blocked *b, const char *volume_id, uint64_t index)
{
    nm_assert_loop();
    if (b->enabled)
        blocked_note_unblock(b, VOLUME, volume_id, index);
}

void blocked_unblock_failed(struct blocked *b)
{
    nm_assert_loop();
    if (!b->enabled)
        return;
    b->failed = ++b->serial;
    blocked_schedule_sweep(b);
}

size_t blocked_take_duplicates(struct blocked *b, const struct nm_eval **out, size_t n)
{
    size_t k = NM_MIN(n, b->dup_n);

    for (size_t i = 0; i < k; i++)
        out[i] = b->dup[i];
    if (k)
        memmove(b->dup, b->dup + k, (b->dup_n - k) * sizeof *b->dup);
    b->dup_n -= k;
    return k;
}

/* ---- creation and end -------------------------------------------------------------- */
struct blocked *blocked_new(struct nm_env *env, const struct blocked_options *o)
{
    struct blocked *b = nm_alloc(sizeof *b);

    b->env = env;
    b->o = *o;
    b->items = nm_map_new();
    b->jobs = nm_map_new();
    b->siblings = nm_map_new();
    nm_list_init(&b->all);
    for (size_t i = 0; i < KINDS; i++)
        nm_list_init(&b->recent[i]);
    b->unblocks = nm_map_new();
    return b;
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
static bool old_term_free_some(struct blocked *old, size_t n)
{
    for (struct nm_map_iter i = { 0 }; n && nm_map_next(old->items, &i); n--)
        item_remove(old, i.val);
    for (struct nm_map_iter i = { 0 }; n && nm_map_next(old->unblocks, &i); n--)
        unblock_free(old, i.val);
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
    struct blocked *b = arg, *old = b->past, *next = old->past;

    if (old_term_free_some(old, PART))
        b->past = next;
    if (b->past)
        env_timer(b->env, &b->forget, 0, blocked_free_old_terms, b);
}

/* Moves all evaluations to a separate struct, which is then freed in batches. */
static void blocked_end_term(struct blocked *b)
{
    struct blocked *old = nm_alloc(sizeof *old);

    env_timer_cancel(b->env, &b->prune);
    env_timer_cancel(b->env, &b->sweep);
    b->sweep_pos = NULL;
    *old = *b;
    list_move_head(&old->all, &b->all);
    for (size_t i = 0; i < KINDS; i++)
        list_move_head(&old->recent[i], &b->recent[i]);
    b->past = old;
    b->items = nm_map_new();
    b->jobs = nm_map_new();
    b->siblings = nm_map_new();
    b->unblocks = nm_map_new();
    b->dup = NULL;
    b->dup_n = b->dup_cap = 0;
    env_timer(b->env, &b->forget, 0, blocked_free_old_terms, b);
}

void blocked_set_enabled(struct blocked *b, bool on)
{
    nm_assert_loop();
    if (!on && b->enabled)
        blocked_end_term(b);
    else if (on && !b->enabled)
        env_timer(b->env, &b->prune, PRUNE_EVERY, blocked_prune_unblocks, b);
    b->enabled = on;
}

void blocked_free(struct blocked *b)
{
    if (!b)
        return;
    blocked_end_term(b);
    env_timer_cancel(b->env, &b->forget);
    while (b->past) {
        struct blocked *next = b->past->past;

        old_term_free_some(b->past, SIZE_MAX);
        b->past = next;
    }
    nm_map_free(b->items);
    nm_map_free(b->jobs);
    nm_map_free(b->siblings);
    nm_map_free(b->unblocks);
    free(b);
}

void blocked_get_stats(const struct blocked *b, struct blocked_stats *ret)
{
    memset(ret, 0, sizeof *ret);
    for (struct nm_map_iter i = { 0 }; nm_map_next(b->items, &i);) {
        const struct nm_eval *e = ((const struct item *)i.val)->eval;

        ret->quota += !nm_empty(e->quota_limit_reached);
        if (eval_is_for_node(e))
            ret->system++;
        else if (e->escaped_computed_class)
            ret->escaped++;
        else
            ret->captured++;
    }
    ret->duplicates = b->dup_n;
}

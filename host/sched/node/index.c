/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains and searches the trees of ready nodes: see index.h. The trees are treaps:
 * their shape depends only on the slots and resources of their members, and their depth
 * is logarithmic for every order of changes. */
#include "sched/node/index.h"

#include <math.h>

#include "sched/node/rank.h"
#include "sched/node/view.h"

/* precision, in bits, of the free resources in the primary sort key */
#define SHARE_BITS 20
#define ROUNDING 1e-9 /* larger than all rounding errors of a score */
/* up to this many slots, a linear scan is faster than a tree search */
#define SCAN_MAX 256u

/* ---- groups ------------------------------------------------------------------------ */
void index_grow(struct node_index *x, uint32_t from, uint32_t to)
{
    x->member = nm_realloc(x->member, to, sizeof *x->member);
    memset(x->member + from, 0, (to - from) * sizeof *x->member);
    x->group_of = nm_realloc(x->group_of, to, sizeof *x->group_of);
    memset(x->group_of + from, 0, (to - from) * sizeof *x->group_of);
    x->is_changed = nm_realloc(x->is_changed, to, 1);
    memset(x->is_changed + from, 0, to - from);
}

void index_done(struct node_index *x)
{
    free(x->member);
    free(x->group_of);
    free(x->is_changed);
    free(x->group);
    free(x->changed);
    nm_map_free(x->by_key);
    memset(x, 0, sizeof *x);
}

static void key_add_static_volumes(struct nm_buf *key, const struct nm_node *node)
{
    for (uint32_t i = 0; i < node->host_volumes.n; i++) {
        const struct nm_client_host_volume_config *volume = node->host_volumes.v[i];
        const char *name = node->host_volumes.k[i];

        if (volume && nm_empty(volume->id))
            nm_buf_printf(key, " %d %zu:%s", volume->read_only, strlen(name), name);
    }
}

void index_set_group(struct view *v, uint32_t slot)
{
    const struct view_node *n = &v->node[slot];
    struct node_index *x = &v->index;
    struct nm_buf key = { 0 };
    uintptr_t found;

    nm_buf_printf(&key, "%u %u %u %lld %zu:%s", v->class_id[slot], v->dc_id[slot],
                  v->pool_id[slot], (long long)n->core_mhz,
                  strlen(nm_s(n->node->node_class)), nm_s(n->node->node_class));
    key_add_static_volumes(&key, n->node);
    if (!x->by_key)
        x->by_key = nm_map_new();
    found = (uintptr_t)nm_map_get(x->by_key, nm_buf_cstr(&key));
    if (!found) {
        if (x->n_groups == x->cap_groups) {
            x->cap_groups = x->cap_groups ? x->cap_groups * 2 : 16;
            x->group = nm_realloc(x->group, x->cap_groups, sizeof *x->group);
        }
        x->group[x->n_groups] = (struct index_group){ .class_id = v->class_id[slot],
                                                      .dc_id = v->dc_id[slot],
                                                      .pool_id = v->pool_id[slot] };
        found = ++x->n_groups;
        nm_map_put(x->by_key, nm_buf_cstr(&key), (void *)found);
    }
    nm_buf_done(&key);
    x->group_of[slot] = (uint32_t)(found - 1);
}

void index_mark(struct node_index *x, uint32_t slot)
{
    if (x->is_changed[slot])
        return;
    x->is_changed[slot] = 1;
    if (x->n_changed == x->cap_changed) {
        x->cap_changed = x->cap_changed ? x->cap_changed * 2 : 256;
        x->changed = nm_realloc(x->changed, x->cap_changed, sizeof *x->changed);
    }
    x->changed[x->n_changed++] = slot;
}

/* ---- trees ------------------------------------------------------------------------- */
/* Returns the member with this number (slot + 1), or NULL for 0. */
static struct index_member *member_get(const struct node_index *x, uint32_t number)
{
    return number ? &x->member[number - 1] : NULL;
}

static uint32_t slot_priority(uint32_t slot)
{
    uint64_t h = (slot + 1) * UINT64_C(0x9e3779b97f4a7c15);

    return (uint32_t)((h ^ h >> 29) * UINT64_C(0xbf58476d1ce4e5b9) >> 32);
}

static bool member_is_before(const struct node_index *x, uint32_t a, uint32_t b)
{
    const struct index_member *l = member_get(x, a), *r = member_get(x, b);

    if (l->order != r->order)
        return l->order < r->order;
    for (int i = 0; i < INDEX_SCORED; i++)
        if (l->own[i] != r->own[i])
            return l->own[i] < r->own[i];
    return a < b;
}

static void member_add_range(struct index_member *m, const struct index_member *child)
{
    for (int i = 0; i < INDEX_RESOURCES; i++) {
        m->least[i] = NM_MIN(m->least[i], child->least[i]);
        m->most[i] = NM_MAX(m->most[i], child->most[i]);
    }
}

static void tree_update_range(struct node_index *x, uint32_t t)
{
    struct index_member *m = &x->member[t - 1];

    memcpy(m->least, m->own, sizeof m->least);
    memcpy(m->most, m->own, sizeof m->most);
    if (m->left)
        member_add_range(m, &x->member[m->left - 1]);
    if (m->right)
        member_add_range(m, &x->member[m->right - 1]);
}

/* Splits a tree into the members before and after the member `at`. */
static void tree_split(struct node_index *x, uint32_t t, uint32_t at, uint32_t *ret_left,
                       uint32_t *ret_right)
{
    struct index_member *m = member_get(x, t);

    if (!t) {
        *ret_left = *ret_right = 0;
    } else if (member_is_before(x, t, at)) {
        tree_split(x, m->right, at, &m->right, ret_right);
        *ret_left = t;
        tree_update_range(x, t);
    } else {
        tree_split(x, m->left, at, ret_left, &m->left);
        *ret_right = t;
        tree_update_range(x, t);
    }
}

/* Joins two trees. All members of `a` are before those of `b`. */
static uint32_t tree_join(struct node_index *x, uint32_t a, uint32_t b)
{
    struct index_member *l = member_get(x, a), *r = member_get(x, b);

    if (!a || !b)
        return a ? a : b;
    if (slot_priority(a) > slot_priority(b)) {
        l->right = tree_join(x, l->right, b);
        tree_update_range(x, a);
        return a;
    }
    r->left = tree_join(x, a, r->left);
    tree_update_range(x, b);
    return b;
}

static uint32_t tree_insert(struct node_index *x, uint32_t t, uint32_t new)
{
    struct index_member *m = member_get(x, t), *n = member_get(x, new);

    if (!t || slot_priority(new) > slot_priority(t)) {
        tree_split(x, t, new, &n->left, &n->right);
        tree_update_range(x, new);
        return new;
    }
    if (member_is_before(x, new, t))
        m->left = tree_insert(x, m->left, new);
    else
        m->right = tree_insert(x, m->right, new);
    tree_update_range(x, t);
    return t;
}

static uint32_t tree_remove(struct node_index *x, uint32_t t, uint32_t old)
{
    struct index_member *m = member_get(x, t);

    assert(t); /* the member is in this tree */
    if (t == old)
        return tree_join(x, m->left, m->right);
    if (member_is_before(x, old, t))
        m->left = tree_remove(x, m->left, old);
    else
        m->right = tree_remove(x, m->right, old);
    tree_update_range(x, t);
    return t;
}

/* ---- changes ----------------------------------------------------------------------- */
static uint64_t log2_floor(int64_t v)
{
    return v > 0 ? (uint64_t)(63 - __builtin_clzll((uint64_t)v)) : 0;
}

static uint64_t free_share(int64_t remaining, int64_t all)
{
    double share = all > 0 ? (double)remaining / (double)all : 0;

    return (uint64_t)(fmin(fmax(share, 0), 1) * ((1 << SHARE_BITS) - 1));
}

/* Computes the primary sort key from the size of a node and its free shares of CPU and
 * memory. The bits of the two shares are interleaved, so that a subtree contains nodes
 * that are similar in both. */
static uint64_t resources_order(const int64_t own[INDEX_RESOURCES])
{
    uint64_t cpu = free_share(own[INDEX_FREE_CPU], own[INDEX_CPU]);
    uint64_t memory = free_share(own[INDEX_FREE_MEMORY], own[INDEX_MEMORY]);
    uint64_t order = log2_floor(own[INDEX_CPU]) << 6 | log2_floor(own[INDEX_MEMORY]);

    for (int i = SHARE_BITS - 1; i >= 0; i--)
        order = order << 2 | (cpu >> i & 1) << 1 | (memory >> i & 1);
    return order;
}

static void index_move(struct view *v, uint32_t slot)
{
    struct node_index *x = &v->index;
    struct index_member *m = &x->member[slot];
    const int64_t now[INDEX_RESOURCES] = {
        [INDEX_FREE_CPU] = v->cpu[slot] - v->used_cpu[slot],
        [INDEX_FREE_MEMORY] = v->memory[slot] - v->used_memory[slot],
        [INDEX_CPU] = v->cpu[slot],
        [INDEX_MEMORY] = v->memory[slot],
        [INDEX_FREE_DEVICES] = v->devices[slot] - v->used_devices[slot],
        [INDEX_FREE_DISK] = v->disk[slot] - v->used_disk[slot],
    };
    uint32_t group = v->ready[slot] ? x->group_of[slot] + 1 : 0;
    struct index_group *g;

    if (m->group == group && (!group || !memcmp(m->own, now, sizeof now)))
        return;
    if (m->group) {
        g = &x->group[m->group - 1];
        g->root = tree_remove(x, g->root, slot + 1);
        g->n--;
    }
    m->group = group;
    m->left = m->right = 0;
    if (!group)
        return;
    memcpy(m->own, now, sizeof now);
    m->order = resources_order(now);
    g = &x->group[group - 1];
    g->root = tree_insert(x, g->root, slot + 1);
    g->n++;
}

bool index_update(struct view *v, uint32_t n)
{
    struct node_index *x = &v->index;

    for (; x->n_changed && n; n--) {
        uint32_t slot = x->changed[--x->n_changed];

        x->is_changed[slot] = 0;
        index_move(v, slot);
    }
    return !x->n_changed;
}

/* ---- searching --------------------------------------------------------------------- */
static bool match_is_better(const struct index_search *s, const struct index_match *a,
                            const struct index_match *b)
{
    if (a->score != b->score)
        return a->score > b->score;
    return slot_position(a->slot, s->from) < slot_position(b->slot, s->from);
}

/* Inserts the node into the sorted matches. Returns false if it is not among the best
 * s->max nodes. */
static bool search_add(struct index_search *s, uint32_t slot, double score)
{
    struct index_match new = { score, slot };
    uint32_t i;

    if (s->n == s->max && !match_is_better(s, &new, &s->match[s->n - 1]))
        return false;
    if (s->n < s->max)
        s->n++;
    for (i = s->n - 1; i && match_is_better(s, &new, &s->match[i - 1]); i--)
        s->match[i] = s->match[i - 1];
    s->match[i] = new;
    return true;
}

/* Scores the node, if it fits and was not scanned, and adds it to the matches. Returns
 * false if the list of matches is full and all matches rank before this node. */
static bool search_visit(struct index_search *s, uint32_t slot)
{
    double score;

    if (slot_position(slot, s->from) < s->scanned || !view_fits(s->v, slot, &s->need) ||
        !view_has_devices(s->v, slot, s->devices))
        return true;
    score = s->score(s->arg, slot);
    return isinf(score) || search_add(s, slot, score);
}

static bool range_has_room(const struct index_search *s, const struct index_member *m)
{
    return m->most[INDEX_FREE_CPU] >= s->need.cpu &&
           m->most[INDEX_FREE_MEMORY] >= s->need.memory &&
           m->most[INDEX_FREE_DISK] >= s->need.disk &&
           (!s->devices || m->most[INDEX_FREE_DEVICES] >= s->devices);
}

/* Returns an upper bound for the stranded-device score in this subtree. A placement
 * cannot reduce the stranded devices by more than their number, and a placement without
 * devices does not reduce them. */
static double range_stranded_limit(const struct index_search *s,
                                   const struct index_member *m)
{
    if (!s->devices)
        return 0;
    return fmin(rank_stranded_devices(s->rank, (double)m->most[INDEX_FREE_DEVICES],
                                      (double)m->least[INDEX_FREE_CPU],
                                      (double)m->least[INDEX_FREE_MEMORY]),
                1);
}

/* Returns a number that no score in this subtree exceeds (by more than ROUNDING). */
static double range_limit(const struct index_search *s, const struct index_member *m)
{
    double cpu, memory, fit;

    if (m->least[INDEX_CPU] <= 0 || m->least[INDEX_MEMORY] <= 0)
        return INFINITY; /* the fit of a node without CPU or memory is undefined */
    if (s->spread) {
        cpu =
            (double)(m->most[INDEX_FREE_CPU] - s->need.cpu) / (double)m->least[INDEX_CPU];
        memory = (double)(m->most[INDEX_FREE_MEMORY] - s->need.memory) /
                 (double)m->least[INDEX_MEMORY];
        fit = sched_pow10(cpu) + sched_pow10(memory) - 2;
    } else {
        cpu =
            (double)(m->least[INDEX_FREE_CPU] - s->need.cpu) / (double)m->most[INDEX_CPU];
        memory = (double)(m->least[INDEX_FREE_MEMORY] - s->need.memory) /
                 (double)m->most[INDEX_MEMORY];
        fit = 20 - sched_pow10(fmax(cpu, 0)) - sched_pow10(fmax(memory, 0));
    }
    return (fmin(fit, 18) / 18 + range_stranded_limit(s, m) + s->extra) / s->parts;
}

static bool search_can_skip(const struct index_search *s, double limit)
{
    return s->n == s->max && limit + ROUNDING < s->match[s->n - 1].score;
}

/* Visits the slots from `first` to `last` of a subtree whose members have equal scores.
 * Such members are sorted by slot. Returns false as soon as a node ranks after all
 * matches, because later slots cannot rank better. */
static bool search_equals(struct index_search *s, uint32_t t, uint32_t first,
                          uint32_t last)
{
    const struct index_member *m = member_get(&s->v->index, t);
    uint32_t slot = t - 1;

    if (!m || !range_has_room(s, m))
        return true;
    if (slot > first && !search_equals(s, m->left, first, last))
        return false;
    if (slot >= first && slot <= last && !search_visit(s, slot))
        return false;
    return slot >= last || search_equals(s, m->right, first, last);
}

static void search_tree(struct index_search *s, uint32_t t);

/* Returns true if all members of a subtree have the score of the last match, and lose the
 * tie because that match was found by the scan of the first slots. */
static bool range_loses_tie(const struct index_search *s, const struct index_member *m)
{
    const size_t size = INDEX_SCORED * sizeof m->own[0];
    uint32_t last;

    if (!s->scores_only_resources || s->n < s->max)
        return false;
    last = s->match[s->n - 1].slot;
    return slot_position(last, s->from) < s->scanned &&
           !memcmp(m->least, m->most, size) &&
           !memcmp(m->own, s->v->index.member[last].own, size);
}

/* Searches both subtrees, starting with the one that has the higher score limit, so that
 * the other can often be skipped. */
static void search_children(struct index_search *s, const struct index_member *m)
{
    uint32_t child[2] = { m->left, m->right };
    double limit[2] = { 0 };

    for (int i = 0; i < 2; i++) {
        const struct index_member *c = member_get(&s->v->index, child[i]);

        if (c && range_has_room(s, c) && !range_loses_tie(s, c))
            limit[i] = range_limit(s, c);
        else
            child[i] = 0;
    }
    for (int k = 0; k < 2; k++) {
        int i = (limit[0] < limit[1]) ^ k;

        if (child[i] && !search_can_skip(s, limit[i]))
            search_tree(s, child[i]);
    }
}

static void search_tree(struct index_search *s, uint32_t t)
{
    const struct index_member *m = member_get(&s->v->index, t);

    if (memcmp(m->least, m->most, INDEX_SCORED * sizeof m->least[0])) {
        search_visit(s, t - 1);
        search_children(s, m);
    } else if (search_equals(s, t, s->from + s->scanned, UINT32_MAX) && s->from) {
        search_equals(s, t, 0, s->from - 1);
    }
}

/* Tries to search a group by scanning slots instead of its tree. Returns false if this
 * shortcut does not apply. If all members have the score of the last match, only those in
 * the slots before that match can replace it. With many groups of empty nodes, these
 * slots are few. */
static bool search_ties(struct index_search *s, uint32_t group)
{
    const struct node_index *x = &s->v->index;
    uint32_t root = x->group[group].root - 1;
    const struct index_member *m = &x->member[root];
    struct index_match last;

    if (s->n < s->max || memcmp(m->least, m->most, INDEX_SCORED * sizeof m->least[0]))
        return false;
    last = s->match[s->n - 1];
    if (slot_position(last.slot, s->from) > s->scanned + SCAN_MAX ||
        s->score(s->arg, root) != last.score)
        return false;
    for (uint32_t slot = s->from + s->scanned; slot < last.slot; slot++)
        if (x->group_of[slot] == group && x->member[slot].group && !search_visit(s, slot))
            break;
    return true;
}

void index_search_next_slot(struct index_search *s, bool is_eligible)
{
    assert(s->from + s->scanned < s->v->n);
    if (is_eligible)
        search_visit(s, s->from + s->scanned);
    s->scanned++;
}

void index_search_group(struct index_search *s, uint32_t group)
{
    const struct node_index *x = &s->v->index;
    const struct index_member *root = member_get(x, x->group[group].root);

    assert(!x->n_changed); /* [N1] */
    if (root && range_has_room(s, root) && !range_loses_tie(s, root) &&
        !search_can_skip(s, range_limit(s, root)) && !search_ties(s, group))
        search_tree(s, x->group[group].root);
}

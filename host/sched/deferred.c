/* SPDX-License-Identifier: Apache-2.0 */
/* Defers changes to the scheduler's view of the state while an evaluation is paused. The
 * view stays as it was when the evaluation began. The changes are stored here in order,
 * with references to their rows, and applied to the view when the evaluation has undone
 * its own changes, or has decided to keep them [V3]. */
#include "sched/ctx.h"

struct deferred {
    enum { NODE, NODE_GONE, ALLOC, ALLOC_GONE, AS_STORED } kind;
    union {
        const struct nm_node *node;
        const struct store_alloc *alloc;
        char *id;
    };
};

static struct deferred *deferred_add(struct sched *s)
{
    assert(s->busy);
    if (s->deferred_count == s->deferred_cap) {
        s->deferred_cap = s->deferred_cap ? s->deferred_cap * 2 : 64;
        s->deferred = nm_realloc(s->deferred, s->deferred_cap, sizeof *s->deferred);
    }
    return &s->deferred[s->deferred_count++];
}

void deferred_add_change(struct sched *s, int table, const void *old, const void *new_)
{
    if (table == STORE_NODES)
        *deferred_add(s) = (struct deferred){ new_ ? NODE : NODE_GONE,
                                              { .node = nm_ref_(new_ ? new_ : old) } };
    else if (table == STORE_ALLOCS)
        *deferred_add(s) =
            (struct deferred){ new_ ? ALLOC : ALLOC_GONE,
                               { .alloc = store_alloc_ref(new_ ? new_ : old) } };
}

void deferred_add_reload(struct sched *s, const char *alloc_id)
{
    *deferred_add(s) = (struct deferred){ AS_STORED, { .id = nm_strdup(alloc_id) } };
}

void view_reload_alloc(struct sched *s, const char *alloc_id)
{
    const struct store_alloc *was = view_find_alloc(&s->view, alloc_id), *stored;

    if (was && !was->is_planned) /* the state has replaced the planned allocation */
        return;
    stored = store_alloc_record(s->store, alloc_id);
    if (stored)
        view_set_record(&s->view, stored);
    else
        view_remove_alloc(&s->view, alloc_id);
}

static void touched_node_add(struct sched *s, const char *node_id)
{
    if (!s->touched_nodes)
        s->touched_nodes = nm_map_new();
    nm_map_put(s->touched_nodes, node_id, s);
}

static void touched_node_add_of_alloc(struct sched *s, const char *alloc_id)
{
    const struct store_alloc *r = view_find_alloc(&s->view, alloc_id);

    if (r)
        touched_node_add(s, r->node_id);
}

static void deferred_apply(struct sched *s, const struct deferred *t)
{
    switch (t->kind) {
    case NODE:
        touched_node_add(s, t->node->id);
        view_set_node(&s->view, t->node);
        break;
    case NODE_GONE:
        touched_node_add(s, t->node->id);
        view_delete_node(&s->view, t->node->id);
        break;
    case ALLOC:
        touched_node_add(s, t->alloc->node_id);
        view_set_record(&s->view, t->alloc);
        break;
    case ALLOC_GONE:
        view_remove_alloc(&s->view, t->alloc->id);
        break;
    case AS_STORED:
        view_reload_alloc(s, t->id);
        /* Check this node again: the stop that freed its capacity may not be applied. */
        touched_node_add_of_alloc(s, t->id);
        break;
    }
}

static void deferred_release(const struct deferred *t)
{
    if (t->kind == NODE || t->kind == NODE_GONE)
        nm_unref(t->node);
    else if (t->kind == AS_STORED)
        free(t->id);
    else
        store_alloc_unref(t->alloc);
}

/* Applies all deferred changes to the view. More can arrive during the pauses of this
 * function. */
void deferred_apply_all(struct ctx *c)
{
    struct sched *s = c->s;

    assert(!s->view.journal);
    for (size_t i = 0; i < s->deferred_count; i++) {
        struct deferred t = s->deferred[i];

        deferred_apply(s, &t);
        deferred_release(&t);
        ctx_count_work(c, WORK_DECODE);
    }
    s->deferred_count = 0;
}

void deferred_done(struct sched *s)
{
    assert(!s->deferred_count);
    nm_map_free(s->touched_nodes);
    s->touched_nodes = NULL;
    if (s->deferred_cap <= 1024)
        return;
    free(s->deferred);
    s->deferred = NULL;
    s->deferred_cap = 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Pairs old and new members of a list for a job diff, if the members have no permanent
 * name. Two identifying strings (signs) and the position of a member are compared, each
 * with a weight. The unmatched member with the highest score wins; if scores are equal,
 * the first member wins.
 *
 * Not all members are compared with each other: the best one is either at the same
 * position, or it is the first unmatched member in which both signs, the first sign, or
 * the second sign are equal. */
#include "rules/diff/diff.h"

/* The members of the new list, linked by equal signs. */
struct chain {
    struct nm_places heads;
    /* `next` is indexed by a member's position; `first` and `last` by the position of the
     * chain's head */
    uint32_t *next, *last, *first;
};

enum { BOTH, FIRST, SECOND, CHAINS };

struct match {
    const struct diff_likeness *likeness;
    const nm_list *now;
    const char *(*signs)[2];
    struct chain chain[CHAINS];
    bool *taken;
};

static const char *match_key_make(struct differ *d, const char *const signs[2], int which)
{
    return which == BOTH
               ? nm_arena_printf(d->a, "%zu %s%s", strlen(signs[0]), signs[0], signs[1])
               : signs[which - FIRST];
}

static void chain_append(struct differ *d, struct match *m, int which, uint32_t i)
{
    struct chain *c = &m->chain[which];
    uint32_t head = nm_places_put(&c->heads, match_key_make(d, m->signs[i], which), i);

    assert(head <= i);                      /* members are added in order */
    assert(head == i || c->last[head] < i); /* so that the chain has an end */
    c->next[i] = NM_NOWHERE;
    if (head == i)
        c->first[i] = i;
    else
        c->next[c->last[head]] = i;
    c->last[head] = i;
}

static uint32_t chain_first_free(struct differ *d, struct match *m, int which,
                                 const char *const signs[2])
{
    struct chain *c = &m->chain[which];
    uint32_t head = nm_places_get(&c->heads, match_key_make(d, signs, which));

    if (head == NM_NOWHERE)
        return head;
    assert(head < m->now->n);
    while (c->first[head] != NM_NOWHERE && m->taken[c->first[head]])
        c->first[head] = c->next[c->first[head]];
    return c->first[head];
}

static int match_score(const struct match *m, const char *const signs[2], uint32_t place,
                       uint32_t i)
{
    assert(i < m->now->n);
    return (i == place) + m->likeness->weight[0] * nm_streq(signs[0], m->signs[i][0]) +
           m->likeness->weight[1] * nm_streq(signs[1], m->signs[i][1]);
}

/* Returns the position of the matching new member, or NM_NOWHERE. */
static uint32_t match_find(struct differ *d, struct match *m, const void *old,
                           uint32_t place)
{
    uint32_t candidates[CHAINS + 1], found = NM_NOWHERE;
    const char *signs[2];
    int best = m->likeness->least - 1;

    m->likeness->signs(d, old, signs);
    for (int k = 0; k < CHAINS; k++)
        candidates[k] = chain_first_free(d, m, k, signs);
    candidates[CHAINS] = place < m->now->n && !m->taken[place] ? place : NM_NOWHERE;
    for (size_t k = 0; k < NM_COUNT(candidates); k++) {
        uint32_t i = candidates[k];
        int s = i == NM_NOWHERE ? 0 : match_score(m, signs, place, i);
        if (s < best || (s == best && i >= found) || s < m->likeness->least)
            continue;
        best = s;
        found = i;
    }
    assert(found == NM_NOWHERE || !m->taken[found]); /* each member is matched once */
    assert(found == NM_NOWHERE || best >= m->likeness->least);
    return found;
}

static struct match match_init(struct differ *d, const nm_list *now,
                               const struct diff_likeness *by)
{
    struct match m = { .likeness = by,
                       .now = now,
                       .taken = NM_GET_N(d->a, now->n + 1, bool) };

    m.signs = nm_arena_get_n(d->a, now->n + 1, sizeof *m.signs);
    for (int k = 0; k < CHAINS; k++) {
        m.chain[k].next = NM_GET_N(d->a, now->n + 1, uint32_t);
        m.chain[k].first = NM_GET_N(d->a, now->n + 1, uint32_t);
        m.chain[k].last = NM_GET_N(d->a, now->n + 1, uint32_t);
    }
    for (uint32_t i = 0; i < now->n; i++) {
        by->signs(d, now->v[i], m.signs[i]);
        for (int k = 0; k < CHAINS; k++)
            chain_append(d, &m, k, i);
    }
    return m;
}

void diff_by_similarity(struct differ *d, const nm_list *old, const nm_list *now,
                        const struct diff_likeness *by, nm_list *out)
{
    nm_list found = { 0 };
    struct match m;

    if (old->n == 1 && now->n == 1) {
        diff_push(d, out, by->fn(d, old->v[0], now->v[0]));
        return;
    }
    assert(by->least > 0); /* otherwise members without anything in common would match */
    m = match_init(d, now, by);
    for (uint32_t i = 0; i < old->n; i++) {
        uint32_t k = match_find(d, &m, old->v[i], i);
        assert(k == NM_NOWHERE || k < now->n);
        if (k != NM_NOWHERE)
            m.taken[k] = true;
        diff_push(d, &found, by->fn(d, old->v[i], k != NM_NOWHERE ? now->v[k] : NULL));
    }
    for (uint32_t i = 0; i < now->n; i++)
        if (!m.taken[i])
            diff_push(d, &found, by->fn(d, NULL, now->v[i]));
    assert(found.n <= old->n + now->n);
    for (int k = 0; k < CHAINS; k++)
        nm_places_done(&m.chain[k].heads);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(d, out, found.v[i]);
}

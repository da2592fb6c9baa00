/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the in-memory part of the Raft log, from some entries before the last snapshot
 * to the newest entry. The engine stores only terms, so the entries that it sends are
 * read from here. */
#include "raft/internal.h"

void clog_done(struct c_log *l)
{
    clog_reset(l, 1);
    free(l->e);
    memset(l, 0, sizeof *l);
}

void clog_entry_done(struct c_entry *e)
{
    struct c_batch *of = e->batch;

    if (!of) {
        free(e->data);
    } else if (--of->entries == 0) {
        raft_free(of->p);
        free(of);
    }
}

struct c_entry *clog_get(const struct c_log *l, uint64_t index)
{
    if (index < l->first || index - l->first >= l->n)
        return NULL;
    return &l->e[l->head + (index - l->first)];
}

uint64_t clog_last_index(const struct c_log *l)
{
    assert(l->first > 0); /* indexes begin at 1 */
    return l->first + l->n - 1;
}

void clog_append(struct c_log *l, const struct c_entry *e)
{
    if (l->head + l->n == l->cap) {
        if (l->head > l->cap / 2) {
            memmove(l->e, l->e + l->head, l->n * sizeof *l->e);
            l->head = 0;
        } else {
            l->cap = l->cap ? l->cap * 2 : 256;
            l->e = nm_realloc(l->e, l->cap, sizeof *l->e);
        }
    }
    l->e[l->head + l->n++] = *e;
    l->bytes += e->n;
}

void clog_truncate(struct c_log *l, uint64_t from)
{
    while (l->n > 0 && clog_last_index(l) >= from) {
        struct c_entry *e = &l->e[l->head + --l->n];

        assert(l->bytes >= e->n);
        l->bytes -= e->n;
        clog_entry_done(e);
    }
    if (l->n == 0 && l->first > from)
        l->first = from;
}

/* A large entry counts as several entries in a batch, because freeing each of its pages
 * takes time. */
#define PAGE 4096u

bool clog_remove_before(struct c_log *l, uint64_t first, size_t most)
{
    while (l->n > 0 && l->first < first && most > 0) {
        struct c_entry *e = &l->e[l->head++];

        assert(l->bytes >= e->n);
        most -= NM_MIN(most, 1 + (size_t)e->n / PAGE);
        l->bytes -= e->n;
        clog_entry_done(e);
        l->n--;
        l->first++;
    }
    return l->n == 0 || l->first >= first;
}

void clog_reset(struct c_log *l, uint64_t first)
{
    assert(first > 0);
    for (size_t i = 0; i < l->n; i++)
        clog_entry_done(&l->e[l->head + i]);
    l->n = l->head = 0;
    l->bytes = 0;
    l->first = first;
}

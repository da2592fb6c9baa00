/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees frozen stores. A frozen store is a read-only copy that shares the
 * trees of the live store. Secondary indexes are shared too. Their rows stay valid,
 * because the primary trees of the copy hold references to them. */
#include "store/internal.h"

const struct store *store_freeze(const struct store *s)
{
    struct store *f = nm_alloc(sizeof *f);

    assert(!s->writing); /* not in the middle of an entry */
    for (int i = 0; i < STORE_INDEXES; i++)
        f->tree[i] = tree_share(&s->tree[i]);
    memcpy(f->index, s->index, sizeof f->index);
    f->latest = s->latest;
    f->heap = s->heap; /* shared, like its records */
    f->scheduler_default = (void *)(uintptr_t)nm_ref(s->scheduler_default);
    f->autopilot_default = (void *)(uintptr_t)nm_ref(s->autopilot_default);
    nm_list_init(&f->fired);
    return f;
}

bool store_thaw_some(const struct store *frozen, size_t n)
{
    struct store *f = (struct store *)(uintptr_t)frozen;

    if (!f)
        return true;
    assert(!f->hooks_n && !f->retired_n &&
           !f->chans); /* a frozen store is never written */
    for (int i = STORE_INDEXES - 1; i >= 0; i--)
        if (!tree_clear_some(&f->tree[i], &n))
            return false;
    nm_unref(f->scheduler_default);
    nm_unref(f->autopilot_default);
    free(f);
    return true;
}

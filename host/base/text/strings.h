/* SPDX-License-Identifier: Apache-2.0 */
/* Searches lists of texts. */
#ifndef NM_STRINGS_H
#define NM_STRINGS_H

#include "base/base.h"
#include "nomad/schema.h"

/* Returns true if `s` is one of the `n` texts of an array. */
static inline bool nm_is_one_of(const char *s, const char *const *texts, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (nm_streq(texts[i], s))
            return true;
    return false;
}

/* Returns true if both lists have the same texts in the same order. */
static inline bool nm_strings_equal(const nomad_strings *a, const nomad_strings *b)
{
    for (uint32_t i = 0; a->n == b->n && i < a->n; i++)
        if (!nm_streq(a->v[i], b->v[i]))
            return false;
    return a->n == b->n;
}

static inline bool nm_strings_has(const nomad_strings *l, const char *s)
{
    for (uint32_t i = 0; i < l->n; i++)
        if (nm_streq(l->v[i], s))
            return true;
    return false;
}

#endif

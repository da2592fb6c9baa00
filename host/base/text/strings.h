/* SPDX-License-Identifier: Apache-2.0 */
/* Searches lists of texts. */
#ifndef NM_STRINGS_H
#define NM_STRINGS_H

#include "base/base.h"
#include "nomad/schema.h"

/* Returns true if `text` is one of the `count` texts of an array. */
static inline bool nm_is_one_of(const char *text, const char *const *texts, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (nm_streq(texts[i], text))
            return true;
    return false;
}

/* Returns true if both lists have the same texts in the same order. */
static inline bool nm_strings_equal(const nomad_strings *left, const nomad_strings *right)
{
    for (uint32_t i = 0; left->n == right->n && i < left->n; i++)
        if (!nm_streq(left->v[i], right->v[i]))
            return false;
    return left->n == right->n;
}

static inline bool nm_strings_has(const nomad_strings *strings, const char *text)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (nm_streq(strings->v[i], text))
            return true;
    return false;
}

/* Returns the next item of a list such as "a, b", or NULL at its end. */
static inline const char *nm_comma_list_next(const char **list, size_t *ret_length)
{
    const char *item = *list + strspn(*list, ", ");

    *ret_length = strcspn(item, ", ");
    *list = item + *ret_length;
    return *ret_length ? item : NULL;
}

static inline bool nm_comma_list_has(const char *list, const char *name, size_t length)
{
    const char *item;
    size_t item_length;

    while ((item = nm_comma_list_next(&list, &item_length)))
        if (item_length == length && !strncmp(item, name, length))
            return true;
    return false;
}

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Initializes the configuration of a plugin or a task without the decoder of the host. */
#ifndef TESTS_EMPTY_TEXTS_H
#define TESTS_EMPTY_TEXTS_H

#include "nomad/schema.h"

/* Sets each string member to "", because a plugin never receives NULL for a string. */
static inline void object_set_empty_texts(const struct nomad_schema *schema, void *object)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].kind == NOMAD_STRING)
            *(const char **)((char *)object + schema->fields[i].offset) = "";
}

#endif

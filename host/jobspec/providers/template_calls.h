/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the calls of functions in the text of a template, without evaluating it. */
#ifndef JOBSPEC_TEMPLATE_CALLS_H
#define JOBSPEC_TEMPLATE_CALLS_H

#include "model/model.h"

/* An iterator over the calls in all embedded templates of a task. Set only `task`. */
struct template_calls {
    const struct nm_task *task;
    uint32_t next_template;
    const char *position, *left, *right;
    bool is_in_action;
    uint32_t depth;     /* of the blocks around the current action */
    bool opens_block;   /* the current action begins a block */
    bool can_skip_rest; /* the current action has had `else`, `and` or `or` */

    /* The current call. Longer texts are truncated. */
    char function[32];
    char argument[256];      /* the first argument if it is a literal text, else "" */
    bool has_more_arguments; /* another argument follows that literal */
    bool is_always_reached;  /* each complete rendering makes this call */
};

/* Advances to the next call, and returns false if there is none. Keywords such as `range`
 * count as calls. */
bool template_calls_next(struct template_calls *calls);

#endif

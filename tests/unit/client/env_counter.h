/* SPDX-License-Identifier: Apache-2.0 */
/* Counts how often the client builds the environment of a task. A short job can give each
 * of these environments many megabytes. */
#ifndef TEST_ENV_COUNTER_H
#define TEST_ENV_COUNTER_H

#include "client/task/task.h"

static unsigned environment_count;

static inline void environment_on_build(const struct task_runner *task,
                                        struct nm_arena *arena, struct task_env_input *in)
{
    (void)task;
    (void)arena;
    (void)in;
    environment_count++;
}

static inline void task_count_environments(struct task_runner *task)
{
    static struct task_hooks hooks;

    hooks = *task->hooks;
    hooks.add_env = environment_on_build;
    task->hooks = &hooks;
    environment_count = 0;
}

#endif

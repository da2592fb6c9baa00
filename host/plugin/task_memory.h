/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the owner of a task's handle count its memory. */
#ifndef PLUGIN_TASK_MEMORY_H
#define PLUGIN_TASK_MEMORY_H

struct driver_task;

/* Returns the arena with the copy of the options. It is freed with the handle. */
struct nm_arena *driver_task_get_arena(const struct driver_task *task);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands to the supervisor of a process, and their results. For supervise.c and
 * exec_run.c.
 */
#ifndef PLUGIN_SUPERVISE_H
#define PLUGIN_SUPERVISE_H

#include <unistd.h>

#include "plugin/internal.h"

/* First member of a struct that waits for a result. It is freed after `done`. */
struct supervise_command {
    struct nm_list item;
    uint32_t seq;
    void (*done)(struct supervise_command *command, const struct control_event *ev);
};
void command_add(struct plugin_process *pr, struct supervise_command *command);
void supervise_fail(struct plugin *plugin, uint64_t id, int code, const char *what);

/* program_search.c: fails during a prefetch if the program is certainly missing. */
struct exec_spec;
int program_predict_search(const struct driver_task *task, const struct exec_spec *spec,
                           struct nm_error *reterr);

/* exec_run.c: commands inside a task */
void run_start(struct plugin *plugin, uint64_t id, struct plugin_process *pr,
               const struct pw_run *run);
void run_set_exit(struct plugin_process *pr, const struct control_event *ev);
void run_on_supervisor_end(struct plugin_process *pr);

#endif

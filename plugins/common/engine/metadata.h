/* SPDX-License-Identifier: Apache-2.0 */
/* Denies the metadata services of clouds to containers: the engine creates them below a
 * control group that the host has restricted (deny_metadata in nomad/driver.h). */
#ifndef ENGINE_METADATA_H
#define ENGINE_METADATA_H

#include "common/engine/engine.h"

/* How an engine creates the control groups of containers. */
enum cgroup_manager {
    CGROUP_MANAGER_UNKNOWN,
    CGROUP_MANAGER_FILES,
    CGROUP_MANAGER_SYSTEMD,
    CGROUP_MANAGER_NONE /* the engine cannot use the host's group, as without root */
};

/* Returns the manager in the response to "/info" of Docker or Podman. */
enum cgroup_manager cgroup_manager_parse(const json_t *info);
/* Sets the member `key` of `request` to the parent group, if the task needs one. Asks the
 * engine if `manager` is unknown. Returns 0, or a negative code after nomad_fail(). */
int metadata_set_parent(struct nomad_task *task, enum cgroup_manager manager,
                        const char *network_mode, json_t *request, const char *key);
/* Reports that the denial has no effect because of `reason`. Fails in a cloud; otherwise
 * adds a task event. Does nothing for a task that can use metadata services. */
int metadata_report_gap(struct nomad_task *task, const char *reason);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts volumes on a node, in the worker: creates the directories for a plugin, and runs
 * its steps in order. */
#ifndef PLUGIN_VOLUME_MOUNT_H
#define PLUGIN_VOLUME_MOUNT_H

#include "plugin/kinds/storage.h"

struct volume_work {
    const struct nomad_storage *ops;
    struct nomad_instance *in;
    struct storage_request *request;
    struct nomad_volume_answer *out;
    struct nm_arena *arena;
};

/* Lock and unlock a volume, so that calls with the same key do not run in parallel. Both
 * functions do nothing if `key` is "". */
void volume_lock(const char *key);
void volume_unlock(const char *key);

/* Sets staging and target path, as the plugin sees them. */
void volume_set_paths(struct volume_work *work);
/* These functions return 0. On failure they return a negative code and set the error text
 * of the current plugin call. */
int volume_mount(struct volume_work *work);
int volume_unmount(struct volume_work *work);

#endif

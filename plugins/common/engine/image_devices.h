/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the device files of the node out of the root folders of containers. This file
 * checks images, and rights.c withholds the capability mknod. */
#ifndef IMAGE_DEVICES_H
#define IMAGE_DEVICES_H

#include "common/engine/rights.h"

#define VERDICT_SIZE 160
#define VERDICT_CLEAN "clean"
#define SEARCH_ERROR "cannot search the image for device files: "

/* Defined by the plugin: the end of the names of saved verdicts. Change it when the
 * search gets a further rule, so that all images are searched again. */
extern const char image_search_revision[];
/* Implemented by the plugin: writes VERDICT_CLEAN, or the end of "the image has ...".
 * `image` is the engine's description. Returns 0, or a code after nomad_fail(). */
int image_search_devices(struct nomad_task *task, const json_t *image,
                         char ret_verdict[static VERDICT_SIZE]);
/* Checks an image if rights_forbid_device_files() is true. Returns 0, or a negative code
 * after nomad_fail(). */
int image_check_devices(struct nomad_task *task, const struct engine_rights *rights,
                        const char *image_id);
/* Removes the saved result for an image that Docker has deleted. */
void image_forget_devices(const struct nomad_instance *instance, const char *image_id);

#endif

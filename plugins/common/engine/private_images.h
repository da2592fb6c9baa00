/* SPDX-License-Identifier: Apache-2.0 */
/* Withholds the images that a job has pulled with credentials from the jobs of
 * other namespaces, until one of them has pulled the image, too. Only hardened drivers
 * call these functions.
 *
 * The records use the ID of an image, because engines accept many spellings of a name.
 * They are empty files in the plugin's folder: "image-ID" marks a private image, and
 * "image-ID.NAMESPACE" allows its use. */
#ifndef ENGINE_PRIVATE_IMAGES_H
#define ENGINE_PRIVATE_IMAGES_H

#include "common/engine/engine.h"

/* Reads the engine's description of an image. Returns 0, or a negative code after
 * nomad_fail(). The caller calls answer_done() in both cases. */
int image_describe(struct nomad_task *task, const char *name, struct answer *ret);
/* Returns true if the node also has a pulled image from another repository. A job must
 * not gain control of the operator's images by serving copies of them. */
bool image_has_several_repositories(const json_t *image);
/* Records a successful pull. `has_login` is true if it used any credentials.
 * Returns 0, or a negative code after nomad_fail(). */
int image_record_pull(struct nomad_task *task, const char *name, bool has_login);
/* Returns true, and adds a task event, if the task must pull the image before its use. */
bool image_is_withheld(struct nomad_task *task, const char *image_id);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Withholds the images that a job has pulled with credentials from the jobs of
 * other namespaces, until one of them has pulled the image, too. Only hardened drivers
 * call these functions.
 *
 * An engine does not download layers that it has. A pull proves access only because
 * rights_check_pull() allows no registry that a job runs itself, and only if the engine
 * requests the manifest.
 *
 * The records use IDs, because engines accept many spellings of a name. They are empty
 * files in the plugin's folder:
 *
 *     image-ID             the image is private
 *     image-ID.NAMESPACE   this namespace can use it
 *
 * Each pull with credentials first writes a file in pulls/, with the name of the image
 * and its previous ID. The file is locked during the pull, so a crash leaves it unlocked.
 */
#ifndef ENGINE_PRIVATE_IMAGES_H
#define ENGINE_PRIVATE_IMAGES_H

#include "common/engine/engine.h"

/* Reads the engine's description of an image. Returns 0, or a negative code after
 * nomad_fail(). The caller calls answer_done() in both cases. */
int image_describe(struct nomad_task *task, const char *name, struct http_answer *ret);
/* Returns true if the node also has a pulled image from another repository. A job must
 * not gain control of the operator's images by serving copies of them. */
bool image_has_several_repositories(const json_t *image);
/* Withholds the image that a pull with credentials is about to store. Returns 0, or a
 * negative code after nomad_fail(). Initialize *ret_file with -1, and always pass it to
 * private_pull_end() after the pull has failed or is recorded. If its `result` is
 * -ECANCELED, the protection continues for some minutes. */
int private_pull_begin(struct nomad_task *task, const char *name, int *ret_file);
void private_pull_end(struct nomad_task *task, int file, int result);
/* Gives the task's namespace the image of a successful pull. private_pull_end() makes the
 * image private if the pull has added it to the node. Returns 0, or a negative code after
 * nomad_fail(). */
int image_record_pull(struct nomad_task *task, const char *name);
/* Returns true, and adds a task event, if the task must pull the image before its use.
 * `wanted` is the text with which the job names it. */
bool image_is_withheld(struct nomad_task *task, const char *name, const char *wanted);

#endif

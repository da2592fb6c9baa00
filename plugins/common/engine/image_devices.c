/* SPDX-License-Identifier: Apache-2.0 */
/* Searches each image once. A record in the plugin's folder saves the verdict. The record
 * is empty and locked during the search. */
#include "common/engine/image_devices.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include "common/engine/private_images.h"

#define RECORD_PATH "%-s/devices-%s%s%s"
/* Interval at which a start that waits for the lock checks if its task was stopped. */
#define LOCK_RETRY_NS 50000000

extern const struct nomad_plugin nomad_plugin;

/* Returns the locked record of an image, or a negative code after nomad_fail(). */
static int record_open(struct nomad_task *task, const json_t *image)
{
    const struct timespec pause = { 0, LOCK_RETRY_NS };
    char *path =
        text_url_format(RECORD_PATH, task->instance->data_dir, json_text(image, "Id"),
                        json_text(image, "Digest"), image_search_revision);
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);

    if (file < 0)
        file = nomad_fail(task, -EIO, "cannot open '%s': %s", path, strerror(errno));
    free(path);
    while (file >= 0 && flock(file, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK) {
        if (engine_poll_task(task)) {
            close(file);
            return nomad_fail(task, -ECANCELED, "the task was stopped");
        }
        nanosleep(&pause, NULL);
    }
    return file;
}

int image_check_devices(struct nomad_task *task, const struct engine_rights *rights,
                        const char *image_id)
{
    char verdict[VERDICT_SIZE] = "";
    struct http_answer image;
    int code, file;

    if (!rights_forbid_device_files(rights))
        return 0;
    code = image_describe(task, image_id, &image);
    file = code < 0 ? code : record_open(task, image.json);
    if (file < 0) {
        answer_done(&image);
        return file;
    }
    if (read(file, verdict, sizeof verdict - 1) <= 0 || !*verdict) {
        code = image_search_devices(task, image.json, verdict);
        if (code == 0 && pwrite(file, verdict, strlen(verdict), 0) < 0)
            nomad_warn(task, "cannot save the check of an image: %s", strerror(errno));
    }
    close(file);
    answer_done(&image);
    if (code < 0 || !strcmp(verdict, VERDICT_CLEAN))
        return code;
    return nomad_fail(task, -EPERM,
                      "the image has %s: remove it, or set %s of the "
                      "agent's plugin \"%s\"",
                      verdict, privilege_describe_gap(rights->privilege),
                      nomad_plugin.name);
}

void image_forget_devices(const struct nomad_instance *instance, const char *image_id)
{
    char *path = text_url_format(RECORD_PATH, instance->data_dir, image_id, "",
                                 image_search_revision);

    (void)unlink(path);
    free(path);
}

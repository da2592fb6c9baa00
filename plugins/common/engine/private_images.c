/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/private_images.h"

#include <fcntl.h>
#include <unistd.h>

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

/* Returns the path of a record, which the caller frees. `namespace` can be "". */
static char *record_format_path(const struct nomad_task *task, const char *image_id,
                                const char *namespace)
{
    return text_url_format("%-s/image-%s%-s%s", task->instance->data_dir, image_id,
                           *namespace ? "." : "", namespace);
}

static bool record_exists(const struct nomad_task *task, const char *image_id,
                          const char *namespace)
{
    char *path = record_format_path(task, image_id, namespace);
    bool exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

static int record_create(struct nomad_task *task, const char *image_id,
                         const char *namespace)
{
    char *path = record_format_path(task, image_id, namespace);
    int file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600), code = 0;

    if (file < 0 || fsync(file) < 0)
        code = nomad_fail(task, -EAGAIN, "cannot write '%s': %s", path, strerror(errno));
    if (file >= 0)
        close(file);
    free(path);
    return code;
}

/* Returns the length of a name without its tag or digest. */
static size_t name_get_repository_length(const char *name)
{
    const char *slash = strrchr(name, '/'), *last_part = slash ? slash : name;

    return (size_t)(last_part - name) + strcspn(last_part, ":@");
}

bool image_has_several_repositories(const json_t *image)
{
    static const char *const lists[] = { "RepoTags", "RepoDigests" };
    const char *first = NULL;

    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        const json_t *names = json_object_get(image, lists[i]);
        const char *name;

        for (size_t k = 0; (name = json_string_value(json_array_get(names, k))); k++) {
            size_t length = name_get_repository_length(name);

            first = first ? first : name;
            if (length != name_get_repository_length(first) ||
                memcmp(name, first, length))
                return true;
        }
    }
    return false;
}

int image_describe(struct nomad_task *task, const char *name, struct answer *ret)
{
    int code =
        engine_request(task, task->instance, "GET", NULL, ret, "/images/%s/json", name);

    if (code == 0 && *json_text(ret->json, "Id"))
        return 0;
    return nomad_fail(task, -EAGAIN, "cannot inspect the image \"%s\": %s", name,
                      code < 0 ? strerror(-code) : ret->message);
}

int image_record_pull(struct nomad_task *task, const char *name, bool has_login)
{
    struct answer image;
    int code = image_describe(task, name, &image);
    const char *image_id = json_text(image.json, "Id");

    if (code == 0 && has_login && !image_has_several_repositories(image.json))
        code = record_create(task, image_id, "");
    /* A public image can become private later, and must then still start while its
     * registry is down. So each pull is recorded. */
    if (code == 0)
        code = record_create(task, image_id, task->ns);
    answer_done(&image);
    return code;
}

bool image_is_withheld(struct nomad_task *task, const char *image_id)
{
    char message[200];

    if (!record_exists(task, image_id, "") || record_exists(task, image_id, task->ns))
        return false;
    snprintf(message, sizeof message,
             "The image must be pulled again: a job of another namespace has pulled it "
             "with credentials (hardened of the agent's plugin \"%s\")",
             nomad_plugin.name);
    task->host->driver->event(task, message);
    return true;
}

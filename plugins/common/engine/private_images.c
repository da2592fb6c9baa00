/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/private_images.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* An engine can still complete a canceled pull, so its file stays for this time. */
#define CANCELED_PULL_KEEP_S 600

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

/* Returns the path of a record, which the caller frees. `holder` can be "". */
static char *record_format_path(const struct nomad_task *task, const char *image_id,
                                const char *holder)
{
    return text_url_format("%-s/image-%s%-s%s", task->instance->data_dir, image_id,
                           *holder ? "." : "", holder);
}

static bool record_exists(const struct nomad_task *task, const char *image_id,
                          const char *holder)
{
    char *path = record_format_path(task, image_id, holder);
    bool exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

static int record_create(struct nomad_task *task, const char *image_id,
                         const char *holder)
{
    char *path = record_format_path(task, image_id, holder);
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

/* Returns one of the names with a tag or a digest, or NULL after the last one. */
static const char *image_get_name(const json_t *image, size_t index)
{
    const json_t *tags = json_object_get(image, "RepoTags");
    const json_t *digests = json_object_get(image, "RepoDigests");
    size_t count = json_array_size(tags);

    return json_string_value(index < count ? json_array_get(tags, index)
                                           : json_array_get(digests, index - count));
}

bool image_has_several_repositories(const json_t *image)
{
    const char *first = image_get_name(image, 0), *name;

    for (size_t i = 1; first && (name = image_get_name(image, i)); i++) {
        size_t length = name_get_repository_length(name);

        if (length != name_get_repository_length(first) || memcmp(name, first, length))
            return true;
    }
    return false;
}

int image_describe(struct nomad_task *task, const char *name, struct http_answer *ret)
{
    int code = engine_inspect_image(task, name, ret);

    if (code == 0 && *json_text(ret->json, "Id"))
        return 0;
    if (code == -EFBIG)
        return code;
    return nomad_fail(task, -EAGAIN, "cannot inspect the image \"%s\": %s", name,
                      code < 0 ? strerror(-code) : ret->message);
}

/* ---- unfinished pulls -------------------------------------------------------------- */
/* Describes the image that the name of a pull has gained. *ret is empty if there is none.
 * Returns false if the engine does not answer. An image whose description is too large
 * counts as none, because no task can use it. */
static bool pull_find_image(struct nomad_task *task, const json_t *pull,
                            struct http_answer *ret)
{
    int code = engine_inspect_image(task, json_text(pull, "name"), ret);

    if (!strcmp(json_text(ret->json, "Id"), json_text(pull, "old_id")))
        json_object_clear(ret->json);
    return code == 0 || code == -EFBIG;
}

/* Makes the result of an ended pull private. An image without a digest is not from a
 * registry: the operator has loaded it meanwhile. */
static int pull_protect_image(struct nomad_task *task, const json_t *image)
{
    if (!json_array_size(json_object_get(image, "RepoDigests")) ||
        image_has_several_repositories(image))
        return 0;
    return record_create(task, json_text(image, "Id"), "");
}

/* The modification time of a canceled pull's file is the end of its protection. */
static bool pull_can_still_complete(int file)
{
    struct stat status;

    return fstat(file, &status) < 0 || status.st_mtime > time(NULL);
}

/* Replaces the file of an ended pull by the record of its image. Returns true if the file
 * remains, and `wanted`, which can be NULL, can be the result of this pull. */
static bool pull_update(struct nomad_task *task, int folder, const char *name,
                        const json_t *wanted)
{
    int file = openat(folder, name, O_RDONLY | O_CLOEXEC);
    struct http_answer image = { 0 };
    bool has_ended, matches = false;
    json_t *pull;

    if (file < 0)
        return errno != ENOENT;
    pull = json_loadfd(file, 0, NULL); /* NULL: the engine has no request yet */
    has_ended = pull && flock(file, LOCK_EX | LOCK_NB) == 0;
    if (pull && !pull_find_image(task, pull, &image))
        matches = true;
    else if (has_ended && pull_protect_image(task, image.json) == 0 &&
             !pull_can_still_complete(file))
        unlinkat(folder, name, 0);
    else if (pull) /* an engine stores an image before it adds the name */
        matches = !image_get_name(wanted, 0) ||
                  !strcmp(json_text(wanted, "Id"), json_text(image.json, "Id"));
    answer_done(&image);
    json_decref(pull);
    close(file);
    return matches;
}

/* Calls pull_update() for each pull, and returns true if one of the calls does. */
static bool pulls_update(struct nomad_task *task, const json_t *wanted)
{
    char *path = text_url_format("%-s/pulls", task->instance->data_dir);
    DIR *folder = opendir(path);
    bool matches = !folder && errno != ENOENT;

    for (const struct dirent *entry; folder && (entry = readdir(folder));)
        if (*entry->d_name != '.')
            matches |= pull_update(task, dirfd(folder), entry->d_name, wanted);
    if (folder)
        closedir(folder);
    free(path);
    return matches;
}

static int pull_create_file(struct nomad_task *task, const json_t *pull, int *ret_file)
{
    char *folder = text_url_format("%-s/pulls", task->instance->data_dir);
    char *path = text_url_format("%-s/XXXXXX", folder);
    int file, code = 0;

    (void)mkdir(folder, 0700);
    *ret_file = file = mkostemp(path, O_CLOEXEC);
    if (file < 0 || flock(file, LOCK_EX) < 0 || json_dumpfd(pull, file, 0) < 0 ||
        fsync(file) < 0)
        code = nomad_fail(task, -EAGAIN, "cannot write '%s': %s", path, strerror(errno));
    if (code < 0 && file >= 0)
        unlink(path);
    free(path);
    free(folder);
    return code;
}

int private_pull_begin(struct nomad_task *task, const char *name, int *ret_file)
{
    struct http_answer image;
    json_t *pull = json_object();
    int code;

    (void)pulls_update(task, NULL); /* before this pull moves the name to another image */
    code = engine_inspect_image(task, name, &image);
    json_put_text(pull, "name", name);
    json_put_text(pull, "old_id", json_text(image.json, "Id"));
    if (code == 0 || code == -EFBIG) /* The pull can replace an unusable image. */
        code = pull_create_file(task, pull, ret_file);
    answer_done(&image);
    json_decref(pull);
    return code;
}

void private_pull_end(struct nomad_task *task, int file, int result)
{
    const struct timespec times[] = { { .tv_nsec = UTIME_OMIT },
                                      { .tv_sec = time(NULL) + CANCELED_PULL_KEEP_S } };

    if (file < 0)
        return;
    if (result == -ECANCELED && futimens(file, times) < 0)
        nomad_warn(task, "cannot keep the record of a canceled pull: %s",
                   strerror(errno));
    close(file);
    (void)pulls_update(task, NULL);
}

/* ---- access to images -------------------------------------------------------------- */
/* A public image can become private later, and must then still be usable while its
 * registry is down. So each pull is recorded. */
int image_record_pull(struct nomad_task *task, const char *name)
{
    struct http_answer image;
    int code = image_describe(task, name, &image);

    if (code == 0)
        code = record_create(task, json_text(image.json, "Id"), task->ns);
    answer_done(&image);
    return code;
}

static bool name_can_be_id(const char *name)
{
    return !strncmp(name, "sha256:", strlen("sha256:")) ||
           !name[strspn(name, "0123456789abcdef")];
}

bool image_is_withheld(struct nomad_task *task, const char *name, const char *wanted)
{
    struct http_answer image;
    int code = image_describe(task, name, &image);
    const char *image_id = json_text(image.json, "Id");
    /* A pull ends after its record, so the record must be read last. */
    bool is_accessible =
        record_exists(task, image_id, task->ns) ||
        !(pulls_update(task, image.json) || record_exists(task, image_id, ""));
    char message[200];

    answer_done(&image);
    if (code < 0 || is_accessible)
        return code < 0;
    if (name_can_be_id(wanted)) /* The event would confirm each guessed digit. */
        return true;
    snprintf(message, sizeof message,
             "The image must be pulled again: a job of another namespace has pulled it "
             "with credentials (hardened of the agent's plugin \"%s\")",
             nomad_plugin.name);
    task->host->driver->event(task, message);
    return true;
}

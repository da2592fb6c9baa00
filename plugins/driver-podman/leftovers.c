/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the containers that the end of their task has left behind. Podman refuses to
 * remove a container that another one joins, and can finish a create after the driver has
 * given up. Each such container and its volumes hold locks of the engine.
 *
 * A file in the plugin's folder records each case, so it survives a restart. Its name
 * begins with the ID of the allocation. The driver does not search for unknown containers
 * instead, because a task that is not recovered yet still needs its exit code. */
#include "podman.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define FILE_PREFIX "leftover."
#define CREATE_WAIT_S 900 /* in which Podman can finish a create that has timed out */

void leftovers_add(struct nomad_task *task, bool can_appear)
{
    char path[PATH_MAX];
    int fd;

    snprintf(path, sizeof path, "%s/" FILE_PREFIX "%s.XXXXXX", task->instance->data_dir,
             task->alloc_id);
    fd = mkostemp(path, O_CLOEXEC);
    /* Until this Unix time, the record stays even without a container. */
    if (fd < 0 ||
        dprintf(fd, "%lld %s\n", can_appear ? (long long)time(NULL) + CREATE_WAIT_S : 0,
                task->id) < 0)
        nomad_warn(task, "cannot write '%s': %s", path, strerror(errno));
    if (fd >= 0)
        close(fd);
}

/* Returns the number of containers that remain, or a negative code without an answer.
 * Without `force`, Podman removes no container that runs. */
static int task_remove_containers(const void *ref, struct nomad_instance *instance,
                                  const char *task_id)
{
    json_auto_t *filter = json_pack("{s:[s+]}", "label", TASK_LABEL "=", task_id);
    char *text = json_dumps(filter, JSON_COMPACT);
    struct http_answer list, removal;
    const json_t *container;
    int remaining;
    size_t i;

    if (!text)
        return 1;
    /* A list of the whole allocation can be too large: it has the labels of the images.
     */
    remaining =
        engine_request_limited(ref, instance, ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL,
                               &list, "/containers/json?all=true&filters=%s", text);
    free(text);
    if (remaining == 0 && list.status >= 300)
        remaining = -EIO;
    json_array_foreach (list.json, i, container) {
        const json_t *labels = json_object_get(container, "Labels");
        int code;

        if (remaining < 0 || strcmp(json_text(labels, TASK_LABEL), task_id) != 0)
            continue;
        code = engine_request_limited(
            ref, instance, ENGINE_WITHIN("DELETE", ENGINE_BRIEF_NS), NULL, &removal,
            "/containers/%s?v=1&volumes=1", json_text(container, "Id"));
        remaining = code < 0 ? code : remaining + (removal.status >= 300);
        answer_done(&removal);
    }
    answer_done(&list);
    return remaining;
}

/* Handles one record, and deletes it if it is done. Returns false if Podman does not
 * answer. Another thread can write or delete the file meanwhile. */
static bool leftover_remove(const void *ref, struct nomad_instance *instance,
                            const char *name)
{
    char path[PATH_MAX], task_id[4096];
    long long keep_until_s;
    int remaining = 1;
    FILE *file;

    snprintf(path, sizeof path, "%s/%s", instance->data_dir, name);
    if (!(file = fopen(path, "re")))
        return true;
    if (fscanf(file, "%lld %4095[^\n]", &keep_until_s, task_id) == 2)
        remaining = task_remove_containers(ref, instance, task_id);
    fclose(file);
    if (remaining == 0 && time(NULL) >= keep_until_s)
        (void)unlink(path);
    return remaining >= 0 || remaining == -EFBIG;
}

void leftovers_remove(const void *ref, struct nomad_instance *instance,
                      const char *alloc_id)
{
    DIR *folder = opendir(instance->data_dir);
    const struct dirent *entry;
    char prefix[80];

    if (!folder)
        return;
    snprintf(prefix, sizeof prefix, FILE_PREFIX "%s", alloc_id);
    while ((entry = readdir(folder)))
        if (!strncmp(entry->d_name, prefix, strlen(prefix)) &&
            !leftover_remove(ref, instance, entry->d_name))
            break;
    closedir(folder);
}

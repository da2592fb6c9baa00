/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/targets.h"

#include <sys/stat.h>

#include "common/task/path_walk.h"
#include "common/task/unknown.h"

int targets_add(struct nomad_task *task, json_t *targets, const char *type,
                const char *text, size_t length)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%.*s", (int)length, text);
    if (option_is_unknown(path))
        return 0;
    if (*path == '/')
        engine_normalize_path(path);
    if (*path != '/' || !path[1])
        return nomad_fail(task, -EINVAL,
                          "the target \"%s\" of a mount is invalid; write an absolute "
                          "path below /",
                          path);
    if (json_object_get(targets, path))
        return nomad_fail(task, -EINVAL,
                          "two mounts have the target %s; give each mount its own path",
                          path);
    json_object_set_new(targets, path, json_string(type));
    return 0;
}

static bool image_has_dev_volume(const json_t *image)
{
    json_t *volumes = json_object_get(json_object_get(image, "Config"), "Volumes"),
           *unused;
    const char *volume;

    json_object_foreach (volumes, volume, unused) {
        char path[PATH_MAX];

        snprintf(path, sizeof path, "/%s", volume);
        engine_normalize_path(path);
        if (!strcmp(path, "/dev"))
            return true;
    }
    return false;
}

int targets_check_dev(struct nomad_task *task, const json_t *targets, const json_t *image,
                      bool allows_node_paths)
{
    const char *type = json_string_value(json_object_get(targets, "/dev"));

    if (allows_node_paths || engine_task_has_node_devices(task))
        return 0;
    if (type ? strcmp(type, "tmpfs") != 0 : image_has_dev_volume(image))
        return engine_refuse_dev_mount(task, -EINVAL);
    return 0;
}

static bool targets_hide_path(json_t *targets, const char *path)
{
    const char *target;
    json_t *unused;

    json_object_foreach (targets, target, unused)
        if (!strncmp(path, target, strlen(target)) && path[strlen(target)] == '/')
            return true;
    return false;
}

/* The type of other paths in the allocation is unknown until the start. */
static bool source_is_task_folder(const char *source)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "/alloc/task/%s", source);
    engine_normalize_path(path);
    return *source != '/' &&
           (!strcmp(path, "/alloc/task/local") || !strcmp(path, "/alloc/task/secrets") ||
            !strcmp(path, "/alloc/alloc"));
}

void binds_add(json_t *binds, const char *source, const char *target, bool has_modes)
{
    char path[PATH_MAX];

    if (*target != '/')
        return;
    snprintf(path, sizeof path, "%s", target);
    engine_normalize_path(path);
    json_object_set_new(binds, path, json_pack("[s,b]", source, has_modes));
}

json_t *binds_new(const struct nomad_task *task, const nomad_strings *volumes)
{
    json_t *binds = json_object();

    for (uint32_t i = 0; i < task->mounts.n; i++) {
        const struct nomad_mount *mount = task->mounts.v[i];

        if (mount->host_path)
            binds_add(binds, mount->host_path, mount->task_path, mount->readonly);
    }
    for (uint32_t i = 0; i < volumes->n; i++) {
        char text[PATH_MAX], *rest = text;
        const char *source, *target;

        snprintf(text, sizeof text, "%s", volumes->v[i]);
        source = strsep(&rest, ":");
        target = strsep(&rest, ":");
        if (target)
            binds_add(binds, source, target, rest != NULL);
    }
    return binds;
}

/* Writes the path of `rest` below a source, as seen from the task's folder. Returns false
 * if the source can be elsewhere. */
static bool source_find_task_file(const struct nomad_task *task, const char *source,
                                  const char *rest, char ret[PATH_MAX])
{
    if (*source == '/') {
        /* A prefetch has no task_dir. */
        snprintf(ret, PATH_MAX, "/%s/%s/", task->alloc_id, task->name ? task->name : "");
        source = strstr(source, ret);
        if (!source)
            return false;
        source += strlen(ret);
    }
    if (!*source || strstr(source, ".."))
        return false;
    snprintf(ret, PATH_MAX, "/%s/%s", source, rest);
    engine_normalize_path(ret);
    return true;
}

bool binds_find_task_file(const struct nomad_task *task, const json_t *binds,
                          json_t *targets, const char *path, char ret[PATH_MAX],
                          bool *ret_has_modes)
{
    const char *target, *inner = "", *source;
    json_t *unused;

    json_object_foreach (targets, target, unused) {
        size_t length = strlen(target);

        if (strstr(target, "${"))
            return false;
        if (length > strlen(inner) && !strncmp(path, target, length) &&
            (!path[length] || path[length] == '/'))
            inner = target;
    }
    source = json_string_value(json_array_get(json_object_get(binds, inner), 0));
    *ret_has_modes = json_is_true(json_array_get(json_object_get(binds, inner), 1));
    if (source)
        return source_find_task_file(task, source, path + strlen(inner), ret);
    snprintf(ret, PATH_MAX, "%s", path);
    return (!*inner || !strcmp(inner, "/local") || !strcmp(inner, "/secrets")) &&
           (!strncmp(path, "/local/", strlen("/local/")) ||
            !strncmp(path, "/secrets/", strlen("/secrets/")));
}

bool task_has_variable(const struct nomad_task *task, const char *name, const char *value)
{
    size_t length = strlen(name);

    for (const char *const *variable = task->env; variable && *variable; variable++)
        if (!strncmp(*variable, name, length) && (*variable)[length] == '=' &&
            !strcmp(*variable + length + 1, value))
            return true;
    return false;
}

/* Returns true if `path` is at or below an item of `list`, whose items end with ":". */
static bool list_provides_path(const char *list, const char *path)
{
    for (size_t length; (length = strcspn(list, ":")), list[length]; list += length + 1) {
        size_t prefix = length;

        while (prefix && list[prefix - 1] == '/')
            prefix--;
        if (!strncmp(path, list, prefix) && (!path[prefix] || path[prefix] == '/'))
            return true;
    }
    return false;
}

bool task_lacks_file(const struct nomad_task *task, const char *path)
{
    static const char provided[] = "NOMAD_PROVIDED_PATHS=";

    return task->env && *task->env && !strncmp(*task->env, provided, strlen(provided)) &&
           !list_provides_path(*task->env + strlen(provided), path);
}

/* Returns true if the source is certainly no file at the start. An engine then mounts a
 * new folder, or fails. */
static bool source_lacks_file(const struct nomad_task *task, const char *source)
{
    /* The host and the drivers write files here that NOMAD_PROVIDED_PATHS omits. */
    static const char unlisted[] = "/secrets:/private:/resolv.conf:";
    char path[PATH_MAX];

    return !option_is_unknown(source) && source_find_task_file(task, source, "", path) &&
           !list_provides_path(unlisted, path) && task_lacks_file(task, path);
}

static bool source_is_template(const struct nomad_task *task, const char *source)
{
    char path[PATH_MAX];

    return source_find_task_file(task, source, "", path) &&
           task_has_variable(task, "NOMAD_TEMPLATE_FILE", path);
}

void substitutes_add_binds(const struct nomad_task *task, json_t *substitutes,
                           json_t *targets, json_t *binds)
{
    const char *path;
    json_t *value;

    json_object_foreach (binds, path, value) {
        const char *source = json_string_value(json_array_get(value, 0));
        struct stat status;

        if (targets_hide_path(targets, path))
            continue;
        /* Below /proc, runc accepts only a few targets, and all of them are files. */
        if (!strncmp(path, "/proc/", strlen("/proc/")) ||
            source_is_template(task, source))
            json_object_set_new(substitutes, path, json_false());
        else if (source_is_task_folder(source) || source_lacks_file(task, source))
            json_object_set_new(substitutes, path, json_true());
        else if (*source == '/' && !strstr(source, task->alloc_id) &&
                 !path_can_hang(source, NULL) && stat(source, &status) == 0)
            json_object_set_new(substitutes, path, json_boolean(S_ISDIR(status.st_mode)));
    }
}

void substitutes_add_tmpfs(json_t *substitutes, json_t *targets)
{
    const char *target;
    json_t *type;

    /* No file of the image is at /dev, and Podman rejects the options of a substitute
     * there. */
    json_object_foreach (targets, target, type)
        if (!strcmp(json_string_value(type), "tmpfs") && strcmp(target, "/dev") != 0 &&
            !targets_hide_path(targets, target))
            json_object_set_new(substitutes, target, json_true());
}

int substitutes_check_error(struct nomad_task *task, const json_t *substitutes,
                            const char *message)
{
    static const char lead[] = " to rootfs at \"";
    const char *target = strstr(message, lead), *reason;
    char path[PATH_MAX];

    if (target && strstr(target, "because it is inside /proc"))
        reason = "the runtime allows no mount there; write a target outside of /proc";
    else if (target && strstr(target, ": not a directory"))
        reason = "the mount connects a folder with a file of the image, or a file with a "
                 "folder; correct its source or its target. A source that no template or "
                 "artifact writes is a folder";
    else
        return 0;
    target += strlen(lead);
    snprintf(path, sizeof path, "%.*s", (int)strcspn(target, "\""), target);
    if (!json_object_get(substitutes, path))
        return 0;
    return nomad_fail(task, -ENOTDIR, "cannot mount %s: %s", path, reason);
}

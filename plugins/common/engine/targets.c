/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/targets.h"

#include "common/task/unknown.h"

int targets_add(struct nomad_task *task, json_t *targets, const char *text, size_t length)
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
    json_object_set_new(targets, path, json_true());
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds a missing user or program of an update while the previous allocation still runs.
 *
 * Podman searches both only at a start. The probe therefore starts a container of the
 * checked image with "PROGRAM/.", which is never an executable file. It has /dev/null at
 * the target of each mount, so a path into a mount has another error than a missing file.
 */
#include "common/engine/private_images.h"
#include "common/engine/process.h"
#include "common/engine/targets.h"
#include "common/task/unknown.h"
#include "podman.h"

/* Collects the targets of the mounts. Returns false if one of them is unknown. */
static bool request_list_targets(struct nomad_task *task, const json_t *request,
                                 json_t *targets)
{
    json_t *mount;
    size_t i;

    json_array_foreach (json_object_get(request, "mounts"), i, mount) {
        const char *target = json_text(mount, "destination");

        if (option_is_unknown(target) ||
            targets_add(task, targets, json_text(mount, "type"), target, strlen(target)) <
                0)
            return false;
    }
    return true;
}

/* Returns true if the container can get programs with its devices, also from a hook. */
static bool container_can_get_programs(const json_t *request, const json_t *image)
{
    const char *gpus = json_text(json_object_get(request, "env"), GPU_VARIABLE);
    json_t *variable;
    size_t i;

    if (json_array_size(json_object_get(request, "devices")))
        return true;
    if (*gpus)
        return strcmp(gpus, "void") != 0;
    json_array_foreach (json_object_get(json_object_get(image, "Config"), "Env"), i,
                        variable)
        if (json_is_string(variable) && strstr(json_string_value(variable), GPU_VARIABLE))
            return true;
    return false;
}

/* Starts and removes the probe. Each target of `covers` gets an empty folder if its value
 * is true, and otherwise /dev/null. The caller frees the answer of the engine. */
static void probe_run(struct nomad_task *task, const json_t *request, const json_t *image,
                      const char *program, const char *user, json_t *covers,
                      struct http_answer *ret)
{
    char *name = container_name(task, task->id);
    json_t *mounts = json_array(), *is_folder, *body;
    const char *target;

    json_object_foreach (covers, target, is_folder) {
        bool is_tmpfs = json_is_true(is_folder);

        json_array_append_new(
            mounts, json_pack("{s:s,s:s,s:s,s:[s]}", "type", is_tmpfs ? "tmpfs" : "bind",
                              "source", is_tmpfs ? "tmpfs" : "/dev/null", "destination",
                              target, "options", is_tmpfs ? "notmpcopyup" : "ro"));
    }
    body = json_pack("{s:s,s:s,s:[o],s:s,s:s,s:{s:s,s:s},s:o,s:s,s:[s],s:{s:s},s:{s:[s]},"
                     "s:{s:s},s:b,s:b,s:s,s:O}",
                     "name", name, "image", json_text(image, "Id"), "entrypoint",
                     json_sprintf("%s/.", program), "user", user, "work_dir", "/", "env",
                     GPU_VARIABLE, "void", PROBE_VARIABLE, task->id, "mounts", mounts,
                     "image_volume_mode", "ignore", "cap_drop", "all", "netns", "nsmode",
                     "none", "healthconfig", "Test", "NONE", "log_configuration",
                     "driver", "none", "init", false, "manage_password",
                     !images_are_confined(task), "systemd", "false", "resource_limits",
                     json_object_get(request, "resource_limits"));
    engine_remove(task, name);
    if (body && container_post(task, body, ret) == 0 && ret->status < 300 &&
        (!images_are_confined(task) || container_check_annotations(task, name) == 0)) {
        answer_done(ret);
        engine_start_probe(task, name, ret);
    }
    engine_remove(task, name);
    json_decref(body);
    free(name);
}

static int image_check_process(struct nomad_task *task, const json_t *request,
                               const json_t *image, json_t *targets)
{
    const struct config *config = task->config;
    /* The mode keep-id adds a user. */
    bool needs_account = account_needs_probe(task->user) && !*config->userns &&
                         !targets_cover_accounts(targets);
    struct process_program program;
    int code = process_find_program(task, image, json_object_get(request, "entrypoint"),
                                    json_object_get(request, "command"),
                                    json_text(request, "work_dir"), &program);
    bool is_missing = program.paths && !container_can_get_programs(request, image);
    json_auto_t *binds = binds_new(task, &config->volumes);

    process_drop_unusable_paths(task, &program, targets, binds, config->init);
    /* The first probe also searches the user. */
    for (size_t i = 0; code == 0 && (needs_account ||
                                     (is_missing && i < json_array_size(program.paths)));
         i++) {
        bool seeks_program = is_missing && i < json_array_size(program.paths);
        const char *path =
            seeks_program ? json_string_value(json_array_get(program.paths, i)) : "";
        struct http_answer answer = { 0 };

        probe_run(task, request, image, path, needs_account ? task->user : "0", targets,
                  &answer);
        if (needs_account)
            code = process_check_accounts(task, answer.message);
        needs_account = false;
        if (seeks_program)
            is_missing = probe_found_no_file(answer.message);
        answer_done(&answer);
    }
    json_decref(program.paths);
    return code == 0 && is_missing ? process_fail_program(task, &program) : code;
}

/* Fails if the runtime cannot put a mount at its target in the image. */
static int image_check_mounts(struct nomad_task *task, const json_t *request,
                              const json_t *image, json_t *targets)
{
    const struct config *config = task->config;
    json_auto_t *substitutes = json_object();
    json_auto_t *binds = binds_new(task, &config->volumes);
    struct http_answer answer = { 0 };
    int code;

    substitutes_add_binds(task, substitutes, targets, binds);
    substitutes_add_tmpfs(substitutes, targets);
    if (!json_object_size(substitutes))
        return 0;
    probe_run(task, request, image, "", "0", substitutes, &answer);
    code = substitutes_check_error(task, substitutes, answer.message);
    answer_done(&answer);
    return code;
}

int dev_mount_check(struct nomad_task *task, const json_t *targets)
{
    const struct settings *settings = task->instance->config;

    if (task_is_trusted(task))
        return 0;
    return targets_check_dev(task, targets, NULL,
                             settings->volumes && settings->volumes->enabled);
}

int request_check_process(struct nomad_task *task, const json_t *request,
                          const char *image_name)
{
    struct http_answer image = { 0 };
    json_t *targets = json_object();
    int code = 0;

    if (request_list_targets(task, request, targets) &&
        image_describe(task, image_name, &image) == 0) {
        code = dev_mount_check(task, targets);
        if (code == 0)
            code = image_check_process(task, request, image.json, targets);
        if (code == 0)
            code = image_check_mounts(task, request, image.json, targets);
    }
    answer_done(&image);
    json_decref(targets);
    return code;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Gives empty volumes of a group the files and the owner of a folder of the image.
 *
 * The keeper copies them (keeper/copy.c) in a short-lived container of the task's image,
 * so the image needs no shell. Neither the driver nor the engine must copy them: another
 * task can put links to files of the node into the volume meanwhile.
 *
 * For the same reason, this container (the copier) must not receive an archive. The
 * engine would mount the volumes of the image on the node, by paths that can lead through
 * such links. So the keeper is in a volume of the carrier, a container that never runs.
 */
#include <limits.h>
#include <sys/stat.h>

#include "common/engine/rights.h"
#include "docker.h"

/* Shorter than the default age at which a container without a task is removed. */
#define COPY_TIMEOUT_NS (240 * INT64_C(1000000000))
#define PROGRAM_FOLDER "/dev/program"
/* A file in the task's folder. A task can empty its volume or
 * change its owner, and a restart must not undo that. */
#define DONE_FILE ".populated"

static const struct nomad_mount *task_find_writable_mount(const struct nomad_task *task,
                                                          const char *destination)
{
    for (uint32_t i = 0; i < task->mounts.n; i++) {
        const struct nomad_mount *mount = task->mounts.v[i];

        if (!mount->readonly && !strcmp(mount->task_path, destination))
            return mount;
    }
    return NULL;
}

static int copier_add_volume(struct nomad_task *task, const char *destination,
                             json_t *command, json_t *mounts)
{
    const struct nomad_mount *mount = task_find_writable_mount(task, destination);
    char source[PATH_MAX];
    json_t *target;
    int code;

    if (!mount)
        return nomad_fail(task, -EINVAL,
                          "populate_volumes: \"%s\" must be the destination of a "
                          "volume_mount that is not read-only",
                          destination);
    code = engine_get_source(task, mount->host_path, source);
    if (code < 0)
        return code;
    /* Below /dev, the volume hides no files of the image. */
    target = json_sprintf("/dev/volume%zu", json_array_size(mounts));
    json_array_append_new(command, json_string(destination));
    json_array_append(command, target);
    json_array_append_new(mounts, json_pack("{s:s,s:s,s:o}", "Type", "bind", "Source",
                                            source, "Target", target));
    return 0;
}

static int copier_add_capabilities(struct nomad_task *task, json_t *list)
{
    static const char *const needed[] = { "chown", "dac_override", "fowner", "fsetid" };
    const struct settings *settings = task->instance->config;

    for (size_t i = 0; i < sizeof needed / sizeof *needed; i++) {
        if (!capabilities_contain(&settings->allow_caps, needed[i]))
            return nomad_fail(task, -EPERM,
                              "populate_volumes needs the capability %s: add it to "
                              "allow_caps of the agent's plugin \"docker\"",
                              needed[i]);
        json_array_append_new(list, json_string(needed[i]));
    }
    return 0;
}

json_t *helper_host_config(const json_t *task_body)
{
    static const char *const inherited[] = {
        "CgroupParent", "CpuPeriod",     "CpuQuota",   "CpuShares",
        "CpusetCpus",   "Memory",        "MemorySwap", "OomScoreAdj",
        "PidsLimit",    "ReadonlyPaths", "Runtime",
    };
    const json_t *task_host = json_object_get(task_body, "HostConfig");
    json_t *host =
        json_pack("{s:s,s:[s],s:[],s:[],s:{s:s}}", "NetworkMode", "none", "CapDrop",
                  "ALL", "CapAdd", "Mounts", "LogConfig", "Type", "none");

    /* With the engine's init program, a probe would start, and run the HEALTHCHECK. */
    json_object_set_new(host, "Init", json_false());
    for (size_t i = 0; i < sizeof inherited / sizeof *inherited; i++) {
        json_t *value = json_object_get(task_host, inherited[i]);

        if (value)
            json_object_set(host, inherited[i], value);
    }
    return host;
}

int helper_try_create(struct nomad_task *task, json_t *body, struct http_answer *ret,
                      char ret_id[HELPER_ID_SIZE])
{
    int code;

    /* With these labels, the driver finds the container if its removal is interrupted. */
    json_object_set_new(body, "Labels",
                        json_pack("{s:s,s:s,s:s}", NODE_LABEL, task->node_id,
                                  KEEPER_LABEL, "", TASK_LABEL, ""));
    code = engine_request(task, task->instance, "POST", body, ret, "/containers/create");
    snprintf(ret_id, HELPER_ID_SIZE, "%s", json_text(ret->json, "Id"));
    json_decref(body);
    return code;
}

int helper_create(struct nomad_task *task, json_t *body, const char *failure,
                  char ret_id[HELPER_ID_SIZE])
{
    struct http_answer answer = { 0 };
    int code = helper_try_create(task, body, &answer, ret_id);

    if (code == 0 && answer.status >= 300)
        code = nomad_fail(task, -EIO, "%s: %s", failure, answer.message);
    answer_done(&answer);
    return code;
}

/* Sends a request about the container. The exit code in an answer is an errno. */
static int helper_request(struct nomad_task *task, const char *id, const char *path,
                          struct nomad_http_request *request)
{
    struct nomad_http_response response = { 0 };
    int code = engine_request_raw(task, task->instance, request, &response, path, id);
    json_t *answer = json_loadb(response.body, response.body_n, 0, NULL);
    int exit_code = (int)json_int(answer, "StatusCode");

    if (code == 0 && (response.status >= 300 || exit_code))
        code = nomad_fail(task, engine_get_error_code(json_text(answer, "message")),
                          "Failed to copy the folders of populate_volumes: %s",
                          exit_code ? strerror(exit_code) : json_text(answer, "message"));
    json_decref(answer);
    task->host->http_free(&response);
    return code;
}

/* Creates the carrier. The caller removes it if `ret_id` is set, also after an error. */
static int carrier_create(struct nomad_task *task, char ret_id[HELPER_ID_SIZE])
{
    static const char *keys[] = { "Content-Type" }, *values[] = { "application/x-tar" };
    struct nomad_http_request put = { .method = "PUT",
                                      .headers = { 1, keys, values },
                                      .timeout = { COPY_TIMEOUT_NS } };
    char image_id[KEEPER_IMAGE_ID];
    uint8_t *archive;
    int code = keeper_get_image(task, image_id);

    if (code == 0)
        code = helper_create(task,
                             json_pack("{s:s,s:[s],s:{s:{}}}", "Image", image_id, "Cmd",
                                       "/keeper", "Volumes", PROGRAM_FOLDER),
                             HELPER_ERROR, ret_id);
    if (code < 0)
        return code;
    put.body = archive = keeper_build_archive(&put.body_n);
    code =
        helper_request(task, ret_id, "/containers/%s/archive?path=" PROGRAM_FOLDER, &put);
    free(archive);
    return code;
}

static int copier_run(struct nomad_task *task, const char *image_id, json_t *command,
                      json_t *host)
{
    struct nomad_http_request wait = ENGINE_UNTIL_STOP("POST", task), start;
    struct start_guard guard;
    json_t *body = json_pack("{s:s,s:O,s:s,s:s,s:[s],s:{s:[s]},s:O}", "Image", image_id,
                             "Entrypoint", command, "User", "0:0", "WorkingDir", "/",
                             "Env", GPU_VARIABLE "=void", "Healthcheck", "Test", "NONE",
                             "HostConfig", host);
    char id[HELPER_ID_SIZE];
    int code = helper_create(task, body, HELPER_ERROR, id);

    if (code < 0)
        return code;
    /* The image can replace the keeper, so the copier needs the checks of a task. */
    code = container_check_dev_mount(task, id);
    start = start_guard_request(&guard, task, container_is_trusted(task), "POST");
    start.timeout.ns = wait.timeout.ns = COPY_TIMEOUT_NS;
    if (code == 0)
        code = helper_request(task, id, "/containers/%s/start", &start);
    if (code < 0 && guard.has_killed)
        code = start_guard_fail(&guard);
    if (code == 0)
        code = helper_request(task, id, "/containers/%s/wait", &wait);
    if (code == -ETIMEDOUT) {
        engine_lost_clear(); /* Otherwise the driver would repeat the start forever. */
        code = nomad_fail(
            task, -EIO,
            "populate_volumes took too long: copy the files with a prestart task");
    }
    engine_remove(task, id);
    return code;
}

int volumes_populate(struct nomad_task *task, const json_t *task_body)
{
    const nomad_strings *folders =
        &((const struct config *)task->config)->populate_volumes;
    char carrier[HELPER_ID_SIZE] = "", done[PATH_MAX];
    json_t *command, *host;
    struct stat status;
    int code;

    snprintf(done, sizeof done, "%s/" DONE_FILE, task->task_dir);
    if (!folders->n || (!engine_is_dry_run(task) && lstat(done, &status) == 0))
        return 0;
    command = json_pack("[s,s]", PROGRAM_FOLDER "/keeper", "copy");
    host = helper_host_config(task_body);
    code = copier_add_capabilities(task, json_object_get(host, "CapAdd"));
    for (uint32_t i = 0; code == 0 && i < folders->n; i++)
        code = copier_add_volume(task, folders->v[i], command,
                                 json_object_get(host, "Mounts"));
    if (code == 0 && !engine_is_dry_run(task))
        code = carrier_create(task, carrier);
    if (code == 0 && !engine_is_dry_run(task)) {
        json_object_set_new(host, "VolumesFrom", json_pack("[s+]", carrier, ":ro"));
        code = copier_run(task, json_text(task_body, "Image"), command, host);
        if (code == 0 && mknod(done, S_IFREG | 0600, 0) < 0 && errno != EEXIST)
            code =
                nomad_fail(task, -errno, "cannot create %s: %s", done, strerror(errno));
    }
    if (*carrier)
        engine_remove(task, carrier);
    json_decref(host);
    json_decref(command);
    return code;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Searches an image for device files, in an archive of a container that never runs.
 *
 * Since version 23, the engine exports a container without reading its users (see
 * CVE-2019-14271). For older engines, the unchecked image must not be the root folder, so
 * a container of the keeper's image mounts its layers. */
#include "common/engine/image_devices.h"
#include "common/engine/standard_devices.h"
#include "device_search.h"
#include "docker.h"

#define LAYERS_FOLDER "/layers"
/* The bits of Go's fs.FileMode that give the type of a file. */
#define GO_MODE_TYPE 0x8f280000
/* The host does not call `poll` while data arrives. */
#define STOP_CHECK_BYTES (16u << 20)

struct container_export {
    struct nomad_task *task;
    struct device_search search;
    size_t unchecked_bytes;
};

static int export_poll(void *ref)
{
    struct container_export *export = ref;

    export->unchecked_bytes = 0;
    return engine_poll_task(export->task);
}

static int export_receive(void *ref, const void *data, size_t size)
{
    struct container_export *export = ref;

    device_search_read(&export->search, data, size);
    export->unchecked_bytes += size;
    return export->unchecked_bytes > STOP_CHECK_BYTES && export_poll(export);
}

/* Returns false if a removal has begun, so that the export may lack files. */
static bool container_is_intact(struct nomad_task *task, const char *id)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer,
                              "/containers/%s/json", id);
    const char *status = json_text(json_object_get(answer.json, "State"), "Status");
    bool is_new = !strcmp(status, "created");

    answer_done(&answer);
    return code == 0 && is_new;
}

static int container_search_devices(struct nomad_task *task, const char *id,
                                    const char *path,
                                    char ret_verdict[static VERDICT_SIZE])
{
    struct container_export export = { .task = task };
    struct nomad_http_request request = { .method = "GET",
                                          .write = export_receive,
                                          .body_on_ok = true,
                                          .poll = export_poll,
                                          .ref = &export };
    struct nomad_http_response response = { 0 };
    char message[1024] = "the export is incomplete";
    int code = engine_request_raw(task, task->instance, &request, &response, path, id);

    if (code == 0 && response.status >= 300)
        engine_read_error(response.body, response.body_n, message, sizeof message);
    task->host->http_free(&response);
    if (code < 0)
        return code;
    if (export.search.result == SEARCH_DEVICE)
        snprintf(ret_verdict, VERDICT_SIZE, "a device file (%.100s)",
                 export.search.buffer);
    else if (export.search.result == SEARCH_LONG_PATH)
        snprintf(ret_verdict, VERDICT_SIZE,
                 "a file whose path and attributes exceed %d bytes", TAR_EXTENSION_MAX);
    else if (export.search.result == SEARCH_CLEAN && container_is_intact(task, id))
        snprintf(ret_verdict, VERDICT_SIZE, VERDICT_CLEAN);
    else
        return nomad_fail(task, -EIO, SEARCH_ERROR "%s", message);
    return 0;
}

/* Stores the engine's description of a file, or NULL if the file is missing. */
static int container_describe_file(struct nomad_task *task, const char *id,
                                   const char *path, json_t **ret)
{
    struct nomad_http_request request = ENGINE_UNTIL_STOP("HEAD", task);
    struct nomad_http_response response = { 0 };
    int code = engine_request_raw(task, task->instance, &request, &response,
                                  "/containers/%s/archive?path=%s", id, path);

    *ret = NULL;
    for (uint32_t i = 0; code == 0 && i < response.headers.n; i++)
        if (!*ret && !strcmp(response.headers.k[i], "x-docker-container-path-stat")) {
            size_t size;
            char *text = text_unbase64(response.headers.v[i], &size);

            *ret = text ? json_loadb(text, size, 0, NULL) : NULL;
            free(text);
        }
    if (code == 0 && !*ret && response.status != 404)
        code =
            nomad_fail(task, -EIO, "cannot inspect %.200s of the image: HTTP status %d",
                       path, (int)response.status);
    task->host->http_free(&response);
    return code;
}

/* The engine replaces bytes that are not UTF-8, and would then describe another file. */
static bool path_is_exact(const char *path)
{
    for (const char *at = path; *at; at++)
        if (*at <= ' ' || *at > '~')
            return false;
    return *path;
}

static int container_check_accounts(struct nomad_task *task, const char *id,
                                    char ret_verdict[static VERDICT_SIZE])
{
    static const char *const accounts[] = ACCOUNT_FILES;
    int code = 0;

    for (size_t i = 0; code == 0 && i < sizeof accounts / sizeof *accounts; i++) {
        json_auto_t *link = NULL, *target = NULL;
        const json_t *file;

        code = container_describe_file(task, id, accounts[i], &link);
        /* The engine reports the end of a chain of links. */
        if (path_is_exact(json_text(link, "linkTarget")))
            code =
                container_describe_file(task, id, json_text(link, "linkTarget"), &target);
        file = target ? target : link;
        if (json_int(file, "mode") & GO_MODE_TYPE ||
            json_int(file, "size") > ACCOUNT_FILE_MAX)
            snprintf(ret_verdict, VERDICT_SIZE, VERDICT_BAD_ACCOUNTS);
    }
    return code;
}

/* Adds a mount for each folder in a list such as "/a:/b". */
static void mounts_add_layers(json_t *mounts, const char *folders)
{
    while (*folders) {
        size_t length = strcspn(folders, ":");
        json_t *target = json_sprintf(LAYERS_FOLDER "/%zu", json_array_size(mounts));

        json_array_append_new(mounts, json_pack("{s:s,s:s%,s:o,s:b}", "Type", "bind",
                                                "Source", folders, length, "Target",
                                                target, "ReadOnly", true));
        folders += length + (folders[length] == ':');
    }
}

json_t *image_cover_volumes(const json_t *image)
{
    json_t *volumes = json_object_get(json_object_get(image, "Config"), "Volumes");
    json_t *covers = json_object(), *unused;
    const char *volume;

    json_object_foreach (volumes, volume, unused) {
        char path[PATH_MAX];

        snprintf(path, sizeof path, "/%s", volume);
        engine_normalize_path(path);
        if (strlen(path) > 1)
            json_object_set_new(covers, path, json_string(""));
    }
    return covers;
}

bool engine_lacks_search(struct nomad_instance *instance, const json_t *info)
{
    const struct settings *settings = instance->config;
    const struct engine_rights rights = { .hardened = settings->hardened,
                                          .allow_caps = settings->allow_caps };
    const char *storage = json_text(info, "Driver");

    /* With allow_privileged, the tasks of some namespaces start without a search. */
    return !settings->allow_privileged && rights_forbid_device_files(&rights) &&
           !engine_has_plain_export(instance) && *storage && !strstr(storage, "overlay");
}

const char image_search_revision[] = "-3";

int image_search_devices(struct nomad_task *task, const json_t *image,
                         char ret_verdict[static VERDICT_SIZE])
{
    const json_t *layers = json_object_get(json_object_get(image, "GraphDriver"), "Data");
    const char *root = json_text(image, "Id"), *path = "/containers/%s/export";
    char keeper[KEEPER_IMAGE_ID], id[HELPER_ID_SIZE];
    json_t *mounts = json_array();
    json_t *host = json_pack("{s:o,s:s}", "Mounts", mounts, "NetworkMode", "none");
    int code = 0;

    if (engine_has_plain_export(task->instance)) { /* An export ignores mounts. */
        json_object_set_new(host, "Tmpfs", image_cover_volumes(image));
    } else {
        mounts_add_layers(mounts, json_text(layers, "UpperDir"));
        mounts_add_layers(mounts, json_text(layers, "LowerDir"));
        root = keeper;
        path = "/containers/%s/archive?path=" LAYERS_FOLDER;
        if (json_array_size(mounts))
            code = keeper_get_image(task, keeper);
        else
            code = nomad_fail(task, -EPERM, NO_SEARCH_ERROR);
    }
    plugin_of(task->instance)->search_count++;
    if (code == 0)
        code = helper_create(task,
                             json_pack("{s:s,s:[s],s:s,s:O}", "Image", root, "Cmd",
                                       "/none", "WorkingDir", "/", "HostConfig", host),
                             HELPER_ERROR, id);
    if (code == 0) {
        code = container_search_devices(task, id, path, ret_verdict);
        if (code == 0 && root != keeper && !strcmp(ret_verdict, VERDICT_CLEAN))
            code = container_check_accounts(task, id, ret_verdict);
        engine_remove(task, id);
    }
    plugin_of(task->instance)->search_count--;
    json_decref(host);
    return code;
}

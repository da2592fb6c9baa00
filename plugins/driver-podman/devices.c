/* SPDX-License-Identifier: Apache-2.0 */
/* Searches an image for device files. The searcher (searcher/searcher.c) runs in a
 * container of its own image, and has the job's image as a read-only volume. An export
 * must not replace this: the unchecked image must not be the root of any process.
 *
 * The searcher's image also serves to try the ulimits of a task. */
#include "common/engine/image_devices.h"
#include "common/engine/program_archive.h"
#include "common/engine/standard_devices.h"
#include "podman.h"

#define ID_SIZE 80

const char image_search_revision[] = "-3";

__asm__(".section .rodata\n.hidden searcher_begin, searcher_end\n"
        ".global searcher_begin, searcher_end\nsearcher_begin:\n"
        ".incbin \"" PODMAN_SEARCHER "\"\nsearcher_end:\n.previous\n");
extern const uint8_t searcher_begin[] __attribute__((visibility("hidden")));
extern const uint8_t searcher_end[] __attribute__((visibility("hidden")));

static int searcher_fail(struct nomad_task *task, const json_t *answer)
{
    const char *message = json_text(answer, "message");

    return nomad_fail(task, engine_get_error_code(message), SEARCH_ERROR "%s", message);
}

/* Sends a POST request. Replaces *answer, which the caller frees, with the response. */
static int searcher_post(struct nomad_task *task, const char *path, const char *name,
                         const void *body, size_t size, json_t **answer)
{
    static const char *keys[] = { "Content-Type" };
    static const char *values[] = { "application/octet-stream" };
    struct nomad_http_request request = { .method = "POST",
                                          .headers = { 1, keys, values },
                                          .body = body,
                                          .body_n = size,
                                          .poll = engine_poll_task,
                                          .ref = task };
    struct nomad_http_response response = { 0 };
    int code = engine_request_raw(task, task->instance, &request, &response, path, name);

    json_decref(*answer);
    *answer = json_loadb(response.body, response.body_n, JSON_DECODE_ANY, NULL);
    if (code == 0 && response.status >= 300)
        code = searcher_fail(task, *answer);
    task->host->http_free(&response);
    return code;
}

/* Returns the ID of an image that this process has imported. A job can take any name. */
static int searcher_get_image(struct nomad_task *task, char ret_id[ID_SIZE])
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static char id[ID_SIZE];
    struct http_answer answer = { 0 };
    int code = 0;

    pthread_mutex_lock(&lock);
    if (*id)
        code = engine_request(task, task->instance, "GET", NULL, &answer,
                              "/images/%s/exists", id);
    if (code == 0 && answer.status != 204) {
        size_t size = (size_t)(searcher_end - searcher_begin);
        uint8_t *archive = program_build_archive("searcher", searcher_begin, size, &size);

        code = searcher_post(task, "/images/import?reference=%s",
                             "localhost/nomad-searcher", archive, size, &answer.json);
        snprintf(id, sizeof id, "%s", json_text(answer.json, "Id"));
        free(archive);
    }
    memcpy(ret_id, id, ID_SIZE);
    pthread_mutex_unlock(&lock);
    answer_done(&answer);
    return code;
}

/* Creates the container, and waits for it. *answer receives its exit code. */
static int searcher_run(struct nomad_task *task, const char *name, const char *own_image,
                        const char *job_image, json_t **answer)
{
    json_t *body = json_pack(
        "{s:s,s:s,s:[s,s],s:[{s:s,s:s}],s:[s],s:[s],s:[s],s:{s:s},s:{s:s}}", "name", name,
        "image", own_image, "command", "/searcher", "/image", "image_volumes", "Source",
        job_image, "Destination", "/image", "cap_drop", "all", "cap_add", "dac_override",
        "selinux_opts", "disable", "netns", "nsmode", "none", "userns", "nsmode", "host");
    struct http_answer created;
    /* Podman would finish a canceled create after the removal of the container. */
    int code = container_post(task, body, &created);

    if (code == 0 && created.status >= 300)
        code = searcher_fail(task, created.json);
    answer_done(&created);
    if (code == 0)
        code = searcher_post(task, "/containers/%s/start", name, NULL, 0, answer);
    if (code == 0)
        code = searcher_post(task, "/containers/%s/wait", name, NULL, 0, answer);
    json_decref(body);
    return code;
}

int image_search_devices(struct nomad_task *task, const json_t *image,
                         char ret_verdict[static VERDICT_SIZE])
{
    /* With the task's name, the next start removes the container after a crash. An
     * abandoned prefetch can overlap with that start, so it needs another name. */
    char *name = container_name(task, engine_is_dry_run(task) ? task->id : task->name);
    char own_image[ID_SIZE];
    json_t *answer = NULL;
    int code = searcher_get_image(task, own_image), exit_code;

    if (code == 0) {
        engine_remove(task, name);
        code = searcher_run(task, name, own_image, json_text(image, "Id"), &answer);
        engine_remove(task, name);
    }
    exit_code = json_is_integer(answer) ? (int)json_integer_value(answer) : -1;
    json_decref(answer);
    free(name);
    if (code < 0)
        return code;
    if (exit_code == EXIT_DEV_IS_LINK)
        snprintf(ret_verdict, VERDICT_SIZE, "a symbolic link at /dev");
    else if (exit_code == EXIT_BAD_ACCOUNTS)
        snprintf(ret_verdict, VERDICT_SIZE, VERDICT_BAD_ACCOUNTS);
    else if (exit_code == 0 || exit_code == EXIT_DEVICE_FOUND)
        snprintf(ret_verdict, VERDICT_SIZE, exit_code ? "a device file" : VERDICT_CLEAN);
    else
        return nomad_fail(task, -EIO, SEARCH_ERROR "exit code %d", exit_code);
    return 0;
}

int request_check_limits(struct nomad_task *task, const json_t *request)
{
    json_t *limits = json_object_get(request, "r_limits"), *body;
    json_auto_t *sysctls =
        rights_select_probed_sysctls(json_object_get(request, "sysctl"));
    struct http_answer answer = { 0 };
    char own_image[ID_SIZE], *name;
    int code = 0;

    if ((!json_array_size(limits) && !json_object_size(sysctls)) ||
        searcher_get_image(task, own_image) < 0)
        return 0;
    name = container_name(task, task->id);
    /* Without arguments, the searcher exits at once. */
    body = json_pack("{s:s,s:s,s:[s],s:[s],s:{s:s},s:{s:s},s:O*,s:O}", "name", name,
                     "image", own_image, "command", "/searcher", "cap_drop", "all",
                     "netns", "nsmode", "none", "userns", "nsmode", "host", "r_limits",
                     limits, "sysctl", sysctls);
    engine_remove(task, name);
    if (container_post(task, body, &answer) == 0 && answer.status < 300)
        code = engine_probe_limits(task, name);
    answer_done(&answer);
    json_decref(body);
    free(name);
    return code;
}

/* Returns the members of a request that Podman checks while it creates a container. The
 * result has no source of a mount, and reserves nothing that the old container has. */
static json_t *request_select_options(const struct nomad_task *task,
                                      const json_t *request)
{
    static const char *const keys[] = { "apparmor_profile",     "devices", "privileged",
                                        "seccomp_profile_path", "sysctl",  "userns" };
    json_t *options = json_pack("{s:[]}", "mounts"), *mount;
    json_t *network = json_object_get(request, "netns");
    const char *profile = json_text(request, "seccomp_profile_path");
    size_t i;

    for (i = 0; i < sizeof keys / sizeof *keys; i++)
        if (json_object_get(request, keys[i]))
            json_object_set(options, keys[i], json_object_get(request, keys[i]));
    if (strstr(profile, task->alloc_id)) /* A template can still write the file. */
        json_object_del(options, "seccomp_profile_path");
    /* The mode auto reserves IDs, and a value can name a container of the new group. */
    if (json_object_get(request, "idmappings") ||
        *json_text(json_object_get(request, "userns"), "value"))
        json_object_del(options, "userns");
    if (!strcmp(json_text(network, "nsmode"), "host"))
        json_object_set(options, "netns", network);
    json_array_foreach (json_object_get(request, "mounts"), i, mount)
        if (!strcmp(json_text(mount, "type"), "bind"))
            json_array_append_new(json_object_get(options, "mounts"),
                                  json_pack("{s:s,s:s,s:o,s:O}", "type", "bind", "source",
                                            "/dev/null", "destination",
                                            json_sprintf("/probe%zu", i), "options",
                                            json_object_get(mount, "options")));
    return options;
}

/* Creates and removes a container with `options`, which can be NULL. Returns true if
 * Podman refuses it. Replaces the previous answer in `ret`. */
static bool options_are_refused(struct nomad_task *task, const char *image,
                                json_t *options, struct http_answer *ret)
{
    char *name = container_name(task, task->id);
    json_auto_t *body = json_pack("{s:s,s:s,s:[s],s:{s:s}}", "name", name, "image", image,
                                  "command", "/none", "netns", "nsmode", "none");
    bool is_refused;

    json_object_update(body, options);
    answer_done(ret);
    is_refused = container_post(task, body, ret) == 0 && ret->status >= 400;
    engine_remove(task, name);
    free(name);
    return is_refused;
}

int request_check_options(struct nomad_task *task, const json_t *request)
{
    const struct config *config = task->config;
    json_auto_t *options = request_select_options(task, request);
    struct http_answer answer = { 0 };
    char image[ID_SIZE];
    int code = 0;

    if (!config->devices.n && !config->security_opt.n && !*config->apparmor_profile &&
        !config->sysctl.n && !*config->userns && !config->volumes.n)
        return 0;
    /* The second and third attempts exclude failures that have other causes. */
    if (searcher_get_image(task, image) >= 0 &&
        options_are_refused(task, image, options, &answer) &&
        !options_are_refused(task, image, NULL, &answer) &&
        options_are_refused(task, image, options, &answer))
        code =
            nomad_fail(task, -EIO,
                       "Podman rejects devices, security_opt, apparmor_profile, sysctl, "
                       "userns or a mode in volumes; correct the option: %s",
                       answer.message);
    answer_done(&answer);
    return code;
}

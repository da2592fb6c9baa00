/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a task's image available in Podman: uses an existing image, loads an archive, or
 * pulls the image. */
#include "common/cloud/node_identity.h"
#include "common/engine/image_devices.h"
#include "common/engine/private_images.h"
#include "common/engine/process.h"
#include "common/engine/rights.h"
#include "common/engine/targets.h"
#include "common/task/unknown.h"
#include "common/text/linux_options.h"
#include "podman.h"

#define PULL_ERRORS_MAX 1536

static const char login_advice[] =
    "; the pull did not use the registry logins of the node. If the image needs them, "
    "the operator must add the job's namespace to namespaces of the agent's plugin "
    "\"podman\"";
static const char tls_advice[] =
    "; tls_verify = false was ignored, because the pull could send the registry logins "
    "of the node. The operator can set insecure = true for the registry in "
    "registries.conf";

static const char *text_skip_prefix(const char *name, const char *prefix)
{
    size_t n = strlen(prefix);

    return strncmp(name, prefix, n) ? NULL : name + n;
}

/* Loads an archive, "docker-archive:local/x.tar". *ret is the name that Podman reports
 * for its image. */
static int image_load_archive(struct nomad_task *task, const char *file, char **ret)
{
    const struct settings *settings = task->instance->config;
    json_t *answer = NULL;
    int r = rights_check_archive(task, settings->hardened, &settings->archive_namespaces);

    if (r == 0)
        r = engine_load_image(task, file, &answer);
    if (r == 0) {
        const char *name =
            json_string_value(json_array_get(json_object_get(answer, "Names"), 0));

        *ret = name ? strdup(name) : NULL;
        if (!*ret)
            r = nomad_fail(task, -EINVAL, "the archive '%s' contains no image", file);
        /* An archive proves no access: the engine skips the layers that it has. */
        else if (settings->hardened && image_is_withheld(task, name, name))
            r = nomad_fail(
                task, -EPERM,
                "the node's image \"%s\" is private: pull it with an auth block", name);
    }
    json_decref(answer);
    return r;
}

static bool image_exists(struct nomad_task *task, const char *image)
{
    struct http_answer answer;
    bool here = engine_request(task, task->instance, "GET", NULL, &answer,
                               "/images/%s/exists", image) == 0 &&
                answer.status == 204;

    answer_done(&answer);
    return here;
}

/* Returns true if the node has a copy of the image that the task can use. */
static bool image_is_usable(struct nomad_task *task, const char *name)
{
    const struct settings *settings = task->instance->config;

    return image_exists(task, name) &&
           !(settings->hardened && image_is_withheld(task, name, name));
}

/* Fails a pull, and adds its error to `errors`, which has PULL_ERRORS_MAX bytes. Only the
 * first error is followed by `advice`. */
static int image_fail_pull(struct nomad_task *task, const char *image,
                           const char *message, const char *advice, char *errors)
{
    size_t length = strlen(errors);

    snprintf(errors + length, PULL_ERRORS_MAX - length, "%s%s%s%s",
             length ? ". A second pull failed without the logins of the node: " : "",
             engine_explain_error(message), message, length ? "" : advice);
    return nomad_fail(task, -EIO, "Failed to pull `%s`: %s", image, errors);
}

/* Checks the response of a pull, which has a JSON line for each step. An error is one of
 * these lines. */
static int image_check_pull(struct nomad_task *task, const char *image,
                            const struct nomad_http_response *rs, const char *advice,
                            char *errors)
{
    const char *p = rs->body ? rs->body : "", *end = p + rs->body_n;
    char message[1024];
    int r = 0;

    if (rs->status >= 300) {
        engine_read_error(rs->body, rs->body_n, message, sizeof message);
        return image_fail_pull(task, image, message, advice, errors);
    }
    while (r == 0 && p < end) {
        const char *line = memchr(p, '\n', (size_t)(end - p));
        size_t n = line ? (size_t)(line - p) : (size_t)(end - p);
        json_t *object = json_loadb(p, n, 0, NULL);

        if (*json_text(object, "error"))
            r = image_fail_pull(task, image, json_text(object, "error"), advice, errors);
        json_decref(object);
        p += n + 1;
    }
    return r;
}

static bool image_has_registry(const char *name)
{
    const char *slash = strchr(name, '/');

    return slash &&
           (name + strcspn(name, ".:") < slash || text_skip_prefix(name, "localhost/"));
}

static bool task_skips_verification(const struct nomad_task *task)
{
    const struct config *config = task->config;

    return config->auth && !config->auth->tls_verify;
}

/* Sends one request for a pull. `anonymous_advice` is NULL, or the reason why the pull
 * must not use the logins of the node. */
static int image_send_pull(struct nomad_task *task, const char *image,
                           const struct auth *auth, const char *anonymous_advice,
                           char *errors)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    struct nomad_http_request rq = { .method = "POST",
                                     .timeout = config->image_pull_timeout,
                                     .poll = engine_poll_task,
                                     .ref = task };
    struct nomad_http_response rs = { 0 };
    const char *key = "X-Registry-Auth", *value;
    char *text = NULL, *coded = NULL;
    json_t *object = auth && *auth->username
                         ? json_pack("{s:s,s:s}", "username", auth->username, "password",
                                     auth->password)
                         : NULL;
    /* Podman does not report whether it has used a login, so other pulls are private. */
    bool is_anonymous = !object && anonymous_advice;
    const char *verification = "&tlsVerify=true";
    const char *advice = is_anonymous ? anonymous_advice : "";
    int private_pull = -1, r = 0;

    /* Without the parameter, the operator's registries.conf decides. A mirror gets the
     * logins of the node even if the request has a user name. */
    if (task_skips_verification(task)) {
        verification = "&tlsVerify=false";
        if (settings->hardened &&
            (!(object || is_anonymous) || image_may_have_mirror(task, image))) {
            verification = "";
            advice = tls_advice;
        }
    }
    /* A user name replaces all logins of the node, and without a password Podman requests
     * an anonymous token. With "{}", it would still read those in its home folder. */
    if (is_anonymous && !(object = json_pack("{s:s}", "username", "anonymous")))
        abort();
    if (object) {
        text = json_dumps(object, JSON_COMPACT);
        value = coded = text_to_base64url(text);
        rq.headers = (nomad_map){ 1, &key, &value };
    }
    if (!is_anonymous && settings->hardened)
        r = private_pull_begin(task, image, &private_pull);
    if (r == 0)
        r = engine_request_raw(task, task->instance, &rq, &rs,
                               "/images/pull?reference=%s%-s", image, verification);
    if (r == -ETIMEDOUT)
        r = nomad_fail(task, -EAGAIN,
                       "Failed to pull `%s`: it took longer than image_pull_timeout",
                       image);
    else if (r == 0)
        r = image_check_pull(task, image, &rs, advice, errors);
    if (r == 0 && settings->hardened)
        r = image_record_pull(task, image);
    private_pull_end(task, private_pull, r);
    task->host->http_free(&rs);
    json_decref(object);
    free(text);
    free(coded);
    return r;
}

/* Pulls an image. On a hardened node, a job cannot turn off the verification of a
 * registry that gets the logins of the node. */
static int image_pull(struct nomad_task *task, const char *image, const struct auth *auth)
{
    const struct settings *settings = task->instance->config;
    char errors[PULL_ERRORS_MAX] = "";
    int code;

    if (!settings->hardened || (auth && *auth->username))
        return image_send_pull(task, image, auth, settings->hardened ? "" : NULL, errors);
    if (!node_identity_is_allowed(&settings->namespaces, task->ns))
        return image_send_pull(task, image, NULL, login_advice, errors);
    code = image_send_pull(task, image, NULL, NULL, errors);
    if (code == -EIO && task_skips_verification(task))
        code = image_send_pull(task, image, NULL, tls_advice, errors);
    return code;
}

/* Returns true if Podman would read the start of the name as a transport. */
static bool image_has_transport(const char *name)
{
    static const char *const transports[] = {
        "containers-storage:",
        "dir:",
        "docker://",
        "docker-archive:",
        "docker-daemon:",
        "oci:",
        "oci-archive:",
        "ostree:",
        "sif:",
        "tarball:",
    };

    for (size_t i = 0; i < sizeof transports / sizeof *transports; i++)
        if (text_skip_prefix(name, transports[i]))
            return true;
    return false;
}

/* Returns the complete name of an image on the node, which the caller frees, or NULL.
 * Podman would also match "app:1" with "example.com/app:1", which any other job can have
 * pulled. */
static char *image_find_complete_name(struct nomad_task *task, const char *name)
{
    static const char *const prefixes[] = { "localhost/", "docker.io/",
                                            "docker.io/library/" };

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++) {
        char *complete;

        if (asprintf(&complete, "%s%s", prefixes[i], name) < 0)
            abort();
        if (image_is_usable(task, complete))
            return complete;
        free(complete);
    }
    return NULL;
}

/* Pulls an image, unless the node has it and the job accepts this copy. */
static int image_pull_if_needed(struct nomad_task *task, const char *name)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    int code;

    if (!config->force_pull && image_is_usable(task, name))
        return 0;
    code = rights_check_pull(task, settings->hardened, &settings->allow_registries, name);
    /* Podman requests each URL that a manifest names, and has no setting against it. */
    if (code == 0 && rights_distrust_publisher(task, settings->hardened,
                                               &settings->allow_registries, name))
        code = rights_refuse_publisher(task, "Podman", name);
    if (code < 0)
        return code;
    task->host->driver->event(task, "Pulling image");
    code = image_pull(task, name, config->auth);
    if (code < 0 && config->auth && config->auth_soft_fail)
        code = image_pull(task, name, NULL);
    return code;
}

/* Finds an image without a registry among those of localhost and docker.io. */
static int image_get_by_short_name(struct nomad_task *task, const char *name, char **ret)
{
    const struct config *config = task->config;
    int code;

    *ret = config->force_pull ? NULL : image_find_complete_name(task, name);
    if (*ret)
        return 0;
    if (asprintf(ret, "docker.io/%s%s", strchr(name, '/') ? "" : "library/", name) < 0)
        abort();
    code = image_pull_if_needed(task, *ret);
    if (code < 0) {
        free(*ret);
        *ret = NULL;
    }
    return code;
}

int image_get(struct nomad_task *task, char **ret)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    const char *name = text_skip_prefix(config->image, "docker://"),
               *file = text_skip_prefix(config->image, "docker-archive:");
    int r;

    *ret = NULL;
    file = file ? file : text_skip_prefix(config->image, "oci-archive:");
    if (file)
        return image_load_archive(task, file, ret);
    name = name ? name : config->image;
    if (image_has_transport(name))
        return nomad_fail(task, -EINVAL,
                          "the transport of the image \"%s\" is not supported: write "
                          "docker://, docker-archive: or oci-archive:",
                          config->image);
    if (settings->hardened && !image_has_registry(name))
        return image_get_by_short_name(task, name, ret);
    r = image_pull_if_needed(task, name);
    if (r == 0 && !(*ret = strdup(name)))
        abort();
    return r;
}

static int capabilities_validate(struct nomad_task *task, const char *option,
                                 const nomad_strings *names)
{
    const struct config *config = task->config;

    /* Podman ignores the names for a privileged container. */
    if (config->privileged || capability_list_is_outdated())
        return 0;
    for (uint32_t i = 0; i < names->n; i++)
        if (!option_is_unknown(names->v[i]) && !capability_exists(names->v[i]))
            return nomad_fail(task, -EINVAL,
                              "%s: Linux has no capability \"%s\"; write a name from "
                              "capabilities(7)",
                              option, names->v[i]);
    return 0;
}

/* Fails if Podman or the start would reject the request for the container. */
static int body_validate(struct nomad_task *task, const json_t *request)
{
    json_t *targets = json_object(), *item;
    int code = 0;
    size_t i;

    json_array_foreach (json_object_get(request, "mounts"), i, item) {
        const char *target = json_text(item, "destination");

        if (code == 0)
            code = targets_add(task, targets, json_text(item, "type"), target,
                               strlen(target));
    }
    json_array_foreach (json_object_get(request, "hostadd"), i, item)
        if (code == 0 && !strchr(json_string_value(item), ':'))
            code = nomad_fail(task, -EINVAL,
                              "extra_hosts: \"%s\" is invalid; write \"name:10.0.0.1\"",
                              json_string_value(item));
    if (code == 0)
        code = dev_mount_check(task, targets);
    json_decref(targets);
    return code;
}

int request_check_image(struct nomad_task *task, json_t *request)
{
    const struct engine_rights rights = task_get_rights(task, task->config);
    int code = images_are_confined(task) ? request_confine_image(task, request) : 0;

    if (code < 0)
        return code;
    return image_check_devices(task, &rights, json_text(request, "image"));
}

static int image_probe(struct nomad_task *task, const char *image)
{
    json_t *request = container_json(task, image);
    int code = request ? request_check_process(task, request, image) : -EINVAL;

    json_decref(request);
    return code;
}

static int task_prefetch(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    json_t *request = container_json(task, config->image);
    char *name = NULL;
    int r = request ? body_validate(task, request) : -EINVAL;

    if (r == 0)
        r = container_check_name(task);
    if (r == 0)
        r = capabilities_validate(task, "cap_add", &config->cap_add);
    if (r == 0)
        r = capabilities_validate(task, "cap_drop", &config->cap_drop);
    if (r == 0 && images_are_confined(task))
        r = request_check_confinement(task, request);
    if (r == 0)
        r = request_check_limits(task, request);
    /* An earlier task can provide a device or a profile, so the client repeats a failure
     * of the options as a download. */
    r = r < 0 ? -EINVAL : request_check_options(task, request);
    json_decref(request);
    if (r < 0 || option_is_unknown(config->image))
        return r;
    if (text_skip_prefix(config->image, "docker-archive:") ||
        text_skip_prefix(config->image, "oci-archive:")) {
        r = rights_check_archive(task, settings->hardened, &settings->archive_namespaces);
        return r < 0 ? -EINVAL : 0; /* the archive is not downloaded yet */
    }
    r = image_get(task, &name);
    if (r == 0) {
        request = json_pack("{s:s}", "image", name);
        r = request_check_image(task, request);
        if (r == 0 && images_are_confined(task))
            r = request_check_annotations(task, request);
        if (r == -EPERM)
            r = -EINVAL; /* The client repeats other failures as downloads. */
        if (r == 0)
            r = image_probe(task, json_text(request, "image"));
        json_decref(request);
    }
    free(name);
    return r;
}

int image_prefetch(struct nomad_task *task)
{
    int code = task_check_engine(task);

    if (code < 0) /* The client repeats other failures than -EINVAL as downloads. */
        return code == -EPERM ? -EINVAL : code;
    return task_prefetch(task);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Manages Docker images: checks which ones exist, pulls them with registry credentials,
 * and tracks their use by tasks.
 *
 * References follow Docker's rules (distribution/reference): the part before the first
 * "/" is a registry if it contains ".", ":" or a capital letter, or is "localhost";
 * without tag and digest, the tag is ":latest". A pull fails if there was no progress for
 * pull_activity_timeout, or if it takes longer than image_pull_timeout. */
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/cloud/node_identity.h"
#include "common/engine/image_devices.h"
#include "common/engine/rights.h"
#include "common/engine/private_images.h"
#include "docker.h"

#define ID_MAX 96
#define CONFIG_MAX (1 << 20)
#define HELPER_POLL_NS 20000000 /* waitpid() has no timeout */

struct docker_image {
    struct docker_image *next;
    char id[ID_MAX];
    int users;
    int64_t unused_since; /* monotonic seconds; 0: in use */
};
struct docker_images {
    pthread_mutex_t lock;
    struct docker_image *list;
};

static int64_t mono_s(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec;
}

struct docker_images *images_new(void)
{
    struct docker_images *im = calloc(1, sizeof *im);

    if (!im)
        abort();
    pthread_mutex_init(&im->lock, NULL);
    return im;
}

void images_free(struct docker_images *im)
{
    for (struct docker_image *image = im->list, *next; image; image = next) {
        next = image->next;
        free(image);
    }
    pthread_mutex_destroy(&im->lock);
    free(im);
}

static struct docker_image *image_find(struct docker_images *im, const char *id)
{
    struct docker_image *image = im->list;

    while (image && strcmp(image->id, id))
        image = image->next;
    return image;
}

void image_use(struct nomad_instance *in, const char *id)
{
    struct docker_images *im = plugin_of(in)->images;
    struct docker_image *image;

    pthread_mutex_lock(&im->lock);
    image = image_find(im, id);
    if (!image) {
        image = calloc(1, sizeof *image);
        if (!image)
            abort();
        snprintf(image->id, sizeof image->id, "%s", id);
        image->next = im->list;
        im->list = image;
    }
    image->users++;
    image->unused_since = 0;
    pthread_mutex_unlock(&im->lock);
}

void image_release(struct nomad_instance *in, const char *id)
{
    struct docker_images *im = plugin_of(in)->images;
    struct docker_image *image;

    pthread_mutex_lock(&im->lock);
    image = image_find(im, id);
    if (image && image->users > 0 && --image->users == 0)
        image->unused_since = mono_s();
    pthread_mutex_unlock(&im->lock);
}

/* Returns the path of the file that lets a hardened driver remove an image. The caller
 * frees it. Images of the operator have no such file: the node may have the only copy. */
static char *image_format_mark_path(const struct nomad_instance *instance, const char *id)
{
    return text_url_format("%-s/removable-%s", instance->data_dir, id);
}

/* Marks an image that the task has just pulled or loaded. */
static int image_mark_removable(struct nomad_task *task, const char *name,
                                const char *old_id)
{
    struct http_answer image;
    int code = image_describe(task, name, &image);

    /* An image that the name already had can belong to the operator. */
    if (code == 0 && !image_has_several_repositories(image.json) &&
        (!old_id || strcmp(old_id, json_text(image.json, "Id")) != 0)) {
        char *mark = image_format_mark_path(task->instance, json_text(image.json, "Id"));
        int file = open(mark, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

        if (file < 0)
            nomad_warn(task, "cannot write '%s': %s", mark, strerror(errno));
        else
            close(file);
        free(mark);
    }
    answer_done(&image);
    return code;
}

/* Returns the path of the file with the names under which the driver has pulled an image,
 * as the keys of a JSON object. The caller frees the path. */
static char *image_format_names_path(const struct nomad_instance *instance,
                                     const char *id)
{
    return text_url_format("%-s/names-%s", instance->data_dir, id);
}

/* Returns a name as the Engine lists it: without the default registry. */
static const char *image_shorten_name(const char *name)
{
    static const char *const prefixes[] = { "index.docker.io/", "docker.io/", "library/",
                                            NULL };

    for (const char *const *prefix = prefixes; *prefix; prefix++)
        if (!strncmp(name, *prefix, strlen(*prefix)))
            name += strlen(*prefix);
    return name;
}

static void image_record_name(struct nomad_task *task, const char *id, const char *name)
{
    struct docker_images *images = plugin_of(task->instance)->images;
    char *path = image_format_names_path(task->instance, id);
    json_t *names;

    pthread_mutex_lock(&images->lock);
    names = json_load_file(path, 0, NULL);
    names = names ? names : json_object();
    json_object_set_new(names, image_shorten_name(name), json_true());
    if (json_dump_file(names, path, 0) < 0)
        nomad_warn(task, "cannot write '%s': %s", path, strerror(errno));
    pthread_mutex_unlock(&images->lock);
    json_decref(names);
    free(path);
}

/* Returns true if the driver has pulled each tag of the image, and no container has the
 * image. Other tags and stopped containers can belong to the operator. */
static bool image_is_only_of_driver(struct nomad_instance *instance, const char *id,
                                    const char *names_path)
{
    json_t *names = json_load_file(names_path, 0, NULL), *tag;
    char *filters = text_url_format("{\"ancestor\":[\"%-s\"]}", id);
    struct http_answer image = { 0 }, containers = { 0 };
    bool is_own = names &&
                  engine_request(instance, instance, "GET", NULL, &containers,
                                 "/containers/json?all=1&filters=%s", filters) == 0 &&
                  json_is_array(containers.json) && !json_array_size(containers.json) &&
                  engine_request(instance, instance, "GET", NULL, &image,
                                 "/images/%s/json", id) == 0 &&
                  image.status < 300;
    size_t i;

    json_array_foreach (json_object_get(image.json, "RepoTags"), i, tag)
        is_own = is_own && json_is_string(tag) &&
                 json_object_get(names, image_shorten_name(json_string_value(tag)));
    answer_done(&image);
    answer_done(&containers);
    json_decref(names);
    free(filters);
    return is_own;
}

static void image_remove(struct nomad_instance *instance, const char *id)
{
    const struct settings *settings = instance->config;
    char *mark = image_format_mark_path(instance, id);
    char *names_path = image_format_names_path(instance, id);
    struct http_answer answer = { 0 };

    /* The Engine removes an image with several tags only by force. 409: the image is
     * still needed; 404: it does not exist any more. */
    if ((!settings->hardened || access(mark, F_OK) == 0) &&
        engine_request(instance, instance, "DELETE", NULL, &answer, "/images/%s%-s", id,
                       image_is_only_of_driver(instance, id, names_path) ? "?force=1"
                                                                         : "") == 0 &&
        answer.status < 300) {
        nomad_info(instance, "image %s is no longer used and was removed", id);
        unlink(mark);
        unlink(names_path);
        image_forget_devices(instance, id);
    }
    answer_done(&answer);
    free(names_path);
    free(mark);
}

void images_collect(struct nomad_instance *in)
{
    const struct settings *settings = in->config;
    struct docker_images *im = plugin_of(in)->images;
    int64_t delay = image_delay_ns(settings);
    struct docker_image *due = NULL, **p;

    if (delay < 0)
        return;
    pthread_mutex_lock(&im->lock);
    for (p = &im->list; *p;) {
        struct docker_image *image = *p;

        if (image->users || mono_s() - image->unused_since < delay / 1000000000) {
            p = &image->next;
            continue;
        }
        *p = image->next;
        image->next = due;
        due = image;
    }
    pthread_mutex_unlock(&im->lock);
    while (due) {
        struct docker_image *image = due;

        due = image->next;
        image_remove(in, image->id);
        free(image);
    }
}

/* ---- references -------------------------------------------------------------------- */
struct docker_reference {
    char repo[512], tag[256]; /* tag: the tag, or a digest including "sha256:" */
    char name[512 + 256 + 2]; /* repo with tag or digest */
    char registry[512];       /* "": Docker Hub */
};

static int reference_parse(const char *image, struct docker_reference *reference)
{
    const char *name = strncmp(image, "https://", 8) ? image : image + 8;
    const char *slash = strchr(name, '/'), *at = strchr(name, '@');
    const char *colon = strrchr(name, ':');
    size_t n = strlen(name);
    char *registry;

    memset(reference, 0, sizeof *reference);
    if (n >= sizeof reference->repo || !n)
        return -EINVAL;
    if (at) {
        snprintf(reference->tag, sizeof reference->tag, "%s", at + 1);
        n = (size_t)(at - name);
    } else if (colon && (!slash || colon > strrchr(name, '/'))) {
        snprintf(reference->tag, sizeof reference->tag, "%s", colon + 1);
        n = (size_t)(colon - name);
    } else {
        strcpy(reference->tag, "latest");
    }
    snprintf(reference->repo, sizeof reference->repo, "%.*s", (int)n, name);
    snprintf(reference->name, sizeof reference->name, "%s%c%s", reference->repo,
             strchr(reference->tag, ':') ? '@' : ':', reference->tag);
    /* Passwords must go to the registry that rights_check_pull() checks. */
    registry = image_copy_registry(reference->repo);
    if (registry)
        snprintf(reference->registry, sizeof reference->registry, "%s", registry);
    free(registry);
    if (!strcmp(reference->registry, "docker.io") ||
        !strcmp(reference->registry, "index.docker.io"))
        *reference->registry = '\0';
    return 0;
}

/* ---- passwords --------------------------------------------------------------------- */
static json_t *auth_json(const char *user, const char *password, const char *server)
{
    return json_pack("{s:s,s:s,s:s}", "username", user, "password", password,
                     "serveraddress", server);
}

/* Returns the registry's entry of a docker config.json. */
static json_t *credentials_from_file(const char *path, const char *registry)
{
    static const char *const hub[] = { "https://index.docker.io/v1/", "index.docker.io",
                                       "docker.io" };
    json_t *file = json_load_file(path, 0, NULL), *auths = json_object_get(file, "auths");
    json_t *entry = NULL, *ret = NULL;
    char *plain = NULL, url[300], *colon;
    size_t n = 0;

    for (size_t i = 0; !*registry && !entry && i < 3; i++)
        entry = json_object_get(auths, hub[i]);
    if (*registry) {
        snprintf(url, sizeof url, "https://%s", registry);
        entry = json_object_get(auths, registry);
        if (!entry)
            entry = json_object_get(auths, url);
    }
    if (*json_text(entry, "username"))
        ret = auth_json(json_text(entry, "username"), json_text(entry, "password"),
                        registry);
    else if (*json_text(entry, "identitytoken"))
        ret = json_pack("{s:s,s:s}", "identitytoken", json_text(entry, "identitytoken"),
                        "serveraddress", registry);
    else if (*json_text(entry, "auth") &&
             (plain = text_unbase64(json_text(entry, "auth"), &n)) &&
             (colon = strchr(plain, ':'))) {
        *colon = '\0';
        ret = auth_json(plain, colon + 1, registry);
    }
    free(plain);
    json_decref(file);
    return ret;
}

static nomad_duration pull_get_timeout(const struct nomad_task *task,
                                       const struct config *config)
{
    const struct settings *settings = task->instance->config;

    return config->image_pull_timeout.ns > 0 ? config->image_pull_timeout
                                             : settings->image_pull_timeout;
}

/* Returns true if the helper succeeds. Kills its process group at the timeout or if the
 * task stops. */
static bool credentials_wait_for_helper(struct nomad_task *task, pid_t pid,
                                        nomad_duration timeout)
{
    int status = -1;

    for (int64_t waited_ns = 0; waitpid(pid, &status, WNOHANG) == 0;
         waited_ns += HELPER_POLL_NS) {
        if ((timeout.ns > 0 && waited_ns >= timeout.ns) || engine_poll_task(task)) {
            kill(-pid, SIGKILL);
            waitpid(pid, NULL, 0);
            task->host->driver->event(task, "The credential helper did not finish");
            return false;
        }
        nanosleep(&(struct timespec){ 0, HELPER_POLL_NS }, NULL);
    }
    return status == 0;
}

/* Runs docker-credential-<helper>, which reads the registry from stdin and writes JSON.
 * Both are files, because a child process of the helper could keep a pipe open. */
static json_t *credentials_from_helper(struct nomad_task *task, const char *helper,
                                       const char *registry, nomad_duration timeout)
{
    char program[256], text[65536];
    char *argv[] = { program, "get", NULL };
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    const char *server = *registry ? registry : "https://index.docker.io/v1/";
    int input = memfd_create("registry", MFD_CLOEXEC);
    int output = memfd_create("credentials", MFD_CLOEXEC);
    ssize_t size = 0;
    pid_t pid;
    json_t *object, *ret = NULL;

    snprintf(program, sizeof program, "docker-credential-%s", helper);
    posix_spawn_file_actions_init(&actions);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP);
    if (input >= 0 && output >= 0 && pwrite(input, server, strlen(server), 0) > 0 &&
        posix_spawn_file_actions_adddup2(&actions, input, STDIN_FILENO) == 0 &&
        posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO) == 0 &&
        posix_spawnp(&pid, program, &actions, &attributes, argv, environ) == 0 &&
        credentials_wait_for_helper(task, pid, timeout))
        size = pread(output, text, sizeof text, 0);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    if (input >= 0)
        close(input);
    if (output >= 0)
        close(output);
    object = size > 0 ? json_loadb(text, (size_t)size, 0, NULL) : NULL;
    if (*json_text(object, "Username"))
        ret = auth_json(json_text(object, "Username"), json_text(object, "Secret"),
                        registry);
    json_decref(object);
    return ret;
}

/* Returns true if the settings have registry passwords that the task must not use. */
static bool passwords_are_withheld(const struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;

    return settings->hardened && settings->auth &&
           (*settings->auth->config || *settings->auth->helper) &&
           !node_identity_is_allowed(&settings->namespaces, task->ns);
}

/* Returns the text that follows the error of a pull. */
static const char *pull_get_advice(const struct nomad_task *task, bool has_login)
{
    if (has_login || !passwords_are_withheld(task))
        return "";
    return "; to use the registry passwords of the node, add the job's namespace to "
           "namespaces of the agent's plugin \"docker\"";
}

/* Reports the errno of a failed access to the file of auth { config }. */
static int credentials_fail_unreadable(struct nomad_task *task,
                                       const struct docker_reference *reference)
{
    const struct settings *settings = task->instance->config;

    return nomad_fail(task, -EACCES,
                      "Failed to find docker auth for repo \"%s\": cannot read '%s': %s; "
                      "the agent's user must be able to read this file",
                      reference->repo, settings->auth->config, strerror(errno));
}

/* Stores in *ret the value of the header X-Registry-Auth for a pull, or NULL. The task's
 * own auth block has priority. */
static int registry_auth(struct nomad_task *task, const struct config *config,
                         const struct docker_reference *reference, char **ret)
{
    const struct settings *settings = task->instance->config;
    json_t *object = NULL;
    char *text;

    *ret = NULL;
    if (config->auth && *config->auth->username) {
        object = auth_json(config->auth->username, config->auth->password,
                           *config->auth->server_address ? config->auth->server_address
                                                         : reference->registry);
        json_object_set_new(object, "email", json_string(config->auth->email));
    }
    if (!object && passwords_are_withheld(task))
        return 0;
    if (!object && settings->auth && *settings->auth->config)
        object = credentials_from_file(settings->auth->config, reference->registry);
    if (!object && settings->auth && *settings->auth->helper)
        object =
            credentials_from_helper(task, settings->auth->helper, reference->registry,
                                    pull_get_timeout(task, config));
    if (!object && settings->auth && *settings->auth->config &&
        access(settings->auth->config, R_OK) < 0 && !config->auth_soft_fail)
        return credentials_fail_unreadable(task, reference);
    if (!object)
        return 0;
    text = json_dumps(object, JSON_COMPACT);
    *ret = text_to_base64url(text);
    free(text);
    json_decref(object);
    return 0;
}

/* ---- pulling ----------------------------------------------------------------------- */
struct docker_pull {
    struct nomad_task *task;
    char line[65536], error[1024];
    size_t n;
    int64_t event_at; /* time of the last task event about the progress */
};

static void pull_line(struct docker_pull *pull)
{
    json_t *object = json_loadb(pull->line, pull->n, 0, NULL);
    const char *error = json_text(object, "error"), *status = json_text(object, "status");

    if (*error)
        snprintf(pull->error, sizeof pull->error, "%s", error);
    else if (*status && mono_s() - pull->event_at >= 120) {
        char text[512];

        pull->event_at = mono_s();
        snprintf(text, sizeof text, "Docker image pull progress: %s %s", status,
                 json_text(object, "progress"));
        pull->task->host->driver->event(pull->task, text);
    }
    json_decref(object);
}

static int pull_poll(void *ref)
{
    const struct docker_pull *pull = ref;

    return engine_poll_task(pull->task);
}

static int pull_data(void *ref, const void *bytes, size_t size)
{
    struct docker_pull *pull = ref;
    const char *b = bytes;

    for (size_t i = 0; i < size; i++) {
        if (b[i] == '\n') {
            pull_line(pull);
            pull->n = 0;
        } else if (pull->n < sizeof pull->line) {
            pull->line[pull->n++] = b[i];
        }
    }
    return 0;
}

/* Returns true if the engine's message says that the registry could not be reached. All
 * other failures are responses of the registry: wrong credentials, no such image, too
 * many requests. */
static bool registry_is_unreachable(const char *message)
{
    static const char *const texts[] = {
        "dial tcp",
        "dial unix",
        "no such host",
        "i/o timeout",
        "TLS handshake timeout",
        "connection refused",
        "connection reset by peer",
        "network is unreachable",
        "no route to host",
        "context deadline exceeded",
        "Client.Timeout exceeded",
        "request canceled while waiting for connection",
        "server misbehaving",
        "unexpected EOF",
        "502 Bad Gateway",
        "503 Service Unavailable",
        "504 Gateway Timeout",
    };
    static const char *const refusals[] = { "unauthorized", "denied", "forbidden",
                                            "authentication required" };

    for (size_t i = 0; i < sizeof refusals / sizeof *refusals; i++)
        if (strcasestr(message, refusals[i]))
            return false;
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        if (strstr(message, texts[i]))
            return true;
    return false;
}

/* Fails if the engine uses the image store of containerd, which requests each URL that a
 * manifest names. The operator can change the store while the driver runs. */
static int pull_check_image_store(struct nomad_task *task, const char *name)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer, "/info");
    const json_t *pair;
    size_t i;

    if (code == 0 && answer.status >= 300)
        code = nomad_fail(task, -EAGAIN, "cannot inspect the Docker Engine: %s",
                          answer.message);
    json_array_foreach (json_object_get(answer.json, "DriverStatus"), i, pair) {
        const char *value = json_string_value(json_array_get(pair, 1));

        if (value && strstr(value, "io.containerd.snapshotter."))
            code = rights_refuse_publisher(task, "containerd", name);
    }
    answer_done(&answer);
    return code;
}

/* Without allow_registries, the operator's login to a registry also allows it. */
static int pull_check_registry(struct nomad_task *task,
                               const struct docker_reference *reference)
{
    const struct settings *settings = task->instance->config;
    nomad_strings allowed = settings->allow_registries;
    const char *registry = reference->registry;
    int code;

    if (!allowed.v && *registry && settings->auth && *settings->auth->config) {
        json_t *login = credentials_from_file(settings->auth->config, registry);

        if (login)
            allowed = (nomad_strings){ 1, &registry };
        json_decref(login);
    }
    code = rights_check_pull(task, settings->hardened, &allowed, reference->repo);
    if (code < 0 && !allowed.v && settings->auth && *settings->auth->config &&
        access(settings->auth->config, R_OK) < 0)
        return credentials_fail_unreadable(task, reference);
    if (code == 0 &&
        rights_distrust_publisher(task, settings->hardened, &allowed, reference->repo))
        code = pull_check_image_store(task, reference->repo);
    return code;
}

/* An unhealthy driver still restarts the tasks that the node already has. */
static int pull_check_engine(struct nomad_task *task)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer, "/version");
    const char *refusal = engine_get_refusal(task->instance, answer.json);

    if (code == 0 && answer.status >= 300)
        code = nomad_fail(task, -EAGAIN, "cannot read the version of the engine: %s",
                          answer.message);
    answer_done(&answer);
    return refusal ? nomad_fail(task, -EPERM, "%s", refusal) : code;
}

/* No task can use the image, and it would block its name. */
static void image_remove_refused(struct nomad_task *task, const char *name)
{
    struct http_answer answer;

    (void)engine_request(task, task->instance, "DELETE", NULL, &answer, "/images/%s",
                         name);
    answer_done(&answer);
}

static int image_inspect(struct nomad_task *task, const char *image, char **ret_id)
{
    struct http_answer answer;
    int r = engine_inspect_image(task, image, &answer);

    if (r < 0)
        return r;
    *ret_id = answer.status < 300 && *json_text(answer.json, "Id")
                  ? strdup(json_text(answer.json, "Id"))
                  : NULL;
    answer_done(&answer);
    return 0;
}

/* Judges the result of a request that the engine has passed to a registry. `code` is the
 * result of the request, and `error` is the one in its stream of progress, or "". */
static int pull_check_answer(struct nomad_task *task, int code,
                             const struct nomad_http_response *response,
                             const char *error, bool has_login, bool *ret_away)
{
    const struct config *config = task->config;
    char message[1024];

    if (code == -ETIMEDOUT) {
        *ret_away = true;
        return nomad_fail(
            task, -EAGAIN,
            "Failed to pull `%s`: the registry sent nothing for too long, or "
            "it took longer than image_pull_timeout",
            config->image);
    }
    if (code < 0 || (response->status < 300 && !*error))
        return code;
    if (response->status >= 300) {
        engine_read_error(response->body, response->body_n, message, sizeof message);
        error = message;
    }
    *ret_away = (response->status < 300 || response->status >= 500) &&
                registry_is_unreachable(error);
    code = *ret_away ? -EAGAIN : -EIO; /* For -EAGAIN, the restart policy applies. */
    return nomad_fail(task, response->status == 404 ? -ENOENT : code,
                      "Failed to pull `%s`: %s%s%s", config->image,
                      engine_explain_error(error), error,
                      pull_get_advice(task, has_login));
}

/* Asks the registry for the manifest of an image with a digest. The engine answers a pull
 * by digest from its cache, so that pull proves no access. `request` is that of the pull.
 */
static int pull_check_access(struct nomad_task *task,
                             const struct docker_reference *reference,
                             struct nomad_http_request request, bool *ret_away)
{
    struct nomad_http_response response = { 0 };
    int code;

    request.method = "GET";
    request.write = NULL;
    request.body_on_ok = false;
    code = engine_request_raw(task, task->instance, &request, &response,
                              "/distribution/%s/json", reference->name);
    /* An engine that imitates Docker lacks this route, and reports that without JSON. */
    if (code < 0 || response.status != 404 ||
        (response.body_n && *(const char *)response.body == '{'))
        code =
            pull_check_answer(task, code, &response, "", request.headers.n > 0, ret_away);
    task->host->http_free(&response);
    return code;
}

/* `auth` is the login for the registry, or NULL. */
static int pull_run(struct nomad_task *task, const struct docker_reference *reference,
                    const char *auth, bool *ret_away)
{
    const struct settings *settings = task->instance->config;
    const char *key = "X-Registry-Auth";
    struct docker_pull pull = { .task = task, .event_at = mono_s() };
    struct nomad_http_request request = { .method = "POST",
                                          .headers = { auth != NULL, &key, &auth },
                                          .write = pull_data,
                                          .poll = pull_poll,
                                          .body_on_ok = true,
                                          .ref = &pull,
                                          .timeout = pull_get_timeout(task, task->config),
                                          .idle_timeout =
                                              settings->pull_activity_timeout };
    struct nomad_http_response response = { 0 };
    int code = 0;

    task->host->driver->event(task, "Downloading image");
    if (settings->hardened && strchr(reference->tag, ':'))
        code = pull_check_access(task, reference, request, ret_away);
    if (code < 0)
        return code;
    code = engine_request_raw(task, task->instance, &request, &response,
                              "/images/create?fromImage=%s&tag=%s", reference->repo,
                              reference->tag);
    code = pull_check_answer(task, code, &response, pull.error, auth != NULL, ret_away);
    task->host->http_free(&response);
    return code;
}

/* Pulls the image. *ret_away is set if the registry could not be reached. */
static int image_pull(struct nomad_task *task, const struct config *config,
                      const struct docker_reference *reference, bool *ret_away)
{
    const struct settings *settings = task->instance->config;
    char *auth = NULL, *old_id = NULL;
    int private_pull = -1;
    int ret = pull_check_registry(task, reference);

    *ret_away = false;
    if (ret == 0 && settings->hardened)
        ret = pull_check_engine(task);
    if (ret == 0)
        ret = registry_auth(task, config, reference, &auth);
    if (auth && settings->hardened)
        ret = private_pull_begin(task, reference->name, &private_pull);
    if (ret == 0 && settings->hardened) /* The pull can replace an unusable image. */
        (void)image_inspect(task, reference->name, &old_id);
    if (ret == 0)
        ret = pull_run(task, reference, auth, ret_away);
    if (ret == 0 && settings->hardened) {
        ret = image_record_pull(task, reference->name);
        if (ret == -EFBIG)
            image_remove_refused(task, reference->name);
    }
    private_pull_end(task, private_pull, ret);
    if (ret == 0 && settings->hardened)
        ret = image_mark_removable(task, reference->name, old_id);
    free(old_id);
    free(auth);
    return ret;
}

/* Loads an archive from the task's folder, as `docker save` writes it. */
static int image_load_archive(struct nomad_task *task, const struct config *config)
{
    char path[PATH_MAX];

    if (*config->load == '/' || strstr(config->load, ".."))
        return nomad_fail(task, -EINVAL,
                          "load '%s' must be a path below the task's folder",
                          config->load);
    snprintf(path, sizeof path, "local/%s", config->load);
    return engine_load_image(task, path, NULL);
}

int image_get(struct nomad_task *task, const struct config *config, char **ret_id)
{
    const struct settings *settings = task->instance->config;
    struct docker_reference ref;
    const char *name = ref.name, *slash;
    bool latest, away = false, loaded = false, is_downloaded = false;
    int r, pulled = 0;

    *ret_id = NULL;
    if (reference_parse(config->image, &ref) < 0)
        return nomad_fail(task, -EINVAL, "image name required for docker driver");
    if (!*ref.tag) /* The Engine would pull all tags of the repository. */
        return nomad_fail(task, -EINVAL,
                          "the image \"%s\" has an empty tag; write registry/name:tag",
                          config->image);
    if (strchr(ref.tag, '/')) /* Requests have the name in their path. */
        return nomad_fail(task, -EINVAL,
                          "the digest of the image \"%s\" is not valid; write "
                          "registry/name@sha256:DIGEST",
                          config->image);
    slash = strrchr(ref.repo, '/');
    /* The Engine would pull the image under another name than the recorded one. */
    if (!strchr(ref.tag, ':') && strchr(slash ? slash : ref.repo, ':'))
        return nomad_fail(task, -EINVAL,
                          "the image \"%s\" has two tags; write registry/name:tag",
                          config->image);
    latest = !strcmp(ref.tag, "latest");
    if (*config->load) {
        r = rights_check_archive(task, settings->hardened, &settings->archive_namespaces);
        if (r == 0)
            r = image_inspect(task, name, ret_id);
        if (r == 0 && (!*ret_id || config->force_pull || latest)) {
            char *old_id = *ret_id;

            *ret_id = NULL;
            r = image_load_archive(task, config);
            if (r == 0)
                r = image_inspect(task, name, ret_id);
            /* An image that the name already had can belong to the operator. */
            loaded = *ret_id && (!old_id || strcmp(old_id, *ret_id));
            free(old_id);
        }
        if (r < 0)
            return r;
    } else if (config->force_pull ||
               (latest && image_can_be_pulled(settings->hardened, ref.repo))) {
        /* the tag can change: pull first */
        pulled = image_pull(task, config, &ref, &away);
        is_downloaded = pulled == 0;
        /* Another job may have pulled the node's copy of the image. If the registry has
         * refused access, this job must not use that copy. */
        if (pulled < 0 && (config->force_pull || !away))
            return pulled;
    }
    r = *ret_id ? 0 : image_inspect(task, name, ret_id);
    if (*ret_id && settings->hardened && image_is_withheld(task, *ret_id, name)) {
        free(*ret_id);
        *ret_id = NULL;
        /* An archive proves no access: the engine skips the layers that it has. */
        if (*config->load)
            return nomad_fail(task, -EPERM,
                              "the node's image \"%s\" is private: remove load, and pull "
                              "the image with an auth block",
                              config->image);
    }
    if (r == 0 && !*ret_id && pulled < 0)
        return pulled;
    if (pulled < 0) {
        nomad_warn(task,
                   "the registry of %s cannot be reached; the copy on this node is used",
                   name);
        task->host->driver->event(
            task, "The registry cannot be reached; the copy on this node is used");
    }
    if (r == 0 && !*ret_id && !*config->load) {
        r = image_pull(task, config, &ref, &away);
        is_downloaded = r == 0;
        if (r == 0)
            r = image_inspect(task, name, ret_id);
    }
    if (r == -EFBIG && is_downloaded)
        image_remove_refused(task, name);
    if (r == 0 && !*ret_id)
        return nomad_fail(task, -ENOENT, "Failed to find image '%s' on the engine",
                          config->image);
    if (r == 0 && loaded && settings->hardened)
        (void)image_mark_removable(task, *ret_id,
                                   NULL); /* an error only keeps the image */
    if (r == 0 && (is_downloaded || loaded) && image_delay_ns(settings) >= 0)
        image_record_name(task, *ret_id, name);
    if (r == 0)
        image_use(task->instance, *ret_id);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the Podman driver's functions, such as start, recover and stop, and the
 * connection to Podman's socket. */
#include "podman.h"

#include <time.h>
#include <unistd.h>

#include "common/engine/metadata.h"

#define API "/v4.0.0/libpod"
/* Maximum number of polls until Podman responds again, at two per second. Podman does not
 * announce that it has started. */
#define ENGINE_POLLS_MAX 120
/* Maximum number of polls until a container with a shared network runs, at five per
 * second. */
#define OWNER_POLLS_MAX 300
#define INFO_TIMEOUT_NS 60000000000
#define INFO_REFRESH_TIMEOUT_NS 15000000000 /* if INFO_FILE exists */
#define PING_TIMEOUT_NS 10000000000         /* the host ends the plugin after 30 s */
/* Interval at which a start that waits for another one checks if its task was stopped. */
#define LOCK_RETRY_NS 50000000
#define PORTS_MAX 64 /* that the driver reports to the host */

/* ---- the socket -------------------------------------------------------------------- */
struct plugin_state {
    _Atomic enum cgroup_manager cgroup_manager; /* from the last fingerprint */
    bool engine_responded;
    struct runtime_defects defects; /* from the last fingerprint, and only for it */
    /* For defects_read(): the number of its requests, the number of the last answered
     * one, and the result of that one. */
    _Atomic uint64_t check_count;
    uint64_t answered_check;
    struct runtime_defects checked;
};

/* Returns the path of the socket from "unix:///run/podman/podman.sock". Nomad's
 * documentation also uses "unix://run/...". */
static const char *podman_socket_path(const struct nomad_instance *in, char *buf,
                                      size_t size)
{
    static const char *const usual[] = { "/run/podman/podman.sock",
                                         "/run/podman/io.podman" };
    const struct settings *settings = in->config;
    const char *p = settings->socket_path;

    if (!*p)
        return access(usual[1], F_OK) == 0 && access(usual[0], F_OK) < 0 ? usual[1]
                                                                         : usual[0];
    if (!strncmp(p, "unix:", 5))
        p += 5;
    snprintf(buf, size, "/%s", p + strspn(p, "/"));
    return buf;
}

nomad_duration engine_get_timeout(const struct nomad_instance *in)
{
    const struct settings *settings = in->config;

    return settings->client_http_timeout.ns > 0 ? settings->client_http_timeout
                                                : (nomad_duration){ ENGINE_TIMEOUT_NS };
}

/* True if Podman did not respond to a request of this thread. */
static thread_local bool lost;

int engine_send(const void *ref, struct nomad_instance *in, struct nomad_http_request *rq,
                struct nomad_http_response *rs, const char *path)
{
    char socket[256], *url;
    int r;

    if (asprintf(&url, "http://podman" API "%s", path) < 0)
        abort();
    rq->url = url;
    rq->unix_socket = podman_socket_path(in, socket, sizeof socket);
    r = in->host->http(ref, rq, rs);
    lost = lost || engine_result_is_loss(r, path);
    free(url);
    return r;
}

/* Returns the saved description of Podman if Podman still answers, or NULL. */
static json_t *info_read_saved(struct nomad_instance *instance, const char *path)
{
    struct http_answer ping;
    bool responds =
        engine_request_limited(instance, instance, ENGINE_WITHIN("GET", PING_TIMEOUT_NS),
                               NULL, &ping, "/_ping") == 0 &&
        ping.status < 300;

    answer_done(&ping);
    if (!responds)
        return NULL;
    nomad_warn(instance, "Podman does not describe itself in time; a container may hang. "
                         "If this continues, restart podman.service");
    return json_load_file(path, 0, NULL);
}

/* Returns the description of Podman, which the caller frees, or NULL. *ret_code is the
 * result of the request. `ref` is the instance or a task, and the argument of `poll`.
 *
 * For this request, Podman waits for the lock of each container. If one of them hangs,
 * other tasks can still start, so the driver then uses an earlier response, also after
 * its own restart. */
static json_t *info_read(struct nomad_instance *instance, void *ref,
                         int (*poll)(void *ref), int *ret_code)
{
    struct nomad_http_request request = {
        .method = "GET", .timeout = { INFO_TIMEOUT_NS }, .poll = poll, .ref = ref
    };
    struct nomad_http_response response = { 0 };
    char path[PATH_MAX];
    json_t *info = NULL;

    snprintf(path, sizeof path, "%s/" INFO_FILE, instance->data_dir);
    if (access(path, F_OK) == 0)
        request.timeout.ns = INFO_REFRESH_TIMEOUT_NS;
    *ret_code = engine_request_raw(ref, instance, &request, &response, "/info");
    if (*ret_code == 0 && response.status < 300)
        info = json_loadb(response.body, response.body_n, 0, NULL);
    instance->host->http_free(&response);
    return *ret_code == -ETIMEDOUT ? info_read_saved(instance, path) : info;
}

bool image_may_have_mirror(struct nomad_task *task, const char *name)
{
    int code;
    json_auto_t *info = info_read(task->instance, task, engine_poll_task, &code);
    const char *prefix;
    json_t *entry;

    if (!info)
        return true;
    lost = false; /* Podman has answered at least a ping. */
    if (code < 0) /* The saved answer can be older than registries.conf. */
        return true;
    json_object_foreach (json_object_get(info, "registries"), prefix, entry) {
        const char *location = json_text(entry, "Location");
        const char *host = prefix + (*prefix == '*');

        if ((json_array_size(json_object_get(entry, "Mirrors")) ||
             (*location && strcmp(location, prefix) != 0)) &&
            memmem(name, strcspn(name, "/"), host, strcspn(host, "/")))
            return true;
    }
    return false;
}

/* Saves the first response, and each one with another control group manager or defect. */
static void info_save(struct nomad_instance *instance, const json_t *info,
                      const struct runtime_defects *defects)
{
    const struct plugin_state *plugin = instance->state;
    char path[PATH_MAX];

    if (cgroup_manager_parse(info) == plugin->cgroup_manager &&
        !strcmp(defects->text, plugin->defects.text))
        return;
    snprintf(path, sizeof path, "%s/" INFO_FILE, instance->data_dir);
    if (json_dump_file(info, path, JSON_COMPACT) < 0)
        nomad_warn(instance, "cannot write '%s': %s", path, strerror(errno));
}

/* Reads the defects with a request that begins after this call. The request is slow, so
 * tasks that start together share one. */
static int defects_read(struct nomad_task *task, struct runtime_defects *ret)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    const struct timespec pause = { 0, LOCK_RETRY_NS };
    const struct settings *settings = task->instance->config;
    struct plugin_state *plugin = task->instance->state;
    uint64_t earlier_count = plugin->check_count;
    int code = 0;

    while (pthread_mutex_trylock(&lock) != 0) {
        if (engine_poll_task(task))
            return -ECANCELED;
        nanosleep(&pause, NULL);
    }
    if (plugin->answered_check <= earlier_count) {
        uint64_t number = ++plugin->check_count;
        json_t *info = info_read(task->instance, task, engine_poll_task, &code);

        if (info) {
            lost = false; /* Podman has answered at least a ping. */
            plugin->answered_check = number;
            plugin->checked = (struct runtime_defects){ "" };
            runtime_inspect_podman(info, &plugin->checked);
            if (!settings->allow_unconfined)
                runtime_inspect_confinement(info, runtime_null_is_read_only(),
                                            &plugin->checked);
            code = 0;
        } else if (code != -ECANCELED) {
            code = -EAGAIN;
        }
        json_decref(info);
    }
    *ret = plugin->checked;
    pthread_mutex_unlock(&lock);
    return code;
}

/* Asks Podman each time, because it can have changed since the last fingerprint. */
int task_check_engine(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    struct runtime_defects defects;
    int code;

    if (runtime_task_is_exempt(task, &settings->old_runtime_namespaces,
                               settings->hardened,
                               task_find_privilege_gap(task) == PRIVILEGE_GRANTED))
        return 0;
    code = defects_read(task, &defects);
    if (code == -ECANCELED)
        return nomad_fail(task, code, "the task was stopped");
    if (code < 0)
        return nomad_fail(task, code,
                          "cannot read the version of Podman; check that "
                          "\"podman info\" works");
    return runtime_refuse_if_old(task, &defects);
}

static int podman_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    const struct settings *settings = in->config;
    struct plugin_state *state = in->state;
    char socket[256], text[400];
    int r;
    json_t *info = info_read(in, in, engine_poll_frozen, &r);

    if (info) {
        const json_t *host = json_object_get(info, "host");
        struct runtime_defects defects = { "" };

        if (settings->hardened || settings->old_runtime_namespaces.v) {
            runtime_inspect_podman(info, &defects);
            if (!settings->allow_unconfined)
                runtime_inspect_confinement(info, runtime_null_is_read_only(), &defects);
        }
        if (r == 0)
            info_save(in, info, &defects);
        state->engine_responded = true;
        state->cgroup_manager = cgroup_manager_parse(info);
        out->set(out->ref, "driver.podman", "1");
        out->set(out->ref, "driver.podman.version",
                 json_text(json_object_get(info, "version"), "Version"));
        out->set(out->ref, "driver.podman.cgroupVersion",
                 json_text(host, "cgroupVersion"));
        out->set(out->ref, "driver.podman.ociRuntime",
                 json_text(json_object_get(host, "ociRuntime"), "path"));
        out->set(
            out->ref, "driver.podman.rootless",
            json_is_true(json_object_get(json_object_get(host, "security"), "rootless"))
                ? "true"
                : "false");
        if (*defects.text)
            runtime_report_namespaces(
                &settings->old_runtime_namespaces,
                settings->allow_privileged ? &settings->privileged_namespaces : NULL,
                out);
        if (!runtime_report_if_old(in, &settings->old_runtime_namespaces, &defects,
                                   &state->defects, out))
            out->health(out->ref, NOMAD_HEALTHY, "ready");
    } else {
        snprintf(text, sizeof text,
                 r == -EACCES
                     ? "the agent's user has no permission for the socket of Podman, %s; "
                       "set socket_path to a socket of the user's group (SocketGroup= in "
                       "podman.socket)"
                     : "Podman does not respond at %s; check that podman.socket is "
                       "enabled",
                 podman_socket_path(in, socket, sizeof socket));
        out->health(out->ref,
                    state->engine_responded ? NOMAD_UNHEALTHY : NOMAD_UNDETECTED, text);
    }
    json_decref(info);
    return 0;
}

static int podman_validate(struct nomad_instance *in, const void *task_config)
{
    const struct config *config = task_config;

    if (!*config->image)
        return nomad_fail(in, -EINVAL, "image name required");
    if (*config->socket && strcmp(config->socket, "default"))
        return nomad_fail(in, -ENOTSUP,
                          "socket \"%s\": this driver supports only one "
                          "socket",
                          config->socket);
    if (engine_validate_port_map(in, &config->port_map) < 0)
        return -EINVAL;
    return engine_validate_ulimits(in, &config->ulimit);
}

/* ---- exit and removal -------------------------------------------------------------- */
enum outcome { RUNS, ENDED, DISPLACED, GONE, AWAY, UNNOTED };

static bool container_was_started(const json_t *state)
{
    return strncmp(json_text(state, "StartedAt"), "0001-", 5) != 0;
}

/* Returns true if the container may have run: Podman was killed after it started the
 * container and before it recorded the start, so its state shows only a process ID. */
static bool container_may_have_run(const json_t *state)
{
    return !container_was_started(state) && json_int(state, "Pid") != 0;
}

static enum outcome container_inspect(struct engine_container *container)
{
    enum outcome outcome = AWAY;
    struct http_answer answer;

    if (box_inspect(container, &answer) < 0)
        return AWAY;
    if (answer_is_not_found(&answer)) {
        outcome = GONE;
    } else if (answer.status < 300) {
        const json_t *state = json_object_get(answer.json, "State");
        const char *status = json_text(state, "Status");
        /* Podman 4 and older report "created" after a restart of the machine. */
        bool ended = container->has_second_run || !strcmp(status, "exited") ||
                     !strcmp(status, "stopped") ||
                     (container->machine_restarted && !strcmp(status, "created"));

        outcome = container_may_have_run(state) ? UNNOTED : ended ? ENDED : RUNS;
        container->exit.code = json_int(state, "ExitCode");
        container->exit.oom = json_is_true(json_object_get(state, "OOMKilled"));
        if (container->exit.code > 128 && container->exit.code < 160)
            container->exit.signal = container->exit.code - 128;
        container->exit.interrupted =
            outcome == ENDED && box_is_interrupted(container, state);
        if (outcome == ENDED && joiner_is_displaced(answer.json))
            outcome = DISPLACED;
    }
    answer_done(&answer);
    return outcome;
}

static void container_report_displaced(struct engine_container *container)
{
    container->task->host->driver->event(
        container->task, "The driver has stopped this task, because the task whose "
                         "namespace it joins restarts");
    box_report(container, container->exit.code
                              ? NULL
                              : "the container was stopped: the result is unknown");
}

/* Returns true if the container has exited although Podman reports it as running. Only
 * conmon records exits; without it, Podman asks the runtime only to send a signal.
 * Processes ignore SIGURG by default. */
static bool container_has_unrecorded_exit(struct engine_container *container)
{
    struct nomad_task *task = container->task;
    struct http_answer answer;
    bool is_refused;

    if (box_find_process(container) != -ESRCH ||
        engine_request(task, task->instance, "POST", NULL, &answer,
                       "/containers/%s/kill?signal=SIGURG", container->id) < 0)
        return false;
    is_refused = answer.status == 409 || strstr(answer.message, "state improper");
    answer_done(&answer);
    return is_refused && container_inspect(container) == RUNS;
}

/* Waits for the exit. The socket can be unavailable for a long time, because systemd
 * starts Podman on demand. Running containers do not need the socket. */
static void *container_wait_exit(void *arg)
{
    struct engine_container *container = arg;
    bool was_away = false;

    while (!box_is_closing(container)) {
        struct nomad_http_response rs = { 0 };
        enum outcome outcome = container_inspect(container);
        bool wait_ended = false, is_polling;

        if ((outcome == AWAY) != was_away && !box_is_closing(container))
            container->task->host->changed(container->task->instance);
        if (outcome != RUNS && outcome != AWAY) {
            if (box_is_closing(container))
                break;
            if (outcome == UNNOTED)
                container->exit.code = -1;
            if (outcome == GONE)
                box_report_removed(container);
            else if (outcome == DISPLACED)
                container_report_displaced(container);
            else
                box_report(container, outcome == UNNOTED
                                          ? "Podman was killed while it started the "
                                            "container: the container may have run, and "
                                            "its exit status is unknown"
                                          : NULL);
            break;
        }
        if (outcome == AWAY && !was_away && !box_is_closing(container))
            container->task->host->driver->event(
                container->task, "Podman does not respond; the driver waits "
                                 "for it");
        was_away = outcome == AWAY;
        if (outcome == RUNS) {
            box_request_exit(container, "condition=exited&condition=stopped", -1, &rs);
            /* After the death of conmon, Podman 4 fails, and Podman 5 reports success. */
            wait_ended = rs.status >= 500 || rs.status == 200;
            container->task->host->http_free(&rs);
        }
        if (wait_ended && container_has_unrecorded_exit(container)) {
            container->exit = (struct nomad_exit){ .code = -1 };
            box_report(container, "Podman's monitor (conmon) was not running when the "
                                  "container exited: the exit status is unknown");
            break;
        }
        /* Pause if the wait ended early. While Podman does not respond, this loop polls
         * it, because Podman does not announce that it has started. */
        outcome = container_inspect(container);
        is_polling = was_away || (wait_ended && outcome == RUNS);
        if (outcome != ENDED && box_sleep(container, is_polling ? 1000000000 : 200000000))
            break;
    }
    return NULL;
}

/* ---- starting ---------------------------------------------------------------------- */
static int container_watch(struct nomad_task *task, const char *id)
{
    const struct settings *settings = task->instance->config;
    struct state *st = task->state;
    struct engine_container *container = malloc(sizeof *container);

    if (!container)
        abort();
    box_init(container, task, id, &st->output);
    container->logs = !settings->disable_log_collection;
    container->follow_is_lossy = true;
    st->container_id = container->id;
    task->user_data = container;
    return box_watch(container, container_wait_exit, container);
}

static void container_close(struct nomad_task *task)
{
    struct engine_container *container = task->user_data;

    box_unwatch(container);
    ((struct state *)task->state)->container_id = "";
    task->user_data = NULL;
    box_done(container);
    free(container);
}

/* Removes the volumes of request_name_volumes() that no container uses. */
static void request_remove_volumes(struct nomad_task *task, const json_t *body)
{
    const json_t *volume;
    size_t i;

    json_array_foreach (json_object_get(body, "volumes"), i, volume) {
        struct http_answer answer;
        int code = engine_request(task, task->instance, "DELETE", NULL, &answer,
                                  "/volumes/%s", json_text(volume, "Name"));

        answer_done(&answer);
        if (code < 0)
            return;
    }
}

/* Creates the container. If the name is in use, the existing container belongs to an
 * earlier attempt of the same start. */
static int container_create(struct nomad_task *task, json_t *body, char *id, size_t size)
{
    struct http_answer answer;
    char *name = container_name(task, task->name);
    int r;

    engine_remove(task, name);
    request_remove_volumes(task, body);
    r = container_post(task, body, &answer);
    if (r < 0 || answer.status >= 300)
        request_remove_volumes(task, body);
    if (r == 0 && strstr(answer.message, "name is already in use"))
        r = nomad_fail(task, -EIO,
                       "cannot remove the previous container \"%s\". Remove the "
                       "containers outside of this allocation that join it",
                       name);
    if (r == 0 && answer.status >= 300)
        r = nomad_fail(task, engine_get_error_code(answer.message),
                       "failed to start task, could not create container: %s%s",
                       engine_explain_error(answer.message),
                       engine_shorten_error(answer.message));
    if (r == 0)
        snprintf(id, size, "%s", json_text(answer.json, "Id"));
    answer_done(&answer);
    free(name);
    return r;
}

/* Sends a request for which the runtime creates or starts a container. */
static int container_advance(struct nomad_task *task, const char *id, const char *action)
{
    struct http_answer answer;
    struct start_guard guard;
    int r = engine_request_limited(
        task, task->instance,
        start_guard_request(&guard, task, task_is_trusted(task), "POST"), NULL, &answer,
        "/containers/%s/%s", id, action);
    const char *hint = "";

    /* Podman 4 checks the working directory. With Podman 5, runc fails to create it. */
    if (images_are_confined(task) && (strstr(answer.message, "workdir") ||
                                      strstr(answer.message, "container init: mkdir ")))
        hint = "; add this folder to the image or to tmpfs (hardened of the agent's "
               "plugin \"podman\")";
    if (r == 0 && answer.status >= 400 && guard.has_killed)
        r = start_guard_fail(&guard);
    if (r == 0 && answer.status >= 300 && answer.status != 304)
        r = nomad_fail(task, engine_get_error_code(answer.message),
                       "failed to start task, could not start container: %s%s%s",
                       engine_explain_error(answer.message),
                       engine_shorten_error(answer.message), hint);
    answer_done(&answer);
    return r;
}

/* Starts a created container. The request "start" also starts the containers whose
 * namespaces it joins, even if their tasks have ended. "restart" fails instead. */
static int container_run(struct nomad_task *task, const char *id, bool joins_task)
{
    int code = 0;

    if (task_needs_mount_check(task)) {
        code = container_advance(task, id, "init");
        if (code == 0)
            code = container_check_mounts(task, id);
    }
    return code < 0 ? code
                    : container_advance(task, id, joins_task ? "restart" : "start");
}

/* Returns the number that a port of the node has inside of the container, or 0. The keys
 * of `bindings` have the form "80/tcp". */
static int bindings_find_port(json_t *bindings, int64_t node_port)
{
    const char *inside;
    json_t *list, *binding;
    size_t i;

    json_object_foreach (bindings, inside, list)
        json_array_foreach (list, i, binding)
            if (atoi(json_text(binding, "HostPort")) == node_port)
                return atoi(inside);
    return 0;
}

static void network_set_ports(const struct nomad_task *task, const json_t *description,
                              struct nomad_network *ret)
{
    static thread_local char numbers[PORTS_MAX][12];
    static thread_local const char *labels[PORTS_MAX], *values[PORTS_MAX];
    json_t *bindings =
        json_object_get(json_object_get(description, "HostConfig"), "PortBindings");
    uint32_t count = 0;

    for (uint32_t i = 0; i < task->ports.n && count < PORTS_MAX; i++) {
        const struct nomad_port *port = task->ports.v[i];
        int inside = bindings_find_port(bindings, port->value);

        if (!inside)
            continue;
        snprintf(numbers[count], sizeof numbers[count], "%d", inside);
        labels[count] = port->label;
        values[count] = numbers[count];
        count++;
    }
    ret->ports = (nomad_map){ count, labels, values };
}

/* Reads the container's own address, if Podman has assigned one, and its ports. */
static void container_get_address(struct nomad_task *task, const char *id,
                                  struct nomad_network *ret)
{
    static thread_local char ip[64];
    struct http_answer answer;

    *ip = '\0';
    if (engine_request(task, task->instance, "GET", NULL, &answer, "/containers/%s/json",
                       id) == 0 &&
        answer.status < 300)
        snprintf(ip, sizeof ip, "%s",
                 json_text(json_object_get(answer.json, "NetworkSettings"), "IPAddress"));
    output_set_first_run(&((struct state *)task->state)->output, answer.json, ip);
    network_set_ports(task, answer.json, ret);
    answer_done(&answer);
    ret->ip = ip;
}

/* Replaces the name in `shared` with the ID of its container, if the task can join it.
 * Returns 1 if that container is still starting. Sets *joins_task if it is a task. */
static int namespace_find_owner(struct nomad_task *task, json_t *shared,
                                const char *option, bool can_wait, bool *joins_task)
{
    const char *name = json_text(shared, "value");
    struct http_answer owner;
    int code = engine_request(task, task->instance, "GET", NULL, &owner,
                              "/containers/%s/json", name);
    const json_t *config = json_object_get(owner.json, "Config");
    const json_t *state = json_object_get(owner.json, "State");
    /* The searcher of devices.c has the name of a task, but not this label. */
    bool is_task = *json_text(json_object_get(config, "Labels"), TASK_LABEL);
    bool is_running = !strcmp(json_text(state, "Status"), "running");

    *joins_task |= is_task;
    if (is_task ? is_running : state && !images_are_confined(task))
        json_put_text(shared, "value", json_text(owner.json, "Id"));
    else if (is_task && can_wait && !container_was_started(state))
        code = 1;
    else if (code == 0)
        code = nomad_fail(task, -EIO,
                          "%s: the task of the container \"%s\" is not "
                          "running; start it first, as a prestart sidecar",
                          option, name);
    answer_done(&owner);
    return code;
}

/* Waits until the task runs whose namespace the container joins. The request gets the ID,
 * because a restart gives the name to a new container. */
static int namespace_wait_for_owner(struct nomad_task *task, json_t *shared,
                                    const char *option, bool *joins_task)
{
    const struct timespec pause = { 0, 200000000 };
    char event[80];
    int code;

    if (strcmp(json_text(shared, "nsmode"), "container") != 0)
        return 0;
    code = namespace_find_owner(task, shared, option, true, joins_task);
    snprintf(event, sizeof event, "Waiting for the task that %s names", option);
    if (code > 0)
        task->host->driver->event(task, event);
    /* Poll, because the other start can also end with the removal of its container. */
    for (int i = 1; code > 0; i++) {
        bool can_wait = i < OWNER_POLLS_MAX && !task->host->driver->unwanted(task);

        nanosleep(&pause, NULL);
        code = namespace_find_owner(task, shared, option, can_wait, joins_task);
    }
    return code;
}

static int container_start_once(struct nomad_task *task, char *id, size_t size)
{
    const struct settings *settings = task->instance->config;
    const struct plugin_state *plugin = task->instance->state;
    const struct config *config = task->config;
    struct state *st = task->state;
    char *image = NULL;
    json_t *body = NULL;
    bool joins_task = false;
    int r = task_check_engine(task);

    if (r == 0)
        r = image_get(task, &image);
    if (r == 0 && !(body = container_json(task, image)))
        r = -EINVAL;
    if (r == 0)
        r = metadata_set_parent(task, plugin->cgroup_manager, config->network_mode, body,
                                "cgroup_parent");
    if (r == 0 && strstr(config->network_mode, "slirp4netns") == config->network_mode)
        r = metadata_report_gap(task,
                                "slirp4netns connects from outside of the container");
    if (r == 0) {
        /* The check of the image can already need the name of the container. */
        joiners_remove(task, json_text(body, "name"));
        r = request_check_image(task, body);
    }
    if (r == 0)
        r = namespace_wait_for_owner(task, json_object_get(body, "netns"), "network_mode",
                                     &joins_task);
    if (r == 0)
        r = namespace_wait_for_owner(task, json_object_get(body, "userns"), "userns",
                                     &joins_task);
    if (r == 0 && !task_is_trusted(task))
        r = request_share_hosts(task, body);
    if (r == 0)
        r = container_create(task, body, id, size);
    if (r == 0)
        r = engine_check_description(task, id);
    if (r == 0 && images_are_confined(task))
        r = container_check_annotations(task, id);
    if (r == 0 && !task_is_trusted(task))
        r = engine_check_dev_mount(task, id,
                                   settings->volumes && settings->volumes->enabled);
    st->output.out_mark = task->host->driver->output_mark(task, NOMAD_STDOUT);
    st->output.err_mark = task->host->driver->output_mark(task, NOMAD_STDERR);
    if (r == 0)
        r = container_run(task, id, joins_task);
    if (r < 0 && *id && !lost && !engine_remove(task, id))
        leftovers_add(task, false);
    json_decref(body);
    free(image);
    return r;
}

/* Starts a container in the state "initialized"; the runtime rejects that if its program
 * has already begun. The settings or the engine can have changed since the first attempt.
 * A refused container stays as it is, so its task ends as one that may have run. */
static int start_finish(struct nomad_task *task, const char *id)
{
    int code = task_check_engine(task);

    if (code == 0)
        (void)container_run(task, id, false);
    if (code == -EPERM)
        task->host->driver->event(task, "The driver does not finish the interrupted "
                                        "start: upgrade the container engine, or see "
                                        "old_runtime_namespaces of the agent's plugin");
    return code == -EAGAIN ? code : 0;
}

/* Finds the container of an interrupted start. A container that has run, or may have run,
 * is adopted as the task. Returns -ENOENT if nothing was started, -EAGAIN if Podman does
 * not respond. */
static int start_find_container(struct nomad_task *task, char *id, size_t size)
{
    char *name = container_name(task, task->name);
    struct http_answer answer;
    const json_t *labels, *state;
    struct start_guard guard;
    int r = engine_request_limited(
        task, task->instance,
        start_guard_request(&guard, task, task_is_trusted(task), "GET"), NULL, &answer,
        "/containers/%s/json", name);

    labels = json_object_get(json_object_get(answer.json, "Config"), "Labels");
    state = json_object_get(answer.json, "State");
    if ((r < 0 && r != -EFBIG) || (answer.status >= 300 && !answer_is_not_found(&answer)))
        r = nomad_fail(task, -EAGAIN, "Podman does not answer");
    else if (answer.status >= 300 ||
             strcmp(json_text(labels, TASK_LABEL), task->id) != 0 ||
             (!container_was_started(state) && !container_may_have_run(state)))
        r = nomad_fail(task, -ENOENT, "no container was started for this task");
    else
        snprintf(id, size, "%s", json_text(answer.json, "Id"));
    /* With a dependency, both requests of container_run() could repeat a task. */
    if (r == 0 && !strcmp(json_text(state, "Status"), "initialized") &&
        !json_array_size(json_object_get(answer.json, "Dependencies")))
        r = start_finish(task, id);
    answer_done(&answer);
    free(name);
    return r;
}

/* Determines the result of a start during which Podman stopped, after waiting for Podman.
 */
static int start_wait_result(struct nomad_task *task, char *id, size_t size)
{
    const struct timespec pause = { 0, 500000000 };
    int r = -EAGAIN;

    task->host->driver->event(task, "Podman does not respond; the driver waits for it");
    for (int i = 0;
         i < ENGINE_POLLS_MAX && r == -EAGAIN && !task->host->driver->unwanted(task);
         i++) {
        if (i)
            nanosleep(&pause, NULL);
        r = start_find_container(task, id, size);
    }
    return r;
}

static int podman_start(struct nomad_task *task, struct nomad_network *ret)
{
    char id[80];
    int r = podman_validate(task->instance, task->config);
    int losses = 0;

    if (r < 0)
        return r;
    do {
        *id = '\0';
        lost = false;
        r = container_start_once(task, id, sizeof id);
        if (r < 0 && lost) {
            losses++;
            r = start_wait_result(task, id, sizeof id);
            if (r == -EAGAIN && *id)
                r = -EINPROGRESS;
            r = r == -ENOENT ? -EALREADY : r; /* nothing was started: try again */
        }
    } while (r == -EALREADY && losses < ENGINE_LOSSES_MAX);
    if (r == -EALREADY)
        r = engine_fail_losses(task);
    if (r < 0 && r != -EINPROGRESS && losses)
        leftovers_add(task, true);
    if (r < 0)
        return r;
    container_get_address(task, id, ret);
    return container_watch(task, id);
}

static int recover_start(struct nomad_task *task)
{
    char id[80] = "";
    int r = start_find_container(task, id, sizeof id);

    if (r == -ENOENT) {
        leftovers_add(task, true);
        leftovers_remove(task, task->instance, task->alloc_id);
    }
    if (r < 0)
        return r;
    if (NOMAD_KNOWS(task, recovered_network) && task->recovered_network)
        container_get_address(task, id, task->recovered_network);
    return container_watch(task, id);
}

static int podman_recover(struct nomad_task *task)
{
    const struct state *st = task->state;
    struct http_answer answer;
    bool gone;

    if (!st->container_id || !*st->container_id)
        return recover_start(task);
    gone = engine_request_limited(task, task->instance,
                                  ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL, &answer,
                                  "/containers/%s/json", st->container_id) == 0 &&
           answer_is_not_found(&answer);
    answer_done(&answer);
    if (gone)
        return nomad_fail(task, -EIDRM, "the container no longer exists");
    return container_watch(
        task, st->container_id); /* if Podman is down, the waiter waits for it */
}

/* ---- running containers ------------------------------------------------------------ */
static int podman_stop(struct nomad_task *task, nomad_duration timeout,
                       const char *signal)
{
    struct engine_container *container = task->user_data;

    if (!container || box_wait(container, 0))
        return 0;
    signal = signal && *signal ? signal : task->kill_signal;
    return box_stop(container, timeout.ns, *signal ? signal : "SIGTERM");
}

static int podman_signal(struct nomad_task *task, const char *signal)
{
    struct engine_container *container = task->user_data;

    if (!container || box_wait(container, 0))
        return nomad_fail(task, -ESRCH, "the container is not running");
    return box_kill(container, signal);
}

static int podman_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    const char *id = ((const struct state *)task->state)->container_id;

    return task_is_trusted(task) ? engine_exec(task, id, io)
                                 : engine_exec_directly(task, id, io);
}

static int podman_stats(struct nomad_task *task, struct nomad_stats *st)
{
    const struct state *state = task->state;
    const json_t *s;
    struct timespec now;
    struct http_answer answer;
    int r = engine_request_limited(
        task, task->instance, ENGINE_UNTIL_STOP("GET", task), NULL, &answer,
        "/containers/stats?stream=false&containers=%s", state->container_id);

    s = json_array_get(json_object_get(answer.json, "Stats"), 0);
    if (r == 0 && !s)
        r = nomad_fail(task, -EIO, "cannot read the statistics of the container: %s",
                       answer.message);
    if (r == 0) {
        clock_gettime(CLOCK_REALTIME, &now);
        st->at_ns = now.tv_sec * 1000000000LL + now.tv_nsec;
        st->cpu_ns = (uint64_t)json_int(s, "CPUNano");
        st->cpu_system_ns = (uint64_t)json_int(s, "CPUSystemNano");
        st->memory_usage = st->memory_rss = (uint64_t)json_int(s, "MemUsage");
        st->pids_n = (uint32_t)json_int(s, "PIDs");
        st->measured = 1u << NOMAD_M_CPU | 1u << NOMAD_M_RSS | 1u << NOMAD_M_USAGE;
    }
    answer_done(&answer);
    return r;
}

/* Stops watching the container, which continues to run. */
static void container_forget(struct nomad_task *task)
{
    if (task->user_data)
        container_close(task);
}

static void podman_destroy(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    struct engine_container *container = task->user_data;

    if (!container)
        return;
    box_close(container);
    if (!settings->gc || settings->gc->container || !box_wait(container, 0)) {
        if (engine_remove(task, container->id))
            leftovers_remove(task, task->instance, task->alloc_id);
        else
            leftovers_add(task, false);
    }
    box_unwatch(container);
    box_forward_reserve(container); /* A stop does not wait long for the last request. */
    container_close(task);
}

static void podman_collect(struct nomad_instance *in)
{
    leftovers_remove(in, in, "");
}

static int podman_init(struct nomad_instance *in)
{
    machine_stop_forget(in);
    return 0;
}

static void podman_fini(struct nomad_instance *in)
{
    machine_stop_record(in);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | NOMAD_EXEC_IN_TASK,
    .isolation = NOMAD_FS_IMAGE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = podman_fingerprint,
    .validate = podman_validate,
    .start = podman_start,
    .recover = podman_recover,
    .stop = podman_stop,
    .signal = podman_signal,
    .exec = podman_exec,
    .stats = podman_stats,
    .destroy = podman_destroy,
    .collect = podman_collect,
    .forget = container_forget,
    .cores = engine_cores,
    .prefetch = image_prefetch,
};

NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_PLUGIN(DRIVER, "podman", "1.0.0", &driver, .config = &settings_schema,
             .state_size = sizeof(struct plugin_state), .init = podman_init,
             .fini = podman_fini);
NOMAD_FACT("hardening", "setting");
NOMAD_FACT("network", "own");
NOMAD_FACT("publishes_ports", "always");
NOMAD_FACT("unknown_options", "args image network_mode");
NOMAD_FACT("inert_options", "args extra_hosts hostname labels logging");

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the Docker driver's functions stop, signal, destroy and fingerprint, and
 * removes containers that belong to no task. Starts are in start.c. */
#include <time.h>
#include <unistd.h>

#include "common/text/ignored.h"
#include "docker.h"

#define COLLECT_MIN_NS 1000000000
#define COLLECT_MAX_NS 300000000000
#define REPORT_REQUEST_NS 20000000000 /* the host ends the plugin after 30 s */

/* ---- the plugin -------------------------------------------------------------------- */
static bool strings_allow(const nomad_strings *strings, const char *text)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcmp(strings->v[i], text))
            return true;
    return false;
}

/* Reports the attributes and the health of an engine that responds. Returns false,
 * without a health, if a request gets no answer. */
static bool engine_report(struct nomad_instance *in, struct nomad_fingerprint *out,
                          const json_t *version)
{
    const struct settings *settings = in->config;
    struct plugin_state *plugin = in->state;
    const struct nomad_http_request request = { .method = "GET",
                                                .timeout = { REPORT_REQUEST_NS },
                                                .poll = engine_poll_frozen,
                                                .ref = in };
    struct runtime_defects defects = { "" };
    struct http_answer answer;
    char list[1024] = "";
    const char *name, *refusal = engine_get_refusal(in, version);
    json_t *value;
    int code;

    out->set(out->ref, "driver.docker", "1");
    out->set(out->ref, "driver.docker.version", json_text(version, "Version"));
    if (settings->allow_privileged)
        out->set(out->ref, "driver.docker.privileged.enabled", "true");
    if (settings->pids_limit > 0) {
        snprintf(list, sizeof list, "%lld", (long long)settings->pids_limit);
        out->set(out->ref, "driver.docker.pids.limit", list);
        list[0] = '\0';
    }
    if (settings->volumes && settings->volumes->enabled)
        out->set(out->ref, "driver.docker.volumes.enabled", "true");
    code = engine_request_limited(in, in, request, NULL, &answer, "/networks/bridge");
    if (code == 0 && answer.status < 300) {
        const json_t *ipam =
            json_object_get(json_object_get(answer.json, "IPAM"), "Config");
        const char *gateway = json_text(json_array_get(ipam, 0), "Gateway");

        if (*gateway)
            out->set(out->ref, "driver.docker.bridge_ip", gateway);
    }
    answer_done(&answer);
    if (code < 0)
        return false;
    code = engine_request_limited(in, in, request, NULL, &answer, "/info");
    if (code < 0) {
        answer_done(&answer);
        return false;
    }
    if (answer.status < 300) {
        plugin->cgroup_manager = cgroup_manager_parse(answer.json);
        json_object_foreach (json_object_get(answer.json, "Runtimes"), name, value) {
            size_t n = strlen(list);

            (void)value;
            if (strings_allow(&settings->allow_runtimes, name))
                snprintf(list + n, sizeof list - n, "%s%s", n ? "," : "", name);
        }
        out->set(out->ref, "driver.docker.os_type", json_text(answer.json, "OSType"));
        out->set(out->ref, "driver.docker.runtimes", list);
    }
    if (settings->hardened || settings->old_runtime_namespaces.v) {
        runtime_inspect_docker(version, answer.json, "", &defects);
        if (!settings->allow_unconfined)
            runtime_inspect_confinement(answer.json, runtime_null_is_read_only(),
                                        &defects);
    }
    if (*defects.text)
        runtime_report_namespaces(
            &settings->old_runtime_namespaces,
            settings->allow_privileged ? &settings->privileged_namespaces : NULL, out);
    if (refusal)
        out->health(out->ref, NOMAD_UNHEALTHY, refusal);
    else if (engine_lacks_search(in, answer.json))
        out->health(out->ref, NOMAD_UNHEALTHY, NO_SEARCH_ERROR);
    else if (!runtime_report_if_old(in, &settings->old_runtime_namespaces, &defects,
                                    &plugin->defects, out))
        out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    answer_done(&answer);
    return true;
}

static int docker_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    struct plugin_state *state = in->state;
    const struct settings *settings = in->config;
    char text[1200];
    json_t *version;
    int r = engine_version(in, in, engine_poll_frozen, &version);

    if (r == 0)
        state->engine_responded = true;
    if (r == 0 && engine_report(in, out, version)) {
        json_decref(version);
        return 0;
    }
    if (r == -EACCES) {
        snprintf(
            text, sizeof text,
            "the agent's user (uid %u) has no permission for the Docker Engine at %s; "
            "add the user to the group of the socket, usually docker",
            geteuid(), settings_get_endpoint(settings));
        out->health(out->ref,
                    state->engine_responded ? NOMAD_UNHEALTHY : NOMAD_UNDETECTED, text);
    } else if (state->engine_responded) {
        snprintf(text, sizeof text,
                 "the Docker Engine at %s does not respond; check that dockerd is "
                 "running",
                 settings_get_endpoint(settings));
        out->health(out->ref, NOMAD_UNHEALTHY, text);
    } else {
        snprintf(text, sizeof text,
                 "Failed to connect to docker daemon at %s; check that dockerd is "
                 "running",
                 settings_get_endpoint(settings));
        out->health(out->ref, NOMAD_UNDETECTED, text);
    }
    json_decref(version);
    return 0;
}

static bool container_is_known(struct plugin_state *state, const char *id)
{
    const struct docker_container *container;

    pthread_mutex_lock(&state->lock);
    for (container = state->list; container && strcmp(container->box.id, id);
         container = container->next)
        ;
    pthread_mutex_unlock(&state->lock);
    return container != NULL;
}

static void dangling_container_remove(struct nomad_instance *in, const char *id,
                                      bool dry_run)
{
    struct http_answer answer = { 0 };

    nomad_info(in, "container %.12s belongs to no task of this node%s", id,
               dry_run ? " (dry_run: it is not removed)" : "; it is removed");
    if (!dry_run)
        engine_request(in, in, "DELETE", NULL, &answer, "/containers/%s?force=1&v=1", id);
    answer_done(&answer);
}

static const struct gc_dangling *dangling_settings(const struct nomad_instance *in)
{
    static const struct gc_dangling dflt = {
        true, false, { 300000000000 }, { 300000000000 }
    };
    const struct settings *settings = in->config;

    return settings->gc && settings->gc->dangling_containers
               ? settings->gc->dangling_containers
               : &dflt;
}

static int64_t docker_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

/* Removes containers of this node that belong to no task. Such containers remain after a
 * crash during a start or a removal. */
static void dangling_collect(struct nomad_instance *in)
{
    const struct gc_dangling *dangling = dangling_settings(in);
    struct plugin_state *state = in->state;
    struct http_answer answer;
    json_t *object;
    size_t i;

    if (!dangling->enabled || !*in->node_id ||
        docker_now_ns() - state->dangling_at_ns < dangling->period.ns)
        return;
    state->dangling_at_ns = docker_now_ns();
    if (engine_request(
            in, in, "GET", NULL, &answer,
            "/containers/json?all=1&filters=%%7B%%22label%%22%%3A%%5B%%22" NODE_LABEL
            "%%3D%s%%22%%5D%%7D",
            in->node_id) == 0 &&
        answer.status < 300) {
        json_array_foreach (answer.json, i, object) {
            const json_t *labels = json_object_get(object, "Labels");
            const char *alloc = json_text(labels, KEEPER_LABEL);

            /* The helper container of a search can be older than creation_grace. */
            if (state->search_count && !*alloc && !*json_text(labels, TASK_LABEL))
                continue;
            if (!container_is_known(state, json_text(object, "Id")) &&
                (!*alloc || !keeper_is_known(in, alloc)) &&
                time(NULL) - json_int(object, "Created") >
                    dangling->creation_grace.ns / 1000000000)
                dangling_container_remove(in, json_text(object, "Id"), dangling->dry_run);
        }
    }
    answer_done(&answer);
}

static void containers_remove_dangling(void *arg);

/* Starts the timer for containers_remove_dangling(), with gc.image_delay or
 * gc.dangling_containers.period as its interval, whichever is shorter. */
static void collect_schedule(struct nomad_instance *in)
{
    const struct gc_dangling *dangling = dangling_settings(in);
    int64_t delay = image_delay_ns(in->config);
    struct plugin_state *state = in->state;
    nomad_duration after = { COLLECT_MAX_NS };

    if (dangling->enabled && dangling->period.ns < after.ns)
        after = dangling->period;
    if (delay >= 0 && delay < after.ns)
        after.ns = delay;
    if (after.ns < COLLECT_MIN_NS)
        after.ns = COLLECT_MIN_NS;
    pthread_mutex_lock(&state->lock);
    if (!state->ending)
        state->collect_timer = in->host->timer(in, after, containers_remove_dangling, in);
    pthread_mutex_unlock(&state->lock);
}

static void containers_remove_dangling(void *arg)
{
    images_collect(arg);
    dangling_collect(arg);
    collect_schedule(arg);
}

static int docker_init(struct nomad_instance *in)
{
    struct plugin_state *state = in->state;
    const struct settings *settings = in->config;
    const char *endpoint = settings_get_endpoint(settings);

    if (strncmp(endpoint, "unix://", 7) && strncmp(endpoint, "tcp://", 6) &&
        strncmp(endpoint, "http", 4))
        return nomad_fail(in, -EINVAL,
                          "endpoint '%s' is neither unix://, tcp:// nor http(s)://",
                          endpoint);
    if (settings->pull_activity_timeout.ns < 60000000000LL)
        return nomad_fail(in, -EINVAL,
                          "pull_activity_timeout is less than minimum, 1m0s");
    if (settings->container_exists_attempts < 0)
        return nomad_fail(in, -EINVAL, "container_exists_attempts must not be negative");
    setting_warn_if(in, settings->tls && !strncmp(endpoint, "unix://", 7), "tls",
                    "with an endpoint that begins with unix://");
    setting_warn_if(
        in, settings->logging && *settings->logging->type && *settings->logging->driver,
        "logging.driver", "beside logging.type");
    pthread_mutex_init(&state->lock, NULL);
    shims_init(&state->shims);
    state->images = images_new();
    machine_stop_forget(in);
    /* the first collection comes later, after the host has recovered its tasks */
    state->dangling_at_ns = docker_now_ns();
    collect_schedule(in);
    return 0;
}

/* Returns true if the source of a volume is a path. A volume plugin can accept such a
 * name, and its volumes can have slashes in their names. */
static bool volume_source_is_path(const struct config *config, const struct mount *mount)
{
    static const char *const prefixes[] = { "/", "./", "../", "local/", "secrets/" };

    if (strcmp(mount->type, "volume") || *config->volume_driver ||
        (mount->volume_options && mount->volume_options->driver_config))
        return false;
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (!strncmp(mount->source, prefixes[i], strlen(prefixes[i])))
            return true;
    return false;
}

static bool bind_propagation_is_invalid(const struct mount *mount)
{
    const char *mode = mount->bind_options ? mount->bind_options->propagation : "";

    if (strcmp(mount->type, "bind") || !*mode || strstr(mode, "${"))
        return false;
    mode += *mode == 'r';
    return strcmp(mode, "private") && strcmp(mode, "slave") && strcmp(mode, "shared");
}

/* Fails if the start would reject the mount, whatever the values of its variables are. */
static int mount_validate(struct nomad_instance *in, const struct config *config,
                          const char *name, const struct mount *mount)
{
    bool is_tmpfs = !strcmp(mount->type, "tmpfs");

    if (volume_source_is_path(config, mount))
        return nomad_fail(in, -EINVAL,
                          "%s.source: the source of a mount of the type volume is a "
                          "name; for the path \"%s\", write type = \"bind\"",
                          name, mount->source);
    if (bind_propagation_is_invalid(mount))
        return nomad_fail(in, -EINVAL,
                          "%s.bind_options.propagation: Docker does not know this mode; "
                          "write rprivate, rslave or rshared instead of \"%s\"",
                          name, mount->bind_options->propagation);
    if (is_tmpfs && *mount->source && !strstr(mount->source, "${"))
        return nomad_fail(in, -EINVAL,
                          "%s: a tmpfs mount cannot have a source; remove it", name);
    if (is_tmpfs && mount->tmpfs_options && mount->tmpfs_options->size < 0)
        return nomad_fail(in, -EINVAL,
                          "%s.tmpfs_options.size: the size is negative; write a number "
                          "of bytes, or remove this setting",
                          name);
    if (!is_tmpfs && strcmp(mount->type, "bind") && strcmp(mount->type, "volume") &&
        !strstr(mount->type, "${"))
        return nomad_fail(in, -EINVAL,
                          "%s: invalid type \"%s\"; write bind, volume or tmpfs", name,
                          mount->type);
    return 0;
}

static int docker_validate(struct nomad_instance *in, const void *task_config)
{
    const struct config *config = task_config;

    if (!*config->image)
        return nomad_fail(in, -EINVAL, "image name required for docker driver");
    if (strstr(config->image, "${") == NULL && !strncmp(config->image, "http://", 7))
        return nomad_fail(in, -EINVAL, "the image '%s' is a URL; write registry/name:tag",
                          config->image);
    for (uint32_t i = 0; i < config->mount.n; i++)
        if (mount_validate(in, config, "mount", config->mount.v[i]) < 0)
            return -EINVAL;
    for (uint32_t i = 0; i < config->mounts.n; i++)
        if (mount_validate(in, config, "mounts", config->mounts.v[i]) < 0)
            return -EINVAL;
    if (docker_validate_ports(in, config) < 0)
        return -EINVAL;
    return engine_validate_ulimits(in, &config->ulimit);
}

/* ---- a container ------------------------------------------------------------------- */
struct docker_container *container_new(struct nomad_task *task, const char *id,
                                       const char *image_id)
{
    const struct settings *settings = task->instance->config;
    const struct config *cfg = task->config;
    struct docker_container *container = calloc(1, sizeof *container);
    struct state *st = task->state;

    if (!container)
        abort();
    box_init(&container->box, task, id, &st->output);
    st->has_no_cpuset |= !*cfg->cpuset_cpus;
    st->has_no_network_mode |= !*cfg->network_mode;
    container->box.pinned = container->box.pinned || !st->has_no_cpuset;
    container->box.logs = !settings->disable_log_collection;
    snprintf(container->image_id, sizeof container->image_id, "%s", image_id);
    container->shim = -1;
    task->user_data = container;
    pthread_mutex_lock(&plugin_of(task->instance)->lock);
    container->next = plugin_of(task->instance)->list;
    plugin_of(task->instance)->list = container;
    pthread_mutex_unlock(&plugin_of(task->instance)->lock);
    st->container_id = container->box.id;
    st->image_id = container->image_id;
    return container;
}

static void container_free(struct docker_container *container)
{
    struct plugin_state *state = plugin_of(container->box.task->instance);
    struct docker_container **at = &state->list;

    pthread_mutex_lock(&state->lock);
    while (*at != container)
        at = &(*at)->next;
    *at = container->next;
    pthread_mutex_unlock(&state->lock);
    container->box.task->user_data = NULL;
    box_done(&container->box);
    free(container);
}

static void docker_fini(struct nomad_instance *in)
{
    struct plugin_state *state = in->state;

    pthread_mutex_lock(&state->lock);
    state->ending = true;
    pthread_mutex_unlock(&state->lock);
    /* The first timer_stop waits for a running collection, which can start the timer
     * again; the second timer_stop stops that new timer. */
    in->host->timer_stop(in, state->collect_timer);
    in->host->timer_stop(in, state->collect_timer);
    machine_stop_record(in);
    images_free(state->images);
    shims_done(&state->shims);
    pthread_mutex_destroy(&state->lock);
}

/* Stops watching the container, which continues to run. */
static void container_forget(struct nomad_task *task)
{
    struct docker_container *container = task->user_data;

    if (!container)
        return;
    box_unwatch(&container->box);
    keeper_release(task, false);
    ((struct state *)task->state)->container_id = "";
    ((struct state *)task->state)->image_id = "";
    container_free(container);
}

/* ---- exit and removal -------------------------------------------------------------- */
/* Returns the signal that stops the container: the signal that the job sets, or else the
 * image's STOPSIGNAL. */
static void stop_signal(struct nomad_task *task, char *out, size_t size)
{
    const struct state *st = task->state;
    struct http_answer answer;
    const char *own = "";

    if (engine_request_limited(task, task->instance,
                               ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL, &answer,
                               "/containers/%s/json", st->container_id) == 0 &&
        answer.status < 300)
        own = json_text(json_object_get(answer.json, "Config"), "StopSignal");
    snprintf(out, size, "%s", *own ? own : "SIGTERM");
    answer_done(&answer);
}

static int docker_stop(struct nomad_task *task, nomad_duration timeout,
                       const char *signal)
{
    struct docker_container *container = task->user_data;
    char own[32] = "";

    if (!container || box_wait(&container->box, 0))
        return 0;
    if (!signal || !*signal)
        signal = task->kill_signal;
    if (timeout.ns > 0 && !*signal && !container->box.is_killed)
        stop_signal(task, own, sizeof own);
    return box_stop(&container->box, timeout.ns, *signal ? signal : own);
}

static int docker_signal(struct nomad_task *task, const char *signal)
{
    struct docker_container *container = task->user_data;

    if (!container || box_wait(&container->box, 0))
        return nomad_fail(task, -ESRCH, "the container is not running");
    return box_kill(&container->box, signal);
}

static void docker_destroy(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    struct docker_container *container = task->user_data;

    hosts_link_remove(task);
    if (!container)
        return;
    box_close(&container->box);
    if (!settings->gc || settings->gc->container || !box_wait(&container->box, 0))
        engine_remove(task, container->box.id);
    box_unwatch(&container->box);
    keeper_release(task, true);
    if (*container->image_id)
        image_release(task->instance, container->image_id);
    ((struct state *)task->state)->container_id = "";
    ((struct state *)task->state)->image_id = "";
    container_free(container);
}

static int docker_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    const char *id = ((const struct state *)task->state)->container_id;

    return container_is_trusted(task) ? engine_exec(task, id, io)
                                      : engine_exec_directly(task, id, io);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | NOMAD_EXEC_IN_TASK,
    .isolation = NOMAD_FS_IMAGE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = docker_fingerprint,
    .validate = docker_validate,
    .start = docker_start,
    .recover = docker_recover,
    .stop = docker_stop,
    .signal = docker_signal,
    .exec = docker_exec,
    .stats = docker_stats,
    .destroy = docker_destroy,
    .forget = container_forget,
    .cores = engine_cores,
    .prefetch = image_prefetch,
};

NOMAD_FACT("settings_options", "endpoint=docker.endpoint "
                               "auth.config=docker.auth.config "
                               "auth.helper=docker.auth.helper "
                               "tls.cert=docker.tls.cert "
                               "tls.key=docker.tls.key "
                               "tls.ca=docker.tls.ca "
                               "gc.image=docker.cleanup.image:bool "
                               "gc.image_delay=docker.cleanup.image.delay "
                               "gc.container=docker.cleanup.container:bool "
                               "volumes.enabled=docker.volumes.enabled:bool "
                               "volumes.enabled=driver.docker.volumes:bool "
                               "volumes.selinuxlabel=docker.volumes.selinuxlabel "
                               "allow_caps=docker.caps.allowlist:list "
                               "allow_caps=docker.caps.whitelist:list "
                               "allow_privileged=docker.privileged.enabled:bool "
                               "nvidia_runtime=docker.nvidia_runtime");
NOMAD_FACT("environment", "DOCKER_HOST DOCKER_CONFIG DOCKER_CERT_PATH DOCKER_TLS_VERIFY");
NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_PLUGIN(DRIVER, "docker", "0.1.0", &driver, .config = &settings_schema,
             .state_size = sizeof(struct plugin_state), .init = docker_init,
             .fini = docker_fini);
NOMAD_FACT("hardening", "setting");
NOMAD_FACT("private_variables", "DOCKER_CONFIG DOCKER_CERT_PATH");
NOMAD_FACT("network", "own");
NOMAD_FACT("root_options", "populate_volumes");
NOMAD_FACT("unknown_options", "args image load network_mode ports");
NOMAD_FACT("inert_options",
           "args dns_options dns_search_domains dns_servers extra_hosts hostname "
           "labels logging network_aliases");

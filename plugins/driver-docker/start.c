/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a Docker container, and recovers from an interrupted start.
 *
 * An engine can be killed at any moment of a start. Then the container's supervisor
 * (shim.h) and the restarted engine determine how far the start progressed:
 *
 *   the engine died ...           what remains      result
 *   before there was a process    nothing           a new start
 *   before the program began      a blocked pipe    the process is ended; a new start
 *   before it recorded the start  a used pipe       the next engine gets the event again
 *   after the program had ended   its exit status   the task has ended with this status
 *
 * The restarted engine removes these remains. If this driver was not running or too slow
 * to inspect them first, it checks the container for mount point folders. If they exist,
 * the program may have run, and the task fails.
 *
 * A task never runs twice because its engine died. */
#include <poll.h>
#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

#include "common/engine/image_devices.h"
#include "common/engine/private_images.h"
#include "docker.h"

#define HEALTH_INTERVAL_MIN_NS 5000000000
#define HEALTH_START_PERIOD_MIN_NS 1000000 /* 0 selects the period of the image */

/* Maximum number of polls for a restarted engine, at two per second. The engine does not
 * announce that it has started. */
#define ENGINE_POLLS_MAX 120
/* Maximum number of polls until the engine reports that the program runs, five per
 * second.
 * */
#define NOTICE_POLLS_MAX 50
#define EARLY_MS 5

/* Returns the name of the task's container: a task has one at a time. */
static char *container_name_format(const struct nomad_task *task)
{
    char *name;

    if (asprintf(&name, "%s-%s", task->name, task->alloc_id) < 0)
        abort();
    return name;
}

/* ---- recovery ---------------------------------------------------------------------- */
/* The container of an interrupted start. */
struct previous_start {
    char id[80]; /* "": unknown */
    char *image;
    int shim;    /* descriptor on which the supervisor reports its end, or -1 */
    bool exited; /* the supervisor has reported the end, with `code` */
    int64_t code;
    struct shim_gate gate;
    /* no supervisor was found after the engine stopped; the restarted engine may have
     * removed it first */
    bool unseen;
    bool runs;    /* the engine reports the container as running */
    bool refused; /* the engine reports why the start failed */
    bool lost;    /* the container may have run, and its exit is unknown */
};
#define NOTHING_BEFORE                                                                   \
    {                                                                                    \
        .shim = -1, .gate = {.fd = -1 }                                                  \
    }

static void previous_start_done(struct previous_start *start)
{
    if (start->shim >= 0)
        close(start->shim);
    if (start->gate.fd >= 0)
        close(start->gate.fd);
    free(start->image);
}

/* Returns true if the engine has recorded a start or an end. "0001-01-01T00:00:00Z" means
 * never. A container that ran while the engine was down can lack one of these times. */
static bool container_has_run(const json_t *state)
{
    return json_is_true(json_object_get(state, "Running")) ||
           strncmp(json_text(state, "StartedAt"), "0001-", 5) != 0 ||
           strncmp(json_text(state, "FinishedAt"), "0001-", 5) != 0;
}

/* Requests the state from the engine. Returns 1 if the container has run or runs, 0 if it
 * was created but not started, -ENOENT if there is none, -EAGAIN if the engine does not
 * respond. */
static int container_check_created(struct nomad_task *task, struct previous_start *start)
{
    char *name = container_name_format(task);
    struct http_answer answer;
    struct start_guard guard;
    int r = engine_request_limited(
        task, task->instance,
        start_guard_request(&guard, task, container_is_trusted(task), "GET"), NULL,
        &answer, "/containers/%s/json", name);
    const json_t *labels =
        json_object_get(json_object_get(answer.json, "Config"), "Labels");
    const json_t *now = json_object_get(answer.json, "State");

    free(name);
    if ((r < 0 && r != -EFBIG) ||
        (answer.status >= 300 && !answer_is_not_found(&answer))) {
        r = nomad_fail(task, -EAGAIN,
                       "cannot check whether the task's container exists: %s",
                       answer.message);
    } else if (answer.status >= 300 ||
               strcmp(json_text(labels, TASK_LABEL), task->id) != 0) {
        r = -ENOENT;
    } else {
        struct state *st = task->state;
        long long out = 0, err = 0;

        (void)sscanf(json_text(labels, MARK_LABEL), "%lld %lld", &out, &err);
        st->output.out_mark = out;
        st->output.err_mark = err;
        snprintf(start->id, sizeof start->id, "%s", json_text(answer.json, "Id"));
        free(start->image);
        start->image = strdup(json_text(answer.json, "Image"));
        start->runs = json_is_true(json_object_get(now, "Running"));
        start->refused = *json_text(now, "Error") != '\0';
        r = container_has_run(now);
    }
    answer_done(&answer);
    return r;
}

/* Sends the event of the container's start to the engine until the engine has recorded
 * the start. A busy supervisor can miss a request, and an engine that restarts loses the
 * event. */
static bool container_announce(struct nomad_task *task,
                               const struct previous_start *start)
{
    struct docker_shims *shims = &plugin_of(task->instance)->shims;
    struct timespec pause = { 0, 200000000 };
    struct pollfd supervisor = { .fd = start->shim, .events = POLLIN };
    bool sent = false;

    for (int i = 0; i < NOTICE_POLLS_MAX; i++) {
        struct http_answer answer;
        bool runs;
        int r;

        sent = sent || shim_announce(shims, start->id);
        if (!sent && (start->shim < 0 || poll(&supervisor, 1, 0) != 0))
            return false; /* the process or its supervisor has ended */
        r = engine_request(task, task->instance, "GET", NULL, &answer,
                           "/containers/%s/json", start->id);
        runs = r == 0 && container_has_run(json_object_get(answer.json, "State"));
        answer_done(&answer);
        if (runs)
            return true;
        sent = sent && r == 0;
        nanosleep(&pause, NULL);
    }
    return false;
}

/* Returns true if the container's program was never executed, and then kills the process
 * that was waiting to execute it. */
static bool container_kill_if_unstarted(struct nomad_task *task,
                                        struct previous_start *start)
{
    struct docker_shims *shims = &plugin_of(task->instance)->shims;

    if (shim_begun(&start->gate) == BEGUN_UNKNOWN)
        shim_gate(shims, start->id, &start->gate);
    if (shim_begun(&start->gate) != BEGUN_NO)
        return false;
    shim_end(shims, start->id);
    return shim_begun(&start->gate) == BEGUN_NO;
}

/* Returns a positive value if the program may have run. The runtime creates folders for
 * mounts just before the program begins, and they remain in the container after a
 * cleanup. If the engine returns an error because it has no files of the container, its
 * creation was not completed. */
static int container_may_have_run(struct nomad_task *task,
                                  const struct previous_start *start)
{
    struct http_answer answer;
    int r = engine_request(task, task->instance, "GET", NULL, &answer,
                           "/containers/%s/changes", start->id);
    const json_t *object;
    size_t i;

    json_array_foreach (answer.json, i, object) {
        const char *path = json_text(object, "Path");

        if (!strcmp(path, "/alloc") || !strcmp(path, "/local") ||
            !strcmp(path, "/secrets"))
            r = 1;
    }
    answer_done(&answer);
    if (r == -EFBIG) /* Only the program can have changed so many files. */
        return 1;
    return r < 0 ? -EAGAIN : r;
}

/* Makes the engine aware of a container that runs without its knowledge. If that fails,
 * the container is terminated and its result is lost, and the container must not be
 * started again. */
static int container_recover(struct nomad_task *task, struct previous_start *start)
{
    struct docker_shims *shims = &plugin_of(task->instance)->shims;
    bool known;

    if (start->shim < 0)
        start->shim = shim_wait(shims, start->id);
    known = container_announce(task, start);
    /* The container can have ended before the engine received the event. */
    start->exited = shim_has_exited(start->shim, 0, &start->code);
    if (known || start->exited)
        return 1;
    /* The caller waits for the engine to restart, and tries again. */
    if (engine_was_lost())
        return nomad_fail(task, -EAGAIN, "the Docker Engine has stopped again");
    shim_end(shims, start->id);
    start->lost = true;
    return 1;
}

/* Finds the container of an interrupted start. The engine may have been killed after it
 * started the container and before it recorded the start. */
static int start_find_container(struct nomad_task *task, struct previous_start *start)
{
    struct docker_shims *shims = &plugin_of(task->instance)->shims;
    int r = container_check_created(task, start);

    if (r < 0)
        return r;
    if (!start->runs && container_kill_if_unstarted(task, start))
        return 0;
    start->exited = start->exited || shim_has_exited(start->shim, 0, &start->code);
    if (start->exited || r > 0)
        return 1;
    switch (shim_get_state(shims, start->id, &start->code)) {
    case SHIM_ENDED:
        start->exited = true;
        return 1;
    case SHIM_CREATED: /* also reported if the request to start was interrupted */
        if (shim_begun(&start->gate) == BEGUN_YES)
            return container_recover(task, start);
        shim_end(shims, start->id);
        start->lost = true;
        return 1;
    case SHIM_RUNS:
        return container_recover(task, start);
    case SHIM_SILENT: /* also reported if a supervisor is too busy to respond */
        if (shim_begun(&start->gate) == BEGUN_YES)
            return container_recover(task, start);
        break;
    }
    /* Look for traces of a run only if no supervisor was found after the engine stopped.
     * A supervisor would have shown whether the program had begun. */
    r = start->unseen && !start->refused ? container_may_have_run(task, start) : 0;
    start->lost = r > 0;
    return r;
}

/* ---- starting ---------------------------------------------------------------------- */
/* Creates the container. If the name is in use, the existing container belongs to an
 * earlier attempt of the same start. */
static int container_create(struct nomad_task *task, const struct config *config,
                            json_t *body, char *ret_id, size_t size)
{
    const struct settings *settings = task->instance->config;
    int64_t tries = config->container_exists_attempts
                        ? config->container_exists_attempts
                        : settings->container_exists_attempts;
    char *name = container_name_format(task);
    struct http_answer answer;
    int r;

    for (;;) {
        r = engine_request(task, task->instance, "POST", body, &answer,
                           "/containers/create?name=%s", name);
        if (r < 0 || answer.status != 409 || tries-- <= 0)
            break;
        answer_done(&answer);
        engine_remove(task, name);
    }
    if (r == 0 && answer.status >= 300)
        r = nomad_fail(
            task, answer.status == 404 ? -ENOENT : engine_get_error_code(answer.message),
            "Failed to create container: %s%s", engine_explain_error(answer.message),
            engine_shorten_error(answer.message));
    if (r == 0)
        snprintf(ret_id, size, "%s", json_text(answer.json, "Id"));
    answer_done(&answer);
    free(name);
    return r;
}

/* Returns true if the request for a container names a volume. */
static bool host_config_has_volume(const json_t *host, const char *name)
{
    size_t length = strlen(name), i;
    const json_t *item;

    json_array_foreach (json_object_get(host, "Mounts"), i, item)
        if (!strcmp(json_text(item, "Source"), name))
            return true;
    json_array_foreach (json_object_get(host, "Binds"), i, item) {
        const char *bind = json_string_value(item);

        if (bind && !strncmp(bind, name, length) && bind[length] == ':')
            return true;
    }
    return false;
}

bool config_requires_mounts(const struct config *config)
{
    return config->require_mounts || config->require_mounts_below.n;
}

int volume_check_unmounted(struct nomad_task *task, const char *volume)
{
    const struct config *config = task->config;
    char path[PATH_MAX];

    snprintf(path, sizeof path, "/%s", volume); /* An image can write a relative one. */
    engine_normalize_path(path);
    if (config->require_mounts)
        return nomad_fail(
            task, -EINVAL,
            "require_mounts: a restart would delete the data in the image's "
            "VOLUME %s. Mount a volume or a tmpfs there. In a Compose file, "
            "add this path to the volumes of the service",
            path);
    for (uint32_t i = 0; i < config->require_mounts_below.n; i++) {
        char folder[PATH_MAX];
        size_t length;

        snprintf(folder, sizeof folder, "/%s", config->require_mounts_below.v[i]);
        engine_normalize_path(folder);
        length = folder[1] ? strlen(folder) : 0;
        if (!strncmp(path, folder, length) && (!path[length] || path[length] == '/'))
            return nomad_fail(
                task, -EINVAL,
                "require_mounts_below: the image's VOLUME %s hides a part "
                "of %s, and a restart would delete its data. Mount a volume "
                "at exactly this path. In a manifest of Kubernetes, write "
                "it as a mountPath",
                path, folder);
    }
    return 0;
}

/* Returns true if another mount covers the volume. The engine adds one for a relative
 * VOLUME even if the job mounts this path. */
static bool mounts_cover_volume(const json_t *mounts, const json_t *volume)
{
    char path[PATH_MAX];
    const json_t *mount;
    size_t i;

    snprintf(path, sizeof path, "/%s", json_text(volume, "Destination"));
    engine_normalize_path(path);
    json_array_foreach (mounts, i, mount)
        if (mount != volume && !strcmp(json_text(mount, "Destination"), path))
            return true;
    return false;
}

/* Fails if the engine has added a volume, which it would delete with the container. */
static int container_check_mounts(struct nomad_task *task, const json_t *host,
                                  const char *id)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer,
                              "/containers/%s/json", id);
    const json_t *mount;
    size_t i;

    if (code == 0 && answer.status >= 300)
        code =
            nomad_fail(task, -EIO, "Failed to inspect the container: %s", answer.message);
    json_array_foreach (json_object_get(answer.json, "Mounts"), i, mount)
        if (code == 0 && !strcmp(json_text(mount, "Type"), "volume") &&
            !host_config_has_volume(host, json_text(mount, "Name")) &&
            !mounts_cover_volume(json_object_get(answer.json, "Mounts"), mount))
            code = volume_check_unmounted(task, json_text(mount, "Destination"));
    answer_done(&answer);
    return code;
}

/* Connects a created container to its extra_networks. Engines before 25.0 accept only one
 * network in the request that creates it. */
static int container_connect(struct nomad_task *task, const struct config *config,
                             const char *id)
{
    json_t *body = json_pack("{s:s,s:{s:o}}", "Container", id, "EndpointConfig",
                             "Aliases", json_from_strings(&config->network_aliases));
    int code = 0;

    for (uint32_t i = 0; code == 0 && i < config->extra_networks.n; i++) {
        const char *network = config->extra_networks.v[i];
        struct http_answer answer;

        code = engine_request(task, task->instance, "POST", body, &answer,
                              "/networks/%s/connect", network);
        if (code == 0 && answer.status >= 300)
            code = nomad_fail(task, -EIO, "Failed to join \"%s\" of extra_networks: %s",
                              network, answer.message);
        answer_done(&answer);
    }
    json_decref(body);
    return code;
}

/* Waits for the exit in a thread while the container is being started. A program can end,
 * and its supervisor be removed, before the engine responds to the start request. */
struct exit_watcher {
    struct docker_shims *shims;
    struct previous_start *start;
    atomic_bool over;
};

static void *container_wait_early_exit(void *arg)
{
    const struct timespec pause = { 0, EARLY_MS * 1000000 };
    struct exit_watcher *watcher = arg;
    struct previous_start *start = watcher->start;

    while (!atomic_load(&watcher->over) && !start->exited) {
        if (start->shim < 0)
            start->shim = shim_wait_early(watcher->shims, start->id);
        switch (shim_read_exit(start->shim, EARLY_MS, &start->code)) {
        case SHIM_EXIT_REPORTED:
            start->exited = true;
            break;
        case SHIM_EXIT_UNKNOWN: /* the process does not exist yet */
            if (start->shim >= 0)
                close(start->shim);
            start->shim = -1;
            nanosleep(&pause, NULL);
            break;
        case SHIM_EXIT_PENDING:
            break;
        }
    }
    return NULL;
}

static int container_request_start(struct nomad_task *task, struct previous_start *start,
                                   struct http_answer *ret)
{
    struct exit_watcher watcher = { .shims = &plugin_of(task->instance)->shims,
                                    .start = start };
    pthread_t thread;
    bool on = pthread_create(&thread, NULL, container_wait_early_exit, &watcher) == 0;
    struct start_guard guard;
    int r = engine_request_limited(
        task, task->instance,
        start_guard_request(&guard, task, container_is_trusted(task), "POST"), NULL, ret,
        "/containers/%s/start", start->id);

    atomic_store(&watcher.over, true);
    if (on)
        pthread_join(thread, NULL);
    /* the start request failed, so any exit code that was received belongs to another
     * process */
    if (r == 0 && ret->status >= 300) {
        start->exited = false;
        if (start->shim >= 0)
            close(start->shim);
        start->shim = -1;
        if (guard.has_killed)
            r = start_guard_fail(&guard);
    }
    return r;
}

static int container_run(struct nomad_task *task, struct previous_start *start)
{
    struct http_answer answer;
    int r = 0;

    /* Status 500 can mean that dockerd is busy: retry, as the engine's own clients do. */
    for (int i = 0; i < 5; i++) {
        struct timespec pause = { 0, 200000000 };

        r = container_request_start(task, start, &answer);
        if (r < 0 || answer.status != 500 ||
            strstr(answer.message, "executable file not found") ||
            strstr(answer.message, "port is already allocated"))
            break;
        answer_done(&answer);
        if (i < 4)
            nanosleep(&pause, NULL);
    }
    if (r == 0 && answer.status >= 300 && answer.status != 304)
        r = nomad_fail(task, engine_get_error_code(answer.message),
                       "Failed to start container %.12s: %s%s", start->id,
                       engine_explain_error(answer.message),
                       engine_shorten_error(answer.message));
    answer_done(&answer);
    if (r == 0 && start->shim < 0)
        start->shim = shim_wait(&plugin_of(task->instance)->shims, start->id);
    return r;
}

static json_t *container_get_networks(const json_t *inspected)
{
    return json_object_get(json_object_get(inspected, "NetworkSettings"), "Networks");
}

/* Reads the container's own address, if it has exactly one network of its own. */
static void container_get_address(struct nomad_task *task, const struct config *config,
                                  const struct previous_start *start,
                                  struct nomad_network *ret)
{
    static thread_local char ip[64], values[64][24];
    static thread_local const char *k[64], *v[64];
    struct http_answer answer;
    const char *name;
    json_t *n;

    ip[0] = '\0';
    if (engine_request(task, task->instance, "GET", NULL, &answer, "/containers/%s/json",
                       start->id) == 0 &&
        answer.status < 300) {
        json_object_foreach (container_get_networks(answer.json), name, n) {
            const char *four = json_text(n, "IPAddress"),
                       *six = json_text(n, "GlobalIPv6Address");

            ret->auto_advertise = strcmp(name, "bridge") && strcmp(name, "nat") &&
                                  strcmp(name, "host") && strcmp(name, "none");
            if (config->advertise_ipv6_address && *six) {
                snprintf(ip, sizeof ip, "%s", six);
                ret->auto_advertise = true;
            } else if (!*ip) {
                snprintf(ip, sizeof ip, "%s", four);
            }
        }
    }
    output_set_first_run(&((struct state *)task->state)->output, answer.json, ip);
    answer_done(&answer);
    ret->ip = ip;
    for (uint32_t i = 0; i < task->ports.n && ret->ports.n < 64; i++) {
        const struct nomad_port *port = task->ports.v[i];
        uint32_t at = ret->ports.n++;

        snprintf(values[at], sizeof values[at], "%lld",
                 (long long)docker_port_inside(task, config, port, start->image, false));
        k[at] = port->label;
        v[at] = values[at];
    }
    ret->ports.k = k;
    ret->ports.v = v;
}

static struct docker_container *container_from_start(struct nomad_task *task,
                                                     struct previous_start *start)
{
    struct docker_container *box = container_new(task, start->id, start->image);

    box->shim = start->shim;
    start->shim = -1;
    box->reported = start->exited;
    box->told_code = start->code;
    box->lost = start->lost;
    return box;
}

/* Reads the state from the supervisor after the engine died during the start: the process
 * may run, or have run. This must happen before the restarted engine removes the
 * supervisor. */
static void start_read_supervisor(struct nomad_task *task, struct previous_start *start)
{
    struct docker_shims *shims = &plugin_of(task->instance)->shims;

    if (start->shim < 0)
        start->shim = shim_wait(shims, start->id);
    if (shim_begun(&start->gate) == BEGUN_UNKNOWN)
        shim_gate(shims, start->id, &start->gate);
    start->unseen = start->shim < 0 && shim_begun(&start->gate) == BEGUN_UNKNOWN;
}

bool task_is_trusted(const struct nomad_task *task, const struct engine_rights *rights)
{
    const struct settings *settings = task->instance->config;

    return !rights->hardened || rights_are_privileged(rights) ||
           namespace_is_granted(&settings->old_runtime_namespaces, true, task->ns);
}

bool container_is_trusted(const struct nomad_task *task)
{
    const struct engine_rights rights = task_get_rights(task, task->config);

    return task_is_trusted(task, &rights);
}

int container_check_dev_mount(struct nomad_task *task, const char *id)
{
    const struct settings *settings = task->instance->config;

    if (container_is_trusted(task))
        return 0;
    return engine_check_dev_mount(task, id,
                                  settings->volumes && settings->volumes->enabled);
}

static bool health_interval_is_short(const json_t *check, const char *name)
{
    int64_t interval_ns = json_int(check, name);

    return interval_ns != 0 && interval_ns < HEALTH_INTERVAL_MIN_NS;
}

/* Slows the HEALTHCHECK of the image, because the engine's work for it does not count
 * toward the task's limits. The engine takes the omitted members from the image.
 * Only trusted tasks keep this check, because the driver cannot choose its streams. */
static int body_limit_health_check(struct nomad_task *task,
                                   const struct engine_rights *rights, json_t *body)
{
    struct http_answer image;
    json_t *check, *limits;
    int code;

    if (!rights->hardened || rights_are_privileged(rights) ||
        json_object_get(body, "Healthcheck"))
        return 0;
    if (!task_is_trusted(task, rights)) {
        json_object_set_new(body, "Healthcheck", json_pack("{s:[s]}", "Test", "NONE"));
        return 0;
    }
    code = image_describe(task, json_text(body, "Image"), &image);
    check = json_object_get(json_object_get(image.json, "Config"), "Healthcheck");
    limits = json_object();
    if (health_interval_is_short(check, "Interval"))
        json_object_set_new(limits, "Interval", json_integer(HEALTH_INTERVAL_MIN_NS));
    /* Requests before API 1.44 cannot set this interval, but can end its period. */
    if (health_interval_is_short(check, "StartInterval"))
        json_object_set_new(limits, "StartPeriod",
                            json_integer(HEALTH_START_PERIOD_MIN_NS));
    if (json_object_size(limits))
        json_object_set(body, "Healthcheck", limits);
    json_decref(limits);
    answer_done(&image);
    return code;
}

/* Tries to start the container. If the engine stops meanwhile, *start describes how far
 * the start progressed. */
static int container_start_once(struct nomad_task *task, struct nomad_network *ret,
                                struct previous_start *start)
{
    const struct plugin_state *plugin = task->instance->state;
    const struct config *config = task->config;
    const struct engine_rights rights = task_get_rights(task, config);
    json_t *body;
    int r;

    r = task_check_engine(task);
    if (r == 0)
        r = network_check_remapping(task);
    if (r == 0)
        r = image_get(task, config, &start->image);
    if (r < 0)
        return r;
    /* The mount points come first: with them, the host removes mounts that would also
     * prevent the start of the keeper. */
    body = container_json(task, config, start->image);
    r = body ? keeper_get(task) : -EINVAL;
    if (r < 0) {
        json_decref(body);
        image_release(task->instance, start->image);
        return r;
    }
    r = metadata_set_parent(task, plugin->cgroup_manager, config->network_mode,
                            json_object_get(body, "HostConfig"), "CgroupParent");
    if (r == 0)
        r = body_limit_health_check(task, &rights, body);
    if (r == 0)
        r = image_check_devices(task, &rights, start->image);
    if (r == 0)
        r = volumes_populate(task, body);
    if (r == 0)
        r = container_create(task, config, body, start->id, sizeof start->id);
    if (r == 0)
        r = hosts_link_create(task, json_object_get(body, "HostConfig"), start->id);
    if (r == 0)
        r = container_connect(task, config, start->id);
    if (r == 0)
        r = engine_check_description(task, start->id);
    if (r == 0)
        r = container_check_dev_mount(task, start->id);
    if (r == 0)
        r = container_check_log_attributes(task, &rights, start->id, NULL);
    if (r == 0 && config_requires_mounts(config))
        r = container_check_mounts(task, json_object_get(body, "HostConfig"), start->id);
    json_decref(body);
    if (r == 0)
        r = container_run(task, start);
    if (r < 0) {
        if (*start->id && engine_was_lost())
            start_read_supervisor(task, start);
        else if (*start->id)
            engine_remove(task, start->id);
        keeper_release(task, !engine_was_lost());
        image_release(task->instance, start->image);
        return r;
    }
    container_get_address(task, config, start, ret);
    return container_watch(container_from_start(task, start));
}

/* Waits until the engine responds again. Returns false on timeout, or if the task was
 * stopped meanwhile. */
static bool engine_wait_available(struct nomad_task *task)
{
    for (int i = 0; i < ENGINE_POLLS_MAX && !task->host->driver->unwanted(task); i++) {
        struct timespec pause = { 0, 500000000 };

        if (engine_is_available(task))
            return true;
        nanosleep(&pause, NULL);
    }
    return false;
}

/* Determines the result of a start during which the engine stopped (an upgrade, a crash),
 * after waiting for the engine. Returns the same as start_find_container(). If the engine
 * does not come back, a running container is left to the waiter thread. */
static int start_wait_result(struct nomad_task *task, struct previous_start *start)
{
    int64_t code;
    int r = -EAGAIN;

    while (r == -EAGAIN && engine_wait_available(task)) {
        engine_lost_clear();
        r = start_find_container(task, start);
        if (r == -EAGAIN && !engine_was_lost())
            return r;
    }
    if (r != -EAGAIN)
        return r;
    start->exited = start->exited || shim_has_exited(start->shim, 0, &start->code);
    if (*start->id && shim_begun(&start->gate) != BEGUN_NO &&
        (start->exited || shim_get_state(&plugin_of(task->instance)->shims, start->id,
                                         &code) == SHIM_RUNS))
        return 1;
    return nomad_fail(task, -EAGAIN,
                      "Failed to connect to docker daemon; check that dockerd is "
                      "running");
}

/* Starts to watch the container after the engine may have been down. */
static int container_watch_again(struct docker_container *box)
{
    box->away = true;
    keeper_use(box->box.task);
    if (*box->image_id)
        image_use(box->box.task->instance, box->image_id);
    return container_watch(box);
}

int docker_start(struct nomad_task *task, struct nomad_network *ret)
{
    int r, losses = 0;

    do {
        struct previous_start start = NOTHING_BEFORE;

        engine_lost_clear();
        r = container_start_once(task, ret, &start);
        if (r < 0 && engine_was_lost()) {
            if (!losses++)
                task->host->driver->event(
                    task, "The Docker Engine does not respond; the driver waits for it");
            r = start_wait_result(task, &start);
            if (r == 0)
                engine_remove(task, start.id);
            if (r == -EAGAIN && *start.id)
                r = -EINPROGRESS;
            if (r == 0 || r == -ENOENT)
                r = -EALREADY; /* the container was not started: try again */
            if (r > 0) {
                container_get_address(task, task->config, &start, ret);
                r = container_watch_again(container_from_start(task, &start));
            }
        }
        previous_start_done(&start);
    } while (r == -EALREADY && losses < ENGINE_LOSSES_MAX);
    return r == -EALREADY ? engine_fail_losses(task) : r;
}

/* ---- after a restart of the agent or of this plugin -------------------------------- */
/* Reads the ID of the task's container from the list of containers; start->id stays empty
 * if there is none. Other requests about a container block until its start has completed,
 * and the engine can be killed before it answers them. */
static void container_find_id(struct nomad_task *task, struct previous_start *start)
{
    /* The ID contains the name of the task, which can have quotation marks. */
    json_t *object = json_pack("{s:[s+]}", "label", TASK_LABEL "=", task->id);
    char *filters = json_dumps(object, JSON_COMPACT);
    struct http_answer answer;

    json_decref(object);
    if (!filters)
        return;
    if (engine_request(task, task->instance, "GET", NULL, &answer,
                       "/containers/json?all=1&filters=%s", filters) == 0 &&
        answer.status < 300)
        snprintf(start->id, sizeof start->id, "%s",
                 json_text(json_array_get(answer.json, 0), "Id"));
    answer_done(&answer);
    free(filters);
}

/* Recovers a task whose start was interrupted. A container that was never started is
 * removed, and the next start creates it again. */
static int recover_start(struct nomad_task *task)
{
    struct previous_start start = NOTHING_BEFORE;
    int r;

    start.unseen = true;
    container_find_id(task, &start);
    engine_lost_clear();
    r = start_find_container(task, &start);
    if (r == -EAGAIN && *start.id && engine_was_lost()) {
        start_read_supervisor(task, &start);
        r = start_wait_result(task, &start);
    }
    if (r > 0) {
        if (NOMAD_KNOWS(task, recovered_network) && task->recovered_network)
            container_get_address(task, task->config, &start, task->recovered_network);
        r = container_watch_again(container_from_start(task, &start));
    } else if (r == 0 || r == -ENOENT) {
        if (r == 0)
            engine_remove(task, start.id);
        r = nomad_fail(task, -ENOENT, "no container was started for this task");
    }
    previous_start_done(&start);
    return r;
}

int docker_recover(struct nomad_task *task)
{
    const struct state *st = task->state;
    struct http_answer answer;
    int r;

    if (!st->container_id || !*st->container_id)
        return recover_start(task);
    /* If the engine is down, the waiter thread waits for it. Only a response of the
     * engine can mark the task as exited. */
    r = engine_request_limited(task, task->instance,
                               ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL, &answer,
                               "/containers/%s/json", st->container_id);
    if (r == 0 && answer_is_not_found(&answer)) {
        answer_done(&answer);
        return nomad_fail(task, -EIDRM, "the container no longer exists");
    }
    answer_done(&answer);
    return container_watch_again(
        container_new(task, st->container_id, st->image_id ? st->image_id : ""));
}

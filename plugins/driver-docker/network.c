/* SPDX-License-Identifier: Apache-2.0 */
/* Connects Docker containers to the network of their task group.
 *
 * The launcher has created the network, but an engine cannot connect a container to it. A
 * helper container can (keeper/keeper.c). Each allocation has one such keeper for as long
 * as it has other containers; the keeper's image is embedded in this plugin. All
 * containers of the allocation use the keeper's host name, /etc/hosts and resolv.conf. */
#include <time.h>

#include "docker.h"

#include "common/engine/program_archive.h"
#include "common/text/text.h"

#define IMAGE "nomad-keeper"
/* Maximum number of polls for the keeper's readiness, at 100 per second. The engine
 * reports only that a container has started, not that it is ready. */
#define READY_POLLS_MAX 500
/* The keeper has one thread. To run a command in its container, runc starts a Go program
 * there, which needs several threads for a moment. */
#define KEEPER_THREADS_MAX 64
#define CREATE_TRIES 5

/* The keeper program, embedded at build time. */
__asm__(".section .rodata\n.balign 16\n.hidden keeper_begin\n.global "
        "keeper_begin\nkeeper_begin:\n"
        ".incbin \"" DOCKER_KEEPER
        "\"\n.hidden keeper_end\n.global keeper_end\nkeeper_end:\n.previous\n");
extern const uint8_t keeper_begin[] __attribute__((visibility("hidden")));
extern const uint8_t keeper_end[] __attribute__((visibility("hidden")));

struct network_holder {
    struct network_holder *next;
    char alloc_id[64];
    int users;
    pthread_mutex_t lock; /* held during requests to the engine */
};

/* ---- the image --------------------------------------------------------------------- */
/* Formats the image's tag from a hash of its content, because another version of this
 * plugin can embed a different keeper program. */
static void image_tag(char tag[20])
{
    uint64_t h = text_hash(0, keeper_begin, (size_t)(keeper_end - keeper_begin));

    snprintf(tag, 20, "%016llx", (unsigned long long)h);
}

uint8_t *keeper_build_archive(size_t *ret_n)
{
    return program_build_archive("keeper", keeper_begin,
                                 (size_t)(keeper_end - keeper_begin), ret_n);
}

/* Imports the embedded image, and returns the ID that the engine reports for it. */
static int keeper_import_image(struct nomad_task *task, char ret_id[KEEPER_IMAGE_ID])
{
    static const char *keys[] = { "Content-Type" }, *values[] = { "application/x-tar" };
    struct nomad_http_request rq = { .method = "POST", .headers = { 1, keys, values } };
    struct nomad_http_response rs = { 0 };
    uint8_t *tar = keeper_build_archive(&rq.body_n);
    char reason[512], tag[20];
    json_t *result = NULL;
    int code;

    rq.body = tar;
    image_tag(tag);
    code = engine_request_raw(task, task->instance, &rq, &rs,
                              "/images/create?fromSrc=-&repo=" IMAGE "&tag=%s", tag);
    if (code == 0 && rs.status < 300 && rs.body_n)
        result = json_loadb(rs.body, rs.body_n, JSON_DISABLE_EOF_CHECK, NULL);
    snprintf(ret_id, KEEPER_IMAGE_ID, "%s", json_text(result, "status"));
    if (code == 0 && strncmp(ret_id, "sha256:", strlen("sha256:")) != 0) {
        engine_read_error(rs.body, rs.body_n, reason, sizeof reason);
        code = nomad_fail(
            task, -EIO, "Failed to create the image for the group's network: %s", reason);
    }
    json_decref(result);
    task->host->http_free(&rs);
    free(tar);
    return code;
}

/* Returns the ID of an image that this process has imported. The keeper has
 * CAP_SYS_ADMIN, and the archive of a job can take any name, so the tag is not used. */
int keeper_get_image(struct nomad_task *task, char ret_id[KEEPER_IMAGE_ID])
{
    struct plugin_state *plugin = plugin_of(task->instance);
    int code;

    pthread_mutex_lock(&plugin->lock);
    memcpy(ret_id, plugin->keeper_image, KEEPER_IMAGE_ID);
    pthread_mutex_unlock(&plugin->lock);
    if (*ret_id) {
        struct http_answer answer;
        bool exists;

        code = engine_request(task, task->instance, "GET", NULL, &answer,
                              "/images/%s/json", ret_id);
        exists = code == 0 && answer.status < 300;
        answer_done(&answer);
        if (code < 0 || exists)
            return code;
    }
    code = keeper_import_image(task, ret_id);
    if (code < 0)
        return code;
    pthread_mutex_lock(&plugin->lock);
    memcpy(plugin->keeper_image, ret_id, KEEPER_IMAGE_ID);
    pthread_mutex_unlock(&plugin->lock);
    return 0;
}

/* ---- container --------------------------------------------------------------------- */
static json_t *pause_container_body(const struct nomad_task *task, const char *image_id)
{
    const struct nomad_task_network *network = task->network;
    json_t *host =
        json_pack("{s:s,s:[s],s:[s],s:[o],s:o,s:o,s:o,s:i,s:{s:s,s:{}}}", "NetworkMode",
                  "none", "CapDrop", "ALL", "CapAdd", "SYS_ADMIN", "Binds",
                  json_sprintf("%s:/network", network->netns), "Dns",
                  json_from_strings(&network->dns_servers), "DnsSearch",
                  json_from_strings(&network->dns_searches), "DnsOptions",
                  json_from_strings(&network->dns_options), "PidsLimit",
                  KEEPER_THREADS_MAX, "LogConfig", "Type", "json-file", "Config");
    json_t *body = json_pack("{s:s,s:[s,s],s:{s:s,s:s},s:o}", "Image", image_id, "Cmd",
                             "/keeper", "/network", "Labels", NODE_LABEL, task->node_id,
                             KEEPER_LABEL, task->alloc_id, "HostConfig", host);

    /* Tasks join the network of the first process, so that must be the keeper. */
    json_object_set_new(host, "Init", json_false());
    if (network->hostname && *network->hostname)
        json_object_set_new(body, "Hostname", json_string(network->hostname));
    return body;
}

static bool pause_container_is_running(struct nomad_task *task, const char *name)
{
    struct http_answer answer;
    bool yes =
        engine_request(task, task->instance, "GET", NULL, &answer, "/containers/%s/json",
                       name) == 0 &&
        answer.status < 300 &&
        json_is_true(json_object_get(json_object_get(answer.json, "State"), "Running"));

    answer_done(&answer);
    return yes;
}

/* Waits until the keeper prints that it has joined the network. */
static int keeper_wait_ready(struct nomad_task *task, const char *name)
{
    struct timespec pause = { 0, 10000000 };
    int r = 0;

    for (int i = 0; i < READY_POLLS_MAX && r == 0; i++) {
        struct nomad_http_request rq = { .method = "GET" };
        struct nomad_http_response rs = { 0 };
        bool ended = !pause_container_is_running(task, name), ready;

        r = engine_request_raw(task, task->instance, &rq, &rs,
                               "/containers/%s/logs?stdout=1&stderr=1", name);
        ready = r == 0 && !ended && rs.body_n && memmem(rs.body, rs.body_n, "ready", 5);
        if (r == 0 && ended)
            r = nomad_fail(task, -EIO, "Failed to join the group's network: %s",
                           rs.body_n > 8 ? (const char *)rs.body + 8
                                         : "the network's container has exited");
        task->host->http_free(&rs);
        if (ready)
            return 0;
        nanosleep(&pause, NULL);
    }
    return r < 0
               ? r
               : nomad_fail(
                     task, -ETIMEDOUT,
                     "Failed to join the group's network: its container did not respond");
}

void keeper_name(const struct nomad_task *task, char name[KEEPER_NAME])
{
    snprintf(name, KEEPER_NAME, "nomad_init_%s", task->alloc_id);
}

/* Sends a POST request about the keeper container. Returns -EEXIST if the name of the
 * container is in use. */
static int pause_container_request(struct nomad_task *task, json_t *body,
                                   const char *what, const char *path, const char *name)
{
    struct http_answer answer;
    int r = engine_request(task, task->instance, "POST", body, &answer, path, name);

    if (r == 0 && answer.status >= 400)
        r = nomad_fail(task,
                       answer.status == 409 ? -EEXIST
                                            : engine_get_error_code(answer.message),
                       "Failed to %s the container of the group's network: %s", what,
                       answer.message);
    answer_done(&answer);
    return r;
}

/* Creates the keeper container unless it is already running. The name contains the
 * allocation's ID, so a stopped container with this name is left over from an earlier
 * start: the engine can complete a request after the plugin process that sent it has
 * ended. */
static int keeper_create(struct nomad_task *task)
{
    char image_id[KEEPER_IMAGE_ID], name[KEEPER_NAME];
    json_t *body;
    int r;

    keeper_name(task, name);
    if (pause_container_is_running(task, name))
        return keeper_wait_ready(task, name);
    engine_remove(task, name);
    r = keeper_get_image(task, image_id);
    if (r < 0)
        return r;
    body = pause_container_body(task, image_id);
    r = -EEXIST;
    for (int i = 0; i < CREATE_TRIES && r == -EEXIST; i++) {
        r = pause_container_request(task, body, "create", "/containers/create?name=%s",
                                    name);
        if (r == -EEXIST && pause_container_is_running(task, name)) {
            json_decref(body);
            return keeper_wait_ready(task, name);
        }
        if (r == -EEXIST)
            engine_remove(task, name);
    }
    json_decref(body);
    if (r == 0)
        r = pause_container_request(task, NULL, "start", "/containers/%s/start", name);
    return r < 0 ? r : keeper_wait_ready(task, name);
}

/* ---- additional host names --------------------------------------------------------- */
struct hosts_output {
    char text[200];
    size_t n;
};

static void hosts_on_output(void *ref, int stream, const void *data, size_t size)
{
    struct hosts_output *output = ref;

    (void)stream;
    size = size < sizeof output->text - 1 - output->n
               ? size
               : sizeof output->text - 1 - output->n;
    memcpy(output->text + output->n, data, size);
    output->n += size;
}

/* Adds the task's extra_hosts to the /etc/hosts that the group's containers share. */
static int keeper_add_hosts(struct nomad_task *task)
{
    const nomad_strings *hosts = &((const struct config *)task->config)->extra_hosts;
    struct hosts_output output = { 0 };
    struct nomad_exit result = { .size = sizeof result };
    struct nomad_exec_io io = { .size = sizeof io,
                                .timeout_ns = 30 * INT64_C(1000000000),
                                .exit = &result,
                                .ref = &output,
                                .write = hosts_on_output,
                                .event_fd = -1 };
    char name[KEEPER_NAME];
    const char **command;
    int r;

    if (!hosts->n)
        return 0;
    command = calloc(hosts->n + 2, sizeof *command);
    if (!command)
        abort();
    command[0] = "/keeper";
    command[1] = "hosts";
    memcpy(command + 2, hosts->v, hosts->n * sizeof *command);
    io.command = (nomad_strings){ hosts->n + 2, command };
    keeper_name(task, name);
    r = engine_exec(task, name, &io);
    free(command);
    if (r == 0 && result.code)
        r = nomad_fail(task, engine_get_error_code(output.text),
                       "Failed to add extra_hosts to the group's network: %s",
                       output.text);
    return r;
}
/* ---- use by tasks ------------------------------------------------------------------ */
static struct network_holder *keeper_find(struct plugin_state *state,
                                          const char *alloc_id)
{
    struct network_holder *holder = state->keepers;

    while (holder && strcmp(holder->alloc_id, alloc_id))
        holder = holder->next;
    return holder;
}

bool keeper_is_known(struct nomad_instance *in, const char *alloc_id)
{
    struct plugin_state *state = plugin_of(in);
    bool known;

    pthread_mutex_lock(&state->lock);
    known = keeper_find(state, alloc_id) != NULL;
    pthread_mutex_unlock(&state->lock);
    return known;
}

bool keeper_is_needed(const struct nomad_task *task)
{
    const struct config *config = task->config;
    const struct state *state = task->state;

    return task->network && task->network->netns && *task->network->netns &&
           (!*config->network_mode || state->has_no_network_mode);
}

/* A container can use only the network namespaces that belong to its user namespace. */
int network_check_remapping(struct nomad_task *task)
{
    const struct config *config = task->config;
    bool needs_node = !strcmp(config->network_mode, "host") && !*config->userns_mode;
    bool is_remapped = false;
    struct http_answer info;
    const json_t *option;
    size_t i;

    if (!needs_node && !keeper_is_needed(task))
        return 0;
    engine_request(task, task->instance, "GET", NULL, &info, "/info");
    json_array_foreach (json_object_get(info.json, "SecurityOptions"), i, option)
        is_remapped |=
            json_is_string(option) && !strcmp(json_string_value(option), "name=userns");
    answer_done(&info);
    if (!is_remapped)
        return 0;
    return nomad_fail(task, -EINVAL,
                      "the %s \"%s\" does not work with the userns-remap of this node's "
                      "Docker Engine; remove the mode and publish the ports with "
                      "\"ports\", or run the engine without userns-remap",
                      needs_node ? "network_mode" : "group's network mode",
                      needs_node ? "host" : task->network->mode);
}

static struct network_holder *keeper_acquire(struct nomad_task *task)
{
    struct plugin_state *state = plugin_of(task->instance);
    struct network_holder *holder;

    pthread_mutex_lock(&state->lock);
    holder = keeper_find(state, task->alloc_id);
    if (!holder) {
        holder = calloc(1, sizeof *holder);
        if (!holder)
            abort();
        snprintf(holder->alloc_id, sizeof holder->alloc_id, "%s", task->alloc_id);
        pthread_mutex_init(&holder->lock, NULL);
        holder->next = state->keepers;
        state->keepers = holder;
    }
    holder->users++;
    pthread_mutex_unlock(&state->lock);
    return holder;
}

void keeper_use(struct nomad_task *task)
{
    if (keeper_is_needed(task))
        (void)keeper_acquire(task);
}

int keeper_get(struct nomad_task *task)
{
    struct network_holder *holder;
    int r;

    if (!keeper_is_needed(task))
        return 0;
    holder = keeper_acquire(task);
    pthread_mutex_lock(&holder->lock);
    r = keeper_create(task);
    if (r == 0)
        r = keeper_add_hosts(task);
    pthread_mutex_unlock(&holder->lock);
    if (r < 0)
        keeper_release(task, true);
    return r;
}

void keeper_release(struct nomad_task *task, bool remove)
{
    struct plugin_state *state = plugin_of(task->instance);
    struct network_holder *holder, **at;
    char name[KEEPER_NAME];

    if (!keeper_is_needed(task))
        return;
    keeper_name(task, name);
    pthread_mutex_lock(&state->lock);
    holder = keeper_find(state, task->alloc_id);
    pthread_mutex_unlock(&state->lock);
    if (!holder)
        return;
    /* later callers wait for the removal, and create a new keeper */
    pthread_mutex_lock(&holder->lock);
    pthread_mutex_lock(&state->lock);
    if (holder->users == 1 && remove) {
        pthread_mutex_unlock(&state->lock);
        engine_remove(task, name);
        pthread_mutex_lock(&state->lock);
    }
    if (--holder->users == 0) {
        for (at = &state->keepers; *at != holder; at = &(*at)->next)
            ;
        *at = holder->next;
        pthread_mutex_unlock(&holder->lock);
        pthread_mutex_destroy(&holder->lock);
        free(holder);
    } else {
        pthread_mutex_unlock(&holder->lock);
    }
    pthread_mutex_unlock(&state->lock);
}

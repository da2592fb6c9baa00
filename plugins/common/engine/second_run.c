/* SPDX-License-Identifier: Apache-2.0 */
/* Detects that another program has restarted a container, as `docker restart` does.
 *
 * The engine keeps the ID of the container, but reports a new start time. The task ends
 * with its first run, and the driver stops the second one. There is one exception: if no
 * driver has watched the restart, and the container has kept the address that the host
 * knows, then the second run continues as the task. */
#include "common/engine/engine.h"

#define SECOND_NS 1000000000LL

int64_t engine_get_time_ns(const json_t *object, const char *name)
{
    char text[40];
    int64_t seconds, fraction_ns;
    size_t length;

    snprintf(text, sizeof text, "%.38s ", json_text(object, name));
    if (!text_parse_stamp(text, strlen(text), &seconds, &fraction_ns, &length) ||
        seconds <= 0 || seconds >= INT64_MAX / SECOND_NS)
        return 0;
    return seconds * SECOND_NS + (fraction_ns > 0 ? fraction_ns : 0);
}

void output_set_first_run(struct output_place *output, const json_t *description,
                          const char *address)
{
    output->started_ns =
        engine_get_time_ns(json_object_get(description, "State"), "StartedAt");
    snprintf(output->address_buffer, sizeof output->address_buffer, "%s", address);
    output->address = output->address_buffer;
}

static bool network_has_address(const json_t *network, const char *address)
{
    return !strcmp(json_text(network, "IPAddress"), address) ||
           !strcmp(json_text(network, "GlobalIPv6Address"), address);
}

static bool container_has_lost_address(const json_t *description, const char *address)
{
    json_t *settings = json_object_get(description, "NetworkSettings"), *network;
    const char *name;

    if (!address || !*address || network_has_address(settings, address))
        return false;
    json_object_foreach (json_object_get(settings, "Networks"), name, network)
        if (network_has_address(network, address))
            return false;
    return true;
}

void box_note_run(struct engine_container *container, const json_t *description)
{
    const struct output_place *first = container->output;
    const json_t *state = json_object_get(description, "State");
    int64_t started_ns = engine_get_time_ns(state, "StartedAt");

    if (!started_ns || !json_is_true(json_object_get(state, "Running")))
        return;
    pthread_mutex_lock(&container->lock);
    if (container->watched_start_ns
            ? started_ns != container->watched_start_ns
            : started_ns != first->started_ns &&
                  container_has_lost_address(description, first->address))
        container->has_second_run = true;
    container->watched_start_ns = started_ns;
    pthread_mutex_unlock(&container->lock);
}

bool box_stop_second_run(struct engine_container *container)
{
    struct nomad_task *task = container->task;
    long long timeout_s = (task->kill_timeout.ns + SECOND_NS - 1) / SECOND_NS;
    struct nomad_http_request request = {
        .method = "POST",
        .timeout = { task->kill_timeout.ns + ENGINE_TIMEOUT_NS },
        .poll = box_poll_closing,
        .ref = container,
    };
    int code;

    task->host->driver->event(
        task, "Another program has restarted the container; the driver stops it");
    do {
        struct http_answer answer;

        /* Docker reads `t`, and Podman reads `timeout`. */
        code = engine_request_limited(task, task->instance, request, NULL, &answer,
                                      "/containers/%s/stop?t=%lld&timeout=%lld",
                                      container->id, timeout_s, timeout_s);
        if (code == 0 && answer.status >= 500 && !box_kill_processes(container))
            nomad_warn(task, "container %s could not be stopped: %s", container->id,
                       answer.message);
        answer_done(&answer);
    } while (code < 0 && !box_sleep(container, SECOND_NS));
    return code == 0;
}

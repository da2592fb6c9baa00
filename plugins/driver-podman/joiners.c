/* SPDX-License-Identifier: Apache-2.0 */
/* Stops the joiners of a task that restarts: the tasks that share its network or its user
 * namespace. Their network has ended with the previous container, which Podman cannot
 * remove while they exist. The restart policy of each joiner then applies.
 *
 * A joiner gets a new name before its signal. This name shows, even after a restart of
 * the agent, that the exit code 0 is not a success. */
#include "podman.h"

#include <time.h>

#define DISPLACED_SUFFIX "-displaced" /* The name of a task ends with an ID instead. */
#define SIGNAL_LABEL "nomad.kill_signal"
#define TIMEOUT_LABEL "nomad.kill_timeout_ns"
#define DEFAULT_TIMEOUT_NS 30000000000 /* for containers of earlier builds */
/* Time in which a joiner's own task reads its result, and removes the container. */
#define REMOVAL_WAIT_NS 10000000000
#define POLL_NS 200000000

void joiner_set_labels(const struct nomad_task *task, json_t *labels)
{
    json_object_set_new(labels, SIGNAL_LABEL, json_string(task->kill_signal));
    json_object_set_new(labels, TIMEOUT_LABEL,
                        json_sprintf("%lld", (long long)task->kill_timeout.ns));
}

bool joiner_is_displaced(const json_t *container)
{
    const char *suffix = strrchr(json_text(container, "Name"), '-');

    return suffix && !strcmp(suffix, DISPLACED_SUFFIX);
}

/* Returns the description of a container, which the caller releases, or NULL. */
static json_t *container_describe(struct nomad_task *task, const char *id)
{
    struct http_answer answer;
    json_t *container;

    (void)engine_request(task, task->instance, "GET", NULL, &answer,
                         "/containers/%s/json", id);
    container = json_incref(answer.json);
    answer_done(&answer);
    return container;
}

static bool container_is_running(const json_t *container)
{
    return json_is_true(json_object_get(json_object_get(container, "State"), "Running"));
}

static bool container_joins(const json_t *container, const char *owner_id)
{
    const json_t *id;
    size_t i;

    json_array_foreach (json_object_get(container, "Dependencies"), i, id)
        if (json_is_string(id) && !strcmp(json_string_value(id), owner_id))
            return true;
    return false;
}

/* Sends a request that has one parameter. Returns true if it has succeeded. */
static bool joiner_send(struct nomad_task *task, const char *id, const char *action,
                        const char *key, const char *value)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "POST", NULL, &answer,
                              "/containers/%s/%s?%s=%s", id, action, key, value);
    bool is_done = code == 0 && answer.status < 300;

    answer_done(&answer);
    return is_done;
}

/* Waits for the exit or the removal. Polls, because no request waits for a removal. */
static void joiner_wait(struct nomad_task *task, const char *id, bool awaits_removal,
                        int64_t timeout_ns)
{
    for (; timeout_ns > 0; timeout_ns -= POLL_NS) {
        json_t *joiner = container_describe(task, id);
        bool must_wait = joiner && (awaits_removal || container_is_running(joiner));

        json_decref(joiner);
        if (!must_wait)
            return;
        nanosleep(&(struct timespec){ .tv_nsec = POLL_NS }, NULL);
    }
}

/* Returns false if the joiner keeps running. */
static bool joiner_stop(struct nomad_task *task, const json_t *joiner)
{
    const json_t *labels = json_object_get(json_object_get(joiner, "Config"), "Labels");
    const char *id = json_text(joiner, "Id"), *signal = json_text(labels, SIGNAL_LABEL);
    const char *timeout = json_text(labels, TIMEOUT_LABEL);
    char name[100];

    if (!container_is_running(joiner))
        return true;
    snprintf(name, sizeof name, "%s" DISPLACED_SUFFIX, id);
    if (!joiner_is_displaced(joiner) && !joiner_send(task, id, "rename", "name", name))
        return false;
    (void)joiner_send(task, id, "kill", "signal", *signal ? signal : "SIGTERM");
    joiner_wait(task, id, false,
                *timeout ? strtoll(timeout, NULL, 10) : DEFAULT_TIMEOUT_NS);
    (void)joiner_send(task, id, "kill", "signal", "SIGKILL");
    return true;
}

/* The recursion ends, because a container can join only an older one. */
static void joiners_remove_listed(struct nomad_task *task, const json_t *containers,
                                  const char *owner_id)
{
    const json_t *entry;
    size_t i;

    json_array_foreach (containers, i, entry) {
        const char *id = json_text(entry, "Id");
        json_t *other = container_describe(task, id);

        if (container_joins(other, owner_id)) {
            joiners_remove_listed(task, containers, id);
            if (!task->host->driver->unwanted(task) && joiner_stop(task, other)) {
                joiner_wait(task, id, true, REMOVAL_WAIT_NS);
                engine_remove(task, id);
            }
        }
        json_decref(other);
    }
}

void joiners_remove(struct nomad_task *task, const char *owner)
{
    json_t *previous = container_describe(task, owner);
    struct http_answer list;
    char filter[160];

    if (!previous)
        return;
    snprintf(filter, sizeof filter, "{\"label\":[\"" ALLOC_LABEL "=%s\"]}",
             task->alloc_id);
    (void)engine_request(task, task->instance, "GET", NULL, &list,
                         "/containers/json?all=true&filters=%s", filter);
    joiners_remove_listed(task, list.json, json_text(previous, "Id"));
    answer_done(&list);
    json_decref(previous);
}

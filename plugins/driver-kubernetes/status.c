/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the status of a pod to the state of a task. */
#include "kube.h"

static const json_t *json_find_named(const json_t *list, const char *name)
{
    size_t i;
    json_t *value;

    json_array_foreach (list, i, value)
        if (!strcmp(json_text(value, "name"), name))
            return value;
    return NULL;
}

static void status_set_reason(struct pod_status *status, const char *reason,
                              const char *message)
{
    snprintf(status->reason, sizeof status->reason, "%s", reason);
    snprintf(status->message, sizeof status->message, "%s", message);
}

/* Sets the exit status from the container's terminated state. The runtime may never have
 * started the container. */
static void status_set_exit(struct pod_status *status, const json_t *end)
{
    const char *reason = json_text(end, "reason");

    status->life = POD_ENDED;
    status_set_reason(status, reason, json_text(end, "message"));
    status->code = json_int(end, "exitCode");
    status->signal = json_int(end, "signal");
    if (!status->signal && status->code > 128 && status->code < 160)
        status->signal = status->code - 128;
    status->oom = !strcmp(reason, "OOMKilled");
    status->unclear = !strcmp(reason, "ContainerStatusUnknown") ||
                      !strcmp(reason, "ContainerCannotRun") ||
                      !strcmp(reason, "StartError");
}

/* Sets why the container does not run yet: an init container, the container itself, or a
 * condition of the pod. */
static void status_set_waiting(struct pod_status *pod_status, const json_t *status,
                               const json_t *own)
{
    const json_t *list = json_object_get(status, "initContainerStatuses"), *state;
    size_t i;
    json_t *value;

    json_array_foreach (list, i, value) {
        state = json_object_get(json_object_get(value, "state"), "waiting");
        if (*json_text(state, "reason") &&
            strcmp(json_text(state, "reason"), "PodInitializing"))
            status_set_reason(pod_status, json_text(state, "reason"),
                              json_text(state, "message"));
    }
    state = json_object_get(json_object_get(own, "state"), "waiting");
    if (!*pod_status->reason && *json_text(state, "reason"))
        status_set_reason(pod_status, json_text(state, "reason"),
                          json_text(state, "message"));
    json_array_foreach (json_object_get(status, "conditions"), i, value)
        if (!*pod_status->reason && !strcmp(json_text(value, "type"), "PodScheduled") &&
            !strcmp(json_text(value, "status"), "False"))
            status_set_reason(pod_status, json_text(value, "reason"),
                              json_text(value, "message"));
}

/* Sets the reason of a pod that has ended without the exit of its container: it was
 * evicted, or its node or an init container failed. */
static void status_set_failed(struct pod_status *pod_status, const json_t *status)
{
    size_t i;
    json_t *value;

    pod_status->life = POD_ENDED;
    /* The code -1 means that the work may be complete, which prevents another run. */
    pod_status->code = *json_text(status, "reason") ? 1 : -1;
    pod_status->unclear = true;
    status_set_reason(
        pod_status, *json_text(status, "reason") ? json_text(status, "reason") : "Failed",
        json_text(status, "message"));
    json_array_foreach (json_object_get(status, "initContainerStatuses"), i, value) {
        const json_t *end =
            json_object_get(json_object_get(value, "state"), "terminated");

        if (!json_int(end, "exitCode"))
            continue;
        pod_status->code = json_int(end, "exitCode");
        if (!*pod_status->message)
            snprintf(pod_status->message, sizeof pod_status->message,
                     "init container %s exited with code %lld", json_text(value, "name"),
                     (long long)pod_status->code);
    }
    if (!*pod_status
              ->message) /* Kubernetes 1.20 sets no message for a pod that was deleted */
        snprintf(pod_status->message, sizeof pod_status->message,
                 "the cluster has not stored the result of the container");
}

static const json_t *status_find_condition(const json_t *status, const char *type)
{
    size_t i;
    json_t *condition;

    json_array_foreach (json_object_get(status, "conditions"), i, condition)
        if (!strcmp(json_text(condition, "type"), type))
            return condition;
    return NULL;
}

/* Returns true if all containers have terminated, but the pod has no final phase yet. A
 * kubelet that has ended the pod reports this only together with the final phase. */
static bool status_awaits_phase(const json_t *status)
{
    size_t i;
    json_t *container;

    json_array_foreach (json_object_get(status, "containerStatuses"), i, container)
        if (!json_object_get(json_object_get(container, "state"), "terminated"))
            return false;
    return !strcmp(json_text(status, "phase"), "Running");
}

/* Decides who has ended the pod. The exit code does not show this, because many programs
 * exit with 0 after SIGTERM. */
static void status_set_cause(struct pod_status *pod_status, const json_t *status)
{
    const json_t *disruption = status_find_condition(status, "DisruptionTarget");
    const char *reason = json_text(status, "reason");

    if (!strcmp(json_text(disruption, "status"), "True")) {
        pod_status->disrupted = true;
        status_set_reason(pod_status, json_text(disruption, "reason"),
                          json_text(disruption, "message"));
    } else if (pod_status->deleted) {
        pod_status->disrupted = true;
        status_set_reason(pod_status, "", "the pod was deleted");
    } else if (*reason && !strcmp(json_text(status, "phase"), "Failed")) {
        /* The pod has exceeded a limit of its own, and would do so in each run. */
        pod_status->unclear = true;
        status_set_reason(pod_status, reason, json_text(status, "message"));
    } else if (!pod_status->unclear && status_awaits_phase(status)) {
        pod_status->life = POD_RUNS;
    }
}

/* Returns true if the node does not respond. The cluster's node controller then sets the
 * condition Ready to false and keeps its reason, which is empty for a pod that was ready.
 * A kubelet always sets a reason. */
static bool is_node_silent(const json_t *status)
{
    const json_t *ready = status_find_condition(status, "Ready");

    return !strcmp(json_text(status, "reason"), "NodeLost") ||
           (!strcmp(json_text(ready, "status"), "False") && !*json_text(ready, "reason"));
}

void pod_get_status(const json_t *pod, const char *container, struct pod_status *ret)
{
    const json_t *status = json_object_get(pod, "status"), *own, *state;
    const json_t *meta = json_object_get(pod, "metadata");
    const char *phase = json_text(status, "phase");

    *ret = (struct pod_status){ .life = POD_WAITS };
    own = json_find_named(json_object_get(status, "containerStatuses"), container);
    state = json_object_get(own, "state");
    snprintf(ret->ip, sizeof ret->ip, "%s", json_text(status, "podIP"));
    snprintf(ret->node, sizeof ret->node, "%s",
             json_text(json_object_get(pod, "spec"), "nodeName"));
    ret->deleted = *json_text(meta, "deletionTimestamp");
    ret->grace_s = json_int(meta, "deletionGracePeriodSeconds");
    ret->silent = is_node_silent(status);
    if (json_object_get(state, "terminated"))
        status_set_exit(ret, json_object_get(state, "terminated"));
    else if (!strcmp(phase, "Failed"))
        status_set_failed(ret, status);
    else if (!strcmp(phase, "Succeeded"))
        ret->life = POD_ENDED;
    else if (json_object_get(state, "running"))
        ret->life = POD_RUNS;
    else
        status_set_waiting(ret, status, own);
    if (ret->life == POD_ENDED)
        status_set_cause(ret, status);
}

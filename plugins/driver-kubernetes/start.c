/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a pod, and recovers from an interrupted start.
 *
 * Secrets and objects of the manifest are created first, because the pod needs them. Each
 * start of the task has its own pod name, so a retry after a lost connection or a crash
 * of the agent finds the existing pod. While the pod waits for a node and its images, the
 * cluster's events about it become events of the task. */
#include <time.h>

#include "common/text/text.h"
#include "egress.h"
#include "kube.h"

/* Maximum number of attempts to create the pod, one per second, if the server confirms
 * that they have failed. */
#define TRIES 30
#define EVENTS_MAX 64

/* Sets the position from which output is forwarded: the size of the task's log file when
 * the pod was created. */
static void output_set_start(struct nomad_task *task, const json_t *pod)
{
    const json_t *notes =
        json_object_get(json_object_get(pod, "metadata"), "annotations");

    ((struct state *)task->state)->log_mark = atoll(json_text(notes, MARK_NOTE));
}

/* ---- creation ---------------------------------------------------------------------- */
/* Finds the pod of this start. Returns 1 and the pod, or 0 if there is none. */
static int pod_find(struct nomad_task *task, const char *namespace, const char *name,
                    json_t **ret_pod)
{
    struct http_answer answer;
    int r = kube_request(task, task->instance, "GET", NULL, &answer,
                         "/api/v1/namespaces/%s/pods/%s", namespace, name);
    const json_t *notes =
        json_object_get(json_object_get(answer.json, "metadata"), "annotations");

    if (r < 0 || (answer.status >= 300 && answer.status != 404))
        r = nomad_fail(task, -EAGAIN, "cannot check whether the task's pod exists: %s",
                       answer.message);
    else if (answer.status == 404)
        r = 0;
    else if (strcmp(json_text(notes, TASK_NOTE), task->id))
        r = nomad_fail(task, -EEXIST,
                       "a pod '%s' that does not belong to this task already "
                       "exists",
                       name);
    else
        r = 1;
    if (r == 1)
        *ret_pod = json_incref(answer.json);
    answer_done(&answer);
    return r;
}

/* Reports a rejected pod. An exceeded quota is a temporary error, an invalid pod is not.
 */
static int pod_fail_create(struct nomad_task *task, const struct http_answer *answer)
{
    bool later = answer->status >= 500 || answer->status == 429 ||
                 strstr(answer->message, "exceeded quota");

    if (strstr(answer->message, "PodSecurity \"restricted") &&
        !restricted_is_enabled(task->instance))
        return nomad_fail(task, -EINVAL,
                          "the cluster rejects the pod; set pod_security = "
                          "\"restricted\" in the configuration of the plugin: %s",
                          answer->message);
    return nomad_fail(task, later ? -EAGAIN : -EINVAL, "the cluster rejects the pod: %s",
                      answer->message);
}

/* Returns -EINPROGRESS if the task was stopped while the result was unknown. */
static int pod_create(struct nomad_task *task, const struct kubernetes_plan *plan,
                      json_t **ret_pod)
{
    bool may_exist = false; /* The next start would then create a second pod. */
    int r = -EAGAIN;

    for (int i = 0;
         (i < TRIES || may_exist) && r == -EAGAIN && !task->host->driver->unwanted(task);
         i++) {
        struct http_answer answer;

        if (i)
            nanosleep(&(struct timespec){ 1, 0 }, NULL);
        r = kube_request(task, task->instance, "POST", plan->pod, &answer,
                         "/api/v1/namespaces/%s/pods?fieldManager=nomad",
                         plan->namespace);
        if (r == 0 && answer.status < 300) {
            *ret_pod = json_incref(answer.json);
        } else if (may_exist || r < 0 || answer.status == 409 || answer.status >= 500) {
            /* The pod may have been created although the response was lost. */
            int found = pod_find(task, plan->namespace, plan->name, ret_pod);

            may_exist = found == -EAGAIN;
            r = found > 0 ? 0 : -EAGAIN;
            if (!found && answer.status && answer.status != 409)
                r = pod_fail_create(task, &answer);
        } else {
            r = pod_fail_create(task, &answer);
        }
        if (r == -EAGAIN && answer.status >= 300 && answer.status < 500 &&
            answer.status != 409)
            i = TRIES; /* the restart policy retries later */
        answer_done(&answer);
    }
    return r < 0 && may_exist ? -EINPROGRESS : r;
}

static int pod_prepare_objects(struct nomad_task *task,
                               const struct kubernetes_plan *plan, json_t *made)
{
    int r = egress_check(task, plan);

    if (r == 0)
        r = secret_apply(task, plan->namespace, plan->name, "-env",
                         json_incref(plan->env));
    if (r == 0)
        r = secret_apply(task, plan->namespace, plan->name, "-files",
                         json_incref(plan->files));
    return r < 0 ? r : objects_apply(task, plan->namespace, plan->objects, made);
}

/* ---- waiting for the start --------------------------------------------------------- */
struct reported_events {
    uint64_t v[EVENTS_MAX];
    size_t n;
    bool denied;
};

static bool event_mark_reported(struct reported_events *told, const char *text)
{
    uint64_t h = text_hash(0, text, strlen(text));

    for (size_t i = 0; i < told->n && i < EVENTS_MAX; i++)
        if (told->v[i] == h)
            return false;
    told->v[told->n++ % EVENTS_MAX] = h;
    return true;
}

/* Reports new events of the cluster about the pod. */
static void pod_report_events(struct pod *pod, struct reported_events *told)
{
    struct http_answer answer;
    json_t *e;
    size_t i;

    if (told->denied)
        return;
    if (kube_request(
            pod->task, pod->task->instance, "GET", NULL, &answer,
            "/api/v1/namespaces/%s/events?fieldSelector=involvedObject.uid%%3D%s",
            pod->namespace, pod->uid) == 0 &&
        answer.status == 403) {
        nomad_warn(pod->task, "the events of pods are not available: %s", answer.message);
        told->denied = true;
    }
    json_array_foreach (json_object_get(answer.json, "items"), i, e) {
        const char *reason = json_text(e, "reason"), *message = json_text(e, "message");
        bool bad = !strcmp(json_text(e, "type"), "Warning");
        char text[700];

        if (!bad && strcmp(reason, "Scheduled") && strcmp(reason, "Pulling"))
            continue;
        snprintf(text, sizeof text, "%s%s%s", bad ? reason : "", bad ? ": " : "",
                 message);
        if (event_mark_reported(told, text))
            pod->task->host->driver->event(pod->task, text);
    }
    answer_done(&answer);
}

/* Returns 0 if the pod can still start, otherwise an error that explains why it cannot.
 * The kubelet tries again by itself after CreateContainerConfigError (a secret or config
 * map is not there yet), CreateContainerError and RunContainerError: the pod waits, up to
 * start_timeout. */
static int pod_get_start_failure(struct nomad_task *task, const struct pod_status *now)
{
    /* Another pod can succeed, because its node may have the image or free capacity. */
    static const char *const of_this_pod[] = { "ErrImageNeverPull", "StartError",
                                               "ContainerCannotRun" };

    if (!strcmp(now->reason, "InvalidImageName"))
        return nomad_fail(task, -EINVAL, "the pod cannot run: %s: %s", now->reason,
                          now->message);
    for (size_t i = 0; i < sizeof of_this_pod / sizeof *of_this_pod; i++)
        if (!strcmp(now->reason, of_this_pod[i]))
            return nomad_fail(task, -EAGAIN, "the pod cannot run: %s: %s", now->reason,
                              now->message);
    if (!strcmp(now->reason, "ImagePullBackOff"))
        return nomad_fail(task, -EAGAIN, "Failed to pull the image: %s", now->message);
    return 0;
}

/* Reads the state of the pod. Returns false if the cluster does not report it. */
static bool pod_confirm_state(struct pod *pod)
{
    json_t *object = NULL;

    if (pod_find(pod->task, pod->namespace, pod->name, &object) == -EAGAIN)
        return false;
    if (!object) /* The watch has missed the end, as if another pod had this name. */
        pod_update_state(pod, json_null());
    pod_update_state(pod, object);
    json_decref(object);
    return true;
}

/* Returns -ECANCELED, or 0 if the state of the pod is unknown. Such a pod counts as
 * started, because the host repeats a failed `stop`, but not a failed `destroy`. */
static int pod_cancel_start(struct pod *pod)
{
    if (!pod_confirm_state(pod))
        return 0;
    return nomad_fail(pod->task, -ECANCELED,
                      "the task was stopped before its pod started");
}

static int pod_wait_start(struct pod *pod, int64_t until, struct reported_events *told)
{
    const struct kube_settings *settings = pod->task->instance->config;
    int64_t look = 0, pause = SECOND;
    char reason[64] = "";

    for (;;) {
        /* A pod can start while the API server is unreachable. */
        bool is_late = watch_now_ns() > until && pod_confirm_state(pod);
        struct pod_status now = pod_get_known_status(pod);
        int r = pod_get_start_failure(pod->task, &now);

        if (now.life > POD_WAITS || r < 0 || watch_now_ns() >= look ||
            strcmp(reason, now.reason)) {
            pod_report_events(pod, told);
            look = watch_now_ns() + pause;
            pause = pause < 10 * SECOND ? 2 * pause : pause;
            snprintf(reason, sizeof reason, "%s", now.reason);
        }
        if (r < 0)
            return r;
        if ((now.life == POD_GONE && now.disrupted) ||
            (now.life == POD_WAITS && now.deleted))
            return nomad_fail(pod->task, -EAGAIN,
                              "the pod was deleted before it started");
        if (now.life > POD_WAITS)
            return 0;
        if (pod->task->host->driver->unwanted(pod->task))
            return pod_cancel_start(pod);
        if (is_late)
            return nomad_fail(pod->task, -EAGAIN,
                              "the pod is not running after %lld s: %s: "
                              "%s",
                              (long long)(settings->start_timeout.ns / SECOND),
                              *now.reason ? now.reason : "Pending", now.message);
        pod_wait(pod, POD_WAITS, SECOND / 2);
    }
}

/* Fails only after the cluster has accepted the deletion of the pod, which could
 * otherwise start later, beside its successor. */
static int pod_wait_running(struct pod *pod)
{
    static const char text[] = "The pod has not started and cannot be deleted; the "
                               "driver retries. Restore its access to the cluster";
    struct nomad_task *task = pod->task;
    const struct kube_settings *settings = task->instance->config;
    int64_t until = watch_now_ns() + settings->start_timeout.ns;
    struct reported_events told = { .n = 0 };

    for (;;) {
        int r = pod_wait_start(pod, until, &told);

        if (r == 0 || pod_get_known_status(pod).life >= POD_ENDED ||
            pod_delete(task, pod, 1) == 0)
            return r;
        if (task->host->driver->unwanted(task))
            return 0; /* The host repeats the stop. */
        if (event_mark_reported(&told, text))
            task->host->driver->event(task, text);
        nanosleep(&(struct timespec){ 1, 0 }, NULL);
    }
}

static bool pod_declares_port(const json_t *pod, int64_t number)
{
    json_t *box, *port;
    size_t i, k;

    json_array_foreach (json_object_get(json_object_get(pod, "spec"), "containers"), i,
                        box)
        json_array_foreach (json_object_get(box, "ports"), k, port) {
            if (json_int(port, "containerPort") == number)
                return true;
        }
    return false;
}

/* Returns the pod's address and the group's ports that the pod declares. The host uses
 * them to find the task that a service belongs to. */
static void pod_get_address(struct pod *p, const json_t *pod, struct nomad_network *ret)
{
    static thread_local char ip[64], values[64][24];
    static thread_local const char *k[64], *v[64];
    const struct nomad_task *task = p->task;

    snprintf(ip, sizeof ip, "%s", pod_get_known_status(p).ip);
    ret->ip = ip;
    ret->auto_advertise = true;
    for (uint32_t i = 0; i < task->ports.n && ret->ports.n < 64; i++) {
        const struct nomad_port *port = task->ports.v[i];
        int64_t number = port->to > 0 ? port->to : port->value;
        uint32_t at = ret->ports.n;

        if (!pod_declares_port(pod, number))
            continue;
        ret->ports.n++;
        snprintf(values[at], sizeof values[at], "%lld", (long long)number);
        k[at] = port->label;
        v[at] = values[at];
    }
    ret->ports.k = k;
    ret->ports.v = v;
}

int kube_start(struct nomad_task *task, struct nomad_network *ret)
{
    json_t *made = json_array(), *pod = NULL;
    struct kubernetes_plan plan;
    struct pod *p;
    int r = plan_make(task, &plan);

    if (r < 0) {
        json_decref(made);
        return r;
    }
    output_set_start(task, plan.pod);
    p = pod_new(task, plan.namespace, plan.name, plan.container);
    p->files = p->files_shown = plan.files_hash;
    r = predecessors_wait(task, plan.namespace);
    if (r == 0)
        r = pod_prepare_objects(task, &plan, made);
    json_array_clear(plan.objects); /* The pod can be pending for minutes. */
    if (r == 0) /* A recovery lacks the variables that select the namespace. */
        r = task->host->driver->save(task);
    if (r == 0)
        r = pod_create(task, &plan, &pod);
    if (r == 0) {
        pod_update_state(p, pod);
        task->host->driver->save(task);
        objects_own(p, made);
        r = pod_wait_running(p);
    } else if (r == -EINPROGRESS) {
        r = pod_cancel_start(p);
    }
    if (r == 0) {
        pod_get_address(p, plan.pod, ret);
        r = pod_start_reporter(p);
    }
    json_decref(pod);
    json_decref(made);
    plan_done(&plan);
    return r;
}

/* ---- after a restart of the agent or of this plugin -------------------------------- */
static const char *pod_container_name(const json_t *pod)
{
    const json_t *notes =
        json_object_get(json_object_get(pod, "metadata"), "annotations");

    return json_text(notes, CONTAINER_NOTE);
}

/* Waits for an existing pod to start; it may still be waiting for a node or its images. A
 * pod that can never run is removed, so that the task is started again. */
static int pod_take_over(struct pod *p, const json_t *pod)
{
    struct nomad_task *task = p->task;
    int r;

    pod_update_state(p, pod);
    r = pod_wait_running(p);
    if (r == 0 && NOMAD_KNOWS(task, recovered_network) && task->recovered_network)
        pod_get_address(p, pod, task->recovered_network);
    if (r == 0)
        return pod_start_reporter(p);
    kube_destroy(task);
    return r == -ECANCELED ? r : -ENOENT;
}

/* If the pod exists, its objects exist, too. They must not be written again, because a
 * recovered task lacks the values of templates and secrets. */
static int pod_recover(struct nomad_task *task, const char *namespace, const char *name)
{
    const struct state *st = task->state;
    bool was_created = st->uid && *st->uid;
    json_t *pod = NULL;
    struct pod *p;
    int r = pod_find(task, namespace, name, &pod);

    if (r == 0 && was_created)
        return nomad_fail(task, -EIDRM, "the pod '%s' no longer exists", name);
    if (r == 0)
        return nomad_fail(task, -ENOENT, "no pod was started for this task");
    if (r < 0)
        return r;
    p = pod_new(task, namespace, name, pod_container_name(pod));
    if (!was_created) {
        output_set_start(task, pod);
        pod_update_state(p, pod);
        objects_own(p, NULL); /* the anchor owns the objects of the manifest */
    }
    r = pod_take_over(p, pod);
    json_decref(pod);
    return r;
}

int kube_recover(struct nomad_task *task)
{
    const struct state *st = task->state;
    struct kubernetes_plan plan;
    int r;

    if (st->pod && *st->pod)
        return pod_recover(task, st->namespace, st->pod);
    r = plan_make(task, &plan); /* The host may have discarded an unreadable state. */
    if (r < 0)
        return r;
    r = pod_recover(task, plan.namespace, plan.name);
    plan_done(&plan);
    return r;
}

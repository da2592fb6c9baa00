/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the Kubernetes driver's functions stop, destroy and fingerprint, and removes
 * pods that belong to no task. Starts are in start.c. */
#include <time.h>

#include "common/kubernetes/tenant.h"
#include "common/text/text.h"
#include "kube.h"

/* seconds to wait, after a pod's grace period, for its node to confirm the termination */
#define CONFIRM_S 30
/* Longest waits for the kubelet to update changed files. The host allows a command only
 * one minute more than its timeout, and a signal two minutes. These times also cover the
 * last check of the files, and the command that sends the signal. */
#define SIGNAL_FILES_WAIT_S 85
#define EXEC_FILES_WAIT_S 30
/* Interval in seconds of the search for pods of this node that no task owns. The search
 * is needed because a task whose state was never saved cannot report its pod. */
#define ORPHAN_SEARCH_S 300

/* ---- the plugin -------------------------------------------------------------------- */
static int kubernetes_init(struct nomad_instance *in)
{
    struct plugin_state *state = in->state;

    pthread_mutex_init(&state->lock, NULL);
    pthread_cond_init(&state->wake, NULL);
    return kube_init(in);
}

static void kubernetes_fini(struct nomad_instance *in)
{
    struct plugin_state *state = in->state;

    watches_end(state);
    kube_done(in);
    pthread_cond_destroy(&state->wake);
    pthread_mutex_destroy(&state->lock);
}

/* Checks the permissions that the driver needs. Returns the first missing one, or NULL.
 */
static const char *permission_find_missing(struct nomad_instance *in,
                                           const char *namespace)
{
    static const struct {
        const char *verb, *resource;
    } needs[] = { { "create", "pods" },
                  { "watch", "pods" },
                  { "delete", "pods" },
                  { "patch", "secrets" } };
    static thread_local char what[200];

    for (size_t i = 0; i < sizeof needs / sizeof *needs; i++) {
        json_t *q = json_pack(
            "{s:s,s:s,s:{s:{s:s,s:s,s:s}}}", "apiVersion", "authorization.k8s.io/v1",
            "kind", "SelfSubjectAccessReview", "spec", "resourceAttributes", "namespace",
            namespace, "verb", needs[i].verb, "resource", needs[i].resource);
        struct http_answer answer;
        bool denied =
            kube_request(in, in, "POST", q, &answer,
                         "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews") == 0 &&
            json_is_false(
                json_object_get(json_object_get(answer.json, "status"), "allowed"));

        answer_done(&answer);
        json_decref(q);
        if (denied) {
            snprintf(what, sizeof what,
                     "the driver's Kubernetes account has no permission to %s %s in "
                     "namespace '%s'",
                     needs[i].verb, needs[i].resource, namespace);
            return what;
        }
    }
    return NULL;
}

static int kubernetes_fingerprint(struct nomad_instance *in,
                                  struct nomad_fingerprint *out)
{
    struct plugin_state *state = in->state;
    struct kubernetes_access *access = access_get(in);
    char text[1400], *token;
    const char *missing;
    struct http_answer answer;
    int r;

    if (!access && access_is_configured(in))
        return -EINVAL; /* kube_init() has reported the reason */
    if (!access) {
        out->health(out->ref, NOMAD_UNDETECTED,
                    "no cluster is configured: set kubeconfig in the agent's plugin "
                    "\"kubernetes\"");
        return 0;
    }
    r = access_token(in, access, &token);
    access_token_free(token);
    if (r < 0) {
        access_release(in, access);
        return r;
    }
    r = kube_request(in, in, "GET", NULL, &answer, "/version");
    missing = r == 0 && answer.status < 300
                  ? permission_find_missing(in, access->namespace)
                  : NULL;
    if (r < 0 || answer.status >= 300 || missing) {
        snprintf(text, sizeof text, "Kubernetes at %s: %s", access->server,
                 missing ? missing : answer.message);
        out->health(out->ref,
                    state->cluster_responded ? NOMAD_UNHEALTHY : NOMAD_UNDETECTED, text);
    } else {
        const char *version = json_text(answer.json, "gitVersion");

        state->cluster_responded = true;
        out->set(out->ref, "driver.kubernetes", "1");
        out->set(out->ref, "driver.kubernetes.version", version + (*version == 'v'));
        out->set(out->ref, "driver.kubernetes.server", access->server);
        out->set(out->ref, "driver.kubernetes.namespace", access->namespace);
        out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    }
    answer_done(&answer);
    access_release(in, access);
    return 0;
}

/* ---- unknown pods ------------------------------------------------------------------ */
static bool pod_is_known(struct plugin_state *state, const char *namespace,
                         const char *name)
{
    const struct pod *pod;

    pthread_mutex_lock(&state->lock);
    for (pod = state->list;
         pod && (strcmp(pod->name, name) || strcmp(pod->namespace, namespace));
         pod = pod->next)
        ;
    pthread_mutex_unlock(&state->lock);
    return pod != NULL;
}

static void pod_remove_if_dangling(void *arg, const json_t *meta)
{
    const char *namespace = json_text(meta, "namespace"), *name = json_text(meta, "name");
    struct nomad_instance *in = arg;
    struct http_answer answer;
    int64_t s = 0, ns;
    size_t n;
    char stamp[64];

    snprintf(stamp, sizeof stamp, "%s ", json_text(meta, "creationTimestamp"));
    if (pod_is_known(in->state, namespace, name) ||
        !text_parse_stamp(stamp, strlen(stamp), &s, &ns, &n) ||
        time(NULL) - s < ORPHAN_SEARCH_S)
        return;
    nomad_info(in, "pod %s belongs to no task of this node; it is removed", name);
    kube_request(in, in, "DELETE", NULL, &answer, "/api/v1/namespaces/%s/pods/%s",
                 namespace, name);
    answer_done(&answer);
}

static void dangling_pod_remove(struct nomad_instance *in, const char *namespace)
{
    char *path =
        text_url_format("/api/v1/namespaces/%s/pods?labelSelector=" NODE_LABEL "%%3D%s",
                        namespace, in->node_id);
    struct http_answer answer;

    kube_list_metadata(in, path, pod_remove_if_dangling, in, &answer);
    answer_done(&answer);
    free(path);
}

/* Removes pods of this node that belong to no task. Such pods remain after a crash during
 * a start. */
static void pods_remove_dangling(struct nomad_instance *in)
{
    const struct kube_settings *settings = in->config;
    struct plugin_state *state = in->state;
    int64_t now = watch_now_ns() / SECOND;
    struct kubernetes_access *access;
    json_t *namespaces, *unused;
    const char *name;

    if (!state->looked_at)
        /* the first search comes later, after the host has recovered its tasks */
        state->looked_at = now;
    if (!*in->node_id || !state->cluster_responded ||
        now - state->looked_at < ORPHAN_SEARCH_S)
        return;
    state->looked_at = now;
    access = access_get(in);
    if (!access)
        return;
    namespaces = kube_tenants_list_namespaces(settings, access);
    access_release(in, access);
    json_object_foreach (namespaces, name, unused)
        dangling_pod_remove(in, name);
    json_decref(namespaces);
}

static int kubernetes_validate(struct nomad_instance *in, const void *task_config)
{
    return pod_check(in, task_config);
}

/* ---- exit and removal -------------------------------------------------------------- */
int pod_delete(struct nomad_task *task, struct pod *pod, int64_t grace_s)
{
    struct http_answer answer;
    int r = kube_request(task, task->instance, "DELETE", NULL, &answer,
                         "/api/v1/namespaces/%s/pods/%s?gracePeriodSeconds=%lld",
                         pod->namespace, pod->name, (long long)grace_s);

    if (r == 0 && answer.status >= 300 && answer.status != 404)
        r = nomad_fail(task, -EIO, "the pod cannot be deleted: %s", answer.message);
    /* The watch reports nothing about a pod that was never created. */
    if (answer.status == 404 && pod_get_known_status(pod).life == POD_WAITS)
        pod_update_state(pod, NULL);
    answer_done(&answer);
    return r;
}

/* Stops the pod. The kubelet sends the image's STOPSIGNAL; any other requested signal is
 * first sent through exec in the container. If that fails, the task keeps its time. */
static int kubernetes_stop(struct nomad_task *task, nomad_duration timeout,
                           const char *signal)
{
    struct pod *pod = task->user_data;
    int64_t grace = (timeout.ns + SECOND - 1) / SECOND;
    int r;

    if (!pod || pod_wait(pod, POD_RUNS, 0) >= POD_ENDED)
        return 0;
    pthread_mutex_lock(&pod->lock);
    pod->is_stopping = true;
    pthread_mutex_unlock(&pod->lock);
    if (!signal || !*signal)
        signal = task->kill_signal;
    if (*signal && strcmp(signal, "SIGTERM") && grace > 0) {
        r = kube_signal(task, signal);
        if (r == 0 && pod_wait(pod, POD_RUNS, timeout.ns) >= POD_ENDED)
            return 0;
        if (r == 0)
            grace = 0;
        else if (r != -ESRCH)
            task->host->driver->event(task, "The pod cannot receive kill_signal, and "
                                            "gets the stop signal of its image");
    }
    /* at least 1 second: with a grace period of 0, the cluster does not wait for the node
     */
    r = pod_delete(task, pod, grace > 0 ? grace : 1);
    if (r < 0 || pod_wait(pod, POD_RUNS, (grace + CONFIRM_S) * SECOND) >= POD_ENDED)
        return r;
    return nomad_fail(task, -ETIMEDOUT,
                      "the node '%s' did not report that the pod has terminated",
                      pod_get_known_status(pod).node);
}

static int kubernetes_signal(struct nomad_task *task, const char *signal)
{
    struct pod *pod = task->user_data;

    if (pod) /* the signal may announce changed files, so update them first */
        files_deliver(pod, SIGNAL_FILES_WAIT_S * SECOND);
    return kube_signal(task, signal);
}

static int kubernetes_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    struct pod *pod = task->user_data;

    if (pod) /* the command may be the change_script of a template */
        files_deliver(pod, EXEC_FILES_WAIT_S * SECOND);
    return kube_exec(task, io);
}

void kube_destroy(struct nomad_task *task)
{
    struct pod *pod = task->user_data;

    if (!pod)
        return;
    if (pod_get_known_status(pod).life != POD_GONE)
        pod_delete(task, pod, 1);
    secrets_remove(pod);
    pod_free(pod);
}

/* Stops watching the pod, which continues to run. */
static void pod_forget(struct nomad_task *task)
{
    if (task->user_data)
        pod_free(task->user_data);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | NOMAD_EXEC_IN_TASK | NOMAD_OWN_NETWORK |
             NOMAD_NO_MOUNTS | NOMAD_RUNS_ELSEWHERE,
    .isolation = NOMAD_FS_IMAGE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = kubernetes_fingerprint,
    .validate = kubernetes_validate,
    .prefetch = plan_check,
    .start = kube_start,
    .recover = kube_recover,
    .stop = kubernetes_stop,
    .signal = kubernetes_signal,
    .exec = kubernetes_exec,
    .stats = kube_stats,
    .destroy = kube_destroy,
    .forget = pod_forget,
    .collect = pods_remove_dangling,
};

NOMAD_FACT("environment", "KUBECONFIG KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT");
/* The usual login programs of a kubeconfig read these variables. */
NOMAD_FACT("private_variables", "AWS_CONFIG_FILE AZURE_CLIENT_CERTIFICATE_PATH "
                                "AZURE_CONFIG_DIR CLOUDSDK_CONFIG");
NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_PLUGIN(DRIVER, "kubernetes", "0.1.0", &driver, .config = &kube_settings_schema,
             .state_size = sizeof(struct plugin_state), .init = kubernetes_init,
             .fini = kubernetes_fini, .list_external = kube_list_external,
             .remove_external = kube_remove_external);
NOMAD_FACT("isolation", "elsewhere");
NOMAD_FACT("network", "own");
NOMAD_FACT("unknown_options",
           "image pod_spec manifest container namespace service_account");

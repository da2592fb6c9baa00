/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the pods and anchors of all clients, and deletes those that the servers select:
 * pods of lost nodes, and anchors of ended jobs (nomad/external.h). The cluster then
 * deletes the secrets and other objects that they own.
 *
 * A key is "pods NAMESPACE NAME UID" or "configmaps NAMESPACE NAME VERSION". */
#include <time.h>

#include "common/kubernetes/tenant.h"
#include "common/text/text.h"
#include "kube.h"

#define LIST_FAILURES_MAX 30

static void external_report(void *arg, const json_t *meta)
{
    struct nomad_external_list *out = arg;
    const json_t *labels = json_object_get(meta, "labels");
    const json_t *notes = json_object_get(meta, "annotations");
    const char *namespace = json_text(meta, "namespace"), *name = json_text(meta, "name");
    char key[512];

    if (*json_text(meta, "deletionTimestamp"))
        return;
    if (out->add_for_job) {
        snprintf(key, sizeof key, "configmaps %s %s %s", namespace, name,
                 json_text(meta, "resourceVersion"));
        out->add_for_job(out->ref, json_text(labels, NODE_LABEL),
                         json_text(notes, TENANT_NOTE), json_text(notes, JOB_NOTE), key);
    } else {
        snprintf(key, sizeof key, "pods %s %s %s", namespace, name,
                 json_text(meta, "uid"));
        out->add(out->ref, json_text(labels, NODE_LABEL), json_text(labels, ALLOC_LABEL),
                 key);
    }
}

static int external_list_namespace(struct nomad_instance *in, const char *namespace,
                                   struct nomad_external_list *out)
{
    const char *query = out->add_for_job ? "configmaps?labelSelector=" ANCHOR_LABEL
                                         : "pods?labelSelector=" ALLOC_LABEL;
    char *path = text_url_format("/api/v1/namespaces/%s/%-s", namespace, query);
    struct http_answer page;
    int r = 0;

    kube_list_metadata(in, path, external_report, out, &page);
    free(path);
    /* A missing right in one namespace must not prevent the cleanup of the others. */
    if (page.status == 403)
        nomad_warn(in, "cannot search for abandoned objects: %s", page.message);
    else if (page.status != 200)
        r = nomad_fail(in, -EAGAIN, "cannot list the namespace '%s': %s", namespace,
                       page.message);
    answer_done(&page);
    return r;
}

int kube_list_external(struct nomad_instance *in, struct nomad_external_list *out)
{
    struct kubernetes_access *access = access_get(in);
    json_t *namespaces, *unused;
    const char *name;
    int r = 0;

    if (!access)
        return 0; /* no cluster is configured */
    namespaces = kube_tenants_list_namespaces(in->config, access);
    access_release(in, access);
    json_object_foreach (namespaces, name, unused)
        if (r == 0)
            r = external_list_namespace(in, name, out);
    json_decref(namespaces);
    return r;
}

int object_delete_if(struct nomad_instance *in, const char *path, const char *field,
                     const char *value)
{
    json_t *options = json_pack("{s:{s:s}}", "preconditions", field, value);
    struct http_answer answer;
    int r = kube_request(in, in, "DELETE", options, &answer, "%-s", path);

    if (r < 0 || (answer.status >= 300 && answer.status != 404 && answer.status != 409))
        r = nomad_fail(in, -EAGAIN, "cannot delete %s: %s", path, answer.message);
    answer_done(&answer);
    json_decref(options);
    return r;
}

static int external_remove(struct nomad_instance *in, const char *key)
{
    char resource[16], namespace[64], name[256], identity[64], *path;
    int r;

    if (sscanf(key, "%15s %63s %255s %63s", resource, namespace, name, identity) != 4)
        return 0; /* no object has this key */
    if (strcmp(resource, "pods"))
        return anchor_remove(in, namespace, name, identity);
    path = text_url_format("/api/v1/namespaces/%s/pods/%s", namespace, name);
    r = object_delete_if(in, path, "uid", identity);
    free(path);
    return r;
}

int kube_remove_external(struct nomad_instance *in, const nomad_strings *keys)
{
    int r = 0;

    for (uint32_t i = 0; i < keys->n; i++)
        if (external_remove(in, keys->v[i]) < 0)
            r = -EAGAIN;
    return r;
}

/* Returns true if the task must still wait for this pod after `waited_ns`. A pod that is
 * not deleted runs on purpose, for example beside a canary. */
static bool predecessor_is_stopping(const struct nomad_task *task, const json_t *pod,
                                    int64_t waited_ns)
{
    const struct kube_settings *settings = task->instance->config;
    const json_t *meta = json_object_get(pod, "metadata");
    struct pod_status status;

    if (!strcmp(json_text(json_object_get(meta, "labels"), NODE_LABEL), task->node_id))
        return false;
    pod_get_status(pod, json_text(json_object_get(meta, "annotations"), CONTAINER_NOTE),
                   &status);
    if (!status.deleted || status.life >= POD_ENDED)
        return false;
    return settings->lost_after.ns <= 0 ||
           (waited_ns - settings->lost_after.ns) / SECOND <= status.grace_s;
}

/* Returns the number of pods to wait for, or -EAGAIN. */
static int predecessors_count(struct nomad_task *task, const char *namespace,
                              int64_t waited_ns)
{
    struct http_answer answer;
    char instance[HASH_SIZE];
    json_t *pod;
    size_t i;
    int r = 0;

    instance_format_hash(task, instance);
    kube_request(task, task->instance, "GET", NULL, &answer,
                 "/api/v1/namespaces/%s/pods?labelSelector=" INSTANCE_LABEL "%%3D%s",
                 namespace, instance);
    json_array_foreach (json_object_get(answer.json, "items"), i, pod)
        r += predecessor_is_stopping(task, pod, waited_ns);
    /* If the cluster denies the list, the cleanup has not deleted a pod either. */
    if (answer.status != 200 && answer.status != 401 && answer.status != 403)
        r = nomad_fail(task, -EAGAIN,
                       "cannot check whether a previous pod still runs: %s",
                       answer.message);
    answer_done(&answer);
    return r;
}

int predecessors_wait(struct nomad_task *task, const char *namespace)
{
    int64_t start_ns = watch_now_ns();
    bool is_reported = false;
    int failures = 0;

    /* The driver polls, because its watch covers only the pods of this node. */
    while (!task->host->driver->unwanted(task)) {
        int r = predecessors_count(task, namespace, watch_now_ns() - start_ns);

        if (r == 0 || (r < 0 && ++failures == LIST_FAILURES_MAX))
            return r;
        if (r > 0 && !is_reported) {
            task->host->driver->event(task,
                                      "Waiting until the previous pod has terminated");
            is_reported = true;
        }
        nanosleep(&(struct timespec){ 1, 0 }, NULL);
    }
    return nomad_fail(task, -ECANCELED, "the task was stopped before its pod started");
}

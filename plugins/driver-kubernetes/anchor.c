/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the objects of a manifest as long as their job, also while the job has no pod.
 *
 * An anchor is a config map that owns the objects of one instance of a task, such as
 * "web.app[0]". Its name depends on the instance and on the names of the objects, so
 * restarts, updates and other clients use the same anchor. An anchor is deleted when its
 * job has ended (external.c), or when the instance starts with other objects.
 *
 * A config map cannot own an object outside of the namespaces. The anchor lists the paths
 * of such objects, and the driver deletes those that it has last written for this anchor.
 */
#include "common/text/text.h"
#include "kube.h"

#define CONFIG_MAPS "/api/v1/namespaces/%s/configmaps"

void instance_format_hash(const struct nomad_task *task, char ret[HASH_SIZE])
{
    const char *parts[] = { task->ns, task->job_id, task->alloc_name, task->name };
    uint64_t hash = 0;

    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        hash = text_hash(hash, parts[i], strlen(parts[i]) + 1);
    snprintf(ret, HASH_SIZE, "%016llx", (unsigned long long)hash);
}

/* Returns true if the anchor belongs to another Nomad namespace. Its name and label do
 * not show this, because a job can choose names with the hashes of another job. */
static bool anchor_is_foreign(const struct nomad_task *task, const json_t *anchor)
{
    const json_t *meta = json_object_get(anchor, "metadata");
    const char *tenant = json_text(json_object_get(meta, "annotations"), TENANT_NOTE);

    return *tenant && strcmp(tenant, task->ns) != 0;
}

static int anchor_check_owner(struct nomad_task *task, const char *namespace,
                              const char *name)
{
    struct http_answer answer;
    int r = 0;

    kube_request(task, task->instance, "GET", NULL, &answer, CONFIG_MAPS "/%s", namespace,
                 name);
    if (answer.status != 200 && answer.status != 404)
        r = nomad_fail(task, -EAGAIN, "cannot read the config map '%s': %s", name,
                       answer.message);
    else if (anchor_is_foreign(task, answer.json))
        r = nomad_fail(task, -EEXIST,
                       "the config map '%s' belongs to another Nomad namespace: rename "
                       "the task",
                       name);
    answer_done(&answer);
    return r;
}

int anchor_apply(struct nomad_task *task, const char *namespace, const json_t *references,
                 struct kubernetes_owner *ret)
{
    json_t *paths = json_object(), *reference, *anchor;
    char instance[HASH_SIZE], key[24];
    struct http_answer answer;
    uint64_t hash = 0;
    size_t i;
    int r;

    json_array_foreach (references, i, reference) {
        const char *path = json_text(reference, "path");

        hash = text_hash(hash, path, strlen(path) + 1);
        snprintf(key, sizeof key, "%zu", i);
        if (json_is_false(json_object_get(reference, "namespaced")))
            json_put_text(paths, key, path);
    }
    instance_format_hash(task, instance);
    ret->kind = "ConfigMap";
    snprintf(ret->name, sizeof ret->name, ANCHOR_PREFIX "%s-%016llx", instance,
             (unsigned long long)hash);
    r = anchor_check_owner(task, namespace, ret->name);
    if (r < 0) {
        json_decref(paths);
        return r;
    }
    /* The ID of the task changes the version, which cancels a pending anchor_remove(). */
    anchor = json_pack("{s:s,s:s,s:o,s:{s:s,s:{s:s,s:s},s:{s:s,s:s,s:s}}}", "apiVersion",
                       "v1", "kind", ret->kind, "data", paths, "metadata", "name",
                       ret->name, "labels", ANCHOR_LABEL, instance, NODE_LABEL,
                       task->node_id, "annotations", TENANT_NOTE, task->ns, JOB_NOTE,
                       task->job_id, TASK_NOTE, task->id);
    r = kube_request(task, task->instance, "APPLY", anchor, &answer,
                     CONFIG_MAPS "/%s?fieldManager=nomad&force=true", namespace,
                     ret->name);
    if (r < 0 || answer.status >= 300)
        r = nomad_fail(
            task, -EAGAIN,
            "cannot write the config map that owns the objects of the manifest: %s",
            answer.message);
    snprintf(ret->uid, sizeof ret->uid, "%s",
             json_text(json_object_get(answer.json, "metadata"), "uid"));
    answer_done(&answer);
    json_decref(anchor);
    return r;
}

/* Reads an object. If it does not exist, the result is 0, and the answer has no JSON. */
static int object_read(struct nomad_instance *in, const char *path,
                       struct http_answer *ret)
{
    kube_request(in, in, "GET", NULL, ret, "%-s", path);
    if (ret->status == 200 || ret->status == 404)
        return 0;
    return nomad_fail(in, -EAGAIN, "cannot read %s: %s", path, ret->message);
}

/* Deletes the objects that the anchor lists. A pod with an account may be able to write
 * an anchor, so the object itself must confirm that it belongs to the anchor. */
static int anchor_remove_listed(struct nomad_instance *in, const json_t *anchor)
{
    const char *uid = json_text(json_object_get(anchor, "metadata"), "uid"), *key;
    json_t *paths = json_object_get(anchor, "data"), *unused;
    int r = 0;

    json_object_foreach (paths, key, unused) {
        const char *path = json_text(paths, key);
        struct http_answer answer;
        const json_t *meta;

        if (strncmp(path, "/apis/", strlen("/apis/")) || strchr(path, '?') ||
            strstr(path, "/.."))
            continue;
        r = object_read(in, path, &answer);
        meta = json_object_get(answer.json, "metadata");
        if (meta &&
            !strcmp(json_text(json_object_get(meta, "annotations"), ANCHOR_NOTE), uid))
            r = object_delete_if(in, path, "uid", json_text(meta, "uid"));
        answer_done(&answer);
        if (r < 0)
            break;
    }
    return r;
}

int anchor_remove(struct nomad_instance *in, const char *namespace, const char *name,
                  const char *version)
{
    char *path = text_url_format(CONFIG_MAPS "/%s", namespace, name);
    struct http_answer answer;
    int r = object_read(in, path, &answer);
    const json_t *meta = json_object_get(answer.json, "metadata");

    if (meta && !strcmp(json_text(meta, "resourceVersion"), version)) {
        r = anchor_remove_listed(in, answer.json);
        if (r == 0)
            r = object_delete_if(in, path, "resourceVersion", version);
    }
    answer_done(&answer);
    free(path);
    return r;
}

/* After a failure, the next start or the end of the job deletes the anchor. */
void anchors_remove_outdated(struct nomad_task *task, const char *namespace,
                             const char *current)
{
    char instance[HASH_SIZE];
    struct http_answer answer;
    json_t *anchor;
    size_t i;

    instance_format_hash(task, instance);
    kube_request(task, task->instance, "GET", NULL, &answer,
                 CONFIG_MAPS "?labelSelector=" ANCHOR_LABEL "%%3D%s", namespace,
                 instance);
    json_array_foreach (json_object_get(answer.json, "items"), i, anchor) {
        const json_t *meta = json_object_get(anchor, "metadata");

        if (strcmp(json_text(meta, "name"), current) && !anchor_is_foreign(task, anchor))
            anchor_remove(task->instance, namespace, json_text(meta, "name"),
                          json_text(meta, "resourceVersion"));
    }
    answer_done(&answer);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the objects that a pod needs: secrets with the task's files and environment,
 * and the objects of its manifest.
 *
 * The cluster deletes an object together with its last owner. The secrets belong to their
 * pod. An object of a manifest belongs to each pod that uses it, and to the anchors of
 * these tasks (anchor.c). Volume claims have no owner, because their data can be worth
 * more than the job. */
#include "common/text/text.h"
#include "kube.h"

#define MANAGER "app.kubernetes.io/managed-by"

struct kubernetes_kind {
    const char *name, *plural;
};
/* Kinds whose paths need no request. confine.c decides which kinds are allowed. */
static const struct kubernetes_kind usual[] = {
    { "ConfigMap", "configmaps" },
    { "Secret", "secrets" },
    { "Service", "services" },
    { "PersistentVolumeClaim", "persistentvolumeclaims" },
};

static void object_set_labels(const struct nomad_task *task, json_t *meta)
{
    json_t *labels = json_get_or_add(meta, "labels", false);

    json_put_text(json_get_or_add(meta, "annotations", false), TENANT_NOTE, task->ns);
    json_object_del(labels, ANCHOR_LABEL);
    json_object_set_new(labels, MANAGER, json_string("nomad"));
    json_object_set_new(labels, NODE_LABEL, json_string(task->node_id));
    json_object_set_new(labels, ALLOC_LABEL, json_string(task->alloc_id));
}

/* Returns the error code for a rejected object: -EAGAIN if the same request can succeed
 * later. */
static int refusal_code(const struct http_answer *answer, int for_good)
{
    return answer->status >= 500 || answer->status == 409 || answer->status == 429
               ? -EAGAIN
               : for_good;
}

/* Adds the default protocol to the ports of a Service. The API server of 1.20 merges
 * ports by port and protocol, and rejects those without a protocol. */
static void service_complete(json_t *object)
{
    json_t *port;
    size_t i;

    if (strcmp(json_text(object, "kind"), "Service"))
        return;
    json_array_foreach (json_object_get(json_object_get(object, "spec"), "ports"), i,
                        port) {
        if (json_is_object(port) && !json_object_get(port, "protocol"))
            json_object_set_new(port, "protocol", json_string("TCP"));
    }
}

int secret_apply(struct nomad_task *task, const char *namespace, const char *pod,
                 const char *end, json_t *data)
{
    json_t *meta = json_pack("{s:s++}", "name", pod, end, ""), *object;
    struct http_answer answer;
    int r;

    object_set_labels(task, meta);
    object = json_pack("{s:s,s:s,s:o,s:o}", "apiVersion", "v1", "kind", "Secret",
                       "metadata", meta, "data", data);
    r = kube_request(task, task->instance, "APPLY", object, &answer,
                     "/api/v1/namespaces/%s/secrets/%s%s?fieldManager=nomad&force=true",
                     namespace, pod, end);
    if (r == 0 && answer.status >= 300)
        r = nomad_fail(task, refusal_code(&answer, -EACCES),
                       "cannot write a secret for the task: %s", answer.message);
    else if (r < 0)
        r = -EAGAIN;
    answer_done(&answer);
    json_decref(object);
    return r;
}

/* ---- objects of the manifest ------------------------------------------------------- */
/* Finds the path of a kind's objects by asking the cluster, because the names of
 * resources are not derived from the kind. */
static int kind_find_path(struct nomad_task *task, const char *version, const char *kind,
                          char *plural, size_t size, bool *ret_namespaced)
{
    char *escaped = text_url_path(version);
    struct http_answer answer;
    json_t *value;
    size_t i;
    int r = kube_request(task, task->instance, "GET", NULL, &answer,
                         strchr(version, '/') ? "/apis/%-s" : "/api/%-s", escaped);

    free(escaped);
    *plural = '\0';
    json_array_foreach (json_object_get(answer.json, "resources"), i, value)
        if (!strcmp(json_text(value, "kind"), kind) &&
            !strchr(json_text(value, "name"), '/')) {
            snprintf(plural, size, "%s", json_text(value, "name"));
            *ret_namespaced = json_is_true(json_object_get(value, "namespaced"));
        }
    if (r < 0)
        r = -EAGAIN;
    else if (!*plural)
        r = nomad_fail(task, -EINVAL,
                       "the cluster does not support the kind %s in apiVersion %s", kind,
                       version);
    answer_done(&answer);
    return r;
}

/* Formats the path of an object. Returns 0 or -errno. */
static int object_path_format(struct nomad_task *task, const char *namespace,
                              const json_t *object, char *path, size_t size,
                              bool *ret_namespaced)
{
    const char *version = json_text(object, "apiVersion"),
               *kind = json_text(object, "kind");
    const char *name = json_text(json_object_get(object, "metadata"), "name");
    char plural[128] = "", *escaped, *whole;
    int r = 0;

    *ret_namespaced = true;
    if (!*version || !*kind || !*name)
        return nomad_fail(
            task, -EINVAL,
            "each object of the manifest needs apiVersion, kind and metadata.name");
    for (size_t i = 0; !strcmp(version, "v1") && i < sizeof usual / sizeof *usual; i++)
        if (!strcmp(usual[i].name, kind))
            snprintf(plural, sizeof plural, "%s", usual[i].plural);
    if (!*plural)
        r = kind_find_path(task, version, kind, plural, sizeof plural, ret_namespaced);
    if (r < 0)
        return r;
    if (strpbrk(name, "/?#%") || strpbrk(version, "?#%") || !name[strspn(name, ".")] ||
        !strncmp(name, ANCHOR_PREFIX, strlen(ANCHOR_PREFIX)))
        return nomad_fail(task, -EINVAL, "'%s' is not a valid name for a %s", name, kind);
    escaped = text_url_path(version);
    whole = text_url_format("%-s/%-s%-s%s/%s/%s", strchr(version, '/') ? "/apis" : "/api",
                            escaped, *ret_namespaced ? "/namespaces/" : "",
                            *ret_namespaced ? namespace : "", plural, name);
    if ((size_t)snprintf(path, size, "%s", whole) >= size)
        r = nomad_fail(task, -ENAMETOOLONG, "the name of %s '%s' is too long", kind,
                       name);
    free(escaped);
    free(whole);
    return r;
}

/* Checks that the object does not exist, or was created by this driver for the same Nomad
 * namespace. The operator can hand over an object in a namespace with the label alone. */
static int object_check_owner(struct nomad_task *task, const char *path, const char *kind,
                              const char *name, bool namespaced)
{
    struct http_answer answer;
    int r = kube_request(task, task->instance, "GET", NULL, &answer, "%-s", path);
    const json_t *meta = json_object_get(answer.json, "metadata");
    const json_t *labels = json_object_get(meta, "labels");
    const char *tenant = json_text(json_object_get(meta, "annotations"), TENANT_NOTE);

    if (r < 0)
        r = -EAGAIN;
    else if (answer.status < 300 && strcmp(json_text(labels, MANAGER), "nomad"))
        r = nomad_fail(task, -EEXIST,
                       "the cluster already has a %s '%s' that Nomad did not "
                       "create",
                       kind, name);
    else if (answer.status < 300 && (*tenant || !namespaced) && strcmp(tenant, task->ns))
        r = nomad_fail(task, -EEXIST,
                       "the cluster already has a %s '%s' of another Nomad namespace: "
                       "choose another name, or change its annotation " TENANT_NOTE,
                       kind, name);
    else if (answer.status >= 300 && answer.status != 404)
        r = nomad_fail(task, refusal_code(&answer, -EACCES), "%s", answer.message);
    answer_done(&answer);
    return r;
}

/* Checks that the task can write an object of its manifest, and appends a reference to
 * it. */
static int object_check(struct nomad_task *task, const char *namespace,
                        const json_t *object, json_t *references)
{
    const json_t *meta = json_object_get(object, "metadata");
    const char *kind = json_text(object, "kind"), *name = json_text(meta, "name");
    bool namespaced;
    char path[600];
    int code =
        object_path_format(task, namespace, object, path, sizeof path, &namespaced);

    if (code == 0 && *json_text(meta, "namespace") && namespaced &&
        strcmp(json_text(meta, "namespace"), namespace))
        code = nomad_fail(task, -EINVAL,
                          "%s '%s' belongs to the namespace '%s', but the task's pod to "
                          "'%s'",
                          kind, name, json_text(meta, "namespace"), namespace);
    if (code == 0)
        code = object_check_owner(task, path, kind, name, namespaced);
    if (code == 0)
        json_array_append_new(
            references, json_pack("{s:s,s:s,s:s,s:s,s:b}", "path", path, "apiVersion",
                                  json_text(object, "apiVersion"), "kind", kind, "name",
                                  name, "namespaced", namespaced));
    return code;
}

static bool object_can_have_owner(const json_t *reference)
{
    return !json_is_false(json_object_get(reference, "namespaced")) &&
           strcmp(json_text(reference, "kind"), "PersistentVolumeClaim") != 0;
}

static json_t *owner_to_json(const struct kubernetes_owner *owner)
{
    return json_pack("{s:s,s:s,s:s,s:s}", "apiVersion", "v1", "kind", owner->kind, "name",
                     owner->name, "uid", owner->uid);
}

/* Adds an owner to the object, if the object can have one. The cluster merges the list of
 * owners by uid, and each owner is a field manager for its own entry. With the object's
 * uid, the request cannot create an empty object in place of a deleted one. */
static int object_add_owner(struct nomad_task *task, const json_t *reference,
                            const struct kubernetes_owner *owner)
{
    const char *kind = json_text(reference, "kind"), *name = json_text(reference, "name");
    struct http_answer answer;
    json_t *object;
    int r;

    if (!object_can_have_owner(reference))
        return 0;
    object = json_pack("{s:s,s:s,s:{s:s,s:O*,s:[o]}}", "apiVersion",
                       json_text(reference, "apiVersion"), "kind", kind, "metadata",
                       "name", name, "uid", json_object_get(reference, "uid"),
                       "ownerReferences", owner_to_json(owner));
    r = kube_request(task, task->instance, "APPLY", object, &answer,
                     "%-s?fieldManager=%s", json_text(reference, "path"), owner->name);
    if (r < 0 || answer.status >= 300)
        r = nomad_fail(task, -EAGAIN, "cannot set the owner of %s '%s': %s", kind, name,
                       answer.message);
    answer_done(&answer);
    json_decref(object);
    return r;
}

static int object_apply(struct nomad_task *task, const json_t *given, json_t *reference,
                        const struct kubernetes_owner *anchor)
{
    json_t *object = json_deep_copy(given), *meta = json_object_get(object, "metadata");
    struct http_answer answer;
    int r;

    object_set_labels(task, meta);
    json_put_text(json_object_get(meta, "annotations"), ANCHOR_NOTE, anchor->uid);
    /* Nothing would delete an object without an owner. The second request keeps this
     * entry when another task writes the object. */
    if (object_can_have_owner(reference))
        json_array_append_new(json_get_or_add(meta, "ownerReferences", true),
                              owner_to_json(anchor));
    service_complete(object);
    r = kube_request(task, task->instance, "APPLY", object, &answer,
                     "%-s?fieldManager=nomad&force=true", json_text(reference, "path"));
    if (r < 0)
        r = -EAGAIN;
    else if (answer.status >= 300)
        r = nomad_fail(task, refusal_code(&answer, -EINVAL), "%s '%s' was rejected: %s",
                       json_text(object, "kind"), json_text(meta, "name"),
                       answer.message);
    json_put_text(reference, "uid",
                  json_text(json_object_get(answer.json, "metadata"), "uid"));
    answer_done(&answer);
    json_decref(object);
    return r < 0 ? r : object_add_owner(task, reference, anchor);
}

/* A manifest can have thousands of objects. If a stop had to wait for all of them, the
 * host would restart the driver, which also serves other jobs. */
static int task_check_wanted(struct nomad_task *task)
{
    if (!task->host->driver->unwanted(task))
        return 0;
    return nomad_fail(task, -ECANCELED, "the task was stopped before its pod started");
}

int objects_apply(struct nomad_task *task, const char *namespace, const json_t *objects,
                  json_t *made)
{
    struct kubernetes_owner anchor = { 0 };
    size_t count = json_array_size(objects);
    int r = 0;

    /* Check all objects first. Otherwise a deployment could mount a secret of the
     * operator before the manifest's object with the same name is refused ([C3] in
     * confine.c). */
    for (size_t i = 0; r == 0 && i < count && (r = task_check_wanted(task)) == 0; i++)
        r = object_check(task, namespace, json_array_get(objects, i), made);
    if (r == 0 && count)
        r = anchor_apply(task, namespace, made, &anchor);
    for (size_t i = 0; r == 0 && i < count && (r = task_check_wanted(task)) == 0; i++)
        r = object_apply(task, json_array_get(objects, i), json_array_get(made, i),
                         &anchor);
    if (r == 0)
        anchors_remove_outdated(task, namespace, anchor.name);
    else
        json_array_clear(made);
    return r;
}

/* ---- the pod as an owner ----------------------------------------------------------- */
/* Returns a list with references to the secrets of the pod. */
static json_t *secrets_list(const struct pod *pod)
{
    static const char *const ends[] = { "-env", "-files" };
    json_t *references = json_array();

    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        char *path = text_url_format("/api/v1/namespaces/%s/secrets/%s%s", pod->namespace,
                                     pod->name, ends[i]);

        json_array_append_new(references, json_pack("{s:s,s:s,s:s,s:s+}", "path", path,
                                                    "apiVersion", "v1", "kind", "Secret",
                                                    "name", pod->name, ends[i]));
        free(path);
    }
    return references;
}

void objects_own(const struct pod *pod, const json_t *made)
{
    struct kubernetes_owner owner = { .kind = "Pod" };
    json_t *references = secrets_list(pod), *reference;
    size_t i, secret_count = json_array_size(references);

    snprintf(owner.name, sizeof owner.name, "%s", pod->name);
    snprintf(owner.uid, sizeof owner.uid, "%s", pod->uid);
    json_array_foreach (made, i, reference)
        json_array_append(references, reference);
    json_array_foreach (references, i, reference) {
        if (i >= secret_count && pod->task->host->driver->unwanted(pod->task))
            break; /* The anchor owns the objects of the manifest, too. */
        if (object_add_owner(pod->task, reference, &owner) < 0)
            nomad_warn(pod->task, "cannot make the pod an owner of %s",
                       json_text(reference, "path"));
    }
    json_decref(references);
}

void secrets_remove(const struct pod *pod)
{
    json_t *references = secrets_list(pod), *reference;
    size_t i;

    json_array_foreach (references, i, reference) {
        const char *path = json_text(reference, "path");
        struct http_answer answer;

        if (kube_request(pod->task, pod->task->instance, "DELETE", NULL, &answer, "%-s",
                         path) == 0 &&
            answer.status >= 300 && answer.status != 404)
            nomad_warn(pod->task, "%s was not deleted from the cluster: %s", path,
                       answer.message);
        answer_done(&answer);
    }
    json_decref(references);
}

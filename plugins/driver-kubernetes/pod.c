/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the JSON of a Kubernetes pod.
 *
 * The base is pod_spec of the job, or the Pod of its manifest. The task's configuration
 * overrides it. Values that every task has, such as resources, folders and environment,
 * are used where neither the base nor the configuration sets them. The pod never restarts
 * containers, because Nomad decides about restarts. */
#include <ctype.h>

#include "common/task/unknown.h"
#include "common/text/task_user.h"
#include "common/text/text.h"
#include "common/text/yaml_json.h"
#include "kube.h"

/* The driver reads all pods of a node at once. In memory, a value needs hundreds of
 * bytes, even if it is as short as "{}". */
#define POD_BYTES_MAX (256 << 10)
#define POD_VALUES_MAX 10000

/* ---- names ------------------------------------------------------------------------- */
/* Converts text to a valid name of an object: lower case letters, digits and dashes, at
 * most max characters. */
static void object_name_make(const char *text, char *out, size_t max)
{
    size_t n = 0;

    for (; *text && n < max; text++) {
        if (isalnum((unsigned char)*text))
            out[n++] = (char)tolower((unsigned char)*text);
        else if (n && out[n - 1] != '-')
            out[n++] = '-';
    }
    while (n && out[n - 1] == '-')
        n--;
    out[n] = '\0';
    if (!n)
        snprintf(out, max, "task");
}

void pod_name(const struct nomad_task *t, char ret[NAME_MAX_])
{
    uint64_t h = text_hash(0, t->id, strlen(t->id));
    char task[30];

    object_name_make(t->name, task, sizeof task - 1);
    snprintf(ret, NAME_MAX_, "%s-%.8s-%08x", task, t->alloc_id, (unsigned)(h ^ h >> 32));
    /* in tests an ID can contain any character */
    object_name_make(strdupa(ret), ret, NAME_MAX_ - 8);
}

/* Converts text to a valid label value, which is short and begins and ends with a letter
 * or digit. */
static json_t *label_value_format(const char *text)
{
    char out[64];
    size_t n = 0;

    for (; *text && n < sizeof out - 1; text++)
        if (isalnum((unsigned char)*text) || (n && strchr("-_.", *text)))
            out[n++] = *text;
        else if (n)
            out[n++] = '_';
    while (n && !isalnum((unsigned char)out[n - 1]))
        n--;
    return json_stringn(out, n);
}

/* ---- JSON -------------------------------------------------------------------------- */
json_t *json_get_or_add(json_t *object, const char *key, bool list)
{
    json_t *value = json_object_get(object, key);

    if (!(list ? json_is_array(value) : json_is_object(value))) {
        value = list ? json_array() : json_object();
        if (json_object_set_new(object, key, value) < 0)
            return NULL;
    }
    return value;
}

static void put_map(json_t *object, const char *key, const nomad_map *map)
{
    json_t *to = map->n ? json_get_or_add(object, key, false) : NULL;

    for (uint32_t i = 0; i < map->n; i++)
        json_object_set_new(to, map->k[i], json_string(map->v[i]));
}

/* Converts text to a JSON string. The cluster replaces "$(NAME)" with variables, and "$$"
 * with "$". This function escapes "$$" so that it is preserved, because a shell uses it
 * for the process ID. */
static json_t *json_from_text(const char *s)
{
    char *text = malloc(2 * strlen(s) + 1), *p = text;
    json_t *value;

    if (!text)
        abort();
    for (; *s; *p++ = *s++)
        if (s[0] == '$' && s[1] == '$') {
            p = mempcpy(p, "$$$", 3);
            s++;
        }
    *p = '\0';
    value = json_string(text);
    free(text);
    return value;
}

static json_t *pod_json_strings(const nomad_strings *strings)
{
    json_t *list = json_array();

    for (uint32_t i = 0; i < strings->n; i++)
        json_array_append_new(list, json_from_text(strings->v[i]));
    return list;
}

/* ---- base of the pod --------------------------------------------------------------- */
/* Converts pod_spec to a Pod. It can be a Pod, the members of a Pod, or the content of
 * its spec. */
static json_t *pod_from_spec(struct nomad_task *task, json_t *doc)
{
    const char *kind = json_text(doc, "kind");
    json_t *pod;

    if (*kind && strcmp(kind, "Pod")) {
        nomad_fail(
            task, -EINVAL,
            "pod_spec is a %s: write objects other than the task's pod into manifest",
            kind);
        return NULL;
    }
    if (json_is_object(json_object_get(doc, "spec")) || *kind)
        return json_deep_copy(doc);
    if (json_is_array(json_object_get(doc, "containers"))) {
        pod = json_object();
        json_object_set_new(pod, "spec", json_deep_copy(doc));
        return pod;
    }
    nomad_fail(task, -EINVAL, "pod_spec contains neither spec nor containers");
    return NULL;
}

static json_t *manifest_parse(struct nomad_task *task, const char *what, const char *text)
{
    char reason[300];
    json_t *docs = yaml_json(text, strlen(text), reason, sizeof reason), *value;
    size_t i;

    if (!docs)
        nomad_fail(task, -EINVAL, "%s is not YAML: %s", what, reason);
    json_array_foreach (docs, i, value)
        if (!json_is_object(value)) {
            nomad_fail(task, -EINVAL, "%s: document %zu is not an object", what, i + 1);
            json_decref(docs);
            return NULL;
        }
    return docs;
}

/* Reads the Pod of the manifest, if there is one, and adds the other objects to
 * `objects`. */
static int pod_from_manifest(struct nomad_task *task, const struct config *config,
                             json_t *objects, json_t **pod)
{
    json_t *docs = manifest_parse(task, "manifest", config->manifest), *value;
    size_t i;
    int r = docs ? 0 : -EINVAL;

    json_array_foreach (docs, i, value) {
        if (strcmp(json_text(value, "kind"), "Pod")) {
            json_array_append(objects, value);
        } else if (*pod) {
            r = nomad_fail(task, -EINVAL,
                           "pod_spec and manifest contain two pods, but a task is one "
                           "pod");
        } else {
            *pod = json_deep_copy(value);
        }
    }
    json_decref(docs);
    return r;
}

static json_t *pod_create_base(struct nomad_task *task, const struct config *config,
                               json_t *objects)
{
    json_t *pod = NULL, *docs;
    int r = 0;

    if (*config->pod_spec) {
        docs = manifest_parse(task, "pod_spec", config->pod_spec);
        if (docs && json_array_size(docs) != 1)
            nomad_fail(
                task, -EINVAL,
                "pod_spec must be one document; write further objects into manifest");
        else if (docs)
            pod = pod_from_spec(task, json_array_get(docs, 0));
        json_decref(docs);
        if (!pod)
            return NULL;
    }
    if (*config->manifest)
        r = pod_from_manifest(task, config, objects, &pod);
    if (r == 0)
        return pod ? pod : json_object();
    json_decref(pod);
    return NULL;
}

/* Returns the container that is the task. */
static json_t *pod_get_task_container(struct nomad_task *task,
                                      const struct config *config, json_t *spec)
{
    json_t *list = json_get_or_add(spec, "containers", true), *value;
    size_t i;

    if (!json_array_size(list))
        json_array_append_new(list, json_object());
    if (!*config->container)
        return json_array_get(list, 0);
    json_array_foreach (list, i, value)
        if (!strcmp(json_text(value, "name"), config->container))
            return value;
    nomad_fail(task, -EINVAL, "the pod has no container '%s'", config->container);
    return NULL;
}

/* ---- the container ----------------------------------------------------------------- */
static void container_set_environment(const struct config *config, const char *name,
                                      json_t *box)
{
    json_t *env = json_get_or_add(box, "env", true), *value;
    size_t i;

    for (uint32_t k = 0; k < config->env.n; k++) {
        json_array_foreach (env, i, value)
            if (!strcmp(json_text(value, "name"), config->env.k[k])) {
                json_array_remove(env, i);
                break;
            }
        json_array_append_new(env, json_pack("{s:s,s:s}", "name", config->env.k[k],
                                             "value", config->env.v[k]));
    }
    /* Insert the task's environment first, so that the pod's own variables override it.
     */
    json_array_insert_new(
        json_get_or_add(box, "envFrom", true), 0,
        json_pack("{s:{s:s++}}", "secretRef", "name", name, "-env", ""));
}

static const struct nomad_port *pod_port_find(const struct nomad_task *task,
                                              const char *label)
{
    for (uint32_t i = 0; i < task->ports.n; i++)
        if (!strcmp(((const struct nomad_port *)task->ports.v[i])->label, label))
            return task->ports.v[i];
    return NULL;
}

static int container_set_ports(struct nomad_task *task, const struct config *config,
                               json_t *box)
{
    json_t *list = config->ports.n ? json_get_or_add(box, "ports", true) : NULL;

    for (uint32_t i = 0; i < config->ports.n; i++) {
        const struct nomad_port *port = pod_port_find(task, config->ports.v[i]);
        char name[16];

        if (!port)
            return nomad_fail(task, -EINVAL, "the group's network has no port '%s'",
                              config->ports.v[i]);
        object_name_make(port->label, name, sizeof name - 1);
        json_array_append_new(
            list, json_pack("{s:s,s:I}", "name", name, "containerPort",
                            (json_int_t)(port->to > 0 ? port->to : port->value)));
    }
    return 0;
}

/* Sets the request and limit of a resource, unless the pod's spec already specifies
 * either of them. */
static void container_set_resource(json_t *box, const char *name, const char *request,
                                   const char *limit)
{
    json_t *r = json_get_or_add(box, "resources", false),
           *requests = json_get_or_add(r, "requests", false),
           *limits = json_get_or_add(r, "limits", false);

    if (json_object_get(requests, name) || json_object_get(limits, name))
        return;
    json_object_set_new(requests, name, json_string(request));
    if (limit)
        json_object_set_new(limits, name, json_string(limit));
}

/* Adds the GPUs of the cluster that the task has reserved:
 * "nvidia.com/gpu=1;nvidia.com/gpu.product=x". */
static void container_set_devices(const struct nomad_task *task, json_t *spec,
                                  json_t *limits)
{
    size_t n = strlen(KUBE_DEVICES);
    char *text, *at, *part;

    for (const char *const *e = task->env; e && *e; e++) {
        if (strncmp(*e, KUBE_DEVICES "=", n + 1))
            continue;
        at = text = strdup(*e + n + 1);
        while ((part = strsep(&at, ";"))) {
            char *value = strchr(part, '=');

            if (!value)
                continue;
            *value++ = '\0';
            if (strspn(value, "0123456789") < strlen(value))
                json_object_set_new(json_get_or_add(spec, "nodeSelector", false), part,
                                    json_string(value));
            else if (!json_object_get(limits, part))
                json_object_set_new(limits, part, json_integer(atoll(value)));
        }
        free(text);
    }
}

static int container_set_resources(struct nomad_task *task, const struct config *config,
                                   json_t *spec, json_t *box)
{
    const struct kube_settings *settings = task->instance->config;
    const struct nomad_resources *resources = task->resources;
    char request[32], limit[32];
    const char *gpu = !strcmp(settings->gpu_vendor, "nvidia")  ? "nvidia.com/gpu"
                      : !strcmp(settings->gpu_vendor, "amd")   ? "amd.com/gpu"
                      : !strcmp(settings->gpu_vendor, "intel") ? "gpu.intel.com/i915"
                                                               : settings->gpu_vendor;
    json_t *limits =
        json_get_or_add(json_get_or_add(box, "resources", false), "limits", false);

    for (uint32_t i = 0; i < config->limits.n; i++)
        json_object_set_new(limits, config->limits.k[i],
                            json_string(config->limits.v[i]));
    if (config->gpus > 0)
        json_object_set_new(limits, gpu, json_integer(config->gpus));
    container_set_devices(task, spec, limits);
    /* 1000 MHz count as one core, because the processors of the cluster's nodes are
     * unknown here. */
    snprintf(
        request, sizeof request, "%lldm",
        (long long)(resources->cores > 0 ? resources->cores * 1000 : resources->cpu_mhz));
    if (resources->cores > 0 || resources->cpu_mhz > 0)
        container_set_resource(box, "cpu", request,
                               resources->cores > 0 ? request : NULL);
    snprintf(request, sizeof request, "%lld", (long long)resources->memory_bytes);
    snprintf(limit, sizeof limit, "%lld",
             (long long)(resources->memory_max_bytes > 0 ? resources->memory_max_bytes
                                                         : resources->memory_bytes));
    if (resources->memory_bytes > 0)
        container_set_resource(box, "memory", request, limit);
    return 0;
}

static int container_set_user(struct nomad_task *task, json_t *box)
{
    json_t *security;
    struct task_user user;

    if (!*task->user)
        return 0;
    if (!task_user_parse(task->user, &user) || user.uid < 0 ||
        (user.group && *user.group && user.gid < 0))
        return nomad_fail(task, -EINVAL,
                          "user \"%s\": write the number of the user; Kubernetes does "
                          "not support names",
                          task->user);
    security = json_get_or_add(box, "securityContext", false);
    json_object_set_new(security, "runAsUser", json_integer(user.uid));
    if (user.gid >= 0)
        json_object_set_new(security, "runAsGroup", json_integer(user.gid));
    return 0;
}

static int pod_fill_container(struct nomad_task *task, const struct config *config,
                              const char *name, json_t *spec, json_t *box)
{
    const struct kube_settings *settings = task->instance->config;
    char own[NAME_MAX_];
    int r;

    object_name_make(task->name, own, sizeof own - 1);
    if (!*json_text(box, "name"))
        json_put_text(box, "name", own);
    json_put_text(box, "image",
                  *config->image || *json_text(box, "image") ? config->image
                                                             : settings->image);
    if (!*json_text(box, "image"))
        return nomad_fail(
            task, -EINVAL,
            "the task has no image: set image in its config, or use a pod_spec with an "
            "image");
    json_put_text(box, "imagePullPolicy", config->image_pull_policy);
    json_put_text(box, "workingDir", config->work_dir);
    if (*config->command)
        json_object_set_new(box, "command",
                            json_pack("[o]", json_from_text(config->command)));
    if (config->args.v)
        json_object_set_new(box, "args", pod_json_strings(&config->args));
    if (config->tty) {
        json_object_set_new(box, "tty", json_true());
        json_object_set_new(box, "stdin", json_true());
    }
    container_set_environment(config, name, box);
    r = container_set_ports(task, config, box);
    return r < 0 ? r : container_set_resources(task, config, spec, box);
}

/* ---- volumes ----------------------------------------------------------------------- */
static json_t *volume_to_json(const struct volume *volume)
{
    if (*volume->claim)
        return json_pack("{s:s,s:{s:s,s:b}}", "name", volume->name,
                         "persistentVolumeClaim", "claimName", volume->claim, "readOnly",
                         volume->read_only);
    if (*volume->config_map)
        return json_pack("{s:s,s:{s:s}}", "name", volume->name, "configMap", "name",
                         volume->config_map);
    if (*volume->secret)
        return json_pack("{s:s,s:{s:s}}", "name", volume->name, "secret", "secretName",
                         volume->secret);
    if (*volume->host_path)
        return json_pack("{s:s,s:{s:s}}", "name", volume->name, "hostPath", "path",
                         volume->host_path);
    return json_pack("{s:s,s:{}}", "name", volume->name, "emptyDir");
}

static bool list_has_name(const json_t *list, const char *name)
{
    size_t i;
    json_t *value;

    json_array_foreach (list, i, value)
        if (!strcmp(json_text(value, "name"), name))
            return true;
    return false;
}

static int container_set_volumes(struct nomad_task *task, const struct config *config,
                                 json_t *spec, json_t *box)
{
    json_t *list = json_get_or_add(spec, "volumes", true),
           *mounts = json_get_or_add(box, "volumeMounts", true), *m;

    for (uint32_t i = 0; i < config->volume.n; i++) {
        const struct volume *volume = config->volume.v[i];
        int kinds = !!*volume->claim + !!*volume->config_map + !!*volume->secret +
                    !!*volume->host_path + volume->empty_dir;

        if (kinds > 1 || (!kinds && !list_has_name(list, volume->name)))
            return nomad_fail(
                task, -EINVAL,
                "volume '%s' needs one of claim, config_map, secret, host_path and "
                "empty_dir, or a volume of this name in pod_spec",
                volume->name);
        if (kinds)
            json_array_append_new(list, volume_to_json(volume));
        m = json_pack("{s:s,s:s,s:b}", "name", volume->name, "mountPath",
                      volume->mount_path, "readOnly", volume->read_only);
        json_put_text(m, "subPath", volume->sub_path);
        json_array_append_new(mounts, m);
    }
    return 0;
}

/* ---- the pod ----------------------------------------------------------------------- */
int pod_check(struct nomad_instance *in, const struct config *config)
{
    const struct kube_settings *settings = in->config;

    if (!*config->image && !*config->pod_spec && !*config->manifest && !*settings->image)
        return nomad_fail(
            in, -EINVAL,
            "the task has no image: set image in its config, or use a pod_spec with an "
            "image");
    return 0;
}

static void pod_set_metadata(struct nomad_task *task, const struct config *config,
                             const char *name, json_t *pod)
{
    json_t *meta = json_get_or_add(pod, "metadata", false), *labels, *notes;
    char mark[32], instance[HASH_SIZE];

    json_put_text(meta, "name", name);
    json_put_text(meta, "namespace", config->namespace);
    json_object_del(meta, "generateName");
    put_map(meta, "labels", &config->labels);
    put_map(meta, "annotations", &config->annotations);
    labels = json_get_or_add(meta, "labels", false);
    notes = json_get_or_add(meta, "annotations", false);
    json_object_set_new(labels, NODE_LABEL, label_value_format(task->node_id));
    json_object_set_new(labels, ALLOC_LABEL, label_value_format(task->alloc_id));
    json_object_set_new(labels, "nomad.job", label_value_format(task->job_id));
    json_object_set_new(labels, "nomad.task", label_value_format(task->name));
    instance_format_hash(task, instance);
    json_put_text(labels, INSTANCE_LABEL, instance);
    json_object_del(labels, KUBE_DEVICES_LABEL);
    if (*text_map_get(&task->device_env, KUBE_DEVICES))
        json_object_set_new(labels, KUBE_DEVICES_LABEL,
                            label_value_format(task->node_id));
    json_put_text(notes, TASK_NOTE, task->id);
    snprintf(mark, sizeof mark, "%lld",
             (long long)task->host->driver->output_mark(task, NOMAD_STDOUT));
    json_put_text(notes, MARK_NOTE, mark);
}

static void containers_limit_grace(json_t *containers, int64_t grace_s)
{
    static const char *const probes[] = { "livenessProbe", "startupProbe" };
    json_t *container;
    size_t i;

    json_array_foreach (containers, i, container)
        for (size_t k = 0; k < sizeof probes / sizeof *probes; k++) {
            json_t *probe = json_object_get(container, probes[k]);

            if (json_number_value(json_object_get(probe, GRACE_FIELD)) > (double)grace_s)
                json_object_set_new(probe, GRACE_FIELD, json_integer(grace_s));
        }
}

/* Sets the grace period for deletions that name none, such as those by other clients.
 * The operator limits the kill timeout, but not the numbers in pod_spec. With a period of
 * 0, the cluster would remove the pod while it still runs. */
static void pod_set_grace(const struct nomad_task *task, json_t *spec)
{
    int64_t grace_s = (task->kill_timeout.ns + SECOND - 1) / SECOND;
    double given_s = json_number_value(json_object_get(spec, GRACE_FIELD));

    if (grace_s < 1)
        grace_s = 1;
    if (given_s < 1 || given_s > (double)grace_s)
        json_object_set_new(spec, GRACE_FIELD, json_integer(grace_s));
    containers_limit_grace(json_object_get(spec, "containers"), grace_s);
    containers_limit_grace(json_object_get(spec, "initContainers"), grace_s);
}

static void pod_set_scheduling(struct nomad_task *task, const struct config *config,
                               json_t *spec)
{
    json_t *list;

    json_object_set_new(spec, "restartPolicy", json_string("Never"));
    pod_set_grace(task, spec);
    json_put_text(spec, "serviceAccountName", config->service_account);
    put_map(spec, "nodeSelector", &config->node_selector);
    list = config->image_pull_secrets.n ? json_get_or_add(spec, "imagePullSecrets", true)
                                        : NULL;
    for (uint32_t i = 0; i < config->image_pull_secrets.n; i++)
        json_array_append_new(
            list, json_pack("{s:s}", "name", config->image_pull_secrets.v[i]));
    list = config->toleration.n ? json_get_or_add(spec, "tolerations", true) : NULL;
    for (uint32_t i = 0; i < config->toleration.n; i++) {
        const struct toleration *toleration = config->toleration.v[i];
        json_t *value = json_object();

        json_put_text(value, "key", toleration->key);
        json_put_text(value, "operator", toleration->operator);
        json_put_text(value, "value", toleration->value);
        json_put_text(value, "effect", toleration->effect);
        if (toleration->seconds > 0)
            json_object_set_new(value, "tolerationSeconds",
                                json_integer(toleration->seconds));
        json_array_append_new(list, value);
    }
}

static int pod_fill(struct nomad_task *task, struct kubernetes_plan *plan, bool is_early)
{
    const struct config *config = task->config;
    json_t *spec = json_get_or_add(plan->pod, "spec", false), *box;
    int r;

    pod_set_metadata(task, config, plan->name, plan->pod);
    pod_set_scheduling(task, config, spec);
    box = pod_get_task_container(task, config, spec);
    r = box ? pod_fill_container(task, config, plan->name, spec, box) : -EINVAL;
    if (r == 0 && !(is_early && option_is_unknown(task->user)))
        r = container_set_user(task, box);
    if (r == 0)
        r = container_set_volumes(task, config, spec, box);
    if (r < 0)
        return r;
    if (restricted_is_enabled(task->instance))
        restricted_set_defaults(spec);
    if (is_early) /* The folders of the task do not exist yet. */
        return files_check_env(task, box);
    plan->env = files_env(task);
    plan->files = files_read(task, json_get_or_add(spec, "volumes", true),
                             json_get_or_add(box, "volumeMounts", true), plan->name,
                             &plan->files_hash);
    snprintf(plan->container, NAME_MAX_, "%s", json_text(box, "name"));
    json_put_text(json_object_get(json_object_get(plan->pod, "metadata"), "annotations"),
                  CONTAINER_NOTE, plan->container);
    return plan->files ? 0 : -EINVAL;
}

static size_t json_count_values(json_t *value)
{
    size_t count = 1, i;
    const char *key;
    json_t *child;

    json_array_foreach (value, i, child)
        count += json_count_values(child);
    json_object_foreach (value, key, child)
        count += json_count_values(child);
    return count;
}

int pod_check_size(struct nomad_task *task, json_t *pod)
{
    size_t bytes = json_dumpb(pod, NULL, 0, JSON_COMPACT), count = json_count_values(pod);

    if (bytes <= POD_BYTES_MAX && count <= POD_VALUES_MAX)
        return 0;
    return nomad_fail(task, -EINVAL,
                      "the pod is too large: it has %zu bytes and %zu values, and the "
                      "limits are %d and %d. Move long texts to templates, and numerous "
                      "files to the image or a volume",
                      bytes, count, POD_BYTES_MAX, POD_VALUES_MAX);
}

static int plan_build(struct nomad_task *task, struct kubernetes_plan *ret, bool is_early)
{
    const struct config *config = task->config;
    bool lacks_rights = is_early && (option_is_unknown(config->namespace) ||
                                     option_is_unknown(config->service_account));
    int r;

    *ret = (struct kubernetes_plan){ .objects = json_array() };
    pod_name(task, ret->name);
    ret->pod = pod_create_base(task, task->config, ret->objects);
    r = ret->pod ? pod_check_size(task, ret->pod) : -EINVAL; /* Defaults multiply it. */
    if (r == 0)
        r = pod_fill(task, ret, is_early);
    if (r == 0)
        r = pod_check_size(task, ret->pod);
    if (r == 0 && !lacks_rights) {
        json_put_text(ret->pod, "apiVersion", "v1");
        json_put_text(ret->pod, "kind", "Pod");
        json_object_del(ret->pod, "status");
        r = plan_confine(task, ret);
    }
    if (r < 0)
        plan_done(ret);
    return r;
}

int plan_make(struct nomad_task *task, struct kubernetes_plan *ret)
{
    return plan_build(task, ret, false);
}

int plan_check(struct nomad_task *task)
{
    const struct config *config = task->config;
    struct kubernetes_plan plan;
    int code;

    /* The other options only change the pod that these options select. */
    if (option_is_unknown(config->pod_spec) || option_is_unknown(config->manifest) ||
        option_is_unknown(config->container))
        return 0;
    code = plan_build(task, &plan, true);
    plan_done(&plan);
    return code == -EPERM ? -EINVAL : code;
}

void plan_done(struct kubernetes_plan *plan)
{
    json_decref(plan->pod);
    json_decref(plan->objects);
    json_decref(plan->env);
    json_decref(plan->files);
    *plan = (struct kubernetes_plan){ 0 };
}

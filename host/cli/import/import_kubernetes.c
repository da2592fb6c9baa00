/* SPDX-License-Identifier: Apache-2.0 */
/* Converts Kubernetes manifests: each container becomes a task. Pods share one group as
 * long as their ports differ, because they find each other by the names of services.
 *
 * Reference: the API reference of Kubernetes (apps/v1, batch/v1, core/v1). */
#include "cli/import/import.h"

/* seconds; a longer grace period would exceed the deadline of updates */
#define GRACE_MAX 300

struct manifests {
    struct import *im;
    const struct nm_value **v;
    size_t n;
    struct import_route *routes;
};

/* A pod while it is converted. */
struct pod {
    struct manifests *m;
    const struct nm_value *workload; /* the object that creates the pod */
    const struct nm_value *spec;
    const char *name;
};

/* ---- members of objects ------------------------------------------------------------ */

const struct nm_value *object_get(const struct nm_value *v, const char *path)
{
    while (v && *path) {
        char name[64];
        size_t n = strcspn(path, ".");

        snprintf(name, sizeof name, "%.*s", (int)n, path);
        v = v->type == NM_MAP ? nm_value_get(v, name) : NULL;
        path += n + (path[n] == '.');
    }
    return v;
}

const char *object_text(struct import *im, const struct nm_value *v, const char *path)
{
    return import_value_text(im, object_get(v, path));
}

const struct nm_value *object_list(const struct nm_value *v, const char *path)
{
    static const struct nm_value empty = { .type = NM_LIST };
    const struct nm_value *list = object_get(v, path);

    return list && list->type == NM_LIST ? list : &empty;
}

static const struct nm_value *manifests_find(const struct manifests *m, const char *kind,
                                             const char *name)
{
    for (size_t i = 0; i < m->n; i++)
        if (nm_streq(object_text(m->im, m->v[i], "kind"), kind) &&
            nm_streq(object_text(m->im, m->v[i], "metadata.name"), name))
            return m->v[i];
    return NULL;
}

/* ---- ConfigMap and Secret ---------------------------------------------------------- */

/* Returns the value of a key of a Secret, or NULL if the manifests do not contain it. */
static const char *secret_get(const struct manifests *m, const struct nm_value *secret,
                              const char *key)
{
    const struct nm_value *plain = object_get(secret, "stringData"),
                          *data = object_get(secret, "data");
    struct nm_buf b = { 0 };
    const char *text = NULL;

    plain = plain && plain->type == NM_MAP ? nm_value_get(plain, key) : NULL;
    data = data && data->type == NM_MAP ? nm_value_get(data, key) : NULL;
    if (plain)
        return import_value_text(m->im, plain);
    if (data) {
        const char *code = import_value_text(m->im, data);

        if (nm_unbase64(&b, code, strlen(code), false) >= 0 && !memchr(b.p, 0, b.n))
            text = nm_arena_str(m->im->a, nm_buf_cstr(&b));
        nm_buf_done(&b);
    }
    return text;
}

/* Adds a key of a Secret to the job's Nomad variable, and returns the name of the item.
 */
static const char *secret_add(const struct manifests *m, struct import_task *t,
                              const char *name, const char *key)
{
    const char *value = secret_get(m, manifests_find(m, "Secret", name), key);

    if (!value)
        import_add_note(
            m->im, &t->notes,
            "The value of the secret %s/%s is not in the manifests: write it to "
            "%s.nv.hcl.",
            name, key, m->im->name);
    return import_add_secret(m->im, name, key, nm_s(value));
}

/* Calls `add` for each key of the data of a ConfigMap or Secret. */
static void data_each(const struct nm_value *object, struct pod *p, struct import_task *t,
                      const char *name, const char *prefix,
                      void add(struct pod *, struct import_task *, const char *name,
                               const char *key, const char *prefix))
{
    static const char *const members[] = { "data", "stringData" };

    for (size_t i = 0; i < NM_COUNT(members); i++) {
        const struct nm_value *data = object_get(object, members[i]);

        for (size_t k = 0; data && data->type == NM_MAP && k < data->n; k++)
            add(p, t, name, data->k[k], prefix);
    }
}

/* ---- environment ------------------------------------------------------------------- */
static const char *config_get(struct pod *p, const char *name, const char *key)
{
    const struct nm_value *data =
        object_get(manifests_find(p->m, "ConfigMap", name), "data");

    return data && data->type == NM_MAP
               ? import_value_text(p->m->im, nm_value_get(data, key))
               : "";
}

static void env_add_config(struct pod *p, struct import_task *t, const char *name,
                           const char *key, const char *prefix)
{
    const char *value = config_get(p, name, key);

    import_set_env(p->m->im, t, nm_arena_printf(p->m->im->a, "%s%s", prefix, key), value,
                   import_quote(p->m->im, value));
}

static void env_add_secret(struct pod *p, struct import_task *t, const char *name,
                           const char *key, const char *prefix)
{
    import_set_secret_env(p->m->im, t, nm_arena_printf(p->m->im->a, "%s%s", prefix, key),
                          secret_add(p->m, t, name, key));
}

/* Returns the expression for a field of the pod, or NULL. */
static const char *field_expression(const char *path)
{
    static const struct {
        const char *path, *expression;
    } fields[] = {
        { "metadata.name", "\"${NOMAD_ALLOC_NAME}\"" },
        { "metadata.namespace", "\"${NOMAD_NAMESPACE}\"" },
        { "metadata.uid", "\"${NOMAD_ALLOC_ID}\"" },
        { "spec.nodeName", "\"${node.unique.name}\"" },
        { "status.hostIP", "\"${attr.unique.network.ip-address}\"" },
        { "status.podIP", "\"${attr.unique.network.ip-address}\"" },
    };

    for (size_t i = 0; i < NM_COUNT(fields); i++)
        if (nm_streq(fields[i].path, path))
            return fields[i].expression;
    return NULL;
}

static void env_convert(struct pod *p, struct import_task *t, const struct nm_value *v)
{
    struct import *im = p->m->im;
    const char *name = object_text(im, v, "name"), *value = object_text(im, v, "value"),
               *secret = object_text(im, v, "valueFrom.secretKeyRef.name"),
               *config = object_text(im, v, "valueFrom.configMapKeyRef.name"),
               *field = object_text(im, v, "valueFrom.fieldRef.fieldPath"), *expression;

    if (*secret) {
        import_set_secret_env(
            im, t, name,
            secret_add(p->m, t, secret,
                       object_text(im, v, "valueFrom.secretKeyRef.key")));
        return;
    }
    if (*config)
        value =
            config_get(p, config, object_text(im, v, "valueFrom.configMapKeyRef.key"));
    expression = *field ? field_expression(field) : import_quote(im, value);
    if (!expression)
        import_add_note(im, &t->notes, "The variable %s has no counterpart: %s.", name,
                        field);
    else
        import_set_env(im, t, name, value, expression);
}

static void task_set_env(struct pod *p, struct import_task *t, const struct nm_value *v)
{
    const struct nm_value *from = object_list(v, "envFrom"), *env = object_list(v, "env");
    struct import *im = p->m->im;

    for (size_t i = 0; i < from->n; i++) {
        const char *prefix = object_text(im, from->v[i], "prefix"),
                   *config = object_text(im, from->v[i], "configMapRef.name"),
                   *secret = object_text(im, from->v[i], "secretRef.name");

        if (*config)
            data_each(manifests_find(p->m, "ConfigMap", config), p, t, config, prefix,
                      env_add_config);
        if (*secret)
            data_each(manifests_find(p->m, "Secret", secret), p, t, secret, prefix,
                      env_add_secret);
    }
    for (size_t i = 0; i < env->n; i++)
        env_convert(p, t, env->v[i]);
}

/* ---- volumes ----------------------------------------------------------------------- */
static void mount_config_key(struct pod *p, struct import_task *t, const char *name,
                             const char *key, const char *folder)
{
    import_mount_text(p->m->im, t, config_get(p, name, key),
                      nm_arena_printf(p->m->im->a, "%s/%s", folder, key));
}

static void mount_secret_key(struct pod *p, struct import_task *t, const char *name,
                             const char *key, const char *folder)
{
    import_add_secret_file(p->m->im, t, nm_arena_printf(p->m->im->a, "%s-%s", name, key),
                           secret_add(p->m, t, name, key),
                           nm_arena_printf(p->m->im->a, "%s/%s", folder, key));
}

static const struct nm_value *pod_find_volume(const struct pod *p, const char *name)
{
    const struct nm_value *volumes = object_list(p->spec, "volumes");

    for (size_t i = 0; i < volumes->n; i++)
        if (nm_streq(object_text(p->m->im, volumes->v[i], "name"), name))
            return volumes->v[i];
    return NULL;
}

static void mount_convert(struct pod *p, struct import_task *t, const struct nm_value *v)
{
    struct import *im = p->m->im;
    const char *name = object_text(im, v, "name"),
               *target = object_text(im, v, "mountPath"),
               *part = object_text(im, v, "subPath");
    const struct nm_value *volume = pod_find_volume(p, name);
    const char *config = object_text(im, volume, "configMap.name"),
               *secret = object_text(im, volume, "secret.secretName"),
               *claim = object_text(im, volume, "persistentVolumeClaim.claimName"),
               *path = object_text(im, volume, "hostPath.path");
    bool read_only = nm_streq(object_text(im, v, "readOnly"), "true");

    if (*config && *part)
        import_mount_text(im, t, config_get(p, config, part), target);
    else if (*config)
        data_each(manifests_find(p->m, "ConfigMap", config), p, t, config, target,
                  mount_config_key);
    else if (*secret && *part)
        import_add_secret_file(im, t, nm_arena_printf(im->a, "%s-%s", secret, part),
                               secret_add(p->m, t, secret, part), target);
    else if (*secret)
        data_each(manifests_find(p->m, "Secret", secret), p, t, secret, target,
                  mount_secret_key);
    /* a mount that matches no volume refers to a volumeClaimTemplate */
    else if (*claim || !volume)
        import_mount_volume(
            im, t, *claim ? claim : nm_arena_printf(im->a, "%s-%s", name, p->name),
            target, read_only);
    else if (*path)
        import_mount_path(im, t, path, target, read_only);
    else if (object_get(volume, "emptyDir"))
        import_add_mount(
            im, t, import_quote(im, nm_arena_printf(im->a, "../alloc/data/%s", name)),
            target, read_only);
    else
        import_add_note(im, &t->notes, "The volume %s was not converted.", name);
}

/* ---- ports ------------------------------------------------------------------------- */
static bool labels_match(const struct nm_value *selector, const struct nm_value *labels)
{
    if (!selector || selector->type != NM_MAP || !selector->n || !labels ||
        labels->type != NM_MAP)
        return false;
    for (size_t i = 0; i < selector->n; i++)
        if (!nm_streq(nm_value_get_str(labels, selector->k[i], ""),
                      selector->v[i]->type == NM_STRING ? selector->v[i]->s : ""))
            return false;
    return true;
}

/* Publishes the port of a container if a Service selects its pod and names the port. */
static void port_apply_service(struct pod *p, struct import_task *t,
                               struct import_port *port, const char *port_name,
                               const struct nm_value *service)
{
    const struct nm_value *ports = object_list(service, "spec.ports");
    struct import *im = p->m->im;
    const char *type = object_text(im, service, "spec.type");

    for (size_t i = 0; i < ports->n; i++) {
        const char *outside = object_text(im, ports->v[i], "port"),
                   *inside = object_text(im, ports->v[i], "targetPort");
        int64_t n = 0;

        inside = *inside ? inside : outside;
        if (nm_parse_i64(inside, &n) < 0 ? !nm_streq(inside, port_name)
                                         : n != port->inside)
            continue;
        port->is_published = true;
        import_apply_routes(im, p->m->routes, object_text(im, service, "metadata.name"),
                            ports->v[i], port);
        (void)nm_parse_i64(outside, &n);
        if (nm_streq(type, "LoadBalancer"))
            port->outside = n;
        else if (nm_streq(type, "NodePort"))
            (void)nm_parse_i64(object_text(im, ports->v[i], "nodePort"), &port->outside);
        if (n != port->inside)
            import_add_note(
                im, &t->notes,
                "Other containers reach this one at port %lld, and not at port "
                "%lld of the service %s.",
                (long long)port->inside, (long long)n,
                object_text(im, service, "metadata.name"));
    }
}

static struct import_port *container_convert_ports(struct pod *p, struct import_task *t,
                                                   const struct nm_value *container)
{
    const struct nm_value *ports = object_list(container, "ports"),
                          *labels =
                              object_get(p->workload, "spec.template.metadata.labels");
    struct import *im = p->m->im;
    struct import_port *first = NULL, **at = &first;
    const char *check = object_text(im, container, "readinessProbe.httpGet.path");

    labels = labels ? labels : object_get(p->workload, "metadata.labels");
    for (size_t i = 0; i < ports->n; i++) {
        struct import_port *port = NM_GET(im->a, struct import_port);

        if (nm_parse_i64(object_text(im, ports->v[i], "containerPort"), &port->inside) <
            0)
            continue;
        (void)nm_parse_i64(object_text(im, ports->v[i], "hostPort"), &port->outside);
        port->is_published = port->outside != 0;
        port->check_path = *check ? check : NULL;
        for (size_t k = 0; k < p->m->n; k++)
            if (nm_streq(object_text(im, p->m->v[k], "kind"), "Service") &&
                labels_match(object_get(p->m->v[k], "spec.selector"), labels))
                port_apply_service(p, t, port, object_text(im, ports->v[i], "name"),
                                   p->m->v[k]);
        *at = port;
        at = &port->next;
    }
    return first;
}

/* ---- containers -------------------------------------------------------------------- */

/* Converts a list of arguments to HCL expressions. "$(NAME)", which refers to an
 * environment variable of the container, becomes "${NAME}". */
static nomad_strings words_convert(struct import *im, const struct nm_value *list)
{
    nomad_strings ret = { 0 };

    for (size_t i = 0; i < list->n; i++) {
        char *text = nm_arena_str(im->a, import_value_text(im, list->v[i])), *end;

        for (char *at = text; (at = strstr(at, "$(")) != NULL; at = end) {
            end = strchr(at, ')');
            if (!end)
                break;
            at[1] = '{';
            *end = '}';
        }
        nm_strings_push(im->a, &ret, import_quote(im, text));
    }
    return ret;
}

static int64_t cpu_parse(const char *text)
{
    char *unit;
    double n = strtod(text, &unit);

    return (int64_t)(nm_streq(unit, "m") ? n : n * 1000);
}

static void task_set_resources(struct import *im, struct import_task *t,
                               const struct nm_value *v)
{
    const char *limit = object_text(im, v, "resources.limits.memory"),
               *request = object_text(im, v, "resources.requests.memory"),
               *cpu = object_text(im, v, "resources.requests.cpu");

    t->memory_mb = import_parse_mb(*limit ? limit : request);
    t->cpu_mhz = cpu_parse(*cpu ? cpu : object_text(im, v, "resources.limits.cpu"));
}

static void task_set_security(struct import *im, struct import_task *t,
                              const struct nm_value *v)
{
    static const struct {
        const char *path, *setting;
    } lists[] = { { "securityContext.capabilities.add", "cap_add" },
                  { "securityContext.capabilities.drop", "cap_drop" } },
      flags[] = { { "securityContext.privileged", "privileged" },
                  { "securityContext.readOnlyRootFilesystem", "readonly_rootfs" } };
    const char *user = object_text(im, v, "securityContext.runAsUser");

    if (*user)
        t->user = import_quote(im, user);
    for (size_t i = 0; i < NM_COUNT(flags); i++)
        if (nm_streq(object_text(im, v, flags[i].path), "true"))
            nm_map_set(im->a, &t->config, flags[i].setting, "true");
    for (size_t i = 0; i < NM_COUNT(lists); i++) {
        nomad_strings words = words_convert(im, object_list(v, lists[i].path));
        const char *all = "";

        for (uint32_t k = 0; k < words.n; k++)
            all = nm_arena_printf(im->a, "%s%s%s", all, k ? ", " : "", words.v[k]);
        if (words.n)
            nm_map_set(im->a, &t->config, lists[i].setting,
                       nm_arena_printf(im->a, "[%s]", all));
    }
}

static struct import_task *container_convert(struct pod *p, const struct nm_value *v,
                                             enum import_hook hook, bool is_only)
{
    struct import *im = p->m->im;
    struct import_task *t = NM_GET(im->a, struct import_task);
    const struct nm_value *mounts = object_list(v, "volumeMounts");
    const char *name = object_text(im, v, "name"),
               *dir = object_text(im, v, "workingDir");
    int64_t grace = 0;

    t->name = import_make_name(
        im, is_only ? p->name : nm_arena_printf(im->a, "%s-%s", p->name, name));
    t->hook = hook;
    t->image = import_quote(im, object_text(im, v, "image"));
    t->entrypoint = words_convert(im, object_list(v, "command"));
    t->command = words_convert(im, object_list(v, "args"));
    if (*dir)
        nm_map_set(im->a, &t->config, "work_dir", import_quote(im, dir));
    if (nm_parse_i64(object_text(im, p->spec, "terminationGracePeriodSeconds"), &grace) ==
        0)
        t->kill_timeout_s = NM_MIN(grace, GRACE_MAX);
    task_set_env(p, t, v);
    task_set_resources(im, t, v);
    task_set_security(im, t, p->spec);
    task_set_security(im, t, v);
    for (size_t i = 0; i < mounts->n; i++)
        mount_convert(p, t, mounts->v[i]);
    return t;
}

/* ---- pods -------------------------------------------------------------------------- */
static void pod_add_notes(struct pod *p, struct import_group *g)
{
    static const char *const members[] = { "nodeSelector", "affinity", "tolerations",
                                           "imagePullSecrets" };

    for (size_t i = 0; i < NM_COUNT(members); i++)
        if (object_get(p->spec, members[i]))
            import_add_note(p->m->im, &g->notes, "%s of %s was not converted: %s.",
                            members[i], p->name,
                            i == 3 ? "add auth to the config of the task"
                                   : "add a constraint or an affinity");
}

static struct import_group *pod_convert(struct pod *p, struct import_job *j)
{
    const struct nm_value *before = object_list(p->spec, "initContainers"),
                          *main = object_list(p->spec, "containers");
    struct import_port *ports = NULL, **last = &ports;
    struct import_task **tasks =
        NM_GET_N(p->m->im->a, before->n + main->n + 1, struct import_task *);
    struct import_port **own =
        NM_GET_N(p->m->im->a, before->n + main->n + 1, struct import_port *);
    bool host = nm_streq(object_text(p->m->im, p->spec, "hostNetwork"), "true");
    struct import_group *g;
    size_t n = 0;

    for (size_t i = 0; i < before->n; i++) {
        bool stays =
            nm_streq(object_text(p->m->im, before->v[i], "restartPolicy"), "Always");

        tasks[n++] = container_convert(p, before->v[i],
                                       stays ? IMPORT_BESIDE : IMPORT_BEFORE, false);
    }
    for (size_t i = 0; i < main->n; i++, n++) {
        tasks[n] = container_convert(p, main->v[i], IMPORT_MAIN, main->n == 1);
        own[n] = container_convert_ports(p, tasks[n], main->v[i]);
        for (const struct import_port *q = own[n]; q; q = q->next) {
            *last = NM_GET(p->m->im->a, struct import_port);
            **last = *q;
            (*last)->next = NULL;
            last = &(*last)->next;
        }
    }
    g = import_find_group(p->m->im, j, p->name, host, ports);
    for (size_t i = 0; i < n; i++)
        import_add_task(p->m->im, g, tasks[i], own[i]);
    pod_add_notes(p, g);
    return g;
}

/* ---- workloads --------------------------------------------------------------------- */
static const struct workload {
    const char *kind, *pod; /* path of the pod's specification */
    /* job type; NULL: the workload joins the one job that contains all services */
    const char *type;
} workloads[] = {
    { "Deployment", "spec.template.spec", NULL },
    { "StatefulSet", "spec.template.spec", NULL },
    { "ReplicaSet", "spec.template.spec", NULL },
    { "Pod", "spec", NULL },
    { "DaemonSet", "spec.template.spec", "system" },
    { "Job", "spec.template.spec", "batch" },
    { "CronJob", "spec.jobTemplate.spec.template.spec", "batch" },
};

static const struct workload *workload_find(const char *kind)
{
    for (size_t i = 0; i < NM_COUNT(workloads); i++)
        if (nm_streq(workloads[i].kind, kind))
            return &workloads[i];
    return NULL;
}

static struct import_job *job_get(struct import *im, const struct workload *w,
                                  const char *name, const char *cron)
{
    struct import_job **at = &im->jobs;

    for (; *at; at = &(*at)->next)
        if (!w->type && !(*at)->type)
            return *at;
    *at = NM_GET(im->a, struct import_job);
    (*at)->name = w->type ? name : im->name;
    (*at)->type = w->type;
    (*at)->cron = *cron ? cron : NULL;
    return *at;
}

static size_t manifests_count_services(const struct manifests *m)
{
    size_t n = 0;

    for (size_t i = 0; i < m->n; i++) {
        const struct workload *w = workload_find(object_text(m->im, m->v[i], "kind"));

        n += w && !w->type;
    }
    return n;
}

static void workload_convert(struct manifests *m, const struct workload *w,
                             const struct nm_value *v)
{
    struct import *im = m->im;
    const char *name = import_make_name(im, object_text(im, v, "metadata.name")),
               *count = object_text(im, v, "spec.replicas");
    struct pod p = { .m = m, .workload = v, .spec = object_get(v, w->pod), .name = name };
    struct import_group *g =
        pod_convert(&p, job_get(im, w, name, object_text(im, v, "spec.schedule")));
    int64_t replicas = 1;

    if (nm_parse_i64(count, &replicas) < 0 || replicas == 1)
        return;
    if (manifests_count_services(m) == 1)
        g->count = replicas;
    else
        import_add_note(
            im, &g->notes,
            "%s had %lld instances. To run more than one, move it to a group of "
            "its own, with this count.",
            name, (long long)replicas);
}

/* Returns true for kinds that need no equivalent in the job, or that are converted with
 * the objects that use them. */
static bool kind_is_used(const char *kind)
{
    static const char *const kinds[] = { "Service",   "ConfigMap",
                                         "Secret",    "PersistentVolumeClaim",
                                         "Namespace", "PersistentVolume",
                                         "Ingress" };

    for (size_t i = 0; i < NM_COUNT(kinds); i++)
        if (nm_streq(kinds[i], kind))
            return true;
    return false;
}

static void manifests_name_project(struct manifests *m)
{
    for (size_t i = 0; i < m->n && !cli_given(m->im->c, "name"); i++) {
        const struct workload *w = workload_find(object_text(m->im, m->v[i], "kind"));

        if (w) {
            m->im->name =
                import_make_name(m->im, object_text(m->im, m->v[i], "metadata.name"));
            return;
        }
    }
}

/* Replaces objects of the kind List by their items. */
static void manifests_add(struct manifests *m, const struct nm_value *v)
{
    const struct nm_value *items = object_list(v, "items");

    if (nm_has_suffix(object_text(m->im, v, "kind"), "List")) {
        for (size_t i = 0; i < items->n; i++)
            m->v[m->n++] = items->v[i];
    } else {
        m->v[m->n++] = v;
    }
}

int import_kubernetes(struct import *im, const struct nm_value *const *objects, size_t n)
{
    struct manifests m = { .im = im };
    size_t all = 0;

    for (size_t i = 0; i < n; i++)
        all += 1 + object_list(objects[i], "items")->n;
    m.v = NM_GET_N(im->a, all + 1, const struct nm_value *);
    for (size_t i = 0; i < n; i++)
        manifests_add(&m, objects[i]);
    manifests_name_project(&m);
    for (size_t i = 0; i < m.n; i++)
        if (nm_streq(object_text(im, m.v[i], "kind"), "Ingress"))
            import_read_ingress(im, m.v[i], &m.routes);
    for (size_t i = 0; i < m.n; i++) {
        const char *kind = object_text(im, m.v[i], "kind"),
                   *name = object_text(im, m.v[i], "metadata.name");
        const struct workload *w = workload_find(kind);

        if (nm_streq(kind, "Service"))
            nm_strings_push(im->a, &im->hosts, name);
        if (w)
            workload_convert(&m, w, m.v[i]);
        else if (!kind_is_used(kind))
            import_add_note(im, &im->notes, "%s %s was not converted.", kind, name);
    }
    import_finish_routes(im, m.routes);
    return im->jobs ? 0 : cli_fail("The manifests contain no containers.");
}

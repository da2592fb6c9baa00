/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the workloads of Kubernetes manifests to jobs and groups. Workloads that run
 * permanently share one job. Each DaemonSet, Job and CronJob is a job of its own. */
#include "import/kubernetes.h"

static const struct kubernetes_workload {
    const char *kind, *template, *type;
} workloads[] = {
    { "Deployment", "spec.template", "service" },
    { "StatefulSet", "spec.template", "service" },
    { "ReplicaSet", "spec.template", "service" },
    { "ReplicationController", "spec.template", "service" },
    { "Pod", "", "service" },
    { "DaemonSet", "spec.template", "system" },
    { "Job", "spec.template", "batch" },
    { "CronJob", "spec.jobTemplate.spec.template", "batch" },
};

static const struct schedule_field {
    int min, max;
} schedule_fields[] = { { 0, 59 }, { 0, 23 }, { 1, 31 }, { 1, 12 }, { 0, 6 } };

/* Writes an entry FIRST[-LAST][/STEP] of a schedule so that it has the same meaning in a
 * job. Splits the text `entry` in place. */
static void schedule_put_entry(struct nm_buf *out, const struct schedule_field *field,
                               char *entry)
{
    char *step = entry, *last = strsep(&step, "/"), *first = strsep(&last, "-");
    bool is_wildcard = nm_streq(first, "*") || nm_streq(first, "?");
    int64_t number = 0;

    /* A job reads each weekday with two digits as Sunday. */
    first += first[0] == '0' && strspn(first, DIGITS) == 2;
    if (last)
        last += last[0] == '0' && strspn(last, DIGITS) == 2;
    if (step && nm_parse_i64(step, &number) < 0)
        number = 0;
    /* A job rejects a step that exceeds its field, and reads the weekdays 0-0 as 0-6. */
    if (number > field->max && is_wildcard) {
        nm_buf_printf(out, "%d", field->min);
        return;
    }
    nm_buf_puts(out, is_wildcard ? "*" : first);
    if (number > field->max || (last && nm_strcaseeq(first, last)))
        return;
    if (last)
        nm_buf_printf(out, "-%s", last);
    /* With a step, a job counts a field of days as restricted, and so would run on the
     * days of either field. Kubernetes does not if the step is 1. */
    if (step && !(is_wildcard && number == 1))
        nm_buf_printf(out, "/%s", step);
}

static const char *schedule_convert(struct input *node)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct nm_arena *arena = node->import->arena;
    char *rest = nm_arena_str(arena, input_text(node, ""));
    size_t index = 0;

    if (nm_streq(rest, "@midnight"))
        return "@daily";
    if (nm_has_prefix(rest, "@every"))
        input_reject(node, "A job has no @every. Write the times, such as 0 */2 * * *.");
    if (strstr(rest, "TZ=")) {
        input_reject(node, "Move the time zone to the field timeZone.");
        return "";
    }
    for (char *entries; (entries = strsep(&rest, " \t\n"));) {
        if (!*entries)
            continue;
        if (index == NM_COUNT(schedule_fields)) {
            input_reject(node, "Write five fields: minute, hour, day, month, weekday.");
            break;
        }
        nm_buf_puts(&out, index ? " " : "");
        while (entries) {
            schedule_put_entry(&out, &schedule_fields[index], strsep(&entries, ","));
            nm_buf_puts(&out, entries ? "," : "");
        }
        index++;
    }
    return nm_arena_str(arena, nm_buf_cstr(&out));
}

static void pod_convert_schedule(struct kubernetes_pod *pod, struct input *spec)
{
    struct output *periodic = output_block(pod->group->job->block, "periodic", NULL);
    struct input *schedule = input_get(spec, "schedule");

    if (!*input_peek(schedule, "")) {
        input_reject(pod->workload, "Give the CronJob a schedule.");
        return;
    }
    input_report(schedule, DIFFERENCE_SCHEDULE);
    output_text(output_list(periodic, "crons"), NULL, schedule_convert(schedule));
    output_text(periodic, "time_zone", input_text(spec, "timeZone"));
    output_flag(periodic, "enabled", !input_flag(spec, "suspend", false));
    input_accept(spec, "concurrencyPolicy", "Forbid");
    output_flag(periodic, "prohibit_overlap",
                input_get(spec, "concurrencyPolicy") &&
                    !input_accept(spec, "concurrencyPolicy", "Allow"));
    if (input_get(spec, "startingDeadlineSeconds"))
        output_text(periodic, "catch_up", "none");
}

static void pod_convert_job(struct kubernetes_pod *pod, struct input *spec)
{
    struct import_group *group = pod->group;
    int64_t parallelism = input_number(spec, "parallelism", 1),
            deadline_s = input_signed(spec, "activeDeadlineSeconds", 0);

    spec->parent->scope = "Job";
    group->count = input_number(spec, "completions", parallelism);
    group->restart_count = input_number(spec, "backoffLimit", 6);
    group->restart_delay_ns = 10 * NM_SECOND;
    if (input_flag(spec, "suspend", false) || !parallelism)
        group->count = 0;
    if (parallelism < group->count)
        output_number(group->block, "max_running", parallelism);
    if (deadline_s > 0)
        output_duration(group->block, "max_run_duration", deadline_s * NM_SECOND);
    else if (deadline_s < 0)
        input_reject(input_get(spec, "activeDeadlineSeconds"), "Write a number above 0.");
    else if (input_signed(spec, "activeDeadlineSeconds", 1) == 0)
        input_reject(input_get(spec, "activeDeadlineSeconds"),
                     "Kubernetes ends this Job at once, but here it would run without a "
                     "limit. Write a number above 0.");
    input_report(input_get(spec, "activeDeadlineSeconds"), DIFFERENCE_JOB_DEADLINE);
    if (group->count > 1)
        input_report(spec, DIFFERENCE_JOB_LIMITS);
    input_accept(spec, "completionMode", "NonIndexed");
    pod->is_indexed = input_accept(spec, "completionMode", "Indexed");
}

static void pod_convert_replicas(struct kubernetes_pod *pod, struct input *spec)
{
    struct import_group *group = pod->group;
    struct output *update = output_block(group->block, "update", NULL);

    group->count = input_number(spec, "replicas", 1);
    if (!input_get(spec, "replicas") && !nm_streq(pod->workload->scope, "DaemonSet"))
        input_report(pod->workload, DIFFERENCE_OMITTED_REPLICAS);
    group->start_s = input_number(spec, "minReadySeconds", 0);
    if (group->start_s > 0)
        output_duration(update, "min_healthy_time", group->start_s * NM_SECOND);
    if (input_accept(spec, "strategy.type", "Recreate"))
        output_number(update, "max_parallel", NM_MAX(group->count, 1));
    else if (nm_streq(pod->workload->scope, "Deployment"))
        input_report(pod->workload, DIFFERENCE_ROLLING_UPDATE);
    if (group->count > 1 && input_accept(spec, "strategy.type", "Recreate"))
        input_report(input_get(spec, "strategy"), DIFFERENCE_RECREATE);
    if (nm_streq(pod->workload->scope, "StatefulSet") && group->count > 1) {
        input_report(pod->workload, DIFFERENCE_STATEFUL_UPDATE);
        if (!nm_streq(input_text(spec, "podManagementPolicy"), "Parallel"))
            input_report(pod->workload, DIFFERENCE_STATEFUL_ORDER);
    }
}

/* Reports the labels and annotations that put a pod or Namespace into a service mesh. */
static void object_check_mesh(struct input *object)
{
    static const char *const maps[] = { "metadata.labels", "metadata.annotations" };
    static const char *const keys[] = { "*inject*", "istio.io/*", NULL };
    static const char *const disabled[] = { "false", "disabled", "none", NULL };

    for (size_t i = 0; i < NM_COUNT(maps); i++)
        INPUT_EACH (item, input_get(object, maps[i]))
            if (input_text_matches(item->key, keys) &&
                !input_text_matches(input_peek(item, ""), disabled))
                input_report(item, DIFFERENCE_SERVICE_MESH);
}

/* Reports the rules that choose the nodes of a pod. */
static void pod_check_placement(struct kubernetes_pod *pod, enum difference difference)
{
    static const char *const linux_only[] = { "*kubernetes.io/os", NULL };

    INPUT_EACH (item, input_get(pod->spec, "nodeSelector"))
        if (!input_text_matches(item->key, linux_only) ||
            !nm_streq(input_peek(item, ""), "linux"))
            input_report(item, difference);
    input_report(input_get(pod->spec, "nodeName"), difference);
    input_report(input_first(input_get(pod->spec, "affinity")), difference);
}

/* Reports a pod that could have had a writable hostPath to itself, on its own node. */
static void pod_check_node_data(struct kubernetes_pod *pod)
{
    if (!pod->group->writes_to_node_path || nm_streq(pod->group->job->type, "system"))
        return;
    pod_check_placement(pod, DIFFERENCE_MERGED_NODES);
    if (pod->group->count > 1 ||
        input_first(input_get(pod->spec, "topologySpreadConstraints")))
        input_report(pod->workload, DIFFERENCE_MERGED_NODES);
}

static void pod_check_repetition(struct kubernetes_pod *pod)
{
    input_report(pod->workload, job_was_imported(pod->import, pod->group->job)
                                    ? DIFFERENCE_JOB_AGAIN
                                    : DIFFERENCE_JOB_REPEATED);
}

static void kubernetes_add_pod(struct kubernetes *kubernetes, struct input *object,
                               const struct kubernetes_workload *workload)
{
    struct import *import = kubernetes->import;
    struct kubernetes_pod *pod = NM_GET(import->arena, struct kubernetes_pod);
    struct input *template = input_get(object, workload->template),
                 *spec = input_get(template, "spec");
    const char *name = input_text(object, "metadata.name"),
               *policy = input_text(spec, "restartPolicy"), *type = workload->type, *job;

    if (!*name || !input_first(input_get(spec, "containers"))) {
        input_reject(object, "Give the workload a name and containers.");
        return;
    }
    INPUT_EACH (owner, input_get(object, "metadata.ownerReferences"))
        if (kubernetes_find(kubernetes, input_peek(owner, "kind"),
                            input_peek(owner, "name")) ||
            input_flag(owner, "controller", false))
            input_reject(owner, "The owner of this object creates it, so its containers "
                                "could run twice. Remove the object, or this field.");
    job = import->name;
    if (template == object && *policy && !nm_streq(policy, "Always"))
        type = "batch";
    if (!nm_streq(type, "service"))
        job = nm_arena_printf(import->arena, "%s-%s", job, name);
    *pod = (struct kubernetes_pod){
        .import = import,
        .kubernetes = kubernetes,
        .workload = object,
        .template = template,
        .spec = spec,
        .group = job_add_group(project_get_job(object, job, type), object, name)
    };
    spec->scope = "pod";
    if (template == object) {
        pod->hostname = name;
        if (nm_streq(policy, "Never"))
            pod->group->restart_count = 0;
    } else {
        template->scope = "template";
        if (nm_streq(type, "batch"))
            pod_convert_job(pod, template->parent);
        else
            pod_convert_replicas(pod, template->parent);
        pod->hostname =
            nm_arena_printf(import->arena, "%.54s-" REFERENCE("%s"), name,
                            pod->is_indexed || nm_streq(workload->kind, "StatefulSet")
                                ? "NOMAD_ALLOC_INDEX"
                                : "NOMAD_SHORT_ALLOC_ID");
    }
    if (nm_streq(workload->kind, "CronJob"))
        pod_convert_schedule(pod, input_get(object, "spec"));
    else if (nm_streq(type, "batch"))
        pod_check_repetition(pod);
    else if (nm_streq(type, "system"))
        pod_check_placement(pod, DIFFERENCE_ALL_NODES);
    object_check_mesh(template);
    kubernetes_convert_pod(pod);
    if (pod->group->restart_count > 0 && nm_streq(policy, "Never") &&
        !group_shares_network(pod->group))
        input_report(template->parent, DIFFERENCE_JOB_RETRY);
    pod_check_node_data(pod);
    nm_list_push(import->arena, &kubernetes->pods, pod);
}

static void kubernetes_add_object(struct kubernetes *kubernetes, struct input *object)
{
    const char *kind = input_peek(object, "kind"),
               *version = input_peek(object, "apiVersion"),
               *name = input_peek(object, "metadata.name"),
               *namespace = input_peek(object, "metadata.namespace");
    struct nm_arena *arena = kubernetes->import->arena;
    bool is_custom = strchr(version, '.') && !strstr(version, ".k8s.io/");

    if (!*kind || (!is_custom && (*kind < 'A' || *kind > 'Z'))) {
        input_reject(object, "Give the object a kind, such as Deployment.");
        return;
    }
    object->scope = kind;
    object->key = nm_arena_printf(arena, "%s/%s", kind, name);
    if (is_custom) {
        object->scope = "custom"; /* an extension can reuse a kind, such as Service */
        return;
    }
    if (nm_streq(kind, "Namespace"))
        object_check_mesh(object);
    if (nm_has_suffix(kind, "List")) {
        input_consume(input_get(object, "kind")); /* only the items can be unused */
        INPUT_EACH (item, input_get(object, "items"))
            kubernetes_add_object(kubernetes, item);
    } else if (kubernetes_find(kubernetes, kind, name)) {
        input_reject(object,
                     "Another object has this kind and name. Remove one of them.");
    }
    if (*namespace && !strstr(kind, "Role")) {
        if (kubernetes->namespace && !nm_streq(kubernetes->namespace, namespace))
            input_reject(object, "Import each namespace from a file of its own.");
        kubernetes->namespace = namespace;
    }
    nm_list_push(arena, &kubernetes->objects, object);
}

/* Names the project after its file and namespace. Names of workloads, such as "db", are
 * not unique. */
static void kubernetes_name_project(struct import *import, const char *namespace)
{
    const char *name = import->name;

    if (nm_empty(name)) {
        const char *extension = nm_s(strrchr(import->path, '.'));
        size_t length = strlen(import->path) - strlen(extension);

        name = nm_arena_printf(import->arena, "%s-%.*s", strrchr(import->folder, '/') + 1,
                               (int)length, import->path);
        if (!nm_streq(namespace, "default"))
            name = nm_arena_printf(import->arena, "%s-%s", name, namespace);
        import_report(import, NULL, DIFFERENCE_PROJECT_NAME, NULL);
    }
    import->name = project_make_name(import, name + strcspn(name, LETTERS DIGITS));
}

/* Reports an object whose namespace was chosen outside of the manifests. */
static void object_check_namespace(struct input *object, const char *assumed)
{
    if (!*input_peek(object, "metadata.namespace"))
        import_report(object->import, object, DIFFERENCE_NO_NAMESPACE, assumed);
}

/* Reports the values that kubectl replaces. Unlike Compose, it applies the keys of a map
 * in their order, so a merge key replaces the members before it. */
static void node_check_merges(const struct input *node)
{
    if (node->is_merged_again)
        input_report(node, DIFFERENCE_MERGE_ORDER);
    for (const struct input *child = node->first; child; child = child->next)
        node_check_merges(child);
}

void kubernetes_convert(struct input *documents)
{
    static const char *const identity[] = { "apiVersion", "kind", "metadata.name",
                                            "metadata.namespace", "metadata.labels" };
    struct kubernetes kubernetes = { .import = documents->import };

    INPUT_EACH (object, documents)
        kubernetes_add_object(&kubernetes, object);
    node_check_merges(documents);
    if (!kubernetes.namespace)
        kubernetes.namespace = "default";
    kubernetes_name_project(kubernetes.import, kubernetes.namespace);
    IMPORT_EACH (struct input, object, kubernetes.objects)
        for (size_t i = 0; i < NM_COUNT(workloads); i++)
            if (nm_streq(object->scope, workloads[i].kind))
                kubernetes_add_pod(&kubernetes, object, &workloads[i]);
    kubernetes_convert_network(&kubernetes);
    IMPORT_EACH (struct kubernetes_pod, pod, kubernetes.pods) {
        group_finish(pod->group);
        object_check_namespace(pod->workload, kubernetes.namespace);
    }
    IMPORT_EACH (struct input, object, kubernetes.objects) {
        if (nm_streq(object->scope, "Service"))
            object_check_namespace(object, kubernetes.namespace);
        if (nm_streq(object->scope, "PersistentVolumeClaim") &&
            !input_is_partly_read(object))
            object->scope = "unused";
    }
    /* An object of which nothing was read is reported as a whole. */
    IMPORT_EACH (struct input, object, kubernetes.objects)
        for (size_t i = 0; i < NM_COUNT(identity) && input_is_partly_read(object); i++)
            input_consume(input_get(object, identity[i]));
    import_report(kubernetes.import, NULL, DIFFERENCE_KUBERNETES, NULL);
    import_report(kubernetes.import, NULL, DIFFERENCE_POD_REPLACED, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the containers of a pod to tasks, with their security context and probes. */
#include "import/kubernetes.h"

int64_t kubernetes_read_port(struct kubernetes_pod *pod, struct input *node)
{
    const char *name = input_text(node, ""), *text = name;
    int64_t number;

    IMPORT_EACH (struct import_task, task, pod->group->tasks)
        INPUT_EACH (port, input_get(task->origin, "ports")) {
            if (!*name || !input_accept(port, "name", name))
                continue;
            if (text != name && !input_accept(port, "containerPort", text))
                input_reject(node,
                             "Two ports of the pod have this name. Write a number.");
            text = input_text(port, "containerPort");
        }
    if (nm_parse_i64(text, &number) == 0 && number > 0 && number <= PORT_MAX)
        return number;
    input_reject(node ? node : pod->workload,
                 "Write the number of a port, or the name of a port of the pod.");
    return 0;
}

/* Returns a field of the container's security context, or else that of the pod's. */
static struct input *task_get_security(struct kubernetes_pod *pod,
                                       struct import_task *task, const char *path)
{
    struct input *own = input_get(input_get(task->origin, "securityContext"), path);

    return own ? own : input_get(input_get(pod->spec, "securityContext"), path);
}

static void task_convert_user(struct kubernetes_pod *pod, struct import_task *task)
{
    struct input *group = task_get_security(pod, task, "runAsGroup"),
                 *non_root = task_get_security(pod, task, "runAsNonRoot");
    int64_t uid = input_number(task_get_security(pod, task, "runAsUser"), "", -1);

    /* The pod's fields count as read for all containers, so each one is checked here. */
    if (input_flag(non_root, "", false) && uid <= 0)
        input_report(non_root, DIFFERENCE_IMAGE_USER);
    if (uid < 0)
        input_report(group, DIFFERENCE_IMAGE_USER);
    else
        task->user = nm_arena_printf(task->import->arena, "%lld%s%s", (long long)uid,
                                     group ? ":" : "", input_text(group, ""));
    output_text(task->block, "user", task->user);
    output_texts(task->config, "group_add",
                 input_texts(pod->spec, "securityContext.supplementalGroups"));
    output_texts(task->config, "group_add",
                 input_texts(pod->spec, "securityContext.fsGroup"));
}

static void task_convert_security(struct kubernetes_pod *pod, struct import_task *task)
{
    static const struct {
        const char *field, *option;
    } modes[] = { { "hostPID", "pid_mode" }, { "hostIPC", "ipc_mode" } };
    struct input *context = input_get(task->origin, "securityContext"),
                 *added = input_get(context, "capabilities.add");
    struct output *config = task->config;

    task_convert_user(pod, task);
    input_get(context, "seLinuxOptions"); /* accepts an empty map */
    input_accept(context, "seccompProfile.type", "RuntimeDefault");
    input_accept(pod->spec, "securityContext.seccompProfile.type", "RuntimeDefault");
    output_texts(config, "cap_add", input_texts(added, ""));
    output_texts(config, "cap_drop", input_texts(context, "capabilities.drop"));
    /* Kubernetes drops a capability that is in both lists, but Docker adds it. */
    INPUT_EACH (dropped, input_get(context, "capabilities.drop"))
        INPUT_EACH (item, added)
            if (nm_strcaseeq(input_peek(item, ""), input_peek(dropped, "")))
                input_reject(item, "This capability is also in drop. Remove it here.");
    INPUT_EACH (item, added)
        if (strncasecmp(input_peek(item, ""), "CAP_", strlen("CAP_")) == 0)
            input_reject(item, "Docker would add this capability, but Kubernetes can "
                               "ignore it. Remove the prefix CAP_, or the capability.");
    if (added)
        import_report(task->import, added, DIFFERENCE_PERMISSION, "allow_caps");
    if (input_flag(context, "privileged", false)) {
        output_flag(config, "privileged", true);
        import_report(task->import, context, DIFFERENCE_PERMISSION, "allow_privileged");
    }
    if (input_flag(context, "readOnlyRootFilesystem", false))
        output_flag(config, "readonly_rootfs", true);
    if (!input_flag(context, "allowPrivilegeEscalation", true))
        output_text(output_list(config, "security_opt"), NULL, "no-new-privileges");
    for (size_t i = 0; i < NM_COUNT(modes); i++)
        if (input_flag(pod->spec, modes[i].field, false)) {
            output_text(config, modes[i].option, "host");
            import_report(task->import, input_get(pod->spec, modes[i].field),
                          DIFFERENCE_PERMISSION, "allowed_modes");
        }
}

/* Sets the sysctls of the pod in each namespace that the container has to itself. */
static void task_convert_sysctls(struct kubernetes_pod *pod, struct import_task *task)
{
    INPUT_EACH (item, input_get(pod->spec, "securityContext.sysctls")) {
        const char *name = input_text(item, "name"), *value = input_text(item, "value");

        if (task->network_owner == task || !nm_has_prefix(name, "net"))
            output_text(output_map(task->config, "sysctl"), name, value);
    }
}

/* Reads a number of a probe. Kubernetes treats 0 like a missing field. */
static int64_t probe_read_number(struct input *probe, const char *field, int64_t fallback)
{
    int64_t number = input_number(probe, field, 0);

    return number ? number : fallback;
}

/* Returns the longest time that the startup probe allows. */
static int64_t task_get_startup_s(struct import_task *task)
{
    struct input *probe = input_get(task->origin, "startupProbe");
    int64_t seconds = input_number(probe, "initialDelaySeconds", 0) +
                      probe_read_number(probe, "failureThreshold", 3) *
                          probe_read_number(probe, "periodSeconds", 10);

    return probe ? NM_MAX(NM_MIN(seconds, INT32_MAX), 0) : 0;
}

/* Reads the command of a probe. The kubelet replaces $(NAME) only with literal values. */
static nomad_strings probe_read_command(struct input *probe)
{
    struct nm_arena *arena = probe->import->arena;
    nomad_strings words = { 0 };
    nomad_map variables = { 0 };

    INPUT_EACH (item, input_get(probe->parent, "env"))
        nm_map_set(arena, &variables, input_peek(item, "name"),
                   input_peek(item, "value"));
    INPUT_EACH (word, input_get(probe, "exec.command"))
        nm_strings_push(arena, &words, kubernetes_expand(word, &variables));
    return words;
}

static void task_convert_probe(struct kubernetes_pod *pod, struct import_task *task,
                               const char *field)
{
    struct input *probe = input_get(task->origin, field),
                 *http = input_get(probe, "httpGet");
    struct nm_arena *arena = task->import->arena;
    struct import_check *check;
    int64_t start_s, failure_count = probe_read_number(probe, "failureThreshold", 3);

    if (!probe)
        return;
    start_s = task_get_startup_s(task) + input_number(probe, "initialDelaySeconds", 0);
    pod->group->start_s = NM_MAX(pod->group->start_s, start_s);
    if (!input_get(probe, "exec") && task != pod->owner) {
        input_report(probe, DIFFERENCE_PROBE_OF_GUEST);
        task = pod->owner; /* only this container has an address */
    }
    check = task_add_check(task, probe);
    check->name =
        nm_arena_printf(arena, "%s %s", input_text(probe->parent, "name"), field);
    check->command = probe_read_command(probe);
    if (http) {
        const char *path = input_value(http, "path");

        check->port = kubernetes_read_port(pod, input_get(http, "port"));
        check->path = nm_arena_printf(arena, "/%s", path + (*path == '/'));
        check->has_tls = nm_streq(input_text(http, "scheme"), "HTTPS");
        input_report(http, DIFFERENCE_PROBE_REDIRECT);
    } else if (!check->command.n) {
        check->port = kubernetes_read_port(
            pod,
            input_get(probe, input_get(probe, "grpc") ? "grpc.port" : "tcpSocket.port"));
        input_report(input_get(probe, "grpc"), DIFFERENCE_PROBE_GRPC);
    }
    INPUT_EACH (header, input_get(http, "httpHeaders")) {
        const char *name = input_text(header, "name"),
                   *value = input_value(header, "value");

        if (!strspn(name, LETTERS) || name[strspn(name, LETTERS DIGITS "_-")])
            input_reject(header, "The name must consist of letters, digits, _ and -.");
        nm_map_add(arena, &check->headers, name, value);
    }
    if (check->port && pod->group->has_host_network)
        task_publish(task, probe, "", check->port, check->port, "");
    input_accept(probe, "successThreshold", "1");
    check->interval_ns = probe_read_number(probe, "periodSeconds", 10) * NM_SECOND;
    check->timeout_ns = probe_read_number(probe, "timeoutSeconds", 1) * NM_SECOND;
    check->grace_ns = start_s * NM_SECOND;
    if (nm_streq(field, "livenessProbe"))
        check->restart_limit = failure_count;
}

static struct import_task *pod_add_container(struct kubernetes_pod *pod,
                                             struct input *node)
{
    struct import_task *task = group_add_task(pod->group, node, input_text(node, "name"));
    struct input *grace = input_get(pod->spec, "terminationGracePeriodSeconds");
    nomad_map variables = kubernetes_convert_env(pod, task);
    struct output *config = task->config;

    node->scope = "container";
    input_get(node, "lifecycle"); /* accepts an empty map */
    if (!*input_text(node, "image"))
        input_reject(node, "Give the container an image.");
    task_set_image(task, input_text(node, "image"));
    if (input_accept(node, "imagePullPolicy", "IfNotPresent") &&
        image_is_latest(input_text(node, "image")))
        task_record_pull(task);
    if (input_accept(node, "imagePullPolicy", "Always"))
        output_flag(config, "force_pull", true);
    INPUT_EACH (word, input_get(node, "command"))
        output_value(output_list(config, "entrypoint"), NULL,
                     kubernetes_expand(word, &variables));
    INPUT_EACH (word, input_get(node, "args"))
        output_value(output_list(config, "args"), NULL,
                     kubernetes_expand(word, &variables));
    output_text(config, "work_dir", input_folder(node, "workingDir"));
    if (input_flag(node, "stdin", false))
        output_flag(config, "interactive", true);
    if (input_flag(node, "tty", false))
        output_flag(config, "tty", true);
    task_set_kill_timeout(task, grace, input_number(grace, "", 30) * NM_SECOND);
    task_set_memory(task, kubernetes_read_bytes(node, "resources.requests.memory"),
                    kubernetes_read_bytes(node, "resources.limits.memory"));
    task_set_cpu(task, input_get(node, "resources.requests.cpu"),
                 input_get(node, "resources.limits.cpu"));
    task_convert_security(pod, task);
    kubernetes_convert_mounts(pod, task);
    return task;
}

/* Publishes the ports of a container. An init container has ended before the owner of the
 * network starts, so its ports would lead to another program. */
static void task_convert_ports(struct kubernetes_pod *pod, struct import_task *task)
{
    bool is_init = task->network_owner != pod->owner;

    INPUT_EACH (port, input_get(task->origin, "ports")) {
        /* With hostNetwork, Kubernetes reserves each containerPort on the node. */
        if (!input_number(port, "hostPort", 0) && !pod->group->has_host_network)
            continue;
        if (!is_init) {
            task_publish(pod->owner, port, input_text(port, "hostIP"),
                         input_number(port, "hostPort", 0),
                         input_number(port, "containerPort", 0),
                         input_text(port, "protocol"));
            continue;
        }
        input_consume(input_get(port, "hostIP"));
        if (!pod->group->has_host_network)
            input_report(port, DIFFERENCE_INIT_PORT);
    }
}

void kubernetes_convert_pod(struct kubernetes_pod *pod)
{
    pod->group->has_host_network = input_flag(pod->spec, "hostNetwork", false);
    INPUT_EACH (volume, input_get(pod->spec, "volumes"))
        volume->scope = "unused"; /* until a container mounts it */
    INPUT_EACH (claim, input_get(pod->workload, "spec.volumeClaimTemplates"))
        claim->scope = "unused";
    INPUT_EACH (node, input_get(pod->spec, "containers")) {
        struct import_task *task = pod_add_container(pod, node);

        if (!pod->owner)
            pod->owner = task;
        else
            task_join_network(task, pod->owner);
    }
    INPUT_EACH (node, input_get(pod->spec, "initContainers")) {
        struct import_task *task = pod_add_container(pod, node);
        bool is_sidecar = input_accept(node, "restartPolicy", "Always");

        if (is_sidecar)
            task_join_network(task, pod->owner);
        else if (node != node->parent->first)
            input_report(node->parent, DIFFERENCE_INIT_ORDER);
        /* The end of a sidecar must not fail the work, or count toward backoffLimit. */
        if (is_sidecar && pod->group->restart_count != RESTART_ALWAYS)
            restart_write_always(task->block, 0);
        if (is_sidecar)
            input_report(input_get(node, "startupProbe"), DIFFERENCE_SIDECAR_ORDER);
        if (!is_sidecar && !pod->group->has_host_network)
            input_report(node, DIFFERENCE_INIT_NETWORK);
        if (input_first(input_get(node, "securityContext.capabilities.add")) ||
            input_flag(node, "securityContext.privileged", false))
            input_report(node, DIFFERENCE_INIT_RIGHTS);
        task_set_lifecycle(task, is_sidecar ? "poststart" : "prestart", is_sidecar);
    }
    IMPORT_EACH (struct import_task, task, pod->group->tasks) {
        task_convert_ports(pod, task);
        task_convert_sysctls(pod, task);
        task_convert_probe(pod, task, "readinessProbe");
        task_convert_probe(pod, task, "livenessProbe");
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests driver-kubernetes with rare responses of a cluster: responses that arrive in the
 * wrong order, and pods whose exit is unclear. tests/e2e/drivers/test_kubernetes_jobs.py
 * uses complete clusters. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../../../plugins/common/text/text.h"
#include "../../../plugins/common/text/yaml_json.h"
#include "../../../plugins/driver-kubernetes/kube.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

/* ---- the status of a pod ----------------------------------------------------------- */
static struct pod_status pod_status_from_json(const char *status)
{
    struct pod_status pod_status;
    char text[2000];
    json_t *pod;

    snprintf(text, sizeof text, "{\"spec\":{\"nodeName\":\"n1\"},\"status\":%s}", status);
    pod = json_loads(text, 0, NULL);
    assert_non_null(pod);
    pod_get_status(pod, "main", &pod_status);
    json_decref(pod);
    return pod_status;
}

#define BOX(state)                                                                       \
    "{\"phase\":\"Running\",\"containerStatuses\":[{\"name\":\"side\",\"state\":{"       \
    "\"running\":{}}},"                                                                  \
    "{\"name\":\"main\",\"state\":" state "}]}"

static void pod_status_is_recognized(void **state)
{
    struct pod_status status = pod_status_from_json("{\"phase\":\"Pending\"}");

    (void)state;
    assert_int_equal(status.life, POD_WAITS);
    assert_int_equal(pod_status_from_json(BOX("{\"running\":{}}")).life, POD_RUNS);
    status = pod_status_from_json(
        BOX("{\"terminated\":{\"exitCode\":137,\"reason\":\"OOMKilled\"}}"));
    assert_int_equal(status.life, POD_ENDED);
    assert_int_equal(status.code, 137);
    assert_int_equal(status.signal, 9);
    assert_true(status.oom);
    status = pod_status_from_json(
        "{\"phase\":\"Failed\",\"reason\":\"Evicted\",\"message\":\"The node was low "
        "on memory.\"}");
    assert_int_equal(status.life, POD_ENDED);
    assert_true(status.unclear);
    assert_string_equal(status.reason, "Evicted");
    assert_int_equal(status.code, 1);
    assert_int_equal(pod_status_from_json("{\"phase\":\"Failed\"}").code, -1);
    status = pod_status_from_json(
        "{\"phase\":\"Failed\",\"initContainerStatuses\":[{\"name\":\"i\",\"state\":{"
        "\"terminated\":{\"exitCode\":2}}}]}");
    assert_string_equal(status.message, "init container i exited with code 2");
    assert_int_equal(status.code, 2);
    status = pod_status_from_json(
        "{\"phase\":\"Pending\",\"conditions\":[{\"type\":\"PodScheduled\",\"status\":"
        "\"False\","
        "\"reason\":\"Unschedulable\",\"message\":\"0/3 nodes\"}]}");
    assert_string_equal(status.reason, "Unschedulable");
    assert_string_equal(status.message, "0/3 nodes");
}

/* The node controller changes only the status; a kubelet adds a reason. */
static void pod_of_a_silent_node_is_recognized(void **state)
{
    struct pod_status status = pod_status_from_json(
        "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"False\"}]}");

    (void)state;
    assert_true(status.silent);
    status = pod_status_from_json(
        "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"False\",\"reason\":"
        "\"ContainersNotReady\"}]}");
    assert_false(status.silent);
    assert_false(pod_status_from_json(
                     "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"True\"}]}")
                     .silent);
    assert_false(status.deleted);
}

#define EXIT_0(members)                                                                  \
    "{" members ",\"containerStatuses\":[{\"name\":\"main\",\"state\":{\"terminated\":{" \
    "\"exitCode\":0}}}]}"

static void exit_code_needs_the_final_phase(void **state)
{
    struct pod_status status = pod_status_from_json(EXIT_0("\"phase\":\"Running\""));

    (void)state;
    assert_int_equal(status.life, POD_RUNS);
    status = pod_status_from_json(EXIT_0("\"phase\":\"Succeeded\""));
    assert_true(status.life == POD_ENDED && !status.disrupted && !status.unclear);
    status = pod_status_from_json(EXIT_0("\"phase\":\"Failed\",\"reason\":\"Evicted\""));
    assert_true(status.unclear && !status.disrupted);
    status = pod_status_from_json(
        EXIT_0("\"phase\":\"Failed\",\"reason\":\"Evicted\",\"conditions\":[{\"type\":"
               "\"DisruptionTarget\",\"status\":\"True\"}]"));
    assert_true(status.disrupted);
}

static void time_stamps_are_parsed(void **state)
{
    int64_t s, ns;
    size_t n;

    (void)state;
    assert_true(text_parse_stamp("2026-11-24T20:00:00.5Z x", 24, &s, &ns, &n));
    assert_int_equal(s, 1795550400);
    assert_int_equal(ns, 500000000);
    assert_int_equal(n, 23);
    assert_true(
        text_parse_stamp("2026-11-24T22:00:00.000000001+02:00 x", 37, &s, &ns, &n));
    assert_int_equal(s, 1795550400);
    assert_int_equal(ns, 1);
    assert_false(text_parse_stamp("2026-11-24T20:00:00.5Z", 22, &s, &ns,
                                  &n)); /* the time stamp can continue in the next part */
    assert_false(text_parse_stamp("hello world", 11, &s, &ns, &n));
}

static void yaml_is_converted_to_json(void **state)
{
    static const struct {
        const char *yaml, *json;
    } same[] = {
        { "a: 1\nb: [x, 'yes', yes, 1.5, 0x10, ~]",
          "[{\"a\":1,\"b\":[\"x\",\"yes\",true,1.5,16,null]}]" },
        { "a: 1\n---\n---\nb: 2\n", "[{\"a\":1},{\"b\":2}]" },
        { "x: &x {a: 1}\ny: {<<: *x, b: 2}",
          "[{\"x\":{\"a\":1},\"y\":{\"b\":2,\"a\":1}}]" },
        { "{\"a\": \"\\u00e9\"}", "[{\"a\":\"é\"}]" },
        { "a: |\n  two\n  lines\nv: 1.2.3\nm: 500m",
          "[{\"a\":\"two\\nlines\\n\",\"v\":\"1.2.3\",\"m\":\"500m\"}]" },
        { "", "[]" },
    };
    static const char *const bad[] = { "a: [", "a: 1\na: 2", "[x]: 1", "a: &a [*a, *a]",
                                       "\t- x" };
    char why[200], *text;

    (void)state;
    for (size_t i = 0; i < sizeof same / sizeof *same; i++) {
        json_t *value = yaml_json(same[i].yaml, strlen(same[i].yaml), why, sizeof why),
               *want = json_loads(same[i].json, 0, NULL);

        text = value ? json_dumps(value, JSON_COMPACT) : strdup(why);
        if (!json_equal(value, want))
            fail_msg("%s: %s", same[i].yaml, text);
        free(text);
        json_decref(value);
        json_decref(want);
    }
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_null(yaml_json(bad[i], strlen(bad[i]), why, sizeof why));
        assert_memory_equal(why, "line ", 5);
    }
}

/* Each text is `head`, 10,000 letters, `middle`, 2,000 times `item`, and `tail`. */
static void yaml_cannot_multiply_its_size(void **state)
{
    static const struct {
        const char *head, *middle, *item, *tail, *reason;
    } attacks[] = {
        { "- &a ", "\n", "- *a\n", "", "too large" },
        { "- &a ", "\n", "- {*a : 1}\n", "", "too large" },
        { "- &a\n  ? ", "\n  : 1\n", "- {<<: *a}\n", "", "too large" },
        { "%TAG !a! ", "\n---\n", "- !a!b c\n", "", "%TAG" },
        { "- ", "\n", "--- &a b\n", "", "too many anchors" },
        { "- ", "\n- ", "[", "}", "nested too deeply" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof attacks / sizeof *attacks; i++) {
        char reason[200], *text;
        size_t length;
        FILE *stream = open_memstream(&text, &length);

        fputs(attacks[i].head, stream);
        for (int letter = 0; letter < 10000; letter++)
            fputc('x', stream);
        fputs(attacks[i].middle, stream);
        for (int item = 0; item < 2000; item++)
            fputs(attacks[i].item, stream);
        fputs(attacks[i].tail, stream);
        fclose(stream);
        assert_null(yaml_json(text, length, reason, sizeof reason));
        if (!strstr(reason, attacks[i].reason))
            fail_msg("%s: %s", attacks[i].item, reason);
        free(text);
    }
}

static void urls_are_escaped(void **state)
{
    char *text = text_url_format("/v1/%s/%-s?n=%d&big=%llu&at=%lld.%09lld&q=%s%%2F",
                                 "a/b c", "x/y", -3, 1ull << 40, 7ll, 5ll, "ä&x=1\r\n");

    (void)state;
    assert_string_equal(text, "/v1/a%2Fb%20c/x/y?n=-3&big=1099511627776&at=7.000000005"
                              "&q=%C3%A4%26x%3D1%0D%0A%2F");
    free(text);
    text = text_url_path("app/a b+c/100%?x");
    assert_string_equal(text, "app/a%20b+c/100%25%3Fx");
    free(text);
    text = text_url_whole("http://h/a b/%20/ä?x=1&y=2#z");
    assert_string_equal(text, "http://h/a%20b/%20/%C3%A4?x=1&y=2#z");
    free(text);
}

static void base64_is_encoded_and_decoded(void **state)
{
    static const char *const pairs[][2] = { { "", "" },
                                            { "a", "YQ==" },
                                            { "ab", "YWI=" },
                                            { "abc", "YWJj" },
                                            { "\xff\xfe?", "//4/" } };
    size_t n;

    (void)state;
    for (size_t i = 0; i < sizeof pairs / sizeof *pairs; i++) {
        char *to = text_base64(pairs[i][0], strlen(pairs[i][0])),
             *back = text_unbase64(to, &n);

        assert_string_equal(to, pairs[i][1]);
        assert_string_equal(back, pairs[i][0]);
        free(to);
        free(back);
    }
    assert_null(text_unbase64("a b!", &n));
}

/* ---- pods -------------------------------------------------------------------------- */
static struct kube_settings settings = {
    .kubeconfig = "",
    .context = "",
    .namespace = "jobs",
    .server = "https://kube",
    .ca_file = "",
    .cert_file = "",
    .key_file = "",
    .server_name = "",
    .token = "t",
    .token_file = "",
    .image = "",
    .gpu_vendor = "nvidia",
    .pod_security = "baseline",
    .custom_resources = true,
    .custom_resource_groups = { 2, (const char *[]){ "apps", "networking.k8s.io" } },
    .unchecked_kinds = { 1, (const char *[]){ "Set.apps" } },
    .allowed_annotations = { 1, (const char *[]){ "team.test/*" } },
    .allowed_labels = { 1, (const char *[]){ "label.test/*" } },
    .allowed_service_types = { 1, (const char *[]){ "NodePort" } },
    .start_timeout = { 60 * SECOND },
};
static struct config config = {
    .image = "web:1",
    .image_pull_policy = "",
    .command = "",
    .work_dir = "",
    .namespace = "",
    .service_account = "",
    .container = "",
    .pod_spec = "",
    .manifest = "",
};

static const char *nomad_namespace = "default"; /* of the tasks of config_make_pod() */

/* Returns a part of the pod that the configuration creates, as JSON, or the reason why it
 * is rejected. `path` selects the part. */
static char *config_make_pod(const struct config *c, const char *const *path)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, c);
    struct kubernetes_plan plan;
    json_t *value;
    char *text;

    task->ns = nomad_namespace;
    if (plan_make(task, &plan) < 0) {
        text = strdup(nomad_mock_reason(mock));
    } else {
        for (value = plan.pod; *path; path++)
            value = json_is_array(value) ? json_array_get(value, (size_t)atoi(*path))
                                         : json_object_get(value, *path);
        text = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY | JSON_SORT_KEYS);
        plan_done(&plan);
    }
    nomad_mock_free(mock);
    return text ? text : strdup("nothing");
}
#define PATH(...) ((const char *const[]){ __VA_ARGS__, NULL })
#define CHECK_POD(c, want, ...)                                                          \
    do {                                                                                 \
        char *text_ = config_make_pod(&(c), PATH(__VA_ARGS__));                          \
        assert_string_equal(text_, want);                                                \
        free(text_);                                                                     \
    } while (0)

static void pod_follows_the_config(void **state)
{
    struct config c = config;
    static const char *args[] = { "-c", "echo $$ $(date)" };

    (void)state;
    CHECK_POD(c, "\"web:1\"", "spec", "containers", "0", "image");
    CHECK_POD(c, "\"Never\"", "spec", "restartPolicy");
    CHECK_POD(c, "\"jobs\"", "metadata", "namespace");
    c.command = "sh";
    c.args = (nomad_strings){ 2, args };
    CHECK_POD(c, "[\"-c\",\"echo $$$$ $(date)\"]", "spec", "containers", "0", "args");
    c = config;
    c.gpus = 2;
    CHECK_POD(c, "2", "spec", "containers", "0", "resources", "limits", "nvidia.com/gpu");
    c = config;
    c.pod_spec = "spec:\n  containers:\n  - name: tensorflow\n    resources: {limits: "
                 "{nvidia.com/gpu: 1}}\n";
    CHECK_POD(c, "\"tensorflow\"", "spec", "containers", "0", "name");
    CHECK_POD(c, "\"web:1\"", "spec", "containers", "0", "image");
    CHECK_POD(c, "1", "spec", "containers", "0", "resources", "limits", "nvidia.com/gpu");
    c.pod_spec = "containers: [{name: a, image: x}, {name: b}]";
    c.container = "b";
    CHECK_POD(c, "\"x\"", "spec", "containers", "0", "image");
    CHECK_POD(c, "\"web:1\"", "spec", "containers", "1", "image");
    c.container = "c";
    CHECK_POD(c, "the pod has no container 'c'", "spec");
}

static void reserved_devices_become_limits(void **state)
{
    static const char *const env[] = {
        "A=b", "KUBERNETES_DEVICES=nvidia.com/gpu=2;nvidia.com/gpu.product=T4", NULL
    };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    struct kubernetes_plan plan;
    json_t *spec;

    (void)state;
    task->env = env;
    assert_int_equal(plan_make(task, &plan), 0);
    spec = json_object_get(plan.pod, "spec");
    assert_string_equal(
        json_text(json_object_get(spec, "nodeSelector"), "nvidia.com/gpu.product"), "T4");
    spec = json_array_get(json_object_get(spec, "containers"), 0);
    assert_int_equal(
        json_int(json_object_get(json_object_get(spec, "resources"), "limits"),
                 "nvidia.com/gpu"),
        2);
    plan_done(&plan);
    nomad_mock_free(mock);
}

/* Empty files do not count toward the limit of bytes. */
static void number_of_files_is_limited(void **state)
{
    enum { FILES = 4097 };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    char folder[] = "/tmp/nomad-files-XXXXXX", path[64];
    struct kubernetes_plan plan;
    int code;

    (void)state;
    task->secrets_dir = mkdtemp(folder);
    for (int i = 0; i < FILES; i++) {
        snprintf(path, sizeof path, "%s/%d", folder, i);
        assert_int_equal(mknod(path, S_IFREG | 0600, 0), 0);
    }
    code = plan_make(task, &plan);
    for (int i = 0; i < FILES; i++) {
        snprintf(path, sizeof path, "%s/%d", folder, i);
        unlink(path);
    }
    rmdir(folder);
    assert_true(code < 0);
    assert_non_null(strstr(nomad_mock_reason(mock), "more than 4096 files"));
    nomad_mock_free(mock);
}

/* Returns the result of a plan whose pod has `count` copies of a toleration. */
static int plan_make_with_tolerations(const char *toleration, int count)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct config large = config;
    struct nomad_task *task = nomad_mock_task(mock, &large);
    struct kubernetes_plan plan;
    char *text;
    size_t size;
    FILE *file = open_memstream(&text, &size);
    int code;

    fputs("{containers: [{}], tolerations: [", file);
    for (int i = 0; i < count; i++)
        fprintf(file, "%s, ", toleration);
    fputs("]}", file);
    assert_int_equal(fclose(file), 0);
    large.pod_spec = text;
    task->ns = nomad_namespace;
    code = plan_make(task, &plan);
    if (code < 0)
        assert_non_null(strstr(nomad_mock_reason(mock), *toleration == '['
                                                            ? "20,000 values"
                                                            : "the pod is too large"));
    plan_done(&plan);
    nomad_mock_free(mock);
    free(text);
    return code;
}

static void size_of_a_pod_is_limited(void **state)
{
    char toleration[1024];

    (void)state;
    snprintf(toleration, sizeof toleration, "{value: x%01000d}", 0);
    assert_int_equal(plan_make_with_tolerations(toleration, 250), 0);
    assert_int_equal(plan_make_with_tolerations(toleration, 270), -EINVAL);
    assert_int_equal(plan_make_with_tolerations("{}", 9000), 0);
    assert_int_equal(plan_make_with_tolerations("{}", 10000), -EINVAL);
    assert_int_equal(plan_make_with_tolerations("[1, 2]", 7000), -EINVAL);
}

/* Other clients and the cluster delete a pod with the grace period of its spec. */
static void kill_timeout_limits_the_grace_period(void **state)
{
#define GRACE "terminationGracePeriodSeconds"
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct config c = config;
    struct nomad_task *task = nomad_mock_task(mock, &c);
    struct kubernetes_plan plan;
    int of_pod, longer, shorter, of_sidecar;

    (void)state;
    c.pod_spec = "{" GRACE ": 999999999, containers: [{livenessProbe: {" GRACE ": 8}, "
                 "startupProbe: {" GRACE ": 2}}], "
                 "initContainers: [{startupProbe: {" GRACE ": 1.0e+9}}]}";
    task->ns = nomad_namespace;
    task->kill_timeout.ns = 7 * SECOND;
    assert_int_equal(plan_make(task, &plan), 0);
    assert_int_equal(json_unpack(plan.pod,
                                 "{s:{s:i,s:[{s:{s:i},s:{s:i}}],s:[{s:{s:i}}]}}", "spec",
                                 GRACE, &of_pod, "containers", "livenessProbe", GRACE,
                                 &longer, "startupProbe", GRACE, &shorter,
                                 "initContainers", "startupProbe", GRACE, &of_sidecar),
                     0);
    assert_true(of_pod == 7 && longer == 7 && shorter == 2 && of_sidecar == 7);
    plan_done(&plan);
    c.pod_spec = "{" GRACE ": 3, containers: [{}]}";
    assert_int_equal(plan_make(task, &plan), 0);
    assert_int_equal(json_unpack(plan.pod, "{s:{s:i}}", "spec", GRACE, &of_pod), 0);
    assert_int_equal(of_pod, 3);
    plan_done(&plan);
    nomad_mock_free(mock);
#undef GRACE
}

static void privileged_pod_is_rejected(void **state)
{
    static const struct {
        const char *spec, *why;
    } bad[] = {
        { "hostNetwork: true\ncontainers: [{}]",
          "the pod requires hostNetwork, but allow_privileged of the plugin is "
          "disabled" },
        { "containers: [{securityContext: {privileged: true}}]",
          "the pod requires a privileged container, but allow_privileged of the plugin "
          "is disabled" },
        { "volumes: [{name: x, hostPath: {path: /}}]\ncontainers: [{}]",
          "the pod requires a path of its node (hostPath), but allow_privileged of the "
          "plugin is disabled" },
        { "containers: [{ports: [{containerPort: 80, hostPort: 2222}]}]",
          "the pod requires a port of its node (hostPort), but allow_privileged of the "
          "plugin is disabled" },
        { "containers: [{securityContext: {procMount: Unmasked}}]",
          "the pod requires an unmasked /proc (procMount), but "
          "allow_privileged of the plugin is disabled" },
        { "kind: Deployment\nspec: {}",
          "pod_spec is a Deployment: write objects other than the "
          "task's pod into manifest" },
        { "just text", "pod_spec: document 1 is not an object" },
        { "a: 1", "pod_spec contains neither spec nor containers" },
    };
    struct config c = config;

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        c.pod_spec = bad[i].spec;
        CHECK_POD(c, bad[i].why, "spec");
    }
    c = config;
    c.image = "";
    CHECK_POD(
        c,
        "the task has no image: set image in its config, or use a pod_spec with an image",
        "spec");
}

struct refusal {
    const char *pod_spec, *manifest;
    const char *reason; /* a part of the message; NULL: the task is accepted */
};

static void check_refusals(const struct refusal *cases, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct config c = config;
        char *text;

        c.pod_spec = cases[i].pod_spec;
        c.manifest = cases[i].manifest;
        text = config_make_pod(&c, PATH("kind"));
        if (!strstr(text, cases[i].reason ? cases[i].reason : "\"Pod\""))
            fail_msg("%s%s: %s", c.pod_spec, c.manifest, text);
        free(text);
    }
}
#define SPEC(members) "{containers: [{}], " members "}"
#define CONTAINER(members) "containers: [{" members "}]"
#define VOLUME(members) SPEC("volumes: [{name: v, " members "}]")
#define AVOID(when, term)                                                                \
    SPEC("affinity: {nodeAffinity: {}, podAntiAffinity: {" when                          \
         "DuringSchedulingIgnoredDuringExecution: [{" term "}]}}")
#define OBJECT(kind, members)                                                            \
    "{apiVersion: v1, kind: " kind ", metadata: {name: x}, " members "}"

static void unlisted_fields_are_rejected(void **state)
{
    static const struct refusal cases[] = {
        { SPEC("fieldOfTheFuture: 1"), "", "requires the field fieldOfTheFuture" },
        { CONTAINER("securityContext: {capabilities: {add: [NET_BIND_SERVICE]}}"), "",
          NULL },
        { CONTAINER("securityContext: {capabilities: {add: [NET_BIND_SERVICE, BPF]}}"),
          "", "more capabilities" },
        { SPEC("ephemeralContainers: [{}]"), "", "the field ephemeralContainers" },
        { SPEC("priorityClassName: system-node-critical"), "", "the priority class" },
        { AVOID("required", "topologyKey: k, labelSelector: {}"), "", NULL },
        { AVOID("required", "namespaceSelector: {}"), "", "other namespaces" },
        { AVOID("required", "namespaces: [kube-system]"), "", "other namespaces" },
        { AVOID("preferred", "weight: 1, podAffinityTerm: {namespaces: []}"), "", NULL },
        { AVOID("preferred", "podAffinityTerm: {namespaces: [a]}"), "",
          "other namespaces" },
        { VOLUME("nfs: {server: s, path: /}"), "", "the field nfs" },
        { VOLUME("ephemeral: {volumeClaimTemplate: {spec: {volumeName: other}}}"), "",
          "the field volumeName" },
        { CONTAINER("securityContext: {seccompProfile: {type: Unconfined}}"), "",
          "without a security profile" },
        { SPEC("initContainers: [{lifecycle: {postStart: {httpGet: {host: h}}}}]"), "",
          "requests from its node" },
        { "{metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: "
          "unconfined}}, spec: {}}",
          "", "the annotation" },
        { "", OBJECT("Service", "spec: {externalIPs: [192.0.2.1]}"), "externalIPs" },
        { "", OBJECT("PersistentVolumeClaim", "spec: {volumeName: v}"), "volumeName" },
        { "",
          "{apiVersion: apps/v1, kind: Deployment, spec: {template: {spec: " SPEC(
              "hostPID: true") "}}}",
          "the Deployment requires hostPID" },
        { "",
          "{apiVersion: apps/v1, kind: Deployment, spec: {template: {spec: " SPEC(
              "terminationGracePeriodSeconds: 99999") "}}}",
          "kill_timeout" },
        { "",
          "{apiVersion: apps/v1, kind: Deployment, spec: {template: {spec: " SPEC(
              "terminationGracePeriodSeconds: 30") "}}}",
          NULL },
        { "",
          "{apiVersion: apps/v1, kind: Set, spec: {containers: []}, "
          "template: {spec: " SPEC("hostPID: true") "}}",
          "the Set requires hostPID" },
        { "",
          "{apiVersion: apps/v1, kind: StatefulSet, "
          "spec: {volumeClaimTemplates: [{spec: {volumeName: other}}]}}",
          "the StatefulSet requires the field volumeName" },
        { CONTAINER("securityContext: {privileged: false, capabilities: {drop: [ALL]}, "
                    "seccompProfile: {type: RuntimeDefault}}, livenessProbe: {httpGet: "
                    "{port: 80}}, envFrom: [{secretRef: {name: s}}]"),
          OBJECT("Service", "spec: {ports: [{port: 80}]}"), NULL },
    };

    (void)state;
    check_refusals(cases, sizeof cases / sizeof *cases);
}

static void objects_without_a_rule_are_rejected(void **state)
{
    static const struct refusal cases[] = {
        { "", "{apiVersion: networking.k8s.io/v1, kind: Ingress}",
          "unchecked_kinds = [\"Ingress.networking.k8s.io\"]" },
        { "", "{apiVersion: networking.k8s.io/v1, kind: Set}", "unchecked_kinds" },
        { "", "{apiVersion: apps/v1, kind: '*'}", "needs a kind" },
        { "", "{apiVersion: apps/v1, kind: Service}", "unchecked_kinds" },
        { "", "{apiVersion: apps/v1, kind: Set, spec: {any: 1}}", NULL },
        { "", "{apiVersion: apps/../v1, kind: Set}", "is not valid" },
        { "", "{apiVersion: batch/v1, kind: Job}", "custom_resource_groups" },
        { "", OBJECT("Endpoints", "subsets: []"), "cannot contain a Endpoints" },
        { "", "{apiVersion: apps/v1, kind: Deployment, spec: {any: 1}}", "field any" },
        { "",
          "{apiVersion: apps/v1, kind: Deployment, spec: {replicas: 2, template: {spec: "
          "{containers: [{image: a}]}}}}",
          NULL },
        { "", OBJECT("Service", "spec: {clusterIP: 10.96.0.9}"), "a fixed address" },
        { "", OBJECT("Service", "spec: {clusterIP: None}"), NULL },
        { "", OBJECT("Service", "spec: {ports: [{nodePort: 30080}]}"), "nodePort" },
        { "",
          "{apiVersion: v1, kind: Service, metadata: {annotations: {dns.test/host: a}}}",
          "allowed_annotations" },
        { "{metadata: {annotations: {iam.amazonaws.com/role: a}}, spec: {}}", "",
          "allowed_annotations" },
        { "{metadata: {annotations: {org.systemd.property.ExecStartPre: a}}, spec: {}}",
          "", "allowed_annotations" },
        { "{metadata: {annotations: {cpu-quota.crio.io: disable}}, spec: {}}", "",
          "allowed_annotations" },
        { "{metadata: {annotations: {team.test/a: a, b: b}}, spec: {}}", "", NULL },
        { "{metadata: {labels: {team.test/a: a}}, spec: {}}", "", "allowed_labels" },
        { "{metadata: {labels: {aadpodidbinding: a}}, spec: {}}", "", "allowed_labels" },
        { "{metadata: {labels: {label.test/a: a, app.kubernetes.io/name: a}}, spec: {}}",
          "", NULL },
        { "",
          "{apiVersion: apps/v1, kind: Deployment, spec: {template: {metadata: {labels: "
          "{nomad.devices_of: a}}, spec: {}}}}",
          "reserved for the driver" },
        { "", OBJECT("Service", "spec: {type: LoadBalancer}"), "allowed_service_types" },
        { "", OBJECT("Service", "spec: {type: NodePort}"), NULL },
        { "", OBJECT("Service", "spec: {type: ClusterIP}"), NULL },
    };

    (void)state;
    check_refusals(cases, sizeof cases / sizeof *cases);
}

/* Answers as a cluster whose only object is the operator's secret "token". */
static int cluster_count_writes(void *write_count,
                                const struct nomad_http_request *request,
                                struct nomad_http_response *response)
{
    bool is_write = strcmp(request->method, "GET") != 0;

    *(int *)write_count += is_write;
    response->status = is_write || strstr(request->url, "/secrets/token") ? 200 : 404;
    nomad_mock_body(response, "{}");
    return 0;
}

static void manifest_with_a_foreign_object_creates_nothing(void **state)
{
    static const char manifest[] =
        "{apiVersion: v1, kind: Service, metadata: {name: first}}\n---\n"
        "{apiVersion: v1, kind: Secret, metadata: {name: token}}";
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    char reason[200];
    json_t *objects = yaml_json(manifest, strlen(manifest), reason, sizeof reason);
    json_t *created_objects = json_array();
    int write_count = 0;

    (void)state;
    nomad_mock_http(mock, cluster_count_writes, &write_count);
    assert_int_equal(objects_apply(task, "jobs", objects, created_objects), -EEXIST);
    assert_int_equal(write_count, 0);
    json_decref(objects);
    json_decref(created_objects);
    nomad_mock_free(mock);
}

/* Answers as a cluster in which a job of `tenant` has created each object. */
static int cluster_send_object_of(void *tenant, const struct nomad_http_request *request,
                                  struct nomad_http_response *response)
{
    char body[200];

    (void)request;
    snprintf(body, sizeof body,
             "{\"metadata\":{\"labels\":{\"app.kubernetes.io/managed-by\":\"nomad\"},"
             "\"annotations\":{\"" TENANT_NOTE "\":\"%s\"}}}",
             (const char *)tenant);
    response->status = 200;
    nomad_mock_body(response, body);
    return 0;
}

static void objects_of_other_nomad_namespaces_are_not_replaced(void **state)
{
    static const char manifest[] = "{apiVersion: v1, kind: Secret, metadata: {name: a}}";
    static struct {
        char tenant[8];
        int code;
    } cases[] = { { "shop", -EEXIST }, { "default", 0 }, { "", 0 } };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    char reason[200];
    json_t *objects = yaml_json(manifest, strlen(manifest), reason, sizeof reason);

    (void)state;
    task->ns = "default";
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        json_t *references = json_array();

        nomad_mock_http(mock, cluster_send_object_of, cases[i].tenant);
        assert_int_equal(objects_apply(task, "jobs", objects, references), cases[i].code);
        json_decref(references);
    }
    json_decref(objects);
    nomad_mock_free(mock);
}

struct anchor_cluster {
    const char *tenant; /* the Nomad namespace of each anchor */
    int write_count;
};

static int cluster_send_anchor(void *arg, const struct nomad_http_request *request,
                               struct nomad_http_response *response)
{
    bool is_list = strstr(request->url, "labelSelector") != NULL;
    struct anchor_cluster *cluster = arg;
    char body[300];

    cluster->write_count += strcmp(request->method, "GET") != 0;
    snprintf(body, sizeof body,
             "%s{\"metadata\":{\"name\":\"old\",\"resourceVersion\":\"1\","
             "\"annotations\":{\"" TENANT_NOTE "\":\"%s\"}}}%s",
             is_list ? "{\"items\":[" : "", cluster->tenant, is_list ? "]}" : "");
    response->status = 200;
    nomad_mock_body(response, body);
    return 0;
}

static void anchors_of_other_nomad_namespaces_are_kept(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    struct anchor_cluster cluster = { "shop", 0 };
    struct kubernetes_owner anchor;

    (void)state;
    nomad_mock_http(mock, cluster_send_anchor, &cluster);
    task->ns = "default";
    anchors_remove_outdated(task, "jobs", "new");
    assert_int_equal(cluster.write_count, 0);
    assert_int_equal(anchor_apply(task, "jobs", NULL, &anchor), -EEXIST);
    assert_int_equal(cluster.write_count, 0);
    task->ns = "shop";
    anchors_remove_outdated(task, "jobs", "new");
    assert_int_equal(anchor_apply(task, "jobs", NULL, &anchor), 0);
    assert_int_equal(cluster.write_count, 2);
    nomad_mock_free(mock);
}

static int cluster_check_escapes(void *arg, const struct nomad_http_request *request,
                                 struct nomad_http_response *response)
{
    static const char expected[] =
        "\"a\\u007f\\u0085 \\u2028\\uffff\xc2\xa0\xe2\x82\xac\xf0\x9f\x98\x80\"";

    (void)arg;
    assert_non_null(memmem(request->body, request->body_n, expected, strlen(expected)));
    response->status = 200;
    return 0;
}

static void applied_json_is_also_yaml(void **state)
{
    static const char text[] =
        "a\x7f\xc2\x85 \xe2\x80\xa8\xef\xbf\xbf\xc2\xa0\xe2\x82\xac\xf0\x9f\x98\x80";
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);

    (void)state;
    task->ns = "default";
    nomad_mock_http(mock, cluster_check_escapes, NULL);
    assert_int_equal(
        secret_apply(task, "jobs", "pod", "-env", json_pack("{s:s}", "key", text)), 0);
    nomad_mock_free(mock);
}

static void stop_does_not_wait_for_the_manifest(void **state)
{
    static const char manifest[] = "{apiVersion: v1, kind: Service, metadata: {name: a}}";
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    char reason[200];
    json_t *objects = yaml_json(manifest, strlen(manifest), reason, sizeof reason);
    json_t *created_objects = json_array();
    int write_count = 0;

    (void)state;
    nomad_mock_http(mock, cluster_count_writes, &write_count);
    nomad_mock_unwanted(task);
    assert_int_equal(objects_apply(task, "jobs", objects, created_objects), -ECANCELED);
    assert_int_equal(write_count, 0);
    json_decref(objects);
    json_decref(created_objects);
    nomad_mock_free(mock);
}

static int settings_reset(void **state)
{
    (void)state;
    nomad_namespace = "default";
    settings.token = "t";
    settings.allow_privileged = false;
    settings.privileged_namespaces = (nomad_strings){ 0 };
    settings.allowed_service_accounts = (nomad_strings){ 0 };
    settings.nomad_namespace = (nomad_blocks){ 0 };
    return 0;
}

static void pods_use_only_listed_accounts(void **state)
{
    static const char *accounts[] = { "web", "nomad" };
    static const struct refusal cases[] = {
        { SPEC("serviceAccountName: web, automountServiceAccountToken: true"), "", NULL },
        { SPEC("serviceAccountName: admin"), "", "allowed_service_accounts" },
        { SPEC("serviceAccount: admin"), "", "allowed_service_accounts" },
        { SPEC("serviceAccountName: nomad"), "", "it is the account of the driver" },
        { SPEC("automountServiceAccountToken: true"), "", "the account 'default'" },
        { VOLUME("projected: {sources: [{serviceAccountToken: {path: t}}]}"), "",
          "the account 'default'" },
        { "", OBJECT("Secret", "type: kubernetes.io/service-account-token"),
          "cannot contain the token" },
        /* The namespace of the driver's account can contain its credentials. */
        { VOLUME("secret: {secretName: x}"), "", "the Secret 'x'" },
        { VOLUME("secret: {secretName: x}"), OBJECT("Secret", "data: {}"), NULL },
        { VOLUME("secret: {secretName: x}"), OBJECT("ConfigMap", "data: {}"), "Secret" },
        { VOLUME("projected: {sources: [{configMap: {name: x}}]}"), "", "ConfigMap 'x'" },
        { VOLUME("persistentVolumeClaim: {claimName: x}"), "", "Claim 'x'" },
        { CONTAINER("env: [{valueFrom: {secretKeyRef: {name: x}}}]"), "", "Secret 'x'" },
        { SPEC("imagePullSecrets: [{name: x}]"), "", "Secret 'x'" },
        { "", OBJECT("PersistentVolumeClaim", "spec: {dataSource: {name: x}}"), NULL },
        { "",
          OBJECT("PersistentVolumeClaim", "spec: {dataSource: {apiGroup: g, name: x}}"),
          "cannot have apiGroup" },
        { "",
          "{apiVersion: apps/v1, kind: StatefulSet, spec: {volumeClaimTemplates: [{}]}}",
          "cannot have volumeClaimTemplates" },
    };

    (void)state;
    /* The claims are {"sub":"system:serviceaccount:jobs:nomad"}. */
    settings.token = "e30.eyJzdWIiOiJzeXN0ZW06c2VydmljZWFjY291bnQ6am9iczpub21hZCJ9.c2ln";
    settings.allowed_service_accounts = (nomad_strings){ 2, accounts };
    settings.allow_privileged = true;
    check_refusals(cases, sizeof cases / sizeof *cases);
    CHECK_POD(config, "false", "spec", "automountServiceAccountToken");
    /* An omitted name could keep the account of an earlier version of the object. */
    CHECK_POD(config, "\"default\"", "spec", "serviceAccountName");
}

static void pods_stay_in_the_namespaces_of_their_job(void **state)
{
    static const char *further[] = { "shop-batch" }, *accounts[] = { "web" };
    static struct kube_tenant shop = { "shop", "shop-pods", { 1, further }, { 0, NULL } };
    static void *tenants[] = { &shop };
    static const struct refusal cases[] = {
        { "{metadata: {namespace: shop-batch}, spec: {}}", "", NULL },
        { "{metadata: {namespace: jobs}, spec: {}}", "", "allowed_namespaces" },
        { SPEC("serviceAccountName: web"), "", "allowed_service_accounts" },
    };
    static const struct refusal unknown = { "", "", "nomad_namespace \"other\"" };
    static const struct refusal foreign = {
        "{metadata: {namespace: shop-pods}, spec: {}}", "", "allowed_namespaces"
    };

    (void)state;
    settings.nomad_namespace = (nomad_blocks){ 1, tenants };
    settings.allowed_service_accounts = (nomad_strings){ 1, accounts };
    check_refusals(&foreign, 1);
    nomad_namespace = "shop";
    CHECK_POD(config, "\"shop-pods\"", "metadata", "namespace");
    check_refusals(cases, sizeof cases / sizeof *cases);
    nomad_namespace = "other";
    check_refusals(&unknown, 1);
}

static void only_listed_namespaces_are_privileged(void **state)
{
    static const char *listed[] = { "shop" };
    static struct kube_tenant shop = { "shop", "shop-pods", { 0, NULL }, { 0, NULL } };
    static void *tenants[] = { &shop };
    static const struct refusal allowed = { SPEC("hostNetwork: true"), "", NULL };
    static const struct refusal cases[] = {
        { SPEC("hostNetwork: true"), "", "privileged_namespaces" },
        { "{metadata: {annotations: {a.io/b: c}}, spec: {}}", "", "allowed_annotations" },
        { "{metadata: {labels: {a.io/b: c}}, spec: {}}", "", "allowed_labels" },
        { "", OBJECT("Service", "spec: {type: LoadBalancer}"), "allowed_service_types" },
    };

    (void)state;
    settings.nomad_namespace = (nomad_blocks){ 1, tenants };
    settings.allow_privileged = true;
    check_refusals(&allowed, 1);
    nomad_namespace = "shop";
    check_refusals(cases, sizeof cases / sizeof *cases);
    settings.privileged_namespaces = (nomad_strings){ 1, listed };
    check_refusals(&allowed, 1);
    nomad_namespace = "default";
    check_refusals(cases, sizeof cases / sizeof *cases);
}

/* ---- responses in the wrong order -------------------------------------------------- */
#define POD(version, status)                                                             \
    "{\"metadata\":{\"name\":\"%s\",\"uid\":\"u\",\"resourceVersion\":\"" version "\"}," \
    "\"status\":" status "}"
#define WAITING "{\"phase\":\"Pending\"}"
#define ENDED_2                                                                          \
    "{\"phase\":\"Failed\",\"containerStatuses\":[{\"name\":\"%s\",\"state\":{"          \
    "\"terminated\":{\"exitCode\":2}}}]}"

static char name[NAME_MAX_], task_name[64];

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static bool created, told;

static void flag_wait(const bool *what)
{
    pthread_mutex_lock(&lock);
    while (!*what)
        pthread_cond_wait(&changed, &lock);
    pthread_mutex_unlock(&lock);
}

static void flag_set(bool *what)
{
    pthread_mutex_lock(&lock);
    *what = true;
    pthread_cond_broadcast(&changed);
    pthread_mutex_unlock(&lock);
}

/* The watch is faster than the request: the pod has exited before the response to its
 * creation arrives. */
static int cluster_answer(void *arg, const struct nomad_http_request *rq,
                          struct nomad_http_response *rs)
{
    char text[1000];

    (void)arg;
    rs->status = 200;
    if (!strcmp(rq->method, "POST") && strstr(rq->url, "/pods?")) {
        flag_set(&created);
        flag_wait(&told);
        snprintf(text, sizeof text, POD("5", WAITING), name);
        nomad_mock_body(rs, text);
    } else if (strstr(rq->url, "watch=1")) {
        int r;

        flag_wait(&created);
        snprintf(text, sizeof text,
                 "{\"type\":\"MODIFIED\",\"object\":" POD("7", ENDED_2) "}\n", name,
                 task_name);
        r = rq->write(rq->ref, text, strlen(text)) ? -ECANCELED : 0;
        flag_set(&told);
        return r;
    } else if (strstr(rq->url, "/log?")) {
        static const char log[] = "2026-11-24T20:00:00.1Z one\n2026-11-24T20:00:00.1Z "
                                  "two\n2026-11-24T20:00:00.2Z end";

        for (size_t i = 0; i < sizeof log - 1;
             i += 7) /* in small parts, and again for each request */
            rq->write(rq->ref, log + i, sizeof log - 1 - i < 7 ? sizeof log - 1 - i : 7);
    } else {
        nomad_mock_body(rs, "{\"metadata\":{\"resourceVersion\":\"1\"},\"items\":[]}");
    }
    return 0;
}

static void exit_before_the_response_is_reported(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    const struct nomad_driver *driver = nomad_plugin.ops;
    struct nomad_network net = { .size = sizeof net };

    (void)state;
    pod_name(task, name);
    snprintf(task_name, sizeof task_name, "%s", task->name);
    nomad_mock_http(mock, cluster_answer, NULL);
    assert_int_equal(driver->start(task, &net), 0);
    assert_int_equal(nomad_mock_wait_exit(task, 60 * SECOND), 0);
    assert_int_equal(nomad_mock_exit(task)->code, 2);
    assert_int_equal(nomad_mock_exits(task), 1);
    assert_string_equal(nomad_mock_output(task, NOMAD_STDOUT), "one\ntwo\nend");
    driver->destroy(task);
    nomad_mock_free(mock);
}

/* Sends a ping, much output and the status, and closes the connection. */
static int cluster_end_command(void *arg, const struct nomad_http_request *rq,
                               struct nomad_http_response *rs)
{
    static const char status[] = "\x82\x15\3{\"status\":\"Success\"}";
    static const char output[102] = "\x82\x64\1";
    int pair[2];

    (void)arg, (void)rq;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, pair), 0);
    assert_int_equal(write(pair[1], "\x89\0", 2), 2);
    for (int i = 0; i < 60; i++)
        assert_int_equal(write(pair[1], output, sizeof output), sizeof output);
    assert_int_equal(write(pair[1], status, strlen(status)), strlen(status));
    rs->status = 101;
    rs->fd = pair[0];
    return close(pair[1]);
}

static void output_is_read_after_a_failed_send(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    struct pod pod = { .lock = PTHREAD_MUTEX_INITIALIZER, .now.life = POD_RUNS };
    int64_t code;

    (void)state;
    task->user_data = &pod;
    nomad_mock_http(mock, cluster_end_command, NULL);
    assert_int_equal(kube_run(task, &(nomad_strings){ 0 }, 0, &code), 0);
    task->user_data = NULL;
    nomad_mock_free(mock);
}

/* A cluster that reads neither input nor pings. */
static struct {
    int pair[2];
    int64_t skipped_ns;
    bool is_reachable;
} stalled;

int64_t __real_watch_now_ns(void);
int64_t __wrap_watch_now_ns(void);

int64_t __wrap_watch_now_ns(void)
{
    return __real_watch_now_ns() + stalled.skipped_ns;
}

static int stalled_answer(void *arg, const struct nomad_http_request *rq,
                          struct nomad_http_response *rs)
{
    (void)arg;
    rs->status = rq->upgrade ? 101 : 200;
    rs->fd = rq->upgrade ? stalled.pair[0] : -1;
    return rq->upgrade || stalled.is_reachable ? 0 : -ETIMEDOUT;
}

/* Returns one byte in ten seconds, and ends the command after five minutes. */
static int64_t stalled_read_input(void *ref, void *data, size_t size)
{
    static const char status[] = "\x82\x15\3{\"status\":\"Success\"}";

    (void)ref, (void)size;
    stalled.skipped_ns += 10 * SECOND;
    if (stalled.skipped_ns == 300 * SECOND)
        assert_int_equal(write(stalled.pair[1], status, strlen(status)), strlen(status));
    *(char *)data = 'x';
    return 1;
}

static void unread_input_is_not_a_lost_connection(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    struct pod pod = { .lock = PTHREAD_MUTEX_INITIALIZER, .now.life = POD_RUNS };
    struct nomad_exec_io io = { .exit = &(struct nomad_exit){ 0 },
                                .read = stalled_read_input,
                                .event_fd = eventfd(1, 0) };

    (void)state;
    task->user_data = &pod;
    nomad_mock_http(mock, stalled_answer, NULL);
    for (int is_reachable = 0; is_reachable < 2; is_reachable++) {
        stalled.is_reachable = is_reachable;
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, stalled.pair), 0);
        assert_int_equal(kube_exec(task, &io), is_reachable ? 0 : -EIO);
        close(stalled.pair[1]);
        stalled.skipped_ns = 0;
    }
    close(io.event_fd);
    task->user_data = NULL;
    nomad_mock_free(mock);
}

/* Lets each command use its whole timeout, and adds the timeouts to `total_ns`. */
static int cluster_hang_command(void *total_ns, const struct nomad_http_request *request,
                                struct nomad_http_response *response)
{
    (void)response;
    *(int64_t *)total_ns += request->timeout.ns;
    stalled.skipped_ns += request->timeout.ns;
    return -ETIMEDOUT;
}

/* After an earlier signal and its own, a stop must have time to delete the pod. */
static void hanging_signal_leaves_time_for_the_stop(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *task = nomad_mock_task(mock, &config);
    struct pod pod = { .lock = PTHREAD_MUTEX_INITIALIZER, .now.life = POD_RUNS };
    int64_t total_ns = 0;

    (void)state;
    task->user_data = &pod;
    nomad_mock_http(mock, cluster_hang_command, &total_ns);
    assert_true(kube_signal(task, "SIGINT") < 0);
    stalled.skipped_ns = 0;
    assert_true(total_ns <= 20 * SECOND);
    task->user_data = NULL;
    nomad_mock_free(mock);
}

#define HUGE_POD_COUNT 40

/* Lists pods of which only three fit into a response. The token is the next number. */
static int cluster_list_huge_pods(void *arg, const struct nomad_http_request *request,
                                  struct nomad_http_response *response)
{
    int first = atoi(strstr(request->url, "continue=") + strlen("continue="));
    int end = first + atoi(strstr(request->url, "limit=") + strlen("limit="));
    char *text, next[16] = "";
    json_t *items, *page;

    (void)arg;
    if (end - first > 3)
        return -EFBIG;
    assert_non_null(strstr(text_map_get(&request->headers, "Accept"), "Metadata"));
    items = json_array();
    for (int i = first; i < end && i < HUGE_POD_COUNT; i++)
        json_array_append_new(
            items, json_pack("{s:{s:o}}", "metadata", "name", json_sprintf("%d", i)));
    if (end < HUGE_POD_COUNT)
        snprintf(next, sizeof next, "%d", end);
    page = json_pack("{s:o,s:{s:s}}", "items", items, "metadata", "continue", next);
    text = json_dumps(page, 0);
    response->status = 200;
    nomad_mock_body(response, text);
    free(text);
    json_decref(page);
    return 0;
}

static void external_count(void *count, const char *node_id, const char *alloc_id,
                           const char *key)
{
    (void)node_id;
    (void)alloc_id;
    assert_int_equal(atoi(key + strlen("pods")), (*(int *)count)++);
}

static void huge_pods_do_not_block_the_cleanup(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    int count = 0;
    struct nomad_external_list list = { sizeof list, &count, external_count, NULL };

    (void)state;
    nomad_mock_http(mock, cluster_list_huge_pods, NULL);
    assert_int_equal(kube_list_external(nomad_mock_instance(mock), &list), 0);
    assert_int_equal(count, HUGE_POD_COUNT);
    nomad_mock_free(mock);
}

/* Returns only small pages. The second one has the pod "last". */
static int cluster_page_huge_pods(void *arg, const struct nomad_http_request *request,
                                  struct nomad_http_response *response)
{
    (void)arg;
    if (!strstr(request->url, "limit=2&") || strstr(request->url, "resourceVersion"))
        return -EFBIG;
    response->status = 200;
    if (strstr(request->url, "continue=more"))
        nomad_mock_body(response, "{\"items\":[{\"metadata\":{\"name\":\"last\"},"
                                  "\"status\":{\"phase\":\"Failed\"}}]}");
    else
        nomad_mock_body(response, "{\"metadata\":{\"continue\":\"more\"}}");
    return 0;
}

static void huge_pods_do_not_hide_the_end_of_a_pod(void **state)
{
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
    struct pod *pod;

    (void)state;
    nomad_mock_http(mock, cluster_page_huge_pods, NULL);
    pod = pod_new(nomad_mock_task(mock, &config), "default", "last", "main");
    assert_int_equal(pod_wait(pod, POD_RUNS, 30 * SECOND), POD_ENDED);
    pod_free(pod);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(pod_status_is_recognized),
        cmocka_unit_test(pod_of_a_silent_node_is_recognized),
        cmocka_unit_test(exit_code_needs_the_final_phase),
        cmocka_unit_test(time_stamps_are_parsed),
        cmocka_unit_test(yaml_is_converted_to_json),
        cmocka_unit_test(yaml_cannot_multiply_its_size),
        cmocka_unit_test(base64_is_encoded_and_decoded),
        cmocka_unit_test(urls_are_escaped),
        cmocka_unit_test(pod_follows_the_config),
        cmocka_unit_test(reserved_devices_become_limits),
        cmocka_unit_test(number_of_files_is_limited),
        cmocka_unit_test(size_of_a_pod_is_limited),
        cmocka_unit_test(kill_timeout_limits_the_grace_period),
        cmocka_unit_test(huge_pods_do_not_block_the_cleanup),
        cmocka_unit_test(huge_pods_do_not_hide_the_end_of_a_pod),
        cmocka_unit_test(privileged_pod_is_rejected),
        cmocka_unit_test(objects_without_a_rule_are_rejected),
        cmocka_unit_test(unlisted_fields_are_rejected),
        cmocka_unit_test(manifest_with_a_foreign_object_creates_nothing),
        cmocka_unit_test(objects_of_other_nomad_namespaces_are_not_replaced),
        cmocka_unit_test(anchors_of_other_nomad_namespaces_are_kept),
        cmocka_unit_test(applied_json_is_also_yaml),
        cmocka_unit_test(stop_does_not_wait_for_the_manifest),
        cmocka_unit_test_teardown(pods_use_only_listed_accounts, settings_reset),
        cmocka_unit_test_teardown(only_listed_namespaces_are_privileged, settings_reset),
        cmocka_unit_test_teardown(pods_stay_in_the_namespaces_of_their_job,
                                  settings_reset),
        cmocka_unit_test(exit_before_the_response_is_reported),
        cmocka_unit_test(output_is_read_after_a_failed_send),
        cmocka_unit_test(unread_input_is_not_a_lost_connection),
        cmocka_unit_test(hanging_signal_leaves_time_for_the_stop),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

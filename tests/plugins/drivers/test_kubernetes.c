/* SPDX-License-Identifier: Apache-2.0 */
/* Tests driver-kubernetes with rare responses of a cluster: responses that arrive in the
 * wrong order, and pods whose exit is unclear. tests/e2e/drivers/kubernetes_jobs uses
 * complete clusters. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <pthread.h>
#include <unistd.h>

#include "../../../plugins/common/text/text.h"
#include "../../../plugins/common/text/yaml_json.h"
#include "../../../plugins/driver-kubernetes/kube.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

/* ---- the status of a pod ----------------------------------------------------------- */
static struct pod_status pod_status_from_json(const char *status)
{
    struct pod_status s;
    char text[2000];
    json_t *pod;

    snprintf(text, sizeof text, "{\"spec\":{\"nodeName\":\"n1\"},\"status\":%s}", status);
    pod = json_loads(text, 0, NULL);
    assert_non_null(pod);
    pod_get_status(pod, "main", &s);
    json_decref(pod);
    return s;
}

#define BOX(state)                                                                       \
    "{\"phase\":\"Running\",\"containerStatuses\":[{\"name\":\"side\",\"state\":{"       \
    "\"running\":{}}},"                                                                  \
    "{\"name\":\"main\",\"state\":" state "}]}"

static void pod_status_is_recognized(void **state)
{
    struct pod_status s = pod_status_from_json("{\"phase\":\"Pending\"}");

    (void)state;
    assert_int_equal(s.life, POD_WAITS);
    assert_int_equal(pod_status_from_json(BOX("{\"running\":{}}")).life, POD_RUNS);
    s = pod_status_from_json(
        BOX("{\"terminated\":{\"exitCode\":137,\"reason\":\"OOMKilled\"}}"));
    assert_int_equal(s.life, POD_ENDED);
    assert_int_equal(s.code, 137);
    assert_int_equal(s.signal, 9);
    assert_true(s.oom);
    s = pod_status_from_json(
        "{\"phase\":\"Failed\",\"reason\":\"Evicted\",\"message\":\"The node was low "
        "on memory.\"}");
    assert_int_equal(s.life, POD_ENDED);
    assert_true(s.unclear);
    assert_string_equal(s.reason, "Evicted");
    s = pod_status_from_json(
        "{\"phase\":\"Failed\",\"initContainerStatuses\":[{\"name\":\"i\",\"state\":{"
        "\"terminated\":{\"exitCode\":2}}}]}");
    assert_string_equal(s.message, "init container i exited with code 2");
    s = pod_status_from_json(
        "{\"phase\":\"Pending\",\"conditions\":[{\"type\":\"PodScheduled\",\"status\":"
        "\"False\","
        "\"reason\":\"Unschedulable\",\"message\":\"0/3 nodes\"}]}");
    assert_string_equal(s.reason, "Unschedulable");
    assert_string_equal(s.message, "0/3 nodes");
}

/* The node controller changes only the status; a kubelet adds a reason. */
static void pod_of_a_silent_node_is_recognized(void **state)
{
    struct pod_status s = pod_status_from_json(
        "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"False\"}]}");

    (void)state;
    assert_true(s.silent);
    s = pod_status_from_json(
        "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"False\",\"reason\":"
        "\"ContainersNotReady\"}]}");
    assert_false(s.silent);
    assert_false(pod_status_from_json(
                     "{\"conditions\":[{\"type\":\"Ready\",\"status\":\"True\"}]}")
                     .silent);
    assert_false(s.deleted);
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
        json_t *v = yaml_json(same[i].yaml, strlen(same[i].yaml), why, sizeof why),
               *want = json_loads(same[i].json, 0, NULL);

        text = v ? json_dumps(v, JSON_COMPACT) : strdup(why);
        if (!json_equal(v, want))
            fail_msg("%s: %s", same[i].yaml, text);
        free(text);
        json_decref(v);
        json_decref(want);
    }
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_null(yaml_json(bad[i], strlen(bad[i]), why, sizeof why));
        assert_memory_equal(why, "line ", 5);
    }
}

static void urls_are_escaped(void **state)
{
    char *s = text_url_format("/v1/%s/%-s?n=%d&big=%llu&at=%lld.%09lld&q=%s%%2F", "a/b c",
                              "x/y", -3, 1ull << 40, 7ll, 5ll, "ä&x=1\r\n");

    (void)state;
    assert_string_equal(s, "/v1/a%2Fb%20c/x/y?n=-3&big=1099511627776&at=7.000000005"
                           "&q=%C3%A4%26x%3D1%0D%0A%2F");
    free(s);
    s = text_url_path("app/a b+c/100%?x");
    assert_string_equal(s, "app/a%20b+c/100%25%3Fx");
    free(s);
    s = text_url_whole("http://h/a b/%20/ä?x=1&y=2#z");
    assert_string_equal(s, "http://h/a%20b/%20/%C3%A4?x=1&y=2#z");
    free(s);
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
    .custom_resources = true,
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

/* Returns a part of the pod that the configuration creates, as JSON, or the reason why it
 * is rejected. `path` selects the part. */
static char *config_make_pod(const struct config *c, const char *const *path)
{
    struct nomad_mock *m = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *t = nomad_mock_task(m, c);
    struct plan plan;
    json_t *v;
    char *text;

    if (plan_make(t, &plan) < 0) {
        text = strdup(nomad_mock_reason(m));
    } else {
        for (v = plan.pod; *path; path++)
            v = json_is_array(v) ? json_array_get(v, (size_t)atoi(*path))
                                 : json_object_get(v, *path);
        text = json_dumps(v, JSON_COMPACT | JSON_ENCODE_ANY | JSON_SORT_KEYS);
        plan_done(&plan);
    }
    nomad_mock_free(m);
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
    struct nomad_mock *m = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *t = nomad_mock_task(m, &config);
    struct plan plan;
    json_t *spec;

    (void)state;
    t->env = env;
    assert_int_equal(plan_make(t, &plan), 0);
    spec = json_object_get(plan.pod, "spec");
    assert_string_equal(
        json_text(json_object_get(spec, "nodeSelector"), "nvidia.com/gpu.product"), "T4");
    spec = json_array_get(json_object_get(spec, "containers"), 0);
    assert_int_equal(
        json_int(json_object_get(json_object_get(spec, "resources"), "limits"),
                 "nvidia.com/gpu"),
        2);
    plan_done(&plan);
    nomad_mock_free(m);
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
    struct nomad_mock *m = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *t = nomad_mock_task(m, &config);
    const struct nomad_driver *d = nomad_plugin.ops;
    struct nomad_network net = { .size = sizeof net };

    (void)state;
    pod_name(t, name);
    snprintf(task_name, sizeof task_name, "%s", t->name);
    nomad_mock_http(m, cluster_answer, NULL);
    assert_int_equal(d->start(t, &net), 0);
    assert_int_equal(nomad_mock_wait_exit(t, 60 * SECOND), 0);
    assert_int_equal(nomad_mock_exit(t)->code, 2);
    assert_int_equal(nomad_mock_exits(t), 1);
    assert_string_equal(nomad_mock_output(t, NOMAD_STDOUT), "one\ntwo\nend");
    d->destroy(t);
    nomad_mock_free(m);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(pod_status_is_recognized),
        cmocka_unit_test(pod_of_a_silent_node_is_recognized),
        cmocka_unit_test(time_stamps_are_parsed),
        cmocka_unit_test(yaml_is_converted_to_json),
        cmocka_unit_test(base64_is_encoded_and_decoded),
        cmocka_unit_test(urls_are_escaped),
        cmocka_unit_test(pod_follows_the_config),
        cmocka_unit_test(reserved_devices_become_limits),
        cmocka_unit_test(privileged_pod_is_rejected),
        cmocka_unit_test(exit_before_the_response_is_reported),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

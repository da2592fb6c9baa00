/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which Kubernetes namespaces discovery-kubernetes reads for a template. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/kubernetes/kubernetes.h"
#include "drivers/empty_texts.h"
#include "mock_host.h"
#include "nomad/discovery.h"

extern const struct nomad_plugin nomad_plugin;

static int cluster_on_request(void *namespace, const struct nomad_http_request *request,
                              struct nomad_http_response *response)
{
    assert_int_equal(
        sscanf(request->url, "https://kube/api/v1/namespaces/%63[^/]", (char *)namespace),
        1);
    response->status = 200;
    nomad_mock_body(response, "{\"items\":[]}");
    return 0;
}

/* An empty `name` lists the services. An empty `expected` means that nothing is read. */
static void lookup_check(struct nomad_mock *mock, const char *job_ns,
                         const char *credential, const char *name, const char *expected)
{
    const struct nomad_discovery *discovery = nomad_plugin.ops;
    const struct nomad_query query = {
        .lookup = *name ? NOMAD_FIND_SERVICE : NOMAD_FIND_SERVICES,
        .name = name,
        .args = { 2, (const char *[]){ "template_namespace", "agent_credential" },
                  (const char *[]){ job_ns, credential } },
    };
    char namespace[64] = "";

    nomad_mock_http(mock, cluster_on_request, namespace);
    assert_int_equal(discovery->ask(nomad_mock_instance(mock), &query, NULL),
                     *expected ? 0 : -EACCES);
    assert_string_equal(namespace, expected);
}

static void templates_stay_in_their_namespaces(void **state)
{
    struct kube_tenant team = {
        "team", "shop", .allowed_namespaces = { 1, (const char *[]){ "shared" } }
    };
    struct kube_settings settings = { .nomad_namespace = { 1, (void *[]){ &team } } };
    struct nomad_mock *mock;

    (void)state;
    clearenv();
    object_set_empty_texts(&kube_settings_schema, &settings);
    settings.server = "https://kube";
    settings.pod_security = "baseline";
    settings.namespace = "jobs";
    settings.token = "token";
    mock = nomad_mock_new(&nomad_plugin, &settings);
    lookup_check(mock, "default", "denied", "web", "jobs");
    lookup_check(mock, "default", "denied", "web.shop", "");
    lookup_check(mock, "team", "denied", "", "shop");
    lookup_check(mock, "team", "denied", "web.shared", "shared");
    lookup_check(mock, "team", "denied", "web.jobs", "");
    lookup_check(mock, "stranger", "denied", "", "");
    lookup_check(mock, "stranger", "denied", "web", "");
    lookup_check(mock, "stranger", "allowed", "web.shop", "shop");
    nomad_mock_free(mock);
}

static int cluster_send_pod(void *arg, const struct nomad_http_request *request,
                            struct nomad_http_response *response)
{
    (void)arg;
    (void)request;
    response->status = 200;
    nomad_mock_body(response, "{\"\\u0000\":1,\"message\":\"a\\u0000\\\\u0000\"}");
    return 0;
}

/* A container chooses its termination message, which is part of each list of pods. */
static void null_character_hides_no_response(void **state)
{
    struct kube_settings settings = { 0 };
    struct nomad_instance *instance;
    struct http_answer answer;
    struct nomad_mock *mock;

    (void)state;
    object_set_empty_texts(&kube_settings_schema, &settings);
    settings.server = "https://kube";
    settings.pod_security = "baseline";
    settings.token = "token";
    mock = nomad_mock_new(&nomad_plugin, &settings);
    instance = nomad_mock_instance(mock);
    nomad_mock_http(mock, cluster_send_pod, NULL);
    assert_int_equal(kube_request(instance, instance, "GET", NULL, &answer, "/pod"), 0);
    assert_string_equal(json_text(answer.json, "message"), "a\ufffd\\u0000");
    answer_done(&answer);
    nomad_mock_free(mock);
}

/* Answers with a service that has 200 addresses and 200 ports. */
static int cluster_send_endpoints(void *arg, const struct nomad_http_request *request,
                                  struct nomad_http_response *response)
{
    json_t *list = json_array(), *body;
    char *text;

    (void)arg;
    (void)request;
    for (int i = 0; i < 200; i++)
        json_array_append_new(list, json_object());
    body = json_pack("{s:[{s:[{s:O,s:o}]}]}", "items", "subsets", "addresses", list,
                     "ports", list);
    text = json_dumps(body, 0);
    response->status = 200;
    nomad_mock_body(response, text);
    free(text);
    json_decref(body);
    return 0;
}

static void ports_do_not_multiply_the_answer(void **state)
{
    const struct nomad_discovery *discovery = nomad_plugin.ops;
    const struct nomad_query query = { .lookup = NOMAD_FIND_SERVICE, .name = "web" };
    struct kube_settings settings = { 0 };
    struct nomad_mock *mock;

    (void)state;
    object_set_empty_texts(&kube_settings_schema, &settings);
    settings.server = "https://kube";
    settings.pod_security = "baseline";
    settings.token = "token";
    mock = nomad_mock_new(&nomad_plugin, &settings);
    nomad_mock_http(mock, cluster_send_endpoints, NULL);
    assert_int_equal(discovery->ask(nomad_mock_instance(mock), &query, NULL), -E2BIG);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ports_do_not_multiply_the_answer),
        cmocka_unit_test(templates_stay_in_their_namespaces),
        cmocka_unit_test(null_character_hides_no_response),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds services of a Kubernetes cluster for templates. The service "backend.kubernetes"
 * resolves to the pods behind the Kubernetes service "backend"; "backend.shop.kubernetes"
 * selects that service in the namespace "shop".
 *
 * The plugin only reads: a job creates a service in the cluster with its task's manifest.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/kubernetes/tenant.h"
#include "common/text/text.h"
#include "pods.h"

#define NAME_SIZE 256
#define INSTANCES_MAX 20000

static int kubernetes_apply(struct nomad_instance *in,
                            const struct nomad_changes *changes)
{
    for (uint32_t i = 0; i < changes->changes.n; i++)
        if (!((const struct nomad_service_change *)changes->changes.v[i])->remove)
            return nomad_fail(
                in, -ENOTSUP,
                "this provider cannot register services in Kubernetes: define the "
                "Service in the manifest of a task, or choose another provider");
    return 0;
}

static int kubernetes_list(struct nomad_instance *in, struct nomad_found *out)
{
    (void)in;
    (void)out;
    return 0;
}

/* ---- instances --------------------------------------------------------------------- */
/* Checks that the operator's selector allows templates to find the service. Returns 0 if
 * the service is allowed. */
static int service_check_selected(struct nomad_instance *in, const char *ns,
                                  const char *name)
{
    const struct kube_settings *settings = in->config;
    struct http_answer answer;
    int r = kube_request(in, in, "GET", NULL, &answer,
                         "/api/v1/namespaces/%s/"
                         "services?fieldSelector=metadata.name%%3D%s&labelSelector=%s",
                         ns, name, settings->service_discovery_label_selector);

    if (r == 0 && answer.status >= 300)
        r = nomad_fail(in, -EACCES, "the cluster's services cannot be read: %s",
                       answer.message);
    else if (r == 0 && !json_array_size(json_object_get(answer.json, "items")))
        r = -ENOENT;
    answer_done(&answer);
    return r;
}

static void endpoint_report(struct nomad_found *out, const char *ns, const char *name,
                            const json_t *address, const json_t *port, bool ready)
{
    static const struct nomad_owner nobody = { sizeof nobody, "", "", "", "", "", "" };
    const char *keys[] = { "namespace", "port" },
               *values[] = { ns, json_text(port, "name") };
    char id[600];
    struct nomad_service service = {
        .size = sizeof service,
        .id = id,
        .name = name,
        .address = json_text(address, "ip"),
        .port = json_int(port, "port"),
        .meta = { 2, keys, values },
        .status = ready ? NOMAD_PASSING : NOMAD_CRITICAL,
        .cluster = "",
        .ns = ns,
        .partition = "",
        .owner = &nobody,
    };

    snprintf(id, sizeof id, "%s/%s/%s:%lld", ns, name, service.address,
             (long long)service.port);
    out->service(out->ref, &service);
}

/* Each address is an instance for each port. A job can choose both numbers with its
 * manifest, so a small object can describe millions of instances. */
static size_t endpoints_count_instances(const json_t *endpoints)
{
    size_t i, count = 0;
    json_t *set;

    json_array_foreach (json_object_get(endpoints, "subsets"), i, set)
        count += (json_array_size(json_object_get(set, "addresses")) +
                  json_array_size(json_object_get(set, "notReadyAddresses"))) *
                 json_array_size(json_object_get(set, "ports"));
    return count;
}

static void service_report_endpoints(struct nomad_found *out, const char *ns,
                                     const char *name, const json_t *endpoints,
                                     bool passing_only)
{
    static const char *const lists[] = { "addresses", "notReadyAddresses" };
    size_t i, k, m;
    json_t *set, *address, *port;

    json_array_foreach (json_object_get(endpoints, "subsets"), i, set)
        for (size_t ready = 0; ready < (passing_only ? 1 : 2); ready++)
            json_array_foreach (json_object_get(set, lists[ready]), k, address)
                json_array_foreach (json_object_get(set, "ports"), m, port)
                    endpoint_report(out, ns, name, address, port, ready == 0);
}

/* Aborts the watch request when the first change arrives. */
static int watch_on_change(void *ref, const void *data, size_t size)
{
    (void)data;
    (void)size;
    *(bool *)ref = true;
    return 1;
}

/* Returns at least one second, because a watch with the timeout 0 has no limit. */
static int64_t watch_get_duration_ns(const struct kube_settings *settings,
                                     const struct nomad_query *query)
{
    int64_t duration_ns = settings->service_discovery_sync_period.ns;

    if (duration_ns > query->wait.ns)
        duration_ns = query->wait.ns;
    return duration_ns > 1000000000 ? duration_ns : 1000000000;
}

/* Waits until the service's endpoints are newer than the version query->index. */
static void service_wait_for_change(struct nomad_instance *in, const char *ns,
                                    const char *name, const struct nomad_query *query)
{
    int64_t wait_ns = watch_get_duration_ns(in->config, query);
    bool changed = false;
    struct nomad_http_request rq = { .method = "GET",
                                     .write = watch_on_change,
                                     .body_on_ok = true,
                                     .ref = &changed,
                                     .timeout = { wait_ns + 10000000000 } };
    struct nomad_http_response rs = { 0 };
    int r;

    r = kube_request_raw(
        in, in, &rq, &rs,
        "/api/v1/namespaces/%s/"
        "endpoints?watch=1&fieldSelector=metadata.name%%3D%s&resourceVersion=%llu"
        "&timeoutSeconds=%lld",
        ns, name, (unsigned long long)query->index, (long long)(wait_ns / 1000000000));
    /* the watch failed: sleep, so that the caller polls at this interval */
    if (!changed && (r < 0 || rs.status >= 300))
        nanosleep(&(struct timespec){ 10, 0 }, NULL);
    in->host->http_free(&rs);
}

static int service_find_endpoints(struct nomad_instance *in, const char *ns,
                                  const struct nomad_query *query,
                                  struct nomad_found *out)
{
    char name[NAME_SIZE];
    struct http_answer answer;
    const json_t *endpoints;
    int r;

    snprintf(name, sizeof name, "%.*s", (int)strcspn(query->name, "."), query->name);
    if (query->index)
        service_wait_for_change(in, ns, name, query);
    r = service_check_selected(in, ns, name);
    if (r == -ENOENT)
        /* treat it as a service without instances; the host looks it up again later */
        return 0;
    if (r == 0)
        r = kube_request(
            in, in, "GET", NULL, &answer,
            "/api/v1/namespaces/%s/endpoints?fieldSelector=metadata.name%%3D%s", ns,
            name);
    else
        return r;
    if (r == 0 && answer.status >= 300)
        r = nomad_fail(in, -EACCES,
                       "addresses of the cluster's services cannot be read: %s",
                       answer.message);
    endpoints = json_array_get(json_object_get(answer.json, "items"), 0);
    if (endpoints_count_instances(endpoints) > INSTANCES_MAX)
        r = nomad_fail(in, -E2BIG,
                       "the service '%s' has more than %d pairs of address and port: use "
                       "a service with fewer ports",
                       name, INSTANCES_MAX);
    if (r == 0) {
        service_report_endpoints(out, ns, name, endpoints, query->passing_only);
        out->index(out->ref, strtoull(json_text(json_object_get(answer.json, "metadata"),
                                                "resourceVersion"),
                                      NULL, 10));
    }
    answer_done(&answer);
    return r;
}

static int service_list_names(struct nomad_instance *in, const char *ns,
                              struct nomad_found *out)
{
    const struct kube_settings *settings = in->config;
    struct http_answer answer = { 0 };
    size_t i;
    json_t *value;
    int r = kube_request(in, in, "GET", NULL, &answer,
                         "/api/v1/namespaces/%s/services?labelSelector=%s", ns,
                         settings->service_discovery_label_selector);

    json_array_foreach (json_object_get(answer.json, "items"), i, value)
        out->item(out->ref, json_text(json_object_get(value, "metadata"), "name"), "[]",
                  2);
    answer_done(&answer);
    return r;
}

/* Selects the Kubernetes namespace of a lookup. A job that must not use all rights of the
 * agent finds only the services of the namespaces in which it could run pods. */
static int query_select_namespace(struct nomad_instance *in,
                                  const struct nomad_query *query, char ret[NAME_SIZE])
{
    const char *job_ns = text_map_get(&query->args, "template_namespace");
    bool is_confined = !strcmp(text_map_get(&query->args, "agent_credential"), "denied");
    struct kubernetes_access *access = access_get(in);
    const char *dot = strchr(query->name, '.');
    struct kube_tenant tenant;
    bool has_tenant;
    int code = 0;

    if (!access)
        return -EAGAIN;
    has_tenant = kube_tenant_find(in->config, access, job_ns, &tenant);
    snprintf(ret, NAME_SIZE, "%s",
             dot          ? dot + 1
             : has_tenant ? tenant.namespace
                          : access->namespace);
    if (is_confined && !(has_tenant && kube_tenant_allows(&tenant, ret)))
        code = nomad_fail(in, -EACCES,
                          "jobs of the namespace '%s' cannot find services in the "
                          "Kubernetes namespace '%s'. The operator can allow it with "
                          "nomad_namespace or allowed_namespaces of the plugin, or with "
                          "the client's option \"kubernetes.token.namespaces\"",
                          job_ns, ret);
    access_release(in, access);
    return code;
}

static int kubernetes_ask(struct nomad_instance *in, const struct nomad_query *query,
                          struct nomad_found *out)
{
    char ns[NAME_SIZE];
    int code;

    if (strspn(query->name, "abcdefghijklmnopqrstuvwxyz0123456789-.") !=
        strlen(query->name))
        return nomad_fail(in, -EINVAL,
                          "'%s' is not a valid name for a Kubernetes service",
                          query->name);
    code = query_select_namespace(in, query, ns);
    if (code < 0)
        return code;
    switch (query->lookup) {
    case NOMAD_FIND_SERVICE:
        return service_find_endpoints(in, ns, query, out);
    case NOMAD_FIND_SERVICES:
        return service_list_names(in, ns, out);
    default:
        return nomad_fail(
            in, -ENOTSUP,
            "the plugin kubernetes can look up only services and their addresses");
    }
}

static const struct nomad_discovery discovery = {
    .size = sizeof discovery,
    .flags = NOMAD_LISTS_SELDOM | NOMAD_LACKS_TAGS,
    .apply = kubernetes_apply,
    .list = kubernetes_list,
    .ask = kubernetes_ask,
    .find = pods_find,
};

NOMAD_FACT("environment", "KUBECONFIG KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT");
NOMAD_PLUGIN(DISCOVERY, "kubernetes", "0.1.0", &discovery,
             .config = &kube_settings_schema, .state_size = sizeof(struct kube),
             .init = kube_init, .fini = kube_done);
NOMAD_FACT("alias", "k8s");

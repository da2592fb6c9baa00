/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how discovery-consul registers checks, proxies and gateways, and what it answers
 * about the start of a proxy. tests/e2e/network/test_mesh_jobs.py checks the results with
 * Consul and Envoy. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "../../plugins/discovery-consul/consul.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

#define PORTS                                                                            \
    "\"Ports\":{\"connect-proxy-web\":{\"Address\":\"10.0.0.1\",\"Value\":20001,"        \
    "\"To\":20001},\"http\":{\"Address\":\"10.0.0.1\",\"Value\":20002,\"To\":80},"       \
    "\"connect-mesh-web-lan\":{\"Address\":\"10.0.0.1\",\"Value\":20003,\"To\":20003}}"
#define MESH(connect)                                                                    \
    "{\"Connect\":" connect ",\"Name\":\"web\",\"Port\":\"http\"," PORTS "}"

static const char *job_namespace;

/* Consul: the description of its agent, and the last request with a body. */
static struct {
    const char *self, *proxy;
    bool rejects_bodies, throttles_bodies, throttles_all;
    json_t *body;
    char url[300];
} consul;

static int consul_on_request(void *arg, const struct nomad_http_request *rq,
                             struct nomad_http_response *rs)
{
    (void)arg;
    rs->status = 200;
    if (consul.throttles_all || (rq->body_n && consul.throttles_bodies)) {
        rs->status = 429;
        nomad_mock_body(rs, "rate limit exceeded");
    } else if (strstr(rq->url, "/agent/self")) {
        nomad_mock_body(rs, consul.self);
    } else if (strstr(rq->url, "/agent/service/") && !strcmp(rq->method, "GET")) {
        rs->status = consul.proxy ? 200 : 404;
        nomad_mock_body(rs, consul.proxy ? consul.proxy : "unknown service ID");
    } else if (rq->body_n && consul.rejects_bodies) {
        rs->status = 500;
        nomad_mock_body(rs, "invalid check");
    } else if (rq->body_n) {
        json_decref(consul.body);
        consul.body = json_loadb(rq->body, rq->body_n, 0, NULL);
        snprintf(consul.url, sizeof consul.url, "%s %s", rq->method, rq->url);
    }
    return 0;
}

/* ---- settings and services --------------------------------------------------------- */
struct settings {
    nomad_blocks cluster;
};

static struct nomad_mock *consul_mock_new(const char *grpc_address,
                                          const char *grpc_ca_file)
{
    static const char *gateway_namespaces[] = { "edge" };
    static struct consul_cluster cluster;
    static void *list[] = { &cluster };
    static struct settings settings = { { 1, list } };
    struct nomad_mock *mock;

    cluster = (struct consul_cluster){ .name = "default",
                                       .address = "127.0.0.1:8500",
                                       .token = "",
                                       .auth = "",
                                       .ns = "",
                                       .ca_file = "",
                                       .cert_file = "",
                                       .key_file = "",
                                       .service_auth_method = "",
                                       .task_auth_method = "",
                                       .grpc_address = grpc_address,
                                       .grpc_ca_file = grpc_ca_file,
                                       .gateway_namespaces = { 1, gateway_namespaces },
                                       .share_ssl = true };
    job_namespace = "edge";
    json_decref(consul.body);
    memset(&consul, 0, sizeof consul);
    consul.self =
        "{\"Config\":{\"Datacenter\":\"dc1\"},\"DebugConfig\":{\"GRPCPort\":8502}}";
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    nomad_mock_http(mock, consul_on_request, NULL);
    return mock;
}

static struct {
    int code;
    char reason[400];
} result;

static void on_result(void *ref, uint32_t index, int code, const char *reason)
{
    (void)ref;
    (void)index;
    result.code = code;
    snprintf(result.reason, sizeof result.reason, "%s", reason ? reason : "");
}

/* Applies one change of the service "web", and returns what Consul received. */
static json_t *service_apply_with_checks(struct nomad_mock *mock, const char *mesh,
                                         bool shared, nomad_blocks checks)
{
    const struct nomad_discovery *ops = nomad_plugin.ops;
    struct nomad_owner owner = { .size = sizeof owner,
                                 .node_id = "n",
                                 .ns = job_namespace };
    struct nomad_service service = { .size = sizeof service,
                                     .id = "web-1",
                                     .name = "web",
                                     .address = "10.0.0.1",
                                     .port = 20002,
                                     .cluster = "default",
                                     .ns = "",
                                     .partition = "",
                                     .owner = &owner,
                                     .checks = checks,
                                     .mesh = { mesh } };
    struct nomad_service_change change = { sizeof change, false, &service, shared };
    void *list[] = { &change };
    struct nomad_changes all = { sizeof all, { 1, list }, NULL, on_result };

    memset(&result, 0, sizeof result);
    assert_int_equal(ops->apply(nomad_mock_instance(mock), &all), 0);
    return consul.body;
}

static json_t *service_apply(struct nomad_mock *mock, const char *mesh, bool shared)
{
    return service_apply_with_checks(mock, mesh, shared, (nomad_blocks){ 0 });
}

static void json_is(const json_t *seen, const char *expected)
{
    json_t *want = json_loads(expected, JSON_DECODE_ANY, NULL);
    char *text = json_dumps(seen, JSON_ENCODE_ANY | JSON_SORT_KEYS);

    assert_non_null(want);
    if (!json_equal(seen, want))
        fail_msg("expected %s\n     got %s", expected, text);
    free(text);
    json_decref(want);
}

/* ---- registration ------------------------------------------------------------------ */
#define CHECK_COMMON                                                                     \
    "[{\"CheckID\":\"c\",\"Name\":\"alive\",\"Notes\":\"note\","                         \
    "\"SuccessBeforePassing\":2,\"FailuresBeforeWarning\":3,"                            \
    "\"FailuresBeforeCritical\":4,"
#define CHECK_OF_CONSUL                                                                  \
    CHECK_COMMON "\"Interval\":\"5000ms\",\"Timeout\":\"1000ms\","                       \
                 "\"TLSServerName\":\"web.example\",\"TLSSkipVerify\":true,"

static void checks_are_registered_with_all_settings(void **state)
{
    static const struct {
        const char *type, *sent;
    } rows[] = {
        { "http", CHECK_OF_CONSUL "\"HTTP\":\"https://10.0.0.1:80/health\","
                                  "\"Method\":\"POST\",\"Body\":\"ping\","
                                  "\"Header\":{\"Accept\":[\"a\",\"b\"]}}]" },
        { "tcp", CHECK_OF_CONSUL "\"TCP\":\"10.0.0.1:80\"}]" },
        { "grpc", CHECK_OF_CONSUL "\"GRPC\":\"10.0.0.1:80/api\",\"GRPCUseTLS\":true}]" },
        { "script", CHECK_COMMON "\"TTL\":\"36000ms\"}]" },
    };
    struct nomad_mock *mock = consul_mock_new("", "");
    const char *values[] = { "a", "b" };
    struct nomad_header header = { sizeof header, "Accept", { 2, values } };
    void *headers[] = { &header };
    struct nomad_check check = { .size = sizeof check,
                                 .id = "c",
                                 .name = "alive",
                                 .notes = "note",
                                 .address = "10.0.0.1:80",
                                 .protocol = "https",
                                 .method = "POST",
                                 .path = "health",
                                 .body = "ping",
                                 .headers = { 1, headers },
                                 .grpc_service = "api",
                                 .tls_server_name = "web.example",
                                 .tls = true,
                                 .tls_skip_verify = true,
                                 .interval = { 5000000000 },
                                 .timeout = { 1000000000 },
                                 .success_before_passing = 2,
                                 .failures_before_warning = 3,
                                 .failures_before_critical = 4 };
    void *checks[] = { &check };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const json_t *service;

        check.type = rows[i].type;
        service = service_apply_with_checks(mock, "", false, (nomad_blocks){ 1, checks });
        json_is(json_object_get(service, "Checks"), rows[i].sent);
    }
    nomad_mock_free(mock);
}

static void sidecar_is_registered_with_its_service(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");
    const json_t *side;

    (void)state;
    side = json_object_get(
        json_object_get(
            service_apply(
                mock,
                MESH("{\"SidecarService\":{\"Tags\":null,\"Port\":\"\",\"Proxy\":{"
                     "\"Upstreams\":[{\"DestinationName\":\"api\",\"DestinationPeer\":"
                     "\"\",\"LocalBindPort\":8080,\"Datacenter\":\"dc2\","
                     "\"MeshGateway\":{\"Mode\":\"local\"},\"Config\":null}],"
                     "\"Expose\":{\"Paths\":[{\"Path\":\"/health\",\"Protocol\":\"http\","
                     "\"LocalPathPort\":80,\"ListenerPort\":\"http\"}]},"
                     "\"Config\":{\"protocol\":\"http\"}}}}"),
                false),
            "Connect"),
        "SidecarService");
    json_is(
        side,
        "{\"Address\":\"10.0.0.1\",\"Port\":20001,"
        "\"Checks\":[{\"Name\":\"Connect Sidecar Aliasing\",\"AliasService\":\"web-1\"},"
        "{\"Name\":\"Connect Sidecar Listening\",\"TCP\":\"10.0.0.1:20001\","
        "\"Interval\":\"10s\"}],"
        "\"Proxy\":{\"LocalServicePort\":80,\"Config\":{\"protocol\":\"http\","
        "\"bind_address\":\"0.0.0.0\",\"bind_port\":20001},"
        "\"Upstreams\":[{\"DestinationName\":\"api\",\"LocalBindPort\":8080,"
        "\"Datacenter\":\"dc2\",\"MeshGateway\":{\"Mode\":\"local\"}}],"
        "\"Expose\":{\"Paths\":[{\"Path\":\"/health\",\"Protocol\":\"http\","
        "\"LocalPathPort\":80,\"ListenerPort\":80}]}}}");
    service_apply(mock, MESH("{\"SidecarService\":{\"Port\":\"other\"}}"), false);
    assert_int_equal(result.code, -EINVAL);
    assert_non_null(strstr(nomad_mock_reason(mock), "no port for the proxy"));
    nomad_mock_free(mock);
}

static void gateways_have_their_addresses(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");
    const json_t *body;

    (void)state;
    body = service_apply(
        mock,
        MESH("{\"Gateway\":{\"Mesh\":{},\"Proxy\":{\"ConnectTimeout\":5000000000,"
             "\"EnvoyGatewayNoDefaultBind\":true,\"EnvoyGatewayBindAddresses\":{"
             "\"lan\":{\"Address\":\"0.0.0.0\",\"Port\":-1},"
             "\"wan\":{\"Address\":\"0.0.0.0\",\"Port\":-1}}}}}"),
        false);
    assert_string_equal(json_string_value(json_object_get(body, "Kind")), "mesh-gateway");
    json_is(json_object_get(body, "TaggedAddresses"),
            "{\"lan\":{\"Address\":\"10.0.0.1\",\"Port\":20003},"
            "\"wan\":{\"Address\":\"10.0.0.1\",\"Port\":20002}}");
    json_is(json_object_get(json_object_get(body, "Proxy"), "Config"),
            "{\"connect_timeout_ms\":5000,\"envoy_gateway_no_default_bind\":true,"
            "\"envoy_gateway_bind_addresses\":{\"lan\":{\"address\":\"0.0.0.0\","
            "\"port\":20003},\"wan\":{\"address\":\"0.0.0.0\",\"port\":80}}}");
    nomad_mock_free(mock);
}

/* Members without a value are left out, because Consul rejects some of them. */
static void shared_configuration_is_written(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");

    (void)state;
    json_is(service_apply(
                mock,
                "{\"Connect\":{\"Gateway\":{\"Ingress\":{\"TLS\":null,\"Listeners\":[{"
                "\"Port\":80,\"Protocol\":\"http\",\"Services\":[{\"Name\":\"api\","
                "\"Hosts\":[],\"TLS\":null,\"MaxConnections\":null}]}]},"
                "\"Terminating\":null,\"Mesh\":null}}}",
                true),
            "{\"Kind\":\"ingress-gateway\",\"Name\":\"web\",\"Listeners\":[{\"Port\":80,"
            "\"Protocol\":\"http\",\"Services\":[{\"Name\":\"api\"}]}]}");
    assert_string_equal(consul.url, "PUT http://127.0.0.1:8500/v1/config");
    nomad_mock_free(mock);
}

static void gateways_need_a_listed_namespace(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");

    (void)state;
    job_namespace = "team";
    assert_null(service_apply(mock, MESH("{\"Gateway\":{\"Ingress\":{}}}"), true));
    assert_null(service_apply(mock, MESH("{\"Gateway\":{\"Terminating\":{}}}"), true));
    assert_int_equal(result.code, -EACCES);
    assert_non_null(strstr(nomad_mock_reason(mock), "gateway_namespaces = [\"team\"]"));
    nomad_mock_free(mock);
}

static void rejected_service_is_no_outage(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");

    (void)state;
    consul.rejects_bodies = true;
    service_apply(mock, NULL, false);
    assert_int_equal(result.code, -EINVAL);
    assert_non_null(strstr(nomad_mock_reason(mock), "invalid check"));
    consul.self = "<html>";
    service_apply(mock, NULL, false);
    assert_int_equal(result.code, -EAGAIN);
    nomad_mock_free(mock);
}

static void throttled_service_pauses_no_others(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");
    const struct consul_state *plugin = nomad_mock_instance(mock)->state;

    (void)state;
    consul.throttles_bodies = true;
    assert_null(service_apply(mock, NULL, false));
    consul.throttles_bodies = false;
    assert_non_null(service_apply(mock, NULL, false));
    consul.throttles_all = true;
    service_apply(mock, NULL, false);
    assert_int_equal(result.code, -EAGAIN);
    assert_true(plugin->peers[0].quiet_until_s > 0);
    nomad_mock_free(mock);
}

/* ---- start of a proxy -------------------------------------------------------------- */
/* Items of the last answer, as an object. */
static json_t *answer;

static void on_item(void *ref, const char *name, const void *value, size_t size)
{
    (void)ref;
    json_object_set_new(answer, name, json_stringn(value, size));
}

static int start_ask(struct nomad_mock *mock, const char *kind, const char *network,
                     const char *alloc_dir)
{
    const struct nomad_discovery *ops = nomad_plugin.ops;
    const char *keys[] = { "id",        "kind",      "network", "index",
                           "alloc_dir", "admin",     "ready",   "ready_socket",
                           "job",       "namespace", "loopback" };
    const char *values[] = { "web-1",
                             kind,
                             network,
                             "1",
                             alloc_dir,
                             "127.0.0.2:19001",
                             "127.0.0.1:19101",
                             "/alloc/tmp/ready",
                             "shop",
                             "team",
                             strcmp(network, "own") ? "shared" : "own" };
    const struct nomad_query query = { .size = sizeof query,
                                       .lookup = NOMAD_FIND_MESH_START,
                                       .name = "web",
                                       .tag = "",
                                       .cluster = "default",
                                       .datacenter = "",
                                       .ns = "",
                                       .partition = "",
                                       .near_node = "",
                                       .args = { 11, keys, values } };
    struct nomad_found out = { .size = sizeof out, .item = on_item };

    json_decref(answer);
    answer = json_object();
    return ops->ask(nomad_mock_instance(mock), &query, &out);
}

static int proxy_ask(struct nomad_mock *mock, const char *network, const char *alloc_dir)
{
    return start_ask(mock, "connect-proxy", network, alloc_dir);
}

/* Returns a member of the written configuration by its path, "a.0.b". */
static const json_t *start_get(const char *path)
{
    static json_t *start;
    char copy[200], *rest = copy, *name;
    const json_t *value;

    json_decref(start);
    value = start = json_loads(
        json_string_value(json_object_get(answer, "file:envoy_bootstrap.json")), 0, NULL);
    assert_non_null(start);
    snprintf(copy, sizeof copy, "%s", path);
    while ((name = strsep(&rest, ".")))
        value = json_is_array(value) ? json_array_get(value, (size_t)atoi(name))
                                     : json_object_get(value, name);
    return value;
}

#define THIRD_ROUTES                                                                     \
    "static_resources.listeners.2.filter_chains.0.filters.0.typed_config."               \
    "route_config.virtual_hosts.0.routes"
#define CONSUL_ADDRESS                                                                   \
    "static_resources.clusters.0.load_assignment.endpoints.0.lb_endpoints.0.endpoint."   \
    "address"

static void proxy_reaches_consul_through_a_socket(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");
    char longer[200];

    (void)state;
    assert_int_equal(proxy_ask(mock, "own", "/alloc"), -EAGAIN); /* not registered yet */
    consul.proxy = "{\"ID\":\"web-1-sidecar-proxy\",\"Proxy\":{\"Config\":{}}}";
    assert_int_equal(proxy_ask(mock, "own", "/alloc"), 0);
    json_is(json_object_get(answer, "socket:consul_grpc-1.sock"),
            "\"tcp://127.0.0.1:8502\"");
    json_is(start_get(CONSUL_ADDRESS ".pipe.path"), "\"/alloc/tmp/consul_grpc-1.sock\"");
    json_is(start_get("node.id"), "\"web-1-sidecar-proxy\"");
    json_is(start_get("static_resources.listeners.1.address.pipe.path"),
            "\"/alloc/tmp/ready\"");
    assert_null(start_get("static_resources.clusters.0.transport_socket"));
    memset(longer, 'a', sizeof longer - 1);
    longer[0] = '/';
    longer[sizeof longer - 1] = '\0';
    assert_int_equal(proxy_ask(mock, "own", longer), -ENAMETOOLONG);
    assert_non_null(strstr(nomad_mock_reason(mock), "shorter data_dir"));
    nomad_mock_free(mock);
}

static void proxy_uses_tls_and_settings(void **state)
{
    char file[] = "/tmp/test-consul-mesh-XXXXXX";
    int fd = mkstemp(file);
    struct nomad_mock *mock;

    (void)state;
    assert_true(fd >= 0 && write(fd, "AUTHORITY", 9) == 9);
    close(fd);
    mock = consul_mock_new("consul.example.com:9000", file);
    consul.proxy = "{\"ID\":\"p\",\"Proxy\":{\"Config\":{\"envoy_prometheus_bind_addr\":"
                   "\"0.0.0.0:9102\",\"envoy_dogstatsd_url\":\"udp://127.0.0.1:8125\"}}}";
    assert_int_equal(proxy_ask(mock, "host", "/alloc"), 0);
    json_is(start_get(CONSUL_ADDRESS ".socket_address"),
            "{\"address\":\"consul.example.com\",\"port_value\":9000}");
    json_is(start_get("static_resources.clusters.0.type"), "\"STRICT_DNS\"");
    json_is(start_get("static_resources.clusters.0.transport_socket.typed_config."
                      "common_tls_context.validation_context.trusted_ca.inline_string"),
            "\"AUTHORITY\"");
    json_is(start_get("static_resources.listeners.2.address.socket_address.port_value"),
            "9102");
    json_is(start_get("stats_sinks.0.name"), "\"envoy.stat_sinks.dog_statsd\"");
    consul.proxy = "{\"ID\":\"p\",\"Proxy\":{\"Config\":{\"envoy_stats_bind_addr\":"
                   "\"0.0.0.0:9102\"}}}";
    assert_int_equal(proxy_ask(mock, "host", "/alloc"), 0);
    json_is(start_get(THIRD_ROUTES ".0.match"), "{\"path\":\"/stats/prometheus\"}");
    json_is(start_get(THIRD_ROUTES ".1.match"), "{\"path\":\"/stats\"}");
    consul.proxy =
        "{\"ID\":\"p\",\"Proxy\":{\"Config\":{\"envoy_stats_bind_addr\":\"9102\"}}}";
    assert_int_equal(proxy_ask(mock, "host", "/alloc"), -EINVAL);
    assert_non_null(strstr(nomad_mock_reason(mock), "envoy_stats_bind_addr"));
    unlink(file);
    nomad_mock_free(mock);
}

static void other_jobs_reach_no_admin_interface(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");

    (void)state;
    consul.proxy = "{\"ID\":\"p\",\"Proxy\":{\"Config\":{}}}";
    assert_int_equal(start_ask(mock, "connect-mesh", "host", "/alloc"), 0);
    json_is(start_get("admin.address"),
            "{\"pipe\":{\"path\":\"/alloc/tmp/envoy_admin-1.sock\",\"mode\":384}}");
    json_is(start_get("static_resources.listeners.2.address.socket_address"),
            "{\"address\":\"127.0.0.2\",\"port_value\":19001}");
    json_is(start_get(THIRD_ROUTES ".2.match"), "{\"path\":\"/ready\"}");
    json_is(start_get(THIRD_ROUTES ".3.direct_response.status"), "404");
    assert_int_equal(start_ask(mock, "connect-mesh", "own", "/alloc"), 0);
    json_is(start_get("admin.address.socket_address.port_value"), "19001");
    nomad_mock_free(mock);
}

static bool answer_contains(const char *text)
{
    char *all = json_dumps(answer, 0);
    bool found = strstr(all, text) != NULL;

    free(all);
    return found;
}

static void key_of_node_needs_a_listed_namespace(void **state)
{
    const char *kinds[] = { "connect-proxy", "connect-native", "connect-ingress" };
    const char *namespaces[] = { "default", "team" };
    char file[] = "/tmp/test-consul-mesh-XXXXXX";
    int fd = mkstemp(file);
    struct nomad_mock *mock = consul_mock_new("https://consul:8503", "");
    const struct settings *settings = nomad_mock_instance(mock)->config;
    struct consul_cluster *cluster = settings->cluster.v[0];

    (void)state;
    assert_true(fd >= 0 && write(fd, "NODE-KEY", 8) == 8);
    close(fd);
    consul.proxy = "{\"ID\":\"p\",\"Proxy\":{\"Config\":{}}}";
    cluster->ssl = true;
    cluster->cert_file = cluster->key_file = file;
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        cluster->share_ssl = true;
        cluster->namespaces = (nomad_strings){ 1, namespaces };
        assert_int_equal(start_ask(mock, kinds[i], "host", "/alloc"), -EACCES);
        assert_non_null(strstr(nomad_mock_reason(mock), "namespaces = [\"team\"]"));
        assert_false(answer_contains("NODE-KEY"));
        cluster->namespaces.n = 2;
        assert_int_equal(start_ask(mock, kinds[i], "host", "/alloc"), 0);
        assert_true(answer_contains("NODE-KEY"));
        cluster->share_ssl = false;
        assert_int_equal(start_ask(mock, kinds[i], "host", "/alloc"), 0);
        assert_false(answer_contains("NODE-KEY"));
    }
    unlink(file);
    nomad_mock_free(mock);
}

static void tasks_get_no_password_of_the_address(void **)
{
    const char *kinds[] = { "connect-proxy", "connect-native", "connect-ingress" };
    struct nomad_mock *mock = consul_mock_new("http://me:PASSWORD@consul:8502", "");
    const struct settings *settings = nomad_mock_instance(mock)->config;
    struct consul_cluster *cluster = settings->cluster.v[0];

    consul.proxy = "{\"ID\":\"p\",\"Proxy\":{\"Config\":{}}}";
    cluster->address = "http://me:PASSWORD@consul:8500";
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        assert_int_equal(start_ask(mock, kinds[i], "host", "/alloc"), 0);
        assert_false(answer_contains("PASSWORD"));
    }
    nomad_mock_free(mock);
}

static int count_and_fail(void *count, const struct nomad_http_request *request,
                          struct nomad_http_response *response)
{
    ++*(int *)count;
    response->status = 500;
    nomad_mock_body(response, "the request is invalid");
    return strstr(request->url, "unreachable") ? -ECONNREFUSED : 0;
}

/* Consul also answers some invalid requests with 500. Only an outage skips the other
 * changes. */
static void failing_service_does_not_block_others(void **state)
{
    const struct nomad_discovery *ops = nomad_plugin.ops;
    struct nomad_mock *mock = consul_mock_new("", "");
    struct nomad_service service = { .size = sizeof service,
                                     .cluster = "default",
                                     .id = "invalid" };
    struct nomad_service_change change = { .service = &service, .remove = true };
    void *list[] = { &change, &change };
    struct nomad_changes changes = { .size = sizeof changes,
                                     .changes = { 2, list },
                                     .result = on_result };
    int count = 0;

    (void)state;
    nomad_mock_http(mock, count_and_fail, &count);
    assert_int_equal(ops->apply(nomad_mock_instance(mock), &changes), 0);
    assert_int_equal(count, 2);
    assert_int_equal(result.code, -EAGAIN);
    service.id = "unreachable";
    assert_int_equal(ops->apply(nomad_mock_instance(mock), &changes), 0);
    assert_int_equal(count, 3);
    nomad_mock_free(mock);
}

/* ---- slow requests ----------------------------------------------------------------- */
static time_t clock_s = 1000000000;

/* Replaces the function of the C library for the plugin. */
time_t time(time_t *ret)
{
    if (ret)
        *ret = clock_s;
    return clock_s;
}

/* Each request whose URL contains `arg` takes four seconds. */
static int slow_on_request(void *arg, const struct nomad_http_request *rq,
                           struct nomad_http_response *rs)
{
    clock_s += strstr(rq->url, arg) ? 4 : 0;
    rs->status = 200;
    nomad_mock_body(rs, "[]");
    return 0;
}

/* Applies 100 equal changes. Returns the result of the last one. */
static int slow_batch_apply(char *slow_path, bool remove, uint32_t check_count)
{
    const struct nomad_discovery *ops = nomad_plugin.ops;
    struct nomad_mock *mock = consul_mock_new("", "");
    struct nomad_instance *instance = nomad_mock_instance(mock);
    struct nomad_secret *token = instance->host->secret("token", 5);
    struct nomad_owner owner = { .node_id = "n", .alloc_id = "a", .ns = "default" };
    struct nomad_check check = {
        .id = "c", .name = "c", .type = "script", .status = NOMAD_PASSING, .output = ""
    };
    void *list[100], *checks[100];
    struct nomad_service service = { .id = "web-1",
                                     .name = "web",
                                     .address = "10.0.0.1",
                                     .cluster = "default",
                                     .owner = &owner,
                                     .identity = token,
                                     .checks = { check_count, checks },
                                     .mesh = { "" } };
    struct nomad_service_change change = { .service = &service, .remove = remove };
    struct nomad_changes changes = { .changes = { 100, list }, .result = on_result };
    time_t start_s = clock_s;

    for (int i = 0; i < 100; i++) {
        list[i] = &change;
        checks[i] = &check;
    }
    result.code = 0;
    nomad_mock_http(mock, slow_on_request, slow_path);
    assert_int_equal(ops->apply(instance, &changes), 0);
    assert_in_range(clock_s - start_s, 4, 30);
    instance->host->secret_free(token);
    nomad_mock_free(mock);
    return result.code;
}

static void slow_batch_meets_its_deadline(void **state)
{
    char services[] = "agent/service", checks[] = "agent/check", logout[] = "acl/logout";

    (void)state;
    assert_int_equal(slow_batch_apply(services, false, 0), -EINPROGRESS);
    assert_int_equal(slow_batch_apply(checks, false, 100), -EINPROGRESS);
    assert_int_equal(slow_batch_apply(services, true, 0), -EINPROGRESS);
    assert_int_equal(slow_batch_apply(logout, true, 0), -EINPROGRESS);
}

/* ---- lost nodes -------------------------------------------------------------------- */
/* The answer for the URL that contains `arg` is too large. */
static int large_catalog_on_request(void *arg, const struct nomad_http_request *rq,
                                    struct nomad_http_response *rs)
{
    static const char *const answers[][2] = {
        { "catalog/services", "{\"huge\":[],\"web\":[]}" },
        { "health/state/critical", "[{\"Node\":\"failed\"}]" },
        { "catalog/node-services/failed",
          "{\"Services\":[{\"ID\":\"a\\\" 9223372036854775808\","
          "\"Proxy\":{\"Config\":{\"a\":[9223372036854775808,-10000000000000000000,"
          "10000000000000000000.5]}},\"Meta\":{\"nomad-node\":\"lost\"}}]}" },
        { "acl/tokens", "[]" },
    };

    if (strstr(rq->url, arg))
        return -EFBIG;
    rs->status = 404;
    for (size_t i = 0; i < sizeof answers / sizeof *answers; i++)
        if (strstr(rq->url, answers[i][0])) {
            rs->status = 200;
            nomad_mock_body(rs, answers[i][1]);
        }
    return 0;
}

static void on_external(void *ref, const char *node_id, const char *alloc_id,
                        const char *key)
{
    (void)alloc_id;
    assert_string_equal(node_id, "lost");
    assert_non_null(
        strstr(key, "{\"Node\":\"failed\",\"ServiceID\":\"a\\\" 9223372036854775808\"}"));
    ++*(int *)ref;
}

static void large_catalog_hides_no_lost_node(void **state)
{
    struct nomad_mock *mock = consul_mock_new("", "");
    struct nomad_instance *instance = nomad_mock_instance(mock);
    char names[] = "catalog/services", instances[] = "service/huge", all[] = "/v1/";
    int count = 0;
    struct nomad_external_list list = { sizeof list, &count, on_external, NULL };

    (void)state;
    nomad_mock_http(mock, large_catalog_on_request, names);
    assert_int_equal(nomad_plugin.list_external(instance, &list), 0);
    nomad_mock_http(mock, large_catalog_on_request, instances);
    assert_int_equal(nomad_plugin.list_external(instance, &list), 0);
    assert_int_equal(count, 2);
    nomad_mock_http(mock, large_catalog_on_request, all);
    assert_int_equal(nomad_plugin.list_external(instance, &list), -EAGAIN);
    nomad_mock_free(mock);
}

/* Sends the list of tokens in `arg` byte by byte. Consul has no services. */
static int tokens_on_request(void *arg, const struct nomad_http_request *rq,
                             struct nomad_http_response *rs)
{
    rs->status = strstr(rq->url, "namespaces") ? 404 : 200;
    if (!strstr(rq->url, "acl/tokens")) {
        nomad_mock_body(rs, "{}");
        return 0;
    }
    if (!rq->write)
        return -EFBIG;
    for (const char *byte = arg; *byte; byte++)
        assert_int_equal(rq->write(rq->ref, byte, 1), 0);
    return 0;
}

static void on_token(void *count, const char *node_id, const char *alloc_id,
                     const char *key)
{
    assert_string_equal(node_id, "lost");
    assert_string_equal(alloc_id, "a");
    assert_non_null(strstr(key, "acl/token/id"));
    ++*(int *)count;
}

static void large_tokens_hide_no_others(void **state)
{
    static char tokens[200000];
    const char *token =
        "{\"AccessorID\":\"id\",\"AuthMethod\":\"m\",\"Roles\":[{}],\"Description\":"
        "\"login: "
        "{\\\"nomad-node\\\":\\\"lost\\\",\\\"requested_by\\\":\\\"task_a\\\"}\"}";
    struct nomad_mock *mock = consul_mock_new("", "");
    struct nomad_instance *instance = nomad_mock_instance(mock);
    int count = 0;
    struct nomad_external_list list = { sizeof list, &count, on_token, NULL };

    (void)state;
    snprintf(tokens, sizeof tokens,
             "[%s, {\"Description\":\"\\\"}]%100000s{\\\\\"},\n%s]", token, "", token);
    nomad_mock_http(mock, tokens_on_request, tokens);
    assert_int_equal(nomad_plugin.list_external(instance, &list), 0);
    assert_int_equal(count, 2);
    tokens[1000] = '\0';
    assert_int_equal(nomad_plugin.list_external(instance, &list), -EAGAIN);
    assert_int_equal(count, 3);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(checks_are_registered_with_all_settings),
        cmocka_unit_test(sidecar_is_registered_with_its_service),
        cmocka_unit_test(gateways_have_their_addresses),
        cmocka_unit_test(failing_service_does_not_block_others),
        cmocka_unit_test(gateways_need_a_listed_namespace),
        cmocka_unit_test(rejected_service_is_no_outage),
        cmocka_unit_test(slow_batch_meets_its_deadline),
        cmocka_unit_test(throttled_service_pauses_no_others),
        cmocka_unit_test(shared_configuration_is_written),
        cmocka_unit_test(proxy_reaches_consul_through_a_socket),
        cmocka_unit_test(proxy_uses_tls_and_settings),
        cmocka_unit_test(other_jobs_reach_no_admin_interface),
        cmocka_unit_test(key_of_node_needs_a_listed_namespace),
        cmocka_unit_test(tasks_get_no_password_of_the_address),
        cmocka_unit_test(large_catalog_hides_no_lost_node),
        cmocka_unit_test(large_tokens_hide_no_others),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

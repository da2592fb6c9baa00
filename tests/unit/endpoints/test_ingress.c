/* SPDX-License-Identifier: Apache-2.0 */
/* The ingress with a complete server: refused jobs, the owners of host names, the
 * instances that get requests, and what a proxy can get. */
#include "world.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "net/net.h"
#include "restart.h"

#define SERVICE(name, port, more)                                                        \
    "{\"Name\":\"" name "\",\"Provider\":\"nomad\",\"PortLabel\":\"" port "\"" more "}"
#define RULE(host, more) ",\"Ingress\":[{\"Hosts\":[\"" host "\"]" more "}]"
#define WEB(host, more) SERVICE("web", "http", RULE(host, more))
#define PATH(path) WEB("a.test", ",\"Paths\":[\"" path "\"]")
#define TCP(port) SERVICE("db", "http", ",\"Ingress\":[{\"TCPPort\":" #port "}]")
#define OWN(name) ",\"TLS\":\"own\",\"Certificate\":\"" name "\""
#define ALLOC ",\"AddressMode\":\"alloc\""
#define STRIP ",\"Paths\":[\"/api\"],\"StripPath\":true"
#define PORTS SERVICE("a", "http", "") "," SERVICE("b", "https", "")
#define PLUGIN(user) ",\"User\":\"" user "\",\"IngressPlugin\":{\"Type\":\"traefik\"}"

static struct nm_job_register_request *request_new(struct world *world,
                                                   const char *services, const char *task)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    _cleanup_free_ char *text = nm_asprintf(
        "{\"ID\":\"j\",\"TaskGroups\":[{\"Name\":\"g\",\"Networks\":[{\"DynamicPorts\":["
        "{\"Label\":\"http\"},{\"Label\":\"https\"}]}],\"Services\":[%s],"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"%s}]}]}",
        services, task);

    req->job = NM_COPY(nm_arena_of(req), nm_job, job_from_json(world, text));
    return req;
}

static void call_fails_with(struct world *world, enum rpc_method_id id, const void *req,
                            const char *part)
{
    world_send(world, id, req);
    if (world_await(world) || !strstr(world->e.what, part))
        fail_msg("expected an error with '%s', got '%s'", part, world->e.what);
}

static struct nm_namespace_upsert_request *assignment_new(struct world *world,
                                                          const char *name,
                                                          const char *pattern,
                                                          const char *proxy_ns)
{
    struct nm_namespace_upsert_request *req = REQ(world, nm_namespace_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_namespace *namespace = NM_NEW(arena, nm_namespace);

    namespace->name = name;
    namespace->ingress_configuration = NM_NEW(arena, nm_namespace_ingress_configuration);
    namespace->ingress_configuration->proxy_namespace = proxy_ns;
    nm_strings_push(arena, &namespace->ingress_configuration->hosts, pattern);
    nm_list_push(arena, &req->namespaces, namespace);
    return req;
}

static void namespace_assign(struct world *world, const char *name, const char *pattern,
                             const char *proxy_ns)
{
    world_call(world, RPC_namespace_upsert,
               assignment_new(world, name, pattern, proxy_ns));
}

/* ---- jobs -------------------------------------------------------------------------- */
static void unsafe_jobs_are_refused(void **state)
{
    static const char *const cases[][3] = {
        { WEB("A.test", ""), "", "the host \"A.test\" is not valid" },
        { WEB("*", ""), "", "is not valid" },
        { WEB("*.*.test", ""), "", "is not valid" },
        { WEB("a*.test", ""), "", "is not valid" },
        { WEB("tcp_22", ""), "", "is not valid" },
        { WEB("*.nomad.invalid", ""), "", "are reserved" },
        { WEB("a1.nomad.invalid", ""), "", "are reserved" },
        { WEB("*.test", ",\"TLS\":\"acme\""), "", "no certificate is issued" },
        { WEB("*.localhost", ",\"TLS\":\"cluster\""), "", "no certificate is issued" },
        { WEB("a.test", OWN("")), "", "needs certificate" },
        { WEB("a.test", OWN("../db")), "", "needs certificate" },
        { WEB("a.test", ",\"Certificate\":\"a\""), "", "is used only with" },
        { WEB("a.test", ",\"TCPPort\":22"), "", "remove the other fields" },
        { TCP(65536), "", "between 1 and 65535" },
        { WEB("a.test.", ""), "", "is not valid" },
        { WEB("a.test:80", ""), "", "is not valid" },
        { WEB("${NOMAD_META_host}", ""), "", "is not valid" },
        { WEB("10.0.0.1", ",\"TLS\":\"acme\""), "", "tls needs a name" },
        { WEB("a.localhost", ",\"TLS\":\"acme\""), "", "no ACME server can reach" },
        { SERVICE("web", "http", ALLOC RULE("a.test", "")), "", "remove address_mode" },
        { WEB("a.test", ",\"TLS\":\"yes\""), "", "tls is \"yes\"" },
        { WEB("a.test", ",\"TLS\":\"cluster\""), "", "which tls = \"cluster\" requires" },
        { PATH("api"), "", "the path \"api\" is not valid" },
        { PATH("/api/"), "", "is not valid" },
        { PATH("/a/../b"), "", "is not valid" },
        { PATH("/{{env}}"), "", "is not valid" },
        { PATH("/a`"), "", "is not valid" },
        { SERVICE("web", "http", ",\"Ingress\":[{}]"), "", "hosts is missing" },
        { SERVICE("web", "4646", RULE("a.test", "")), "", "a port of its group" },
        { SERVICE("web", "http", ",\"Address\":\"169.254.169.254\"" RULE("a.test", "")),
          "", "a port of its group" },
        { "{\"Name\":\"web\",\"PortLabel\":\"http\"" RULE("a.test", "") "}", "",
          "write provider = \"nomad\"" },
        { "", ",\"Services\":[" WEB("a.test", "") "]", "move the service to the group" },
        { PORTS, PLUGIN(""), "must not run as root" },
        { PORTS, PLUGIN("root"), "must not run as root" },
        { PORTS, PLUGIN("00:5"), "must not run as root" },
        { PORTS, ",\"IngressPlugin\":{\"Type\":\"x}\"}", "the type \"x}\" is not valid" },
        { SERVICE("a", "http", ""), PLUGIN("proxy"), "the labels http and https" },
    };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(cases); i++)
        call_fails_with(world, RPC_job_register,
                        request_new(world, cases[i][0], cases[i][1]), cases[i][2]);
}

static void static_port_needs_the_address_of_the_allocation(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = request_new(world, WEB("a.test", ""), "");
    struct nm_task_group *tg = req->job->task_groups.v[0];
    struct nm_network_resource *network = tg->networks.v[0];

    network->reserved_ports = network->dynamic_ports;
    network->reserved_ports.n = 1;
    network->dynamic_ports = (nm_list){ 0 };
    NM_AT(nm_port, network->reserved_ports, 0)->value = 9999;
    call_fails_with(world, RPC_job_register, req, "the port is static");
    network->mode = "bridge";
    call_fails_with(world, RPC_job_register, req, "the port is static");
    NM_AT(nm_service, tg->services, 0)->address_mode = "alloc";
    call_fails_with(world, RPC_job_register, req, "remove address_mode");
    network->mode = "cni/routed";
    world_call(world, RPC_job_register, req);
}

static void job_gets_a_shutdown_delay_and_a_warning(void **state)
{
    struct world *world = *state;
    const struct nm_job_register_response *response =
        CALL(world, nm_job_register_response, RPC_job_register,
             request_new(world, PATH("/.a/b"), ""));
    const struct nm_job *job = store_job(world->server->store, "default", "j");

    assert_non_null(strstr(response->warnings, "an update stops all its instances"));
    assert_int_equal(NM_AT(nm_task_group, job->task_groups, 0)->shutdown_delay.ns,
                     5 * NM_SECOND);
}

/* ---- owners ------------------------------------------------------------------------ */
static void most_specific_pattern_owns_a_host(void **state)
{
    static const char *const names[] = { "default", "wide", "narrow", "exact" };
    static const char *const cases[][2] = {
        { "test", "default" },      { "atest", "default" },   { "a.test", "wide" },
        { "xa.test", "wide" },      { "y.a.test", "narrow" }, { "x.a.test", "exact" },
        { "y.x.a.test", "narrow" },
    };
    struct world *world = *state;

    namespace_assign(world, "exact", "x.a.test", "");
    namespace_assign(world, "wide", "*.test", "");
    namespace_assign(world, "narrow", "*.a.test", "");
    for (size_t i = 0; i < NM_COUNT(cases); i++)
        for (size_t k = 0; k < NM_COUNT(names); k++)
            assert_int_equal(ingress_check_host(world->server, names[k], cases[i][0],
                                                NM_INGRESS_TLS_NONE, NM_UNREAD) == 0,
                             nm_streq(names[k], cases[i][1]));
}

static void namespaces_cannot_share_dns_names(void **state)
{
    struct world *world = *state;

    namespace_assign(world, "Shop", "a.test", "");
    namespace_assign(world, "Shop", "b.test", "");
    call_fails_with(world, RPC_namespace_upsert,
                    assignment_new(world, "shop", "c.test", ""), "only in case");
}

static void concurrent_namespaces_share_nothing(void **state)
{
    struct world *world = *state;

    rpc_local(world->rpc, RPC_namespace_upsert,
              assignment_new(world, "Shop", "a.test", ""), ignore_answer, NULL);
    call_fails_with(world, RPC_namespace_upsert,
                    assignment_new(world, "shop", "b.test", ""), "only in case");
    rpc_local(world->rpc, RPC_namespace_upsert,
              assignment_new(world, "bank", "c.test", ""), ignore_answer, NULL);
    call_fails_with(world, RPC_namespace_upsert,
                    assignment_new(world, "post", "c.test", ""), "is assigned to");
}

static void namespaces_of_one_request_share_nothing(void **state)
{
    static const char *const cases[][3] = {
        { "Shop", "b.test", "share the DNS name \"shop\"" },
        { "bank", "a.test", "share the host \"a.test\"" },
        { "bank", "b.test", "share the TCP port 5432" },
    };
    static int64_t port = 5432;
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_namespace_upsert_request *request =
            assignment_new(world, "shop", "a.test", "");
        struct nm_arena *arena = nm_arena_of(request);
        struct nm_namespace *first = request->namespaces.v[0], *second;

        first->ingress_configuration->tcp_ports = (nm_ints){ .n = 1, .v = &port };
        second = NM_COPY(arena, nm_namespace, first);
        second->name = cases[i][0];
        second->ingress_configuration->hosts.v[0] = cases[i][1];
        nm_list_push(arena, &request->namespaces, second);
        call_fails_with(world, RPC_namespace_upsert, request, cases[i][2]);
    }
}

static void proxy_namespace_must_exist(void **state)
{
    struct world *world = *state;
    struct nm_namespace_delete_request *deletion =
        REQ(world, nm_namespace_delete_request);

    call_fails_with(world, RPC_namespace_upsert,
                    assignment_new(world, "team", "a.test", "edge"),
                    "the proxy_namespace \"edge\" does not exist");
    namespace_assign(world, "edge", "b.test", "edge");
    namespace_assign(world, "team", "a.test", "edge");
    nm_strings_push(nm_arena_of(deletion), &deletion->namespaces, "edge");
    call_fails_with(world, RPC_namespace_delete, deletion, "proxy_namespace of \"team\"");
    namespace_assign(world, "team", "a.test", "team");
    world_call(world, RPC_namespace_delete, deletion);
}

/* ---- proxies and routes ------------------------------------------------------------ */
static void toy_enable_ingress(struct world *world, const struct toy *toy)
{
    struct nm_node_register_request *again = REQ(world, nm_node_register_request);
    static const char networks[] =
        "{\"Networks\":[{\"Mode\":\"host\",\"IP\":\"10.0.0.1\"}],"
        "\"NodeNetworks\":[{\"Mode\":\"host\",\"Addresses\":[{\"Alias\":\"default\","
        "\"Family\":\"ipv4\",\"Address\":\"10.0.0.1\"}]}]}";
    struct nm_arena *arena = nm_arena_of(again);

    again->node = NM_COPY(arena, nm_node, store_node(world->server->store, toy->id));
    again->opt.auth_token = toy->secret;
    nm_map_set(arena, &again->node->attributes, NM_INGRESS_ATTRIBUTE, "1");
    assert_int_equal(nm_json_decode(&nm_node_resources_schema,
                                    again->node->node_resources, networks,
                                    strlen(networks), NM_JSON_FULL, arena, NM_UNREAD),
                     0);
    world_call(world, RPC_node_register, again);
}

/* Runs a proxy on the first toy, and returns the request for its routes. */
static struct nm_ingress_view_request *world_run_proxy(struct world *world)
{
    struct nm_ingress_view_request *req = REQ(world, nm_ingress_view_request);
    struct nm_job_register_request *job = request_new(world, PORTS, PLUGIN("proxy"));
    const struct toy *toy = toy_new(world);
    const struct nm_alloc *alloc;
    struct store_iter it;

    toy_enable_ingress(world, toy);
    toy_new(world);
    world_call(world, RPC_job_register, job);
    world_advance(world, 2 * NM_SECOND);
    it = store_allocs_by_node(world->server->store, toy->id);
    alloc = store_next(&it);
    assert_non_null(alloc);
    req->alloc_id = nm_arena_str(nm_arena_of(req), alloc->id);
    req->task = "t";
    req->opt.auth_token = toy->secret;
    return req;
}

/* Returns the request of a node for an instance. Its address is also its ID. */
static struct nm_service_registration_upsert_request *
instance_new(struct world *world, const struct nm_ingress_view_request *on,
             const char *host, const char *address, const char *health, bool canary)
{
    struct nm_service_registration_upsert_request *req =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_service_registration *registration = NM_NEW(arena, nm_service_registration);
    struct nm_ingress *rule = NM_NEW(arena, nm_ingress);

    registration->id = registration->address = address;
    registration->port = 80;
    registration->service_name = "web";
    registration->namespace = "default";
    registration->job_id = "j";
    registration->node_id = world->toy[0].id;
    registration->alloc_id = on->alloc_id;
    registration->ingress_role = NM_INGRESS_BACKEND;
    registration->ingress = NM_NEW(arena, nm_ingress_instance);
    registration->ingress->health = health;
    registration->ingress->canary = canary;
    nm_strings_push(arena, &rule->hosts, host);
    nm_list_push(arena, &registration->ingress->rules, rule);
    nm_list_push(arena, &req->services, registration);
    req->opt.auth_token = on->opt.auth_token;
    return req;
}

static void instance_register(struct world *world,
                              const struct nm_ingress_view_request *on, const char *host,
                              const char *address, const char *health, bool canary)
{
    world_call(world, RPC_service_upsert,
               instance_new(world, on, host, address, health, canary));
}

/* Registers one passing instance of each service of a job. Their addresses are
 * 10.0.`subnet`.1 and the following ones. */
static void instances_register(struct world *world,
                               const struct nm_ingress_view_request *on,
                               const struct nm_job *job, unsigned subnet, bool canary)
{
    const nm_list *services = &NM_AT(nm_task_group, job->task_groups, 0)->services;
    const struct nm_alloc *alloc;
    struct store_iter it;
    const char *alloc_id;

    world_advance(world, NM_SECOND);
    it = store_allocs_by_node(world->server->store, world->toy[0].id);
    do {
        alloc = store_next(&it);
        assert_non_null(alloc);
    } while (!nm_streq(alloc->job_id, job->id));
    alloc_id = nm_arena_str(nm_arena_of(on), alloc->id);
    for (uint32_t i = 0; i < services->n; i++) {
        struct nm_service_registration_upsert_request *req =
            instance_new(world, on, "", "", "passing", canary);
        struct nm_service_registration *registration = req->services.v[0];

        registration->id = registration->address =
            nm_arena_printf(nm_arena_of(req), "10.0.%u.%u", subnet, i + 1);
        registration->namespace = nm_empty(job->namespace) ? "default" : job->namespace;
        registration->job_id = job->id;
        registration->alloc_id = alloc_id;
        registration->service_name = NM_AT(nm_service, *services, i)->name;
        registration->ingress->rules = NM_AT(nm_service, *services, i)->ingress;
        world_call(world, RPC_service_upsert, req);
    }
}

static struct nm_job_register_request *
request_new_named(struct world *world, const char *id, const char *services)
{
    struct nm_job_register_request *req = request_new(world, services, "");

    req->job->id = req->job->name = id;
    return req;
}

static nm_list routes_list(struct world *world)
{
    return CALL(world, nm_ingress_routes_response, RPC_ingress_list,
                REQ(world, nm_ingress_list_request))
        ->routes;
}

static void assert_list(struct world *world, const char *expected)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    nm_list routes = routes_list(world);

    for (uint32_t i = 0; i < routes.n; i++) {
        const struct nm_ingress_route *route = routes.v[i];

        nm_buf_printf(&text, "%s %s %s%s %u;", route->url, route->job_id,
                      route->strip_path ? "strip " : "", route->status,
                      route->endpoints.n);
    }
    assert_string_equal(nm_buf_cstr(&text), expected);
}

static void assert_view(struct world *world, const struct nm_ingress_view_request *req,
                        const char *expected)
{
    const struct nm_ingress_routes_response *response =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, req);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (uint32_t i = 0; i < response->routes.n; i++) {
        const struct nm_ingress_route *route = response->routes.v[i];

        nm_buf_printf(&text, "%s:", route->host);
        for (uint32_t k = 0; k < route->endpoints.n; k++)
            nm_buf_printf(&text, " %s",
                          NM_AT(nm_mesh_endpoint, route->endpoints, k)->address);
    }
    assert_string_equal(nm_buf_cstr(&text), expected);
}

static void best_instances_get_the_requests(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *req = world_run_proxy(world);

    instance_register(world, req, "a.test", "10.0.0.1", "failing", false);
    instance_register(world, req, "a.test", "host.example.com", "passing", false);
    instance_register(world, req, "b`", "10.0.0.9", "passing", false);
    assert_view(world, req, "a.test:");
    instance_register(world, req, "a.test", "10.0.0.2", "pending", false);
    assert_view(world, req, "a.test: 10.0.0.2");
    instance_register(world, req, "a.test", "10.0.0.3", "passing", true);
    assert_view(world, req, "a.test: 10.0.0.3");
    instance_register(world, req, "a.test", "10.0.0.4", "passing", false);
    instance_register(world, req, "a.test", "10.0.0.1", "passing", false);
    assert_view(world, req, "a.test: 10.0.0.1 10.0.0.4");
    world_restart_server(world, 0, 0);
    world_advance(world, 10 * NM_SECOND);
    assert_view(world, req, "a.test: 10.0.0.1 10.0.0.4");
}

/* Reports the task and the instance of the job "old" as a client does. */
static void old_job_report(struct world *world, const struct nm_ingress_view_request *on)
{
    struct store_iter allocs =
        store_allocs_by_job(world->server->store, "default", "old");
    const struct nm_alloc *stored = store_next(&allocs);
    struct nm_alloc_update_request *report = REQ(world, nm_alloc_update_request);
    struct nm_service_registration_upsert_request *upsert =
        instance_new(world, on, "a.test", "10.0.0.1", "passing", false);
    struct nm_service_registration *instance = upsert->services.v[0];
    struct nm_arena *arena = nm_arena_of(report);
    struct nm_task_state *task = NM_NEW(arena, nm_task_state);
    struct nm_alloc *alloc = NM_NEW(arena, nm_alloc);

    instance->alloc_id = alloc->id = nm_arena_str(arena, stored->id);
    instance->id = nm_arena_printf(arena, "_nomad-task-%s-group-g-web-http", alloc->id);
    instance->job_id = "old";
    alloc->client_status = task->state = "running";
    nm_dict_put(arena, &alloc->task_states, "t", task);
    nm_list_push(arena, &report->alloc, alloc);
    report->opt.auth_token = on->opt.auth_token;
    world_call(world, RPC_node_update_alloc, report);
    world_call(world, RPC_service_upsert, upsert);
}

static void stored_job_gets_no_route_to_a_bridge_address(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *view = world_run_proxy(world);
    struct nm_job_register_request *req =
        request_new_named(world, "old", WEB("a.test", ""));
    const struct nm_alloc *alloc;
    struct store_iter it;

    world_call(world, RPC_job_register, req);
    instances_register(world, view, req->job, 0, false);
    assert_view(world, view, "a.test: 10.0.0.1");
    /* No request can store such a job any more. */
    it = store_allocs_by_node(world->server->store, world->toy[0].id);
    while ((alloc = store_next(&it)) != NULL) {
        const struct nm_task_group *group = alloc->job->task_groups.v[0];

        NM_AT(nm_network_resource, group->networks, 0)->mode = "bridge";
        NM_AT(nm_service, group->services, 0)->address_mode = "alloc";
    }
    instances_register(world, view, req->job, 1, false);
    assert_view(world, view, "a.test:");
    old_job_report(world, view);
    world_advance(world, 7 * NM_SECOND);
    assert_non_null(
        strstr(store_job_health(world->server->store, "default", "old")->reason,
               "an address that is no longer allowed"));
}

static void rules_of_canaries_wait_for_the_promotion(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_service_registration_delete_by_id_request *stop =
        REQ(world, nm_service_registration_delete_by_id_request);
    const struct nm_job *next =
        request_new(world,
                    WEB("a.test", ",\"TLS\":\"acme\",\"Paths\":[\"/api\",\"/new\"],"
                                  "\"StripPath\":true") "," SERVICE("added", "http",
                                                                    RULE("b.test", "")),
                    "")
            ->job;

    instances_register(world, proxy, request_new(world, PATH("/api"), "")->job, 2, false);
    instances_register(world, proxy, next, 1, true);
    assert_list(world, "http://a.test/api j no proxy 1;");
    assert_view(world, proxy, "a.test: 10.0.2.1");
    /* The old instance can stop before the node of the canary reports the promotion. */
    stop->id = "10.0.2.1";
    stop->opt.namespace = "default";
    stop->opt.auth_token = proxy->opt.auth_token;
    world_call(world, RPC_service_delete_by_id, stop);
    assert_list(world,
                "https://a.test/api j strip no proxy 1;"
                "https://a.test/new j strip no proxy 1;http://b.test/ j no proxy 1;");
}

static void jobs_that_disagree_get_warnings(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request
        *older = request_new_named(world, "older", WEB("a.test", STRIP)),
        *equal = request_new_named(world, "equal", WEB("a.test", STRIP)),
        *newer = request_new_named(
            world, "newer", WEB("a.test", ",\"Paths\":[\"/api\"],\"TLS\":\"acme\""));
    const char *warnings;

    world_call(world, RPC_job_register, older);
    instances_register(world, proxy, older->job, 1, false);
    warnings = CALL(world, nm_job_register_response, RPC_job_register, equal)->warnings;
    assert_null(strstr(warnings, "Write the same value"));
    warnings = CALL(world, nm_job_register_response, RPC_job_register, newer)->warnings;
    assert_non_null(
        strstr(warnings, "\"acme\" in this job, and \"none\" in job \"older\""));
    assert_non_null(strstr(warnings, "a.test/api has another strip_path"));
    instances_register(world, proxy, newer->job, 2, false);
    assert_list(world, "https://a.test/api equal strip no proxy 0;"
                       "https://a.test/api newer strip conflict 0;"
                       "https://a.test/api older strip no proxy 1;");
}

/* Returns a job with 64 routes in each of its services, for the host ID.test. */
static struct nm_job_register_request *
request_new_large(struct world *world, const char *id, unsigned services)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (unsigned i = 0; i < services; i++) {
        nm_buf_printf(&text, "%s" SERVICE("s%u", "http", RULE("%s.test", ",\"Paths\":[")),
                      i ? "," : "", i, id);
        text.n -= strlen("}]}");
        for (unsigned k = 0; k < NM_INGRESS_ROUTES_MAX; k++)
            nm_buf_printf(&text, "%s\"/%u/%u\"", k ? "," : "", i, k);
        nm_buf_puts(&text, "]}]}");
    }
    return request_new_named(world, id, nm_buf_cstr(&text));
}

static void namespace_has_a_bounded_number_of_routes(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *older = request_new_large(world, "z", 15),
                                   *newer = request_new_large(world, "a", 1),
                                   *other = request_new_large(world, "team", 1);
    unsigned over = 0;
    nm_list routes;

    /* Both jobs are admitted, because neither is stored yet. */
    rpc_local(world->rpc, RPC_job_register, older, ignore_answer, NULL);
    world_call(world, RPC_job_register, newer);
    call_fails_with(world, RPC_job_register, request_new_large(world, "b", 1),
                    "would have 1088 routes");
    instances_register(world, proxy, older->job, 1, false);
    instances_register(world, proxy, newer->job, 2, false);
    routes = routes_list(world);
    for (uint32_t i = 0; i < routes.n; i++) {
        const struct nm_ingress_route *route = routes.v[i];

        if (nm_streq(route->status, "over limit")) {
            assert_string_equal(route->job_id, "a");
            over++;
        }
    }
    assert_int_equal(over, 24);
    call_fails_with(world, RPC_job_register, request_new_large(world, "b", 1),
                    "would have 1088 routes, and the limit is 1000");
    world_call(world, RPC_job_register, newer);

    namespace_assign(world, "team", "team.test", "default");
    other->job->namespace = other->opt.namespace = "team";
    world_call(world, RPC_job_register, other);
    instances_register(world, proxy, other->job, 3, false);
    assert_int_equal(
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->routes.n,
        1000 + 64);
}

static void namespace_has_a_bounded_number_of_instances(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *job = request_new_large(world, "z", 1);
    const struct nm_task_group *tg = job->job->task_groups.v[0];
    nm_list routes;

    /* 64 routes with 500 instances each are exactly the limit. */
    for (unsigned i = 0; i <= 500; i++) {
        struct nm_service_registration_upsert_request *req =
            instance_new(world, proxy, "", "", "passing", false);
        struct nm_service_registration *registration = req->services.v[0];

        if (i == 500) {
            routes = routes_list(world);
            assert_string_equal(NM_AT(nm_ingress_route, routes, 63)->status, "no proxy");
        }
        registration->id = registration->address =
            nm_arena_printf(nm_arena_of(req), "10.0.%u.%u", i / 250, i % 250);
        registration->ingress->rules = NM_AT(nm_service, tg->services, 0)->ingress;
        world_call(world, RPC_service_upsert, req);
    }
    routes = routes_list(world);
    assert_int_equal(NM_AT(nm_ingress_route, routes, 62)->endpoints.n, 501);
    assert_string_equal(NM_AT(nm_ingress_route, routes, 63)->status, "over limit");
}

static void proxy_register_port(struct world *world,
                                const struct nm_ingress_view_request *on,
                                const char *health)
{
    struct nm_service_registration_upsert_request *req =
        instance_new(world, on, "", "10.0.0.100", health, false);
    struct nm_service_registration *registration = req->services.v[0];

    registration->ingress_role = registration->service_name = "http";
    registration->ingress->rules.n = 0;
    registration->ingress->public_port = 80;
    world_call(world, RPC_service_upsert, req);
}

static void outdated_proxy_changes_the_status(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);

    instance_register(world, proxy, "a.test", "10.0.0.1", "passing", false);
    instance_register(world, proxy, "b.test", "10.0.0.2", "passing", false);
    proxy_register_port(world, proxy, NM_INGRESS_OUTDATED);
    assert_list(world,
                "http://a.test/ j proxy outdated 1;http://b.test/ j proxy outdated 1;");
    proxy_register_port(world, proxy, "passing");
    assert_list(world, "http://a.test/ j ready 1;http://b.test/ j ready 1;");
}

/* Registers the port "https" of a proxy. `uncertified` is a host, or NULL. */
static void proxy_register_https(struct world *world,
                                 const struct nm_ingress_view_request *on,
                                 const char *address, const char *health,
                                 const char *uncertified)
{
    struct nm_service_registration_upsert_request *req =
        instance_new(world, on, nm_s(uncertified), address, health, false);
    struct nm_service_registration *registration = req->services.v[0];

    registration->ingress_role = registration->service_name = "https";
    registration->ingress->rules.n = uncertified != NULL;
    registration->ingress->public_port = 443;
    world_call(world, RPC_service_upsert, req);
}

static void route_lacks_a_certificate_if_all_proxies_do(void **state)
{
    static const char *const hosts[][2] = { { "a.test", "10.0.0.1" },
                                            { "b.test", "10.0.0.2" } };
    static const char ready[] = "https://a.test/ j ready 1;https://b.test/ j ready 1;",
                      faulty[] =
                          "https://a.test/ j ready 1;https://b.test/ j no certificate 1;";
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);

    for (size_t i = 0; i < NM_COUNT(hosts); i++) {
        struct nm_service_registration_upsert_request *req =
            instance_new(world, proxy, hosts[i][0], hosts[i][1], "passing", false);
        struct nm_service_registration *registration = req->services.v[0];

        NM_AT(nm_ingress, registration->ingress->rules, 0)->tls = "acme";
        world_call(world, RPC_service_upsert, req);
    }
    proxy_register_https(world, proxy, "10.0.0.100", "passing", "b.test");
    assert_list(world, faulty);
    proxy_register_https(world, proxy, "10.0.0.101", "passing", NULL);
    assert_list(world, ready);
    proxy_register_https(world, proxy, "10.0.0.101", "failing", NULL);
    assert_list(world, faulty);
    proxy_register_https(world, proxy, "10.0.0.100", "passing", "c.test");
    assert_list(world, ready);
}

static void route_without_acme_can_lack_a_certificate(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_service_registration_upsert_request *req =
        instance_new(world, proxy, "a.localhost", "10.0.0.1", "passing", false);
    struct nm_service_registration *registration = req->services.v[0];

    NM_AT(nm_ingress, registration->ingress->rules, 0)->tls = "cluster";
    world_call(world, RPC_service_upsert, req);
    proxy_register_https(world, proxy, "10.0.0.100", "passing", "a.localhost");
    assert_list(world, "https://a.localhost/ j no certificate 1;");
    proxy_register_https(world, proxy, "10.0.0.101", "passing", NULL);
    assert_list(world, "https://a.localhost/ j no certificate 1;");
    proxy_register_https(world, proxy, "10.0.0.100", "failing", "a.localhost");
    assert_list(world, "https://a.localhost/ j ready 1;");
}

static void drain_waits_until_proxies_have_loaded_the_removal(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_ingress_drain_request *drain = REQ(world, nm_ingress_drain_request);
    struct nm_service_registration_delete_by_id_request *stop =
        REQ(world, nm_service_registration_delete_by_id_request);
    const struct nm_ingress_drain_response *response;

    drain->alloc_id = proxy->alloc_id;
    drain->opt.auth_token = stop->opt.auth_token = proxy->opt.auth_token;
    stop->id = "10.0.0.1";
    stop->opt.namespace = "default";
    assert_true(
        CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain)->drained);
    proxy_register_port(world, proxy, "passing");
    instance_register(world, proxy, "a.test", "10.0.0.1", "passing", false);
    proxy->loaded_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    world_call(world, RPC_ingress_view, proxy);
    assert_false(
        CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain)->drained);

    world_call(world, RPC_service_delete_by_id, stop);
    response = CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain);
    assert_false(response->drained);
    assert_int_equal(response->outdated_proxies, 1);
    assert_true(response->required_index > proxy->loaded_index);

    /* Later changes do not concern the instance. */
    drain->required_index = proxy->loaded_index = response->required_index;
    namespace_assign(world, "other", "b.test", "");
    world_call(world, RPC_ingress_view, proxy);
    assert_true(
        CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain)->drained);

    drain->opt.auth_token = world->toy[1].secret;
    call_fails_with(world, RPC_ingress_drain, drain, "Permission denied");
}

static void other_services_do_not_change_the_view(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    uint64_t index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;

    proxy_register_port(world, proxy, "passing");
    assert_int_equal(
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index,
        index);
    instance_register(world, proxy, "a.test", "10.0.0.1", "passing", false);
    assert_true(
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index >
        index);
    index = CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    proxy_register_port(world, proxy, "failing");
    assert_int_equal(
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index,
        index);
}

static void view_count_routes(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_ingress_routes_response *response = resp;

    if (!error)
        *(int *)arg = (int)response->routes.n;
}

static void end_of_a_trial_wakes_the_proxies(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_service_registration_upsert_request *old =
        instance_new(world, proxy, "", "10.0.0.1", "passing", false);
    struct nm_service_registration *instance = old->services.v[0];
    struct nm_service_registration_delete_by_id_request *stop =
        REQ(world, nm_service_registration_delete_by_id_request);
    int route_count = -1;

    instance->ingress_role = "";
    instance->ingress = NULL;
    world_call(world, RPC_service_upsert, old);
    instance_register(world, proxy, "a.test", "10.0.0.2", "passing", true);
    assert_view(world, proxy, "");
    proxy->opt.min_query_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    rpc_local(world->rpc, RPC_ingress_view, proxy, view_count_routes, &route_count);
    world_advance(world, NM_SECOND);
    assert_int_equal(route_count, -1);

    stop->id = instance->id;
    stop->opt.namespace = "default";
    stop->opt.auth_token = proxy->opt.auth_token;
    world_call(world, RPC_service_delete_by_id, stop);
    world_advance(world, NM_SECOND);
    assert_int_equal(route_count, 1);
}

static void instance_delete(struct world *world,
                            const struct nm_ingress_view_request *proxy, const char *id)
{
    struct nm_service_registration_delete_by_id_request *request =
        REQ(world, nm_service_registration_delete_by_id_request);

    request->id = id;
    request->opt.namespace = "default";
    request->opt.auth_token = proxy->opt.auth_token;
    world_call(world, RPC_service_delete_by_id, request);
}

/* Registers the job, and returns the number of routes that a waiting proxy receives. */
static int job_register_and_count_routes(struct world *world,
                                         struct nm_ingress_view_request *proxy,
                                         const struct nm_job_register_request *request)
{
    int route_count = -1;

    proxy->opt.min_query_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    rpc_local(world->rpc, RPC_ingress_view, proxy, view_count_routes, &route_count);
    world_advance(world, NM_SECOND);
    world_call(world, RPC_job_register, request);
    world_advance(world, NM_SECOND);
    proxy->opt.min_query_index = 0;
    return route_count;
}

static void live_job_keeps_routes_without_instances(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *login = request_new_named(
        world, "login", PATH("/admin") "," SERVICE("b", "https", RULE("b.test", "")));

    assert_int_equal(job_register_and_count_routes(world, proxy, login), 2);
    instances_register(world, proxy, login->job, 1, false);
    assert_view(world, proxy, "a.test: 10.0.1.1b.test: 10.0.1.2");
    instance_delete(world, proxy, "10.0.1.1");
    assert_view(world, proxy, "a.test:b.test: 10.0.1.2");
    instance_delete(world, proxy, "10.0.1.2");
    assert_view(world, proxy, "a.test:b.test:");
    world_restart_server(world, 0, 0);
    world_advance(world, 10 * NM_SECOND);
    assert_view(world, proxy, "a.test:b.test:");
    login->job->stop = true;
    assert_int_equal(job_register_and_count_routes(world, proxy, login), 0);
}

static void new_route_waits_for_its_rollout(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *old =
                                       request_new_named(world, "app", WEB("a.test", "")),
                                   *next = request_new_named(
                                       world, "app",
                                       WEB("a.test", "") "," SERVICE("b", "http",
                                                                     RULE("b.test", "")));
    struct nm_task_group *group = next->job->task_groups.v[0];

    world_call(world, RPC_job_register, old);
    instances_register(world, proxy, old->job, 1, false);
    NM_AT(nm_task, group->tasks, 0)->user = "other"; /* needs a new allocation */
    assert_non_null(group->update);
    group->update->canary = 1;
    world_call(world, RPC_job_register, next);
    world_advance(world, NM_SECOND);
    assert_view(world, proxy, "a.test: 10.0.1.1");
    instance_delete(world, proxy, "10.0.1.1");
    assert_view(world, proxy, "a.test:b.test:");
}

static void job_with_count_0_disturbs_nothing(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *idle = request_new_named(world, "idle",
                                                             WEB("a.test", STRIP)),
                                   *newer =
                                       request_new_named(world, "newer", PATH("/api"));

    NM_AT(nm_task_group, idle->job->task_groups, 0)->count = 0;
    world_call(world, RPC_job_register, idle);
    world_call(world, RPC_job_register, newer);
    instances_register(world, proxy, newer->job, 1, false);
    assert_list(world, "http://a.test/api idle no proxy 0;"
                       "http://a.test/api newer no proxy 1;");
    world_advance(world, 10 * NM_SECOND);
    assert_null(
        strstr(nm_s(store_job_health(world->server->store, "default", "idle")->reason),
               "Route"));
}

/* Registers the job with one allocation of each group, on this toy. */
static void job_run_on(struct world *world, struct nm_job_register_request *request,
                       const struct toy *toy)
{
    struct nm_constraint *constraint = NM_NEW(nm_arena_of(request), nm_constraint);

    constraint->l_target = "${node.unique.id}";
    constraint->operand = "=";
    constraint->r_target = toy->id;
    nm_list_push(nm_arena_of(request), &request->job->constraints, constraint);
    world_call(world, RPC_job_register, request);
    world_advance(world, 2 * NM_SECOND);
}

/* Returns the request with which the allocation of the job "far" on the second toy
 * registers an instance. */
static struct nm_service_registration_upsert_request *
far_instance_new(struct world *world, const struct nm_ingress_view_request *far,
                 const char *address)
{
    struct nm_service_registration_upsert_request *request =
        instance_new(world, far, "a.test", address, "passing", false);
    struct nm_service_registration *instance = request->services.v[0];

    instance->id = "far";
    instance->job_id = "far";
    instance->node_id = world->toy[1].id;
    return request;
}

static void assert_far_health(struct world *world, const char *state, const char *reason)
{
    const struct nm_job_health *health;

    world_advance(world, 7 * NM_SECOND);
    health = store_job_health(world->server->store, "default", "far");
    assert_string_equal(health->state, state);
    assert_string_equal(health->reason, reason);
}

static void toy_set_status(struct world *world, const struct toy *toy, const char *status)
{
    struct nm_node_update_status_request *request =
        REQ(world, nm_node_update_status_request);

    request->node_id = toy->id;
    request->status = status;
    server_propose(world->server, FSM_node_update_status,
                   &nm_node_update_status_request_schema, request, NULL, NULL);
    world_advance(world, NM_SECOND);
}

static void endpoints_copy_addresses(const nm_list *endpoints, struct nm_buf *text)
{
    for (uint32_t i = 0; i < endpoints->n; i++)
        nm_buf_printf(text, "%s;", NM_AT(nm_mesh_endpoint, *endpoints, i)->address);
}

static void view_on_routes(const struct nm_error *error, void *resp, void *text)
{
    const struct nm_ingress_routes_response *response = resp;

    for (uint32_t i = 0; !error && i < response->routes.n; i++)
        endpoints_copy_addresses(&NM_AT(nm_ingress_route, response->routes, i)->endpoints,
                                 text);
}

static void view_on_upstreams(const struct nm_error *error, void *resp, void *text)
{
    const struct nm_mesh_view_response *response = resp;

    if (!error)
        endpoints_copy_addresses(
            &NM_AT(nm_mesh_upstream, response->upstreams, 0)->endpoints, text);
}

/* Adds the instance to the mesh, and registers it. */
static void instance_register_in_mesh(struct world *world,
                                      struct nm_service_registration_upsert_request *req)
{
    struct nm_service_registration *instance = req->services.v[0];

    instance->proxy = NM_NEW(nm_arena_of(req), nm_mesh_endpoint);
    instance->proxy->address = instance->address;
    instance->proxy->canary = instance->ingress->canary;
    server_propose(world->server, FSM_services_upsert,
                   &nm_service_registration_upsert_request_schema, req, NULL, NULL);
    world_advance(world, NM_SECOND);
}

static void disconnected_instance_is_the_last_choice(void **state)
{
    static const char *const steps[][2] = { { "disconnected", "10.0.0.3;10.0.0.3;" },
                                            { "ready", "10.0.0.2;10.0.0.2;" } };
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_mesh_view_request *mesh = REQ(world, nm_mesh_view_request);
    struct nm_mesh_upstream *upstream = NM_NEW(nm_arena_of(mesh), nm_mesh_upstream);
    const struct nm_mesh_view_response *response;

    upstream->namespace = "default";
    upstream->name = "web";
    nm_list_push(nm_arena_of(mesh), &mesh->upstreams, upstream);
    mesh->alloc_id = proxy->alloc_id;
    mesh->opt.auth_token = proxy->opt.auth_token;
    world->toy[1].up = false;
    instance_register_in_mesh(world, far_instance_new(world, proxy, "10.0.0.2"));
    instance_register_in_mesh(
        world, instance_new(world, proxy, "a.test", "10.0.0.3", "passing", true));
    for (size_t i = 0; i < NM_COUNT(steps); i++) {
        _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

        proxy->opt.min_query_index =
            CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
        mesh->opt.min_query_index =
            CALL(world, nm_mesh_view_response, RPC_mesh_view, mesh)->meta.index;
        rpc_local(world->rpc, RPC_ingress_view, proxy, view_on_routes, &text);
        rpc_local(world->rpc, RPC_mesh_view, mesh, view_on_upstreams, &text);
        world_advance(world, NM_SECOND);
        toy_set_status(world, &world->toy[1], steps[i][0]);
        assert_string_equal(nm_buf_cstr(&text), steps[i][1]);
        proxy->opt.min_query_index = mesh->opt.min_query_index = 0;
    }
    toy_set_status(world, &world->toy[1], "disconnected");
    instance_delete(world, proxy, "10.0.0.3");
    assert_view(world, proxy, "a.test: 10.0.0.2");
    response = CALL(world, nm_mesh_view_response, RPC_mesh_view, mesh);
    assert_int_equal(NM_AT(nm_mesh_upstream, response->upstreams, 0)->endpoints.n, 1);
}

static void list_on_routes(const struct nm_error *error, void *resp, void *text)
{
    const struct nm_ingress_routes_response *response = resp;

    if (!error)
        nm_buf_printf(text, "%s", NM_AT(nm_ingress_route, response->routes, 0)->status);
}

static void disconnected_proxy_wakes_lists_and_delays_no_drain(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_service_registration_upsert_request *far =
        far_instance_new(world, proxy, "10.0.0.100");
    struct nm_ingress_drain_request *drain = REQ(world, nm_ingress_drain_request);
    struct nm_ingress_list_request *list = REQ(world, nm_ingress_list_request);
    struct nm_service_registration *port = far->services.v[0];
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    port->ingress_role = port->service_name = "http";
    port->ingress->rules.n = 0;
    port->ingress->public_port = 80;
    port->ingress->health = NM_INGRESS_OUTDATED; /* The disconnection has precedence. */
    instance_register_in_mesh(world, far);
    instance_register(world, proxy, "a.test", "10.0.0.2", "passing", false);
    list->opt.min_query_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_list, list)->meta.index;
    rpc_local(world->rpc, RPC_ingress_list, list, list_on_routes, &text);
    world_advance(world, NM_SECOND);
    world->toy[1].up = false;
    toy_set_status(world, &world->toy[1], "disconnected");
    assert_string_equal(nm_buf_cstr(&text), "disconnected");

    instance_delete(world, proxy, "10.0.0.2");
    drain->alloc_id = proxy->alloc_id;
    drain->opt.auth_token = proxy->opt.auth_token;
    assert_true(
        CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain)->drained);
}

/* Returns the proxy that keeps the ports of an ended and collected instance, or "". */
static const char *ended_instance_find_proxy(struct world *world, const char *namespace,
                                             uint64_t create_index)
{
    struct nm_ingress_drain_request *drain = REQ(world, nm_ingress_drain_request);
    const struct nm_ingress_drain_response *response;

    drain->alloc_id = "00000000-0000-4000-8000-000000000001";
    drain->ended_namespace = namespace;
    drain->create_index = create_index;
    drain->opt.auth_token = world->toy[1].secret;
    response = CALL(world, nm_ingress_drain_response, RPC_ingress_drain, drain);
    assert_int_equal(response->drained, nm_empty(response->proxy_id));
    return nm_s(response->proxy_id);
}

static void ended_instance_waits_for_the_proxies_of_its_namespace(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_deregister_request *stop = REQ(world, nm_job_deregister_request);

    namespace_assign(world, "served", "a.test", "default");
    namespace_assign(world, "apart", "b.test", "");
    assert_string_equal(ended_instance_find_proxy(world, "served", 1), proxy->alloc_id);
    assert_string_equal(ended_instance_find_proxy(world, "deleted", 1), proxy->alloc_id);
    assert_string_equal(ended_instance_find_proxy(world, "apart", 1), "");
    proxy->loaded_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    world_call(world, RPC_ingress_view, proxy);
    assert_string_equal(ended_instance_find_proxy(world, "served", 1), "");

    /* A stopped proxy counts until its client reports its end. */
    namespace_assign(world, "apart", "c.test", "");
    world->toy[0].up = false;
    stop->job_id = "j";
    stop->opt.namespace = "default";
    world_call(world, RPC_job_deregister, stop);
    assert_string_equal(ended_instance_find_proxy(world, "served", 1), proxy->alloc_id);
    world->toy[0].up = true;
    world_advance(world, NM_SECOND);
    assert_string_equal(ended_instance_find_proxy(world, "served", 1), "");
}

static void lost_proxy_counts_until_its_node_is_purged(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_node_update_status_request *down =
        REQ(world, nm_node_update_status_request);
    struct nm_node_deregister_request *purge = REQ(world, nm_node_deregister_request);
    const struct nm_alloc *lost;

    namespace_assign(world, "other", "b.test", ""); /* changes the index of the routes */
    world->toy[0].up = false;
    down->node_id = purge->node_id = world->toy[0].id;
    down->opt.auth_token = world->toy[0].secret;
    down->status = "down";
    world_call(world, RPC_node_update_status, down);
    for (int i = 0; i < 12; i++) { /* longer than the age of collected allocations */
        toy_register(world, &world->toy[1]);
        world_advance(world, 10 * NM_MINUTE);
    }
    lost = store_alloc(world->server->store, proxy->alloc_id);
    assert_non_null(lost);
    assert_string_equal(lost->client_status, "lost");
    assert_string_equal(
        ended_instance_find_proxy(world, "default", lost->modify_index + 1), "");
    assert_string_equal(ended_instance_find_proxy(world, "default", 1), proxy->alloc_id);
    world_call(world, RPC_node_deregister, purge);
    assert_string_equal(ended_instance_find_proxy(world, "default", 1), "");
}

/* An in-place update replaces a working route by one that has no proxy. */
static void changed_route_is_read_before_the_job_is_healthy(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;
    const struct nm_ingress_view_request *near = world_run_proxy(world);
    struct nm_ingress_view_request *far = REQ(world, nm_ingress_view_request);
    struct nm_job_register_request *job = request_new_named(world, "far", "");
    struct nm_service_registration_upsert_request *request;
    const struct nm_service_registration *instance;
    const struct nm_job_health *health;
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    toy_enable_ingress(world, &world->toy[1]);
    job_run_on(world, job, &world->toy[1]);
    allocs = store_allocs_by_job(store, "default", "far");
    alloc = store_next(&allocs);
    far->alloc_id = nm_arena_str(nm_arena_of(far), alloc->id);
    far->opt.auth_token = world->toy[1].secret;
    proxy_register_port(world, near, "passing");
    world_call(world, RPC_service_upsert, far_instance_new(world, far, "10.0.0.2"));
    assert_far_health(world, "healthy", "");

    job = REQ(world, nm_job_register_request);
    job->job = NM_COPY(nm_arena_of(job), nm_job, store_job(store, "default", "far"));
    job->job->priority++;
    world_call(world, RPC_job_register, job);
    request = far_instance_new(world, far, "10.0.0.2");
    instance = request->services.v[0];
    NM_AT(nm_ingress, instance->ingress->rules, 0)->tls = "acme";
    world_call(world, RPC_service_upsert, request);
    for (int i = 0; i < 100; i++) {
        world_advance(world, 50 * NM_MILLISECOND);
        health = store_job_health(store, "default", "far");
        if (health->job_modify_index ==
            store_job(store, "default", "far")->job_modify_index)
            break;
    }
    assert_string_equal(health->reason, "Route https://a.test/ is not ready: no proxy");
}

static void local_address_is_used_only_on_its_node(void **state)
{
    static const char *const addresses[] = {
        "::1",         "0.0.0.0", "::",        "::ffff:127.0.0.1",
        "169.254.0.1", "fe80::1", "127.9.9.9", "10.0.0.1", /* both toys have it */
        "127.0.0.1"
    };
    struct world *world = *state;
    const struct nm_ingress_view_request *near = world_run_proxy(world);
    struct nm_ingress_view_request *far = REQ(world, nm_ingress_view_request);
    struct nm_job_register_request *job = request_new(world, PORTS, PLUGIN("proxy"));
    struct nm_service_registration_upsert_request *request;
    struct nm_service_registration *port;
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    toy_enable_ingress(world, &world->toy[1]);
    job->job->id = job->job->name = "far";
    job_run_on(world, job, &world->toy[1]);
    allocs = store_allocs_by_job(world->server->store, "default", "far");
    alloc = store_next(&allocs);
    far->alloc_id = nm_arena_str(nm_arena_of(far), alloc->id);
    far->task = "t";
    far->opt.auth_token = world->toy[1].secret;
    proxy_register_port(world, near, "passing");
    world_call(world, RPC_service_upsert, far_instance_new(world, far, "10.0.0.2"));
    assert_view(world, near, "a.test: 10.0.0.2");
    for (size_t i = 0; i < NM_COUNT(addresses); i++) {
        world_call(world, RPC_service_upsert, far_instance_new(world, far, addresses[i]));
        assert_view(world, near, "a.test:");
        assert_list(world, "http://a.test/ far unreachable 1;");
    }
    assert_view(world, far, "a.test: 127.0.0.1");
    assert_far_health(world, "down", "Route http://a.test/ is not ready: unreachable");

    request = far_instance_new(world, far, "10.0.0.2");
    port = request->services.v[0];
    port->id = port->ingress_role = port->service_name = "http";
    port->ingress->rules.n = 0;
    port->ingress->public_port = 80;
    world_call(world, RPC_service_upsert, request);
    assert_far_health(world, "degraded",
                      "Route http://a.test/ is not ready: partly unreachable");
    world_call(world, RPC_service_upsert, far_instance_new(world, far, "10.0.0.1"));
    assert_view(world, far, "a.test: 10.0.0.1");
    assert_list(world, "http://a.test/ far partly unreachable 1;");
    world_call(world, RPC_service_upsert, far_instance_new(world, far, "127.0.0.1"));
    proxy_register_port(world, near, "failing");
    assert_list(world, "http://a.test/ far ready 1;");
    world_call(world, RPC_service_upsert, far_instance_new(world, far, "10.0.0.1"));
    assert_list(world, "http://a.test/ far ready 1;");
}

static void old_instance_of_a_second_group_wakes_the_proxies(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *app =
        request_new_named(world, "app", WEB("b.test", ""));
    struct nm_service_registration_upsert_request *old =
        instance_new(world, proxy, "", "10.0.0.1", "passing", false);
    struct nm_service_registration_upsert_request *backend =
        instance_new(world, proxy, "a.test", "10.0.0.2", "passing", false);
    struct nm_task_group *second =
        request_new(world, WEB("a.test", ""), "")->job->task_groups.v[0];
    const struct nm_alloc *alloc;
    struct store_iter allocs;
    int route_count = -1;

    second->name = "routed";
    nm_list_push(nm_arena_of(app), &app->job->task_groups, second);
    job_run_on(world, app, &world->toy[0]);
    allocs = store_allocs_by_job(world->server->store, "default", "app");
    while ((alloc = store_next(&allocs)) != NULL) {
        struct nm_service_registration *instance =
            (nm_streq(alloc->task_group, "routed") ? backend : old)->services.v[0];

        instance->job_id = "app";
        instance->alloc_id = nm_arena_str(nm_arena_of(app), alloc->id);
    }
    NM_AT(nm_service_registration, old->services, 0)->ingress_role = "";
    NM_AT(nm_service_registration, old->services, 0)->ingress = NULL;
    world_call(world, RPC_service_upsert, old);
    world_call(world, RPC_service_upsert, backend);
    assert_view(world, proxy, "a.test: 10.0.0.2");
    proxy->opt.min_query_index =
        CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy)->meta.index;
    rpc_local(world->rpc, RPC_ingress_view, proxy, view_count_routes, &route_count);
    instance_delete(world, proxy, "10.0.0.1");
    world_advance(world, NM_SECOND);
    assert_int_equal(route_count, 2);
}

static void proxy_gets_only_its_own_routes(void **state)
{
    struct world *world = *state;
    struct nm_ingress_view_request *req = world_run_proxy(world);

    instance_register(world, req, "a.test", "10.0.0.1", "passing", false);
    namespace_assign(world, "other", "a.test", "default");
    assert_view(world, req, "");
    namespace_assign(world, "other", "b.test", "default");
    assert_view(world, req, "a.test: 10.0.0.1");
    namespace_assign(world, "default", "a.test", "other");
    assert_view(world, req, "");
    req->task = "other";
    call_fails_with(world, RPC_ingress_view, req, "no such proxy");
    req->task = "t";
    req->opt.auth_token = world->toy[1].secret;
    call_fails_with(world, RPC_ingress_view, req, "Permission denied");
}

static void proxy_gets_only_certificates_of_assigned_hosts(void **state)
{
    static const char *const refused[][2] = {
        { "bank.example", "is not assigned" },
        { "b.test", "do not serve" },
        { "api.service.other.ns.nomad", "domain of the services" },
        { "*.a.test", "is not valid" },
    };
    _cleanup_(nm_buf_done) struct nm_buf public_key = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf key = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf chain = { 0 };
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_certificate_request *req = REQ(world, nm_certificate_request);
    struct cert_info info;

    assert_int_equal(cert_make_key(&public_key, &key, NM_UNREAD), 0);
    req->alloc_id = proxy->alloc_id;
    req->task = "t";
    req->public_key = nm_buf_cstr(&public_key);
    req->opt.auth_token = proxy->opt.auth_token;
    namespace_assign(world, "served", "*.a.test", "default");
    namespace_assign(world, "other", "b.test", "");
    for (size_t i = 0; i < NM_COUNT(refused); i++) {
        req->host = refused[i][0];
        call_fails_with(world, RPC_authority_sign, req, refused[i][1]);
    }
    req->host = "www.a.test";
    nm_buf_puts(&chain,
                CALL(world, nm_certificate_response, RPC_authority_sign, req)->chain);
    assert_int_equal(cert_read(&chain, nm_arena_of(req), &info, NM_UNREAD), 0);
    assert_string_equal(info.dns, "www.a.test");
}

/* ---- wildcards, TCP ports, own certificates and plugins ---------------------------- */
/* Registers an instance with the rules of this service, as a node could. */
static void service_register(struct world *world,
                             const struct nm_ingress_view_request *proxy,
                             const char *service)
{
    instances_register(world, proxy, request_new(world, service, "")->job, 1, false);
}

static void wildcard_never_covers_a_foreign_host(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);

    service_register(world, proxy, WEB("*.a.test", ""));
    namespace_assign(world, "team", "*.x.a.test", "");
    assert_view(world, proxy, "*.a.test: 10.0.1.1");
    namespace_assign(world, "team", "*.test", "");
    assert_view(world, proxy, "");
    namespace_assign(world, "team", "x.a.test", "");
    assert_view(world, proxy, "");
    call_fails_with(world, RPC_job_register, request_new(world, WEB("*.a.test", ""), ""),
                    "includes a host of another namespace");
}

static void tcp_port_has_one_owner(void **state)
{
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_namespace_upsert_request *request = assignment_new(world, "team", "", "");
    struct nm_namespace *namespace = request->namespaces.v[0];
    int64_t port = 5432;

    service_register(world, proxy, TCP(5432));
    assert_view(world, proxy, ": 10.0.1.1");
    namespace->ingress_configuration->hosts.n = 0;
    namespace->ingress_configuration->tcp_ports = (nm_ints){ .n = 1, .v = &port };
    world_call(world, RPC_namespace_upsert, request);
    assert_view(world, proxy, "");
    assert_list(world, "tcp://:5432 j denied 0;");
    call_fails_with(world, RPC_job_register, request_new(world, TCP(5432), ""),
                    "the TCP port 5432 is not assigned");
    assert_true(ingress_check_host(world->server, "team", "tcp_22", 0, NM_UNREAD) < 0);
    namespace->name = "thief";
    call_fails_with(world, RPC_namespace_upsert, request, "remove it there first");
}

struct certificate_case {
    const char *status;
    unsigned delivered; /* number of certificates that the proxy gets */
    const char *namespace, *common_name, *dns;
    bool has_wrong_key;
};

/* Returns a self-signed certificate and a key in one PEM text. */
static const char *certificate_make(const struct certificate_case *row, time_t now,
                                    struct nm_arena *arena)
{
    EVP_PKEY *key = EVP_EC_gen("P-256"), *other = EVP_EC_gen("P-256");
    X509_EXTENSION *names =
        X509V3_EXT_conf_nid(NULL, NULL, NID_subject_alt_name,
                            nm_arena_printf(arena, "DNS:other.test,DNS:%s", row->dns));
    X509 *certificate = X509_new();
    BIO *output = BIO_new(BIO_s_mem());
    char *text;
    long length;

    X509_set_version(certificate, X509_VERSION_3);
    X509_NAME_add_entry_by_txt(X509_get_subject_name(certificate), "CN", MBSTRING_ASC,
                               (const uint8_t *)row->common_name, -1, -1, 0);
    ASN1_TIME_set(X509_getm_notBefore(certificate),
                  nm_streq(row->status, "certificate not yet valid") ? now + 600 : now);
    ASN1_TIME_set(X509_getm_notAfter(certificate),
                  now + (nm_streq(row->status, "certificate expired") ? -60 : 3600));
    X509_add_ext(certificate, names, -1);
    X509_set_pubkey(certificate, key);
    assert_true(X509_sign(certificate, key, EVP_sha256()));
    PEM_write_bio_X509(output, certificate);
    PEM_write_bio_PrivateKey(output, row->has_wrong_key ? other : key, NULL, NULL, 0,
                             NULL, NULL);
    length = BIO_get_mem_data(output, &text);
    text = nm_arena_strn(arena, text, (size_t)length);
    BIO_free(output);
    X509_free(certificate);
    X509_EXTENSION_free(names);
    EVP_PKEY_free(key);
    EVP_PKEY_free(other);
    return text;
}

static void certificate_store(struct world *world, const struct certificate_case *row)
{
    struct nm_variables_apply_request *request = REQ(world, nm_variables_apply_request);
    struct nm_arena *arena = nm_arena_of(request);
    const char *pem =
        certificate_make(row, env_now(server_env(world->server)) / NM_SECOND, arena);

    request->op = "set";
    request->var = NM_NEW(arena, nm_variable_decrypted);
    request->opt.namespace = request->var->namespace = row->namespace;
    request->var->path = "ingress-certificates/site";
    nm_map_set(arena, &request->var->items, "chain", pem);
    nm_map_set(arena, &request->var->items, "key", pem);
    world_call(world, RPC_variables_apply, request);
}

static void assert_certificates(struct world *world,
                                const struct nm_ingress_view_request *proxy,
                                const char *status, unsigned count)
{
    const struct nm_ingress_routes_response *answer =
        CALL(world, nm_ingress_routes_response, RPC_ingress_list,
             REQ(world, nm_ingress_list_request));

    assert_string_equal(NM_AT(nm_ingress_route, answer->routes, 0)->status, status);
    assert_int_equal(answer->certificates.n, 0);
    answer = CALL(world, nm_ingress_routes_response, RPC_ingress_view, proxy);
    assert_int_equal(answer->certificates.n, count);
}

static void own_certificate_has_only_own_names(void **state)
{
    static const struct certificate_case rows[] = {
        { "certificate missing", 0, "team", "a.test", "a.test", false },
        { "no proxy", 1, "default", "a.test", "a.test", false },
        { "certificate invalid", 0, "default", "a.test", "a.test", true },
        { "certificate invalid", 0, "default", "a.test", "a.test,IP:10.0.0.1", false },
        { "certificate denied", 0, "default", "a.test", "TEAM.test", false },
        { "certificate denied", 0, "default", "a.test", "*.test", false },
        { "certificate denied", 0, "default", "team.test", "a.test", false },
        { "certificate denied", 0, "default", "a b,team.test", "a.test", false },
        { "certificate mismatch", 1, "default", "b.test", "b.test", false },
        { "certificate not yet valid", 1, "default", "a.test", "a.test", false },
        { "certificate expired", 1, "default", "a.test", "a.test", false },
    };
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);

    namespace_assign(world, "team", "team.test", "default");
    service_register(world, proxy, WEB("a.test", OWN("site")));
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        certificate_store(world, &rows[i]);
        assert_certificates(world, proxy, rows[i].status, rows[i].delivered);
    }
    namespace_assign(world, "default", "a.test", "team"); /* another proxy serves it */
    assert_certificates(world, proxy, "certificate expired", 0);
    namespace_assign(world, "default", "a.test", "");
    namespace_assign(world, "team", "other.test", "default");
    assert_certificates(world, proxy, "certificate denied", 0);
}

static void job_with_count_0_does_not_choose_the_certificate(void **state)
{
    static const struct certificate_case row = { "no proxy", 1,        "default",
                                                 "a.test",   "a.test", false };
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);
    struct nm_job_register_request *blue =
        request_new_named(world, "blue", WEB("a.test", OWN("deleted")));

    NM_AT(nm_task_group, blue->job->task_groups, 0)->count = 0;
    world_call(world, RPC_job_register, blue);
    certificate_store(world, &row);
    assert_certificates(world, proxy, "certificate missing", 0);
    service_register(world, proxy, WEB("a.test", OWN("site")));
    assert_certificates(world, proxy, row.status, 1);
}

static void key_service_echo(void *arg, const char *provider_id, bool encrypt,
                             const void *data, size_t size, server_kms_done *done,
                             void *done_arg)
{
    (void)arg, (void)provider_id, (void)encrypt;
    done(NULL, data, size, done_arg);
}

static void root_key_rotate(struct world *world, struct server_kms service)
{
    *(struct server_kms *)&world->server->o.kms = service; /* saves a restart */
    world_call(world, RPC_keyring_rotate, REQ(world, nm_keyring_rotate_request));
}

/* A view without the certificate would remove it from the proxies. */
static void view_waits_for_an_older_root_key(void **state)
{
    static const struct certificate_case row = { "no proxy", 1,        "default",
                                                 "a.test",   "a.test", false };
    static const char *providers[] = { "transit" };
    struct world *world = *state;
    const struct nm_ingress_view_request *proxy = world_run_proxy(world);

    service_register(world, proxy, WEB("a.test", OWN("site")));
    root_key_rotate(world, (struct server_kms){ .active = { 1, providers },
                                                .call = key_service_echo });
    certificate_store(world, &row);
    root_key_rotate(world, (struct server_kms){ 0 });
    world_restart_server(world, 0, 0); /* without the service */
    world_advance(world, 5 * NM_SECOND);
    call_fails_with(world, RPC_ingress_view, proxy, "cannot decrypt the certificates");
    instance_register(world, proxy, "b.test", "10.0.0.2", "passing", false);
    proxy_register_port(world, proxy, "passing");
    assert_list(world, "https://a.test/ j certificate locked 1;"
                       "http://b.test/ j proxy outdated 1;");
    certificate_store(world, &row);
    assert_certificates(world, proxy, row.status, 1);
    assert_list(world, "https://a.test/ j no proxy 1;http://b.test/ j ready 1;");
}

static void node_set_attribute(struct world *world, const char *key, const char *value)
{
    struct nm_node_register_request *request = REQ(world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->node =
        NM_COPY(arena, nm_node, store_node(world->server->store, world->toy[0].id));
    request->opt.auth_token = world->toy[0].secret;
    nm_map_set(arena, &request->node->attributes, key, value);
    world_call(world, RPC_node_register, request);
}

static bool job_is_placed(struct world *world, const char *id, const char *services,
                          const char *task)
{
    struct nm_job_register_request *request = request_new(world, services, task);
    const struct nm_alloc *alloc;
    struct store_iter it;

    request->job->id = request->job->name = id;
    world_call(world, RPC_job_register, request);
    world_advance(world, 2 * NM_SECOND);
    it = store_allocs_by_node(world->server->store, world->toy[0].id);
    while ((alloc = store_next(&it)) != NULL)
        if (nm_streq(alloc->job_id, id))
            return true;
    return false;
}

static void jobs_need_nodes_with_their_plugin_and_version(void **state)
{
    static const char other[] = ",\"User\":\"u\",\"IngressPlugin\":{\"Type\":\"other\"}";
    struct world *world = *state;

    world_run_proxy(world); /* on a node of version 1 */
    assert_false(job_is_placed(world, "other", PORTS, other));
    assert_false(job_is_placed(world, "db", TCP(22), ""));
    node_set_attribute(world, "ingress.version", "2");
    node_set_attribute(world, "ingress.plugin.traefik", "false");
    node_set_attribute(world, "ingress.plugin.other", "true");
    assert_false(job_is_placed(world, "traefik", PORTS, PLUGIN("proxy")));
    assert_true(job_is_placed(world, "other", PORTS, other));
    assert_true(job_is_placed(world, "db", TCP(22), ""));
}

static struct nm_job_register_request *system_request_new(struct world *world,
                                                          const char *task)
{
    struct nm_job_register_request *request = request_new(world, PORTS, task);
    struct nm_task_group *group = request->job->task_groups.v[0];

    request->job->id = request->job->name = request->job->type = "system";
    group->reschedule_policy = NULL;
    group->migrate = NULL;
    return request;
}

static void node_set_pool(struct world *world, const char *pool, const char *status)
{
    struct nm_node_register_request *request = REQ(world, nm_node_register_request);

    request->node = NM_COPY(nm_arena_of(request), nm_node,
                            store_node(world->server->store, world->toy[0].id));
    request->opt.auth_token = world->toy[0].secret;
    request->node->node_pool = pool;
    request->node->status = status;
    world_call(world, RPC_node_register, request);
}

static void system_update_needs_a_node_with_its_plugin(void **state)
{
    struct nm_job_register_request *request;
    static const char other[] = ",\"User\":\"u\",\"IngressPlugin\":{\"Type\":\"other\"}";
    struct world *world = *state;

    world_run_proxy(world);
    node_set_attribute(world, "ingress.version", "2");
    world_call(world, RPC_job_register, system_request_new(world, PLUGIN("proxy")));
    call_fails_with(world, RPC_job_register, system_request_new(world, other),
                    "no node has the plugin");
    node_set_attribute(world, "ingress.version", "1");
    call_fails_with(world, RPC_job_register, system_request_new(world, other),
                    "no node has the plugin");
    node_set_attribute(world, "ingress.plugin.other", "true");
    request = system_request_new(world, other);
    request->job->datacenters = (nomad_strings){ 1, (const char *[]){ "elsewhere" } };
    call_fails_with(world, RPC_job_register, request, "no node has the plugin");
    node_set_pool(world, "other", "ready");
    call_fails_with(world, RPC_job_register, system_request_new(world, other),
                    "no node has the plugin");
    node_set_pool(world, "default", "down");
    call_fails_with(world, RPC_job_register, system_request_new(world, other),
                    "no node has the plugin");
    node_set_pool(world, "default", "ready");
    world_call(world, RPC_job_register, system_request_new(world, other));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(unsafe_jobs_are_refused),
        WORLD_TEST(static_port_needs_the_address_of_the_allocation),
        WORLD_TEST(job_gets_a_shutdown_delay_and_a_warning),
        WORLD_TEST(most_specific_pattern_owns_a_host),
        WORLD_TEST(namespaces_cannot_share_dns_names),
        WORLD_TEST(concurrent_namespaces_share_nothing),
        WORLD_TEST(namespaces_of_one_request_share_nothing),
        WORLD_TEST(proxy_namespace_must_exist),
        WORLD_TEST(best_instances_get_the_requests),
        WORLD_TEST(stored_job_gets_no_route_to_a_bridge_address),
        WORLD_TEST(rules_of_canaries_wait_for_the_promotion),
        WORLD_TEST(jobs_that_disagree_get_warnings),
        WORLD_TEST(namespace_has_a_bounded_number_of_routes),
        WORLD_TEST(namespace_has_a_bounded_number_of_instances),
        WORLD_TEST(outdated_proxy_changes_the_status),
        WORLD_TEST(route_lacks_a_certificate_if_all_proxies_do),
        WORLD_TEST(route_without_acme_can_lack_a_certificate),
        WORLD_TEST(drain_waits_until_proxies_have_loaded_the_removal),
        WORLD_TEST(other_services_do_not_change_the_view),
        WORLD_TEST(end_of_a_trial_wakes_the_proxies),
        WORLD_TEST(live_job_keeps_routes_without_instances),
        WORLD_TEST(new_route_waits_for_its_rollout),
        WORLD_TEST(job_with_count_0_disturbs_nothing),
        WORLD_TEST(disconnected_instance_is_the_last_choice),
        WORLD_TEST(disconnected_proxy_wakes_lists_and_delays_no_drain),
        WORLD_TEST(ended_instance_waits_for_the_proxies_of_its_namespace),
        WORLD_TEST(lost_proxy_counts_until_its_node_is_purged),
        WORLD_TEST(changed_route_is_read_before_the_job_is_healthy),
        WORLD_TEST(local_address_is_used_only_on_its_node),
        WORLD_TEST(old_instance_of_a_second_group_wakes_the_proxies),
        WORLD_TEST(proxy_gets_only_its_own_routes),
        WORLD_TEST(proxy_gets_only_certificates_of_assigned_hosts),
        WORLD_TEST(wildcard_never_covers_a_foreign_host),
        WORLD_TEST(tcp_port_has_one_owner),
        WORLD_TEST(own_certificate_has_only_own_names),
        WORLD_TEST(job_with_count_0_does_not_choose_the_certificate),
        WORLD_TEST(view_waits_for_an_older_root_key),
        WORLD_TEST(jobs_need_nodes_with_their_plugin_and_version),
        WORLD_TEST(system_update_needs_a_node_with_its_plugin),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

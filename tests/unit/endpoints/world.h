/* SPDX-License-Identifier: Apache-2.0 */
/* The test world of this folder: one complete server with its RPC methods in the
 * simulated environment, and toy clients that report the state of the allocations placed
 * on them. */
#ifndef TESTS_ENDPOINTS_WORLD_H
#define TESTS_ENDPOINTS_WORLD_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../../sim/simenv.c"

#include "base/logging/log.h"
#include "rpc/rpc.h"
#include "endpoints/endpoints.h"
#include "endpoints/node/declared_service.h"
#include "server/internal.h"
#include "jobspec/jobspec.h"

/* Replaces declared_service.c: the toy clients invent their services. The end-to-end test
 * test_node_registers_only_services_of_its_jobs covers the real function. */
bool alloc_declares_service(const struct nm_alloc *alloc,
                            const struct nm_service_registration *registration)
{
    (void)alloc;
    (void)registration;
    return true;
}

#define NODES_MAX 4
#define KEPT_MAX 4096

struct toy { /* a node and its simulated client */
    char id[NM_UUID_LEN + 1], secret[NM_UUID_LEN + 1];
    bool up;
};

struct world {
    struct sim *sim;
    struct sim_node *node;
    struct rpc_server *rpc;
    struct server *server;
    struct toy toy[NODES_MAX];
    size_t toys;
    enum { TOY_HEALTHY, TOY_UNHEALTHY, TOY_SILENT, TOY_FAILS } behavior;
    /* the only allocation whose health is reported; NULL: all */
    const char *only;
    /* requests and responses that are released at the end of the test */
    const void *kept[KEPT_MAX];
    size_t kept_n;
    /* the server's configuration for the admission of jobs */
    struct jobspec_admission admission;
    /* the response to the latest world_send() */
    bool answered;
    const void *resp;
    struct nm_error e;
};

static void *world_keep(struct world *w, const void *obj)
{
    assert(w->kept_n < KEPT_MAX);
    w->kept[w->kept_n++] = obj;
    return (void *)(uintptr_t)obj;
}
/* Creates a request that is released at the end of the test. */
#define REQ(w, T) ((struct T *)world_keep((w), NM_MAKE(T)))

static void on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct world *w = arg;

    w->answered = true;
    w->resp = error ? NULL : world_keep(w, nm_ref_(resp));
    memset(&w->e, 0, sizeof w->e);
    if (error)
        w->e = *error;
}

static void toys_report(struct world *w);

/* Advances the simulated time. The toy clients report their allocations every 200 ms. */
static inline void world_advance(struct world *w, int64_t ns)
{
    int64_t end = sim_time(w->sim) + ns, next;

    while (sim_time(w->sim) < end) {
        next = NM_MIN(sim_time(w->sim) + 200 * NM_MILLISECOND, end);
        while (sim_step(w->sim, next)) {
        }
        toys_report(w);
    }
}

static const void *world_await(struct world *w)
{
    int64_t end = sim_time(w->sim) + 600 * NM_SECOND;

    while (!w->answered && sim_step(w->sim, end)) {
    }
    assert_true(w->answered);
    return w->resp;
}

static void world_send(struct world *w, enum rpc_method_id id, const void *req)
{
    w->answered = false;
    w->resp = NULL;
    rpc_local(w->rpc, id, req, on_answer, w);
}

/* Calls the method and returns the response. An error fails the test. */
static const void *world_call(struct world *w, enum rpc_method_id id, const void *req)
{
    world_send(w, id, req);
    if (!world_await(w))
        fail_msg("%s: %s", rpc_method(id)->name, w->e.what);
    return w->resp;
}
#define CALL(w, T, id, req) ((const struct T *)world_call((w), (id), (req)))

static inline void call_fails(struct world *w, enum rpc_method_id id, const void *req,
                              int http, const char *text)
{
    world_send(w, id, req);
    assert_null(world_await(w));
    assert_string_equal(w->e.what, text);
    assert_int_equal(nm_error_http(&w->e), http);
}

/* ---- nodes ------------------------------------------------------------------------- */

static void toy_register(struct world *w, struct toy *toy)
{
    static const char res[] = "{\"Cpu\":{\"CpuShares\":4000,\"TotalCpuCores\":4},"
                              "\"Memory\":{\"MemoryMB\":4096},"
                              "\"Disk\":{\"DiskMB\":100000}}";
    struct nm_node_register_request *req = REQ(w, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_driver_info *info = NM_NEW(arena, nm_driver_info);
    struct nm_node *node = req->node = NM_NEW(arena, nm_node);
    struct nm_error error = { 0 };

    node->id = toy->id;
    node->secret_id = toy->secret;
    node->name = "toy";
    node->datacenter = "dc1";
    node->node_pool = "default";
    node->status = "ready";
    node->node_resources = NM_NEW(arena, nm_node_resources);
    assert_int_equal(nm_json_decode(&nm_node_resources_schema, node->node_resources, res,
                                    strlen(res), NM_JSON_FULL, arena, &error),
                     0);
    info->detected = info->healthy = true;
    nm_dict_put(arena, &node->drivers, "mock", info);
    nm_dict_put(arena, &node->drivers, "raw_exec", info);
    nm_map_set(arena, &node->attributes, "kernel.name", "linux");
    nm_map_set(arena, &node->attributes, "driver.mock", "1");
    nm_map_set(arena, &node->attributes, "driver.raw_exec", "1");
    nm_map_set(arena, &node->attributes, "nomad.version", "2.0.5");
    nm_map_set(arena, &node->attributes, "nomad.service_discovery", "true");
    nm_map_set(arena, &node->attributes, "vault.version", "1.18.3");
    CALL(w, nm_node_update_response, RPC_node_register, req);
    toy->up = true;
}

static inline struct toy *toy_new(struct world *w)
{
    struct toy *toy = &w->toy[w->toys++];

    env_uuid(&w->node->env, toy->id);
    env_uuid(&w->node->env, toy->secret);
    toy_register(w, toy);
    return toy;
}

static bool toy_reports_health(const struct world *w, const char *id)
{
    return w->behavior != TOY_SILENT && (!w->only || nm_streq(w->only, id));
}

static void toy_set_health(struct world *w, struct nm_arena *arena,
                           struct nm_alloc *alloc)
{
    struct nm_alloc_deployment_status *status;

    if (!toy_reports_health(w, alloc->id))
        return;
    status = alloc->deployment_status = NM_NEW(arena, nm_alloc_deployment_status);
    status->healthy = w->behavior == TOY_HEALTHY;
    NM_SET(nm_alloc_deployment_status, status, healthy);
    status->timestamp = nm_time_from_ns(env_now(&w->node->env));
}

static void ignore_answer(const struct nm_error *error, void *resp, void *arg)
{
    (void)error;
    (void)resp;
    (void)arg;
}

static bool toy_must_report(struct world *w, const struct nm_alloc *alloc)
{
    if (fsm_alloc_is_client_terminal(alloc))
        return false;
    if (!nm_streq(alloc->desired_status, "run"))
        return true;
    if (!nm_streq(alloc->client_status, "running"))
        return true;
    return toy_reports_health(w, alloc->id) && !nm_empty(alloc->deployment_id) &&
           !(alloc->deployment_status &&
             NM_HAS(nm_alloc_deployment_status, alloc->deployment_status, healthy));
}

static void toy_report(struct world *w, struct toy *toy)
{
    struct nm_alloc_update_request *req = NM_MAKE(nm_alloc_update_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct store_iter it = store_allocs_by_node(w->server->store, toy->id);
    const struct nm_alloc *x;

    req->opt.auth_token = toy->secret;
    while ((x = store_next(&it)) != NULL) {
        bool run = nm_streq(x->desired_status, "run");
        struct nm_alloc *u;

        if (!toy_must_report(w, x))
            continue;
        u = NM_NEW(arena, nm_alloc);
        u->id = nm_arena_str(arena, x->id);
        u->node_id = toy->id;
        u->job_id = nm_arena_str(arena, x->job_id);
        u->namespace = nm_arena_str(arena, x->namespace);
        u->client_status = !run                       ? "complete"
                           : w->behavior == TOY_FAILS ? "failed"
                                                      : "running";
        if (!nm_empty(x->deployment_id) && run)
            toy_set_health(w, arena, u);
        nm_list_push(arena, &req->alloc, u);
    }
    if (req->alloc.n)
        rpc_local(w->rpc, RPC_node_update_alloc, req, ignore_answer, NULL);
    nm_unref(req);
}

static void toys_report(struct world *w)
{
    for (size_t i = 0; i < w->toys; i++) {
        if (w->toy[i].up)
            toy_report(w, &w->toy[i]);
    }
}

/* ---- jobs -------------------------------------------------------------------------- */

/* Creates a job from JSON, with the defaults that a client sets. */
static inline struct nm_job *job_from_json(struct world *w, const char *json)
{
    struct nm_job *job = REQ(w, nm_job);
    struct nm_error error = { 0 };

    if (nm_json_decode(&nm_job_schema, job, json, strlen(json), NM_JSON_CLIENT,
                       nm_arena_of(job), &error) < 0)
        fail_msg("cannot decode the job of this test: %s", error.what);
    jobspec_canonicalize_client(job, nm_arena_of(job));
    return job;
}

/* Creates a service job with one group. update: the JSON of its update block, or
 * "null". */
static inline struct nm_job *job_new_service(struct world *w, const char *id, int count,
                                             const char *env, const char *update)
{
    char text[2048];

    snprintf(
        text, sizeof text,
        "{\"ID\":\"%s\",\"Name\":\"%s\",\"Type\":\"service\",\"Datacenters\":[\"dc1\"],"
        "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":%d,\"Update\":%s,\"Tasks\":[{"
        "\"Name\":\"t\",\"Driver\":\"mock\",\"Env\":{\"V\":\"%s\"},"
        "\"Resources\":{\"CPU\":100,\"MemoryMB\":64}}]}]}",
        id, id, count, update, env);
    return job_from_json(w, text);
}

static inline const struct nm_job_register_response *job_submit(struct world *w,
                                                                const struct nm_job *job)
{
    struct nm_job_register_request *req = REQ(w, nm_job_register_request);

    req->job = NM_COPY(nm_arena_of(req), nm_job, job);
    return CALL(w, nm_job_register_response, RPC_job_register, req);
}

static inline size_t job_count_running(struct world *w, const char *job, uint64_t version)
{
    struct store_iter it = store_allocs_by_job(w->server->store, "default", job);
    const struct nm_alloc *alloc;
    size_t n = 0;

    while ((alloc = store_next(&it)) != NULL)
        n += nm_streq(alloc->client_status, "running") &&
             nm_streq(alloc->desired_status, "run") && alloc->job->version == version;
    return n;
}

static inline const struct nm_deployment *job_latest_deployment(struct world *w,
                                                                const char *job)
{
    return store_latest_deployment(w->server->store, "default", job);
}

/* ---- start and end ----------------------------------------------------------------- */

static void on_fatal(void *arg, const char *what)
{
    (void)arg;
    fail_msg("fatal error of the server: %s", what);
}

/* Minimum heartbeat interval, and the interval after a new leader was elected (0:
 * default), for worlds that are created from now on. */
static int64_t world_heartbeat_ns = 3600 * NM_SECOND, world_failover_ns;

static int world_make(void **state, bool acl)
{
    struct world *w = nm_alloc(sizeof *w);
    struct server_options options = { .methods = &api_methods,
                                      .name = "s1",
                                      .data_dir = "server",
                                      .dev = true,
                                      .acl_enabled = acl,
                                      .admission = &w->admission,
                                      .min_heartbeat_ttl_ns = world_heartbeat_ns,
                                      .failover_heartbeat_ttl_ns = world_failover_ns,
                                      .fatal = on_fatal,
                                      .arg = w };
    struct nm_error error = { 0 };

    nm_loop_claim();
    w->sim = sim_new(7);
    w->node = sim_node_new(w->sim, 1);
    w->rpc = rpc_server_new(&w->node->env);
    if (server_new(&w->node->env, &options, w->rpc, &w->server, &error) < 0 ||
        server_start(w->server, &error) < 0)
        fail_msg("the server does not start: %s", error.what);
    while (!server_is_ready(w->server) && sim_step(w->sim, 60 * NM_SECOND)) {
    }
    assert_true(server_is_ready(w->server));
    *state = w;
    return 0;
}

static inline int world_new(void **state)
{
    return world_make(state, false);
}

/* Creates a world with access control. */
static inline int world_new_with_acl(void **state)
{
    return world_make(state, true);
}

/* Lets the nodes be CSI controllers without a job. */
static inline void world_trust_default_pool(struct world *world)
{
    static const char *pool = "default";
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);

    options->csi_controller_node_pools = (nomad_strings){ 1, &pool };
}

static inline int world_free(void **state)
{
    struct world *w = *state;

    w->toys = 0;
    world_advance(w, NM_SECOND); /* wait for pending responses */
    server_free(w->server);
    while (!rpc_server_idle(w->rpc) &&
           sim_step(w->sim, sim_time(w->sim) + 600 * NM_SECOND)) {
    }
    rpc_server_free(w->rpc);
    sim_node_stop(w->node);
    sim_free(w->sim);
    for (size_t i = 0; i < w->kept_n; i++)
        nm_unref(w->kept[i]);
    free(w);
    return 0;
}

#define WORLD_TEST(fn) cmocka_unit_test_setup_teardown((fn), world_new, world_free)
#define ACL_TEST(fn) cmocka_unit_test_setup_teardown((fn), world_new_with_acl, world_free)

#endif

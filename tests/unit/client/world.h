/* SPDX-License-Identifier: Apache-2.0 */
/* The test world of this folder: a client with a real event loop and real files, and
 * servers that consist of the RPC handlers below. */
#ifndef CLIENT_TEST_WORLD_H
#define CLIENT_TEST_WORLD_H

#include <sys/statvfs.h>

#include "fakes.h"

struct world {
    struct net_loop *loop;
    struct nm_env *env;
    struct rpc_server *srv, *serve;
    struct rpc_caller *caller;
    struct launcher launcher;
    struct client *client;
    char dir[64];
    /* the state of the servers */
    int registers, heartbeats, updates, events;
    char last_event[128];
    struct nm_node *node;
    char status[32], token[128];
    bool refuse_heartbeat, refuses_registration, gone;
    int64_t version; /* of the protocol; 0: answers list no server */
    uint64_t index;
    struct nm_map *allocs;     /* ID -> const struct nm_alloc (owns a reference) */
    struct nm_map *reports;    /* ID -> last reported allocation (owns a reference) */
    struct nm_map *services;   /* ID -> nm_service_registration */
    struct rpc_call *held;     /* the blocking Node.GetClientAllocs, or NULL */
    const char *remote_status; /* of stopped allocations on other nodes; NULL: deleted */
    bool awaits_purged, work_is_done; /* the answer to a request for clearance */
    nomad_strings purged_without_delay;
    struct rpc_call *held_remote; /* the blocking Alloc.GetAlloc, or NULL */
    bool stopped;
    int64_t gc_max_allocs, agent_port;
    int64_t (*template_cpu_ns)(void);
    bool template_any_file;
    nomad_map meta, options;
    nm_list host_volumes;
    struct net_tls *agent_tls;
    uint32_t most_fetched; /* largest number of allocations that one request asked for */
};

static void on_node_register(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_node_register_request *rq = call->req;
    struct nm_node_update_response *response = call->resp;
    struct nm_error error = { 0 };

    if (w->refuses_registration) {
        nm_fail(&error, NM_ENOLEADER, "No cluster leader");
        rpc_fail(call, &error);
        return;
    }
    w->registers++;
    nm_unref(w->node);
    w->node = NM_COPY(NULL, nm_node, rq->node);
    snprintf(w->token, sizeof w->token, "%s", rq->opt.auth_token);
    response->heartbeat_ttl = 10 * NM_SECOND;
    response->signed_identity = "jwt-of-the-node";
    NM_SET(nm_node_update_response, response, signed_identity);
    rpc_reply(call);
}

static void on_node_status(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_node_update_status_request *rq = call->req;
    struct nm_node_update_response *response = call->resp;
    struct nm_error error = { 0 };

    w->heartbeats++;
    if (w->gone) {
        nm_fail(&error, NM_ENOLEADER, "No cluster leader");
        rpc_fail(call, &error);
        return;
    }
    if (w->refuse_heartbeat) {
        w->refuse_heartbeat = false;
        nm_fail(&error, NM_EVALIDATION, "node not found");
        rpc_fail(call, &error);
        return;
    }
    snprintf(w->status, sizeof w->status, "%s", rq->status);
    if (w->version) {
        struct nm_arena *arena = nm_arena_of(response);
        struct nm_node_server_info *server = NM_NEW(arena, nm_node_server_info);

        server->rpc_minor_version = w->version;
        nm_list_push(arena, &response->servers, server);
    }
    response->heartbeat_ttl = 10 * NM_SECOND;
    rpc_reply(call);
}

static void on_alloc_query_canceled(void *arg)
{
    struct world *w = arg;
    struct rpc_call *call = nm_take(&w->held);

    rpc_reply(call);
}

static void world_answer_alloc_query(struct world *w, struct rpc_call *call)
{
    struct nm_node_client_allocs_response *response = call->resp;

    response->no_shutdown_delay = w->purged_without_delay;
    response->allocs.v = NM_GET_N(call->arena, 1, int64_t);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(w->allocs, &iter);) {
        const struct nm_alloc *alloc = iter.val;

        nm_int_map_put(call->arena, &response->allocs,
                       nm_arena_str(call->arena, alloc->id),
                       (int64_t)alloc->alloc_modify_index);
    }
    response->meta.index = w->index;
    rpc_reply(call);
}

static void on_alloc_query(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_node_specific_request *rq = call->req;

    if (rq->opt.min_query_index < w->index) {
        world_answer_alloc_query(w, call);
        return;
    }
    assert_null(w->held);
    w->held = call;
    rpc_on_cancel(call, on_alloc_query_canceled, w);
}

static void on_allocs_get(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_allocs_get_request *rq = call->req;
    struct nm_allocs_get_response *response = call->resp;

    w->most_fetched = NM_MAX(w->most_fetched, rq->alloc_ids.n);

    for (uint32_t i = 0; i < rq->alloc_ids.n; i++) {
        const struct nm_alloc *alloc = nm_map_get(w->allocs, rq->alloc_ids.v[i]);

        if (alloc)
            nm_list_push(call->arena, &response->allocs,
                         NM_COPY(call->arena, nm_alloc, alloc));
    }
    response->meta.index = w->index;
    rpc_reply(call);
}

static void world_answer_remote_query(void *arg)
{
    struct world *w = arg;
    struct rpc_call *call = nm_take(&w->held_remote);
    const struct nm_alloc_specific_request *rq = call->req;
    struct nm_single_alloc_response *response = call->resp;

    response->awaits_purged = w->awaits_purged;
    response->work_is_done = w->work_is_done;
    if (w->remote_status) {
        response->alloc = NM_NEW(call->arena, nm_alloc);
        response->alloc->id = nm_arena_str(call->arena, rq->alloc_id);
        response->alloc->desired_status = "stop";
        response->alloc->client_status = w->remote_status;
    } else if (nm_map_get(w->allocs, rq->alloc_id)) {
        response->alloc =
            NM_COPY(call->arena, nm_alloc, nm_map_get(w->allocs, rq->alloc_id));
    }
    response->meta.index = w->index;
    rpc_reply(call);
}

static void on_remote_query(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_alloc_specific_request *rq = call->req;

    assert_null(w->held_remote);
    w->held_remote = call;
    if (rq->opt.min_query_index)
        rpc_on_cancel(call, world_answer_remote_query, w);
    else
        world_answer_remote_query(w);
}

static void on_allocs_update(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_alloc_update_request *rq = call->req;

    w->updates++;
    for (uint32_t i = 0; i < rq->alloc.n; i++) {
        struct nm_alloc *alloc = NM_COPY(NULL, nm_alloc, rq->alloc.v[i]);

        nm_unref(nm_map_put(w->reports, alloc->id, alloc));
    }
    rpc_reply(call);
}

static void on_service_upsert(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_service_registration_upsert_request *rq = call->req;

    for (uint32_t i = 0; i < rq->services.n; i++) {
        struct nm_service_registration *registration =
            NM_COPY(NULL, nm_service_registration, rq->services.v[i]);

        nm_unref(nm_map_put(w->services, registration->id, registration));
    }
    rpc_reply(call);
}

static void on_service_delete(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_service_registration_delete_by_id_request *rq = call->req;

    nm_unref(nm_map_del(w->services, rq->id));
    rpc_reply(call);
}

static void on_node_events(struct rpc_call *call, void *arg)
{
    struct world *w = arg;
    const struct nm_emit_node_events_request *rq = call->req;

    for (uint32_t i = 0; i < rq->node_events.n; i++) {
        const nm_list *l = &rq->node_events.v[i];

        assert_string_equal(rq->node_events.k[i], w->node->id);
        for (uint32_t k = 0; k < l->n; k++, w->events++)
            snprintf(w->last_event, sizeof w->last_event, "%s",
                     NM_AT(nm_node_event, *l, k)->message);
    }
    rpc_reply(call);
}

/* ---- fast clock -------------------------------------------------------------------- */

/* A faster clock for the client, for tests of intervals that last half a minute. */
static struct {
    int64_t (*mono)(struct nm_env *e);
    void (*timer_set)(struct nm_env *e, struct nm_timer *t, int64_t after_ns);
    /* the clock showed `shown` at the real time `since`, and runs `times` times as
     * fast */
    int64_t since, shown, times;
} fast_clock;

static int64_t fast_clock_mono(struct nm_env *env)
{
    return fast_clock.shown +
           (fast_clock.mono(env) - fast_clock.since) * fast_clock.times;
}

static void fast_clock_timer_set(struct nm_env *env, struct nm_timer *timer,
                                 int64_t after_ns)
{
    fast_clock.timer_set(env, timer, after_ns / fast_clock.times);
}

static inline void world_speed_up(struct world *w, int64_t times)
{
    int64_t shown = env_mono(w->env);

    if (w->env->mono != fast_clock_mono) {
        fast_clock.mono = w->env->mono;
        fast_clock.timer_set = w->env->timer_set;
    }
    fast_clock.since = fast_clock.mono(w->env);
    fast_clock.shown = shown;
    fast_clock.times = times;
    w->env->mono = fast_clock_mono;
    w->env->timer_set = fast_clock_timer_set;
}

/* ---- disk -------------------------------------------------------------------------- */

static struct statvfs fake_disk;

/* Replaces the function of the C library. On a machine with a full disk, the client would
 * otherwise remove finished allocations during a test. */
int statvfs(const char *path, struct statvfs *ret)
{
    (void)path;
    *ret = fake_disk;
    return 0;
}

/* ---- start and end ----------------------------------------------------------------- */

static inline void world_start_client(struct world *w)
{
    char state[96], alloc[96], cni[96];
    struct nm_error error = { 0 };
    struct client_options options = { .loop = w->loop,
                                      .env = w->env,
                                      .launcher = &w->launcher,
                                      .servers = w->caller,
                                      .name = "n1",
                                      .network_interface = "lo",
                                      .cpu_total_compute = 8000,
                                      .http_addr = "127.0.0.1:4646",
                                      .serve = w->serve };

    snprintf(state, sizeof state, "%s/state", w->dir);
    snprintf(alloc, sizeof alloc, "%s/alloc", w->dir);
    options.state_dir = state;
    options.alloc_dir = alloc;
    snprintf(cni, sizeof cni, "%s/cni/config", w->dir);
    options.cni_config_dir = cni;
    options.meta = w->meta;
    options.agent_tls = &w->agent_tls;
    options.options = w->options;
    options.host_volumes = &w->host_volumes;
    options.agent_ports[0] = w->agent_port;
    options.template_cpu_ns = w->template_cpu_ns;
    options.template_any_file = w->template_any_file;
    options.gc_max_allocs = w->gc_max_allocs;
    assert_int_equal(client_new(&options, &w->client, &error), 0);
    assert_int_equal(client_start(w->client, &error), 0);
}

static inline int world_new(void **state)
{
    struct world *w = nm_alloc(sizeof *w);
    struct nm_error error = { 0 };
    char path[96];

    nm_log_set_level(getenv("TEST_LOG") ? NM_LOG_DEBUG : NM_LOG_ERROR);
    fake_started = fake_stopped = fake_destroyed = fake_recovered = fake_signalled = 0;
    fake_unrecoverable = fake_hold_destroy = false;
    fake_busy_calls = 0;
    fake_flags = 0;
    fake_network = NULL;
    fake_disk.f_frsize = 1 << 30;
    fake_disk.f_blocks = fake_disk.f_bfree = fake_disk.f_bavail = 100;
    w->loop = net_loop_new();
    strcpy(w->dir, "/tmp/nm-client-XXXXXX");
    assert_non_null(mkdtemp(w->dir));
    snprintf(path, sizeof path, "%s/state", w->dir);
    assert_int_equal(net_env(w->loop, path, &w->env, &error), 0);
    snprintf(path, sizeof path, "%s/alloc", w->dir);
    mkdir(path, 0755);
    w->launcher = (struct launcher){ net_loop_env(w->loop), nm_strdup(path) };
    w->srv = rpc_server_new(net_loop_env(w->loop));
    w->serve = rpc_server_new(net_loop_env(w->loop));
    w->caller = rpc_caller_local(w->srv);
    w->allocs = nm_map_new();
    w->reports = nm_map_new();
    w->services = nm_map_new();
    w->index = 1;
    rpc_handle(w->srv, RPC_node_register, on_node_register, w);
    rpc_handle(w->srv, RPC_node_update_status, on_node_status, w);
    rpc_handle(w->srv, RPC_node_get_client_allocs, on_alloc_query, w);
    rpc_handle(w->srv, RPC_alloc_get_allocs, on_allocs_get, w);
    rpc_handle(w->srv, RPC_alloc_get_alloc, on_remote_query, w);
    rpc_handle(w->srv, RPC_node_update_alloc, on_allocs_update, w);
    rpc_handle(w->srv, RPC_node_emit_events, on_node_events, w);
    rpc_handle(w->srv, RPC_service_upsert, on_service_upsert, w);
    rpc_handle(w->srv, RPC_service_delete_by_id, on_service_delete, w);
    *state = w;
    return 0;
}

static void on_client_stopped(void *arg)
{
    ((struct world *)arg)->stopped = true;
}

static inline void world_stop_client(struct world *w, bool leave)
{
    w->stopped = false;
    client_stop(w->client, leave, on_client_stopped, w);
    while (!w->stopped)
        net_loop_run_once(w->loop);
    w->client = NULL;
}

static void map_free_objects(struct nm_map *map)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(map, &iter);)
        nm_unref(iter.val);
    nm_map_free(map);
}

static inline int world_free(void **state)
{
    struct world *w = *state;

    if (w->client)
        world_stop_client(w, false);
    rpc_caller_free(w->caller);
    while (!rpc_server_idle(w->srv))
        net_loop_run_once(w->loop);
    rpc_server_free(w->srv);
    rpc_server_free(w->serve);
    net_loop_free(w->loop);
    nftw(w->dir, fake_remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    map_free_objects(w->allocs);
    map_free_objects(w->reports);
    map_free_objects(w->services);
    nm_unref(w->node);
    free(w->launcher.root);
    free(w);
    return 0;
}

/* Runs the event loop until the condition is true. The watchdog is for events that never
 * happen; it must not fail a test on a busy machine. */
static void on_watchdog(void *arg)
{
    (void)arg;
    fail_msg("the expected state was not reached within a minute");
}

#define UNTIL(w, cond)                                                                   \
    do {                                                                                 \
        struct nm_timer late_ = { 0 };                                                   \
        env_timer(net_loop_env((w)->loop), &late_, NM_MINUTE, on_watchdog, NULL);        \
        while (!(cond))                                                                  \
            net_loop_run_once((w)->loop);                                                \
        env_timer_cancel(net_loop_env((w)->loop), &late_);                               \
    } while (0)

/* ---- allocations ------------------------------------------------------------------- */

/* Creates an allocation with the task group "g", whose JSON is given. */
static inline struct nm_alloc *alloc_new(const char *id, const char *type,
                                         const char *group_json)
{
    struct nm_job *job = NM_MAKE(nm_job);
    struct nm_arena *ja = nm_arena_of(job);
    struct nm_alloc *alloc;
    struct nm_error error = { 0 };
    _cleanup_free_ char *text = nm_asprintf(
        "{\"ID\":\"web\",\"Name\":\"web\",\"Namespace\":\"default\",\"Type\":\"%s\","
        "\"TaskGroups\":[%s]}",
        type, group_json);

    if (nm_json_decode(&nm_job_schema, job, text, strlen(text), NM_JSON_FULL, ja,
                       &error) < 0)
        fail_msg("%s", error.what);
    alloc = NM_NEW(ja, nm_alloc);
    alloc->id = nm_arena_str(ja, id);
    alloc->name = "web.g[0]";
    alloc->namespace = "default";
    alloc->job_id = "web";
    alloc->task_group = "g";
    alloc->job = job;
    alloc->desired_status = "run";
    alloc->client_status = "pending";
    alloc->allocated_resources = NM_NEW(ja, nm_allocated_resources);
    return alloc;
}

static inline void world_answer_waiting_query(struct world *w)
{
    struct rpc_call *call = nm_take(&w->held);

    if (call)
        world_answer_alloc_query(w, call);
}

static inline void world_put_alloc(struct world *w, struct nm_alloc *alloc)
{
    alloc->alloc_modify_index = alloc->create_index = ++w->index;
    nm_unref(nm_map_put(w->allocs, alloc->id, alloc));
    world_answer_waiting_query(w);
}

/* Returns the JSON of a task with the driver "fake". `more` contains further members,
 * each after a comma. The fourth next call overwrites the buffer. */
static inline const char *task_json(const char *name, const char *config,
                                    const char *more)
{
    static char text[4][1024];
    static int at;
    char *s = text[at++ % 4];

    snprintf(
        s, sizeof text[0],
        "{\"Name\":\"%s\",\"Driver\":\"fake\",\"Config\":%s,\"KillTimeout\":5000000000,"
        "\"RestartPolicy\":{\"Attempts\":0,\"Mode\":\"fail\"}%s}",
        name, config, more);
    return s;
}

/* Places an allocation whose group has these tasks. */
static inline struct nm_alloc *world_put_tasks(struct world *w, const char *id,
                                               const char *type, const char *tasks)
{
    _cleanup_free_ char *group =
        nm_asprintf("{\"Name\":\"g\",\"Count\":1,\"Tasks\":[%s]}", tasks);
    struct nm_alloc *alloc = alloc_new(id, type, group);

    world_put_alloc(w, alloc);
    return alloc;
}

static inline void world_set_desired_status(struct world *w, const char *id,
                                            const char *status)
{
    struct nm_alloc *alloc = NM_COPY(NULL, nm_alloc, nm_map_get(w->allocs, id));

    alloc->desired_status = status;
    world_put_alloc(w, alloc);
}

static inline void world_remove_alloc(struct world *w, const char *id)
{
    nm_unref(nm_map_del(w->allocs, id));
    w->index++;
    world_answer_waiting_query(w);
}

static inline const struct nm_alloc *alloc_last_report(struct world *w, const char *id)
{
    return nm_map_get(w->reports, id);
}

static inline bool alloc_has_status(struct world *w, const char *id, const char *status)
{
    const struct nm_alloc *alloc = alloc_last_report(w, id);

    return alloc && nm_streq(alloc->client_status, status);
}

static inline const struct nm_task_state *task_last_state(struct world *w, const char *id,
                                                          const char *task)
{
    const struct nm_alloc *alloc = alloc_last_report(w, id);

    return alloc ? NM_DICT_GET(nm_task_state, alloc->task_states, task) : NULL;
}

/* Returns the types of the task's events, for example "Received,Task Setup,Started". */
static inline const char *task_event_types(struct world *w, const char *id,
                                           const char *task)
{
    static char text[2048];
    const struct nm_task_state *state = task_last_state(w, id, task);

    text[0] = 0;
    for (uint32_t i = 0; state && i < state->events.n; i++) {
        if (i)
            strcat(text, ",");
        strcat(text, NM_AT(nm_task_event, state->events, i)->type);
    }
    return text;
}

#endif

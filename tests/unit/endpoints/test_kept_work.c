/* SPDX-License-Identifier: Apache-2.0 */
/* Sends random events to a job whose updates download first, and checks these rules
 * (docs/guide/jobs/updates.md, "Downloads come first"):
 *
 *   - An old allocation runs until a successor has its downloads, or an event excuses it.
 *   - Two allocations with one name never run at the same time.
 *   - After the faults, a good version replaces everything, and no work stays kept.
 *
 * The toys imitate client/allocation/alloc_prefetch.c and alloc_wait.c. To see the events
 * of one seed, set SIM_SEED and SIM_VERBOSE. */
#include "world.h"

#include "../../sim/seeds.c"

#include "base/memory/hash.h"
#include "base/text/strings.h"

#define EVENTS_PER_SEED 24

struct trial {
    struct world *world;
    uint64_t seed, random;
    bool is_batch, is_down[NODES_MAX];
    int cpu, count, parallel, updates;
    int64_t event_ns, last_count;
    struct nm_places downloaded, excused; /* IDs of allocations */
};

#define TRACE(...) (sim_verbose() ? (void)printf(__VA_ARGS__) : (void)0)
#define REQUIRE(trial, condition, alloc)                                                 \
    do {                                                                                 \
        if (!(condition))                                                                \
            fail_msg("SIM_SEED=%d: %.4s: %s", (int)(trial)->seed, (alloc)->id,           \
                     #condition);                                                        \
    } while (0)
#define FOR_EACH(trial, alloc)                                                           \
    for (struct store_iter it =                                                          \
             store_allocs_by_job((trial)->world->server->store, "default", "j");         \
         (alloc = store_next(&it)) != NULL;)

static int trial_pick(struct trial *trial, int count)
{
    trial->random = trial->random * 6364136223846793005u + 1442695040888963407u;
    return (int)((trial->random >> 33) % (unsigned)count);
}

static const struct nm_alloc *trial_find(struct trial *trial, const char *id)
{
    return store_alloc(trial->world->server->store, nm_s(id));
}

static bool set_has(const struct nm_places *set, const struct nm_alloc *alloc)
{
    return nm_places_get(set, alloc->id) != NM_NOWHERE;
}

static void set_add(struct trial *trial, struct nm_places *set,
                    const struct nm_alloc *alloc)
{
    if (!set_has(set, alloc))
        nm_places_insert(
            set, ((struct nm_alloc *)world_keep(trial->world, nm_ref(alloc)))->id);
}

static bool alloc_is(const struct nm_alloc *alloc, const char *status)
{
    return nm_streq(alloc->client_status, status);
}

static bool alloc_is_migrating(const struct nm_alloc *alloc)
{
    return alloc->desired_transition && alloc->desired_transition->migrate;
}

static bool alloc_must_leave(const struct nm_alloc *alloc)
{
    return alloc_is_migrating(alloc) || nm_streq(alloc->desired_status, "evict");
}

/* ---- the clients ------------------------------------------------------------------- */

/* Returns the last successor that waits on the node of `alloc`, or `alloc` itself. */
static const struct nm_alloc *alloc_find_local_successor(struct trial *trial,
                                                         const struct nm_alloc *alloc)
{
    const struct nm_alloc *next;

    while ((next = trial_find(trial, alloc->next_allocation)) != NULL &&
           nm_streq(next->node_id, alloc->node_id) && alloc_is(next, "pending"))
        alloc = next;
    return alloc;
}

static bool alloc_keeps_running(struct trial *trial, const struct nm_alloc *alloc)
{
    const struct nm_alloc *next = alloc_find_local_successor(trial, alloc);

    if (!fsm_alloc_is_server_terminal(alloc))
        return true;
    return !alloc_is_migrating(alloc) &&
           (alloc->awaits_successor ||
            (!fsm_alloc_is_server_terminal(next) && !set_has(&trial->downloaded, next) &&
             next->job->version != alloc->job->version));
}

static bool alloc_must_wait(struct trial *trial, const struct nm_alloc *alloc)
{
    const nomad_strings *awaited = &alloc->awaited_allocations;

    for (uint32_t i = 0; i <= awaited->n; i++) {
        const struct nm_alloc *other =
            trial_find(trial, i ? awaited->v[i - 1] : alloc->previous_allocation);

        if (other && jobspec_alloc_stopping_until(other) == INT64_MAX)
            return true;
    }
    return false;
}

static void alloc_check_stop(struct trial *trial, const struct nm_alloc *alloc)
{
    const struct nm_alloc *other;
    bool has_reason = !nm_streq(alloc->job_id, "j") || set_has(&trial->excused, alloc);

    /* A drain or a preemption needs the node, also if it only hits a successor. */
    FOR_EACH (trial, other)
        if (nm_streq(other->name, alloc->name) &&
            other->create_index >= alloc->create_index)
            has_reason |=
                (other != alloc && set_has(&trial->downloaded, other)) ||
                (nm_streq(other->node_id, alloc->node_id) && alloc_must_leave(other));
    REQUIRE(trial, has_reason, alloc);
}

static void alloc_check_start(struct trial *trial, const struct nm_alloc *alloc)
{
    const struct nm_alloc *other;

    FOR_EACH (trial, other)
        REQUIRE(trial, !nm_streq(other->name, alloc->name) || !alloc_is(other, "running"),
                alloc);
}

/* Returns the next client status of the allocation, or NULL if it needs no report. */
static const char *alloc_advance(struct trial *trial, const struct nm_alloc *alloc)
{
    bool is_good = !nm_has_prefix(nm_map_value(&alloc->job->meta, "v"), "bad");

    if (alloc_is(alloc, "running") && !alloc_keeps_running(trial, alloc)) {
        alloc_check_stop(trial, alloc);
        return "complete";
    }
    if (alloc_is(alloc, "running"))
        return !fsm_alloc_is_server_terminal(alloc) &&
                       toy_must_report(trial->world, alloc)
                   ? "running"
                   : NULL;
    if (!alloc_is(alloc, "pending"))
        return NULL;
    if (fsm_alloc_is_server_terminal(alloc))
        return !alloc_must_wait(trial, alloc) ||
                       (alloc->awaits_successor && alloc_is_migrating(alloc))
                   ? "complete"
                   : NULL;
    if (is_good && !set_has(&trial->downloaded, alloc)) {
        set_add(trial, &trial->downloaded, alloc);
        return "pending";
    }
    if (alloc_must_wait(trial, alloc))
        return NULL;
    alloc_check_start(trial, alloc);
    if (sim_time(trial->world->sim) == trial->event_ns)
        set_add(trial, &trial->excused, alloc); /* the scheduler can still see it wait */
    return is_good ? "running" : "failed";
}

static void alloc_report(struct trial *trial, const struct toy *toy,
                         const struct nm_alloc *alloc, const char *status)
{
    _cleanup_unref_ struct nm_alloc_update_request *request =
        NM_MAKE(nm_alloc_update_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_alloc *report = NM_NEW(arena, nm_alloc);

    TRACE("  %.4s reports %s\n", alloc->id, status);
    report->id = nm_arena_str(arena, alloc->id);
    report->node_id = toy->id;
    report->client_status = status;
    report->is_prefetching = !set_has(&trial->downloaded, alloc);
    report->deployment_id = nm_arena_str(arena, nm_s(alloc->deployment_id));
    if (nm_streq(status, "running") && !nm_empty(alloc->deployment_id))
        toy_set_health(trial->world, arena, report);
    request->opt.auth_token = toy->secret;
    nm_list_push(arena, &request->alloc, report);
    rpc_local(trial->world->rpc, RPC_node_update_alloc, request, ignore_answer, NULL);
}

static void trial_print(struct trial *trial)
{
    const struct nm_alloc *alloc;

    FOR_EACH (trial, alloc)
        TRACE("    %.4s %s v%d node %.4s previous %-4.4s %s %s%s%s: %s\n", alloc->id,
              alloc->name, (int)alloc->job->version, alloc->node_id,
              nm_s(alloc->previous_allocation), alloc->desired_status,
              alloc->client_status, alloc->is_prefetching ? " prefetching" : "",
              alloc->awaits_successor ? " kept" : "", nm_s(alloc->desired_description));
}

/* Lets each client that is up take `steps` steps for each of its allocations. */
static void trial_advance(struct trial *trial, int steps, int64_t step_ns)
{
    while (steps-- > 0) {
        for (size_t i = 0; i < NODES_MAX; i++) {
            const struct toy *toy = &trial->world->toy[i];
            struct store_iter it =
                store_allocs_by_node(trial->world->server->store, toy->id);
            const struct nm_alloc *alloc;

            while (!trial->is_down[i] && (alloc = store_next(&it)) != NULL) {
                const char *status = alloc_advance(trial, alloc);

                if (status)
                    alloc_report(trial, toy, alloc, status);
            }
        }
        world_advance(trial->world, step_ns);
    }
}

/* ---- the events -------------------------------------------------------------------- */

/* Sends a request that the servers can refuse in the present state. */
static void trial_send(struct trial *trial, enum rpc_method_id method,
                       const void *request)
{
    world_send(trial->world, method, request);
    if (!world_await(trial->world))
        TRACE("  refused: %s\n", trial->world->e.what);
}

static void job_update(struct trial *trial, bool is_good, int pair)
{
    static const char *const pairs[] = { "[01]", "[23]", "[02]", "[03]", "[12]", "[13]" };
    const char *delay =
        trial->seed % 5 ? "" : "\"Disconnect\":{\"StopOnClientAfter\":5000000000},";
    _cleanup_free_ char *update =
        nm_asprintf("\"Update\":{\"MaxParallel\":%d,\"AutoRevert\":%s},", trial->parallel,
                    trial->seed % 3 ? "false" : "true");
    _cleanup_free_ char *text = nm_asprintf(
        "{\"ID\":\"j\",\"Type\":\"%s\",\"Datacenters\":[\"dc1\"],\"Meta\":{\"v\":\"%s%"
        "d\"},"
        "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":%d,%s%s\"Constraints\":[{"
        "\"LTarget\":\"${node.class}\",\"Operand\":\"regexp\",\"RTarget\":\"%s\"}],"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\",\"Resources\":{\"CPU\":%d}}]}]}",
        trial->is_batch ? "batch" : "service", is_good ? "good" : "bad", trial->updates++,
        trial->count, trial->is_batch ? "" : update, delay, pairs[pair], trial->cpu);

    TRACE("update: good %d, nodes %s, count %d\n", is_good, pairs[pair], trial->count);
    job_submit(trial->world, job_from_json(trial->world, text));
}

static void job_deregister_by_id(struct trial *trial, const char *id)
{
    struct nm_job_deregister_request *request =
        REQ(trial->world, nm_job_deregister_request);

    TRACE("stop %s\n", id);
    request->job_id = id;
    trial_send(trial, RPC_job_deregister, request);
}

static void job_preempt(struct trial *trial, int node)
{
    _cleanup_free_ char *text = nm_asprintf(
        "{\"ID\":\"urgent\",\"Type\":\"system\",\"Priority\":90,\"Datacenters\":[\"dc1\"]"
        ","
        "\"Meta\":{\"v\":\"good\"},\"TaskGroups\":[{\"Name\":\"g\",\"Constraints\":[{"
        "\"LTarget\":\"${node.class}\",\"Operand\":\"=\",\"RTarget\":\"%d\"}],"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\",\"Resources\":{\"CPU\":3950}}]}]"
        "}",
        node);

    TRACE("preempt %.4s\n", trial->world->toy[node].id);
    job_submit(trial->world, job_from_json(trial->world, text));
}

static void node_add(struct trial *trial, int node)
{
    struct nm_node_register_request *request =
        REQ(trial->world, nm_node_register_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct toy *toy = &trial->world->toy[node];

    toy_register(trial->world, toy);
    toy->up = false; /* trial_advance() reports for it */
    request->node =
        NM_COPY(arena, nm_node, store_node(trial->world->server->store, toy->id));
    request->node->status = "ready";
    request->node->node_class = nm_arena_printf(arena, "%d", node);
    nm_map_set(arena, &request->node->attributes, "nomad.revision", "1.0");
    world_call(trial->world, RPC_node_register, request);
}

static void node_set_down(struct trial *trial, int node, bool is_down)
{
    struct nm_node_update_status_request *request =
        REQ(trial->world, nm_node_update_status_request);

    request->node_id = trial->world->toy[node].id;
    request->opt.auth_token = trial->world->toy[node].secret;
    request->status = is_down ? "down" : "ready";
    TRACE("%s %.4s\n", request->status, request->node_id);
    trial->is_down[node] = is_down;
    if (is_down)
        world_call(trial->world, RPC_node_update_status, request);
    else
        node_add(trial, node); /* it can have been collected */
}

/* A `deadline_ns` of 0 ends the drain. */
static void node_set_drain(struct trial *trial, int node, int64_t deadline_ns)
{
    struct nm_node_update_drain_request *request =
        REQ(trial->world, nm_node_update_drain_request);

    request->node_id = trial->world->toy[node].id;
    request->mark_eligible = !deadline_ns;
    if (deadline_ns) {
        request->drain_strategy = NM_NEW(nm_arena_of(request), nm_drain_strategy);
        request->drain_strategy->deadline.ns = deadline_ns;
    }
    trial_send(trial, RPC_node_update_drain, request);
}

static void trial_end_faults(struct trial *trial)
{
    TRACE("end of the faults\n");
    job_deregister_by_id(trial, "urgent");
    for (int node = 0; node < NODES_MAX; node++) {
        if (trial->is_down[node])
            node_set_down(trial, node, false);
        node_set_drain(trial, node, 0);
    }
}

/* Excuses the stop of all present allocations if the count has fallen. */
static void trial_excuse(struct trial *trial)
{
    const struct nm_job *job = store_job(trial->world->server->store, "default", "j");
    int64_t count =
        job && !job->stop ? NM_AT(nm_task_group, job->task_groups, 0)->count : 0;
    const struct nm_alloc *alloc;

    FOR_EACH (trial, alloc)
        if (count < trial->last_count)
            set_add(trial, &trial->excused, alloc);
    trial->last_count = count;
}

/* Prefers the node of a downloading successor, where a fault matters most. */
static int trial_pick_node(struct trial *trial)
{
    const struct nm_alloc *alloc;

    FOR_EACH (trial, alloc)
        for (int node = 0; node < NODES_MAX; node++)
            if (alloc->is_prefetching && !fsm_alloc_is_terminal(alloc) &&
                nm_streq(alloc->node_id, trial->world->toy[node].id) &&
                trial_pick(trial, 4))
                return node;
    return trial_pick(trial, NODES_MAX);
}

static void trial_send_event(struct trial *trial)
{
    struct world *world = trial->world;
    const struct nm_deployment *deployment = job_latest_deployment(world, "j");
    const struct nm_job *job = store_job(world->server->store, "default", "j");
    int event = trial_pick(trial, 20), node = trial_pick_node(trial);

    if (event < 5 || !job) {
        job_update(trial, event == 0, trial_pick(trial, 2));
    } else if (event < 7) {
        node_set_down(trial, node, !trial->is_down[node]);
    } else if (event < 9) {
        TRACE("drain %.4s, forced %d\n", world->toy[node].id, event == 7);
        node_set_drain(trial, node, event == 7 ? -1 : NM_MINUTE);
    } else if (event == 9) {
        job_preempt(trial, node);
    } else if (event < 12) {
        trial_end_faults(trial);
    } else if (event == 12) {
        struct nm_job_scale_request *request = REQ(world, nm_job_scale_request);

        request->job_id = "j";
        request->count = trial->count = 1 + trial_pick(trial, 2);
        NM_SET(nm_job_scale_request, request, count);
        nm_map_set(nm_arena_of(request), &request->target, "Group", "g");
        TRACE("scale %d\n", trial->count);
        trial_send(trial, RPC_job_scale, request);
    } else if (event == 13) {
        struct nm_job_revert_request *request = REQ(world, nm_job_revert_request);

        request->job_id = "j";
        request->job_version = job->version - NM_MIN(job->version, 1u + (unsigned)node);
        TRACE("revert %d\n", (int)request->job_version);
        trial_send(trial, RPC_job_revert, request);
    } else if (event == 14 && node == 0) {
        job_deregister_by_id(trial, "j");
        trial_excuse(trial);
        trial_advance(trial, trial_pick(trial, 3), NM_SECOND);
        job_update(trial, true, 0);
    } else if (event < 16) {
        trial_advance(trial, 2, NM_SECOND); /* while the reasons for stops are stored */
        TRACE("gc\n");
        world_call(world, RPC_system_gc, REQ(world, nm_generic_request));
        world_advance(world, NM_SECOND);
    } else if (event == 16 && deployment) {
        struct nm_deployment_pause_request *request =
            REQ(world, nm_deployment_pause_request);

        request->deployment_id = nm_arena_str(nm_arena_of(request), deployment->id);
        request->pause = !nm_streq(deployment->status, "paused");
        TRACE("pause %d\n", request->pause);
        trial_send(trial, RPC_deployment_pause, request);
    } else if (event == 17 && deployment) {
        struct nm_deployment_fail_request *request =
            REQ(world, nm_deployment_fail_request);

        request->deployment_id = nm_arena_str(nm_arena_of(request), deployment->id);
        TRACE("fail\n");
        trial_send(trial, RPC_deployment_fail, request);
    } else if (event == 18) {
        TRACE("new leader\n");
        leader_restart_duties(world->server);
        world_advance(world, NM_SECOND);
    } else {
        TRACE("wait\n");
        trial_advance(trial, 4, 20 * NM_SECOND);
    }
}

static void trial_run(uint64_t seed, void *arg)
{
    struct trial trial = { .seed = seed, .random = seed * 0x9e3779b97f4a7c15u };
    const struct nm_alloc *alloc;
    const struct nm_job *job;
    void *world;

    (void)arg;
    world_new(&world);
    trial.world = world;
    trial.is_batch = trial_pick(&trial, 4) == 0;
    trial.cpu = trial_pick(&trial, 2) ? 100 : 3000;
    trial.count = 1 + trial_pick(&trial, 2);
    trial.parallel = 1 + trial_pick(&trial, 2);
    TRACE("batch %d, CPU %d, max_parallel %d\n", trial.is_batch, trial.cpu,
          trial.parallel);
    for (int node = 0; node < NODES_MAX; node++) {
        toy_new(world);
        node_add(&trial, node);
    }
    job_update(&trial, true, 0);
    trial_excuse(&trial);
    trial_advance(&trial, 6, NM_SECOND);
    for (int i = 0; i < EVENTS_PER_SEED; i++) {
        trial_send_event(&trial);
        trial_excuse(&trial);
        trial.event_ns = sim_time(trial.world->sim);
        world_advance(world, trial_pick(&trial, 4) ? NM_SECOND : 0);
        trial_print(&trial);
        trial_advance(&trial, trial_pick(&trial, 4), NM_SECOND);
    }
    trial_end_faults(&trial);
    if (trial_pick(&trial, 2))
        trial.count = 2; /* The added instance can need the node of older work. */
    job_update(&trial, true, trial_pick(&trial, 6));
    trial_excuse(&trial);
    world_advance(world, NM_SECOND);
    trial_advance(&trial, 40, 2 * NM_SECOND);
    trial_print(&trial);
    job = store_job(trial.world->server->store, "default", "j");
    REQUIRE(&trial, job_count_running(world, "j", job->version) == (size_t)trial.count,
            job);
    FOR_EACH (&trial, alloc) {
        REQUIRE(&trial, !alloc->awaits_successor, alloc);
        REQUIRE(&trial,
                fsm_alloc_is_client_terminal(alloc) ||
                    alloc->job->version == job->version,
                alloc);
    }
    nm_places_done(&trial.downloaded);
    nm_places_done(&trial.excused);
    world_free(&world);
}

static void random_events_keep_the_rules(void **state)
{
    (void)state;
    world_failover_ns = world_heartbeat_ns = 24 * NM_HOUR;
    sim_seeds("kept work", 150, trial_run, NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(random_events_keep_the_rules) };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that large operations are split: no log entry changes more than FEW objects,
 * because each entry is applied in one iteration of the event loop. */
#include "restart.h"

#define JOBS 300 /* more objects than any loop iteration processes */
#define FEW 100  /* limit for the changes of one log entry */

static struct {
    uint64_t index;
    size_t n, most;
} changes;

static void on_fact_count(struct server *server, uint64_t index,
                          const struct fsm_fact *fact, void *arg)
{
    (void)server;
    (void)fact;
    (void)arg;
    changes.n = index == changes.index ? changes.n + 1 : 1;
    changes.index = index;
    changes.most = NM_MAX(changes.most, changes.n);
}

/* Returns the largest number of changes in one log entry since the last call. */
static size_t changes_take_most(void)
{
    size_t n = changes.most;

    changes.most = 0;
    return n;
}

static struct nm_job *job_new_small(struct world *world, int i)
{
    char text[512];

    snprintf(
        text, sizeof text,
        "{\"ID\":\"j%d\",\"Name\":\"j%d\",\"Type\":\"service\",\"Datacenters\":[\"dc1\"],"
        "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"t\","
        "\"Driver\":\"mock\",\"Resources\":{\"CPU\":10,\"MemoryMB\":10}}]}]}",
        i, i);
    return job_from_json(world, text);
}

static size_t node_count_live(struct world *world, const char *node)
{
    struct store_iter it = store_allocs_by_node(world->server->store, node);
    const struct store_alloc *row;
    size_t n = 0;

    while ((row = store_next_alloc(&it)) != NULL)
        n += !row->is_terminal;
    return n;
}

static void world_fill_node(struct world *world, struct toy *toy)
{
    server_on_fact(world->server, on_fact_count, NULL);
    for (int i = 0; i < JOBS; i++)
        job_submit(world, job_new_small(world, i));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(node_count_live(world, toy->id), JOBS);
    changes_take_most();
}

static const struct nm_node_update_response *
toy_set_status(struct world *world, struct toy *toy, const char *to)
{
    struct nm_node_update_status_request *req = REQ(world, nm_node_update_status_request);

    req->node_id = toy->id;
    req->opt.auth_token = toy->secret;
    req->status = to;
    return CALL(world, nm_node_update_response, RPC_node_update_status, req);
}

static void allocs_of_a_down_node_are_replaced_in_parts(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world), *other;
    const struct nm_node_update_response *response;

    world_fill_node(world, toy);
    other = toy_new(world);
    toy->up = false;
    response = toy_set_status(world, toy, "down");
    assert_int_equal(response->eval_ids.n, JOBS); /* one evaluation for each job */
    assert_true(response->eval_create_index > response->node_modify_index);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(node_count_live(world, toy->id), 0);
    assert_int_equal(node_count_live(world, other->id), JOBS);
    assert_in_range(changes_take_most(), 1, FEW);
}

static void allocs_of_a_purged_node_are_replaced_in_parts(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world), *other;
    struct nm_node_deregister_request *req = REQ(world, nm_node_deregister_request);
    const struct nm_node_update_response *response;

    world_fill_node(world, toy);
    other = toy_new(world);
    toy->up = false;
    req->node_id = toy->id;
    response = CALL(world, nm_node_update_response, RPC_node_deregister, req);
    assert_int_equal(response->eval_ids.n, JOBS);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(node_count_live(world, other->id), JOBS);
    assert_in_range(changes_take_most(), 1, FEW);
}

static void drain_is_done_in_parts(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world), *other;
    struct nm_node_update_drain_request *req = REQ(world, nm_node_update_drain_request);
    const struct nm_node *node;

    world_fill_node(world, toy);
    other = toy_new(world);
    req->node_id = toy->id;
    req->drain_strategy = NM_NEW(nm_arena_of(req), nm_drain_strategy);
    req->drain_strategy->deadline.ns = -1;
    CALL(world, nm_node_drain_update_response, RPC_node_update_drain, req);
    world_advance(world, 10 * NM_SECOND);
    node = store_node(world->server->store, toy->id);
    assert_null(node->drain_strategy);
    assert_string_equal(node->last_drain->status, "complete");
    assert_int_equal(node_count_live(world, toy->id), 0);
    assert_int_equal(node_count_live(world, other->id), JOBS);
    assert_in_range(changes_take_most(), 1, FEW);
}

/* Creates a job with JOBS allocations in this number of groups. */
static struct nm_job *job_new_large(struct world *world, int groups, const char *version)
{
    struct nm_buf buffer = { 0 };
    struct nm_job *job;

    nm_buf_printf(&buffer, "{\"ID\":\"large\",\"Name\":\"large\",\"Type\":\"service\","
                           "\"Datacenters\":[\"dc1\"],\"TaskGroups\":[");
    for (int i = 0; i < groups; i++)
        nm_buf_printf(
            &buffer,
            "%s{\"Name\":\"g%d\",\"Count\":%d,\"Update\":{\"MaxParallel\":%d,"
            "\"HealthCheck\":\"task_states\",\"MinHealthyTime\":1000000,"
            "\"HealthyDeadline\":60000000000,\"ProgressDeadline\":120000000000},"
            "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\",\"Env\":{\"V\":\"%s\"},"
            "\"Resources\":{\"CPU\":10,\"MemoryMB\":10}}]}",
            i ? "," : "", i, JOBS / groups, JOBS / groups, version);
    nm_buf_printf(&buffer, "]}");
    job = job_from_json(world, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return job;
}

/* Runs two versions of the job. The result must be the same as with a single log
 * entry. */
static void check_large_job_runs(struct world *world, int groups)
{
    struct toy *toy = toy_new(world);
    const struct nm_job_summary *sum;
    const struct nm_deployment *deployment;

    server_on_fact(world->server, on_fact_count, NULL);
    for (uint64_t version = 0; version < 2; version++) {
        job_submit(world, job_new_large(world, groups, version ? "b" : "a"));
        world_advance(world, 20 * NM_SECOND);
        assert_int_equal(job_count_running(world, "large", version), JOBS);
        assert_int_equal(node_count_live(world, toy->id), JOBS);
        deployment = job_latest_deployment(world, "large");
        assert_int_equal(deployment->job_version, version);
        assert_string_equal(deployment->status, "successful");
        assert_int_equal(deployment->task_groups.n, groups);
        for (uint32_t i = 0; i < deployment->task_groups.n; i++) {
            const struct nm_deployment_state *state = deployment->task_groups.v[i];

            assert_int_equal(state->placed_allocs, JOBS / groups);
            assert_int_equal(state->healthy_allocs, JOBS / groups);
        }
        sum = store_summary(world->server->store, "default", "large");
        for (uint32_t i = 0; i < sum->summary.n; i++) {
            const struct nm_task_group_summary *summary = sum->summary.v[i];

            assert_int_equal(summary->running, JOBS / groups);
            assert_int_equal(summary->starting + summary->queued, 0);
        }
        assert_in_range(changes_take_most(), 1, FEW);
    }
}

static void job_with_many_groups_runs(void **state)
{
    check_large_job_runs(*state, 50);
}

static void group_with_many_allocs_runs(void **state)
{
    check_large_job_runs(*state, 1);
}

static void health_records_each_group_of_large_jobs(void **state)
{
    enum { JOB_COUNT = 5, GROUP_COUNT = 40, NAME_BYTES = 2000 };
    struct world *world = *state;

    toy_new(world);
    for (int i = 0; i < JOB_COUNT; i++) {
        struct nm_job *job = job_new_small(world, i);
        struct nm_arena *arena = nm_arena_of(job);

        while (job->task_groups.n < GROUP_COUNT) {
            struct nm_task_group *group =
                nm_arena_mem(arena, job->task_groups.v[0], sizeof *group);

            group->name = nm_arena_printf(arena, "%0*u", NAME_BYTES, job->task_groups.n);
            nm_list_push(arena, &job->task_groups, group);
        }
        job_submit(world, job);
    }
    world_advance(world, 5 * NM_SECOND);
    for (int i = 0; i < JOB_COUNT; i++) {
        _cleanup_free_ char *id = nm_asprintf("j%d", i);
        const struct nm_job_health *health =
            store_job_health(world->server->store, "default", id);

        assert_int_equal(health->established.n, GROUP_COUNT);
    }
}

static void toy_start_drain(struct world *world, const struct toy *toy)
{
    struct nm_node_update_drain_request *req = REQ(world, nm_node_update_drain_request);

    req->node_id = toy->id;
    req->drain_strategy = NM_NEW(nm_arena_of(req), nm_drain_strategy);
    CALL(world, nm_node_drain_update_response, RPC_node_update_drain, req);
}

/* Reports for 30 seconds that all allocations are healthy, also outside of a deployment.
 */
static void toy_receive_allocs(struct world *world, const struct toy *toy)
{
    for (int i = 0; i < 30; i++) {
        struct nm_alloc_update_request *req = REQ(world, nm_alloc_update_request);
        const struct nm_alloc *alloc;
        struct store_iter rows;

        world_advance(world, NM_SECOND);
        rows = store_allocs_by_node(world->server->store, toy->id);
        while ((alloc = store_next(&rows)) != NULL) {
            struct nm_alloc *report;

            if (alloc->deployment_status)
                continue;
            report = NM_NEW(nm_arena_of(req), nm_alloc);
            report->id = nm_arena_str(nm_arena_of(req), alloc->id);
            report->node_id = toy->id;
            report->client_status = "running";
            toy_set_health(world, nm_arena_of(req), report);
            nm_list_push(nm_arena_of(req), &req->alloc, report);
        }
        req->opt.auth_token = toy->secret;
        if (req->alloc.n)
            CALL(world, nm_generic_response, RPC_node_update_alloc, req);
    }
}

/* The first drain has only counted the allocations that the next one must move. */
static void later_drains_keep_the_limit_of_a_large_job(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_large(world, 1, "a");
    struct toy *first = toy_new(world), *second, *third;

    NM_AT(nm_task_group, job->task_groups, 0)->count = 20;
    job_submit(world, job);
    world_advance(world, 20 * NM_SECOND);
    second = toy_new(world);
    toy_start_drain(world, first);
    toy_receive_allocs(world, second);
    assert_int_equal(node_count_live(world, second->id), 20);
    toy_start_drain(world, second);
    world_advance(world, 60 * NM_SECOND);
    assert_int_equal(node_count_live(world, second->id), 19); /* no replacement fits */
    third = toy_new(world);
    toy_receive_allocs(world, third);
    assert_int_equal(node_count_live(world, third->id), 20);
    assert_null(store_node(world->server->store, second->id)->drain_strategy);
}

/* A forced reschedule of many failed allocations is split into small log entries. */
static void forced_reschedule_is_done_in_parts(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_large(world, 1, "a");
    struct nm_task_group *group = job->task_groups.v[0];
    struct nm_job_evaluate_request *req = REQ(world, nm_job_evaluate_request);

    toy_new(world);
    server_on_fact(world->server, on_fact_count, NULL);
    world->behavior = TOY_FAILS;
    group->update = NULL;
    group->reschedule_policy = NM_NEW(nm_arena_of(job), nm_reschedule_policy);
    job_submit(world, job);
    world_advance(world, 60 * NM_SECOND);
    assert_string_equal(store_job(world->server->store, "default", "large")->status,
                        "dead");
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), JOBS);
    world->behavior = TOY_HEALTHY;
    changes_take_most();
    req->job_id = "large";
    req->eval_options = NM_NEW(nm_arena_of(req), nm_eval_options);
    req->eval_options->force_reschedule = true;
    CALL(world, nm_job_register_response, RPC_job_evaluate, req);
    world_advance(world, 20 * NM_SECOND);
    assert_int_equal(job_count_running(world, "large", 0), JOBS);
    assert_in_range(changes_take_most(), 1, FEW);
}

/* A job with many allocations is purged in several steps. */
static void purge_is_done_in_parts(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world);
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    server_on_fact(world->server, on_fact_count, NULL);
    job_submit(world, job_new_large(world, 1, "a"));
    world_advance(world, 20 * NM_SECOND);
    assert_int_equal(node_count_live(world, toy->id), JOBS);
    changes_take_most();
    req->job_id = "large";
    req->purge = true;
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
    assert_null(store_job(world->server->store, "default", "large"));
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 0);
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 0);
    assert_in_range(changes_take_most(), 1, FEW);
}

static void no_shutdown_delay_reaches_all_allocs(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world);
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);
    struct store_iter it;
    const struct nm_alloc *alloc;

    server_on_fact(world->server, on_fact_count, NULL);
    job_submit(world, job_new_large(world, 1, "a"));
    world_advance(world, 20 * NM_SECOND);
    changes_take_most();
    req->job_id = "large";
    req->no_shutdown_delay = true;
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
    it = store_allocs_by_job(world->server->store, "default", "large");
    while ((alloc = store_next(&it)) != NULL)
        assert_true(alloc->desired_transition &&
                    alloc->desired_transition->no_shutdown_delay);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(node_count_live(world, toy->id), 0);
    assert_in_range(changes_take_most(), 1, FEW);
}

/* ---- large jobs are processed by worker threads ------------------------------------ */
enum request_stage { CHECKED, WRITTEN, READ, ANSWERED };

static enum request_stage request_stage(struct world *world)
{
    return world->answered                           ? ANSWERED
           : world->server->reading                  ? READ
           : !nm_list_empty(&world->server->written) ? WRITTEN
                                                     : CHECKED;
}

static struct nm_job_register_request *request_new_large(struct world *world)
{
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);

    req->job = job_new_large(world, JOBS, "a");
    return req;
}

static void large_job_is_registered_by_workers(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = request_new_large(world);
    bool was[ANSWERED + 1] = { false };
    const struct nm_job *job;
    void *groups;

    toy_new(world);
    world_send(world, RPC_job_register, req);
    for (was[request_stage(world)] = true; !world->answered;
         was[request_stage(world)] = true)
        sim_step(world->sim, sim_time(world->sim) + NM_SECOND);
    assert_true(was[CHECKED] && was[WRITTEN] && was[READ]);
    assert_non_null(world->resp);
    job = store_job(world->server->store, "default", "large");
    assert_int_equal(job->task_groups.n, JOBS);
    assert_string_equal(job->status, "pending");
    groups = job->task_groups.v;
    world_advance(world, 20 * NM_SECOND);
    job = store_job(world->server->store, "default", "large");
    assert_string_equal(job->status, "running");
    /* the task groups were not copied to change the status */
    assert_ptr_equal(job->task_groups.v, groups);
    assert_int_equal(job_count_running(world, "large", 0), JOBS);
    NM_AT(nm_task_group, req->job->task_groups, JOBS - 1)->name = "g0";
    call_fails(
        world, RPC_job_register, req, 500,
        "1 error occurred:\n\t* Job task group 300 redefines 'g0' from group 1\n\n");
}

/* If the server stops during a registration, the caller gets an answer. The job exists
 * after the restart only if its log entry was written. */
static void server_stop_answers_pending_registrations(void **state)
{
    struct world *world = *state;
    const struct nm_job *job;

    for (enum request_stage at = CHECKED; at < ANSWERED; at++) {
        world_advance(world, NM_SECOND);
        world_send(world, RPC_job_register, request_new_large(world));
        do
            assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
        while (request_stage(world) != at);
        world_restart_server(world, 0, 0);
        assert_true(world->answered && !world->resp);
        while (!server_is_ready(world->server))
            assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
        job = store_job(world->server->store, "default", "large");
        assert_int_equal(job ? job->task_groups.n : 0, at == READ ? JOBS : 0);
    }
}

static size_t work_count; /* number of tasks for worker threads */
static void (*env_work_real)(struct nm_env *env, struct nm_work *work);

static void env_work_counted(struct nm_env *env, struct nm_work *work)
{
    work_count++;
    env_work_real(env, work);
}

/* Job.Validate uses worker threads for large jobs, too, and returns all errors. */
static void large_job_is_validated_by_workers(void **state)
{
    struct world *world = *state;
    struct nm_job_validate_request *req = REQ(world, nm_job_validate_request);
    const struct nm_job_validate_response *response;

    world_advance(world, 10 * NM_SECOND); /* wait until no log entry is pending */
    env_work_real = world->node->env.work;
    world->node->env.work = env_work_counted;
    req->job = job_new_large(world, 2, "a");
    response = CALL(world, nm_job_validate_response, RPC_job_validate, req);
    assert_int_equal(response->validation_errors.n + work_count, 0);
    req->job = job_new_large(world, JOBS, "a");
    response = CALL(world, nm_job_validate_response, RPC_job_validate, req);
    assert_true(response->driver_config_validated);
    assert_int_equal(response->validation_errors.n, 0);
    assert_int_equal(work_count, 2); /* before and after the checks that need the state */
    NM_AT(nm_task_group, req->job->task_groups, JOBS - 1)->name = "g0";
    NM_AT(nm_task_group, req->job->task_groups, JOBS - 2)->name = "g1";
    response = CALL(world, nm_job_validate_response, RPC_job_validate, req);
    assert_int_equal(response->validation_errors.n, 2);
    assert_non_null(strstr(response->error, "group 300 redefines 'g0' from group 1\n"));
    world->node->env.work = env_work_real;
}

/* Another region previews the registration here. */
static void large_job_is_previewed_by_workers(void **state)
{
    struct world *world = *state;
    const struct nm_rollout_prepare_response *response;

    toy_new(world);
    response = CALL(world, nm_rollout_prepare_response, RPC_rollout_prepare,
                    request_new_large(world));
    assert_int_equal(response->version, 0);
    assert_true(response->changes);
    CALL(world, nm_job_register_response, RPC_job_register, request_new_large(world));
    world_advance(world, 20 * NM_SECOND);
    env_work_real = world->node->env.work;
    world->node->env.work = env_work_counted;
    work_count = 0;
    response = CALL(world, nm_rollout_prepare_response, RPC_rollout_prepare,
                    request_new_large(world));
    assert_int_equal(response->version, 1);
    assert_false(response->changes);
    assert_int_equal(work_count, 3); /* one validation and two comparisons */
    world->node->env.work = env_work_real;
}

/* The question to a policy, or the work of a thread, at which a call waits. */
static struct {
    policy_verdict_cb *on_verdict;
    void *arg;
    struct nm_work *work;
} held;

static bool policy_applies(const char *operation, void *arg)
{
    (void)arg;
    return nm_streq(operation, "job.register");
}

static void policy_hold(const struct policy_question *question, policy_verdict_cb *cb,
                        void *cb_arg, void *arg)
{
    (void)question;
    (void)arg;
    assert_null(held.on_verdict);
    held.on_verdict = cb;
    held.arg = cb_arg;
}

static void env_work_held(struct nm_env *env, struct nm_work *work)
{
    (void)env;
    assert_null(held.work);
    held.work = work;
}

/* Sends three calls, of which only one at a time must reach the policy or the thread. */
static void check_calls_take_turns(struct world *world, enum rpc_method_id id,
                                   const void *const requests[3])
{
    /* A caller that disconnects while it waits takes no turn. */
    struct rpc_local *canceled;

    world_send(world, id, requests[0]);
    canceled = rpc_local(world->rpc, id, requests[1], on_answer, world);
    for (int i = 1; i < 3; i++)
        world_send(world, id, requests[i]);
    world_advance(world, NM_SECOND);
    rpc_local_cancel(canceled);
    for (int i = 0; i < 3; i++) {
        world_advance(world, NM_SECOND);
        assert_false(world->answered);
        if (held.work)
            env_work_real(&world->node->env, nm_take(&held.work));
        else
            nm_take (&held.on_verdict)(&(struct policy_verdict){ 0 }, held.arg);
        assert_non_null(world_await(world));
        world->answered = false;
    }
}

static struct nm_job *job_new_parameterized(struct world *world, const char *id,
                                            int text_bytes)
{
    _cleanup_free_ char *text =
        nm_asprintf("{\"ID\":\"%s\",\"Type\":\"batch\",\"ParameterizedJob\":{},"
                    "\"TaskGroups\":[{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\","
                    "\"Driver\":\"mock\",\"Config\":{\"a\":\"%*s\"}}]}]}",
                    id, text_bytes, "");

    return job_from_json(world, text);
}

/* A change of the status stores such a copy, whose own arena is small. */
static void job_store_shallow_copy(struct world *world, const char *id)
{
    struct store *store = world->server->store;
    _cleanup_unref_ struct nm_job *job =
        NM_SHALLOW(NULL, nm_job, store_job_version(store, "default", id, 0));

    store_begin(store, store_latest_index(store));
    store_put(store, STORE_JOB_VERSIONS, job);
    store_end(store);
}

static void job_store_grown(struct world *world, const char *id)
{
    job_store_shallow_copy(world, id);
    nm_arena_get(nm_arena_of(store_job_version(world->server->store, "default", id, 0)),
                 4 << 20);
}

/* A short request can need many times the memory of the stored job while it waits. */
static void large_jobs_are_copied_by_one_call_at_a_time(void **state)
{
    static const char *const ids[] = { "a", "b", "c" };
    const void *dispatches[3], *diffs[3], *plans[3], *updates[3];
    struct nm_job_validate_request *light;
    struct nm_job_deregister_request *stop;
    struct world *world = *state;

    for (int i = 0; i < 3; i++) {
        struct nm_job_register_request *update = REQ(world, nm_job_register_request);
        struct nm_job_dispatch_request *dispatch = REQ(world, nm_job_dispatch_request);
        struct nm_job_versions_request *versions = REQ(world, nm_job_versions_request);
        struct nm_job_plan_request *plan = REQ(world, nm_job_plan_request);

        job_submit(world, job_new_parameterized(world, ids[i], 4 << 20));
        job_store_shallow_copy(world, ids[i]);
        versions->job_id = dispatch->job_id = ids[i];
        versions->diffs = true;
        plan->job = update->job = job_new_parameterized(world, ids[i], 1);
        updates[i] = update;
        dispatches[i] = dispatch;
        diffs[i] = versions;
        plans[i] = plan;
    }
    world_advance(world, NM_SECOND);
    env_work_real = world->node->env.work;
    world->node->env.work = env_work_held;
    check_calls_take_turns(world, RPC_job_get_job_versions, diffs);
    world->node->env.work = env_work_real;
    endpoints_set_policy(world->server,
                         &(struct endpoints_policy){ policy_applies, policy_hold, NULL });
    check_calls_take_turns(world, RPC_job_plan, plans);
    check_calls_take_turns(world, RPC_rollout_prepare, updates);
    check_calls_take_turns(world, RPC_job_dispatch, dispatches);
    check_calls_take_turns(world, RPC_job_register, updates);

    /* A plan of a large job delays neither writes nor small jobs. */
    world_send(world, RPC_job_plan, plans[0]);
    world_advance(world, NM_SECOND);
    light = REQ(world, nm_job_validate_request);
    light->job = job_new_parameterized(world, "light", 1);
    world_call(world, RPC_job_validate, light);
    stop = REQ(world, nm_job_deregister_request);
    stop->job_id = "a";
    world_call(world, RPC_job_deregister, stop);
    world->answered = false;
    nm_take (&held.on_verdict)(&(struct policy_verdict){ 0 }, held.arg);
    assert_non_null(world_await(world));
}

/* A job that grows while small plans wait does not let them all start. */
static void waiting_calls_are_weighed_again(void **state)
{
    struct world *world = *state;
    struct nm_job_plan_request *plan = REQ(world, nm_job_plan_request);
    struct nm_job_plan_request *other = REQ(world, nm_job_plan_request);

    job_submit(world, job_new_parameterized(world, "first", 4 << 20));
    job_submit(world, job_new_parameterized(world, "grows", 300 << 10));
    other->job = job_new_parameterized(world, "first", 1);
    plan->job = job_new_parameterized(world, "grows", 1);
    endpoints_set_policy(world->server,
                         &(struct endpoints_policy){ policy_applies, policy_hold, NULL });
    world_send(world, RPC_job_plan, other);
    for (int i = 0; i < 2; i++)
        world_send(world, RPC_job_plan, plan);
    world_advance(world, NM_SECOND);
    job_store_grown(world, "grows");
    for (int i = 0; i < 3; i++) {
        world->answered = false;
        assert_non_null(held.on_verdict);
        nm_take (&held.on_verdict)(&(struct policy_verdict){ 0 }, held.arg);
        assert_non_null(world_await(world));
        world_advance(world, NM_SECOND);
    }
}

/* The other region can wait for the same queue with a stop of its own. */
static void stop_in_all_regions_delays_no_other_stop(void **state)
{
    static const char *const ids[] = { "everywhere", "here" };
    struct world *world = *state;
    struct store *store = world->server->store;
    struct nm_multiregion_region *region;
    struct nm_arena *arena;
    struct nm_job *job;

    for (int i = 0; i < 2; i++)
        job_submit(world, job_new_parameterized(world, ids[i], 4 << 20));
    job = (void *)(uintptr_t)store_job(store, "default", ids[0]);
    arena = nm_arena_of(job);
    region = NM_NEW(arena, nm_multiregion_region);
    region->name = "other";
    job->multiregion = NM_NEW(arena, nm_multiregion);
    nm_list_push(arena, &job->multiregion->regions, region);
    for (int i = 0; i < 2; i++) {
        struct nm_job_deregister_request *stop = REQ(world, nm_job_deregister_request);

        stop->job_id = ids[i];
        stop->global = i == 0;
        world_send(world, RPC_job_deregister, stop);
    }
    world_advance(world, NM_SECOND);
    assert_true(store_job(store, "default", ids[0])->stop);
    assert_true(store_job(store, "default", ids[1])->stop);
    assert_true(store_job(store, "default", ids[1])->job_modify_index <
                store_job(store, "default", ids[0])->job_modify_index);
}

struct subscriber {
    struct rpc_stream_call *stream;
    size_t bytes;
};

static size_t subscribers_most_bytes;

static size_t subscriber_on_data(const void *data, size_t size, void *arg)
{
    struct subscriber *subscriber = arg;
    /* A local call begins with the handler's struct. */
    size_t queued_bytes = rpc_stream_count_queued((const void *)subscriber->stream);

    (void)data;
    subscriber->bytes += size;
    subscribers_most_bytes = NM_MAX(subscribers_most_bytes, queued_bytes);
    return 0;
}

static void subscriber_start(struct world *world, struct subscriber *subscriber)
{
    static const struct rpc_stream_events events = { .data = subscriber_on_data };

    *subscriber = (struct subscriber){ 0 };
    subscriber->stream =
        rpc_stream_local(world->rpc, RPC_event_stream,
                         REQ(world, nm_event_stream_request), &events, subscriber);
}

/* The second half of the subscribers reads the event from the ring. */
static void large_event_is_copied_for_few_subscribers_at_a_time(void **state)
{
    enum { COUNT = 100 };
    struct world *world = *state;
    struct subscriber subscribers[COUNT];

    for (int i = 0; i < COUNT; i++) {
        if (i == COUNT / 2)
            job_submit(world, job_new_parameterized(world, "large", 1 << 20));
        subscriber_start(world, &subscribers[i]);
    }
    world_advance(world, NM_SECOND);
    for (int i = 0; i < COUNT; i++) {
        assert_true(subscribers[i].bytes > 1 << 20);
        rpc_stream_cancel(subscribers[i].stream);
    }
    world_advance(world, NM_SECOND);
    assert_in_range(subscribers_most_bytes, 1, 34 << 20);
}

static void event_ring_keeps_few_large_jobs(void **state)
{
    struct world *world = *state;
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);
    struct nm_job_deregister_request *purge = REQ(world, nm_job_deregister_request);
    struct subscriber subscriber;

    options->namespace_bytes_max = 256 << 20;
    purge->job_id = "large";
    purge->purge = true;
    for (int i = 0; i < 10; i++) {
        job_submit(world, job_new_parameterized(world, "large", 8 << 20));
        world_call(world, RPC_job_deregister, purge);
    }
    subscriber_start(world, &subscriber);
    world_advance(world, NM_SECOND);
    rpc_stream_cancel(subscriber.stream);
    world_advance(world, NM_SECOND);
    assert_in_range(subscriber.bytes, 64 << 20, 140 << 20);
}

static void idle_server_packs_allocs(void **state)
{
    struct world *world = *state;
    struct store *store = world->server->store;
    struct store_iter allocs;
    uint64_t index;
    int64_t end_ns;

    toy_new(world);
    job_submit(world, job_new_small(world, 0));
    world_advance(world, NM_MINUTE);
    world_call(world, RPC_system_reconcile, REQ(world, nm_generic_request));
    allocs = store_allocs_by_job(store, "default", "j0");
    assert_non_null(store_next(&allocs));
#ifdef NM_SANITIZED /* Other builds keep some allocations open. */
    assert_true(store_has_allocs_to_pack(store));
#endif
    index = store_latest_index(store);
    /* world_advance() would let the node read its allocation again. */
    end_ns = sim_time(world->sim) + 2 * NM_SECOND;
    while (sim_step(world->sim, end_ns)) {
    }
    assert_int_equal(store_latest_index(store), index);
    assert_false(store_has_allocs_to_pack(store));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(large_job_is_registered_by_workers),
        WORLD_TEST(server_stop_answers_pending_registrations),
        WORLD_TEST(allocs_of_a_down_node_are_replaced_in_parts),
        WORLD_TEST(allocs_of_a_purged_node_are_replaced_in_parts),
        WORLD_TEST(drain_is_done_in_parts),
        WORLD_TEST(later_drains_keep_the_limit_of_a_large_job),
        WORLD_TEST(job_with_many_groups_runs),
        WORLD_TEST(group_with_many_allocs_runs),
        WORLD_TEST(health_records_each_group_of_large_jobs),
        WORLD_TEST(large_job_is_validated_by_workers),
        WORLD_TEST(large_job_is_previewed_by_workers),
        WORLD_TEST(large_jobs_are_copied_by_one_call_at_a_time),
        WORLD_TEST(waiting_calls_are_weighed_again),
        WORLD_TEST(stop_in_all_regions_delays_no_other_stop),
        WORLD_TEST(large_event_is_copied_for_few_subscribers_at_a_time),
        WORLD_TEST(event_ring_keeps_few_large_jobs),
        WORLD_TEST(forced_reschedule_is_done_in_parts),
        WORLD_TEST(purge_is_done_in_parts),
        WORLD_TEST(no_shutdown_delay_reaches_all_allocs),
        WORLD_TEST(idle_server_packs_allocs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

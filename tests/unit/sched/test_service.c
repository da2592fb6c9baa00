/* SPDX-License-Identifier: Apache-2.0 */
/* Scenarios with service and batch jobs. */
#include "world.h"

static void allocs_are_spread_over_nodes(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 3);
    world_put_job(&world, job_new("service", 3));
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 3);
    for (int i = 0; i < 3; i++)
        assert_non_null(world_find_alloc(&world, i));
    assert_int_equal(world_count_on_node(&world, "n1"), 1); /* job anti-affinity */
    assert_int_equal(world_count_on_node(&world, "n2"), 1);
    assert_int_equal(world_desired_updates(&world)->place, 3);
    assert_string_equal(world.out.eval->status, "complete");
    assert_int_equal(nm_int_map_get(&world.out.eval->queued_allocations, "g"), 0);
    assert_int_equal(world.out.evals.n, 0);
    assert_string_equal(world_find_alloc(&world, 0)->name, "j.g[0]");
    assert_int_equal(world_find_alloc(&world, 0)->metrics->nodes_evaluated, 3);
    assert_int_equal(world_find_alloc(&world, 0)->metrics->score_meta_data.n, 3);
    /* nothing is left to do */
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_desired_updates(&world)->ignore, 3);
    assert_int_equal(world.out.plan->node_allocation.n, 0);
    world_done(&world);
}

/* Places an allocation on node "n1", which it fills better, or "n2", which has more free
 * resources. Returns the ID of the chosen node. */
static const char *world_choose_node(struct world *world)
{
    struct nm_node *large = node_new("n2");

    large->node_resources->cpu->cpu_shares *= 4;
    large->node_resources->memory->memory_mb *= 4;
    world_add_nodes(world, 1);
    world_put_node(world, large);
    world_put_job(world, job_new("service", 1));
    world_evaluate_job(world, "job-register");
    return world_find_alloc(world, 0)->node_id;
}

/* Each member of a node pool's scheduler_config overrides that of the cluster. */
static void pool_settings_override_the_cluster(void **state)
{
    static const struct {
        const char *cluster, *pool, *node;
    } rows[] = { { "binpack", NULL, "n1" },
                 { "binpack", "", "n1" },
                 { "binpack", "spread", "n2" },
                 { "spread", "", "n2" },
                 { "spread", "binpack", "n1" } };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_node_pool *pool = NM_MAKE(nm_node_pool);
        struct nm_node_pool_scheduler_configuration *own =
            NM_NEW(nm_arena_of(pool), nm_node_pool_scheduler_configuration);
        struct sched_pool_rules rules;
        struct world world;

        world_init(&world);
        world.config = NM_MAKE(nm_scheduler_configuration);
        world.config->scheduler_algorithm = rows[i].cluster;
        world.config->memory_oversubscription_enabled = true;
        pool->name = "default";
        if (rows[i].pool) {
            own->scheduler_algorithm = rows[i].pool;
            pool->scheduler_configuration = own;
        }
        store_begin(world.st, ++world.index);
        store_put(world.st, STORE_NODE_POOLS, pool);
        store_end(world.st);
        rules = sched_pool_rules(world.st, "default", world.config);
        assert_true(rules.oversubscribe);
        NM_SET(nm_node_pool_scheduler_configuration, own,
               memory_oversubscription_enabled);
        rules = sched_pool_rules(world.st, "default", world.config);
        assert_int_equal(rules.oversubscribe, !rows[i].pool);
        assert_string_equal(world_choose_node(&world), rows[i].node);
        nm_unref(pool);
        world_done(&world);
    }
}

static void job_is_scaled_down_up_and_stopped(void **state)
{
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    world_put_job(&world, job_new("service", 4));
    world_evaluate_job(&world, "job-register");
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-scaling");
    assert_int_equal(world_count_running(&world), 2);
    assert_non_null(world_find_alloc(&world, 0));
    assert_non_null(world_find_alloc(&world, 1));
    assert_int_equal(world_desired_updates(&world)->stop, 2);
    assert_int_equal(world_desired_updates(&world)->in_place_update, 2);
    job = world_copy_job(&world);
    job_group(job)->count = 5;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-scaling");
    assert_int_equal(world_count_running(&world), 5);
    for (int i = 0; i < 5; i++)
        assert_non_null(world_find_alloc(&world, i));
    job = world_copy_job(&world);
    job->stop = true;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-deregister");
    assert_int_equal(world_count_running(&world), 0);
    assert_int_equal(world_desired_updates(&world)->stop, 5);
    world_done(&world);
}

static void failed_placement_has_its_reasons(void **state)
{
    struct world world;
    struct nm_job *job;
    const struct nm_alloc_metric *metric;
    const struct nm_resources *resources;
    const struct nm_eval *blocked;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    job = job_new("service", 3);
    job_task(job)->resources->cpu = 90000;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 0);
    metric = nm_dict_get(&world.out.eval->failed_tg_allocs, "g");
    assert_non_null(metric);
    assert_int_equal(metric->nodes_evaluated, 1);
    assert_int_equal(metric->nodes_exhausted, 1);
    assert_int_equal(metric->nodes_in_pool, 1);
    assert_int_equal(nm_int_map_get(&metric->nodes_available, "dc1"), 1);
    assert_int_equal(nm_int_map_get(&metric->dimension_exhausted, "cpu"), 1);
    assert_int_equal(metric->coalesced_failures, 2);
    resources = nm_dict_get(&metric->resources_exhausted, "t");
    assert_int_equal(resources->cpu, 270000);
    assert_int_equal(nm_int_map_get(&world.out.eval->queued_allocations, "g"), 3);
    assert_int_equal(world.out.evals.n, 1);
    blocked = world.out.evals.v[0];
    assert_string_equal(blocked->status, "blocked");
    assert_string_equal(blocked->triggered_by, "queued-allocs");
    assert_string_equal(blocked->status_description,
                        "created to place remaining allocations");
    assert_string_equal(world.out.eval->blocked_eval, blocked->id);
    assert_int_equal(blocked->class_eligibility.n, 1);
    assert_int_equal(blocked->class_eligibility.v[0], 1);
    assert_string_equal(world.out.eval->status, "complete");
    /* the evaluation stays blocked when it is processed again */
    {
        struct nm_eval *again = NM_COPY(NULL, nm_eval, blocked);

        world_run_eval(&world, again);
        assert_true(world.out.reblock);
        assert_string_equal(world.out.eval->status, "blocked");
        assert_int_equal(world.out.evals.n, 0);
        nm_unref(again);
    }
    world_done(&world);
}

static void filtered_nodes_are_counted_by_reason(void **state)
{
    struct world world;
    struct nm_job *job;
    const struct nm_alloc_metric *metric;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    job = job_new("service", 1);
    job_add_constraint(job, &job->constraints, "${attr.kernel.name}", "=", "plan9");
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    metric = nm_dict_get(&world.out.eval->failed_tg_allocs, "g");
    assert_int_equal(metric->nodes_filtered, 2);
    assert_int_equal(
        nm_int_map_get(&metric->constraint_filtered, "${attr.kernel.name} = plan9"), 1);
    assert_int_equal(
        nm_int_map_get(&metric->constraint_filtered, "computed class ineligible"), 1);
    assert_int_equal(((struct nm_eval *)world.out.evals.v[0])->class_eligibility.v[0], 0);
    job = world_copy_job(&world);
    job->constraints.n = 0;
    job_task(job)->driver = "docker";
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    metric = nm_dict_get(&world.out.eval->failed_tg_allocs, "g");
    assert_int_equal(nm_int_map_get(&metric->constraint_filtered, "missing drivers"), 1);
    job = world_copy_job(&world);
    job->datacenters.n = 0;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    metric = nm_dict_get(&world.out.eval->failed_tg_allocs, "g");
    assert_int_equal(metric->nodes_evaluated, 0);
    assert_int_equal(metric->nodes_in_pool, 0);
    assert_int_equal(metric->nodes_available.n, 0);
    assert_non_null(metric->nodes_available.v);
    world_done(&world);
}

static void drivers_run_only_their_namespaces(void **state)
{
    static const struct {
        const char *key, *names;
        bool accepts;
    } rows[] = {
        { "driver.exec.old_runtime_namespaces", "", false },
        { "driver.exec.old_runtime_namespaces", "def,default2", false },
        { "driver.exec.old_runtime_namespaces", "shop,default", true },
        { "driver.other.old_runtime_namespaces", "shop", true },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_node *node = node_new("restricted");
        struct nm_job *job = job_new("service", 2);
        struct world world;

        nm_map_set(nm_arena_of(node), &node->attributes, rows[i].key, rows[i].names);
        job_add_constraint(job, &job->constraints, "", "distinct_hosts", "true");
        world_init(&world);
        world_add_nodes(&world, 1);
        world_put_node(&world, node);
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world.out.placed.n, rows[i].accepts ? 2 : 1);
        if (!rows[i].accepts)
            assert_string_equal(world_find_alloc(&world, 0)->node_id, "n1");
        world_done(&world);
    }
}

/* A proxy of the service mesh can run as a program on a node without a container engine.
 * A proxy with an image of its own cannot. */
static void proxies_run_without_a_container_engine(void **state)
{
    static const char *const images[] = { "${meta.connect.sidecar_image}", "envoy:1" };
    struct nm_node *node = node_new("n1");

    (void)state;
    nm_map_set(nm_arena_of(node), &node->attributes, "connect.proxy.driver", "exec");
    for (size_t i = 0; i < NM_COUNT(images); i++) {
        struct nm_job *job = job_new("service", 1);
        struct nm_arena *arena = nm_arena_of(job);
        struct nm_task *task = job_task(job);
        struct world world;

        task->driver = "docker";
        task->kind = "connect-proxy:web";
        task->config = nm_value_map(arena);
        nm_value_put(arena, task->config, "image", nm_value_str(arena, images[i]));
        world_init(&world);
        world_put_node(&world, NM_COPY(NULL, nm_node, node));
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world.out.eval->failed_tg_allocs.n, i);
        world_done(&world);
    }
    nm_unref(node);
}

static void allocs_of_a_down_node_are_replaced(void **state)
{
    struct world world;
    const struct nm_alloc *al;
    char *was;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    world_put_job(&world, job_new("service", 1));
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    was = strdup(world_find_alloc(&world, 0)->id);
    world_add_nodes(&world, 2); /* registers n1 again, and adds n2 */
    world_set_node_status(&world, "n1", "down");
    world_evaluate_job(&world, "node-update");
    al = store_alloc(world.st, was);
    assert_string_equal(al->client_status, "lost");
    assert_string_equal(al->desired_status, "stop");
    assert_string_equal(al->desired_description, "alloc is lost since its node is down");
    al = world_find_alloc(&world, 0);
    assert_string_equal(al->node_id, "n2");
    assert_string_equal(al->previous_allocation, was);
    assert_int_equal(world_desired_updates(&world)->stop, 1);
    assert_int_equal(world_desired_updates(&world)->place, 1);
    free(was);
    world_done(&world);
}

static void failed_alloc_is_rescheduled_after_its_delay(void **state)
{
    struct world world;
    struct nm_job *job;
    struct nm_eval *later;
    const struct nm_alloc *al;
    char *was;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    job = job_new("service", 1);
    job_add_reschedule(job, 30 * NM_SECOND, true, 0);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    was = strdup(world_find_alloc(&world, 0)->id);
    world_report_alloc(&world, world_find_alloc(&world, 0), "failed");
    /* The first follow-up evaluation is missing from the state. */
    later = world_new_eval(&world, "service", "alloc-failure");
    world_process_eval(&world, later, true, NULL);
    world.out.evals.n = 0;
    world_apply_plan(&world, world.out.plan);
    nm_unref(later);
    world_evaluate_job(&world, "alloc-failure");
    assert_int_equal(world_count_running(&world), 0);
    assert_int_equal(world_desired_updates(&world)->reschedule_later, 1);
    assert_int_equal(world.out.evals.n, 1);
    later = NM_COPY(NULL, nm_eval, world.out.evals.v[0]);
    assert_string_equal(later->triggered_by, "alloc-reschedule");
    assert_string_equal(later->status, "pending");
    assert_string_equal(later->status_description, "created for delayed rescheduling");
    assert_true(nm_time_to_ns(later->wait_until) == world.now + 30 * NM_SECOND);
    assert_string_equal(store_alloc(world.st, was)->followup_eval_id, later->id);
    /* an evaluation before the end of the delay changes nothing */
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world.out.evals.n, 0);
    assert_int_equal(world_count_running(&world), 0);
    world.now += 30 * NM_SECOND;
    world_run_eval(&world, later);
    assert_int_equal(world_count_running(&world), 1);
    al = world_find_alloc(&world, 0);
    assert_string_equal(al->previous_allocation, was);
    assert_int_equal(al->reschedule_tracker->events.n, 1);
    /* the previous node has a penalty */
    assert_string_not_equal(al->node_id, store_alloc(world.st, was)->node_id);
    assert_string_equal(store_alloc(world.st, was)->desired_status, "stop");
    assert_string_equal(store_alloc(world.st, was)->desired_description, "");
    nm_unref(later);
    free(was);
    world_done(&world);
}

/* A forced reschedule ignores the delay and the limit of the policy. Otherwise, a job
 * that failed completely could not be started again (as in Nomad 2.0.5). */
static void forced_reschedule_ignores_the_policy(void **state)
{
    for (int tries = 0; tries < 2; tries++) {
        struct nm_job *job = job_new("batch", 1);
        struct nm_alloc *al;
        struct world world;

        (void)state;
        world_init(&world);
        world_add_nodes(&world, 1);
        job_add_reschedule(job, NM_HOUR, tries > 0, 0);
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        al = world_copy_alloc(&world, world_find_alloc(&world, 0)->id);
        al->desired_transition = NM_NEW(nm_arena_of(al), nm_desired_transition);
        al->desired_transition->force_reschedule = true;
        world.index++;
        world_put_alloc(&world, al);
        world_report_alloc(&world, world_find_alloc(&world, 0), "failed");
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world_count_running(&world), 1);
        world_done(&world);
    }
}

/* If the count is set to 0, allocations that have ended are marked as stopped, too. */
static void ended_allocs_are_stopped_at_count_zero(void **state)
{
    struct nm_job *job = job_new("batch", 2);
    struct store_iter it;
    const struct nm_alloc *al;
    struct world world;
    int n = 0;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "complete");
    job = world_copy_job(&world);
    job_group(job)->count = 0;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    it = store_allocs_by_job(world.st, "default", "j");
    while ((al = store_next(&it)) != NULL)
        n += nm_streq(al->desired_status, "stop");
    assert_int_equal(n, 2);
    world_done(&world);
}

static void reschedule_ends_after_the_last_attempt(void **state)
{
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    job = job_new("batch", 1);
    job_add_reschedule(job, 0, false, 1);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_alloc(&world, world_find_alloc(&world, 0), "failed");
    world_evaluate_job(&world, "alloc-failure");
    assert_int_equal(world_count_running(&world), 1);
    world.now += 5 * NM_SECOND;
    world_report_alloc(&world, world_find_alloc(&world, 0), "failed");
    world_evaluate_job(&world, "alloc-failure");
    assert_int_equal(world_count_running(&world), 0);
    assert_int_equal(world.out.evals.n, 0);
    world_done(&world);
}

static void completed_batch_work_runs_only_in_new_versions(void **state)
{
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    world_put_job(&world, job_new("batch", 2));
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 2);
    assert_null(world_latest_deployment(&world));
    world_report_all(&world, "complete");
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_running(&world), 0);
    assert_int_equal(world_desired_updates(&world)->place, 0);
    /* a node that goes down afterwards changes nothing */
    world_set_node_status(&world, "n1", "down");
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_running(&world), 0);
    /* a new version runs again */
    job = world_copy_job(&world);
    job_task(job)->driver = "raw_exec";
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 2);
    world_done(&world);
}

static void drained_alloc_migrates_when_marked(void **state)
{
    struct world world;
    struct nm_alloc *al;
    const char *node;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    world_put_job(&world, job_new("service", 1));
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    node = nm_streq(world_find_alloc(&world, 0)->node_id, "n1") ? "n1" : "n2";
    {
        struct nm_node *n = world_copy_node(&world, node);

        n->drain_strategy = NM_NEW(nm_arena_of(n), nm_drain_strategy);
        n->scheduling_eligibility = "ineligible";
        world_put_node(&world, n);
    }
    world_evaluate_job(&world, "node-update");
    /* no allocation has the migrate flag yet */
    assert_int_equal(world_desired_updates(&world)->ignore, 1);
    al = world_copy_alloc(&world, world_find_alloc(&world, 0)->id);
    al->desired_transition->migrate = true;
    NM_SET(nm_desired_transition, al->desired_transition, migrate);
    world_put_alloc(&world, al);
    world_evaluate_job(&world, "node-drain");
    assert_int_equal(world_desired_updates(&world)->migrate, 1);
    assert_int_equal(world_count_running(&world), 1);
    assert_string_not_equal(world_find_alloc(&world, 0)->node_id, node);
    world_done(&world);
}

static void reconnected_alloc_replaces_its_replacement(void **state)
{
    struct world world;
    struct nm_job *job;
    const struct nm_alloc *al;
    char *orig, *node;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    job = job_new("service", 1);
    job_group(job)->disconnect = NM_NEW(nm_arena_of(job), nm_disconnect_strategy);
    job_group(job)->disconnect->lost_after.ns = NM_HOUR;
    job_group(job)->disconnect->reconcile = "keep_original";
    job_add_reschedule(job, 0, true, 0);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    orig = strdup(world_find_alloc(&world, 0)->id);
    node = strdup(world_find_alloc(&world, 0)->node_id);
    world_set_node_status(&world, node, "disconnected");
    world_evaluate_job(&world, "node-update");
    al = store_alloc(world.st, orig);
    assert_string_equal(al->client_status, "unknown");
    assert_string_equal(al->desired_status, "run");
    /* the disconnected allocation and its replacement */
    assert_int_equal(world_count_running(&world), 2);
    assert_int_equal(world.out.evals.n, 1);
    assert_string_equal(((struct nm_eval *)world.out.evals.v[0])->triggered_by,
                        "max-disconnect-timeout");
    assert_int_equal(world_desired_updates(&world)->disconnect, 1);
    /* the next evaluation has the same result */
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_running(&world), 2);
    assert_int_equal(world.out.evals.n, 0);
    world_set_node_status(&world, node, "ready");
    world_report_alloc(&world, store_alloc(world.st, orig), "running");
    world_evaluate_job(&world, "reconnect");
    assert_int_equal(world_count_running(&world), 1);
    assert_string_equal(world_find_alloc(&world, 0)->id, orig);
    free(orig);
    free(node);
    world_done(&world);
}

enum copy { ORIGINAL, REPLACEMENT };

/* Runs one instance, disconnects its node, and stores the original and its replacement
 * in `ret`. Without `attempts`, the job has `replace = false`. */
static void world_disconnect_original(struct world *world, const char *type,
                                      const char *strategy, int attempts,
                                      const struct nm_alloc *ret[2])
{
    struct nm_job *job = job_new(type, 1);
    struct nm_disconnect_strategy *disconnect =
        NM_NEW(nm_arena_of(job), nm_disconnect_strategy);
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    world_init(world);
    world_add_nodes(world, 2);
    disconnect->lost_after.ns = NM_HOUR;
    disconnect->reconcile = strategy;
    disconnect->replace = attempts > 0;
    NM_SET(nm_disconnect_strategy, disconnect, replace);
    job_group(job)->disconnect = disconnect;
    job_add_reschedule(job, 0, false, attempts);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
    world_report_all(world, "running");
    ret[ORIGINAL] = NM_COPY(NULL, nm_alloc, world_find_alloc(world, 0));
    ret[REPLACEMENT] = NULL;
    world->now += NM_MINUTE;
    world_set_node_status(world, ret[ORIGINAL]->node_id, "disconnected");
    world_evaluate_job(world, "node-update");
    allocs = store_allocs_by_job(world->st, "default", "j");
    while ((alloc = store_next(&allocs)) != NULL)
        if (!nm_streq(alloc->id, ret[ORIGINAL]->id))
            ret[REPLACEMENT] = NM_COPY(NULL, nm_alloc, alloc);
    assert_int_equal(ret[REPLACEMENT] != NULL, attempts > 0);
}

/* Returns 'O' or 'R' if only the original or its replacement is left, and otherwise '?'.
 * Checks that a further evaluation changes nothing, and releases everything. */
static char world_finish_reconnection(struct world *world,
                                      const struct nm_alloc *copies[2])
{
    uint64_t index = store_index(world->st, STORE_ALLOCS);
    char kept = '?';

    world_evaluate_job(world, "node-update");
    assert_int_equal(store_index(world->st, STORE_ALLOCS), index);
    for (int i = ORIGINAL; i <= REPLACEMENT && copies[i]; i++) {
        if (world_count_running(world) == 1 &&
            nm_streq(world_find_alloc(world, 0)->id, copies[i]->id))
            kept = "OR"[i];
        nm_unref(copies[i]);
    }
    world_done(world);
    return kept;
}

/* An allocation is pending while its task waits for a restart. */
static void reconnected_copies_follow_the_reconcile_strategy(void **state)
{
    static const char *const strategies[] = { "keep_original", "keep_replacement",
                                              "best_score", "longest_running" };
    static const struct {
        bool both_disconnect;
        const char *reports[2]; /* NULL: the node does not return */
        const char *kept;       /* for each strategy */
    } cases[] = {
        { false, { "pending", "running" }, "ORRR" },
        { false, { "pending", "pending" }, "OROO" },
        { false, { "pending", "failed" }, "OOOO" },
        { true, { "pending", NULL }, "OROO" },
        { true, { NULL, "pending" }, "RRRR" },
        { true, { NULL, "running" }, "RRRR" },
        { true, { "pending", "running" }, "ORRR" },
        { true, { "running", "pending" }, "OROO" },
    };
    int wrong = 0;

    (void)state;
    for (size_t i = 0; i < 2 * NM_COUNT(cases); i++) {
        const char *const *reports = cases[i / 2].reports;
        char kept[NM_COUNT(strategies) + 1] = "";

        for (size_t k = 0; k < NM_COUNT(strategies); k++) {
            const struct nm_alloc *copies[2];
            struct world world;

            world_disconnect_original(&world, i % 2 ? "batch" : "service", strategies[k],
                                      1, copies);
            if (cases[i / 2].both_disconnect) {
                world_report_alloc(&world, copies[REPLACEMENT], "running");
                world_set_node_status(&world, copies[REPLACEMENT]->node_id,
                                      "disconnected");
                world_evaluate_job(&world, "node-update");
            }
            for (int copy = ORIGINAL; copy <= REPLACEMENT; copy++) {
                if (!reports[copy])
                    continue;
                world_set_node_status(&world, copies[copy]->node_id, "ready");
                world_report_alloc(&world, copies[copy], reports[copy]);
            }
            world_evaluate_job(&world, "reconnect");
            kept[k] = world_finish_reconnection(&world, copies);
        }
        if (!nm_streq(kept, cases[i / 2].kept)) {
            print_error("case %zu keeps %s\n", i / 2, kept);
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

/* The last report of the replacement is "running", and the original waits for a restart.
 */
static void original_stays_if_its_replacement_has_just_lost_contact(void **state)
{
    static const char *const cases[][2] = { { "best_score", "disconnected" },
                                            { "longest_running", "disconnected" },
                                            { "keep_replacement", "down" } };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        const struct nm_alloc *copies[2];
        struct world world;

        world_disconnect_original(&world, "service", cases[i][0], 1, copies);
        world_report_alloc(&world, copies[REPLACEMENT], "running");
        world_set_node_status(&world, copies[REPLACEMENT]->node_id, cases[i][1]);
        world_set_node_status(&world, copies[ORIGINAL]->node_id, "ready");
        world_report_alloc(&world, copies[ORIGINAL], "pending");
        world_evaluate_job(&world, "reconnect");
        assert_int_equal(world_finish_reconnection(&world, copies), 'O');
    }
}

/* A sidecar keeps the status "running" while the main task waits for a restart. */
static void original_with_a_crashed_main_task_displaces_no_replacement(void **state)
{
    static const char *const strategies[] = { "best_score", "longest_running" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(strategies); i++) {
        const struct nm_alloc *copies[2];
        struct nm_task_state *task;
        struct nm_alloc *original;
        struct world world;

        world_disconnect_original(&world, "service", strategies[i], 1, copies);
        world_report_alloc(&world, copies[REPLACEMENT], "running");
        world_set_node_status(&world, copies[ORIGINAL]->node_id, "ready");
        world_report_alloc(&world, copies[ORIGINAL], "running");
        original = world_copy_alloc(&world, copies[ORIGINAL]->id);
        task = nm_dict_get(&original->task_states, "t");
        task->state = "pending";
        world_put_alloc(&world, original);
        world_evaluate_job(&world, "reconnect");
        assert_int_equal(world_finish_reconnection(&world, copies), 'R');
    }
}

/* After a partition, the report and the heartbeat arrive in either order. */
static void original_can_be_reported_before_its_node(void **state)
{
    static const struct {
        const char *strategy;
        bool replaces;
        const char *report;
        char kept;
    } cases[] = {
        { "keep_original", false, "pending", 'O' },
        { "keep_original", true, "pending", 'O' },
        { "keep_original", true, "running", 'O' },
        { "best_score", true, "pending", 'R' },
        { "keep_replacement", true, "pending", 'R' },
        { "keep_replacement", true, "running", 'R' },
    };
    int wrong = 0;

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        const struct nm_alloc *copies[2];
        struct world world;
        char kept;

        world_disconnect_original(&world, "service", cases[i].strategy, cases[i].replaces,
                                  copies);
        world_report_all(&world, "running");
        world_report_alloc(&world, copies[ORIGINAL], cases[i].report);
        world_evaluate_job(&world, "reconnect");
        world_set_node_status(&world, copies[ORIGINAL]->node_id, "initializing");
        world_report_alloc(&world, copies[ORIGINAL], cases[i].report);
        world_evaluate_job(&world, "reconnect");
        kept = world_finish_reconnection(&world, copies);
        if (kept != cases[i].kept) {
            print_error("case %zu keeps %c\n", i, kept);
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

static void lost_replacement_of_an_unknown_original_is_replaced(void **state)
{
    const struct nm_alloc *copies[2];
    struct world world;

    (void)state;
    world_disconnect_original(&world, "service", "best_score", 1, copies);
    world_put_node(&world, node_new("n3"));
    world_set_node_status(&world, copies[REPLACEMENT]->node_id, "disconnected");
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_on_node(&world, "n3"), 1);
    world_finish_reconnection(&world, copies);
}

static void completed_original_stops_a_copy_that_returns_with_it(void **state)
{
    const struct nm_alloc *copies[2];
    struct world world;

    (void)state;
    world_disconnect_original(&world, "batch", "best_score", 1, copies);
    world_report_alloc(&world, copies[REPLACEMENT], "running");
    world_set_node_status(&world, copies[REPLACEMENT]->node_id, "disconnected");
    world_evaluate_job(&world, "node-update");
    for (int copy = ORIGINAL; copy <= REPLACEMENT; copy++) {
        world_set_node_status(&world, copies[copy]->node_id, "ready");
        world_report_alloc(&world, copies[copy], copy ? "running" : "complete");
    }
    world_evaluate_job(&world, "reconnect");
    assert_int_equal(world_count_running(&world), 0);
    world_finish_reconnection(&world, copies);
}

static void two_succeeded_copies_count_as_one_item(void **state)
{
    const struct nm_alloc *copies[2];
    struct world world;
    struct nm_job *job;

    (void)state;
    world_disconnect_original(&world, "batch", "best_score", 1, copies);
    /* With this order of nodes, the plan has overwritten the link to the replacement. */
    assert_true(strcmp(copies[REPLACEMENT]->node_id, copies[ORIGINAL]->node_id) < 0);
    world_set_node_status(&world, copies[ORIGINAL]->node_id, "ready");
    world_report_all(&world, "complete");
    world_evaluate_job(&world, "reconnect");
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    job->adjustments = 1;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-scaling");
    assert_non_null(world_find_alloc(&world, 1));
    nm_unref(copies[ORIGINAL]);
    nm_unref(copies[REPLACEMENT]);
    world_done(&world);
}

/* A successor would take the place of another index, which would never run. */
static void stopped_copy_that_is_reported_early_gets_no_successor(void **state)
{
    const struct nm_alloc *copies[2];
    struct world world;
    struct nm_job *job;

    (void)state;
    world_disconnect_original(&world, "service", "keep_original", 9, copies);
    world_report_alloc(&world, copies[REPLACEMENT], "running");
    world_set_node_status(&world, copies[REPLACEMENT]->node_id, "disconnected");
    world_evaluate_job(&world, "node-update");
    world_set_node_status(&world, copies[ORIGINAL]->node_id, "ready");
    world_report_alloc(&world, copies[ORIGINAL], "running");
    world_evaluate_job(&world, "reconnect");
    world_put_node(&world, node_new("n3"));
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-scaling");
    assert_string_equal(world_find_alloc(&world, 1)->node_id, "n3");
    world_set_node_status(&world, "n3", "disconnected");
    world_report_alloc(&world, copies[REPLACEMENT], "running");
    world_evaluate_job(&world, "reconnect");
    assert_non_null(world_find_alloc(&world, 1));
    assert_int_equal(world_count_running(&world), 2);
    world_finish_reconnection(&world, copies);
}

/* The version in which the job was stopped is no longer stored. Allocations that failed
 * before it must not be rescheduled now. */
static void failures_before_a_stop_are_not_rescheduled(void **state)
{
    struct nm_reschedule_tracker *tracker;
    struct store_iter it;
    const struct nm_alloc *al;
    struct nm_alloc *old;
    struct nm_job *job;
    struct world world;
    int placed = 0;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    job = job_new("service", 1);
    job_add_reschedule(job, 0, true, 0);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    old = world_copy_alloc(&world, world_find_alloc(&world, 0)->id);
    tracker = old->reschedule_tracker = NM_NEW(nm_arena_of(old), nm_reschedule_tracker);
    tracker->last_reschedule = "no placement";
    old->desired_status = "stop";
    old->client_status = "failed";
    old->modify_time = world.now;
    world_put_alloc(&world, old);
    for (int i = 0; i < 2; i++) { /* stop the job, then register it again */
        job = world_copy_job(&world);
        job->stop = i == 0;
        world_put_job(&world, job);
    }
    store_begin(world.st, ++world.index);
    for (uint64_t v = 0; v < 2; v++)
        store_delete(world.st, STORE_JOB_VERSIONS,
                     store_job_version(world.st, "default", "j", v));
    store_end(world.st);
    world_evaluate_job(&world, "job-register");
    it = store_allocs_by_job(world.st, "default", "j");
    while ((al = store_next(&it)) != NULL)
        if (!sched_alloc_terminal(al)) {
            assert_string_equal(al->previous_allocation, "");
            placed++;
        }
    assert_int_equal(placed, 1);
    world_done(&world);
}

/* Two allocations have the same name, and one of them failed and waits for its
 * reschedule. The deployment must not want more allocations than the group has, or it
 * would never end. */
static void deployment_wants_at_most_the_group_count(void **state)
{
    const struct nm_deployment_state *deployment_state;
    struct nm_alloc *twin;
    struct nm_job *job;
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 3);
    job = job_new("service", 3);
    job_add_update(job, 3, 0);
    job_add_reschedule(job, 0, true, 0);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    twin = world_copy_alloc(&world, world_find_alloc(&world, 0)->id);
    twin->id = "11111111-2222-3333-4444-555555555555";
    twin->client_status = "failed";
    twin->modify_time = world.now;
    world_put_alloc(&world, twin);
    job = world_copy_job(&world);
    job_task(job)->driver = "raw_exec";
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    deployment_state = nm_dict_get(&world.out.plan->deployment->task_groups, "g");
    assert_int_equal(deployment_state->desired_total, 3);
    world_done(&world);
}

static void update_without_deployment_has_no_canaries(void **state)
{
    struct nm_job *job = job_new("service", 2);
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    job_add_update(job, 0, 1);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    job = world_copy_job(&world);
    job_task(job)->user = "other";
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_desired_updates(&world)->canary, 0);
    assert_int_equal(world_desired_updates(&world)->destructive_update, 2);
    assert_int_equal(world_count_running(&world), 2);
    world_done(&world);
}

/* Applies only the first log entry of the plan, which has the stops, as if the leader
 * were lost then. The next leader must find out which allocations are replaced (see
 * server/evaluation/plan.c). */
static void world_apply_first_entry(struct world *world, const struct nm_eval *eval)
{
    const struct nm_plan *plan = world->out.plan;

    world->index++;
    for (uint32_t i = 0; i < plan->node_update.n; i++)
        for (uint32_t k = 0; k < plan->node_update.v[i].n; k++) {
            struct nm_alloc *stop = plan->node_update.v[i].v[k];

            assert_true(sched_stop_needs_replacement(stop));
            stop->followup_eval_id = eval->id;
            world_apply_stop(world, stop);
        }
}

static void next_leader_completes_a_partial_plan(void **state)
{
    static const char *const statuses[] = { "failed",
                                            "running" }; /* this allocation is drained */

    (void)state;
    for (size_t k = 0; k < NM_COUNT(statuses); k++) {
        struct nm_job *job = job_new("service", 3);
        const struct nm_alloc *old, *now = NULL;
        struct nm_eval *eval;
        struct world world;
        char id[40];

        world_init(&world);
        world_add_nodes(&world, 3);
        job_add_reschedule(job, 0, false, 5);
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        world_report_all(&world, "running");
        snprintf(id, sizeof id, "%s", world_find_alloc(&world, 1)->id);
        if (k == 0) {
            world_report_alloc(&world, world_find_alloc(&world, 1), "failed");
        } else {
            struct nm_alloc *al = world_copy_alloc(&world, id);

            al->desired_transition = NM_NEW(nm_arena_of(al), nm_desired_transition);
            al->desired_transition->migrate = true;
            world_put_alloc(&world, al);
        }
        eval = world_new_eval(&world, "service", "alloc-failure");
        world_process_eval(&world, eval, true, NULL);
        world_apply_first_entry(&world, eval);
        old = store_alloc(world.st, id);
        assert_true(sched_alloc_terminal(old) && nm_empty(old->next_allocation));
        world_run_eval(&world, eval); /* the next leader processes the same evaluation */
        assert_int_equal(world_count_running(&world), 3);
        now = world_find_alloc(&world, 1);
        assert_string_equal(now->previous_allocation, id);
        if (k == 0) {
            assert_non_null(now->reschedule_tracker);
            assert_int_equal(now->reschedule_tracker->events.n, 1);
        }
        nm_unref(eval);
        world_done(&world);
    }
}

static void node_add_devices(struct nm_node *node, int count)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_device_resource *device = NM_NEW(arena, nm_node_device_resource);

    device->vendor = "acme";
    device->type = "gpu";
    device->name = "x";
    for (int i = 0; i < count; i++) {
        struct nm_node_device *node_device = NM_NEW(arena, nm_node_device);

        node_device->id = nm_arena_printf(arena, "%s-%d", node->id, i);
        node_device->healthy = true;
        nm_list_push(arena, &device->instances, node_device);
    }
    nm_list_push(arena, &node->node_resources->devices, device);
}

/* Runs a task that uses one of the four devices of node "n1", and a quarter of its
 * processors. */
static void world_add_device_job(struct world *world)
{
    struct nm_job *job = job_new("service", 1);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_requested_device *ask = NM_NEW(arena, nm_requested_device);
    struct nm_node *node = node_new("n1");

    node_add_devices(node, 4);
    world_put_node(world, node);
    world_put_node(world, node_new("n2"));
    job->id = "device";
    ask->name = "gpu";
    ask->count = 1;
    job_task(job)->resources->cpu = 1000;
    nm_list_push(arena, &job_task(job)->resources->devices, ask);
    world_put_job(world, job);
}

/* Tasks without devices are placed on nodes without devices, even if they would fill the
 * other node better, because free devices need free processors. */
static void tasks_without_devices_avoid_device_nodes(void **state)
{
    struct world world;
    struct nm_eval *eval;

    (void)state;
    world_init(&world);
    world_add_device_job(&world);
    eval = world_new_eval(&world, "service", "job-register");
    eval->job_id = "device";
    world_run_eval(&world, eval);
    nm_unref(eval);
    assert_int_equal(world_count_on_node(&world, "n1"), 1);
    world_put_job(&world, job_new("service", 1));
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_on_node(&world, "n2"), 1);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(allocs_are_spread_over_nodes),
        cmocka_unit_test(pool_settings_override_the_cluster),
        cmocka_unit_test(job_is_scaled_down_up_and_stopped),
        cmocka_unit_test(failed_placement_has_its_reasons),
        cmocka_unit_test(filtered_nodes_are_counted_by_reason),
        cmocka_unit_test(drivers_run_only_their_namespaces),
        cmocka_unit_test(proxies_run_without_a_container_engine),
        cmocka_unit_test(failures_before_a_stop_are_not_rescheduled),
        cmocka_unit_test(deployment_wants_at_most_the_group_count),
        cmocka_unit_test(update_without_deployment_has_no_canaries),
        cmocka_unit_test(next_leader_completes_a_partial_plan),
        cmocka_unit_test(allocs_of_a_down_node_are_replaced),
        cmocka_unit_test(failed_alloc_is_rescheduled_after_its_delay),
        cmocka_unit_test(forced_reschedule_ignores_the_policy),
        cmocka_unit_test(ended_allocs_are_stopped_at_count_zero),
        cmocka_unit_test(reschedule_ends_after_the_last_attempt),
        cmocka_unit_test(completed_batch_work_runs_only_in_new_versions),
        cmocka_unit_test(drained_alloc_migrates_when_marked),
        cmocka_unit_test(reconnected_alloc_replaces_its_replacement),
        cmocka_unit_test(reconnected_copies_follow_the_reconcile_strategy),
        cmocka_unit_test(original_stays_if_its_replacement_has_just_lost_contact),
        cmocka_unit_test(original_with_a_crashed_main_task_displaces_no_replacement),
        cmocka_unit_test(original_can_be_reported_before_its_node),
        cmocka_unit_test(lost_replacement_of_an_unknown_original_is_replaced),
        cmocka_unit_test(two_succeeded_copies_count_as_one_item),
        cmocka_unit_test(completed_original_stops_a_copy_that_returns_with_it),
        cmocka_unit_test(stopped_copy_that_is_reported_early_gets_no_successor),
        cmocka_unit_test(tasks_without_devices_avoid_device_nodes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

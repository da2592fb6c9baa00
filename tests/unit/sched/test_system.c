/* SPDX-License-Identifier: Apache-2.0 */
/* Scenarios with system and sysbatch jobs and their deployments. */
#include "world.h"

/* Marks all running allocations of the latest deployment as healthy. */
static void world_set_all_healthy(struct world *world)
{
    const struct nm_deployment *deployment =
        nm_ref(store_latest_deployment(world->st, "default", "j"));
    struct store_iter it = store_allocs_by_job(world->st, "default", "j");
    const struct nm_alloc *al;

    while ((al = store_next(&it)) != NULL) {
        if (!sched_alloc_terminal(al) && nm_streq(al->deployment_id, deployment->id))
            world_set_alloc_health(world, al, true);
    }
    nm_unref(deployment);
}

static const struct nm_deployment *latest_deployment(struct world *world)
{
    return store_latest_deployment(world->st, "default", "j");
}

static const struct nm_deployment_state *latest_deployment_group(struct world *world)
{
    return nm_dict_get(&latest_deployment(world)->task_groups, "g");
}

/* Counts the running allocations of version `value` of the job. */
static int count_version(struct world *world, uint64_t value)
{
    struct store_iter it = store_allocs_by_job(world->st, "default", "j");
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(al) && al->job->version == value;
    return n;
}

static void world_init_system_job(struct world *world, int nodes, int64_t max_parallel,
                                  int64_t canary)
{
    struct nm_job *job = job_new("system", 1);

    world_init(world);
    world_add_nodes(world, nodes);
    job_add_update(job, max_parallel, canary);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
}

static void world_change_job(struct world *world, const char *user)
{
    struct nm_job *job = world_copy_job(world);

    job_task(job)->user = user;
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
}

static void first_deployment_succeeds_when_all_are_healthy(void **state)
{
    struct world world;

    (void)state;
    world_init_system_job(&world, 3, 1, 50); /* the first version has no canaries */
    assert_int_equal(world_count_running(&world), 3);
    assert_int_equal(world_desired_updates(&world)->place, 3);
    assert_string_equal(latest_deployment(&world)->status, "running");
    assert_string_equal(latest_deployment(&world)->status_description,
                        "Deployment is running");
    assert_int_equal(latest_deployment_group(&world)->desired_total, 3);
    assert_int_equal(latest_deployment_group(&world)->placed_allocs, 3);
    assert_int_equal(latest_deployment_group(&world)->desired_canaries, 0);
    assert_string_equal(world.out.eval->deployment_id, latest_deployment(&world)->id);
    world_evaluate_job(&world, "node-update");
    assert_string_equal(latest_deployment(&world)->status, "running");
    world_set_all_healthy(&world);
    world_evaluate_job(&world, "deployment-watcher");
    assert_string_equal(latest_deployment(&world)->status, "successful");
    /* a node that is added later needs no new deployment */
    world_put_node(&world, node_new("n4"));
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_running(&world), 4);
    assert_string_equal(latest_deployment(&world)->status, "successful");
    assert_string_equal(world.out.eval->deployment_id, latest_deployment(&world)->id);
    world_done(&world);
}

static void update_replaces_max_parallel_nodes_at_a_time(void **state)
{
    struct world world;

    (void)state;
    world_init_system_job(&world, 3, 1, 0);
    world_set_all_healthy(&world);
    world_change_job(&world, "u");
    assert_int_equal(world_desired_updates(&world)->place, 3);
    assert_int_equal(world_desired_updates(&world)->destructive_update, 3);
    assert_int_equal(world.out.evals.n, 0);
    for (int done = 1; done <= 3; done++) {
        assert_int_equal(count_version(&world, 1), done);
        assert_int_equal(world_count_running(&world), 3);
        /* nothing is replaced until the new allocation is healthy */
        world_evaluate_job(&world, "node-update");
        assert_int_equal(count_version(&world, 1), done);
        assert_string_equal(latest_deployment(&world)->status, "running");
        world_set_all_healthy(&world);
        world_evaluate_job(&world, "deployment-watcher");
    }
    assert_string_equal(latest_deployment(&world)->status, "successful");
    world_done(&world);
}

static void unready_alloc_keeps_its_update_slot(void **state)
{
    struct nm_alloc *alloc;
    struct store_iter it;
    struct world world;

    (void)state;
    world_init_system_job(&world, 2, 1, 0);
    world_set_all_healthy(&world);
    world_change_job(&world, "u");
    world_set_all_healthy(&world);
    it = store_allocs_by_deployment(world.st, latest_deployment(&world)->id);
    alloc = world_copy_alloc(&world, store_next_alloc(&it)->id);
    alloc->unready = true;
    world.index++;
    world_put_alloc(&world, alloc);
    world_evaluate_job(&world, "deployment-watcher");
    assert_int_equal(count_version(&world, 1), 1);
    world_done(&world);
}

static void unhealthy_alloc_stops_the_update(void **state)
{
    struct world world;
    struct store_iter it;
    const struct nm_alloc *al;

    (void)state;
    world_init_system_job(&world, 4, 2, 0);
    world_set_all_healthy(&world);
    world_change_job(&world, "u");
    assert_int_equal(count_version(&world, 1), 2);
    it = store_allocs_by_deployment(world.st, latest_deployment(&world)->id);
    al = store_next(&it);
    world_set_alloc_health(&world, al, false);
    world_evaluate_job(&world, "deployment-watcher");
    assert_int_equal(count_version(&world, 1), 2);
    /* the next version has its own deployment */
    world_change_job(&world, "v");
    assert_int_equal(latest_deployment(&world)->job_version, 2);
    assert_int_equal(count_version(&world, 2), 2);
    world_done(&world);
}

static void max_parallel_limits_the_canaries(void **state)
{
    struct world world;

    (void)state;
    world_init_system_job(&world, 4, 1, 50);
    world_set_all_healthy(&world);
    world_change_job(&world, "u");
    world_set_all_healthy(&world);
    world_evaluate_job(&world, "deployment-watcher");
    assert_int_equal(count_version(&world, 1), 1);
    assert_int_equal(latest_deployment_group(&world)->desired_canaries, 1);
    world_done(&world);
}

static void canaries_wait_for_promotion(void **state)
{
    struct world world;
    struct nm_deployment *deployment;

    (void)state;
    world_init_system_job(&world, 3, 3, 50);
    world_set_all_healthy(&world);
    world_change_job(&world, "u");
    assert_int_equal(count_version(&world, 1), 2); /* half of three, rounded up */
    assert_int_equal(world_count_running(&world), 3);
    assert_int_equal(world_desired_updates(&world)->canary, 2);
    assert_int_equal(world_desired_updates(&world)->destructive_update, 3);
    assert_int_equal(latest_deployment_group(&world)->desired_canaries, 2);
    assert_int_equal(latest_deployment_group(&world)->placed_canaries.n, 2);
    assert_string_equal(latest_deployment(&world)->status_description,
                        "Deployment is running but requires manual promotion");
    world_set_all_healthy(&world);
    world_put_node(&world, node_new("n4"));
    world_evaluate_job(&world, "node-update");
    /* the new node waits for the promotion */
    assert_int_equal(world_count_on_node(&world, "n4"), 0);
    assert_int_equal(count_version(&world, 1), 2);
    deployment = NM_COPY(NULL, nm_deployment, latest_deployment(&world));
    ((struct nm_deployment_state *)deployment->task_groups.v[0])->promoted = true;
    store_put_deployment(world.st, ++world.index, deployment);
    nm_unref(deployment);
    world_evaluate_job(&world, "deployment-watcher");
    assert_int_equal(count_version(&world, 1), 4);
    world_set_all_healthy(&world);
    world_evaluate_job(&world, "deployment-watcher");
    assert_string_equal(latest_deployment(&world)->status, "successful");
    world_done(&world);
}

/* The deployment does not wait for nodes that the constraints exclude. */
static void deployment_ignores_infeasible_nodes(void **state)
{
    struct world world;
    struct nm_node *node = node_new("n9");
    struct nm_job *job;

    (void)state;
    world_init_system_job(&world, 2, 1, 0);
    nm_map_set(nm_arena_of(node), &node->attributes, "kernel.name", "plan9");
    world_put_node(&world, node);
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_running(&world), 3);
    world_set_all_healthy(&world);
    job = world_copy_job(&world);
    job_add_constraint(job, &job->constraints, "${attr.kernel.name}", "=", "linux");
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_desired_updates(&world)->place, 2);
    assert_int_equal(world_desired_updates(&world)->in_place_update, 2);
    assert_int_equal(world_desired_updates(&world)->destructive_update, 1);
    assert_int_equal(world_count_running(&world), 2);
    assert_int_equal(latest_deployment_group(&world)->desired_total, 2);
    world_set_all_healthy(&world);
    world_evaluate_job(&world, "deployment-watcher");
    assert_string_equal(latest_deployment(&world)->status, "successful");
    world_done(&world);
}

static void max_parallel_zero_updates_all_at_once(void **state)
{
    struct world world;

    (void)state;
    /* with max_parallel = 0, all are updated at once without a deployment */
    world_init_system_job(&world, 3, 0, 0);
    assert_null(latest_deployment(&world));
    world_change_job(&world, "u");
    assert_int_equal(count_version(&world, 1), 3);
    assert_null(latest_deployment(&world));
    world_done(&world);
}

/* Finished sysbatch work runs again only if the task itself has changed. */
static void finished_sysbatch_work_runs_again_only_if_changed(void **state)
{
    struct nm_job *job = job_new("sysbatch", 1);
    struct store_iter it;
    const struct nm_alloc *al;
    struct world world;
    int stopped = 0;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "complete");
    job = world_copy_job(&world);
    job->priority = 60;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_desired_updates(&world)->in_place_update, 2);
    assert_int_equal(world_desired_updates(&world)->place, 0);
    assert_int_equal(world_count_running(&world), 0);
    world_change_job(&world, "u");
    assert_int_equal(world_desired_updates(&world)->destructive_update, 2);
    assert_int_equal(world_count_running(&world), 2);
    it = store_allocs_by_job(world.st, "default", "j");
    while ((al = store_next(&it)) != NULL)
        stopped +=
            nm_streq(al->desired_status, "stop") &&
            nm_streq(al->desired_description, "alloc is being updated due to job update");
    assert_int_equal(stopped, 2);
    /* work that a stop of the job has interrupted is not finished, and runs again */
    world_report_all(&world, "running");
    job = world_copy_job(&world);
    job->stop = true;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-deregister");
    assert_int_equal(world_count_running(&world), 0);
    job = world_copy_job(&world);
    job->stop = false;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 2);
    world_done(&world);
}

static void sysbatch_runs_count_allocs_on_each_node(void **state)
{
    struct nm_job *job = job_new("sysbatch", 3);
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 2);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 6);
    assert_non_null(world_find_alloc(&world, 2));
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), 4);
    assert_null(world_find_alloc(&world, 2));
    world_done(&world);
}

static void world_set_namespaces(struct world *world, const char *namespaces)
{
    struct nm_node *node = node_new("server");

    nm_map_set(nm_arena_of(node), &node->meta, "nomad.namespaces", namespaces);
    world_put_node(world, node);
    world_evaluate_job(world, "node-update");
}

static void node_gets_only_jobs_of_listed_namespaces(void **state)
{
    static const char *const types[] = { "service", "batch", "system", "sysbatch" };
    static const char *const refusing[] = { "", ",", "def", "default2", "a, *b" };
    static const char *const accepting[] = { "default", "*", " a, default,", "a,*" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(types); i++) {
        struct world world;

        world_init(&world);
        world_put_job(&world, job_new(types[i], 1));
        for (size_t k = 0; k < NM_COUNT(refusing); k++) {
            world_set_namespaces(&world, refusing[k]);
            assert_int_equal(world_count_running(&world), 0);
        }
        world_set_namespaces(&world, accepting[i]);
        assert_int_equal(world_count_running(&world), 1);
        world_set_namespaces(&world, "other"); /* The allocation stays. */
        assert_int_equal(world_count_running(&world), 1);
        world_done(&world);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(first_deployment_succeeds_when_all_are_healthy),
        cmocka_unit_test(update_replaces_max_parallel_nodes_at_a_time),
        cmocka_unit_test(unready_alloc_keeps_its_update_slot),
        cmocka_unit_test(unhealthy_alloc_stops_the_update),
        cmocka_unit_test(max_parallel_limits_the_canaries),
        cmocka_unit_test(canaries_wait_for_promotion),
        cmocka_unit_test(deployment_ignores_infeasible_nodes),
        cmocka_unit_test(max_parallel_zero_updates_all_at_once),
        cmocka_unit_test(finished_sysbatch_work_runs_again_only_if_changed),
        cmocka_unit_test(sysbatch_runs_count_allocs_on_each_node),
        cmocka_unit_test(node_gets_only_jobs_of_listed_namespaces),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

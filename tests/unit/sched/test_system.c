/* SPDX-License-Identifier: Apache-2.0 */
/* Scenarios with system and sysbatch jobs and their deployments. */
#include "world.h"

/* Marks all running allocations of the latest deployment as healthy. */
static void world_set_all_healthy(struct world *w)
{
    const struct nm_deployment *d =
        nm_ref(store_latest_deployment(w->st, "default", "j"));
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *al;

    while ((al = store_next(&it)) != NULL) {
        if (!sched_alloc_terminal(al) && nm_streq(al->deployment_id, d->id))
            world_set_alloc_health(w, al, true);
    }
    nm_unref(d);
}

static const struct nm_deployment *latest_deployment(struct world *w)
{
    return store_latest_deployment(w->st, "default", "j");
}

static const struct nm_deployment_state *latest_deployment_group(struct world *w)
{
    return nm_dict_get(&latest_deployment(w)->task_groups, "g");
}

/* Counts the running allocations of version v of the job. */
static int count_version(struct world *w, uint64_t v)
{
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(al) && al->job->version == v;
    return n;
}

static void world_init_system_job(struct world *w, int nodes, int64_t max_parallel,
                                  int64_t canary)
{
    struct nm_job *j = job_new("system", 1);

    world_init(w);
    world_add_nodes(w, nodes);
    job_add_update(j, max_parallel, canary);
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
}

static void world_change_job(struct world *w, const char *user)
{
    struct nm_job *j = world_copy_job(w);

    job_task(j)->user = user;
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
}

static void first_deployment_succeeds_when_all_are_healthy(void **state)
{
    struct world w;

    (void)state;
    world_init_system_job(&w, 3, 1, 50); /* the first version has no canaries */
    assert_int_equal(world_count_running(&w), 3);
    assert_int_equal(world_desired_updates(&w)->place, 3);
    assert_string_equal(latest_deployment(&w)->status, "running");
    assert_string_equal(latest_deployment(&w)->status_description,
                        "Deployment is running");
    assert_int_equal(latest_deployment_group(&w)->desired_total, 3);
    assert_int_equal(latest_deployment_group(&w)->placed_allocs, 3);
    assert_int_equal(latest_deployment_group(&w)->desired_canaries, 0);
    assert_string_equal(w.out.eval->deployment_id, latest_deployment(&w)->id);
    world_evaluate_job(&w, "node-update");
    assert_string_equal(latest_deployment(&w)->status, "running");
    world_set_all_healthy(&w);
    world_evaluate_job(&w, "deployment-watcher");
    assert_string_equal(latest_deployment(&w)->status, "successful");
    /* a node that is added later needs no new deployment */
    world_put_node(&w, node_new("n4"));
    world_evaluate_job(&w, "node-update");
    assert_int_equal(world_count_running(&w), 4);
    assert_string_equal(latest_deployment(&w)->status, "successful");
    assert_string_equal(w.out.eval->deployment_id, latest_deployment(&w)->id);
    world_done(&w);
}

static void update_replaces_max_parallel_nodes_at_a_time(void **state)
{
    struct world w;

    (void)state;
    world_init_system_job(&w, 3, 1, 0);
    world_set_all_healthy(&w);
    world_change_job(&w, "u");
    assert_int_equal(world_desired_updates(&w)->place, 3);
    assert_int_equal(world_desired_updates(&w)->destructive_update, 3);
    assert_int_equal(w.out.evals.n, 0);
    for (int done = 1; done <= 3; done++) {
        assert_int_equal(count_version(&w, 1), done);
        assert_int_equal(world_count_running(&w), 3);
        /* nothing is replaced until the new allocation is healthy */
        world_evaluate_job(&w, "node-update");
        assert_int_equal(count_version(&w, 1), done);
        assert_string_equal(latest_deployment(&w)->status, "running");
        world_set_all_healthy(&w);
        world_evaluate_job(&w, "deployment-watcher");
    }
    assert_string_equal(latest_deployment(&w)->status, "successful");
    world_done(&w);
}

static void unready_alloc_keeps_its_update_slot(void **state)
{
    struct nm_alloc *alloc;
    struct store_iter it;
    struct world w;

    (void)state;
    world_init_system_job(&w, 2, 1, 0);
    world_set_all_healthy(&w);
    world_change_job(&w, "u");
    world_set_all_healthy(&w);
    it = store_allocs_by_deployment(w.st, latest_deployment(&w)->id);
    alloc = world_copy_alloc(&w, store_next_alloc(&it)->id);
    alloc->unready = true;
    w.index++;
    world_put_alloc(&w, alloc);
    world_evaluate_job(&w, "deployment-watcher");
    assert_int_equal(count_version(&w, 1), 1);
    world_done(&w);
}

static void unhealthy_alloc_stops_the_update(void **state)
{
    struct world w;
    struct store_iter it;
    const struct nm_alloc *al;

    (void)state;
    world_init_system_job(&w, 4, 2, 0);
    world_set_all_healthy(&w);
    world_change_job(&w, "u");
    assert_int_equal(count_version(&w, 1), 2);
    it = store_allocs_by_deployment(w.st, latest_deployment(&w)->id);
    al = store_next(&it);
    world_set_alloc_health(&w, al, false);
    world_evaluate_job(&w, "deployment-watcher");
    assert_int_equal(count_version(&w, 1), 2);
    /* the next version has its own deployment */
    world_change_job(&w, "v");
    assert_int_equal(latest_deployment(&w)->job_version, 2);
    assert_int_equal(count_version(&w, 2), 2);
    world_done(&w);
}

static void max_parallel_limits_the_canaries(void **state)
{
    struct world w;

    (void)state;
    world_init_system_job(&w, 4, 1, 50);
    world_set_all_healthy(&w);
    world_change_job(&w, "u");
    world_set_all_healthy(&w);
    world_evaluate_job(&w, "deployment-watcher");
    assert_int_equal(count_version(&w, 1), 1);
    assert_int_equal(latest_deployment_group(&w)->desired_canaries, 1);
    world_done(&w);
}

static void canaries_wait_for_promotion(void **state)
{
    struct world w;
    struct nm_deployment *d;

    (void)state;
    world_init_system_job(&w, 3, 3, 50);
    world_set_all_healthy(&w);
    world_change_job(&w, "u");
    assert_int_equal(count_version(&w, 1), 2); /* half of three, rounded up */
    assert_int_equal(world_count_running(&w), 3);
    assert_int_equal(world_desired_updates(&w)->canary, 2);
    assert_int_equal(world_desired_updates(&w)->destructive_update, 3);
    assert_int_equal(latest_deployment_group(&w)->desired_canaries, 2);
    assert_int_equal(latest_deployment_group(&w)->placed_canaries.n, 2);
    assert_string_equal(latest_deployment(&w)->status_description,
                        "Deployment is running but requires manual promotion");
    world_set_all_healthy(&w);
    world_put_node(&w, node_new("n4"));
    world_evaluate_job(&w, "node-update");
    /* the new node waits for the promotion */
    assert_int_equal(world_count_on_node(&w, "n4"), 0);
    assert_int_equal(count_version(&w, 1), 2);
    d = NM_COPY(NULL, nm_deployment, latest_deployment(&w));
    ((struct nm_deployment_state *)d->task_groups.v[0])->promoted = true;
    store_put_deployment(w.st, ++w.index, d);
    nm_unref(d);
    world_evaluate_job(&w, "deployment-watcher");
    assert_int_equal(count_version(&w, 1), 4);
    world_set_all_healthy(&w);
    world_evaluate_job(&w, "deployment-watcher");
    assert_string_equal(latest_deployment(&w)->status, "successful");
    world_done(&w);
}

/* The deployment does not wait for nodes that the constraints exclude. */
static void deployment_ignores_infeasible_nodes(void **state)
{
    struct world w;
    struct nm_node *n = node_new("n9");
    struct nm_job *j;

    (void)state;
    world_init_system_job(&w, 2, 1, 0);
    nm_map_set(nm_arena_of(n), &n->attributes, "kernel.name", "plan9");
    world_put_node(&w, n);
    world_evaluate_job(&w, "node-update");
    assert_int_equal(world_count_running(&w), 3);
    world_set_all_healthy(&w);
    j = world_copy_job(&w);
    job_add_constraint(j, &j->constraints, "${attr.kernel.name}", "=", "linux");
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_desired_updates(&w)->place, 2);
    assert_int_equal(world_desired_updates(&w)->in_place_update, 2);
    assert_int_equal(world_desired_updates(&w)->destructive_update, 1);
    assert_int_equal(world_count_running(&w), 2);
    assert_int_equal(latest_deployment_group(&w)->desired_total, 2);
    world_set_all_healthy(&w);
    world_evaluate_job(&w, "deployment-watcher");
    assert_string_equal(latest_deployment(&w)->status, "successful");
    world_done(&w);
}

static void max_parallel_zero_updates_all_at_once(void **state)
{
    struct world w;

    (void)state;
    /* with max_parallel = 0, all are updated at once without a deployment */
    world_init_system_job(&w, 3, 0, 0);
    assert_null(latest_deployment(&w));
    world_change_job(&w, "u");
    assert_int_equal(count_version(&w, 1), 3);
    assert_null(latest_deployment(&w));
    world_done(&w);
}

/* Finished sysbatch work runs again only if the task itself has changed. */
static void finished_sysbatch_work_runs_again_only_if_changed(void **state)
{
    struct nm_job *j = job_new("sysbatch", 1);
    struct store_iter it;
    const struct nm_alloc *al;
    struct world w;
    int stopped = 0;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    world_report_all(&w, "complete");
    j = world_copy_job(&w);
    j->priority = 60;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_desired_updates(&w)->in_place_update, 2);
    assert_int_equal(world_desired_updates(&w)->place, 0);
    assert_int_equal(world_count_running(&w), 0);
    world_change_job(&w, "u");
    assert_int_equal(world_desired_updates(&w)->destructive_update, 2);
    assert_int_equal(world_count_running(&w), 2);
    it = store_allocs_by_job(w.st, "default", "j");
    while ((al = store_next(&it)) != NULL)
        stopped +=
            nm_streq(al->desired_status, "stop") &&
            nm_streq(al->desired_description, "alloc is being updated due to job update");
    assert_int_equal(stopped, 2);
    /* work that a stop of the job has interrupted is not finished, and runs again */
    world_report_all(&w, "running");
    j = world_copy_job(&w);
    j->stop = true;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-deregister");
    assert_int_equal(world_count_running(&w), 0);
    j = world_copy_job(&w);
    j->stop = false;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 2);
    world_done(&w);
}

static void sysbatch_runs_count_allocs_on_each_node(void **state)
{
    struct nm_job *j = job_new("sysbatch", 3);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 6);
    assert_non_null(world_find_alloc(&w, 2));
    j = world_copy_job(&w);
    job_group(j)->count = 2;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 4);
    assert_null(world_find_alloc(&w, 2));
    world_done(&w);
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
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

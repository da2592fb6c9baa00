/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that each allocation of a service has a name of its own after an update. */
#include "world.h"

static void world_promote_canary(struct world *w, const char *id)
{
    struct nm_deployment *d = NM_COPY(NULL, nm_deployment, world_latest_deployment(w));
    struct nm_alloc *canary = world_copy_alloc(w, id);
    struct nm_deployment_state *group = nm_dict_get(&d->task_groups, "g");

    group->promoted = true;
    store_put_deployment(w->st, ++w->index, d);
    nm_unref(d);
    canary->deployment_status->canary = false;
    world_put_alloc(w, canary);
}

/* Creates two old allocations and a promoted canary with index 0 in a group of three.
 * Writes the ID of the old allocation with index 0 to `old_id`. */
static void world_promote_below_count(struct world *w, char old_id[NM_UUID_LEN + 1])
{
    _cleanup_free_ char *canary_id = NULL;
    const struct nm_deployment_state *group;
    struct nm_job *j = job_new("service", 2);

    world_init(w);
    world_add_nodes(w, 4);
    job_add_update(j, 3, 1);
    job_add_reschedule(j, 0, true, 0);
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
    world_report_all(w, "running");
    snprintf(old_id, NM_UUID_LEN + 1, "%s", world_find_alloc(w, 0)->id);
    j = world_copy_job(w);
    job_group(j)->count = 3;
    job_task(j)->driver = "raw_exec";
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
    group = nm_dict_get(&world_latest_deployment(w)->task_groups, "g");
    assert_int_equal(group->placed_canaries.n, 1);
    canary_id = nm_strdup(group->placed_canaries.v[0]);
    assert_string_equal(store_alloc(w->st, canary_id)->name, "j.g[0]");
    world_set_alloc_health(w, store_alloc(w->st, canary_id), true);
    world_promote_canary(w, canary_id);
}

static void world_check_names(struct world *w, const char *old_id)
{
    assert_int_equal(world_count_running(w), 3);
    for (int i = 0; i < 3; i++) {
        assert_non_null(world_find_alloc(w, i));
        assert_int_equal(world_find_alloc(w, i)->job->version, 1);
    }
    assert_string_equal(world_find_alloc(w, 2)->previous_allocation, old_id);
}

static void update_after_promotion_uses_a_free_name(void **state)
{
    char old_id[NM_UUID_LEN + 1];
    struct world w;

    (void)state;
    world_promote_below_count(&w, old_id);
    world_evaluate_job(&w, "deployment-watcher");
    assert_int_equal(world_desired_updates(&w)->destructive_update, 2);
    world_check_names(&w, old_id);
    world_done(&w);
}

static void reschedule_after_promotion_uses_a_free_name(void **state)
{
    char old_id[NM_UUID_LEN + 1];
    struct world w;

    (void)state;
    world_promote_below_count(&w, old_id);
    world_report_alloc(&w, store_alloc(w.st, old_id), "failed");
    world_evaluate_job(&w, "alloc-failure");
    assert_int_equal(world_desired_updates(&w)->reschedule_now, 1);
    world_check_names(&w, old_id);
    world_done(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(update_after_promotion_uses_a_free_name),
        cmocka_unit_test(reschedule_after_promotion_uses_a_free_name),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

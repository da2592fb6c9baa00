/* SPDX-License-Identifier: Apache-2.0 */
/* Groups that also run the allocations of unreachable regions. */
#include "world.h"

/* Registers the job in region "west" with `own` allocations; region "east" has three. */
static void register_job(struct world *w, int64_t own)
{
    static const char *const names[] = { "west", "east" };
    struct nm_job *j = job_new("service", own);
    struct nm_arena *a = nm_arena_of(j);
    const int64_t counts[] = { own, 3 };

    j->region = "west";
    j->multiregion = NM_NEW(a, nm_multiregion);
    j->multiregion->failover = NM_NEW(a, nm_multiregion_failover);
    for (size_t i = 0; i < NM_COUNT(names); i++) {
        struct nm_multiregion_region *r = NM_NEW(a, nm_multiregion_region);

        r->name = names[i];
        r->count = counts[i];
        nm_list_push(a, &j->multiregion->regions, r);
    }
    job_add_update(j, 3, 0);
    world_put_job(w, j);
}

/* Stores that the regions are unreachable; NULL: none is. */
static void set_lost_region(struct world *w, const char *region)
{
    struct nm_job_failover *f = NM_MAKE(nm_job_failover);

    f->namespace = "default";
    f->job_id = "j";
    if (region)
        nm_strings_push(nm_arena_of(f), &f->regions, region);
    store_begin(w->st, ++w->index);
    store_put(w->st, STORE_JOB_FAILOVERS, f);
    store_end(w->st);
    nm_unref(f);
}

static void a_lost_region_is_replaced(void **state)
{
    const struct nm_alloc *more;
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 3);
    register_job(&w, 2);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 2);
    assert_string_equal(world_find_alloc(&w, 0)->desired_description, "");

    set_lost_region(&w, "east");
    world_evaluate_job(&w, "region-failover");
    assert_int_equal(world_desired_updates(&w)->place, 3);
    assert_int_equal(world_count_running(&w), 5);
    more = world_find_alloc(&w, 2);
    assert_string_equal(more->desired_description,
                        "alloc runs instead of one in an unreachable region: east");
    assert_string_equal(world_find_alloc(&w, 1)->desired_description, "");
    assert_int_equal(store_job(w.st, "default", "j")->version, 0);

    set_lost_region(&w, NULL);
    world_evaluate_job(&w, "region-failover");
    assert_int_equal(world_desired_updates(&w)->stop, 3);
    assert_int_equal(world_count_running(&w), 2);
    assert_non_null(world_find_alloc(&w, 0));
    assert_non_null(world_find_alloc(&w, 1));
    world_done(&w);
}

/* A region that runs allocations only for the others deploys them on its own. */
static void a_region_without_allocations_helps(void **state)
{
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    register_job(&w, 0);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 0);
    set_lost_region(&w, "east");
    world_evaluate_job(&w, "region-failover");
    assert_int_equal(world_count_running(&w), 3);
    assert_string_equal(w.out.plan->deployment->status, "running");
    world_done(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_region_is_replaced),
        cmocka_unit_test(a_region_without_allocations_helps),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

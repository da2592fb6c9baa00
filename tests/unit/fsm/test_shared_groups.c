/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a new version of a job summary shares the unchanged groups with the previous
 * version without keeping it in memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "apply.h"
#include "fsm/fsm.h"

#define GROUPS 200u
#define CHANGES 20

static struct store *s;

static void job_register_groups(uint32_t from, uint32_t n)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_job *j = req->job = NM_NEW(a, nm_job);

    j->namespace = "default";
    j->id = j->name = "j";
    j->type = "batch";
    for (uint32_t i = 0; i < n; i++) {
        struct nm_task_group *g = NM_NEW(a, nm_task_group);

        g->name = nm_arena_printf(a, "g%03u", from + i);
        nm_list_push(a, &j->task_groups, g);
    }
    state_apply(s, FSM_job_register, req);
    nm_unref(req);
}

static const struct nm_job_summary *group_set_queued(const char *group, int64_t n)
{
    struct nm_eval_update_request *req = NM_MAKE(nm_eval_update_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_eval *e = NM_NEW(a, nm_eval);

    e->id = "11111111-0000-4000-8000-000000000000";
    e->namespace = "default";
    e->job_id = "j";
    e->status = "pending";
    nm_int_map_put(a, &e->queued_allocations, group, n);
    nm_list_push(a, &req->evals, e);
    state_apply(s, FSM_eval_update, req);
    nm_unref(req);
    return store_summary(s, "default", "j");
}

static const struct nm_task_group_summary *summary_group(const struct nm_job_summary *sum,
                                                         const char *name)
{
    return nm_dict_get(&sum->summary, name);
}

static void on_freed(void *arg)
{
    ++*(int *)arg;
}

static void unchanged_groups_are_shared(void **state)
{
    const struct nm_job_summary *old, *now;
    int went = 0;

    (void)state;
    s = store_new();
    fsm_init(s);
    job_register_groups(0, GROUPS);
    now = store_summary(s, "default", "j");
    assert_int_equal(now->summary.n, GROUPS);
    for (int i = 0; i < CHANGES; i++) {
        char name[8];

        old = nm_ref(now);
        snprintf(name, sizeof name, "g%03d", i * 7);
        now = group_set_queued(name, i + 1);
        assert_int_equal(summary_group(now, name)->queued, i + 1);
        assert_int_equal(summary_group(old, name)->queued, 0);
        assert_ptr_equal(summary_group(now, "g199"), summary_group(old, "g199"));
        nm_arena_atexit(nm_arena_of(old), on_freed, &went);
        nm_unref(old);
    }
    /* the first version contains groups of all later ones */
    assert_in_range(went, CHANGES - 2, CHANGES);
    job_register_groups(GROUPS - 1, 2);
    now = store_summary(s, "default", "j");
    assert_int_equal(now->summary.n, GROUPS + 1);
    assert_int_equal(summary_group(now, "g133")->queued, CHANGES);
    assert_int_equal(summary_group(group_set_queued("g200", 5), "g200")->queued, 5);
    store_free(s);
    assert_int_equal(went, CHANGES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(unchanged_groups_are_shared),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

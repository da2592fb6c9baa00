/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that frequent changes of a job's status do not keep the earlier versions in
 * memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "apply.h"
#include "fsm/fsm.h"

static struct store *s;

static struct nm_eval *eval_new_with_status(struct nm_arena *arena, const char *status)
{
    struct nm_eval *eval = NM_NEW(arena, nm_eval);

    eval->id = "11111111-0000-4000-8000-000000000000";
    eval->namespace = "default";
    eval->job_id = "j";
    eval->status = status;
    return eval;
}

static const struct nm_job *job_update_eval(const char *eval_status)
{
    struct nm_eval_update_request *req = NM_MAKE(nm_eval_update_request);

    nm_list_push(nm_arena_of(req), &req->evals,
                 eval_new_with_status(nm_arena_of(req), eval_status));
    state_apply(s, FSM_eval_update, req);
    nm_unref(req);
    return store_job(s, "default", "j");
}

static void job_register_with_groups(uint32_t groups)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_job *job = req->job = NM_NEW(arena, nm_job);

    job->namespace = "default";
    job->id = job->name = "j";
    job->type = "batch";
    for (uint32_t i = 0; i < groups; i++) {
        struct nm_task_group *group = NM_NEW(arena, nm_task_group);

        group->name = nm_arena_printf(arena, "g%u", i);
        nm_list_push(arena, &job->task_groups, group);
    }
    req->eval = eval_new_with_status(arena, "pending");
    state_apply(s, FSM_job_register, req);
    nm_unref(req);
}

static void on_freed(void *arg)
{
    ++*(int *)arg;
}

static void check_status_changes(uint32_t groups)
{
    static int went;
    const struct nm_job *job;
    const void *of;

    went = 0;
    s = store_new();
    fsm_init(s);
    job_register_with_groups(groups);
    job = store_job(s, "default", "j");
    assert_string_equal(job->status, "pending");
    of = job->task_groups.v;
    for (int i = 0; i < 10; i++) {
        bool over = i % 2 == 0;

        job = job_update_eval(over ? "complete" : "pending");
        assert_string_equal(job->status, over ? "dead" : "pending");
        assert_int_equal(job->modify_index, index_);
        assert_ptr_equal(job, store_job_version(s, "default", "j", 0));
        assert_ptr_equal(job->task_groups.v, of);
        assert_int_equal(job->task_groups.n, groups);
        /* the previous version is kept for its readers */
        assert_int_equal(went, NM_MAX(i - 1, 0));
        nm_arena_atexit(nm_arena_of(job), on_freed, &went);
    }
    store_free(s);
    assert_int_equal(went, 10);
}

static void status_of_a_small_job_keeps_no_old_version(void **state)
{
    (void)state;
    check_status_changes(1);
}

static void status_of_a_large_job_keeps_no_old_version(void **state)
{
    (void)state;
    check_status_changes(1000);
}

static void purge_cancels_a_blocked_evaluation(void **state)
{
    struct nm_job_deregister_request request = { .job_id = "j",
                                                 .opt.namespace = "default",
                                                 .purge = true };
    struct store_iter evals;

    (void)state;
    s = store_new();
    fsm_init(s);
    job_register_with_groups(1);
    job_update_eval("blocked");
    state_apply(s, FSM_job_deregister, &request);
    evals = store_job_evals_by_status(s, "default", "j", "canceled", NULL);
    assert_non_null(store_next(&evals));
    store_free(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(status_of_a_small_job_keeps_no_old_version),
        cmocka_unit_test(status_of_a_large_job_keeps_no_old_version),
        cmocka_unit_test(purge_cancels_a_blocked_evaluation),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

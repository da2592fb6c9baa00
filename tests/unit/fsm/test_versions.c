/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the number of stored job versions is part of the replicated state: all
 * servers that apply the same log keep the same versions, whatever their configuration
 * says. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "apply.h"
#include "fsm/fsm.h"

static void job_version_register(struct store *s, int64_t priority)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);
    struct nm_job *j = req->job = NM_NEW(nm_arena_of(req), nm_job);

    j->namespace = "default";
    j->id = j->name = "j";
    j->type = "service";
    j->priority = priority;
    state_apply(s, FSM_job_register, req);
    nm_unref(req);
}

static size_t job_count_versions(const struct store *s)
{
    struct store_iter it = store_job_versions(s, "default", "j");
    size_t n = 0;

    while (store_next(&it))
        n++;
    return n;
}

static void log_decides_the_number_of_versions(void **state)
{
    struct nm_cluster_metadata *m = NM_MAKE(nm_cluster_metadata);
    struct store *s = store_new();

    (void)state;
    fsm_init(s);
    for (int i = 1; i <= 8; i++)
        job_version_register(s, i);
    assert_int_equal(job_count_versions(s), STORE_JOB_VERSIONS_DEFAULT);
    m->job_versions = 2;
    state_apply(s, FSM_cluster_meta, m);
    job_version_register(s, 9);
    assert_int_equal(job_count_versions(s), 2);
    nm_unref(m);
    store_free(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(log_decides_the_number_of_versions),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

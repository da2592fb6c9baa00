/* SPDX-License-Identifier: Apache-2.0 */
/* The log entry region_failover: outages of regions, and the jobs that replace them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "fsm/fsm.h"

static uint64_t index_;

static void command_apply(struct store *s, enum fsm_command cmd, void *req_take)
{
    struct nm_buf b = { 0 };
    struct fsm_result res;

    nm_msgpack_encode(fsm_command_schema((uint8_t)cmd), req_take, &b);
    assert_int_equal(fsm_apply(s, ++index_, (uint8_t)cmd, b.p, b.n, NULL, &res), 0);
    nm_buf_done(&b);
    nm_unref(req_take);
}

static void failover_job_register(struct store *s)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);
    struct nm_job *j = req->job = NM_NEW(nm_arena_of(req), nm_job);

    j->namespace = "default";
    j->id = j->name = "j";
    j->type = "service";
    command_apply(s, FSM_job_register, req);
}

/* Applies an outage that began at `since`, and the failover of two jobs, of which one
 * does not exist. */
static void failover_put(struct store *s, int64_t since, const char *region)
{
    static const char *const jobs[] = { "j", "unknown" };
    struct nm_region_failover_request *req = NM_MAKE(nm_region_failover_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_region_outage *o = NM_NEW(a, nm_region_outage);

    o->region = "west";
    o->since = since;
    nm_list_push(a, &req->outages, o);
    for (size_t i = 0; i < NM_COUNT(jobs); i++) {
        struct nm_job_failover *f = NM_NEW(a, nm_job_failover);

        f->namespace = "default";
        f->job_id = jobs[i];
        if (region)
            nm_strings_push(a, &f->regions, region);
        nm_list_push(a, &req->failovers, f);
    }
    command_apply(s, FSM_region_failover, req);
}

static void the_state_has_outages_and_failovers(void **state)
{
    struct store *s = store_new();
    struct nm_job_deregister_request *req = NM_MAKE(nm_job_deregister_request);

    (void)state;
    index_ = 1;
    fsm_init(s);
    failover_job_register(s);
    failover_put(s, 7, "west");
    assert_int_equal(store_region_outage(s, "west")->since, 7);
    assert_string_equal(store_job_failover(s, "default", "j")->regions.v[0], "west");
    assert_null(store_job_failover(s, "default", "unknown"));
    failover_put(s, 0, NULL);
    assert_null(store_region_outage(s, "west"));
    assert_null(store_job_failover(s, "default", "j"));

    failover_put(s, 7, "west");
    req->job_id = "j";
    req->opt.namespace = "default";
    req->purge = true;
    command_apply(s, FSM_job_deregister, req);
    assert_null(store_job_failover(s, "default", "j"));
    store_free(s);
}

static bool snapshot_contains(struct store *s, const char *text)
{
    struct fsm_snapshot *sn = fsm_snapshot_begin(s, index_);
    struct nm_buf b = { 0 };
    bool found;

    while (fsm_snapshot_next(sn, &b, 1 << 20) == 1)
        ;
    found = memmem(b.p, b.n, text, strlen(text));
    fsm_snapshot_end(sn);
    nm_buf_done(&b);
    return found;
}

/* A server of an earlier version rejects snapshots with tables that it does not know. */
static void snapshots_omit_tables_without_use(void **state)
{
    struct store *s = store_new();

    (void)state;
    index_ = 1;
    fsm_init(s);
    failover_job_register(s);
    assert_true(snapshot_contains(s, "job_version"));
    assert_false(snapshot_contains(s, "region_outages"));
    assert_false(snapshot_contains(s, "job_failovers"));
    failover_put(s, 7, "west");
    assert_true(snapshot_contains(s, "region_outages"));
    assert_true(snapshot_contains(s, "job_failovers"));
    store_free(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_state_has_outages_and_failovers),
        cmocka_unit_test(snapshots_omit_tables_without_use),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The log entry region_failover: outages of regions, and the jobs that replace them.
 * The tombstones of rollouts. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "fsm/fsm.h"

static uint64_t index_;

static void command_apply(struct store *store, enum fsm_command cmd, void *req_take)
{
    struct nm_buf buffer = { 0 };
    struct fsm_result res;

    nm_msgpack_encode(fsm_command_schema((uint8_t)cmd), req_take, &buffer);
    assert_int_equal(
        fsm_apply(store, ++index_, (uint8_t)cmd, buffer.p, buffer.n, NULL, &res), 0);
    nm_buf_done(&buffer);
    nm_unref(req_take);
}

static void failover_job_register(struct store *store)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);
    struct nm_job *job = req->job = NM_NEW(nm_arena_of(req), nm_job);

    job->namespace = "default";
    job->id = job->name = "j";
    job->type = "service";
    command_apply(store, FSM_job_register, req);
}

/* Applies an outage that began at `since`, and the failover of two jobs, of which one
 * does not exist. */
static void failover_put(struct store *store, int64_t since, const char *region)
{
    static const char *const jobs[] = { "j", "unknown" };
    struct nm_region_failover_request *req = NM_MAKE(nm_region_failover_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_region_outage *outage = NM_NEW(arena, nm_region_outage);

    outage->region = "west";
    outage->since = since;
    nm_list_push(arena, &req->outages, outage);
    for (size_t i = 0; i < NM_COUNT(jobs); i++) {
        struct nm_job_failover *failover = NM_NEW(arena, nm_job_failover);

        failover->namespace = "default";
        failover->job_id = jobs[i];
        if (region)
            nm_strings_push(arena, &failover->regions, region);
        nm_list_push(arena, &req->failovers, failover);
    }
    command_apply(store, FSM_region_failover, req);
}

static void the_state_has_outages_and_failovers(void **state)
{
    struct store *store = store_new();
    struct nm_job_deregister_request *req = NM_MAKE(nm_job_deregister_request);

    (void)state;
    index_ = 1;
    fsm_init(store);
    failover_job_register(store);
    failover_put(store, 7, "west");
    assert_int_equal(store_region_outage(store, "west")->since, 7);
    assert_string_equal(store_job_failover(store, "default", "j")->regions.v[0], "west");
    assert_null(store_job_failover(store, "default", "unknown"));
    failover_put(store, 0, NULL);
    assert_null(store_region_outage(store, "west"));
    assert_null(store_job_failover(store, "default", "j"));

    failover_put(store, 7, "west");
    req->job_id = "j";
    req->opt.namespace = "default";
    req->purge = true;
    command_apply(store, FSM_job_deregister, req);
    assert_null(store_job_failover(store, "default", "j"));
    store_free(store);
}

static bool snapshot_contains(struct store *store, const char *text)
{
    struct fsm_snapshot *sn = fsm_snapshot_begin(store, index_);
    struct nm_buf buffer = { 0 };
    bool found;

    while (fsm_snapshot_next(sn, &buffer, 1 << 20) == 1)
        ;
    found = memmem(buffer.p, buffer.n, text, strlen(text));
    fsm_snapshot_end(sn);
    nm_buf_done(&buffer);
    return found;
}

/* A server of an earlier version rejects snapshots with tables that it does not know. */
static void snapshots_omit_tables_without_use(void **state)
{
    struct store *store = store_new();

    (void)state;
    index_ = 1;
    fsm_init(store);
    failover_job_register(store);
    assert_true(snapshot_contains(store, "job_version"));
    assert_false(snapshot_contains(store, "region_outages"));
    assert_false(snapshot_contains(store, "job_failovers"));
    failover_put(store, 7, "west");
    assert_true(snapshot_contains(store, "region_outages"));
    assert_true(snapshot_contains(store, "job_failovers"));
    store_free(store);
}

static void rollout_register(struct store *store, int number)
{
    struct nm_rollout_register_request *req = NM_MAKE(nm_rollout_register_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_job *job = NM_NEW(arena, nm_job);

    req->rollout = NM_NEW(arena, nm_rollout);
    req->rollout->id = nm_arena_printf(arena, "%d", number);
    req->request = NM_NEW(arena, nm_job_register_request);
    req->request->job = job;
    job->namespace = req->rollout->namespace = "apps";
    job->id = job->name = req->rollout->job_id = "j";
    job->type = "system"; /* A stop makes such a job dead at once. */
    command_apply(store, FSM_job_rollout, req);
}

static void rollout_job_stop(struct store *store, bool purges)
{
    struct nm_job_deregister_request *req = NM_MAKE(nm_job_deregister_request);

    req->opt.namespace = "apps";
    req->job_id = "j";
    req->purge = purges;
    command_apply(store, FSM_job_deregister, req);
}

/* Replaces the store with the one that its snapshot restores. */
static struct store *store_reload(struct store *store_take)
{
    struct fsm_snapshot *snapshot = fsm_snapshot_begin(store_take, index_);
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    struct store *store = store_new();
    struct fsm_restore *restore = fsm_restore_new(store);

    while (fsm_snapshot_next(snapshot, &bytes, 1 << 20) == 1)
        ;
    fsm_snapshot_end(snapshot);
    store_free(store_take);
    fsm_restore_set_untrusted(restore);
    assert_int_equal(fsm_restore_add(restore, bytes.p, bytes.n, NM_UNREAD), 0);
    assert_int_equal(fsm_restore_end(restore, NM_UNREAD), 0);
    return store;
}

static void a_namespace_keeps_its_newest_tombstones(void **state)
{
    struct nm_namespace_upsert_request *upsert = NM_MAKE(nm_namespace_upsert_request);
    struct nm_namespace_delete_request *removal = NM_MAKE(nm_namespace_delete_request);
    struct nm_namespace *ns = NM_NEW(nm_arena_of(upsert), nm_namespace);
    struct store *store = store_new();

    (void)state;
    index_ = 1;
    fsm_init(store);
    ns->name = "apps";
    nm_list_push(nm_arena_of(upsert), &upsert->namespaces, ns);
    command_apply(store, FSM_namespaces_upsert, upsert);
    for (int i = 0; i < 1005; i++) {
        rollout_register(store, i);
        rollout_job_stop(store, true);
    }
    store = store_reload(store);
    assert_int_equal(store_count(store, STORE_ROLLOUTS), 1000);
    assert_null(store_rollout(store, "apps", "", 4));
    assert_string_equal(store_rollout(store, "apps", "", 1004)->id, "1004");
    nm_strings_push(nm_arena_of(removal), &removal->namespaces, "apps");
    rollout_register(store, 1005);
    rollout_job_stop(store, false);
    command_apply(store, FSM_namespaces_delete, removal);
    rollout_job_stop(store, true);
    assert_int_equal(store_count(store, STORE_ROLLOUTS), 0);
    assert_int_equal(store_namespace_bytes(store, "apps"), 0);
    store_free(store);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_state_has_outages_and_failovers),
        cmocka_unit_test(a_namespace_keeps_its_newest_tombstones),
        cmocka_unit_test(snapshots_omit_tables_without_use),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

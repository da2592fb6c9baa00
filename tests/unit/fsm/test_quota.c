/* SPDX-License-Identifier: Apache-2.0 */
/* Tests quotas in the replicated state: references from namespaces, the usage that is
 * counted, and its restoration from a snapshot. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "fsm/fsm.h"
#include "store/usage.h"
#include "../store/put.h"

static struct store *s;
static uint64_t index_;

static int state_try_apply(enum fsm_command cmd, void *req, char why[200])
{
    struct nm_buf buffer = { 0 };
    struct fsm_result res;
    int r;

    nm_msgpack_encode(fsm_command_schema((uint8_t)cmd), req, &buffer);
    r = fsm_apply(s, ++index_, (uint8_t)cmd, buffer.p, buffer.n, NULL, &res);
    snprintf(why, 200, "%s", r < 0 ? res.error.what : "");
    nm_buf_done(&buffer);
    nm_unref(req);
    return r;
}

static void state_apply_or_fail(enum fsm_command cmd, void *req)
{
    char why[200];

    if (state_try_apply(cmd, req, why) < 0)
        fail_msg("%s", why);
}

static void *quota_request(const char *name)
{
    struct nm_quota_upsert_request *req = NM_MAKE(nm_quota_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_quota_spec *spec = NM_NEW(arena, nm_quota_spec);

    spec->name = name;
    nm_list_push(arena, &req->quotas, spec);
    return req;
}

static void *quota_delete_request(const char *name)
{
    struct nm_quota_delete_request *req = NM_MAKE(nm_quota_delete_request);

    nm_strings_push(nm_arena_of(req), &req->names, name);
    return req;
}

static void *namespace_request(const char *name, const char *of)
{
    struct nm_namespace_upsert_request *req = NM_MAKE(nm_namespace_upsert_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct nm_namespace *namespace = NM_NEW(arena, nm_namespace);

    namespace->name = name;
    namespace->quota = of;
    nm_list_push(arena, &req->namespaces, namespace);
    return req;
}

static void *variable_request(const char *ns, const char *path, uint32_t size,
                              int64_t limit)
{
    struct nm_var_apply_state_request *req = NM_MAKE(nm_var_apply_state_request);
    struct nm_arena *arena = nm_arena_of(req);

    req->op = "set";
    req->quota_bytes = limit;
    req->var = NM_NEW(arena, nm_variable_encrypted);
    req->var->namespace = ns;
    req->var->path = path;
    req->var->data = (nm_bytes){ size, nm_arena_get(arena, size) };
    return req;
}

static void state_init(void)
{
    s = store_new();
    index_ = 0;
    fsm_init(s);
}

static void used_quota_cannot_be_deleted(void **state)
{
    char why[200];

    (void)state;
    state_init();
    assert_true(
        state_try_apply(FSM_namespaces_upsert, namespace_request("a", "team"), why) < 0);
    assert_non_null(strstr(why, "non-existent quota \"team\""));
    state_apply_or_fail(FSM_quotas_upsert, quota_request("team"));
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", "team"));
    assert_true(state_try_apply(FSM_quotas_delete, quota_delete_request("team"), why) <
                0);
    assert_non_null(strstr(why, "is used by namespace \"a\""));
    assert_non_null(store_quota(s, "team"));
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", ""));
    state_apply_or_fail(FSM_quotas_delete, quota_delete_request("team"));
    assert_null(store_quota(s, "team"));
    assert_true(state_try_apply(FSM_quotas_delete, quota_delete_request("team"), why) <
                0);
    store_free(s);
}

static void variables_are_limited_by_the_quota(void **state)
{
    char why[200];

    (void)state;
    state_init();
    state_apply_or_fail(FSM_quotas_upsert, quota_request("team"));
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", "team"));
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("b", "team"));
    state_apply_or_fail(FSM_variable_apply, variable_request("a", "x", 600, 1000));
    assert_true(state_try_apply(FSM_variable_apply, variable_request("b", "x", 401, 1000),
                                why) < 0);
    assert_non_null(strstr(why, "the variable exceeds quota \"team\""));
    /* uses the quota completely */
    state_apply_or_fail(FSM_variable_apply, variable_request("b", "x", 400, 1000));
    /* a smaller value is always permitted */
    state_apply_or_fail(FSM_variable_apply, variable_request("a", "x", 500, 900));
    assert_true(
        state_try_apply(FSM_variable_apply, variable_request("a", "y", 1, -1), why) < 0);
    assert_non_null(strstr(why, "does not allow variables"));
    /* this namespace has no quota */
    state_apply_or_fail(FSM_variable_apply, variable_request("default", "x", 5000, 1000));
    assert_int_equal(store_usage(s, "a")->variables, 500);
    assert_int_equal(store_usage(s, "b")->variables, 400);
    store_free(s);
}

/* ---- usage after a restart --------------------------------------------------------- */
static uint64_t device_count = 2;
/* memory_max of the allocations; 0 if memory oversubscription is disabled */
static int64_t memory_max_mb = 128;
static int64_t mhz = 100;

static struct nm_allocated_resources *allocated_resources_new(struct nm_arena *arena)
{
    struct nm_allocated_resources *resources = NM_NEW(arena, nm_allocated_resources);
    struct nm_allocated_task_resources *task_resources =
        NM_NEW(arena, nm_allocated_task_resources);

    task_resources->memory = NM_NEW(arena, nm_allocated_memory_resources);
    task_resources->memory->memory_mb = 64;
    task_resources->memory->memory_max_mb = memory_max_mb;
    nm_dict_put(arena, &resources->tasks, "t", task_resources);
    return resources;
}

static const char *desired_status = "run";

static void state_put_alloc(const char *id, const char *status)
{
    struct nm_alloc *al = NM_MAKE(nm_alloc);
    struct nm_arena *arena = nm_arena_of(al);
    struct nm_job *job = NM_NEW(arena, nm_job);
    struct nm_task_group *tg = NM_NEW(arena, nm_task_group);
    struct nm_task *task = NM_NEW(arena, nm_task);
    struct nm_requested_device *device = NM_NEW(arena, nm_requested_device);

    task->name = "t";
    task->resources = NM_NEW(arena, nm_resources);
    task->resources->cpu = mhz;
    task->resources->memory_mb = 64;
    task->resources->memory_max_mb = 128;
    device->name = "nvidia/gpu";
    device->count = device_count;
    nm_list_push(arena, &task->resources->devices, device);
    tg->name = "g";
    nm_list_push(arena, &tg->tasks, task);
    job->id = "j";
    job->namespace = "a";
    job->node_pool = "gpus";
    nm_list_push(arena, &job->task_groups, tg);
    al->id = id;
    al->namespace = "a";
    al->job_id = "j";
    al->task_group = "g";
    al->job = job;
    al->desired_status = desired_status;
    al->client_status = status;
    al->allocated_resources = allocated_resources_new(arena);
    store_put_alloc(s, ++index_, al);
    nm_unref(al);
}

static void check_usage(const struct store *of, int64_t n)
{
    const struct store_usage *usage = store_usage(of, "a");

    assert_int_equal(usage->use.n, 1);
    assert_string_equal(usage->use.pool[0].name, "gpus");
    assert_int_equal(usage->use.pool[0].allocs, n);
    assert_int_equal(usage->use.pool[0].sum.cpu, 100 * n);
    assert_int_equal(usage->use.pool[0].sum.memory, 64 * n);
    assert_int_equal(usage->use.pool[0].sum.memory_max, (memory_max_mb ? 128 : 64) * n);
    assert_int_equal(usage->use.pool[0].device[0].n, 2 * n);
    assert_int_equal(usage->variables, 300);
}

static void check_usage_after_restore(void)
{
    struct store *other = store_new();
    struct fsm_restore *restore = fsm_restore_new(other);
    struct fsm_snapshot *sn;
    struct nm_error error = { 0 };
    struct nm_buf buffer = { 0 };

    state_init();
    state_apply_or_fail(FSM_quotas_upsert, quota_request("team"));
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", "team"));
    state_apply_or_fail(FSM_variable_apply, variable_request("a", "x", 300, 0));
    state_put_alloc("11111111-0000-4000-8000-000000000000", "running");
    state_put_alloc("22222222-0000-4000-8000-000000000000", "running");
    state_put_alloc("33333333-0000-4000-8000-000000000000", "pending");
    state_put_alloc("22222222-0000-4000-8000-000000000000", "failed");
    check_usage(s, 2);
    sn = fsm_snapshot_begin(s, index_);
    while (fsm_snapshot_next(sn, &buffer, 100) == 1) {
    }
    fsm_snapshot_end(sn);
    assert_int_equal(fsm_restore_add(restore, buffer.p, buffer.n, &error), 0);
    assert_int_equal(fsm_restore_end(restore, &error), 0);
    assert_non_null(store_quota(other, "team"));
    check_usage(other, 2);
    assert_true(fsm_hash(s) == fsm_hash(other));
    store_swap(s, other); /* replace the state of this store by the other one */
    check_usage(s, 2);
    nm_buf_done(&buffer);
    store_free(other);
    store_free(s);
}

static void restored_usage_is_the_same(void **state)
{
    (void)state;
    check_usage_after_restore();
    memory_max_mb = 0;
    check_usage_after_restore();
    memory_max_mb = 128;
}

static void state_put_volume(struct nm_host_volume *take)
{
    store_begin(s, ++index_);
    store_put(s, STORE_HOST_VOLUMES, take);
    store_end(s);
    nm_unref(take);
}

/* A log entry can contain any value. No value may crash a server. */
static void huge_values_do_not_overflow(void **state)
{
    struct nm_host_volume *volume = NM_MAKE(nm_host_volume);

    (void)state;
    state_init();
    state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", ""));
    device_count = UINT64_MAX;
    mhz = INT64_MAX;
    for (int i = 0; i < 2; i++)
        state_put_alloc(i ? "11111111-0000-4000-8000-000000000000"
                          : "22222222-0000-4000-8000-000000000000",
                        "running");
    assert_true(store_usage(s, "a")->use.pool[0].sum.cpu > 0);
    assert_true(store_usage(s, "a")->use.pool[0].device[0].n > 0);
    state_put_alloc("11111111-0000-4000-8000-000000000000", "failed");
    state_put_alloc("22222222-0000-4000-8000-000000000000", "failed");
    assert_int_equal(store_usage(s, "a")->use.pool[0].sum.cpu, 0);
    volume->namespace = "a";
    volume->capacity_bytes = INT64_MAX;
    for (int i = 0; i < 2; i++) {
        volume->id = i ? "1" : "2";
        state_put_volume(NM_COPY(NULL, nm_host_volume, volume));
    }
    assert_true(store_usage(s, "a")->host_volumes > 0);
    nm_unref(volume);
    store_free(s);
    device_count = 2;
    mhz = 100;
}

static void *namespace_delete_request(const char *name)
{
    struct nm_namespace_delete_request *req = NM_MAKE(nm_namespace_delete_request);

    nm_strings_push(nm_arena_of(req), &req->namespaces, name);
    return req;
}

/* The usage of a namespace is removed with the namespace or its last object, whichever is
 * removed last. */
static void usage_of_a_deleted_namespace_is_removed(void **state)
{
    const struct store_usage *none;

    (void)state;
    state_init();
    none = store_usage(s, "nobody");
    desired_status = "stop"; /* Only such an allocation can outlive its namespace. */
    for (int last = 0; last < 2; last++) {
        state_apply_or_fail(FSM_namespaces_upsert, namespace_request("a", ""));
        state_put_alloc("11111111-0000-4000-8000-000000000000", "running");
        assert_ptr_not_equal(store_usage(s, "a"), none);
        if (last)
            state_apply_or_fail(FSM_namespaces_delete, namespace_delete_request("a"));
        state_put_alloc("11111111-0000-4000-8000-000000000000", "complete");
        if (!last) {
            assert_ptr_not_equal(store_usage(s, "a"), none);
            state_apply_or_fail(FSM_namespaces_delete, namespace_delete_request("a"));
        }
        assert_ptr_equal(store_usage(s, "a"), none);
    }
    desired_status = "run";
    store_free(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(used_quota_cannot_be_deleted),
        cmocka_unit_test(variables_are_limited_by_the_quota),
        cmocka_unit_test(restored_usage_is_the_same),
        cmocka_unit_test(huge_values_do_not_overflow),
        cmocka_unit_test(usage_of_a_deleted_namespace_is_removed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

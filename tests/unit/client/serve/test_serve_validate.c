/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the answers of a node about planned allocations. A consent overrules the
 * rejections of other nodes, so a node that has omitted a check must not give one. */
#include "world.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define ALLOC "11111111-0000-4000-8000-000000000001"
#define ABOVE_LIMIT 129 /* tasks */

enum verdict { VERDICT_PENDING, VERDICT_CONSENT, VERDICT_REJECTION, VERDICT_NONE };

static void on_verdict(const struct nm_error *error, void *response, void *arg)
{
    const struct nm_string_response *answer = response;
    enum verdict *verdict = arg;

    if (error)
        *verdict = VERDICT_NONE;
    else
        *verdict = nm_empty(answer->value) ? VERDICT_CONSENT : VERDICT_REJECTION;
}

static struct nm_alloc *alloc_with_tasks(int task_count, const char *config)
{
    _cleanup_(nm_buf_done) struct nm_buf group = { 0 };

    nm_buf_puts(&group, "{\"Name\":\"g\",\"Tasks\":[");
    for (int i = 0; i < task_count; i++) {
        char name[16];

        snprintf(name, sizeof name, "t%d", i);
        nm_buf_printf(&group, "%s%s", i ? "," : "", task_json(name, config, ""));
    }
    nm_buf_puts(&group, "]}");
    return alloc_new(ALLOC, "service", nm_buf_cstr(&group));
}

/* Takes the reference to `alloc`. */
static enum verdict world_validate(struct world *world, struct nm_alloc *alloc)
{
    struct nm_arena *arena = nm_arena_of(alloc);
    struct nm_alloc_update_request *request = NM_NEW(arena, nm_alloc_update_request);
    enum verdict verdict = VERDICT_PENDING;

    nm_list_push(arena, &request->alloc, alloc);
    rpc_local(world->serve, RPC_allocations_validate, request, on_verdict, &verdict);
    UNTIL(world, verdict != VERDICT_PENDING);
    nm_unref(alloc);
    return verdict;
}

static void node_consents_only_after_all_checks(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc;

    world_start_client(world);
    UNTIL(world, world->held);
    assert_int_equal(world_validate(world, alloc_with_tasks(1, "{}")), VERDICT_CONSENT);
    alloc = alloc_with_tasks(ABOVE_LIMIT, "{}");
    assert_int_equal(world_validate(world, alloc), VERDICT_NONE);
    alloc = alloc_with_tasks(ABOVE_LIMIT, "{\"wrong\":1}");
    assert_int_equal(world_validate(world, alloc), VERDICT_REJECTION);

    /* Without resources, the server asks only for the check of the schema. */
    alloc = alloc_with_tasks(ABOVE_LIMIT, "{}");
    alloc->allocated_resources = NULL;
    assert_int_equal(world_validate(world, alloc), VERDICT_CONSENT);

    alloc = alloc_with_tasks(1, "{}");
    alloc->allocated_resources = NULL;
    NM_AT(nm_task, NM_AT(nm_task_group, alloc->job->task_groups, 0)->tasks, 0)->driver =
        "missing";
    assert_int_equal(world_validate(world, alloc), VERDICT_NONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = { WORLD_TEST(node_consents_only_after_all_checks) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the lease of a secret ends with its task, also if the node had no memory for
 * the value. */
#include "world.h"

#define ALLOC_ID "11111111-0000-4000-8000-000000000000"
#define EXCESS_BYTES ((size_t)1 << 50)

static void store_answer(struct world *world, const char *lease, int64_t lease_ns,
                         int value_bytes)
{
    _cleanup_free_ char *json = nm_asprintf("{\"v\":\"%*s\"}", value_bytes, lease);
    struct secret_answer answer = {
        .json = json, .n = strlen(json), .mark = "", .lease = lease, .lease_ns = lease_ns
    };
    secret_cb *callback;

    UNTIL(world, fake_store.answer);
    callback = fake_store.answer;
    fake_store.answer = NULL;
    callback(NULL, &answer, fake_store.arg);
}

static void lease_holder_start(struct world *world, int64_t lease_ns)
{
    struct nm_alloc *alloc = alloc_new(
        ALLOC_ID, "service",
        "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},"
        "\"Templates\":[{\"DestPath\":\"local/a\",\"ChangeMode\":\"noop\","
        "\"EmbeddedTmpl\":\"{{ with secret `store:a` }}{{ .LeaseID }}{{ end }}\"}]}]}");

    fake_store.revoked[0] = '\0';
    world_start_client(world);
    world_put_alloc(world, alloc);
    store_answer(world, "1", lease_ns, 1);
    UNTIL(world, alloc_has_status(world, ALLOC_ID, "running"));
}

static void task_stop_after_refusal(struct world *world)
{
    UNTIL(world, strstr(task_event_types(world, ALLOC_ID, "t"), "Template"));
    assert_string_equal(fake_store.revoked, "");
    world_set_desired_status(world, ALLOC_ID, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_ID, "complete"));
    client_alloc(world->client, ALLOC_ID)->charged_bytes -= EXCESS_BYTES;
}

static void refused_change_loses_both_leases(void **state)
{
    struct world *world = *state;

    lease_holder_start(world, NM_SECOND);
    client_alloc(world->client, ALLOC_ID)->charged_bytes += EXCESS_BYTES;
    store_answer(world, "2", NM_HOUR, 500000);
    task_stop_after_refusal(world);
    assert_string_equal(fake_store.revoked, "21");
}

static void refused_recovery_loses_its_lease(void **state)
{
    struct world *world = *state;

    lease_holder_start(world, NM_HOUR);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, client_alloc(world->client, ALLOC_ID));
    client_alloc(world->client, ALLOC_ID)->charged_bytes += EXCESS_BYTES;
    task_stop_after_refusal(world);
    assert_string_equal(fake_store.revoked, "1");
}

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(refused_change_loses_both_leases),
        WORLD_TEST(refused_recovery_loses_its_lease),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

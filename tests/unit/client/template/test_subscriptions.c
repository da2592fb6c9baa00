/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that tasks share the query for a service, and that each task needs the right to
 * read it. The server is an older one, which sends no differences. */
#include "world.h"

static struct rpc_call *held;
static uint64_t version;   /* the index, and the port of the only instance */
static const char *denied; /* the tokens without the right; each token is one digit */
static int denials;

static void service_answer(struct rpc_call *call)
{
    struct nm_service_registration_by_name_response *response = call->resp;
    struct nm_service_registration *row = NM_NEW(call->arena, nm_service_registration);
    struct nm_error error = { 0 };

    if (strstr(denied, rpc_get_query_options(call)->auth_token)) {
        denials++;
        nm_fail(&error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
        rpc_fail(call, &error);
        return;
    }
    row->port = (int64_t)version;
    nm_list_push(call->arena, &response->services, row);
    response->meta.index = version;
    rpc_reply(call);
}

static void service_on_cancel(void *arg)
{
    (void)arg;
    rpc_reply(nm_take(&held));
}

static void service_on_get(struct rpc_call *call, void *arg)
{
    assert_null(held); /* one query for all tasks */
    if (rpc_get_query_options(call)->min_query_index < version) {
        service_answer(call);
        return;
    }
    held = call;
    rpc_on_cancel(call, service_on_cancel, arg);
}

static const char *reader_get_alloc_id(const char *token)
{
    static char id[NM_UUID_LEN + 1] = "11111111-0000-4000-8000-000000000000";

    id[0] = *token;
    return id;
}

static void reader_start(struct world *world, const char *token)
{
    struct nm_alloc *alloc = alloc_new(
        reader_get_alloc_id(token), "service",
        "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},"
        "\"Templates\":[{\"DestPath\":\"local/port\",\"ChangeMode\":\"noop\","
        "\"EmbeddedTmpl\":\"{{ range nomadService `db` }}{{ .Port }}{{ end }}\"}]}]}");

    nm_map_set(nm_arena_of(alloc), &alloc->signed_identities, "t", token);
    world_put_alloc(world, alloc);
}

/* Returns the version in the task's file, or 0. */
static uint64_t reader_get_version(struct world *world, const char *token)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/alloc/%s/t/local/port", world->dir, reader_get_alloc_id(token));
    FILE *file = fopen(path, "r");
    int digit;

    if (!file)
        return 0;
    digit = fgetc(file);
    fclose(file);
    return digit == EOF ? 0 : (uint64_t)(digit - '0');
}

/* Changes the service, and waits until this reader has the change. */
static void service_change(struct world *world, const char *token)
{
    UNTIL(world, held);
    version++;
    service_answer(nm_take(&held));
    UNTIL(world, reader_get_version(world, token) == version);
}

static void readers_start(struct world *world)
{
    version = 1;
    denied = "3";
    denials = 0;
    rpc_handle(world->srv, RPC_service_get, service_on_get, world);
    world_start_client(world);
    reader_start(world, "1");
    reader_start(world, "2");
    UNTIL(world, fake_started == 2 && held);
}

static void task_without_the_right_receives_nothing(void **state)
{
    struct world *world = *state;

    readers_start(world);
    reader_start(world, "3");
    UNTIL(world, denials);
    service_change(world, "1");
    UNTIL(world, reader_get_version(world, "2") == version);
    assert_int_equal(reader_get_version(world, "3"), 0);
    denied = "";
    UNTIL(world, reader_get_version(world, "3") == version);
}

static void task_that_loses_the_right_is_excluded(void **state)
{
    struct world *world = *state;

    readers_start(world);
    denied = "2";
    for (int i = 0; i < 4; i++)
        service_change(world, "1");
    assert_in_range(reader_get_version(world, "2"), 1, 2);
}

static void query_outlives_the_task_whose_token_it_has(void **state)
{
    struct world *world = *state;
    const char *first, *second;

    readers_start(world);
    first = nm_streq(rpc_get_query_options(held)->auth_token, "1") ? "1" : "2";
    second = nm_streq(first, "1") ? "2" : "1";
    world_set_desired_status(world, reader_get_alloc_id(first), "stop");
    UNTIL(world, held && nm_streq(rpc_get_query_options(held)->auth_token, second));
    service_change(world, second);
    world_set_desired_status(world, reader_get_alloc_id(second), "stop");
    UNTIL(world, !held && !world->client->service_subscriptions);
}

static void recovered_task_waits_for_memory(void **state)
{
    const size_t excess = (size_t)1 << 50;
    struct world *world = *state;
    const char *id;

    readers_start(world);
    id = reader_get_alloc_id("1");
    UNTIL(world, alloc_has_status(world, id, "running"));
    world_stop_client(world, false);
    UNTIL(world, !held);
    version++;
    world_speed_up(world, 20);
    world_start_client(world);
    UNTIL(world, client_alloc(world->client, id));
    client_alloc(world->client, id)->charged_bytes += excess;
    UNTIL(world, strstr(task_event_types(world, id, "t"), "Template"));
    client_alloc(world->client, id)->charged_bytes -= excess;
    UNTIL(world, reader_get_version(world, "1") == version);
    assert_int_equal(fake_started, 2);
}

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(task_without_the_right_receives_nothing),
        WORLD_TEST(task_that_loses_the_right_is_excluded),
        WORLD_TEST(query_outlives_the_task_whose_token_it_has),
        WORLD_TEST(recovered_task_waits_for_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

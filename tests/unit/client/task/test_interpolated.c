/* SPDX-License-Identifier: Apache-2.0 */
/* Tests in which fields of a job the client replaces references to variables. */
#include "base/text/strings.h"
#include "client/task/task.h"
#include "world.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)
#define ALLOC "11111111-0000-4000-8000-000000000001"
#define REFERENCE "\"${node.datacenter}\""

/* Each text of these objects is interpolated, unless `literal` names it. */
static const struct {
    const struct nomad_schema *schema;
    const char *literal;
} objects[] = {
    { &nm_network_resource_schema, "Mode,Device,CIDR,IP" },
    { &nm_dns_config_schema, "" },
    { &nm_service_schema,
      "TaskName,AddressMode,Namespace,OnUpdate,Provider,Cluster,Kind" },
    { &nm_service_check_schema,
      "Type,AddressMode,Notes,TLSServerName,TaskName,OnUpdate" },
    /* The destination is a path of the host, which task_env_client_path() resolves. */
    { &nm_task_artifact_schema,
      "GetterMode,RelativeDest,Refresh,ChangeMode,ChangeSignal" },
    { &nm_secret_schema, "Name,Provider,ChangeMode" },
};

/* Returns a value with a reference as JSON, or NULL if the field contains no text. */
static const char *field_get_example(const struct nomad_field *field)
{
    switch (field->kind) {
    case NM_K_STRING:
        return REFERENCE;
    case NM_K_STRINGS:
        return "[" REFERENCE "]";
    case NM_K_MAP:
        return "{\"k\":" REFERENCE "}";
    case NM_K_STRINGSMAP:
        return "{\"k\":[" REFERENCE "]}";
    default:
        return NULL;
    }
}

static bool field_is_interpolated(const struct task_env *env,
                                  const struct nomad_schema *schema,
                                  const struct nomad_field *field)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    char *json =
        nm_arena_printf(arena, "{\"%s\":%s}", field->api, field_get_example(field));
    void *object = nm_new_(schema, arena);

    assert_int_equal(nm_json_decode(schema, object, json, strlen(json), NM_JSON_FULL,
                                    arena, NM_UNREAD),
                     0);
    nm_json_encode(schema, task_env_replace_fields(env, arena, schema, object),
                   NM_JSON_HTTP, &out);
    return strstr(nm_buf_cstr(&out), "dc1") != NULL;
}

static void each_text_is_interpolated_or_literal(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct world *world = *state;
    const struct task_env *env;

    world_start_client(world);
    world_put_tasks(world, ALLOC, "service", task_json("t", "{}", ""));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    env = alloc_env(client_alloc(world->client, ALLOC), arena);
    for (size_t i = 0; i < NM_COUNT(objects); i++) {
        const struct nomad_schema *schema = objects[i].schema;

        for (uint32_t row = 0; row < schema->n; row++) {
            const struct nomad_field *field = nm_row(schema, row);

            if (field_get_example(field) && !(nm_row_flags(schema, row) & NM_C_CLIENT) &&
                field_is_interpolated(env, schema, field) ==
                    nm_comma_list_has(objects[i].literal, field->api, strlen(field->api)))
                fail_msg("list %s either in interpolated.tbl.h or here", field->api);
        }
    }
}

static void driver_gets_interpolated_name_servers(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *group = nm_asprintf(
        "{\"Name\":\"g\",\"Networks\":[{\"DNS\":{\"Servers\":[%s]}}],\"Tasks\":[%s]}",
        REFERENCE, task_json("t", "{}", ""));

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC, "service", group));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    assert_string_equal(fake_task_find("t")->o.network.dns_servers.v[0], "dc1");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(each_text_is_interpolated_or_literal),
        WORLD_TEST(driver_gets_interpolated_name_servers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

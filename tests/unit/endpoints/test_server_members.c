/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a caller of the RPC port cannot choose the members of a job that the servers
 * own. The test walks the members that are marked SERVER, so it covers new ones. */
#include "world.h"

#include "model/walk.h"

#define FORGED "forged"

/* Returns true for members with a rule of their own: see job_reset_server_members(). */
static bool member_is_exempt(const char *name)
{
    return nm_streq(name, "Stop") || nm_streq(name, "VaultNamespace") ||
           nm_streq(name, "Payload");
}

/* Forges the member, or returns whether it is forged. */
static bool member_visit(const struct nomad_field *field, void *member,
                         struct nm_arena *forge_in)
{
    switch ((int)field->kind) {
    case NM_K_STRING:
        if (forge_in)
            *(const char **)member = FORGED;
        return nm_streq(*(const char **)member, FORGED);
    case NM_K_BOOL:
        if (forge_in)
            *(bool *)member = true;
        return *(bool *)member;
    case NM_K_INT:
    case NM_K_UINT:
        if (forge_in)
            *(uint64_t *)member = UINT64_MAX;
        return *(uint64_t *)member == UINT64_MAX;
    case NM_K_BLOCK:
        if (forge_in)
            *(void **)member = nm_new_(field->sub, forge_in);
        return *(void **)member != NULL;
    case NM_K_LIST:
        if (forge_in)
            nm_list_push(forge_in, member, nm_new_(field->sub, forge_in));
        return ((const nm_list *)member)->n > 0;
    default:
        fail_msg("%s: this test does not support the type of the member", field->api);
        return false;
    }
}

/* Forges all members of the servers in the object and its children. If `forge_in` is
 * NULL, checks that none of them is forged. Returns the number of these members. */
static unsigned object_visit(const struct nomad_schema *schema, const void *object,
                             struct nm_arena *forge_in)
{
    unsigned count = 0;

    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        void *member = (char *)(uintptr_t)object + field->offset;

        if ((nm_row_flags(schema, i) & NM_C_SERVER) && !member_is_exempt(field->api)) {
            if (member_visit(field, member, forge_in) && !forge_in)
                fail_msg("the caller has chosen %s", field->api);
            count++;
        } else if ((int)field->kind == NM_K_BLOCK) {
            count += object_visit(field->sub, *(void **)member, forge_in);
        } else if ((int)field->kind == NM_K_LIST) {
            const nm_list *list = member;

            for (uint32_t k = 0; k < list->n; k++)
                count += object_visit(field->sub, list->v[k], forge_in);
        }
    }
    return count;
}

static struct nm_job *job_new_batch(struct world *world, const char *members)
{
    _cleanup_free_ char *json = nm_asprintf(
        "{\"ID\":\"work\",\"Type\":\"batch\",%s\"TaskGroups\":[{\"Name\":\"g\","
        "\"Scaling\":{\"Min\":1,\"Max\":9},\"Tasks\":[{\"Name\":\"t\",\"Driver\":"
        "\"mock\",\"ScalingPolicies\":[{\"Type\":\"vertical_cpu\",\"Max\":500}]}]}]}",
        members);

    return job_from_json(world, json);
}

static const struct nm_job *job_keep(struct world *world, const char *id)
{
    return world_keep(world, nm_ref(store_job(world->server->store, "default", id)));
}

static void job_stop_by_id(struct world *world, const char *id)
{
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    req->job_id = id;
    world_call(world, RPC_job_deregister, req);
    world_advance(world, 2 * NM_SECOND);
}

static void caller_cannot_choose_server_members(void **state)
{
    struct world *world = *state;

    for (uint64_t version = 0; version < 3; version++) {
        struct nm_job *job = job_new_batch(world, "");

        job->priority = 50 + (int64_t)version;
        assert_true(object_visit(&nm_job_schema, job, nm_arena_of(job)) > 20);
        job_submit(world, job);
        object_visit(&nm_job_schema, job_keep(world, "work"), NULL);
        assert_int_equal(job_keep(world, "work")->version, version);
    }
    job_stop_by_id(world, "work");
    assert_int_equal(job_keep(world, "work")->version, 3);
}

static const struct nm_job_children_summary *parent_get_children(struct world *world)
{
    return store_summary(world->server->store, "default", "work")->children;
}

/* Stops the child and submits it again, as `nomad job start` does. */
static const struct nm_job *child_stop_and_start(struct world *world, const char *id)
{
    struct nm_job *copy;

    job_stop_by_id(world, id);
    copy = world_keep(world, NM_COPY(NULL, nm_job, job_keep(world, id)));
    copy->stop = copy->dispatched = false;
    copy->parent_id = "";
    copy->payload = (nm_bytes){ 6, (uint8_t *)(uintptr_t)FORGED };
    if (!copy->parameterized_job)
        copy->payload = (nm_bytes){ 0 };
    job_submit(world, copy);
    world_advance(world, 2 * NM_SECOND);
    assert_int_equal(job_count_running(world, id, 2), 1);
    assert_string_equal(job_keep(world, id)->parent_id, "work");
    return job_keep(world, id);
}

static void dispatched_child_keeps_its_parent(void **state)
{
    struct world *world = *state;
    struct nm_job_dispatch_request *req = REQ(world, nm_job_dispatch_request);
    const struct nm_job *before, *after;

    toy_new(world);
    job_submit(world, job_new_batch(world, "\"ParameterizedJob\":{},"));
    req->job_id = "work";
    req->payload = (nm_bytes){ 5, (uint8_t *)(uintptr_t) "hello" };
    req->opt.idempotency_token = "once";
    before = job_keep(
        world,
        CALL(world, nm_job_dispatch_response, RPC_job_dispatch, req)->dispatched_job_id);
    world_advance(world, 2 * NM_SECOND);
    after = child_stop_and_start(world, before->id);
    assert_true(after->dispatched);
    assert_string_equal(after->dispatch_idempotency_token, "once");
    assert_int_equal(after->payload.n, before->payload.n);
    assert_memory_equal(after->payload.p, before->payload.p, before->payload.n);
    assert_int_equal(parent_get_children(world)->running, 1);
    job_stop_by_id(world, before->id);
    assert_int_equal(parent_get_children(world)->running, 0);
}

static void periodic_child_keeps_its_parent(void **state)
{
    struct world *world = *state;
    struct nm_periodic_force_request *req = REQ(world, nm_periodic_force_request);
    const char *first = NULL;
    int64_t last_launch_s;

    toy_new(world);
    job_submit(world, job_new_batch(world, "\"Periodic\":{\"Spec\":\"0 0 29 2 *\"},"));
    req->job_id = "work";
    for (int i = 0; i < 2; i++) {
        const char *eval_id =
            CALL(world, nm_periodic_force_response, RPC_periodic_force, req)->eval_id;

        if (!first)
            first =
                job_keep(world, store_eval(world->server->store, eval_id)->job_id)->id;
        world_advance(world, 2 * NM_SECOND);
    }
    last_launch_s =
        store_periodic_launch(world->server->store, "default", "work")->launch.sec;
    child_stop_and_start(world, first);
    assert_int_equal(
        store_periodic_launch(world->server->store, "default", "work")->launch.sec,
        last_launch_s);
    assert_int_equal(parent_get_children(world)->running, 2);
    job_stop_by_id(world, first);
    assert_int_equal(parent_get_children(world)->running, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(caller_cannot_choose_server_members),
        WORLD_TEST(dispatched_child_keeps_its_parent),
        WORLD_TEST(periodic_child_keeps_its_parent),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

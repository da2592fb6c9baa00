/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the limits of a job. job_max_count applies to each request that sets a count. */
#include "world.h"

static const struct jobspec_admission max_count_three = { .count_max = 3 };

/* Lowers job_max_count. Registered jobs keep their counts. */
static void world_lower_max_count(struct world *world)
{
    const struct server_options *options = &world->server->o;

    ((struct server_options *)(uintptr_t)options)->admission = &max_count_three;
}

static struct nm_job *job_new_template(struct world *world, const char *id,
                                       const char *kind)
{
    char text[1024];

    snprintf(text, sizeof text,
             "{\"ID\":\"%s\",\"Name\":\"%s\",\"Type\":\"batch\",\"Datacenters\":[\"dc1\"]"
             ",%s,\"TaskGroups\":[{\"Name\":\"g\",\"Count\":5,\"Tasks\":[{\"Name\":\"t\","
             "\"Driver\":\"mock\",\"Resources\":{\"CPU\":10,\"MemoryMB\":10}}]}]}",
             id, id, kind);
    return job_from_json(world, text);
}

static int64_t job_group_count(struct world *world, const char *id)
{
    const struct nm_job *job = store_job(world->server->store, "default", id);

    return NM_AT(nm_task_group, job->task_groups, 0)->count;
}

#define TOO_MANY_ERROR "total count was greater than configured job_max_count: 5 > 3"

static void scale_respects_the_max_count(void **state)
{
    struct world *world = *state;
    struct nm_job_scale_request *request = REQ(world, nm_job_scale_request);

    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    request->job_id = "web";
    nm_map_set(nm_arena_of(request), &request->target, "Group", "g");
    request->count = 1000000000;
    NM_SET(nm_job_scale_request, request, count);
    call_fails(world, RPC_job_scale, request, 400,
               "total count was greater than configured job_max_count: 1000000000 > "
               "50000");
    assert_int_equal(job_group_count(world, "web"), 1);
    world_lower_max_count(world);
    request->count = 3;
    CALL(world, nm_job_register_response, RPC_job_scale, request);
    assert_int_equal(job_group_count(world, "web"), 3);
}

static void preserved_counts_respect_the_max_count(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_job_plan_request *plan = REQ(world, nm_job_plan_request);

    job_submit(world, job_new_service(world, "web", 5, "a", "null"));
    world_lower_max_count(world);
    req->job = job_new_service(world, "web", 1, "b", "null");
    req->preserve_counts = true;
    call_fails(world, RPC_job_register, req, 400, TOO_MANY_ERROR);
    plan->job = job_new_service(world, "web", 5, "b", "null");
    call_fails(world, RPC_job_plan, plan, 500,
               "1 error occurred:\n\t* " TOO_MANY_ERROR "\n\n");
}

static void dispatched_jobs_respect_the_max_count(void **state)
{
    struct world *world = *state;
    struct nm_job_dispatch_request *request = REQ(world, nm_job_dispatch_request);
    struct nm_periodic_force_request *force_request =
        REQ(world, nm_periodic_force_request);

    job_submit(world, job_new_template(
                          world, "p", "\"ParameterizedJob\":{\"Payload\":\"optional\"}"));
    job_submit(world,
               job_new_template(world, "cron",
                                "\"Periodic\":{\"Enabled\":true,\"SpecType\":\"cron\","
                                "\"Specs\":[\"* * * * *\"]}"));
    world_lower_max_count(world);
    request->job_id = "p";
    call_fails(world, RPC_job_dispatch, request, 400, TOO_MANY_ERROR);
    force_request->job_id = "cron";
    call_fails(world, RPC_periodic_force, force_request, 400, TOO_MANY_ERROR);
    world_advance(world, 3 * NM_MINUTE);
    assert_int_equal(store_count(world->server->store, STORE_JOBS), 2);
}

static void canaries_respect_the_max_count(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);

    world_lower_max_count(world);
    req->job = job_new_service(world, "web", 1, "a", "{\"MaxParallel\":1,\"Canary\":5}");
    call_fails(world, RPC_job_register, req, 400,
               "canary count of task group \"g\" was greater than configured "
               "job_max_count: 5 > 3");
}

static void size_of_dispatched_metadata_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_dispatch_request *request = REQ(world, nm_job_dispatch_request);
    struct nm_arena *arena = nm_arena_of(request);

    job_submit(world, job_new_template(world, "p",
                                       "\"ParameterizedJob\":{\"Payload\":\"optional\","
                                       "\"MetaOptional\":[\"a\"]}"));
    request->job_id = "p";
    nm_map_set(arena, &request->meta, "a", nm_arena_printf(arena, "%5000000s", ""));
    world_send(world, RPC_job_dispatch, request);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "bytes of environment variables"));
}

static void number_of_placement_rules_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_job *job = req->job = job_new_service(world, "web", 1, "a", "null");

    for (int i = 0; i < 5000; i++) {
        struct nm_affinity *affinity = NM_NEW(nm_arena_of(job), nm_affinity);

        affinity->l_target = "${attr.kernel.name}";
        affinity->r_target = "x";
        affinity->operand = "=";
        affinity->weight = 50;
        nm_list_push(nm_arena_of(job), &job->affinities, affinity);
    }
    world_send(world, RPC_job_register, req);
    assert_null(world_await(world));
    assert_non_null(
        strstr(world->e.what, "1 error occurred:\n\t* task group \"g\" has 5"));
    assert_non_null(strstr(world->e.what, "the limit is 4096"));
    job->affinities.n = 4000;
    CALL(world, nm_job_register_response, RPC_job_register, req);
}

/* The event loop computes the next launch time, and each new leader does so for all jobs.
 * Therefore the number of cron expressions is limited. */
static void number_of_cron_expressions_is_limited(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);
    struct nm_job *job = req->job = job_new_template(
        world, "cron", "\"Periodic\":{\"Enabled\":true,\"SpecType\":\"cron\"}");

    for (int i = 0; i < 257; i++)
        nm_strings_push(nm_arena_of(job), &job->periodic->specs, "0 0 31 2 *");
    world_send(world, RPC_job_register, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "257 cron expressions: the limit is 256"));
    job->periodic->specs.n = 256;
    CALL(world, nm_job_register_response, RPC_job_register, req);
    job->periodic->specs.v[0] = nm_arena_printf(nm_arena_of(job), "%16000s", "@daily");
    world_send(world, RPC_job_register, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "18550 bytes: the limit is 16384"));
}

static void operands_of_a_job_share_a_budget(void **state)
{
    static const struct {
        const char *operation, *part, *end;
    } rows[] = { { "regexp", "a|", "b" }, { "version", "1,", "1" } };

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct world *world = *state;
        struct nm_job *job = job_new_service(world, "rules", 1, "", "null");
        struct nm_constraint *rule = NM_NEW(nm_arena_of(job), nm_constraint);
        struct nm_job_register_request *request = REQ(world, nm_job_register_request);
        _cleanup_(nm_buf_done) struct nm_buf operand = { 0 };

        for (int k = 0; k < 400; k++)
            nm_buf_puts(&operand, rows[i].part);
        nm_buf_puts(&operand, rows[i].end);
        rule->l_target = "${node.class}";
        rule->operand = rows[i].operation;
        rule->r_target = nm_buf_cstr(&operand);
        while (job->constraints.n < 10)
            nm_list_push(nm_arena_of(job), &job->constraints, rule);
        job_submit(world, job);
        while (job->constraints.n < 1000)
            nm_list_push(nm_arena_of(job), &job->constraints, rule);
        request->job = NM_COPY(nm_arena_of(request), nm_job, job);
        world_send(world, RPC_job_register, request);
        assert_null(world_await(world));
        assert_non_null(strstr(world->e.what, "too large in total"));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(operands_of_a_job_share_a_budget),
        WORLD_TEST(scale_respects_the_max_count),
        WORLD_TEST(preserved_counts_respect_the_max_count),
        WORLD_TEST(dispatched_jobs_respect_the_max_count),
        WORLD_TEST(size_of_dispatched_metadata_is_limited),
        WORLD_TEST(canaries_respect_the_max_count),
        WORLD_TEST(number_of_placement_rules_is_limited),
        WORLD_TEST(number_of_cron_expressions_is_limited),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

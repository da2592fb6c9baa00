/* SPDX-License-Identifier: Apache-2.0 */
/* Tests deployments: rolling updates, failures, automatic reverts, canaries, and the
 * commands that a user can give during a deployment. */
#include "world.h"

#define UPDATE(more)                                                                     \
    "{\"MaxParallel\":1,\"MinHealthyTime\":1000000000,\"HealthyDeadline\":60000000000,"  \
    "\"HealthCheck\":\"checks\"," more "}"
#define UPDATE_PLAIN UPDATE("\"ProgressDeadline\":120000000000")
#define UPDATE_AUTO_REVERT UPDATE("\"ProgressDeadline\":120000000000,\"AutoRevert\":true")
#define UPDATE_NO_DEADLINE UPDATE("\"ProgressDeadline\":0,\"AutoRevert\":true")
#define UPDATE_CANARY UPDATE("\"ProgressDeadline\":120000000000,\"Canary\":1")
#define UPDATE_AUTO_PROMOTE                                                              \
    UPDATE("\"ProgressDeadline\":120000000000,\"Canary\":1,\"AutoPromote\":true")

static struct nm_deployment_specific_request *deployment_request(struct world *w,
                                                                 const char *id)
{
    struct nm_deployment_specific_request *q = REQ(w, nm_deployment_specific_request);

    q->deployment_id = nm_arena_str(nm_arena_of(q), id);
    return q;
}

static void check_deployment(struct world *w, const char *status, const char *desc)
{
    const struct nm_deployment *d = job_latest_deployment(w, "web");

    assert_non_null(d);
    assert_string_equal(d->status, status);
    assert_string_equal(d->status_description, desc);
}

/* Runs a first version until it is stable. */
static void world_run_first_version(struct world *w, int count, const char *update)
{
    toy_new(w);
    w->behavior = TOY_HEALTHY;
    job_submit(w, job_new_service(w, "web", count, "v0", update));
    world_advance(w, 20 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
    assert_int_equal(job_count_running(w, "web", 0), (unsigned)count);
}

static void alloc_set_healthy(struct world *w, const char *id)
{
    struct nm_deployment_alloc_health_request *q =
        REQ(w, nm_deployment_alloc_health_request);

    q->deployment_id = nm_arena_str(nm_arena_of(q), job_latest_deployment(w, "web")->id);
    nm_strings_push(nm_arena_of(q), &q->healthy_allocation_ids, id);
    CALL(w, nm_deployment_update_response, RPC_deployment_set_alloc_health, q);
}

/* ---- rolling updates --------------------------------------------------------------- */

static void update_replaces_one_alloc_at_a_time(void **state)
{
    struct world *w = *state;
    const struct nm_deployment_state *g;
    size_t most = 0;

    world_run_first_version(w, 3, UPDATE_PLAIN);
    job_submit(w, job_new_service(w, "web", 3, "v1", UPDATE_PLAIN));
    for (int i = 0; i < 100 && job_count_running(w, "web", 1) < 3; i++) {
        size_t both;

        world_advance(w, 200 * NM_MILLISECOND);
        both = job_count_running(w, "web", 0) + job_count_running(w, "web", 1);
        assert_true(both >= 2); /* one allocation is replaced at a time */
        most = NM_MAX(most, both);
    }
    assert_int_equal(most, 3);
    world_advance(w, 5 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
    g = job_latest_deployment(w, "web")->task_groups.v[0];
    assert_int_equal(g->healthy_allocs, 3);
    assert_true(store_job(w->s->store, "default", "web")->stable);
}

static void update_waits_for_health(void **state)
{
    struct world *w = *state;

    world_run_first_version(w, 3, UPDATE_PLAIN);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 3, "v1", UPDATE_PLAIN));
    world_advance(w, 30 * NM_SECOND);
    assert_int_equal(job_count_running(w, "web", 1), 1);
    assert_int_equal(job_count_running(w, "web", 0), 2);
    w->behavior = TOY_HEALTHY;
    world_advance(w, 30 * NM_SECOND);
    assert_int_equal(job_count_running(w, "web", 1), 3);
}

/* ---- failures ---------------------------------------------------------------------- */

static void deployment_fails_at_its_progress_deadline(void **state)
{
    struct world *w = *state;

    world_run_first_version(w, 2, UPDATE_PLAIN);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 2, "v1", UPDATE_PLAIN));
    world_advance(w, 110 * NM_SECOND);
    check_deployment(w, "running", "Deployment is running");
    world_advance(w, 20 * NM_SECOND);
    check_deployment(w, "failed", "Failed due to progress deadline");
}

static void failed_deployment_reverts_the_job(void **state)
{
    struct world *w = *state;
    const struct nm_job *j;

    world_run_first_version(w, 2, UPDATE_AUTO_REVERT);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 2, "v1", UPDATE_AUTO_REVERT));
    world_advance(w, 110 * NM_SECOND);
    w->behavior = TOY_HEALTHY;
    w->toy[0].up = false; /* the client reports nothing before the deadline */
    world_advance(w, 15 * NM_SECOND);
    w->toy[0].up = true;
    world_advance(w, 30 * NM_SECOND);
    j = store_job(w->s->store, "default", "web");
    assert_int_equal(j->version, 2);
    assert_string_equal(
        nm_map_value(
            &NM_AT(nm_task, NM_AT(nm_task_group, j->task_groups, 0)->tasks, 0)->env, "V"),
        "v0");
    check_deployment(w, "successful", "Deployment completed successfully");
    assert_int_equal(job_count_running(w, "web", 2), 2);
}

static void web_job_stop(struct world *w)
{
    struct nm_job_deregister_request *q = REQ(w, nm_job_deregister_request);

    q->job_id = "web";
    CALL(w, nm_job_deregister_response, RPC_job_deregister, q);
    world_advance(w, 5 * NM_SECOND);
}

static void auto_revert_skips_stopped_versions(void **state)
{
    struct world *w = *state;
    const struct nm_job *j;

    world_run_first_version(w, 2, UPDATE_AUTO_REVERT);
    web_job_stop(w);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 2, "v2", UPDATE_AUTO_REVERT));
    world_advance(w, 110 * NM_SECOND);
    w->behavior = TOY_HEALTHY;
    w->toy[0].up = false; /* the client reports nothing before the deadline */
    world_advance(w, 15 * NM_SECOND);
    w->toy[0].up = true;
    world_advance(w, 30 * NM_SECOND);
    j = store_job(w->s->store, "default", "web");
    assert_int_equal(j->version, 3);
    assert_false(j->stop);
    assert_int_equal(job_count_running(w, "web", 3), 2);
}

static const struct nm_deployment *deployment_of_version(struct world *w,
                                                         uint64_t version)
{
    struct store_iter it = store_deployments_by_job(w->s->store, "default", "web");
    const struct nm_deployment *d;

    while ((d = store_next(&it)) != NULL) {
        if (d->job_version == version)
            return d;
    }
    return NULL;
}

/* Without a progress deadline, the first unhealthy allocation fails the deployment. */
static void deployment_without_deadline_fails_at_once(void **state)
{
    struct world *w = *state;

    world_run_first_version(w, 2, UPDATE_NO_DEADLINE);
    w->behavior = TOY_UNHEALTHY;
    job_submit(w, job_new_service(w, "web", 2, "v1", UPDATE_NO_DEADLINE));
    world_advance(w, 2 * NM_SECOND);
    assert_string_equal(deployment_of_version(w, 1)->status, "failed");
    assert_string_equal(deployment_of_version(w, 1)->status_description,
                        "Failed due to unhealthy allocations - rolling back to job "
                        "version 0");
}

/* With a progress deadline, an unhealthy allocation is replaced. */
static void unhealthy_alloc_is_replaced(void **state)
{
    struct world *w = *state;
    struct store_iter it;
    const struct nm_alloc *a;
    bool marked = false;

    world_run_first_version(w, 1, UPDATE_PLAIN);
    w->behavior = TOY_UNHEALTHY;
    job_submit(w, job_new_service(w, "web", 1, "v1", UPDATE_PLAIN));
    world_advance(w, 3 * NM_SECOND);
    it = store_allocs_by_deployment(w->s->store, job_latest_deployment(w, "web")->id);
    while ((a = store_next(&it)) != NULL)
        marked = marked || (a->desired_transition && a->desired_transition->reschedule);
    assert_true(marked);
    check_deployment(w, "running", "Deployment is running");
}

static void alloc_report_failed(struct world *w, const struct nm_alloc *a)
{
    struct nm_alloc_update_request *q = REQ(w, nm_alloc_update_request);
    struct nm_alloc *u = NM_NEW(nm_arena_of(q), nm_alloc);

    q->opt.auth_token = w->toy[0].secret;
    u->id = nm_arena_str(nm_arena_of(q), a->id);
    u->node_id = w->toy[0].id;
    u->job_id = "web";
    u->namespace = "default";
    u->client_status = "failed";
    nm_list_push(nm_arena_of(q), &q->alloc, u);
    CALL(w, nm_generic_response, RPC_node_update_alloc, q);
}

/* An allocation that fails during the deployment is replaced, even if it was healthy
 * before. */
static void failed_alloc_is_replaced(void **state)
{
    struct world *w = *state;
    struct store_iter it;
    const struct nm_alloc *a;
    size_t marked = 0;

    toy_new(w);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 2, "v0", UPDATE_PLAIN));
    world_advance(w, 2 * NM_SECOND);
    it = store_allocs_by_deployment(w->s->store, job_latest_deployment(w, "web")->id);
    a = store_next(&it);
    nm_ref(a);
    alloc_set_healthy(w, a->id);
    alloc_report_failed(w, a);
    nm_unref(a);
    world_advance(w, 2 * NM_SECOND);
    it = store_allocs_by_deployment(w->s->store, job_latest_deployment(w, "web")->id);
    while ((a = store_next(&it)) != NULL)
        marked += a->desired_transition && a->desired_transition->reschedule;
    assert_int_equal(marked, 1);
    check_deployment(w, "running", "Deployment is running");
    w->behavior = TOY_HEALTHY;
    world_advance(w, 60 * NM_SECOND);
    assert_int_equal(job_count_running(w, "web", 0), 2);
    check_deployment(w, "successful", "Deployment completed successfully");
}

static void alloc_report_healthy(struct world *w, const char *id,
                                 const char *deployment_id)
{
    struct nm_alloc_update_request *q = REQ(w, nm_alloc_update_request);
    struct nm_arena *a = nm_arena_of(q);
    struct nm_alloc *u = NM_NEW(a, nm_alloc);

    q->opt.auth_token = w->toy[0].secret;
    u->id = id;
    u->deployment_id = deployment_id;
    u->client_status = "running";
    u->deployment_status = NM_NEW(a, nm_alloc_deployment_status);
    u->deployment_status->healthy = true;
    NM_SET(nm_alloc_deployment_status, u->deployment_status, healthy);
    nm_list_push(a, &q->alloc, u);
    CALL(w, nm_generic_response, RPC_node_update_alloc, q);
}

/* The health that a client reports for an earlier deployment does not count for the
 * current one. */
static void health_of_an_earlier_deployment_is_ignored(void **state)
{
    struct world *w = *state;
    const struct nm_alloc *a;
    struct store_iter it;
    char id[37], now[37];

    toy_new(w);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 1, "v0", UPDATE_PLAIN));
    world_advance(w, 2 * NM_SECOND);
    snprintf(now, sizeof now, "%s", job_latest_deployment(w, "web")->id);
    it = store_allocs_by_deployment(w->s->store, now);
    a = store_next(&it);
    snprintf(id, sizeof id, "%s", a->id);
    alloc_report_healthy(w, id, "11111111-2222-3333-4444-555555555555");
    world_advance(w, 2 * NM_SECOND);
    check_deployment(w, "running", "Deployment is running");
    alloc_report_healthy(w, id, now);
    world_advance(w, 2 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
}

/* ---- canaries ---------------------------------------------------------------------- */

static void canary_waits_for_manual_promotion(void **state)
{
    struct world *w = *state;
    struct nm_deployment_promote_request *q;
    const struct nm_deployment_update_response *r;

    world_run_first_version(w, 2, UPDATE_CANARY);
    job_submit(w, job_new_service(w, "web", 2, "v1", UPDATE_CANARY));
    world_advance(w, 20 * NM_SECOND);
    check_deployment(w, "running", "Deployment is running but requires manual promotion");
    assert_int_equal(job_count_running(w, "web", 0), 2);
    assert_int_equal(job_count_running(w, "web", 1), 1);
    /* a healthy canary waits for its promotion without a deadline */
    world_advance(w, 200 * NM_SECOND);
    check_deployment(w, "running", "Deployment is running but requires manual promotion");
    q = REQ(w, nm_deployment_promote_request);
    q->deployment_id = nm_arena_str(nm_arena_of(q), job_latest_deployment(w, "web")->id);
    q->all = true;
    r = CALL(w, nm_deployment_update_response, RPC_deployment_promote, q);
    assert_int_equal(r->eval_create_index, r->deployment_modify_index);
    world_advance(w, 30 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
    assert_int_equal(job_count_running(w, "web", 1), 2);
    assert_int_equal(job_count_running(w, "web", 0), 0);
}

static void auto_promote_completes_the_deployment(void **state)
{
    struct world *w = *state;

    world_run_first_version(w, 2, UPDATE_AUTO_PROMOTE);
    job_submit(w, job_new_service(w, "web", 2, "v1", UPDATE_AUTO_PROMOTE));
    world_advance(w, 30 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
    assert_int_equal(job_count_running(w, "web", 1), 2);
}

/* ---- commands of users ------------------------------------------------------------- */

static void deployment_can_be_paused_and_failed(void **state)
{
    struct world *w = *state;
    struct nm_deployment_pause_request *p;
    struct nm_deployment_fail_request *f;
    const struct nm_deployment_update_response *r;
    char id[37];

    world_run_first_version(w, 3, UPDATE_PLAIN);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 3, "v1", UPDATE_PLAIN));
    world_advance(w, 5 * NM_SECOND);
    snprintf(id, sizeof id, "%s", job_latest_deployment(w, "web")->id);
    p = REQ(w, nm_deployment_pause_request);
    p->deployment_id = id;
    p->pause = true;
    r = CALL(w, nm_deployment_update_response, RPC_deployment_pause, p);
    assert_string_equal(r->eval_id, "");
    assert_int_equal(r->eval_create_index, 0);
    w->behavior = TOY_HEALTHY;
    world_advance(w, 10 * NM_SECOND);
    check_deployment(w, "paused", "Deployment is paused");
    assert_int_equal(job_count_running(w, "web", 1), 1);
    p->pause = false;
    r = CALL(w, nm_deployment_update_response, RPC_deployment_pause, p);
    assert_true(nm_is_uuid(r->eval_id));
    f = REQ(w, nm_deployment_fail_request);
    f->deployment_id = id;
    r = CALL(w, nm_deployment_update_response, RPC_deployment_fail, f);
    assert_false(NM_HAS(nm_deployment_update_response, r, reverted_job_version));
    check_deployment(w, "failed", "Deployment marked as failed");
    call_fails(w, RPC_deployment_fail, f, 500, "can't fail terminal deployment");
    call_fails(w, RPC_deployment_pause, p, 500, "can't resume terminal deployment");
    f->deployment_id = "nope";
    call_fails(w, RPC_deployment_fail, f, 500,
               "deployment lookup failed: index error: UUID must be 36 characters");
    f->deployment_id = "11111111-2222-3333-4444-555555555555";
    call_fails(w, RPC_deployment_fail, f, 500, "deployment not found");
}

static void alloc_health_can_be_set_by_request(void **state)
{
    struct world *w = *state;
    struct nm_deployment_alloc_health_request *q =
        REQ(w, nm_deployment_alloc_health_request);
    const struct nm_deployment_allocations_response *al;
    const struct nm_deployment_update_response *r;

    w->behavior = TOY_SILENT;
    toy_new(w);
    job_submit(w, job_new_service(w, "web", 1, "v0", UPDATE_PLAIN));
    world_advance(w, 2 * NM_SECOND);
    al = CALL(w, nm_deployment_allocations_response, RPC_deployment_allocations,
              deployment_request(w, job_latest_deployment(w, "web")->id));
    assert_int_equal(al->allocations.n, 1);
    q->deployment_id = nm_arena_str(nm_arena_of(q), job_latest_deployment(w, "web")->id);
    call_fails(w, RPC_deployment_set_alloc_health, q, 500,
               "must specify at least one healthy/unhealthy allocation ID");
    nm_strings_push(nm_arena_of(q), &q->healthy_allocation_ids,
                    "11111111-2222-3333-4444-555555555555");
    call_fails(w, RPC_deployment_set_alloc_health, q, 500,
               "unknown alloc \"11111111-2222-3333-4444-555555555555\"");
    q->healthy_allocation_ids.n = 0;
    nm_strings_push(nm_arena_of(q), &q->healthy_allocation_ids,
                    NM_AT(nm_alloc_list_stub, al->allocations, 0)->id);
    r = CALL(w, nm_deployment_update_response, RPC_deployment_set_alloc_health, q);
    assert_int_equal(r->deployment_modify_index, r->meta.index);
    world_advance(w, 2 * NM_SECOND);
    check_deployment(w, "successful", "Deployment completed successfully");
}

static const struct nm_alloc *find_running_alloc(struct world *w, const char *not_this)
{
    struct store_iter it =
        store_allocs_by_deployment(w->s->store, job_latest_deployment(w, "web")->id);
    const struct nm_alloc *a;

    while ((a = store_next(&it)) != NULL) {
        if (!fsm_alloc_is_terminal(a) && !nm_streq(a->id, not_this))
            return a;
    }
    return NULL;
}

static void alloc_stop(struct world *w, const char *id)
{
    struct nm_alloc_stop_request *q = REQ(w, nm_alloc_stop_request);

    q->alloc_id = nm_arena_str(nm_arena_of(q), id);
    CALL(w, nm_alloc_stop_response, RPC_alloc_stop, q);
    world_advance(w, 3 * NM_SECOND);
}

#define UPDATE_TWO_PARALLEL                                                              \
    "{\"MaxParallel\":2,\"MinHealthyTime\":1000000000,\"HealthyDeadline\":60000000000,"  \
    "\"HealthCheck\":\"checks\",\"ProgressDeadline\":120000000000}"

/* Healthy allocations that were stopped do not count for the deployment: the third
 * allocation stays unhealthy, so the deployment fails at its deadline. */
static void stopped_healthy_allocs_do_not_count(void **state)
{
    struct world *w = *state;
    char bad[37];

    world_run_first_version(w, 3, UPDATE_TWO_PARALLEL);
    w->behavior = TOY_SILENT;
    job_submit(w, job_new_service(w, "web", 3, "v1", UPDATE_TWO_PARALLEL));
    world_advance(w, 2 * NM_SECOND);
    snprintf(bad, sizeof bad, "%s", find_running_alloc(w, "")->id);
    w->only = bad;
    w->behavior = TOY_UNHEALTHY;
    world_advance(w, NM_SECOND);
    alloc_set_healthy(w, find_running_alloc(w, bad)->id);
    for (int i = 0; i < 2; i++) {
        alloc_stop(w, find_running_alloc(w, bad)->id);
        alloc_set_healthy(w, find_running_alloc(w, bad)->id);
    }
    world_advance(w, 3 * NM_SECOND);
    assert_int_equal(
        NM_AT(nm_deployment_state, job_latest_deployment(w, "web")->task_groups, 0)
            ->healthy_allocs,
        3);
    check_deployment(w, "running", "Deployment is running");
    world_advance(w, 130 * NM_SECOND);
    check_deployment(w, "failed", "Failed due to progress deadline");
}

static void deployments_can_be_read(void **state)
{
    struct world *w = *state;
    struct nm_deployment_list_request *q = REQ(w, nm_deployment_list_request);
    const struct nm_deployment_list_response *r;
    const struct nm_single_deployment_response *one;

    world_run_first_version(w, 1, UPDATE_PLAIN);
    r = CALL(w, nm_deployment_list_response, RPC_deployment_list, q);
    assert_int_equal(r->deployments.n, 1);
    q->opt.prefix = "abc";
    call_fails(w, RPC_deployment_list, q, 500,
               "index error: Input (without hyphens) must be even length");
    one = CALL(w, nm_single_deployment_response, RPC_deployment_get_deployment,
               deployment_request(w, job_latest_deployment(w, "web")->id));
    assert_int_equal(one->meta.index, one->deployment->modify_index);
    one = CALL(w, nm_single_deployment_response, RPC_deployment_get_deployment,
               deployment_request(w, "11111111-2222-3333-4444-555555555555"));
    assert_null(one->deployment);
    assert_true(one->meta.index > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(update_replaces_one_alloc_at_a_time),
        WORLD_TEST(update_waits_for_health),
        WORLD_TEST(deployment_fails_at_its_progress_deadline),
        WORLD_TEST(failed_deployment_reverts_the_job),
        WORLD_TEST(auto_revert_skips_stopped_versions),
        WORLD_TEST(deployment_without_deadline_fails_at_once),
        WORLD_TEST(unhealthy_alloc_is_replaced),
        WORLD_TEST(failed_alloc_is_replaced),
        WORLD_TEST(health_of_an_earlier_deployment_is_ignored),
        WORLD_TEST(canary_waits_for_manual_promotion),
        WORLD_TEST(auto_promote_completes_the_deployment),
        WORLD_TEST(deployment_can_be_paused_and_failed),
        WORLD_TEST(alloc_health_can_be_set_by_request),
        WORLD_TEST(stopped_healthy_allocs_do_not_count),
        WORLD_TEST(deployments_can_be_read),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

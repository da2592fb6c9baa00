/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the event stream, periodic jobs, garbage collection, and the keyring. */
#include "world.h"

#include "server/watchers.h"
#include "net/net.h"
#include "rpc/internal.h"

/* ---- events ------------------------------------------------------------------------ */

struct listener {
    const char *origin; /* address of the caller, or NULL */
    struct nm_buf text;
    bool ended;
    size_t backlog;
};

static size_t listener_on_data(const void *data, size_t size, void *arg)
{
    struct listener *listener = arg;

    nm_buf_put(&listener->text, data, size);
    return listener->backlog;
}

static void listener_on_end(const struct nm_error *error, void *arg)
{
    struct listener *listener = arg;

    (void)error;
    listener->ended = true;
}

static const struct rpc_stream_events stream_ops = { listener_on_data, listener_on_end };

static struct rpc_stream_call *listener_start(struct world *world,
                                              struct listener *listener,
                                              const char *topic, const char *key)
{
    struct nm_event_stream_request *req = REQ(world, nm_event_stream_request);
    struct nm_arena *arena = nm_arena_of(req);
    struct rpc_peer peer = rpc_peer_local;

    peer.origin = listener->origin;
    req->topics.n = 1;
    req->topics.k = NM_GET_N(arena, 1, const char *);
    req->topics.v = NM_GET_N(arena, 1, nomad_strings);
    req->topics.k[0] = topic;
    nm_strings_push(arena, &req->topics.v[0], key);
    return rpc_dispatch_stream(world->rpc, rpc_method(RPC_event_stream), req, peer,
                               &stream_ops, listener);
}

static bool listener_received(struct listener *listener, const char *what)
{
    return strstr(nm_buf_cstr(&listener->text), what) != NULL;
}

/* A clock with which each batch of events takes long. */
static int64_t (*real_mono)(struct nm_env *env);
static int64_t clock_offset_ns;

static int64_t mono_fast(struct nm_env *env)
{
    return real_mono(env) + (clock_offset_ns += 30 * NM_MILLISECOND);
}

static void streams_take_turns_by_time(void **state)
{
    struct world *world = *state;
    struct listener first = { 0 }, second = { 0 };
    struct rpc_stream_call *streams[2];

    for (char id[] = "job0"; id[3] <= '9'; id[3]++)
        job_submit(world, job_new_service(world, id, 1, "a", "null"));
    world_advance(world, NM_SECOND);
    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    streams[0] = listener_start(world, &first, "Job", "*");
    streams[1] = listener_start(world, &second, "Job", "*");
    while (!listener_received(&second, "job0"))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    assert_false(listener_received(&first, "job9"));
    while (!listener_received(&first, "job9") || !listener_received(&second, "job9"))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    world->node->env.mono = real_mono;
    rpc_stream_cancel(streams[0]);
    rpc_stream_cancel(streams[1]);
    nm_buf_done(&first.text);
    nm_buf_done(&second.text);
}

static void many_streams_of_a_caller_do_not_delay_another(void **state)
{
    enum { MANY = 20 };
    struct world *world = *state;
    struct listener listeners[MANY + 1] = { [MANY].origin = "192.0.2.1:50000" };
    struct rpc_stream_call *streams[MANY + 1];

    for (char id[] = "job0"; id[3] <= '9'; id[3]++)
        job_submit(world, job_new_service(world, id, 0, "a", "null"));
    world_advance(world, NM_SECOND);
    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    for (int i = 0; i <= MANY; i++)
        streams[i] = listener_start(world, &listeners[i], "Job", "*");
    while (!listener_received(&listeners[MANY], "job9"))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    assert_false(listener_received(&listeners[0], "job5"));
    world->node->env.mono = real_mono;
    for (int i = 0; i <= MANY; i++) {
        rpc_stream_cancel(streams[i]);
        nm_buf_done(&listeners[i].text);
    }
}

static void event_stream_contains_matching_events(void **state)
{
    struct world *world = *state;
    struct listener all = { 0 }, one = { 0 }, late = { 0 };
    struct rpc_stream_call *a = listener_start(world, &all, "*", "*");
    struct rpc_stream_call *b = listener_start(world, &one, "Job", "other");
    struct rpc_stream_call *c;

    world_advance(world, NM_SECOND);
    assert_true(nm_has_prefix(nm_buf_cstr(&all.text), "{}\n"));
    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_true(listener_received(
        &all, "{\"Topic\":\"Job\",\"Type\":\"JobRegistered\",\"Key\":\"web\","
              "\"Namespace\":\"default\",\"FilterKeys\":null,\"Index\":"));
    assert_true(
        listener_received(&all, "\"Topic\":\"Node\",\"Type\":\"NodeRegistration\""));
    assert_true(
        listener_received(&all, "\"Topic\":\"Allocation\",\"Type\":\"PlanResult\""));
    assert_true(listener_received(
        &all, "\"Topic\":\"Allocation\",\"Type\":\"AllocationUpdated\""));
    assert_true(listener_received(&all, "\"FilterKeys\":[\"web\","));
    assert_false(listener_received(&all, world->toy[0].secret));
    assert_false(listener_received(&one, "Events"));
    job_submit(world, job_new_service(world, "other", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_true(listener_received(&one, "\"Key\":\"other\""));
    assert_false(listener_received(&one, "\"Key\":\"web\""));
    /* A new stream also returns events that happened before. */
    c = listener_start(world, &late, "Job", "web");
    world_advance(world, NM_SECOND);
    assert_true(listener_received(&late, "JobRegistered"));
    world_advance(world, 31 * NM_SECOND);
    assert_true(nm_has_suffix(nm_buf_cstr(&late.text), "}\n{}\n"));
    rpc_stream_cancel(a);
    rpc_stream_cancel(b);
    rpc_stream_cancel(c);
    world_advance(world, NM_SECOND);
    nm_buf_done(&all.text);
    nm_buf_done(&one.text);
    nm_buf_done(&late.text);
}

/* A stream whose client reads nothing is closed when its next event has been
 * overwritten. */
static void event_stream_closes_slow_clients(void **state)
{
    struct world *world = *state;
    struct listener listener = { .backlog = NET_HIGH };
    char id[32];

    listener_start(world, &listener, "*", "*");
    world_advance(world, NM_SECOND);
    for (int i = 0; i < 120; i++) {
        snprintf(id, sizeof id, "job%d", i);
        job_submit(world, job_new_service(world, id, 1, "a", "null"));
        world_advance(world, 100 * NM_MILLISECOND);
    }
    world_advance(world, 40 * NM_SECOND);
    assert_true(listener.ended);
    nm_buf_done(&listener.text);
}

static void purge_ends_the_health_in_the_event_stream(void **state)
{
    struct world *world = *state;
    struct nm_job_deregister_request *purge = REQ(world, nm_job_deregister_request);
    struct listener listener = { 0 };
    struct rpc_stream_call *stream = listener_start(world, &listener, "JobHealth", "*");

    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    purge->job_id = "web";
    purge->purge = true;
    world_call(world, RPC_job_deregister, purge);
    world_advance(world, 5 * NM_SECOND);
    assert_true(listener_received(&listener, "\"State\":\"stopped\""));
    rpc_stream_cancel(stream);
    world_advance(world, NM_SECOND);
    nm_buf_done(&listener.text);
}

static void event_stream_ends_with_each_restore(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *restore = REQ(world, nm_snapshot_restore_request);

    restore->archive = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                            REQ(world, nm_snapshot_save_request))
                           ->archive;
    for (int i = 0; i < 2; i++) {
        struct listener listener = { 0 };

        listener_start(world, &listener, "JobHealth", "*");
        world_advance(world, NM_SECOND);
        assert_false(listener_received(&listener, "Events"));
        job_submit(world, job_new_service(world, "web", 1, "a", "null"));
        world_advance(world, 5 * NM_SECOND);
        assert_true(listener_received(&listener, "JobHealthUpdated"));
        assert_false(listener.ended);
        world_call(world, RPC_operator_snapshot_restore, restore);
        world_advance(world, 5 * NM_SECOND);
        assert_true(listener.ended);
        nm_buf_done(&listener.text);
    }
}

/* ---- periodic ---------------------------------------------------------------------- */

static struct nm_job *job_new_periodic(struct world *world, const char *spec,
                                       bool prohibit)
{
    char text[1024];

    snprintf(
        text, sizeof text,
        "{\"ID\":\"cron\",\"Name\":\"cron\",\"Type\":\"batch\",\"Datacenters\":[\"dc1\"],"
        "\"Periodic\":{\"Enabled\":true,\"Spec\":\"%s\",\"SpecType\":\"cron\","
        "\"ProhibitOverlap\":%s},"
        "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":1,\"Tasks\":[{\"Name\":\"t\","
        "\"Driver\":\"mock\",\"Resources\":{\"CPU\":100,\"MemoryMB\":64}}]}]}",
        spec, prohibit ? "true" : "false");
    return job_from_json(world, text);
}

static size_t count_launched(struct world *world)
{
    struct store_iter it = store_jobs_by_parent(world->server->store, "cron");
    size_t n = 0;

    while (store_next(&it))
        n++;
    return n;
}

static void periodic_job_is_launched_each_minute(void **state)
{
    struct world *world = *state;
    struct nm_periodic_force_request *req = REQ(world, nm_periodic_force_request);
    const struct nm_periodic_force_response *response;
    const struct nm_eval *eval;

    job_submit(world, job_new_periodic(world, "* * * * *", false));
    assert_int_equal(count_launched(world), 0);
    world_advance(world, 185 * NM_SECOND);
    assert_int_equal(count_launched(world), 3);
    req->job_id = "cron";
    response = CALL(world, nm_periodic_force_response, RPC_periodic_force, req);
    assert_int_equal(count_launched(world), 4);
    eval = store_eval(world->server->store, response->eval_id);
    assert_string_equal(eval->triggered_by, "periodic-job");
    assert_true(nm_has_prefix(eval->job_id, "cron/periodic-"));
    /* A second launch within a second does not replace the first one. */
    CALL(world, nm_periodic_force_response, RPC_periodic_force, req);
    assert_int_equal(count_launched(world), 5);
    req->job_id = "none";
    call_fails(world, RPC_periodic_force, req, 500, "job not found");
}

/* A job that is both periodic and parameterized is never launched by itself. Each job
 * that is dispatched from it is launched periodically, with its own metadata and
 * payload. */
static void dispatched_periodic_job_is_launched(void **state)
{
    struct world *world = *state;
    struct nm_job_dispatch_request *req = REQ(world, nm_job_dispatch_request);
    struct nm_job *job = job_new_periodic(world, "* * * * *", false);
    struct nm_arena *arena = nm_arena_of(job);
    const struct nm_job *launched;
    struct store_iter it, evals;
    char id[128];

    job->parameterized_job = NM_NEW(arena, nm_parameterized_job_config);
    nm_strings_push(arena, &job->parameterized_job->meta_required, "source");
    job_submit(world, job);
    world_advance(world, 125 * NM_SECOND);
    assert_int_equal(count_launched(world), 0);
    req->job_id = "cron";
    nm_map_set(nm_arena_of(req), &req->meta, "source", "a");
    snprintf(
        id, sizeof id, "%s",
        CALL(world, nm_job_dispatch_response, RPC_job_dispatch, req)->dispatched_job_id);
    assert_int_equal(count_launched(world), 1);
    world_advance(world, 185 * NM_SECOND);
    assert_int_equal(count_launched(world), 1);
    it = store_jobs_by_parent(world->server->store, id);
    for (int n = 0; n < 3; n++) {
        launched = store_next(&it);
        assert_non_null(launched);
        assert_string_equal(nm_map_value(&launched->meta, "source"), "a");
        evals = store_evals_by_job(world->server->store, "default", launched->id);
        assert_non_null(store_next(&evals));
    }
    assert_null(store_next(&it));
    assert_non_null(store_periodic_launch(world->server->store, "default", id));
}

static void prohibit_overlap_delays_the_next_launch(void **state)
{
    struct world *world = *state;

    /* there is no node, so the first child waits */
    job_submit(world, job_new_periodic(world, "* * * * *", true));
    world_advance(world, 305 * NM_SECOND);
    assert_int_equal(count_launched(world), 1);
}

static void prohibit_overlap_ignores_other_namespaces(void **state)
{
    struct world *world = *state;
    struct nm_namespace_upsert_request *req = REQ(world, nm_namespace_upsert_request);
    struct nm_namespace *other = NM_NEW(nm_arena_of(req), nm_namespace);
    struct nm_job_register_request *second;

    other->name = "other";
    nm_list_push(nm_arena_of(req), &req->namespaces, other);
    world_call(world, RPC_namespace_upsert, req);
    job_submit(world, job_new_periodic(world, "* * * * *", true));
    world_advance(world, 65 * NM_SECOND);
    assert_int_equal(count_launched(world), 1);
    second = REQ(world, nm_job_register_request);
    second->job = job_new_periodic(world, "* * * * *", true);
    second->opt.namespace = second->job->namespace = "other";
    world_call(world, RPC_job_register, second);
    world_advance(world, 185 * NM_SECOND);
    assert_int_equal(count_launched(world), 2);
}

static int64_t (*real_now)(struct nm_env *env);
static int64_t clock_error_ns; /* error of the simulated wall clock */

static int64_t now_with_error(struct nm_env *env)
{
    return real_now(env) + clock_error_ns;
}

/* The clock is a month ahead for two minutes, as with a faulty time server. */
static void wrong_clock_does_not_disturb_the_cluster(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world);

    real_now = world->node->env.now;
    world->node->env.now = now_with_error;
    job_submit(world, job_new_periodic(world, "* * * * *", false));
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 65 * NM_SECOND);
    assert_int_equal(count_launched(world), 1);
    clock_error_ns = 30 * 24 * 3600 * NM_SECOND;
    world_advance(world, 120 * NM_SECOND);
    assert_in_range(count_launched(world), 3, 4);
    clock_error_ns = 0;
    world_advance(world, 180 * NM_SECOND);
    assert_in_range(count_launched(world), 5, 7);
    assert_string_equal(store_node(world->server->store, toy->id)->status, "ready");
    assert_int_equal(job_count_running(world, "web", 0), 1);
}

static void next_launch_respects_the_time_zone(void **state)
{
    struct nm_periodic_config config = { .enabled = true,
                                         .spec = "30 2 * * *",
                                         .time_zone = "Europe/Berlin" };
    struct nm_job job = { .periodic = &config };
    struct nm_time from, time;
    char text[48];

    (void)state;
    assert_int_equal(nm_time_parse("2025-03-29T12:00:00+01:00", &from), 0);
    time = jobspec_periodic_next(
        &job, nm_time_to_ns(from)); /* 02:30 on March 30 does not exist */
    nm_time_rfc3339(time, text);
    assert_string_equal(text, "2025-03-31T02:30:00+02:00");
    job.schedule = &(struct nm_schedule){ .start_at = "2025-05-01T02:30:00+02:00" };
    nm_time_rfc3339(jobspec_periodic_next(&job, nm_time_to_ns(from)), text);
    assert_string_equal(text, "2025-05-01T02:30:00+02:00");
    job.schedule = &(struct nm_schedule){ .stop_at = "2025-03-31T00:00:00Z" };
    assert_true(nm_time_is_zero(jobspec_periodic_next(&job, nm_time_to_ns(from))));
    job.schedule = NULL;
    config.time_zone = "Mars/Olympus";
    assert_true(nm_time_is_zero(jobspec_periodic_next(&job, nm_time_to_ns(from))));
    config.time_zone = "../../../etc/passwd";
    assert_true(nm_time_is_zero(jobspec_periodic_next(&job, nm_time_to_ns(from))));
    config.time_zone = "";
    config.enabled = false;
    assert_true(nm_time_is_zero(jobspec_periodic_next(&job, nm_time_to_ns(from))));
}

/* ---- garbage collection ------------------------------------------------------------ */

static void job_stop(struct world *world, const char *job)
{
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    req->job_id = job;
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
}

static void world_advance_hours(struct world *world, int n)
{
    for (int i = 0; i < 2 * n; i++) {
        struct nm_node_update_status_request *req =
            REQ(world, nm_node_update_status_request);

        req->node_id = world->toy[0].id;
        req->status = "ready";
        req->opt.auth_token = world->toy[0].secret;
        CALL(world, nm_node_update_response, RPC_node_update_status, req);
        world_advance(world, 30 * NM_MINUTE);
    }
}

static void stopped_job_is_collected_after_hours(void **state)
{
    struct world *world = *state;

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    job_submit(world, job_new_service(world, "stays", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    job_stop(world, "web");
    world_advance(world, 5 * NM_SECOND);
    assert_non_null(store_job(world->server->store, "default", "web"));
    /* evaluations are removed after one hour, the job after four hours */
    world_advance_hours(world, 3);
    assert_non_null(store_job(world->server->store, "default", "web"));
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 1);
    world_advance_hours(world, 2);
    assert_null(store_job(world->server->store, "default", "web"));
    assert_non_null(store_job(world->server->store, "default", "stays"));
    assert_int_equal(job_count_running(world, "stays", 0), 1);
}

static void gc_request_collects_at_once(void **state)
{
    struct world *world = *state;
    struct store_iter it;
    const struct nm_eval *eval;

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    job_stop(world, "web");
    world_advance(world, 5 * NM_SECOND);
    CALL(world, nm_generic_response, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_null(store_job(world->server->store, "default", "web"));
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 0);
    it = store_evals(world->server->store, NULL);
    while ((eval = store_next(&it)) != NULL)
        assert_string_not_equal(eval->job_id, "web");
}

static void gc_leaves_running_allocs_packed(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct world *world = *state;
    uint32_t opened_before = 0, opened_after = 0;
    struct store_iter it;

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, NM_MINUTE);
    it = store_allocs(world->server->store, NULL);
    store_alloc_pack(store_next_alloc(&it));
    store_keep_open_allocs(world->server->store, &opened_before, arena);
    gc_force(world->server);
    store_keep_open_allocs(world->server->store, &opened_after, arena);
    assert_int_equal(opened_after, opened_before);
}

/* Allocations that their client never received are removed, because it does not run
 * them. */
static void gc_removes_allocs_that_no_client_received(void **state)
{
    struct world *world = *state;

    toy_new(world)->up = false;
    job_submit(world, job_new_service(world, "web", 2, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 2);
    job_stop(world, "web");
    world_advance(world, 5 * NM_SECOND);
    CALL(world, nm_generic_response, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 0);
    assert_null(store_job(world->server->store, "default", "web"));
}

/* Allocations of a disconnected client are kept, because it may still run them. */
static void gc_keeps_allocs_of_a_disconnected_client(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world);

    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    toy->up = false;
    job_stop(world, "web");
    world_advance(world, 5 * NM_SECOND);
    CALL(world, nm_generic_response, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_ALLOCS), 1);
}

/* ---- keyring ----------------------------------------------------------------------- */

struct signed_text {
    char *token;
    bool done;
};

static void on_signed(void *arg, char **tokens, size_t count)
{
    struct signed_text *text = arg;

    text->done = true;
    text->token = tokens && count ? nm_strdup(tokens[0]) : NULL;
}

static void keyring_signs_and_verifies_claims(void **state)
{
    struct world *world = *state;
    struct keyring *keyring = world->server->keyring;
    struct keyring_claims claims = {
        .aud = keyring_own_audience, .sub = "a:b", .ns = "default", .job = "web"
    };
    struct signed_text text = { 0 };
    struct nm_arena *arena = nm_arena_new();
    const struct nm_jwks *keys;
    struct nm_value *value;
    struct nm_error error = { 0 };
    char *dot;

    world_advance(world, 5 * NM_SECOND);
    assert_true(keyring_ready(keyring));
    claims.iat = env_now(&world->node->env) / NM_SECOND;
    claims.exp = claims.iat + 60;
    keyring_sign(keyring, &claims, 1, on_signed, &text);
    world_advance(world, NM_SECOND);
    assert_true(text.done);
    assert_non_null(text.token);
    assert_int_equal(keyring_verify(keyring, text.token, arena, &value, &error), 0);
    assert_string_equal(nm_value_get_str(value, "nomad_job_id", ""), "web");
    dot = strchr(text.token, '.');
    dot[5] = dot[5] == 'A' ? 'B' : 'A'; /* change the signed claims */
    assert_true(keyring_verify(keyring, text.token, arena, &value, &error) < 0);
    dot[5] = 0;
    assert_true(keyring_verify(keyring, text.token, arena, &value, &error) < 0);
    free(text.token);
    text = (struct signed_text){ 0 };
    keyring_sign(keyring, &claims, 1, on_signed, &text);
    world_advance(world, 120 * NM_SECOND);
    assert_int_equal(keyring_verify(keyring, text.token, arena, &value, &error),
                     -EKEYEXPIRED);
    assert_string_equal(error.what, "invalid claims: token is expired");
    free(text.token);
    keys = CALL(world, nm_jwks, RPC_keyring_list_public, REQ(world, nm_generic_request));
    assert_true(
        nm_has_prefix(keys->keys, "{\"keys\":[{\"use\":\"sig\",\"kty\":\"RSA\","));
    nm_arena_unref(arena);
}

static char *token_create(struct world *world, const struct keyring_claims *claims)
{
    struct signed_text text = { 0 };

    keyring_sign(world->server->keyring, claims, 1, on_signed, &text);
    world_advance(world, NM_SECOND);
    assert_non_null(text.token);
    return text.token;
}

static void tokens_for_servers_are_authenticated_without_rsa(void **state)
{
    struct world *world = *state;
    struct keyring_claims claims = { .sub = "a:b", .job = "web" };
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *value;
    char *rsa, *code, *mixed;

    world_advance(world, 5 * NM_SECOND);
    rsa = token_create(world, &claims);
    claims.for_servers_only = true;
    code = token_create(world, &claims);
    assert_true(strlen(code) + 200 < strlen(rsa));
    assert_int_equal(
        keyring_verify(world->server->keyring, code, arena, &value, NM_UNREAD), 0);
    assert_string_equal(nm_value_get_str(value, "nomad_job_id", ""), "web");

    /* the header of one algorithm does not make the proof of the other valid */
    mixed = nm_arena_printf(arena, "%.*s%s", (int)(strchr(rsa, '.') - rsa), rsa,
                            strchr(code, '.'));
    assert_true(keyring_verify(world->server->keyring, mixed, arena, &value, NM_UNREAD) <
                0);
    mixed = nm_arena_printf(arena, "%.*s%s", (int)(strchr(code, '.') - code), code,
                            strchr(rsa, '.'));
    assert_true(keyring_verify(world->server->keyring, mixed, arena, &value, NM_UNREAD) <
                0);
    *strrchr(code, '.') = 0; /* no proof */
    assert_true(keyring_verify(world->server->keyring, code, arena, &value, NM_UNREAD) <
                0);
    free(rsa);
    free(code);
    nm_arena_unref(arena);
}

static void clock_that_is_behind_repeats_no_launch(void **state)
{
    struct world *world = *state;

    real_now = world->node->env.now;
    world->node->env.now = now_with_error;
    job_submit(world, job_new_periodic(world, "* * * * *", false));
    world_advance(world, 185 * NM_SECOND);
    assert_int_equal(count_launched(world), 3);
    clock_error_ns = -3 * NM_MINUTE;
    /* An update computes the next time in the same way as a new leader. */
    job_submit(world, job_new_periodic(world, "*/1 * * * *", false));
    world_advance(world, 3 * NM_MINUTE);
    assert_int_equal(count_launched(world), 3);
    world_advance(world, NM_MINUTE);
    assert_int_equal(count_launched(world), 4);
    clock_error_ns = 0;
}

/* Sets the clock ahead, and waits for the collections of objects and of keys. */
static void world_collect_after(struct world *world, int64_t age_ns)
{
    clock_error_ns = age_ns;
    world_advance(world, 11 * NM_MINUTE);
}

static void old_objects_are_kept_while_they_are_needed(void **state)
{
    struct world *world = *state;
    struct nm_variables_apply_request *write = REQ(world, nm_variables_apply_request);
    struct nm_node_update_status_request *down =
        REQ(world, nm_node_update_status_request);
    struct nm_keyring_delete_request *removal = REQ(world, nm_keyring_delete_request);
    struct nm_arena *arena = nm_arena_of(write);
    struct toy *toy = toy_new(world);

    real_now = world->node->env.now;
    world->node->env.now = now_with_error;
    write->op = "set";
    write->var = NM_NEW(arena, nm_variable_decrypted);
    write->var->path = "old";
    nm_map_set(arena, &write->var->items, "k", "v");
    CALL(world, nm_variables_apply_response, RPC_variables_apply, write);
    removal->key_id = nm_arena_str(
        arena, store_variable(world->server->store, "default", "old")->key_id);
    toy->up = false;
    down->node_id = toy->id;
    down->status = "down";
    down->opt.auth_token = toy->secret;
    CALL(world, nm_node_update_response, RPC_node_update_status, down);

    world_collect_after(world, 23 * NM_HOUR);
    assert_non_null(store_node(world->server->store, toy->id));
    world_collect_after(world, 800 * NM_HOUR); /* replaces the key */
    assert_null(store_node(world->server->store, toy->id));
    world_collect_after(world, 802 * NM_HOUR);
    call_fails(world, RPC_keyring_delete, removal, 500, "root key in use, cannot delete");
    write->op = "delete";
    CALL(world, nm_variables_apply_response, RPC_variables_apply, write);
    world_collect_after(world, 804 * NM_HOUR);
    assert_null(store_root_key(world->server->store, removal->key_id));
    clock_error_ns = 0;
}

static void threshold_of_several_days_is_respected(void **state)
{
    struct world *world = *state;
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);
    struct nm_eval_update_request *request = REQ(world, nm_eval_update_request);

    options->keep.eval_ns = 100 * NM_HOUR;
    for (int hours = 99; hours <= 101; hours += 2) {
        struct nm_eval *eval = evals_make(world->server, nm_arena_of(request), "default",
                                          "service", 50, "job-register", "old");

        eval->status = "complete";
        eval->modify_time -= hours * NM_HOUR;
        nm_list_push(nm_arena_of(request), &request->evals, eval);
    }
    server_propose(world->server, FSM_eval_update, &nm_eval_update_request_schema,
                   request, NULL, NULL);
    world_advance(world, 6 * NM_MINUTE);
    assert_non_null(
        store_eval(world->server->store, NM_AT(nm_eval, request->evals, 0)->id));
    assert_null(store_eval(world->server->store, NM_AT(nm_eval, request->evals, 1)->id));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(threshold_of_several_days_is_respected),
        WORLD_TEST(event_stream_contains_matching_events),
        WORLD_TEST(event_stream_closes_slow_clients),
        WORLD_TEST(streams_take_turns_by_time),
        WORLD_TEST(many_streams_of_a_caller_do_not_delay_another),
        WORLD_TEST(event_stream_ends_with_each_restore),
        WORLD_TEST(purge_ends_the_health_in_the_event_stream),
        WORLD_TEST(periodic_job_is_launched_each_minute),
        WORLD_TEST(dispatched_periodic_job_is_launched),
        WORLD_TEST(prohibit_overlap_delays_the_next_launch),
        WORLD_TEST(prohibit_overlap_ignores_other_namespaces),
        WORLD_TEST(wrong_clock_does_not_disturb_the_cluster),
        cmocka_unit_test(next_launch_respects_the_time_zone),
        WORLD_TEST(stopped_job_is_collected_after_hours),
        WORLD_TEST(gc_request_collects_at_once),
        WORLD_TEST(gc_leaves_running_allocs_packed),
        WORLD_TEST(gc_removes_allocs_that_no_client_received),
        WORLD_TEST(gc_keeps_allocs_of_a_disconnected_client),
        WORLD_TEST(keyring_signs_and_verifies_claims),
        WORLD_TEST(tokens_for_servers_are_authenticated_without_rsa),
        WORLD_TEST(clock_that_is_behind_repeats_no_launch),
        WORLD_TEST(old_objects_are_kept_while_they_are_needed),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

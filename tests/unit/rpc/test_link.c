/* SPDX-License-Identifier: Apache-2.0 */
/* Two servers in one event loop: their messages and calls, and the servers that they
 * reject. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../ballast.h"
#include "net/net.h"
#include "rpc/admission.h"
#include "rpc/rpc.h"

struct side {
    struct net_loop *loop;
    struct rpc_server *rpc;
    struct rpc_links_options o;
    const char *key;
    bool member;
    char address[64];
    uint64_t from;
    size_t messages, bytes, refused, disconnects;
    uint64_t proved; /* ID of the server at the tested address */
    char why[128];
    /* name and servers of the other region */
    const char *other, *others[4];
    size_t others_n;
};

static size_t get_keys(struct rpc_link_key out[RPC_LINK_KEYS], void *arg)
{
    struct side *side = arg;

    if (!side->key)
        return 0;
    out[0].n = strlen(side->key);
    memcpy(out[0].p, side->key, out[0].n);
    return 1;
}

static bool server_is_member(uint64_t id, void *arg)
{
    assert_true(id == 11 || id == 22);
    return ((struct side *)arg)->member;
}

static size_t get_region_servers(const char *region, const char *out[RPC_OTHERS_MAX],
                                 void *arg)
{
    struct side *side = arg;

    if (!side->other || strcmp(region, side->other))
        return 0;
    memcpy(out, side->others, side->others_n * sizeof *out);
    return side->others_n;
}

static const char *get_region(uint64_t id, void *arg)
{
    (void)id;
    return ((struct side *)arg)->other;
}

static void side_on_message(uint64_t from, const void *data, size_t size, void *arg)
{
    struct side *side = arg;

    (void)data;
    side->from = from;
    side->messages++;
    side->bytes += size;
}

static void side_on_disconnected(uint64_t id, void *arg)
{
    (void)id;
    ((struct side *)arg)->disconnects++;
}

static void on_verified(uint64_t id, const char *address, void *arg)
{
    assert_non_null(strstr(address, "127.0.0.1:"));
    ((struct side *)arg)->proved = id;
}

static void on_rejected(const char *who, const char *why, void *arg)
{
    struct side *side = arg;

    (void)who;
    side->refused++;
    snprintf(side->why, sizeof side->why, "%s", why);
}

static void side_init(struct side *side, struct net_loop *loop, uint64_t id,
                      const char *region, const char *key, bool is_member)
{
    struct nm_error error = { 0 };

    *side = (struct side){ .loop = loop,
                           .rpc = rpc_server_new(net_loop_env(loop)),
                           .key = key,
                           .member = is_member };
    assert_int_equal(rpc_listen(side->rpc, loop, "127.0.0.1:0", &error), 0);
    snprintf(side->address, sizeof side->address, "127.0.0.1:%d", rpc_port(side->rpc));
    side->o = (struct rpc_links_options){ .id = id,
                                          .region = region,
                                          .keys = get_keys,
                                          .member = server_is_member,
                                          .message = side_on_message,
                                          .disconnected = side_on_disconnected,
                                          .proved = on_verified,
                                          .region_others = get_region_servers,
                                          .region_of = get_region,
                                          .refused = on_rejected,
                                          .arg = side };
    rpc_links_start(side->rpc, &side->o);
}

static void side_done(struct side *side)
{
    rpc_server_close(side->rpc);
    while (!rpc_server_idle(side->rpc))
        net_loop_run_once(side->loop);
    rpc_server_free(side->rpc);
}

static void sides_connect(struct side *left, struct side *right, struct net_loop *loop,
                          const char *region, const char *key_a, const char *key_b,
                          bool members)
{
    side_init(left, loop, 11, "global", key_a, members);
    side_init(right, loop, 22, region, key_b, members);
    rpc_link_send(left->rpc, 22, right->address, "hello", 5);
    while (!right->messages && !right->refused && !left->refused)
        net_loop_run_once(loop);
}

static void sides_close(struct side *left, struct side *right, struct net_loop *loop)
{
    side_done(left);
    side_done(right);
    net_loop_free(loop);
}

static void messages_arrive(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct side a, b;
    static uint8_t big[1u << 20];

    (void)state;
    sides_connect(&a, &b, loop, "global", "0123456789abcdef", "0123456789abcdef", false);
    assert_int_equal(b.from, 11);
    assert_int_equal(b.bytes, 5);
    for (int i = 0; i < 8; i++)
        rpc_link_send(a.rpc, 22, b.address, big, sizeof big);
    rpc_link_send(b.rpc, 11, a.address, "", 0);
    while (b.messages < 9 || !a.messages)
        net_loop_run_once(loop);
    assert_int_equal(b.bytes, 5 + 8 * sizeof big);
    assert_int_equal(a.from, 22);
    sides_close(&a, &b, loop);
}

static void end_of_a_replaced_connection_is_not_reported(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct side old, again, receiver;

    (void)state;
    sides_connect(&old, &receiver, loop, "global", NULL, NULL, true);
    side_init(&again, loop, old.o.id, "global", NULL, true);
    for (size_t count = 2; count <= 4; count++) {
        if (count == 3)
            side_done(&old);
        rpc_link_send(again.rpc, 22, receiver.address, "", 0);
        while (receiver.messages < count)
            net_loop_run_once(loop);
    }
    assert_int_equal(receiver.disconnects, 0);
    side_done(&again);
    while (!receiver.disconnects)
        net_loop_run_once(loop);
    side_done(&receiver);
    net_loop_free(loop);
}

/* A process that claims to be a server must prove it. */
static void server_must_prove_its_identity(void **state)
{
    (void)state;
    for (int honest = 0; honest < 2; honest++) {
        struct net_loop *loop = net_loop_new();
        struct side a, b;

        side_init(&a, loop, 11, "global", "0123456789abcdef", false);
        side_init(&b, loop, 22, "global",
                  honest ? "0123456789abcdef" : "of somebody else", false);
        rpc_link_verify(a.rpc, "global", b.address);
        while (!a.proved && !a.refused)
            net_loop_run_once(loop);
        assert_int_equal(a.proved, honest ? 22 : 0);
        assert_int_equal(b.messages, 0);
        /* the check is canceled with the server */
        rpc_link_verify(a.rpc, "global", b.address);
        sides_close(&a, &b, loop);
    }
}

static void members_can_connect_without_keys(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct side a, b;

    (void)state;
    sides_connect(&a, &b, loop, "global", NULL, NULL, true);
    assert_int_equal(b.messages, 1);
    sides_close(&a, &b, loop);
}

static void unknown_servers_are_rejected(void **state)
{
    static const struct {
        const char *region, *key_a, *key_b, *why;
    } cases[] = {
        { "global", "0123456789abcdef", "another key, too",
          "the peer uses another gossip key" },
        { "global", NULL, "another key, too", "the peer uses another gossip key" },
        { "eu", "0123456789abcdef", "0123456789abcdef",
          "the peer belongs to another region" },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct net_loop *loop = net_loop_new();
        struct side a, b;

        sides_connect(&a, &b, loop, cases[i].region, cases[i].key_a, cases[i].key_b,
                      false);
        assert_int_equal(b.messages, 0);
        assert_string_equal(a.refused ? a.why : b.why, cases[i].why);
        sides_close(&a, &b, loop);
    }
}

/* ---- calls ------------------------------------------------------------------------- */
static void on_update(struct rpc_call *call, void *arg)
{
    *(bool *)arg = call->peer.server;
    rpc_reply(call);
}

static void link_call_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    (void)resp;
    *(int *)arg = error ? 2 : 1;
}

/* The blocking queries of one sender must not stop the heartbeats of all nodes. */
static void server_forwards_more_calls_than_one_sender_can_open(void **state)
{
    static int answers[4200];
    struct net_loop *loop = net_loop_new();
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    void *req = nm_new_(rpc_method(RPC_job_list)->req, arena);
    bool from_server = false;
    struct side a, b;

    (void)state;
    sides_connect(&a, &b, loop, "global", NULL, NULL, true);
    rpc_handle(b.rpc, RPC_job_list, on_update, &from_server);
    for (size_t i = 0; i < NM_COUNT(answers); i++)
        rpc_call_for("192.0.2.1:1", rpc_link_caller(a.rpc, b.address), RPC_job_list, req,
                     link_call_on_answer, &answers[i]);
    for (size_t i = 0; i < NM_COUNT(answers); i++) {
        while (!answers[i])
            net_loop_run_once(loop);
        assert_int_equal(answers[i], 1);
    }
    sides_close(&a, &b, loop);
}

/* Answers with `*arg` rows, which have 4 MiB together. */
static void on_large_list(struct rpc_call *call, void *arg)
{
    struct nm_job_list_response *response = call->resp;
    size_t rows = *(size_t *)arg;
    struct nm_job_list_stub *row = NM_NEW(call->arena, nm_job_list_stub);

    row->name = nm_arena_printf(call->arena, "%*s", (int)((4u << 20) / rows), "");
    for (size_t i = 0; i < rows; i++)
        nm_list_push(call->arena, &response->jobs, row);
    rpc_reply(call);
}

static void link_call_on_status(const struct nm_error *error, void *resp, void *arg)
{
    (void)resp;
    *(int *)arg = error ? nm_error_http(error) : 200;
}

/* Replaces the threads, so that their speed has no effect. */
static void env_work_at_once(struct nm_env *env, struct nm_work *work)
{
    work->run(work->arg);
    env->defer(env, work->done, work->arg);
}

/* Sessions between servers have no limit of their own for unsent answers. */
static void forwarded_answers_are_charged_to_their_origin(void **state)
{
    enum { FLOOD = 24 };
    struct net_loop *loop = net_loop_new();
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    void *req = nm_new_(rpc_method(RPC_job_list)->req, arena);
    struct side a, b;
    size_t rows;

    (void)state;
    sides_connect(&a, &b, loop, "global", NULL, NULL, true);
    net_loop_env(loop)->work = env_work_at_once;
    rpc_handle(b.rpc, RPC_job_list, on_large_list, &rows);
    for (rows = 1; rows <= 256; rows *= 256) { /* encoded on the loop, then by threads */
        int statuses[FLOOD + 1] = { 0 }, refused = 0;

        net_charge_set_limit(loop, 8u << 20);
        for (size_t i = 0; i <= FLOOD; i++)
            rpc_call_for(i < FLOOD ? "192.0.2.1:1" : "192.0.2.2:1",
                         rpc_link_caller(a.rpc, b.address), RPC_job_list, req,
                         link_call_on_status, &statuses[i]);
        for (size_t i = 0; i <= FLOOD; i++) {
            while (!statuses[i])
                net_loop_run_once(loop);
            refused += statuses[i] == 429;
        }
        assert_in_range(refused, 1, FLOOD - 4);
        assert_int_equal(statuses[FLOOD], 200);
        while (ballast_is_peer_charged(loop, "192.0.2.1:1"))
            ballast_poll(loop);
    }
    sides_close(&a, &b, loop);
}

static void only_servers_can_call_internal_methods(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct nm_arena *arena = nm_arena_new();
    struct side a, b;
    bool from_server = false;
    int answer = 0, stranger = 0;
    const char *one[1];
    nomad_strings list = { 1, one };
    struct rpc_caller *outside;
    void *req = nm_new_(rpc_method(RPC_alloc_update_desired_transition)->req, arena);

    (void)state;
    sides_connect(&a, &b, loop, "global", "0123456789abcdef", "0123456789abcdef", false);
    rpc_handle(b.rpc, RPC_alloc_update_desired_transition, on_update, &from_server);
    rpc_call(rpc_link_caller(a.rpc, b.address), RPC_alloc_update_desired_transition, req,
             link_call_on_answer, &answer);
    one[0] = b.address;
    outside = rpc_caller_dial(loop, &list, NULL);
    rpc_call(outside, RPC_alloc_update_desired_transition, req, link_call_on_answer,
             &stranger);
    while (!answer || !stranger)
        net_loop_run_once(loop);
    assert_int_equal(answer, 1);
    assert_true(from_server);
    assert_int_equal(stranger, 2);
    rpc_caller_free(outside);
    nm_arena_unref(arena);
    sides_close(&a, &b, loop);
}

/* ---- regions ----------------------------------------------------------------------- */
struct received_call {
    int calls;
    bool from_server;
    char from[16], token[16];
};

static void on_list(struct rpc_call *call, void *arg)
{
    struct received_call *received_call = arg;

    received_call->calls++;
    received_call->from_server = call->peer.server;
    snprintf(received_call->from, sizeof received_call->from, "%s", call->peer.region);
    snprintf(received_call->token, sizeof received_call->token, "%s",
             rpc_get_query_options(call)->auth_token);
    rpc_reply(call);
}

static int list_jobs(struct side *side, struct net_loop *loop, const char *region)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_job_list_request *req = NM_NEW(arena, nm_job_list_request);
    int answer = 0;

    req->opt.region = region;
    req->opt.auth_token = "a token";
    rpc_local(side->rpc, RPC_job_list, req, link_call_on_answer, &answer);
    while (!answer)
        net_loop_run_once(loop);
    nm_arena_unref(arena);
    return answer;
}

/* A request that names another region is answered there, by a server that is reachable.
 */
static void request_is_sent_to_its_region(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct received_call here = { 0 }, there = { 0 };
    struct side a, b;

    (void)state;
    side_init(&a, loop, 11, "global", "0123456789abcdef", false);
    side_init(&b, loop, 22, "eu", "0123456789abcdef", false);
    a.other = "eu";
    b.other = "global";
    a.others[0] = "127.0.0.1:1"; /* no server listens there */
    a.others[1] = b.address;
    a.others_n = 2;
    rpc_handle(a.rpc, RPC_job_list, on_list, &here);
    rpc_handle(b.rpc, RPC_job_list, on_list, &there);

    assert_int_equal(list_jobs(&a, loop, "global"), 1);
    assert_int_equal(here.calls, 1);
    assert_int_equal(list_jobs(&a, loop, "eu"), 1);
    assert_int_equal(here.calls, 1);
    assert_int_equal(there.calls, 1);
    assert_false(there.from_server);
    assert_string_equal(there.from, "global");
    assert_string_equal(there.token, "a token");
    assert_int_equal(list_jobs(&a, loop, "nowhere"), 2);

    a.others_n = 1; /* the gossip reports that it is gone */
    assert_int_equal(list_jobs(&a, loop, "eu"), 2);
    a.others_n = 2;
    assert_int_equal(list_jobs(&a, loop, "eu"), 1);
    sides_close(&a, &b, loop);
}

struct stream_counts {
    size_t open, ended;
};

static struct stream_counts flood_counts, other_counts;

static void large_stream_on_close(struct rpc_stream *stream, void *arg)
{
    (void)stream;
    ((struct stream_counts *)arg)->open--;
}

static void on_ping(struct rpc_call *call, void *arg)
{
    (void)arg;
    rpc_reply(call);
}

static void on_large_stream(struct rpc_stream *stream, void *arg)
{
    static const char payload[64u << 10];
    struct stream_counts *counts =
        nm_streq(stream->peer.origin, "192.0.2.2:1") ? &other_counts : &flood_counts;

    (void)arg;
    counts->open++;
    stream->arg = counts;
    stream->on_close = large_stream_on_close;
    for (int i = 0; i < 32; i++)
        rpc_stream_send(stream, payload, sizeof payload);
}

static size_t unread_stream_on_data(const void *data, size_t size, void *arg)
{
    (void)data;
    (void)size;
    (void)arg;
    return NET_HIGH;
}

static void unread_stream_on_end(const struct nm_error *error, void *arg)
{
    assert_non_null(error);
    ((struct stream_counts *)arg)->ended++;
}

static void forwarded_streams_are_charged_to_their_origin(void **state)
{
    enum { FLOOD = 24 };
    static const struct rpc_stream_events events = { unread_stream_on_data,
                                                     unread_stream_on_end };
    struct net_loop *loop = net_loop_new();
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_fs_logs_request *req = NM_NEW(arena, nm_fs_logs_request);
    struct rpc_caller *local;
    struct side a, b;

    (void)state;
    side_init(&a, loop, 11, "global", "0123456789abcdef", false);
    side_init(&b, loop, 22, "eu", "0123456789abcdef", false);
    a.other = "eu";
    b.other = "global";
    a.others[0] = b.address;
    a.others_n = 1;
    rpc_handle(b.rpc, RPC_status_ping, on_ping, NULL);
    rpc_handle_stream(b.rpc, RPC_fs_logs, on_large_stream, NULL);
    local = rpc_caller_local(a.rpc);
    req->opt.region = "eu";
    net_charge_set_limit(loop, 8u << 20);
    rpc_stream("192.0.2.2:1", local, RPC_fs_logs, req, &events, &other_counts);
    for (size_t i = 0; i < FLOOD; i++)
        rpc_stream("192.0.2.1:1", local, RPC_fs_logs, req, &events, &flood_counts);
    while (flood_counts.ended < FLOOD / 3 && !other_counts.ended)
        net_loop_run_once(loop);
    assert_int_equal(other_counts.open, 1);
    assert_int_equal(other_counts.ended, 0);
    rpc_caller_free(local);
    sides_close(&a, &b, loop);
}

/* ---- requests that the memory budget ends ------------------------------------------ */
enum hold_place { IN_HANDLER, IN_GUARD, IN_ADMISSION, IN_DECODER, IN_ENCODER };

struct hold_case {
    enum rpc_method_id id;
    enum hold_place place;
    bool can_repeat; /* The caller gets the status 429. */
    bool is_forwarded;
};

static struct {
    struct rpc_call *call;
    struct rpc_stream *stream;
    struct nm_work *work;
    rpc_guard_cb *go;
    void *go_arg;
    struct nm_error error;
} held;

static void held_on_call(struct rpc_call *call, void *arg)
{
    (void)arg;
    assert_null(held.call); /* No call is repeated. */
    held.call = call;
}

static void held_on_close(struct rpc_stream *stream, void *arg)
{
    (void)stream;
    (void)arg;
    held.stream = NULL;
}

static void held_on_stream(struct rpc_stream *stream, void *arg)
{
    (void)arg;
    held.stream = stream;
    stream->on_close = held_on_close;
}

static void held_on_admit(const struct rpc_envelope *envelope, rpc_guard_cb *go,
                          void *go_arg, void *arg)
{
    (void)envelope;
    (void)arg;
    held.go = go;
    held.go_arg = go_arg;
}

static void held_on_guard(const struct rpc_method *method, const void *req,
                          rpc_guard_cb *go, void *go_arg, void *arg)
{
    (void)method;
    (void)req;
    held_on_admit(NULL, go, go_arg, arg);
}

static void held_on_work(struct nm_env *env, struct nm_work *work)
{
    (void)env;
    held.work = work;
}

static void held_on_end(const struct nm_error *error, void *arg)
{
    (void)arg;
    assert_non_null(error);
    held.error = *error;
}

static void held_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    (void)resp;
    held_on_end(error, arg);
}

/* Answers the call with a long list, and keeps the work that encodes it. */
static void held_start_encoder(struct net_loop *loop)
{
    struct nm_env *env = net_loop_env(loop), saved = *env;
    struct nm_job_list_response *response = held.call->resp;

    for (int i = 0; i < 200; i++)
        nm_list_push(held.call->arena, &response->jobs,
                     NM_NEW(held.call->arena, nm_job_list_stub));
    env->work = held_on_work;
    rpc_reply(nm_take(&held.call));
    while (!held.work)
        ballast_poll(loop);
    env->work = saved.work;
}

static void hold_case_run(const struct hold_case *test, struct side *side,
                          struct rpc_caller *caller)
{
    static const struct rpc_stream_events events = { .end = held_on_end };
    const char *peer = test->is_forwarded ? "192.0.2.1:1" : "127.0.0.1:1";
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    void *req = nm_new_(rpc_method(test->id)->req, arena);
    struct nm_env *env = net_loop_env(side->loop);

    memset(&held, 0, sizeof held);
    rpc_set_guard(side->rpc, test->place == IN_GUARD ? held_on_guard : NULL, NULL);
    if (test->place == IN_ADMISSION || test->place == IN_DECODER)
        ((struct nm_fs_logs_request *)req)->task = nm_arena_printf(arena, "%70000s", "");
    if (test->id == RPC_fs_logs)
        assert_non_null(rpc_stream(peer, caller, test->id, req, &events, NULL));
    else
        rpc_call_for(peer, caller, test->id, req, held_on_answer, NULL);
    while (!held.call && !held.stream && !held.go)
        ballast_poll(side->loop);
    if (test->place == IN_ENCODER)
        held_start_encoder(side->loop);
    if (test->place == IN_DECODER) {
        held.go(NULL, held.go_arg);
        held.go = NULL;
    }
    ballast_end_requests(side->loop, peer);
    while (!held.error.code || held.stream)
        ballast_poll(side->loop);
    assert_int_equal(held.error.http == 429, test->can_repeat);
    if (held.call || test->place == IN_GUARD)
        assert_true(ballast_is_peer_charged(side->loop, peer));
    if (held.call)
        rpc_reply(held.call);
    if (held.go)
        held.go(NULL, held.go_arg);
    if (held.work)
        env->work(env, held.work);
    while (ballast_is_peer_charged(side->loop, peer))
        ballast_poll(side->loop);
}

static struct {
    struct nm_work *v[32];
    size_t n;
} encoders;

static void encoders_on_work(struct nm_env *env, struct nm_work *work)
{
    (void)env;
    encoders.v[encoders.n++] = work;
}

/* Answers with a large arena, such as that of a decoded answer of the leader. */
static void on_decoded_list(struct rpc_call *call, void *arg)
{
    struct nm_job_list_response *response = call->resp;

    nm_arena_get(call->arena, 1u << 20);
    for (int i = 0; i < 256; i++)
        nm_list_push(call->arena, &response->jobs, NM_NEW(call->arena, nm_job_list_stub));
    ++*(size_t *)arg;
    rpc_reply(call);
}

/* Only a few answers are encoded at a time. The others count as open requests. */
static void long_answers_wait_unencoded(void **state)
{
    struct net_loop *loop = net_loop_new();
    struct nm_env *env = net_loop_env(loop), saved = *env;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    void *req = nm_new_(rpc_method(RPC_job_list)->req, arena);
    int statuses[NM_COUNT(encoders.v)] = { 0 };
    size_t handled = 0;
    struct side a, b;

    (void)state;
    sides_connect(&a, &b, loop, "global", NULL, NULL, true);
    rpc_handle(b.rpc, RPC_job_list, on_decoded_list, &handled);
    for (size_t i = 0; i < NM_COUNT(statuses); i++)
        rpc_call_for("192.0.2.1:1", rpc_link_caller(a.rpc, b.address), RPC_job_list, req,
                     link_call_on_status, &statuses[i]);
    env->work = encoders_on_work;
    while (handled < NM_COUNT(statuses))
        ballast_poll(loop);
    for (size_t i = 0; i < NM_COUNT(statuses); i++) /* delivers the last responses */
        ballast_poll(loop);
    env->work = saved.work;
    assert_int_equal(encoders.n, 8);
    net_charge_set_limit(loop, 1);
    assert_false(net_charge_admits(loop, "192.0.2.1:1"));
    net_charge_set_limit(loop, NET_CHARGE_DEFAULT_BYTES);
    for (size_t i = 0; i < encoders.n; i++)
        env->work(env, encoders.v[i]);
    for (size_t i = 0; i < NM_COUNT(statuses); i++) {
        while (!statuses[i])
            net_loop_run_once(loop);
        assert_int_equal(statuses[i], 200);
    }
    sides_close(&a, &b, loop);
}

static void budget_ends_each_kind_of_request(void **state)
{
    static const struct hold_case cases[] = {
        { RPC_job_list, IN_HANDLER, true, false },
        { RPC_job_list, IN_HANDLER, true, true },
        { RPC_job_list, IN_ENCODER, false, false },
        { RPC_job_register, IN_HANDLER, false, false },
        { RPC_job_register, IN_HANDLER, false, true },
        { RPC_fs_logs, IN_HANDLER, true, false },
        { RPC_fs_logs, IN_HANDLER, true, true },
        { RPC_fs_logs, IN_GUARD, true, false },
        { RPC_fs_logs, IN_GUARD, true, true },
        { RPC_fs_logs, IN_ADMISSION, true, false },
        { RPC_fs_logs, IN_DECODER, true, false },
        { RPC_allocations_signal, IN_HANDLER, false, false },
    };
    struct net_loop *loop = net_loop_new();
    struct side a, b;
    const char *address = b.address;
    struct rpc_caller *node;

    (void)state;
    sides_connect(&a, &b, loop, "global", NULL, NULL, true);
    node = rpc_caller_dial(loop, &(nomad_strings){ .n = 1, .v = &address }, NULL);
    rpc_handle(b.rpc, RPC_job_list, held_on_call, NULL);
    rpc_handle(b.rpc, RPC_job_register, held_on_call, NULL);
    rpc_handle(b.rpc, RPC_allocations_signal, held_on_call, NULL);
    rpc_handle_stream(b.rpc, RPC_fs_logs, held_on_stream, NULL);
    rpc_set_admission(b.rpc, held_on_admit, NULL);
    for (size_t i = 0; i < NM_COUNT(cases); i++)
        hold_case_run(&cases[i], &b,
                      cases[i].is_forwarded ? rpc_link_caller(a.rpc, b.address) : node);
    rpc_caller_free(node);
    sides_close(&a, &b, loop);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(budget_ends_each_kind_of_request),
        cmocka_unit_test(forwarded_answers_are_charged_to_their_origin),
        cmocka_unit_test(forwarded_streams_are_charged_to_their_origin),
        cmocka_unit_test(long_answers_wait_unencoded),
        cmocka_unit_test(messages_arrive),
        cmocka_unit_test(end_of_a_replaced_connection_is_not_reported),
        cmocka_unit_test(server_forwards_more_calls_than_one_sender_can_open),
        cmocka_unit_test(server_must_prove_its_identity),
        cmocka_unit_test(members_can_connect_without_keys),
        cmocka_unit_test(unknown_servers_are_rejected),
        cmocka_unit_test(only_servers_can_call_internal_methods),
        cmocka_unit_test(request_is_sent_to_its_region),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

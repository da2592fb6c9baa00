/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a late write of a node does not replace a newer one. The node's caller
 * reaches the leader through a relay, which can hold a request like a paused server. */
#include "restart.h"

#include "rpc/write_epoch.h"

struct relay {
    struct world *world;
    struct toy *toy;
    struct rpc_server *rpc;
    struct rpc_caller *caller;
    bool is_paused;
    struct rpc_call *held;
    const void *held_request; /* a copy, which outlasts the call */
    unsigned request_count;
};

static void relay_on_answer(const struct nm_error *error, void *response, void *arg)
{
    (void)response;
    if (error)
        rpc_fail(arg, error);
    else
        rpc_reply(arg);
}

static void relay_on_call(struct rpc_call *call, void *arg)
{
    struct relay *relay = arg;

    relay->request_count++;
    if (!relay->is_paused) {
        rpc_local(relay->world->rpc, call->method->id, call->req, relay_on_answer, call);
        return;
    }
    relay->is_paused = false;
    relay->held = call;
    relay->held_request =
        world_keep(relay->world, nm_copy_(call->method->req, call->req, NULL));
}

/* Sends a registration that sets the node's class. */
static struct rpc_pending *relay_send(struct relay *relay, const char *class,
                                      rpc_local_cb *cb)
{
    struct world *world = relay->world;
    struct nm_node_register_request *request = REQ(world, nm_node_register_request);

    request->node = NM_COPY(nm_arena_of(request), nm_node,
                            store_node(world->server->store, relay->toy->id));
    request->node->node_class = class;
    request->opt.auth_token = relay->toy->secret;
    request->opt.idempotency_token = RPC_EPOCH_MARK;
    world->answered = false;
    return rpc_call(relay->caller, RPC_node_register, request, cb, world);
}

static void relay_check_class(struct relay *relay, const char *class)
{
    assert_string_equal(
        store_node(relay->world->server->store, relay->toy->id)->node_class, class);
}

/* Returns the number of requests that the write has needed. */
static unsigned relay_write(struct relay *relay, const char *class)
{
    relay->request_count = 0;
    relay_send(relay, class, on_answer);
    assert_non_null(world_await(relay->world));
    relay_check_class(relay, class);
    return relay->request_count;
}

static struct rpc_pending *relay_hold(struct relay *relay, rpc_local_cb *cb)
{
    struct rpc_pending *pending;

    relay->is_paused = true;
    pending = relay_send(relay, "late", cb);
    world_advance(relay->world, NM_SECOND);
    assert_non_null(relay->held);
    return pending;
}

static void relay_close_connection(struct relay *relay)
{
    struct nm_error error = { 0 };

    nm_fail(&error, NM_EREMOTE, "rpc error: EOF");
    rpc_fail(nm_take(&relay->held), &error);
    world_advance(relay->world, NM_SECOND);
}

static void relay_start(struct relay *relay, struct world *world)
{
    *relay = (struct relay){ .world = world, .toy = toy_new(world) };
    relay->rpc = rpc_server_new(&sim_node_new(world->sim, 2)->env);
    relay->caller = rpc_caller_local(relay->rpc);
    rpc_handle(relay->rpc, RPC_node_register, relay_on_call, relay);
    assert_int_equal(relay_write(relay, "first"), 2);
    assert_int_equal(relay_write(relay, "second"), 1);
}

/* Delivers the held request, which must change nothing and lock nothing out. */
static void relay_finish(struct relay *relay)
{
    world_send(relay->world, RPC_node_register, relay->held_request);
    world_await(relay->world);
    relay_check_class(relay, "newer");
    relay_write(relay, "last");
    world_advance(relay->world, NM_SECOND);
    rpc_caller_free(relay->caller);
    rpc_server_free(relay->rpc);
}

static void failed_write_arrives_late(void **state)
{
    struct relay relay;

    relay_start(&relay, *state);
    relay_hold(&relay, ignore_answer);
    relay_close_connection(&relay);
    assert_int_equal(relay_write(&relay, "newer"), 1);
    relay_finish(&relay);
}

static void canceled_write_arrives_late(void **state)
{
    struct relay relay;

    relay_start(&relay, *state);
    rpc_call_cancel(relay_hold(&relay, ignore_answer));
    relay_close_connection(&relay);
    relay_write(&relay, "newer");
    relay_finish(&relay);
}

static void write_arrives_after_a_restart_of_the_agent(void **state)
{
    struct relay relay;

    relay_start(&relay, *state);
    relay_hold(&relay, ignore_answer);
    rpc_caller_free(relay.caller);
    relay_close_connection(&relay);
    relay.caller = rpc_caller_local(relay.rpc);
    relay_write(&relay, "newer");
    relay_finish(&relay);
}

static void write_arrives_at_a_new_leader(void **state)
{
    struct relay relay;

    relay_start(&relay, *state);
    relay_hold(&relay, ignore_answer);
    relay_close_connection(&relay);
    relay_write(&relay, "newer");
    world_restart_server(relay.world, 0, 0);
    relay_finish(&relay);
}

/* Another write of the node fails while the held one still waits for its answer. */
static void refused_write_is_sent_again(void **state)
{
    struct relay relay;
    struct rpc_call *slow;

    relay_start(&relay, *state);
    relay_hold(&relay, on_answer);
    slow = nm_take(&relay.held);
    relay_hold(&relay, ignore_answer);
    relay_close_connection(&relay);
    relay_write(&relay, "newer");
    relay.world->answered = false;
    relay_on_call(slow, &relay);
    assert_non_null(world_await(relay.world));
    relay_check_class(&relay, "late");
    relay_write(&relay, "newer");
    relay_finish(&relay);
}

static void all_writes_of_nodes_can_have_an_epoch(void **state)
{
    (void)state;
    for (enum rpc_method_id id = 0; id < RPC_METHODS_N; id++) {
        const struct rpc_method *method = rpc_method(id);
        _cleanup_unref_ void *request = nm_make_(method->req);

        if (method->mode == RPC_WRITE && method->whose.thing &&
            !rpc_request_get_options(method->req, request, &nm_write_options_schema))
            fail_msg("%s has no write options", method->name);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(failed_write_arrives_late),
        WORLD_TEST(canceled_write_arrives_late),
        WORLD_TEST(write_arrives_after_a_restart_of_the_agent),
        WORLD_TEST(write_arrives_at_a_new_leader),
        WORLD_TEST(refused_write_is_sent_again),
        cmocka_unit_test(all_writes_of_nodes_can_have_an_epoch),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

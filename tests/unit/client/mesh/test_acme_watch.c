/* SPDX-License-Identifier: Apache-2.0 */
/* The hosts that a proxy reports as lacking a certificate, with simulated time and
 * simulated handshakes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/ingress/ingress.h"
#include "net/net.h"

static struct {
    struct nm_env env;
    int64_t now_ns;
    struct nm_timer *timers[8], handshake;
    net_response_cb *done;
    bool has_certificates;
    char record[4096]; /* the saved hosts */
    struct client client;
    struct nm_alloc object;
    struct alloc_runner alloc;
    struct task_runner task;
    struct acme_watch *watch;
} world;

static int64_t world_get_time(struct nm_env *env)
{
    (void)env;
    return world.now_ns;
}

static void world_cancel_timer(struct nm_env *env, struct nm_timer *timer)
{
    (void)env;
    timer->armed = false;
    for (size_t i = 0; i < NM_COUNT(world.timers); i++)
        if (world.timers[i] == timer)
            world.timers[i] = NULL;
}

static void world_set_timer(struct nm_env *env, struct nm_timer *timer, int64_t after_ns)
{
    size_t slot = 0;

    world_cancel_timer(env, timer);
    while (world.timers[slot])
        slot++;
    world.timers[slot] = timer;
    timer->armed = true;
    timer->at_ns = world.now_ns + after_ns;
}

static void clock_advance(int64_t duration_ns)
{
    for (int64_t end_ns = world.now_ns + duration_ns; world.now_ns < end_ns;) {
        world.now_ns += 10 * NM_MILLISECOND;
        for (size_t i = 0; i < NM_COUNT(world.timers); i++) {
            struct nm_timer *timer = world.timers[i];

            if (!timer || timer->at_ns > world.now_ns)
                continue;
            world_cancel_timer(&world.env, timer);
            timer->fn(timer->arg);
        }
    }
}

static void handshake_end(void *arg)
{
    struct nm_error error = { .code = -EKEYREJECTED };

    world.done(&(struct net_response){ .error = world.has_certificates ? NULL : &error },
               arg);
}

typeof(net_request_send) __wrap_net_request_send;
typeof(net_fetch_cancel) __wrap_net_fetch_cancel;
typeof(alloc_find_port) __wrap_alloc_find_port;
typeof(statedb_put) __wrap_statedb_put;
typeof(statedb_get) __wrap_statedb_get;
void __wrap_alloc_services_update_proxies(struct alloc_runner *alloc);

struct net_transfer *__wrap_net_request_send(struct net_loop *loop,
                                             const struct net_request *request,
                                             net_response_cb *done, void *arg)
{
    (void)loop;
    assert_false(world.handshake.armed);
    assert_null(strchr(request->server_name, '*'));
    world.done = done;
    env_timer(&world.env, &world.handshake, 50 * NM_MILLISECOND, handshake_end, arg);
    return (void *)&world.handshake;
}

void __wrap_net_fetch_cancel(void *pending)
{
    env_timer_cancel(&world.env, pending);
}

const struct nm_allocated_port_mapping *
__wrap_alloc_find_port(const struct alloc_runner *alloc, const char *label)
{
    static const struct nm_allocated_port_mapping port = { .host_ip = "127.0.0.1",
                                                           .value = 443 };

    (void)alloc;
    (void)label;
    return &port;
}

void __wrap_alloc_services_update_proxies(struct alloc_runner *alloc)
{
    (void)alloc;
}

void __wrap_statedb_put(struct statedb *db, const char *name, const void *data,
                        size_t size)
{
    (void)db;
    (void)name;
    snprintf(world.record, sizeof world.record, "%.*s", (int)size, nm_s(data));
}

int __wrap_statedb_get(struct statedb *db, const char *name, struct nm_buf *ret)
{
    (void)db;
    (void)name;
    nm_buf_puts(ret, world.record);
    return *world.record ? 0 : -ENOENT;
}

static int watch_setup(void **state)
{
    (void)state;
    memset(&world, 0, sizeof world);
    world.env = (struct nm_env){ .mono = world_get_time,
                                 .now = world_get_time,
                                 .timer_set = world_set_timer,
                                 .timer_cancel = world_cancel_timer };
    world.now_ns = NM_SECOND;
    world.client.env = &world.env;
    world.alloc.id = (char *)"a";
    world.alloc.client = &world.client;
    world.alloc.alloc = &world.object;
    world.task.alloc = &world.alloc;
    world.task.state = "running";
    world.watch = acme_watch_new(&world.task);
    return 0;
}

static int watch_teardown(void **state)
{
    (void)state;
    acme_watch_free(world.watch);
    assert_string_equal(world.record, "");
    for (size_t i = 0; i < NM_COUNT(world.timers); i++)
        assert_null(world.timers[i]);
    return 0;
}

static void routes_add(struct nm_arena *arena, nm_list *routes, const char *host,
                       const char *tls)
{
    struct nm_ingress_route *route = NM_NEW(arena, nm_ingress_route);

    route->host = host;
    route->tls = tls;
    nm_list_push(arena, routes, route);
}

/* Each second, a job replaces its hosts by others that are sorted after them. */
static void changing_hosts_do_not_hide_other_hosts(void **state)
{
    (void)state;
    for (int second = 0; second < 120; second++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        nm_list routes = { 0 };

        routes_add(arena, &routes, "a.test", "acme");
        for (int i = 0; i < 30; i++)
            routes_add(arena, &routes,
                       nm_arena_printf(arena, "z%03d-%02d.test", second, i), "acme");
        acme_watch_set_routes(world.watch, &routes);
        clock_advance(NM_SECOND);
    }
    assert_int_equal(world.task.uncertified_hosts.n, 1);
    assert_string_equal(world.task.uncertified_hosts.v[0], "a.test");
}

static void hosts_without_acme_are_checked_if_space_is_lacking(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list routes = { 0 };

    (void)state;
    routes_add(arena, &routes, "*.own.test", "own");
    routes_add(arena, &routes, "cluster.test", "cluster");
    routes_add(arena, &routes, "plain.test", "none");
    acme_watch_set_routes(world.watch, &routes);
    clock_advance(2 * NM_MINUTE);
    assert_int_equal(world.task.uncertified_hosts.n, 0);

    acme_watch_set_lacks_space(world.watch, true);
    clock_advance(NM_MINUTE);
    assert_int_equal(world.task.uncertified_hosts.n, 0);
    clock_advance(NM_MINUTE);
    assert_int_equal(world.task.uncertified_hosts.n, 2);

    acme_watch_set_lacks_space(world.watch, false);
    world.has_certificates = true;
    clock_advance(10 * NM_SECOND);
    assert_int_equal(world.task.uncertified_hosts.n, 0);
}

static void uncertified_hosts_survive_agent_restart(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list routes = { 0 };

    (void)state;
    routes_add(arena, &routes, "a.test", "own");
    routes_add(arena, &routes, "removed.test", "cluster");
    acme_watch_set_routes(world.watch, &routes);
    acme_watch_set_lacks_space(world.watch, true);
    clock_advance(2 * NM_MINUTE);
    world.alloc.detached = true;
    acme_watch_free(world.watch);
    nm_arena_free(world.task.uncertified_arena);
    world.alloc.detached = false;
    world.task = (struct task_runner){ .alloc = &world.alloc, .state = "running" };

    acme_hosts_load(&world.task);
    assert_int_equal(world.task.uncertified_hosts.n, 2);
    world.watch = acme_watch_new(&world.task);
    routes.n = 1;
    acme_watch_set_routes(world.watch, &routes);
    clock_advance(10 * NM_SECOND);
    assert_int_equal(world.task.uncertified_hosts.n, 1);
    assert_string_equal(world.task.uncertified_hosts.v[0], "a.test");
    world.has_certificates = true;
    clock_advance(10 * NM_SECOND);
    assert_int_equal(world.task.uncertified_hosts.n, 0);
    assert_string_equal(world.record, "");
}

/* A new watch for an old task is the state after a restart of the agent. */
static void old_proxy_gets_time_only_for_new_hosts(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list routes = { 0 };

    (void)state;
    world.now_ns += NM_HOUR;
    routes_add(arena, &routes, "a.test", "acme");
    acme_watch_set_routes(world.watch, &routes);
    routes_add(arena, &routes, "new.test", "acme");
    acme_watch_set_routes(world.watch, &routes);
    clock_advance(9 * NM_SECOND);
    assert_int_equal(world.task.uncertified_hosts.n, 1);
    assert_string_equal(world.task.uncertified_hosts.v[0], "a.test");
}

static void new_proxy_gets_time_for_all_hosts(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list routes = { 0 };

    (void)state;
    world.task.started_ns = world.now_ns += NM_HOUR;
    routes_add(arena, &routes, "a.test", "acme");
    acme_watch_set_routes(world.watch, &routes);
    clock_advance(80 * NM_SECOND);
    assert_int_equal(world.task.uncertified_hosts.n, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(changing_hosts_do_not_hide_other_hosts,
                                        watch_setup, watch_teardown),
        cmocka_unit_test_setup_teardown(
            hosts_without_acme_are_checked_if_space_is_lacking, watch_setup,
            watch_teardown),
        cmocka_unit_test_setup_teardown(uncertified_hosts_survive_agent_restart,
                                        watch_setup, watch_teardown),
        cmocka_unit_test_setup_teardown(old_proxy_gets_time_only_for_new_hosts,
                                        watch_setup, watch_teardown),
        cmocka_unit_test_setup_teardown(new_proxy_gets_time_for_all_hosts, watch_setup,
                                        watch_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

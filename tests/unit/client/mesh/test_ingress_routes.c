/* SPDX-License-Identifier: Apache-2.0 */
/* The routes and certificates that a proxy plugin receives. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/ingress/ingress.h"

static void routes_add(struct nm_arena *arena, nm_list *routes, const char *host,
                       const char *path, const char *address)
{
    struct nm_ingress_route *route = NM_NEW(arena, nm_ingress_route);
    struct nm_mesh_endpoint *endpoint = NM_NEW(arena, nm_mesh_endpoint);

    route->host = host;
    route->path = path;
    route->namespace = "default";
    endpoint->address = address;
    endpoint->port = 81;
    nm_list_push(arena, &route->endpoints, endpoint);
    nm_list_push(arena, routes, route);
}

static struct ingress_input *input_from(const nm_list *routes, uint32_t features)
{
    struct ingress_input *input = ingress_input_new();

    for (uint32_t i = 0; i < routes->n; i++)
        ingress_input_add_route(input, routes->v[i], features);
    return input;
}

static void services_with_one_path_share_a_router(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct ingress_input *input;
    nm_list routes = { 0 };

    (void)state;
    routes_add(arena, &routes, "a.test", "/", "10.0.0.1");
    routes_add(arena, &routes, "a.test", "/", "fd00::1");
    routes_add(arena, &routes, "a.test", "/api", "10.0.0.2");
    input = input_from(&routes, 0);
    assert_int_equal(input->routes.n, 2);
    assert_int_equal(NM_AT(nomad_proxy_route, input->routes, 0)->endpoints.n, 2);
    ingress_input_free(input);
}

static void unsafe_texts_are_not_written(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct ingress_input *input;
    nm_list routes = { 0 };

    (void)state;
    routes_add(arena, &routes, "a`) || Host(`b", "/", "10.0.0.1");
    routes_add(arena, &routes, "a.test", "/{{env}}", "10.0.0.1");
    routes_add(arena, &routes, "a.test", "/", "10.0.0.1\"\n");
    routes_add(arena, &routes, "tcp_22", "/", "10.0.0.1");
    routes_add(arena, &routes, "*.unsupported.test", "/", "10.0.0.1");
    routes_add(arena, &routes, NULL, NULL, NULL);
    routes_add(arena, &routes, "b.test", "/", "10.0.0.1");
    NM_AT(nm_ingress_route, routes, routes.n - 1)->namespace = "{{env}}";
    input = input_from(&routes, NOMAD_PROXY_TCP);
    assert_int_equal(input->tcp_routes.n, 0);
    assert_int_equal(input->routes.n, 1);
    assert_int_equal(NM_AT(nomad_proxy_route, input->routes, 0)->endpoints.n, 0);
    ingress_input_free(input);
}

static void new_hosts_do_not_delay_signed_certificates(void **state)
{
    struct mesh_certificate first = { 0 }, second = { 0 }, late = { 0 };
    struct certificate_pool pool = { 0 };

    (void)state;
    certificate_pool_init(&pool);
    assert_true(certificate_pool_finish_batch(&pool));
    nm_list_add(&pool.members, &first.member);
    nm_list_add(&pool.members, &second.member);
    assert_false(certificate_pool_finish_batch(&pool));
    nm_list_add(&pool.members, &late.member);
    first.key.n = 1;
    assert_false(certificate_pool_finish_batch(&pool));
    second.key.n = 1;
    assert_true(certificate_pool_finish_batch(&pool));
    assert_false(certificate_pool_finish_batch(&pool));
    nm_list_del(&late.member);
    assert_true(certificate_pool_finish_batch(&pool));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_hosts_do_not_delay_signed_certificates),
        cmocka_unit_test(services_with_one_path_share_a_router),
        cmocka_unit_test(unsafe_texts_are_not_written),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

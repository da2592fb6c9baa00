/* SPDX-License-Identifier: Apache-2.0 */
/* Converts routes and certificates to the input of a proxy plugin. Plugins escape
 * nothing, so this file leaves out each route that lacks the guarantees of nomad/proxy.h.
 */
#include <ctype.h>

#include "client/ingress/ingress.h"

struct ingress_input *ingress_input_new(void)
{
    struct nm_arena *arena = nm_arena_new();
    struct ingress_input *input = NM_GET(arena, struct ingress_input);

    *input = (struct ingress_input){ .arena = arena };
    return input;
}

void ingress_input_free(struct ingress_input *input)
{
    if (!input)
        return;
    for (uint32_t i = 0; i < input->keys.n; i++)
        nm_wipe(input->keys.v[i], strlen(input->keys.v[i]));
    nm_buf_done(&input->summary);
    nm_arena_free(input->arena);
}

void ingress_input_add_certificate(struct ingress_input *input, const char *chain,
                                   const char *key)
{
    struct nomad_proxy_certificate *copy =
        NM_GET(input->arena, struct nomad_proxy_certificate);
    char *key_copy = nm_arena_strn(input->arena, key, strlen(key));

    copy->chain = nm_arena_str(input->arena, chain);
    copy->key = key_copy;
    nm_list_push(input->arena, &input->keys, key_copy);
    proxy_list_add(&input->certificates, copy, input->arena);
    nm_buf_puts(&input->summary, chain);
}

/* Returns the endpoints of the port. Services with the same port share the connections.
 */
static nomad_blocks *input_get_tcp_endpoints(struct ingress_input *input,
                                             const char *label)
{
    nomad_blocks *routes = &input->tcp_routes;
    struct nomad_proxy_tcp_route *last = routes->n ? routes->v[routes->n - 1] : NULL;

    if (!last || !nm_streq(last->port_label, label)) {
        last = NM_GET(input->arena, struct nomad_proxy_tcp_route);
        *last = (struct nomad_proxy_tcp_route){ .port_label = label };
        proxy_list_add(routes, last, input->arena);
    }
    return &last->endpoints;
}

/* Returns the endpoints of the host and path, which several services can share. */
static nomad_blocks *input_get_http_endpoints(struct ingress_input *input,
                                              const struct nm_ingress_route *route,
                                              int tls)
{
    nomad_blocks *routes = &input->routes;
    struct nomad_proxy_route *last = routes->n ? routes->v[routes->n - 1] : NULL;

    if (!last || !nm_streq(last->host, route->host) ||
        !nm_streq(last->path, route->path)) {
        last = NM_GET(input->arena, struct nomad_proxy_route);
        *last = (struct nomad_proxy_route){
            .host = nm_arena_str(input->arena, route->host),
            .path = nm_arena_str(input->arena, route->path),
            .strips_path = route->strip_path && !nm_streq(route->path, "/"),
            .has_tls = tls != NM_INGRESS_TLS_NONE,
            .uses_acme = tls == NM_INGRESS_TLS_ACME,
            .ns = nm_arena_str(input->arena, route->namespace),
        };
        proxy_list_add(routes, last, input->arena);
    }
    return &last->endpoints;
}

static bool namespace_is_plain(const char *name)
{
    if (nm_empty(name))
        return false;
    while (isalnum((unsigned char)*name) || *name == '-')
        name++;
    return !*name;
}

const char *ingress_route_get_name(const struct nm_ingress_route *route,
                                   struct nm_arena *arena)
{
    if (!route->tcp_port)
        return nm_s(route->host);
    return nm_arena_printf(arena, NM_INGRESS_TCP_LABEL "%lld",
                           (long long)route->tcp_port);
}

void ingress_input_add_route(struct ingress_input *input,
                             const struct nm_ingress_route *route, uint32_t features)
{
    const char *name = ingress_route_get_name(route, input->arena);
    int tls = jobspec_ingress_tls_parse(route->tls);
    nomad_blocks *endpoints;

    if (tls < 0 || (jobspec_ingress_get_features(name, tls) & ~features))
        return;
    if (route->tcp_port && jobspec_ingress_parse_tcp_label(name))
        endpoints = input_get_tcp_endpoints(input, name);
    else if (jobspec_ingress_pattern_is_valid(name) &&
             jobspec_ingress_path_is_valid(route->path) &&
             namespace_is_plain(route->namespace))
        endpoints = input_get_http_endpoints(input, route, tls);
    else
        return;
    proxy_endpoints_add(endpoints, &route->endpoints, input->arena);
    nm_buf_printf(&input->summary, "\n%s%s %s %d %d", name, nm_s(route->path),
                  nm_s(route->namespace), tls, route->strip_path);
    for (uint32_t i = 0; i < route->endpoints.n; i++) {
        const struct nm_mesh_endpoint *endpoint = route->endpoints.v[i];

        nm_buf_printf(&input->summary, " %s %lld", nm_s(endpoint->address),
                      (long long)endpoint->port);
    }
}

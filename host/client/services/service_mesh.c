/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the role of a service in a service mesh for plugins (nomad/discovery.h,
 * nomad_service.mesh). */
#include "client/network/transparent.h"
#include "client/services/services.h"

/* Replaces the variables in all texts of a value. */
static struct nm_value *value_interpolate(const struct task_env *env,
                                          struct nm_arena *arena,
                                          const struct nm_value *value)
{
    struct nm_value *to;

    if (value->type == NM_STRING)
        return nm_value_str(arena, task_env_replace(env, arena, value->s));
    if (value->type != NM_LIST && value->type != NM_MAP)
        return nm_value_copy(arena, value);
    to = value->type == NM_LIST ? nm_value_list(arena) : nm_value_map(arena);
    for (size_t i = 0; i < value->n; i++) {
        struct nm_value *item = value_interpolate(env, arena, value->v[i]);

        if (value->type == NM_LIST)
            nm_value_add(arena, to, item);
        else
            nm_value_put(arena, to, value->k[i], item);
    }
    return to;
}

static struct nm_value *connect_to_value(const struct nm_consul_connect *connect,
                                         struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_value *value = NULL;

    nm_json_encode(&nm_consul_connect_schema, connect, NM_JSON_HTTP, &buffer);
    /* this JSON was generated here, so it is valid */
    nm_value_from_json(arena, (char *)buffer.p, buffer.n, &value, NM_UNREAD);
    assert(value && value->type == NM_MAP);
    return value;
}

static void value_collect_texts(const struct nm_value *value, struct nm_places *texts)
{
    if (value->type == NM_STRING)
        nm_places_put(texts, value->s, 0);
    else if (value->type == NM_LIST || value->type == NM_MAP)
        for (uint32_t i = 0; i < value->n; i++)
            value_collect_texts(value->v[i], texts);
}

/* Returns the ports that `mesh` names, and those that admission has added for the
 * service. With all ports, the size would be the product of two limits of a group. */
static struct nm_value *alloc_ports_to_value(const struct alloc_runner *alloc,
                                             const struct nm_value *mesh,
                                             const char *name, struct nm_arena *arena)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;
    _cleanup_(nm_places_done) struct nm_places labels = { 0 };
    struct nm_value *ports = nm_value_map(arena);

    value_collect_texts(mesh, &labels);
    nm_places_put(&labels, nm_arena_printf(arena, "connect-proxy-%s", name), 0);
    nm_places_put(&labels, nm_arena_printf(arena, "connect-mesh-%s-lan", name), 0);
    for (uint32_t i = 0; resources && resources->shared && i < resources->shared->ports.n;
         i++) {
        const struct nm_allocated_port_mapping *mapping =
            NM_AT(nm_allocated_port_mapping, resources->shared->ports, i);
        struct nm_value *one;

        if (nm_places_get(&labels, mapping->label) == NM_NOWHERE)
            continue;
        one = nm_value_map(arena);
        nm_value_put(arena, one, "Address", nm_value_str(arena, mapping->host_ip));
        nm_value_put(arena, one, "Value", nm_value_int(arena, mapping->value));
        nm_value_put(arena, one, "To",
                     nm_value_int(arena, mapping->to > 0 ? mapping->to : mapping->value));
        nm_value_put(arena, ports, mapping->label, one);
    }
    return ports;
}

const char *service_mesh(const struct client_services *services,
                         const struct nm_service *service, const struct task_env *env,
                         struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_value *value;

    if (!service->connect)
        return NULL;
    value = nm_value_map(tmp);
    nm_value_put(tmp, value, "Connect",
                 value_interpolate(env, tmp, connect_to_value(service->connect, tmp)));
    nm_value_put(tmp, value, "Name", nm_value_str(tmp, service->name));
    nm_value_put(tmp, value, "Port",
                 nm_value_str(tmp, task_env_replace(env, tmp, service->port_label)));
    nm_value_put(tmp, value, "Ports",
                 alloc_ports_to_value(services->alloc, value, service->name, tmp));
    if (transparent_get_outbound_port(services->alloc))
        nm_value_put(tmp, value, "OutboundPort",
                     nm_value_int(tmp, transparent_get_outbound_port(services->alloc)));
    nm_value_to_json(value, &buffer);
    return nm_arena_str(arena, nm_buf_cstr(&buffer));
}

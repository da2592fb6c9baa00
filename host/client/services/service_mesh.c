/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the role of a service in a service mesh for plugins (nomad/discovery.h,
 * nomad_service.mesh). */
#include "client/network/transparent.h"
#include "client/services/services.h"

/* Replaces the variables in all texts of a value. */
static struct nm_value *value_interpolate(const struct tenv *e, struct nm_arena *a,
                                          const struct nm_value *v)
{
    struct nm_value *to;

    if (v->type == NM_STRING)
        return nm_value_str(a, tenv_replace(e, a, v->s));
    if (v->type != NM_LIST && v->type != NM_MAP)
        return nm_value_copy(a, v);
    to = v->type == NM_LIST ? nm_value_list(a) : nm_value_map(a);
    for (size_t i = 0; i < v->n; i++) {
        struct nm_value *item = value_interpolate(e, a, v->v[i]);

        if (v->type == NM_LIST)
            nm_value_add(a, to, item);
        else
            nm_value_put(a, to, v->k[i], item);
    }
    return to;
}

static struct nm_value *connect_to_value(const struct nm_consul_connect *c,
                                         struct nm_arena *a)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_value *v = NULL;

    nm_json_encode(&nm_consul_connect_schema, c, NM_JSON_HTTP, &b);
    /* this JSON was generated here, so it is valid */
    nm_value_from_json(a, (char *)b.p, b.n, &v, NM_UNREAD);
    assert(v && v->type == NM_MAP);
    return v;
}

static struct nm_value *alloc_ports_to_value(const struct allocrun *alloc,
                                             struct nm_arena *a)
{
    const struct nm_allocated_resources *r = alloc->alloc->allocated_resources;
    struct nm_value *ports = nm_value_map(a);

    for (uint32_t i = 0; r && r->shared && i < r->shared->ports.n; i++) {
        const struct nm_allocated_port_mapping *p =
            NM_AT(nm_allocated_port_mapping, r->shared->ports, i);
        struct nm_value *one = nm_value_map(a);

        nm_value_put(a, one, "Address", nm_value_str(a, p->host_ip));
        nm_value_put(a, one, "Value", nm_value_int(a, p->value));
        nm_value_put(a, one, "To", nm_value_int(a, p->to > 0 ? p->to : p->value));
        nm_value_put(a, ports, p->label, one);
    }
    return ports;
}

const char *service_mesh(const struct services *s, const struct nm_service *v,
                         const struct tenv *e, struct nm_arena *a)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_value *m;

    if (!v->connect)
        return NULL;
    m = nm_value_map(tmp);
    nm_value_put(tmp, m, "Connect",
                 value_interpolate(e, tmp, connect_to_value(v->connect, tmp)));
    nm_value_put(tmp, m, "Name", nm_value_str(tmp, v->name));
    nm_value_put(tmp, m, "Port", nm_value_str(tmp, tenv_replace(e, tmp, v->port_label)));
    nm_value_put(tmp, m, "Ports", alloc_ports_to_value(s->a, tmp));
    if (transparent_get_outbound_port(s->a))
        nm_value_put(tmp, m, "OutboundPort",
                     nm_value_int(tmp, transparent_get_outbound_port(s->a)));
    nm_value_to_json(m, &b);
    return nm_arena_str(a, nm_buf_cstr(&b));
}

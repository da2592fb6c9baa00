/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the parts of a job diff for services, checks and the configuration of the
 * service mesh. */
#include "rules/diff/diff.h"

/* OR returns a member of an object, or `none` if the object is absent. SUB does the same
 * for a pointer. */
#define OR(obj, member, none) ((obj) ? &(obj)->member : &(none))
#define SUB(obj, member) ((obj) ? (obj)->member : NULL)
static const nm_list no_list;
static const nomad_strings no_strings;

/* ---- checks ------------------------------------------------------------------------ */
static nomad_map header_to_fields(struct differ *d, const nm_strings_map *m)
{
    nomad_map out = { 0 };

    for (uint32_t i = 0; i < m->n; i++) {
        if (!m->v[i].n)
            nm_map_add(d->a, &out, m->k[i], "nil");
        for (uint32_t k = 0; k < m->v[i].n; k++)
            nm_map_add(d->a, &out, nm_arena_printf(d->a, "%s[%u]", m->k[i], k),
                       m->v[i].v[k]);
    }
    nm_map_normalize(&out, NOMAD_MAP);
    return out;
}

static struct nm_object_diff *diff_header(struct differ *d,
                                          const struct nm_service_check *old,
                                          const struct nm_service_check *now)
{
    static const nm_strings_map none;
    nomad_map a = header_to_fields(d, old ? &old->header : &none),
              b = header_to_fields(d, now ? &now->header : &none);
    struct nm_object_diff *o = diff_new(d, "Header", a.n ? old : NULL, b.n ? now : NULL);

    diff_fields(d, &a, &b, d->contextual, &o->fields);
    for (uint32_t i = 0; i < o->fields.n; i++)
        if (strcmp(NM_AT(nm_field_diff, o->fields, i)->type, "None"))
            return o;
    return NULL;
}

static struct nm_object_diff *diff_check(struct differ *d, const void *pold,
                                         const void *pnow)
{
    const struct nm_service_check *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_service_check_schema, old, now, NULL, "Check");

    if (!o)
        return NULL;
    diff_push(d, &o->objects, diff_header(d, old, now));
    diff_push(d, &o->objects,
              diff_simple(d, &nm_check_restart_schema, SUB(old, check_restart),
                          SUB(now, check_restart), NULL, "CheckRestart"));
    return o;
}

/* ---- the mesh ---------------------------------------------------------------------- */
struct upstream { /* Identified by service and datacenter. */
    const char *key;
    const struct nm_consul_upstream *u;
};

static nm_list proxy_upstreams(struct differ *d, const struct nm_consul_proxy *p)
{
    nm_list out = { 0 };

    for (uint32_t i = 0; p && i < p->upstreams.n; i++) {
        struct upstream *x = NM_GET(d->a, struct upstream);

        x->u = p->upstreams.v[i];
        x->key =
            nm_arena_printf(d->a, "%s\n%s", x->u->destination_name, x->u->datacenter);
        nm_list_push(d->a, &out, x);
    }
    return out;
}

static struct nm_object_diff *diff_upstream(struct differ *d, const void *pold,
                                            const void *pnow)
{
    const struct upstream *was = pold, *is = pnow;
    const struct nm_consul_upstream *old = SUB(was, u), *now = SUB(is, u);
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_upstream_schema, old, now, NULL, "ConsulUpstreams");

    if (!o)
        return NULL;
    diff_push(d, &o->objects,
              diff_simple(d, &nm_consul_mesh_gateway_schema, SUB(old, mesh_gateway),
                          SUB(now, mesh_gateway), NULL, "MeshGateway"));
    return o;
}

static struct nm_object_diff *diff_expose(struct differ *d,
                                          const struct nm_consul_expose_config *old,
                                          const struct nm_consul_expose_config *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_expose_config_schema, old, now, NULL, "Expose");

    if (o)
        diff_set(d, &nm_consul_expose_path_schema, OR(old, paths, no_list),
                 OR(now, paths, no_list), NULL, "Paths", &o->objects);
    return o;
}

static void ints_to_strings(struct differ *d, const nm_ints *l, nomad_strings *out)
{
    for (uint32_t i = 0; i < l->n; i++)
        nm_strings_push(d->a, out, nm_arena_printf(d->a, "%lld", (long long)l->v[i]));
}

/* Adds a list of texts to the result only if it has changed, whatever `contextual` says.
 */
static void diff_push_if_changed(struct differ *d, struct nm_object_diff *to,
                                 struct nm_object_diff *list)
{
    if (list && !nm_streq(list->type, "None"))
        diff_push(d, &to->objects, list);
}

/* Compares transparent proxy blocks. Nomad lists this object even if neither job has the
 * block. */
static struct nm_object_diff *
diff_transparent(struct differ *d, const struct nm_consul_transparent_proxy *old,
                 const struct nm_consul_transparent_proxy *now)
{
    nomad_map a = diff_flat(d, &nm_consul_transparent_proxy_schema, old, NULL);
    nomad_map b = diff_flat(d, &nm_consul_transparent_proxy_schema, now, NULL);
    struct nm_object_diff *o = diff_new(d, "TransparentProxy", old, now);
    nomad_strings was = { 0 }, is = { 0 };

    if (!diff_differs(&nm_consul_transparent_proxy_schema, old, now)) {
        o->type = "None";
        return o;
    }
    if (old)
        ints_to_strings(d, &old->exclude_outbound_ports, &was);
    if (now)
        ints_to_strings(d, &now->exclude_outbound_ports, &is);
    diff_fields(d, &a, &b, d->contextual, &o->fields);
    diff_push_if_changed(d, o,
                         diff_strings(d, OR(old, exclude_inbound_ports, no_strings),
                                      OR(now, exclude_inbound_ports, no_strings),
                                      "ExcludeInboundPorts"));
    diff_push_if_changed(d, o, diff_strings(d, &was, &is, "ExcludeOutboundPorts"));
    diff_push_if_changed(d, o,
                         diff_strings(d, OR(old, exclude_outbound_cid_rs, no_strings),
                                      OR(now, exclude_outbound_cid_rs, no_strings),
                                      "ExcludeOutboundCIDRs"));
    diff_push_if_changed(d, o,
                         diff_strings(d, OR(old, exclude_u_ids, no_strings),
                                      OR(now, exclude_u_ids, no_strings), "ExcludeUIDs"));
    return o;
}

static struct nm_object_diff *diff_proxy(struct differ *d,
                                         const struct nm_consul_proxy *old,
                                         const struct nm_consul_proxy *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_proxy_schema, old, now, NULL, "ConsulProxy");
    nm_list was, is;

    if (!o)
        return NULL;
    was = proxy_upstreams(d, old);
    is = proxy_upstreams(d, now);
    diff_named(d, &was, &is, offsetof(struct upstream, key), diff_upstream, &o->objects);
    diff_push(d, &o->objects, diff_expose(d, SUB(old, expose), SUB(now, expose)));
    diff_push(
        d, &o->objects,
        diff_transparent(d, SUB(old, transparent_proxy), SUB(now, transparent_proxy)));
    diff_push(d, &o->objects,
              diff_value(d, SUB(old, config), SUB(now, config), "Config"));
    return o;
}

static struct nm_object_diff *diff_sidecar(struct differ *d,
                                           const struct nm_consul_sidecar_service *old,
                                           const struct nm_consul_sidecar_service *now)
{
    struct nm_object_diff *o = diff_object(d, &nm_consul_sidecar_service_schema, old, now,
                                           NULL, "SidecarService");

    if (o)
        diff_push(d, &o->objects, diff_proxy(d, SUB(old, proxy), SUB(now, proxy)));
    return o;
}

/* Compares two sidecar_task blocks. Of the block's own simple fields, only the changed
 * ones are listed, whatever `contextual` says. */
static struct nm_object_diff *diff_sidecar_task(struct differ *d,
                                                const struct nm_sidecar_task *old,
                                                const struct nm_sidecar_task *now)
{
    struct differ bare = { .a = d->a };
    struct nm_object_diff *o =
        diff_object(&bare, &nm_sidecar_task_schema, old, now,
                    WITHOUT("KillTimeout", "ShutdownDelay"), "SidecarTask");

    if (!o)
        return NULL;
    diff_push(d, &o->objects,
              diff_value(d, SUB(old, config), SUB(now, config), "Config"));
    diff_push(d, &o->objects,
              diff_resources(d, SUB(old, resources), SUB(now, resources)));
    diff_named(d, OR(old, identities, no_list), OR(now, identities, no_list),
               offsetof(struct nm_workload_identity, name), diff_identity, &o->objects);
    diff_push(d, &o->objects,
              diff_simple(d, &nm_log_config_schema, SUB(old, log_config),
                          SUB(now, log_config), NULL, "LogConfig"));
    diff_by_position(d, OR(old, volume_mounts, no_list), OR(now, volume_mounts, no_list),
                     diff_mount, &o->objects);
    return o;
}

static nomad_map proxy_connect_timeout(struct differ *d,
                                       const struct nm_consul_gateway_proxy *p)
{
    nomad_map ret = { 0 };
    char text[40];

    nm_duration_text(p->connect_timeout.ns, text);
    nm_map_set(d->a, &ret, "ConnectTimeout", nm_arena_str(d->a, text));
    return ret;
}

/* The timeout is compared only if both jobs have the proxy. */
static struct nm_object_diff *
diff_gateway_proxy(struct differ *d, const struct nm_consul_gateway_proxy *old,
                   const struct nm_consul_gateway_proxy *now)
{
    struct nm_object_diff *o = diff_object(d, &nm_consul_gateway_proxy_schema, old, now,
                                           WITHOUT("ConnectTimeout"), "Proxy");

    if (o && old && now) {
        nomad_map a = proxy_connect_timeout(d, old), b = proxy_connect_timeout(d, now);

        diff_fields(d, &a, &b, d->contextual, &o->fields);
    }
    if (o)
        diff_push(d, &o->objects,
                  diff_value(d, SUB(old, config), SUB(now, config), "Config"));
    return o;
}

static struct nm_object_diff *diff_listener(struct differ *d, const void *old,
                                            const void *now)
{
    const struct nm_consul_ingress_listener *a = old, *b = now;
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_ingress_listener_schema, a, b, NULL, "Listener");

    if (o)
        diff_set(d, &nm_consul_ingress_service_schema, OR(a, services, no_list),
                 OR(b, services, no_list), NULL, "ConsulIngressService", &o->objects);
    return o;
}

static struct nm_object_diff *
diff_ingress(struct differ *d, const struct nm_consul_ingress_config_entry *old,
             const struct nm_consul_ingress_config_entry *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_ingress_config_entry_schema, old, now, NULL, "Ingress");
    const nm_list *a = OR(old, listeners, no_list), *b = OR(now, listeners, no_list);

    if (!o)
        return NULL;
    diff_push(d, &o->objects,
              diff_simple(d, &nm_consul_gateway_tls_config_schema, SUB(old, tls),
                          SUB(now, tls), NULL, "TLS"));
    for (uint32_t i = 0; i < NM_MAX(a->n, b->n); i++)
        diff_push(d, &o->objects,
                  diff_listener(d, i < a->n ? a->v[i] : NULL, i < b->n ? b->v[i] : NULL));
    return o;
}

static struct nm_object_diff *diff_gateway(struct differ *d,
                                           const struct nm_consul_gateway *old,
                                           const struct nm_consul_gateway *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_gateway_schema, old, now, NULL, "Gateway");
    struct nm_object_diff *t;

    if (!o)
        return NULL;
    diff_push(d, &o->objects, diff_gateway_proxy(d, SUB(old, proxy), SUB(now, proxy)));
    diff_push(d, &o->objects, diff_ingress(d, SUB(old, ingress), SUB(now, ingress)));
    t = diff_object(d, &nm_consul_terminating_config_entry_schema, SUB(old, terminating),
                    SUB(now, terminating), NULL, "Terminating");
    if (t)
        diff_set(d, &nm_consul_linked_service_schema,
                 OR(SUB(old, terminating), services, no_list),
                 OR(SUB(now, terminating), services, no_list), NULL, "LinkedService",
                 &t->objects);
    diff_push(d, &o->objects, t);
    return o;
}

static struct nm_object_diff *diff_connect(struct differ *d,
                                           const struct nm_consul_connect *old,
                                           const struct nm_consul_connect *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_consul_connect_schema, old, now, NULL, "ConsulConnect");

    if (!o)
        return NULL;
    diff_push(d, &o->objects,
              diff_sidecar(d, SUB(old, sidecar_service), SUB(now, sidecar_service)));
    diff_push(d, &o->objects,
              diff_sidecar_task(d, SUB(old, sidecar_task), SUB(now, sidecar_task)));
    diff_push(d, &o->objects, diff_gateway(d, SUB(old, gateway), SUB(now, gateway)));
    return o;
}

/* ---- services ---------------------------------------------------------------------- */
static struct nm_object_diff *diff_ingress_rule(struct differ *d, const void *pold,
                                                const void *pnow)
{
    const struct nm_ingress *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_ingress_schema, old, now, NULL, "Ingress");

    if (!o)
        return NULL;
    diff_push(
        d, &o->objects,
        diff_strings(d, OR(old, hosts, no_strings), OR(now, hosts, no_strings), "Hosts"));
    diff_push(
        d, &o->objects,
        diff_strings(d, OR(old, paths, no_strings), OR(now, paths, no_strings), "Paths"));
    return o;
}

static struct nm_object_diff *diff_service(struct differ *d, const void *pold,
                                           const void *pnow)
{
    const struct nm_service *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_service_schema, old, now, NULL, "Service");

    if (!o)
        return NULL;
    diff_push(d, &o->objects,
              diff_strings(d, OR(old, canary_tags, no_strings),
                           OR(now, canary_tags, no_strings), "CanaryTags"));
    diff_push(
        d, &o->objects,
        diff_strings(d, OR(old, tags, no_strings), OR(now, tags, no_strings), "Tags"));
    diff_named(d, OR(old, checks, no_list), OR(now, checks, no_list),
               offsetof(struct nm_service_check, name), diff_check, &o->objects);
    diff_push(d, &o->objects, diff_connect(d, SUB(old, connect), SUB(now, connect)));
    diff_push(d, &o->objects,
              diff_simple(d, &nm_service_weights_schema, SUB(old, weights),
                          SUB(now, weights), NULL, "Weights"));
    diff_push(d, &o->objects, diff_identity(d, SUB(old, identity), SUB(now, identity)));
    diff_by_position(d, OR(old, ingress, no_list), OR(now, ingress, no_list),
                     diff_ingress_rule, &o->objects);
    return o;
}

static void service_get_match_keys(struct differ *d, const void *obj, const char *ret[2])
{
    const struct nm_service *s = obj;

    (void)d;
    ret[0] = s->name;
    ret[1] = s->port_label;
}

void diff_services(struct differ *d, const nm_list *old, const nm_list *now, nm_list *out)
{
    static const struct diff_likeness by = {
        service_get_match_keys, diff_service, { 3, 2 }, 3
    };

    diff_by_similarity(d, old, now, &by, out);
}

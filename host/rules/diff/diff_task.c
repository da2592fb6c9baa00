/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the parts of a job diff for tasks and their resources. */
#include "rules/diff/diff.h"

#define OR(obj, member, none) ((obj) ? &(obj)->member : &(none))
#define SUB(obj, member) ((obj) ? (obj)->member : NULL)
static const nm_list no_list;
static const nomad_strings no_strings;

/* ---- networks ---------------------------------------------------------------------- */
static void fields_add_joined(struct differ *d, const char *name, const nomad_strings *l,
                              nomad_map *out)
{
    struct nm_buf b = { 0 };

    for (uint32_t i = 0; i < l->n; i++)
        nm_buf_printf(&b, "%s%s", i ? "," : "", l->v[i]);
    if (l->n)
        nm_map_set(d->a, out, name, nm_buf_cstr(&b));
    nm_buf_done(&b);
}

static struct nm_object_diff *diff_dns(struct differ *d, const struct nm_dns_config *old,
                                       const struct nm_dns_config *now)
{
    const struct nm_dns_config *sides[] = { old, now };
    nomad_map flat[2] = { { 0 }, { 0 } };
    struct nm_object_diff *o;

    if (!diff_differs(&nm_dns_config_schema, old, now))
        return NULL;
    for (int i = 0; i < 2; i++) {
        if (!sides[i])
            continue;
        fields_add_joined(d, "Servers", &sides[i]->servers, &flat[i]);
        fields_add_joined(d, "Searches", &sides[i]->searches, &flat[i]);
        fields_add_joined(d, "Options", &sides[i]->options, &flat[i]);
    }
    o = diff_new(d, "DNS", old, now);
    diff_fields(d, &flat[0], &flat[1], d->contextual, &o->fields);
    return o;
}

static struct nm_object_diff *diff_cni(struct differ *d, const struct nm_cni_config *old,
                                       const struct nm_cni_config *now)
{
    static const nomad_map none;
    struct nm_object_diff *o;

    if (nm_maps_equal(OR(old, args, none), OR(now, args, none)))
        return NULL;
    o = diff_new(d, "CNIConfig", old, now);
    diff_fields(d, OR(old, args, none), OR(now, args, none), d->contextual, &o->fields);
    return o;
}

static struct nm_object_diff *diff_network(struct differ *d,
                                           const struct nm_network_resource *old,
                                           const struct nm_network_resource *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_network_resource_schema, old, now,
                    WITHOUT("Device", "CIDR", "IP", "MBits"), "Network");

    if (!o)
        return NULL;
    diff_set(d, &nm_port_schema, OR(old, reserved_ports, no_list),
             OR(now, reserved_ports, no_list), NULL, "Static Port", &o->objects);
    diff_set(d, &nm_port_schema, OR(old, dynamic_ports, no_list),
             OR(now, dynamic_ports, no_list), WITHOUT("Value", "IgnoreCollision"),
             "Dynamic Port", &o->objects);
    diff_push(d, &o->objects, diff_dns(d, SUB(old, dns), SUB(now, dns)));
    diff_push(d, &o->objects, diff_cni(d, SUB(old, cni), SUB(now, cni)));
    return o;
}

void diff_networks(struct differ *d, const nm_list *old, const nm_list *now, nm_list *out)
{
    const uint32_t *kept = nm_list_match(&nm_network_resource_schema, old, now, d->a);
    const uint32_t *known = nm_list_match(&nm_network_resource_schema, now, old, d->a);
    nm_list found = { 0 };

    for (uint32_t i = 0; i < old->n; i++)
        if (kept[i] == NM_NOWHERE)
            diff_push(d, &found, diff_network(d, old->v[i], NULL));
    for (uint32_t i = 0; i < now->n; i++)
        if (known[i] == NM_NOWHERE)
            diff_push(d, &found, diff_network(d, NULL, now->v[i]));
    assert(found.n <= old->n + now->n);
    diff_sort(&found);
    for (uint32_t i = 0; i < found.n; i++)
        diff_push(d, out, found.v[i]);
}

/* ---- resources --------------------------------------------------------------------- */
static struct nm_object_diff *diff_device(struct differ *d, const void *old,
                                          const void *now)
{
    return diff_object(d, &nm_requested_device_schema, old, now, NULL, "Device");
}

static struct nm_object_diff *diff_numa(struct differ *d, const struct nm_numa *old,
                                        const struct nm_numa *now)
{
    struct nm_object_diff *o = diff_object(d, &nm_numa_schema, old, now, NULL, "NUMA");

    if (o)
        diff_push(d, &o->objects,
                  diff_strings(d, OR(old, devices, no_strings),
                               OR(now, devices, no_strings), "Devices"));
    return o;
}

struct nm_object_diff *diff_resources(struct differ *d, const struct nm_resources *old,
                                      const struct nm_resources *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_resources_schema, old, now, NULL, "Resources");

    if (!o)
        return NULL;
    diff_networks(d, OR(old, networks, no_list), OR(now, networks, no_list), &o->objects);
    diff_named(d, OR(old, devices, no_list), OR(now, devices, no_list),
               offsetof(struct nm_requested_device, name), diff_device, &o->objects);
    diff_push(d, &o->objects, diff_numa(d, SUB(old, numa), SUB(now, numa)));
    return o;
}

/* ---- files ------------------------------------------------------------------------- */
static struct nm_object_diff *diff_script(struct differ *d,
                                          const struct nm_change_script *old,
                                          const struct nm_change_script *now)
{
    struct nm_object_diff *o =
        diff_object(d, &nm_change_script_schema, old, now, NULL, "ChangeScript");

    if (o)
        diff_push(d, &o->objects,
                  diff_strings(d, OR(old, args, no_strings), OR(now, args, no_strings),
                               "Args"));
    return o;
}

/* Compares the wait block of a template. Nomad calls the result "Template", too. */
static struct nm_object_diff *diff_wait(struct differ *d,
                                        const struct nm_wait_config *old,
                                        const struct nm_wait_config *now)
{
    struct differ all = { d->a, d->contextual, .nils = true };

    return diff_object(&all, &nm_wait_config_schema, old, now, NULL, "Template");
}

static struct nm_object_diff *diff_template(struct differ *d, const void *pold,
                                            const void *pnow)
{
    const struct nm_template *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_template_schema, old, now, NULL, "Template");

    if (!o)
        return NULL;
    diff_push(d, &o->objects, diff_wait(d, SUB(old, wait), SUB(now, wait)));
    diff_push(d, &o->objects,
              diff_script(d, SUB(old, change_script), SUB(now, change_script)));
    return o;
}

static void template_get_match_keys(struct differ *d, const void *obj, const char *ret[2])
{
    const struct nm_template *t = obj;

    (void)d;
    ret[0] = t->dest_path;
    ret[1] = "";
}

static void diff_templates(struct differ *d, const nm_list *old, const nm_list *now,
                           nm_list *out)
{
    static const struct diff_likeness by = {
        template_get_match_keys, diff_template, { 2, 0 }, 2
    };

    diff_by_similarity(d, old, now, &by, out);
}

static struct nm_object_diff *diff_artifact(struct differ *d, const void *old,
                                            const void *now)
{
    return diff_simple(d, &nm_task_artifact_schema, old, now, NULL, "Artifact");
}

/* ---- secrets, identities, actions -------------------------------------------------- */
struct nm_object_diff *diff_identity(struct differ *d, const void *pold, const void *pnow)
{
    const struct nm_workload_identity *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_workload_identity_schema, old, now, NULL, "Identity");

    if (o)
        diff_push(d, &o->objects,
                  diff_strings(d, OR(old, audience, no_strings),
                               OR(now, audience, no_strings), "Audience"));
    return o;
}

static struct nm_object_diff *diff_secret(struct differ *d, const void *pold,
                                          const void *pnow)
{
    const struct nm_secret *old = pold, *now = pnow;
    nomad_map a = diff_flat(d, &nm_secret_schema, old, NULL),
              b = diff_flat(d, &nm_secret_schema, now, NULL);
    struct nm_object_diff *o;

    if (!diff_differs(&nm_secret_schema, old, now))
        return NULL;
    diff_flat_value(d, "Config", SUB(old, config), &a);
    diff_flat_value(d, "Config", SUB(now, config), &b);
    o = diff_new(d, "Secret", old, now);
    diff_fields(d, &a, &b, d->contextual, &o->fields);
    return o;
}

static struct nm_object_diff *diff_action(struct differ *d, const void *pold,
                                          const void *pnow)
{
    const struct nm_action *old = pold, *now = pnow;
    struct nm_object_diff *o =
        diff_object(d, &nm_action_schema, old, now, NULL, "Action");

    if (o)
        diff_push(d, &o->objects,
                  diff_strings(d, OR(old, args, no_strings), OR(now, args, no_strings),
                               "Args"));
    return o;
}

struct nm_object_diff *diff_mount(struct differ *d, const void *old, const void *now)
{
    return diff_object(d, &nm_volume_mount_schema, old, now, NULL, "VolumeMount");
}

static struct nm_object_diff *diff_vault(struct differ *d, const struct nm_vault *old,
                                         const struct nm_vault *now)
{
    return diff_object(d, &nm_vault_schema, old, now, NULL, "Vault");
}

/* ---- tasks ------------------------------------------------------------------------- */
static void diff_parts(struct differ *d, const struct nm_task *old,
                       const struct nm_task *now, nm_list *out)
{
    diff_set(d, &nm_constraint_schema, OR(old, constraints, no_list),
             OR(now, constraints, no_list), NULL, "Constraint", out);
    diff_set(d, &nm_affinity_schema, OR(old, affinities, no_list),
             OR(now, affinities, no_list), NULL, "Affinity", out);
    diff_push(d, out, diff_value(d, SUB(old, config), SUB(now, config), "Config"));
    diff_push(d, out, diff_resources(d, SUB(old, resources), SUB(now, resources)));
    diff_push(d, out,
              diff_simple(d, &nm_log_config_schema, SUB(old, log_config),
                          SUB(now, log_config), NULL, "LogConfig"));
    diff_push(d, out,
              diff_simple(d, &nm_dispatch_payload_config_schema,
                          SUB(old, dispatch_payload), SUB(now, dispatch_payload), NULL,
                          "DispatchPayload"));
    diff_named(d, OR(old, artifacts, no_list), OR(now, artifacts, no_list),
               offsetof(struct nm_task_artifact, relative_dest), diff_artifact, out);
    diff_services(d, OR(old, services, no_list), OR(now, services, no_list), out);
    diff_push(d, out, diff_vault(d, SUB(old, vault), SUB(now, vault)));
    diff_push(d, out,
              diff_simple(d, &nm_ingress_plugin_schema, SUB(old, ingress_plugin),
                          SUB(now, ingress_plugin), NULL, "IngressPlugin"));
    diff_named(d, OR(old, secrets, no_list), OR(now, secrets, no_list),
               offsetof(struct nm_secret, name), diff_secret, out);
    diff_push(d, out,
              diff_simple(d, &nm_consul_schema, SUB(old, consul), SUB(now, consul), NULL,
                          "Consul"));
    diff_templates(d, OR(old, templates, no_list), OR(now, templates, no_list), out);
    diff_by_position(d, OR(old, volume_mounts, no_list), OR(now, volume_mounts, no_list),
                     diff_mount, out);
    diff_push(d, out, diff_identity(d, SUB(old, identity), SUB(now, identity)));
    diff_named(d, OR(old, identities, no_list), OR(now, identities, no_list),
               offsetof(struct nm_workload_identity, name), diff_identity, out);
    diff_by_position(d, OR(old, actions, no_list), OR(now, actions, no_list), diff_action,
                     out);
}

struct nm_task_diff *diff_task(struct differ *d, const struct nm_task *old,
                               const struct nm_task *now)
{
    nomad_map a = diff_flat(d, &nm_task_schema, old, WITHOUT("Name"));
    nomad_map b = diff_flat(d, &nm_task_schema, now, WITHOUT("Name"));
    struct nm_task_diff *t = NM_NEW(d->a, nm_task_diff);

    assert(old || now);
    t->name = now ? now->name : old->name;
    t->type = diff_differs(&nm_task_schema, old, now) ? diff_type(old, now) : "None";
    diff_fields(d, &a, &b, false, &t->fields);
    diff_parts(d, old, now, &t->objects);
    return t;
}

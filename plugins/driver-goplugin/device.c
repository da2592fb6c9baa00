/* SPDX-License-Identifier: Apache-2.0 */
/* Adapts device plugins made for HashiCorp Nomad: reports their devices, the files and
 * variables of a reservation, and statistics. */
#include "goplugin.h"

#define STATS_S 5

static struct latest_message groups = { .method = DEVICE "Fingerprint",
                                        .type = &go__devices__descriptor,
                                        .is_sent_once = true };
static struct latest_message readings = { .method = DEVICE "Stats",
                                          .type = &go__device_stats__descriptor,
                                          .interval_ns = STATS_S * SECOND };

void devices_listen(struct nomad_instance *in)
{
    latest_start(&groups, in);
    latest_start(&readings, in);
}

void devices_stop_listening(void)
{
    latest_end(&groups);
    latest_end(&readings);
}

/* ---- devices ----------------------------------------------------------------------- */
static void *list_allocate(size_t n, size_t size)
{
    void *p = calloc(n + 1, size);

    if (!p)
        abort();
    return p;
}

static void group_set_units(const Go__Group *g, struct nomad_device_group *out)
{
    struct nomad_device_unit *units = list_allocate(g->n_units, sizeof *units);

    out->units.v = list_allocate(g->n_units, sizeof *out->units.v);
    out->units.v[0] = units; /* so that free_group() frees it */
    for (size_t i = 0; i < g->n_units; i++) {
        const Go__Unit *u = g->units[i];

        units[i] =
            (struct nomad_device_unit){ .size = sizeof units[i],
                                        .id = u->id,
                                        .healthy = u->healthy,
                                        .health = u->description,
                                        .bus = u->place ? u->place->pci_bus_id : NULL };
        out->units.v[out->units.n++] = &units[i];
    }
}

/* Reports attributes. Texts are reported as texts even if they look like numbers. */
static void group_set_attributes(const Go__Group *g, struct nomad_device_group *out)
{
    nomad_map *maps[] = { &out->attributes, &out->texts };

    for (int i = 0; i < 2; i++) {
        maps[i]->k = list_allocate(g->n_attributes, sizeof *maps[i]->k);
        maps[i]->v = list_allocate(g->n_attributes, sizeof *maps[i]->v);
    }
    for (size_t i = 0; i < g->n_attributes; i++) {
        const Go__Attribute *a = g->attributes[i]->value;
        nomad_map *map = maps[a && a->value_case == GO__ATTRIBUTE__VALUE_TEXT];

        if (!a)
            continue;
        map->k[map->n] = g->attributes[i]->key;
        map->v[map->n++] = attribute_text(a);
    }
}

static void free_group(struct nomad_device_group *group)
{
    for (uint32_t i = 0; i < group->attributes.n; i++)
        free((char *)(uintptr_t)group->attributes.v[i]);
    for (uint32_t i = 0; i < group->texts.n; i++)
        free((char *)(uintptr_t)group->texts.v[i]);
    free(group->attributes.k);
    free(group->attributes.v);
    free(group->texts.k);
    free(group->texts.v);
    free(group->units.v[0]);
    free(group->units.v);
}

static int goplugin_device_fingerprint(struct nomad_instance *in,
                                       struct nomad_devices *out)
{
    const Go__Devices *all = latest_hold(&groups);
    int r = all ? 0 : nomad_fail(in, -EAGAIN, "%s", groups.error);

    for (size_t i = 0; all && i < all->n_groups; i++) {
        const Go__Group *g = all->groups[i];
        struct nomad_device_group group = {
            .size = sizeof group, .vendor = g->vendor, .type = g->type, .name = g->name
        };

        group_set_units(g, &group);
        group_set_attributes(g, &group);
        out->group(out->ref, &group);
        free_group(&group);
    }
    latest_release(&groups);
    return r;
}

/* ---- reservation ------------------------------------------------------------------- */
static int goplugin_device_reserve(struct nomad_instance *in, const nomad_strings *ids,
                                   struct nomad_device_grant *out)
{
    const struct grpc_call call =
        peer_call(DEVICE "Reserve", &go__reserved__descriptor, 25 * SECOND);
    Go__Reserve m = GO__RESERVE__INIT;
    struct grpc_status st;
    const Go__Grant *g;
    Go__Reserved *r;

    m.ids = (char **)(uintptr_t)ids->v;
    m.n_ids = ids->n;
    r = peer_ask(&call, &m, &st);
    if (!r)
        return nomad_fail(in, grpc_errno(&st), "%s", st.message);
    g = r->grant;
    for (size_t i = 0; g && i < g->n_env; i++)
        out->env(out->ref, g->env[i]->key, g->env[i]->value);
    for (size_t i = 0; g && i < g->n_mounts; i++)
        out->mount(out->ref, &(struct nomad_mount){ .size = sizeof(struct nomad_mount),
                                                    .host_path = g->mounts[i]->host_path,
                                                    .task_path = g->mounts[i]->task_path,
                                                    .readonly = g->mounts[i]->readonly,
                                                    .propagation = "private" });
    for (size_t i = 0; g && i < g->n_devices; i++)
        out->file(out->ref, &(struct nomad_device_file){
                                .size = sizeof(struct nomad_device_file),
                                .host_path = g->devices[i]->host_path,
                                .task_path = g->devices[i]->task_path,
                                .permissions = g->devices[i]->permissions });
    grpc_free(r);
    return 0;
}

/* ---- statistics -------------------------------------------------------------------- */
static void reading_report(struct nomad_device_stats *out, const char *unit,
                           const char *name, const Go__Reading *r, bool summary)
{
    struct nomad_device_value value = { .size = sizeof value,
                                        .unit_id = unit,
                                        .name = name,
                                        .unit = r->unit,
                                        .doc = r->description,
                                        .fraction = r->real != NULL,
                                        .summary = summary };

    if (r->text || r->truth)
        value.text = r->text ? r->text->value : r->truth->value ? "true" : "false";
    else if (r->real)
        value.value = r->real->value;
    else if (r->whole)
        value.value = (double)r->whole->value;
    else
        return;
    value.maximum = r->real_of    ? r->real_of->value
                    : r->whole_of ? (double)r->whole_of->value
                                  : 0;
    out->value(out->ref, &value);
}

static int goplugin_device_stats(struct nomad_instance *in,
                                 struct nomad_device_stats *out)
{
    const Go__DeviceStats *all = latest_hold(&readings);
    int r = all ? 0 : nomad_fail(in, -EAGAIN, "%s", readings.error);

    for (size_t i = 0; all && i < all->n_groups; i++)
        for (size_t k = 0; k < all->groups[i]->n_units; k++) {
            const Go__UnitStats *u = all->groups[i]->units[k];
            const Go__Table *t = u->value ? u->value->stats : NULL;

            if (u->value && u->value->summary)
                reading_report(out, u->key, u->value->summary->description,
                               u->value->summary, true);
            for (size_t j = 0; t && j < t->n_values; j++)
                if (t->values[j]->value)
                    reading_report(out, u->key, t->values[j]->key, t->values[j]->value,
                                   false);
        }
    latest_release(&readings);
    return r;
}

const struct nomad_device device = { .size = sizeof(struct nomad_device),
                                     .fingerprint = goplugin_device_fingerprint,
                                     .reserve = goplugin_device_reserve,
                                     .stats = goplugin_device_stats };

/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the template function "service" read from catalogs other than Consul. The argument
 * of "service" is "tag.name". If `name` is a discovery plugin of the node, such as
 * "kubernetes", then `tag` is the name of a service in that catalog. */
#include "client/template/template_catalogue.h"

#include "base/text/url.h"

#define PATH "/v1/health/service/"

struct plugin *template_catalogue(struct plugins *all, const char *path,
                                  struct nm_arena *a, struct nomad_query *ret)
{
    const char *name = path + strlen(PATH), *tag, *query;
    _cleanup_(nm_buf_done) struct nm_buf service = { 0 };
    struct plugin *p;

    if (!all || !nm_has_prefix(path, PATH))
        return NULL;
    query = name + strcspn(name, "?");
    tag = strstr(query, "tag=");
    name = nm_arena_strn(a, name, (size_t)(query - name));
    p = tag && strcmp(name, "consul") != 0 ? plugins_find(all, NOMAD_DISCOVERY, name)
                                           : NULL;
    if (!p || plugin_is_resting(p))
        return NULL;
    tag += strlen("tag=");
    nm_url_put_decoded(&service, tag, strcspn(tag, "&"));
    *ret = (struct nomad_query){ .size = sizeof *ret,
                                 .lookup = NOMAD_FIND_SERVICE,
                                 .name = nm_arena_str(a, nm_buf_cstr(&service)),
                                 .passing_only = strstr(query, "passing=") != NULL };
    return p;
}

static struct nm_value *strings_to_value(struct nm_arena *a, const nomad_strings *l)
{
    struct nm_value *v = nm_value_list(a);

    for (uint32_t i = 0; i < l->n; i++)
        nm_value_add(a, v, nm_value_str(a, l->v[i]));
    return v;
}

static struct nm_value *map_to_value(struct nm_arena *a, const nomad_map *m)
{
    struct nm_value *v = nm_value_map(a);

    for (uint32_t i = 0; i < m->n; i++)
        nm_value_put(a, v, m->k[i], nm_value_str(a, m->v[i]));
    return v;
}

struct nm_value *template_catalogue_value(struct nm_arena *a,
                                          const struct catalogue_found *f)
{
    static const char *const words[] = { [NOMAD_PASSING] = "passing",
                                         [NOMAD_WARNING] = "warning",
                                         [NOMAD_CRITICAL] = "critical" };
    struct nm_value *all = nm_value_list(a);

    for (uint32_t i = 0; i < f->services_n; i++) {
        const struct nomad_service *s = f->services[i];
        struct nm_value *entry = nm_value_map(a), *node = nm_value_map(a),
                        *v = nm_value_map(a), *checks = nm_value_list(a),
                        *check = nm_value_map(a);
        size_t status = s->status > 0 && (size_t)s->status < NM_COUNT(words)
                            ? (size_t)s->status
                            : NOMAD_PASSING;

        nm_value_put(a, v, "ID", nm_value_str(a, nm_s(s->id)));
        nm_value_put(a, v, "Service", nm_value_str(a, nm_s(s->name)));
        nm_value_put(a, v, "Address", nm_value_str(a, nm_s(s->address)));
        nm_value_put(a, v, "Port", nm_value_int(a, s->port));
        nm_value_put(a, v, "Tags", strings_to_value(a, &s->tags));
        nm_value_put(a, v, "Meta", map_to_value(a, &s->meta));
        nm_value_put(a, check, "Status", nm_value_str(a, words[status]));
        nm_value_add(a, checks, check);
        nm_value_put(a, node, "Node", nm_value_str(a, ""));
        nm_value_put(a, entry, "Node", node);
        nm_value_put(a, entry, "Service", v);
        nm_value_put(a, entry, "Checks", checks);
        nm_value_add(a, all, entry);
    }
    return all;
}

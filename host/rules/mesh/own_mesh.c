/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the names (SPIFFE IDs) in certificates of tasks, and configures the proxy tasks
 * of the cluster's own service mesh. */
#include "rules/internal.h"

#define PROXY_KIND "connect-proxy:"
#define PROXY_COMMAND "${attr." NM_MESH_COMMAND "}"
#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define DNS_LABEL_MAX 63

bool nm_service_is_in_own_mesh(const struct nm_service *s)
{
    return nm_streq(s->provider, "nomad") && s->connect && s->connect->sidecar_service;
}

const struct nm_service *nm_task_find_mesh_service(const struct nm_task_group *tg,
                                                   const struct nm_task *t)
{
    if (!nm_has_prefix(t->kind, PROXY_KIND))
        return NULL;
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *s = NM_AT(nm_service, tg->services, i);

        if (nm_service_is_in_own_mesh(s) &&
            nm_streq(s->name, t->kind + strlen(PROXY_KIND)))
            return s;
    }
    return NULL;
}

bool nm_task_is_own_proxy(const struct nm_task *t)
{
    return nm_has_prefix(t->kind, PROXY_KIND) && nm_streq(t->driver, "exec") &&
           t->config && t->config->type == NM_MAP && t->config->n == 1 &&
           nm_streq(nm_value_get_str(t->config, "command", ""), PROXY_COMMAND);
}

void nm_task_set_own_proxy(struct nm_task *t, struct nm_arena *a)
{
    struct nm_constraint *c = NM_NEW(a, nm_constraint);

    t->driver = "exec";
    t->config = nm_value_map(a);
    nm_value_put(a, t->config, "command", nm_value_str(a, PROXY_COMMAND));
    c->l_target = "${attr." NM_MESH_DRIVER "}";
    c->operand = "is_set";
    t->constraints = (nm_list){ 0 };
    nm_list_push(a, &t->constraints, c);
}

void nm_task_add_mesh_identity(struct nm_task *t, struct nm_arena *a)
{
    struct nm_workload_identity *id;
    nm_list all = { 0 }; /* the task can share its list with the sidecar_task block */

    for (uint32_t i = 0; i < t->identities.n; i++) {
        id = NM_AT(nm_workload_identity, t->identities, i);
        if (nm_streq(id->name, NM_MESH_IDENTITY))
            return;
        nm_list_push(a, &all, id);
    }
    id = NM_NEW(a, nm_workload_identity);
    id->name = NM_MESH_IDENTITY;
    id->certificate = true;
    nm_list_push(a, &all, id);
    t->identities = all;
}

const char *nm_service_get_proxy_port(struct nm_arena *a, const struct nm_service *s)
{
    const char *label = s->connect->sidecar_service->port;

    return nm_empty(label) ? nm_arena_printf(a, "connect-proxy-%s", s->name) : label;
}

/* ---- names in certificates --------------------------------------------------------- */
const struct nm_workload_identity *nm_task_find_certificate(const struct nm_task *t,
                                                            const char *name)
{
    for (uint32_t i = 0; i < t->identities.n; i++) {
        const struct nm_workload_identity *id = t->identities.v[i];

        if (id->certificate && nm_streq(id->name, name))
            return id;
    }
    return NULL;
}

void nm_task_list_certified_services(const struct nm_task_group *tg,
                                     const struct nm_task *t, struct nm_arena *a,
                                     nm_list *ret)
{
    const struct nm_service *proxied = nm_task_find_mesh_service(tg, t);

    for (uint32_t i = 0; i < tg->services.n; i++) {
        struct nm_service *s = tg->services.v[i];

        if (proxied ? s == proxied
                    : nm_empty(s->task_name) || nm_streq(s->task_name, t->name))
            nm_list_push(a, ret, s);
    }
    for (uint32_t i = 0; i < t->services.n; i++)
        nm_list_push(a, ret, t->services.v[i]);
}

bool nm_service_name_is_literal(const char *name)
{
    size_t n = strspn(nm_s(name), ALPHANUMERIC "-");

    return n && n <= DNS_LABEL_MAX && !name[n] && name[0] != '-' && name[n - 1] != '-';
}

/* Appends a segment of a path. SPIFFE allows no percent signs, so other bytes than
 * letters, digits, '-' and '_' become a dot and two hexadecimal digits. */
static void spiffe_add_segment(struct nm_buf *b, const char *text)
{
    nm_buf_putc(b, '/');
    for (const char *p = nm_s(text); *p; p++)
        if (strchr(ALPHANUMERIC "-_", *p))
            nm_buf_putc(b, *p);
        else
            nm_buf_printf(b, ".%02X", (unsigned)(unsigned char)*p);
}

const char *nm_spiffe_service(struct nm_arena *a, const char *trust_domain,
                              const char *ns, const char *service)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };

    nm_buf_printf(&b, "spiffe://%s/service", trust_domain);
    if (!nm_streq(ns, "*"))
        spiffe_add_segment(&b, ns);
    spiffe_add_segment(&b, nm_streq(service, "*") ? "" : service);
    return nm_arena_str(a, nm_buf_cstr(&b));
}

const char *nm_spiffe_task(struct nm_arena *a, const char *trust_domain,
                           const struct nm_job *j, const char *group, const char *task)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };

    nm_buf_printf(&b, "spiffe://%s/task", trust_domain);
    spiffe_add_segment(&b, j->namespace);
    spiffe_add_segment(&b, nm_empty(j->parent_id) ? j->id : j->parent_id);
    spiffe_add_segment(&b, group);
    spiffe_add_segment(&b, task);
    return nm_arena_str(a, nm_buf_cstr(&b));
}

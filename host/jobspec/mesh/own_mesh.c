/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the names (SPIFFE IDs) in certificates of tasks, and configures the proxy tasks
 * of the cluster's own service mesh. */
#include "jobspec/internal.h"
#include "jobspec/fixed_names.h"

#define PROXY_KIND "connect-proxy:"
#define PROXY_COMMAND "${attr." NM_MESH_COMMAND "}"
#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define DNS_LABEL_MAX 63

bool jobspec_service_is_in_own_mesh(const struct nm_service *service)
{
    return nm_streq(service->provider, "nomad") && service->connect &&
           service->connect->sidecar_service;
}

const struct nm_service *jobspec_task_find_mesh_service(const struct nm_task_group *tg,
                                                        const struct nm_task *task)
{
    if (!nm_has_prefix(task->kind, PROXY_KIND))
        return NULL;
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);

        if (jobspec_service_is_in_own_mesh(service) &&
            nm_streq(service->name, task->kind + strlen(PROXY_KIND)))
            return service;
    }
    return NULL;
}

bool jobspec_task_is_own_proxy(const struct nm_task *task)
{
    return nm_has_prefix(task->kind, PROXY_KIND) &&
           nm_streq(task->driver, jobspec_isolated_driver) && task->config &&
           task->config->type == NM_MAP && task->config->n == 1 &&
           nm_streq(nm_value_get_str(task->config, "command", ""), PROXY_COMMAND);
}

void jobspec_task_set_own_proxy(struct nm_task *task, struct nm_arena *arena)
{
    struct nm_constraint *constraint = NM_NEW(arena, nm_constraint);

    task->driver = jobspec_isolated_driver;
    task->config = nm_value_map(arena);
    nm_value_put(arena, task->config, "command", nm_value_str(arena, PROXY_COMMAND));
    constraint->l_target = "${attr." NM_MESH_DRIVER "}";
    constraint->operand = "is_set";
    task->constraints = (nm_list){ 0 };
    nm_list_push(arena, &task->constraints, constraint);
}

void jobspec_task_add_mesh_identity(struct nm_task *task, struct nm_arena *arena)
{
    struct nm_workload_identity *id;
    nm_list all = { 0 }; /* the task can share its list with the sidecar_task block */

    for (uint32_t i = 0; i < task->identities.n; i++) {
        id = NM_AT(nm_workload_identity, task->identities, i);
        if (nm_streq(id->name, NM_MESH_IDENTITY))
            return;
        nm_list_push(arena, &all, id);
    }
    id = NM_NEW(arena, nm_workload_identity);
    id->name = NM_MESH_IDENTITY;
    id->certificate = true;
    nm_list_push(arena, &all, id);
    task->identities = all;
}

const char *jobspec_service_get_proxy_port(struct nm_arena *arena,
                                           const struct nm_service *service)
{
    const char *label = service->connect->sidecar_service->port;

    return nm_empty(label) ? nm_arena_printf(arena, "connect-proxy-%s", service->name)
                           : label;
}

/* ---- names in certificates --------------------------------------------------------- */
const struct nm_workload_identity *
jobspec_task_find_certificate(const struct nm_task *task, const char *name)
{
    for (uint32_t i = 0; i < task->identities.n; i++) {
        const struct nm_workload_identity *id = task->identities.v[i];

        if (id->certificate && nm_streq(id->name, name))
            return id;
    }
    return NULL;
}

void jobspec_task_list_certified_services(const struct nm_task_group *tg,
                                          const struct nm_task *task,
                                          struct nm_arena *arena, nm_list *ret)
{
    const struct nm_service *proxied = jobspec_task_find_mesh_service(tg, task);

    for (uint32_t i = 0; i < tg->services.n; i++) {
        struct nm_service *service = tg->services.v[i];

        if (proxied ? service == proxied
                    : nm_empty(service->task_name) ||
                          nm_streq(service->task_name, task->name))
            nm_list_push(arena, ret, service);
    }
    for (uint32_t i = 0; i < task->services.n; i++)
        nm_list_push(arena, ret, task->services.v[i]);
}

bool jobspec_service_name_is_literal(const char *name)
{
    size_t n = strspn(nm_s(name), ALPHANUMERIC "-");

    return n && n <= DNS_LABEL_MAX && !name[n] && name[0] != '-' && name[n - 1] != '-';
}

/* Appends a segment of a path. SPIFFE allows no percent signs, so other bytes than
 * letters, digits, '-' and '_' become a dot and two hexadecimal digits. */
static void spiffe_add_segment(struct nm_buf *buffer, const char *text)
{
    nm_buf_putc(buffer, '/');
    for (const char *p = nm_s(text); *p; p++)
        if (strchr(ALPHANUMERIC "-_", *p))
            nm_buf_putc(buffer, *p);
        else
            nm_buf_printf(buffer, ".%02X", (unsigned)(unsigned char)*p);
}

const char *jobspec_spiffe_service(struct nm_arena *arena, const char *trust_domain,
                                   const char *ns, const char *service)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nm_buf_printf(&buffer, "spiffe://%s/service", trust_domain);
    if (!nm_streq(ns, "*"))
        spiffe_add_segment(&buffer, ns);
    spiffe_add_segment(&buffer, nm_streq(service, "*") ? "" : service);
    return nm_arena_str(arena, nm_buf_cstr(&buffer));
}

const char *jobspec_spiffe_task(struct nm_arena *arena, const char *trust_domain,
                                const struct nm_job *job, const char *group,
                                const char *task)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nm_buf_printf(&buffer, "spiffe://%s/task", trust_domain);
    spiffe_add_segment(&buffer, job->namespace);
    spiffe_add_segment(&buffer, nm_empty(job->parent_id) ? job->id : job->parent_id);
    spiffe_add_segment(&buffer, group);
    spiffe_add_segment(&buffer, task);
    return nm_arena_str(arena, nm_buf_cstr(&buffer));
}

bool jobspec_service_name_fits(const char *pattern, const char *name)
{
    const char *first = strstr(pattern, "${"), *last = strrchr(pattern, '}');

    if (!first || !last || last < first)
        return nm_streq(pattern, name);
    return !strncmp(pattern, name, (size_t)(first - pattern)) &&
           nm_has_suffix(name + (first - pattern), last + 1);
}

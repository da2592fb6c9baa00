/* SPDX-License-Identifier: Apache-2.0 */
/* Fills in the claims of workload identities: the standard claims about the workload, and
 * the extra claims that the namespace and the servers' configuration define.
 *
 * A job only selects among the optional claims of its namespace. It never writes values,
 * because services that verify the token trust that the operator has defined them. Claims
 * are filled in when a token is signed, so that a changed namespace takes effect with the
 * next token. */
#include "endpoints/internal.h"

#include "jobspec/jobspec.h"
#include "sched/sched.h"

#define IDENTITY_DEFAULT "default"

/* ---- values of extra claims -------------------------------------------------------- */

struct claims_workload {
    const struct nm_alloc *alloc;
    const struct nm_node *node; /* NULL if the node was removed */
    const struct nm_task *task; /* NULL for a service of the group */
    /* NULL if the identity belongs to the task itself */
    const struct nm_service *service;
    const struct nm_vault *vault; /* NULL if the identity is not for Vault */
    const char *region, *job;
};

#define ATTRIBUTES                                                                       \
    A("job.region", workload->region)                                                    \
    A("job.namespace", workload->alloc->namespace)                                       \
    A("job.id", workload->job)                                                           \
    A("job.node_pool", workload->alloc->job->node_pool)                                  \
    A("group.name", workload->alloc->task_group)                                         \
    A("alloc.id", workload->alloc->id)                                                   \
    A("task.name", workload->task ? workload->task->name : "")                           \
    A("node.id", workload->alloc->node_id)                                               \
    A("node.datacenter", workload->node ? workload->node->datacenter : "")               \
    A("node.pool", workload->node ? workload->node->node_pool : "")                      \
    A("node.class", workload->node ? workload->node->node_class : "")

static const char *cluster_name_or_default(const char *cluster)
{
    return nm_empty(cluster) ? "default" : cluster;
}

static const char *workload_get_attribute(const void *arg, const char *name)
{
    const struct claims_workload *workload = arg;

#define A(attribute, value)                                                              \
    if (!strcmp(name, attribute))                                                        \
        return nm_s(value);
    ATTRIBUTES
#undef A
    if (nm_has_prefix(name, "job.meta."))
        return nm_s(
            nm_map_value(&workload->alloc->job->meta, name + strlen("job.meta.")));
    if (!workload->vault)
        return NULL;
    return !strcmp(name, "vault.cluster")
               ? cluster_name_or_default(workload->vault->cluster)
           : !strcmp(name, "vault.namespace") ? nm_s(workload->vault->namespace)
           : !strcmp(name, "vault.role")      ? nm_s(workload->vault->role)
                                              : NULL;
}

static void claim_add(struct nm_arena *arena, nomad_map *to, const char *name,
                      const char *text, const struct claims_workload *workload)
{
    struct nm_buf buffer = { 0 };

    nm_buf_expand(&buffer, nm_s(text), workload_get_attribute, workload);
    nm_map_set(arena, to, name, nm_arena_str(arena, nm_buf_cstr(&buffer)));
    nm_buf_done(&buffer);
}

static void claims_add(struct nm_arena *arena, nomad_map *to, const nomad_map *from,
                       const struct claims_workload *workload)
{
    for (uint32_t i = 0; i < from->n; i++)
        claim_add(arena, to, from->k[i], from->v[i], workload);
}

/* ---- a token ----------------------------------------------------------------------- */

static const struct nm_service *
service_find_by_identity(const nm_list *services, const struct nm_workload_identity *id)
{
    for (uint32_t i = 0; i < services->n; i++)
        if (NM_AT(nm_service, *services, i)->identity == id)
            return services->v[i];
    return NULL;
}

static bool task_has_identity(const struct nm_task *task,
                              const struct nm_workload_identity *id)
{
    for (uint32_t i = 0; i < task->identities.n; i++)
        if (task->identities.v[i] == id)
            return true;
    return task->identity == id;
}

/* Finds the task and the service to which an identity belongs. */
static void workload_find_owner(struct claims_workload *workload,
                                const struct nm_task_group *group,
                                const struct nm_workload_identity *id)
{
    workload->service = service_find_by_identity(&group->services, id);
    for (uint32_t i = 0; i < group->tasks.n && !workload->service && !workload->task;
         i++) {
        const struct nm_task *task = group->tasks.v[i];

        workload->service = service_find_by_identity(&task->services, id);
        if (workload->service || task_has_identity(task, id))
            workload->task = task;
    }
}

/* Admission checks the cluster only for services in Consul, so others get no claims. */
static const char *service_get_claims_key(struct nm_arena *arena,
                                          const struct nm_service *service)
{
    if (!nm_empty(service->provider) && !nm_streq(service->provider, NM_CONSUL_PROVIDER))
        return "";
    return nm_arena_printf(arena, "consul-service_%s",
                           cluster_name_or_default(service->cluster));
}

static void claims_add_extra(struct endpoint_call *call,
                             const struct claims_workload *workload,
                             const struct nm_workload_identity *id,
                             struct keyring_claims *claims)
{
    const struct jobspec_admission *admission =
        server_get_options(call->server)->admission;
    const struct nm_namespace *ns =
        store_namespace(endpoint_store(call), workload->alloc->namespace);
    const char *key = workload->service
                          ? service_get_claims_key(call->arena, workload->service)
                          : nm_s(id->name);
    const nomad_map *configured =
        admission ? nm_dict_get(&admission->extra_claims, key) : NULL;

    if (configured)
        claims_add(call->arena, &claims->extra, configured, workload);
    for (uint32_t i = 0; ns && i < id->extra_claims.n; i++) {
        const char *name = id->extra_claims.v[i];
        const char *text = nm_map_value(&ns->optional_extra_claims, name);

        if (text)
            claim_add(call->arena, &claims->extra, name, text, workload);
    }
    if (ns)
        claims_add(call->arena, &claims->extra, &ns->required_extra_claims, workload);
}

void claims_fill(struct endpoint_call *call, const struct nm_alloc *alloc,
                 const struct nm_workload_identity *id, const char *workload,
                 bool service, struct keyring_claims *claims)
{
    const char *name = nm_empty(id->name) ? IDENTITY_DEFAULT : id->name;
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    struct claims_workload claims_workload = { .alloc = alloc,
                                               .node = store_node(endpoint_store(call),
                                                                  alloc->node_id),
                                               .region = server_region(call->server) };
    const struct nm_consul *consul;

    workload_find_owner(&claims_workload, group, id);
    consul = claims_workload.task && claims_workload.task->consul
                 ? claims_workload.task->consul
                 : group->consul;
    memset(claims, 0, sizeof *claims);
    claims->iat = endpoint_now(call) / NM_SECOND;
    claims->exp = id->ttl.ns > 0 ? claims->iat + id->ttl.ns / NM_SECOND : 0;
    claims->aud = id->audience;
    /* A job from a snapshot can have a default identity without an audience. */
    if (!claims->aud.n && nm_streq(name, IDENTITY_DEFAULT))
        claims->aud = keyring_own_audience;
    claims->ns = alloc->namespace;
    claims->job = claims_workload.job =
        nm_empty(alloc->job->parent_id) ? alloc->job_id : alloc->job->parent_id;
    claims->alloc = alloc->id;
    if (service)
        claims->service = workload;
    else
        claims->task = workload;
    claims->sub =
        nm_arena_printf(call->arena, "%s:%s:%s:%s:%s:%s", server_region(call->server),
                        alloc->namespace, claims->job, alloc->task_group, workload, name);
    if (consul && nm_has_prefix(name, "consul"))
        claims->consul_namespace = consul->namespace;
    if (claims_workload.task && claims_workload.task->vault &&
        nm_has_prefix(name, "vault_")) {
        claims_workload.vault = claims_workload.task->vault;
        claims->vault_namespace = claims_workload.vault->namespace;
        claims->vault_role = claims_workload.vault->role;
    }
    claims_add_extra(call, &claims_workload, id, claims);
}

/* ---- size -------------------------------------------------------------------------- */

#define CLAIMS_BASE_BYTES ((size_t)32 << 10)
#define CLAIMS_BYTES_PER_TOKEN ((size_t)2 << 10)
#define JSON_ESCAPE_BYTES 6

size_t claims_get_limit(size_t token_count)
{
    return CLAIMS_BASE_BYTES + token_count * CLAIMS_BYTES_PER_TOKEN;
}

/* Returns an upper bound for the length of the text in JSON. */
static size_t text_count_json_bytes(const char *text)
{
    size_t bytes = 0;

    for (text = nm_s(text); *text; text++)
        bytes += *text < ' ' || *text > '~' || strchr("\"\\<>&", *text)
                     ? JSON_ESCAPE_BYTES
                     : 1;
    return bytes;
}

size_t claims_count_bytes(const struct keyring_claims *claims)
{
    const char *const texts[] = { claims->sub,
                                  claims->job,
                                  claims->task,
                                  claims->service,
                                  claims->consul_namespace,
                                  claims->vault_namespace,
                                  claims->vault_role };
    size_t bytes = 0;

    for (size_t i = 0; i < NM_COUNT(texts); i++)
        bytes += text_count_json_bytes(texts[i]);
    for (size_t i = 0; i < claims->aud.n; i++)
        bytes += text_count_json_bytes(claims->aud.v[i]) + strlen("\"\",");
    for (uint32_t i = 0; i < claims->extra.n; i++)
        bytes += text_count_json_bytes(claims->extra.k[i]) +
                 text_count_json_bytes(claims->extra.v[i]);
    return bytes;
}

/* ---- checks of namespaces and jobs ------------------------------------------------- */

static bool attribute_exists(const char *name)
{
#define A(attribute, value)                                                              \
    if (!strcmp(name, attribute))                                                        \
        return true;
    ATTRIBUTES
#undef A
    return nm_has_prefix(name, "job.meta.") && name[strlen("job.meta.")];
}

#define ATTRIBUTE_MAX 128

struct attribute_search {
    bool is_for_store; /* the identity is that of a secret store */
    char *unknown;     /* buffer for the first unknown name */
};

static bool attribute_is_of_store(const char *name)
{
    return !strcmp(name, "vault.cluster") || !strcmp(name, "vault.namespace") ||
           !strcmp(name, "vault.role");
}

/* Records `name` if it is the first unknown attribute. Always returns "". */
static const char *attribute_check(const void *arg, const char *name)
{
    const struct attribute_search *search = arg;

    if (!*search->unknown && !attribute_exists(name) &&
        !(search->is_for_store && attribute_is_of_store(name)))
        snprintf(search->unknown, ATTRIBUTE_MAX, "%s", name);
    return "";
}

void endpoints_check_claims(struct nm_arena *arena, const char *block,
                            const nomad_map *claims, bool is_for_store,
                            nomad_strings *invalid)
{
    for (uint32_t i = 0; i < claims->n; i++) {
        char unknown[ATTRIBUTE_MAX] = "";
        const struct attribute_search search = { is_for_store, unknown };
        struct nm_buf buffer = { 0 };

        nm_buf_expand(&buffer, nm_s(claims->v[i]), attribute_check, &search);
        nm_buf_done(&buffer);
        if (!*unknown)
            continue;
#define A(attribute, value) ", ${" attribute "}"
        nm_strings_push(arena, invalid,
                        nm_arena_printf(arena,
                                        "%s: claim \"%s\" has the unknown attribute "
                                        "${%s}; use ${job.meta.<key>}%s",
                                        block, claims->k[i], unknown, ATTRIBUTES));
#undef A
    }
}

static void identity_warn_unknown_claims(struct endpoint_call *call,
                                         const struct nm_namespace *ns,
                                         const struct nm_workload_identity *id,
                                         const char *of, nomad_strings *warnings)
{
    for (uint32_t i = 0; id && i < id->extra_claims.n; i++) {
        const char *name = id->extra_claims.v[i];

        if (!nm_map_value(&ns->optional_extra_claims, name) &&
            !nm_map_value(&ns->required_extra_claims, name))
            nm_strings_push(
                call->arena, warnings,
                nm_arena_printf(call->arena,
                                "An identity of \"%.128s\" asks for the claim \"%s\", "
                                "which namespace \"%s\" does not define; its tokens will "
                                "not have the claim. Define it in optional_extra_claims "
                                "of the namespace.",
                                of, name, ns->name));
    }
}

static void services_warn_unknown_claims(struct endpoint_call *call,
                                         const struct nm_namespace *ns,
                                         const nm_list *services, nomad_strings *warnings)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        identity_warn_unknown_claims(call, ns, service->identity, service->name,
                                     warnings);
    }
}

void claims_warn(struct endpoint_call *call, const struct nm_job *job,
                 nomad_strings *warnings)
{
    const struct nm_namespace *ns = store_namespace(endpoint_store(call), job->namespace);

    for (uint32_t i = 0; ns && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        services_warn_unknown_claims(call, ns, &group->services, warnings);
        for (uint32_t k = 0; k < group->tasks.n; k++) {
            const struct nm_task *task = group->tasks.v[k];

            identity_warn_unknown_claims(call, ns, task->identity, task->name, warnings);
            for (uint32_t n = 0; n < task->identities.n; n++)
                identity_warn_unknown_claims(call, ns, task->identities.v[n], task->name,
                                             warnings);
            services_warn_unknown_claims(call, ns, &task->services, warnings);
        }
    }
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that jobs and volumes use only the task drivers, network modes, node pools, and
 * Vault and Consul clusters that their namespace allows. */
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

#include "base/node_attributes.h"
#include "base/text/strings.h"

/* ---- drivers and network modes ----------------------------------------------------- */

static bool name_is_allowed(const nomad_strings *only, const nomad_strings *never,
                            const char *text)
{
    return (!only->n || nm_strings_has(only, text)) && !nm_strings_has(never, text);
}

/* Adds an error message that lists all refused names: `driver "x" is`, `drivers ["x" "y"]
 * are`. */
static void governance_add_error(struct nm_arena *arena, const char *what,
                                 const nomad_strings *invalid,
                                 const struct nm_namespace *ns, nomad_strings *errors)
{
    struct nm_buf list = { 0 };

    if (invalid->n == 0)
        return;
    for (uint32_t i = 0; i < invalid->n; i++)
        nm_buf_printf(&list, "%s\"%s\"", i ? " " : "", invalid->v[i]);
    nm_strings_push(
        arena, errors,
        nm_arena_printf(arena, "used %s%s %s%s%s not allowed in namespace \"%s\"", what,
                        invalid->n > 1 ? "s" : "", invalid->n > 1 ? "[" : "",
                        nm_buf_cstr(&list), invalid->n > 1 ? "] are" : " is", ns->name));
    nm_buf_done(&list);
}

static void governance_check_drivers(struct nm_arena *arena,
                                     const struct nm_namespace *ns,
                                     const struct nm_job *job, nomad_strings *errors)
{
    const struct nm_namespace_capabilities *cap = ns->capabilities;
    nomad_strings invalid = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t t = 0; t < group->tasks.n; t++) {
            const char *driver = NM_AT(nm_task, group->tasks, t)->driver;

            if (!name_is_allowed(&cap->enabled_task_drivers, &cap->disabled_task_drivers,
                                 driver))
                nm_strings_push(arena, &invalid, driver);
        }
    }
    governance_add_error(arena, "task driver", &invalid, ns, errors);
}

static bool task_reserves_ports(const struct nm_task *task)
{
    for (uint32_t i = 0; task->resources && i < task->resources->networks.n; i++) {
        const struct nm_network_resource *network = task->resources->networks.v[i];

        if (network->reserved_ports.n || network->dynamic_ports.n)
            return true;
    }
    return false;
}

bool jobspec_task_implies_host_mode(const struct nm_task_group *group,
                                    const struct nm_task *task)
{
    const struct nm_value *config = task->config;

    if (config && config->type == NM_LIST)
        return true;
    for (size_t i = 0; config && config->type == NM_MAP && i < config->n; i++) {
        const struct nm_value *mode = config->v[i];

        if (nm_streq(config->k[i], "network_mode") && mode->type == NM_STRING &&
            (nm_streq(mode->s, "host") || strstr(mode->s, "${")))
            return true;
    }
    /* A node can run a proxy as a program, although the job names a container. The ports
     * of a task are held like those of a group in the mode "host". */
    return !group->networks.n &&
           (jobspec_task_is_standard_proxy(task) || task_reserves_ports(task));
}

static void governance_deny_host_mode(struct nm_arena *arena,
                                      const struct nm_namespace *ns,
                                      const struct nm_task_group *group,
                                      const nomad_strings *network_drivers,
                                      nomad_strings *errors)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const char *hint;

        if (jobspec_task_implies_host_mode(group, task))
            hint = "";
        else if (!group->networks.n && !nm_strings_has(network_drivers, task->driver))
            hint = ". If the driver gives tasks their own network, install its current "
                   "plugin on all servers, and restart them";
        else
            continue;
        nm_strings_push(
            arena, errors,
            nm_arena_printf(arena,
                            "task \"%s\" of group \"%s\" can use the network mode "
                            "\"host\", which is not allowed in namespace \"%s\": "
                            "set the mode only in a network block of the group, or "
                            "change the capabilities of the namespace%s",
                            task->name, group->name, ns->name, hint));
    }
}

static void governance_check_network_modes(struct nm_arena *arena,
                                           const struct nm_namespace *ns,
                                           const struct nm_job *job,
                                           const nomad_strings *network_drivers,
                                           nomad_strings *errors)
{
    const struct nm_namespace_capabilities *cap = ns->capabilities;
    nomad_strings invalid = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (!name_is_allowed(&cap->enabled_network_modes, &cap->disabled_network_modes,
                             "host"))
            governance_deny_host_mode(arena, ns, group, network_drivers, errors);
        for (uint32_t n = 0; n < group->networks.n; n++) {
            const char *mode = NM_AT(nm_network_resource, group->networks, n)->mode;

            if (nm_empty(mode))
                mode = "host";
            if (!name_is_allowed(&cap->enabled_network_modes,
                                 &cap->disabled_network_modes, mode))
                nm_strings_push(arena, &invalid, mode);
        }
    }
    governance_add_error(arena, "group network mode", &invalid, ns, errors);
}

/* ---- node pools and clusters ------------------------------------------------------- */

static bool patterns_match(const nomad_strings *patterns, const char *text)
{
    for (uint32_t i = 0; i < patterns->n; i++)
        if (nm_glob(patterns->v[i], text))
            return true;
    return false;
}

static bool namespace_choice_allows(const struct namespace_choice *choice,
                                    const char *name)
{
    /* An empty `allowed` list permits only the default. Some clients send both lists
     * empty, which permits everything. */
    if (choice->allowed.n || (choice->allowed.v && !choice->denied.v))
        return nm_streq(name,
                        nm_empty(choice->default_) ? "default" : choice->default_) ||
               patterns_match(&choice->allowed, name);
    return !patterns_match(&choice->denied, name);
}

bool namespace_allows_pool(const struct nm_namespace *ns, const char *pool)
{
    struct namespace_choice choice = NAMESPACE_CHOICE(ns->node_pool_configuration);

    return namespace_choice_allows(&choice, pool);
}

/* Returns true if jobs can select the pool "all", which contains the nodes of each pool.
 * A pattern that matches this name by chance does not allow it. */
static bool namespace_allows_all_pools(const struct nm_namespace *ns)
{
    struct namespace_choice choice = NAMESPACE_CHOICE(ns->node_pool_configuration);

    if (choice.denied.n || !namespace_choice_allows(&choice, "all"))
        return false;
    return !choice.allowed.n || nm_streq(choice.default_, "all") ||
           nm_strings_has(&choice.allowed, "all") || nm_strings_has(&choice.allowed, "*");
}

static void governance_check_cluster(struct nm_arena *arena,
                                     const struct namespace_choice *by,
                                     const char *cluster, nomad_strings *invalid)
{
    if (nm_empty(cluster))
        cluster = "default";
    if (!namespace_choice_allows(by, cluster))
        nm_strings_push(arena, invalid, cluster);
}

static void governance_check_services(struct nm_arena *arena,
                                      const struct namespace_choice *by, const nm_list *l,
                                      nomad_strings *invalid)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *l, i);

        if (nm_empty(service->provider) || nm_streq(service->provider, "consul"))
            governance_check_cluster(arena, by, service->cluster, invalid);
    }
}

/* The name of an identity selects the claims of a cluster, and a login there. */
static void governance_check_identity(struct nm_arena *arena,
                                      const struct nm_namespace *ns,
                                      const struct nm_workload_identity *identity,
                                      nomad_strings *errors)
{
    const struct {
        const char *prefix;
        struct namespace_choice choice;
    } kinds[] = { { "vault_", NAMESPACE_CHOICE(ns->vault_configuration) },
                  { "consul_", NAMESPACE_CHOICE(ns->consul_configuration) },
                  { "consul-service_", NAMESPACE_CHOICE(ns->consul_configuration) } };
    const char *name = identity ? nm_s(identity->name) : "";

    for (size_t i = 0; i < NM_COUNT(kinds); i++)
        if (nm_has_prefix(name, kinds[i].prefix) &&
            !namespace_choice_allows(&kinds[i].choice, name + strlen(kinds[i].prefix)))
            nm_strings_push(
                arena, errors,
                nm_arena_printf(
                    arena,
                    "the identity %s names a cluster that is not allowed in namespace "
                    "%s: rename the identity, or let an operator allow this cluster",
                    nm_quoted(arena, name), nm_quoted(arena, ns->name)));
}

static void governance_check_clusters(struct nm_arena *arena,
                                      const struct nm_namespace *ns,
                                      const struct nm_job *job, nomad_strings *errors)
{
    struct namespace_choice vault = NAMESPACE_CHOICE(ns->vault_configuration);
    struct namespace_choice consul = NAMESPACE_CHOICE(ns->consul_configuration);
    nomad_strings bad_vault = { 0 }, bad_consul = { 0 }, bad_identities = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        governance_check_services(arena, &consul, &group->services, &bad_consul);
        if (group->consul)
            governance_check_cluster(arena, &consul, group->consul->cluster, &bad_consul);
        for (uint32_t t = 0; t < group->tasks.n; t++) {
            const struct nm_task *task = NM_AT(nm_task, group->tasks, t);

            governance_check_services(arena, &consul, &task->services, &bad_consul);
            if (task->consul)
                governance_check_cluster(arena, &consul, task->consul->cluster,
                                         &bad_consul);
            if (task->vault)
                governance_check_cluster(arena, &vault, task->vault->cluster, &bad_vault);
            governance_check_identity(arena, ns, task->identity, &bad_identities);
            for (uint32_t k = 0; k < task->identities.n && !bad_identities.n; k++)
                governance_check_identity(arena, ns, task->identities.v[k],
                                          &bad_identities);
        }
    }
    governance_add_error(arena, "Vault cluster", &bad_vault, ns, errors);
    governance_add_error(arena, "Consul cluster", &bad_consul, ns, errors);
    /* A forbidden block also implies such an identity. */
    if (bad_identities.n && !bad_vault.n && !bad_consul.n)
        nm_strings_push(arena, errors, bad_identities.v[0]);
}

/* ---- default clusters -------------------------------------------------------------- */

static void cluster_set_default(const char **cluster, const char *dflt)
{
    if (nm_empty(*cluster) || nm_streq(*cluster, "default"))
        *cluster = dflt;
}

static void services_set_default_cluster(const nm_list *l, const char *dflt)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct nm_service *service = l->v[i];

        if (nm_empty(service->provider) || nm_streq(service->provider, "consul"))
            cluster_set_default(&service->cluster, dflt);
    }
}

void job_set_default_clusters(struct nm_job *job, const char *vault, const char *consul)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];

        if (!nm_empty(consul)) {
            services_set_default_cluster(&group->services, consul);
            if (group->consul)
                cluster_set_default(&group->consul->cluster, consul);
        }
        for (uint32_t t = 0; t < group->tasks.n; t++) {
            struct nm_task *task = group->tasks.v[t];

            if (!nm_empty(vault) && task->vault)
                cluster_set_default(&task->vault->cluster, vault);
            if (nm_empty(consul))
                continue;
            services_set_default_cluster(&task->services, consul);
            if (task->consul)
                cluster_set_default(&task->consul->cluster, consul);
        }
    }
}

const char *namespace_get_template_cluster(const struct nm_namespace *ns)
{
    struct namespace_choice consul = NAMESPACE_CHOICE(ns->consul_configuration);
    const char *cluster = nm_empty(consul.default_) ? "default" : consul.default_;

    return namespace_choice_allows(&consul, cluster) ? cluster : "";
}

void job_set_template_cluster(struct nm_job *job, const char *cluster,
                              struct nm_arena *arena)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            struct nm_task *task = group->tasks.v[k];
            bool is_needed = task->templates.n && !task->consul && !group->consul &&
                             !nm_streq(cluster, "default");

            /* A value that the job has set itself is always replaced. */
            if (is_needed || nm_map_value(&task->env, NM_TEMPLATE_CLUSTER_VARIABLE))
                nm_map_set(arena, &task->env, NM_TEMPLATE_CLUSTER_VARIABLE, cluster);
        }
    }
}

/* ---- all checks -------------------------------------------------------------------- */

void job_check_governance(struct nm_arena *arena, const struct nm_namespace *ns,
                          const struct nm_job *job, const nomad_strings *network_drivers,
                          nomad_strings *errors)
{
    nomad_strings pool = { 0 };

    if (ns->capabilities) {
        governance_check_drivers(arena, ns, job, errors);
        if (errors->n == 0)
            governance_check_network_modes(arena, ns, job, network_drivers, errors);
    }
    if (!namespace_allows_pool(ns, job->node_pool))
        nm_strings_push(arena, &pool, job->node_pool);
    else if (nm_streq(job->node_pool, "all") && !namespace_allows_all_pools(ns))
        nm_strings_push(arena, errors,
                        nm_arena_printf(arena,
                                        "used node pool \"all\" includes pools that are "
                                        "not allowed in namespace \"%s\": name one pool, "
                                        "or change node_pool_config of the namespace",
                                        ns->name));
    governance_add_error(arena, "node pool", &pool, ns, errors);
    if (ns->vault_configuration || ns->consul_configuration)
        governance_check_clusters(arena, ns, job, errors);
}

/* Searches a list with commas. NULL and the item "*" stand for all namespaces. */
static bool list_has_namespace(const char *list, const char *namespace)
{
    return !list || nm_comma_list_has(list, "*", 1) ||
           nm_comma_list_has(list, namespace, strlen(namespace));
}

bool jobspec_node_accepts_namespace(const struct nm_node *node, const char *namespace)
{
    return list_has_namespace(nm_map_value(&node->meta, JOBSPEC_NODE_NAMESPACES),
                              namespace);
}

int64_t jobspec_node_get_volume_share(const struct nm_node *node, const char *plugin,
                                      const char *namespace)
{
    const struct nm_csi_info *info = nm_dict_get(&node->csi_node_plugins, plugin);

    if (!info || !info->node_info ||
        list_has_namespace(nm_map_value(&node->attributes, NM_PREEMPTION_NAMESPACES),
                           namespace))
        return INT64_MAX;
    return info->node_info->max_volumes - info->node_info->max_volumes / 4;
}

bool jobspec_job_can_preempt(const struct nm_job *job, const struct nm_job *victim,
                             const char *namespaces)
{
    if (job->priority - victim->priority < NM_PREEMPT_PRIORITY_GAP)
        return false;
    if (nm_streq(job->namespace, victim->namespace))
        return !nm_streq(job->id, victim->id);
    return list_has_namespace(namespaces, job->namespace);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the providers of a job (providers.h), and refuses calls in templates that these
 * providers cannot answer. Clients report such calls in template files and calls with
 * computed arguments. */
#include "jobspec/internal.h"
#include "jobspec/providers/template_calls.h"
#include "jobspec/validate/validate.h"

static const char *provider_other_than(const char *provider, const char *usual)
{
    return nm_empty(provider) || nm_streq(provider, usual) ? NULL : provider;
}

const char *jobspec_task_get_service_provider(const struct nm_task *task)
{
    return provider_other_than(nm_map_value(&task->env, NM_SERVICE_PROVIDER_VARIABLE),
                               NM_CONSUL_PROVIDER);
}

const char *jobspec_task_get_secret_provider(const struct nm_task *task)
{
    return provider_other_than(nm_map_value(&task->env, NM_SECRET_PROVIDER_VARIABLE),
                               "vault");
}

/* ---- calls ------------------------------------------------------------------------- */
static bool call_needs_consul(const struct template_calls *call)
{
    return ONE_OF(call->function, "key", "keyExists", "keyOrDefault", "ls", "safeLs",
                  "tree", "safeTree", "connect", "node", "nodes", "datacenters",
                  "caRoots", "caLeaf");
}

static bool call_reads_catalog(const struct template_calls *call)
{
    return ONE_OF(call->function, "service", "services") || call_needs_consul(call);
}

static bool call_reads_default_store(const struct template_calls *call)
{
    return ONE_OF(call->function, "secret", "secrets", "pkiCert") &&
           call->argument[strcspn(call->argument, ":/")] != ':';
}

static bool call_names_vault(const struct template_calls *call)
{
    return ONE_OF(call->function, "secret", "secrets", "pkiCert") &&
           nm_has_prefix(call->argument, "vault:");
}

static bool task_has_call(const struct nm_task *task,
                          bool (*matches)(const struct template_calls *call))
{
    for (struct template_calls calls = { .task = task }; template_calls_next(&calls);)
        if (matches(&calls))
            return true;
    return false;
}

static bool task_has_template_file(const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (!nm_empty(NM_AT(nm_template, task->templates, i)->source_path))
            return true;
    return false;
}

/* ---- defaults ---------------------------------------------------------------------- */
static void services_set_provider(const nm_list *services, const char *provider,
                                  struct nm_arena *arena)
{
    for (uint32_t i = 0; i < services->n; i++) {
        struct nm_service *service = services->v[i];

        if (!nm_empty(service->provider))
            continue;
        service->provider = nm_arena_str(arena, provider);
        NM_SET(nm_service, service, provider);
        if (nm_streq(provider, "nomad") && service->checks.n) {
            nm_map_set(arena, &service->meta, NM_REPORTS_HEALTH_KEY, "true");
            NM_SET(nm_service, service, meta);
        }
    }
}

void jobspec_set_service_provider(struct nm_job *job, const char *provider,
                                  struct nm_arena *arena)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        services_set_provider(&group->services, provider, arena);
        for (uint32_t k = 0; k < group->tasks.n; k++)
            services_set_provider(&NM_AT(nm_task, group->tasks, k)->services, provider,
                                  arena);
    }
}

/* Warns about settings that the provider nomad ignores, in services that will get it as
 * the default. The command line reports them only if the job file names the provider. */
static void services_warn_ignored(const nm_list *services,
                                  struct validation_faults *warnings)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        bool has_initial_status = false;

        for (uint32_t k = 0; k < service->checks.n; k++)
            has_initial_status |=
                !nm_empty(NM_AT(nm_service_check, service->checks, k)->initial_status);
        const struct {
            const char *name;
            bool is_set;
        } settings[] = {
            { "meta", service->meta.n > 0 },
            { "canary_meta", service->canary_meta.n > 0 },
            { "weights", service->weights != NULL },
            { "tagged_addresses", service->tagged_addresses.n > 0 },
            { "enable_tag_override", service->enable_tag_override },
            { "cluster", !ONE_OF(nm_s(service->cluster), "", "default") },
            { "identity", service->identity != NULL },
            { "initial_status", has_initial_status },
        };

        for (size_t k = 0; nm_empty(service->provider) && k < NM_COUNT(settings); k++)
            if (settings[k].is_set)
                faults_add(
                    warnings,
                    "Service %s: the default provider \"nomad\" ignores %s; remove "
                    "it, or set provider in the service block",
                    nm_quoted(warnings->arena, service->name), settings[k].name);
    }
}

static void task_set_provider(struct nm_task *task, const char *variable,
                              const char *provider,
                              bool (*needs_provider)(const struct template_calls *call),
                              struct nm_arena *arena)
{
    if (!provider || nm_map_value(&task->env, variable) ||
        !(task_has_template_file(task) || task_has_call(task, needs_provider)))
        return;
    nm_map_set(arena, &task->env, variable, nm_arena_str(arena, provider));
    NM_SET(nm_task, task, env);
}

static bool task_names_vault(const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->secrets.n; i++)
        if (nm_streq(NM_AT(nm_secret, task->secrets, i)->provider, "vault"))
            return true;
    return nm_streq(nm_s(nm_map_value(&task->env, NM_SECRET_PROVIDER_VARIABLE)),
                    "vault") ||
           task_has_call(task, call_names_vault);
}

/* Removes the vault blocks of a job whose templates read from another store. This
 * includes tasks without templates, because all tasks inherit the block of a job or a
 * group. */
static void job_remove_vault_blocks(struct nm_job *job,
                                    struct validation_faults *warnings)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            struct nm_task *task = group->tasks.v[k];

            if (!task->vault || task_names_vault(task))
                continue;
            task->vault = NULL;
            faults_add(warnings,
                       "The vault block of task %s is ignored, and the task gets no "
                       "VAULT_TOKEN: Vault is not enabled, and the templates of the job "
                       "read secrets from another store",
                       nm_quoted(warnings->arena, task->name));
        }
    }
}

void jobspec_set_default_providers(struct nm_job *job,
                                   const struct jobspec_admission *admission,
                                   struct nm_arena *arena, nomad_strings *warnings)
{
    const char *catalog =
        provider_other_than(admission->service_provider, NM_CONSUL_PROVIDER);
    const char *store = provider_other_than(admission->secret_provider, "vault");
    struct validation_faults added = { .arena = arena, .v = *warnings };
    bool reads_other_store = false;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (nm_streq(catalog, "nomad"))
            services_warn_ignored(&group->services, &added);
        for (uint32_t k = 0; k < group->tasks.n; k++) {
            struct nm_task *task = group->tasks.v[k];

            if (nm_streq(catalog, "nomad"))
                services_warn_ignored(&task->services, &added);
            task_set_provider(task, NM_SERVICE_PROVIDER_VARIABLE, catalog,
                              call_reads_catalog, arena);
            task_set_provider(task, NM_SECRET_PROVIDER_VARIABLE, store,
                              call_reads_default_store, arena);
            reads_other_store |= jobspec_task_get_secret_provider(task) != NULL;
        }
    }
    if (catalog)
        jobspec_set_service_provider(job, catalog, arena);
    if (reads_other_store && !admission->vault_clusters.n)
        job_remove_vault_blocks(job, &added);
    *warnings = added.v;
}

/* ---- validation -------------------------------------------------------------------- */
bool jobspec_attribute_describes_provider(const char *attribute)
{
    return nm_has_prefix(attribute, "plugins.discovery.") ||
           nm_has_prefix(attribute, "plugins.secrets.") ||
           (nm_has_prefix(attribute, "consul.") && nm_has_suffix(attribute, ".version"));
}

static bool nodes_have_attribute(const struct validation_faults *faults,
                                 const char *prefix)
{
    const nomad_strings *attributes = &faults->admission->provider_attributes;

    for (uint32_t i = 0; i < attributes->n; i++)
        if (nm_has_prefix(attributes->v[i], prefix))
            return true;
    return false;
}

static bool plugin_has_attribute(const struct validation_faults *faults, const char *kind,
                                 const char *plugin, const char *attribute)
{
    _cleanup_free_ char *key =
        nm_asprintf("plugins.%s.%.256s.%s", kind, plugin, attribute);

    return nodes_have_attribute(faults, key);
}

/* Returns the reason why the catalog cannot answer the call, or NULL. */
static const char *catalog_find_refusal(const struct validation_faults *faults,
                                        const char *catalog,
                                        const struct template_calls *call)
{
    _cleanup_free_ char *name = nm_strdup(call->argument);
    const char *dot;

    if (call_needs_consul(call) && !nodes_have_attribute(faults, "consul."))
        return "has only services, and no client has Consul; store keys in variables, "
               "and read them with nomadVar";
    if (!ONE_OF(call->function, "service", "services"))
        return NULL;
    name[strcspn(name, "?@~|")] = '\0';
    dot = strrchr(name, '.');
    if (dot && plugin_has_attribute(faults, "discovery", dot + 1, "version"))
        return NULL; /* "web.kubernetes" names its own catalog */
    if (plugin_has_attribute(faults, "discovery", catalog, "lacks.lookups"))
        return "can only register services; find them without a template";
    if (strpbrk(call->argument, "?@~"))
        return "has no datacenters, peers or distances; remove the part that begins with "
               "?, @ or ~";
    if (dot && plugin_has_attribute(faults, "discovery", catalog, "lacks.tags"))
        return "stores no tags; give these instances a service name of their own";
    return NULL;
}

/* Returns the reason why a store for plain secrets cannot answer the call, or NULL. */
static const char *store_find_refusal(const struct validation_faults *faults,
                                      const char *store,
                                      const struct template_calls *call)
{
    (void)faults;
    (void)store;
    if (!call_reads_default_store(call) ||
        (nm_streq(call->function, "secret") && !call->has_more_arguments &&
         !strchr(call->argument, '?')))
        return NULL;
    return "replaces Vault only for reading the newest version of a secret; to use "
           "Vault, begin the path with \"vault:\"";
}

static const struct provider_kind {
    const char *name, *setting;
    const char *built_in; /* the provider that needs no plugin, or "" */
    const char *(*get_provider)(const struct nm_task *task);
    const char *(*find_refusal)(const struct validation_faults *faults,
                                const char *provider, const struct template_calls *call);
} provider_kinds[] = {
    { "discovery", "default_service_provider", "nomad", jobspec_task_get_service_provider,
      catalog_find_refusal },
    { "secrets", "default_secret_provider", "", jobspec_task_get_secret_provider,
      store_find_refusal },
};

static void task_provider_validate(const struct nm_task *task,
                                   const struct provider_kind *kind,
                                   struct validation_faults *faults)
{
    const char *provider = kind->get_provider(task), *reason = NULL;
    struct template_calls calls = { .task = task };

    if (!provider)
        return;
    /* "nomad" has an attribute as a provider of secret blocks, but is no plugin. */
    if (!nm_streq(provider, kind->built_in) &&
        (nm_streq(provider, "nomad") ||
         !plugin_has_attribute(faults, kind->name, provider, "version"))) {
        faults_add(faults,
                   "The templates of task %s read from %s (%s), but no client has a "
                   "working %s plugin of this name: check its plugin block and the log "
                   "of the clients",
                   nm_quoted(faults->arena, task->name),
                   nm_quoted(faults->arena, provider), kind->setting, kind->name);
        return;
    }
    while (!reason && template_calls_next(&calls))
        reason = kind->find_refusal(faults, provider, &calls);
    if (reason)
        faults_add(faults, "A template of task %s cannot call %s%s%s: %s (%s) %s",
                   nm_quoted(faults->arena, task->name), calls.function,
                   *calls.argument ? " " : "",
                   *calls.argument ? nm_quoted(faults->arena, calls.argument) : "",
                   nm_quoted(faults->arena, provider), kind->setting, reason);
}

void job_providers_validate(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; faults->admission && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n && !faults_are_full(faults); k++)
            for (size_t kind = 0; kind < NM_COUNT(provider_kinds); kind++)
                task_provider_validate(group->tasks.v[k], &provider_kinds[kind], faults);
    }
}

static bool cluster_is_not_default(const char *cluster)
{
    return !nm_empty(cluster) && !nm_streq(cluster, "default");
}

static bool services_need_catalog(const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);
        const char *p = service->provider;

        if (!nm_empty(p) && !nm_streq(p, "nomad") &&
            (!nm_streq(p, NM_CONSUL_PROVIDER) ||
             cluster_is_not_default(service->cluster)))
            return true;
    }
    return false;
}

bool jobspec_needs_catalog(const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (services_need_catalog(&group->services) ||
            (group->consul && cluster_is_not_default(group->consul->cluster)))
            return true;
        for (uint32_t t = 0; t < group->tasks.n; t++) {
            const struct nm_task *task = NM_AT(nm_task, group->tasks, t);

            if (services_need_catalog(&task->services) ||
                jobspec_task_get_service_provider(task) ||
                jobspec_task_get_secret_provider(task) ||
                (task->consul && cluster_is_not_default(task->consul->cluster)))
                return true;
        }
    }
    return false;
}

const char *jobspec_attribute_get_catalog(const char *attribute, struct nm_arena *arena)
{
    static const char *const forms[][2] = { { "plugins.discovery.", "" },
                                            { "consul.", "@" } };
    size_t n = strlen(attribute), end = sizeof ".version" - 1;

    for (size_t i = 0; i < NM_COUNT(forms); i++) {
        size_t begin = strlen(forms[i][0]);

        if (nm_has_prefix(attribute, forms[i][0]) &&
            nm_has_suffix(attribute, ".version") && n > begin + end)
            return nm_arena_printf(arena, "%s%.*s", forms[i][1], (int)(n - begin - end),
                                   attribute + begin);
    }
    return NULL;
}

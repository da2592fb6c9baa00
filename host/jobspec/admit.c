/* SPDX-License-Identifier: Apache-2.0 */
/* Adds implied constraints to the groups and tasks of a submitted job, and adds the
 * server's configured identities to its tasks and services. A constraint that is already
 * there is not added again. */
#include "jobspec/admission/implied.h"
#include "jobspec/internal.h"
#include "jobspec/mesh/own_mesh.h"

/* ---- implied constraints ----------------------------------------------------------- */
/* The constraints of one group or task, and a key for each of them, so that none is added
 * twice. */
struct admit_needs {
    struct nm_arena *arena;
    nm_list *constraints;
    struct nm_places keys;
};

static bool needs_add_key(struct admit_needs *needs, const char *left, const char *op,
                          const char *right)
{
    return nm_places_insert(&needs->keys,
                            nm_arena_printf(needs->arena, "%s\n%s\n%s", left, op, right));
}

static struct admit_needs needs_init(nm_list *constraints, struct nm_arena *arena)
{
    struct admit_needs needs = { .arena = arena, .constraints = constraints };

    for (uint32_t i = 0; i < constraints->n; i++) {
        const struct nm_constraint *constraint = NM_AT(nm_constraint, *constraints, i);
        needs_add_key(&needs, constraint->l_target, constraint->operand,
                      constraint->r_target);
    }
    return needs;
}

static void needs_add(struct admit_needs *needs, const char *left, const char *op,
                      const char *right)
{
    struct nm_constraint *constraint;

    assert(left && op && right);
    if (!needs_add_key(needs, left, op, right))
        return;
    constraint = NM_NEW(needs->arena, nm_constraint);
    constraint->l_target = nm_arena_str(needs->arena, left);
    constraint->operand = op;
    constraint->r_target = nm_arena_str(needs->arena, right);
    nm_list_push(needs->arena, needs->constraints, constraint);
}

const char *jobspec_cluster_attribute(struct nm_arena *arena, const char *what,
                                      const char *cluster, const char *attr)
{
    if (nm_empty(cluster) || nm_streq(cluster, "default"))
        return nm_arena_printf(arena, "${attr.%s.%s}", what, attr);
    return nm_arena_printf(arena, "${attr.%s.%s.%s}", what, cluster, attr);
}

static void needs_add_vault(const struct nm_task_group *tg, struct admit_needs *needs)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_vault *vault = NM_AT(nm_task, tg->tasks, i)->vault;
        if (vault)
            needs_add(needs,
                      jobspec_cluster_attribute(needs->arena, "vault", vault->cluster,
                                                "version"),
                      "semver", ">= 0.6.1");
    }
}

/* ---- signals ----------------------------------------------------------------------- */
static void signals_add(struct nm_arena *arena, nomad_strings *strings, const char *mode,
                        const char *signal)
{
    if (mode ? nm_streq(mode, "signal") : !nm_empty(signal))
        nm_strings_push(arena, strings, nm_s(signal));
}

static void needs_add_signals(const struct nm_task_group *tg, struct admit_needs *needs)
{
    nomad_strings signals = { 0 };
    struct nm_buf buffer = { 0 };

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        signals_add(needs->arena, &signals, NULL, task->kill_signal);
        if (task->vault)
            signals_add(needs->arena, &signals, task->vault->change_mode,
                        task->vault->change_signal);
        for (uint32_t k = 0; k < task->templates.n; k++) {
            const struct nm_template *template = NM_AT(nm_template, task->templates, k);
            signals_add(needs->arena, &signals, template->change_mode,
                        template->change_signal);
        }
    }
    if (!signals.n)
        return;
    qsort(signals.v, signals.n, sizeof *signals.v, nm_text_compare);
    for (uint32_t i = 0; i < signals.n; i++)
        if (!i || strcmp(signals.v[i - 1], signals.v[i]) != 0)
            nm_buf_printf(&buffer, "%s%s", i ? "," : "", signals.v[i]);
    needs_add(needs, "${attr.os.signals}", "set_contains", nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
}

/* ---- services ---------------------------------------------------------------------- */
/* Calls fn for every service of the group and of its tasks. */
static void
group_for_each_service(const struct nm_task_group *tg, struct admit_needs *needs,
                       void (*fn)(const struct nm_service *, struct admit_needs *))
{
    for (uint32_t i = 0; i < tg->services.n; i++)
        fn(NM_AT(nm_service, tg->services, i), needs);
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        for (uint32_t k = 0; k < task->services.n; k++)
            fn(NM_AT(nm_service, task->services, k), needs);
    }
}

static void needs_add_nomad_services(const struct nm_service *service,
                                     struct admit_needs *needs)
{
    if (nm_streq(service->provider, "nomad"))
        needs_add(needs, "${attr.nomad.service_discovery}", "=", "true");
}

static void needs_add_certificates(const struct nm_task_group *tg,
                                   struct admit_needs *needs)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const nm_list *identities = &NM_AT(nm_task, tg->tasks, i)->identities;

        for (uint32_t k = 0; k < identities->n; k++)
            if (NM_AT(nm_workload_identity, *identities, k)->certificate)
                needs_add(needs, "${attr." NM_MESH_CERTIFICATES "}", "=", "true");
    }
}

static void needs_add_nomad_checks(const struct nm_service *service,
                                   struct admit_needs *needs)
{
    if (nm_streq(service->provider, "nomad") && service->checks.n)
        needs_add(needs, "${attr.nomad.version}", "semver", ">= 1.4.0");
    /* Older clients and those of Nomad cannot run these checks. */
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check = service->checks.v[i];
        int64_t port;

        if (nm_strcaseeq(nm_s(check->type), "command") ||
            (nm_streq(service->provider, "nomad") &&
             nm_streq(check->address_mode, "driver") &&
             nm_parse_i64(nm_s(check->port_label), &port) == 0))
            needs_add(needs, "${attr.checks.version}", ">=", "1");
    }
}

/* Adds a constraint for the discovery plugin that the service names as its provider. The
 * validation refuses a provider that no node has. */
static void needs_add_catalog(const struct nm_service *service, struct admit_needs *needs)
{
    if (!nm_empty(service->provider) && !nm_streq(service->provider, "nomad") &&
        !nm_streq(service->provider, "consul"))
        needs_add(needs,
                  nm_arena_printf(needs->arena, "${attr.plugins.discovery.%s.version}",
                                  service->provider),
                  "is_set", "");
}

static void needs_add_consul_services(const nm_list *services, struct admit_needs *needs)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);
        if (nm_streq(service->provider, "consul"))
            needs_add(needs,
                      jobspec_cluster_attribute(needs->arena, "consul", service->cluster,
                                                "version"),
                      "semver", ">= 1.8.0");
    }
}

static void needs_add_consul_partition(const struct nm_consul *consul,
                                       struct admit_needs *needs)
{
    if (consul && !nm_empty(consul->partition))
        needs_add(needs,
                  jobspec_cluster_attribute(needs->arena, "consul", consul->cluster,
                                            "partition"),
                  "=", consul->partition);
}

/* Adds the constraints that the use of Consul implies. A task's constraints are added to
 * the task, and the group's constraints to the group. */
static void needs_add_consul(struct nm_task_group *tg, struct admit_needs *needs)
{
    needs_add_consul_services(&tg->services, needs);
    needs_add_consul_partition(tg->consul, needs);
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        struct admit_needs own = needs_init(&task->constraints, needs->arena);
        needs_add_consul_services(&task->services, &own);
        needs_add_consul_partition(task->consul, &own);
        nm_places_done(&own.keys);
    }
}

static void needs_add_transparent_proxy(const struct nm_service *service,
                                        struct admit_needs *needs)
{
    const struct nm_consul_sidecar_service *side =
        service->connect ? service->connect->sidecar_service : NULL;

    if (!side || !side->proxy || !side->proxy->transparent_proxy)
        return;
    needs_add(needs, "${attr.plugins.cni.version.consul-cni}", "semver", ">= 1.4.2");
    needs_add(needs, "${attr.nomad.version}", "semver", ">= 1.8.0-dev");
}

/* ---- networks and secrets ---------------------------------------------------------- */
static void needs_add_bridge(const struct nm_task_group *tg, struct admit_needs *needs)
{
    static const char *const plugins[] = { "bridge", "firewall", "host-local", "loopback",
                                           "portmap" };
    bool bridge = false;

    for (uint32_t i = 0; i < tg->networks.n; i++)
        bridge |= nm_streq(NM_AT(nm_network_resource, tg->networks, i)->mode, "bridge");
    for (size_t i = 0; bridge && i < NM_COUNT(plugins); i++)
        needs_add(
            needs,
            nm_arena_printf(needs->arena, "${attr.plugins.cni.version.%s}", plugins[i]),
            "semver", ">= 0.4.0");
}

/* Every group gets a constraint for each secret provider that any task of the job uses.
 * Providers beyond these limits get no constraint: no node has that many, and with many
 * groups the constraints would only make the job large. */
enum {
    SECRET_PROVIDERS_MAX = 64,
    CONSTRAINT_BYTES = 128,
    ALL_GROUPS_BYTES_MAX = 4 << 20
};

static nomad_strings job_secret_providers(const struct nm_job *job,
                                          struct nm_arena *arena)
{
    struct nm_places seen = { 0 };
    nomad_strings out = { 0 };
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
            for (uint32_t s = 0; s < task->secrets.n && out.n < SECRET_PROVIDERS_MAX;
                 s++) {
                const char *name = NM_AT(nm_secret, task->secrets, s)->provider;
                if (!nm_places_insert(&seen, name))
                    continue;
                bytes += (CONSTRAINT_BYTES + strlen(name)) * job->task_groups.n;
                if (bytes <= ALL_GROUPS_BYTES_MAX)
                    nm_strings_push(arena, &out, name);
            }
        }
    }
    nm_places_done(&seen);
    assert(out.n <= SECRET_PROVIDERS_MAX);
    return out;
}

static void needs_add_secrets(const nomad_strings *providers, struct admit_needs *needs)
{
    for (uint32_t i = 0; i < providers->n; i++)
        needs_add(needs,
                  nm_arena_printf(needs->arena, "${attr.plugins.secrets.%s.version}",
                                  providers->v[i]),
                  "is_set", "");
}

static void needs_add_health_reports(const struct nm_service *service,
                                     struct admit_needs *needs)
{
    if (nm_map_value(&service->meta, NM_REPORTS_HEALTH_KEY))
        needs_add(needs, "${attr." NM_PROVIDERS_ATTRIBUTE "}", "is_set", "");
}

static void needs_add_template_providers(const struct nm_task_group *group,
                                         struct admit_needs *needs)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const char *catalog = jobspec_task_get_service_provider(group->tasks.v[i]);
        const char *store = jobspec_task_get_secret_provider(group->tasks.v[i]);

        if (catalog || store)
            needs_add(needs, "${attr." NM_PROVIDERS_ATTRIBUTE "}", "is_set", "");
        if (catalog)
            needs_add_catalog(&(struct nm_service){ .provider = catalog }, needs);
        if (store)
            needs_add_secrets(&(nomad_strings){ .n = 1, .v = &store }, needs);
    }
}

static void needs_add_ingress(const struct nm_task_group *group,
                              struct admit_needs *needs)
{
    const struct nm_ingress_plugin *proxy = jobspec_group_find_ingress_plugin(group);
    const char *attribute;

    if (jobspec_group_has_ingress_rules(group) || proxy)
        needs_add(needs, "${attr." NM_INGRESS_ATTRIBUTE "}", "is_set", "");
    if (jobspec_group_needs_ingress_version_2(group))
        needs_add(needs, "${attr." NM_INGRESS_ATTRIBUTE "}", ">=", "2");
    if (!proxy)
        return;
    attribute = nm_arena_printf(needs->arena, "${attr." NM_INGRESS_PLUGIN_ATTRIBUTE "%s}",
                                nm_s(proxy->type));
    if (jobspec_ingress_version_1_has_plugin(proxy->type))
        needs_add(needs, attribute, "!=", "false");
    else
        needs_add(needs, attribute, "=", "true");
}

static void needs_add_identities(struct admit_needs *needs)
{
    needs_add(needs, "${attr.nomad.version}", "semver", ">= 1.7.0-a");
}

/* Appends those of the constraints to `others` that `needs` does not have yet. */
static void needs_list_others(struct admit_needs *needs, const nm_list *constraints,
                              nm_list *others)
{
    for (uint32_t i = 0; i < constraints->n; i++) {
        struct nm_constraint *constraint = constraints->v[i];

        if (needs_add_key(needs, nm_s(constraint->l_target), nm_s(constraint->operand),
                          nm_s(constraint->r_target)))
            nm_list_push(needs->arena, others, constraint);
    }
}

static void group_add_implied_constraints(struct nm_task_group *tg,
                                          const nomad_strings *providers,
                                          struct admit_needs *needs)
{
    needs_add_vault(tg, needs);
    needs_add_signals(tg, needs);
    needs_add_secrets(providers, needs);
    group_for_each_service(tg, needs, needs_add_nomad_services);
    group_for_each_service(tg, needs, needs_add_nomad_checks);
    needs_add_certificates(tg, needs);
    needs_add_ingress(tg, needs);
    group_for_each_service(tg, needs, needs_add_catalog);
    group_for_each_service(tg, needs, needs_add_health_reports);
    needs_add_template_providers(tg, needs);
    needs_add_consul(tg, needs);
    needs_add_bridge(tg, needs);
    group_for_each_service(tg, needs, needs_add_transparent_proxy);
}

/* ---- identities -------------------------------------------------------------------- */
static struct nm_workload_identity *identity_for_cluster(const nm_dict *by_cluster,
                                                         const char *cluster)
{
    return nm_dict_get(by_cluster, nm_empty(cluster) ? "default" : cluster);
}

static bool task_has_identity(const struct nm_task *task, const char *name)
{
    for (uint32_t i = 0; i < task->identities.n; i++)
        if (nm_streq(NM_AT(nm_workload_identity, task->identities, i)->name, name))
            return true;
    return false;
}

static void task_add_identity(struct nm_task *task, const nm_dict *by_cluster,
                              const char *prefix, const char *cluster,
                              struct nm_arena *arena)
{
    const char *name =
        nm_arena_printf(arena, "%s_%s", prefix, nm_empty(cluster) ? "default" : cluster);
    struct nm_workload_identity *identity = identity_for_cluster(by_cluster, cluster);

    if (!identity || task_has_identity(task, name))
        return;
    identity = NM_COPY(arena, nm_workload_identity, identity);
    identity->name = name;
    nm_list_push(arena, &task->identities, identity);
}

static bool service_set_identity(struct nm_service *service,
                                 const struct jobspec_admission *admission,
                                 struct nm_arena *arena)
{
    if (!nm_streq(service->provider, "consul"))
        return service->identity;
    if (!service->identity &&
        identity_for_cluster(&admission->consul_service, service->cluster))
        service->identity =
            NM_COPY(arena, nm_workload_identity,
                    identity_for_cluster(&admission->consul_service, service->cluster));
    if (!service->identity)
        return false;
    service->identity->name =
        nm_empty(service->task_name)
            ? nm_arena_printf(arena, "consul-service_%s-%s", service->name,
                              service->port_label)
            : nm_arena_printf(arena, "consul-service_%s-%s-%s", service->task_name,
                              service->name, service->port_label);
    service->identity->service_name = service->name;
    return true;
}

static bool task_set_identities(struct nm_task *task, const struct nm_task_group *tg,
                                const struct jobspec_admission *admission,
                                struct nm_arena *arena)
{
    const struct nm_consul *consul = task->consul ? task->consul : tg->consul;
    bool any = false;

    for (uint32_t i = 0; i < task->services.n; i++)
        any |=
            service_set_identity(NM_AT(nm_service, task->services, i), admission, arena);
    if (consul)
        task_add_identity(task, &admission->consul_task, "consul", consul->cluster,
                          arena);
    if (task->vault)
        task_add_identity(task, &admission->vault, "vault", task->vault->cluster, arena);
    return any || task->identities.n;
}

static bool group_set_identities(struct nm_task_group *tg,
                                 const struct jobspec_admission *admission,
                                 struct nm_arena *arena)
{
    bool any = false;

    for (uint32_t k = 0; k < tg->services.n; k++)
        any |= service_set_identity(NM_AT(nm_service, tg->services, k), admission, arena);
    for (uint32_t k = 0; k < tg->tasks.n; k++)
        any |= task_set_identities(NM_AT(nm_task, tg->tasks, k), tg, admission, arena);
    return any;
}

/* ---- public functions -------------------------------------------------------------- */
int jobspec_admit_by(struct nm_job *job, const struct jobspec_admission *admission,
                     struct nm_arena *arena, struct nm_error *reterr)
{
    nomad_strings providers = job_secret_providers(job, arena);
    int r = jobspec_admit_connect(job, arena, reterr);

    assert(job->update && job->datacenters.n); /* jobspec_canonicalize runs first */
    for (uint32_t i = 0; r == 0 && i < job->task_groups.n; i++) {
        struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        struct admit_needs needs = needs_init(&tg->constraints, arena);
        group_add_implied_constraints(tg, &providers, &needs);
        if (group_set_identities(tg, admission, arena))
            needs_add_identities(&needs);
        nm_places_done(&needs.keys);
    }
    return r;
}

nm_list jobspec_group_list_own_constraints(const struct nm_job *job,
                                           const struct nm_task_group *group,
                                           struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    nomad_strings providers = job_secret_providers(job, scratch);
    nm_list implied = { 0 }, own = { 0 };
    struct admit_needs needs = needs_init(&implied, arena);
    struct nm_task_group bare = *group;

    /* Admit a copy without constraints, so that no second list of the rules exists. */
    bare.tasks = (nm_list){ 0 };
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        struct nm_task *task = nm_arena_mem(scratch, group->tasks.v[i], sizeof *task);

        task->constraints = (nm_list){ 0 };
        if (jobspec_task_is_own_proxy(task))
            jobspec_task_set_own_proxy(task, scratch);
        nm_list_push(scratch, &bare.tasks, task);
    }
    group_add_implied_constraints(&bare, &providers, &needs);
    needs_add_identities(&needs);
    for (uint32_t i = 0; i < bare.tasks.n; i++)
        needs_list_others(&needs, &NM_AT(nm_task, bare.tasks, i)->constraints, &implied);
    needs_list_others(&needs, &group->constraints, &own);
    for (uint32_t i = 0; i < group->tasks.n; i++)
        needs_list_others(&needs, &NM_AT(nm_task, group->tasks, i)->constraints, &own);
    nm_places_done(&needs.keys);
    return own;
}

void jobspec_admit(struct nm_job *job, struct nm_arena *arena)
{
    static const struct jobspec_admission nothing;

    /* the validation reports any error */
    (void)jobspec_admit_by(job, &nothing, arena, NM_UNREAD);
}

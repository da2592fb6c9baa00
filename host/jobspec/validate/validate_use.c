/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the use of Vault and Consul clusters and of features that are not supported,
 * and collects warnings. */
#include "base/ip.h"
#include "jobspec/validate/validate.h"

/* ---- vault ------------------------------------------------------------------------- */
static bool vault_is_enabled(const struct validation_faults *faults, const char *cluster)
{
    if (!faults->admission)
        return nm_streq(cluster, "default");
    for (uint32_t i = 0; i < faults->admission->vault_clusters.n; i++)
        if (nm_streq(faults->admission->vault_clusters.v[i], cluster))
            return true;
    return nm_dict_get(&faults->admission->vault, cluster) != NULL;
}

static bool task_has_identity(const struct nm_task *task, const char *name)
{
    for (uint32_t i = 0; i < task->identities.n; i++)
        if (nm_streq(NM_AT(nm_workload_identity, task->identities, i)->name, name))
            return true;
    return false;
}

/* Checks the Vault cluster of a task. The task needs an identity unless it uses the
 * default cluster. */
static void task_vault_validate(const struct nm_task *task, struct nm_places *refused,
                                struct validation_faults *faults)
{
    const char *cluster = task->vault->cluster,
               *name = nm_arena_printf(faults->arena, "vault_%s", cluster);

    if (!vault_is_enabled(faults, cluster) && nm_places_insert(refused, cluster))
        faults_add(faults, "Vault %s not enabled but used in the job",
                   nm_quoted(faults->arena, cluster));
    if (!nm_streq(cluster, "default") && !task_has_identity(task, name))
        faults_add(
            faults,
            "Task %s uses Vault cluster %s but does not have an identity named %s and "
            "no default "
            "identity is provided in agent configuration",
            task->name, cluster, name);
}

void job_vault_validate(const struct nm_job *job, struct validation_faults *faults)
{
    struct nm_places refused = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
            if (task->vault)
                task_vault_validate(task, &refused, faults);
        }
    }
    nm_places_done(&refused);
}

/* ---- consul ------------------------------------------------------------------------ */
/* Returns true if no node has this Consul cluster. Nomad rejects such jobs, too. */
static bool cluster_is_unknown(const struct validation_faults *faults,
                               const char *cluster)
{
    if (nm_empty(cluster) || nm_streq(cluster, "default"))
        return false;
    for (uint32_t i = 0; faults->admission && i < faults->admission->catalogs.n; i++)
        if (faults->admission->catalogs.v[i][0] == '@' &&
            nm_streq(faults->admission->catalogs.v[i] + 1, cluster))
            return false;
    return true;
}

/* Returns the first unknown cluster of the block and the services, or NULL. */
static const char *consul_find_unknown_cluster(const struct validation_faults *faults,
                                               const struct nm_consul *consul,
                                               const nm_list *services)
{
    if (consul && cluster_is_unknown(faults, consul->cluster))
        return consul->cluster;
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);
        if (nm_streq(service->provider, "consul") &&
            cluster_is_unknown(faults, service->cluster))
            return service->cluster;
    }
    return NULL;
}

static const char *consul_find_fault(const struct validation_faults *faults,
                                     const struct nm_task_group *tg)
{
    const char *unknown = consul_find_unknown_cluster(faults, tg->consul, &tg->services);

    for (uint32_t k = 0; k < tg->tasks.n; k++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);

        if (!unknown)
            unknown = consul_find_unknown_cluster(faults, task->consul, &task->services);
        if (unknown)
            break;
        if (task->consul && tg->consul && !nm_empty(task->consul->partition) &&
            !nm_empty(tg->consul->partition) &&
            !nm_streq(task->consul->partition, tg->consul->partition))
            return nm_arena_printf(faults->arena,
                                   "task.consul.partition %s must match "
                                   "group.consul.partition %s if both are set",
                                   nm_quoted(faults->arena, task->consul->partition),
                                   nm_quoted(faults->arena, tg->consul->partition));
    }
    if (unknown)
        return nm_arena_printf(faults->arena,
                               "no client has the Consul cluster %s: add a consul block "
                               "with this name to the configuration of the clients",
                               nm_quoted(faults->arena, unknown));
    return NULL;
}

void job_consul_validate(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const char *invalid =
            consul_find_fault(faults, NM_AT(nm_task_group, job->task_groups, i));
        if (!invalid)
            continue;
        faults_add(faults, "%s", invalid);
        return;
    }
}

/* ---- schedules --------------------------------------------------------------------- */
static void schedule_validate(const struct nm_task_group *tg, const struct nm_task *task,
                              struct validation_faults *faults)
{
    struct nm_error error = { 0 };

    if (task->schedule && task->schedule->cron &&
        jobspec_task_schedule_validate(task->schedule->cron, &error) < 0)
        faults_add(faults, "task group \"%s\": task \"%s\": invalid schedule: %s",
                   tg->name, task->name, error.what);
}

void job_schedules_validate(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++)
            schedule_validate(tg, NM_AT(nm_task, tg->tasks, k), faults);
    }
}

/* ---- warnings ---------------------------------------------------------------------- */
/* Formats a nested list of messages, without trailing newlines. */
static const char *list_to_text(struct nm_arena *arena, const nomad_strings *strings)
{
    char *text = nm_multierror(arena, strings);

    assert(strings->n > 0); /* empty lists are not reported */
    for (size_t n = strlen(text); n && text[n - 1] == '\n'; n--)
        text[n - 1] = 0;
    return text;
}

/* Warns about an identity. `who` is the beginning of each sentence. */
static void identity_add_warnings(const struct nm_workload_identity *identity,
                                  const char *who, struct validation_faults *faults)
{
    if (!identity->audience.n)
        faults_add(faults, "%s identities without an audience are insecure", who);
    if (identity->audience.n > 1)
        faults_add(faults,
                   "%s while multiple audiences is allowed, it is more secure to use 1 "
                   "audience per "
                   "identity",
                   who);
    if (!identity->ttl.ns && !ONE_OF(identity->name, "", "default"))
        faults_add(faults, "%s identities without an expiration are insecure", who);
    if (identity->env && !nm_streq(identity->change_mode, "restart"))
        faults_add(
            faults,
            "%s using env=true without change_mode=\"restart\" may result in task not "
            "getting "
            "updated identity",
            who);
}

static void services_add_warnings(const nm_list *services,
                                  struct validation_faults *faults)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);
        if (service->identity)
            identity_add_warnings(
                service->identity,
                nm_arena_printf(faults->arena,
                                "Service %s:", nm_quoted(faults->arena, service->name)),
                faults);
    }
}

/* Warns about "${NOMAD_...}" in a template, because rendering leaves this text unchanged.
 * The task's program can expand the text in a rendered file, but nothing expands it in an
 * environment variable. Also, no task has NOMAD_VAR_* unless its env block defines it:
 * only the nomad command reads these variables. */
static void template_add_warnings(const struct nm_task *task, uint32_t index,
                                  struct validation_faults *faults)
{
    static const char begin[] = "${", own[] = "NOMAD_", input[] = "NOMAD_VAR_";
    const struct nm_template *template = NM_AT(nm_template, task->templates, index);

    for (const char *at = nm_s(template->embedded_tmpl); (at = nm_find_text(at, begin));
         at++) {
        const char *name = at + sizeof begin - 1;
        bool is_input = nm_has_prefix(name, input);
        size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "abcdefghijklmnopqrstuvwxyz0123456789_");

        if (name[n] != '}' ||
            !(is_input || (template->envvars && nm_has_prefix(name, own))))
            continue;
        name = nm_arena_strn(faults->arena, name, n);
        if (nm_map_value(&task->env, name))
            is_input = false;
        faults_add(faults,
                   "Template[%u] contains ${%s}, which is not replaced: write %s%s%s",
                   index, name, is_input ? "${var." : "{{ env \"",
                   name + (is_input ? sizeof input - 1 : 0),
                   is_input ? "} for a variable of the job file" : "\" }}");
        return;
    }
}

static void task_add_warnings(const struct nm_task *task,
                              struct validation_faults *faults)
{
    if (task->resources && task->resources->iops)
        faults_add(faults,
                   "IOPS has been deprecated as of Nomad 0.9.0. Please remove IOPS from "
                   "resource block.");
    if (task->resources && task->resources->networks.n)
        faults_add(
            faults,
            "task network resources have been deprecated as of Nomad 0.12.0. Please "
            "configure "
            "networking via group network block.");
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (NM_AT(nm_template, task->templates, i)->vault_grace.ns)
            faults_add(faults,
                       "Template[%u] VaultGrace has been deprecated as of Nomad 0.11 and "
                       "ignored since Vault "
                       "0.5. Please remove VaultGrace / vault_grace from template block.",
                       i);
    for (uint32_t i = 0; i < task->templates.n; i++)
        template_add_warnings(task, i, faults);
    services_add_warnings(&task->services, faults);
    for (uint32_t i = 0; i < task->identities.n; i++) {
        const struct nm_workload_identity *identity =
            NM_AT(nm_workload_identity, task->identities, i);
        struct validation_faults inner = { .arena = faults->arena };

        if (nm_streq(identity->name, "default") || identity->certificate)
            continue;
        identity_add_warnings(
            identity, nm_arena_printf(faults->arena, "Identity[%s]", identity->name),
            &inner);
        faults_add_list(faults, &inner);
    }
}

/* Warns about DNS servers that are not IP addresses. Nomad accepts any text, and
 * resolvers ignore such entries without a message. Texts with variables are resolved on
 * the node and not checked. */
static void dns_add_warnings(const struct nm_network_resource *network,
                             struct validation_faults *faults)
{
    for (uint32_t i = 0; network->dns && i < network->dns->servers.n; i++) {
        const char *text = network->dns->servers.v[i];
        size_t zone = strcspn(text, "%"); /* fe80::1%eth0 */
        struct nm_ip ip;

        if (!strstr(text, "${") &&
            (strchr(text, '/') ||
             nm_ip_parse(nm_arena_strn(faults->arena, text, zone), &ip) < 0))
            faults_add(faults,
                       "DNS server %s is not an IP address: tasks will not use it",
                       nm_quoted(faults->arena, text));
    }
}

static void group_add_warnings(const struct nm_task_group *tg,
                               struct validation_faults *faults)
{
    const struct nm_update_strategy *strategy = tg->update;

    if (strategy && tg->count > 1 && strategy->max_parallel > tg->count)
        faults_add(
            faults,
            "Update max parallel count is greater than task group count (%lld > %lld). "
            "A destructive "
            "change would result in the simultaneous replacement of all allocations.",
            (long long)strategy->max_parallel, (long long)tg->count);
    if (tg->disconnect && tg->disconnect->stop_on_client_after.ns > 0 &&
        NM_HAS(nm_disconnect_strategy, tg->disconnect, replace) &&
        !tg->disconnect->replace)
        faults_add(faults,
                   "stop_on_client_after together with replace = false leaves the group "
                   "without a running task from the stop until the client reconnects");
    if (tg->networks.n && NM_AT(nm_network_resource, tg->networks, 0)->mbits > 0)
        faults_add(faults,
                   "mbits has been deprecated as of Nomad 0.12.0. Please remove mbits "
                   "from the network block");
    for (uint32_t i = 0; i < tg->networks.n; i++)
        dns_add_warnings(NM_AT(nm_network_resource, tg->networks, i), faults);
    services_add_warnings(&tg->services, faults);
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        struct validation_faults inner = { .arena = faults->arena };
        task_add_warnings(task, &inner);
        faults_add_list_with_prefix(faults, &inner, "Task %s has warnings: ",
                                    nm_quoted(faults->arena, task->name));
    }
}

/* A service must be deregistered some time before its task stops (shutdown_delay). This
 * function warns about each task that a group service refers to and that has no
 * shutdown_delay. */
static void group_add_task_delay_warnings(const struct nm_task_group *tg,
                                          struct validation_faults *faults)
{
    struct nm_places tasks = { 0 }, reported = { 0 };

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        nm_places_put(&tasks, NM_AT(nm_task, tg->tasks, i)->name, i);
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);
        uint32_t at = nm_empty(service->task_name)
                          ? NM_NOWHERE
                          : nm_places_get(&tasks, service->task_name);
        const struct nm_task *task =
            at == NM_NOWHERE ? NULL : NM_AT(nm_task, tg->tasks, at);
        assert(at == NM_NOWHERE || at < tg->tasks.n);
        if (task && task->shutdown_delay.ns <= 0 &&
            nm_places_insert(&reported, task->name))
            faults_add(
                faults,
                "group %s references task %s in a service definition, but the task has "
                "no "
                "shutdown_delay set",
                nm_quoted(faults->arena, tg->name), nm_quoted(faults->arena, task->name));
    }
    nm_places_done(&tasks);
    nm_places_done(&reported);
}

/* Warns if a group has services, but no shutdown_delay anywhere. */
static void group_add_delay_warning(const struct nm_task_group *tg,
                                    struct validation_faults *faults)
{
    bool delayed = NM_HAS(nm_task_group, tg, shutdown_delay) && tg->shutdown_delay.ns > 0;
    bool grouped = false;

    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);
        grouped |= nm_empty(service->task_name) &&
                   /* the sidecar task has its own shutdown_delay */
                   !(service->connect && service->connect->sidecar_task);
    }
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        delayed |= NM_AT(nm_task, tg->tasks, i)->shutdown_delay.ns > 0;
    if (grouped && !delayed)
        faults_add(
            faults,
            "group %s defines services, but neither the group nor any of its tasks "
            "have shutdown_delay set",
            nm_quoted(faults->arena, tg->name));
}

static void job_add_delay_warnings(const struct nm_job *job,
                                   struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        group_add_task_delay_warnings(tg, faults);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
            if (task->services.n && task->shutdown_delay.ns <= 0)
                faults_add(
                    faults,
                    "task %s in group %s defines services, but has no shutdown_delay set",
                    nm_quoted(faults->arena, task->name),
                    nm_quoted(faults->arena, tg->name));
        }
        group_add_delay_warning(tg, faults);
    }
}

static void job_add_vault_warnings(const struct nm_job *job,
                                   struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
            for (uint32_t w = 0; !task->vault && w < task->identities.n; w++) {
                const char *name = NM_AT(nm_workload_identity, task->identities, w)->name;
                if (nm_has_prefix(name, "vault_"))
                    faults_add(faults,
                               "Task %s has an identity called %s but no vault block",
                               task->name, name);
            }
        }
    }
}

static void group_add_disk_warnings(const struct nm_job *job,
                                    const struct nm_task_group *group,
                                    struct validation_faults *faults)
{
    const struct nm_ephemeral_disk *disk = group->ephemeral_disk;
    bool reopens = (job->schedule && job->schedule->cron) ||
                   (group->schedule && group->schedule->cron);
    bool can_retain = nm_streq(job->type, "service") || nm_streq(job->type, "system");

    if (reopens && can_retain && disk && (disk->sticky || disk->migrate) &&
        !disk->retain.ns)
        faults_add(faults,
                   "the ephemeral disk is empty each time the schedule starts the "
                   "group: set sticky and retain to keep the data");
    if (nm_streq(job->type, "service") && disk && disk->retain.ns && group->update &&
        group->update->canary)
        faults_add(faults,
                   "a canary starts with an empty disk, and then replaces an instance: "
                   "set canary = 0 to keep the data in updates");
}

void job_add_warnings(const struct nm_job *job, struct validation_faults *faults)
{
    bool promotes = false, all = true;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        const struct nm_update_strategy *strategy = tg->update;
        struct validation_faults inner = { .arena = faults->arena };
        group_add_warnings(tg, &inner);
        group_add_disk_warnings(job, tg, &inner);
        if (inner.v.n)
            faults_add(faults, "Group %s has warnings: %s",
                       nm_quoted(faults->arena, tg->name),
                       list_to_text(faults->arena, &inner.v));
        promotes |= strategy && strategy->auto_promote;
        all &= !strategy || strategy->canary == 0 || strategy->auto_promote;
    }
    job_add_delay_warnings(job, faults);
    if (promotes && !all)
        faults_add(
            faults,
            "auto_promote must be true for all groups to enable automatic promotion");
    if (job->periodic && !nm_empty(job->periodic->spec))
        faults_add(faults,
                   "cron is deprecated and may be removed in a future release. Use crons "
                   "instead");
    job_add_vault_warnings(job, faults);
}

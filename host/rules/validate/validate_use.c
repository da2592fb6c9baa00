/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the use of Vault and Consul clusters and of features that are not supported,
 * and collects warnings. */
#include "base/ip.h"
#include "rules/validate/validate.h"

/* ---- vault ------------------------------------------------------------------------- */
static bool vault_is_enabled(const struct faults *f, const char *cluster)
{
    if (!f->admission)
        return nm_streq(cluster, "default");
    for (uint32_t i = 0; i < f->admission->vault_clusters.n; i++)
        if (nm_streq(f->admission->vault_clusters.v[i], cluster))
            return true;
    return nm_dict_get(&f->admission->vault, cluster) != NULL;
}

static bool task_has_identity(const struct nm_task *t, const char *name)
{
    for (uint32_t i = 0; i < t->identities.n; i++)
        if (nm_streq(NM_AT(nm_workload_identity, t->identities, i)->name, name))
            return true;
    return false;
}

/* Checks the Vault cluster of a task. The task needs an identity unless it uses the
 * default cluster. */
static void task_vault_validate(const struct nm_task *t, struct nm_places *refused,
                                struct faults *f)
{
    const char *cluster = t->vault->cluster,
               *name = nm_arena_printf(f->a, "vault_%s", cluster);

    if (!vault_is_enabled(f, cluster) && nm_places_insert(refused, cluster))
        faults_add(f, "Vault %s not enabled but used in the job",
                   nm_quoted(f->a, cluster));
    if (!nm_streq(cluster, "default") && !task_has_identity(t, name))
        faults_add(
            f,
            "Task %s uses Vault cluster %s but does not have an identity named %s and "
            "no default "
            "identity is provided in agent configuration",
            t->name, cluster, name);
}

void job_vault_validate(const struct nm_job *j, struct faults *f)
{
    struct nm_places refused = { 0 };

    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *t = NM_AT(nm_task, tg->tasks, k);
            if (t->vault)
                task_vault_validate(t, &refused, f);
        }
    }
    nm_places_done(&refused);
}

/* ---- consul ------------------------------------------------------------------------ */
/* Returns true if no node has this Consul cluster. Nomad rejects such jobs, too. */
static bool cluster_is_unknown(const struct faults *f, const char *cluster)
{
    if (nm_empty(cluster) || nm_streq(cluster, "default"))
        return false;
    for (uint32_t i = 0; f->admission && i < f->admission->catalogues.n; i++)
        if (f->admission->catalogues.v[i][0] == '@' &&
            nm_streq(f->admission->catalogues.v[i] + 1, cluster))
            return false;
    return true;
}

/* Returns the first unknown cluster of the block and the services, or NULL. */
static const char *consul_find_unknown_cluster(const struct faults *f,
                                               const struct nm_consul *consul,
                                               const nm_list *services)
{
    if (consul && cluster_is_unknown(f, consul->cluster))
        return consul->cluster;
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *s = NM_AT(nm_service, *services, i);
        if (nm_streq(s->provider, "consul") && cluster_is_unknown(f, s->cluster))
            return s->cluster;
    }
    return NULL;
}

static const char *consul_find_fault(const struct faults *f,
                                     const struct nm_task_group *tg)
{
    const char *unknown = consul_find_unknown_cluster(f, tg->consul, &tg->services);

    for (uint32_t k = 0; k < tg->tasks.n; k++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, k);

        if (!unknown)
            unknown = consul_find_unknown_cluster(f, t->consul, &t->services);
        if (unknown)
            break;
        if (t->consul && tg->consul && !nm_empty(t->consul->partition) &&
            !nm_empty(tg->consul->partition) &&
            !nm_streq(t->consul->partition, tg->consul->partition))
            return nm_arena_printf(f->a,
                                   "task.consul.partition %s must match "
                                   "group.consul.partition %s if both are set",
                                   nm_quoted(f->a, t->consul->partition),
                                   nm_quoted(f->a, tg->consul->partition));
    }
    if (unknown)
        return nm_arena_printf(f->a,
                               "no client has the Consul cluster %s: add a consul block "
                               "with this name to the configuration of the clients",
                               nm_quoted(f->a, unknown));
    return NULL;
}

void job_consul_validate(const struct nm_job *j, struct faults *f)
{
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const char *invalid =
            consul_find_fault(f, NM_AT(nm_task_group, j->task_groups, i));
        if (!invalid)
            continue;
        faults_add(f, "%s", invalid);
        return;
    }
}

/* ---- schedules --------------------------------------------------------------------- */
static void schedule_validate(const struct nm_task_group *tg, const struct nm_task *t,
                              struct faults *f)
{
    struct nm_error e = { 0 };

    if (t->schedule && t->schedule->cron &&
        nm_task_schedule_validate(t->schedule->cron, &e) < 0)
        faults_add(f, "task group \"%s\": task \"%s\": invalid schedule: %s", tg->name,
                   t->name, e.what);
}

void job_schedules_validate(const struct nm_job *j, struct faults *f)
{
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++)
            schedule_validate(tg, NM_AT(nm_task, tg->tasks, k), f);
    }
}

/* ---- warnings ---------------------------------------------------------------------- */
/* Formats a nested list of messages, without trailing newlines. */
static const char *list_to_text(struct nm_arena *a, const nomad_strings *l)
{
    char *s = nm_multierror(a, l);

    assert(l->n > 0); /* empty lists are not reported */
    for (size_t n = strlen(s); n && s[n - 1] == '\n'; n--)
        s[n - 1] = 0;
    return s;
}

/* Warns about an identity. `who` is the beginning of each sentence. */
static void identity_add_warnings(const struct nm_workload_identity *w, const char *who,
                                  struct faults *f)
{
    if (!w->audience.n)
        faults_add(f, "%s identities without an audience are insecure", who);
    if (w->audience.n > 1)
        faults_add(f,
                   "%s while multiple audiences is allowed, it is more secure to use 1 "
                   "audience per "
                   "identity",
                   who);
    if (!w->ttl.ns && !ONE_OF(w->name, "", "default"))
        faults_add(f, "%s identities without an expiration are insecure", who);
    if (w->env && !nm_streq(w->change_mode, "restart"))
        faults_add(
            f,
            "%s using env=true without change_mode=\"restart\" may result in task not "
            "getting "
            "updated identity",
            who);
}

static void services_add_warnings(const nm_list *services, struct faults *f)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *s = NM_AT(nm_service, *services, i);
        if (s->identity)
            identity_add_warnings(
                s->identity,
                nm_arena_printf(f->a, "Service %s:", nm_quoted(f->a, s->name)), f);
    }
}

/* Warns about "${NOMAD_...}" in a template, because rendering leaves this text unchanged.
 * The task's program can expand the text in a rendered file, but nothing expands it in an
 * environment variable. Also, no task has NOMAD_VAR_* unless its env block defines it:
 * only the nomad command reads these variables. */
static void template_add_warnings(const struct nm_task *task, uint32_t i,
                                  struct faults *f)
{
    static const char begin[] = "${", own[] = "NOMAD_", input[] = "NOMAD_VAR_";
    const struct nm_template *t = NM_AT(nm_template, task->templates, i);

    for (const char *at = nm_s(t->embedded_tmpl); (at = strstr(at, begin)); at++) {
        const char *name = at + sizeof begin - 1;
        bool is_input = nm_has_prefix(name, input);
        size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "abcdefghijklmnopqrstuvwxyz0123456789_");

        if (name[n] != '}' || !(is_input || (t->envvars && nm_has_prefix(name, own))))
            continue;
        name = nm_arena_strn(f->a, name, n);
        if (nm_map_value(&task->env, name))
            is_input = false;
        faults_add(f, "Template[%u] contains ${%s}, which is not replaced: write %s%s%s",
                   i, name, is_input ? "${var." : "{{ env \"",
                   name + (is_input ? sizeof input - 1 : 0),
                   is_input ? "} for a variable of the job file" : "\" }}");
        return;
    }
}

static void task_add_warnings(const struct nm_task *t, struct faults *f)
{
    if (t->resources && t->resources->iops)
        faults_add(f,
                   "IOPS has been deprecated as of Nomad 0.9.0. Please remove IOPS from "
                   "resource block.");
    if (t->resources && t->resources->networks.n)
        faults_add(
            f, "task network resources have been deprecated as of Nomad 0.12.0. Please "
               "configure "
               "networking via group network block.");
    for (uint32_t i = 0; i < t->templates.n; i++)
        if (NM_AT(nm_template, t->templates, i)->vault_grace.ns)
            faults_add(f,
                       "Template[%u] VaultGrace has been deprecated as of Nomad 0.11 and "
                       "ignored since Vault "
                       "0.5. Please remove VaultGrace / vault_grace from template block.",
                       i);
    for (uint32_t i = 0; i < t->templates.n; i++)
        template_add_warnings(t, i, f);
    services_add_warnings(&t->services, f);
    for (uint32_t i = 0; i < t->identities.n; i++) {
        const struct nm_workload_identity *w =
            NM_AT(nm_workload_identity, t->identities, i);
        struct faults inner = { .a = f->a };

        if (nm_streq(w->name, "default") || w->certificate)
            continue;
        identity_add_warnings(w, nm_arena_printf(f->a, "Identity[%s]", w->name), &inner);
        faults_add_list(f, &inner);
    }
}

/* Warns about DNS servers that are not IP addresses. Nomad accepts any text, and
 * resolvers ignore such entries without a message. Texts with variables are resolved on
 * the node and not checked. */
static void dns_add_warnings(const struct nm_network_resource *n, struct faults *f)
{
    for (uint32_t i = 0; n->dns && i < n->dns->servers.n; i++) {
        const char *s = n->dns->servers.v[i];
        size_t zone = strcspn(s, "%"); /* fe80::1%eth0 */
        struct nm_ip ip;

        if (!strstr(s, "${") &&
            (strchr(s, '/') || nm_ip_parse(nm_arena_strn(f->a, s, zone), &ip) < 0))
            faults_add(f, "DNS server %s is not an IP address: tasks will not use it",
                       nm_quoted(f->a, s));
    }
}

static void group_add_warnings(const struct nm_task_group *tg, struct faults *f)
{
    const struct nm_update_strategy *u = tg->update;

    if (u && tg->count > 1 && u->max_parallel > tg->count)
        faults_add(
            f,
            "Update max parallel count is greater than task group count (%lld > %lld). "
            "A destructive "
            "change would result in the simultaneous replacement of all allocations.",
            (long long)u->max_parallel, (long long)tg->count);
    if (tg->disconnect && tg->disconnect->stop_on_client_after.ns > 0 &&
        NM_HAS(nm_disconnect_strategy, tg->disconnect, replace) &&
        !tg->disconnect->replace)
        faults_add(f,
                   "stop_on_client_after together with replace = false leaves the group "
                   "without a running task from the stop until the client reconnects");
    if (tg->networks.n && NM_AT(nm_network_resource, tg->networks, 0)->mbits > 0)
        faults_add(f, "mbits has been deprecated as of Nomad 0.12.0. Please remove mbits "
                      "from the network block");
    for (uint32_t i = 0; i < tg->networks.n; i++)
        dns_add_warnings(NM_AT(nm_network_resource, tg->networks, i), f);
    services_add_warnings(&tg->services, f);
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        struct faults inner = { .a = f->a };
        task_add_warnings(t, &inner);
        faults_add_list_with_prefix(f, &inner,
                                    "Task %s has warnings: ", nm_quoted(f->a, t->name));
    }
}

/* A service must be deregistered some time before its task stops (shutdown_delay). This
 * function warns about each task that a group service refers to and that has no
 * shutdown_delay. */
static void group_add_task_delay_warnings(const struct nm_task_group *tg,
                                          struct faults *f)
{
    struct nm_places tasks = { 0 }, reported = { 0 };

    for (uint32_t i = 0; i < tg->tasks.n; i++)
        nm_places_put(&tasks, NM_AT(nm_task, tg->tasks, i)->name, i);
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *s = NM_AT(nm_service, tg->services, i);
        uint32_t at =
            nm_empty(s->task_name) ? NM_NOWHERE : nm_places_get(&tasks, s->task_name);
        const struct nm_task *t = at == NM_NOWHERE ? NULL : NM_AT(nm_task, tg->tasks, at);
        assert(at == NM_NOWHERE || at < tg->tasks.n);
        if (t && t->shutdown_delay.ns <= 0 && nm_places_insert(&reported, t->name))
            faults_add(
                f,
                "group %s references task %s in a service definition, but the task has "
                "no "
                "shutdown_delay set",
                nm_quoted(f->a, tg->name), nm_quoted(f->a, t->name));
    }
    nm_places_done(&tasks);
    nm_places_done(&reported);
}

/* Warns if a group has services, but no shutdown_delay anywhere. */
static void group_add_delay_warning(const struct nm_task_group *tg, struct faults *f)
{
    bool delayed = NM_HAS(nm_task_group, tg, shutdown_delay) && tg->shutdown_delay.ns > 0;
    bool grouped = false;

    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *s = NM_AT(nm_service, tg->services, i);
        grouped |= nm_empty(s->task_name) &&
                   /* the sidecar task has its own shutdown_delay */
                   !(s->connect && s->connect->sidecar_task);
    }
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        delayed |= NM_AT(nm_task, tg->tasks, i)->shutdown_delay.ns > 0;
    if (grouped && !delayed)
        faults_add(
            f,
            "group %s defines services, but neither the group nor any of its tasks "
            "have shutdown_delay set",
            nm_quoted(f->a, tg->name));
}

static void job_add_delay_warnings(const struct nm_job *j, struct faults *f)
{
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);
        group_add_task_delay_warnings(tg, f);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *t = NM_AT(nm_task, tg->tasks, k);
            if (t->services.n && t->shutdown_delay.ns <= 0)
                faults_add(
                    f,
                    "task %s in group %s defines services, but has no shutdown_delay set",
                    nm_quoted(f->a, t->name), nm_quoted(f->a, tg->name));
        }
        group_add_delay_warning(tg, f);
    }
}

static void job_add_vault_warnings(const struct nm_job *j, struct faults *f)
{
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *t = NM_AT(nm_task, tg->tasks, k);
            for (uint32_t w = 0; !t->vault && w < t->identities.n; w++) {
                const char *name = NM_AT(nm_workload_identity, t->identities, w)->name;
                if (nm_has_prefix(name, "vault_"))
                    faults_add(f, "Task %s has an identity called %s but no vault block",
                               t->name, name);
            }
        }
    }
}

static void group_add_disk_warnings(const struct nm_job *job,
                                    const struct nm_task_group *group, struct faults *f)
{
    const struct nm_ephemeral_disk *disk = group->ephemeral_disk;
    bool reopens = (job->schedule && job->schedule->cron) ||
                   (group->schedule && group->schedule->cron);
    bool can_retain = nm_streq(job->type, "service") || nm_streq(job->type, "system");

    if (reopens && can_retain && disk && (disk->sticky || disk->migrate) &&
        !disk->retain.ns)
        faults_add(f, "the ephemeral disk is empty each time the schedule starts the "
                      "group: set sticky and retain to keep the data");
    if (nm_streq(job->type, "service") && disk && disk->retain.ns && group->update &&
        group->update->canary)
        faults_add(f,
                   "a canary starts with an empty disk, and then replaces an instance: "
                   "set canary = 0 to keep the data in updates");
}

void job_add_warnings(const struct nm_job *j, struct faults *f)
{
    bool promotes = false, all = true;

    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);
        const struct nm_update_strategy *u = tg->update;
        struct faults inner = { .a = f->a };
        group_add_warnings(tg, &inner);
        group_add_disk_warnings(j, tg, &inner);
        if (inner.v.n)
            faults_add(f, "Group %s has warnings: %s", nm_quoted(f->a, tg->name),
                       list_to_text(f->a, &inner.v));
        promotes |= u && u->auto_promote;
        all &= !u || u->canary == 0 || u->auto_promote;
    }
    job_add_delay_warnings(j, f);
    if (promotes && !all)
        faults_add(
            f, "auto_promote must be true for all groups to enable automatic promotion");
    if (j->periodic && !nm_empty(j->periodic->spec))
        faults_add(f,
                   "cron is deprecated and may be removed in a future release. Use crons "
                   "instead");
    job_add_vault_warnings(j, f);
}

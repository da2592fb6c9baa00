/* SPDX-License-Identifier: Apache-2.0 */
/* Validates a task group: its policies, networks and volumes, and whether its tasks fit
 * together. */
#include "jobspec/validate/validate.h"

enum { PORT_MAX = 65535, DISK_MIN_MB = 10 };

/* ---- networks ---------------------------------------------------------------------- */
/* The ports that were checked so far: labels, and the owners of static ports by host
 * network and number. */
struct seen_port {
    struct nm_map *labels, *fixed;
    struct validation_faults *faults;
};

static const char *static_port_key(struct validation_faults *faults,
                                   const struct nm_port *port)
{
    return nm_arena_printf(faults->arena, "%s %lld",
                           nm_empty(port->host_network) ? "default" : port->host_network,
                           (long long)port->value);
}

static void static_port_validate(struct seen_port *port, const struct nm_port *p,
                                 const char *owner)
{
    const char *key = static_port_key(port->faults, p);
    const char *other = nm_map_get(port->fixed, key);

    assert(p->value); /* with 0 the node chooses the port */
    if (other) {
        if (!p->ignore_collision) /* only the later port's ignore_collision counts */
            faults_add(port->faults, "Static port %lld already reserved by %s",
                       (long long)p->value, other);
        return;
    }
    if (p->value > PORT_MAX) {
        faults_add(port->faults, "Port %s (%lld) cannot be greater than %d", p->label,
                   (long long)p->value, PORT_MAX);
        return;
    }
    nm_map_put(port->fixed, key,
               nm_arena_printf(port->faults->arena, "%s:%s", owner, p->label));
}

static void port_validate(struct seen_port *port,
                          const struct nm_network_resource *network,
                          const struct nm_port *p)
{
    struct validation_faults *faults = port->faults;

    if (nm_map_get(port->labels, p->label))
        faults_add(faults, "Port label %s already in use by taskgroup network", p->label);
    nm_map_put(port->labels, p->label, port);
    if (p->value)
        static_port_validate(port, p, "taskgroup network");
    if (p->to < -1)
        faults_add(faults, "Port %s cannot be mapped to negative value %lld",
                   nm_quoted(faults->arena, p->label), (long long)p->to);
    else if (p->to > PORT_MAX)
        faults_add(faults, "Port %s cannot be mapped to a port (%lld) greater than %d",
                   nm_quoted(faults->arena, p->label), (long long)p->to, PORT_MAX);
    if (p->ignore_collision && !nm_empty(network->mode) &&
        !nm_streq(network->mode, "host"))
        faults_add(
            faults, "Port %s collision may not be ignored on non-host network mode %s",
            nm_quoted(faults->arena, p->label), nm_quoted(faults->arena, network->mode));
}

static void hostname_validate(const char *name, struct validation_faults *faults)
{
    size_t label = 0, n = strlen(name);
    /* a trailing backslash begins an escape sequence */
    bool ok = n <= 253 && (!n || name[n - 1] != '\\');

    if (!n || nm_streq(name, ".") || strstr(name, "${"))
        return;
    for (const char *p = name;; p++) {
        if (*p && *p != '.') {
            label++;
            continue;
        }
        ok &= label <= 63 && (label > 0 || !*p);
        label = 0;
        if (!*p)
            break;
    }
    if (!ok)
        faults_add(faults, "Hostname is not a valid DNS name");
}

static void network_validate(struct seen_port *port,
                             const struct nm_network_resource *network)
{
    for (uint32_t i = 0; i < network->reserved_ports.n; i++)
        port_validate(port, network, NM_AT(nm_port, network->reserved_ports, i));
    for (uint32_t i = 0; i < network->dynamic_ports.n; i++)
        port_validate(port, network, NM_AT(nm_port, network->dynamic_ports, i));
    hostname_validate(network->hostname, port->faults);
    for (uint32_t i = 0; network->cni && i < network->cni->args.n; i++) {
        if (strchr(network->cni->args.k[i], ';'))
            faults_add(port->faults, "invalid ';' character in CNI arg key %s",
                       nm_quoted(port->faults->arena, network->cni->args.k[i]));
        if (strchr(network->cni->args.v[i], ';'))
            faults_add(port->faults, "invalid ';' character in CNI arg value %s",
                       nm_quoted(port->faults->arena, network->cni->args.v[i]));
    }
}

static void task_ports_validate(struct seen_port *port, const struct nm_task *task,
                                const nm_list *ports)
{
    for (uint32_t i = 0; i < ports->n; i++) {
        const struct nm_port *p = NM_AT(nm_port, *ports, i);
        if (nm_map_get(port->labels, p->label))
            faults_add(port->faults, "Port label %s already in use by taskgroup network",
                       p->label);
        if (p->value)
            static_port_validate(port, p, task->name);
    }
}

void networks_validate(const struct nm_task_group *tg, struct validation_faults *faults)
{
    struct seen_port port = { nm_map_new(), nm_map_new(), faults };

    for (uint32_t i = 0; i < tg->networks.n; i++)
        network_validate(&port, NM_AT(nm_network_resource, tg->networks, i));
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        for (uint32_t k = 0; task->resources && k < task->resources->networks.n; k++) {
            const struct nm_network_resource *network =
                NM_AT(nm_network_resource, task->resources->networks, k);
            task_ports_validate(&port, task, &network->reserved_ports);
            task_ports_validate(&port, task, &network->dynamic_ports);
        }
    }
    nm_map_free(port.labels);
    nm_map_free(port.fixed);
}

/* ---- volumes ----------------------------------------------------------------------- */
/* Returns the kind of user of which a CSI volume allows only one, or NULL if several
 * allocations of the group can make this request. */
static const char *volume_get_single_user(const struct nm_volume_request *request)
{
    if (!nm_streq(request->type, "csi") || request->per_alloc)
        return NULL;
    if (nm_streq(request->access_mode, "single-node-writer"))
        return "reader or writer";
    if (nm_streq(request->access_mode, "single-node-reader-only"))
        return "reader";
    if (nm_streq(request->access_mode, "multi-node-single-writer") && !request->read_only)
        return "writer";
    return NULL;
}

void job_add_volume_warnings(const struct nm_job *job, struct validation_faults *faults)
{
    if (!jobspec_has_failover(job) ||
        job->multiregion->regions.n > NM_FAILOVER_REGIONS_MAX)
        return;
    for (uint32_t i = 0; i < job->task_groups.n && !faults_are_full(faults); i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (failover_count_elsewhere(job, i, i + 1) <= (group->count ? 0 : 1))
            continue;
        for (uint32_t k = 0; k < group->volumes.n; k++) {
            const char *user = volume_get_single_user(group->volumes.v[k]);

            if (user)
                faults_add(faults,
                           "Volume %s of group %s allows only one %s, so the further "
                           "allocations that a failover adds cannot start. Set "
                           "per_alloc = true, or run the group in only one region",
                           nm_quoted(faults->arena, group->volumes.k[k]),
                           nm_quoted(faults->arena, group->name), user);
        }
    }
}

static void csi_volume_validate(const struct nm_volume_request *request, int64_t count,
                                struct validation_faults *faults)
{
    if (nm_empty(request->attachment_mode))
        faults_add(faults, "CSI volumes must have an attachment mode");
    if (nm_empty(request->access_mode))
        faults_add(faults, "CSI volumes must have an access mode");
    if (ONE_OF(request->access_mode, "single-node-reader-only",
               "multi-node-reader-only") &&
        !request->read_only)
        faults_add(faults, "%s volumes must be read-only", request->access_mode);
    if (count > 1 && volume_get_single_user(request))
        faults_add(faults, "volume with %s access mode allows only one %s",
                   request->access_mode, volume_get_single_user(request));
}

static void volume_validate(const struct nm_volume_request *request,
                            const struct nm_job *job, const struct nm_task_group *tg,
                            struct validation_faults *faults)
{
    if (nm_empty(request->source))
        faults_add(faults, "volume has an empty source");
    if (request->per_alloc && jobspec_everywhere(job))
        faults_add(faults, "volume cannot be per_alloc for system or sysbatch jobs");
    if (request->per_alloc && tg->update && tg->update->canary > 0)
        faults_add(faults, "volume cannot be per_alloc when canaries are in use");
    if (request->sticky && !nm_streq(request->type, "csi") &&
        jobspec_is(job, "service") && tg->update && tg->update->canary > 0)
        faults_add(faults, "a canary cannot use the sticky volume of the instance that "
                           "it replaces: set canary = 0, or remove sticky");
    if (request->per_alloc && request->sticky)
        faults_add(faults, "volume cannot be per_alloc and sticky at the same time");
    if (nm_streq(request->type, "host") && request->mount_options)
        faults_add(faults, "host volumes cannot have mount options");
    if (nm_streq(request->type, "host") &&
        !ONE_OF(request->access_mode, "", "single-node-reader-only", "single-node-writer",
                "single-node-single-writer", "single-node-multi-writer"))
        faults_add(faults, "host volumes cannot be mounted with %s access mode",
                   request->access_mode);
    if (nm_streq(request->type, "csi"))
        csi_volume_validate(request, tg->count, faults);
}

/* ---- the group --------------------------------------------------------------------- */
static void disk_retention_validate(const struct nm_job *job,
                                    const struct nm_ephemeral_disk *disk,
                                    struct validation_faults *faults)
{
    if (!disk || !disk->retain.ns)
        return;
    if (disk->retain.ns < 0)
        faults_add(faults, "ephemeral_disk: retain must not be negative");
    if (!disk->sticky)
        faults_add(faults, "ephemeral_disk: retain needs sticky = true");
    if (!jobspec_is(job, "service") && !jobspec_is(job, "system"))
        faults_add(faults, "ephemeral_disk: retain needs a service or system job; use a "
                           "volume for the data of batch jobs");
}

static void group_policies_validate(const struct nm_job *job,
                                    const struct nm_task_group *tg,
                                    struct validation_faults *faults)
{
    constraints_validate(&tg->constraints, faults);
    if (!jobspec_is(job, "system"))
        affinities_validate(&tg->affinities, faults);
    else if (tg->affinities.v)
        faults_add(faults, "System jobs may not have an affinity block");
    if (tg->restart_policy)
        restart_policy_validate(tg->restart_policy, faults);
    else
        faults_add(faults, "Task Group %s should have a restart policy", tg->name);
    if (!jobspec_is(job, "system"))
        spreads_validate(&tg->spreads, faults);
    else if (tg->spreads.v)
        faults_add(faults, "System jobs may not have a spread block");
    if (jobspec_everywhere(job)) {
        if (tg->reschedule_policy)
            faults_add(faults,
                       "System or sysbatch jobs should not have a reschedule policy");
    } else if (tg->reschedule_policy) {
        reschedule_policy_validate(tg->reschedule_policy, faults);
    } else {
        faults_add(faults, "Task Group %s should have a reschedule policy", tg->name);
    }
    if (!tg->ephemeral_disk)
        faults_add(faults, "Task Group %s should have an ephemeral disk object",
                   tg->name);
    else if (tg->ephemeral_disk->size_mb < DISK_MIN_MB)
        faults_add(faults, "minimum DiskMB value is %d; got %lld", DISK_MIN_MB,
                   (long long)tg->ephemeral_disk->size_mb);
    disk_retention_validate(job, tg->ephemeral_disk, faults);
    if (tg->update) {
        if (!jobspec_is(job, "service") && !jobspec_is(job, "system"))
            faults_add(faults, "Job type %s does not allow update block",
                       nm_quoted(faults->arena, job->type));
        update_strategy_validate(tg->update, faults);
    }
    if (tg->migrate && !jobspec_is(job, "service"))
        faults_add(faults, "Job type %s does not allow migrate block",
                   nm_quoted(faults->arena, job->type));
    else if (tg->migrate)
        migrate_strategy_validate(tg->migrate, faults);
}

static void task_names_validate(const struct nm_task_group *tg,
                                struct validation_faults *faults)
{
    struct nm_places names = { 0 };
    uint32_t leaders = 0;

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        uint32_t before = nm_places_put(&names, task->name, i);
        assert(before <= i);
        if (nm_empty(task->name))
            faults_add(faults, "Task %u missing name", i + 1);
        else if (before < i)
            faults_add(faults, "Task %u redefines '%s' from task %u", i + 1, task->name,
                       before + 1);
        leaders += task->leader;
    }
    nm_places_done(&names);
    assert(leaders <= tg->tasks.n);
    if (leaders > 1)
        faults_add(faults, "Only one task may be marked as leader");
}

static void run_duration_validate(const struct nm_job *job,
                                  const struct nm_task_group *tg,
                                  struct validation_faults *faults)
{
    if (!NM_HAS(nm_task_group, tg, max_run_duration))
        return;
    if (tg->max_run_duration.ns <= 0)
        faults_add(faults, "MaxRunDuration must be greater than zero");
    if (!jobspec_is(job, "batch") && !jobspec_is(job, "sysbatch"))
        faults_add(faults, "Job type %s does not allow max_run_duration",
                   nm_quoted(faults->arena, job->type));
}

static void group_parts_validate(const struct validation_scope *in,
                                 struct validation_faults *faults)
{
    const struct nm_task_group *tg = in->tg;
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    for (uint32_t i = 0; i < tg->volumes.n; i++) {
        inner.v = (nomad_strings){ 0 };
        volume_validate(tg->volumes.v[i], in->job, tg, &inner);
        faults_add_list_with_prefix(
            faults, &inner,
            "Task group volume validation for %s failed: ", tg->volumes.k[i]);
    }
    inner.v = (nomad_strings){ 0 };
    networks_validate(tg, &inner);
    faults_add_list_with_prefix(faults, &inner, "Task group network validation failed: ");
    inner.v = (nomad_strings){ 0 };
    group_services_validate(in, &inner);
    faults_add_list_with_prefix(faults, &inner, "Task group service validation failed: ");
    inner.v = (nomad_strings){ 0 };
    group_scripts_validate(tg, &inner);
    faults_add_list_with_prefix(faults, &inner,
                                "Task group service check validation failed: ");
    inner.v = (nomad_strings){ 0 };
    if (tg->scaling)
        scaling_validate(tg->scaling, tg, &inner);
    faults_add_list_with_prefix(faults, &inner,
                                "Task group scaling policy validation failed: ");
}

void ports_add_labels(struct nm_places *labels, const nm_list *networks)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, *networks, i);
        for (uint32_t k = 0; k < network->dynamic_ports.n; k++)
            nm_places_put(labels, NM_AT(nm_port, network->dynamic_ports, k)->label, k);
        for (uint32_t k = 0; k < network->reserved_ports.n; k++)
            nm_places_put(labels, NM_AT(nm_port, network->reserved_ports, k)->label, k);
    }
}

static void scope_init(struct validation_scope *in)
{
    for (uint32_t i = 0; i < in->tg->tasks.n; i++)
        nm_places_put(&in->tasks, NM_AT(nm_task, in->tg->tasks, i)->name, i);
    for (uint32_t i = 0; i < in->tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, in->tg->services, i);
        if (service->connect && service->connect->sidecar_service)
            nm_places_put(&in->proxied, service->name, i);
    }
    ports_add_labels(&in->ports, &in->tg->networks);
    assert(in->tasks.n <= in->tg->tasks.n && in->proxied.n <= in->tg->services.n);
}

void group_validate(const struct nm_job *job, const struct nm_task_group *tg,
                    struct validation_faults *faults)
{
    struct validation_scope in = { .job = job, .tg = tg };

    if (nm_empty(tg->name))
        faults_add(faults, "Missing task group name");
    if (tg->count < 0)
        faults_add(faults, "Task group count can't be negative");
    if (!tg->tasks.n)
        faults_add(faults, "Missing tasks for task group");
    run_duration_validate(job, tg, faults);
    if (tg->disconnect)
        disconnect_strategy_validate(tg->disconnect, job, faults);
    group_policies_validate(job, tg, faults);
    task_names_validate(tg, faults);
    scope_init(&in);
    group_parts_validate(&in, faults);
    for (uint32_t i = 0; i < tg->tasks.n && !faults_are_full(faults); i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        task_validate(&in, task, &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Task %s validation failed: ", task->name);
    }
    nm_places_done(&in.tasks);
    nm_places_done(&in.ports);
    nm_places_done(&in.proxied);
}

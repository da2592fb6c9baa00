/* SPDX-License-Identifier: Apache-2.0 */
/* Validates a task group: its policies, networks and volumes, and whether its tasks fit
 * together. */
#include "rules/validate/validate.h"

enum { PORT_MAX = 65535, DISK_MIN_MB = 10 };

/* ---- networks ---------------------------------------------------------------------- */
/* The ports that were checked so far: labels, and the owners of static ports by host
 * network and number. */
struct seen {
    struct nm_map *labels, *fixed;
    struct faults *f;
};

static const char *static_port_key(struct faults *f, const struct nm_port *p)
{
    return nm_arena_printf(f->a, "%s %lld",
                           nm_empty(p->host_network) ? "default" : p->host_network,
                           (long long)p->value);
}

static void static_port_validate(struct seen *s, const struct nm_port *p,
                                 const char *owner)
{
    const char *key = static_port_key(s->f, p);
    const char *other = nm_map_get(s->fixed, key);

    assert(p->value); /* with 0 the node chooses the port */
    if (other) {
        if (!p->ignore_collision) /* only the later port's ignore_collision counts */
            faults_add(s->f, "Static port %lld already reserved by %s",
                       (long long)p->value, other);
        return;
    }
    if (p->value > PORT_MAX) {
        faults_add(s->f, "Port %s (%lld) cannot be greater than %d", p->label,
                   (long long)p->value, PORT_MAX);
        return;
    }
    nm_map_put(s->fixed, key, nm_arena_printf(s->f->a, "%s:%s", owner, p->label));
}

static void port_validate(struct seen *s, const struct nm_network_resource *n,
                          const struct nm_port *p)
{
    struct faults *f = s->f;

    if (nm_map_get(s->labels, p->label))
        faults_add(f, "Port label %s already in use by taskgroup network", p->label);
    nm_map_put(s->labels, p->label, s);
    if (p->value)
        static_port_validate(s, p, "taskgroup network");
    if (p->to < -1)
        faults_add(f, "Port %s cannot be mapped to negative value %lld",
                   nm_quoted(f->a, p->label), (long long)p->to);
    else if (p->to > PORT_MAX)
        faults_add(f, "Port %s cannot be mapped to a port (%lld) greater than %d",
                   nm_quoted(f->a, p->label), (long long)p->to, PORT_MAX);
    if (p->ignore_collision && !nm_empty(n->mode) && !nm_streq(n->mode, "host"))
        faults_add(f, "Port %s collision may not be ignored on non-host network mode %s",
                   nm_quoted(f->a, p->label), nm_quoted(f->a, n->mode));
}

static void hostname_validate(const char *name, struct faults *f)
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
        faults_add(f, "Hostname is not a valid DNS name");
}

static void network_validate(struct seen *s, const struct nm_network_resource *n)
{
    for (uint32_t i = 0; i < n->reserved_ports.n; i++)
        port_validate(s, n, NM_AT(nm_port, n->reserved_ports, i));
    for (uint32_t i = 0; i < n->dynamic_ports.n; i++)
        port_validate(s, n, NM_AT(nm_port, n->dynamic_ports, i));
    hostname_validate(n->hostname, s->f);
    for (uint32_t i = 0; n->cni && i < n->cni->args.n; i++) {
        if (strchr(n->cni->args.k[i], ';'))
            faults_add(s->f, "invalid ';' character in CNI arg key %s",
                       nm_quoted(s->f->a, n->cni->args.k[i]));
        if (strchr(n->cni->args.v[i], ';'))
            faults_add(s->f, "invalid ';' character in CNI arg value %s",
                       nm_quoted(s->f->a, n->cni->args.v[i]));
    }
}

static void task_ports_validate(struct seen *s, const struct nm_task *t,
                                const nm_list *ports)
{
    for (uint32_t i = 0; i < ports->n; i++) {
        const struct nm_port *p = NM_AT(nm_port, *ports, i);
        if (nm_map_get(s->labels, p->label))
            faults_add(s->f, "Port label %s already in use by taskgroup network",
                       p->label);
        if (p->value)
            static_port_validate(s, p, t->name);
    }
}

void networks_validate(const struct nm_task_group *tg, struct faults *f)
{
    struct seen s = { nm_map_new(), nm_map_new(), f };

    for (uint32_t i = 0; i < tg->networks.n; i++)
        network_validate(&s, NM_AT(nm_network_resource, tg->networks, i));
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        for (uint32_t k = 0; t->resources && k < t->resources->networks.n; k++) {
            const struct nm_network_resource *n =
                NM_AT(nm_network_resource, t->resources->networks, k);
            task_ports_validate(&s, t, &n->reserved_ports);
            task_ports_validate(&s, t, &n->dynamic_ports);
        }
    }
    nm_map_free(s.labels);
    nm_map_free(s.fixed);
}

/* ---- volumes ----------------------------------------------------------------------- */
/* Reports an error if the volume's access mode does not let several allocations of the
 * group use the volume. */
static void volume_sharing_validate(const struct nm_volume_request *v, struct faults *f)
{
    const char *only =
        nm_streq(v->access_mode, "single-node-writer")        ? "reader or writer"
        : nm_streq(v->access_mode, "single-node-reader-only") ? "reader"
        : nm_streq(v->access_mode, "multi-node-single-writer") && !v->read_only ? "writer"
                                                                                : NULL;

    if (only)
        faults_add(f, "volume with %s access mode allows only one %s", v->access_mode,
                   only);
}

static void csi_volume_validate(const struct nm_volume_request *v, int64_t count,
                                struct faults *f)
{
    if (nm_empty(v->attachment_mode))
        faults_add(f, "CSI volumes must have an attachment mode");
    if (nm_empty(v->access_mode))
        faults_add(f, "CSI volumes must have an access mode");
    if (ONE_OF(v->access_mode, "single-node-reader-only", "multi-node-reader-only") &&
        !v->read_only)
        faults_add(f, "%s volumes must be read-only", v->access_mode);
    if (count > 1 && !v->per_alloc)
        volume_sharing_validate(v, f);
}

static void volume_validate(const struct nm_volume_request *v, const struct nm_job *j,
                            const struct nm_task_group *tg, struct faults *f)
{
    if (nm_empty(v->source))
        faults_add(f, "volume has an empty source");
    if (v->per_alloc && nm_job_everywhere(j))
        faults_add(f, "volume cannot be per_alloc for system or sysbatch jobs");
    if (v->per_alloc && tg->update && tg->update->canary > 0)
        faults_add(f, "volume cannot be per_alloc when canaries are in use");
    if (v->per_alloc && v->sticky)
        faults_add(f, "volume cannot be per_alloc and sticky at the same time");
    if (nm_streq(v->type, "host") && v->mount_options)
        faults_add(f, "host volumes cannot have mount options");
    if (nm_streq(v->type, "host") &&
        !ONE_OF(v->access_mode, "", "single-node-reader-only", "single-node-writer",
                "single-node-single-writer", "single-node-multi-writer"))
        faults_add(f, "host volumes cannot be mounted with %s access mode",
                   v->access_mode);
    if (nm_streq(v->type, "csi"))
        csi_volume_validate(v, tg->count, f);
}

/* ---- the group --------------------------------------------------------------------- */
static void disk_retention_validate(const struct nm_job *j,
                                    const struct nm_ephemeral_disk *d, struct faults *f)
{
    if (!d || !d->retain.ns)
        return;
    if (d->retain.ns < 0)
        faults_add(f, "ephemeral_disk: retain must not be negative");
    if (!d->sticky)
        faults_add(f, "ephemeral_disk: retain needs sticky = true");
    if (!nm_job_is(j, "service") && !nm_job_is(j, "system"))
        faults_add(f, "ephemeral_disk: retain needs a service or system job; use a "
                      "volume for the data of batch jobs");
}

static void group_policies_validate(const struct nm_job *j,
                                    const struct nm_task_group *tg, struct faults *f)
{
    constraints_validate(&tg->constraints, f);
    if (!nm_job_is(j, "system"))
        affinities_validate(&tg->affinities, f);
    else if (tg->affinities.v)
        faults_add(f, "System jobs may not have an affinity block");
    if (tg->restart_policy)
        restart_policy_validate(tg->restart_policy, f);
    else
        faults_add(f, "Task Group %s should have a restart policy", tg->name);
    if (!nm_job_is(j, "system"))
        spreads_validate(&tg->spreads, f);
    else if (tg->spreads.v)
        faults_add(f, "System jobs may not have a spread block");
    if (nm_job_everywhere(j)) {
        if (tg->reschedule_policy)
            faults_add(f, "System or sysbatch jobs should not have a reschedule policy");
    } else if (tg->reschedule_policy) {
        reschedule_policy_validate(tg->reschedule_policy, f);
    } else {
        faults_add(f, "Task Group %s should have a reschedule policy", tg->name);
    }
    if (!tg->ephemeral_disk)
        faults_add(f, "Task Group %s should have an ephemeral disk object", tg->name);
    else if (tg->ephemeral_disk->size_mb < DISK_MIN_MB)
        faults_add(f, "minimum DiskMB value is %d; got %lld", DISK_MIN_MB,
                   (long long)tg->ephemeral_disk->size_mb);
    disk_retention_validate(j, tg->ephemeral_disk, f);
    if (tg->update) {
        if (!nm_job_is(j, "service") && !nm_job_is(j, "system"))
            faults_add(f, "Job type %s does not allow update block",
                       nm_quoted(f->a, j->type));
        update_strategy_validate(tg->update, f);
    }
    if (tg->migrate && !nm_job_is(j, "service"))
        faults_add(f, "Job type %s does not allow migrate block",
                   nm_quoted(f->a, j->type));
    else if (tg->migrate)
        migrate_strategy_validate(tg->migrate, f);
}

static void task_names_validate(const struct nm_task_group *tg, struct faults *f)
{
    struct nm_places names = { 0 };
    uint32_t leaders = 0;

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        uint32_t before = nm_places_put(&names, t->name, i);
        assert(before <= i);
        if (nm_empty(t->name))
            faults_add(f, "Task %u missing name", i + 1);
        else if (before < i)
            faults_add(f, "Task %u redefines '%s' from task %u", i + 1, t->name,
                       before + 1);
        leaders += t->leader;
    }
    nm_places_done(&names);
    assert(leaders <= tg->tasks.n);
    if (leaders > 1)
        faults_add(f, "Only one task may be marked as leader");
}

static void run_duration_validate(const struct nm_job *j, const struct nm_task_group *tg,
                                  struct faults *f)
{
    if (!NM_HAS(nm_task_group, tg, max_run_duration))
        return;
    if (tg->max_run_duration.ns <= 0)
        faults_add(f, "MaxRunDuration must be greater than zero");
    if (!nm_job_is(j, "batch") && !nm_job_is(j, "sysbatch"))
        faults_add(f, "Job type %s does not allow max_run_duration",
                   nm_quoted(f->a, j->type));
}

static void group_parts_validate(const struct scope *in, struct faults *f)
{
    const struct nm_task_group *tg = in->tg;
    struct faults inner = { .a = f->a, .admission = f->admission };

    for (uint32_t i = 0; i < tg->volumes.n; i++) {
        inner.v = (nomad_strings){ 0 };
        volume_validate(tg->volumes.v[i], in->j, tg, &inner);
        faults_add_list_with_prefix(
            f, &inner, "Task group volume validation for %s failed: ", tg->volumes.k[i]);
    }
    inner.v = (nomad_strings){ 0 };
    networks_validate(tg, &inner);
    faults_add_list_with_prefix(f, &inner, "Task group network validation failed: ");
    inner.v = (nomad_strings){ 0 };
    group_services_validate(in, &inner);
    faults_add_list_with_prefix(f, &inner, "Task group service validation failed: ");
    inner.v = (nomad_strings){ 0 };
    group_scripts_validate(tg, &inner);
    faults_add_list_with_prefix(f, &inner,
                                "Task group service check validation failed: ");
    inner.v = (nomad_strings){ 0 };
    if (tg->scaling)
        scaling_validate(tg->scaling, tg, &inner);
    faults_add_list_with_prefix(f, &inner,
                                "Task group scaling policy validation failed: ");
}

void ports_add_labels(struct nm_places *labels, const nm_list *networks)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *n = NM_AT(nm_network_resource, *networks, i);
        for (uint32_t k = 0; k < n->dynamic_ports.n; k++)
            nm_places_put(labels, NM_AT(nm_port, n->dynamic_ports, k)->label, k);
        for (uint32_t k = 0; k < n->reserved_ports.n; k++)
            nm_places_put(labels, NM_AT(nm_port, n->reserved_ports, k)->label, k);
    }
}

static void scope_init(struct scope *in)
{
    for (uint32_t i = 0; i < in->tg->tasks.n; i++)
        nm_places_put(&in->tasks, NM_AT(nm_task, in->tg->tasks, i)->name, i);
    for (uint32_t i = 0; i < in->tg->services.n; i++) {
        const struct nm_service *s = NM_AT(nm_service, in->tg->services, i);
        if (s->connect && s->connect->sidecar_service)
            nm_places_put(&in->proxied, s->name, i);
    }
    ports_add_labels(&in->ports, &in->tg->networks);
    assert(in->tasks.n <= in->tg->tasks.n && in->proxied.n <= in->tg->services.n);
}

void group_validate(const struct nm_job *j, const struct nm_task_group *tg,
                    struct faults *f)
{
    struct scope in = { .j = j, .tg = tg };

    if (nm_empty(tg->name))
        faults_add(f, "Missing task group name");
    if (tg->count < 0)
        faults_add(f, "Task group count can't be negative");
    if (!tg->tasks.n)
        faults_add(f, "Missing tasks for task group");
    run_duration_validate(j, tg, f);
    if (tg->disconnect)
        disconnect_strategy_validate(tg->disconnect, j, f);
    group_policies_validate(j, tg, f);
    task_names_validate(tg, f);
    scope_init(&in);
    group_parts_validate(&in, f);
    for (uint32_t i = 0; i < tg->tasks.n && !faults_are_full(f); i++) {
        const struct nm_task *t = NM_AT(nm_task, tg->tasks, i);
        struct faults inner = { .a = f->a, .admission = f->admission };
        task_validate(&in, t, &inner);
        faults_add_list_with_prefix(f, &inner, "Task %s validation failed: ", t->name);
    }
    nm_places_done(&in.tasks);
    nm_places_done(&in.ports);
    nm_places_done(&in.proxied);
}

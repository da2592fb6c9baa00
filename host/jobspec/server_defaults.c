/* SPDX-License-Identifier: Apache-2.0 */
/* Completes a job on the server: removes the fields that only the client library uses,
 * replaces empty lists by nil, and sets everything that the scheduler or a client agent
 * relies on. Running it twice changes nothing. */
#include "jobspec/internal.h"

/* ---- helpers ----------------------------------------------------------------------- */
#define DROP_EMPTY(map)                                                                  \
    do {                                                                                 \
        if (!(map).n)                                                                    \
            memset(&(map), 0, sizeof(map));                                              \
    } while (0)

/* Returns a copy in which integers are floating-point numbers, as in all free-form
 * settings that came through the HTTP API. */
static struct nm_value *value_convert_ints(const struct nm_value *value,
                                           struct nm_arena *arena, int depth)
{
    struct nm_value *out;

    if (!value || depth > NM_DEPTH_MAX)
        return NULL;
    if (value->type == NM_INT)
        return nm_value_float(arena, (double)value->i);
    if (value->type != NM_LIST && value->type != NM_MAP)
        return nm_value_copy(arena, value);
    out = value->type == NM_LIST ? nm_value_list(arena) : nm_value_map(arena);
    for (size_t i = 0; i < value->n; i++)
        if (value->type == NM_LIST)
            nm_value_add(arena, out, value_convert_ints(value->v[i], arena, depth + 1));
        else
            nm_value_put(arena, out, value->k[i],
                         value_convert_ints(value->v[i], arena, depth + 1));
    return out;
}

static bool value_has_int(const struct nm_value *value, int depth)
{
    bool found = value && value->type == NM_INT;

    if (!value || depth > NM_DEPTH_MAX ||
        (value->type != NM_LIST && value->type != NM_MAP))
        return found;
    for (size_t i = 0; i < value->n && !found; i++)
        found = value_has_int(value->v[i], depth + 1);
    return found;
}

static void settings_canonicalize(struct nm_value **v, struct nm_arena *arena)
{
    /* Only the decoder of JSON refuses other types than a map. */
    if (*v && ((*v)->type != NM_MAP || !(*v)->n))
        *v = NULL;
    if (value_has_int(*v, 0))
        *v = value_convert_ints(*v, arena, 0);
}

struct service_owner {
    const char *job, *group, *task, *base;
};

static const char *owner_name(const void *arg, const char *name)
{
    const struct service_owner *owner = arg;

    return !strcmp(name, "JOB")         ? owner->job
           : !strcmp(name, "TASKGROUP") ? owner->group
           : !strcmp(name, "TASK")      ? owner->task
           : !strcmp(name, "BASE")      ? owner->base
                                        : NULL;
}

/* Replaces ${JOB}, ${TASKGROUP}, ${TASK} and ${BASE} in the name of a service. */
static const char *service_name_expand(struct nm_arena *arena, const char *text,
                                       const struct nm_job *job,
                                       const struct nm_task_group *tg, const char *task)
{
    const struct service_owner owner = { job->name, tg->name, task,
                                         nm_arena_printf(arena, "%s-%s-%s", job->name,
                                                         tg->name, task) };
    struct nm_buf buffer = { 0 };
    const char *out;

    if (!strstr(text, "${"))
        return text;
    nm_buf_expand(&buffer, text, owner_name, &owner);
    out = nm_arena_str(arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return out;
}

/* ---- networks, resources ----------------------------------------------------------- */
static void networks_canonicalize(nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct nm_network_resource *network = NM_AT(nm_network_resource, *l, i);
        nm_list *ports[] = { &network->dynamic_ports, &network->reserved_ports };
        network->device = "";
        for (size_t k = 0; k < NM_COUNT(ports); k++) {
            DROP_EMPTY(*ports[k]);
            for (uint32_t p = 0; p < ports[k]->n; p++)
                NM_TEXT(nm_port, NM_AT(nm_port, *ports[k], p), host_network, "default");
        }
    }
}

static void resources_canonicalize(struct nm_resources *resources)
{
    if (!resources)
        return;
    resources->disk_mb = 0; /* the ephemeral disk of the group is used instead */
    networks_canonicalize(&resources->networks);
    DROP_EMPTY(resources->networks);
    DROP_EMPTY(resources->devices);
    for (uint32_t i = 0; i < resources->devices.n; i++) {
        DROP_EMPTY(NM_AT(nm_requested_device, resources->devices, i)->constraints);
        DROP_EMPTY(NM_AT(nm_requested_device, resources->devices, i)->affinities);
    }
    if (resources->numa)
        NM_TEXT(nm_numa, resources->numa, affinity, "none");
}

/* ---- services ---------------------------------------------------------------------- */
static void check_canonicalize(struct nm_service_check *check,
                               const struct nm_service *service,
                               const struct nm_task *task, struct nm_arena *arena)
{
    DROP_EMPTY(check->args);
    DROP_EMPTY(check->header);
    check->type = jobspec_lower(arena, check->type);
    if (nm_empty(check->name))
        check->name = nm_arena_printf(arena, "service: \"%s\" check", service->name);
    NM_TEXT(nm_service_check, check, on_update,
            nm_empty(service->on_update) ? "require_healthy" : service->on_update);
    /* a check of a task's service cannot name another task */
    if (task || nm_empty(check->task_name))
        check->task_name = service->task_name;
    check->advertise = "";
    assert(!nm_empty(check->name) && !nm_empty(check->on_update));
}

static void connect_canonicalize(struct nm_consul_connect *connect,
                                 struct nm_arena *arena)
{
    struct nm_consul_proxy *proxy;

    if (!connect)
        return;
    if (connect->sidecar_task) {
        resources_canonicalize(connect->sidecar_task->resources);
        settings_canonicalize(&connect->sidecar_task->config, arena);
        DROP_EMPTY(connect->sidecar_task->env);
        DROP_EMPTY(connect->sidecar_task->meta);
    }
    if (connect->gateway && connect->gateway->proxy)
        settings_canonicalize(&connect->gateway->proxy->config, arena);
    proxy = connect->sidecar_service ? connect->sidecar_service->proxy : NULL;
    for (uint32_t i = 0; proxy && i < proxy->upstreams.n; i++) {
        struct nm_consul_upstream *upstream =
            NM_AT(nm_consul_upstream, proxy->upstreams, i);
        settings_canonicalize(&upstream->config, arena);
        if (!upstream->mesh_gateway)
            upstream->mesh_gateway = NM_NEW(arena, nm_consul_mesh_gateway);
    }
    if (proxy)
        settings_canonicalize(&proxy->config, arena);
}

static void service_canonicalize(struct nm_service *service, const struct nm_job *job,
                                 const struct nm_task_group *tg,
                                 const struct nm_task *task, struct nm_arena *arena)
{
    DROP_EMPTY(service->tags);
    DROP_EMPTY(service->canary_tags);
    DROP_EMPTY(service->checks);
    DROP_EMPTY(service->meta);
    DROP_EMPTY(service->canary_meta);
    DROP_EMPTY(service->tagged_addresses);
    service->check_restart = NULL;
    if (nm_empty(service->name))
        service->name = "${BASE}";
    service->name =
        service_name_expand(arena, service->name, job, tg, task ? task->name : "group");
    NM_TEXT(nm_service, service, provider, "consul");
    NM_TEXT(nm_service, service, cluster, "default");
    NM_TEXT(nm_service, service, address_mode, "auto");
    NM_TEXT(nm_service, service, on_update, "require_healthy");
    service->namespace = job->namespace;
    if (task)
        NM_TEXT(nm_service, service, task_name, task->name);
    if (service->identity)
        service->identity->change_signal =
            jobspec_upper(arena, service->identity->change_signal);
    connect_canonicalize(service->connect, arena);
    for (uint32_t i = 0; i < service->checks.n; i++)
        check_canonicalize(NM_AT(nm_service_check, service->checks, i), service, task,
                           arena);
}

/* ---- tasks ------------------------------------------------------------------------- */
/* Moves the first identity without a name, or named "default", to task->identity. A
 * second such identity stays in task->identities, and the validation reports it. */
static void task_choose_identity(struct nm_task *task, struct nm_arena *arena)
{
    bool found = false;
    uint32_t kept = 0;

    for (uint32_t i = 0; i < task->identities.n; i++) {
        struct nm_workload_identity *identity =
            NM_AT(nm_workload_identity, task->identities, i);

        identity->change_signal = jobspec_upper(arena, identity->change_signal);
        NM_TEXT(nm_workload_identity, identity, name, "default");
        if (!found && nm_streq(identity->name, "default")) {
            task->identity = identity;
            found = true;
        } else {
            task->identities.v[kept++] = identity;
        }
    }
    assert(kept + found == task->identities.n);
    task->identities.n = kept; /* the list becomes empty, but not nil */
}

static void task_set_identity(struct nm_task *task, struct nm_arena *arena)
{
    task_choose_identity(task, arena);
    if (!task->identity)
        task->identity = NM_NEW(arena, nm_workload_identity);
    task->identity->change_signal = jobspec_upper(arena, task->identity->change_signal);
    NM_TEXT(nm_workload_identity, task->identity, name, "default");
    if (!nm_streq(task->identity->name, "default"))
        return;
    task->identity->audience = (nomad_strings){ 0 };
    nm_strings_push(arena, &task->identity->audience, "nomadproject.io");
}

static void scaling_set_target(struct nm_scaling_policy *policy, const struct nm_job *job,
                               const struct nm_task_group *tg, const struct nm_task *task,
                               struct nm_arena *arena)
{
    NM_TEXT(nm_scaling_policy, policy, type, task ? "" : "horizontal");
    NM_DFLT(nm_scaling_policy, policy, enabled, true);
    NM_DFLT(nm_scaling_policy, policy, max, -1);
    /* an empty policy is kept: it means "can be scaled" */
    if (value_has_int(policy->policy, 0))
        policy->policy = value_convert_ints(policy->policy, arena, 0);
    policy->target = (nomad_map){ 0 };
    nm_map_set(arena, &policy->target, "Namespace", job->namespace);
    nm_map_set(arena, &policy->target, "Job", job->id);
    nm_map_set(arena, &policy->target, "Group", tg->name);
    if (task)
        nm_map_set(arena, &policy->target, "Task", task->name);
}

static void task_set_logs(struct nm_task *task, struct nm_arena *arena)
{
    struct nm_log_config *config = task->log_config;

    if (!config) {
        config = task->log_config = NM_NEW(arena, nm_log_config);
        NM_FILL(nm_log_config, config, NM_WHEN_ANY);
    }
    config->enabled = false;
    NM_UNSET(nm_log_config, config, enabled);
}

static void task_drop_empty_lists(struct nm_task *task, struct nm_arena *arena)
{
    DROP_EMPTY(task->services);
    DROP_EMPTY(task->secrets);
    DROP_EMPTY(task->templates);
    DROP_EMPTY(task->constraints);
    DROP_EMPTY(task->affinities);
    DROP_EMPTY(task->artifacts);
    DROP_EMPTY(task->volume_mounts);
    DROP_EMPTY(task->scaling_policies);
    DROP_EMPTY(task->identities);
    DROP_EMPTY(task->actions);
    DROP_EMPTY(task->env);
    DROP_EMPTY(task->meta);
    settings_canonicalize(&task->config, arena);
}

static void task_canonicalize(struct nm_task *task, const struct nm_job *job,
                              const struct nm_task_group *tg, struct nm_arena *arena)
{
    task_drop_empty_lists(task, arena);
    for (uint32_t i = 0; i < task->services.n; i++)
        service_canonicalize(NM_AT(nm_service, task->services, i), job, tg, task, arena);
    if (!task->resources) {
        task->resources = NM_NEW(arena, nm_resources);
        task->resources->cpu = 100;
        task->resources->memory_mb = JOBSPEC_DEFAULT_MEMORY_MB;
    }
    resources_canonicalize(task->resources);
    assert(tg->restart_policy); /* group_set_policies() runs before */
    if (!task->restart_policy)
        task->restart_policy = tg->restart_policy;
    if (!task->kill_timeout.ns)
        task->kill_timeout.ns = 5 * NM_SECOND;
    task_set_logs(task, arena);
    if (task->vault) {
        DROP_EMPTY(task->vault->policies);
        NM_TEXT(nm_vault, task->vault, cluster, "default");
        NM_TEXT(nm_vault, task->vault, change_mode, "restart");
        task->vault->change_signal = jobspec_upper(arena, task->vault->change_signal);
        task->vault->policies = (nomad_strings){ 0 };
    }
    if (task->consul)
        NM_TEXT(nm_consul, task->consul, cluster, "default");
    if (task->schedule && !task->schedule->cron)
        task->schedule = NULL;
    for (uint32_t i = 0; i < task->templates.n; i++) {
        struct nm_template *tm = NM_AT(nm_template, task->templates, i);
        tm->change_signal = jobspec_upper(arena, tm->change_signal);
    }
    for (uint32_t i = 0; i < task->scaling_policies.n; i++)
        scaling_set_target(NM_AT(nm_scaling_policy, task->scaling_policies, i), job, tg,
                           task, arena);
    for (uint32_t i = 0; i < task->secrets.n; i++)
        settings_canonicalize(&NM_AT(nm_secret, task->secrets, i)->config, arena);
    task_set_identity(task, arena);
    assert(task->resources && task->log_config &&
           task->identity); /* clients rely on these */
}

/* ---- groups ------------------------------------------------------------------------ */
static void group_set_policies(struct nm_task_group *tg, const struct nm_job *job,
                               struct nm_arena *arena)
{
    enum jobspec_when when = jobspec_get_when(job->type);

    if (!tg->restart_policy) {
        tg->restart_policy = NM_NEW(arena, nm_restart_policy);
        NM_FILL(nm_restart_policy, tg->restart_policy, when);
    }
    if (!tg->reschedule_policy && !jobspec_everywhere(job)) {
        tg->reschedule_policy = NM_NEW(arena, nm_reschedule_policy);
        NM_FILL(nm_reschedule_policy, tg->reschedule_policy, when);
    }
    if (!tg->migrate && jobspec_is(job, "service")) {
        tg->migrate = NM_NEW(arena, nm_migrate_strategy);
        NM_FILL(nm_migrate_strategy, tg->migrate, when);
    }
    if (!tg->ephemeral_disk) {
        tg->ephemeral_disk = NM_NEW(arena, nm_ephemeral_disk);
        NM_FILL(nm_ephemeral_disk, tg->ephemeral_disk, when);
    }
    if (tg->disconnect) {
        NM_FILL(nm_disconnect_strategy, tg->disconnect, NM_WHEN_ANY);
        NM_TEXT(nm_disconnect_strategy, tg->disconnect, reconcile, "best_score");
    }
    tg->stop_after_client_disconnect.ns = tg->max_client_disconnect.ns = 0;
    NM_UNSET(nm_task_group, tg, stop_after_client_disconnect);
    NM_UNSET(nm_task_group, tg, max_client_disconnect);
    tg->prevent_reschedule_on_lost = false;
    assert(tg->restart_policy && tg->ephemeral_disk);
}

/* Removes volumes of an unknown type, like Nomad. */
static void volumes_drop_unknown(nm_dict *d, struct nm_arena *arena)
{
    nm_dict known = { 0 };

    for (uint32_t i = 0; i < d->n; i++) {
        struct nm_volume_request *request = d->v[i];
        if (!nm_streq(request->type, "host") && !nm_streq(request->type, "csi"))
            continue;
        NM_TEXT(nm_volume_request, request, name, d->k[i]);
        *(void **)nm_map_append(arena, &known, NM_K_DICT, d->k[i]) = request;
    }
    *d = known;
}

static void group_canonicalize(struct nm_task_group *tg, const struct nm_job *job,
                               struct nm_arena *arena)
{
    DROP_EMPTY(tg->meta);
    DROP_EMPTY(tg->constraints);
    DROP_EMPTY(tg->affinities);
    DROP_EMPTY(tg->spreads);
    DROP_EMPTY(tg->networks);
    DROP_EMPTY(tg->services);
    DROP_EMPTY(tg->tasks);
    volumes_drop_unknown(&tg->volumes, arena);
    group_set_policies(tg, job, arena);
    if (tg->consul)
        NM_TEXT(nm_consul, tg->consul, cluster, "default");
    if (tg->scaling)
        scaling_set_target(tg->scaling, job, tg, NULL, arena);
    networks_canonicalize(&tg->networks);
    for (uint32_t i = 0; i < tg->services.n; i++)
        service_canonicalize(NM_AT(nm_service, tg->services, i), job, tg, NULL, arena);
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        task_canonicalize(NM_AT(nm_task, tg->tasks, i), job, tg, arena);
}

/* ---- jobs -------------------------------------------------------------------------- */
static void job_drop_empty_lists(struct nm_job *job)
{
    DROP_EMPTY(job->meta);
    DROP_EMPTY(job->constraints);
    DROP_EMPTY(job->affinities);
    DROP_EMPTY(job->spreads);
    DROP_EMPTY(job->task_groups);
    DROP_EMPTY(job->datacenters);
}

/* Reduces the update block of the job to max_parallel and stagger; the rest is stored per
 * group. */
static void job_reduce_update(struct nm_job *job, struct nm_arena *arena)
{
    struct nm_update_strategy *strategy = NM_NEW(arena, nm_update_strategy);

    if (job->update && job->update->max_parallel > 0) {
        strategy->stagger = job->update->stagger;
        strategy->max_parallel = job->update->max_parallel;
    }
    job->update = strategy;
}

void jobspec_task_canonicalize(struct nm_task *task, const struct nm_job *job,
                               const struct nm_task_group *tg, struct nm_arena *arena)
{
    task_canonicalize(task, job, tg, arena);
}

void jobspec_canonicalize(struct nm_job *job, struct nm_arena *arena)
{
    NM_TEXT(nm_job, job, namespace, "default");
    NM_TEXT(nm_job, job, node_pool, "default");
    if (!job->priority)
        job->priority = 50;
    job_drop_empty_lists(job);
    if (!job->datacenters.n)
        nm_strings_push(arena, &job->datacenters, "*");
    job_reduce_update(job, arena);
    job->reschedule = NULL;
    job->migrate = NULL;
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        group_canonicalize(NM_AT(nm_task_group, job->task_groups, i), job, arena);
    if (job->parameterized_job)
        NM_TEXT(nm_parameterized_job_config, job->parameterized_job, payload, "optional");
    if (job->multiregion)
        DROP_EMPTY(job->multiregion->regions);
    if (job->periodic)
        NM_TEXT(nm_periodic_config, job->periodic, time_zone, "UTC");
    assert(!nm_empty(job->namespace) && !nm_empty(job->node_pool) && job->datacenters.n &&
           job->priority); /* the scheduler relies on these */
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Admits submitted jobs: adds defaults and validates each job before it is written to the
 * log, with the steps in Nomad's order.
 *
 *   reset the members that the servers own -> set defaults, create missing ports
 *   -> add implied constraints, identities and the node pool
 *   -> check namespace and drivers -> node pool -> validation -> memory_max
 *   -> the checks of the final job (access/admit.h)
 *
 * The first step that fails ends the admission. Validation reports all of its errors. */
#include <stdckdint.h>

#include "acl/acl.h"
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/access/author.h"
#include "endpoints/access/policy.h"
#include "endpoints/job/job.h"
#include "hcl/hcl.h"
#include "jobspec/jobspec.h"
#include "sched/sched.h"

/* ---- texts ------------------------------------------------------------------------- */

char *job_format_warnings(struct nm_arena *arena, const nomad_strings *strings)
{
    struct nm_buf buffer = { 0 };
    char *text;

    if (strings->n == 0)
        return nm_arena_str(arena, "");
    nm_buf_printf(&buffer, "%u warning%s:\n", strings->n, strings->n == 1 ? "" : "s");
    for (uint32_t i = 0; i < strings->n; i++)
        nm_buf_printf(&buffer, "\n* %s", strings->v[i]);
    text = nm_arena_str(arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

/* ---- namespace and pool ------------------------------------------------------------ */

static void job_check_namespace_and_pool(struct endpoint_call *call,
                                         const struct nm_job *job, nomad_strings *errors)
{
    const struct nm_namespace *ns = store_namespace(endpoint_store(call), job->namespace);

    if (!ns) {
        nm_strings_push(call->arena, errors,
                        nm_arena_printf(call->arena,
                                        "job %s is in nonexistent namespace %s",
                                        nm_quoted(call->arena, job->id),
                                        nm_quoted(call->arena, job->namespace)));
    } else {
        job_check_governance(call->arena, ns, job,
                             &endpoint_methods(call->server)->network_drivers, errors);
    }
    if (!store_node_pool(endpoint_store(call), job->node_pool))
        nm_strings_push(call->arena, errors,
                        nm_arena_printf(call->arena,
                                        "job %s is in nonexistent node pool %s",
                                        nm_quoted(call->arena, job->id),
                                        nm_quoted(call->arena, job->node_pool)));
}

static const char *namespace_get_default_pool(struct endpoint_call *call,
                                              const char *namespace)
{
    const struct nm_namespace *ns = store_namespace(endpoint_store(call), namespace);

    if (ns && ns->node_pool_configuration &&
        !nm_empty(ns->node_pool_configuration->default_))
        return nm_arena_str(call->arena, ns->node_pool_configuration->default_);
    return "default";
}

/* ---- memory_max -------------------------------------------------------------------- */

/* Adds a warning for each task with a memory_max if oversubscription is disabled, because
 * the limit has no effect then. */
static void job_warn_memory_max(struct endpoint_call *call, struct nm_job *job,
                                nomad_strings *warnings)
{
    const struct store *store = endpoint_store(call);

    if (sched_pool_rules(store, job->node_pool, store_scheduler_config(store))
            .oversubscribe)
        return;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t t = 0; t < group->tasks.n; t++) {
            const struct nm_task *task = NM_AT(nm_task, group->tasks, t);

            if (!task->resources || !task->resources->memory_max_mb)
                continue;
            nm_strings_push(
                call->arena, warnings,
                nm_arena_printf(call->arena,
                                "Memory oversubscription is not enabled; Task "
                                "\"%.128s.%.128s\" memory_max value will be ignored. "
                                "Update the Scheduler Configuration to allow "
                                "oversubscription.",
                                group->name, task->name));
        }
    }
}

/* ---- service catalogs -------------------------------------------------------------- */
/* Adds the providers that are available on at least one node to `admission`. Adds nothing
 * if the job needs none, to avoid reading all nodes. */
static void nodes_find_providers(struct endpoint_call *call, const struct nm_job *job,
                                 struct jobspec_admission *admission)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    struct store_iter nodes = store_nodes(endpoint_store(call), NULL);
    const struct nm_node *node;

    if (!jobspec_needs_catalog(job))
        return;
    while ((node = store_next(&nodes)) != NULL)
        for (uint32_t i = 0; i < node->attributes.n; i++) {
            const char *attribute = node->attributes.k[i], *catalog;

            if (!jobspec_attribute_describes_provider(attribute) ||
                nm_map_put(seen, attribute, seen))
                continue;
            nm_strings_push(call->arena, &admission->provider_attributes,
                            nm_arena_str(call->arena, attribute));
            catalog = jobspec_attribute_get_catalog(attribute, call->arena);
            if (catalog)
                nm_strings_push(call->arena, &admission->catalogs, catalog);
        }
}

/* ---- members that the servers own -------------------------------------------------- */

static void scaling_policy_reset_server_members(struct nm_scaling_policy *policy)
{
    if (!policy)
        return;
    policy->id = policy->namespace = "";
    policy->create_index = policy->modify_index = 0;
}

static void group_reset_server_members(struct nm_task_group *group)
{
    group->template_version = 0;
    scaling_policy_reset_server_members(group->scaling);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        for (uint32_t k = 0; k < task->scaling_policies.n; k++)
            scaling_policy_reset_server_members(task->scaling_policies.v[k]);
    }
}

/* Replaces the members that are marked SERVER in model/objects/job.tbl.h. They are not
 * refused, because a job can be read from the API and submitted again. A child job keeps
 * what its parent has given to `stored` (NULL: the job is new).
 *
 * As in Nomad, the caller chooses Stop and VaultNamespace. The validation refuses the
 * payload of a job that was not dispatched, and jobspec_for_region() sets the counts for
 * a failover. */
static void job_reset_server_members(struct nm_job *job, const struct nm_job *stored,
                                     struct nm_arena *arena)
{
    job->parent_id = job->dispatch_idempotency_token = "";
    job->consul_namespace = job->nomad_token_id = "";
    job->status = job->status_description = "";
    job->dispatched = job->stable = false;
    job->version = job->create_index = job->modify_index = job->job_modify_index = 0;
    job->submit_time = 0;
    job->adjustments = 0;
    job->group_stops = (nm_list){ 0 };
    job->version_tag = NULL;
    job->author = NULL;
    job->coauthors = (nm_list){ 0 };
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        group_reset_server_members(job->task_groups.v[i]);
    if (!stored)
        return;
    job->parent_id = nm_arena_str(arena, stored->parent_id);
    job->dispatched = stored->dispatched;
    job->dispatch_idempotency_token =
        nm_arena_str(arena, stored->dispatch_idempotency_token);
    if (!stored->dispatched)
        return;
    job->payload = (nm_bytes){ stored->payload.n, NULL };
    if (stored->payload.n)
        job->payload.p = nm_arena_mem(arena, stored->payload.p, stored->payload.n);
}

/* ---- steps of the admission -------------------------------------------------------- */

/* The state of an admission. The first and the last step need only the job, so that a
 * worker thread can run them for a large one. The step between them reads the state
 * store. */
struct job_admit_check {
    struct nm_arena *arena; /* memory of all results */
    const struct nm_job *in;
    const struct nm_job *stored; /* the job that `in` replaces, or NULL */
    bool is_stored_version;      /* see struct job_admission */
    const char *pool;            /* node pool for jobs that name none */
    /* clusters for jobs that name none, from their namespace, or "" */
    const char *vault, *consul;
    const char *template_cluster; /* from namespace_get_template_cluster() */
    bool has_autoscaler;
    struct jobspec_admission admission;
    struct nm_job *job;
    struct jobspec_warnings found;
    struct nm_error e;
};

static struct job_admit_check check_init(struct endpoint_call *call,
                                         const struct nm_job *in, struct nm_arena *arena)
{
    static const struct jobspec_admission nothing;
    struct job_admit_check check = { .arena = arena, .in = in };
    const char *namespace = nm_empty(in->namespace) ? "default" : in->namespace;
    const struct nm_namespace *ns = store_namespace(endpoint_store(call), namespace);

    check.stored =
        endpoint_keep(call, store_job(endpoint_store(call), namespace, nm_s(in->id)));
    check.is_stored_version =
        call->job_admission && call->job_admission->is_stored_version;
    check.admission = server_get_options(call->server)->admission
                          ? *server_get_options(call->server)->admission
                          : nothing;
    check.admission.zone_known = periodic_zone_known;
    check.pool = namespace_get_default_pool(call, namespace);
    check.vault = ns && ns->vault_configuration
                      ? nm_arena_str(call->arena, nm_s(ns->vault_configuration->default_))
                      : "";
    check.consul =
        ns && ns->consul_configuration
            ? nm_arena_str(call->arena, nm_s(ns->consul_configuration->default_))
            : "";
    check.template_cluster =
        ns ? nm_arena_str(call->arena, namespace_get_template_cluster(ns)) : "default";
    return check;
}

static void check_complete_job(struct job_admit_check *check)
{
    struct nm_job *job;

    if (jobspec_check_growth(check->in, &check->e) < 0)
        return;
    job = check->job = NM_COPY(check->arena, nm_job, check->in);
    if (!check->is_stored_version) {
        job_reset_server_members(job, check->stored, check->arena);
        jobspec_set_default_providers(job, &check->admission, check->arena,
                                      &check->found.warnings);
    }
    if (!job->priority)
        job->priority = check->admission.priority_default;
    if (nm_empty(job->namespace))
        job->namespace = "default";
    if (nm_empty(job->node_pool))
        job->node_pool = check->pool;
    jobspec_canonicalize(job, check->arena);
    job_set_default_clusters(job, check->vault, check->consul);
    if (jobspec_check_size(job, NM_UNREAD) < 0)
        return; /* The validation reports this error. */
    jobspec_complete(job, &check->admission, check->arena, &check->found.warnings);
    job_set_default_clusters(job, check->vault, ""); /* for implied blocks */
    (void)jobspec_admit_by(job, &check->admission, check->arena, &check->e);
    job_set_template_cluster(job, check->template_cluster, check->arena);
}

static void check_read_state(struct endpoint_call *call, struct job_admit_check *check)
{
    job_check_namespace_and_pool(call, check->job, &check->admission.elsewhere);
    job_check_order(call, check->job, &check->admission.elsewhere);
    job_check_ingress(call, check->job, &check->admission.elsewhere,
                      &check->found.warnings);
    nodes_find_providers(call, check->job, &check->admission);
    check->has_autoscaler = endpoint_methods(call->server)->has_autoscaler;
}

void endpoints_set_has_autoscaler(struct server *server, bool has_autoscaler)
{
    endpoint_methods(server)->has_autoscaler = has_autoscaler;
}

void endpoints_set_network_drivers(struct server *server, nomad_strings drivers)
{
    endpoint_methods(server)->network_drivers = drivers;
}

/* Returns how many instances of one service the catalog can store. */
static int64_t catalog_get_max_instances(const nomad_strings *attributes,
                                         const char *catalog)
{
    _cleanup_free_ char *prefix =
        nm_asprintf("plugins.discovery.%.256s.max_instances.", nm_s(catalog));
    int64_t limit;

    for (uint32_t i = 0; i < attributes->n; i++)
        if (nm_has_prefix(attributes->v[i], prefix) &&
            nm_parse_i64(attributes->v[i] + strlen(prefix), &limit) == 0)
            return limit;
    return INT64_MAX;
}

/* Warns about the first of the services that cannot have `count` instances. */
static void check_warn_services(struct job_admit_check *check, const nm_list *services,
                                int64_t count)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        int64_t limit = catalog_get_max_instances(&check->admission.provider_attributes,
                                                  service->provider);

        if (count <= limit)
            continue;
        nm_strings_push(
            check->arena, &check->found.warnings,
            nm_arena_printf(check->arena,
                            "Service \"%.100s\" can have %lld instances, but the "
                            "provider %s registers at most %lld "
                            "with one name: lower the count, or use provider = \"nomad\"",
                            nm_s(service->name), (long long)count, service->provider,
                            (long long)limit));
        return;
    }
}

static void check_warn_instances(struct job_admit_check *check)
{
    const struct nm_job *job = check->job;
    uint32_t region_count = jobspec_has_failover(job) ? job->multiregion->regions.n : 0;
    uint32_t own = region_count ? jobspec_region_at(job, nm_s(job->region)) : 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        int64_t count = NM_MAX(group->count, group->scaling ? group->scaling->max : 0);

        /* After a failover, this region can run the instances of all others. */
        for (uint32_t k = 0; k < region_count; k++)
            if (k != own && ckd_add(&count, count, jobspec_region_count(job, k, i)))
                count = INT64_MAX;
        check_warn_services(check, &group->services, count);
        for (uint32_t k = 0; k < group->tasks.n; k++)
            check_warn_services(check, &NM_AT(nm_task, group->tasks, k)->services, count);
    }
}

/* Returns true if the policy has caused a warning. `name` is that of its group or task.
 */
static bool check_warn_policy(struct job_admit_check *check,
                              const struct nm_scaling_policy *policy,
                              enum hcl_scaled scaled, const char *name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *text = policy->enabled
                           ? hcl_scaling_policy_explain(policy->policy, scaled, arena)
                           : NULL;

    if (!text)
        return false;
    text = nm_arena_printf(check->arena, "The scaling policy of %s \"%s\" %s",
                           scaled == HCL_SCALED_TASK ? "task" : "group", name, text);
    /* A task has one policy for CPU and one for memory, often with the same settings. */
    if (!nm_strings_has(&check->found.warnings, text))
        nm_strings_push(check->arena, &check->found.warnings, text);
    return true;
}

/* Warns about the first ten scaling policies with settings that have no effect. */
static void check_warn_scaling(struct job_admit_check *check)
{
    unsigned left = 10;

    for (uint32_t i = 0; left && i < check->job->task_groups.n; i++) {
        const struct nm_task_group *group = check->job->task_groups.v[i];

        if (check->has_autoscaler && group->scaling)
            left -=
                check_warn_policy(check, group->scaling, HCL_SCALED_GROUP, group->name);
        for (uint32_t k = 0; k < group->tasks.n; k++) {
            const struct nm_task *task = group->tasks.v[k];

            for (uint32_t p = 0; left && p < task->scaling_policies.n; p++)
                left -= check_warn_policy(check, task->scaling_policies.v[p],
                                          HCL_SCALED_TASK, task->name);
        }
    }
}

static void check_validate_job(struct job_admit_check *check)
{
    (void)jobspec_validate_by(check->job, &check->admission, check->arena, &check->found);
    if (!check->found.errors.n)
        check_warn_scaling(check);
    if (!check->found.errors.n && check->admission.provider_attributes.n)
        check_warn_instances(check);
}

static void check_add_warnings(struct endpoint_call *call, struct job_admit_check *check)
{
    job_warn_memory_max(call, check->job, &check->found.warnings);
    claims_warn(call, check->job, &check->found.warnings);
    if (!check->found.errors.n)
        job_warn_of_variables(call, check->job, &check->found.warnings);
    for (uint32_t i = 0; i < call->warnings.n; i++)
        nm_strings_push(call->arena, &check->found.warnings, call->warnings.v[i]);
}

/* Returns the job as it runs in this region. */
static const struct nm_job *job_copy_for_region(struct endpoint_call *call,
                                                const struct nm_job *in)
{
    const struct job_admission *admission = call->job_admission;
    struct nm_job *here;

    if (admission->is_regional_copy && in->multiregion->failover) {
        here = NM_COPY(call->arena, nm_job, in);
        here->region = nm_arena_str(call->arena, server_region(call->server));
        policy_keep_failover_counts(
            call->arena, here,
            store_job(endpoint_store(call), endpoint_ns(call), nm_s(here->id)));
        return here;
    }
    if (jobspec_is_multiregion(in) && !admission->is_regional_copy &&
        !admission->is_stored_version) {
        here = NM_COPY(call->arena, nm_job, in);
        jobspec_for_region(here, server_region(call->server), call->arena);
        return here;
    }
    here = NM_SHALLOW(call->arena, nm_job, in);
    here->region = nm_arena_str(call->arena, server_region(call->server));
    return here;
}

/* ---- admission, with a worker thread for large jobs -------------------------------- */

struct endpoints_job_admission {
    struct nm_work work;
    struct endpoint_call *call; /* this struct is allocated in the call's arena `arena` */
    struct nm_arena *arena;
    struct job_admit_check k; /* its arena belongs to the worker thread */
    struct job_checked *ret;
    void (*done)(struct endpoint_call *call);
};

static void check_set_result(struct endpoint_call *call, struct job_admit_check *check,
                             struct job_checked *ret)
{
    if (!check->e.code)
        check_add_warnings(call, check);
    ret->job = check->job;
    ret->warnings = check->found.warnings;
    ret->errors = check->found.errors;
    ret->e = check->e;
}

static void check_run(struct endpoint_call *call, const struct nm_job *in,
                      struct job_checked *ret)
{
    struct job_admit_check check = check_init(call, in, call->arena);

    check_complete_job(&check);
    if (!check.e.code) {
        check_read_state(call, &check);
        check_validate_job(&check);
    }
    check_set_result(call, &check, ret);
}

static void admission_finish(struct endpoints_job_admission *admission)
{
    struct nm_arena *arena = admission->arena; /* `admission` is allocated in it */
    struct endpoint_call *call = admission->call;

    nm_arena_keep(arena, admission->k.arena);
    nm_arena_unref(admission->k.arena);
    if (!call->answered) { /* already answered if the server has stopped meanwhile */
        check_set_result(call, &admission->k, admission->ret);
        admission->done(call);
    }
    nm_arena_unref(arena);
}

static void admission_run_complete(void *arg)
{
    check_complete_job(&((struct endpoints_job_admission *)arg)->k);
}

static void admission_run_validate(void *arg)
{
    check_validate_job(&((struct endpoints_job_admission *)arg)->k);
}

static void admission_on_validated(void *arg)
{
    admission_finish(arg);
}

static void admission_on_completed(void *arg)
{
    struct endpoints_job_admission *admission = arg;
    struct endpoint_call *call = admission->call;

    if (call->answered || admission->k.e.code) {
        admission_finish(admission);
        return;
    }
    check_read_state(call, &admission->k);
    admission->work = (struct nm_work){ .run = admission_run_validate,
                                        .done = admission_on_validated,
                                        .arg = admission };
    server_env(call->server)->work(server_env(call->server), &admission->work);
}

bool job_validate_start(struct endpoint_call *call, const struct nm_job *in,
                        struct job_checked *ret, void (*done)(struct endpoint_call *call))
{
    struct endpoints_job_admission *admission;

    if (!job_is_large(in)) {
        check_run(call, in, ret);
        return true;
    }
    admission = NM_GET(call->arena, struct endpoints_job_admission);
    admission->call = call;
    admission->arena = nm_arena_ref(call->arena);
    admission->k = check_init(call, in, nm_arena_new());
    admission->ret = ret;
    admission->done = done;
    admission->work = (struct nm_work){ .run = admission_run_complete,
                                        .done = admission_on_completed,
                                        .arg = admission };
    server_env(call->server)->work(server_env(call->server), &admission->work);
    return false;
}

/* ---- comparison with the stored job ------------------------------------------------ */

struct job_admit_comparison {
    struct nm_work work;
    struct endpoint_call *call; /* this struct is allocated in the call's arena `arena` */
    struct nm_arena *arena;
    const struct nm_job *old, *job;
    bool same, *ret;
    void (*done)(struct endpoint_call *call);
};

static void comparison_run(void *arg)
{
    struct job_admit_comparison *comparison = arg;

    comparison->same = !jobspec_spec_changed(comparison->old, comparison->job);
}

static void comparison_on_done(void *arg)
{
    struct job_admit_comparison *comparison = arg;
    struct nm_arena *arena = comparison->arena; /* `comparison` is allocated in it */

    if (!comparison->call
             ->answered) { /* already answered if the server has stopped meanwhile */
        *comparison->ret = comparison->same;
        comparison->done(comparison->call);
    }
    nm_arena_unref(arena);
}

bool job_compare_start(struct endpoint_call *call, const struct nm_job *old,
                       const struct nm_job *job, bool *ret_same,
                       void (*done)(struct endpoint_call *call))
{
    struct job_admit_comparison *comparison;

    if (!old || !job_is_large(job)) {
        *ret_same = old && !jobspec_spec_changed(old, job);
        return true;
    }
    comparison = NM_GET(call->arena, struct job_admit_comparison);
    *comparison = (struct job_admit_comparison){
        .call = call, .arena = nm_arena_ref(call->arena), .job = job, .done = done
    };
    comparison->old = endpoint_keep(call, old);
    comparison->ret = ret_same;
    comparison->work = (struct nm_work){ .run = comparison_run,
                                         .done = comparison_on_done,
                                         .arg = comparison };
    server_env(call->server)->work(server_env(call->server), &comparison->work);
    return false;
}

/* ---- admission --------------------------------------------------------------------- */

static bool job_has_auto_revert(const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group->update && group->update->auto_revert)
            return true;
    }
    return false;
}

const struct nm_job *job_find_rollback_version(struct endpoint_call *call,
                                               const struct nm_job *job,
                                               const struct nm_job *limit)
{
    struct store_iter versions =
        store_job_versions(endpoint_store(call), job->namespace, job->id);
    const struct nm_job *version;

    while ((version = store_next(&versions)) != NULL)
        if (version->stable && !version->stop &&
            (!limit || version->version < limit->version))
            return endpoint_keep(call, version);
    return NULL;
}

static bool admission_needs_rollback(const struct job_admission *admission)
{
    return job_has_auto_revert(admission->result.job) &&
           !admission->request.from_region && !admission->is_scaling;
}

static void job_on_stability_cleared(struct endpoint_call *call, uint64_t index,
                                     const struct fsm_result *res)
{
    (void)index;
    (void)res;
    job_clear_refused_versions(call, call->job_admission->on_cleared);
}

/* Begins with the oldest version: a write that fails midway must expose none of them. */
void job_clear_refused_versions(struct endpoint_call *call,
                                void (*done)(struct endpoint_call *call))
{
    struct job_admission *admission = call->job_admission;
    struct nm_job_stability_request *req;
    const struct nm_job *version;

    if (!admission->refused.n) {
        done(call);
        return;
    }
    version = admission->refused.v[--admission->refused.n];
    req = NM_NEW(call->arena, nm_job_stability_request);
    req->opt.namespace = version->namespace;
    req->job_id = version->id;
    req->job_version = version->version;
    admission->on_cleared = done;
    endpoint_propose(call, FSM_job_stability, req, job_on_stability_cleared);
}

static void job_refuse_stable_version(struct endpoint_call *call, const char *reason)
{
    struct job_admission *admission = call->job_admission;

    nm_list_push(call->arena, &admission->refused, (void *)(uintptr_t)admission->stable);
    nm_strings_push(call->arena, &admission->warnings,
                    nm_arena_printf(call->arena,
                                    "Version %llu is no longer marked as stable, because "
                                    "it would be refused now: %s",
                                    (unsigned long long)admission->stable->version,
                                    reason));
    job_admit_rollback(call); /* An older version can be stable, too. */
}

static void job_on_rollback_admitted(void *arg, const struct nm_error *error,
                                     struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    const struct job_admission *admission = call->job_admission;

    assert(!patched);
    if (!error)
        admission->done(call);
    else if (admission->is_stable_undecided)
        endpoint_fail_http(call, 403,
                           "the stable version %llu of the job cannot be checked; try "
                           "again, or clear its stability: %s",
                           (unsigned long long)admission->stable->version, error->what);
    else if (admission_needs_rollback(admission))
        endpoint_fail_http(
            call, 403,
            "auto_revert would start the latest stable version of the job, "
            "which is refused; remove auto_revert for this update: %s",
            error->what);
    else
        job_refuse_stable_version(call, error->what);
}

const struct nm_job *job_find_rollback_origin(struct endpoint_call *call,
                                              const struct nm_job *version)
{
    const struct nm_job *job =
        store_job(endpoint_store(call), version->namespace, version->id);

    return job && !job->stop && jobspec_is_same_release(version, job) ? job : NULL;
}

/* Returns the request that examines `stable` as if the author of the write submitted it.
 */
static struct admit_request admission_make_stable_request(struct endpoint_call *call,
                                                          const struct nm_job *stable)
{
    const struct job_admission *admission = call->job_admission;
    struct admit_request request = admission->request;
    struct nm_job *copy = NM_SHALLOW(call->arena, nm_job, stable);

    job_copy_author(copy, admission->result.job);
    request.job = copy;
    request.origin = job_find_rollback_origin(call, stable);
    request.dry_run = true;
    request.accepts_patch = false;
    request.warnings = NULL;
    if (request.from_region)
        request.acl = job_find_author_acl(call, copy);
    return request;
}

/* The stored job is often the stable version itself, so a policy that demands a change
 * refuses it. A refused version is therefore examined again, as a revert of the update.
 * The user could submit this revert, too. */
static void job_on_stable_examined(void *arg, const struct nm_error *error,
                                   struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct job_admission *admission = call->job_admission;
    struct admit_request request;

    if (!error || admission->is_stable_undecided) {
        job_on_rollback_admitted(call, error, patched);
        return;
    }
    request = admission_make_stable_request(call, admission->stable);
    request.replaced = admission->result.job;
    request.ret_is_undecided = &admission->is_stable_undecided;
    admit_object(call, &request, job_on_rollback_admitted, call);
}

/* An update that fails or is held on purpose starts the latest stable version: by
 * auto_revert, or in the scheduler (sched/reconcile/held.c). A version that still runs is
 * examined, too, because it can return long after the update has replaced it. A job that
 * is stable itself becomes the latest stable version. */
void job_admit_rollback(struct endpoint_call *call)
{
    struct job_admission *admission = call->job_admission;
    const struct nm_job *job = admission->result.job, *stable = NULL;
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);
    struct admit_request request;

    if (old && !job->stable &&
        (admission_needs_rollback(admission) || !admission->request.dry_run))
        stable = job_find_rollback_version(call, job, admission->stable);
    if (!stable) {
        admission->done(call);
        return;
    }
    admission->stable = stable;
    request = admission_make_stable_request(call, stable);
    admission->is_stable_undecided = false;
    request.ret_is_undecided = &admission->is_stable_undecided;
    admit_object(call, &request, job_on_stable_examined, call);
}

/* Returns the count that a failover takes from the stored job for a region and a group.
 */
static int64_t job_get_stored_region_count(struct endpoint_call *call,
                                           const struct nm_job *job, const char *region,
                                           const char *group)
{
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);
    uint32_t at;

    if (!old || !jobspec_is_multiregion(old) || !old->multiregion->failover)
        return 0;
    at = jobspec_region_at(old, region);
    for (uint32_t i = 0; at < old->multiregion->regions.n && i < old->task_groups.n; i++)
        if (nm_streq(NM_AT(nm_task_group, old->task_groups, i)->name, group))
            return jobspec_region_count(old, at, i);
    return 0;
}

/* Returns a copy of the job in which each group has the highest count of any region, or
 * NULL if no count is above its own. With `raised_only`, only counts above the stored
 * ones are used. */
static struct nm_job *job_copy_for_takeover(struct endpoint_call *call,
                                            const struct nm_job *job, bool raised_only)
{
    struct nm_job *copy = NM_COPY(call->arena, nm_job, job);
    bool is_larger = false;

    for (uint32_t i = 0; i < copy->task_groups.n; i++) {
        struct nm_task_group *group = copy->task_groups.v[i];

        for (uint32_t k = 0; k < job->multiregion->regions.n; k++) {
            const char *region =
                NM_AT(nm_multiregion_region, job->multiregion->regions, k)->name;
            int64_t count = jobspec_region_count(job, k, i);

            if (count <= group->count ||
                (raised_only &&
                 count <= job_get_stored_region_count(call, job, region, group->name)))
                continue;
            group->count = count;
            is_larger = true;
        }
    }
    return is_larger ? copy : NULL;
}

static bool job_has_failover(const struct nm_job *job)
{
    return jobspec_is_multiregion(job) && job->multiregion->failover;
}

static void takeover_fail(struct endpoint_call *call, const struct nm_error *error)
{
    endpoint_fail_http(
        call, 403,
        "a failover would run the count of another region, which is refused: %s",
        error->what);
}

static void takeover_on_kept_counts_admitted(void *arg, const struct nm_error *error,
                                             struct nm_job *patched)
{
    assert(!patched);
    if (error)
        takeover_fail(arg, error);
    else
        job_admit_rollback(arg);
}

static struct admit_request takeover_make_request(struct endpoint_call *call,
                                                  bool raised_only)
{
    struct admit_request request = call->job_admission->request;

    request.job =
        job_copy_for_takeover(call, call->job_admission->result.job, raised_only);
    request.accepts_patch = false;
    request.warnings = NULL;
    return request;
}

/* Examines the new tasks with the counts that other regions have admitted before. A limit
 * of only this region refuses the stored job with these counts, too, and must not prevent
 * each update during an outage. */
static void takeover_on_raised_counts_admitted(void *arg, const struct nm_error *error,
                                               struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct admit_request request = takeover_make_request(call, false);
    const struct nm_job *job = call->job_admission->result.job;
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);

    assert(!patched);
    if (error) {
        takeover_fail(call, error);
    } else if (!request.job) {
        job_admit_rollback(call);
    } else {
        request.origin =
            old && job_has_failover(old) ? job_copy_for_takeover(call, old, false) : NULL;
        request.origin_excuses_all = request.origin != NULL;
        admit_object(call, &request, takeover_on_kept_counts_admitted, call);
    }
}

void job_admit_takeover(struct endpoint_call *call)
{
    struct admit_request request;

    if (!call->job_admission->examines_takeover ||
        !job_has_failover(call->job_admission->result.job)) {
        job_admit_rollback(call);
        return;
    }
    request = takeover_make_request(call, true);
    if (request.job)
        admit_object(call, &request, takeover_on_raised_counts_admitted, call);
    else
        takeover_on_raised_counts_admitted(call, NULL, NULL);
}

static void job_on_validated(struct endpoint_call *call);

static void job_on_admitted(void *arg, const struct nm_error *error,
                            struct nm_job *patched)
{
    struct endpoint_call *call = arg;
    struct job_admission *admission = call->job_admission;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    if (patched) {
        admission->is_patched = true;
        if (job_validate_start(call, patched, &admission->result, job_on_validated))
            job_on_validated(call);
        return;
    }
    job_admit_takeover(call);
}

static void job_on_validated(struct endpoint_call *call)
{
    struct job_admission *admission = call->job_admission;
    struct job_checked *result = &admission->result;

    if (!result->e.code && result->errors.n)
        nm_fail(&result->e, NM_EVALIDATION, "%s",
                nm_multierror(call->arena, &result->errors));
    if (result->e.code || admission->prepare(call, result->job, &result->e) < 0) {
        endpoint_fail(call, &result->e);
        return;
    }
    /* Keep the warnings from before a patch: the patched job has its defaults already. */
    if (!admission->is_patched)
        admission->warnings = result->warnings;
    admission->request.job = result->job;
    admission->request.warnings = &admission->warnings;
    admission->request.accepts_patch = !admission->is_patched;
    admit_object(call, &admission->request, job_on_admitted, call);
}

void job_admit(struct endpoint_call *call, const struct nm_job *in,
               struct job_admission *admission)
{
    call->job_admission = admission;
    if (job_validate_start(call, job_copy_for_region(call, in), &admission->result,
                           job_on_validated))
        job_on_validated(call);
}

int job_check_update(const struct nm_job *old, const struct nm_job *job,
                     struct nm_error *error)
{
    if (!old && !nm_empty(job->parent_id))
        return nm_fail_http(error, 409, "the child job was purged during its update");
    if (!old)
        return 0;
    if (!nm_streq(old->type, job->type))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot update job from type \"%s\" to \"%s\"", old->type,
                       job->type);
    if (job_is_periodic(old) && !job_is_periodic(job))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot update periodic job to being non-periodic");
    if (job_is_periodic(job) && !job_is_periodic(old))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot update non-periodic job to being periodic");
    if (job_is_parameterized(old) && !job_is_parameterized(job))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot update parameterized job to being non-parameterized");
    if (job_is_parameterized(job) && !job_is_parameterized(old))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot update non-parameterized job to being parameterized");
    return 0;
}

bool job_check_registration_enabled(struct endpoint_call *call)
{
    if (!store_scheduler_config(endpoint_store(call))->reject_job_registration ||
        acl_is_management(call->caller.acl))
        return true;
    endpoint_fail_http(
        call, 403,
        "Job registration, dispatch, and scale are disabled by the scheduler "
        "configuration");
    return false;
}

bool job_check_eval_priority(struct endpoint_call *call, int64_t priority)
{
    if (priority >= 0 && priority <= 100)
        return true;
    endpoint_fail_http(call, 400, "Eval priority must be between 1 and 100 inclusively");
    return false;
}

/* Returns for example "1.0 MB", "500 kB" or "12 B". */
static const char *size_format_decimal(struct nm_arena *arena, size_t n)
{
    static const char *const units[] = { "B", "kB", "MB", "GB", "TB" };
    double v = (double)n;
    size_t i = 0;

    for (; v >= 1000 && i + 1 < NM_COUNT(units); i++)
        v /= 1000;
    return nm_arena_printf(arena, i && v < 9.95 ? "%.1f %s" : "%.0f %s", v, units[i]);
}

struct nm_job_submission *job_copy_submission(struct endpoint_call *call,
                                              const struct nm_job_submission *in,
                                              nomad_strings *warnings)
{
    size_t source_max = server_get_options(call->server)->source_max;
    size_t n;

    if (!in)
        return NULL;
    if (source_max == 1) /* stands for "0", because 0 selects the default */
        source_max = 0;
    n = strlen(in->source) + strlen(in->variables);
    for (uint32_t i = 0; i < in->variable_flags.n; i++)
        n += strlen(in->variable_flags.k[i]) + strlen(nm_s(in->variable_flags.v[i]));
    if (n <= source_max)
        return NM_COPY(call->arena, nm_job_submission, in);
    nm_strings_push(call->arena, warnings,
                    nm_arena_printf(call->arena,
                                    "job source size of %s exceeds maximum of %s "
                                    "and will be discarded",
                                    size_format_decimal(call->arena, n),
                                    size_format_decimal(call->arena, source_max)));
    return NULL;
}

/* ---- scaling policies -------------------------------------------------------------- */

static void scaling_policy_set_defaults(struct endpoint_call *call,
                                        const struct nm_job *job,
                                        const struct nm_task_group *group,
                                        const char *task,
                                        struct nm_scaling_policy *policy)
{
    if (nm_empty(policy->type))
        policy->type = "horizontal";
    if (policy->target.n == 0) {
        nm_map_set(call->arena, &policy->target, "Namespace", job->namespace);
        nm_map_set(call->arena, &policy->target, "Job", job->id);
        nm_map_set(call->arena, &policy->target, "Group", group->name);
        if (task)
            nm_map_set(call->arena, &policy->target, "Task", task);
        NM_SET(nm_scaling_policy, policy, target);
    }
}

/* Gives a task's policy the ID and the indexes of its previous version (NULL: none), so
 * that an unchanged policy is equal to that version. */
static void scaling_policy_set_id(struct endpoint_call *call,
                                  struct nm_scaling_policy *policy,
                                  const struct nm_scaling_policy *was)
{
    policy->id = was ? was->id : endpoint_new_uuid(call);
    NM_SET(nm_scaling_policy, policy, id);
    if (was) {
        policy->create_index = was->create_index;
        policy->modify_index = was->modify_index;
    }
}

/* Sets the IDs of a task's scaling policies. Only the first policy of each type gets an
 * ID and becomes an object, because a task has only one CPU value and one memory value.
 */
static void task_set_policy_ids(struct endpoint_call *call, const struct nm_job *job,
                                const struct nm_task_group *group,
                                const struct nm_task *was, const struct nm_task *task)
{
    _cleanup_(nm_places_done) struct nm_places types = { 0 };
    _cleanup_(nm_places_done) struct nm_places had = { 0 };

    for (uint32_t p = 0; was && p < was->scaling_policies.n; p++) {
        const struct nm_scaling_policy *policy = was->scaling_policies.v[p];

        if (!nm_empty(policy->id))
            nm_places_put(&had, nm_s(policy->type), p);
    }
    for (uint32_t p = 0; p < task->scaling_policies.n; p++) {
        struct nm_scaling_policy *policy = task->scaling_policies.v[p];
        uint32_t at;

        scaling_policy_set_defaults(call, job, group, task->name, policy);
        policy->id = "";
        if (!nm_has_prefix(policy->type, "vertical_") ||
            !nm_places_insert(&types, policy->type))
            continue;
        at = nm_places_get(&had, policy->type);
        scaling_policy_set_id(
            call, policy, was && at != NM_NOWHERE ? was->scaling_policies.v[at] : NULL);
    }
}

static void tasks_set_policy_ids(struct endpoint_call *call, const struct nm_job *job,
                                 const struct nm_task_group *group,
                                 const struct nm_task_group *was)
{
    _cleanup_(nm_places_done) struct nm_places had = { 0 };

    for (uint32_t i = 0; was && i < was->tasks.n; i++)
        nm_places_put(&had, NM_AT(nm_task, was->tasks, i)->name, i);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        uint32_t at = nm_places_get(&had, task->name);

        task_set_policy_ids(call, job, group,
                            was && at != NM_NOWHERE ? was->tasks.v[at] : NULL, task);
    }
}

/* Sets the IDs of the scaling policies of groups and tasks. A policy keeps its ID in all
 * versions of the job. */
void job_set_scaling_policy_ids(struct endpoint_call *call, struct nm_job *job,
                                const struct nm_job *old)
{
    struct nm_places had = { 0 };

    for (uint32_t i = 0; old && i < old->task_groups.n; i++)
        nm_places_put(&had, NM_AT(nm_task_group, old->task_groups, i)->name, i);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];
        uint32_t at = nm_places_get(&had, group->name);
        const struct nm_task_group *was =
            old && at != NM_NOWHERE ? old->task_groups.v[at] : NULL;

        if (group->scaling) {
            scaling_policy_set_defaults(call, job, group, NULL, group->scaling);
            group->scaling->id = was && was->scaling && !nm_empty(was->scaling->id)
                                     ? was->scaling->id
                                     : endpoint_new_uuid(call);
            NM_SET(nm_scaling_policy, group->scaling, id);
        }
        tasks_set_policy_ids(call, job, group, was);
    }
    nm_places_done(&had);
}

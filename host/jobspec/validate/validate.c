/* SPDX-License-Identifier: Apache-2.0 */
/* Validates a job and reports everything that is wrong with it, not only the first error.
 * This file calls the checks in order and collects the results; the checks of each object
 * have their own file. */
#include <stdckdint.h>

#include "jobspec/validate/validate.h"

enum { PRIORITY_MAX = 100, COUNT_MAX = 50000, NAME_LENGTH_MAX = 128 };

bool jobspec_name_is_valid(const char *name, const char *also)
{
    const char *p = nm_s(name);

    while ((*p >= 'a' && *p <= 'z') || (*p >= 'A' && *p <= 'Z') ||
           (*p >= '0' && *p <= '9') || (*p && strchr(also, *p)))
        p++;
    return !*p && p > nm_s(name) && p - nm_s(name) <= NAME_LENGTH_MAX;
}

const char *duration_text(struct nm_arena *arena, nomad_duration d)
{
    char text[40];

    nm_duration_text(d.ns, text);
    return nm_arena_str(arena, text);
}

/* ---- the job itself ---------------------------------------------------------------- */
static void job_names_validate(const struct nm_job *job, struct validation_faults *faults)
{
    if (nm_empty(job->region))
        faults_add(faults, "Missing job region");
    if (nm_empty(job->id))
        faults_add(faults, "Missing job ID");
    else if (strchr(job->id, ' '))
        faults_add(faults, "Job ID contains a space");
    if (nm_empty(job->name))
        faults_add(faults, "Missing job name");
    if (nm_empty(job->namespace))
        faults_add(faults, "Job must be in a namespace");
    if (nm_empty(job->type))
        faults_add(faults, "Missing job type");
    else if (!ONE_OF(job->type, "service", "batch", "system", "sysbatch", "_core"))
        faults_add(faults, "Invalid job type: %s", nm_quoted(faults->arena, job->type));
}

static void job_placement_validate(const struct nm_job *job,
                                   struct validation_faults *faults)
{
    if (!job->datacenters.n && !job->multiregion)
        faults_add(faults, "Missing job datacenters");
    for (uint32_t i = 0; i < job->datacenters.n; i++)
        if (nm_empty(job->datacenters.v[i]))
            faults_add(faults, "Job datacenter must be non-empty string");
    if (!job->task_groups.n)
        faults_add(faults, "Missing job task groups");
    constraints_validate(&job->constraints, faults);
    if (jobspec_is(job, "system")) {
        if (job->affinities.v)
            faults_add(faults, "System jobs may not have an affinity block");
        if (job->spreads.v)
            faults_add(faults, "System jobs may not have a spread block");
        return;
    }
    affinities_validate(&job->affinities, faults);
    spreads_validate(&job->spreads, faults);
}

static void groups_validate(const struct nm_job *job, struct validation_faults *faults)
{
    struct nm_places names = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        uint32_t before = nm_places_put(&names, tg->name, i);
        assert(before <= i);
        if (nm_empty(tg->name))
            faults_add(faults, "Job task group %u missing name", i + 1);
        else if (before < i)
            faults_add(faults, "Job task group %u redefines '%s' from group %u", i + 1,
                       tg->name, before + 1);
        if (NM_HAS(nm_task_group, tg, shutdown_delay) && tg->shutdown_delay.ns < 0)
            faults_add(faults, "ShutdownDelay must be a positive value");
        if (jobspec_is(job, "system") && tg->count > 1)
            faults_add(
                faults,
                "Job task group %s has count %lld. Count cannot exceed 1 with system "
                "scheduler",
                tg->name, (long long)tg->count);
    }
    nm_places_done(&names);
    for (uint32_t i = 0; i < job->task_groups.n && !faults_are_full(faults); i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        group_validate(job, tg, &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Task group %s validation failed: ", tg->name);
    }
}

static bool job_is_batch(const struct nm_job *job)
{
    return jobspec_is(job, "batch") || jobspec_is(job, "sysbatch");
}

static void meta_keys_validate(const nomad_strings *required,
                               const nomad_strings *optional,
                               struct validation_faults *faults)
{
    struct nm_places keys = { 0 };

    for (uint32_t i = 0; i < optional->n; i++)
        nm_places_put(&keys, optional->v[i], i);
    for (uint32_t i = 0; i < required->n; i++)
        if (nm_places_get(&keys, required->v[i]) != NM_NOWHERE)
            faults_add(
                faults,
                "Required and optional meta keys should be disjoint. Following keys "
                "exist in both: %s",
                required->v[i]);
    nm_places_done(&keys);
}

static void periodic_job_validate(const struct nm_job *job,
                                  struct validation_faults *faults)
{
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    if (job->periodic && job->periodic->enabled) {
        if (!job_is_batch(job))
            faults_add(
                faults,
                "Periodic can only be used with \"batch\" or \"sysbatch\" scheduler");
        periodic_validate(job->periodic, &inner);
        faults_add_list(faults, &inner);
    }
    if (!job->parameterized_job || job->dispatched)
        return;
    if (!job_is_batch(job))
        faults_add(faults,
                   "Parameterized job can only be used with \"batch\" or \"sysbatch\" "
                   "scheduler");
    inner.v = (nomad_strings){ 0 };
    if (!ONE_OF(job->parameterized_job->payload, "optional", "required", "forbidden"))
        faults_add(&inner, "Unknown payload requirement: %s",
                   nm_quoted(faults->arena, job->parameterized_job->payload));
    meta_keys_validate(&job->parameterized_job->meta_required,
                       &job->parameterized_job->meta_optional, &inner);
    faults_add_list(faults, &inner);
}

static void job_ui_validate(const struct nm_job *job, struct validation_faults *faults)
{
    size_t n = job->ui ? strlen(job->ui->description) : 0;

    if (n > 1000)
        faults_add(faults, "UI description must be under 1000 characters, currently %zu",
                   n);
}

static int job_total_count_validate(const struct nm_job *job, int64_t max,
                                    struct nm_error *reterr)
{
    int64_t total = failover_count_elsewhere(job, 0, job->task_groups.n);

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);

        if (ckd_add(&total, total, NM_MAX(tg->count, 0)))
            total = INT64_MAX;
    }
    assert(total >= 0); /* the sum neither overflows nor includes negative counts */
    if (max < 0 || total <= max)
        return 0;
    return nm_fail_http(
        reterr, 400, "total count was greater than configured job_max_count: %lld > %lld",
        (long long)total, (long long)max);
}

static int64_t admission_count_max(const struct jobspec_admission *admission)
{
    return admission && admission->count_max ? admission->count_max : COUNT_MAX;
}

int jobspec_check_count(const struct nm_job *job,
                        const struct jobspec_admission *admission,
                        struct nm_error *reterr)
{
    int64_t max = admission_count_max(admission);

    for (uint32_t i = 0; max >= 0 && i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);

        if (tg->update && tg->update->canary > max)
            return nm_fail_http(reterr, 400,
                                "canary count of task group \"%s\" was greater than "
                                "configured job_max_count: %lld > %lld",
                                tg->name, (long long)tg->update->canary, (long long)max);
    }
    return job_total_count_validate(job, max, reterr);
}

/* Runs the checks that apply only to jobs that users submit. */
static void job_submission_validate(const struct nm_job *job,
                                    struct validation_faults *faults)
{
    int64_t max = faults->admission && faults->admission->priority_max
                      ? faults->admission->priority_max
                      : PRIORITY_MAX;
    struct nm_error error = { 0 };

    if (jobspec_is(job, "_core"))
        faults_add(faults, "job type cannot be core");
    if (job->payload.n && !job->dispatched)
        faults_add(faults, "job can't be submitted with a payload, only dispatched");
    if (job->priority < 1 || (max >= 0 && job->priority > max))
        faults_add(faults, "job priority must be between [1, %lld]", (long long)max);
    /* Nomad reports this during the validation, too */
    if (job_total_count_validate(job, admission_count_max(faults->admission), &error) < 0)
        faults_add(faults, "%s", error.what);
}

/* ---- placement rules --------------------------------------------------------------- */
/* In the units of nm_regex_new_metered(): about 5,000 short patterns in a job. */
#define OPERANDS_BUDGET 8000000
#define VERSION_BYTE_COST 32

static size_t rule_count(const nm_list *constraints, const nm_list *affinities,
                         const nm_list *spreads)
{
    size_t n = constraints->n + affinities->n;

    for (uint32_t i = 0; spreads && i < spreads->n; i++)
        n += 1 + NM_AT(nm_spread, *spreads, i)->spread_target.n;
    return n;
}

static size_t task_rule_count(const struct nm_task *task)
{
    size_t n = rule_count(&task->constraints, &task->affinities, NULL);

    for (uint32_t i = 0; task->resources && i < task->resources->devices.n; i++) {
        const struct nm_requested_device *device =
            NM_AT(nm_requested_device, task->resources->devices, i);

        n += 1 + rule_count(&device->constraints, &device->affinities, NULL);
    }
    return n;
}

/* Returns false if a group has too many placement rules. The limit exists because the
 * scheduler evaluates every rule for every node class. If it is exceeded, the other
 * checks are skipped, because they would be slow, too. */
static bool rule_counts_validate(const struct nm_job *job,
                                 struct validation_faults *faults)
{
    size_t of_job = rule_count(&job->constraints, &job->affinities, &job->spreads);

    assert(faults->arena);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        size_t n = of_job + rule_count(&tg->constraints, &tg->affinities, &tg->spreads);

        for (uint32_t k = 0; k < tg->tasks.n; k++)
            n += task_rule_count(NM_AT(nm_task, tg->tasks, k));
        assert(n >= of_job);
        if (n <= NM_GROUP_RULES_MAX)
            continue;
        faults_add(
            faults,
            "task group \"%s\" has %zu constraints, affinities, spread targets and "
            "devices, those of its job and tasks included: the limit is %d. Combine "
            "values in one rule, for example with set_contains_any or regexp",
            tg->name, n, NM_GROUP_RULES_MAX);
        return false;
    }
    return true;
}

static void operand_charge(const char *operation, const char *operand, int64_t *budget)
{
    struct nm_regex *regex = NULL;

    if (ONE_OF(operation, "version", "semver"))
        *budget -= VERSION_BYTE_COST * (int64_t)strlen(operand);
    else if (*budget >= 0 && nm_streq(operation, "regexp") &&
             nm_regex_new_metered(operand, budget, &regex, NM_UNREAD) == 0)
        nm_regex_free(regex);
}

/* Subtracts the cost of parsing all operands in an object, which can be NULL. */
static void object_charge_operands(const struct nomad_schema *schema, const void *object,
                                   int64_t *budget)
{
    const struct nm_constraint *constraint = object;
    const struct nm_affinity *affinity = object;

    if (!object)
        return;
    if (schema == &nm_constraint_schema)
        operand_charge(constraint->operand, nm_s(constraint->r_target), budget);
    if (schema == &nm_affinity_schema)
        operand_charge(affinity->operand, nm_s(affinity->r_target), budget);
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const void *member = NM_CAT_OFFSET(object, field);
        const nm_list *blocks = member;

        if (field->kind == NM_K_BLOCK)
            object_charge_operands(field->sub, *(const void *const *)member, budget);
        for (uint32_t k = 0; field->kind == NM_K_LIST && k < blocks->n; k++)
            object_charge_operands(field->sub, blocks->v[k], budget);
    }
}

/* Returns false if the validation of the operands would block the event loop. */
static bool operand_costs_validate(const struct nm_job *job,
                                   struct validation_faults *faults)
{
    int64_t budget = OPERANDS_BUDGET;

    object_charge_operands(&nm_job_schema, job, &budget);
    if (budget < 0)
        faults_add(faults,
                   "the regular expressions and version constraints of the job are "
                   "too large in total. Simplify them, move repeated rules from "
                   "the groups to the job, or split the job");
    return budget >= 0;
}

static bool group_sizes_validate(const struct nm_job *job,
                                 struct validation_faults *faults)
{
    struct nm_error error = { 0 };

    if (jobspec_check_size(job, &error) == 0)
        return true;
    faults_add(faults, "%s", error.what);
    return false;
}

int jobspec_validate(const struct nm_job *job, struct nm_arena *arena,
                     struct jobspec_warnings *ret)
{
    return jobspec_validate_by(job, NULL, arena, ret);
}

int jobspec_validate_by(const struct nm_job *job,
                        const struct jobspec_admission *admission, struct nm_arena *arena,
                        struct jobspec_warnings *ret)
{
    struct validation_faults faults = { .arena = arena,
                                        .v = ret->errors,
                                        .admission = admission },
                             w = { .arena = arena,
                                   .v = ret->warnings,
                                   .admission = admission };

    if (!rule_counts_validate(job, &faults) || !group_sizes_validate(job, &faults) ||
        !operand_costs_validate(job, &faults)) {
        ret->errors = faults.v;
        return -EINVAL;
    }
    job_mesh_validate(job, &faults);
    exposed_checks_validate(job, &faults);
    job_vault_validate(job, &faults);
    job_consul_validate(job, &faults);
    job_providers_validate(job, &faults);
    for (uint32_t i = 0; admission && i < admission->elsewhere.n; i++)
        nm_strings_push(arena, &faults.v, admission->elsewhere.v[i]);
    job_names_validate(job, &faults);
    job_placement_validate(job, &faults);
    job_ui_validate(job, &faults);
    groups_validate(job, &faults);
    periodic_job_validate(job, &faults);
    job_submission_validate(job, &faults);
    identity_names_validate(job, &faults);
    job_schedules_validate(job, &faults);
    job_order_validate(job, &faults);
    job_ingress_validate(job, &faults);
    multiregion_validate(job, &faults);
    job_add_warnings(job, &w);
    job_add_launch_warnings(job, &w);
    job_add_ingress_warnings(job, &w);
    job_add_volume_warnings(job, &w);
    /* errors are only added */
    assert(faults.v.n >= ret->errors.n && w.v.n >= ret->warnings.n);
    ret->errors = faults.v;
    ret->warnings = w.v;
    return faults.v.n ? -EINVAL : 0;
}

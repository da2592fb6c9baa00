/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the text that the processing of a job repeats. Defaults, messages and diffs copy
 * texts of a block for each of its children, so a long text and many children would turn
 * kilobytes into gigabytes. tests/unit/jobspec/test_growth_pairs.c searches for such
 * pairs.
 *
 * The "excess" of a block is the number of bytes that it and its children inherit beyond
 * FREE_BYTES each. */
#include "jobspec/jobspec.h"

#define FREE_BYTES 512u
#define EXCESS_MAX_BYTES (UINT64_C(1) << 20)
#define KEYS_FREE_BYTES 128u /* replaces FREE_BYTES for the keys that lead to a value */
#define REGIONS_MAX 1024u
/* The scheduler prepares the placement rules of a job once for each of its groups. */
#define RULE_BYTES 64u /* in addition to the texts of a rule */
#define RULES_FREE_BYTES 4096u
#define RULES_EXCESS_MAX_BYTES (UINT64_C(16) << 20)

/* the lengths of the names of a block's parents, in bytes */
struct growth_parents {
    uint64_t for_services, for_policies;
};

static uint64_t text_get_length(const char *text)
{
    return strlen(nm_s(text));
}

static uint64_t copies_get_excess(uint64_t count, uint64_t bytes)
{
    if (bytes <= FREE_BYTES)
        return 0;
    return NM_MIN(count * NM_MIN(bytes - FREE_BYTES, EXCESS_MAX_BYTES), EXCESS_MAX_BYTES);
}

/* Returns the length of all texts of a block, which can be NULL. */
static uint64_t block_count_bytes(const struct nomad_schema *schema, const void *block)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; block && i < schema->n; i++) {
        const void *member = (const char *)block + schema->fields[i].offset;

        if (schema->fields[i].kind == NOMAD_STRING)
            bytes += text_get_length(*(const char *const *)member);
    }
    return bytes;
}

static void parents_add_name(struct growth_parents *parents, const char *name)
{
    parents->for_services += text_get_length(name);
    parents->for_policies += text_get_length(name);
}

static uint64_t services_get_excess(const nm_list *services,
                                    struct growth_parents parents)
{
    uint64_t excess = 0;

    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        uint64_t name_bytes = parents.for_services + text_get_length(service->name);
        uint64_t bytes =
            parents.for_services + block_count_bytes(&nm_service_schema, service);

        /* Each variable can insert all names, and causes a search for its end. */
        for (const char *at = nm_s(service->name); *at; at++)
            if (*at == '$')
                bytes += name_bytes;
        excess += copies_get_excess(1 + (uint64_t)service->checks.n, bytes);
    }
    return excess;
}

static uint64_t task_get_excess(const struct nm_task *task, struct growth_parents parents)
{
    parents_add_name(&parents, task->name);
    return services_get_excess(&task->services, parents) +
           copies_get_excess(task->scaling_policies.n, parents.for_policies);
}

static uint64_t group_get_excess(const struct nm_task_group *group,
                                 struct growth_parents parents)
{
    uint64_t excess =
        copies_get_excess(group->tasks.n, block_count_bytes(&nm_restart_policy_schema,
                                                            group->restart_policy));

    parents_add_name(&parents, group->name);
    excess += services_get_excess(&group->services, parents);
    if (group->scaling)
        excess += copies_get_excess(1, parents.for_policies);
    for (uint32_t i = 0; i < group->tasks.n; i++)
        excess += task_get_excess(group->tasks.v[i], parents);
    return excess;
}

/* A diff names each part of a free-form value by all keys that lead to it. */
static uint64_t value_get_excess(const struct nm_value *value, uint64_t key_bytes)
{
    uint64_t excess = key_bytes > KEYS_FREE_BYTES ? key_bytes - KEYS_FREE_BYTES : 0;

    if (!value || (value->type != NM_LIST && value->type != NM_MAP))
        return excess;
    for (size_t i = 0; i < value->n; i++) {
        const char *key = value->type == NM_MAP ? value->k[i] : "0";

        excess += value_get_excess(value->v[i], key_bytes + strlen(key) + strlen("[]"));
    }
    return excess;
}

static uint64_t block_get_excess(const struct nomad_schema *schema, const void *block,
                                 uint64_t inherited);

/* The first entry of a list is free, because it multiplies nothing. */
static uint64_t entries_get_excess(uint64_t count, uint64_t inherited)
{
    return count ? copies_get_excess(count - 1, inherited) : 0;
}

static uint64_t member_get_excess(const struct nomad_field *field, const void *member,
                                  uint64_t inherited)
{
    const nm_strings_map *lists = member;
    const nm_list *blocks = member;
    const nm_dict *named = member;
    uint64_t excess = 0;

    switch (field->kind) {
    case NM_K_ANY:
        return value_get_excess(*(const struct nm_value *const *)member, 0);
    case NM_K_BLOCK:
        return block_get_excess(field->sub, *(const void *const *)member, inherited);
    case NM_K_STRINGS:
        return entries_get_excess(((const nomad_strings *)member)->n, inherited);
    case NM_K_MAP:
        return entries_get_excess(((const nomad_map *)member)->n, inherited);
    case NM_K_STRINGSMAP:
        for (uint32_t i = 0; i < lists->n; i++)
            excess += entries_get_excess(lists->v[i].n, inherited + strlen(lists->k[i]));
        return excess;
    case NM_K_LIST:
        for (uint32_t i = 0; i < blocks->n; i++)
            excess += block_get_excess(field->sub, blocks->v[i], inherited);
        return excess + entries_get_excess(blocks->n, inherited);
    case NM_K_DICT:
        for (uint32_t i = 0; i < named->n; i++)
            excess += block_get_excess(field->sub, named->v[i], inherited);
        return excess + entries_get_excess(named->n, inherited);
    default:
        return 0;
    }
}

/* Assumes that each entry of a list or map repeats all texts of the blocks around it.
 * This function follows the schema, so it also limits new members and new messages. */
static uint64_t block_get_excess(const struct nomad_schema *schema, const void *block,
                                 uint64_t inherited)
{
    uint64_t excess = 0;

    if (schema != &nm_template_schema) /* Its text is large, and nothing repeats it. */
        inherited += block_count_bytes(schema, block);
    for (uint32_t i = 0; block && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        excess += member_get_excess(field, NM_CAT_OFFSET(block, field), inherited);
    }
    return excess;
}

static uint64_t rules_count_bytes(const struct nomad_schema *schema, const nm_list *rules)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < rules->n; i++)
        bytes += RULE_BYTES + block_count_bytes(schema, rules->v[i]);
    return bytes;
}

static bool job_repeats_too_many_rules(const struct nm_job *job)
{
    uint64_t bytes = rules_count_bytes(&nm_constraint_schema, &job->constraints) +
                     rules_count_bytes(&nm_affinity_schema, &job->affinities) +
                     rules_count_bytes(&nm_spread_schema, &job->spreads);

    for (uint32_t i = 0; i < job->spreads.n; i++)
        if (job->spreads.v[i])
            bytes += rules_count_bytes(&nm_spread_target_schema,
                                       &NM_AT(nm_spread, job->spreads, i)->spread_target);
    return bytes > RULES_FREE_BYTES &&
           (bytes - RULES_FREE_BYTES) * job->task_groups.n > RULES_EXCESS_MAX_BYTES;
}

int jobspec_check_growth(const struct nm_job *job, struct nm_error *reterr)
{
    struct growth_parents parents = {
        .for_services = text_get_length(nm_empty(job->name) ? job->id : job->name),
        .for_policies = text_get_length(job->id),
    };
    uint64_t for_groups =
        text_get_length(job->consul_namespace) +
        block_count_bytes(&nm_update_strategy_schema, job->update) +
        block_count_bytes(&nm_reschedule_policy_schema, job->reschedule) +
        block_count_bytes(&nm_migrate_strategy_schema, job->migrate);
    uint64_t excess = copies_get_excess(job->task_groups.n, for_groups);

    if (job->multiregion && job->multiregion->regions.n > REGIONS_MAX)
        return nm_fail_http(reterr, 400, "the job has %u regions: the limit is %u",
                            job->multiregion->regions.n, REGIONS_MAX);
    if (job_repeats_too_many_rules(job))
        return nm_fail_http(reterr, 400,
                            "the constraints, affinities and spreads of the job are too "
                            "large for %u groups: shorten them, or split the job",
                            job->task_groups.n);
    excess += block_get_excess(&nm_job_schema, job, 0);
    parents_add_name(&parents, job->namespace);
    for (uint32_t i = 0; i < job->task_groups.n && excess < EXCESS_MAX_BYTES; i++)
        excess += group_get_excess(job->task_groups.v[i], parents);
    if (excess < EXCESS_MAX_BYTES)
        return 0;
    return nm_fail_http(reterr, 400,
                        "the blocks of the job inherit too much text: shorten the names "
                        "and settings of the job and of its groups, tasks and services");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the size of each task group, because a client processes a whole group in its
 * event loop. The code follows the schema, so a new list or map of a job has a limit,
 * too. bounds.tbl.h has the limits.
 *
 * The members of the job count toward each of its groups. */
#include "jobspec/agent_memory.h"
#include "jobspec/validate/validate.h"

/* A duration can be added to the current time, or to another one, without an overflow. */
#define DURATION_MAX_HOURS 1000000
#define DURATION_MAX_NS (DURATION_MAX_HOURS * NM_HOUR)
/* A client renews all identities of a group after half of the shortest ttl, but not
 * earlier than this (client/allocation/alloc_identity.c). */
#define RENEWAL_MIN_NS (10 * NM_SECOND)

#define ENTRY_BYTES 64u /* of a list or map, besides its text */

enum measure {
#define GROUP(name, what, max, block) name,
#include "jobspec/validate/bounds.tbl.h"
    MEASURE_COUNT
};

static const struct validate_size_limit {
    const char *what;
    uint64_t max;
    const struct nomad_schema *block; /* the measure counts these blocks; can be NULL */
} limits[MEASURE_COUNT] = {
#define GROUP(name, what, max, block) [name] = { what, max, block },
#include "jobspec/validate/bounds.tbl.h"
};

/* the number of variables that a task gets for one item (environment/taskenv.c) */
enum { META_VARIABLES = 2, UPSTREAM_VARIABLES = 6, PORT_VARIABLES = 10 };

struct validate_size {
    uint64_t of[MEASURE_COUNT];
    /* variables that each task of the group gets, and their bytes */
    uint64_t shared_variables, shared_bytes;
    uint64_t longest_task_name; /* in bytes; part of the names of variables for ports */
    int64_t shortest_ttl_ns;    /* of the identities */
    const char *long_duration;  /* API name of a member above DURATION_MAX_NS, or NULL */
    const char *long_text;      /* name of the member with LONGEST_TEXT */
    const struct nomad_schema *long_text_owner;
    /* API names of members that do not fit their type, or NULL. The command line and the
     * clients of Nomad could not decode any response with this job, such as the
     * allocations of a node. */
    const char *huge_number, *wrong_object;
    /* Start of a free-form text with a null character, or NULL. Policies would judge the
     * whole text, but drivers and these limits read only its start. */
    const char *cut_text;
    /* A key is not UTF-8. In JSON, it can equal another key, so policies would see only
     * one of the two entries. */
    bool has_invalid_key;
    /* A name is not UTF-8. JSON shows another name, so "job stop" would not find it. */
    bool has_invalid_name;
};

static void size_add_object(struct validate_size *size, const struct nomad_schema *schema,
                            const void *object);

static void size_add_text(struct validate_size *size, const char *text)
{
    size->of[TEXT_BYTES] += strlen(nm_s(text));
    for (const char *at = nm_s(text); (at = strchr(at, '$')) != NULL;)
        size->of[REFERENCES] += *++at == '{';
}

static bool text_is_utf8(const char *text)
{
    return nm_utf8_valid(nm_s(text), strlen(nm_s(text)));
}

/* Counts the entries of a list, or those of a map with its keys. */
static void size_add_entries(struct validate_size *size, uint64_t count,
                             const char *const *keys)
{
    size->of[ENTRIES] += count;
    size->of[LONGEST_LIST] = NM_MAX(size->of[LONGEST_LIST], count);
    for (uint64_t i = 0; keys && i < count; i++) {
        size->of[LONGEST_KEY] = NM_MAX(size->of[LONGEST_KEY], (uint64_t)strlen(keys[i]));
        size_add_text(size, keys[i]);
        if (!text_is_utf8(keys[i]))
            size->has_invalid_key = true;
    }
}

static void size_add_strings(struct validate_size *size, const nomad_strings *strings)
{
    size_add_entries(size, strings->n, NULL);
    for (uint32_t i = 0; i < strings->n; i++)
        size_add_text(size, strings->v[i]);
}

static void size_add_value(struct validate_size *size, const struct nm_value *value)
{
    if (value && value->type == NM_STRING) {
        size_add_text(size, value->s);
        if (strlen(value->s) < value->len)
            size->cut_text = value->s;
    }
    if (!value || (value->type != NM_LIST && value->type != NM_MAP))
        return;
    size_add_entries(size, value->n, value->type == NM_MAP ? value->k : NULL);
    for (size_t i = 0; i < value->n; i++)
        size_add_value(size, value->v[i]);
}

static void size_add_member(struct validate_size *size, const struct nomad_field *field,
                            const void *member)
{
    const nomad_map *map = member;
    const nm_strings_map *lists = member;
    const nm_list *blocks = member;
    const nm_dict *named = member;
    const nomad_duration *duration = member;

    switch (field->kind) {
    case NM_K_DURATION:
        if (duration->ns > DURATION_MAX_NS || duration->ns < -DURATION_MAX_NS)
            size->long_duration = field->api;
        break;
    case NM_K_STRING:
        size_add_text(size, *(const char *const *)member);
        break;
    case NM_K_STRINGS:
        size_add_strings(size, member);
        break;
    case NM_K_INTS:
        size_add_entries(size, ((const nm_ints *)member)->n, NULL);
        break;
    case NM_K_MAP:
        size_add_entries(size, map->n, map->k);
        for (uint32_t i = 0; i < map->n; i++)
            size_add_text(size, map->v[i]);
        break;
    case NM_K_STRINGSMAP:
        size_add_entries(size, lists->n, lists->k);
        for (uint32_t i = 0; i < lists->n; i++)
            size_add_strings(size, &lists->v[i]);
        break;
    case NM_K_ANY:
        size_add_value(size, *(const struct nm_value *const *)member);
        break;
    case NM_K_EMBED:
        size_add_object(size, field->sub, member);
        break;
    case NM_K_BLOCK:
        size_add_object(size, field->sub, *(const void *const *)member);
        break;
    case NM_K_LIST:
        size_add_entries(size, blocks->n, NULL);
        for (uint32_t i = 0; i < blocks->n; i++)
            size_add_object(size, field->sub, blocks->v[i]);
        break;
    case NM_K_DICT:
        size_add_entries(size, named->n, named->k);
        for (uint32_t i = 0; i < named->n; i++)
            size_add_object(size, field->sub, named->v[i]);
        break;
    default:
        break; /* Jobs have no lists or maps of the other kinds. */
    }
}

static uint64_t map_count_bytes(const nomad_map *map)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < map->n; i++)
        bytes += strlen(map->k[i]) + strlen(nm_s(map->v[i]));
    return bytes;
}

static void size_share_name(struct validate_size *size, uint64_t copies, const char *name)
{
    size->shared_variables += copies;
    size->shared_bytes += copies * strlen(nm_s(name));
}

static void size_share_meta(struct validate_size *size, const nomad_map *meta)
{
    size->shared_variables += META_VARIABLES * (uint64_t)meta->n;
    size->shared_bytes += META_VARIABLES * map_count_bytes(meta);
}

/* Counts names that become keys of `meta` in a dispatched job. */
static void size_add_keys(struct validate_size *size, const nomad_strings *keys)
{
    for (uint32_t i = 0; i < keys->n; i++)
        size->of[LONGEST_KEY] =
            NM_MAX(size->of[LONGEST_KEY], (uint64_t)strlen(nm_s(keys->v[i])));
}

/* Counts the environment variables that result from an object. */
static void size_add_variables(struct validate_size *size,
                               const struct nomad_schema *schema, const void *object)
{
    if (schema == &nm_task_schema) {
        const struct nm_task *task = object;

        size->of[VARIABLES] += task->env.n + META_VARIABLES * (uint64_t)task->meta.n;
        size->of[VARIABLE_BYTES] +=
            map_count_bytes(&task->env) + META_VARIABLES * map_count_bytes(&task->meta);
        size->shared_bytes += strlen(nm_s(task->kind));
        size->longest_task_name =
            NM_MAX(size->longest_task_name, (uint64_t)strlen(nm_s(task->name)));
    } else if (schema == &nm_task_group_schema) {
        const struct nm_task_group *group = object;

        size_share_meta(size, &group->meta);
        size_share_name(size, 2, group->name);
    } else if (schema == &nm_job_schema) {
        const struct nm_job *job = object;

        size_share_meta(size, &job->meta);
        size_share_name(size, 2, job->id);
        size_share_name(size, 1, job->name);
        size_share_name(size, 1, job->parent_id);
    } else if (schema == &nm_parameterized_job_config_schema) {
        const struct nm_parameterized_job_config *config = object;

        size_add_keys(size, &config->meta_optional);
        size_add_keys(size, &config->meta_required);
        for (uint32_t i = 0; i < config->meta_optional.n; i++)
            size_share_name(size, META_VARIABLES, config->meta_optional.v[i]);
    } else if (schema == &nm_port_schema) {
        size_share_name(size, PORT_VARIABLES, ((const struct nm_port *)object)->label);
    } else if (schema == &nm_consul_upstream_schema) {
        size_share_name(size, UPSTREAM_VARIABLES,
                        ((const struct nm_consul_upstream *)object)->destination_name);
    }
}

static void size_add_identity(struct validate_size *size,
                              const struct nm_workload_identity *identity)
{
    if (identity->ttl.ns > 0)
        size->shortest_ttl_ns = NM_MIN(size->shortest_ttl_ns, identity->ttl.ns);
}

/* Returns the name by which the API finds a job, group or task, or NULL. */
static const char *object_get_name(const struct nomad_schema *schema, const void *object)
{
    if (schema == &nm_job_schema)
        return ((const struct nm_job *)object)->id;
    if (schema == &nm_task_group_schema)
        return ((const struct nm_task_group *)object)->name;
    return schema == &nm_task_schema ? ((const struct nm_task *)object)->name : NULL;
}

/* Records the member if it does not fit its type in Nomad. The decoder of MessagePack
 * accepts such values, because it must read all that was stored earlier. */
static void size_check_type(struct validate_size *size, const struct nomad_schema *schema,
                            uint32_t row, const void *member)
{
    const struct nomad_field *field = nm_row(schema, row);
    uint32_t flags = nm_row_flags(schema, row);
    int bits = nm_integer_bits(flags);
    const struct nm_value *const *value = member;
    const int64_t *number = member;
    const nm_ints *ports = member;

    if (flags & NM_C_SERVER)
        return;
    if (flags & NM_C_KEYS && *value && (*value)->type != NM_MAP &&
        (*value)->type != NM_NULL)
        size->wrong_object = field->api;
    if (field->kind == NM_K_UINT && (*number < 0 || (bits < 64 && *number >> bits)))
        size->huge_number = field->api;
    if (field->kind == NM_K_INT && bits < 64 &&
        (*number < -(INT64_C(1) << (bits - 1)) || *number >= INT64_C(1) << (bits - 1)))
        size->huge_number = field->api;
    /* The only numbers that a job file has in a list are ports. */
    for (uint32_t i = 0; (int)field->kind == NM_K_INTS && i < ports->n; i++)
        if ((uint64_t)ports->v[i] > UINT16_MAX)
            size->huge_number = field->api;
}

static bool member_can_be_long(const struct nomad_schema *schema, uint32_t row)
{
#define TEXT(object, member)                                                             \
    if (schema == &object##_schema && row == object##_F_##member)                        \
        return true;
#include "jobspec/validate/bounds.tbl.h"
    return false;
}

/* Names, paths and the like are copied for groups, tasks, services or nodes. */
static void size_check_text(struct validate_size *size, const struct nomad_schema *schema,
                            uint32_t row, const char *const *text)
{
    if (nm_row(schema, row)->kind != NM_K_STRING || member_can_be_long(schema, row) ||
        strlen(nm_s(*text)) <= size->of[LONGEST_TEXT])
        return;
    size->of[LONGEST_TEXT] = strlen(*text);
    size->long_text_owner = schema;
    size->long_text =
        nm_row(schema, row)->name ? nm_row(schema, row)->name : nm_row(schema, row)->api;
}

/* Ports have a limit of their own. */
static uint64_t size_count_copied_bytes(const struct validate_size *size)
{
    return size->of[TEXT_BYTES] + (size->of[ENTRIES] - size->of[PORTS]) * ENTRY_BYTES;
}

/* Adds an object, which can be NULL, with everything in it. Omits the groups and the
 * author of a job. */
static void size_add_object(struct validate_size *size, const struct nomad_schema *schema,
                            const void *object)
{
    uint64_t bytes_before = size_count_copied_bytes(size);

    if (!object)
        return;
    for (size_t i = 0; i < MEASURE_COUNT; i++)
        size->of[i] += limits[i].block == schema;
    size_add_variables(size, schema, object);
    if (!text_is_utf8(object_get_name(schema, object)))
        size->has_invalid_name = true;
    if (schema == &nm_workload_identity_schema)
        size_add_identity(size, object);
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        size_check_type(size, schema, i, NM_CAT_OFFSET(object, field));
        size_check_text(size, schema, i, NM_CAT_OFFSET(object, field));
        if (field->sub != &nm_task_group_schema && field->sub != &nm_acl_token_schema)
            size_add_member(size, field, NM_CAT_OFFSET(object, field));
    }
    if (schema == &nm_network_resource_schema) /* each allocation stores a copy */
        size->of[NETWORK_BYTES] += size_count_copied_bytes(size) - bytes_before;
}

/* A client keeps the definition for each allocation, and cannot refuse it. */
static int size_check_reservation(const struct validate_size *size,
                                  const struct nm_task_group *group,
                                  struct nm_error *reterr)
{
    size_t bytes = size->of[TEXT_BYTES] + size->of[ENTRIES] * ENTRY_BYTES;

    if (bytes <= jobspec_get_assured_bytes(group))
        return 0;
    return nm_fail_http(reterr, 400,
                        "task group \"%.128s\" has a definition of %zu bytes. Raise "
                        "resources.memory of its tasks to more than %zu MB in total, or "
                        "move data to an artifact",
                        nm_s(group->name), bytes, bytes / ASSURED_BYTES_PER_MB);
}

int jobspec_check_size(const struct nm_job *job, struct nm_error *reterr)
{
    struct validate_size of_job = { .shortest_ttl_ns = INT64_MAX };

    size_add_object(&of_job, &nm_job_schema, job);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = NM_AT(nm_task_group, job->task_groups, i);
        struct validate_size size = of_job;

        size_add_object(&size, &nm_task_group_schema, group);
        if (size.cut_text)
            return nm_fail_http(
                reterr, 400,
                "task group \"%.128s\": a text has a null character after "
                "\"%.64s\". Remove this character",
                nm_s(group->name), size.cut_text);
        if (size.has_invalid_key)
            return nm_fail_http(reterr, 400,
                                "task group \"%.128s\": the name of a volume or a key of "
                                "a map is not valid UTF-8. Convert the job to UTF-8",
                                nm_s(group->name));
        if (size.has_invalid_name)
            return nm_fail_http(reterr, 400,
                                "the job's ID or the name of a group or task is not "
                                "valid UTF-8. Convert the job to UTF-8");
        if (size.long_duration)
            return nm_fail_http(
                reterr, 400,
                "task group \"%.128s\": the duration %s is too long. Write at most %dh",
                nm_s(group->name), size.long_duration, DURATION_MAX_HOURS);
        if (size.huge_number)
            return nm_fail_http(reterr, 400,
                                "task group \"%.128s\": the number %s is too large",
                                nm_s(group->name), size.huge_number);
        if (size.wrong_object)
            return nm_fail_http(reterr, 400,
                                "task group \"%.128s\": %s must be an object",
                                nm_s(group->name), size.wrong_object);
        size.of[LONGEST_NAME] = NM_MAX(strlen(nm_s(job->id)), strlen(nm_s(group->name)));
        size.of[LONGEST_NAME] = NM_MAX(size.of[LONGEST_NAME], size.longest_task_name);
        size.shared_bytes += size.of[PORTS] * size.longest_task_name;
        size.of[VARIABLES] += size.of[TASKS] * size.shared_variables;
        size.of[VARIABLE_BYTES] += size.of[TASKS] * size.shared_bytes;
        size.of[SIGNATURES] = size.of[IDENTITIES] * NM_MINUTE /
                              (uint64_t)NM_MAX(size.shortest_ttl_ns / 2, RENEWAL_MIN_NS);
        if (size.of[LONGEST_TEXT] > limits[LONGEST_TEXT].max &&
            size.of[LONGEST_NAME] <= limits[LONGEST_NAME].max)
            return nm_fail_http(
                reterr, 400,
                "task group \"%.128s\": the text %s (in %s) is too long. Write "
                "at most %llu bytes",
                nm_s(group->name), size.long_text, size.long_text_owner->name,
                (unsigned long long)limits[LONGEST_TEXT].max);
        for (size_t k = 0; k < MEASURE_COUNT; k++)
            if (size.of[k] > limits[k].max)
                return nm_fail_http(reterr, 400,
                                    "task group \"%.128s\" has %llu %s: the limit is "
                                    "%llu. Split the group, or move data to an artifact",
                                    nm_s(group->name), (unsigned long long)size.of[k],
                                    limits[k].what, (unsigned long long)limits[k].max);
        if (size_check_reservation(&size, group, reterr) < 0)
            return reterr->code;
    }
    return 0;
}

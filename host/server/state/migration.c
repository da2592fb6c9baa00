/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the problems of a migration from or to Nomad, and compares the states before and
 * after it (migration.h). The functions read snapshots, and need no running server. */
#include "server/state/migration.h"

#include "acl/acl.h"
#include "base/text/lines.h"
#include "jobspec/jobspec.h"
#include "server/state/restore.h"

int migration_record_of_table(enum store_table table)
{
    switch ((int)table) {
#define I(number, name)                                                                  \
    case STORE_##name:                                                                   \
        return number;
#include "server/state/import.tbl.h"
#undef I
    default:
        return -1;
    }
}

/* ---- problems of both directions --------------------------------------------------- */
static void job_check_outage(const struct nm_job *job, struct nm_buf *out)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group->disconnect && group->disconnect->stop_on_client_after.ns)
            nm_lines_printf(
                out,
                "Job %s/%s: the group \"%s\" stops if no server answers for %lld "
                "seconds. Remove stop_on_client_after until the migration is complete.\n",
                job->namespace, job->id, group->name,
                (long long)(group->disconnect->stop_on_client_after.ns / NM_SECOND));
    }
}

/* Reports work with a deadline that can pass while no server answers. */
static void store_check_deadlines(const struct store *store, struct nm_buf *out)
{
    struct store_iter rows = store_deployments(store, NULL);
    const struct nm_deployment *deployment;
    const struct nm_variable_encrypted *variable;

    while ((deployment = store_next(&rows)) != NULL)
        if (nm_state_is(deployment->status, NM_DEPLOYMENT_RUNNING))
            nm_lines_printf(
                out,
                "Job %s/%s: a deployment is running, and fails if its deadline "
                "passes during the migration. Wait for its end.\n",
                deployment->namespace, deployment->job_id);
    rows = store_nodes(store, NULL);
    for (const struct nm_node *node; (node = store_next(&rows)) != NULL;)
        if (node->drain_strategy)
            nm_lines_printf(out,
                            "Node %s: a drain is in progress, and stops all tasks if its "
                            "deadline passes during the migration. Wait for its end.\n",
                            node->name);
    rows = store_scan(store, STORE_BY_VARIABLES, 0, NULL, NULL, NULL);
    while ((variable = store_next(&rows)) != NULL)
        if (variable->lock && !nm_empty(variable->lock->id))
            nm_lines_printf(out,
                            "Variable %s/%s: the holder cannot renew its lock during the "
                            "migration, and can stop its work. Use a TTL that is much "
                            "longer than the migration.\n",
                            variable->namespace, variable->path);
}

/* ---- from Nomad -------------------------------------------------------------------- */
static void job_check_valid(const struct nm_job *stored, struct nm_buf *out)
{
    _cleanup_unref_ struct nm_job *job = NM_COPY(NULL, nm_job, stored);
    struct jobspec_warnings found = { 0 };

    jobspec_canonicalize(job, nm_arena_of(job));
    (void)jobspec_validate(job, nm_arena_of(job), &found);
    for (uint32_t i = 0; i < found.errors.n; i++)
        nm_lines_printf(
            out, "Job %s/%s: servers with default settings reject its next update: %s\n",
            job->namespace, job->id, found.errors.v[i]);
}

static void policies_check_valid(const struct store *store, struct nm_buf *out)
{
    struct store_iter policies =
        store_scan(store, STORE_BY_ACL_POLICIES, 0, NULL, NULL, NULL);

    for (const struct nm_acl_policy *policy; (policy = store_next(&policies)) != NULL;) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct nm_error error = { 0 };
        struct acl_policy *parsed;

        if (acl_policy_parse(nm_s(policy->rules), false, arena, &parsed, &error) < 0)
            nm_lines_printf(out, "Policy %s: the servers cannot read its rules: %s\n",
                            policy->name, error.what);
    }
}

/* Reports each allocation that the scheduler changes when it evaluates the jobs. */
static void scheduler_check_changes(struct store *take, int64_t now_ns,
                                    struct nm_buf *out)
{
    const struct simulation_changes nothing = { .evaluates_all = true, .now_ns = now_ns };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct nm_value *result, *changes;
    struct nm_error error = { 0 };

    if (simulation_run(take, &nothing, &json, &error) < 0 ||
        nm_value_from_json(arena, (const char *)json.p, json.n, &result, &error) < 0) {
        nm_lines_printf(out, "The jobs cannot be evaluated: %s\n", error.what);
        return;
    }
    changes = nm_value_get(result, "Changes");
    for (size_t i = 0; i < changes->n; i++)
        nm_lines_printf(
            out,
            "Job %s/%s: the scheduler will %s the allocation %s. If a deployment "
            "or a drain is in progress, wait for its end.\n",
            nm_value_get_str(changes->v[i], "Namespace", ""),
            nm_value_get_str(changes->v[i], "JobID", ""),
            nm_value_get_str(changes->v[i], "Change", ""),
            nm_value_get_str(changes->v[i], "Name", ""));
}

void migration_check_import(struct store *take, int64_t now_ns, struct nm_buf *out)
{
    struct store_iter jobs = store_jobs(take, NULL, NULL);
    struct nm_error error = { 0 };

    if (backup_check_keys(take, &error) < 0)
        nm_lines_printf(out, "The restore will fail: %s.\n", error.what);
    for (const struct nm_job *job; (job = store_next(&jobs)) != NULL;) {
        if (nm_state_is(job->status, NM_JOB_DEAD) || !nm_empty(job->parent_id))
            continue;
        job_check_outage(job, out);
        job_check_valid(job, out);
    }
    policies_check_valid(take, out);
    store_check_deadlines(take, out);
    scheduler_check_changes(take, now_ns, out);
}

/* ---- to Nomad ---------------------------------------------------------------------- */
static void node_check_client(const struct store *store, const struct nm_node *node,
                              struct nm_buf *out)
{
    struct store_iter allocs = store_allocs_by_node(store, node->id);
    const struct store_alloc *alloc = store_next_alloc(&allocs);

    while (alloc && alloc->is_client_terminal)
        alloc = store_next_alloc(&allocs);
    if (alloc && sched_node_client(node) == SCHED_CLIENT_OWN)
        nm_lines_printf(
            out,
            "Node %s: Nomad cannot verify the identities of this client and its "
            "tasks. Drain the node, and install Nomad on it.\n",
            node->name);
}

/* Reports features that are new values in fields of Nomad, such as a type of check. The
 * export keeps these values, and the constraints that they imply (jobspec/admit.c). */
static void group_check_client_features(const struct nm_job *job,
                                        const struct nm_task_group *group,
                                        struct nm_buf *out)
{
    static const struct {
        const char *target, *feature;
    } features[] = {
        { "${attr.checks.version}", "checks of the type command or of a private port" },
        { "${attr." NM_PROVIDERS_ATTRIBUTE "}",
          "replaced providers of services or secrets" },
    };

    for (uint32_t i = 0; i < group->constraints.n; i++) {
        const struct nm_constraint *constraint = group->constraints.v[i];

        for (size_t k = 0; k < NM_COUNT(features); k++)
            if (nm_streq(constraint->l_target, features[k].target))
                nm_lines_printf(out,
                                "Job %s/%s: the group \"%s\" needs %s, which the clients "
                                "of Nomad lack. Submit the job without %s.\n",
                                job->namespace, job->id, group->name, features[k].target,
                                features[k].feature);
    }
}

/* Reports allocations that their client may not have fetched yet. Our servers sign the
 * default identities at that time, and Nomad's servers when they place the allocation. */
static void allocs_check_fetched(const struct store *store, struct nm_buf *out)
{
    struct store_iter allocs = store_allocs(store, NULL);

    store_iter_set_transient(&allocs);
    for (const struct nm_alloc *alloc; (alloc = store_next(&allocs)) != NULL;)
        if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING) &&
            nm_state_is(alloc->desired_status, NM_DESIRED_RUN) && !alloc->task_states.n &&
            !export_can_sign(store, alloc))
            nm_lines_printf(out,
                            "Allocation %s: its client has not reported it, and Nomad "
                            "would start it without identities. Wait until it runs.\n",
                            alloc->id);
}

/* The objects that Nomad's format cannot contain. A table without a record in this format
 * and without a row here is an obstacle, so that no new table is omitted silently. */
static const struct {
    const char *objects;
    bool is_minor;    /* The export reports the loss, and needs no consent. */
    const char *name; /* in the option -accept-loss; NULL: the name of the table */
} losses[STORE_TABLES] = {
    [STORE_QUOTAS] = { "quotas", .name = "quotas" },
    [STORE_SENTINEL_POLICIES] = { "Sentinel policies", .name = "sentinel-policies" },
    [STORE_VOLUME_CLAIMS] = { "claims of sticky volumes", .name = "volume-claims" },
    [STORE_INTENTIONS] = { "intentions", .name = "intentions" },
    [STORE_MACHINE_BANS] = { "bans of machines", .name = "bans" },
    [STORE_QUEUED_JOBS] = { "places of jobs in queues", .name = "queues" },
    [STORE_JOBS] = { "additional fields of jobs", .name = "job-fields" },
    [STORE_NAMESPACES] = { "ingress settings of namespaces",
                           .name = "namespace-ingress" },
    [STORE_SCHEDULER_CONFIG] = { "settings for fair shares", .name = "fair-share" },
    [STORE_RECOMMENDATIONS] = { "recommendations", .is_minor = true },
    [STORE_ONE_TIME_TOKENS] = { "one-time tokens", .is_minor = true },
    [STORE_AUTOPILOT_CONFIG] = { "settings of autopilot", .is_minor = true },
    [STORE_AUTHORITY] = { "certificate authorities for tasks", .is_minor = true },
    [STORE_ROLLOUTS] = { "records of rollouts", .is_minor = true },
    [STORE_REGION_OUTAGES] = { "records of unreachable regions", .is_minor = true },
    [STORE_JOB_FAILOVERS] = { "records of failovers", .is_minor = true },
    [STORE_JOB_HEALTH] = { "records of the health of jobs", .is_minor = true },
    [STORE_JOB_ORDERS] = { "records of start orders", .is_minor = true },
    [STORE_KEPT_VARIABLES] = { "earlier versions of variables", .is_minor = true },
    [STORE_NODE_TOMBSTONES] = { "records of deleted nodes", .is_minor = true },
    [STORE_ALLOC_TOMBSTONES] = { "records of deleted allocations", .is_minor = true },
};

static const char *loss_get_name(enum store_table table)
{
    return losses[table].name ? losses[table].name : store_table_name(table);
}

/* Returns the number of rows that Nomad cannot restore, or only without some fields. */
static size_t loss_count_rows(const struct store *store, enum store_table table)
{
    struct store_iter rows;
    size_t count = 0;

    if (migration_record_of_table(table) < 0)
        return store_count(store, table);
    if (!losses[table].objects)
        return 0;
    rows = store_scan(store, (enum store_index_id)table, 0, NULL, NULL, NULL);
    for (const void *row; (row = store_next(&rows)) != NULL;) {
        if (table == STORE_SCHEDULER_CONFIG) /* An explicit false is no loss. */
            count += ((const struct nm_scheduler_configuration *)row)->fair_share;
        else
            count += nm_find_extension(store_table_schema(table), row, false) != NULL;
    }
    return count;
}

static void tables_list_omitted(const struct store *store, bool is_minor,
                                struct nm_buf *out)
{
    for (enum store_table table = 0; table < STORE_TABLES; table++) {
        size_t count = loss_count_rows(store, table);

        if (!count || losses[table].is_minor != is_minor)
            continue;
        nm_lines_printf(
            out, "The export omits all %s (%zu), because Nomad cannot restore them.",
            losses[table].objects ? losses[table].objects : store_table_name(table),
            count);
        if (!is_minor)
            nm_lines_printf(out, " This needs -accept-loss=%s.", loss_get_name(table));
        nm_buf_putc(out, '\n');
    }
}

int migration_check_losses(const struct store *store, const char *accepted,
                           struct nm_error *reterr)
{
    _cleanup_free_ char *list = nm_asprintf(",%s,", nm_s(accepted));
    _cleanup_(nm_buf_done) struct nm_buf needed = { 0 };
    bool is_accepted = true;

    for (enum store_table table = 0; table < STORE_TABLES; table++) {
        _cleanup_free_ char *item = nm_asprintf(",%s,", loss_get_name(table));

        if (losses[table].is_minor || !loss_count_rows(store, table))
            continue;
        nm_buf_printf(&needed, "%s%s", needed.n ? "," : "", loss_get_name(table));
        is_accepted &= nm_find_text(list, item) != NULL;
    }
    if (is_accepted)
        return 0;
    return nm_fail(reterr, -ENOTSUP,
                   "Nomad cannot restore some objects; 'inspect -migration' lists them. "
                   "To omit them, add -accept-loss=%s",
                   nm_buf_cstr(&needed));
}

void migration_list_minor_omissions(const struct store *store, struct nm_buf *out)
{
    struct store_iter allocs = store_allocs(store, NULL);
    size_t unsigned_count = 0;

    tables_list_omitted(store, true, out);
    store_iter_set_transient(&allocs);
    for (const struct nm_alloc *alloc; (alloc = store_next(&allocs)) != NULL;)
        unsigned_count +=
            !fsm_alloc_is_client_terminal(alloc) && !export_can_sign(store, alloc);
    if (unsigned_count)
        nm_lines_printf(
            out,
            "The export omits the default identities of allocations whose root key is "
            "external or missing (%zu). Running tasks keep their identities. If Nomad "
            "later denies the requests of a task, replace it with 'nomad alloc stop'.\n",
            unsigned_count);
}

void migration_check_export(const struct store *store, struct nm_buf *out)
{
    struct store_iter jobs = store_jobs(store, NULL, NULL),
                      nodes = store_nodes(store, NULL);
    struct nm_error error = { 0 };

    if (export_check_keys(store, &error) < 0)
        nm_lines_printf(out, "The export will fail: %s.\n", error.what);
    tables_list_omitted(store, false, out);
    for (const struct nm_node *node; (node = store_next(&nodes)) != NULL;)
        node_check_client(store, node, out);
    allocs_check_fetched(store, out);
    store_check_deadlines(store, out);
    for (const struct nm_job *job; (job = store_next(&jobs)) != NULL;) {
        const char *extension = nm_find_extension(&nm_job_schema, job, false);

        if (!nm_empty(job->parent_id))
            continue;
        if (!nm_state_is(job->status, NM_JOB_DEAD))
            job_check_outage(job, out);
        for (uint32_t i = 0; i < job->task_groups.n; i++)
            group_check_client_features(job, job->task_groups.v[i], out);
        if (extension)
            nm_lines_printf(
                out,
                "Job %s/%s: Nomad ignores the field %s. Remove it, or purge the job.\n",
                job->namespace, job->id, extension);
    }
}

/* ---- comparing --------------------------------------------------------------------- */
/* Returns the primary key of a row, with a slash between its parts. */
static const char *row_format_key(enum store_table table, const void *row,
                                  struct nm_arena *arena)
{
    static const struct {
        size_t count;
        struct {
            size_t offset;
            enum { KEY_STR, KEY_DOWN } kind;
        } parts[4];
    } keys[] = {
#define P(object, member, kind)                                                          \
    {                                                                                    \
        offsetof(struct object, member), KEY_##kind                                      \
    }
#define P_NONE                                                                           \
    {                                                                                    \
        0                                                                                \
    }
#define T(id, object, name, count, ...) { count, { __VA_ARGS__ } },
#define X(...)
#include "store/tables.tbl.h"
#undef P
#undef P_NONE
#undef T
#undef X
    };
    _cleanup_(nm_buf_done) struct nm_buf key = { 0 };

    for (size_t i = 0; i < keys[table].count; i++) {
        const void *member = (const char *)row + keys[table].parts[i].offset;

        if (i)
            nm_buf_putc(&key, '/');
        if (keys[table].parts[i].kind == KEY_STR)
            nm_buf_puts(&key, nm_s(*(const char *const *)member));
        else
            nm_buf_printf(&key, "%llu", (unsigned long long)*(const uint64_t *)member);
    }
    return nm_arena_str(arena, nm_buf_cstr(&key));
}

/* Returns true for members that change by themselves: indexes, times, the signing keys,
 * and the fingerprints that clients report again. */
static bool member_is_ignored(const struct nomad_schema *schema, uint32_t position)
{
    static const char *const names[] = {
        "Attributes",           "Drivers",      "ComputedClass",
        "CreateTime",           "Events",       "Hash",
        "IdentitySigningKeyID", "Job",          "JobVersions",
        "LastAllocUpdateIndex", "ModifyIndex",  "ModifyTime",
        "RestoreIndex",         "SigningKeyID", "StatusUpdatedAt",
        "WrappedKeys",
    };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(names[i], nm_row(schema, position)->api))
            return true;
    return nm_row_flags(schema, position) & NM_C_RPC_ONLY &&
           nm_row_flags(schema, position) & NM_C_ADDED;
}

/* Names the members that differ. Their values can be secrets. */
static void rows_compare(enum store_table table, const char *key, const void *before,
                         const void *after, struct nm_buf *out)
{
    const struct nomad_schema *schema = store_table_schema(table);
    _cleanup_(nm_buf_done) struct nm_buf members = { 0 };

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (!member_is_ignored(schema, i) &&
            !nm_field_equal(field, NM_CAT_OFFSET(before, field),
                            NM_CAT_OFFSET(after, field)))
            nm_buf_printf(&members, " %s", nm_s(field->api));
    }
    if (members.n)
        nm_lines_printf(out, "changed  %s %s:%s\n", store_table_name(table), key,
                        nm_buf_cstr(&members));
}

/* Returns the next row as tables.tbl.h describes it: an allocation is a record. */
static const void *table_next_row(enum store_table table, struct store_iter *rows)
{
    return table == STORE_ALLOCS ? store_next_alloc(rows) : store_next(rows);
}

static void tables_compare(enum store_table table, const struct store *before,
                           const struct store *after, struct nm_buf *out)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *unmatched = nm_map_new();
    struct store_iter rows =
        store_scan(after, (enum store_index_id)table, 0, NULL, NULL, NULL);
    const void *row;

    while ((row = table_next_row(table, &rows)) != NULL)
        nm_map_put(unmatched, row_format_key(table, row, arena), (void *)(uintptr_t)row);
    rows = store_scan(before, (enum store_index_id)table, 0, NULL, NULL, NULL);
    while ((row = table_next_row(table, &rows)) != NULL) {
        const char *key = row_format_key(table, row, arena);
        const void *other = nm_map_del(unmatched, key);

        if (!other)
            nm_lines_printf(out, "missing  %s %s\n", store_table_name(table), key);
        else if (table == STORE_ALLOCS)
            rows_compare(table, key, store_alloc_open(row), store_alloc_open(other), out);
        else
            rows_compare(table, key, row, other, out);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(unmatched, &iter);)
        nm_lines_printf(out, "new      %s %s\n", store_table_name(table), iter.key);
}

void migration_compare(const struct store *before, const struct store *after,
                       struct nm_buf *out)
{
    for (enum store_table table = 0; table < STORE_TABLES; table++) {
        bool is_enterprise = table == STORE_QUOTAS || table == STORE_SENTINEL_POLICIES;

        /* Each new leader creates evaluations. Their effects show in the allocations. */
        if (table != STORE_EVALS &&
            (is_enterprise || migration_record_of_table(table) >= 0))
            tables_compare(table, before, after, out);
    }
}

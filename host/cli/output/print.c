/* SPDX-License-Identifier: Apache-2.0 */
/* Prints objects for several commands: deployments, allocations, evaluations, and reasons
 * of failed placements. */
#include "base/clock.h"
#include "cli/cli_internal.h"
#include "model/model.h"

/* Returns true if a group of the deployment has this member (AutoRevert,
 * DesiredCanaries). */
static bool groups_have_member(const json_t *groups, const char *key)
{
    const char *name;
    json_t *g;

    json_object_foreach ((json_t *)(uintptr_t)groups, name, g)
        if (json_bool(g, key) || json_int(g, key))
            return true;
    return false;
}

static const char *group_deadline_format(struct cli *cli, const json_t *g)
{
    const char *by = json_text(g, "RequireProgressBy");
    struct nm_time time;

    if (!*by || nm_time_parse(by, &time) < 0 || nm_time_is_zero(time))
        return "N/A";
    return cli_timestamp(cli, nm_time_to_ns(time));
}

static void deployment_print_groups(struct cli *cli, const json_t *groups)
{
    bool revert = groups_have_member(groups, "AutoRevert"),
         canaries = groups_have_member(groups, "DesiredCanaries");
    struct cli_table table = { 0 };
    const char **names;
    size_t n;

    cli_sorted_keys(groups, &names, &n, cli->arena);
    cli_row(&table, "Task Group|%s%sDesired|%sPlaced|Healthy|Unhealthy|Progress Deadline",
            revert ? "Auto Revert|" : "", canaries ? "Promoted|" : "",
            canaries ? "Canaries|" : "");
    for (size_t i = 0; i < n; i++) {
        const json_t *g = json_member(groups, names[i]);
        char first[64] = "", second[64] = "", third[64] = "";
        if (revert)
            snprintf(first, sizeof first, "%s|",
                     json_bool(g, "AutoRevert") ? "true" : "false");
        if (canaries) {
            snprintf(second, sizeof second, "%s|",
                     !json_int(g, "DesiredCanaries") ? "N/A"
                     : json_bool(g, "Promoted")      ? "true"
                                                     : "false");
            snprintf(third, sizeof third, "%lld|",
                     (long long)json_int(g, "DesiredCanaries"));
        }
        cli_row(&table, "%s|%s%s%lld|%s%lld|%lld|%lld|%s", names[i], first, second,
                (long long)json_int(g, "DesiredTotal"), third,
                (long long)json_int(g, "PlacedAllocs"),
                (long long)json_int(g, "HealthyAllocs"),
                (long long)json_int(g, "UnhealthyAllocs"), group_deadline_format(cli, g));
    }
    cli_heading("Deployed");
    cli_table_print(&table, "");
}

/* Returns the name of the region, and the ID and status of its deployment of the same job
 * version. The caller owns the result. */
static json_t *region_read_deployment(struct cli *cli, const char *region,
                                      const json_t *d)
{
    json_auto_t *all = NULL;
    json_t *one, *found = NULL;
    size_t i;

    cli->region = region;
    if (cli_get(cli, &all, "/v1/job/%s/deployments",
                cli_esc(cli, json_text(d, "JobID"))) < 0)
        region = nm_arena_printf(cli->arena, "%s (error)", region);
    json_array_foreach (all, i, one)
        if (!found && json_int(one, "JobVersion") == json_int(d, "JobVersion"))
            found = one;
    return json_pack("{s:s, s:s, s:s}", "Region", region, "ID",
                     found ? cli_id(cli, json_text(found, "ID")) : "<none>", "Status",
                     found ? json_text(found, "Status") : "<none>");
}

/* Returns region_read_deployment() of each region, or NULL if the job cannot be read. */
static json_t *deployment_read_regions(struct cli *cli, const json_t *d)
{
    const char *region = cli->region, *ns = cli->ns;
    json_t *job = NULL, *rows = NULL, *r;
    const json_t *regions;
    const char **names;
    size_t i;

    cli->ns = json_text(d, "Namespace");
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(d, "JobID"))) == 0) {
        regions = json_member(json_member(job, "Multiregion"), "Regions");
        names = nm_arena_get_n(cli->arena, json_array_size(regions) + 1, sizeof *names);
        json_array_foreach ((json_t *)(uintptr_t)regions, i, r)
            names[i] = nm_arena_str(cli->arena, json_text(r, "Name"));
        qsort(names, json_array_size(regions), sizeof *names, nm_text_compare);
        rows = json_array();
        for (i = 0; i < json_array_size(regions); i++)
            json_array_append_new(rows, region_read_deployment(cli, names[i], d));
    }
    json_decref(job);
    cli->region = region;
    cli->ns = ns;
    return rows;
}

bool cli_deployment_has_failed_region(struct cli *cli, const json_t *deployment)
{
    json_auto_t *rows = deployment_read_regions(cli, deployment);
    json_t *row;
    size_t i;

    json_array_foreach (rows, i, row)
        if (nm_state_is(json_text(row, "Status"), NM_DEPLOYMENT_FAILED))
            return true;
    return false;
}

static void deployment_print_regions(struct cli *cli, const json_t *d)
{
    json_auto_t *rows = deployment_read_regions(cli, d);
    struct cli_table table = { 0 };
    json_t *row;
    size_t i;

    if (!rows)
        return;
    cli_row(&table, "Region|ID|Status");
    json_array_foreach (rows, i, row)
        cli_row(&table, "%s|%s|%s", json_text(row, "Region"), json_text(row, "ID"),
                json_text(row, "Status"));
    cli_heading("Multiregion Deployment");
    cli_table_print(&table, "");
}

void cli_print_deployment(struct cli *cli, const json_t *d, bool with_job)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", cli_id(cli, json_text(d, "ID")));
    if (with_job) {
        cli_row(&table, "Job ID|%s", json_text(d, "JobID"));
        cli_row(&table, "Job Version|%lld", (long long)json_int(d, "JobVersion"));
    }
    cli_row(&table, "Status|%s", json_text(d, "Status"));
    cli_row(&table, "Description|%s", json_text(d, "StatusDescription"));
    cli_kv_print(&table);
    if (json_bool(d, "IsMultiregion"))
        deployment_print_regions(cli, d);
    if (json_object_size(json_member(d, "TaskGroups")))
        deployment_print_groups(cli, json_member(d, "TaskGroups"));
}

void cli_print_allocs(struct cli *cli, const json_t *allocs, bool verbose)
{
    /* Allocations of a node are complete objects with their job, and need fewer columns.
     */
    bool whole = json_member(json_array_get(allocs, 0), "Job") != NULL;
    struct cli_table table = { 0 };
    int64_t now = nm_now_ns();
    json_t *a;
    size_t i;

    if (!json_array_size(allocs)) {
        puts("No allocations placed");
        return;
    }
    cli_row(&table, "ID|%sNode ID|%sTask Group|Version|Desired|Status|Created|Modified",
            verbose ? "Eval ID|" : "", verbose && !whole ? "Node Name|" : "");
    json_array_foreach (allocs, i, a)
        cli_row(&table, "%s|%s%s%s|%s%s%s|%lld|%s|%s|%s|%s",
                cli_id(cli, json_text(a, "ID")), verbose ? json_text(a, "EvalID") : "",
                verbose ? "|" : "", cli_id(cli, json_text(a, "NodeID")),
                verbose && !whole ? json_text(a, "NodeName") : "",
                verbose && !whole ? "|" : "", json_text(a, "TaskGroup"),
                (long long)(whole ? json_int(json_member(a, "Job"), "Version")
                                  : json_int(a, "JobVersion")),
                json_text(a, "DesiredStatus"), json_text(a, "ClientStatus"),
                verbose ? cli_timestamp(cli, json_int(a, "CreateTime"))
                        : cli_ago(cli, json_int(a, "CreateTime"), now),
                verbose ? cli_timestamp(cli, json_int(a, "ModifyTime"))
                        : cli_ago(cli, json_int(a, "ModifyTime"), now));
    cli_table_print(&table, "");
}

static const char *failures_text(const json_t *e)
{
    if (nm_state_is(json_text(e, "Status"), NM_EVAL_BLOCKED))
        return "N/A - In Progress";
    return json_object_size(json_member(e, "FailedTGAllocs")) ? "true" : "false";
}

void cli_print_evals(struct cli *cli, const json_t *evals)
{
    struct cli_table table = { 0 };
    json_t *e;
    size_t i;

    cli_row(&table, "ID|Priority|Triggered By|Status|Placement Failures");
    json_array_foreach (evals, i, e)
        cli_row(&table, "%s|%lld|%s|%s|%s", cli_id(cli, json_text(e, "ID")),
                (long long)json_int(e, "Priority"), json_text(e, "TriggeredBy"),
                json_text(e, "Status"), failures_text(e));
    cli_table_print(&table, "");
}

/* Prints "  * text: n nodes ..." for each member of a map of counts, sorted by name. */
static void counts_print(const json_t *m, const char *key, const char *indent,
                         const char *fmt)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const json_t *map = json_member(m, key);
    const char **names;
    size_t n;

    if (!map)
        return;
    cli_sorted_keys(map, &names, &n, arena);
    for (size_t i = 0; i < n; i++) {
        char line[1024];
        const char *p = fmt;
        size_t at = 0;
        for (; *p && at < sizeof line - 1; p++) {
            if (p[0] == '%' && p[1] == 's')
                at += (size_t)snprintf(line + at, sizeof line - at, "%s", names[i]), p++;
            else if (p[0] == '%' && p[1] == 'd')
                at += (size_t)snprintf(line + at, sizeof line - at, "%lld",
                                       (long long)json_int(map, names[i])),
                    p++;
            else
                line[at++] = *p;
            at = NM_MIN(at, sizeof line - 1);
        }
        line[at] = '\0';
        printf("%s* %s\n", indent, line);
    }
}

void cli_print_metric(const json_t *m, const char *indent)
{
    const json_t *dcs = json_member(m, "NodesAvailable");
    const char *dc;
    json_t *value;

    if (!json_int(m, "NodesEvaluated"))
        printf("%s* No nodes were eligible for evaluation\n", indent);
    json_object_foreach ((json_t *)(uintptr_t)dcs, dc, value)
        if (json_integer_value(value) == 0)
            printf("%s* No nodes are available in datacenter \"%s\"\n", indent, dc);
    counts_print(m, "ClassFiltered", indent, "Class \"%s\": %d nodes excluded by filter");
    counts_print(m, "ConstraintFiltered", indent,
                 "Constraint \"%s\": %d nodes excluded by filter");
    if (json_int(m, "NodesExhausted"))
        printf("%s* Resources exhausted on %lld nodes\n", indent,
               (long long)json_int(m, "NodesExhausted"));
    counts_print(m, "ClassExhausted", indent, "Class \"%s\" exhausted on %d nodes");
    counts_print(m, "DimensionExhausted", indent,
                 "Dimension \"%s\" exhausted on %d nodes");
    if (json_member(m, "QuotaExhausted")) {
        size_t i;
        json_array_foreach (json_member(m, "QuotaExhausted"), i, value)
            printf("%s* Quota limit hit \"%s\"\n", indent,
                   nm_s(json_string_value(value)));
    }
}

void cli_print_failures(const json_t *eval, const char *lead, const char *indent,
                        bool counts_too)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const json_t *groups = json_member(eval, "FailedTGAllocs");
    const char **names, *inner = nm_arena_printf(arena, "%s  ", indent);
    size_t n;

    if (!groups)
        return;
    cli_sorted_keys(groups, &names, &n, arena);
    for (size_t i = 0; i < n; i++) {
        const json_t *m = json_member(groups, names[i]);
        int64_t failed = json_int(m, "CoalescedFailures") + 1;

        if (i && !*lead)
            putchar('\n');
        printf("%s%sTask Group \"%s\"", indent, lead, names[i]);
        if (counts_too)
            printf(" (failed to place %lld allocation%s)", (long long)failed,
                   failed > 1 ? "s" : "");
        puts(":");
        cli_print_metric(m, inner);
    }
}

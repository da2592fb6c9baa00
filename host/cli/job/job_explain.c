/* SPDX-License-Identifier: Apache-2.0 */
/* Command job explain. */
#include "cli/cli_internal.h"

#define GROUPS_MAX 10 /* groups that are explained if none is named */

/* Returns the amount of an exhausted resource with its unit. */
static const char *amount_text(struct cli *cli, const json_t *node, const char *member)
{
    double n = json_double(node, member);

    if (!json_int(node, "Required"))
        return "-";
    return strcmp(json_text(node, "Reason"), "cpu") != 0
               ? cli_bytes(cli, n * 1048576)
               : nm_arena_printf(cli->arena, "%.0f MHz", n);
}

static void print_nodes(struct cli *cli, const json_t *nodes)
{
    struct cli_table table = { 0 };
    json_t *n;
    size_t i;

    cli_row(&table, "Node ID|Name|Fits|Reason|Required|Free");
    json_array_foreach ((json_t *)(uintptr_t)nodes, i, n)
        cli_row(&table, "%s|%s|%s|%s|%s|%s", cli_id(cli, json_text(n, "ID")),
                json_text(n, "Name"), json_bool(n, "Fits") ? "yes" : "no",
                json_text(n, "Reason"), amount_text(cli, n, "Required"),
                amount_text(cli, n, "Free"));
    cli_table_print(&table, "");
}

static void print_reasons(struct cli *cli, const json_t *reasons)
{
    struct cli_table table = { 0 };
    const char *reason;
    json_t *n;

    (void)cli;
    if (!json_object_size(reasons))
        return;
    cli_row(&table, "Reason|Nodes");
    json_object_foreach ((json_t *)(uintptr_t)reasons, reason, n)
        cli_row(&table, "%s|%lld", reason, (long long)json_integer_value(n));
    cli_table_print(&table, "");
    putchar('\n');
}

static void print_group(struct cli *cli, const json_t *g)
{
    long long waiting = json_int(g, "NotPlaced"), fitting = json_int(g, "FittingNodes"),
              all = json_int(g, "AllNodes");
    const json_t *order = json_member(g, "Order");

    printf("Task Group \"%s\"\n", json_text(g, "TaskGroup"));
    if (waiting)
        printf("%lld %s for a node.", waiting,
               waiting == 1 ? "allocation waits" : "allocations wait");
    else if (json_is_object(order))
        printf("The start order keeps allocations from starting.");
    else
        printf("All allocations have a node.");
    printf(" One more can run on %lld of %lld %s.\n\n", fitting, all,
           all == 1 ? "node" : "nodes");
    if (json_is_object(order)) {
        cli_print_group_order(cli, order);
        putchar('\n');
    }
    print_reasons(cli, json_member(g, "Reasons"));
    if (json_array_size(json_member(g, "Nodes")))
        print_nodes(cli, json_member(g, "Nodes"));
    else if (all)
        puts("The names of the nodes are omitted, because the token has no node:read "
             "permission.");
}

/* Adds the explanation of one group to `groups`. */
static int explain_group(struct cli *cli, const char *id, const char *group,
                         json_t *groups)
{
    json_t *one = NULL;

    if (cli_get(cli, &one, "/v1/job/%s/explain?group=%s&nodes=%s", cli_esc(cli, id),
                cli_esc(cli, group), cli_esc(cli, cli_value(cli, "n"))) < 0)
        return cli_fail("Error explaining the placement of group \"%s\": %s", group,
                        cli->err.what);
    json_array_append_new(groups, one);
    return 0;
}

static int explain_groups(struct cli *cli, const char *id, const json_t *job,
                          json_t *groups)
{
    json_t *g;
    size_t i;
    int r;

    if (cli->args_n == 2)
        return explain_group(cli, id, cli->args[1], groups);
    json_array_foreach (json_member(job, "TaskGroups"), i, g) {
        if (i == GROUPS_MAX)
            break;
        r = explain_group(cli, id, json_text(g, "Name"), groups);
        if (r)
            return r;
    }
    return 0;
}

/* Prints remedies for the groups that wait for a node. */
static void hint_waiting(struct cli *cli, const char *id, const json_t *job)
{
    const json_t *failing;
    json_t *evals = NULL;

    if (cli_get(cli, &evals, "/v1/job/%s/evaluations", cli_esc(cli, id)) == 0) {
        failing = cli_find_failing_eval(evals);
        if (failing)
            cli_hint_unplaced(cli, job, failing);
    }
    json_decref(evals);
}

int cli_job_explain(struct cli *cli)
{
    json_t *job = NULL, *groups = json_array(), *g;
    size_t i, all;
    const char *id;
    int r = cli_find_job_argument(cli, &id);

    if (!r && cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
        r = cli_fail("Error querying job: %s", cli->err.what);
    if (!r)
        r = explain_groups(cli, id, job, groups);
    all = json_array_size(json_member(job, "TaskGroups"));
    if (!r && !cli_print_formatted(cli, groups, &r)) {
        json_array_foreach (groups, i, g) {
            if (i)
                putchar('\n');
            print_group(cli, g);
        }
        if (cli->args_n < 2 && all > GROUPS_MAX)
            printf("\n%zu more groups are not shown. To see one of them, add its "
                   "name after the job ID.\n",
                   all - GROUPS_MAX);
        hint_waiting(cli, id, job);
    } else if (!r && cli->args_n < 2 && all > GROUPS_MAX) {
        cli_warn("The result has only the first %d of %zu groups. To get another one, "
                 "add its name after the job ID.",
                 GROUPS_MAX, all);
    }
    json_decref(groups);
    json_decref(job);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands eval list, eval status and eval delete. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include "base/clock.h"

static const char *failures_text(const json_t *e)
{
    if (nm_state_is(json_text(e, "Status"), NM_EVAL_BLOCKED) ||
        nm_state_is(json_text(e, "Status"), NM_EVAL_PENDING))
        return "N/A - In Progress";
    return json_object_size(json_member(e, "FailedTGAllocs")) ? "true" : "false";
}

static void print_list(struct cli *cli, json_t *list)
{
    struct cli_table table = { 0 };
    json_t *e;
    size_t i;

    cli_row(
        &table,
        "ID|Priority|Triggered By|Job ID|Namespace|Node ID|Status|Placement Failures");
    json_array_foreach (list, i, e)
        cli_row(&table, "%s|%lld|%s|%s|%s|%s|%s|%s", cli_id(cli, json_text(e, "ID")),
                (long long)json_int(e, "Priority"), json_text(e, "TriggeredBy"),
                json_text(e, "JobID"), json_text(e, "Namespace"),
                cli_id(cli, json_text(e, "NodeID")), json_text(e, "Status"),
                failures_text(e));
    cli_table_print(&table, "");
}

int cli_eval_list(struct cli *cli)
{
    static const char *const names[][2] = { { "per-page", "per_page" },
                                            { "page-token", "next_token" },
                                            { "filter", "filter" },
                                            { "job", "job" },
                                            { "status", "status" } };
    struct nm_buf buffer = { 0 };
    json_t *list = NULL;
    int r;

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (cli_given(cli, names[i][0]))
            nm_buf_printf(&buffer, "%c%s=%s", buffer.n ? '&' : '?', names[i][1],
                          cli_esc(cli, cli_value(cli, names[i][0])));
    r = cli_get_newest(cli, &list, "/v1/evaluations%s", nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    if (r < 0)
        return cli_fail("Error querying evaluations: %s", cli->err.what);
    if (cli_print_formatted_type(cli, "Evaluation", list, &r)) {
        json_decref(list);
        return r;
    }
    r = 0;
    if (!json_array_size(list))
        puts("No evals found");
    else
        print_list(cli, list);
    cli_print_next_page(cli);
    cli_web_set_link(cli, "View evaluations", "/ui/evaluations");
    json_decref(list);
    return r;
}

static void eval_print_summary(struct cli *cli, const json_t *e)
{
    struct cli_table table = { 0 };

    cli_row(&table, "ID|%s", cli_id(cli, json_text(e, "ID")));
    cli_row(&table, "Create Time|%s", cli_time(cli, json_int(e, "CreateTime")));
    cli_row(&table, "Modify Time|%s", cli_time(cli, json_int(e, "ModifyTime")));
    cli_row(&table, "Status|%s", json_text(e, "Status"));
    cli_row(&table, "Status Description|%s",
            *json_text(e, "StatusDescription") ? json_text(e, "StatusDescription")
                                               : json_text(e, "Status"));
    cli_row(&table, "Type|%s", json_text(e, "Type"));
    cli_row(&table, "TriggeredBy|%s", json_text(e, "TriggeredBy"));
    if (*json_text(e, "NodeID"))
        cli_row(&table, "Node ID|%s", cli_id(cli, json_text(e, "NodeID")));
    cli_row(&table, "Job ID|%s", json_text(e, "JobID"));
    cli_row(&table, "Namespace|%s", json_text(e, "Namespace"));
    cli_row(&table, "Priority|%lld", (long long)json_int(e, "Priority"));
    cli_row(&table, "Placement Failures|%s", failures_text(e));
    if (*json_text(e, "QuotaLimitReached"))
        cli_row(&table, "Quota Limit Reached|%s", json_text(e, "QuotaLimitReached"));
    cli_row(&table, "Previous Eval|%s", cli_id(cli, json_text(e, "PreviousEval")));
    cli_row(&table, "Next Eval|%s", cli_id(cli, json_text(e, "NextEval")));
    cli_row(&table, "Blocked Eval|%s", cli_id(cli, json_text(e, "BlockedEval")));
    cli_kv_print(&table);
}

static void eval_print_related(struct cli *cli, const json_t *e)
{
    const json_t *list = json_member(e, "RelatedEvals");
    struct cli_table table = { 0 };
    json_t *r;
    size_t i;

    if (!json_array_size(list))
        return;
    cli_heading("Related Evaluations");
    cli_row(&table, "ID|Priority|Triggered By|Node ID|Status|Description");
    json_array_foreach (list, i, r)
        cli_row(&table, "%s|%lld|%s|%s|%s|%s", cli_id(cli, json_text(r, "ID")),
                (long long)json_int(r, "Priority"), json_text(r, "TriggeredBy"),
                cli_id(cli, json_text(r, "NodeID")), json_text(r, "Status"),
                json_text(r, "StatusDescription"));
    cli_table_print(&table, "");
}

/* Prints the changes that the scheduler planned. More than five are printed only with
 * -verbose. */
static void eval_print_annotations(struct cli *cli, const json_t *e)
{
    static const char *const columns[][2] = { { "Ignore", "Ignore" },
                                              { "Place", "Place" },
                                              { "Stop", "Stop" },
                                              { "InPlace", "InPlaceUpdate" },
                                              { "Destructive", "DestructiveUpdate" },
                                              { "Migrate", "Migrate" },
                                              { "Canary", "Canary" },
                                              { "Preemptions", "Preemptions" },
                                              { "Reschedule Now", "RescheduleNow" },
                                              { "Reschedule Later", "RescheduleLater" },
                                              { "Disconnect", "Disconnect" },
                                              { "Reconnect", "Reconnect" } };
    const json_t *groups =
        json_member(json_member(e, "PlanAnnotations"), "DesiredTGUpdates");
    size_t n, shown = cli_flag(cli, "verbose") ? NM_COUNT(columns) : 5;
    struct nm_buf row = { 0 };
    struct cli_table table = { 0 };
    const char **names;

    cli_sorted_keys(groups, &names, &n, cli->arena);
    if (!n)
        return;
    for (size_t k = 0; k < shown; k++)
        nm_buf_printf(&row, "|%s", columns[k][0]);
    cli_row(&table, "Task Group%s", nm_buf_cstr(&row));
    for (size_t i = 0; i < n; i++) {
        nm_buf_clear(&row);
        for (size_t k = 0; k < shown; k++)
            nm_buf_printf(
                &row, "|%lld",
                (long long)json_int(json_member(groups, names[i]), columns[k][1]));
        cli_row(&table, "%s%s", names[i], nm_buf_cstr(&row));
    }
    nm_buf_done(&row);
    cli_heading("Plan Annotations");
    cli_table_print(&table, "");
}

int cli_eval_status(struct cli *cli)
{
    json_t *stub = NULL, *e = NULL, *allocs = NULL;
    const char *id;
    int r = cli_find_id(cli, "querying evaluation", "evaluation", "/v1/evaluations",
                        cli->args[0], print_list, &stub);

    if (r)
        return r;
    id = nm_arena_str(cli->arena, json_text(stub, "ID"));
    cli->ns = nm_arena_str(cli->arena, json_text(stub, "Namespace"));
    json_decref(stub);
    if (cli_flag(cli, "monitor"))
        return cli_monitor_eval(cli, id);
    if (cli_get(cli, &e, "/v1/evaluation/%s?related=true", id) < 0)
        return cli_fail("Error querying evaluation: %s", cli->err.what);
    if (cli_print_formatted_type(cli, "Evaluation", e, &r)) {
        json_decref(e);
        return r;
    }
    cli_web_set_link(cli, "View evaluation details",
                     nm_arena_printf(cli->arena, "/ui/evaluations?currentEval=%s", id));
    eval_print_summary(cli, e);
    eval_print_related(cli, e);
    eval_print_annotations(cli, e);
    if (cli_get_newest(cli, &allocs, "/v1/evaluation/%s/allocations", id) == 0 &&
        json_array_size(allocs)) {
        cli_heading("Placed Allocations");
        cli_print_allocs(cli, allocs, false);
    }
    if (json_object_size(json_member(e, "FailedTGAllocs"))) {
        cli_heading("Failed Placements");
        cli_print_failures(e, "", "", true);
        if (*json_text(e, "BlockedEval"))
            printf("\nEvaluation \"%s\" waiting for additional capacity to place "
                   "remainder\n",
                   cli_id(cli, json_text(e, "BlockedEval")));
        cli_hint_eval(cli, e);
    }
    json_decref(allocs);
    json_decref(e);
    return 0;
}

/* ---- eval delete ------------------------------------------------------------------- */
/* Checks that the evaluation broker is paused, because otherwise the broker could process
 * an evaluation that is being deleted. */
static int broker_check_paused(struct cli *cli)
{
    json_t *answer = NULL;
    const char *target;
    bool paused;

    if (cli_get(cli, &answer, "/v1/operator/scheduler/configuration") < 0)
        return cli_fail("Error querying scheduler configuration: %s", cli->err.what);
    paused = json_bool(json_member(answer, "SchedulerConfig"), "PauseEvalBroker");
    json_decref(answer);
    if (paused)
        return 0;
    target = cli_format_target(cli, NULL);
    printf("Evaluations can be deleted only while the evaluation broker is paused:\n"
           "  nomad operator scheduler set-config %s-pause-eval-broker=true\n"
           "  nomad eval delete %s...\n"
           "  nomad operator scheduler set-config %s-pause-eval-broker=false\n",
           target, target, target);
    return cli_fail("Eval broker is not paused");
}

/* Deletes the evaluations that `body` selects, and prints their number. The servers limit
 * the deletions of one request, and keep evaluations whose allocations run. */
static int evals_delete(struct cli *cli, json_t *body, int64_t match_count)
{
    int64_t count = 0, last_count;

    do {
        json_auto_t *answer = NULL;

        if (cli_request(cli, "DELETE", body, &answer, "/v1/evaluations") < 0)
            return cli_fail("Error deleting evaluation%s: %s",
                            match_count == 1 ? "" : "s", cli->err.what);
        last_count = json_int(answer, "Count");
        count += last_count;
    } while (last_count && count < match_count);
    printf("Successfully deleted %lld evaluation%s\n", (long long)count,
           count == 1 ? "" : "s");
    if (count < match_count)
        cli_warn("Evaluations that were kept, because their allocations are active: %lld",
                 (long long)(match_count - count));
    return 0;
}

int cli_eval_delete(struct cli *cli)
{
    const char *filter = cli_value(cli, "filter");
    json_t *body, *answer = NULL;
    int64_t count = 1;
    int r;

    if (!cli->args_n && nm_empty(filter))
        return cli_fail("Error validating command args and flags: evaluation ID or "
                        "filter flag required");
    if (cli->args_n && filter)
        return cli_fail("Error validating command args and flags: evaluation ID and "
                        "filter flag can't "
                        "be used together");
    if ((r = broker_check_paused(cli)))
        return r;
    if (filter && cli_get(cli, &answer, "/v1/evaluations/count?filter=%s",
                          cli_esc(cli, filter)) < 0)
        return cli_fail("Error counting evaluations: %s", cli->err.what);
    if (filter)
        count = json_int(answer, "Count");
    json_decref(answer);
    r = cli_confirm(cli,
                    nm_arena_printf(cli->arena,
                                    "Are you sure you want to delete %lld evaluation%s?",
                                    (long long)count, count == 1 ? "" : "s"));
    if (r <= 0)
        return r < 0;
    body = filter ? json_pack("{s:s}", "Filter", filter)
                  : json_pack("{s:[s]}", "EvalIDs", cli->args[0]);
    r = evals_delete(cli, body, count);
    json_decref(body);
    return r;
}

const char *cli_eval_time(struct cli *cli, const char *eval_id)
{
    const char *text = "";
    json_t *e = NULL;
    struct nm_time at;
    char left[40];
    int64_t ns;

    /* a delayed evaluation that has not started yet */
    if (cli_get(cli, &e, "/v1/evaluation/%s", eval_id) == 0 &&
        nm_state_is(json_text(e, "Status"), NM_EVAL_PENDING) &&
        nm_time_parse(json_text(e, "WaitUntil"), &at) == 0 && !nm_time_is_zero(at)) {
        ns = nm_time_to_ns(at) - nm_now_ns();
        nm_duration_text((NM_MAX(ns, 0) + NM_SECOND / 2) / NM_SECOND * NM_SECOND, left);
        text = nm_arena_printf(cli->arena, "%s from now", left);
    }
    json_decref(e);
    return text;
}

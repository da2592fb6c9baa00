/* SPDX-License-Identifier: Apache-2.0 */
/* Commands job scale and job scaling-events. */
#include "cli/cli_internal.h"

/* Finds the task group named *group. If *group is NULL and the job has exactly one group,
 * selects that group. Returns 0 with *group in the arena, or an exit code. */
static int scaled_group(struct cli *cli, const char *id, const char **group)
{
    json_t *status = NULL, *groups, *counts;
    const char *found = NULL, *name;

    /* The capability read-job-scaling allows reading this status, but not the job. */
    if (cli_get(cli, &status, "/v1/job/%s/scale", cli_esc(cli, id)) < 0)
        return cli_fail("Error querying job: %s", cli->err.what);
    groups = json_member(status, "TaskGroups");
    json_object_foreach (groups, name, counts)
        if (*group ? !strcmp(name, *group) : json_object_size(groups) == 1)
            found = nm_arena_str(cli->arena, name);
    if (!found) {
        if (*group)
            cli_fail("Group %s not found within job", *group);
        else
            cli_fail("Group name required");
        cli_hint_no_group(cli, status);
    }
    json_decref(status);
    *group = found;
    return found ? 0 : 1;
}

int cli_job_scale(struct cli *cli)
{
    const char *id, *group = cli->args_n == 3 ? cli->args[1] : NULL,
                    *index = cli_value(cli, "check-index");
    json_t *body, *answer = NULL;
    int64_t count, at = 0;
    int r;

    if (cli->args_n < 2 || cli->args_n > 3)
        return cli_fail_lines(cli->cmd->args_text);
    r = cli_find_job_to_change(cli, "", &id);
    if (r)
        return r;
    if (nm_parse_i64(cli->args[cli->args_n - 1], &count) < 0)
        return cli_fail("Failed to convert count string to int: strconv.Atoi: parsing "
                        "\"%s\": invalid syntax",
                        cli->args[cli->args_n - 1]);
    if (!nm_empty(index) && nm_parse_i64(index, &at) < 0)
        return cli_fail("Error parsing check-index value \"%s\": it must be a number",
                        index);
    r = scaled_group(cli, id, &group);
    if (r)
        return r;
    body =
        json_pack("{s:{s:s, s:s}, s:I, s:s}", "Target", "Job", id, "Group", group,
                  "Count", (json_int_t)count, "Message", "submitted using the Nomad CLI");
    if (!nm_empty(index)) {
        json_object_set_new(body, "EnforceIndex", json_true());
        json_object_set_new(body, "JobModifyIndex", json_integer(at));
    }
    r = cli_put(cli, body, &answer, "/v1/job/%s/scale", cli_esc(cli, id));
    json_decref(body);
    if (r < 0) {
        cli_fail("Error submitting scaling request: %s", cli->err.what);
        cli_hint_not_scaled(cli, id);
        return 1;
    }
    cli_print_job_warnings(stdout, NM_LINES_QUOTE, json_text(answer, "Warnings"));
    return cli_monitor_version(cli, id, answer, "Job scale successful");
}

/* ---- scaling events ---------------------------------------------------------------- */
static void event_row(struct cli *cli, struct cli_table *table, const char *group,
                      const json_t *e, bool errors)
{
    const char *count =
        json_member(e, "Count")
            ? nm_arena_printf(cli->arena, "%lld", (long long)json_int(e, "Count"))
            : "";
    const char *failed = json_bool(e, "Error") ? "true" : "false";

    if (cli_flag(cli, "verbose"))
        cli_row(table, "%s|%s|%lld|%s|%s|%s|%s", group, count,
                (long long)json_int(e, "PreviousCount"), failed, json_text(e, "Message"),
                json_text(e, "EvalID"), cli_timestamp(cli, json_int(e, "Time")));
    else
        cli_row(table, "%s|%s|%lld|%s%s%s", group, count,
                (long long)json_int(e, "PreviousCount"), errors ? failed : "",
                errors ? "|" : "", cli_timestamp(cli, json_int(e, "Time")));
}

static void print_events(struct cli *cli, const json_t *groups, const char **names,
                         size_t count)
{
    struct cli_table table = { 0 };
    bool errors = false;
    json_t *e;
    size_t k;

    for (size_t i = 0; i < count; i++)
        json_array_foreach (json_member(json_member(groups, names[i]), "Events"), k, e)
            errors |= json_bool(e, "Error");
    if (cli_flag(cli, "verbose"))
        cli_row(&table, "Task Group|Count|PrevCount|Error|Message|Eval ID|Date");
    else
        cli_row(&table, "Task Group|Count|PrevCount|%sDate", errors ? "Error|" : "");
    for (size_t i = 0; i < count; i++)
        json_array_foreach (json_member(json_member(groups, names[i]), "Events"), k, e)
            event_row(cli, &table, names[i], e, errors);
    cli_table_print(&table, "");
}

int cli_job_scaling_events(struct cli *cli)
{
    const char *id, **names;
    json_t *status = NULL;
    size_t n, events = 0;
    int r = cli_find_job_argument(cli, &id);

    if (r)
        return r;
    if (cli_get(cli, &status, "/v1/job/%s/scale", cli_esc(cli, id)) < 0)
        return cli_fail("Error listing scaling events: %s", cli->err.what);
    cli_sorted_keys(json_member(status, "TaskGroups"), &names, &n, cli->arena);
    for (size_t i = 0; i < n; i++)
        events += json_array_size(json_member(
            json_member(json_member(status, "TaskGroups"), names[i]), "Events"));
    if (events)
        print_events(cli, json_member(status, "TaskGroups"), names, n);
    else
        puts("No events found");
    json_decref(status);
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands recommendation apply, dismiss, info and list. */
#include <inttypes.h>

#include "cli/cli_internal.h"

/* ---- list and info ----------------------------------------------------------------- */
int cli_recommendation_list(struct cli *cli)
{
    const char *job = cli_value(cli, "job"), *group = cli_value(cli, "group"),
               *task = cli_value(cli, "task");
    struct cli_table table = { 0 };
    json_t *all = NULL, *x;
    size_t i;
    int r;

    if (cli_get(cli, &all, "/v1/recommendations?job=%s&group=%s&task=%s",
                cli_esc(cli, job ? job : ""), cli_esc(cli, group ? group : ""),
                cli_esc(cli, task ? task : "")) < 0)
        return cli_fail("Error listing recommendations: %s", cli->err.what);
    if (!cli_print_formatted(cli, all, &r)) {
        r = 0;
        if (!json_array_size(all))
            puts("No recommendations found");
        else
            cli_row(&table, "ID|Job|Group|Task|Resource|Value");
        json_array_foreach (all, i, x)
            cli_row(&table, "%s|%s|%s|%s|%s|%" PRId64, json_text(x, "ID"),
                    json_text(x, "JobID"), json_text(x, "Group"), json_text(x, "Task"),
                    json_text(x, "Resource"), json_int(x, "Value"));
        if (json_array_size(all))
            cli_table_print(&table, "");
    }
    json_decref(all);
    return r;
}

static void print_stats(const json_t *stats)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct cli_table table = { 0 };
    const char *names = "", *values = "", *name;
    json_t *value;

    json_object_foreach ((json_t *)(uintptr_t)stats, name, value) {
        names = nm_arena_printf(arena, "%s%s%s", names, *names ? "|" : "", name);
        values = nm_arena_printf(arena, "%s%s%.2f", values, *values ? "|" : "",
                                 json_number_value(value));
    }
    puts("\nStats");
    cli_row(&table, "%s", names);
    cli_row(&table, "%s", values);
    cli_table_print(&table, "");
}

static void print_meta(const json_t *meta)
{
    struct cli_table table = { 0 };
    const char *name;
    json_t *value;

    puts("\nMeta");
    json_object_foreach ((json_t *)(uintptr_t)meta, name, value) {
        char *text = json_is_string(value)
                         ? strdup(json_string_value(value))
                         : json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT);

        cli_row(&table, "%s|%s", name, text);
        free(text);
    }
    cli_kv_print(&table);
}

int cli_recommendation_info(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *x = NULL;
    int r;

    if (cli_get(cli, &x, "/v1/recommendation/%s", cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error reading recommendation: %s", cli->err.what);
    if (!cli_print_formatted(cli, x, &r)) {
        r = 0;
        cli_row(&table, "ID|%s", json_text(x, "ID"));
        cli_row(&table, "Namespace|%s", json_text(x, "Namespace"));
        cli_row(&table, "Job ID|%s", json_text(x, "JobID"));
        cli_row(&table, "Task Group|%s", json_text(x, "Group"));
        cli_row(&table, "Task|%s", json_text(x, "Task"));
        cli_row(&table, "Resource|%s", json_text(x, "Resource"));
        cli_row(&table, "Value|%" PRId64, json_int(x, "Value"));
        cli_row(&table, "Current|%" PRId64, json_int(x, "Current"));
        cli_kv_print(&table);
        if (json_object_size(json_member(x, "Stats")))
            print_stats(json_member(x, "Stats"));
        if (json_object_size(json_member(x, "Meta")))
            print_meta(json_member(x, "Meta"));
    }
    json_decref(x);
    return r;
}

/* ---- apply and dismiss ------------------------------------------------------------- */
static json_t *request_make(const struct cli *cli, const char *list)
{
    json_t *ids = json_array();

    for (int i = 0; i < cli->args_n; i++)
        json_array_append_new(ids, json_string(cli->args[i]));
    return json_pack("{s:o}", list, ids);
}

static const char *ids_join(struct cli *cli, const json_t *x)
{
    const char *all = "";
    json_t *id;
    size_t i;

    json_array_foreach (json_member(x, "Recommendations"), i, id)
        all = nm_arena_printf(cli->arena, "%s%s%s", all, i ? "," : "",
                              json_string_value(id));
    return all;
}

static void print_errors(struct cli *cli, const json_t *errors)
{
    struct cli_table table = { 0 };
    json_t *x;
    size_t i;

    puts("Errors");
    if (!json_array_size(errors)) {
        puts("None");
        return;
    }
    cli_row(&table, "IDs|Namespace|Job ID|Error");
    json_array_foreach (errors, i, x)
        cli_row(&table, "%s|%s|%s|%s", ids_join(cli, x), json_text(x, "Namespace"),
                json_text(x, "JobID"), json_text(x, "Error"));
    cli_table_print(&table, "");
}

static void print_updated_jobs(struct cli *cli, const json_t *updated)
{
    struct cli_table table = { 0 };
    const char *warnings;
    json_t *x;
    size_t i;

    puts("\nResults");
    if (!json_array_size(updated)) {
        puts("None");
        return;
    }
    cli_row(&table, "IDs|Namespace|Job ID|Eval ID|Warnings");
    json_array_foreach (updated, i, x) {
        warnings = json_text(x, "Warnings");
        cli_row(&table, "%s|%s|%s|%s|%s", ids_join(cli, x), json_text(x, "Namespace"),
                json_text(x, "JobID"), json_text(x, "EvalID"),
                *warnings ? warnings : "<none>");
    }
    cli_table_print(&table, "");
}

int cli_recommendation_apply(struct cli *cli)
{
    json_t *body = request_make(cli, "Apply"), *answer = NULL, *errors, *updated;
    const char *eval;
    int r;

    json_object_set_new(body, "PolicyOverride",
                        json_boolean(cli_flag(cli, "policy-override")));
    r = cli_request(cli, "POST", body, &answer, "/v1/recommendations/apply");
    json_decref(body);
    if (r < 0)
        return cli_fail("Error applying recommendations: %s", cli->err.what);
    errors = json_member(answer, "Errors");
    updated = json_member(answer, "UpdatedJobs");
    eval = json_text(json_array_get(updated, 0), "EvalID");
    if (!json_array_size(errors) && json_array_size(updated) == 1 && *eval &&
        !cli_flag(cli, "detach")) {
        cli->ns =
            nm_arena_str(cli->arena, json_text(json_array_get(updated, 0), "Namespace"));
        r = cli_monitor_eval(cli, eval);
    } else {
        print_errors(cli, errors);
        print_updated_jobs(cli, updated);
        r = json_array_size(errors) > 0;
    }
    json_decref(answer);
    return r;
}

int cli_recommendation_dismiss(struct cli *cli)
{
    json_t *body = request_make(cli, "Dismiss");
    int r = cli_request(cli, "POST", body, NULL, "/v1/recommendations/apply");

    json_decref(body);
    if (r < 0)
        return cli_fail("Error dismissing recommendations: %s", cli->err.what);
    puts("Successfully dismissed recommendations");
    return 0;
}

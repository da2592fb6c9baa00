/* SPDX-License-Identifier: Apache-2.0 */
/* Commands deployment list, status, fail, promote, pause, resume and unblock. */
#include "cli/cli_internal.h"

static void print_deployments(struct cli *cli, json_t *list)
{
    struct cli_table table = { 0 };
    json_t *d;
    size_t i;

    if (!json_array_size(list)) {
        puts("No deployments found");
        return;
    }
    cli_row(&table, "ID|Job ID|Job Version|Status|Description");
    json_array_foreach (list, i, d)
        cli_row(&table, "%s|%s|%lld|%s|%s", cli_id(cli, json_text(d, "ID")),
                json_text(d, "JobID"), (long long)json_int(d, "JobVersion"),
                json_text(d, "Status"), json_text(d, "StatusDescription"));
    cli_table_print(&table, "");
}

int cli_deployment_list(struct cli *cli)
{
    const char *filter = cli_value(cli, "filter");
    json_t *list = NULL;
    int r = filter ? cli_get_newest(cli, &list, "/v1/deployments?filter=%s",
                                    cli_esc(cli, filter))
                   : cli_get_newest(cli, &list, "/v1/deployments");

    if (r < 0)
        return cli_fail("Error retrieving deployments: %s", cli->err.what);
    if (!cli_print_formatted_type(cli, "Deployment", list, &r)) {
        r = 0;
        print_deployments(cli, list);
    }
    json_decref(list);
    return r;
}

static int find_deployment(struct cli *cli, const char *id, json_t **ret)
{
    int r = cli_find_id(cli, "retrieving deployment", "deployment", "/v1/deployments", id,
                        print_deployments, ret);

    if (r == 0)
        cli->ns = nm_arena_str(cli->arena, json_text(*ret, "Namespace"));
    return r;
}

int cli_deployment_status(struct cli *cli)
{
    json_t *d = NULL;
    int r;

    if (!cli->args_n)
        return cli_deployment_list(cli);
    r = find_deployment(cli, cli->args[0], &d);
    if (r)
        return r;
    if (cli_flag(cli, "monitor"))
        r = cli_monitor_deployment(cli, json_text(d, "ID"));
    else if (!cli_print_formatted_type(cli, "Deployment", d, &r)) {
        cli_print_deployment(cli, d, true);
        cli_hint_promotion(cli, d, false);
        cli_web_set_link(cli, "View all deployments for this job",
                         nm_arena_printf(cli->arena, "%s/deployments",
                                         cli_web_job_path(cli, json_text(d, "JobID"),
                                                          json_text(d, "Namespace"))));
    }
    json_decref(d);
    return r;
}

static int deployment_change(struct cli *cli, const char *verb, const char *doing,
                             json_t *body, const char *id)
{
    json_t *answer = NULL;
    const char *eval;
    int r = cli_put(cli, body, &answer, "/v1/deployment/%s/%s", verb, id);

    json_decref(body);
    if (r < 0) {
        if (cli->cmd->run == cli_job_promote)
            cli_fail("Error promoting deployment \"%s\" for job \"%s\": %s", id,
                     cli->args[0], cli->err.what);
        else
            cli_fail("Error %s deployment: %s", doing, cli->err.what);
        cli_hint_not_promoted(cli, id);
        return 1;
    }
    eval = nm_arena_str(cli->arena, json_text(answer, "EvalID"));
    json_decref(answer);
    if (!strcmp(verb, "fail"))
        printf("Deployment \"%s\" failed\n\n", id);
    if (!strcmp(verb, "unblock")) /* Only a change creates an evaluation. */
        printf("Deployment \"%s\" %s\n\n", id, *eval ? "unblocked" : "was not blocked");
    if (!*eval || cli_flag(cli, "detach")) {
        printf("Evaluation ID: %s\n", eval);
        return 0;
    }
    return cli_monitor_eval(cli, eval);
}

int cli_deployment_fail(struct cli *cli)
{
    json_t *d = NULL;
    int r = find_deployment(cli, cli->args[0], &d);

    if (r)
        return r;
    r = deployment_change(cli, "fail", "failing", json_object(), json_text(d, "ID"));
    json_decref(d);
    return r;
}

int cli_promote_deployment(struct cli *cli, const json_t *deployment)
{
    const char *const *groups, *id = json_text(deployment, "ID");
    size_t n = cli_list(cli, "group", &groups), unknown_count = 0;
    json_t *body, *list;

    /* The servers ignore such groups, as in Nomad. */
    for (size_t i = 0; i < n; i++) {
        if (json_member(json_member(deployment, "TaskGroups"), groups[i]))
            continue;
        cli_warn("Deployment \"%s\" has no group \"%s\"", cli_id(cli, id), groups[i]);
        unknown_count++;
    }
    if (n && unknown_count == n)
        return cli_fail("No group was promoted");
    body = json_pack("{s:s, s:b}", "DeploymentID", id, "All", n == 0);
    list = json_array();
    for (size_t i = 0; i < n; i++)
        json_array_append_new(list, json_string(groups[i]));
    if (n)
        json_object_set(body, "Groups", list);
    json_decref(list);
    return deployment_change(cli, "promote", "promoting", body, id);
}

int cli_deployment_promote(struct cli *cli)
{
    json_t *d = NULL;
    int r = find_deployment(cli, cli->args[0], &d);

    if (r)
        return r;
    r = cli_promote_deployment(cli, d);
    json_decref(d);
    return r;
}

/* Pauses or resumes a deployment. *ret_eval is the resulting evaluation. */
static int set_paused(struct cli *cli, const char *id, bool pause, const char **ret_eval)
{
    json_t *body = json_pack("{s:s, s:b}", "DeploymentID", id, "Pause", pause),
           *answer = NULL;
    int r = cli_put(cli, body, &answer, "/v1/deployment/pause/%s", id);

    json_decref(body);
    if (r < 0)
        return cli_fail("Error %s deployment: %s", pause ? "pausing" : "resuming",
                        cli->err.what);
    *ret_eval = nm_arena_str(cli->arena, json_text(answer, "EvalID"));
    json_decref(answer);
    printf("Deployment \"%s\" %s\n", id, pause ? "paused" : "resumed");
    return 0;
}

int cli_deployment_pause(struct cli *cli)
{
    const char *eval;
    json_t *d = NULL;
    int r = find_deployment(cli, cli->args[0], &d);

    if (r == 0)
        r = set_paused(cli, json_text(d, "ID"), true, &eval);
    json_decref(d);
    return r;
}

int cli_deployment_resume(struct cli *cli)
{
    const char *eval = "";
    json_t *d = NULL;
    int r = find_deployment(cli, cli->args[0], &d);

    if (r == 0)
        r = set_paused(cli, json_text(d, "ID"), false, &eval);
    json_decref(d);
    if (r || !*eval)
        return r;
    if (!cli_flag(cli, "detach")) {
        putchar('\n');
        return cli_monitor_eval(cli, eval);
    }
    printf("Evaluation ID: %s\n", eval);
    return 0;
}

int cli_deployment_unblock(struct cli *cli)
{
    json_t *d = NULL;
    int r = find_deployment(cli, cli->args[0], &d);

    if (r)
        return r;
    r = deployment_change(cli, "unblock", "unblocking",
                          json_pack("{s:s}", "DeploymentID", json_text(d, "ID")),
                          json_text(d, "ID"));
    json_decref(d);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands job inspect, job allocs and job deployments. */
#include "cli/cli_internal.h"

/* Prints the submitted source, and with -with-vars its variables. */
/* Prints the values of -var without a table, which would change their text. */
static void print_variable_flags(struct cli *cli, const json_t *flags)
{
    const char **names;
    size_t count;
    int width = 0;

    cli_sorted_keys(flags, &names, &count, cli->arena);
    for (size_t i = 0; i < count; i++)
        width = NM_MAX(width, (int)strlen(names[i]));
    for (size_t i = 0; i < count; i++) {
        printf("%-*s = ", width, names[i]);
        puts(json_text(flags, names[i]));
    }
    if (!count)
        putchar('\n');
}

static void print_source(struct cli *cli, const json_t *sub)
{
    puts(json_text(sub, "Source"));
    if (!cli_flag(cli, "with-vars"))
        return;
    puts("Variables:");
    if (*json_text(sub, "Variables"))
        puts(json_text(sub, "Variables"));
    print_variable_flags(cli, json_member(sub, "VariableFlags"));
}

int cli_job_inspect(struct cli *cli)
{
    const char *id, *version = cli_value(cli, "version");
    json_t *job = NULL, *versions = NULL, *value, *out;
    size_t i;
    uint64_t expected = 0;
    int r;

    if (cli_flag(cli, "with-vars") && !cli_flag(cli, "hcl"))
        return cli_fail("can only use -with-vars with -hcl");
    r = cli_find_job_argument(cli, &id);
    if (r)
        return r;
    if (version && cli_parse_uint(cli, version, &expected) < 0)
        return cli_fail("Error parsing version value \"%s\": %s", version, cli->err.what);
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error inspecting job: %s", cli->err.what);
    if (version) {
        json_t *found = NULL;
        if (cli_get(cli, &versions, "/v1/job/%s/versions", cli_esc(cli, id)) < 0) {
            json_decref(job);
            return cli_fail("Error inspecting job: %s", cli->err.what);
        }
        json_array_foreach (json_member(versions, "Versions"), i, value)
            if ((uint64_t)json_int(value, "Version") == expected)
                found = json_incref(value);
        json_decref(versions);
        json_decref(job);
        if (!found)
            return cli_fail(
                "Error inspecting job: job \"%s\" with version %s couldn't be found", id,
                version);
        job = found;
    }
    if (cli_flag(cli, "hcl")) {
        json_t *sub = NULL;
        r = cli_get(cli, &sub, "/v1/job/%s/submission?version=%lld", cli_esc(cli, id),
                    (long long)json_int(job, "Version"));
        if (r < 0)
            r = cli_fail("Error inspecting job: %s", cli->err.what);
        else
            print_source(cli, sub);
        json_decref(sub);
    } else if (!cli_print_formatted_type(cli, "Job", job, &r)) {
        r = 0;
        out = json_pack("{s:o}", "Job", cli_json_normalize("Job", job));
        cli_print_json(out);
        json_decref(out);
    }
    json_decref(job);
    return r;
}

int cli_job_allocs(struct cli *cli)
{
    const char *id;
    json_t *list = NULL;
    int r = cli_find_job_argument(cli, &id);

    if (r)
        return r;
    if (cli_get_newest(cli, &list, "/v1/job/%s/allocations?all=%s", cli_esc(cli, id),
                       cli_flag(cli, "all") ? "true" : "false") < 0)
        return cli_fail("Error querying job: %s", cli->err.what);
    if (!cli_print_formatted_type(cli, "AllocListStub", list, &r)) {
        r = 0;
        cli_print_allocs(cli, list, cli_flag(cli, "verbose"));
    }
    json_decref(list);
    return r;
}

int cli_job_deployments(struct cli *cli)
{
    struct cli_table table = { 0 };
    const char *id;
    json_t *list = NULL, *d;
    size_t i;
    int r = cli_find_job_argument(cli, &id);

    if (r)
        return r;
    if (cli_flag(cli, "latest"))
        r = cli_get(cli, &list, "/v1/job/%s/deployment", cli_esc(cli, id));
    else
        r = cli_get_newest(cli, &list, "/v1/job/%s/deployments?all=%s", cli_esc(cli, id),
                           cli_flag(cli, "all") ? "true" : "false");
    if (r < 0)
        return cli_fail("Error retrieving deployments: %s", cli->err.what);
    if (cli_print_formatted_type(cli, "Deployment", list, &r)) {
        json_decref(list);
        return r;
    }
    r = 0;
    if (json_is_object(list)) {
        cli_print_deployment(cli, list, true);
    } else if (!json_array_size(list)) {
        puts(cli_flag(cli, "latest") ? "No deployment found" : "No deployments found");
    } else {
        cli_row(&table, "ID|Job ID|Job Version|Status|Description");
        json_array_foreach (list, i, d)
            cli_row(&table, "%s|%s|%lld|%s|%s", cli_id(cli, json_text(d, "ID")),
                    json_text(d, "JobID"), (long long)json_int(d, "JobVersion"),
                    json_text(d, "Status"), json_text(d, "StatusDescription"));
        cli_table_print(&table, "");
    }
    json_decref(list);
    return r;
}

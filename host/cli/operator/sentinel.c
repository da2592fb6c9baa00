/* SPDX-License-Identifier: Apache-2.0 */
/* Commands sentinel apply, delete, list and read. */
#include "cli/cli_internal.h"

int cli_sentinel_list(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *all = NULL, *p;
    size_t i;

    if (cli_get(cli, &all, "/v1/sentinel/policies") < 0)
        return cli_fail("Error listing Sentinel policies: %s", cli->err.what);
    if (!json_array_size(all)) {
        puts("No policies found");
    } else {
        cli_row(&table, "Name|Scope|Enforcement Level|Description");
        json_array_foreach (all, i, p)
            cli_row(&table, "%s|%s|%s|%s", json_text(p, "Name"), json_text(p, "Scope"),
                    json_text(p, "EnforcementLevel"), json_text(p, "Description"));
        cli_table_print(&table, "");
    }
    json_decref(all);
    return 0;
}

int cli_sentinel_read(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *p = NULL;

    if (cli_get(cli, &p, "/v1/sentinel/policy/%s", cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error querying Sentinel policy: %s", cli->err.what);
    if (!cli_flag(cli, "raw")) {
        cli_row(&table, "Name|%s", json_text(p, "Name"));
        cli_row(&table, "Scope|%s", json_text(p, "Scope"));
        cli_row(&table, "Enforcement Level|%s", json_text(p, "EnforcementLevel"));
        cli_row(&table, "Description|%s", json_text(p, "Description"));
        cli_kv_print(&table);
        puts("Policy:\n");
    }
    puts(json_text(p, "Policy"));
    json_decref(p);
    return 0;
}

int cli_sentinel_delete(struct cli *cli)
{
    if (cli_request(cli, "DELETE", NULL, NULL, "/v1/sentinel/policy/%s",
                    cli_esc(cli, cli->args[0])) < 0)
        return cli_fail("Error deleting Sentinel policy: %s", cli->err.what);
    printf("Successfully deleted \"%s\" Sentinel policy!\n", cli->args[0]);
    return 0;
}

/* Returns true if a stored policy with this name can refuse requests. */
static bool policy_is_mandatory(struct cli *cli, const char *name)
{
    json_auto_t *policy = NULL;

    return cli_get(cli, &policy, "/v1/sentinel/policy/%s", cli_esc(cli, name)) == 0 &&
           nm_has_suffix(json_text(policy, "EnforcementLevel"), "-mandatory");
}

int cli_sentinel_apply(struct cli *cli)
{
    const char *name = cli->args[0], *path = cli->args[1],
               *level = cli_value(cli, "level"),
               *description = cli_value(cli, "description");
    struct nm_buf text = { 0 };
    json_t *body;
    bool is_lowered;
    int r;

    if (!cli_value(cli, "scope"))
        return cli_fail("-scope flag is required");
    r = cli_read_text(cli, path, NM_HCL_FILE_MAX, &text); /* "-" is stdin */
    if (r < 0)
        return cli_fail("Failed to read file: open %s: %s", path, cli_errno(r));
    body = json_pack("{s:s, s:s, s:s, s:s, s:s}", "Name", name, "Description",
                     description ? description : "", "Scope", cli_value(cli, "scope"),
                     "EnforcementLevel", level ? level : "advisory", "Policy",
                     nm_buf_cstr(&text));
    nm_buf_done(&text);
    if (!body)
        return cli_fail("The policy in %s is not valid UTF-8 text", path);
    is_lowered = !cli_given(cli, "level") && policy_is_mandatory(cli, name);
    r = cli_request(cli, "PUT", body, NULL, "/v1/sentinel/policy/%s", cli_esc(cli, name));
    json_decref(body);
    if (r < 0)
        return cli_fail("Error writing Sentinel policy: %s", cli->err.what);
    printf("Successfully wrote \"%s\" Sentinel policy!\n", name);
    if (is_lowered)
        cli_warn("Warning: the policy was mandatory. It is now advisory and refuses "
                 "nothing. To enforce it, repeat the command with -level");
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands license get and operator utilization: the features and the size of a cluster.
 */
#include "base/clock.h"
#include "cli/cli_internal.h"

int cli_license_get(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *answer = NULL, *feature;
    const json_t *license;
    const char *end;
    size_t i;

    if (cli_get(cli, &answer, "/v1/operator/license") < 0)
        return cli_fail("Error getting license: %s", cli->err.what);
    license = json_member(answer, "License");
    if (!license) {
        json_decref(answer);
        return cli_fail("Error getting license: the agent does not list its features");
    }
    end = json_text(license, "ExpirationTime");
    cli_row(&table, "Product|%s", json_text(license, "Product"));
    cli_row(&table, "License ID|%s", json_text(license, "LicenseID"));
    cli_row(&table, "Expires At|%s", nm_has_prefix(end, "9999-") ? "never" : end);
    cli_kv_print(&table);
    cli_heading("Features");
    json_array_foreach (json_member(license, "Features"), i, feature)
        printf("%s\n", nm_s(json_string_value(feature)));
    json_decref(answer);
    return 0;
}

/* Returns the report that an answer contains as base64, or NULL. */
static json_t *utilization_decode(const json_t *answer)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    const char *bundle = json_text(answer, "Bundle");

    if (nm_unbase64(&text, bundle, strlen(bundle), false) < 0)
        return NULL;
    return json_loads(nm_buf_cstr(&text), 0, NULL);
}

int cli_operator_utilization(struct cli *cli)
{
    _cleanup_(nm_buf_done) struct nm_buf file = { 0 };
    _cleanup_free_ char *text = NULL;
    const char *path = cli_value(cli, "output"), *message = cli_value(cli, "message");
    json_t *answer = NULL, *report;

    if (cli_request(cli, "POST", NULL, &answer, "/v1/operator/utilization%s",
                    cli_flag(cli, "today-only") ? "?today=true" : "") < 0)
        return cli_fail("Error generating bundle: %s", cli->err.what);
    report = utilization_decode(answer);
    json_decref(answer);
    if (!report)
        return cli_fail("Error generating bundle: the answer contains no report");
    if (message)
        json_object_set_new(report, "message", json_string(message));
    text = json_dumps(report, JSON_INDENT(2));
    json_decref(report);
    nm_buf_printf(&file, "%s\n", nm_s(text));
    if (nm_empty(path))
        path = nm_arena_printf(cli->arena, "nomad-utilization-%lld.json",
                               (long long)(nm_now_ns() / NM_SECOND));
    if (cli_replace_file(path, &file, 0644) != 0)
        return 1;
    printf("Success! Utilization reporting bundle written to: %s\n", path);
    return 0;
}

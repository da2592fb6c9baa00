/* SPDX-License-Identifier: Apache-2.0 */
/* Commands monitor, monitor export and system gc. */
#include "cli/cli_internal.h"

int cli_system_gc(struct cli *cli)
{
    /* reported but not an error, because scripts depend on the exit code */
    if (cli->args_n) {
        cli_usage_error(cli, "This command takes no arguments");
        return 0;
    }
    if (cli_put(cli, NULL, NULL, "/v1/system/gc") < 0)
        return cli_fail("Error running system garbage-collection: %s", cli->err.what);
    return 0;
}

static bool print_plain(const char *text, size_t length, void *arg)
{
    (void)arg;
    fwrite(text, 1, length, stdout);
    fflush(stdout);
    return !ferror(stdout);
}

/* Replaces a prefix in -node-id with the full ID. Returns 0 or an exit code. */
static int option_complete_node_id(struct cli *cli)
{
    const char *node = nm_s(cli_value(cli, "node-id"));
    json_auto_t *found = NULL;
    int r;

    if (!*node || nm_is_uuid(node))
        return 0;
    r = cli_find_id(cli, "querying node", "node", "/v1/nodes", node, cli_print_node_names,
                    &found);
    if (r == 0)
        cli_set_option(cli, "node-id", nm_arena_str(cli->arena, json_text(found, "ID")));
    return r;
}

int cli_monitor(struct cli *cli)
{
    struct cli_frames frames = { .out = stdout };
    int r = option_complete_node_id(cli);

    if (r)
        return r;
    cli_exit_on_interrupt();
    r = cli_stream(cli, cli_frames_receive, &frames,
                   "/v1/agent/monitor?log_include_location=%s&log_json=%s"
                   "&log_level=%s&node_id=%s&server_id=%s",
                   cli_flag(cli, "log-include-location") ? "true" : "false",
                   cli_flag(cli, "json") ? "true" : "false",
                   cli_esc(cli, nm_s(cli_value(cli, "log-level"))),
                   cli_esc(cli, nm_s(cli_value(cli, "node-id"))),
                   cli_esc(cli, nm_s(cli_value(cli, "server-id"))));
    nm_buf_done(&frames.text);
    if (r < 0) {
        cli_fail("==> Error starting monitor: %s", cli->err.what);
        return cli_fail("==> For additional help try 'nomad monitor -help'");
    }
    return 0;
}

int cli_monitor_export(struct cli *cli)
{
    static const char *const names[][2] = { { "node-id", "node_id" },
                                            { "server-id", "server_id" },
                                            { "service-name", "service_name" },
                                            { "logs-since", "logs_since" },
                                            { "follow", "follow" },
                                            { "on-disk", "on_disk" } };

    const char *query;

    if (option_complete_node_id(cli))
        return 1;
    query = cli_query(cli, names, NM_COUNT(names));

    if (!cli_value(cli, "service-name") && !cli_flag(cli, "on-disk"))
        cli_fail("==> One of -service-name or -on-disk must be set");
    cli_exit_on_interrupt();
    if (cli_stream(cli, print_plain, NULL, "/v1/agent/monitor/export%s%splain=true",
                   query, *query ? "&" : "?") < 0) {
        cli_fail("==> Error starting monitor: \n%s", cli->err.what);
        return cli_fail("==> For additional help try 'nomad monitor export -help'");
    }
    return 0;
}

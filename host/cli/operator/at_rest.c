/* SPDX-License-Identifier: Apache-2.0 */
/* Commands operator raft info, logs and state; operator client-state; operator snapshot
 * inspect, state and redact. These commands read snapshot archives and the files of
 * stopped agents. The hook at_rest calls the module that decodes the format; this file
 * prints the result. */
#include "cli/cli_internal.h"
#include "cli/operator/snapshot_file.h"

#include <unistd.h>

#define EXIT_FINDINGS 2

static int at_rest_call(struct cli *cli, enum cli_at_rest what, FILE *converted,
                        struct nm_buf *out)
{
    const struct nm_byte_source archive = cli_snapshot_from_path(cli->args[0]);
    const struct nm_byte_source earlier =
        cli_snapshot_from_path(cli_value(cli, "compare"));
    struct cli_at_rest_options options = {
        .path = cli->args[0],
        .archive = what >= CLI_SNAPSHOT_INSPECT ? &archive : NULL,
        .earlier_archive = &earlier,
        .converted = converted,
        .selection =
            cli_value(cli, what == CLI_SNAPSHOT_EXPORT ? "accept-loss" : "filter"),
    };

    if (cli_given(cli, "last-index") &&
        nm_parse_u64(cli_value(cli, "last-index"), &options.last_index) < 0)
        return nm_fail(&cli->err, -EINVAL,
                       "-last-index cannot be negative. To see the last index: nomad "
                       "operator raft info %s",
                       cli_shell_quote(cli, cli->args[0]));
    if (!cli->hooks->at_rest)
        return nm_fail(&cli->err, -ENOTSUP,
                       "this program cannot read the files of agents");
    return cli->hooks->at_rest(what, &options, out, &cli->err);
}

int cli_read_at_rest(struct cli *cli, enum cli_at_rest what, struct nm_buf *out)
{
    return at_rest_call(cli, what, NULL, out);
}

/* Prints JSON unchanged, or indented by 2 with the same order of members. */
static void json_print(const struct nm_buf *text, bool indent)
{
    json_t *value =
        indent ? json_loadb((const char *)text->p, text->n, JSON_ALLOW_NUL, NULL) : NULL;
    FILE *out = cli_content(stdout);

    if (value)
        json_dumpf(value, out, JSON_INDENT(2));
    else
        fwrite(text->p, 1, text->n, out);
    fputc('\n', out);
    json_decref(value);
}

static int at_rest_print(struct cli *cli, enum cli_at_rest what, bool indent)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(cli, what, &out) < 0 ? cli_fail("%s", cli->err.what) : 0;

    if (r == 0)
        json_print(&out, indent);
    nm_buf_done(&out);
    return r;
}

int cli_operator_raft_info(struct cli *cli)
{
    struct nm_buf out = { 0 };
    json_t *value;
    int r = cli_read_at_rest(cli, CLI_RAFT_INFO, &out);

    value = r < 0 ? NULL : json_loadb((const char *)out.p, out.n, 0, NULL);
    nm_buf_done(&out);
    if (r < 0)
        return cli_fail("%s", cli->err.what);
    printf("path:        %s\nlength:      %lld\nfirst index: %lld\nlast index:  %lld\n",
           json_text(value, "Path"),
           (long long)json_int(json_member(value, "Log"), "Length"),
           (long long)json_int(json_member(value, "Log"), "First"),
           (long long)json_int(json_member(value, "Log"), "Last"));
    json_decref(value);
    return 0;
}

/* Prints one object in each line, or with -pretty indented. */
int cli_operator_raft_logs(struct cli *cli)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(cli, CLI_RAFT_LOGS, &out) < 0 ? cli_fail("%s", cli->err.what)
                                                           : 0;
    char *at = r ? NULL : (char *)(uintptr_t)nm_buf_cstr(&out), *line;

    while ((line = strsep(&at, "\n")) && *line) {
        const struct nm_buf one = { .p = (uint8_t *)line, .n = strlen(line) };

        json_print(&one, cli_flag(cli, "pretty"));
    }
    nm_buf_done(&out);
    return r;
}

int cli_operator_raft_state(struct cli *cli)
{
    return at_rest_print(cli, CLI_RAFT_STATE, true);
}

int cli_operator_client_state(struct cli *cli)
{
    return at_rest_print(cli, CLI_CLIENT_STATE, false);
}

/* Prints that nothing must be migrated, because there is only one log format. */
int cli_operator_raft_migrate_backend(struct cli *cli)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(cli, CLI_RAFT_INFO, &out);

    nm_buf_done(&out);
    if (r < 0)
        return cli_fail("Failed to locate raft directory: %s", cli->err.what);
    puts("Nothing to migrate: this server already uses the write-ahead log");
    return 0;
}

/* ---- archives ---------------------------------------------------------------------- */
/* Returns the time of a snapshot ID, "<term>-<index>-<milliseconds>". */
static const char *snapshot_time_format(struct cli *cli, const char *id)
{
    const char *at = strrchr(id, '-');
    int64_t ms = 0;

    return at && nm_parse_i64(at + 1, &ms) == 0 ? cli_timestamp(cli, ms * NM_MILLISECOND)
                                                : "";
}

static void snapshot_print(struct cli *cli, const json_t *value)
{
    const json_t *meta = json_member(value, "Meta");
    struct cli_table table = { 0 };
    long long count = 0, sum = 0;
    json_t *s;
    size_t i;

    cli_row(&table, "Created|%s", snapshot_time_format(cli, json_text(meta, "ID")));
    cli_row(&table, "ID|%s", json_text(meta, "ID"));
    cli_row(&table, "Size|%s", cli_bytes(cli, json_double(meta, "Size")));
    cli_row(&table, "Index|%lld", (long long)json_int(meta, "Index"));
    cli_row(&table, "Term|%lld", (long long)json_int(meta, "Term"));
    cli_row(&table, "Version|%lld", (long long)json_int(meta, "Version"));
    if (json_bool(value, "Redacted"))
        cli_row(&table, "Redacted|true (no backup: root keys are missing)");
    cli_kv_print(&table);
    putchar('\n');
    cli_row(&table, "Type|Count|Size");
    json_array_foreach (json_member(value, "Stats"), i, s) {
        cli_row(&table, "%s|%lld|%s", json_text(s, "Name"),
                (long long)json_int(s, "Count"), cli_bytes(cli, json_double(s, "Sum")));
        count += json_int(s, "Count");
        sum += json_int(s, "Sum");
    }
    cli_row(&table, " | | ");
    cli_row(&table, "Total|%lld|%s", count, cli_bytes(cli, (double)sum));
    cli_table_print_raw(&table);
}

/* Reports an error. For files that cannot be opened it has Nomad's wording. */
static int archive_error(struct cli *cli)
{
    return cli_fail(nm_has_prefix(cli->err.what, "open ")
                        ? "Error opening snapshot file: %s"
                        : "Error inspecting snapshot: %s",
                    cli->err.what);
}

static int snapshot_print_summary(struct cli *cli)
{
    struct nm_buf out = { 0 };
    json_t *value;
    int r = cli_read_at_rest(cli, CLI_SNAPSHOT_INSPECT, &out);

    value = r < 0 ? NULL : json_loadb((const char *)out.p, out.n, 0, NULL);
    nm_buf_done(&out);
    if (r < 0)
        return archive_error(cli);
    if (cli_flag(cli, "json"))
        cli_print_json(value);
    else
        snapshot_print(cli, value);
    json_decref(value);
    return 0;
}

/* Prints the lines that a check has found, or `none`. Returns the exit code. */
static int snapshot_print_findings(struct cli *cli, enum cli_at_rest check,
                                   const char *none)
{
    _cleanup_(nm_buf_done) struct nm_buf lines = { 0 };

    if (cli_read_at_rest(cli, check, &lines) < 0)
        return archive_error(cli);
    fputs(lines.n ? nm_buf_cstr(&lines) : none, stdout);
    return lines.n ? EXIT_FINDINGS : 0;
}

int cli_operator_snapshot_inspect(struct cli *cli)
{
    bool compares = cli_given(cli, "compare");

    if (compares + cli_flag(cli, "migration") + cli_flag(cli, "json") > 1)
        return cli_fail("Use only one of the options -json, -migration and -compare");
    if (compares)
        return snapshot_print_findings(cli, CLI_SNAPSHOT_COMPARE,
                                       "The snapshots contain the same objects\n");
    if (cli_flag(cli, "migration"))
        return snapshot_print_findings(cli, CLI_SNAPSHOT_CHECK,
                                       "No problems were found\n");
    return snapshot_print_summary(cli);
}

int cli_operator_snapshot_state(struct cli *cli)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(cli, CLI_SNAPSHOT_STATE, &out) < 0 ? archive_error(cli) : 0;

    if (r == 0)
        json_print(&out, true);
    nm_buf_done(&out);
    return r;
}

static int archive_redact(struct cli *cli, FILE *file)
{
    return at_rest_call(cli, CLI_SNAPSHOT_REDACT, file, NULL) < 0 ? archive_error(cli)
                                                                  : 0;
}

int cli_operator_snapshot_redact(struct cli *cli)
{
    const char *path = cli->args[0];
    /* Replacing a symbolic link would leave the secrets in its target. */
    _cleanup_free_ char *target = nm_streq(path, "-") ? NULL : realpath(path, NULL);
    int r = cli_snapshot_write(cli, target ? target : path, archive_redact);

    if (r == 0)
        puts("Snapshot redacted");
    return r;
}

static int archive_export(struct cli *cli, FILE *file)
{
    _cleanup_(nm_buf_done) struct nm_buf omissions = { 0 };

    if (at_rest_call(cli, CLI_SNAPSHOT_EXPORT, file, &omissions) < 0)
        return cli_fail("Error exporting snapshot: %s", cli->err.what);
    fputs(nm_buf_cstr(&omissions), stdout);
    return 0;
}

int cli_operator_snapshot_export(struct cli *cli)
{
    int r;

    if (access(cli->args[1], F_OK) == 0)
        return cli_fail("Destination file already exists: \"%s\"", cli->args[1]);
    r = cli_snapshot_write(cli, cli->args[1], archive_export);
    if (r == 0)
        printf("Snapshot for Nomad written to %s\n", cli->args[1]);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands operator raft info, logs and state; operator client-state; operator snapshot
 * inspect, state and redact. These commands read snapshot archives and the files of
 * stopped agents. The hook at_rest calls the module that decodes the format; this file
 * prints the result. */
#include "cli/cli_internal.h"
#include "cli/operator/snapshot_file.h"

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
        .filter = cli_value(cli, "filter"),
    };

    nm_parse_u64(nm_s(cli_value(cli, "last-index")), &options.last_index);
    if (!cli->hooks->at_rest)
        return nm_fail(&cli->err, -ENOTSUP,
                       "this program cannot read the files of agents");
    return cli->hooks->at_rest(what, &options, out, &cli->err);
}

int cli_read_at_rest(struct cli *c, enum cli_at_rest what, struct nm_buf *out)
{
    return at_rest_call(c, what, NULL, out);
}

/* Prints JSON unchanged, or indented by 2 with the same order of members. */
static void json_print(const struct nm_buf *text, bool indent)
{
    json_t *v =
        indent ? json_loadb((const char *)text->p, text->n, JSON_ALLOW_NUL, NULL) : NULL;
    FILE *out = cli_content(stdout);

    if (v)
        json_dumpf(v, out, JSON_INDENT(2));
    else
        fwrite(text->p, 1, text->n, out);
    fputc('\n', out);
    json_decref(v);
}

static int at_rest_print(struct cli *c, enum cli_at_rest what, bool indent)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(c, what, &out) < 0 ? cli_fail("%s", c->err.what) : 0;

    if (r == 0)
        json_print(&out, indent);
    nm_buf_done(&out);
    return r;
}

int cli_operator_raft_info(struct cli *c)
{
    struct nm_buf out = { 0 };
    json_t *v;
    int r = cli_read_at_rest(c, CLI_RAFT_INFO, &out);

    v = r < 0 ? NULL : json_loadb((const char *)out.p, out.n, 0, NULL);
    nm_buf_done(&out);
    if (r < 0)
        return cli_fail("%s", c->err.what);
    printf("path:        %s\nlength:      %lld\nfirst index: %lld\nlast index:  %lld\n",
           json_text(v, "Path"), (long long)json_int(json_member(v, "Log"), "Length"),
           (long long)json_int(json_member(v, "Log"), "First"),
           (long long)json_int(json_member(v, "Log"), "Last"));
    json_decref(v);
    return 0;
}

/* Prints one object in each line, or with -pretty indented. */
int cli_operator_raft_logs(struct cli *c)
{
    struct nm_buf out = { 0 };
    int r =
        cli_read_at_rest(c, CLI_RAFT_LOGS, &out) < 0 ? cli_fail("%s", c->err.what) : 0;
    char *at = r ? NULL : (char *)(uintptr_t)nm_buf_cstr(&out), *line;

    while ((line = strsep(&at, "\n")) && *line) {
        const struct nm_buf one = { .p = (uint8_t *)line, .n = strlen(line) };

        json_print(&one, cli_flag(c, "pretty"));
    }
    nm_buf_done(&out);
    return r;
}

int cli_operator_raft_state(struct cli *c)
{
    return at_rest_print(c, CLI_RAFT_STATE, true);
}

int cli_operator_client_state(struct cli *c)
{
    return at_rest_print(c, CLI_CLIENT_STATE, false);
}

/* Prints that nothing must be migrated, because there is only one log format. */
int cli_operator_raft_migrate_backend(struct cli *c)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(c, CLI_RAFT_INFO, &out);

    nm_buf_done(&out);
    if (r < 0)
        return cli_fail("Failed to locate raft directory: %s", c->err.what);
    puts("Nothing to migrate: this server already uses the write-ahead log");
    return 0;
}

/* ---- archives ---------------------------------------------------------------------- */
/* Returns the time of a snapshot ID, "<term>-<index>-<milliseconds>". */
static const char *snapshot_time_format(struct cli *c, const char *id)
{
    const char *at = strrchr(id, '-');
    int64_t ms = 0;

    return at && nm_parse_i64(at + 1, &ms) == 0 ? cli_timestamp(c, ms * NM_MILLISECOND)
                                                : "";
}

static void snapshot_print(struct cli *c, const json_t *v)
{
    const json_t *meta = json_member(v, "Meta");
    struct cli_table t = { 0 };
    long long count = 0, sum = 0;
    json_t *s;
    size_t i;

    cli_row(&t, "Created|%s", snapshot_time_format(c, json_text(meta, "ID")));
    cli_row(&t, "ID|%s", json_text(meta, "ID"));
    cli_row(&t, "Size|%s", cli_bytes(c, json_double(meta, "Size")));
    cli_row(&t, "Index|%lld", (long long)json_int(meta, "Index"));
    cli_row(&t, "Term|%lld", (long long)json_int(meta, "Term"));
    cli_row(&t, "Version|%lld", (long long)json_int(meta, "Version"));
    cli_kv_print(&t);
    putchar('\n');
    cli_row(&t, "Type|Count|Size");
    json_array_foreach(json_member(v, "Stats"), i, s)
    {
        cli_row(&t, "%s|%lld|%s", json_text(s, "Name"), (long long)json_int(s, "Count"),
                cli_bytes(c, json_double(s, "Sum")));
        count += json_int(s, "Count");
        sum += json_int(s, "Sum");
    }
    cli_row(&t, " | | ");
    cli_row(&t, "Total|%lld|%s", count, cli_bytes(c, (double)sum));
    cli_table_print_raw(&t);
}

/* Reports an error. For files that cannot be opened it has Nomad's wording. */
static int archive_error(struct cli *c)
{
    return cli_fail(nm_has_prefix(c->err.what, "open ")
                        ? "Error opening snapshot file: %s"
                        : "Error inspecting snapshot: %s",
                    c->err.what);
}

static int snapshot_print_summary(struct cli *c)
{
    struct nm_buf out = { 0 };
    json_t *v;
    int r = cli_read_at_rest(c, CLI_SNAPSHOT_INSPECT, &out);

    v = r < 0 ? NULL : json_loadb((const char *)out.p, out.n, 0, NULL);
    nm_buf_done(&out);
    if (r < 0)
        return archive_error(c);
    if (cli_flag(c, "json"))
        cli_print_json(v);
    else
        snapshot_print(c, v);
    json_decref(v);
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

int cli_operator_snapshot_inspect(struct cli *c)
{
    bool compares = !nm_empty(cli_value(c, "compare"));

    if (compares + cli_flag(c, "migration") + cli_flag(c, "json") > 1)
        return cli_fail("Use only one of the options -json, -migration and -compare");
    if (compares)
        return snapshot_print_findings(c, CLI_SNAPSHOT_COMPARE,
                                       "The snapshots contain the same objects\n");
    if (cli_flag(c, "migration"))
        return snapshot_print_findings(c, CLI_SNAPSHOT_CHECK, "No problems were found\n");
    return snapshot_print_summary(c);
}

int cli_operator_snapshot_state(struct cli *c)
{
    struct nm_buf out = { 0 };
    int r = cli_read_at_rest(c, CLI_SNAPSHOT_STATE, &out) < 0 ? archive_error(c) : 0;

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

int cli_operator_snapshot_redact(struct cli *c)
{
    int r = cli_snapshot_write(c, c->args[0], archive_redact);

    if (r == 0)
        puts("Snapshot redacted");
    return r;
}

static int archive_export(struct cli *cli, FILE *file)
{
    _cleanup_(nm_buf_done) struct nm_buf omissions = { 0 };

    if (at_rest_call(cli, CLI_SNAPSHOT_EXPORT, file, &omissions) < 0)
        return archive_error(cli);
    fputs(nm_buf_cstr(&omissions), stdout);
    return 0;
}

int cli_operator_snapshot_export(struct cli *c)
{
    int r = cli_snapshot_write(c, c->args[1], archive_export);

    if (r == 0)
        printf("Snapshot for Nomad written to %s\n", c->args[1]);
    return r;
}

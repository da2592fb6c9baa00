/* SPDX-License-Identifier: Apache-2.0 */
/* Commands for the servers' root keyring, the gossip keyring, and snapshots. */
#include "cli/cli_internal.h"
#include "cli/operator/snapshot_file.h"

#include <stdckdint.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"

#define KEY_LEN 32

/* ---- root keyring ------------------------------------------------------------------ */
static void key_row(struct cli *cli, struct cli_table *table, const json_t *k)
{
    cli_row(
        table, "%s|%s|%s|%s", cli_id(cli, json_text(k, "KeyID")), json_text(k, "State"),
        json_int(k, "CreateTime") ? cli_timestamp(cli, json_int(k, "CreateTime")) : "",
        json_int(k, "PublishTime") ? cli_timestamp(cli, json_int(k, "PublishTime")) : "");
}

int cli_operator_root_keyring_list(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *keys = NULL, *k;
    size_t i;

    if (cli_get(cli, &keys, "/v1/operator/keyring/keys") < 0)
        return cli_fail("error: %s", cli->err.what);
    cli_row(&table, "Key|State|Create Time|Publish Time");
    json_array_foreach (keys, i, k)
        key_row(cli, &table, k);
    cli_table_print(&table, "");
    json_decref(keys);
    return 0;
}

int cli_operator_root_keyring_remove(struct cli *cli)
{
    const char *id = cli->args[0], *found = NULL;
    json_t *keys = NULL, *k;
    size_t i, n = 0;

    if (cli_get(cli, &keys, "/v1/operator/keyring/keys") < 0)
        return cli_fail("error: %s", cli->err.what);
    json_array_foreach (keys, i, k)
        if (nm_has_prefix(json_text(k, "KeyID"), id) && ++n)
            found = nm_arena_str(cli->arena, json_text(k, "KeyID"));
    json_decref(keys);
    if (!n)
        return cli_fail("No encryption key(s) with prefix or ID \"%s\" found", id);
    if (n > 1)
        return cli_fail("Prefix \"%s\" matched multiple encryption keys", id);
    if (cli_delete(cli, NULL, "/v1/operator/keyring/key/%s%s", found,
                   cli_flag(cli, "force") ? "?force=true" : "") < 0)
        return cli_fail("error: %s", cli->err.what);
    printf("Removed encryption key %s\n", found);
    return 0;
}

int cli_operator_root_keyring_rotate(struct cli *cli)
{
    const char *publish = cli_value(cli, "prepublish");
    struct cli_table table = { 0 };
    json_t *answer = NULL;
    int64_t wait = 0, publish_ns;

    if (!cli_flag(cli, "now") && !publish)
        return cli_fail("\nOne of \"-now\" or \"-prepublish\" must be used.\n\n"
                        "\"-now\" activates the new key immediately: use it if others "
                        "know the old key.\n"
                        "\"-prepublish <duration>\" publishes the new key first, so that "
                        "Consul, Vault and\n"
                        "other services know it before it signs identities.\n");
    if (cli_flag(cli, "now") && publish)
        return cli_fail("The \"-now\" and \"-prepublish\" flags cannot be used together");
    if (publish && nm_duration_parse(publish, &wait) < 0)
        return cli_fail("error: time: invalid duration \"%s\"", publish);
    if (ckd_add(&publish_ns, nm_now_ns(), wait))
        return cli_fail("error: \"-prepublish %s\" ends after the year 2262: use a "
                        "shorter duration",
                        publish);
    if (cli_put(cli, NULL, &answer, "/v1/operator/keyring/rotate?full=%s%s",
                cli_flag(cli, "full") ? "true" : "false",
                publish ? nm_arena_printf(cli->arena, "&publish_time=%lld",
                                          (long long)publish_ns)
                        : "") < 0)
        return cli_fail("error: %s", cli->err.what);
    cli_row(&table, "Key|State|Create Time|Publish Time");
    key_row(cli, &table, json_member(answer, "Key"));
    cli_table_print(&table, "");
    json_decref(answer);
    return 0;
}

/* ---- gossip keyring ---------------------------------------------------------------- */
int cli_operator_gossip_keyring_generate(struct cli *cli)
{
    uint8_t key[KEY_LEN];
    struct nm_buf buffer = { 0 };

    (void)cli;
    if (getrandom(key, sizeof key, 0) != sizeof key)
        return cli_fail("Error reading random data: %s", strerror(errno));
    nm_base64(&buffer, key, sizeof key, false);
    puts(nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return 0;
}

int cli_operator_gossip_keyring_list(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *answer = NULL;
    const char **keys;
    size_t n;

    puts("Gathering installed encryption keys...");
    if (cli_get(cli, &answer, "/v1/agent/keyring/list") < 0)
        return cli_fail("error: %s", cli->err.what);
    cli_row(&table, "Key");
    cli_sorted_keys(json_member(answer, "Keys"), &keys, &n, cli->arena);
    for (size_t i = 0; i < n; i++)
        cli_row(&table, "%s", keys[i]);
    cli_table_print(&table, "");
    json_decref(answer);
    return 0;
}

/* Prints why a change of the gossip keys has failed. The response contains only the
 * number of errors, so this function infers the reason from the list of keys. */
static void keyring_print_errors(struct cli *cli, const char *op)
{
    json_t *answer = NULL;
    bool installed;

    if (!strstr(cli->err.what, "reported failure"))
        return;
    if (cli_get(cli, &answer, "/v1/agent/keyring/list") < 0) {
        fputs(
            "The gossip of these servers is not encrypted: server.encrypt is not set.\n",
            stderr);
        return;
    }
    installed = json_object_get(json_object_get(answer, "Keys"), cli->args[0]) != NULL;
    if (!strcmp(op, "use") && !installed)
        fputs("The key is not installed: run 'nomad operator gossip keyring install' "
              "first.\n",
              stderr);
    else if (!strcmp(op, "remove") && installed)
        fputs("The key is in use: select another one first with 'nomad operator gossip "
              "keyring use'.\n",
              stderr);
    else
        fputs("The logs of the servers contain the reason.\n", stderr);
    json_decref(answer);
}

static int change_key(struct cli *cli, const char *what, const char *op)
{
    json_t *body = json_pack("{s:s}", "Key", cli->args[0]);
    int r;

    puts(what);
    r = cli_put(cli, body, NULL, "/v1/agent/keyring/%s", op);
    json_decref(body);
    if (r == 0)
        return 0;
    r = cli_fail("error: %s", cli->err.what);
    keyring_print_errors(cli, op);
    return r;
}

int cli_operator_gossip_keyring_install(struct cli *cli)
{
    return change_key(cli, "Installing new gossip encryption key...", "install");
}

int cli_operator_gossip_keyring_use(struct cli *cli)
{
    return change_key(cli, "Changing primary gossip encryption key...", "use");
}

int cli_operator_gossip_keyring_remove(struct cli *cli)
{
    return change_key(cli, "Removing gossip encryption key...", "remove");
}

/* ---- snapshots --------------------------------------------------------------------- */
static const char *snapshot_name(struct cli *cli)
{
    time_t now = (time_t)(nm_now_ns() / NM_SECOND);
    struct tm tm;
    char day[16];

    if (cli->args_n)
        return cli->args[0];
    gmtime_r(&now, &tm);
    strftime(day, sizeof day, "%Y%m%d", &tm);
    return nm_arena_printf(cli->arena, "nomad-state-%s-%lld.snap", day, (long long)now);
}

static int snapshot_write_complete(struct cli *cli, FILE *file)
{
    if (cli_snapshot_download(cli, file) < 0)
        return cli_fail("Failed to get snapshot file: %s", cli->err.what);
    return 0;
}

/* Writes a redacted archive. The keys are removed in memory, so they never reach the
 * disk. */
static int snapshot_write_redacted(struct cli *cli, FILE *file)
{
    const struct nm_byte_source archive = cli_snapshot_from_cluster(cli);
    const struct cli_at_rest_options options = { .archive = &archive, .converted = file };

    if (!cli->hooks->at_rest ||
        cli->hooks->at_rest(CLI_SNAPSHOT_REDACT, &options, NULL, &cli->err) < 0)
        return cli_fail("Failed to get snapshot file: %s", cli->err.what);
    return 0;
}

int cli_operator_snapshot_save(struct cli *cli)
{
    const char *path = snapshot_name(cli);
    int r;

    if (access(path, F_OK) == 0)
        return cli_usage_error(
            cli,
            nm_arena_printf(cli->arena, "Destination file already exists: \"%s\"", path));
    r = cli_snapshot_write(cli, path,
                           cli_flag(cli, "redact") ? snapshot_write_redacted
                                                   : snapshot_write_complete);
    if (r == 0)
        printf("State file written to %s\n", path);
    return r;
}

int cli_operator_snapshot_restore(struct cli *cli)
{
    struct cli_raw raw = { .method = "PUT" };
    int r;

    raw.upload = nm_streq(cli->args[0], "-") ? stdin : fopen(cli->args[0], "re");
    if (!raw.upload)
        return cli_fail("Error opening snapshot file: \"open %s: %s\"", cli->args[0],
                        cli_errno(errno));
    if (cli_send(cli, &raw, "/v1/operator/snapshot") < 0 ||
        (cli->status != 200 && cli_set_response_error(cli, &raw.answer) < 0)) {
        r = cli_fail("Failed to get restore snapshot: %s", cli->err.what);
        cli_hint_unsure(
            cli, nm_arena_printf(
                     cli->arena,
                     "%s (after a restore, changes newer than the snapshot are gone)",
                     cli_format_command(cli, "job status", NULL)));
    } else
        r = puts("Snapshot Restored") < 0;
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    if (raw.upload != stdin)
        fclose(raw.upload);
    return r;
}

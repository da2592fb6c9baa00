/* SPDX-License-Identifier: Apache-2.0 */
/* Prints advice if no agent responded, or if it rejected the request. These are the first
 * errors that new users see, and the error message does not contain a solution. */
#include "cli/cli_internal.h"

#include <unistd.h>

/* Files that `nomad cluster create` and `join` write: environment variables for the
 * command line, and the configuration of the agent. */
#define ENVIRONMENT "/etc/nomad/env"
#define CLUSTER_FILE "/etc/nomad/cluster.json"

static void hint_environment(void)
{
    if (!getenv("NOMAD_ADDR") && access(ENVIRONMENT, F_OK) == 0)
        fputs("This machine belongs to a cluster, and " ENVIRONMENT
              " contains the settings for its commands. As root, run: "
              ". " ENVIRONMENT "\n",
              stderr);
}

/* Prints a hint about a token that is unknown or has insufficient rights. */
static void hint_token(struct cli *cli)
{
    const char *from = cli_value(cli, "token") ? "-token" : "NOMAD_TOKEN";

    if (strlen(cli->token) != NM_UUID_LEN && !strchr(cli->token, '.'))
        fprintf(stderr,
                "\nThe value of %s is not a token. Use the Secret ID that nomad acl "
                "token create prints\n",
                from);
    else if (strlen(cli->token) == NM_UUID_LEN &&
             cli_get(cli, NULL, "/v1/acl/token/self") < 0 && cli->status == 403)
        fprintf(
            stderr,
            "\nThis cluster does not know the token of %s: it has expired, was deleted, "
            "or belongs to another cluster. Use the Secret ID, not the Accessor ID\n",
            from);
    else
        fprintf(stderr, "\nTo see the rights of this token: nomad %s%s\n",
                cli_format_command(cli, "acl token self", NULL),
                cli_given(cli, "token") ? " -token TOKEN" : "");
}

void cli_hint_region(struct cli *cli)
{
    const char *own = cli->region, *asked = nm_s(cli->err_region), *all = "";
    json_t *list = NULL, *value;
    size_t i;

    cli->region = "";
    if (cli_hints_enabled() && cli_get(cli, &list, "/v1/regions") == 0) {
        json_array_foreach (list, i, value)
            all = nm_arena_printf(cli->arena, "%s%s%s", all, i ? ", " : "",
                                  nm_s(json_string_value(value)));
        if (*asked)
            fprintf(stderr,
                    "==> No server knows the region \"%s\". Existing regions: "
                    "%s\n",
                    asked, all);
        else /* the response does not name the region */
            fprintf(stderr,
                    "==> The job contains a region that no server knows. Existing "
                    "regions: %s\n",
                    all);
    }
    json_decref(list);
    cli->region = own;
}

/* Prints a hint for an empty list. The API silently omits the objects that the token
 * cannot read, so an empty list can be misleading. */
void cli_hint_empty(struct cli *cli)
{
    json_t *self = NULL;

    if (*cli->token || !cli_hints_enabled())
        return;
    if (cli_get(cli, &self, "/v1/agent/self") < 0
            ? cli->status == 403
            : json_is_true(json_member(json_member(json_member(self, "config"), "ACL"),
                                       "Enabled")))
        fputs("\n==> This cluster has access control, and no token was sent: the list "
              "may be incomplete. Set NOMAD_TOKEN to your token\n",
              stderr);
    json_decref(self);
}

/* Returns the command that lists the objects on which the running command acts: "job
 * status" for "job stop", "acl token list" for "acl token create"; or "". */
static const char *command_find_list_command(struct cli *cli)
{
    static const char *const words[] = { "status", "list" };
    const char *path = cli->cmd->path, *last = strrchr(path, ' ');
    size_t n;
    const struct cli_command *all = cli_commands(&n);

    for (size_t k = 0; last && k < NM_COUNT(words); k++) {
        const char *look =
            nm_arena_printf(cli->arena, "%.*s %s", (int)(last - path), path, words[k]);
        for (size_t i = 0; i < n; i++)
            if (!strcmp(all[i].path, look))
                return cli_format_command(cli, look, cli->ns);
    }
    return "";
}

void cli_hint_unsure(struct cli *cli, const char *look)
{
    if (!cli->unsure || !cli_hints_enabled())
        return;
    cli->unsure = false; /* already reported */
    if (!*look)
        look = command_find_list_command(cli);
    fprintf(stderr,
            "\n==> The connection was lost before the server answered, but the change "
            "may have been made. Check this before you repeat the command%s%s\n",
            *look ? ": nomad " : "", look);
}

/* An error message of at least this length counts as truncated. The margin is for the
 * text that forwarding agents add. */
#define WHOLE (sizeof((struct nm_error *)0)->what - 8)

/* Prints a hint if the error message was truncated: a job can have thousands of errors.
 */
static void hint_error_truncated(struct cli *cli)
{
    bool job = !strcmp(cli->cmd->path, "job run") || !strcmp(cli->cmd->path, "job plan");

    /* 'job validate' prints the complete text, which cli->err does not have. */
    if (!cli_hints_enabled() || !strcmp(cli->cmd->path, "job validate"))
        return;
    if (job)
        fprintf(stderr,
                "\n==> The error message was truncated. To see all of it: nomad job "
                "validate %s%s\n",
                cli_given(cli, "json") ? "-json " : "",
                cli_format_object(cli, cli->ns, cli->args[0]));
    else
        fputs("\n==> The error message was truncated\n", stderr);
}

void cli_hint_refused(struct cli *cli)
{
    const char *what = cli->err.what;

    if (!cli_hints_enabled() || cli->cmd->common == CLI_LOCAL || !cli->err.code)
        return;
    if (cli->unsure) {
        cli_hint_unsure(cli, "");
    } else if (strlen(what) >= WHOLE) {
        hint_error_truncated(cli);
    } else if (!cli->status && strstr(what, "connection refused")) {
        fprintf(stderr,
                "\nNo agent responds at %s. Set NOMAD_ADDR or -address to use another "
                "agent; ",
                cli->address);
        fputs(access(CLUSTER_FILE, F_OK) == 0
                  ? "to start the agent of this machine: systemctl start nomad, or "
                    "without systemd: nomad agent -config /etc/nomad\n"
                  : "to start an agent for tests on this machine: nomad agent -dev\n",
              stderr);
        hint_environment();
    } else if (strstr(what, "HTTP request to an HTTPS server")) {
        fprintf(stderr,
                "\nThe agent uses TLS: set NOMAD_ADDR=https://... and NOMAD_CACERT\n");
        hint_environment();
    } else if (strstr(what, "No path to region")) {
        fputc('\n', stderr);
        cli_hint_region(cli);
    } else if (nm_find_text(what, nm_code_text(NM_ENONODE))) {
        fputs("\n==> The node is not connected to a server. Find it with nomad node "
              "status, and check its agent and its network\n",
              stderr);
    } else if (strstr(what, "ACL support disabled") &&
               nm_has_prefix(cli->cmd->path, "acl ")) {
        fputs("\n==> Access control is not enabled. Set acl { enabled = true } on all "
              "agents, and restart them\n",
              stderr);
    } else if (strstr(what, "refused by policy")) {
        /* The message contains the reasons, and another token does not help. */
    } else if (cli->status == 403 && !*cli->token) {
        fputs("\nNo token was sent. Set NOMAD_TOKEN to your token; the first one of a "
              "cluster comes from: nomad acl bootstrap\n",
              stderr);
        hint_environment();
    } else if (cli->status == 403 || strstr(what, "failed to parse signed token")) {
        hint_token(cli);
    }
}

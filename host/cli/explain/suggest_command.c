/* SPDX-License-Identifier: Apache-2.0 */
/* After a command has failed, prints the command that the user probably intended, in
 * addition to Nomad's error message. Hints are printed to stderr. */
#include "cli/cli_internal.h"
#include "model/model.h"

/* ---- promotion --------------------------------------------------------------------- */
/* Formats the arguments of commands for the job of a deployment: "-namespace x web". */
static const char *job_arguments_format(struct cli *cli, const json_t *deployment)
{
    return cli_format_object(cli, json_text(deployment, "Namespace"),
                             json_text(deployment, "JobID"));
}

static const char *deployment_arguments_format(struct cli *cli, const json_t *deployment)
{
    return cli_format_object(cli, json_text(deployment, "Namespace"),
                             cli_id(cli, json_text(deployment, "ID")));
}

static bool deployment_is_system(struct cli *cli, const json_t *deployment)
{
    const char *ns = cli->ns;
    json_auto_t *job = NULL;

    cli->ns = json_text(deployment, "Namespace");
    (void)cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(deployment, "JobID")));
    cli->ns = ns;
    return nm_streq(json_text(job, "Type"), "system");
}

bool cli_hint_promotion(struct cli *cli, const json_t *deployment, bool only_when_healthy)
{
    int64_t wanted = 0, healthy = 0;
    bool is_manual = false, has_updated_group = false;
    const char *name;
    json_t *g;

    /* The description lacks the promotion after a pause, and in several regions. */
    if (!nm_state_is(json_text(deployment, "Status"), NM_DEPLOYMENT_RUNNING))
        return false;
    json_object_foreach (json_member(deployment, "TaskGroups"), name, g) {
        is_manual |= json_int(g, "DesiredCanaries") && !json_bool(g, "AutoPromote");
        has_updated_group |=
            json_bool(g, "Promoted") ||
            (!json_int(g, "DesiredCanaries") && json_int(g, "PlacedAllocs"));
        if (json_bool(g, "Promoted"))
            continue;
        wanted += json_int(g, "DesiredCanaries");
        healthy += NM_MIN(json_int(g, "HealthyAllocs"), json_int(g, "DesiredCanaries"));
    }
    if (!is_manual || !wanted || (only_when_healthy && healthy < wanted) ||
        !cli_hints_enabled())
        return false;
    fflush(stdout);
    if (deployment_is_system(cli, deployment)) {
        fprintf(stderr,
                "\n==> The canaries replace the old version on their nodes: %lld of %lld "
                "are healthy. When all are healthy, update the other nodes: nomad job "
                "promote %s\n    To end the update: nomad deployment fail %s\n"
                "    Without auto_revert, the canaries then keep the new version until "
                "you run nomad job revert\n",
                (long long)healthy, (long long)wanted,
                job_arguments_format(cli, deployment),
                deployment_arguments_format(cli, deployment));
        return true;
    }
    if (healthy < wanted)
        fprintf(stderr,
                "\n==> The new version runs beside the old one: %lld of %lld canaries "
                "are healthy. When all are healthy, replace the old one",
                (long long)healthy, (long long)wanted);
    else
        fputs(
            "\n==> The new version is healthy beside the old one. To replace the old one",
            stderr);
    fprintf(stderr,
            ": nomad job promote %s\n    To keep the old one: nomad deployment fail %s\n",
            job_arguments_format(cli, deployment),
            deployment_arguments_format(cli, deployment));
    if (has_updated_group)
        fputs("    Promoted groups and groups without canaries are updated now. Without "
              "auto_revert, they keep the new version until you run nomad job revert\n",
              stderr);
    return true;
}

void cli_hint_not_promoted(struct cli *cli, const char *deployment)
{
    if (strstr(cli->err.what, "healthy allocations") && cli_hints_enabled())
        fprintf(stderr,
                "\n==> The canaries must be healthy before they can be promoted. To see "
                "their state: nomad deployment status %s\n",
                cli_format_object(cli, cli->ns, cli_id(cli, deployment)));
}

void cli_hint_not_scaled(struct cli *cli, const char *job)
{
    json_t *d = NULL;

    if (strstr(cli->err.what, "blocked due to active deployment") &&
        cli_hints_enabled() &&
        cli_get(cli, &d, "/v1/job/%s/deployment", cli_esc(cli, job)) == 0 &&
        json_is_object(d))
        fprintf(stderr,
                "\n==> The job can be scaled as soon as its deployment is complete. To "
                "end the deployment now: nomad deployment fail %s, or to stop the job: "
                "nomad job stop %s\n    With auto_revert, a failed deployment also "
                "reverts the job to its last stable version\n",
                deployment_arguments_format(cli, d), job_arguments_format(cli, d));
    json_decref(d);
}

/* ---- failed deployments ------------------------------------------------------------ */
/* Returns true if the deployment of the job's current version has failed. As in Nomad,
 * failed allocations are then not replaced, regardless of the reschedule block. */
static bool deployment_is_final(const json_t *job, const json_t *deployment)
{
    return !json_bool(job, "Stop") &&
           nm_state_is(json_text(deployment, "Status"), NM_DEPLOYMENT_FAILED) &&
           json_int(deployment, "JobVersion") == json_int(job, "Version") &&
           json_int(deployment, "JobCreateIndex") == json_int(job, "CreateIndex");
}

void cli_hint_dead(struct cli *cli, const json_t *job, const json_t *deployment)
{
    /* The job can be "pending" because of a reschedule that was planned before the
     * deployment failed. That reschedule has no effect, so the hint is printed too. */
    if (nm_state_is(json_text(job, "Status"), NM_JOB_RUNNING) ||
        !deployment_is_final(job, deployment) || !cli_hints_enabled())
        return;
    fflush(stdout);
    fprintf(stderr,
            "\n==> The deployment of this version has failed, so failed allocations are "
            "not replaced automatically.\n    To start them again: nomad job eval "
            "-force-reschedule %s\n    Allocations that were stopped or drained need "
            "another version: correct the job, or use nomad job revert\n",
            job_arguments_format(cli, deployment));
}

void cli_hint_still_dead(struct cli *cli, const char *id)
{
    json_t *job = NULL, *d = NULL;

    if (!cli_hints_enabled() || cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) < 0)
        return;
    if (cli_get(cli, &d, "/v1/job/%s/deployment", cli_esc(cli, id)) == 0)
        cli_hint_dead(cli, job, d);
    json_decref(job);
    json_decref(d);
}

/* ---- job given instead of an allocation -------------------------------------------- */
static bool has_option(const struct cli_command *cmd, const char *name)
{
    for (size_t i = 0; i < cmd->options_n; i++)
        if (!strcmp(cmd->options[i].name, name))
            return true;
    return false;
}

void cli_hint_nothing(struct cli *cli, const char *what, const char *list)
{
    fflush(stdout);
    fprintf(stderr,
            "\n==> The %s \"%s\" did not exist. To list the existing ones: nomad %s\n",
            what, cli->args[0], cli_format_command(cli, list, cli->ns));
}

void cli_hint_bootstrapped(struct cli *cli)
{
    static const char before[] = "reset index: ";
    const char *index = nm_find_text(cli->err.what, before);

    if (!index || !cli_hints_enabled())
        return;
    index += strlen(before);
    fprintf(stderr,
            "\n==> The first token was already created. If you have lost it, write %.*s "
            "into server/acl-bootstrap-reset\n    in the data_dir of the leader, and run "
            "this command again\n",
            (int)strspn(index, "0123456789"), index);
}

void cli_hint_no_answer(struct cli *cli)
{
    const char *yes = has_option(cli->cmd, "yes") ? "-yes"
                      : has_option(cli->cmd, "y") ? "-y"
                                                  : NULL;

    if (!cli_hints_enabled())
        return;
    if (yes)
        fprintf(stderr,
                "\n==> The command was canceled, because the question was not answered. "
                "In scripts, add %s\n",
                yes);
    else
        fputs("\n==> The command was canceled, because the question was not answered. In "
              "scripts, write the whole name, or send \"y\" to standard input\n",
              stderr);
}

/* Returns the job command that corresponds to the running alloc command ("job stop" for
 * "alloc stop"), or NULL. */
static const char *job_command_find(struct cli *cli)
{
    const char *path = nm_arena_printf(cli->arena, "job%s",
                                       cli->cmd->path + strcspn(cli->cmd->path, " "));
    size_t n;
    const struct cli_command *all = cli_commands(&n);

    for (size_t i = 0; i < n; i++)
        if (!strcmp(all[i].path, path))
            return path;
    return NULL;
}

void cli_hint_no_alloc(struct cli *cli, const char *id)
{
    const struct nm_error said = cli->err;
    const long status = cli->status;
    const char *job = cli_format_object(cli, cli->ns, id), *same = job_command_find(cli);
    json_t *found = NULL;

    if (!nm_has_prefix(cli->cmd->path, "alloc ") || !status || status == 403 ||
        !cli_hints_enabled())
        return;
    if (cli_get(cli, &found, "/v1/job/%s", cli_esc(cli, id)) == 0) {
        fprintf(stderr, "\n==> \"%s\" is a job. ", id);
        if (has_option(cli->cmd, "job"))
            fprintf(stderr,
                    "With -job, the command selects one of its allocations: nomad %s "
                    "-job %s%s\n",
                    cli->cmd->path, job, cli->args_n > 1 ? " ..." : "");
        else if (same)
            fprintf(stderr, "For the whole job: nomad %s %s\n", same, job);
        else
            fputs("This command applies to one of its allocations.\n", stderr);
        fprintf(stderr, "    Its allocations: nomad job allocs %s\n", job);
    }
    json_decref(found);
    cli->err = said;
    cli->status = status;
}

/* ---- dispatch ---------------------------------------------------------------------- */
/* Formats the options for missing metadata; keys is the servers' list "[format size]". */
static const char *meta_options_format(struct cli *cli, const char *keys)
{
    const char *text = "";

    for (size_t n; *keys && *keys != ']'; keys += n) {
        keys += strspn(keys, "[ ");
        n = strcspn(keys, " ]");
        if (n)
            text =
                nm_arena_printf(cli->arena, "%s -meta %s=...", text,
                                cli_shell_quote(cli, nm_arena_strn(cli->arena, keys, n)));
    }
    return text;
}

void cli_hint_not_dispatched(struct cli *cli, const char *job)
{
    static const char lacks[] = "required meta keys: ";
    const char *keys = nm_find_text(cli->err.what, lacks);
    const char *add = keys ? meta_options_format(cli, keys + strlen(lacks)) : "";
    bool payload = strstr(cli->err.what, "Payload is not provided") != NULL;

    if ((!keys && !payload) || !cli_hints_enabled())
        return;
    if (keys)
        fprintf(stderr, "\n==> Add the metadata that the job requires:%s\n", add);
    else
        fprintf(stderr,
                "\n==> The job requires a file as payload (-: standard input): nomad job "
                "dispatch %s FILE\n",
                cli_format_object(cli, cli->ns, job));
}

/* ---- volumes ----------------------------------------------------------------------- */
#define NODES_ASKED 20

/* Returns true if the node has the host volume plugin `wanted`, whose name is given in
 * quotes. Adds the names of the node's other plugins to *there. */
static bool has_plugin(struct cli *cli, const json_t *node, const char *wanted,
                       const char **there, const char **missing)
{
    static const char before[] = "plugins.host_volume.";
    const char *key, *dot;
    json_t *value;

    json_object_foreach (json_member(node, "Attributes"), key, value) {
        const char *name;

        if (!nm_has_prefix(key, before) || !(dot = strrchr(key, '.')))
            continue;
        name =
            nm_arena_printf(cli->arena, "\"%.*s\"",
                            (int)(dot - key) - (int)strlen(before), key + strlen(before));
        if (!strcmp(dot, ".version")) {
            if (!strcmp(name, wanted))
                return true;
            if (!nm_find_text(*there, name))
                *there = nm_arena_printf(cli->arena, "%s%s%s", *there,
                                         **there ? ", " : "", name);
        } else if (!strcmp(name, wanted)) {
            *missing =
                nm_arena_printf(cli->arena, "%s\n    On node %s: %s", *missing,
                                cli_printable(cli, json_text(node, "Name")),
                                cli_printable(cli, nm_s(json_string_value(value))));
        }
    }
    return false;
}

static void hint_plugin(struct cli *cli, const char *plugin)
{
    const char *wanted = nm_arena_printf(cli->arena, "\"%s\"", plugin);
    const char *there = "", *missing = "";
    json_t *nodes = NULL, *stub, *node;
    bool has = cli_get(cli, &nodes, "/v1/nodes") < 0;
    size_t i;

    json_array_foreach (nodes, i, stub) {
        node = NULL;
        has |= i == NODES_ASKED; /* One of the other nodes can have it. */
        if (has)
            break;
        if (cli_get(cli, &node, "/v1/node/%s", json_text(stub, "ID")) == 0)
            has = has_plugin(cli, node, wanted, &there, &missing);
        json_decref(node);
    }
    json_decref(nodes);
    if (has)
        return;
    fprintf(stderr, "\n==> No node has the volume plugin %s. Available plugins: %s.",
            wanted, *there ? there : "none");
    fputs(missing, stderr);
    fputc('\n', stderr);
}

void cli_hint_not_made(struct cli *cli, const json_t *value)
{
    const char *reason = cli->err.what, *volume = json_text(value, "Name");

    if (!strstr(reason, "nodes had existing volume") || !cli_hints_enabled())
        return;
    if (strstr(reason, ": 0 nodes had existing volume")) {
        if (!strstr(reason, ", 0 nodes were infeasible"))
            hint_plugin(cli, json_text(value, "PluginID"));
        return;
    }
    fprintf(stderr,
            "\n==> A volume \"%s\" already exists: nomad volume status -type host %s\n   "
            " Its name must be unique on a node. To change this volume: nomad volume "
            "create %s-id ID FILE\n",
            volume, cli_format_object(cli, cli->ns, volume),
            cli_format_target(cli, cli->ns));
}

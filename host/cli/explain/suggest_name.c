/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the most similar existing name when an object does not exist, in addition to
 * Nomad's error message. Hints are printed to stderr. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include <ctype.h>

#define JOBS_MAX 5000 /* limit of jobs that are requested */

/* ---- jobs -------------------------------------------------------------------------- */

/* Prints a job with the same name in another namespace, or else the job with the most
 * similar name. */
static bool hint_similar_job(struct cli *cli, const json_t *jobs, const char *given)
{
    size_t all = json_array_size(jobs);
    nomad_strings names = { 0 };
    const char *near;
    json_t *job;

    for (size_t i = 0; i < all; i++) {
        job = json_array_get(jobs, i);
        if (!strcmp(json_text(job, "ID"), given)) {
            fprintf(stderr,
                    "\n==> The job is in the namespace \"%s\": add "
                    "-namespace %s\n",
                    json_text(job, "Namespace"),
                    cli_shell_quote(cli, json_text(job, "Namespace")));
            return true;
        }
        nm_strings_push(cli->arena, &names, json_text(job, "ID"));
    }
    near = nm_did_you_mean(given, names.v, names.n);
    if (near)
        fprintf(stderr, "\n==> Did you mean \"%s\"?\n", near);
    return near != NULL;
}

int cli_fail_no_job(struct cli *cli, const char *kind, const char *given)
{
    const char *ns = cli->ns;
    json_t *jobs = NULL;
    bool logged = false;

    if (!cli_hints_enabled())
        return 1;
    if (*kind && cli_get(cli, NULL, "/v1/job/%s", cli_esc(cli, given)) == 0) {
        fprintf(stderr, "\n==> Job \"%s\" exists, but is not %.*s\n", given,
                (int)strcspn(kind, " "), kind);
        return 1;
    }
    if (cli_get(cli, &jobs, "/v1/jobs?per_page=%d", JOBS_MAX) == 0)
        logged = hint_similar_job(cli, jobs, given);
    json_decref(jobs);
    jobs = NULL;
    cli->ns = "*";
    if (!logged && cli_get(cli, &jobs, "/v1/jobs?per_page=%d", JOBS_MAX) == 0)
        logged = hint_similar_job(cli, jobs, given);
    json_decref(jobs);
    cli->ns = ns;
    if (!logged)
        fprintf(stderr, "\n==> To list all jobs: nomad %s\n",
                cli_format_command(cli, "job status", ns));
    return 1;
}

void cli_hint_no_policy(struct cli *cli)
{
    const char *const *given, *near;
    size_t n = cli_list(cli, "policy", &given), i;
    nomad_strings all = { 0 };
    json_t *list = NULL, *p;

    if (!n || !cli_hints_enabled() || cli_get(cli, &list, "/v1/acl/policies") < 0)
        return;
    json_array_foreach (list, i, p)
        nm_strings_push(cli->arena, &all, nm_arena_str(cli->arena, json_text(p, "Name")));
    json_decref(list);
    fflush(stdout);
    for (i = 0; i < n; i++) {
        uint32_t at = 0;

        while (at < all.n && strcmp(all.v[at], given[i]) != 0)
            at++;
        if (at < all.n)
            continue;
        near = nm_did_you_mean(given[i], all.v, all.n);
        fprintf(stderr,
                "\n==> The policy \"%s\" does not exist, so the token gets no rights "
                "from it%s%s%s\n",
                given[i], near ? "; did you mean \"" : "", nm_s(near), near ? "\"?" : "");
    }
}

void cli_hint_no_group(struct cli *cli, const json_t *scale_status)
{
    const char *all = "", *name;
    json_t *group;

    if (!cli_hints_enabled())
        return;
    json_object_foreach (json_member(scale_status, "TaskGroups"), name, group)
        all = nm_arena_printf(cli->arena, "%s%s%s", all, *all ? ", " : "", name);
    fprintf(stderr, "\n==> The groups of job \"%s\": %s\n",
            json_text(scale_status, "JobID"), all);
}

int cli_fail_no_version(struct cli *cli, const char *job)
{
    if (cli_hints_enabled())
        fprintf(stderr, "\n==> To list the existing versions: nomad job history %s\n",
                cli_format_object(cli, cli->ns, job));
    return 1;
}

/* Prints a hint if the namespace, node pool or other object that a job refers to does not
 * exist. */
static void hint_missing_object(struct cli *cli, const char *wanted, const char *route,
                                const char *makes)
{
    nomad_strings names = { 0 };
    const char *near, *all = "";
    json_t *list = NULL, *object;
    size_t i;

    if (cli_get(cli, &list, "%s", route) == 0)
        json_array_foreach (list, i, object) {
            nm_strings_push(cli->arena, &names,
                            nm_arena_str(cli->arena, json_text(object, "Name")));
            if (i < 10)
                all = nm_arena_printf(cli->arena, "%s%s%s", all, i ? ", " : "",
                                      json_text(object, "Name"));
        }
    json_decref(list);
    near = nm_did_you_mean(wanted, names.v, names.n);
    if (near)
        fprintf(stderr, "\n==> Did you mean \"%s\"? ", near);
    else
        fprintf(stderr, "\n==> There %s: %s%s. ", names.n == 1 ? "is" : "are", all,
                names.n > 10 ? ", ..." : "");
    fprintf(stderr, "To create it: %s\n", makes);
}

const char *cli_label_to_variable(struct nm_arena *arena, const char *label)
{
    char *name = nm_arena_str(arena, label);

    for (char *p = name; *p; p++)
        if (!isalnum((unsigned char)*p))
            *p = '_';
    return name;
}

/* Prints the line that defines the port of a rejected service. */
static void hint_undefined_port(struct cli *cli, const char *what)
{
    static const char begin[] = "port label \"";
    const char *at = nm_find_text(what, begin), *label;

    if (!at)
        return;
    at += strlen(begin);
    label = nm_arena_strn(cli->arena, at, strcspn(at, "\""));
    fprintf(stderr,
            "\n==> To define the port \"%s\", add to the group: network { port \"%s\" {} "
            "}. The program must listen on $NOMAD_PORT_%s. If it has a fixed port, write "
            "port \"%s\" { static = <port of the program> }\n",
            label, label, cli_label_to_variable(cli->arena, label), label);
}

/* Adds a line to `rules`, unless they contain it. */
static const char *policy_add_rule(struct cli *cli, const char *rules, const char *rule)
{
    return nm_find_text(rules, rule) ? rules
                                     : nm_arena_printf(cli->arena, "%s    %s\n", rules,
                                                       cli_printable(cli, rule));
}

/* Returns the name, or a placeholder if it would widen a suggested policy. */
static const char *policy_filter_name(const char *name)
{
    return strpbrk(name, "*\"\\${}\n") ? "NAME" : name;
}

static const char *volume_format_rule(struct cli *cli, const json_t *volume)
{
    if (nm_streq(json_text(volume, "Type"), "csi"))
        return "plugin { policy = \"read\" }";
    return nm_arena_printf(cli->arena, "host_volume \"%s\" { policy = \"%s\" }",
                           policy_filter_name(json_text(volume, "Source")),
                           json_bool(volume, "ReadOnly") ? "read" : "write");
}

/* Prints the rules that the servers require for the job; see caller_may_run_group(). */
static void hint_rights(struct cli *cli, const json_t *job, const char *ns)
{
    const char *rules = "", *capabilities = "", *name;
    json_t *group, *task, *volume;
    size_t i, k;

    json_array_foreach (json_member(job, "TaskGroups"), i, group) {
        json_object_foreach (json_member(group, "Volumes"), name, volume)
            rules = policy_add_rule(cli, rules, volume_format_rule(cli, volume));
        json_array_foreach (json_member(group, "Tasks"), k, task)
            if (json_member(task, "CSIPluginConfig"))
                capabilities = "\"csi-register-plugin\"";
    }
    if (cli_flag(cli, "policy-override"))
        capabilities = nm_arena_printf(cli->arena, "%s%s\"sentinel-override\"",
                                       capabilities, *capabilities ? ", " : "");

    fprintf(stderr,
            "\n==> To run this job, a token needs a policy with:\n    namespace \"%s\" { "
            "policy = \"write\"",
            policy_filter_name(ns));
    if (*capabilities)
        fprintf(stderr, "\n      capabilities = [%s]", capabilities);
    fputs(" }\n", stderr);
    fputs(rules, stderr);
}

/* Returns true if the request failed because the token lacks a right for this job. Other
 * answers with the status 403 state their own reason. */
static bool error_is_missing_right(const struct cli *cli)
{
    return cli->status == 403 && *cli->token &&
           strstr(cli->err.what, "Permission denied") &&
           !strstr(cli->err.what, "refused by policy") &&
           !strstr(cli->err.what, "auto_revert would start");
}

static void hint_place(struct cli *cli, const json_t *job)
{
    const char *what = nm_arena_str(cli->arena, cli->err.what),
               *ns = json_text(job, "Namespace"), *pool = json_text(job, "NodePool");

    if (!cli_hints_enabled())
        return;
    if (!*ns)
        ns = nm_empty(cli->ns) ? "default" : cli->ns;
    if (error_is_missing_right(cli))
        hint_rights(cli, job, ns);
    else if (strstr(what, "is in nonexistent namespace"))
        hint_missing_object(cli, ns, "/v1/namespaces",
                            nm_arena_printf(cli->arena, "nomad namespace apply %s",
                                            cli_format_object(cli, NULL, ns)));
    else if (strstr(what, "is in nonexistent node pool"))
        hint_missing_object(
            cli, pool, "/v1/node/pools",
            "nomad node pool apply FILE (nomad node pool init writes one), or set client "
            "{ node_pool } in the configuration of an agent");
    else if (strstr(what, "not enabled but used in the job"))
        fputs("\n==> To use Vault, set vault { enabled = true, address = \"...\" } in "
              "the configuration of servers and clients, and run nomad setup vault\n",
              stderr);
    else
        hint_undefined_port(cli, what);
}

void cli_hint_not_taken(struct cli *cli, const json_t *job)
{
    hint_place(cli, job);
    cli_hint_unsure(
        cli, nm_arena_printf(cli->arena, "job status %s",
                             cli_format_object(cli, cli->ns, json_text(job, "ID"))));
    if (cli->status == 403) /* The job was refused for another reason than its values. */
        return;
    cli_hint_value(cli, "type", json_text(job, "Type"), "service batch system sysbatch");
    cli_hint_values(cli, job, "");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Prints commands for the variables that a running template waits for. */
#include "cli/cli_internal.h"

#include <ctype.h>

#include "jobspec/variable_path.h"

/* A part of "Missing: nomad.var.block(a/b@default.global) (Permission denied), ...". */
struct missing_dependency {
    const char *path, *ns;
    bool denied;
};

static const char *missing_variable_parse_next(struct cli *cli, const char *text,
                                               struct missing_dependency *ret)
{
    static const char begin[] = "nomad.var.block(";
    const char *at = nm_find_text(text, begin), *end;
    size_t n;

    if (!at || !(end = strchr(at, ')')))
        return NULL;
    at += strlen(begin);
    n = strcspn(at, "@)");
    ret->path = nm_arena_strn(cli->arena, at, n);
    ret->ns = at[n] == '@'
                  ? nm_arena_strn(cli->arena, at + n + 1, strcspn(at + n + 1, ".)"))
                  : "default";
    ret->denied = nm_has_prefix(end, ") (Permission denied");
    return end;
}

/* Returns a policy name that is derived from the rules and their job, so that the
 * suggested command overwrites no policy of another job or variable. */
static const char *policy_name(struct cli *cli, const char *path, const char *rules,
                               const char *job_options)
{
    uint64_t hash =
        nm_hash64(rules, strlen(rules), nm_hash64(job_options, strlen(job_options), 0));
    char *name = nm_arena_printf(cli->arena, "read-%.100s-%016llx", path,
                                 (unsigned long long)hash);

    for (char *p = name; *p; p++)
        if (!isalnum((unsigned char)*p))
            *p = '-';
    return name;
}

/* Formats the options that attach a policy to the identity of an allocation. The identity
 * of a dispatched job or of a periodic launch names its parent. */
static const char *policy_format_job_options(struct cli *cli, const json_t *alloc)
{
    const char *id = json_text(alloc, "JobID"), *ns = cli->ns;
    json_auto_t *job = NULL;

    cli->ns = json_text(alloc, "Namespace");
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) == 0 &&
        *json_text(job, "ParentID"))
        id = json_text(job, "ParentID");
    cli->ns = ns;
    return nm_arena_printf(cli->arena, "-namespace %s -job %s",
                           json_text(alloc, "Namespace"), cli_shell_quote(cli, id));
}

static const char *policy_command_format(struct cli *cli, const json_t *alloc,
                                         const struct missing_dependency *dependency)
{
    const char *rules = nm_arena_printf(cli->arena,
                                        "namespace \"%s\" { variables { path \"%s\" { "
                                        "capabilities = [\"read\"] } } }",
                                        dependency->ns, dependency->path);
    const char *job_options = policy_format_job_options(cli, alloc);

    return nm_arena_printf(
        cli->arena,
        "The job is not allowed to read the variable. To allow it, run: echo %s | nomad "
        "acl policy apply %s%s %s -",
        cli_shell_quote(cli, rules), cli_format_target(cli, NULL), job_options,
        policy_name(cli, dependency->path, rules, job_options));
}

static const char *variable_hint_format(struct cli *cli, const json_t *alloc,
                                        const struct missing_dependency *dependency)
{
    struct cli at = *cli;
    json_t *found = NULL;
    int r;

    /* The job chooses the names. A pattern or a quote would widen the policy. */
    if (!jobspec_has_only_path_characters(dependency->path) ||
        !jobspec_has_only_path_characters(dependency->ns))
        return "No variable can have this name. Use only letters, digits and - _ ~ / in "
               "the template's path.";
    if (dependency->denied)
        return policy_command_format(cli, alloc, dependency);
    at.ns = dependency->ns;
    r = cli_get(&at, &found, "/v1/var/%s", cli_esc(cli, dependency->path));
    cli->curl = at.curl;
    json_decref(found);
    if (r == 0)
        return "The variable exists now: the task reads it within 30 seconds.";
    return nm_arena_printf(cli->arena,
                           "Create the variable with: nomad var put %s KEY=VALUE",
                           cli_format_object(cli, dependency->ns, dependency->path));
}

const char *cli_variable_advice(struct cli *cli, const json_t *alloc, const char *text,
                                const char *lead)
{
    const char *all = "";
    struct missing_dependency dependency;

    /* Other events can contain the output of a task or a check. */
    if (!nm_has_prefix(text, "Missing: "))
        return NULL;
    while ((text = missing_variable_parse_next(cli, text, &dependency)))
        all = nm_arena_printf(
            cli->arena, "%s%s%s", all, *all ? lead : "",
            cli_printable(cli, variable_hint_format(cli, alloc, &dependency)));
    return *all ? all : NULL;
}
